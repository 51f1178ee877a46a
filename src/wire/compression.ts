/**
 * Packet compression. A compressed packet is the single frame [0x3f, size, bytes], where `bytes` is the plain packet
 * compressed with raw DEFLATE (RFC 1951). It cannot contain another compressed packet. The sender decides per link
 * whether to compress, and every receiver accepts both forms.
 *
 * Two limits are checked before anything is allocated: the packet size, and a maximum compression ratio, so that a few
 * bytes cannot expand to a megabyte.
 */
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import { SkeinError } from '../base/errors.ts'
import { Reader, Writer, skipValue } from '../base/encoding/msgpack.ts'
import { bounded } from './frame-fields.ts'
import { limits } from '../base/limits.ts'
import { wireLimits } from '../base/wire-limits.ts'

export const compressedCode = 0x3f

/** Smaller packets are not worth compressing. See docs/internals/decisions/gossip.md#compression. */
const minCompressBytes = 512
/** The DEFLATE compression level. Higher levels save about 5% more bytes and take twice as long. */
const level = 1

const writer = new Writer()

/**
 * Compresses the packet. Returns the packet unchanged if it is short, if it shrinks by less than an eighth, or if it
 * would exceed the maximum compression ratio.
 */
export function compressPacket(plain: Uint8Array): Uint8Array {
  if (plain.length < minCompressBytes) return plain
  const bytes = deflateRawSync(plain, { level })
  if (bytes.length > plain.length - plain.length / 8) return plain
  if (plain.length > wireLimits.compressionRatio * bytes.length) return plain
  writer.begin()
  writer.array(3)
  writer.number(compressedCode)
  writer.number(plain.length)
  writer.bin(bytes)
  return writer.finish()
}

/**
 * Converts a Buffer to a plain Uint8Array without copying. This matters because callers copy a frame's fields with
 * `slice`, and `slice` on a Buffer returns a view instead of a copy.
 */
function plainBytes(bytes: Uint8Array): Uint8Array {
  if (bytes.constructor === Uint8Array) return bytes
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Decompresses a packet. An uncompressed packet is returned without being copied. */
export function decompressPacket(packet: Uint8Array): Uint8Array {
  // Return the packet as it is unless it is compressed. A compressed packet is a MessagePack array whose first item is
  // `compressedCode`. The array has three items today, but up to 15 are accepted for later releases.
  if (packet[1] !== compressedCode || ((packet[0] as number) & 0xf0) !== 0x90) return plainBytes(packet)
  const end = skipValue(packet, 0)
  const reader = new Reader(packet, 1, end)
  reader.byte()
  const size = reader.uint()
  const bytes = reader.bin()
  if (end !== packet.length) reader.fail('trailing bytes after a compressed packet')
  bounded(size, limits.packetBytes, 'bytes of a packet')
  bounded(size, wireLimits.compressionRatio * bytes.length, 'decompressed bytes of a packet, for its compressed size')
  let plain: Uint8Array
  try {
    plain = plainBytes(inflateRawSync(bytes, { maxOutputLength: Math.max(size, 1) }))
  } catch (error) {
    throw new SkeinError('malformed', 'malformed encoding: the packet cannot be decompressed', {}, error)
  }
  if (plain.length !== size) reader.fail('the decompressed packet does not have its declared size')
  return plain
}
