/** Reconcilers that manage access: wanted changes, wrong lists and partitions, judged by the provider's state and log. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../../testing/index.ts'
import { Attempt } from '../attempt.ts'
import { createWorker, type Fields, type ReconcilerOptions, type ResourceAdapter, type TaskView } from '../index.ts'

const soon = { timeout: 30_000 }
/** Creating or repairing 64 roles takes about ten seconds of processor time. */
const afterManyRepairs = { timeout: 150_000, interval: 250 }
const never = 3_600_000

/** A provider whose ids are names, as those of database roles are. */
function provider(names: readonly string[] = []) {
  const state = new Map<string, Fields>(names.map((name) => [name, {}]))
  const log: string[] = []
  const adapter: ResourceAdapter = {
    async *list() {
      for (const [id, fields] of state) yield { id, desiredId: id, fields }
    },
    async create(id, fields) {
      log.push(`create ${id}`)
      state.set(id, fields)
      return { id, desiredId: id, fields }
    },
    async update({ id }, fields) {
      log.push(`update ${id} ${JSON.stringify(fields)}`)
      state.set(id, { ...state.get(id), ...fields })
    },
    async remove({ id }) {
      log.push(`remove ${id}`)
      state.delete(id)
    },
  }
  return { state, log, adapter }
}

function reconcile(space: SpaceHandle, options: ReconcilerOptions, concurrency = 4) {
  const worker = createWorker(space)
  const roles = worker.reconciler('role', { repair: ['missing', 'different', 'extra', 'unlinked'], ...options })
  const stop = new AbortController()
  const working = worker.work({ concurrency, signal: stop.signal })
  return {
    space,
    roles,
    /** Observes one resource as a webhook does, or all as a sweep does. */
    look: async (id?: string): Promise<void> => {
      const request = crypto.randomUUID()
      await space.tasks.add(`role:look/${request}`, { input: { request, ...(id !== undefined && { id }) } })
      await space.tasks.get(`role:look/${request}`, { waitMs: soon.timeout })
    },
    escalated: async () => (await space.tasks.list({ state: 'escalated' })).tasks.map(({ summary }) => summary),
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
    },
  }
}

type Roles = ReturnType<typeof reconcile>['roles']

const setOrDelete = (roles: Roles, id: string, fields: Fields | undefined): Promise<void> =>
  fields === undefined ? roles.deleteDesired(id) : roles.setDesired(id, fields)

const numbered = (count: number): string[] => Array.from({ length: count }, (_, at) => `t${at}`)

test.concurrent('[DR1] setDesired revokes what it leaves out', async ({ expect }) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { state, adapter } = provider()
  await using it = reconcile(node.space('s'), { adapters: { db: adapter } })
  const steps: readonly (readonly [desired: Fields, expected: Fields])[] = [
    [{ admin: true, grants: { orders: 'select', payroll: 'all' } }, {}],
    [{ admin: true, grants: { orders: 'select' } }, {}],
    [{ admin: true, grants: {} }, {}],
    [{ grants: {} }, { admin: null }],
  ]
  for (const [desired, expected] of steps) {
    await it.roles.setDesired('ada', desired)
    await expect.poll(() => state.get('ada'), soon).toEqual({ ...desired, ...expected })
  }
  state.set('ada', { admin: false, grants: {} })
  expect((await it.roles.plan()).differences).toEqual([])
})

test.concurrent('[DR1] a field that any writer removes from the desired state is cleared', async ({ expect }) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { state, adapter } = provider()
  await using it = reconcile(node.space('s'), { adapters: { db: adapter } })
  const ids = ['unset', 'replaced', 'recreated']
  for (const id of ids) await it.roles.setDesired(id, { login: true, grants: { payroll: true } })
  await expect.poll(async () => state.size === 3 && (await it.roles.plan()).differences, soon).toEqual([])
  for (const id of ids) state.set(id, { ...state.get(id), comment: 'never desired' })
  await it.look()
  it.space.record('want/role/unset').unset(['grants', 'payroll'])
  it.space.record('want/role/replaced').replace({ login: true })
  await it.roles.deleteDesired('recreated')
  await it.roles.setDesired('recreated', { login: true })
  const expected = { login: true, grants: null, comment: 'never desired' }
  await expect.poll(() => [...state.values()], soon).toEqual(ids.map(() => expected))
})

