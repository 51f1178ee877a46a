/** Malformed and adversarial memories. */
import { authorsEntry } from './trusted-authors.ts'
import { syncBuiltinESMExports } from 'node:module'
import v8 from 'node:v8'
import { expect, onTestFinished, test, vi } from 'vitest'
import { serveNode, temporaryDir, type Requester } from '../../test/support/service/http/server.test-kit.ts'
import { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { entryOf, keyOfText, memoryRecord, modelEntry } from './storage-layout.ts'
import { encodeEmbedding } from './embedding-codec.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

type Row = Readonly<Record<string, unknown>>

async function found(request: Requester, query: string): Promise<readonly Row[]> {
  return (await request('POST', '/v1/memory/memory/search', { body: { query } })).body['memories'] as readonly Row[]
}

test('an embedding with other dimensions does not break semantic search in the space', async () => {
  const embed = (all: readonly string[]): Promise<number[][]> => Promise.resolve(all.map(() => [1, 2, 3]))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, embeddings: { model: 'one', embed } }))
  const space = it.node.space('memory')
  space.as({ allowReserved: true }).record(modelEntry).set({ model: 'one', dimensions: 3 })
  const text = 'a strange tea'
  const id = entryOf('a', keyOfText(text))
  // Another node has a newer release of the model.
  const vector = encodeEmbedding('one', `a ${text}`, Int8Array.of(1, 2, 3, 4, 5))
  space.record(id).set({ ...memoryRecord({ about: 'a', key: keyOfText(text), value: { text } }), vector })
  await it.request('POST', '/v1/memory/memory', { body: { memories: [{ about: 'b', text: 'likes coffee' }] } })
  await expect.poll(() => found(it.request, 'beverage')).not.toEqual([])
})

test('a line of a file is found only by readers of that file', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  it.node.space('memory').text('file/a').replace('', 'a secret')
  it.node.space('memory').text('file/a#1 plan').replace('', 'no secret')
  const grants = [{ space: 'memory', prefix: 'file/a#1', permissions: ['read' as const] }]
  const headers = { authorization: `Bearer ${tokens.create({ agent: 'ann', grants }).token}` }
  const { body } = await it.request('POST', '/v1/memory/memory/search', { headers, body: { query: 'secret' } })
  expect(body['memories']).toMatchObject([{ value: { text: 'no secret' } }])
})

test('relations to one subject are read in pages', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const memories = Array.from({ length: 5 }, (_, at) => ({ about: `person ${at}`, text: 'knows', to: 'ada' }))
  await it.request('POST', '/v1/memory/memory', { body: { memories } })
  const seen: unknown[] = []
  for (let cursor: string | undefined = ''; cursor !== undefined;) {
    const { body } = await it.request('GET', `/v1/memory/memory?to=ada&limit=2&cursor=${encodeURIComponent(cursor)}`)
    seen.push(...(body['memories'] as readonly Row[]).map(({ about }) => about))
    cursor = body['cursor'] as string | undefined
  }
  expect(seen).toEqual(memories.map(({ about }) => about))
})

test('a full index is reported to the writer and in the health report', async () => {
  const heap = vi.spyOn(v8, 'getHeapStatistics').mockReturnValue({ ...v8.getHeapStatistics(), heap_size_limit: 8_000 })
  syncBuiltinESMExports()
  onTestFinished(() => {
    heap.mockRestore()
    syncBuiltinESMExports()
  })
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const add = async (text: string, more?: object): Promise<unknown> => {
    const body = { agent: 'eve', memories: [{ about: 'tea', text, ...more }] }
    return ((await it.request('POST', '/v1/memory/memory', { body })).body['result'] as Row)['memories']
  }
  expect(await add('green black white oolong rooibos mint')).toEqual([
    { id: expect.any(String) as string, isNew: true },
  ])
  await found(it.request, 'tea')
  expect(await add('cold')).toMatchObject([{ isNew: true, isFound: false }])
  expect(await add('hot', { expires: 1 })).toEqual([{ id: expect.any(String) as string, isNew: false }])
  const { body } = await it.request('GET', '/v1/health')
  expect(body['problems']).toMatchObject([
    { summary: 'Search in memory omits further memories of eve', selfHealing: false },
  ])
})

test('a response depends only on memories that the caller may read', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  const embed = (): Promise<number[][]> => Promise.reject(new Error('it is out of memory'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, embeddings: { model: 'one', embed } }), {
    tokens,
  })
  const memories = ['a', 'b', 'b/c'].map((about) => ({ about, text: 'tea' }))
  await it.request('POST', '/v1/memory/memory', {
    headers: { authorization: `Bearer ${tokens.create({ agent: 'writer' }).token}` },
    body: { memories: [...memories, { about: 'e', text: 'drinks', to: 'tea' }] },
  })
  const headersOf = (prefix: string): Readonly<Record<string, string>> => {
    const grants = [{ space: 'memory', prefix, permissions: ['read' as const] }]
    return { authorization: `Bearer ${tokens.create({ agent: 'ann', grants }).token}` }
  }
  const search = async (prefix: string): Promise<unknown> => {
    const options = { headers: headersOf(prefix), body: { query: 'tea' } }
    return (await it.request('POST', '/v1/memory/memory/search', options)).body['pendingEmbeddings']
  }
  const list = async (prefix: string): Promise<Row> =>
    (await it.request('GET', '/v1/memory/memory?limit=1', { headers: headersOf(prefix) })).body
  expect([(await list('memory/a/'))['cursor'], (await list(''))['cursor']]).toEqual([
    undefined,
    entryOf('a', keyOfText('tea')),
  ])
  expect([await search(''), await search('memory/b/'), await search('memory/d/')]).toEqual([4, 2, undefined])
  const read = vi.spyOn(SpaceHandle.prototype, 'entry')
  onTestFinished(() => read.mockRestore())
  const relations = async (prefix: string): Promise<unknown> =>
    (await it.request('GET', '/v1/memory/memory?to=tea', { headers: headersOf(prefix) })).body['memories']
  expect(await relations('memory/b/')).toEqual([])
  expect(read.mock.calls.filter(([key]) => key !== authorsEntry)).toEqual([])
  expect(await relations('memory/e/')).toHaveLength(1)
  const headers = headersOf('')
  const problems = async (): Promise<unknown> => (await it.request('GET', '/v1/health', { headers })).body['problems']
  const expectedSummary = '4 memories in memory have no embedding yet'
  await expect
    .poll(problems)
    .toMatchObject([{ summary: expectedSummary, detail: expect.stringContaining('out of memory') as string }])
})
