/** The records that match the conditions on the data screen, and how the node found them. */
import type { VNode } from 'preact'
import type { IndexStatus, Where } from '@skein/core'
import type { EntryResponse, ResponseOf } from '@skein/core/plugin'
import { parseWhereText } from '@skein/core/views'
import { html } from '../html.ts'
import { count, QueryResult, StatusIcon, TerminalCommand, thead, timeText } from '../components.ts'
import { Pager, usePages } from '../pagination.ts'
import { route, to } from '../route.ts'
import { useQuery, type Freshness } from '../use-query.ts'

const pageSize = 100
const indexesEveryMs = 2_000

interface RecordQuery {
  readonly page: ReturnType<typeof usePages<'query'>>
  /** The number of matching records, once it is known. */
  readonly count: number | undefined
  readonly syntaxError: string | undefined
  /** The same query in a terminal. */
  readonly argv: readonly string[]
}

/** Runs the query in the address: `where` holds conditions joined by `and`, and `order` is such as `status, at desc`. */
export function useRecordQuery(space: string, isEnabled: boolean, freshness: Freshness): RecordQuery {
  const { prefix = '', where: whereText = '', order: orderText = '' } = route.value.query
  const whereTexts = whereText === '' ? [] : [whereText]
  const [, fields = '', direction] = /^(.*?)(?:\s+(asc|desc))?\s*$/s.exec(orderText) ?? []
  const orderBy = fields.split(',').flatMap((field) => field.trim() || [])
  const order = direction === 'desc' ? 'desc' : 'asc'
  let where: Where = {}
  let syntaxError: string | undefined
  try {
    where = parseWhereText(whereTexts)
  } catch (error) {
    syntaxError = (error as Error).message
  }
  const canRun = isEnabled && syntaxError === undefined
  const filter = { space, prefix, where }
  const page = usePages(canRun ? 'query' : undefined, { ...filter, orderBy, order, limit: pageSize }, freshness)
  const counted = useQuery(canRun ? 'count' : undefined, filter, freshness)
  const argv = [
    'skein',
    'query',
    space,
    ...(prefix ? [prefix] : []),
    ...whereTexts.flatMap((text) => ['--where', text]),
    ...(orderBy.length > 0 ? ['--order-by', orderBy.join(',')] : []),
    ...(order === 'desc' ? ['--desc'] : []),
  ]
  return { page, count: counted.value?.count, syntaxError, argv }
}

interface RecordResultsProps {
  readonly space: string
  readonly query: RecordQuery
  /** Shown if no record matches. */
  readonly empty: VNode
}

export function RecordResults({ space, query: { page, syntaxError, argv }, empty }: RecordResultsProps): VNode {
  const indexes = useQuery('indexes', { space }, { everyMs: indexesEveryMs }).value?.indexes ?? []
  if (syntaxError !== undefined) return html`<div class="banner" role="alert">${syntaxError}</div>`
  return html`<${QueryResult} from=${page}>
      ${({ rows, index, scanned, missingFields = [] }: ResponseOf<'query'>) =>
        html`${missingFields.map(
            (field) =>
              html`<div class="banner" role="alert">
                No examined record has the field ${field}. Check its spelling.
              </div>`,
          )}
          ${rows.length === 0 ? empty : html`<${RecordList} space=${space} rows=${rows} />`}
          <p class="soft small">
            ${index === null ? 'No index was used' : `Index ${index} was used`}: ${count(scanned, 'row')} examined.
            ${indexes.length > 0 && ` Indexes of ${space}: ${indexes.map(indexText).join(', ')}.`}
          </p>`}
    <//>
    <${Pager} data=${page} />
    <${TerminalCommand} argv=${argv} />`
}

function indexText({ name, state, indexed = 0, total = 0 }: IndexStatus): string {
  return state === 'ready' ? name : `${name} (building, ${indexed} of at most ${total})`
}

function RecordList({ space, rows }: { readonly space: string } & Pick<ResponseOf<'query'>, 'rows'>): VNode {
  return html`<table class="nowrap list entries">
    ${thead('Key', 'Value')}
    <tbody>
      ${rows.map(
        (row) =>
          html`<tr key=${row.key} aria-selected=${row.key === route.value.path[1] ? 'true' : undefined}>
            <td class="strong"><a class="row-link" href=${entryLink(space, row.key)}>${row.key}</a></td>
            <td class="soft mono">${textOf(row)}</td>
          </tr>`,
      )}
    </tbody>
  </table>`
}

// The table of a space's entries.

const maxPreviewLength = 160

export function EntryList({
  space,
  entries,
}: {
  readonly space: string
  readonly entries: readonly EntryResponse[]
}): VNode {
  return html`<table class="nowrap list entries">
    ${thead('Key', ['Type', 'optional'], 'Value', ['Changed', 'r optional'])}
    <tbody>
      ${entries.map(
        (entry) =>
          html`<tr key=${entry.key} aria-selected=${entry.key === route.value.path[1] ? 'true' : undefined}>
            <td class="strong">
              ${entry.conflicts && html`<${StatusIcon} is="ask" />`}<a
                class="row-link"
                href=${entryLink(space, entry.key)}
                >${entry.key}</a
              >
            </td>
            <td class="faint optional">${entry.type}</td>
            <td class="soft mono">${textOf(entry)}</td>
            <td class="r num soft optional">${timeText(entry.by.at)}</td>
          </tr>`,
      )}
    </tbody>
  </table>`
}

export function entryLink(space: string, key?: string): string {
  const { prefix, where, order } = route.value.query
  return to(['data', space, ...(key === undefined ? [] : [key])], { prefix, where, order })
}

export function textOf({ value, failure, isLarge, concurrent }: Partial<EntryResponse>): string {
  if (isLarge === true) return 'large value: open it for a preview'
  if (failure !== undefined) return `cannot be shown: ${failure}`
  const text = typeof value === 'string' ? value : (JSON.stringify(value) ?? '')
  return `${text.slice(0, maxPreviewLength)}${concurrent === undefined ? '' : ` (and ${concurrent.length} concurrent)`}`
}
