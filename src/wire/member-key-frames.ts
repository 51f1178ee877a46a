/** The frame that replicates the keys of the members, and the rotations of the join token. */
import { fromHex, toHex } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import { wireLimits } from '../base/wire-limits.ts'
import {
  bool,
  listPart,
  nodeId,
  readBytes,
  readFlags,
  recordPart,
  textPart,
  uint,
  writeBytes,
  writeFlags,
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

const rotations = listPart(rotation, wireLimits.rotations, 'rotations')
const members = listPart(member, wireLimits.memberKeys, 'member keys')

export const memberKeyFrames: FrameCodecs<'member-keys'> = {
  'member-keys': {
    code: 0x0d,
    fields: 5,
    write(writer, frame) {
      tokens.write(writer, frame.tokens)
      rotations.write(writer, frame.rotations)
      members.write(writer, frame.members)
      writeFlags(writer, frame.wantsDiskless === true, frame.listsDiskless === true)
      writer.bin(frame.digests ?? new Uint8Array(0))
    },
    read(reader) {
      const lists = { tokens: tokens.read(reader), rotations: rotations.read(reader), members: members.read(reader) }
      const flags = readFlags(reader)
      const digests = reader.bin()
      return {
        kind: 'member-keys',
        ...lists,
        ...((flags & 1) !== 0 && { wantsDiskless: true }),
        ...((flags & 2) !== 0 && { listsDiskless: true }),
        ...(digests.length > 0 && { digests }),
      }
    },
  },
}
