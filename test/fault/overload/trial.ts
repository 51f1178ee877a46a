/** One trial: measures what a fleet needs under a write load, starves it, and times its recovery. */
import { mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '@skein/client'
import { newJoinToken } from '@skein/core'
import { Cluster } from '../../../packages/testing/cluster/cluster.ts'
import { divergentSpaces } from '../../../packages/testing/cluster/convergence.ts'
import { ProcessMember } from '../../../packages/testing/cluster/process-member.ts'
import { Proxies } from '../../../packages/testing/cluster/proxies.ts'
import { Reaper } from '../../../packages/testing/cluster/reaper.ts'
import { coresUsed, starve } from './starvation.ts'

export interface TrialOptions {
  readonly nodes: number
  readonly hasJoinToken: boolean
  readonly writesPerSecond: number
  /** The fleet gets this fraction of the processor time that it needs. */
  readonly share: number
  readonly starvedMs: number
  /** Whether all links are reset as the starvation begins, so that the nodes also have to redial. */
  readonly resetsLinks: boolean
}

const spaceName = 'load'
const warmUpMs = 4_000
const calibrationMs = 4_000
/** A fleet is quiet once it uses at most `quietFactor` times its idle processor time for a whole window. */
const quietWindowMs = 2_000
const quietFactor = 2
/** Polling costs the nodes processor time, so it is slow. */
const pollMs = 500
/** A fleet that has not reached the next stage of its recovery after this long is given up. */
const stageTimeoutMs = 60_000

/**
 * Returns the time from the end of the starvation to the end of the first quiet window, before which the fleet has
 * converged and linked up again. Throws if it does not recover, or has lost an acknowledged write.
 */
export async function runTrial(options: TrialOptions, log: (line: string) => void): Promise<number> {
  const startMs = performance.now()
  const { fleet, pids, network } = await startFleet(options)
  await using _ = fleet
  log(`linked after ${((performance.now() - startMs) / 1000).toFixed(0)} s and ${network.stats.connections} dials`)
  const load = new WriteLoad(fleet.nodes, options.writesPerSecond)
  await load.run(warmUpMs)
  const neededCores = await coresUsed(pids, () => load.run(calibrationMs))
  await until('answer all writes', () => load.pending === 0)
  await fleet.converged()
  await sleep(quietWindowMs)
  const idleCores = await coresUsed(pids, () => sleep(calibrationMs))
  log(`uses ${neededCores.toFixed(2)} cores under load, and ${idleCores.toFixed(2)} when idle`)

  const connectionsBefore = network.stats.connections
  const starvedCores = await coresUsed(pids, async () => {
    const starving = starve(pids, options.share * neededCores, options.starvedMs)
    if (options.resetsLinks) {
      await fleet.partition(...pids.map((_pid, index) => [index]), { mode: 'reset' })
      await fleet.heal()
    }
    await Promise.all([starving, load.run(options.starvedMs)])
  })
  const endMs = performance.now()
  const report = (what: string): void =>
    log(`${((performance.now() - endMs) / 1000).toFixed(1).padStart(5)} s  ${what}`)
  report(`starved at 1/${(neededCores / starvedCores).toFixed(0)} of that; ${load.pending} writes await an answer`)

  await until('answer all writes', () => load.pending === 0)
  report(`${load.acknowledged.length} writes were acknowledged, and ${load.failed} failed`)
  await until('converge', () => isConverged(fleet.nodes))
  report('converged')
  await until('link up', () => isFullyLinked(fleet.nodes))
  report(`all members are alive and linked, after ${network.stats.connections - connectionsBefore} dials`)
  await until('become quiet', async () => {
    const cores = await coresUsed(pids, () => sleep(quietWindowMs))
    report(`${cores.toFixed(2)} cores`)
    return cores <= quietFactor * idleCores && (await isFullyLinked(fleet.nodes)) && (await isConverged(fleet.nodes))
  })
  const recoveryMs = performance.now() - endMs

  const lost = new Set(load.acknowledged)
  for await (const { key } of (fleet.nodes[0] as SkeinClient).space(spaceName).entries()) lost.delete(key)
  if (lost.size > 0) throw new Error(`${lost.size} acknowledged writes are lost, such as ${[...lost][0]}`)
  return recoveryMs
}

/** Like `cluster()`, which always uses a join token and does not reveal its processes. */
async function startFleet({ nodes, hasJoinToken }: TrialOptions) {
  const dir = mkdtempSync(join(tmpdir(), 'skein-overload-'))
  const reaper = new Reaper(dir)
  const network = new Proxies()
  const joinToken = hasJoinToken ? newJoinToken() : undefined
  const members = (await network.openEndpoints(nodes, 'ws')).map((endpoint, index) => {
    const name = `node-${index}`
    const options = { name, agent: `agent-${index}` }
    return new ProcessMember({ index, home: join(dir, name), endpoint, joinToken, reaper, options })
  })
  const fleet = new Cluster({ members, network, reaper, dir, joinToken: joinToken ?? '' })
  try {
    await Promise.all(members.map((_, index) => fleet.restart(index)))
    await fleet.awaitFullMesh()
  } catch (error) {
    await fleet.close()
    throw error
  }
  return { fleet, network, pids: members.map(({ pid }) => pid as number) }
}

/** Writes new records to all nodes in turn, at a fixed rate, whether or not earlier writes have been answered. */
class WriteLoad {
  readonly acknowledged: string[] = []
  failed = 0
  #started = 0
  readonly #clients: readonly SkeinClient[]
  readonly #writesPerSecond: number

  constructor(clients: readonly SkeinClient[], writesPerSecond: number) {
    this.#clients = clients
    this.#writesPerSecond = writesPerSecond
  }

  get pending(): number {
    return this.#started - this.acknowledged.length - this.failed
  }

  async run(durationMs: number): Promise<void> {
    const startMs = performance.now()
    for (let count = 0; count < (durationMs * this.#writesPerSecond) / 1000; count++) {
      const waitMs = startMs + (1000 * count) / this.#writesPerSecond - performance.now()
      if (waitMs > 0) await sleep(waitMs)
      void this.#write(this.#started++)
    }
  }

  async #write(number: number): Promise<void> {
    const client = this.#clients[number % this.#clients.length] as SkeinClient
    const key = `card/${number}`
    try {
      await client
        .space(spaceName)
        .record(key)
        .set({ status: 'doing', title: `Card ${number}`, atMs: Date.now() })
      this.acknowledged.push(key)
    } catch {
      this.failed++
    }
  }
}

/** Unlike `Cluster.converged`, this does not read all entries in order to describe a difference. */
async function isConverged(clients: readonly SkeinClient[]): Promise<boolean> {
  const divergent = await divergentSpaces(clients.map((handle, index) => ({ index, handle, spaces: 'all' })))
  return divergent.length === 0
}

async function isFullyLinked(clients: readonly SkeinClient[]): Promise<boolean> {
  const statuses = await Promise.all(clients.map((client) => client.status()))
  return statuses.every(
    ({ peers }) => peers.filter(({ linked, state }) => linked && state === 'alive').length === clients.length - 1,
  )
}

async function until(what: string, isDone: () => boolean | Promise<boolean>): Promise<void> {
  const deadlineMs = performance.now() + stageTimeoutMs
  while (!(await isDone())) {
    if (performance.now() > deadlineMs) throw new Error(`the fleet did not ${what} within ${stageTimeoutMs / 1000} s`)
    await sleep(pollMs)
  }
}
