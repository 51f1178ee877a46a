/**
 * Schemas for the definition of a new task, apart from its id. They validate tasks from applications and clients, parse
 * task records, and document the API.
 */
import { limits } from '../base/limits.ts'
import { every } from './every.ts'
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
/** Far more versions than any application has. */
const maxVersion = 1_000_000
/** Maximum number of dependencies of a task. Each is read whenever the task is evaluated. */
const maxDependencies = 100

const positiveCount = (description: string, maximum?: number): Schema<number> => ({
  ...count(description, maximum),
  minimum: 1,
})

const idForm = { pattern: '^[^/]+/[\\s\\S]', examples: ['review/40'] }
export const taskId = { ...string, ...idForm, description: 'The name of the task and its key, such as `review/40`.' }

export const leaseMs: Schema<number> = positiveCount(
  'The attempt is lost after so many milliseconds without a sign of life: 30,000 by default.',
  maxLeaseMs,
)

/** The provider's capabilities, which determine what happens after a lost attempt. */
const effect = object(
  {
    'keyForMs?': positiveCount('For so long the provider recognises a repeated call by its idempotency key.'),
    'findAfterMs?': count(
      'The provider can be asked for the thing, which shows there after this time at the latest.',
      maxLeaseMs,
    ),
    // Operators click this link, so it must be an HTTP or HTTPS URL.
    'link?': {
      ...string,
      maxLength: limits.reasonBytes,
      pattern: '^https?://[^{}\\s]+\\{receipt\\}[^{}\\s]*$',
      examples: ['https://shop.example/refunds/{receipt}'],
      description: 'A web address with `{receipt}` in it, where the provider shows what it made.',
    },
  },
  'The task changes something outside, and a lost attempt is not repeated blindly.',
)
export type Effect = ValueOf<typeof effect>

export const spend = object(
  {
    budget: string,
    amount: { ...integer, minimum: 1 },
    'keep?': { ...boolean, description: 'The amount does not come back when the thing is undone.' },
  },
  'Reserved when the task begins, spent when it is done.',
)
export type Spend = ValueOf<typeof spend>

export const newTask = {
  input: jsonValue,
  'priority?': { ...count('0 comes first; 2 by default.', lowestPriority) },
  'notBefore?': count('Not before this time, in milliseconds since 1970.'),
  'after?': { ...listOf(taskId), maxItems: maxDependencies, description: 'The ids of tasks that must be done first.' },
  'attempts?': positiveCount('After so many failed attempts, somebody has to decide: 5 by default.', maxAttempts),
  'leaseMs?': leaseMs,
  'effect?': effect,
  'exclusive?': {
    ...boolean,
    description: 'One node at a time works on it, also while the network is cut. The node needs an arbiter.',
  },
  'approve?': { ...boolean, description: 'Somebody must agree before the first attempt.' },
  'ask?': object(
    {
      question: string,
      'options?': listOf(string),
      'owner?': string,
      'effects?': {
        ...listOf(string),
        description: 'What follows from each option.',
      },
    },
    'Nobody works on the task: its result is the answer to this question.',
  ),
  'spend?': spend,
  'undo?': { ...boolean, description: 'The result can be taken back, by the task `NAME:undo`.' },
  'every?': every,
  'version?': positiveCount('Programs of a lower version leave the task alone.', maxVersion),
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
