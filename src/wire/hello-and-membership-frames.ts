/** Codecs for the frames about nodes: hello, the spaces that a node replicates, and membership. */
import { assert } from '../base/assert.ts'
import { idText } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import {
  bool,
  frameOf,
  idBytes,
  listPart,
  nodeId,
  nodeIds,
  readDots,
  readFlags,
  readId,
  readInteger,
  recordPart,
  textPart,
  uint,
  writeDots,
  writeFlags,
  writeHex,
  writeId,
} from './frame-fields.ts'
import type { FrameCodecs, Part } from './frame-fields.ts'
import type {
  Deleter,
  Generation,
  Hello,
  MemberStanding,
  MemberState,
  MemberUpdate,
  NodeId,
  ReplicatedSpace,
} from './frame-types.ts'
import { spaceIdOf } from './short-ids.ts'

/**
 * The protocol version of this code. Nodes of different major versions reject each other. Between minor versions, the
 * newer node sends only what both understand.
 */
export const protocol = { major: 1, minor: 3 } as const
/** The first minor version that reads the compact encoding of deltas; see compact-delta.ts. */
export const compactEncodingMinor = 1
/** The first minor version that sends and reads the frame `deletion`. */
export const deletionMinor = 2
/** The first minor version that sends and reads the frame `retired`. */
export const retiredMinor = 3
/** The first minor version that sends and reads the frames `spaces-part` and `space-changes`. */
export const spaceChangesMinor = 3

/** The member states. Each is encoded on the wire as its index in this list. */
export const memberStates: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left']

const codeBytes = 64

const address = textPart(limits.addressBytes, 'bytes of an address')

/** The member's id, followed by the issuer's id if a different node issued the update: 8 or 16 bytes. */
const memberAndIssuer: Part<Pick<MemberUpdate, 'node' | 'by'>> = {
  items: 1,
  write(writer, { node, by }) {
    assert(node.length === 2 * idBytes && by.length === 2 * idBytes, 'a node has 16 hexadecimal digits')
    writer.binHeader(by === node ? idBytes : 2 * idBytes)
    writeHex(writer, node)
    if (by !== node) writeHex(writer, by)
  },
  read(reader) {
    const ids = reader.bin()
    if (ids.length !== idBytes && ids.length !== 2 * idBytes) reader.fail('a node of the wrong length')
    const node = idText(ids, 0, idBytes) as NodeId
    const by = ids.length === idBytes ? node : (idText(ids, idBytes, ids.length) as NodeId)
    if (by === node && ids.length !== idBytes) reader.fail('membership update repeats its member as the issuer')
    return { node, by }
  },
}

const state: Part<MemberState> = {
  items: 1,
  write: (writer, value) => writer.number(memberStates.indexOf(value)),
  read: (reader) => memberStates[reader.uint(memberStates.length - 1)] as MemberState,
}

const details = recordPart<Omit<MemberUpdate, 'node' | 'by'>>({
  address,
  incarnation: uint,
  state,
  zone: textPart(limits.zoneBytes, 'bytes of a zone'),
  version: uint,
})

const update: Part<MemberUpdate> = {
  items: memberAndIssuer.items + details.items,
  write(writer, value) {
    memberAndIssuer.write(writer, value)
    details.write(writer, value)
  },
  read: (reader) => ({ ...memberAndIssuer.read(reader), ...details.read(reader) }),
}

const updateList = listPart(update, limits.frameMembers, 'updates')

const generations = listPart<Generation>(
  recordPart({ name: textPart(limits.spaceNameBytes, 'bytes of a space name'), generation: uint }),
  limits.frameSpaces,
  'spaces',
)

/** Space ids are not sent, because the receiver derives them from name and generation. */
const replicatedSpaces: Part<readonly ReplicatedSpace[]> = {
  items: 1,
  write(writer, spaces) {
    for (const { id, name, generation } of spaces) {
      assert(id === spaceIdOf(name, generation), 'a space id follows from name and generation')
    }
    generations.write(writer, spaces)
  },
  read: (reader) =>
    generations.read(reader).map((space) => ({ id: spaceIdOf(space.name, space.generation), ...space })),
}

