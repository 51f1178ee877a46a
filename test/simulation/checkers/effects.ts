/** Compares what the providers did with the record of the tasks. Nothing that happened may be hidden. */
import { covers } from '../../../src/crdt/version-vector.ts'
import { phaseOf } from '../../../src/tasks/task-state.ts'
import type { Task } from '../../../src/tasks/task-record.ts'
import type { TrackedWrite } from '../../../packages/testing/sim/acknowledged-writes.ts'
import { kinds, type Beginning, type Kind, type Resource } from '../provider.ts'
import { isUndoUnknown, taskOf } from '../entries.ts'
import type { CheckerContext } from '../../../packages/testing/sim/checker-interface.ts'
import { taskName } from '../../../src/base/reserved-keys.ts'

/** A task that an application added. */
export interface Order {
  readonly key: string
  readonly space: string
  /** How many nodes added it concurrently. */
  readonly writers: number
  /** Receipts of resources that an operator had seen before deciding. */
  readonly accepted: ReadonlySet<string>
}

export function compareWithLedger(context: CheckerContext, all: readonly Resource[], orders: readonly Order[]): void {
  const book = all.filter(({ removals }) => removals.length === 0)
  for (const order of orders) {
    const { key, space: name } = order
    const space = context.holders(name)[0]?.replica?.find(name)
    const task = space && taskOf(space, key)
    if (space !== undefined && task !== undefined && isUndoUnknown(space, key, task)) continue
    const resources = book.filter((one) => one.order === `${name} ${key}` && one.space === space?.id)
    const isKnown = ({ dot }: Beginning): boolean => space !== undefined && covers(space.vector, dot)
    // A node may have compensated an effect during a partition, and then been lost together with the record of that.
    const isKept = ({ removals }: Resource): boolean =>
      removals.every((one) => !isKnown(one) && isExcused(context, one))
    const receipts = new Set(all.filter(isKept).map(({ receipt }) => receipt))
    const known = resources.filter((one) => isKnown(one) && !order.accepted.has(one.receipt))
    const forgotten = resources.filter((one) => !isKnown(one))
    const wrong =
      wrongWith(task, { known, resources, forgotten }, receipts) ??
      (forgotten.every((one) => isExcused(context, one)) ? undefined : 'an attempt that acted is not on record') ??
      tooMany(context, order, resources)
    if (forgotten.length > 0) context.count('effect: excused, its disk was lost')
    if (wrong === undefined) continue
    if (context.cloned || context.corrupt) context.count('effect: excused, a directory was cloned or corrupted')
    else context.violate('effects', `${name} ${key}: ${wrong} (${resources.map(({ receipt }) => receipt).join(', ')})`)
  }
}

/** Whether the task's record accounts for each resource, or the task is escalated. */
function wrongWith(
  task: Task | undefined,
  { known, resources, forgotten }: Readonly<Record<'known' | 'resources' | 'forgotten', readonly Resource[]>>,
  receipts: ReadonlySet<string>,
): string | undefined {
  if (task === undefined) return known.length === 0 ? undefined : 'the task is gone'
  const phase = phaseOf(task)
  if (phase.kind === 'escalated') {
    const { reason } = phase.escalation
    const isApart = task.attempts.some(({ end, isLost }) => isLost || end?.kind === 'unknown')
    if (reason === 'duplicate_effect' && resources.length < 2 && !isApart) return 'it did not happen twice'
    return known.length === 0 || reason === 'unknown' || reason === 'duplicate_effect'
      ? undefined
      : `it happened, and the task is escalated as ${reason}`
  }
  if (phase.kind !== 'done') return known.length === 0 ? undefined : `it happened, and the task is ${phase.kind}`
  const { receipt = '' } = phase
  if (!receipts.has(receipt)) return 'it is called done, and did not happen'
  // A lookup may have found the resource of a forgotten attempt. Then nothing records the other one.
  if (forgotten.some((one) => one.receipt === receipt)) return undefined
  const hidden = known.filter((one) => one.receipt !== receipt)
  return hidden.length === 0 ? undefined : `the record hides ${hidden.map((one) => one.receipt).join(', ')}`
}

/** The attempt was on disk before it acted. Later, the last disk that had it was lost, or the space was deleted. */
function isExcused({ ledger }: CheckerContext, { dot, space }: Beginning): boolean {
  const isIt = (one: TrackedWrite): boolean => one.dot.seq === dot.seq && one.dot.origin === dot.origin
  const written = ledger.all.find((one) => isIt(one) && one.space.id === space)
  return written?.acknowledged === true && !ledger.owed.includes(written)
}

/** After these faults, a node may act before it hears of the attempt of another one. */
const separating = ['partition', 'half-open', 'reset-links', 'slow-link', 'netem', 'disk-slow', 'disk-full']
/** Somewhat less than the time for which a node waits for its peers to have its attempt. */
const promptMs = 150

function isApart({ counts, options: { latencyMs, syncMs }, lostAt }: CheckerContext): boolean {
  const sum = (kind: string): number =>
    [...counts].reduce((total, [what, count]) => total + (what.startsWith(`fault: ${kind}`) ? count : 0), 0)
  // Nodes reject each other if their clocks differ by more than a minute.
  const isRejected = counts.has('peer fault: clock')
  // A node that returns catches up from those that stayed.
  const isSeparated = separating.some((kind) => sum(kind) > 0) || sum('crash') > 1
  return isSeparated || isRejected || lostAt > 0 || 2 * latencyMs[1] + syncMs[1] > promptMs
}

function tooMany(context: CheckerContext, { key, writers }: Order, resources: readonly Resource[]): string | undefined {
  if (resources.length < 2) return undefined
  const { isKeyed, exclusive } = kinds[taskName(key)] as Kind
  if (isKeyed) return 'it happened twice, under keys'
  context.count('effect: happened twice')
  if (exclusive !== true && writers < 2 && !isApart(context))
    return 'it happened twice, and no fault had separated the nodes'
  const isForgetful = context.lostAt > 0 || context.options.lost.length > 0 || context.corrupt || context.cloned
  return exclusive === true && !isForgetful ? 'it happened twice, and only one side may do it' : undefined
}
