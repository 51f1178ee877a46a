/**
 * Short identifiers that every node derives identically: space ids, and origin hashes for the short form of version
 * vectors.
 */
import { fromHex, hexOfWord } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { hash128, lanes } from '../base/encoding/murmur-hash.ts'
import { Writer } from '../base/encoding/msgpack.ts'
import type { OriginId } from '../crdt/version-vector.ts'
import type { SpaceId } from './frame-types.ts'

const writer = new Writer(1024)

/** Returns the id of a space: the first 8 bytes of a hash of its name and generation. */
export function spaceIdOf(name: string, generation: number): SpaceId {
  writer.rewind()
  writer.begin()
  writer.string(name)
  writer.number(generation)
  hash128(writer.bytes, 0, writer.at, 0x736b6569, 0x6e2d7370, 0x6163652d, 1)
  return (hexOfWord(lanes[0] as number) + hexOfWord(lanes[1] as number)) as SpaceId
}

/** A cache of origin hashes, large enough for all origins of a space. */
const hashCache = new Map<OriginId, number>()

/**
 * Returns the first 32 bits of a hash of the origin, for the short form of version vectors. The probability of a
 * collision is 1 in 8,600 among 1,000 origins, and 1 in 86 among 10,000. A node that finds an ambiguous hash requests
 * the version vector with full origin ids.
 */
export function originHash(origin: OriginId): number {
  let short = hashCache.get(origin)
  if (short === undefined) {
    const bytes = fromHex(origin)
    hash128(bytes, 0, bytes.length, 0x736b6569, 0x6e2d6f72, 0x6967696e, 1)
    short = lanes[0] as number
    if (hashCache.size >= limits.frameOrigins) hashCache.clear()
    hashCache.set(origin, short)
  }
  return short
}

/** Returns the origin's hash as 8 hexadecimal digits, as in the short form of a version vector. */
export function originHashHex(origin: OriginId): string {
  return hexOfWord(originHash(origin))
}
