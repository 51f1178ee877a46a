/**
 * Converts between a declared escalation policy and its stored form. Rule sets are replicated and compared as bytes, so
 * they keep the field names of version 0.3: `workflow` for the whole policy, `people` for `approvers`, and `settle` for
 * `resolution`.
 */
import { isObject, type Value } from '../../base/encoding/value.ts'

type Fields = Readonly<Record<string, Value>>

/** Converts a validated escalation policy to the fields under which a rule set stores it. */
export function encodeEscalation(declaration: Value | undefined): Fields {
  return isObject(declaration) ? { workflow: translate(declaration) } : {}
}

/**
 * Extracts the escalation policy from a stored rule set and converts it to its declared form, without validating it.
 */
export function decodeEscalation(ruleSet: Value | undefined): Fields {
  const stored = isObject(ruleSet) ? ruleSet['workflow'] : undefined
  return isObject(stored) ? translate(stored) : {}
}

/** Swaps declared and stored names, so the same function converts in both directions. */
function translate(escalation: Fields): Fields {
  const { policies } = escalation
  const translatePolicy = (policy: Value): Value => (isObject(policy) ? swap(policy, 'resolution', 'settle') : policy)
  return {
    ...swap(escalation, 'approvers', 'people'),
    ...(Array.isArray(policies) && { policies: (policies as readonly Value[]).map(translatePolicy) }),
  }
}

function swap(fields: Fields, a: string, b: string): Fields {
  return Object.fromEntries(
    Object.entries(fields).map(([name, value]) => [name === a ? b : name === b ? a : name, value]),
  )
}
