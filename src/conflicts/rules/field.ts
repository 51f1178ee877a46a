/** The `field` rule: two concurrent writers set one field to different values. */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { bucketOf, fieldNamesOf, touchOf, withKeyPrefix } from './delta-edits.ts'
import { defineRule, type ConcurrentWrite, type RuleVerdict, type Touch } from './rule-interface.ts'
import { areValuesEqual } from './compare-concurrent-values.ts'
import { fieldNameList } from './common-setting-schemas.ts'

export const field = defineRule({
  name: 'field',
  description: 'concurrent writes set one field to different values',
  severity: 'medium',
  safe: 'keep-last',
  advice:
    'Pick a side, which wins in the fields that collide, or write a merged value. Until then the newer value is visible.',
  isPerEntry: true,
  openWhile: 'values-conflict',
  settings: { 'fields?': fieldNameList },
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
  evaluate: (a, b) => {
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

/** Reports whether the field path `inner` lies strictly inside `outer`. */
export function isWithin(outer: readonly string[], inner: readonly string[]): boolean {
  return outer.length > 0 && outer.length < inner.length && outer.every((name, at) => name === inner[at])
}

export function sameValue({ touch: a }: ConcurrentWrite, { touch: b }: ConcurrentWrite): boolean {
  return a.value !== undefined && b.value !== undefined && equalBytes(a.value, b.value)
}

/**
 * Reports whether a write put the empty object. A record stores a nested object as the marker `{}` plus one cell per
 * field, so the marker does not conflict with those fields.
 */
function isEmptyObject({ touch: { value } }: ConcurrentWrite): boolean {
  return value?.length === 1 && value[0] === 0x80
}

/**
 * Returns a verdict whose subject is the whole entry rather than the field. All fields of an entry thus share one case,
 * so one side wins in all fields that collide.
 */
function verdictOnEntry({ touch: { key, type, path } }: ConcurrentWrite): RuleVerdict {
  return { subject: [key, type, none], target: { key, type, path } }
}

/**
 * Returns a verdict about the single field that the write changed. Each field gets its own case, and a decision writes
 * only that field.
 */
export function verdictOnField({ touch: { key, type, path } }: ConcurrentWrite): RuleVerdict {
  const names: Value = type === record.id ? fieldNamesOf(path) : []
  return { subject: [key, type, names], target: { key, type, path } }
}
