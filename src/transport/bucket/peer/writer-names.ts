/**
 * Leases writer names to short-lived members. A space remembers every origin permanently, so members that live for
 * minutes reuse names: each continues the history of the previous one.
 *
 * Every log object that such a member creates declares its writer name, in the format of a membership update. `by` is
 * the member, `node` is the name, and the state `left` means that the name is free and that everything written under it
 * is in the log. Log order decides between two members that want the same name. A member reads the log to its end
 * before it writes, so it learns in time that its name was taken.
 *
 * See docs/internals/decisions/writer-names.md for the rationale.
 */
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import type { Prng } from '../../../base/prng.ts'
import { decodeDelta } from '../../../crdt/delta.ts'
import { originId, type OriginId } from '../../../crdt/dot.ts'
import { budget } from '../../../crdt/types/budget.ts'
import type { Frame, Members, MemberUpdate, NodeId, Run } from '../../../wire/frame.ts'

/** A member whose only storage is this bucket. */
export interface ShortLivedMember {
  readonly id: NodeId
  /** Its writer name, once it has acquired one. */
  name?: NodeId
  /** The member has stopped writing, so its name is released once all its deltas are stored. */
  isLeaving?: boolean
}

interface NameRules {
  /**
   * While there are fewer names than this, a new member creates a name instead of taking that of an unresponsive
   * member. Untuned.
   */
  readonly spareNames: number
  /** A member that has created no object for this long is considered unresponsive. */
  readonly silentMs: number
}

const nameRules: NameRules = { spareNames: 100, silentMs: 10 * 60_000 }

/** Returns the origin of a writer name. Each name has exactly one, so that its history can continue. */
export function originOfWriterName(name: NodeId): OriginId {
  return originId(name + name)
}

/** Reports whether any delta of the run writes to a budget. */
export function writesBudget({ origin, seq, bodies }: Run): boolean {
  return bodies.some((body, at) => decodeDelta(origin, seq + at, body).writes.some(({ type }) => type === budget.id))
}

export class WriterNames {
  /**
   * Whether the name may own budget rights. Such a name is reused only after an explicit release, because an
   * unresponsive member could still spend them.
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
    while (all.length > 0) frames.push({ kind: 'members', members: all.splice(0, limits.frameMembers), answer: false })
    return frames
  }

  /**
   * Throws `name_taken` if another member has taken over this one's name, which can happen after a long silence. This
   * stops the member before it writes under the name again.
   */
  check(): void {
    const by = this.#member?.name && this.holderOf(this.#member.name)
    if (by === undefined || by === this.#member?.id) return
    const message =
      'this member was silent for long, and another one writes under its name now. Writes that it had not stored are lost'
    throw new SkeinError('name_taken', message, { by })
  }

  /** Returns the member that writes under the name, if any. */
  holderOf(name: NodeId): NodeId | undefined {
    const last = this.#names.get(name)
    return last?.state === 'left' ? undefined : last?.by
  }

  /**
   * Chooses a name for a new member, or returns undefined if it should create one. `isUsable` reports whether the
   * member has everything that was written under a name.
   */
  choose(storeMs: number, random: Prng, isUsable: (name: NodeId) => boolean): NodeId | undefined {
    const names = [...this.#names.values()].filter(({ node }) => isUsable(node))
    const free = names.filter(({ state }) => state === 'left')
    const withRights = free.filter(({ version }) => version === 1)
    // Prefer names that carry budget rights. Choose at random, so that members that start together pick different
    // names.
    if (free.length > 0) return random.pick(withRights.length > 0 ? withRights : free).node
    const [first] = names.filter(({ version }) => version === 0).toSorted((a, b) => a.incarnation - b.incarnation)
    const isSilent = first !== undefined && storeMs - first.incarnation >= this.#rules.silentMs
    return this.#areScarce && isSilent ? first.node : undefined
  }

  get #areScarce(): boolean {
    return this.#names.size >= this.#rules.spareNames
  }

  /**
   * Reports whether the member must write an update: to release its name, or to renew it before others consider the
   * member dead.
   */
  isDue(storeMs: number): boolean {
    const last = this.#member?.name && this.#names.get(this.#member.name)
    if (last === undefined || last.state === 'left') return false
    const isAtRisk = this.#areScarce && storeMs - last.incarnation > this.#rules.silentMs / 2
    return this.#member?.isLeaving === true || isAtRisk
  }

  /**
   * Returns the frames that this member adds to its next object. `isLast` means that the object holds everything still
   * pending.
   */
  statement(storeMs: number, isLast: boolean, name: NodeId | undefined = this.#member?.name): readonly Frame[] {
    if (this.#member === undefined || name === undefined) return []
    const { id: by, isLeaving = false } = this.#member
    const version = this.hasBudgets || this.#names.get(name)?.version === 1 ? 1 : 0
    const state = isLast && isLeaving ? 'left' : 'alive'
    const own: MemberUpdate = { node: name, by, state, incarnation: storeMs, address: '', zone: '', version }
    return [{ kind: 'members', members: [own], answer: false }]
  }
}
