import type { Fields } from '../../src/base/value.ts'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { Found } from '../../src/tasks/drift/difference.ts'
import { defineSpace } from '../../src/node/api/define-space.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { openNode } from '../../src/node/open/open.ts'
import { openWorld, type ReconcilerOptions, type System } from './index.ts'

/** A system that keeps its things in memory. */
class Store implements System {
  readonly things = new Map<string, Found>()
  readonly findAfterMs = 0
  isDown = false
  calls = 0

  async *list(): AsyncGenerator<Found> {
    if (this.isDown) throw new Error('it is down')
    yield* this.things.values()
  }

  async create(of: string, fields: Fields): Promise<Found> {
    this.calls += 1
    const made = { id: `t${this.calls}`, of, fields }
    this.things.set(made.id, made)
    return made
  }

  async update(found: Found, fields: Fields): Promise<void> {
    this.calls += 1
    this.things.set(found.id, { ...found, fields: { ...found.fields, ...fields } })
  }

  async remove({ id }: Found): Promise<void> {
    this.calls += 1
    this.things.delete(id)
  }
}

/** A reconciler at work. `shop` is its only system, unless others are given. With `isIdle`, it looks and repairs only from `work` on. */
async function setUp({ isIdle = false, ...options }: Partial<ReconcilerOptions> & { readonly isIdle?: boolean }) {
  const node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('cloud')
  const shop = new Store()
  const world = openWorld(space)
  const access = world.reconciler('access', { systems: { shop }, graceMs: 0, ...options })
  const stop = new AbortController()
  let working: Promise<unknown> | undefined
  const work = (): void => void (working = world.work({ atOnce: 2, signal: stop.signal }))
  if (!isIdle) work()
  return {
    node,
    space,
    shop,
    access,
    work,
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
      await node.close()
    },
  }
}
test('[DR1] a thing that is wanted is made, changed outside, and put back', async () => {
  await using it = await setUp({ repair: ['missing', 'different', 'extra'], everyMs: 100 })
  await it.access.want('t-12', { plan: 'team' })
  await expect.poll(() => [...it.shop.things.values()]).toMatchObject([{ of: 't-12', fields: { plan: 'team' } }])
  const [made] = it.shop.things.values()
  it.shop.things.set(made?.id ?? '', { ...(made as Found), fields: { plan: 'free' } })
  await expect.poll(() => it.shop.things.get(made?.id ?? '')?.fields).toEqual({ plan: 'team' })
  await it.access.unwant('t-12')
  await expect.poll(() => it.shop.things.size).toBe(0)
  expect(it.shop.calls).toBe(3)
})

test('[DR2] a plan changes nothing, says why, and a thing without an owner is left alone', async () => {
  await using it = await setUp({ authority: { exists: 'want', plan: 'want' }, everyMs: 3_600_000 })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  it.shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'free' } })
  it.shop.things.set('b', { id: 'b', fields: {} })
  it.shop.things.set('c', { id: 'c', of: 't-13', fields: {} })
  await it.space.record('seen/access/t-14').set({ links: { shop: 'd' } }).durable
  it.shop.things.set('d', { id: 'd', fields: {} }) // it was made for t-14, and has lost its tag
  const { differences, looked } = await it.access.plan()
  expect(looked).toBe(4)
  const told = differences.map(({ id, class: kind, would }) => `${id} ${kind} ${would ?? 'nothing'}`)
  expect(told.sort()).toEqual([
    'shop:b unowned nothing',
    't-12 different update',
    't-12 unlinked link',
    't-13 extra remove',
    't-14 unowned nothing',
  ])
  expect(it.shop.calls).toBe(0)
})

const wantMany = ({ space }: { readonly space: SpaceHandle }, from: number): void =>
  void space.transact((tx) => {
    for (let at = from; at < from + 30; at++) tx.record(`want/access/t-${at}`).set({ plan: 'team' })
  })

