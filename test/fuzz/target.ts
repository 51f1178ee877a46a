/** The interface of a target. A new target needs one entry in targets.ts. */
export interface Target {
  readonly name: string
  /** Lower bounds for the limits on one input, if the target needs more than a decoder does. */
  readonly baseMs?: number
  readonly baseBytes?: number
  /** How many inputs the tests try, where one takes long. */
  readonly inputsTested?: number
  /** Valid inputs of every form, from which mutations start. */
  corpus(): readonly Uint8Array[]
  /**
   * Reads the bytes, and throws if a guarantee is broken: by an unexpected error, or by an accepted value that changes
   * when it is encoded again. Otherwise it returns the result in a word or a sentence. `taken` counts as a success, and
   * each new result counts as new code.
   */
  run(bytes: Uint8Array): string
}

export const taken = 'taken'

/** A violated contract, with its description. */
export class Broken extends Error {}

export function hold(condition: boolean, promise: string): asserts condition {
  if (!condition) throw new Broken(promise)
}
