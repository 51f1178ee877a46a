/** The details of an external resource: its desired state, the last synced baseline, and what each adapter observes. */
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Difference } from '@skein/core/tasks'
import type { ResourceDetails, ResourceReport } from '@skein/worker/reports'
import { randomId } from '@skein/core/primitives'
import { Confirm } from '../confirm-footer.ts'
import { Dialog } from '../dialog.ts'
import { html } from '../html.ts'
import { useQuery } from '../use-query.ts'
import { isUserPermitted } from '../user-name.ts'
import { QueryResult, Time } from '../components.ts'
import { FieldTable } from './drift-fields.ts'

const everyMs = 5_000

export function ResourceScreen({
  space,
  resource,
}: {
  readonly space: string
  readonly resource: ResourceReport
}): VNode {
  const { kind, id, differences } = resource
  const [repairing, setRepairing] = useState<Difference>()
  const details = useQuery('driftResource', { space, kind, resource: id }, { everyMs })
  return html`${
      differences.length > 1 &&
      html`<ul class="small differences">
        ${differences.map(({ reason, class: name }) => html`<li><b class="strong">${name}</b>: ${reason}</li>`)}
      </ul>`
    }
    ${
      isUserPermitted('approve') &&
      isUserPermitted('write') &&
      differences
        .filter((difference) => mayBeRepaired(resource, difference))
        .map(
          (difference) =>
            html`<p class="footnote">
              <button type="button" class="btn" onClick=${() => setRepairing(difference)}>
                Repair: ${repairText(difference)}
              </button>
            </p>`,
        )
    }
    ${repairing && html`<${RepairDialog} space=${space} resource=${resource} difference=${repairing} close=${() => setRepairing(undefined)} />`}
    <${QueryResult} from=${details}>
      ${(resource: ResourceDetails) =>
        html`<${FieldTable} data=${resource} />
          <p class="small soft">
            ${resource.next.map(({ atMs, action }) => html`Next, at <${Time} at=${atMs} />: ${action}.${' '}`)}
          </p>`}
    <//>`
}

/**
 * Reports whether to offer a manual repair. That is the case if the reconciler knows a repair for this drift but
 * skipped or postponed it, and the drift has not been escalated. The reconciler still decides whether to run the repair.
 */
function mayBeRepaired(resource: ResourceReport, difference: Difference): boolean {
  const { plannedAction, escalation, triage } = difference
  const isSkipped = skipReasonOf(resource, difference) !== undefined
  return isSkipped && plannedAction !== undefined && escalation === undefined && triage === 'drift'
}

function skipReasonOf({ tasks, id, repairs }: ResourceReport, difference: Difference): string | undefined {
  const prefix = `${tasks}:repair/${id}/${difference.class}/${difference.adapter}/`
  return difference.skipReason ?? repairs.find((repair) => repair.id.startsWith(prefix))?.postponed
}

const repairText = ({ plannedAction, adapter }: Difference): string =>
  `${plannedAction} ${adapter === 'want' ? 'the desired state' : `it in ${adapter}`}`

interface RepairProps {
  readonly space: string
  readonly resource: ResourceReport
  readonly difference: Difference
  readonly close: () => void
}

/**
 * A dialog that requests a manual repair in three steps. It adds a task that asks for approval, approves that task as
 * the user, and adds an observation task that cites the approval. The task records therefore show who asked for the
 * repair.
 */
function RepairDialog({ space, resource, difference, close }: RepairProps): VNode {
  const { kind, tasks, id } = resource
  // Capture the request id once, so that retries cause only one repair. Capture the difference too, so that the repair
  // applies to the difference that the user saw.
  const [{ request, displayed, skipReason }] = useState({
    request: randomId(),
    displayed: difference,
    skipReason: skipReasonOf(resource, difference),
  })
  const { class: name, adapter, since, reason } = displayed
  const task = `${kind}:mend/${request}`
  const ask = { question: `May ${kind} ${id} be repaired? ${reason}`, options: ['repair', 'leave'] }
  return html`<${Dialog} title=${`Repair ${id}`} close=${close}>
    <p>${reason}. Automatic repair was skipped: ${skipReason}.</p>
    <p class="note">
      The reconciler observes the resource again and, if the drift persists, runs this repair once:${' '}
      ${repairText(displayed)}. Other resources are unaffected.
    </p>
    <${Confirm}
      submitLabel="Repair this resource"
      first=${[
        ['addTask', { space, task, input: { id, class: name, adapter, since }, ask }],
        ['decideTask', { space, task, choice: 'repair' }],
      ]}
      operation="addTask"
      args=${{ space, task: `${tasks}:look/${request}`, input: { request, id, approved: task } }}
      done=${close}
    />
  <//>`
}
