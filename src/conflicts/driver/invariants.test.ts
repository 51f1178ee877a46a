/** Invariants on real nodes: snapshots over a link, background builds, and the rows on disk. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import { table, tableRange } from '../../replica/rows/row-keys.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SkeinNode } from '../../node/node.ts'
import { openNode } from '../../open/open.ts'
import type { NodeId } from '../../wire/frame-types.ts'

const listen = ['ws://127.0.0.1:0']
const rules = [
  { rule: 'effect', prefix: 'pay', key: 'order', receipt: 'receipt' },
  { rule: 'unique', prefix: 'user', field: 'mail' },
  { rule: 'reference', prefix: 'child', field: 'parent', to: 'parent-' },
] as const
const shop = defineSpace({ rules })

async function openConflicts(node: SkeinNode): Promise<readonly string[]> {
  const conflicts = await Array.fromAsync(node.conflicts.list({ space: 'shop' }))
  return conflicts.map(({ kind, keys, id }) => `${kind} ${keys.join()} ${id}`).sort()
}

async function indexRows(node: SkeinNode): Promise<string> {
  await node.flush()
  const rows = (await Array.fromAsync(node.store.range(tableRange(table.index)))).flat(2)
  return Buffer.concat(rows).toString('latin1')
}

test('[M31] a new node that writes before its first sync with a pruned fleet raises its conflicts', async () => {
  await using old = await openNode({ memory: true, listen, agent: 'ada' })
  const space = old.space('shop', shop)
  space.record('pay-1').set({ order: 9, receipt: 're_1' })
  space.record('user-1').set({ mail: 'a@b.c' })
  // Children come first in key order, so a snapshot merges them before their parents.
  for (let at = 0; at < 600; at++) {
    space.record(`parent-${at}`).set({ at })
    space.record(`child-${at}`).set({ parent: String(at) })
  }
  await old.prune({ retentionMs: 0 })
  expect([...(old.replica.find('shop')?.logs.values() ?? [])].map(({ floor }) => floor > 3)).toEqual([true])
  // With `join`, opening the node would wait for its first catch-up.
  await using fresh = await openNode({ memory: true, listen, agent: 'bob' })
  fresh.space('shop', shop).record('pay-2').set({ order: 9, receipt: 're_2' })
  fresh.space('shop').record('user-2').set({ mail: 'a@b.c' })
  fresh.driver.feed({ kind: 'discovered', node: old.id as NodeId, address: old.status().addresses[0] ?? '' })
  const expected = [expect.stringMatching(/^effect pay-1,pay-2 /), expect.stringMatching(/^unique user-1,user-2 /)]
  for (const node of [old, fresh]) await expect.poll(() => openConflicts(node), { timeout: 60_000 }).toEqual(expected)
  expect(await openConflicts(fresh)).toEqual(await openConflicts(old))
  await until(() => (fresh.replica.find('shop')?.indexes.nextScan() === undefined ? true : undefined))
  expect(() => fresh.space('shop').record('user-3').set({ mail: 'a@b.c' })).toThrow(
    expect.objectContaining({ code: 'constraint_violation' }),
  )
})

test('[M30] rules for existing data are built in the background, kept over a restart, and dropped with their rows', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-invariants-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  {
    await using node = await openNode({ dir })
    for (let at = 0; at <= 2_500; at++)
      node
        .space('shop')
        .record(`user-${at}`)
        .set({ mail: `${at % 2_500}@b.c` })
    node.space('shop', shop)
    await expect
      .poll(() => openConflicts(node), { timeout: 60_000 })
      .toEqual([expect.stringMatching(/^unique user-0,user-2500 /)])
    await until(() => (node.replica.find('shop')?.indexes.nextScan() === undefined ? true : undefined), 60_000)
  }
  await using node = await openNode({ dir })
  expect(() => node.space('shop').record('user-x').set({ mail: '999@b.c' })).toThrow(/user-999 and user-x/)
  node.space('shop', defineSpace({ version: 2, rules: [] }))
  await expect.poll(async () => (await indexRows(node)).length, { timeout: 60_000 }).toBe(0)
})

test('a purge removes the values of an entry from the indexes', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop', shop)
  space.record('pay-1').set({ order: 'first secret', receipt: 'secret too' })
  space.record('user-1').set({ mail: 'second secret' })
  expect(await indexRows(node)).toMatch(/first secret.*second secret/s)
  for (const key of ['pay-1', 'user-1']) await space.purge(key)
  expect(await indexRows(node)).not.toContain('secret')
})
