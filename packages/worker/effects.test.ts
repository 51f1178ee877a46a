import { once as event } from 'node:events'
import { createServer, type AddressInfo } from 'node:net'
import { expect, test, vi } from 'vitest'
import { connect } from '../client/connect-from-node.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { RejectedError, createWorker, type EffectPolicy, type TaskWriter, type WorkerSpace } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { dispatchersTicked } from '../../test/support/node/tasks/ticks.test-kit.ts'
import { Waits } from '../../src/tasks/driver/dispatcher-driver.ts'

interface Refund {
  readonly order: string
}

/** A payment provider with injectable faults. */
class Bank {
  readonly refunds: { readonly id: string; readonly order: string; readonly key: string }[] = []
  /** The faults of the next calls, in order. */
  readonly faults: ('refused' | 'silent' | 'hangs')[] = []

  async refund({ order }: Refund, key: string, isKeyed: boolean): Promise<{ id: string }> {
    const fault = this.faults.shift()
    if (fault === 'refused') throw new RejectedError('no such order')
    const known = isKeyed ? this.refunds.find((item) => item.key === key) : undefined
    const refund = known ?? { id: `re_${this.refunds.length + 1}`, order, key }
    if (known === undefined) this.refunds.push(refund)
    if (fault === 'silent') throw new Error('the connection was reset')
    return fault === 'hangs' ? new Promise(() => undefined) : { id: refund.id }
  }
}

function setUp(once: EffectPolicy<Refund, { id: string }, never>, isKeyed = once.idempotencyWindowMs !== undefined) {
  const bank = new Bank()
  const open = async () => {
    const node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
    const space = node.space('shop')
    const { tasks } = space
    const refund = createWorker(space).task('refund', {
      key: ({ order }: Refund) => order,
      run: (input, { idempotencyKey }) => bank.refund(input, idempotencyKey, isKeyed),
      once: { receipt: ({ id }) => id, ...(once as object) },
      timeoutMs: 500,
    })
    return { node, tasks, refund, [Symbol.asyncDispose]: () => node.close() }
  }
  return { bank, open }
}

test('[EF1] a call without a response is retried with the same key, and every caller gets the same receipt', async () => {
  const { bank, open } = setUp({ idempotencyWindowMs: 86_400_000 })
  bank.faults.push('silent')
  await using it = await open()
  const created = await Promise.all([it.refund({ order: 'o-1' }), it.refund({ order: 'o-1' })])
  expect(created).toEqual([
    { receipt: 're_1', result: { id: 're_1' } },
    { receipt: 're_1', result: { id: 're_1' } },
  ])
  expect(bank.refunds).toHaveLength(1)
})

test('an attempt whose connection is reset records the code of the cause', async () => {
  await using provider = createServer((socket) => socket.once('data', () => socket.resetAndDestroy()))
  await event(provider.listen(0, '127.0.0.1'), 'listening')
  await using it = await setUp({}).open()
  const pay = createWorker(it.node.space('shop')).task('pay', {
    key: (order: string) => order,
    run: async () => (await fetch(`http://127.0.0.1:${(provider.address() as AddressInfo).port}`)).status,
    once: {},
  })
  await expect(pay('o-1')).rejects.toThrow('Attempt 1 by ann has an unknown outcome: fetch failed (ECONNRESET)')
})

test('[EF2] after a definite rejection, the next attempt uses a new key', async () => {
  const { bank, open } = setUp({ idempotencyWindowMs: 86_400_000 })
  await using it = await open()
  const keys: string[] = []
  const worker = createWorker(it.node.space('shop'))
  const pay = worker.task('pay', {
    key: ({ order }: Refund) => order,
    run: (_, { idempotencyKey }) => {
      keys.push(idempotencyKey)
      if (keys.length < 3) throw keys.length === 1 ? new RejectedError('declined') : new Error('reset')
      return null
    },
    once: { idempotencyWindowMs: 86_400_000 },
  })
  await pay({ order: 'o-1' })
  expect(keys[1]).not.toBe(keys[0])
  expect(keys[2]).toBe(keys[1])
  expect(bank.refunds).toEqual([])
})

