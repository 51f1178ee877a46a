/** A purge of tasks, judged by the calls that reach the provider. */
import { expect, test } from 'vitest'
import { createWorker, effect, RejectedError } from '../../packages/worker/index.ts'
import { partitionedFleet } from '../../test/support/transport/partition.test-kit.ts'
import { keyOfTask, taskPrefix } from '../base/reserved-keys.ts'
import type { SpaceHandle } from '../node/api/space-handle.ts'
import type { SkeinNode } from '../node/node.ts'
import { openNode } from '../open/open.ts'

const secret = 'zq-secret'
const patience = { timeout: 20_000 }
const parcel = { order: '11', amount: 2_500, note: secret }
const refundKey = keyOfTask('refund/11')

async function storedText(node: SkeinNode): Promise<string> {
  await node.flush()
  const pages = await Array.fromAsync(node.store.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) }))
  return Buffer.concat(pages.flat(2) as Uint8Array[]).toString('latin1')
}

/** A shop whose workflow refunds a parcel, and then waits for an answer. The refund's receipt and result are secret. */
async function openShop(pay: () => unknown = () => undefined) {
  await using stack = new AsyncDisposableStack()
  const node = stack.use(await openNode({ memory: true, agent: 'ann' }))
  const space = node.space('shop')
  await space.budget('refunds').grant(10_000)
  const calls: string[] = []
  const idempotencyKeys = new Set<string>()
  const worker = createWorker(space)
  const refund = worker.task('refund', {
    key: ({ order }: typeof parcel) => order,
    run: async ({ amount }, attempt) => {
      calls.push(`pay ${amount}`)
      idempotencyKeys.add(attempt.idempotencyKey)
      await attempt.note(secret)
      await pay()
      return { id: `re_${secret}` }
    },
    once: { receipt: ({ id }) => id, link: `https://bank.example/${secret}/{receipt}` },
    undo: ({ input }) => void calls.push(`reclaim ${input.amount}`),
    spend: ({ amount }) => ({ budget: 'refunds', amount }),
  })
  const handleReturn = worker.task('return', {
    key: (order: string) => order,
    run: async (_, attempt) => {
      const { receipt } = await attempt.do(refund, parcel, { context: secret })
      await attempt.ask('parcel', 'Is it complete?', ['yes'])
      return receipt
    },
  })
  const stop = new AbortController()
  let working: Promise<void> | undefined
  stack.defer(() => (stop.abort(), working))
  const work = (): void => void (working = worker.work({ concurrency: 2, signal: stop.signal }))
  const reaches = (id: string, state: string) =>
    expect.poll(async () => (await space.tasks.get(id))?.state, patience).toBe(state)
  const budget = () => {
    const { spent, available } = space.budget('refunds').get().value
    return { spent, reserved: 10_000 - spent - available }
  }
  const shop = { node, space, worker, calls, idempotencyKeys, refund, handleReturn, work, reaches, budget }
  return Object.assign(stack.move(), shop)
}

async function openShopWithWaitingWorkflow() {
  const shop = await openShop()
  shop.work()
  await shop.handleReturn.add('11')
  await shop.reaches('return/11', 'blocked')
  await shop.reaches('skein:question/return/11/parcel', 'escalated')
  return shop
}

test.each([
  ['its key', { keys: [refundKey] }],
  ['a prefix', { prefixes: [keyOfTask('refund/')] }],
])('[PU13] an effect that is purged by %s is not repeated by its workflow or a later caller', async (_, selection) => {
  await using shop = await openShopWithWaitingWorkflow()
  const { node, space } = shop
  expect(await storedText(node)).toContain(secret)
  await expect(space.purge(selection)).rejects.toThrow(/refund\/11 is a step of return\/11.*force/)
  for (const force of [true, false]) expect(await space.purge(selection, { force })).toMatchObject({ keptTasks: 1 })
  await space.tasks.decide('skein:question/return/11/parcel', 'yes')
  await shop.reaches('return/11', 'escalated')
  expect((await space.tasks.get('return/11'))?.summary).toContain('its result was purged')
  await expect(shop.refund(parcel)).rejects.toMatchObject({ code: 'not_found', details: { isResultPurged: true } })
  const tool = effect(space, 'refund', { key: () => '11', once: {} }, (order: string) => shop.calls.push(order))
  expect(await tool('11')).toBe('refund/11 was done, but its result was purged. Do not try again.')
  await expect(space.tasks.decide('refund/11', 'reopen')).rejects.toThrow('its input was purged')
  expect([shop.calls, shop.budget()]).toEqual([['pay 2500'], { spent: 2_500, reserved: 0 }])
  const stored = await storedText(node)
  expect(stored).not.toContain(secret)
  expect(stored.match(/receiptDigest/g)).toHaveLength(1)
})

