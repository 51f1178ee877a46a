/** Small components shared by all screens. */
import type { ComponentChildren, VNode } from 'preact'
import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { countText, valueText } from '@skein/core/base'
import type { Shape } from '@skein/core/views'
import { html, sanitizeText } from './html.ts'
import { useKeys } from './shortcuts.ts'
import { nodeNow, type Problem } from './connection.ts'
import type { Loaded } from './use-query.ts'

export { countText as count, valueText }
export type { Shape }

const icons = {
  conflicts: html`<path d="M2.5 9.5 4.3 3h7.4l1.8 6.5v3.5h-11zM2.5 9.5H6l.8 1.7h2.4l.8-1.7h3.5" />`,
  fleet: html`<g
    ><circle cx="8" cy="3.6" r="1.9" /><circle cx="3.6" cy="11.8" r="1.9" /><circle cx="12.4" cy="11.8" r="1.9" /><path
      d="m7.1 5.3-2.6 4.8M8.9 5.3l2.6 4.8M5.5 11.8h5"
  /></g>`,
  tasks: html`<path d="M2.5 4h5M2.5 8h8M2.5 12h11m-3.7-9.4 1.4 1.4 2.4-2.6" />`,
  budgets: html`<path d="M4 4.2h8v9.3H4zM6.4 2.3h3.2M4 9h8" />`,
  more: html`<path d="M2.8 4.5h10.4M2.8 8h10.4M2.8 11.5h10.4" />`,
  drift: html`<g><circle cx="6.4" cy="8" r="4.4" /><circle cx="9.6" cy="8" r="4.4" /></g>`,
  data: html`<g><rect x="2.5" y="2.5" width="11" height="11" rx="1.8" /><path d="M2.5 6.2h11M6.4 6.2v7.3" /></g>`,
  memory: html`<path d="M3 2.5h10v11L8 10.6 3 13.5z" />`,
  audit: html`<path d="M4 2.5h8v11H4zM6.2 5.6h3.6M6.2 8h3.6M6.2 10.4h2" />`,
  find: html`<path d="M11.3 7a4.3 4.3 0 1 1-8.6 0 4.3 4.3 0 0 1 8.6 0m-1 3.3 3.2 3.2" />`,
}

export type IconName = keyof typeof icons

export function Icon({ name }: { readonly name: IconName }): VNode {
  return html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true">${icons[name]}</svg>`
}

/**
 * The icon of each state. A state is always conveyed by a shape and a word, so that no information depends on colour
 * alone.
 */
const shapes: Readonly<Record<Shape, VNode>> = {
  danger: html`<path fill="currentColor" d="M6 0 12 6 6 12 0 6z" />`,
  warn: html`<path fill="currentColor" d="M6 .8 12 11.2H0z" />`,
  ask: html`<path fill="none" stroke="currentColor" stroke-width="1.7" d="M6 1.2 10.8 6 6 10.8 1.2 6z" />`,
  run: html`<g
    ><circle cx="6" cy="6" r="4.9" fill="none" stroke="currentColor" stroke-width="1.6" /><path
      fill="currentColor"
      d="M6 1.1a4.9 4.9 0 0 1 0 9.8z"
  /></g>`,
  ok: html`<path
    fill="none"
    stroke="currentColor"
    stroke-width="1.8"
    stroke-linecap="round"
    stroke-linejoin="round"
    d="m1.6 6.4 2.9 2.9 5.9-6.4"
  />`,
  away: html`<circle
    cx="6"
    cy="6"
    r="4.7"
    fill="none"
    stroke="currentColor"
    stroke-width="1.5"
    stroke-dasharray="2.2 2"
  />`,
  hold: html`<path fill="currentColor" d="M2.2 1.5h2.6v9H2.2zM7.2 1.5h2.6v9H7.2z" />`,
}

const tones = { danger: 'danger', warn: 'warn', ask: 'warn', run: 'act', ok: 'faint', away: 'faint', hold: 'soft' }

export function StatusIcon({ is }: { readonly is: Shape }): VNode {
  return html`<svg class="mark ${tones[is]}" viewBox="0 0 12 12" aria-hidden="true">${shapes[is]}</svg>`
}

export function StateLabel({ is, children }: { readonly is: Shape; readonly children: ComponentChildren }): VNode {
  return html`<span class="state"><${StatusIcon} is=${is} />${children}</span>`
}

/**
 * The heading of a screen. Its title states the screen's main finding. The heading also sets the browser tab's title,
 * and takes the focus when the screen opens.
 */
export function Heading({
  title,
  subtitle,
  mark,
  children,
}: {
  readonly title: string
  readonly subtitle?: ComponentChildren
  readonly mark?: Shape
  /** Buttons shown next to the heading. */
  readonly children?: ComponentChildren
}): VNode {
  const heading = useRef<HTMLHeadingElement>(null)
  useEffect(() => {
    document.title = `${sanitizeText(title, 120)} · Skein`
  }, [title])
  useLayoutEffect(() => heading.current?.focus({ preventScroll: true }), [])
  return html`<div class="head">
    <div>
      <h1 ref=${heading} tabindex="-1">${mark && html`<${StatusIcon} is=${mark} />`}${title}</h1>
      ${subtitle && html`<p>${subtitle}</p>`}
    </div>
    ${children}
  </div>`
}

