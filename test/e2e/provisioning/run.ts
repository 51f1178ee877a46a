/**
 * npm run test:suite -- provisioning: a shop with the files of the guide, on two nodes with a keeper each. Every event goes to both at once. It plays purchases, double payments,
 * deaths, a power cut with 50 agents on a host, disputes, hostile tasks, lost events and goodbyes. The process table, the letters and the ledger of Stripe
 * then have to agree. It exits with 1 if anything is missing, or was made twice.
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
import { prng } from '../../../src/base/prng.ts'
import { fakeStripe, type FakeSubscription } from '../../../packages/testing/index.ts'
import { daemon, skein, type Daemon, type Said } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { Proxies, clear, type Rule } from '../../cluster/proxy.ts'
import { browserPath, whyNoBrowser } from '../console/browser.ts'
import { openProxy, talkAtOnce, talkInBrowser } from './chat.ts'

const help = `npm run test:suite -- provisioning [options]

  --short      only a purchase, a chat, double payments, a power cut, disputes and hostile tasks
  --agents N   on the host whose power fails (50; 12 with --short)
  --scenes A,B only these, such as 'cut,goodbye'
  --chats N    so many customers talk to their agents at once (200)
  --outage N   for how many seconds the payment provider is away (30)
  --help
`
const { values } = parseArgs({
  options: {
    short: { type: 'boolean', default: false },
    agents: { type: 'string' },
    scenes: { type: 'string' },
    outage: { type: 'string', default: '30' },
    chats: { type: 'string', default: '200' },
    help: { type: 'boolean', default: false },
  },
})
if (values.help) {
  process.stdout.write(help)
  process.exit()
}

const root = join(import.meta.dirname, '../../..')
const folder = await mkdtemp(join(tmpdir(), 'skein-hire-'))
const say = (line: string): void => void process.stdout.write(`${line}\n`)

// ---- The providers.

const stripe = await fakeStripe()
interface Mail {
  readonly to: string
  readonly subject: string
  readonly text: string
}
/** By idempotency key, as at Resend. */
const letters = new Map<string, Mail>()
let mailCalls = 0
async function take(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const letter = (await json(request)) as Mail
  const key = String(request.headers['idempotency-key'])
  mailCalls++
  if (!letters.has(key)) letters.set(key, letter)
  response.end(JSON.stringify({ id: `mail_${[...letters.keys()].indexOf(key)}` }))
}
const mailbox = createServer((request, response) => void take(request, response)).listen(0, '127.0.0.1')
await once(mailbox, 'listening')
const lettersTo = (name: string): readonly Mail[] =>
  [...letters.values()].filter(({ to }) => to === `${name}@shop.example`)

// ---- Two hosts, with the files of the guide.

const guide = readFileSync(join(root, 'docs/guide/sell-agents.md'), 'utf8')
const files = Object.fromEntries(
  [...guide.matchAll(/^`([\w.]+)`:\n\n```\w+\n([\s\S]*?)^```$/gm)].map(([, name = '', text = '']) => [name, text]),
)
const proxy = await openProxy()
const local = (text = ''): string =>
  text.replaceAll('http://127.0.0.1:4242', stripe.url).replaceAll('http://127.0.0.1:7480', proxy.url)
