/**
 * The published run, whose record is the generated tables in bench/results.md. It is the baseline of `--check`, and the
 * source of the plots.
 */
import { readFileSync } from 'node:fs'
import { number } from '../harness/report.ts'
import { verdict } from '../harness/scenario.ts'
import { headingOf } from './docs.ts'
import { measuredText, type Judged } from './results.ts'
import type { MetricName } from './sample.ts'

/** Returns the generated section on convergence. */
export function readPublished(): string {
  const results = readFileSync(new URL('../results.md', import.meta.url), 'utf8')
  return between(results, '<!-- figures: convergence -->', '<!-- end of figures: convergence -->')
}

/**
 * Returns a reader for the table of one setting. It gives undefined where a system has no figure: it did not run, or
 * its row holds the reason why it failed.
 */
export function tableOf(
  published: string,
  letter: string,
  setting: string,
): (system: string, metric: MetricName) => number | undefined {
  const section = between(published, `#### ${letter}. `, '\n#### ')
  const [headings = [], ...rows] = rowsOf(between(section, `**${setting}**`, '\n**'))
  return (system, metric) => {
    const cell = rows.find(([id]) => id === system)?.[headings.indexOf(headingOf(metric))] ?? ''
    return /^[\d,.]+$/.test(cell) ? numbersIn(cell)[0] : undefined
  }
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
