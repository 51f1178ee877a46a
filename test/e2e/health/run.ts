/**
 * npm run test:suite -- health: compound faults on five real nodes with ten managed agents. Every node that reaches its
 * peers must report each problem with its cause, the affected customers and a remedy, most severe first. `--short`
 * takes a third of the time. The time to each report is printed but not asserted.
 */
import { execFile, execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { fakeModels, fakeTelegram } from '../../../packages/agents/fakes/index.ts'
import { prng } from '../../../src/base/prng.ts'
import { agentsHealth } from '../../../packages/agents/health.ts'
import { withAddedKinds, type Health } from '../../../packages/health/health-report.ts'
import { TestCluster } from '../../cluster/cluster.ts'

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

const home = mkdtempSync(join(tmpdir(), 'skein-health-'))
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
  const agents = {
    host: nameOf(index),
    repair: 'now',
    secrets,
    adapters: systems,
    sandbox: 'none',
    allow: 'any',
    escalate: [],
  }
  writeFileSync(file, JSON.stringify({ name: nameOf(index), agents }))
  return file
}

const cluster = await TestCluster.open({
  count: 5,
  home,
  random: prng(1),
  hasAdjustableClocks: true,
  args: (index) => ['--config', settingsOf(index)],
})

/** Lists the processes of this run (nodes, controllers and agents), optionally only those of one host. */
function processIds(host = ''): readonly number[] {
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
      // The process has already exited.
    }
  }
}
process.on('exit', () => {
  killAll(processIds())
  // Processes that were just killed may still complete a write.
  if (values.keep !== true) rmSync(home, { recursive: true, force: true, maxRetries: 10 })
})

async function request(index: number, method: string, path: string, body?: unknown): Promise<unknown> {
  const options = { body, headers: { 'skein-agent': `pricer-${index + 1}` }, timeoutMs: 20_000 }
  const answer = await cluster.member(index).request(method, path, options)
  if (answer.kind !== 'response' || answer.status >= 400)
    throw new Error(`${method} ${path}: ${JSON.stringify(answer)}`)
  return answer.body
}

async function until(what: string, condition: () => Promise<boolean>, timeoutMs = 180_000): Promise<void> {
  const endMs = performance.now() + timeoutMs
  while (!(await condition())) {
    if (performance.now() > endMs) throw new Error(`not within ${timeoutMs / 1000} s: ${what}`)
    await sleep(300)
  }
}

const fetchHealth = async (index: number): Promise<Health> => (await request(index, 'GET', '/v1/health')) as Health

let failures = 0
const startedMs = performance.now()
const clock = (): string => `${((performance.now() - startedMs) / 1000).toFixed(0).padStart(4)} s`
const log = (text: string): void => void process.stdout.write(`${clock()}  ${text}\n`)

const problemKinds = withAddedKinds([agentsHealth])

interface Expected {
  readonly kind: string
  readonly summary: RegExp
  /** The cause and the impact. */
  readonly detail: RegExp
  readonly remedy: RegExp
}

const matches = ({ problems }: Health, { kind, summary, detail, remedy }: Expected): boolean =>
  problems.some(
    (problem) =>
      problem.kind === kind &&
      summary.test(problem.summary) &&
      detail.test(problem.detail) &&
      remedy.test(problem.remedy),
  )

/** Waits until all the given nodes report the problem. */
async function expectReported(expected: Expected, by: readonly number[]): Promise<void> {
  const beganMs = performance.now()
  const pending = new Set(by)
  const last = new Map<number, Health>()
  while (pending.size > 0 && performance.now() - beganMs < hangTimeoutMs) {
    for (const index of pending) {
      const health = await fetchHealth(index)
      last.set(index, health)
      if (matches(health, expected)) pending.delete(index)
    }
    await sleep(300)
  }
  const took = ((performance.now() - beganMs) / 1000).toFixed(1)
  const what = `${expected.kind} ${expected.summary.source}`
  if (pending.size === 0) return log(`ok    ${what}: reported by ${by.map(nameOf).join(', ')} after ${took} s`)
  failures++
  log(`WRONG ${what}: not reported by ${[...pending].map(nameOf).join(', ')}`)
  for (const index of pending) log(JSON.stringify(last.get(index), undefined, 1))
}

/** Runs a command as a user would type it. */
function runCommand(name: 'skein' | 'skein-agents', index: number, ...words: readonly string[]): Promise<string> {
  const program = join(import.meta.dirname, `../../../bin/${name}.js`)
  const node = cluster.member(index).url ?? ''
  return new Promise((resolve) => {
    execFile(process.execPath, [program, ...words, '--node', node], { timeout: 60_000 }, (_failed, out) => resolve(out))
  })
}

