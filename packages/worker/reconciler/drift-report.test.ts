/** Tests drift reports over HTTP. */
import type { Fields } from '../../../src/base/encoding/value.ts'
import { expect, test } from 'vitest'
import type { Difference } from '../../../src/tasks/drift/drift-types.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { encodeRecordedState, encodeRepair } from './resource-records.ts'

const difference: Difference = {
  class: 'different',
  adapter: 'shop',
  triage: 'drift',
  plannedAction: 'update',
  to: { plan: 'team' },
  confidence: 1,
  reason: 'plan is free in shop, and team in the record',
  since: 1_000,
}

function put(space: SpaceHandle, key: string, drift: readonly Difference[], baseline: Fields = {}): void {
  space
    .as({ allowReserved: true })
    .record(`.skein/seen/${key}`)
    .set(encodeRecordedState({ externalIds: {}, baseline, drift, observed: {} }))
}

interface Body {
  readonly resources: readonly { readonly kind: string; readonly id: string; readonly state: string }[]
  readonly cursor?: string
}

test('drifted resources are listed in pages, with their repairs', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const space = it.node.space('cloud')
  for (let at = 0; at < 5; at++) put(space, `access/t-${at}`, at === 3 ? [] : [difference])
  put(space, 'vm-x/t-1', [{ ...difference, triage: 'lag', skipReason: 'it may still resolve by itself' }])
  space
    .as({ allowReserved: true })
    .record('.skein/seen/vm')
    .set({ sweep: [{ at: 5, resourceCount: 7, failed: { aws: 'down' }, drift: { missing: 1 } }] })
  const { input, context } = encodeRepair({ id: 't-1', difference, number: 1, repeats: 0 })
  await space.tasks.add('access:repair/t-1/different/shop/1', { input: { ...input }, context, approve: true })
  await space.tasks.add('access:repair/t-2/different/shop/1', { input: { ...input, id: 't-2' }, context })
  await space.tasks.add('vm:sweep/all', { input: null })
  const sweep = await space.tasks.next(['vm:sweep'])
  await space.tasks.heartbeat('vm:sweep/all', sweep?.attempt ?? '', 'the last sweep failed')
  const found: string[] = []
  let cursor = ''
  do {
    const { body } = await it.request('GET', `/v1/drift/cloud?limit=2${cursor}`)
    const page = body as unknown as Body
    found.push(...page.resources.map(({ kind, id, state }) => `${kind} ${id} ${state}`))
    cursor = page.cursor === undefined ? '' : `&cursor=${page.cursor}`
  } while (cursor !== '')
  expect(found).toEqual(
    [
      'vm-x t-1 pending',
      'access t-0 repair_needed',
      'access t-1 blocked_on_manual_review',
      'access t-2 verifying',
      'access t-4 repair_needed',
    ].sort(),
  )
  space.flag('pause/access').enable()
  const { body } = await it.request('GET', '/v1/drift/cloud?kind=access&all=true')
  expect(body).toMatchObject({
    resources: [
      {},
      { repairs: [{ state: 'escalated', options: ['yes', 'no'] }] },
      { state: 'repair_needed' },
      { state: 'ready' },
      {},
    ],
    kinds: [{ kind: 'access', tasks: 'access', pause: 'pause/access' }],
  })
  const { kinds } = (await it.request('GET', '/v1/drift/cloud')).body as unknown as { kinds: readonly object[] }
  expect(kinds).toEqual([
    { kind: 'access', tasks: 'access', pause: 'pause/access' },
    {
      kind: 'vm',
      tasks: 'vm',
      at: 5,
      resourceCount: 7,
      failed: { aws: 'down' },
      drift: { missing: 1 },
      failure: 'the last sweep failed',
    },
    { kind: 'vm-x', tasks: 'vm-x' },
  ])
})

test('a resource is shown in all kinds, with the drifted resources that it references', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('cloud')
  put(space, 'runtime/agent-7', [difference], { tenant: 't-12', key: 'k-3', plan: 'team' })
  put(space, 'channel/agent-7', [])
  put(space, 'access/t-12', [difference], { pays: ['agent-7', 'k-9'] })
  put(space, 'credential/k-3', [])
  put(space, 'credential/k-9', [difference])
  put(space, 'credential/k-1', [difference])
  await space.tasks.add('hire/agent-7', { input: 1, approve: true })
  const { body } = await it.request('GET', '/v1/drift/cloud?id=agent-7')
  expect(body).toMatchObject({
    resources: [
      { kind: 'channel', id: 'agent-7', state: 'ready' },
      { kind: 'runtime', id: 'agent-7', causes: ['t-12'] },
      { kind: 'access', id: 't-12', causes: ['agent-7', 'k-9'] },
      { kind: 'credential', id: 'k-9' },
    ],
    tasks: [{ id: 'hire/agent-7', state: 'escalated' }],
  })
  expect(await it.request('GET', '/v1/drift/cloud?id=nobody')).toMatchObject({ status: 404 })
})

