/**
 * CLI output: aligned tables on a terminal, tab-separated values in a pipe, and progress only on a terminal. Text from
 * peers and agents is escaped so that it cannot control a terminal; a pipe receives it unchanged.
 */
import type { OpeningReport } from '@skein/core'
import { durationText, oneLine, readable } from '@skein/core/base'
import type * as WidthTable from 'get-east-asian-width'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import type { Cell, Table, Tone } from './command.ts'

interface Output {
  write(text: string): unknown
  readonly isTTY?: boolean
  readonly columns?: number
  readonly writableNeedDrain?: boolean
  once?(event: 'drain', listener: () => void): unknown
}

export class Screen {
  readonly isTerminal: boolean
  readonly hasColour: boolean
  readonly #out: Output
  readonly #errors: Output
  /**
   * A placeholder for the ESC character, which lets this class print its own colour codes while still escaping the
   * control characters in untrusted text. `paint` writes this marker in place of ESC. `shown` first escapes all real
   * control characters, and then turns the marker into ESC. The marker is random, so untrusted text cannot forge it.
   */
  readonly #escapeMarker = String(Math.random())
  #progress = ''

  constructor(out: Output, errors: Output, environment: Readonly<Record<string, string | undefined>>) {
    this.#out = out
    this.#errors = errors
    this.isTerminal = out.isTTY === true
    // Disable colour if NO_COLOR is set and not empty, as no-color.org specifies.
    this.hasColour = this.isTerminal && (environment['NO_COLOR'] ?? '') === '' && environment['TERM'] !== 'dumb'
  }

