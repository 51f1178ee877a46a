import { expect, test, vi } from 'vitest'
import { connect } from '../../packages/client/connect-from-node.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import type { SkeinNode } from '../node/node.ts'
import { openNode } from '../open/open.ts'
import { table } from '../replica/rows/row-keys.ts'
import { exportLines, importLines } from './jsonl-export-import.ts'

test.each([
  ['record', 7, 'an object'],
  ['record', null, 'an object'],
  ['set', 'a', 'an array'],
  ['log', true, 'an array'],
  ['list', undefined, 'an array'],
  ['doc', 7, 'an object'],
  ['flag', 'true', 'true or false'],
  ['counter', '7', 'a number'],
  ['text', 7, 'a string'],
  ['register', undefined, 'a JSON value'],
])('an import of a %s with the value %j is rejected, and changes nothing', async (type, value, expected) => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  space.record('k').set({ precious: true })
  const { root } = space.status()
  for (const replace of [true, false]) {
    await expect(
      importLines(node, [JSON.stringify({ space: 's', key: 'k', type, value })], { replace }),
    ).rejects.toMatchObject({
      code: 'malformed',
      message: `line 1: the value of the ${type} k must be ${expected}`,
    })
    expect(space.status().root).toBe(root)
  }
})

const numbers = Array.from({ length: 10_500 }, (_, at) => at)
const largeEntries = { list: [new Uint8Array([1]), ...numbers.slice(5000)], log: numbers, set: numbers }

async function withLargeEntries(): Promise<SkeinNode> {
  const node = await openNode({ memory: true })
  const space = node.space('s')
  for (let at = 0; at < numbers.length; at += 3500) {
    space.log('log').append(...numbers.slice(at, at + 3500))
    space.set('set').add(...numbers.slice(at, at + 3500))
    space.list('list').insert(Math.min(at, 5501), ...largeEntries.list.slice(at, at + 3500))
  }
  return node
}

test(
  '[R54] a large entry is exported in several lines, by a node and a client alike, and imported as one',
  { tags: 'nightly' },
  async () => {
    await using served = await serveNode(await withLargeEntries())
    await using client = await connect({ node: served.server.url })
    const { node } = served
    await node.flush()
    node.replica.open('s').entries.leaveCache()
    const lines = await Array.fromAsync(exportLines(node))
    expect(Math.max(...lines.map(({ length }) => length))).toBeLessThan(7000)
    expect(await Array.fromAsync(exportLines(client))).toEqual(lines)

    const into = 'copy'
    expect(await importLines(node, lines, { into })).toMatchObject({ entries: 3, skipped: 0 })
    expect(await importLines(node, lines, { into })).toMatchObject({ entries: 0, skipped: 3 })
    expect(await importLines(node, lines.slice(0, 6), { into, replace: true })).toMatchObject({ entries: 1 })
    for (const [key, value] of Object.entries(largeEntries)) expect(node.space(into).read(key)?.value).toEqual(value)
  },
)

test.each(['stored', 'not stored yet'])(
  '[R54] a node exports a log that is %s as it was, page by page',
  { tags: 'nightly' },
  async (state) => {
    await using node = await withLargeEntries()
    if (state === 'stored') await node.flush()
    const snapshots = vi.spyOn(node.store, 'snapshot')
    const exported: unknown[] = []
    let maxReads = 0
    let reads = { mock: { calls: [] as [Uint8Array][] } }
    for await (const line of exportLines(node, { spaces: ['s'], prefix: 'log' })) {
      maxReads = Math.max(maxReads, reads.mock.calls.splice(0).filter(([key]) => key[0] === table.chunk).length)
      const { value, items } = JSON.parse(line) as { value?: unknown[]; items?: unknown[] }
      exported.push(...(value ?? items ?? []))
      if (value === undefined) continue
      reads = vi.spyOn(snapshots.mock.results[0]?.value as SkeinNode['store'], 'get')
      await node.space('s').delete('log')
      await node.flush()
    }
    expect(exported).toEqual(numbers)
    expect(maxReads).toBeLessThan(15)
  },
)

test('a client fails to export an entry that is deleted halfway', { tags: 'nightly' }, async () => {
  await using served = await serveNode(await withLargeEntries())
  await using client = await connect({ node: served.server.url })
  const lines = exportLines(client, { prefix: 'log' })
  await lines.next()
  await client.space('s').delete('log')
  await expect(Array.fromAsync(lines)).rejects.toMatchObject({ code: 'not_found' })
})

test('[R54] a client exports each item of a list once, although others are inserted and removed meanwhile', async () => {
  await using served = await serveNode(await openNode({ memory: true }))
  await using client = await connect({ node: served.server.url })
  const queue = served.node.space('s').list('queue')
  const initial = numbers.slice(0, 5500)
  for (const at of [0, 3000]) queue.insert(at, ...initial.slice(at, at + 3000))
  const edits = [
    () => queue.remove(0, 3),
    () => queue.insert(0, -1, -2),
    // The last item of the third page.
    () => queue.remove(2998, 1),
  ]
  const exported: unknown[] = []
  for await (const line of exportLines(client)) {
    const { value, items } = JSON.parse(line) as { value?: unknown[]; items?: unknown[] }
    exported.push(...(value ?? items ?? []))
    await edits.shift()?.()
  }
  expect(exported).toEqual(initial)
})

const part = (fields: object): string => JSON.stringify({ space: 's', key: 'k', type: 'log', ...fields })

test.each([
  ['its end', [part({ value: [1], more: true })], 'line 2: the rest of the log k is missing'],
  ['its rest', [part({ value: [1], more: true }), part({ key: 'next', items: [2] })], 'the rest of the log k'],
  ['half a line', [part({ value: [1], more: true }), '{"spa'], 'line 2 is not JSON. If the log k was new or replaced'],
  ['its start', [part({ value: [1] }), part({ items: [2] })], 'line 2 continues the log k'],
  ['items', [part({ type: 'counter', value: 1, more: true })], 'the counter k must be on one line'],
])('[R54] an import rejects an entry of several lines that lacks %s', async (_, lines, message) => {
  await using node = await openNode({ memory: true })
  await expect(importLines(node, lines)).rejects.toMatchObject({
    code: 'malformed',
    message: expect.stringContaining(message) as string,
  })
})

test('an existing entry is skipped even if its first line is empty', async () => {
  await using node = await openNode({ memory: true })
  const lines = [part({ value: [], more: true }), part({ items: [1] })]
  for (const skipped of [0, 1]) expect(await importLines(node, lines)).toMatchObject({ skipped })
  expect(node.space('s').log('k').get().value).toEqual([1])
})
