/**
 * The `document` rule: two writers set one location of a document to different values, or one removed or replaced what
 * the other was writing into. The library would silently show one of the values. All other concurrent edits merge and
 * are not conflicts. Passages of text are left to the `text` rule.
 */
import { encodeValue } from '../../base/msgpack.ts'
import type { Value } from '../../base/value.ts'
import { pathOf } from '../../crdt/merge-cell.ts'
import { checkChunks } from '../../crdt/types/automerge-check.ts'
import { doc } from '../../crdt/types/doc.ts'
import { binOf } from '../../crdt/types/document-copy.ts'
import { valueOfPath } from '../../crdt/types/reading.ts'
import { text } from '../../crdt/types/text.ts'
import { checkUpdate, type Update } from '../../crdt/types/yjs-check.ts'
import { bucketOf, fieldNamesOf, withKeyPrefix, type Put } from './edits.ts'
import { automergeEdit, yjsEdit, type PlaceChange } from './document-edit.ts'
import { defineRule, type ConcurrentWrite, type RuleKind, type Touch } from './rule.ts'
import { sameValue } from './field.ts'

export const documentOverlap: RuleKind = defineRule({
  name: 'document',
  says: 'two concurrent edits of a document gave one place different values, or one took away what the other wrote into',
  severity: 'medium',
  advice: 'One of the two is shown. Write the right value into the document.',
  touches: ({ puts }, { prefix }) => {
    const edits = withKeyPrefix(prefix, puts).filter(
      (put) => (put.type === text.id || put.type === doc.id) && isEdit(put),
    )
    const byEntry = Map.groupBy(edits, ({ key, type }) => bucketOf(String(type), key))
    return [...byEntry.values()].flatMap((entryPuts) => touchesOf(entryPuts as [Put, ...Put[]]))
  },
  judge: (a, b) => {
    const [first, second] = [changeOf(a), changeOf(b)]
    const isSame = first.did === second.did && (first.did !== 'set' || sameValue(a, b))
    const isConflict = !isSame && !hadSeen(first, second) && !hadSeen(second, first)
    return isConflict ? { subject: [a.touch.key, ...fieldNamesOf(a.touch.path)] } : undefined
  },
})

/**
 * Reports whether a cell holds a single edit, rather than a snapshot or several merged edits, which are not new writes.
 */
export function isEdit({ type, path }: Put): boolean {
  const decoded = valueOfPath(path)
  if (type === text.id) return Array.isArray(decoded) && !Array.isArray(decoded[0])
  return decoded !== undefined && !Array.isArray(decoded)
}

function touchesOf(puts: readonly [Put, ...Put[]]): Touch[] {
  const [{ key, type }] = puts
  const changes = type === text.id ? yjsEdit(parseYjsUpdates(puts)) : automergeEdit(parseAutomergeChanges(puts))
  return changes.map(({ place, value, ...change }) => {
    const isRemoval = change.did === 'remove'
    return {
      bucket: bucketOf(key, ...place),
      act: isRemoval ? 'drop' : 'put',
      key,
      type,
      // Use the location rather than the cell's path, which differs for each edit, so that evidence about one location
      // is shown together.
      path: pathOf(place),
      value: isRemoval ? undefined : encodeLenient(value),
      over: [],
      note: change as unknown as Value,
    }
  })
}

/** The Yjs updates that some cells hold. Invalid ones are skipped. */
export function parseYjsUpdates(puts: readonly Put[]): Update[] {
  return puts.flatMap(({ value }) => {
    const update = checkUpdate(binOf(value) ?? new Uint8Array(0))
    return 'refused' in update ? [] : [update]
  })
}

function parseAutomergeChanges(puts: readonly Put[]): Parameters<typeof automergeEdit>[0] {
  const chunks = puts.flatMap(({ value }) => {
    const parsed = checkChunks(binOf(value) ?? new Uint8Array(0))
    return 'refused' in parsed ? [] : parsed
  })
  return chunks.flatMap((chunk) => (chunk.kind === 'change' ? chunk : []))
}

/**
 * Encodes a value, falling back to its JSON text. A document may hold values that no other type accepts, such as a lone
 * surrogate or an infinite number.
 */
function encodeLenient(value: Value): Uint8Array {
  try {
    return encodeValue(value)
  } catch {
    return encodeValue(JSON.stringify(value))
  }
}

type Change = Omit<PlaceChange, 'place' | 'value'>

function changeOf({ touch: { note } }: ConcurrentWrite): Change {
  return note as unknown as Change
}

/**
 * Reports whether the first change had seen the second. Clients of a document may receive each other's edits through
 * channels other than Skein.
 */
function hadSeen({ over }: Change, { name }: Change): boolean {
  return name !== undefined && over?.includes(name) === true
}