test.concurrent('[DR18] with the default settings, wanted changes are applied at once, however often', async ({
  expect,
}) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { state, adapter } = provider()
  await using it = reconcile(node.space('s'), { adapters: { db: adapter } })
  for (let round = 0; round < 3; round++) {
    for (const login of [true, false]) {
      await it.roles.setDesired('ada', { login })
      await expect.poll(() => state.get('ada'), soon).toEqual({ login })
    }
    await it.roles.deleteDesired('ada')
    await expect.poll(() => state.has('ada'), soon).toBe(false)
  }
  expect(it.space.record('.skein/seen/role').get().value).not.toHaveProperty('detected')
})

test.concurrent('[DR18] drift beside a wanted change, and a change at an authority, keep their grace', async ({
  expect,
}) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const [db, billing] = [provider(), provider()]
  const fields = { login: true, limit: 1, status: 'paid' }
  db.state.set('ada', fields)
  billing.state.set('ada', { status: 'paid' })
  const authority = { exists: 'want', login: 'want', limit: 'want', status: 'billing' }
  await using it = reconcile(node.space('s'), { adapters: { db: db.adapter, billing: billing.adapter }, authority })
  await it.roles.setDesired('ada', fields)
  await it.look()
  db.state.set('ada', { ...fields, limit: 9 })
  billing.state.set('ada', { status: 'late' })
  await it.roles.setDesired('ada', { login: false, limit: 1 })
  await expect.poll(() => db.log, soon).toEqual(['update ada {"login":false}'])
  const { differences } = await it.roles.plan()
  expect(differences.find(({ adapter, to }) => adapter === 'db' && to !== undefined)).toMatchObject({
    to: { limit: 1, status: 'late' },
    skipReason: 'it may still resolve by itself',
  })
})

test.concurrent.for([
  { total: 1, unlisted: 1, options: {} },
  { total: 8, unlisted: 5, options: {} },
  { total: 100, unlisted: 3, options: { maxRepairsPerSweep: 2 } },
])(
  '[DR6] an authority that lacks $unlisted of $total removes nothing, with $options',
  async ({ total, unlisted, options }, { expect }) => {
    await using node = await openNode({ memory: true, agent: 'ann' })
    const [routes, billing] = [provider(numbered(total)), provider(numbered(total))]
    for (const id of numbered(total)) node.space('s').record(`want/role/${id}`).set({ exists: true })
    const adapters = { routes: routes.adapter, billing: billing.adapter }
    await using it = reconcile(node.space('s'), {
      adapters,
      authority: { exists: 'billing' },
      graceMs: 200,
      everyMs: never,
      ...options,
    })
    await it.look()
    for (const id of numbered(unlisted)) billing.state.delete(id)
    // One resource is observed by itself, and has served its grace period before the others are first missed.
    await it.look('t0')
    await expect.poll(async () => (await it.escalated()).join(), soon).toContain('billing may have returned wrong data')
    await it.look()
    await sleep(500)
    expect(routes.log).toEqual([])
  },
)

test.concurrent('[DR6] deletions that arrive one by one remove no more than the limit', async ({ expect }) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { state, adapter } = provider(numbered(6))
  for (const id of numbered(6)) node.space('s').record(`want/role/${id}`).set({ exists: true })
  await using it = reconcile(node.space('s'), { adapters: { db: adapter }, maxRepairsPerSweep: 2 })
  await it.look()
  for (const id of numbered(6)) {
    await it.roles.deleteDesired(id)
    await it.look(id)
    await sleep(200)
  }
  await expect.poll(async () => (await it.escalated()).join(), soon).toContain('the desired state may be wrong')
  expect(state.size).toBeGreaterThanOrEqual(4)
})

