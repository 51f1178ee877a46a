/**
 * Records what a node observes of replication: the last report of each peer, anti-entropy sessions, relayed deltas,
 * outages, and the rates of changes and conflicts. It sends nothing, stores nothing on disk, and uses bounded memory.
 */
import type { AntiEntropyReport, Comparison, SessionReport } from '../../anti-entropy/outputs-and-limits.ts'
import { toHex } from '../../base/encoding/bytes.ts'
import { nodeOf } from '../../crdt/version-vector.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../replica/system-keys.ts'
import type { NodeHooks } from '../lifecycle-hooks.ts'
import type { MachineEvent } from '../machine/input-output.ts'
import { IntervalSeries, windowMs } from '../metrics/time-series.ts'
import type { NodeCore } from '../node-core-interface.ts'
import type { Peers } from './peer-status.ts'
import { findOutage } from './reachability.ts'

/** What a peer last reported about one space. The version vector itself is in the stable frontier. */
export interface PeerReports {
  vectorAtMs?: number
  digest?: { readonly atMs: number; readonly root: string; readonly found: Comparison }
}

/** The deltas of a session that this node did not have yet, and the first few keys that they changed. */
interface Repairs {
  newDeltas: number
  readonly keys: string[]
}

export interface RecordedSession extends Omit<SessionReport, 'kind' | 'space'>, Readonly<Repairs> {
  readonly atMs: number
  readonly space: string
}

/** A delta that `writer` pushed to `relay`, which forwarded it to this node. It proves a link between the two. */
interface Relay {
  readonly writer: string
  readonly relay: string
  readonly atMs: number
}

interface Period {
  readonly fromMs: number
  toMs?: number
}

// These limits are untuned.
const maxPeers = 1_000
const maxKeysPerSession = 3
const maxOutages = 50
/** This many of the latest sessions are retained, and as many of the largest. */
const maxSessions = 10
const relayExpiryMs = 60_000

interface HistoryHost extends Pick<NodeCore, 'now'> {
  readonly peers: Pick<Peers, 'members'>
}

export class ReplicationHistory implements NodeHooks {
  readonly rates: IntervalSeries<{ changes: number; conflictsOpened: number; conflictsClosed: number }> =
    new IntervalSeries(() => ({ changes: 0, conflictsOpened: 0, conflictsClosed: 0 }))
  readonly #node: HistoryHost
  readonly #reports = new WeakMap<Space, Map<string, PeerReports>>()
  /** The repairs of the sessions in progress, by peer. */
  readonly #repairs = new WeakMap<Space, Map<string, Repairs>>()
  /** The last relay of each origin. */
  readonly #relays = new Map<string, Relay>()
  #latestSessions: readonly RecordedSession[] = []
  /** Under load, many small sessions would displace the one that repaired a partition, so large ones are kept apart. */
  #largestSessions: readonly RecordedSession[] = []
  #outages: readonly Period[] = []

  constructor(node: HistoryHost) {
    this.#node = node
  }

