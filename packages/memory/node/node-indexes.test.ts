/** Searching memories on nodes, with and without a model. */
import { memoriesOf } from './node-indexes.ts'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text as bodyOf } from 'node:stream/consumers'
import { afterEach, expect, test, vi } from 'vitest'
import { cluster } from '../../testing/cluster/index.ts'
import { vectorField } from '../embedding-codec.ts'
import type { EmbeddingsOptions } from './embeddings.ts'
import { entryOf, keyOfText, memoryRecord } from '../storage-layout.ts'
import type { Fields } from '../../../src/base/encoding/value.ts'
import type { OpenOptions } from '../../../src/open/open.ts'
import type { Transaction } from '../../../src/node/api/transaction.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'

const nodes: SkeinNode[] = []
afterEach(async () => {
  for (const node of nodes.splice(0).reverse()) await node.close()
})

async function open(embeddings?: EmbeddingsOptions, options: Partial<OpenOptions> = {}): Promise<SkeinNode> {
  const node = await openNodeWithPlugins({ memory: true, ...options, ...(embeddings && { embeddings }) })
  nodes.push(node)
  return node
}

/** Groups of synonyms, which define the fake embedding model. */
const meanings = [
  ['mail', 'letters', 'write', 'post'],
  ['tea', 'drink', 'beverage'],
  ['car', 'drive', 'vehicle'],
]
const embed = (texts: readonly string[]): Promise<number[][]> =>
  Promise.resolve(
    texts.map((text) => [0.01, ...meanings.map((words) => words.filter((word) => text.includes(word)).length)]),
  )
const synonyms: EmbeddingsOptions = { model: 'synonyms', embed }

function add(node: SkeinNode, about: string, text: string): string {
  return addAll(node, about, [text])[0]!
}

function addAll(node: SkeinNode, about: string, texts: readonly string[]): string[] {
  const add = (tx: Transaction): string[] =>
    texts.map((text) => {
      const key = entryOf(about, keyOfText(text))
      tx.record(key).replace(memoryRecord({ about, key: keyOfText(text), value: { text } }))
      return key
    })
  return node.space('memory').transact(add).result
}

function spaceOf(node: SkeinNode) {
  return node.replica.find('memory')!
}

async function search(
  node: SkeinNode,
  query: string,
): Promise<{ keys: string[]; by: readonly string[]; fallbackReason?: string }> {
  const { found, ...rest } = await memoriesOf(node).search(spaceOf(node), query)
  return { keys: found.map(({ key }) => key), ...rest }
}

test('a node without a model searches by keyword, before and after changes', async () => {
  const node = await open()
  const letters = add(node, 'customers/bob', 'prefers letters')
  expect(await search(node, 'letters')).toEqual({ keys: [letters], by: ['keyword'] })
  const tea = add(node, 'customers/bob', 'drinks tea')
  expect((await search(node, 'bob')).keys.toSorted()).toEqual([letters, tea].toSorted())
  node.space('memory').record(letters).replace({ removed: 'wrong' })
  expect((await search(node, 'letters')).keys).toEqual([])
  node.space('memory').delete(tea)
  expect((await search(node, 'bob')).keys).toEqual([])
})

test('nothing is missed while the index is rebuilt after most memories were removed', async () => {
  const node = await open()
  const texts = Array.from({ length: 1_700 }, (_, at) => `number ${at}`)
  const keys = addAll(node, 'customers/bob', texts)
  await search(node, 'number')
  node.space('memory').transact((tx) => {
    for (const key of keys.slice(0, 1_200)) tx.record(key).replace({ removed: '' })
  })
  const letters = add(node, 'customers/bob', 'prefers letters')
  node.space('memory').delete(keys[1_300]!)
  for (let round = 0; round < 3; round++) {
    expect((await search(node, 'letters')).keys).toEqual([letters])
    expect((await search(node, 'number 1300')).keys).not.toContain(keys[1_300])
    expect((await search(node, 'number 1301')).keys[0]).toBe(keys[1_301])
    expect((await search(node, 'number 7')).keys).not.toContain(keys[7])
    await new Promise((resolve) => setTimeout(resolve, 100))
  }
})

