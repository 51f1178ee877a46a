/**
 * Encodes and decodes packets, the messages on a link. A packet is a sequence of frames, each a canonical MessagePack
 * array [kind, field, …], as specified in docs/internals/protocol.md. The table below has a codec for each kind.
 *
 * Decoding accepts arbitrary bytes, and returns the frames and any fault. The end of each frame is found from the
 * MessagePack headers before its fields are read, so kinds and fields of a later release are skipped.
 */
import { assert } from '../base/assert.ts'
import { concatBytes } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { Reader, Writer, skipValue } from '../base/encoding/msgpack.ts'
import { deltaFrames } from './broadcast-frames.ts'
import { compressPacket, compressedCode, decompressPacket } from './compression.ts'
import { bounded, type FrameCodec, type FrameCodecs } from './frame-fields.ts'
import type { Frame } from './frame-types.ts'
import { memberFrames, protocolVersion } from './hello-and-membership-frames.ts'
import { channelFrames } from './channels.ts'
import { memberKeyFrames } from './member-key-frames.ts'
import { pacingFrames } from './pacing-frames.ts'
import { presenceFrames } from './presence-frames.ts'
import { syncFrames } from './sync-frames.ts'
import { writerNameFrames } from './writer-name-frames.ts'
import { limits } from '../base/limits.ts'
import { wireLimits } from '../base/wire-limits.ts'

/** Describes why the rest of a packet could not be decoded. The error counts as the sending peer's fault. */
interface WireFault {
  readonly code: 'malformed' | 'too_large'
  readonly message: string
  /** The offset of the faulty frame in the decompressed packet. */
  readonly at: number
}

interface DecodedPacket {
  /**
   * The frames that were decoded before any fault. Their byte fields are views into the packet, so copy any that must
   * be kept longer than the packet.
   */
  readonly frames: readonly Frame[]
  readonly fault: WireFault | undefined
}

export { protocolVersion }

export const frameCodecs: FrameCodecs<Frame['kind']> = {
  ...memberFrames,
  ...memberKeyFrames,
  ...deltaFrames,
  ...pacingFrames,
  ...syncFrames,
  ...presenceFrames,
  ...channelFrames,
  ...writerNameFrames,
}

const byCode: readonly (FrameCodec<Frame> | undefined)[] = tableOf(Object.values(frameCodecs) as FrameCodec<Frame>[])

function tableOf(codecs: readonly FrameCodec<Frame>[]): (FrameCodec<Frame> | undefined)[] {
  const table: (FrameCodec<Frame> | undefined)[] = Array.from({ length: 64 })
  for (const codec of codecs) {
    assert(codec.code < compressedCode && table[codec.code] === undefined, 'each kind of frame has a different code')
    table[codec.code] = codec
  }
  return table
}

const writer = new Writer()

export function encodeFrame(into: Writer, frame: Frame): void {
  const codec = frameCodecs[frame.kind] as FrameCodec<Frame>
  into.array(1 + codec.fields)
  into.number(codec.code)
  codec.write(into, frame)
}

interface PacketOptions {
  /**
   * Whether to compress large packets. Use it on links where bandwidth is more expensive than processor time
   * (docs/internals/decisions/gossip.md#compression).
   */
  readonly compressed?: boolean
}

/** Encodes frames that fit into one packet. */
export function encodePacket(frames: readonly Frame[], options: PacketOptions = {}): Uint8Array {
  const packets = encodePackets(frames, options)
  assert(packets.length <= 1, 'the frames fit one packet')
  return packets[0] ?? new Uint8Array(0)
}

/** Encodes frames into as many packets as needed. A single frame must fit into one packet. */
export function encodePackets(frames: readonly Frame[], options: PacketOptions = {}): Uint8Array[] {
  const [only] = frames
  if (frames.length === 1 && only !== undefined && options.compressed !== true) return [frameToBytes(only)]
  const packets: Uint8Array[] = []
  let pieces: Uint8Array[] = []
  let size = 0
  const close = (): void => {
    if (pieces.length === 0) return
    const plain = concatBytes(pieces)
    packets.push(options.compressed === true ? compressPacket(plain) : plain)
    pieces = []
    size = 0
  }
  for (const frame of frames) {
    const piece = frameToBytes(frame)
    if (size + piece.length > limits.packetBytes || pieces.length === wireLimits.packetFrames) close()
    pieces.push(piece)
    size += piece.length
  }
  close()
  return packets
}

function frameToBytes(frame: Frame): Uint8Array {
  writer.begin()
  encodeFrame(writer, frame)
  const piece = writer.finish()
  assert(piece.length <= limits.packetBytes, 'a frame fits a packet')
  return piece
}

/**
 * Decodes a packet, and never throws. The frames refer to the packet's bytes, so the caller must not modify it
 * afterwards. Decoding stops after a `hello` frame that announces another protocol version, because the frames
 * after it may have a different meaning.
 */
export function decodePacket(packet: Uint8Array): DecodedPacket {
  const frames: Frame[] = []
  let at = 0
  try {
    bounded(packet.length, limits.packetBytes, 'bytes of a packet')
    const bytes = decompressPacket(packet)
    while (at < bytes.length) {
      bounded(frames.length + 1, wireLimits.packetFrames, 'frames of a packet')
      const end = skipValue(bytes, at)
      const frame = decodeFrame(new Reader(bytes, at, end))
      if (frame !== undefined) frames.push(frame)
      if (frame?.kind === 'hello' && frame.version !== protocolVersion) break
      at = end
    }
    return { frames, fault: undefined }
  } catch (error) {
    if (!(error instanceof SkeinError)) throw error
    const code = error.code === 'too_large' ? 'too_large' : 'malformed'
    return { frames, fault: { code, message: error.message, at } }
  }
}

/**
 * Decodes one frame, or returns undefined if its kind is unknown. `reader` must end where the frame ends, so that a
 * missing field is an error instead of a read from the next frame.
 */
function decodeFrame(reader: Reader): Frame | undefined {
  reader.array()
  const code = reader.uint()
  if (code === compressedCode) reader.fail('compressed packet nested in a packet')
  return byCode[code]?.read(reader)
}
