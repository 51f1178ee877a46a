/**
 * Schemas for the definition of a new task, apart from its id. They validate tasks from applications and clients, parse
 * task records, and document the API.
 */
import { limits } from '../base/limits.ts'
import { taskPrefix } from '../base/reserved-keys.ts'
import { every } from './schedule.ts'
import {
  count,
  jsonValue,
  listOf,
  object,
  string,
  boolean,
  integer,
  type Schema,
  type ValueOf,
} from '../base/schema.ts'

export const lowestPriority = 4
export const maxLeaseMs = 86_400_000
/** Upper limit on the number of failed attempts that a task may allow before it is escalated. */
export const maxAttempts = 1_000
/** The highest task version that is accepted. It is far more than any application needs. */
const maxVersion = 1_000_000
/** Maximum number of dependencies of a task. Each is read whenever the task is evaluated. */
const maxDependencies = 100

const positiveCount = (description: string, maximum?: number): Schema<number> => ({
  ...count(description, maximum),
  minimum: 1,
})

export const taskId = {
  ...string,
  maxLength: limits.keyBytes - taskPrefix.length,
  pattern: '^[^/]+/[\\s\\S]',
  examples: ['review/40'],
  description: 'The task name and key, such as `review/40`.',
}

export const leaseMs: Schema<number> = positiveCount(
  'The attempt is lost after this many milliseconds without a heartbeat: 30,000 by default.',
  maxLeaseMs,
)

/** The provider's capabilities, which determine what happens after a lost attempt. */
const effect = object(
  {
    'idempotencyWindowMs?': positiveCount('How long the provider deduplicates calls by idempotency key.'),
    'visibilityDelayMs?': count(
      'Set if the provider can be queried for the resource: the maximum delay until a new resource is visible.',
      maxLeaseMs,
    ),
    'allowDuplicates?': {
      ...boolean,
      description: 'If both sides of a partition act, the task is done instead of being escalated as a duplicate.',
    },
    // Operators click this link, so it must be an HTTP or HTTPS URL.
    'link?': {
      ...string,
      maxLength: limits.reasonBytes,
      pattern: '^https?://[^{}\\s]+\\{receipt\\}[^{}\\s]*$',
      examples: ['https://shop.example/refunds/{receipt}'],
      description: "URL template of the provider's page for the resource. Must contain `{receipt}`.",
    },
  },
  'Marks the task as an external effect, so a lost attempt is not retried blindly.',
)
export type Effect = ValueOf<typeof effect>

export const spend = object(
  {
    budget: string,
    amount: { ...integer, minimum: 1 },
    'nonRefundable?': { ...boolean, description: 'The amount is not refunded if the task is undone.' },
  },
  'Reserved when the task starts, and spent when it is done.',
)
export type Spend = ValueOf<typeof spend>

/** Reports whether `charge` takes at least as much as `other`, from the same budget. */
export function coversSpend(charge: Spend, other: Spend): boolean {
  const isAsFinal = charge.nonRefundable === true || other.nonRefundable !== true
  return charge.budget === other.budget && charge.amount >= other.amount && isAsFinal
}

export const newTask = {
  input: jsonValue,
  'context?': {
    ...jsonValue,
    description:
      'What the caller observed, such as a time or a reason. Unlike the input, it may differ between callers that add the same task: one of them is kept.',
  },
  'priority?': { ...count('From 0 (first) to 4 (last); 2 by default.', lowestPriority) },
  'notBefore?': count('The earliest start time, in milliseconds since the Unix epoch.'),
  'after?': { ...listOf(taskId), maxItems: maxDependencies, description: 'The ids of tasks that must be done first.' },
  'attempts?': positiveCount('The task is escalated after this many failed attempts: 5 by default.', maxAttempts),
  'leaseMs?': leaseMs,
  'effect?': effect,
  'exclusive?': {
    ...boolean,
    description: 'Only one node at a time works on the task, even during a partition. Requires an arbiter.',
  },
  'approve?': { ...boolean, description: 'The task needs approval before its first attempt.' },
  'ask?': object(
    {
      question: string,
      'options?': listOf(string),
      'owner?': string,
      'effects?': {
        ...listOf(string),
        description: 'The consequence of each option.',
      },
    },
    'Makes the task a question. No worker runs it, and its result is the answer.',
  ),
  'spend?': spend,
  'undo?': { ...boolean, description: 'The result can be compensated by the task `NAME:undo`.' },
  'every?': every,
  'version?': positiveCount('Workers with a lower version do not take the task.', maxVersion),
}
export const taskSchema = object(newTask)
export interface NewTask extends ValueOf<typeof taskSchema> {}

const { input: _1, 'priority?': _2, 'notBefore?': _3, 'after?': _4, 'every?': _5, ...settings } = newTask
/** The settings stored in a task's record. */
export const taskSettings = object(settings)
export interface TaskSettings extends ValueOf<typeof taskSettings> {}

/** Settings that the worker requires. They override those of the caller that added the task. */
export const workerRequirements = object({
  'effect?': newTask['effect?'],
  'exclusive?': newTask['exclusive?'],
  'approve?': newTask['approve?'],
  'spend?': newTask['spend?'],
  'undo?': newTask['undo?'],
})
export type WorkerRequirements = ValueOf<typeof workerRequirements>
