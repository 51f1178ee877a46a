/**
 * The metrics of a node. One table and the plugins define them for both the Prometheus registry and
 * docs/reference/metrics.md. The node reports through an optional observer, so metrics cost nothing when disabled.
 *
 * Updates are cheap. `counter(name, labels)` looks up the series once, and returns a function that only adds to a
 * number. This module stores those numbers itself, because the Prometheus client would build a key from the labels on
 * every update. The client only writes the text format.
 */
import type { Metric, Registry } from '@prometheus-io/client'
import type { SkeinNode } from '@skein/core'
import type { Plugin, PluginMetric } from '@skein/core/plugin'

/** Distinct values of a metric label. Further values are counted as `other`. More than fit on a screen. */
export const maxMetricLabelValues = 64

export interface MetricDefinition {
  readonly kind: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  readonly labels: readonly string[]
  /** Only for histograms. */
  readonly buckets?: keyof typeof buckets
}

/** The upper bounds of histogram buckets in seconds, for each kind of duration. */
export const buckets: Readonly<Record<'lag' | 'work' | 'repair', readonly number[]>> = {
  /**
   * For delays such as replication lag. The buckets range from the lag between nodes on one host up to one minute,
   * beyond which the exact value no longer matters.
   */
  lag: [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60],
  /** For processing times. The buckets range from an in-memory operation up to a write to a stalled disk. */
  work: [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5],
  /**
   * For the time until a problem is fixed. The buckets range from an immediate repair up to a weekend's wait for an
   * operator.
   */
  repair: [1, 10, 60, 300, 900, 3_600, 14_400, 86_400, 259_200],
}

const counter = <const Labels extends readonly string[]>(labels: Labels, help: string) =>
  ({ kind: 'counter', help, labels }) as const
const gauge = <const Labels extends readonly string[]>(labels: Labels, help: string) =>
  ({ kind: 'gauge', help, labels }) as const
const histogram = <const Labels extends readonly string[]>(scale: keyof typeof buckets, labels: Labels, help: string) =>
  ({ kind: 'histogram', help, labels, buckets: scale }) as const

