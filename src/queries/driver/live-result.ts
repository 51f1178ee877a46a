/**
 * The result of one live query, as its reader knows it. The node stores no events. It stores a digest of each row that
 * the reader holds, and the keys that may have changed. When the reader asks for an event, the next such key is read
 * from the replica and compared with its digest. Events are therefore exact whatever caused the change, and a slow
 * reader costs at most one key per row. See docs/internals/decisions/queries.md#live-queries.
 */
import { hash } from 'node:crypto'
import { jsonOf } from '../../base/encoding/json.ts'
import { isObject } from '../../base/encoding/value.ts'
import { SkeinError } from '../../base/errors.ts'
import { restartToken, type LiveEvent, type LiveQueryRequest, type LiveRow } from '../../handles/live-query.ts'
import type { Where } from '../../handles/where-filter.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import type { Space } from '../../replica/space.ts'
import { entryVersion } from '../../node/api/untyped-entry-read.ts'
import { invalidMark, isRowTooLarge, readRow } from './queries.ts'
import { RecordFilter } from '../record-filter.ts'
import type { UndoLog } from '../live-undo-log.ts'
import type { RecordSchemas } from './record-schemas.ts'

/** 72 bits in base64. V8 copies a substring this short, instead of keeping the whole hash alive. */
const digestLength = 12

export interface ResultHost {
  readonly undoLog: UndoLog<LiveResult>
  /** From now on, every change to the key must be reported to `changed`. The host may close the result in this call. */
  tracked(result: LiveResult, key: string): void
  untracked(result: LiveResult, key: string): void
  schemasOf(space: Space): RecordSchemas | undefined
}

export interface ResultReader {
  /** An event may be available. */
  notify(): void
  fail(error: Error | undefined): void
}

export interface ResultSettings {
  /** Random. It is the first part of the result's tokens. */
  readonly id: string
  readonly space: Space
  readonly caller: string
  /** Whether a value that exceeds the limits of one response is omitted. */
  readonly omitsLargeValues: boolean
}

export class LiveResult {
  readonly id: string
  readonly space: Space
  readonly caller: string
  readonly prefix: string
  readonly where: Where
  readonly select: readonly string[] | undefined
  readonly signature: string
  readonly filter: RecordFilter
  /** Undefined while the result waits for its reader to reconnect. */
  reader: ResultReader | undefined = undefined
  /** The oldest position in the undo log to which the result can be rolled back. Undefined before the first `ready`. */
  oldestPosition: number | undefined = undefined
  /** The estimated memory of the result. The host maintains it. */
  sizeBytes = 0
  readonly #host: ResultHost
  readonly #omitsLargeValues: boolean
  readonly #isInitial: boolean
  /** The digest of each row that the reader holds. A queued key that the reader does not hold maps to undefined. */
  readonly #rows = new Map<string, string | undefined>()
  /** The keys to examine before `ready` is delivered. */
  readonly #backlog = new KeyQueue()
  /** The keys to examine after that. */
  readonly #changed = new KeyQueue()
  #state: 'scanning' | 'catching-up' | 'live' | 'closed' = 'scanning'
  #token = restartToken
  /** The fields that the first scan did not find. The first `ready` reports them. */
  #missingFields: readonly string[] | undefined = undefined

  constructor(host: ResultHost, { id, space, caller, omitsLargeValues }: ResultSettings, request: LiveQueryRequest) {
    this.#host = host
    this.id = id
    this.space = space
    this.caller = caller
    this.prefix = request.prefix
    this.where = request.where
    this.signature = signatureOf(request)
    this.filter = new RecordFilter(request.where)
    this.#omitsLargeValues = omitsLargeValues
    this.select = request.select
    this.#isInitial = request.initial
  }

