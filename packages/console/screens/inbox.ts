/** The inbox: open and closed conflicts. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { Conflict } from '@skein/core'
import { withUserName } from '../name-prompt.ts'
import { useWrite } from '../use-write.ts'
import {
  detailOf,
  isUrgent,
  similarityKeyOf,
  markOf,
  maxOpenConflicts,
  titleOf,
  useOpenConflicts,
  type OpenConflicts,
} from '../conflict-summary.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { nodeNow } from '../connection.ts'
import { useQuery } from '../use-query.ts'
import { isUserPermitted, myName } from '../user-name.ts'
import { QueryResult, TerminalCommand, Empty, Failure, Heading, StatusIcon, Time, count } from '../components.ts'
import { go, route, to } from '../route.ts'

type Tab = 'approvers' | 'mine' | 'snoozed' | 'others' | 'closed'

const tabs: Readonly<Record<Tab, { readonly label: string; readonly has: (conflict: Conflict) => boolean }>> = {
  approvers: { label: 'For approvers', has: () => true },
  mine: { label: 'Mine', has: ({ owner }) => owner !== undefined && owner === myName() },
  snoozed: { label: 'Snoozed', has: ({ stage }) => stage === 'snoozed' },
  others: { label: 'For agents and policies', has: ({ stage }) => stage !== 'snoozed' },
  closed: { label: 'Closed', has: () => true },
}

const after = [{ do: 'watchConflicts' }]
const maxClosedRows = 50

export function InboxScreen(): VNode {
  const chosen = route.value.query['tab'] ?? ''
  const tab = (Object.hasOwn(tabs, chosen) ? chosen : 'approvers') as Tab
  const open = useOpenConflicts()
  const others = useOpenConflicts(tab === 'snoozed' || tab === 'others', 'others')
  const shown = tab === 'snoozed' || tab === 'others' ? others : open
  return html`<${QueryResult} from=${open}>
      ${({ conflicts }: OpenConflicts) => {
        const urgent = conflicts.filter((conflict) => isUrgent(conflict, nodeNow())).length
        const due =
          urgent === 0 ? '' : `, ${urgent === conflicts.length ? '' : `${urgent} of them `}due within 15 minutes`
        const title = `${count(conflicts.length, 'decision')} ${conflicts.length === 1 ? 'is' : 'are'} pending${due}`
        return html`<${Heading} title=${conflicts.length === 0 ? 'No pending decisions' : title} />`
      }}
    <//>
    <nav class="tabs" aria-label="Conflicts">
      ${Object.entries(tabs).map(([name, { label, has }]) => {
        const size = name === 'approvers' || name === 'mine' ? (open.value?.conflicts.filter(has).length ?? 0) : 0
        return html`<a href=${to(['inbox'], { tab: name })} aria-current=${name === tab ? 'true' : undefined}
          >${label}${size > 0 && html`<b>${size}</b>`}</a
        >`
      })}
    </nav>
    ${
      tab === 'closed'
        ? html`<${Closed} />`
        : html`<${QueryResult} from=${shown}>
            ${({ conflicts, cursor }: OpenConflicts) =>
              html`<${List} key=${tab} conflicts=${conflicts.filter(tabs[tab].has)} tab=${tab} />
                ${cursor !== undefined && html`<p class="more">Showing the first ${conflicts.length}. The CLI lists all.</p>`}`}
          <//>`
    }
    <footer><${TerminalCommand} argv=${['skein', 'conflicts']} /></footer>`
}

const closedAt = ({ decisions, raisedAt }: Conflict): number => decisions.at(-1)?.at ?? raisedAt

function Closed(): VNode {
  const closed = useQuery('conflicts', { state: 'closed', limit: maxOpenConflicts }, { after })
  return html`<${QueryResult} from=${closed}>
    ${({ conflicts }: OpenConflicts) => {
      const newest = conflicts.toSorted((a, b) => closedAt(b) - closedAt(a)).slice(0, maxClosedRows)
      return html`<${List} conflicts=${newest} tab="closed" />
        ${conflicts.length > maxClosedRows && html`<p class="more">There are more. <a class="link" href=${to(['audit'], { show: 'decisions' })}>All decisions</a></p>`}`
    }}
  <//>`
}

/** If more than this many conflicts are similar, the inbox collapses them into one row. */
const maxUngrouped = 5

