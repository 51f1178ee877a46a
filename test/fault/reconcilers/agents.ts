/**
 * npm run test:suite -- agents: paid agents from manifests, on two hosts with real nodes, controllers and processes,
 * and fake providers. All of them are killed, partitioned and suspended at random, providers return wrong responses,
 * and the manifests change. Meanwhile customers subscribe, change their plans, stop paying and pay again, and their agents
 * get manifests too. Afterwards an operator approves every repair that needs approval, and then each agent must match its
 * manifest and its subscription, and payments must be processed. Nothing may exist twice, no untagged resource may have
 * been touched, and nothing else may be escalated.
 * The checker does not ask a node or a controller about agents: it reads the host's processes and the state of the
 * providers, and spends the tokens that each customer has paid for.
 */
import { spawn } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import type { Fault } from '../../../packages/agents/fakes/fake-server.ts'
import { newJoinToken } from '../../../src/node/security/join-token.ts'
import { prng } from '../../../src/base/prng.ts'
import { fakeModels, fakeStripe, fakeTelegram, type FakeSubscription } from '../../../packages/agents/fakes/index.ts'
import type { TaskView } from '../../../src/tasks/task-view.ts'
import { Daemon } from '../../cluster/daemon.ts'
import { healthyTimeoutMs, httpRequest } from '../../cluster/http.ts'
import { freePort } from '../../cluster/ports.ts'
import { Proxies } from '../../../packages/testing/cluster/proxies.ts'

const { values } = parseArgs({
  options: {
    count: { type: 'string', default: '100' },
    minutes: { type: 'string', default: '10' },
    seed: { type: 'string' },
    help: { type: 'boolean', short: 'h' },
  },
})
if (values.help === true) {
  process.stdout.write('npm run test:suite -- agents [--count 100] [--minutes 10] [--seed 1]\n')
  process.exit(0)
}
const [minutes, agentCount] = [Number(values.minutes), Number(values.count)]
if (!(minutes > 0 && agentCount >= 1)) {
  console.error(`--minutes and --count must be positive numbers, not ${values.minutes} and ${values.count}`)
  process.exit(2)
}
const seed = Number(values.seed ?? 1)
const chance = prng(seed)
const below = (count: number): number => chance.uint32() % count
const oneOf = <T>(all: readonly T[]): T => all[below(all.length)] as T

/** The attempts of killed workers are declared lost after 30 s, and failed repairs back off. */
const healMs = 240_000
/** A change of plan that a false response has hidden is found by the next scan of all subscriptions. */
const scanMs = 300_000
const main = fileURLToPath(new URL('../../../packages/agents/main.ts', import.meta.url))
const dir = mkdtempSync(join(tmpdir(), 'skein-agents-'))
const secrets = join(dir, 'secrets')
mkdirSync(secrets)
const joinToken = newJoinToken()

const ids = Array.from({ length: agentCount }, (_, at) => `a-${at}`)
/** The agents that customers hire. Skein derives each name from the id of the subscription. */
const hiredIds = Array.from({ length: Math.max(8, Math.ceil(agentCount / 5)) }, (_, at) => `a-hired${at}`)
const allIds = [...ids, ...hiredIds]
const tokenOf = (id: string): string => `${1 + allIds.indexOf(id)}:secret`
const webhookOf = (id: string): string => `https://agents.example/${id}`
/** Like Stripe's own ids, these contain no hyphen. */
const subscriptionOf = (id: string): string => `sub_${id.replace('-', '_')}`
const stripe = await fakeStripe()
const telegram = await fakeTelegram(...allIds.map(tokenOf), '9999:stranger')
const models = await fakeModels()
const providers = [stripe, telegram, models]
for (const [name, value] of [['stripe', 'sk_test'], ['key', 'sk-1'], ...allIds.map((id) => [id, tokenOf(id)])]) {
  writeFileSync(join(secrets, name as string), value as string)
}

