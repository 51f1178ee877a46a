/**
 * Checks a history against the guarantees in `guarantees.ts`. It imports no product code. Each check is a function of
 * the operations, and returns an anomaly with the few operations that demonstrate it. An operation with an unknown
 * outcome counts as applied or not, whichever explains the observations.
 */
import { appends, newNodes, ownWrites, privateEntries, registers } from './checks/answers.ts'
import { budgets } from './checks/budgets.ts'
import { causalOrder, transfers } from './checks/causality.ts'
import { fences, holders } from './checks/claims.ts'
import { endedConflicts, escalations, lostWrites, repeatedValues, sizes } from './checks/conflicts.ts'
import { equalListings, finalReads } from './checks/convergence.ts'
import { undoneLaterWrites, staleDecisions } from './checks/decisions.ts'
import { counters, setReads, sets } from './checks/durability.ts'
import { items, tasks } from './checks/lasting.ts'
import { isOk, operationsOf, type Anomaly, type CheckerSettings, type Count } from './checks/operations.ts'
import { availability, rejections, winners } from './checks/winners.ts'
import type { Event, Work } from './history.ts'

export interface Verdict {
  readonly anomalies: readonly Anomaly[]
  readonly stats: Readonly<Record<string, number>>
}

/** A run in which some work never succeeds, or no call of some client, proves too little to pass. */
export interface Expectations extends CheckerSettings {
  readonly requiredWork: readonly Work['f'][]
  readonly requiredClients: readonly string[]
}

export interface Judgement extends Verdict {
  readonly problems: readonly string[]
}

export function judge(events: readonly Event[], expectations: Expectations): Judgement {
  const verdict = check(events, expectations)
  const succeeded = new Set(
    operationsOf(events)
      .filter(isOk)
      .map(({ client }) => client),
  )
  const missingWork = expectations.requiredWork.filter((f) => verdict.stats[`ok: ${f}`] === undefined)
  const problems = [
    ...missingWork.map((f) => `no ${f} succeeded, so its checks judged nothing`),
    ...expectations.requiredClients
      .filter((name) => !succeeded.has(name))
      .map((name) => `no call of ${name} succeeded`),
  ]
  return { ...verdict, problems }
}

export function check(events: readonly Event[], settings: CheckerSettings): Verdict {
  const operations = operationsOf(events)
  const stats: Record<string, number> = {}
  const count: Count = (name) => void (stats[name] = (stats[name] ?? 0) + 1)
  for (const { outcome, work } of operations) {
    count(`operations ${outcome}`)
    if (outcome === 'ok') count(`ok: ${work.f}`)
  }
  const anomalies = [
    ...finalReads(operations, settings),
    ...equalListings(operations),
    ...causalOrder(operations),
    ...transfers(operations),
    ...sets(operations),
    ...setReads(operations),
    ...counters(operations),
    ...privateEntries(operations, events),
    ...appends(operations),
    ...ownWrites(operations, events, count),
    ...registers(operations),
    ...fences(operations),
    ...holders(operations, events, settings, count),
    ...winners(operations, events, count),
    ...rejections(operations),
    ...availability(operations, count),
    ...newNodes(operations),
    ...lostWrites(operations, count),
    ...endedConflicts(operations, count),
    ...repeatedValues(operations, count),
    ...sizes(operations, count),
    ...escalations(operations),
    ...staleDecisions(operations, count),
    ...undoneLaterWrites(operations, count),
    ...budgets(operations),
    ...items(operations),
    ...tasks(operations, count),
  ]
  return { anomalies, stats }
}