test('[DR6] an empty answer asks a person before it makes a whole fleet again', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  wantMany(it, 0)
  const asking = async () => (await it.space.tasks.list({ name: 'access:choice', state: 'asking' })).tasks
  await expect.poll(async () => (await asking())[0]?.says, soon).toContain('30 of 30 things are like this: t-0, t-1,')
  const [question] = await asking()
  expect(question?.question?.answers).toMatchObject([
    { answer: 'repair', effect: expect.stringMatching(/^Creates t-0, t-1, .* and 20 more in shop\.$/) as string },
    { answer: 'leave' },
  ])
  // Every place that shows one of them names the question.
  await expect
    .poll(async () => new Set((await it.access.plan()).differences.map((one) => one.question)), soon)
    .toEqual(new Set([question?.id]))
  expect(it.shop.calls).toBe(0)
  await it.space.tasks.answer(question?.id ?? '', 'repair')
  await expect.poll(() => it.shop.calls, soon).toBe(30)
})

test('[DR6] after the answer `leave`, the same things are not asked about again, and others are', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  const asking = async () => (await it.space.tasks.list({ name: 'access:choice', state: 'asking' })).tasks
  wantMany(it, 10)
  await expect.poll(asking, soon).toHaveLength(1)
  await it.space.tasks.answer((await asking())[0]?.id ?? '', 'leave')
  wantMany(it, 40)
  await expect.poll(async () => (await asking())[0]?.says, soon).toContain('30 of 60 things are like this: t-40,')
  expect(it.shop.calls).toBe(0)
})

test('[DR6] a question about many things ends when they are back, and one of version 0.2 ends at once', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 100 })
  const { tasks } = it.space
  await tasks.add('access:limit/1', { input: { number: 1 }, ask: { question: 'How many may be changed?' } })
  await expect.poll(async () => (await tasks.get('access:limit/1'))?.state, soon).toBe('dropped')
  await tasks.add('access:brake/1', { input: { number: 1 } })
  await expect.poll(async () => (await tasks.get('access:brake/1'))?.state, soon).toBe('done')
  wantMany(it, 0)
  const asking = async () => (await tasks.list({ name: 'access:choice', state: 'asking' })).tasks
  await expect.poll(asking, soon).toHaveLength(1)
  for (let at = 0; at < 30; at++) it.shop.things.set(`${at}`, thing(`${at}`, `t-${at}`, { plan: 'team' }))
  await expect.poll(asking, soon).toEqual([])
  expect(it.shop.calls).toBe(0)
})

test('[DR5] while a system cannot be asked, its differences stay on record, and nothing is done about them', async () => {
  await using it = await setUp({ repair: ['different', 'extra'], everyMs: 3_600_000, isIdle: true })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  it.shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'free' } })
  await it.access.plan()
  it.shop.isDown = true
  const { differences, failed } = await it.access.plan()
  expect(failed).toEqual({ shop: 'it is down' })
  expect(differences).toMatchObject([
    { class: 'unlinked' },
    { class: 'different', confidence: 0.3, leftAlone: 'the evidence is not good enough' },
  ])
  it.shop.isDown = false
  expect((await it.access.plan()).differences).toMatchObject([
    { class: 'unlinked' },
    { class: 'different', confidence: 1 },
  ])
  it.shop.things.delete('a')
  expect((await it.access.plan()).differences).toMatchObject([{ class: 'missing' }])
})

test('[DR7] a repair that does not help is repeated, and the third one asks', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 50 })
  const { shop } = it
  shop.update = async () => void (shop.calls += 1)
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'free' } })
  const states = async () => (await it.space.tasks.list({ name: 'access:repair' })).tasks.map(({ state }) => state)
  await expect.poll(states).toEqual(['done', 'done', 'asking'])
  await sleep(200)
  expect([await states(), shop.calls]).toEqual([['done', 'done', 'asking'], 2])
})

