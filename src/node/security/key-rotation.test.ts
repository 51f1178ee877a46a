import { expect, test } from 'vitest'
import { toHex } from '../../base/encoding/bytes.ts'
import { prng } from '../../base/prng.ts'
import { maxKeyGeneration } from '../../wire/join-token-frames.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import {
  currentKey,
  firstRotation,
  hasSameRotations,
  isEntitled,
  knownKeys,
  membersOf,
  mergeStates,
  needsFreshKey,
  nextRotation,
  type RotationState,
  type RotationRequest,
} from './key-rotation.ts'
import { wireLimits } from '../../base/wire-limits.ts'

const key = (fill: number): Uint8Array => new Uint8Array(32).fill(fill)

/** Each letter of `members` is a node, and the first is the initiator. */
function request(fill: number, members: string): RotationRequest {
  const listed = Array.from(members, (node) => ({ node: node as NodeId, isDiskless: false }))
  return { key: key(fill), node: members[0] as NodeId, agent: 'operator', members: listed, evicted: [] }
}

const admits = (state: RotationState, node: string, proven: Uint8Array): boolean =>
  isEntitled(knownKeys(state), membersOf(state).get(node as NodeId), proven)

test('[K16] a node that was left out stays out, even if a later rotation lists it', () => {
  const first = { ...firstRotation(key(0), request(1, 'abp')), confirmed: ['a', 'b'] as NodeId[] }
  const second = nextRotation(first, request(2, 'abpe'))
  const third = nextRotation(second, request(3, 'abpe'))
  for (const state of [second, third]) {
    expect(admits(state, 'e', key(0))).toBe(false)
    expect(admits(state, 'b', key(0))).toBe(false)
    expect(admits(state, 'b', key(1))).toBe(true)
    // This member has been offline all along.
    expect(admits(state, 'p', key(0))).toBe(true)
  }
})

test('[K18] an evicted node cannot impose a key through a member that was offline', () => {
  const honest = firstRotation(key(0), request(1, 'abp'))
  let forged = firstRotation(key(0), request(66, 'eabp'))
  for (const fill of [67, 68, 69]) forged = nextRotation(forged, request(fill, 'eabp'))
  const merged = mergeStates(honest, forged)
  for (const { key: known } of knownKeys(forged)) {
    expect(currentKey(merged)).not.toEqual(known)
    expect(admits(merged, 'e', known)).toBe(false)
  }
  expect(needsFreshKey(merged, 'a' as NodeId)).toBe(true)
})

test.for([1, 1_000, maxKeyGeneration])(
  '[K16] a key that an evicted node has planted with generation %i admits no node that a later rotation lists',
  (generation) => {
    const honest = firstRotation(key(0), request(1, 'abp'))
    const planted = firstRotation(key(0), request(66, 'eabp'))
    const forged = {
      rotations: planted.rotations.map((rotation) => ({ ...rotation, generation })),
      previous: [...planted.previous, { key: key(67), generation: maxKeyGeneration }],
      confirmed: [],
    }
    // The member p has brought the forged state, and gossip about the evicted node's second identity, s.
    let state = mergeStates(honest, forged)
    for (const fill of [2, 3, 4]) {
      const replaced = currentKey(state)
      state = nextRotation(state, request(fill, 'abps'))
      for (const known of [0, 66, 67]) expect(admits(state, 's', key(known))).toBe(false)
      expect(admits(state, 'b', replaced)).toBe(true)
      expect(admits(state, 'p', key(0))).toBe(true)
    }
  },
)

test('[K18] concurrent evictions end with one key, of which the evicted nodes together know no part', () => {
  for (let seed = 1; seed <= 40; seed++) {
    const random = prng(seed)
    const nodes = Array.from('abcdefxy') as NodeId[]
    const states = new Map<NodeId, RotationState>()
    const leaked = new Set<string>()
    let fills = 0
    const install = (node: NodeId, state: RotationState): void => {
      states.set(node, state)
      if ('xy'.includes(node)) for (const known of knownKeys(state)) leaked.add(toHex(known.key))
    }
    const rotate = (node: NodeId, without: string): void => {
      const state = states.get(node)
      const members = (state ? [...membersOf(state).keys()] : nodes).filter((other) => other !== without)
      const next = { ...request(++fills, members.join('')), node }
      install(node, state ? nextRotation(state, next) : firstRotation(key(0), next))
    }
    const gossip = (): void => {
      const [from, to] = [nodes[random.below(8)], nodes[random.below(8)]] as [NodeId, NodeId]
      const [sent, before] = [states.get(from), states.get(to)]
      if (sent === undefined || !membersOf(sent).has(to) || (before && !membersOf(before).has(from))) return
      const merged = mergeStates(before, sent)
      install(to, merged)
      if (!(before && hasSameRotations(before, merged)) && needsFreshKey(merged, to)) rotate(to, '')
      expect(states.get(to)?.rotations.length).toBeLessThanOrEqual(wireLimits.concurrentRotations)
    }
    for (const without of ['x', '', 'y', '', '']) {
      rotate(nodes[random.below(6)] as NodeId, without)
      for (let steps = random.below(25); steps > 0; steps--) gossip()
    }
    for (let steps = 0; steps < 600; steps++) gossip()
    const finals = nodes.slice(0, 6).map((node) => states.get(node) as RotationState)
    expect(new Set(finals.map((state) => toHex(currentKey(state)))).size, `seed ${seed}`).toBe(1)
    const [final] = finals as [RotationState]
    expect([...membersOf(final).keys()].sort().join(''), `seed ${seed}`).toBe('abcdef')
    expect(
      final.rotations.filter((rotation) => leaked.has(toHex(rotation.key))),
      `seed ${seed}`,
    ).toEqual([])
  }
})
