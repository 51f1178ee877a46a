/** The journal and its gaps. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { Journal, journalRetentionMs, minuteMs, type JournalHost } from './journal.ts'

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
  await second.start()
  const { past, gaps } = await second.read(downMs, host.nowMs)
  expect(gaps).toEqual([[stoppedMs, host.nowMs]])
  expect(past).toContainEqual([['node', 'n1'], [[stoppedMs, -downMs]]])
  expect(second.get('node', 'n2')).toBeUndefined()
})