/** The metrics that no plugin defines, named without `metricPrefix`. */
export const metricTable = {
  health_problems: gauge(['kind'], 'Problems that require an operator, by kind, as listed by `skein health`.'),
  build_info: gauge(['version'], 'Always 1. The label carries the version of the node.'),
  convergence_lag_seconds: histogram(
    'lag',
    ['origin'],
    'Time from a write at its origin until it is applied on this node. Includes clock skew.',
  ),
  deltas_total: counter(
    ['direction'],
    'Deltas: `written` locally, `sent` (once per peer), `received` and applied, received again (`duplicate`), or applied without effect (`void`).',
  ),
  delta_bytes_total: counter(['direction'], 'Delta bytes, excluding frame headers.'),
  merge_seconds: histogram('work', [], 'Time to process one message, one timer, or the writes of one event-loop tick.'),
  sync_sessions_total: counter(['step', 'outcome'], 'Completed anti-entropy sessions.'),
  sync_bytes_total: counter(['direction'], 'Bytes of deltas and cells transferred by anti-entropy.'),
  sync_cells_total: counter(['direction'], 'Cells transferred by anti-entropy.'),
  vector_divergence: gauge(
    [],
    'Deltas that this node is known to lack, plus those that an unreachable member has not confirmed. It grows with the writes during a partition.',
  ),
  conflicts_total: counter(
    ['rule', 'outcome'],
    'Conflict state changes observed by this node: opened, changed, closed (with or without a decision), or updated by an operator or agent.',
  ),
  conflicts_closed_total: counter(
    ['rule', 'by'],
    'Decided conflicts, by who decided them: a policy, an approver listed in the space, or an agent. Those closed by `policy` needed no attention.',
  ),
  conflict_repeats_total: counter(
    ['rule'],
    'Conflicts that opened on a subject with an earlier decision. They indicate a cause that should be fixed.',
  ),
  conflict_jobs_total: counter(
    ['kind', 'outcome'],
    'Conflict jobs that this node ran for the fleet: notifications (`notify`), calls to a resolver (`resolve`) or a detector (`detect`), and commands (`compensate`).',
  ),
  task_attempts_total: counter(
    ['name', 'outcome'],
    'Attempts that ended on this node: `done`, `found` (an earlier attempt had already performed the effect), `failed`, `unknown` (unknown outcome), `later` (deferred), or `lost` (missed heartbeats).',
  ),
  task_wait_seconds: histogram(
    'lag',
    ['name'],
    'Time from when a task became ready until this node assigned it to a worker.',
  ),
  arbiter_requests_total: counter(['outcome'], 'Requests to the arbiter, by outcome: `answered` or `failed`.'),
  escalations_total: counter(
    ['reason'],
    'Task escalations observed by this node, by reason. `duplicate_effect`: an effect happened more than once, or may have.',
  ),
  escalation_wait_seconds: histogram(
    'repair',
    ['reason', 'by'],
    'Time from an escalation to its decision, recorded on the node that received the decision. The sum is the total time that tasks were blocked.',
  ),
  drift_detected_total: counter(['kind', 'class'], 'Drift newly detected by reconcilers connected to this node.'),
  drift_out_of_band_total: counter(['kind'], 'Detected drift that was caused by an out-of-band change.'),
  drift_repaired_total: counter(
    ['kind', 'class', 'by', 'confidence'],
    'Repairs made through this node, by `policy` or approved by a `person`, with the confidence of their evidence.',
  ),
  drift_repeats_total: counter(
    ['kind', 'class', 'workflow'],
    'Repairs that followed a similar repair of the same resource within a day. They indicate a cause that should be fixed. `workflow`: the workflow whose key is the resource id, or empty.',
  ),
  drift_repair_seconds: histogram('repair', ['kind'], 'Time from the detection of drift to its repair.'),
  members: gauge(['state'], 'Known members, by state.'),
  links: gauge([], 'Peers connected to this node.'),
  probe_seconds: histogram('lag', [], 'Time from a ping to its ack.'),
  store_commit_seconds: histogram('work', ['durability'], 'Time of one append to the redo log, or of one checkpoint.'),
  store_bytes: gauge([], 'Size of the data directory.'),
  store_room_bytes: gauge([], 'Free disk space beyond the reserve. At 0, the node accepts only deletions.'),
  store_pending_bytes: gauge([], 'Bytes not yet persisted.'),
  store_rejecting_writes: gauge([], '1 while the disk is full or failing, otherwise 0.'),
  cells: gauge([], 'Live siblings, across all spaces.'),
  entries: gauge([], 'Entries, across all spaces.'),
  document_rebuilds_total: counter(
    [],
    'Times that a Yjs or Automerge document was built from its cells: at its first use, and again after an eviction. If it rises while editors type, raise `documentCacheBytes`.',
  ),
  document_cache_bytes: gauge([], 'Estimated memory of the open documents, which `documentCacheBytes` limits.'),
  log_bytes: gauge([], 'Bytes of deltas retained for history and for peers.'),
  missing_age_seconds: gauge([], 'Time since this node learned of the oldest change that it is missing, or 0.'),
  causal_buffer_deltas: gauge([], 'Deltas buffered until their causal dependencies arrive.'),
  dropped_total: counter(
    ['kind'],
    'Dropped data that is fetched again later: `deltas` whose dependencies never arrived, the queue of a slow `peer`, or the queue of a slow `watcher`.',
  ),
  last_backup_timestamp_seconds: gauge([], 'Unix time of the last backup of this node, or 0 if there was none.'),
  certificate_expiry_timestamp_seconds: gauge([], 'Unix time at which the HTTPS certificate expires.'),
  clock_skew_seconds: gauge(
    ['peer'],
    'Clock of a connected peer minus the local clock, measured during the handshake. Includes network delay.',
  ),
  integrity_events_total: counter(
    ['kind'],
    'Corruption, forks, and spaces created independently under the same name. Investigate any increase.',
  ),
  dial_failures_total: counter(['code'], 'Failed attempts to connect to a peer.'),
  peer_faults_total: counter(['code'], 'Invalid bytes or frames from peers.'),
  loop_lag_seconds: gauge([], 'Maximum event-loop delay since the last scrape.'),
  http_requests_total: counter(['method', 'route', 'status'], 'Completed requests.'),
  http_request_seconds: histogram(
    'work',
    ['route'],
    'Time from a request to the end of its response. Excludes streams.',
  ),
  http_caller_requests_total: counter(
    ['caller', 'agent'],
    'Accepted requests, including those on streams, by caller: `token:ID`, `agent:NAME` for a per-agent socket, `local` without a token, or `socket`.',
  ),
  http_resources_in_use: gauge(
    ['resource', 'caller', 'agent'],
    'Shared resources in use by each caller: `connections`, `streams`, `watches` on streams, `documents` that editors have open, `request_bytes` of large requests that are still arriving, and `responses` cached for idempotency keys (a large response counts as several).',
  ),
  http_rejections_total: counter(
    ['stage', 'code'],
    'Rejections that `skein_http_requests_total` does not count: a `connection` over the limit, an invalid `request`, an `upgrade`, or a request on a `stream`.',
  ),
  sync_events_total: counter(
    ['endpoint', 'event'],
    'Events of document clients: `connection`, `denied`, `document_closed` (an error on a shared socket), `sync`, `update`, `update_dropped` (read-only), `acknowledgement`, `ephemeral_dropped` (too large), `awareness`, `awareness_dropped` (over the rate limit) and `awareness_not_shared` (with other nodes).',
  ),
  sync_closes_total: counter(['endpoint', 'code'], 'Sockets of document clients that the node closed, by close code.'),
  watchers: gauge([], 'Open watches.'),
}

