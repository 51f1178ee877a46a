/** Listing agents and their activity over HTTP. */
import { expect, test } from 'vitest'
import type { Difference } from '../../src/tasks/drift/drift-types.ts'
import type { SpaceHandle } from '../../src/node/api/space-handle.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { encodeRecordedState } from '../worker/reconciler/resource-records.ts'

const stuck: Difference = {
  class: 'stuck',
  adapter: 'tmux',
  triage: 'drift',
  plannedAction: 'restart',
  confidence: 1,
  reason: 'tmux has seen no sign of life',
  since: 1_000,
}

function put(space: SpaceHandle, kind: string, id: string, drift: readonly Difference[], isFound = true): void {
  const observed = { tmux: isFound ? [{ id: `agent-${id}`, desiredId: id, fields: {} }] : [] }
  space
    .as({ allowReserved: true })
    .record(`.skein/seen/${kind}/${id}`)
    .set(encodeRecordedState({ externalIds: {}, baseline: {}, drift, observed }))
}

interface Body {
  readonly agents: readonly { readonly agent: string; readonly state: string; readonly space: string }[]
  readonly counts: object
  readonly cursor?: string
}

test('agents of all spaces are listed with their activity, stuck agents first', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const [fleet, shop] = [it.node.space('fleet'), it.node.space('shop')]
  for (const agent of ['idler', 'worker']) fleet.as({ agent }).presence.set(1)
  await fleet.tasks.add('review/1', { input: 1 })
  await fleet.tasks.add('review/2', { input: 1 })
  const begunAt = Date.now()
  for (let at = 0; at < 2; at++) await fleet.as({ agent: 'worker' }).tasks.next(['review'])
  await fleet.tasks.add('pay/1', { input: 1 })
  await fleet.as({ agent: 'hung' }).tasks.next(['pay'])
  put(fleet, 'agents on h-1', 'hung', [stuck])
  put(fleet, 'agents on h-1', 'idler', [{ ...stuck, triage: 'lag' }])
  put(fleet, 'agents on h-1', 'gone', [{ ...stuck, class: 'missing', reason: 'tmux does not have it' }], false)
  put(fleet, 'agents on h-1', 'silent', [])
  put(fleet, 'agents on h-1', 'tmux:vim', [{ ...stuck, class: 'unowned' }])
  put(fleet, 'vm', 'vm-1', [stuck])
  shop.as({ agent: 'idler' }).presence.set(1)
  const { body } = await it.request('GET', '/v1/activity')
  const here = { node: it.node.id, seenAt: expect.any(Number) as number }
  expect(body).toEqual({
    agents: [
      {
        agent: 'hung',
        space: 'fleet',
        state: 'stuck',
        cause: stuck.reason,
        since: 1_000,
        task: { id: 'pay/1', title: 'Pay 1', since: expect.any(Number) as number },
        seenAt: expect.any(Number) as number,
      },
      {
        agent: 'worker',
        space: 'fleet',
        state: 'working',
        task: { id: 'review/1', title: 'Review 1', since: expect.any(Number) as number },
        tasks: 2,
        ...here,
      },
      { agent: 'idler', space: 'fleet', state: 'idle', ...here },
      { agent: 'idler', space: 'shop', state: 'idle', ...here },
      { agent: 'silent', space: 'fleet', state: 'unknown' },
      { agent: 'gone', space: 'fleet', state: 'offline', cause: 'tmux does not have it', since: 1_000 },
    ],
    counts: { stuck: 1, working: 1, idle: 2, unknown: 1, offline: 1 },
  })
  const [, worker] = body['agents'] as readonly { readonly seenAt: number }[]
  expect(worker?.seenAt).toBeGreaterThanOrEqual(begunAt - 1_000)
  expect(worker?.seenAt).toBeLessThanOrEqual(Date.now())

  const found: string[] = []
  let cursor = ''
  do {
    const page = (await it.request('GET', `/v1/activity?limit=2${cursor}`)).body as unknown as Body
    found.push(...page.agents.map(({ agent, space }) => `${agent} ${space}`))
    cursor = page.cursor === undefined ? '' : `&cursor=${page.cursor}`
  } while (cursor !== '')
  expect(found).toEqual(['hung fleet', 'worker fleet', 'idler fleet', 'idler shop', 'silent fleet', 'gone fleet'])
  const idle = (await it.request('GET', '/v1/activity?space=shop&state=idle')).body as unknown as Body
  expect(idle).toMatchObject({ agents: [{ agent: 'idler', space: 'shop' }], counts: { idle: 1, working: 0 } })
  const named = (await it.request('GET', '/v1/activity?name=idler')).body as unknown as Body
  expect(named.agents.map(({ space }) => space)).toEqual(['fleet', 'shop'])
})

test('a token sees only the agents whose presence, tasks or findings it may read', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const [fleet, shop] = [it.node.space('fleet'), it.node.space('shop')]
  for (const space of [fleet, shop]) {
    space.as({ agent: 'present' }).presence.set(1)
    for (const name of ['review', 'pay']) {
      await space.tasks.add(`${name}/1`, { input: 1 })
      await space.as({ agent: `${name}er` }).tasks.next([name])
    }
    put(space, 'agent', 'found', [])
  }
  const namesFor = async (prefix: string): Promise<readonly string[]> => {
    const { token } = tokens.create({ agent: 'ann', grants: [{ space: 'fleet', prefix, permissions: ['read'] }] })
    const headers = { authorization: `Bearer ${token}` }
    const { agents } = (await it.request('GET', '/v1/activity', { headers })).body as unknown as Body
    expect((await it.request('GET', '/v1/activity?space=shop', { headers })).status).toBe(403)
    return agents.map(({ agent, space }) => `${agent} ${space}`)
  }
  expect(await namesFor('.skein/task/review/')).toEqual(['reviewer fleet'])
  expect(await namesFor('.skein/seen/agent/')).toEqual(['found fleet'])
  expect(await namesFor('')).toEqual(['payer fleet', 'reviewer fleet', 'present fleet', 'found fleet'])
})

test('agents stay listed when their node becomes unreachable', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { journal } = it.node
  await it.node.space('fleet').register('x').set(1).durable
  journal.set(['name', 'n1'], 'cairo')
  journal.set(['node', 'n1'], -Date.now())
  journal.set(['agent', 'fleet', 'billing-7'], `n1@${Date.now()}`)
  expect((await it.request('GET', '/v1/activity')).body['agents']).toMatchObject([
    { agent: 'billing-7', state: 'offline', cause: 'was on cairo, which is unreachable', node: 'n1' },
  ])
})
