/**
 * Renders result pages for the terminal. A result page describes a response as a title, facts and lists, without any
 * layout. See `src/service/views/presentation-model.ts`.
 */
import { durationText, oneLine, valueText } from '@skein/core/base'
import {
  commandText,
  isSentence,
  type Detail,
  type Facts,
  type NextAction,
  type ResultPage,
  type Sentence,
  type Shape,
} from '@skein/core/views'
import type { CommandResult, Call, Cell, Tone } from './command.ts'
import { programName } from './program-name.ts'
import { agoText, clock, padded } from './terminal.ts'

const tones: Readonly<Partial<Record<Shape, Tone>>> = {
  danger: 'bad',
  ask: 'bad',
  warn: 'warning',
  run: 'warning',
  ok: 'good',
  away: 'dim',
}

const dayOptions = { day: 'numeric', month: 'short' } as const

/** Formats a timestamp, omitting the date if it is today. */
function timeText(ms: number): string {
  const isToday = new Date(ms).toDateString() === new Date().toDateString()
  return isToday ? clock(ms) : `${new Date(ms).toLocaleDateString(undefined, dayOptions)}, ${clock(ms)}`
}

const relativeTimeText = (ms: number): string => (ms > 0 ? `in ${durationText(ms)}` : agoText(-ms))

export function detailText(detail: Detail | Sentence): string {
  if (detail === undefined) return ''
  if (typeof detail !== 'object') return String(detail)
  if (isSentence(detail)) return detail.map(detailText).join('')
  if ('name' in detail) return detail.name
  if ('time' in detail)
    return detail.isRelative === true ? relativeTimeText(detail.time - Date.now()) : timeText(detail.time)
  if ('amount' in detail) return String(detail.amount)
  if ('value' in detail) return valueText(detail.value)
  if ('url' in detail) return detail.url
  return detail.state ?? detail.label
}

/** Formats a value for a pipe. Timestamps are ISO 8601, so that scripts can compare them across days. */
const pipeText = (detail: Detail | Sentence): string =>
  typeof detail === 'object' && 'time' in detail ? new Date(detail.time).toISOString() : detailText(detail)

const isAmount = (detail: Detail | Sentence): boolean =>
  detail === undefined || typeof detail === 'number' || (typeof detail === 'object' && 'amount' in detail)

/** Returns the non-empty columns. Numeric columns are right-aligned. */
function columnsOf(rows: readonly Facts[]): readonly { readonly name: string; readonly cells: readonly string[] }[] {
  const names = Object.keys(rows[0] ?? {}).filter((name) => rows.some((row) => row[name] !== undefined))
  return names.map((name) => {
    const cells = rows.map((row) => detailText(row[name]))
    const width = cells.reduce((widest, cell) => Math.max(widest, cell.length), 0)
    return { name, cells: rows.every((row) => isAmount(row[name])) ? cells.map((cell) => cell.padStart(width)) : cells }
  })
}

export function factLines(rows: readonly Facts[]): readonly string[] {
  const columns = columnsOf(rows).map(({ cells }) => {
    const width = cells.reduce((widest, cell) => Math.max(widest, cell.length), 0)
    return cells.map((cell) => padded(cell, width))
  })
  return rows.map((_, index) =>
    columns
      .map((cells) => cells[index])
      .join('  ')
      .trimEnd(),
  )
}

export const adviceText = (next: NextAction): string => `To ${next.label}: ${commandText(next, programName)}`

/** Renders a page as the result of a command. `data` is the output for `--json`. */
export function renderResultPage(
  call: Pick<Call, 'screen'>,
  data: unknown,
  { title, summary = [], facts, lists, next = [] }: ResultPage,
): CommandResult {
  const sentences = [`${detailText(title)}.`, ...summary.map(detailText)]
  const [list] = lists
  if (facts === undefined && list !== undefined) {
    const { rows, minor, empty } = list
    const emptyText = empty === undefined ? '' : `${empty.message}. ${adviceText(empty)}`
    // In a pipe, print only the rows, and keep empty columns so that positions are stable.
    if (!call.screen.isTerminal) {
      return { data, text: { columns: [], rows: rows.map((row) => Object.values(row).map(pipeText)), none: emptyText } }
    }
    const columns = columnsOf(rows)
    const cellOf = (row: Facts | undefined, name: string, text = ''): Cell => {
      const detail = row?.[name]
      const tone =
        typeof detail === 'object' && 'is' in detail && detail.is !== undefined ? tones[detail.is] : undefined
      return tone === undefined ? text : { text, tone }
    }
    const cells = rows.map((row, index) => columns.map(({ name, cells }) => cellOf(row, name, cells[index])))
    const text = { columns: columns.map(({ name }) => name), rows: cells, minor, none: emptyText }
    return { data, text, ...(rows.length > 0 && { note: oneLine(sentences.join(' ')) }) }
  }
  const factRows = Object.entries(facts ?? {}).flatMap(([name, fact]) => (fact === undefined ? [] : [{ name, fact }]))
  const nextSteps = next.map((step) => ({ command: commandText(step, programName), label: step.label }))
  const lines = [
    ...sentences,
    ...factLines(factRows),
    ...[...lists, { name: 'Next', rows: nextSteps }].flatMap(({ name = '', rows }) =>
      rows.length === 0 ? [] : [`${name}:`, ...factLines(rows).map((line) => `  ${line}`)],
    ),
  ]
  return { data, text: lines.map(oneLine).join('\n') }
}
