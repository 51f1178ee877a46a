/** Codecs for the frames about nodes: hello, the spaces that a node replicates, and membership. */
import { assert } from '../base/assert.ts'
import { limits } from '../base/limits.ts'
import {
  bool,
  frameOf,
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
import { wireLimits } from '../base/wire-limits.ts'

/**
 * The version of the protocol. Nodes of different versions reject each other. It changes only if a node could not
 * safely ignore what is new: additional frames, fields and flags keep it.
 */
export const protocolVersion = 2

/** The member states. Each is encoded on the wire as its index in this list. */
export const memberStates: readonly MemberState[] = ['alive', 'suspect', 'dead', 'left']

/** UTF-8 bytes of a rejection code, a health problem or a release. */
const codeBytes = 64

const address = textPart(wireLimits.addressBytes, 'bytes of an address')

const nodeName = textPart(limits.nodeNameBytes, 'bytes of a node name')

const state: Part<MemberState> = {
  write: (writer, value) => writer.number(memberStates.indexOf(value)),
  read: (reader) => memberStates[reader.uint(memberStates.length - 1)] as MemberState,
}

const update = recordPart<MemberUpdate, 'host'>(
  {
    node: nodeId,
    by: nodeId,
    incarnation: uint,
    state,
    isDiskless: bool,
    address,
    zone: textPart(limits.zoneBytes, 'bytes of a zone'),
    name: nodeName,
    problem: textPart(codeBytes, 'bytes of a health problem'),
    release: textPart(codeBytes, 'bytes of a release'),
  },
  { name: 'host', part: nodeId },
)

const updateList = listPart(update, wireLimits.frameMembers, 'updates')

const generations = listPart<Generation>(
  recordPart({ name: textPart(limits.spaceNameBytes, 'bytes of a space name'), generation: uint }),
  wireLimits.frameSpaces,
  'spaces',
)

/** Space ids are not sent, because the receiver derives them from name and generation. */
const replicatedSpaces: Part<readonly ReplicatedSpace[]> = {
  write(writer, spaces) {
    for (const { id, name, generation } of spaces) {
      assert(id === spaceIdOf(name, generation), 'a space id follows from name and generation')
    }
    generations.write(writer, spaces)
  },
  read: (reader) =>
    generations.read(reader).map((space) => ({ id: spaceIdOf(space.name, space.generation), ...space })),
}

const standings = listPart<MemberStanding>(
  recordPart({ node: nodeId, version: uint, isRetired: bool, name: nodeName }),
  wireLimits.retiredMembers,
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
  | 'members-digest'
  | 'call-back'
> = {
  hello: {
    code: 0x00,
    fields: 7,
    write(writer, frame) {
      writer.number(frame.version)
      writeFlags(writer, frame.isDiskless, frame.acceptsPacing === true, frame.holdsAll === true)
      writeId(writer, frame.fleet)
      writeId(writer, frame.node)
      writeId(writer, frame.epoch)
      writer.number(frame.nowMs)
      address.write(writer, frame.address)
    },
    read(reader) {
      const version = reader.uint()
      if (version !== protocolVersion) return foreignHello(version)
      const flags = readFlags(reader)
      return {
        kind: 'hello',
        version,
        isDiskless: (flags & 1) !== 0,
        ...((flags & 2) !== 0 && { acceptsPacing: true }),
        ...((flags & 4) !== 0 && { holdsAll: true }),
        fleet: readId(reader),
        node: readId(reader) as NodeId,
        epoch: readId(reader),
        nowMs: readInteger(reader),
        address: address.read(reader),
      }
    },
  },
  reject: frameOf('reject', 0x01, {
    code: textPart(codeBytes, 'bytes of a code'),
    reason: textPart(wireLimits.rejectReasonBytes, 'bytes of a reason'),
  }),
  spaces: frameOf('spaces', 0x02, { more: bool, spaces: replicatedSpaces }),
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
      const [deleter] = deleters.read(reader)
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
  'space-changes': frameOf('space-changes', 0x07, { added: replicatedSpaces, removed: replicatedSpaces }),
  ping: frameOf('ping', 0x08, { seq: uint, updates: updateList }),
  ack: frameOf('ack', 0x09, { seq: uint, updates: updateList }),
  'ping-request': frameOf('ping-request', 0x0a, { seq: uint, target: nodeId, address, updates: updateList }),
  nack: frameOf('nack', 0x0b, { seq: uint }),
  members: frameOf('members', 0x0c, { wantsReply: bool, members: updateList }),
  'members-digest': frameOf('members-digest', 0x16, { hash: uint }),
  'call-back': frameOf('call-back', 0x17, { leaf: nodeId, caller: nodeId }),
  joining: frameOf('joining', 0x0e, { hasJoined: bool, seeds: nodeIds }),
}

/** Builds the `hello` frame of a peer with another protocol version, of which only the version can be decoded. */
function foreignHello(version: number): Hello {
  return { kind: 'hello', version, isDiskless: false, fleet: '', node: '' as NodeId, epoch: '', nowMs: 0, address: '' }
}