function List({ conflicts, tab }: { readonly conflicts: readonly Conflict[]; readonly tab: Tab }): VNode {
  const chosenId = useSignal('')
  const snoozing = useSignal<Conflict | undefined>(undefined)
  const { run, problem } = useWrite()
  const groups = Map.groupBy(conflicts, similarityKeyOf)
  const isCollapsed = (conflict: Conflict): boolean =>
    (groups.get(similarityKeyOf(conflict))?.length ?? 0) > maxUngrouped
  const rows = conflicts.filter(
    (conflict) => !isCollapsed(conflict) || groups.get(similarityKeyOf(conflict))?.[0] === conflict,
  )
  const index = Math.max(
    0,
    rows.findIndex(({ id }) => id === chosenId.value),
  )
  const chosen = rows[index]
  const move = (by: number) => () => {
    const next = Math.max(0, Math.min(rows.length - 1, index + by))
    chosenId.value = rows[next]?.id ?? ''
    document.querySelectorAll('.inbox > li')[next]?.scrollIntoView({ block: 'nearest' })
  }
  const open = (conflict: Conflict | undefined): void => {
    if (conflict === undefined) return
    go(to([isCollapsed(conflict) ? 'similar' : 'conflict', conflict.id], { space: conflict.space }))
  }
  /**
   * Returns a key handler that applies `change` to the selected conflict. If the selected row is a collapsed group, the
   * handler opens the group instead.
   */
  const withChosen = (change: (conflict: Conflict) => void) => (): void => {
    if (chosen === undefined || isCollapsed(chosen)) open(chosen)
    else change(chosen)
  }
  const assign = ({ id, space }: Conflict): void =>
    withUserName(() => void run('assign', { conflict: id, space, to: myName() }))
  useKeys({
    j: { label: 'next', press: move(1) },
    k: { label: 'previous', press: move(-1) },
    Enter: { label: 'open', press: () => open(chosen) },
    ...(tab !== 'closed' &&
      isUserPermitted('resolve') && {
        a: { label: 'assign to me', press: withChosen(assign) },
        s: { label: 'snooze', press: withChosen((conflict) => (snoozing.value = conflict)) },
      }),
  })
  if (conflicts.length === 0) return html`<${EmptyTab} tab=${tab} />`
  return html`${problem && html`<${Failure} problem=${problem} />`}
    <ul class="inbox">
      ${rows.map((conflict) => html`<${Row} key=${conflict.id} conflict=${conflict} isChosen=${conflict === chosen} groupSize=${isCollapsed(conflict) ? (groups.get(similarityKeyOf(conflict))?.length ?? 0) : 1} />`)}
    </ul>
    ${snoozing.value !== undefined && html`<${Snooze} conflict=${snoozing.value} close=${() => (snoozing.value = undefined)} />`}`
}

interface RowProps {
  readonly conflict: Conflict
  readonly isChosen: boolean
  /** The number of conflicts that share this row. */
  readonly groupSize: number
}

function Row({ conflict, isChosen, groupSize }: RowProps): VNode {
  const nowMs = nodeNow()
  const { id, space, dueAt, snoozed, state, decisions } = conflict
  const isClosed = state === 'closed'
  const at = isClosed ? closedAt(conflict) : (snoozed?.untilMs ?? dueAt)
  const assignee = isClosed ? decisions.at(-1)?.agent : conflict.owner
  return html`<li class="row" data-chosen=${isChosen ? '' : undefined}>
    <${StatusIcon} is=${markOf(conflict, nowMs)} />
    <a class="title" href=${to([groupSize > 1 ? 'similar' : 'conflict', id], { space })}
      >${groupSize > 1 && `${groupSize} similar, such as: `}${titleOf(conflict)}</a
    >
    <span class="assignee ${assignee === undefined ? 'faint' : 'soft'}">${assignee ?? 'unassigned'}</span>
    <${Time} relative at=${at} class=${`due ${isUrgent(conflict, nowMs) ? 'danger strong' : 'soft'}`} />
    <p>${detailOf(conflict)}</p>
  </li>`
}

const empty: Readonly<Record<Tab, string>> = {
  approvers: 'No decisions await an approver.',
  mine: 'Nothing is assigned to you.',
  snoozed: 'Nothing is snoozed.',
  others: 'Agents and policies have nothing to decide.',
  closed: 'No conflict has been closed yet.',
}

function EmptyTab({ tab }: { readonly tab: Tab }): VNode {
  const spaces = useQuery('conflictStats').value?.spaces
  const hasRules = spaces?.some(({ rules }) => rules.some((rule) => rule !== 'question')) ?? true
  return html`<${Empty} title=${empty[tab]}>
    ${
      !hasRules &&
      html`<p>No space has rules yet. Rules define which concurrent changes count as conflicts:</p>
        <${TerminalCommand} argv=${['skein', 'spaces', 'rules', 'orders', 'rules.json']} />`
    }
  <//>`
}

const snoozeDurations = [
  ['1 hour', 3_600_000],
  ['4 hours', 4 * 3_600_000],
  ['1 day', 86_400_000],
] as const

/** The snooze dialog. A snoozed conflict sends no notifications until the snooze expires. */
export function Snooze({ conflict, close }: { readonly conflict: Conflict; readonly close: () => void }): VNode {
  const { run, problem } = useWrite()
  const snooze = async (forMs: number): Promise<void> => {
    const response = await run('snooze', { conflict: conflict.id, space: conflict.space, forMs })
    if (response !== undefined) close()
  }
  return html`<${Dialog} title="Snooze for" close=${close}>
    <p class="soft">${titleOf(conflict)}. No notifications are sent while it is snoozed.</p>
    ${problem && html`<${Failure} problem=${problem} />`}
    <div class="actions">
      ${snoozeDurations.map(([label, forMs]) => html`<button type="button" class="btn" onClick=${() => withUserName(() => void snooze(forMs))}>${label}</button>`)}
    </div>
  <//>`
}
