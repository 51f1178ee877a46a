/** The cost of a look at all payments. `test/integration/agents/provisioning.test.ts` has the rest. */
import { expect, test } from 'vitest'
import { SpaceEntries } from '../keeper/entries.ts'
import { Provisioner, type ProvisionerOptions } from './hire.ts'

/** The entries that are read to look at the payments of so many customers, if nothing has changed. */
async function readFor(customers: number): Promise<number> {
  const hire = { greet: 'Say hello.' }
  const price = { id: 'price_pro', unit_amount: 4900, currency: 'eur' }
  const all = Array.from({ length: customers }, (_, number) => ({
    id: `sub_${number}`,
    customer: `cus_${number}`,
    agent: `a-${number}`,
  }))
  const rows = new Map<string, object>([
    ['want/plan/pro', { plan: 'pro', price: price.id, runtime: { command: ['x'] }, hire }],
  ])
  for (const { id, customer, agent } of all) {
    rows.set(`want/agent/${agent}`, { agent, tenant: customer, plan: 'pro', billing: { customer, subscription: id } })
    rows.set(`pays/${id}`, {
      customer,
      price: price.id,
      cents: 4900,
      currency: 'eur',
      status: 'active',
      since: 1_000,
      agent,
    })
    rows.set(`seen/agent/${agent}`, {})
  }
  const space = {
    watch: () => [],
    async *entries(prefix: string) {
      for (const [key, value] of rows) if (key.startsWith(prefix)) yield { key, value }
    },
    // Nothing may be written.
  } as unknown as ProvisionerOptions['space']
  const entries = new SpaceEntries(space)
  for (const prefix of ['want/', 'seen/', 'pays/'])
    await entries.open(prefix, new AbortController().signal, () => undefined)
  let read = 0
  const counted: ProvisionerOptions['entries'] = {
    read: (key) => (read++, entries.read(key)),
    below: (prefix) => [...entries.below(prefix)].map((one) => (read++, one)),
    versionOf: (folder) => entries.versionOf(folder),
  }
  const world = { task: () => undefined, question: () => undefined } as unknown as ProvisionerOptions['world']
  const options = { client: {}, stripe: {}, payBack: undefined, mail: undefined } as unknown as ProvisionerOptions
  const hiring = new Provisioner({ ...options, space, world, entries: counted })
  const common = { status: 'active', created: 1, cancel_at_period_end: false, metadata: {} }
  for (const { id, customer } of all)
    await hiring.see({ id, customer, ...common, items: { data: [{ id: 'si', quantity: 1, price }] } })
  return read
}

test('a look at all payments reads as much for each customer, however many there are', async () => {
  expect(await readFor(200)).toBeLessThan(11 * (await readFor(20)))
})
