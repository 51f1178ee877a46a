import type { Fields } from '../../../src/base/encoding/value.ts'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { defineSpace } from '../../../src/open/define-space.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { openNode } from '../../../src/open/open.ts'
import { createWorker, type ReconcilerOptions, type ResourceAdapter } from '../index.ts'
import { DriftEscalations } from './escalations.ts'
import { ResourceStore } from './resource-store.ts'
import type { ObservedResource } from './resource-types.ts'
import { nextMillisecond } from '../../../test/support/next-millisecond.ts'

/** An in-memory adapter. */
class MemoryAdapter implements ResourceAdapter {
  readonly resources = new Map<string, ObservedResource>()
  readonly visibilityDelayMs = 0
  isDown = false
  calls = 0

  async *list(): AsyncGenerator<ObservedResource> {
    if (this.isDown) throw new Error('it is down')
    yield* this.resources.values()
  }

  async create(desiredId: string, fields: Fields): Promise<ObservedResource> {
    this.calls += 1
    const created = { id: `t${this.calls}`, desiredId, fields }
    this.resources.set(created.id, created)
    return created
  }

  async update(found: ObservedResource, fields: Fields): Promise<void> {
    this.calls += 1
    this.resources.set(found.id, { ...found, fields: { ...found.fields, ...fields } })
  }

  async remove({ id }: ObservedResource): Promise<void> {
    this.calls += 1
    this.resources.delete(id)
  }
}

/** Starts a reconciler whose default adapter is `shop`. With `isIdle`, its worker starts only when `work` is called. */
async function setUp({ isIdle = false, ...options }: Partial<ReconcilerOptions> & { readonly isIdle?: boolean }) {
  const node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('cloud')
  const shop = new MemoryAdapter()
  const worker = createWorker(space)
  const access = worker.reconciler('access', { adapters: { shop }, graceMs: 0, ...options })
  const stop = new AbortController()
  let working: Promise<unknown> | undefined
  const work = (): void => void (working = worker.work({ concurrency: 2, signal: stop.signal }))
  if (!isIdle) work()
  return {
    node,
    space,
    shop,
    access,
    work,
    /** Waits for two more sweeps. Each ends with its escalations, and the first to end may have begun earlier. */
    async sweptTwice(): Promise<void> {
      using escalate = vi.spyOn(DriftEscalations.prototype, 'escalate')
      await expect.poll(() => escalate.mock.settledResults[2]?.type).toBe('fulfilled')
    },
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
      await node.close()
    },
  }
}
test('[DR1] a desired resource is created, restored after an out-of-band change, and removed', async () => {
  await using it = await setUp({ repair: ['missing', 'different', 'extra'], everyMs: 100 })
  await it.access.setDesired('t-12', { plan: 'team' })
  await expect
    .poll(() => [...it.shop.resources.values()])
    .toMatchObject([{ desiredId: 't-12', fields: { plan: 'team' } }])
  const [created] = it.shop.resources.values()
  it.shop.resources.set(created?.id ?? '', { ...(created as ObservedResource), fields: { plan: 'free' } })
  await expect.poll(() => it.shop.resources.get(created?.id ?? '')?.fields).toEqual({ plan: 'team' })
  await it.access.deleteDesired('t-12')
  await expect.poll(() => it.shop.resources.size).toBe(0)
  expect(it.shop.calls).toBe(3)
})

test('[DR2] a plan changes nothing, and has no action for an unowned resource', async () => {
  await using it = await setUp({ authority: { exists: 'want', plan: 'want' }, everyMs: 3_600_000 })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  it.shop.resources.set('a', { id: 'a', desiredId: 't-12', fields: { plan: 'free' } })
  it.shop.resources.set('b', { id: 'b', fields: {} })
  it.shop.resources.set('c', { id: 'c', desiredId: 't-13', fields: {} })
  await it.space
    .as({ allowReserved: true })
    .record('.skein/seen/access/t-14')
    .set({ externalIds: { shop: 'd' } }).durable
  it.shop.resources.set('d', { id: 'd', fields: {} }) // created for t-14, but its tag is lost
  const { differences, resourceCount } = await it.access.plan()
  expect(resourceCount).toBe(4)
  const summaries = differences.map(
    ({ id, class: kind, plannedAction }) => `${id} ${kind} ${plannedAction ?? 'nothing'}`,
  )
  expect(summaries.sort()).toEqual([
    'shop:b unowned nothing',
    't-12 different update',
    't-12 unlinked link',
    't-13 extra remove',
    't-14 unowned nothing',
  ])
  expect(it.shop.calls).toBe(0)
})

