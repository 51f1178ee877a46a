/** Conditional writes on three daemons, beside the compare-and-set of JetStream with three replicas, etcd and Redis. */
import { installPackages, versions } from '../convergence/competitors/packages.ts'
import { programVersion } from '../convergence/competitors/program.ts'
import { endWithSignals, say } from '../convergence/run.ts'
import { exactly } from '../harness/measure.ts'
import type { Figure, Outcome, Plan, Suite } from '../harness/scenario.ts'
import { inFolder } from '../harness/temp-dir.ts'
import { connectAll, type Deployment } from './deployment.ts'
import { faults, underFault } from './faults.ts'
import { bankOf, startSkein, type SkeinDeployment } from './skein.ts'
import { contendedTransfers, uncontendedTransfers, warmUpBank, type Bank, type Load } from './transfers.ts'
import { hotKey, oneClient, uncontended, warmUp } from './updates.ts'

/** One way. The goal is for the time of an uncontended update, relative to that of JetStream. */
const delays = [
  { delayMs: 0, goal: { atMost: 2 } },
  { delayMs: 20, goal: { atMost: 1 } },
] as const

/** JetStream elects a leader 4 to 9 s after it has lost one, so a fault lasts longer than that. */
const sizes = {
  full: { warmUpWrites: 2_000, latencyRounds: 5, rounds: 3, sliceMs: 500, creations: 1_000, faultMs: 10_000 },
  quick: { warmUpWrites: 40, latencyRounds: 1, rounds: 1, sliceMs: 200, creations: 100, faultMs: 1_000 },
} as const

/** The packages of the other systems may not be installed, so the compiler must not follow these imports. */
const jetStreamAdapter = new URL('../convergence/competitors/nats-compare-and-set.ts', import.meta.url).href
const etcdAdapter = new URL('../convergence/competitors/etcd-transactions.ts', import.meta.url).href
const redisAdapter = new URL('../convergence/competitors/redis-transactions.ts', import.meta.url).href

/** One way. */
const transferDelayMs = 30

const transferSizes = {
  full: { rounds: 5, sliceMs: 4_000, latencyRounds: 9 },
  quick: { rounds: 1, sliceMs: 1_000, latencyRounds: 3 },
} as const

const transferDurability =
  'Durability: every system syncs a commit before it acknowledges it. Skein syncs on the host of the agent, Redis on its only server, and etcd on a majority of its members.'

type StartBank = (stack: AsyncDisposableStack, dir: string, hostCount: number) => Promise<Bank>

async function withDeployments(
  measure: (skein: SkeinDeployment, jetStream: Deployment) => Promise<Outcome>,
): Promise<Outcome> {
  const version = programVersion('nats-server')
  const missing = version === undefined ? 'nats-server is not installed' : await installPackages(say)
  if (missing !== undefined) return { figures: [], leftOut: missing }
  const { startJetStream } = (await import(jetStreamAdapter)) as {
    startJetStream: (dir: string) => Promise<Deployment>
  }
  endWithSignals()
  return inFolder(async (dir) => {
    const started = await Promise.all([startSkein(dir), startJetStream(dir)])
    await using skein = started[0]
    await using jetStream = started[1]
    const { figures, notes = [] } = await measure(skein, jetStream)
    return { figures, notes: [`nats-server ${version}, ${versions('@nats-io/kv')}.`, ...notes] }
  })
}

function atDelay(delayMs: number, figures: readonly Figure[]): Figure[] {
  return figures.map((figure) => ({ ...figure, name: `${delayMs} ms: ${figure.name}` }))
}

async function healthy(skein: SkeinDeployment, jetStream: Deployment, { quick, progress }: Plan): Promise<Outcome> {
  const size = quick ? sizes.quick : sizes.full
  await using stack = new AsyncDisposableStack()
  const { clients } = await connectAll(stack, skein)
  const ours = { name: skein.name, clients }
  const synced = { name: 'Skein at disk', clients: clients.map((client) => client.synced) }
  const local = { name: 'Skein with local', clients: clients.map((client) => client.local) }
  const theirs = { name: jetStream.name, clients: (await connectAll(stack, jetStream)).clients }
  progress('warming up')
  for (const contender of [ours, theirs]) await warmUp(contender, size.warmUpWrites)
  const figures: Figure[] = []
  for (const { delayMs, goal } of delays) {
    for (const { servers } of [skein, jetStream]) await servers.delay(delayMs)
    const sliceMs = size.sliceMs * (delayMs === 0 ? 1 : 2)
    progress(`${delayMs} ms: uncontended`)
    const latencySize = { ...size, sliceMs, rounds: size.latencyRounds }
    const measured = await uncontended([ours, theirs, synced, local], latencySize, goal)
    progress(`${delayMs} ms: hot key`)
    measured.push(...(await hotKey([ours, theirs, local], { ...size, sliceMs: 2 * sliceMs })))
    progress(`${delayMs} ms: one client`)
    measured.push(...(await oneClient([ours, theirs, local], { ...size, sliceMs })))
    figures.push(...atDelay(delayMs, measured))
  }
  return { figures }
}

