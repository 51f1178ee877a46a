/**
 * Rescues writes that were concurrent with the deletion of their space, so that they are not silently lost. The values
 * are copied into a system entry in the next generation of the space, and one conflict is opened for them. A decision on
 * that conflict restores or discards them. The system entry has two cells for each value:
 *
 * - `[cell, dot, 'about']`: the key, cell name, writer, time and expiry. This cell remains after the decision, so that
 *   the value is not rescued twice.
 * - `[cell, dot, 'value']`: the value itself. The decision removes this cell.
 *
 * `cell` is a digest of the key and cell name, and `dot` identifies the original write in the deleted space. Both are
 * the same on every node.
 *
 * The conflict shows the values under the dots of the deltas that copied them, because the next generation reuses the
 * dots of the original writes.
 */
import { binaryString, equalBytes, fromBinaryString, utf8Length } from '../../base/encoding/bytes.ts'
import { digestOf } from '../../base/encoding/value-digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import { none } from '../../base/collections/short-lists.ts'
import { asList } from '../../base/encoding/value.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change-set.ts'
import { covers, type ReadonlyVector } from '../../crdt/version-vector.ts'
import { noSiblings, pathOf, type Path, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { claim } from '../../crdt/types/claim.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import { text } from '../../crdt/types/text/text.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import type { Replica, WriteOptions } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { rescuedPrefix, isSystemKey, systemAgent, systemTypes } from '../../base/reserved-keys.ts'
import { dotName, dotValue, parseDot } from '../../crdt/dot-codec.ts'
import type { Choice } from './choice.ts'
import { deletedSpace } from '../rules/deleted-space.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import { conflictId, type Subject } from './subject.ts'
import { byTime, withoutValue, cite } from '../rules/finding.ts'
import { ConflictRecordWriter } from './conflict-record.ts'
import { plainRule } from '../rules/rule-interface.ts'

/**
 * Maximum number and total size of the rescued values in one delta. The byte limit leaves room within the delta size
 * limit for one more value and for what is added to the conflict's record.
 */
const maxValuesPerDelta = 1_000
const maxBytesPerDelta = 300_000
/** Upper bound on the encoded size of a rescued value, excluding its key, cell name and content. */
const overheadBytes = 400
export interface RescuedValue extends Sibling {
  readonly key: string
  /** The type and path of the cell: see `cellKey`. */
  readonly name: string
}

interface UndecidedValue extends RescuedValue {
  /** The path of the cell that stores the value. `copies` are its siblings, one from each node that rescued it. */
  readonly path: Path
  readonly copies: Siblings
}

/** The cells of these types hold edits, and an edit cannot be read without the edits before it. */
const documentTypes: readonly number[] = [text.id, doc.id]

const aboutEnd = pathOf('about')
const valueEnd = pathOf('value')

export function isDeletedSpace({ kind }: { readonly kind: string }): boolean {
  return kind === deletedSpace.name
}

export function checkRescueChoice({ kind }: Choice): void {
  if (kind === 'keep-both' || kind === 'dismiss') return
  const message = `resolve: kind must be keep-both, which restores the writes, or dismiss, which discards them, not ${kind}`
  throw new SkeinError('invalid_argument', message)
}

/**
 * Yields the values of an entry that were written concurrently with the deletion of its space. `seen` is the version
 * vector of the deleting node. If one such value is an edit of a text or document, all values of that document are
 * yielded. Claims are excluded, because they end with the space.
 */
export function* unseenValues(entry: StoredEntry, seen: ReadonlyVector): Generator<RescuedValue, void, void> {
  const { key } = entry
  if (key.startsWith(rescuedPrefix)) {
    for (const value of undecidedValues(entry)) if (!value.copies.some((copy) => covers(seen, copy))) yield value
  }
  if (isSystemKey(key)) return
  const siblings = [...entry.siblings()]
  const edited = documentTypes.filter((type) =>
    siblings.some((sibling) => sibling.name.charCodeAt(0) === type && !covers(seen, sibling)),
  )
  for (const sibling of siblings) {
    const type = sibling.name.charCodeAt(0)
    if ((covers(seen, sibling) && !edited.includes(type)) || type === claim.id || type === notesTypeId) continue
    const { name, origin, seq, time, agent, expires, value } = sibling
    yield { key, name, origin, seq, time, agent, expires, value }
  }
}

/** Takes as many values as fit into one delta. */
export function takeBatch<Item extends RescuedValue>(values: Iterator<Item>): Item[] {
  const batch: Item[] = []
  for (let sizeBytes = 0; batch.length < maxValuesPerDelta && sizeBytes < maxBytesPerDelta;) {
    const next = values.next()
    if (next.done === true) break
    batch.push(next.value)
    sizeBytes += overheadBytes + utf8Length(next.value.key) + next.value.name.length + next.value.value.length
  }
  return batch
}

/**
 * Copies a batch of values from the deleted generation of a space into a system entry of its current generation, and
 * adds them to the conflict about the deletion.
 */
export function rescue(replica: Replica, deleted: Space, values: readonly RescuedValue[], nowMs: number): void {
  const space = replica.open(deleted.name)
  const subject: Subject = ['report', `${deletedSpace.name} ${deleted.generation}`]
  const id = conflictId(space.id, subject)
  for (const [agent, ofAgent] of Map.groupBy(values, (value) => value.agent)) {
    replica.transact(space, { nowMs, agent: systemAgent, reason: 'conflict', rescues: true }, (change) => {
      const entry = space.entry(rescuedPrefix + id)
      const fresh = ofAgent.filter((value) => entry.cells(systemTypes.rescued).get(pathTo(value, 'about')).length === 0)
      if (fresh.length === 0) return
      for (const rescued of fresh) {
        const { key, name, time, expires, value } = rescued
        const about = encodeValue([key, fromBinaryString(name), dotValue(rescued), time, agent, expires])
        change.repair(entry, cellKey(systemTypes.rescued, pathTo(rescued, 'about')), noSiblings, about, 0)
        change.repair(entry, cellKey(systemTypes.rescued, pathTo(rescued, 'value')), noSiblings, value, 0)
      }
      const write = { ...change.dot, time: change.time, agent }
      const cited = fresh.map(({ key, name, value }) => {
        const citedValue = cite({ key, type: name.charCodeAt(0), path: name.slice(1) }, { ...write, value })
        return documentTypes.includes(citedValue.type) ? withoutValue(citedValue) : citedValue
      })
      new ConflictRecordWriter(change, space, subject, none).addFinding({ rule: plainRule(deletedSpace), cited })
    })
  }
}

function pathTo(value: RescuedValue, part: 'about' | 'value'): Path {
  return pathOf([cellDigest(value.key, value.name), dotName(value), part])
}

function cellDigest(key: string, name: string): string {
  return digestOf([key, fromBinaryString(name)])
}

/**
 * Yields the values that were rescued from a deleted space and that no decision has restored or discarded yet, starting
 * at the path `from`. Skips malformed cells.
 */
function* undecidedValues(entry: Entry, from: Path = ''): Generator<UndecidedValue, void, void> {
  const cells = entry.cells(systemTypes.rescued)
  for (const [path, copies] of cells.all(from)) {
    if (!path.endsWith(valueEnd)) continue
    const [about] = cells.get(path.slice(0, -valueEnd.length) + aboutEnd)
    const [key, name, at, time, agent, expires] = asList(about && tryDecodeValue(about.value))
    const dot = parseDot(at)
    const value = copies[0]?.value
    if (dot === undefined || value === undefined || typeof time !== 'number' || typeof agent !== 'string') continue
    if (typeof key !== 'string' || key === '' || isSystemKey(key) || utf8Length(key) > limits.keyBytes) continue
    if (!(name instanceof Uint8Array) || !name[0] || name.length > limits.pathBytes + 1) continue
    if (typeof expires !== 'number' || !Number.isSafeInteger(expires) || expires < 0) continue
    yield { ...dot, key, name: binaryString(name), time, agent, expires, value, path, copies }
  }
}

/**
 * Reports whether the system entry `rescued` holds values from a deleted space that no decision has restored or
 * discarded yet.
 */
export function hasUndecidedValues(rescued: Entry): boolean {
  return undecidedValues(rescued).next().done !== true
}

/**
 * Returns a wanted key of which a value has been copied from a deleted space into the system entry `rescued`. The conflict
 * cannot answer this, because it may list only some of the copied keys.
 */
export function findRescued(rescued: Entry, isWanted: (key: string) => boolean): string | undefined {
  for (const [path, [about]] of rescued.cells(systemTypes.rescued).all()) {
    const [key] = path.endsWith(aboutEnd) ? asList(about && tryDecodeValue(about.value)) : []
    if (typeof key === 'string' && isWanted(key)) return key
  }
  return undefined
}

/**
 * Restores or discards the values that were rescued from a deleted space. Runs until all values are processed or the
 * replica throws `busy`. Each delta removes the values that it has processed, so after a crash or a `busy` error,
 * repeating the decision continues with the remaining values.
 */
export function resolveRescued(
  replica: Replica,
  space: Space,
  id: string,
  choice: Choice,
  options: WriteOptions,
): void {
  const key = rescuedPrefix + id
  for (let from = ''; ;) {
    const batch = takeBatch(undecidedValues(space.entry(key), from))
    if (batch.length === 0) return
    from = (batch.at(-1) as UndecidedValue).path
    replica.transact(space, options, (change) => {
      for (const { path, copies } of batch) {
        change.repair(space.entry(key), cellKey(systemTypes.rescued, path), copies, undefined, 0)
      }
      if (choice.kind === 'keep-both') restore(change, space, space.entry(key), batch)
    })
  }
}

/**
 * Writes rescued values back to their keys without overwriting anything. If the cell already holds a different value,
 * or the key holds another type or document, the value is written to the first free key `KEY~rescued-N`.
 */
function restore(change: ChangeSet, space: Space, rescued: Entry, values: readonly RescuedValue[]): void {
  const restored = new Map<string, Uint8Array>()
  const writers = new Set<string>()
  for (const { key, name, origin, value, expires } of values.toSorted(byTime).reverse()) {
    // Restore only the newest value from each origin. A lagging node may have rescued an older value that the same
    // origin has since overwritten.
    const writer = JSON.stringify([key, name, origin])
    if (writers.has(writer)) continue
    writers.add(writer)
    const type = name.charCodeAt(0)
    // Never restore a budget. Only some of its accounts may have been rescued, and restoring them without the transfers
    // between them would allow double spending.
    if (type === budget.id) continue
    for (let attempt = 0; ; attempt++) {
      const entry = space.entry(attempt === 0 ? key : spareKey(key, attempt))
      if (change.types(entry).some((other) => other !== type)) continue
      if (documentTypes.includes(type) && hasOtherDocument(entry, type, rescued, key)) continue
      const cell = JSON.stringify([entry.key, name])
      const present = restored.get(cell) ?? entry.cells(type).get(name.slice(1)).at(-1)?.value
      if (present !== undefined && !equalBytes(present, value)) continue
      if (present === undefined) change.repair(entry, name, noSiblings, value, expires)
      restored.set(cell, value)
      break
    }
  }
}

/**
 * Reports whether `entry` holds a document other than the one being restored from `key`. A large document is restored
 * over several deltas, so part of it may already be there.
 */
function hasOtherDocument(entry: Entry, type: number, rescued: Entry, key: string): boolean {
  const [first] = entry.cells(type).all()
  if (first === undefined) return false
  // Check whether the entry's first cell is one of the rescued cells. Rescued values are stored under `[cell digest,
  // dot, part]`, so search by the prefix that ends after the digest. To build that prefix, encode `[digest, 0, 0]` and
  // drop the two zeros, which take one byte each.
  const prefix = pathOf([cellDigest(key, cellKey(type, first[0])), 0, 0]).slice(0, -2)
  const [match] = rescued.cells(systemTypes.rescued).all(prefix)
  return match?.[0].startsWith(prefix) !== true
}

function spareKey(key: string, attempt: number): string {
  const suffix = `~rescued-${attempt}`
  return utf8Length(key) + suffix.length <= limits.keyBytes ? key + suffix : digestOf(key) + suffix
}
