/**
 * Spreads work that several nodes know about, so that normally only one node does each job. Rendezvous hashing ranks
 * the nodes for each job. The first-ranked node acts at once. Every other node is a fallback: it waits one grace period
 * for each node ranked before it, and then does the job if it is still undone.
 *
 * A node extends its wait, up to a limit, while results from other nodes keep arriving. Those nodes are then working
 * through a backlog, and without the extension every node would repeat all of their work.
 */

import { checksum32 } from '../base/encoding/murmur-hash.ts'

/** The wait per higher-ranked node. Untuned: a few round trips. */
export const graceMs = 2_000
/** Maximum number of grace periods that a node waits because of its rank. */
const maxGraces = 8
/**
 * The maximum number of grace periods by which a node extends its wait while results from other nodes keep arriving.
 * Untuned: enough time for 100,000 results.
 */
const extraGraces = 15

interface PendingJob {
  readonly id: string
  readonly sinceMs: number
}

export class RendezvousQueue {
  /** One queue of jobs for each rendezvous rank that this node can have. Each queue is ordered by due time. */
  readonly #queues: (PendingJob[] | undefined)[] = []
  /** The number of processed items at the front of each queue. */
  readonly #done: number[] = []
  #resultMs = -Infinity

  /** Enqueues a job. `position` is this node's rendezvous rank for the job: the number of nodes ahead of it. */
  add(id: string, position: number, nowMs: number): void {
    const at = Math.min(position, maxGraces)
    const queue = (this.#queues[at] ??= [])
    this.#done[at] ??= 0
    queue.push({ id, sinceMs: nowMs })
  }

  resultArrived(nowMs: number): void {
    this.#resultMs = nowMs
  }

  /**
   * Calls `take` for each job that is due, starting with those for which this node ranks first. Stops when `take`
   * returns false; that job stays queued.
   */
  due(nowMs: number, take: (id: string) => boolean): void {
    for (const [position, queue] of this.#queues.entries()) {
      if (queue === undefined) continue
      let at = this.#done[position] ?? 0
      let isAccepted = true
      for (; at < queue.length; at++) {
        const job = queue[at] as PendingJob
        if (this.#dueMs(job, position) > nowMs) break
        isAccepted = take(job.id)
        if (!isAccepted) break
      }
      if (at > queue.length / 2) {
        queue.splice(0, at)
        at = 0
      }
      this.#done[position] = at
      if (!isAccepted) return
    }
  }

  get nextMs(): number {
    let next = Infinity
    for (const [position, queue] of this.#queues.entries()) {
      const first = queue?.[this.#done[position] ?? 0]
      if (first !== undefined) next = Math.min(next, this.#dueMs(first, position))
    }
    return next
  }

  #dueMs({ sinceMs }: PendingJob, position: number): number {
    if (position === 0) return sinceMs
    const waitMs = graceMs * position
    return Math.min(Math.max(sinceMs, this.#resultMs) + waitMs, sinceMs + waitMs + extraGraces * graceMs)
  }
}

/**
 * Returns the number of nodes that rank before `node` in the rendezvous order for `name`, capped at `maxGraces`. Each
 * name yields a different order.
 */
export function rendezvousRank(node: string, others: readonly string[], name: string): number {
  const own = weight(node, name)
  let before = 0
  for (const other of others) if (weight(other, name) < own) before++
  return Math.min(before, maxGraces)
}

const encoder = new TextEncoder()
/** A buffer that all calls of `weight` share, because it may be called 100,000 times within seconds. */
const buffer = new Uint8Array(1024)

function weight(node: string, name: string): number {
  const { written } = encoder.encodeInto(node + name, buffer)
  return checksum32(buffer, 0, written, 0) >>> 0
}
