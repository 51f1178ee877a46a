/** Real nodes on which two agents have assigned one job, each in a transaction that also books slots. */
import type { SkeinNode } from '../../../../src/node/node.ts'
import { onTestFinished } from 'vitest'
import { openNodeWithPlugins } from '../../node-with-plugins.ts'
import { until } from './node-conflicts.test-kit.ts'

/** Returns Ada's node once it has the conflict. Ada has booked `slot/ada/0` and so on, and Bob `slot/bob/0`. */
export async function openAssignedJob(slots = 1): Promise<SkeinNode> {
  const open = async (agent: string, join: readonly string[] = []): Promise<SkeinNode> => {
    const node = await openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join })
    onTestFinished(() => node.close())
    return node
  }
  const assign = async (agent: string): Promise<SkeinNode> => {
    const node = await open(agent)
    await node.space('s').transact(async (tx) => {
      await tx.record('job').create({ tech: agent })
      for (let slot = 0; slot < slots; slot++) tx.record(`slot/${agent}/${slot}`).set({ job: 1 })
    })
    return node
  }
  const [ada, bob] = [await assign('ada'), await assign('bob')]
  await open('cyd', [...ada.status().addresses, ...bob.status().addresses])
  await until(() => ada.space('s').record('slot/bob/0').get().exists || undefined)
  return ada
}