test('[DR10] a resource is pending until its current desired state has been observed', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('cloud')
  const stateOf = async (id: string): Promise<unknown> => {
    const { body } = await it.request('GET', `/v1/drift/cloud?kind=access&id=${id}`)
    return (body as unknown as Body).resources[0]?.state
  }
  space.record('want/access/new').set({ plan: 'team' })
  expect(await stateOf('new')).toBe('pending')
  put(space, 'access/t-1', [], { plan: 'free' })
  space.record('want/access/t-1').set({ plan: 'free' })
  expect(await stateOf('t-1')).toBe('ready')
  space.record('want/access/t-1').set({ plan: 'team' })
  expect(await stateOf('t-1')).toBe('pending')
  put(space, 'access/t-1', [difference], { plan: 'free' })
  expect(await stateOf('t-1')).toBe('repair_needed')
  // The last transition.
  const { body } = await it.request('GET', '/v1/drift/cloud?kind=access&id=t-1')
  expect(body).toMatchObject({ resources: [{ sinceMs: difference.since }] })
})

test('the details of a resource show all its states, its causes and the scheduled actions', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'controller' }), { tokens })
  const space = it.node.space('fleet')
  const stuck: Difference = {
    class: 'stuck',
    adapter: 'tmux',
    triage: 'drift',
    plannedAction: 'restart',
    confidence: 1,
    reason: 'tmux has seen no progress',
    since: 1_000,
  }
  const found = { id: 'agent-7', desiredId: 'a-7', fields: { image: '1.3', host: 'h-1' } }
  space.record('want/agent/a-7').set({ image: '1.4' })
  space
    .as({ allowReserved: true })
    .record('.skein/seen/agent/a-7')
    .set(
      encodeRecordedState({
        externalIds: { tmux: 'agent-7' },
        baseline: { host: 'h-1' },
        drift: [stuck],
        observed: { tmux: [found] },
      }),
    )
  put(space, 'host/h-1', [{ ...difference, reason: 'the disk is full' }])
  space
    .as({ allowReserved: true })
    .record('.skein/seen/agent')
    .set({ sweep: [{ at: 5, resourceCount: 1, failed: {}, drift: { stuck: 1 } }] })
  const inTenMinutes = Date.now() + 600_000
  await space.tasks.add('agent:sweep/all', { input: null, notBefore: inTenMinutes })
  await space.tasks.add('hire/1', { input: 1 })
  const hire = await space.as({ agent: 'a-7' }).tasks.next(['hire'])
  const step = { for: { id: 'hire/1', attempt: hire?.attempt ?? '' } }
  await space.tasks.add('done/1', { input: 1 }, step)
  await space.tasks.finish('done/1', (await space.tasks.next(['done']))?.attempt ?? '', { result: 1 })
  await space.tasks.add('mail/1', { input: 1, notBefore: inTenMinutes - 60_000 }, step)
  const tokenFor = (prefix: string): object => {
    const { token } = tokens.create({ agent: 'ann', grants: [{ space: 'fleet', prefix, permissions: ['read'] }] })
    return { headers: { authorization: `Bearer ${token}` } }
  }
  const about = expect.toSatisfy((at: number) => Math.abs(at - inTenMinutes) < 120_000) as number
  const cause = { subject: 'agent a-7', state: 'stuck', summary: stuck.reason, source: 'tmux', atMs: 1_000 }
  const { body } = await it.request('GET', '/v1/drift/fleet/agent/a-7', tokenFor(''))
  expect(body).toMatchObject({
    state: 'repair_needed',
    desired: { image: '1.4' },
    baseline: { host: 'h-1' },
    observed: { tmux: [found] },
    observedAt: 5,
  })
  expect(body['causes']).toEqual([
    cause,
    { subject: 'host h-1', state: 'different', summary: 'the disk is full', source: 'shop', atMs: 1_000 },
    {
      subject: 'task hire/1',
      state: 'running',
      summary: 'a-7 is running attempt 1.',
      source: 'tasks',
      atMs: expect.any(Number) as number,
    },
    { subject: 'task mail/1', state: 'waiting', summary: expect.any(String) as string, source: 'tasks' },
  ])
  expect(body['next']).toEqual([
    { atMs: about, action: 'run task mail/1' },
    { atMs: about, action: 'observe all resources of kind agent, and restart it in tmux if the difference persists' },
  ])
  const part = (await it.request('GET', '/v1/drift/fleet/agent/a-7', tokenFor('.skein/seen/agent/'))).body
  expect(part).toMatchObject({ causes: [cause], next: [] })
  expect(part).not.toHaveProperty('desired')
  expect(await it.request('GET', '/v1/drift/fleet/agent/a-7', tokenFor('.skein/task/'))).toMatchObject({ status: 403 })
  expect(await it.request('GET', '/v1/drift/fleet/agent/nobody', tokenFor(''))).toMatchObject({ status: 404 })
})