test('[PU13] a purged workflow that is called again does not repeat its effects', async () => {
  await using shop = await openShopWithWaitingWorkflow()
  const purge = (force: boolean) => shop.space.purge({ prefixes: [taskPrefix] }, { force })
  await expect(purge(false)).rejects.toThrow('has not finished')
  expect(await purge(true)).toMatchObject({ matched: 3, keptTasks: 2 })
  await expect(shop.handleReturn('11')).rejects.toMatchObject({ code: 'task_escalated' })
  expect(shop.calls).toEqual(['pay 2500'])
})

test('[PU14] a forced purge of a workflow compensates nothing, and cancelling it then stops its pending steps', async () => {
  await using shop = await openShop()
  const { space, worker } = shop
  const payout = worker.task('payout', {
    key: (id: string) => id,
    run: (id: string) => shop.calls.push(`payout ${id}`),
    once: {},
    approve: () => true,
  })
  const order = worker.task('order', {
    async run(id: string, attempt) {
      await attempt.do(shop.refund, parcel)
      await attempt.do(payout, id)
    },
  })
  shop.work()
  await order.add('1')
  await shop.reaches('payout/1', 'escalated')
  await expect(space.purge(keyOfTask('order/1'))).rejects.toThrow('force leaves it escalated')
  for (const force of [true, false]) {
    await space.purge(keyOfTask('order/1'), { force })
    expect(await space.tasks.get('order/1')).toMatchObject({ state: 'escalated', escalation: { options: ['drop'] } })
  }
  await space.tasks.decide('order/1', 'drop')
  await shop.reaches('payout/1', 'cancelled')
  await expect.poll(() => shop.calls, patience).toEqual(['pay 2500', 'reclaim 2500'])
})

test('[PU14] a forced purge of a running workflow ends its attempt', async () => {
  await using shop = await openShop()
  const { tasks } = shop.space
  const { attempt = '' } = (await tasks.begin('order/1', { input: secret })) ?? {}
  await tasks.begin('pay/1', { input: null, effect: {} }, { for: { id: 'order/1', attempt } })
  await shop.space.purge(keyOfTask('order/1'), { force: true })
  expect(await tasks.get('order/1')).toMatchObject({ state: 'escalated' })
  await expect(tasks.add('pay/2', { input: null }, { for: { id: 'order/1', attempt } })).rejects.toThrow()
})

test.each([
  ['a step', false],
  ['a step of a nested workflow', true],
])('[PU13] a cancelled workflow that is retried after a purge of %s does not pay again', async (_, isNested) => {
  await using shop = await openShop()
  const { space, worker } = shop
  let invoices = 0
  const draft = worker.task('draft', { run: (id: string) => `${id}-${++invoices}` })
  const prepare = worker.task('prepare', { run: (id: string, attempt) => attempt.do(draft, id) })
  const mail = worker.task('mail', {
    key: (invoice: string) => invoice,
    run: (invoice: string) => shop.calls.push(`mail ${invoice}`),
    once: {},
  })
  const order = worker.task('order', {
    async run(id: string, attempt) {
      await attempt.do(mail, await attempt.do(isNested ? prepare : draft, id))
      await attempt.ask('parcel', 'Is it complete?', ['yes'])
    },
  })
  shop.work()
  await order.add('1')
  await shop.reaches('skein:question/order/1/parcel', 'escalated')
  await space.tasks.decide('order/1', 'drop')
  const unfinished = async () => (await space.tasks.list()).tasks.filter(({ state }) => !/done|cancelled/.test(state))
  await expect.poll(unfinished, patience).toEqual([])
  await space.purge(keyOfTask('draft/1'))
  await space.tasks.decide('order/1', 'retry')
  await shop.reaches(isNested ? 'prepare/1' : 'order/1', 'escalated')
  expect(shop.calls).toEqual(['mail 1-1'])
})

