/**
 * Streams a backup while the node keeps writing. It contains everything written before the first chunk is requested.
 *
 * Layout: the line `skein-backup VERSION`, then records [key length, value length, key, value] with 4-byte lengths,
 * then a trailer of two zero lengths, the record count and a 128-bit hash chained over all records.
 */
import { hash128, lanes } from '../../base/encoding/murmur-hash.ts'
import type { Row } from '../../base/row-interfaces.ts'
import { formatVersion } from '../../store/format-version.ts'

export const backupHeader: Uint8Array = new TextEncoder().encode(`skein-backup ${formatVersion}\n`)
export const trailerBytes = 32
/** Records are hashed and read back in chunks. A chunk ends with the record that brings it to at least this size. */
export const backupChunkBytes = 1_048_576

export async function* backupBytes(pages: AsyncIterable<readonly Row[]>): AsyncGenerator<Uint8Array, void, void> {
  const chain = new Uint32Array(4)
  let count = 0
  let pieces: Uint8Array[] = []
  let pendingBytes = 0
  const takeChunk = (): Uint8Array => {
    const bytes = Buffer.concat(pieces)
    advanceHashChain(chain, bytes)
    pieces = []
    pendingBytes = 0
    return bytes
  }
  yield backupHeader
  for await (const page of pages) {
    for (const [key, value] of page) {
      const lengths = new DataView(new ArrayBuffer(8))
      lengths.setUint32(0, key.length)
      lengths.setUint32(4, value.length)
      pieces.push(new Uint8Array(lengths.buffer), key, value)
      pendingBytes += 8 + key.length + value.length
      count++
      if (pendingBytes >= backupChunkBytes) yield takeChunk()
    }
  }
  if (pendingBytes > 0) yield takeChunk()
  const end = new DataView(new ArrayBuffer(trailerBytes))
  end.setBigUint64(8, BigInt(count))
  for (const [i, lane] of chain.entries()) end.setUint32(16 + 4 * i, lane)
  yield new Uint8Array(end.buffer)
}

/** Returns the size of a backup of these rows. The size of the database says little, because that is compressed. */
export async function measureBackup(pages: AsyncIterable<readonly Row[]>): Promise<number> {
  let sizeBytes = backupHeader.length + trailerBytes
  for await (const page of pages) for (const [key, value] of page) sizeBytes += 8 + key.length + value.length
  return sizeBytes
}

export function advanceHashChain(chain: Uint32Array, bytes: Uint8Array): void {
  hash128(bytes, 0, bytes.length, chain[0] as number, chain[1] as number, chain[2] as number, chain[3] as number)
  chain.set(lanes)
}
