/** Translates a node's events into log lines and metrics. All event messages are worded here. */
import { DriftWatch } from '../../../src/node/drift-watch.ts'
import { decodeMemberMeta } from '../../../src/gossip/member-table.ts'
import type { Observer } from '../../../src/node/observer-callbacks.ts'
import type { SessionReport, SyncEvent } from '../../../src/anti-entropy/output.ts'
import { limits } from '../../../src/base/limits.ts'
import { readyFraction, type Sweep } from '../../../src/tasks/drift/known.ts'
import { timeToMs } from '../../../src/crdt/clock.ts'
import { severities } from '../../../src/conflicts/rules/rule.ts'
import type { Loggers } from './log.ts'
import type { GaugeName, Metrics } from './metrics.ts'
import type { TracedDot, Tracing } from './trace.ts'
import type { Space } from '../../../src/replica/space.ts'
import { escalationReasons } from '../../../src/tasks/phase.ts'
import { memberStates } from '../../../src/wire/member-frames.ts'
import type { TransportEvent } from '../../../src/transport/transport.ts'
import type { Commit } from '../../../src/node/storage/commits.ts'
import type { MachineEvent } from '../../../src/node/machine/input-output.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { ownVersion } from '../../../src/node/version.ts'

interface ObserverDeps {
  readonly log: Loggers
  readonly metrics: Metrics
  readonly tracing: Tracing | undefined
}

/**
 * Maximum number of distinct recurring problems that are logged, once each. Untuned; a few examples suffice when most
 * of a fleet is down.
 */
const maxLoggedProblems = 256
/** Age beyond which a sweep is considered stale. Untuned; many times the default interval. */
const staleSweepMs = 3_600_000
/** Default service level: one resource in a hundred may be under repair. Untuned. */
const defaultTarget = 0.99
/** Minimum interval between log lines about slow requests, which are frequent on a busy host. Untuned. */
const slowLogIntervalMs = 10_000
/** Interval after which rejected unauthenticated connections are logged again. Untuned. */
const relogIntervalMs = 3_600_000

function isFirstOccurrence(logged: Set<string>, key: string): boolean {
  if (logged.has(key) || logged.size >= maxLoggedProblems) return false
  logged.add(key)
  return true
}