// Endpoints 0 and 1 are the nodes, and the rest are providers. Nodes dial each other, and controllers dial providers.
const nodeCount = 2
const controllers = nodeCount + providers.length
const proxies = new Proxies(() => chance.uint32() / 2 ** 32)
const ports = [await freePort(), await freePort()]
const targetPorts = [...ports, ...providers.map(({ url }) => Number(new URL(url).port))]
const proxyPorts: number[] = []
for (const [place, port] of targetPorts.entries()) {
  proxyPorts.push(await proxies.listen(place < nodeCount ? 1 - place : controllers, place))
  proxies.forward(place, port)
}
const urlOf = (place: number, scheme = 'http'): string => `${scheme}://127.0.0.1:${proxyPorts[place]}`

const nodes: Daemon[] = []
const sockets = ports.map((_, at) => join(dir, `node-${at}`, 'data', 'node.sock'))
const endpoints = sockets.map((socketPath) => ({ socketPath, agent: new Agent({ keepAlive: true }) }))
process.on('exit', () => {
  // The nodes go first, or their controllers would start the programs again.
  for (const { pid = 0 } of nodes) kill(pid, 'SIGKILL')
  for (const { pid } of programs()) kill(pid, 'SIGKILL')
})

function startNode(at: number): void {
  const home = join(dir, `node-${at}`)
  const config = join(dir, `skein-${at}.yaml`)
  const systems = {
    stripe: { key: { secret: 'stripe' }, url: urlOf(2) },
    telegram: { url: urlOf(3) },
    models: { pools: { eu: ['key'] }, model: 'model-1', url: `${urlOf(4)}/v1` },
  }
  writeFileSync(
    config,
    JSON.stringify({
      agents: {
        host: `host-${at}`,
        repair: 'now',
        allow: [{ command: ['sleep', '*'] }],
        secrets,
        adapters: systems,
        escalate: [],
      },
    }),
  )
  const node = new Daemon(home, {
    program: main,
    listen: `127.0.0.1:${ports[at]}`,
    advertise: urlOf(at, 'ws'),
    join: [urlOf(1 - at, 'ws')],
    joinToken,
    args: ['--config', config, '--http', 'none'],
  })
  nodes[at] = node
  // The start is not awaited, so that faults also strike a node that is starting.
  node.start().catch(() => note('starts that did not finish'))
}

async function killNode(at: number): Promise<void> {
  await nodes[at]?.[Symbol.asyncDispose]()
}

function kill(pid: number, signal: NodeJS.Signals): void {
  if (!(pid > 0)) return
  try {
    process.kill(pid, signal)
  } catch {
    // It has already exited.
  }
}

function childrenOf(pid = 0): readonly number[] {
  try {
    return readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').filter(Boolean).map(Number)
  } catch {
    return []
  }
}

interface Program {
  readonly pid: number
  readonly agent: string
  readonly command: string
}

/** Lists the agent processes on this host from /proc. */
function programs(): readonly Program[] {
  return readdirSync('/proc').flatMap((pid): Program[] => {
    if (!/^\d+$/.test(pid)) return []
    try {
      const variables = readFileSync(`/proc/${pid}/environ`, 'utf8')
      if (!variables.includes(`SKEIN_KEEPS=${dir}`)) return []
      const [, agent = ''] = /(?:^|\0)SKEIN_AGENT=([^\0]*)/.exec(variables) ?? []
      const command = readFileSync(`/proc/${pid}/cmdline`, 'utf8').replaceAll('\0', ' ').trim()
      return agent === '' ? [] : [{ pid: Number(pid), agent, command }]
    } catch {
      return []
    }
  })
}

