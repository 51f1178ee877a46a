/** What conflicts cost: the default rules for a write that has no rival, and the memory and disk of open conflicts. */
import { fork, type ChildProcess } from 'node:child_process'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { defaultKinds } from '../../src/conflicts/rule-set.ts'
import { defineSpace, openNode, type SkeinNode } from '../../src/index.ts'
import { newWrites, overwrites, type FieldWrite } from '../harness/data.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Scenario, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import type { Footprint } from './conflict-detection-child.ts'

const batchWrites = 1000

function processorMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

async function writeAll(node: SkeinNode, writes: readonly Pick<FieldWrite, 'key' | 'fields'>[]): Promise<void> {
  const space = node.space('tasks')
  for (const [at, { key, fields }] of writes.entries()) {
    space.record(key).set(fields)
    if (at % batchWrites === batchWrites - 1) await node.flush()
  }
  await node.flush()
}

const uncontended: Scenario = {
  name: 'an uncontended write',
  measures: 'One node overwrites a field of records, with the default rules and with all of them disabled.',
  run: ({ quick, progress }) =>
    inFolder(async (dir) => {
      const entries = quick ? 4_000 : 100_000
      const count = quick ? 2_000 : 20_000
      const rounds = quick ? 3 : 15
      await using ruled = await openNode({ dir: join(dir, 'ruled'), agent: 'bench', durability: 'os' })
      await using plain = await openNode({ dir: join(dir, 'plain'), agent: 'bench', durability: 'os' })
      plain.space('tasks', defineSpace({ disable: defaultKinds }))
      const sides = [ruled, plain].map((node) => ({ node, rates: [] as number[] }))
      for (const { node } of sides) await writeAll(node, newWrites(entries))
      // Round 0 is a warm-up.
      for (let round = 0; round <= rounds; round++) {
        progress(`round ${round} of ${rounds}`)
        const writes = overwrites(count, count).map(({ key, value }) => ({
          key,
          fields: { status: `${round} ${value}` },
        }))
        for (const { node, rates } of round % 2 === 0 ? sides : sides.toReversed()) {
          const startedMs = processorMs()
          await writeAll(node, writes)
          if (round > 0) rates.push((1000 * count) / (processorMs() - startedMs))
        }
      }
      const [withRules, without] = sides.map(({ rates }) => rates) as [number[], number[]]
      const costs = withRules.map((rate, round) => without[round]! / rate)
      const figures: Figure[] = [
        { name: 'cost, default rules / none', unit: 'x', value: spread(costs), goal: { atMost: 1.03 } },
        { name: 'default rules', unit: 'ops/s', value: spread(withRules) },
        { name: 'no rules', unit: 'ops/s', value: spread(without) },
      ]
      const size = `${count.toLocaleString('en')} writes a round to ${entries.toLocaleString('en')} entries`
      return { figures, notes: [`${size} on a disk, durability os, in processor time of the whole process`] }
    }),
}

const childPath = fileURLToPath(new URL('conflict-detection-child.ts', import.meta.url))

function startChild(...args: readonly string[]): ChildProcess {
  return fork(childPath, args, { stdio: ['ignore', 'inherit', 'inherit', 'ipc'] })
}

/** Resolves with the next message of a process, or with nothing if it exits successfully. */
function nextReport<Report>(child: ChildProcess): Promise<Report> {
  return new Promise((resolve, reject) => {
    child.once('error', reject).once('message', (message) => resolve(message as Report))
    child.once('exit', (code) =>
      code === 0 ? resolve(undefined as Report) : reject(new Error(`a process exited with ${code}`)),
    )
  })
}

/** Lets both processes take their next step, and returns the greater of their figures. */
async function nextFootprint(children: readonly ChildProcess[]): Promise<Footprint> {
  const reports = await Promise.all(children.map((child) => (child.send('next'), nextReport<Footprint>(child))))
  const max = (name: keyof Footprint): number => Math.max(...reports.map((report) => report[name]))
  return {
    heldBytes: max('heldBytes'),
    residentBytes: max('residentBytes'),
    diskBytes: max('diskBytes'),
    open: max('open'),
    rows: max('rows'),
  }
}

/** Connects two nodes that each wrote their value to every entry during a partition. */
function healPartition(
  count: number,
  values: readonly [string, string],
): Promise<{ readonly merged: Footprint; readonly overwritten: Footprint }> {
  return inFolder(async (dir) => {
    const argsOf = (side: number): string[] => [join(dir, `agent-${side}`), values[side]!, String(count)]
    await Promise.all([0, 1].map((side) => nextReport(startChild('write', ...argsOf(side)))))
    const children: ChildProcess[] = []
    try {
      let address = ''
      for (const side of [0, 1]) {
        children.push(startChild('heal', ...argsOf(side), address))
        address = await nextReport<string>(children[side]!)
      }
      const footprints = { merged: await nextFootprint(children), overwritten: await nextFootprint(children) }
      await Promise.all(children.map((child) => (child.send('next'), nextReport(child))))
      return footprints
    } finally {
      for (const child of children) child.kill()
    }
  })
}

const footprint: Scenario = {
  name: 'a conflict on every entry',
  measures:
    'Two nodes on disks, each in its own process, gave every entry a different value during a partition. They are compared with two that wrote equal values, and so have as many entries, values and deltas, but no conflict.',
  async run({ quick, progress }) {
    const count = quick ? 2_000 : 100_000
    progress(`${count} conflicts`)
    const disputed = await healPartition(count, ['packed', 'voided'])
    progress('the same entries without conflicts')
    const agreed = await healPartition(count, ['packed', 'packed'])
    const compare = (name: string, of: keyof Footprint, when: keyof typeof agreed, atMost?: number): Figure[] => {
      const [withConflicts, without] = [disputed[when][of], agreed[when][of]]
      return [
        {
          name: `${name}, conflicts / none`,
          unit: 'x',
          value: exactly(withConflicts / without),
          ...(atMost !== undefined && { goal: { atMost } }),
        },
        { name: `${name}, conflicts`, unit: 'MB', value: exactly(withConflicts / 1e6) },
      ]
    }
    const figures: Figure[] = [
      {
        name: 'open conflicts',
        unit: 'entries',
        value: exactly(disputed.merged.open),
        goal: { atLeast: count, atMost: count },
      },
      ...compare('resident memory', 'residentBytes', 'merged', 1.25),
      ...compare('held memory', 'heldBytes', 'merged', 1.25),
      ...compare('disk', 'diskBytes', 'merged', 1.25),
      {
        name: 'after overwriting: rows of conflicts',
        unit: 'entries',
        value: exactly(disputed.overwritten.rows),
        goal: { atMost: 0 },
      },
      ...compare('after overwriting: held memory', 'heldBytes', 'overwritten'),
      ...compare('after overwriting: disk', 'diskBytes', 'overwritten'),
    ]
    return { figures, notes: [`${count.toLocaleString('en')} entries; the greater figure of the two nodes`] }
  },
}

export const merge: Suite = {
  name: 'merge',
  description: 'conflicts: the cost of the default rules for a write, and the memory and disk of open conflicts',
  scenarios: [uncontended, footprint],
}
