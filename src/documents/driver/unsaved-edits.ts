/** Remembers the documents whose clients have edits that will not be saved, and do not show that to their users. */

export interface UnsavedEdit {
  readonly space: string
  /** Undefined if all documents of a socket are affected. */
  readonly key: string | undefined
  readonly agent: string | undefined
  /** `rejected` by the node, or `discarded` by the client's Yjs before the node has seen them. */
  readonly cause: 'rejected' | 'discarded'
  readonly reason: string
}

interface Report extends UnsavedEdit {
  readonly sinceMs: number
  readonly lastMs: number
}

/** The node cannot tell what becomes of a client's copy, so a report ends this long after its last occurrence. */
const keptMs = 3_600_000
/** Beyond this, the report that has not recurred for the longest is dropped. */
const maxReports = 256

export class UnsavedEdits {
  readonly #now: () => number
  /** Ordered by their last occurrence. */
  readonly #reports = new Map<string, Report>()

  constructor(now: () => number) {
    this.#now = now
  }

  get recent(): readonly Report[] {
    return [...this.#reports.values()].filter((report) => this.#isRecent(report))
  }

  /** Returns whether the report is new, so that a client that reconnects in a loop is logged once. */
  add(edit: UnsavedEdit): boolean {
    const id = JSON.stringify([edit.space, edit.key, edit.agent, edit.cause])
    const earlier = this.#reports.get(id)
    const isNew = earlier === undefined || !this.#isRecent(earlier)
    const lastMs = this.#now()
    this.#reports.delete(id)
    this.#reports.set(id, { ...edit, sinceMs: isNew ? lastMs : earlier.sinceMs, lastMs })
    const [oldest = id] = this.#reports.keys()
    if (this.#reports.size > maxReports) this.#reports.delete(oldest)
    return isNew
  }

  #isRecent({ lastMs }: Report): boolean {
    return this.#now() - lastMs < keptMs
  }
}
