/** Translates a node's events into log lines and metrics. All event messages are worded here. */
import {
  memberStates,
  type Commit,
  type MachineEvent,
  type SessionReport,
  type Space,
  type SyncEvent,
} from '@skein/core/plugin'
import type { Observer, SkeinNode, TransportEvent } from '@skein/core'
import { sizeText } from '@skein/core/base'
import { escalationReasons } from '@skein/core/tasks'
import { timeToMs } from '@skein/core/codecs'
import type { Loggers } from './log.ts'
import type { Metrics } from './metrics.ts'
import type { TracedDot, Tracing } from './trace.ts'
import { ownVersion } from '@skein/core/data-dir'
import { maxMetricLabelValues } from './metrics.ts'

/** Deltas per batch that get a trace span for their write to disk. No trace viewer shows more spans. */
const maxTracedDeltas = 10_000

/** Origins whose histogram is remembered, because finding it by its labels is too slow for every delta. */
const maxCachedOrigins = 1024

interface ObserverDeps {
  readonly log: Loggers
  readonly metrics: Metrics
  readonly tracing: Tracing | undefined
}

/**
 * Maximum number of distinct recurring problems, such as failed dials, whose first occurrence is logged as a warning. A
 * few examples suffice when most of a fleet is down.
 */
const maxLoggedProblems = 256
/** Minimum interval between log lines about slow requests, which are frequent on a busy host. */
const slowLogIntervalMs = 10_000
/** Interval after which rejected unauthenticated connections are logged again. */
const relogIntervalMs = 3_600_000

function isFirstOccurrence(logged: Set<string>, key: string): boolean {
  if (logged.has(key) || logged.size >= maxLoggedProblems) return false
  logged.add(key)
  return true
}

