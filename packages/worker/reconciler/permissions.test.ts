/** Reconcilers that manage access: wanted changes, wrong lists and partitions, judged by the provider's state and log. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../../testing/index.ts'
import { createWorker, type Fields, type ReconcilerOptions, type ResourceAdapter, type TaskView } from '../index.ts'

const soon = { timeout: 30_000 }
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

function reconcile(space: SpaceHandle, options: ReconcilerOptions) {
  const worker = createWorker(space)
  const roles = worker.reconciler('role', { repair: ['missing', 'different', 'extra', 'unlinked'], ...options })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 4, signal: stop.signal })
  return {
    space,
    roles,
    /** Observes one resource as a webhook does, or all as a sweep does. */
    async look(id?: string): Promise<void> {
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

/** Two nodes that have created `ada` and `bob`, and are then partitioned. */
async function halves() {
  await using stack = new AsyncDisposableStack()
  const fleet = stack.use(await cluster(2))
  const db = provider()
  const options = { adapters: { db: { ...db.adapter, visibilityDelayMs: 0 } }, graceMs: 300, everyMs: never }
  const nodes = fleet.nodes.toSorted((a, b) => (a.id < b.id ? -1 : 1))
  const [larger, smaller] = nodes.map((node) => stack.use(reconcile(node.space('s'), options)))
  if (larger === undefined || smaller === undefined) throw new Error('a node is missing')
  for (const id of ['ada', 'bob']) await larger.roles.setDesired(id, { login: true })
  await expect.poll(async () => db.state.size === 2 && (await larger.roles.plan()).differences, soon).toEqual([])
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
  it.db.state.set('ada', { login: false })
  await it.smaller.look()
  const attempts = async () => (await it.smaller.space.tasks.get('role:repair/ada/different/db/1'))?.attempts[0]?.end
  await expect.poll(async () => (await attempts()) ?? 'running', soon).not.toBe('running')
  expect(it.db.log).toEqual([])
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
