/**
 * Translates between the field names in the code and the names stored in task records. For example, `choice` is stored
 * as `answer`. The stored names never change, because data directories and peers of versions 0.2 and 0.3 use them.
 * Every write of these structures passes through an `encode` function, and every read through the matching `decode`
 * function.
 *
 * Encoding and decoding are the same operation: both swap the two names. A stored record that wrongly contains `choice`
 * therefore decodes to `answer`, which the code ignores, just as a 0.3 node ignores a stored `choice`.
 */
import { asFields, isObject, type Fields, type Value } from '../base/encoding/value.ts'

type Swaps = ReadonlyMap<string, string>

/** Builds a two-way mapping between names in the code (the keys of `literals`) and stored names (its values). */
function swapsOf(literals: Readonly<Record<string, string>>): Swaps {
  const pairs = Object.entries(literals)
  return new Map([...pairs, ...pairs.map(([name, literal]) => [literal, name] as const)])
}

const effectFields = swapsOf({ idempotencyWindowMs: 'keyForMs', visibilityDelayMs: 'findAfterMs' })
const spendFields = swapsOf({ nonRefundable: 'keep' })
const endFields = swapsOf({ isNonRetryable: 'isForGood', wasNotFound: 'hasLooked', blockedBy: 'behind' })
const endKinds = swapsOf({ unknown: 'unclear' })
const decisionFields = swapsOf({ choice: 'answer', isApproved: 'isAgreed' })
const escalationReasons = swapsOf({ duplicate_effect: 'twice', attempts_exhausted: 'spent' })

function swapFields(value: object, swaps: Swaps): Fields {
  const fields = value as Fields
  // Avoid copying if no field needs renaming. That is the usual case, and records are decoded on every read.
  if (!Object.keys(fields).some((name) => swaps.has(name))) return fields
  return Object.fromEntries(Object.entries(fields).map(([name, field]) => [swaps.get(name) ?? name, field]))
}

/** Encodes a task's `options`, or the task template of a schedule. */
export function encodeSettings(settings: object): Fields {
  const { effect, spend } = settings as Fields
  return {
    ...settings,
    ...(isObject(effect) && { effect: swapFields(effect, effectFields) }),
    ...(isObject(spend) && { spend: encodeSpend(spend) }),
  }
}

export function decodeSettings(stored: Value | undefined): Fields {
  return encodeSettings(asFields(stored))
}

export function encodeSpend(spend: object): Fields {
  return swapFields(spend, spendFields)
}

export function decodeSpend(stored: Value | undefined): Fields {
  return encodeSpend(asFields(stored))
}

/** Returns the stored name for an attempt's outcome kind. Audit lines use the stored name too. */
export function encodeEndKind(kind: string): string {
  return endKinds.get(kind) ?? kind
}

export function encodeAttemptEnd(end: object): Fields {
  const fields = swapFields(end, endFields)
  const { kind } = fields
  return typeof kind === 'string' && endKinds.has(kind) ? { ...fields, kind: encodeEndKind(kind) } : fields
}

export function decodeAttemptEnd(stored: Value | undefined): Fields {
  return encodeAttemptEnd(asFields(stored))
}

export function encodeDecision(decision: object): Fields {
  return swapFields(decision, decisionFields)
}

export function decodeDecision(stored: Value | undefined): Fields {
  return encodeDecision(asFields(stored))
}

/**
 * Returns the stored name of an escalation reason. That name appears in the subject and id of the escalation's
 * conflict, and in declared rules.
 */
export function encodeEscalationReason(reason: string): string {
  return escalationReasons.get(reason) ?? reason
}

export function decodeEscalationReason(literal: string): string {
  return encodeEscalationReason(literal)
}