const desireMany = ({ space }: { readonly space: SpaceHandle }, from: number): void =>
  void space.transact((tx) => {
    for (let at = from; at < from + 30; at++) tx.record(`want/access/t-${at}`).set({ plan: 'team' })
  })

test('[DR6] an empty listing is escalated instead of recreating the whole fleet', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  desireMany(it, 0)
  const asking = async () => (await it.space.tasks.list({ name: 'access:choice', state: 'escalated' })).tasks
  await expect
    .poll(async () => (await asking())[0]?.summary, soon)
    .toContain('30 of 30 resources are affected: t-0, t-1,')
  const [question] = await asking()
  expect(question?.escalation?.choices).toMatchObject([
    { choice: 'repair', effect: expect.stringMatching(/^Creates t-0, t-1, .* and 20 more in shop\.$/) as string },
    { choice: 'leave' },
  ])
  // Each difference refers to the shared escalation.
  await expect
    .poll(async () => new Set((await it.access.plan()).differences.map(({ escalation }) => escalation)), soon)
    .toEqual(new Set([question?.id]))
  expect(it.shop.calls).toBe(0)
  await it.space.tasks.decide(question?.id ?? '', 'repair')
  await expect.poll(() => it.shop.calls, soon).toBe(30)
})

test('[DR6] after the decision `leave`, only other resources are escalated again', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  const asking = async () => (await it.space.tasks.list({ name: 'access:choice', state: 'escalated' })).tasks
  desireMany(it, 10)
  await expect.poll(asking, soon).toHaveLength(1)
  await it.space.tasks.decide((await asking())[0]?.id ?? '', 'leave')
  desireMany(it, 40)
  await expect.poll(async () => (await asking())[0]?.summary, soon).toContain('30 of 60 resources are affected: t-40,')
  expect(it.shop.calls).toBe(0)
})

test('[DR6] a bulk escalation is withdrawn when the resources return', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  const { tasks } = it.space
  desireMany(it, 0)
  const asking = async () => (await tasks.list({ name: 'access:choice', state: 'escalated' })).tasks
  await expect.poll(asking, soon).toHaveLength(1)
  for (let at = 0; at < 30; at++) it.shop.resources.set(`${at}`, resource(`${at}`, `t-${at}`, { plan: 'team' }))
  await expect.poll(asking, soon).toEqual([])
  expect(it.shop.calls).toBe(0)
})

test('[DR5] while a provider is unobservable, its differences stay recorded and are not repaired', async () => {
  await using it = await setUp({ repair: ['different', 'extra'], everyMs: 3_600_000, isIdle: true })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  it.shop.resources.set('a', { id: 'a', desiredId: 't-12', fields: { plan: 'free' } })
  await it.access.plan()
  it.shop.isDown = true
  const { differences, failed } = await it.access.plan()
  expect(failed).toEqual({ shop: 'it is down' })
  expect(differences).toMatchObject([
    { class: 'unlinked' },
    { class: 'different', confidence: 0.3, skipReason: 'confidence is too low' },
  ])
  it.shop.isDown = false
  expect((await it.access.plan()).differences).toMatchObject([
    { class: 'unlinked' },
    { class: 'different', confidence: 1 },
  ])
  it.shop.resources.delete('a')
  expect((await it.access.plan()).differences).toMatchObject([{ class: 'missing' }])
})

test('[DR7] an ineffective repair is repeated once, and the third requires approval', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 50 })
  const { shop } = it
  shop.update = async () => void (shop.calls += 1)
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  shop.resources.set('a', { id: 'a', desiredId: 't-12', fields: { plan: 'free' } })
  const states = async () => (await it.space.tasks.list({ name: 'access:repair' })).tasks.map(({ state }) => state)
  await expect.poll(states).toEqual(['done', 'done', 'escalated'])
  await it.sweptTwice()
  expect([await states(), shop.calls]).toEqual([['done', 'done', 'escalated'], 2])
})