  get columns(): number {
    return columnsOf(this.#out)
  }

  get showsProgress(): boolean {
    return this.#errors.isTTY === true
  }

  line(text: string): void {
    this.clearProgress()
    this.#out.write(`${this.shown(text)}\n`)
  }

  /**
   * Resolves once the output has drained. Callers await it for backpressure, since unread output is buffered in memory.
   */
  drained(): Promise<void> {
    const out = this.#out
    if (out.writableNeedDrain !== true) return Promise.resolve()
    return new Promise((resolve) => out.once?.('drain', resolve))
  }

  /** Returns the text with control characters escaped if `output` is a terminal. */
  shown(text: string, output: Output = this.#out): string {
    const parts = text.split(this.#escapeMarker)
    return (output.isTTY === true ? parts.map(readable) : parts).join('\u001B')
  }

  warn(text: string): void {
    this.clearProgress()
    this.#errors.write(`${this.shown(text, this.#errors)}\n`)
  }

  /** Prints a progress line that overwrites the previous one. Does nothing unless standard error is a terminal. */
  progress(text: string): void {
    if (!this.showsProgress) return
    this.clearProgress()
    this.#progress = head(oneLine(text), columnsOf(this.#errors) - 1)
    this.#errors.write(this.#progress)
  }

  clearProgress(): void {
    if (this.#progress === '') return
    this.#errors.write(`\r${' '.repeat(width(this.#progress))}\r`)
    this.#progress = ''
  }

  table({ columns, rows, minor, none }: Table): void {
    if (rows.length === 0) {
      if (this.isTerminal) this.line(none)
      return
    }
    // Pipes get the cells without headings, since their readers split at tabs.
    if (!this.isTerminal) for (const row of rows) this.line(row.map(plainCell).join('\t'))
    else this.line(this.grid(columns, rows, minor).join('\n'))
  }

  /**
   * Formats a table with aligned columns. If the table is wider than the terminal, empty and minor columns are omitted,
   * and then the widest columns are truncated.
   */
  grid(columns: readonly string[], rows: readonly (readonly Cell[])[], minor: readonly string[] = []): string[] {
    // Use `reduce` rather than `Math.max(...widths)`, because the number of rows may exceed the limit on function
    // arguments.
    const widths = columns.map((name, index) =>
      rows.reduce((widest, row) => Math.max(widest, width(plainCell(row[index] ?? ''))), width(name)),
    )
    const isTooWide = widths.reduce((sum, columnWidth) => sum + columnWidth + 2, -2) > this.columns
    const isShown = columns.map(
      (name, index) => !isTooWide || (!minor.includes(name) && rows.some((row) => plainCell(row[index] ?? '') !== '')),
    )
    const shown = [...columns.keys()].filter((index) => isShown[index] === true)
    const fitted = fitWidths(
      shown.map((index) => widths[index] ?? 0),
      this.columns,
    )
    const lineOf = (row: readonly Cell[]): string =>
      fitted
        .filter((_, position) => (shown[position] ?? 0) < row.length)
        .map((columnWidth, position, { length }) => {
          const cell = row[shown[position] ?? 0] ?? ''
          const text = truncate(plainCell(cell), columnWidth)
          const filled = position === length - 1 ? text : padded(text, columnWidth)
          return typeof cell === 'string' ? filled : this.paint(cell.tone, filled)
        })
        .join('  ')
    return [lineOf(columns.map((name) => ({ text: name.toUpperCase(), tone: 'dim' }))), ...rows.map(lineOf)]
  }

  /** Formats rows with aligned columns. Unlike `grid`, it adds no heading and truncates nothing. */
  align(rows: readonly (readonly Cell[])[]): string[] {
    const widths = (rows[0] ?? []).map((_, index) => Math.max(...rows.map((row) => width(plainCell(row[index] ?? '')))))
    const format = (cell: Cell, index: number): string => {
      const text = index === widths.length - 1 ? plainCell(cell) : padded(plainCell(cell), widths[index] ?? 0)
      return typeof cell === 'string' ? text : this.paint(cell.tone, text)
    }
    return rows.map((row) => row.map(format).join('  '))
  }

  paint(tone: Tone, text: string): string {
    return this.hasColour ? `${this.#escapeMarker}[${tones[tone]}m${text}${this.#escapeMarker}[0m` : text
  }
}

/**
 * Returns the terminal's width, or 80 if it is unknown. A serial line or a container's terminal may report a width of
 * 0.
 */
function columnsOf(output: Output): number {
  return output.columns || 80
}

const tones: Readonly<Record<Tone, number>> = { dim: 2, bad: 31, good: 32, warning: 33 }

function plainCell(cell: Cell): string {
  return oneLine(typeof cell === 'string' ? cell : cell.text)
}

/** The grapheme segmenter. It is created on first use, because loading its tables adds 10 ms to a short command. */
let graphemes: Intl.Segmenter | undefined
const plainText = /^[ -~]*$/

function splitGraphemes(text: string): string[] {
  graphemes ??= new Intl.Segmenter(undefined, { granularity: 'grapheme' })
  return Array.from(graphemes.segment(text), ({ segment }) => segment)
}

/** Emoji take two columns, also those made of narrow code points: flags, and characters followed by U+FE0F. */
const emoji = /\p{Emoji_Presentation}|\uFE0F/u
const invisible = /^[\p{Default_Ignorable_Code_Point}\p{Mark}]+$/u

/** Loaded on first use, because most output is ASCII. */
let widthTable: typeof WidthTable | undefined

function graphemeWidth(grapheme: string): number {
  if (invisible.test(grapheme)) return 0
  widthTable ??= createRequire(import.meta.url)(
    fileURLToPath(import.meta.resolve('get-east-asian-width')),
  ) as typeof WidthTable
  return emoji.test(grapheme) ? 2 : widthTable.eastAsianWidth(grapheme.codePointAt(0) ?? 0)
}

/** Returns the number of terminal columns that the text takes. */
function width(text: string): number {
  if (plainText.test(text)) return text.length
  return splitGraphemes(text).reduce((sum, grapheme) => sum + graphemeWidth(grapheme), 0)
}

/** Returns the longest prefix that fits into `columns`. */
function head(text: string, columns: number): string {
  if (plainText.test(text)) return text.slice(0, Math.max(0, columns))
  let remaining = columns
  return splitGraphemes(text)
    .filter((grapheme) => (remaining -= graphemeWidth(grapheme)) >= 0)
    .join('')
}

function truncate(text: string, columns: number): string {
  return width(text) <= columns ? text : `${head(text, columns - 1)}…`
}

/** A column is never narrowed below this, so that ids and keys stay recognisable. */
const minColumnWidth = 20

/**
 * Fits columns into `available`, with two spaces between them. The widest columns are narrowed first. If that is not
 * enough, the table is truncated on the right, and the result has fewer columns.
 */
function fitWidths(widths: readonly number[], available: number): number[] {
  const totalAt = (max: number): number => widths.reduce((sum, each) => sum + Math.min(each, max) + 2, -2)
  let maxWidth = available
  while (maxWidth > minColumnWidth && totalAt(maxWidth) > available) maxWidth--
  const fitted: number[] = []
  let remaining = available
  for (const each of widths) {
    if (remaining <= 0) break
    const columnWidth = Math.min(each, maxWidth, remaining)
    fitted.push(columnWidth)
    remaining -= columnWidth + 2
  }
  return fitted
}

export function padded(text: string, columns: number): string {
  return text.padEnd(columns + text.length - width(text))
}

/** Abbreviates an id or revision to a prefix that is long enough to distinguish it. */
export function short(id: string): string {
  return id.slice(0, 8)
}

const clockOptions = { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' } as const

/** Formats the local time of day. There is no shared `Intl.DateTimeFormat`, since creating one slows down every start. */
export function clock(ms: number): string {
  return new Date(ms).toLocaleTimeString(undefined, clockOptions)
}

/**
 * Formats an age, such as `5 min ago`. An age below one second is shown as `now`. That includes a negative age, which
 * occurs if the local clock is behind.
 */
export function agoText(ms: number): string {
  return ms < 1000 ? 'now' : `${durationText(ms)} ago`
}

/** Returns the warnings that an operator should see after a data directory is opened. */
export function openingLines({ found, quarantined, warnings }: OpeningReport): string[] {
  const lines = [...warnings]
  if (found === 'unclean') lines.unshift('the previous shutdown was unclean; all data was verified')
  if (quarantined !== undefined)
    lines.push(`the corrupt directory was renamed to ${quarantined.path}: ${quarantined.reason}`)
  return lines
}
