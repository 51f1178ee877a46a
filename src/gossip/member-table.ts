/**
 * The table of known members, and the order in which they are probed. It only holds state; the protocol is in
 * swim.ts.
 */
import type { Prng } from '../base/prng.ts'
import type { MemberInfo, MemberState, MemberUpdate, NodeId } from '../wire/frame-types.ts'
import { ringHash } from './neighbour-rings.ts'
import type { Suspicion } from './suspicion.ts'

/**
 * A member of the fleet. Its incarnation is -1 if it has connected to this node, but no membership update about it has
 * arrived yet.
 */
export interface Member extends Omit<MemberUpdate, 'by'> {
  /** When this node learned of the member's current state. */
  readonly sinceMs: number
}

/** The information about a member that has not advertised any yet. */
export const emptyMemberInfo: MemberInfo = {
  address: '',
  zone: '',
  name: '',
  problem: '',
  release: '',
  isDiskless: false,
}

const infoFields = [...Object.keys(emptyMemberInfo), 'host'] as (keyof MemberInfo)[]

/** Copies only the advertised fields of a member or an update. */
export function memberInfoOf({ address, host, zone, name, problem, release, isDiskless }: MemberInfo): MemberInfo {
  return { address, host, zone, name, problem, release, isDiskless }
}

export function hasSameInfo(a: MemberInfo, b: MemberInfo): boolean {
  return infoFields.every((field) => a[field] === b[field])
}

type Mutable<T> = { -readonly [Name in keyof T]: T[Name] }

/** A member, with this node's local bookkeeping for it. */
export interface KnownMember extends Mutable<Member> {
  suspicion: Suspicion | undefined
  /** When this node last sent its full member list to the member. */
  listSentMs: number
  /** When the member's last link opened, or its last membership frame arrived. */
  heardMs: number
  /** Whether this leaf counts as suspect or dead only because its host is gone. Such a verdict is told to no peer. */
  isOrphan: boolean
  isInProbeOrder: boolean
  /** Whether the member is no longer expected to return. It stays in the table only to outvote stale gossip. */
  isDropped: boolean
}

/** A member is active while it is alive or suspect. */
export function isActive({ state }: Member): boolean {
  return state === 'alive' || state === 'suspect'
}

/** A leaf is a node without an address. See leaves.ts. */
export function isLeaf({ address }: Pick<MemberInfo, 'address'>): boolean {
  return address === ''
}

export class MemberTable {
  readonly #random: Prng
  readonly #members = new Map<NodeId, KnownMember>()
  readonly #linked = new Set<KnownMember>()
  readonly suspects: Set<KnownMember> = new Set()
  /**
   * The members in the order in which they are probed. Members that died or left stay in the list until the next
   * shuffle.
   */
  #probeOrder: KnownMember[] = []
  #nextProbe = 0
  activeCount = 0
  /** How many of the active members have an address. */
  activeHosts = 0

  constructor(random: Prng) {
    this.#random = random
  }

  get size(): number {
    return this.#members.size
  }

  get(node: NodeId): KnownMember | undefined {
    return this.#members.get(node)
  }

  all(): MapIterator<KnownMember> {
    return this.#members.values()
  }

  active(): KnownMember[] {
    return this.#probeOrder.filter(isActive)
  }

  add(info: Omit<Member, 'state' | 'sinceMs'>, nowMs: number): KnownMember {
    const { node, incarnation } = info
    const member: KnownMember = {
      node,
      ...memberInfoOf(info),
      incarnation,
      state: 'alive',
      sinceMs: nowMs,
      suspicion: undefined,
      listSentMs: -Infinity,
      heardMs: -Infinity,
      isOrphan: false,
      isInProbeOrder: false,
      isDropped: false,
    }
    this.#members.set(node, member)
    this.#activate(member)
    return member
  }

  delete(member: KnownMember): void {
    this.#members.delete(member.node)
    this.#linked.delete(member)
  }

  setState(member: KnownMember, state: MemberState, nowMs: number): void {
    const wasActive = isActive(member)
    member.state = state
    member.sinceMs = nowMs
    if (state === 'alive' || state === 'left') member.isOrphan = false
    if (state === 'suspect') this.suspects.add(member)
    else {
      this.suspects.delete(member)
      member.suspicion = undefined
    }
    if (!wasActive && isActive(member)) this.#activate(member)
    if (wasActive && !isActive(member)) this.#count(member, -1)
  }

  describe(member: KnownMember, info: MemberInfo): void {
    if (isActive(member)) this.activeHosts += Number(isLeaf(member)) - Number(isLeaf(info))
    Object.assign(member, memberInfoOf(info))
  }