test('[DR9] a resource that stays stuck is one difference, and is restarted once', async () => {
  await using it = await setUp({ repair: ['stuck', 'missing'], everyMs: 50, stuckMs: 10 })
  const { shop } = it
  let restarts = 0
  const restarted = Promise.withResolvers<void>()
  using _ = { [Symbol.dispose]: () => restarted.resolve() }
  const restart = async (): Promise<void> => {
    restarts += 1
    await restarted.promise
  }
  Object.assign(shop, { restart })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  shop.resources.set('a', {
    id: 'a',
    desiredId: 't-12',
    fields: { plan: 'team' },
    activity: { lastHeartbeatMs: Date.now() - 60_000 },
  })
  await expect.poll(() => restarts).toBe(1)
  // Sweeps continue during the restart.
  await it.space.record('want/access/t-13').set({ plan: 'team' }).durable
  await expect.poll(() => shop.resources.size).toBe(2)
})

test('[DR7] the third repair requires approval even if it was added without that setting', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 3_600_000 })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await it.space
    .as({ allowReserved: true })
    .record('.skein/seen/access/t-12')
    .set({ externalIds: { shop: 'a' }, baseline: [{ plan: 'team' }] }).durable
  const to = { plan: 'team' }
  const difference = { class: 'different', adapter: 'shop', to, triage: 'drift', confidence: 1, reason: '', since: 0 }
  const states: unknown[] = []
  for (const number of [1, 2, 3]) {
    it.shop.resources.set('a', { id: 'a', desiredId: 't-12', fields: { plan: 'free' } })
    const id = `access:repair/t-12/different/shop/${number}`
    await it.space.tasks.add(id, {
      input: { id: 't-12', class: 'different', adapter: 'shop', number },
      context: { difference, repeats: 0 },
    })
    const task = await it.space.tasks.get(id, { waitMs: 30_000 })
    states.push(task?.escalation?.reason ?? task?.state)
  }
  expect(states).toEqual(['done', 'done', 'approve'])
  await it.space.tasks.decide('access:repair/t-12/different/shop/3', 'yes')
  await expect.poll(() => it.shop.resources.get('a')?.fields).toEqual(to)
})

test('[DR11] tags and ids that cannot be stored do not abort a sweep', async () => {
  await using it = await setUp({ repair: ['extra'], everyMs: 3_600_000 })
  for (const tag of ['', 'x'.repeat(2_000), '\ud800'])
    it.shop.resources.set(tag, { id: `a${tag.length}${tag.codePointAt(0)}`, desiredId: tag, fields: {} })
  it.shop.resources.set('b', { id: 'y'.repeat(2_000), fields: {} })
  it.shop.resources.set('c', { id: 'c', desiredId: 't-12', fields: {} })
  const { differences, failed } = await it.access.plan()
  expect(differences.map((item) => item.class).sort()).toEqual(['extra', 'unowned', 'unowned', 'unowned'])
  expect(failed['shop']).toMatch(/^the id or the fields of a resource are too large/)
})

test('an ambiguous difference is escalated once, and withdrawn when it is gone', async () => {
  await using it = await setUp({ repair: ['unowned', 'duplicate'], everyMs: 100 })
  it.shop.resources.set('a', { id: 'a', fields: {} })
  for (const id of ['b', 'c']) it.shop.resources.set(id, { id, desiredId: 't-1', fields: {} })
  await it.space.record('want/access/t-1').set({}).durable
  const { tasks } = it.space
  const asked = async (state: 'escalated' | 'done' | 'cancelled') =>
    (await tasks.list({ name: 'access:choice', state })).tasks
  await expect.poll(() => asked('escalated')).toHaveLength(2)
  const about = (await asked('escalated')).find(({ id }) => id.includes('unowned'))
  expect(about?.summary).toContain('a in shop has no tag that says to whom it belongs')
  await tasks.decide(about?.id ?? '', 'leave')
  it.shop.resources.delete('c')
  await expect.poll(() => asked('cancelled')).toHaveLength(1)
  expect(await asked('escalated')).toEqual([])
  expect(await asked('done')).toHaveLength(1)
  expect(it.shop.calls).toBe(0)
})

