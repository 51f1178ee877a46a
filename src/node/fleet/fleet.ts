/**
 * One node's view of the fleet: which member has which deltas of a space. It also implements the waiting queries:
 * whether a write has been replicated, whether this node is in sync, and whether the replicas are equal. It sends
 * requests to peers, awaits their reports, and retries requests that may have been lost. It does not wait for members
 * that are unreachable from here, because it cannot learn what they have stored.
 */
import type { MachineEvent } from '../machine/input-output.ts'
import type { ReplicaMember } from '../machine/holders.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Comparison, Report, SessionReport, SyncEvent } from '../../anti-entropy/output.ts'
import type { Dot, ReadonlyVector, Seen } from '../../crdt/dot.ts'
import { maxTimerMs } from '../../base/waiting/safe-within.ts'
import type { StoredVector } from '../../replica/member-disks.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame.ts'
import { Gaps } from './gaps.ts'
import type { Peer } from '../machine/links.ts'
import type { SkeinNode } from '../node.ts'

/**
 * How many members must acknowledge: a number, not counting this node, or all that are alive, replicate the space and
 * are reachable from here. A member with neither a link to this node nor an address is unreachable.
 */
export interface ReachOptions {
  readonly peers?: number | 'all'
  /** The default is 10 s. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

export interface SpaceLag {
  readonly space: string
  /** Deltas on this node that the peer has not confirmed as stored. */
  readonly peerLacks: number
  /** Deltas stored by the peer that this node is missing. */
  readonly thisLacks: number
}

export interface MemberOfSpace {
  readonly node: string
  /**
   * The result of the last comparison. `silent`: none completed before the timeout, or the member is unreachable from
   * here. `namesake`: the member has, or has deleted, a different space with the same name, so there is nothing to
   * compare.
   */
  readonly found: Comparison | 'silent' | 'namesake'
  readonly lag: SpaceLag
  /** If unequal: the keys that are known to differ. */
  readonly keys: readonly string[]
}

export interface Verdict {
  readonly space: string
  /**
   * Whether every replica of the space reported the same version vector and Merkle root as this node before the
   * timeout.
   */
  readonly equal: boolean
  readonly root: string
  readonly entries: number
  readonly members: readonly MemberOfSpace[]
}

const exchangeCounters = ['deltasIn', 'deltasOut', 'cellsIn', 'cellsOut', 'bytesIn', 'bytesOut', 'roundTrips'] as const

export interface Exchanged extends Pick<SessionReport, (typeof exchangeCounters)[number]> {
  readonly space: string
  readonly node: string
}

export interface SyncReport {
  readonly spaces: readonly Verdict[]
  readonly exchanged: readonly Exchanged[]
}

export interface FleetHealth {
  /** Deltas that are known to exist but are not applied here yet. */
  readonly gaps: number
  /** Milliseconds since this node learned of the oldest of these deltas. */
  readonly lagMs: number
  /** Bytes queued for all peers. */
  readonly queueBytes: number
}

const reachTimeoutMs = 10_000
/** The interval for retrying a request without a response: a few round trips. */
const retryIntervalMs = 300

export class Fleet {
  readonly #node: SkeinNode
  readonly #listeners = new Set<(event: MachineEvent) => void>()
  readonly #gaps = new Gaps()
  /** For each link, the spaces for which the peer has reported what it has. */
  readonly #reported = new WeakMap<Peer, WeakSet<Space>>()
  /** For each space and node, the keys that were found to differ. They are cleared when the two are equal again. */
  readonly #differing = new WeakMap<Space, Map<string, Set<string>>>()
  #closed = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  /** Receives every event of the machine. */
  event(event: MachineEvent): void {
    if (event.kind === 'word') this.#onPeerReport(event.report)
    else if (event.kind === 'sync' && event.event.kind === 'integrity') this.#recordDiffering(event.event)
    for (const listener of this.#listeners) listener(event)
  }

  #onPeerReport(report: Exclude<Report, SessionReport>): void {
    const { space, peer } = report
    const link = this.#node.machine.links.peer(peer)
    if (link !== undefined && (report.kind === 'stored' || report.found === 'equal')) {
      const reported = this.#reported.get(link)
      if (reported === undefined) this.#reported.set(link, new WeakSet([space]))
      else reported.add(space)
    }
    if (report.kind === 'stored') {
      const nowMs = this.#node.now()
      for (const dot of report.news) this.#gaps.since(space, dot, nowMs)
    } else if (report.found === 'equal') this.#differing.get(space)?.delete(peer)
  }