test('a node with a model finds synonyms, and a removal erases the embedding', async () => {
  const node = await open(synonyms)
  const letters = add(node, 'customers/bob', 'prefers letters')
  add(node, 'customers/ada', 'has a car')
  await expect.poll(async () => (await search(node, 'mail or post?')).keys[0]).toBe(letters)
  expect((await search(node, 'mail or post?')).by).toEqual(['keyword', 'semantic'])
  node.space('memory').record(letters).replace({ removed: 'wrong' })
  expect(node.space('memory').record(letters).get().value).toEqual({ removed: 'wrong' })
  expect((await search(node, 'mail or post?')).keys).not.toContain(letters)
})

test('embeddings replicate, and a node with another model reports the mismatch until the space switches to it', async () => {
  const first = await open(synonyms, { listen: 'ws://127.0.0.1:0' })
  const letters = add(first, 'customers/bob', 'prefers letters')
  const join = first.status().addresses
  await expect.poll(async () => (await search(first, 'mail')).keys).toEqual([letters])
  const calls: string[] = []
  const counting = (texts: readonly string[]): Promise<number[][]> => {
    calls.push(...texts)
    return embed(texts)
  }
  const second = await open({ model: 'synonyms', embed: counting }, { join })
  expect(await search(second, 'mail')).toEqual({ keys: [letters], by: ['keyword', 'semantic'] })
  expect(calls).toEqual(['mail'])

  const longer = (texts: readonly string[]): Promise<number[][]> =>
    embed(texts).then((vectors) => vectors.map((vector) => [...vector, 0.5]))
  const third = await open({ model: 'longer', embed: longer }, { join })
  expect(await search(third, 'mail')).toEqual({
    keys: [],
    by: ['keyword'],
    fallbackReason:
      'space memory is embedded with synonyms, but this node has longer: run `skein memory embed` to switch the space',
  })
  await using served = await serveNode(third)
  const problems = async (): Promise<string> =>
    JSON.stringify((await served.request('GET', '/v1/health')).body['problems'])
  expect(await problems()).toContain('has the embedding model longer, but memory is embedded with synonyms')
  await memoriesOf(third).of(spaceOf(third)).switchModel()
  await expect.poll(problems).not.toContain('embedding model')
  await expect.poll(async () => search(third, 'mail')).toEqual({ keys: [letters], by: ['keyword', 'semantic'] })
  await expect
    .poll(async () => (await search(first, 'mail')).fallbackReason)
    .toContain('with longer, but this node has synonyms')
})

test('switching to other weights under the same name recomputes all embeddings, even across a restart', async () => {
  await using folder = await temporaryDir()
  let weights: EmbeddingsOptions['embed'] & {} = embed
  const start = () =>
    open({ model: 'alias', embed: (...args) => weights(...args) }, { memory: false, dir: folder.path('data') })
  const before = await start()
  const [letters] = addAll(before, 'customers/bob', ['has a car', 'prefers letters']).toReversed()
  await expect.poll(async () => (await search(before, 'mail')).keys[0]).toBe(letters)

  const reversed = async (texts: readonly string[]) => (await embed(texts)).map((vector) => vector.toReversed())
  weights = (texts) => (texts.includes('memory') ? reversed(texts) : Promise.reject(new Error('overloaded')))
  await memoriesOf(before).of(spaceOf(before)).switchModel()
  await before.close()
  weights = reversed
  const after = await start()
  await expect.poll(async () => (await search(after, 'mail')).keys[0]).toBe(letters)
})

