/**
 * The metrics of a node. One table defines them for both the Prometheus registry and docs/reference/metrics.md. The
 * driver reports through an optional object, so metrics cost nothing when disabled. When enabled, it binds each series
 * once and afterwards only adds numbers. A series appears in the output once it is bound.
 *
 * prom-client is used only to write the text format. Values are stored here, because prom-client would build a key from
 * the labels on every update.
 */
import { Registry, collectDefaultMetrics, type Metric } from 'prom-client'
import { limits } from '../../../src/base/limits.ts'

export interface MetricDefinition {
  readonly kind: 'counter' | 'gauge' | 'histogram'
  readonly help: string
  readonly labels: readonly string[]
  /** Only for histograms. */
  readonly buckets?: keyof typeof buckets
}

/** Upper bounds in seconds. */
export const buckets: Readonly<Record<'lag' | 'work' | 'repair', readonly number[]>> = {
  /** From a same-host write up to one minute of lag, beyond which the exact value no longer matters. */
  lag: [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60],
  /** From an in-memory step up to a stalled disk. */
  work: [0.0001, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1, 5],
  /** From an immediate repair up to one that waits for an operator over a weekend. */
  repair: [1, 10, 60, 300, 900, 3_600, 14_400, 86_400, 259_200],
}

const counter = <const Labels extends readonly string[]>(labels: Labels, help: string) =>
  ({ kind: 'counter', help, labels }) as const
const gauge = <const Labels extends readonly string[]>(labels: Labels, help: string) =>
  ({ kind: 'gauge', help, labels }) as const
const histogram = <const Labels extends readonly string[]>(scale: keyof typeof buckets, labels: Labels, help: string) =>
  ({ kind: 'histogram', help, labels, buckets: scale }) as const

