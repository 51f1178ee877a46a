/** One decision: the evidence on the left, the options and their consequences on the right. */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import { decidesWords, safeWords } from '../../../src/conflicts/words.ts'
import { named } from '../ask-name.ts'
import { useChange } from '../change.ts'
import { detailOf, isUrgent, markOf, titleOf, useWaiting } from '../conflict.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { nodeNow } from '../live.ts'
import { useAnswer } from '../loaded.ts'
import { mayI, myName } from '../name.ts'
import { Answered, TerminalCommand, Failure, Heading, StateLabel, Time, count } from '../parts.ts'
import { go, route, to } from '../route.ts'
import { Decide, takeDecided } from './decide.ts'
import { Around, ConflictEvidence } from './evidence.ts'
import { Snooze } from './inbox.ts'

const after = [{ do: 'watchConflicts' }]

export function ConflictScreen(): VNode {
  const { path, query } = route.value
  const { space } = query
  const id = path[0] ?? ''
  const loaded = useAnswer('conflict', { conflict: id, ...(space !== undefined && { space }) }, { after })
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
    <${Answered} from=${loaded}>${(conflict: Conflict) => html`<${Shown} conflict=${conflict} />`}<//>
  `
}

function Shown({ conflict: known }: { readonly conflict: Conflict }): VNode {
  const { conflict, isLooking } = useLook(known)
  const { place, previous, next } = useNeighbours(conflict)
  const isSnoozing = useSignal(false)
  const { run, problem } = useChange()
  const { id, space, owner, dueAt, state, decides, safe, task } = conflict
  const isOpen = state === 'open'
  const assign = (): void => named(() => void run('assign', { conflict: id, space, to: myName() }))
  const back = (): void => go(to(['inbox']))
  const follow = (other: Conflict | undefined) => () => {
    if (other !== undefined) go(to(['conflict', other.id], { space: other.space }))
  }
  const canAct = isOpen && mayI('resolve')
  useKeys({
    j: { says: 'next', press: follow(next) },
    k: { says: 'previous', press: follow(previous) },
    Escape: { says: 'back to the inbox', press: back },
    ...(canAct && {
      a: { says: 'assign to me', press: assign },
      s: { says: 'snooze', press: () => (isSnoozing.value = true) },
    }),
  })
  return html`
    <div class="crumb">
      <a href=${to(['inbox'])}>Inbox</a> <span class="faint">/</span> ${place}
      <span class="far"
        ><span><kbd>k</kbd> <kbd>j</kbd> others</span><span><kbd>esc</kbd> back</span></span
      >
    </div>
    <${Heading} title=${titleOf(conflict)} mark=${markOf(conflict, nodeNow())} says=${detailOf(conflict)}>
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
      html`<div class="facts">
        <span class=${isUrgent(conflict, nodeNow()) ? 'danger strong' : ''}>due <${Time} far at=${dueAt} /></span
        ><span>${decidesWords[conflict.isEscalated ? 'person' : decides]}</span
        >${task === undefined && html`<span>${safeWords[safe]}</span>`}<span
          >${owner === undefined ? 'assigned to nobody' : `assigned to ${owner}`}</span
        >
      </div>`
    }
    ${problem && html`<${Failure} problem=${problem} />`}
    <div class="split wide">
      <${ConflictEvidence} conflict=${conflict} />
      ${
        isLooking
          ? html`<div class="panel" aria-busy="true">
              <h2>What is the answer?</h2>
              <p class="soft">Looking at what is there now…</p>
            </div>`
          : html`<${Decide}
              key=${id}
              conflict=${conflict}
              next=${follow(next ?? previous)}
              hasNext=${(next ?? previous) !== undefined}
            />`
      }
      <${Around} conflict=${conflict} />
    </div>
    <footer>
      <${TerminalCommand}
        words=${task === undefined ? ['skein', 'conflicts', 'show', id.slice(0, 8)] : ['skein', 'tasks', 'show', space, task.id]}
      />
    </footer>
    ${isSnoozing.value && html`<${Snooze} conflict=${conflict} close=${() => (isSnoozing.value = false)} />`}
  `
}

/** The same conflict, with what the provider or the systems of its task show now. The order of its answers follows from that. */
function useLook(conflict: Conflict): { readonly conflict: Conflict; readonly isLooking: boolean } {
  const { task, space, state } = conflict
  const isAsked = task !== undefined && state === 'open' && mayI('resolve')
  const { value, problem } = useAnswer(isAsked ? 'lookAtTask' : undefined, { space, task: task?.id ?? '' })
  const question = value?.question
  return {
    conflict: task === undefined || question === undefined ? conflict : { ...conflict, task: { ...task, question } },
    isLooking: isAsked && value === undefined && problem === undefined,
  }
}

interface Neighbours {
  readonly place: string
  readonly previous: Conflict | undefined
  readonly next: Conflict | undefined
}

/** The conflicts before and after this one in the inbox. */
function useNeighbours({ id }: Conflict): Neighbours {
  const waiting = useWaiting()
  const open = waiting ?? []
  const at = open.findIndex((one) => one.id === id)
  const place =
    waiting === undefined ? '' : at < 0 ? 'not waiting for a person' : `${at + 1} of ${count(open.length, 'decision')}`
  return { place, previous: open[at - 1], next: open[at + 1] }
}
