// @module-tag nightly
import { expect, test } from 'vitest'
import { getHealthReport } from '../../../packages/health/health-report.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { keptRoundTrips } from '../../node/machine/links.ts'
import { trustedCaller } from '../../service/auth/authorize.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { maxRoundTripMs } from '../timing.ts'

test('[OW19] a node that takes turns reports a distant home, while it is distant', { timeout: 90_000 }, async () => {
  await using fleet = await cluster(2, { node: { memory: true } })
  const [a, b] = fleet.nodes
  await using servedA = await serveNode(a)
  await using servedB = await serveNode(b)
  const summaries = async (): Promise<string[]> => {
    const reports = [servedA, servedB].map(({ server }) => getHealthReport(server.service, trustedCaller('local')))
    return (await Promise.all(reports)).flatMap(({ problems }) => problems.map(({ summary }) => summary))
  }
  const links = () => [a.machine.links.peer(b.id as NodeId), b.machine.links.peer(a.id as NodeId)]
  const slowProbeCounts = (): number[] =>
    links().map((peer) => peer?.roundTripsMs?.filter((ms) => ms > maxRoundTripMs).length ?? 0)
  const poll = { timeout: 20_000 }
  const delayMs = 0.6 * maxRoundTripMs
  await a.space('s').record('k').set({ n: 0 })
  await fleet.converged()

  await fleet.delay(delayMs)
  await expect.poll(slowProbeCounts, poll).toEqual([keptRoundTrips, keptRoundTrips])
  expect(await summaries()).toEqual([])

  for (const node of [a, b]) await node.space('s').record(node.id).create({ n: 0 })
  // The home itself asks no peer.
  expect(await summaries()).toEqual([expect.stringMatching(/^Round trips from .+ \(\d+ ms\) are too slow/)])

  await fleet.delay(0)
  await expect.poll(() => Math.max(...slowProbeCounts()), poll).toBeLessThan(keptRoundTrips)
  expect(await summaries()).toEqual([])

  // A new link has had too few probes to tell.
  for (const peer of links()) Object.assign(peer ?? {}, { roundTripsMs: [10 * maxRoundTripMs] })
  expect(await summaries()).toEqual([])
})