test('the embeddings that two nodes compute for one memory are no conflict', async () => {
  await using fleet = await cluster(2)
  const key = entryOf('customers/bob', 'k')
  const [a, b] = fleet.nodes.map((node) => node.space('memory').record<Fields>(key))
  await a?.replace(memoryRecord({ about: 'customers/bob', key: 'k', value: { language: 'en' } }))
  await fleet.converged()
  await fleet.partition([0], [1])
  await a?.set({ value: { language: 'de' }, [vectorField]: Uint8Array.of(1) })
  await b?.set({ value: { city: 'Bern' }, [vectorField]: Uint8Array.of(2) })
  await fleet.heal()
  await fleet.converged()
  expect(await Array.fromAsync(fleet.nodes[0].conflicts.list())).toEqual([])
})

test('a search reports how many embeddings are pending', async () => {
  const node = await open(synonyms)
  add(node, 'customers/bob', 'prefers letters')
  expect(await memoriesOf(node).search(spaceOf(node), 'tea')).toMatchObject({ by: ['keyword'], pendingEmbeddings: 1 })
  await expect.poll(async () => (await search(node, 'mail')).by).toContain('semantic')
})

test('an embedding that the writer did not compute is computed by another node after a grace period', async () => {
  const writer = await open(undefined, { listen: 'ws://127.0.0.1:0' })
  const letters = add(writer, 'customers/bob', 'prefers letters')
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const other = await open(synonyms, { join: writer.status().addresses })
    expect(await search(other, 'mail')).toMatchObject({ keys: [], by: ['keyword'] })
    await vi.advanceTimersByTimeAsync(30_000)
    expect(await search(other, 'mail')).toMatchObject({ keys: [], pendingEmbeddings: 1 })
    await vi.advanceTimersByTimeAsync(100_000)
    await expect.poll(async () => (await search(other, 'mail')).keys).toEqual([letters])
  } finally {
    vi.useRealTimers()
  }
})

test('a node without peers embeds the memories that it already has as soon as it starts with a model', async () => {
  await using folder = await temporaryDir()
  const before = await openNodeWithPlugins({ dir: folder.dir })
  const letters = add(before, 'customers/bob', 'prefers letters')
  await before.close()
  await using node = await openNodeWithPlugins({ dir: folder.dir, embeddings: synonyms })
  // The timeout is below the grace period.
  await expect
    .poll(() => node.space('memory').record(letters).get().value, { timeout: 30_000 })
    .toHaveProperty([vectorField])
})

