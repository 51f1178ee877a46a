/**
 * What a delta replaced on this node: the values that it removed, and the entries that it created or deleted. This is
 * stored in the delta's log row and never sent, so it ends with that row. Nodes that applied concurrent deltas in
 * different orders may attribute one removed value to different deltas.
 *
 * The encoding is a sequence of items, each a target and a tag:
 *   target  the index of one of the delta's writes, or a key, or nil for the key of the previous item
 *   tag     one of `marks`, or `firstOriginTag` plus the local number of the origin of a removed value. There follow its
 *           seq, age, agent's local number, expiry and value, and its type and path unless the target is a write
 *
 * See docs/internals/decisions/node.md#replaced-values.
 */
import { binaryString } from '../../base/encoding/bytes.ts'
import { Reader, Writer } from '../../base/encoding/msgpack.ts'
import { limits } from '../../base/limits.ts'
import { isReservedKey } from '../../base/reserved-keys.ts'
import {
  hasDot,
  hasExpired,
  maxStoredExpiry,
  type Path,
  type Sibling,
  type TypeId,
} from '../../crdt/cell-model-and-merge.ts'
import type { CellWrite, ClearEntry, Delta } from '../../crdt/delta.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { counter } from '../../crdt/types/counter.ts'
import { flag } from '../../crdt/types/flag.ts'
import { list } from '../../crdt/types/list.ts'
import { log } from '../../crdt/types/log.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { set } from '../../crdt/types/set.ts'
import { notesTypeId } from '../../crdt/crdt-type-interface.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { StoredEntry } from '../entries/entry.ts'
import type { SpaceBase } from '../rows/space-base.ts'

export interface ReplacedValue extends Sibling {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
}

/** It says nothing about Skein's own records, whose keys are reserved. */
export interface Replaced {
  /** Values that had expired by the time of the delta are left out. */
  readonly values: readonly ReplacedValue[]
  /** The entries that the delta names, and that did not exist before it. */
  readonly absentBefore: readonly string[]
  /** The entries from which the delta removes, and that did not exist after it. */
  readonly absentAfter: readonly string[]
  /** The entries of which values are missing, because of `limits.replacedBytes`, a full disk or a purge. */
  readonly incomplete: readonly string[]
}

type Names = Pick<SpaceBase, 'origins' | 'agents'>
type Target = number | string

const marks = ['absentBefore', 'absentAfter', 'incomplete'] as const
type Mark = (typeof marks)[number]
const firstOriginTag = 8

/**
 * The types whose cells hold an application's values. A text or doc rewrites its cells when it is compacted, so those are
 * kept only when the entry is deleted.
 */
const valueTypes: ReadonlySet<TypeId> = new Set(
  [register, record, counter, set, flag, log, list, budget].map(({ id }) => id),
)

/** Reports whether the log keeps the values that this write supersedes. */
export function keepsSuperseded({ key, type }: CellWrite): boolean {
  return valueTypes.has(type) && !isReservedKey(key)
}

const writer = new Writer()
const nothing: Replaced = { values: [], absentBefore: [], absentAfter: [], incomplete: [] }

/** Encodes what one delta replaces. Only one recorder may be in use at a time. */
export class ReplacedRecorder {
  readonly #names: Names
  readonly #time: number
  #leftBytes: number
  #lastKey: string | undefined = undefined
  #lastIncomplete: string | undefined = undefined

  /** `time` is that of the delta. No more than about `maxBytes` of values are kept. */
  constructor(names: Names, time: number, maxBytes: number = limits.replacedBytes) {
    this.#names = names
    this.#time = time
    this.#leftBytes = maxBytes
    writer.begin()
  }

  /** `index` is that of a write to the entry, if the delta has one. */
  mark(mark: Mark, key: string, index?: number): void {
    if (isReservedKey(key)) return
    this.#target(index ?? key)
    writer.number(marks.indexOf(mark))
  }

