/** Searching memories on nodes, with and without a model. */
import { memoriesOf } from './memories.ts'
import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text as bodyOf } from 'node:stream/consumers'
import { afterEach, expect, test, vi } from 'vitest'
import type { EmbeddingsOptions } from './embeddings.ts'
import type { Fields } from '../../../src/base/value.ts'
import { entryOf, toIndexedMemory, keyOfText, memoryRecord } from '../layout.ts'
import { encodeEmbedding } from '../stored-vector.ts'
import { openNode, type OpenOptions } from '../../../src/node/open/open.ts'
import type { Transaction } from '../../../src/node/api/transaction.ts'
import type { SkeinNode } from '../../../src/node/node.ts'

const nodes: SkeinNode[] = []
afterEach(async () => {
  await Promise.all(nodes.splice(0).map((node) => node.close()))
})

async function open(embeddings?: EmbeddingsOptions, options: Partial<OpenOptions> = {}): Promise<SkeinNode> {
  const node = await openNode({ memory: true, ...options, ...(embeddings && { embeddings }) })
  nodes.push(node)
  return node
}

/** Knows which words mean the same. */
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
): Promise<{ keys: string[]; by: readonly string[]; why?: string }> {
  const { found, ...rest } = await memoriesOf(node).search(spaceOf(node), query)
  return { keys: found.map(({ key }) => key), ...rest }
}

test('a node without a model finds words, before and after changes', async () => {
  const node = await open()
  const letters = add(node, 'customers/bob', 'prefers letters')
  expect(await search(node, 'letters')).toEqual({ keys: [letters], by: ['words'] })
  const tea = add(node, 'customers/bob', 'drinks tea')
  expect((await search(node, 'bob')).keys.toSorted()).toEqual([letters, tea].toSorted())
  node.space('memory').record(letters).replace({ removed: 'wrong' })
  expect((await search(node, 'letters')).keys).toEqual([])
  node.space('memory').delete(tea)
  expect((await search(node, 'bob')).keys).toEqual([])
})

