/**
 * Throws `store_corrupt` if `condition`, a consistency check across rows, is false. Each row passed its checksum, so
 * some row must be missing or from a different point in time.
 */
import { SkeinError } from '../base/errors.ts'

export function assertIntact(condition: boolean, detail: string): asserts condition {
  if (!condition) throw new SkeinError('store_corrupt', `rows on disk are inconsistent: ${detail}`)
}
