/**
 * The decisions available for an escalated task: when each is appropriate and what it does, with the recommended one
 * first. The console, the command line, HTTP and MCP all show the same list.
 */
import type { Value } from '../base/encoding/value.ts'
import { jsonValue, object, string, boolean, integer, type ValueOf } from '../base/schema.ts'
import { repairApprovalPrompt } from './drift/repair-approval.ts'
import { createdResources, type Escalation, type EscalationReason } from './task-state.ts'
import type { Task } from './task-record.ts'

export const taskDecisionOption = object({
  choice: string,
  'when?': { ...string, description: 'When this choice is appropriate.' },
  effect: { ...string, description: 'What the choice does.' },
  'isExternal?': { ...boolean, description: 'The choice causes a call to an external system.' },
  'takesReceipt?': {
    ...boolean,
    description: "The choice may be followed by the receipt, which is the provider's id for the resource.",
  },
  'isRecommended?': boolean,
})
export type TaskDecisionOption = ValueOf<typeof taskDecisionOption>

/**
 * The resource's current state at the provider. `isMissing` means that the provider does not have the resource,
 * although enough time has passed for a new resource to become visible.
 */
export const currentObservation = object(
  { at: integer, summary: string, 'state?': jsonValue, 'receipt?': string, 'isMissing?': boolean },
  'The current state at the provider. Only in the response of `verify`.',
)
export type CurrentObservation = ValueOf<typeof currentObservation>

export type DuplicateRisk = 'none' | 'high'

/** Rates whether the external effect may already have happened, so that a wrong decision would duplicate it. */
export function duplicateRisk(reason: Value | undefined): DuplicateRisk {
  return reason === 'unknown' || reason === 'duplicate_effect' ? 'high' : 'none'
}

const passedToApplication = 'The answer is passed to the application that asked.'

const standardOptions: Readonly<Record<string, Omit<TaskDecisionOption, 'choice'>>> = {
  yes: { when: 'It should happen', effect: 'A worker runs the task.' },
  no: { when: 'It should not happen', effect: 'The task does not run.' },
  done: {
    when: 'The provider has it',
    effect: 'The receipt is recorded. The provider is not called.',
    takesReceipt: true,
  },
  drop: {
    when: 'It is no longer needed',
    effect: 'The task is cancelled. External changes that it has made remain.',
  },
  retry: { when: 'The cause has been fixed', effect: 'A worker retries the task.' },
  keep: { when: 'All of it should stay', effect: 'Nothing is changed, and the provider is not called.' },
}

/** Returns the available decisions. An empty list means that any text is accepted. */
export function decisionOptionsOf(escalation: Escalation, task: Task): readonly TaskDecisionOption[] {
  const { settings, inputs, steps } = task
  const { reason, options } = escalation
  const isEffect = settings.effect !== undefined
  if (reason === 'ask') {
    const { effects } = settings.ask ?? {}
    return options.map((choice, at) => ({ choice, effect: effects?.[at] ?? passedToApplication }))
  }
  const candidates = options.map((choice): TaskDecisionOption => {
    if (reason === 'input' && choice !== 'keep' && choice !== 'drop') {
      const input = inputs[Number(choice) - 1] ?? null
      return {
        choice,
        when: `This input is correct: ${JSON.stringify(input)}`,
        effect: 'A worker runs the task with this input.',
      }
    }
    if (choice === 'repeat') return { choice, ...repeatOption(task) }
    if (reason === 'unknown' && choice === 'drop' && settings.spend !== undefined)
      return {
        choice,
        when: 'The provider does not have it',
        effect: 'The task is cancelled, and its amount is freed.',
      }
    if (reason === 'duplicate_effect' && choice.startsWith('undo ')) {
      const [receipt, others] = [choice.slice(5), createdResources(task).filter((other) => `undo ${other}` !== choice)]
      const effect = `A worker undoes ${receipt} at the provider.`
      return { choice, when: `Only ${others.join(' and ')} should stay`, effect, isExternal: true }
    }
    const standard = Object.hasOwn(standardOptions, choice) ? standardOptions[choice] : undefined
    if (standard === undefined) return { choice, effect: passedToApplication }
    const compensates = (choice === 'drop' || choice === 'no') && steps.length > 0
    const effect = compensates ? 'Its completed steps are compensated in reverse order.' : standard.effect
    const isExternal = compensates || (isEffect && (choice === 'yes' || choice === 'retry'))
    return { choice, ...standard, effect, ...(isExternal && { isExternal }) }
  })
  const best = recommended(escalation, task)
  return best === undefined ? candidates : recommendFirst(candidates, ({ choice }) => choice === best)
}

function repeatOption({ settings: { effect } }: Task): Omit<TaskDecisionOption, 'choice'> {
  // Describe what repeating the call would do. A call under a new idempotency key creates a new resource. However, if
  // the provider has no idempotency keys but can be queried, the worker first looks for an existing resource.
  return effect?.visibilityDelayMs !== undefined && effect.idempotencyWindowMs === undefined
    ? {
        when: 'You are not sure, or the provider does not have it',
        effect: 'The provider is checked again, and called only if the resource is missing.',
        isExternal: true,
      }
    : {
        when: 'The provider does not have it',
        effect: 'The call is repeated. If the first one took effect, this creates a duplicate.',
        isExternal: true,
      }
}

/**
 * Returns the decision to recommend: one that is safe whatever has happened at the provider. Returns undefined if there
 * is none, as for most approvals and free-form questions.
 */
function recommended({ reason, options }: Escalation, task: Task): string | undefined {
  const { effect } = task.settings
  if (reason === 'unknown')
    return effect?.visibilityDelayMs !== undefined && effect.idempotencyWindowMs === undefined ? 'repeat' : undefined
  if (reason === 'approve')
    return repairApprovalPrompt({ input: task.inputs[0], context: task.settings.context })?.harmless
  return reason === 'duplicate_effect' ? options.findLast((choice) => choice.startsWith('undo ')) : undefined
}

function recommendFirst(
  options: readonly TaskDecisionOption[],
  isBest: (choice: TaskDecisionOption) => boolean,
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
    const choice = { choice: `done ${receipt}`, when: `The provider has it: ${receipt}` }
    return recommendFirst(options, (option) => option.choice === 'done', choice).map(({ takesReceipt, ...option }) =>
      takesReceipt === true && option.isRecommended !== true ? { ...option, takesReceipt } : option,
    )
  }
  if (isMissing !== true) return options
  return recommendFirst(options, ({ choice }) => choice === 'repeat', { when: 'The provider does not have it' })
}

/** Returns one sentence of advice on what to do next. */
export function adviceOf(reason: EscalationReason, choices: readonly TaskDecisionOption[]): string {
  const [best] = choices
  if (best === undefined) return 'Answer in free text.'
  if (best.isRecommended === true) return `Choose “${best.choice}”: ${best.effect}`
  if (reason === 'unknown') return 'Check the provider, then decide.'
  if (reason === 'duplicate_effect') return 'Check the provider, and undo any duplicate.'
  return `Choose one of: ${choices.map(({ choice }) => choice).join(', ')}.`
}
