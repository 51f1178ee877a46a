/**
 * One campaign: callers work while faults are injected, and go on while the fleet heals. Every node is read before
 * they stop and again afterwards, and the checker verifies the history.
 */
import { join } from 'node:path'
import { cpSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { connect } from '../../packages/client/index.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { prng } from '../../src/base/prng.ts'
import { PythonProcess, pythonForms } from '../support/python-proxy.ts'
import { hasPython, pythonClientDir } from '../support/python.test-kit.ts'
import { advanceJob, fillLongLog, holdClaim, listAll, usePrivateEntry, useSharedEntries } from './activities.ts'
import { Agent, type AgentSettings } from './agent.ts'
import { alterations } from './alterations.ts'
import { cardRules, HotCards, reviewCard, writeCard } from './cards.ts'
import { check } from './checker.ts'
import { isOk, operationsOf, type Anomaly } from './checks/operations.ts'
import { TestCluster, type TransportKind, type NetworkKind } from './cluster.ts'
import { awaitEscalations, Endpoints } from './escalations.ts'
import { Nemesis, maxSkewMs, plan } from './faults.ts'
import { History, type Work } from './history.ts'
import { fillArchive, Newcomer } from './newcomer.ts'
import { Racer } from './racer.ts'
import { Client, budgets, counters, readAll, sets, space, type SharedKeys } from './workload.ts'

export interface CampaignSettings {
  readonly seed: number
  readonly nodes: number
  readonly lengthMs: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly network?: NetworkKind
  readonly transport?: TransportKind
}

export interface Campaign {
  readonly anomalies: readonly Anomaly[]
  /** Problems that the history does not show: nodes that exited, or that did not converge. */
  readonly problems: readonly string[]
  readonly stats: Readonly<Record<string, number>>
  /** What the nemesis did and when, in the time of the history. */
  readonly faults: readonly string[]
}

/** Twice the maximum redial delay after a partition. Must be less than `faultFreeMs` in faults.ts. */
const propagationMs = 30_000
const convergenceTimeoutMs = 60_000
/** Shorter than many faults. */
const impatientTimeoutMs = 3_000
const raceIntervalMs = 200
/** A run in which one of these never succeeds proves too little to pass. */
const requiredWork: readonly Work['f'][] = [
  'add',
  'advance',
  'append',
  'call',
  'read-archive',
  'ready',
  'review',
  'set',
  'swap',
  'transfer',
  'update',
]

export async function campaign({
  seed,
  nodes,
  lengthMs,
  home,
  alteration,
  network = 'proxies',
  transport = 'ws',
}: CampaignSettings): Promise<Campaign> {
  mkdirSync(home, { recursive: true })
  const random = prng(seed)
  const withClocks = random.fork(3).chance(0.5)
  const hotCards = new HotCards()
  const endpoints = new Endpoints(join(home, 'endpoints'))
  using python = hasPython ? startPython(home, alteration) : undefined
  const teams = [agentsOf(nodes, hotCards)]
  if (python !== undefined) teams.push(pythonAgentsOf(python, nodes, teams.flat().length, seed))
  const team = teams.flat()
  const numbers = teams.map((each) => each.map(({ number }) => number))
  const planned = plan(random.fork(1), { nodes, teams: numbers, lengthMs, withClocks })
  writeFileSync(join(home, 'faults.json'), `${JSON.stringify(planned, undefined, 1)}\n`)
  const history = new History(join(home, 'history.jsonl'))
  const cluster = await TestCluster.open({
    count: nodes,
    hasGuest: true,
    home,
    random: random.fork(2),
    alteration,
    network,
    transport,
    hasAdjustableClocks: withClocks,
    args: () => endpoints.args,
  })
  const problems: string[] = []
  const shared: SharedKeys = { registers: [] }
  const clients = Array.from(
    { length: nodes },
    (_, number) => new Client(number, cluster, history, random.fork(100 + number), shared),
  )
  const reader = new Client(clients.length, cluster, history, random.fork(99), shared)
  const agents = team.map((settings) => new Agent(settings, cluster, history, random.fork(200 + settings.number)))
  const newcomer = new Newcomer(cluster.member(nodes), history, random.fork(4))
  const racers = cluster.hosts.map((host) => new Racer(host, history, raceIntervalMs))
  const nemesis = new Nemesis(cluster, history)
  const stats: Record<string, number> = {}
  let isStopped = false
  let work: readonly Promise<unknown>[] = []
  try {
    await cluster.startAll()
    await cluster.awaitFullMesh()
    cluster.member(0).handle.space(space, cardRules({ hasPolicies: true }))
    await fillArchive(cluster.member(0).handle, random.fork(5))
    await fillLongLog(cluster.member(0), history)
    for (let node = 0; node < nodes; node++) {
      for (const key of budgets) await reader.do({ f: 'grant', key, amount: 20 }, { node })
    }
    await cluster.converged({ timeoutMs: convergenceTimeoutMs })
    await hotCards.overfill(cluster, history)
    await Promise.all(agents.map((agent) => agent.start()))
    work = [...clients, ...racers, newcomer].map((caller) => caller.run(() => isStopped))
    await nemesis.run(planned)
    history.fault('everything is healed')
    const healedMs = performance.now()
    const { handle } = cluster.member(0)
    const escalated = awaitEscalations(handle, history, endpoints, hotCards)
    problems.push(...(await readWhileBusy(cluster, history, reader)))
    stats['ms to sync under load'] = Math.round(performance.now() - healedMs)
    if (alterations[alteration ?? '']?.breaksTurns !== true) void noteFullMesh(cluster, history)
    await escalated
    stats['ms to escalate under load'] = Math.round(performance.now() - healedMs)
    // A policy that decided between the final listings would make them differ.
    handle.space(space, cardRules({ hasPolicies: false }))
    await handle.flush()
    isStopped = true
    problems.push(...(await Promise.all(agents.map((agent) => agent.stop()))).flat())
    await Promise.all(work)
    const stoppedMs = performance.now()
    problems.push(...(await cluster.convergenceProblems(convergenceTimeoutMs)))
    stats['ms to converge'] = Math.round(performance.now() - stoppedMs)
    problems.push(...(await Promise.all(agents.map((agent) => agent.missedChanges()))).flat())
    await readAll(reader, cluster.members.length, shared.registers)
    for (const { index, run, handle } of cluster.members) {
      const id = history.invoke('reader', index, run, { f: 'read-all', key: space }, { final: true })
      history.end(id, 'ok', { result: { listing: await listAll(handle) } })
    }
    problems.push(...cluster.crashes)
  } catch (error) {
    // Most likely a node that does not start. The history until then is still checked.
    problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isStopped = true
    await Promise.all(agents.map((agent) => agent.close()))
    await cluster.close()
    await Promise.allSettled(work)
    history.close()
  }
  const { wallClockShiftMs } = history
  const maxClockSkewMs = wallClockShiftMs + (withClocks ? 2 * maxSkewMs : 0)
  const verdict = check(history.events, { nodes: cluster.members.length, propagationMs, maxClockSkewMs })
  for (const f of requiredWork) {
    if (verdict.stats[`ok: ${f}`] === undefined) problems.push(`no ${f} succeeded, so its checks judged nothing`)
  }
  const succeeded = Map.groupBy(operationsOf(history.events).filter(isOk), ({ client }) => client)
  for (const { name } of team) if (!succeeded.has(name)) problems.push(`no call of ${name} succeeded`)
  stats['ms the wall clock moved'] = wallClockShiftMs
  for (const [name, number] of nemesis.stats) stats[`fault: ${name}`] = number
  if (cluster.network instanceof Proxies) {
    for (const [name, count] of Object.entries<number>({ ...cluster.network.stats })) stats[`network: ${name}`] = count
  }
  return { anomalies: verdict.anomalies, problems, stats: { ...verdict.stats, ...stats }, faults: faultsOf(history) }
}

export function faultsOf({ events }: History): string[] {
  return events.flatMap((event) => (event.type === 'fault' ? [`${event.ms.toFixed(0)} ms: ${event.message}`] : []))
}

const common = [useSharedEntries, useSharedEntries, writeCard, writeCard, writeCard, holdClaim]

/** One agent stays with each host, where it also decides conflicts and writes the hot cards. Two more may use any host. */
function agentsOf(nodes: number, hotCards: HotCards): AgentSettings[] {
  const hosts = Array.from({ length: nodes }, (_, node) => node)
  const staying = hosts.map((node) => ({
    nodes: [node],
    // Some calls wait out every fault and are resent, and others are given up.
    timeoutMs: node % 2 === 0 ? Infinity : impatientTimeoutMs,
    activities: [...common, usePrivateEntry, usePrivateEntry, usePrivateEntry, reviewCard, reviewCard],
    routine: hotCards.write,
  }))
  const roaming = [hosts, hosts.toReversed()].map((order) => ({
    nodes: order,
    timeoutMs: 10_000,
    activities: [...common, advanceJob, advanceJob, advanceJob],
  }))
  return [...staying, ...roaming].map((settings, number) => ({
    ...settings,
    number,
    name: `agent-${number}`,
    connect,
    lanes: 6,
  }))
}

/** Starts Python on a copy of its client, to which the alteration applies. */
function startPython(home: string, alteration: string = ''): PythonProcess {
  const sources = 'clients/python/skein_client'
  cpSync(join(pythonClientDir, 'skein_client'), join(home, sources), { recursive: true })
  for (const { file, from, to } of alterations[alteration]?.edits ?? []) {
    const path = join(home, file)
    if (file.startsWith(sources))
      writeFileSync(
        path,
        readFileSync(path, 'utf8').replace(from, () => to),
      )
  }
  return new PythonProcess(join(home, sources, '..'))
}

/** Each Python client has an agent that stays with a host, and one that may use any. The seed decides which waits. */
function pythonAgentsOf(python: PythonProcess, nodes: number, firstNumber: number, seed: number): AgentSettings[] {
  const agents = pythonForms.flatMap((form, at) => {
    const hosts = Array.from({ length: nodes }, (_, node) => (node + at + seed) % nodes)
    const client: Pick<AgentSettings, 'connect' | 'lanes'> = {
      connect: (options) => python.connect(form, options),
      lanes: 3,
    }
    const staying = {
      name: `${form}-staying`,
      nodes: hosts.slice(0, 1),
      timeoutMs: (at + seed) % 2 === 0 ? Infinity : impatientTimeoutMs,
      activities: [...common, useSharedEntries, usePrivateEntry, usePrivateEntry, usePrivateEntry, reviewCard],
    }
    const roaming = {
      name: `${form}-roaming`,
      nodes: hosts,
      timeoutMs: 10_000,
      activities: [...common, useSharedEntries, useSharedEntries, advanceJob, advanceJob, advanceJob],
    }
    return [staying, roaming].map((settings) => ({ ...settings, ...client }))
  })
  return agents.map((settings, at) => ({ ...settings, number: firstNumber + at }))
}

/** Records when all nodes are linked again, unless the campaign ends first. */
async function noteFullMesh(cluster: TestCluster, history: History): Promise<void> {
  const [meshed] = await Promise.allSettled([cluster.awaitFullMesh()])
  if (meshed.status === 'fulfilled') history.connected(true)
}

/** Judges the heal while all callers keep writing: each node must sync with all others, and then show their writes. */
async function readWhileBusy(cluster: TestCluster, history: History, reader: Client): Promise<string[]> {
  const bound = { syncedMs: history.nowMs }
  const problems = cluster.members.map(async ({ index: node, handle }) => {
    try {
      await handle.synced({ peers: cluster.members.length - 1, timeoutMs: convergenceTimeoutMs })
    } catch (error) {
      return [`node ${node} did not sync while agents kept writing: ${(error as Error).message}`]
    }
    for (const key of sets) await reader.do({ f: 'read-set', key }, { node, bound })
    for (const key of counters) await reader.do({ f: 'read-counter', key }, { node, bound })
    return []
  })
  return (await Promise.all(problems)).flat()
}

export function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}
