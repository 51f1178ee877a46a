/**
 * Who belongs to the fleet, as a replicated set of signed statements. This file does no I/O.
 *
 * A node is a member if a current join token has signed its key. That signature is its *voucher*. A new node makes its
 * own, because it has the token. A *rotation* replaces the token: its author makes a voucher with the new token for every
 * member that it keeps. No secret is ever sent, and an eviction is a rotation that leaves a node without a voucher.
 *
 * A node accepts a rotation only from an author that it takes for a member. An evicted node can therefore deceive a member
 * that has not heard of the eviction, but cannot reach the others through it. See docs/internals/decisions/admission.md.
 */
import { fromHex, toHex, utf8 } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { wireLimits } from '../../base/wire-limits.ts'
import { isSignedBy, nodeIdOf, type Identity } from '../../transport/transport-interface.ts'
import type { MemberKey, MemberKeysFrame, NodeId, PublicKey, Rotation, Voucher } from '../../wire/frame-types.ts'
import type { JoinToken } from './join-token.ts'

export type Statements = Pick<MemberKeysFrame, 'rotations' | 'members'>

export interface RotationRequest {
  readonly token: JoinToken
  /** It must be a member. */
  readonly author: Identity
  readonly agent: string
  readonly kept: readonly Pick<MemberKey, 'key' | 'isDiskless'>[]
  readonly evicted: readonly NodeId[]
}

export class MemberKeys {
  readonly #rotations = new Map<PublicKey, Rotation>()
  /** Each current token, with the nodes that it cannot admit, because its author did not know of their eviction. */
  #tokens = new Map<PublicKey, ReadonlySet<NodeId>>()
  /** The vouchers of the current tokens, by the key of their node. */
  readonly #members = new Map<PublicKey, MemberKey[]>()