const summariesOf = ({ summary, problems }: Health): string =>
  [summary, ...problems.map((problem) => problem.summary)].join('\n')

/** Checks that problems are ordered by severity, and that the CLI prints what the HTTP API returns. */
async function checkCommandsAgree(index: number): Promise<void> {
  let [health, healthOutput, status] = [await fetchHealth(index), '', '']
  // The commands run after the HTTP request, and problems may appear or clear in between.
  for (let tries = 0, before = ''; tries < 10 && before !== summariesOf(health); tries++) {
    before = summariesOf(health)
    ;[healthOutput = '', status = ''] = await Promise.all(
      ['health', 'status'].map((command) => runCommand('skein', index, command)),
    )
    health = await fetchHealth(index)
  }
  const wrong: string[] = []
  const ranks = health.problems.map(({ kind }) => problemKinds.indexOf(kind))
  if (ranks.some((rank, at) => rank < (ranks[at - 1] ?? 0))) wrong.push(`the order is ${ranks.join(', ')}`)
  if (!healthOutput.startsWith(`${health.summary}.`))
    wrong.push(`\`skein health\` begins with ${healthOutput.split('\n')[0]}`)
  for (const { summary } of health.problems)
    if (!healthOutput.includes(summary)) wrong.push(`\`skein health\` omits: ${summary}`)
  if (!status.includes(health.summary)) wrong.push(`\`skein status\` omits: ${health.summary}`)
  if (wrong.length > 0) failures++
  log(
    `${wrong.length === 0 ? 'ok   ' : 'WRONG'} ${nameOf(index)}: ${health.summary}. ${health.detail} ${wrong.join('; ')}`,
  )
}

// --- setup ------------------------------------------------------------------------------------------------------

const [one, two, three, four, five] = [0, 1, 2, 3, 4] as const
for (const index of [one, two, three, four, five]) {
  cluster.member(index).program = join(import.meta.dirname, '../../../packages/agents/main.ts')
}
await cluster.startAll()
await cluster.awaitFullMesh()
log(`five nodes run in ${home}`)

const rules = [
  {
    rule: 'effect',
    name: 'one receipt',
    prefix: 'refund/',
    receipt: 'receipt',
    severity: 'critical',
    needsPerson: true,
  },
  { rule: 'field', name: 'prices', prefix: 'price/', fields: ['amount'], needsPerson: false },
]
await request(one, 'PUT', '/v1/spaces/shop', { rules, version: 1 })

