/**
 * The journal: the events of the last few days, as this node observed them. Each node keeps its own, in local rows
 * beside the audit log, because each has a different view of the others. Tasks, conflicts and entries are not included;
 * the log has their history.
 *
 * The journal is a set of named values. A row holds the values that changed since the previous row, and is written
 * every minute, or immediately when a node comes or goes. Every hour and at startup, a full row holds all values, and
 * readers start from one. A row is `[kind, new names, name index, value, …]`.
 */
import { toHex } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { encodeValue } from '../../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../../base/encoding/msgpack.ts'
import type { Row, RowRange } from '../../base/row-interfaces.ts'
import { asList, type Value } from '../../base/encoding/value.ts'
import { localKey, prefixRange } from '../../replica/row-keys.ts'

/**
 * The name of a journal value: a kind, followed by up to two identifiers. Where a value can be either a count or a
 * time, the time is stored negated.
 *
 * - `node`, id: the number of deltas that the node is missing, or the negated time since which it has been unreachable
 * - `name`, id: the node's name
 * - `agent`, space, name: the node at which the agent is present and, if the agent has disappeared, the time of that
 * - `budget`, space, key: the remaining amount, or the negated time since which the budget has been exhausted
 * - `drift`, space, kind: the number of drifted resources, the most frequent difference, and the time of the oldest
 * - `down`, space, name: 0, or the negated time since which a paid agent has been down
 * - `stuck`, space, task name: the number of agents that make no progress
 * - `disk`: 0, or the negated time since which the store has rejected writes
 */
export type JournalName = readonly [
  kind: 'node' | 'name' | 'agent' | 'budget' | 'drift' | 'down' | 'stuck' | 'disk',
  space?: string,
  key?: string,
]

/** The values that a name has had, each with its start time. `null` means no value. */
export type PastValues = readonly (readonly [at: number, value: Value])[]

/** Parses an agent's journal value into its node and the time at which it disappeared, if it did. */
export function parseAgentLocation(value: Value): { readonly peer: string; readonly goneMs: number | undefined } {
  const [peer = '', gone] = typeof value === 'string' ? value.split('@') : []
  return { peer, goneMs: gone === undefined ? undefined : Number(gone) }
}

interface JournalHistory {
  readonly past: readonly (readonly [name: JournalName, past: PastValues])[]
  /** Intervals with no information on nodes and agents, because this node was not running. */
  readonly gaps: readonly (readonly [from: number, to: number])[]
}

export interface JournalHost {
  now(): number
  /** Stores a local row, or removes it. Resolves when that is in the store. */
  keep(key: Uint8Array, value: Uint8Array | undefined): Promise<void>
  range(range: RowRange): AsyncIterable<readonly Row[]>
}

/**
 * The kinds of journal row. `changes` holds only changed values. `all` and `start` hold all values, and are written
 * hourly and at startup.
 */
const kinds = { changes: 0, all: 1, start: 2 } as const

export const journalRetentionMs: number = 7 * 86_400_000
export const minuteMs = 60_000
const fullRowIntervalMs = 60 * minuteMs
/** A longer interval without a row means that the host was suspended or the node was not running. */
const maxRowGapMs = 3 * minuteMs
const rowsKey = localKey('journal/')

function rowKey(atMs: number): Uint8Array {
  const key = new Uint8Array(rowsKey.length + 8)
  key.set(rowsKey)
  new DataView(key.buffer).setBigUint64(rowsKey.length, BigInt(Math.max(0, Math.floor(atMs))))
  return key
}

const decodeRowTime = (key: Uint8Array): number =>
  Number(new DataView(key.buffer, key.byteOffset).getBigUint64(rowsKey.length))

