/** The screen of one task: why it is in its state, its attempts, and the available decisions. */
import { taskPrefix } from '@skein/core/primitives'
import type { VNode } from 'preact'
import { taskPage, type TaskResponse } from '@skein/core/tasks'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { useQuery } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { QueryResult } from '../components.ts'
import { go, to } from '../route.ts'
import { useRowKeys } from '../pagination.ts'
import { PageView } from '../render-result-page.ts'
import { ActionPanel, type OperatorAction } from './action-panel.ts'

export function TaskScreen({ space, id }: { readonly space: string; readonly id: string }): VNode {
  const task = useQuery('task', { space, task: id }, { after: [{ do: 'watch', space, prefix: taskPrefix }] })
  useRowKeys()
  useKeys({ Escape: { label: 'back to all tasks', press: () => go(to(['tasks'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['tasks'])}>Tasks</a> <span class="faint">/</span> <a href=${to(['tasks'], { space })}>${space}</a>
      <span class="faint">/</span> ${id}
    </nav>
    <${QueryResult} from=${task}>
      ${(view: TaskResponse) =>
        html`<${PageView}
          data=${taskPage(space, view)}
          command=${['skein', 'tasks', 'show', space, id]}
          aside=${html`<${Next} data=${view} space=${space} />`}
        />`}
    <//>`
}

type Decision = 'retry' | 'drop' | 'undo'

const decisionTexts: Readonly<Record<Decision, readonly [label: string, effect: string]>> = {
  retry: ['Retry', 'The task becomes available to workers again.'],
  drop: ['Cancel', 'The task will not run again.'],
  undo: ['Compensate', 'Its completed steps are compensated in reverse order.'],
}

/** Returns the decisions available for a task that is not escalated. */
function decisionsFor({ state, steps = [] }: TaskResponse): readonly Decision[] {
  if (state === 'done') return steps.length > 0 ? ['undo'] : []
  if (state === 'cancelled') return ['retry']
  return state === 'running' ? ['drop'] : ['retry', 'drop']
}

function Next({ data: task, space }: { readonly data: TaskResponse; readonly space: string }): VNode | null {
  const { id, escalation: question, steps = [] } = task
  const conflict = question?.conflict
  useKeys(
    conflict === undefined
      ? {}
      : { Enter: { label: 'decide', press: () => go(to(['conflict', conflict], { space })) } },
  )
  if (conflict !== undefined) {
    return html`<div class="panel">
      <h2>Awaiting a decision</h2>
      <div class="actions">
        <a class="btn main" href=${to(['conflict', conflict], { space })}>Review the options <kbd>↵</kbd></a>
      </div>
    </div>`
  }
  const possible = question === undefined && isUserPermitted('approve') ? decisionsFor(task) : []
  if (possible.length === 0) return null
  const aftermath = steps.length > 0 ? decisionTexts.undo[1] : 'Its external effects remain.'
  const changes = possible.map((choice): OperatorAction => {
    const [label, effect] = decisionTexts[choice]
    const description = choice === 'drop' ? `${effect} ${aftermath}` : effect
    return { label, description, operation: 'decideTask', args: { space, task: id, choice } }
  })
  return html`<${ActionPanel} data=${changes} />`
}
