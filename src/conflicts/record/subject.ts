/** The subject of a conflict, from which its id derives. */
import { digestOf } from '../../base/encoding/value-digest.ts'
import { asList, type Value } from '../../base/encoding/value.ts'
import { isUserKey } from '../rules/finding.ts'

/** What a conflict is about. Its id is derived from this, and so is the same on every node and for every recurrence. */
export type Subject =
  | readonly [kind: 'entry', key: string]
  | readonly [kind: 'claim', key: string]
  /** A violation that spans entries. `signature` identifies the rule with its settings. */
  | readonly [kind: 'invariant', signature: string, about: readonly Value[]]
  /** A report about several entries, or about a deleted space. */
  | readonly [kind: 'report', name: string]

export function conflictId(space: string, subject: Subject): string {
  return digestOf([space, subject])
}

export function parseSubject(value: Value | undefined): Subject | undefined {
  const [kind, name, about] = asList(value)
  if (typeof name !== 'string') return undefined
  if (kind === 'entry' || kind === 'claim') return isUserKey(name) ? [kind, name] : undefined
  if (kind === 'invariant') return Array.isArray(about) ? [kind, name, about as readonly Value[]] : undefined
  return kind === 'report' ? [kind, name] : undefined
}
