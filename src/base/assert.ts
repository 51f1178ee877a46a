/**
 * Assertions stay enabled in production, so that a bug stops the operation before it can corrupt data. Never assert on
 * external input: invalid input gets an error code (errors.ts) and is counted.
 */
export class AssertionError extends Error {
  override readonly name: string = 'AssertionError'
}

export function assert(condition: boolean, invariant: string): asserts condition {
  if (!condition) throw new AssertionError(`broken invariant: ${invariant}. This is a bug in Skein.`)
}
