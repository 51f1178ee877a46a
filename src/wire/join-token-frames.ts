/** The frame that distributes a new join token. It contains secrets, and is sent only on authenticated links. */
import { limits } from '../base/limits.ts'
import { bool, frameOf, listPart, nodeId, readBytes, recordPart, textPart, uint, writeBytes } from './frame-fields.ts'
import type { FrameCodecs, Part } from './frame-fields.ts'
import type { PreviousKey, Rotation, RotationMember } from './frame-types.ts'
import { wireLimits } from '../base/wire-limits.ts'

/** Generations stop growing here, so that a faulty peer cannot push one out of the encodable range. */
export const maxKeyGeneration: number = 2 ** 32 - 1

const keyBytes = 32

const key: Part<Uint8Array> = {
  write: (writer, value) => writeBytes(writer, value, keyBytes),
  // Copy the key, because it outlives the packet.
  read: (reader) => Uint8Array.from(readBytes(reader, keyBytes)),
}

const generation: Part<number> = { ...uint, read: (reader) => reader.uint(maxKeyGeneration) }

const member = recordPart<RotationMember>({ node: nodeId, minGeneration: generation, isDiskless: bool })

const rotation = recordPart<Rotation>({
  key,
  generation,
  node: nodeId,
  agent: textPart(limits.agentBytes, 'bytes of an agent name'),
  members: listPart(member, wireLimits.frameMembers, 'members'),
  evicted: listPart(nodeId, wireLimits.retiredMembers, 'evicted members'),
})

export const joinTokenFrames: FrameCodecs<'join-tokens'> = {
  'join-tokens': frameOf('join-tokens', 0x0d, {
    rotations: listPart(rotation, wireLimits.concurrentRotations, 'rotations'),
    previous: listPart(recordPart<PreviousKey>({ key, generation }), limits.joinTokens, 'previous keys'),
    confirmed: listPart(nodeId, wireLimits.frameMembers, 'confirmations'),
  }),
}