test('[PU14] a plain step of a waiting workflow is purged only by force, and does not run again', async () => {
  await using shop = await openShop()
  const { space, worker } = shop
  let invoices = 0
  const draft = worker.task('draft', { run: (id: string) => ({ ...parcel, order: `${id}-${++invoices}` }) })
  const order = worker.task('order', {
    async run(id: string, attempt) {
      await attempt.do(shop.refund, await attempt.do(draft, id))
      await attempt.ask('parcel', 'Is it complete?', ['yes'])
    },
  })
  shop.work()
  await order.add('1')
  await shop.reaches('skein:question/order/1/parcel', 'escalated')
  await expect(space.purge(keyOfTask('draft/1'))).rejects.toThrow('draft/1 is a step of order/1')
  await space.purge(keyOfTask('draft/1'), { force: true })
  await space.tasks.decide('skein:question/order/1/parcel', 'yes')
  await shop.reaches('order/1', 'escalated')
  expect(shop.calls).toEqual(['pay 2500'])
})

test('[PU13] a finished workflow that is purged with its plain steps does not pay again under a new key', async () => {
  await using shop = await openShop()
  let invoices = 0
  const draft = shop.worker.task('draft', { run: (id: string) => ({ ...parcel, order: `${id}-${++invoices}` }) })
  const order = shop.worker.task('order', {
    run: async (id: string, attempt) => attempt.do(shop.refund, await attempt.do(draft, id)),
  })
  shop.work()
  await order('1')
  await shop.space.purge({ keys: ['order/1', 'draft/1'].map(keyOfTask) })
  await expect(order('1')).rejects.toMatchObject({ code: 'not_found' })
  expect(shop.calls).toEqual(['pay 2500'])
})

test('[PU14] a workflow whose queued effect outlives the purge does not start afresh', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const { attempt = '' } = (await space.tasks.begin('order/1', { input: null })) ?? {}
  const asStep = { for: { id: 'order/1', attempt } }
  await space.tasks.add('draft/1', { input: null }, asStep)
  await space.tasks.finish('draft/1', (await space.tasks.begin('draft/1', { input: null }))!.attempt, { result: 1 })
  await space.tasks.add('pay/1', { input: null, effect: {} }, asStep)
  const keys = ['order/1', 'draft/1'].map(keyOfTask)
  await expect(space.purge({ keys })).rejects.toThrow('order/1 has not finished')
  await space.purge({ keys }, { force: true })
  expect((await space.tasks.list()).tasks).toMatchObject([
    { id: 'draft/1', state: 'done' },
    { id: 'order/1', state: 'escalated' },
    { id: 'pay/1' },
  ])
})

test('[PU13] a workflow keeps its state, and its queued effect is deleted', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const { attempt = '' } = (await space.tasks.begin('order/1', { input: null })) ?? {}
  await space.tasks.add('pay/1', { input: null, effect: {} }, { for: { id: 'order/1', attempt } })
  await space.purge({ prefixes: [taskPrefix] }, { force: true })
  expect((await space.tasks.list()).tasks).toMatchObject([
    { id: 'order/1', state: 'escalated', steps: ['purged/steps'] },
  ])
})

/** Starts `order/1`, whose step `child/1` refunds the parcel. */
async function openShopWithNestedWorkflow(waiting?: 'order' | 'child') {
  const shop = await openShop()
  const child = shop.worker.task('child', {
    async run(_: string, attempt) {
      await attempt.do(shop.refund, parcel)
      if (waiting === 'child') await attempt.ask('parcel', 'Is it complete?', ['yes'])
    },
  })
  const order = shop.worker.task('order', {
    async run(id: string, attempt) {
      await attempt.do(child, id)
      if (waiting === 'order') await attempt.ask('parcel', 'Is it complete?', ['yes'])
    },
  })
  shop.work()
  await order.add('1')
  if (waiting === undefined) await shop.reaches('order/1', 'done')
  else await shop.reaches(`skein:question/${waiting}/1/parcel`, 'escalated')
  return shop
}

