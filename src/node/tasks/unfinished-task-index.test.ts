import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { prng } from '../../base/prng.ts'
import { openNode } from '../open/open.ts'
import { UnfinishedTasks } from './unfinished-task-index.ts'
import { EntryScans } from '../api/entry-scans.ts'
import type { Space } from '../../replica/space.ts'
import type { SkeinNode } from '../node.ts'

const counts = async (node: SkeinNode): Promise<unknown> =>
  node.tasks.of(node.replica.find('shop') as Space).countsByKind(() => true)

/** Computes the same counts from the records. */
async function countsFromRecords(node: SkeinNode): Promise<Record<string, number>> {
  const found: Record<string, number> = { ready: 0, waiting: 0, running: 0, escalated: 0 }
  const { tasks } = await node.space('shop').tasks.list({ limit: 1_000 })
  for (const { state } of tasks) if (state in found) found[state] = (found[state] ?? 0) + 1
  return found
}

test('startup loads only the unfinished tasks, and misses none', async () => {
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
      .record(`task/mail/early-${start}`)
      .set({ input: [1] })
    scans.mockClear()
    const all = (await counts(node)) as { readonly all: object }
    expect(scans).toHaveBeenCalledTimes(start === 0 ? 1 : 0)
    expect(all.all).toMatchObject(await countsFromRecords(node))
    for (let i = 0; i < 20; i++) {
      await tasks.add(`mail/${start}-${i}`, { input: i })
      const taken = await tasks.next(['mail'])
      if (taken !== undefined && chance.below(4) > 0) await tasks.finish(taken.id, taken.attempt, { result: i })
    }
  }
})

test('tasks added by version 0.2, which keeps no index, are found immediately', async () => {
  const dir = mkdtempSync(join(tmpdir(), 'skein-unfinished-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  const run = async (id: string): Promise<void> => {
    await using node = await openNode({ dir, agent: 'ann', durability: 'os' })
    await node.space('shop').tasks.add(id, { input: 1 })
    await counts(node)
  }
  await run('mail/new')
  const old = (['changed', 'add', 'set', 'complete'] as const).map((name) =>
    vi.spyOn(UnfinishedTasks.prototype, name).mockReturnValue(undefined),
  )
  await run('mail/old')
  for (const spy of old) spy.mockRestore()
  await using node = await openNode({ dir, agent: 'ann', durability: 'os' })
  expect(await counts(node)).toMatchObject({ all: { ready: 2 } })
})