/** Sends a request to `node`. Without `node`, sends it to either, and to the other if that one does not respond. */
async function request(
  method: string,
  path: string,
  body?: unknown,
  node?: number,
): Promise<Readonly<Record<string, unknown>>> {
  let reason = ''
  const untilMs = Date.now() + healMs
  for (let tries = below(2); Date.now() < untilMs; tries++) {
    const endpoint = endpoints[node ?? tries % nodeCount] as (typeof endpoints)[number]
    const answer = await httpRequest(endpoint, method, path, {
      body,
      headers: { 'skein-agent': 'ann' },
      timeoutMs: healthyTimeoutMs,
    })
    if (answer.kind === 'response' && answer.status < 500) {
      if (answer.status < 400 || answer.status === 404) return answer.body
      throw new Error(`${method} ${path}: ${JSON.stringify(answer.body)}`)
    }
    reason = JSON.stringify(answer)
    await sleep(500)
  }
  throw new Error(`no node responds: ${reason}`)
}

interface File {
  readonly state: 'running' | 'stopped'
  /** The last word of its command. */
  readonly version: number
}
/** The desired state, according to the manifests. */
const files = new Map<string, File>()

async function apply(changes: ReadonlyMap<string, File>, node?: number): Promise<void> {
  const plan = { plan: 'pro', price: 'price_1', models: { pool: 'eu' } }
  const all = [...changes].map(([agent, { state, version }]) => ({
    agent,
    tenant: 'acme',
    plan: 'pro',
    state,
    billing: { customer: `cus_${agent}` },
    runtime: { command: ['sleep', `${1_000_000 + version}`] },
    channels: { telegram: { secret: agent, webhook: webhookOf(agent) } },
  }))
  await request('POST', '/v1/agents/cloud', { manifests: [plan, ...all], now: true }, node)
  for (const [agent, file] of changes) files.set(agent, file)
}

/** The plans for sale, by their prices, which are also their names. `sleep` runs for as many seconds as identify the plan. */
const offers: Readonly<Record<string, { readonly seconds: number; readonly tokens?: number }>> = {
  small: { seconds: 2_000_001, tokens: 100 },
  large: { seconds: 2_000_002, tokens: 1_000 },
  open: { seconds: 2_000_003 },
}
const prices = Object.keys(offers)

interface Customer {
  /** Stripe's own record. */
  readonly subscription: FakeSubscription
  /** The plan that the customer bought first. The manifests keep naming it. */
  readonly firstPlan: string
  /** The state in the agent's manifest, if it has one. */
  state?: File['state']
  /** The tokens spent, by month. */
  readonly spent: Map<number, number>
}
const customers = new Map<string, Customer>()

function itemOf({ subscription }: Customer): FakeSubscription['items']['data'][number] {
  return subscription.items.data[0] as ReturnType<typeof itemOf>
}

function subscribe(id: string, customer: string, price: string): FakeSubscription {
  const subscription: FakeSubscription = {
    id,
    object: 'subscription',
    created: 1,
    customer,
    status: 'active',
    cancel_at_period_end: false,
    items: {
      object: 'list',
      data: [{ id: 'si_0', price: { id: price, unit_amount: 1 }, quantity: 1 }],
      has_more: false,
    },
    metadata: {},
  }
  stripe.state.subscriptions.push(subscription)
  return subscription
}

function hire(id: string, plan: string): void {
  note('agents hired')
  const name = id.slice('a-'.length)
  stripe.state.customers.push({ id: `cus_${name}`, created: 1, email: null, name: null })
  const subscription = subscribe(`sub_${name}`, `cus_${name}`, plan)
  customers.set(id, { subscription, firstPlan: plan, spent: new Map() })
}

/** Gives a hired agent a channel, as the guide does. Some manifests repeat what the subscription was at first. */
async function applyToHired(id: string, customer: Customer, state: File['state']): Promise<void> {
  const node = hiredIds.indexOf(id) % nodeCount
  if (!('record' in (await request('GET', `/v1/agents/cloud/${id}`, undefined, node)))) return
  note('manifests for hired agents')
  const { subscription, firstPlan: plan } = customer
  const billing = { customer: subscription.customer }
  const manifest = {
    agent: id,
    tenant: subscription.customer,
    plan,
    state,
    channels: { telegram: { secret: id, webhook: webhookOf(id) } },
    ...oneOf([{}, { billing }, { billing: { ...billing, subscription: subscription.id }, seats: 1 }]),
  }
  // If both sides of a partition have hired the agent, the later one may have replaced the last applied manifest.
  await request('POST', '/v1/agents/cloud', { manifests: [manifest], overwrite: ['state'] }, node)
  customer.state = state
}