test('[PU14] cancelling a workflow asks for the compensation of a purged effect below a purged step', async () => {
  await using shop = await openShopWithNestedWorkflow('order')
  const { space } = shop
  await space.purge({ keys: [keyOfTask('child/1'), refundKey] }, { force: true })
  await space.tasks.decide('order/1', 'drop')
  const undos = async () => (await space.tasks.list({ name: 'refund:undo' })).tasks
  await expect.poll(undos, patience).toMatchObject([{ state: 'escalated' }])
})

test('[PU14] undoing a finished workflow compensates the effect below a purged step', async () => {
  await using shop = await openShopWithNestedWorkflow()
  await shop.space.purge(keyOfTask('child/1'))
  await shop.space.tasks.decide('order/1', 'undo')
  await expect.poll(() => shop.calls, patience).toEqual(['pay 2500', 'reclaim 2500'])
})

test('[PU14] a step that is itself a waiting workflow is purged only by force, which escalates it', async () => {
  await using shop = await openShopWithNestedWorkflow('child')
  await expect(shop.space.purge(keyOfTask('child/1'))).rejects.toThrow('child/1 has not finished')
  await shop.space.purge(keyOfTask('child/1'), { force: true })
  await shop.reaches('child/1', 'escalated')
  await shop.space.tasks.decide('order/1', 'drop')
  await expect.poll(() => shop.calls, patience).toEqual(['pay 2500', 'reclaim 2500'])
})

test.each([
  ['at once', [[taskPrefix]]],
  ['one by one', [[keyOfTask('order/')], [keyOfTask('child/')], [refundKey]]],
])('[PU13] the workflows above an effect keep their state if they are purged %s', async (_, purges) => {
  await using shop = await openShopWithNestedWorkflow()
  for (const prefixes of purges) await shop.space.purge({ prefixes })
  const kept = ['child/1', 'order/1', 'refund/11'].map((id) => ({ id, state: 'done', isResultPurged: true }))
  expect((await shop.space.tasks.list()).tasks).toMatchObject(kept)
})

test('[PU13] an effect does not keep the id of a workflow that is gone', async () => {
  await using shop = await openShopWithNestedWorkflow()
  await shop.space.withOnly({ agent: 'ann', allowReserved: true }).delete(keyOfTask('child/1'))
  await shop.space.purge(refundKey)
  expect(Object.keys(shop.space.record(refundKey).get().value?.['for'] ?? {})).toEqual(['*'])
  // A compensation that has outlived its workflow must not pass over the effect.
  await expect(shop.space.tasks.compensate('refund/11', 'child/1')).rejects.toThrow('by hand')
})

test('[PU13] a cancelled workflow does not keep the ids of the steps that are deleted with it', async () => {
  await using shop = await openShopWithWaitingWorkflow()
  await shop.space.tasks.decide('return/11', 'drop')
  await shop.space.purge({ prefixes: [taskPrefix] }, { force: true })
  expect(await shop.space.tasks.get('return/11')).toMatchObject({ state: 'cancelled', steps: ['refund/11'] })
})

test('[PU14] a compensation does not pass over the steps that a purged workflow cannot list', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  const { attempt = '' } = (await space.tasks.begin('order/1', { input: null })) ?? {}
  for (let at = 0; at <= 100; at++)
    await space.tasks.add(`pay/${at}`, { input: null, effect: {} }, { for: { id: 'order/1', attempt } })
  await space.tasks.decide('order/1', 'drop')
  await space.purge(keyOfTask('order/1'))
  await expect(space.tasks.compensate('pay/100', 'order/1')).rejects.toThrow('by hand')
})

/** Starts `order/1`, whose effect comes after more steps than a remnant lists. */
async function startLongWorkflow({ tasks }: SpaceHandle): Promise<string> {
  const { attempt = '' } = (await tasks.begin('order/1', { input: null })) ?? {}
  for (const id of [...Array.from({ length: 100 }, (_, at) => `draft/${at}`), 'pay/1']) {
    const step = { input: null, ...(id === 'pay/1' && { effect: {} }) }
    await tasks.add(id, step, { for: { id: 'order/1', attempt } })
    await tasks.finish(id, (await tasks.begin(id, step))!.attempt, { result: 1 })
  }
  return attempt
}

test('[PU13] a second purge keeps a workflow whose remnant omits its effect', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  await space.tasks.finish('order/1', await startLongWorkflow(space), { result: 1 })
  for (const _ of [1, 2]) expect(await space.purge({ prefixes: [taskPrefix] })).toMatchObject({ keptTasks: 102 })
})

