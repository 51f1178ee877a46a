/**
 * Records this node's observations in its journal: replication, nodes and agents that come and go and, every minute,
 * the state of features. It saves the journal every minute, and when the node stops.
 */
import type { AntiEntropyReport, SessionReport } from '../anti-entropy/outputs-and-limits.ts'
import { toHex } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { nodeOf } from '../crdt/version-vector.ts'
import { isSystemKey } from '../base/reserved-keys.ts'
import type { MachineEvent } from './machine/input-output.ts'
import type { AppliedDelta } from '../replica/replica.ts'
import type { Space } from '../replica/space.ts'
import { leavingMs, parseAgentLocation, setForPeer, type JournalName, type Journal } from './fleet/journal/journal.ts'
import type { NodeCore } from './driver/node-core-interface.ts'
import type { Fleet } from './fleet/replication/replication-progress.ts'
import type { Peers } from './fleet/membership/peer-status.ts'
import { findOutage } from './fleet/membership/reachability.ts'
import type { NodeHooks } from './hooks.ts'

const minuteMs = 60_000
/**
 * A peer that is missing at most this many deltas is not recorded as lagging, since a few deltas are always in flight.
 */
const inFlightDeltas = 10
/** How long the journal remembers an agent that disappeared together with its node. */
const dayMs = 86_400_000
const confirmMs = 200
const maxKeysPerSession = 3

interface JournalWriterHost extends Pick<NodeCore, 'replica' | 'now'> {
  readonly journal: Journal
  readonly fleet: Pick<Fleet, 'confirm'>
  readonly peers: Pick<Peers, 'list' | 'members'>
  readonly hooks: readonly NodeHooks[]
}

export class JournalWriter implements NodeHooks {
  readonly #node: JournalWriterHost
  /** What the anti-entropy sessions in progress have repaired, by peer. */
  readonly #repairs = new WeakMap<Space, Map<string, { newDeltas: number; readonly keys: string[] }>>()
  #timer: NodeJS.Timeout | undefined

  constructor(node: JournalWriterHost) {
    this.#node = node
  }

  start(): void {
    this.#timer = setInterval(() => void this.#minute(), minuteMs).unref()
    void this.#sample().catch(ignoreSkeinError)
  }

