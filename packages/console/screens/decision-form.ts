/**
 * The decision form: options, their consequences, a reason, and one button that names the action. Nothing is
 * preselected. A decision names the revision at which the user selected it, and the node judges whether that is stale.
 * If so, the form shows what has changed, and keeps the selection and all that was typed.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import type { Choice, Conflict, EntryPreview } from '@skein/core'
import {
  choiceText,
  combinableFields,
  combineLeavesOpenText,
  discardsText,
  earlierDisputeText,
  isOrdinaryWrite,
  leavesOpenText,
  losersText,
  mixtureText,
  otherEntriesText,
} from '@skein/core/conflicts'
import { isUserPermitted, withUserName } from '../user-name.ts'
import { useWrite } from '../use-write.ts'
import { TextField, Consequences, RadioOptions, type RadioOption } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { connection, queryNode } from '../connection.ts'
import { useQuery } from '../use-query.ts'
import { Failure, StatusIcon, Time, valueText, type Shape } from '../components.ts'
import { go, to } from '../route.ts'
import { CombineFields, combineOption, numberEffects } from './combine-fields.ts'
import { ConflictChanges } from './conflict-changes.ts'
import { useCorrection } from './correction.ts'
import { EntryPreviews } from './entry-previews.ts'
import { passageOptions, passagesKey, selectedVersions } from './passages.ts'

export interface DecisionOption extends RadioOption {
  /** The label of the submit button. */
  readonly submitLabel: string
  readonly choice: Choice
  /** If set, the option requires typed input, such as a value or a receipt, and this is the label of its text field. */
  readonly field?: string
  /** The option takes its operations from the editors of the entries. */
  readonly isCorrection?: true
  readonly effects: readonly (readonly [Shape, string])[]
  /** The entries as the choice would leave them, if that is known beforehand. */
  readonly result?: readonly EntryPreview[] | undefined
}

interface Props {
  readonly conflict: Conflict
  /** Opens the next conflict. */
  readonly next: () => void
  readonly hasNext: boolean
}

interface DecisionResponse {
  readonly durable: boolean
  readonly result?: Conflict['state']
}

let lastDecided: Conflict | undefined

/**
 * Returns the conflict that the user decided on the previous screen, and forgets it, so that the confirmation is shown
 * only once.
 */
export function takeDecided(): Conflict | undefined {
  const conflict = lastDecided
  lastDecided = undefined
  return conflict
}

