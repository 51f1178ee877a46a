/**
 * The `effect` rule: an external effect happened twice, because one idempotency key has two different receipts.
 *
 * Overwriting or deleting a receipt does not undo its effect. The write that does so therefore copies the receipt into
 * the record of the conflict that it could cause. Receipts with a time to live, and items of a log or set, are not
 * copied.
 */
import { none } from '../../base/collections/short-lists.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import type { Value } from '../../base/encoding/value.ts'
import { compareSiblings, sameDot } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { record } from '../../crdt/types/record.ts'
import { distinctCited, keysOf, type CitedValue } from './finding.ts'
import { defineRule, fieldName } from './rule-interface.ts'
import { nestable } from './delta-edits.ts'
import {
  fieldInCell,
  fieldValues,
  citeField,
  partWithFields,
  valueExcerpt,
  type FieldValue,
} from './invariant-interface.ts'

interface EffectReceipt {
  readonly idempotencyKey: Value
  readonly digest: string
  readonly citedValue: CitedValue
  readonly expires: number
}

export const doubleEffect = defineRule({
  name: 'effect',
  description: 'one idempotency key has two different receipts',
  severity: 'critical',
  hold: true,
  needsPerson: true,
  advice: 'Check with the provider what happened. Do not retry. If both effects happened, compensate one of them.',
  hasExternalEffects: true,
  hasSideForEachWrite: true,
  settings: {
    receipt: fieldName,
    'key?': fieldName,
  },
  invariant: ({ prefix, settings }) => {
    const { receipt: receiptField, key: keyField } = settings as { readonly receipt: string; readonly key?: string }
    const digestIn = ({ value = new Uint8Array(0), omittedBytes, ...cell }: CitedValue): string => {
      if (omittedBytes > 0) return String(omittedBytes)
      const receipt = cell.type === record.id ? tryDecodeValue(value) : fieldInCell(cell, value, receiptField)
      return digestOf(nestable(receipt ?? null))
    }
    const receiptsIn = (entry: Entry, part: string): readonly EffectReceipt[] =>
      fieldValues(entry, part, receiptField, 'all').flatMap((found) => {
        const key = keyField === undefined ? entry.key : idempotencyKeyOf(entry, found, keyField)
        const citedValue = citeField(entry.key, found)
        const { expires } = found.sibling
        return key === null
          ? none
          : [{ idempotencyKey: nestable(key), digest: digestIn(citedValue), citedValue, expires }]
      })
    return {
      prefix,
      ...(keyField === undefined && { isPerEntry: true }),
      partOf: keyField === undefined ? partWithFields(receiptField) : partWithFields(receiptField, keyField),
      terms: (entry, part) =>
        receiptsIn(entry, part).map(({ idempotencyKey: data }) => ({ value: digestOf([data]), data })),
      subjects: (_, { after }) => after.map(({ data = null }) => [data]),
      erased: (before, after) => {
        const remaining = receiptsIn(after, '')
        const remains = ({ idempotencyKey, digest }: EffectReceipt): boolean =>
          remaining.some((other) => other.digest === digest && isSameKey(other.idempotencyKey, idempotencyKey))
        const lasting = receiptsIn(before, '').filter(({ expires }) => expires === 0)
        if (lasting.every(remains)) return none
        // Also copy a receipt that is overwritten with the same value. A decision may have accepted its first write,
        // and the repetition must not look like a new effect.
        const isLive = ({ citedValue }: EffectReceipt): boolean =>
          remaining.some((other) => sameDot(other.citedValue, citedValue))
        return lasting
          .filter((receipt) => !remains(receipt) || !isLive(receipt))
          .map(({ idempotencyKey, citedValue }) => ({ about: [idempotencyKey], citedValue }))
      },
      violation: (about, state) => {
        const [idempotencyKey = null] = about
        const live = state
          .members(digestOf([idempotencyKey]))
          .flatMap(({ key, part }) => receiptsIn(state.entry(key), part))
          .filter((receipt) => isSameKey(receipt.idempotencyKey, idempotencyKey))
        // The first write of each receipt stands for it, so that repeating a receipt does not reopen a conflict.
        const all = distinctCited([...state.erased(about), ...live.map(({ citedValue }) => citedValue)])
        const cited = Array.from(Map.groupBy(all, digestIn).values(), ([first]) => first as CitedValue)
        const degree = cited.length
        if (degree < 2) return undefined
        return {
          degree,
          keys: keysOf([{ cited: all }]),
          message: `${valueExcerpt(idempotencyKey)} must have one receipt, but has ${degree}`,
          cited: () => cited,
        }
      },
    }
  },
})

function isSameKey(a: Value, b: Value): boolean {
  return digestOf([a]) === digestOf([b])
}

/**
 * Returns the idempotency key that belongs to a receipt, or null. In a record, it is the newest value of its field that
 * was written with the receipt or before it.
 */
function idempotencyKeyOf(entry: Entry, receipt: FieldValue, keyField: string): Value {
  if (receipt.type !== record.id) return fieldInCell(receipt, receipt.sibling.value, keyField)
  const keys = fieldValues(entry, '', keyField, 'all').filter(({ type }) => type === record.id)
  return keys.findLast(({ sibling }) => compareSiblings(sibling, receipt.sibling) <= 0)?.value ?? null
}
