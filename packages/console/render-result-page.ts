/**
 * Renders result pages in the console. A result page describes a response as a title, facts and lists, without any
 * layout. See `src/service/views/presentation-model.ts`.
 */
import type { ComponentChildren, VNode } from 'preact'
import { isSentence, type Detail, type Facts, type List, type ResultPage, type Sentence } from '@skein/core/views'
import { html } from './html.ts'
import {
  Empty,
  Heading,
  StateLabel,
  TerminalCommand,
  Time,
  ValueBlock,
  clockTime,
  thead,
  valueText,
} from './components.ts'
import { to } from './route.ts'

export const amountText = (amount: number): string => amount.toLocaleString('en')

/** A bar that shows a proportion. It is hidden from screen readers, because the numbers are shown next to it. */
function Bar({ share, is }: { readonly share: number; readonly is: string }): VNode {
  const percent = Math.min(100, Math.max(0, 100 * (share || 0)))
  return html`<span class="bar" aria-hidden="true"><i class=${is} style=${{ width: `${percent}%` }} /></span>`
}

function renderDetail(detail: Detail | Sentence): ComponentChildren {
  if (typeof detail === 'number') return amountText(detail)
  if (typeof detail !== 'object') return detail
  if (isSentence(detail)) return detail.map(renderDetail)
  if ('name' in detail)
    return html`<a class="strong row-link" href=${to(detail.at, { space: detail.space })}>${detail.name}</a>`
  if ('time' in detail) return html`<${Time} relative=${detail.isRelative} at=${detail.time} />`
  if ('amount' in detail)
    return html`<${Bar} share=${detail.amount / detail.of} is=${detail.is && 'warn'} /><span
        class=${detail.is === 'danger' ? 'danger strong num' : 'sub num'}
        >${amountText(detail.amount)} of ${amountText(detail.of)}</span
      >`
  if ('url' in detail)
    return html`<a class="link" href=${detail.url} target="_blank" rel="noreferrer">${detail.url}</a> `
  if ('label' in detail) {
    const { is, label, at, space } = detail
    const link = at && html`<a class="link" href=${to(at, { space })}>${label}</a>`
    return html`<${StateLabel} is=${is}>${link ?? label}<//>`
  }
  const { value } = detail
  return typeof value === 'object' && value !== null
    ? html`<${ValueBlock} data=${value} />`
    : html`<code>${valueText(value)}</code>`
}

/** Renders a value or a sentence of a result page as plain text without links, for use in a heading. */
function plain(detail: Detail | Sentence): string {
  if (typeof detail === 'number') return amountText(detail)
  if (typeof detail !== 'object') return detail ?? ''
  if (isSentence(detail)) return detail.map(plain).join('')
  return 'time' in detail ? clockTime(detail.time) : 'name' in detail ? detail.name : ''
}

const has = (field: string, detail: Detail | Sentence): boolean => typeof detail === 'object' && field in detail

/**
 * Renders a list as a table, omitting empty columns. Columns that precede the name column, such as the space, are shown
 * below the name.
 */
export function FactTable({
  data: { name, rows, minor = [] },
  hasHead = name === undefined,
}: {
  readonly data: List
  readonly hasHead?: boolean
}): VNode {
  const populated = Object.keys(rows[0] ?? {}).filter((column) => rows.some((row) => row[column] !== undefined))
  const first = Math.max(
    0,
    populated.findIndex((column) => has('name', rows[0]?.[column])),
  )
  const [before, columns] = [populated.slice(0, first), populated.slice(first)]
  const classOf = (column: string): string => {
    const alignment = rows.every((row) => row[column] === undefined || typeof row[column] === 'number') ? 'r num' : ''
    const isWide = rows.some((row) => has('of', row[column]))
    return `${alignment} ${isWide ? 'full' : ''} ${minor.includes(column) ? 'optional' : ''}`
  }
  const cell = (row: Facts, column: string, index: number): VNode =>
    html`<td class=${classOf(column)}>
      ${renderDetail(row[column])}${index === 0 && before.map((other) => html`<span class="sub">${renderDetail(row[other])}</span>`)}
    </td>`
  return html`${name !== undefined && html`<div class="section"><h2>${name}</h2></div>`}
    <table class="list stack result">
      ${hasHead && thead(...columns.map((column) => [column, classOf(column)] as const))}
      <tbody>
        ${rows.map(
          (row) =>
            html`<tr>
              ${columns.map((column, index) => cell(row, column, index))}
            </tr>`,
        )}
      </tbody>
    </table>`
}

/** Renders a result page. `aside` is shown next to its lists. */
export function PageView({
  data: { title, is, summary = [], facts, lists },
  command,
  aside,
}: {
  readonly data: ResultPage
  /** The equivalent CLI command. */
  readonly command: readonly string[]
  readonly aside?: ComponentChildren
}): VNode {
  const main = html`${
      facts &&
      html`<dl class="details result">
        ${Object.entries(facts).map(
          ([name, detail]) =>
            detail !== undefined &&
            html`<dt>${name}</dt>
              <dd>${renderDetail(detail)}</dd>`,
        )}
      </dl>`
    }
    ${lists.map((list) => {
      if (list.rows.length > 0) return html`<${FactTable} data=${list} />`
      if (list.empty === undefined) return null
      const { message, command: commandName, args } = list.empty
      return html`<${Empty} title=${message}
        ><${TerminalCommand} argv=${['skein', ...commandName.split(' '), ...args]}
      /><//>`
    })}
    <p class="footnote"><${TerminalCommand} argv=${command} /></p>`
  return html`<${Heading}
      mark=${is}
      title=${plain(title)}
      subtitle=${summary.length > 0 && summary.map((sentence) => [renderDetail(sentence), ' '])}
    />
    ${
      aside === undefined
        ? main
        : html`<div class="split wide">
            <div>${main}</div>
            <aside>${aside}</aside>
          </div>`
    }`
}