const nodeName = textPart(limits.zoneBytes, 'bytes of a node name')

const standings = listPart<MemberStanding>(
  recordPart({ node: nodeId, version: uint, isRetired: bool, name: nodeName }),
  limits.retiredMembers,
  'retired members',
)

const deleters = listPart<Deleter>(
  recordPart({ node: nodeId, agent: textPart(limits.agentBytes, 'bytes of an agent name') }),
  1,
  'deleters',
)

export const memberFrames: FrameCodecs<
  | 'hello'
  | 'reject'
  | 'spaces'
  | 'spaces-part'
  | 'space-changes'
  | 'joining'
  | 'tombstones'
  | 'deletion'
  | 'retired'
  | 'ping'
  | 'ack'
  | 'ping-request'
  | 'nack'
  | 'members'
> = {
  hello: {
    code: 0x00,
    fields: 8,
    write(writer, frame) {
      writer.number(frame.major)
      writer.number(frame.minor)
      writeId(writer, frame.fleet)
      writeId(writer, frame.node)
      writeId(writer, frame.epoch)
      writer.number(frame.nowMs)
      address.write(writer, frame.address)
      writeFlags(writer, frame.isDiskless === true)
    },
    read(reader) {
      const major = reader.uint()
      const minor = reader.uint()
      if (major !== protocol.major) return foreignHello(major, minor)
      return {
        kind: 'hello',
        major,
        minor,
        fleet: readId(reader),
        node: readId(reader) as NodeId,
        epoch: readId(reader),
        nowMs: readInteger(reader),
        address: address.read(reader),
        // Before protocol 1.3, the frame ends here.
        ...(!reader.done && (readFlags(reader) & 1) !== 0 && { isDiskless: true }),
      }
    },
  },
  reject: frameOf('reject', 0x01, {
    code: textPart(codeBytes, 'bytes of a code'),
    reason: textPart(limits.rejectReasonBytes, 'bytes of a reason'),
  }),
  spaces: frameOf('spaces', 0x02, { spaces: replicatedSpaces }),
  tombstones: frameOf('tombstones', 0x03, { spaces: generations }),
  deletion: {
    code: 0x04,
    fields: 5,
    write(writer, { space, seen, isKnown, isHeld, next, deleter }) {
      writeDots(writer, space, seen)
      writeFlags(writer, isKnown, isHeld)
      writer.number(next)
      deleters.write(writer, deleter === undefined ? [] : [deleter])
    },
    read(reader) {
      const { space, dots: seen } = readDots(reader, 1)
      const flags = readFlags(reader)
      const next = reader.uint()
      // Before protocol 1.3, the frame ends here.
      const [deleter] = reader.done ? [] : deleters.read(reader)
      return {
        kind: 'deletion',
        space,
        seen,
        isKnown: (flags & 1) !== 0,
        isHeld: (flags & 2) !== 0,
        next,
        ...(deleter && { deleter }),
      }
    },
  },
  retired: frameOf('retired', 0x05, { members: standings, uniqueName: nodeName }),
  'spaces-part': frameOf('spaces-part', 0x06, { spaces: replicatedSpaces }),
  'space-changes': frameOf('space-changes', 0x07, { added: replicatedSpaces, removed: replicatedSpaces }),
  ping: frameOf('ping', 0x08, { seq: uint, updates: updateList }),
  ack: frameOf('ack', 0x09, { seq: uint, updates: updateList }),
  'ping-request': frameOf('ping-request', 0x0a, { seq: uint, target: nodeId, address, updates: updateList }),
  nack: frameOf('nack', 0x0b, { seq: uint }),
  members: frameOf('members', 0x0c, { wantsReply: bool, members: updateList }),
  joining: frameOf('joining', 0x0e, { hasJoined: bool, seeds: nodeIds }),
}

/**
 * Builds the `hello` frame of a peer with another major protocol version. Only its version numbers can be decoded,
 * which is enough to reject the peer, so the other fields are empty.
 */
function foreignHello(major: number, minor: number): Hello {
  return { kind: 'hello', major, minor, fleet: '', node: '' as NodeId, epoch: '', nowMs: 0, address: '' }
}
