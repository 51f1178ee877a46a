/** What the headline compares, its goals, and its three published forms: the plot, the summary and the details. */
import { brief, standaloneSvg } from '../../packages/cli/bench/charts.ts'
import { Histogram, percentilesMs } from '../../packages/cli/bench/histogram.ts'
import { goalText, machineLines, number } from '../harness/report.ts'
import { verdict, type Spread } from '../harness/scenario.ts'
import { colours, lines } from './charts.ts'
import { row } from './docs.ts'
import { judged, samplesOf, valueOf, type Results } from './results.ts'
import type { MetricName } from './sample.ts'
import type { Goal } from './scenario.ts'

/** Writes a second, of all three nodes together. */
export const rates: readonly number[] = [50, 500, 2_000]
export const floodSetting = 'full rate'

export function settingAt(rate: number): string {
  return `${brief(rate)} writes/s`
}

/** The systems of the plot. Each keeps three copies. */
const plotted = [
  {
    id: 'skein client disk',
    name: 'Skein, default',
    stored: 'synced on one node',
    kind: 'skein',
    colour: colours.skein,
  },
  { id: 'skein disk', name: 'Skein, embedded', stored: 'synced on one node', kind: 'skein', colour: '#5bb89b' },
  {
    id: 'redis replicated',
    name: 'Redis, two replicas',
    stored: 'synced on the primary',
    kind: 'server',
    colour: colours.server,
  },
  {
    id: 'nats kv r3',
    name: 'JetStream R3',
    stored: 'on two servers, **not synced**',
    kind: 'server',
    colour: colours.crdt,
  },
] as const

const lagging = [
  ...plotted,
  { id: 'skein os', name: 'Skein, embedded at `os`', stored: 'on one node, **not synced**' },
  { id: 'nats kv os', name: 'one NATS server', stored: 'on the server, **not synced**' },
]
const flooding = [
  { id: 'skein client os', name: 'Skein, client at `os`' },
  { id: 'y-websocket', name: 'y-websocket, in memory' },
]

export const lagIds: readonly string[] = lagging.map(({ id }) => id)
export const floodIds: readonly string[] = flooding.map(({ id }) => id)

function nameOf(id: string): string {
  return [...lagging, ...flooding].find((system) => system.id === id)?.name ?? id
}

function over(id: string): NonNullable<Goal['over']> {
  return { ids: [id], description: nameOf(id) }
}

function lagGoal(of: string, other: string, rate: number, atMost?: number): Goal {
  return { setting: settingAt(rate), metric: 'p50', of, over: over(other), ...(atMost !== undefined && { atMost }) }
}

/** The ratios to Redis, which is as durable as Skein's default, and to y-websocket, which stores nothing, have no goal. */
const goals: readonly Goal[] = [
  ...rates.map((rate) => lagGoal('skein client disk', 'redis replicated', rate)),
  ...rates.map((rate) => lagGoal('skein client disk', 'nats kv r3', rate, 2)),
  lagGoal('skein disk', 'nats kv r3', 50, 1),
  lagGoal('skein disk', 'nats kv r3', 2_000, 0.6),
  lagGoal('skein os', 'nats kv os', 50, 1.1),
  lagGoal('skein os', 'nats kv os', 2_000, 1.4),
  { setting: floodSetting, metric: 'rate', of: 'skein client os', over: over('y-websocket') },
]

function figureOf(results: Results, setting: string, id: string, metric: MetricName): Spread {
  const value = valueOf(samplesOf(results, 'headline', setting, id), metric)
  if (value === undefined) throw new Error(`the run has no ${metric} of ${id} at ${setting}`)
  return value
}

/** The same run, with lag counted from the call of each write instead of the time when it was due. */
function fromTheCall(results: Results): Results {
  const samples = results.samples.map((sample) => {
    const { service } = sample
    return service === undefined ? sample : { ...sample, lag: service, figures: percentilesMs(Histogram.of(service)) }
  })
  return { ...results, samples }
}

function withRange({ median, low, high, rounds }: Spread, format: (value: number) => string = brief): string {
  return rounds > 1 ? `${format(median)} (${format(low)} to ${format(high)})` : format(median)
}

