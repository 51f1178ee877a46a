/** Byte strings, hexadecimal and ordering. Everywhere in Skein, strings are ordered by their UTF-8 bytes. */

const encoder = /* @__PURE__ */ new TextEncoder()
/** Preserves a byte order mark, so that two names that differ only by that mark remain distinct. */
const decoder = /* @__PURE__ */ new TextDecoder('utf-8', { ignoreBOM: true })

export function utf8(text: string): Uint8Array<ArrayBuffer> {
  return encoder.encode(text)
}

export function fromUtf8(bytes: Uint8Array): string {
  return decoder.decode(bytes)
}

/** The length in UTF-8, without encoding. A lone surrogate counts as three bytes, like its replacement character. */
export function utf8Length(text: string): number {
  let length = text.length
  for (let i = 0; i < text.length; i++) {
    const unit = text.charCodeAt(i)
    if (unit < 0x80) continue
    if (unit < 0x800) length += 1
    else if (unit >= 0xd800 && unit < 0xdc00 && i + 1 < text.length && (text.charCodeAt(i + 1) & 0xfc00) === 0xdc00) {
      length += 2
      i++
    } else length += 2
  }
  return length
}

/** Compares strings by their UTF-8 bytes. JavaScript's own order differs for characters beyond the BMP. */
export function compareUtf8(a: string, b: string): number {
  const length = Math.min(a.length, b.length)
  for (let i = 0; i < length; i++) {
    let x = a.charCodeAt(i)
    let y = b.charCodeAt(i)
    if (x === y) continue
    if (x >= 0xd800 && y >= 0xd800) {
      x = x >= 0xe000 ? x - 0x800 : x + 0x2000
      y = y >= 0xe000 ? y - 0x800 : y + 0x2000
    }
    return x - y
  }
  return a.length - b.length
}

export function compareBytes(a: Uint8Array, b: Uint8Array): number {
  const length = Math.min(a.length, b.length)
  for (let i = 0; i < length; i++) {
    const difference = (a[i] as number) - (b[i] as number)
    if (difference !== 0) return difference
  }
  return a.length - b.length
}

export function equalBytes(a: Uint8Array, b: Uint8Array): boolean {
  if (a === b) return true
  if (a.length !== b.length) return false
  for (let i = 0; i < a.length; i++) if (a[i] !== b[i]) return false
  return true
}

export function concatBytes(parts: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  let length = 0
  for (const part of parts) length += part.length
  const result = new Uint8Array(length)
  let at = 0
  for (const part of parts) {
    result.set(part, at)
    at += part.length
  }
  return result
}

/** Converts bytes to a string of code units 0 to 255, which sorts in byte order when used as a map key. */
export function binaryString(bytes: Uint8Array, start: number = 0, end: number = bytes.length): string {
  let text = ''
  let at = start
  // Only long strings are converted through `subarray`. Most strings are short, and creating a view would take longer
  // than copying their bytes.
  if (end - start > 64) {
    for (; at < end; at += 4096) {
      text += String.fromCharCode.apply(null, bytes.subarray(at, Math.min(at + 4096, end)) as unknown as number[])
    }
    return text
  }
  for (; at + 8 < end; at += 8) text += units(bytes, at, 8)
  return text + units(bytes, at, end - at)
}

/** Converts up to eight bytes in one call. Concatenating them one by one would allocate a string for each. */
function units(bytes: Uint8Array, at: number, count: number): string {
  const a = bytes[at] as number
  const b = bytes[at + 1] as number
  const c = bytes[at + 2] as number
  const d = bytes[at + 3] as number
  const e = bytes[at + 4] as number
  const f = bytes[at + 5] as number
  const g = bytes[at + 6] as number
  switch (count) {
    case 0:
      return ''
    case 1:
      return String.fromCharCode(a)
    case 2:
      return String.fromCharCode(a, b)
    case 3:
      return String.fromCharCode(a, b, c)
    case 4:
      return String.fromCharCode(a, b, c, d)
    case 5:
      return String.fromCharCode(a, b, c, d, e)
    case 6:
      return String.fromCharCode(a, b, c, d, e, f)
    case 7:
      return String.fromCharCode(a, b, c, d, e, f, g)
    default:
      return String.fromCharCode(a, b, c, d, e, f, g, bytes[at + 7] as number)
  }
}

/** Reports whether bytes[start, end) are all ASCII, and can therefore be read without a UTF-8 decoder. */
export function isAscii(bytes: Uint8Array, start: number, end: number): boolean {
  let all = 0
  for (let at = start; at < end; at++) all |= bytes[at] as number
  return all < 0x80
}

/**
 * A cache of short strings, with one string per slot. For the same bytes it usually returns the same string object,
 * which makes comparing equal names fast. A new string evicts the previous occupant of its slot.
 */
class StringInterner {
  readonly #texts: string[] = Array.from({ length: 256 }, () => '')
  /**
   * For each cache slot, the `text` argument with which `prefixed` last used the slot. It lets `prefixed` recognize a
   * repeated call without comparing characters.
   */
  readonly #tails: (string | undefined)[] = Array.from({ length: 256 }, () => undefined)

