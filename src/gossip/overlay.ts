/**
 * The broadcast state that this node keeps for one space: its neighbours, which deltas they are known to have, one
 * broadcast tree per writer, and the announced deltas that this node still lacks (gaps). The protocol that uses this
 * state is in plumtree.ts.
 */
import type { NodeId, OriginId, SpaceId } from '../wire/frame-types.ts'
import { slots, BroadcastTree } from './broadcast-tree.ts'

/** Writers in a space that each get their own Plumtree broadcast tree. All further writers share one tree. */
export const maxBroadcastTrees = 256

/**
 * The key of the shared broadcast tree. Each writing node normally has its own tree, but once the number of trees
 * reaches its limit, all further writers use the shared tree.
 */
const shared = '' as NodeId

interface PendingIHave {
  seq: number
  /** One bit for each neighbour that has the delta, because it sent the delta or received it from this node. */
  informed: number
}

export interface Gap {
  upTo: number
  readonly sources: NodeId[]
  readonly announcedMs: number
  dueMs: number
  pulls: number
  pulledFrom: NodeId | undefined
  pulledMs: number
}

export class OverlayView {
  readonly space: SpaceId
  readonly #self: NodeId
  mesh = true
  /** The nodes to which this node wants links for the sake of this space. */
  desiredLinks: readonly NodeId[] = []
  readonly nodes: (NodeId | undefined)[] = []
  readonly slotOf: Map<NodeId, number> = new Map()
  /**
   * A bit set of the neighbours that have an open link. Here and in the fields below, bit n stands for the neighbour
   * `nodes[n]`. The index n is called the neighbour's slot.
   */
  linked = 0
  /**
   * One bit for each neighbour that this node selected itself. The remaining neighbours are nodes that selected this
   * node.
   */
  chosen = 0
  /** One bit for each neighbour that asked for IHAVEs instead of pushes, for all writers. */
  lazyOnly = 0
  /** One bit for each neighbour to which this node sends IHAVEs while the space uses the full mesh topology. */
  meshListeners = 0
  /**
   * One bit for each neighbour that must be told that this node selected it. A neighbour normally works that out from
   * the hash rings, but cannot if this node skipped unreachable members on a ring to reach it. This node tells such a
   * neighbour by sending an empty IHAVE.
   */
  uninformed = 0
  /**
   * The links between a host and a leaf on which the leaf has asked for no pushes, because another host relays this
   * space. A host lists the leaves here, and a leaf the hosts.
   */
  readonly muted: Set<NodeId> = new Set()
  readonly trees: Map<NodeId, BroadcastTree> = new Map()
  readonly pending: Map<OriginId, PendingIHave> = new Map()
  ihaveMs: number = Infinity
  readonly gaps: Map<OriginId, Gap> = new Map()

  constructor(space: SpaceId, self: NodeId) {
    this.space = space
    this.#self = self
  }

  /** Returns the writer's tree, creating it if the limit allows and otherwise falling back to the shared tree. */
  tree(writer: NodeId): BroadcastTree {
    const existing = this.trees.get(writer)
    if (existing !== undefined) return existing
    if (this.trees.size >= maxBroadcastTrees && writer !== shared) return this.tree(shared)
    const tree = new BroadcastTree(writer === shared ? 'shared' : writer === this.#self ? 'own' : 'other')
    this.trees.set(writer, tree)
    return tree
  }

  /** Returns the broadcast tree for the given writing node, or else the tree that writers share. Creates neither. */
  existingTree(writer: NodeId): BroadcastTree | undefined {
    return this.trees.get(writer) ?? this.trees.get(shared)
  }

  /** If the number of trees has reached its limit, deletes the trees of departed writers. */
  deleteDepartedWriters(isDeparted: (writer: NodeId) => boolean): void {
    if (this.trees.size < maxBroadcastTrees) return
    for (const writer of this.trees.keys()) if (writer !== shared && isDeparted(writer)) this.trees.delete(writer)
  }

  /**
   * Switches between the full mesh and the tree topology. Discards all grafts and prunes, because they applied only to
   * the previous topology.
   */
  switchForm(): void {
    this.mesh = !this.mesh
    this.lazyOnly = 0
    for (const tree of this.trees.values()) tree.clear()
  }

  /**
   * Returns the index (slot) of the given neighbour, assigning a free one if necessary. Returns undefined if all
   * indexes are taken.
   */
  assignSlot(node: NodeId): number | undefined {
    const existing = this.slotOf.get(node)
    if (existing !== undefined) return existing
    for (let slot = 0; slot < slots; slot++) {
      if (this.nodes[slot] !== undefined) continue
      this.nodes[slot] = node
      this.slotOf.set(node, slot)
      return slot
    }
    return undefined
  }

  freeSlot(slot: number): void {
    const node = this.nodes[slot]
    if (node === undefined) return
    this.slotOf.delete(node)
    this.nodes[slot] = undefined
    const keep = ~(1 << slot)
    this.chosen &= keep
    this.lazyOnly &= keep
    this.meshListeners &= keep
    this.uninformed &= keep
    this.unlink(slot)
  }

  /** Records that the link to the neighbour with index `slot` is down. */
  unlink(slot: number): void {
    const keep = ~(1 << slot)
    this.linked &= keep
    for (const ihave of this.pending.values()) ihave.informed &= keep
    for (const tree of this.trees.values()) tree.resetSlot(slot)
  }

  /**
   * Reports whether deltas that travel on the given broadcast tree are pushed to the neighbour with index `slot`. `own`
   * means that the local node wrote the deltas.
   */
  pushes(tree: BroadcastTree, slot: number, own: boolean): boolean {
    return tree.pushes(slot, (this.lazyOnly & (1 << slot)) === 0 && (own || !this.mesh))
  }
}