test('the result of a large observation contains only counts', async () => {
  await using it = await setUp({ everyMs: 3_600_000 })
  for (let at = 0; at < 1_500; at++) it.shop.resources.set(`${at}`, { id: `${at}`, fields: { text: 'x'.repeat(200) } })
  await it.space.tasks.add('access:look/now', { input: { request: 'now' } })
  const task = await it.space.tasks.get('access:look/now', { waitMs: 20_000 })
  expect(task).toMatchObject({ state: 'done', result: { resourceCount: 1_500, failed: {}, drift: { unowned: 1_500 } } })
})

test('[DR4] two concurrent observations of the same difference enqueue one repair', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 3_600_000, isIdle: true })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  const plans = [await it.access.plan()]
  await it.space.as({ allowReserved: true }).delete('.skein/seen/access/t-12').durable
  await nextMillisecond()
  plans.push(await it.access.plan())
  expect(new Set(plans.map(({ differences }) => differences[0]?.since)).size).toBe(2)
  await Promise.all(plans.map((plan) => it.access.apply(plan)))
  it.work()
  await expect.poll(() => it.shop.calls).toBe(1)
  expect((await it.space.tasks.list({ name: 'access:repair' })).tasks).toHaveLength(1)
})

test('[DR16] a resource that its provider lists late is not created again', { tags: 'nightly' }, async () => {
  const shop = new MemoryAdapter()
  const settlingMs = 1_000
  let [isSilent, hiddenUntil] = [true, 0]
  const late: ResourceAdapter = {
    visibilityDelayMs: settlingMs,
    async *list() {
      if (Date.now() >= hiddenUntil) yield* shop.list()
    },
    async create(desiredId, fields) {
      const created = await shop.create(desiredId, fields)
      hiddenUntil = Date.now() + settlingMs / 2
      if (isSilent) throw new Error('the connection was closed')
      return created
    },
    update: (found, fields) => shop.update(found, fields),
  }
  await using it = await setUp({ adapters: { late }, repair: ['missing', 'different', 'unlinked'], everyMs: 50 })
  const plans = (): unknown[] => [...shop.resources.values()].map(({ fields }) => fields['plan'])
  await it.access.setDesired('t-12', { plan: 'team' })
  await expect.poll(plans, soon).toEqual(['team'])
  // The outcome of the creation is unknown, and the desired state changes meanwhile.
  isSilent = false
  await it.access.setDesired('t-12', { plan: 'free' })
  await expect.poll(plans, soon).toEqual(['free'])
  await expect.poll(async () => (await it.access.plan()).differences, soon).toEqual([])
  await sleep(2 * settlingMs)
  hiddenUntil = Date.now() + settlingMs / 2
  await expect.poll(() => Date.now()).toBeGreaterThan(hiddenUntil)
  await it.sweptTwice()
  expect(plans()).toEqual(['free'])
  // Now it is really gone.
  shop.resources.clear()
  await expect.poll(plans, soon).toEqual(['free'])
})

/* Failure scenarios from real fleets. Each must end in the desired state or in an escalation. */

const soon = { timeout: 60_000 }
const never = 3_600_000

function resource(
  id: string,
  desiredId: string,
  fields: ObservedResource['fields'],
  more: object = {},
): ObservedResource {
  return { id, desiredId, fields, ...more }
}

test('[DR4] if a worker dies between the effect and its receipt, the next worker finds the effect', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const book: string[] = []
  const refund = createWorker(space).task('refund', {
    key: (order: string) => order,
    run: (order) => ({ id: `re_${book.push(order)}` }),
    once: {
      receipt: ({ id }) => id,
      find: async (order) => (book.includes(order) ? { id: `re_${book.indexOf(order) + 1}` } : undefined),
      visibilityDelayMs: 100,
    },
    leaseMs: 500,
  })
  await refund.add('o-1')
  await space.tasks.next(['refund'])
  book.push('o-1')
  expect((await refund('o-1')).receipt).toBe('re_1')
  expect(book).toEqual(['o-1'])
})

