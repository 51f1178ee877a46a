/**
 * The one rule by which every transport admits a peer whose key it has authenticated, and this node's copy of the keys
 * of the members. The copy is in a file of its own in the data directory, not in the store, which backups copy.
 *
 * Both ends send three messages, each after the previous one of the peer:
 * 1. its current tokens, and its own vouchers;
 * 2. its rotations and digests of the hosts' keys, unless the peer is a stranger;
 * 3. its verdict: why it refuses the peer, or nothing.
 *
 * So a member that was offline learns of evictions before a link carries data, and an evicted node learns of its own.
 * The keys whose digests differ follow on the link.
 */
import { createHash } from 'node:crypto'
import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { toHex, utf8 } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { oneLine } from '../../base/text/format.ts'
import { wireLimits } from '../../base/wire-limits.ts'
import type { AdmissionExchange, Identity, LinkAdmission } from '../../transport/transport-interface.ts'
import { decodePacket, encodePacket } from '../../wire/codec.ts'
import { compressedCode } from '../../wire/compression.ts'
import type { MemberKey, MemberKeysFrame, NodeId, PublicKey } from '../../wire/frame-types.ts'
import { parseJoinToken, type JoinToken } from './join-token.ts'
import {
  fitInFrame,
  isValidVoucher,
  MemberKeys,
  nodeOfKey,
  vouch,
  voucherText,
  type RotationRequest,
  type Statements,
} from './member-keys.ts'
import { replaceSecretFile } from './secret-file.ts'

const fileName = 'member-keys'
/** The keys in the second message, which must fit into `limits.admissionBytes`. The rest follows on the link. */
const maxOfferedKeys = 200
const maxVerdictLength = 400
/** The hosts' vouchers are compared in this many buckets. Among 256 hosts, one that differs costs about 1 kB. */
const bucketCount = 32
const digestBytes = 8

const howToRejoin =
  'start it with the current token, which `skein join-token export` writes on the node that replaced it'

interface News extends Statements {
  /** Whether the node has replaced its state with that of a peer. */
  readonly isAdopted?: boolean
}

export class Admission implements LinkAdmission {
  readonly identity: Identity
  /** The token in the node's configuration. */
  readonly configured: JoinToken
  /** Called after each change. It may take the changes with `takeNews`. */
  onChange: () => void = () => undefined
  /** The keys of departed members are not offered, because a node that has forgotten one would learn it again. */
  hasDeparted: (member: MemberKey) => boolean = () => false
  /** Whether the node has yet to join a fleet for the first time. */
  isNew: () => boolean = () => false
  readonly #self: PublicKey
  readonly #dir: string | undefined
  readonly #ownVoucher: MemberKey
  #keys: MemberKeys
  /** The token of the last rotation that this node made. */
  #created: JoinToken | undefined
  /** Whether the configured token has been a token of this fleet. That outlasts the rotation which replaced it. */
  #wasConfiguredKnown = false
  #news: News[] = []
  /** The present and former members with which the last exchange ended in a refusal, and its reason. */
  readonly #refusals = new Map<NodeId, string>()
  /** What each member offered in its last exchange: its digests, if it sent any, and its tokens. */
  readonly #offers = new Map<PublicKey, { readonly digests: Uint8Array | undefined; readonly tokens: string }>()

  /** A node without `dir` keeps its state in memory. */
  constructor(configured: JoinToken, identity: Identity, dir?: string) {
    this.identity = identity
    this.configured = configured
    this.#self = toHex(identity.publicKey)
    this.#dir = dir
    const isDiskless = dir === undefined
    this.#ownVoucher = { ...vouch(configured, this.#self), isDiskless, isConfirmed: true }
    this.#keys = new MemberKeys({ tokens: [configured.publicKey], rotations: [], members: [this.#ownVoucher] })
  }

  get keys(): MemberKeys {
    return this.#keys
  }

