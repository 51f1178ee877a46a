/**
 * CLI commands that list customers' payments with their agents, and reconcile payments and effect receipts with the
 * provider.
 */
import { readFile } from 'node:fs/promises'
import { systemTaskPrefix } from '../../src/tasks/task.ts'
import type { ResponseOf } from '../../src/service/calls.ts'
import { chatPrefix, moneyText, refundManually, refundSecondPayment, isSubscriptionPaying } from './payment.ts'
import type { Stripe, StripeObject, Subscription } from '../world/systems/stripe.ts'
import { countText } from '../../src/base/readable.ts'
import { asFields } from '../../src/base/value.ts'
import { ifFound } from '../cli/client.ts'
import {
  CommandRejectedError,
  UsageError,
  type CommandResult,
  type Call,
  type Command,
  type Tone,
} from '../cli/command.ts'
import { applyEntryOperation } from '../cli/commands/entries.ts'
import { agoText } from '../cli/screen.ts'
import { configPath, readConfig } from '../cli/settings.ts'
import { agentSpace, inSpace } from './commands.ts'
import { auditPagesAfter } from '../cli/commands/audit.ts'

const customers: Command = {
  name: 'customers',
  says: 'list who pays, and which agent they have for it',
  more: 'First come those who pay and have nothing. Exits with 1 if there are some.',
  args: [{ name: 'SPACE', optional: true }],
  examples: ['skein customers'],
  async run(call) {
    // The space does not exist until the first agent is created.
    const response = await ifFound(call.client().call('customers', { space: call.args[0] ?? 'cloud' }))
    const data = response ?? { customers: [], without: 0 }
    const rows = data.customers.map((row) => {
      const { customer, status = '', agent = '', phase = '', wrote, says } = row
      const tone: Tone | undefined = says.endsWith('nothing') ? 'bad' : undefined
      const ago = wrote === undefined ? '' : agoText(Date.now() - wrote)
      return [customer, moneyText(row), status, agent, phase, ago, tone === undefined ? says : { text: says, tone }]
    })
    const columns = ['customer', 'pays', 'status', 'agent', 'phase', 'wrote', 'so']
    return {
      data,
      text: { columns, rows, none: 'nobody pays, and nothing that costs is on record' },
      ...(data.without > 0 && { note: `${countText(data.without, 'customer')} without an agent` }),
      yes: data.without === 0,
    }
  },
}

const link: Command = {
  name: 'agents link',
  says: 'send the customer a new link to the chat with their agent',
  more: 'Earlier links end at once.',
  args: [{ name: 'AGENT' }],
  options: { end: { help: 'Only end the link, and send none.' }, ...inSpace },
  examples: ['skein agents link a-7c21', 'skein agents link a-7c21 --end'],
  async run(call) {
    const [space, agent = ''] = [agentSpace(call), ...call.args]
    const { record } = await call.client().call('agent', { space, name: agent })
    const { subscription: id } = asFields(asFields(record)['billing'])
    if (typeof id !== 'string')
      throw new CommandRejectedError(
        'not_found',
        `${agent} was not bought`,
        'Only customers who have bought an agent have a link.',
      )
    const data = await applyEntryOperation(call, { type: 'record', op: 'set', fields: { link: '' } }, [
      space,
      chatPrefix + agent,
    ])
    if (call.has('end')) return { data, text: `no link leads to the chat with ${agent} any more` }
    const until = new Date().toISOString()
    const task = `${systemTaskPrefix}letter/${id}/link${until}`
    await call.client().call('addTask', { space, task, input: { id, agent, about: 'link', until } })
    return { data, text: `the customer of ${agent} gets a letter with a new link` }
  },
}

interface Refund extends StripeObject {
  readonly amount: number
}

async function openStripe(call: Call): Promise<Stripe> {
  const path = configPath(call)
  const section = path === undefined ? undefined : (await readConfig(path)).agents
  const [{ settingsIn }, { Secrets }, { Stripe }] = await Promise.all([
    import('./keeper/settings.ts'),
    import('./keeper/secrets.ts'),
    import('../world/systems/stripe.ts'),
  ])
  const { secrets, systems } = settingsIn(section ?? {})
  if (systems?.stripe === undefined) throw new UsageError(`${path ?? 'skein.yaml'} has no key of Stripe`)
  const { key, url } = systems.stripe
  return new Stripe({ key: await new Secrets(secrets).credential(key), ...(url !== undefined && { url }) })
}