test('[EF3] a provider that supports `find` is queried before each call, and an existing resource is found', async () => {
  const { bank, open } = setUp({
    find: async ({ order }) => bank.refunds.find((item) => item.order === order),
    visibilityDelayMs: 300,
  })
  bank.faults.push('silent')
  await using it = await open()
  expect((await it.refund({ order: 'o-1' })).receipt).toBe('re_1')
  expect(bank.refunds).toHaveLength(1)
})

test(
  'after a rejection, a provider that supports `find` is also called with a new key',
  { tags: 'nightly' },
  async () => {
    await using it = await setUp({}).open()
    const keys: string[] = []
    const pay = createWorker(it.node.space('shop')).task('pay', {
      key: (order: string) => order,
      run: (_, { idempotencyKey }) => {
        keys.push(idempotencyKey)
        if (keys.length < 3) throw keys.length === 1 ? new RejectedError('declined') : new Error('reset')
        return null
      },
      once: { find: () => Promise.resolve(undefined), visibilityDelayMs: 50 },
    })
    await pay('o-1')
    expect(keys[1]).not.toBe(keys[0])
    expect(keys[2]).toBe(keys[1])
  },
)

test('visibilityDelayMs is rejected without `find`', async () => {
  const { open } = setUp({ visibilityDelayMs: 300 })
  await expect(open()).rejects.toThrow('task refund: visibilityDelayMs has no effect without find')
})

test('[EF4] an effect whose outcome cannot be verified is escalated', async () => {
  const { bank, open } = setUp({})
  bank.faults.push('silent')
  await using it = await open()
  await expect(it.refund({ order: 'o-1' })).rejects.toMatchObject({ code: 'task_escalated' })
  const task = await it.tasks.get('refund/o-1')
  expect(task).toMatchObject({
    state: 'escalated',
    escalation: { reason: 'unknown', options: ['done', 'repeat', 'drop'] },
  })
  expect(task?.summary).toContain('the connection was reset')
  await it.tasks.decide('refund/o-1', 'done re_1')
  const created = await it.refund({ order: 'o-1' })
  expect(created).toEqual({ receipt: 're_1', result: null })
  // @ts-expect-error The type says that there may be no result.
  expect(() => created.result.id).toThrow()
  expect(bank.refunds).toHaveLength(1)
})

test('[EF5] a response that arrives after its attempt timed out is recorded', async () => {
  let answer: (created: { id: string }) => void = () => undefined
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const send = createWorker(node.space('shop')).task('send', {
    key: (to: string) => to,
    run: () => new Promise<{ id: string }>((resolve) => (answer = resolve)),
    once: { receipt: ({ id }) => id },
    timeoutMs: 200,
  })
  await expect(send('ada')).rejects.toMatchObject({ code: 'task_escalated' })
  answer({ id: 'm-1' })
  await expect.poll(() => node.space('shop').tasks.get('send/ada')).toMatchObject({ state: 'done' })
  expect(await send('ada')).toEqual({ receipt: 'm-1', result: { id: 'm-1' } })
})

test('[EF5] a late response ends the following attempt before it calls the provider', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  await tasks.add('refund/1', { input: 1, effect: { visibilityDelayMs: 10 } })
  const first = await tasks.next(['refund'])
  await tasks.finish('refund/1', first?.attempt ?? '', { error: 'no answer' })
  const second = await tasks.next(['refund'], { waitMs: 30_000 })
  expect(second).toMatchObject({ isDoubtful: true, hasWaited: false })
  await tasks.finish('refund/1', first?.attempt ?? '', { result: null, receipt: 're_1' })
  await expect(tasks.heartbeat('refund/1', second?.attempt ?? '')).rejects.toThrow('ann has finished the task')
  expect(await tasks.get('refund/1')).toMatchObject({ state: 'done', receipt: 're_1' })
})