/** All metrics, named without `metricPrefix`. */
export const metricTable = {
  troubles: gauge(['kind'], 'Troubles that need a person, by kind, as `skein tonight` lists them.'),
  build_info: gauge(['version'], 'Always 1. The label has the version of the node.'),
  convergence_lag_seconds: histogram(
    'lag',
    ['origin'],
    'Time from a write at its writer until it is applied here. Includes any difference between the clocks.',
  ),
  deltas_total: counter(
    ['direction'],
    'Deltas: written here, sent (counted for each peer), received and applied, received again (`repeated`), or applied without effect (`void`).',
  ),
  delta_bytes_total: counter(['direction'], 'Bytes of deltas, without frame headers.'),
  merge_seconds: histogram(
    'work',
    [],
    'Time to process one message, one timer, or the writes of one turn of the event loop.',
  ),
  sync_sessions_total: counter(['step', 'outcome'], 'Finished sessions of anti-entropy.'),
  sync_bytes_total: counter(['direction'], 'Bytes of deltas and cells in those sessions.'),
  sync_cells_total: counter(['direction'], 'Cells transferred in those sessions.'),
  vector_divergence: gauge([], 'Deltas that are known to exist but not yet applied here.'),
  conflicts_total: counter(
    ['rule', 'outcome'],
    'Changes of conflicts that this node has seen: opened, extended by a branch, reopened, settled, or updated by people and agents.',
  ),
  conflicts_settled_total: counter(
    ['rule', 'by'],
    'Settled conflicts, by who settled them: a policy, a person (as listed in the space) or an agent. The share of `policy` needed no attention.',
  ),
  conflict_repeats_total: counter(
    ['rule'],
    'Conflicts that recur, on the same subject or for the same rule and key prefix. Their cause should be fixed.',
  ),
  conflicts_open: gauge(['rule'], 'Open conflicts.'),
  conflict_age_seconds: gauge(['severity'], 'Age of the oldest open conflict of each severity, or 0.'),
  conflict_errands_total: counter(
    ['kind', 'outcome'],
    'External actions for conflicts that this node performed for the fleet: notified a target (`notify`), asked a resolver (`ask`) or a detector (`detect`), or ran a command (`run`).',
  ),
  budget_available: gauge(
    ['space', 'budget'],
    'The rest of a budget. 0 if somebody needs more than that. Budgets beyond the limit of label values are left out.',
  ),
  tasks: gauge(
    ['name', 'state'],
    'Tasks that are not over, by name and state. Only spaces whose tasks were used through this node are counted.',
  ),
  stuck_tasks: gauge(
    ['name'],
    'Tasks to which nothing has happened for ten times as long as usual for their name, and at least ten minutes: an attempt does not end, or nobody takes them.',
  ),
  task_attempts_total: counter(
    ['name', 'end'],
    'Attempts that ended through this node: `done`, `found` (an effect that an earlier attempt had done already), `failed`, `unclear` (an effect that may have happened), `later` (put back), or `lost` (no sign of life).',
  ),
  task_wait_seconds: histogram(
    'lag',
    ['name'],
    'Time from when a task could be taken until this node gave it to a worker.',
  ),
  arbiter_up: gauge(
    [],
    '1 if the arbiter of exclusive work answers and this node may use it, otherwise 0. Absent without an arbiter.',
  ),
  exclusive_waiting: gauge(
    [],
    'Exclusive tasks that wait because the arbiter does not answer, or because this node may not use it.',
  ),
  arbiter_requests_total: counter(['outcome'], 'Requests to the arbiter, by outcome: `answered`, or `failed`.'),
  questions_total: counter(
    ['why'],
    'Questions of tasks that this node has seen, by why they were asked. `twice`: an effect happened more than once, or may have.',
  ),
  questions_open: gauge(['why'], 'Questions of tasks that wait for an answer.'),
  question_age_seconds: gauge(['why'], 'Age of the oldest open question of each kind, or 0.'),
  question_wait_seconds: histogram(
    'repair',
    ['why', 'by'],
    'Time from a question to its answer, counted on the node that took the answer. Its sum is the time for which work stood still.',
  ),
  task_breakers: gauge(
    ['name', 'state'],
    'Agents that get no tasks of a name through this node, because their last ones failed (`open`), or that are tried again with one (`half_open`).',
  ),
  drift: gauge(
    ['kind', 'class'],
    'Differences between things outside and what is wanted, by kind of thing, as its last sweep found them. Lag is not counted. Every node shows the same.',
  ),
  drift_age_seconds: gauge(['kind'], 'Age of the oldest of these differences, or 0.'),
  drift_sweep_age_seconds: gauge(['kind'], 'Time since all things of a kind were last looked at.'),
  drift_blind: gauge(['kind'], 'Systems that the last sweep could not ask for everything.'),
  drift_ready_ratio: gauge(
    ['kind'],
    'Part of the things of a kind that are as wanted: the service level of its reconciler. 0 if the last sweep is older than an hour, because nobody knows.',
  ),
  drift_target_ratio: gauge(
    ['kind'],
    'What this part should be on average, as `target` of the reconciler says: 0.99 by default.',
  ),
  drift_detected_total: counter(
    ['kind', 'class'],
    'Differences that a reconciler found for the first time, if it works through this node.',
  ),
  drift_outside_total: counter(['kind'], 'Those of them that somebody caused by a change outside of Skein.'),
  drift_repaired_total: counter(
    ['kind', 'class', 'by', 'confidence'],
    'Repairs that were made through this node, by `policy` or after a `person` agreed, with the confidence in their evidence.',
  ),
  drift_repeats_total: counter(
    ['kind', 'class', 'workflow'],
    'Those of them that followed a like repair of the same thing within a day. Their cause should be fixed. `workflow`: the one that has the id of the thing as its key, or nothing.',
  ),
  drift_repair_seconds: histogram(
    'repair',
    ['kind'],
    'Time from when a difference was first seen until it was repaired.',
  ),
  members: gauge(['state'], 'Known members, by state.'),
  links: gauge([], 'Peers with a link to this node.'),
  probe_seconds: histogram('lag', [], 'Time from a ping to its ack.'),
  store_commit_seconds: histogram('work', ['durability'], 'Time to write one batch to the disk.'),
  store_bytes: gauge([], 'Size of the data directory.'),
  store_waiting_bytes: gauge([], 'Bytes that wait for the disk.'),
  store_refusing: gauge([], '1 while the disk refuses writes, otherwise 0.'),
  cells: gauge([], 'Live siblings, over all spaces.'),
  entries: gauge([], 'Entries, over all spaces.'),
  log_bytes: gauge([], 'Bytes of deltas that are kept for history and peers.'),
  missing_age_seconds: gauge([], 'Time since this node has known of the oldest change that it lacks, or 0.'),
  waiting_room: gauge([], 'Deltas that wait for earlier ones.'),
  dropped_total: counter(
    ['what'],
    'Dropped data that is fetched again later: `deltas` that stayed incomplete, the queue of a slow `peer`, or the queue of a slow `watcher`.',
  ),
  last_backup_timestamp_seconds: gauge(
    [],
    'When this node was last backed up, in seconds since 1970, or 0 if it never was.',
  ),
  certificate_expiry_timestamp_seconds: gauge(
    ['port'],
    'When the certificate for other nodes (`peers`) or for `http` expires, in seconds since 1970.',
  ),
  clock_skew_seconds: gauge(
    ['peer'],
    'Clock of a linked peer minus the clock of this node, measured at hello. Includes the network delay.',
  ),
  integrity_events_total: counter(
    ['what'],
    'Damage, forks, and spaces created independently under the same name. Investigate any increase.',
  ),
  dial_failures_total: counter(['code'], 'Failed attempts to connect to another node.'),
  peer_faults_total: counter(['code'], 'Invalid bytes or frames from peers.'),
  loop_lag_seconds: gauge([], 'The longest delay of the event loop since the last scrape.'),
  http_requests_total: counter(['method', 'route', 'status'], 'Answered requests.'),
  http_request_seconds: histogram('work', ['route'], 'Time from a request to the end of its answer, without streams.'),
  http_caller_requests_total: counter(
    ['caller', 'agent'],
    'Accepted requests, including those on streams, by caller: `token:` and its id, `agent:` and its name at a socket of its own, `local` without a token, or `socket`.',
  ),
  http_held: gauge(
    ['what', 'caller', 'agent'],
    'Shared resources in use by each caller: `connections`, `streams`, `watches` on streams, and `answers` that are kept for Idempotency-Keys (a large one counts as several).',
  ),
  http_refusals_total: counter(
    ['at', 'code'],
    'Refusals that `skein_http_requests_total` does not count: a `connection` over the limit, an invalid `request`, an `upgrade`, or a request on a `stream`.',
  ),
  watchers: gauge([], 'Open watches.'),
}

