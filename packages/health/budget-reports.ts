/**
 * Budget reports: remaining amount and burn rate and, for a single budget, its spenders, waiting tasks and rights
 * holders.
 */
import { forecastExhaustion, burnRate, type TimeSeries } from './event-text-and-forecasts.ts'
import { asList, type Value } from '@skein/core/common'
import {
  budget,
  decodeRefill,
  hasPermission,
  isRate,
  periodsOf,
  poolOrigin,
  type Caller,
  type Service,
} from '@skein/core/plugin'
import type { BudgetState, HistoryItem } from '@skein/core'
import { toHex } from '@skein/core/bytes'
import { toTimeSeries, tasksByBudget } from '../health/timeline.ts'
import type { budgetView, budgetDetail } from './budget-operations.ts'
import type { ValueOf } from '@skein/core/schema'

export type BudgetView = ValueOf<typeof budgetView>

export type BudgetDetail = ValueOf<typeof budgetDetail>
export type Holder = BudgetDetail['holders'][number]
export type Spender = BudgetDetail['spenders'][number]

const hourMs = 3_600_000
const dayMs = 24 * hourMs
const historyDays = 7
/**
 * Maximum number of changes scanned to find the agents that spent from a budget. A busy hour produces roughly this
 * many, and scanning them takes about a second. Untuned.
 */
const maxChangesScanned = 20_000
const maxSpenders = 20
/** Hours of history needed to estimate typical hourly spending. Untuned. */
const minHistoryHours = 3

export async function listBudgets(
  service: Service,
  caller: Caller,
  spaceFilter: string | undefined,
): Promise<readonly BudgetView[]> {
  const { node } = service
  const names = service.spacesToReport(spaceFilter)
  const seriesByBudget = await readSeries(service, node.now() - hourMs)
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
      if (key === undefined || isRate(key) || !hasPermission(caller, 'read', space, key)) continue
      keys.push(key)
      if (refills) refilling.add(key)
    }
    // Omit the per-period entries of budgets that refill periodically. Such a budget has one extra entry for each
    // period, with an `@` suffix on its key, but its main entry already reports the current period.
    for (const key of keys.filter(
      (candidate) => !refilling.has(candidate.replace(/@[^@]*$/, '')) || refilling.has(candidate),
    ))
      views.push(viewOf(service, space, key, seriesByBudget))
  }
  return views.toSorted((a, b) => exhaustionTimeOf(a) - exhaustionTimeOf(b))
}

const exhaustionTimeOf = ({ value, emptyAt: at = Infinity }: BudgetView): number => (value.available <= 0 ? 0 : at)

type SeriesByBudget = ReadonlyMap<string, TimeSeries>

async function readSeries({ node }: Service, fromMs: number): Promise<SeriesByBudget> {
  const { past } = await node.journal.read(fromMs, node.now())
  return new Map(
    past.flatMap(([[kind, ...at], values]) => (kind === 'budget' ? [[JSON.stringify(at), toTimeSeries(values)]] : [])),
  )
}

function viewOf({ node }: Service, space: string, key: string, seriesByBudget: SeriesByBudget): BudgetView {
  const { value } = node.space(space).as({ local: true }).budget(key).get()
  const series = seriesByBudget.get(JSON.stringify([space, key])) ?? []
  const since = Number(node.journal.get('budget', space, key) ?? 0)
  const rate = burnRate(series, node.now())
  const end = forecastExhaustion(series, node.now())
  return {
    space,
    key,
    value,
    ...(rate !== undefined && { hourly: Math.round(rate * hourMs) }),
    ...(end !== undefined && value.available > 0 && { emptyAt: end }),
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
  const seriesByBudget = await readSeries(service, node.now() - historyDays * dayMs)
  const series = seriesByBudget.get(JSON.stringify([space, key])) ?? []
  const view = viewOf(service, space, key, seriesByBudget)
  const baseline =
    (series[0]?.[0] ?? Infinity) < node.now() - dayMs ? median(hourlySpending(series, node.now())) : undefined
  const period = periodsOf(entry.cells(budget.id), node.now())?.keys[0] ?? key
  return {
    ...view,
    remaining: series.filter(([at]) => at >= node.now() - dayMs),
    ...(baseline !== undefined && { baseline }),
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
 * Attributes spending to agents from the log. Each node's account holds a running total of its spending, so the amount
 * spent by one change is the difference from that account's previous total.
 */
async function spendersOf({ node }: Service, caller: Caller, space: string, key: string): Promise<readonly Spender[]> {
  const { items } = await node
    .space(space)
    .as({ local: true })
    .historyPage(key, { limit: maxChangesScanned, caller: caller.id })
  const lastTotals = new Map<string, number>()
  const byAgent = new Map<string, number[]>()
  const nowMs = node.now()
  const sinceMs = items[0]?.at ?? nowMs
  for (const { at, agent, changes } of items.toSorted((a, b) => a.at - b.at)) {
    for (const { path, value, supersedes } of changes) {
      const [account, spent] = decodeSpent(path, value)
      if (account === undefined) continue
      // The amount spent is the difference from the account's previous total. If the scanned history does not include
      // the previous total, the amount is unknown and counts as zero.
      const last = lastTotals.get(account) ?? (supersedes.length === 0 ? 0 : spent)
      lastTotals.set(account, spent)
      if (spent <= last) continue
      const hours = byAgent.get(agent) ?? []
      byAgent.set(agent, hours)
      const hour = Math.max(0, Math.floor((nowMs - at) / hourMs))
      hours[hour] = (hours[hour] ?? 0) + spent - last
    }
  }
  const hoursCovered = Math.floor((nowMs - sinceMs) / hourMs)
  return [...byAgent]
    .map(([agent, [amount = 0, ...others]]): Spender => {
      const baseline =
        hoursCovered > minHistoryHours
          ? median(Array.from({ length: hoursCovered - 1 }, (_, index) => others[index] ?? 0))
          : undefined
      return { agent, amount, ...(baseline !== undefined && { baseline }) }
    })
    .filter(({ amount }) => amount > 0)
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

/** Returns the amount spent in each full hour. */
function hourlySpending(series: TimeSeries, nowMs: number): readonly number[] {
  const fullHours = Math.floor((nowMs - (series[0]?.[0] ?? nowMs)) / hourMs)
  const hours = Array.from({ length: fullHours }, () => 0)
  for (const [index, [at, left]] of series.entries()) {
    const spent = (series[index - 1]?.[1] ?? left) - left
    const hour = Math.floor((nowMs - at) / hourMs)
    if (spent > 0 && hour < fullHours) hours[hour] = (hours[hour] ?? 0) + spent
  }
  return hours
}

function median(amounts: readonly number[]): number {
  return amounts.toSorted((a, b) => a - b)[Math.floor(amounts.length / 2)] ?? 0
}
