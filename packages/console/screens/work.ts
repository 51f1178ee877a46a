/** The work screen: the open tasks of all spaces, with escalated ones first. */
import type { VNode } from 'preact'
import type { TaskKind, TaskState } from '../../../src/tasks/view.ts'
import type { ResponseOf } from '../../../src/service/calls.ts'
import { taskRow } from '../../../src/service/words/tasks.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
import { QueryResult, TerminalCommand, Empty, Heading, count } from '../parts.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Pager, usePages, useRowKeys } from '../rows.ts'
import { FactTable } from '../told.ts'
import { TaskScreen } from './task.ts'

type SpaceCounts = ResponseOf<'taskCounts'>['spaces'][number]
type Counts = SpaceCounts['all']

const filters = [
  { name: 'asking', says: 'Need a person', states: ['asking'] },
  { name: 'running', says: 'In progress', states: ['running'] },
  { name: 'ready', says: 'Can be taken', states: ['ready'] },
  { name: 'waiting', says: 'Wait', states: ['waiting', 'blocked'] },
] as const

const finishedFilter = { name: 'over', says: 'Over', states: ['done', 'dropped'] } as const

const titles: Readonly<Record<TaskState, string>> = {
  asking: 'Need a person',
  running: 'In progress',
  ready: 'Can be taken',
  waiting: 'Wait',
  blocked: 'Wait for other tasks',
  done: 'Done',
  dropped: 'Dropped',
}

const pageSize = 20
/** Maximum number of lists shown at once, each of which costs a request. Untuned. */
const maxLists = 12

export function WorkScreen(): VNode {
  const [space, ...id] = route.value.path
  return space !== undefined && id.length > 0
    ? html`<${TaskScreen} space=${space} id=${id.join('/')} />`
    : html`<${Overview} />`
}

function Overview(): VNode {
  const counts = useQuery('taskCounts', {}, { everyMs: 2_000 })
  const { state, kind, space } = route.value.query
  const next = (): void => {
    const names = [undefined, ...filters.map(({ name }) => name), finishedFilter.name]
    replaceQuery({ state: names[(names.findIndex((name) => name === state) + 1) % names.length] })
  }
  useRowKeys()
  useKeys({ f: { says: 'next filter', press: next } })
  return html`<${QueryResult} from=${counts}>
    ${({ spaces }: { readonly spaces: readonly SpaceCounts[] }) => {
      const selectedSpaces = spaces.filter((counts) => space === undefined || counts.space === space)
      return html`<${Heading} title=${title(sum(selectedSpaces, 'all'))} says=${subtitle(sum(selectedSpaces, 'all'))} />
        ${
          spaces.length === 0
            ? html`<${NoTasks} />`
            : html`<${Kinds} spaces=${selectedSpaces} chosen=${kind} />
                <${Filter}
                  counts=${sum(selectedSpaces, kindOf(kind))}
                  chosen=${state}
                  spaces=${spaces}
                  space=${space}
                />
                <${Lists} spaces=${selectedSpaces} kind=${kind} state=${state} />`
        }`
    }}
  <//>`
}

const kindOf = (kind: string | undefined): 'all' | TaskKind => (kind === 'effect' || kind === 'workflow' ? kind : 'all')

function sum(spaces: readonly SpaceCounts[], kind: 'all' | TaskKind): Counts {
  const total = { ready: 0, waiting: 0, running: 0, asking: 0, stuck: 0 }
  for (const counts of spaces) {
    for (const state of Object.keys(total) as (keyof Counts)[]) total[state] += counts[kind][state]
  }
  return total
}

function title({ asking }: Counts): string {
  return asking === 0
    ? 'No task needs a person'
    : `${count(asking, 'task')} ${asking === 1 ? 'needs' : 'need'} a person`
}

function subtitle({ running, ready, waiting, stuck }: Counts): string {
  const rest = `${running} in progress, ${ready} can be taken, ${waiting} wait.`
  return stuck === 0 ? rest : `${rest} Nothing has happened to ${stuck} of them for unusually long.`
}

