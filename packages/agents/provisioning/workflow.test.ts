/** The cost of a full payment scan. `test/integration/agents/provisioning.test.ts` tests the workflows. */
import { expect, test } from 'vitest'
import { WatchedEntries } from '../controller/watched-entry-cache.ts'
import { Provisioner, type ProvisionerOptions } from './workflow.ts'

/** Returns the number of entries read by a scan over this many customers when nothing has changed. */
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
    rows.set(`.skein/pays/${id}`, {
      customer,
      price: price.id,
      cents: 4900,
      currency: 'eur',
      status: 'active',
      since: 1_000,
      agent,
    })
    rows.set(`.skein/seen/agent/${agent}`, {})
  }
  const space = {
    watch: () => [],
    async *entries(prefix: string) {
      for (const [key, value] of rows) if (key.startsWith(prefix)) yield { key, value }
    },
    // Nothing may be written.
  } as unknown as ProvisionerOptions['space']
  const entries = new WatchedEntries(space)
  for (const prefix of ['want/', '.skein/seen/', '.skein/pays/'])
    await entries.open(prefix, new AbortController().signal, () => undefined)
  let read = 0
  const counted: ProvisionerOptions['entries'] = {
    read: (key) => (read++, entries.read(key)),
    keysUnder: (prefix) => [...entries.keysUnder(prefix)].map((key) => (read++, key)),
    versionOf: (folder) => entries.versionOf(folder),
  }
  const worker = { task: () => undefined, question: () => undefined } as unknown as ProvisionerOptions['worker']
  const options = {
    client: {},
    settings: {},
    stripe: {},
    refunds: undefined,
    mail: undefined,
  } as unknown as ProvisionerOptions
  const provisioner = new Provisioner({ ...options, space, worker, entries: counted })
  const common = { status: 'active', created: 1, cancel_at_period_end: false, metadata: {} }
  for (const { id, customer } of all)
    await provisioner.onSubscription({ id, customer, ...common, items: { data: [{ id: 'si', quantity: 1, price }] } })
  return read
}

test('the cost of a full payment scan is linear in the number of customers', async () => {
  expect(await readFor(200)).toBeLessThan(11 * (await readFor(20)))
})
