/**
 * Packet compression. An envelope is the single frame [0x3f, size, bytes], where `bytes` is the plain packet compressed
 * with raw DEFLATE (RFC 1951). Envelopes do not nest. The sender decides per link whether to compress, and every
 * receiver accepts both forms.
 *
 * Two limits are checked before anything is allocated: the packet size, and a maximum compression ratio, so that a few
 * bytes cannot expand to a megabyte.
 */
import { deflateRawSync, inflateRawSync } from 'node:zlib'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { Reader, Writer, skipValue } from '../base/msgpack.ts'
import { bounded } from './fields.ts'

export const envelopeCode = 0x3f

/** Smaller packets are not worth compressing. Measured: see docs/internals/decisions/packing.md. */
const minCompressBytes = 512
/** Higher levels save about 5% more and take twice as long. */
const level = 1

const writer = new Writer()

/** Compresses the packet. Returns it unchanged if it is short, or shrinks by less than an eighth or more than allowed. */
export function compressPacket(plain: Uint8Array): Uint8Array {
  if (plain.length < minCompressBytes) return plain
  const bytes = deflateRawSync(plain, { level })
  if (bytes.length > plain.length - plain.length / 8) return plain
  if (plain.length > limits.packedRatio * bytes.length) return plain
  writer.begin()
  writer.array(3)
  writer.number(envelopeCode)
  writer.number(plain.length)
  writer.bin(bytes)
  return writer.finish()
}

/** Returns a plain Uint8Array: `slice` of a Buffer does not copy, and views of the packet are passed on. */
function plainBytes(bytes: Uint8Array): Uint8Array {
  if (bytes.constructor === Uint8Array) return bytes
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Returns the plain packet, which may be `packet` itself. */
export function decompressPacket(packet: Uint8Array): Uint8Array {
  // An envelope, in this and later minor versions, is an array of 3 to 15 items that starts with the code.
  if (packet[1] !== envelopeCode || ((packet[0] as number) & 0xf0) !== 0x90) return plainBytes(packet)
  const end = skipValue(packet, 0)
  const reader = new Reader(packet, 1, end)
  reader.byte()
  const size = reader.uint()
  const bytes = reader.bin()
  if (end !== packet.length) reader.fail('bytes follow the envelope')
  bounded(size, limits.packetBytes, 'bytes of a packet')
  bounded(size, limits.packedRatio * bytes.length, 'bytes of a packet for those of its envelope')
  let plain: Uint8Array
  try {
    plain = plainBytes(inflateRawSync(bytes, { maxOutputLength: Math.max(size, 1) }))
  } catch (error) {
    throw new SkeinError('malformed', 'not in the canonical form: the envelope cannot be decompressed', {}, error)
  }
  if (plain.length !== size) reader.fail('the envelope does not have the size that it states')
  return plain
}