test('[PU14] cancelling a workflow whose remnant omits steps leaves its compensation to an operator', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('shop')
  await startLongWorkflow(space)
  await space.purge(keyOfTask('order/1'), { force: true })
  await space.tasks.decide('order/1', 'drop')
  expect((await space.tasks.list({ name: 'order:undo' })).tasks).toMatchObject([{ state: 'escalated' }])
})

test('[PU13] a cancelled workflow stays cancelled, and its compensated effect runs only for a new request', async () => {
  await using shop = await openShopWithWaitingWorkflow()
  const { space } = shop
  await space.tasks.decide('return/11', 'drop', secret)
  const unfinished = async () => (await space.tasks.list()).tasks.filter(({ state }) => !/done|cancelled/.test(state))
  await expect.poll(unfinished, patience).toEqual([])
  await space.purge({ prefixes: [taskPrefix] })
  expect(await storedText(shop.node)).not.toContain(secret)
  await expect(shop.handleReturn('11')).rejects.toMatchObject({ code: 'task_cancelled' })
  expect([shop.calls, shop.budget()]).toEqual([['pay 2500', 'reclaim 2500'], { spent: 0, reserved: 0 }])

  await shop.refund(parcel)
  expect([shop.calls.at(-1), shop.idempotencyKeys.size]).toEqual(['pay 2500', 2])
  await expect(shop.refund({ ...parcel, amount: 1 })).rejects.toMatchObject({ code: 'idempotency_conflict' })
})

test('[PU14] the compensation of a purged effect is left to an operator', async () => {
  await using shop = await openShopWithWaitingWorkflow()
  const { space } = shop
  await space.purge(refundKey, { force: true })
  await space.tasks.decide('return/11', 'drop')
  const undos = async () => (await space.tasks.list({ name: 'refund:undo' })).tasks
  const question = expect.stringContaining('Undo it by hand') as string
  await expect.poll(undos, patience).toMatchObject([{ state: 'escalated', summary: question }])
  await space.tasks.decide((await undos())[0]!.id, 'done')
  await expect.poll(shop.budget, patience).toEqual({ spent: 0, reserved: 0 })
  expect(shop.calls).toEqual(['pay 2500'])
})

test('[PU14] a compensation that has not run is purged only by force, and is then left to an operator', async () => {
  await using shop = await openShop()
  const { space } = shop
  await shop.refund(parcel)
  await space.tasks.decide('refund/11', 'undo')
  const selection = { prefixes: [taskPrefix] }
  await expect(space.purge(selection)).rejects.toThrow(/refund:undo\/11.* leaves it escalated/)
  await space.purge(selection, { force: true })
  await space.purge(selection)
  expect(await storedText(shop.node)).not.toContain(secret)
  const { tasks } = await space.tasks.list({ state: 'escalated' })
  await space.tasks.decide(tasks[0]!.id, 'done')
  await expect.poll(shop.budget, patience).toEqual({ spent: 0, reserved: 0 })
})

test.each([
  ['done', { spent: 2_500, reserved: 0 }],
  ['drop', { spent: 0, reserved: 0 }],
])('[PU14] an effect in doubt keeps its escalation and reservation until the decision %s', async (choice, budget) => {
  await using shop = await openShop(() => Promise.reject(new Error(`no answer for ${secret}`)))
  const { node, space } = shop
  await expect(shop.refund(parcel)).rejects.toMatchObject({ code: 'task_escalated' })
  for (const dryRun of [true, false])
    await expect(space.purge({ keys: [refundKey] }, { dryRun })).rejects.toThrow(/refund\/11 .* leaves it escalated/)
  expect(await space.tasks.get('refund/11')).toMatchObject({ input: parcel })

  await space.purge(refundKey, { force: true })
  expect(await storedText(node)).not.toContain(secret)
  await expect(shop.refund(parcel)).rejects.toMatchObject({ code: 'task_escalated' })
  expect((await space.tasks.get('refund/11'))?.escalation).toMatchObject({ options: ['done', 'drop'] })
  await expect.poll(() => Array.fromAsync(node.conflicts.list()), patience).toHaveLength(1)
  expect(shop.budget()).toEqual({ spent: 0, reserved: 2_500 })
  await space.tasks.decide('refund/11', choice)
  await expect.poll(shop.budget, patience).toEqual(budget)
  await space.purge(refundKey)
  await shop.refund(parcel).catch(() => undefined)
  expect([shop.calls, shop.budget()]).toEqual([['pay 2500'], budget])
})

