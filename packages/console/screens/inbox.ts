/** The inbox: open and closed conflicts. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import { withUserName } from '../ask-name.ts'
import { useChange } from '../change.ts'
import {
  detailOf,
  isUrgent,
  similarityKeyOf,
  markOf,
  maxOpenConflicts,
  titleOf,
  useOpenConflicts,
  type OpenConflicts,
} from '../conflict.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { nodeNow } from '../live.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted, myName } from '../name.ts'
import { QueryResult, TerminalCommand, Empty, Failure, Heading, Mark, Time, count } from '../parts.ts'
import { go, moment, route, to } from '../route.ts'

type Tab = 'people' | 'mine' | 'snoozed' | 'others' | 'settled'

const tabs: Readonly<Record<Tab, { readonly says: string; readonly has: (conflict: Conflict) => boolean }>> = {
  people: { says: 'For people', has: () => true },
  mine: { says: 'Mine', has: ({ owner }) => owner !== undefined && owner === myName() },
  snoozed: { says: 'Snoozed', has: ({ stage }) => stage === 'snoozed' },
  others: { says: 'For agents and policies', has: ({ stage }) => stage !== 'snoozed' },
  settled: { says: 'Settled', has: () => true },
}

const after = [{ do: 'watchConflicts' }]
const maxClosedRows = 50

export function InboxScreen(): VNode {
  const chosen = route.value.query['tab'] ?? ''
  const tab = (Object.hasOwn(tabs, chosen) ? chosen : 'people') as Tab
  const open = useOpenConflicts()
  const others = useOpenConflicts(tab === 'snoozed' || tab === 'others', 'others')
  const shown = tab === 'snoozed' || tab === 'others' ? others : open
  return html`<${QueryResult} from=${open}>
      ${({ conflicts }: OpenConflicts) => {
        const urgent = conflicts.filter((conflict) => isUrgent(conflict, nodeNow())).length
        const due =
          urgent === 0 ? '' : `, ${urgent === conflicts.length ? '' : `${urgent} of them `}due within 15 minutes`
        const title = `${count(conflicts.length, 'decision')} ${conflicts.length === 1 ? 'waits' : 'wait'}${due}`
        return html`<${Heading} title=${conflicts.length === 0 ? 'No decision waits' : title} />`
      }}
    <//>
    <nav class="tabs" aria-label="Conflicts">
      ${Object.entries(tabs).map(([name, { says, has }]) => {
        const size = name === 'people' || name === 'mine' ? (open.value?.conflicts.filter(has).length ?? 0) : 0
        return html`<a href=${to(['inbox'], { tab: name })} aria-current=${name === tab ? 'true' : undefined}
          >${says}${size > 0 && html`<b>${size}</b>`}</a
        >`
      })}
    </nav>
    ${
      tab === 'settled'
        ? html`<${Settled} />`
        : html`<${QueryResult} from=${shown}>
            ${({ conflicts, cursor }: OpenConflicts) =>
              html`<${List} key=${tab} conflicts=${conflicts.filter(tabs[tab].has)} tab=${tab} />
                ${cursor !== undefined && html`<p class="more">These are the first ${conflicts.length}. The command lists all.</p>`}`}
          <//>`
    }
    <footer><${TerminalCommand} words=${['skein', 'conflicts']} /></footer>`
}

const settledAt = ({ decisions, raisedAt }: Conflict): number => decisions.at(-1)?.at ?? raisedAt

function Settled(): VNode {
  const settled = useQuery('conflicts', { state: 'settled', limit: maxOpenConflicts }, { after })
  return html`<${QueryResult} from=${settled}>
    ${({ conflicts }: OpenConflicts) => {
      const newest = conflicts.toSorted((a, b) => settledAt(b) - settledAt(a)).slice(0, maxClosedRows)
      return html`<${List} conflicts=${newest} tab="settled" />
        ${conflicts.length > maxClosedRows && html`<p class="more">There are more. <a class="link" href=${to(['audit'], { show: 'decisions' })}>All decisions</a></p>`}`
    }}
  <//>`
}

/** Groups of similar conflicts that are larger than this collapse into one row. */
const maxUngrouped = 5

