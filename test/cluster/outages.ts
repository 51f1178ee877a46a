/**
 * Racers contend on every host while each node in turn is frozen, cut off, killed and restarted. Only one fault is active
 * at a time, so the run can tell what each costs. One of the nodes is the home of the racers' space.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { prng } from '../../src/base/prng.ts'
import { listAll } from './activities.ts'
import { faultsOf, stackOf, type Campaign } from './campaign.ts'
import { check } from './checker.ts'
import { isOk, of, operationsOf, type Anomaly, type Of } from './checks/operations.ts'
import { TestCluster, type TransportKind } from './cluster.ts'
import { History } from './history.ts'
import { Racer } from './racer.ts'

const raceIntervalMs = 30
/** An outage lasts until each racer on another node has made this many writes. */
const writesPerOutage = 30
/** A write that waits this long has waited for the failed node. */
const delayedMs = 200
/** Of the writes of one racer in one outage. One is expected, and the rest is a margin for a busy machine. */
const maxDelayedWrites = 3
const convergenceTimeoutMs = 60_000

interface Outage {
  /** Whether it is a partition or a crash, across which two winners may both have a turn. */
  readonly splits: boolean
  begin(cluster: TestCluster, node: number): unknown
  end(cluster: TestCluster, node: number): unknown
}

const outages: Readonly<Record<string, Outage>> = {
  freeze: {
    splits: false,
    begin: (cluster, node) => cluster.member(node).pause(),
    end: (cluster, node) => cluster.member(node).resume(),
  },
  restart: {
    splits: false,
    begin: (cluster, node) => cluster.stop(node),
    end: (cluster, node) => cluster.restart(node),
  },
  kill: {
    splits: true,
    begin: (cluster, node) => cluster.kill(node),
    end: (cluster, node) => cluster.restart(node),
  },
  partition: {
    splits: true,
    begin: (cluster, node) => cluster.partition([node]),
    end: (cluster) => cluster.heal(),
  },
}

export interface OutageSettings {
  readonly seed: number
  readonly nodes: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly transport: TransportKind
}

export async function runOutages({ seed, nodes, home, alteration, transport }: OutageSettings): Promise<Campaign> {
  mkdirSync(home, { recursive: true })
  const history = new History(join(home, 'history.jsonl'))
  const cluster = await TestCluster.open({ count: nodes, home, random: prng(seed), alteration, transport })
  const racers = cluster.members.map((member) => new Racer(member, history, raceIntervalMs))
  const anomalies: Anomaly[] = []
  const problems: string[] = []
  const stats: Record<string, number> = {}
  let isStopped = false
  let work: readonly Promise<void>[] = []
  try {
    await cluster.startAll()
    await cluster.awaitFullMesh()
    await cluster.delay(1, { jitterMs: 4 })
    history.connected(true)
    work = racers.map((racer) => racer.run(() => isStopped))
    await untilWritten(racers)
    for (const [name, outage] of Object.entries(outages)) {
      for (const { index: node } of cluster.members) {
        const fromMs = history.nowMs
        history.fault(`the ${name} of node ${node} begins`)
        if (outage.splits) history.connected(false)
        await outage.begin(cluster, node)
        await untilWritten(racers.toSpliced(node, 1))
        // A node that returns on a busy machine may stall several times while it starts, and each stall is a fault.
        anomalies.push(...repeatedDelays(swapsSince(history, fromMs), `the ${name} of node ${node}`))
        history.fault(`the ${name} of node ${node} is over`)
        await outage.end(cluster, node)
        await cluster.awaitFullMesh()
        await untilWritten(racers)
        history.connected(true)
        addFigures(stats, name, swapsSince(history, fromMs))
      }
    }
    isStopped = true
    await Promise.all(work)
    problems.push(...(await cluster.convergenceProblems(convergenceTimeoutMs)))
    for (const { index, run, handle } of cluster.members) {
      const id = history.invoke('reader', index, run, { f: 'read-all', key: history.space }, { final: true })
      history.end(id, 'ok', { result: { listing: await listAll(handle, history.space) } })
    }
    problems.push(...cluster.crashes)
  } catch (error) {
    problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    isStopped = true
    await cluster.close()
    await Promise.allSettled(work)
    history.close()
  }
  const verdict = check(history.events, { nodes, propagationMs: Infinity, maxClockSkewMs: 0 })
  anomalies.push(...verdict.anomalies)
  return { anomalies, problems, stats: { ...verdict.stats, ...stats }, faults: faultsOf(history) }
}

async function untilWritten(racers: readonly Racer[]): Promise<void> {
  const goals = racers.map((racer) => ({ racer, writes: racer.writes + writesPerOutage }))
  const endMs = performance.now() + convergenceTimeoutMs
  while (goals.some(({ racer, writes }) => racer.writes < writes)) {
    if (performance.now() > endMs) throw new Error(`a racer did not make ${writesPerOutage} writes`)
    await sleep(raceIntervalMs)
  }
}

function swapsSince({ events }: History, fromMs: number): Of<'swap'>[] {
  return of(operationsOf(events), 'swap').filter(({ endMs }) => endMs > fromMs)
}

function repeatedDelays(swaps: readonly Of<'swap'>[], outage: string): Anomaly[] {
  const delayed = swaps.filter(({ result: { waitedMs = 0 } }) => waitedMs >= delayedMs)
  return [...Map.groupBy(delayed, ({ node }) => node)]
    .filter(([, evidence]) => evidence.length > maxDelayedWrites)
    .map(([node, evidence]) => ({
      check: 'one delay',
      message: `${outage} delayed ${evidence.length} writes on node ${node}`,
      evidence,
    }))
}

function addFigures(stats: Record<string, number>, outage: string, swaps: readonly Of<'swap'>[]): void {
  const races = [...Map.groupBy(swaps.filter(isOk), ({ work }) => `${work.key} ${work.version}`).values()]
  const waitsMs = swaps.map(({ result: { waitedMs = 0 } }) => waitedMs)
  const add = (name: string, { length }: readonly unknown[]): void =>
    void (stats[`${outage}: ${name}`] = (stats[`${outage}: ${name}`] ?? 0) + length)
  add('races', races)
  add(
    'with several winners',
    races.filter(({ length }) => length > 1),
  )
  add(
    'delayed writes',
    waitsMs.filter((ms) => ms >= delayedMs),
  )
  const slowest = `slowest wait in a ${outage}, ms`
  stats[slowest] = Math.max(stats[slowest] ?? 0, ...waitsMs)
}
