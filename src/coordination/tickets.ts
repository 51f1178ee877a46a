/**
 * This node's requests for turns in one space. A *ticket* is the node's place in the home's queue for a set of keys, and
 * the local calls on those keys share it, unless their callers or tokens differ. It outlasts a rejected call, so that
 * the retry finds the turn at hand. Otherwise the home's own agents, which need no round trip, would win every race.
 *
 * The commit of a contended transaction is a *retry* (see `PlannedWrite.retry`). It is rejected only in its turn, so that
 * its next run succeeds. The turn then passes to the transactions that wait behind it at its caller.
 * If the next run needs further keys, its request *replaces* that turn. A *rider* is a request that the home has granted
 * along with an earlier one of this node (see turn-schedule.ts). The *hop* is the home, or a relay (see route.ts).
 *
 * States:
 *
 *     noted    One call was rejected. The node asks only if another follows.
 *     backlog  It waits for room in its share, or for the writes that the node has missed.
 *     unsent   It has room, and its request is yet to be sent.
 *     asked    Its request waits at the home.
 *     granted  It waits for this node's earlier turns on its keys, and for the writes that the grant names.
 *     open     Its calls may go on, in their turn or `withoutTurn`.
 *
 * Transitions. The last four states are *in progress*, and the three before `open` are *pending*:
 *
 *     from            to       when
 *     (none)          noted    a call enters, is expected or is rejected
 *     noted           backlog  a call enters or is expected, or a second one is rejected
 *     backlog         unsent   its share has room and is not paused, and the node is not catching up
 *     unsent          asked    the hop can be asked
 *     asked           granted  the hop grants the request
 *     granted         open     no earlier turn is in its way, and the named writes have arrived or are overdue
 *     granted         asked    it, or a rider ahead of it, has waited for earlier turns for `maxHoldMs`
 *     pending         open     it has been blocked for `maxWaitMs`, and goes on without its turn
 *     pending         backlog  its share is paused, or it would open while missed writes are arriving
 *     open            open     a retry has used it, has followers, and the turn is younger than `maxShareMs`
 *     open            unsent   it has been used, or held for `maxHoldMs` (for `tickMs` if its retry is blocked)
 *     asked           unsent   its token gives way, unless it is among the oldest `keptPlaces`
 *     asked, granted  unsent   a retry enters whose caller has a kept turn, which the new request will replace
 *     with a request  unsent   the hop refuses it or changes, another home polls, or this node has stalled
 *     any             (none)   no call waits and `keepUntilMs` has passed, its turn is replaced, or the space closes
 *
 * Invariants. The randomized test in tickets.test.ts asserts the first four:
 *
 * 1. A call has its turn only while this node holds a grant that covers the call's keys, and has neither released nor
 *    deferred it. Any other call that goes on is `withoutTurn`.
 * 2. A call has its turn only if the replica has every write that the grant names.
 * 3. The release of a turn in which a call has written names this node's latest write.
 * 4. Every request is released exactly once, and no ticket remains once the calls have ended.
 * 5. A ticket has a request if it is `asked` or `granted`, and keeps it while it is `open`. In no other state does it
 *    have one. `#byId` has exactly these tickets, and `#granted` the requests of the `granted` ones.
 * 6. `#active` has only the requests of `open` tickets, and replacements.
 * 7. A share's `backlog` and `inProgress` have exactly its tickets in those states. No call sleeps on an `open` ticket.
 *
 * While the home stays the same, one winner rests on the first three, and on the home's rule that rival grants belong to
 * one node. The order of this node's own turns serves only fairness and throughput, because each call checks and writes
 * the same replica synchronously. A replacement may thus open beside a rival.
 *
 * The protocol is frozen: change it only to fix a fault, with a test that fails without the change.
 */
