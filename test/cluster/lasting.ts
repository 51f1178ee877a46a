/**
 * The space that lasts for a whole endurance run: long logs, counters, accounts, a document, a card and tasks. Its agents
 * work through all rounds. It is read after each of them while they go on, and completely at the end.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import type { SkeinClient } from '../../packages/client/index.ts'
import { createWorker } from '../../packages/worker/index.ts'
import type { Prng } from '../../src/base/prng.ts'
import { appendItem, fillLongLog, increment, longLog, readAccounts, transfer, useScratchEntry } from './activities.ts'
import { Agent, type Connection } from './agent.ts'
import type { Expectations } from './checker.ts'
import { convergenceTimeoutMs, type Fleet } from './fleet.ts'
import { History, type ListedTask, type ReadBound, type Result, type Work } from './history.ts'
import {
  addTask,
  documentKey,
  editDocument,
  markersIn,
  maxThinkMs,
  taskNames,
  updatePlan,
  writeNote,
} from './lasting-work.ts'
import { McpAgent } from './mcp-agent.ts'
import type { TestMember } from './member.ts'
import { listOnAllNodes, propagationMs } from './round.ts'
import { counters } from './workload.ts'

const space = 'lasting'
/** The first hosts have an MCP agent each. */
export const mcpHosts = 2
const maxTaskMs = 500
/**
 * Only ends a hang. If a node is killed while it hands a task over, the task waits for its lease, and then for a backoff.
 * The lease of an MCP agent lasts ten minutes.
 */
const tasksTimeoutMs = 720_000
const unfinishedStates = ['ready', 'waiting', 'blocked', 'running'] as const
const common = [appendItem, appendItem, appendItem, increment, transfer, readAccounts, updatePlan, writeNote]

export class LastingSpace {
  readonly history: History
  readonly problems: string[] = []
  readonly mcpAgents: readonly McpAgent[]
  readonly #fleet: Fleet
  readonly #random: Prng
  readonly #agents: readonly Agent[]
  readonly #stopWorkers = new AbortController()

