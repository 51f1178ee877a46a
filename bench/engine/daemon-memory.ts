/** Checks the memory rule of docs/reference/operations.md against replicating daemons with the default settings. */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ClientSpace } from '../../packages/client/index.ts'
import { projectWithSkein } from '../../scripts/release/npm.ts'
import { Daemon } from '../../test/cluster/daemon.ts'
import { usageOf } from '../convergence/usage.ts'
import { spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'

/** The documented rule, in MB. Change both together. */
const emptyRuleMb = 110
const loadedRuleMb = (records: number): number => 335 + (200 * records) / 1_000_000

const writesPerBatch = 500
/** The memory of an empty node is read this long after it is ready, when its start has settled. */
const settleMs = 1_000
const pollMs = 200
const replicationTimeoutMs = 600_000

/** Writes the records from number `from` up to `to` at full speed, with keys in no particular order. */
async function write(space: ClientSpace, from: number, to: number): Promise<void> {
  const put = (at: number): PromiseLike<unknown> => {
    const id = (Math.imul(at, 0x9e37_79b1) >>> 0).toString(16)
    const record = { status: at % 10 === 0 ? 'failed' : 'done', owner: `agent-${at % 50}`, at, note: id.repeat(10) }
    return space.record(`task/${id}`).set(record).durable
  }
  for (let first = from; first < to; first += writesPerBatch) {
    await Promise.all(Array.from({ length: Math.min(writesPerBatch, to - first) }, (_, offset) => put(first + offset)))
  }
}

async function waitForRecords({ handle }: Daemon, records: number): Promise<void> {
  for (let waitedMs = 0; waitedMs < replicationTimeoutMs; waitedMs += pollMs) {
    if ((await handle.spaces()).some(({ entries }) => entries >= records)) return
    await sleep(pollMs)
  }
  throw new Error(`a node did not receive ${records} records within ${replicationTimeoutMs} ms`)
}

/** Compares the largest of the daemons with the rule. */
function compare(name: string, daemons: Daemon[], field: 'residentBytes' | 'peakBytes', ruleMb: number): Figure[] {
  const mb = Math.max(...daemons.map(({ pid = 0 }) => usageOf([pid])[field])) / 1e6
  return [
    { name: `${name}: measured / rule`, unit: 'x', value: spread([mb / ruleMb]), goal: { atMost: 1 } },
    { name, unit: 'MB', value: spread([mb]) },
  ]
}

async function measure(dir: string, { quick, size, progress }: Plan): Promise<Outcome> {
  const total = size ?? (quick ? 50_000 : 200_000)
  progress('building and installing the package')
  const program = join(await projectWithSkein(dir), 'node_modules/skein/bin/skein.js')
  const start = (name: string, ...seeds: string[]): Promise<Daemon> =>
    new Daemon(join(dir, name), { program, join: seeds, agent: 'bench', environment: { HOME: dir } }).started()
  await using first = await start('first')
  await using second = await start('second', first.address)
  await sleep(settleMs)
  const figures = compare('empty', [first, second], 'residentBytes', emptyRuleMb)

  let written = 0
  for (const records of [Math.ceil(total / 4), total]) {
    const count = records.toLocaleString('en')
    progress(`writing ${count} records`)
    await write(first.handle.space('bench'), written, records)
    written = records
    await waitForRecords(second, records)
    figures.push(...compare(`peak with ${count} records`, [first, second], 'peakBytes', loadedRuleMb(records)))
  }

  progress('a third node catches up')
  await using third = await start('third', first.address)
  await waitForRecords(third, total)
  figures.push(...compare('peak after a catch-up', [first, second, third], 'peakBytes', loadedRuleMb(total)))
  return { figures }
}

const memoryRule: Scenario = {
  name: 'memory rule',
  measures:
    'The resident memory of the largest node, compared with the documented rule. One node takes writes at full speed, a second replicates them, and a third then joins.',
  run: (plan) => inFolder((dir) => measure(dir, plan)),
}

export const memory: Suite = {
  name: 'memory',
  description: 'the resident memory of `skein up`, empty, under a write load and after a catch-up',
  scenarios: [memoryRule],
}