export function createObserver({ log, metrics, tracing }: ObserverDeps): Observer {
  const [written, sent, received, duplicate, voided] = (
    ['written', 'sent', 'received', 'duplicate', 'void'] as const
  ).map((direction) => metrics.counter('deltas_total', { direction })) as [Count, Count, Count, Count, Count]
  const [writtenBytes, sentBytes, receivedBytes, duplicateBytes] = (
    ['written', 'sent', 'received', 'duplicate'] as const
  ).map((direction) => metrics.counter('delta_bytes_total', { direction })) as [Count, Count, Count, Count]
  /** Node names, by node id. */
  const names = new Map<string, string>()
  const withNodeNames = (text: string): string => text.replaceAll(/\b[0-9a-f]{16}\b/g, (id) => names.get(id) || id)
  const failedAddresses = new Set<string>()
  /**
   * The failed handshakes that have already been logged since the last time a link came up. Includes both directions:
   * this node rejecting a peer, and a peer rejecting this node.
   */
  const rejections = new Set<string>()
  /**
   * Chooses the log level for a recurring problem, such as a failed dial that is retried: `warn` the first time, and
   * `debug` afterwards.
   */
  const levelOf = (logged: Set<string>, key: string): 'warn' | 'debug' =>
    isFirstOccurrence(logged, key) ? 'warn' : 'debug'
  metrics.counter('dial_failures_total', { code: 'peer_unreachable' })
  // Export these counters from startup, with the value 0. An alert on a counter's increase needs an earlier sample to
  // compare with.
  for (const kind of ['void', 'integrity', 'fork', 'space_mismatch', 'store'])
    metrics.counter('integrity_events_total', { kind })
  const droppedPeer = metrics.counter('dropped_total', { kind: 'peer' })
  const droppedWatcher = metrics.counter('dropped_total', { kind: 'watcher' })
  metrics.counter('dropped_total', { kind: 'deltas' })
  metrics.counter('conflicts_total', { rule: 'field', outcome: 'opened' })
  metrics.counter('conflicts_closed_total', { rule: 'field', by: 'policy' })
  metrics.counter('conflict_repeats_total', { rule: 'field' })
  for (const kind of ['notify', 'resolve', 'detect', 'compensate'])
    metrics.counter('conflict_jobs_total', { kind, outcome: 'done' })
  for (const reason of escalationReasons) {
    metrics.counter('escalations_total', { reason })
    metrics.histogram('escalation_wait_seconds', { reason, by: 'agent' })
  }
  metrics.counter('peer_faults_total', { code: 'malformed' })
  metrics.counter('arbiter_requests_total', { outcome: 'failed' })
  const stepped = metrics.histogram('merge_seconds', {})
  const lags = new Map<string, (seconds: number) => void>()
  const lagOf = (origin: string): ((seconds: number) => void) => {
    let observe = lags.get(origin)
    if (observe !== undefined) return observe
    if (lags.size >= maxCachedOrigins) lags.clear()
    lags.set(origin, (observe = metrics.histogram('convergence_lag_seconds', { origin })))
    return observe
  }
  const probed = metrics.histogram('probe_seconds', {})
  const commits = {
    memory: metrics.histogram('store_commit_seconds', { durability: 'memory' }),
    os: metrics.histogram('store_commit_seconds', { durability: 'os' }),
    disk: metrics.histogram('store_commit_seconds', { durability: 'disk' }),
  }
  let [worstLagMs, quietUntilMs] = [0, 0]
  metrics.gauge('loop_lag_seconds', () => {
    const seconds = worstLagMs / 1000
    worstLagMs = 0
    return [[{}, seconds]]
  })
  const uncommitted = tracing === undefined ? undefined : new CommitTracer(tracing)
  return {
    applied({ space, delta, body, nowMs, own, source, fault }, batch) {
      if (fault !== undefined) voided()
      const count = own ? written : received
      count()
      const bytes = own ? writtenBytes : receivedBytes
      bytes(body.length)
      const writtenMs = timeToMs(delta.time)
      if (source?.from !== undefined) lagOf(delta.origin)((nowMs - writtenMs) / 1000)
      const dot = { space: space.name, origin: delta.origin, seq: delta.seq }
      if (own) tracing?.span('write', dot, nowMs, nowMs)
      else tracing?.span('apply', dot, writtenMs, Math.max(writtenMs, nowMs))
      uncommitted?.add(batch, dot)
    },
    committed(commit) {
      commits[commit.durability](commit.tookMs / 1000)
      uncommitted?.committed(commit)
    },
    sent(to, space, { origin, seq, bodies }) {
      sent(bodies.length)
      for (const [index, body] of bodies.entries()) {
        sentBytes(body.length)
        if (tracing === undefined) continue
        const nowMs = Date.now()
        tracing.span('send', { space: space.name, origin, seq: seq + index }, nowMs, nowMs, { 'skein.peer': to })
      }
    },
    duplicateReceived(sizeBytes) {
      duplicate()
      duplicateBytes(sizeBytes)
    },
    stepped,
    eventLoopLag(lagMs) {
      worstLagMs = Math.max(worstLagMs, lagMs)
    },
    slowStep({ caller, operation }, ms) {
      if (performance.now() < quietUntilMs) return
      quietUntilMs = performance.now() + slowLogIntervalMs
      log.node.info({ caller, operation, ms: Math.round(ms) }, 'slow request blocked the event loop')
    },
    probed: (_node, tookMs) => probed(tookMs / 1000),
    peerFellBehind(node) {
      droppedPeer()
      log.gossip.info({ peer: node }, 'dropped the queue of a slow peer; it will catch up by anti-entropy')
    },
    watcherFellBehind: () => droppedWatcher(),
    event(event) {
      if (event.kind === 'peer' && event.state === 'up') rejections.clear()
      if (event.kind === 'member') names.set(event.member.node, event.member.name)
      if (event.kind !== 'rejected') return reportEvent(event, log, metrics)
      const { code, reason } = event
      log.transport[levelOf(rejections, reason)]({ code }, `rejected by a peer: ${withNodeNames(reason)}`)
    },
    arbiterAsked: (outcome) => metrics.counter('arbiter_requests_total', { outcome })(),
    arbiterChanged({ name, state, reason }) {
      if (state === 'up') return log.node.info({ arbiter: name }, 'arbiter available; exclusive tasks resume')
      log.node.warn({ arbiter: name }, `arbiter unavailable; only exclusive tasks are blocked: ${reason ?? ''}`)
    },
    taskEnded: (name, outcome) => metrics.counter('task_attempts_total', { name, outcome })(),
    driftDetected(kind, { drift, outOfBand }) {
      for (const [name, count] of Object.entries(drift)) {
        metrics.counter('drift_detected_total', { kind, class: name })(count)
      }
      metrics.counter('drift_out_of_band_total', { kind })(outOfBand)
    },
    driftRepaired(kind, { difference, by, repeats, tookMs, workflow = '' }) {
      const { class: name, confidence } = difference
      metrics.counter('drift_repaired_total', { kind, class: name, by, confidence: `${confidence}` })()
      metrics.counter('drift_repeats_total', { kind, class: name, workflow })(repeats > 0 ? 1 : 0)
      metrics.histogram('drift_repair_seconds', { kind })(tookMs / 1000)
    },
    taskTaken: (name, waitedMs) => metrics.histogram('task_wait_seconds', { name })(waitedMs / 1000),
    conflictJobEnded({ kind, name, outcome, count, seconds, error }) {
      metrics.counter('conflict_jobs_total', { kind, outcome })(count)
      const fields = { kind, name, count, seconds, ...(error !== undefined && { error }) }
      if (error === undefined) log.node.info(fields, `conflict job ${outcome}`)
      else log.node.warn(fields, `conflict job ${outcome}`)
    },
    localModelChanged(status) {
      const { model } = status
      if (status.state === 'failed')
        return log.node.warn({ model }, `model failed, and will be loaded again: ${status.reason}`)
      if (status.state === 'ready') return log.node.info({ model }, 'model loaded')
      if (status.download === undefined) return
      const { loadedBytes, totalBytes } = status.download
      log.node.info({ model }, `downloading a model: ${sizeText(loadedBytes)} of ${sizeText(totalBytes)}`)
    },
    storeRejecting(error) {
      if (error === undefined) return log.store.warn('the disk accepts writes again')
      const { code, message, retryable } = error
      const until = retryable ? 'until the disk recovers' : 'permanently'
      log.store.error({ code }, `rejecting writes ${until}: ${message}`)
    },
    scrubbed({ corruptions, corruptFile }) {
      for (const { file, offset, message } of corruptions) {
        metrics.counter('integrity_events_total', { kind: 'store' })()
        log.store.error({ file, offset }, `disk corruption: ${message}`)
      }
      if (corruptFile !== undefined) log.store.error({ code: corruptFile.code }, corruptFile.message)
    },
    cleanUpFailed({ code, message }) {
      log.store.warn({ code }, `clean-up of deleted data failed, and will be retried: ${message}`)
    },
    fault({ node, address, code, message }) {
      metrics.counter('peer_faults_total', { code })()
      const level = levelOf(rejections, `${node ?? address} ${code}`)
      log.transport[level]({ peer: node, address, code }, `rejected a peer: ${withNodeNames(message)}`)
    },
    linkFailed(address, error) {
      const { code, message } = error
      if (address === '') return log.transport.debug({ code }, message)
      metrics.counter('dial_failures_total', { code })()
      log.transport[levelOf(failedAddresses, address)]({ address, code }, `${message}; will retry periodically`)
    },
    broken(error) {
      log.node.fatal({ err: error }, 'fatal error; the node has stopped writing and sending')
    },
  }
}

