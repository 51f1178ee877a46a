/**
 * Stores the leases of writer names (see src/crdt/writer-names.ts) in a bucket's log, for members that have no other
 * storage and no links. Such a member uses its name as its node id. All its writes pass through the bucket, so its
 * lease is always revocable.
 *
 * Every log object that such a member creates declares its writer name, in the format of a membership update. `by` is
 * the member and `node` is the name. The state `left` means that the name is free and that everything written under it
 * is in the log. `incarnation` is the time of the object, and `version` is 1 if the name may hold budget rights.
 *
 * If two members want the same name, the order of their objects in the log decides. A member always reads the log to
 * its end before it writes, so it notices that its name was taken before it writes under that name again.
 *
 * See docs/internals/decisions/writer-names.md for the rationale.
 */
import { limits } from '../../../base/limits.ts'
import { decodeDelta } from '../../../crdt/delta.ts'
import { LeaseTable, nameSilenceMs, nameTaken, type Lease } from '../../../crdt/writer-names.ts'
import { budget } from '../../../crdt/types/budget.ts'
import type { Frame, Members, MemberUpdate, NodeId, Run } from '../../../wire/frame-types.ts'

/** A member whose only storage is this bucket. */
export interface ShortLivedMember {
  readonly id: NodeId
  /** The leased node id under which the member writes (its writer name), once it has acquired one. */
  name?: NodeId
  /** Set when the member closes. It then releases its writer name with its last log object. */
  isLeaving?: boolean
}

interface NameRules {
  /**
   * The number of writer names from which names are considered scarce. Below it, a new member that finds no free name
   * creates a new name. From this number on, it may take over the name of an unresponsive member. Untuned.
   */
  readonly spareNames: number
  /** A member that has created no object for this long is considered unresponsive. */
  readonly silentMs: number
}

const nameRules: NameRules = { spareNames: 100, silentMs: nameSilenceMs }

/** Reports whether any delta of the run writes to a budget. */
export function writesBudget({ origin, seq, bodies }: Run): boolean {
  return bodies.some((body, at) => decodeDelta(origin, seq + at, body).writes.some(({ type }) => type === budget.id))
}

interface BucketLease extends Lease {
  readonly name: NodeId
  readonly holder: NodeId
  /** The lease as it is stored in the log. */
  readonly update: MemberUpdate
}

export class BucketLeases {
  /**
   * Whether this member may hold budget rights under its writer name (its leased node id). Such a name is reused only
   * after its holder has released it explicitly. It is never taken from an unresponsive holder, because that holder
   * could still spend the rights.
   */
  hasBudgets = false
  readonly #member: ShortLivedMember | undefined
  readonly #rules: NameRules
  readonly #leases = new LeaseTable<BucketLease>()

  constructor(member: ShortLivedMember | undefined, rules: NameRules = nameRules) {
    this.#member = member
    this.#rules = rules
  }

  /** Applies the name updates of one log object. Call it for each object, in log order. */
  read({ members }: Members): void {
    for (const update of members) {
      this.#leases.record({
        name: update.node,
        holder: update.by,
        state: update.state === 'left' ? 'released' : 'revocable',
        expiresMs: update.incarnation + this.#rules.silentMs,
        hasRights: update.version === 1,
        update,
      })
    }
  }

  /** The current state of all names, as frames for a snapshot. */
  get frames(): readonly Frame[] {
    const all = this.#leases.all.map(({ update }) => update)
    const frames: Members[] = []
    while (all.length > 0)
      frames.push({ kind: 'members', members: all.splice(0, limits.frameMembers), wantsReply: false })
    return frames
  }

  /**
   * Throws `name_taken` if another member has taken over this member's writer name, which can happen after a long
   * silence. The error stops this member before it writes under the name again, even if the other member has released
   * the name since.
   */
  check(): void {
    const by = this.#member?.name && this.holderOf(this.#member.name)
    if (by === undefined || by === this.#member?.id) return
    throw nameTaken({ by })
  }

  /** Returns the member that leased the name last, if any. */
  holderOf(name: NodeId): NodeId | undefined {
    return this.#leases.get(name)?.holder
  }

  /**
   * Chooses an existing writer name for a new member to reuse, or returns undefined if the member should create a new
   * name. `isUsable` reports whether the member replicates everything that was written under a name.
   */
  choose(storeMs: number, isUsable: (name: NodeId) => boolean): NodeId | undefined {
    return this.#leases.choose(({ name }) => isUsable(name), this.#areScarce ? storeMs : undefined)?.name
  }

  get #areScarce(): boolean {
    return this.#leases.size >= this.#rules.spareNames
  }

  /**
   * Reports whether this member must write a log object even if it has no deltas. It must do so to release its writer
   * name when it leaves, or to renew its lease on the name before another member takes the name over.
   */
  isDue(storeMs: number): boolean {
    const last = this.#member?.name && this.#leases.get(this.#member.name)
    if (last === undefined || last.state === 'released') return false
    const isAtRisk = this.#areScarce && last.expiresMs - storeMs < this.#rules.silentMs / 2
    return this.#member?.isLeaving === true || isAtRisk
  }

  /**
   * Returns the frames that claim, renew or release this member's writer name in its next log object. `isLast` means
   * that the object holds all pending deltas, so a leaving member may release the name.
   */
  statement(storeMs: number, isLast: boolean, name: NodeId | undefined = this.#member?.name): readonly Frame[] {
    if (this.#member === undefined || name === undefined) return []
    const { id: by, isLeaving = false } = this.#member
    const version = this.hasBudgets || this.#leases.get(name)?.hasRights === true ? 1 : 0
    const state = isLast && isLeaving ? 'left' : 'alive'
    const own: MemberUpdate = { node: name, by, state, incarnation: storeMs, address: '', zone: '', version }
    return [{ kind: 'members', members: [own], wantsReply: false }]
  }
}
