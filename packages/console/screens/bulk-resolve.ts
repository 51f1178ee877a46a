/**
 * Decides a group of similar conflicts at once, with one reason. Each decision is sent with the conflict revision that
 * was displayed, so the node rejects it if that is stale.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Conflict } from '@skein/core'
import { agentArgument, isUserPermitted, withUserName } from '../user-name.ts'
import {
  detailOf,
  groupKeyOf,
  titleOf,
  useOpenConflicts,
  type OpenConflict,
  type OpenConflicts,
} from '../conflict-summary.ts'
import { TextField, Consequences, RadioOptions } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../shortcuts.ts'
import { connection, write, type Problem } from '../connection.ts'
import { QueryResult, Empty, Heading, StateLabel, count } from '../components.ts'
import { go, route, to } from '../route.ts'
import { useOptions, type DecisionOption } from './decision-form.ts'

export function BulkResolveScreen(): VNode {
  const open = useOpenConflicts()
  useKeys({ Escape: { label: 'back to the list', press: () => go(to(['conflicts'])) } })
  return html`<nav class="crumb" aria-label="Path"><a href=${to(['conflicts'])}>Conflicts</a></nav>
    <${QueryResult} from=${open}
      >${({ conflicts }: OpenConflicts) => html`<${ConflictGroup} conflicts=${conflicts} />`}<//
    >`
}

/**
 * Shows a group of conflicts. The node's first response determines which conflicts are shown, and at which revisions.
 * Later responses are used only to detect which of those conflicts have ended.
 */
function ConflictGroup({ conflicts }: { readonly conflicts: readonly OpenConflict[] }): VNode {
  const [shown] = useState(() => {
    const { path, query } = route.value
    const first = conflicts.find(({ id, space }) => id === path[0] && space === (query['space'] ?? space))
    return first === undefined ? [] : conflicts.filter((conflict) => groupKeyOf(conflict) === groupKeyOf(first))
  })
  const [first] = shown
  if (first === undefined)
    return html`<${Heading} title="No longer open" />
      <${Empty} title="The conflict was decided, or has ended"
        ><a class="link" href=${to(['conflicts'])}>Back to the list</a><//
      >`
  return html`<${Decide} shown=${shown} first=${mostCommonOf(shown)} conflicts=${conflicts} />`
}

/** The error of the task's last failed attempt. Empty for a conflict without a task. */
const errorOf = ({ task }: Conflict): string => task?.attempts.findLast(({ error }) => error !== undefined)?.error ?? ''
const choicesOf = ({ task }: Conflict): string =>
  JSON.stringify(task?.escalation?.choices.map(({ choice }) => choice) ?? [])
const variantOf = (conflict: Conflict): string => `${errorOf(conflict)}\n${choicesOf(conflict)}`

/** Groups the conflicts by their error and their possible decisions, and returns one conflict of the largest group. */
function mostCommonOf(conflicts: readonly Conflict[]): Conflict {
  const groups = [...Map.groupBy(conflicts, variantOf).values()]
  return groups.toSorted((a, b) => b.length - a.length)[0]?.[0] as Conflict
}

type Outcome = 'sending' | 'decided' | 'open' | Problem

/** A pick that discards a later write, or writes a value again, is made only on the conflict's own page. */
const obstacleLabels = { ended: 'no longer open', discards: 'has later writes', writes: 'review it' } as const
type Obstacle = keyof typeof obstacleLabels

interface DecideProps {
  readonly shown: readonly Conflict[]
  readonly first: Conflict
  readonly conflicts: readonly Conflict[]
}

function Decide({ shown, first, conflicts }: DecideProps): VNode {
  const isTypical = (conflict: Conflict): boolean => variantOf(conflict) === variantOf(first)
  const rows = [...shown.filter((conflict) => !isTypical(conflict)), ...shown.filter(isTypical)]
  const [chosen, setChosen] = useState<readonly string[]>(() => shown.filter(isTypical).map(({ id }) => id))
  const [key, setKey] = useState('')
  const [reason, setReason] = useState('')
  const outcomes = useSignal<Readonly<Record<string, Outcome>>>({})
  // A group can neither share typed input, such as a receipt, nor pick a side that some of its conflicts lack.
  const isShared = ({ field, choice: { kind, side } }: DecisionOption): boolean =>
    field === undefined &&
    (side === undefined ||
      (kind === 'pick' && shown.every(({ sides }) => sides.some(({ name, canPick }) => canPick && name === side))))
  const options = useOptions(first).filter(isShared)
  const option = options.find((candidate) => candidate.key === key)
  const isBusy = Object.values(outcomes.value).includes('sending')
  /** Returns why a conflict is left out, if it is. */
  const obstacleOf = ({ id, sides, contradictory }: Conflict): Obstacle | undefined => {
    if (!conflicts.some((conflict) => conflict.id === id && conflict.space === first.space)) return 'ended'
    const side = sides.find(({ name }) => name === option?.choice.side)
    if (side?.discards !== undefined) return 'discards'
    return side && (contradictory || side.values.some(({ repeated }) => repeated)) ? 'writes' : undefined
  }
  const statusOf = (conflict: Conflict): Outcome | Obstacle | undefined =>
    outcomes.value[conflict.id] ?? obstacleOf(conflict)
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
      subtitle=${atypicalCount === 0 ? errorOf(first) : `${count(atypicalCount, 'of them has', 'of them have')} a different error, and ${atypicalCount === 1 ? 'is' : 'are'} not selected.`}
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
        isUserPermitted('resolve') &&
        html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
          <h2>Decide all selected</h2>
          <${RadioOptions} legend="Decision" data=${options} chosen=${key} choose=${setKey} />
          ${option && html`<${Consequences} title=${`Consequences, for ${count(targets.length, 'conflict')}`} data=${option.effects} />`}
          <${TextField} id="reason" label="Reason for all, for the audit log" value=${reason} set=${setReason} />
          <div class="actions">
            <button class="btn main" type="button" disabled=${!canSend} onClick=${send}>
              <span>Decide ${targets.length}</span> <kbd>ctrl ↵</kbd>
            </button>
          </div>
        </form>`
      }
    </div>`
}

function OutcomeLabel({ data }: { readonly data: Outcome | Obstacle | undefined }): VNode | null {
  if (data === undefined) return null
  if (data === 'sending') return html`<${StateLabel} is="run">sending<//>`
  if (data === 'decided') return html`<${StateLabel} is="ok">decided<//>`
  if (data === 'open') return html`<${StateLabel} is="warn">still open<//>`
  return html`<${StateLabel} is="warn"
    >${typeof data === 'string' ? obstacleLabels[data] : data.code === 'version_mismatch' ? 'has changed: review it' : data.detail}<//
  >`
}