/** It takes a megabyte, has no child, and does nothing: the test answers in its place. */
const lightProgram = join(folder, 'agent-cloud/agent.mjs')
mkdirSync(dirname(lightProgram))
writeFileSync(lightProgram, `[ -p "$0.wait" ] || mkfifo "$0.wait"; read x < "$0.wait"`)
const secret = 'whsec_1'
const hosts = await Promise.all(
  ['a', 'b'].map(async (name) => {
    const cwd = join(folder, name)
    mkdirSync(join(cwd, 'node_modules'), { recursive: true })
    symlinkSync(root, join(cwd, 'node_modules/skein'))
    const port = await freePort()
    const { agents } = parse(local(files['skein.yaml'])) as { agents: { systems: { stripe: object } } }
    const resend = { key: { env: 'RESEND_KEY' }, url: `http://127.0.0.1:${(mailbox.address() as AddressInfo).port}` }
    const systems = {
      stripe: {
        ...agents.systems.stripe,
        payBack: { env: 'PAY_BACK_KEY' },
        webhook: { secret: { env: 'WEBHOOK' }, port },
      },
      mail: { resend, from: 'Acme <agents@acme.example>' },
    }
    const { customSystems: _printed, ...kept } = agents as { customSystems?: string }
    writeFileSync(join(cwd, 'skein.yaml'), JSON.stringify({ agents: { ...kept, host: name, systems } }))
    const plan = local(files['pro.yaml']).replace('hire:', 'hire:\n  keepData: 12s')
    writeFileSync(join(cwd, 'pro.yaml'), plan)
    writeFileSync(
      join(cwd, 'team.yaml'),
      plan.replace('plan: pro', 'plan: team').replace('price: price_pro', 'price: price_team'),
    )
    const onOneHost = plan.replace('plan: pro', 'plan: mini').replace('price: price_pro', 'price: price_mini')
    writeFileSync(join(cwd, 'mini.yaml'), onOneHost.replace('runtime: { ', 'runtime: { host: a, '))
    const light = plan.replace('plan: pro', 'plan: light').replace('price: price_pro', 'price: price_light')
    writeFileSync(join(cwd, 'light.yaml'), light.replace(/command: .*]/, `command: [sh, ${lightProgram}]`))
    return { name, cwd, port, listen: `127.0.0.1:${await freePort()}`, node: undefined as Daemon | undefined }
  }),
)
proxy.ports = hosts.map(({ port }) => port)
type Host = (typeof hosts)[number]
const [a, b] = hosts as [Host, Host]

const chance = prng(1)
/** The nodes reach each other only through these, so that the network can be cut. Each place is dialled by the other node. */
const proxies: Proxies = new Proxies(
  (_from, to) => (portOf(proxies.place(0).advertise) === to ? 1 : 0),
  () => chance.uint32() / 2 ** 32,
)
const portOf = (address: string): number => Number(new URL(address.replace(/^(?!ws)/, 'ws://')).port)
for (const [place, { listen }] of hosts.entries()) {
  await proxies.open(place, portOf(listen))
  proxies.up(place, true)
}

async function start(host: Host): Promise<void> {
  const [own, other] = [proxies.place(hosts.indexOf(host)), proxies.place(1 - hosts.indexOf(host))]
  const environment = { STRIPE_KEY: 'rk_test_1', PAY_BACK_KEY: 'sk_test_1', WEBHOOK: secret, RESEND_KEY: 're_1' }
  const words = ['--dir', 'data', '--listen', own.listen, '--advertise', own.advertise, '--join', other.advertise]
  host.node = await daemon(words, { cwd: host.cwd, environment })
}

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL')
  } catch {
    // It has ended.
  }
}

/** The processes of agents that run on a host. */
function programs(host: Host): readonly number[] {
  const data = join(host.cwd, 'data/agents')
  const pids = readdirSync(data).filter((name) => name.endsWith('.pid'))
  return pids.map((name) => Number(readFileSync(join(data, name), 'utf8').split(/\s/)[0])).filter(isAlive)
}

