/** The rows of the table in `compensation.ts`. `test/simulation/workflows` judges their combinations by a provider's ledger. */
import { expect, onTestFinished, test } from 'vitest'
import { cluster } from '../../packages/testing/cluster/index.ts'
import { keyOfTask } from '../base/reserved-keys.ts'
import { openNode, type NewTask, type Outcome, type SkeinNode, type TakenTask } from '../index.ts'

const machine = 'machine/acme'
const keyed = { idempotencyWindowMs: 86_400_000 }
const rental: NewTask = { input: 1, effect: keyed, undo: true }
const spend = { budget: 'cents', amount: 100 }

/** Plays the callers, the worker and the operator of one node. */
function shopOn(node: SkeinNode) {
  const space = node.space('shop')
  const { tasks } = space
  const take = async (id: string): Promise<TakenTask> => {
    const taken = await tasks.next(id.split('/', 1), { id, waitMs: 20_000 })
    if (taken === undefined) throw new Error(`${id} is not ready: ${(await tasks.get(id))?.summary}`)
    return taken
  }
  const work = async (id: string, outcome: Outcome = { result: null }): Promise<TakenTask> => {
    const taken = await take(id)
    await tasks.finish(id, taken.attempt, outcome)
    return taken
  }
  return {
    node,
    space,
    tasks,
    take,
    work,
    rent: (receipt: string) => work(machine, { result: null, receipt }),
    state: async (id = machine) => (await tasks.get(id))?.state,
    reason: async (id = machine) => (await tasks.get(id))?.escalation?.reason,
    compensations: async (name = 'machine') => (await tasks.list({ name: `${name}:undo` })).tasks.map(({ id }) => id),
    /** Runs an attempt at a workflow, which requests one step. By default, the workflow can then be replayed. */
    order: async (id: string, step = machine, task = rental, outcome: Outcome = { laterMs: 0 }) => {
      if ((await tasks.get(id)) === undefined) await tasks.add(id, { input: 1 })
      const { attempt } = await take(id)
      await tasks.add(step, task, { for: { id, attempt } })
      await tasks.finish(id, attempt, outcome)
    },
    /** Cancels a workflow, and returns what the compensation of its step waits for. */
    cancel: async (id: string, step = machine) => {
      await tasks.decide(id, 'drop')
      return tasks.compensate(step, id)
    },
  }
}

async function openShop() {
  const node = await openNode({ memory: true, agent: 'ann' })
  onTestFinished(() => node.close())
  return shopOn(node)
}

/** A shop whose machine `m1` is being compensated. */
async function openUndoingShop() {
  const shop = await openShop()
  await shop.tasks.add(machine, rental)
  await shop.rent('m1')
  await shop.tasks.decide(machine, 'undo')
  const [compensation = ''] = await shop.compensations()
  return { ...shop, compensation }
}

async function openShops() {
  const fleet = await cluster(2, { node: { memory: true } })
  onTestFinished(() => fleet.close())
  const [here, there] = [shopOn(fleet.nodes[0]), shopOn(fleet.nodes[1])]
  for (const { tasks } of [here, there]) await tasks.next(['none'])
  const partition = () => fleet.converged().then(() => fleet.partition([0], [1]))
  return { here, there, partition, heal: () => fleet.heal().then(() => fleet.converged()) }
}

const conflictKeys = async (node: SkeinNode) =>
  (await Array.fromAsync(node.conflicts.list())).flatMap(({ keys }) => keys)

test('[EF13] a compensation that the provider refuses for good is escalated', async () => {
  const { node, work, reason, compensation } = await openUndoingShop()
  await work(compensation, { error: 'it is protected', isRejected: true, isNonRetryable: true })
  expect(await reason(compensation)).toBe('attempts_exhausted')
  await expect.poll(() => conflictKeys(node)).toEqual([keyOfTask(compensation)])
})

test('[EF10] after its compensation was cancelled, an effect is done, and only another undo removes it', async () => {
  const { tasks, work, state, compensations, compensation } = await openUndoingShop()
  await tasks.decide(compensation, 'drop')
  expect(await tasks.get(machine)).toMatchObject({ state: 'done', receipt: 'm1' })
  await expect(tasks.decide(compensation, 'retry')).rejects.toThrow('undo that task again')
  await tasks.decide(machine, 'undo')
  const [, second = ''] = await compensations()
  expect(await work(second)).toMatchObject({ input: { receipt: 'm1' } })
  expect(await state()).toBe('cancelled')
})

