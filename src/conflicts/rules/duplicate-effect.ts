/**
 * The `effect` rule: an external effect happened twice, because one idempotency key has two different receipts.
 *
 * Overwriting or deleting a receipt does not undo its effect. The rule's index therefore remembers the receipts that a
 * record or register has held on this node, even after they are gone. Receipts with a time to live, and items removed
 * from a log or set, are forgotten.
 */
import { equalBytes } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { limits } from '../../base/limits.ts'
import { none } from '../../base/collections/short-lists.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { OriginId } from '../../crdt/version-vector.ts'
import { compareSiblings, sameDot } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import type { IndexTerm } from '../../replica/secondary-index.ts'
import { nestable, type LiveCell } from './delta-edits.ts'
import { fieldInCell, fieldValues, partWithFields, valueExcerpt, type FieldValue } from './invariant-interface.ts'
import { defineInvariant } from './rule-interface.ts'
import { fieldName } from './common-setting-schemas.ts'

/**
 * Overwritten or deleted receipts of one entry that the `effect` rule remembers. Few are needed, since two receipts
 * already make a conflict. Untuned.
 */
const maxRetainedReceipts = 8

/**
 * What the rule's index stores for one receipt of an external effect: its idempotency key, its digest, and the write
 * that recorded it.
 */
type Receipt = {
  readonly idempotencyKey: Value
  readonly digest: string
  readonly type: number
  readonly path: string
  readonly origin: OriginId
  readonly seq: number
  readonly time: number
  readonly agent: string
  readonly expires: number
  /** The value of the cell, or its length if it is too long for a case to record. */
  readonly cell: Uint8Array | number
}

export const doubleEffect = defineInvariant({
  name: 'effect',
  description: 'one idempotency key has two different receipts',
  severity: 'critical',
  safe: 'hold',
  decides: 'person',
  advice: 'Check with the provider what happened. Do not retry. If both effects happened, compensate one of them.',
  hasExternalEffects: true,
  settings: {
    receipt: fieldName,
    'key?': fieldName,
  },
  invariant: ({ prefix, settings }) => {
    const { receipt: receiptField, key: keyField } = settings as { readonly receipt: string; readonly key?: string }
    return {
      prefix,
      partOf: keyField === undefined ? partWithFields(receiptField) : partWithFields(receiptField, keyField),
      terms: (entry, part, previous) => {
        const earlier = previous.map(receiptOf)
        const live = fieldValues(entry, part, receiptField, 'all').flatMap((field) => {
          const digest = digestOf(nestable(field.value))
          // A receipt stays indexed under its original idempotency key, even if the entry is later reused for another
          // idempotency key.
          const indexed = earlier.find((receipt) => sameDot(receipt, field.sibling) && receipt.digest === digest)
          return indexed ?? newReceipt(entry, field, digest, keyField) ?? none
        })
        const isRetained = (receipt: Receipt): boolean =>
          receipt.expires === 0 && !live.some((other) => isSameReceipt(receipt, other))
        const retained = part === '' ? earlier.filter(isRetained).slice(-maxRetainedReceipts) : none
        return [...retained, ...live].map((data) => ({ value: digestOf([data.idempotencyKey]), data }))
      },
      subjects: (_, { after }, index) =>
        after
          .filter((term) => index.count(term.value) > 1 || after.some((other) => hasSameKey(term, other)))
          .map((term) => [receiptOf(term).idempotencyKey]),
      violation: ([idempotencyKey = null], state) => {
        const members = state.members(digestOf([idempotencyKey]))
        const occurrences = new Set(members.flatMap(({ terms }) => terms.map((term) => receiptOf(term).digest)))
        const degree = occurrences.size
        if (degree < 2) return undefined
        return {
          degree,
          occurrences,
          keys: members.map(({ key }) => key),
          message: `${valueExcerpt(idempotencyKey)} must have one receipt, but has ${degree}`,
          witnesses: () => members.flatMap(({ key, terms }) => terms.map((term) => witnessOf(key, receiptOf(term)))),
        }
      },
      // The later writes are harmless if they only repeat receipts that the decided case already contains, because no
      // further external effect has happened.
      isNoWorse: (later, decided) =>
        later.every(({ type, path, siblings }) =>
          siblings.every(({ value }) =>
            decided
              .flatMap(({ parts }) => parts)
              .some((part) => {
                if (part.value === undefined || part.type !== type) return false
                if (type === record.id) return equalBytes(part.value, value)
                const receipts = [
                  fieldInCell(part, part.value, receiptField),
                  fieldInCell({ type, path }, value, receiptField),
                ]
                return new Set(receipts.map((receipt) => digestOf(nestable(receipt)))).size === 1
              }),
          ),
        ),
    }
  },
})

function receiptOf({ data }: IndexTerm): Receipt {
  return data as Receipt
}

function hasSameKey(a: IndexTerm, b: IndexTerm): boolean {
  return a !== b && a.value === b.value
}

function isSameReceipt(a: Receipt, b: Receipt): boolean {
  return a.digest === b.digest && digestOf(a.idempotencyKey) === digestOf(b.idempotencyKey)
}

function newReceipt(entry: Entry, field: FieldValue, digest: string, keyField?: string): Receipt | undefined {
  const key = keyField === undefined ? entry.key : idempotencyKeyOf(entry, field, keyField)
  if (key === null) return undefined
  const { type, path, sibling } = field
  const { origin, seq, time, agent, expires, value } = sibling
  const cell = value.length > limits.caseValueBytes ? value.length : value.slice()
  return { idempotencyKey: nestable(key), digest, type, path, origin, seq, time, agent, expires, cell }
}

/**
 * Returns the idempotency key that belongs to a receipt. In a record, the key is a separate field and may have
 * concurrent values. In order of preference, the result is:
 * - the value written together with the receipt,
 * - the last value written before the receipt,
 * - the first value written after the receipt.
 */
function idempotencyKeyOf(entry: Entry, receipt: FieldValue, keyField: string): Value {
  if (receipt.type !== record.id) return fieldInCell(receipt, receipt.sibling.value, keyField)
  const keys = fieldValues(entry, '', keyField, 'all')
    .filter(({ type }) => type === record.id)
    .sort((a, b) => compareSiblings(a.sibling, b.sibling))
  return (keys.findLast(({ sibling }) => compareSiblings(sibling, receipt.sibling) <= 0) ?? keys[0])?.value ?? null
}

function witnessOf(key: string, { type, path, origin, seq, time, agent, expires, cell }: Receipt): LiveCell {
  // If the index stored only the length of a long value, substitute a zero-filled buffer of that length. The content
  // does not matter, because the case will also record only the length.
  const value = typeof cell === 'number' ? new Uint8Array(cell) : cell
  return { key, type, path, siblings: [{ origin, seq, time, agent, expires, value }] }
}