/** Returns the provider's amounts in cents, by receipt. */
async function loadStatement(call: Call, from: string): Promise<Map<string, number>> {
  if (from !== 'stripe') return parseAmounts(await readFile(from, 'utf8'))
  const stripe = await openStripe(call)
  const refunds = await Array.fromAsync(stripe.list<Refund>('/v1/refunds', {}, call.stop))
  return new Map(refunds.map(({ id, amount }) => [id, amount]))
}

/** Parses a CSV table with the columns `id` and `amount`. An amount with a decimal point is converted to cents. */
function parseAmounts(csv: string): Map<string, number> {
  const [head = [], ...rows] = csv
    .trim()
    .split(/\r?\n/)
    .map((line) => [...line.matchAll(/(?:^|,)(?:"([^"]*)"|([^,]*))/g)].map(([, quoted, plain = '']) => quoted ?? plain))
  const [id, amount] = ['id', 'amount'].map((name) => head.findIndex((column) => column.trim().toLowerCase() === name))
  if (id === undefined || amount === undefined || id < 0 || amount < 0)
    throw new UsageError('the first line of the file has no columns id and amount')
  const centsOf = (text = ''): number => (text.includes('.') ? Math.round(100 * Number(text)) : Number(text))
  return new Map(rows.map((row) => [row[id] ?? '', centsOf(row[amount])]))
}

interface CompletedEffect {
  readonly receipt: string
  readonly amount?: number
}

/**
 * Lists the completed effects by task id. Those older than a month survive only in the audit log, which has no amounts.
 */
async function listEffects(call: Call, name: string): Promise<Map<string, CompletedEffect>> {
  const space = agentSpace(call)
  const effects = new Map<string, CompletedEffect>()
  for await (const lines of auditPagesAfter(call, 0, space)) {
    for (const { what, id, details } of lines) {
      const { receipt } = asFields(details)
      if (what === 'effect' && id.startsWith(`${name}/`) && typeof receipt === 'string') effects.set(id, { receipt })
    }
  }
  for await (const { id, receipt, result } of listTasks(call, name)) {
    const { amount } = asFields(result)
    if (receipt !== undefined) effects.set(id, { receipt, ...(typeof amount === 'number' && { amount }) })
  }
  return effects
}

async function* listTasks(call: Call, name: string): AsyncGenerator<ResponseOf<'listTasks'>['tasks'][number]> {
  for (let cursor: string | undefined; ;) {
    const page = await call.client().call('listTasks', { space: agentSpace(call), name, cursor })
    yield* page.tasks
    if ((cursor = page.cursor) === undefined) return
  }
}

/** The time allowed between a purchase and the customer's welcome message. */
const provisioningGraceMs = 600_000

/** Compares each Stripe subscription with its agent, its welcome message, and any promised refund. */
async function compareCustomers(call: Call): Promise<CommandResult> {
  const stripe = await openStripe(call)
  const { customers: listed } = await call.client().call('customers', { space: agentSpace(call) })
  const bySubscription = new Map(listed.map((row) => [row.subscription ?? row.agent, row]))
  const emails = await listEffects(call, `${systemTaskPrefix}letter`)
  const promised = new Set<string>()
  for (const name of ['question', 'twice'])
    for await (const { id, decision } of listTasks(call, systemTaskPrefix + name))
      if (decision?.answer === refundSecondPayment || decision?.answer === refundManually)
        promised.add(/sub_\w+/.exec(id)?.[0] ?? '')
  const query = { status: 'all', 'expand[]': 'data.latest_invoice.charge' }
  const rows = await Array.fromAsync(
    stripe.list<Subscription>('/v1/subscriptions', query, call.stop),
    (stripeSubscription) => {
      const { id, customer, status, created, latest_invoice: invoice } = stripeSubscription
      const { agent, runs = false, hired = false } = bySubscription.get(id) ?? {}
      bySubscription.delete(id)
      const isGreeted = ![undefined, 'refused'].includes(emails.get(`${systemTaskPrefix}letter/${id}/hello`)?.receipt)
      const [isPromised, centsBack] = [promised.has(id), invoice?.charge?.amount_refunded ?? 0]
      const isRecent = Date.now() - 1_000 * created < provisioningGraceMs
      const differences = [
        // A late payment stops the agent only after a grace period of some days.
        ...(isSubscriptionPaying(stripeSubscription) && status !== 'past_due' && !runs && !isRecent
          ? ['pays, and no program runs']
          : []),
        ...(!isSubscriptionPaying(stripeSubscription) && runs ? ['does not pay, and the program runs'] : []),
        ...(isSubscriptionPaying(stripeSubscription) && hired && !isGreeted && !isRecent ? ['was not greeted'] : []),
        ...(isPromised && centsBack === 0 ? ['was promised money back, and has not got it'] : []),
        ...(isPromised && isSubscriptionPaying(stripeSubscription) ? ['was promised money back, and still pays'] : []),
      ]
      return { subscription: id, customer, status, agent, runs, isGreeted, isPromised, centsBack, differences }
    },
  )
  const unpaid = [...bySubscription.values()].filter(({ runs }) => runs === true)
  const none = { status: '', isGreeted: false, isPromised: false, centsBack: 0 }
  for (const { subscription = '', customer, agent } of unpaid)
    rows.push({ ...none, subscription, customer, agent, runs: true, differences: ['runs, and Stripe has no payment'] })
  const different = rows.filter(({ differences }) => differences.length > 0)
  const mark = (is: boolean): string => (is ? 'yes' : '')
  return {
    data: { customers: rows },
    text: {
      columns: ['customer', 'at Stripe', 'agent', 'runs', 'greeted', 'promised back', 'difference'],
      rows: [...different, ...rows.filter(({ differences }) => differences.length === 0)].map((row) => [
        row.customer,
        row.status,
        row.agent ?? '',
        mark(row.runs),
        mark(row.isGreeted),
        mark(row.isPromised),
        row.differences.join('; '),
      ]),
      none: 'Stripe has no subscriptions',
    },
    note: `${countText(rows.length - unpaid.length, 'subscription')} at Stripe, ${countText(different.length, 'difference')}`,
    yes: different.length === 0,
  }
}

const reconcile: Command = {
  name: 'reconcile',
  says: 'compare customers, or the receipts of an effect, with the list of the provider',
  more: 'Exits with 1 if something differs, so it can run each night. `customers` shows for each subscription whether it is paid, whether its program runs, whether the customer was greeted and whether money back was promised. Receipts are compared to the cent. `stripe` is the list of refunds there, with the key of the section `agents`. A file needs the columns id and amount.',
  args: [{ name: 'customers|TASK' }],
  options: {
    with: { takes: 'stripe|FILE.csv', help: 'The list of the provider.' },
    config: { takes: 'FILE', help: 'Settings with the section `agents` (SKEIN_CONFIG; skein.yaml).' },
    ...inSpace,
  },
  examples: [
    'skein reconcile customers --with stripe',
    'skein reconcile skein:pay-back --with stripe',
    'skein reconcile refund --with refunds.csv --space shop',
  ],
  async run(call) {
    const [name = ''] = call.args
    const from = call.text('with')
    if (from === undefined) throw new UsageError('--with stripe|FILE.csv is missing')
    if (name === 'customers') {
      if (from !== 'stripe') throw new UsageError('customers are compared --with stripe only')
      return compareCustomers(call)
    }
    const [theirs, effects] = [await loadStatement(call, from), await listEffects(call, name)]
    const ours = new Map(Array.from(effects.values(), ({ receipt, amount }) => [receipt, amount]))
    const differences = [...new Set([...theirs.keys(), ...ours.keys()])].flatMap((receipt) => {
      const [cents, recordedCents] = [theirs.get(receipt), ours.get(receipt)]
      if (cents === undefined) return [{ receipt, says: 'Skein has it as done, and the provider does not' }]
      if (!ours.has(receipt)) return [{ receipt, says: `the provider has ${cents} cents, and Skein nothing` }]
      if (recordedCents === undefined || recordedCents === cents) return []
      return [{ receipt, says: `the provider has ${cents} cents, and Skein ${recordedCents}` }]
    })
    return {
      data: { receipts: ours.size, differences },
      text: {
        columns: ['receipt', 'difference'],
        rows: differences.map(({ receipt, says }) => [receipt, says]),
        none: '',
      },
      note: `${countText(theirs.size, 'receipt')} at the provider, ${countText(differences.length, 'difference')}`,
      yes: differences.length === 0,
    }
  },
}

export const customerCommands: readonly Command[] = [customers, link, reconcile]
