const hourMs = 3_600_000

/** The bytes that each agent has added to a log in this hour and the one before, since the node started. */
export class RecentWriters {
  #hour = 0
  #current = new Map<string, number>()
  #previous = new Map<string, number>()

  add(agent: string, sizeBytes: number, nowMs: number): void {
    const hour = Math.floor(nowMs / hourMs)
    if (hour > this.#hour) {
      this.#previous = hour === this.#hour + 1 ? this.#current : new Map<string, number>()
      this.#current = new Map()
      this.#hour = hour
    }
    this.#current.set(agent, (this.#current.get(agent) ?? 0) + sizeBytes)
  }

  /** The agent that added most, and its share of all bytes. */
  get largest(): { readonly agent: string; readonly share: number } | undefined {
    const sums = new Map(this.#previous)
    for (const [agent, sizeBytes] of this.#current) sums.set(agent, (sums.get(agent) ?? 0) + sizeBytes)
    const totalBytes = [...sums.values()].reduce((sum, sizeBytes) => sum + sizeBytes, 0)
    const [first] = [...sums].sort((a, b) => b[1] - a[1])
    return first && { agent: first[0], share: first[1] / totalBytes }
  }
}
