/**
 * Decides a group of similar conflicts at once, with one reason. Each decision is sent with the revision that was
 * displayed.
 */
import { useSignal } from '@preact/signals'
import type { VNode } from 'preact'
import { useState } from 'preact/hooks'
import type { Conflict } from '../../../src/conflicts/decide/evidence.ts'
import { withUserName } from '../ask-name.ts'
import { detailOf, similarityKeyOf, titleOf, useOpenConflicts, type OpenConflicts } from '../conflict.ts'
import { TextField, Consequences, RadioOptions } from '../form.ts'
import { html } from '../html.ts'
import { useKeys } from '../keys.ts'
import { connection, write, type Problem } from '../live.ts'
import { agentArgument, isUserPermitted } from '../name.ts'
import { QueryResult, Empty, Heading, StateLabel, count } from '../parts.ts'
import { go, route, to } from '../route.ts'
import { useOptions, type DecisionOption } from './decide.ts'

export function AlikeScreen(): VNode {
  const open = useOpenConflicts()
  useKeys({ Escape: { says: 'back to the inbox', press: () => go(to(['inbox'])) } })
  return html`<nav class="crumb" aria-label="Path"><a href=${to(['inbox'])}>Inbox</a></nav>
    <${QueryResult} from=${open}
      >${({ conflicts }: OpenConflicts) => html`<${ConflictGroup} conflicts=${conflicts} />`}<//
    >`
}

/**
 * The first response fixes which conflicts are shown, and at which revisions. Later responses only reveal which of them
 * have changed.
 */
function ConflictGroup({ conflicts }: { readonly conflicts: readonly Conflict[] }): VNode {
  const [shown] = useState(() => {
    const first = conflicts.find(({ id }) => id === route.value.path[0])
    return first === undefined
      ? []
      : conflicts.filter((conflict) => similarityKeyOf(conflict) === similarityKeyOf(first))
  })
  const [first] = shown
  if (first === undefined)
    return html`<${Heading} title="This is decided" />
      <${Empty} title="No such decision waits"><a class="link" href=${to(['inbox'])}>Back to the inbox</a><//>`
  return html`<${Decide} shown=${shown} first=${mostCommonOf(shown)} conflicts=${conflicts} />`
}

/** The error of the task's last failed attempt. Empty for a conflict without a task. */
const errorOf = ({ task }: Conflict): string => task?.attempts.findLast(({ error }) => error !== undefined)?.error ?? ''
const answersOf = ({ task }: Conflict): string =>
  JSON.stringify(task?.question?.answers.map(({ answer }) => answer) ?? [])
const variantOf = (conflict: Conflict): string => `${errorOf(conflict)}\n${answersOf(conflict)}`

/** Returns a member of the largest subgroup with the same error and the same possible decisions. */
function mostCommonOf(conflicts: readonly Conflict[]): Conflict {
  const groups = [...Map.groupBy(conflicts, variantOf).values()]
  return groups.toSorted((a, b) => b.length - a.length)[0]?.[0] as Conflict
}

type Outcome = 'sending' | 'decided' | Problem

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
  // An option that names a particular side or receipt cannot apply to the whole group.
  const options = useOptions(first).filter(({ field, choice }) => field === undefined && choice.branch === undefined)
  const option = options.find((candidate) => candidate.key === key)
  const isBusy = Object.values(outcomes.value).includes('sending')
  const hasChanged = ({ id, revision }: Conflict): boolean =>
    outcomes.value[id] === undefined && conflicts.find((conflict) => conflict.id === id)?.revision !== revision
  const targets = rows.filter(
    (conflict) => chosen.includes(conflict.id) && outcomes.value[conflict.id] === undefined && !hasChanged(conflict),
  )
  const trimmedReason = reason.trim()
  const canSend =
    option !== undefined && trimmedReason !== '' && targets.length > 0 && !isBusy && connection.value.kind === 'live'
  const decide = async ({ choice }: DecisionOption): Promise<void> => {
    for (const { id, space, revision } of targets) {
      const setOutcome = (outcome: Outcome): void => void (outcomes.value = { ...outcomes.value, [id]: outcome })
      setOutcome('sending')
      const args = { conflict: id, space, revision, choice, reason: trimmedReason, ...agentArgument() }
      await write('resolve', args).then(
        () => setOutcome('decided'),
        (problem: Problem) => setOutcome(problem),
      )
    }
  }
  const send = (): void => {
    if (canSend) withUserName(() => void decide(option))
    else if (option !== undefined && trimmedReason === '') document.querySelector<HTMLElement>('#why')?.focus()
  }
  useKeys({
    ...Object.fromEntries(
      options.map((candidate) => [candidate.key, { says: candidate.says, press: () => setKey(candidate.key) }]),
    ),
    'Ctrl+Enter': { says: 'decide all that are chosen', press: send },
  })
  const toggle = (id: string) => (): void =>
    setChosen(chosen.includes(id) ? chosen.filter((chosenId) => chosenId !== id) : [...chosen, id])
  const atypicalCount = rows.length - shown.filter(isTypical).length
  return html`<${Heading}
      title=${`${count(shown.length, 'decision')} of one kind`}
      says=${atypicalCount === 0 ? errorOf(first) : `${count(atypicalCount, 'of them has', 'of them have')} another error, and ${atypicalCount === 1 ? 'is' : 'are'} not chosen.`}
    />
    <div class="split wide">
      <ul class="inbox">
        ${rows.map(
          (conflict) =>
            html`<li class="row" key=${conflict.id}>
              <input
                type="checkbox"
                aria-label=${titleOf(conflict)}
                checked=${chosen.includes(conflict.id)}
                disabled=${outcomes.value[conflict.id] !== undefined || hasChanged(conflict)}
                onChange=${toggle(conflict.id)}
              />
              <a class="what" href=${to(['conflict', conflict.id], { space: conflict.space })}>${titleOf(conflict)}</a>
              <span class="due"
                ><${OutcomeLabel} of=${outcomes.value[conflict.id] ?? (hasChanged(conflict) ? 'changed' : undefined)}
              /></span>
              <p>${errorOf(conflict) || detailOf(conflict)}</p>
            </li>`,
        )}
      </ul>
      ${
        isUserPermitted('resolve') &&
        html`<form class="panel" aria-label="Decide" onSubmit=${(event: Event) => event.preventDefault()}>
          <h2>What holds for all that are chosen?</h2>
          <${RadioOptions} legend="Decision" of=${options} chosen=${key} choose=${setKey} />
          ${option && html`<${Consequences} title=${`What happens then, ${count(targets.length, 'time')}`} of=${option.effects} />`}
          <${TextField} id="why" label="One reason for all, for the record" value=${reason} set=${setReason} />
          <div class="acts">
            <button class="btn main" type="button" disabled=${!canSend} onClick=${send}>
              <span>Decide ${targets.length}</span> <kbd>ctrl ↵</kbd>
            </button>
          </div>
        </form>`
      }
    </div>`
}

function OutcomeLabel({ of }: { readonly of: Outcome | 'changed' | undefined }): VNode | null {
  if (of === undefined) return null
  if (of === 'sending') return html`<${StateLabel} is="run">is sent<//>`
  if (of === 'decided') return html`<${StateLabel} is="ok">decided<//>`
  return html`<${StateLabel} is="warn">${of === 'changed' ? 'has changed: look at it' : of.detail}<//>`
}
