/**
 * The home of one space. It gives the nodes their turns in order, and tells each which writes it must have first. It
 * judges no write, and stores nothing. Any node serves as the home for a peer that asks it.
 * A forwarded request is treated alike, except that it waits in the queue of the next hop instead of this one.
 */
import { SkeinError } from '../base/errors.ts'
import type { Delta } from '../crdt/delta.ts'
import { summarizeCells } from '../crdt/entry-summary.ts'
import { covers, type Dot, type OriginId, type ReadonlyVector } from '../crdt/version-vector.ts'
import { winsKey } from '../crdt/wins.ts'
import { isActive } from '../gossip/member-table.ts'
import type { Peer } from '../node/machine/links.ts'
import type { Space } from '../replica/space.ts'
import { holdersOf } from '../replica/indexes/term-keys.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Ranking } from './home-ranking.ts'
import { listDots, maxDots, type MessageOf } from './messages.ts'
import type { RelayedTurns } from './relayed-turns.ts'
import { Removals } from './removals.ts'
import { maxWaitMs, orphanedTurnMs, probeAfterMs, rememberMs, silenceMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'
import { TurnSchedule, type ScheduledRequest } from './turn-schedule.ts'

/** The number of keys in the requests of one node, beyond which its requests are ignored. */
const maxKeysPerNode = 100_000
/** The origins that are remembered for one premise, besides the latest. */
const maxDependents = 64

interface Request extends ScheduledRequest {
  readonly id: number
  readonly askedMs: number
  /** Whether this node obtains the turn from the home. */
  readonly isForwarded: boolean
  /** Whether the asker obtains the turn for another node. */
  isRelayed: boolean
  grantedMs: number | undefined
}

interface Asker {
  /** Undefined for this node. */
  readonly link: Peer | undefined
  readonly requests: Map<number, Request>
  keyCount: number
}

interface LastTurn {
  readonly dots: readonly Dot[]
  /** The node that had the turn fell silent, and may have written. */
  readonly isDoubtful: boolean
  readonly endedMs: number
}

export class Home {
  readonly #context: TurnContext
  readonly #space: Space
  readonly #schedule = new TurnSchedule<Request>()
  readonly #relayed: RelayedTurns
  /** The turns whose relay has failed, and when they end. */
  readonly #orphaned = new Map<Request, number>()
  readonly #askers = new Map<NodeId, Asker>()
  /** By key, oldest first. Their writes may still be on their way. */
  readonly #lastTurns = new Map<string, LastTurn>()
  /**
   * The newest write of each origin that had the key as a premise, oldest key first. The key's next writer must have them
   * first. If its clock is behind, its write would otherwise seem the earlier one, and their premise stale.
   */
  readonly #dependents = new Map<string, Omit<LastTurn, 'isDoubtful'>>()
  /** The links on which the peer has been asked what it wrote under other homes. */
  #polled = new WeakSet<Peer>()
  /** The candidates that have been polled on some link, and so know of this node. */
  #informed = new Set<NodeId>()
  /** The peers whose answer every grant waits for, and since when. */
  readonly #awaited = new Map<NodeId, number>()
  /** The writes that polled peers had, and this node lacks. They may concern any entry. */
  readonly #missing = new Map<Peer, readonly Dot[]>()
  #isPollDue = false
  /** While the ranking is this one, no peer is left to poll. */
  #polledRanking: Ranking | undefined
  /** Whether the next poll is the first, or follows a move from another home. */
  #isTakingOver = true
  /** No turn begins before this time. See `#awaitLeaves`. */
  #pausedUntilMs = -Infinity
  /** When the oldest turn that has ended since the last report of progress was asked for. */
  #oldestEndedMs = Infinity
  #reportedMs = -Infinity
  #removals: Removals
  /** The baseline that was last sent on each link. */
  readonly #baselines = new WeakMap<Peer, ReadonlyVector>()

  constructor(context: TurnContext, space: Space, relayed: RelayedTurns) {
    this.#relayed = relayed
    this.#context = context
    this.#space = space
    this.#removals = new Removals(space)
  }

  get isIdle(): boolean {
    return this.#askers.size === 0 && this.#orphaned.size === 0
  }

  ask(node: NodeId, message: MessageOf<'ask'> | MessageOf<'forward'>, nowMs: number): void {
    const { id, written, read } = message
    const isForwarded = message.kind === 'forward'
    this.#dropIfUnlinked(node, nowMs)
    const asker: Asker = this.#askers.get(node) ?? {
      link: this.#context.links.peer(node),
      requests: new Map(),
      keyCount: 0,
    }
    const keyCount = 1 + written.length + read.length
    if (asker.requests.has(id) || asker.keyCount + keyCount > maxKeysPerNode) return
    const isOwn = !isForwarded && message.precedence?.isOwn === true
    const replaced = asker.requests.get(message.precedence?.replaces ?? 0)
    const request = {
      node,
      id,
      written,
      read,
      askedMs: nowMs,
      isOwn,
      isForwarded,
      isRelayed: false,
      grantedMs: undefined,
    }
    this.#askers.set(node, asker)
    asker.requests.set(id, request)
    asker.keyCount += keyCount
    if (isForwarded)
      return this.#relayed.add(
        request,
        (dots, isDoubtful, atMs) => this.#grant(request, atMs, dots, isDoubtful),
        nowMs,
        replaced,
      )
    this.#schedule.add(request, replaced)
    // When the home changes, all its askers move at once. One poll serves those that have yet to answer it.
    const hasAnswered = asker.link === undefined || (this.#polled.has(asker.link) && !this.#awaited.has(node))
    if (message.hasMoved && hasAnswered) this.pollAgain()
    this.#isPollDue = true
  }

  markRelayed(node: NodeId, id: number): void {
    const request = this.#askers.get(node)?.requests.get(id)
    if (request !== undefined) request.isRelayed = true
  }

  defer(node: NodeId, id: number): void {
    const request = this.#askers.get(node)?.requests.get(id)
    if (request?.grantedMs === undefined || !request.isOwn) return
    request.grantedMs = undefined
    this.#schedule.defer(request)
  }

  /** Some node may have written under another home since the last poll. */
  pollAgain(): void {
    this.#polled = new WeakSet()
    this.#polledRanking = undefined
    this.#isTakingOver = true
    this.#awaited.clear()
    this.#isPollDue = true
  }

  release(node: NodeId, message: MessageOf<'release'> | MessageOf<'lost'>, nowMs: number): void {
    const request = this.#askers.get(node)?.requests.get(message.id)
    if (request === undefined) return
    if (request.grantedMs !== undefined && !request.isForwarded)
      this.#oldestEndedMs = Math.min(this.#oldestEndedMs, request.askedMs)
    this.#remove(request)
    this.#end(request, message.kind === 'release' ? message.dots : undefined, nowMs)
  }

  /** The replica has applied a delta, or merged a snapshot, which does not say what was removed. */
  changed(delta: Delta | undefined, nowMs: number): void {
    if (delta === undefined) this.#removals = new Removals(this.#space)
    else this.#removals.applied(delta, nowMs)
  }

  /** A peer has answered the poll. */
  polled(peer: Peer, dots: readonly Dot[]): void {
    this.#awaited.delete(peer.node)
    this.#missing.set(peer, dots)
  }

  /** Ends the turns of nodes that have failed, and stops waiting for their answers. */
  timer(nowMs: number): void {
    const { liveness, links } = this.#context
    for (const [node, { requests }] of this.#askers) {
      let [ageMs, heldMs] = [0, 0]
      for (const { askedMs, grantedMs = nowMs } of requests.values()) {
        ageMs = Math.max(ageMs, nowMs - askedMs)
        heldMs = Math.max(heldMs, nowMs - grantedMs)
      }
      // The nodes in the queue are checked too, so that those that one partition has cut off are dropped together.
      if (ageMs >= probeAfterMs) liveness.check(node, nowMs)
      if (heldMs >= maxWaitMs || (ageMs >= silenceMs && liveness.isSilent(node))) this.#drop(node, nowMs)
      else this.#dropIfUnlinked(node, nowMs)
    }
    for (const [node, sinceMs] of this.#awaited) {
      // The askers may have waited for another home already, so the check begins at once.
      liveness.check(node, nowMs)
      const peer = links.peer(node)
      const isExpected = peer === undefined ? !this.#informed.has(node) : this.#polled.has(peer) || !peer.spaces
      if (isExpected && !liveness.isSilent(node) && nowMs - sinceMs < maxWaitMs) continue
      this.#awaited.delete(node)
      this.#polledRanking = undefined
      this.#isPollDue = true
    }
    for (const [request, endsMs] of this.#orphaned) if (nowMs >= endsMs) this.#end(request, undefined, nowMs)
    if (nowMs - this.#reportedMs >= silenceMs) this.#reportProgress(nowMs)
  }

  /** Keeps the nodes in a long queue from taking it for a fault. Only earlier turns count, so every wait is finite. */
  #reportProgress(nowMs: number): void {
    for (const { requests } of this.#askers.values())
      for (const { node, id, askedMs, grantedMs } of requests.values())
        if (grantedMs === undefined && askedMs >= this.#oldestEndedMs && nowMs - askedMs >= probeAfterMs)
          this.#context.send(node, { kind: 'advanced', space: this.#space.id, id })
    this.#oldestEndedMs = Infinity
    this.#reportedMs = nowMs
  }

  /** Grants every turn that can begin. */
  step(nowMs: number): void {
    // A mere relay must not poll, because its peers would take it for the home.
    if (this.#isPollDue && !this.#schedule.isEmpty) this.#poll(nowMs)
    if (this.#awaited.size > 0 || this.#relayed.isRecalling || nowMs < this.#pausedUntilMs) return
    for (const request of this.#schedule.takeGrants()) this.#grant(request, nowMs)
  }

  /**
   * Asks each linked peer, once for each link, for its version vector. So a node that has just become the home, or has
   * been away, learns of the writes made meanwhile. Better candidates are skipped: the askers cannot reach them.
   */
  #poll(nowMs: number): void {
    const { node: self, liveness, ranking, links, send } = this.#context
    this.#isPollDue = false
    if (this.#polledRanking === ranking.of(this.#space)) return
    const { candidates, isLarge } = (this.#polledRanking = ranking.of(this.#space))
    if (this.#isTakingOver && candidates[0] !== self) this.#awaitLeaves(candidates[0] as NodeId, nowMs)
    this.#isTakingOver = false
    this.#informed = new Set(candidates.filter((node) => this.#informed.has(node)))
    for (const node of candidates.slice(candidates.indexOf(self) + 1)) {
      if (liveness.isSilent(node) || this.#awaited.has(node)) continue
      const peer = links.peer(node)
      if (peer?.spaces === undefined) {
        // A node that has no link yet may be using another home. In a large space, most never get a link.
        const isAwaited = peer !== undefined || ((!isLarge || ranking.isUnheard(node)) && !this.#informed.has(node))
        if (isAwaited) this.#awaited.set(node, nowMs)
      } else if (peer.spaces.has(this.#space.id) && !this.#polled.has(peer)) {
        this.#polled.add(peer)
        this.#informed.add(node)
        this.#awaited.set(node, nowMs)
        send(node, { kind: 'poll', space: this.#space.id })
      }
    }
  }

  /** A leaf of the failed home may have had a turn. It cannot be polled, so it gets time to pass its write on. */
  #awaitLeaves(home: NodeId, nowMs: number): void {
    const { address, membership } = this.#context
    if (address === '' || nowMs - this.#pausedUntilMs < rememberMs) return
    if ([...membership.members()].some((member) => member.host === home && isActive(member)))
      this.#pausedUntilMs = nowMs + orphanedTurnMs - silenceMs
  }

  /** `named` and `isDoubtful` come from the grant that this node has obtained, if the request was forwarded. */
  #grant(request: Request, nowMs: number, named = this.#missingDots(), isDoubtful = false): void {
    const required = new Map<OriginId, number>()
    const require = ({ origin, seq }: Dot): void => void required.set(origin, Math.max(seq, required.get(origin) ?? 0))
    named.forEach(require)
    for (const memory of [this.#lastTurns, this.#dependents]) forgetOld(memory, nowMs)
    for (const key of request.written) {
      this.#dependents.get(key)?.dots.forEach(require)
      // A write that lacked the last win would be taken for its rival.
      this.#headsOf(winsKey(key)).forEach(require)
      for (const holder of holdersOf(this.#space, key)) this.#headsOf(holder).forEach(require)
    }
    for (const key of [...request.written, ...request.read]) {
      this.#headsOf(key).forEach(require)
      this.#removals.of(key).forEach(require)
      const last = this.#lastTurns.get(key)
      if (last === undefined) continue
      last.dots.forEach(require)
      isDoubtful ||= last.isDoubtful
    }
    const dots = Array.from(required, ([origin, seq]) => ({ origin, seq }))
    isDoubtful ||= dots.splice(maxDots).length > 0
    request.grantedMs = nowMs
    this.#sendBaseline(request.node)
    this.#context.send(request.node, { kind: 'grant', space: this.#space.id, id: request.id, dots, isDoubtful })
  }

  /** The baseline grows with the number of origins, so it is not repeated in each grant. */
  #sendBaseline(node: NodeId): void {
    const link = this.#context.links.peer(node)
    const { baseline } = this.#removals
    if (link === undefined || this.#baselines.get(link) === baseline) return
    this.#baselines.set(link, baseline)
    this.#context.send(node, { kind: 'baseline', space: this.#space.id, dots: listDots(this.#space, baseline) })
  }

  /** The writes of a peer whose link has ended may never arrive. */
  #missingDots(): readonly Dot[] {
    for (const [peer, dots] of this.#missing) {
      const missing = dots.filter((dot) => !covers(this.#space.vector, dot))
      if (missing.length > 0 && this.#context.links.peer(peer.node) === peer) this.#missing.set(peer, missing)
      else this.#missing.delete(peer)
    }
    return [...this.#missing.values()].flat()
  }

  /** Returns the newest writes that this replica has in the entry and its notes, unless its rows are corrupt. */
  #headsOf(key: string): Dot[] {
    try {
      const entry = this.#space.entry(key)
      return entry.storedTypes.flatMap((type) =>
        Array.from(summarizeCells(type, entry.cells(type)).heads, ([origin, seq]) => ({ origin, seq }) as Dot),
      )
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      this.#context.failed(error)
      return []
    }
  }

  #remember({ written }: Request, turn: LastTurn): void {
    for (const key of written) {
      const dots = turn.isDoubtful ? (this.#lastTurns.get(key)?.dots ?? []) : turn.dots
      this.#lastTurns.delete(key)
      this.#lastTurns.set(key, { ...turn, dots })
    }
  }

  #rememberDependent({ written, read }: Request, dot: Dot, nowMs: number): void {
    for (const key of written) this.#dependents.delete(key)
    for (const key of read) {
      const others = this.#dependents.get(key)?.dots.filter(({ origin }) => origin !== dot.origin) ?? []
      this.#dependents.delete(key)
      this.#dependents.set(key, { dots: [...others.slice(-maxDependents), dot], endedMs: nowMs })
    }
  }

  #dropIfUnlinked(node: NodeId, nowMs: number): void {
    const asker = this.#askers.get(node)
    if (asker !== undefined && asker.link !== this.#context.links.peer(node)) this.#drop(node, nowMs)
  }

  /** Drops all requests of a node, so that its failure delays the others only once. */
  #drop(node: NodeId, nowMs: number): void {
    const { link, requests } = this.#askers.get(node) as Asker
    const isLinked = link === this.#context.links.peer(node)
    for (const request of requests.values()) {
      this.#remove(request)
      if (request.isRelayed && request.grantedMs !== undefined)
        this.#orphaned.set(request, request.grantedMs + orphanedTurnMs)
      else this.#end(request, undefined, nowMs)
      if (isLinked)
        this.#context.send(node, { kind: 'refuse', space: this.#space.id, id: request.id, lacksSpace: false })
    }
  }

  #remove(request: Request): void {
    const asker = this.#askers.get(request.node) as Asker
    asker.requests.delete(request.id)
    asker.keyCount -= 1 + request.written.length + request.read.length
    if (asker.requests.size === 0) this.#askers.delete(request.node)
  }

  /** Passes the turn on. `dots` has the write that was made, if any. It is undefined if the asker has failed. */
  #end(request: Request, dots: readonly Dot[] | undefined, nowMs: number): void {
    this.#orphaned.delete(request)
    if (request.isForwarded) return this.#relayed.end(request, dots, nowMs)
    this.#schedule.remove(request)
    const dot = dots?.[0]
    if (dot !== undefined) {
      this.#remember(request, { dots: [dot], isDoubtful: false, endedMs: nowMs })
      this.#rememberDependent(request, dot, nowMs)
    } else if (dots === undefined && request.grantedMs !== undefined)
      this.#remember(request, { dots: [], isDoubtful: true, endedMs: nowMs })
  }
}

function forgetOld(byKey: Map<string, Pick<LastTurn, 'endedMs'>>, nowMs: number): void {
  for (const [key, { endedMs }] of byKey) {
    if (nowMs - endedMs <= rememberMs) break
    byKey.delete(key)
  }
}
