/**
 * The version vectors of one space: a row for each replica, and a column for each origin. A large matrix is shown as a
 * heat map, with a table of the rows and columns that lack the most.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { ReplicationStatus } from '@skein/core/plugin'
import { StateLabel, count, spanText } from '../components.ts'
import { html } from '../html.ts'
import { replaceQuery, to } from '../route.ts'
import { abbreviate, quantityText, numberText, useWidth } from './fleet-model.ts'
import type { SpaceClocks, FleetNode, ReplicaReport } from './fleet-model.ts'

type Row = FleetNode & { readonly replica: ReplicaReport }
type Column = SpaceClocks['origins'][number] & { readonly index: number }

const maxRows = 8
const maxColumns = 8

const lacksOf = ({ replica }: Row, { newest, index }: Column): number => newest - (replica.vector?.[index] ?? newest)

/** Returns the `max` items with the highest scores, in their original order. */
function top<Item>(items: readonly Item[], max: number, score: (item: Item) => number): readonly Item[] {
  const ranked = items.map((item) => ({ item, score: score(item) })).sort((a, b) => b.score - a.score)
  const chosen = new Set(ranked.slice(0, max).map(({ item }) => item))
  return items.filter((item) => chosen.has(item))
}

function urgencyOf({ isOwn, shape, replica: { lacks = 0 } }: Row): number {
  if (isOwn) return Infinity
  return (shape === 'danger' || shape === 'warn' ? 2 : shape === 'ok' ? 0 : 1) + lacks / (lacks + 1)
}

export function VersionVectors({
  status,
  clocks,
  nodes,
}: {
  readonly status: ReplicationStatus
  readonly clocks: SpaceClocks
  readonly nodes: readonly FleetNode[]
}): VNode {
  const isExpanded = useSignal(false)
  const allRows = nodes.filter((node): node is Row => node.replica !== undefined)
  const allColumns = clocks.origins.map((origin, index) => ({ ...origin, index }))
  const isLarge = allRows.length > maxRows || allColumns.length > maxColumns
  const rows = isExpanded.value ? allRows : top(allRows, maxRows, urgencyOf)
  const columns = isExpanded.value
    ? allColumns
    : top(allColumns, maxColumns, (column) => rows.reduce((sum, row) => sum + lacksOf(row, column), 0))
  const choose = (event: Event): void => replaceQuery({ space: (event.target as HTMLSelectElement).value })
  return html`<section class="matrix">
    <div class="title">
      <h2>Version vectors of</h2>
      <select class="field" aria-label="Space" value=${clocks.space} onChange=${choose}>
        ${status.spaces.map(({ name }) => html`<option key=${name} value=${name}>${name}</option>`)}
      </select>
    </div>
    <p>
      The changes of each origin that a replica has confirmed, and <mark>(−n)</mark> that it lacks. A replica with a
      ${' '}<i>stale</i> report may have more by now.
    </p>
    ${isLarge && allColumns.length > 0 && html`<${HeatMap} rows=${allRows} columns=${allColumns} />`}
    <div class="pane" tabindex="0" role="region" aria-label="Version vectors">
      <table>
        <thead>
          <tr>
            <th scope="col">Replica</th>
            <th scope="col">State</th>
            <th scope="col" class="optional">Reported</th>
            <th scope="col" class="optional">Merkle root</th>
            <th scope="col" class="r">Lacks</th>
            ${columns.map(({ origin, name }) => html`<th scope="col" class="r seq" title=${origin}>from ${abbreviate(name, 16)}</th>`)}
          </tr>
        </thead>
        <tbody>
          ${rows.map((row) => html`<${ReplicaRow} key=${row.node} row=${row} columns=${columns} />`)}
        </tbody>
      </table>
    </div>
    ${
      isLarge &&
      html`<p>
        ${rows.length} of ${count(allRows.length, 'replica')} and ${columns.length} of
        ${' '}${count(clocks.originCount, 'origin')}, chosen by what is lacking.${' '}
        <button type="button" class="link" onClick=${() => (isExpanded.value = !isExpanded.value)}>
          ${isExpanded.value ? 'Show fewer' : 'Show the whole matrix'}
        </button>
      </p>`
    }
  </section>`
}

function ReplicaRow({ row, columns }: { readonly row: Row; readonly columns: readonly Column[] }): VNode {
  const { node, name, isOwn, shape, condition, replica } = row
  const { vector, stale, root } = replica
  const rootNotes = { equal: stale ? '' : 'equal', undecided: '', different: 'differs' }
  const cell = (column: Column): VNode => {
    const [seq, lacks] = [vector?.[column.index], lacksOf(row, column)]
    return html`<td class="r num seq ${lacks > 0 ? 'lacking' : ''}">
      ${seq === undefined ? '?' : numberText(seq)}${lacks > 0 && html` <mark>(−${numberText(lacks)})</mark>`}
    </td>`
  }
  return html`<tr class=${stale ? 'stale' : undefined}>
    <th scope="row"><a class="strong row-link" href=${to(['node', node])}>${name}</a></th>
    <td><${StateLabel} is=${shape}>${shape === 'run' ? 'behind' : condition}<//></td>
    <td class="num optional">${isOwn ? 'this node' : reportText(replica)}</td>
    <td class="num optional" title=${root && `${root.hash}, ${spanText(root.ageMs)} ago`}>
      <span class="mono">${root?.hash.slice(0, 8) ?? '?'}</span> ${!isOwn && root && rootNotes[root.verdict]}
    </td>
    <td class="r num strong">${row.lacksText}</td>
    ${columns.map(cell)}
  </tr>`
}

