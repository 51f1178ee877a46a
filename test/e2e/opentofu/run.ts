/**
 * npm run test:suite -- opentofu: three agents with infrastructure from OpenTofu. It is created, changed out of band,
 * repaired, replaced after approval, and deleted, while `tofu` and Skein are killed at random. Exits with status 1 if
 * anything was created twice, destroyed without approval, or left behind.
 */
import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from 'node:fs'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { hostProcesses } from '../../../packages/agents/adapters/list-host-processes.ts'
import { agentsDaemon, skein, skeinAgents, type Daemon, type CliResult } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { engineRequest, dockerEngine } from '../../support/adapters/real-services.test-kit.ts'
import { skipPart, skipSuite } from '../../support/exit-codes.ts'

const help = `npm run test:suite -- opentofu [options]

  --aws      use a fake AWS and the module from the guide, instead of containers and a real DNS server
  --short    two kills instead of eight
  --seed N   the seed for the kills (default 1)
  --help

Requires tofu, and either dockerd and named as root, or moto_server. Skipped if one of them is missing.
`
const { values } = parseArgs({
  options: {
    aws: { type: 'boolean', default: false },
    short: { type: 'boolean', default: false },
    seed: { type: 'string', default: '1' },
    help: { type: 'boolean', default: false },
  },
})
const say = (line: string): void => void process.stdout.write(`${line}\n`)
if (values.help) {
  process.stdout.write(help)
  process.exit()
}
for (const program of ['tofu', ...(values.aws ? ['moto_server'] : ['dockerd', 'named'])]) {
  if (spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0) skipSuite(`${program} is not installed`)
}

const root = join(import.meta.dirname, '../../..')
const folder = await mkdtemp(join(tmpdir(), 'skein-outside-'))
const ended = new AsyncDisposableStack()
ended.defer(() => rm(folder, { recursive: true, force: true, maxRetries: 10 }))
const agents = ['ada', 'ben', 'cleo']

async function until(what: string, test: () => unknown, limitMs = 240_000): Promise<string> {
  const from = performance.now()
  for (;;) {
    const is = await Promise.resolve()
      .then(test)
      .catch(() => false)
    if (is !== false && is !== undefined) return `${((performance.now() - from) / 1_000).toFixed(0)} s`
    if (performance.now() - from > limitMs) throw new Error(`timed out waiting for ${what}`)
    await sleep(500)
  }
}

// ---- The infrastructure provider.

interface Cloud {
  readonly module: string
  /** The output that agents get. */
  readonly output: string
  readonly environment: Readonly<Record<string, string>>
  /** The module's variables. Those in `next` force a replacement of the machine. */
  readonly variables: Readonly<Record<string, string>>
  readonly next: Readonly<Record<string, string>>
  /** The machines, each with the agent that its tag names. */
  machines(): Promise<readonly { readonly id: string; readonly desiredId: string }[]>
  /** Counts the firewalls or DNS records. */
  others(): Promise<number>
  remove(id: string): Promise<unknown>
}

function background(program: string, words: readonly string[]): void {
  const child = spawn(program, words, { stdio: 'ignore' })
  ended.defer(() => void child.kill())
}

