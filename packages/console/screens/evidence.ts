/**
 * The evidence for a decision. Shows either the conflict's reasons and its sides next to each other, or the escalated
 * task, followed by the surrounding history.
 */
import type { VNode } from 'preact'
import type { Conflict, ConflictHistoryItem, ConflictSide, DisputedValue } from '@skein/core'
import {
  adviceWithoutRefusal,
  discardsText,
  locationName,
  otherEntriesText,
  provenanceText,
  seenText,
  totalsText,
  truncationText,
} from '@skein/core/conflicts'
import { attemptRow, decodeRepair, stripSystemPrefix } from '@skein/core/tasks'
import type { ResourceDetails } from '@skein/worker/reports'
import { historyTexts } from '@skein/core/views'
import { html } from '../html.ts'
import { useQuery } from '../use-query.ts'
import { repairOf } from '../conflict-summary.ts'
import { QueryResult, Time, ValueBlock, count, thead, valueText } from '../components.ts'
import { to } from '../route.ts'
import { FactTable } from '../render-result-page.ts'
import { FieldTable } from './drift-fields.ts'
import { EntryPreviews } from './entry-previews.ts'
import { Passages } from './passages.ts'
import { RangeTimeline } from './range-timeline.ts'
import { StartingPoint } from './starting-point.ts'

function useHistory({ id, space, current }: Conflict): readonly ConflictHistoryItem[] | undefined {
  const after = [{ do: 'watchConflicts' }, ...current.map(({ key }) => ({ do: 'watch', space, key }))]
  return useQuery('conflictHistory', { conflict: id, space }, { after }).value?.items
}

export function ConflictEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const items = useHistory(conflict)
  if (conflict.kind === 'question') return html`<${EscalationEvidence} conflict=${conflict} />`
  const { isTruncated, duplicateRisk, contradictory, isRepeated, policyRefusal, state } = conflict
  const advice = adviceWithoutRefusal(conflict)
  const risk = duplicateRisk === 'high' && html`<b>Each side may have had external effects.</b> `
  return html`<div>
    <${Reasons} conflict=${conflict} />
    <${StartingPoint} conflict=${conflict} />
    <${Premises} conflict=${conflict} />
    ${conflict.passages && html`<${Passages} data=${conflict.passages} />`}
    <${RangeTimeline} sides=${conflict.sides} />
    ${hasColumns(conflict) && html`<${Sides} conflict=${conflict} items=${items ?? []} />`}
    ${isTruncated && html`<p class="soft small">${truncationText(conflict)}</p>`}
    ${policyRefusal && html`<p class="note"><b>No policy has decided this.</b> ${policyRefusal}</p>`}
    ${state === 'open' && html`<p class="note">${risk}${contradictory || isRepeated ? html`<b>${advice}</b>` : advice}</p>`}
  </div>`
}

/** Reports whether the sides are shown as numbered columns. In a text, each passage names its own. */
function hasColumns({ passages, reasons }: Conflict): boolean {
  return passages === undefined || reasons.some(({ kind }) => kind !== 'text')
}

/** Lists the reasons that neither the title nor the sides state. A declared rule often finds the same as a default rule. */
function Reasons({ conflict: { reasons, summary } }: { readonly conflict: Conflict }): VNode | null {
  const others = reasons
    .slice(1)
    .filter(
      ({ kind, description }) =>
        kind !== 'race' && description !== reasons[0]?.description && !summary.includes(description),
    )
  if (others.length === 0) return null
  return html`<ul class="reasons" aria-label="Further reasons">
    ${Array.from(new Set(others.map(({ description }) => description)), (description) => html`<li>Also: ${description}</li>`)}
  </ul>`
}

/** Shows what the author of a stale write read, and what was true by the time of the write. */
function Premises({ conflict: { premises = [] } }: { readonly conflict: Conflict }): VNode | null {
  if (premises.length === 0) return null
  const shown = (value: unknown, fallback: string): VNode =>
    value === undefined ? html`<span class="faint">${fallback}</span>` : html`<code>${valueText(value)}</code>`
  return html`<div class="scroll premises" tabindex="0" role="group" aria-label="Premises">
    <table class="sides">
      ${thead('Based on', 'The author read', 'True by then')}
      <tbody>
        ${premises.map(
          ({ key, path, read, actual, agent, at }) =>
            html`<tr class="differs">
              <th scope="row">${key} ${fieldName(path)}</th>
              <td>${shown(read, 'absent, or no longer in the log')}</td>
              <td>
                ${shown(actual, 'changed')}<span class="author">by ${agent}, <${Time} at=${at} /></span>
              </td>
            </tr>`,
        )}
      </tbody>
    </table>
  </div>`
}