  /** Returns the bytes as a binary string. */
  of(bytes: Uint8Array, start: number, end: number): string {
    const length = end - start
    if (length === 0 || length > 32) return binaryString(bytes, start, end)
    const slot = slotOf(length, bytes[end - 1] as number)
    const cached = this.#texts[slot] as string
    if (cached.length === length) {
      let i = 0
      while (i < length && cached.charCodeAt(i) === bytes[start + i]) i++
      if (i === length) return cached
    }
    this.#tails[slot] = undefined
    return (this.#texts[slot] = binaryString(bytes, start, end))
  }

  /** Returns `text` prefixed with one code unit. */
  prefixed(unit: number, text: string): string {
    const length = text.length + 1
    if (length > 32) return String.fromCharCode(unit) + text
    const slot = slotOf(length, text.charCodeAt(length - 2))
    const cached = this.#texts[slot] as string
    if (this.#tails[slot] === text && cached.charCodeAt(0) === unit) return cached
    this.#tails[slot] = text
    if (cached.length === length && cached.charCodeAt(0) === unit && cached.endsWith(text)) return cached
    return (this.#texts[slot] = String.fromCharCode(unit) + text)
  }
}

function slotOf(length: number, last: number): number {
  return (length * 37 + last) & 0xff
}

export const interned: StringInterner = /* @__PURE__ */ new StringInterner()

/** Returns the UTF-8 bytes of a text as a binary string. An ASCII text is its own encoding. */
export function utf8Binary(text: string): string {
  return utf8Length(text) === text.length ? text : binaryString(utf8(text))
}

export function fromBinaryString(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length)
  for (let i = 0; i < text.length; i++) bytes[i] = text.charCodeAt(i)
  return bytes
}

const hexOfByte: readonly string[] = Array.from({ length: 256 }, (_, byte) => byte.toString(16).padStart(2, '0'))

export function toHex(bytes: Uint8Array, start: number = 0, end: number = bytes.length): string {
  let text = ''
  let at = start
  for (; at + 4 <= end; at += 4) {
    const upper = ((bytes[at] as number) << 8) | (bytes[at + 1] as number)
    text += hexOfWord((upper << 16) | ((bytes[at + 2] as number) << 8) | (bytes[at + 3] as number))
  }
  for (; at < end; at++) text += hexOfByte[bytes[at] as number] as string
  return text
}

const maxIdBytes = 16
const idSlots = 4096
const bytesOfIds = new Uint8Array(maxIdBytes * idSlots)
const textsOfIds: string[] = /* @__PURE__ */ Array.from({ length: idSlots }, () => '')

/**
 * Returns an id of up to 16 bytes in hexadecimal. Like `interned`, it usually returns the same string object for the
 * same bytes, which avoids rebuilding the string and rehashing it in maps.
 */
export function idText(bytes: Uint8Array, start: number, end: number): string {
  const length = end - start
  // Choose the cache slot by the last two bytes of the id. They are random or a counter, so they are evenly
  // distributed.
  const slot = ((bytes[end - 1] as number) | ((bytes[end - 2] as number) << 8)) & (idSlots - 1)
  const cached = textsOfIds[slot] as string
  const at = maxIdBytes * slot
  if (cached.length === 2 * length) {
    let i = 0
    while (i < length && bytesOfIds[at + i] === bytes[start + i]) i++
    if (i === length) return cached
  }
  for (let i = 0; i < length; i++) bytesOfIds[at + i] = bytes[start + i] as number
  return (textsOfIds[slot] = toHex(bytes, start, end))
}

/** Formats a word as eight hexadecimal digits in one call. Concatenation would allocate a string for each digit. */
export function hexOfWord(word: number): string {
  return String.fromCharCode(
    digitOf(word >>> 28),
    digitOf(word >>> 24),
    digitOf(word >>> 20),
    digitOf(word >>> 16),
    digitOf(word >>> 12),
    digitOf(word >>> 8),
    digitOf(word >>> 4),
    digitOf(word),
  )
}

const digits = Uint8Array.from('0123456789abcdef', (digit) => digit.charCodeAt(0))

/** Returns the character code of the hexadecimal digit for the lowest four bits. */
function digitOf(word: number): number {
  return digits[word & 0x0f] as number
}

export function fromHex(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length >> 1)
  for (let i = 0; i < bytes.length; i++) bytes[i] = Number.parseInt(text.slice(2 * i, 2 * i + 2), 16)
  return bytes
}

/**
 * Returns the first `length` bytes of the words, each with its most significant byte first. It avoids a `DataView`,
 * which would make V8 move the small array off the heap.
 */
export function bigEndianBytes(words: Uint32Array, length: number): Uint8Array {
  const bytes = new Uint8Array(length)
  for (let at = 0; at < length; at++) bytes[at] = (words[at >> 2] as number) >>> (24 - 8 * (at & 3))
  return bytes
}
