/**
 * Converts `Handling` to and from its frozen form in rule sets and conflict records, which nodes of 0.7 also enforce.
 *
 * | Stored                             | Meaning              |
 * | ---------------------------------- | -------------------- |
 * | `safe: 'hold'`                     | `hold: true`         |
 * | `safe: 'keep-both'`, `'keep-last'` | `hold: false`        |
 * | `decides: 'person'`                | `needsPerson: true`  |
 * | `decides: 'agent'`                 | `needsPerson: false` |
 * | `decides: 'anyone'`                | and `isEscalated`    |
 */
import type { Fields } from '../../base/encoding/value.ts'
import type { Handling } from './rule-interface.ts'

export function encodeHandling({ hold, needsPerson, isEscalated }: Partial<Handling>): Fields {
  const withoutPerson = isEscalated === true ? 'anyone' : 'agent'
  return {
    ...(hold !== undefined && { safe: hold ? 'hold' : 'keep-both' }),
    ...(needsPerson !== undefined && { decides: needsPerson ? 'person' : withoutPerson }),
  }
}

/** Omits what is missing or malformed, so that the default of the rule's kind applies. */
export function parseHandling({ safe, decides }: Fields): Partial<Handling> {
  return {
    ...(safe === 'hold' && { hold: true }),
    ...((safe === 'keep-both' || safe === 'keep-last') && { hold: false }),
    ...(decides === 'person' && { needsPerson: true }),
    ...(decides === 'agent' && { needsPerson: false }),
    ...(decides === 'anyone' && { needsPerson: false, isEscalated: true }),
  }
}

/** Returns a stored rule as an application declares it. */
export function toDeclaredRule(stored: Fields): Fields {
  const { safe: _safe, decides: _decides, judged: _judged, ...settings } = stored
  const { isEscalated: _isEscalated, ...handling } = parseHandling(stored)
  return { ...settings, ...handling }
}