import { includesKeys, joinKeys, TurnQueue, type TurnKeys } from '../base/collections/turn-queue.ts'
import { wireLimits } from '../base/wire-limits.ts'
import type { Delta } from '../crdt/delta.ts'
import { covers, type Dot, type OriginId } from '../crdt/version-vector.ts'
import type { TurnToken } from '../node/hooks.ts'
import type { Peer } from '../node/machine/links.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { maxDots, type MessageOf } from './messages.ts'
import { MissedWrites } from './missed-writes.ts'
import { RelayedTurns } from './relayed-turns.ts'
import { Route } from './route.ts'
import { Shares, type Share } from './shares.ts'
import {
  giveWayAfterMs,
  lingerMs,
  maxHoldMs,
  maxShareMs,
  maxWaitMs,
  probeAfterMs,
  pullAfterMs,
  silenceMs,
  tickMs,
} from './timing.ts'
import type { TurnContext } from './turn-context.ts'

/** How many of a token's requests keep their places when it gives way, so that none starves. */
const keptPlaces = 2

export interface TicketKeys extends TurnKeys {
  /** See `PlannedWrite.caller`. */
  readonly caller?: string | undefined
  readonly token?: TurnToken | undefined
  /** See `PlannedWrite.retry`. */
  readonly retry?: TurnKeys | undefined
}

/** What a ticket has asked the home for: its own keys, and those of the transactions that followed it then. */
interface Request extends TurnKeys {
  readonly id: number
  readonly ticket: Ticket
  /** When it was sent, or its token last gave way. */
  queuedMs: number
  /** When this turn, or the first that it has replaced, was opened. */
  openedMs: number | undefined
}

type TicketState =
  | { readonly kind: 'noted' }
  | { readonly kind: 'backlog' }
  | { readonly kind: 'unsent' }
  | { readonly kind: 'asked' }
  | { readonly kind: 'granted'; readonly sinceMs: number; readonly grant: MessageOf<'grant'> }
  | {
      readonly kind: 'open'
      /** When the turn began, or last passed to another transaction. */
      sinceMs: number
      readonly withoutTurn: boolean
      /** The writes that the grant named, and that had not arrived when the turn began. */
      readonly missing: readonly Dot[]
      isUsed: boolean
      hasWritten: boolean
    }

interface Ticket {
  readonly name: string
  readonly keys: TicketKeys
  /** The request that the home has, if any. */
  request: Request | undefined
  /** Set if the latest call was a retry. It has the keys of that call's followers. */
  retry: TurnKeys | undefined
  state: TicketState
  /** Since when the ticket has been in progress without a turn. */
  waitingSinceMs: number | undefined
  /** Since when its calls have neither written nor been rejected, and its queue has not advanced. */
  blockedSinceMs: number | undefined
  /** Whether a call has been rejected since the last write. */
  wasRejected: boolean
  /** Wake the calls that wait. */
  sleepers: (() => void)[]
  /** Whether all of them wait for the turn even if their entries change. */
  isPatient: boolean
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
  readonly #shares = new Shares<Ticket>(({ keys }) => countKeys(keys))
  /** The tickets that are kept although no call waits. */
  readonly #lingering = new Set<Ticket>()
  /** The turns that the home has granted, and that are not open yet. */
  readonly #granted = new TurnQueue<Request>()
  /** The turns that are open or being replaced. Those that the home has granted along with one wait for its end. */
  readonly #active = new TurnQueue<Request>()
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
  #tickedMs = -Infinity
  /** The callers that wait for a ticket in progress. It is computed at most once for each pass over the due tickets. */
  #waitingCallers: ReadonlySet<string | undefined> | undefined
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

  get possibleHops(): readonly NodeId[] {
    return this.#route.possibleHops
  }

  has(key: string): boolean {
    return this.#byKey.has(key)
  }

  // Calls, which occur between steps.

