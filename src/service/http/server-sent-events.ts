/**
 * Streams changes as server-sent events. The id of an event is its watch token, so a client that reconnects with
 * Last-Event-ID resumes after that event. If a reader is slow, changes accumulate in the node's bounded queue, and a
 * `gap` reports any that the queue drops. A reader that stalls for too long is disconnected, and can reconnect with its
 * last token.
 */
import { once } from 'node:events'
import type { ServerResponse } from 'node:http'
import { jsonOf } from '../../base/encoding/json.ts'
import { whileAuthorized } from '../auth/authorization-timer.ts'
import type { Caller } from '../auth/authorize.ts'
import type { Slots } from '../fair-quota.ts'

/** A single server-sent event. */
export interface ServerSentEvent {
  /** Without a name, the event only updates the client's token. */
  readonly name?: string
  /** The token from which a client can resume, if there is one. */
  readonly id?: string
  readonly data?: unknown
}

export interface EventTiming {
  /** After this long without output, a comment line shows that the connection is alive. */
  readonly heartbeatMs: number
  /** How long a reader may stall before it is disconnected. */
  readonly stalledMs: number
}

/** A request for an event stream. */
interface Listener {
  readonly caller: Caller
  readonly response: ServerResponse
  /** Throws once the caller is no longer authorized. */
  readonly recheck: () => void
}

export class EventStreams {
  readonly #timing: EventTiming
  readonly #open = new Set<AbortController>()
  readonly #streams = new Set<Promise<void>>()
  readonly #slots: Slots
  readonly #node: { readonly isOpen: boolean }
  #isClosing = false

  constructor(timing: EventTiming, slots: Slots, node: { readonly isOpen: boolean }) {
    this.#timing = timing
    this.#slots = slots
    this.#node = node
  }

  /**
   * Starts sending events as the response. If `open` throws, the error propagates and the pipeline sends an ordinary error
   * response. A later error only ends the stream.
   */
  send(
    { caller, response: out, recheck }: Listener,
    open: (signal: AbortSignal) => AsyncIterable<ServerSentEvent>,
  ): void {
    const stop = new AbortController()
    const release = this.#slots.take(caller.id, () => out.destroy())
    let events: AsyncIterable<ServerSentEvent>
    try {
      events = open(stop.signal)
    } catch (error) {
      release()
      throw error
    }
    out.setHeader('content-type', 'text/event-stream; charset=utf-8').writeHead(200, {
      'cache-control': 'no-store',
      'x-accel-buffering': 'no',
    })
    out.on('error', () => undefined)
    out.on('close', () => stop.abort())
    out.flushHeaders()
    this.#open.add(stop)
    const stream = this.#run(out, events, stop, recheck)
      .catch(() => {
        // The watch failed because the node was closed or a row could not be read. Drop the connection. The client
        // reconnects, and gets the error as the response to that request.
        out.destroy()
      })
      .finally(() => {
        release()
        stop.abort()
        this.#open.delete(stop)
        this.#streams.delete(stream)
      })
    this.#streams.add(stream)
  }

  async #run(
    out: ServerResponse,
    events: AsyncIterable<ServerSentEvent>,
    stop: AbortController,
    recheck: () => void,
  ): Promise<void> {
    const { heartbeatMs, stalledMs } = this.#timing
    let isIdle = false
    const stopRechecking = whileAuthorized(recheck, () => out.destroy())
    const heartbeat = setInterval(() => {
      if (isIdle && !out.writableNeedDrain) out.write(': alive\n\n')
      isIdle = true
    }, heartbeatMs)
    out.write(': open\n\n')
    try {
      for await (const event of events) {
        isIdle = false
        if (!out.write(formatEvent(event)) && !(await drained(out, stop, stalledMs))) return
      }
      // A node that leaves its fleet closes before its server does.
      const reason = this.#isClosing || !this.#node.isOpen ? 'closing' : 'over'
      // An evicted node stops its watches. The client must lose the connection instead, so that it resumes them elsewhere.
      if (reason === 'over' && !passes(recheck)) out.destroy()
      if (!out.destroyed) out.end(formatEvent({ name: 'end', data: { kind: 'end', reason } }))
    } finally {
      clearInterval(heartbeat)
      stopRechecking()
    }
  }

  /** Ends every stream with a final event. */
  async close(): Promise<void> {
    this.#isClosing = true
    for (const stop of this.#open) stop.abort()
    await Promise.all(this.#streams)
  }
}

function passes(check: () => void): boolean {
  try {
    check()
    return true
  } catch {
    return false
  }
}

function formatEvent({ name, id, data }: ServerSentEvent): string {
  const fields = name === undefined ? '' : `event: ${name}\ndata: ${JSON.stringify(jsonOf(data))}\n`
  return `${id === undefined ? '' : `id: ${id}\n`}${fields}\n`
}

/** Waits until the data was read or the server closes. False if the reader disconnected or took too long. */
async function drained(out: ServerResponse, { signal }: AbortController, stalledMs: number): Promise<boolean> {
  const timeout = AbortSignal.timeout(stalledMs)
  try {
    await once(out, 'drain', { signal: AbortSignal.any([signal, timeout]) })
  } catch {
    if (!signal.aborted) out.destroy()
  }
  return !out.destroyed
}
