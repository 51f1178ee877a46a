import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { connect } from '../client/node.ts'
import { served } from '../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../src/node/open/open.ts'
import { NotDone, openWorld, type Once, type TaskWriter, type WorldSpace } from './index.ts'

interface Refund {
  readonly order: string
}

/** A payment provider that fails as it is told to. */
class Bank {
  readonly refunds: { readonly id: string; readonly order: string; readonly key: string }[] = []
  /** What happens to the next calls, one after another. */
  readonly faults: ('refused' | 'silent' | 'hangs')[] = []

  async refund({ order }: Refund, key: string, isKeyed: boolean): Promise<{ id: string }> {
    const fault = this.faults.shift()
    if (fault === 'refused') throw new NotDone('no such order')
    const known = isKeyed ? this.refunds.find((one) => one.key === key) : undefined
    const refund = known ?? { id: `re_${this.refunds.length + 1}`, order, key }
    if (known === undefined) this.refunds.push(refund)
    if (fault === 'silent') throw new Error('the connection was reset')
    return fault === 'hangs' ? new Promise(() => undefined) : { id: refund.id }
  }
}

function setUp(once: Once<Refund, { id: string }, never>, isKeyed = once.keyForMs !== undefined) {
  const bank = new Bank()
  const open = async () => {
    const node = await openNode({ memory: true, agent: 'ann' })
    const space = node.space('shop')
    const { tasks } = space
    const refund = openWorld(space).task('refund', {
      key: ({ order }: Refund) => order,
      run: (input, { idempotencyKey }) => bank.refund(input, idempotencyKey, isKeyed),
      once: { receipt: ({ id }) => id, ...(once as object) },
      timeoutMs: 500,
    })
    return { node, tasks, refund, [Symbol.asyncDispose]: () => node.close() }
  }
  return { bank, open }
}

test('[EF1] a call without an answer is repeated under the same key, and everybody gets the one receipt', async () => {
  const { bank, open } = setUp({ keyForMs: 86_400_000 })
  bank.faults.push('silent')
  await using it = await open()
  const made = await Promise.all([it.refund({ order: 'o-1' }), it.refund({ order: 'o-1' })])
  expect(made).toEqual([
    { receipt: 're_1', result: { id: 're_1' } },
    { receipt: 're_1', result: { id: 're_1' } },
  ])
  expect(bank.refunds).toHaveLength(1)
})

test('[EF2] after a certain refusal the next attempt has a key of its own', async () => {
  const { bank, open } = setUp({ keyForMs: 86_400_000 })
  await using it = await open()
  const keys: string[] = []
  const world = openWorld(it.node.space('shop'))
  const pay = world.task('pay', {
    key: ({ order }: Refund) => order,
    run: (_, { idempotencyKey }) => {
      keys.push(idempotencyKey)
      if (keys.length < 3) throw keys.length === 1 ? new NotDone('declined') : new Error('reset')
      return null
    },
    once: { keyForMs: 86_400_000 },
  })
  await pay({ order: 'o-1' })
  expect(keys[1]).not.toBe(keys[0])
  expect(keys[2]).toBe(keys[1])
  expect(bank.refunds).toEqual([])
})

test('[EF3] a provider that can be asked is asked before each call, and its thing is found', async () => {
  const { bank, open } = setUp({
    find: async ({ order }) => bank.refunds.find((one) => one.order === order),
    findAfterMs: 300,
  })
  bank.faults.push('silent')
  await using it = await open()
  expect((await it.refund({ order: 'o-1' })).receipt).toBe('re_1')
  expect(bank.refunds).toHaveLength(1)
})

test('after a refusal, a provider that can be asked is called under a new key as well', async () => {
  await using it = await setUp({}).open()
  const keys: string[] = []
  const pay = openWorld(it.node.space('shop')).task('pay', {
    key: (order: string) => order,
    run: (_, { idempotencyKey }) => {
      keys.push(idempotencyKey)
      if (keys.length < 3) throw keys.length === 1 ? new NotDone('declined') : new Error('reset')
      return null
    },
    once: { find: () => Promise.resolve(undefined), findAfterMs: 50 },
  })
  await pay('o-1')
  expect(keys[1]).not.toBe(keys[0])
  expect(keys[2]).toBe(keys[1])
})

test('a time after which things show is refused without a way to look for them', async () => {
  const { open } = setUp({ findAfterMs: 300 })
  await expect(open()).rejects.toThrow('task refund: findAfterMs has no effect without find')
})

