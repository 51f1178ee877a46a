/**
 * This node's audit log: what it detected, received, decided and did about conflicts and external resources. The lines
 * form a hash chain, so a modified, missing or inserted line is detectable.
 *
 * The lines of one batch share a page, which is a row in the same batch as the changes that they describe. When there
 * are too many lines, or they exceed the configured retention, the oldest pages are deleted. The hash of the last
 * deleted line is kept, so the rest can still be verified.
 *
 * The chain proves order and completeness to a reader who has obtained its last hash elsewhere. It is not a signature:
 * any process that can write to the disk can write a new chain.
 */
import { compareBytes, toHex } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { Reader, Writer, encodeValue, tryDecodeValue } from '../../base/msgpack.ts'
import type { RowRange, RowReader } from '../../base/rows.ts'
import { isObject, type Value } from '../../base/value.ts'
import { sha256 } from '../../crdt/types/sha256.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey, prefixRange } from '../../replica/row-keys.ts'
import { jsonValue, object, string, boolean, integer, type Serializable, type ValueOf } from '../../base/schema.ts'

export const auditFields = {
  number: { ...integer, description: 'From 1 on, without gaps.' },
  at: { ...integer, description: 'By the clock of this node.' },
  what: {
    ...string,
    description:
      '`found`, `rules-apart` (the nodes have different rules), the name of an event, or about things outside: `wanted`, `unwanted`, `drifted`, `repaired`, `effect`, `decided`.',
  },
  space: string,
  id: { ...string, description: 'The conflict, the task, or the thing with its kind.' },
  rule: { ...string, description: 'Empty if it is about no conflict.' },
  agent: string,
  'reason?': string,
  revision: { ...string, description: 'The revision after it.' },
  'dot?': { ...string, description: 'The write that brought it.' },
  details: jsonValue,
  previous: { ...string, description: 'The hash of the previous line.' },
  hash: string,
}
const auditLine = object(auditFields)
export interface AuditLine extends Serializable<ValueOf<typeof auditLine>> {}
/** A line that has not yet been appended to the chain. */
export type AuditFact = Omit<AuditLine, 'number' | 'at' | 'previous' | 'hash'>

export const auditReport = object(
  {
    node: { ...string, description: 'The node whose record it is.' },
    isIntact: boolean,
    lines: integer,
    'broken?': object({ number: integer, why: string }),
    first: integer,
    next: integer,
    anchor: string,
    last: string,
  },
  'If you keep `last` elsewhere, you can prove later that nothing before it was changed.',
)
export interface AuditReport extends Serializable<ValueOf<typeof auditReport>> {}
/** Where the chain of audit lines begins and ends. `anchor` is the hash of the line before `first`, and `next` the number of the next line. */
export type AuditHead = Pick<AuditReport, 'first' | 'next' | 'anchor' | 'last'>

const pagesKey = localKey('audit-page/')
const headKey = localKey('audit-chain')
/** A page is full at this many bytes or lines, which can be read without a noticeable delay. Untuned. */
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

/** The rows of the pages that contain the lines after this number. The first page may begin with earlier lines. */
export function auditPages(after: number = 0): RowRange {
  return { ...prefixRange(pagesKey), gte: pageKey(Math.max(0, after + 2 - pageLines)) }
}

interface AuditRetention {
  /** Lines are deleted at this age. If it is unset, they are deleted when there are more than `mostLines`. */
  readonly auditMs?: number | undefined
  readonly mostLines?: number
}

export class Audit {
  readonly #replica: Replica
  readonly #rows: RowReader
  readonly #retention: AuditRetention
  #head: AuditHead | undefined
  #headBatch = 0
  /** The page that is being filled, its batch, and the number of its first line. */
  readonly #page = new Writer(1024)
  #pageBatch = 0
  #pageFirst = 0
  /** The number of lines in the oldest page, and when the last one was written. Undefined until it was read. */
  #oldest: { readonly lines: number; readonly lastMs: number } | undefined

