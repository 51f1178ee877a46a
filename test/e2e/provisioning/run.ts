/**
 * npm run test:suite -- provisioning: runs the shop from the guide on two nodes, each with a controller, and delivers
 * every event to both at once. The scenarios cover purchases, duplicate purchases, crashes, a power failure with 50
 * agents on a host, disputes, forged tasks, lost events and cancellations. Afterwards the process table, the emails and
 * Stripe's ledger must agree. It exits with 1 if anything is missing or was done twice.
 */
import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { mkdirSync, readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { json } from 'node:stream/consumers'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { parse } from 'yaml'
import { newJoinToken } from '../../../src/node/security/join-token.ts'
import { prng } from '../../../src/base/prng.ts'
import { fakeStripe, type FakeSubscription } from '../../../packages/agents/fakes/index.ts'
import { agentsDaemon, skein, skeinAgents, type Daemon, type CliResult } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { portOf } from '../../../packages/testing/cluster/network.ts'
import { Proxies } from '../../../packages/testing/cluster/proxies.ts'

const help = `npm run test:suite -- provisioning [options]

  --short          only purchases, duplicate purchases, a power failure, disputes and forged tasks
  --agents N       the number of agents on the host that loses power (50; 12 with --short)
  --scenarios A,B  only these, such as 'partition,cancellation'
  --outage N       for how many seconds the payment provider is down (30)
  --help
`
const { values } = parseArgs({
  options: {
    short: { type: 'boolean', default: false },
    agents: { type: 'string' },
    scenarios: { type: 'string' },
    outage: { type: 'string', default: '30' },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  process.stdout.write(help)
  process.exit()
}

const root = join(import.meta.dirname, '../../..')
const folder = await mkdtemp(join(tmpdir(), 'skein-provisioning-'))
const log = (line: string): void => void process.stdout.write(`${line}\n`)

// ---- The providers.

const stripe = await fakeStripe()
interface Mail {
  readonly to: string
  readonly subject: string
  readonly text: string
}
/** By idempotency key, as at Resend. */
const emails = new Map<string, Mail>()
let mailCalls = 0
async function take(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const email = (await json(request)) as Mail
  const key = String(request.headers['idempotency-key'])
  mailCalls++
  if (!emails.has(key)) emails.set(key, email)
  response.end(JSON.stringify({ id: `mail_${[...emails.keys()].indexOf(key)}` }))
}
const mailbox = createServer((request, response) => void take(request, response)).listen(0, '127.0.0.1')
await once(mailbox, 'listening')
const emailsTo = (name: string): readonly Mail[] =>
  [...emails.values()].filter(({ to }) => to === `${name}@shop.example`)

// ---- Two hosts, configured from the guide.

const guide = readFileSync(join(root, 'docs/agents/subscriptions.md'), 'utf8')
const files = Object.fromEntries(
  [...guide.matchAll(/^`([\w.]+)`:\n\n```\w+\n([\s\S]*?)^```$/gm)].map(([, name = '', text = '']) => [name, text]),
)
const local = (text = ''): string => text.replaceAll('http://127.0.0.1:4242', stripe.url)
const secret = 'whsec_1'
const hosts = await Promise.all(
  ['a', 'b'].map(async (name) => {
    const cwd = join(folder, name)
    const installed = join(cwd, 'node_modules/skein')
    mkdirSync(dirname(installed), { recursive: true })
    symlinkSync(root, installed)
    const port = await freePort()
    const { agents } = parse(local(files['skein.yaml'])) as { agents: { adapters: { stripe: object } } }
    const resend = { key: { env: 'RESEND_KEY' }, url: `http://127.0.0.1:${(mailbox.address() as AddressInfo).port}` }
    const adapters = {
      stripe: {
        ...agents.adapters.stripe,
        refundKey: { env: 'PAY_BACK_KEY' },
        webhook: { secret: { env: 'WEBHOOK' }, port },
      },
      mail: { resend, from: 'Acme <agents@acme.example>' },
    }
    const { customAdapters: _printed, ...kept } = agents as { customAdapters?: string }
    writeFileSync(join(cwd, 'skein.yaml'), JSON.stringify({ agents: { ...kept, host: name, adapters } }))
    // The customer who cancels must have time to resubscribe before the data is deleted, even on a busy host.
    const plan = local(files['pro.yaml']).replace('hire:', 'hire:\n  keepData: 60s')
    writeFileSync(join(cwd, 'pro.yaml'), plan)
    writeFileSync(join(cwd, 'brief.yaml'), plan.replace('keepData: 60s', 'keepData: 1s'))
    writeFileSync(
      join(cwd, 'team.yaml'),
      plan.replace('plan: pro', 'plan: team').replace('price: price_pro', 'price: price_team'),
    )
    const onOneHost = plan.replace('plan: pro', 'plan: mini').replace('price: price_pro', 'price: price_mini')
    writeFileSync(join(cwd, 'mini.yaml'), onOneHost.replace('runtime: { ', 'runtime: { host: a, '))
    return { name, cwd, port, listen: `127.0.0.1:${await freePort()}`, node: undefined as Daemon | undefined }
  }),
)
type Host = (typeof hosts)[number]
const [a, b] = hosts as [Host, Host]

const random = prng(1)
/** The nodes connect only through these proxies, so that they can be partitioned. Each is dialled by the other node. */
const proxies = new Proxies(() => random.uint32() / 2 ** 32)
const advertised: string[] = []
for (const [node, { listen }] of hosts.entries()) {
  advertised.push(`ws://127.0.0.1:${await proxies.listen(1 - node, node)}`)
  proxies.forward(node, portOf(listen))
}

const joinToken = newJoinToken()

async function start(host: Host): Promise<void> {
  const [own = '', other = ''] = host === a ? advertised : advertised.toReversed()
  const environment = {
    STRIPE_KEY: 'rk_test_1',
    PAY_BACK_KEY: 'sk_test_1',
    WEBHOOK: secret,
    RESEND_KEY: 're_1',
    SKEIN_JOIN_TOKEN: joinToken,
  }
  const words = ['--dir', 'data', '--listen', host.listen, '--advertise', own, '--join', other]
  host.node = await agentsDaemon(words, { cwd: host.cwd, environment })
}

function kill(pid: number): void {
  // An empty list of children or an empty pid file reads as 0, which would kill this process group.
  if (!(pid > 0)) return
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // It has already exited.
  }
}

/** The processes of agents that run on a host. */
function agentPids(host: Host): readonly number[] {
  const data = join(host.cwd, 'data/agents')
  const pids = readdirSync(data).filter((name) => name.endsWith('.pid'))
  return pids.map((name) => Number(readFileSync(join(data, name), 'utf8').split(/\s/)[0])).filter(isAlive)
}

/** The running agents with their pids, from the process table. An agent with two processes is listed twice. */
function processes(): readonly (readonly [agent: string, pid: number])[] {
  return readdirSync('/proc').flatMap((pid): (readonly [string, number])[] => {
    try {
      const [, script = ''] = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
      if (!script.endsWith('agent-cloud/agent.mjs')) return []
      const agent = /(?:^|\0)SKEIN_AGENT=([^\0]*)/.exec(readFileSync(`/proc/${pid}/environ`, 'utf8'))?.[1]
      return agent === undefined ? [] : [[agent, Number(pid)]]
    } catch {
      // Not a process, or it has exited.
      return []
    }
  })
}

const running = (): readonly string[] => processes().map(([agent]) => agent)

function isAlive(pid: number): boolean {
  try {
    return process.kill(pid, 0)
  } catch {
    return false
  }
}

/** Kills the node, the controller and the agents, as a power failure would. */
async function die(host: Host): Promise<void> {
  const pid = host.node?.child.pid ?? 0
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').map(Number)
  for (const target of [pid, ...children, ...agentPids(host)]) kill(target)
  await host.node?.ended
}

/** Runs a command of `skein-agents` on this host. */
function at({ cwd, node }: Host, ...words: readonly string[]): Promise<CliResult> {
  return skeinAgents(words, { cwd, environment: { SKEIN_NODE: node?.ready.http ?? '', STRIPE_KEY: 'rk_test_1' } })
}

const ask = async (path: string): Promise<Readonly<Record<string, unknown>>> =>
  (await (await fetch(`${a.node?.ready.http}${path}`)).json()) as Readonly<Record<string, unknown>>
const customers = async (): Promise<readonly Readonly<Record<string, unknown>>[]> =>
  (await ask('/v1/customers/cloud'))['customers'] as readonly Readonly<Record<string, unknown>>[]
const escalations = async (): Promise<readonly string[]> => {
  const { tasks } = (await ask('/v1/tasks/cloud?state=escalated')) as {
    readonly tasks: readonly { readonly id: string }[]
  }
  return tasks.map(({ id }) => id)
}

async function until(what: string, test: () => unknown, withinMs: number = 90_000): Promise<string> {
  const from = performance.now()
  while (
    !(await Promise.resolve()
      .then(test)
      .catch(() => false))
  ) {
    if (performance.now() - from > withinMs) throw new Error(`timed out waiting for ${what}`)
    await sleep(100)
  }
  return `${((performance.now() - from) / 1_000).toFixed(1)} s`
}

// ---- What customers and the provider do.

const delivered = new Set<string>()
let isDelivering = true
/** Delivers each event to both hosts concurrently, until both have accepted it. */
async function deliver(again = false): Promise<void> {
  for (const event of stripe.state.events) {
    const body = JSON.stringify(event)
    await Promise.all(
      hosts.map(async ({ name, port }) => {
        if (delivered.has(event.id + name) && !again) return
        const at = Math.floor(Date.now() / 1_000)
        const signature = createHmac('sha256', secret).update(`${at}.${body}`).digest('hex')
        const headers = { 'stripe-signature': `t=${at},v1=${signature}` }
        const answer = await fetch(`http://127.0.0.1:${port}/stripe`, { method: 'POST', headers, body }).catch(
          () => undefined,
        )
        if (answer?.ok === true) delivered.add(event.id + name)
      }),
    )
  }
}
async function deliverForever(): Promise<void> {
  for (;;) {
    if (isDelivering) await deliver()
    await sleep(200)
  }
}

async function pay(name: string, link = `${stripe.url}/buy/price_pro`): Promise<FakeSubscription> {
  const body = new URLSearchParams({ email: `${name}@shop.example`, name })
  const { id } = (await (await fetch(link, { method: 'POST', body })).json()) as { readonly id: string }
  return stripe.state.subscriptions.find((subscription) => subscription.id === id) as FakeSubscription
}
const agentOf = ({ id }: FakeSubscription): string => `a-${id.slice(-10)}`
/** Counts the processes of one customer's agent. Other agents may still be restarting after an earlier scenario. */
const processCountOf = (subscription: FakeSubscription): number =>
  running().filter((agent) => agent === agentOf(subscription)).length
const answer = (question: string, text: string): Promise<CliResult> =>
  skein(['tasks', 'decide', 'cloud', question, text], { environment: { SKEIN_NODE: a.node?.ready.http ?? '' } })
async function escalationAbout(id: string): Promise<string> {
  const find = async (): Promise<string | undefined> => (await escalations()).find((task) => task.includes(id))
  await until(`the escalation about ${id}`, find)
  return (await find()) ?? ''
}
/** The charges whose refund an operator has approved. */
const owed: string[] = []
const welcomed = (name: string): Promise<string> =>
  until(`the welcome message of ${name}`, () => emailsTo(name).length === 1)

const scenarios: Readonly<Record<string, () => Promise<void>>> = {
  async purchase() {
    await pay('ada')
    log(`a customer pays: welcomed after ${await welcomed('ada')}: "${emailsTo('ada')[0]?.text.split('\n')[0]}"`)
    await deliver(true)
    await sleep(2_000)
    log(`all events redelivered to both nodes: ${emails.size} email, ${(await customers()).length} customer`)
  },
  async 'duplicate purchase'() {
    for (const name of ['ben', 'bea']) {
      const [first, last] = [await pay(name), await pay(name)]
      // Purchases in the same second are ordered by id.
      const isLast = `${first.created} ${first.id}` < `${last.created} ${last.id}`
      const second = isLast ? last : first
      await welcomed(name)
      const question = await escalationAbout(second.id)
      // One customer cancels before the seller decides.
      if (name === 'bea') second.status = 'canceled'
      await answer(question, 'pay back the second')
      owed.push(second.latest_invoice?.charge.id ?? '')
      const after = await until('the refund', () => stripe.state.refunds.some(({ charge }) => charge === owed.at(-1)))
      log(`${name} buys twice: one escalation, and the duplicate is refunded ${after} after the decision`)
    }
  },
  async 'power failure'() {
    const names = Array.from({ length: Number(values.agents ?? (values.short ? 12 : 50)) }, (_, n) => `kim-${n}`)
    Object.assign(stripe.state.prices, { price_mini: 900 })
    await at(a, 'apply', 'mini.yaml')
    const paid = await Promise.all(names.map((name) => pay(name, `${stripe.url}/buy/price_mini`)))
    const welcomedAfter = await until(
      'the welcome messages',
      () => names.every((name) => emailsTo(name).length === 1),
      600_000,
    )
    const isRunning = (): boolean => {
      const all = new Set(running())
      return paid.every((subscription) => all.has(agentOf(subscription)))
    }
    await die(a)
    await start(a)
    const back = await until('the agents to restart', isRunning, 300_000)
    log(
      `${names.length} customers on one host are welcomed within ${welcomedAfter}. It loses power, and all agents run ${back} after it returns`,
    )
  },
  async disputes() {
    const [old, other] = [await pay('lea'), await pay('leo')]
    for (const name of ['lea', 'leo']) await welcomed(name)
    const [disputed, refunded] = [old.latest_invoice?.charge, other.latest_invoice?.charge]
    for (const subscription of [old, other]) subscription.current_period_end = 1
    await until(
      'the next period',
      () => old.latest_invoice?.charge !== disputed && other.latest_invoice?.charge !== refunded,
    )
    Object.assign(disputed ?? {}, { disputed: true })
    Object.assign(refunded ?? {}, { amount_refunded: 4900 })
    await answer(await escalationAbout(disputed?.id ?? ''), 'go on')
    const isListed = async (): Promise<boolean> =>
      (await customers()).some(
        (row) => row['subscription'] === other.id && String(row['summary']).startsWith('refunded'),
      )
    log(
      `last month's payment is disputed, and another refunded: the dispute is escalated, and the refund is listed after ${await until('the refund', isListed)}`,
    )
  },
  async 'forged tasks'() {
    const [victim, mallory] = [await pay('mia'), await pay('mallory')]
    for (const name of ['mia', 'mallory']) await welcomed(name)
    const charge = victim.latest_invoice?.charge.id
    const agent = agentOf(victim)
    const tasks = {
      [`skein:pay-back/${charge}`]: { id: victim.id, charge },
      [`skein:letter/${mallory.id}/data`]: { id: mallory.id, about: 'data', agent },
      [`skein:leave/${victim.id}`]: { id: victim.id, agent },
    }
    const statuses = Object.entries(tasks).map(async ([task, input]) => {
      const body = JSON.stringify({ task, input, effect: {} })
      const headers = { 'content-type': 'application/json', 'skein-agent': agentOf(mallory) }
      return (await fetch(`${a.node?.ready.http}/v1/tasks/cloud`, { method: 'POST', headers, body })).status
    })
    const answers = await Promise.all(statuses)
    await sleep(15_000)
    const all = running()
    const harm = [
      ...(stripe.state.refunds.some((refund) => refund.charge === charge) ? ['a refund'] : []),
      ...(emailsTo('mallory').length > 1 ? ['the data of another customer'] : []),
      ...(all.includes(agent) && emailsTo('mia').length === 1 ? [] : ['the shutdown of a paid agent']),
    ]
    if (harm.length > 0) found.push(`forged tasks cause ${harm.join(', ')}`)
    log(`an agent forges controller tasks (${answers.join(', ')}): they cause ${harm.join(', ') || 'nothing'}`)
  },
  async crash() {
    const steps = ['payment', 'agent record', 'welcome message']
    for (const step of steps) {
      const name = `cleo-${step.replace(' ', '-')}`
      const { id } = await pay(name)
      if (step === 'agent record')
        await until('the record', async () =>
          (await customers()).some((row) => row['subscription'] === id && row['agent']),
        )
      if (step === 'welcome message') await until('the email', () => emailsTo(name).length === 1)
      await die(a)
      await sleep(1_000)
      await start(a)
      const after = await welcomed(name)
      await sleep(1_000)
      log(
        `host a crashes with its agents after the ${step}: ${emailsTo(name).length} welcome message, ${after} after it returns`,
      )
    }
  },
  async 'lost webhook'() {
    isDelivering = false
    await pay('dan')
    log(`no webhook arrives: welcomed after ${await welcomed('dan')}, by polling`)
    isDelivering = true
  },
  async 'lost events'() {
    isDelivering = false
    await pay('fay')
    // Age the events out of the polling window.
    for (const event of stripe.state.events) Object.assign(event, { created: 1 })
    await die(b)
    await start(b)
    log(`no event at all: welcomed after ${await welcomed('fay')}, by the full scan at controller startup`)
    isDelivering = true
  },
  async partition() {
    proxies.set(0, 1, { partition: 'blackhole' })
    proxies.set(1, 0, { partition: 'blackhole' })
    const subscription = await pay('hal')
    await welcomed('hal')
    await sleep(25_000)
    const during = processCountOf(subscription)
    proxies.clear()
    const converged = await until('a single process', () => processCountOf(subscription) === 1)
    await sleep(10_000)
    log(
      `both nodes get the event during a partition: ${during} processes, and one ${converged} after it heals; ${emailsTo('hal').length} welcome message, ${(await escalations()).length} escalations`,
    )
  },
  async outage() {
    stripe.fail('server-error', { times: 1e9, on: 'reads' })
    await pay('ian')
    await sleep(1_000 * Number(values.outage))
    stripe.clearFaults()
    log(
      `Stripe returns 500 for ${values.outage} s: welcomed ${await welcomed('ian')} afterwards, ${(await escalations()).length} escalations`,
    )
  },
  async 'plan change'() {
    await at(a, 'apply', 'team.yaml')
    const subscription = await pay('eve')
    await welcomed('eve')
    Object.assign(subscription.items.data[0]?.price ?? {}, { id: 'price_team', unit_amount: 19_900 })
    const agent = `a-${subscription.id.slice(-10)}`
    const planOf = async (): Promise<unknown> =>
      ((await ask(`/v1/agents/cloud/${agent}`))['record'] as { plan: string }).plan
    log(
      `the customer chooses another plan: the agent has it after ${await until('the plan', async () => (await planOf()) === 'team')}`,
    )
  },
  async cancellation() {
    const subscription = await pay('gus')
    await welcomed('gus')
    subscription.status = 'canceled'
    await until('the farewell email', () => emailsTo('gus').length === 2)
    await until('the end', () => processCountOf(subscription) === 0)
    const [back] = /http\S+/.exec(emailsTo('gus')[1]?.text ?? '') ?? []
    const again = await pay('gus', back)
    await until('the welcome', () => emailsTo('gus').length === 3)
    log(`the customer cancels, and resubscribes through the link in the farewell email: "${emailsTo('gus')[2]?.text}"`)
    const offboarding = `/v1/tasks/cloud/${encodeURIComponent(`skein:leave/${subscription.id}/${agentOf(subscription)}`)}`
    await until('the retention period to pass', async () => (await ask(offboarding))['result'] === 'resubscribed')
    await at(a, 'apply', 'brief.yaml')
    again.status = 'canceled'
    await until('the data', () => emailsTo('gus').length === 5)
    const agent = `a-${subscription.id.slice(-10)}`
    const after = await until(
      'the end',
      async () => (await fetch(`${a.node?.ready.http}/v1/agents/cloud/${agent}`)).status === 404,
    )
    log(`the customer cancels permanently: "${emailsTo('gus').at(-1)?.subject}", and ${after} later nothing is left`)
  },
}

/** Compares the agents that the ledger calls for with the process table. */
async function processMismatches(): Promise<readonly string[]> {
  const agents = new Map((await customers()).map((row) => [row['subscription'], String(row['agent'])]))
  const paid = stripe.state.subscriptions
    .filter(({ status }) => status === 'active')
    .map(({ id }) => agents.get(id) ?? id)
  const names = new Set(stripe.state.subscriptions.map(agentOf))
  const all = running().filter((agent) => names.has(agent))
  return [
    ...paid.filter((agent) => !all.includes(agent)).map((agent) => `${agent} is paid for, but not running`),
    ...all.filter((agent) => !paid.includes(agent)).map((agent) => `${agent} is running, but not paid for`),
    ...all.filter((agent, index) => all.indexOf(agent) !== index).map((agent) => `${agent} runs twice`),
  ]
}

if (values.scenarios?.split(',').some((name) => !Object.hasOwn(scenarios, name)) === true) {
  console.error(`--scenarios must list some of ${Object.keys(scenarios).join(',')}, not ${values.scenarios}`)
  await rm(folder, { recursive: true })
  process.exit(2)
}

const found: string[] = []
let violations: readonly string[] = ['it did not finish']
try {
  await start(a)
  await start(b)
  void deliverForever()
  await at(a, 'apply', 'pro.yaml')
  const defaults = values.short
    ? ['purchase', 'duplicate purchase', 'power failure', 'disputes', 'forged tasks']
    : Object.keys(scenarios)
  const selected = values.scenarios?.split(',') ?? defaults
  for (const [name, run] of Object.entries(scenarios)) if (selected.includes(name)) await run()

  log(`\n${(await at(a, 'customers')).out}`)
  const reconciled = await at(a, 'reconcile', 'skein:pay-back', '--with', 'stripe')
  log(`reconcile skein:pay-back: ${reconciled.err.trim()}`)
  let wrong: readonly string[] = []
  await until('the expected processes', async () => (wrong = await processMismatches()).length === 0).catch(
    () => undefined,
  )
  const compared = await at(a, 'reconcile', 'customers', '--with', 'stripe')
  log(`reconcile customers: ${compared.err.trim()}`)
  const { subscriptions, charges, refunds } = stripe.state
  const bought = stripe.requests.filter((request) => request.startsWith('POST /buy/')).length
  const cents = charges.reduce((sum, { amount }) => sum + amount, 0)
  const back = refunds.reduce((sum, { amount }) => sum + amount, 0)
  // A retried call has the same idempotency key.
  const writes = [...new Set(stripe.requests.filter((request) => !/^GET |^POST \/buy\//.test(request)))]
  log(
    `${bought} purchases, ${subscriptions.length} subscriptions, ${cents / 100} € charged, ${refunds.length} refunds of ${back / 100} €`,
  )
  log(`${emails.size} emails in ${mailCalls} calls; ${agentPids(a).length + agentPids(b).length} agents running`)
  log(`writes at Stripe, all approved by an operator: ${writes.join(', ') || 'none'}`)
  const byContent = Map.groupBy(emails.values(), ({ to, text }) => `${to} ${text}`)
  violations = [
    ...[...byContent].filter(([, all]) => all.length > 1).map(([email]) => `sent twice: ${email}`),
    ...(subscriptions.length === bought ? [] : ['a subscription was created without a purchase']),
    ...(refunds.map(({ charge }) => charge).join() === owed.join()
      ? []
      : ['the refunds do not match the duplicate purchases']),
    ...found,
    ...wrong,
    ...((await escalations()).length === 0 ? [] : [`open escalations: ${(await escalations()).join(', ')}`]),
    ...(reconciled.code === 0 ? [] : ['the refunds do not agree']),
    ...(compared.code === 0 ? [] : [`the customers do not agree:\n${compared.out}`]),
  ]
} catch (error) {
  log(`${(error as Error).stack}\n${hosts.map(({ node }) => node?.log().slice(-3_000)).join('\n')}`)
} finally {
  for (const host of hosts) if (host.node !== undefined) await die(host).catch(() => undefined)
}
for (const violation of violations) log(violation)
log(`${violations.length} violations`)
// Processes that were just killed may still be finishing a write.
if (violations.length === 0) await rm(folder, { recursive: true, force: true, maxRetries: 10 })
process.exit(violations.length === 0 ? 0 : 1)