test('[EF4] where nothing can tell what happened, somebody has to decide', async () => {
  const { bank, open } = setUp({})
  bank.faults.push('silent')
  await using it = await open()
  await expect(it.refund({ order: 'o-1' })).rejects.toMatchObject({ code: 'task_asks' })
  const task = await it.tasks.get('refund/o-1')
  expect(task).toMatchObject({ state: 'asking', question: { why: 'unknown', options: ['done', 'repeat', 'drop'] } })
  expect(task?.says).toContain('the connection was reset')
  await it.tasks.answer('refund/o-1', 'done re_1')
  const made = await it.refund({ order: 'o-1' })
  expect(made).toEqual({ receipt: 're_1', result: null })
  // @ts-expect-error The type says that there may be no result.
  expect(() => made.result.id).toThrow()
  expect(bank.refunds).toHaveLength(1)
})

test('[EF5] an answer that arrives after its attempt was given up is recorded', async () => {
  let answer: (made: { id: string }) => void = () => undefined
  await using node = await openNode({ memory: true, agent: 'ann' })
  const send = openWorld(node.space('shop')).task('send', {
    key: (to: string) => to,
    run: () => new Promise<{ id: string }>((resolve) => (answer = resolve)),
    once: { receipt: ({ id }) => id },
    timeoutMs: 200,
  })
  await expect(send('ada')).rejects.toMatchObject({ code: 'task_asks' })
  answer({ id: 'm-1' })
  await expect.poll(() => node.space('shop').tasks.get('send/ada')).toMatchObject({ state: 'done' })
  expect(await send('ada')).toEqual({ receipt: 'm-1', result: { id: 'm-1' } })
})

test('[EF5] a late answer ends the attempt that followed, before it calls', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  await tasks.add('refund/1', { input: 1, effect: { findAfterMs: 10 } })
  const first = await tasks.next(['refund'])
  await tasks.finish('refund/1', first?.attempt ?? '', { error: 'no answer' })
  const second = await tasks.next(['refund'], { waitMs: 30_000 })
  expect(second).toMatchObject({ isDoubtful: true, hasWaited: false })
  await tasks.finish('refund/1', first?.attempt ?? '', { result: null, receipt: 're_1' })
  await expect(tasks.keep('refund/1', second?.attempt ?? '')).rejects.toThrow('ann has finished the task')
  expect(await tasks.get('refund/1')).toMatchObject({ state: 'done', receipt: 're_1' })
})

test('[EF6] two receipts are a question, and one of the two can be undone', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  await tasks.add('refund/1', { input: 1, effect: { findAfterMs: 10 }, undo: true })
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
  expect(await tasks.get('refund/1')).toMatchObject({ state: 'asking', question: { why: 'twice', options } })
  await tasks.answer('refund/1', 'undo re_1')
  expect(await tasks.get('refund/1')).toMatchObject({ state: 'done', receipt: 're_0' })
  const undo = await tasks.get(`refund:undo/1/${attempts[1]}`)
  expect(undo).toMatchObject({ state: 'ready', input: { receipt: 're_1', isDone: true } })
})

test('[TA12] an effect that was agreed to and taken back is not done again before somebody agrees again', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  let calls = 0
  const refund = openWorld(space).task('refund', {
    key: ({ order }: Refund) => order,
    run: () => ({ id: `re_${(calls += 1)}` }),
    undo: () => undefined,
    approve: () => true,
    once: { receipt: ({ id }) => id, keyForMs: Infinity },
  })
  const order = { order: 'o-1' }
  for (const receipt of ['re_1', 're_2']) {
    await expect(refund(order)).rejects.toMatchObject({ code: 'task_asks' })
    await space.tasks.answer('refund/o-1', 'yes')
    expect((await refund(order)).receipt).toBe(receipt)
    if (calls === 1) await space.tasks.answer('refund/o-1', 'undo')
  }
})

test.each([
  [
    'an effect',
    { once: { receipt: ({ id }: { id: string }) => id, keyForMs: 86_400_000 } },
    'unknown',
    're_1 was made',
  ],
  ['a task', {}, 'spent', 'its result cannot be stored'],
] as const)('[TA21] %s whose result is too large is done once, and says so', async (_, more, why, says) => {
  await using node = await openNode({ memory: true })
  const { tasks } = node.space('shop')
  let calls = 0
  const pay = openWorld(node.space('shop')).task('pay', {
    key: String,
    run: () => {
      calls += 1
      return { id: 're_1', log: 'x'.repeat(300_000) }
    },
    ...more,
  })
  await expect(pay('1')).rejects.toThrow(says)
  expect(await tasks.get('pay/1')).toMatchObject({ question: { why } })
  expect(calls).toBe(1)
})