const fieldName = (path: DisputedValue['path']): string => (Array.isArray(path) ? path.map(valueText).join('.') : '')

/** Names the row of a value. Only records and documents have fields: the paths of other types mean nothing to a reader. */
function rowName(value: DisputedValue, { keys, sides }: Conflict): string {
  const { key, type, path } = value
  const name = type === 'record' ? fieldName(path) : type === 'register' ? 'value' : (locationName(value) ?? type)
  // If each entry is a side, its column names it.
  return keys.length > 1 && sides[0]?.key === undefined ? `${key} ${name}` : name
}

function writtenText({ type, value, omittedBytes }: DisputedValue): string {
  if (omittedBytes > 0) return `${count(omittedBytes, 'byte')}, too long to show`
  if (type === 'claim') return 'held'
  if (type === 'counter') return totalsText(value)
  return value === undefined ? 'changed' : valueText(value)
}

type Dot = DisputedValue['dot']

const hasWritten = ({ values, won }: ConflictSide, { origin, seq }: Dot): boolean =>
  [won?.dot, ...values.flatMap(({ dot, original }) => [dot, original?.dot])].some(
    (own) => own?.origin === origin && own.seq === seq,
  )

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
  const { sides, passages = [] } = conflict
  // A text has no preview. Its passages stand in for one.
  const hasPassages = ({ key }: { readonly key: string }): boolean => passages.some((passage) => passage.key === key)
  const current = conflict.current.filter((entry) => !hasPassages(entry))
  const isBetweenEntries = sides[0]?.key !== undefined
  const valuesOf = ({ values }: ConflictSide): readonly DisputedValue[] => values.filter((value) => !hasPassages(value))
  const names = new Set(sides.flatMap(valuesOf).map((value) => rowName(value, conflict)))
  const written = (side: ConflictSide, name: string): unknown => {
    if (side.agent === undefined) return 'deleted'
    const values = valuesOf(side).filter((value) => rowName(value, conflict) === name)
    const texts = new Set(values.map(writtenText))
    const notes = new Set(values.flatMap((value) => provenanceText(value) ?? []))
    return (
      texts.size > 0 &&
      html`<code>${[...texts].join(', ')}</code
        >${Array.from(notes, (note) => html`<span class="author">${note}</span>`)}`
    )
  }
  const reasonOf = (side: ConflictSide): string | undefined =>
    items.findLast(({ dot, reason }) => reason !== undefined && hasWritten(side, dot))?.reason
  const seen = (side: ConflictSide): string | undefined => seenText(side, sides, items)
  const row = (name: string, cell: (side: ConflictSide) => unknown, isDiffering = false): VNode =>
    html`<tr class=${isDiffering ? 'differs' : ''}>
      <th scope="row">${name}</th>
      ${sides.map((side) => html`<td>${cell(side) || '–'}</td>`)}
    </tr>`
  return html`<div class="scroll" tabindex="0" role="group" aria-label="Sides">
    <table class="sides">
      <thead>
        <tr>
          <td></td>
          ${sides.map(({ name, agent }, index) => html`<th scope="col"><${Side} number=${index + 1} /> ${agent === undefined ? 'the deletion' : name}</th>`)}
        </tr>
      </thead>
      <tbody>
        ${isBetweenEntries && row('entry', ({ key = '' }) => html`<a class="link" href=${to(['data', conflict.space, key])}>${key}</a>`)}
        ${(isBetweenEntries ? [...names].sort() : [...names]).map((name) => row(name, (side) => written(side, name), true))}
        ${isBetweenEntries && otherFieldsOf(conflict, names).map((name) => row(name, (side) => fieldOfSide(conflict, side, name)))}
        ${sides.some(otherEntriesText) && row('also wrote', otherEntriesText, true)}
        ${sides.some(({ won }) => won) && row('as a winner', ({ won }) => won?.did)}
        ${sides.some(reasonOf) && row('reason', reasonOf)}
        ${row('time', ({ at }) => at !== undefined && html`<${Time} at=${at} />`)}
        ${sides.some(seen) && row('had seen', seen)}
        ${sides.some(discardsText) && row('keeping it', (side) => side.discards && html`<span class="warn">${discardsText(side)}</span>`)}
        ${
          current.length > 0 &&
          !isBetweenEntries &&
          html`<tr>
            <th scope="row">now</th>
            <td colspan=${sides.length}>
              <${EntryPreviews} data=${current} current=${current} />
            </td>
          </tr>`
        }
      </tbody>
    </table>
  </div>`
}

