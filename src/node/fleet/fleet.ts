/**
 * The fleet as seen from one node: which member has which deltas of a space. It also answers questions that take time:
 * did a write reach the members, is this node in sync, are the replicas equal. It asks peers, waits for their reports,
 * and repeats questions that may have been lost. It does not wait for members that cannot be reached from here, because
 * it cannot learn what is on their disks.
 */
import type { MachineEvent } from '../machine/input-output.ts'
import type { SpaceHolder } from '../machine/holders.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Comparison, Report, SessionReport, SyncEvent } from '../../anti-entropy/output.ts'
import type { Dot, ReadonlyVector, Seen } from '../../crdt/dot.ts'
import { mostTimerMs } from '../../base/waiting/safe-within.ts'
import type { StoredVector } from '../../replica/member-disks.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame.ts'
import { Gaps } from './gaps.ts'
import type { Peer } from '../machine/links.ts'
import type { SkeinNode } from '../node.ts'

/**
 * How many members must have something: this many besides this node, or all that are alive, hold the space and can be
 * reached from here. A member with neither a link to this node nor an address cannot be reached.
 */
export interface ReachOptions {
  readonly peers?: number | 'all'
  /** The default is 10 s. */
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

export interface SpaceLag {
  readonly space: string
  /** Deltas on this node that the peer has not confirmed to be on its disk. */
  readonly peerLacks: number
  /** Deltas on the peer's disk that this node lacks. */
  readonly thisLacks: number
}

export interface MemberOfSpace {
  readonly node: string
  /**
   * The result of the last comparison. `silent`: there was none within the time, or the member cannot be reached from
   * here. `namesake`: the member has, or deleted, another space of the same name, so there is nothing to compare.
   */
  readonly found: Comparison | 'silent' | 'namesake'
  readonly lag: SpaceLag
  /** If unequal: the keys that are known to differ. */
  readonly keys: readonly string[]
}

export interface Verdict {
  readonly space: string
  /** Every member that holds the space reported the same vector and the same root as this node, within the time. */
  readonly equal: boolean
  readonly root: string
  readonly entries: number
  readonly members: readonly MemberOfSpace[]
}

const counted = ['deltasIn', 'deltasOut', 'cellsIn', 'cellsOut', 'bytesIn', 'bytesOut', 'roundTrips'] as const

export interface Exchanged extends Pick<SessionReport, (typeof counted)[number]> {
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
/** Repeat an unanswered question after this time: some round trips. */
const askAgainMs = 300

export class Fleet {
  readonly #node: SkeinNode
  readonly #listeners = new Set<(event: MachineEvent) => void>()
  readonly #gaps = new Gaps()
  /** For each link, the spaces for which the peer has reported what it has. */
  readonly #told = new WeakMap<Peer, WeakSet<Space>>()
  /** For each space and node, the keys that were found to differ. They are cleared when the two are equal again. */
  readonly #differing = new WeakMap<Space, Map<string, Set<string>>>()
  #closed = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  /** Receives every event of the machine. */
  event(event: MachineEvent): void {
    if (event.kind === 'word') this.#heard(event.report)
    else if (event.kind === 'sync' && event.event.kind === 'integrity') this.#differ(event.event)
    for (const listener of this.#listeners) listener(event)
  }

  #heard(report: Exclude<Report, SessionReport>): void {
    const { space, peer } = report
    const link = this.#node.machine.links.peer(peer)
    if (link !== undefined && (report.kind === 'stored' || report.found === 'equal')) {
      const told = this.#told.get(link)
      if (told === undefined) this.#told.set(link, new WeakSet([space]))
      else told.add(space)
    }
    if (report.kind === 'stored') {
      const nowMs = this.#node.now()
      for (const dot of report.news) this.#gaps.since(space, dot, nowMs)
    } else if (report.found === 'equal') this.#differing.get(space)?.delete(peer)
  }

  /** Records differing keys. They are reported only once, possibly before anybody asks for them. */
  #differ({ space, peer, keys }: SyncEvent & { readonly kind: 'integrity' }): void {
    if (peer === undefined) return
    let nodes = this.#differing.get(space)
    if (nodes === undefined) this.#differing.set(space, (nodes = new Map<string, Set<string>>()))
    nodes.set(peer, new Set([...(nodes.get(peer) ?? []), ...keys]))
  }

