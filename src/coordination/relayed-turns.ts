/**
 * The turns that this node obtains for its peers in one space, as their relay (see route.ts). To the next hop they are
 * requests of this node. To the peers this node is the home, so `Home` watches them and composes their grants.
 */
import type { TurnKeys } from '../base/collections/turn-queue.ts'
import { covers, type Dot } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { Route } from './route.ts'
import { maxWaitMs, pullAfterMs, silenceMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'

interface PeerRequest extends TurnKeys {
  readonly node: NodeId
  readonly id: number
}

type Grant = (dots: readonly Dot[], isDoubtful: boolean, nowMs: number) => void

interface RelayedTurn {
  readonly request: PeerRequest
  readonly grant: Grant
  /** `ended`: the peer has released the turn, but its write has not arrived here. */
  state: 'waiting' | 'granted' | 'ended'
  /** When the state began, or the queue last advanced. */
  sinceMs: number
  /** The request that the next hop has, if any. */
  sent: { readonly to: NodeId; readonly id: number } | undefined
  /** The writes that the grant has named, and then the one that the peer has made. */
  dots: readonly Dot[]
}

export class RelayedTurns {
  readonly #context: TurnContext
  readonly #space: Space
  readonly #route: Route
  readonly #turns = new Map<PeerRequest, RelayedTurn>()
  readonly #byId = new Map<number, RelayedTurn>()
  readonly #unsent = new Set<RelayedTurn>()
  readonly #recalled = new Set<RelayedTurn>()

  constructor(context: TurnContext, space: Space, route: Route) {
    this.#context = context
    this.#space = space
    this.#route = route
  }

  get isIdle(): boolean {
    return this.#turns.size === 0
  }

  /** Whether a peer may have used a turn from an earlier home for a write that this node lacks. */
  get isRecalling(): boolean {
    return this.#recalled.size > 0
  }

  add(request: PeerRequest, grant: Grant, nowMs: number, replaced?: PeerRequest): void {
    const turn: RelayedTurn = { request, grant, state: 'waiting', sinceMs: nowMs, sent: undefined, dots: [] }
    this.#turns.set(request, turn)
    this.#unsent.add(turn)
    // A replacement must reach the next hop before the release that follows it.
    const held = replaced && this.#turns.get(replaced)?.sent
    if (held !== undefined && held.to === this.#route.hop?.node) this.#ask(turn, held.id, nowMs)
  }

  /** `dots` has the peer's write, if any. It is undefined if the peer has failed. */
  end(request: PeerRequest, dots: readonly Dot[] | undefined, nowMs: number): void {
    const turn = this.#turns.get(request)
    if (turn === undefined) return
    this.#release(turn, turn.state === 'granted' ? dots : (dots ?? []))
    this.#unsent.delete(turn)
    Object.assign(turn, { state: 'ended', sinceMs: nowMs, dots: dots ?? [] })
  }

  granted(id: number, dots: readonly Dot[], isDoubtful: boolean, nowMs: number): void {
    const turn = this.#byId.get(id)
    if (turn?.state !== 'waiting') return
    Object.assign(turn, { state: 'granted', sinceMs: nowMs, dots })
    turn.grant(dots, isDoubtful, nowMs)
  }

  advanced(id: number, nowMs: number): void {
    const turn = this.#byId.get(id)
    if (turn?.state !== 'waiting') return
    turn.sinceMs = nowMs
    this.#context.send(turn.request.node, { kind: 'advanced', space: this.#space.id, id: turn.request.id })
  }

  refused(id: number): void {
    const turn = this.#byId.get(id)
    if (turn !== undefined) this.#requeue(turn)
  }

  requeueAll(): void {
    for (const turn of this.#turns.values()) this.#requeue(turn)
  }

  /** Returns the longest wait for a grant, and the late writes that peers are waiting for. They can pull only from here. */
  timer(nowMs: number): { readonly longestWaitMs: number; readonly late: readonly Dot[] } {
    let longestWaitMs = 0
    const late: Dot[] = []
    for (const turn of this.#turns.values()) {
      const ageMs = nowMs - turn.sinceMs
      turn.dots = turn.dots.filter((dot) => !covers(this.#space.vector, dot))
      if (turn.state === 'waiting') longestWaitMs = Math.max(longestWaitMs, ageMs)
      if (turn.state === 'granted' && ageMs >= pullAfterMs) late.push(...turn.dots)
      if (turn.state === 'waiting' && ageMs >= maxWaitMs) {
        // The request may have been lost.
        turn.sinceMs = nowMs
        this.#requeue(turn)
      } else if (turn.state === 'ended' && (turn.dots.length === 0 || ageMs >= silenceMs)) {
        this.#turns.delete(turn.request)
        this.#recalled.delete(turn)
      }
    }
    return { longestWaitMs, late }
  }

  step(nowMs: number): void {
    for (const turn of this.#unsent) if (!this.#ask(turn, 0, nowMs)) return
  }

  /** Returns false if the next hop cannot be asked yet. */
  #ask(turn: RelayedTurn, replaces: number, nowMs: number): boolean {
    const id = this.#route.ask(turn.request, { isOwn: false, replaces }, nowMs)
    if (id === undefined) return false
    turn.sent = { to: this.#route.hop?.node as NodeId, id }
    this.#context.send(turn.sent.to, { kind: 'relayed', space: this.#space.id, id })
    this.#byId.set(id, turn)
    this.#unsent.delete(turn)
    return true
  }

  /** A turn that the peer already has is kept until the peer gives it back, because it may be writing right now. */
  #requeue(turn: RelayedTurn): void {
    const { node, id } = turn.request
    if (turn.state === 'waiting') {
      this.#release(turn, [])
      this.#unsent.add(turn)
    } else this.#recalled.add(turn)
    if (turn.state === 'granted')
      this.#context.send(node, { kind: 'refuse', space: this.#space.id, id, lacksSpace: false })
  }

  #release(turn: RelayedTurn, dots: readonly Dot[] | undefined): void {
    if (turn.sent === undefined) return
    const { to, id } = turn.sent
    const name = { space: this.#space.id, id }
    if (dots === undefined) this.#context.send(to, { kind: 'lost', ...name })
    this.#context.send(to, { kind: 'release', ...name, dots: dots ?? [] })
    this.#byId.delete(id)
    turn.sent = undefined
  }
}