async function changeCustomer(): Promise<void> {
  const id = oneOf(hiredIds)
  const customer = customers.get(id)
  if (customer === undefined) return hire(id, oneOf(prices))
  const { subscription } = customer
  const draw = below(20)
  if (draw < 8) return applyToHired(id, customer, below(4) === 0 ? 'stopped' : 'running')
  if (subscription.status === 'canceled') return
  if (draw < 16) {
    note('plans changed')
    itemOf(customer).price.id = oneOf(prices)
    itemOf(customer).quantity = 1 + below(3)
  } else {
    subscription.status = draw === 19 ? 'canceled' : subscription.status === 'active' ? 'unpaid' : 'active'
    note(`subscriptions ${subscription.status}`)
  }
}

/** Reports whether the node lets the agent spend the tokens. Only for times without faults, when no response is lost. */
async function spend(id: string, amount: number, node: number): Promise<boolean> {
  const path = `/v1/spaces/cloud/entries/${encodeURIComponent(`tokens/${id}`)}/ops`
  try {
    await request('POST', path, { type: 'budget', op: 'spend', amount }, node)
  } catch (error) {
    if (String(error).includes('budget_exceeded')) return false
    throw error
  }
  const { spent } = customers.get(id) as Customer
  const month = new Date().getUTCMonth()
  spent.set(month, (spent.get(month) ?? 0) + amount)
  return true
}

/** Spends the tokens, and waits for as long as the nodes may need to grant and transfer them. */
async function spendSoon(id: string, amount: number): Promise<boolean> {
  const untilMs = Date.now() + healMs / 4
  while (!(await spend(id, amount, 0))) {
    if (Date.now() > untilMs) return false
    await sleep(1_000)
  }
  return true
}

/** Spends what each paying customer has left according to Stripe's price, and returns who got more or less. */
async function wrongAllowances(): Promise<readonly string[]> {
  const checks = [...customers].map(async ([id, customer]) => {
    if (customer.subscription.status !== 'active') return []
    const plan = itemOf(customer).price.id
    const { tokens } = offers[plan] ?? {}
    const left = (tokens ?? 1_000_000) - (customer.spent.get(new Date().getUTCMonth()) ?? 0)
    if (!(await spendSoon(id, left))) return [`${id} pays for plan ${plan}, and cannot spend its last ${left} tokens`]
    const hasMore = tokens !== undefined && ((await spend(id, 1, 0)) || (await spend(id, 1, 1)))
    return hasMore ? [`${id} pays for plan ${plan}, and can spend more than ${tokens} tokens`] : []
  })
  return (await Promise.all(checks)).flat()
}

async function escalations(): Promise<readonly TaskView[]> {
  const { tasks = [] } = await request('GET', '/v1/tasks/cloud?state=escalated&limit=1000')
  return tasks as readonly TaskView[]
}

const counts = new Map<string, number>()
const note = (what: string): void => void counts.set(what, (counts.get(what) ?? 0) + 1)

/** Returns the decision that approves a repeated repair or a bulk repair, or undefined for any other escalation. */
function approvalOf({ id, escalation }: TaskView): string | undefined {
  if (escalation?.reason === 'approve') return 'yes'
  if (id.startsWith('skein:crash-loop/')) return 'restart'
  return id.includes(':choice/') && escalation?.options.includes('repair') === true ? 'repair' : undefined
}

/** The escalations that none of the faults justifies, by task id. They count even if they are withdrawn later. */
const needlessEscalations = new Map<string, string>()