test('[EF10] a workflow does not compensate a step again whose compensation was cancelled', async () => {
  const { tasks, order, rent, cancel, state } = await openShop()
  await order('order/1')
  await rent('m1')
  await tasks.decide((await cancel('order/1')) ?? '', 'drop')
  expect([await tasks.compensate(machine, 'order/1'), await state()]).toEqual([undefined, 'done'])
})

test('[EF13] cancelling a compensation that may have acted does not make its effect done', async () => {
  const { tasks, take, state, reason, compensation } = await openUndoingShop()
  const { attempt } = await take(compensation)
  await tasks.decide(compensation, 'drop')
  expect([await reason(compensation), await state()]).toEqual(['unknown', 'cancelled'])
  await tasks.finish(compensation, attempt, { error: 'not now', isRejected: true })
  expect([await state(compensation), await state()]).toEqual(['cancelled', 'done'])
})

test('[EF13] a compensation that succeeds after it was cancelled escalates its effect', async () => {
  const { tasks, take, state, reason, compensation } = await openUndoingShop()
  const { attempt } = await take(compensation)
  for (const why of ['keep it', 'it is still there']) await tasks.decide(compensation, 'drop', why)
  await tasks.finish(compensation, attempt, { result: null })
  expect(await reason()).toBe('compensated')
  await tasks.decide(machine, 'retry')
  expect(await state()).toBe('ready')
})

test('[EF13] a compensation that succeeds after another has replaced it escalates its effect too', async () => {
  const { tasks, take, reason, compensations, compensation } = await openUndoingShop()
  const { attempt } = await take(compensation)
  for (const why of ['keep it', 'it is still there']) await tasks.decide(compensation, 'drop', why)
  await tasks.decide(machine, 'undo')
  await tasks.decide((await compensations())[1] ?? '', 'drop')
  await tasks.finish(compensation, attempt, { result: null })
  expect(await reason()).toBe('compensated')
})

test('[EF13] an effect that one side undoes and keeps after all, while the other undoes it, is escalated', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.tasks.add(machine, rental)
  await here.rent('m1')
  await partition()
  await here.tasks.decide(machine, 'undo')
  await here.tasks.decide((await here.compensations())[0] ?? '', 'drop')
  await there.tasks.decide(machine, 'undo')
  await there.work((await there.compensations())[0] ?? '')
  await heal()
  expect(await here.reason()).toBe('compensated')
  await here.tasks.decide(machine, 'drop')
  expect(await here.state()).toBe('cancelled')
})

test('[EF10] a workflow whose compensation is cancelled is not done again, because steps may be gone', async () => {
  const { tasks, order, rent, work, state, compensations } = await openShop()
  await order('order/1', machine, rental, { result: 1 })
  await rent('m1')
  await tasks.decide('order/1', 'undo')
  const [compensation = ''] = await compensations('order')
  await work(compensation, { laterMs: 0 })
  await tasks.decide(compensation, 'drop')
  expect(await state('order/1')).toBe('cancelled')
})

test('[WF3] a workflow that is cancelled, retried and cancelled again is compensated each time', async () => {
  const { tasks, order, compensations } = await openShop()
  await order('order/1')
  for (const choice of ['drop', 'retry', 'drop']) await tasks.decide('order/1', choice)
  expect(await compensations('order')).toHaveLength(2)
})

test('[EF6] a call without a response whose resource was compensated is no duplicate of the next resource', async () => {
  const { tasks, work, rent, compensations } = await openShop()
  await tasks.add(machine, rental)
  await work(machine, { error: 'connection reset' })
  await tasks.decide(machine, 'retry')
  await rent('m1')
  await tasks.decide(machine, 'undo')
  await work((await compensations())[0] ?? '')
  await tasks.add(machine, rental)
  await rent('m2')
  expect(await tasks.get(machine)).toMatchObject({ state: 'done', receipt: 'm2' })
})

