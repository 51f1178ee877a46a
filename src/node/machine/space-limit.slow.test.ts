import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { TestCluster, set, valueAt } from '../../../test/support/machine/machine.test-kit.ts'

test('a node with the most spaces and the longest names can still list them', () => {
  const cluster = new TestCluster()
  const { replica } = cluster.add()
  for (let at = 0; at < limits.spaces; at++) replica.open(String(at).padStart(limits.spaceNameBytes, 'n'))
  cluster.feed(0, { kind: 'local' })
  const [peer] = cluster.add({ holds: () => false }).links.peers
  expect(peer?.spaces?.size).toBe(limits.spaces)
  expect(cluster.faults()).toEqual([])
})

test('nodes whose combined spaces exceed the limit still connect, and replicate as many as they can', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add({ join: [] })]
  for (const { replica } of [first, second]) {
    replica.open('s')
    for (let i = 0; i < limits.spaces / 2 + 100; i++) replica.open(`${replica.origin.slice(0, 16)}-${i}`)
  }
  cluster.feed(0, { kind: 'discovered', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
  expect([first, second].map(({ replica }) => replica.spaces.length)).toEqual([limits.spaces, limits.spaces])
  expect(() => first.replica.open('one more')).toThrow(expect.objectContaining({ code: 'too_large' }))
  set(cluster, 0, 'k', 1)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  // Both report it once, because writes to an unreplicated space may exist on only one disk.
  cluster.advanceMs(30_000)
  const failures = cluster.outputs.flatMap(({ at, output }) =>
    output.kind === 'event' && output.event.kind === 'failed' ? [`${at} ${output.event.reason}`] : [],
  )
  expect(failures).toHaveLength(2)
  for (const [at, { replica, links }] of [first, second].entries()) {
    const [other] = links.peers
    expect(other?.unreplicatedSpaces.size).toBe(201)
    const [name] = other?.unreplicatedSpaces ?? []
    expect(failures).toContainEqual(
      expect.stringMatching(`${at} cannot replicate 201 spaces of node ${other?.node}, including ${name}:`),
    )
    expect(replica.find(name ?? '')).toBeUndefined()
  }
})
