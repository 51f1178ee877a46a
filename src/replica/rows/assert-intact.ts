/**
 * Asserts that rows on disk are consistent with each other, and throws `store_corrupt` otherwise. Checksums already
 * cover the content of each row, so a failure means that a row is missing or out of date.
 */
import { SkeinError } from '../../base/errors.ts'

export function assertIntact(condition: boolean, detail: string): asserts condition {
  if (!condition) throw new SkeinError('store_corrupt', `rows on disk are inconsistent: ${detail}`)
}
