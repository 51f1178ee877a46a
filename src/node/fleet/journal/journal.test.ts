/** The incidents of the journal, and what outlasts a restart. */
import { expect, test } from 'vitest'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../../open/open.ts'
import { Journal, journalRetentionMs, type JournalHost, maxJournalValues } from './journal.ts'

const minuteMs = 60_000

/** A clock and the rows of a store. */
class Host implements JournalHost {
  readonly rows = new Map<string, readonly [Uint8Array, Uint8Array]>()
  nowMs = 1_800_000_000_000

  now(): number {
    return this.nowMs
  }

  keep(key: Uint8Array, value: Uint8Array | undefined): void {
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

test('an incident lasts while its value denotes a problem, and is deleted a week after its end', () => {
  const host = new Host()
  const journal = new Journal(host)
  const startMs = host.nowMs
  journal.set(['agent', 'shop', 'long-gone'], `n1@${startMs - minuteMs}`)
  journal.set(['agent', 'shop', 'first'], `n1@${startMs - 1}`)
  journal.set(['node', 'n1'], -startMs)
  journal.set(['agent', 'shop', 'second'], `n1@${startMs + 1}`)
  for (const count of [2, 14, 3]) journal.set(['drift', 'shop', 'machine'], [count, 'missing', startMs + count])
  host.nowMs += minuteMs
  journal.set(['node', 'n1'], 0)
  journal.set(['drift', 'shop', 'machine'], [1, 'extra', host.nowMs])
  expect(journal.incidents(startMs)).toMatchObject([
    { name: ['node', 'n1'], sinceMs: startMs, untilMs: host.nowMs, agents: [['shop', 2]] },
    { sinceMs: startMs + 2, untilMs: host.nowMs, peak: { class: 'missing', count: 14 } },
    { sinceMs: host.nowMs, peak: { class: 'extra', count: 1 } },
  ])
  expect(journal.incidents(host.nowMs)).toHaveLength(1)
  journal.save()
  const rows = host.rows.size
  host.nowMs += journalRetentionMs + 1
  journal.save()
  expect([journal.incidents(0).length, host.rows.size]).toEqual([1, rows - 2])
})

test('a flapping peer cannot grow the journal beyond its limit', () => {
  const host = new Host()
  const journal = new Journal(host)
  for (let at = 0; at < maxJournalValues + 10; at++) {
    journal.set(['node', 'n1'], -++host.nowMs)
    journal.set(['node', 'n1'], 0)
  }
  journal.save()
  expect([journal.incidents(0).length, host.rows.size]).toEqual([maxJournalValues, maxJournalValues])
})

test('a journal that is full of past budgets still records new problems', () => {
  const host = new Host()
  const journal = new Journal(host)
  journal.keepAcrossRestarts('budget')
  journal.set(['budget', 'shop', 'exhausted'], -host.nowMs)
  for (let at = 0; at < maxJournalValues; at++) journal.set(['budget', 'shop', `run/${at}`], 5)
  journal.set(['budget', 'shop', 'new'], -host.nowMs)
  journal.set(['stuck', 'shop', 'mail'], 2)
  expect(journal.incidents(0).map(({ name, untilMs }) => [name[2], untilMs])).toEqual([
    ['exhausted', undefined],
    ['new', undefined],
  ])
  expect(journal.get('stuck', 'shop', 'mail')).toBe(2)
  expect([...journal.all('budget')]).toHaveLength(maxJournalValues - 1)
})

test('the values of a deleted space leave the journal', async () => {
  await using folder = await temporaryDir()
  {
    await using node = await openNode({ dir: folder.path('a') })
    for (const space of ['deleted', 'kept']) {
      await node.space(space).budget('tokens').grant(5)
      node.journal.set(['budget', space, 'tokens'], 5)
    }
    await node.deleteSpace('deleted')
  }
  await using node = await openNode({ dir: folder.path('a') })
  await node.journal.load()
  await expect.poll(() => Array.from(node.journal.all('budget'), ([[, space]]) => space)).toEqual(['kept'])
})

test('ongoing problems outlast a restart, unless the new run has seen them end', async () => {
  const host = new Host()
  const first = new Journal(host)
  const downMs = host.nowMs
  first.set(['node', 'still-down'], -downMs)
  first.set(['node', 'back'], -(downMs + 1))
  first.set(['disk'], -(downMs + 2))
  first.set(['node', 'healthy'], 0)
  first.save()
  host.nowMs += 60 * minuteMs
  const restartMs = host.nowMs
  const second = new Journal(host)
  second.set(['node', 'back'], 0)
  await second.load()
  second.save()
  host.nowMs += minuteMs
  const third = new Journal(host)
  await third.load()
  for (const journal of [second, third])
    expect(journal.incidents(downMs).map(({ untilMs }) => untilMs)).toEqual([undefined, restartMs, restartMs])
  expect([...third.all('node')]).toEqual([[['node', 'still-down'], -downMs]])
})

test('a node still knows after a restart when a budget was exhausted', async () => {
  await using folder = await temporaryDir()
  const dir = folder.path('data')
  let before
  {
    await using node = await openNode({ dir })
    const budget = node.space('shop').budget('eur')
    budget.grant(10)
    await budget.spend(10).durable
    await expect.poll(() => node.journal.incidents(0), { timeout: 20_000 }).toHaveLength(1)
    before = node.journal.incidents(0)
  }
  await using node = await openNode({ dir })
  await node.journal.load()
  expect(node.journal.incidents(0)).toEqual(before)
})
