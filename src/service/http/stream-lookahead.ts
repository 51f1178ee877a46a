/** Finds the requests that a stream has received behind one that is waiting. */
import { isObject } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import type { WaitingWrites } from './passing-reads.ts'

/** How far a stream looks ahead, in entries that the requests name and in bytes of further frames. */
const maxEntries = 256
const maxBytes = 1 << 20
/** After this time a request is returned again, because an unused turn lasts only a little longer. */
const repeatAfterMs = 200

/** The index of a frame among those received, and of a message in that frame. */
export interface StreamPosition {
  readonly frame: number
  readonly message: number
}

type Message = Readonly<Record<string, unknown>>

export class Lookahead {
  readonly #parse: (frame: Buffer) => readonly unknown[]
  readonly #parsed = new Map<number, readonly unknown[]>()
  readonly #returned = new Set<unknown>()
  /** The reads that have passed a waiting request. */
  readonly #started = new WeakSet<Message>()
  #sinceMs = performance.now()

  constructor(parse: (frame: Buffer) => readonly unknown[]) {
    this.#parse = parse
  }

  /** Returns the next messages, except those that it has returned recently. */
  after(frames: readonly Buffer[], position: StreamPosition): Message[] {
    if (performance.now() - this.#sinceMs > repeatAfterMs) {
      this.#returned.clear()
      this.#sinceMs = performance.now()
    }
    for (const at of this.#parsed.keys()) if (at < position.frame) this.#parsed.delete(at)
    const unseen: Message[] = []
    let entries = 0
    for (const message of this.#following(frames, position)) {
      entries += countEntries(message)
      if (entries > maxEntries) break
      if (isObject(message) && !this.#returned.has(message)) unseen.push(message)
      this.#returned.add(message)
    }
    return unseen
  }

  /**
   * Yields the reads that may pass the request at this position, and undefined whenever it has seen all frames so far. It
   * ends once too many requests wait.
   */
  *passing(
    frames: readonly Buffer[],
    position: StreamPosition,
    waiting: WaitingWrites,
  ): Generator<Message | undefined, undefined> {
    let entries = 0
    for (let frame = position.frame; ; frame++) {
      while (frame === frames.length) yield undefined
      if (frame > position.frame && (frames[frame] as Buffer).length > maxBytes) return
      const messages = this.#messagesOf(frames, frame)
      for (let at = frame === position.frame ? position.message : 0; at < messages.length; at++) {
        const message = messages[at]
        if (!isObject(message) || entries > maxEntries) return
        if (this.#started.has(message)) continue
        if (waiting.letPass(message)) yield message
        else waiting.add(message)
        if (!this.#started.has(message)) entries += countEntries(message)
      }
    }
  }

  started(message: Message): void {
    this.#started.add(message)
  }

  hasStarted(frame: number, at: number): boolean {
    return this.#started.has(this.#parsed.get(frame)?.[at] as Message)
  }

  *#following(frames: readonly Buffer[], position: StreamPosition): Generator {
    for (let at = position.frame, bytes = 0; at < frames.length && at - position.frame <= maxEntries; at++) {
      if (at > position.frame && (bytes += (frames[at] as Buffer).length) > maxBytes) return
      const start = at === position.frame ? position.message + 1 : 0
      yield* this.#messagesOf(frames, at).slice(start, start + maxEntries)
    }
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

/** Estimates the work of checking a message that has not been validated. */
function countEntries(message: unknown): number {
  if (!isObject(message)) return 1
  const { rows, operations = rows, basedOn } = message
  return Math.max(
    1,
    Array.isArray(operations) ? operations.length : 0,
    isObject(basedOn) ? Object.keys(basedOn).length : 0,
  )
}
