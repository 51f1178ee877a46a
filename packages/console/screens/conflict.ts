/** The screen of one conflict: the evidence on the left, the options and their consequences on the right. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Conflict } from '@skein/core'
import { deciderText, holdText } from '@skein/core/conflicts'
import type { ConflictGroup } from '@skein/core/conflicts/node'
import { isUserPermitted, myName, withUserName } from '../user-name.ts'
import { useWrite } from '../use-write.ts'
import {
  detailOf,
  conflictIdentity,
  groupTitleOf,
  isUrgent,
  markOf,
  titleOf,
  useConflicts,
  useOpenConflicts,
} from '../conflict-summary.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { nodeNow } from '../connection.ts'
import { useQuery, type Loaded } from '../use-query.ts'
import { QueryResult, TerminalCommand, Empty, Failure, Heading, StateLabel, Time } from '../components.ts'
import { go, route, to } from '../route.ts'
import { Decide, takeDecided } from './decision-form.ts'
import { SurroundingHistory, ConflictEvidence } from './evidence.ts'
import { Snooze } from './conflicts.ts'

const after = [{ do: 'watchConflicts' }]

export function ConflictScreen(): VNode {
  const { path, query } = route.value
  const { space } = query
  const id = useFullId(path[0] ?? '', space)
  const loaded = useConflict(id, space)
  const [decided] = useState(takeDecided)
  return html`
    ${
      decided &&
      html`<p class="small decided" role="status">
        <${StateLabel} is="ok"
          ><span
            >Decided:${' '}<a class="link" href=${to(['conflict', decided.id], { space: decided.space })}
              >${titleOf(decided)}</a
            ></span
          ><//
        >
      </p>`
    }
    ${
      loaded.problem?.code === 'not_found'
        ? html`<${Ended} last=${loaded.value} />`
        : html`<${QueryResult} from=${loaded}
            >${(conflict: Conflict) => html`<${ConflictDetails} conflict=${conflict} />`}<//
          >`
    }
  `
}

/** Expands the short id that the command line prints, if only one conflict has it. Undefined while that is loading. */
function useFullId(id: string, space: string | undefined): string | undefined {
  const isShort = /^[0-9a-f]{4,31}$/.test(id)
  const filter = { conflict: id, state: 'all', limit: 2, ...(space !== undefined && { space }) } as const
  const { value, problem } = useQuery(isShort ? 'conflicts' : undefined, filter)
  if (!isShort || problem !== undefined) return id
  return value && (value.conflicts.length === 1 ? value.conflicts[0]?.id : id)
}

/**
 * Loads a conflict, and from then on also watches its entries. A write to an undisputed field causes no conflict event,
 * but it changes the revision and the result of each choice.
 */
function useConflict(id: string | undefined, space: string | undefined): Loaded<Conflict> {
  const args = { conflict: id ?? '', ...(space !== undefined && { space }) }
  const operation = id === undefined ? undefined : 'conflict'
  const first = useQuery(operation, args, { after })
  const entries = first.value?.current.map(({ key }) => ({ do: 'watch', space: first.value?.space, key })) ?? []
  const watched = useQuery(operation, args, { after: [...after, ...entries] })
  return watched.value === undefined ? first : watched
}

const back = (): void => go(to(['conflicts']))

/** Shown for a conflict that the node does not have. `last` is the conflict as this page last loaded it. */
function Ended({ last }: { readonly last: Conflict | undefined }): VNode {
  useKeys({ Escape: { label: 'back to the list', press: back } })
  const [key] = last?.task === undefined ? (last?.keys ?? []) : []
  return html`<nav class="crumb" aria-label="Path"><a href=${to(['conflicts'])}>Conflicts</a></nav>
    <${Heading}
      title=${last ? 'This conflict has ended' : 'This conflict is not open'}
      subtitle=${last && titleOf(last)}
    />
    <${Empty} title="There is nothing to decide">
      <p>
        ${last ? 'Its rule has changed, or its entries were purged.' : 'Its record has expired, its rule has changed, or it has not reached this node.'}
      </p>
      ${last && key && html`<a class="link" href=${to(['data', last.space, key])}>See ${key} and its history</a>`}
    <//>`
}

