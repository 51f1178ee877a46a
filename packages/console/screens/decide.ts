/**
 * The decision form: options, their consequences, a reason, and one button that names the action. Nothing is
 * preselected, and a selection is cleared when the conflict changes to a new revision.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useEffect, useLayoutEffect, useRef } from 'preact/hooks'
import { tryParseJson, type Value } from '../../../src/base/value.ts'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import type { Choice } from '../../../src/conflicts/record/choice.ts'
import { choiceText } from '../../../src/conflicts/words.ts'
import { withUserName } from '../ask-name.ts'
import { useChange } from '../change.ts'
import { TextField, Consequences, RadioOptions, type RadioOption } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { connection } from '../live.ts'
import { useQuery } from '../loaded.ts'
import { isUserPermitted } from '../name.ts'
import { Failure, Mark, Time, count, valueText, type Shape } from '../parts.ts'
import { go, to } from '../route.ts'

export interface DecisionOption extends RadioOption {
  /** The label of the submit button. */
  readonly does: string
  readonly choice: Choice
  /** If set, the label of a required text field: a value or a receipt. */
  readonly field?: string
  readonly effects: readonly (readonly [Shape, string])[]
}

interface Props {
  readonly conflict: Conflict
  /** Opens the next conflict. */
  readonly next: () => void
  readonly hasNext: boolean
}

interface DecisionResponse {
  readonly durable: boolean
  readonly conflict?: Conflict
}

let lastDecided: Conflict | undefined

/** Returns the conflict that was decided on the previous page, and clears it. */
export function takeDecided(): Conflict | undefined {
  const conflict = lastDecided
  lastDecided = undefined
  return conflict
}

