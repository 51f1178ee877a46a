/** Two winners are a conflict, nothing else is a race, and connected deciders have one winner. Judged from the calls. */
import type { Conflict } from '../../../src/conflicts/resolve/evidence.ts'
import { recordIdOf } from '../../../src/conflicts/system-keys.ts'
import { covers } from '../../../src/crdt/version-vector.ts'
import type { Space } from '../../../src/replica/space.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import type { Host } from '../../../packages/testing/sim/node-driver.ts'
import { falseRaces, racersAmong, silentRaces, type Winner } from '../../support/races/judge.ts'
import { conditionalKeys } from '../../support/races/programs.ts'
import { observers, openConflicts } from '../checkers/conflicts.ts'
import { ClockSpread } from '../clock-spread.ts'
import { agentOf, type EndedCall, type EndedDecision, type Outcome } from './calls.ts'
import { healthyFromMs, type Climate } from './scenarios.ts'

export class RaceOracle {
  readonly #context: CheckerContext
  readonly #climate: Climate
  /** The entries of the racing agents. The ordinary workload has others. */
  readonly #keys = new Set<string>()
  readonly #winners: (EndedCall & Winner)[] = []
  readonly #decisions: EndedDecision[] = []
  readonly #clocks: ClockSpread

  constructor(context: CheckerContext, climate: Climate) {
    this.#context = context
    this.#climate = climate
    this.#clocks = new ClockSpread(context)
  }

  readClock(host: Host): void {
    this.#clocks.read(host)
  }

  ended(call: EndedCall): void {
    const { host, operations, versions, dot } = call
    for (const { key } of operations) this.#keys.add(key)
    if (dot === undefined) return
    for (const key of conditionalKeys(operations, versions)) this.#winners.push({ ...call, key, agent: agentOf(host) })
  }

  /** Each conflict is decided in one round, in which all choices differ. */
  decided(decision: EndedDecision): void {
    const { host, shown, dot, error } = decision
    this.#context.count(`deciders: ${error?.code ?? 'won'}`)
    if (dot === undefined || !this.#isSound) return
    for (const other of this.#decisions.filter((each) => each.shown.id === shown.id)) {
      const isRival = areConcurrent(other, decision) || other.shown.revision === shown.revision
      const areInTurn = this.#climate === 'stalls' && !other.withoutTurn && !decision.withoutTurn
      if (!isRival || (other.endedMs < healthyFromMs(this.#climate, this.#context) && !areInTurn)) continue
      const message = `nodes ${other.host.index} and ${host.index} have both decided ${shown.keys.join()}`
      this.#context.violate('one decider', message)
    }
    this.#decisions.push(decision)
  }

  quiescent(): void {
    const context = this.#context
    if (!this.#isSound) return context.count('races: not judged, because a directory was lost or copied')
    const name = context.spaceNames[0] as string
    // Another checker requires that all nodes list the same conflicts.
    const [host] = context.holders(name)
    const space = host?.replica?.find(name)
    if (host === undefined || space === undefined) return
    // A write that a crash has taken back was never acknowledged.
    const isKept = (call: EndedCall | EndedDecision): boolean =>
      call.space.id === space.id && call.dot !== undefined && covers(space.vector, call.dot)
    const winners = this.#winners.filter(isKept)
    const racers = racersAmong(winners, areConcurrent)
    const conflicts = allConflicts(host, space).filter(({ keys }) => keys.some((key) => this.#keys.has(key)))
    const decisions = this.#decisions.filter(isKept)
    // The correction of a race is a conditional write too.
    const corrections = decisions.flatMap((each) =>
      each.shown.keys.map((key) => ({ ...each, key, agent: agentOf(each.host) })),
    )
    const possible = racersAmong([...winners, ...corrections], areConcurrent)
    for (const message of falseRaces(possible, conflicts)) context.violate('true races', message)
    if (this.#clocks.exceedsRetention)
      return context.count('races: not required, because a clock has outrun their retention')
    for (const message of silentRaces(racers, conflicts)) context.violate('listed races', message)
    for (const { key, operations } of racers)
      context.count(`races: a winner with a rival, ${operations.find((each) => each.key === key)?.type ?? 'deletion'}`)
    this.#checkRivalDecisions(decisions, conflicts)
  }

  #checkRivalDecisions(decisions: readonly EndedDecision[], conflicts: readonly Conflict[]): void {
    for (const [id, made] of Map.groupBy(decisions, ({ shown }) => shown.id)) {
      const conflict = conflicts.find((each) => each.id === id)
      // In chaos, a policy or the ordinary workload may have decided too.
      if (conflict !== undefined && conflict.decisions.length > made.length) continue
      const last = made.filter((a) => !made.some((b) => a !== b && hasSeen(b, a)))
      const isListed = conflict?.state === 'open' && conflict.reasons.some(({ kind }) => kind === 'decisions')
      if (isListed) this.#context.count('races: two decisions')
      if (isListed === last.length > 1) continue
      // [M57] Each side of a partition may have decided an incident of its own. Their corrections are then the conflict.
      const agents = last.flatMap(({ shown }) => [...new Set(shown.sides.map(({ agent }) => agent))])
      if (!isListed && conflict?.state === 'open' && new Set(agents).size === agents.length) continue
      const message = `${made[0]?.shown.keys.join()} has ${last.length} last decisions, and ${isListed ? 'a' : 'no'} race of decisions`
      this.#context.violate(isListed ? 'true races' : 'listed races', message)
    }
  }

  /** A dot identifies one write. */
  get #isSound(): boolean {
    return this.#climate !== 'chaos' || (!this.#context.rolledBack && !this.#context.cloned)
  }
}

function hasSeen({ vector }: Outcome, { dot }: Outcome): boolean {
  return dot !== undefined && covers(vector, dot)
}

function areConcurrent(a: Outcome, b: Outcome): boolean {
  return !hasSeen(a, b) && !hasSeen(b, a)
}

/** Returns the open conflicts and the closed ones. */
function allConflicts(host: Host, space: Space): Conflict[] {
  const { node } = observers.get(space) ?? {}
  if (node === undefined) return []
  const { index, decisions } = node.layer
  const closed = [...node.keys()]
    .flatMap((key) => recordIdOf(key) ?? [])
    .flatMap((id) => index.read(id) ?? [])
    .filter(({ state }) => state === 'closed')
  return [...openConflicts(host, space.name), ...closed.map((conflict) => decisions.evidence(conflict, host.nowMs))]
}
