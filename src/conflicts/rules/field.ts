/** Two concurrent writers gave one field different values. */
import { equalBytes } from '../../base/bytes.ts'
import { none } from '../../base/short-lists.ts'
import type { Value } from '../../base/value.ts'
import { rootPath } from '../../crdt/merge-cell.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { bucketOf, namesIn, touchOf, under } from './edits.ts'
import { kindOfRule, type Rival, type RuleKind, type RuleVerdict, type Touch } from './rule.ts'
import { areEqual } from './rival-values.ts'
import { someTexts } from './settings.ts'

export const field: RuleKind = kindOfRule({
  name: 'field',
  says: 'two concurrent writes gave one field different values',
  severity: 'medium',
  safe: 'keep-last',
  advice:
    'Pick a side, which undoes the whole change of the others, or write a merged value. Until then the newer value is shown.',
  isPerEntry: true,
  lastsWhile: 'values-conflict',
  settings: { 'fields?': someTexts },
  touches: ({ puts }, { prefix, settings }) => {
    const fields = settings['fields'] as readonly string[] | undefined
    const touches: Touch[] = []
    for (const put of under(prefix, puts)) {
      const { key, type, path } = put
      if (type === register.id && fields === undefined && path === rootPath) touches.push(touchOf(put, bucketOf(key)))
      const [name] = type === record.id ? namesIn(path) : none
      if (name !== undefined && fields?.includes(name) !== false) touches.push(touchOf(put, bucketOf(key, name)))
    }
    return touches
  },
  judge: (a, b) => {
    const { touch: one } = a
    const { touch: other } = b
    if (one.type !== other.type) return undefined
    if (one.path === other.path) return sameValue(a, b) ? undefined : verdictOnEntry(a)
    // A value and the fields of an object in the same place: only one of them is shown.
    const [upper, lower] = namesIn(one.path).length < namesIn(other.path).length ? [a, b] : [b, a]
    if (!isWithin(namesIn(upper.touch.path), namesIn(lower.touch.path)) || isEmptyObject(upper)) return undefined
    return verdictOnEntry(upper)
  },
  agree: areEqual,
})

/** Whether the path `inner` leads to something inside of `outer`. */
export function isWithin(outer: readonly string[], inner: readonly string[]): boolean {
  return outer.length > 0 && outer.length < inner.length && outer.every((name, at) => name === inner[at])
}

export function sameValue({ touch: a }: Rival, { touch: b }: Rival): boolean {
  return a.value !== undefined && b.value !== undefined && equalBytes(a.value, b.value)
}

/** An object is written as `{}` and its fields, so `{}` contradicts none of them. */
function isEmptyObject({ touch: { value } }: Rival): boolean {
  return value?.length === 1 && value[0] === 0x80
}

/** All fields of an entry share one case, so fields that were written together are decided together. */
function verdictOnEntry({ touch: { key, type, path } }: Rival): RuleVerdict {
  return { subject: [key, type, none], target: { key, type, path } }
}

/** The subject is the field that was touched, and a decision writes it. */
export function verdictOn({ touch: { key, type, path } }: Rival): RuleVerdict {
  const names: Value = type === record.id ? namesIn(path) : []
  return { subject: [key, type, names], target: { key, type, path } }
}
