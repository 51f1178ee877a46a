/**
 * The concurrent values in a disputed cell, read once this node has all sides of a conflict. The writers may have
 * converged on the same value, or one may merely lag behind the other, in which case nothing is left to decide.
 */
import { equalBytes } from '../../base/bytes.ts'
import type { Dot } from '../../crdt/dot.ts'
import { dotName, plainDot } from '../dots.ts'
import type { Disputed, Timed } from './rule.ts'
import type { SpaceView } from './space-view.ts'

/** One write to the cell. */
interface WrittenValue extends Timed {
  readonly value: Uint8Array
}

export interface ConcurrentValue extends WrittenValue {
  /** Earlier writes that led to this value and to no other, the newest first. Undefined if the log no longer has them. */
  earlier(): readonly WrittenValue[] | undefined
}

/** Cells with more concurrent values are not checked, because they hardly ever agree. Untuned. */
const maxConcurrentValues = 8
/** Maximum earlier writes that are traced for each value. Untuned. */
const maxLineageSteps = 64

/**
 * Returns the concurrent values of a cell, or none if it has a single value. That value's writer had received the
 * others but may not have read them, so it proves no agreement.
 */
export function readConcurrentValues(
  space: SpaceView,
  target: Disputed & { readonly path: string },
): readonly ConcurrentValue[] {
  const live = space.entry(target.key).cells(target.type).get(target.path)
  if (live.length < 2 || live.length > maxConcurrentValues) return []
  let ownSteps: readonly (readonly WrittenValue[] | undefined)[] | undefined
  return Array.from(live, ({ origin, seq, time, value }, at) => ({
    origin,
    seq,
    time,
    value,
    earlier: () => (ownSteps ??= withoutShared(live.map((dot) => lineageOf(space, target, dot))))[at],
  }))
}

interface Lineage {
  readonly steps: readonly WrittenValue[]
  /** The writes that these steps superseded. */
  readonly over: readonly string[]
  /** Whether the steps go back to the first write to the cell. */
  readonly isWhole: boolean
}

/** Follows a value back through the writes that it superseded, as long as each superseded one other. */
function lineageOf(space: SpaceView, { key, type, path }: Disputed, value: Dot): Lineage {
  const steps: WrittenValue[] = []
  const over: string[] = []
  let dot: Dot | undefined = value
  while (dot !== undefined && steps.length <= maxLineageSteps) {
    const delta = space.delta(dot)
    const write = delta?.writes.find(
      (candidate) => candidate.key === key && candidate.type === type && candidate.path === path,
    )
    if (delta === undefined || write?.value === undefined) break
    steps.push({ ...plainDot(dot), time: delta.time, value: write.value })
    over.push(...write.supersedes.map(dotName))
    if (write.supersedes.length === 0) return { steps: steps.slice(1), over, isWhole: true }
    dot = write.supersedes.length === 1 ? write.supersedes[0] : undefined
  }
  return { steps: steps.slice(1), over, isWhole: false }
}

/**
 * Truncates each lineage where it joins another, since both writers had seen everything before that point. If any
 * lineage is not known far enough back, all results are undefined.
 */
function withoutShared(lineages: readonly Lineage[]): readonly (readonly WrittenValue[] | undefined)[] {
  const own = lineages.map(({ steps, over, isWhole }, at) => {
    const shared = new Set(lineages.flatMap((lineage, other) => (other === at ? [] : lineage.over)))
    if (!isWhole && !over.some((name) => shared.has(name))) return undefined
    const end = steps.findIndex((step) => shared.has(dotName(step)))
    return end < 0 ? steps : steps.slice(0, end)
  })
  return own.includes(undefined) ? own.map(() => undefined) : own
}

export function areValuesEqual(values: readonly ConcurrentValue[]): boolean {
  const [first] = values
  return first !== undefined && values.every(({ value }) => equalBytes(value, first.value))
}
