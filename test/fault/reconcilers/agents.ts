/**
 * npm run test:suite -- agents: paid agents as files, on two hosts with real nodes, keepers and processes, and with stand-ins for the providers. All of
 * them are killed, cut off and stopped at random, providers lie, and the files change. Afterwards everything has to be as the files say, or a
 * question about it is open. Nothing may exist twice, and nothing without a tag may have been touched.
 *
 * The checker asks neither a node nor a keeper what exists: it reads the processes of the machine and the state of the providers.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, openSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { Agent } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { isDeepStrictEqual, parseArgs } from 'node:util'
import type { Fault } from '../../../packages/world/systems/fakes/server.ts'
import { prng } from '../../../src/base/prng.ts'
import { fakeModels, fakeStripe, fakeTelegram } from '../../../packages/testing/index.ts'
import { ask } from '../../cluster/http.ts'
import { freePort } from '../../cluster/ports.ts'
import { Proxies, clear } from '../../cluster/proxy.ts'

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
const seed = Number(values.seed ?? 1)
const chance = prng(seed)
const below = (count: number): number => chance.uint32() % count
const oneOf = <T>(all: readonly T[]): T => all[below(all.length)] as T

/** Attempts of programs that were killed are lost after 30 s, and repairs that failed wait longer each time. */
const healMs = 240_000
const main = fileURLToPath(new URL('../../../packages/cli/main.ts', import.meta.url))
const dir = mkdtempSync(join(tmpdir(), 'skein-agents-'))
const secrets = join(dir, 'secrets')
mkdirSync(secrets)

const ids = Array.from({ length: agentCount }, (_, at) => `a-${at}`)
const tokenOf = (id: string): string => `${1 + ids.indexOf(id)}:secret`
const webhookOf = (id: string): string => `https://agents.example/${id}`
const stripe = await fakeStripe()
const telegram = await fakeTelegram(...ids.map(tokenOf), '9999:stranger')
const models = await fakeModels()
const providers = [stripe, telegram, models]
for (const [name, value] of [['stripe', 'sk_test'], ['key', 'sk-1'], ...ids.map((id) => [id, tokenOf(id)])]) {
  writeFileSync(join(secrets, name as string), value as string)
}

// Places 0 and 1 are nodes, and the providers follow them. A node is dialled by the other one, and providers by keepers.
const nodeCount = 2
const proxies = new Proxies(
  (_from, to) => [1, 0].find((_other, node) => portOf(node) === to) ?? nodeCount + providers.length,
  () => chance.uint32() / 2 ** 32,
)
const ports = [await freePort(), await freePort()]
for (const [place, port] of [...ports, ...providers.map(({ url }) => Number(new URL(url).port))].entries()) {
  await proxies.open(place, port)
  proxies.up(place, true)
}
function portOf(place: number): number {
  return Number(new URL(proxies.place(place).advertise).port)
}
const urlOf = (place: number): string => `http://127.0.0.1:${portOf(place)}`

const nodes: (ChildProcess | undefined)[] = []
const sockets = ports.map((_, at) => join(dir, `node-${at}`, 'node.sock'))
const doors = sockets.map((socketPath) => ({ socketPath, agent: new Agent({ keepAlive: true }) }))
process.on('exit', () => {
  for (const one of nodes) one?.kill('SIGKILL')
  for (const { pid } of programs()) kill(pid, 'SIGKILL')
})

function startNode(at: number): void {
  const home = join(dir, `node-${at}`)
  mkdirSync(home, { recursive: true })
  const config = join(dir, `skein-${at}.yaml`)
  const systems = {
    stripe: { key: { secret: 'stripe' }, url: urlOf(2) },
    telegram: { url: urlOf(3) },
    models: { pools: { eu: ['key'] }, model: 'model-1', url: `${urlOf(4)}/v1` },
  }
  writeFileSync(config, JSON.stringify({ agents: { host: `host-${at}`, repair: 'now', secrets, systems, ask: [] } }))
  const [own, other] = [proxies.place(at), proxies.place(1 - at)]
  const args = ['up', '--config', config, '--dir', home, '--http', 'none', '--listen', own.listen]
  const log = openSync(join(dir, `log-${at}`), 'a')
  const joins = ['--advertise', own.advertise, '--join', other.advertise]
  nodes[at] = spawn(process.execPath, [main, ...args, ...joins], { stdio: ['ignore', 'ignore', log] })
}