async function containers(): Promise<Cloud> {
  mkdirSync(join(folder, 'docker'))
  const engine = await dockerEngine(join(folder, 'docker'))
  if (typeof engine === 'string') skipSuite(engine)
  ended.use(engine)
  const [socket = ''] = engine.call
  // An image with the program `sleep` of this host.
  const files = ['/bin/sleep', ...(execFileSync('ldd', ['/bin/sleep'], { encoding: 'utf8' }).match(/\/\S+/g) ?? [])]
  for (const [tag, more] of ['/bin/true', '/bin/false'].entries()) {
    const words = ['-chC', '/', ...[...files, more].map((file) => file.slice(1))]
    const image = execFileSync('tar', words, { maxBuffer: 1e9 })
    await engineRequest(socket, 'POST', `/images/create?fromSrc=-&repo=sleeper&tag=${tag + 1}`, image)
  }

  const [port, directory, key] = [await freePort(), join(folder, 'named'), Buffer.alloc(32, 'k').toString('base64')]
  mkdirSync(directory)
  const listen = `listen-on port ${port} { 127.0.0.1; }; listen-on-v6 { none; }`
  writeFileSync(
    join(directory, 'named.conf'),
    `options { directory "${directory}"; ${listen}; pid-file "${directory}/pid"; session-keyfile "${directory}/session"; recursion no; };
controls {};
key "tofu." { algorithm hmac-sha256; secret "${key}"; };
zone "agents.example" { type master; file "zone"; allow-update { key "tofu."; }; allow-transfer { any; }; };\n`,
  )
  writeFileSync(
    join(directory, 'zone'),
    '$TTL 60\n@ IN SOA ns.agents.example. root.agents.example. 1 60 60 60 60\n@ IN NS ns.agents.example.\nns IN A 127.0.0.1\n',
  )
  background('named', ['-f', '-c', join(directory, 'named.conf')])
  const { Resolver } = await import('node:dns/promises')
  const resolver = new Resolver()
  resolver.setServers([`127.0.0.1:${port}`])
  return {
    module: readFileSync(join(root, 'examples/opentofu/containers.tf'), 'utf8'),
    output: 'machine',
    environment: {
      DOCKER_HOST: `unix://${socket}`,
      DNS_UPDATE_SERVER: '127.0.0.1',
      DNS_UPDATE_PORT: `${port}`,
      DNS_UPDATE_KEYNAME: 'tofu.',
      DNS_UPDATE_KEYALGORITHM: 'hmac-sha256',
      DNS_UPDATE_KEYSECRET: key,
    },
    variables: { image: 'sleeper:1', network: 'none' },
    next: { image: 'sleeper:2' },
    async machines() {
      const list = JSON.parse(await engineRequest(socket, 'GET', '/containers/json?all=true')) as readonly {
        readonly Id: string
        readonly Labels: Readonly<Record<string, string>>
      }[]
      return list.map(({ Id: id, Labels }) => ({ id, desiredId: Labels['skein'] ?? '' }))
    },
    async others() {
      const names = agents.map((agent) => resolver.resolve4(`${agent}.agents.example`))
      return (await Promise.allSettled(names)).filter(({ status }) => status === 'fulfilled').length
    },
    remove: (id) => engineRequest(socket, 'DELETE', `/containers/${id}?force=true`),
  }
}

async function aws(): Promise<Cloud> {
  const url = `http://127.0.0.1:${await freePort()}`
  background('moto_server', ['-p', new URL(url).port])
  const call = async (action: string): Promise<string> => {
    // The fake reads only the service name from this header.
    const authorization = 'AWS4-HMAC-SHA256 Credential=a/20260101/us-east-1/ec2/aws4_request'
    const body = new URLSearchParams(`Action=${action}&Version=2016-11-15`)
    return (await fetch(url, { method: 'POST', headers: { authorization }, body })).text()
  }
  await until('the fake AWS', () => call('DescribeInstances'))
  return {
    module: readFileSync(join(root, 'examples/opentofu/aws.tf'), 'utf8'),
    output: 'address',
    environment: {
      AWS_ENDPOINT_URL: url,
      AWS_REGION: 'us-east-1',
      AWS_ACCESS_KEY_ID: 'a',
      AWS_SECRET_ACCESS_KEY: 'b',
    },
    variables: { size: 't3.small' },
    next: { image: 'ami-1234abcd' },
    async machines() {
      const all = (await call('DescribeInstances')).split('<instanceId>').slice(1)
      return all
        .filter((item) => !/<name>(terminated|shutting-down)</.test(item))
        .map((item) => ({
          id: item.split('<')[0] ?? '',
          desiredId: /<key>skein<\/key>\s*<value>(\w+)/.exec(item)?.[1] ?? '',
        }))
    },
    others: async () => (await call('DescribeSecurityGroups')).split('<groupName>agent-').length - 1,
    remove: (id) => call(`TerminateInstances&InstanceId.1=${id}`),
  }
}

/**
 * Uses the providers installed next to `tofu`, as by conda-forge, if there are any. Otherwise `tofu` downloads them.
 */
function providers(module: string): Readonly<Record<string, string>> {
  const program = execFileSync('sh', ['-c', 'readlink -f "$(command -v tofu)"'], { encoding: 'utf8' }).trim()
  const installed = join(dirname(program), '../plugins')
  if (!existsSync(installed)) return {}
  const [host = ''] = readdirSync(installed)
  for (const [, source = ''] of module.matchAll(/source = "(.+)"/g)) {
    const from = join(installed, host, 'hashicorp', source.split('/')[1] ?? '')
    cpSync(from, join(folder, 'mirror/registry.opentofu.org', source), { recursive: true, dereference: true })
  }
  const file = join(folder, 'tofu.rc')
  writeFileSync(file, `provider_installation { filesystem_mirror { path = "${join(folder, 'mirror')}" } }\n`)
  return { TF_CLI_CONFIG_FILE: file }
}