export const metricPrefix = 'skein_' as const

type Table = typeof metricTable
type NameOf<Kind extends MetricDefinition['kind']> = {
  [Name in keyof Table]: Table[Name]['kind'] extends Kind ? Name : never
}[keyof Table]
type LabelsOf<Name extends keyof Table> = { readonly [Label in Table[Name]['labels'][number]]: string }

export type CounterName = NameOf<'counter'>
export type GaugeName = NameOf<'gauge'>
export type HistogramName = NameOf<'histogram'>

/** The values of a gauge at one moment: each series with its labels. */
type Reading<Name extends GaugeName> = Iterable<readonly [LabelsOf<Name>, number]>

export interface Metrics {
  /** Binds a series. Call the result to add to the counter. */
  counter<Name extends CounterName>(name: Name, labels: LabelsOf<Name>): (by?: number) => void
  /** Binds a series. Call the result to record a value. */
  histogram<Name extends HistogramName>(name: Name, labels: LabelsOf<Name>): (value: number) => void
  /** Registers `read`, which is called on each scrape. A later registration under the same name replaces it. */
  gauge<Name extends GaugeName>(name: Name, read: () => Reading<Name> | Promise<Reading<Name>>): void
  /** All metrics in the Prometheus text format. */
  text(): Promise<string>
}

