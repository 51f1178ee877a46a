/** The published run, whose record is the generated tables in bench/results.md. The plots are drawn from it. */
import { readFileSync } from 'node:fs'
import { headingOf } from './docs.ts'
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
    return /^[\d,.]+$/.test(cell) ? Number(cell.replaceAll(',', '')) : undefined
  }
}

function between(text: string, start: string, end: string): string {
  const from = text.indexOf(start)
  if (from === -1) throw new Error(`bench/results.md has no ${start}`)
  return text.slice(from + start.length).split(end)[0] ?? ''
}

/** Returns the cells of all table rows in a piece of Markdown. */
function rowsOf(markdown: string): string[][] {
  const lines = markdown.split('\n').filter((line) => line.startsWith('| '))
  return lines.map((line) =>
    line
      .split('|')
      .slice(1, -1)
      .map((cell) => cell.trim()),
  )
}
