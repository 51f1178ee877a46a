/**
 * Disseminates new deltas to every member that replicates their space. A peer receives either the delta itself (a push)
 * or only its dot (an IHAVE).
 *
 * A space of up to 32 members is a full mesh: the writer pushes to every member, in one hop. Larger spaces use Plumtree
 * (Leitão, Pereira, Rodrigues, 2007) over the neighbours on the hash rings (neighbour-rings.ts). Deltas initially flood all
 * links. A link that delivers only duplicates of a writer's deltas is pruned for that writer, and the remaining links
 * form a broadcast tree. Each writer has its own tree, because a tree built for another root takes twice the hops;
 * writers beyond a limit share one. Links that do not push carry IHAVEs. An IHAVE lists the highest sequence number per
 * origin, so a pull requests a range, which any peer can serve without a message cache.
 *
 * Repair is the same in both topologies. A node that receives an IHAVE but not the delta waits a few measured hop
 * delays, then pulls the delta from a peer that announced it, and that peer pushes to it from then on (a graft). In a
 * mesh, each node sends IHAVEs to its neighbours on one ring, so a third node bridges a failed link between two others.
 *
 * A node without an address is a leaf, and is on no ring. It has one neighbour in each space, normally its host. That
 * host broadcasts the leaf's deltas as if they were its own, and pushes all others to the leaf.
 *
 * The caller decides whether a delta is new, serves pulls, and reads the deltas to push. Members that were unreachable
 * catch up through anti-entropy. Send queues are in delta-send-queue.ts.
 */
import { assert } from '../base/assert.ts'
import type { Dot, NodeId, IHave, OriginId, Prune, Pull, SpaceId } from '../wire/frame-types.ts'
import { rings, type NeighbourRings, type RingMember } from './neighbour-rings.ts'
import { maxDuplicates, slots } from './broadcast-tree.ts'
import { OverlayView, type Gap } from './overlay.ts'
import { wireLimits } from '../base/wire-limits.ts'

/**
 * Origins per space whose missing deltas the broadcast protocol tracks. Missing deltas of further origins are left to
 * anti-entropy.
 */
const maxMissingOrigins = 1024

export const lanBroadcast = {
  /**
   * Maximum number of members of a space in which every writer pushes to all other members. Measured: under load,
   * broadcast trees outperform the mesh from about 30 members.
   */
  meshMembers: 32,
  /** How long IHAVEs are batched before sending. Other systems use 50 to 100 ms. */
  ihaveMs: 80,
  /**
   * How long IHAVEs are batched in a full mesh, instead of `ihaveMs`. The delay is longer because a mesh needs IHAVEs
   * only to work around a failed link between two nodes. With a short delay, there would be as many IHAVEs as deltas.
   * The value is well below the anti-entropy interval.
   */
  meshIhaveMs: 400,
  /**
   * Number of duplicate pushes after which a neighbour is asked to stop pushing (pruned). Other systems use 3 to 5, but
   * the two-bit counter here cannot exceed 3.
   */
  pruneAfter: 3,
  /**
   * The delay between receiving an IHAVE and pulling the delta, as a multiple of the measured delay of one hop. Other
   * systems use 2 to 3.
   */
  graftHops: 2.5,
  /** The initial estimate of a hop's delay. It suits a slow LAN or a nearby region. */
  hopMs: 30,
  minGraftMs: 20,
  maxGraftMs: 1000,
  /**
   * The minimum pull timeout, which doubles with each retry. Measured at 10% message loss: 99% of deltas reach every
   * node within two anti-entropy rounds. At 500 ms they do not.
   */
  pullMs: 250,
  /** Maximum number of pulls for the missing deltas of one origin. After that, anti-entropy must deliver them. */
  pulls: 3,
}

export type BroadcastTiming = Readonly<typeof lanBroadcast>

interface BroadcastConfig {
  readonly self: RingMember
  /**
   * The alive and suspect members, arranged on hash rings. The caller updates the rings, and then passes a `roster`
   * input to `handle`.
   */
  readonly roster: NeighbourRings
  /** Returns the highest sequence number of the origin that this node has applied, or 0. */
  readonly applied: (space: SpaceId, origin: OriginId) => number
  /** Reports whether anti-entropy is in the middle of fetching the space. It then delivers what a pull would. */
  readonly isFetching?: (space: SpaceId) => boolean
  /** Reports whether the space is so new here that the neighbours may not have listed it yet. */
  readonly isNew?: (space: SpaceId) => boolean
  readonly isLeaf?: boolean
  readonly timing?: Partial<BroadcastTiming>
}

