/** A delta and what it touches, computed lazily and cached per rule. */
import { SkeinError } from '../../base/errors.ts'
import { none } from '../../base/short-lists.ts'
import type { Edits } from '../rules/edits.ts'
import { isExcepted, type ConflictRule, type ConcurrentWrite, type Touch } from '../rules/rule.ts'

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

  /** The touches of one entry, in all buckets. */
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

/** Returns what a delta touches under a rule, or undefined if the rule cannot read what the delta wrote. */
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

/** A touch that may conflict with another one, together with its whole delta. */
export interface Candidate extends ConcurrentWrite {
  readonly of: DeltaTouches
}

export function candidateOf(touch: Touch, of: DeltaTouches): Candidate {
  const { origin, seq, time, agent } = of.edits.delta
  return { origin, seq, time, agent, touch, of }
}
