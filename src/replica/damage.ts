/**
 * Throws `store_damaged` if rows are mutually inconsistent. Each row passed its checksum, so one must be missing or
 * from a different point in time.
 */
import { SkeinError } from '../base/errors.ts'

export function assertIntact(condition: boolean, detail: string): asserts condition {
  if (!condition) throw new SkeinError('store_damaged', `rows on the disk contradict one another: ${detail}`)
}
