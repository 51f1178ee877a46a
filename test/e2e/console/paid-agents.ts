/** Paid agents as their keepers would have written them: one ends with a new plan, two have no key for their model, and one works. */
import type { SkeinNode } from '../../../src/node/node.ts'

export function writePaidAgents(node: SkeinNode): void {
  const space = node.space('cloud')
  const nowMs = Date.now()
  const keeper = space.as({ agent: 'keeper@node-1' })
  keeper.presence.set({ keeper: { host: 'node-1', kind: 'processes', since: 1 } }, { ttlMs: 3_600_000 })
  const condition = (is: string, reason: string, says: string): object => ({ is, reason, says, since: nowMs - 212_000 })
  const well = condition('yes', 'ready', 'it is ready')
  const agent = (id: string, wrong: object = {}): void => {
    const file = { agent: id, tenant: `${id}-inc`, plan: 'pro', host: 'node-1' }
    space.as({ agent: 'ci' }).record(`want/agent/${id}`).set(file)
    const isWell = Object.keys(wrong).length === 0
    const Ready = isWell ? well : condition('no', 'degraded', 'it does not work')
    const conditions = { Paid: well, Running: well, ModelReady: well, Reachable: well, Ready, ...wrong }
    keeper.record(`seen/agent/${id}`).set(conditions as never)
  }
  const plan = space.as({ agent: 'ci', reason: 'a warmer voice' }).record('want/plan/pro')
  plan.set({ plan: 'pro' })
  plan.set({ models: { temperature: 0.2 }, rollout: [{ stage: 'one', first: 'ada', at: nowMs - 250_000 }] })
  agent('ada', { Running: condition('no', 'not_started', 'it does not run yet') })
  for (const id of ['fay', 'gus'])
    agent(id, { ModelReady: condition('no', 'no_key', 'no key of the pool basic is usable') })
  agent('bea')
}