test.concurrent('[DR6] a resource that is deleted during an empty list is removed when it is listed again', async ({
  expect,
}) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const { state, adapter } = provider()
  await using it = reconcile(node.space('s'), { adapters: { db: adapter } })
  for (const id of ['ada', 'bob']) await it.roles.setDesired(id)
  await expect.poll(async () => state.size === 2 && (await it.roles.plan()).differences, soon).toEqual([])
  state.clear()
  await it.roles.deleteDesired('bob')
  await it.look('bob')
  await it.look()
  for (const id of ['ada', 'bob']) state.set(id, {})
  await it.look()
  await expect.poll(() => [...state.keys()], soon).toEqual(['ada'])
})

/** A reconciler whose provider has the roles t0, t1 and so on, all of which are desired. */
async function staffed(count: number, options: Partial<ReconcilerOptions> = {}) {
  await using stack = new AsyncDisposableStack()
  const space = stack.use(await openNode({ memory: true, agent: 'ann' })).space('s')
  const db = provider(numbered(count))
  const change = (desired: readonly string[], deleted: readonly string[] = []): Promise<void> =>
    space.transact((tx) => {
      for (const id of desired) tx.record(`want/role/${id}`).set({ exists: true })
      for (const id of deleted) tx.delete(`want/role/${id}`)
    }).durable
  await change(numbered(count))
  const it = stack.use(reconcile(space, { adapters: { db: db.adapter }, ...options }))
  await it.look()
  await it.look()
  const { roles, look, escalated } = it
  return Object.assign(stack.move(), { db, change, roles, look, escalated })
}

const interns = (count: number): string[] => numbered(count).map((id) => `intern-${id}`)

test.concurrent('[DR6] a deletion does not wait for creations that await approval', async ({ expect }) => {
  await using it = await staffed(3)
  await it.change(interns(30))
  await expect.poll(it.escalated, soon).toHaveLength(1)
  await it.roles.deleteDesired('t0')
  await expect.poll(() => it.db.log, soon).toEqual(['remove t0'])
  expect(await it.escalated()).toEqual([expect.stringContaining('30 of 33')])
})

test.concurrent('[DR6] renames within the limit neither await approval nor stop halfway', async ({ expect }) => {
  await using it = await staffed(8)
  await it.change(interns(8), numbered(8))
  await expect.poll(() => [...it.db.state.keys()].sort(), soon).toEqual(interns(8))
  expect(await it.escalated()).toEqual([])
})

test.concurrent('[DR6] new resources do not raise the limit for deletions', async ({ expect }) => {
  await using it = await staffed(12)
  await it.change(interns(130), numbered(12))
  await expect.poll(it.escalated, soon).toHaveLength(2)
  expect(it.db.log).toEqual([])
})

test.concurrent('[DR6] new resources do not raise the limit for deletions that arrive apart', async ({ expect }) => {
  await using it = await staffed(12)
  await it.change(interns(130), numbered(12).slice(0, 6))
  await expect.poll(() => it.db.state.size, soon).toBe(6)
  await it.change([], numbered(12).slice(6))
  await expect.poll(() => it.db.state.size, soon).toBeLessThanOrEqual(2)
  await sleep(500)
  expect(it.db.state.size).toBe(2)
})

test.concurrent('[DR6] an authority that lists other resources instead removes nothing', async ({ expect }) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const [routes, billing] = [provider(numbered(8)), provider(numbered(8))]
  for (const id of numbered(8)) node.space('s').record(`want/role/${id}`).set({ exists: true })
  const adapters = { routes: routes.adapter, billing: billing.adapter }
  await using it = reconcile(node.space('s'), { adapters, authority: { exists: 'billing' }, graceMs: 200 })
  await it.look()
  billing.state.clear()
  for (const id of interns(8)) billing.state.set(id, {})
  await it.look()
  await expect.poll(async () => (await it.escalated()).join(), soon).toContain('billing may have returned wrong data')
  expect(routes.log).toEqual([])
})

/** Desired states of one role. They differ in existence, in a nested field, in a scalar, and in both. */
const roleStates: Readonly<Record<string, Fields | undefined>> = {
  absent: undefined,
  reader: { login: true, grants: { readers: true } },
  accountant: { login: true, grants: { readers: true, payroll: true } },
  locked: { login: false, grants: { readers: true } },
}

