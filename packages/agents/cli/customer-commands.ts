/**
 * CLI commands that list customers' payments with their agents, and reconcile payments and effect receipts with the
 * provider.
 */
import { readFile } from 'node:fs/promises'
import { asFields, countText } from '@skein/core/base'
import { digestOf } from '@skein/core/codecs'
import { systemTaskPrefix } from '@skein/core/primitives'
import type { ResponseOf } from '@skein/core/plugin'
import { isSubscriptionPaying, moneyText, refundManually, refundSecondPayment } from '../customer-payments.ts'
import { Stripe, type StripeObject, type Subscription } from '../adapters/stripe.ts'
import { Secrets } from '../controller/secrets.ts'
import { parseAgentsSettings } from '../controller/settings.ts'
import {
  auditPagesAfter,
  configPath,
  ifFound,
  readConfig,
  UsageError,
  type Call,
  type Command,
  type CommandResult,
  type Tone,
} from '@skein/cli/program'
import { agentSpace, inSpace } from './commands.ts'

const customers: Command = {
  name: 'customers',
  summary: 'list subscriptions with their agents',
  description:
    'Paying customers without an agent come first. Exits with 1 if there are any, or if the state of an agent is unknown.',
  args: [{ name: 'SPACE', optional: true }],
  examples: ['skein-agents customers'],
  async run(call) {
    // Treat `not_found` as an empty list, because the space does not exist until the first agent is created.
    const response = await ifFound(call.client().call('customers', { space: call.args[0] ?? 'cloud' }))
    const data = response ?? { customers: [], unprovisioned: 0 }
    const rows = data.customers.map((row, index) => {
      const { customer, status = '', agent = '', phase = '', summary } = row
      // Highlight the customers that have no agent. The node lists them first, and `unprovisioned` is their count.
      const tone: Tone | undefined = index < data.unprovisioned ? 'bad' : undefined
      return [customer, moneyText(row), status, agent, phase, tone === undefined ? summary : { text: summary, tone }]
    })
    const columns = ['customer', 'pays', 'status', 'agent', 'phase', 'summary']
    return {
      data,
      text: { columns, rows, none: 'no subscriptions, and no agents on a paid plan' },
      ...(data.unprovisioned > 0 && { note: `${countText(data.unprovisioned, 'customer')} without an agent` }),
      ok: data.unprovisioned === 0 && data.customers.every(({ phase }) => phase !== 'unknown'),
    }
  },
}

interface Refund extends StripeObject {
  readonly amount: number
}

async function openStripe(call: Call): Promise<Stripe> {
  const path = configPath(call)
  const section = path === undefined ? undefined : (await readConfig(path, 'agents')).section
  const { secrets, adapters } = parseAgentsSettings(section ?? {})
  if (adapters?.stripe === undefined)
    throw new UsageError(`${path ?? 'skein.yaml'} must configure agents.adapters.stripe`)
  const { key, url } = adapters.stripe
  return new Stripe({ key: await new Secrets(secrets).credential(key), ...(url !== undefined && { url }) })
}

/**
 * Loads the payment provider's amounts in cents, keyed by receipt. `from` is `stripe`, for Stripe's refunds, or the
 * path of a CSV file.
 */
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
    throw new UsageError('the header row must have the columns id and amount')
  const centsOf = (text = ''): number => (text.includes('.') ? Math.round(100 * Number(text)) : Number(text))
  return new Map(rows.map((row) => [row[id] ?? '', centsOf(row[amount])]))
}

interface CompletedEffect {
  readonly receipt: string
  readonly amount?: number
}

/**
 * Lists the completed effects by task id. Those that were purged or are older than a month have their receipts only in
 * the audit log, as digests and without amounts. These are recognized among `known`, or else named after the task.
 */
