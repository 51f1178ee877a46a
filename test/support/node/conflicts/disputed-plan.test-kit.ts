/** A plan in which several agents have collided, for the tests of each way to decide a text. */
import { onTestFinished } from 'vitest'
import { defaultPlugins } from '../../../../packages/cli/daemon/plugins.ts'
import { cluster } from '../../../../packages/testing/cluster/index.ts'
import type { SkeinNode } from '../../../../src/node/node.ts'

/** The plan once its ticks are kept once, and Fay's version of the last line. */
export const decidedPlan = '- [x] parser\n- [x] tests\nShip on Friday.\n'

/** Returns a node on which the text `plan` of space `s` has two lines that were ticked twice, and one with rival versions. */
export async function openDisputedPlan(): Promise<SkeinNode> {
  const fleet = await cluster(2, { node: () => ({ memory: true, plugins: defaultPlugins() }) })
  onTestFinished(() => fleet.close())
  const [left, right] = fleet.nodes
  await left.space('s').text('plan').append('- [ ] parser\n- [ ] tests\nShip on Monday.\n')
  await fleet.converged()
  await fleet.partition([0], [1])
  for (const [node, agent, find, text] of [
    [left, 'ada', '- [ ] parser', '- [x] parser'],
    [right, 'bob', '- [ ] parser', '- [x] parser'],
    [left, 'cyd', '- [ ] tests', '- [x] tests'],
    [right, 'dee', '- [ ] tests', '- [x] tests'],
    [left, 'eli', 'Monday', 'Tuesday'],
    [right, 'fay', 'Monday', 'Friday'],
  ] as const)
    await node.space('s').as({ agent }).text('plan').replace(find, text)
  await fleet.heal()
  await fleet.converged()
  return left
}
