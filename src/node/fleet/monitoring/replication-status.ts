/**
 * Reports how replication is going, as far as this node knows. Everything about a peer comes from that peer's last
 * report, and carries the report's age. The size of the result and the traffic that it causes are bounded.
 */
import { checkOptions } from '../../../base/check-options.ts'
import { SkeinError } from '../../../base/errors.ts'
import { toHex } from '../../../base/encoding/bytes.ts'
import { rootBytes } from '../../../anti-entropy/merkle-digest-arithmetic.ts'
import { nodeOf } from '../../../crdt/version-vector.ts'
import type { StoredVector } from '../../../replica/pruning/durable-vectors.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { Journal, JournalIncident } from '../journal/journal.ts'
import { intervalMs, windowMs } from '../journal/time-series.ts'
import type { WriteLatency } from './write-latency.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { MemberStatus, Peers } from '../membership/peer-status.ts'
import { findOutage, isExpected, isReachable } from '../membership/reachability.ts'
import type { Fleet } from '../replication/replication-progress.ts'
import { statusLimits, type ReplicationStatus } from './replication-status-schema.ts'
import { VectorMatrix } from './vector-matrix.ts'

type Clocks = NonNullable<ReplicationStatus['clocks']>
type ReplicaRow = Clocks['replicas'][number]

export interface ReplicationOptions {
  /** The space whose version vectors are reported. By default, the one with the largest log. */
  readonly space?: string | undefined
}

/** The client on whose behalf the status is built. */
interface Reader {
  /** The client's id in the fair scheduler. */
  readonly id?: string
  canSee(space: string): boolean
}

/** How long a request waits for fresh reports: one disk sync and one intercontinental round trip. */
const refreshTimeoutMs = 300
/**
 * Fresh reports are requested at no more than this rate, counted in entries of version vectors. That allows a refresh
 * every two seconds with 100 nodes that all write. Beyond it, the status shows older reports.
 */
const entriesPerSecond = 5_000
const minEntriesPerRefresh = 250
const burstMs = 1_000
const staleAfterMs = 10_000

interface ReplicationHost extends Pick<
  NodeCore,
  'id' | 'replica' | 'machine' | 'scheduler' | 'now' | 'checkReadable' | 'yieldToScheduler'
> {
  readonly fleet: Pick<Fleet, 'refreshReports' | 'reportsElsewhere' | 'health' | 'lag'>
  readonly peers: Pick<Peers, 'members' | 'names' | 'nameOf'>
  readonly writeLatency: WriteLatency
  readonly journal: Journal
}

export class Replication {
  readonly #node: ReplicationHost
  readonly #startedMs: number
  /** When the refreshes so far will have been paid for at `entriesPerSecond`, on the monotonic clock. */
  #refreshesPaidMs = -Infinity

  constructor(node: ReplicationHost) {
    this.#node = node
    this.#startedMs = node.now()
  }

  /**
   * Returns the members and links, the Merkle roots of the spaces, the version vectors of one space on all replicas,
   * recent anti-entropy sessions, and the lag and conflict rate of the last ten minutes. It first asks the replicas of
   * that space for fresh reports, and waits up to 300 ms for them.
   */
  async status(options: ReplicationOptions = {}): Promise<ReplicationStatus> {
    return this.statusFor({ canSee: () => true }, checkOptions(options, ['space']))
  }

