/**
 * The decisions available for an escalated task: when each is appropriate and what it does, with the recommended one
 * first. The console, the command line, HTTP and MCP all show the same list.
 */
import type { Value } from '../base/value.ts'
import { jsonValue, object, string, boolean, integer, type ValueOf } from '../base/schema.ts'
import { repairQuestion } from './repair-question.ts'
import { receiptsOf, type Escalation, type EscalationReason } from './phase.ts'
import type { Task } from './task.ts'

export const taskDecisionOption = object({
  answer: string,
  'when?': { ...string, description: 'When it is right.' },
  effect: { ...string, description: 'What follows from it.' },
  'acts?': { ...boolean, description: 'Something is done outside.' },
  'takesReceipt?': { ...boolean, description: 'The name of the thing at its provider may follow.' },
  'isRecommended?': boolean,
})
export type TaskDecisionOption = ValueOf<typeof taskDecisionOption>

/**
 * The current state at the provider. `isMissing` means that the provider does not have the resource, although the
 * visibility delay has passed.
 */
export const currentObservation = object(
  { at: integer, says: string, 'shows?': jsonValue, 'receipt?': string, 'isMissing?': boolean },
  'The present state at the provider. Only in the answer of `look`.',
)
export type CurrentObservation = ValueOf<typeof currentObservation>

export type DuplicateRisk = 'none' | 'high'

/** Rates whether the external effect may already have happened, so that a wrong decision would duplicate it. */
export function duplicateRisk(why: Value | undefined): DuplicateRisk {
  return why === 'unknown' || why === 'twice' ? 'high' : 'none'
}

const passedToApplication = 'The program that asks gets this answer.'

const standardOptions: Readonly<Record<string, Omit<TaskDecisionOption, 'answer'>>> = {
  yes: { when: 'It should happen', effect: 'A worker does it.' },
  no: { when: 'It should not happen', effect: 'It is not done.' },
  done: {
    when: 'The provider has it',
    effect: 'The receipt is recorded. Nothing happens outside.',
    takesReceipt: true,
  },
  drop: {
    when: 'Nobody needs it any more',
    effect: 'No worker takes the task again. Anything that was done outside stays.',
  },
  retry: { when: 'The cause is repaired', effect: 'A worker tries it again.' },
  keep: { when: 'All of it is wanted', effect: 'Everything stays as it is. Nothing happens outside.' },
}

/** Returns the available decisions. An empty list means that any text is accepted. */
export function decisionOptionsOf(question: Escalation, task: Task): readonly TaskDecisionOption[] {
  const { settings, inputs, steps } = task
  const { why, options } = question
  const isEffect = settings.effect !== undefined
  if (why === 'ask') {
    const { effects } = settings.ask ?? {}
    return options.map((answer, at) => ({ answer, effect: effects?.[at] ?? passedToApplication }))
  }
  const candidates = options.map((answer): TaskDecisionOption => {
    if (why === 'input' && answer !== 'keep' && answer !== 'drop') {
      const input = inputs[Number(answer) - 1] ?? null
      return { answer, when: `This one counts: ${JSON.stringify(input)}`, effect: 'A worker does it with this input.' }
    }
    if (answer === 'repeat') return { answer, ...repeatOption(task) }
    if (why === 'twice' && answer.startsWith('undo ')) {
      const [receipt, others] = [answer.slice(5), receiptsOf(task).filter((other) => `undo ${other}` !== answer)]
      const effect = `A worker takes ${receipt} back, outside.`
      return { answer, when: `Only ${others.join(' and ')} is wanted`, effect, acts: true }
    }
    const standard = Object.hasOwn(standardOptions, answer) ? standardOptions[answer] : undefined
    if (standard === undefined) return { answer, effect: passedToApplication }
    const compensates = (answer === 'drop' || answer === 'no') && steps.length > 0
    const effect = compensates ? 'Its finished steps are taken back, the last one first.' : standard.effect
    const acts = compensates || (isEffect && (answer === 'yes' || answer === 'retry'))
    return { answer, ...standard, effect, ...(acts && { acts }) }
  })
  const best = recommended(why, task)
  return best === undefined ? candidates : recommendFirst(candidates, ({ answer }) => answer.startsWith(best))
}

function repeatOption({ settings: { effect } }: Task): Omit<TaskDecisionOption, 'answer'> {
  // With a new idempotency key, the provider would create a new resource. A provider without keys is queried first
  // instead.
  return effect?.findAfterMs !== undefined && effect.keyForMs === undefined
    ? {
        when: 'You are not sure, or it is not there',
        effect: 'The provider is asked again, and called only if it has nothing.',
        acts: true,
      }
    : {
        when: 'The provider does not have it',
        effect: 'It is done again. If it had happened, it happens twice.',
        acts: true,
      }
}

/** Returns the decision that is safe whatever has happened. Most approvals and free-form prompts have none. */
function recommended(why: EscalationReason, task: Task): string | undefined {
  const { effect } = task.settings
  if (why === 'unknown')
    return effect?.findAfterMs !== undefined && effect.keyForMs === undefined ? 'repeat' : undefined
  if (why === 'approve') return repairQuestion(task.inputs[0])?.harmless
  if (why !== 'twice') return undefined
  return `undo ${receiptsOf(task).at(-1) ?? ''}`
}

function recommendFirst(
  options: readonly TaskDecisionOption[],
  isBest: (answer: TaskDecisionOption) => boolean,
  overrides: Partial<TaskDecisionOption> = {},
): readonly TaskDecisionOption[] {
  const best = options.find(isBest)
  if (best === undefined) return options
  const others = options.filter((option) => option !== best).map(({ isRecommended: _no, ...option }) => option)
  return [{ ...best, ...overrides, isRecommended: true }, ...others]
}

/** Updates the available decisions with an observation of the provider. */
export function optionsAfterObservation(
  options: readonly TaskDecisionOption[],
  { receipt, isMissing }: CurrentObservation,
): readonly TaskDecisionOption[] {
  if (receipt !== undefined) {
    const answer = { answer: `done ${receipt}`, when: `The provider has it: ${receipt}` }
    return recommendFirst(options, (option) => option.answer === 'done', answer).map(({ takesReceipt, ...option }) =>
      takesReceipt === true && option.isRecommended !== true ? { ...option, takesReceipt } : option,
    )
  }
  if (isMissing !== true) return options
  return recommendFirst(options, ({ answer }) => answer === 'repeat', { when: 'The provider does not have it' })
}

/** Returns one sentence of advice on what to do next. */
export function adviceOf(why: EscalationReason, answers: readonly TaskDecisionOption[]): string {
  const [best] = answers
  if (best === undefined) return 'Answer in your own words.'
  if (best.isRecommended === true) return `Answer “${best.answer}”: ${best.effect}`
  if (why === 'unknown') return 'Look for it at the provider, then answer.'
  if (why === 'twice') return 'Look at the provider, and take back what is too much.'
  return `Answer with one of: ${answers.map(({ answer }) => answer).join(', ')}.`
}
