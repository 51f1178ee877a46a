/** Checks that an update of a card is lost only to a writer that had read it, or to a pick that was shown it. */
import { check as accountFor, type Fields, type Write } from '../../integration/read-think-write/checker.ts'
import { byKey, finalListing, mayBeDone, of, type Anomaly, type Count, type Operation } from './operations.ts'

const outcomes = { ok: 'acknowledged', fail: 'rejected', info: 'unknown' } as const

export function updates(operations: readonly Operation[], count: Count): Anomaly[] {
  const found: Anomaly[] = []
  const listing = finalListing(operations)
  if (listing === undefined) return found
  for (const [card, ops] of byKey(of(operations, 'update', 'pick'))) {
    const writes = of(ops, 'update').map(({ client, work, outcome }): Write => ({
      ...work,
      agent: client,
      card,
      outcome: outcomes[outcome],
    }))
    const picks = of(ops, 'pick').filter(mayBeDone)
    const value = (listing.entries[card]?.value ?? {}) as Fields
    const open = listing.conflicts[card] ?? []
    const disputed = [...open, ...picks.flatMap(({ work }) => work.discarded)].map((fields) => ({ card, fields }))
    if (open.length > 0) count('cards in conflict at the end')
    const { lost } = accountFor(writes, { cards: { [card]: value }, disputed })
    if (lost.length > 0) {
      const message = `acknowledged, and neither read by a later writer nor shown in a conflict: ${lost.join(', ')}`
      found.push({ check: picks.length > 0 ? 'pick' : 'lost update', message, evidence: ops.filter(mayBeDone) })
    }
    // Only the end counts here. A read may show a write that a crash takes back, and whose resend is rejected.
    const left = new Set([value, ...open].flatMap((fields) => Object.values(fields)))
    for (const op of of(ops, 'update')) {
      if (mayBeDone(op) || !Object.values(op.work.fields).some((written) => left.has(written))) continue
      found.push({ check: 'once', message: `${card} ends with the value of a rejected update`, evidence: [op] })
    }
  }
  return found
}