export function createObserver({ log, metrics, tracing }: ObserverDeps): Observer {
  const [written, sent, received, repeated, voided] = (
    ['written', 'sent', 'received', 'repeated', 'void'] as const
  ).map((direction) => metrics.counter('deltas_total', { direction })) as [Count, Count, Count, Count, Count]
  const [writtenBytes, sentBytes, receivedBytes, repeatedBytes] = (
    ['written', 'sent', 'received', 'repeated'] as const
  ).map((direction) => metrics.counter('delta_bytes_total', { direction })) as [Count, Count, Count, Count]
  /** Node names, by node id. */
  const names = new Map<string, string>()
  const withNodeNames = (text: string): string => text.replaceAll(/\b[0-9a-f]{16}\b/g, (id) => names.get(id) || id)
  const unreached = new Set<string>()
  /** Rejections, in either direction, since a link last came up. */
  const rejections = new Set<string>()
  /** Failed dials are retried, so warn only the first time. */
  const levelOf = (logged: Set<string>, key: string): 'warn' | 'debug' =>
    isFirstOccurrence(logged, key) ? 'warn' : 'debug'
  metrics.counter('dial_failures_total', { code: 'peer_unreachable' })
  // Export counters that should stay at 0 from the start, because an alert on an increase needs an initial sample.
  for (const what of ['void', 'integrity', 'fork', 'apart', 'store'])
    metrics.counter('integrity_events_total', { what })
  const droppedPeer = metrics.counter('dropped_total', { what: 'peer' })
  const droppedWatcher = metrics.counter('dropped_total', { what: 'watcher' })
  metrics.counter('dropped_total', { what: 'deltas' })
  metrics.counter('conflicts_total', { rule: 'field', outcome: 'opened' })
  metrics.counter('conflicts_settled_total', { rule: 'field', by: 'policy' })
  metrics.counter('conflict_repeats_total', { rule: 'field' })
  for (const kind of ['notify', 'ask', 'detect', 'run'])
    metrics.counter('conflict_errands_total', { kind, outcome: 'done' })
  for (const why of escalationReasons) {
    metrics.counter('questions_total', { why })
    metrics.histogram('question_wait_seconds', { why, by: 'agent' })
  }
  metrics.counter('peer_faults_total', { code: 'malformed' })
  metrics.counter('arbiter_requests_total', { outcome: 'failed' })
  const stepped = metrics.histogram('merge_seconds', {})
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
    applied({ space, delta, body, nowMs, own, fault }, batch) {
      if (fault !== undefined) voided()
      const count = own ? written : received
      count()
      const bytes = own ? writtenBytes : receivedBytes
      bytes(body.length)
      const writtenMs = timeToMs(delta.time)
      if (!own) metrics.histogram('convergence_lag_seconds', { origin: delta.origin })((nowMs - writtenMs) / 1000)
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
    repeated(sizeBytes) {
      repeated()
      repeatedBytes(sizeBytes)
    },
    stepped,
    late(lagMs) {
      worstLagMs = Math.max(worstLagMs, lagMs)
    },
    tookLong({ caller, operation }, ms) {
      if (performance.now() < quietUntilMs) return
      quietUntilMs = performance.now() + slowLogIntervalMs
      log.node.info({ caller, operation, ms: Math.round(ms) }, 'a slow request: nobody else was answered meanwhile')
    },
    probed: (_node, tookMs) => probed(tookMs / 1000),
    fellBehind(node) {
      droppedPeer()
      log.gossip.info({ peer: node }, 'a peer was too slow: it catches up later')
    },
    watcherFellBehind: () => droppedWatcher(),
    event(event) {
      if (event.kind === 'peer' && event.state === 'up') rejections.clear()
      if (event.kind === 'member') names.set(event.member.node, decodeMemberMeta(event.member.zone).name)
      if (event.kind !== 'refused') return reportEvent(event, log, metrics)
      const { code, reason } = event
      log.transport[levelOf(rejections, reason)]({ code }, `a peer refused this node: ${withNodeNames(reason)}`)
    },
    arbiterAsked: (outcome) => metrics.counter('arbiter_requests_total', { outcome })(),
    arbiterChanged({ name, state, why }) {
      if (state === 'up') return log.node.info({ arbiter: name }, 'the arbiter answers: exclusive work goes on')
      log.node.warn({ arbiter: name }, `exclusive work waits, and other work goes on: ${why ?? ''}`)
    },
    taskEnded: (name, end) => metrics.counter('task_attempts_total', { name, end })(),
    driftDetected(kind, { drift, outside }) {
      for (const [name, count] of Object.entries(drift)) {
        metrics.counter('drift_detected_total', { kind, class: name })(count)
      }
      metrics.counter('drift_outside_total', { kind })(outside)
    },
    driftRepaired(kind, { difference, by, repeats, tookMs, workflow = '' }) {
      const { class: name, confidence } = difference
      metrics.counter('drift_repaired_total', { kind, class: name, by, confidence: `${confidence}` })()
      metrics.counter('drift_repeats_total', { kind, class: name, workflow })(repeats > 0 ? 1 : 0)
      metrics.histogram('drift_repair_seconds', { kind })(tookMs / 1000)
    },
    taskTaken: (name, waitedMs) => metrics.histogram('task_wait_seconds', { name })(waitedMs / 1000),
    errand({ kind, name, outcome, count, seconds, why }) {
      metrics.counter('conflict_errands_total', { kind, outcome })(count)
      const fields = { kind, name, count, seconds, ...(why !== undefined && { why }) }
      if (why === undefined) log.node.info(fields, `conflict job ${outcome}`)
      else log.node.warn(fields, `conflict job ${outcome}`)
    },
    refusing(error) {
      if (error === undefined) return log.store.warn('the disk takes writes again')
      const { code, message, retryable } = error
      const until = retryable ? 'refused until the disk takes them' : 'refused from now on'
      log.store.error({ code }, `writes are ${until}: ${message}`)
    },
    scrubbed({ damages }) {
      for (const { file, offset, what } of damages) {
        metrics.counter('integrity_events_total', { what: 'store' })()
        log.store.error({ file, offset }, `the disk is damaged: ${what}`)
      }
    },
    fault({ node, address, code, what }) {
      metrics.counter('peer_faults_total', { code })()
      const level = levelOf(rejections, `${node ?? address} ${code}`)
      log.transport[level]({ peer: node, address, code }, `this node refused a peer: ${withNodeNames(what)}`)
    },
    linkFailed(address, error) {
      const { code, message } = error
      if (address === '') return log.transport.debug({ code }, message)
      metrics.counter('dial_failures_total', { code })()
      log.transport[levelOf(unreached, address)]({ address, code }, `${message}; it is tried again from time to time`)
    },
    broken(error) {
      log.node.fatal({ err: error }, 'the node cannot go on: nothing more is written or said')
    },
  }
}

type Count = (by?: number) => void

/** Tracks the deltas of uncommitted batches, up to a limit, in order to trace their commit. */
class CommitTracer {
  readonly #tracing: Tracing
  #waiting: { readonly batch: number; readonly dot: TracedDot }[] = []

  constructor(tracing: Tracing) {
    this.#tracing = tracing
  }

