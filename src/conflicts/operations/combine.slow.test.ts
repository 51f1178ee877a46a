/** Combining numbers on real nodes: turns, permissions and purges. */
import { expect, test, vi } from 'vitest'
import { addPointsLocally, nodesWithPoints, racedPoints } from '../../../test/support/node/conflicts/raced-points.ts'
import { defineSpace } from '../../open/define-space.ts'
import { trustedCaller } from '../../service/auth/authorize.ts'
import { ConflictService } from './conflict-service.ts'

const choice = { kind: 'combine', fields: ['points'] } as const

test('[M92] a policy waits for its turn, and counts what was written meanwhile', async () => {
  const policies = [{ name: 'sums', resolution: 'combine', fields: ['points'] }] as const
  const nodes = await nodesWithPoints(['k'], defineSpace({ policies }))
  const [ann, bob] = nodes
  const requested = Promise.withResolvers<readonly string[]>()
  const granted = Promise.withResolvers<void>()
  for (const node of nodes) {
    const turnFor = node.turnFor.bind(node)
    vi.spyOn(node, 'turnFor').mockImplementation((space, write) => {
      const turn = turnFor(space, write)
      if (turn === undefined || write.announced === undefined) return turn
      requested.resolve(write.announced)
      vi.spyOn(turn, 'wait').mockReturnValueOnce(granted.promise)
      return turn
    })
  }
  await Promise.all([addPointsLocally(ann, 'k', 3), addPointsLocally(bob, 'k', 2)])
  expect(await requested.promise).toContain('k')
  await addPointsLocally(ann, 'k', 100)
  await expect.poll(() => ann.space('s').status().root === bob.space('s').status().root).toBe(true)
  expect(await Array.fromAsync(ann.conflicts.list())).toMatchObject([{ decisions: [] }])
  granted.resolve()
  for (const node of nodes) await expect.poll(() => node.space('s').record('k').get().value).toEqual({ points: 115 })
})

test('combining requires the permission to write', async () => {
  const node = await racedPoints(['k'])
  const service = new ConflictService({ node, fleet: undefined as never })
  const decider = {
    ...trustedCaller('eve'),
    grants: [{ space: 's', prefix: '', permissions: ['read', 'resolve'] as const }],
  }
  expect(await service.resolveAll(decider, { choice })).toMatchObject({ resolved: 0, remaining: 1 })
  for await (const { id, revision } of node.conflicts.list()) {
    const request = { space: 's', revision, choice }
    await expect(service.act(decider, 'resolve', id, request)).rejects.toThrow(/write/)
  }
})
