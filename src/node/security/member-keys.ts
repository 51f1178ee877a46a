/**
 * Who belongs to the fleet, as a replicated set of signed statements. This file does no I/O.
 *
 * A node is a member if a current join token has signed its key. That signature is its *voucher*. A new node makes its
 * own, because it has the token. A *rotation* replaces the token: its author makes a voucher with the new token for every
 * member that it keeps. No secret is ever sent, and an eviction is a rotation that leaves a node without a voucher.
 *
 * A node accepts a rotation only from an author that it takes for a member. An evicted node can therefore deceive a member
 * that has not heard of the eviction, but cannot reach the others through it. See
 * docs/internals/decisions/security.md#admission.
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
  /** Caches `members`, which every handshake reads several times. */
  #admitted: readonly MemberKey[] | undefined
  /** The last voucher of each former member that a rotation has neither kept nor evicted. */
  readonly #leftOut = new Map<PublicKey, MemberKey>()

  /** Trusts the state, which must be this node's own or that of a peer which it has verified. */
  constructor({ tokens, rotations, members }: Omit<MemberKeysFrame, 'kind'>) {
    for (const rotation of rotations) this.#rotations.set(rotation.token, rotation)
    this.#deriveTokens(tokens)
    for (const member of members) {
      if (this.#tokens.has(member.token)) this.#put(member)
      else this.#putLeftOut(member)
    }
  }

  get tokens(): PublicKey[] {
    return [...this.#tokens.keys()]
  }

  /**
   * The current tokens that an evicted node may know, because they were made without knowledge of its eviction. Their
   * members stay, but they admit no new node. The next rotation replaces them.
   */
  get exposedTokens(): PublicKey[] {
    const { tokens } = this
    const history = this.#lineageOf(tokens)
    const evictions = this.rotations.filter(({ token, evicted }) => evicted.length > 0 && history.has(token))
    return tokens.filter((current) => {
      const lineage = this.#lineageOf([current])
      return evictions.some(({ token }) => !lineage.has(token))
    })
  }

  /** The current tokens that admit new nodes. */
  get admittingTokens(): PublicKey[] {
    const exposed = this.exposedTokens
    return this.tokens.filter((token) => !exposed.includes(token))
  }

  get rotations(): Rotation[] {
    return [...this.#rotations.values()]
  }

  get generation(): number {
    return Math.max(0, ...this.rotations.map(({ generation }) => generation))
  }

  /** The vouchers of all members. */
  get members(): readonly MemberKey[] {
    return (this.#admitted ??= [...this.#members.values()].flat().filter((voucher) => this.#admits(voucher)))
  }

  get leftOut(): MemberKey[] {
    return [...this.#leftOut.values()]
  }

  /**
   * Those of `leftOut` that may get a voucher again. After an eviction none may, because it cannot be told from another
   * identity of the evicted node.
   */
  get readmissible(): MemberKey[] {
    return this.leftOut.filter(({ token }) => this.knows(token) && this.#barredFrom(token).size === 0)
  }

  get frame(): MemberKeysFrame {
    const members = [...this.members, ...this.leftOut].slice(0, wireLimits.memberKeys)
    return { kind: 'member-keys', tokens: this.tokens, rotations: this.rotations, members }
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

  /** Reports whether the key has a voucher here, even one that no longer admits it. */
  hasKey(key: PublicKey): boolean {
    return this.#members.has(key) || this.#leftOut.has(key)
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
    this.#admitted = undefined
    this.#members.delete(key)
    this.#leftOut.delete(key)
  }

  /**
   * Adds the statements that are new and valid, and returns them. Once a signature is wrong, the rest is ignored, which
   * bounds the work that a stranger can cause. `isFromMember` is false if the sender is not known to be a member.
   */
  merge({ rotations, members }: Statements, isFromMember: boolean = true): Statements {
    const accepted = this.#mergeRotations(rotations, isFromMember)
    const added: MemberKey[] = []
    let room: number | undefined
    for (const member of members) {
      if (!this.#tokens.has(member.token)) continue
      const before = this.#members.get(member.key)?.find(({ token }) => token === member.token)
      if (before !== undefined) {
        if (member.isConfirmed && !before.isConfirmed) added.push(this.#put({ ...before, isConfirmed: true }))
      } else if (!isValidVoucher(member)) break
      else {
        room ??= this.#room
        if (room-- > 0) added.push(this.#put(member))
      }
    }
    return { rotations: accepted, members: added }
  }

  /**
   * Adds the unknown keys among the vouchers of tokens that have ended, and returns them. Whoever has such a token can
   * make more, so the sender must be a member.
   */
  mergeLeftOut(members: readonly MemberKey[]): MemberKey[] {
    const added: MemberKey[] = []
    for (const member of members) {
      if (this.hasKey(member.key) || this.#tokens.has(member.token) || !this.knows(member.token)) continue
      if (this.#leftOut.size >= wireLimits.memberKeys || !isValidVoucher(member)) break
      if (!this.#isEvicted(member)) added.push(this.#putLeftOut(member))
    }
    return added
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

  #mergeRotations(rotations: readonly Rotation[], isFromMember: boolean): Rotation[] {
    const unknown = rotations.filter(({ token }) => !this.#rotations.has(token))
    if (unknown.length === 0) return []
    // An author may have been a member before any of these rotations, or after one of them.
    const members = new Set(this.members.map(({ key }) => key))
    const trusted = new Map(this.#tokens)
    const accepted: Rotation[] = []
    for (const rotation of unknown.toSorted((a, b) => a.generation - b.generation)) {
      const { token, generation, replaces, author } = rotation
      const barred = trusted.get(author.token)
      // A node that a token bars may know that token, and make a new identity with it.
      const isVouchedFor = isFromMember ? barred?.has(nodeOfKey(author.key)) === false : barred?.size === 0
      const isByMember = members.has(author.key) || isVouchedFor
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
    this.#admitted = undefined
    this.#tokens = new Map(this.#rotations.size === 0 ? [[candidates[0] ?? '', new Set()]] : [])
    for (const { token, author } of this.rotations) {
      if (!candidates.includes(token) || this.#isReplaced(token)) continue
      const barred = this.#barredFrom(token)
      if (!barred.has(nodeOfKey(author.key))) this.#tokens.set(token, barred)
    }
    for (const [key, vouchers] of this.#members) {
      const valid = vouchers.filter(({ token }) => this.#tokens.has(token))
      if (valid.length > 0) this.#members.set(key, valid)
      else {
        this.#members.delete(key)
        this.#putLeftOut(vouchers.at(-1) as MemberKey)
      }
    }
    for (const member of this.#leftOut.values()) if (this.#isEvicted(member)) this.#leftOut.delete(member.key)
  }

  /** Returns the nodes that were evicted by rotations of which the author of this token did not know. */
  #barredFrom(token: PublicKey): ReadonlySet<NodeId> {
    const lineage = this.#lineageOf([token])
    return new Set(this.rotations.flatMap((other) => (lineage.has(other.token) ? [] : other.evicted)))
  }

  /** Returns these tokens, and those that they replace, directly or indirectly. */
  #lineageOf(tokens: readonly PublicKey[]): ReadonlySet<PublicKey> {
    const lineage = new Set(tokens)
    for (const known of lineage) for (const earlier of this.#rotations.get(known)?.replaces ?? []) lineage.add(earlier)
    return lineage
  }

  #isReplaced(token: PublicKey): boolean {
    return this.rotations.some(({ replaces }) => replaces.includes(token))
  }

  #admits({ token, key }: Voucher): boolean {
    const barred = this.#tokens.get(token)
    return barred !== undefined && (barred.size === 0 || !barred.has(nodeOfKey(key)))
  }

  #put(member: MemberKey): MemberKey {
    this.#admitted = undefined
    const others = this.#members.get(member.key)?.filter(({ token }) => token !== member.token) ?? []
    this.#members.set(member.key, [...others, member])
    this.#leftOut.delete(member.key)
    return member
  }

  #putLeftOut(member: MemberKey): MemberKey {
    if (!this.#members.has(member.key)) this.#leftOut.set(member.key, member)
    return member
  }

  /** Reports whether the node was evicted after it got this voucher. */
  #isEvicted({ token, key }: Voucher): boolean {
    const barred = this.#barredFrom(token)
    return barred.size > 0 && barred.has(nodeOfKey(key))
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

/** Identifies a voucher together with its confirmation. */
export function voucherText({ key, token, isConfirmed }: MemberKey): string {
  return `${key} ${token} ${Number(isConfirmed)}`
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
