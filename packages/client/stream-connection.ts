/**
 * One connection to a node's stream (docs/reference/stream.md), from dial to close. It sends and receives frames, and
 * reports why it ended. State that must survive a reconnect belongs to the session.
 *
 * The runtime provides the WebSocket: see connect-from-node.ts and dial-from-web.ts.
 */
import {
  asFields,
  errorTable,
  fromForeignJson,
  limits,
  SkeinError,
  tryParseJson,
  type ErrorCode,
} from '@skein/core/base'
import type { EventHead, EventRow } from '@skein/core/plugin'

/** The address of a node's stream. */
export type Target =
  | { readonly kind: 'tcp'; readonly url: string }
  /** A Unix socket, such as the one in a node's data directory. */
  | { readonly kind: 'file'; readonly path: string }

/** A node's first message. */
export interface ServerHello {
  readonly node?: unknown
  readonly at?: unknown
  readonly deadlines?: unknown
  readonly retries?: unknown
  readonly definitions?: unknown
}

/** The fields of a server message that a client reads. Their types are not validated. */
export interface ServerMessage {
  readonly hello?: ServerHello
  readonly id?: number
  readonly ok?: unknown
  readonly problem?: ReceivedProblem
  readonly watch?: number
  readonly event?: unknown
  /** The fields shared by all changes in `rows`. */
  readonly like?: EventHead
  readonly rows?: readonly EventRow[]
  readonly end?: string
  /** In the node's last message: it has not executed the requests that it left without a response. */
  readonly drained?: unknown
}

export interface ReceivedProblem {
  readonly code?: unknown
  readonly detail?: unknown
  readonly details?: unknown
}

interface LinkHandlers {
  received(messages: readonly ServerMessage[]): void
  /** Called on any traffic, which proves the node alive. */
  heard(): void
  /** The send buffer has capacity again. */
  drained(): void
  /** Called exactly once, however the link ends. */
  ended(error: SkeinError): void
}

/** The runtime's WebSocket, as the link uses it. */
interface Socket {
  readonly bufferedAmount: number
  send(text: string, sent: () => void): void
  /** Decides whether the open connection keeps the process alive. */
  setRef(isRef: boolean): void
  close(): void
}

interface SocketHandlers {
  /** Undefined for a binary frame. */
  received(text: string | undefined): void
  /** Called on any traffic that proves the peer alive, such as the start of a large frame. */
  heard(): void
  /** The node sent an HTTP response instead of upgrading to a stream. */
  rejected(status: number, body: string): void
  failed(error: Error): void
  closed(code: number, reason: string): void
}

/** Opens the stream at a target. */
export type Dial = (target: Target, token: string | undefined, handlers: SocketHandlers) => Socket

/** The WebSocket close code for a policy violation (RFC 6455). */
const policyViolation = 1008

export class Link {
  readonly #socket: Socket
  readonly #handlers: LinkHandlers
  readonly address: string
  #isEnded = false

