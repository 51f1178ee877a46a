/**
 * Follows `not_held` errors to the other nodes that the client is configured for. It never dials an address that it
 * learned from a node.
 *
 * Each node has its own session, which is opened when it is first needed. A rejected request is repeated on the session
 * of a holder, in the order of the rejections. Once no earlier request can still be rejected, handles send the requests
 * for that space to the holder directly. If the holder fails, its requests return to the main session, and start over.
 */
import { asFields, asList, type SkeinError } from '@skein/core/base'
import type { Session, SessionRouter } from './reconnecting-session.ts'
import type { NewRequest, Request, RequestOutcome } from './request-queue.ts'

/** How long a rejected request waits for the connections to the other nodes. */
const connectTimeoutMs = 5_000

interface Route {
  readonly session: Session
  /** Whether new requests may skip the client's main node. */
  isDirect: boolean
}

export class HolderRouter implements SessionRouter {
  readonly #main: Session
  readonly #openOthers: () => readonly Session[]
  #others: readonly Session[] | undefined
  readonly #routes = new Map<string, Route>()
  /** The end of the queue of rejected requests that wait for a holder to be chosen. */
  #queue: Promise<void> = Promise.resolve()
  #queued = 0

  constructor(main: Session, openOthers: () => readonly Session[]) {
    this.#main = main
    this.#openOthers = openOthers
  }

  /** Returns the session for a new request about a space. */
  sessionFor(space: string): Session {
    const route = this.#routes.get(space)
    if (route === undefined || this.#main.state === 'closed') return this.#main
    // A direct request could otherwise overtake an earlier one that the main node has yet to reject.
    route.isDirect ||= this.#main.pending === 0 && this.#queued === 0
    return route.isDirect ? route.session : this.#main
  }

  /** Returns the session of the holder that serves a space, or undefined if that is the main node. */
  holderOf(space: string): Session | undefined {
    return this.#routes.get(space)?.session
  }

  /** Resolves with the sessions that serve some space, once the requests rejected so far have been passed to them. */
  async holders(): Promise<readonly Session[]> {
    await this.#queue
    return [...new Set([...this.#routes.values()].map(({ session }) => session))]
  }

  /** Calls `use` with the session of a holder, or with undefined if none is configured and reachable. */
  follow(from: Session, error: SkeinError, use: (holder: Session | undefined) => void): void {
    this.#queued++
    this.#queue = this.#queue.then(async () => {
      const holder = await this.#choose(from, error)
      this.#queued--
      use(holder)
    })
  }

  async #choose(from: Session, { details }: SkeinError): Promise<Session | undefined> {
    const space = String(details['space'])
    const known = this.#routes.get(space)?.session
    if (known !== undefined && known !== from) return known
    this.#routes.delete(space)
    const holders = asList(details['holders']).map((holder) => asFields(holder)['node'])
    const others = (this.#others ??= this.#openOthers()).filter((session) => session !== from)
    const find = (): Session | undefined =>
      others.find(({ state, node }) => state === 'connected' && holders.includes(node))
    // Wait for each node's first response only. Otherwise a node that is down would delay every rejected request.
    let waiting = others.filter((session) => !session.hasDialled)
    const timeout = Promise.withResolvers<void>()
    const timer = setTimeout(timeout.resolve, connectTimeoutMs)
    while (find() === undefined && waiting.length > 0) {
      const isLate = await Promise.race([
        ...waiting.map((session) => session.firstDial.then(() => false)),
        timeout.promise.then(() => true),
      ])
      waiting = isLate ? [] : waiting.filter((session) => !session.hasDialled)
    }
    clearTimeout(timer)
    const session = find()
    if (session !== undefined) this.#routes.set(space, { session, isDirect: false })
    return session
  }

  /** Repeats a request that `from` has rejected on a holder, and settles it with the holder's response. */
  forward(from: Session, request: Request, error: SkeinError): void {
    this.follow(from, error, (holder) => {
      if (holder === undefined) return request.settle({ kind: 'failed', error })
      repeat(holder, request, true, () => this.#routes.delete(String(error.details['space'])))
    })
  }

  /** Stops using a holder that has failed, and repeats its requests on the main session. */
  withdraw(holder: Session, requests: readonly Request[]): void {
    for (const [space, { session }] of this.#routes) if (session === holder) this.#routes.delete(space)
    for (const request of requests) repeat(this.#main, request, false, () => undefined)
  }

  /** Closes the sessions of the other nodes, after the requests that are still being forwarded. */
  async close(timeoutMs: number): Promise<void> {
    await this.#queue
    await Promise.all((this.#others ?? []).map((session) => session.close(timeoutMs)))
  }
}

/**
 * Sends a request on another session. Writes get sequence numbers of that session. The original session cannot resend
 * them under those numbers, so they are resent here until they are durable.
 */
function repeat(holder: Session, request: Request, isForwarded: boolean, onNotHeld: () => void): void {
  const { text, kind, space, write, isAnsweredOnce, hasDeadline, isLongPoll, weight, settle } = request
  const { id: _id, ...message } = JSON.parse(text) as Record<string, unknown>
  // If the caller aborts the request from now on, its outcome is unknown.
  request.wasSent = true
  const onOutcome = (outcome: RequestOutcome): void => {
    const isDurable = outcome.kind === 'failed' || write === undefined || asFields(outcome.ok)['durable'] !== false
    // The chosen node has dropped the space since. The next request looks for another holder.
    if (outcome.kind === 'failed' && outcome.error.code === 'not_held') onNotHeld()
    if (isDurable || isAnsweredOnce === true) return settle(outcome)
    holder.resend(attempt)
  }
  const attempt = (id: number): NewRequest => {
    const once = message['once'] as number | undefined
    return {
      id,
      text: JSON.stringify({ id, ...message }),
      kind,
      space,
      write: once,
      isAnsweredOnce,
      hasDeadline,
      isLongPoll,
      weight,
      settle: onOutcome,
      isForwarded,
    }
  }
  try {
    holder.check()
    if (write !== undefined) {
      message['once'] = holder.nextWrite()
      for (let count = 1; count < weight.requests; count++) holder.nextWrite()
    }
    holder.resend(attempt)
  } catch (error) {
    settle({ kind: 'failed', error: error as SkeinError })
  }
}
