/**
 * One campaign: clients run while faults are injected. Then all faults heal, every node is read, and the checker
 * verifies the history.
 */
import { join } from 'node:path'
import { mkdirSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../src/base/prng.ts'
import { check, type Anomaly } from './checker.ts'
import { Cluster, type TransportKind, type NetworkKind } from './cluster.ts'
import { Nemesis, maxSkewMs, plan, type Planned } from './faults.ts'
import { History } from './history.ts'
import { LongLivedClient } from './long-lived-clients.ts'
import { Client, budgets, readAll, type Shared } from './workload.ts'

export interface CampaignSettings {
  readonly seed: number
  readonly nodes: number
  readonly lengthMs: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly way?: NetworkKind
  readonly transport?: TransportKind
}

export interface Campaign {
  readonly anomalies: readonly Anomaly[]
  /** Problems that the history does not show: nodes that exited, or that did not converge. */
  readonly problems: readonly string[]
  readonly figures: Readonly<Record<string, number>>
  readonly planned: readonly Planned[]
}

/** Twice the maximum redial delay after a partition. Must be less than `calmMs` in faults.ts. */
const spreadsWithinMs = 30_000
const convergesWithinMs = 60_000

export async function campaign({
  seed,
  nodes,
  lengthMs,
  home,
  alteration,
  way = 'proxies',
  transport = 'ws',
}: CampaignSettings): Promise<Campaign> {
  mkdirSync(home, { recursive: true })
  const chance = prng(seed)
  const withClocks = chance.fork(3).chance(0.5)
  const planned = plan(chance.fork(1), nodes, lengthMs, withClocks)
  writeFileSync(join(home, 'faults.json'), `${JSON.stringify(planned, undefined, 1)}\n`)
  const history = new History(join(home, 'history.jsonl'))
  const cluster = await Cluster.open({
    count: nodes,
    home,
    chance: chance.fork(2),
    alteration,
    way,
    transport,
    isAstray: withClocks,
  })
  const problems: string[] = []
  const shared: Shared = { registers: [] }
  const clients = Array.from(
    { length: nodes + 2 },
    (_, number) => new Client(number, cluster, history, chance.fork(100 + number), shared),
  )
  const reader = new Client(clients.length, cluster, history, chance.fork(99), shared)
  const nemesis = new Nemesis(cluster, history)
  const figures: Record<string, number> = {}
  let isOver = false
  let residents: readonly LongLivedClient[] = []
  let work: readonly Promise<unknown>[] = []
  try {
    await Promise.all(cluster.members.map(({ index }) => cluster.start(index)))
    for (let node = 0; node < nodes; node++) {
      for (const key of budgets) await reader.do({ f: 'grant', key, amount: 20 }, { node })
    }
    residents = await Promise.all(
      cluster.members.map((member) => LongLivedClient.open(member, history, chance.fork(200 + member.index), shared)),
    )
    const stays = residents.map((resident) => resident.run(() => isOver))
    work = [...clients.map((client) => client.run(() => isOver)), ...stays]
    const faults = nemesis.run(planned)
    await Promise.all([faults, sleep(lengthMs)])
    history.fault('everything is healed')
    isOver = true
    await Promise.all(work)
    for (const wrong of await Promise.all(stays)) if (wrong !== undefined) problems.push(wrong)
    const healedMs = performance.now()
    const unequal = await cluster.equalWithin(convergesWithinMs)
    figures['ms to equal'] = Math.round(performance.now() - healedMs)
    if (unequal !== undefined)
      problems.push(`not equal ${convergesWithinMs / 1000} s after everything was healed:\n${unequal}`)
    for (const wrong of await Promise.all(residents.map((resident) => resident.missed()))) {
      if (wrong !== undefined) problems.push(wrong)
    }
    await readAll(reader, nodes, shared.registers)
    for (const { index, crashes } of cluster.members) {
      for (const crash of crashes) problems.push(`node ${index}: ${crash}, and nobody had asked for it`)
    }
  } catch (error) {
    // Most likely a node that does not start. The history until then is still checked.
    problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isOver = true
    await cluster.close()
    await Promise.all(residents.map((resident) => resident.close()))
    await Promise.allSettled(work)
    history.close()
  }
  const { wallMovedMs } = history
  const clocksApartMs = wallMovedMs + (withClocks ? 2 * maxSkewMs : 0)
  const verdict = check(history.events, { nodes, spreadsWithinMs, clocksApartMs })
  figures['ms the wall clock moved'] = wallMovedMs
  for (const [name, number] of nemesis.figures) figures[`fault: ${name}`] = number
  const { connections, resets, bytes } = cluster.network.figures
  Object.assign(figures, { 'network: connections': connections, 'network: resets': resets, 'network: bytes': bytes })
  return { anomalies: verdict.anomalies, problems, figures: { ...verdict.figures, ...figures }, planned }
}

export function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}
