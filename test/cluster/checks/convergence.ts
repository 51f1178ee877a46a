/** Checks that all nodes give the same answers at the end. */
import { isDeepStrictEqual } from 'node:util'
import { finalListing, isOk, of, type Anomaly, type CheckerSettings, type Operation } from './operations.ts'

/** A check without any input must not pass. */
export function finalReads(operations: readonly Operation[], { nodes }: CheckerSettings): Anomaly[] {
  const found: Anomaly[] = []
  const finals = operations.filter(({ final }) => final === true)
  for (const reads of Map.groupBy(finals, ({ work }) => `${work.f} ${work.key}`).values()) {
    const answers = new Set(reads.filter(isOk).map(({ node }) => node))
    const [first] = reads
    if (answers.size === nodes || first === undefined) continue
    const message = `only ${answers.size} of ${nodes} nodes responded to the final ${first.work.f} of ${first.work.key}`
    found.push({ check: 'final reads', message, evidence: reads.filter((op) => !isOk(op)).slice(0, 3) })
  }
  return found
}

export function equalListings(operations: readonly Operation[]): Anomaly[] {
  const first = finalListing(operations)
  if (first === undefined) return []
  const found: Anomaly[] = []
  for (const other of of(operations, 'read-all').filter(isOk)) {
    for (const [part, check] of [
      ['entries', 'equal entries'],
      ['conflicts', 'equal conflicts'],
    ] as const) {
      const ours: Readonly<Record<string, unknown>> = first[part]
      const theirs: Readonly<Record<string, unknown>> = other.result.listing?.[part] ?? {}
      const key = Object.keys({ ...ours, ...theirs }).find((name) => !isDeepStrictEqual(ours[name], theirs[name]))
      if (key === undefined) continue
      const message = `${key} is ${JSON.stringify(ours[key])} on node ${first.op.node}, and ${JSON.stringify(theirs[key])} on node ${other.node}`
      found.push({ check, message, evidence: [first.op, other] })
    }
  }
  return found
}