async function listEffects(call: Call, name: string, known: Iterable<string>): Promise<Map<string, CompletedEffect>> {
  const byDigest = new Map(Array.from(known, (receipt) => [digestOf(receipt), receipt]))
  const space = agentSpace(call)
  const effects = new Map<string, CompletedEffect>()
  for await (const lines of auditPagesAfter(call, 0, space)) {
    for (const { what, id, details } of lines) {
      if (what !== 'effect' || !id.startsWith(`${name}/`)) continue
      const { receipt, receiptDigest } = asFields(details)
      // Skein 0.9 recorded the receipt itself.
      if (typeof receipt === 'string') effects.set(id, { receipt })
      if (typeof receiptDigest === 'string')
        effects.set(id, { receipt: byDigest.get(receiptDigest) ?? `that of ${id}` })
    }
  }
  for await (const { id, receipt, result, isResultPurged } of listTasks(call, name)) {
    const { amount } = asFields(result)
    if (receipt !== undefined && isResultPurged !== true)
      effects.set(id, { receipt, ...(typeof amount === 'number' && { amount }) })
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

/**
 * How long after a purchase the customer's agent and welcome message may be missing without being reported as a
 * difference.
 */
const provisioningGraceMs = 600_000
const unknownState = 'unknown whether the agent is running: see `skein health`'

/** Compares each Stripe subscription with its agent, its welcome message, and any promised refund. */
async function compareCustomers(call: Call): Promise<CommandResult> {
  const stripe = await openStripe(call)
  const { customers: listed } = await call.client().call('customers', { space: agentSpace(call) })
  const bySubscription = new Map(listed.map((row) => [row.subscription ?? row.agent, row]))
  const emails = await listEffects(call, `${systemTaskPrefix}letter`, ['refused'])
  const promised = new Set<string>()
  for (const name of ['question', 'twice'])
    for await (const { id, decision } of listTasks(call, systemTaskPrefix + name))
      if (decision?.choice === refundSecondPayment || decision?.choice === refundManually)
        promised.add(/sub_\w+/.exec(id)?.[0] ?? '')
  const query = { status: 'all', 'expand[]': 'data.latest_invoice.charge' }
  const rows = await Array.fromAsync(
    stripe.list<Subscription>('/v1/subscriptions', query, call.stop),
    (stripeSubscription) => {
      const { id, customer, status, created, latest_invoice: invoice } = stripeSubscription
      const { agent, phase, running, provisioned = false } = bySubscription.get(id) ?? { running: false }
      bySubscription.delete(id)
      const isWelcomed = ![undefined, 'refused'].includes(emails.get(`${systemTaskPrefix}letter/${id}/hello`)?.receipt)
      const [isRefundPromised, refundedCents] = [promised.has(id), invoice?.charge?.amount_refunded ?? 0]
      const isRecent = Date.now() - 1_000 * created < provisioningGraceMs
      const differences = [
        ...(phase === 'unknown' || (running === undefined && !isRecent) ? [unknownState] : []),
        // Report a paying subscription whose agent is not running. Overdue subscriptions (`past_due`) are excluded:
        // their agents are stopped after a grace period of some days, so such an agent may correctly be either running
        // or stopped.
        ...(isSubscriptionPaying(stripeSubscription) && status !== 'past_due' && running === false && !isRecent
          ? ['paying, but no agent is running']
          : []),
        ...(!isSubscriptionPaying(stripeSubscription) && running === true
          ? ['not paying, but the agent is running']
          : []),
        ...(isSubscriptionPaying(stripeSubscription) && provisioned && !isWelcomed && !isRecent
          ? ['no welcome message was sent']
          : []),
        ...(isRefundPromised && refundedCents === 0 ? ['refund promised, but not made'] : []),
        ...(isRefundPromised && isSubscriptionPaying(stripeSubscription) ? ['refund promised, but still paying'] : []),
      ]
      return {
        subscription: id,
        customer,
        status,
        agent,
        running,
        isWelcomed,
        isRefundPromised,
        refundedCents,
        differences,
      }
    },
  )
  const unpaid = [...bySubscription.values()].filter(({ agent, running }) => agent !== undefined && running !== false)
  const none = { status: '', isWelcomed: false, isRefundPromised: false, refundedCents: 0 }
  for (const { subscription = '', customer, agent, running } of unpaid)
    rows.push({
      ...none,
      subscription,
      customer,
      agent,
      running,
      differences: [running === undefined ? unknownState : 'running, but Stripe has no subscription'],
    })
  const different = rows.filter(({ differences }) => differences.length > 0)
  const mark = (is: boolean): string => (is ? 'yes' : '')
  return {
    data: { customers: rows },
    text: {
      columns: ['customer', 'at Stripe', 'agent', 'running', 'welcomed', 'refund promised', 'difference'],
      rows: [...different, ...rows.filter(({ differences }) => differences.length === 0)].map((row) => [
        row.customer,
        row.status,
        row.agent ?? '',
        row.running === undefined ? 'unknown' : mark(row.running),
        mark(row.isWelcomed),
        mark(row.isRefundPromised),
        row.differences.join('; '),
      ]),
      none: 'Stripe has no subscriptions',
    },
    note: `${countText(rows.length - unpaid.length, 'subscription')} at Stripe, ${countText(different.length, 'difference')}`,
    ok: different.length === 0,
  }
}

const reconcile: Command = {
  name: 'reconcile',
  summary: "reconcile customers, or the receipts of an effect, with the provider's records",
  description:
    'Exits with 1 if anything differs, so it can run as a nightly job. `customers` shows for each subscription whether it is paid, whether its agent is running, whether the welcome message was sent and whether a refund was promised. Receipts are compared to the cent. `stripe` fetches the refunds from Stripe, with the key in the section `agents`. A CSV file must have the columns id and amount.',
  args: [{ name: 'customers|TASK' }],
  options: {
    with: { placeholder: 'stripe|FILE.csv', help: "The provider's records." },
    config: {
      placeholder: 'FILE',
      help: 'The configuration file with the section `agents` (SKEIN_CONFIG; skein.yaml).',
    },
    ...inSpace,
  },
  examples: [
    'skein-agents reconcile customers --with stripe',
    'skein-agents reconcile skein:pay-back --with stripe',
    'skein-agents reconcile refund --with refunds.csv --space shop',
  ],
  async run(call) {
    const [name = ''] = call.args
    const from = call.text('with')
    if (from === undefined) throw new UsageError('--with stripe|FILE.csv is required')
    if (name === 'customers') {
      if (from !== 'stripe') throw new UsageError('customers can only be reconciled --with stripe')
      return compareCustomers(call)
    }
    const theirs = await loadStatement(call, from)
    const effects = await listEffects(call, name, theirs.keys())
    const ours = new Map(Array.from(effects.values(), ({ receipt, amount }) => [receipt, amount]))
    const differences = [...new Set([...theirs.keys(), ...ours.keys()])].flatMap((receipt) => {
      const [cents, recordedCents] = [theirs.get(receipt), ours.get(receipt)]
      if (cents === undefined) return [{ receipt, message: 'recorded in Skein, but not at the provider' }]
      if (!ours.has(receipt)) return [{ receipt, message: `${cents} cents at the provider, but not recorded in Skein` }]
      if (recordedCents === undefined || recordedCents === cents) return []
      return [{ receipt, message: `${cents} cents at the provider, but ${recordedCents} in Skein` }]
    })
    return {
      data: { receipts: ours.size, differences },
      text: {
        columns: ['receipt', 'difference'],
        rows: differences.map(({ receipt, message }) => [receipt, message]),
        none: '',
      },
      note: `${countText(theirs.size, 'receipt')} at the provider, ${countText(differences.length, 'difference')}`,
      ok: differences.length === 0,
    }
  },
}

export const customerCommands: readonly Command[] = [customers, reconcile]