  close(): void {
    this.#closed = true
    for (const listener of this.#listeners) listener({ kind: 'failed', code: 'closed', reason: '' })
  }

  /** The living members that have these dots on their disks, and the members that have not confirmed them. */
  visibility(space: Space, dots: readonly Dot[]): { readonly reached: string[]; readonly missing: string[] } {
    const reached: string[] = []
    const missing: string[] = []
    for (const { node } of this.#holders(space)) (this.#has(space, node, dots) ? reached : missing).push(node)
    return { reached, missing }
  }

  /** Resolves with the members that have the dots on their disks, once there are enough members. */
  async reached(space: Space, dots: readonly Dot[], options: ReachOptions = {}): Promise<readonly string[]> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const isEnough = (): boolean => {
      if (space.deleted) return true
      if (peers === 'all') return this.#within(space).every(({ node }) => this.#has(space, node, dots))
      return this.visibility(space, dots).reached.length >= peers
    }
    const isDone = isEnough() || (await this.#wait(isEnough, timeoutMs, signal, () => this.#ask(space, dots)))
    if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted meanwhile`)
    const { reached, missing } = this.visibility(space, dots)
    if (isDone) return reached
    const living = reached.length + missing.length
    const why =
      peers !== 'all' && living < peers
        ? `${living} living members hold the space, and ${peers} were asked for`
        : `${missing.join(', ')} did not confirm it`
    throw new SkeinError('not_reached', `not there after ${timeoutMs} ms: ${why}`, { reached, missing })
  }

  /** How many get a change at once: living members and buckets, but no git remote, which takes a few pushes a minute. */
  prompt(space: Space): number {
    return this.#within(space).filter(({ address }) => !address.startsWith('git:')).length
  }

  /** Resolves once one member has the dots on its disk, none is left, or the time is over. */
  async handedOver(space: Space, dots: readonly Dot[], timeoutMs: number): Promise<void> {
    const isOver = (): boolean => {
      const { reached, missing } = this.visibility(space, dots)
      return reached.length > 0 || missing.length === 0
    }
    await this.#wait(isOver, timeoutMs, undefined, () => this.#ask(space, dots))
  }

  #ask(space: Space, dots: readonly Dot[]): void {
    this.#node.network.take(() => this.#node.machine.askStored(space, dots, this.#node.now()))
  }

  /**
   * Brings this node's knowledge of its peers' disks up to date. Members report from time to time what is on their
   * disks. This asks those that have not confirmed everything this node has now, or that have not reported since they
   * were linked, so that the status is correct right after a write or a start. If everything is known, no member is
   * asked. A member that does not answer in time counts as behind.
   */
  async confirm(timeoutMs: number): Promise<void> {
    const { machine, network } = this.#node
    const areMet = (): boolean => [...machine.links.peers].every(({ spaces }) => spaces !== undefined)
    if (!areMet()) await this.#wait(areMet, timeoutMs, undefined, () => undefined)
    const open = machine.replica.spaces
      .map((space) => ({ space, dots: this.#unconfirmed(space) }))
      .filter(({ space, dots }) => dots.length > 0 || this.#isUntold(space))
    if (open.length === 0) return
    // Checking costs origins times members, so check only after an event that may have changed the result.
    let isNews = false
    const listener = ({ kind }: MachineEvent): void => {
      isNews ||= kind === 'word' || kind === 'member'
    }
    const areConfirmed = all(
      open,
      ({ space, dots }) =>
        !this.#isUntold(space) && this.#holdersForSure(space).every((node) => this.#has(space, node, dots)),
    )
    const isDone = (): boolean => {
      if (!isNews) return false
      isNews = false
      return areConfirmed()
    }
    this.#listeners.add(listener)
    try {
      await this.#wait(isDone, timeoutMs, undefined, () => {
        for (const { space, dots } of open) {
          // First ask for everything that is stored: an answer about some dots says nothing about other dots.
          if (this.#isUntold(space)) network.take(() => machine.askStored(space, [], this.#node.now()))
          if (dots.length > 0) network.take(() => machine.askStored(space, dots, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /** Has a linked peer not reported yet which spaces it holds, or what it has of them? Until then, no gaps are known. */
  get awaitsReports(): boolean {
    const { links, replica } = this.#node.machine
    return (
      [...links.peers].some(({ spaces }) => spaces === undefined) || replica.spaces.some((one) => this.#isUntold(one))
    )
  }

  /** Has a linked peer that holds the space not reported yet what it has? */
  #isUntold(space: Space): boolean {
    return this.#holdersForSure(space).some((node) => {
      const link = this.#node.machine.links.peer(node)
      return link !== undefined && this.#told.get(link)?.has(space) !== true
    })
  }

  /** The newest dot of each origin that some living member has not confirmed to be on its disk. */
  #unconfirmed(space: Space): Dot[] {
    const { cut } = this.#node.machine.replica
    const nodes = this.#holdersForSure(space)
    return [...space.vector]
      .filter(([origin, seq]) => nodes.some((node) => cut.storedBy(space.id, node, origin) < seq))
      .map(([origin, seq]) => ({ origin, seq }))
  }

  #holdersForSure(space: Space): NodeId[] {
    const { machine } = this.#node
    return this.#within(space)
      .map(({ node }) => node)
      .filter((node) => machine.holders.holds(space, node) === true)
  }

  /** Resolves once a peer has reported its spaces. Before that, there is nothing to be in sync with. */
  async met({ timeoutMs = reachTimeoutMs, signal }: ReachOptions = {}): Promise<void> {
    const isMet = (): boolean => this.#node.machine.links.hasMet
    if (isMet() || (await this.#wait(isMet, timeoutMs, signal, () => undefined))) return
    const { meetingFailed } = this.#node.network
    const why = meetingFailed === undefined ? '' : `: ${meetingFailed.message}`
    const what = `nobody answered within ${timeoutMs} ms, and others were to be joined${why}`
    throw new SkeinError('not_reached', what, { nodes: [] }, meetingFailed)
  }

  /**
   * Resolves once everything that is here now is on the disks of the members, and everything they had is here. Writes
   * may continue meanwhile.
   */
  async synced(spaces: readonly Space[], options: ReachOptions = {}, among?: readonly SpaceHolder[]): Promise<void> {
    const { peers = 'all', timeoutMs = reachTimeoutMs, signal } = options
    const { machine, network } = this.#node
    const stages = spaces.map((space) => ({
      space,
      dots: [...space.vector].map(([origin, seq]) => ({ origin, seq })),
      /** What members have reported to be on their disks since this call began. */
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
    const isInStep = ({ space, dots, told }: (typeof stages)[number], node: NodeId): boolean => {
      const theirs = told.get(node)
      // The vector of a snapshot counts before all of its entries can be read.
      return (
        theirs !== undefined && !space.catchingUp && lacks(theirs, space.vector) === 0 && this.#has(space, node, dots)
      )
    }
    const behindIn = (stage: (typeof stages)[number]): string[] => {
      const holders = among ?? this.#within(stage.space)
      const late = holders.filter(({ node }) => !isInStep(stage, node))
      const enough = peers === 'all' || stage.space.deleted ? holders.length : peers
      if (holders.length - late.length >= enough) return []
      const nodes: string[] = late.map(({ node }) => node)
      if (holders.length < enough) nodes.push(`${enough - holders.length} more that hold ${stage.space.name}`)
      return nodes
    }
    this.#listeners.add(listener)
    try {
      const isDone = await this.#wait(
        all(stages, (stage) => behindIn(stage).length === 0),
        timeoutMs,
        signal,
        () => {
          for (const stage of stages) {
            if (behindIn(stage).length === 0) continue
            const { space, dots } = stage
            const holders = this.#within(space)
            const open = dots.filter((dot) => holders.some(({ node }) => !this.#has(space, node, [dot])))
            if (open.length > 0) network.take(() => machine.askStored(space, open, this.#node.now()))
            network.take(() => machine.askStored(space, [], this.#node.now()))
            network.take(() => machine.compare(space, this.#node.now()))
          }
        },
      )
      if (isDone) return
      const nodes = [...new Set(stages.flatMap(behindIn))]
      throw new SkeinError('not_reached', `not in step after ${timeoutMs} ms: waiting for ${nodes.join(', ')}`, {
        nodes,
      })
    } finally {
      this.#listeners.delete(listener)
    }
  }

  /**
   * Compares with every living member until all are found equal or the time is over. Absent members of the roster are
   * not waited for, but without them the replicas are not proven equal.
   */
  async verify(spaces: readonly Space[], options: ReachOptions = {}): Promise<SyncReport> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { machine, network } = this.#node
    const found = new Map<Space, Map<string, Comparison>>(spaces.map((space) => [space, new Map()]))
    const sums = new Map<string, Exchanged>()
    const listener = (event: MachineEvent): void => {
      if (event.kind === 'word' && event.report.kind === 'compared') {
        const { space, peer, found: state } = event.report
        const members = found.get(space)
        // A member that was found equal stays so for this call. Later writes do not count.
        if (members?.get(peer) !== 'equal') members?.set(peer, state)
      } else if (event.kind === 'session') addUp(sums, event.report)
    }
    const isCompared = (space: Space): boolean =>
      this.#within(space).every(({ node }) => found.get(space)?.get(node) === 'equal')
    this.#listeners.add(listener)
    try {
      await this.#wait(all(spaces, isCompared), timeoutMs, signal, () => {
        for (const space of spaces) {
          if (!isCompared(space)) network.take(() => machine.compare(space, this.#node.now()))
        }
      })
    } finally {
      this.#listeners.delete(listener)
    }
    const living = spaces.filter(({ deleted }) => !deleted)
    const verdicts = living.map((space): Verdict => {
      const apart = this.apart(space)
      const holders = this.#holders(space).map(({ node }) => node)
      const nodes = [...new Set([...holders, ...this.#away(space), ...apart])].sort()
      const members = nodes.map((node): MemberOfSpace => {
        const state = apart.includes(node) ? 'namesake' : (found.get(space)?.get(node) ?? 'silent')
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
        equal: members.every((one) => one.found === 'equal'),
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
      let most = space.waiting.size
      sinceMs = Math.min(sinceMs, space.waiting.sinceMs)
      for (const { node } of this.#holders(space)) {
        most = Math.max(most, this.lag(space, node).thisLacks)
        for (const [origin, seq] of machine.replica.cut.vectorOf(space.id, node) ?? []) {
          sinceMs = Math.min(sinceMs, this.#gaps.since(space, { origin, seq }, nowMs) ?? nowMs)
        }
      }
      gaps += most
    }
    let queueBytes = 0
    for (const { queue } of machine.links.peers) queueBytes += queue.heldBytes
    return { gaps, lagMs: nowMs - sinceMs, queueBytes }
  }

  /** How many deltas this node and a member lack from each other, as far as is known. */
  lag(space: Space, node: string): SpaceLag {
    const theirs = this.#node.machine.replica.cut.vectorOf(space.id, node as NodeId)
    return {
      space: space.name,
      peerLacks: lacks(space.vector, theirs ?? new Map()),
      thisLacks: theirs === undefined ? 0 : lacks(theirs, space.vector),
    }
  }

  /** Living members that have, or deleted, another space of the same name. */
  apart(space: Space): NodeId[] {
    return this.#node.machine.news.apart(space).filter((node) => this.#isAlive(node))
  }

  /** Members of the roster that hold the space, as far as is known, and seem to be down. */
  #away(space: Space): NodeId[] {
    return this.#node.machine.replica.cut.waitedFor(space.id).filter((node) => !this.#isAlive(node))
  }

  #isAlive(node: NodeId): boolean {
    if (this.#node.machine.holders.buckets.has(node)) return this.#node.machine.links.peer(node) !== undefined
    const state = this.#node.machine.membership.member(node)?.state
    return state === 'alive' || state === 'suspect'
  }

  #holders(space: Space): readonly SpaceHolder[] {
    if (this.#closed) throw new SkeinError('closed', 'the node is closed')
    return this.#node.machine.holders.keepers(space).sort((a, b) => (a.node < b.node ? -1 : 1))
  }

  /** The holders that can be reached from here; none if the space was deleted. */
  #within(space: Space): readonly SpaceHolder[] {
    if (space.deleted) return []
    return this.#holders(space).filter((member) => this.#node.machine.holders.reaches(space, member))
  }

  #has(space: Space, node: NodeId, dots: readonly Dot[]): boolean {
    const { cut } = this.#node.machine.replica
    return dots.every(({ origin, seq }) => cut.storedBy(space.id, node, origin) >= seq)
  }

  /** Each member that may hold the space, absent or not, has this dot on its disk. */
  hasEverywhere(space: Space, dot: Dot): boolean {
    return this.#lacking(space, [dot]).length === 0
  }

  /**
   * Waits until every member that may hold the space has stored what this node has now, and this node has what they wrote before that.
   * Unlike `synced`, it counts absent members of the roster, and returns at once if there is one. Returns the members that prevent it.
   */
  async barrier(space: Space, options: Pick<ReachOptions, 'timeoutMs' | 'signal'>): Promise<readonly string[]> {
    const { timeoutMs = reachTimeoutMs, signal } = options
    const { holders, membership, replica } = this.#node.machine
    const members = [...new Set([...replica.cut.waitedFor(space.id), ...holders.of(space).map(({ node }) => node)])]
    const present = this.#within(space).filter(
      ({ node }) => members.includes(node) && membership.member(node)?.state === 'alive',
    )
    const absent = members.filter((member) => !present.some(({ node }) => node === member))
    if (absent.length > 0 || members.length === 0) return absent
    const dots = [...space.vector].map(([origin, seq]) => ({ origin, seq }))
    const lacking = (): NodeId[] => members.filter((node) => !this.#has(space, node, dots))
    const endMs = this.#node.now() + timeoutMs
    // Only a report that follows the confirmation lists all that its sender wrote before it had the dots.
    const isStored = (): boolean => lacking().length === 0
    if (!isStored() && !(await this.#wait(isStored, timeoutMs, signal, () => this.#ask(space, dots)))) return lacking()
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

  #lacking(space: Space, dots: readonly Dot[]): NodeId[] {
    const { machine } = this.#node
    const members = [...machine.membership.members()].map(({ node }) => node)
    const holders = members.filter((node) => machine.holders.holds(space, node) !== false)
    const all = new Set([...machine.replica.cut.waitedFor(space.id), ...holders])
    return [...all].filter((node) => !this.#has(space, node, dots))
  }

  /**
   * The members that do not confirm in time what is here now. Unlike `reached`, it also waits for those that are away, unless they were closed.
   * `beyond`: living members that only others can ask, because neither they nor this node can dial.
   */
  async missing(spaces: readonly Space[]): Promise<Readonly<Record<'late' | 'beyond', readonly NodeId[]>>> {
    const { machine } = this.#node
    const stages = spaces.map((space) => {
      return { space, dots: [...space.vector].map(([origin, seq]): Dot => ({ origin, seq })) }
    })
    const lacking = (isBeyond: boolean): NodeId[] => {
      const nodes = stages.flatMap(({ space, dots }) =>
        this.#lacking(space, dots).filter((node) => {
          const member = machine.membership.member(node)
          if (member?.state === 'left') return false
          return isBeyond === (member !== undefined && this.#isAlive(node) && !machine.holders.reaches(space, member))
        }),
      )
      return [...new Set(nodes)]
    }
    const isDone = (): boolean => lacking(false).length === 0
    const ask = (): void => stages.forEach(({ space, dots }) => this.#ask(space, dots))
    if (!isDone()) await this.#wait(isDone, reachTimeoutMs, undefined, ask)
    return { late: lacking(false), beyond: lacking(true) }
  }

  /** Calls `ask` now and at intervals until `isDone`. Returns false at the timeout. */
  async #wait(
    isDone: () => boolean,
    timeoutMs: number,
    signal: AbortSignal | undefined,
    ask: () => void,
  ): Promise<boolean> {
    if (!(timeoutMs >= 0)) throw new SkeinError('invalid_argument', 'timeoutMs is a number from 0')
    const givenUp = (): SkeinError => new SkeinError('aborted', 'it was given up', {}, signal?.reason)
    if (signal?.aborted === true) throw givenUp()
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    const look = (): void => {
      if (this.#closed) reject(new SkeinError('closed', 'the node was closed meanwhile'))
      else if (isDone()) resolve(true)
      else return
      // Hundreds of reports may arrive in this turn before the waiting caller continues.
      this.#listeners.delete(look)
    }
    const abort = (): void => reject(givenUp())
    this.#listeners.add(look)
    signal?.addEventListener('abort', abort)
    const again = setInterval(() => {
      ask()
      look()
    }, askAgainMs)
    const end = setTimeout(() => resolve(isDone()), Math.min(timeoutMs, mostTimerMs))
    try {
      ask()
      look()
      return await promise
    } finally {
      clearInterval(again)
      clearTimeout(end)
      this.#listeners.delete(look)
      signal?.removeEventListener('abort', abort)
    }
  }
}

/**
 * Returns a check whether `isSo` holds for all items. It runs often, with many spaces and a report on each from every
 * member. So it looks only at one item that did not pass yet, and finally at all of them again, because an item may no
 * longer pass.
 */
function all<Item>(items: readonly Item[], isSo: (item: Item) => boolean): () => boolean {
  let open = [...items]
  return () => {
    while (open.length > 0 && isSo(open.at(-1) as Item)) open.pop()
    if (open.length > 0) return false
    open = items.filter((item) => !isSo(item))
    return open.length === 0
  }
}

/** The number of deltas in `one` that `other` lacks. */
function lacks(one: StoredVector, other: Seen): number {
  let count = 0
  for (const [origin, seq] of one) count += Math.max(0, seq - (other.get(origin) ?? 0))
  return count
}

function addUp(sums: Map<string, Exchanged>, report: SessionReport): void {
  const { peer: node, space } = report
  const id = `${node} ${space.name}`
  const sum = { space: space.name, node, ...sums.get(id) } as { -readonly [Key in keyof Exchanged]: Exchanged[Key] }
  for (const name of counted) sum[name] = report[name] + (sum[name] ?? 0)
  sums.set(id, sum)
}

function rootText(root: Uint32Array): string {
  return [...root.subarray(0, 4)].map((lane) => lane.toString(16).padStart(8, '0')).join('')
}
