/**
 * An agent has one presence value at a node, but may be several processes. This remembers what each connection has
 * published, so that the agent stays present when one of them withdraws.
 */

/** Beyond this, the oldest is forgotten, and its agent may be absent until its next renewal. */
const maxPublications = 1_024

interface Publisher {
  readonly space: string
  readonly agent: string
  /** Aborts when the connection ends. */
  readonly connection: AbortSignal
}

interface Publication extends Publisher {
  readonly value: unknown
  readonly untilMs: number
}

export class PresencePublishers {
  /** Oldest first. */
  #publications: Publication[] = []

  add(publisher: Publisher, value: unknown, ttlMs: number): void {
    this.withdraw(publisher)
    this.#publications.push({ ...publisher, value, untilMs: performance.now() + ttlMs })
    if (this.#publications.length > maxPublications) this.#publications.shift()
  }

  /** Returns the newest value that another connection still publishes for the agent. */
  withdraw({ space, agent, connection }: Publisher): { readonly value: unknown; readonly ttlMs: number } | undefined {
    const nowMs = performance.now()
    const isOfAgent = (each: Publisher): boolean => each.agent === agent && each.space === space
    this.#publications = this.#publications.filter(
      (each) =>
        each.untilMs > nowMs && !each.connection.aborted && !(each.connection === connection && isOfAgent(each)),
    )
    const other = this.#publications.findLast(isOfAgent)
    return other && { value: other.value, ttlMs: Math.ceil(other.untilMs - nowMs) }
  }
}