function List({ conflicts, tab }: { readonly conflicts: readonly Conflict[]; readonly tab: Tab }): VNode {
  const chosenId = useSignal('')
  const snoozing = useSignal<Conflict | undefined>(undefined)
  const { run, problem } = useChange()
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
    go(to([isCollapsed(conflict) ? 'alike' : 'conflict', conflict.id], { space: conflict.space }))
  }
  /** For a collapsed row, opens the group instead of applying the action. */
  const withChosen = (change: (conflict: Conflict) => void) => (): void => {
    if (chosen === undefined || isCollapsed(chosen)) open(chosen)
    else change(chosen)
  }
  const assign = ({ id, space }: Conflict): void =>
    withUserName(() => void run('assign', { conflict: id, space, to: myName() }))
  useKeys({
    j: { says: 'next', press: move(1) },
    k: { says: 'previous', press: move(-1) },
    Enter: { says: 'open', press: () => open(chosen) },
    ...(tab !== 'settled' &&
      isUserPermitted('resolve') && {
        a: { says: 'assign to me', press: withChosen(assign) },
        s: { says: 'snooze', press: withChosen((conflict) => (snoozing.value = conflict)) },
      }),
  })
  if (conflicts.length === 0) return html`<${EmptyTab} tab=${tab} />`
  return html`${problem && html`<${Failure} problem=${problem} />`}
    <ul class="inbox">
      ${rows.map((conflict) => html`<${Row} key=${conflict.id} conflict=${conflict} isChosen=${conflict === chosen} alike=${isCollapsed(conflict) ? (groups.get(similarityKeyOf(conflict))?.length ?? 0) : 1} />`)}
    </ul>
    ${snoozing.value !== undefined && html`<${Snooze} conflict=${snoozing.value} close=${() => (snoozing.value = undefined)} />`}`
}

interface RowProps {
  readonly conflict: Conflict
  readonly isChosen: boolean
  /** The number of conflicts that share this row. */
  readonly alike: number
}

function Row({ conflict, isChosen, alike }: RowProps): VNode {
  const nowMs = nodeNow()
  const { id, space, dueAt, snoozed, state, decisions } = conflict
  const isSettled = state === 'settled'
  const at = isSettled ? settledAt(conflict) : (snoozed?.untilMs ?? dueAt)
  const assignee = isSettled ? decisions.at(-1)?.agent : conflict.owner
  return html`<li class="row" data-chosen=${isChosen ? '' : undefined}>
    <${Mark} is=${markOf(conflict, nowMs)} />
    <a class="what" href=${to([alike > 1 ? 'alike' : 'conflict', id], { space })}
      >${alike > 1 && `${alike} alike, such as: `}${titleOf(conflict)}</a
    >
    <span class="who ${assignee === undefined ? 'faint' : 'soft'}">${assignee ?? 'nobody'}</span>
    <${Time} far at=${at} class=${`due ${isUrgent(conflict, nowMs) ? 'danger strong' : 'soft'}`} />
    <p>${detailOf(conflict)}</p>
  </li>`
}

const empty: Readonly<Record<Tab, string>> = {
  people: 'No decision waits for a person.',
  mine: 'Nothing is assigned to you.',
  snoozed: 'Nothing is snoozed.',
  others: 'Agents and policies have nothing to decide.',
  settled: 'No conflict was settled yet.',
}

function EmptyTab({ tab }: { readonly tab: Tab }): VNode {
  const spaces = useQuery('conflictStats').value?.spaces
  const hasRules = spaces?.some(({ rules }) => rules.some((rule) => rule !== 'question')) ?? true
  return html`<${Empty} title=${empty[tab]}>
    ${
      !hasRules &&
      moment() === undefined &&
      html`<p>No space has rules yet. They say which changes two agents must not make at the same time:</p>
        <${TerminalCommand} words=${['skein', 'spaces', 'rules', 'orders', 'rules.json']} />`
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
  const { run, problem } = useChange()
  const snooze = async (forMs: number): Promise<void> => {
    const response = await run('snooze', { conflict: conflict.id, space: conflict.space, forMs })
    if (response !== undefined) close()
  }
  return html`<${Dialog} title="Snooze for" close=${close}>
    <p class="soft">${titleOf(conflict)}. Until then nobody is notified.</p>
    ${problem && html`<${Failure} problem=${problem} />`}
    <div class="acts">
      ${snoozeDurations.map(([says, forMs]) => html`<button type="button" class="btn" onClick=${() => withUserName(() => void snooze(forMs))}>${says}</button>`)}
    </div>
  <//>`
}
