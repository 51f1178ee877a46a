/**
 * This node's audit log: the deletions of spaces, key rotations and evictions that it learned of, and whatever its
 * features append. The lines form a hash chain, so a modified, missing or inserted line is detectable.
 *
 * The lines are stored in pages. A page is a row that is written in the same batch as the changes that its lines
 * describe. When there are too many lines, or they exceed the configured retention, the oldest pages are deleted. The
 * hash of the last deleted line is kept, so the remaining lines can still be verified.
 *
 * The chain proves order and completeness to a reader who has obtained its last hash elsewhere. It is not a signature:
 * any process that can write to the disk can write a new chain.
 */
import { compareBytes, toHex } from '../base/encoding/bytes.ts'
import { isBusy, SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { fromForeignJson } from '../base/encoding/json.ts'
import { Reader, Writer, tryDecodeValue } from '../base/encoding/msgpack.ts'
import type { RowRange, RowReader } from '../base/row-interfaces.ts'
import type { Value } from '../base/encoding/value.ts'
import { sha256 } from '../crdt/type-helpers/sha256.ts'
import { localKey, prefixRange } from './rows/row-keys.ts'
import { digestOf } from '../base/encoding/value-digest.ts'

/** An event that has not yet been appended to the chain. */
export type AuditFact = {
  /** The kind of event. */
  readonly what: string
  readonly space: string
  /** What the event is about. */
  readonly id: string
  readonly rule?: string
  readonly agent: string
  readonly reason?: string | undefined
  /** For a decision: the revision that it was based on. */
  readonly revision?: string
  /** The delta that caused the event. */
  readonly dot?: string | undefined
  readonly details: Value
}

export type AuditLine = AuditFact & {
  /** The sequence number, starting at 1, without gaps. */
  readonly number: number
  /** The time of the event, by the clock of this node. */
  readonly at: number
  readonly rule: string
  readonly revision: string
  /** The hash of the previous line. */
  readonly previous: string
  readonly hash: string
}

/** Store `last` elsewhere to be able to prove later that no earlier line was changed. */
export type AuditReport = AuditHead & {
  /** The node that this audit log belongs to. */
  readonly node: string
  readonly isIntact: boolean
  readonly lines: number
  readonly broken?: { readonly number: number; readonly reason: string } | undefined
}

/**
 * The two ends of the hash chain. `first` is the number of the oldest retained line, and `anchor` is the hash of the
 * line before it. `next` is the number of the next line to be written, and `last` is the hash of the newest line.
 */
export type AuditHead = {
  readonly first: number
  readonly next: number
  readonly anchor: string
  readonly last: string
}

const pagesKey = localKey('audit-page/')
const headKey = localKey('audit-chain')
/** Maximum bytes and lines per page, chosen so that reading a page causes no noticeable delay. */
const maxPageBytes = 65_536
export const pageLines = 500
const noHash = '0'.repeat(64)
const emptyHead: AuditHead = { first: 1, next: 1, anchor: noHash, last: noHash }

/**
 * Returns the row key of a page: the number of its first line as seven big-endian bytes, so that pages sort in order.
 */
function pageKey(first: number): Uint8Array {
  const key = new Uint8Array(pagesKey.length + 7)
  key.set(pagesKey)
  for (let at = key.length - 1, rest = first; at >= pagesKey.length; at--, rest = Math.floor(rest / 256)) key[at] = rest
  return key
}

/**
 * Returns the row range of the pages that contain the lines after `after`. The first page may also contain earlier
 * lines.
 */
export function auditPages(after: number = 0): RowRange {
  return { ...prefixRange(pagesKey), gte: pageKey(Math.max(0, after + 2 - pageLines)) }
}

interface AuditRetention {
  /**
   * Lines older than this are deleted. If this is unset, the oldest lines are deleted once there are more than
   * `maxLines`.
   */
  readonly auditMs?: number | undefined
  readonly maxLines?: number
}

/** The part of the replica that stores local rows. */
interface LocalRows {
  readonly batch: number
  putLocal(key: Uint8Array, value: Uint8Array | (() => Uint8Array) | undefined): number
}

export class Audit {
  readonly #replica: LocalRows
  readonly #rows: RowReader
  readonly #retention: AuditRetention
  #head: AuditHead | undefined
  #headBatch = 0
  /**
   * The page of audit lines that is being filled. `#pageBatch` is the store batch that will write the page, and
   * `#pageFirst` is the number of its first line.
   */
  readonly #page = new Writer(1024)
  #pageBatch = 0
  #pageFirst = 0
  /** The line count of the oldest page and the time of its last line. Undefined until that page has been read. */
  #oldest: { readonly lines: number; readonly lastMs: number } | undefined

  constructor(replica: LocalRows, rows: RowReader, retention: AuditRetention = {}) {
    this.#replica = replica
    this.#rows = rows
    this.#retention = retention
  }

  /** Reads the head now, so that `append` works while the store cannot be read. */
  load(): void {
    this.#head = auditHead(this.#rows)
  }

  get head(): AuditHead {
    return (this.#head ??= decodeHead(this.#rows.get(headKey)))
  }

  append(fact: AuditFact, atMs: number): void {
    const { first, next, anchor, last } = this.head
    const from = beginHashed(last)
    writeLine(hashInput, fact, atMs)
    this.#pageFor(next, last).rawPart(hashInput.bytes, from, hashInput.at)
    this.#head = { first, next: next + 1, anchor, last: digest() }
    // Delete up to two old pages, so that deletion can catch up after falling behind. It can fall behind because a page
    // cannot be deleted until the next page is on disk and the store can be read.
    try {
      if (this.#dropPage(atMs)) this.#dropPage(atMs)
    } catch (error) {
      if (!isBusy(error)) throw error
    }
    // Store the ends of the hash chain once per batch. The row is encoded only when the batch is written, so it
    // reflects all lines in the batch.
    if (this.#headBatch === this.#replica.batch) return
    this.#headBatch = this.#replica.putLocal(headKey, () => encodeHead(this.head))
  }

  #pageFor(next: number, last: string): Writer {
    const page = this.#page
    const isOpen = this.#pageBatch === this.#replica.batch
    if (isOpen && page.at < maxPageBytes && next - this.#pageFirst < pageLines) return page
    // Store a copy of the full page before reusing its buffer. Otherwise the batch would read the buffer later, after
    // the next page has overwritten it.
    if (isOpen) this.#replica.putLocal(pageKey(this.#pageFirst), page.bytes.slice(0, page.at))
    page.rewind()
    page.string(last)
    this.#pageFirst = next
    this.#pageBatch = this.#replica.putLocal(pageKey(next), () => page.bytes.subarray(0, page.at))
    return page
  }

  /**
   * Deletes the oldest page if it is older than `auditMs` or, when `auditMs` is unset, if at least `maxLines` lines
   * remain without it. Returns whether a page was deleted.
   */
  #dropPage(nowMs: number): boolean {
    const { first, next, last } = this.head
    const { auditMs, maxLines = limits.auditLines } = this.#retention
    if (first === this.#pageFirst || (auditMs === undefined && next - first <= maxLines)) return false
    const { lines, lastMs } = (this.#oldest ??= summarizePage(this.#rows.get(pageKey(first)))) ?? {
      lines: 0,
      lastMs: 0,
    }
    const isExpired = auditMs === undefined ? next - first - lines >= maxLines : lastMs + auditMs < nowMs
    if (lines === 0 || !isExpired) return false
    const newFirst = first + lines
    const nextPage = this.#rows.get(pageKey(newFirst))
    if (nextPage === undefined) return false
    this.#replica.putLocal(pageKey(first), undefined)
    this.#head = { first: newFirst, next, anchor: new Reader(nextPage).string(), last }
    this.#oldest = undefined
    return true
  }
}

/** Replaces oversized details of a fact with their size and digest. */
export function boundedDetails(details: Value): Value {
  const { length } = encodeValue(details)
  return length > limits.auditDetailBytes ? { cutBytes: length, digest: digestOf(details) } : details
}

/** Scratch buffer for the hash input: the previous line's hash, followed by the line. */
const hashInput = new Writer(1024)

/** Resets the hash input to the previous hash, and returns the offset at which the line begins. */
function beginHashed(previous: string): number {
  hashInput.rewind()
  hashInput.string(previous)
  return hashInput.at
}

function digest(): string {
  return toHex(sha256(hashInput.bytes.subarray(0, hashInput.at)))
}

function writeLine(line: Writer, fact: AuditFact, atMs: number): void {
  line.string(fact.what)
  line.number(atMs)
  line.string(fact.space)
  line.string(fact.id)
  line.raw(encodeValue(fact.rule ?? ''))
  line.raw(encodeValue(fact.agent))
  line.raw(encodeValue(fact.reason ?? null))
  line.string(fact.revision ?? '')
  line.raw(encodeValue(fact.dot ?? null))
  line.raw(encodeValue(fact.details, 1))
}

function encodeHead({ first, next, anchor, last }: AuditHead): Uint8Array {
  return encodeValue([first, next, anchor, last]).slice()
}

function decodeHead(bytes: Uint8Array | undefined): AuditHead {
  const value = bytes && tryDecodeValue(bytes)
  if (!Array.isArray(value)) return emptyHead
  const [first, next, anchor, last] = value as readonly Value[]
  const isHead = typeof first === 'number' && typeof next === 'number' && typeof anchor === 'string'
  return isHead && typeof last === 'string' ? { first, next, anchor, last } : emptyHead
}

export function auditHead(rows: RowReader): AuditHead {
  return decodeHead(rows.get(headKey))
}

function summarizePage(page: Uint8Array | undefined): { readonly lines: number; readonly lastMs: number } | undefined {
  const lines = page && [...auditLines(pageKey(1), page)]
  return lines && { lines: lines.length, lastMs: lines.at(-1)?.at ?? 0 }
}

/**
 * Verifies one line of an exported copy of the log against the line `before` it. Returns the reason why the chain
 * breaks there, or undefined. Each line is rehashed, so both modified and missing lines are detected.
 */
export function findChainBreak(line: AuditLine, before: AuditLine | undefined): string | undefined {
  const variants = [fromForeignJson(line.details), line.details]
  if (!variants.some((details) => hashOf({ ...line, details }) === line.hash))
    return 'its hash does not match its content'
  // The hash does not cover the line number, so check the number separately.
  const isNext = line.number === (before?.number ?? 0) + 1
  if (before === undefined) return isNext && line.previous !== noHash ? 'preceding lines are missing' : undefined
  if (line.previous === before.hash) return isNext ? undefined : 'its number is out of sequence'
  return isNext ? 'it does not chain to the previous line' : 'preceding lines are missing'
}

function hashOf(line: AuditLine): string {
  beginHashed(line.previous)
  writeLine(hashInput, line, line.at)
  return digest()
}

/** Yields the lines of a page. At an unreadable line, yields undefined and stops. */
export function* auditLines(key: Uint8Array, page: Uint8Array): Generator<AuditLine | undefined, void, void> {
  const reader = new Reader(page)
  let number = key.subarray(pagesKey.length).reduce((sum, byte) => 256 * sum + byte, 0)
  try {
    let previous = reader.string()
    while (!reader.done) {
      const from = reader.at
      const what = reader.string()
      const at = reader.number()
      const space = reader.string()
      const id = reader.string()
      const rule = reader.string()
      const agent = reader.string()
      const reason = reader.nil() ? undefined : reader.string()
      const revision = reader.string()
      const dot = reader.nil() ? undefined : reader.string()
      const details = reader.value()
      beginHashed(previous)
      hashInput.rawPart(page, from, reader.at)
      const hash = digest()
      yield { number: number++, at, what, space, id, rule, agent, reason, revision, dot, details, previous, hash }
      previous = hash
    }
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    yield undefined
  }
}

/** Verifies the hash chain. Pages must be passed in key order. */
export class AuditVerifier {
  readonly #head: AuditHead
  readonly #node: string
  #next: number
  #previous: string
  #lines = 0
  #broken: AuditReport['broken']

  constructor(head: AuditHead, node = '') {
    this.#head = head
    this.#node = node
    this.#next = head.first
    this.#previous = head.anchor
  }

  take(key: Uint8Array, page: Uint8Array): void {
    if (compareBytes(key, pageKey(this.#next)) !== 0) this.#recordBreak(this.#next, 'it is missing')
    for (const line of auditLines(key, page)) {
      this.#lines++
      const number = this.#next++
      if (line === undefined) this.#recordBreak(number, 'it is corrupt')
      else if (line.previous !== this.#previous) this.#recordBreak(number, 'it does not chain to the previous line')
      this.#previous = line?.hash ?? ''
    }
  }

  #recordBreak(number: number, reason: string): void {
    this.#broken ??= { number, reason }
  }

  end(): AuditReport {
    const { next, last } = this.#head
    if (this.#next < next) this.#recordBreak(this.#next, 'it is missing')
    else if (this.#previous !== last) this.#recordBreak(next - 1, 'its hash is not the last one recorded')
    return {
      ...this.#head,
      node: this.#node,
      isIntact: this.#broken === undefined,
      lines: this.#lines,
      broken: this.#broken,
    }
  }
}
