/** The codec of the presence frame, which lists the agents present in a space. Presence is never stored. */
import { assert } from '../base/assert.ts'
import { limits } from '../base/limits.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import { bounded, frameOf, listPart, nodeId, recordPart, spaceId, textPart, uint } from './frame-fields.ts'
import type { FrameCodecs, Part } from './frame-fields.ts'
import type { PresenceUpdate } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

const leftMs: Part<number> = { ...uint, read: (reader) => reader.uint(limits.presenceMs) }

const value: Part<Uint8Array> = {
  write(writer, bytes) {
    assert(bytes.length <= limits.presenceBytes, 'a presence is within its limit')
    writer.bin(bytes)
  },
  read(reader) {
    const bytes = reader.bin()
    bounded(bytes.length, limits.presenceBytes, 'bytes of a presence')
    // Validate the value, because this node may forward it.
    if (bytes.length > 0) decodeValue(bytes)
    return bytes
  },
}

const update = recordPart<PresenceUpdate>({
  node: nodeId,
  agent: textPart(limits.agentBytes, 'bytes of an agent'),
  version: uint,
  leftMs,
  value,
})

export const presenceFrames: FrameCodecs<'presence'> = {
  presence: frameOf('presence', 0x2a, {
    space: spaceId,
    updates: listPart(update, wireLimits.framePresences, 'updates'),
  }),
}
