// @module-tag nightly
/** What the command line and the metrics say before, during and after a partition of two nodes from two others. */
import { expect, test, vi } from 'vitest'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { cluster } from '../testing/cluster/index.ts'
import type { Table } from './command.ts'
import { defaultPlugins } from './daemon/plugins.ts'
import { Client } from './http-client.ts'
import { registerNodeGauges } from './telemetry/log-and-metrics-observer.ts'
import { openMetrics } from './telemetry/metrics.ts'

const slowPoll = { timeout: 90_000, interval: 250 }

test('a partition is reported as a possible partition, with what each side lacks', { timeout: 180_000 }, async () => {
  await using fleet = await cluster(4, { node: () => ({ plugins: defaultPlugins({}) }) })
  const [near, , far] = fleet.nodes
  await using served = await serveNode(near)
  const client = new Client({ node: served.server.url, token: undefined, agent: undefined })
  const skein = (line: string) => runCommand(line.split(' '), { client: () => client })
  const textOf = async (line: string): Promise<unknown> => (await skein(line))?.text
  const metrics = openMetrics()
  registerNodeGauges(metrics, near)

  await near.space('s').counter('c').incr().reached()
  await vi.waitFor(async () => {
    expect(await textOf('peers --clocks')).toMatch(
      /^node-0 +this node +(\w{8}) +0 +1\n(node-\d +alive .* \1 +0 +1\n?){3}$/m,
    )
  }, slowPoll)
  expect(await metrics.text()).toContain('skein_vector_divergence 0\n')

  await fleet.partition([0, 1], [2, 3], { mode: 'reset' })
  for (let count = 0; count < 3; count++) near.space('s').counter('c').incr()
  far.space('s').counter('c').incr()
  const outage = /2 of 4 nodes unreachable since \d\d:\d\d \(down, or a partition\)/
  await vi.waitFor(async () => expect(await textOf('status')).toMatch(outage), slowPoll)
  expect(await textOf('status')).toMatch(/^synced +unknown: .*node-2 \(3 changes unacknowledged\) and node-3/m)
  // A report that was slow to build is cached.
  await expect
    .poll(async () => (await client.call('health')).problems, slowPoll)
    .toMatchObject([{ kind: 'node', summary: '2 of 4 nodes unreachable (down, or a partition)' }])
  expect(await metrics.text()).toContain('skein_vector_divergence 3\n')
  const clocks = await skein('peers --clocks --space s')
  expect(clocks?.note).toMatch(outage)
  expect(clocks?.text).toMatch(/^node-0 +this node +\w{8} +0 known +4$/m)
  expect(clocks?.text).toMatch(/^node-2 +unreachable +.*, stale +\? +<= 3 +1 \(-3\)$/m)
  expect(clocks?.data).toMatchObject({
    unreachable: { count: 2 },
    spaces: [
      { origins: [{ name: 'node-0', newest: 4 }], replicas: [[4], [4], [1], [1]].map((vector) => ({ vector })) },
    ],
  })
  const { rows } = (await textOf('verify')) as Table
  expect(rows.find(([, peer]) => peer === far.settings.name)?.slice(2, 4)).toEqual([
    { text: 'unreachable', tone: 'warning' },
    '',
  ])

  const { incidents } = await client.call('timeline', {})
  expect(incidents.map(({ kind, until }) => [kind, until])).toEqual([
    ['node', undefined],
    ['node', undefined],
  ])
  expect((await near.replication.status()).history?.outages).toEqual([{ fromMs: incidents[0]?.since }])

  await skein(`peers forget ${far.id}`)
  expect(await textOf('status')).toContain('1 of 3 nodes unreachable')

  await fleet.heal()
  await vi.waitFor(async () => expect(await textOf('status')).toMatch(/^synced +yes, with 3 peers$/m), slowPoll)
  expect(await metrics.text()).toContain('skein_vector_divergence 0\n')
  expect((await near.replication.status()).history?.outages).toMatchObject([{ toMs: expect.any(Number) as number }])
})
