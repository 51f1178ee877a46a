/**
 * Finds a passage in linear time (Knuth, Morris and Pratt, 1977). `indexOf` can take minutes for a long passage that
 * almost matches everywhere.
 */
export class PassageSearch {
  readonly #passage: string
  /** For each length of a partial match, the length of its longest proper suffix that also begins the passage. */
  readonly #fallback: Int32Array

  /** The passage must not be empty. */
  constructor(passage: string) {
    this.#passage = passage
    this.#fallback = new Int32Array(passage.length)
    for (let length = 2; length < passage.length; length++)
      this.#fallback[length] = this.#extend(this.#fallback[length - 1]!, passage.charCodeAt(length - 1))
  }

  /** Returns the first position of the passage at or after `from`, or -1. */
  indexIn(text: string, from: number = 0): number {
    let matched = 0
    for (let at = from; at < text.length; at++) {
      matched = this.#extend(matched, text.charCodeAt(at))
      if (matched === this.#passage.length) return at + 1 - matched
    }
    return -1
  }

  /** Returns the length of the partial match after one more character. */
  #extend(matched: number, character: number): number {
    for (let length = matched; ; length = this.#fallback[length]!) {
      if (this.#passage.charCodeAt(length) === character) return length + 1
      if (length === 0) return 0
    }
  }
}
