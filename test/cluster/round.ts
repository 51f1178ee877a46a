/**
 * One round, in a space of its own: callers work while faults are injected, and go on while the fleet heals. Every node
 * is read before they stop and again afterwards. A campaign is one round, and an endurance run has many.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Prng } from '../../src/base/prng.ts'
import { advanceJob, fillLongLog, holdClaim, listAll, usePrivateEntry, useSharedEntries } from './activities.ts'
import { Agent, type Connection, type Workload } from './agent.ts'
import { alterations } from './alterations.ts'
import { cardRules, HotCards, reviewCard, writeCard } from './cards.ts'
import type { Expectations } from './checker.ts'
import type { TestCluster } from './cluster.ts'
import { awaitEscalations } from './escalations.ts'
import { maxSkewMs, Nemesis, plan, type Retirement } from './faults.ts'
import { convergenceTimeoutMs, type Fleet } from './fleet.ts'
import { History, type Work } from './history.ts'
import { Newcomer } from './newcomer.ts'
import { Racer } from './racer.ts'
import { budgets, Client, counters, readAll, sets, type SharedKeys } from './workload.ts'

/** How hard the callers work. */
export interface Load {
  /** Of each agent. */
  readonly typescriptLanes: number
  readonly pythonLanes: number
  readonly maxThinkMs: number
  readonly httpClients: number
  readonly raceIntervalMs: number
  readonly hotIntervalMs: number
  readonly newcomerPauseMs: number
}

export interface RoundSettings {
  readonly space: string
  /** The directory for its history and its plan of faults. */
  readonly home: string
  readonly random: Prng
  readonly load: Load
  /** Whether a card has a full conflict before the faults begin, which takes a while. */
  readonly overfills: boolean
}

export interface FaultSettings {
  readonly lengthMs: number
  readonly withClocks: boolean
  readonly survivor?: number
  readonly retireGuest?: Retirement
  /** The numbers of further agents whose connections fail. */
  readonly otherAgents?: readonly number[]
}

/** Twice the maximum redial delay after a partition. Must be less than `faultFreeMs` in faults.ts. */
export const propagationMs = 30_000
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

const common = [useSharedEntries, useSharedEntries, writeCard, writeCard, writeCard, holdClaim]
const privateWork = [usePrivateEntry, usePrivateEntry, usePrivateEntry]
const jobs = [advanceJob, advanceJob, advanceJob]

export class Round {
  readonly history: History
  /** Problems that the history does not show, such as nodes that did not converge. */
  readonly problems: string[] = []
  readonly stats: Record<string, number> = {}
  readonly #fleet: Fleet
  readonly #settings: RoundSettings
  readonly #hotCards: HotCards
  readonly #shared: SharedKeys = { registers: [] }
  readonly #reader: Client
  readonly #agents: readonly Agent[]
  #isStopped = false
  #work: readonly Promise<unknown>[] = []

  constructor(fleet: Fleet, settings: RoundSettings) {
    const { space, home, random, load } = settings
    mkdirSync(home, { recursive: true })
    this.history = new History(join(home, 'history.jsonl'), space)
    this.#fleet = fleet
    this.#settings = settings
    this.#hotCards = new HotCards(load.hotIntervalMs)
    this.#reader = new Client(load.httpClients, fleet.cluster, this.history, random.fork(99), this.#shared)
    this.#agents = fleet.connections.map(
      (each) => new Agent(each, this.#workloadOf(each), this.history, random.fork(200 + each.settings.number)),
    )
  }

