/**
 * The interface of a rule that compares concurrent edits of a text or document. `touches` lists the places that a delta
 * changed, and `collide` judges two concurrent changes to one place.
 */
import type { Timed, Witness } from './finding.ts'
import type { Edits } from './delta-edits.ts'

/** What one delta did to one place. */
export interface Touch extends Pick<Witness, 'key' | 'type' | 'path' | 'value'> {
  /** Identifies the place. Two touches are compared only if their buckets are equal. */
  readonly bucket: string
  /** Data that the rule attaches in `touches` for its own use. */
  readonly note: unknown
}

export interface ConcurrentEdit extends Timed {
  readonly agent: string
  readonly reason: string | undefined
  readonly touch: Touch
}

export interface EditComparison {
  touches(edits: Edits): readonly Touch[]
  /** Reports whether a touch cannot collide with another for which this is also true. That spares their comparison. */
  isPassive?(touch: Touch): boolean
  /** Must be symmetric. */
  collide(a: ConcurrentEdit, b: ConcurrentEdit): boolean
}

export function bucketOf(...parts: readonly string[]): string {
  return parts.join('\u0000')
}
