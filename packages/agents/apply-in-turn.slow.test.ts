// @module-tag alone
import { expect, onTestFinished, test } from 'vitest'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { agentsPlugin } from './plugin.ts'

const pro = { plan: 'pro', runtime: { image: 'assistant:1.4', memory: '512MiB' } }
const ada = { agent: 'ada', tenant: 'acme', plan: 'pro' }

test('of two connected nodes, one puts a manifest that is based on a version', async () => {
  const fleet = await cluster(2, { node: { memory: true, plugins: [agentsPlugin] } })
  onTestFinished(() => fleet.close())
  await using first = await serveNode(fleet.nodes[0])
  await using second = await serveNode(fleet.nodes[1])
  await first.request('POST', '/v1/agents/cloud', { body: { manifests: [pro, ada] } })
  await fleet.converged()
  await fleet.delay(20)
  const headers = { 'if-match': `"${first.node.space('cloud').version('want/agent/ada')}"` }
  const puts = [first, second].map(async ({ request }, at) => {
    const { body } = await request('PUT', '/v1/agents/cloud/ada', { headers, body: { tenant: `t${at}`, plan: 'pro' } })
    return (body as { readonly code?: string }).code ?? 'written'
  })
  expect((await Promise.all(puts)).sort()).toEqual(['version_mismatch', 'written'])
})