function ConflictDetails({ conflict: stored }: { readonly conflict: Conflict }): VNode {
  const { conflict, isObserving } = useFreshObservation(stored)
  const { position, group, previous, next } = useNeighbours(conflict)
  const isSnoozing = useSignal(false)
  const { run, problem } = useWrite()
  const { id, space, owner, dueAt, state, hold, task } = conflict
  const isOpen = state === 'open'
  const assign = (): void => withUserName(() => void run('assign', { conflict: id, space, to: myName() }))
  const follow = (other: Conflict | undefined) => () => {
    if (other !== undefined) go(to(['conflict', other.id], { space: other.space }))
  }
  const canAct = isOpen && isUserPermitted(conflict.task === undefined ? 'resolve' : 'approve')
  useKeys({
    j: { label: 'next', press: follow(next) },
    k: { label: 'previous', press: follow(previous) },
    Escape: { label: 'back to the list', press: back },
    ...(canAct && {
      a: { label: 'assign to me', press: assign },
      s: { label: 'snooze', press: () => (isSnoozing.value = true) },
    }),
  })
  return html`
    <div class="crumb">
      <a href=${to(['conflicts'])}>Conflicts</a
      >${group && html` <span class="faint">/</span> <a href=${to(['similar', group.group], { space })}>${groupTitleOf(group)}</a>`}${position && html` <span class="faint">/</span> ${position}`}
      <span class="trailing"
        ><span><kbd>k</kbd> <kbd>j</kbd> previous, next</span><span><kbd>esc</kbd> back</span></span
      >
    </div>
    <${Heading} title=${titleOf(conflict)} mark=${markOf(conflict, nodeNow())} subtitle=${detailOf(conflict)}>
      ${
        canAct &&
        html`<button class="btn" type="button" onClick=${assign} disabled=${owner !== undefined && owner === myName()}>
            Assign to me <kbd>a</kbd>
          </button>
          <button class="btn" type="button" onClick=${() => (isSnoozing.value = true)}>Snooze <kbd>s</kbd></button>`
      }
    <//>
    ${
      isOpen &&
      html`<div class="conflict-meta">
        <span class=${isUrgent(conflict, nodeNow()) ? 'danger strong' : ''}>due <${Time} relative at=${dueAt} /></span
        ><span>${task === undefined && `rule “${conflict.rule}”, `}${conflict.severity} severity</span
        ><span>${deciderText(conflict)}</span>${task === undefined && html`<span>${holdText(hold)}</span>`}<span
          >${owner === undefined ? 'unassigned' : `assigned to ${owner}`}</span
        >
      </div>`
    }
    ${problem && html`<${Failure} problem=${problem} />`}
    <div class="split wide">
      <${ConflictEvidence} conflict=${conflict} />
      ${
        isObserving
          ? html`<div class="panel" aria-busy="true">
              <h2>What is the decision?</h2>
              <p class="soft">Fetching the current state…</p>
            </div>`
          : html`<${Decide}
              key=${id}
              conflict=${conflict}
              next=${follow(next ?? previous)}
              hasNext=${(next ?? previous) !== undefined}
            />`
      }
      <${SurroundingHistory} conflict=${conflict} />
    </div>
    <footer>
      <${TerminalCommand}
        argv=${task === undefined ? ['skein', 'conflicts', 'show', id.slice(0, 8)] : ['skein', 'tasks', 'show', space, task.id]}
      />
    </footer>
    ${isSnoozing.value && html`<${Snooze} conflict=${conflict} close=${() => (isSnoozing.value = false)} />`}
  `
}

/**
 * For an escalated task, fetches the current state from the task's provider or adapters, and returns the conflict with
 * that observation. The observation determines the order of the decision options.
 */
function useFreshObservation(conflict: Conflict): { readonly conflict: Conflict; readonly isObserving: boolean } {
  const { task, space, state } = conflict
  const shouldObserve = task !== undefined && state === 'open' && isUserPermitted('approve')
  const { value, problem } = useQuery(shouldObserve ? 'verifyTask' : undefined, { space, task: task?.id ?? '' })
  const question = value?.escalation
  return {
    conflict:
      task === undefined || question === undefined
        ? conflict
        : { ...conflict, task: { ...task, escalation: question } },
    isObserving: shouldObserve && value === undefined && problem === undefined,
  }
}

interface Neighbours {
  readonly position: string
  readonly group: ConflictGroup | undefined
  readonly previous: Conflict | undefined
  readonly next: Conflict | undefined
}

/** Returns the conflicts before and after this one in the list, or in its group if the list shows that as one row. */
function useNeighbours(conflict: Conflict): Neighbours {
  const { items = [] } = useOpenConflicts().value ?? {}
  const { space, group: name } = conflict
  const group = items.find((item) => item.group?.space === space && item.group.group === name)?.group
  const members = useConflicts(group && { space, group: name }).value
  const open = group === undefined ? items.map((item) => item.conflict) : (members ?? [])
  const index = open.findIndex((other) => conflictIdentity(other) === conflictIdentity(conflict))
  const position = index < 0 ? '' : `${index + 1} of ${group?.count ?? open.length}`
  return { position, group, previous: open[index - 1], next: open[index + 1] }
}
