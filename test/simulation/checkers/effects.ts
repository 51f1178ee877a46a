/** Compares what the providers did with the record of the tasks. Nothing that happened may be hidden. */
import { covers } from '../../../src/crdt/dot.ts'
import { phaseOf } from '../../../src/tasks/phase.ts'
import { taskName, type Task } from '../../../src/tasks/task.ts'
import type { TrackedWrite } from '../../../packages/testing/sim/ledger.ts'
import { kinds, type Beginning, type Kind, type Thing } from '../provider.ts'
import { isUndoUnknown, taskOf } from '../entries.ts'
import type { Scene } from '../../../packages/testing/sim/checker.ts'

/** A task that programs wrote down. */
export interface Order {
  readonly key: string
  readonly space: string
  /** How many nodes wrote it down without knowing of each other. */
  readonly writers: number
  /** Receipts of things that a person has seen before an answer. */
  readonly accepted: ReadonlySet<string>
}

export function compareWithBook(scene: Scene, all: readonly Thing[], orders: readonly Order[]): void {
  const book = all.filter(({ removals }) => removals.length === 0)
  for (const order of orders) {
    const { key, space: name } = order
    const space = scene.holders(name)[0]?.replica?.find(name)
    const task = space && taskOf(space, key)
    if (space !== undefined && task !== undefined && isUndoUnknown(space, key, task)) continue
    const things = book.filter((one) => one.order === `${name} ${key}` && one.space === space?.id)
    const isKnown = ({ dot }: Beginning): boolean => space !== undefined && covers(space.vector, dot)
    // A node may have taken a thing back while it was cut off, and have been lost with the record of that.
    const isKept = ({ removals }: Thing): boolean => removals.every((one) => !isKnown(one) && isExcused(scene, one))
    const receipts = new Set(all.filter(isKept).map(({ receipt }) => receipt))
    const known = things.filter((one) => isKnown(one) && !order.accepted.has(one.receipt))
    const forgotten = things.filter((one) => !isKnown(one))
    const wrong =
      wrongWith(task, { known, things, forgotten }, receipts) ??
      (forgotten.every((one) => isExcused(scene, one)) ? undefined : 'an attempt that acted is not on record') ??
      tooMany(scene, order, things)
    if (forgotten.length > 0) scene.count('effect: excused, its disk was lost')
    if (wrong === undefined) continue
    if (scene.cloned || scene.damaged) scene.count('effect: excused, a directory was cloned or damaged')
    else scene.violate('effects', `${name} ${key}: ${wrong} (${things.map(({ receipt }) => receipt).join(', ')})`)
  }
}

/** Whether the record tells of each thing, or asks. */
function wrongWith(
  task: Task | undefined,
  { known, things, forgotten }: Readonly<Record<'known' | 'things' | 'forgotten', readonly Thing[]>>,
  receipts: ReadonlySet<string>,
): string | undefined {
  if (task === undefined) return known.length === 0 ? undefined : 'the task is gone'
  const phase = phaseOf(task)
  if (phase.kind === 'asking') {
    const { why } = phase.question
    const isApart = task.attempts.some(({ end, isLost }) => isLost || end?.kind === 'unclear')
    if (why === 'twice' && things.length < 2 && !isApart) return 'it did not happen twice'
    return known.length === 0 || why === 'unknown' || why === 'twice'
      ? undefined
      : `it happened, and the task asks ${why}`
  }
  if (phase.kind !== 'done') return known.length === 0 ? undefined : `it happened, and the task is ${phase.kind}`
  const { receipt = '' } = phase
  if (!receipts.has(receipt)) return 'it is called done, and did not happen'
  // A look may have found the thing of an attempt that is forgotten. Then nothing tells of the other one.
  if (forgotten.some((one) => one.receipt === receipt)) return undefined
  const hidden = known.filter((one) => one.receipt !== receipt)
  return hidden.length === 0 ? undefined : `the record hides ${hidden.map((one) => one.receipt).join(', ')}`
}

/** The attempt was on the disk before it acted. Later the last disk that had it was lost, or somebody deleted the space. */
function isExcused({ ledger }: Scene, { dot, space }: Beginning): boolean {
  const isIt = (one: TrackedWrite): boolean => one.dot.seq === dot.seq && one.dot.origin === dot.origin
  const written = ledger.all.find((one) => isIt(one) && one.space.id === space)
  return written?.acknowledged === true && !ledger.owed.includes(written)
}

/** After these faults, a node may act before it hears of the attempt of another one. */
const separating = ['partition', 'half-open', 'reset-links', 'slow-link', 'weather', 'disk-slow', 'disk-full']
/** A guess: some time less than a node waits for the others to have its attempt. */
const promptMs = 150

function isApart({ counts, options: { latencyMs, syncMs }, lostAt }: Scene): boolean {
  const sum = (kind: string): number =>
    [...counts].reduce((total, [what, count]) => total + (what.startsWith(`fault: ${kind}`) ? count : 0), 0)
  // Nodes refuse each other if their clocks differ by more than a minute.
  const isRefused = counts.has('peer fault: clock')
  // A node that returns hears the news from those that stayed.
  const isSeparated = separating.some((kind) => sum(kind) > 0) || sum('crash') > 1
  return isSeparated || isRefused || lostAt > 0 || 2 * latencyMs[1] + syncMs[1] > promptMs
}

function tooMany(scene: Scene, { key, writers }: Order, things: readonly Thing[]): string | undefined {
  if (things.length < 2) return undefined
  const { isKeyed, exclusive } = kinds[taskName(key)] as Kind
  if (isKeyed) return 'it happened twice, under keys'
  scene.count('effect: happened twice')
  if (exclusive !== true && writers < 2 && !isApart(scene))
    return 'it happened twice, and no fault had separated the nodes'
  const isForgetful = scene.lostAt > 0 || scene.options.lost.length > 0 || scene.damaged || scene.cloned
  return exclusive === true && !isForgetful ? 'it happened twice, and only one side may do it' : undefined
}