test('[WF3] when step six of a workflow fails permanently, the first five are compensated in reverse order', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const worker = createWorker(node.space('shop'))
  const undone: string[] = []
  const steps = ['entitlement', 'machine', 'mapping', 'dns', 'credential', 'process', 'welcome'].map((name, at) =>
    worker.task(name, {
      key: (tenant: string) => tenant,
      run: () => {
        if (at === 5) throw new Error('no room left')
        return name
      },
      undo: ({ result }) => void undone.push(result),
      attempts: 1,
    }),
  )
  const hire = worker.task('hire', {
    key: (tenant: string) => tenant,
    run: async (tenant, attempt) => {
      for (const step of steps) await attempt.do(step, tenant)
    },
  })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  await hire.add('acme')
  const { tasks } = node.space('shop')
  await expect.poll(async () => (await tasks.get('process/acme'))?.state, soon).toBe('escalated')
  // The workflow stays unfinished until the decision.
  expect((await tasks.get('hire/acme'))?.state).not.toBe('done')
  await tasks.decide('hire/acme', 'drop')
  await expect.poll(() => undone, soon).toEqual(['credential', 'dns', 'mapping', 'machine', 'entitlement'])
  stop.abort()
  await working
})

test('a workflow with a finished, a hung and a delayed step is not reported as done', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const worker = createWorker(space)
  const step = worker.task('step', {
    key: (name: string) => name,
    run: (name) => (name === 'hangs' ? new Promise<string>(() => undefined) : name),
    timeoutMs: 300,
    attempts: 1,
  })
  const order = worker.task('order', {
    key: (id: string) => id,
    run: (_, attempt) =>
      Promise.all([
        attempt.do(step, 'quick'),
        attempt.do(step, 'hangs'),
        attempt.do(step, 'late', { notBefore: new Date(Date.now() + never) }),
      ]),
  })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 4, signal: stop.signal })
  await order.add('9')
  await expect.poll(async () => (await space.tasks.get('step/hangs'))?.state, soon).toBe('escalated')
  expect(await space.tasks.get('order/9')).toMatchObject({ steps: ['step/quick', 'step/hangs', 'step/late'] })
  expect((await space.tasks.get('order/9'))?.state).not.toBe('done')
  stop.abort()
  await working
})

test('a redelivered webhook causes only one observation', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: never })
  it.space.record('want/access/t-1').set({ plan: 'team' })
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
  const event = { input: { id: 't-1', request: 'evt_1' } }
  expect(await it.space.tasks.add('access:look/evt_1', event)).toBe(true)
  expect(await it.space.tasks.add('access:look/evt_1', event)).toBe(false)
  await expect.poll(() => it.shop.resources.get('a')?.fields, soon).toEqual({ plan: 'team' })
  expect(it.shop.calls).toBe(1)
})

test('[DR3] the record follows an out-of-band change to a field for which the provider is the authority', async () => {
  await using it = await setUp({
    authority: { exists: 'want', status: 'shop', plan: 'want' },
    repair: ['different'],
    everyMs: 100,
  })
  await it.access.setDesired('t-1', { plan: 'team', status: 'active' })
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'free', status: 'paused' }))
  await expect.poll(() => it.shop.resources.get('a')?.fields, soon).toEqual({ plan: 'team', status: 'paused' })
  await expect
    .poll(() => it.space.record('want/access/t-1').get().value, soon)
    .toEqual({ plan: 'team', status: 'paused' })
})

test("[DR3] naming one field's authority leaves the record the authority of the others", async () => {
  await using it = await setUp({ authority: { status: 'shop' }, repair: ['different'], everyMs: 100 })
  it.shop.resources.set('a', resource('a', 't-1', { admin: false, status: 'active' }))
  await it.access.setDesired('t-1', { admin: false, status: 'active' })
  await expect
    .poll(() => it.space.record('.skein/seen/access/t-1').get().value, soon)
    .toMatchObject({ baseline: [{ admin: false }] })
  it.shop.resources.set('a', resource('a', 't-1', { admin: true, status: 'paused' }))
  const sides = (): unknown => [it.space.record('want/access/t-1').get().value, it.shop.resources.get('a')?.fields]
  await expect.poll(sides, soon).toEqual(Array(2).fill({ admin: false, status: 'paused' }))
})