  /** @internal Like `status`, without the spaces that the reader may not see. */
  async statusFor(reader: Reader, options: ReplicationOptions): Promise<ReplicationStatus> {
    const node = this.#node
    node.checkReadable()
    const spaces = node.replica.spaces.filter(({ name }) => reader.canSee(name))
    const selected = selectSpace(spaces, options.space)
    node.writeLatency.startSampling()
    if (selected !== undefined) await this.#refresh(selected)

    const peers = node.peers.members().filter(isExpected)
    const names = node.peers.names()
    const nameOf = (id: string): string => node.peers.nameOf(id, names)
    // Peers that do not respond come first, so that the limit does not hide them.
    const listed = peers
      .toSorted((a, b) => Number(a.state === 'alive') - Number(b.state === 'alive'))
      .slice(0, statusLimits.nodes - 1)
      .map((peer) => ({ ...peer, name: nameOf(peer.node) }))
      .sort(byName)
    const clocks = selected && (await this.#clocks(selected, listed, nameOf, reader))
    const summaries = await this.#summarizeSpaces(spaces, peers, selected, reader)
    const outage = findOutage(peers)
    const nowMs = node.now()
    const listedIds = new Set(listed.map((peer) => peer.node))
    return {
      node: node.id,
      nowMs,
      nodeCount: peers.length + 1,
      nodes: [
        { node: node.id, name: nameOf(node.id), state: 'alive', reachable: true, linked: false },
        ...listed.map((peer) => ({
          node: peer.node,
          name: peer.name,
          state: peer.state,
          reachable: isReachable(peer),
          linked: peer.linked,
          roundTripMs: node.machine.links.peer(peer.node as NodeId)?.roundTripsMs?.at(-1),
        })),
      ],
      unreachable: outage && {
        count: outage.members.length,
        sinceMs: outage.forMs === undefined ? undefined : nowMs - outage.forMs,
      },
      relays: node.journal
        .relays(nowMs)
        .filter(({ writer, relay }) => listedIds.has(writer) && listedIds.has(relay))
        .slice(0, statusLimits.nodes)
        .map(({ writer, relay }) => ({ writer, relay })),
      spaceCount: spaces.length,
      spaces: summaries,
      clocks,
      sessions: node.journal.sessions().filter(({ space }) => reader.canSee(space)),
      history: this.#history(peers, nowMs),
    }
  }

  /**
   * @internal Counts the deltas that this node is known to lack, plus those that some unreachable member has not
   * confirmed. Reachable members are left out, because their reports trail the writes even in a healthy fleet.
   */
  divergence(): number {
    const { fleet, peers, replica } = this.#node
    const unreachable = findOutage(peers.members())?.members ?? []
    let deltas = fleet.health().gaps
    if (unreachable.length === 0) return deltas
    for (const space of replica.spaces) {
      deltas += Math.max(0, ...unreachable.map(({ node }) => fleet.lag(space, node).missingOnPeer))
    }
    return deltas
  }

  async #refresh(space: Space): Promise<void> {
    const nowMs = performance.now()
    if (this.#refreshesPaidMs > nowMs + burstMs) return
    const entries = this.#node.machine.replicaSets.of(space).length * (space.vector.size + 1)
    const costMs = (1000 * Math.max(entries, minEntriesPerRefresh)) / entriesPerSecond
    this.#refreshesPaidMs = Math.max(this.#refreshesPaidMs, nowMs) + costMs
    await this.#node.fleet.refreshReports(space, refreshTimeoutMs)
  }

  /** Returns the peers that replicate the space. That is unknown for an unreachable peer, so it is included. */
  #replicasOf(space: Space, peers: readonly MemberStatus[]): readonly MemberStatus[] {
    return peers.filter(({ node }) => this.#node.machine.replicaSets.holds(space, node as NodeId) !== false)
  }

  async #clocks(
    space: Space,
    peers: readonly MemberStatus[],
    nameOf: (node: string) => string,
    reader: Reader,
  ): Promise<Clocks> {
    const { id, replica, journal, scheduler } = this.#node
    const replicas = this.#replicasOf(space, peers)
    const matrix = new VectorMatrix()
    const vectors = new Map<string, StoredVector>()
    for (const { node } of replicas) {
      if (!scheduler.hasTime()) await this.#node.yieldToScheduler(reader.id)
      const vector = replica.frontier.vectorOf(space.id, node as NodeId)
      if (vector === undefined) continue
      vectors.set(node, vector)
      matrix.add(node, vector)
    }
    matrix.add(id, space.vector)
    vectors.set(id, space.vector)

    const columns = matrix.columns(statusLimits.origins)
    const epochs = Map.groupBy(columns, ({ origin }) => nodeOf(origin))
    const origins = columns
      .map(({ origin, newest }) => {
        const epoch = epochs.get(nodeOf(origin))?.length === 1 ? '' : `/${origin.slice(16, 20)}`
        return { origin, name: nameOf(nodeOf(origin)) + epoch, newest }
      })
      .sort(byName)
    const positionOf = (node: string): Pick<ReplicaRow, 'node' | 'vector' | 'lacks'> => {
      const vector = vectors.get(node)
      // A report may have arrived while this method yielded, so a sequence number can exceed `newest`.
      const seqs = vector && origins.map(({ origin, newest }) => Math.min(newest, vector.get(origin) ?? 0))
      return { node, vector: seqs, lacks: matrix.lacks(node) }
    }

    const nowMs = this.#node.now()
    const ageOf = (atMs: number): number => Math.max(0, nowMs - atMs)
    const hash = shortRoot(space)
    const rows = replicas.map(({ node, state }): ReplicaRow => {
      // What such a peer reported over an earlier link would show a lag that it does not have.
      if (this.#node.fleet.reportsElsewhere(node as NodeId)) return { node, stale: true, distant: true }
      const { vectorAtMs, digest } = journal.reportsOf(space, node)
      const reportAgeMs = vectorAtMs === undefined ? undefined : ageOf(vectorAtMs)
      return {
        ...positionOf(node),
        reportAgeMs,
        stale: state !== 'alive' || (reportAgeMs ?? Infinity) > staleAfterMs,
        root: digest && { hash: digest.root, ageMs: ageOf(digest.atMs), verdict: verdictOf(digest, hash) },
      }
    })
    const own = { ...positionOf(id), reportAgeMs: 0, stale: false, root: { hash, ageMs: 0, verdict: 'equal' } } as const
    return { space: space.name, originCount: matrix.originCount, origins, replicas: [own, ...rows] }
  }

  /** Compares the root of each space with the peers' last digests. Lists the selected space and the least confirmed. */
  async #summarizeSpaces(
    spaces: readonly Space[],
    peers: readonly MemberStatus[],
    selected: Space | undefined,
    reader: Reader,
  ): Promise<ReplicationStatus['spaces']> {
    const summaries: ReplicationStatus['spaces'][number][] = []
    for (const space of spaces) {
      if (!this.#node.scheduler.hasTime()) await this.#node.yieldToScheduler(reader.id)
      const root = shortRoot(space)
      const replicas = this.#replicasOf(space, peers)
      const counts = { equal: 0, different: 0, unreachable: 0 }
      for (const peer of replicas) {
        const { digest } = this.#node.journal.reportsOf(space, peer.node)
        const verdict = isReachable(peer) ? digest && verdictOf(digest, root) : 'unreachable'
        if (verdict !== undefined && verdict !== 'undecided') counts[verdict]++
      }
      summaries.push({
        name: space.name,
        root,
        entries: space.entries.reportedCount,
        peers: replicas.length,
        ...counts,
      })
    }
    return summaries
      .sort(
        (a, b) =>
          Number(b.name === selected?.name) - Number(a.name === selected?.name) ||
          b.different - a.different ||
          b.peers - b.equal - (a.peers - a.equal),
      )
      .slice(0, statusLimits.spaces)
      .sort(byName)
  }

  #history(peers: readonly MemberStatus[], nowMs: number): ReplicationStatus['history'] {
    const { writeLatency, journal } = this.#node
    return {
      fromMs: Math.min(nowMs, Math.max(this.#startedMs, nowMs - windowMs)),
      intervalMs,
      arrival: writeLatency.arrival.history(nowMs),
      acknowledged: writeLatency.acknowledged.history(nowMs),
      rates: journal.rates.read(nowMs).map(({ atMs, value }) => ({ atMs, ...value })),
      outages: outagesOf(journal.incidents(nowMs - windowMs), peers, nowMs),
    }
  }
}

/** Returns the periods in which any of the peers was unreachable. A period that continues has no end. */
function outagesOf(
  incidents: readonly JournalIncident[],
  peers: readonly MemberStatus[],
  nowMs: number,
): NonNullable<ReplicationStatus['history']>['outages'] {
  const byId = new Map(peers.map((peer) => [peer.node, peer]))
  const periods: { readonly fromMs: number; toMs: number }[] = []
  for (const { name, sinceMs, untilMs } of incidents) {
    const peer = name[0] === 'node' ? byId.get(name[1] ?? '') : undefined
    if (peer === undefined) continue
    // A link to the peer can open before the failure detector reports it alive.
    const toMs = untilMs ?? (isReachable(peer) ? nowMs : Infinity)
    const last = periods.at(-1)
    if (last !== undefined && sinceMs <= last.toMs) last.toMs = Math.max(last.toMs, toMs)
    else periods.push({ fromMs: sinceMs, toMs })
  }
  return periods.map(({ fromMs, toMs }) => (toMs === Infinity ? { fromMs } : { fromMs, toMs }))
}

function selectSpace(spaces: readonly Space[], name: string | undefined): Space | undefined {
  if (name === undefined) return spaces.toSorted((a, b) => b.history.logBytes - a.history.logBytes)[0]
  const space = spaces.find((candidate) => candidate.name === name)
  if (space !== undefined) return space
  throw new SkeinError('not_found', `space ${name} does not exist on this node`, { space: name })
}

/** Returns as much of the Merkle root as a digest carries. */
function shortRoot({ tree }: Space): string {
  return toHex(rootBytes(tree.root))
}

function verdictOf(
  digest: { readonly root: string; readonly found: string },
  localRoot: string,
): NonNullable<ReplicaRow['root']>['verdict'] {
  if (digest.root === localRoot) return 'equal'
  return digest.found === 'unequal' ? 'different' : 'undecided'
}

/** Orders by name, with `node-2` before `node-10`. */
function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  const [left, right] = [a.name, b.name].map((name) => name.replaceAll(/\d+/g, (digits) => digits.padStart(10, '0')))
  return left === right ? 0 : (left as string) < (right as string) ? -1 : 1
}