test('[PU14] a running effect is purged only by force, and its worker can still report it', async () => {
  const [called, answered] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  await using shop = await openShop(() => (called.resolve(), answered.promise))
  const refunded = shop.refund(parcel)
  await called.promise
  await expect(shop.space.purge(refundKey)).rejects.toMatchObject({ code: 'invalid_operation' })
  await shop.space.purge(refundKey, { force: true })
  await shop.reaches('refund/11', 'escalated')
  answered.resolve()
  await refunded
  expect([shop.calls, shop.budget()]).toEqual([['pay 2500'], { spent: 2_500, reserved: 0 }])
})

test('[PU14] a forced purge cancels an effect that was only rejected so far, and releases its reservation', async () => {
  await using shop = await openShop()
  const { space } = shop
  await shop.refund.add(parcel)
  await (await shop.refund.next())?.fail(new RejectedError(secret))
  await expect(space.purge(refundKey)).rejects.toThrow('force cancels it')
  await space.purge(refundKey, { force: true })
  await shop.reaches('refund/11', 'cancelled')
  await expect.poll(shop.budget, patience).toEqual({ spent: 0, reserved: 0 })
  expect(await storedText(shop.node)).not.toContain(secret)
})

test('[PU13] an effect that has not begun is deleted, and runs once for the next caller', async () => {
  await using shop = await openShop()
  await shop.refund.add(parcel)
  expect(await shop.space.purge({ keys: [refundKey] })).not.toHaveProperty('keptTasks')
  expect(await shop.space.tasks.get('refund/11')).toBeUndefined()
  await shop.refund(parcel)
  expect(shop.calls).toEqual(['pay 2500'])
})

test('[PU13] a duplicate keeps its escalation on every node, and a single resource does not become one', async () => {
  const { nodes, partition, heal } = await partitionedFleet(2)
  await nodes[0]!.space('shop').record('a').set({})
  await heal()
  partition([0])
  const pay = async (node: SkeinNode, id: string, receipt: string): Promise<void> => {
    const { tasks } = node.space('shop')
    const taken = await tasks.begin(id, { input: secret, effect: { idempotencyWindowMs: 86_400_000 } })
    await tasks.finish(id, taken!.attempt, { result: secret, receipt })
  }
  await Promise.all(nodes.flatMap((node) => [pay(node, 'pay/once', secret), pay(node, 'pay/twice', secret + node.id)]))
  await heal()
  await nodes[0]!.space('shop').purge({ prefixes: [taskPrefix] }, { force: true })
  for (const node of nodes) {
    const { tasks } = await node.space('shop').tasks.list()
    expect(tasks).toMatchObject([{ state: 'done' }, { escalation: { reason: 'duplicate_effect' } }])
    expect(await storedText(node)).not.toContain(secret)
  }
})

test.each(['keys', 'prefixes'])(
  '[PU13] a purge of %s keeps more effects than one delta can hold',
  { tags: 'nightly' },
  async (by) => {
    await using node = await openNode({ memory: true })
    const space = node.space('shop')
    const ids = Array.from({ length: 22 }, (_, at) => `pay/${at}`)
    const fields = {
      input: [secret],
      options: [{ effect: {} }],
      attempts: { '1-a': { start: [{ by: 'ann' }], end: [{ kind: 'done' }] } },
      for: Object.fromEntries(Array.from({ length: 100 }, (_, at) => [`order/${at}`.padEnd(490, '.'), true])),
    }
    for (const workflow of Object.keys(fields.for)) await space.tasks.add(workflow, { input: null })
    for (const id of ids) await space.as({ allowReserved: true }).record(keyOfTask(id)).set(fields)
    await space.purge(by === 'keys' ? { keys: ids.map(keyOfTask) } : { prefixes: [keyOfTask('pay/')] }, { force: true })
    for (const id of ids) expect(await space.tasks.get(id)).toMatchObject({ state: 'done', input: null })
    expect(await storedText(node)).not.toContain(secret)
  },
)