  /** Records a value that the write with this index supersedes. */
  superseded(write: CellWrite, index: number, old: Sibling): void {
    if (keepsSuperseded(write) && this.#take(write.key, old.value.length))
      this.value(index, write.type, write.path, old)
  }

  /** Reads the values that a clear is about to remove. An entry that is too large to be kept is not read. */
  clearing(entry: StoredEntry, { key, type, keep }: ClearEntry, isSeen: (dot: Dot) => boolean): void {
    if ((type !== 0 && !valueTypes.has(type)) || isReservedKey(key) || !this.#take(key, entry.cellBytes)) return
    for (const siblings of entry.cellsFrom(type === 0 ? '' : String.fromCharCode(type))) {
      for (const old of siblings) {
        const oldType = old.name.charCodeAt(0)
        if (oldType !== notesTypeId && isSeen(old) && !hasDot(keep, old))
          this.value(key, oldType, old.name.slice(1), old)
      }
    }
  }

  value(target: Target, type: TypeId, path: Path, old: Sibling): void {
    if (hasExpired(old, timeToMs(this.#time))) return
    this.#target(target)
    writer.number(firstOriginTag + this.#names.origins.numberOf(old.origin))
    writer.number(old.seq)
    writer.number(this.#time - old.time)
    writer.number(this.#names.agents.numberOf(old.agent))
    writer.number(old.expires)
    writer.raw(old.value)
    if (typeof target === 'number') return
    writer.number(type)
    writer.rawBinary(path)
  }

  /** The bytes are never overwritten. Returns undefined if nothing was recorded. */
  finish(): Uint8Array | undefined {
    return writer.at === writer.start ? undefined : writer.finish()
  }

  /** Reports whether this many more bytes may be kept. If not, marks the entry as incomplete. */
  #take(key: string, sizeBytes: number): boolean {
    if (sizeBytes <= this.#leftBytes) {
      this.#leftBytes -= sizeBytes
      return true
    }
    if (this.#lastIncomplete !== key) this.mark('incomplete', (this.#lastIncomplete = key))
    return false
  }

  #target(target: Target): void {
    if (typeof target === 'number') writer.number(target)
    else if (target === this.#lastKey) writer.nil()
    else writer.string((this.#lastKey = target))
  }
}

/** Encodes without reference to the delta's writes, so the result also fits a redacted copy of the delta. */
export function encodeReplaced(names: Names, time: number, replaced: Replaced): Uint8Array | undefined {
  const recorder = new ReplacedRecorder(names, time)
  for (const mark of marks) for (const key of new Set(replaced[mark])) recorder.mark(mark, key)
  for (const old of replaced.values) recorder.value(old.key, old.type, old.path, old)
  return recorder.finish()
}

export function decodeReplaced({ origins, agents }: Names, delta: Delta, bytes: Uint8Array | undefined): Replaced {
  if (bytes === undefined) return nothing
  const reader = new Reader(bytes)
  const values: ReplacedValue[] = []
  const marked: Record<Mark, string[]> = { absentBefore: [], absentAfter: [], incomplete: [] }
  let lastKey = ''
  while (!reader.done) {
    let write: CellWrite | undefined
    if (isIndex(reader.peek())) write = delta.writes[reader.uint()] ?? reader.fail('no such write')
    else if (!reader.nil()) lastKey = reader.string()
    const key = write?.key ?? lastKey
    const tag = reader.uint()
    if (tag < firstOriginTag) {
      marked[marks[tag] ?? reader.fail('unknown mark')].push(key)
      continue
    }
    values.push({
      key,
      origin: origins.nameOf(tag - firstOriginTag),
      seq: reader.uint(),
      time: delta.time - reader.number(),
      agent: agents.nameOf(reader.uint()),
      expires: reader.uint(maxStoredExpiry),
      value: reader.raw(),
      type: write?.type ?? reader.uint(),
      path: write?.path ?? binaryString(reader.raw()),
    })
  }
  return { values, ...marked }
}

/** Reports whether a MessagePack value that begins with this byte is an unsigned integer. */
function isIndex(first: number): boolean {
  return first < 0x80 || (first >= 0xcc && first <= 0xce)
}