export type BroadcastFrame = IHave | Pull | Prune

export type BroadcastInput =
  | { readonly kind: 'timer' }
  /** This node started (`hold`) or stopped (`drop`) replicating the space. */
  | { readonly kind: 'hold'; readonly space: SpaceId }
  | { readonly kind: 'drop'; readonly space: SpaceId }
  | { readonly kind: 'roster' }
  /** Links to these hosts are wanted whatever the spaces. `host` is the host of this node, if it is a leaf. */
  | { readonly kind: 'watched'; readonly nodes: readonly NodeId[]; readonly host: NodeId | undefined }
  /** The first link to a leaf is up. The caller keeps the set of the leaf's spaces up to date. */
  | { readonly kind: 'leaf-linked'; readonly node: NodeId; readonly spaces: ReadonlySet<SpaceId> }
  /** A member on the rings started or stopped replicating these spaces. */
  | { readonly kind: 'holders'; readonly spaces: readonly SpaceId[] }
  /** The first link to the node is up, and its hello has arrived. */
  | { readonly kind: 'linked'; readonly node: NodeId }
  /** The last link to the node is down. `failed`: the node could not be dialled. */
  | { readonly kind: 'unlinked'; readonly node: NodeId; readonly failed: boolean }
  /**
   * This node applied a delta for the first time. If the delta was written locally, pushed or pulled, it is pushed on
   * to neighbours. If it came from anti-entropy (`catch-up`), it is only announced with IHAVEs.
   */
  | {
      readonly kind: 'applied'
      readonly space: SpaceId
      readonly dot: Dot
      readonly sizeBytes: number
      readonly cause: 'local' | 'push' | 'catch-up'
      /** The peer that sent it; undefined for local writes. */
      readonly from?: NodeId | undefined
      /** The number of hops that a pushed delta took. */
      readonly hops?: number
    }
  /** A pushed delta was already applied or is already in the causal buffer. */
  | {
      readonly kind: 'duplicate'
      readonly space: SpaceId
      readonly dot: Dot
      readonly from: NodeId
      readonly hops: number
    }
  /** A delta has arrived but cannot be applied yet, because earlier ones are missing. */
  | { readonly kind: 'held'; readonly space: SpaceId; readonly dot: Dot; readonly from: NodeId }
  /**
   * A delta arrived but cannot be decoded, because its compact encoding refers to origins that this node does not know.
   * The delta is treated as if it had only been announced with an IHAVE, so it will be pulled.
   */
  | { readonly kind: 'unread'; readonly space: SpaceId; readonly dot: Dot; readonly from: NodeId }
  /** A frame has arrived from a peer. If it is a pull, the caller also sends the deltas. */
  | { readonly kind: 'message'; readonly from: NodeId; readonly frame: BroadcastFrame }

export type BroadcastOutput =
  /** Put the delta into the peer's queue. */
  | {
      readonly kind: 'push'
      readonly to: NodeId
      readonly space: SpaceId
      readonly dot: Dot
      readonly sizeBytes: number
    }
  | { readonly kind: 'send'; readonly to: NodeId; readonly frame: BroadcastFrame }
  /**
   * `connect` asks the caller to maintain a link to the node, with retries. `disconnect` withdraws that request, but
   * the caller may keep the link for other reasons.
   */
  | { readonly kind: 'connect'; readonly node: NodeId }
  | { readonly kind: 'disconnect'; readonly node: NodeId }

/**
 * When this node looks for a neighbour on a hash ring, it skips unreachable members. It keeps dialling up to this many
 * of the skipped members per ring and direction, in case they come back.
 */
const maxFailedRetried = 2
/** EWMA weight of a new hop delay sample. From TCP. */
const smoothing = 1 / 8
/**
 * Maximum number of peers remembered as having announced the missing deltas of one origin. Pulls rotate among these
 * peers.
 */
const maxGapSources = 4

