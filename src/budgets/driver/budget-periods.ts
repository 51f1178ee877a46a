/**
 * Implements budgets that refill on a schedule. Each period has its own entry, such as `refunds@2026-03-31T22:00Z`, so
 * a refill never has to reclaim rights that other nodes may be spending. An operation on the key `refunds` is
 * redirected to the entry of the current period. A reservation's id includes the start time of its period, so that the
 * reservation is later settled in that period's entry.
 */
import type { Value } from '../../base/encoding/value.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import {
  budget,
  withSpendable,
  type BudgetState,
  type BudgetValue,
  type HolderState,
} from '../../crdt/types/budget/budget.ts'
import { decodeRefill } from '../../crdt/types/budget/budget-ledger.ts'
import type { ExtendedOperation, ExtendedRead, TypeExtension } from '../../node/hooks.ts'
import type { Space } from '../../replica/space.ts'
import { checkSchedule, lastTimes, nextTime, timeName } from '../../node/driver/cron.ts'

/**
 * How many past periods of a refilling budget are searched for open reservations. Even long tasks finish, and settle
 * their reservations, within this many periods.
 */
const earlierPeriods = 10

/** The entry keys of one budget's periods. */
interface Periods {
  /** The current period first, then the earlier ones. */
  readonly keys: readonly string[]
  readonly next: string | undefined
}

interface Times {
  readonly times: readonly string[]
  readonly next: string | undefined
  readonly fromMs: number
  readonly untilMs: number
}

/** The most recently computed period start times of each schedule, cached because every `spend` needs them. */
const timesCache = new Map<string, Times>()
const maxCachedSchedules = 1_000

function timesOf(cron: string, timeZone: string, nowMs: number): Times | undefined {
  const name = `${timeZone} ${cron}`
  const cached = timesCache.get(name)
  if (cached !== undefined && nowMs >= cached.fromMs && nowMs < cached.untilMs) return cached
  const starts = startsOf(cron, timeZone, nowMs)
  const [fromMs] = starts
  if (fromMs === undefined) return undefined
  const untilMs = nextTime({ cron, timeZone }, nowMs) ?? Infinity
  const next = untilMs === Infinity ? undefined : timeName(untilMs)
  const times = { times: starts.map(timeName), next, fromMs, untilMs }
  if (timesCache.size >= maxCachedSchedules) timesCache.clear()
  timesCache.set(name, times)
  return times
}

function startsOf(cron: string, timeZone: string, nowMs: number): readonly number[] {
  try {
    return lastTimes({ cron, timeZone }, nowMs, 1 + earlierPeriods)
  } catch {
    // Return no periods if the schedule cannot be evaluated here, for example because another node set a time zone that
    // this host does not know.
    return []
  }
}

/**
 * Returns the entry keys of a budget's current, earlier and next periods, or undefined if the budget does not refill.
 */
export function periodsOf(cells: Cells, nowMs: number): Periods | undefined {
  const refill = decodeRefill(cells)
  const { times, next } = (refill && timesOf(refill.every, refill.timeZone, nowMs)) ?? {}
  if (times === undefined) return undefined
  return { keys: times.map((time) => `${cells.key}@${time}`), next: next && `${cells.key}@${next}` }
}

/**
 * Makes handles use the current period of a budget, and report how much of it is spendable. `stateOf` classifies the
 * node that holds an origin's rights. Without a view of the members, all are reachable.
 */
export function budgetExtension(
  stateOf: (origin: string, space: Space) => HolderState = () => 'reachable',
): TypeExtension<BudgetState> {
  return {
    type: budget,
    run: runInPeriod,
    read: (state, read) => currentPeriodState(state, read, (origin) => stateOf(origin, read.space)),
    versionKey: (cells, nowMs) => periodsOf(cells, nowMs)?.keys[0] ?? cells.key,
  }
}

/** Runs an operation on a budget, in the current period if it refills. */
function runInPeriod({ key, operation: name, args, nowMs, cells, run }: ExtendedOperation): Value | undefined {
  if (name === 'refill') {
    const { every, timeZone = 'UTC', amount } = args
    if (amount !== 0) checkSchedule({ cron: String(every), timeZone: String(timeZone) }, nowMs)
    return run(key, args)
  }
  const current = periodsOf(cells(key), nowMs)?.keys[0]
  // A budget that refills exists, even before the grant of its current period.
  if (current === undefined || name === 'grantOnce') return run(key, args)
  if (typeof args['id'] === 'string') {
    const [id = '', time] = args['id'].split('@')
    return run(time === undefined ? key : `${key}@${time}`, { ...args, id })
  }
  const result = run(current, args)
  if (name !== 'reserve') return result
  const { id } = result as { readonly id: string }
  return { id: id + current.slice(key.length) }
}

/**
 * Returns the state of a refilling budget as readers see it: the state of the current period, plus the open
 * reservations of earlier periods.
 */
function currentPeriodState(
  state: BudgetState,
  { key, cells, nowMs }: ExtendedRead,
  stateOf: (origin: string) => HolderState,
): BudgetValue {
  const { refill } = state
  const states = periodsOf(cells(key), nowMs)?.keys.map(
    (periodKey) => [periodKey, budget.read(cells(periodKey)).value] as const,
  )
  if (refill === undefined || states?.[0] === undefined) return withSpendable(state, stateOf)
  const reservations = states.flatMap(([periodKey, period]) =>
    Object.entries(period.reservations).map(
      ([id, reservation]) => [id + periodKey.slice(key.length), reservation] as const,
    ),
  )
  return {
    ...withSpendable(states[0][1], stateOf),
    refill,
    reservations: { ...state.reservations, ...Object.fromEntries(reservations) },
  }
}
