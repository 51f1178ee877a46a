import { describe, expect, test } from 'vitest'
import type { NodeId, SpaceId } from '../wire/frame-types.ts'
import { nodeId, space } from '../../test/support/gossip/fleet.test-kit.ts'
import { NeighbourRings, rings, type RingMember } from './neighbour-rings.ts'

const other = '00000000000000bb' as SpaceId

function member(index: number, facts: Partial<RingMember> = {}): RingMember {
  return { node: nodeId(index), zone: '', spaces: new Set([space]), ...facts }
}

function rosterOf(members: readonly RingMember[]): NeighbourRings {
  const roster = new NeighbourRings()
  for (const member of members) roster.set(member)
  return roster
}

function neighbours(roster: NeighbourRings, self: RingMember, of: SpaceId = space): Set<NodeId> {
  const found = new Set<NodeId>()
  for (let ring = 0; ring < rings; ring++) {
    for (const step of [1, -1] as const) {
      for (const { node } of roster.walk(self, of, ring, step)) {
        found.add(node)
        break
      }
    }
  }
  return found
}

describe('NeighbourRings', () => {
  const members = Array.from({ length: 200 }, (_, at) => member(at))

  test('[G16] neighbours are mutual, and each node has at most two per ring', () => {
    const roster = rosterOf(members)
    const all = new Map(members.map((self) => [self.node, neighbours(roster, self)]))
    for (const [node, near] of all) {
      expect(near.size).toBeGreaterThan(rings)
      expect(near.size).toBeLessThanOrEqual(2 * rings)
      for (const neighbour of near) expect(all.get(neighbour)).toContain(node)
    }
  })

  test('[G16] a death changes only the neighbours of the dead node', () => {
    const roster = rosterOf(members)
    const before = new Map(members.map((self) => [self.node, neighbours(roster, self)]))
    const gone = members[17] as RingMember
    roster.delete(gone.node)
    for (const self of members) {
      if (self === gone) continue
      const near = before.get(self.node) as Set<NodeId>
      if (!near.has(gone.node)) expect(neighbours(roster, self)).toEqual(near)
      else expect(neighbours(roster, self)).not.toContain(gone.node)
    }
  })

  test('a walk visits every other member once', () => {
    const roster = rosterOf(members)
    const self = members[3] as RingMember
    for (const step of [1, -1] as const) {
      const met = [...roster.walk(self, space, 2, step)].map(({ node }) => node)
      expect(new Set(met).size).toBe(199)
      expect(met).toHaveLength(199)
      expect(met).not.toContain(self.node)
    }
    // A node that is not on the rings starts where it would be inserted.
    expect([...roster.walk(member(999), space, 2, 1)]).toHaveLength(200)
  })

  test('a walk skips members that do not replicate the space, but not those whose spaces are unknown', () => {
    const some = members.map((member, at) =>
      at % 2 === 0 ? member : { ...member, spaces: at % 4 === 1 ? new Set([other]) : undefined },
    )
    const roster = rosterOf(some)
    const self = some[0] as RingMember
    const met = [...roster.walk(self, space, 0, 1)]
    expect(met).toHaveLength(149)
    expect(met.every(({ spaces }) => spaces?.has(space) ?? true)).toBe(true)
    expect(roster.holders(space, self.node, 200)).toHaveLength(149)
    expect(roster.holders(space, self.node, 100)).toBeUndefined()
  })

  test('half of the rings keep zones together', () => {
    const zoned = members.map((member, at) => ({ ...member, zone: `zone ${at % 4}` }))
    const roster = rosterOf(zoned)
    const near = zoned.map((self) => {
      const same = [...neighbours(roster, self)].filter((node) => roster.get(node)?.zone === self.zone)
      return same.length
    })
    const mean = near.reduce((sum, count) => sum + count) / near.length
    // Four of ten come from the zoned rings, and a quarter of the others by chance.
    expect(mean).toBeGreaterThan(4.5)
  })

  test('a member that changes its zone or spaces is found in its new place', () => {
    const roster = rosterOf(members)
    roster.set(member(5, { zone: 'far', spaces: new Set([other]) }))
    roster.set(member(6, { spaces: new Set([other]) }))
    expect(roster.size).toBe(200)
    const self = members[0] as RingMember
    expect([...roster.walk(self, other, 4, 1)].map(({ node }) => node).toSorted()).toEqual(
      [nodeId(5), nodeId(6)].toSorted(),
    )
    roster.delete(nodeId(5))
    roster.delete(nodeId(6))
    expect([...roster.walk(self, space, 3, 1)]).toHaveLength(197)
  })
})