/** The load is light, so both systems suffer each fault at the same time. */
async function faulty(skein: Deployment, jetStream: Deployment, { quick, progress }: Plan): Promise<Outcome> {
  const { faultMs } = quick ? sizes.quick : sizes.full
  const figures: Figure[] = []
  const reasons = new Set<string>()
  for (const { delayMs } of quick ? delays.slice(1) : delays) {
    for (const { servers } of [skein, jetStream]) await servers.delay(delayMs)
    for (const fault of faults) {
      progress(`${delayMs} ms: ${fault.name}`)
      const results = await Promise.all([skein, jetStream].map((of) => underFault(of, fault, faultMs, of === skein)))
      for (const result of results) {
        figures.push(...atDelay(delayMs, result.figures))
        for (const reason of result.reasons) reasons.add(reason)
      }
    }
  }
  return { figures, notes: [...reasons].slice(0, 10).map((reason) => `A call failed in ${reason}`) }
}

async function transfers(fleet: Omit<Load, 'sliceMs'>, { quick, progress }: Plan): Promise<Outcome> {
  const programs = ['etcd', 'redis-server'].map((name) => ({ name, version: programVersion(name) }))
  const absent = programs.find(({ version }) => version === undefined)
  const missing = absent ? `${absent.name} is not installed` : await installPackages(say)
  if (missing !== undefined) return { figures: [], leftOut: missing }
  const { startEtcdBank } = (await import(etcdAdapter)) as { startEtcdBank: StartBank }
  const { startRedisBank } = (await import(redisAdapter)) as { startRedisBank: StartBank }
  const { rounds, sliceMs, latencyRounds } = quick ? transferSizes.quick : transferSizes.full
  const { hostCount } = fleet
  const load = { ...fleet, sliceMs }
  endWithSignals()
  return inFolder(async (dir) => {
    await using stack = new AsyncDisposableStack()
    const skein = stack.use(await startSkein(dir, { hostCount }))
    const ours = await bankOf(skein)
    const banks = [
      ours,
      await startEtcdBank(stack, dir, hostCount),
      await startRedisBank(stack, dir, hostCount),
    ] as const
    // WATCH is a state of the connection, so the agents of Redis cannot share one.
    const sharing = { ...ours, name: 'Skein, one client per host', sharesConnections: true }
    const figures: Figure[] = []
    progress('warming up')
    for (const bank of banks) await warmUpBank(bank, { ...load, sliceMs: bank === ours ? sliceMs : sliceMs / 4 })
    for (const delayMs of hostCount > 1 ? [0, transferDelayMs] : [0]) {
      progress(`${delayMs} ms: contended`)
      for (const bank of banks) await bank.delay(delayMs)
      figures.push(...atDelay(delayMs, await contendedTransfers([...banks, sharing], load, rounds)))
    }
    if (hostCount > 1) {
      progress('uncontended')
      for (const bank of banks) figures.push(...(await uncontendedTransfers(bank, transferDelayMs, latencyRounds)))
    }
    const conflicts = await stack.use(await skein.connect(0)).countConflicts()
    figures.push({ name: 'conflicts, Skein', unit: 'entries', value: exactly(conflicts), goal: { atMost: 0 } })
    const notes = [
      `${programs.map(({ name, version }) => `${name} ${version}`).join(', ')}, ${versions('@redis/client')}.`,
      transferDurability,
      `The commits of an agent are those within one round of ${sliceMs / 1000} s.`,
    ]
    return { figures, notes }
  })
}

export const coordination: Suite = {
  name: 'coordination',
  description:
    'conditional writes on three daemons, beside JetStream R3, etcd and Redis (needs nats-server, etcd and redis-server)',
  scenarios: [
    {
      name: 'healthy',
      measures: 'conditional writes without a fault, at 0 and 20 ms one way between the hosts',
      run: (plan) => withDeployments((skein, jetStream) => healthy(skein, jetStream, plan)),
    },
    {
      name: 'faults',
      measures: 'three hosts race for ten cards a second, while the home or the leader fails',
      run: (plan) => withDeployments((skein, jetStream) => faulty(skein, jetStream, plan)),
    },
    {
      name: 'transfers on three hosts',
      measures: 'transactions of 12 agents on 4 keys, and of one alone, beside etcd and Redis, at 0 and 30 ms one way',
      run: (plan) => transfers({ hostCount: 3, agentsPerHost: 4 }, plan),
    },
    {
      name: 'transfers on one node',
      measures: 'transactions of 48 agents on 4 keys, on a single daemon, etcd member or Redis server',
      run: (plan) => transfers({ hostCount: 1, agentsPerHost: 48 }, plan),
    },
  ],
}