// ---- The node and its controller.

const cloud = await (values.aws ? aws() : containers())
const environment = { ...cloud.environment, ...providers(cloud.module), TOFU_PASSPHRASE: 'x'.repeat(32) }
mkdirSync(join(folder, 'machine'))
writeFileSync(join(folder, 'machine/main.tf'), cloud.module)
const opentofu = { modules: { machine: './machine' }, passphrase: { env: 'TOFU_PASSPHRASE' } }
writeFileSync(
  join(folder, 'skein.yaml'),
  JSON.stringify({ agents: { repair: 'now', allow: 'any', sandbox: 'none', host: 'a', adapters: { opentofu } } }),
)
const [http, listen] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`]
let node: Daemon | undefined
const start = async (): Promise<void> => {
  node = await agentsDaemon(['--dir', 'data', '--http', http, '--listen', listen], { cwd: folder, environment })
}
const at = (...words: readonly string[]): Promise<CliResult> =>
  skeinAgents(words, { cwd: folder, environment: { SKEIN_NODE: `http://${http}` } })
const tasksCommand = (...words: readonly string[]): Promise<CliResult> =>
  skein(['tasks', ...words], { cwd: folder, environment: { SKEIN_NODE: `http://${http}` } })
const get = async (path: string): Promise<Readonly<Record<string, unknown>>> =>
  (await (await fetch(`http://${http}${path}`)).json()) as Readonly<Record<string, unknown>>

const plan = (variables: object): void => {
  const env = { MACHINE: { secret: `{agent}.machine.${cloud.output}` } }
  const runtime = { command: ['sleep', '1000000'], env }
  // Each agent has its own plan, because a change to a shared plan is rolled out one agent at a time.
  for (const agent of agents) {
    const files = {
      plan: { plan: agent, outside: { machine: variables }, runtime },
      agent: { agent, tenant: 'acme', plan: agent },
    }
    for (const [kind, file] of Object.entries(files))
      writeFileSync(join(folder, `${agent}.${kind}.yaml`), JSON.stringify(file))
  }
}
const apply = (): Promise<CliResult> =>
  at('apply', ...agents.flatMap((agent) => [`${agent}.plan.yaml`, `${agent}.agent.yaml`]))

interface Question {
  readonly id: string
  readonly summary: string
}
const escalations = async (): Promise<readonly Question[]> =>
  (await get('/v1/tasks/cloud?state=escalated'))['tasks'] as readonly Question[]
async function areReady(): Promise<boolean> {
  const all = await Promise.all(agents.map((agent) => get(`/v1/agents/cloud/${agent}`)))
  return all.every(({ phase }) => phase === 'ready')
}

// ---- Fault injection and the checker.

let seed = Number(values.seed)
/** The Park-Miller generator. */
const random = (): number => (seed = (seed * 48_271) % 2_147_483_647) / 2_147_483_647
const kills = { tofu: 0, skein: 0 }
/** Until then, the claims of a killed controller may delay the next apply. */
let claimedUntilMs = 0

/** Kills `tofu` with its providers, or the node, in the middle of an `apply`. */
async function killDuringApply(): Promise<void> {
  const victim = random() < 0.5 ? 'tofu' : 'skein'
  const delayMs = random() * (values.aws ? 15_000 : 1_500)
  let pid = 0
  const isApplying = async (): Promise<boolean> => {
    const all = [...(await hostProcesses(new AbortController().signal)).values()]
    pid =
      all.find(({ commandLine: line }) => line.startsWith(`tofu -chdir=${folder}/`) && line.includes(' apply '))?.pid ??
      0
    return pid > 0
  }
  const limitMs = (values.aws ? 90_000 : 20_000) + Math.max(0, claimedUntilMs - performance.now())
  // Everything may have been created already.
  if ((await until('an apply', isApplying, limitMs).catch(() => undefined)) === undefined) return
  await sleep(delayMs)
  kills[victim]++
  if (victim === 'skein') claimedUntilMs = performance.now() + 30_000
  if (victim === 'skein') {
    await node?.stop('SIGKILL')
    return start()
  }
  killTofu(pid)
}