  constructor(dial: Dial, target: Target, token: string | undefined, handlers: LinkHandlers) {
    this.#handlers = handlers
    this.address = textOf(target)
    this.#socket = dial(target, token, {
      received: (text) => this.#received(text),
      heard: () => handlers.heard(),
      rejected: (status, body) => this.#end(this.#rejection(body, status)),
      failed: (error) => this.#end(this.#unreachable(error)),
      closed: (code, reason) => {
        const isRejected = code === policyViolation && isCode(reason)
        this.#end(isRejected ? new SkeinError(reason, `${this.address} closed the stream: ${reason}`) : this.#lost())
      },
    })
  }

  /** Sends one frame. */
  send(text: string): void {
    this.#socket.send(text, () => {
      if (!this.isFull) this.#handlers.drained()
    })
  }

  get isFull(): boolean {
    return this.#socket.bufferedAmount > limits.clientFrameCharacters
  }

  /**
   * Sets whether the open connection keeps the process alive. The session enables this only while it awaits a response
   * or an event.
   */
  setRef(isRef: boolean): void {
    this.#socket.setRef(isRef)
  }

  close(): void {
    this.#isEnded = true
    this.#socket.close()
  }

  #received(text: string | undefined): void {
    if (this.#isEnded) return
    this.#handlers.heard()
    const messages = text === undefined ? undefined : parseFrame(text)
    if (!Array.isArray(messages) || !messages.every((message) => typeof message === 'object' && message !== null)) {
      const description = `${this.address} does not respond like a Skein node: connect to the node's HTTP port, 7401 by default`
      this.#end(new SkeinError('peer_rejected', description))
      return
    }
    this.#handlers.received(messages as readonly ServerMessage[])
  }

  /** Tells the session that the connection has ended, and why. The session then calls `close`. */
  #end(error: SkeinError): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#handlers.ended(error)
  }

  #lost(): SkeinError {
    return new SkeinError('peer_lost', `the connection to ${this.address} was lost`, { node: this.address })
  }

  #unreachable(cause: Error): SkeinError {
    return new SkeinError(
      'peer_unreachable',
      `cannot reach the node at ${this.address}: ${cause.message}`,
      { node: this.address },
      cause,
    )
  }

  #rejection(text: string, status: number): SkeinError {
    const problem: ReceivedProblem = asFields(tryParseJson(text))
    // `closed` would be final, although the node may only be restarting.
    if (problem.code === 'closed') return this.#unreachable(errorOf(problem))
    if (isCode(problem.code)) return errorOf(problem)
    return new SkeinError(
      'peer_rejected',
      `${this.address} responded with status ${status}, and does not appear to be a Skein node`,
    )
  }
}

function isCode(code: unknown): code is ErrorCode {
  return typeof code === 'string' && Object.hasOwn(errorTable, code)
}

/** Converts a server's error to the `SkeinError` that the same call would throw in the server's process. */
export function errorOf({ code, detail, details }: ReceivedProblem): SkeinError {
  const message = typeof detail === 'string' ? detail : String(code)
  const fields = typeof details === 'object' && details !== null ? (details as Readonly<Record<string, unknown>>) : {}
  // If the code is unknown to this client, it comes from a newer version of the node, or is the server's `internal`
  // error. In both cases the client cannot tell whether the request took effect.
  return isCode(code)
    ? new SkeinError(code, message, fields)
    : new SkeinError('outcome_unknown', `the node failed (${String(code)}): ${message}`, fields)
}

function textOf(target: Target): string {
  return target.kind === 'file' ? `unix:${target.path}` : target.url.replace(/^ws/, 'http').replace(/\/v1\/stream$/, '')
}

/** Parses a node address: `http://host:port`, `https:`, `ws:`, `wss:`, or `unix:/path/of/node.sock`. */
export function targetOf(address: string): Target {
  const path = /^unix:(?:\/\/)?(.+)$/.exec(address)?.[1]
  if (path !== undefined) return { kind: 'file', path }
  // As a URL, `/tmp/data` would name the host `tmp`, which would be sent the token.
  if (/^[.~]|^[^:]*[/\\]/.test(address)) {
    throw new SkeinError('invalid_argument', `invalid node address ${address}: a path must be like unix:DIR/node.sock`)
  }
  const withScheme = /^\w+:\/\//.test(address) ? address : `http://${address}`
  const url = URL.canParse(withScheme) ? new URL(withScheme) : undefined
  if (url === undefined || !/^(https?|wss?):$/.test(url.protocol)) {
    throw new SkeinError('invalid_argument', `invalid node address ${address}: must be like http://127.0.0.1:7401`)
  }
  const secure = url.protocol === 'https:' || url.protocol === 'wss:'
  return { kind: 'tcp', url: `${secure ? 'wss' : 'ws'}://${url.host}/v1/stream` }
}

/** Returns undefined if the text is not JSON. */
function parseFrame(text: string): unknown {
  const json = tryParseJson(text)
  // A node that does not know the form of bytes sends any object as it is stored.
  return text.includes('$base64"') ? fromForeignJson(json) : json
}