  applied({ space, delta, source, nowMs }: AppliedDelta): void {
    this.rates.at(nowMs).changes++
    if (source?.from === undefined) return
    if (source.cause === 'catch-up') {
      const repairs = entryOf(this.#repairs, space, source.from, () => ({ newDeltas: 0, keys: [] }))
      repairs.newDeltas++
      for (const { key } of [...delta.clears, ...delta.writes]) {
        if (repairs.keys.length === maxKeysPerSession) break
        if (!isSystemKey(key) && !repairs.keys.includes(key)) repairs.keys.push(key)
      }
    } else if (source.hops === 2) {
      setBounded(this.#relays, delta.origin, { writer: nodeOf(delta.origin), relay: source.from, atMs: nowMs })
    }
  }

  event(event: MachineEvent): void {
    if (event.kind === 'peer-report') this.#onReport(event.report)
    else if (event.kind === 'session') this.#onSession(event.report)
    else if (event.kind === 'member' && (event.member.state === 'dead' || event.before === 'dead')) this.#trackOutage()
    else if (event.kind === 'conflict') {
      const { change } = event.event
      if (change === 'opened' || change === 'reopened') this.rates.at(this.#node.now()).conflictsOpened++
      else if (change === 'closed') this.rates.at(this.#node.now()).conflictsClosed++
    }
  }

  #onReport(report: Exclude<AntiEntropyReport, SessionReport>): void {
    const atMs = this.#node.now()
    const reports = entryOf(this.#reports, report.space, report.peer, (): PeerReports => ({}))
    if (report.kind === 'compared') reports.digest = { atMs, root: toHex(report.root), found: report.found }
    // An equal digest of a durable replica tells this node the peer's version vector too.
    if (report.kind === 'stored' || (report.found === 'equal' && report.durable)) reports.vectorAtMs = atMs
  }

  #onSession({ kind: _kind, space, ...report }: SessionReport): void {
    const inProgress = report.step === 'deltas' ? this.#repairs.get(space) : undefined
    const repairs = inProgress?.get(report.peer) ?? { newDeltas: 0, keys: [] }
    inProgress?.delete(report.peer)
    const session = { ...report, ...repairs, space: space.name, atMs: this.#node.now() }
    this.#latestSessions = [session, ...this.#latestSessions].slice(0, maxSessions)
    this.#largestSessions = [session, ...this.#largestSessions.filter(({ atMs }) => atMs > session.atMs - windowMs)]
      .sort((a, b) => sizeOf(b) - sizeOf(a))
      .slice(0, maxSessions)
  }

  /** Starts or ends the current outage, according to whether any member is unreachable. */
  #trackOutage(): void {
    const nowMs = this.#node.now()
    const outage = findOutage(this.#node.peers.members())
    const current = this.#outages.find(({ toMs }) => toMs === undefined)
    if (outage === undefined) {
      if (current !== undefined) current.toMs = nowMs
    } else if (current === undefined) {
      this.#outages = [...this.#outages, { fromMs: nowMs - (outage.forMs ?? 0) }].slice(-maxOutages)
    }
  }

  reportsOf(space: Space, node: string): Readonly<PeerReports> {
    return this.#reports.get(space)?.get(node) ?? {}
  }

  /** Returns the latest and the largest sessions, newest first. */
  sessions(): RecordedSession[] {
    return [...new Set([...this.#latestSessions, ...this.#largestSessions])].sort((a, b) => b.atMs - a.atMs)
  }

  relays(nowMs: number): Relay[] {
    return [...this.#relays.values()].filter(({ atMs }) => atMs > nowMs - relayExpiryMs)
  }

  /** Returns the recent periods in which a member was unreachable. A period that continues has no end. */
  outages(nowMs: number): Readonly<Period>[] {
    // An outage can also start or end without an event: with a restart of this node, or when a member is forgotten.
    this.#trackOutage()
    return this.#outages.filter(({ toMs = nowMs }) => toMs > nowMs - windowMs).map((period) => ({ ...period }))
  }
}

function sizeOf({ newDeltas, deltasOut, cellsIn, cellsOut }: RecordedSession): number {
  return newDeltas + deltasOut + cellsIn + cellsOut
}

/** Returns the entry of a peer in a space, creating it if necessary. */
function entryOf<Entry>(
  bySpace: WeakMap<Space, Map<string, Entry>>,
  space: Space,
  peer: string,
  create: () => Entry,
): Entry {
  let byPeer = bySpace.get(space)
  if (byPeer === undefined) bySpace.set(space, (byPeer = new Map<string, Entry>()))
  let entry = byPeer.get(peer)
  if (entry === undefined) setBounded(byPeer, peer, (entry = create()))
  return entry
}

/** Sets an entry, and evicts the one that was added first if the map then exceeds `maxPeers`. */
function setBounded<Entry>(map: Map<string, Entry>, key: string, entry: Entry): void {
  map.set(key, entry)
  if (map.size > maxPeers) map.delete(map.keys().next().value as string)
}