/** The first `textColumns` columns are aligned left. */
function table(headings: readonly string[], textColumns: number, rows: readonly (readonly string[])[]): string {
  return [headings, headings.map((_, at) => (at < textColumns ? '---' : '---:')), ...rows].map(row).join('\n')
}

/** The commit, the day and the size of the run. */
function originOf(results: Results): string {
  const { machine, date, quick } = results
  const { rounds } = figureOf(results, settingAt(50), 'skein client disk', 'p50')
  const size = quick ? 'a quick trial, not to be quoted' : `${rounds} alternating rounds`
  return `commit ${machine.commit} on ${date.slice(0, 10)}, three nodes on one machine with ${machine.cores} cores, ${size}`
}

function ratioTable(results: Results): string {
  const called = fromTheCall(results)
  const rows = goals.flatMap((goal) => {
    const [ratio, calledRatio] = [judged(results, 'headline', goal), judged(called, 'headline', goal)]
    if (ratio === undefined || calledRatio === undefined) return []
    const isLag = goal.metric === 'p50'
    const target = goalText(goal, 'x')
    return [
      [
        `${isLag ? 'median lag' : 'converged writes a second'}: ${nameOf(goal.of)} / ${goal.over?.description}`,
        goal.setting,
        withRange(ratio.value, (value) => number(value, 'x')),
        isLag ? number(calledRatio.value.median, 'x') : '',
        target === '' ? '' : `${target}: ${verdict(ratio) === 'ok' ? 'met' : '**missed**'}`,
      ],
    ]
  })
  return table(['', 'at', 'ratio (lowest to highest round)', 'counted from the call', 'goal'], 2, rows)
}

export function plot(results: Results): string {
  const panel = (heading: string, metric: MetricName): { heading: string; chart: string } => {
    const curves = plotted.map(({ id, name, kind, colour }) => {
      const points = rates.map((rate) => [rate, figureOf(results, settingAt(rate), id, metric).median] as const)
      return { name, kind, colour, points }
    })
    return { heading, chart: lines(heading, curves, 'writes/s', 'ms', 220) }
  }
  const panels = [panel('Median time until another node can read a write', 'p50'), panel('The 99th percentile', 'p99')]
  return standaloneSvg(
    'Lag against write rate',
    panels,
    `At ${originOf(results)}. JetStream does not sync each write; the others do.`,
  )
}

export function summary(results: Results): string {
  const rows = lagging.map(({ id, name, stored }) => [
    name,
    stored,
    ...rates.map((rate) =>
      (['p50', 'p99'] as const)
        .map((metric) => brief(figureOf(results, settingAt(rate), id, metric).median))
        .join(' / '),
    ),
  ])
  return [
    `Measured at ${originOf(results)}. Lag in milliseconds, p50 / p99:`,
    table(['', 'an acknowledged write is', ...rates.map(settingAt)], 2, rows),
    ratioTable(results),
  ].join('\n\n')
}

export function details(results: Results): string {
  const called = fromTheCall(results)
  const lagRows = rates.flatMap((rate) =>
    lagging.map(({ id, name }) => {
      const setting = settingAt(rate)
      const figure = (metric: MetricName): Spread => figureOf(results, setting, id, metric)
      const lags = [withRange(figure('p50')), withRange(figure('p99')), brief(figure('max').median)]
      return [
        setting,
        name,
        ...lags,
        brief(figureOf(called, setting, id, 'p50').median),
        brief(figure('cpuPerWrite').median),
      ]
    }),
  )
  const floodRows = flooding.map(({ id, name }) => [name, withRange(figureOf(results, floodSetting, id, 'rate'))])
  const systemRows = results.systems.map(({ id, durability, durabilityDescription, version }) => [
    nameOf(id),
    id,
    `${durability}: ${durabilityDescription}`,
    version,
  ])
  return [
    `\`${results.command}\`: ${originOf(results)}.`,
    ...machineLines(results.machine),
    ratioTable(results),
    table(
      [
        '',
        '',
        'p50, ms (rounds)',
        'p99, ms (rounds)',
        'max, ms',
        'p50 from the call, ms',
        'processor time of a write, ms',
      ],
      2,
      lagRows,
    ),
    table([floodSetting, 'converged writes a second (rounds)'], 1, floodRows),
    table(['', 'name in `convergence`', 'durability', 'versions'], 4, systemRows),
  ].join('\n\n')
}
