/**
 * One node's view of a space's broadcast overlay: its neighbours, the deltas that they have, a tree per writer, and
 * gaps. It only holds state; the protocol is in broadcast.ts.
 */
import { limits } from '../base/limits.ts'
import type { NodeId, OriginId, SpaceId } from '../wire/frame.ts'
import { slots, BroadcastTree } from './tree.ts'

/** The key of the tree that writers share once the number of trees has reached its limit. */
const shared = '' as NodeId

interface PendingIHave {
  seq: number
  /** One bit for each neighbour that has the delta, because it sent the delta or received it from this node. */
  informed: number
}

export interface Gap {
  upTo: number
  readonly sources: NodeId[]
  readonly noticedMs: number
  dueMs: number
  pulls: number
  pulledFrom: NodeId | undefined
  pulledMs: number
}

export class OverlayView {
  readonly space: SpaceId
  readonly #self: NodeId
  mesh = true
  readonly nodes: (NodeId | undefined)[] = []
  readonly slotOf: Map<NodeId, number> = new Map()
  /** One bit for each neighbour with a link. The number of the bit is the neighbour's slot, as in the fields below. */
  linked = 0
  /** One bit for each neighbour that this node chose. The other neighbours chose this node. */
  chosen = 0
  /** One bit for each neighbour that asked for IHAVEs instead of pushes, for all writers. */
  noticeOnly = 0
  /** One bit for each neighbour that receives IHAVEs in a mesh. */
  meshListeners = 0
  /** One bit for each neighbour that cannot derive from the rings that it is one. An empty IHAVE informs it. */
  uninformed = 0
  readonly trees: Map<NodeId, BroadcastTree> = new Map()
  readonly pending: Map<OriginId, PendingIHave> = new Map()
  noticeMs: number = Infinity
  readonly gaps: Map<OriginId, Gap> = new Map()

  constructor(space: SpaceId, self: NodeId) {
    this.space = space
    this.#self = self
  }

  /** Returns the writer's tree, creating it if the limit allows and otherwise falling back to the shared tree. */
  tree(writer: NodeId): BroadcastTree {
    const existing = this.trees.get(writer)
    if (existing !== undefined) return existing
    if (this.trees.size >= limits.broadcastTrees && writer !== shared) return this.tree(shared)
    const tree = new BroadcastTree(writer === shared ? 'shared' : writer === this.#self ? 'own' : 'other')
    this.trees.set(writer, tree)
    return tree
  }

  /** The writer's own tree or the shared one, if it exists. */
  existingTree(writer: NodeId): BroadcastTree | undefined {
    return this.trees.get(writer) ?? this.trees.get(shared)
  }

  /** If the number of trees has reached its limit, deletes those of departed writers. */
  deleteDepartedWriters(isDeparted: (writer: NodeId) => boolean): void {
    if (this.trees.size < limits.broadcastTrees) return
    for (const writer of this.trees.keys()) if (writer !== shared && isDeparted(writer)) this.trees.delete(writer)
  }

  /** Switches between mesh and tree topology, discarding grafts and prunes, which applied only to the old one. */
  switchForm(): void {
    this.mesh = !this.mesh
    this.noticeOnly = 0
    for (const tree of this.trees.values()) tree.clear()
  }

  /** Returns the node's slot, assigning one if necessary, or undefined if all slots are taken. */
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
    this.noticeOnly &= keep
    this.meshListeners &= keep
    this.uninformed &= keep
    this.unlink(slot)
  }

  /** The link to the node in this slot is down. */
  unlink(slot: number): void {
    const keep = ~(1 << slot)
    this.linked &= keep
    for (const notice of this.pending.values()) notice.informed &= keep
    for (const tree of this.trees.values()) tree.resetSlot(slot)
  }

  /** Whether deltas of the tree's writer are pushed to the neighbour in this slot. `own`: this node is the writer. */
  pushes(tree: BroadcastTree, slot: number, own: boolean): boolean {
    return tree.pushes(slot, (this.noticeOnly & (1 << slot)) === 0 && (own || !this.mesh))
  }
}