const heatMap = { left: 104, top: 18, reachableHeight: 140, lostHeight: 72, groupGap: 8, shades: 4 }

function HeatMap({ rows, columns }: { readonly rows: readonly Row[]; readonly columns: readonly Column[] }): VNode {
  const [element, width] = useWidth(500)
  const pointed = useSignal<{ readonly x: number; readonly y: number } | undefined>(undefined)
  const columnWidth = (width - heatMap.left) / columns.length
  const reachable = rows.filter((row) => row.reachable)
  const lost = rows.filter((row) => !row.reachable)
  const place = (group: readonly Row[], groupTop: number, maxHeight: number) => {
    const rowHeight = Math.min(12, maxHeight / group.length)
    const cells = group.map((row, index) => ({ row, y: groupTop + index * rowHeight, rowHeight }))
    return { cells, top: groupTop, bottom: groupTop + group.length * rowHeight }
  }
  const near = place(reachable, heatMap.top, heatMap.reachableHeight)
  const far = place(lost, near.bottom + heatMap.groupGap, heatMap.lostHeight)
  const placed = [...near.cells, ...far.cells]
  const xOf = ({ index }: Column): number => heatMap.left + index * columnWidth

  // One path for each shade is far cheaper to render than an element for each cell.
  const most = Math.max(...rows.map((row) => Math.max(...columns.map((column) => lacksOf(row, column)))))
  const paths = new Map<string, string>()
  const cellWidth = columnWidth - Math.min(1, columnWidth / 5)
  for (const { row, y, rowHeight } of placed) {
    const cellHeight = rowHeight > 4 ? rowHeight - 1 : rowHeight
    for (const column of columns) {
      const shade = Math.ceil((heatMap.shades * Math.log1p(lacksOf(row, column))) / Math.log1p(Math.max(most, 30)))
      const name = row.replica.vector === undefined ? 'unknown' : `shade-${shade}`
      paths.set(name, `${paths.get(name) ?? ''}M${xOf(column)} ${y}h${cellWidth}v${cellHeight}h${-cellWidth}z`)
    }
  }

  const point = (event: MouseEvent): void => {
    const bounds = (event.currentTarget as Element).getBoundingClientRect()
    const scale = width / bounds.width
    pointed.value = { x: (event.clientX - bounds.left) * scale, y: (event.clientY - bounds.top) * scale }
  }
  const { x: pointedX = -1, y: pointedY = -1 } = pointed.value ?? {}
  const row = placed.findLast(({ y }) => y <= pointedY)?.row
  const column = columns[Math.floor((pointedX - heatMap.left) / columnWidth)]
  const lacking = rows.filter(({ replica }) => (replica.lacks ?? 0) > 0).length
  const summary = `${lacking} of ${count(rows.length, 'replica')} have not confirmed every known change.`
  const labelEvery = Math.ceil(90 / columnWidth)
  const groupLabel = (group: typeof near, word: string): VNode | false =>
    group.cells.length > 0 &&
    html`<text class="start" y=${(group.top + group.bottom) / 2 + 4}>${group.cells.length} ${word}</text>`
  return html`<div class="heat-map" ref=${element}>
    <svg
      viewBox="0 0 ${width} ${far.bottom}"
      role="img"
      aria-label=${summary}
      onMouseMove=${point}
      onMouseLeave=${() => (pointed.value = undefined)}
    >
      <text class="start" y="11">Origin</text>
      ${columns
        .filter((each) => each.index % labelEvery === 0 && xOf(each) < width - 50)
        .map((each) => html`<text class="start" x=${xOf(each)} y="11">${abbreviate(each.name, 13)}</text>`)}
      ${groupLabel(near, 'reachable')} ${groupLabel(far, 'unreachable')}
      ${[...paths].map(([name, path]) => html`<path key=${name} class=${name} d=${path} />`)}
    </svg>
    <ul class="legend">
      <li><i class="block shade-0" />Confirmed</li>
      <li><i class="block shade-1" /><i class="block shade-4" />Lacks few to many</li>
      <li><i class="block unknown" />No report</li>
      <li>${row === undefined || column === undefined ? summary : cellText(row, column)}</li>
    </ul>
  </div>`
}

function cellText(row: Row, column: Column): string {
  if (row.replica.vector === undefined) return `${row.name} has not reported.`
  return `${row.name} lacks ${quantityText(lacksOf(row, column), 'change')} of ${column.name}. Reported ${reportText(row.replica)}.`
}

export function reportText({ reportAgeMs, stale, distant }: ReplicaReport): string {
  if (distant === true) return 'not asked'
  if (reportAgeMs === undefined) return 'never'
  return `${reportAgeMs < 1_000 ? 'just now' : `${spanText(reportAgeMs)} ago`}${stale ? ', stale' : ''}`
}
