/** Encodes parts of Yjs updates and documents as updates of their own (format V1). */
import type * as Y from 'yjs'
import { concatBytes } from '../../../base/encoding/bytes.ts'
import { firstIndex } from '../../../base/collections/binary-search.ts'
import { rangesByClient, type Range, type Ranges } from './clock-ranges.ts'
import { yjs } from '../../../rich-text/libraries.ts'
import { structKind, type Struct, type Update } from './yjs-check.ts'

type YStruct = Y.Item | Y.GC

/** Returns the clock values for which these updates have content. */
export function contentRanges(updates: readonly Update[]): Ranges {
  const structs = updates.flatMap(({ sections }) => sections.flatMap((section) => section.structs))
  return rangesByClient(structs.filter(({ kind }) => kind !== structKind.skip))
}

export function deletedRanges(updates: readonly Update[]): Ranges {
  return rangesByClient(updates.flatMap(({ deletions }) => deletions))
}

/** Encodes the part of an update's content that lies within `content`, together with `deleted` as its deletions. */
export function encodePart(update: Update, content: Ranges, deleted: Ranges): Uint8Array {
  const { decodeUpdate, Item, GC } = yjs()
  const structs = decodeUpdate(update.bytes).structs.filter((struct) => struct instanceof Item || struct instanceof GC)
  const byClient = Map.groupBy(structs, ({ id }) => id.client)
  return encodeStructs(byClient, content, deleted)
}

/** Like `encodePart`, for the structs of each client, which must be in clock order. */
export function encodeStructs(
  structs: ReadonlyMap<number, readonly YStruct[]>,
  content: Ranges,
  deleted: Ranges,
): Uint8Array {
  const sections = [...content].flatMap(([client, ranges]) => encodeSection(client, structs.get(client) ?? [], ranges))
  const deletions = Array.from(deleted, ([client, ranges]) => encodeDeletions(client, ranges))
  return concatBytes([uints([sections.length]), ...sections, uints([deletions.length]), ...deletions])
}

function encodeSection(client: number, structs: readonly YStruct[], ranges: readonly Range[]): Uint8Array[] {
  const encoder = new (yjs().UpdateEncoderV1)()
  let first: number | undefined
  let next = 0
  let count = 0
  for (const { clock, end } of ranges) {
    for (let at = firstIndex(structs.length, (index) => endOf(structs[index] as YStruct) > clock); ; at++) {
      const struct = structs[at]
      if (struct === undefined || struct.id.clock >= end) break
      const from = Math.max(clock, struct.id.clock)
      if (first !== undefined && from > next) {
        encoder.writeInfo(structKind.skip)
        encoder.writeLen(from - next)
        count++
      }
      first ??= from
      next = Math.min(end, endOf(struct))
      truncate(struct, next - struct.id.clock).write(encoder, from - struct.id.clock)
      count++
    }
  }
  return first === undefined ? [] : [concatBytes([uints([count, client, first]), encoder.toUint8Array()])]
}

function endOf({ id, length }: YStruct): number {
  return id.clock + length
}

/** Returns the first `length` units of a struct, without modifying it. */
function truncate(struct: YStruct, length: number): YStruct {
  const { Item, GC } = yjs()
  if (length === struct.length) return struct
  if (!(struct instanceof Item)) return new GC(struct.id, length)
  const content = struct.content.copy()
  content.splice(length)
  return new Item(struct.id, null, struct.origin, null, struct.rightOrigin, struct.parent, struct.parentSub, content)
}

function encodeDeletions(client: number, ranges: readonly Range[]): Uint8Array {
  return uints([client, ranges.length, ...ranges.flatMap(({ clock, end }) => [clock, end - clock])])
}

/** Encodes numbers as lib0 varints, the format used in updates. */
export function uints(values: readonly number[]): Uint8Array {
  const bytes: number[] = []
  for (let value of values) {
    for (; value >= 0x80; value = Math.floor(value / 0x80)) bytes.push((value % 0x80) | 0x80)
    bytes.push(value)
  }
  return Uint8Array.from(bytes)
}

/** Encodes one struct of an update as an update of its own. */
export function oneStruct({ client, clock, start, end: stop }: Struct, bytes: Uint8Array): Uint8Array {
  return concatBytes([uints([1, 1, client, clock]), bytes.subarray(start, stop), noDeletions])
}

const noDeletions = uints([0])
