/**
 * The memory type, subject names, and a memory's text form. The console imports this file, so it must not depend on
 * Node.js.
 */
import type { Fields } from '@skein/core/base'

export interface Memory {
  /** The name of the subject, such as `customers/bob`. */
  readonly about: string
  readonly key: string
  /** `{ text }` for a fact, `{ text, to }` for a relation, `{ type }` for the type of an entity, or any other object. */
  readonly value: Fields
  readonly reason?: string
  /** The id (entry key) of the memory that this memory corrects. */
  readonly replaces?: string
  /** What the writer's library keeps beside the value. The node does not interpret it. */
  readonly annotation?: string
}

/**
 * Maximum length of a subject's name or a key. It is longer than any real name, and three such names still fit in one
 * MCP tool response.
 */
export const maxNameCharacters = 800

/**
 * The key of the memory that holds an entity's type. It sorts before the keys of the entity's facts, which are digests.
 */
export const typeKey = '$type'

/**
 * Splits a subject's name into its labels: `customers/bob` becomes `['customers', 'bob']`. (LangGraph calls such a list
 * a namespace.)
 *
 * Within a label, `%2F` stands for a slash, `%252F` for the literal text `%2F`, and so on. With this escaping, every
 * string names exactly one subject.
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

/**
 * Renders a memory as a sentence. A structured value, unlike a plain fact or relation, is rendered as its key followed
 * by its JSON.
 */
export function memoryText({ key, value }: Pick<Memory, 'key' | 'value'>): string {
  if (key === typeKey && typeof value['type'] === 'string') return value['type']
  const { text, to, ...others } = value
  if (typeof text !== 'string' || Object.keys(others).length > 0) return `${key}: ${JSON.stringify(value)}`
  return typeof to === 'string' ? `${text} ${to}` : text
}
