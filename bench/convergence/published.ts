/**
 * The published run, whose record is the generated tables in bench/results.md. It is the baseline of `--check`, and the
 * source of the lag plot in the README.
 */
import { readFileSync } from 'node:fs'
import { standaloneSvg, strips, type StripRow } from '../../packages/cli/bench/charts.ts'
import { number } from '../harness/report.ts'
import { verdict } from '../harness/scenario.ts'
import { colours } from './charts.ts'
import { measuredText, type Judged } from './results.ts'
import type { Kind } from './system.ts'

/** Returns the generated section on convergence. */
export function readPublished(): string {
  const results = readFileSync(new URL('../results.md', import.meta.url), 'utf8')
  return between(results, '<!-- figures: convergence -->', '<!-- end of figures: convergence -->')
}

function between(text: string, start: string, end: string): string {
  const from = text.indexOf(start)
  if (from === -1) throw new Error(`bench/results.md has no ${start}`)
  return text.slice(from + start.length).split(end)[0] ?? ''
}

/** Returns the cells of all table rows in a piece of Markdown. */
export function rowsOf(markdown: string): string[][] {
  const lines = markdown.split('\n').filter((line) => line.startsWith('| '))
  return lines.map((line) =>
    line
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  )
}

export function numbersIn(text: string): number[] {
  return Array.from(text.matchAll(/\d[\d,.]*/g), ([digits]) => Number(digits.replaceAll(',', '')))
}

/**
 * How much worse than the worst published round a ratio may be. Untuned: it allows for another machine, on which the
 * systems differ by other factors.
 */
const tolerance = 1.25

/**
 * Describes the figures that fail `--check`. Many goals are ambitions that the published run misses too, so a missed
 * ratio is a regression only if it is also clearly worse than published. Absolute goals, such as no lost writes, must
 * be met. The ratios of a quick run are ignored, because its fleets are not warmed up.
 */
export function regressions(goals: readonly Judged[], published: string, isQuick: boolean): string[] {
  // A name may include the best competitor of its run in parentheses.
  const keyOf = (where: string, name: string): string => `${where}: ${name.replace(/ \(.*\):/, ':')}`
  const rounds = new Map(
    rowsOf(published).map(([where = '', name = '', measured = '', range = '']) => [
      keyOf(where, name),
      numbersIn(`${measured} ${range}`),
    ]),
  )
  return goals.flatMap((figure) => {
    const { scenario, setting, name, value, unit, goal, isRatio = false } = figure
    if (verdict(figure) !== 'short' || (isRatio && isQuick)) return []
    const line = `(${scenario}) ${setting}: ${name}: ${measuredText(figure)}`
    const before = (isRatio && rounds.get(keyOf(`${scenario}, ${setting}`, name))) || []
    if (before[0] === undefined) return [line]
    const isTolerated =
      goal?.atMost === undefined
        ? value.median >= Math.min(...before) / tolerance
        : value.median <= Math.max(...before) * tolerance
    return isTolerated ? [] : [`${line}, published ${number(before[0], unit)}`]
  })
}

/** The systems in the plot. Each is shown in the variant that the summary in docs/internals/benchmarks.md quotes. */
const plotted: readonly (readonly [id: string, label: string, kind: Kind])[] = [
  ['skein os', 'Skein', 'skein'],
  ['redis memory', 'Redis', 'server'],
  ['nats kv os', 'NATS KV', 'server'],
  ['y-websocket', 'Yjs (y-websocket)', 'crdt'],
  ['automerge-repo', 'automerge-repo', 'crdt'],
  ['gossipsub', 'libp2p gossipsub', 'broadcast'],
]

/** Draws the published lag of three nodes, on one host and over slow links, as an SVG file. */
export function lagPlot(published: string): string {
  const panel = (heading: string, letter: string, setting: string) => {
    const section = between(published, `#### ${letter}. `, '\n#### ')
    const [columns = [], ...rows] = rowsOf(between(section, `**${setting}**`, '\n**'))
    const systems = plotted.map(([id, name, kind]): StripRow => {
      const figure = (column: string): number => {
        const [value] = numbersIn(rows.find(([system]) => system === id)?.[columns.indexOf(column)] ?? '')
        if (value === undefined) throw new Error(`bench/results.md has no "${column}" for ${id} in ${setting}`)
        return value
      }
      return {
        name,
        colour: colours[kind],
        isBold: kind === 'skein',
        p50: figure('median lag, ms'),
        p90: figure('lag, 90 %, ms'),
        p99: figure('lag, 99 %, ms'),
        max: figure('maximum lag, ms'),
      }
    })
    return {
      heading,
      chart: strips(
        heading,
        systems.sort((a, b) => a.p50 - b.p50),
      ),
    }
  }
  return standaloneSvg(
    'Replication lag of Skein and other systems',
    [
      panel('Three nodes on one host', 'a', 'N = 3'),
      panel('Three nodes over links with 40 ms of delay and 1 % packet loss', 'i', '40 ms, 1 % loss'),
    ],
    'Time until another node can read a write, at 50 writes/s. Dot: p50. Thick line: to p90. Thin line: to p99. Tick: max. Logarithmic scale.',
  )
}
