/** The health report on a slow network. It takes a minute, because lag must last that long to be reported. */
import { expect, test } from 'vitest'
import { trustedCaller } from '../../src/service/auth/authorize.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/cluster/index.ts'
import { getHealthReport } from './health-report.ts'

test('a node that gets every change late reports lag until the network recovers', { timeout: 300_000 }, async () => {
  await using fleet = await cluster(2)
  await using served = await serveNode(fleet.nodes[1])
  const writeAndReport = async (): Promise<readonly string[]> => {
    fleet.nodes[0].space('s').counter('c').incr()
    return (await getHealthReport(served.server.service, trustedCaller('local'))).problems.map(({ kind }) => kind)
  }
  const slowPoll = { timeout: 120_000, interval: 500 }
  await fleet.delay(1_300, { from: [0], to: [1] })
  await expect.poll(writeAndReport, slowPoll).toContain('lag')
  await fleet.delay(0)
  await expect.poll(writeAndReport, slowPoll).toEqual([])
})