  add(batch: number, dot: TracedDot): void {
    if (this.#waiting.length < limits.tracedDeltas) this.#waiting.push({ batch, dot })
  }

  committed({ batch, durability, fromMs, tookMs }: Commit): void {
    const from = this.#waiting.findIndex((pending) => pending.batch > batch)
    for (const { dot } of this.#waiting.splice(0, from < 0 ? this.#waiting.length : from)) {
      this.#tracing.span('commit', dot, fromMs, fromMs + tookMs, { 'skein.durability': durability })
    }
  }
}

function reportEvent(event: MachineEvent, log: Loggers, metrics: Metrics): void {
  const dropped = (what: string, count: number): void => metrics.counter('dropped_total', { what })(count)
  const integrity = (what: string): void => metrics.counter('integrity_events_total', { what })()
  switch (event.kind) {
    case 'peer':
      return log.transport.info({ peer: event.node }, `link ${event.state}`)
    case 'member': {
      const { node, state, address } = event.member
      return log.gossip[state === 'dead' ? 'warn' : 'info']({ peer: node, address }, `member ${state}`)
    }
    case 'void':
      integrity('void')
      return log.node.warn({ space: event.space, ...event.dot }, `a delta was applied without effect: ${event.why}`)
    case 'sync':
      integrity(event.event.kind)
      return logSyncProblem(event.event, log)
    case 'session':
      return reportSession(event.report, log, metrics)
    case 'dropped':
      dropped('deltas', event.dots.length)
      return log.sync.warn({ space: event.space, count: event.dots.length }, 'deltas waited for what nobody has')
    case 'pruned': {
      const behind = event.blockers.map(({ node }) => node)
      return log.node.warn(
        { count: event.aboveCut, behind },
        'logs were over their size and went, though members lack them',
      )
    }
    case 'conflict': {
      const { space, id, rule, severity, change, why, by, repeats = 0, alike = 0, local, waitedMs } = event.event
      metrics.counter('conflicts_total', { rule, outcome: change })()
      if (by !== undefined) metrics.counter('conflicts_settled_total', { rule, by })()
      if (local && waitedMs !== undefined && why !== undefined && by !== undefined) {
        metrics.histogram('question_wait_seconds', { why, by })(waitedMs / 1000)
      }
      if (why !== undefined && change === 'opened') metrics.counter('questions_total', { why })()
      if (repeats > 0 || alike >= limits.alikeConflicts) metrics.counter('conflict_repeats_total', { rule })()
      return log.node.info({ space, id, rule, severity }, `conflict ${change}`)
    }
    case 'failed':
      if (event.code === 'space_apart') integrity('apart')
      return log.node.error({ code: event.code }, event.reason)
    case 'arbiter':
    case 'refused':
    case 'rescued':
    case 'presence':
    case 'word':
    case 'workflow':
      return undefined
  }
}

function logSyncProblem(event: SyncEvent, log: Loggers): void {
  const fields = { space: event.space.name, peer: event.peer }
  switch (event.kind) {
    case 'integrity':
      return log.sync.error({ ...fields, keys: event.keys }, event.what)
    case 'fork': {
      const message = event.settled ? 'a fork is settled' : 'two histories under one name'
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
    // This node's own failed dials are logged elsewhere, once per address.
    if (event.kind === 'refused' && event.direction === 'out') return
    const { remote, what } = event
    const code = event.kind === 'refused' ? event.reason : event.code
    // A peer that just disconnected, or a port scan, has sent nothing invalid.
    if (code !== 'gone' && code !== 'peer_lost') metrics.counter('peer_faults_total', { code })()
    const nowMs = performance.now()
    if (nowMs - sinceMs >= relogIntervalMs) {
      rejections.clear()
      sinceMs = nowMs
    }
    const isNoteworthy = event.kind === 'fault' || isFirstOccurrence(rejections, `${remote} ${code}`)
    log.transport[isNoteworthy ? 'info' : 'debug']({ remote, code }, what)
  }
}

/** Registers the node's gauges, which are computed only on a scrape. */
export function registerNodeGauges(metrics: Metrics, node: SkeinNode): void {
  const version = ownVersion()
  metrics.gauge('build_info', () => [[{ version }, 1]])
  const total = (name: 'cells' | 'entries' | 'log_bytes' | 'waiting_room', measure: (space: Space) => number): void =>
    metrics.gauge(name, () => [[{}, node.replica.spaces.reduce((sum, space) => sum + measure(space), 0)]])
  const ageOf = (sinceMs: number | undefined): number => (sinceMs === undefined ? 0 : (node.now() - sinceMs) / 1000)
  total('cells', ({ tree }) => tree.root[4] ?? 0)
  total('entries', ({ entries }) => entries.count)
  total('log_bytes', ({ history }) => history.logBytes)
  metrics.gauge('store_waiting_bytes', () => [[{}, node.replica.waitingBytes]])
  metrics.gauge('store_refusing', () => [[{}, node.status().state === 'open' ? 0 : 1]])
  metrics.gauge('arbiter_up', () => {
    const { arbiter } = node.exclusive
    return arbiter === undefined ? [] : [[{}, arbiter.status.state === 'up' ? 1 : 0]]
  })
  metrics.gauge('exclusive_waiting', () => (node.exclusive.arbiter ? [[{}, node.tasks.waitingForArbiter]] : []))
  metrics.gauge('links', () => [[{}, [...node.machine.links.peers].length]])
  // Clock skews cannot be summed, so peers beyond the label limit are omitted.
  metrics.gauge('clock_skew_seconds', () =>
    [...node.machine.links.peers]
      .slice(0, limits.metricLabelValues)
      .map((peer) => [{ peer: peer.node }, peer.skewMs / 1000] as const),
  )
  metrics.gauge('conflicts_open', () => [
    [{ rule: 'field' }, 0],
    ...[...node.conflicts.tally.byRule()].map(([rule, count]) => [{ rule }, count] as const),
  ])
  metrics.gauge('conflict_age_seconds', () => {
    const oldest = node.conflicts.tally.oldest()
    return severities.map((severity) => [{ severity }, ageOf(oldest.get(severity))] as const)
  })
  metrics.gauge('questions_open', () => {
    const questions = node.conflicts.tally.questions()
    return escalationReasons.map((why) => [{ why }, questions.get(why)?.count ?? 0] as const)
  })
  metrics.gauge('question_age_seconds', () => {
    const questions = node.conflicts.tally.questions()
    return escalationReasons.map((why) => [{ why }, ageOf(questions.get(why)?.sinceMs)] as const)
  })
  metrics.gauge('budget_available', () =>
    [...node.journal.all('budget')]
      .slice(0, limits.metricLabelValues)
      .map(([[, space = '', budget = ''], left]) => [{ space, budget }, Math.max(0, Number(left))] as const),
  )
  metrics.gauge('tasks', () =>
    [...node.tasks.inUse.values()].flatMap((tasks) =>
      [...tasks.dispatcher.index.counts()].flatMap(([name, states]) =>
        Object.entries(states).map(([state, count]) => [{ name, state }, count] as const),
      ),
    ),
  )
  metrics.gauge('drift', () =>
    [...node.part(DriftWatch).sweeps()].flatMap(([kind, { drift }]) =>
      Object.entries(drift).map(([name, count]) => [{ kind, class: name }, count] as const),
    ),
  )
  // If several spaces have resources of the same kind, report the worst value.
  const drift = (
    name: Extract<GaugeName, `drift_${string}`>,
    worst: (...values: number[]) => number,
    measure: (sweep: Sweep) => number,
  ): void =>
    metrics.gauge(name, () => {
      const byKind = [...Map.groupBy(node.part(DriftWatch).sweeps(), ([kind]) => kind)]
      return byKind.slice(0, limits.metricLabelValues).map(([kind, sweeps]) => {
        return [{ kind }, Math.max(0, worst(...sweeps.map(([, sweep]) => measure(sweep))))] as const
      })
    })
  drift('drift_age_seconds', Math.max, ({ oldest }) => ageOf(oldest))
  drift('drift_sweep_age_seconds', Math.max, ({ at }) => ageOf(at))
  drift('drift_blind', Math.max, ({ failed }) => Object.keys(failed).length)
  drift('drift_ready_ratio', Math.min, (sweep) => (node.now() - sweep.at > staleSweepMs ? 0 : readyFraction(sweep)))
  drift('drift_target_ratio', Math.min, ({ target = defaultTarget }) => target)
  metrics.gauge('task_breakers', () =>
    [...node.tasks.inUse.values()].flatMap((tasks) =>
      tasks.breakers('').map(({ name, state }) => [{ name, state }, 1] as const),
    ),
  )
  metrics.gauge('stuck_tasks', () =>
    [...node.tasks.inUse.values()].flatMap((tasks) =>
      [...tasks.stuck()].map(([name, count]) => [{ name }, count] as const),
    ),
  )
  metrics.gauge('watchers', () => [[{}, node.watchers]])
  // Report 0 for states with no members, so that an isolated node can be compared with the rest of the fleet.
  metrics.gauge('members', () => {
    const states = Map.groupBy(node.machine.membership.members(), ({ state }) => state)
    return memberStates.map((state) => [{ state }, states.get(state)?.length ?? 0] as const)
  })
  metrics.gauge('missing_age_seconds', () => [[{}, node.fleet.health().lagMs / 1000]])
  metrics.gauge('vector_divergence', () => [[{}, node.fleet.health().gaps]])
  total('waiting_room', ({ waiting }) => waiting.size)
}