test('a token sees only the kinds and tasks that it may read', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const space = it.node.space('cloud')
  put(space, 'access/t-1', [difference])
  const { input, context } = encodeRepair({ id: 't-1', difference, number: 1, repeats: 0 })
  await space.tasks.add('access:repair/t-1/different/shop/1', { input: { ...input }, context })
  const { token } = tokens.create({
    agent: 'a',
    grants: [{ space: 'cloud', prefix: '.skein/seen/access/', permissions: ['read'] }],
  })
  const asked = (query: string) =>
    it.request('GET', `/v1/drift/cloud${query}`, { headers: { authorization: `Bearer ${token}` } })
  expect([await asked(''), await asked('?kind=vm'), await asked('?id=t-1')]).toMatchObject([
    { status: 403 },
    { status: 403 },
    { status: 403 },
  ])
  expect((await asked('?kind=access')).body).toMatchObject({
    resources: [{ id: 't-1', state: 'verifying', repairs: [] }],
  })
})

test("reports tolerate arbitrary content under the reconciler's keys", async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('cloud')
  const long = 'x'.repeat(500)
  for (const key of [
    '.skein/seen/',
    '.skein/seen//',
    '.skein/seen//a',
    `.skein/seen/${long}`,
    '.skein/seen/a/b/c',
    `.skein/seen/${long.slice(9)}/x`,
    '.skein/seen/a/\u{10ffff}x',
  ]) {
    put(space, key.slice('.skein/seen/'.length), [difference], { name: long, other: '\0', list: [long, 1, null] })
  }
  space.as({ allowReserved: true }).register('.skein/seen/access/t-1').set('a text')
  space.as({ allowReserved: true }).register('.skein/seen/access').set(5)
  space
    .as({ allowReserved: true })
    .record('.skein/seen/vm/t-1')
    .set({ drift: 'no', observed: [[1]], baseline: { a: 1 }, externalIds: 5 })
  space.register('pause/a').set(true)
  space.as({ allowReserved: true }).register('.skein/task/a:repair/b/c/1').set(true)
  space
    .as({ allowReserved: true })
    .record('.skein/task/a:repair/b/c/2')
    .set({ input: [5] })
  const { kinds } = (await it.request('GET', '/v1/drift/cloud')).body as unknown as {
    kinds: readonly { kind: string }[]
  }
  expect(kinds.map(({ kind }) => kind)).toEqual(['', 'a', 'access', 'vm', long.slice(9), long])
  for (const query of ['', '?all=true', '?id=b/c', '?kind=a&id=b/c', '?id=t-1', `?id=${long.slice(0, 400)}`]) {
    const { status, body } = await it.request('GET', `/v1/drift/cloud${query}`)
    expect([200, 404], JSON.stringify(body)).toContain(status)
  }
  expect((await it.request('GET', `/v1/drift/cloud?kind=${'x'.repeat(512)}`)).status).toBe(200)
  expect((await it.request('GET', `/v1/drift/cloud?id=${long}${long}`)).status).toBeLessThan(500)
  for (const resource of ['a/b%2Fc', 'access/t-1', 'vm/t-1', `${long}/${long}`, `a/${long.slice(0, 480)}`]) {
    const { status, body } = await it.request('GET', `/v1/drift/cloud/${resource}`)
    expect(status, JSON.stringify(body)).toBeLessThan(500)
  }
})