test('[DR9] something that stays stuck is one difference, and is restarted once', async () => {
  await using it = await setUp({ repair: ['stuck', 'missing'], everyMs: 50, stuckMs: 10 })
  const { shop } = it
  let restarts = 0
  const restart = async (): Promise<void> => {
    restarts += 1
    await sleep(500)
  }
  Object.assign(shop, { restart })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'team' }, activity: { seenMs: Date.now() - 60_000 } })
  await expect.poll(() => restarts).toBe(1)
  // Later sweeps go on meanwhile.
  await it.space.record('want/access/t-13').set({ plan: 'team' }).durable
  await expect.poll(() => shop.things.size).toBe(2)
})

test('[DR7] the third repair asks, although it was added without an approval', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 3_600_000 })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await it.space.record('seen/access/t-12').set({ links: { shop: 'a' } }).durable
  const to = { plan: 'team' }
  const difference = { class: 'different', system: 'shop', to, triage: 'drift', confidence: 1, why: '', since: 0 }
  const states: unknown[] = []
  for (const number of [1, 2, 3]) {
    it.shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'free' } })
    const id = `access:repair/t-12/different/shop/${number}`
    await it.space.tasks.add(id, { input: { id: 't-12', difference, number, repeats: 0 } })
    const task = await it.space.tasks.get(id, { waitMs: 30_000 })
    states.push(task?.question?.why ?? task?.state)
  }
  expect(states).toEqual(['done', 'done', 'approve'])
  await it.space.tasks.answer('access:repair/t-12/different/shop/3', 'yes')
  await expect.poll(() => it.shop.things.get('a')?.fields).toEqual(to)
})

test('[DR11] tags and names that nobody can store do not stop a sweep', async () => {
  await using it = await setUp({ repair: ['extra'], everyMs: 3_600_000 })
  for (const tag of ['', 'x'.repeat(2_000), '\ud800'])
    it.shop.things.set(tag, { id: `a${tag.length}${tag.codePointAt(0)}`, of: tag, fields: {} })
  it.shop.things.set('b', { id: 'y'.repeat(2_000), fields: {} })
  it.shop.things.set('c', { id: 'c', of: 't-12', fields: {} })
  const { differences, failed } = await it.access.plan()
  expect(differences.map((one) => one.class).sort()).toEqual(['extra', 'unowned', 'unowned', 'unowned'])
  expect(failed['shop']).toMatch(/name/)
})

test('a person is asked once about what no program can know, and not any more when it has gone', async () => {
  await using it = await setUp({ repair: ['unowned', 'duplicate'], everyMs: 100 })
  it.shop.things.set('a', { id: 'a', fields: {} })
  for (const id of ['b', 'c']) it.shop.things.set(id, { id, of: 't-1', fields: {} })
  await it.space.record('want/access/t-1').set({}).durable
  const { tasks } = it.space
  const asked = async (state: 'asking' | 'done' | 'dropped') =>
    (await tasks.list({ name: 'access:choice', state })).tasks
  await expect.poll(() => asked('asking')).toHaveLength(2)
  const about = (await asked('asking')).find(({ id }) => id.includes('unowned'))
  expect(about?.says).toContain('a in shop has no tag that says to whom it belongs')
  await tasks.answer(about?.id ?? '', 'leave')
  it.shop.things.delete('c')
  await expect.poll(() => asked('dropped')).toHaveLength(1)
  expect(await asked('asking')).toEqual([])
  expect(await asked('done')).toHaveLength(1)
  expect(it.shop.calls).toBe(0)
})

test('a look at very many things tells how many differ', async () => {
  await using it = await setUp({ everyMs: 3_600_000 })
  for (let at = 0; at < 1_500; at++) it.shop.things.set(`${at}`, { id: `${at}`, fields: { text: 'x'.repeat(200) } })
  await it.space.tasks.add('access:look/now', { input: { request: 'now' } })
  const task = await it.space.tasks.get('access:look/now', { waitMs: 20_000 })
  expect(task).toMatchObject({ state: 'done', result: { looked: 1_500, failed: {}, drift: { unowned: 1_500 } } })
})

