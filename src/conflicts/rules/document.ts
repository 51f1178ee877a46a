/**
 * The `document` rule: two writers set one location of a document to different values, or one removed or replaced what
 * the other was writing into. The library would silently show one of the values. All other concurrent edits merge and
 * are not conflicts. Passages of text are left to the `text` rule.
 */
import { lazyModule } from '../../base/lazy-module.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import type { Value } from '../../base/encoding/value.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import { valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'
import { text } from '../../crdt/types/text/text.ts'
import { editorReason } from '../../crdt/crdt-type-interface.ts'
import type { Put } from './delta-edits.ts'
import type * as DocumentEdits from './describe-document-edit.ts'
import { bucketOf, defineRule, type ConcurrentEdit, type Touch } from './rule-interface.ts'
import { isSameValue } from './disputes.ts'

const documentEdits: () => typeof DocumentEdits = lazyModule(() => import.meta.resolve('./describe-document-edit.ts'))

export const documentOverlap = defineRule({
  name: 'document',
  description:
    'concurrent edits set one location of a document to different values, or one removed what the other wrote into',
  severity: 'medium',
  advice: 'Only one of the two edits is visible. Write the correct value into the document.',
  edits: {
    touches: (puts) => {
      const edits = puts.filter((put) => (put.type === text.id || put.type === doc.id) && isEdit(put))
      const byEntry = Map.groupBy(edits, ({ key, type }) => bucketOf(String(type), key))
      return [...byEntry.values()].flatMap((entryPuts) => touchesOf(entryPuts as [Put, ...Put[]]))
    },
    collide: (a, b) => {
      const [first, second] = [changeOf(a), changeOf(b)]
      const isSame = first.kind === second.kind && (first.kind !== 'set' || isSameValue(a.touch.value, b.touch.value))
      return !isSame && !hadSeen(first, second) && !hadSeen(second, first) && !areTypingTogether(a, b)
    },
  },
})

/**
 * Reports whether two concurrent edits come from people in editors who saw each other's changes within moments, and so
 * settle any overlap themselves. Edits that are concurrent although they were made seconds apart show that the two
 * were cut off from each other.
 */
function areTypingTogether(a: ConcurrentEdit, b: ConcurrentEdit): boolean {
  const apartMs = Math.abs(timeToMs(a.time) - timeToMs(b.time))
  return a.reason === editorReason && b.reason === editorReason && apartMs <= limits.typingTogetherMs
}

/**
 * Reports whether a cell of a text or document holds a single edit. A cell may instead hold a snapshot or several
 * merged edits, which only repeat earlier writes.
 */
export function isEdit({ type, path }: Pick<Put, 'type' | 'path'>): boolean {
  const decoded = valueOfPath(path)
  if (type === text.id) return Array.isArray(decoded) && !Array.isArray(decoded[0])
  return decoded !== undefined && !Array.isArray(decoded)
}

function touchesOf(puts: readonly [Put, ...Put[]]): Touch[] {
  const [{ key, type }] = puts
  const changes = documentEdits().changedLocations(type, puts)
  return changes.map(({ location, value, ...change }) => {
    const isRemoval = change.kind === 'remove'
    return {
      bucket: bucketOf(key, ...location),
      key,
      type,
      // Identify the change by its location in the document, so that the evidence groups all changes to one location.
      // The cell's own path would not do, because every edit is stored in a different cell.
      path: pathOf(location),
      value: isRemoval ? undefined : encodeLenient(value),
      note: change,
    }
  })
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

type Change = Omit<DocumentEdits.LocationChange, 'location' | 'value'>

function changeOf({ touch: { note } }: ConcurrentEdit): Change {
  return note as Change
}

/**
 * Reports whether the first change replaced the second, and so had seen it. This can be true even though their deltas
 * are concurrent, because clients of a document may receive each other's edits through channels other than Skein.
 */
function hadSeen({ supersedes }: Change, { name }: Change): boolean {
  return name !== undefined && supersedes?.includes(name) === true
}