  constructor(replica: Replica, rows: RowReader, retention: AuditRetention = {}) {
    this.#replica = replica
    this.#rows = rows
    this.#retention = retention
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
    // Delete up to two pages, because a page cannot be deleted until the next one is on disk.
    if (this.#dropPage(atMs)) this.#dropPage(atMs)
    // The head is encoded lazily when the batch is written, after all of its lines.
    if (this.#headBatch === this.#replica.batch) return
    this.#headBatch = this.#replica.keep(headKey, () => encodeHead(this.head))
  }

  #pageFor(next: number, last: string): Writer {
    const page = this.#page
    const isOpen = this.#pageBatch === this.#replica.batch
    if (isOpen && page.at < maxPageBytes && next - this.#pageFirst < pageLines) return page
    // Copy the bytes now. The batch would read them from this writer later, when the next page has overwritten them.
    if (isOpen) this.#replica.keep(pageKey(this.#pageFirst), page.bytes.slice(0, page.at))
    page.rewind()
    page.string(last)
    this.#pageFirst = next
    this.#pageBatch = this.#replica.keep(pageKey(next), () => page.bytes.subarray(0, page.at))
    return page
  }

  /** Deletes the oldest page if it has expired, or if the remaining pages hold enough lines. Returns whether it did. */
  #dropPage(nowMs: number): boolean {
    const { first, next, last } = this.head
    const { auditMs, mostLines = limits.auditLines } = this.#retention
    if (first === this.#pageFirst || (auditMs === undefined && next - first <= mostLines)) return false
    const { lines, lastMs } = (this.#oldest ??= summarizePage(this.#rows.get(pageKey(first)))) ?? {
      lines: 0,
      lastMs: 0,
    }
    const isExpired = auditMs === undefined ? next - first - lines >= mostLines : lastMs + auditMs < nowMs
    if (lines === 0 || !isExpired) return false
    const newFirst = first + lines
    const nextPage = this.#rows.get(pageKey(newFirst))
    if (nextPage === undefined) return false
    this.#replica.keep(pageKey(first), undefined)
    this.#head = { first: newFirst, next, anchor: new Reader(nextPage).string(), last }
    this.#oldest = undefined
    return true
  }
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
  line.value(fact.rule)
  line.value(fact.agent)
  line.value(fact.reason ?? null)
  line.string(fact.revision)
  line.value(fact.dot ?? null)
  line.value(fact.details, 1)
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
  const [details, restored] = [line.details, restoreBytes(line.details)]
  if (![details, restored].some((variant) => hashOf({ ...line, details: variant }) === line.hash))
    return 'it was changed'
  // The hash does not cover the number.
  const isNext = line.number === (before?.number ?? 0) + 1
  if (before === undefined) return isNext && line.previous !== noHash ? 'lines before it are missing' : undefined
  if (line.previous === before.hash) return isNext ? undefined : 'it has another number'
  return isNext ? 'it does not follow the line before it' : 'lines before it are missing'
}

function hashOf(line: AuditLine): string {
  beginHashed(line.previous)
  writeLine(hashInput, line, line.at)
  return digest()
}

/** Restores the byte strings that JSON encoding turned into `{ base64 }` objects. */
function restoreBytes(value: Value): Value {
  if (Array.isArray(value)) return (value as readonly Value[]).map(restoreBytes)
  if (!isObject(value)) return value
  const { base64, ...others } = value
  if (typeof base64 === 'string' && Object.keys(others).length === 0)
    return new Uint8Array(Buffer.from(base64, 'base64'))
  return Object.fromEntries(Object.entries(value).map(([name, field]) => [name, restoreBytes(field)]))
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
      if (line === undefined) this.#recordBreak(number, 'it cannot be read')
      else if (line.previous !== this.#previous) this.#recordBreak(number, 'it does not follow the line before it')
      this.#previous = line?.hash ?? ''
    }
  }

  #recordBreak(number: number, why: string): void {
    this.#broken ??= { number, why }
  }

  end(): AuditReport {
    const { next, last } = this.#head
    if (this.#next < next) this.#recordBreak(this.#next, 'it is missing')
    else if (this.#previous !== last) this.#recordBreak(next - 1, 'it is not the last one that was written')
    return {
      ...this.#head,
      node: this.#node,
      isIntact: this.#broken === undefined,
      lines: this.#lines,
      broken: this.#broken,
    }
  }
}