test('[DR4] two looks that find the same difference at once ask for one repair', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 3_600_000, isIdle: true })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  const plans = [await it.access.plan()]
  await it.space.delete('seen/access/t-12').durable
  await sleep(2)
  plans.push(await it.access.plan())
  expect(new Set(plans.map(({ differences }) => differences[0]?.since)).size).toBe(2)
  await Promise.all(plans.map((plan) => it.access.apply(plan)))
  it.work()
  await expect.poll(() => it.shop.calls).toBe(1)
  expect((await it.space.tasks.list({ name: 'access:repair' })).tasks).toHaveLength(1)
})

test('[DR16] a thing that its provider has made and shows late is not made again', async () => {
  const shop = new Store()
  const settlingMs = 1_000
  let [isSilent, hiddenUntil] = [true, 0]
  const late: System = {
    findAfterMs: settlingMs,
    async *list() {
      if (Date.now() >= hiddenUntil) yield* shop.list()
    },
    async create(of, fields) {
      const made = await shop.create(of, fields)
      hiddenUntil = Date.now() + settlingMs / 2
      if (isSilent) throw new Error('the connection was closed')
      return made
    },
    update: (found, fields) => shop.update(found, fields),
  }
  await using it = await setUp({ systems: { late }, repair: ['missing', 'different', 'unlinked'], everyMs: 50 })
  const plans = (): unknown[] => [...shop.things.values()].map(({ fields }) => fields['plan'])
  await it.access.want('t-12', { plan: 'team' })
  await expect.poll(plans, soon).toEqual(['team'])
  // The program does not know whether the thing was made, and something else is wanted by now.
  isSilent = false
  await it.access.want('t-12', { plan: 'free' })
  await expect.poll(plans, soon).toEqual(['free'])
  await expect.poll(async () => (await it.access.plan()).differences, soon).toEqual([])
  await sleep(2 * settlingMs)
  hiddenUntil = Date.now() + settlingMs / 2
  await sleep(settlingMs)
  expect(plans()).toEqual(['free'])
  // It has really gone.
  shop.things.clear()
  await expect.poll(plans, soon).toEqual(['free'])
})

/* What goes wrong between systems in real fleets. Each story ends with the world as it should be, or with a question. */

const soon = { timeout: 60_000 }
const never = 3_600_000

function thing(id: string, of: string, fields: Found['fields'], more: object = {}): Found {
  return { id, of, fields, ...more }
}

test('[DR4] the provider acted, the worker died before the receipt, and the next one finds what was done', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const book: string[] = []
  const refund = openWorld(space).task('refund', {
    key: (order: string) => order,
    run: (order) => ({ id: `re_${book.push(order)}` }),
    once: {
      receipt: ({ id }) => id,
      find: async (order) => (book.includes(order) ? { id: `re_${book.indexOf(order) + 1}` } : undefined),
      findAfterMs: 100,
    },
    leaseMs: 500,
  })
  await refund.add('o-1')
  await space.tasks.next(['refund'])
  book.push('o-1')
  expect((await refund('o-1')).receipt).toBe('re_1')
  expect(book).toEqual(['o-1'])
})

test('[WF3] step six of a chain fails for good, and the five before it are taken back in reverse', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const world = openWorld(node.space('shop'))
  const undone: string[] = []
  const steps = ['entitlement', 'machine', 'mapping', 'dns', 'credential', 'process', 'welcome'].map((name, at) =>
    world.task(name, {
      key: (tenant: string) => tenant,
      run: () => {
        if (at === 5) throw new Error('no room left')
        return name
      },
      undo: ({ result }) => void undone.push(result),
      attempts: 1,
    }),
  )
  const hire = world.task('hire', {
    key: (tenant: string) => tenant,
    run: async (tenant, attempt) => {
      for (const step of steps) await attempt.do(step, tenant)
    },
  })
  const stop = new AbortController()
  const working = world.work({ atOnce: 2, signal: stop.signal })
  await hire.add('acme')
  const { tasks } = node.space('shop')
  await expect.poll(async () => (await tasks.get('process/acme'))?.state, soon).toBe('asking')
  // The workflow waits for the decision, and shows that it is not done.
  expect((await tasks.get('hire/acme'))?.state).not.toBe('done')
  await tasks.answer('hire/acme', 'drop')
  await expect.poll(() => undone, soon).toEqual(['credential', 'dns', 'mapping', 'machine', 'entitlement'])
  stop.abort()
  await working
})

