/** The data browser: spaces, their entries, and one entry with its history. */
import type { VNode } from 'preact'
import type { SpaceStatus } from '@skein/core'
import type { ResponseOf } from '@skein/core/plugin'
import { html } from '../html.ts'
import { useQuery } from '../use-query.ts'
import { QueryResult, Empty, Heading, TerminalCommand, count, thead } from '../components.ts'
import { SearchField } from '../search-field.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Pager, usePages, useRowKeys } from '../pagination.ts'
import { entryLink, EntryList, RecordResults, useRecordQuery } from './data-query.ts'
import { EntryScreen } from './data-entry.ts'
import { FirstWrite } from './first-steps.ts'

interface Spaces {
  readonly spaces: readonly SpaceStatus[]
  readonly cursor?: string
}

const maxSpaces = 1_000
const pageSize = 100
const countEveryMs = 10_000
const number = new Intl.NumberFormat('en')

export function DataScreen(): VNode {
  const [space] = route.value.path
  const spaces = useQuery('spaces', { limit: maxSpaces }, { everyMs: countEveryMs })
  return html`<${QueryResult} from=${spaces}>
    ${({ spaces: all, cursor }: Spaces) =>
      space === undefined
        ? html`<${AllSpaces} all=${all} hasMore=${cursor !== undefined} />`
        : html`<${SpaceBrowser} all=${all} space=${space} />`}
  <//>`
}

function AllSpaces({ all, hasMore }: { readonly all: readonly SpaceStatus[]; readonly hasMore: boolean }): VNode {
  const entries = all.reduce((sum, status) => sum + status.entries, 0)
  const title = `${hasMore ? 'The first ' : ''}${count(all.length, 'space')} ${all.length === 1 ? 'holds' : 'hold'} ${entriesText(entries)}`
  return html`<${Heading}
      title=${all.length === 0 ? 'There is no data yet' : title}
      subtitle=${all.length > 0 && 'The counts include system entries, such as tasks and decisions.'}
    />
    ${
      all.length === 0
        ? html`<${FirstWrite} />`
        : html`<table class="list">
            ${thead('Space', ['Entries', 'r'])}
            <tbody>
              ${all.map(
                ({ name, entries: entryCount }) =>
                  html`<tr>
                    <td class="strong"><a href=${to(['data', name])}>${name}</a></td>
                    <td class="r num">${number.format(entryCount)}</td>
                  </tr>`,
              )}
            </tbody>
          </table>`
    }`
}

const entriesText = (entries: number): string => `${number.format(entries)} ${entries === 1 ? 'entry' : 'entries'}`

function SpaceBrowser({ all, space }: { readonly all: readonly SpaceStatus[]; readonly space: string }): VNode {
  const { path, query } = route.value
  const { prefix = '', where = '', order = '' } = query
  const isQuery = where !== '' || order !== ''
  const key = path[1]
  const freshness = { after: [{ do: 'watch', space, prefix }] }
  const page = usePages(isQuery ? undefined : 'list', { space, limit: pageSize, prefix }, freshness)
  const records = useRecordQuery(space, isQuery, freshness)
  useRowKeys()
  const listedCount = page.back === undefined && page.next === undefined ? page.value?.entries.length : undefined
  const totalCount = all.find(({ name }) => name === space)?.entries
  return html`<${Heading} title=${titleOf(space, isQuery ? records.count : listedCount, totalCount)}>
      <a class="btn" href=${to(['changes', space])}>Who changed what</a>
    <//>
    <div class=${key === undefined ? 'browser' : 'browser chosen'}>
      <${Tree} all=${all} space=${space} />
      <div>
        <div class="filter"><${Filter} /></div>
        ${
          isQuery
            ? html`<${RecordResults} space=${space} query=${records} empty=${html`<${NoEntries} space=${space} />`} />`
            : html`<${QueryResult} from=${page}>
                  ${({ entries }: ResponseOf<'list'>) =>
                    listedCount === 0
                      ? html`<${NoEntries} space=${space} />`
                      : html`<${EntryList} space=${space} entries=${entries} />`}
                <//>
                <${Pager} data=${page} />
                <${TerminalCommand} argv=${['skein', 'ls', space, ...(prefix ? [prefix] : [])]} />`
        }
      </div>
      ${
        key !== undefined &&
        html`<section class="entry-panel" aria-label="Entry">
          <a class="back link" href=${entryLink(space)}>All entries</a>
          <${EntryScreen} key=${key} space=${space} name=${key} />
        </section>`
      }
    </div>`
}

