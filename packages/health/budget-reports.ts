/** Budget reports: the remaining amount and, for a single budget, its spenders, waiting tasks and rights holders. */
import { asList, type Value } from '@skein/core/base'
import { toHex } from '@skein/core/primitives'
import {
  budget,
  decodeRefill,
  hasPermission,
  poolOrigin,
  withoutPeriod,
  type Caller,
  type Service,
} from '@skein/core/plugin'
import { periodsOf } from '@skein/core/budgets/node'
import type { BudgetState, HistoryItem } from '@skein/core'
import { tasksByBudget } from './timeline.ts'
import type { budgetView, budgetDetail } from './budget-operations.ts'
import type { ValueOf } from '@skein/core/schema'

export type BudgetView = ValueOf<typeof budgetView>

export type BudgetDetail = ValueOf<typeof budgetDetail>
export type Holder = BudgetDetail['holders'][number]
export type Spender = BudgetDetail['spenders'][number]

const hourMs = 3_600_000
/**
 * Maximum number of changes scanned to find the agents that spent from a budget. A busy hour produces roughly this
 * many, and scanning them takes about a second.
 */
const maxChangesScanned = 20_000
const maxSpenders = 20

export async function listBudgets(
  service: Service,
  caller: Caller,
  spaceFilter: string | undefined,
): Promise<readonly BudgetView[]> {
  const names = service.spacesToReport(spaceFilter)
  const views: BudgetView[] = []
  for (const space of names) {
    const handle = service.requireSpace(space, { local: true })
    const keys: string[] = []
    const refilling = new Set<string>()
    for await (const [key, refills] of handle.scan(
      '',
      '',
      (entry) =>
        entry.types().includes(budget.id)
          ? ([entry.key, decodeRefill(entry.cells(budget.id)) !== undefined] as const)
          : [],
      caller.id,
    )) {
      if (key === undefined || !hasPermission(caller, 'read', space, key)) continue
      keys.push(key)
      if (refills) refilling.add(key)
    }
    // Omit the per-period entries of budgets that refill periodically. Such a budget has one extra entry for each
    // period, with an `@` suffix on its key, but its main entry already reports the current period.
    for (const key of keys.filter((candidate) => !refilling.has(withoutPeriod(candidate)) || refilling.has(candidate)))
      views.push(viewOf(service, space, key))
  }
  return views.toSorted((a, b) => Number(a.value.available > 0) - Number(b.value.available > 0))
}

function viewOf({ node }: Service, space: string, key: string): BudgetView {
  const { value } = node.space(space).as({ local: true }).budget(key).get()
  const since = Number(node.journal.get('budget', space, key) ?? 0)
  return {
    space,
    key,
    value,
    ...(since < 0 && { emptySince: -since }),
  }
}

/** Returns the detailed report for one budget, or undefined if it does not exist. */
export async function describeBudget(
  service: Service,
  caller: Caller,
  space: string,
  key: string,
): Promise<BudgetDetail | undefined> {
  const { node } = service
  const entry = service.requireSpace(space).entry(key)
  if (!entry.types().includes(budget.id)) return undefined
  const view = viewOf(service, space, key)
  const period = periodsOf(entry.cells(budget.id), node.now())?.keys[0] ?? key
  return {
    ...view,
    holders: holdersOf(service, space, view.value),
    spenders: await spendersOf(service, caller, space, period),
    waiting: ((await tasksByBudget(service, caller, space)).get(key) ?? []).map((task) => ({
      id: task.id,
      summary: task.summary,
    })),
  }
}

/** Lists the holders of escrow rights. Rights belong to an origin, that is, to one run of a node. */
function holdersOf(service: Service, spaceName: string, { rights }: BudgetState): readonly Holder[] {
  const { node } = service
  const space = node.replica.find(spaceName)
  if (space === undefined) return []
  const [peers, names] = [node.peers.list(), node.peers.names()]
  return Object.entries(rights)
    .filter(([, amount]) => amount !== 0)
    .map(([origin, amount]) => {
      const id = node.strandedRights.holderOf(origin)
      const ownState = origin === node.replica.origin ? 'local' : 'restarted'
      const peer = peers.find((candidate) => candidate.node === id)
      const peerState = node.strandedRights.stateOf(origin, space) === 'gone' ? 'gone' : (peer?.state ?? 'unknown')
      const state = id === node.id ? ownState : peerState
      return {
        node: id,
        name: origin === poolOrigin ? 'killed jobs' : service.nameOf(id, names),
        state,
        rights: amount,
      }
    })
    .toSorted((a, b) => b.rights - a.rights)
}

/**
 * Attributes the last hour's spending to agents from the log. Each node's account holds a running total of its
 * spending, so the amount spent by one change is the difference from that account's previous total.
 */
async function spendersOf({ node }: Service, caller: Caller, space: string, key: string): Promise<readonly Spender[]> {
  const { items } = await node
    .space(space)
    .as({ local: true })
    .historyPage(key, { sinceMs: node.now() - hourMs, limit: maxChangesScanned, caller: caller.id })
  const byAgent = new Map<string, number>()
  for (const { agent, changes, replaced = [] } of items) {
    const lastTotals = new Map(replaced.map(({ path, value }) => decodeSpent(path, value)))
    for (const { path, value, supersedes } of changes) {
      const [account, spent] = decodeSpent(path, value)
      if (account === undefined) continue
      // If the log has not kept the previous total, the amount is unknown and counts as zero.
      const last = lastTotals.get(account) ?? (supersedes.length === 0 ? 0 : spent)
      if (spent > last) byAgent.set(agent, (byAgent.get(agent) ?? 0) + spent - last)
    }
  }
  return Array.from(byAgent, ([agent, amount]) => ({ agent, amount }))
    .toSorted((a, b) => b.amount - a.amount)
    .slice(0, maxSpenders)
}

/**
 * Decodes a write to a budget's cell. If the cell is the spending account of an origin, returns that origin in hex and
 * its running total. For any other cell, the origin is undefined.
 */
function decodeSpent(
  path: Value,
  value: HistoryItem['changes'][number]['value'],
): readonly [string | undefined, number] {
  const [kind, origin] = asList(path)
  const spent = asList(value)[4]
  const isAccount = kind === 's' && origin instanceof Uint8Array && typeof spent === 'number'
  return isAccount ? [toHex(origin), spent] : [undefined, 0]
}