test('[EF6] a resource that both sides of a partition reported, and one replaced, is no duplicate', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.tasks.add(machine, rental)
  await partition()
  await Promise.all([here.rent('m1'), there.rent('m1')])
  await here.tasks.decide(machine, 'undo')
  await here.work((await here.compensations())[0] ?? '')
  await here.tasks.add(machine, rental)
  await here.rent('m2')
  await heal()
  expect(await there.tasks.get(machine)).toMatchObject({ state: 'done', receipt: 'm2' })
})

test('[EF6] a resource that an operator finds after its name was removed is a later copy', async () => {
  const { here, there, partition, heal } = await openShops()
  const named = { ...rental, effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } }
  await partition()
  await here.order('order/1', machine, named)
  await here.rent('acme')
  await here.work((await here.cancel('order/1')) ?? '')
  await there.tasks.add(machine, named)
  await there.rent('acme')
  await heal()
  await here.tasks.decide(machine, 'keep')
  await expect.poll(() => here.reason(), { timeout: 20_000 }).toBe('unknown')
  await here.tasks.decide(machine, 'done acme')
  expect(await here.tasks.get(machine)).toMatchObject({ state: 'done', receipt: 'acme' })
})

test('[EF6] a named resource that an operator finds while another node removes it is in doubt again', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.order('order/1', machine, { ...rental, effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } })
  await partition()
  await there.work(machine, { error: 'not now', isRejected: true })
  await there.take(machine)
  for (const choice of ['drop', 'done acme']) await there.tasks.decide(machine, choice)
  await here.rent('acme')
  await here.work((await here.cancel('order/1')) ?? '')
  await heal()
  expect(await here.reason()).toBe('unknown')
  await here.tasks.decide(machine, 'done acme')
  expect(await here.state()).toBe('done')
})

test('[EF6] a rejection on one side does not change the key of a call that is in doubt on the other', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.tasks.add(machine, rental)
  await partition()
  await here.work(machine, { error: 'not now', isRejected: true })
  const { idempotencyKey } = await there.work(machine, { error: 'connection reset' })
  await heal()
  expect(await here.take(machine)).toMatchObject({ idempotencyKey })
})

test('[EF6] calls that are in doubt under two keys are escalated, and one receipt does not answer for both', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.tasks.add(machine, rental)
  await partition()
  await here.work(machine, { error: 'not now', isRejected: true })
  for (const { work } of [here, there]) await work(machine, { error: 'connection reset' })
  await heal()
  await expect.poll(() => here.tasks.next(['machine']).then(() => here.reason()), { timeout: 20_000 }).toBe('unknown')
  await here.tasks.decide(machine, 'done m1')
  expect(await here.reason()).toBe('duplicate_effect')
})

test('[EF6] one receipt does not answer for the calls of both sides, if the provider has no keys', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.tasks.add(machine, { ...rental, effect: {} })
  await partition()
  for (const { work } of [here, there]) await work(machine, { error: 'connection reset' })
  await heal()
  await here.tasks.decide(machine, 'done m1')
  expect(await here.reason()).toBe('duplicate_effect')
  await here.tasks.decide(machine, 'keep')
  expect(await here.tasks.get(machine)).toMatchObject({ state: 'done', receipt: 'm1' })
})

test('[EF6] a result that arrives after a purge may repeat a hidden receipt, so no undo of it is offered', async () => {
  const { space, tasks, take } = await openShop()
  await tasks.add(machine, rental)
  const { attempt } = await take(machine)
  for (const choice of ['drop', 'done m1']) await tasks.decide(machine, choice)
  await space.purge(keyOfTask(machine))
  await tasks.finish(machine, attempt, { result: null, receipt: 'm1' })
  expect((await tasks.get(machine))?.escalation?.options).toEqual(['keep'])
})

test.each(['before', 'after'])('[WF4] a step that a direct caller requests %s its workflow is kept', async (when) => {
  const { tasks, order, rent, cancel } = await openShop()
  if (when === 'before') await tasks.add(machine, rental)
  await order('order/1')
  await rent('m1')
  if (when === 'after') await tasks.add(machine, rental)
  expect(await cancel('order/1')).toBeUndefined()
  const summary = expect.stringContaining('not compensated it, because a direct caller also requested it') as string
  expect(await tasks.get(machine)).toMatchObject({ state: 'done', summary })
})

