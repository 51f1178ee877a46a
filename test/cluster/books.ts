/** Judges transfers that ran under faults: each was applied once, and each account adds up or is in a conflict. */
import { byKey, isOk, mayBeDone, type Of } from './checks/operations.ts'
import type { TestCluster } from './cluster.ts'
import type { Findings } from './findings.ts'
import { convergenceTimeoutMs } from './fleet.ts'
import type { Row } from './history.ts'
import { balanceOf, names, openingBalance } from './teller.ts'

/** The agents move on to new accounts after so many transactions, so that a conflict excuses little. */
const transactionsPerBank = 30

/** Returns the prefix of the accounts for the transaction with this number. */
export function bankOf(transaction: number): string {
  return `bank-${Math.floor(transaction / transactionsPerBank)}/`
}

export async function checkBooks(
  cluster: TestCluster,
  space: string,
  transactions: readonly Of<'transact'>[],
  findings: Findings,
): Promise<void> {
  const disputed = await keysInConflict(cluster, space)
  const entries = await Array.fromAsync(cluster.member(0).handle.space(space).entries({ prefix: 'bank-' }))
  const rows = new Map<string, Row>(entries.map(({ key, value }) => [key, value as unknown as Row]))
  const isApplied = ({ work }: Of<'transact'>): boolean => rows.has(work.key + work.stamp)
  for (const op of transactions) {
    findings.count(`under faults: ${op.reason ?? 'ok'}`)
    if (isApplied(op) ? !mayBeDone(op) || !hasWrites(op) : isOk(op) && hasWrites(op))
      findings.report('once', `${op.work.stamp} ${isApplied(op) ? 'was applied' : 'is lost'}`, [op])
  }
  for (const [prefix, applied] of byKey(transactions.filter(isApplied))) {
    for (const name of names) {
      const key = prefix + name
      const transfers = applied.filter(({ result }) => result.writes?.[name] !== undefined)
      const changes = transfers.map(({ result }) => balanceOf(result.writes?.[name]) - balanceOf(result.reads?.[name]))
      const [balance, expected] = [balanceOf(rows.get(key)), changes.reduce((sum, by) => sum + by, openingBalance)]
      findings.count(`accounts: ${balance === expected ? 'exact' : 'wrong'}${disputed.has(key) ? ', in conflict' : ''}`)
      if (balance !== expected && !disputed.has(key))
        findings.report('books', `${key} has ${balance} instead of ${expected}, and no conflict`, transfers)
    }
  }
}

export function hasWrites({ result: { writes = {} } }: Of<'transact'>): boolean {
  return Object.keys(writes).length > 0
}

export async function keysInConflict(cluster: TestCluster, space: string): Promise<ReadonlySet<string>> {
  await cluster.converged({ timeoutMs: convergenceTimeoutMs })
  const conflicts = await Array.fromAsync(cluster.member(0).handle.conflicts.list({ space }))
  return new Set(conflicts.flatMap(({ keys }) => keys))
}