/**
 * Bounds label cardinality. Peer and origin names churn indefinitely, so only the first values of a label are kept and
 * the rest become `other`.
 */
function boundLabelValue(admitted: Set<string | undefined>, value: string | undefined): string | undefined {
  if (admitted.size < limits.metricLabelValues) admitted.add(value)
  return admitted.has(value) ? value : 'other'
}

type Labels = Readonly<Record<string, string>>

interface Series {
  readonly labels: Labels
  /** Histograms only: the upper bound of each bucket, and the number of values in it. */
  readonly bounds: readonly number[]
  readonly counts: number[]
  sum: number
}

const emptyTable = (name: keyof Table) => ({
  series: new Map<string, Series>(),
  /** The values admitted so far for each label. */
  first: definitionOf(name).labels.map(() => new Set<string | undefined>()),
})

export function openMetrics(options: { readonly process?: boolean } = {}): Metrics {
  const registry = new Registry()
  /**
   * Process metrics are deferred until the first scrape, because collecting them wakes the event loop a hundred times
   * per second.
   */
  let awaitsProcess = options.process === true
  const tables = new Map<string, ReturnType<typeof emptyTable>>()
  const readings = new Map<string, () => Reading<GaugeName> | Promise<Reading<GaugeName>>>()

  const tableOf = (name: keyof Table): ReturnType<typeof emptyTable> => {
    const existing = tables.get(name)
    if (existing !== undefined) return existing
    const table = emptyTable(name)
    tables.set(name, table)
    const metric = { name: metricPrefix + name, help: definitionOf(name).help, type: definitionOf(name).kind }
    const get = async (): Promise<object> => {
      const reading = await readings.get(name)?.()
      if (reading !== undefined) tables.set(name, emptyTable(name))
      // Readings with equal labels are summed: two spaces may have tasks of the same name.
      for (const [labels, value] of reading ?? []) seriesOf(name, labels).sum += value
      return { ...metric, values: [...tableOf(name).series.values()].flatMap((series) => samplesOf(name, series)) }
    }
    registry.registerMetric({ ...metric, get } as unknown as Metric)
    return table
  }

  const seriesOf = (name: keyof Table, labels: Labels): Series => {
    const { series: table, first } = tableOf(name)
    const { labels: names, buckets: scale } = definitionOf(name)
    const keyOf = (values: Labels): string => names.map((label) => values[label]).join('\n')
    const existing = table.get(keyOf(labels))
    if (existing !== undefined) return existing
    const boundedLabels = Object.fromEntries(
      names.map((label, index) => [label, boundLabelValue(first[index]!, labels[label])]),
    ) as Labels
    const bounds = scale === undefined ? [] : [...buckets[scale], Infinity]
    const series = table.get(keyOf(boundedLabels)) ?? {
      labels: boundedLabels,
      bounds,
      counts: bounds.map(() => 0),
      sum: 0,
    }
    table.set(keyOf(boundedLabels), series)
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
        // If the writer's clock is ahead, the lag would be negative.
        const seconds = Math.max(0, value)
        series.sum += seconds
        series.counts[series.bounds.findIndex((bound) => seconds <= bound)]!++
      }
    },
    gauge(name, read) {
      readings.set(name, read as () => Reading<GaugeName>)
      tableOf(name)
    },
    text() {
      if (awaitsProcess) collectDefaultMetrics({ register: registry })
      awaitsProcess = false
      return registry.metrics()
    },
  }
}

/** Returns the output samples of a series. */
function samplesOf(name: keyof Table, { labels, bounds, counts, sum }: Series): object[] {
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

function definitionOf(name: keyof Table): MetricDefinition {
  return metricTable[name]
}
