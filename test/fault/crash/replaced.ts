/** Reads what a log row says that its delta replaced, and derives the same from a replay of the log. */
import { toHex } from '../../../src/base/encoding/bytes.ts'
import { Reader } from '../../../src/base/encoding/msgpack.ts'
import { hasExpired, type Sibling } from '../../../src/crdt/cell-model-and-merge.ts'
import type { Delta } from '../../../src/crdt/delta.ts'
import { timeToMs } from '../../../src/crdt/hybrid-clock.ts'
import type { OriginId } from '../../../src/crdt/version-vector.ts'
import { State } from '../../support/crdt/state.test-model.ts'

/** The constants of src/replica/log/replaced-values.ts, deliberately duplicated. */
const marks = ['absentBefore', 'absentAfter', 'incomplete']
const firstOriginTag = 8
const valueTypes = new Set([1, 2, 3, 4, 5, 6, 7, 9])
const notesType = 213
const reservedPrefix = '.skein/'

/** A mark on an entry, or a description of one of its values. */
export type ReplacedItem = readonly [key: string, text: string]

export interface Names {
  readonly originOf: (number: number) => OriginId
  readonly agents: readonly string[]
}

function describeValue(cell: string, { origin, seq, time, agent, expires, value }: Sibling): string {
  return `value ${JSON.stringify([cell, origin, seq, time, agent, expires, toHex(value)])}`
}

/** Throws if the bytes are malformed. */
export function readReplaced(bytes: Uint8Array, delta: Delta, { originOf, agents }: Names): ReplacedItem[] {
  const reader = new Reader(bytes)
  const items: ReplacedItem[] = []
  let lastKey: string | undefined
  while (!reader.done) {
    const isIndex = reader.peek() < 0x80 || (reader.peek() >= 0xcc && reader.peek() <= 0xce)
    const write = isIndex ? (delta.writes[reader.uint()] ?? reader.fail('no such write')) : undefined
    if (!isIndex && !reader.nil()) lastKey = reader.string()
    const key = write?.key ?? lastKey ?? reader.fail('no key')
    const tag = reader.uint()
    if (tag < firstOriginTag) {
      items.push([key, marks[tag] ?? reader.fail('no such mark')])
      continue
    }
    const old = {
      origin: originOf(tag - firstOriginTag),
      seq: reader.uint(),
      time: delta.time - reader.number(),
      agent: agents[reader.uint()] ?? reader.fail('no such agent'),
      expires: reader.uint(),
      value: reader.raw(),
    }
    const type = write?.type ?? reader.uint()
    const path = write?.path ?? Buffer.from(reader.raw()).toString('latin1')
    items.push([key, describeValue(String.fromCharCode(type) + path, old)])
  }
  return items
}

/** Describes the first difference, if there is one. An entry that is marked as incomplete may lack values. */
export function replacedDifference(
  stored: readonly ReplacedItem[],
  replayed: readonly ReplacedItem[],
): string | undefined {
  const incomplete = new Set(stored.filter(([, text]) => text === 'incomplete').map(([key]) => key))
  const [has, wants] = [new Set(stored.map(String)), new Set(replayed.map(String))]
  const wrong = stored.find((item) => item[1] !== 'incomplete' && !wants.has(String(item)))
  if (wrong !== undefined) return `has what a replay does not give: ${String(wrong).slice(0, 200)}`
  const missing = replayed.find(
    (item) => !has.has(String(item)) && !(incomplete.has(item[0]) && item[1].startsWith('value')),
  )
  return missing && `lacks what a replay gives: ${String(missing).slice(0, 200)}`
}

export class ReplayedState extends State {
  /** Applies a delta and returns what it replaced, by comparing the cells before and after it. */
  replace(delta: Delta): ReplacedItem[] {
    const { clears, writes } = delta
    const items: ReplacedItem[] = []
    for (const { key } of [...clears, ...writes]) if (!this.#exists(key)) items.push([key, 'absentBefore'])
    const cells = writes
      .filter(({ type }) => valueTypes.has(type))
      .map(({ key, type, path }): [key: string, cell: string] => [key, String.fromCharCode(type) + path])
    for (const { key, type } of clears) {
      for (const cell of this.entries.get(key)?.keys() ?? []) {
        const held = cell.charCodeAt(0)
        if (type === 0 ? held !== notesType : held === type && valueTypes.has(type)) cells.push([key, cell])
      }
    }
    const before = cells.map(([key, cell]) => ({ key, cell, siblings: this.#siblings(key, cell) }))
    this.apply(delta)
    for (const { key, cell, siblings } of before) {
      const after = this.#siblings(key, cell)
      for (const old of siblings)
        if (!after.includes(old) && !hasExpired(old, timeToMs(delta.time))) items.push([key, describeValue(cell, old)])
    }
    for (const { key } of [...clears, ...writes.filter(({ value }) => value === undefined)])
      if (!this.#exists(key)) items.push([key, 'absentAfter'])
    return items.filter(([key]) => !key.startsWith(reservedPrefix))
  }

  #siblings(key: string, cell: string): readonly Sibling[] {
    return this.entries.get(key)?.get(cell) ?? []
  }

  #exists(key: string): boolean {
    for (const cell of this.entries.get(key)?.keys() ?? []) if (cell.charCodeAt(0) !== notesType) return true
    return false
  }
}