function Kinds({
  spaces,
  chosen,
}: {
  readonly spaces: readonly SpaceCounts[]
  readonly chosen: string | undefined
}): VNode {
  const { path, query } = route.value
  const tab = (kind: TaskKind | undefined, says: string): VNode => {
    const { ready, waiting, running, asking } = sum(spaces, kind ?? 'all')
    return html`<a
      href=${to(['work', ...path], { ...query, kind })}
      aria-current=${chosen === kind ? 'true' : undefined}
      >${says}<b>${ready + waiting + running + asking}</b></a
    >`
  }
  return html`<nav class="tabs" aria-label="Kind">
    ${tab(undefined, 'All tasks')}${tab('effect', 'Effects')}${tab('workflow', 'Workflows')}
  </nav>`
}

function Filter({
  counts,
  chosen,
  spaces,
  space,
}: {
  readonly counts: Counts
  readonly chosen: string | undefined
  readonly spaces: readonly SpaceCounts[]
  readonly space: string | undefined
}): VNode {
  const chip = (state: string | undefined, says: string, number?: number): VNode =>
    html`<button
      type="button"
      class="chip"
      aria-pressed=${String(chosen === state)}
      onClick=${() => replaceQuery({ state })}
    >
      ${says} ${number}
    </button>`
  return html`<div class="filters" role="group" aria-label="State">
    ${chip(undefined, 'All open')}
    ${filters.filter(({ name }) => counts[name] > 0 || name === chosen).map(({ name, says }) => chip(name, says, counts[name]))}
    ${chip(finishedFilter.name, finishedFilter.says)}
    ${
      spaces.length > 1 &&
      html`<select
        class="chip"
        aria-label="Space"
        onChange=${(event: Event) => replaceQuery({ space: (event.target as HTMLSelectElement).value || undefined })}
      >
        <option value="">All spaces</option>
        ${spaces.map((option) => html`<option value=${option.space} selected=${option.space === space}>${option.space}</option>`)}
      </select>`
    }
  </div>`
}

function Lists({
  spaces,
  kind,
  state,
}: {
  readonly spaces: readonly SpaceCounts[]
  readonly kind: string | undefined
  readonly state: string | undefined
}): VNode {
  const activeFilters = [...filters, finishedFilter].filter(({ name }) =>
    state === undefined ? name !== 'over' : name === state,
  )
  const lists = activeFilters.flatMap(({ name, states }) =>
    states.flatMap((taskState) =>
      spaces
        .filter((counted) => name === 'over' || counted[kindOf(kind)][name] > 0)
        .map(({ space }) => ({ space, state: taskState })),
    ),
  )
  if (lists.length === 0) return html`<p class="more">There are none now.</p>`
  return html`${lists
    .slice(0, maxLists)
    .map((list) => html`<${List} key=${`${list.state} ${list.space}`} ...${list} kind=${kind} />`)}
  ${lists.length > maxLists && html`<p class="more">There are more. Choose a state or a space.</p>`}
  ${lists.slice(0, 1).map((list) => html`<footer><${TerminalCommand} words=${['skein', 'tasks', list.space, '--state', list.state]} /></footer>`)}`
}

function List({
  space,
  state,
  kind,
}: {
  readonly space: string
  readonly state: TaskState
  readonly kind: string | undefined
}): VNode | null {
  const kindFilter = kindOf(kind)
  const page = usePages(
    'listTasks',
    { space, state, ...(kindFilter !== 'all' && { kind: kindFilter }), limit: pageSize },
    { after: [{ do: 'watch', space, prefix: 'task/' }] },
  )
  const { value, problem, back } = page
  if (value?.tasks.length === 0 && problem === undefined && back === undefined && page.next === undefined) return null
  return html`<section>
    <div class="section">
      <h2>${titles[state]}</h2>
      <span class="faint small">${space}</span>
    </div>
    <${QueryResult} from=${page}>
      ${({ tasks }: ResponseOf<'listTasks'>) => html`<${FactTable} of=${{ rows: tasks.map((task) => taskRow(space, task)) }} hasHead=${false} />`}
    <//>
    <${Pager} of=${page} />
  </section>`
}

function NoTasks(): VNode {
  return html`<${Empty} title="There are no tasks yet">
    <p>A task is work that goes to the next worker if one dies. To add the first one:</p>
    <${TerminalCommand} words=${['skein', 'tasks', 'add', 'fleet', 'review/40']} />
  <//>`
}
