/**
 * Bounded structural validation of a Yjs update in format V1 (Nicolaescu et al., Near Real-Time Peer-to-Peer Shared
 * Editing on Extensible Data Types, 2016; the layout is that of yjs 13 and lib0). Yjs trusts its input: it allocates
 * from a count before reading the items, reads `undefined` past the end, and its V2 decoders loop forever on some
 * thirty-byte inputs. Untrusted updates therefore reach Yjs only after passing this check.
 *
 * The result depends only on the bytes and is the same on every machine. Validation takes linear time. Every count must
 * be at most the number of remaining bytes, every string valid UTF-8, value nesting bounded, and there must be no
 * trailing bytes. This proves that Yjs can decode the update, not that it can integrate it; yjs-apply-updates.ts bounds the cost
 * of integration.
 */
import { limits } from '../../../base/limits.ts'
import type { Value } from '../../../base/encoding/value.ts'
import {
  BoundedReader,
  rejectBytes,
  catchRejection,
  type RejectedBytes,
} from '../../../base/encoding/bounded-reader.ts'

/** Maximum nesting depth of values. That is ten times what editors use, and far below the stack limit. */
export const maxUpdateDepth = 100

/** The kinds of Yjs struct. The kind is stored in the five low bits of a struct's first byte. */
export const structKind = {
  gc: 0,
  deleted: 1,
  json: 2,
  binary: 3,
  string: 4,
  embed: 5,
  format: 6,
  type: 7,
  any: 8,
  doc: 9,
  skip: 10,
} as const

/**
 * A Yjs id: it identifies one unit of content, such as a character, by the client that wrote it and that client's
 * logical clock.
 */
export interface UnitId {
  readonly client: number
  readonly clock: number
}

/**
 * A parsed Yjs struct: the fields needed to integrate it into a document, and the location of its bytes in the update.
 */
export interface Struct extends UnitId {
  readonly kind: number
  /** The number of consecutive clock values of its client that the struct occupies. */
  readonly length: number
  readonly start: number
  /** Where the content of the struct begins in the bytes of the update. */
  readonly content: number
  readonly end: number
  readonly left: UnitId | undefined
  readonly right: UnitId | undefined
  /**
   * The struct's parent: the name of a root type, or the id of the item that contains the parent type. Undefined if the
   * parent is implied by `left` or `right`.
   */
  readonly parent: UnitId | string | undefined
  /** Whether the struct is under a key: an entry of a map, or an attribute. */
  readonly keyed: boolean
  /**
   * The map key or attribute name, if it is encoded in the struct. A struct that overwrites an existing map entry omits
   * the key and refers to that entry instead.
   */
  readonly key: string | undefined
  /** The characters of a string struct, or '' for any other kind. */
  readonly text: string
  /** The estimated memory of the struct's characters or values. */
  readonly valueBytes: number
}

export interface Section extends UnitId {
  readonly structs: readonly Struct[]
}

/**
 * A deleted range of one client's clock. A struct whose content is marked as deleted also yields a `Deletion`, even if
 * the update's delete set omits it.
 */
export interface Deletion extends UnitId {
  readonly length: number
}

export interface Update {
  readonly bytes: Uint8Array
  readonly sections: readonly Section[]
  readonly deletions: readonly Deletion[]
}

/**
 * Estimates the bytes of memory that a JSON value takes in V8. Measured: a shape of a whiteboard, with 26 fields in 300
 * encoded bytes, takes 900, and an empty object in an array takes 60.
 */
export function valueMemory(value: unknown): number {
  if (typeof value === 'string') return 16 + 2 * value.length
  if (typeof value !== 'object' || value === null) return 16
  if (value instanceof Uint8Array) return 200 + value.length
  let total = 64
  if (Array.isArray(value)) for (const item of value) total += valueMemory(item)
  else for (const [key, field] of Object.entries(value)) total += 8 + key.length + valueMemory(field)
  return total
}

/** The least memory that a struct takes in a document, and that other parts of an update take when parsed. */
const minBytes = { struct: 200, deletion: 64, value: 16, container: 64 }

