/** Finds the requests that a stream has received behind one that is waiting. */
import { SkeinError } from '../../base/errors.ts'

/** How far a stream looks ahead, in requests and in bytes of further frames. Untuned. */
const maxRequests = 256
const maxBytes = 1 << 20
/** After this time a request is returned again, because an unused turn lasts only a little longer. */
const repeatAfterMs = 200

/** The index of a frame among those received, and of a message in that frame. */
export interface StreamPosition {
  readonly frame: number
  readonly message: number
}

export class Lookahead {
  readonly #parse: (frame: Buffer) => readonly unknown[]
  readonly #parsed = new Map<number, readonly unknown[]>()
  readonly #returned = new Set<unknown>()
  #sinceMs = performance.now()

  constructor(parse: (frame: Buffer) => readonly unknown[]) {
    this.#parse = parse
  }

  /** Returns the next messages, except those that it has returned recently. */
  after(frames: readonly Buffer[], position: StreamPosition): unknown[] {
    if (performance.now() - this.#sinceMs > repeatAfterMs) {
      this.#returned.clear()
      this.#sinceMs = performance.now()
    }
    for (const at of this.#parsed.keys()) if (at < position.frame) this.#parsed.delete(at)
    const start = position.message + 1
    const next = this.#messagesOf(frames, position.frame).slice(start, start + maxRequests)
    for (let at = position.frame + 1, bytes = 0; at < frames.length && next.length < maxRequests; at++) {
      bytes += (frames[at] as Buffer).length
      if (bytes > maxBytes || at - position.frame > maxRequests) break
      next.push(...this.#messagesOf(frames, at).slice(0, maxRequests - next.length))
    }
    const unseen = next.filter((message) => !this.#returned.has(message))
    for (const message of unseen) this.#returned.add(message)
    return unseen
  }

  /** An invalid frame has no messages here. It ends the stream when it is reached. */
  #messagesOf(frames: readonly Buffer[], at: number): readonly unknown[] {
    try {
      if (!this.#parsed.has(at)) this.#parsed.set(at, this.#parse(frames[at] as Buffer))
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#parsed.set(at, [])
    }
    return this.#parsed.get(at) as readonly unknown[]
  }
}
