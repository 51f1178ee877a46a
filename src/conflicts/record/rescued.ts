/**
 * Rescues writes that were concurrent with the deletion of their space. They are kept in a system entry of the next
 * generation, alongside one case, until a decision restores or discards them. The entry has two cells for each value:
 *
 * - `[cell, dot, 'about']`: the key, cell name, writer, time and expiry. It outlives the decision, so that the value is
 *   not rescued twice.
 * - `[cell, dot, 'value']`: the value, which a decision removes.
 *
 * `cell` is a digest of the key and cell name, and `dot` is that of the write in the deleted space. Both are the same
 * on every node. The branches of the case are the deltas that rescued the values, because the next generation reuses
 * the dots of the deleted one.
 */
import { binaryString, equalBytes, fromBinaryString, utf8Length } from '../../base/bytes.ts'
import { digestOf } from '../../base/digest.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import { none } from '../../base/short-lists.ts'
import { asList } from '../../base/value.ts'
import { cellKey, type ChangeSet, type Entry } from '../../crdt/change.ts'
import { covers, type ReadonlyVector } from '../../crdt/dot.ts'
import { noSiblings, pathOf, type Path, type Sibling, type Siblings } from '../../crdt/merge-cell.ts'
import type { Change } from '../../crdt/type.ts'
import { budget } from '../../crdt/types/budget.ts'
import { claim } from '../../crdt/types/claim.ts'
import { doc } from '../../crdt/types/doc.ts'
import { text } from '../../crdt/types/text.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { Replica, WriteOptions } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { isSystemKey } from '../../replica/system-keys.ts'
import { parseDot, dotName, dotValue } from '../dots.ts'
import { caseKey, rescuedPrefix, systemTypes } from '../keys.ts'
import { byTime, type RuleKind } from '../rules/rule.ts'
import { caseId, type BranchPart, type CaseHead } from './case.ts'
import { dotPath, encodeBranch, encodeHead, headPath } from './case-cells.ts'
import { caseType } from './case-type.ts'
import type { Choice } from './choice.ts'

export const deletedSpace: Pick<RuleKind, 'name' | 'says' | 'severity' | 'safe' | 'decides' | 'advice'> = {
  name: 'deleted-space',
  says: 'written while another node deleted the space',
  severity: 'high',
  safe: 'keep-both',
  decides: 'person',
  advice: 'Decide keep-both to restore these writes, or dismiss to discard them.',
}

/** Values in one delta, and their bytes. With one more value and the branch, they stay below the limits of a delta. */
const maxValuesPerDelta = 1_000
const maxBytesPerDelta = 300_000
/** Upper bound for the bytes that a value takes besides its key, cell name and content. */
const overheadBytes = 400
/** Maximum bytes of values that one branch displays. The rescued values themselves are always complete. Untuned. */
const maxShownBytes = 32_768
/** Bytes of keys and paths in one branch. Together with the values they stay below `limits.valueBytes`. */
const maxNamedBytes = 131_072

export interface RescuedValue extends Sibling {
  readonly key: string
  /** The type and path of the cell: see `cellKey`. */
  readonly name: string
}

interface WaitingValue extends RescuedValue {
  /** The cell that holds the value, and the copies that nodes wrote into it. */
  readonly path: Path
  readonly copies: Siblings
}

/** The cells of these types are edits, which cannot be read without the earlier ones. */
const documentTypes: readonly number[] = [text.id, doc.id]

const aboutEnd = pathOf('about')
const valueEnd = pathOf('value')

export function isDeletedSpace({ kind }: Pick<CaseHead, 'kind'>): boolean {
  return kind === deletedSpace.name
}

export function checkRescueChoice({ kind }: Choice): void {
  if (kind === 'keep-both' || kind === 'dismiss') return
  const message = `resolve: kind must be keep-both, which restores the writes, or dismiss, which discards them, not ${kind}`
  throw new SkeinError('invalid_argument', message)
}

