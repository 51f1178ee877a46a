/**
 * The index by which the deltas of one key are found in a long log. Each segment of a log has a string with one
 * character, a *print*, for each key of each of its deltas: 15 bits of the key's hash, and one bit that marks the first
 * print of a delta. A write thus adds two bytes and no row, and a search reads one delta in vain for 32,768 prints.
 *
 * The hash is stored, so it must not change. See docs/internals/decisions/node.md#the-history-of-one-key.
 */
import type { Writer } from '../../base/encoding/msgpack.ts'
import type { Delta } from '../../crdt/delta.ts'

const startsDelta = 0x8000
const hashMask = startsDelta - 1
/** Limits the arguments of one call. */
const decodedAtOnce = 4096

/** FNV-1a over the key's UTF-16 code units, folded. */
function hashOf(key: string): number {
  let hash = 0x811c9dc5
  for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key.charCodeAt(at), 0x01000193)
  return (hash ^ (hash >>> 15)) & hashMask
}

/** Returns at least one print, so that the deltas of a segment can be counted. */
export function printsOf({ clears, writes }: Pick<Delta, 'clears' | 'writes'>): string {
  let prints = ''
  let last: string | undefined
  for (let at = 0; at < clears.length + writes.length; at++) {
    const { key } = (at < clears.length ? clears[at] : writes[at - clears.length]) as { readonly key: string }
    if (key === last) continue
    prints += String.fromCharCode(hashOf(key) | (last === undefined ? startsDelta : 0))
    last = key
  }
  return prints === '' ? String.fromCharCode(startsDelta) : prints
}

/** The keys of a search. */
export class KeyFilter {
  readonly #hashes = new Uint8Array(startsDelta)

  constructor(keys: Iterable<string>) {
    for (const key of keys) this.#hashes[hashOf(key)] = 1
  }

  /** Returns the first delta from `from` on that may name one of the keys. `prints` ends with the delta `last`. */
  firstIn(prints: string, last: number, from: number): number | undefined {
    const hashes = this.#hashes
    let found: number | undefined
    for (let at = prints.length - 1, seq = last; at >= 0 && seq >= from; at--) {
      const print = prints.charCodeAt(at)
      if (hashes[print & hashMask] === 1) found = seq
      if (print >= startsDelta) seq--
    }
    return found
  }
}

export function writePrints(writer: Writer, prints: string): void {
  writer.binHeader(2 * prints.length)
  for (let at = 0; at < prints.length; at++) {
    const print = prints.charCodeAt(at)
    writer.byte(print >> 8)
    writer.byte(print & 0xff)
  }
}

export function decodePrints(bytes: Uint8Array): string {
  const parts: string[] = []
  for (let from = 0; from < bytes.length; from += 2 * decodedAtOnce) {
    const prints: number[] = []
    const end = Math.min(from + 2 * decodedAtOnce, bytes.length)
    for (let at = from; at < end; at += 2) prints.push(((bytes[at] as number) << 8) | (bytes[at + 1] as number))
    parts.push(String.fromCharCode(...prints))
  }
  return parts.join('')
}