export function Decide({ conflict, next, hasNext }: Props): VNode {
  const { id, space, revision, state } = conflict
  const options = useOptions(conflict)
  /** A selection is valid only for the revision and options that were displayed when it was made. */
  const shown = JSON.stringify([revision, options.map(({ says }) => says)])
  const chosen = useSignal({ key: '', shown })
  const text = useSignal('')
  const reason = useSignal('')
  const isProposal = useSignal(false)
  const outcome = useSignal<DecisionResponse | undefined>(undefined)
  const { run, isBusy, problem } = useChange()
  useEffect(() => {
    if (problem?.code === 'not_entitled') isProposal.value = true
  }, [problem])

  const hasChanged = chosen.value.key !== '' && chosen.value.shown !== shown
  const option = hasChanged ? undefined : options.find(({ key }) => key === chosen.value.key)
  const isComplete =
    option !== undefined &&
    (option.field === undefined || text.value.trim() !== '') &&
    (option.choice.kind !== 'dismiss' || reason.value.trim() !== '')
  const canSend = isComplete && !isBusy && connection.value.kind === 'live'
  const decide = async (): Promise<void> => {
    if (option === undefined) return
    const trimmedReason = reason.value.trim()
    const args = {
      conflict: id,
      space,
      revision,
      choice: withUserText(option, text.value.trim()),
      ...(trimmedReason !== '' && { reason: trimmedReason }),
    }
    const response = await run(isProposal.value ? 'propose' : 'resolve', args)
    if (response === undefined) return
    outcome.value = response
    if (isProposal.value || !hasNext) return
    lastDecided = conflict
    next()
  }
  /** Selector of the field to focus after the next render. */
  const focus = useRef('')
  useLayoutEffect(() => {
    if (focus.current !== '') document.querySelector<HTMLElement>(focus.current)?.focus()
    focus.current = ''
  })
  const missing = useSignal(false)
  const fieldOf = (selected: DecisionOption | undefined): string =>
    selected === undefined
      ? '.way input'
      : selected.field !== undefined
        ? '#text'
        : selected.choice.kind === 'dismiss'
          ? '#why'
          : ''
  const send = (): void => {
    if (canSend) return withUserName(() => void decide())
    if (isComplete) return
    missing.value = true
    focus.current = option?.field !== undefined && text.value.trim() !== '' ? '#why' : fieldOf(option)
  }
  const select = (key: string): void => {
    chosen.value = { key, shown }
    missing.value = false
  }
  const press = (option: DecisionOption) => (): void => {
    select(option.key)
    focus.current = fieldOf(option)
  }
  useKeys(
    state === 'settled'
      ? {}
      : {
          ...Object.fromEntries(
            options.map((candidate) => [candidate.key, { says: candidate.says, press: press(candidate) }]),
          ),
          'Ctrl+Enter': { says: 'decide', press: send },
        },
  )
  if (state === 'settled') return html`<${Settled} conflict=${conflict} isMine=${outcome.value !== undefined} />`
  if (!isUserPermitted('resolve'))
    return html`<div class="panel">
      <h2>You cannot decide this</h2>
      <p class="soft">Your token lacks the right <code>resolve</code> for its entries.</p>
    </div>`
  return html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
    <h2>${conflict.task === undefined ? 'What should hold?' : 'What is the answer?'}</h2>
    ${
      hasChanged &&
      html`<p class="banner" role="status">
        <${Mark} is="warn" /><span><b>The conflict has changed.</b> Nothing was sent. Look at it again.</span>
      </p>`
    }
    ${problem && html`<${Failure} problem=${problem} />`}
    <${RadioOptions} legend="Decision" of=${options} chosen=${option?.key} choose=${select} />
    <${Proposals} conflict=${conflict} />
    ${option?.field && html`<${TextField} id="text" label=${option.field} value=${text.value} set=${(typed: string) => (text.value = typed)} />`}
    ${option && html`<${Consequences} of=${option.effects} />`}
    <${TextField}
      id="why"
      label=${['Reason, for the record', option?.choice.kind !== 'dismiss' && html` <span class="faint">(optional)</span>`]}
      value=${reason.value}
      set=${(typed: string) => (reason.value = typed)}
    />
    <div class="acts">
      <button class="btn main" type="button" disabled=${!canSend} onClick=${send}>
        <span
          >${option === undefined ? 'Select one of these' : `${isProposal.value ? 'Propose: ' : ''}${option.does}`}</span
        >
        <kbd>ctrl ↵</kbd>
      </button>
    </div>
    ${missing.value && !isComplete && html`<p class="small warn" role="status">Missing: ${option === undefined ? 'one of the options' : (option.field ?? 'a reason')}.</p>`}
    ${outcome.value && isProposal.value && html`<p class="soft small" role="status">Proposed. Somebody who is entitled decides.</p>`}
  </form>`
}

/** Returns the option's choice with the user's text filled in. */
function withUserText({ choice, field, key }: DecisionOption, text: string): Choice {
  if (field === undefined) return choice
  if (choice.value === undefined) return { ...choice, value: key === 'v' ? parseJsonOrString(text) : text }
  return { ...choice, value: `${valueText(choice.value)} ${text}` }
}

function parseJsonOrString(text: string): Value {
  const value = tryParseJson(text)
  return value === undefined ? text : (value as Value)
}

export function useOptions(conflict: Conflict): readonly DecisionOption[] {
  const actions = useQuery('conflictActions').value?.actions
  return conflict.task === undefined
    ? sideOptions(conflict, actions?.map(({ name }) => name) ?? [])
    : escalationOptions(conflict)
}

function escalationOptions({ task }: Conflict): readonly DecisionOption[] {
  const all = task?.question?.answers ?? []
  if (all.length === 0) {
    const effects = [['ok', 'The task is done, with this as its result.']] as const
    return [
      {
        key: '1',
        says: 'Write an answer',
        more: 'As the question says',
        does: 'Send the answer',
        field: 'Your answer',
        choice: { kind: 'write' },
        effects,
      },
    ]
  }
  return all.map(({ answer, when, effect, acts, takesReceipt, isRecommended }, index) => ({
    key: `${index + 1}`,
    says: when ?? answer,
    more: `${isRecommended === true ? 'Recommended. ' : ''}${effect}`,
    does: `Answer “${answer}”`,
    ...(takesReceipt === true && { field: 'The receipt that the provider shows' }),
    choice: { kind: 'write', value: answer },
    effects: [[acts === true ? 'warn' : 'ok', effect]],
  }))
}

const maxPicks = 9

function sideOptions(
  { branches, takesPick, takesValue, safe, duplicateRisk }: Conflict,
  actions: readonly string[],
): readonly DecisionOption[] {
  const unblockEffects = safe === 'hold' ? ([['ok', 'Programs can write to it again.']] as const) : []
  const externalEffects =
    duplicateRisk === 'high' ? ([['warn', 'Effects of the other side outside are not undone.']] as const) : []
  const picks = takesPick
    ? branches.slice(0, maxPicks).map(({ dot, agent }, index): DecisionOption => {
        const side = index + 1
        const effects = [['ok', `The entry keeps what ${agent} wrote.`], ...externalEffects, ...unblockEffects] as const
        return {
          key: `${side}`,
          says: `Side ${side} holds`,
          more: `${agent} was right`,
          does: `Keep side ${side}`,
          choice: { kind: 'pick', branch: dot },
          effects,
        }
      })
    : []
  // An action compensates for one side's external effect. Its shortcuts continue the numbering of the sides.
  const undo = (duplicateRisk === 'high' ? actions : []).flatMap((action) =>
    branches.map((branch, index) => ({ action, branch, side: index + 1 })),
  )
  const undos = undo.slice(0, maxPicks - picks.length).map(({ action, branch, side }, index): DecisionOption => {
    const effects = [
      ['warn', `The action “${action}” runs once. It acts outside, and cannot be undone here.`],
      ...unblockEffects,
    ] as const
    const choice = { kind: 'compensate', action, branch: branch.dot } as const
    return {
      key: `${picks.length + index + 1}`,
      says: `Undo side ${side}`,
      more: `by “${action}”`,
      does: `Undo side ${side} by “${action}”`,
      choice,
      effects,
    }
  })
  const both = branches.length === 2 ? 'Both sides hold' : `All ${count(branches.length, 'side')} hold`
  return [
    ...picks,
    ...undos,
    {
      key: 'b',
      says: both,
      does: 'Keep all sides',
      choice: { kind: 'keep-both' },
      effects: [['ok', 'Nothing is changed or undone.'], ...unblockEffects],
    },
    ...(takesValue
      ? [
          {
            key: 'v',
            says: 'Another value',
            does: 'Write this value',
            field: 'The value, as JSON or a text',
            choice: { kind: 'write' },
            effects: [['ok', 'The value replaces all sides.'], ...unblockEffects],
          } as const,
        ]
      : []),
    {
      key: 'x',
      says: 'It was no conflict',
      more: 'Needs a reason',
      does: 'Dismiss the conflict',
      choice: { kind: 'dismiss' },
      effects: [['ok', 'Nothing is changed or undone.'], ...unblockEffects],
    },
  ]
}

function Proposals({ conflict }: { readonly conflict: Conflict }): VNode {
  return html`${conflict.proposals.map(
    ({ agent, choice, confidence, reason, isStale }) =>
      html`<p class="says">
        <b>${agent} proposes: ${choiceText(choice, conflict.branches)}</b
        >${confidence !== undefined && `, confidence ${Math.round(100 * confidence)} %`}${isStale && ', before the conflict changed'}${reason && `: “${reason}”`}
      </p>`,
  )}`
}

function Settled({ conflict, isMine }: { readonly conflict: Conflict; readonly isMine: boolean }): VNode {
  const { decisions, compensations } = conflict
  return html`<div class="panel" role="status">
    <h2>${isMine ? 'Decided' : 'This is already decided'}</h2>
    ${decisions.map(({ agent, at, choice, reason }) => html`<p class="says"><b>${agent}: ${choiceText(choice, conflict.branches)}</b>${reason && `, “${reason}”`}, <${Time} at=${at} /></p>`)}
    ${decisions.length === 0 && html`<p class="soft">The sides agree by now.</p>`}
    ${compensations.map(({ state, receipt, failure }) => html`<p><${Mark} is=${state === 'done' ? 'ok' : state === 'failed' ? 'danger' : 'run'} /> ${state === 'failed' ? `Nothing was undone: ${failure}` : state === 'done' ? `Undone outside${receipt === undefined ? '' : `: ${valueText(receipt)}`}` : 'Is being undone outside'}</p>`)}
    <button type="button" class="btn" onClick=${() => go(to(['inbox']))}>Back to the inbox <kbd>esc</kbd></button>
  </div>`
}