/**
 * Yields the values of an entry that the deleting node had not seen, and the whole of any document with such an edit.
 * Claims are excluded: they are leases on the deleted space and end with it.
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
    if ((covers(seen, sibling) && !edited.includes(type)) || type === claim.id) continue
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

/** Stores a batch of values from `deleted` in the current generation of that space name, and adds them to the case. */
export function rescue(replica: Replica, deleted: Space, values: readonly RescuedValue[], nowMs: number): void {
  const { name: kind, severity, safe, decides } = deletedSpace
  const subject = [deleted.name, deleted.generation]
  const head: CaseHead = { rule: kind, kind, severity, safe, decides, subject, target: undefined, after: none }
  const id = caseId(deleted.id, kind, subject, none)
  const space = replica.open(deleted.name)
  for (const [agent, ofAgent] of Map.groupBy(values, (value) => value.agent)) {
    replica.transact(space, { nowMs, agent: 'skein', reason: 'conflict', rescues: true }, (change) => {
      const entry = space.entry(rescuedPrefix + id)
      const fresh = ofAgent.filter((value) => entry.cells(systemTypes.rescued).get(pathTo(value, 'about')).length === 0)
      if (fresh.length === 0) return
      for (const rescued of fresh) {
        const { key, name, time, expires, value } = rescued
        const about = encodeValue([key, fromBinaryString(name), dotValue(rescued), time, agent, expires])
        change.repair(entry, cellKey(systemTypes.rescued, pathTo(rescued, 'about')), noSiblings, about, 0)
        change.repair(entry, cellKey(systemTypes.rescued, pathTo(rescued, 'value')), noSiblings, value, 0)
      }
      const record = space.entry(caseKey(id))
      const hasHead = record.cells(caseType.id).get(headPath).length > 0
      // The branch is written beyond `limits.caseBranches` too: only a branch reopens a case that was decided meanwhile.
      const run = (_: unknown, writer: Change): undefined => {
        const { origin, seq, time } = writer
        if (!hasHead) writer.putBytes(headPath, encodeHead(head))
        writer.putBytes(dotPath('branch', writer), encodeBranch({ origin, seq, time, agent, parts: partsOf(fresh) }))
      }
      change.run(record, caseType, { parameters: [], run }, {})
    })
  }
}

function pathTo(value: RescuedValue, part: 'about' | 'value'): Path {
  return pathOf([cellDigest(value.key, value.name), dotName(value), part])
}

function cellDigest(key: string, name: string): string {
  return digestOf([key, fromBinaryString(name)])
}

function partsOf(values: readonly RescuedValue[]): BranchPart[] {
  const parts: BranchPart[] = []
  let shownBytes = 0
  let namedBytes = 0
  for (const { key, name, value } of values) {
    namedBytes += utf8Length(key) + name.length + 32
    if (namedBytes > maxNamedBytes) break
    const isShown = value.length <= limits.caseValueBytes && shownBytes + value.length <= maxShownBytes
    if (isShown) shownBytes += value.length
    const content = isShown ? { value, cutBytes: 0 } : { value: undefined, cutBytes: value.length }
    parts.push({ key, type: name.charCodeAt(0), path: name.slice(1), act: 'put', over: none, ...content })
  }
  return parts
}

/** The values that no decision has covered yet, from the path `from` on. Skips cells that no correct node writes. */
function* undecidedValues(entry: Entry, from: Path = ''): Generator<WaitingValue, void, void> {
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

/** Whether the entry `rescued` has values that no decision has covered yet. */
export function hasUndecidedValues(rescued: Entry): boolean {
  return undecidedValues(rescued).next().done !== true
}

/** Whether the entry `rescued` has or had a value of this key. The case may name only some of the keys. */
export function hasRescued(rescued: Entry, key: string): boolean {
  for (const [path, [about]] of rescued.cells(systemTypes.rescued).all()) {
    if (path.endsWith(aboutEnd) && asList(about && tryDecodeValue(about.value))[0] === key) return true
  }
  return false
}

/**
 * Restores or discards the rescued values of a case. Each delta also removes the values that it has processed, so after
 * a crash, or after `busy` (which bounds the work of one call), repeating the decision continues with the rest.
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
    from = (batch.at(-1) as WaitingValue).path
    replica.transact(space, options, (change) => {
      for (const { path, copies } of batch) {
        change.repair(space.entry(key), cellKey(systemTypes.rescued, path), copies, undefined, 0)
      }
      if (choice.kind === 'keep-both') restore(change, space, space.entry(key), batch)
    })
  }
}

/**
 * Restores values without ever replacing one. If the cell is occupied, or the key has another type or document, the
 * value goes to the first free `KEY~rescued-N`.
 */
function restore(change: ChangeSet, space: Space, rescued: Entry, values: readonly RescuedValue[]): void {
  const restored = new Map<string, Uint8Array>()
  const writers = new Set<string>()
  for (const { key, name, origin, value, expires } of values.toSorted(byTime).reverse()) {
    // A node that lagged may have rescued a value that its writer has overwritten.
    const writer = JSON.stringify([key, name, origin])
    if (writers.has(writer)) continue
    writers.add(writer)
    const type = name.charCodeAt(0)
    // Restoring some accounts of a budget without the grants and transfers between them would allow double spending.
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

/** Whether `entry` has a document that was not restored from `key`. A large one is restored in several deltas. */
function hasOtherDocument(entry: Entry, type: number, rescued: Entry, key: string): boolean {
  const [first] = entry.cells(type).all()
  if (first === undefined) return false
  // Each 0 takes one byte.
  const prefix = pathOf([cellDigest(key, cellKey(type, first[0])), 0, 0]).slice(0, -2)
  const [match] = rescued.cells(systemTypes.rescued).all(prefix)
  return match?.[0].startsWith(prefix) !== true
}

function spareKey(key: string, attempt: number): string {
  const suffix = `~rescued-${attempt}`
  return utf8Length(key) + suffix.length <= limits.keyBytes ? key + suffix : digestOf(key) + suffix
}