export const metricPrefix = 'skein_' as const

/** Returns the definitions of all metrics of a node with these plugins, by name. */
export async function loadMetricTable(plugins: readonly Plugin[]): Promise<Readonly<Record<string, MetricDefinition>>> {
  const added = await loadPluginMetrics(plugins)
  return { ...metricTable, ...Object.fromEntries(added.map((metric) => [metric.name, metric])) }
}

async function loadPluginMetrics(plugins: readonly Plugin[]): Promise<readonly PluginMetric[]> {
  return (await Promise.all(plugins.flatMap((plugin) => plugin.metrics?.() ?? []))).flat()
}

type Table = typeof metricTable
type NameOf<Kind extends MetricDefinition['kind']> = {
  [Name in keyof Table]: Table[Name]['kind'] extends Kind ? Name : never
}[keyof Table]
type LabelsOf<Name extends keyof Table> = { readonly [Label in Table[Name]['labels'][number]]: string }

export type CounterName = NameOf<'counter'>
/** The metrics that are read at each scrape: the gauges, and a counter that the replica keeps itself. */
export type GaugeName = NameOf<'gauge'> | 'document_rebuilds_total'
export type HistogramName = NameOf<'histogram'>

/** The values of a gauge at one moment: each series with its labels. */
type Reading<Name extends GaugeName> = Iterable<readonly [LabelsOf<Name>, number]>

export interface Metrics {
  /** Returns a function that adds to the counter with these labels. The series appears in the output from now on. */
  counter<Name extends CounterName>(name: Name, labels: LabelsOf<Name>): (by?: number) => void
  /**
   * Returns a function that records a value in the histogram with these labels. The series appears in the output from
   * now on.
   */
  histogram<Name extends HistogramName>(name: Name, labels: LabelsOf<Name>): (value: number) => void
  /** Registers `read`, which is called on each scrape. A later registration under the same name replaces it. */
  gauge<Name extends GaugeName>(name: Name, read: () => Reading<Name> | Promise<Reading<Name>>): void
  /** Adds the metrics of the node's plugins. The next scrape loads them. */
  addPluginsOf(node: SkeinNode): void
  /** All metrics in the Prometheus text format. */
  text(): Promise<string>
}

/**
 * Limits the number of distinct values of one label. New peer and origin names appear indefinitely, so only the first
 * values seen are added to `admitted`. Any later value is reported as `other`.
 */
function boundLabelValue(admitted: Set<string | undefined>, value: string | undefined): string | undefined {
  if (admitted.size < maxMetricLabelValues) admitted.add(value)
  return admitted.has(value) ? value : 'other'
}

type Labels = Readonly<Record<string, string>>
type Samples = Iterable<readonly [Labels, number]>

interface Series {
  readonly labels: Labels
  /** Histograms only: the upper bound of each bucket, and the number of values in it. */
  readonly bounds: readonly number[]
  readonly counts: number[]
  sum: number
}

const emptyTable = ({ labels }: MetricDefinition) => ({
  series: new Map<string, Series>(),
  /** For each label, the distinct values that have their own series so far. `boundLabelValue` limits their number. */
  first: labels.map(() => new Set<string | undefined>()),
})