const units = [
  ['day', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
] as const

/** Formats a duration in its largest unit: `12 min`, `3 days`. */
export function spanText(ms: number): string {
  const size = Math.max(0, ms)
  const [unit, unitMs] = units.find(([, length]) => size >= length) ?? ['s', 1_000]
  const count = Math.round(size / unitMs)
  return `${count} ${unit === 'day' && count !== 1 ? 'days' : unit}`
}

/** Formats a time relative to now: `in 12 min`, or `12 min ago`. */
function relativeTimeText(atMs: number): string {
  const ms = atMs - nodeNow()
  return ms >= 0 ? `in ${spanText(ms)}` : `${spanText(-ms)} ago`
}

const clock = new Intl.DateTimeFormat(undefined, {
  hour: '2-digit',
  minute: '2-digit',
  second: '2-digit',
  hourCycle: 'h23',
})
const minutes = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })
const day = new Intl.DateTimeFormat(undefined, { day: 'numeric', month: 'short' })
const full = new Intl.DateTimeFormat(undefined, { dateStyle: 'full', timeStyle: 'long' })

export const clockTime = (at: number): string => minutes.format(new Date(at))

/** Formats a timestamp, omitting the date if it is today. */
export function timeText(at: number): string {
  const date = new Date(at)
  return `${date.toDateString() === new Date().toDateString() ? '' : `${day.format(date)}, `}${clock.format(date)}`
}

/**
 * A time in the user's time zone, with the full date in its tooltip. With `relative`, it is shown relative to now and kept
 * up to date.
 */
export function Time({
  at,
  relative,
  class: className,
}: {
  readonly at: number
  readonly relative?: boolean
  readonly class?: string
}): VNode {
  const [, tick] = useState(0)
  useEffect(() => {
    if (relative !== true) return undefined
    const timer = setInterval(() => tick((count) => count + 1), 10_000)
    return () => clearInterval(timer)
  }, [relative])
  const date = new Date(at)
  if (Number.isNaN(date.getTime())) return html`<span class=${className}>unknown</span>`
  const text = relative === true ? relativeTimeText(at) : timeText(at)
  return html`<time class=${className} datetime=${date.toISOString()} title=${full.format(date)}>${text}</time>`
}

export function ValueBlock({ data }: { readonly data: unknown }): VNode {
  const text = typeof data === 'string' ? data : (JSON.stringify(data, undefined, 2) ?? 'nothing')
  return html`<pre class="value">${text}</pre>`
}

/** Shows the CLI command that gives the same information as the current screen. A click copies the command. */
export function TerminalCommand({
  argv,
  label = 'In a terminal:',
  hasShortcut = true,
}: {
  readonly argv: readonly string[]
  readonly label?: string
  readonly hasShortcut?: boolean
}): VNode {
  const [isCopied, setCopied] = useState(false)
  const text = commandText(argv)
  const words = text.split(/( )/).map((word) => (word.startsWith('-') ? html`<span>${word}</span>` : word))
  const code = useRef<HTMLElement>(null)
  const copy = async (): Promise<void> => {
    // Browsers allow clipboard access only in a secure context (HTTPS or localhost). Elsewhere, select the text so that
    // the user can copy it.
    if (!isSecureContext) {
      if (code.current) getSelection()?.selectAllChildren(code.current)
      return
    }
    await navigator.clipboard.writeText(text)
    setCopied(true)
  }
  useKeys(hasShortcut ? { c: { label: 'copy the command', press: () => void copy() } } : {})
  return html`<button type="button" class="command" title="Copy" onClick=${copy}>
    ${label && html`<span class="soft small">${label}</span>`}<code ref=${code}>${words}</code
    ><span class="faint" aria-live="polite">${isCopied ? 'copied' : ''}</span>
  </button>`
}

/** Quotes a command for a shell. Control characters, which a terminal might interpret, are escaped. */
function commandText(argv: readonly string[]): string {
  return argv.map((word) => (/^[\w./:@=,+-]+$/.test(word) ? word : quoted(word))).join(' ')
}

function quoted(word: string): string {
  if (sanitizeText(word, Infinity) === word && !/[\n\t]/.test(word))
    return `'${word.replaceAll("'", String.raw`'\''`)}'`
  const escaped = Array.from(word, (character) => {
    if (character === "'" || character === '\\') return `\\${character}`
    if (sanitizeText(character) === character && character >= ' ') return character
    return Array.from(
      new TextEncoder().encode(character),
      (byte) => String.raw`\x` + byte.toString(16).padStart(2, '0'),
    ).join('')
  })
  return `$'${escaped.join('')}'`
}

/** Renders the result of a query, and its error if there is one. */
export function QueryResult<Result>({
  from,
  children,
}: {
  readonly from: Loaded<Result>
  readonly children: (value: Result) => ComponentChildren
}): VNode {
  const { value, problem } = from
  return html`<div class="query-result">
    ${problem && html`<${Failure} problem=${problem} />`} ${value !== undefined && children(value)}
  </div>`
}

export function Failure({ problem }: { readonly problem: Problem }): VNode {
  const { detail, state, action, code } = problem
  return html`<div class="banner" role="alert">
    <${StatusIcon} is="warn" />
    <div>
      <b>${detail}.</b> ${state && `Effect on your data: ${state}.`} ${action} <code class="faint">${code}</code>
    </div>
  </div>`
}

/** The empty state of a screen: a sentence, and what to do next. */
export function Empty({ title, children }: { readonly title: string; readonly children?: ComponentChildren }): VNode {
  return html`<div class="empty-state">
    <h2>${title}</h2>
    ${children}
  </div>`
}

/** Renders a table header. A column may have a class: `r` for numbers, `optional` for columns that narrow screens omit. */
export function thead(...columns: readonly (string | readonly [name: string, is: string])[]): VNode {
  const cells = columns.map((column) => (typeof column === 'string' ? [column] : column))
  return html`<thead>
    <tr>
      ${cells.map(([name, className]) => html`<th class=${className}>${name}</th>`)}
    </tr>
  </thead>`
}