async function killNode(at: number): Promise<void> {
  const node = nodes[at]
  if (node === undefined || node.exitCode !== null || node.signalCode !== null) return
  const ended = once(node, 'exit')
  node.kill('SIGKILL')
  await ended
}

function kill(pid: number, signal: NodeJS.Signals): void {
  try {
    process.kill(pid, signal)
  } catch {
    // It has ended.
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

/** The processes of agents on this machine, as the system shows them. */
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

/** Asks a node, and the other one if that does not answer. */
async function request(method: string, path: string, body?: unknown): Promise<Readonly<Record<string, unknown>>> {
  let why = ''
  for (let tries = below(2); tries < 60; tries++) {
    const door = doors[tries % nodeCount] as (typeof doors)[number]
    const answer = await ask(door, method, path, { body, headers: { 'skein-agent': 'ann' } })
    if (answer.kind === 'answer' && answer.status < 500) {
      if (answer.status < 400 || answer.status === 404) return answer.body
      throw new Error(`${method} ${path}: ${JSON.stringify(answer.body)}`)
    }
    why = JSON.stringify(answer)
    await sleep(500)
  }
  throw new Error(`no node answers: ${why}`)
}

interface File {
  readonly state: 'running' | 'stopped'
  /** The last word of its command. */
  readonly version: number
}
/** The state that the files want. */
const files = new Map<string, File>()

async function apply(changes: ReadonlyMap<string, File>): Promise<void> {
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
  await request('POST', '/v1/agents/cloud', { files: [plan, ...all], now: true })
  for (const [agent, file] of changes) files.set(agent, file)
}

async function questions(): Promise<readonly string[]> {
  const { tasks = [] } = await request('GET', '/v1/tasks/cloud?state=asking&limit=1000')
  return (tasks as readonly { readonly id: string }[]).map(({ id }) => id)
}

const counts = new Map<string, number>()
const note = (what: string): void => void counts.set(what, (counts.get(what) ?? 0) + 1)

/** A person says that the fleet is not gone, and agrees to some of the repairs that are made for the third time. */
async function answerSome(): Promise<readonly string[]> {
  const open = await questions()
  for (const task of open) {
    const answer = task.includes(':choice/*/') ? 'repair' : task.includes(':repair/') && below(2) === 0 ? 'yes' : ''
    if (answer === '') continue
    note('questions answered')
    // It may have been withdrawn.
    await request('POST', '/v1/tasks/cloud/answer', { task, answer }).catch(() => undefined)
  }
  return open
}

/** Differences from the files. */
function wrong(): readonly (readonly [id: string, why: string])[] {
  const running = Map.groupBy(programs(), ({ agent }) => agent)
  return ids.flatMap((id) => {
    const file = files.get(id)
    const found = {
      commands: (running.get(id) ?? []).map(({ command }) => command),
      webhook: telegram.state.bots[tokenOf(id)]?.url,
    }
    const wanted = {
      commands: file?.state === 'running' ? [`sleep ${1_000_000 + file.version}`] : [],
      webhook: file === undefined ? '' : webhookOf(id),
    }
    // One that was stopped before it ever ran has no webhook.
    const isRight = isDeepStrictEqual(found, wanted) || isDeepStrictEqual(found, { ...wanted, webhook: '' })
    return isRight && (file?.state !== 'running' || found.webhook === wanted.webhook)
      ? []
      : [[id, `wanted ${JSON.stringify(wanted)}, there is ${JSON.stringify(found)}`] as const]
  })
}

const lies: readonly Fault[] = ['silent', 'late', 'lying', 'empty', 'partial', 'busy', 'broken', 'refused', 'hanging']
const acts: readonly (() => Promise<void>)[] = [
  async () => {
    note('nodes killed')
    const at = below(nodeCount)
    await killNode(at)
    await sleep(below(3_000))
    startNode(at)
  },
  async () => {
    note('keepers killed')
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
    note('cuts between nodes')
    for (const [from, to] of [
      [0, 1],
      [1, 0],
    ] as const)
      proxies.set(from, to, { ...clear, cut: 'hold' })
    await change()
    await sleep(below(8_000))
    for (const [from, to] of [
      [0, 1],
      [1, 0],
    ] as const)
      proxies.set(from, to, clear)
  },
  async () => {
    note('agents killed')
    const all = programs()
    for (let times = 1 + below(3); times > 0 && all.length > 0; times--) kill(oneOf(all).pid, 'SIGKILL')
  },
  async () => {
    note('providers down')
    const place = nodeCount + below(providers.length)
    proxies.up(place, false)
    await sleep(below(5_000))
    proxies.up(place, true)
  },
  async () => {
    const fault = oneOf(lies)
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
]

async function change(): Promise<void> {
  const id = oneOf(ids)
  const file = files.get(id)
  if (file !== undefined && below(5) === 0) {
    note('agents deleted')
    await request('DELETE', `/v1/agents/cloud/${id}`)
    files.delete(id)
    return
  }
  // The record of an agent that was deleted stays until nothing of it is left. Until then its file would only bring back what is there.
  if (file === undefined && 'record' in (await request('GET', `/v1/agents/cloud/${id}`))) return
  note('files changed')
  const state = below(4) === 0 ? 'stopped' : 'running'
  await apply(new Map([[id, { state, version: (file?.version ?? 0) + below(2) }]]))
}

process.stdout.write(`seed ${seed}, ${agentCount} agents, ${minutes} min, in ${dir}\n`)
// These have no tag of Skein. One has the name that a process of Skein would have.
const folder = join(dir, 'node-0', 'agents')
mkdirSync(folder, { recursive: true })
const stranger = spawn('sleep', ['999999'])
writeFileSync(join(folder, 'stranger.pid'), `${stranger.pid}`)
Object.assign(telegram.state.bots['9999:stranger'] as object, { url: 'https://stranger.example' })
// Payments belong to the customers, those of agents too.
for (const customer of ['cus_stranger', ...ids.map((id) => `cus_${id}`)]) {
  stripe.state.subscriptions.push({
    id: `sub_${customer}`,
    object: 'subscription',
    created: 1,
    customer,
    status: 'active',
    cancel_at_period_end: false,
    items: { object: 'list', data: [{ id: 'si_0', price: { id: 'price_1' }, quantity: 1 }], has_more: false },
    metadata: {},
  })
}
const strangersNow = (): unknown => [
  stranger.exitCode ?? stranger.signalCode,
  telegram.state.bots['9999:stranger'],
  stripe.state.subscriptions,
]
const strangers = structuredClone(strangersNow())

for (const at of ports.keys()) startNode(at)
await apply(new Map(ids.map((id) => [id, { state: 'running', version: 0 }])))
const begunMs = Date.now()
for (let left = wrong(); left.length > 0; left = wrong()) {
  if (Date.now() - begunMs > healMs) throw new Error(`they do not start: ${left.slice(0, 3).join('; ')}`)
  await answerSome()
  await sleep(1_000)
}
process.stdout.write(`  all are as their files say after ${Math.round((Date.now() - begunMs) / 1_000)} s\n`)

const endMs = Date.now() + minutes * 60_000
while (Date.now() < endMs) {
  await oneOf(acts)()
  await sleep(below(1_500))
  if (below(6) === 0) await answerSome()
}

proxies.heal()
for (const one of providers) one.isWell()
const healEndMs = Date.now() + healMs
let left = wrong()
for (let round = 0; ; round++) {
  const open = await answerSome()
  // One question may be about many things.
  const isAsked = (id: string): boolean =>
    open.some((task) => task.split('/').includes(id) || (task.includes(':choice/*/') && !task.includes('unowned')))
  left = wrong().filter(([id]) => !isAsked(id))
  if (left.length === 0 || Date.now() > healEndMs) break
  // Sweeps come every five minutes.
  for (const kind of round % 10 === 0 ? ['runtime-host-0', 'runtime-host-1', 'access', 'key', 'telegram'] : []) {
    const task = `${kind}:look/heal-${round}`
    await request('POST', '/v1/tasks/cloud', { task, input: { request: `heal-${round}` } })
  }
  await sleep(1_000)
}

const violations = left.map((one) => one.join(': '))
for (const id of ids) {
  const running = programs().filter(({ agent }) => agent === id).length
  if (running > 1) violations.push(`${id} exists twice`)
}
if (!isDeepStrictEqual(strangersNow(), strangers)) violations.push('something that belongs to others was touched')
const open = await questions()
stranger.kill()
await Promise.all([...ports.keys()].map(killNode))
for (const [what, count] of counts) process.stdout.write(`  ${what}: ${count}\n`)
process.stdout.write(`  open questions: ${open.length}\n`)
if (violations.length === 0) rmSync(dir, { recursive: true, force: true })
else process.stdout.write(`${violations.join('\n')}\nopen: ${open.join(', ')}\nseed ${seed}; the data is in ${dir}\n`)
process.stdout.write(`${violations.length} violations\n`)
process.exit(violations.length === 0 ? 0 : 1)
