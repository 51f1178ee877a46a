/** Three daemons with their defaults: a join token, TLS, and a sync before each acknowledgement. */
import { newJoinToken } from '../../src/node/security/join-token.ts'
import { retryWhileStarting } from '../convergence/competitors/program.ts'
import { connectAll } from '../coordination/deployment.ts'
import { startSkein, type SkeinDeployment } from '../coordination/skein.ts'
import {
  fillCards,
  queriedCards,
  stepCardPrefix as prefix,
  type StartSetups,
  type StepAgent,
  type StepCard,
} from './agent-step.ts'

const query = { prefix, where: { status: 'todo' }, orderBy: 'priority', limit: queriedCards }

export const startSkeinSetups: StartSetups = async (stack, dir) => {
  const deployment = stack.use(await startSkein(dir, { joinToken: newJoinToken() }))
  const { agents } = await connectStepAgents(stack, deployment)
  return [{ name: 'Skein', agents, delay: (delayMs) => deployment.servers.delay(delayMs) }]
}

/** Writes the cards, and connects an agent on each host. The first is on the home. */
export async function connectStepAgents(
  stack: AsyncDisposableStack,
  deployment: SkeinDeployment,
): Promise<{ readonly home: number; readonly agents: readonly StepAgent[] }> {
  const { leader, clients } = await connectAll(stack, deployment)
  const agents: StepAgent[] = []
  for (const client of clients) {
    const space = client.space.as({ durability: 'disk' })
    const put: StepAgent['put'] = (key, card) => space.record(key).set(card)
    if (agents.length === 0) {
      await fillCards(put)
      await space.createIndex({ prefix, fields: ['status', 'priority'] })
    }
    // The index was declared after the cards, so a node that has it also has them.
    await retryWhileStarting(async () => {
      if (!(await space.query(query)).index) throw new Error('the query does not use the index')
    })
    agents.push({
      async get(key) {
        const read = await space.record<StepCard>(key).get()
        const priority = read.value?.priority
        if (priority === undefined) throw new Error(`${key} is absent`)
        return { postpone: () => read.update({ priority: priority + 1 }) }
      },
      query: async () => (await space.query(query)).rows,
      put,
    })
  }
  return { home: leader, agents }
}