test('[DR4] a repair that an earlier attempt or another actor has made is not repeated', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: never, isIdle: true })
  it.space.record('want/access/t-1').set({ plan: 'team' })
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
  const plan = await it.access.plan()
  // The first worker died after its call, or an operator was faster.
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'team' }))
  await it.access.apply(plan)
  it.work()
  const { tasks } = it.space
  await expect
    .poll(async () => (await tasks.list({ name: 'access:repair', state: 'done' })).tasks, soon)
    .toHaveLength(1)
  expect(it.shop.calls).toBe(0)
})

test('concurrent increments on two nodes are both preserved', async () => {
  await using ann = await openNode({ memory: true, agent: 'ann', listen: 'ws://127.0.0.1:0' })
  await using bob = await openNode({ memory: true, agent: 'bob', join: ann.status().addresses })
  ann.space('shop').counter('points').incr(10)
  bob.space('shop').counter('points').incr(5)
  await expect
    .poll(() => [ann, bob].map((node) => node.space('shop').counter('points').get().value), soon)
    .toEqual([15, 15])
})

test('[DR5] a provider that is down is treated as neither empty nor drifted', async () => {
  await using it = await setUp({ repair: ['missing', 'extra', 'different'], everyMs: 50 })
  it.shop.isDown = true
  it.space.record('want/access/t-1').set({ plan: 'team' })
  const { failed, differences } = await it.access.plan()
  expect([failed, differences]).toEqual([{ shop: 'it is down' }, []])
  await it.sweptTwice()
  expect(it.shop.calls).toBe(0)
  it.shop.isDown = false
  await expect.poll(() => it.shop.resources.size, soon).toBe(1)
})

test('[DR3] only the adapters that differ are repaired', async () => {
  const adapters = { a: new MemoryAdapter(), b: new MemoryAdapter(), c: new MemoryAdapter() }
  await using it = await setUp({ adapters, repair: ['missing', 'different'], everyMs: 100 })
  adapters.a.resources.set('1', resource('1', 't-1', { plan: 'team', size: 2 }))
  adapters.b.resources.set('1', resource('1', 't-1', { plan: 'team', size: 1 }))
  await it.access.setDesired('t-1', { plan: 'team', size: 2 })
  const shown = (): unknown[] => Object.values(adapters).map(({ resources }) => [...resources.values()][0]?.fields)
  await expect.poll(shown, soon).toEqual([1, 2, 3].map(() => ({ plan: 'team', size: 2 })))
  expect(Object.values(adapters).map(({ calls }) => calls)).toEqual([0, 1, 1])
})

test('[DR9] an agent in a long tool call is reported, and only an idle stuck one is restarted', async () => {
  await using it = await setUp({ repair: ['stuck'], everyMs: never, stuckMs: 1_000 })
  const quiet = { lastHeartbeatMs: 0, lastProgressMs: 0 }
  it.space.record('want/access/busy').set({ up: true })
  it.space.record('want/access/stuck').set({ up: true })
  it.shop.resources.set('1', resource('1', 'busy', { up: true }, { activity: { ...quiet, isBusy: true } }))
  it.shop.resources.set('2', resource('2', 'stuck', { up: true }, { activity: quiet }))
  const { differences } = await it.access.plan()
  const stuck = differences.filter((item) => item.class === 'stuck').map(({ id, plannedAction }) => [id, plannedAction])
  expect(new Map(stuck as [string, unknown][])).toEqual(
    new Map([
      ['busy', undefined],
      ['stuck', 'restart'],
    ]),
  )
})

test('[DR8] a repair that the independent verification does not confirm is escalated', async () => {
  await using it = await setUp({ repair: ['extra'], everyMs: 100, verify: async () => false })
  it.shop.resources.set('a', resource('a', 't-1', {}, { createdMs: 0 }))
  const { tasks } = it.space
  const asking = async (): Promise<number> =>
    (await tasks.list({ name: 'access:repair', state: 'escalated' })).tasks.length
  await expect.poll(asking, soon).toBe(1)
  expect(it.shop.resources.size).toBe(1)
})