test('one step is done, one hangs and one is late, and nobody is told that all is complete', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const space = node.space('shop')
  const world = openWorld(space)
  const step = world.task('step', {
    key: (name: string) => name,
    run: (name) => (name === 'hangs' ? new Promise<string>(() => undefined) : name),
    timeoutMs: 300,
    attempts: 1,
  })
  const order = world.task('order', {
    key: (id: string) => id,
    run: (_, attempt) =>
      Promise.all([
        attempt.do(step, 'quick'),
        attempt.do(step, 'hangs'),
        attempt.do(step, 'late', { notBefore: new Date(Date.now() + never) }),
      ]),
  })
  const stop = new AbortController()
  const working = world.work({ atOnce: 4, signal: stop.signal })
  await order.add('9')
  await expect.poll(async () => (await space.tasks.get('step/hangs'))?.state, soon).toBe('asking')
  expect(await space.tasks.get('order/9')).toMatchObject({ steps: ['step/quick', 'step/hangs', 'step/late'] })
  expect((await space.tasks.get('order/9'))?.state).not.toBe('done')
  stop.abort()
  await working
})

test('a webhook comes twice, late or never, and the thing is looked at once, or by the next sweep', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: never })
  it.space.record('want/access/t-1').set({ plan: 'team' })
  it.shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
  const event = { input: { id: 't-1', request: 'evt_1' } }
  expect(await it.space.tasks.add('access:look/evt_1', event)).toBe(true)
  expect(await it.space.tasks.add('access:look/evt_1', event)).toBe(false)
  await expect.poll(() => it.shop.things.get('a')?.fields, soon).toEqual({ plan: 'team' })
  expect(it.shop.calls).toBe(1)
})

test('[DR3] a person edits a system directly; where that system is the authority, the record follows', async () => {
  await using it = await setUp({
    authority: { exists: 'want', status: 'shop', plan: 'want' },
    repair: ['different'],
    everyMs: 100,
  })
  await it.access.want('t-1', { plan: 'team', status: 'active' })
  it.shop.things.set('a', thing('a', 't-1', { plan: 'free', status: 'paused' }))
  await expect.poll(() => it.shop.things.get('a')?.fields, soon).toEqual({ plan: 'team', status: 'paused' })
  await expect
    .poll(() => it.space.record('want/access/t-1').get().value, soon)
    .toEqual({ plan: 'team', status: 'paused' })
})

test('[DR3] three systems disagree, nobody is the authority, and nothing is changed', async () => {
  const [stripe, shop] = [new Store(), new Store()]
  await using it = await setUp({
    systems: { stripe, shop },
    authority: { exists: 'want' },
    repair: ['different'],
    everyMs: never,
  })
  it.space.record('want/access/t-1').set({ status: 'trial' })
  stripe.things.set('a', thing('a', 't-1', { status: 'active' }))
  shop.things.set('b', thing('b', 't-1', { status: 'canceled' }))
  const { differences } = await it.access.plan()
  const unclear = differences.find((one) => one.class === 'unclear')
  expect(unclear).toMatchObject({ triage: 'danger', confidence: 0.3 })
  expect(unclear?.why).toContain('status')
  expect([stripe.calls, shop.calls]).toEqual([0, 0])
})

test('[DR4] a repair that was begun before, or that somebody else has made, is not made again', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: never, isIdle: true })
  it.space.record('want/access/t-1').set({ plan: 'team' })
  it.shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
  const plan = await it.access.plan()
  // The first reconciler died after its call, or a person was faster.
  it.shop.things.set('a', thing('a', 't-1', { plan: 'team' }))
  await it.access.apply(plan)
  it.work()
  const { tasks } = it.space
  await expect
    .poll(async () => (await tasks.list({ name: 'access:repair', state: 'done' })).tasks, soon)
    .toHaveLength(1)
  expect(it.shop.calls).toBe(0)
})