/** The agents whose programs run, from the process table, each with its process. One with two programs is there twice. */
function processes(): readonly (readonly [agent: string, pid: number])[] {
  return readdirSync('/proc').flatMap((pid): (readonly [string, number])[] => {
    try {
      const [, script = ''] = readFileSync(`/proc/${pid}/cmdline`, 'utf8').split('\0')
      if (!script.endsWith('agent-cloud/agent.mjs')) return []
      const agent = /(?:^|\0)SKEIN_AGENT=([^\0]*)/.exec(readFileSync(`/proc/${pid}/environ`, 'utf8'))?.[1]
      return agent === undefined ? [] : [[agent, Number(pid)]]
    } catch {
      // It is no process, or has ended.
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

/** As if the host had lost its power. */
async function die(host: Host): Promise<void> {
  const pid = host.node?.child.pid ?? 0
  const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').trim().split(' ').map(Number)
  for (const one of [pid, ...children, ...programs(host)]) kill(one)
  await host.node?.ended
}

/** A command, as the seller runs it on this host. */
function at({ cwd, node }: Host, ...words: readonly string[]): Promise<Said> {
  return skein(words, { cwd, environment: { SKEIN_NODE: node?.ready.http ?? '', STRIPE_KEY: 'rk_test_1' } })
}

const ask = async (path: string): Promise<Readonly<Record<string, unknown>>> =>
  (await (await fetch(`${a.node?.ready.http}${path}`)).json()) as Readonly<Record<string, unknown>>
const customers = async (): Promise<readonly Readonly<Record<string, unknown>>[]> =>
  (await ask('/v1/customers/cloud'))['customers'] as readonly Readonly<Record<string, unknown>>[]
const questions = async (): Promise<readonly string[]> => {
  const { tasks } = (await ask('/v1/tasks/cloud?state=asking')) as {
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
    if (performance.now() - from > withinMs) throw new Error(`${what} does not come`)
    await sleep(100)
  }
  return `${((performance.now() - from) / 1_000).toFixed(1)} s`
}

// ---- What customers and the provider do.

const told = new Set<string>()
let isTelling = true
/** Each event goes to both hosts at the same time, until both have taken it. */
async function tell(again = false): Promise<void> {
  for (const event of stripe.state.events) {
    const body = JSON.stringify(event)
    await Promise.all(
      hosts.map(async ({ name, port }) => {
        if (told.has(event.id + name) && !again) return
        const at = Math.floor(Date.now() / 1_000)
        const signature = createHmac('sha256', secret).update(`${at}.${body}`).digest('hex')
        const headers = { 'stripe-signature': `t=${at},v1=${signature}` }
        const answer = await fetch(`http://127.0.0.1:${port}/stripe`, { method: 'POST', headers, body }).catch(
          () => undefined,
        )
        if (answer?.ok === true) told.add(event.id + name)
      }),
    )
  }
}
async function keepTelling(): Promise<void> {
  for (;;) {
    if (isTelling) await tell()
    await sleep(200)
  }
}

async function pay(name: string, link = `${stripe.url}/buy/price_pro`): Promise<FakeSubscription> {
  const body = new URLSearchParams({ email: `${name}@shop.example`, name })
  const { id } = (await (await fetch(link, { method: 'POST', body })).json()) as { readonly id: string }
  return stripe.state.subscriptions.find((one) => one.id === id) as FakeSubscription
}
const agentOf = ({ id }: FakeSubscription): string => `a-${id.slice(-10)}`
const answer = (question: string, text: string): Promise<Said> => at(a, 'tasks', 'answer', 'cloud', question, text)
async function questionAbout(id: string): Promise<string> {
  const find = async (): Promise<string | undefined> => (await questions()).find((one) => one.includes(id))
  await until(`the question about ${id}`, find)
  return (await find()) ?? ''
}
/** The charges that a person has promised back. */
const owed: string[] = []
const greeted = (name: string): Promise<string> => until(`the greeting of ${name}`, () => lettersTo(name).length === 1)

const scenes: Readonly<Record<string, () => Promise<void>>> = {
  async purchase() {
    await pay('ada')
    say(`a customer pays: greeted after ${await greeted('ada')}: "${lettersTo('ada')[0]?.text.split('\n')[0]}"`)
    await tell(true)
    await sleep(2_000)
    say(`all events once more, to both nodes: ${letters.size} letter, ${(await customers()).length} customer`)
  },
  async chat() {
    if (browserPath === undefined) return say(whyNoBrowser)
    const signal = (name: 'SIGSTOP' | 'SIGCONT') => (agent: string) =>
      processes().forEach(([of, pid]) => of === agent && process.kill(pid, name))
    const linkFor = async (name: string): Promise<string> => {
      await greeted(name)
      return /http\S+/.exec(lettersTo(name)[0]?.text ?? '')?.[0] ?? ''
    }
    let killed = a
    const kill = async (agent: string): Promise<void> => {
      const { record } = (await ask(`/v1/agents/cloud/${agent}`)) as { readonly record: { readonly host: string } }
      killed = record.host === 'a' ? b : a
      await die(killed)
    }
    const buy = `${stripe.url}/buy/price_pro`
    const told = await talkInBrowser({ buy, linkFor, hold: signal('SIGSTOP'), goOn: signal('SIGCONT'), kill })
    await start(killed)
    const [greetedS, answeredS] = told.map((seconds) => seconds.toFixed(1))
    say(
      `a customer pays on a phone: greeted after ${greetedS} s, and the first answer in the chat is there ${answeredS} s after the payment. A node was killed between question and answer`,
    )
  },
  async 'double payment'() {
    for (const name of ['ben', 'bea']) {
      const [first, last] = [await pay(name), await pay(name)]
      // Two of the same second are told apart by their ids.
      const isLast = `${first.created} ${first.id}` < `${last.created} ${last.id}`
      const second = isLast ? last : first
      await greeted(name)
      const question = await questionAbout(second.id)
      // One of them is faster than the seller.
      if (name === 'bea') second.status = 'canceled'
      await answer(question, 'pay back the second')
      owed.push(second.latest_invoice?.charge.id ?? '')
      const after = await until('the refund', () => stripe.state.refunds.some(({ charge }) => charge === owed.at(-1)))
      say(`${name} pays on two pages: one question, and ${after} after the answer the second is paid back`)
    }
  },
  async 'power cut'() {
    const names = Array.from({ length: Number(values.agents ?? (values.short ? 12 : 50)) }, (_, n) => `kim-${n}`)
    Object.assign(stripe.state.prices, { price_mini: 900 })
    await at(a, 'apply', 'mini.yaml')
    const paid = await Promise.all(names.map((name) => pay(name, `${stripe.url}/buy/price_mini`)))
    const greetedAfter = await until('a greeting', () => names.every((name) => lettersTo(name).length === 1), 600_000)
    const isRunning = (): boolean => {
      const all = new Set(running())
      return paid.every((one) => all.has(agentOf(one)))
    }
    await die(a)
    await start(a)
    const back = await until('a program', isRunning, 300_000)
    say(
      `${names.length} customers on one host are greeted within ${greetedAfter}. Its power fails, and all run ${back} after its return`,
    )
  },
  async disputes() {
    const [old, other] = [await pay('lea'), await pay('leo')]
    for (const name of ['lea', 'leo']) await greeted(name)
    const [disputed, refunded] = [old.latest_invoice?.charge, other.latest_invoice?.charge]
    for (const one of [old, other]) one.current_period_end = 1
    await until(
      'the next period',
      () => old.latest_invoice?.charge !== disputed && other.latest_invoice?.charge !== refunded,
    )
    Object.assign(disputed ?? {}, { disputed: true })
    Object.assign(refunded ?? {}, { amount_refunded: 4900 })
    await answer(await questionAbout(disputed?.id ?? ''), 'go on')
    const isTold = async (): Promise<boolean> =>
      (await customers()).some((one) => one['subscription'] === other.id && /paid back/.test(String(one['says'])))
    say(
      `a payment of the month before is disputed, and another one paid back: a person is asked, and it is listed after ${await until('the refund', isTold)}`,
    )
  },
  async 'hostile tasks'() {
    const [victim, mallory] = [await pay('mia'), await pay('mallory')]
    for (const name of ['mia', 'mallory']) await greeted(name)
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
      ...(stripe.state.refunds.some((one) => one.charge === charge) ? ['a refund'] : []),
      ...(lettersTo('mallory').length > 1 ? ['the data of another customer'] : []),
      ...(all.includes(agent) && lettersTo('mia').length === 1 ? [] : ['the end of an agent that is paid']),
    ]
    if (harm.length > 0) found.push(`hostile tasks bring ${harm.join(', ')}`)
    say(`an agent adds tasks of the keeper (${answers.join(', ')}): they bring ${harm.join(', ') || 'nothing'}`)
  },
  async 'many chats'() {
    const names = Array.from({ length: Number(values.chats) }, (_, n) => `lou-${n}`)
    Object.assign(stripe.state.prices, { price_light: 900 })
    await at(a, 'apply', 'light.yaml')
    const agents = (await Promise.all(names.map((name) => pay(name, `${stripe.url}/buy/price_light`)))).map(agentOf)
    const over = new AbortController()
    const worker = async ({ node }: Host): Promise<void> => {
      const post = async (path: string, body: object): Promise<Record<string, Record<string, unknown>>> => {
        const headers = { 'content-type': 'application/json' }
        const given = { method: 'POST', headers, body: JSON.stringify(body) }
        return (await fetch(`${node?.ready.http}/v1/tasks/cloud/${path}`, given)).json() as never
      }
      while (!over.signal.aborted) {
        const { task } = await post('next', { names: agents, waitMs: 1_000 })
        if (task !== undefined)
          await post('finish', {
            task: task['id'],
            attempt: task['attempt'],
            result: `I have read ${String(task['input'])}`,
          })
      }
    }
    const working = [a, a, b, b].map(worker)
    const greetedAfter = await until('a greeting', () => names.every((name) => lettersTo(name).length > 0), 900_000)
    const links = names.map((name) => /http\S+/.exec(lettersTo(name)[0]?.text ?? '')?.[0] ?? '')
    const seconds = await talkAtOnce(links)
    over.abort()
    await Promise.all(working)
    const [half, last] = [seconds[seconds.length >> 1], seconds.at(-1)].map((one) => one?.toFixed(1))
    say(
      `${names.length} customers are greeted within ${greetedAfter}, and write at the same time: half have their answer after ${half} s, all after ${last} s`,
    )
  },
  async death() {
    const steps = ['paid', 'on record', 'greeted']
    for (const step of steps) {
      const name = `cleo-${step.replace(' ', '-')}`
      const { id } = await pay(name)
      if (step === 'on record')
        await until('the record', async () =>
          (await customers()).some((one) => one['subscription'] === id && one['agent']),
        )
      if (step === 'greeted') await until('the letter', () => lettersTo(name).length === 1)
      await die(a)
      await sleep(1_000)
      await start(a)
      const after = await greeted(name)
      await sleep(1_000)
      say(
        `host a dies with its programs when the customer has ${step}: ${lettersTo(name).length} greeting, ${after} after its return`,
      )
    }
  },
  async 'lost webhook'() {
    isTelling = false
    await pay('dan')
    say(`no webhook arrives: greeted after ${await greeted('dan')}, from the list of events`)
    isTelling = true
  },
  async 'lost events'() {
    isTelling = false
    await pay('fay')
    // They are older than what is read of the list.
    for (const event of stripe.state.events) Object.assign(event, { created: 1 })
    await die(b)
    await start(b)
    say(`no event at all: greeted after ${await greeted('fay')}, since a keeper looks at everything when it starts`)
    isTelling = true
  },
  async cut() {
    const before = programs(a).length + programs(b).length
    const cut = (rule: Rule): void => {
      proxies.set(0, 1, rule)
      proxies.set(1, 0, rule)
    }
    cut({ ...clear, cut: 'hold' })
    await pay('hal')
    await greeted('hal')
    await sleep(25_000)
    const during = programs(a).length + programs(b).length - before
    cut(clear)
    const one = await until('one program', () => programs(a).length + programs(b).length === before + 1)
    await sleep(10_000)
    say(
      `both nodes are told while they are cut off from each other: ${during} programs, and one ${one} after the cut; ${lettersTo('hal').length} greeting, ${(await questions()).length} questions`,
    )
  },
  async outage() {
    stripe.fail('broken', { times: 1e9, on: 'reads' })
    await pay('ian')
    await sleep(1_000 * Number(values.outage))
    stripe.isWell()
    say(
      `Stripe answers 500 for ${values.outage} s: greeted ${await greeted('ian')} afterwards, ${(await questions()).length} questions`,
    )
  },
  async 'other plan'() {
    await at(a, 'apply', 'team.yaml')
    const one = await pay('eve')
    await greeted('eve')
    Object.assign(one.items.data[0]?.price ?? {}, { id: 'price_team', unit_amount: 19_900 })
    const agent = `a-${one.id.slice(-10)}`
    const planOf = async (): Promise<unknown> =>
      ((await ask(`/v1/agents/cloud/${agent}`))['record'] as { plan: string }).plan
    say(
      `the customer chooses another plan: the agent has it after ${await until('the plan', async () => (await planOf()) === 'team')}`,
    )
  },
  async goodbye() {
    const one = await pay('gus')
    await greeted('gus')
    const before = programs(a).length + programs(b).length
    one.status = 'canceled'
    await until('the goodbye', () => lettersTo('gus').length === 2)
    await until('the end', () => programs(a).length + programs(b).length === before - 1)
    const [back] = /http\S+/.exec(lettersTo('gus')[1]?.text ?? '') ?? []
    const again = await pay('gus', back)
    await until('the welcome', () => lettersTo('gus').length === 3)
    say(`the customer leaves, and comes back by the link in the goodbye: "${lettersTo('gus')[2]?.text}"`)
    await sleep(13_000)
    again.status = 'canceled'
    await until('the data', () => lettersTo('gus').length === 5)
    const agent = `a-${one.id.slice(-10)}`
    const after = await until(
      'the end',
      async () => (await fetch(`${a.node?.ready.http}/v1/agents/cloud/${agent}`)).status === 404,
    )
    say(`the customer leaves for good: "${lettersTo('gus').at(-1)?.subject}", and ${after} later nothing is left`)
  },
}

/** What each customer should have by now, by the ledger, and what the process table has. */
async function wrongPrograms(): Promise<readonly string[]> {
  const agents = new Map((await customers()).map((one) => [one['subscription'], String(one['agent'])]))
  const paid = stripe.state.subscriptions
    .filter(({ status }) => status === 'active')
    .map(({ id }) => agents.get(id) ?? id)
  const names = new Set(stripe.state.subscriptions.map(agentOf))
  const all = running().filter((agent) => names.has(agent))
  return [
    ...paid.filter((agent) => !all.includes(agent)).map((agent) => `${agent} is paid, and does not run`),
    ...all.filter((agent) => !paid.includes(agent)).map((agent) => `${agent} runs, and nobody pays`),
    ...all.filter((agent, index) => all.indexOf(agent) !== index).map((agent) => `${agent} runs twice`),
  ]
}

const found: string[] = []
let violations: readonly string[] = ['it did not finish']
try {
  await start(a)
  await start(b)
  void keepTelling()
  await at(a, 'apply', 'pro.yaml')
  const usual = values.short
    ? ['purchase', 'chat', 'double payment', 'power cut', 'disputes', 'hostile tasks']
    : Object.keys(scenes)
  const played = values.scenes?.split(',') ?? usual
  for (const [name, play] of Object.entries(scenes)) if (played.includes(name)) await play()

  say(`\n${(await at(a, 'customers')).out}`)
  const reconciled = await at(a, 'reconcile', 'skein:pay-back', '--with', 'stripe')
  say(`reconcile skein:pay-back: ${reconciled.err.trim()}`)
  let wrong: readonly string[] = []
  await until('the right program', async () => (wrong = await wrongPrograms()).length === 0).catch(() => undefined)
  const compared = await at(a, 'reconcile', 'customers', '--with', 'stripe')
  say(`reconcile customers: ${compared.err.trim()}`)
  const { subscriptions, charges, refunds } = stripe.state
  const bought = stripe.requests.filter((one) => one.startsWith('POST /buy/')).length
  const cents = charges.reduce((sum, { amount }) => sum + amount, 0)
  const back = refunds.reduce((sum, { amount }) => sum + amount, 0)
  // A call that is repeated has the same idempotency key.
  const writes = [...new Set(stripe.requests.filter((one) => !/^GET |^POST \/buy\//.test(one)))]
  say(
    `${bought} purchases, ${subscriptions.length} subscriptions, ${cents / 100} € charged, ${refunds.length} refunds of ${back / 100} €`,
  )
  say(`${letters.size} letters in ${mailCalls} calls; ${programs(a).length + programs(b).length} programs run`)
  say(`requests that change something at Stripe, all after a person's yes: ${writes.join(', ') || 'none'}`)
  const greetings = Map.groupBy(letters.values(), ({ to, text }) => `${to} ${text}`)
  violations = [
    ...[...greetings].filter(([, all]) => all.length > 1).map(([letter]) => `sent twice: ${letter}`),
    ...(subscriptions.length === bought ? [] : ['a subscription was made that nobody bought']),
    ...(refunds.map(({ charge }) => charge).join() === owed.join()
      ? []
      : ['not exactly the double payments were paid back']),
    ...found,
    ...wrong,
    ...((await questions()).length === 0 ? [] : [`open questions: ${(await questions()).join(', ')}`]),
    ...(reconciled.code === 0 ? [] : ['the refunds do not agree']),
    ...(compared.code === 0 ? [] : [`the customers do not agree:\n${compared.out}`]),
  ]
} catch (error) {
  say(`${(error as Error).stack}\n${hosts.map(({ node }) => node?.log().slice(-3_000)).join('\n')}`)
} finally {
  for (const host of hosts) if (host.node !== undefined) await die(host).catch(() => undefined)
}
for (const one of violations) say(one)
say(`${violations.length} violations`)
// Those that were just killed may still end a write.
if (violations.length === 0) await rm(folder, { recursive: true, force: true, maxRetries: 10 })
process.exit(violations.length === 0 ? 0 : 1)
