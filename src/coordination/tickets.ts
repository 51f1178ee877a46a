/**
 * This node's requests for turns in one space. A *ticket* is the node's place in the home's queue for a set of keys, and
 * the local calls on those keys share it, unless their callers differ. It outlasts a rejected call, so that the retry
 * finds the turn at hand. Otherwise the home's own agents, which need no round trip, would win every race.
 */
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { wireLimits } from '../base/wire-limits.ts'
import type { Delta } from '../crdt/delta.ts'
import { covers, type Dot, type OriginId } from '../crdt/version-vector.ts'
import type { Peer } from '../node/machine/links.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { maxDots, type MessageOf } from './messages.ts'
import { MissedWrites } from './missed-writes.ts'
import { RelayedTurns } from './relayed-turns.ts'
import { Route } from './route.ts'
import { lingerMs, maxHoldMs, maxWaitMs, probeAfterMs, pullAfterMs, silenceMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'

/**
 * How many tickets of a space are in progress at once. A burst of writes would otherwise queue so many messages that the
 * timeouts took it for a fault. Untuned.
 */
const maxInProgress = 256

export interface TicketKeys extends TurnKeys {
  /** See `PlannedWrite.caller`. */
  readonly caller?: string | undefined
}

type TicketState =
  /** One call was rejected. The node asks only if another follows. */
  | { readonly kind: 'noted' }
  /** It waits for other tickets of this node to end, or for the writes that the node has missed. */
  | { readonly kind: 'backlog' }
  | { readonly kind: 'unsent' }
  | { readonly kind: 'asked' }
  | { readonly kind: 'granted'; readonly sinceMs: number; readonly grant: MessageOf<'grant'> }
  | {
      readonly kind: 'open'
      readonly sinceMs: number
      readonly withoutTurn: boolean
      /** The writes that the grant named, and that had not arrived when the turn began. */
      readonly missing: readonly Dot[]
      isUsed: boolean
    }

interface Ticket {
  readonly name: string
  readonly keys: TicketKeys
  /** The id of the request that the home has, if any. */
  id: number | undefined
  state: TicketState
  /** Since when the ticket has been in progress without a turn. */
  waitingSinceMs: number | undefined
  /** Since when its calls have neither written nor been rejected, and its queue has not advanced. */
  blockedSinceMs: number | undefined
  /** Whether a call has been rejected since the last write. */
  wasRejected: boolean
  /** Wake the calls that wait. */
  sleepers: (() => void)[]
  /** Until when the ticket is kept although no call waits. */
  keepUntilMs: number
  /** Sets `keepUntilMs` at the next step, because calls between steps do not know the time. */
  keepForMs: number | undefined
}

export class Tickets {
  readonly relayed: RelayedTurns
  readonly #context: TurnContext
  readonly #space: Space
  readonly #byName = new Map<string, Ticket>()
  readonly #byId = new Map<number, Ticket>()
  readonly #byKey = new Map<string, Set<Ticket>>()
  /** The tickets to advance in the next step. */
  readonly #due = new Set<Ticket>()
  readonly #backlog = new Set<Ticket>()
  readonly #inProgress = new Set<Ticket>()
  /** The tickets that are kept although no call waits. */
  readonly #lingering = new Set<Ticket>()
  readonly #granted = new Set<Ticket>()
  readonly #route: Route
  /** When this node, if it has no address, has last written in a turn. Undefined once a host has answered since. */
  #wroteMs: number | undefined
  /** Whether a call has used its turn since the last step. */
  #hasWritten = false
  /** The write for which a turn has waited in vain, by origin. */
  readonly #overdue = new Map<OriginId, Dot>()
  /** By link, the part of a home's baseline that this node lacked when it last checked. */
  readonly #baselines = new WeakMap<Peer, readonly Dot[]>()
  #lastOwnWrite: Dot | undefined
  #pulledMs = -Infinity
  /** Undefined once this node has caught up since it started. */
  #missed: MissedWrites | undefined

  constructor(context: TurnContext, space: Space) {
    this.#context = context
    this.#space = space
    this.#route = new Route(context, space)
    this.relayed = new RelayedTurns(context, space, this.#route)
    this.#missed = new MissedWrites(context.catchUpSteps)
  }

  get isIdle(): boolean {
    return this.#byName.size === 0 && this.relayed.isIdle && this.#wroteMs === undefined
  }

  /** Whether the calls are waiting for writes that this node missed before it started. */
  get isCatchingUp(): boolean {
    return this.#missed?.areAwaited === true
  }

  has(key: string): boolean {
    return this.#byKey.has(key)
  }

  // Calls, which occur between steps.

  /**
   * If the call may go on, returns whether it does so without its turn. The caller must then write synchronously, and
   * call `wrote`. Otherwise returns undefined, and calls `wake` once it may go on or one of the entries has changed.
   */
  enter(keys: TicketKeys, wake: () => void): boolean | undefined {
    const ticket = this.#byName.get(nameOf(keys)) ?? this.#add(keys)
    if (ticket.state.kind === 'open') return ticket.state.withoutTurn
    if (ticket.state.kind === 'noted') this.#enqueue(ticket)
    ticket.sleepers.push(wake)
    this.#due.add(ticket)
    return undefined
  }

  /** Returns the earlier writes without which the present turn has begun. */
  missingOf(keys: TicketKeys): readonly Dot[] {
    const state = this.#byName.get(nameOf(keys))?.state
    return state?.kind === 'open' ? state.missing : []
  }

  /** A call is likely to follow soon. */
  expect(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys)) ?? this.#add(keys)
    if (ticket.state.kind === 'noted') this.#enqueue(ticket)
    this.#keep(ticket, silenceMs)
  }

  /** A call has used the turn, which therefore ends. */
  wrote(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys))
    if (ticket?.state.kind !== 'open') return
    ticket.state.isUsed = true
    this.#hasWritten = true
    ticket.wasRejected = false
    ticket.blockedSinceMs = undefined
    this.#keep(ticket, 0)
  }

  /** A call was based on an old version, and its caller may retry. */
  rejected(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys)) ?? this.#add(keys)
    if (ticket.state.kind === 'noted' && ticket.wasRejected) this.#enqueue(ticket)
    if (ticket.sleepers.length === 0) ticket.blockedSinceMs = undefined
    // A client needs round trips to read again. It gets more time if that delays no call, or once it is known to retry.
    const isPatient = keys.caller !== undefined && (ticket.wasRejected || ticket.state.kind === 'noted')
    ticket.wasRejected = true
    this.#keep(ticket, isPatient ? maxHoldMs : lingerMs)
  }

  /** A call no longer needs the turn for which it has waited. */
  withdraw(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys))
    if (ticket !== undefined) this.#keep(ticket, 0)
  }

  /** A call has stopped waiting before it was woken. The ticket ends, unless other calls enter again. */
  abandon(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys))
    if (ticket !== undefined) this.#wake(ticket, 0)
  }

  // Inputs.

  /** Wakes the calls on the entries of a delta, or all calls after a snapshot. A loser need not wait for its turn. */
  changed(delta: Delta | undefined, isOwn: boolean): void {
    if (isOwn && delta !== undefined) this.#lastOwnWrite = { origin: delta.origin, seq: delta.seq }
    if (this.isIdle) return
    const keys = delta === undefined ? this.#byKey.keys() : [...delta.writes, ...delta.clears].map(({ key }) => key)
    for (const key of keys) for (const ticket of this.#byKey.get(key) ?? []) this.#wake(ticket, lingerMs)
    if (!isOwn) for (const ticket of this.#granted) this.#due.add(ticket)
  }

  setBaseline(link: Peer, dots: readonly Dot[]): void {
    this.#baselines.set(link, dots)
  }

  granted(from: NodeId, grant: MessageOf<'grant'>, nowMs: number): void {
    if (from !== this.#route.hop?.node) return
    this.#route.grantedBy(from)
    const { link } = this.#route.hop
    const baseline = (link && this.#baselines.get(link))?.filter((dot) => !covers(this.#space.vector, dot)) ?? []
    if (link !== undefined) this.#baselines.set(link, baseline)
    const dots = [...baseline, ...grant.dots]
    this.relayed.granted(grant.id, dots, grant.isDoubtful || this.#route.isStandIn, nowMs)
    const ticket = this.#byId.get(grant.id)
    if (ticket?.state.kind !== 'asked') return
    ticket.state = { kind: 'granted', sinceMs: nowMs, grant: { ...grant, dots } }
    this.#granted.add(ticket)
    this.#due.add(ticket)
  }

  /** A long queue that advances is no fault. */
  advanced(from: NodeId, { id }: MessageOf<'advanced'>, nowMs: number): void {
    if (from !== this.#route.hop?.node) return
    this.relayed.advanced(id, nowMs)
    const ticket = this.#byId.get(id)
    if (ticket?.state.kind === 'asked') ticket.blockedSinceMs = undefined
  }

  refused(from: NodeId, { id, lacksSpace }: MessageOf<'refuse'>): void {
    if (from !== this.#route.hop?.node) return
    if (lacksSpace) this.#route.lacksSpace(from)
    this.relayed.refused(id)
    const ticket = this.#byId.get(id)
    if (ticket !== undefined) this.#requeue(ticket)
  }

  /** A node acts as the home, and will know only the writes made so far. So no turn from another home may be used. */
  polledBy(node: NodeId): void {
    this.#route.polledBy(node)
    if (node !== this.#route.hop?.node) this.requeueAll()
  }

  /** Gives up every turn and asks again, because the home may have passed the turns on. */
  requeueAll(): void {
    for (const ticket of this.#byId.values()) this.#requeue(ticket)
    this.relayed.requeueAll()
  }

  /** Gives up all tickets, and wakes their calls. */
  close(): void {
    for (const ticket of this.#byName.values()) {
      this.#wake(ticket, 0)
      this.#remove(ticket)
    }
  }

  timer(nowMs: number): void {
    for (const ticket of [...this.#inProgress, ...this.#lingering]) this.#due.add(ticket)
    if (this.relayed.isIdle && this.#wroteMs === undefined) return
    this.#route.update(() => this.requeueAll())
    const { longestWaitMs, late } = this.relayed.timer(nowMs)
    if (longestWaitMs >= probeAfterMs) this.#route.check(nowMs)
    if (late.length > 0 && nowMs - this.#pulledMs >= pullAfterMs) this.#pull(late, nowMs)
    // Only its host has this node's write. If that has failed, another must get the write before the turn passes on.
    if (this.#wroteMs === undefined || nowMs - this.#wroteMs < probeAfterMs) return
    if (this.#route.hasAnsweredSince(this.#wroteMs)) this.#wroteMs = undefined
    else this.#route.check(nowMs)
  }

  step(nowMs: number): void {
    if (this.#missed?.step(this.#space.vector, nowMs) === true) {
      // Writes that are late because this node was down are no sign of a slow link, or of a blocked queue.
      this.#overdue.clear()
      for (const ticket of this.#backlog) ticket.blockedSinceMs = undefined
    }
    if (this.#missed?.isCaughtUp(nowMs) === true) this.#missed = undefined
    if (this.#hasWritten && this.#context.address === '' && this.#route.hop?.isRelay === true) this.#wroteMs = nowMs
    this.#hasWritten = false
    this.#admit()
    if (this.#due.size === 0 && this.relayed.isIdle) return
    this.#route.update(() => this.requeueAll())
    this.relayed.step(nowMs)
    let longestWaitMs = 0
    while (this.#due.size > 0) {
      for (const ticket of this.#due) {
        this.#advance(ticket, nowMs)
        this.#due.delete(ticket)
        longestWaitMs = Math.max(longestWaitMs, nowMs - (ticket.waitingSinceMs ?? nowMs))
      }
      this.#admit()
    }
    if (longestWaitMs >= probeAfterMs) this.#route.check(nowMs)
  }

  /**
   * Whether the retry for which a ticket is kept is stuck behind another call on its client's stream. That call may be
   * waiting for this very turn, directly or through other nodes.
   */
  #isRetryBlocked({ keys: { caller }, wasRejected }: Ticket): boolean {
    if (caller === undefined || !wasRejected) return false
    return [...this.#inProgress].some(({ keys, sleepers }) => keys.caller === caller && sleepers.length > 0)
  }

  #admit(): void {
    for (const ticket of this.#backlog) {
      if (this.#inProgress.size >= maxInProgress || this.isCatchingUp) break
      this.#backlog.delete(ticket)
      this.#inProgress.add(ticket)
      this.#requeue(ticket)
    }
  }

  #advance(ticket: Ticket, nowMs: number): void {
    if (ticket.keepForMs !== undefined) ticket.keepUntilMs = nowMs + ticket.keepForMs
    ticket.keepForMs = undefined
    if (ticket.sleepers.length === 0 && nowMs >= ticket.keepUntilMs) return this.#remove(ticket)
    if (ticket.sleepers.length === 0) this.#lingering.add(ticket)
    else this.#lingering.delete(ticket)
    const { state } = ticket
    if (state.kind === 'noted' || state.kind === 'backlog') return
    if (state.kind === 'open') {
      const holdMs = this.#isRetryBlocked(ticket) ? tickMs : maxHoldMs
      if (!state.isUsed && nowMs - state.sinceMs < holdMs) return
      ticket.blockedSinceMs = undefined
      this.#requeue(ticket)
    }
    ticket.waitingSinceMs ??= nowMs
    if (nowMs - (ticket.blockedSinceMs ??= nowMs) >= maxWaitMs) return this.#open(ticket, true, nowMs)
    if (state.kind === 'granted') return this.#openIfCaughtUp(ticket, state, nowMs)
    if (state.kind === 'asked') return
    ticket.id = this.#route.ask(ticket.keys, nowMs)
    if (ticket.id === undefined) return
    this.#byId.set(ticket.id, ticket)
    ticket.state = { kind: 'asked' }
  }

  #openIfCaughtUp(ticket: Ticket, { grant, sinceMs }: TicketState & { kind: 'granted' }, nowMs: number): void {
    const missing = grant.dots.filter((dot) => !covers(this.#space.vector, dot))
    const awaited = missing.filter(({ origin }) => !this.#isOverdue(origin))
    if (awaited.length > 0 && nowMs - sinceMs < silenceMs) {
      if (nowMs - Math.max(sinceMs, this.#pulledMs) >= pullAfterMs) this.#pull(awaited, nowMs)
      return
    }
    if (this.#overdue.size >= maxDots && awaited.length > 0) this.#overdue.clear()
    for (const dot of awaited) this.#overdue.set(dot.origin, dot)
    this.#open(ticket, missing.length > 0 || grant.isDoubtful || this.#route.isStandIn, nowMs)
  }

  /**
   * Asks the home for writes that broadcast is slow to bring, as it is between two nodes without a link. The writes that
   * they depend on may be missing too.
   */
  #pull(awaited: readonly Dot[], nowMs: number): void {
    const { id, vector } = this.#space
    const origins = [...new Set([...awaited.map(({ origin }) => origin), ...vector.keys()])]
    const after = origins.slice(0, wireLimits.ihaveDots).map((origin) => ({ origin, seq: vector.get(origin) ?? 0 }))
    this.#pulledMs = nowMs
    if (this.#route.hop?.link)
      this.#context.links.send(this.#route.hop.node, { kind: 'pull', space: id, after, graft: false })
  }

  #open(ticket: Ticket, withoutTurn: boolean, nowMs: number): void {
    const named = ticket.state.kind === 'granted' ? ticket.state.grant.dots : []
    const missing = named.filter((dot) => !covers(this.#space.vector, dot))
    ticket.waitingSinceMs = undefined
    if (this.#mustCatchUp(ticket, missing, nowMs)) return this.#postpone(ticket)
    ticket.state = { kind: 'open', sinceMs: nowMs, withoutTurn, missing, isUsed: false }
    this.#granted.delete(ticket)
    if (ticket.sleepers.length > 0) ticket.keepUntilMs = nowMs + maxHoldMs
    for (const wake of ticket.sleepers.splice(0)) wake()
  }

  /** Decides whether a ticket that is about to open must first wait for the writes that this node has missed. */
  #mustCatchUp({ state }: Ticket, missing: readonly Dot[], nowMs: number): boolean {
    if (this.#missed === undefined) return false
    const { node: self, liveness } = this.#context
    const linked = this.#route.linkedHolders
    // A grant of its own proves nothing unless a peer has answered. The answers may be queued behind the transfer.
    const isInformed = this.#route.hop?.node !== self || linked.some((node) => !liveness.isSilent(node))
    if (state.kind === 'granted' && isInformed && missing.length === 0) {
      this.#missed.hadTurn(nowMs)
      return false
    }
    // All tickets share this wait, so it counts from the one that has been blocked for the longest.
    if (missing.length > 0)
      this.#missed.expect(Math.min(nowMs, ...Array.from(this.#inProgress, (each) => each.blockedSinceMs ?? nowMs)))
    return linked.length > 0 && this.#missed.wait(missing, nowMs)
  }

  /** Gives the turn back, so that this node's wait delays no other node. */
  #postpone(ticket: Ticket): void {
    this.#release(ticket)
    this.#inProgress.delete(ticket)
    this.#enqueue(ticket)
  }

  /** No turn waits for an origin whose late write has still not arrived, so a dead node costs only one wait. */
  #isOverdue(origin: OriginId): boolean {
    const late = this.#overdue.get(origin)
    return late !== undefined && !covers(this.#space.vector, late)
  }

  #wake(ticket: Ticket, keepForMs: number): void {
    if (ticket.sleepers.length === 0) return
    this.#keep(ticket, keepForMs)
    for (const wake of ticket.sleepers.splice(0)) wake()
  }

  #keep(ticket: Ticket, forMs: number): void {
    ticket.keepForMs = forMs
    this.#due.add(ticket)
  }

  #enqueue(ticket: Ticket): void {
    ticket.state = { kind: 'backlog' }
    this.#backlog.add(ticket)
  }

  #requeue(ticket: Ticket): void {
    this.#release(ticket)
    ticket.state = { kind: 'unsent' }
    this.#due.add(ticket)
  }

  #release(ticket: Ticket): void {
    const { id, state } = ticket
    if (id === undefined || this.#route.hop === undefined) return
    const dots = state.kind === 'open' && state.isUsed && this.#lastOwnWrite ? [this.#lastOwnWrite] : []
    this.#context.send(this.#route.hop.node, { kind: 'release', space: this.#space.id, id, dots })
    this.#byId.delete(id)
    this.#granted.delete(ticket)
    ticket.id = undefined
  }

  #add(keys: TicketKeys): Ticket {
    const name = nameOf(keys)
    const state = { kind: 'noted' } as const
    const ticket: Ticket = {
      name,
      keys,
      id: undefined,
      state,
      waitingSinceMs: undefined,
      blockedSinceMs: undefined,
      wasRejected: false,
      sleepers: [],
      keepUntilMs: 0,
      keepForMs: undefined,
    }
    this.#byName.set(name, ticket)
    for (const key of [...keys.written, ...keys.read])
      this.#byKey.set(key, (this.#byKey.get(key) ?? new Set()).add(ticket))
    return ticket
  }

  #remove(ticket: Ticket): void {
    this.#release(ticket)
    ticket.waitingSinceMs = undefined
    this.#byName.delete(ticket.name)
    for (const tickets of [this.#due, this.#backlog, this.#inProgress, this.#lingering]) tickets.delete(ticket)
    for (const key of [...ticket.keys.written, ...ticket.keys.read]) {
      const tickets = this.#byKey.get(key)
      if (tickets?.delete(ticket) === true && tickets.size === 0) this.#byKey.delete(key)
    }
  }
}

function nameOf({ written, read, caller }: TicketKeys): string {
  return JSON.stringify([written, read, caller])
}