test('two agents count at the same time on two nodes, and nothing is lost', async () => {
  await using ann = await openNode({ memory: true, agent: 'ann', listen: 'ws://127.0.0.1:0' })
  await using bob = await openNode({ memory: true, agent: 'bob', join: ann.status().addresses })
  ann.space('shop').counter('points').incr(10)
  bob.space('shop').counter('points').incr(5)
  await expect
    .poll(() => [ann, bob].map((node) => node.space('shop').counter('points').get().value), soon)
    .toEqual([15, 15])
})

test('[DR5] a provider that is down looks neither empty nor wrong', async () => {
  await using it = await setUp({ repair: ['missing', 'extra', 'different'], everyMs: 50 })
  it.shop.isDown = true
  it.space.record('want/access/t-1').set({ plan: 'team' })
  const { failed, differences } = await it.access.plan()
  expect([failed, differences]).toEqual([{ shop: 'it is down' }, []])
  await sleep(300)
  expect(it.shop.calls).toBe(0)
  it.shop.isDown = false
  await expect.poll(() => it.shop.things.size, soon).toBe(1)
})

test('[DR3] one system is up to date, one partly and one not at all, and only what differs is changed', async () => {
  const systems = { a: new Store(), b: new Store(), c: new Store() }
  await using it = await setUp({ systems, repair: ['missing', 'different'], everyMs: 100 })
  systems.a.things.set('1', thing('1', 't-1', { plan: 'team', size: 2 }))
  systems.b.things.set('1', thing('1', 't-1', { plan: 'team', size: 1 }))
  await it.access.want('t-1', { plan: 'team', size: 2 })
  const shown = (): unknown[] => Object.values(systems).map(({ things }) => [...things.values()][0]?.fields)
  await expect.poll(shown, soon).toEqual([1, 2, 3].map(() => ({ plan: 'team', size: 2 })))
  expect(Object.values(systems).map(({ calls }) => calls)).toEqual([0, 1, 1])
})

test('[DR9] an agent in a long call of a tool is not restarted; one that is stuck is reported', async () => {
  await using it = await setUp({ repair: ['stuck'], everyMs: never, stuckMs: 1_000 })
  const quiet = { seenMs: 0, movedMs: 0 }
  it.space.record('want/access/busy').set({ up: true })
  it.space.record('want/access/stuck').set({ up: true })
  it.shop.things.set('1', thing('1', 'busy', { up: true }, { activity: { ...quiet, isBusy: true } }))
  it.shop.things.set('2', thing('2', 'stuck', { up: true }, { activity: quiet }))
  const { differences } = await it.access.plan()
  const stuck = differences.filter((one) => one.class === 'stuck').map(({ id, would }) => [id, would])
  expect(new Map(stuck as [string, unknown][])).toEqual(
    new Map([
      ['busy', undefined],
      ['stuck', 'restart'],
    ]),
  )
})

test('[DR8] a tool reports something wrong, the second look does not agree, and a person is asked', async () => {
  await using it = await setUp({ repair: ['extra'], everyMs: 100, verify: async () => false })
  it.shop.things.set('a', thing('a', 't-1', {}, { bornMs: 0 }))
  const { tasks } = it.space
  const asking = async (): Promise<number> =>
    (await tasks.list({ name: 'access:repair', state: 'asking' })).tasks.length
  await expect.poll(asking, soon).toBe(1)
  expect(it.shop.things.size).toBe(1)
})