  /**
   * If the call may go on, returns whether it does so without its turn. The caller must then write synchronously, and
   * call `used`. Otherwise returns undefined, and calls `wake` once it may go on or should check its entries again.
   */
  enter(keys: TicketKeys, wake: () => void): boolean | undefined {
    const ticket = this.#find(keys) ?? this.#add(keys)
    ticket.retry = keys.retry
    if (ticket.state.kind === 'open') return ticket.state.withoutTurn
    if (ticket.state.kind === 'noted') this.#enqueue(ticket)
    else if (ticket.state.kind !== 'backlog' && this.#keptFor(keys) !== undefined) this.#requeue(ticket)
    if (ticket.state.kind === 'backlog') this.#shareOf(ticket).called.add(ticket)
    ticket.isPatient = (ticket.isPatient || ticket.sleepers.length === 0) && this.waitsInLine(keys)
    ticket.sleepers.push(wake)
    this.#due.add(ticket)
    return undefined
  }

  /**
   * Whether a call waits for its turn even if it is stale. A client's call does not while another of its transactions
   * runs again in a turn, because that commit would be stuck behind it on their stream.
   */
  waitsInLine(keys: TicketKeys): boolean {
    if (keys.retry === undefined || this.#find(keys)?.state.kind === 'open') return false
    if (keys.caller === undefined) return true
    return ![...this.#active].some(({ ticket }) => ticket.keys.caller === keys.caller && ticket.wasRejected)
  }

  /** Returns the earlier writes without which the present turn has begun. */
  missingOf(keys: TicketKeys): readonly Dot[] {
    const state = this.#find(keys)?.state
    return state?.kind === 'open' ? state.missing : []
  }

  /** A call is likely to follow soon. */
  expect(keys: TicketKeys): void {
    const ticket = this.#byName.get(nameOf(keys)) ?? this.#add(keys)
    if (ticket.state.kind === 'noted') this.#enqueue(ticket)
    this.#keep(ticket, silenceMs)
  }

  /** A call has used the turn, which therefore ends, or passes to its followers. */
  used(keys: TicketKeys, hasWritten: boolean): void {
    const ticket = this.#find(keys)
    // It may have been served by another ticket than its own.
    this.withdraw(keys)
    if (ticket?.state.kind !== 'open') return
    ticket.state.isUsed = true
    ticket.state.hasWritten ||= hasWritten
    this.#hasWritten ||= hasWritten
    ticket.wasRejected = false
    ticket.blockedSinceMs = undefined
    this.#keep(ticket, 0)
  }

  /** A call was based on an old version, and its caller may retry. */
  rejected(keys: TicketKeys): void {
    const ticket = this.#find(keys) ?? this.#add(keys)
    ticket.retry = keys.retry ?? ticket.retry
    if (ticket.state.kind === 'noted' && ticket.wasRejected) this.#enqueue(ticket)
    if (ticket.sleepers.length === 0) ticket.blockedSinceMs = undefined
    // A client needs round trips to read again. It gets more time if that delays no call, or once it is known to retry.
    const needsTime = keys.caller !== undefined && (ticket.wasRejected || ticket.state.kind === 'noted')
    ticket.wasRejected = true
    this.#keep(ticket, needsTime || keys.retry !== undefined ? maxHoldMs : lingerMs)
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
    for (const key of keys)
      for (const ticket of this.#byKey.get(key) ?? []) if (!ticket.isPatient) this.#wake(ticket, lingerMs)
    if (!isOwn) for (const { ticket } of this.#granted) this.#due.add(ticket)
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
    // A replacement that the home has not granted at once may be waiting for this very turn.
    for (const rival of this.#active.rivalsOf(ticket.request as Request))
      if (rival.ticket.state.kind === 'asked') this.#deactivate(rival)
    this.#granted.add(ticket.request as Request)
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

  releasedBy(node: NodeId, dots: readonly Dot[]): void {
    this.#route.releasedBy(node, dots)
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
    for (const ticket of [...this.#inProgress(), ...this.#lingering]) this.#due.add(ticket)
    const wasOpen = ({ request }: Ticket): boolean => (request?.openedMs ?? Infinity) <= this.#tickedMs
    for (const share of this.#shares)
      if ([...share.inProgress.keys()].some(wasOpen)) share.held(nowMs - this.#tickedMs, nowMs)
    this.#tickedMs = nowMs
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
      for (const { backlog } of this.#shares) for (const ticket of backlog) ticket.blockedSinceMs = undefined
    }
    if (this.#missed?.isCaughtUp(nowMs) === true) this.#missed = undefined
    if (this.#hasWritten && this.#context.address === '' && this.#route.hop?.isRelay === true) this.#wroteMs = nowMs
    this.#hasWritten = false
    this.#admit(nowMs)
    if (this.#due.size === 0 && this.relayed.isIdle) return
    this.#route.update(() => this.requeueAll())
    this.relayed.step(nowMs)
    let longestWaitMs = 0
    while (this.#due.size > 0) {
      const slow = new Set<Share<Ticket>>()
      this.#waitingCallers = undefined
      for (const ticket of this.#due) {
        this.#advance(ticket, nowMs)
        if (this.#mayWaitForOwnToken(ticket, nowMs)) slow.add(this.#shareOf(ticket))
        this.#due.delete(ticket)
        longestWaitMs = Math.max(longestWaitMs, nowMs - (ticket.waitingSinceMs ?? nowMs))
      }
      for (const share of slow) this.#giveWay(share, nowMs)
      this.#admit(nowMs)
    }
    if (longestWaitMs >= probeAfterMs) this.#route.check(nowMs)
  }

  /**
   * Whether the retry for which a ticket is kept is stuck behind another call on its client's stream. That call may be
   * waiting for this very turn, directly or through other nodes.
   */
  #isRetryBlocked({ keys: { caller }, wasRejected, retry }: Ticket): boolean {
    if (caller === undefined || (!wasRejected && retry === undefined)) return false
    this.#waitingCallers ??= new Set(
      this.#inProgress().flatMap(({ keys, sleepers }) => (sleepers.length > 0 ? [keys.caller] : [])),
    )
    return this.#waitingCallers.has(caller)
  }

  /** Returns the ticket that serves a call: a turn that its caller has kept, or else the one for exactly its keys. */
  #find(keys: TicketKeys): Ticket | undefined {
    const kept = this.#keptFor(keys)
    return kept !== undefined && includesKeys(kept, keys) ? kept.ticket : this.#byName.get(nameOf(keys))
  }

  /** Returns the open turn, on some keys of a retry, that its last run or the transaction before it has left. */
  #keptFor(keys: TicketKeys): Request | undefined {
    if (keys.retry === undefined) return undefined
    const isKept = ({ ticket }: Request): boolean =>
      ticket.state.kind === 'open' && ticket.retry !== undefined && ticket.keys.caller === keys.caller
    return [...this.#active.rivalsOf(keys)].find(isKept)
  }

  #shareOf({ keys }: Ticket): Share<Ticket> {
    return this.#shares.of(keys.token)
  }

  #inProgress(): Ticket[] {
    return [...this.#shares].flatMap(({ inProgress }) => [...inProgress.keys()])
  }

  #admit(nowMs: number): void {
    if (!this.isCatchingUp) for (const ticket of this.#shares.admit(nowMs)) this.#requeue(ticket)
  }

  /** Whether a token's request has waited for long, while the token has had other turns. */
  #mayWaitForOwnToken(ticket: Ticket, nowMs: number): boolean {
    const { keys, state, request } = ticket
    if (keys.token === undefined || state.kind !== 'asked' || request === undefined) return false
    return nowMs - request.queuedMs >= giveWayAfterMs && this.#shareOf(ticket).servedMs >= request.queuedMs
  }

  /**
   * Moves a token's waiting requests to the end of the home's queue, in their order. Otherwise it could line up hundreds
   * of slow turns, and whoever needs a key of the last would wait for all.
   */
  #giveWay({ inProgress }: Share<Ticket>, nowMs: number): void {
    const waiting = [...inProgress.keys()]
      .filter(({ state, request }) => state.kind !== 'open' && request !== undefined && !this.#active.has(request))
      .sort((a, b) => (a.waitingSinceMs ?? nowMs) - (b.waitingSinceMs ?? nowMs))
    for (const { request } of waiting.splice(0, keptPlaces)) (request as Request).queuedMs = nowMs
    for (const ticket of waiting) if (ticket.state.kind === 'asked') this.#requeue(ticket)
  }

  #advance(ticket: Ticket, nowMs: number): void {
    this.#passToFollower(ticket, nowMs)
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
    if (this.#shareOf(ticket).isPaused(nowMs)) {
      ticket.blockedSinceMs = undefined
      return this.#postpone(ticket)
    }
    ticket.waitingSinceMs ??= nowMs
    if (nowMs - (ticket.blockedSinceMs ??= nowMs) >= maxWaitMs) return this.#open(ticket, true, nowMs)
    if (state.kind === 'granted') this.#openInOrder(ticket, state, nowMs)
    else if (state.kind !== 'asked') this.#ask(ticket, nowMs)
  }

  #passToFollower(ticket: Ticket, nowMs: number): void {
    const { state, retry, request } = ticket
    if (state.kind !== 'open' || !state.isUsed || retry === undefined) return
    if (retry.written.length + retry.read.length === 0 || nowMs - (request?.openedMs ?? -Infinity) >= maxShareMs) return
    state.isUsed = false
    state.sinceMs = nowMs
    ticket.keepForMs = lingerMs
  }

  /** A run may need other keys than the last, such as that of a new entry. Its request then replaces the kept turn. */
  #ask(ticket: Ticket, nowMs: number): void {
    const { retry } = ticket
    const share = this.#shareOf(ticket)
    const { written, read } = retry !== undefined && share.hasSpareKeys ? joinKeys([ticket.keys, retry]) : ticket.keys
    share.count(ticket, countKeys({ written, read }))
    const kept = retry && this.#keptFor({ ...ticket.keys, retry })
    const replaced = nowMs - (kept?.openedMs ?? -Infinity) < maxShareMs + maxHoldMs ? kept : undefined
    const id = this.#route.ask({ written, read }, { isOwn: true, replaces: replaced?.id ?? 0 }, nowMs)
    // The riders go on waiting for a replacement. No other granted turn may, because the home could be waiting for it.
    const isBlocked = (request: Request): boolean => this.#active.wouldBlock(request)
    const others = replaced === undefined ? [] : [...this.#granted].filter((other) => !isBlocked(other))
    if (kept !== undefined) this.#remove(kept.ticket)
    if (id === undefined) return
    ticket.request = { id, written, read, ticket, queuedMs: nowMs, openedMs: replaced?.openedMs }
    ticket.state = { kind: 'asked' }
    this.#byId.set(id, ticket)
    if (replaced !== undefined) this.#active.add(ticket.request)
    if (others.some(isBlocked)) this.#deactivate(ticket.request)
  }

  /**
   * Turns that exclude each other open in the order of their requests. A rider that cannot be served soon gives its turn
   * back, so that other nodes need not wait for it. So do those behind it, which would otherwise overtake it.
   */
  #openInOrder(ticket: Ticket, state: TicketState & { kind: 'granted' }, nowMs: number): void {
    const request = ticket.request as Request
    const rivals = (): Request[] => [...new Set(this.#granted.rivalsOf(request))]
    if (this.#active.has(request)) return this.#openIfCaughtUp(ticket, state, nowMs)
    if (this.#active.wouldBlock(request)) ticket.blockedSinceMs = undefined
    else {
      const ahead = rivals().filter(({ id }) => id < request.id)
      if (ahead.length === 0) return this.#openIfCaughtUp(ticket, state, nowMs)
      // It is blocked for as long as they are. If it began anew, riders that swap places would prolong each other's waits.
      ticket.blockedSinceMs = Math.max(...[request, ...ahead].map((each) => each.ticket.blockedSinceMs ?? nowMs))
    }
    if (nowMs - state.sinceMs < maxHoldMs) return
    const behind = rivals().filter((rival) => rival.id > request.id && !this.#active.has(rival))
    for (const rider of [request, ...behind]) {
      this.#context.send(this.#route.hop?.node as NodeId, { kind: 'defer', space: this.#space.id, id: rider.id })
      this.#granted.remove(rider)
      rider.ticket.state = { kind: 'asked' }
      this.#due.add(rider.ticket)
    }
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
    const { source } = this.#route
    if (source !== undefined) this.#context.links.send(source, { kind: 'pull', space: id, after, graft: false })
  }

  #open(ticket: Ticket, withoutTurn: boolean, nowMs: number): void {
    const named = ticket.state.kind === 'granted' ? ticket.state.grant.dots : []
    const missing = named.filter((dot) => !covers(this.#space.vector, dot))
    ticket.waitingSinceMs = undefined
    if (this.#mustCatchUp(ticket, missing, nowMs)) return this.#postpone(ticket)
    ticket.state = { kind: 'open', sinceMs: nowMs, withoutTurn, missing, isUsed: false, hasWritten: false }
    this.#shareOf(ticket).servedMs = nowMs
    if (ticket.request !== undefined) {
      ticket.request.openedMs ??= nowMs
      if (this.#granted.has(ticket.request)) this.#active.add(ticket.request)
      else this.#deactivate(ticket.request)
      this.#granted.remove(ticket.request)
    }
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
      this.#missed.expect(Math.min(nowMs, ...this.#inProgress().map((each) => each.blockedSinceMs ?? nowMs)))
    return linked.length > 0 && this.#missed.wait(missing, nowMs)
  }

  /** Gives the turn back, so that this node's wait delays no other node. */
  #postpone(ticket: Ticket): void {
    this.#release(ticket)
    ticket.waitingSinceMs = undefined
    this.#shareOf(ticket).remove(ticket)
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
    const { backlog, called } = this.#shareOf(ticket)
    backlog.add(ticket)
    if (ticket.sleepers.length > 0) called.add(ticket)
  }

  #requeue(ticket: Ticket): void {
    this.#release(ticket)
    ticket.state = { kind: 'unsent' }
    this.#due.add(ticket)
  }

  #release(ticket: Ticket): void {
    const { request, state } = ticket
    if (request === undefined || this.#route.hop === undefined) return
    const { id } = request
    const dots = state.kind === 'open' && state.hasWritten && this.#lastOwnWrite ? [this.#lastOwnWrite] : []
    this.#context.send(this.#route.hop.node, { kind: 'release', space: this.#space.id, id, dots })
    this.#byId.delete(id)
    this.#granted.remove(request)
    this.#deactivate(request)
    ticket.request = undefined
  }

  #deactivate(request: Request): void {
    this.#active.remove(request)
    for (const rider of this.#granted.rivalsOf(request)) this.#due.add(rider.ticket)
  }

  #add(keys: TicketKeys): Ticket {
    const name = nameOf(keys)
    const state = { kind: 'noted' } as const
    const ticket: Ticket = {
      name,
      keys,
      request: undefined,
      retry: undefined,
      state,
      waitingSinceMs: undefined,
      blockedSinceMs: undefined,
      wasRejected: false,
      sleepers: [],
      isPatient: false,
      keepUntilMs: 0,
      keepForMs: undefined,
    }
    this.#byName.set(name, ticket)
    for (const key of [...keys.written, ...keys.read]) this.#byKey.getOrInsertComputed(key, () => new Set()).add(ticket)
    return ticket
  }

  #remove(ticket: Ticket): void {
    this.#release(ticket)
    ticket.waitingSinceMs = undefined
    this.#byName.delete(ticket.name)
    this.#shareOf(ticket).remove(ticket)
    for (const tickets of [this.#due, this.#lingering]) tickets.delete(ticket)
    for (const key of [...ticket.keys.written, ...ticket.keys.read]) {
      const tickets = this.#byKey.get(key)
      if (tickets?.delete(ticket) === true && tickets.size === 0) this.#byKey.delete(key)
    }
  }
}

function nameOf({ written, read, caller, token }: TicketKeys): string {
  return JSON.stringify([written, read, caller, token])
}

function countKeys({ written, read }: TurnKeys): number {
  return written.length + read.length
}