  /** A token that admits new nodes, if this node has one. */
  get currentToken(): JoinToken | undefined {
    const tokens = this.#keys.admittingTokens
    return [this.#created, this.configured].find((token) => token !== undefined && tokens.includes(token.publicKey))
  }

  /** `foreign`: the fleet has never had the token, for example because the rotation to it is still to come. */
  get configuredState(): 'current' | 'replaced' | 'foreign' {
    const token = this.configured.publicKey
    if (this.#keys.tokens.includes(token)) return 'current'
    return this.#wasConfiguredKnown || this.#keys.knows(token) ? 'replaced' : 'foreign'
  }

  /** Why this node is not a member, if it is not. */
  get exclusion(): { readonly isEvicted: boolean; readonly reason: string } | undefined {
    if (this.#keys.isMember(this.#self)) return undefined
    return { isEvicted: this.#keys.evictionOf(this.#self) !== undefined, reason: this.#describeOutsider(this.#self) }
  }

  isMember(key: Uint8Array): boolean {
    return this.#keys.isMember(toHex(key))
  }

  /** Returns the reason why this node must have no link with a peer, if there is one. `theirs` must have been received. */
  refusalOf(peer: PublicKey, theirs?: MemberKeysFrame): string | undefined {
    const keys = this.#keys
    if (!keys.isMember(this.#self)) return this.#describeOutsider(this.#self)
    if (theirs !== undefined && keys.disagreesWith(theirs) && keys.evictionOf(peer) === undefined) {
      const remedy = `stop the one that the other members refuse, delete its file ${fileName}, and ${howToRejoin}`
      return `${this.#nameBoth(peer)} disagree about the rotations of the join token. If that persists, ${remedy}`
    }
    return keys.isMember(peer) ? undefined : this.#describeOutsider(peer)
  }

  #nameBoth(peer: PublicKey): string {
    return `${nodeOfKey(peer)} and ${nodeOfKey(this.#self)}`
  }

  #describeOutsider(key: PublicKey): string {
    const node = nodeOfKey(key)
    const eviction = this.#keys.evictionOf(key)
    if (eviction === undefined) return `the join token of ${node} has been replaced: ${howToRejoin}`
    return `${node} was evicted from its fleet by ${eviction.agent} on node ${nodeOfKey(eviction.author.key)}`
  }

  /** Returns why the last exchange with a node failed, if either end refused the other. */
  lastRefusalOf(node: NodeId): string | undefined {
    return this.#refusals.get(node)
  }

  *exchange(peerKey: Uint8Array): AdmissionExchange {
    const peer = toHex(peerKey)
    const refusal = yield* this.#exchange(peer)
    const node = nodeOfKey(peer)
    this.#refusals.delete(node)
    if (refusal !== undefined && this.#keys.hasKey(peer) && this.#refusals.size < wireLimits.memberKeys)
      this.#refusals.set(node, refusal)
    return refusal
  }

  *#exchange(peer: PublicKey): AdmissionExchange {
    const own = this.#keys.vouchersOf(this.#self).filter(({ token }) => token !== this.configured.publicKey)
    const introduction = parseFrame(yield this.#encode({ rotations: [], members: [this.#ownVoucher, ...own] }))
    if (introduction === undefined) return 'the peer sent an invalid introduction'
    const theirVouchers = introduction.members.filter(({ key }) => key === peer)
    const known = theirVouchers.find(({ token }) => this.#keys.knows(token))
    const isStranger = !this.#keys.isMember(peer) && (known === undefined || !isValidVoucher(known))
    const offer = parseFrame(
      yield this.#encode(isStranger ? { rotations: [], members: [] } : this.#offerFor(peer, introduction)),
    )
    if (offer === undefined) return 'the peer sent invalid keys'
    this.receive(peer, { ...offer, members: [...theirVouchers, ...offer.members] })
    let refusal = this.refusalOf(peer, offer)
    if (refusal === undefined) this.#remember(peer, offer)
    if (refusal !== undefined && isStranger && !this.#keys.isMember(peer))
      refusal = `${this.#nameBoth(peer)} have different join tokens`
    const verdict = yield utf8(refusal ?? '')
    // A new node that has rotated while it ran alone takes the fleet for stale, and would advise to restart its members.
    const isAhead = this.isNew() && !isStranger && this.#created !== undefined
    if ((refusal !== undefined && !isAhead) || verdict.length === 0) return refusal ?? this.refusalOf(peer)
    return oneLine(new TextDecoder().decode(verdict.subarray(0, maxVerdictLength)))
  }

  /**
   * A new peer, or one with other tokens, may learn of a rotation here. It needs the vouchers to judge the rotation, to
   * keep its links, and to pass the rotation on to a host that has missed it.
   */
  #offerFor(peer: PublicKey, introduction: MemberKeysFrame): Omit<MemberKeysFrame, 'kind' | 'tokens'> {
    const keys = this.#keys
    const hosts = this.#otherHosts(peer)
    const mayLearn = tokensText(introduction) !== tokensText(keys) || (keys.generation > 0 && !keys.isMember(peer))
    const members = [...keys.vouchersOf(peer), ...(mayLearn ? hosts : [])]
    return { rotations: keys.rotations, members: members.slice(0, maxOfferedKeys), digests: this.#digestsOf(hosts) }
  }

  /** Returns the vouchers that the two ends of a link compare. Their own would differ whenever one of them is new. */
  #otherHosts(peer: PublicKey): MemberKey[] {
    return this.#keys.members.filter(
      (member) => !member.isDiskless && member.key !== peer && member.key !== this.#self && !this.hasDeparted(member),
    )
  }

  /** Each digest covers the rotations too, because a node that adopts those of its peer discards its vouchers. */
  #digestsOf(hosts: readonly MemberKey[]): Buffer {
    const rotations = this.#keys.rotations.map(({ token }) => token)
    const buckets = Array.from({ length: bucketCount }, () => [...rotations])
    for (const host of hosts) buckets[bucketOf(host.key)]?.push(voucherText(host))
    return Buffer.from(
      buckets.map((lines) => checksumOf(lines.sort().join()).slice(0, 2 * digestBytes)).join(''),
      'hex',
    )
  }

  #remember(peer: PublicKey, offer: MemberKeysFrame): void {
    for (const key of this.#offers.keys()) if (!this.#keys.hasKey(key)) this.#offers.delete(key)
    const digests = offer.digests && Uint8Array.from(offer.digests.subarray(0, bucketCount * digestBytes))
    this.#offers.set(peer, { digests, tokens: tokensText(offer) })
  }

  hasMet(peer: PublicKey): boolean {
    return this.#offers.has(peer)
  }

  /** Reports whether a peer has offered digests. One that has not sends all keys unasked, and expects the same. */
  comparesKeys(peer: PublicKey): boolean {
    return this.#offers.get(peer)?.digests !== undefined
  }

  /** Returns the vouchers that a peer may lack, judging by its last exchange with this node. */
  missingOn(peer: PublicKey): MemberKey[] {
    const keys = this.#keys
    const { digests: theirs, tokens } = this.#offers.get(peer) ?? {}
    if (theirs === undefined) return keys.members.filter((member) => !this.hasDeparted(member))
    // The peer has missed a rotation, which may have vouchers for diskless members that are linked only to the peer.
    if (tokens !== tokensText(keys))
      return keys.members.filter((member) => member.isDiskless || !this.hasDeparted(member))
    const hosts = this.#otherHosts(peer)
    const ours = this.#digestsOf(hosts)
    const differs = ({ key }: MemberKey): boolean => {
      const at = bucketOf(key) * digestBytes
      return !ours.subarray(at, at + digestBytes).equals(theirs.subarray(at, at + digestBytes))
    }
    return [...keys.vouchersOf(this.#self), ...keys.vouchersOf(peer), ...hosts.filter(differs)]
  }

  #encode(statements: Statements): Uint8Array {
    return encodePacket([{ ...statements, kind: 'member-keys', tokens: this.#keys.tokens }])
  }

  /** Merges what a peer has sent. */
  receive(peer: PublicKey, frame: MemberKeysFrame): void {
    const state = this.configuredState
    const lacksHistory = (): boolean => !this.#keys.rotations.some(({ token }) => token === this.configured.publicKey)
    this.#wasConfiguredKnown ||= state !== 'foreign'
    const before = this.#keys.members
    const isFromMember = this.#keys.isMember(peer)
    const obeyed = this.#wouldStrandFleet(frame, isFromMember) ? [] : frame.rotations
    const { rotations } = this.#keys.merge({ rotations: obeyed, members: [] }, isFromMember)
    // A node cannot verify the rotations that led to its configured token if it was not there at the time. It takes them
    // from a peer for which that token vouches.
    const isAdopted = state !== 'replaced' && lacksHistory() && this.#explainsConfigured(peer, frame)
    if (isAdopted) this.#keys = new MemberKeys({ ...frame, members: [] })
    const unknown = new Set(frame.members.map(({ key }) => key).filter((key) => !this.#keys.hasKey(key)))
    // The arrival of a diskless member is no news for the fleet. What a rotation does to it is.
    const isArrival = ({ key, isDiskless, isConfirmed }: MemberKey): boolean =>
      isDiskless && isConfirmed && key !== this.#self && unknown.has(key) && this.#keys.isMember(key)
    const added = this.#mergeVouchers(peer, frame, rotations.length > 0 ? before : undefined, isAdopted)
    const members = added.filter((member) => !isArrival(member))
    this.#changed({ rotations: isAdopted ? [] : rotations, members: [...members, ...this.#readmit()], isAdopted })
  }

  /**
   * Reports whether the new rotations of a frame leave out this node and most of its fleet's hosts without naming them.
   * Their author is then the outsider: it ran alone, or was away while the hosts were replaced.
   */
  #wouldStrandFleet({ rotations, members }: Statements, isFromMember: boolean): boolean {
    const keys = this.#keys
    const known = new Set(keys.rotations.map(({ token }) => token))
    if (this.isNew() || !keys.isMember(this.#self) || rotations.every(({ token }) => known.has(token))) return false
    const after = new MemberKeys(keys.frame)
    const own = [this.#ownVoucher, ...members.filter(({ key }) => key === this.#self)]
    after.merge({ rotations, members: own }, isFromMember)
    const leftOut = new Set(after.leftOut.map(({ key }) => key))
    if (!leftOut.has(this.#self)) return false
    after.merge({ rotations: [], members })
    const hosts = keys.members.filter((member) => !member.isDiskless && !this.hasDeparted(member))
    const unnamed = [...new Set([this.#self, ...hosts.map(({ key }) => key)])].filter((key) => leftOut.has(key))
    return 2 * unnamed.filter((key) => after.isMember(key)).length < unnamed.length
  }

  /** Vouches for the members of which the author of a rotation did not know, if this node has the token. */
  #readmit(): readonly MemberKey[] {
    const token = this.currentToken
    if (token === undefined) return []
    // A diskless member counts as departed until its news arrives, which may be later than its key.
    const members = this.#keys.readmissible
      .filter((member) => member.isDiskless || !this.hasDeparted(member))
      .map(({ key, isDiskless }) => ({ ...vouch(token, key), isDiskless, isConfirmed: false }))
    return this.#keys.merge({ rotations: [], members }).members
  }

  /**
   * Anyone can repeat a voucher, and its flags are not signed. So a peer that is not a member is believed only about this
   * node's vouchers, and those that come with a new rotation. `before` are the members before that rotation.
   * Only a member, or the peer whose state this node has adopted, can introduce a key with an exposed token.
   */
  #mergeVouchers(
    peer: PublicKey,
    frame: MemberKeysFrame,
    before: readonly MemberKey[] | undefined,
    isAdopted: boolean,
  ): MemberKey[] {
    const keys = this.#keys
    const merge = (members: readonly MemberKey[]): readonly MemberKey[] =>
      keys.merge({ rotations: [], members }).members
    const vouchersOf = (key: PublicKey): MemberKey[] => frame.members.filter((member) => member.key === key)
    const { isDiskless } = this.#ownVoucher
    const own = vouchersOf(this.#self).map((member) => ({ ...member, isDiskless, isConfirmed: false }))
    const added = [...merge([this.#ownVoucher, ...own])]
    const others = frame.members.filter(({ key }) => key !== this.#self)
    const exposed = isAdopted ? [] : keys.exposedTokens
    const isCredible = ({ token, key }: MemberKey): boolean => !exposed.includes(token) || keys.hasKey(key)
    if (!keys.disagreesWith(frame)) {
      added.push(...merge(vouchersOf(peer).filter(isCredible)))
      if (keys.isMember(peer)) return [...added, ...merge(others), ...keys.mergeLeftOut(others)]
    }
    if (before === undefined) return added
    const wasDiskless = new Map(before.map((member) => [member.key, member.isDiskless]))
    const unconfirmed = others
      .filter((member) => isCredible(member) && (!member.isDiskless || wasDiskless.has(member.key)))
      .map((member) => ({ ...member, isConfirmed: false, isDiskless: wasDiskless.get(member.key) === true }))
    return [...added, ...merge(unconfirmed)]
  }

  #explainsConfigured(peer: PublicKey, { tokens, rotations, members }: MemberKeysFrame): boolean {
    const { publicKey } = this.configured
    if (!tokens.includes(publicKey) || !rotations.some(({ token }) => token === publicKey)) return false
    const voucher = members.find(({ key, token }) => key === peer && token === publicKey)
    return voucher !== undefined && isValidVoucher(voucher) && fitInFrame(rotations)
  }

  /** Replaces the join token. Throws `file_failed`, and changes nothing, if the rotation cannot be stored. */
  rotate(request: Omit<RotationRequest, 'author'>): void {
    this.#wasConfiguredKnown ||= this.configuredState !== 'foreign'
    const keys = new MemberKeys(this.#keys.frame)
    const news = keys.merge(keys.rotation({ ...request, author: this.identity }))
    if (news.rotations.length === 0)
      throw new SkeinError('too_large', 'there have been too many recent rotations and evictions')
    // The caller has left these out on purpose.
    for (const { key } of keys.leftOut) if (this.#keys.isMember(key)) keys.forget(key)
    this.#write(keys, request.token)
    this.#keys = keys
    this.#created = request.token
    this.#changed(news)
  }

  #changed(news: News): void {
    if (news.rotations.length === 0 && news.members.length === 0) return
    this.#news.push(news)
    this.onChange()
  }

  /** Returns what this node has learned since the last call. */
  takeNews(): News {
    const news = this.#news.splice(0)
    return {
      rotations: news.flatMap(({ rotations }) => rotations),
      members: news.flatMap(({ members }) => members),
      isAdopted: news.some(({ isAdopted }) => isAdopted),
    }
  }

  /** Stores the state, and then confirms it. Throws `file_failed`. */
  save(): void {
    this.#write(this.#keys, this.#created)
    const members = this.#keys.vouchersOf(this.#self).map((member) => ({ ...member, isConfirmed: true }))
    this.#changed(this.#keys.merge({ rotations: [], members }))
  }

  /** Diskless members are not stored. Each shows its voucher again when it links. */
  #write(keys: MemberKeys, created: JoinToken | undefined): void {
    if (this.#dir === undefined) return
    const members = keys.frame.members
      .filter(({ isDiskless }) => !isDiskless)
      .map((member) => (member.key === this.#self ? { ...member, isConfirmed: true } : member))
    const state: StoredState = {
      frame: Buffer.from(encodePacket([{ ...keys.frame, members }])).toString('base64'),
      formerToken: this.configuredState !== 'foreign' ? this.configured.publicKey : undefined,
      createdToken: created !== undefined && keys.tokens.includes(created.publicKey) ? created.text : undefined,
    }
    const text = JSON.stringify(state)
    replaceSecretFile(join(this.#dir, fileName), `${text}\n${checksumOf(text)}\n`, this.#dir)
  }

  /**
   * Reads the stored state. A node that has joined a fleet stays a member, whichever token it is configured with now. One
   * that has not follows a corrected token.
   */
  async load(hasJoined: boolean): Promise<void> {
    if (this.#dir === undefined) return
    const path = join(this.#dir, fileName)
    // A crash may have left a partial file. No other process can be writing it, because this one holds the directory's
    // lock.
    await rm(`${path}.new`, { force: true })
    const content = await readFile(path, 'utf8').catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return undefined
      throw new SkeinError('file_failed', `${path} cannot be read`, {}, error)
    })
    if (content === undefined) return
    const [text = '', checksum] = content.split('\n')
    const state = checksum === checksumOf(text) ? (JSON.parse(text) as StoredState) : undefined
    const frame = state && parseFrame(Buffer.from(state.frame, 'base64'))
    if (state === undefined || frame === undefined) {
      throw new SkeinError('store_corrupt', `${path} is corrupt: delete it, and ${howToRejoin}`, { file: path })
    }
    const keys = new MemberKeys(frame)
    const wasKnown = state.formerToken === this.configured.publicKey
    if (!hasJoined && !wasKnown && !keys.knows(this.configured.publicKey)) return
    keys.merge({ rotations: [], members: [this.#ownVoucher] })
    this.#keys = keys
    this.#created = state.createdToken === undefined ? undefined : parseJoinToken(state.createdToken)
    this.#wasConfiguredKnown = wasKnown
  }
}

interface StoredState {
  /** A `member-keys` frame, in base64. */
  readonly frame: string
  /** The configured token, if it is or was a token of this fleet. */
  readonly formerToken: PublicKey | undefined
  readonly createdToken: string | undefined
}

function parseFrame(packet: Uint8Array): MemberKeysFrame | undefined {
  // With compression, a stranger could make this node decode many times `limits.admissionBytes`.
  if (packet[1] === compressedCode) return undefined
  const [frame] = decodePacket(packet).frames
  return frame?.kind === 'member-keys' ? frame : undefined
}

function bucketOf(key: PublicKey): number {
  return Number.parseInt(key.slice(0, 2), 16) % bucketCount
}

function tokensText({ tokens }: Pick<MemberKeysFrame, 'tokens'>): string {
  return tokens.toSorted().join()
}

function checksumOf(text: string): string {
  return createHash('sha256').update(text).digest('hex')
}
