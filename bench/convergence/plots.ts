/** The plots of the published run. They are drawn from the tables in bench/results.md, so the two cannot disagree. */
import { standaloneSvg, strips, type StripRow } from '../../packages/cli/bench/charts.ts'
import { bars, colours, type BarRow } from './charts.ts'
import { tableOf } from './published.ts'
import { metrics, type MetricName } from './sample.ts'
import type { Kind } from './system.ts'

type Plotted = readonly (readonly [id: string, label: string, kind: Kind])[]

interface Panel {
  readonly heading: string
  readonly chart: string
}

/** Skein in both forms, one variant of every other system, and the floors. */
const allSystems: Plotted = [
  ['skein os', 'Skein, embedded', 'skein'],
  ['skein client os', 'Skein, daemon', 'skein'],
  ['redis memory', 'Redis', 'server'],
  ['nats kv os', 'NATS KV', 'server'],
  ['y-websocket', 'Yjs (y-websocket)', 'crdt'],
  ['raw ws', 'bare WebSockets', 'floor'],
  ['raw ws + leveldb', 'WebSockets + LevelDB', 'floor'],
]

/** The clients of a server hold no state, so they have nothing to catch up on. */
const replicas: Plotted = allSystems.filter(([, , kind]) => kind !== 'server')

type Table = ReturnType<typeof tableOf>

function lagPanel(heading: string, figure: Table, systems: Plotted): Panel {
  const rows = systems.flatMap(([id, name, kind]): StripRow[] => {
    const [p50, p90, p99, max] = [figure(id, 'p50'), figure(id, 'p90'), figure(id, 'p99'), figure(id, 'max')]
    if (p50 === undefined || p90 === undefined || p99 === undefined || max === undefined) return []
    return [{ name, colour: colours[kind], isBold: kind === 'skein', p50, p90, p99, max }]
  })
  rows.sort((a, b) => a.p50 - b.p50)
  return { heading, chart: strips(heading, rows) }
}

/** The best system comes first. */
function barPanel(heading: string, figure: Table, metric: MetricName, systems: Plotted): Panel {
  const { unit, better } = metrics[metric]
  const rows = systems.flatMap(([id, name, kind]): BarRow[] => {
    const value = figure(id, metric)
    return value === undefined ? [] : [{ name, kind, value, low: value, high: value }]
  })
  rows.sort((a, b) => (better === 'less' ? a.value - b.value : b.value - a.value))
  return { heading, chart: bars(heading, rows, unit) }
}

const lagCaption =
  'Time until another node can read a write, at 50 writes/s. Dot: p50. Thick line: to p90. Thin line: to p99. Tick: max. Logarithmic scale.'
const barCaption =
  'Grey: lower bounds, which merge nothing. Systems that did not run or did not finish are omitted; the tables give the reasons.'

function lagPlot(published: string): string {
  const [near, far] = [tableOf(published, 'a', 'N = 3'), tableOf(published, 'i', '40 ms, 1 % loss')]
  const panels = [
    lagPanel('Three nodes on one host', near, allSystems),
    lagPanel('Three nodes over links with 40 ms of delay and 1 % packet loss', far, allSystems),
  ]
  return standaloneSvg('Replication lag of Skein and other systems', panels, lagCaption)
}

function throughputPlot(published: string): string {
  const table = tableOf(published, 'c', '3 x 10,000 distinct keys')
  const panels = [
    barPanel('Writes a second that reach all three nodes (longer is better)', table, 'rate', allSystems),
    barPanel('Peak memory of a node, with its daemon but without a central server', table, 'peak', allSystems),
  ]
  return standaloneSvg('Throughput of Skein and other systems', panels, barCaption)
}

function catchUpPlot(published: string): string {
  const panel = (heading: string, letter: string, setting: string): Panel =>
    barPanel(heading, tableOf(published, letter, setting), 'equal', replicas)
  const panels = [
    panel('A node catches up on 100,000 missed writes (shorter is better)', 'd', '100,000 missed'),
    panel('A new node receives 100,000 entries', 'j', '10 in 100,000'),
    panel('Four nodes converge after a partition of 30 s', 'f', '30 s, 2 against 2'),
  ]
  return standaloneSvg('Catch-up of Skein and other systems', panels, barCaption)
}

/** Each SVG file, and how to draw it from the generated section on convergence. */
export const plots: readonly { readonly file: URL; readonly draw: (published: string) => string }[] = [
  { file: new URL('../plots/lag.svg', import.meta.url), draw: lagPlot },
  { file: new URL('../plots/throughput.svg', import.meta.url), draw: throughputPlot },
  { file: new URL('../plots/catch-up.svg', import.meta.url), draw: catchUpPlot },
]
