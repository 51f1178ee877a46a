/**
 * npm run test:suite -- health: a bad night on five real nodes with ten paid agents. Each trouble must be reported by every node that reaches the
 * others, with its cause, the customers that it hurts and what to do, and the worst must come first. `--short` takes a third of the time.
 * The time until each report is printed, not judged.
 */
import { execFile, execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { fakeModels, fakeTelegram } from '../../../packages/testing/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { problemKinds, type Health } from '../../../packages/health/health.ts'
import { Cluster } from '../../cluster/cluster.ts'

const { values } = parseArgs({
  options: { short: { type: 'boolean' }, keep: { type: 'boolean' }, help: { type: 'boolean' } },
})
if (values.help === true) {
  console.log(
    'npm run test:suite -- health [--short] [--keep]\n\n  --short  fewer faults\n  --keep   keep the data directories and logs',
  )
  process.exit()
}
/** Hang timeout for one report. Reports normally arrive within 30 s. */
const hangTimeoutMs = 120_000
const hoursAhead = 3 * 3_600_000

const home = mkdtempSync(join(tmpdir(), 'skein-night-'))
const secrets = join(home, 'secrets')
mkdirSync(secrets)
const [models, telegram] = [await fakeModels(), await fakeTelegram('7:kim')]
for (const [name, value] of Object.entries({ 'key-1': 'sk-1', 'key-2': 'sk-2', kim: '7:kim' }))
  writeFileSync(join(secrets, name), value)

const nameOf = (index: number): string => `node-${index + 1}`

function settingsOf(index: number): string {
  const file = join(home, `settings-${index}.yaml`)
  const systems = {
    models: { pools: { basic: ['key-1', 'key-2'] }, model: 'model-1', url: `${models.url}/v1` },
    telegram: { url: telegram.url },
  }
  const agents = { host: nameOf(index), repair: 'now', secrets, systems, sandbox: 'none', ask: [] }
  writeFileSync(file, JSON.stringify({ name: nameOf(index), agents }))
  return file
}

const cluster = await Cluster.open({
  count: 5,
  home,
  chance: prng(1),
  isAstray: true,
  words: (index) => ['--config', settingsOf(index)],
})

/** The processes of this night: nodes, keepers and agents. `host`: only those of one node. */
function programs(host = ''): readonly number[] {
  return readdirSync('/proc').flatMap((pid): number[] => {
    if (!/^\d+$/.test(pid) || Number(pid) === process.pid) return []
    try {
      const command = readFileSync(`/proc/${pid}/cmdline`, 'utf8')
      const variables = readFileSync(`/proc/${pid}/environ`, 'utf8')
      return `${command}\0${variables}`.includes(join(home, host)) ? [Number(pid)] : []
    } catch {
      return []
    }
  })
}

function killAll(pids: readonly number[]): void {
  for (const pid of pids) {
    try {
      process.kill(pid, 'SIGKILL')
    } catch {
      // It has ended.
    }
  }
}
process.on('exit', () => {
  killAll(programs())
  // Those that were just killed may still end a write.
  if (values.keep !== true) rmSync(home, { recursive: true, force: true, maxRetries: 10 })
})

async function request(index: number, method: string, path: string, body?: unknown): Promise<unknown> {
  const options = { body, headers: { 'skein-agent': `pricer-${index + 1}` }, timeoutMs: 20_000 }
  const answer = await cluster.member(index).ask(method, path, options)
  if (answer.kind !== 'answer' || answer.status >= 400) throw new Error(`${method} ${path}: ${JSON.stringify(answer)}`)
  return answer.body
}

async function until(what: string, isSo: () => Promise<boolean>, mostMs = 180_000): Promise<void> {
  const endMs = performance.now() + mostMs
  while (!(await isSo())) {
    if (performance.now() > endMs) throw new Error(`not within ${mostMs / 1000} s: ${what}`)
    await sleep(300)
  }
}

const healthOf = async (index: number): Promise<Health> => (await request(index, 'GET', '/v1/health')) as Health

let failures = 0
const startedMs = performance.now()
const clock = (): string => `${((performance.now() - startedMs) / 1000).toFixed(0).padStart(4)} s`
const say = (text: string): void => void process.stdout.write(`${clock()}  ${text}\n`)

interface Expected {
  readonly kind: (typeof problemKinds)[number]
  readonly says: RegExp
  /** The cause, and who is hurt. */
  readonly more: RegExp
  readonly does: RegExp
}

const matches = ({ troubles }: Health, { kind, says, more, does }: Expected): boolean =>
  troubles.some((one) => one.kind === kind && says.test(one.says) && more.test(one.more) && does.test(one.does))

/** Waits until these nodes tell the trouble. */
async function told(expected: Expected, by: readonly number[]): Promise<void> {
  const beganMs = performance.now()
  const silent = new Set(by)
  const last = new Map<number, Health>()
  while (silent.size > 0 && performance.now() - beganMs < hangTimeoutMs) {
    for (const index of silent) {
      const health = await healthOf(index)
      last.set(index, health)
      if (matches(health, expected)) silent.delete(index)
    }
    await sleep(300)
  }
  const took = ((performance.now() - beganMs) / 1000).toFixed(1)
  const what = `${expected.kind} ${expected.says.source}`
  if (silent.size === 0) return say(`ok    ${what}: told by ${by.map(nameOf).join(', ')} after ${took} s`)
  failures++
  say(`WRONG ${what}: not told by ${[...silent].map(nameOf).join(', ')}`)
  for (const index of silent) say(JSON.stringify(last.get(index), undefined, 1))
}

/** Runs a command as a user would type it. */
function skein(index: number, ...words: readonly string[]): Promise<string> {
  const program = join(import.meta.dirname, '../../../bin/skein.js')
  const node = cluster.member(index).url ?? ''
  return new Promise((resolve) => {
    execFile(process.execPath, [program, ...words, '--node', node], { timeout: 60_000 }, (_failed, out) => resolve(out))
  })
}

const wordsOf = ({ says, troubles }: Health): string => [says, ...troubles.map((one) => one.says)].join('\n')

/** The worst comes first, and the commands say what the console gets. */
async function agree(index: number): Promise<void> {
  let [health, tonight, status] = [await healthOf(index), '', '']
  // The commands look later than this program, and troubles may come and go meanwhile.
  for (let looks = 0, before = ''; looks < 10 && before !== wordsOf(health); looks++) {
    before = wordsOf(health)
    ;[tonight = '', status = ''] = await Promise.all(['tonight', 'status'].map((command) => skein(index, command)))
    health = await healthOf(index)
  }
  const wrong: string[] = []
  const ranks = health.troubles.map(({ kind }) => problemKinds.indexOf(kind))
  if (ranks.some((rank, at) => rank < (ranks[at - 1] ?? 0))) wrong.push(`the order is ${ranks.join(', ')}`)
  if (!tonight.startsWith(`${health.says}.`)) wrong.push(`\`skein tonight\` begins with ${tonight.split('\n')[0]}`)
  for (const { says } of health.troubles) if (!tonight.includes(says)) wrong.push(`\`skein tonight\` lacks: ${says}`)
  if (!status.includes(health.says)) wrong.push(`\`skein status\` lacks: ${health.says}`)
  if (wrong.length > 0) failures++
  say(`${wrong.length === 0 ? 'ok   ' : 'WRONG'} ${nameOf(index)}: ${health.says}. ${health.more} ${wrong.join('; ')}`)
}

// --- the evening ------------------------------------------------------------------------------------------------

const [one, two, three, four, five] = [0, 1, 2, 3, 4] as const
await Promise.all([one, two, three, four, five].map((index) => cluster.start(index)))
say(`five nodes run in ${home}`)

const rules = [
  {
    rule: 'effect',
    name: 'one receipt',
    prefix: 'refund/',
    receipt: 'receipt',
    severity: 'critical',
    decides: 'person',
  },
  { rule: 'field', name: 'prices', prefix: 'price/', fields: ['amount'], decides: 'agent' },
]
await request(one, 'PUT', '/v1/spaces/shop', { rules, version: 1 })

const flag = (name: string): string => join(home, `flag-${name}`)
/** Ends soon after its start once the flag is there. */
const program = (name: string, words: string): readonly string[] => [
  'sh',
  '-c',
  `while sleep 1; do [ -e ${flag(name)} ] && { echo "${words}" >&2; exit 1; }; done`,
]
const quiet = { command: ['sleep', '1000000'] }
const agentOn = (agent: string, host: number, more: object = {}): object => ({
  agent,
  tenant: `${agent}-inc`,
  plan: 'pro',
  runtime: { ...quiet, host: nameOf(host) },
  ...more,
})
const badPlan = 'Error: model parameter temperature is not known'
const plan = (env: object): object => ({
  plan: 'new',
  runtime: { command: program('none', ''), env, host: nameOf(one) },
})
const files = [
  { plan: 'pro' },
  plan({}),
  { agent: 'ada', tenant: 'ada-inc', plan: 'new' },
  agentOn('bea', five),
  agentOn('dan', one, {
    runtime: { command: program('dan', 'Error: connect ECONNREFUSED crm.dune.example'), host: nameOf(one) },
  }),
  ...['eve', 'hal', 'ivy'].map((agent) => agentOn(agent, two)),
  ...['fay', 'gus'].map((agent) => agentOn(agent, one, { models: { pool: 'basic' } })),
  agentOn('jon', five, { models: { tokens: { amount: 1000, every: 'day' } } }),
  agentOn('kim', five, { channels: { telegram: { secret: 'kim', webhook: 'https://agents.example/kim' } } }),
]
await until('every node has a keeper', async () => {
  const { present = [] } = (await request(one, 'GET', '/v1/spaces/cloud/presence').catch(() => ({}))) as {
    readonly present?: readonly unknown[]
  }
  return present.length >= 5
})
await request(one, 'POST', '/v1/agents/cloud', { files, now: true })
await until('all agents work', async () => {
  const { agents } = (await request(one, 'GET', '/v1/agents?space=cloud&limit=100')) as {
    readonly agents: readonly { readonly phase?: string }[]
  }
  return agents.filter(({ phase }) => phase === 'ready').length === 10
})
await request(one, 'POST', '/v1/spaces/shop/entries/refunds/ops', { type: 'budget', op: 'grant', amount: 100 })
let calm = await healthOf(one)
// A node that has just come still copies what the others had.
for (
  const endMs = performance.now() + hangTimeoutMs;
  calm.troubles.length > 0 && performance.now() < endMs;
  await sleep(300)
)
  calm = await healthOf(one)
say(
  `${calm.troubles.length === 0 ? 'ok   ' : 'WRONG'} before the night: ${calm.says}. ${JSON.stringify(calm.troubles)}`,
)
if (calm.troubles.length > 0) failures++

// --- the night --------------------------------------------------------------------------------------------------

say('node-2 is killed with its keeper and its agents')
cluster.network.up(two, false)
killAll(programs(`node-${two}/`))
say('the clock of node-4 is set three hours ahead, and node-4 starts again')
await cluster.end(four, 'SIGTERM')
cluster.member(four).skew(hoursAhead)
await cluster.start(four)
await Promise.all([
  told({ kind: 'customer', says: /node-2 is silent/, more: /eve-inc, hal-inc and ivy-inc/, does: /moves its agents/ }, [
    one,
    three,
    five,
  ]),
  told({ kind: 'clock', says: /clock of node-4 is 3 h ahead/, more: /./, does: /Set the clock/ }, [one, three, five]),
])

say('both model keys are banned, the webhook of kim answers with 502, and dan crashes again and again')
if (values.short !== true) writeFileSync(flag('dan'), '')
models.state.refused.push('sk-1', 'sk-2')
Object.assign(telegram.state.bots['7:kim'] as object, {
  last_error_date: Math.floor(Date.now() / 1000),
  last_error_message: 'Wrong response from the webhook: 502 Bad Gateway',
  pending_update_count: 4,
})
/** A keeper asks providers now and then. The time counts from its next look. */
const look = (kind: string): Promise<unknown> =>
  request(one, 'POST', '/v1/tasks/cloud', {
    task: `skein:${kind}:look/night`,
    input: { request: 'night', isLookOnly: true },
  })
await Promise.all([look('key'), look('telegram')])
const others = [one, five]
await Promise.all([
  told({ kind: 'customer', says: /No model key works/, more: /fay-inc and gus-inc/, does: /adds a key/ }, others),
  told({ kind: 'customer', says: /kim cannot be reached/, more: /kim-inc.*502/, does: /by itself/ }, others),
  ...(values.short === true
    ? []
    : [told({ kind: 'customer', says: /dan/, more: /dan-inc.*ECONNREFUSED/, does: /./ }, others)]),
])

if (values.short !== true) {
  say('a bad plan is applied, and the tokens of jon and the refunds are used up')
  writeFileSync(flag('plan'), '')
  const bad = { ...plan({}), runtime: { command: program('plan', badPlan), host: nameOf(one) } }
  await request(one, 'POST', '/v1/agents/cloud', { files: [bad] })
  await request(one, 'POST', '/v1/spaces/shop/entries/refunds/ops', { type: 'budget', op: 'spend', amount: 100 })
  const tokens = { type: 'budget', op: 'spend', amount: 1000 }
  await until('the tokens are spent', () =>
    request(one, 'POST', '/v1/spaces/cloud/entries/tokens%2Fjon/ops', tokens).then(
      () => true,
      () => false,
    ),
  )
  await Promise.all([
    told({ kind: 'customer', says: /ada/, more: /ada-inc.*temperature is not known/, does: /./ }, others),
    told({ kind: 'customer', says: /jon has used up its tokens/, more: /jon-inc/, does: /grant/ }, others),
    told({ kind: 'budget', says: /refunds is empty/, more: /wait/, does: /Grant more/ }, others),
  ])
}
say('the disk of node-5 is full')
execFileSync('prlimit', ['--pid', String(cluster.member(five).pid), '--fsize=1'])
await request(five, 'POST', '/v1/spaces/shop/entries/note/ops', { type: 'register', op: 'set', value: 'x' }).catch(
  () => undefined,
)
await told({ kind: 'disk', says: /disk of node-5 is full/, more: /./, does: /Make room/ }, others)

if (values.short !== true) {
  say('node-3 is cut off, and both sides pay three refunds and set 300 prices')
  cluster.between([three], [one, four, five], { cut: 'hold' })
  await told({ kind: 'alone', says: /node-3 reaches no other node/, more: /may be old/, does: /network/ }, [three])
  if ((await healthOf(three)).troubles[0]?.kind !== 'alone') failures++
  await Promise.all(
    [one, three].map(async (index) => {
      for (let at = 0; at < 300; at++) {
        const fields = { amount: 1000 * index + at }
        await request(index, 'POST', `/v1/spaces/shop/entries/price%2F${at}/ops`, { type: 'record', op: 'set', fields })
      }
      for (let at = 0; at < 3; at++) {
        const fields = { receipt: `re_${index}_${at}` }
        await request(index, 'POST', `/v1/spaces/shop/entries/refund%2F${at}/ops`, {
          type: 'record',
          op: 'set',
          fields,
        })
      }
    }),
  )
  cluster.network.heal()
  say('the network is back')
  await told(
    { kind: 'twice', says: /refund\/\d may have been done twice/, more: /pricer-\d and pricer-\d/, does: /Compare/ },
    [one, three, five],
  )
}
for (const index of [one, three, five]) await agree(index)

say('the agents of node-2 are moved to node-3')
await skein(three, 'agents', 'move', '--from', 'node-2', '--to', 'node-3')
await until('the agents of node-2 work again', async () => {
  const { troubles } = await healthOf(three)
  return troubles.every(({ kind, says }) => kind !== 'customer' || !says.startsWith('node-2'))
})
say('ok    they work again')
say(failures === 0 ? 'every trouble was told' : `${failures} troubles were not told as they should be`)
await cluster.close()
process.exit(failures === 0 ? 0 : 1)
