/**
 * Length-prefixed framing for transports that provide only a byte stream. Each message is preceded by its length as a
 * big-endian 32-bit integer. The highest values are control markers instead: ping, pong, and bye, which precedes a
 * normal close.
 *
 * The reader is safe on any input. Its memory use is proportional to the bytes received, not to the length that a peer
 * claims.
 */

const headerBytes = 4

export const streamMarkers = { ping: 0xffff_ffff, pong: 0xffff_fffe, bye: 0xffff_fffd } as const

export type StreamMarker = keyof typeof streamMarkers

export function encodeMessageHeader(lengthOrMarker: number): Uint8Array {
  const header = new Uint8Array(headerBytes)
  new DataView(header.buffer).setUint32(0, lengthOrMarker)
  return header
}

export type StreamRead =
  | { readonly kind: 'message'; readonly bytes: Uint8Array }
  | { readonly kind: StreamMarker }
  /** The input is invalid. Nothing after it is read. */
  | { readonly kind: 'broken'; readonly message: string }

export class MessageReader {
  readonly #messageBytes: number
  readonly #header = new Uint8Array(headerBytes)
  #headerLength = 0
  /** Length of the message being received; undefined while a header is being read. */
  #length: number | undefined
  #parts: Uint8Array[] = []
  #partBytes = 0
  #isBroken = false

  constructor(messageBytes: number) {
    this.#messageBytes = messageBytes
  }

  /** Passes each complete message and marker to `handle`, until it returns false. */
  read(bytes: Uint8Array, handle: (read: StreamRead) => boolean): void {
    let at = 0
    while (at < bytes.length && !this.#isBroken) {
      if (this.#length === undefined) {
        this.#header[this.#headerLength++] = bytes[at++] as number
        if (this.#headerLength < headerBytes) continue
        this.#headerLength = 0
        const read = this.#begin(new DataView(this.#header.buffer).getUint32(0))
        if (read !== undefined && !handle(read)) return
        continue
      }
      const part = bytes.subarray(at, at + this.#length - this.#partBytes)
      at += part.length
      this.#parts.push(part)
      this.#partBytes += part.length
      if (this.#partBytes === this.#length && !handle({ kind: 'message', bytes: this.#assemble() })) return
    }
  }

  #begin(length: number): StreamRead | undefined {
    if (length === streamMarkers.ping) return { kind: 'ping' }
    if (length === streamMarkers.pong) return { kind: 'pong' }
    if (length === streamMarkers.bye) return { kind: 'bye' }
    if (length > this.#messageBytes) {
      this.#isBroken = true
      return { kind: 'broken', message: `message of ${length} bytes exceeds the limit of ${this.#messageBytes}` }
    }
    if (length === 0) return { kind: 'message', bytes: new Uint8Array(0) }
    this.#length = length
    return undefined
  }

  #assemble(): Uint8Array {
    const [first, ...more] = this.#parts
    const length = this.#length as number
    this.#length = undefined
    this.#parts = []
    this.#partBytes = 0
    if (first !== undefined && more.length === 0) return first
    const message = new Uint8Array(length)
    let at = 0
    for (const part of [first as Uint8Array, ...more]) {
      message.set(part, at)
      at += part.length
    }
    return message
  }
}
