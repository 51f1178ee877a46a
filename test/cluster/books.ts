/** Judges transfers that ran under faults: each was applied once, and each account adds up or is in a conflict. */
import type { Conflict } from '../../src/index.ts'
import { byKey, isOk, mayBeDone, type Of } from './checks/operations.ts'
import type { TestCluster } from './cluster.ts'
import type { Findings } from './findings.ts'
import { convergenceTimeoutMs } from './fleet.ts'
import type { Row } from './history.ts'
import { balanceOf, names, openingBalance } from './teller.ts'

/** The agents move on to new accounts after so many transactions, so that a conflict excuses little. */
const transactionsPerBank = 30

export const bankPrefix = 'bank-'

/** Returns the prefix of the accounts for the transaction with this number. */
export function bankOf(transaction: number): string {
  return `${bankPrefix}${Math.floor(transaction / transactionsPerBank)}/`
}

/** `excuseOf` returns the reason for which an open conflict excuses a wrong account, if it does. */
export async function checkBooks(
  cluster: TestCluster,
  space: string,
  transactions: readonly Of<'transact'>[],
  findings: Findings,
  excuseOf: (conflict: Conflict, key: string) => string | undefined = () => 'in conflict',
): Promise<void> {
  const conflicts = await openConflicts(cluster, space)
  const entries = await Array.fromAsync(cluster.member(0).handle.space(space).entries({ prefix: bankPrefix }))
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
      const open = conflicts.filter(({ keys }) => keys.includes(key))
      const [excuse] = open.flatMap((conflict) => excuseOf(conflict, key) ?? [])
      findings.count(
        `accounts: ${balance === expected ? 'exact' : 'wrong'}${excuse === undefined ? '' : `, ${excuse}`}`,
      )
      if (balance === expected || excuse !== undefined) continue
      const lack = open.length === 0 ? 'no conflict' : 'a conflict that states no reason'
      findings.report('books', `${key} has ${balance} instead of ${expected}, and ${lack}`, transfers)
    }
  }
}

export function hasWrites({ result: { writes = {} } }: Of<'transact'>): boolean {
  return Object.keys(writes).length > 0
}

export async function keysInConflict(cluster: TestCluster, space: string): Promise<ReadonlySet<string>> {
  return new Set((await openConflicts(cluster, space)).flatMap(({ keys }) => keys))
}

async function openConflicts(cluster: TestCluster, space: string): Promise<Conflict[]> {
  await cluster.converged({ timeoutMs: convergenceTimeoutMs })
  return Array.fromAsync(cluster.member(0).handle.conflicts.list({ space }))
}
