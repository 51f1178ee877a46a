/**
 * The page's connection to its node: one WebSocket for all requests and watches. The client's session maintains it, and
 * resends requests that got no response.
 */
// These imports only add the types of the plugins' operations, which the console calls.
import type {} from '@skein/agents/plugin'
import type {} from '@skein/health/plugin'
import type {} from '@skein/memory/plugin'
import type {} from '@skein/worker/plugin'
import { signal } from '@preact/signals'
import { errorTable, fromJson, jsonOf, SkeinError } from '@skein/core/base'
import { randomId } from '@skein/core/primitives'
import {
  dialFromWeb,
  idempotentChanges,
  numberedWrites,
  PendingWrite,
  sameNodeWrites,
  Session,
  type StreamAddress,
  type WatchListener,
} from '@skein/client/session'
import type { CallName, CallParameters, ResponseOf } from '@skein/core/plugin'

export interface Problem {
  readonly code: string
  readonly detail: string
  /** What the failed request did to the data, usually nothing. */
  readonly state?: string
  /** What the user should do about the problem. */
  readonly action?: string
}

type Connection =
  | { readonly kind: 'opening' }
  | { readonly kind: 'live' }
  | { readonly kind: 'lost'; readonly sinceMs: number }
  /** The node requires a token, or rejects this one. */
  | { readonly kind: 'unauthenticated' }

export const connection = signal<Connection>({ kind: 'opening' })
/** The caller's identity and permissions. Undefined until the node has responded. */
export const me = signal<ResponseOf<'me'> | undefined>(undefined)

type Arguments = Readonly<Record<string, unknown>>
type Listener = (event: unknown) => void

const tokenStorageKey = 'skein-token'

/** Wraps a problem in a throwable error. */
const toError = (problem: Problem): Error & Problem => Object.assign(new Error(problem.detail), problem)

const session: Session = new Session({
  dial: dialFromWeb,
  nodes: [resolveAddress],
  // The page shows that the connection is lost, and its requests complete when the node is back.
  timeoutMs: Infinity,
  session: randomId(),
  random: Math.random,
  onEvent(event) {
    if (event.kind === 'connected') connection.value = { kind: 'live' }
    if (event.kind !== 'disconnected') return
    const { value: last } = connection
    const sinceMs = last.kind === 'lost' ? last.sinceMs : Date.now()
    connection.value = session.isRejected ? { kind: 'unauthenticated' } : { kind: 'lost', sinceMs }
  },
})