test('[WF4] a nested workflow that has a direct caller is kept, and so is a step that has not run', async () => {
  const { tasks, order, cancel, state } = await openShop()
  await order('order/1', 'set-up/1', { input: 1 })
  await order('set-up/1', machine, rental, { result: 1 })
  await order('order/1', 'refund/1', { input: 1, effect: keyed })
  for (const id of ['set-up/1', 'refund/1']) await tasks.add(id, { input: 1 })
  await cancel('order/1', 'set-up/1')
  await tasks.compensate('refund/1', 'order/1')
  expect([await state('set-up/1'), await state('refund/1')]).toEqual(['done', 'ready'])
})

test('[WF4] a direct caller whose result was undone does not keep the next one', async () => {
  const { order, rent, work, cancel, state, compensation } = await openUndoingShop()
  await work(compensation)
  await order('order/1')
  await rent('m2')
  await cancel('order/1')
  expect(await state()).toBe('cancelled')
})

test('[WF4] a shared step is compensated although the workflow that was cancelled first has expired', async () => {
  const { space, tasks, order, rent, cancel, state } = await openShop()
  for (const id of ['order/1', 'order/2']) await order(id)
  await rent('m1')
  await cancel('order/1')
  expect((await tasks.get(machine))?.summary).toContain('because order/2 also requested it')
  await space.as({ allowReserved: true }).delete(keyOfTask('order/1'))
  await cancel('order/2')
  expect(await state()).toBe('cancelled')
})

/** A shop whose order was cancelled with its step, which an operator has then retried. */
async function openRetriedShop() {
  const shop = await openShop()
  await shop.order('order/1')
  await shop.tasks.decide(machine, 'drop')
  await shop.cancel('order/1')
  await shop.tasks.decide(machine, 'retry')
  return shop
}

test.each(['is replayed', 'is not replayed', 'is another'])(
  '[WF12] a step that an operator has retried is compensated with its next workflow, which %s',
  async (how) => {
    const { tasks, order, rent, cancel, compensations } = await openRetriedShop()
    await rent('m1')
    const id = how === 'is another' ? 'order/2' : 'order/1'
    if (id === 'order/1') await tasks.decide(id, 'retry')
    if (how !== 'is not replayed') await order(id)
    if (how === 'is replayed') expect((await tasks.get(machine))?.summary).toBe('ann finished it.')
    await cancel(id)
    expect(await compensations()).toHaveLength(1)
  },
)

test('[WF12] a step that an operator retries without its workflow is kept, also the second time', async () => {
  const { tasks, order, rent, cancel } = await openRetriedShop()
  await order('order/2')
  await tasks.decide(machine, 'drop')
  await cancel('order/2')
  await tasks.decide(machine, 'retry')
  await rent('m1')
  expect(await tasks.compensate(machine, 'order/2')).toBeUndefined()
  expect((await tasks.get(machine))?.summary).toContain('because an operator also requested it')
})

test('[WF12] a retried step stays with its direct caller', async () => {
  const { tasks, order, rent, cancel, state } = await openRetriedShop()
  await tasks.add(machine, rental)
  await rent('m1')
  await order('order/2')
  await cancel('order/2')
  expect(await state()).toBe('done')
})

test('[WF4] a step that version 0.11 has recorded is compensated, unless it has a direct caller', async () => {
  const { space, tasks, order, rent, cancel, state } = await openShop()
  await order('order/1')
  await rent('m1')
  const record = space.as({ allowReserved: true }).record(keyOfTask(machine))
  await record.set({ input: [1], for: { 'order/1': true, '*': true } })
  await cancel('order/1')
  expect(await state()).toBe('done')
  await record.unset(['for', '*'])
  await tasks.compensate(machine, 'order/1')
  expect(await state()).toBe('cancelled')
})

test.each(['a direct caller', 'order/2'])(
  '[WF8] a step that is compensated while %s gets it beyond a partition is escalated',
  async (caller) => {
    const { here, there, partition, heal } = await openShops()
    await here.order('order/1')
    await here.rent('m1')
    await partition()
    await (caller === 'order/2'
      ? there.order(caller, machine, rental, { result: 1 })
      : there.tasks.add(machine, rental))
    await here.work((await here.cancel('order/1')) ?? '')
    await heal()
    expect((await there.tasks.get(machine))?.summary).toContain(`while ${caller} relied on it`)
    expect(await conflictKeys(there.node)).toEqual([keyOfTask(machine)])
    await there.tasks.decide(machine, 'retry')
    expect(await there.state()).toBe('ready')
  },
)

