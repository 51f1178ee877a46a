/** Lists customers with their agents, starting with those who pay but have no agent. */
import { agentPhase, type AgentPhase } from './conditions.ts'
import { chatPrefix, hasEnded, isSubscriptionPaying, parsePayment, paysPrefix, type Payment } from './payment.ts'
import { planIn } from './agent.ts'
import { requirePermission, type Caller } from '../../src/service/access-rights.ts'
import { agentEvidence, listAgentRecords, readControllerStatus, recordOf, desiredKey } from './agent-records.ts'
import type { customer } from './operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'
import { asFields } from '../../src/base/value.ts'
import type { Service } from '../../src/service/service.ts'

export type CustomerRow = ValueOf<typeof customer>

/** The design target: an agent starts within this time. */
const provisioningTargetMs = 600_000

const dayOf = (ms: number): string => new Date(ms).toISOString().slice(0, 10)

/** Assesses a customer. A lower `urgency` sorts first, and 3 means that nothing is wrong. */
function assess(
  { status, since, ends, charges = {}, unreached }: Payment,
  phase: AgentPhase | undefined,
  isKnownPrice: boolean,
  nowMs: number,
): readonly [urgency: number, says: string] {
  if (phase === undefined)
    return nowMs - since < provisioningTargetMs ? [3, 'gets an agent'] : [0, 'pays, and has nothing']
  if (hasEnded({ status })) return [3, 'has left. The data is kept for some time']
  if (!isKnownPrice) return [1, 'pays a price that the plan of the agent does not have']
  if (phase !== 'ready')
    return [2, `${isSubscriptionPaying({ status }) ? 'pays' : `is ${status}`}, and the agent is ${phase}`]
  if (Object.values(charges).some(({ centsBack }) => centsBack > 0)) return [2, 'was paid back, and the agent runs']
  if (unreached !== undefined) return [2, `gets no letters: ${unreached}`]
  return [3, ends === undefined ? 'fine' : `ends on ${dayOf(ends)}`]
}

export async function listCustomers(
  service: Service,
  caller: Caller,
  { space: name = 'cloud' }: { readonly space?: string },
): Promise<{ readonly customers: readonly CustomerRow[]; readonly without: number }> {
  requirePermission(caller, 'read', name, paysPrefix)
  const space = service.known(name)
  const controller = readControllerStatus(space)
  const stateOf = (agent: string | undefined): Pick<CustomerRow, 'phase' | 'runs'> => {
    const evidence = agent === undefined ? undefined : agentEvidence(space, agent, controller)
    return evidence ? { phase: agentPhase(evidence), runs: evidence.conditions.Running?.is === 'yes' } : {}
  }
  const priceOf = (plan: unknown): string | undefined =>
    planIn(recordOf(space, desiredKey('plan', String(plan))))?.price
  const rows: (readonly [urgency: number, row: CustomerRow])[] = []
  const paid = new Set<string | undefined>()
  for await (const entry of space.scan(paysPrefix, '', ({ key }) => ({ key, ...recordOf(space, key) }), caller.id)) {
    const payment = parsePayment(entry)
    if (payment === undefined) continue
    const { agent, customer, cents, currency, status } = payment
    const state = stateOf(agent)
    const { phase } = state
    if (phase === undefined && !isSubscriptionPaying(payment)) continue
    const record = recordOf(space, desiredKey('agent', agent ?? ''))
    const isKnownPrice = priceOf(record['plan']) === payment.price
    const subscription = entry.key.slice(paysPrefix.length)
    const hired = asFields(record['billing'])['subscription'] === subscription
    const [urgency, says] = assess(payment, phase, isKnownPrice, controller.nowMs)
    if (phase !== undefined) paid.add(agent)
    const { wrote } = agent === undefined ? {} : recordOf(space, chatPrefix + agent)
    const lastWrote = typeof wrote === 'number' ? { wrote } : {}
    const about = phase === undefined || agent === undefined ? {} : { agent, ...state, hired, ...lastWrote }
    rows.push([urgency, { subscription, customer, cents, currency, status, says, ...about }])
  }
  for (const { agent, plan, tenant } of await listAgentRecords(space, caller)) {
    const state = paid.has(agent) || priceOf(plan) === undefined ? {} : stateOf(agent)
    if (state.phase === undefined) continue
    rows.push([1, { customer: tenant, cents: 0, currency: '', agent, ...state, says: 'is on record, and nobody pays' }])
  }
  const customers = rows.sort(([a], [b]) => a - b).map(([, row]) => row)
  return { customers, without: rows.filter(([urgency]) => urgency === 0).length }
}
