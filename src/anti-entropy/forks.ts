/**
 * Fork detection and resolution. A fork is two different histories under one origin; peers must agree on which one
 * survives.
 *
 * If a delta does not extend the local hash chain, or contexts differ although the vectors are equal, two peers
 * exchange their chain heads. For the suspect origins they add the preceding chain hashes, which show where the
 * histories diverge. The winning side closes the origin and notifies all peers. The losing side replaces its space with
 * the winner's snapshot (`SnapshotReceiver`). Each fork is reported on detection and on resolution, or only once if it
 * is resolved immediately.
 */
import { equalBytes } from '../base/bytes.ts'
import type { OriginId } from '../crdt/dot.ts'
import { chainHashesOf, compareHeads } from '../replica/forks.ts'
import { bytesOfChain } from '../replica/history.ts'
import type { LostHistory } from '../replica/readopt.ts'
import type { Space } from '../replica/space.ts'
import type { ChainHead, Chains, Fork, NodeId, SpaceId } from '../wire/frame.ts'
import type { SyncContext, SyncEvent } from './output.ts'

export interface ChainComparison {
  /** The peer has closed an origin for which this node has a different history. */
  readonly isOnLosingSide: boolean
  /** An origin was closed here, and all peers must be notified. */
  readonly isClosed: boolean
  /** How to reply. `answer` also requests the peer's chains. */
  readonly reply: 'answer' | 'tell' | undefined
}

type ForkEvent = Extract<SyncEvent, { readonly kind: 'fork' }>

/**
 * Maximum number of origins examined at once. A peer that lies or asks about many origins gets no more than one frame
 * in response.
 */
const maxSuspects = 16

export class Forks {
  readonly #shared: SyncContext
  /** Origins whose history may differ from a peer's. */
  readonly #suspects = new WeakMap<Space, Set<OriginId>>()
  readonly #reported = new WeakMap<Space, Map<OriginId, 'found' | 'settled'>>()

  constructor(shared: SyncContext) {
    this.#shared = shared
  }

  /**
   * Marks an origin as suspect: its deltas did not extend the local hash chain, or lay beyond the end of a closed
   * origin.
   */
  suspect(space: Space, origin: OriginId): void {
    let suspects = this.#suspects.get(space)
    if (suspects === undefined) this.#suspects.set(space, (suspects = new Set()))
    if (suspects.size < maxSuspects) suspects.add(origin)
  }

  hasSuspects(space: Space): boolean {
    return this.#suspects.has(space)
  }

  #clear(space: Space, origin: OriginId): void {
    const suspects = this.#suspects.get(space)
    suspects?.delete(origin)
    if (suspects?.size === 0) this.#suspects.delete(space)
  }

  /**
   * Builds a frame with the local chain heads. If the peer's frame is passed as `peerChains`, also includes chain
   * hashes for the origins that it asks about, counted from the peer's own heads.
   */
  frame(space: Space, id: SpaceId, answer: boolean, peerChains?: Chains): Chains {
    const theirs = new Map(peerChains?.heads.map(({ origin, seq }) => [origin, seq]))
    const suspects = new Set(this.#suspects.get(space))
    for (const { origin } of peerChains?.links.slice(0, maxSuspects) ?? []) suspects.add(origin)
    const heads = space.history.chainHeads()
    const links = heads
      .filter(({ origin }) => suspects.has(origin))
      .map(({ origin, seq }) => chainHashesOf(space, origin, theirs.get(origin) ?? seq))
    return { kind: 'chains', space: id, heads, links, answer }
  }

  /**
   * Compares a peer's chains with ours. If `isResponse` is set, they respond to our request, so the peer is not asked
   * again.
   */
  compare(space: Space, peer: NodeId, frame: Chains, isResponse: boolean, nowMs: number): ChainComparison {
    const runs = new Map(frame.links.map((run) => [run.origin, run]))
    let isOnLosingSide = false
    let isClosed = false
    let reply: ChainComparison['reply'] = frame.answer ? 'tell' : undefined
    for (const head of frame.heads) {
      const { origin } = head
      const action = compareHeads(space, head, runs.get(origin))
      switch (action.kind) {
        case 'none':
          if (runs.has(origin)) this.#clear(space, origin)
          continue
        case 'take':
        case 'close':
          this.close(space, peer, head, action.fork, nowMs)
          isClosed = true
          continue
        case 'tell':
          this.#clear(space, origin)
          reply ??= 'tell'
          continue
        case 'ask':
        case 'wait':
          this.found(space, peer, head)
          // The winning side must learn where the histories diverge.
          if (action.kind === 'ask' && !isResponse) reply = 'answer'
          else if (!isResponse) reply ??= 'tell'
          continue
        case 'astray':
          this.found(space, peer, head)
          isOnLosingSide = true
      }
    }
    return { isOnLosingSide, isClosed, reply }
  }

  close(space: Space, peer: NodeId, head: ChainHead, fork: Fork, nowMs: number): void {
    const { origin } = head
    this.#clear(space, origin)
    this.#shared.replica.close(space, origin, fork, this.#shared.wall(nowMs))
    const winner = bytesOfChain(space.history.chainOf(origin))
    const loser = equalBytes(winner, head.chain) ? undefined : head.chain.slice()
    this.#report({ space, peer, origin, seq: fork.seq, winner, loser, settled: true })
  }

  /** Records and reports that a peer's history differs from this node's. */
  found(space: Space, peer: NodeId, head: ChainHead): void {
    const { origin, seq, chain } = head
    const { replica } = this.#shared
    this.suspect(space, origin)
    // A clone of this node is writing under the same origin.
    if (origin === replica.origin) replica.renewSoon()
    const log = space.history.log(origin)
    const at = head.fork?.seq ?? Math.min(seq, log.seq)
    this.#report({
      space,
      peer,
      origin,
      seq: at,
      winner: chain.slice(),
      loser: bytesOfChain(log.chain),
      settled: false,
    })
  }

  /** Reports that this node was on the losing side of a fork and has replaced its state with the winner's. */
  settled(space: Space, peer: NodeId, lost: readonly LostHistory[]): void {
    this.#suspects.delete(space)
    for (const history of lost) this.#report({ space, peer, ...history, settled: true })
  }

  #report(fork: Omit<ForkEvent, 'kind'>): void {
    const { space, origin } = fork
    let reported = this.#reported.get(space)
    if (reported === undefined) this.#reported.set(space, (reported = new Map<OriginId, 'found' | 'settled'>()))
    const before = reported.get(origin)
    if (before === 'settled' || (before === 'found' && !fork.settled)) return
    reported.set(origin, fork.settled ? 'settled' : 'found')
    this.#shared.outputs.push({ kind: 'event', event: { kind: 'fork', ...fork } })
  }
}
