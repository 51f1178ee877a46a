/**
 * Keeps a busy queue from waiting for its turns. This affects only speed: every attempt still begins in its own turn.
 *
 * - A node whose workers finish quickly asks in advance for the turns of the next tasks, which hides the round trip.
 * - A node that has just lost a task leaves the head of the queue to its rival, or it would lose the next task too.
 */
import { rendezvousWeight } from '../../base/rendezvous.ts'
import type { TaskIndex } from '../task-index.ts'
import type { DispatcherHost, EntryHandles } from './input-output.ts'

/** A node plans for this long, because it must give back a turn that it has not used by then. */
const horizonMs = 250
/** The number of tasks at the head of a queue among which a node plans. */
const maxDepth = 64
/** For how long a node avoids the head of other nodes' shares after it has lost a task. */
const avoidMs = 1_000

type Host = Pick<DispatcherHost<EntryHandles>, 'clocks' | 'prepareTurn' | 'rank' | 'run'>

export class TurnPlanner {
  readonly #host: Host
  readonly #index: Pick<TaskIndex, 'behind'>
  /** When each turn was requested in advance, by task key, oldest first. */
  readonly #prepared = new Map<string, number>()
  /** When each recent short attempt ended, by task key, oldest first. As many are likely to begin soon. */
  readonly #shortAttempts = new Map<string, number>()
  #lastDurationMs = Infinity
  #lostMs = -Infinity
  #hasJustLost = false

  constructor(host: Host, index: Pick<TaskIndex, 'behind'>) {
    this.#host = host
    this.#index = index
  }

  get #nowMs(): number {
    return this.#host.clocks().monotonicMs
  }

  /** In its own share a node steps aside only once, so that the rival is the one that leaves. */
  #isContended(key: string): boolean {
    return this.#nowMs < this.#lostMs + avoidMs && (this.#hasJustLost || this.#host.rank(key) > 0)
  }

  /** Returns the task to try: the head of a queue, or under contention another one of the same name and priority. */
  choose(head: string): string {
    if (!this.#isContended(head)) return head
    this.#hasJustLost = false
    const keys = [head, ...this.#index.behind(head, maxDepth)]
    return keys[rendezvousWeight(this.#host.run, `${head} ${this.#nowMs}`) % keys.length] as string
  }

  /** Requests the turns of the tasks that are likely to follow this one. */
  prepareAfter(key: string): void {
    const nowMs = this.#nowMs
    forgetOld(this.#prepared, nowMs)
    forgetOld(this.#shortAttempts, nowMs)
    this.#prepared.delete(key)
    const recent = this.#shortAttempts.size
    // That count is low while the workers still wait for their turns, so the pace of the last attempt counts too.
    const possible = recent === 0 ? 0 : Math.floor(horizonMs / 2 / Math.max(1, this.#lastDurationMs))
    const depth = Math.min(Math.max(recent, possible), maxDepth)
    // Refill in batches, so that the requests share a packet.
    if (this.#isContended(key) || this.#prepared.size >= depth / 2) return
    for (const next of this.#index.behind(key, depth)) {
      if (this.#prepared.has(next)) continue
      this.#prepared.set(next, nowMs)
      this.#host.prepareTurn(next)
    }
  }

  /** Another node has taken a task for whose turn this node was waiting. */
  lost(): void {
    this.#lostMs = this.#nowMs
    this.#hasJustLost = true
  }

  /** A worker of this node has ended an attempt. */
  ended(key: string, durationMs: number): void {
    const nowMs = this.#nowMs
    forgetOld(this.#shortAttempts, nowMs)
    this.#lastDurationMs = durationMs
    if (durationMs < horizonMs && !this.#shortAttempts.has(key)) this.#shortAttempts.set(key, nowMs)
  }
}

function forgetOld(times: Map<string, number>, nowMs: number): void {
  for (const [key, atMs] of times) {
    if (nowMs - atMs < horizonMs) break
    times.delete(key)
  }
}