test('[DR7] the third repair of the same kind on one thing in a day asks, because repeating it hides the cause', async () => {
  await using it = await setUp({ repair: ['different'], everyMs: 50 })
  await it.access.want('t-1', { plan: 'team' })
  for (let round = 1; round <= 2; round++) {
    it.shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
    await expect.poll(() => it.shop.things.get('a')?.fields, soon).toEqual({ plan: 'team' })
    await expect
      .poll(async () => (await it.access.plan()).differences.filter(({ would }) => would === 'update'), soon)
      .toEqual([])
  }
  it.shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
  const { tasks } = it.space
  const asking = async (): Promise<unknown> =>
    (await tasks.list({ name: 'access:repair', state: 'asking' })).tasks[0]?.question?.why
  await expect.poll(asking, soon).toBe('approve')
  // Nobody has to answer after the thing is as wanted again. The next difference asks again.
  it.shop.things.set('a', thing('a', 't-1', { plan: 'team' }))
  await expect.poll(asking, soon).toBeUndefined()
  it.shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
  await expect.poll(asking, soon).toBe('approve')
  expect(it.shop.calls).toBe(2)
})

test('[DR6] many looks at single things do not make a whole fleet again either', async () => {
  await using it = await setUp({ repair: ['missing'], everyMs: 3_600_000 })
  const { tasks } = it.space
  await expect.poll(() => it.space.record('seen/access').get().exists).toBe(true)
  for (let at = 0; at < 30; at++) {
    it.space.record(`want/access/t-${at}`).set({ plan: 'team' })
    await tasks.add(`access:look/${at}`, { input: { request: `${at}`, id: `t-${at}` } })
  }
  for (let at = 0; at < 30; at++) await tasks.get(`access:look/${at}`, { waitMs: 30_000 })
  await tasks.add('access:look/all', { input: { request: 'all' } })
  const asking = async () => (await tasks.list({ name: 'access:choice', state: 'asking' })).tasks[0]?.says
  await expect.poll(asking, soon).toMatch(/^[12]\d of 30 things/)
  expect(it.shop.calls).toBeLessThanOrEqual(20)
})

test('[DR8] a model that always agrees causes no repair that the second look does not confirm', async () => {
  const question = { rule: 'question', name: 'repairs', prefix: 'task/access:repair/', why: 'approve' } as const
  const accept = { name: 'the model decides', settle: 'accept', resolver: 'model', rules: ['repairs'] } as const
  await using node = await openNode({
    memory: true,
    agent: 'ann',
    conflicts: { resolvers: { model: () => ({ choice: { kind: 'write', value: 'yes' }, confidence: 1 }) } },
  })
  const space = node.space('cloud', defineSpace({ version: 1, rules: [question], policies: [accept] }))
  const shop = new Store()
  const world = openWorld(space)
  const verify = async (): Promise<boolean> => shop.calls < 2
  const access = world.reconciler('access', {
    systems: { shop },
    repair: ['different'],
    verify,
    graceMs: 0,
    everyMs: 50,
  })
  const stop = new AbortController()
  const working = world.work({ atOnce: 2, signal: stop.signal })
  await access.want('t-1', { plan: 'team' })
  for (let round = 1; round <= 3; round++) {
    shop.things.set('a', thing('a', 't-1', { plan: 'free' }))
    if (round === 3) break
    await expect.poll(() => shop.things.get('a')?.fields, soon).toEqual({ plan: 'team' })
    await expect
      .poll(async () => (await access.plan()).differences.filter(({ would }) => would === 'update'), soon)
      .toEqual([])
  }
  const asking = async (): Promise<unknown> =>
    (await space.tasks.list({ name: 'access:repair', state: 'asking' })).tasks[0]?.question?.why
  await expect.poll(asking, soon).toBe('unknown')
  expect(shop.calls).toBe(2)
  stop.abort()
  await working
})

test('sweeps go on after years in which their programs were killed many times', async () => {
  await using it = await setUp({ everyMs: 3_600_000 })
  const { tasks } = it.space
  const sweep = 'access:sweep/all'
  await expect.poll(async () => (await tasks.get(sweep))?.attempts[0]?.end).toBe('later')
  const killed = { start: [{ by: 'ann', at: 1, leaseMs: 30_000 }], lost: true }
  const attempts = Object.fromEntries(Array.from({ length: 50 }, (_, at) => [`${at + 2}-a`, killed]))
  await it.space.record(`task/${sweep}`).set({ attempts }).durable
  expect((await tasks.get(sweep))?.state).toBe('waiting')
})