test('[DR7] the third repair of one resource and class within a day requires approval', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 50 })
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'team' }))
  await it.access.setDesired('t-1', { plan: 'team' })
  await it.access.plan()
  for (let round = 1; round <= 2; round++) {
    it.shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
    await expect.poll(() => it.shop.resources.get('a')?.fields, soon).toEqual({ plan: 'team' })
    await expect
      .poll(
        async () => (await it.access.plan()).differences.filter(({ plannedAction }) => plannedAction === 'update'),
        soon,
      )
      .toEqual([])
  }
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
  const { tasks } = it.space
  const asking = async (): Promise<unknown> =>
    (await tasks.list({ name: 'access:repair', state: 'escalated' })).tasks[0]?.escalation?.reason
  await expect.poll(asking, soon).toBe('approve')
  // The approval is withdrawn once the resource converges, and requested again for the next difference.
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'team' }))
  await expect.poll(asking, soon).toBeUndefined()
  it.shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
  await expect.poll(asking, soon).toBe('approve')
  expect(it.shop.calls).toBe(2)
})

test('[DR6] the repair limit also applies across many single-resource observations', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 3_600_000 })
  const { tasks } = it.space
  await expect.poll(() => it.space.record('.skein/seen/access').get().exists).toBe(true)
  for (let at = 0; at < 30; at++) {
    it.space.record(`want/access/t-${at}`).set({ plan: 'team' })
    await tasks.add(`access:look/${at}`, { input: { request: `${at}`, id: `t-${at}` } })
  }
  for (let at = 0; at < 30; at++) await tasks.get(`access:look/${at}`, { waitMs: 30_000 })
  await tasks.add('access:look/all', { input: { request: 'all' } })
  const asking = async () => (await tasks.list({ name: 'access:choice', state: 'escalated' })).tasks[0]?.summary
  await expect.poll(asking, soon).toMatch(/^[12]\d of 30 resources/)
  expect(it.shop.calls).toBeLessThanOrEqual(20)
})

test('[DR8] a model that approves everything cannot cause a repair that verification rejects', async () => {
  const question = {
    rule: 'question',
    name: 'repairs',
    prefix: '.skein/task/access:repair/',
    reason: 'approve',
  } as const
  const accept = { name: 'the model decides', resolution: 'accept', resolver: 'model', rules: ['repairs'] } as const
  await using node = await openNode({
    memory: true,
    agent: 'ann',
    conflicts: { resolvers: { model: () => ({ choice: { kind: 'write', value: 'yes' }, confidence: 1 }) } },
  })
  const space = node.space('cloud', defineSpace({ version: 1, rules: [question], policies: [accept] }))
  const shop = new MemoryAdapter()
  const worker = createWorker(space)
  const verify = async (): Promise<boolean> => shop.calls < 2
  const access = worker.reconciler('access', {
    adapters: { shop },
    repair: ['different'],
    verify,
    graceMs: 0,
    everyMs: 50,
  })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  await access.setDesired('t-1', { plan: 'team' })
  for (let round = 1; round <= 3; round++) {
    shop.resources.set('a', resource('a', 't-1', { plan: 'free' }))
    if (round === 3) break
    await expect.poll(() => shop.resources.get('a')?.fields, soon).toEqual({ plan: 'team' })
    await expect
      .poll(
        async () => (await access.plan()).differences.filter(({ plannedAction }) => plannedAction === 'update'),
        soon,
      )
      .toEqual([])
  }
  const asking = async (): Promise<unknown> =>
    (await space.tasks.list({ name: 'access:repair', state: 'escalated' })).tasks[0]?.escalation?.reason
  await expect.poll(asking, soon).toBe('unknown')
  expect(shop.calls).toBe(2)
  stop.abort()
  await working
})

test('sweeps continue after their workers have been killed many times', async () => {
  await using it = await setUp({ everyMs: 3_600_000 })
  const { tasks } = it.space
  const sweep = 'access:sweep/all'
  await expect.poll(async () => (await tasks.get(sweep))?.attempts[0]?.end).toBe('later')
  const killed = { start: [{ by: 'ann', at: 1, leaseMs: 30_000 }], lost: true }
  const attempts = Object.fromEntries(Array.from({ length: 50 }, (_, at) => [`${at + 2}-a`, killed]))
  await it.space.as({ allowReserved: true }).record(`.skein/task/${sweep}`).set({ attempts }).durable
  expect((await tasks.get(sweep))?.state).toBe('waiting')
})