export function Decide({ conflict, next, hasNext }: Props): VNode {
  const { id, space, state } = conflict
  const options = [...passageOptions(conflict), ...useOptions(conflict)]
  /** The identity of the selected option. Its key would not do, because a later write may reorder the sides. */
  const chosen = useSignal('')
  /** The conflict as the user has reviewed it and, after a stale decision, as it was before. */
  const reviewed = useSignal<{ readonly seen: Conflict; readonly before?: Conflict }>({ seen: conflict })
  const { seen, before } = reviewed.value
  const option = options.find((candidate) => identityOf(candidate) === chosen.value)
  const correction = useCorrection(seen, option?.isCorrection === true)
  const text = useSignal('')
  const reason = useSignal('')
  const amounts = useSignal<readonly string[]>([])
  const isProposal = useSignal(false)
  const outcome = useSignal<DecisionResponse | undefined>(undefined)
  const { run, isBusy, problem } = useWrite()
  useEffect(() => {
    if (problem?.code === 'not_permitted') isProposal.value = true
    if (problem?.code !== 'version_mismatch') return
    // If the read fails, the next attempt is rejected again, and repeats it.
    queryNode('conflict', { conflict: id, space }).then(
      (latest) => (reviewed.value = { seen: latest, before: seen }),
      () => undefined,
    )
  }, [problem])

  /** The newest decision that was on record while the conflict was open. If it is still the newest, none closed it. */
  const lastWhileOpen = useRef<string>(undefined)
  const lastDecision = JSON.stringify(conflict.decisions.at(-1)?.dot ?? null)
  if (state === 'open') lastWhileOpen.current = lastDecision
  const isStillOpen = outcome.value?.result === 'open'
  const picked =
    option?.choice.kind === 'pick' ? conflict.sides.find(({ name }) => name === option.choice.side) : undefined
  const isGone = chosen.value !== '' && option === undefined
  const lacksText = option?.field !== undefined && text.value.trim() === ''
  const lacksEdits = option?.isCorrection === true && correction.operations.length === 0
  const lacksReason = option?.choice.kind === 'dismiss' && reason.value.trim() === ''
  const isCombining = option?.choice.kind === 'combine'
  const lacksAmounts = isCombining && amounts.value.length === 0
  const warnings = [
    ...(picked === undefined ? [] : [discardsText(picked), mixtureText(picked), leavesOpenText(picked)]),
    isCombining && !lacksAmounts && combineLeavesOpenText(conflict, amounts.value),
  ].filter(Boolean)
  const isComplete = option !== undefined && !lacksAmounts && !lacksText && !lacksEdits && !lacksReason
  const canSend = isComplete && !isBusy && connection.value.kind === 'live'
  const decide = async (): Promise<void> => {
    if (option === undefined) return
    const trimmedReason = reason.value.trim()
    const args = {
      conflict: id,
      space,
      revision: seen.revision,
      choice: option.isCorrection
        ? ({ kind: 'write', operations: correction.operations } as Choice)
        : { ...withUserText(option, text.value.trim()), ...(isCombining && { fields: amounts.value }) },
      ...(trimmedReason !== '' && { reason: trimmedReason }),
    }
    const response = await run(isProposal.value ? 'propose' : 'resolve', args)
    if (response === undefined) return
    outcome.value = response
    reviewed.value = { seen }
    if (isProposal.value) return
    if (response.result === 'open') {
      chosen.value = ''
      return correction.discard()
    }
    if (!hasNext) return
    lastDecided = conflict
    next()
  }
  /** Selector of the field to focus after the next render. */
  const focus = useRef('')
  useLayoutEffect(() => {
    const field = focus.current === '' ? null : document.querySelector<HTMLElement>(focus.current)
    field?.focus()
    // The editors appear only when their entries have loaded.
    if (field !== null || option?.isCorrection !== true) focus.current = ''
  })
  const missing = useSignal(false)
  const fieldOf = (selected: DecisionOption | undefined): string => {
    if (selected === undefined) return '.option input'
    if (selected.isCorrection) return '.correction :is(textarea, input)'
    if (selected.field !== undefined) return '#text'
    if (selected.choice.kind === 'combine') return '.amounts input'
    return selected.choice.kind === 'dismiss' ? '#reason' : ''
  }
  const send = (): void => {
    if (canSend) return withUserName(() => void decide())
    if (isComplete) return
    missing.value = true
    focus.current = fieldOf(option)
  }
  const select = (key: string): void => {
    const selected = options.find((candidate) => candidate.key === key)
    if (selected === undefined) return
    chosen.value = identityOf(selected)
    // A correction that has been typed stays based on the revision from which it started.
    if (!correction.hasEdits) {
      reviewed.value = { seen: conflict }
      if (conflict !== seen || selected !== option) correction.discard()
    }
    missing.value = false
  }
  // To select a version of a passage is also to select the option that keeps it.
  useLayoutEffect(() => {
    if (conflict.passages?.some((passage) => passage.id in selectedVersions.value)) select(passagesKey)
  }, [selectedVersions.value])
  const press = (option: DecisionOption) => (): void => {
    select(option.key)
    focus.current = fieldOf(option)
  }
  useKeys(
    state === 'closed'
      ? {}
      : {
          ...Object.fromEntries(
            options.map((candidate) => [candidate.key, { label: candidate.label, press: press(candidate) }]),
          ),
          'Ctrl+Enter': { label: 'decide', press: send },
        },
  )
  if (state === 'closed') {
    const isMine = outcome.value?.result === 'closed'
    const last = conflict.decisions.at(-1)
    const isUndecided = lastWhileOpen.current === lastDecision || (last !== undefined && isOrdinaryWrite(last.choice))
    const title = isUndecided ? 'Ended without a decision' : isMine ? 'Decided' : 'Already decided'
    return html`<${ClosedPanel} conflict=${conflict} title=${title} />`
  }
  const permission = conflict.task === undefined ? 'resolve' : 'approve'
  if (!isUserPermitted(permission))
    return html`<div class="panel">
      <h2>You cannot decide this</h2>
      <p class="soft">Your token lacks the <code>${permission}</code> permission for its entries.</p>
    </div>`
  return html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
    <h2>${conflict.task === undefined ? 'How should this be resolved?' : 'What is the decision?'}</h2>
    ${
      isGone &&
      html`<p class="banner" role="status">
        <${StatusIcon} is="warn" /><span><b>The conflict has changed.</b> Your choice no longer applies.</span>
      </p>`
    }
    ${
      isStillOpen &&
      html`<p class="banner" role="status">
        <${StatusIcon} is="warn" /><span
          ><b>Your decision was applied, but the conflict is still open.</b> The entries still show the reasons listed
          here.</span
        >
      </p>`
    }
    ${conflict.passages?.some(({ isSameEdit }) => !isSameEdit) && html`<p class="soft small">Select a version of each passage, or decide for the whole text.</p>`}
    <${RadioOptions} legend="Decision" data=${options} chosen=${option?.key} choose=${select} />
    <${Proposals} conflict=${conflict} />
    ${conflict.task === undefined && html`<${Decisions} conflict=${conflict} label="Earlier, " />`}
    ${option?.field && html`<${TextField} id="text" label=${option.field} value=${text.value} set=${(typed: string) => (text.value = typed)} />`}
    ${isCombining && html`<${CombineFields} conflicts=${[conflict]} chosen=${amounts.value} choose=${(fields: readonly string[]) => (amounts.value = fields)} />`}
    ${option?.isCorrection && correction.editors}
    ${option && html`<${Consequences} data=${[...warnings.map((text) => ['warn', html`<b>This ${text}</b>`]), ...numberEffects(conflict, option.choice, amounts.value), ...option.effects]} />`}
    ${option?.result && conflict.passages === undefined && html`<div class="outcome" role="group" aria-label="Result"><${EntryPreviews} data=${option.result} current=${conflict.current} /></div>`}
    <${TextField}
      id="reason"
      label=${['Reason', option?.choice.kind !== 'dismiss' && html` <span class="faint">(optional)</span>`]}
      value=${reason.value}
      set=${(typed: string) => (reason.value = typed)}
    />
    <div class="actions">
      ${before && html`<${ConflictChanges} before=${before} after=${seen} />`}
      ${problem && !(before && problem.code === 'version_mismatch') && html`<${Failure} problem=${problem} />`}
      <button class="btn main" type="button" disabled=${!canSend} onClick=${send}>
        <span
          >${option === undefined ? 'Select an option' : `${isProposal.value ? 'Propose: ' : before ? 'Confirm: ' : ''}${option.submitLabel}`}</span
        >
        <kbd>ctrl ↵</kbd>
      </button>
    </div>
    ${missing.value && !isComplete && html`<p class="small warn" role="status">Missing: ${option === undefined ? 'one of the options' : (option.field ?? (lacksEdits ? 'a valid change' : lacksAmounts ? 'a number to combine' : 'a reason'))}.</p>`}
    ${outcome.value && isProposal.value && html`<p class="soft small" role="status">Proposed. An authorized approver will decide.</p>`}
  </form>`
}

const identityOf = ({ key, choice }: DecisionOption): string => (key === passagesKey ? key : JSON.stringify(choice))

/** Returns the option's choice with the user's text filled in. */
function withUserText({ choice, field }: DecisionOption, text: string): Choice {
  if (field === undefined) return choice
  return { ...choice, value: choice.value === undefined ? text : `${valueText(choice.value)} ${text}` }
}

export function useOptions(conflict: Conflict): readonly DecisionOption[] {
  const actions = useQuery('conflictActions').value?.actions
  return conflict.task === undefined
    ? [...combineOptions(conflict), ...sideOptions(conflict, actions?.map(({ name }) => name) ?? [])]
    : escalationOptions(conflict)
}

function combineOptions(conflict: Conflict): readonly DecisionOption[] {
  if (combinableFields([conflict]).length === 0 || !isUserPermitted('write')) return []
  const effects = [['ok', 'All other fields keep the values that they have now.']] as const
  return [{ ...combineOption, submitLabel: combineOption.label, choice: { kind: 'combine' }, effects }]
}

function escalationOptions({ task }: Conflict): readonly DecisionOption[] {
  const all = task?.escalation?.choices ?? []
  if (all.length === 0) {
    const effects = [['ok', 'The task completes with this result.']] as const
    return [
      {
        key: '1',
        label: 'Write an answer',
        description: 'Free text, as the question specifies',
        submitLabel: 'Send the answer',
        field: 'Your answer',
        choice: { kind: 'write' },
        effects,
      },
    ]
  }
  return all.map(({ choice, when, effect, isExternal, takesReceipt, isRecommended }, index) => ({
    key: `${index + 1}`,
    label: when ?? choice,
    description: `${isRecommended === true ? 'Recommended. ' : ''}${effect}`,
    submitLabel: `Decide “${choice}”`,
    ...(takesReceipt === true && { field: "The provider's receipt" }),
    choice: { kind: 'write', value: choice },
    effects: [[isExternal === true ? 'warn' : 'ok', effect]],
  }))
}

const maxPicks = 9

function sideOptions(conflict: Conflict, actions: readonly string[]): readonly DecisionOption[] {
  const { kind, sides, current, hold, duplicateRisk, passages, loser } = conflict
  const unblockEffects = hold ? ([['ok', 'The entry accepts writes again.']] as const) : []
  const externalEffects =
    duplicateRisk === 'high' ? ([['warn', 'External effects of the other side are not undone.']] as const) : []
  // The key of a pick is the number of its side's column.
  const picks = sides
    .slice(0, maxPicks)
    .flatMap(({ name, agent, canPick, result, leavesOpen }, index): DecisionOption[] => {
      // A side that has edited only some passages of a text is chosen in those.
      if (!canPick || (passages && leavesOpen)) return []
      const label = agent === undefined ? 'Keep the deletion' : `Keep the side of ${name}`
      const effect =
        agent === undefined
          ? (['warn', 'The entry is deleted, with the concurrent update.'] as const)
          : (['ok', `What ${name} wrote stays. Only its rival values are removed.`] as const)
      const remaining = sides.flatMap((other) => (other.name === name ? [] : (otherEntriesText(other) ?? [])))
      const warnings = remaining.map((keys) => ['warn', `What another side wrote to ${keys} is not undone.`] as const)
      const effects = [effect, ...warnings, ...externalEffects, ...unblockEffects]
      return [{ key: `${index + 1}`, label, submitLabel: label, choice: { kind: 'pick', side: name }, effects, result }]
    })
  // Offer each configured compensating action for each side, to undo that side's external effect. The number keys of
  // these options continue after those of the picks.
  const undo = (duplicateRisk === 'high' ? actions : []).flatMap((action) =>
    sides.flatMap(({ name, agent }) => (agent === undefined ? [] : [{ action, side: name }])),
  )
  const lastKey = Number(picks.at(-1)?.key ?? 0)
  const undos = undo.slice(0, maxPicks - lastKey).map(({ action, side }, index): DecisionOption => {
    const effects = [
      ['warn', `The action “${action}” runs once. It has external effects, which cannot be undone here.`],
      ...unblockEffects,
    ] as const
    const choice = { kind: 'compensate', action, side } as const
    return {
      key: `${lastKey + index + 1}`,
      label: `Undo the effect of ${side}`,
      description: `with “${action}”`,
      submitLabel: `Undo the effect of ${side} with “${action}”`,
      choice,
      effects,
      result: current,
    }
  })
  const canCorrect = kind !== 'deleted-space' && isUserPermitted('write')
  return [
    ...(loser === undefined ? picks : recordOptions(conflict)),
    ...undos,
    {
      key: 'b',
      label: 'Keep it as it is',
      submitLabel: 'Keep it as it is',
      choice: { kind: 'keep-both' },
      effects: [['ok', 'Nothing is changed or undone.'], ...unblockEffects],
      result: current,
    },
    ...(canCorrect
      ? [
          {
            key: 'v',
            label: 'Correct it',
            submitLabel: 'Write the correction',
            isCorrection: true,
            choice: { kind: 'write' },
            effects: [['ok', 'Only the changes listed above are written, all at once.'], ...unblockEffects],
          } as const,
        ]
      : []),
    {
      key: 'x',
      label: 'Not a conflict',
      description: 'Requires a reason',
      submitLabel: 'Dismiss the conflict',
      choice: { kind: 'dismiss' },
      effects: [['ok', 'Nothing is changed or undone.'], ...unblockEffects],
      result: current,
    },
  ]
}

/** Offers to keep each record of a conflict between records. Of many, the oldest and the youngest can be picked. */
function recordOptions(conflict: Conflict): readonly DecisionOption[] {
  const { sides } = conflict
  return sides.flatMap((side, index): DecisionOption[] => {
    const losers = losersText(side, conflict)
    if (losers === undefined || (index >= maxPicks && side !== sides.at(-1))) return []
    const isOnlyRecord = sides.filter(({ agent }) => agent === side.agent).length === 1
    const label = isOnlyRecord ? `Keep ${side.agent}’s` : `Keep ${side.key}`
    return [
      {
        key: index < maxPicks ? `${index + 1}` : 'n',
        label,
        description: losers,
        submitLabel: label,
        choice: { kind: 'pick', side: side.name },
        effects: [['ok', `${side.key} stays as it is, and ${losers}. Nothing is deleted.`]],
      },
    ]
  })
}

function Proposals({ conflict }: { readonly conflict: Conflict }): VNode {
  return html`${conflict.proposals.map(
    ({ agent, choice, confidence, reason, isStale }) =>
      html`<p class="note">
        <b>${agent} proposes: ${choiceText(choice)}</b
        >${confidence !== undefined && `, confidence ${Math.round(100 * confidence)} %`}${isStale && ', before the conflict changed'}${reason && `: “${reason}”`}
      </p>`,
  )}`
}

function Decisions({ conflict, label }: { readonly conflict: Conflict; readonly label?: string }): VNode {
  return html`${conflict.decisions.map((decision) => {
    const { agent, at, choice, reason } = decision
    const dispute = earlierDisputeText(decision)
    return html`<p class="note">
      ${label}<b>${agent}: ${choiceText(choice)}</b>${reason && `, “${reason}”`},${' '}
      <${Time} at=${at} />${dispute && `; ${dispute}`}
    </p>`
  })}`
}

function ClosedPanel({ conflict, title }: { readonly conflict: Conflict; readonly title: string }): VNode {
  const { compensations } = conflict
  return html`<div class="panel" role="status">
    <h2>${title}</h2>
    <${Decisions} conflict=${conflict} />
    ${compensations.map(({ state, receipt, failure }) => html`<p><${StatusIcon} is=${state === 'done' ? 'ok' : state === 'failed' ? 'danger' : 'run'} /> ${state === 'failed' ? `Compensation failed: ${failure}` : state === 'done' ? `Compensated${receipt === undefined ? '' : `: ${valueText(receipt)}`}` : 'Compensation in progress'}</p>`)}
    <div class="buttons">
      <button type="button" class="btn" onClick=${() => go(to(['conflicts']))}>Back to the list <kbd>esc</kbd></button>
    </div>
  </div>`
}