  stop(): void {
    clearInterval(this.#timer)
    this.#node.journal.save()
  }

  event(event: MachineEvent): void {
    const { journal } = this.#node
    const nowMs = this.#node.now()
    if (event.kind === 'member') {
      const { node, state } = event.member
      const name: JournalName = ['node', node]
      // A node that left cleanly is not expected back, so remove its journal value instead of recording it as down.
      if (state === 'left') journal.set(name, null)
      else if (state === 'dead') this.#recordDown(node)
      else if (Number(journal.get(...name) ?? -1) < 0) journal.set(name, 0)
    } else if (event.kind === 'retired') {
      journal.set(['node', event.node], null)
    } else if (event.kind === 'presence') {
      const { space: id, agent, node, value } = event.change
      const space = this.#node.replica.byId(id)?.name
      if (space === undefined) return
      const name: JournalName = ['agent', space, agent]
      const isKnown = journal.get(...name) === node
      // Record only when an agent arrives at or leaves a node. Changes of its presence value are too frequent to
      // record.
      if (isKnown === (value !== undefined)) return
      if (value !== undefined) journal.set(name, node)
      // Record the time at which the agent disappeared, in case the cause is a failure of its node. If the node turns
      // out to be up, a later `#sample` removes this record.
      else journal.set(name, `${node}@${nowMs}`)
    } else if (event.kind === 'peer-report') this.#recordReport(event.report, nowMs)
    else if (event.kind === 'session') this.#recordSession(event.report, nowMs)
  }

  /** Begins the outage of a member, at the time that the status and the health report give for it. */
  #recordDown(id: string): void {
    const { journal, peers } = this.#node
    if (Number(journal.get('node', id) ?? 0) < 0) return
    const forMs = peers.members().find(({ node }) => node === id)?.unreachableForMs ?? 0
    journal.set(['node', id], forMs - this.#node.now())
  }

  #recordReport(report: Exclude<AntiEntropyReport, SessionReport>, atMs: number): void {
    // An equal digest of a durable replica tells this node the peer's version vector too.
    const hasVector = report.kind === 'stored' || (report.found === 'equal' && report.durable)
    this.#node.journal.addReports(report.space, report.peer, {
      ...(report.kind === 'compared' && { digest: { atMs, root: toHex(report.root), found: report.found } }),
      ...(hasVector && { vectorAtMs: atMs }),
    })
  }

  #recordSession({ kind: _kind, space, ...report }: SessionReport, atMs: number): void {
    const inProgress = report.step === 'deltas' ? this.#repairs.get(space) : undefined
    const repairs = inProgress?.get(report.peer) ?? { newDeltas: 0, keys: [] }
    inProgress?.delete(report.peer)
    this.#node.journal.addSession({ ...report, ...repairs, space: space.name, atMs })
  }

  /** Records whether the store rejects writes. */
  storeRejecting(error: SkeinError | undefined): void {
    this.#node.journal.set(['disk'], error === undefined ? 0 : -this.#node.now())
  }

  applied(applied: AppliedDelta): void {
    const { delta, source, nowMs } = applied
    const { journal } = this.#node
    journal.rates.at(nowMs).changes++
    if (source?.from !== undefined && source.cause === 'catch-up') this.#recordRepair(applied, source.from)
    else if (source?.from !== undefined && source.hops === 2)
      journal.addRelay(delta.origin, { writer: nodeOf(delta.origin), relay: source.from, atMs: nowMs })
  }

  #recordRepair({ space, delta }: AppliedDelta, peer: string): void {
    const repairs = this.#repairs.get(space)?.get(peer) ?? { newDeltas: 0, keys: [] }
    if (repairs.newDeltas++ === 0) setForPeer(this.#repairs, space, peer, repairs)
    for (const { key } of [...delta.clears, ...delta.writes]) {
      if (repairs.keys.length === maxKeysPerSession) break
      if (!isSystemKey(key) && !repairs.keys.includes(key)) repairs.keys.push(key)
    }
  }

  async #minute(): Promise<void> {
    try {
      await this.#sample()
      // A member that went down while this node was not running causes no event.
      for (const { node } of findOutage(this.#node.peers.members())?.members ?? []) this.#recordDown(node)
      this.#node.journal.save()
    } catch (error) {
      ignoreSkeinError(error)
    }
  }

  async #sample(): Promise<void> {
    const node = this.#node
    const { journal } = node
    await journal.load().catch(ignoreSkeinError)
    journal.forgetSpaces((space) => node.replica.tombstones.has(space) && node.replica.find(space) === undefined)
    await node.fleet.confirm(confirmMs)
    const peers = node.peers.list()
    for (const [name] of journal.all('node')) if (!peers.some((peer) => peer.node === name[1])) journal.set(name, null)
    for (const { node: peer, state, spaces, ...more } of peers) {
      const { name } = more as { readonly name?: string }
      // The names of diskless members would accumulate, since each start of one has a new id.
      if (name !== undefined && more.diskless !== true) journal.set(['name', peer], name)
      if (state !== 'alive' && state !== 'suspect') continue
      const missing = spaces.reduce((sum, { missingOnPeer }) => sum + missingOnPeer, 0)
      // Only linked members report, so what another has not confirmed says nothing about its lag.
      journal.set(['node', peer], more.linked && missing > inFlightDeltas ? missing : 0)
    }
    for (const [name, at] of journal.all('agent')) {
      const { peer, goneMs } = parseAgentLocation(at)
      const isBack = Number(journal.get('node', peer) ?? 0) >= 0
      if (goneMs !== undefined && goneMs < node.now() - (isBack ? leavingMs : dayMs)) journal.set(name, null)
    }
    for (const hooks of node.hooks) await hooks.sampleJournal?.()
  }
}

/** Ignores a `SkeinError`: the node is closing, or its store is corrupt, which is reported elsewhere. */
function ignoreSkeinError(error: unknown): undefined {
  if (!(error instanceof SkeinError)) throw error
  return undefined
}