/** Approves repairs, as an operator would. Each approval is postponed unless `isPrompt` returns true. */
async function approveRepairs(isPrompt = (): boolean => true): Promise<void> {
  for (const task of await escalations()) {
    const choice = approvalOf(task)
    if (choice === undefined && !task.id.includes('stranger.pid')) needlessEscalations.set(task.id, task.summary)
    if (choice === undefined || !isPrompt()) continue
    note('repairs approved')
    // It may have been withdrawn.
    await request('POST', '/v1/tasks/cloud/decide', { task: task.id, choice }).catch(() => undefined)
  }
}

/** The id of the last requested sweep of each kind. */
const sweeps = new Map<string, string>()

/** Requests a sweep of each kind whose last requested sweep is done. Periodic sweeps come only every five minutes. */
async function requestSweeps(name: string): Promise<void> {
  for (const kind of ['runtime-host-0', 'runtime-host-1', 'access', 'key', 'telegram']) {
    const last = sweeps.get(kind)
    if (last !== undefined && (await request('GET', `/v1/tasks/cloud/${encodeURIComponent(last)}`))['state'] !== 'done')
      continue
    const task = `skein:${kind}:look/${name}`
    await request('POST', '/v1/tasks/cloud', { task, input: { request: name } })
    sweeps.set(kind, task)
  }
}

/**
 * Adds a seat to a few subscriptions, and returns those whose new amount no controller records in time. The time is
 * shorter than the interval between full scans, so the controllers must process Stripe's events.
 */
async function unprocessedPayments(): Promise<readonly string[]> {
  const changed = new Set([...files.keys()].slice(0, 3).map(subscriptionOf))
  const expected = stripe.state.subscriptions.flatMap(
    ({
      id,
      items: {
        data: [item],
      },
    }) => {
      if (item === undefined || !changed.has(id)) return []
      item.quantity = (item.quantity ?? 1) + 1
      return [{ id, cents: item.quantity }]
    },
  )
  for (const untilMs = Date.now() + healMs; ; await sleep(1_000)) {
    const { customers: listed = [] } = await request('GET', '/v1/customers/cloud')
    const rows = listed as readonly { readonly subscription?: string; readonly cents?: number }[]
    const missing = expected.filter(
      ({ id, cents }) => !rows.some((row) => row.subscription === id && row.cents === cents),
    )
    if (missing.length === 0 || Date.now() > untilMs)
      return missing.map(({ id }) => `the payment of ${id} was not processed`)
  }
}

/**
 * Reports whether Telegram has rejected the token of the agent's bot twice. A controller cannot tell that from a bot that
 * its owner has deleted.
 */
function seemsRevoked(id: string): boolean {
  const rejections = telegram.faultedRequests.filter(
    ([line, fault]) => line.includes(`/bot${tokenOf(id)}/`) && (fault === 'empty' || fault === 'unauthorized'),
  )
  return rejections.length >= 2
}

/** Returns the command that the agent should be running, and the webhook that it should have. */
function expectationOf(id: string): { readonly commands: readonly string[]; readonly webhook: string | undefined } {
  const customer = customers.get(id)
  if (customer !== undefined) {
    const runs = customer.subscription.status === 'active' && customer.state !== 'stopped'
    return {
      commands: runs ? [`sleep ${offers[itemOf(customer).price.id]?.seconds}`] : [],
      webhook: customer.state === undefined ? '' : webhookOf(id),
    }
  }
  const file = files.get(id)
  return {
    commands: file?.state === 'running' ? [`sleep ${1_000_000 + file.version}`] : [],
    webhook: file !== undefined ? webhookOf(id) : seemsRevoked(id) ? telegram.state.bots[tokenOf(id)]?.url : '',
  }
}