export class Broadcast {
  readonly #self: RingMember
  readonly #roster: NeighbourRings
  readonly #applied: BroadcastConfig['applied']
  readonly #isFetching: BroadcastConfig['isFetching']
  readonly #isNew: BroadcastConfig['isNew']
  readonly #isLeaf: boolean
  readonly #timing: BroadcastTiming
  readonly #views = new Map<SpaceId, OverlayView>()
  readonly #links = new Set<NodeId>()
  /** The linked leaves, with their spaces. */
  readonly #leaves = new Map<NodeId, ReadonlySet<SpaceId>>()
  readonly #watched: Pick<OverlayView, 'desiredLinks'> = { desiredLinks: [] }
  #host: NodeId | undefined
  readonly #failed = new Set<NodeId>()
  /** The nodes to which the caller was asked to maintain a link. */
  readonly #desiredLinks = new Set<NodeId>()
  /** For each node, the number of spaces that want a link to it. */
  readonly #linkDemand = new Map<NodeId, number>()
  /** The overlays of the spaces that have IHAVEs to send or missing deltas to pull. */
  readonly #busy = new Set<OverlayView>()
  /** The version of the hash rings from which neighbours were last chosen. */
  #chosenAt = -1
  /** The measured delay of one hop. */
  hopMs: number
  #now = 0
  #outputs: BroadcastOutput[] = []
  /** When the next timer input is due. */
  wakeAt: number = Infinity

