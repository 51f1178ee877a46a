/** The transactional outbox: a task is added in the same transaction as its order, so both are written or neither. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { connect } from '../client/connect-from-node.ts'
import { serveNode, temporaryDir, type ServedNode } from '../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { createWorker, type TaskWriter } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

interface Refund {
  readonly order: string
  readonly amount: number
}

interface Order {
  set(fields: { readonly [name: string]: string }): unknown
}

interface Space {
  transact(work: (tx: TaskWriter & { record(key: string): Order }) => void): { readonly durable: Promise<unknown> }
}

const transact = '/v1/spaces/shop/transact'
const order = { key: 'order/9', type: 'record', op: 'set', fields: { status: 'returned' } }

async function start(): Promise<ServedNode> {
  const it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  onTestFinished(() => it[Symbol.asyncDispose]())
  return it
}

describe('an order and its refund task are written atomically', () => {
  const check = async (it: ServedNode, space: Space): Promise<void> => {
    const refund = createWorker(it.node.space('shop')).task('refund', {
      key: (input: Refund) => input.order,
      run: () => ({ id: 're_1' }),
      once: { receipt: ({ id }) => id, idempotencyWindowMs: 86_400_000 },
      spend: ({ amount }) => ({ budget: 'refunds', amount }),
    })
    await it.node.space('shop').budget('refunds').grant(100).durable
    const input = { order: 'o-9', amount: 40 }
    await space.transact((tx) => {
      tx.record('order/9').set({ status: 'returned' })
      refund.addTo(tx, input, { priority: 1 })
    }).durable
    const { tasks } = it.node.space('shop')
    expect(await tasks.get('refund/o-9')).toMatchObject({ state: 'ready', input, priority: 1 })
    const failing = space.transact((tx) => {
      tx.record('order/9').set({ status: 'lost' })
      refund.addTo(tx, { ...input, amount: 41 })
    })
    await expect(failing.durable).rejects.toMatchObject({ code: 'idempotency_conflict' })
    expect(it.node.space('shop').record('order/9').get().value).toEqual({ status: 'returned' })
    expect(await refund(input)).toMatchObject({ receipt: 're_1' })
  }

  test('with an embedded node', async () => {
    const it = await start()
    const space = it.node.space('shop')
    // An embedded node throws where a client rejects.
    const transactThere: Space['transact'] = (work) => {
      try {
        return space.transact((tx) => work(tx))
      } catch (error) {
        return { durable: Promise.reject(error as Error) }
      }
    }
    await check(it, { transact: transactThere })
  })

  test('with a client', async () => {
    const it = await start()
    const client = await connect({ node: it.server.url, agent: 'ann' })
    onTestFinished(() => client.close())
    const space = client.space('shop')
    await check(it, { transact: (work) => space.transact((tx) => work(tx)) })
  })
})

test('over HTTP, adding a task is an operation whose result says whether it is new', async () => {
  const it = await start()
  const refund = { key: '.skein/task/refund/o-9', type: 'task', op: 'add', input: { order: 'o-9' } }
  const effect = { effect: { visibilityDelayMs: 0 }, approve: true, after: ['ship/9'] }
  const operations = [order, { ...refund, ...effect }]
  expect((await it.request('POST', transact, { body: { operations } })).body).toMatchObject({ results: [null, true] })
  expect((await it.request('POST', transact, { body: { operations } })).body).toMatchObject({ results: [null, false] })
  expect((await it.request('GET', '/v1/tasks/shop/refund%2Fo-9')).body).toMatchObject({ after: ['ship/9'] })
})

test('an invalid task is rejected with the reason, and nothing is written', async () => {
  const it = await start()
  const add = { key: '.skein/task/refund/o-9', type: 'task', op: 'add', input: 1 }
  const rejections: readonly (readonly [object, string, string])[] = [
    [{ ...add, input: undefined }, 'invalid_argument', 'input is missing'],
    [{ ...add, inptu: 1 }, 'invalid_argument', 'inptu is not a known field'],
    [{ ...add, effect: 'yes' }, 'invalid_argument', 'effect must be an object'],
    [{ ...add, effect: { keyMs: 1 } }, 'invalid_argument', 'effect.keyMs is not a known field'],
    [{ ...add, notBefore: 'tomorrow' }, 'invalid_argument', 'notBefore must be an integer'],
    [{ ...add, op: 'finish' }, 'invalid_argument', 'supports only the task operation add'],
    [{ ...add, key: 'refund/o-9' }, 'invalid_argument', 'a task key must have the form .skein/task/NAME/KEY'],
    [{ ...add, key: '.skein/task/refund' }, 'invalid_argument', 'a task key must have the form .skein/task/NAME/KEY'],
    [{ ...add, after: ['refund/o-9'] }, 'invalid_argument', 'after must not name the task itself'],
    [{ ...add, after: ['nonsense'] }, 'invalid_argument', 'after[0] must look like review/40'],
    [{ ...add, spend: { budget: '', amount: 1 } }, 'invalid_argument', 'must be a non-empty string'],
    [{ ...add, spend: { budget: 'b', amount: 0 } }, 'invalid_argument', 'spend.amount must be an integer from 1'],
    [{ ...add, ask: { question: '\ud800' } }, 'invalid_argument', 'lone surrogate'],
    [
      { ...add, input: { keys: [`sk_live_${'a'.repeat(24)}`] } },
      'invalid_argument',
      'input.keys.0 looks like a Stripe key',
    ],
    [{ ...add, input: 'x'.repeat(300_000) }, 'too_large', 'exceeds the limit'],
    [{ ...add, ask: { question: 'x'.repeat(300_000) } }, 'too_large', 'exceeds the limit'],
  ]
  for (const [operation, code, reason] of rejections) {
    const { body } = await it.request('POST', transact, { body: { operations: [order, operation] } })
    expect(body).toMatchObject({ code, detail: expect.stringContaining(reason) as string })
  }
  expect(it.node.status().spaces).toEqual([])
})

test('a token needs `write` permission on both the task and its budget to add the task', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  const it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  onTestFinished(() => it[Symbol.asyncDispose]())
  const permissions = ['write'] as const
  const grants = ['order/', '.skein/task/refund/', 'refunds'].map((prefix) => ({ space: 'shop', prefix, permissions }))
  const { token } = store.create({ agent: 'shop', grants })
  const status = async (path: string, body: object): Promise<number> =>
    (await it.request('POST', path, { body, headers: { authorization: `Bearer ${token}` } })).status
  const refund = { key: '.skein/task/refund/o-9', type: 'task', op: 'add', input: 1 }
  const send = (...operations: readonly object[]): Promise<number> => status(transact, { operations })
  const [own, others] = ['refunds', 'salaries'].map((budget) => ({ spend: { budget, amount: 1 } }))
  expect(await send(order, { ...refund, ...own })).toBe(200)
  expect(await send(order, { ...refund, ...others })).toBe(403)
  expect(await send({ ...refund, key: '.skein/task/pay/o-9' })).toBe(403)
  for (const spend of [null, 'salaries', 7]) expect(await send({ ...refund, spend })).toBe(400)
  for (const does of ['', '/begin']) {
    expect(await status(`/v1/tasks/shop${does}`, { task: 'refund/o-10', input: 1, ...others })).toBe(403)
  }
  const forged = {
    key: '.skein/task/refund/o-9',
    type: 'record',
    op: 'set',
    fields: { decision: [{ choice: 'drop' }] },
  }
  expect(await send(forged)).toBe(403)
})

test('a worker whose token lacks a permission fails instead of waiting forever', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  const it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  onTestFinished(() => it[Symbol.asyncDispose]())
  const { token } = store.create({
    agent: 'shop',
    grants: [{ space: 'shop', prefix: '.skein/task/', permissions: ['read'] }],
  })
  const client = await connect({ node: it.server.url, token })
  onTestFinished(() => client.close())
  const worker = createWorker(client.space('shop'))
  worker.task('refund', { key: String, run: () => 1 })
  await expect(worker.work()).rejects.toMatchObject({ code: 'forbidden' })
})

test('a worker needs only the grants that the reference names', async () => {
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens: store })
  const { token } = store.create({
    agent: 'reviewer',
    grants: ['review/', 'review:'].map((name) => ({
      space: 'shop',
      prefix: `.skein/task/${name}`,
      permissions: ['read', 'work'],
    })),
  })
  await using client = await connect({ node: it.server.url, token })
  const worker = createWorker(client.space('shop'))
  worker.task('review', { key: String, run: () => 'approved' })
  const { tasks } = it.node.space('shop')
  await tasks.add('review/1', { input: 1 })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await expect.poll(() => tasks.get('review/1')).toMatchObject({ result: 'approved' })
  stop.abort()
  await working
})
