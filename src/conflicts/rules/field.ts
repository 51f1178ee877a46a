/** The `field` rule: two concurrent writers set one field to different values. */
import { equalBytes } from '../../base/bytes.ts'
import { none } from '../../base/short-lists.ts'
import type { Value } from '../../base/value.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { bucketOf, fieldNamesOf, touchOf, withKeyPrefix } from './edits.ts'
import { defineRule, type ConcurrentWrite, type RuleKind, type RuleVerdict, type Touch } from './rule.ts'
import { areValuesEqual } from './rival-values.ts'
import { nonEmptyStringList } from './settings.ts'

export const field: RuleKind = defineRule({
  name: 'field',
  says: 'two concurrent writes gave one field different values',
  severity: 'medium',
  safe: 'keep-last',
  advice:
    'Pick a side, which undoes the whole change of the others, or write a merged value. Until then the newer value is shown.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: { 'fields?': nonEmptyStringList },
  touches: ({ puts }, { prefix, settings }) => {
    const fields = settings['fields'] as readonly string[] | undefined
    const touches: Touch[] = []
    for (const put of withKeyPrefix(prefix, puts)) {
      const { key, type, path } = put
      if (type === register.id && fields === undefined && path === rootPath) touches.push(touchOf(put, bucketOf(key)))
      const [name] = type === record.id ? fieldNamesOf(path) : none
      if (name !== undefined && fields?.includes(name) !== false) touches.push(touchOf(put, bucketOf(key, name)))
    }
    return touches
  },
  judge: (a, b) => {
    const { touch: first } = a
    const { touch: second } = b
    if (first.type !== second.type) return undefined
    if (first.path === second.path) return sameValue(a, b) ? undefined : verdictOnEntry(a)
    // One writer set a value where the other wrote the fields of an object. Only one of the two is visible.
    const [upper, lower] = fieldNamesOf(first.path).length < fieldNamesOf(second.path).length ? [a, b] : [b, a]
    if (!isWithin(fieldNamesOf(upper.touch.path), fieldNamesOf(lower.touch.path)) || isEmptyObject(upper))
      return undefined
    return verdictOnEntry(upper)
  },
  agree: areValuesEqual,
})

/** Whether the path `inner` leads to something inside of `outer`. */
export function isWithin(outer: readonly string[], inner: readonly string[]): boolean {
  return outer.length > 0 && outer.length < inner.length && outer.every((name, at) => name === inner[at])
}

export function sameValue({ touch: a }: ConcurrentWrite, { touch: b }: ConcurrentWrite): boolean {
  return a.value !== undefined && b.value !== undefined && equalBytes(a.value, b.value)
}

/** An object is written as `{}` and its fields, so `{}` contradicts none of them. */
function isEmptyObject({ touch: { value } }: ConcurrentWrite): boolean {
  return value?.length === 1 && value[0] === 0x80
}

/** All fields of an entry share one case, so fields that were written together are decided together. */
function verdictOnEntry({ touch: { key, type, path } }: ConcurrentWrite): RuleVerdict {
  return { subject: [key, type, none], target: { key, type, path } }
}

/** Returns a verdict whose subject, and whose target for a decision, is the touched field. */
export function verdictOnField({ touch: { key, type, path } }: ConcurrentWrite): RuleVerdict {
  const names: Value = type === record.id ? fieldNamesOf(path) : []
  return { subject: [key, type, names], target: { key, type, path } }
}
