/**
 * Decides a group of similar conflicts at once, with one reason. The node decides a group of entries, whatever its size.
 * Escalated tasks are answered one by one, each at the revision that was displayed.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useRef, useState } from 'preact/hooks'
import type { BulkChoice, BulkResult, Conflict } from '@skein/core'
import { sentence } from '@skein/core/base'
import { choiceText, combinableFields, lossWarnings, otherEntriesText } from '@skein/core/conflicts'
import type { ConflictGroup } from '@skein/core/conflicts/node'
import { agentArgument, isUserPermitted, withUserName } from '../user-name.ts'
import { detailOf, groupTitleOf, repairOf, titleOf, useConflicts, useOpenConflicts } from '../conflict-summary.ts'
import { Confirm } from '../confirm-footer.ts'
import { TextField, Consequences, RadioOptions, type RadioOption } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { connection, write, type Problem } from '../connection.ts'
import { QueryResult, Heading, Failure, StateLabel, count } from '../components.ts'
import { go, route, to } from '../route.ts'
import { CombineFields, combineOption } from './combine-fields.ts'
import { useOptions, type DecisionOption } from './decision-form.ts'
import { GroupValues, usePreviews } from './group-values.ts'

export function BulkResolveScreen(): VNode {
  const { path, query } = route.value
  const filter = { space: query['space'] ?? '', group: path[0] ?? '' }
  const members = useConflicts(filter)
  const open = useOpenConflicts()
  const group = open.value?.groups.find((each) => each.space === filter.space && each.group === filter.group)
  // The first tasks to load stay on the page. Later responses only show which of them have ended.
  const [openedAtMs] = useState(Date.now)
  const isFresh = (members.atMs ?? 0) >= openedAtMs
  const tasks = useRef<readonly Conflict[]>(undefined)
  if (isFresh && members.value?.[0]?.task !== undefined) tasks.current ??= members.value
  useKeys({ Escape: { label: 'back to the list', press: () => go(to(['conflicts'])) } })
  return html`<nav class="crumb" aria-label="Path"><a href=${to(['conflicts'])}>Conflicts</a></nav>
    <${QueryResult} from=${isFresh && open.value ? members : { problem: members.problem ?? open.problem }}>
      ${(conflicts: readonly Conflict[]) =>
        tasks.current === undefined
          ? html`<${DecideEntries} filter=${filter} group=${group} conflicts=${conflicts} />`
          : html`<${DecideTasks} shown=${tasks.current} first=${mostCommonOf(tasks.current)} conflicts=${conflicts} />`}
    <//>`
}

const groupOptions = {
  combine: combineOption,
  'keep-once': { key: 'p', label: 'Keep identical edits once' },
  'keep-last': { key: 'n', label: 'Keep the newest side' },
  'keep-first': { key: 'o', label: 'Keep the oldest side' },
  'keep-both': { key: 'b', label: 'Accept them as they are', description: 'Nothing is changed or undone' },
  dismiss: { key: 'x', label: 'Not conflicts', description: 'Requires a reason' },
} as const

/** Offers the sides that all listed conflicts have, and the choices that the node found to apply. */
function optionsOf(
  { choices }: ConflictGroup,
  conflicts: readonly Conflict[],
): (RadioOption & { choice: BulkChoice })[] {
  // A pick would close a race between transactions, and leave their other entries wrong.
  const pickable = conflicts.map(({ sides }) =>
    sides.some(otherEntriesText) ? [] : sides.flatMap(({ name, canPick }) => (canPick ? name : [])),
  )
  const shared = (pickable[0] ?? []).filter((name) => pickable.every((names) => names.includes(name)))
  const picks = shared
    .sort()
    .slice(0, 9)
    .map((side, index) => {
      const choice = { kind: 'pick', side } as const
      return { key: `${index + 1}`, label: sentence(choiceText(choice)).slice(0, -1), choice }
    })
  const optionOf = (kind: keyof typeof groupOptions) => ({ ...groupOptions[kind], choice: { kind } })
  if (conflicts.every(isPastClaim)) return [optionOf('keep-both'), optionOf('dismiss')]
  // The node has judged only its examples.
  const canCombine = combinableFields(conflicts).length > 0 && isUserPermitted('write')
  const others = choices.filter((kind) => kind !== 'combine')
  return [...(canCombine ? [optionOf('combine')] : []), ...picks, ...others.map(optionOf)]
}

/** Reports whether a conflict is only about a claim that no pick would hand to another holder. */
function isPastClaim({ reasons, sides, current }: Conflict): boolean {
  const isUnchanged = sides.every(({ result = current }) => JSON.stringify(result) === JSON.stringify(current))
  return isUnchanged && reasons.every(({ kind }) => kind === 'claim')
}

/** Returns advice that holds for the whole group. That of one member may name its own writers and values. */
function groupAdvice(conflicts: readonly Conflict[]): string {
  const refusal = conflicts.find(({ policyRefusal }) => policyRefusal !== undefined)?.policyRefusal
  if (refusal !== undefined) return refusal
  if (combinableFields(conflicts).length > 0)
    return 'Several sides changed the same numbers. Combine the counts and amounts: any other choice loses updates.'
  const [advice, another] = new Set(conflicts.map((conflict) => conflict.advice))
  return advice !== undefined && another === undefined ? advice : 'Select a decision to see what it would do to each.'
}