  #count(member: KnownMember, change: 1 | -1): void {
    this.activeCount += change
    if (!isLeaf(member)) this.activeHosts += change
  }

  link(member: KnownMember): void {
    this.#linked.add(member)
  }

  unlink(member: KnownMember): void {
    this.#linked.delete(member)
  }

  get linked(): ReadonlySet<KnownMember> {
    return this.#linked
  }

  /** Returns a hash of the records of the active members, and of `self`, that does not depend on their order. */
  digest(self: MemberUpdate): number {
    let sum = 0
    for (const member of [self, ...this.active()])
      sum += ringHash(member.node + infoFields.map((field) => member[field]).join(), member.incarnation)
    return sum >>> 0
  }

  /** Returns the next member to probe. Every watched member is probed once before any is probed twice. */
  nextToProbe(isWatched: (member: KnownMember) => boolean): KnownMember | undefined {
    for (let round = 0; round < 2; round++) {
      while (this.#nextProbe < this.#probeOrder.length) {
        const member = this.#probeOrder[this.#nextProbe++] as KnownMember
        if (isActive(member) && isWatched(member)) return member
      }
      this.#probeOrder = this.#probeOrder.filter((member) => (member.isInProbeOrder = isActive(member)))
      shuffle(this.#probeOrder, this.#random)
      this.#nextProbe = 0
    }
    return undefined
  }

  /** Makes the member the next probe target, unless it was already probed in this round. */
  probeSoon(member: KnownMember): void {
    const at = this.#probeOrder.indexOf(member, this.#nextProbe)
    if (!isActive(member) || at < 0) return
    const first = this.#probeOrder[this.#nextProbe] as KnownMember
    this.#probeOrder[this.#nextProbe] = member
    this.#probeOrder[at] = first
  }

  /** Samples up to `count` active hosts that the predicate accepts. Those without a link are taken last. */
  pick(count: number, accepts: (member: KnownMember) => boolean = isActive): KnownMember[] {
    const linked = this.#sample(count, [...this.#linked].filter(accepts))
    if (linked.length === count) return linked
    const others = this.#probeOrder.filter((member) => !this.#linked.has(member) && accepts(member))
    return [...linked, ...this.#sample(count - linked.length, others)]
  }

  /** Samples up to `count` active hosts that have a link. */
  pickLinked(count: number): KnownMember[] {
    return this.#sample(count, [...this.#linked])
  }

  /**
   * Chooses a member to evict from the full table, to make room for a new member. The first choice is the member that
   * died or left earliest.
   *
   * If all members are active, the choice is the newest member that has no link to this node, provided that the new
   * member has a link (`isNewLinked`). Linked members are preferred because a link proves that a member exists, whereas
   * a faulty peer may report thousands of invented members.
   */
  evictable(isNewLinked: boolean): KnownMember | undefined {
    let oldestDead: KnownMember | undefined
    let newestActive: KnownMember | undefined
    for (const member of this.#members.values()) {
      if (isActive(member)) {
        if (!this.#linked.has(member) && member.sinceMs >= (newestActive?.sinceMs ?? 0)) newestActive = member
      } else if (oldestDead === undefined || member.sinceMs < oldestDead.sinceMs) oldestDead = member
    }
    return oldestDead ?? (isNewLinked ? newestActive : undefined)
  }

  /** Inserts the member at a random position among those not yet probed in this round. */
  #activate(member: KnownMember): void {
    this.#count(member, 1)
    member.isDropped = false
    if (member.isInProbeOrder) return
    member.isInProbeOrder = true
    const at = this.#nextProbe + this.#random.below(this.#probeOrder.length - this.#nextProbe + 1)
    this.#probeOrder.push(member)
    const last = this.#probeOrder.length - 1
    this.#probeOrder[last] = this.#probeOrder[Math.min(at, last)] as KnownMember
    this.#probeOrder[Math.min(at, last)] = member
  }

  #sample(count: number, from: readonly KnownMember[]): KnownMember[] {
    const candidates = from.filter((member) => isActive(member) && !isLeaf(member))
    const size = Math.min(count, candidates.length)
    for (let at = 0; at < size; at++) swap(candidates, at, at + this.#random.below(candidates.length - at))
    candidates.length = size
    return candidates
  }
}

function shuffle<T>(items: T[], random: Prng): void {
  for (let at = items.length - 1; at > 0; at--) swap(items, at, random.below(at + 1))
}

function swap<T>(items: T[], i: number, j: number): void {
  const item = items[i] as T
  items[i] = items[j] as T
  items[j] = item
}
