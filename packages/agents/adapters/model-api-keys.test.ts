import { describe, expect, test } from 'vitest'
import { openNode } from '../../../src/open/open.ts'
import { fakeModels } from '../fakes/model-api.ts'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import { keyPool, keys } from './index.ts'
import { createWorker } from '../../worker/index.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const model = 'model-1'
const all = { main: 'sk-1', spare: 'sk-2', old: 'sk-3' }

describe('keys of a model provider', () => {
  const open = async () => {
    const models = await fakeModels()
    return {
      adapter: keys({ keys: all, model, url: `${models.url}/v1` }),
      fail: () => models.fail('server-error', { after: 1 }),
      [Symbol.asyncDispose]: () => models[Symbol.asyncDispose](),
    }
  }
  for (const { name, run } of adapterSuite(open)) test(name, run)

  test('a key is usable, limited until a time rounded to the minute, or refused', async () => {
    await using models = await fakeModels()
    models.state.limited['sk-2'] = 90
    models.state.revoked.push('sk-3')
    const beforeMs = Date.now()
    const found: ObservedResource[] = []
    const { signal } = new AbortController()
    for await (const resource of keys({ keys: all, model, url: `${models.url}/v1` }).list({ signal }))
      found.push(resource)
    const until = found[1]?.fields['until']
    expect(found.map(({ desiredId, fields }) => [desiredId, fields])).toEqual([
      ['main', { state: 'usable', until: null }],
      ['spare', { state: 'limited', until }],
      ['old', { state: 'refused', until: null }],
    ])
    const waitMs = Date.parse(until as string) - Date.now()
    expect(Date.parse(until as string) - beforeMs).toBeGreaterThan(60_000)
    expect(waitMs).toBeLessThanOrEqual(150_000)
    expect(Date.parse(until as string) % 60_000).toBe(0)
  })
})

test('the record follows the provider, and overrides a state that an agent has set', async () => {
  await using models = await fakeModels()
  const node = await openNode({ memory: true, agent: 'ops' })
  const space = node.space('models')
  const worker = createWorker(space)
  const pool = worker.reconciler('key', {
    adapters: { provider: keys({ keys: { main: 'sk-1', spare: 'sk-2' }, model, url: `${models.url}/v1` }) },
    authority: { exists: 'provider', state: 'provider', until: 'provider' },
    repair: ['missing', 'different'],
    graceMs: 0,
  })
  const main = space.record('want/key/main')
  try {
    await pool.apply(await pool.plan())
    expect(main.get().value).toEqual({ state: 'usable', until: null })
    main.set({ state: 'limited' })
    await pool.apply(await pool.plan())
    expect(main.get().value).toEqual({ state: 'usable', until: null })
    models.state.revoked.push('sk-1')
    await pool.apply(await pool.plan())
    expect(main.get().value).toEqual({ state: 'refused', until: null })
  } finally {
    await node.close()
  }
})

test('a pool fails over and back, and throws if the provider is down', async () => {
  await using models = await fakeModels()
  const adapter = keyPool({ pool: 'models', keys: { main: 'sk-1', spare: 'sk-2' }, model, url: `${models.url}/v1` })
  const inUse = async (): Promise<unknown> => {
    for await (const { id, fields } of adapter.list({ signal: new AbortController().signal })) return [id, fields]
    return undefined
  }
  expect(await inUse()).toEqual(['models', { key: 'main' }])
  models.state.limited['sk-1'] = 60
  expect(await inUse()).toEqual(['models', { key: 'spare' }])
  models.state.revoked.push('sk-2')
  expect(await inUse()).toEqual(['models', { key: null }])
  delete models.state.limited['sk-1']
  expect(await inUse()).toEqual(['models', { key: 'main' }])
  models.fail('server-error')
  await expect(inUse()).rejects.toThrow('the provider responded with 500')
})

test('each model gets its own key, and a model without a usable key is omitted', async () => {
  await using provider = await fakeModels()
  const all = { main: 'sk-1', spare: 'sk-2' }
  const adapter = keyPool({ pool: 'eu', keys: all, models: ['model-2', 'model-1'], url: `${provider.url}/v1` })
  const inUse = async () => (await Array.fromAsync(adapter.list({ signal: new AbortController().signal })))[0]?.fields
  provider.state.limited['sk-1 model-2'] = 60
  expect(await inUse()).toEqual({ models: { 'model-2': 'spare', 'model-1': 'main' } })
  provider.state.limited['sk-2 model-2'] = 60
  expect(await inUse()).toEqual({ models: { 'model-1': 'main' } })
  provider.state.revoked.push('sk-1', 'sk-2')
  expect(await inUse()).toEqual({ models: {} })
})

test('a model is required, and an unknown model says nothing about the key', async () => {
  expect(() => keys({ keys: all })).toThrow('either model or probe must be set')
  await using models = await fakeModels()
  const { signal } = new AbortController()
  const adapter = keys({ keys: { main: 'sk-1' }, model: 'model-9', url: `${models.url}/v1` })
  await expect(adapter.list({ signal })[Symbol.asyncIterator]().next()).rejects.toThrow(
    'main: the provider responded with 404: The model `model-9` does not exist',
  )
})

test('a key counts as limited after repeated errors from agents, until they expire', async () => {
  await using models = await fakeModels()
  await using node = await openNode({ memory: true, agent: 'ops' })
  const errors = node.space('models').as({ ttlMs: 600_000 }).record('errors/main')
  const report = () => errors.set({ [crypto.randomUUID()]: 429 }).durable
  const adapter = keyPool({
    pool: 'models',
    keys: { main: 'sk-1', spare: 'sk-2' },
    model,
    url: `${models.url}/v1`,
    errorsOf: (name) => Object.keys(node.space('models').record(`errors/${name}`).get().value ?? {}).length,
  })
  const inUse = async (): Promise<unknown> => {
    for await (const { fields } of adapter.list({ signal: new AbortController().signal })) return fields['key']
    return undefined
  }
  for (let count = 0; count < 2; count++) await report()
  expect(await inUse()).toBe('main')
  await report()
  expect(await inUse()).toBe('spare')
  await node.space('models').delete('errors/main').durable
  expect(await inUse()).toBe('main')
})

test('at most eight requests to a provider are concurrent', async () => {
  let [running, maxRunning] = [0, 0]
  const names = Array.from({ length: 30 }, (_, at) => `key-${at}`)
  const adapter = keys({
    keys: Object.fromEntries(names.map((name) => [name, name])),
    probe: async () => {
      maxRunning = Math.max(maxRunning, ++running)
      await new Promise((next) => setTimeout(next, 1))
      running -= 1
      return { state: 'usable' }
    },
  })
  const found: string[] = []
  for await (const { id } of adapter.list({ signal: new AbortController().signal })) found.push(id)
  expect([found, maxRunning]).toEqual([names, 8])
})
