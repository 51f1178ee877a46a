/**
 * The memory type, subject names, and a memory's text form. The console imports this file, so it must not depend on
 * Node.js.
 */
import type { Fields } from '../../src/base/value.ts'

export interface Memory {
  /** The name of the subject, such as `customers/bob`. */
  readonly about: string
  readonly key: string
  /** `{ text }` for a fact, `{ text, to }` for a relation, `{ type }` for the type of an entity, or any other object. */
  readonly value: Fields
  readonly reason?: string
  /** The entry of the memory that this one corrects. */
  readonly replaces?: string
}

/** The key that holds an entity's type. It sorts before the facts, whose keys are digests. */
export const typeKey = '$type'

/**
 * Splits a subject's name into its labels. A subject is a list of labels such as `['customers', 'bob']` (a namespace in
 * LangGraph), whose name is `customers/bob`. A slash inside a label is escaped as `%2F`, and a literal `%2F` gets an
 * additional `25`, so every string names exactly one subject.
 */
export function subjectLabels(name: string): string[] {
  return name
    .split('/')
    .map((label) => label.replaceAll(/%((?:25)*)2F/g, (_, more: string) => (more === '' ? '/' : `%${more.slice(2)}2F`)))
}

export function subjectName(labels: readonly string[]): string {
  return labels
    .map((label) =>
      label.replaceAll(/\/|%((?:25)*)2F/g, (match, more: string) => (match === '/' ? '%2F' : `%25${more}2F`)),
    )
    .join('/')
}

/** Renders a memory as a sentence. A value that is more than a text is prefixed with its key. */
export function memoryText({ key, value }: Pick<Memory, 'key' | 'value'>): string {
  if (key === typeKey && typeof value['type'] === 'string') return value['type']
  const { text, to, ...others } = value
  if (typeof text !== 'string' || Object.keys(others).length > 0) return `${key}: ${JSON.stringify(value)}`
  return typeof to === 'string' ? `${text} ${to}` : text
}
