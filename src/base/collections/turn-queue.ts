/**
 * Requests for turns, in the order of their arrival. It is a readers-writer lock on each key. A request joins the queues
 * of all its keys at once and waits only for earlier requests, so there is no deadlock and no starvation.
 */

/** The entries of one write. */
export interface TurnKeys {
  /** Those that it changes on a condition. No other node has a turn on them meanwhile. */
  readonly written: readonly string[]
  /** Its premises, which other turns may also have as premises. */
  readonly read: readonly string[]
}

interface KeyQueue<Request> {
  /** Whether each request writes the key. */
  readonly requests: Map<Request, boolean>
  writers: number
}

export class TurnQueue<Request extends TurnKeys> {
  readonly #queues = new Map<string, KeyQueue<Request>>()
  /** The requests that were added, or have moved up, since `takeUnblocked`. */
  readonly #moved = new Set<Request>()

  get isEmpty(): boolean {
    return this.#queues.size === 0
  }

  /** Reports whether a new request for these keys would have to wait. */
  wouldBlock({ written, read }: TurnKeys): boolean {
    return written.some((key) => this.#queues.has(key)) || read.some((key) => (this.#queues.get(key)?.writers ?? 0) > 0)
  }

  add(request: Request): void {
    for (const key of request.written) this.#join(key, request, true)
    for (const key of request.read) this.#join(key, request, false)
    this.#moved.add(request)
  }

  remove(request: Request): void {
    for (const key of [...request.written, ...request.read]) {
      const queue = this.#queues.get(key)
      const isWriter = queue?.requests.get(request)
      if (queue === undefined || isWriter === undefined) continue
      queue.requests.delete(request)
      if (queue.requests.size === 0) this.#queues.delete(key)
      else if (queue.writers > 0) for (const next of headOf(queue, isWriter)) this.#moved.add(next)
      if (isWriter) queue.writers--
    }
    this.#moved.delete(request)
  }

  /** Returns the requests that have moved up, and for which no earlier one is in the way. Some may have a turn already. */
  takeUnblocked(): Request[] {
    const unblocked = [...this.#moved].filter((request) => this.#isUnblocked(request))
    this.#moved.clear()
    return unblocked
  }

  #join(key: string, request: Request, isWriter: boolean): void {
    let queue = this.#queues.get(key)
    if (queue === undefined) this.#queues.set(key, (queue = { requests: new Map(), writers: 0 }))
    if (queue.requests.has(request)) return
    queue.requests.set(request, isWriter)
    if (isWriter) queue.writers++
  }

  #isUnblocked(request: Request): boolean {
    return [...request.written, ...request.read].every((key) => {
      const queue = this.#queues.get(key) as KeyQueue<Request>
      return queue.writers === 0 || headOf(queue, queue.requests.get(request) === false).includes(request)
    })
  }
}

/** Returns the first request if it writes. Otherwise, with `withReaders`, returns the readers before the first writer. */
function headOf<Request>({ requests }: KeyQueue<Request>, withReaders: boolean): Request[] {
  const head: Request[] = []
  for (const [request, isWriter] of requests) {
    if (isWriter) return head.length === 0 ? [request] : head
    if (!withReaders) break
    head.push(request)
  }
  return head
}