const flag = (name: string): string => join(home, `flag-${name}`)
/** A command that exits with an error within a second, once its flag file exists. */
const program = (name: string, message: string): readonly string[] => [
  'sh',
  '-c',
  `while sleep 1; do [ -e ${flag(name)} ] && { echo "${message}" >&2; exit 1; }; done`,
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
await until('every node has a controller', async () => {
  const { present = [] } = (await request(one, 'GET', '/v1/spaces/cloud/presence').catch(() => ({}))) as {
    readonly present?: readonly unknown[]
  }
  return present.length >= 5
})
await request(one, 'POST', '/v1/agents/cloud', { manifests: files, now: true })
await until('all agents work', async () => {
  const { agents } = (await request(one, 'GET', '/v1/agents?space=cloud&limit=100')) as {
    readonly agents: readonly { readonly phase?: string }[]
  }
  return agents.filter(({ phase }) => phase === 'ready').length === 10
})
await request(one, 'POST', '/v1/spaces/shop/entries/refunds/ops', { type: 'budget', op: 'grant', amount: 100 })
let initial = await fetchHealth(one)
// A node that has just joined may still be catching up.
for (
  const endMs = performance.now() + hangTimeoutMs;
  initial.problems.length > 0 && performance.now() < endMs;
  await sleep(300)
)
  initial = await fetchHealth(one)
log(
  `${initial.problems.length === 0 ? 'ok   ' : 'WRONG'} before any fault: ${initial.summary}. ${JSON.stringify(initial.problems)}`,
)
if (initial.problems.length > 0) failures++

// --- faults -----------------------------------------------------------------------------------------------------

log('node-2 is killed with its controller and its agents')
killAll(processIds(`node-${two}/`))
log('the clock of node-4 is set three hours ahead, and node-4 starts again')
await cluster.stop(four)
cluster.member(four).skew(hoursAhead)
await cluster.restart(four)
await Promise.all([
  expectReported(
    {
      kind: 'customer',
      summary: /node-2 is unreachable/,
      detail: /eve-inc, hal-inc and ivy-inc/,
      remedy: /move its agents/,
    },
    [one, three, five],
  ),
  expectReported({ kind: 'clock', summary: /clock of node-4 is 3 h ahead/, detail: /./, remedy: /Correct the clock/ }, [
    one,
    three,
    five,
  ]),
])

log('both model keys are banned, the webhook of kim responds with 502, and dan is in a crash loop')
if (values.short !== true) writeFileSync(flag('dan'), '')
models.state.revoked.push('sk-1', 'sk-2')
Object.assign(telegram.state.bots['7:kim'] as object, {
  last_error_date: Math.floor(Date.now() / 1000),
  last_error_message: 'Wrong response from the webhook: 502 Bad Gateway',
  pending_update_count: 4,
})
/** Controllers poll providers infrequently, so trigger a sweep instead of waiting for one. */
const requestSweep = (kind: string): Promise<unknown> =>
  request(one, 'POST', '/v1/tasks/cloud', {
    task: `skein:${kind}:look/health`,
    input: { request: 'health', isLookOnly: true },
  })
await Promise.all([requestSweep('key'), requestSweep('telegram')])
const others = [one, five]
await Promise.all([
  expectReported(
    { kind: 'customer', summary: /No usable model key/, detail: /fay-inc and gus-inc/, remedy: /Add a key/ },
    others,
  ),
  expectReported(
    { kind: 'customer', summary: /kim cannot be reached/, detail: /kim-inc.*502/, remedy: /automatically/ },
    others,
  ),
  ...(values.short === true
    ? []
    : [expectReported({ kind: 'customer', summary: /dan/, detail: /dan-inc.*ECONNREFUSED/, remedy: /./ }, others)]),
])

if (values.short !== true) {
  log('a bad plan is applied, and the tokens of jon and the refunds are used up')
  writeFileSync(flag('plan'), '')
  const bad = { ...plan({}), runtime: { command: program('plan', badPlan), host: nameOf(one) } }
  await request(one, 'POST', '/v1/agents/cloud', { manifests: [bad] })
  await request(one, 'POST', '/v1/spaces/shop/entries/refunds/ops', { type: 'budget', op: 'spend', amount: 100 })
  const tokens = { type: 'budget', op: 'spend', amount: 1000 }
  await until('the tokens are spent', () =>
    request(one, 'POST', '/v1/spaces/cloud/entries/tokens%2Fjon/ops', tokens).then(
      () => true,
      () => false,
    ),
  )
  await Promise.all([
    expectReported(
      { kind: 'customer', summary: /ada/, detail: /ada-inc.*temperature is not known/, remedy: /./ },
      others,
    ),
    expectReported(
      { kind: 'customer', summary: /jon has exhausted its token budget/, detail: /jon-inc/, remedy: /grant/ },
      others,
    ),
    expectReported(
      { kind: 'budget', summary: /refunds is exhausted/, detail: /Blocked tasks/, remedy: /Grant more/ },
      others,
    ),
  ])
}
log('the disk of node-5 is full')
execFileSync('prlimit', ['--pid', String(cluster.member(five).pid), '--fsize=1'])
await request(five, 'POST', '/v1/spaces/shop/entries/note/ops', { type: 'register', op: 'set', value: 'x' }).catch(
  () => undefined,
)
await expectReported(
  { kind: 'disk', summary: /disk of node-5 is full/, detail: /./, remedy: /enlarge the disk/ },
  others,
)

if (values.short !== true) {
  log('node-3 is partitioned, and both sides pay three refunds and set 300 prices')
  await cluster.partition([three], [one, four, five])
  await expectReported(
    { kind: 'isolated', summary: /node-3 cannot reach any peer/, detail: /may be stale/, remedy: /network/ },
    [three],
  )
  if ((await fetchHealth(three)).problems[0]?.kind !== 'isolated') failures++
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
  await cluster.heal()
  log('the partition heals')
  await expectReported(
    {
      kind: 'duplicate',
      summary: /refund\/\d may have been executed twice/,
      detail: /pricer-\d and pricer-\d/,
      remedy: /Compare/,
    },
    [one, three, five],
  )
}
for (const index of [one, three, five]) await checkCommandsAgree(index)

log('the agents of node-2 are moved to node-3')
await runCommand('skein-agents', three, 'move', '--from', 'node-2', '--to', 'node-3')
await until('the agents of node-2 work again', async () => {
  const { problems } = await fetchHealth(three)
  return problems.every(({ kind, summary }) => kind !== 'customer' || !summary.startsWith('node-2'))
})
log('ok    they work again')
log(failures === 0 ? 'every problem was reported' : `${failures} problems were not reported as expected`)
await cluster.close()
process.exit(failures === 0 ? 0 : 1)