  constructor(fleet: Fleet, random: Prng) {
    const { cluster, connections, typescript, settings } = fleet
    const history = new History(join(settings.home, 'lasting.jsonl'), space)
    this.history = history
    this.#fleet = fleet
    this.#random = random
    this.#agents = connections.map((connection, at) => {
      const stays = connection.settings.nodes.length === 1
      const own = [stays ? useScratchEntry : editDocument, typescript.includes(connection) ? addTask : editDocument]
      return new Agent(connection, { lanes: 1, maxThinkMs, activities: [...common, ...own] }, history, random.fork(at))
    })
    this.mcpAgents = cluster.hosts
      .slice(0, mcpHosts)
      .map((host, at) => new McpAgent(connections.length + at, host, history, random.fork(100 + at)))
  }

  get expectations(): Expectations {
    return {
      nodes: this.#fleet.cluster.members.length,
      propagationMs,
      maxClockSkewMs: 0,
      requiredWork: ['add-task', 'append', 'call', 'edit', 'incr', 'read-items', 'run-task', 'transfer', 'update'],
      requiredClients: [...this.#agents, ...this.mcpAgents].map(({ name }) => name),
    }
  }

  async start(): Promise<void> {
    const { cluster, typescript } = this.#fleet
    await fillLongLog(cluster.member(0), this.history)
    await cluster.converged({ timeoutMs: convergenceTimeoutMs })
    await Promise.all(this.#agents.map((agent) => agent.start()))
    await Promise.all(this.mcpAgents.map((agent) => agent.start(cluster)))
    for (const connection of typescript) this.#startWorker(connection)
  }

  /** After a heal: the node must sync, and then show all that was acknowledged since the run began. */
  async readWhileBusy(member: TestMember): Promise<void> {
    const bound = { syncedMs: this.history.nowMs }
    try {
      await member.handle.synced({ peers: this.#fleet.cluster.members.length - 1, timeoutMs: convergenceTimeoutMs })
    } catch (error) {
      return void this.problems.push(`${space} was not read on node ${member.index}: ${(error as Error).message}`)
    }
    await this.#readEntries(member, bound)
  }

  /** Stops the agents, lets the workers end all tasks, and reads everything on every node. */
  async finish(): Promise<void> {
    const { problems } = this
    const { cluster } = this.#fleet
    problems.push(...(await Promise.all([...this.#agents, ...this.mcpAgents].map((agent) => agent.stop()))).flat())
    const { handle } = cluster.member(0)
    await handle.synced({ peers: cluster.members.length - 1, timeoutMs: convergenceTimeoutMs })
    const endMs = performance.now() + tasksTimeoutMs
    while (performance.now() < endMs && (await hasUnfinishedTasks(handle))) await sleep(500)
    problems.push(...(await cluster.convergenceProblems(convergenceTimeoutMs)))
    problems.push(...(await Promise.all(this.#agents.map((agent) => agent.missedChanges()))).flat())
    for (const member of cluster.members) {
      await this.#readEntries(member, { final: true })
      await this.#read(member, { f: 'read-tasks', key: space }, { final: true }, async () => ({
        tasks: await listTasks(member.handle, space),
      }))
    }
    await listOnAllNodes(cluster, this.history)
  }

  async close(): Promise<void> {
    this.#stopWorkers.abort()
    for (const agent of this.#agents) agent.abandon()
    this.problems.push(...(await Promise.all(this.mcpAgents.map((agent) => agent.close()))).flat())
    this.history.close()
  }

  #startWorker(connection: Connection): void {
    const { history } = this
    const { name } = connection.settings
    const { signal } = this.#stopWorkers
    const worker = createWorker(connection.client.space(space))
    let runs = 0
    worker.task<string, string>(taskNames.worker, {
      key: (input) => input,
      run: async (_input, { id: key }) => {
        await sleep(this.#random.below(maxTaskMs))
        const { node, run } = connection.place
        const result = `${name}.${++runs}`
        history.end(history.invoke(name, node, run, { f: 'run-task', key, result }), 'ok', {})
        return result
      },
    })
    worker.work({ concurrency: 2, signal }).catch((error: unknown) => {
      if (!signal.aborted) this.problems.push(`the worker of ${name} failed: ${inspect(error)}`)
    })
  }

  async #readEntries(member: TestMember, bound: ReadBound): Promise<void> {
    const handle = member.handle.space(space)
    await this.#read(member, { f: 'read-items', key: longLog }, bound, async () => ({
      elements: (await handle.log(longLog).get()).value.map(String),
    }))
    await this.#read(member, { f: 'read-items', key: documentKey }, bound, async () => ({
      elements: markersIn((await handle.text(documentKey).get()).value),
    }))
    for (const key of counters) {
      await this.#read(member, { f: 'read-counter', key }, bound, async () => ({
        sum: Number((await handle.counter(key).get()).value),
      }))
    }
  }

  async #read({ index, run }: TestMember, work: Work, bound: ReadBound, read: () => Promise<Result>): Promise<void> {
    const id = this.history.invoke('reader', index, run, work, bound)
    this.history.end(id, 'ok', { result: await read() })
  }
}

async function hasUnfinishedTasks(client: SkeinClient): Promise<boolean> {
  const pages = await Promise.all(unfinishedStates.map((state) => client.call('listTasks', { space, state, limit: 1 })))
  return pages.some(({ tasks, cursor }) => tasks.length > 0 || cursor !== undefined)
}

export async function listTasks(client: SkeinClient, name: string): Promise<Record<string, ListedTask>> {
  const tasks: Record<string, ListedTask> = {}
  let cursor: string | undefined
  do {
    const page = await client.call('listTasks', { space: name, ...(cursor !== undefined && { cursor }) })
    for (const { id, state, result } of page.tasks) tasks[id] = { state, result }
    ;({ cursor } = page)
  } while (cursor !== undefined)
  return tasks
}
