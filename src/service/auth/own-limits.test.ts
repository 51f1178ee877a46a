/** The token that the fleet guide gives to agents cannot loosen what restrains it. */
import { connect } from '@skein/client'
import { createWorker } from '@skein/worker'
import { expect, test } from 'vitest'
import { authorsEntry } from '../../../packages/memory/trusted-authors.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../open/open.ts'
import { TokenStore } from './tokens.ts'

async function serve() {
  await using stack = new AsyncDisposableStack()
  const tokens = new TokenStore(stack.use(await temporaryDir()).path('tokens.json'))
  const { node, request, server } = stack.use(await serveNode(await openNode({ memory: true }), { tokens }))
  const space = node.space('s')
  await space.budget('cents').grantOnce(100)
  const clientOf = (agent: string, ...more: readonly ('approve' | 'admin')[]) => {
    const grants = [{ space: 's', permissions: ['read', 'write', 'work', 'resolve', ...more] }] as const
    const headers = { authorization: `Bearer ${tokens.create({ agent, grants }).token}` }
    return async (name: string, body: object) =>
      (
        await request('POST', `/v1/call/${name}`, {
          headers,
          body: { ...(name !== 'revoke' && { space: 's' }), ...body },
        })
      ).body
  }
  const decisionOn = (conflict: unknown) => ({ conflict, revision: node.conflicts.get(String(conflict))?.revision })
  const { token } = tokens.create({ agent: 'good', grants: [{ space: 's', permissions: ['read', 'write', 'work'] }] })
  const good = stack.use(await connect({ node: server.url, token })).space('s')
  return Object.assign(stack.move(), {
    space,
    good,
    decisionOn,
    call: clientOf('rogue'),
    asApprover: clientOf('eve', 'approve'),
    asAdmin: clientOf('ada', 'admin'),
  })
}

const forbidden = { code: 'forbidden', details: { permission: 'admin' } }

test.each([
  ['grant', { amount: 1_000 }],
  ['refill', { amount: 1_000, every: '* * * * *' }],
  ['reimburse', { amount: 10 }],
  ['revoke', { amount: 10 }],
  ['transfer', { amount: 10, to: 'a'.repeat(32) }],
])('no write path lets an agent %s a budget', async (op, args) => {
  await using it = await serve()
  await it.space.budget('cents').spend(10)
  await it.space.tasks.add('job/1', { input: 1 })
  for (const key of ['a', 'b']) await it.space.register(key).set(1)
  const { task } = (await it.call('nextTask', { names: ['job'], waitMs: 5_000 })) as { task: { attempt: string } }
  const raised = await it.call('raise', { keys: ['a', 'b'], reason: 'wrong' })
  expect(raised).toMatchObject({ changed: true })
  const decision = it.decisionOn(raised['result'])
  const operation = { type: 'budget', op, ...args }
  const operations = [{ key: 'cents', ...operation }]
  const inTask = { task: 'job/1', attempt: task.attempt, operations }
  for (const [name, body] of Object.entries({
    op: { key: 'cents', operation },
    transact: { operations },
    writeForTask: inTask,
    finishTask: inTask,
    resolve: { ...decision, choice: { kind: 'write', operations } },
    propose: { ...decision, choice: { kind: 'write', operations } },
  })) {
    expect([name, await it.call(name, body)]).toMatchObject([name, forbidden])
  }
  expect(await it.call('ops', { rows: [['cents', 'budget', op, args]] })).toMatchObject({
    others: { 0: { problem: forbidden } },
  })
  await it.call('resolve', { ...decision, choice: { kind: 'write', entries: { cents: 1_000 } } })
  expect(it.space.budget('cents').get().value).toMatchObject({ granted: 100, available: 90 })
  expect(await it.asAdmin('op', { key: 'cents', operation })).toMatchObject({ changed: true })
})

test('an agent spends from a budget, but neither creates, deletes nor bypasses one', async () => {
  await using it = await serve()
  const run = (key: string, op: string) => it.call('op', { key, operation: { type: 'budget', op, amount: 5 } })
  expect(await run('cents', 'grantOnce')).toMatchObject({ changed: false })
  expect(await run('cents', 'spend')).toMatchObject({ changed: true })
  expect(await run('other', 'grantOnce')).toMatchObject(forbidden)
  expect(await it.call('delete', { key: 'cents' })).toMatchObject({ code: 'invalid_operation' })

  const daily = { type: 'budget', op: 'refill', amount: 100, every: '0 0 * * *' }
  await it.asAdmin('op', { key: 'daily', operation: daily })
  await it.space.budget('daily@2020-01-01T00:00Z').grant(100)
  expect(await run('daily@2020-01-01T00:00Z', 'spend')).toMatchObject(forbidden)
  expect(await run('daily@2099-01-01T00:00Z', 'grantOnce')).toMatchObject(forbidden)
  await it.space.budget('daily@example.com').grant(100)
  expect(await run('daily@example.com', 'spend')).toMatchObject({ changed: true })
})

test("an agent closes its own reservations, but not another's", async () => {
  await using it = await serve()
  const reserve = { key: 'cents', operation: { type: 'budget', op: 'reserve', amount: 10 } }
  const { result: own } = await it.call('op', reserve)
  const { result: foreign } = await it.asAdmin('op', reserve)
  const refund = (id: unknown) => ({ key: 'cents', operation: { type: 'budget', op: 'refund', ...(id as object) } })
  expect(await it.call('op', refund(foreign))).toMatchObject(forbidden)
  const rows = [['cents', 'budget', 'settle', { ...(foreign as object), amount: 0 }]]
  expect(await it.call('ops', { rows })).toMatchObject({ others: { 0: { problem: forbidden } } })
  expect(await it.call('op', refund(own))).toMatchObject({ changed: true })
})