test.each([
  [[], 'free', { did: 'nothing' }],
  [['different'], 'team', { did: 'update' }],
] as const)(
  '[DR4] a repair task added by another client does only what a sweep would, with repair: %j',
  async (repair, plan, result) => {
    await using it = await setUp({ repair, everyMs: 3_600_000, isIdle: true })
    it.shop.resources.set('a', { id: 'a', desiredId: 't-12', fields: { plan: 'free' } })
    await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
    await it.space
      .as({ allowReserved: true })
      .record('.skein/seen/access/t-12')
      .set({ externalIds: { shop: 'a' } }).durable
    const forged = { class: 'different', adapter: 'shop', plannedAction: 'remove', to: { plan: 'team' } }
    const difference = { ...forged, triage: 'drift', confidence: 1, reason: '', since: 0 }
    const id = 'access:repair/t-12/different/shop/1'
    await it.space.tasks.add(id, {
      input: { id: 't-12', class: 'different', adapter: 'shop', number: 1 },
      context: { difference, repeats: 0 },
    })
    it.work()
    expect(await it.space.tasks.get(id, { waitMs: 30_000 })).toMatchObject({ state: 'done', result })
    expect(it.shop.resources.get('a')?.fields).toEqual({ plan })
  },
)

test('[DR15] approved repairs bypass the repair limit, and a skipped resource is not repaired', async () => {
  await using it = await setUp({
    repair: ['missing'],
    everyMs: 3_600_000,
    decide: (id) => (id === 't-0' ? { skip: 'ann has paused it' } : 'approved'),
  })
  it.space.transact((tx) => {
    for (let at = 0; at < 30; at++) tx.record(`want/access/t-${at}`).set({ plan: 'team' })
  })
  await expect.poll(() => it.shop.calls, soon).toBe(29)
  const { differences } = await it.access.plan()
  expect(differences.find(({ id }) => id === 't-0')?.skipReason).toBe('ann has paused it')
  expect((await it.space.tasks.list({ name: 'access:choice' })).tasks).toEqual([])
})

test('host-local resources are observed without tasks, and a lost one is recreated promptly', async () => {
  await using it = await setUp({ repair: ['missing'], hostStartedMs: 0, everyMs: never })
  using observe = vi.spyOn(ResourceStore.prototype, 'observe')
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await expect.poll(() => it.shop.resources.size, soon).toBe(1)
  // The observation that follows the repair must not be the one that finds the loss.
  const observations = () => observe.mock.settledResults.filter((_, at) => observe.mock.calls[at]?.[0] === 't-12')
  const isFound = () =>
    observations().some((each) => each.type === 'fulfilled' && each.value.resources.get('t-12')?.found.has('shop'))
  await expect.poll(isFound, soon).toBe(true)
  it.shop.resources.clear()
  await expect.poll(() => it.shop.resources.size, soon).toBe(1)
  expect((await it.space.tasks.list({ name: 'access:look' })).tasks).toEqual([])
})

test('[DR6] a host that has lost all its resources recreates them without an escalation', async () => {
  await using it = await setUp({ repair: ['missing'], hostStartedMs: 0, everyMs: 500 })
  desireMany(it, 0)
  await expect.poll(() => it.shop.resources.size, soon).toBe(30)
  it.shop.resources.clear()
  await expect.poll(() => it.shop.resources.size, soon).toBe(30)
  expect((await it.space.tasks.list({ state: 'escalated' })).tasks).toEqual([])
})

test('a temporary clock jump does not block repairs', async () => {
  const now = Date.now.bind(Date)
  const clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + 3 * 3_600_000)
  try {
    await using it = await setUp({ repair: ['missing'], graceMs: 2_000, everyMs: 100 })
    await it.space.record('want/access/t-1').set({ plan: 'team' }).durable
    await expect.poll(() => it.space.has('.skein/seen/access/t-1', 'record'), soon).toBe(true)
    clock.mockRestore()
    await expect.poll(() => it.shop.calls, soon).toBe(1)
  } finally {
    clock.mockRestore()
  }
})

test('an observation that cannot be recorded fails, so that no repair goes unreported', async () => {
  await using it = await setUp({ everyMs: never })
  it.space.as({ allowReserved: true }).counter('.skein/seen/access').incr()
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await expect(it.access.plan()).rejects.toThrow('.skein/seen/access')
})