type Count = (by?: number) => void

/**
 * Records a `commit` trace span for each delta once its write batch is on disk. Until then it remembers the deltas of
 * uncommitted batches, up to a limit.
 */
class CommitTracer {
  readonly #tracing: Tracing
  #waiting: { readonly batch: number; readonly dot: TracedDot }[] = []

  constructor(tracing: Tracing) {
    this.#tracing = tracing
  }

  add(batch: number, dot: TracedDot): void {
    if (this.#waiting.length < maxTracedDeltas) this.#waiting.push({ batch, dot })
  }

  committed({ batch, durability, fromMs, tookMs }: Commit): void {
    const from = this.#waiting.findIndex((pending) => pending.batch > batch)
    for (const { dot } of this.#waiting.splice(0, from < 0 ? this.#waiting.length : from)) {
      this.#tracing.span('commit', dot, fromMs, fromMs + tookMs, { 'skein.durability': durability })
    }
  }
}

function reportEvent(event: MachineEvent, log: Loggers, metrics: Metrics): void {
  const dropped = (kind: string, count: number): void => metrics.counter('dropped_total', { kind })(count)
  const integrity = (kind: string): void => metrics.counter('integrity_events_total', { kind })()
  switch (event.kind) {
    case 'peer':
      return log.transport.info({ peer: event.node }, `link ${event.state}`)
    case 'member': {
      const { node, state, address } = event.member
      return log.gossip[state === 'dead' ? 'warn' : 'info']({ peer: node, address }, `member ${state}`)
    }
    case 'void':
      integrity('void')
      return log.node.warn({ space: event.space, ...event.dot }, `a delta was applied without effect: ${event.reason}`)
    case 'sync':
      integrity(event.event.kind)
      return logSyncProblem(event.event, log)
    case 'session':
      return reportSession(event.report, log, metrics)
    case 'dropped':
      dropped('deltas', event.dots.length)
      return log.sync.warn(
        { space: event.space, count: event.dots.length },
        'dropped deltas whose dependencies no peer has',
      )
    case 'pruned': {
      const behind = event.blockers.map(({ node }) => node)
      return log.node.warn(
        { count: event.aboveFrontier, behind },
        'log exceeded its size limit; pruned deltas that some members are still missing',
      )
    }
    case 'conflict': {
      const {
        space,
        id,
        rule,
        severity,
        change,
        escalationReason: reason,
        by,
        repeats = 0,
        local,
        waitedMs,
      } = event.event
      metrics.counter('conflicts_total', { rule, outcome: change })()
      if (by !== undefined) metrics.counter('conflicts_closed_total', { rule, by })()
      if (local && waitedMs !== undefined && reason !== undefined && by !== undefined) {
        metrics.histogram('escalation_wait_seconds', { reason, by })(waitedMs / 1000)
      }
      if (reason !== undefined && change === 'opened') metrics.counter('escalations_total', { reason })()
      if (repeats > 0) metrics.counter('conflict_repeats_total', { rule })()
      // A partition can leave a low conflict on every entry. The metrics count those.
      if (severity === 'low') return undefined
      return log.node.info({ space, id, rule, severity }, `conflict ${change}`)
    }
    case 'failed':
      if (event.code === 'space_mismatch') integrity('space_mismatch')
      return log.node.error({ code: event.code }, event.reason)
    case 'retired':
      return log.node.info({ peer: event.node }, 'a member has left the fleet, or was forgotten or evicted')
    case 'rejoined':
      return log.node.info({ peer: event.node }, 'a retired member has rejoined the fleet')
    case 'member-described':
    case 'member-dropped':
    case 'name-claimed':
    case 'rejected':
    case 'rescued':
    case 'presence':
    case 'peer-report':
    case 'pong':
    case 'conflict-work':
      return undefined
  }
}

function logSyncProblem(event: SyncEvent, log: Loggers): void {
  if (event.kind === 'repaired') return log.sync.info({ space: event.space.name }, 'the rows on disk are intact again')
  const fields = { space: event.space.name, peer: event.peer }
  switch (event.kind) {
    case 'integrity':
      return log.sync.error({ ...fields, keys: event.keys }, event.message)
    case 'fork': {
      const message = event.settled ? 'fork resolved' : 'fork detected: two histories under one origin'
      return log.sync.error({ ...fields, origin: event.origin, seq: event.seq }, message)
    }
  }
}

function reportSession(report: SessionReport, log: Loggers, metrics: Metrics): void {
  const { space, peer, step, outcome, deltasIn, deltasOut, cellsIn, cellsOut, bytesIn, bytesOut, tookMs } = report
  metrics.counter('sync_sessions_total', { step, outcome })()
  metrics.counter('sync_bytes_total', { direction: 'in' })(bytesIn)
  metrics.counter('sync_bytes_total', { direction: 'out' })(bytesOut)
  metrics.counter('sync_cells_total', { direction: 'in' })(cellsIn)
  metrics.counter('sync_cells_total', { direction: 'out' })(cellsOut)
  const counts = { deltasIn, deltasOut, cellsIn, cellsOut, tookMs }
  log.sync.debug({ space: space.name, peer, step, ...counts }, `session ${outcome}`)
}

/**
 * Returns a listener that logs and counts transport events. Repeats are suppressed, because unauthenticated clients can
 * connect at will and must not be able to fill the disk with log lines.
 */
export function transportEventReporter(metrics: Metrics, log: Loggers): (event: TransportEvent) => void {
  const rejections = new Set<string>()
  let sinceMs = performance.now()
  return (event) => {
    // Skip outgoing connections. The observer already logs this node's failed dials, once per address.
    if (event.kind === 'rejected' && event.direction === 'out') return
    const { remote, message } = event
    const code = event.kind === 'rejected' ? event.reason : event.code
    // Do not count a plain disconnect, as from a departing peer or a port scan, as a peer fault: nothing invalid was
    // sent.
    if (code !== 'gone' && code !== 'peer_lost') metrics.counter('peer_faults_total', { code })()
    const nowMs = performance.now()
    if (nowMs - sinceMs >= relogIntervalMs) {
      rejections.clear()
      sinceMs = nowMs
    }
    const isNoteworthy = event.kind === 'fault' || isFirstOccurrence(rejections, `${remote} ${code}`)
    log.transport[isNoteworthy ? 'info' : 'debug']({ remote, code }, message)
  }
}

/** Registers the gauges of the node and of its plugins, which are computed only on a scrape. */
export function registerNodeGauges(metrics: Metrics, node: SkeinNode): void {
  metrics.addPluginsOf(node)
  const version = ownVersion()
  metrics.gauge('build_info', () => [[{ version }, 1]])
  const total = (
    name: 'cells' | 'entries' | 'log_bytes' | 'causal_buffer_deltas',
    measure: (space: Space) => number,
  ): void => metrics.gauge(name, () => [[{}, node.replica.spaces.reduce((sum, space) => sum + measure(space), 0)]])
  total('cells', ({ tree }) => tree.root[4] ?? 0)
  total('entries', ({ entries }) => entries.reportedCount)
  total('log_bytes', ({ history }) => history.logBytes)
  metrics.gauge('document_rebuilds_total', () => [[{}, node.replica.shared.cache.documentRebuilds]])
  metrics.gauge('document_cache_bytes', () => [[{}, node.replica.shared.cache.pinnedBytes]])
  metrics.gauge('store_room_bytes', () => {
    const { disk } = node.ownStatus()
    return disk === undefined ? [] : [[{}, Math.max(0, disk.freeBytes - disk.reserveBytes)]]
  })
  metrics.gauge('store_pending_bytes', () => [[{}, node.replica.waitingBytes]])
  metrics.gauge('store_rejecting_writes', () => [[{}, node.ownStatus().state === 'open' ? 0 : 1]])
  metrics.gauge('links', () => [[{}, [...node.machine.links.peers].length]])
  // Peers beyond the label limit are omitted rather than summed under `other`, because a sum of clock skews is
  // meaningless.
  metrics.gauge('clock_skew_seconds', () =>
    [...node.machine.links.peers]
      .slice(0, maxMetricLabelValues)
      .map((peer) => [{ peer: peer.node }, peer.skewMs / 1000] as const),
  )
  metrics.gauge('watchers', () => [[{}, node.watcherCount]])
  // Report 0 for states with no members, so that an isolated node can be compared with the rest of the fleet.
  metrics.gauge('members', () => {
    const states = Map.groupBy(node.machine.membership.members(), ({ state }) => state)
    return memberStates.map((state) => [{ state }, states.get(state)?.length ?? 0] as const)
  })
  metrics.gauge('missing_age_seconds', () => [[{}, node.fleet.health().lagMs / 1000]])
  metrics.gauge('vector_divergence', () => [[{}, node.replication.divergence()]])
  total('causal_buffer_deltas', ({ causalBuffer }) => causalBuffer.size)
}
