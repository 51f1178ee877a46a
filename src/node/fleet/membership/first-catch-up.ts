/**
 * Tracks whether this node has joined its fleet, and which spaces it is fetching for the first time. Until then, a
 * missing entry may simply not have arrived, so the node must not report it as absent. See
 * docs/internals/decisions/fleet.md#joining.
 *
 * A node with seeds joins in two phases, neither of which has a time limit:
 * 1. Discovery: the node does not know which spaces exist. The phase ends when a member that has joined has announced
 *    its spaces, or when the node founds a fleet. It resumes if the node loses its links to all such members.
 * 2. Transfer: each discovered space is incomplete until this node has everything that its linked holders reported. If
 *    the hosts that had it are gone, the node waits until one returns, or all are retired.
 *
 * A node that has joined fetches further spaces as in phase 2. There, an incomplete space with no linked holder answers
 * from its local state, so that the node keeps working in a partition.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { CatchUpEstimate } from '../../../anti-entropy/catch-up-progress.ts'
import { asFields, asList, tryParseJson } from '../../../base/encoding/value.ts'
import { SkeinError } from '../../../base/errors.ts'
import type { RowReader } from '../../../base/row-interfaces.ts'
import { countText, durationText, listText, sizeText } from '../../../base/text/format.ts'
import { localKey } from '../../../replica/rows/row-keys.ts'
import type { Space } from '../../../replica/space.ts'
import type { Joining, NodeId } from '../../../wire/frame-types.ts'
import type { Driver } from '../../driver/driver.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { Peer } from '../../machine/links.ts'
import type { Peers } from './peer-status.ts'
import type { Fleet } from '../replication/replication-progress.ts'
import { matchesSpacePattern } from './space-patterns.ts'

export const firstCatchUpKey: Uint8Array = localKey('first-catch-up')
/**
 * How long a node waits for the members that do not answer a roll call, once another has. This allows for several
 * intercontinental round trips.
 */
export const rollCallTimeoutMs = 2_000
/** How long a starting node waits for a join that makes progress, before it serves requests. */
const startWaitMs = 2_500
/** How long an asynchronous read waits for the first catch-up before it fails. */
const readTimeoutMs = 10_000
/** The delay that `catching_up` asks clients to leave between attempts. */
const retryAfterMs = 100
const pollIntervalMs = 5
/** How often, and with how many dials at most, a joining node looks for further nodes behind a DNS name. */
const searchIntervalMs = 500
const maxSearchDials = 4
const maxNamedHolders = 3
/** A join that is smaller than this reports no progress. */
const minReportedBytes = 262_144

/** Why a node has not joined its fleet yet. */
interface JoinObstacle {
  readonly state: 'waiting' | 'refused' | 'catching-up'
  readonly reason: string
  readonly progress?: CatchUpEstimate
}

/** The part of a node's network configuration that joining depends on. */
interface JoinConfig {
  readonly transports: readonly unknown[]
  readonly spaces?: readonly string[]
  countNodesAt?(address: string): Promise<number>
}

interface CatchUpHost extends Pick<
  NodeCore,
  'id' | 'replica' | 'machine' | 'store' | 'isOpen' | 'hasSeeds' | 'now' | 'checkReadable'
> {
  readonly seeds: () => readonly string[]
  checkNotEvicted(): void
  /** Returns why the fleet does not admit this node, if the node knows that it does not. */
  refusal(): string | undefined
  readonly driver: Pick<Driver, 'feed' | 'lastConnectError'>
  readonly fleet: Pick<Fleet, 'discover' | 'fetch' | 'linkedHolders' | 'isBehindHost'>
  readonly peers: Pick<Peers, 'hasKnownHosts' | 'isMember' | 'nameOf'>
  persist(): void
}

