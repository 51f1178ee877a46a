/**
 * The names and encoding of the objects in a bucket. Both are a persistent format, since objects outlive the version
 * that wrote them. The protocol test vectors check that they stay readable.
 */
import { concatBytes } from '../../../base/encoding/bytes.ts'
import { SkeinError } from '../../../base/errors.ts'
import { asFields, tryParseJson, asString } from '../../../base/encoding/value.ts'
import { decodePacket, encodePackets } from '../../../wire/codec.ts'
import type { Frame } from '../../../wire/frame-types.ts'

/**
 * The name of the marker object, which identifies the fleet and the folder that holds all other objects. The marker is
 * not encrypted. If the bucket is emptied, a new marker with different content is created, which is how members notice.
 */
export const markerName = 'skein.json'
export const format = 1
export const logPrefix = 'log/'
export const snapshotPrefix = 'snap/'

/** Names sort in numeric order. */
export function logName(number: number): string {
  return logPrefix + padObjectNumber(number)
}

export function padObjectNumber(number: number): string {
  return String(number).padStart(9, '0')
}

/** Extracts the number from `…/log/000000123` or `…/snap/000000123-…`. */
export function parseObjectNumber(name: string): number {
  return Number(/(?:log|snap)\/(\d{9})/.exec(name)?.[1])
}

/** Encodes frames as packets, each prefixed with its length in four bytes. */
export function encodeBucketObject(frames: readonly Frame[]): Uint8Array<ArrayBuffer> {
  return concatBytes(
    encodePackets(frames, { compressed: true }).flatMap((packet) => {
      const length = new Uint8Array(4)
      new DataView(length.buffer).setUint32(0, packet.length)
      return [length, packet]
    }),
  )
}

/** Decodes an object, or throws `malformed`. Frames of later protocol versions are skipped. */
export function decodeBucketObject(bytes: Uint8Array): readonly Frame[] {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  const frames: Frame[] = []
  for (let at = 0; at < bytes.length;) {
    const end = at + 4 + (at + 4 <= bytes.length ? view.getUint32(at) : Infinity)
    const { frames: decoded, fault } = decodePacket(bytes.subarray(at + 4, end))
    const problem = end > bytes.length ? 'it ends in the middle of a packet' : fault?.message
    if (problem !== undefined) throw new SkeinError('malformed', problem)
    for (const frame of decoded) frames.push(frame)
    at = end
  }
  return frames
}

/** Returns the folder that the marker names. Throws `bucket_foreign` for another fleet or format. */
export function parseMarkerFolder(text: string, fleet: string, address: string): string {
  const marker = asFields(tryParseJson(text))
  const folder = asString(marker['folder']) ?? ''
  if (marker['fleet'] === fleet && marker['format'] === format && /^\d{8}$/.test(folder)) return folder
  const reason = marker['fleet'] !== fleet ? 'it belongs to another fleet' : 'a later version of Skein wrote it'
  throw new SkeinError('bucket_foreign', `${address} cannot be used: ${reason}`)
}