test('[EF6] two receipts escalate the task, and either can be undone', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  await tasks.add('refund/1', { input: 1, effect: { visibilityDelayMs: 10 }, undo: true })
  const attempts: string[] = []
  for (const _ of [1, 2]) {
    const taken = await tasks.next(['refund'], { waitMs: 30_000 })
    attempts.push(taken?.attempt ?? '')
    await tasks.finish('refund/1', taken?.attempt ?? '', { error: 'no answer' })
  }
  for (const [at, attempt] of attempts.entries()) {
    await tasks.finish('refund/1', attempt, { result: at, receipt: `re_${at}` })
  }
  const options = ['keep', 'undo re_0', 'undo re_1']
  expect(await tasks.get('refund/1')).toMatchObject({
    state: 'escalated',
    escalation: { reason: 'duplicate_effect', options },
  })
  await tasks.decide('refund/1', 'undo re_1')
  expect(await tasks.get('refund/1')).toMatchObject({ state: 'done', receipt: 're_0' })
  const undo = await tasks.get(`refund:undo/1/${attempts[1]}`)
  expect(undo).toMatchObject({ state: 'ready', input: { receipt: 're_1', isDone: true } })
})

test('[TA12] an approved effect that was undone needs a new approval to run again', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  let calls = 0
  const refund = createWorker(space).task('refund', {
    key: ({ order }: Refund) => order,
    run: () => ({ id: `re_${(calls += 1)}` }),
    undo: () => undefined,
    approve: () => true,
    once: { receipt: ({ id }) => id, idempotencyWindowMs: Infinity },
  })
  const order = { order: 'o-1' }
  for (const receipt of ['re_1', 're_2']) {
    await expect(refund(order)).rejects.toMatchObject({ code: 'task_escalated' })
    await space.tasks.decide('refund/o-1', 'yes')
    expect((await refund(order)).receipt).toBe(receipt)
    if (calls === 1) await space.tasks.decide('refund/o-1', 'undo')
  }
})

test.each([
  [
    'an effect',
    { once: { receipt: ({ id }: { id: string }) => id, idempotencyWindowMs: 86_400_000 } },
    'unknown',
    're_1 was created',
  ],
  ['a task', {}, 'attempts_exhausted', 'its result cannot be stored'],
] as const)(
  '[TA21] %s whose result is too large runs once, and reports the problem',
  async (_, more, reason, message) => {
    await using node = await openNodeWithPlugins({ memory: true })
    const { tasks } = node.space('shop')
    let calls = 0
    const pay = createWorker(node.space('shop')).task('pay', {
      key: String,
      run: () => {
        calls += 1
        return { id: 're_1', log: 'x'.repeat(300_000) }
      },
      ...more,
    })
    await expect(pay('1')).rejects.toThrow(message)
    expect(await tasks.get('pay/1')).toMatchObject({ escalation: { reason: reason } })
    expect(calls).toBe(1)
  },
)

test('the receipt is also recorded if a worker takes an effect manually or finishes it within `run`', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('shop')
  const worker = createWorker(space)
  const once = { receipt: ({ id }: { id: string }) => id, idempotencyWindowMs: 86_400_000 }
  const key = ({ order }: Refund) => order
  const manual = worker.task<Refund, { id: string }>('manual', { key, once })
  await manual.add({ order: 'o-1' })
  await (await manual.next())?.finish({ id: 're_1' })
  const created = { receipt: 're_1', result: { id: 're_1' } }
  expect(await manual({ order: 'o-1' })).toEqual(created)
  const within = worker.task('within', {
    key,
    run: async (_, attempt) => {
      await attempt.finish(created.result, (tx) => tx.counter('refunds').incr())
      return created.result
    },
    once,
  })
  expect(await within({ order: 'o-1' })).toEqual(created)
  expect(space.counter('refunds').get().value).toBe(1)
})

test('[TA21] the escalation of a result that cannot be stored includes the receipt', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const pay = createWorker(node.space('shop')).task('pay', {
    key: ({ order }: Refund) => order,
    run: () => ({ id: 're_1', at: new Date() }),
    once: { receipt: ({ id }) => id },
  })
  await expect(pay({ order: 'o-1' })).rejects.toThrow('re_1 was created, but its result cannot be stored')
})