export function openMetrics(options: { readonly process?: boolean } = {}): Metrics {
  /**
   * Created by the first scrape. Until then the client is not loaded, and process metrics are not collected, which wakes
   * the event loop a hundred times per second.
   */
  let opening: Promise<Registry> | undefined
  const unregistered: Metric[] = []
  const tables = new Map<string, ReturnType<typeof emptyTable>>()
  const readings = new Map<string, () => Samples | Promise<Samples>>()
  const definitions = new Map<string, MetricDefinition>(Object.entries(metricTable))
  const definitionOf = (name: string): MetricDefinition => definitions.get(name)!
  let loadPlugins: (() => Promise<void>) | undefined

  const tableOf = (name: string): ReturnType<typeof emptyTable> => {
    const existing = tables.get(name)
    if (existing !== undefined) return existing
    const table = emptyTable(definitionOf(name))
    tables.set(name, table)
    const metric = { name: metricPrefix + name, help: definitionOf(name).help, type: definitionOf(name).kind }
    const get = async (): Promise<object> => {
      const reading = await readings.get(name)?.()
      if (reading !== undefined) tables.set(name, emptyTable(definitionOf(name)))
      // Readings with equal labels are summed: two spaces may have tasks of the same name.
      for (const [labels, value] of reading ?? []) seriesOf(name, labels).sum += value
      return { ...metric, values: [...tableOf(name).series.values()].flatMap((series) => samplesOf(name, series)) }
    }
    unregistered.push({ ...metric, get } as unknown as Metric)
    return table
  }

  const seriesOf = (name: string, labels: Labels): Series => {
    const { series: table, first } = tableOf(name)
    const { labels: names, buckets: scale } = definitionOf(name)
    const keyOf = (values: Labels): string => names.map((label) => values[label]).join('\n')
    const existing = table.get(keyOf(labels))
    if (existing !== undefined) return existing
    const boundedLabels = Object.fromEntries(
      names.map((label, index) => [label, boundLabelValue(first[index]!, labels[label])]),
    ) as Labels
    const bounds = scale === undefined ? [] : [...buckets[scale], Infinity]
    const series = table.getOrInsertComputed(keyOf(boundedLabels), () => ({
      labels: boundedLabels,
      bounds,
      counts: bounds.map(() => 0),
      sum: 0,
    }))
    return series
  }

  return {
    counter(name, labels) {
      const series = seriesOf(name, labels)
      return (by = 1) => void (series.sum += by)
    },
    histogram(name, labels) {
      const series = seriesOf(name, labels)
      return (value) => {
        // Clamp negative durations to 0. Replication lag can be negative if the writing node's clock is ahead.
        const seconds = Math.max(0, value)
        series.sum += seconds
        series.counts[series.bounds.findIndex((bound) => seconds <= bound)]!++
      }
    },
    gauge(name, read) {
      readings.set(name, read as () => Samples)
      tableOf(name)
    },
    addPluginsOf(node) {
      loadPlugins = async () => {
        for (const metric of await loadPluginMetrics(node.plugins)) {
          const limit = metric.omitsExcess ? maxMetricLabelValues : Infinity
          definitions.set(metric.name, metric)
          readings.set(metric.name, () => metric.read(node).slice(0, limit))
          tableOf(metric.name)
        }
        loadPlugins = undefined
      }
    },
    async text() {
      await loadPlugins?.()
      opening ??= import('./prometheus-registry.ts').then(({ openRegistry }) => openRegistry(options.process === true))
      const registry = await opening
      for (const metric of unregistered.splice(0)) registry.registerMetric(metric)
      return registry.metrics()
    },
  }
}

/** Returns the output samples of a series. */
function samplesOf(name: string, { labels, bounds, counts, sum }: Series): object[] {
  if (counts.length === 0) return [{ labels, value: sum }]
  const metricName = metricPrefix + name
  let value = 0
  const buckets = counts.map((count, index) => {
    const le = String(bounds[index]).replace('Infinity', '+Inf')
    return { metricName: `${metricName}_bucket`, labels: { le, ...labels }, value: (value += count) }
  })
  const count = { metricName: `${metricName}_count`, labels, value }
  return [...buckets, { metricName: `${metricName}_sum`, labels, value: sum }, count]
}
