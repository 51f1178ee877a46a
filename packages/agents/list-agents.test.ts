/** Listing managed agents over HTTP. */
import { expect, test } from 'vitest'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test("a managed agent without presence is listed as idle on its controller's node", async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const cloud = it.node.space('cloud')
  cloud.as({ agent: 'controller@h-1' }).presence.set({ controller: { host: 'h-1' } })
  const condition = { since: 1_000, reason: 'ready', says: 'it is ready' }
  for (const [agent, is] of [
    ['ada', 'yes'],
    ['bea', 'no'],
  ] as const) {
    cloud.record(`want/agent/${agent}`).set({ agent, tenant: 'acme', plan: 'free', host: 'h-1' })
    cloud
      .as({ allowReserved: true })
      .record(`.skein/seen/agent/${agent}`)
      .set({ Running: { ...condition, is }, Ready: { ...condition, is } })
  }
  expect((await it.request('GET', '/v1/agents')).body['agents']).toMatchObject([
    { agent: 'bea', state: 'offline', phase: 'starting' },
    { agent: 'ada', state: 'idle', phase: 'ready', node: it.node.id },
    { agent: 'controller@h-1', state: 'idle' },
  ])
})

test('a token sees only the managed agents whose records it may read', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  for (const agent of ['ada', 'bea'])
    it.node.space('cloud').record(`want/agent/${agent}`).set({ agent, tenant: 'acme', plan: 'free' })
  const { token } = tokens.create({
    agent: 'ann',
    grants: [{ space: 'cloud', prefix: 'want/agent/bea', permissions: ['read'] }],
  })
  const { body } = await it.request('GET', '/v1/agents', { headers: { authorization: `Bearer ${token}` } })
  expect(body['agents']).toMatchObject([{ agent: 'bea', tenant: 'acme' }])
})
