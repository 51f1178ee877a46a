/** Encodes parts of Yjs updates and documents as updates of their own (format V1). */
import type * as Y from 'yjs'
import { concatBytes, utf8, utf8Length } from '../../base/encoding/bytes.ts'
import { firstIndex } from '../../base/collections/binary-search.ts'
import { rangesByClient, type Range, type Ranges } from './clock-ranges.ts'
import { yjs } from './document-libraries.ts'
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

/** Part of an update, from one client. */
interface Part {
  readonly client: number
  readonly bytes: Uint8Array
}

/**
 * Groups consecutive parts into batches of about `maxBytes`. In the input, the parts of each Yjs client must be
 * adjacent. If `isOneClient` is true, each batch holds parts of a single client. If it is false, each batch holds at
 * most one part per client.
 */
function runsOf<P extends Part>(parts: readonly P[], maxBytes: number, isOneClient: boolean): P[][] {
  const runs: P[][] = []
  let sizeBytes = 0
  for (const part of parts) {
    const run = runs.at(-1)
    sizeBytes += part.bytes.length
    if (run !== undefined && sizeBytes <= maxBytes && (run.at(-1)?.client === part.client) === isOneClient) {
      run.push(part)
    } else {
      runs.push([part])
      sizeBytes = part.bytes.length
    }
  }
  return runs
}

/**
 * Splits an update into several valid updates of about `maxBytes` each, keeping each client's content in order. A
 * string that exceeds `maxBytes` is split too, as if it had been typed incrementally.
 */
export function splitUpdate({ bytes, sections, deletions }: Update, maxBytes: number): Uint8Array[] {
  const pieces = sections.flatMap(({ structs }) => structs.flatMap((struct) => splitStruct(struct, bytes, maxBytes)))
  const written = runsOf(pieces, maxBytes, true).map((run): Part => {
    const [{ client, clock }] = run as [Piece]
    return { client, bytes: concatBytes([uints([run.length, client, clock]), ...run.map((piece) => piece.bytes)]) }
  })
  const deleted: Part[] = []
  // A range takes up to sixteen bytes.
  const maxRanges = maxBytes >> 4
  for (const [client, ranges] of rangesByClient(deletions)) {
    for (let at = 0; at < ranges.length; at += maxRanges) {
      deleted.push({ client, bytes: encodeDeletions(client, ranges.slice(at, at + maxRanges)) })
    }
  }
  return [
    ...runsOf(written, maxBytes, false).map((run) =>
      concatBytes([uints([run.length]), ...run.map(bytesOf), noDeletions]),
    ),
    ...runsOf(deleted, maxBytes, false).map((run) => concatBytes([uints([0, run.length]), ...run.map(bytesOf)])),
  ]
}

function bytesOf(part: Part): Uint8Array {
  return part.bytes
}

interface Piece extends Part {
  readonly clock: number
}

function splitStruct(struct: Struct, bytes: Uint8Array, maxBytes: number): Piece[] {
  const { client, clock, kind, start, text, right } = struct
  const whole = bytes.subarray(start, struct.end)
  if (kind !== structKind.string || whole.length <= maxBytes) return [{ client, clock, bytes: whole }]
  const textBytes = utf8Length(text)
  const pieces: Piece[] = []
  for (let at = 0; at < text.length;) {
    let stop = Math.min(text.length, at + (maxBytes >> 2))
    if (splitsPair(text, stop)) stop--
    const neighbours = [{ client, clock: clock + at - 1 }, ...(right === undefined ? [] : [right])]
    const info = structKind.string | 0x80 | (right === undefined ? 0 : 0x40)
    const head =
      at === 0
        ? whole.subarray(0, whole.length - textBytes - uints([textBytes]).length)
        : concatBytes([Uint8Array.of(info), uints(neighbours.flatMap((id) => [id.client, id.clock]))])
    const part = utf8(text.slice(at, stop))
    pieces.push({ client, clock: clock + at, bytes: concatBytes([head, uints([part.length]), part]) })
    at = stop
  }
  return pieces
}

/** Reports whether this position is inside a surrogate pair. */
export function splitsPair(text: string, at: number): boolean {
  return (text.charCodeAt(at) & 0xfc00) === 0xdc00 && (text.charCodeAt(at - 1) & 0xfc00) === 0xd800
}