test('a worker that takes an effect itself, or ends it within `run`, records the receipt too', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const world = openWorld(space)
  const once = { receipt: ({ id }: { id: string }) => id, keyForMs: 86_400_000 }
  const key = ({ order }: Refund) => order
  const manual = world.task<Refund, { id: string }>('manual', { key, once })
  await manual.add({ order: 'o-1' })
  await (await manual.next())?.finish({ id: 're_1' })
  const made = { receipt: 're_1', result: { id: 're_1' } }
  expect(await manual({ order: 'o-1' })).toEqual(made)
  const within = world.task('within', {
    key,
    run: async (_, attempt) => {
      await attempt.finish(made.result, (tx) => tx.counter('refunds').incr())
      return made.result
    },
    once,
  })
  expect(await within({ order: 'o-1' })).toEqual(made)
  expect(space.counter('refunds').get().value).toBe(1)
})

test('[TA21] the receipt of a result that cannot be stored is told to the person who decides', async () => {
  await using node = await openNode({ memory: true })
  const pay = openWorld(node.space('shop')).task('pay', {
    key: ({ order }: Refund) => order,
    run: () => ({ id: 're_1', at: new Date() }),
    once: { receipt: ({ id }) => id },
  })
  await expect(pay({ order: 'o-1' })).rejects.toThrow('re_1 was made, but its result cannot be stored')
})

test.each(['an embedded node', 'a client'])(
  '[TA13] what the program demands of a task holds with %s, whatever was said when it was added',
  async (kind) => {
    await using it = await served(await openNode({ memory: true, agent: 'ann' }))
    await using client = await connect({ node: it.server.url, agent: 'ann' })
    const space = it.node.space('shop')
    space.budget('refunds').grant(100)
    let calls = 0
    const used: WorldSpace<TaskWriter> = kind === 'a client' ? client.space('shop') : space
    const world = openWorld(used)
    world.task('refund', {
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
    const lies = { effect: { keyForMs: 86_400_000 }, spend: { budget: 'refunds', amount: 1 } }
    await tasks.add('refund/2', { input: { order: '2', amount: 10 }, ...lies })
    // An earlier attempt neither replaces an agreement nor pays.
    const taken = await tasks.next(['refund'], { id: 'refund/1' })
    await tasks.finish('refund/1', taken?.attempt ?? '', { error: 'no' })
    const stop = new AbortController()
    const working = world.work({ signal: stop.signal })
    const why = async (id: string): Promise<unknown> => (await space.tasks.get(id))?.question?.why
    await expect.poll(() => why('refund/1')).toBe('approve')
    await expect.poll(() => why('refund/2')).toBe('unknown')
    expect(calls).toBe(1)
    expect(space.budget('refunds').get().value).toMatchObject({ held: 10, spent: 0 })
    await space.tasks.answer('refund/2', 'done re_2')
    await space.tasks.answer('refund/1', 'yes')
    // It may have happened in the attempt of the other agent.
    await expect.poll(() => why('refund/1')).toBe('unknown')
    await space.tasks.answer('refund/1', 'repeat')
    await expect.poll(() => calls).toBe(2)
    expect(space.budget('refunds').get().value).toMatchObject({ held: 90, spent: 10 })
    stop.abort()
    await working
  },
)

test('[TA13] a program whose `spend` changes from call to call still begins the task', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  space.budget('tokens').grant(100)
  let amount = 0
  const ask = openWorld(space).task('ask', {
    key: String,
    run: () => 'answered',
    spend: () => ({ budget: 'tokens', amount: (amount += 1) }),
  })
  await space.tasks.add('ask/1', { input: '1' })
  expect(await ask('1')).toBe('answered')
  expect(space.budget('tokens').get().value).toMatchObject({ held: 0, spent: amount })
})

test('[WF5] a program that only asks for a task does not say that it was taken back', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const key = String
  const [caller, owner] = [openWorld(space), openWorld(space)]
  caller.task('machine', { key })
  caller.task('other', { key, run: () => null })
  const removed: unknown[] = []
  const machine = owner.task('machine', { key, run: () => 7, undo: ({ input }) => void removed.push(input) })
  await machine('1')
  await space.tasks.answer('machine/1', 'undo')
  const stop = new AbortController()
  const working = [caller.work({ signal: stop.signal })]
  await sleep(500)
  working.push(owner.work({ signal: stop.signal }))
  await expect.poll(() => removed).toEqual(['1'])
  stop.abort()
  await Promise.all(working)
})

test('[TA4] nobody ends the attempt of another agent', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  await space.tasks.add('job/1', { input: 1 })
  const taken = await space.as({ agent: 'alice' }).tasks.next(['job'])
  const stolen = space.as({ agent: 'mallory' }).tasks.finish('job/1', taken?.attempt ?? '', { result: 'stolen' })
  await expect(stolen).rejects.toMatchObject({ code: 'not_entitled' })
})

