/** Formats the figures as text and as JSON. */
import { skippedExitCode } from '../../test/support/exit-codes.ts'
import type { Machine } from './host-info.ts'
import { verdict, type Figure, type Goal, type Outcome, type Spread, type Unit } from './scenario.ts'

export interface Measured extends Outcome {
  readonly scenario: string
  readonly measures: string
}

export interface Report {
  readonly suite: string
  readonly command: string
  /** The ISO date of the run. */
  readonly date: string
  readonly quick: boolean
  readonly machine: Machine
  readonly results: readonly Measured[]
}

export function machineLines({ cpu, cores, memoryGib, system, load, versions }: Machine): string[] {
  return [
    `${cpu}, ${cores} cores, ${memoryGib} GiB, ${system}; load ${load} at the start`,
    Object.entries(versions)
      .map(([name, version]) => `${name} ${version}`)
      .join(', '),
  ]
}

export function number(value: number, unit: Unit): string {
  switch (unit) {
    case 'x':
      return `${value.toFixed(2)} x`
    case '%':
      return `${value.toFixed(value < 10 ? 1 : 0)} %`
    case 'ops/s':
      return `${Math.round(value).toLocaleString('en')} /s`
    case 'ms':
    case 's':
    case 'kB':
      return `${value.toFixed(value < 10 ? 2 : 1)} ${unit}`
    case 'MB':
      return `${value.toFixed(0)} MB`
    case 'bytes':
      return `${Number.isInteger(value) ? value.toLocaleString('en') : value.toFixed(1)} bytes`
    case 'hops':
    case 'links':
    case 'requests':
    case 'copies':
    case 'rounds':
    case 'frames':
    case 'steps':
      return `${Number.isInteger(value) ? value : value.toFixed(2)} ${unit}`
    case 'nodes':
    case 'entries':
    case 'elements':
    case 'round trips':
      return `${value.toLocaleString('en')} ${unit}`
  }
}

function range({ low, high, rounds }: Spread, unit: Unit): string {
  return rounds > 1 ? `${number(low, unit)} to ${number(high, unit)}, ${rounds} rounds` : ''
}

export function goalText({ atLeast, atMost }: Goal, unit: Unit): string {
  const parts: string[] = []
  if (atLeast !== undefined) parts.push(`at least ${number(atLeast, unit)}`)
  if (atMost !== undefined) parts.push(`at most ${number(atMost, unit)}`)
  return parts.join(', ')
}

export function cellsOfFigure(
  figure: Figure,
): [name: string, value: string, spread: string, goal: string, verdict: string] {
  const { name, unit, value, goal } = figure
  return [
    name,
    number(value.median, unit),
    range(value, unit),
    goal === undefined ? '' : goalText(goal, unit),
    verdict(figure) ?? '',
  ]
}

/** One scenario, formatted for a terminal. */
export function printed({ scenario, measures, figures, notes = [] }: Measured): string {
  const rows = figures.map(cellsOfFigure)
  const widths = [0, 1, 2, 3].map((at) => Math.max(...rows.map((row) => (row[at] as string).length)))
  const lines = rows.map((row) => {
    const [name, value, ...rest] = row.slice(0, 4).map((cell, at) => {
      const width = widths[at] as number
      return at === 1 ? cell.padStart(width) : cell.padEnd(width)
    })
    return `  ${[name, value, ...rest].join('  ')}  ${row[4]}`.trimEnd()
  })
  return [`\n${scenario}`, `  ${measures}`, '', ...lines, '', ...notes.map((note) => `  - ${note}`)].join('\n')
}

export function missedGoals(report: Report): string[] {
  return report.results.flatMap(({ scenario, figures }) =>
    figures.filter((figure) => verdict(figure) === 'short').map((figure) => `${scenario}: ${figure.name}`),
  )
}

export function leftOutOf({ results }: Report): string[] {
  return results.flatMap(({ scenario, leftOut }) => (leftOut === undefined ? [] : [`${scenario}: ${leftOut}`]))
}

/** Prints what a run was asked for and did not measure, and returns its exit code. A failure takes precedence. */
export function finishRun(hasFailed: boolean, leftOut: readonly string[]): number {
  if (leftOut.length > 0) process.stdout.write(`\nNot measured:\n${leftOut.map((line) => `  ${line}\n`).join('')}`)
  if (hasFailed) return 1
  return leftOut.length > 0 ? skippedExitCode : 0
}
