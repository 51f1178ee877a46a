/**
 * The evidence for a decision. Shows either the conflict's sides (its concurrent writes) next to each other, or the
 * escalated task, followed by the surrounding history.
 */
import type { VNode } from 'preact'
import type { BranchEvidence, Conflict, ConflictHistoryItem, Difference } from '@skein/core'
import { attemptRow, currentText, isSameDot } from '@skein/core/views'
import { historyTexts } from '@skein/core/history-text'
import { html } from '../html.ts'
import { useQuery } from '../use-query.ts'
import { Time, ValueBlock, count, valueText } from '../components.ts'
import { to } from '../route.ts'
import { FactTable } from '../render-result-page.ts'

const useHistory = ({ id, space }: Conflict): readonly ConflictHistoryItem[] | undefined =>
  useQuery('conflictHistory', { conflict: id, space }, { after: [{ do: 'watchConflicts' }] }).value?.items

export function ConflictEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const items = useHistory(conflict)
  if (conflict.kind === 'question') return html`<${EscalationEvidence} conflict=${conflict} />`
  return html`<div>
    <${Sides} conflict=${conflict} items=${items ?? []} />
    ${conflict.isTruncated && html`<p class="soft small">Further sides were not retained.</p>`}
    ${conflict.duplicateRisk === 'high' && html`<p class="note"><b>Each side may have had external effects.</b> ${conflict.advice}</p>`}
  </div>`
}

const writtenText = (difference: Difference, { dot }: BranchEvidence): string => {
  const write = difference.branches.find((branch) => isSameDot(branch.dot, dot))
  if (write === undefined) return '–'
  if (write.act === 'delete' || write.act === 'drop') return 'deleted'
  return write.value === undefined ? 'changed' : valueText(write.value)
}

function fieldLabel({ key, path }: Difference, { keys }: Conflict): string {
  const field =
    path === null ? 'value' : Array.isArray(path) ? path.map(valueText).join('.') || 'value' : valueText(path)
  return keys.length > 1 ? `${key} ${field}` : field
}

/** The numbered badge of one side of a conflict. The badge of side 1 is filled, and the others are outlined. */
function Side({ number }: { readonly number: number }): VNode {
  return html`<span class=${`side-badge ${number === 1 ? '' : 'outlined'}`}>${number}</span>`
}

function Sides({
  conflict,
  items,
}: {
  readonly conflict: Conflict
  readonly items: readonly ConflictHistoryItem[]
}): VNode {
  const { branches, differences, passages = [] } = conflict
  const differing = passages.length > 0 ? [] : differences.filter(({ agreed }) => !agreed)
  const equal = differences.filter(({ agreed }) => agreed)
  const row = (name: string, cell: (branch: BranchEvidence) => unknown, isDiffering = false): VNode =>
    html`<tr class=${isDiffering ? 'differs' : ''}>
      <th scope="row">${name}</th>
      ${branches.map((branch) => html`<td>${cell(branch)}</td>`)}
    </tr>`
  return html`<div class="scroll" tabindex="0" role="group" aria-label="Sides">
    <table class="sides">
      <thead>
        <tr>
          <td></td>
          ${branches.map(({ agent }, index) => html`<th scope="col"><${Side} number=${index + 1} /> ${agent}</th>`)}
        </tr>
      </thead>
      <tbody>
        ${passages.map(({ sides }) => row('version', ({ dot }) => sides.find(({ dots }) => dots.some((own) => isSameDot(own, dot)))?.text, true))}
        ${differing.map((difference) => row(fieldLabel(difference, conflict), (branch) => html`<code>${writtenText(difference, branch)}</code>`, true))}
        ${branches.some(({ reason }) => reason !== undefined) && row('reason', ({ reason }) => reason ?? 'not given')}
        ${row('time', ({ at }) => html`<${Time} at=${at} />`)}
        ${row('had seen', (branch) => seenText(branch, conflict, items))}
        ${
          conflict.state === 'open' &&
          differing.some(({ current }) => current.length > 0) &&
          html`<tr class="soft">
            <th scope="row">now</th>
            <td colspan=${branches.length}>${currentText(conflict)}</td>
          </tr>`
        }
        ${
          equal.length > 0 &&
          html`<tr class="soft">
            <th scope="row">in both</th>
            <td colspan=${branches.length}>
              ${equal.map((difference) => `${fieldLabel(difference, conflict)} ${writtenText(difference, branches[0] as BranchEvidence)}`).join(', ')}
            </td>
          </tr>`
        }
      </tbody>
    </table>
  </div>`
}

/**
 * Describes what the writer of one side of a conflict had seen when writing: how many earlier changes, and which of the
 * other sides.
 */
