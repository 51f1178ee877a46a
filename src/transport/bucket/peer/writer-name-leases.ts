/**
 * Lets short-lived members reuse the node ids of earlier members. A space remembers every origin permanently, so
 * members that live for minutes should not each add a new origin. Instead, such a member leases a node id from the
 * bucket, called a writer name, and continues the history of the name's previous holder.
 *
 * Every log object that such a member creates declares its writer name, in the format of a membership update. `by` is
 * the member and `node` is the name. The state `left` means that the name is free and that everything written under it
 * is in the log.
 *
 * If two members want the same name, the order of their objects in the log decides. A member always reads the log to
 * its end before it writes, so it notices that its name was taken before it writes under that name again.
 *
 * See docs/internals/decisions/writer-names.md for the rationale.
 */
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import type { Prng } from '../../../base/prng.ts'
import { decodeDelta } from '../../../crdt/delta.ts'
import { originId, type OriginId } from '../../../crdt/version-vector.ts'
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

const nameRules: NameRules = { spareNames: 100, silentMs: 10 * 60_000 }

/**
 * Returns the origin for a writer name, the node id that short-lived members lease. The epoch is fixed rather than
 * random, so that each holder of the name continues the same history.
 */
export function originOfWriterName(name: NodeId): OriginId {
  return originId(name + name)
}

/** Reports whether any delta of the run writes to a budget. */
export function writesBudget({ origin, seq, bodies }: Run): boolean {
  return bodies.some((body, at) => decodeDelta(origin, seq + at, body).writes.some(({ type }) => type === budget.id))
}

export class WriterNames {
  /**
   * Whether this member may hold budget rights under its writer name (its leased node id). Such a name is reused only
   * after its holder has released it explicitly. It is never taken from an unresponsive holder, because that holder
   * could still spend the rights.
   */
  hasBudgets = false
  readonly #member: ShortLivedMember | undefined
  readonly #rules: NameRules
  readonly #names = new Map<NodeId, MemberUpdate>()

  constructor(member: ShortLivedMember | undefined, rules: NameRules = nameRules) {
    this.#member = member
    this.#rules = rules
  }

  /** Applies the name updates of one log object. Call it for each object, in log order. */
  read({ members }: Members): void {
    for (const update of members) this.#names.set(update.node, update)
  }

  /** The current state of all names, as frames for a snapshot. */
  get frames(): readonly Frame[] {
    const all = [...this.#names.values()]
    const frames: Members[] = []
    while (all.length > 0)
      frames.push({ kind: 'members', members: all.splice(0, limits.frameMembers), wantsReply: false })
    return frames
  }

  /**
   * Throws `name_taken` if another member has taken over this member's writer name, which can happen after a long
   * silence. The error stops this member before it writes under the name again.
   */
  check(): void {
    const by = this.#member?.name && this.holderOf(this.#member.name)
    if (by === undefined || by === this.#member?.id) return
    const message =
      'this member was unresponsive for too long, and another member now writes under its name. Its writes that had not reached the bucket are lost'
    throw new SkeinError('name_taken', message, { by })
  }

  /** Returns the member that writes under the name, if any. */
  holderOf(name: NodeId): NodeId | undefined {
    const last = this.#names.get(name)
    return last?.state === 'left' ? undefined : last?.by
  }

  /**
   * Chooses an existing writer name for a new member to reuse, or returns undefined if the member should create a new
   * name. `isUsable` reports whether the member replicates everything that was written under a name.
   */
  choose(storeMs: number, random: Prng, isUsable: (name: NodeId) => boolean): NodeId | undefined {
    const names = [...this.#names.values()].filter(({ node }) => isUsable(node))
    const free = names.filter(({ state }) => state === 'left')
    const withRights = free.filter(({ version }) => version === 1)
    // Prefer a free name that holds budget rights, so that the rights are used. Choose at random, so that members that
    // start together pick different names.
    if (free.length > 0) return random.pick(withRights.length > 0 ? withRights : free).node
    const [first] = names.filter(({ version }) => version === 0).toSorted((a, b) => a.incarnation - b.incarnation)
    const isSilent = first !== undefined && storeMs - first.incarnation >= this.#rules.silentMs
    return this.#areScarce && isSilent ? first.node : undefined
  }

  get #areScarce(): boolean {
    return this.#names.size >= this.#rules.spareNames
  }

  /**
   * Reports whether this member must write a log object even if it has no deltas. It must do so to release its writer
   * name when it leaves, or to renew its lease on the name before another member takes the name over.
   */
  isDue(storeMs: number): boolean {
    const last = this.#member?.name && this.#names.get(this.#member.name)
    if (last === undefined || last.state === 'left') return false
    const isAtRisk = this.#areScarce && storeMs - last.incarnation > this.#rules.silentMs / 2
    return this.#member?.isLeaving === true || isAtRisk
  }

  /**
   * Returns the frames that claim, renew or release this member's writer name in its next log object. `isLast` means
   * that the object holds all pending deltas, so a leaving member may release the name.
   */
  statement(storeMs: number, isLast: boolean, name: NodeId | undefined = this.#member?.name): readonly Frame[] {
    if (this.#member === undefined || name === undefined) return []
    const { id: by, isLeaving = false } = this.#member
    const version = this.hasBudgets || this.#names.get(name)?.version === 1 ? 1 : 0
    const state = isLast && isLeaving ? 'left' : 'alive'
    const own: MemberUpdate = { node: name, by, state, incarnation: storeMs, address: '', zone: '', version }
    return [{ kind: 'members', members: [own], wantsReply: false }]
  }
}
