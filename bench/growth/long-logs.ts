/** What a call on a long log costs, beside the same call on a short one. */
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../src/base/prng.ts'
import { requireOperation, typeOf } from '../../src/crdt/types/all-types.ts'
import { log } from '../../src/crdt/types/log.ts'
import type { ChangeSet } from '../../src/crdt/change-set.ts'
import { entryVersion } from '../../src/node/api/untyped-entry-read.ts'
import type { Space } from '../../src/replica/space.ts'
import { CountedRows, commit, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import { exactly, spread } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Scenario } from '../harness/scenario.ts'
import { Daemons, type ProbedDaemon } from './daemons.ts'

interface Logs {
  readonly count: number
  readonly items: number
  readonly itemBytes: number
}

type SpaceClient = ReturnType<Awaited<ReturnType<ProbedDaemon['connect']>>['space']>
type Call = (handle: ReturnType<SpaceClient['log']>, item: string) => PromiseLike<unknown>

const calls: Readonly<Record<string, Call>> = {
  append: (handle, item) => handle.append(item),
  'newest(10)': (handle) => handle.newest(10),
}
const shortItems = 20
const random = prng(1)
const letters = Array.from({ length: 100_000 }, () => 'etaoin shrdlu cmfwyp'[random.below(20)]).join('')

function itemOf({ itemBytes }: Logs): string {
  const from = random.below(letters.length - itemBytes)
  return letters.slice(from, from + itemBytes)
}

function nameOf({ count, items, itemBytes }: Logs): string {
  return `${count} x ${items.toLocaleString('en')} items of ${itemBytes} B`
}

async function fill(space: SpaceClient, prefix: string, logs: Logs): Promise<void> {
  const perCall = Math.min(2000, Math.floor(500_000 / logs.itemBytes))
  for (let at = 0; at < logs.count; at++) {
    const handle = space.log(`${prefix}/${at}`)
    for (let left = logs.items; left > 0; left -= perCall)
      await handle.append(...Array.from({ length: Math.min(left, perCall) }, () => itemOf(logs)))
  }
}

async function measure(logs: Logs, { quick, progress }: Plan): Promise<Figure[]> {
  const name = nameOf(logs)
  await using daemons = await Daemons.open()
  let daemon = await daemons.start(0)
  progress(`writing ${name}`)
  {
    await using client = await daemon.connect()
    await fill(client.space('s'), 'long', logs)
    await fill(client.space('s'), 'short', { ...logs, count: 20, items: shortItems })
  }
  await daemon.stop()
  daemon = await daemons.start(0)
  await using client = await daemon.connect()
  const space = client.space('s')
  const costMs = async (prefix: string, keys: number, call: Call, times: number): Promise<number> => {
    await daemon.usage()
    for (let at = 0; at < times; at++) await call(space.log(`${prefix}/${at % keys}`), itemOf(logs))
    return (await daemon.usage()).cpuMs / times
  }
  const figures: Figure[] = []
  for (const call of Object.values(calls)) await costMs('short', 20, call, quick ? 40 : 200)
  const firstMs = await costMs('long', logs.count, calls['append'] as Call, logs.count)
  figures.push({ name: `${name}: the first append to each after a restart`, unit: 'ms', value: exactly(firstMs) })
  for (const [callName, call] of Object.entries(calls)) {
    const rounds: (readonly [short: number, long: number])[] = []
    const times = quick ? 40 : 150
    for (let round = 0; round < (quick ? 3 : 7); round++)
      rounds.push([await costMs('short', 20, call, times), await costMs('long', logs.count, call, times)])
    const ratio = spread(rounds.map(([short, long]) => long / short))
    figures.push(
      { name: `${name}: ${callName}`, unit: 'ms', value: spread(rounds.map(([, long]) => long)) },
      { name: `${name}: ${callName}, beside short logs`, unit: 'x', value: ratio, goal: { atMost: 1.5 } },
    )
  }
  await daemon.usage()
  await space.delete('long/0')
  // Long enough for the rows to be removed in the background.
  await sleep(quick ? 500 : 5000)
  const { stallMs } = await daemon.usage()
  figures.push({ name: `${name}: longest stall while one is deleted`, unit: 'ms', value: exactly(stallMs) })
  return figures
}

export const longLogs: Scenario = {
  name: 'long logs',
  measures:
    "The processor time of a daemon's main thread for one call, after a restart, beside logs that begin with 20 items.",
  async run(plan: Plan): Promise<Outcome> {
    const sizes: readonly Logs[] = plan.quick
      ? [{ count: 1, items: 20_000, itemBytes: 100 }]
      : [
          { count: 20, items: 2000, itemBytes: 2000 },
          { count: 1, items: 1_000_000, itemBytes: 100 },
        ]
    const figures: Figure[] = []
    for (const logs of sizes) figures.push(...(await measure(logs, plan)))
    return { figures }
  },
}

function countRows(items: number): Figure[] {
  const rows = new CountedRows()
  let nowMs = 1_800_000_000_000
  /** Opens the replica anew, so that nothing is cached. */
  const write = (make: (change: ChangeSet, space: Space) => void): Space => {
    const replica = openReplica(rows, undefined, { epoch: nowMs.toString(16).padStart(16, '0') })
    const space = replica.open('s')
    rows.readBytes = rows.writtenBytes = 0
    replica.transact(space, { nowMs: nowMs++, agent: 'bench', reason: undefined }, (change) => make(change, space))
    commit(replica, rows)
    return space
  }
  const append = (count: number): Space =>
    write((change, space) => {
      const values = Array.from({ length: count }, () => '.'.repeat(100))
      change.run(space.entry('k'), log, requireOperation(log, 'append'), { values })
    })
  const report = (name: string): Figure[] => [
    { name: `${name}, ${items} items, read`, unit: 'bytes', value: exactly(rows.readBytes) },
    { name: `${name}, ${items} items, written`, unit: 'bytes', value: exactly(rows.writtenBytes) },
  ]
  for (let left = items; left > 0; left -= 3000) append(3000)
  const entry = append(10).entry('k')
  entryVersion(entry)
  log.newest?.(entry.cells(log.id), 10)
  const appending = report('append and newest(10)')
  write((change, space) => change.delete(space.entry('k'), typeOf))
  return [...appending, ...report('delete')]
}

export const longLogRows: Scenario = {
  name: 'rows of a long log',
  measures: 'The rows that a call on a log and its checkpoint read and write, with an empty cache.',
  // The delta log keeps the values of the shorter one when it is deleted. The longer exceeds `limits.replacedBytes`.
  run: () => Promise.resolve({ figures: [3000, 39_000].flatMap(countRows) }),
}