test('[WF4] a task that a direct caller and a workflow add on two sides of a partition is kept', async () => {
  const { here, there, partition, heal } = await openShops()
  await partition()
  await Promise.all([here.order('order/1'), there.tasks.add(machine, rental)])
  await there.rent('m1')
  await heal()
  await here.cancel('order/1')
  expect(await here.state()).toBe('done')
})

test('[WF4] an undo releases the direct caller that added the task, also if a workflow added it concurrently', async () => {
  const { here, there, partition, heal } = await openShops()
  await partition()
  await Promise.all([here.order('order/1'), there.tasks.add(machine, rental)])
  await there.rent('m1')
  await there.tasks.decide(machine, 'undo')
  await heal()
  expect((await here.tasks.get(machine))?.summary).toContain('while order/1 relied on it')
})

test('[WF8] a workflow that one side finishes is escalated, even if the other has retried it since its cancellation', async () => {
  const { here, there, partition, heal } = await openShops()
  await here.order('order/1')
  await here.rent('m1')
  await partition()
  await there.order('order/1', machine, rental, { result: 'm1' })
  await here.cancel('order/1')
  await here.tasks.decide('order/1', 'retry')
  await heal()
  expect(await here.reason('order/1')).toBe('duplicate_effect')
})

test('[WF8] a workflow that was undone, and has run again on a node of 0.11, is done', async () => {
  const { space, tasks, order, state } = await openShop()
  await order('order/1', machine, rental, { result: 'm1' })
  await tasks.decide('order/1', 'undo')
  await tasks.add('order/1', { input: 1 })
  const attempts = { '2-old': { start: [{ by: 'bob', round: 1 }], end: [{ kind: 'done', result: 'm2' }] } }
  await space.as({ allowReserved: true }).record(keyOfTask('order/1')).set({ attempts })
  expect(await state('order/1')).toBe('done')
})

test('[WF10] a step cannot be undone until its workflow has finished', async () => {
  const { tasks, order, rent, work, state } = await openShop()
  await order('order/1')
  await rent('m1')
  await expect(tasks.decide(machine, 'undo')).rejects.toThrow('order/1 has not finished')
  await work('order/1')
  await tasks.decide(machine, 'undo')
  expect(await state()).toBe('cancelled')
})

test.each([{ laterMs: 0 }, { result: 1 }])(
  '[WF10] a step below a nested workflow is undone only with that workflow, after the outcome %o',
  async (outcome) => {
    const { tasks, order, rent, state } = await openShop()
    await order('order/1', 'set-up/1', { input: 1 }, outcome)
    await order('set-up/1', machine, rental, { result: 'm1' })
    await rent('m1')
    await expect(tasks.decide(machine, 'undo')).rejects.toThrow('undo set-up/1 instead')
    if ('laterMs' in outcome) {
      await expect(tasks.decide('set-up/1', 'undo')).rejects.toThrow('order/1 has not finished')
      await tasks.decide('order/1', 'drop')
    }
    await tasks.decide('set-up/1', 'undo')
    await tasks.compensate(machine, 'set-up/1')
    expect(await state()).toBe('cancelled')
  },
)

test('[WF10] a workflow whose step was undone becomes a step only once it has been undone too', async () => {
  const { tasks, order, take, rent, state } = await openShop()
  await order('set-up/1', machine, rental, { result: 'm1' })
  await rent('m1')
  await tasks.decide(machine, 'undo')
  await tasks.add('order/1', { input: 1 })
  const { attempt } = await take('order/1')
  const request = () => tasks.add('set-up/1', { input: 1 }, { for: { id: 'order/1', attempt } })
  await expect(request()).rejects.toThrow('undo set-up/1 too')
  await tasks.decide('set-up/1', 'undo')
  await request()
  expect(await state('set-up/1')).not.toBe('done')
})

test('[WF10] a second undo is carried out for a resource that has arrived since the first', async () => {
  const { space, tasks, compensations } = await openUndoingShop()
  const late = { start: [{ by: 'bob' }], end: [{ kind: 'done', receipt: 'm2' }] }
  const fields = { attempts: { '1-bob': late }, for: { '*': { '1-0': { requested: true } } } }
  await space.as({ allowReserved: true }).record(keyOfTask(machine)).set(fields)
  await tasks.decide(machine, 'undo')
  expect(await compensations()).toHaveLength(2)
})

