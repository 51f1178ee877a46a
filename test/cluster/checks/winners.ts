/** Checks that one of several conditional writes wins, that the others are told the truth, and that none waits for long. */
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
  type Count,
  type Of,
  type Operation,
} from './operations.ts'

/** Two seconds, and a margin for the disk and for stalls of the node between two of the racer's reads. */
const maxWaitedMs = 3_000
/** The reasons for which a call fails at a node that is itself down, stopping or leaving. One without a response has none. */
const ownFaults: ReadonlySet<string | undefined> = new Set([undefined, 'closed', 'leaving'])

export const isRejection = ({ reason }: Operation): boolean => reason === 'version_mismatch' || reason === 'claim_held'

/**
 * Two writes on one version may both succeed only on different nodes, and must then end as a conflict. One of them must
 * say that it had no turn, unless a partition, a crash or a long stall may have come between them.
 */
export function winners(operations: readonly Operation[], events: readonly Event[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  const connected = spansOf(events, 'connected')
  const conflicts = finalListing(operations)?.conflicts
  const swaps = of(operations, 'swap').filter(({ work }) => work.version !== undefined)
  for (const race of Map.groupBy(swaps, ({ work }) => `${work.key} ${work.version}`).values()) {
    const won = race.filter(isOk)
    if (new Set(race.map(({ node }) => node)).size > 1 && won.length > 0)
      count(won.length === 1 ? 'races with one winner' : 'races with several winners')
    for (const [at, first] of won.entries()) {
      for (const second of won.slice(at + 1)) {
        const { key } = first.work
        const report = (why: string): void =>
          void found.push({ check: 'one winner', message: `${key} has two winners ${why}`, evidence: [first, second] })
        const areInTurn = first.result.withoutTurn === false && second.result.withoutTurn === false
        const areLinked = connected.some((span) => isWithin(span, first) && isWithin(span, second))
        if (first.node === second.node) report('on one node')
        else if (areInTurn && areLinked && areClose(first, second))
          report('that both had their turn, without a partition or a crash')
        else if (conflicts !== undefined && conflicts[key]?.isOpen !== true) report('and no conflict')
        else if (areInTurn) count('two winners in turn, in conflict')
      }
    }
  }
  return found
}

/** A rejection names a value that some write had made by then, and that is not the one which was read, or an older one. */
export function rejections(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  for (const [key, swaps] of byKey(of(operations, 'swap'))) {
    const writes = swaps.filter(mayBeDone)
    for (const op of swaps.filter(isRejection)) {
      const earlier = writes.filter(({ ms }) => ms < op.endMs)
      const { from } = op.work
      const { found: named = null } = op.result
      const isWritten = earlier.some(({ work }) => work.to === named)
      // A concurrent value changes the version, and may stay hidden.
      const isNew = named === from ? hasFork(earlier) : !ancestorsOf(from, earlier).has(named)
      if (isWritten && isNew) continue
      const message = `a write on ${from ?? 'no value'} in ${key} is rejected, and the error names ${named ?? 'no value'}`
      found.push({ check: 'true rejection', message, evidence: [...earlier.slice(-3), op] })
    }
  }
  return found
}

function hasFork(writes: readonly Of<'swap'>[]): boolean {
  return new Set(writes.map(({ work }) => work.from)).size < writes.length
}

/** Returns the values that have led to this one since the entry was created. */
function ancestorsOf(value: string | null, writes: readonly Of<'swap'>[]): ReadonlySet<string | null> {
  const replaced = new Map(writes.map(({ work }) => [work.to, work.from]))
  const ancestors = new Set<string>()
  for (let at = value && replaced.get(value); typeof at === 'string'; at = replaced.get(at)) ancestors.add(at)
  return ancestors
}

/** Whatever happens to the other nodes, a node that works answers a conditional write soon, and not with a failure. */
export function availability(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  for (const op of of(operations, 'swap')) {
    const { node, reason, result } = op
    const { withoutTurn, waitedMs = 0 } = result
    if (withoutTurn !== undefined) count(withoutTurn ? 'winners, without a turn' : 'winners, in turn')
    if (waitedMs > maxWaitedMs) {
      const message = `node ${node} kept a conditional write waiting for ${waitedMs} ms, while it answered reads`
      found.push({ check: 'bounded wait', message, evidence: [op] })
    }
    if (!isOk(op) && !isRejection(op) && !ownFaults.has(reason))
      found.push({ check: 'no failure', message: `node ${node} failed a conditional write`, evidence: [op] })
  }
  return found
}
