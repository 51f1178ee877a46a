/** The details of an external resource: its desired state, the last synced baseline, and what each adapter observes. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Difference } from '../../../src/tasks/drift/difference.ts'
import type { ResourceReport } from '../../world/report.ts'
import type { ResourceDetails } from '../../world/thing.ts'
import { randomId } from '../../../src/base/waiting/random-id.ts'
import { Confirm } from '../confirm.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { QueryResult, Time } from '../parts.ts'
import { FieldTable } from './fields.ts'

const everyMs = 5_000

export function ResourceScreen({ space, thing }: { readonly space: string; readonly thing: ResourceReport }): VNode {
  const { kind, id, differences } = thing
  const [repairing, setRepairing] = useState<Difference>()
  const details = useQuery('driftThing', { space, kind, thing: id }, { everyMs })
  return html`${
      differences.length > 1 &&
      html`<ul class="small differences">
        ${differences.map(({ why, class: name }) => html`<li><b class="strong">${name}</b>: ${why}</li>`)}
      </ul>`
    }
    ${
      isUserPermitted('resolve') &&
      isUserPermitted('write') &&
      differences.filter(mayBeRepaired).map(
        (difference) =>
          html`<p>
            <button type="button" class="btn" onClick=${() => setRepairing(difference)}>
              Repair this one: ${difference.would}
              ${difference.system === 'want' ? 'the record' : `it in ${difference.system}`}
            </button>
          </p>`,
      )
    }
    ${repairing && html`<${RepairDialog} space=${space} thing=${thing} difference=${repairing} close=${() => setRepairing(undefined)} />`}
    <${QueryResult} from=${details}>
      ${(resource: ResourceDetails) =>
        html`<${FieldTable} of=${resource} />
          <p class="small soft">
            ${resource.next.map(({ atMs, does }) => html`Next, at <${Time} at=${atMs} />: ${does}.${' '}`)}
          </p>`}
    <//>`
}

/**
 * Reports whether to offer a manual repair: no sweep repairs this drift, and it has not been escalated. The reconciler
 * makes the final decision.
 */
const mayBeRepaired = ({ leftAlone, would, question, triage }: Difference): boolean =>
  leftAlone !== undefined && would !== undefined && question === undefined && triage === 'drift'

interface RepairProps {
  readonly space: string
  readonly thing: ResourceReport
  readonly difference: Difference
  readonly close: () => void
}

/**
 * Requests a manual repair in three steps: an approval task, its decision, and an observation that cites it. The record
 * therefore shows who asked for the repair.
 */
function RepairDialog({ space, thing: { kind, tasks, id }, difference, close }: RepairProps): VNode {
  // Capture the request id, so that retries cause only one repair, and the difference, so that it is the one that was
  // displayed.
  const [{ request, one }] = useState({ request: randomId(), one: difference })
  const { class: name, system, since, would, why, leftAlone } = one
  const task = `${kind}:mend/${request}`
  const ask = { question: `May ${kind} ${id} be repaired? ${why}`, options: ['repair', 'leave'] }
  return html`<${Dialog} title=${`Repair ${id}`} close=${close}>
    <p>${why}. It was left alone, because ${leftAlone}.</p>
    <p class="says">
      The reconciler looks at it again, and does this once if it is still so: ${would}
      ${system === 'want' ? 'the record' : `it in ${system}`}. Other things are not touched.
    </p>
    <${Confirm}
      does="Repair this one"
      first=${[
        ['addTask', { space, task, input: { id, class: name, system, since }, ask }],
        ['answerTask', { space, task, answer: 'repair' }],
      ]}
      what="addTask"
      args=${{ space, task: `${tasks}:look/${request}`, input: { request, id, approved: task } }}
      done=${close}
    />
  <//>`
}
