// @module-tag nightly
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { Level } from 'level'
import { expect, test, vi } from 'vitest'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { binaryString } from '../../base/encoding/bytes.ts'
import { backup, openNode, restore, type SkeinNode } from '../../index.ts'
import { localKey, table } from '../../replica/rows/row-keys.ts'
import { RowIntegrity } from './row-integrity.ts'

/** Alters the rows of a stopped node whose keys end with `suffix`. */
async function damage(dir: string, tableId: number, suffix: string, how: 'vanish' | 'garble'): Promise<void> {
  await using db = new Level<Uint8Array, Uint8Array>(join(dir, 'db'), { keyEncoding: 'view', valueEncoding: 'view' })
  const rows = await db.iterator({ gte: Uint8Array.of(tableId), lt: Uint8Array.of(tableId + 1) }).all()
  const chosen = rows.filter(([key]) => binaryString(key).endsWith(suffix))
  expect(chosen).not.toEqual([])
  for (const [key, row] of chosen)
    await (how === 'vanish' ? db.del(key) : db.put(key, row.with(0, (row[0] as number) ^ 1)))
}

async function create(dir: string): Promise<void> {
  await using node = await openNode({ dir })
  const space = node.space('s')
  await space.createIndex({ prefix: 'a/', fields: ['n'] })
  for (const key of ['a/1', 'a/2', 'b/1']) await space.record(key).set({ n: 1 })
}

async function keysOf(node: SkeinNode, prefix: string, where?: { n: number }): Promise<string[]> {
  return (await node.space('s').query({ prefix, ...(where && { where }) })).rows.map(({ key }) => key)
}

test('[AE40] a node without peers names an unreadable entry, serves the others, and drops it only when told to', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await create(dir)
  await damage(dir, table.entry, 'a/1', 'garble')
  await using node = await openNode({ dir })
  const onProgress = vi.fn()
  expect(await node.verify({ onProgress })).toMatchObject({
    rowsReadOn: node.id,
    spaces: [{ equal: false, rows: 'damaged', damagedKeys: ['a/1'] }],
  })
  expect(onProgress).toHaveBeenCalled()
  expect(() => node.space('s').record('a/1').get()).toThrow(/a\/1 .* is damaged.*--accept-loss/)
  await expect(keysOf(node, 'a/')).rejects.toMatchObject({ code: 'store_corrupt' })
  await node.space('s').record('b/2').set({ n: 1 })
  expect(await keysOf(node, 'b/')).toEqual(['b/1', 'b/2'])

  expect(await node.integrity.acceptLoss(node.replica.open('s'))).toEqual(['a/1'])
  expect((await node.verify()).spaces).toMatchObject([{ equal: true, rows: 'intact' }])
  expect(await keysOf(node, 'a/', { n: 1 })).toEqual(['a/2'])
})

test.each(['vanish', 'garble'] as const)('[AE40] a backup and its restore name a space whose rows %s', async (how) => {
  await using folder = await temporaryDir()
  const [dir, file, restored] = ['data', 'backup', 'restored'].map((name) => join(folder.dir, name)) as [
    string,
    string,
    string,
  ]
  await create(dir)
  await damage(dir, table.entry, 'a/1', how)
  await using node = await openNode({ dir })
  expect((await backup(node, file)).damagedSpaces).toEqual(['s'])
  expect((await restore(file, restored)).damagedSpaces).toEqual(['s'])
  await using copy = await openNode({ dir: restored })
  expect((await copy.verify()).spaces).toMatchObject([{ equal: false, rows: 'damaged' }])
})

test('[AE40] a node starts after a crash although its redo log changes an unreadable entry', async () => {
  await using folder = await temporaryDir()
  const [dir, crashed] = [join(folder.dir, 'data'), join(folder.dir, 'crashed')]
  await create(dir)
  await using peer = await openNode({ dir: join(folder.dir, 'peer'), listen: 'ws://127.0.0.1:0' })
  const seeds = peer.status().addresses
  {
    await using node = await openNode({ dir, join: seeds })
    await node.synced({ peers: 1 })
    await node.space('s').record('a/1').set({ n: 2, kept: true })
    await node.synced({ peers: 1 })
    await node.flush()
    await node.space('s').record('a/1').set({ n: 3 })
    cpSync(dir, crashed, { recursive: true })
  }
  await damage(crashed, table.entry, 'a/1', 'garble')
  await using node = await openNode({ dir: crashed, join: seeds })
  expect(node.replica.open('s').damage.isPresent).toBe(true)
  await vi.waitFor(() => expect(node.space('s').record('a/1').get().value).toEqual({ n: 3, kept: true }), 20_000)
})

test('[AE41] a restart does not cancel the rebuild that follows a repair', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await create(dir)
  await damage(dir, table.entry, 'b/1', 'garble')
  {
    await using node = await openNode({ dir })
    // The node is closed before the rebuild has begun.
    vi.spyOn(node.integrity, 'rebuild').mockResolvedValue()
    await node.verify()
    await node.integrity.acceptLoss(node.replica.open('s'))
  }
  {
    using rebuild = vi.spyOn(RowIntegrity.prototype, 'rebuild')
    await using node = await openNode({ dir })
    expect((await backup(node, join(folder.dir, 'backup'))).damagedSpaces).toEqual([])
    await vi.waitFor(() => expect(rebuild).toHaveResolved(), 20_000)
  }
  await using node = await openNode({ dir })
  expect(node.store.get(localKey(`damaged/${node.replica.open('s').number}`))).toBeUndefined()
})

test('[AE40] a node starts although all entries of a space are unreadable, including its declarations', async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await create(dir)
  await damage(dir, table.entry, '', 'garble')
  await using node = await openNode({ dir })
  await node.space('other').record('k').set({ n: 1 })
  expect((await node.verify()).spaces.map(({ rows }) => rows)).toEqual(['damaged', 'intact'])
})

test.each(['vanish', 'garble'] as const)('[AE41] indexes are rebuilt after all their rows %s', async (how) => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await create(dir)
  await damage(dir, table.index, '', how)
  await using node = await openNode({ dir })
  await node.space('s').record('a/1').set({ n: 2 })
  await node.integrity.rebuild(node.replica.open('s'))
  await vi.waitFor(async () => expect((await node.scrub()).corruptions).toEqual([]), 20_000)
  expect(await keysOf(node, 'a/', { n: 1 })).toEqual(['a/2'])
})