export class FirstCatchUp {
  readonly #node: CatchUpHost
  readonly #network: JoinConfig
  /** The node's `spaces` setting. Undefined without a network, where the setting has no effect. */
  readonly #setting: readonly string[] | undefined
  /** The `spaces` setting with which this node last joined a fleet. Undefined if it never has. */
  #joinedWith: readonly string[] | undefined
  /** The names and patterns of the `spaces` setting for which this node has yet to join. */
  #unjoined: readonly string[] = []
  #hasCalledRoll = false
  #isFounder = false
  #isRejoining = false
  #isScheduled = false
  /** How many nodes each seed stands for. A seed is missing while its name does not resolve. */
  readonly #nodeCounts = new Map<string, number>()
  /** The seeds that the peers were last told of. */
  #announcedSeeds: readonly NodeId[] = []
  readonly #incomplete = new Set<Space>()
  #completedCount = 0
  /** The incomplete spaces for which a call of `Fleet.fetch` is running. */
  readonly #fetching = new Set<Space>()

  constructor(node: CatchUpHost, network: JoinConfig) {
    this.#node = node
    this.#network = network
    this.#setting = network.transports.length === 0 ? undefined : (network.spaces ?? ['*'])
  }

  /** Restores the state of the previous run. Call it after the replica has loaded, and before any link opens. */
  load(): void {
    const { store, replica, hasSeeds, peers } = this.#node
    const row = readState(store)
    const ids = new Set(asList(row['incomplete']))
    for (const space of replica.spaces) if (ids.has(space.id)) this.#incomplete.add(space)
    const joinedWith = Array.isArray(row['joinedWith']) ? asList(row['joinedWith']).map(String) : undefined
    this.#joinedWith = joinedWith
    this.#isRejoining = joinedWith !== undefined && this.#setting !== undefined
    // An interrupted join continues even if the node is started without its seeds.
    if (hasSeeds() || (joinedWith === undefined ? this.#incomplete.size > 0 : peers.hasKnownHosts))
      this.#unjoined = (this.#setting ?? []).filter((pattern) => joinedWith?.includes(pattern) !== true)
  }

  /** Begins to join. Waits briefly unless a seed has failed, so that the first requests rarely get `catching_up`. */
  async start(): Promise<void> {
    const spaces = this.#setting
    if (this.hasJoined) {
      // The node must join again for a pattern that is removed now and added later.
      if (spaces !== undefined && this.#joinedWith?.some((pattern) => !spaces.includes(pattern))) this.#joined()
      return
    }
    inBackground(this.#join())
    inBackground(this.#searchSeeds())
    const { links } = this.#node.machine
    const isProgressing = (): boolean => links.isDiallingSeeds || this.#seesFleet || this.#ownSeeds().length > 0
    await this.#pollUntil(() => this.hasJoined || !isProgressing(), startWaitMs)
  }

  /** False until a node with seeds has the data of its fleet for the first time. It then stays true across restarts. */
  get hasJoined(): boolean {
    return this.#unjoined.length === 0
  }

  /** Whether this node has yet to join a fleet for the first time. */
  get isNew(): boolean {
    return !this.hasJoined && this.#joinedWith === undefined
  }

  /** Whether this node had joined a fleet before it started. */
  get isRejoining(): boolean {
    return this.#isRejoining
  }

  /** Says why this node has not joined. Undefined once it has. */
  get obstacle(): JoinObstacle | undefined {
    if (this.hasJoined) return undefined
    const absence = this.#describeAbsentHolders()
    if (!this.#seesFleet) {
      const reason = [this.#describeSeeds(), absence ?? []].flat().join('; ')
      return { state: this.#node.machine.links.isRefusedBySeed ? 'refused' : 'waiting', reason }
    }
    if (absence !== undefined) return { state: 'waiting', reason: absence }
    const spaces = this.#isDiscovering ? 'the list of spaces' : countText(this.#unfetched().length, 'space')
    const reason = `it is still fetching ${spaces}`
    const progress = this.#node.machine.catchUpProgress.estimate(this.#incomplete)
    if (progress.totalBytes < minReportedBytes && progress.mergedPercent === undefined)
      return { state: 'catching-up', reason }
    return { state: 'catching-up', reason: `${reason}: ${describeProgress(progress)}`, progress }
  }

  /** What the peers must be told while this node has never joined. */
  get announcement(): Joining | undefined {
    return this.isNew ? { kind: 'joining', hasJoined: false, seeds: this.#announcedSeeds } : undefined
  }

  /** Waits until this node has joined. Rejects with `replication_timeout`, which says why it has not. */
  async whenJoined(timeoutMs: number, signal?: AbortSignal): Promise<void> {
    await this.#waitUntil(() => this.#hasJoinedOrBroken, timeoutMs, signal)
    this.#checkJoinedAfter(`could not join the fleet within ${timeoutMs} ms`)
  }

  /** Like `whenJoined`, but waits for as long as the join advances: only time without progress counts. */
  async whenJoinedOrStalled(timeoutMs: number): Promise<void> {
    let last = { steps: this.#steps, atMs: performance.now() }
    const hasStalled = (): boolean => {
      const now = { steps: this.#steps, atMs: performance.now() }
      if (now.steps > last.steps) last = now
      return now.atMs - last.atMs >= timeoutMs
    }
    await this.#waitUntil(() => this.#hasJoinedOrBroken || hasStalled(), Infinity, undefined)
    this.#checkJoinedAfter(`could not join the fleet, after ${timeoutMs} ms without progress`)
  }

  get #hasJoinedOrBroken(): boolean {
    return this.hasJoined || this.#node.replica.broken !== undefined
  }

  /** Grows whenever the join advances. A small space arrives in one piece, and counts when it is complete. */
  get #steps(): number {
    return this.#node.machine.catchUpProgress.steps + this.#completedCount
  }

  #checkJoinedAfter(failure: string): void {
    const { replica } = this.#node
    if (replica.broken !== undefined) throw replica.broken
    const { obstacle } = this
    if (obstacle === undefined) return
    const message = `${failure}: ${obstacle.reason}`
    throw new SkeinError('replication_timeout', message, { nodes: [] }, this.#node.driver.lastConnectError)
  }

  /** Whether this node has founded its fleet, or has the list of spaces of a linked member that has joined. */
  get #seesFleet(): boolean {
    const isJoined = ({ node, joiningSeeds }: Peer): boolean => joiningSeeds === undefined && this.#isUsable(node)
    return this.#isFounder || [...this.#node.machine.links.peers].some(isJoined)
  }

  /**
   * Reports whether a peer has listed its spaces on a link, and is not dead. The link to a frozen peer outlasts that
   * verdict, and the link to one that returns is up before the verdict is revised.
   */
  #isUsable(node: NodeId): boolean {
    const { links, membership } = this.#node.machine
    return links.peer(node)?.spaces !== undefined && membership.member(node)?.state !== 'dead'
  }

  get #isDiscovering(): boolean {
    return !this.hasJoined && !(this.#hasCalledRoll && this.#seesFleet)
  }

  async #join(): Promise<void> {
    const { fleet } = this.#node
    while (this.#node.isOpen()) {
      this.#hasCalledRoll = false
      await this.#pollUntil(() => this.#seesFleet || this.#tryFounding(), Infinity)
      if (!this.#node.isOpen()) return
      await fleet.discover(rollCallTimeoutMs, (node) => this.#mustAsk(node))
      this.#hasCalledRoll = true
      await this.#pollUntil(() => {
        // A space also gets a source without an announcement, when a holder revives, joins or is retired.
        this.announced()
        return this.#isDiscovering || ![...this.#incomplete].some((space) => this.#isAwaited(space))
      }, Infinity)
      if (this.#node.isOpen() && !this.#isDiscovering) return this.#joined()
    }
  }

  /**
   * Reports whether a joining node needs a member's list of spaces. In a large fleet it dials no one for that, if a
   * linked host has all spaces.
   */
  #mustAsk(node: NodeId): boolean {
    const { fleet, machine } = this.#node
    if (machine.isDiskless(node) || fleet.isBehindHost(node)) return false
    const hasAll = (peer: Peer): boolean => peer.holdsAll && !peer.isDiskless && peer.joiningSeeds === undefined
    return machine.isMesh || machine.links.peer(node) !== undefined || ![...machine.links.peers].some(hasAll)
  }

  #joined(): void {
    const wasAnnounced = this.announcement !== undefined
    this.#joinedWith = this.#setting
    this.#unjoined = []
    this.#save()
    if (wasAnnounced) this.#tellPeers({ kind: 'joining', hasJoined: true, seeds: [] })
  }

  #tellPeers(frame: Joining): void {
    const { driver, machine } = this.#node
    driver.feed({ kind: 'send-to-peers', peers: machine.links.peers, frame })
  }

  /** Tells the peers which of this node's seeds have answered, and founds a fleet if none exists. */
  #tryFounding(): boolean {
    const { id, machine, peers } = this.#node
    if (this.#joinedWith !== undefined && peers.hasKnownHosts) return false
    const seeds = this.#ownSeeds()
    if (seeds.join() !== this.#announcedSeeds.join()) {
      this.#announcedSeeds = seeds
      if (this.announcement !== undefined) this.#tellPeers(this.announcement)
    }
    this.#isFounder = mayFound(id as NodeId, (node) => {
      if (node === id) return seeds
      return this.#isUsable(node) ? (machine.links.peer(node)?.joiningSeeds ?? []) : []
    })
    return this.#isFounder
  }

  /**
   * Returns this node and the nodes behind its seeds, or none unless all of those have answered. A host that has listed
   * a space counts as a silent seed once it is gone, even if no address leads to it any more.
   */
  #ownSeeds(): NodeId[] {
    const { id, seeds, machine } = this.#node
    if (seeds().some((address) => this.#countSilent(address) > 0)) return []
    if ([...this.#incomplete].some((space) => this.#absentHoldersOf(space).length > 0)) return []
    return [...new Set([id as NodeId, ...seeds().flatMap((address) => machine.links.nodesAt(address))])]
  }

  #countSilent(address: string): number {
    return (this.#nodeCounts.get(address) ?? Infinity) - this.#node.machine.links.nodesAt(address).length
  }

  /** Dials the seeds that stand for several nodes, until all of those have answered. Each dial picks one at random. */
  async #searchSeeds(): Promise<void> {
    const { seeds, driver } = this.#node
    while (this.#node.isOpen() && !this.hasJoined) {
      for (const address of this.#seesFleet ? [] : seeds()) {
        const count = (await this.#network.countNodesAt?.(address)) ?? 1
        if (count > 0) this.#nodeCounts.set(address, count)
        else this.#nodeCounts.delete(address)
        const dials = count > 1 && this.#node.isOpen() ? Math.min(this.#countSilent(address), maxSearchDials) : 0
        for (let at = 0; at < dials; at++) driver.feed({ kind: 'search', address })
      }
      await sleep(searchIntervalMs, undefined, { ref: false })
    }
  }

  #describeSeeds(): string {
    const { seeds, driver, machine } = this.#node
    const failures = new Map(machine.links.unreachableSeeds.map(({ address, reason }) => [address, reason]))
    const reasons = seeds().flatMap((address) => {
      const [count = 1, silent] = [this.#nodeCounts.get(address), this.#countSilent(address)]
      if (silent <= 0) return []
      if (count > 1) {
        const cause = driver.lastConnectError === undefined ? '' : `: ${driver.lastConnectError.message}`
        return [`${silent} of the ${count} nodes at ${address} have not answered${cause}`]
      }
      const reason = failures.get(address) ?? 'no response yet'
      return [reason.includes(address) ? reason : `${address}: ${reason}`]
    })
    if (reasons.length > 0) return reasons.join('; ')
    return machine.links.count > 0 ? 'the peers that it reaches have not joined either' : 'it reaches no member'
  }

  /** Names the spaces that the join waits for and cannot fetch, if there are any. */
  #describeAbsentHolders(): string | undefined {
    const spaces = [...this.#incomplete].filter(
      (space) => this.#absentHoldersOf(space).length > 0 && this.#joinedHoldersOf(space).length === 0,
    )
    if (spaces.length === 0) return undefined
    const holders = new Set(spaces.flatMap((space) => this.#absentHoldersOf(space)))
    const names = listText([...holders].map((node) => this.#node.peers.nameOf(node)).sort(), maxNamedHolders)
    return `it has yet to fetch ${countText(spaces.length, 'space')} from ${names}, which it cannot reach`
  }

  /** Reports whether an entry that is missing from the space may only be waiting for the first catch-up. */
  isUnderWay(name: string): boolean {
    if (this.hasJoined && this.#incomplete.size === 0) return false
    if (this.#isUndiscovered(name)) return true
    const space = this.#node.replica.find(name)
    return space !== undefined && this.#incomplete.has(space) && this.#isAwaited(space)
  }

  /** Reports whether the rest of an incomplete space can be fetched now, or the join must wait until it can. */
  #isAwaited(space: Space): boolean {
    return !space.deleted && (this.#sourcesOf(space).length > 0 || this.#absentHoldersOf(space).length > 0)
  }

  /** Reports whether this node does not know if its fleet has the space, or has no way to fetch the rest of it. */
  #isUndiscovered(name: string): boolean {
    if (!this.#isDiscovering || !matchesSpacePattern(this.#unjoined, name)) return false
    const space = this.#node.replica.find(name)
    if (this.#joinedWith === undefined || space === undefined) return true
    return space.replicaSet.size === 0 || this.#incomplete.has(space)
  }

  /** Throws `catching_up` if the first catch-up of the space is under way, and `evicted` if the space is stale for good. */
  check(name: string, key?: string): void {
    this.#node.checkNotEvicted()
    if (this.isUnderWay(name)) throw this.#unknown(name, key)
  }

  /** Like `check`, but also throws for an incomplete space of which no holder is linked. */
  checkComplete(name: string, key: string): void {
    const space = this.#node.replica.find(name)
    if (this.isUnderWay(name) || (space !== undefined && this.#incomplete.has(space))) throw this.#unknown(name, key)
  }

  /** Throws `catching_up` if a write might never reach the fleet, because the node has not found it or is refused. */
  checkWritable(name: string): void {
    const refusal = this.#node.refusal()
    if (refusal !== undefined) {
      this.#node.checkNotEvicted()
      throw new SkeinError('catching_up', `cannot write to space ${name}, because ${refusal}`, {
        space: name,
        retryAfterMs,
      })
    }
    if (this.#isUndiscovered(name)) throw this.#catchingUp(`cannot write to space ${name}`, { space: name })
  }

  /** Throws `catching_up` if the node does not know yet which spaces exist. */
  checkDiscovered(): void {
    if (this.#isDiscovering) throw this.#catchingUp('cannot tell which spaces exist', {})
  }

  /** Throws `catching_up`, with `failure` as the start of its message, until the node has the data of its fleet. */
  checkJoined(failure: string): void {
    if (!this.hasJoined) throw this.#catchingUp(failure, {})
  }

  #unknown(space: string, key: string | undefined): SkeinError {
    if (key === undefined) return this.#catchingUp(`cannot tell which entries space ${space} has`, { space })
    return this.#catchingUp(`cannot tell whether ${key} exists in space ${space}`, { space, key })
  }

  #catchingUp(failure: string, details: Readonly<Record<string, string>>): SkeinError {
    const { obstacle } = this
    const cause =
      obstacle === undefined
        ? 'this node is still fetching the space for the first time'
        : `this node has not joined its fleet yet: ${obstacle.reason}`
    return new SkeinError('catching_up', `${failure}, because ${cause}`, { ...details, retryAfterMs })
  }

  /** Waits briefly while a node without links is making its first attempt to reach its peers, as after a restart. */
  async whileDialling(): Promise<void> {
    const { links } = this.#node.machine
    await this.#pollUntil(() => links.count > 0 || !links.isDiallingSeeds, rollCallTimeoutMs)
  }

  /** Waits until a restarted node has what the reachable hosts stored in the meantime. */
  async whileResuming(): Promise<void> {
    const { fleet, machine, replica } = this.#node
    await this.whileDialling()
    await fleet.discover(rollCallTimeoutMs, (node) => !machine.isDiskless(node))
    await this.#pollUntil(() => machine.links.count === 0 || machine.links.hasPeerAnnouncement, Infinity)
    await fleet.fetch(replica.spaces, (space) => this.#sourcesOf(space))
  }

  /** Waits until the first catch-up of the space is no longer under way, the timeout expires, or `signal` aborts. */
  wait(name: string, timeoutMs: number = readTimeoutMs, signal?: AbortSignal): Promise<void> {
    return this.#waitUntil(() => !this.isUnderWay(name), timeoutMs, signal)
  }

  /**
   * Called when a peer lists a space that this node holds, before the peer joins the space's replica set. `isNew` means
   * that the list has just created the space here. `isFirst` means that it is the first list on the link, so the peer
   * had the space before. A space that is created while two nodes are linked needs no catch-up.
   */
  listed(space: Space, isNew: boolean, isFirst: boolean): void {
    const isUnfetched = isFirst && space.replicaSet.size === 0 && (isNew || !this.hasJoined)
    if (this.#incomplete.has(space) || !(isUnfetched || this.#isUndiscovered(space.name))) return
    this.#incomplete.add(space)
    this.#save()
  }

  /** Called when a peer has announced its spaces. Continues the catch-up after the current step of the machine. */
  announced(): void {
    if (this.#isScheduled || (this.#joinedWith !== undefined && this.#incomplete.size === 0)) return
    this.#isScheduled = true
    setImmediate(() => {
      this.#isScheduled = false
      if (!this.#node.isOpen()) return
      // A node without seeds is part of a fleet once another host has joined it, even if it is given seeds later.
      if (this.hasJoined && this.#joinedWith === undefined && this.#node.peers.hasKnownHosts) this.#joined()
      inBackground(this.#fetch())
    })
  }

  /**
   * Returns the linked holders from which this node must fetch the space: the hosts that have joined, or else the other
   * members that have. A killed job therefore delays nothing that a host has. Holders that have not joined may have as
   * little as this node, so they suffice only if no other is absent.
   */
  #sourcesOf(space: Space): NodeId[] {
    if (this.#isUndiscovered(space.name)) return []
    const joined = this.#joinedHoldersOf(space)
    const hosts = joined.filter((node) => !this.#node.machine.isDiskless(node))
    if (joined.length > 0) return hosts.length > 0 ? hosts : joined
    return this.#absentHoldersOf(space).length > 0 ? [] : this.#holdersOf(space)
  }

  #holdersOf(space: Space): NodeId[] {
    return this.#node.fleet.linkedHolders(space).filter((node) => this.#isUsable(node))
  }

  #joinedHoldersOf(space: Space): NodeId[] {
    return this.#holdersOf(space).filter((node) => this.#node.machine.links.peer(node)?.joiningSeeds === undefined)
  }

  /**
   * Returns the hosts that have listed a space for which this node has yet to join, in this run or an earlier one, and
   * that it cannot fetch from now. Retired hosts do not count.
   */
  #absentHoldersOf(space: Space): NodeId[] {
    if (space.deleted || !matchesSpacePattern(this.#unjoined, space.name)) return []
    const { machine, peers } = this.#node
    return ([...space.replicaSet] as NodeId[]).filter(
      (node) =>
        !this.#isUsable(node) && peers.isMember(node) && !machine.isDiskless(node) && !machine.retired.has(node),
    )
  }

  /** Returns the incomplete spaces that can be fetched now. */
  #unfetched(): Space[] {
    return [...this.#incomplete].filter((space) => !space.deleted && this.#sourcesOf(space).length > 0)
  }

  async #fetch(): Promise<void> {
    for (const space of this.#incomplete) if (space.deleted) this.#incomplete.delete(space)
    const spaces = this.#unfetched().filter((space) => !this.#fetching.has(space))
    if (spaces.length === 0) return
    for (const space of spaces) this.#fetching.add(space)
    await this.#node.fleet.fetch(spaces, (space) => this.#sourcesOf(space))
    for (const space of spaces) this.#fetching.delete(space)
    // A space is still incomplete if its holders went away. One of them may have returned already.
    this.announced()
  }

  /** Called during an exchange. `isInSync` reports whether this node has everything that a member has of the space. */
  exchanged(space: Space, isInSync: (node: NodeId) => boolean): void {
    const sources = this.#incomplete.has(space) ? this.#sourcesOf(space) : []
    if (sources.length === 0 || !sources.every(isInSync)) return
    this.#incomplete.delete(space)
    this.#completedCount++
    this.#save()
  }

  /** Stores the state in the same batch as the changes that it describes. */
  #save(): void {
    this.#node.replica.putLocal(firstCatchUpKey, () => {
      const incomplete = [...this.#incomplete].map(({ id }) => id)
      return new TextEncoder().encode(JSON.stringify({ joinedWith: this.#joinedWith, incomplete }))
    })
    queueMicrotask(() => this.#node.isOpen() && this.#node.persist())
  }

  async #waitUntil(isDone: () => boolean, timeoutMs: number, signal: AbortSignal | undefined): Promise<void> {
    await this.#pollUntil(() => isDone() || signal?.aborted === true, timeoutMs)
    this.#node.checkReadable()
    if (signal?.aborted === true) throw new SkeinError('aborted', 'the wait was aborted', {}, signal.reason)
  }

  async #pollUntil(isDone: () => boolean, timeoutMs: number): Promise<void> {
    const startMs = performance.now()
    for (let waitedMs = 0; this.#node.isOpen() && !isDone() && waitedMs < timeoutMs;) {
      await sleep(Math.min(Math.max(pollIntervalMs, waitedMs / 10), retryAfterMs))
      waitedMs = performance.now() - startMs
    }
  }
}

function describeProgress({ receivedBytes, totalBytes, remainingMs, mergedPercent }: CatchUpEstimate): string {
  // After a restart during the merge, nothing has been received in this run.
  if (mergedPercent !== undefined)
    return `${receivedBytes === 0 ? 'all' : sizeText(receivedBytes)} received, ${mergedPercent} % merged`
  const sizes = `${sizeText(receivedBytes)} of about ${sizeText(totalBytes)}`
  if (remainingMs === undefined) return sizes
  const time = remainingMs < 60_000 ? `${Math.ceil(remainingMs / 1000)} s` : durationText(remainingMs)
  return `${sizes}, about ${time} left to receive`
}

function readState(rows: RowReader): ReturnType<typeof asFields> {
  return asFields(tryParseJson(new TextDecoder().decode(rows.get(firstCatchUpKey))))
}

/** Reports whether the node of this store has ever been part of a fleet. */
export function hasJoinedBefore(rows: RowReader): boolean {
  return Array.isArray(readState(rows)['joinedWith'])
}

function inBackground(work: Promise<void>): void {
  work.catch((error: unknown) => {
    // The node was closed or has halted. The next start continues.
    if (!(error instanceof SkeinError)) throw error
  })
}

// Decides whether nodes that have never joined a fleet are all there is, so that they may found one.

/**
 * Reports whether a node may found a fleet: its seeds, their seeds and so on have all answered, and none of them has
 * joined one. A single silent seed may be the only member of an existing fleet, so a majority is not enough.
 *
 * `seedsOf` returns the nodes behind the seeds of a node. It returns none if that node has joined, has a seed that has
 * not answered, or has no link to the caller.
 */
function mayFound(self: NodeId, seedsOf: (node: NodeId) => readonly NodeId[]): boolean {
  const named = new Set([self])
  for (const node of named) {
    const seeds = seedsOf(node)
    if (seeds.length === 0) return false
    for (const seed of seeds) named.add(seed)
  }
  return true
}