test.each(['an embedded node', 'a client'])(
  "[TA13] with %s, the worker's requirements override the settings with which a task was added",
  async (kind) => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
    await using client = await connect({ node: it.server.url, agent: 'ann' })
    const space = it.node.space('shop')
    space.budget('refunds').grant(100)
    let calls = 0
    const used: WorkerSpace<TaskWriter> = kind === 'a client' ? client.space('shop') : space
    const worker = createWorker(used)
    worker.task('refund', {
      key: ({ order }: { order: string; amount: number }) => order,
      run: () => {
        calls += 1
        throw new Error('the connection was reset')
      },
      once: {},
      approve: ({ amount }) => amount > 50,
      spend: ({ amount }) => ({ budget: 'refunds', amount }),
    })
    const tasks = space.as({ agent: 'mallory' }).tasks
    await tasks.add('refund/1', { input: { order: '1', amount: 90 } })
    const wrongSettings = { effect: { idempotencyWindowMs: 86_400_000 }, spend: { budget: 'refunds', amount: 1 } }
    await tasks.add('refund/2', { input: { order: '2', amount: 10 }, ...wrongSettings })
    // An earlier attempt neither counts as an approval nor pays.
    const taken = await tasks.next(['refund'], { id: 'refund/1' })
    await tasks.finish('refund/1', taken?.attempt ?? '', { error: 'no' })
    const stop = new AbortController()
    const working = worker.work({ signal: stop.signal })
    const reason = async (id: string): Promise<unknown> => (await space.tasks.get(id))?.escalation?.reason
    await expect.poll(() => reason('refund/1')).toBe('approve')
    await expect.poll(() => reason('refund/2')).toBe('unknown')
    expect(calls).toBe(1)
    expect(space.budget('refunds').get().value).toMatchObject({ held: 10, spent: 0 })
    await space.tasks.decide('refund/2', 'done re_2')
    await space.tasks.decide('refund/1', 'yes')
    // The other agent's attempt may have taken effect.
    await expect.poll(() => reason('refund/1')).toBe('unknown')
    await space.tasks.decide('refund/1', 'repeat')
    await expect.poll(() => calls).toBe(2)
    expect(space.budget('refunds').get().value).toMatchObject({ held: 90, spent: 10 })
    stop.abort()
    await working
  },
)

test('[TA13] a worker whose `spend` changes from call to call still starts the task', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  space.budget('tokens').grant(100)
  let amount = 0
  const ask = createWorker(space).task('ask', {
    key: String,
    run: () => 'answered',
    spend: () => ({ budget: 'tokens', amount: (amount += 1) }),
  })
  await space.tasks.add('ask/1', { input: '1' })
  expect(await ask('1')).toBe('answered')
  expect(space.budget('tokens').get().value).toMatchObject({ held: 0, spent: amount })
})

test('[WF5] a worker that only invokes a task does not complete its compensation', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const key = String
  const [caller, owner] = [createWorker(space), createWorker(space)]
  caller.task('machine', { key })
  caller.task('other', { key, run: () => null })
  const removed: unknown[] = []
  const machine = owner.task('machine', { key, run: () => 7, undo: ({ input }) => void removed.push(input) })
  await machine('1')
  await space.tasks.decide('machine/1', 'undo')
  const stop = new AbortController()
  using waits = vi.spyOn(Waits.prototype, 'wait')
  const working = [caller.work({ signal: stop.signal })]
  // The caller waits for work, and is offered every task that is due.
  await expect.poll(() => waits).toHaveBeenCalled()
  await dispatchersTicked()
  working.push(owner.work({ signal: stop.signal }))
  await expect.poll(() => removed).toEqual(['1'])
  stop.abort()
  await Promise.all(working)
})

test("[TA4] an agent cannot end another agent's attempt", async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  await space.tasks.add('job/1', { input: 1 })
  const taken = await space.as({ agent: 'alice' }).tasks.next(['job'])
  const stolen = space.as({ agent: 'mallory' }).tasks.finish('job/1', taken?.attempt ?? '', { result: 'stolen' })
  await expect(stolen).rejects.toMatchObject({ code: 'not_permitted' })
})

test('[QU4] a missing receipt is polled until `receiptWithinMs` has passed, and the task is then escalated', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  let calls = 0
  const send = createWorker(node.space('shop')).task('send', {
    key: String,
    run: () => ({ id: undefined, calls: ++calls }),
    once: {
      receipt: ({ id }) => id,
      find: () => Promise.resolve(undefined),
      visibilityDelayMs: 50,
      receiptWithinMs: 500,
    },
  })
  await expect(send('m-1')).rejects.toMatchObject({ code: 'task_escalated' })
  const task = await tasks.get('send/m-1')
  expect(task).toMatchObject({ state: 'escalated', escalation: { reason: 'unknown' } })
  expect(task?.summary).toContain('no receipt has arrived')
  expect(calls).toBe(1)
})