export class Journal {
  readonly #host: JournalHost
  /** The current values, keyed by their names as JSON. */
  readonly #values = new Map<string, Value>()
  readonly #changed = new Set<string>()
  /** The index by which rows refer to each value's name. Indexes restart at 0 with every row that holds all values. */
  readonly #numbers = new Map<string, number>()
  /** Rows not yet in the store, by key. The store may reject writes for a long time. */
  readonly #waiting = new Map<string, Row>()
  /** Keys of the rows that the next once-a-minute write will pass to the store. */
  #next: string[] = []
  #lastFullRowMs = -Infinity
  #lastMs = 0

  constructor(host: JournalHost) {
    this.#host = host
  }

  get(...name: JournalName): Value | undefined {
    return this.#values.get(JSON.stringify(name))
  }

  /** Yields the current values of one kind. */
  *all(kind: JournalName[0]): Generator<readonly [name: JournalName, value: Value]> {
    const begin = `["${kind}"`
    for (const [name, value] of this.#values) if (name.startsWith(begin)) yield [JSON.parse(name) as JournalName, value]
  }

  /** Null removes the value. */
  set(name: JournalName, value: Value): void {
    const text = JSON.stringify(name)
    if (JSON.stringify(this.#values.get(text) ?? null) === JSON.stringify(value)) return
    if (!this.#values.has(text) && this.#values.size >= limits.journalValues) return
    if (value === null) this.#values.delete(text)
    else this.#values.set(text, value)
    this.#changed.add(text)
  }

  /** Continues the journal of an earlier run. */
  async start(): Promise<void> {
    const nowMs = this.#host.now()
    let lastMs = 0
    for await (const rows of this.#host.range(prefixRange(rowsKey))) {
      for (const [key] of rows.slice(-1)) lastMs = decodeRowTime(key)
    }
    const { past } = await this.#read(lastMs, lastMs)
    const isLasting = (value: Value): boolean =>
      typeof value === 'number' ? value < 0 : Array.isArray(value) || parseAgentLocation(value).goneMs !== undefined
    for (const [name, values] of past) {
      const value = values.at(-1)?.[1] ?? null
      const text = JSON.stringify(name)
      if (this.#values.has(text)) continue
      if (name[0] === 'budget' || name[0] === 'name' || (isLasting(value) && name[0] !== 'disk'))
        this.#values.set(text, value)
    }
    this.#lastMs = Math.max(lastMs, this.#lastMs)
    this.#write('start', nowMs)
  }

  /**
   * Writes a row with the values that have changed. `isDue` marks the once-a-minute write, which produces a row even if
   * nothing has changed, as evidence that the node is running.
   */
  write(isDue: boolean): void {
    const nowMs = this.#host.now()
    if (nowMs - this.#lastFullRowMs >= fullRowIntervalMs) {
      this.#write('all', nowMs)
      void this.#prune(nowMs)
    } else if (isDue || this.#changed.size > 0) this.#write('changes', nowMs)
    if (isDue) this.#store()
  }

  #write(kind: keyof typeof kinds, nowMs: number): void {
    const isFull = kind !== 'changes'
    if (isFull) {
      this.#lastFullRowMs = nowMs
      this.#numbers.clear()
    }
    const names: string[] = []
    const values: Value[] = []
    for (const name of isFull ? this.#values.keys() : this.#changed) {
      let number = this.#numbers.get(name)
      if (number === undefined) {
        this.#numbers.set(name, (number = this.#numbers.size))
        names.push(name)
      }
      values.push(number, this.#values.get(name) ?? null)
    }
    this.#changed.clear()
    // Rows are keyed by time, so keep the times strictly increasing, even if two events coincide or the clock is set
    // back.
    this.#lastMs = Math.max(nowMs, this.#lastMs + 1)
    const key = rowKey(this.#lastMs)
    const value = encodeValue([kinds[kind], names, ...values]).slice()
    const name = toHex(key)
    this.#waiting.set(name, [key, value])
    this.#next.push(name)
  }

  #store(): void {
    for (const name of this.#next) {
      const [key, value] = this.#waiting.get(name) as Row
      this.#host.keep(key, value).then(
        () => void this.#waiting.delete(name),
        () => undefined,
      )
    }
    this.#next = []
  }

  async #prune(nowMs: number): Promise<void> {
    const old = { gte: prefixRange(rowsKey).gte, lt: rowKey(nowMs - journalRetentionMs) }
    // Ignore errors: the node may close during the deletion, and a later hourly run then deletes the remaining rows.
    await Array.fromAsync(this.#host.range(old), (rows) =>
      Promise.all(rows.map(([key]) => this.#host.keep(key, undefined))),
    ).catch(() => undefined)
  }

  /** Reads the history of an interval. Without `toMs`, it includes the current values. */
  read(fromMs: number, toMs?: number): Promise<JournalHistory> {
    if (toMs !== undefined) return this.#read(fromMs, toMs)
    this.write(false)
    return this.#read(fromMs, Math.max(this.#host.now(), this.#lastMs))
  }

  async #read(fromMs: number, toMs: number): Promise<JournalHistory> {
    const from = Math.max(0, fromMs - fullRowIntervalMs - maxRowGapMs)
    const range = { gte: rowKey(from), lt: rowKey(toMs + 1) }
    const waiting = [...this.#waiting.values()].filter(
      ([key]) => decodeRowTime(key) >= from && decodeRowTime(key) <= toMs,
    )
    const stored = (await Array.fromAsync(this.#host.range(range))).flat()
    const rows = new Map([...stored, ...waiting].map(([key, row]) => [decodeRowTime(key), row]))
    const reader = new JournalReader(fromMs)
    for (const [at, row] of [...rows].sort(([a], [b]) => a - b)) reader.take(at, tryDecodeValue(row))
    return reader.end(toMs)
  }
}

class JournalReader {
  readonly #fromMs: number
  readonly #past = new Map<string, [at: number, value: Value][]>()
  readonly #gaps: [from: number, to: number][] = []
  #names: string[] = []
  #beforeMs: number | undefined

  constructor(fromMs: number) {
    this.#fromMs = fromMs
  }

  take(at: number, row: Value | undefined): void {
    const [kind, names, ...values] = asList(row)
    const before = this.#beforeMs
    const isFull = kind !== kinds.changes
    // Skip rows until the first one that holds all values, because the name indexes in `changes` rows refer to such a
    // row.
    if (before === undefined && !isFull) return
    if (before === undefined ? at > this.#fromMs : kind === kinds.start || at - before > maxRowGapMs)
      this.#gaps.push([before ?? this.#fromMs, at])
    this.#beforeMs = at
    const listed = asList(names).filter((name) => typeof name === 'string')
    this.#names = isFull ? listed : [...this.#names, ...listed]
    const included = new Set<string>()
    for (let index = 0; index + 1 < values.length; index += 2) {
      const name = this.#names[values[index] as number]
      if (name === undefined) continue
      included.add(name)
      this.#add(name, at, values[index + 1] as Value)
    }
    if (isFull) for (const name of this.#past.keys()) if (!included.has(name)) this.#add(name, at, null)
  }

  #add(name: string, at: number, value: Value): void {
    const past = this.#past.get(name) ?? []
    this.#past.set(name, past)
    // Discard the name's earlier values until the requested interval begins. Only the last value before the interval is
    // needed.
    if (at <= this.#fromMs) past.length = 0
    if (JSON.stringify(past.at(-1)?.[1] ?? null) !== JSON.stringify(value))
      past.push([Math.max(at, this.#fromMs), value])
  }

  end(toMs: number): JournalHistory {
    const before = this.#beforeMs ?? this.#fromMs
    if (toMs - before > maxRowGapMs) this.#gaps.push([before, toMs])
    const gaps = this.#gaps
      .map(([from, to]) => [Math.max(from, this.#fromMs), to] as const)
      .filter(([from, to]) => to > from)
    const past = [...this.#past].filter(([, values]) => values.length > 0)
    return { past: past.map(([name, values]) => [JSON.parse(name) as JournalName, values]), gaps }
  }
}
