/**
 * The `effect` rule: an external effect happened twice, because one idempotency key has two different receipts.
 *
 * Overwriting or deleting a receipt does not undo its effect. The write that does so therefore copies the receipt into
 * the record of the conflict that it could cause. Receipts with a time to live, and items of a log or set, are not
 * copied.
 *
 * A receipt that is an object is compared as a whole. In a record its fields merge one by one, so each concurrent write
 * has its own receipt: the object as that write left it.
 */
import { none } from '../../base/collections/short-lists.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { isObject, type Value } from '../../base/encoding/value.ts'
import { CellMap } from '../../crdt/cell-map.ts'
import { compareSiblings, pathOf, rootPath, sameDot, type Sibling } from '../../crdt/cell-model-and-merge.ts'
import { cellKey, type Entry } from '../../crdt/change-set.ts'
import type { Cells } from '../../crdt/crdt-type-interface.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { cellsOfField, hiddenSiblings, record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { cite, distinctCited, keysOf, valueExcerpt, type CitedValue } from './finding.ts'
import { defineRule, fieldName, invalidSetting } from './rule-interface.ts'
import { RecordInCell, RecordOfCells, Selection, subjectValues, type RuleRecord } from './rule-record.ts'

interface EffectReceipt {
  readonly idempotencyKey: Value
  readonly digest: string
  readonly citedValue: CitedValue
  readonly expires: number
}

export const doubleEffect = defineRule({
  name: 'effect',
  version: 2,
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
  firstSettings: ['receipt', 'key'],
  checkEffect: ({ receipt, key }) => {
    if (receipt === key) throw invalidSetting('key', 'another field than receipt')
  },
  invariant: ({ prefix, settings }) => {
    const { receipt: receiptField, key: keyField } = settings as { readonly receipt: string; readonly key?: string }
    const fields = keyField === undefined ? [receiptField] : [receiptField, keyField]
    const digestIn = (citedValue: CitedValue): string =>
      citedValue.omittedBytes > 0
        ? String(citedValue.omittedBytes)
        : digestOf(new RecordInCell(citedValue).field(receiptField) ?? null)
    const receiptsIn = (entry: Entry, part: string): readonly EffectReceipt[] =>
      versionsOf(entry, part, receiptField, fields).flatMap(({ version, citedValue, expires }) => {
        const [receipt = null, key = entry.key] = version.valuesOf(fields) ?? none
        // An empty object proves nothing, and may be the place for a receipt.
        if (receipt === null || (isObject(receipt) && Object.keys(receipt).length === 0)) return none
        const [idempotencyKey = null] = subjectValues([key])
        return { idempotencyKey, digest: digestIn(citedValue), citedValue, expires }
      })
    return {
      prefix,
      ...(keyField === undefined && { isPerEntry: true }),
      ...new Selection({ fields, hasItems: true }).parts,
      read: (entry, part) =>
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

/** A record as one write of its receipt left it. */
interface Version {
  readonly version: RuleRecord
  readonly citedValue: CitedValue
  readonly expires: number
}

/** Returns a version for each concurrent write of the receipt in one part of an entry. */
function versionsOf(entry: Entry, part: string, receiptField: string, fields: readonly string[]): readonly Version[] {
  const cell = part === '' ? cellKey(register.id, rootPath) : part
  const place = { key: entry.key, type: cell.charCodeAt(0), path: cell.slice(1) }
  const ofCell = entry
    .cells(place.type)
    .get(place.path)
    .map((sibling) => {
      const citedValue = cite(place, sibling)
      return { version: new RecordInCell(citedValue), citedValue, expires: sibling.expires }
    })
  return part === '' ? [...versionsOfRecord(entry, receiptField, fields), ...ofCell] : ofCell
}

/** The idempotency key of a version is thus the newest that was written with its receipt, or before it. */
function versionsOfRecord(entry: Entry, receiptField: string, fields: readonly string[]): readonly Version[] {
  const { key } = entry
  const names = receiptField.split('.')
  const all = entry.cells(record.id)
  const cells = fields.flatMap((field) => [...cellsOfField(all, field.split('.'))]).sort(([a], [b]) => (a < b ? -1 : 1))
  return concurrentWrites(new CellMap(key, new Map(cellsOfField(all, names)))).map((write) => {
    const isWritten = (sibling: Sibling): boolean => compareSiblings(sibling, write) <= 0
    const written = cells.map(([path, siblings]) => [path, siblings.filter(isWritten)] as const)
    const version = new RecordOfCells(key, new CellMap(key, new Map(written.filter(([, live]) => live.length > 0))))
    const value = encodeValue(version.field(receiptField) ?? null).slice()
    const citedValue = cite({ key, type: record.id, path: pathOf(names) }, { ...write, value })
    return { version, citedValue, expires: write.expires }
  })
}

/** Returns a sibling for each write that has a hidden value, and for the last write of each origin. */
function concurrentWrites(cells: Cells): readonly Sibling[] {
  const siblings = Array.from(cells.all(), ([, live]) => live)
    .flat()
    .sort(compareSiblings)
  if (siblings.length < 2) return siblings
  const lastOfOrigins = new Map(siblings.map((sibling) => [sibling.origin, sibling])).values()
  const writes = [...lastOfOrigins, ...hiddenSiblings(cells)].sort(compareSiblings)
  return [...new Map(writes.map((write) => [dotName(write), write])).values()]
}