test.concurrent.for([
  { setting: 'by default', fails: false },
  { setting: 'if the repair then fails', fails: true },
])('[DR18] any change during any repair is applied at once, $setting', async ({ fails }, { expect }) => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const names = Object.keys(roleStates)
  const ids = names.flatMap((from) =>
    names.flatMap((to) => names.flatMap((last) => (from === to || to === last ? [] : `${from}-${to}-${last}`))),
  )
  const stateAt = (id: string, step: number): Fields | undefined => roleStates[id.split('-')[step] ?? '']
  const { state, adapter } = provider()
  const [begun, released] = [new Set<string>(), Promise.withResolvers<void>()]
  async function slowly<Result>(id: string, call: () => Promise<Result> | undefined): Promise<Result> {
    const isFirst = !begun.has(id)
    begun.add(id)
    if (isFirst) await released.promise
    const result = await call()
    if (isFirst && fails) throw new Error('the response was lost')
    return result as Result
  }
  const db: ResourceAdapter = {
    ...adapter,
    ...(fails && { visibilityDelayMs: 0 }),
    create: (id, ...rest) => slowly(id, () => adapter.create?.(id, ...rest)),
    update: (found, ...rest) =>
      slowly(found.id, () => (state.has(found.id) ? adapter.update?.(found, ...rest) : undefined)),
    remove: (found, ...rest) => slowly(found.id, () => adapter.remove?.(found, ...rest)),
  }
  const actual = (): unknown => Object.fromEntries(ids.map((id) => [id, state.get(id)]))
  for (const id of ids) {
    const fields = stateAt(id, 0)
    if (fields === undefined) continue
    state.set(id, fields)
    node.space('s').record(`want/role/${id}`).set(fields)
  }
  await using it = reconcile(node.space('s'), { adapters: { db }, maxRepairsPerSweep: 100 }, ids.length + 4)
  const desire = (step: number): Promise<unknown> =>
    Promise.all(ids.map((id) => setOrDelete(it.roles, id, stateAt(id, step))))
  await it.look()
  await desire(1)
  await expect.poll(() => begun.size, soon).toBe(ids.length)
  await desire(2)
  await it.look()
  released.resolve()
  await expect.poll(actual, soon).toEqual(Object.fromEntries(ids.map((id) => [id, stateAt(id, 2)])))
  expect(await it.escalated()).toEqual([])
})

/** A reconciler whose repair is about to let `ada` log in, although that has just been revoked. */
async function supersededGrant() {
  await using stack = new AsyncDisposableStack()
  const space = stack.use(await openNode({ memory: true, agent: 'ann' })).space('s')
  const { state, log, adapter } = provider()
  const [begun, released] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const hooks = { afterList: async (): Promise<unknown> => undefined }
  const db: ResourceAdapter = {
    async *list(options) {
      yield* adapter.list(options)
      await hooks.afterList()
    },
    async update(...call) {
      begun.resolve()
      await released.promise
      return adapter.update?.(...call)
    },
  }
  state.set('ada', { login: false, limit: 1 })
  const it = stack.use(reconcile(space, { adapters: { db } }))
  await it.roles.setDesired('ada', { login: true, limit: 1 })
  await begun.promise
  await it.roles.setDesired('ada', { login: false, limit: 1 })
  return Object.assign(stack.move(), { space, state, log, hooks, look: it.look, release: released.resolve })
}

const grantedAndRevoked = ['update ada {"login":true}', 'update ada {"login":false}']

test.concurrent('[DR18] drift during a superseded repair keeps its grace', async ({ expect }) => {
  await using it = await supersededGrant()
  it.state.set('ada', { login: false, limit: 9 })
  await it.look('ada')
  it.release()
  await expect.poll(() => it.log, soon).toEqual(grantedAndRevoked)
})

test.concurrent('[DR18] a superseded repair that ends during a listing is undone at once', async ({ expect }) => {
  await using it = await supersededGrant()
  it.hooks.afterList = () => {
    it.release()
    return it.space.tasks.get('role:repair/ada/different/db/1', { waitMs: soon.timeout })
  }
  await expect.poll(() => it.log, soon).toEqual(grantedAndRevoked)
})