/**
 * Returns the heading for a space's entry list. `matchCount` is the number of matching entries, if it is known.
 * `totalCount` is the number of all entries in the space, including Skein's own, such as the records of conflicts.
 */
function titleOf(space: string, matchCount: number | undefined, totalCount: number | undefined): string {
  const { prefix, where, order } = route.value.query
  const qualifier = `${prefix ? ` under ${prefix}` : ''}${where ? ` with ${where}` : ''}`
  if (matchCount !== undefined)
    return `${space} holds ${where || order ? count(matchCount, 'record') : entriesText(matchCount)}${qualifier}`
  return qualifier === '' && totalCount !== undefined
    ? `${space} holds about ${entriesText(totalCount)}`
    : `Entries of ${space}${qualifier}`
}

/** The filter field, which accepts a key prefix or conditions, and the field for the order. */
function Filter(): VNode {
  const { prefix = '', where = '', order = '' } = route.value.query
  const filter = (text: string): void =>
    replaceQuery(/^\{|[=<>]/.test(text) ? { where: text } : { prefix: text, where: undefined })
  return html`<${SearchField}
      value=${where || prefix}
      label="Filter by key prefix, or by conditions on fields"
      placeholder="Key prefix, or status = failed and at > 5"
      search=${filter}
    />
    <${SearchField}
      value=${order}
      label="Sort by fields"
      placeholder="Sort by, such as: at desc"
      search=${(text: string) => replaceQuery({ order: text })}
    />`
}

function Tree({ all, space }: { readonly all: readonly SpaceStatus[]; readonly space: string }): VNode {
  const { prefix = '' } = route.value.query
  const base = prefix.slice(0, prefix.lastIndexOf('/') + 1)
  const children = useQuery('prefixes', { space, prefix: base }, { everyMs: countEveryMs }).value?.prefixes ?? []
  const folders = children.filter((child) => child.prefix.endsWith('/'))
  return html`<nav aria-label="Spaces">
    <ul class="tree">
      ${all.map(
        ({ name }) =>
          html`<li>
              <a href=${to(['data', name])} aria-current=${name === space ? 'true' : undefined}>${name}</a>
            </li>
            ${
              name === space &&
              html`${
                base !== '' &&
                html`<li class="nested">
                  <a href=${to(['data', space], { prefix: parentOf(base) })} aria-current="true"
                    >${base}<span>up</span></a
                  >
                </li>`
              }
              ${folders.map(
                (folder) =>
                  html`<li class="nested">
                    <a href=${to(['data', space], { prefix: folder.prefix })}
                      >${folder.prefix.slice(base.length)}<span
                        >${number.format(folder.entries)}${folder.hasMore === true ? '+' : ''}</span
                      ></a
                    >
                  </li>`,
              )}`
            }`,
      )}
    </ul>
  </nav>`
}

const parentOf = (prefix: string): string => prefix.slice(0, prefix.slice(0, -1).lastIndexOf('/') + 1)

/** The empty state of a listing, with a link to the parent prefix. */
function NoEntries({ space }: { readonly space: string }): VNode {
  const { prefix = '', where } = route.value.query
  const nearest = parentOf(prefix)
  return html`<${Empty} title=${where ? 'No record matches' : 'No entries under this prefix'}>
    <p>
      <a class="link" href=${to(['data', space], { prefix: nearest })}
        >Show ${nearest === '' ? 'all entries' : nearest}</a
      >
    </p>
  <//>`
}
