/**
 * A bounds-checked reader for third-party formats: Yjs updates, Automerge changes and LevelDB files. Every length and
 * count is checked against the remaining bytes, so no input can make a reader allocate memory for data that is not
 * there.
 */
import { binaryString, isAscii } from './bytes.ts'

export interface RejectedBytes {
  readonly rejection: string
}

/**
 * The error that `rejectBytes` throws. One instance is reused, because capturing a stack trace costs more than most
 * checks.
 */
const rejection = new Error('rejection')

export function rejectBytes(reason: string): never {
  rejection.message = reason
  throw rejection
}

/** Runs `check` and returns its result, or the reason why it rejected the bytes. */
export function catchRejection<T>(check: () => T): T | RejectedBytes {
  try {
    return check()
  } catch (error) {
    if (error !== rejection) throw error
    return { rejection: rejection.message }
  }
}

/** Like Yjs and Automerge, throws on invalid UTF-8 and preserves a byte order mark. */
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

export class BoundedReader {
  readonly bytes: Uint8Array
  at: number
  readonly end: number

  constructor(bytes: Uint8Array, at: number = 0, end: number = bytes.length) {
    this.bytes = bytes
    this.at = at
    this.end = end
  }

  get done(): boolean {
    return this.at >= this.end
  }

  byte(): number {
    if (this.at >= this.end) rejectBytes('truncated')
    return this.bytes[this.at++] as number
  }

  /** Reads an unsigned LEB128 integer, which is how Yjs, Automerge and LevelDB all encode numbers. */
  uint(): number {
    let value = this.byte()
    if (value < 0x80) return value
    value &= 0x7f
    for (let scale = 0x80; ; scale *= 0x80) {
      const byte = this.byte()
      value += (byte & 0x7f) * scale
      if (value > Number.MAX_SAFE_INTEGER || scale > 2 ** 49) rejectBytes('number exceeds 2^53')
      if (byte < 0x80) return value
    }
  }

  /**
   * Reads an item count. Rejects the input if that many items, of at least `itemBytes` each, cannot fit in the
   * remaining bytes.
   */
  count(itemBytes: number = 1): number {
    const count = this.uint()
    if (count * itemBytes > this.end - this.at) rejectBytes('count exceeds the input')
    return count
  }

  view(length: number): Uint8Array {
    if (length > this.end - this.at) rejectBytes('length exceeds the input')
    this.at += length
    return this.bytes.subarray(this.at - length, this.at)
  }

  string(length: number = this.uint()): string {
    const from = this.at
    const bytes = this.view(length)
    if (length < 32 && isAscii(this.bytes, from, this.at)) return binaryString(this.bytes, from, this.at)
    try {
      return decoder.decode(bytes)
    } catch {
      return rejectBytes('invalid UTF-8')
    }
  }
}