  /** Trusts the state, which must be this node's own or that of a peer which it has verified. */
  constructor({ tokens, rotations, members }: Omit<MemberKeysFrame, 'kind'>) {
    for (const rotation of rotations) this.#rotations.set(rotation.token, rotation)
    this.#deriveTokens(tokens)
    for (const member of members) if (this.#tokens.has(member.token)) this.#put(member)
  }

  get tokens(): PublicKey[] {
    return [...this.#tokens.keys()]
  }

  get rotations(): Rotation[] {
    return [...this.#rotations.values()]
  }

  get generation(): number {
    return Math.max(0, ...this.rotations.map(({ generation }) => generation))
  }

  /** The vouchers of all members. */
  get members(): MemberKey[] {
    return [...this.#members.keys()].flatMap((key) => this.vouchersOf(key))
  }

  get frame(): MemberKeysFrame {
    return { kind: 'member-keys', tokens: this.tokens, rotations: this.rotations, members: this.members }
  }

  /** Whether further vouchers are ignored. */
  get isFull(): boolean {
    return this.#room <= 0
  }

  get #room(): number {
    return wireLimits.memberKeys - [...this.#members.values()].reduce((sum, { length }) => sum + length, 0)
  }

  vouchersOf(key: PublicKey): MemberKey[] {
    return this.#members.get(key)?.filter((voucher) => this.#admits(voucher)) ?? []
  }

  isMember(key: PublicKey): boolean {
    return this.vouchersOf(key).length > 0
  }

  /** Returns the rotation that has evicted a node, unless the node has been readmitted. */
  evictionOf(key: PublicKey): Rotation | undefined {
    const node = nodeOfKey(key)
    return this.isMember(key) ? undefined : this.rotations.findLast(({ evicted }) => evicted.includes(node))
  }

  /** Reports whether the token is, or recently was, a join token of this fleet. */
  knows(token: PublicKey): boolean {
    return this.#tokens.has(token) || this.#rotations.has(token) || this.#isReplaced(token)
  }

  /**
   * Reports whether a peer, whose rotations this node has merged, differs from it in a way that lag does not explain. One of
   * the two has then been deceived.
   */
  disagreesWith({ tokens, rotations }: Pick<MemberKeysFrame, 'tokens' | 'rotations'>): boolean {
    const isMisquoted = ({ token, evicted }: Rotation): boolean =>
      (this.#rotations.get(token)?.evicted ?? evicted).join() !== evicted.join()
    if (tokens.some((token) => !this.knows(token)) || rotations.some(isMisquoted)) return true
    const known = new Set([...tokens, ...rotations.flatMap(({ token, replaces }) => [token, ...replaces])])
    const isUpToDate = this.tokens.every((token) => known.has(token))
    return isUpToDate && tokens.toSorted().join() !== this.tokens.toSorted().join()
  }

  forget(key: PublicKey): void {
    this.#members.delete(key)
  }

  /**
   * Adds the statements that are new and valid, and returns them. Once a signature is wrong, the rest is ignored, which
   * bounds the work that a stranger can cause.
   */
  merge({ rotations, members }: Statements): Statements {
    const accepted = this.#mergeRotations(rotations)
    const added: MemberKey[] = []
    let room = this.#room
    for (const member of members) {
      if (!this.#tokens.has(member.token)) continue
      const before = this.#members.get(member.key)?.find(({ token }) => token === member.token)
      if (before !== undefined) {
        if (member.isConfirmed && !before.isConfirmed) added.push(this.#put({ ...before, isConfirmed: true }))
      } else if (!isValidVoucher(member)) break
      else if (room-- > 0) added.push(this.#put(member))
    }
    return { rotations: accepted, members: added }
  }

  /** Returns the statements that replace all current tokens. It does not apply them. */
  rotation({ token, author, agent, kept, evicted }: RotationRequest): Statements {
    const [own] = this.vouchersOf(toHex(author.publicKey)) as [MemberKey]
    const fields = {
      token: token.publicKey,
      generation: this.generation + 1,
      replaces: this.tokens,
      evicted,
      agent,
      author: { token: own.token, key: own.key, signature: own.signature },
    }
    return {
      rotations: [{ ...fields, signature: author.sign(rotationStatement(fields)) }],
      members: kept.map(({ key, isDiskless }) => ({ ...vouch(token, key), isDiskless, isConfirmed: false })),
    }
  }

  #mergeRotations(rotations: readonly Rotation[]): Rotation[] {
    const unknown = rotations.filter(({ token }) => !this.#rotations.has(token))
    if (unknown.length === 0) return []
    // An author may have been a member before any of these rotations, or after one of them.
    const members = new Set(this.members.map(({ key }) => key))
    const trusted = new Map(this.#tokens)
    const accepted: Rotation[] = []
    for (const rotation of unknown.toSorted((a, b) => a.generation - b.generation)) {
      const { token, generation, replaces, author } = rotation
      const isByMember = members.has(author.key) || trusted.get(author.token)?.has(nodeOfKey(author.key)) === false
      if (!isByMember || this.#rotations.has(token) || !this.#hasRoomFor(rotation)) continue
      // The author may also have signed rotations of another history, before its state was deleted.
      if (![token, ...replaces].some((other) => this.knows(other))) continue
      if (!isValidVoucher(author) || !isSignedBy(fromHex(author.key), rotationStatement(rotation), rotation.signature))
        break
      this.#rotations.set(token, rotation)
      for (const old of this.rotations) {
        if (old.generation <= generation - limits.missedRotations) this.#rotations.delete(old.token)
      }
      if (!this.#isReplaced(token)) trusted.set(token, this.#barredFrom(token))
      accepted.push(rotation)
    }
    if (accepted.length > 0) this.#deriveTokens([...this.tokens, ...accepted.map(({ token }) => token)])
    return accepted
  }

  /** A rotation that is older than those that are kept must not return, because its token would seem to be current. */
  #hasRoomFor(rotation: Rotation): boolean {
    if (this.#rotations.size === 0) return true
    const { generation } = rotation
    const newest = this.generation
    const isRecent = generation > newest - limits.missedRotations && generation <= newest + 1
    return isRecent && fitInFrame([...this.rotations, rotation])
  }

  /**
   * A candidate is current unless a rotation has replaced it, or its author was evicted at the same time and knows it. A
   * token that has ended must never be a candidate again, because the rotation that ended it may be forgotten first.
   */
  #deriveTokens(candidates: readonly PublicKey[]): void {
    this.#tokens = new Map(this.#rotations.size === 0 ? [[candidates[0] ?? '', new Set()]] : [])
    for (const { token, author } of this.rotations) {
      if (!candidates.includes(token) || this.#isReplaced(token)) continue
      const barred = this.#barredFrom(token)
      if (!barred.has(nodeOfKey(author.key))) this.#tokens.set(token, barred)
    }
    for (const [key, vouchers] of this.#members) {
      const valid = vouchers.filter(({ token }) => this.#tokens.has(token))
      if (valid.length > 0) this.#members.set(key, valid)
      else this.#members.delete(key)
    }
  }

  /** Returns the nodes that were evicted by rotations of which the author of this token did not know. */
  #barredFrom(token: PublicKey): ReadonlySet<NodeId> {
    const lineage = new Set([token])
    for (const known of lineage) for (const earlier of this.#rotations.get(known)?.replaces ?? []) lineage.add(earlier)
    return new Set(this.rotations.flatMap((other) => (lineage.has(other.token) ? [] : other.evicted)))
  }

  #isReplaced(token: PublicKey): boolean {
    return this.rotations.some(({ replaces }) => replaces.includes(token))
  }

  #admits({ token, key }: Voucher): boolean {
    const barred = this.#tokens.get(token)
    return barred !== undefined && (barred.size === 0 || !barred.has(nodeOfKey(key)))
  }

  #put(member: MemberKey): MemberKey {
    const others = this.#members.get(member.key)?.filter(({ token }) => token !== member.token) ?? []
    this.#members.set(member.key, [...others, member])
    return member
  }
}

/** The lists of all rotations together must leave room in the exchange that admits a peer. */
const maxListedBytes = limits.admissionBytes / 4

export function fitInFrame(rotations: readonly Rotation[]): boolean {
  const listedBytes = rotations.reduce(
    (sum, { replaces, evicted }) => sum + 32 * replaces.length + 8 * evicted.length,
    0,
  )
  return rotations.length <= wireLimits.rotations && listedBytes <= maxListedBytes
}

export function nodeOfKey(key: PublicKey): NodeId {
  return nodeIdOf(fromHex(key)) as NodeId
}

export function vouch(token: JoinToken, key: PublicKey): Voucher {
  return { token: token.publicKey, key, signature: token.sign(voucherStatement(key)) }
}

export function isValidVoucher({ token, key, signature }: Voucher): boolean {
  return isSignedBy(fromHex(token), voucherStatement(key), signature)
}

function voucherStatement(key: PublicKey): Uint8Array {
  return utf8(`skein voucher ${key}`)
}

export function rotationStatement({
  token,
  generation,
  replaces,
  evicted,
  agent,
}: Omit<Rotation, 'signature'>): Uint8Array {
  return utf8(`skein rotation ${token} ${generation} ${replaces.join()} ${evicted.join()} ${agent}`)
}