/** Kills `tofu` together with its providers. */
function killTofu(pid: number): void {
  try {
    process.kill(-pid, 'SIGKILL')
  } catch {
    // It has just exited.
  }
}

const violations = new Set<string>()
async function watch(signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const all = Map.groupBy(await cloud.machines().catch(() => []), ({ desiredId }) => desiredId)
    for (const [agent, machines] of all)
      if (machines.length > 1) violations.add(`${agent} has ${machines.length} machines`)
    await sleep(300)
  }
}

/** The approvals so far, by the summary of the question, which names the agent. */
const approvals = new Map<string, number>()

/**
 * A kill of Skein interrupts `tofu`, which marks a machine that it was creating as tainted. Skein must then ask before
 * it replaces that machine. This approves one such question for each agent and kill, as an operator would.
 */
async function areReadyAfterKills(): Promise<boolean> {
  for (const { id, summary } of await escalations()) {
    const earlier = approvals.get(summary) ?? 0
    if (earlier >= kills.skein || !summary.startsWith('This replaces the machine of')) continue
    approvals.set(summary, earlier + 1)
    say(`approved after an interrupted apply: "${summary}"`)
    await tasksCommand('decide', 'cloud', id, 'repair')
  }
  return areReady()
}

const idsOf = async (): Promise<string> =>
  (await cloud.machines())
    .map(({ id }) => id)
    .sort()
    .join(' ')

/** Requests an observation instead of waiting up to five minutes for the next sweep. */
const observe = (request: string): Promise<CliResult> =>
  tasksCommand('add', 'cloud', `skein:outside-machine:look/${request}`, JSON.stringify({ request }))

async function killDuringApplies(): Promise<void> {
  for (let kill = 0; kill < (values.short ? 1 : 4); kill++) await killDuringApply()
  // A controller that is killed just after a repair has not scheduled the observation of its result yet.
  await observe(`after-${kills.skein}-kills`)
}

const watching = new AbortController()
try {
  void watch(watching.signal)
  await start()
  plan(cloud.variables)
  await apply()
  await killDuringApplies()
  say(
    `created after ${await until('three machines', areReadyAfterKills)}: ${(await cloud.machines()).length} machines, ${await cloud.others()} others`,
  )

  const [gone] = await cloud.machines()
  await cloud.remove(gone?.id ?? '')
  await observe('removed')
  say(
    `a machine that was removed by hand is back after ${await until('the machine', async () => (await cloud.machines()).length === 3 && (await areReady()))}`,
  )

  const before = await idsOf()
  plan({ ...cloud.variables, ...cloud.next })
  await apply()
  await until('three questions', async () => (await escalations()).length === 3)
  const asked = await escalations()
  say(`another image: "${asked[0]?.summary}"`)
  await sleep(5_000)
  if ((await idsOf()) !== before) violations.add('a machine was replaced without approval')
  for (const { id } of asked) await tasksCommand('decide', 'cloud', id, 'repair')
  await killDuringApplies()
  const isReplaced = async (): Promise<boolean> =>
    (await areReadyAfterKills()) && (await cloud.machines()).every(({ id }) => !before.includes(id))
  say(`replaced after three answers and ${await until('three new machines', isReplaced)}`)

  for (const agent of agents) await at('delete', agent, '--yes')
  const isEmpty = async (): Promise<boolean> => (await cloud.machines()).length + (await cloud.others()) === 0
  say(`deleted after ${await until('the end', isEmpty)}: nothing is left`)
} catch (error) {
  violations.add((error as Error).message)
  for (const agent of agents) say((await at('why', agent)).out.trim())
  for (const { id, summary } of await escalations().catch(() => [])) say(`open: ${id} ${summary}`)
  say(node?.log().slice(-3_000) ?? '')
} finally {
  watching.abort()
  await node?.stop('SIGKILL')
  for (const { pid, commandLine } of (await hostProcesses(new AbortController().signal)).values())
    if (commandLine.startsWith(`tofu -chdir=${folder}/`)) killTofu(pid)
  await ended.disposeAsync()
}
say(`killed: tofu ${kills.tofu} times, Skein ${kills.skein} times`)
if (kills.tofu + kills.skein === 0) skipPart('the kills, because no apply was seen in progress')
for (const item of violations) say(item)
say(`${violations.size} violations`)
process.exit(violations.size === 0 ? 0 : 1)
