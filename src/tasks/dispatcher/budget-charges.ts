/**
 * Charges the cost of tasks to their budgets. A task is charged once for each external resource that it has created. A
 * resource counts until its compensation has finished.
 *
 * Each attempt records which node pays for it, and only that node changes the budget for the attempt: it closes the
 * attempt's reservation, pays directly if there is no reservation, and reimburses the charge if necessary. After a
 * partition the fleet may therefore overpay for a while, but it never underpays for long.
 */
import type { TaskEntry } from '../task-transitions.ts'
import { isBudgetExceeded } from '../../crdt/types/budget/budget.ts'
import type { EntryHandles, TransactionHandles } from './input-output.ts'
import { phaseOf, createdResources } from '../task-state.ts'
import {
  hasMatchingReservation,
  hasUnknownOutcome,
  parseTask,
  resourceIdOf,
  type Attempt,
  type Task,
} from '../task-record.ts'
import type { Spend } from '../task-spec.ts'

/**
 * A budget operation that a node has yet to make for an attempt. `settle` spends the attempt's reservation, and
 * `refund` cancels it. `pay` spends without a reservation, and `return` reimburses an earlier payment.
 */
interface Adjustment {
  readonly attempt: Attempt
  readonly kind: 'settle' | 'refund' | 'pay' | 'return'
}

/** Counts the resources to pay for: those that exist and, if the cost is non-refundable, those that were undone. */
function countBillableResources(task: Task, isDone: boolean): number {
  const isNonRefundable = task.settings.spend?.nonRefundable === true
  const undone = task.attempts.filter((attempt) => attempt.isUndone && (isNonRefundable || !attempt.isRemoved))
  const names = new Set(undone.map((attempt) => `${attempt.round} ${resourceIdOf(task, attempt)}`))
  // A task that is done counts as at least one resource, because an operator may have declared it done without any
  // attempt recording a resource.
  return names.size + Math.max(isDone ? 1 : 0, createdResources(task).length)
}

function adjustmentsFor(task: Task, node: string): readonly Adjustment[] {
  const { attempts } = task
  if (!attempts.some(({ payer, reserved }) => payer !== undefined || reserved !== undefined)) return []
  const { kind } = phaseOf(task)
  const isOver = kind === 'done' || kind === 'cancelled'
  const billable = countBillableResources(task, kind === 'done')
  const adjustments: Adjustment[] = []
  const add = (action: Adjustment['kind'], attempt: Attempt): void => {
    if (attempt.payer === node) adjustments.push({ kind: action, attempt })
  }
  const paid = attempts
    .filter((attempt) => attempt.paid !== undefined)
    .toSorted((a, b) => Number(a.isRemoved) - Number(b.isRemoved))
  // An effect that was paid for may be in doubt again, after it was reopened.
  const mayStand = (attempt: Attempt): boolean =>
    hasUnknownOutcome(attempt) && !attempts.some(({ isRemoved, round }) => isRemoved && round >= attempt.round)
  for (const attempt of paid.slice(billable)) if (isOver || !mayStand(attempt)) add('return', attempt)
  let missing = billable - paid.length
  for (const attempt of attempts.toReversed()) {
    if (attempt.reserved === undefined || attempt.isSettled) continue
    if (hasMatchingReservation(attempt, task) && missing > 0) {
      missing -= 1
      add('settle', attempt)
    } else if (isOver || !hasMatchingReservation(attempt, task)) add('refund', attempt)
  }
  const creators = attempts.filter((attempt) => {
    const isOpen = attempt.reserved !== undefined && !attempt.isSettled
    const hasActed = attempt.end?.kind === 'done' || (kind === 'done' && hasUnknownOutcome(attempt))
    return hasActed && attempt.payer !== undefined && attempt.paid === undefined && !isOpen
  })
  for (const attempt of creators.slice(0, Math.max(0, missing))) add('pay', attempt)
  return adjustments
}

/** Reports whether this node owes a payment or is due a refund for the task. */
export function isUnbalanced(task: Task, node: string): boolean {
  return adjustmentsFor(task, node).length > 0
}

/**
 * Makes the payments and refunds that `node` still has to make for the task. A payment stays outstanding while the node
 * has too few escrow rights in the budget.
 */
export function balanceCharges(tx: EntryHandles, entry: TaskEntry, node: string): void {
  const record = entry.read()
  const task = record && parseTask(record)
  if (task === undefined) return
  for (const { kind, attempt } of adjustmentsFor(task, node)) {
    const charge = kind === 'return' ? attempt.paid : (attempt.spend ?? task.settings.spend)
    if (charge === undefined) continue
    const paid = applyAdjustment(tx, kind, attempt.reserved, charge)
    if (paid !== undefined) entry.set({ attempts: { [attempt.id]: { paid: paid ? [charge] : [] } } })
  }
}

/**
 * Makes one payment or refund. Returns whether the attempt is paid for afterwards: true after a payment, and false
 * after a refund. Returns undefined if the budget could not cover the payment.
 */
function applyAdjustment(
  tx: EntryHandles,
  kind: Adjustment['kind'],
  reserved: string | undefined,
  { budget, amount }: Spend,
): boolean | undefined {
  if (kind === 'return') {
    // Reimburse the period that was charged. For a periodic budget, the reservation id ends with `@` and that period.
    const [, period] = reserved?.split('@') ?? []
    tx.budget(period === undefined ? budget : `${budget}@${period}`).reimburse(amount)
    return false
  }
  const handle = tx.budget(budget)
  // Check that the reservation is still open, because an operator may have refunded it manually.
  const isOpen = reserved !== undefined && kind !== 'pay' && Object.hasOwn(handle.get().value.reservations, reserved)
  if (kind === 'refund') {
    if (isOpen) handle.refund(reserved)
    return false
  }
  try {
    if (isOpen) handle.settle(reserved, amount)
    else handle.spend(amount)
    return true
  } catch (error) {
    if (isOpen || !isBudgetExceeded(error)) throw error
    return undefined
  }
}

/**
 * Reserves the amount and returns the id of the new reservation. If one of the `earlier` reservations is still open,
 * reserves nothing and returns undefined.
 */
export function reserveOnce(
  tx: TransactionHandles,
  { budget, amount }: Spend,
  earlier: readonly string[],
): string | undefined {
  const { reservations } = tx.budget(budget).get().value
  if (earlier.some((id) => Object.hasOwn(reservations, id))) return undefined
  return (tx.run(budget, 'budget', 'reserve', { amount, forTask: true }).result as { readonly id: string }).id
}