function DecideEntries({
  filter,
  group,
  conflicts,
}: {
  readonly filter: Pick<Conflict, 'space' | 'group'>
  readonly group: ConflictGroup | undefined
  readonly conflicts: readonly Conflict[]
}): VNode {
  // The key of a pick would not do, because a new conflict may change the shared sides.
  const [label, setLabel] = useState<string>()
  const [result, setResult] = useState<BulkResult>()
  const options = group === undefined ? [] : optionsOf(group, conflicts)
  const option = options.find((candidate) => candidate.label === label)
  const [fields, setFields] = useState<readonly string[]>([])
  const isCombining = option?.choice.kind === 'combine'
  const combination = fields.length > 0 ? ({ kind: 'combine', fields } as const) : undefined
  const choice = isCombining ? combination : option?.choice
  const previews = usePreviews(filter, choice)
  /** Keeps the table filled while the preview of another choice is loading. */
  const lastPreviews = useRef(previews.value)
  lastPreviews.current = previews.value ?? lastPreviews.current
  // Nothing can be decided before its effects are shown.
  const isPreviewed = choice !== undefined && previews.value !== undefined
  const choose = (key: string): void => setLabel(options.find((candidate) => candidate.key === key)?.label)
  useKeys(Object.fromEntries(options.map((each) => [each.key, { label: each.label, press: () => choose(each.key) }])))
  const outcome =
    result &&
    html`<span role="status"
      >Decided ${count(result.resolved, 'conflict')}${result.remaining > 0 && `; ${result.remaining} still open`}.</span
    >`
  // A conflict that is decided in part may move to another group.
  const reason = result?.problems[0]?.message
  if (group === undefined)
    return html`<${Heading}
        title=${reason ? 'The rest needs another decision' : 'No conflict of this group is open'}
        subtitle=${html`${outcome} ${reason && sentence(reason)}`}
      />
      <a class="btn" href=${to(['conflicts'])}>Back to the list <kbd>esc</kbd></a>`
  const done = (response: BulkResult): void => {
    setResult(response)
    setLabel(undefined)
    setFields([])
  }
  const { value: previewed = [] } = previews
  const leftOpen = previewed.filter(({ staysOpen }) => staysOpen !== undefined).length
  const unseen = group.count - previewed.length
  const effects = [
    ...lossWarnings(previewed).map((warning) => ['warn', warning]),
    leftOpen > 0
      ? ['warn', `${count(leftOpen, 'conflict stays', 'conflicts stay')} open.`]
      : ['ok', 'All are decided, also assigned and snoozed ones.'],
    ...(unseen > 0 ? [['warn', `This preview lacks ${count(unseen, 'conflict')}. The CLI's dry run covers all.`]] : []),
    ...(conflicts.some(({ duplicateRisk }) => duplicateRisk === 'high')
      ? [['warn', 'External effects are not undone.']]
      : []),
  ]
  return html`<${Heading} title=${groupTitleOf(group)} subtitle=${outcome ?? groupAdvice(conflicts)} />
    <div class="split group">
      <div>
        ${previews.problem && html`<${Failure} problem=${previews.problem} />`}
        <${GroupValues}
          conflicts=${conflicts}
          previews=${lastPreviews.current ?? []}
          hasChoice=${isPreviewed}
          problems=${result?.problems ?? []}
        />
        ${group.count > conflicts.length && html`<p class="more">And ${group.count - conflicts.length} more.</p>`}
      </div>
      ${
        isUserPermitted('resolve') &&
        html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
          <h2>Decide all at once</h2>
          <${RadioOptions} legend="Decision" data=${options} chosen=${option?.key} choose=${choose} />
          ${isCombining && html`<${CombineFields} conflicts=${conflicts} chosen=${fields} choose=${setFields} />`}
          ${isPreviewed && html`<${Consequences} data=${effects} />`}
          <${Confirm}
            submitLabel=${`Decide ${count(group.count, 'conflict')}`}
            isReady=${isPreviewed}
            operation="resolveAll"
            args=${{ ...filter, choice }}
            done=${done}
          />
        </form>`
      }
    </div>`
}

/** The error of the task's last failed attempt. */
const errorOf = ({ task }: Conflict): string => task?.attempts.findLast(({ error }) => error !== undefined)?.error ?? ''
const choicesOf = ({ task }: Conflict): string =>
  JSON.stringify(task?.escalation?.choices.map(({ choice }) => choice) ?? [])
const variantOf = (conflict: Conflict): string =>
  `${errorOf(conflict)}\n${choicesOf(conflict)}\n${repairOf(conflict.task)?.alike}`

/** Groups the conflicts by their error, repair and possible decisions, and returns one conflict of the largest group. */
function mostCommonOf(conflicts: readonly Conflict[]): Conflict {
  const groups = [...Map.groupBy(conflicts, variantOf).values()]
  return groups.toSorted((a, b) => b.length - a.length)[0]?.[0] as Conflict
}

type Outcome = 'sending' | 'decided' | 'open' | 'ended' | Problem

interface DecideProps {
  readonly shown: readonly Conflict[]
  readonly first: Conflict
  readonly conflicts: readonly Conflict[]
}

function DecideTasks({ shown, first, conflicts }: DecideProps): VNode {
  const isTypical = (conflict: Conflict): boolean => variantOf(conflict) === variantOf(first)
  const rows = [...shown.filter((conflict) => !isTypical(conflict)), ...shown.filter(isTypical)]
  const [chosen, setChosen] = useState<readonly string[]>(() => shown.filter(isTypical).map(({ id }) => id))
  const [key, setKey] = useState('')
  const [reason, setReason] = useState('')
  const outcomes = useSignal<Readonly<Record<string, Outcome>>>({})
  // A group cannot share typed input, such as a receipt.
  const options = useOptions(first).filter(({ field }) => field === undefined)
  const option = options.find((candidate) => candidate.key === key)
  const isBusy = Object.values(outcomes.value).includes('sending')
  const statusOf = ({ id }: Conflict): Outcome | undefined =>
    outcomes.value[id] ?? (conflicts.some((conflict) => conflict.id === id) ? undefined : 'ended')
  const targets = rows.filter((conflict) => chosen.includes(conflict.id) && statusOf(conflict) === undefined)
  const trimmedReason = reason.trim()
  const canSend =
    option !== undefined && trimmedReason !== '' && targets.length > 0 && !isBusy && connection.value.kind === 'live'
  const decide = async ({ choice }: DecisionOption): Promise<void> => {
    for (const { id, space, revision } of targets) {
      const setOutcome = (outcome: Outcome): void => void (outcomes.value = { ...outcomes.value, [id]: outcome })
      setOutcome('sending')
      const args = { conflict: id, space, revision, choice, reason: trimmedReason, ...agentArgument() }
      await write('resolve', args).then(
        ({ result }) => setOutcome(result === 'open' ? 'open' : 'decided'),
        (problem: Problem) => setOutcome(problem),
      )
    }
  }
  const send = (): void => {
    if (canSend) withUserName(() => void decide(option))
    else if (option !== undefined && trimmedReason === '') document.querySelector<HTMLElement>('#reason')?.focus()
  }
  useKeys({
    ...Object.fromEntries(
      options.map((candidate) => [candidate.key, { label: candidate.label, press: () => setKey(candidate.key) }]),
    ),
    'Ctrl+Enter': { label: 'decide all selected', press: send },
  })
  const toggle = (id: string) => (): void =>
    setChosen(chosen.includes(id) ? chosen.filter((chosenId) => chosenId !== id) : [...chosen, id])
  const atypicalCount = rows.length - shown.filter(isTypical).length
  return html`<${Heading}
      title=${count(shown.length, 'similar conflict')}
      subtitle=${atypicalCount === 0 ? errorOf(first) : `${count(atypicalCount, 'of them has', 'of them have')} a different error or question, and ${atypicalCount === 1 ? 'is' : 'are'} not selected.`}
    />
    <div class="split wide">
      <ul class="conflict-list">
        ${rows.map(
          (conflict) =>
            html`<li class="row" key=${conflict.id}>
              <input
                type="checkbox"
                aria-label=${titleOf(conflict)}
                checked=${chosen.includes(conflict.id)}
                disabled=${statusOf(conflict) !== undefined}
                onChange=${toggle(conflict.id)}
              />
              <a class="title" href=${to(['conflict', conflict.id], { space: conflict.space })}>${titleOf(conflict)}</a>
              <span class="due"><${OutcomeLabel} data=${statusOf(conflict)} /></span>
              <p>${errorOf(conflict) || detailOf(conflict)}</p>
            </li>`,
        )}
      </ul>
      ${
        isUserPermitted('approve') &&
        html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
          <h2>Decide all selected</h2>
          <${RadioOptions} legend="Decision" data=${options} chosen=${key} choose=${setKey} />
          ${option && html`<${Consequences} title=${`Consequences, for ${count(targets.length, 'conflict')}`} data=${option.effects} />`}
          <${TextField} id="reason" label="Reason for all" value=${reason} set=${setReason} />
          <div class="actions">
            <button class="btn main" type="button" disabled=${!canSend} onClick=${send}>
              <span>Decide ${targets.length}</span> <kbd>ctrl ↵</kbd>
            </button>
          </div>
        </form>`
      }
    </div>`
}

function OutcomeLabel({ data }: { readonly data: Outcome | undefined }): VNode | null {
  if (data === undefined) return null
  if (data === 'sending') return html`<${StateLabel} is="run">sending<//>`
  if (data === 'decided') return html`<${StateLabel} is="ok">decided<//>`
  if (data === 'open') return html`<${StateLabel} is="warn">still open<//>`
  return html`<${StateLabel} is="warn"
    >${data === 'ended' ? 'no longer open' : data.code === 'version_mismatch' ? 'has changed: review it' : data.detail}<//
  >`
}
