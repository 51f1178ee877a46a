/** The choice that a decision or proposal makes about a conflict, and its encoding in a cell. */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isObject, isStringArray, type Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import {
  anyFields,
  boolean,
  jsonValue,
  listOf,
  mapOf,
  object,
  oneOf,
  string,
  type Schema,
  type Serializable,
  type ValueOf,
} from '../../base/schema.ts'

export const decisionKinds = ['pick', 'combine', 'write', 'keep-both', 'compensate', 'dismiss'] as const
export type DecisionKind = (typeof decisionKinds)[number]

/**
 * An operation on an entry, with its arguments as further fields. `{ key, op: 'delete' }` without a type deletes the
 * entry.
 */
type OperationInput = { readonly key: string; readonly type?: string; readonly op: string } & {
  readonly [argument: string]: Value
}

export type EntryOperation = Serializable<OperationInput>

export const combinedFields: Schema<readonly string[]> = {
  ...listOf({ ...string, minLength: 1, maxLength: limits.keyBytes }),
  minItems: 1,
  maxItems: limits.conflictWrites,
  description:
    'For `combine`: the numbers whose changes add up, such as `points` or `stats.runs`. A register is `value`.',
}

export const conflictChoice = object(
  {
    kind: oneOf(decisionKinds),
    'side?': { ...string, description: 'The name of a side.' },
    'passages?': mapOf(
      string,
      'For a pick in a text, instead of `side`: by the id of a passage, the name of the version to keep, or `merged`. Other passages stay open.',
    ),
    'keepOnce?': {
      ...boolean,
      description: 'For a pick in a text, instead of `side`: where all sides made the same edit, keep it once.',
    },
    'fields?': combinedFields,
    'value?': {
      ...jsonValue,
      description: 'The right value of the one disputed field, or the correction of the only entry, as in `entries`.',
    },
    'entries?': {
      ...anyFields,
      description:
        'Corrections by key: the fields to set in a record or doc, the value of a register, counter, flag or set, or passages of a text with their replacements. `null` deletes an entry other than a register.',
    },
    'operations?': {
      type: 'array',
      minItems: 1,
      maxItems: limits.transactOperations,
      items: { ...object({ key: string, 'type?': string, op: string }), additionalProperties: true },
    } as Schema<readonly OperationInput[]>,
    'action?': string,
  },
  '`pick` keeps one side in the disputed fields. `combine` applies what every side did to the numbers in `fields`. `write` corrects the entries, with one of `value`, `entries` and `operations`. `compensate` names an external action and, optionally, the side that it undoes. `dismiss` requires a reason.',
)
export interface Choice extends Serializable<ValueOf<typeof conflictChoice>> {}

/** Reports whether a choice selects passages of a text, and not a side. */
export function picksPassages({ passages, keepOnce }: Choice): boolean {
  return passages !== undefined || keepOnce === true
}

export function choiceValue(choice: Choice): Readonly<Record<string, Value>> {
  const { kind, side, fields, value, operations, action } = choice
  return {
    kind,
    ...(side !== undefined && { side }),
    ...passageSelection(choice),
    ...(fields !== undefined && { fields }),
    ...(value !== undefined && { value }),
    ...(operations === undefined ? action !== undefined && { action } : { operations }),
  }
}

export function parseChoice(stored: Readonly<Record<string, Value>>): Choice | undefined {
  const { kind, side, fields, value, action, operations } = stored
  if (!(decisionKinds as readonly unknown[]).includes(kind)) return undefined
  // A decision to combine is stored as a `write` with `fields`, so that Skein 0.7 knows it for a decision.
  if (isStringArray(fields)) return { kind: 'combine', fields }
  return {
    kind: kind as DecisionKind,
    ...(typeof side === 'string' && { side }),
    ...passageSelection(stored),
    ...(value !== undefined && { value }),
    ...(areOperations(operations) ? { operations } : typeof action === 'string' && { action }),
  }
}

/** Returns the fields of a choice that select passages, as far as they are well-formed. */
function passageSelection({ passages, keepOnce }: Partial<Record<'passages' | 'keepOnce', Value | undefined>>): {
  passages?: Record<string, string>
  keepOnce?: true
} {
  const areNames = isObject(passages) && Object.values(passages).every((name) => typeof name === 'string')
  return { ...(areNames && { passages: passages as Record<string, string> }), ...(keepOnce === true && { keepOnce }) }
}

export function changesEntries({ kind }: Choice): boolean {
  return kind === 'pick' || kind === 'combine' || kind === 'write'
}

export function areOperations(value: Value | undefined): value is readonly EntryOperation[] {
  const isOperation = (item: Value): boolean =>
    isObject(item) && typeof item['key'] === 'string' && typeof item['op'] === 'string'
  return Array.isArray(value) && value.length > 0 && (value as readonly Value[]).every(isOperation)
}

/** Returns a digest that is equal for equivalent choices. */
export function choiceDigest(choice: Choice): string {
  if (picksPassages(choice)) return digestOf([choice.kind, passageSelection(choice)])
  const { kind, side, fields, value, entries, operations, action } = choice
  return digestOf([kind, side ?? null, value ?? null, operations ?? entries ?? action ?? fields ?? null])
}