test('[EF11] a non-retryable rejection cancels the effect with its reason, and releases its reservation', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  space.budget('refunds').grant(100)
  let calls = 0
  const refund = createWorker(space).task('refund', {
    key: String,
    run: () => {
      calls += 1
      throw new RejectedError('the card is closed', { nonRetryable: true })
    },
    once: { idempotencyWindowMs: 86_400_000 },
    spend: () => ({ budget: 'refunds', amount: 10 }),
  })
  await expect(refund('1')).rejects.toThrow('cancelled it: the card is closed')
  expect(calls).toBe(1)
  expect(space.budget('refunds').get().value).toMatchObject({ held: 0, spent: 0 })
})

test.each([
  ['`find` finds the resource', { find: true, isThere: true }, { state: 'done', receipt: 're_1' }],
  ['`find` finds nothing', { find: true, isThere: false }, { state: 'cancelled' }],
  ['there is no `find`', { find: false, isThere: true }, { state: 'escalated', escalation: { reason: 'unknown' } }],
])(
  '[EF11] a non-retryable rejection proves nothing about an earlier call without a response: %s',
  { tags: 'nightly' },
  async (_, { find, isThere }, end) => {
    await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
    const { tasks } = node.space('shop')
    let calls = 0
    const refund = createWorker(node.space('shop')).task('refund', {
      key: String,
      run: (): { id: string } => {
        calls += 1
        if (calls === 1) throw new Error('the connection was reset')
        throw new RejectedError('the card is closed', { nonRetryable: true })
      },
      once: {
        receipt: ({ id }) => id,
        idempotencyWindowMs: 86_400_000,
        ...(find && { find: async () => (isThere ? { id: 're_1' } : undefined), visibilityDelayMs: 100 }),
      },
    })
    await refund('1').catch(() => undefined)
    expect(await tasks.get('refund/1')).toMatchObject(end)
    expect(calls).toBe(isThere ? 2 : 3)
  },
)

test.each([
  ['is retried if it is idempotent', 'repeat', 'done', 2],
  ['queries the provider first if it has `find`', 'find', 'done', 1],
  ['is escalated otherwise', 'neither', 'escalated', 1],
])('[EF12] an undo without a response %s', async (_, ability, state, expectedCalls) => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const worker = createWorker(space)
  const created = new Set<string>()
  let calls = 0
  const machine = worker.task('machine', {
    key: (name: string) => name,
    run: (name) => {
      created.add(name)
      return { id: name }
    },
    once: {
      receipt: ({ id }) => id,
      find: async (): Promise<{ id: string } | undefined> => undefined,
      visibilityDelayMs: 100,
    },
    undo: {
      run: ({ receipt = '' }) => {
        calls += 1
        created.delete(receipt)
        if (calls === 1) throw new Error('the connection was reset')
      },
      repeat: ability === 'repeat',
      ...(ability === 'find' && { find: ({ receipt = '' }) => (created.has(receipt) ? undefined : 'it is gone') }),
    },
  })
  await machine('m-1')
  await space.tasks.decide('machine/m-1', 'undo')
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  const states = async () => (await space.tasks.list({ name: 'machine:undo' })).tasks.map((item) => item.state)
  await expect.poll(states).toEqual([state])
  expect([calls, created.size]).toEqual([expectedCalls, 0])
  if (state === 'escalated') {
    expect(await space.tasks.get('machine/m-1')).toMatchObject({ state: 'cancelled' })
    const [undo] = (await space.tasks.list({ name: 'machine:undo' })).tasks
    // The operator has seen that the machine still exists, and decides to leave it.
    await space.tasks.decide(undo?.id ?? '', 'drop')
    expect(await space.tasks.get('machine/m-1')).toMatchObject({ state: 'done', receipt: 'm-1' })
  }
  stop.abort()
  await working
})
