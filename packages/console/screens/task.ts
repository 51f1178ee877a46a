/** The screen of one task: why it is in its state, its attempts, and the available decisions. */
import type { VNode } from 'preact'
import { taskPage, type TaskResponse } from '../../../src/service/words/tasks.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { QueryResult } from '../parts.ts'
import { go, to } from '../route.ts'
import { useRowKeys } from '../rows.ts'
import { PageView } from '../told.ts'
import { Choices, type PossibleChange } from './choices.ts'

export function TaskScreen({ space, id }: { readonly space: string; readonly id: string }): VNode {
  const task = useQuery('task', { space, task: id }, { after: [{ do: 'watch', space, prefix: 'task/' }] })
  useRowKeys()
  useKeys({ Escape: { says: 'back to all tasks', press: () => go(to(['work'])) } })
  return html`<nav class="crumb" aria-label="Path">
      <a href=${to(['work'])}>Work</a> <span class="faint">/</span> <a href=${to(['work'], { space })}>${space}</a>
      <span class="faint">/</span> ${id}
    </nav>
    <${QueryResult} from=${task}>
      ${(view: TaskResponse) =>
        html`<${PageView}
          of=${taskPage(space, view)}
          command=${['skein', 'tasks', 'show', space, id]}
          aside=${html`<${Next} of=${view} space=${space} />`}
        />`}
    <//>`
}

type Decision = 'retry' | 'drop' | 'undo'

const decisionTexts: Readonly<Record<Decision, readonly [says: string, effect: string]>> = {
  retry: ['Try it again', 'The next worker can take the task.'],
  drop: ['Drop it', 'Nobody works on the task again.'],
  undo: ['Take it back', 'Its finished steps are taken back, the last one first.'],
}

/** Returns the decisions available for a task that is not escalated. */
function decisionsFor({ state, steps = [] }: TaskResponse): readonly Decision[] {
  if (state === 'done') return steps.length > 0 ? ['undo'] : []
  if (state === 'dropped') return ['retry']
  return state === 'running' ? ['drop'] : ['retry', 'drop']
}

function Next({ of: task, space }: { readonly of: TaskResponse; readonly space: string }): VNode | null {
  const { id, question, steps = [] } = task
  const conflict = question?.conflict
  useKeys(
    conflict === undefined ? {} : { Enter: { says: 'decide', press: () => go(to(['conflict', conflict], { space })) } },
  )
  if (conflict !== undefined) {
    return html`<div class="panel">
      <h2>It needs a decision</h2>
      <div class="acts">
        <a class="btn main" href=${to(['conflict', conflict], { space })}>Look at the options <kbd>↵</kbd></a>
      </div>
    </div>`
  }
  const possible = question === undefined && isUserPermitted('resolve') ? decisionsFor(task) : []
  if (possible.length === 0) return null
  const aftermath = steps.length > 0 ? decisionTexts.undo[1] : 'Its effects outside stay.'
  const changes = possible.map((answer): PossibleChange => {
    const [says, effect] = decisionTexts[answer]
    const more = answer === 'drop' ? `${effect} ${aftermath}` : effect
    return { says, more, what: 'answerTask', args: { space, task: id, answer } }
  })
  return html`<${Choices} of=${changes} />`
}