/** Returns the differences from the manifests and the subscriptions. */
function mismatches(): readonly (readonly [id: string, reason: string])[] {
  const running = Map.groupBy(programs(), ({ agent }) => agent)
  return allIds.flatMap((id) => {
    const found = {
      commands: (running.get(id) ?? []).map(({ command }) => command),
      webhook: telegram.state.bots[tokenOf(id)]?.url,
    }
    const desired = expectationOf(id)
    // An agent that was stopped before it ever ran has no webhook.
    const isRight = isDeepStrictEqual(found, desired) || isDeepStrictEqual(found, { ...desired, webhook: '' })
    return isRight && (desired.commands.length === 0 || found.webhook === desired.webhook)
      ? []
      : [[id, `expected ${JSON.stringify(desired)}, found ${JSON.stringify(found)}`] as const]
  })
}

const providerFaults: readonly Fault[] = [
  'lost-response',
  'stale-reads',
  'lost-write',
  'empty',
  'truncated',
  'rate-limited',
  'server-error',
  'unauthorized',
  'hanging',
]
const actions: readonly (() => Promise<void>)[] = [
  async () => {
    note('nodes killed')
    const at = below(nodeCount)
    await killNode(at)
    await sleep(below(3_000))
    startNode(at)
  },
  async () => {
    note('controllers killed')
    for (const pid of childrenOf(oneOf(nodes)?.pid)) kill(pid, 'SIGKILL')
  },
  async () => {
    note('processes frozen')
    const { pid = 0 } = oneOf(nodes) ?? {}
    const frozen = below(2) === 0 ? pid : (childrenOf(pid)[0] ?? pid)
    kill(frozen, 'SIGSTOP')
    await sleep(below(6_000))
    kill(frozen, 'SIGCONT')
  },
  async () => {
    note('partitions')
    proxies.set(0, 1, { partition: 'blackhole' })
    proxies.set(1, 0, { partition: 'blackhole' })
    await change()
    await changeCustomer()
    await sleep(below(8_000))
    proxies.clear()
  },
  async () => {
    note('agents killed')
    const all = programs()
    for (let times = 1 + below(3); times > 0 && all.length > 0; times--) kill(oneOf(all).pid, 'SIGKILL')
  },
  async () => {
    note('providers down')
    const place = nodeCount + below(providers.length)
    proxies.forward(place, undefined)
    await sleep(below(5_000))
    proxies.forward(place, targetPorts[place])
  },
  async () => {
    const fault = oneOf(providerFaults)
    note(`providers ${fault}`)
    oneOf(providers).fail(fault, { times: 1 + below(10) })
  },
  async () => {
    note('webhooks changed by hand')
    const bot = telegram.state.bots[tokenOf(oneOf(ids))]
    if (bot !== undefined && bot.url !== '') bot.url = 'https://elsewhere.example'
  },
  change,
  change,
  changeCustomer,
  changeCustomer,
  changeCustomer,
]

async function change(): Promise<void> {
  const id = oneOf(ids)
  // All changes to one agent go through one node. The other node may not have received the last change yet, and the
  // outcome would then be undefined.
  const node = ids.indexOf(id) % nodeCount
  const file = files.get(id)
  if (file !== undefined && below(5) === 0) {
    note('agents deleted')
    await request('DELETE', `/v1/agents/cloud/${id}`, undefined, node)
    files.delete(id)
    return
  }
  // The record of a deleted agent remains until all its resources are gone. Applying its manifest before then would
  // only revive them.
  if (file === undefined && 'record' in (await request('GET', `/v1/agents/cloud/${id}`, undefined, node))) return
  note('manifests changed')
  const state = below(4) === 0 ? 'stopped' : 'running'
  await apply(new Map([[id, { state, version: (file?.version ?? 0) + below(2) }]]), node)
}

process.stdout.write(`seed ${seed}, ${agentCount} agents, ${minutes} min, in ${dir}\n`)
// These resources are untagged. One has the name that Skein would give to a process.
const folder = join(dir, 'node-0', 'agents')
mkdirSync(folder, { recursive: true })
const foreignProcess = spawn('sleep', ['999999'])
writeFileSync(join(folder, 'stranger.pid'), `${foreignProcess.pid}`)
Object.assign(telegram.state.bots['9999:stranger'] as object, { url: 'https://stranger.example' })
// Subscriptions belong to the customers, so those of agents must not be touched either.
for (const id of ['stranger', ...ids]) subscribe(subscriptionOf(id), `cus_${id}`, 'price_1')
const foreignState = (): unknown => [
  foreignProcess.exitCode ?? foreignProcess.signalCode,
  telegram.state.bots['9999:stranger'],
  stripe.requests.filter((line) => !line.startsWith('GET ')),
]
const foreignResources = structuredClone(foreignState())

