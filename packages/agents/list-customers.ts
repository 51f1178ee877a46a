/** Lists customers with their agents, starting with those who pay but have no agent. */
import { agentPhase, type AgentPhase } from './conditions.ts'
import { hasEnded, isSubscriptionPaying, parsePayment, paymentsPrefix, type Payment } from './customer-payments.ts'
import { parsePlan } from './manifest.ts'
import { requirePermission, type Caller, type Service } from '@skein/core/plugin'
import { agentEvidence, listAgentRecords, readControllerStatus, recordOf, desiredKey } from './agent-records.ts'
import type { customer } from './operations.ts'
import type { ValueOf } from '@skein/core/schema'
import { asFields } from '@skein/core/base'

export type CustomerRow = ValueOf<typeof customer>

/**
 * The design target for the time from payment until the agent starts. Within this time, a customer without an agent
 * counts as still being provisioned.
 */
const provisioningTargetMs = 600_000

const dayOf = (ms: number): string => new Date(ms).toISOString().slice(0, 10)

/** Assesses a customer. A lower `urgency` sorts first, and 3 means that nothing is wrong. */
function assess(
  { status, since, ends, charges = {}, unreached }: Payment,
  phase: AgentPhase | undefined,
  isKnownPrice: boolean,
  nowMs: number,
): readonly [urgency: number, summary: string] {
  if (phase === undefined)
    return nowMs - since < provisioningTargetMs ? [3, 'provisioning'] : [0, 'paying, but has no agent']
  if (phase === 'unknown') return [1, 'unknown: no controller reports on the agent']
  if (hasEnded({ status }) && phase !== 'stopping') return [3, 'cancelled; the data is retained for now']
  if (!isKnownPrice) return [1, "the price does not match the agent's plan"]
  if (phase !== 'ready')
    return [2, `${isSubscriptionPaying({ status }) ? 'paying' : status}, and the agent is ${phase}`]
  if (Object.values(charges).some(({ centsBack }) => centsBack > 0)) return [2, 'refunded, but the agent is running']
  if (unreached !== undefined) return [2, `email undeliverable: ${unreached}`]
  return [3, ends === undefined ? 'ok' : `ends on ${dayOf(ends)}`]
}

export async function listCustomers(
  service: Service,
  caller: Caller,
  { space: name = 'cloud' }: { readonly space?: string },
): Promise<{ readonly customers: readonly CustomerRow[]; readonly unprovisioned: number }> {
  requirePermission(caller, 'read', name, paymentsPrefix)
  const space = service.requireSpace(name)
  const controller = readControllerStatus(space)
  const stateOf = (agent: string | undefined): Pick<CustomerRow, 'phase' | 'running'> => {
    const evidence = agent === undefined ? undefined : agentEvidence(space, agent, controller)
    if (evidence === undefined) return {}
    const { is } = evidence.conditions.Running ?? {}
    return { phase: agentPhase(evidence), ...(is !== 'unknown' && { running: is === 'yes' }) }
  }
  const priceOf = (plan: unknown): string | undefined =>
    parsePlan(recordOf(space, desiredKey('plan', String(plan))))?.price
  const rows: (readonly [urgency: number, row: CustomerRow])[] = []
  const paid = new Set<string | undefined>()
  for await (const entry of space.scan(
    paymentsPrefix,
    '',
    ({ key }) => ({ key, ...recordOf(space, key) }),
    caller.id,
  )) {
    const payment = parsePayment(entry)
    if (payment === undefined) continue
    const { agent, customer, cents, currency, status } = payment
    const state = stateOf(agent)
    const { phase } = state
    if (phase === undefined && !isSubscriptionPaying(payment)) continue
    const record = recordOf(space, desiredKey('agent', agent ?? ''))
    const isKnownPrice = priceOf(record['plan']) === payment.price
    const subscription = entry.key.slice(paymentsPrefix.length)
    const provisioned = asFields(record['billing'])['subscription'] === subscription
    const [urgency, summary] = assess(payment, phase, isKnownPrice, controller.nowMs)
    if (phase !== undefined) paid.add(agent)
    const agentFields = phase === undefined || agent === undefined ? {} : { agent, ...state, provisioned }
    rows.push([urgency, { subscription, customer, cents, currency, status, summary, ...agentFields }])
  }
  for (const { agent, plan, tenant } of await listAgentRecords(space, caller)) {
    const state = paid.has(agent) || priceOf(plan) === undefined ? {} : stateOf(agent)
    if (state.phase === undefined) continue
    rows.push([
      1,
      { customer: tenant, cents: 0, currency: '', agent, ...state, summary: 'the agent has no subscription' },
    ])
  }
  const customers = rows.sort(([a], [b]) => a - b).map(([, row]) => row)
  return { customers, unprovisioned: rows.filter(([urgency]) => urgency === 0).length }
}