test('while the index is built anew, because most memories were removed, nothing is missed', async () => {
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

test('a node with a model finds what means the same, and a removal erases the vector', async () => {
  const node = await open(synonyms)
  const letters = add(node, 'customers/bob', 'prefers letters')
  add(node, 'customers/ada', 'has a car')
  await expect.poll(async () => (await search(node, 'mail or post?')).keys[0]).toBe(letters)
  expect((await search(node, 'mail or post?')).by).toEqual(['words', 'meaning'])
  node.space('memory').record(letters).replace({ removed: 'wrong' })
  expect(node.space('memory').record(letters).get().value).toEqual({ removed: 'wrong' })
  expect((await search(node, 'mail or post?')).keys).not.toContain(letters)
})

test('vectors travel to other nodes, and a node with another model says so until it is adopted', async () => {
  const first = await open(synonyms, { listen: 'ws://127.0.0.1:0' })
  const letters = add(first, 'customers/bob', 'prefers letters')
  const join = first.status().addresses
  await expect.poll(async () => (await search(first, 'mail')).by).toContain('meaning')
  const calls: string[] = []
  const counting = (texts: readonly string[]): Promise<number[][]> => {
    calls.push(...texts)
    return embed(texts)
  }
  const second = await open({ model: 'synonyms', embed: counting }, { join, synced: true })
  expect(await search(second, 'mail')).toEqual({ keys: [letters], by: ['words', 'meaning'] })
  expect(calls).toEqual(['mail'])

  const longer = (texts: readonly string[]): Promise<number[][]> =>
    embed(texts).then((vectors) => vectors.map((vector) => [...vector, 0.5]))
  const third = await open({ model: 'longer', embed: longer }, { join, synced: true })
  expect(await search(third, 'mail')).toEqual({
    keys: [],
    by: ['words'],
    why: 'the vectors of space memory are of synonyms, and this node has longer: `skein memory embed` changes the space',
  })
  await memoriesOf(third).of(spaceOf(third)).adoptModel()
  await expect.poll(async () => search(third, 'mail')).toEqual({ keys: [letters], by: ['words', 'meaning'] })
  await expect.poll(async () => (await search(first, 'mail')).why).toContain('of longer, and this node has synonyms')
})

test('vectors of version 0.2 are kept until they are renewed, and a search says how many wait', async () => {
  const calls: string[] = []
  const counting = (texts: readonly string[]): Promise<number[][]> => {
    calls.push(...texts)
    return embed(texts)
  }
  const node = await open({ model: 'synonyms', embed: counting })
  const letters = add(node, 'customers/bob', 'prefers letters')
  expect(await memoriesOf(node).search(spaceOf(node), 'tea')).toMatchObject({ by: ['words'], waiting: 1 })
  await expect.poll(async () => (await search(node, 'mail')).by).toContain('meaning')
  const record = node.space('memory').record<Fields>(letters)
  const { text, meaning } = toIndexedMemory(letters, record.get().value) as Record<string, string>
  record.set({ vector: encodeEmbedding('synonyms', text!, Int8Array.from([1, 127, 0, 0])) })
  calls.length = 0
  expect(await search(node, 'mail')).toEqual({ keys: [letters], by: ['words', 'meaning'] })
  expect(calls).toEqual(['mail'])
  await memoriesOf(node).of(spaceOf(node)).adoptModel()
  await expect.poll(() => calls).toContain(meaning)
})

test('a vector that the writer did not compute is computed by another node after a minute', async () => {
  const writer = await open(undefined, { listen: 'ws://127.0.0.1:0' })
  const letters = add(writer, 'customers/bob', 'prefers letters')
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const other = await open(synonyms, { join: writer.status().addresses, synced: true })
    expect(await search(other, 'mail')).toMatchObject({ keys: [], by: ['words'] })
    await vi.advanceTimersByTimeAsync(130_000)
    await expect.poll(async () => (await search(other, 'mail')).keys).toEqual([letters])
  } finally {
    vi.useRealTimers()
  }
})

/** An endpoint of the form `/embeddings`. */
async function endpoint(answer: (input: string[], response: ServerResponse, request: IncomingMessage) => unknown) {
  const server = createServer((request, response) => {
    void bodyOf(request).then(async (body) => {
      const said = await answer((JSON.parse(body) as { input: string[] }).input, response, request)
      if (said !== undefined) response.end(JSON.stringify(said))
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

const answerOf = async (input: string[]): Promise<unknown> => {
  const vectors = await embed(input)
  // In any order.
  return { data: vectors.map((embedding, index) => ({ index, embedding })).toReversed() }
}

test('an endpoint gets its key and up to 64 texts at once', async () => {
  const sizes: number[] = []
  using server = await endpoint((input, response, { headers, url }) => {
    sizes.push(input.length)
    if (headers.authorization === 'Bearer secret' && url === '/v1/embeddings') return answerOf(input)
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
    'answers with an error',
    (_: unknown, response: ServerResponse) => ((response.statusCode = 500), {}),
    'answered 500',
  ],
  [
    'answers with another length',
    async () => ({ data: [{ embedding: [1, 2, 3, 4, 5, 6] }] }),
    '6 dimensions, and the space has 4',
  ],
  ['answers with text', () => 'hello', 'does not have 1 embeddings'],
  ['answers with infinite numbers', () => ({ data: [{ embedding: [1, null] }] }), 'no list of numbers'],
  ['answers with a wrong place', () => ({ data: [{ embedding: [1, 2], index: -1 }] }), 'has no place'],
])('if an endpoint %s, words are compared, and the answer says why', async (_, bad, why) => {
  let isBad = false
  using server = await endpoint((input, response) => (isBad ? bad(input, response) : answerOf(input)))
  const node = await open({ model: 'synonyms', url: server.url })
  const letters = add(node, 'customers/bob', 'prefers letters')
  await expect.poll(async () => (await search(node, 'mail')).keys).toEqual([letters])
  isBad = true
  const answer = await search(node, 'letters')
  expect(answer).toMatchObject({ keys: [letters], by: ['words'] })
  expect(answer.why).toContain(why)
})

test('texts that were written while the endpoint was away get their vectors later', async () => {
  let isAway = true
  using server = await endpoint((input, response) => {
    if (!isAway) return answerOf(input)
    response.destroy()
    return undefined
  })
  const node = await open({ model: 'synonyms', url: server.url })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const letters = add(node, 'customers/bob', 'prefers letters')
    await expect.poll(async () => (await search(node, 'letters')).why).toContain('socket hang up')
    isAway = false
    await vi.advanceTimersByTimeAsync(60_000)
    await expect.poll(async () => (await search(node, 'mail')).keys).toEqual([letters])
  } finally {
    vi.useRealTimers()
  }
})

test('a text that the model refuses does not keep others from their vectors', async () => {
  const picky = async (texts: readonly string[]): Promise<number[][]> => {
    if (texts.some((text) => text.includes('too long'))) throw new Error('this is too long')
    return embed(texts)
  }
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'], shouldAdvanceTime: true })
  try {
    const node = await open({ model: 'synonyms', embed: picky })
    addAll(node, 'customers/bob', ['too long', 'has a car', 'wants tea'])
    const letters = add(node, 'customers/bob', 'prefers letters')
    await expect.poll(async () => (await search(node, 'letters')).why).toContain('too long')
    await vi.advanceTimersByTimeAsync(200_000)
    await expect.poll(async () => (await search(node, 'mail')).keys[0]).toBe(letters)
  } finally {
    vi.useRealTimers()
  }
})

test('the vector of a memory that expires is erased', async () => {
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
    await expect.poll(() => node.space('memory').record(key).get().value).toHaveProperty('vector')
    aheadMs = 3_600_000
    await vi.advanceTimersByTimeAsync(61_000)
    await expect.poll(() => node.space('memory').has(key)).toBe(false)
  } finally {
    vi.useRealTimers()
    clock.mockRestore()
  }
})

test('without the package of local models, words are compared, and the answer names the package', async () => {
  const node = await open({ model: 'Xenova/all-MiniLM-L6-v2' })
  const letters = add(node, 'customers/bob', 'prefers letters')
  await expect.poll(async () => (await search(node, 'letters')).why).toContain('@huggingface/transformers')
  expect((await search(node, 'letters')).keys).toEqual([letters])
})

test.each([
  [{ model: '' }, 'model is the name'],
  [{ model: 'm', url: 'ftp://x' }, 'url is https'],
  [{ model: 'm', url: 'http://x', embed }, 'not both'],
  [{ model: 'm', dimensions: 3 }, 'dimensions'],
])('openNode refuses the embeddings %j', async (embeddings, why) => {
  await expect(open(embeddings as EmbeddingsOptions)).rejects.toThrow(why)
})
