/**
 * The rules of join token rotation, as pure functions over the state that nodes exchange in the frame `join-tokens`.
 *
 * A rotation is a new key and the list of the members that may receive it. A node that has the new key accepts an
 * earlier key only from a listed member that has not confirmed yet, and then sends it the state. The handshake proves a
 * peer's id, so the old key alone is useless from then on. There are no phases, and no node coordinates, so any node
 * may crash at any time. See docs/internals/decisions/key-rotation.md.
 */
import { hkdfSync } from 'node:crypto'
import { compareBytes, concatBytes, equalBytes, toHex } from '../../base/encoding/bytes.ts'
import { limits } from '../../base/limits.ts'
import { maxKeyGeneration } from '../../wire/join-token-frames.ts'
import type { JoinTokensFrame, NodeId, PreviousKey, Rotation, RotationMember } from '../../wire/frame-types.ts'
import { wireLimits } from '../../base/wire-limits.ts'

/** It always has at least one rotation. */
export type RotationState = Omit<JoinTokensFrame, 'kind'>

/** A rotation as its initiator requests it. The initiator is among the members. */
export interface RotationRequest extends Omit<Rotation, 'generation' | 'members'> {
  readonly members: readonly Omit<RotationMember, 'minGeneration'>[]
}

/**
 * Returns the join token. After concurrent rotations it is derived from all their keys, so a node that was left out of
 * any of them does not know it.
 */
export function currentKey({ rotations }: RotationState): Uint8Array {
  const keys = rotations.map(({ key }) => key).sort(compareBytes)
  const [only] = keys
  if (keys.length === 1 && only !== undefined) return only
  return new Uint8Array(hkdfSync('sha256', concatBytes(keys), 'skein', 'merged join token', 32))
}

export function currentGeneration({ rotations }: RotationState): number {
  return Math.max(...rotations.map(({ generation }) => generation))
}

/** Returns all keys of the state, the current one first. */
export function knownKeys(state: RotationState): PreviousKey[] {
  const current = { key: currentKey(state), generation: currentGeneration(state) }
  return distinctKeys([current, ...state.rotations, ...state.previous])
}

/** Returns the members that all rotations list. Each has the strictest `minGeneration` of its entries. */
export function membersOf({ rotations: [first, ...others] }: RotationState): Map<NodeId, RotationMember> {
  let members = new Map(first?.members.map((member) => [member.node, member]))
  for (const rotation of others) {
    const common = new Map<NodeId, RotationMember>()
    for (const member of rotation.members) {
      const other = members.get(member.node)
      if (other !== undefined) common.set(member.node, other.minGeneration > member.minGeneration ? other : member)
    }
    members = common
  }
  return members
}

export function evictedBy({ rotations }: RotationState): NodeId[] {
  return [...new Set(rotations.flatMap(({ evicted }) => evicted))].slice(0, wireLimits.retiredMembers)
}

/** Returns the first state of a fleet. `configured` are the keys that its nodes have accepted so far. */
export function firstRotation(configured: Uint8Array, request: RotationRequest): RotationState {
  const members = request.members.map((member) => ({ ...member, minGeneration: 0 }))
  const previous = [{ key: configured, generation: 0 }]
  return { rotations: [{ ...request, generation: 1, members }], previous, confirmed: [] }
}

/**
 * Returns the state after a further rotation. A member must prove the key that it replaces, unless it was already
 * waiting for that key. A node that an earlier rotation left out therefore stays out, even if gossip has made it look
 * like a member again.
 */
export function nextRotation(state: RotationState, request: RotationRequest): RotationState {
  const generation = currentGeneration(state)
  const listed = membersOf(state)
  const confirmed = new Set(state.confirmed)
  const members = request.members.map((member) => {
    const waiting = confirmed.has(member.node) ? undefined : listed.get(member.node)
    return { ...member, minGeneration: waiting?.minGeneration ?? generation }
  })
  // Only the replaced key may keep its generation. The key of a concurrent rotation can have the same one, and an
  // evicted node can plant a key with any generation through a member that has not confirmed.
  const maxOlder = Math.max(generation - 1, 0)
  const previous = knownKeys(state)
    .slice(0, limits.joinTokens)
    .map((known, index) => (index === 0 ? known : { ...known, generation: Math.min(known.generation, maxOlder) }))
  return {
    rotations: [{ ...request, generation: Math.min(generation + 1, maxKeyGeneration), members }],
    previous,
    confirmed: [],
  }
}

/**
 * Merges a peer's state into this node's. A rotation is superseded only by a state that has its key among the previous
 * keys, so a node that never learned the key cannot undo the rotation. The result may have more rotations than a frame
 * holds; see `needsFreshKey`.
 */
export function mergeStates(ours: RotationState | undefined, theirs: RotationState): RotationState {
  if (ours === undefined) return theirs
  const isSuperseded = ({ key }: Rotation, { previous }: RotationState): boolean =>
    previous.some((other) => equalBytes(other.key, key))
  const kept = ours.rotations.filter((rotation) => !isSuperseded(rotation, theirs))
  const added = theirs.rotations.filter((rotation) => !isSuperseded(rotation, ours) && !hasRotation(ours, rotation))
  if (added.length === 0) {
    if (!hasSameRotations(ours, theirs)) return ours
    return { ...ours, confirmed: [...new Set([...ours.confirmed, ...theirs.confirmed])] }
  }
  const rotations = [...kept, ...added]
  if (hasSameRotations({ rotations }, theirs)) return theirs
  const previous = distinctKeys([...ours.previous, ...theirs.previous])
    .sort((a, b) => b.generation - a.generation)
    .slice(0, limits.joinTokens)
  return { rotations, previous, confirmed: [] }
}

/**
 * Reports whether the node `self` must replace concurrent rotations with a new one. That is so if one of their keys
 * went to a node that another left out, because such nodes could derive the join token together. Only the initiators
 * do it, so that a large fleet does not create hundreds of keys at once.
 */
export function needsFreshKey(state: RotationState, self: NodeId): boolean {
  const { rotations } = state
  if (rotations.length > wireLimits.concurrentRotations) return true
  const { size } = membersOf(state)
  const isExposed = rotations.length > 1 && rotations.some(({ members }) => members.length > size)
  return isExposed && rotations.some(({ node }) => node === self)
}

/** Reports whether a peer that has proven `key` belongs to the fleet, and may therefore be sent the state. */
export function isEntitled(keys: readonly PreviousKey[], member: RotationMember | undefined, key: Uint8Array): boolean {
  const index = keys.findIndex((known) => equalBytes(known.key, key))
  if (index === 0) return true
  const proven = keys[index]
  return proven !== undefined && member !== undefined && proven.generation >= member.minGeneration
}

export function hasRotation({ rotations }: Pick<RotationState, 'rotations'>, { key, node }: Rotation): boolean {
  return rotations.some((other) => other.node === node && equalBytes(other.key, key))
}

export function hasSameRotations(a: Pick<RotationState, 'rotations'>, b: Pick<RotationState, 'rotations'>): boolean {
  return a.rotations.every((rotation) => hasRotation(b, rotation)) && a.rotations.length === b.rotations.length
}

/** Keeps the first entry of each key. */
function distinctKeys(keys: readonly PreviousKey[]): PreviousKey[] {
  const byKey = new Map<string, PreviousKey>()
  for (const { key, generation } of keys) if (!byKey.has(toHex(key))) byKey.set(toHex(key), { key, generation })
  return [...byKey.values()]
}
