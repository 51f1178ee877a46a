/**
 * Whether transfers have kept their sum. A partition leaves concurrent transfers in open conflicts, and a read then shows
 * only one side's, so such an account counts with the amount that `combine` gives it.
 */
import type { SkeinClient } from '../../../packages/client/index.ts'
import { SkeinError } from '../../../src/index.ts'
import { amountOf, banks } from './agents.ts'
import { openingBalance } from './ledger.ts'

/** Returns the violations. An account that the node refuses to combine counts with the amount that it shows. */
export async function auditBanks(node: SkeinClient, space: string): Promise<string[]> {
  const disputes = await disputedAccounts(node, space)
  const violations: string[] = []
  for (const accounts of banks) {
    let surplus = 0
    let refusals = ''
    for (const key of accounts) {
      const { combined, refusal } = disputes.find((dispute) => dispute.key === key) ?? {}
      const { value } = await node.space(space).record(key).get()
      surplus += Number(combined ?? value?.[amountOf(key)]) - openingBalance
      if (refusal !== undefined) refusals += `; ${key} cannot be combined, because ${refusal}`
    }
    if (surplus !== 0)
      violations.push(`the sum of ${accounts[0]} to ${accounts.at(-1)} is off by ${surplus}${refusals}`)
  }
  return violations
}

/** Combines every disputed account that can be combined, as an operator would. */
export async function combineAccounts(node: SkeinClient, space: string): Promise<void> {
  for (const { id, field, refusal } of await disputedAccounts(node, space)) {
    if (refusal !== undefined) continue
    // One decision can change or close another conflict of the same transfer.
    const { state, revision = '' } = (await node.conflicts.get(id)) ?? {}
    if (state !== 'open') continue
    try {
      await node.conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: [field] } })
    } catch (error) {
      // The policy has combined it in the meantime.
      if (!(error instanceof SkeinError && error.code === 'conflict_closed')) throw error
    }
  }
}

async function disputedAccounts(node: SkeinClient, space: string) {
  const open = await Array.fromAsync(node.conflicts.list({ space }))
  return open.flatMap(({ id, disputedKey: key = '', numbers = [] }) =>
    banks.flat().includes(key) ? numbers.map((number) => ({ id, key, ...number })) : [],
  )
}
