/** Checks the answers to claims: their fences, and who holds them. */
import type { Event } from '../history.ts'
import {
  areClose,
  byKey,
  finalListing,
  isOk,
  isWithin,
  mayBeDone,
  of,
  spansOf,
  type Anomaly,
  type CheckerSettings,
  type Count,
  type Operation,
  type Span,
} from './operations.ts'

export function fences(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const all = of(operations, 'acquire', 'renew', 'read-claim').filter(isOk)
  for (const [name, here] of Map.groupBy(all, ({ work, node }) => `${work.key} ${node}`)) {
    /**
     * The acknowledged operation with the highest fence that ended before. It is durable, so restarts do not matter.
     */
    const granted = here.filter(({ work }) => work.f !== 'read-claim')
    for (const op of here) {
      const fence = op.result.fence ?? 0
      const before = granted.filter(({ endMs }) => endMs < op.ms)
      const highest = before.reduce<Operation | undefined>(
        (max, other) => ((other.result.fence ?? 0) > (max?.result.fence ?? 0) ? other : max),
        undefined,
      )
      if (highest === undefined) continue
      const max = highest.result.fence ?? 0
      const isNew = op.work.f === 'acquire'
      if (fence > max || (fence === max && !isNew)) continue
      const message = `${name.split(' ')[0] ?? ''} on node ${op.node}: fence ${fence} ${isNew ? 'is issued' : 'is shown'} after ${max}`
      found.push({ check: 'fence', message, evidence: [highest, op] })
    }
  }
  const finals = of(operations, 'read-claim').filter((op) => isOk(op) && op.final === true)
  for (const [key, reads] of byKey(finals)) {
    const issued = all.filter(({ work }) => work.key === key && work.f !== 'read-claim')
    const highest = issued.reduce((max, { result }) => Math.max(max, result.fence ?? 0), 0)
    for (const read of reads) {
      if ((read.result.fence ?? 0) >= highest) continue
      const evidence = [...issued.filter(({ result }) => result.fence === highest).slice(0, 1), read]
      found.push({
        check: 'fence',
        message: `${key} ends at fence ${read.result.fence ?? 0} on node ${read.node}, and ${highest} was issued`,
        evidence,
      })
    }
  }
  return found
}

/** The interval in which an owner certainly held a claim: from the response until the claim expires or is released. */
interface Tenure {
  readonly op: Operation
  readonly owner: string
  readonly fence: number
  readonly toMs: number
  /** It is the first with this fence and this owner. */
  readonly isNew: boolean
}

function tenuresOf(operations: readonly Operation[], key: string, maxClockSkewMs: number): Tenure[] {
  const own = operations.filter(({ work }) => work.key === key)
  const releases = of(own, 'release')
  const firsts = new Map<string, Operation>()
  return of(own, 'acquire', 'renew')
    .filter(isOk)
    .map((op) => {
      const { owner } = op.work
      const fence = op.result.fence ?? 0
      // A release counts even if it came first, on a node from which this one had not heard.
      const release = releases.find(({ work }) => work.owner === owner && work.fence === fence)
      const expiresMs = op.ms + (op.result.ttlMs ?? 0) - maxClockSkewMs
      const name = `${owner} ${fence}`
      const first = firsts.get(name) ?? op
      firsts.set(name, first)
      const toMs = Math.min(expiresMs, release?.ms ?? Infinity)
      return { op, owner, fence, toMs, isNew: first === op }
    })
}

/**
 * Two holders, or a fence that was used twice, are never accepted if both acquisitions had their turn while all nodes
 * were linked. Otherwise a claim is not a lock. They are then accepted unless both requests were within one time without
 * faults, with enough time between them for the first to spread. In any case, the claim must end in conflict.
 */
export function holders(
  operations: readonly Operation[],
  events: readonly Event[],
  { propagationMs, maxClockSkewMs }: CheckerSettings,
  count: Count,
): Anomaly[] {
  const found: Anomaly[] = []
  const calm = spansOf(events, 'calm')
  const connected = spansOf(events, 'connected')
  const conflicts = finalListing(operations)?.conflicts
  const isKnown = (first: Operation, second: Operation): boolean =>
    isOk(first) &&
    (first.node === second.node
      ? first.endMs < second.ms
      : calm.some(
          ({ fromMs, toMs }) => second.ms <= toMs && Math.max(first.endMs, fromMs) + propagationMs <= second.ms,
        ))
  for (const key of new Set(of(operations, 'acquire').map(({ work }) => work.key))) {
    const tenures = tenuresOf(operations, key, maxClockSkewMs)
    const isSilent = conflicts !== undefined && conflicts[key]?.isOpen !== true
    const takers = of(operations, 'acquire', 'renew').filter((op) => op.work.key === key && mayBeDone(op))
    /**
     * Reports whether another holder took over the claim when a partition healed, with neither having seen the other
     * before.
     */
    const isSuperseded = (first: Tenure, byMs: number): boolean =>
      takers.some(
        (other) =>
          other.work.owner !== first.owner &&
          other.ms < byMs &&
          (!isOk(other) || (other.result.fence ?? 0) >= first.fence) &&
          !isKnown(first.op, other) &&
          !isKnown(other, first.op),
      )
    /** A renewal takes no turn. Any other taker that had none may have superseded the first holder. */
    const areInTurn = (first: Tenure, second: Tenure, span: Span): boolean => {
      const hadTurn = ({ op, isNew }: Tenure): boolean =>
        isNew && op.work.f === 'acquire' && op.result.withoutTurn === false && isWithin(span, op)
      const isRival = (other: Operation): boolean => {
        const tenure = tenures.find(({ op }) => op === other)
        if (tenure === undefined) return other.endMs > span.fromMs
        return tenure.owner !== first.owner && tenure.fence >= first.fence && !hadTurn(tenure)
      }
      return hadTurn(first) && hadTurn(second) && !takers.some((other) => other.ms < second.op.endMs && isRival(other))
    }
    for (const first of tenures) {
      for (const second of tenures) {
        // Each owner is one process, and a renewal takes the claim from no other holder.
        if (second.owner === first.owner || !second.isNew || second.op.ms < first.op.ms) continue
        const isInTurn = areClose(first.op, second.op) && connected.some((span) => areInTurn(first, second, span))
        if (isInTurn) count('pairs of holders in turn')
        const isRace = !isInTurn && (!isKnown(first.op, second.op) || isSuperseded(first, second.op.endMs))
        const judge = (check: 'two holders' | 'one fence', what: string): void => {
          if (isRace && !isSilent) return count(`claims in conflict: ${check}`)
          found.push({ check, message: isRace ? `${what}, without a conflict` : what, evidence: [first.op, second.op] })
        }
        // A slow request may have been granted after the later one had given the claim back.
        const isOvertaken =
          second.fence < first.fence &&
          tenures.every(
            ({ owner, fence, toMs }) => owner !== second.owner || fence !== second.fence || toMs <= first.op.endMs,
          )
        if (second.op.endMs < first.toMs && !isOvertaken) {
          const held = `${first.owner} holds ${key} with fence ${first.fence} until ${Math.round(first.toMs)} ms`
          judge('two holders', `${held}, and ${second.owner} acquires it with ${second.fence}`)
        }
        if (first.fence === second.fence && first.isNew)
          judge('one fence', `${first.owner} and ${second.owner} both got fence ${first.fence} of ${key}`)
      }
    }
  }
  return found
}
