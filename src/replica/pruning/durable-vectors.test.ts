import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { originId, type OriginId, type Vector } from '../../crdt/version-vector.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { DurableVectors } from './durable-vectors.ts'
import { fc } from '../../../test/support/fast-check.ts'

const originOf = (at: number): OriginId => originId(at.toString(16).padStart(32, '0'))
const nodes = ['a', 'b', 'c'].map((name) => name.repeat(16) as NodeId)

const vectors: fc.Arbitrary<Vector> = fc
  .array(fc.tuple(fc.nat(70), fc.nat(5)), { maxLength: 80 })
  .map((some) => new Map(some.map(([at, seq]) => [originOf(at), seq])))

test('shared reports give the same results as a version vector for each member', async () => {
  await fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(2), fc.option(vectors)), { maxLength: 12 }), vectors, (words, here) => {
      const disks = new DurableVectors()
      const plain = new Map<NodeId, Vector>()
      const seqOf = (node: NodeId, origin: OriginId): number => plain.get(node)?.get(origin) ?? 0
      for (const [at, vector] of words) {
        const node = nodes[at] as NodeId
        if (vector === null) disks.forget(node)
        else disks.note(node, vector)
        if (vector === null) plain.delete(node)
        else plain.set(node, vector)
        if (vector !== null) expect(disks.note(node, new Map(vector))).toBe(false)
      }
      for (const node of nodes) {
        for (let at = 0; at <= 70; at++) expect(disks.storedBy(node, originOf(at))).toBe(seqOf(node, originOf(at)))
        const reported = [...(plain.get(node) ?? [])].filter(([, seq]) => seq > 0)
        expect(new Map(disks.vectorOf(node))).toEqual(new Map(reported))
      }
      const isBehind = (node: NodeId): boolean => [...here].some(([origin, seq]) => seqOf(node, origin) < seq)
      expect(disks.behind(nodes, here)).toEqual(nodes.filter(isBehind))
      const isAhead = [...plain.values()].some((vector) => [...vector].some(([at, seq]) => seq > (here.get(at) ?? 0)))
      if (isAhead) expect(disks.mayExceed(here)).toBe(true)
      expect(disks.mayExceed(new Map(Array.from({ length: 71 }, (_, at) => [originOf(at), 5])))).toBe(false)
    }),
  )
})

test('the memory of a report grows with its difference from the others, not with the number of origins', () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const disks = new DurableVectors()
  const vector: Vector = new Map(Array.from({ length: 5000 }, (_, at) => [originOf(at), 1]))
  const note = (at: number): void => {
    vector.set(originOf(5000 + at), 1)
    disks.note(at.toString(16).padStart(16, '0') as NodeId, vector)
  }
  note(0)
  collect()
  const before = process.memoryUsage().heapUsed
  for (let at = 1; at <= 200; at++) note(at)
  collect()
  expect((process.memoryUsage().heapUsed - before) / 200).toBeLessThan(4000)
  expect(disks.storedBy(nodes[0] as NodeId, originOf(1))).toBe(0)
})

test('invented origins are bounded: all reports are dropped, and members repeat theirs', () => {
  const disks = new DurableVectors()
  const [liar, other] = nodes as [NodeId, NodeId]
  disks.note(other, new Map([[originOf(0), 1]]))
  const heard: number[] = []
  for (let round = 0; round < 4; round++) {
    const first = round * limits.frameOrigins
    disks.note(liar, new Map(Array.from({ length: limits.frameOrigins }, (_, at) => [originOf(first + at), 1])))
    heard.push(disks.storedBy(other, originOf(0)))
  }
  expect(heard).toEqual([1, 1, 1, 0])
})