test.each([
  [[], 'free', { did: 'nothing' }],
  [['different'], 'team', { did: 'update' }],
] as const)(
  '[DR4] a repair that somebody else asks for does what a sweep would do, with repairs of %j',
  async (repair, plan, result) => {
    await using it = await setUp({ repair, everyMs: 3_600_000, isIdle: true })
    it.shop.things.set('a', { id: 'a', of: 't-12', fields: { plan: 'free' } })
    await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
    await it.space.record('seen/access/t-12').set({ links: { shop: 'a' } }).durable
    const forged = { class: 'different', system: 'shop', would: 'remove', to: { plan: 'team' } }
    const difference = { ...forged, triage: 'drift', confidence: 1, why: '', since: 0 }
    const id = 'access:repair/t-12/different/shop/1'
    await it.space.tasks.add(id, { input: { id: 't-12', difference, number: 1, repeats: 0 } })
    it.work()
    expect(await it.space.tasks.get(id, { waitMs: 30_000 })).toMatchObject({ state: 'done', result })
    expect(it.shop.things.get('a')?.fields).toEqual({ plan })
  },
)

test('[DR15] many repairs that somebody has asked for are made at once, and a thing that is held is left alone', async () => {
  await using it = await setUp({
    repair: ['missing'],
    everyMs: 3_600_000,
    decide: (id) => (id === 't-0' ? { leave: 'ann has paused it' } : 'agreed'),
  })
  it.space.transact((tx) => {
    for (let at = 0; at < 30; at++) tx.record(`want/access/t-${at}`).set({ plan: 'team' })
  })
  await expect.poll(() => it.shop.calls, soon).toBe(29)
  const { differences } = await it.access.plan()
  expect(differences.find(({ id }) => id === 't-0')?.leftAlone).toBe('ann has paused it')
  expect((await it.space.tasks.list({ name: 'access:choice' })).tasks).toEqual([])
})

test('the things of a host are looked at without tasks, and one that has ended comes back soon', async () => {
  await using it = await setUp({ repair: ['missing'], hostStartedMs: 0, everyMs: never })
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await expect.poll(() => it.shop.things.size, soon).toBe(1)
  await sleep(500) // the look after the repair is over
  it.shop.things.clear()
  await expect.poll(() => it.shop.things.size, soon).toBe(1)
  expect((await it.space.tasks.list({ name: 'access:look' })).tasks).toEqual([])
})

test('[DR6] a host that has lost everything gets all of it back, and nobody is asked', async () => {
  await using it = await setUp({ repair: ['missing'], hostStartedMs: 0, everyMs: 500 })
  wantMany(it, 0)
  await expect.poll(() => it.shop.things.size, soon).toBe(30)
  it.shop.things.clear()
  await expect.poll(() => it.shop.things.size, soon).toBe(30)
  expect((await it.space.tasks.list({ state: 'asking' })).tasks).toEqual([])
})

test('a clock that was wrong for a moment stops no repair', async () => {
  const now = Date.now.bind(Date)
  const clock = vi.spyOn(Date, 'now').mockImplementation(() => now() + 3 * 3_600_000)
  try {
    await using it = await setUp({ repair: ['missing'], graceMs: 2_000, everyMs: 100 })
    await it.space.record('want/access/t-1').set({ plan: 'team' }).durable
    await expect.poll(() => it.space.has('seen/access/t-1', 'record'), soon).toBe(true)
    clock.mockRestore()
    await expect.poll(() => it.shop.calls, soon).toBe(1)
  } finally {
    clock.mockRestore()
  }
})

test('a look that cannot be reported fails, so that nothing is repaired unseen', async () => {
  await using it = await setUp({ everyMs: never })
  it.space.counter('seen/access').incr()
  await it.space.record('want/access/t-12').set({ plan: 'team' }).durable
  await expect(it.access.plan()).rejects.toThrow('seen/access')
})
