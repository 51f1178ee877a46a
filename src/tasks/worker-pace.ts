/** Which nodes work on the tasks of each name, and how fast. It follows the attempts in the records. */

/** How long an attempt counts after it has ended. It is twice the outage in which no task is to repeat. */
const windowMs = 60_000

interface RecentAttempts {
  /** When the node began to work, after a pause of at least `windowMs`. */
  readonly sinceMs: number
  readonly running: Set<string>
  /** When each attempt ended, by task key, oldest first. */
  readonly ended: Map<string, number>
}

export class WorkerPace {
  /** By task name, and then by node. */
  readonly #names = new Map<string, Map<string, RecentAttempts>>()

  /** Notes that the node's attempt at a task is running, or has just ended. */
  note(name: string, node: string, key: string, state: 'running' | 'ended', nowMs: number): void {
    const nodes = this.#names.getOrInsertComputed(name, () => new Map())
    const recent = nodes.getOrInsertComputed(node, () => ({ sinceMs: nowMs, running: new Set(), ended: new Map() }))
    recent.running.delete(key)
    recent.ended.delete(key)
    if (state === 'running') recent.running.add(key)
    else recent.ended.set(key, nowMs)
  }

  forgetOld(nowMs: number): void {
    for (const [name, nodes] of this.#names) {
      for (const [node, { running, ended }] of nodes) {
        for (const [key, endedMs] of ended) {
          if (nowMs - endedMs < windowMs) break
          ended.delete(key)
        }
        if (running.size + ended.size === 0) nodes.delete(node)
      }
      if (nodes.size === 0) this.#names.delete(name)
    }
  }

  nodes(name: string): readonly string[] {
    return [...(this.#names.get(name)?.keys() ?? [])]
  }

  /** Returns when the node began to work on tasks of this name, or Infinity if it does not. */
  sinceMs(name: string, node: string): number {
    return this.#names.get(name)?.get(node)?.sinceMs ?? Infinity
  }

  /** Returns how many tasks the node is likely to begin within a minute, or Infinity if it is too early to tell. */
  expectedTasks(name: string, node: string, nowMs: number): number {
    const recent = this.#names.get(name)?.get(node)
    if (recent === undefined) return 0
    return nowMs - recent.sinceMs < windowMs / 2 ? Infinity : recent.running.size + recent.ended.size
  }
}