  get isScanning(): boolean {
    return this.#state === 'scanning'
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  /** Adds a match of the first scan. The entry may have changed since the scan began, so it is read again later. */
  found(entry: StoredEntry): void {
    const { key } = entry
    if (this.#isInitial) return this.#enqueue(this.#backlog, key)
    this.#enqueue(this.#changed, key)
    if (!this.isClosed) this.#rows.set(key, this.#rowOf(entry)?.digest)
  }

  scanned(missingFields: readonly string[] | undefined): void {
    if (this.#state === 'scanning') {
      this.#state = 'catching-up'
      this.#missingFields = missingFields
    }
    this.reader?.notify()
  }

  /** Reports that an entry may have changed. `mayMatch` is false only if the entry does not match now. */
  changed(key: string, mayMatch: boolean): void {
    if (!mayMatch && this.#rows.get(key) === undefined) return this.#forget(key)
    this.#enqueue(this.#changed, key)
    if (!this.isScanning) this.reader?.notify()
  }

  /** Reports that any row may have changed. */
  allChanged(): void {
    for (const key of this.#rows.keys()) this.#changed.add(key)
    this.reader?.notify()
  }

  /** Returns `ready` if it is the next event. */
  takeReady(): LiveEvent | undefined {
    if (this.#state !== 'catching-up' || this.#backlog.size > 0) return undefined
    this.#state = 'live'
    if (this.oldestPosition === undefined) {
      this.oldestPosition = this.#host.undoLog.lastPosition
      this.#token = this.#tokenAt(this.oldestPosition)
    }
    const missingFields = this.#missingFields
    this.#missingFields = undefined
    return { kind: 'ready', ...(missingFields && { missingFields }), token: this.#token }
  }

  /** The key whose entry must be passed to `examine` next. */
  get nextKey(): string | undefined {
    if (this.#state === 'catching-up') return this.#backlog.first
    return this.#state === 'live' ? this.#changed.first : undefined
  }

  /** Compares the current state of an entry with what the reader holds, and returns the event if they differ. */
  examine(entry: StoredEntry): LiveEvent | undefined {
    const { key } = entry
    const before = this.#rows.get(key)
    const row = this.#rowOf(entry)
    this.#backlog.delete(key)
    this.#changed.delete(key)
    if (row === undefined) this.#forget(key)
    else this.#rows.set(key, row.digest)
    if (row?.digest === before) return undefined
    const isInitialRow = this.oldestPosition === undefined
    if (!isInitialRow) this.#token = this.#tokenAt(this.#host.undoLog.append(this, key, before))
    if (row === undefined) return { kind: 'leave', key, token: this.#token }
    const kind = isInitialRow ? 'row' : before === undefined ? 'enter' : 'update'
    return { kind, key, ...row, token: this.#token }
  }

  /**
   * Returns to the state of a reader that has processed the events up to `position`, and no later ones. Returns false
   * if the undo log no longer reaches that far.
   */
  rollBack(position: number): boolean {
    const undone = this.#host.undoLog.takeAfter(this, position)
    if (undone === undefined) return false
    this.#state = 'catching-up'
    this.#token = this.#tokenAt(position)
    for (const { key, before } of undone) {
      this.#enqueue(this.#backlog, key)
      if (this.isClosed) return false
      this.#rows.set(key, before)
    }
    for (let key = this.#changed.first; key !== undefined; key = this.#changed.first) {
      this.#changed.delete(key)
      this.#backlog.add(key)
    }
    return true
  }

  close(): void {
    this.#state = 'closed'
    for (const key of this.#rows.keys()) this.#forget(key)
  }

  #enqueue(queue: KeyQueue, key: string): void {
    if (this.isClosed) return
    queue.add(key)
    if (this.#rows.has(key)) return
    this.#rows.set(key, undefined)
    this.#host.tracked(this, key)
  }

  #forget(key: string): void {
    if (!this.#rows.delete(key)) return
    this.#backlog.delete(key)
    this.#changed.delete(key)
    this.#host.untracked(this, key)
  }

  #rowOf(entry: StoredEntry): Pick<LiveRow, 'value' | 'version' | 'digest' | 'isLarge' | 'invalid'> | undefined {
    if (!this.filter.matches(entry)) return undefined
    // A value that is too large to read has the digest of the entry's version, which changes with every field.
    if (this.#omitsLargeValues && isRowTooLarge(entry, this.select)) {
      const version = entryVersion(entry)
      return { value: {}, version, digest: digestOf(version), isLarge: true }
    }
    const { value, version } = readRow(entry, this.select)
    const digest = digestOf(JSON.stringify(jsonOf(value), withSortedFields))
    return { value, version, digest, ...invalidMark(this.#host.schemasOf(this.space), entry) }
  }

  #tokenAt(position: number): string {
    return `q1.${this.id}.${position.toString(36)}`
  }
}

function digestOf(text: string): string {
  return hash('sha256', text, 'base64url').slice(0, digestLength)
}

/** A replacer for `JSON.stringify`. Equal records can list their fields in different orders, depending on their cells. */
function withSortedFields(_name: string, value: unknown): unknown {
  return isObject(value) ? Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1))) : value
}

/** Returns the result and the position that a token names, or undefined for `restartToken`. */
export function parseToken(token: unknown): { readonly id: string; readonly position: number } | undefined {
  if (token === restartToken) return undefined
  const [, id, position] = /^q1\.([0-9a-f]{16})\.([0-9a-z]{1,10})$/.exec(String(token)) ?? []
  if (id === undefined || position === undefined)
    throw new SkeinError('invalid_token', 'since must be the token of an event of a live query')
  return { id, position: Number.parseInt(position, 36) }
}

/** Requests with equal signatures have equal results. */
export function signatureOf({ prefix, where, select }: LiveQueryRequest): string {
  return JSON.stringify([prefix, where, select])
}

/** A first-in, first-out queue that holds each key at most once. */
export class KeyQueue {
  readonly #keys = new Set<string>()
  /** One iterator serves all reads of `first`, because a new one would skip over every deleted key again. */
  #iterator: Iterator<string, undefined> | undefined = undefined
  #first: string | undefined = undefined

  get size(): number {
    return this.#keys.size
  }

  get first(): string | undefined {
    if (this.#keys.size > 0) this.#first ??= (this.#iterator ??= this.#keys.values()).next().value
    return this.#first
  }

  add(key: string): void {
    this.#keys.add(key)
  }

  delete(key: string): void {
    this.#keys.delete(key)
    if (key === this.#first) this.#first = undefined
    if (this.#keys.size === 0) this.#iterator = undefined
  }
}
