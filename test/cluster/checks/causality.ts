/** Checks that writes become visible in causal order, and transactions as a whole. */
import { byKey, finalListing, isOk, mayBeDone, of, type Anomaly, type Of, type Operation } from './operations.ts'

/**
 * A read that shows an element also shows whatever the element's node had shown or acknowledged before the element was
 * added. It is enough to test the last element from each run of each node, because that one depends on the most.
 */
export function causalOrder(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  const placeOf = ({ node, run }: Operation): string => `${node} ${run}`
  for (const onKey of byKey(of(operations, 'add', 'read-set').filter(isOk)).values()) {
    const reads = of(onKey, 'read-set')
    const readsByPlace = Map.groupBy(reads, placeOf)
    const addsByPlace = Map.groupBy(
      of(onKey, 'add').filter(({ hasMoved }) => !hasMoved),
      placeOf,
    )
    for (const read of reads) {
      const shown = new Set(read.result.elements)
      for (const [place, adds] of addsByPlace) {
        const effect = adds.findLast(({ work }) => shown.has(work.element))
        if (effect === undefined) continue
        const isBefore = ({ endMs }: Operation): boolean => endMs < effect.ms
        const causes = [...adds.filter(isBefore), ...(readsByPlace.get(place)?.filter(isBefore).slice(-1) ?? [])]
        const cause = causes.find((op) => !elementsOf(op).every((element) => shown.has(element)))
        if (cause === undefined) continue
        const missing = elementsOf(cause).find((element) => !shown.has(element))
        const message = `node ${read.node} shows ${effect.work.element} without ${missing}, which node ${effect.node} had before it`
        found.push({ check: 'causal order', message, evidence: [cause, effect, read] })
      }
    }
  }
  return found
}

function elementsOf({ work, result }: Of<'add' | 'read-set'>): readonly string[] {
  return work.f === 'add' ? [work.element] : (result.elements ?? [])
}

/** Transfers keep the sum of the accounts at zero, and only those that were not rejected change a balance. */
export function transfers(operations: readonly Operation[]): Anomaly[] {
  const found: Anomaly[] = []
  for (const read of of(operations, 'read-accounts').filter(isOk)) {
    const sum = Object.values(read.result.balances ?? {}).reduce((total, balance) => total + balance, 0)
    if (sum === 0) continue
    found.push({ check: 'transaction', message: `the accounts sum to ${sum} on node ${read.node}`, evidence: [read] })
  }
  const all = of(operations, 'transfer')
  for (const op of all.filter((transfer) => transfer.work.isInvalid && isOk(transfer)))
    found.push({ check: 'transaction', message: 'an invalid transaction was acknowledged', evidence: [op] })
  const listing = finalListing(operations)
  if (listing === undefined) return found
  for (const account of new Set(all.flatMap(({ work }) => [work.key, work.to]))) {
    let [min, max] = [0, 0]
    for (const op of all.filter((transfer) => mayBeDone(transfer) && !transfer.work.isInvalid)) {
      const { key, to, amount } = op.work
      const change = (to === account ? amount : 0) - (key === account ? amount : 0)
      min += isOk(op) ? change : Math.min(0, change)
      max += isOk(op) ? change : Math.max(0, change)
    }
    const balance = Number(listing.entries[account]?.value ?? 0)
    if (balance >= min && balance <= max) continue
    const message = `${account} ends at ${balance}; expected ${min} to ${max}`
    found.push({ check: 'transaction', message, evidence: [listing.op] })
  }
  return found
}