test('[TA17] a worker of an earlier version does not take the compensation of a later one', async () => {
  const { tasks, rent } = await openShop()
  await tasks.add(machine, { ...rental, version: 2 })
  await rent('m1')
  await tasks.decide(machine, 'undo')
  const next = (version: number) => tasks.next(['machine:undo'], { versions: { 'machine:undo': version } })
  expect([await next(1), await next(2)]).toMatchObject([undefined, { input: { receipt: 'm1' } }])
})

test.each(['got no response', 'is running'])(
  '[EF14] cancelling an effect whose call %s keeps its amount reserved until an operator answers',
  async (call) => {
    const { space, tasks, take } = await openShop()
    await space.budget('cents').grant(100)
    await tasks.add('refund/1', { input: 1, effect: keyed, spend })
    const { attempt } = await take('refund/1')
    if (call === 'got no response') await tasks.finish('refund/1', attempt, { error: 'timeout' })
    await tasks.decide('refund/1', 'drop')
    expect(await tasks.get('refund/1')).toMatchObject({
      escalation: { reason: 'unknown' },
      spend: { isReserved: true },
    })
    await expect(tasks.heartbeat('refund/1', attempt)).rejects.toMatchObject({ code: 'stale_fence' })
    await expect(tasks.decide('refund/1', 'drop')).rejects.toThrow('ann has already cancelled refund/1')
    expect((await tasks.get('refund/1'))?.summary).not.toContain('heartbeats')
    await tasks.decide('refund/1', 'drop', 'the provider does not have it')
    await expect.poll(() => space.budget('cents').get().value.available).toBe(100)
  },
)

test('[EF14] an effect that is reopened stays paid for while it is in doubt, and needs no second reservation', async () => {
  const { space, tasks, work } = await openShop()
  await space.budget('cents').grant(100)
  await tasks.add('refund/1', { input: 1, effect: keyed, spend })
  await work('refund/1')
  for (const choice of ['reopen', 'drop', 'retry']) {
    await tasks.decide('refund/1', choice)
    expect(space.budget('cents').get().value.available).toBe(0)
  }
  await work('refund/1')
  expect(space.budget('cents').get().value).toMatchObject({ spent: 100, held: 0 })
})

test('[TA14] a compensated effect is refunded although its first response was lost, and it was requested again', async () => {
  const { space, tasks, work, rent, compensations } = await openShop()
  await space.budget('cents').grant(100)
  await tasks.add(machine, { ...rental, spend })
  await work(machine, { error: 'connection reset' })
  await tasks.decide(machine, 'retry')
  await rent('m1')
  await tasks.decide(machine, 'undo')
  await tasks.add(machine, rental)
  await work((await compensations())[0] ?? '')
  await expect.poll(() => space.budget('cents').get().value.available).toBe(100)
})

test('[WF11] a step that was dropped with its workflow runs for its next caller', async () => {
  const { tasks, order, cancel, state } = await openShop()
  await order('order/1')
  await cancel('order/1')
  expect([await state(), await tasks.add(machine, rental), await state()]).toEqual(['cancelled', true, 'ready'])
})

test('[WF11] a request for a step that an operator has cancelled is refused', async () => {
  const { tasks, order } = await openShop()
  await order('order/1')
  await tasks.decide(machine, 'drop')
  await expect(tasks.add(machine, rental)).rejects.toMatchObject({ code: 'task_cancelled' })
})

test('[WF11] a request for a step that was cancelled while its outcome is unknown is refused', async () => {
  const { tasks, order, take } = await openShop()
  await order('order/1')
  await take(machine)
  await tasks.decide(machine, 'drop')
  await expect(tasks.add(machine, rental)).rejects.toMatchObject({ code: 'task_cancelled' })
})

test('an effect with an undo cannot be reopened', async () => {
  const { tasks, rent } = await openShop()
  await tasks.add(machine, rental)
  await rent('m1')
  await expect(tasks.decide(machine, 'reopen')).rejects.toMatchObject({ code: 'invalid_operation' })
})
