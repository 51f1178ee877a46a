/** Writes figures into the documentation. A run that could not measure a published figure never removes it. */
import { readFileSync, writeFileSync } from 'node:fs'
import { cellsOfFigure, machineLines, type Measured, type Report } from './report.ts'

const beginOf = (name: string): string => `<!-- figures: ${name} -->`
const endOf = (name: string): string => `<!-- end of figures: ${name} -->`

/** Replaces the text between the markers of `name`. If the page has none, a section is appended. */
export function putInto(page: URL, name: string, figures: string): void {
  const [begin, end] = [beginOf(name), endOf(name)]
  const before = readFileSync(page, 'utf8')
  const text = before.includes(begin) ? before : `${before}\n## ${name}\n\n${begin}\n${end}\n`
  const from = text.indexOf(begin)
  const to = text.indexOf(end)
  if (to < from) throw new Error(`${page.pathname} has no ${end}`)
  writeFileSync(page, `${text.slice(0, from + begin.length)}\n\n${figures}\n\n${text.slice(to)}`)
}

/** Returns the published sections of a suite, by the name of their scenario. */
export function publishedScenarios(page: URL, suite: string): Map<string, string> {
  const [, rest = ''] = readFileSync(page, 'utf8').split(beginOf(suite))
  const [block = ''] = rest.split(endOf(suite))
  const sections = block.split(/^#### /m).slice(1)
  return new Map(sections.map((text) => [text.slice(0, text.indexOf('\n')), `#### ${text.trimEnd()}`]))
}

/**
 * Publishes the scenarios of a run, and leaves the suite's others as they are. An incomplete scenario that lacks a
 * published figure is left whole, with its old label, because only figures of one run can be compared.
 */
export function writeInto(page: URL, report: Report): void {
  const sections = publishedScenarios(page, report.suite)
  for (const measured of report.results) {
    const { scenario, leftOut } = measured
    const fresh = sectionOf(report, measured)
    if (leftOut !== undefined && losesFigures(sections.get(scenario) ?? '', fresh))
      process.stdout.write(`\nKept the published figures of "${scenario}", because this run lacks some of them.\n`)
    else sections.set(scenario, fresh)
  }
  putInto(page, report.suite, [...sections.values()].join('\n\n'))
}

/** Whether a table of the Markdown `published` has a row that `fresh` lacks. */
export function losesFigures(published: string, fresh: string): boolean {
  const kept = new Set(rowNamesOf(fresh))
  return rowNamesOf(published).some((name) => !kept.has(name))
}

/** Names each row by its heading, the bold caption of its table, and its first cell. */
function rowNamesOf(markdown: string): string[] {
  const names: string[] = []
  let [heading, caption] = ['', '']
  for (const line of markdown.split('\n')) {
    if (line.startsWith('#')) [heading, caption] = [line, '']
    else if (line.startsWith('**')) caption = line
    else if (line.startsWith('|')) names.push([heading, caption, line.split('|')[1]].join('\n'))
  }
  return names
}

function sectionOf({ command, date, machine }: Report, measured: Measured): string {
  const { scenario, measures, figures, notes = [], leftOut } = measured
  const lines = [
    `#### ${scenario}`,
    '',
    measures,
    '',
    `Measured at commit ${machine.commit} on ${date}, by \`${command}\`. ${machineLines(machine).join('; ')}.`,
    '',
    '| figure | median | lowest to highest | goal | |',
    '| --- | --- | --- | --- | --- |',
    ...figures.map((figure) => `| ${cellsOfFigure(figure).join(' | ')} |`),
    '',
    ...notes.map((note) => `- ${note}`),
    ...(leftOut === undefined ? [] : [`- Not measured: ${leftOut}.`]),
  ]
  return lines.join('\n').trimEnd()
}
