import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { prng } from '../../base/prng.ts'
import { openNode } from '../../open/open.ts'
import { CopyOnWriteSnapshot } from '../../replica/entries/read-snapshot.ts'
import type { TaskQuery } from '../task-queue-interface.ts'
import { SpaceIndexes } from '../../replica/indexes/space-indexes.ts'
import { EntryScans } from '../../node/storage/entry-scans.ts'
import type { Space } from '../../replica/space.ts'
import type { SkeinNode } from '../../node/node.ts'

const counts = async (node: SkeinNode): Promise<unknown> =>
  node.tasks.of(node.replica.find('shop') as Space).then((tasks) => tasks.countsByKind(() => true))

/** Computes the same counts from the records. */
async function countsFromRecords(node: SkeinNode): Promise<Record<string, number>> {
  const found: Record<string, number> = { ready: 0, waiting: 0, running: 0, escalated: 0 }
  const { tasks } = await node.space('shop').tasks.list({ limit: 1_000 })
  for (const { state } of tasks) if (state in found) found[state] = (found[state] ?? 0) + 1
  return found
}

test('startup loads only the unfinished tasks, and misses none', { tags: 'nightly' }, async () => {
  const dir = mkdtempSync(join(tmpdir(), 'skein-unfinished-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const chance = prng(7)
  const scans = vi.spyOn(EntryScans.prototype, 'entries')
  onTestFinished(() => scans.mockRestore())
  for (let start = 0; start < 6; start++) {
    await using node = await openNode({ dir, agent: 'ann', durability: 'os' })
    const { tasks } = node.space('shop')
    // Some changes arrive before the tasks of the space are first used.
    node
      .space('shop')
      .as({ allowReserved: true })
      .record(`.skein/task/mail/early-${start}`)
      .set({ input: [1] })
    scans.mockClear()
    const all = (await counts(node)) as { readonly all: object }
    expect(scans.mock.calls.filter(([, prefix]) => prefix === '.skein/task/').length > 0).toBe(start === 0)
    expect(all.all).toMatchObject(await countsFromRecords(node))
    for (let i = 0; i < 20; i++) {
      await tasks.add(`mail/${start}-${i}`, { input: i })
      const taken = await tasks.next(['mail'])
      if (taken !== undefined && chance.below(4) > 0) await tasks.finish(taken.id, taken.attempt, { result: i })
    }
  }
})

test('tasks added by a version without indexes are found immediately', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'skein-unfinished-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const run = async (id: string): Promise<void> => {
    await using node = await openNode({ dir, agent: 'ann', durability: 'os' })
    await node.space('shop').tasks.add(id, { input: 1 })
    await counts(node)
  }
  await run('mail/new')
  const old = (['cellChanging', 'flush'] as const).map((name) =>
    vi.spyOn(SpaceIndexes.prototype, name).mockReturnValue(undefined),
  )
  await run('mail/old')
  for (const spy of old) spy.mockRestore()
  await using node = await openNode({ dir, agent: 'ann', durability: 'os' })
  expect(await counts(node)).toMatchObject({ all: { ready: 2 } })
})

test('listings are the same while the index is being built, and afterwards read only the tasks of their state', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  for (let at = 100; at < 400; at++)
    space
      .as({ allowReserved: true })
      .record(`.skein/task/mail/${at}`)
      .set({ input: [at] })
  const ids = async (query: TaskQuery): Promise<string[]> => (await space.tasks.list(query)).tasks.map(({ id }) => id)
  const isBuilt = (): boolean | undefined => node.replica.find('shop')?.indexes.sorted[0]?.isReadable
  const listings = (): Promise<string[][]> =>
    Promise.all([ids({ order: 'latest', limit: 2 }), ids({ state: 'ready', after: 'mail/397' })])
  const expected = [
    ['mail/399', 'mail/398'],
    ['mail/398', 'mail/399'],
  ]
  const build = vi.spyOn(SpaceIndexes.prototype, 'nextScan').mockReturnValue(undefined)
  onTestFinished(() => build.mockRestore())
  expect([await listings(), isBuilt()]).toEqual([expected, false])
  build.mockRestore()
  await space.createIndex({ fields: ['n'] })
  await space.dropIndex({ fields: ['n'] })
  await expect.poll(isBuilt, { timeout: 60_000 }).toBe(true)
  expect(await listings()).toEqual(expected)
  await space.tasks.finish('mail/250', (await space.tasks.next(['mail'], { id: 'mail/250' }))?.attempt ?? '', {
    result: 1,
  })
  await node.flush()
  const read = vi.spyOn(CopyOnWriteSnapshot.prototype, 'get')
  onTestFinished(() => read.mockRestore())
  expect([await ids({ state: 'done' }), read.mock.calls.length]).toEqual([['mail/250'], 1])
})
