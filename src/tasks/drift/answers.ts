/** The decisions that an operator can make about a difference, and the effect of each. */
import { desiredSource, type Difference, type Verb } from './difference.ts'

export interface AnswerOption {
  readonly answer: string
  /** Human-readable description of the consequence. */
  readonly does: string
}

/** Prefix of the decisions that accept one system's values, such as `follow-stripe`. */
export const followPrefix = 'follow-'
export const keepAnswers = ['keep-newest', 'keep-oldest'] as const

const answerActions: Readonly<Record<string, { readonly would: Verb; readonly does: string }>> = {
  quarantine: { would: 'quarantine', does: 'stops it, and keeps it until somebody has looked at it' },
  adopt: { would: 'import', does: 'puts it on record as wanted, and Skein looks after it from now on' },
  'keep-newest': { would: 'remove', does: 'removes all but the newest' },
  'keep-oldest': { would: 'remove', does: 'removes all but the oldest' },
}
const leave: AnswerOption = { answer: 'leave', does: 'leaves it as it is, and nobody is asked again' }
const leaveToOthers: AnswerOption = {
  answer: 'leave',
  does: 'leaves it to those who look after it, and nobody is asked again',
}

/**
 * Lists the decisions available for a difference. `can` reports what each system supports, and `names` describes the
 * affected resources. The last option changes nothing.
 */
export function driftAnswers(
  { class: kind, system, triage, would, answers = [] }: Difference,
  can: (system: string, verb: Verb) => boolean,
  names: string,
): readonly AnswerOption[] {
  const specificAnswers: readonly string[] =
    kind === 'unowned' ? ['quarantine', 'adopt'] : kind === 'extra' || kind === 'stuck' ? ['quarantine'] : answers
  const repair =
    would !== undefined && can(system, would)
      ? [
          {
            answer: 'repair',
            does:
              triage === 'danger' ? 'does this. Nothing brings back what is lost' : repairText(would, system, names),
          },
        ]
      : []
  const others = specificAnswers.flatMap((answer) => {
    if (answer.startsWith(followPrefix)) {
      const side = answer.slice(followPrefix.length)
      return [{ answer, does: `takes over what ${side === desiredSource ? 'the record' : side} says` }]
    }
    const action = answerActions[answer]
    return action !== undefined && can(system, action.would) ? [{ answer, does: action.does }] : []
  })
  return [...repair, ...others, kind === 'unowned' ? leaveToOthers : leave]
}

function repairText(would: Verb, system: string, names: string): string {
  const where = system === desiredSource ? 'the record' : system
  const descriptions: Readonly<Record<Verb, string>> = {
    create: `creates ${names} in ${where}`,
    update: `updates ${names} in ${where}`,
    remove: `removes ${names} from ${where}`,
    restart: `restarts ${names}`,
    quarantine: `stops ${names}, and keeps the data`,
    link: `notes the name of ${names}`,
    import: `puts ${names} on record`,
  }
  return descriptions[would]
}

/** Returns the difference with `would` set to the action that its decision implies. */
export function applyAnswer(difference: Difference): Difference {
  const { answer } = difference
  if (answer === undefined) return difference
  const would = answer.startsWith(followPrefix) ? 'import' : answerActions[answer]?.would
  return would === undefined ? difference : { ...difference, would }
}

/** Reports whether the operator's decision calls for an action. */
export function answerRequiresAction({ answer = '' }: Pick<Difference, 'answer'>): boolean {
  return answer === 'repair' || answer in answerActions || answer.startsWith(followPrefix)
}