  /** Records differing keys. They are reported only once, possibly before any caller asks for them. */
  #recordDiffering({ space, peer, keys }: SyncEvent & { readonly kind: 'integrity' }): void {
    if (peer === undefined) return
    let nodes = this.#differing.get(space)
    if (nodes === undefined) this.#differing.set(space, (nodes = new Map<string, Set<string>>()))
    nodes.set(peer, new Set([...(nodes.get(peer) ?? []), ...keys]))
  }

  close(): void {
    this.#closed = true
    for (const listener of this.#listeners) listener({ kind: 'failed', code: 'closed', reason: '' })
  }

  /** Splits the live replicas into those that have stored these dots and those that have not confirmed them. */
  visibility(space: Space, dots: readonly Dot[]): { readonly reached: string[]; readonly missing: string[] } {
    const reached: string[] = []
    const missing: string[] = []
    for (const { node } of this.#replicas(space)) (this.#hasStored(space, node, dots) ? reached : missing).push(node)
    return { reached, missing }
  }

  /** Resolves, once enough members have stored the dots, with those members. */
  async reached(space: Space, dots: readonly Dot[], options: ReachOptions = {}): Promise<readonly string[]> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const isEnough = (): boolean => {
      if (space.deleted) return true
      if (peers === 'all') return this.#reachableReplicas(space).every(({ node }) => this.#hasStored(space, node, dots))
      return this.visibility(space, dots).reached.length >= peers
    }
    const isDone = isEnough() || (await this.#wait(isEnough, timeoutMs, signal, () => this.#requestStored(space, dots)))
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted meanwhile`)
    const { reached, missing } = this.visibility(space, dots)
    if (isDone) return reached
    const liveCount = reached.length + missing.length
    const reason =
      peers !== 'all' && liveCount < peers
        ? `${liveCount} living members hold the space, and ${peers} were asked for`
        : `${missing.join(', ')} did not confirm it`
    throw new SkeinError('not_reached', `not there after ${timeoutMs} ms: ${reason}`, { reached, missing })
  }

  /**
   * Counts the replicas that receive a change promptly: live members and buckets, but not git remotes, which accept
   * only a few pushes a minute.
   */
  prompt(space: Space): number {
    return this.#reachableReplicas(space).filter(({ address }) => !address.startsWith('git:')).length
  }

  /** Resolves once one member has stored the dots, no member remains, or the timeout expires. */
  async handedOver(space: Space, dots: readonly Dot[], timeoutMs: number): Promise<void> {
    const isOver = (): boolean => {
      const { reached, missing } = this.visibility(space, dots)
      return reached.length > 0 || missing.length === 0
    }
    await this.#wait(isOver, timeoutMs, undefined, () => this.#requestStored(space, dots))
  }

  #requestStored(space: Space, dots: readonly Dot[]): void {
    this.#node.network.take(() => this.#node.machine.askStored(space, dots, this.#node.now()))
  }

  /**
   * Refreshes this node's knowledge of what its peers have stored, so that the status is accurate right after a write
   * or a start. Members report this periodically. This queries those that have not confirmed everything this node has,
   * or have not reported since they were linked; if everything is known, it sends nothing. A member that does not
   * respond in time counts as lagging.
   */
  async confirm(timeoutMs: number): Promise<void> {
    const { machine, network } = this.#node
    const haveAnnounced = (): boolean => [...machine.links.peers].every(({ spaces }) => spaces !== undefined)
    if (!haveAnnounced()) await this.#wait(haveAnnounced, timeoutMs, undefined, () => undefined)
    const open = machine.replica.spaces
      .map((space) => ({ space, dots: this.#unconfirmed(space) }))
      .filter(({ space, dots }) => dots.length > 0 || this.#awaitsReport(space))
    if (open.length === 0) return
    // A check costs origins times members, so run it only after an event that may have changed the result.
    let isDirty = false
    const listener = ({ kind }: MachineEvent): void => {
      isDirty ||= kind === 'word' || kind === 'member'
    }
    const areConfirmed = incrementalEvery(
      open,
      ({ space, dots }) =>
        !this.#awaitsReport(space) &&
        this.#confirmedReplicas(space).every((node) => this.#hasStored(space, node, dots)),
    )
    const isDone = (): boolean => {
      if (!isDirty) return false
      isDirty = false
      return areConfirmed()
    }
    this.#listeners.add(listener)
    try {
      await this.#wait(isDone, timeoutMs, undefined, () => {
        for (const { space, dots } of open) {
          // Request the full stored vector first: a response about some dots says nothing about the others.
          if (this.#awaitsReport(space)) network.take(() => machine.askStored(space, [], this.#node.now()))
          if (dots.length > 0) network.take(() => machine.askStored(space, dots, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /** Whether a linked peer has yet to report its spaces or its state of them. Until it does, gaps are unknown. */
  get awaitsReports(): boolean {
    const { links, replica } = this.#node.machine
    return (
      [...links.peers].some(({ spaces }) => spaces === undefined) ||
      replica.spaces.some((space) => this.#awaitsReport(space))
    )
  }

  /** Reports whether a linked replica of the space has yet to report its state. */
  #awaitsReport(space: Space): boolean {
    return this.#confirmedReplicas(space).some((node) => {
      const link = this.#node.machine.links.peer(node)
      return link !== undefined && this.#reported.get(link)?.has(space) !== true
    })
  }

  /** Returns the newest dot of each origin that some live member has not confirmed as stored. */
  #unconfirmed(space: Space): Dot[] {
    const { cut } = this.#node.machine.replica
    const nodes = this.#confirmedReplicas(space)
    return [...space.vector]
      .filter(([origin, seq]) => nodes.some((node) => cut.storedBy(space.id, node, origin) < seq))
      .map(([origin, seq]) => ({ origin, seq }))
  }

  #confirmedReplicas(space: Space): NodeId[] {
    const { machine } = this.#node
    return this.#reachableReplicas(space)
      .map(({ node }) => node)
      .filter((node) => machine.holders.holds(space, node) === true)
  }

  /** Resolves once a peer has reported its spaces. Before that, there is nothing to be in sync with. */
  async met({ timeoutMs = reachTimeoutMs, signal }: ReachOptions = {}): Promise<void> {
    const isMet = (): boolean => this.#node.machine.links.hasMet
    if (isMet() || (await this.#wait(isMet, timeoutMs, signal, () => undefined))) return
    const { meetingFailed } = this.#node.network
    const cause = meetingFailed === undefined ? '' : `: ${meetingFailed.message}`
    const message = `nobody answered within ${timeoutMs} ms, and others were to be joined${cause}`
    throw new SkeinError('not_reached', message, { nodes: [] }, meetingFailed)
  }

  /**
   * Resolves once the members have stored everything that is here now, and everything that they had is here. Writes may
   * continue meanwhile.
   */
  async synced(spaces: readonly Space[], options: ReachOptions = {}, among?: readonly ReplicaMember[]): Promise<void> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const { machine, network } = this.#node
    const stages = spaces.map((space) => ({
      space,
      dots: [...space.vector].map(([origin, seq]) => ({ origin, seq })),
      /** What members have reported as stored since this call began. */
      told: new Map<string, ReadonlyVector>(),
    }))
    const bySpace = new Map(stages.map((stage) => [stage.space, stage]))
    const listener = (event: MachineEvent): void => {
      if (event.kind !== 'word') return
      const { report } = event
      const stage = bySpace.get(report.space)
      if (report.kind === 'stored') stage?.told.set(report.peer, new Map(report.vector))
      else if (report.found === 'equal' && report.durable) stage?.told.set(report.peer, new Map(report.space.vector))
    }
    const isInSync = ({ space, dots, told }: (typeof stages)[number], node: NodeId): boolean => {
      const theirs = told.get(node)
      // A snapshot's version vector takes effect before all of its entries are readable.
      return (
        theirs !== undefined &&
        !space.catchingUp &&
        countMissing(theirs, space.vector) === 0 &&
        this.#hasStored(space, node, dots)
      )
    }
    const laggingNodes = (stage: (typeof stages)[number]): string[] => {
      const replicas = among ?? this.#reachableReplicas(stage.space)
      const late = replicas.filter(({ node }) => !isInSync(stage, node))
      const enough = peers === 'all' || stage.space.deleted ? replicas.length : peers
      if (replicas.length - late.length >= enough) return []
      const nodes: string[] = late.map(({ node }) => node)
      if (replicas.length < enough) nodes.push(`${enough - replicas.length} more that hold ${stage.space.name}`)
      return nodes
    }
    this.#listeners.add(listener)
    try {
      const isDone = await this.#wait(
        incrementalEvery(stages, (stage) => laggingNodes(stage).length === 0),
        timeoutMs,
        signal,
        () => {
          for (const stage of stages) {
            if (laggingNodes(stage).length === 0) continue
            const { space, dots } = stage
            const replicas = this.#reachableReplicas(space)
            const open = dots.filter((dot) => replicas.some(({ node }) => !this.#hasStored(space, node, [dot])))
            if (open.length > 0) network.take(() => machine.askStored(space, open, this.#node.now()))
            network.take(() => machine.askStored(space, [], this.#node.now()))
            network.take(() => machine.compare(space, this.#node.now()))
          }
        },
      )
      if (isDone) return
      const nodes = [...new Set(stages.flatMap(laggingNodes))]
      throw new SkeinError('not_reached', `not in step after ${timeoutMs} ms: waiting for ${nodes.join(', ')}`, {
        nodes,
      })
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /**
   * Compares with every live member until all are equal or the timeout expires. Absent roster members are not awaited,
   * but without them the replicas are not proven equal.
   */
  async verify(spaces: readonly Space[], options: ReachOptions = {}): Promise<SyncReport> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { machine, network } = this.#node
    const comparisons = new Map<Space, Map<string, Comparison>>(spaces.map((space) => [space, new Map()]))
    const sums = new Map<string, Exchanged>()
    const listener = (event: MachineEvent): void => {
      if (event.kind === 'word' && event.report.kind === 'compared') {
        const { space, peer, found: state } = event.report
        const members = comparisons.get(space)
        // A member that was found equal stays so for this call. Later writes do not count.
        if (members?.get(peer) !== 'equal') members?.set(peer, state)
      } else if (event.kind === 'session') addUp(sums, event.report)
    }
    const isCompared = (space: Space): boolean =>
      this.#reachableReplicas(space).every(({ node }) => comparisons.get(space)?.get(node) === 'equal')
    this.#listeners.add(listener)
    try {
      await this.#wait(incrementalEvery(spaces, isCompared), timeoutMs, signal, () => {
        for (const space of spaces) {
          if (!isCompared(space)) network.take(() => machine.compare(space, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
    const liveSpaces = spaces.filter(({ deleted }) => !deleted)
    const verdicts = liveSpaces.map((space): Verdict => {
      const nameCollisions = this.apart(space)
      const replicas = this.#replicas(space).map(({ node }) => node)
      const nodes = [...new Set([...replicas, ...this.#downMembers(space), ...nameCollisions])].sort()
      const members = nodes.map((node): MemberOfSpace => {
        const state = nameCollisions.includes(node) ? 'namesake' : (comparisons.get(space)?.get(node) ?? 'silent')
        return {
          node,
          found: state,
          lag: this.lag(space, node),
          keys: state === 'unequal' ? [...(this.#differing.get(space)?.get(node) ?? [])] : [],
        }
      })
      const { tree, entries, name } = space
      return {
        space: name,
        equal: members.every((member) => member.found === 'equal'),
        root: rootText(tree.root),
        entries: entries.count,
        members,
      }
    })
    return { spaces: verdicts, exchanged: [...sums.values()] }
  }

  health(): FleetHealth {
    const { machine } = this.#node
    const nowMs = this.#node.now()
    let gaps = 0
    let sinceMs = nowMs
    for (const space of machine.replica.spaces) {
      // Several peers may have the same missing deltas, so use the peer that is furthest ahead.
      let maxMissing = space.waiting.size
      sinceMs = Math.min(sinceMs, space.waiting.sinceMs)
      for (const { node } of this.#replicas(space)) {
        maxMissing = Math.max(maxMissing, this.lag(space, node).thisLacks)
        for (const [origin, seq] of machine.replica.cut.vectorOf(space.id, node) ?? []) {
          sinceMs = Math.min(sinceMs, this.#gaps.since(space, { origin, seq }, nowMs) ?? nowMs)
        }
      }
      gaps += maxMissing
    }
    let queueBytes = 0
    for (const { queue } of machine.links.peers) queueBytes += queue.heldBytes
    return { gaps, lagMs: nowMs - sinceMs, queueBytes }
  }

  /** Returns how many deltas this node and a member are known to be missing from each other. */
  lag(space: Space, node: string): SpaceLag {
    const theirs = this.#node.machine.replica.cut.vectorOf(space.id, node as NodeId)
    return {
      space: space.name,
      peerLacks: countMissing(space.vector, theirs ?? new Map()),
      thisLacks: theirs === undefined ? 0 : countMissing(theirs, space.vector),
    }
  }

  /** Returns the live members that have, or have deleted, a different space with the same name. */
  apart(space: Space): NodeId[] {
    return this.#node.machine.news.apart(space).filter((node) => this.#isAlive(node))
  }

  /** Returns the roster members that are known to replicate the space and appear to be down. */
  #downMembers(space: Space): NodeId[] {
    return this.#node.machine.replica.cut.waitedFor(space.id).filter((node) => !this.#isAlive(node))
  }

  #isAlive(node: NodeId): boolean {
    if (this.#node.machine.holders.buckets.has(node)) return this.#node.machine.links.peer(node) !== undefined
    const state = this.#node.machine.membership.member(node)?.state
    return state === 'alive' || state === 'suspect'
  }

  #replicas(space: Space): readonly ReplicaMember[] {
    if (this.#closed) throw new SkeinError('closed', 'the node is closed')
    return this.#node.machine.holders.keepers(space).sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /** Returns the replicas that are reachable from here; none if the space was deleted. */
  #reachableReplicas(space: Space): readonly ReplicaMember[] {
    if (space.deleted) return []
    return this.#replicas(space).filter((member) => this.#node.machine.holders.reaches(space, member))
  }

  #hasStored(space: Space, node: NodeId, dots: readonly Dot[]): boolean {
    const { cut } = this.#node.machine.replica
    return dots.every(({ origin, seq }) => cut.storedBy(space.id, node, origin) >= seq)
  }

  /** Reports whether every member that may replicate the space, reachable or not, has stored this dot. */
  hasEverywhere(space: Space, dot: Dot): boolean {
    return this.#membersMissing(space, [dot]).length === 0
  }

  /**
   * Waits until every member that may replicate the space has stored what this node has now, and this node has what
   * they wrote before that. Unlike `synced`, it counts absent roster members, and returns immediately if there is one.
   * Returns the members that prevent completion.
   */
  async barrier(space: Space, options: Pick<ReachOptions, 'timeoutMs' | 'signal'>): Promise<readonly string[]> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { holders, membership, replica } = this.#node.machine
    const members = [...new Set([...replica.cut.waitedFor(space.id), ...holders.of(space).map(({ node }) => node)])]
    const present = this.#reachableReplicas(space).filter(
      ({ node }) => members.includes(node) && membership.member(node)?.state === 'alive',
    )
    const absent = members.filter((member) => !present.some(({ node }) => node === member))
    if (absent.length > 0 || members.length === 0) return absent
    const dots = [...space.vector].map(([origin, seq]) => ({ origin, seq }))
    const unconfirmed = (): NodeId[] => members.filter((node) => !this.#hasStored(space, node, dots))
    const endMs = this.#node.now() + timeoutMs
    // Only a report sent after the confirmation lists everything that its sender wrote before it had the dots.
    const isStored = (): boolean => unconfirmed().length === 0
    if (!isStored() && !(await this.#wait(isStored, timeoutMs, signal, () => this.#requestStored(space, dots))))
      return unconfirmed()
    try {
      await this.synced(
        [space],
        { timeoutMs: Math.max(0, endMs - this.#node.now()), ...(signal && { signal }) },
        present,
      )
      return []
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'not_reached') throw error
      return error.details['nodes'] as readonly string[]
    }
  }

  #membersMissing(space: Space, dots: readonly Dot[]): NodeId[] {
    const { machine } = this.#node
    const members = [...machine.membership.members()].map(({ node }) => node)
    const replicas = members.filter((node) => machine.holders.holds(space, node) !== false)
    const all = new Set([...machine.replica.cut.waitedFor(space.id), ...replicas])
    return [...all].filter((node) => !this.#hasStored(space, node, dots))
  }

  /**
   * Returns the members that do not confirm this node's current state in time. Unlike `reached`, it also waits for
   * members that are down, unless they left cleanly. `beyond` lists live members that only other nodes can query,
   * because neither they nor this node can dial the other.
   */
  async missing(spaces: readonly Space[]): Promise<Readonly<Record<'late' | 'beyond', readonly NodeId[]>>> {
    const { machine } = this.#node
    const stages = spaces.map((space) => {
      return { space, dots: [...space.vector].map(([origin, seq]): Dot => ({ origin, seq })) }
    })
    const unconfirmed = (isBeyond: boolean): NodeId[] => {
      const nodes = stages.flatMap(({ space, dots }) =>
        this.#membersMissing(space, dots).filter((node) => {
          const member = machine.membership.member(node)
          if (member?.state === 'left') return false
          return isBeyond === (member !== undefined && this.#isAlive(node) && !machine.holders.reaches(space, member))
        }),
      )
      return [...new Set(nodes)]
    }
    const isDone = (): boolean => unconfirmed(false).length === 0
    const request = (): void => stages.forEach(({ space, dots }) => this.#requestStored(space, dots))
    if (!isDone()) await this.#wait(isDone, reachTimeoutMs, undefined, request)
    return { late: unconfirmed(false), beyond: unconfirmed(true) }
  }

  /** Calls `request` now and at intervals until `isDone`. Returns false on timeout. */
  async #wait(
    isDone: () => boolean,
    timeoutMs: number,
    signal: AbortSignal | undefined,
    request: () => void,
  ): Promise<boolean> {
    if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs is a number from 0')
    const abortError = (): SkeinError => new SkeinError('aborted', 'it was given up', {}, signal?.reason)
    if (signal?.aborted === true) throw abortError()
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    const check = (): void => {
      if (this.#closed) reject(new SkeinError('closed', 'the node was closed meanwhile'))
      else if (isDone()) resolve(true)
      else return
      // Unsubscribe now: hundreds of reports may arrive in this tick before the waiting caller resumes.
      this.#listeners.delete(check)
    }
    const abort = (): void => reject(abortError())
    this.#listeners.add(check)
    signal?.addEventListener('abort', abort)
    const retryTimer = setInterval(() => {
      request()
      check()
    }, retryIntervalMs)
    const deadlineTimer = setTimeout(() => resolve(isDone()), Math.min(timeoutMs, maxTimerMs))
    try {
      request()
      check()
      return await promise
    } finally {
      clearInterval(retryTimer)
      clearTimeout(deadlineTimer)
      this.#listeners.delete(check)
      signal?.removeEventListener('abort', abort)
    }
  }
}

/**
 * Returns a function that tests whether `predicate` holds for all items. It is called often, with many spaces and a
 * report on each from every member, so it normally tests just one item that has not passed yet. At the end it retests
 * all, because an item may have stopped passing.
 */
function incrementalEvery<Item>(items: readonly Item[], predicate: (item: Item) => boolean): () => boolean {
  let open = [...items]
  return () => {
    while (open.length > 0 && predicate(open.at(-1) as Item)) open.pop()
    if (open.length > 0) return false
    open = items.filter((item) => !predicate(item))
    return open.length === 0
  }
}

/** Counts the deltas in `vector` that are missing from `other`. */
function countMissing(vector: StoredVector, other: Seen): number {
  let count = 0
  for (const [origin, seq] of vector) count += Math.max(0, seq - (other.get(origin) ?? 0))
  return count
}

function addUp(sums: Map<string, Exchanged>, report: SessionReport): void {
  const { peer: node, space } = report
  const id = `${node} ${space.name}`
  const sum = { space: space.name, node, ...sums.get(id) } as { -readonly [Key in keyof Exchanged]: Exchanged[Key] }
  for (const name of exchangeCounters) sum[name] = report[name] + (sum[name] ?? 0)
  sums.set(id, sum)
}

function rootText(root: Uint32Array): string {
  return [...root.subarray(0, 4)].map((lane) => lane.toString(16).padStart(8, '0')).join('')
}