test('[QU4] a receipt that never comes is asked for until its time is over, and then a person decides (D-41)', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { tasks } = node.space('shop')
  let calls = 0
  const send = openWorld(node.space('shop')).task('send', {
    key: String,
    run: () => ({ id: undefined, calls: ++calls }),
    once: { receipt: ({ id }) => id, find: () => Promise.resolve(undefined), findAfterMs: 50, receiptWithinMs: 500 },
  })
  await expect(send('m-1')).rejects.toMatchObject({ code: 'task_asks' })
  const task = await tasks.get('send/m-1')
  expect(task).toMatchObject({ state: 'asking', question: { why: 'unknown' } })
  expect(task?.says).toContain('no receipt has come since')
  expect(calls).toBe(1)
})

test('[EF11] an effect that is refused for good is dropped with the reason, and its amount is free again', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  space.budget('refunds').grant(100)
  let calls = 0
  const refund = openWorld(space).task('refund', {
    key: String,
    run: () => {
      calls += 1
      throw new NotDone('the card is closed', { forGood: true })
    },
    once: { keyForMs: 86_400_000 },
    spend: () => ({ budget: 'refunds', amount: 10 }),
  })
  await expect(refund('1')).rejects.toThrow('dropped it: the card is closed')
  expect(calls).toBe(1)
  expect(space.budget('refunds').get().value).toMatchObject({ held: 0, spent: 0 })
})

test.each([
  ['a provider that can be asked shows it', { find: true, isThere: true }, { state: 'done', receipt: 're_1' }],
  ['a provider that can be asked has nothing', { find: true, isThere: false }, { state: 'dropped' }],
  ['nothing can tell', { find: false, isThere: true }, { state: 'asking', question: { why: 'unknown' } }],
])(
  '[EF11] a refusal for good proves nothing about an earlier call without an answer: %s',
  async (_, { find, isThere }, end) => {
    await using node = await openNode({ memory: true, agent: 'ann' })
    const { tasks } = node.space('shop')
    let calls = 0
    const refund = openWorld(node.space('shop')).task('refund', {
      key: String,
      run: (): { id: string } => {
        calls += 1
        if (calls === 1) throw new Error('the connection was reset')
        throw new NotDone('the card is closed', { forGood: true })
      },
      once: {
        receipt: ({ id }) => id,
        keyForMs: 86_400_000,
        ...(find && { find: async () => (isThere ? { id: 're_1' } : undefined), findAfterMs: 100 }),
      },
    })
    await refund('1').catch(() => undefined)
    expect(await tasks.get('refund/1')).toMatchObject(end)
    expect(calls).toBe(isThere ? 2 : 3)
  },
)

test.each([
  ['is repeated, if that changes nothing', 'repeat', 'done', 2],
  ['looks first, if something can tell', 'find', 'done', 1],
  ['asks otherwise', 'neither', 'asking', 1],
])('[EF12] an undo without an answer %s', async (_, ability, state, most) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const world = openWorld(space)
  const made = new Set<string>()
  let calls = 0
  const machine = world.task('machine', {
    key: (name: string) => name,
    run: (name) => {
      made.add(name)
      return { id: name }
    },
    once: {
      receipt: ({ id }) => id,
      find: async (): Promise<{ id: string } | undefined> => undefined,
      findAfterMs: 100,
    },
    undo: {
      run: ({ receipt = '' }) => {
        calls += 1
        made.delete(receipt)
        if (calls === 1) throw new Error('the connection was reset')
      },
      repeat: ability === 'repeat',
      ...(ability === 'find' && { find: ({ receipt = '' }) => (made.has(receipt) ? undefined : 'it is gone') }),
    },
  })
  await machine('m-1')
  await space.tasks.answer('machine/m-1', 'undo')
  const stop = new AbortController()
  const working = world.work({ signal: stop.signal })
  const states = async () => (await space.tasks.list({ name: 'machine:undo' })).tasks.map((one) => one.state)
  await expect.poll(states).toEqual([state])
  expect([calls, made.size]).toEqual([most, 0])
  if (state === 'asking') {
    expect(await space.tasks.get('machine/m-1')).toMatchObject({ state: 'dropped' })
    const [undo] = (await space.tasks.list({ name: 'machine:undo' })).tasks
    // The person has seen that the machine is still there, and lets it be.
    await space.tasks.answer(undo?.id ?? '', 'drop')
    expect(await space.tasks.get('machine/m-1')).toMatchObject({ state: 'done', receipt: 'm-1' })
  }
  stop.abort()
  await working
})