for (const at of ports.keys()) startNode(at)
await apply(new Map(ids.map((id) => [id, { state: 'running', version: 0 }])))
const plans = Object.entries(offers).map(([plan, { seconds, tokens }]) => ({
  plan,
  price: plan,
  runtime: { command: ['sleep', `${seconds}`] },
  hire: { greet: 'Say hello.' },
  ...(tokens !== undefined && { models: { tokens: { amount: tokens, every: 'month' } } }),
}))
await request('POST', '/v1/agents/cloud', { manifests: plans })

async function converge(what: string): Promise<void> {
  const begunMs = Date.now()
  for (let left = mismatches(); left.length > 0; left = mismatches()) {
    if (Date.now() - begunMs > healMs) throw new Error(`${what}, these agents differ: ${left.slice(0, 3).join('; ')}`)
    await approveRepairs()
    await sleep(1_000)
  }
  process.stdout.write(`  ${what}, all agents match within ${Math.round((Date.now() - begunMs) / 1_000)} s\n`)
}

// Before the faults, six customers spend some tokens, get a manifest, and then make each possible change of plan.
const moves = prices.flatMap((from) => prices.flatMap((to) => (from === to ? [] : [{ from, to }])))
for (const [at, { from }] of moves.entries()) hire(hiredIds[at] as string, from)
await converge('after the start')
for (const [id, customer] of customers) {
  if (!(await spendSoon(id, 40))) throw new Error(`${id} cannot spend its first tokens`)
  await applyToHired(id, customer, 'running')
}
for (const [at, customer] of [...customers.values()].entries()) itemOf(customer).price.id = moves[at]?.to ?? ''
await converge('after the changes of plan')
const violations = [...(await unprocessedPayments())]

const endMs = Date.now() + minutes * 60_000
while (Date.now() < endMs) {
  await oneOf(actions)()
  await sleep(below(1_500))
  if (below(6) === 0) await approveRepairs(() => below(2) === 0)
}

proxies.clear()
for (const item of providers) item.clearFaults()
const healedMs = Date.now()
let left = mismatches()
for (let round = 0; left.length > 0 && Date.now() - healedMs < healMs + scanMs; round++) {
  await approveRepairs()
  if (round % 10 === 0) await requestSweeps(`heal-${round}`)
  await sleep(1_000)
  left = mismatches()
}
process.stdout.write(
  `  ${left.length} agents differ from their manifests ${Math.round((Date.now() - healedMs) / 1_000)} s after the last fault\n`,
)

violations.push(...left.map((item) => item.join(': ')), ...(await unprocessedPayments()), ...(await wrongAllowances()))
for (const id of allIds) {
  const running = programs().filter(({ agent }) => agent === id).length
  if (running > 1) violations.push(`${id} exists twice`)
}
if (!isDeepStrictEqual(foreignState(), foreignResources)) violations.push('a foreign resource was touched')
await approveRepairs()
for (const [id, summary] of needlessEscalations) violations.push(`${id} was escalated: ${summary}`)
foreignProcess.kill()
await Promise.all([...ports.keys()].map(killNode))
for (const [what, count] of counts) process.stdout.write(`  ${what}: ${count}\n`)
if (violations.length === 0) rmSync(dir, { recursive: true, force: true })
else process.stdout.write(`${violations.join('\n')}\nseed ${seed}; the data is in ${dir}\n`)
process.stdout.write(`${violations.length} violations\n`)
process.exit(violations.length === 0 ? 0 : 1)