  /** Creates the space, and starts the callers. Call it while all nodes are linked. */
  async start(): Promise<void> {
    const { history } = this
    const { cluster } = this.#fleet
    const { random, load, overfills } = this.#settings
    cluster.member(0).handle.space(history.space, cardRules({ hasPolicies: true }))
    await fillLongLog(cluster.member(0), history)
    for (const { index: node } of cluster.hosts) {
      for (const key of budgets) await this.#reader.do({ f: 'grant', key, amount: 20 }, { node })
    }
    this.problems.push(...(await cluster.spaceConvergenceProblems(history.space, convergenceTimeoutMs)))
    if (overfills) await this.#hotCards.overfill(cluster, history)
    await Promise.all(this.#agents.map((agent) => agent.start()))
    const clients = Array.from(
      { length: load.httpClients },
      (_, number) => new Client(number, cluster, history, random.fork(100 + number), this.#shared),
    )
    const racers = cluster.hosts.map((host) => new Racer(host, history, load.raceIntervalMs))
    const newcomer = new Newcomer(cluster.member(cluster.hosts.length), history, random.fork(4), load.newcomerPauseMs)
    this.#work = [...clients, ...racers, newcomer].map((caller) => caller.run(() => this.#isStopped))
  }

  /** Resolves when the last fault has ended, and every node is up. */
  async injectFaults({ retireGuest, otherAgents, ...settings }: FaultSettings): Promise<void> {
    const { cluster, typescript, python } = this.#fleet
    const { random, home } = this.#settings
    const numbers = [typescript, python].map((team) => team.map((each) => each.settings.number))
    const teams = [...numbers, otherAgents ?? []].filter(({ length }) => length > 0)
    const planned = plan(random.fork(1), { ...settings, nodes: cluster.hosts.length, teams })
    writeFileSync(join(home, 'faults.json'), `${JSON.stringify(planned, undefined, 1)}\n`)
    const nemesis = new Nemesis(cluster, this.history, retireGuest)
    await nemesis.run(planned)
    this.history.fault('everything is healed')
    for (const [name, number] of nemesis.stats) this.stats[`fault: ${name}`] = number
  }

  /** Waits for the nodes to sync and for conflicts to escalate, while the callers go on. */
  async heal(): Promise<void> {
    const { history, stats } = this
    const { cluster, endpoints, settings } = this.#fleet
    const healedMs = performance.now()
    const { handle } = cluster.member(0)
    const escalated = awaitEscalations(handle, history, endpoints, this.#hotCards)
    this.problems.push(...(await readWhileBusy(cluster, history, this.#reader)))
    stats['ms to sync under load'] = Math.round(performance.now() - healedMs)
    if (alterations[settings.alteration ?? '']?.breaksTurns !== true) void noteFullMesh(cluster, history)
    await escalated
    stats['ms to escalate under load'] = Math.round(performance.now() - healedMs)
    // A policy that decided between the final listings would make them differ.
    handle.space(history.space, cardRules({ hasPolicies: false }))
    await handle.flush()
  }

  /** Stops the callers, and reads everything on every node. */
  async finish(): Promise<void> {
    const { history, problems } = this
    const { cluster } = this.#fleet
    this.#isStopped = true
    problems.push(...(await Promise.all(this.#agents.map((agent) => agent.stop()))).flat())
    await Promise.all(this.#work)
    const stoppedMs = performance.now()
    problems.push(...(await cluster.spaceConvergenceProblems(history.space, convergenceTimeoutMs)))
    this.stats['ms to converge'] = Math.round(performance.now() - stoppedMs)
    problems.push(...(await Promise.all(this.#agents.map((agent) => agent.missedChanges()))).flat())
    await readAll(this.#reader, cluster.members.length, this.#shared.registers)
    await listOnAllNodes(cluster, history)
  }

  /** Ends the history. The callers of a round that was not finished end once the fleet is closed. */
  async close(): Promise<void> {
    this.#isStopped = true
    for (const agent of this.#agents) agent.abandon()
    await Promise.allSettled(this.#work)
    this.history.close()
    this.stats['ms the wall clock moved'] = this.history.wallClockShiftMs
  }

  expectations({ withClocks }: Pick<FaultSettings, 'withClocks'>): Expectations {
    return {
      nodes: this.#fleet.cluster.members.length,
      propagationMs,
      maxClockSkewMs: this.history.wallClockShiftMs + (withClocks ? 2 * maxSkewMs : 0),
      requiredWork,
      requiredClients: this.#agents.map(({ name }) => name),
    }
  }

  /** An agent that stays with its host also decides conflicts there, and one on each host writes the hot cards. */
  #workloadOf(connection: Connection): Workload {
    const { typescriptLanes, pythonLanes, maxThinkMs } = this.#settings.load
    const stays = connection.settings.nodes.length === 1
    if (this.#fleet.python.includes(connection)) {
      const own = stays ? [...privateWork, reviewCard] : [useSharedEntries, ...jobs]
      return { lanes: pythonLanes, maxThinkMs, activities: [...common, useSharedEntries, ...own] }
    }
    if (!stays) return { lanes: typescriptLanes, maxThinkMs, activities: [...common, ...jobs] }
    const activities = [...common, ...privateWork, reviewCard, reviewCard]
    return { lanes: typescriptLanes, maxThinkMs, activities, routine: this.#hotCards.write }
  }
}

export async function listOnAllNodes(cluster: TestCluster, history: History): Promise<void> {
  for (const { index, run, handle } of cluster.members) {
    const id = history.invoke('reader', index, run, { f: 'read-all', key: history.space }, { final: true })
    history.end(id, 'ok', { result: { listing: await listAll(handle, history.space) } })
  }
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
