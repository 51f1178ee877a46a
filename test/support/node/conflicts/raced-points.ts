/** Two real nodes whose agents add to the same numbers. */
import { expect, onTestFinished } from 'vitest'
import type { SkeinNode } from '../../../../src/node/node.ts'
import type { SpaceDefinition } from '../../../../src/open/define-space.ts'
import { openNodeWithPlugins } from '../../node-with-plugins.ts'

/** Returns the linked nodes of Ann and Bob. In the space `s`, each of these records has 10 points. */
export async function nodesWithPoints(
  keys: readonly string[],
  definition?: SpaceDefinition,
): Promise<[SkeinNode, SkeinNode]> {
  const options = { memory: true, listen: 'ws://127.0.0.1:0' } as const
  const ann = await openNodeWithPlugins({ ...options, agent: 'ann' })
  onTestFinished(() => ann.close())
  for (const key of keys) await ann.space('s', definition).record(key).set({ points: 10 })
  const bob = await openNodeWithPlugins({ ...options, agent: 'bob', join: ann.status().addresses })
  onTestFinished(() => bob.close())
  await expect.poll(() => ann.space('s').status().root === bob.space('s').status().root).toBe(true)
  return [ann, bob]
}

/** Takes no turn, so what two nodes add in one iteration of the event loop is a race. */
export async function addPointsLocally(node: SkeinNode, key: string, amount: number): Promise<void> {
  const points = node.space('s').as({ local: true }).record(key)
  await points.update((old) => ({ points: Number(old?.['points']) + amount }))
}

/** Returns Ann's node, once it lists her +3 and Bob's +2 as a conflict for each key. */
export async function racedPoints(keys: readonly string[]): Promise<SkeinNode> {
  const [ann, bob] = await nodesWithPoints(keys)
  await Promise.all(keys.flatMap((key) => [addPointsLocally(ann, key, 3), addPointsLocally(bob, key, 2)]))
  await expect.poll(() => Array.fromAsync(ann.conflicts.list())).toHaveLength(keys.length)
  return ann
}
