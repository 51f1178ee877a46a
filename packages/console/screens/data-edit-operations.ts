/**
 * Converts an edited JSON value into operations on the changed fields only, so that concurrent edits to other fields
 * are preserved.
 */
import type { TypedOperation } from '@skein/core/plugin'
import { isObject } from '@skein/core/base'

type Fields = Readonly<Record<string, unknown>>
type Differ = (before: unknown, after: unknown) => readonly Omit<TypedOperation, 'type'>[]

const differs: Readonly<Record<string, Differ>> = {
  register: (_, value) => [{ op: 'set', value }],
  record(before, after) {
    if (!isObject(after)) throw new TypeError('A record must be an object: {"field": value}.')
    const removed: (readonly string[])[] = []
    const set = changedFields(before as Fields, after, [], removed)
    return [
      ...(Object.keys(set).length === 0 ? [] : [{ op: 'set', fields: set }]),
      ...(removed.length === 0 ? [] : [{ op: 'unset', paths: removed }]),
    ]
  },
  counter(before, after) {
    if (!Number.isSafeInteger(after)) throw new TypeError('A counter must be an integer.')
    return [{ op: 'incr', by: Number(after) - Number(before) }]
  },
  flag(_, after) {
    if (typeof after !== 'boolean') throw new TypeError('A flag must be true or false.')
    return [{ op: after ? 'enable' : 'disable' }]
  },
  set(before, after) {
    if (!Array.isArray(after)) throw new TypeError('A set must be an array: ["a", "b"].')
    const [added, removed] = [
      without(after, before as readonly unknown[]),
      without(before as readonly unknown[], after),
    ]
    return [
      ...(added.length === 0 ? [] : [{ op: 'add', values: added }]),
      ...(removed.length === 0 ? [] : [{ op: 'remove', values: removed }]),
    ]
  },
  text: (find, text) => [{ op: 'replace', find, text }],
  doc(before, after) {
    if (!isObject(after)) throw new TypeError('A doc must be an object: {"field": value}.')
    return changedLocations(before, after, [])
  },
}

export const isEditable = (type: string): boolean => Object.hasOwn(differs, type)

/** A text is edited as it is, and any other value as JSON. */
export const editorText = (type: string, value: unknown): string =>
  type === 'text' ? String(value) : JSON.stringify(value, undefined, 2)

export interface Edited {
  readonly operations: readonly TypedOperation[]
  /** Why the text is not a valid value of the type. */
  readonly error?: string
}

/** Returns the operations that turn `before` into the value in an editor's text. */
export function tryOperationsFor(type: string, before: unknown, text: string): Edited {
  try {
    const after: unknown = type === 'text' ? text : JSON.parse(text)
    const operations = isEqual(before, after) ? [] : (differs[type]?.(before, after) ?? [])
    return { operations: operations.map((operation) => ({ type, ...operation }) as TypedOperation) }
  } catch (error) {
    return { operations: [], error: (error as Error).message }
  }
}

/** Compares the objects of a doc by field, and its lists by item unless their length has changed. */
function changedLocations(before: unknown, after: unknown, path: readonly (string | number)[]): ReturnType<Differ> {
  if (isEqual(before, after)) return []
  if (Array.isArray(before) && Array.isArray(after) && before.length === after.length)
    return after.flatMap((item, index) => changedLocations(before[index], item, [...path, index]))
  if (!isObject(before) || !isObject(after)) return [{ op: 'set', path, value: after }]
  return Object.keys({ ...before, ...after }).flatMap((name) =>
    Object.hasOwn(after, name)
      ? changedLocations(before[name], after[name], [...path, name])
      : [{ op: 'unset', path: [...path, name] }],
  )
}

/**
 * Returns the fields to set, and appends the paths of deleted fields to `removed`. Nested objects are compared field by
 * field.
 */
function changedFields(before: Fields, after: Fields, path: readonly string[], removed: (readonly string[])[]): Fields {
  for (const name of Object.keys(before)) if (!Object.hasOwn(after, name)) removed.push([...path, name])
  const changed = Object.entries(after).flatMap(([name, value]) => {
    const old = before[name]
    if (isEqual(old, value)) return []
    if (!isObject(old) || !isObject(value)) return [[name, value] as const]
    const nested = changedFields(old, value, [...path, name], removed)
    return Object.keys(nested).length === 0 ? [] : [[name, nested] as const]
  })
  return Object.fromEntries(changed)
}

const without = (items: readonly unknown[], others: readonly unknown[]): readonly unknown[] =>
  items.filter((item) => !others.some((other) => isEqual(item, other)))

/** Deep equality, ignoring the order of fields. */
function isEqual(a: unknown, b: unknown): boolean {
  if (!isObject(a) || !isObject(b)) {
    if (!Array.isArray(a) || !Array.isArray(b)) return a === b
    return a.length === b.length && a.every((item, index) => isEqual(item, b[index]))
  }
  const names = Object.keys(a)
  return (
    names.length === Object.keys(b).length && names.every((name) => Object.hasOwn(b, name) && isEqual(a[name], b[name]))
  )
}