/** The rejection of a well-formed update that would fill a document of the default size by itself. */
export const exceedsDocument: string = `the update would take more than ${limits.documentBytes} bytes of memory`

class UpdateReader extends BoundedReader {
  #memoryBytes = 0

  /** Reads a variable-length signed integer. The sign is the second-highest bit of the first byte. */
  int(): number {
    const head = this.byte()
    let value = head & 0x3f
    for (let scale = 0x40, byte = head; byte >= 0x80; scale *= 0x80) {
      byte = this.byte()
      value += (byte & 0x7f) * scale
      if (value > Number.MAX_SAFE_INTEGER || scale > 2 ** 48) rejectBytes('number exceeds 2^53')
    }
    return (head & 0x40) === 0 ? value : -value
  }

  #data(length: number): DataView {
    const bytes = this.view(length)
    return new DataView(bytes.buffer, bytes.byteOffset, length)
  }

  #charge(bytes: number): void {
    this.#memoryBytes += bytes
    if (this.#memoryBytes > limits.documentBytes) rejectBytes(exceedsDocument)
  }

  id(): UnitId {
    return { client: this.uint(), clock: this.uint() }
  }

  json(): Value {
    const text = this.string()
    if (text === 'undefined') return null
    let depth = 0
    let quoted = false
    for (let i = 0; i < text.length; i++) {
      const unit = text.charCodeAt(i)
      if (quoted) {
        if (unit === 0x5c) i++
        else if (unit === 0x22) quoted = false
      } else if (unit === 0x22) quoted = true
      else if (unit === 0x5b || unit === 0x7b) {
        if (++depth > maxUpdateDepth) rejectBytes('JSON nested too deep')
      } else if (unit === 0x5d || unit === 0x7d) depth--
    }
    try {
      return JSON.parse(text) as Value
    } catch {
      return rejectBytes('invalid JSON')
    }
  }

  /** Reads any value in lib0's encoding. Large integers are rounded to the nearest number. */
  any(depth: number): Value {
    if (depth > maxUpdateDepth) rejectBytes('value nested too deep')
    const head = this.byte()
    this.#charge(head <= 118 ? minBytes.container : minBytes.value)
    switch (head) {
      case 127: // undefined
      case 126:
        return null
      case 121:
      case 120:
        return head === 120
      case 125:
        return this.int()
      case 124:
        return this.#data(4).getFloat32(0)
      case 123:
        return this.#data(8).getFloat64(0)
      case 122:
        return Number(this.#data(8).getBigInt64(0))
      case 119:
        return this.string()
      case 118: {
        const fields: [string, Value][] = []
        for (let left = this.count(); left > 0; left--) fields.push([this.string(), this.any(depth + 1)])
        return Object.fromEntries(fields)
      }
      case 117: {
        const items: Value[] = []
        for (let left = this.count(); left > 0; left--) items.push(this.any(depth + 1))
        return items
      }
      case 116:
        return this.view(this.uint())
      default:
        return rejectBytes('unknown value type')
    }
  }

  /** Validates the options of a subdocument, an object whose members Yjs passes to `new Doc`. */
  options(): void {
    const from = this.at
    if (this.byte() !== 118) rejectBytes('options are not an object')
    this.at = from
    this.any(1)
    const end = this.at
    this.at = from + 1
    for (let left = this.count(); left > 0; left--) {
      if (this.string() === 'gcFilter') rejectBytes('option contains code')
      this.any(2)
    }
    this.at = end
  }

  /**
   * Reads the content of an item as a list of values. For a nested shared type, the result is its numeric type id and,
   * if it has one, its name.
   */
  content(kind: number): readonly Value[] {
    switch (kind) {
      case structKind.json:
        return Array.from({ length: this.count() }, () => {
          this.#charge(minBytes.value)
          return this.json()
        })
      case structKind.binary:
        return [this.view(this.uint())]
      case structKind.string:
        return [this.string()]
      case structKind.embed:
        return [this.json()]
      case structKind.format:
        return [[this.string(), this.json()]]
      case structKind.type: {
        const type = this.uint()
        if (type > 6) rejectBytes('unknown shared type')
        // Only XML elements and XML hooks have names.
        return [type === 3 || type === 5 ? [type, this.string()] : [type]]
      }
      case structKind.any:
        return Array.from({ length: this.count() }, () => this.any(1))
      case structKind.doc: {
        const guid = this.string()
        this.options()
        return [guid]
      }
      default:
        return rejectBytes('unknown struct type')
    }
  }

  struct(client: number, clock: number): Struct {
    this.#charge(minBytes.struct)
    const start = this.at
    const info = this.byte()
    const kind = info & 0x1f
    let left: UnitId | undefined
    let right: UnitId | undefined
    let parent: UnitId | string | undefined
    let key: string | undefined
    let text = ''
    let content = this.at
    let length: number
    let valueBytes = 0
    if (kind === structKind.gc || kind === structKind.skip) {
      if (info !== kind) rejectBytes('gap has the flags of an item')
      length = this.uint()
    } else {
      if ((info & 0x80) !== 0) left = this.id()
      if ((info & 0x40) !== 0) right = this.id()
      if ((info & 0xc0) === 0) {
        const named = this.uint()
        if (named > 1) rejectBytes('unknown parent type')
        parent = named === 1 ? this.string() : this.id()
        if ((info & 0x20) !== 0) key = this.string()
      }
      content = this.at
      if (kind === structKind.string) {
        text = this.string()
        length = text.length
        valueBytes = 2 * length
      } else if (kind === structKind.deleted) length = this.uint()
      else {
        const values = this.content(kind)
        length = values.length
        if (kind !== structKind.type) valueBytes = valueMemory(values)
      }
    }
    if (length === 0) rejectBytes('empty struct')
    if (clock + length > Number.MAX_SAFE_INTEGER) rejectBytes('clock exceeds 2^53')
    for (const id of [left, right, parent]) {
      if (typeof id === 'object' && id.client === client && id.clock >= clock) rejectBytes('struct depends on itself')
    }
    const keyed = (info & 0x20) !== 0
    return {
      client,
      clock,
      kind,
      length,
      start,
      content,
      end: this.at,
      left,
      right,
      parent,
      keyed,
      key,
      text,
      valueBytes,
    }
  }

  update(): Update {
    const sections: Section[] = []
    const deletions: Deletion[] = []
    const clients = new Set<number>()
    for (let left = this.count(); left > 0; left--) {
      const count = this.count()
      const client = this.uint()
      if (clients.has(client)) rejectBytes('duplicate client')
      clients.add(client)
      const first = this.uint()
      let clock = first
      const structs: Struct[] = []
      for (let more = count; more > 0; more--) {
        const struct = this.struct(client, clock)
        structs.push(struct)
        if (struct.kind === structKind.gc || struct.kind === structKind.deleted) {
          deletions.push({ client, clock, length: struct.length })
        }
        clock += struct.length
      }
      sections.push({ client, clock: first, structs })
    }
    clients.clear()
    for (let left = this.count(); left > 0; left--) {
      const client = this.uint()
      if (clients.has(client)) rejectBytes('duplicate client')
      clients.add(client)
      for (let more = this.count(); more > 0; more--) {
        this.#charge(minBytes.deletion)
        const clock = this.uint()
        const length = this.uint()
        if (length === 0) rejectBytes('empty deletion')
        if (clock + length > Number.MAX_SAFE_INTEGER) rejectBytes('clock exceeds 2^53')
        deletions.push({ client, clock, length })
      }
    }
    if (!this.done) rejectBytes('trailing bytes')
    return { bytes: this.bytes, sections, deletions }
  }
}

/** Parses an update, or returns the reason for rejecting it. */
export function checkUpdate(bytes: Uint8Array): Update | RejectedBytes {
  return catchRejection(() => new UpdateReader(bytes).update())
}

/**
 * Returns the content of a struct in a validated update, as a list of values. For a nested shared type, the result is
 * its numeric type id and, if it has one, its name.
 */
export function contentOf({ bytes }: Update, { kind, content }: Struct): readonly Value[] {
  return new UpdateReader(bytes, content).content(kind)
}