/** Starts a fake `/embeddings` endpoint. */
async function endpoint(respond: (input: string[], response: ServerResponse, request: IncomingMessage) => unknown) {
  const server = createServer((request, response) => {
    void bodyOf(request).then(async (body) => {
      const result = await respond((JSON.parse(body) as { input: string[] }).input, response, request)
      if (result !== undefined) response.end(JSON.stringify(result))
    })
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}/v1`
  const close = (): void => {
    server.close()
    server.closeAllConnections()
  }
  return { url, [Symbol.dispose]: close }
}

const responseFor = async (input: string[]): Promise<unknown> => {
  const vectors = await embed(input)
  // In any order.
  return { data: vectors.map((embedding, index) => ({ index, embedding })).toReversed() }
}

test('an endpoint receives its API key, and batches of at most 64 texts', async () => {
  const sizes: number[] = []
  using server = await endpoint((input, response, { headers, url }) => {
    sizes.push(input.length)
    if (headers.authorization === 'Bearer secret' && url === '/v1/embeddings') return responseFor(input)
    response.statusCode = 401
    return {}
  })
  const node = await open({ model: 'synonyms', url: server.url, key: 'secret' })
  const texts = Array.from({ length: 100 }, (_, at) => (at === 70 ? 'prefers letters' : `number ${at}`))
  addAll(node, 'customers/bob', texts)
  await expect.poll(() => sizes.reduce((sum, size) => sum + size, 0)).toBe(texts.length)
  expect(Math.max(...sizes)).toBeLessThanOrEqual(64)
  await expect
    .poll(async () => (await search(node, 'mail')).keys[0])
    .toBe(entryOf('customers/bob', keyOfText('prefers letters')))
})

test.each([
  ['is slow', (): undefined => undefined, 'timeout'],
  [
    'responds with an error',
    (_: unknown, response: ServerResponse) => ((response.statusCode = 500), {}),
    'responded with status 500',
  ],
  [
    'returns other dimensions',
    async () => ({ data: [{ embedding: [1, 2, 3, 4, 5, 6] }] }),
    '6 dimensions, but the space has 4',
  ],
  ['returns a string', () => 'hello', 'must contain 1 embeddings'],
  ['returns non-finite numbers', () => ({ data: [{ embedding: [1, null] }] }), 'must be an array of finite numbers'],
  ['returns an invalid index', () => ({ data: [{ embedding: [1, 2], index: -1 }] }), 'has an invalid index'],
])('if an endpoint %s, search falls back to keywords and reports the reason', async (_, bad, reason) => {
  let isBad = false
  using server = await endpoint((input, response) => (isBad ? bad(input, response) : responseFor(input)))
  const node = await open({ model: 'synonyms', url: server.url })
  const letters = add(node, 'customers/bob', 'prefers letters')
  await expect.poll(async () => (await search(node, 'mail')).keys).toEqual([letters])
  isBad = true
  const result = await search(node, 'letters')
  expect(result).toMatchObject({ keys: [letters], by: ['keyword'] })
  expect(result.fallbackReason).toContain(reason)
})

test('texts written while the endpoint was down are embedded later', async () => {
  let isDown = true
  using server = await endpoint((input, response) => {
    if (!isDown) return responseFor(input)
    response.destroy()
    return undefined
  })
  const node = await open({ model: 'synonyms', url: server.url })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const letters = add(node, 'customers/bob', 'prefers letters')
    await expect.poll(async () => (await search(node, 'letters')).fallbackReason).toContain('socket hang up')
    isDown = false
    await vi.advanceTimersByTimeAsync(60_000)
    await expect.poll(async () => (await search(node, 'mail')).keys).toEqual([letters])
  } finally {
    vi.useRealTimers()
  }
})

test('a text that the model rejects does not block the embedding of others', async () => {
  const picky = async (texts: readonly string[]): Promise<number[][]> => {
    if (texts.some((text) => text.includes('too long'))) throw new Error('this is too long')
    return embed(texts)
  }
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const node = await open({ model: 'synonyms', embed: picky })
    addAll(node, 'customers/bob', ['too long', 'has a car', 'wants tea'])
    const letters = add(node, 'customers/bob', 'prefers letters')
    await expect.poll(async () => (await search(node, 'letters')).fallbackReason).toContain('too long')
    await vi.advanceTimersByTimeAsync(200_000)
    await expect.poll(async () => (await search(node, 'mail')).keys[0]).toBe(letters)
  } finally {
    vi.useRealTimers()
  }
})

test('the embedding of an expired memory is erased', async () => {
  const now = Date.now.bind(Date)
  let aheadMs = 0
  const clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + aheadMs)
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const node = await open(synonyms)
    add(node, 'customers/bob', 'has a car')
    const key = entryOf('customers/bob', 'k')
    const record = memoryRecord({ about: 'customers/bob', key: 'k', value: { text: 'prefers letters' } })
    node.space('memory').as({ ttlMs: 3_600_000 }).record(key).replace(record)
    await expect.poll(() => node.space('memory').record(key).get().value).toHaveProperty([vectorField])
    aheadMs = 3_600_000
    await vi.advanceTimersByTimeAsync(61_000)
    await expect.poll(() => node.space('memory').has(key)).toBe(false)
  } finally {
    vi.useRealTimers()
    clock.mockRestore()
  }
})

test.each([
  [{ model: '' }, 'model must be the name'],
  [{ model: 'm', url: 'ftp://x' }, 'url must be an http'],
  [{ model: 'm', url: 'http://x', embed }, 'not both'],
  [{ model: 'm', dimensions: 3 }, 'dimensions'],
])('a node rejects the embedding options %j', async (embeddings, message) => {
  await expect(open(embeddings as EmbeddingsOptions)).rejects.toThrow(message)
})
