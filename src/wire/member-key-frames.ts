/** The frame that replicates the keys of the members, and the rotations of the join token. */
import { fromHex, toHex } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { wireLimits } from '../base/wire-limits.ts'
import {
  bool,
  frameOf,
  listPart,
  nodeId,
  readBytes,
  recordPart,
  textPart,
  uint,
  writeBytes,
  type FrameCodecs,
  type Part,
} from './frame-fields.ts'
import type { MemberKey, PublicKey, Rotation, Voucher } from './frame-types.ts'

const keyBytes = 32
const signatureBytes = 64

const publicKey: Part<PublicKey> = {
  write: (writer, key) => writeBytes(writer, fromHex(key), keyBytes),
  read: (reader) => toHex(readBytes(reader, keyBytes)),
}

const signature: Part<Uint8Array> = {
  write: (writer, bytes) => writeBytes(writer, bytes, signatureBytes),
  // Copy the signature, because it outlives the packet.
  read: (reader) => Uint8Array.from(readBytes(reader, signatureBytes)),
}

const voucherParts = { token: publicKey, key: publicKey, signature }
const tokens = listPart(publicKey, wireLimits.rotations, 'join tokens')

const rotation = recordPart<Rotation>({
  token: publicKey,
  generation: uint,
  replaces: tokens,
  evicted: listPart(nodeId, wireLimits.retiredMembers, 'evicted members'),
  agent: textPart(limits.agentBytes, 'bytes of an agent name'),
  author: recordPart<Voucher>(voucherParts),
  signature,
})

const member = recordPart<MemberKey>({ ...voucherParts, isDiskless: bool, isConfirmed: bool })

export const memberKeyFrames: FrameCodecs<'member-keys'> = {
  'member-keys': frameOf('member-keys', 0x0d, {
    tokens,
    rotations: listPart(rotation, wireLimits.rotations, 'rotations'),
    members: listPart(member, wireLimits.memberKeys, 'member keys'),
  }),
}
