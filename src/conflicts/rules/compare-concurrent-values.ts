/**
 * Determines whether the writers in a conflict actually agree, once this node has all sides. They may have written the
 * same value, or one writer may merely lag behind another. Either way, nothing is left to decide.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import { dotName, plainDot } from '../dot-codec.ts'
import type { DisputeTarget, Timed } from './rule-interface.ts'
import type { SpaceView } from './space-view.ts'

/** One write to the cell. */
interface WrittenValue extends Timed {
  readonly value: Uint8Array
}

export interface ConcurrentValue extends WrittenValue {
  /**
   * Returns the earlier writes that led to this value, newest first, omitting the history that it shares with the other
   * concurrent values. Returns undefined if those writes have been pruned from the log.
   */
  earlier(): readonly WrittenValue[] | undefined
}

/**
 * If a cell has more concurrent values than this, they are not checked for agreement, because so many values hardly
 * ever agree. Untuned.
 */
const maxConcurrentValues = 8
/** Maximum earlier writes that are traced for each value. Untuned. */
const maxLineageSteps = 64

/**
 * Returns the concurrent values of a cell, so that the caller can check whether they agree. Returns an empty list if a
 * single write has overwritten all the others. An overwrite does not show agreement, because its agent may never have
 * read the values that it replaced.
 */
export function readConcurrentValues(
  space: SpaceView,
  target: DisputeTarget & { readonly path: string },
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
  /** The dots, as strings, of all writes that were overwritten by this value or by one of its `steps`. */
  readonly supersedes: readonly string[]
  /** Whether the steps go back to the first write to the cell. */
  readonly isComplete: boolean
}

/** Traces a value back through the writes that it superseded, stopping at a write that superseded several. */
function lineageOf(space: SpaceView, { key, type, path }: DisputeTarget, value: Dot): Lineage {
  const steps: WrittenValue[] = []
  const supersedes: string[] = []
  let dot: Dot | undefined = value
  while (dot !== undefined && steps.length <= maxLineageSteps) {
    const delta = space.delta(dot)
    const write = delta?.writes.find(
      (candidate) => candidate.key === key && candidate.type === type && candidate.path === path,
    )
    if (delta === undefined || write?.value === undefined) break
    steps.push({ ...plainDot(dot), time: delta.time, value: write.value })
    supersedes.push(...write.supersedes.map(dotName))
    if (write.supersedes.length === 0) return { steps: steps.slice(1), supersedes, isComplete: true }
    dot = write.supersedes.length === 1 ? write.supersedes[0] : undefined
  }
  return { steps: steps.slice(1), supersedes, isComplete: false }
}

/**
 * Removes the shared history from each lineage (the chain of writes that led to a concurrent value). A lineage is cut
 * where it joins another one, because both writers had seen everything before that point. If any lineage cannot be
 * traced back far enough, every result is undefined.
 */
function withoutShared(lineages: readonly Lineage[]): readonly (readonly WrittenValue[] | undefined)[] {
  const own = lineages.map(({ steps, supersedes, isComplete }, at) => {
    const shared = new Set(lineages.flatMap((lineage, other) => (other === at ? [] : lineage.supersedes)))
    if (!isComplete && !supersedes.some((name) => shared.has(name))) return undefined
    const end = steps.findIndex((step) => shared.has(dotName(step)))
    return end < 0 ? steps : steps.slice(0, end)
  })
  return own.includes(undefined) ? own.map(() => undefined) : own
}

export function areValuesEqual(values: readonly ConcurrentValue[]): boolean {
  const [first] = values
  return first !== undefined && values.every(({ value }) => equalBytes(value, first.value))
}
