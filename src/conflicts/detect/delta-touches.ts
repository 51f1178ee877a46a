/**
 * Wraps a delta, and lists its changes to the items that each conflict rule watches. These changes are called touches.
 * They are computed on first use and cached per rule.
 */
import { SkeinError } from '../../base/errors.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Edits } from '../rules/delta-edits.ts'
import { isExcepted, type ConflictRule, type ConcurrentWrite, type Touch } from '../rules/rule-interface.ts'

export class DeltaTouches {
  readonly edits: Edits
  readonly #byRule = new Map<ConflictRule, ReadonlyMap<string, readonly Touch[]>>()
  #byKey: Map<ConflictRule, ReadonlyMap<string, readonly Touch[]>> | undefined = undefined

  constructor(edits: Edits) {
    this.edits = edits
  }

  in(rule: ConflictRule, bucket: string): readonly Touch[] {
    return this.#byBucket(rule).get(bucket) ?? none
  }

  /** Returns all changes that the delta made to one entry, as far as the rule watches them. */
  on(rule: ConflictRule, key: string): readonly Touch[] {
    this.#byKey ??= new Map()
    let byKey = this.#byKey.get(rule)
    if (byKey === undefined) {
      byKey = Map.groupBy([...this.#byBucket(rule).values()].flat(), (touch) => touch.key)
      this.#byKey.set(rule, byKey)
    }
    return byKey.get(key) ?? none
  }

  #byBucket(rule: ConflictRule): ReadonlyMap<string, readonly Touch[]> {
    let byBucket = this.#byRule.get(rule)
    if (byBucket === undefined) {
      byBucket = Map.groupBy(touchesOf(this.edits, rule) ?? none, (touch) => touch.bucket)
      this.#byRule.set(rule, byBucket)
    }
    return byBucket
  }
}

/**
 * Returns a delta's changes to the items that a rule watches, or undefined if the rule cannot parse what the delta
 * wrote.
 */
export function touchesOf(edits: Edits, rule: ConflictRule): readonly Touch[] | undefined {
  try {
    const touches = rule.kind.touches(edits, rule)
    const isIgnored = ({ key }: Touch): boolean => isExcepted(rule, key)
    return touches.some(isIgnored) ? touches.filter((touch) => !isIgnored(touch)) : touches
  } catch (error) {
    if (error instanceof SkeinError) return undefined
    throw error
  }
}

/**
 * A change to an item that a rule watches, together with the delta that made it. The change may conflict with a
 * concurrent one.
 */
export interface Candidate extends ConcurrentWrite {
  readonly of: DeltaTouches
}

export function candidateOf(touch: Touch, of: DeltaTouches): Candidate {
  const { origin, seq, time, agent, reason } = of.edits.delta
  return { origin, seq, time, agent, reason, touch, of }
}