test.each([
  ['pause/all', { type: 'flag', op: 'disable' }],
  ['rate/mail', { type: 'record', op: 'set', fields: { limit: 1_000 } }],
  [authorsEntry, { type: 'record', op: 'set', fields: { payments: ['rogue'] } }],
  ['.skein/rate/mail', { type: 'record', op: 'set', fields: { stops: 'the tasks' } }],
  ['.skein/seen/role/ada', { type: 'record', op: 'set', fields: { drift: [] } }],
  ['.skein/of-a-later-version', { type: 'register', op: 'set', value: 1 }],
])('an agent cannot change %s', async (key, operation) => {
  await using it = await serve()
  await it.space.flag('pause/all').enable()
  const entry = { key, allowReserved: true }
  expect(await it.call('op', { ...entry, operation })).toMatchObject(forbidden)
  expect(await it.call('delete', entry)).toMatchObject(forbidden)
  expect(await it.asAdmin('op', { ...entry, operation })).toMatchObject({ changed: true })
})

test('a reconciler without admin does not start, and says what it needs', async () => {
  await using it = await serve()
  const worker = createWorker(it.good)
  worker.reconciler('role', { adapters: { database: { async *list() {} } } })
  await expect(worker.work()).rejects.toThrow('a space of its own, and grant read,write,work,admin there')
})

test('an agent cannot administer its space, or approve its own task', async () => {
  await using it = await serve()
  for (const [name, body] of Object.entries({
    declare: { rules: [], version: 9 },
    declareSchemas: { schemas: { 'a/': { record: { type: 'object' } } } },
    lastWriteWins: { add: [{ prefix: 'a/' }] },
    purge: { key: 'cents' },
    deleteSpace: {},
    revoke: { subject: 'ada' },
    op: { key: 'k', operation: { type: 'register', op: 'set', value: 1 }, agent: 'ada' },
    delete: { key: '.skein/task/pay/1', allowReserved: true },
  })) {
    expect([name, await it.call(name, body)]).toMatchObject([name, { code: 'forbidden' }])
  }
  await it.asApprover('addTask', { task: 'pay/1', input: 1, approve: true })
  const decision = it.decisionOn((await it.space.tasks.get('pay/1'))?.escalation?.conflict)
  const approval = { ...decision, choice: { kind: 'write', value: 'yes' } }
  expect(await it.asApprover('resolve', approval)).toMatchObject({ code: 'not_permitted' })
  for (const choice of ['yes', 'retry', 'done']) await it.asApprover('decideTask', { task: 'pay/1', choice })
  for (const value of [['yes'], 1, true])
    await it.asApprover('resolve', { ...decision, choice: { kind: 'write', value } })
  for (const side of [0, 1]) await it.asApprover('resolve', { ...decision, choice: { kind: 'pick', side } })
  expect((await it.space.tasks.get('pay/1'))?.state).toBe('escalated')
  for (const choice of ['no', 'retry']) await it.asApprover('decideTask', { task: 'pay/1', choice })
  expect((await it.space.tasks.get('pay/1'))?.state).toBe('escalated')
})

test('a worker can raise the cost of its task, but neither lower it nor free its reservation', async () => {
  await using it = await serve()
  await it.space.budget('other').grantOnce(100)
  const spend = { budget: 'cents', amount: 50, nonRefundable: true }
  await it.space.tasks.add('job/1', { input: 1, spend })
  const { task } = (await it.call('nextTask', { names: ['job'], waitMs: 5_000 })) as { task: { attempt: string } }
  const [id] = Object.keys(it.space.budget('cents').get().value.reservations)
  expect(await it.call('op', { key: 'cents', operation: { type: 'budget', op: 'refund', id } })).toMatchObject(
    forbidden,
  )
  const require = (change: object) =>
    it.call('finishTask', {
      task: 'job/1',
      attempt: task.attempt,
      laterMs: 0,
      settings: { spend: { ...spend, ...change } },
    })
  for (const change of [{ amount: 1 }, { budget: 'other' }, { nonRefundable: false }])
    expect(await require(change)).toMatchObject(forbidden)
  expect(await require({ amount: 60 })).toMatchObject({ finished: true })
})

test('a worker whose price has fallen runs an older task at its recorded cost', async () => {
  await using it = await serve()
  await it.space.tasks.add('job/1', { input: 1, spend: { budget: 'cents', amount: 50 } })
  const spend = () => ({ budget: 'cents', amount: 10 })
  await createWorker(it.good).task<number>('job', { spend, run() {}, undo() {} })(1)
  expect(it.space.budget('cents').get().value).toMatchObject({ spent: 50, held: 0 })
})

test('a worker cannot take back the attempts that its rate limit has counted', async () => {
  await using it = await serve()
  await it.space.record('rate/job').set({ limit: 1, perMs: 60_000 })
  await it.space.tasks.add('job/1', { input: 1 })
  await it.call('nextTask', { names: ['job'], waitMs: 5_000 })
  const key = '.skein/rate/job'
  const [id] = Object.keys(it.space.budget(key).get().value.reservations)
  const operation = { type: 'budget', op: 'refund', id }
  expect(await it.call('op', { key, operation, allowReserved: true })).toMatchObject(forbidden)
})

test('a worker without admin works only under the rate limit that it defines', async () => {
  await using it = await serve()
  const rate = { limit: 5, perMs: 1_000 }
  const stop = new AbortController()
  const worker = createWorker(it.good)
  await worker.task<number>('job', { rate, version: 2, run: () => stop.abort() }).add(1)
  await expect(worker.work()).rejects.toThrow('run this worker once under the account that runs the node')
  await it.space.record('rate/job').set({ ...rate, version: 1 })
  await worker.work({ signal: stop.signal })
})