function seenText(branch: BranchEvidence, { branches }: Conflict, items: readonly ConflictHistoryItem[]): string {
  const seen = (item: ConflictHistoryItem): boolean => item.seenBy.some((dot) => isSameDot(dot, branch.dot))
  const seenItems = items.filter(seen)
  const sides = branches.flatMap(({ dot }, index) =>
    seenItems.some((item) => isSameDot(item.dot, dot)) ? [index + 1] : [],
  )
  const others = branches.flatMap(({ dot }, index) =>
    isSameDot(dot, branch.dot) || sides.includes(index + 1) ? [] : [index + 1],
  )
  if (items.length === 0) return 'unknown: the history has been pruned'
  const before = seenItems.length - sides.length
  const phrases = [
    before > 0 ? count(before, 'earlier change') : '',
    sides.length > 0 ? `side ${sides.join(', ')}` : '',
  ]
  const text = phrases.filter((phrase) => phrase !== '').join(' and ')
  if (text === '') return 'no other changes'
  return others.length === 0 ? text : `${text}, not side ${others.join(', ')}`
}

function EscalationEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const { task, space, branches } = conflict
  if (task === undefined) {
    return html`<div>
      <p class="soft">
        The task is no longer escalated. The escalation followed a change by
        ${branches.map(({ agent }) => agent).join(', ')}.
      </p>
    </div>`
  }
  const { observation, duplicateRisk, reason } = task.escalation ?? {}
  // If a question is about a resource, the task's input only repeats the question's text, so do not show the input.
  const hidesInput = reason === 'ask' && observation?.state !== undefined
  return html`<div>
    ${duplicateRisk === 'high' && reason === 'unknown' && html`<p class="note"><b>It may have happened already.</b> A wrong decision would duplicate it.</p>`}
    <dl class="details">
      ${
        observation &&
        html`<dt>now</dt>
          <dd>
            <b>${observation.summary}</b> <span class="faint"><${Time} at=${observation.at} /></span>
          </dd>`
      }
      ${
        observation?.state !== undefined &&
        html`<dt>observed</dt>
          <dd><${ValueBlock} data=${observation.state} /></dd>`
      }
      ${task.links?.map(
        ({ receipt, url }) =>
          html`<dt>receipt</dt>
            <dd><a class="link" href=${url} target="_blank" rel="noreferrer">${receipt}</a></dd>`,
      )}
      <dt>task</dt>
      <dd><a class="link" href=${to(['tasks', space, task.id])}>${task.id}</a> in ${space}</dd>
      ${(hidesInput ? [] : (task.escalation?.inputs ?? [task.input])).map(
        (input, index, all) =>
          html`<dt>input${all.length > 1 && ` ${index + 1}`}</dt>
            <dd><${ValueBlock} data=${input} /></dd>`,
      )}
      ${
        task.context !== undefined &&
        html`<dt>context</dt>
          <dd><${ValueBlock} data=${task.context} /></dd>`
      }
      ${
        task.guarantee !== undefined &&
        html`<dt>guarantee</dt>
          <dd>${task.guarantee}</dd>`
      }
    </dl>
    <div class="secondary"><${FactTable} data=${{ name: 'Attempts', rows: task.attempts.map(attemptRow) }} /></div>
  </div>`
}

const maxItems = 20

/**
 * Shows the changes to the conflict's entries before and after the conflicting writes, and how often similar conflicts
 * occurred.
 */
export function SurroundingHistory({ conflict }: { readonly conflict: Conflict }): VNode | null {
  const items = useHistory(conflict)
  const { keys, space, similar, kind } = conflict
  if (kind === 'question' || items === undefined) return null
  const texts = historyTexts(items)
  const recent = items.map((item, index) => ({ item, text: texts[index] })).slice(-maxItems)
  return html`<section class="secondary">
    <div class="section">
      <h2>Surrounding history</h2>
      <span class="trailing small"><a class="link" href=${to(['data', space, keys[0] ?? ''])}>full history</a></span>
    </div>
    <table class="stack">
      <tbody>
        ${recent.map(
          ({ item, text }) =>
            html`<tr>
              <td class="faint"><${Time} at=${item.at} /></td>
              <td>${item.agent}</td>
              <td class="full">${keys.length > 1 && `${item.key}: `}${text}</td>
              <td class="soft optional">${seenByText(item, conflict)}</td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${similar > 0 && html`<p class="note"><b>${count(similar, 'similar conflict')} ${similar === 1 ? 'was' : 'were'} closed in the preceding day.</b> A decision does not fix their root cause.</p>`}
  </section>`
}

function seenByText({ dot, seenBy, isBranch }: ConflictHistoryItem, { branches }: Conflict): string {
  if (isBranch) return `side ${branches.findIndex((branch) => isSameDot(branch.dot, dot)) + 1}`
  const sides = branches.flatMap((branch, index) =>
    seenBy.some((seenDot) => isSameDot(seenDot, branch.dot)) ? [index + 1] : [],
  )
  if (sides.length === branches.length) return 'seen by all sides'
  return sides.length === 0 ? 'seen by no side' : `seen by side ${sides.join(', ')}`
}
