/**
 * The page's connection to its node: one WebSocket for all requests and watches. The client's session maintains it, and
 * resends requests that got no response.
 */
import { signal } from '@preact/signals'
import { errorTable, SkeinError } from '../../src/base/errors.ts'
import { countText } from '../../src/base/readable.ts'
import { dialFromWeb } from '../client/dial-from-web.ts'
import type { WatchListener } from '../client/link-watch.ts'
import { PendingWrite } from '../client/pending-writes.ts'
import { Session, type StreamAddress } from '../client/reconnecting-session.ts'
import { randomId } from '../../src/base/waiting/random-id.ts'
import type { ResponseOf, CallParameters, CallName } from '../../src/service/calls.ts'
import { moment } from './route.ts'

export interface Problem {
  readonly code: string
  readonly detail: string
  /** The effect of the request on the data, usually none. */
  readonly state?: string
  /** What to do. */
  readonly action?: string
}

type Connection =
  | { readonly kind: 'opening' }
  | { readonly kind: 'live' }
  | { readonly kind: 'lost'; readonly sinceMs: number }
  /** The node requires a token, or rejects this one. */
  | { readonly kind: 'refused' }

export const connection = signal<Connection>({ kind: 'opening' })
/** The caller's identity and permissions. Undefined until the node has responded. */
export const me = signal<ResponseOf<'me'> | undefined>(undefined)

type Arguments = Readonly<Record<string, unknown>>
type Listener = (event: unknown) => void

const tokenStorageKey = 'skein-token'

/** Wraps a problem in a throwable error. */
const toError = (problem: Problem): Error & Problem => Object.assign(new Error(problem.detail), problem)

const pastIsReadOnly = toError({
  code: 'earlier',
  detail: 'An earlier moment cannot be changed',
  action: 'Go back to now.',
})

const session = new Session({
  dial: dialFromWeb,
  where,
  session: randomId(),
  random: Math.random,
  tell(event) {
    if (event.kind === 'connected') connection.value = { kind: 'live' }
    if (event.kind !== 'away') return
    const { value: last } = connection
    const sinceMs = last.kind === 'lost' ? last.sinceMs : Date.now()
    connection.value = event.error.retryable ? { kind: 'lost', sinceMs } : { kind: 'refused' }
  },
})

async function where(): Promise<StreamAddress> {
  const token = sessionStorage.getItem(tokenStorageKey) ?? undefined
  const headers: Record<string, string> = token === undefined ? {} : { authorization: `Bearer ${token}` }
  // Probe over HTTP first, because a page cannot see why a WebSocket was rejected.
  const response = await fetch('v1/me', { headers }).catch(() => undefined)
  if (response?.status === 401) throw new SkeinError('unauthenticated', 'the node asks for a token')
  if (response?.ok === true) me.value = (await response.json()) as ResponseOf<'me'>
  const url = new URL('v1/stream', document.baseURI)
  url.protocol = url.protocol.replace('http', 'ws')
  url.hash = ''
  return { target: { kind: 'tcp', url: url.href }, token }
}

/** The current time by the node's clock. */
export const presentNow = (): number => session.now()
/** The point in time being viewed, or else the current time by the node's clock. */
export const nodeNow = (): number => moment() ?? presentNow()

/** Operations that support point-in-time reads. */
const pointInTimeOperations = new Set([
  'agents',
  'budget',
  'budgets',
  'conflict',
  'conflictStats',
  'conflicts',
  'drift',
  'driftThing',
  'find',
  'get',
  'health',
  'list',
  'listTasks',
  'peers',
  'prefixes',
  'spaces',
  'status',
  'task',
  'taskCounts',
])
export const supportsPointInTime = (operation: string): boolean => pointInTimeOperations.has(operation)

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
    for (const pageWatch of watches.values()) pageWatch.look()
  })
  session.dial()
}

/** Names the parts of the viewed point in time that are no longer in the log. */
export const missingParts = signal('')

interface MissingHistory {
  readonly unknown?: number
  readonly without?: readonly string[]
}

function noteMissing({ unknown = 0, without = [] }: MissingHistory): void {
  const parts = [...without, ...(unknown > 0 ? [countText(unknown, 'entry', 'entries')] : [])]
  if (parts.length > 0) missingParts.value = parts.join(', ')
}

function problemOf(error: unknown): Error & Problem {
  const { code, message: detail, hint: action } = error as SkeinError
  return toError({ code, detail, state: errorTable[code].state, action })
}

/** Sends a read to the node. Rejects with a `Problem`. */
export async function queryNode<Name extends CallName>(
  operation: Name,
  ...[args]: CallParameters<Name>
): Promise<ResponseOf<Name>> {
  const at = supportsPointInTime(operation) ? moment() : undefined
  const message = { do: operation, ...(at !== undefined && { at }), ...Object(args) } as Arguments
  const response = await session.ask(message, 'read').catch((error: unknown) => {
    throw problemOf(error)
  })
  if (at !== undefined) noteMissing(response as MissingHistory)
  return response as ResponseOf<Name>
}

/**
 * Writes that need no sequence number: the node deduplicates task changes by their content, and setting a hold is
 * idempotent.
 */
const idempotentWrites = ['addTask', 'answerTask', 'holdAgent', 'releaseAgent']

/** Sends a write. It is resent after a lost connection, and applied only once. */
export async function write<Name extends CallName>(
  operation: Name,
  ...[args]: CallParameters<Name>
): Promise<ResponseOf<Name>> {
  if (moment() !== undefined) throw pastIsReadOnly
  if (idempotentWrites.includes(operation)) return queryNode(operation, ...([args] as CallParameters<Name>))
  try {
    const pending = new PendingWrite(session, { space: '', key: undefined })
    pending.send({ do: operation, ...(args as object) })
    return (await pending.answerTo(0)) as unknown as ResponseOf<Name>
  } catch (error) {
    throw problemOf(error)
  }
}

/** Keyed by request, so that components with identical requests share one watch. */
const watches = new Map<string, PageWatch>()

/**
 * Watches while the page is visible; conflicts are watched even while it is hidden. After a reconnect or a gap the
 * listener gets undefined, meaning that anything may have changed. Returns a function that unsubscribes.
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
    this.look()
  }

  down(): void {
    this.#isUp = false
    this.#id = undefined
  }

  /**
   * Starts or stops the watch to match the page's visibility. A visible page also gets a gap, since its data may have
   * gone stale while it was hidden.
   */
  look(): void {
    const shouldWatch = !document.hidden || this.#message['do'] === 'watchConflicts'
    if (!shouldWatch) this.close()
    else if (this.#isUp) this.#id ??= session.beginWatch(this, this.#message)
    if (this.#isUp && !document.hidden) this.told({ kind: 'gap' })
  }

  told(event: unknown): void {
    const { kind } = event as { readonly kind?: string }
    for (const listener of this.listeners) listener(kind === 'gap' ? undefined : event)
  }

  close(): void {
    if (this.#id !== undefined) session.endWatch(this.#id)
    this.#id = undefined
  }

  /** No-ops: the next connection or event recovers. */
  begun(): void {}
  ended(): void {}
  fail(): void {}
}
