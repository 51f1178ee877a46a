/** What turns add to the health report. */
import { listText } from '../../base/text/format.ts'
import { keptRoundTrips } from '../../node/machine/links.ts'
import { createProblem, type HealthChecks, type PluginProblem } from '../../service/health.ts'
import type { Service } from '../../service/service.ts'
import { WriteTurns } from '../driver/write-turns.ts'
import { maxRoundTripMs } from '../timing.ts'

export const turnHealth: HealthChecks = {
  inspect: (service) => Promise.resolve({ problems: distantHomeProblems(service) }),
}

/** Reports the peers that are too far away to ask for turns. The quickest recent probe counts, so a stall does not. */
function distantHomeProblems(service: Service): readonly PluginProblem[] {
  const { node } = service
  const distant = [...node.hooksOf(WriteTurns).host.protocol.possibleHops].flatMap((hop) => {
    const roundTripsMs = node.machine.links.peer(hop)?.roundTripsMs ?? []
    const quickestMs = Math.min(...roundTripsMs)
    if (roundTripsMs.length < keptRoundTrips || quickestMs <= maxRoundTripMs) return []
    return `${service.nameOf(hop)} (${Math.ceil(quickestMs)} ms)`
  })
  if (distant.length === 0) return []
  const name = service.nameOf(node.id)
  const summary = `Round trips from ${name} to ${listText(distant.sort())} are too slow for one winner`
  const detail = `The conditional writes of ${name} get their turns there, or will if the home fails. Beyond ${maxRoundTripMs} ms, two updates of one version can both succeed, and a task can start twice.`
  const remedy =
    'Check the network and the load of these nodes. If they are far apart, hold each space in one region with `--spaces`, or make work that must not run twice an exclusive task.'
  return [createProblem('node', [summary, detail, remedy], ['fleet'], { count: distant.length })]
}