async function resolveAddress(): Promise<StreamAddress> {
  const token = sessionStorage.getItem(tokenStorageKey) ?? undefined
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` }
  // Make an HTTP request before opening the WebSocket, to find out whether the token is accepted. A web page cannot see
  // why a WebSocket handshake was rejected.
  const response = await fetch('v1/me', { headers }).catch(() => undefined)
  if (response?.status === 401) throw new SkeinError('unauthenticated', 'the node requires a token')
  if (response?.ok === true) me.value = (await response.json()) as ResponseOf<'me'>
  const url = new URL('v1/stream', document.baseURI)
  url.protocol = url.protocol.replace('http', 'ws')
  url.hash = ''
  return { target: { kind: 'tcp', url: url.href }, token }
}

/** The current time by the node's clock. */
export const nodeNow = (): number => session.now()

/** Redeems the code from a `skein ui` link for a token, and connects. */
export async function startSession(code: string | undefined): Promise<void> {
  if (code !== undefined) {
    const body = JSON.stringify({ code })
    const headers = { 'content-type': 'application/json' }
    const response = await fetch('v1/codes/redeem', { method: 'POST', headers, body }).catch(() => undefined)
    if (response?.ok)
      sessionStorage.setItem(tokenStorageKey, ((await response.json()) as { readonly token: string }).token)
  }
  document.addEventListener('visibilitychange', () => {
    for (const pageWatch of watches.values()) pageWatch.syncWithVisibility()
  })
  session.dial()
}

function problemOf(error: unknown): Error & Problem {
  const { code, message: detail, hint: action } = error as SkeinError
  return toError({ code, detail, state: errorTable[code].state, action })
}

/** Sends a read to the node. Rejects with a `Problem`. The console shows and edits values in their JSON form. */
export async function queryNode<Name extends CallName>(
  operation: Name,
  ...[args]: CallParameters<Name>
): Promise<ResponseOf<Name>> {
  const message = { do: operation, ...fromJson(Object(args)) } as Arguments
  const response = await session.request(message, 'read').catch((error: unknown) => {
    throw problemOf(error)
  })
  return jsonOf(response) as ResponseOf<Name>
}

/** Sends a write. After a lost connection, it is resent if that cannot apply it twice. */
export async function write<Name extends CallName>(
  operation: Name,
  ...[args]: CallParameters<Name>
): Promise<ResponseOf<Name>> {
  const message = { do: operation, ...fromJson(Object(args)) } as Arguments
  try {
    if (!numberedWrites.has(operation)) {
      const isRepeatable = idempotentChanges.has(operation) || sameNodeWrites.has(operation)
      return jsonOf(await session.request(message, isRepeatable ? 'write' : 'unrepeatable')) as ResponseOf<Name>
    }
    const pending = new PendingWrite(session, '')
    pending.send(message)
    return jsonOf(await pending.responseTo(0)) as unknown as ResponseOf<Name>
  } catch (error) {
    throw problemOf(error)
  }
}

/**
 * The page's open watches, keyed by the JSON of their request, so that components with identical requests share one
 * watch.
 */
const watches = new Map<string, PageWatch>()

/**
 * Calls `changed` for each event of the watch that `message` describes, and returns a function that unsubscribes. After
 * a reconnect or a gap, `changed` is called with undefined, which means that anything may have changed.
 *
 * While the page is hidden, only the watch on conflicts keeps running. All other watches are suspended.
 */
export function watch(message: Arguments, changed: Listener): () => void {
  const name = JSON.stringify(message)
  const pageWatch = watches.get(name) ?? new PageWatch(message)
  if (!watches.has(name)) {
    watches.set(name, pageWatch)
    session.addWatch(pageWatch)
  }
  pageWatch.listeners.add(changed)
  return () => {
    pageWatch.listeners.delete(changed)
    if (pageWatch.listeners.size > 0) return
    watches.delete(name)
    session.removeWatch(pageWatch)
    pageWatch.close()
  }
}

class PageWatch implements WatchListener {
  readonly listeners: Set<Listener> = new Set()
  readonly #message: Arguments
  #id: number | undefined
  #isUp = false

  constructor(message: Arguments) {
    this.#message = message
  }

  up(): void {
    this.#isUp = true
    this.syncWithVisibility()
  }

  down(): void {
    this.#isUp = false
    this.#id = undefined
  }

  /**
   * Starts or stops the watch to match the page's visibility. When the page becomes visible, the listeners are also
   * told of a gap, because their data may have gone stale while the page was hidden.
   */
  syncWithVisibility(): void {
    const shouldWatch = !document.hidden || this.#message['do'] === 'watchConflicts'
    if (!shouldWatch) this.close()
    else if (this.#isUp) this.#id ??= session.beginWatch(this, this.#message)
    if (this.#isUp && !document.hidden) this.onEvent({ kind: 'gap' })
  }

  onEvent(event: unknown): void {
    const { kind } = event as { readonly kind?: string }
    for (const listener of this.listeners) listener(kind === 'gap' ? undefined : jsonOf(event))
  }

  close(): void {
    if (this.#id !== undefined) session.endWatch(this.#id)
    this.#id = undefined
  }

  /** These `WatchListener` callbacks need no handling here: the next connection or event brings the page up to date. */
  begun(): void {}
  ended(): void {}
  fail(): void {}
}
