/** The evidence for a decision: the sides next to each other, or the escalated task, and the surrounding history. */
import type { VNode } from 'preact'
import type { BranchEvidence, Conflict, Difference } from '../../../src/conflicts/decide/evidence.ts'
import { currentText, isSameDot } from '../../../src/conflicts/words.ts'
import type { ConflictHistoryItem } from '../../../src/node/conflicts/node-conflicts.ts'
import { historyTexts } from '../../../src/crdt/handles/history-text.ts'
import { attemptRow } from '../../../src/service/words/tasks.ts'
import { html } from '../html.ts'
import { useQuery } from '../loaded.ts'
import { Time, ValueBlock, count, valueText } from '../parts.ts'
import { to } from '../route.ts'
import { FactTable } from '../told.ts'

const useHistory = ({ id, space }: Conflict): readonly ConflictHistoryItem[] | undefined =>
  useQuery('conflictHistory', { conflict: id, space }, { after: [{ do: 'watchConflicts' }] }).value?.items

export function ConflictEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const items = useHistory(conflict)
  if (conflict.kind === 'question') return html`<${EscalationEvidence} conflict=${conflict} />`
  return html`<div>
    <${Sides} conflict=${conflict} items=${items ?? []} />
    ${conflict.more && html`<p class="soft small">There were more sides than are kept.</p>`}
    ${conflict.duplicateRisk === 'high' && html`<p class="says"><b>Each side may have acted outside.</b> ${conflict.advice}</p>`}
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

/** The numbered badge of a side. The first is filled, the others are outlined. */
function Side({ number }: { readonly number: number }): VNode {
  return html`<span class=${`no ${number === 1 ? '' : 'two'}`}>${number}</span>`
}

function Sides({
  conflict,
  items,
}: {
  readonly conflict: Conflict
  readonly items: readonly ConflictHistoryItem[]
}): VNode {
  const { branches, differences } = conflict
  const differing = differences.filter(({ agreed }) => !agreed)
  const equal = differences.filter(({ agreed }) => agreed)
  const row = (name: string, cell: (branch: BranchEvidence) => unknown, isDiffering = false): VNode =>
    html`<tr class=${isDiffering ? 'apart' : ''}>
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
        ${differing.map((difference) => row(fieldLabel(difference, conflict), (branch) => html`<code>${writtenText(difference, branch)}</code>`, true))}
        ${branches.some(({ reason }) => reason !== undefined) && row('why', ({ reason }) => reason ?? 'not said')}
        ${row('when', ({ at }) => html`<${Time} at=${at} />`)}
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

/** Describes which earlier changes and other sides a writer had seen. */
function seenText(branch: BranchEvidence, { branches }: Conflict, items: readonly ConflictHistoryItem[]): string {
  const seen = (item: ConflictHistoryItem): boolean => item.seenBy.some((dot) => isSameDot(dot, branch.dot))
  const seenItems = items.filter(seen)
  const sides = branches.flatMap(({ dot }, index) =>
    seenItems.some((item) => isSameDot(item.dot, dot)) ? [index + 1] : [],
  )
  const others = branches.flatMap(({ dot }, index) =>
    isSameDot(dot, branch.dot) || sides.includes(index + 1) ? [] : [index + 1],
  )
  if (items.length === 0) return 'unknown: the history has left the log'
  const before = seenItems.length - sides.length
  const phrases = [
    before > 0 ? count(before, 'earlier change') : '',
    sides.length > 0 ? `side ${sides.join(', ')}` : '',
  ]
  const text = phrases.filter((phrase) => phrase !== '').join(' and ')
  if (text === '') return 'nothing of the others'
  return others.length === 0 ? text : `${text}, not side ${others.join(', ')}`
}

function EscalationEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const { task, space, branches } = conflict
  if (task === undefined) {
    return html`<div>
      <p class="soft">
        The task does not ask any more. It was raised after a change of
        ${branches.map(({ agent }) => agent).join(', ')}.
      </p>
    </div>`
  }
  const { look, duplicateRisk, why } = task.question ?? {}
  // The input of an escalation about a resource only repeats its text, so it is omitted.
  const hidesInput = why === 'ask' && look?.shows !== undefined
  return html`<div>
    ${duplicateRisk === 'high' && why === 'unknown' && html`<p class="says"><b>It may have happened already.</b> A wrong answer does it twice.</p>`}
    <dl class="facts2">
      ${
        look &&
        html`<dt>now</dt>
          <dd>
            <b>${look.says}</b> <span class="faint"><${Time} at=${look.at} /></span>
          </dd>`
      }
      ${
        look?.shows !== undefined &&
        html`<dt>shown there</dt>
          <dd><${ValueBlock} of=${look.shows} /></dd>`
      }
      ${task.links?.map(
        ({ receipt, url }) =>
          html`<dt>receipt</dt>
            <dd><a class="link" href=${url} target="_blank" rel="noreferrer">${receipt}</a></dd>`,
      )}
      <dt>task</dt>
      <dd><a class="link" href=${to(['work', space, task.id])}>${task.id}</a> in ${space}</dd>
      ${(hidesInput ? [] : (task.question?.inputs ?? [task.input])).map(
        (input, index, all) =>
          html`<dt>input${all.length > 1 && ` ${index + 1}`}</dt>
            <dd><${ValueBlock} of=${input} /></dd>`,
      )}
      ${
        task.promise !== undefined &&
        html`<dt>promise</dt>
          <dd>${task.promise}</dd>`
      }
    </dl>
    <div class="after"><${FactTable} of=${{ name: 'Attempts', rows: task.attempts.map(attemptRow) }} /></div>
  </div>`
}

const maxItems = 20

/** Shows the changes to the conflict's entries before and after its sides, and how often similar conflicts occurred. */
export function SurroundingHistory({ conflict }: { readonly conflict: Conflict }): VNode | null {
  const items = useHistory(conflict)
  const { keys, space, alike, kind } = conflict
  if (kind === 'question' || items === undefined) return null
  const texts = historyTexts(items)
  const recent = items.map((item, index) => ({ item, text: texts[index] })).slice(-maxItems)
  return html`<section class="after">
    <div class="section">
      <h2>What happened around it</h2>
      <span class="far small"><a class="link" href=${to(['data', space, keys[0] ?? ''])}>whole history</a></span>
    </div>
    <table class="stack">
      <tbody>
        ${recent.map(
          ({ item, text }) =>
            html`<tr>
              <td class="faint"><${Time} at=${item.at} /></td>
              <td>${item.agent}</td>
              <td class="full">${keys.length > 1 && `${item.key}: `}${text}</td>
              <td class="soft lo">${knownTo(item, conflict)}</td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${alike > 0 && html`<p class="says"><b>${count(alike, 'conflict')} like this ${alike === 1 ? 'was' : 'were'} settled in the day before.</b> A decision does not repair what causes them.</p>`}
  </section>`
}

function knownTo({ dot, seenBy, isBranch }: ConflictHistoryItem, { branches }: Conflict): string {
  if (isBranch) return `side ${branches.findIndex((branch) => isSameDot(branch.dot, dot)) + 1}`
  const sides = branches.flatMap((branch, index) =>
    seenBy.some((seenDot) => isSameDot(seenDot, branch.dot)) ? [index + 1] : [],
  )
  if (sides.length === branches.length) return 'known to all sides'
  return sides.length === 0 ? 'known to no side' : `known to side ${sides.join(', ')}`
}
