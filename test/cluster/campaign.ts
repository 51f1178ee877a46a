/**
 * One campaign: clients run while faults are injected. Then all faults heal, every node is read, and the checker
 * verifies the history.
 */
import { join } from 'node:path'
import { mkdirSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { prng } from '../../src/base/prng.ts'
import { check, type Anomaly } from './checker.ts'
import { TestCluster, type TransportKind, type NetworkKind } from './cluster.ts'
import { Nemesis, maxSkewMs, plan, type PlannedFault } from './faults.ts'
import { History } from './history.ts'
import { LongLivedClient } from './long-lived-clients.ts'
import { Client, budgets, readAll, type SharedKeys } from './workload.ts'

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
  readonly planned: readonly PlannedFault[]
}

/** Twice the maximum redial delay after a partition. Must be less than `faultFreeMs` in faults.ts. */
const propagationMs = 30_000
const convergenceTimeoutMs = 60_000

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
  const planned = plan(random.fork(1), nodes, lengthMs, withClocks)
  writeFileSync(join(home, 'faults.json'), `${JSON.stringify(planned, undefined, 1)}\n`)
  const history = new History(join(home, 'history.jsonl'))
  const cluster = await TestCluster.open({
    count: nodes,
    home,
    random: random.fork(2),
    alteration,
    network,
    transport,
    hasAdjustableClocks: withClocks,
  })
  const problems: string[] = []
  const shared: SharedKeys = { registers: [] }
  const clients = Array.from(
    { length: nodes + 2 },
    (_, number) => new Client(number, cluster, history, random.fork(100 + number), shared),
  )
  const reader = new Client(clients.length, cluster, history, random.fork(99), shared)
  const nemesis = new Nemesis(cluster, history)
  const stats: Record<string, number> = {}
  let isStopped = false
  let longLived: readonly LongLivedClient[] = []
  let work: readonly Promise<unknown>[] = []
  try {
    await cluster.startAll()
    for (let node = 0; node < nodes; node++) {
      for (const key of budgets) await reader.do({ f: 'grant', key, amount: 20 }, { node })
    }
    longLived = await Promise.all(
      cluster.members.map((member) => LongLivedClient.open(member, history, random.fork(200 + member.index), shared)),
    )
    const sessions = longLived.map((client) => client.run(() => isStopped))
    work = [...clients.map((client) => client.run(() => isStopped)), ...sessions]
    const faults = nemesis.run(planned)
    await Promise.all([faults, sleep(lengthMs)])
    history.fault('everything is healed')
    isStopped = true
    await Promise.all(work)
    for (const problem of await Promise.all(sessions)) if (problem !== undefined) problems.push(problem)
    const healedMs = performance.now()
    problems.push(...(await cluster.convergenceProblems(convergenceTimeoutMs)))
    stats['ms to converge'] = Math.round(performance.now() - healedMs)
    for (const problem of await Promise.all(longLived.map((client) => client.missed()))) {
      if (problem !== undefined) problems.push(problem)
    }
    await readAll(reader, nodes, shared.registers)
    problems.push(...cluster.crashes)
  } catch (error) {
    // Most likely a node that does not start. The history until then is still checked.
    problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isStopped = true
    await cluster.close()
    await Promise.all(longLived.map((client) => client.close()))
    await Promise.allSettled(work)
    history.close()
  }
  const { wallClockShiftMs } = history
  const maxClockSkewMs = wallClockShiftMs + (withClocks ? 2 * maxSkewMs : 0)
  const verdict = check(history.events, { nodes, propagationMs, maxClockSkewMs })
  stats['ms the wall clock moved'] = wallClockShiftMs
  for (const [name, number] of nemesis.stats) stats[`fault: ${name}`] = number
  if (cluster.network instanceof Proxies) {
    for (const [name, count] of Object.entries<number>({ ...cluster.network.stats })) stats[`network: ${name}`] = count
  }
  return { anomalies: verdict.anomalies, problems, stats: { ...verdict.stats, ...stats }, planned }
}

export function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}