/** Fields that are shown beside those in dispute, and characters of each. The entry's own page has the rest. */
const maxOtherFields = 12
const maxFieldLength = 300

/** Returns the fields of the entries that are sides, apart from those in dispute. */
function otherFieldsOf({ current }: Conflict, disputed: ReadonlySet<string>): readonly string[] {
  const names = new Set(current.flatMap(({ value }) => Object.keys(value ?? {})))
  return [...names.difference(disputed)].sort().slice(0, maxOtherFields)
}

function fieldOfSide({ current }: Conflict, side: ConflictSide, name: string): VNode | undefined {
  const { value } = current.find(({ key }) => key === side.key) ?? {}
  const [, field] = Object.entries(value ?? {}).find(([other]) => other === name) ?? []
  return field === undefined ? undefined : html`<code>${valueText(field).slice(0, maxFieldLength)}</code>`
}

function EscalationEvidence({ conflict }: { readonly conflict: Conflict }): VNode {
  const { task, space, sides } = conflict
  if (task === undefined) {
    return html`<div>
      <p class="soft">
        The task is no longer escalated. The escalation followed a change by${' '}
        ${sides.map(({ name }) => name).join(', ')}.
      </p>
    </div>`
  }
  if (repairOf(task) !== undefined) return html`<${RepairEvidence} space=${space} task=${task} />`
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

/** Shows the resource whose repair awaits approval, as the drift screen does. */
function RepairEvidence({
  space,
  task,
}: {
  readonly space: string
  readonly task: NonNullable<Conflict['task']>
}): VNode {
  const kind = stripSystemPrefix(task.id.slice(0, task.id.indexOf(':repair/')))
  const details = useQuery('driftResource', { space, kind, resource: decodeRepair(task)?.id ?? '' }, { everyMs: 2_000 })
  return html`<div>
    <dl class="details">
      <dt>task</dt>
      <dd><a class="link" href=${to(['tasks', space, task.id])}>${task.id}</a> in ${space}</dd>
    </dl>
    <div class="secondary">
      <${QueryResult} from=${details}>${(data: ResourceDetails) => html`<${FieldTable} data=${data} />`}<//>
    </div>
  </div>`
}

const maxItems = 20

/**
 * Shows the changes to the conflict's entries before and after the conflicting writes, and how often the same subject
 * was decided before.
 */
export function SurroundingHistory({ conflict }: { readonly conflict: Conflict }): VNode | null {
  const items = useHistory(conflict)
  const { keys, space, repeats, kind } = conflict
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
              <td class="soft optional">${hasColumns(conflict) && seenByText(item, conflict)}</td>
            </tr>`,
        )}
      </tbody>
    </table>
    ${repeats > 0 && html`<p class="note"><b>This was decided ${count(repeats, 'time')} before.</b> A decision does not fix the cause.</p>`}
  </section>`
}

function seenByText({ dot, seenBy, isDisputed }: ConflictHistoryItem, { sides }: Conflict): string {
  const numbers = (has: (side: ConflictSide) => boolean): readonly number[] =>
    sides.flatMap((side, index) => (has(side) ? [index + 1] : []))
  if (isDisputed) return `side ${numbers((side) => hasWritten(side, dot)).join(', ')}`
  const seeing = numbers(({ name }) => seenBy.includes(name))
  if (seeing.length === sides.length) return 'seen by all sides'
  return seeing.length === 0 ? '' : `seen by side ${seeing.join(', ')}`
}
