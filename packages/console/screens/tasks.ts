/** The tasks screen: the open tasks of all spaces, with escalated ones first. */
import { taskPrefix } from '@skein/core/primitives'
import type { VNode } from 'preact'
import { taskRow, type TaskKind, type TaskState } from '@skein/core/tasks'
import type { ResponseOf } from '@skein/core/plugin'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useQuery } from '../use-query.ts'
import { QueryResult, TerminalCommand, Empty, Heading, count } from '../components.ts'
import { replaceQuery, route, to } from '../route.ts'
import { Pager, usePages, useRowKeys } from '../pagination.ts'
import { FactTable } from '../render-result-page.ts'
import { TaskScreen } from './task.ts'

type SpaceCounts = ResponseOf<'taskCounts'>['spaces'][number]
type Counts = SpaceCounts['all']

const filters = [
  { name: 'escalated', label: 'Escalated', states: ['escalated'] },
  { name: 'running', label: 'In progress', states: ['running'] },
  { name: 'ready', label: 'Ready', states: ['ready'] },
  { name: 'waiting', label: 'Waiting', states: ['waiting', 'blocked'] },
] as const

const finishedFilter = { name: 'finished', label: 'Finished', states: ['done', 'cancelled'] } as const

const titles: Readonly<Record<TaskState, string>> = {
  escalated: 'Escalated',
  running: 'In progress',
  ready: 'Ready',
  waiting: 'Waiting',
  blocked: 'Blocked on other tasks',
  done: 'Done',
  cancelled: 'Cancelled',
}

const pageSize = 20
/** Maximum number of lists shown at once, each of which costs a request. */
const maxLists = 12

export function TasksScreen(): VNode {
  const [space, ...id] = route.value.path
  return space !== undefined && id.length > 0
    ? html`<${TaskScreen} space=${space} id=${id.join('/')} />`
    : html`<${TaskLists} />`
}

function TaskLists(): VNode {
  const counts = useQuery('taskCounts', {}, { everyMs: 2_000 })
  const { state, kind, space } = route.value.query
  const next = (): void => {
    const names = [undefined, ...filters.map(({ name }) => name), finishedFilter.name]
    replaceQuery({ state: names[(names.findIndex((name) => name === state) + 1) % names.length] })
  }
  useRowKeys()
  useKeys({ f: { label: 'next filter', press: next } })
  return html`<${QueryResult} from=${counts}>
    ${({ spaces }: { readonly spaces: readonly SpaceCounts[] }) => {
      const selectedSpaces = spaces.filter((counts) => space === undefined || counts.space === space)
      return html`<${Heading}
          title=${title(sum(selectedSpaces, 'all'))}
          subtitle=${subtitle(sum(selectedSpaces, 'all'))}
        />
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
  const total = { ready: 0, waiting: 0, running: 0, escalated: 0, stuck: 0 }
  for (const counts of spaces) {
    for (const state of Object.keys(total) as (keyof Counts)[]) total[state] += counts[kind][state]
  }
  return total
}

function title({ escalated }: Counts): string {
  return escalated === 0
    ? 'No tasks are escalated'
    : `${count(escalated, 'task')} ${escalated === 1 ? 'is' : 'are'} escalated`
}

function subtitle({ running, ready, waiting, stuck }: Counts): string {
  const rest = `${running} in progress, ${ready} ready, ${waiting} waiting.`
  return stuck === 0 ? rest : `${rest} ${stuck} of them made no progress for unusually long.`
}

function Kinds({
  spaces,
  chosen,
}: {
  readonly spaces: readonly SpaceCounts[]
  readonly chosen: string | undefined
}): VNode {
  const { path, query } = route.value
  const tab = (kind: TaskKind | undefined, label: string): VNode => {
    const { ready, waiting, running, escalated } = sum(spaces, kind ?? 'all')
    return html`<a
      href=${to(['tasks', ...path], { ...query, kind })}
      aria-current=${chosen === kind ? 'true' : undefined}
      >${label}<b>${ready + waiting + running + escalated} open</b></a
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
  const chip = (state: string | undefined, label: string, number?: number): VNode =>
    html`<button
      type="button"
      class="chip"
      aria-pressed=${String(chosen === state)}
      onClick=${() => replaceQuery({ state })}
    >
      ${label} ${number}
    </button>`
  return html`<div class="filters" role="group" aria-label="State">
    ${chip(undefined, 'All open')}
    ${filters.filter(({ name }) => counts[name] > 0 || name === chosen).map(({ name, label }) => chip(name, label, counts[name]))}
    ${chip(finishedFilter.name, finishedFilter.label)}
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
    state === undefined ? name !== 'finished' : name === state,
  )
  const lists = activeFilters.flatMap(({ name, states }) =>
    states.flatMap((taskState) =>
      spaces
        .filter((counted) => name === 'finished' || counted[kindOf(kind)][name] > 0)
        .map(({ space }) => ({ space, state: taskState })),
    ),
  )
  if (lists.length === 0) return html`<p class="more">No matching tasks.</p>`
  return html`${lists
    .slice(0, maxLists)
    .map((list) => html`<${List} key=${`${list.state} ${list.space}`} ...${list} kind=${kind} />`)}
  ${lists.length > maxLists && html`<p class="more">There are more. Choose a state or a space.</p>`}
  ${lists.slice(0, 1).map((list) => html`<footer><${TerminalCommand} argv=${['skein', 'tasks', list.space, '--state', list.state]} /></footer>`)}`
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
    { after: [{ do: 'watch', space, prefix: taskPrefix }] },
  )
  const { value, problem, back } = page
  if (value?.tasks.length === 0 && problem === undefined && back === undefined && page.next === undefined) return null
  return html`<section>
    <div class="section">
      <h2>${titles[state]}</h2>
      <span class="faint small">${space}</span>
    </div>
    <${QueryResult} from=${page}>
      ${({ tasks }: ResponseOf<'listTasks'>) => html`<${FactTable} data=${{ rows: tasks.map((task) => taskRow(space, task)) }} hasHead=${false} />`}
    <//>
    <${Pager} data=${page} />
  </section>`
}

function NoTasks(): VNode {
  return html`<${Empty} title="There are no tasks yet">
    <p>A task is a durable unit of work that passes to another worker if its worker dies. To add the first one:</p>
    <${TerminalCommand} argv=${['skein', 'tasks', 'add', 'fleet', 'review/40']} />
  <//>`
}