test('[DR18] a superseded repair whose result is stored late is undone at once', async () => {
  await using it = await supersededGrant()
  // The observations of the revocation must have ended.
  await sleep(1_500)
  using _ = vi.spyOn(Attempt.prototype, 'end').mockImplementationOnce(async function (
    this: Attempt<never, never, never>,
    outcome,
  ) {
    await sleep(2_000)
    return this.end(outcome)
  })
  it.release()
  await expect.poll(() => it.log, soon).toEqual(grantedAndRevoked)
})

test('[DR5] a listing that ignores its signal times out', async () => {
  await using node = await openNode({ memory: true, agent: 'ann' })
  const db: ResourceAdapter = {
    list: () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise(() => undefined) }) }),
  }
  const roles = createWorker(node.space('s')).reconciler('role', { adapters: { db } })
  const short = AbortSignal.timeout(50)
  using _ = vi.spyOn(AbortSignal, 'timeout').mockReturnValueOnce(short)
  expect((await roles.plan()).failed).toEqual({ db: expect.stringContaining('timeout') as string })
})

test('[QU2] verifying a repair that awaits approval describes the resource', async () => {
  await using server = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const { state, adapter } = provider()
  state.set('ada', { login: true })
  const db = { ...adapter, visibilityDelayMs: 0, update: async () => undefined }
  await using it = reconcile(server.node.space('s'), { adapters: { db }, graceMs: 0 })
  await it.roles.setDesired('ada', { login: false })
  await expect.poll(it.escalated, soon).toHaveLength(1)
  const { body } = await server.request('POST', '/v1/tasks/s/verify', {
    body: { task: 'role:repair/ada/different/db/3' },
  })
  expect((body as unknown as TaskView).escalation?.observation?.summary).toBe(
    'login is true in db, and false in the record.',
  )
})

/** Two nodes that have created the roles, and are then partitioned. */
async function halves(ids: readonly string[] = ['ada', 'bob'], fields: Fields = { login: true }) {
  await using stack = new AsyncDisposableStack()
  const fleet = stack.use(await cluster(2))
  const db = provider()
  const adapters = { db: { ...db.adapter, visibilityDelayMs: 0 } }
  const options = { adapters, graceMs: 300, everyMs: never, maxRepairsPerSweep: 100 }
  const nodes = fleet.nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1))
  const [larger, smaller] = nodes.map((node) => stack.use(reconcile(node.space('s'), options)))
  if (larger === undefined || smaller === undefined) throw new Error('a node is missing')
  await Promise.all(ids.map((id) => larger.roles.setDesired(id, fields)))
  const differences = async () => db.state.size === ids.length && (await larger.roles.plan()).differences
  await expect.poll(differences, afterManyRepairs).toEqual([])
  await fleet.converged()
  await fleet.partition([0], { mode: 'reset' })
  db.log.length = 0
  return Object.assign(stack.move(), { fleet, db, larger, smaller, smallerNode: nodes[1] as SkeinNode })
}

test('[DR19] the smaller side does not undo a change, before or after it rejoins', async () => {
  await using it = await halves()
  await it.larger.roles.setDesired('ada', { login: false })
  await it.larger.roles.deleteDesired('bob')
  await expect.poll(() => it.db.log, soon).toHaveLength(2)
  await it.smaller.look()
  const summaries = async () =>
    (await it.smaller.space.tasks.list({ name: 'role:repair' })).tasks.map(({ summary }) => summary)
  await expect
    .poll(async () => (await summaries()).filter((text) => text.includes('too few hosts')), soon)
    .toHaveLength(2)
  await it.fleet.heal()
  await it.fleet.converged()
  await expect.poll(async () => (await summaries()).join(), soon).not.toContain('too few hosts')
  await it.smaller.look()
  expect(it.db.log.toSorted()).toEqual(['remove bob', 'update ada {"login":false}'])
})

