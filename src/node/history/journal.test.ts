/** The journal, its gaps, and their backfill. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { openMemoryStore, type MemoryStore } from '../../store/memory-store.ts'
import { Journal, journalRetentionMs, minuteMs, type JournalHost } from './journal.ts'
import type { SkeinNode } from '../node.ts'
import { MemoryNetwork } from '../../../test/support/transport/memory-transport.test-kit.ts'
import { Fleet } from '../../../test/support/node/tasks/clocks.test-kit.ts'

/** A clock and the rows of a store. */
class Host implements JournalHost {
  readonly rows = new Map<string, readonly [Uint8Array, Uint8Array]>()
  nowMs = 1_800_000_000_000

  now(): number {
    return this.nowMs
  }

  async keep(key: Uint8Array, value: Uint8Array | undefined): Promise<void> {
    const name = Buffer.from(key).toString('hex')
    if (value === undefined) this.rows.delete(name)
    else this.rows.set(name, [key, value])
  }

  async *range({ gte, lt }: Parameters<JournalHost['range']>[0]) {
    yield [...this.rows.values()]
      .filter(([key]) => Buffer.compare(key, gte) >= 0 && Buffer.compare(key, lt) < 0)
      .sort(([one], [other]) => Buffer.compare(one, other))
  }
}

test('the journal returns the values at each time, and prunes them after a week', async () => {
  const host = new Host()
  const journal = new Journal(host)
  await journal.start()
  const startMs = host.nowMs
  for (let minute = 0; minute < 180; minute++) {
    host.nowMs += minuteMs
    if (minute === 100) journal.set(['node', 'n1'], -host.nowMs)
    if (minute === 110) journal.set(['node', 'n1'], 0)
    journal.set(['budget', 's', 'eur'], 1_000 - minute)
    journal.write(true)
  }
  const { past, gaps } = await journal.read(startMs + 95 * minuteMs, startMs + 120 * minuteMs)
  const downMs = startMs + 101 * minuteMs
  expect(gaps).toEqual([])
  expect(past.find(([name]) => name[0] === 'node')?.[1]).toEqual([
    [downMs, -downMs],
    [downMs + 10 * minuteMs, 0],
  ])
  const eur = past.find(([name]) => name[0] === 'budget')?.[1]
  expect([eur?.[0], eur?.length]).toEqual([[startMs + 95 * minuteMs, 906], 26])
  host.nowMs += journalRetentionMs + 1
  journal.write(true)
  await sleep(1)
  expect(host.rows.size).toBe(1)
})

test('downtime is a gap, and ongoing problems persist across it', async () => {
  const host = new Host()
  const first = new Journal(host)
  await first.start()
  const downMs = host.nowMs
  first.set(['node', 'n1'], -downMs)
  first.set(['node', 'n2'], 0)
  first.write(true)
  await sleep(1)
  const stoppedMs = host.nowMs + 1
  host.nowMs += 60 * minuteMs
  const second = new Journal(host)
  expect(await second.start()).toBe(stoppedMs)
  const { past, gaps } = await second.read(downMs, host.nowMs)
  expect(gaps).toEqual([[stoppedMs, host.nowMs]])
  expect(past).toContainEqual([['node', 'n1'], [[stoppedMs, -downMs]]])
  expect(second.get('node', 'n2')).toBeUndefined()
})

test('after a start, the node backfills its downtime from the log', async () => {
  const network = new MemoryNetwork()
  const stores = [openMemoryStore(), openMemoryStore()] as const
  // Their content outlives the nodes.
  for (const store of stores) store.close = () => Promise.resolve()
  let [store] = stores
  const fleet = new Fleet('2026-03-04T02:00:00Z', { network, openStore: () => store })
  const open = async (of: MemoryStore): Promise<SkeinNode> => {
    store = of
    return fleet.open()
  }
  const first = [await open(stores[0]), await open(stores[1])] as const
  await first[0].space('s').budget('eur').grant(10).durable
  await first[1].synced()
  for (const node of first) await node.close()
  fleet.nowMs += 30 * minuteMs
  const alone = await open(stores[1])
  await alone.space('s').budget('eur').grant(5).durable
  await alone.close()
  fleet.nowMs += 30 * minuteMs
  const node = await open(stores[0])
  await open(stores[1])
  const nowMs = node.now()
  await expect
    .poll(async () => {
      const { past } = await node.journal.read(nowMs - 58 * minuteMs, node.now())
      // The first value is older than the backfill if the node had time to record it before it closed.
      return past
        .find(([name]) => name[0] === 'budget')?.[1]
        .slice(0, 2)
        .map(([at, left]) => [Math.min(55, Math.round((nowMs - at) / minuteMs)), left])
    })
    .toEqual([
      [55, 10],
      [25, 15],
    ])
  const { gaps } = await node.journal.read(nowMs - 120 * minuteMs, node.now())
  expect(gaps.map(([from, to]) => Math.round((to - from) / minuteMs))).toContain(60)
})
