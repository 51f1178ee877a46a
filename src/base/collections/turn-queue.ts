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

/** Returns the keys of one turn that serves all these writes. */
export function joinKeys(all: readonly TurnKeys[]): TurnKeys {
  const written = new Set(all.flatMap((keys) => keys.written))
  const read = new Set(all.flatMap((keys) => keys.read.filter((key) => !written.has(key))))
  return { written: [...written], read: [...read] }
}

/** Reports whether a turn on `outer` also serves a write on `inner`. */
export function includesKeys(outer: TurnKeys, inner: TurnKeys): boolean {
  const { written, read } = joinKeys([outer, inner])
  return written.length === outer.written.length && read.length === outer.read.length
}

interface KeyQueue<Request> {
  /** Whether each request writes the key. */
  readonly requests: Map<Request, boolean>
  writers: number
}

export class TurnQueue<Request extends TurnKeys> {
  readonly #queues = new Map<string, KeyQueue<Request>>()
  readonly #requests = new Set<Request>()
  /** The requests that were added, or have moved up, since `takeUnblocked`. */
  readonly #moved = new Set<Request>()

  get isEmpty(): boolean {
    return this.#queues.size === 0
  }

  /** Reports whether a new request for these keys would have to wait. */
  wouldBlock({ written, read }: TurnKeys): boolean {
    return written.some((key) => this.#queues.has(key)) || read.some((key) => (this.#queues.get(key)?.writers ?? 0) > 0)
  }

  /** Yields the requests that exclude a turn on these keys, once for each key. */
  *rivalsOf({ written, read }: TurnKeys): Generator<Request, undefined> {
    for (const key of written) yield* this.#queues.get(key)?.requests.keys() ?? []
    for (const key of read) {
      const queue = this.#queues.get(key)
      if (queue === undefined || queue.writers === 0) continue
      for (const [request, isWriter] of queue.requests) if (isWriter) yield request
    }
  }

  /** Returns the request that has waited longest for this key. */
  firstFor(key: string): Request | undefined {
    return this.#queues.get(key)?.requests.keys().next().value
  }

  has(request: Request): boolean {
    return this.#requests.has(request)
  }

  [Symbol.iterator](): Iterator<Request> {
    return this.#requests.values()
  }

  add(request: Request): void {
    this.#requests.add(request)
    for (const key of request.written) this.#join(key, request, true)
    for (const key of request.read) this.#join(key, request, false)
    this.#moved.add(request)
  }

  remove(request: Request): void {
    if (!this.#requests.delete(request)) return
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
    const unblocked = [...this.#moved].filter((request) => this.isUnblocked(request))
    this.#moved.clear()
    return unblocked
  }

  #join(key: string, request: Request, isWriter: boolean): void {
    const queue = this.#queues.getOrInsertComputed(key, () => ({ requests: new Map(), writers: 0 }))
    if (queue.requests.has(request)) return
    queue.requests.set(request, isWriter)
    if (isWriter) queue.writers++
  }

  /** Reports whether no earlier request is in the way of one that has been added. */
  isUnblocked(request: Request): boolean {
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
