/** Managed agents as a controller would record them: one fails on a new plan, two have no model key, and one is healthy. */
import type { SkeinNode } from '../../../src/node/node.ts'

export function writeManagedAgents(node: SkeinNode): void {
  const space = node.space('cloud')
  const nowMs = Date.now()
  const controller = space.as({ agent: 'controller@node-1' })
  controller.presence.set({ controller: { host: 'node-1', kind: 'processes', since: 1 } }, { ttlMs: 3_600_000 })
  const condition = (is: string, reason: string, says: string): object => ({ is, reason, says, since: nowMs - 212_000 })
  const healthy = condition('yes', 'ready', 'it is ready')
  const agent = (id: string, failing: object = {}): void => {
    const manifest = { agent: id, tenant: `${id}-inc`, plan: 'pro', host: 'node-1' }
    space.as({ agent: 'ci' }).record(`want/agent/${id}`).set(manifest)
    const isHealthy = Object.keys(failing).length === 0
    const Ready = isHealthy ? healthy : condition('no', 'degraded', 'it does not work')
    const conditions = { Paid: healthy, Running: healthy, ModelReady: healthy, Reachable: healthy, Ready, ...failing }
    controller
      .as({ allowReserved: true })
      .record(`.skein/seen/agent/${id}`)
      .set(conditions as never)
  }
  const plan = space.as({ agent: 'ci', reason: 'a warmer voice' }).record('want/plan/pro')
  plan.set({ plan: 'pro' })
  plan.set({ models: { temperature: 0.2 }, rollout: [{ stage: 'one', first: 'ada', at: nowMs - 250_000 }] })
  agent('ada', { Running: condition('no', 'not_started', 'it does not run yet') })
  for (const id of ['fay', 'gus'])
    agent(id, { ModelReady: condition('no', 'no_key', 'no key of the pool basic is usable') })
  agent('bea')
}