test('[DR19] a node that has yet to notice a partition does not undo a change', async () => {
  await using it = await halves()
  const { membership } = it.smallerNode.core.machine
  const [other] = membership.members()
  using _ = vi.spyOn(membership, 'member').mockReturnValue(other && { ...other, state: 'alive' })
  await it.larger.roles.setDesired('ada', { login: false })
  await expect.poll(() => it.db.log, soon).toHaveLength(1)
  await it.smaller.look()
  const attempts = async () => (await it.smaller.space.tasks.get('role:repair/ada/different/db/1'))?.attempts[0]?.end
  await expect.poll(async () => (await attempts()) ?? 'running', soon).not.toBe('running')
  expect(it.db.log).toEqual(['update ada {"login":false}'])
})

test('[DR19] what the larger side has undone is applied again after the partition', async () => {
  await using it = await halves()
  await it.smaller.roles.setDesired('ada', { login: false })
  await it.smaller.roles.deleteDesired('bob')
  await expect.poll(() => it.smaller.space.has('.skein/seen/role/bob'), soon).toBe(false)
  await expect.poll(async () => (await it.smaller.roles.plan()).differences, soon).toEqual([])
  await it.larger.look()
  await expect.poll(() => it.db.log, soon).toHaveLength(4)
  // The smaller side's view, in which bob is a new resource, must be the later write.
  await sleep(1_500)
  await it.smaller.look()
  await sleep(1_500)
  await it.smaller.look()
  expect(it.db.log).toHaveLength(4)
  await it.fleet.heal()
  await expect.poll(() => Object.fromEntries(it.db.state), soon).toEqual({ ada: { login: false } })
  expect(await it.larger.escalated()).toEqual([])
})

const fullAccess = { login: true, limit: 1, grants: { payroll: true, readers: true } }

/** Changes of `fullAccess`. */
const edits: Readonly<Record<string, Fields | undefined>> = {
  delete: undefined,
  lock: { ...fullAccess, login: false },
  limit: { ...fullAccess, limit: 2 },
  grant: { ...fullAccess, grants: { ...fullAccess.grants, audit: true } },
  revokePayroll: { ...fullAccess, grants: { readers: true } },
  revokeReaders: { ...fullAccess, grants: { payroll: true } },
  revokeAll: { ...fullAccess, grants: {} },
  omitGrants: { login: true, limit: 1 },
}

const rightsOf = ({ login, grants }: Fields = {}): string[] => [
  ...(login === true ? ['login'] : []),
  ...Object.keys(grants ?? {}).sort(),
]

test(
  '[DR1] after any two concurrent changes, a role has no right that either has revoked',
  { timeout: 400_000 },
  async () => {
    const pairs = Object.keys(edits).flatMap((here) => Object.keys(edits).map((there) => `${here}-${there}`))
    await using it = await halves(pairs, fullAccess)
    const editsOf = (id: string): (Fields | undefined)[] => id.split('-').map((name) => edits[name])
    for (const [at, { roles }] of [it.larger, it.smaller].entries())
      await Promise.all(pairs.map((id) => setOrDelete(roles, id, editsOf(id)[at])))
    await it.fleet.heal()
    await it.fleet.converged()
    const original = (id: string): string[] => rightsOf(it.db.state.get(id)).filter((right) => right !== 'audit')
    const kept = (id: string): string[] =>
      rightsOf(fullAccess).filter((right) => editsOf(id).every((fields) => rightsOf(fields).includes(right)))
    await expect
      .poll(() => pairs.map((id) => [id, original(id)]), afterManyRepairs)
      .toEqual(pairs.map((id) => [id, kept(id)]))
    await expect
      .poll(() => rightsOf(it.db.state.get('revokePayroll-grant')), soon)
      .toEqual(['login', 'audit', 'readers'])
  },
)

test('[DR1] a deleted role that the larger side has restored and changed keeps only that change', async () => {
  await using it = await halves(['ada'], fullAccess)
  await it.smaller.roles.deleteDesired('ada')
  await expect.poll(() => it.smaller.space.has('.skein/seen/role/ada'), soon).toBe(false)
  await it.larger.roles.setDesired('ada', edits['limit'])
  await expect.poll(() => it.db.state.get('ada'), soon).toEqual(edits['limit'])
  await it.fleet.heal()
  await expect.poll(() => it.db.state.get('ada'), soon).toEqual({ limit: 2, login: null, grants: null })
})
