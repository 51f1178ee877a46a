/** What an operator is told about peers that have no link to the node, although there is no outage. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { cluster } from '../testing/cluster/index.ts'
import { defaultPlugins } from './daemon/plugins.ts'
import { Client } from './http-client.ts'

const slowPoll = { timeout: 60_000 }

async function startFleet() {
  const fleet = await cluster(3, { node: () => ({ plugins: defaultPlugins({}) }) })
  const [node, other] = fleet.nodes
  const server = await createHttp({ node, auth: 'none', port: 0 })
  onTestFinished(() => server.close().then(() => fleet[Symbol.asyncDispose]()))
  await node.space('s').counter('c').incr().reached({ timeoutMs: slowPoll.timeout })
  const client = new Client({ node: server.url, token: undefined, agent: undefined })
  const skein = async (line: string) => (await runCommand(line.split(' '), { client: () => client }))?.text as string
  return { fleet, node, other, skein }
}

test('a stopped host is reported until it is forgotten, and one that has left the fleet is not', async () => {
  const { fleet, other, skein } = await startFleet()
  await other.close()
  await expect.poll(() => skein('health'), slowPoll).toMatch(/^node-1 is stopped\./)
  expect(await skein('health')).toContain(`skein peers forget ${other.id}`)
  await skein(`peers forget ${other.id}`)
  await expect.poll(() => skein('health'), slowPoll).toMatch(/^No problems\./)
  await fleet.nodes[2].leave()
  await fleet.nodes[2].close()
  await expect.poll(() => skein('health'), slowPoll).toMatch(/^No problems\./)
})

test('health and status name a broken link', async () => {
  const { node, other, skein } = await startFleet()
  vi.spyOn(node.machine, 'isLinkBroken').mockImplementation((peer) => peer === other.id)
  await expect.poll(() => skein('health'), slowPoll).toMatch(/^node-0 has no link to node-1\./)
  await expect.poll(() => skein('status'), slowPoll).toContain('unknown: no link to node-1')
})

test('a peer that reports to other hosts is not shown as stale or lagging', async () => {
  const { node, other, skein } = await startFleet()
  vi.spyOn(node.fleet, 'reportsElsewhere').mockImplementation((peer) => peer === other.id)
  await expect.poll(() => skein('peers --clocks'), slowPoll).toMatch(/^node-1 +alive +not asked[ ?]+$/m)
})
