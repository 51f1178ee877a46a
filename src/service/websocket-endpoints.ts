/** The interface between the server and a plugin that serves a WebSocket protocol of its own. */
import type { SkeinNode } from '../node/node.ts'
import type { Caller } from './auth/authorize.ts'
import type { Slots } from './fair-quota.ts'

export interface WebSocketOptions {
  readonly node: SkeinNode
  /** The limit on open sockets, shared fairly among callers. */
  readonly sockets: Slots
  readonly heartbeatMs: number
  readonly observer: SocketObserver | undefined
}

/** Receives the events of WebSocket endpoints, for metrics and logs. */
export interface SocketObserver {
  /** Something countable happened, such as `connection`, `update` or `acknowledgement`. */
  event?(endpoint: string, event: string): void
  /** The node closed a socket. An `error` that is not a `SkeinError` is a bug. */
  closed?(endpoint: string, code: number, error: unknown): void
  /**
   * Edits of a client will not be saved, and its user may not know. Without a key, that concerns all documents of a
   * socket. It is not called again while the same report is in the health report.
   */
  unsaved?(
    endpoint: string,
    edit: {
      readonly space: string
      readonly key: string | undefined
      readonly agent: string | undefined
      readonly reason: string
    },
  ): void
}

/** WebSocket endpoints under `/v1/`, to which their URLs are relative. They authenticate their clients themselves. */
export interface WebSocketEndpoints {
  /** The limits that the endpoints share among callers, by the name under which the server reports their use. */
  readonly limits: Readonly<Record<string, Slots>>
  serves(url: string): boolean
  /**
   * Accepts an upgrade whose URL passes `serves`, or throws. It gets the arguments of the `upgrade` event of Node.js,
   * whose types are not named here so that Skein's declarations do not need `@types/node`.
   */
  upgrade(url: string, request: object, socket: object, head: Uint8Array, authenticate: Authenticate): void
  close(): Promise<void>
}

/**
 * Returns the caller of an accepted token, and counts `requests` against its rate limit. Throws once the token has
 * expired or was revoked.
 */
export type SocketAccess = (requests?: number) => Caller

/** Checks a token, or without one the credentials in the headers of the upgrade request. */
export type Authenticate = (token: string | undefined) => Promise<SocketAccess>
