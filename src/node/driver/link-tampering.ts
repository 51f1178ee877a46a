/**
 * Counts the authenticated links that ended because a message on them was invalid. TCP's checksum lets a rare error
 * through, so one failure means little. Several mean that a party on the path alters the traffic.
 */

/** Tampering is reported from this many failures within `windowMs`. Untuned. */
const minFailures = 3
const windowMs = 3_600_000
/** The number of failures that are remembered. */
const maxFailures = 1_000

export interface Tampering {
  readonly failures: number
  /** The peers at the other end of the links. */
  readonly nodes: readonly string[]
  readonly sinceMs: number
}

export class LinkTampering {
  readonly #failures: { readonly node: string; readonly atMs: number }[] = []

  add(node: string, atMs: number): void {
    if (this.#failures.push({ node, atMs }) > maxFailures) this.#failures.shift()
  }

  /** Returns the failures of the last hour, or undefined if there were too few. */
  report(nowMs: number): Tampering | undefined {
    const recent = this.#failures.filter(({ atMs }) => nowMs - atMs < windowMs)
    const [first] = recent
    if (first === undefined || recent.length < minFailures) return undefined
    return { failures: recent.length, nodes: [...new Set(recent.map(({ node }) => node))], sinceMs: first.atMs }
  }
}