  constructor({ self, roster, applied, isFetching, isNew, isLeaf = false, timing }: BroadcastConfig) {
    this.#isNew = isNew
    this.#isLeaf = isLeaf
    this.#self = self
    this.#roster = roster
    this.#applied = applied
    this.#isFetching = isFetching
    this.#timing = { ...lanBroadcast, ...timing }
    this.hopMs = this.#timing.hopMs
    assert(this.#timing.meshMembers <= slots, 'meshMembers is at most the number of slots of a view')
    assert(this.#timing.pruneAfter <= maxDuplicates, 'pruneAfter is at most what a slot can count')
  }

  /** The neighbours in the space, with or without a link. */
  neighbours(space: SpaceId): NodeId[] {
    return [...(this.#views.get(space)?.slotOf.keys() ?? [])]
  }

  /**
   * Returns the number of hops that the origin's deltas take to reach this node. This node includes the number when it
   * forwards them.
   */
  hops(space: SpaceId, origin: OriginId): number {
    return this.#views.get(space)?.existingTree(writerOf(origin))?.hops ?? 0
  }

  handle(input: BroadcastInput, nowMs: number): readonly BroadcastOutput[] {
    const outputs: BroadcastOutput[] = []
    this.#outputs = outputs
    this.#now = nowMs
    switch (input.kind) {
      case 'timer':
        break
      case 'hold':
        if (!this.#views.has(input.space)) this.#views.set(input.space, new OverlayView(input.space, this.#self.node))
        this.#chooseNeighboursIn([input.space])
        break
      case 'holders':
        this.#chooseNeighboursIn(input.spaces)
        break
      case 'drop':
        this.#drop(input.space)
        break
      case 'roster':
        if (this.#roster.version !== this.#chosenAt) this.#chooseNeighbours()
        break
      case 'watched':
        this.#watch(input.nodes, input.host)
        break
      case 'leaf-linked':
        this.#links.add(input.node)
        this.#leaves.set(input.node, input.spaces)
        break
      case 'linked':
        this.#linked(input.node)
        break
      case 'unlinked':
        this.#unlinked(input.node, input.failed)
        break
      case 'applied':
        this.#deltaApplied(input)
        break
      case 'duplicate':
        this.#duplicate(input)
        break
      case 'held':
        this.#noteGap(this.#views.get(input.space), { ...input.dot, seq: input.dot.seq - 1 }, input.from)
        break
      case 'unread':
        this.#noteGap(this.#views.get(input.space), input.dot, input.from)
        break
      case 'message':
        this.#receive(input.from, input.frame)
        break
    }
    // Run the timers and recompute `wakeAt`. An `applied` input, the most frequent kind, skips this unless a timer is
    // due, because `#deltaApplied` updates `wakeAt` itself.
    if (input.kind !== 'applied' || nowMs >= this.wakeAt) this.#tick()
    this.#outputs = []
    return outputs
  }

  // --- neighbours -----------------------------------------------------------------------------------------------

  #watch(nodes: readonly NodeId[], host: NodeId | undefined): void {
    this.#setDesiredLinks(this.#watched, nodes)
    if (host === this.#host) return this.#updateLinks()
    this.#host = host
    this.#chooseNeighbours()
  }

  #chooseNeighbours(): void {
    this.#chosenAt = this.#roster.version
    for (const node of this.#failed) if (!this.#roster.has(node)) this.#failed.delete(node)
    this.#chooseNeighboursIn(this.#views.keys())
  }

  #chooseNeighboursIn(spaces: Iterable<SpaceId>): void {
    for (const space of spaces) {
      const view = this.#views.get(space)
      if (view === undefined) continue
      const desired = new Set<NodeId>()
      if (this.#isLeaf) this.#chooseRelay(view, desired)
      else this.#chooseFor(view, desired)
      // The linked hosts are probably about to list a new space, so do not dial past them yet.
      const isEarly = (this.#isLeaf || !view.mesh) && this.#isNew?.(space) === true
      this.#setDesiredLinks(view, isEarly ? [] : [...desired])
      view.deleteDepartedWriters((writer) => writer !== this.#self.node && !this.#roster.has(writer))
    }
    this.#updateLinks()
  }

  #setDesiredLinks(view: Pick<OverlayView, 'desiredLinks'>, nodes: readonly NodeId[]): void {
    const demand = this.#linkDemand
    for (const node of view.desiredLinks) demand.set(node, (demand.get(node) ?? 0) - 1)
    for (const node of nodes) demand.set(node, (demand.get(node) ?? 0) + 1)
    view.desiredLinks = nodes
  }

  /** Requests the links that some space wants, and withdraws the requests for the others. */
  #updateLinks(): void {
    for (const [node, spaces] of this.#linkDemand) {
      if (spaces === 0) {
        this.#linkDemand.delete(node)
        if (this.#desiredLinks.delete(node)) this.#outputs.push({ kind: 'disconnect', node })
      } else if (!this.#desiredLinks.has(node)) {
        this.#desiredLinks.add(node)
        this.#outputs.push({ kind: 'connect', node })
      }
    }
  }

  /** Chooses the only neighbour of a leaf: its host, or else a linked host that holds the space, or else dials one. */
  #chooseRelay(view: OverlayView, desired: Set<NodeId>): void {
    const { space } = view
    const [before] = view.nodes
    const relay = [this.#host, before, ...this.#links].find(
      (node) => node !== undefined && this.#links.has(node) && this.#roster.mayHold(node, space),
    )
    if (relay !== before) view.freeSlot(0)
    if (relay === undefined) return this.#nextOnRing(space, 0, 1, desired, new Set(), desired)
    desired.add(relay)
    view.assignSlot(relay)
    view.chosen = view.linked = view.meshListeners = 1
    if (view.muted.delete(relay)) this.#send(relay, { kind: 'ihave', space, dots: [] })
  }

  /** Called on a leaf for each push. Asks the sender to stop, if another host relays the space. */
  #muteUnlessRelay(view: OverlayView, from: NodeId): void {
    if (view.linked === 0 || view.slotOf.has(from) || view.muted.has(from)) return
    view.muted.add(from)
    this.#send(from, { kind: 'prune', space: view.space, writers: [] })
  }

  #chooseFor(view: OverlayView, desired: Set<NodeId>): void {
    const { space } = view
    const meshPeers = this.#roster.holders(space, this.#self.node, this.#timing.meshMembers - 1)
    if (view.mesh !== (meshPeers !== undefined)) view.switchForm()
    const neighbours = new Set<NodeId>()
    const uninformed = new Set<NodeId>()
    for (let ring = 0; ring < (view.mesh ? 1 : rings); ring++) {
      this.#nextOnRing(space, ring, 1, neighbours, uninformed, desired)
      this.#nextOnRing(space, ring, -1, neighbours, uninformed, desired)
    }
    const chosen = new Set(meshPeers ?? neighbours)
    for (const node of chosen) desired.add(node)
    view.nodes.forEach((node, slot) => {
      if (node === undefined || chosen.has(node)) return
      const bit = 1 << slot
      const hasDeparted = !this.#roster.mayHold(node, space)
      const isGuest = (view.chosen & bit) === 0
      if (isGuest && !hasDeparted && !view.mesh) return
      if (!hasDeparted && (view.linked & bit) !== 0) this.#send(node, { kind: 'prune', space, writers: [] })
      view.freeSlot(slot)
    })
    view.chosen = 0
    view.meshListeners = 0
    for (const node of chosen) {
      const slot = view.assignSlot(node) ?? this.#evictGuest(view, node)
      if (slot === undefined) continue
      const bit = 1 << slot
      view.chosen |= bit
      if (neighbours.has(node)) view.meshListeners |= bit
      const isInformed = !uninformed.has(node) || (view.uninformed & bit) !== 0
      if (uninformed.has(node)) view.uninformed |= bit
      if (!this.#links.has(node)) continue
      const wasLinked = (view.linked & bit) !== 0
      view.linked |= bit
      if (!isInformed || (!wasLinked && uninformed.has(node))) this.#send(node, { kind: 'ihave', space, dots: [] })
    }
  }

  /**
   * Walks one hash ring in one direction, and adds the first member that is not unreachable to `neighbours`. The
   * first few unreachable members that the walk skips are added to `desired`, so that they are still dialled.
   */
  #nextOnRing(
    space: SpaceId,
    ring: number,
    step: 1 | -1,
    neighbours: Set<NodeId>,
    uninformed: Set<NodeId>,
    desired: Set<NodeId>,
  ): void {
    let skipped = 0
    for (const { node } of this.#roster.walk(this.#self, space, ring, step)) {
      if (this.#links.has(node) || !this.#failed.has(node)) {
        neighbours.add(node)
        if (skipped > 0) uninformed.add(node)
        return
      }
      if (skipped < maxFailedRetried) desired.add(node)
      skipped++
    }
  }

  #evictGuest(view: OverlayView, node: NodeId): number | undefined {
    const guest = view.nodes.findIndex((_, slot) => (view.chosen & (1 << slot)) === 0)
    if (guest < 0) return undefined
    view.freeSlot(guest)
    return view.assignSlot(node)
  }

  #drop(space: SpaceId): void {
    const view = this.#views.get(space)
    if (view === undefined) return
    this.#views.delete(space)
    this.#busy.delete(view)
    this.#setDesiredLinks(view, [])
    this.#updateLinks()
  }

  #linked(node: NodeId): void {
    this.#links.add(node)
    if (this.#failed.delete(node) || this.#isLeaf) this.#chooseNeighbours()
    for (const view of this.#views.values()) {
      const slot = view.slotOf.get(node)
      if (slot === undefined || (view.linked & (1 << slot)) !== 0) continue
      view.linked |= 1 << slot
      if ((view.uninformed & (1 << slot)) !== 0) this.#send(node, { kind: 'ihave', space: view.space, dots: [] })
    }
  }

  #unlinked(node: NodeId, failed: boolean): void {
    const wasLinked = this.#links.delete(node)
    this.#leaves.delete(node)
    for (const view of this.#views.values()) {
      view.muted.delete(node)
      const slot = view.slotOf.get(node)
      if (slot === undefined) continue
      const bit = 1 << slot
      if ((view.chosen & bit) === 0) view.freeSlot(slot)
      else view.unlink(slot)
    }
    if (failed && this.#roster.has(node) && !this.#failed.has(node)) {
      this.#failed.add(node)
      this.#chooseNeighbours()
    } else if (wasLinked && this.#isLeaf) this.#chooseNeighbours()
  }

  /**
   * Accepts a peer that has selected the local node as its neighbour, if there is room for another neighbour. Returns
   * the peer's index (slot) among the neighbours.
   */
  #acceptGuest(view: OverlayView, node: NodeId): number | undefined {
    const slot = view.slotOf.get(node)
    if (slot !== undefined) view.lazyOnly &= ~(1 << slot)
    if (slot !== undefined || view.mesh || !this.#links.has(node) || !this.#roster.has(node)) return slot
    const newSlot = view.assignSlot(node)
    if (newSlot !== undefined) view.linked |= 1 << newSlot
    return newSlot
  }

  // --- deltas ---------------------------------------------------------------------------------------------------

  #deltaApplied({ space, dot, sizeBytes, cause, from, hops = 1 }: BroadcastInput & { readonly kind: 'applied' }): void {
    const view = this.#views.get(space)
    if (view === undefined) return
    const writer = writerOf(dot.origin)
    let informed = 0
    const writerSlot = view.slotOf.get(writer)
    if (writerSlot !== undefined) informed |= 1 << writerSlot
    const slot =
      from === undefined ? undefined : cause === 'push' ? this.#acceptGuest(view, from) : view.slotOf.get(from)
    if (slot !== undefined) informed |= 1 << slot
    const pulled = this.#closeGap(view, dot, from, cause)
    if (this.#leaves.size > 0) this.#pushToLeaves(view, dot, sizeBytes, from)
    if (this.#isLeaf && from !== undefined) return cause === 'push' ? this.#muteUnlessRelay(view, from) : undefined
    // A leaf's delta has no other way into the fleet. The prunes of its tree may date from another host, so they do not
    // apply to its first hops.
    const isEntering = this.#isLeaf || (from !== undefined && this.#leaves.has(from))
    if (cause !== 'catch-up' || pulled || isEntering) {
      const own = cause === 'local' || isEntering
      const tree = view.tree(writer)
      if (slot !== undefined && cause === 'push') {
        tree.arrived(slot, hops, this.#now)
        if (view.mesh) tree.resetDuplicates(slot)
      }
      // In a full mesh, the node that wrote the delta pushes it to all members. Other nodes forward it only to peers
      // that asked for pushes.
      const others = view.linked & ~informed & (own || !view.mesh ? -1 : tree.grafts)
      for (let left = others; left !== 0; left &= left - 1) {
        const bit = left & -left
        const to = 31 - Math.clz32(bit)
        if (!isEntering && !view.pushes(tree, to, own)) continue
        informed |= bit
        this.#outputs.push({ kind: 'push', to: view.nodes[to] as NodeId, space, dot, sizeBytes })
      }
    }
    const pending = view.pending.get(dot.origin)
    if (pending === undefined) {
      view.pending.set(dot.origin, { seq: dot.seq, informed })
      this.#busy.add(view)
      const { ihaveMs, meshIhaveMs } = this.#timing
      view.ihaveMs = Math.min(view.ihaveMs, this.#now + (view.mesh ? meshIhaveMs : ihaveMs))
      if (view.pending.size >= wireLimits.ihaveDots) view.ihaveMs = this.#now
      this.wakeAt = Math.min(this.wakeAt, view.ihaveMs)
    } else if (dot.seq > pending.seq) {
      pending.seq = dot.seq
      pending.informed = informed
    }
  }

  #pushToLeaves({ space, muted }: OverlayView, dot: Dot, sizeBytes: number, from: NodeId | undefined): void {
    for (const [to, spaces] of this.#leaves) {
      if (to !== from && spaces.has(space) && !muted.has(to))
        this.#outputs.push({ kind: 'push', to, space, dot, sizeBytes })
    }
  }

  #duplicate({ space, dot, from, hops }: BroadcastInput & { readonly kind: 'duplicate' }): void {
    const view = this.#views.get(space)
    if (view === undefined) return
    if (this.#isLeaf) return this.#muteUnlessRelay(view, from)
    if (this.#leaves.has(from)) return
    const writer = writerOf(dot.origin)
    const slot = this.#acceptGuest(view, from)
    if (slot === undefined) return this.#send(from, { kind: 'prune', space, writers: [writer] })
    this.#markInformed(view, dot, slot)
    const tree = view.tree(writer)
    tree.resetMissed()
    if (dot.seq >= (view.gaps.get(dot.origin)?.upTo ?? Infinity)) view.gaps.delete(dot.origin)
    // Decide which neighbour's pushes are redundant. In a mesh, the writer should be the only node that pushes. So if
    // the duplicate came from the writer, the redundant neighbour is the one that relayed the delta first
    // (`tree.last`).
    const redundantInMesh = from === writer ? tree.last : slot
    const redundant = view.mesh ? redundantInMesh : tree.duplicate(slot, hops, this.#now)
    if (redundant === undefined || (view.mesh && from === writer && redundant === slot)) return
    const node = view.nodes[redundant]
    if (node === undefined || !tree.countDuplicate(redundant, this.#timing.pruneAfter)) return
    this.#send(node, { kind: 'prune', space, writers: [writer] })
  }

  #markInformed(view: OverlayView, { origin, seq }: Dot, slot: number): void {
    const pending = view.pending.get(origin)
    if (pending !== undefined && seq >= pending.seq) pending.informed |= 1 << slot
  }

  // --- incoming frames ------------------------------------------------------------------------------------------

  #receive(from: NodeId, frame: BroadcastFrame): void {
    const view = this.#views.get(frame.space)
    if (view === undefined) return
    switch (frame.kind) {
      case 'ihave':
        this.#receiveIHave(view, frame.dots, from)
        break
      case 'pull':
        if (frame.graft) this.#graft(view, frame.after, from)
        break
      case 'prune':
        this.#prune(view, frame.writers, from)
        break
    }
  }

  #receiveIHave(view: OverlayView, dots: readonly Dot[], from: NodeId): void {
    if (dots.length === 0 && !this.#isLeaf) view.muted.delete(from)
    const slot = dots.length === 0 ? this.#acceptGuest(view, from) : view.slotOf.get(from)
    const count = Math.min(dots.length, wireLimits.ihaveDots)
    for (let at = 0; at < count; at++) {
      const dot = dots[at] as Dot
      if (slot !== undefined) this.#markInformed(view, dot, slot)
      this.#noteGap(view, dot, from)
    }
  }

  #graft(view: OverlayView, after: readonly Dot[], from: NodeId): void {
    const slot = this.#acceptGuest(view, from)
    if (slot === undefined) return
    const count = Math.min(after.length, wireLimits.ihaveDots)
    for (let at = 0; at < count; at++) {
      const { origin } = after[at] as Dot
      // Ignore origins from which this node has no deltas. There is nothing to push for them, and the number of
      // broadcast trees is limited.
      if (this.#applied(view.space, origin) > 0) view.tree(writerOf(origin)).graft(slot)
    }
  }

  #prune(view: OverlayView, writers: readonly NodeId[], from: NodeId): void {
    if (writers.length === 0 && this.#leaves.has(from)) view.muted.add(from)
    const slot = view.slotOf.get(from)
    if (slot === undefined) return
    if (writers.length === 0) {
      // A prune without writers means that the peer no longer wants this node as a neighbour. If this node had not
      // selected the peer either, drop the peer. Otherwise keep it, but send it IHAVEs instead of pushes.
      if ((view.chosen & (1 << slot)) === 0) view.freeSlot(slot)
      else if (!view.mesh) view.lazyOnly |= 1 << slot
      return
    }
    const count = Math.min(writers.length, wireLimits.ihaveDots)
    for (let at = 0; at < count; at++) {
      view.existingTree(writers[at] as NodeId)?.prune(slot)
    }
  }

  // --- gaps -----------------------------------------------------------------------------------------------------

  #noteGap(view: OverlayView | undefined, { origin, seq }: Dot, from: NodeId): void {
    if (view === undefined || seq <= this.#applied(view.space, origin)) return
    const gap = view.gaps.get(origin)
    if (gap !== undefined) {
      gap.upTo = Math.max(gap.upTo, seq)
      if (!gap.sources.includes(from) && gap.sources.length < maxGapSources) gap.sources.push(from)
      return
    }
    if (view.gaps.size >= maxMissingOrigins) return
    const { graftHops, minGraftMs, maxGraftMs } = this.#timing
    const waitMs = Math.min(maxGraftMs, Math.max(minGraftMs, Math.ceil(graftHops * this.hopMs)))
    view.gaps.set(origin, {
      upTo: seq,
      sources: [from],
      announcedMs: this.#now,
      dueMs: this.#now + waitMs,
      pulls: 0,
      pulledFrom: undefined,
      pulledMs: 0,
    })
    this.#busy.add(view)
  }

  /**
   * Called when a delta arrives. If its origin has a gap (deltas that were announced but had not arrived), closes the
   * gap once it is filled. Returns whether the delta came from the peer that this node pulled the gap from.
   */
  #closeGap(
    view: OverlayView,
    { origin, seq }: Dot,
    from: NodeId | undefined,
    cause: 'local' | 'push' | 'catch-up',
  ): boolean {
    const gap = view.gaps.get(origin)
    if (gap === undefined) return false
    const pulled = gap.pulledFrom !== undefined && gap.pulledFrom === from
    // Close the gap if all announced deltas have now arrived by push or pull. If they arrived by anti-entropy, keep the
    // gap until its deadline, to detect whether pushes have stopped reaching this node.
    if (seq >= gap.upTo && (cause !== 'catch-up' || pulled)) {
      view.gaps.delete(origin)
      // Sample the hop delay. Skip the sample if the pull was retried, because it is unknown which pull was answered
      // (Karn's algorithm).
      if (pulled && gap.pulls === 1) this.#measureHop((this.#now - gap.pulledMs) / 2)
      else if (gap.pulledFrom === undefined) this.#measureHop(this.#now - gap.announcedMs)
    }
    return pulled
  }

  #measureHop(hopMs: number): void {
    this.hopMs += (Math.max(1, Math.min(hopMs, this.#timing.maxGraftMs)) - this.hopMs) * smoothing
  }

  #tick(): void {
    let next = Infinity
    for (const view of this.#busy) {
      if (this.#now >= view.ihaveMs) this.#sendIHaves(view)
      next = Math.min(next, view.ihaveMs, this.#pull(view))
      if (view.pending.size === 0 && view.gaps.size === 0) this.#busy.delete(view)
    }
    this.wakeAt = next
  }

  #sendIHaves(view: OverlayView): void {
    const { space } = view
    view.ihaveMs = Infinity
    const listeners = view.linked & (view.mesh ? view.meshListeners : -1)
    for (let slot = 0; slot < view.nodes.length; slot++) {
      const bit = 1 << slot
      if ((listeners & bit) === 0) continue
      const dots: Dot[] = []
      for (const [origin, { seq, informed }] of view.pending) if ((informed & bit) === 0) dots.push({ origin, seq })
      if (dots.length > 0) this.#send(view.nodes[slot] as NodeId, { kind: 'ihave', space, dots })
    }
    view.pending.clear()
  }

  /**
   * Pulls the announced deltas that have not arrived in time, with one frame to each peer. Returns when the next pull
   * is due.
   */
  #pull(view: OverlayView): number {
    if (view.gaps.size === 0) return Infinity
    let next = Infinity
    const requests = new Map<NodeId, Dot[]>()
    for (const [origin, gap] of view.gaps) {
      if (this.#now >= gap.dueMs) {
        const source = this.#sourceOf(gap)
        const seq = this.#applied(view.space, origin)
        const isCaughtUp = seq >= gap.upTo
        // If deltas repeatedly arrive by anti-entropy but never by push, this node is cut off from the broadcast tree,
        // and grafts a link to rejoin it. Skip origins that were closed after a fork, which `seq` reports as Infinity,
        // because they get no more pushes.
        const isCutOff = isCaughtUp && seq < Infinity && view.tree(writerOf(origin)).missed()
        if (source === undefined || (isCaughtUp && !isCutOff) || this.#isFetching?.(view.space) === true) {
          view.gaps.delete(origin)
          continue
        }
        requests.getOrInsert(source, []).push({ origin, seq })
        const timeoutMs = Math.max(this.#timing.pullMs, 4 * this.hopMs) * 2 ** gap.pulls
        if (isCaughtUp) {
          view.gaps.delete(origin)
          continue
        }
        gap.pulls++
        gap.pulledFrom = source
        gap.pulledMs = this.#now
        gap.dueMs = this.#now + Math.ceil(timeoutMs)
      }
      next = Math.min(next, gap.dueMs)
    }
    for (const [source, after] of requests) {
      this.#send(source, { kind: 'pull', space: view.space, after, graft: true })
      const slot = view.slotOf.get(source)
      if (slot === undefined) continue
      // The pull also asks the peer to push future deltas. Reset the peer's duplicate count, so that old duplicates do
      // not cause this node to prune the link again at once.
      for (const { origin } of after) {
        view.existingTree(writerOf(origin))?.resetDuplicates(slot)
      }
    }
    return next
  }

  #sourceOf(gap: Gap): NodeId | undefined {
    if (gap.pulls >= this.#timing.pulls) return undefined
    const { sources } = gap
    for (let tries = 0; tries < sources.length; tries++) {
      const source = sources[(gap.pulls + tries) % sources.length] as NodeId
      if (this.#links.has(source)) return source
    }
    return undefined
  }

  #send(to: NodeId, frame: BroadcastFrame): void {
    this.#outputs.push({ kind: 'send', to, frame })
  }
}

/** Returns the node part of an origin. Trees are keyed by node, so they survive the node's restarts. */
function writerOf(origin: OriginId): NodeId {
  return origin.slice(0, 16) as string as NodeId
}
