/**
 * Applications that work while their nodes are upgraded, and remember every write that was confirmed to them. Each uses
 * the client and the worker library of its node's version, so it is replaced together with its node.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import type { RejectedError, createWorker } from '../../../packages/worker/index.ts'
import type { SkeinClient, connect } from '../../../packages/client/index.ts'
import type { TestMember } from '../../cluster/member.ts'
import { allPages, hangTimeoutMs, type Requester } from './api.ts'
import { Orders } from './orders.ts'
import type { Version } from './versions.ts'

const space = 'shop'
const notes = 'notes'
const money = 'money'
const pauseMs = 400
/** The attempts of a replaced application are lost after this time, and a worker of either version retries them. */
const leaseMs = 15_000
/** After the last upgrade, all writes and tasks must finish within this time. */
const finishTimeoutMs = 60_000
/** The applications share this many entries of each type. */
const sharedEntries = 3
/** A workflow takes many writes, so an application places an order only in every fifth round. */
const roundsPerOrder = 5

/** What an application imports from the libraries of its version. */
interface Library {
  readonly connect: typeof connect
  readonly createWorker: typeof createWorker
  readonly RejectedError: typeof RejectedError
}

interface Resource {
  readonly id: string
}

/** Sends refunds and emails. It deduplicates refunds by idempotency key, and can be queried for emails. */
class Provider {
  /** Receipts, by task id. */
  readonly receipts: Map<string, string> = new Map()
  readonly duplicates: string[] = []
  readonly orders: Orders = new Orders(space)
  readonly #keys = new Set<string>()

  async act(task: string, key?: string): Promise<Resource> {
    await sleep(20)
    const resource = { id: `${task} ${key ?? ''}` }
    if (key !== undefined && this.#keys.has(key)) return resource
    if (key !== undefined) this.#keys.add(key)
    if (this.receipts.has(task)) this.duplicates.push(task)
    this.receipts.set(task, resource.id)
    return resource
  }

  async find(task: string): Promise<Resource | undefined> {
    const id = this.receipts.get(task)
    return id === undefined ? undefined : { id }
  }
}

/** A process that writes entries, adds tasks and runs them, through one node. */
class Application {
  readonly name: string
  readonly version: Version
  /** The confirmed values, by the key of their entry. */
  readonly written: Map<string, string[]> = new Map()
  /** Errors that stopped its worker or its writes before it was closed. */
  readonly errors: string[] = []
  confirmed = 0
  readonly #client: SkeinClient
  readonly #closed = new AbortController()
  readonly #writing: Promise<void>
  readonly #lastWrite = new AbortController()

  static async open(name: string, member: TestMember, version: Version, provider: Provider): Promise<Application> {
    const modules = (await Promise.all(version.libraries.map((path) => import(path)))) as readonly object[]
    const library = Object.assign({}, ...modules) as Library
    // On a busy machine, a restart takes longer than a client waits by default.
    const client = await library.connect({
      node: `unix:${member.socket}`,
      agent: name,
      timeoutMs: hangTimeoutMs,
    })
    return new Application(name, version, client, library, provider)
  }

  private constructor(name: string, version: Version, client: SkeinClient, library: Library, provider: Provider) {
    this.name = name
    this.version = version
    this.#client = client
    const worker = library.createWorker(client.space(space))
    const receipt = ({ id }: Resource): string => id
    const key = (order: string): string => order
    const refund = worker.task<string, Resource>('refund', {
      key,
      leaseMs,
      run: (order, { idempotencyKey }) => provider.act(`refund/${order}`, idempotencyKey),
      once: { receipt, idempotencyWindowMs: 3_600_000 },
      spend: () => ({ budget: money, amount: 1 }),
    })
    const mail = worker.task<string, Resource>('mail', {
      key,
      leaseMs,
      run: (order) => provider.act(`mail/${order}`),
      once: {
        receipt,
        find: (order) => provider.find(`mail/${order}`),
        visibilityDelayMs: 100,
      },
    })
    const { schedule, place } = provider.orders.define(worker, library.RejectedError, leaseMs)
    const { signal } = this.#closed
    const failed = (error: unknown): void => {
      if (!signal.aborted) this.errors.push(String(error))
    }
    void worker.work({ concurrency: 4, signal }).catch(failed)
    const addTasks = (order: string, number: number): readonly Promise<unknown>[] => [
      refund.add(order),
      mail.add(order),
      ...(number % roundsPerOrder === 1 ? [place(order, Math.floor(number / roundsPerOrder))] : []),
    ]
    this.#writing = schedule()
      .then(() => this.#write(addTasks))
      .catch(failed)
  }

  async #write(addTasks: (order: string, number: number) => readonly Promise<unknown>[]): Promise<void> {
    for (let number = 1; !this.#lastWrite.signal.aborted; number++) {
      const value = `${this.name}-${number}`
      await Promise.all([...this.#writeEntries(value, number % sharedEntries), ...addTasks(value, number)])
      await Promise.all([sleep(pauseMs), this.#awaitPeers()])
    }
  }

  /** On a busy machine, this lowers the load instead of letting a node fall behind. A peer may be restarting. */
  async #awaitPeers(): Promise<void> {
    const round = this.#client.space(space).counter('rounds').incr()
    await round.reached({ peers: 'alive', timeoutMs: 10_000 }).catch(() => undefined)
  }

  #writeEntries(value: string, at: number): readonly Promise<void>[] {
    const shop = this.#client.space(space)
    const write = async (key: string, to: (key: string) => { readonly durable: Promise<unknown> }): Promise<void> => {
      await to(key).durable
      this.confirmed++
      this.written.set(key, [...(this.written.get(key) ?? []), value])
    }
    return [
      write(`log-${at}`, (key) => shop.log(key).append(value)),
      write(`list-${at}`, (key) => shop.list(key).insert(0, value)),
      write(`set-${at}`, (key) => shop.set(key).add(value)),
      write(`text-${at}`, (key) => shop.text(key).insert(0, `${value} `)),
      write(`doc-${at}`, (key) => shop.doc(key).set([value], value)),
      write(`record-${at}`, (key) => shop.record(key).set({ [value]: value })),
      write(`register-${value}`, (key) => shop.register(key).set(value)),
    ]
  }

  /** Adds no more work, and resolves when all writes are confirmed. */
  stopWriting(): Promise<void> {
    this.#lastWrite.abort()
    return this.#writing
  }

  /** Stops abruptly. Unconfirmed writes and running attempts are abandoned. */
  async close(): Promise<void> {
    this.#lastWrite.abort()
    this.#closed.abort()
    await this.#client.close({ timeoutMs: 0 }).catch(() => undefined)
  }
}

/** An agent that adds tasks through `skein mcp`. */
class McpAgent {
  /** The ids of the tasks that were confirmed to it. */
  readonly added: string[] = []
  readonly #client = new Client({ name: 'agent', version: '1' })
  #adding: Promise<void> = Promise.resolve()
  #isClosed = false

  async open(name: string, member: TestMember, { program }: Version): Promise<void> {
    const env = { SKEIN_NODE: `unix:${member.socket}`, PATH: process.env['PATH'] ?? '' }
    const args = [program, 'mcp', '--tools', 'work']
    await this.#client.connect(new StdioClientTransport({ command: process.execPath, args, env, stderr: 'ignore' }))
    this.#adding = this.#add(name).catch((error: unknown) => {
      if (!this.#isClosed) throw error
    })
  }

  async #add(name: string): Promise<void> {
    for (let number = 1; !this.#isClosed; number++) {
      const task = `note/${name}-${number}`
      const call = { name: 'add_task', arguments: { space: notes, task, input: number } }
      // A call that a restart interrupts is reported to the agent as an error.
      if ((await this.#client.callTool(call)).isError !== true) this.added.push(task)
      await sleep(pauseMs)
    }
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await this.#client.close().catch(() => undefined)
    await this.#adding
  }
}

export class Applications {
  readonly #members: readonly TestMember[]
  readonly #provider = new Provider()
  /** All applications so far, including replaced ones. */
  readonly #all: Application[] = []
  /** The running applications, by the index of their node. */
  readonly #running = new Map<number, Application>()
  /** The agents of the first node. The last one is running. */
  readonly #agents: McpAgent[] = []
  readonly #disputes: string[] = []
  #isOver = false
  #disputing: Promise<void> = Promise.resolve()

  constructor(members: readonly TestMember[]) {
    this.#members = members
  }

  /** Starts an application on each node, and an MCP agent on the first. `request` reaches any node. */
  async open(version: Version, request: Requester): Promise<void> {
    const rules = [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }]
    await request('PUT', '/v1/spaces/orders', { version: 1, rules })
    await request('POST', `/v1/spaces/${space}/entries/${money}/ops`, { type: 'budget', op: 'grant', amount: 10_000 })
    for (const member of this.#members) await this.start(member, version)
    this.#disputing = this.#dispute()
  }

  /** Stops what runs on this node, unless it has the node's next version. In that case it must reconnect. */
  async stopUnless({ index }: TestMember, next: Version): Promise<void> {
    const application = this.#running.get(index)
    if (application === undefined || application.version === next) return
    this.#running.delete(index)
    await Promise.all([application.close(), index === 0 ? this.#agents.at(-1)?.close() : undefined])
  }

  /** Starts an application of this version on the node, unless one is running there. */
  async start(member: TestMember, version: Version): Promise<void> {
    if (this.#running.has(member.index)) return
    const name = `app${this.#all.length}-${version.number.replaceAll('.', '-')}`
    const application = await Application.open(name, member, version, this.#provider)
    this.#all.push(application)
    this.#running.set(member.index, application)
    if (member.index !== 0) return
    const agent = new McpAgent()
    this.#agents.push(agent)
    await agent.open(name, member, version)
  }

  /** Two agents record different receipts for one order, which violates a rule of the space. The nodes take turns. */
  async #dispute(): Promise<void> {
    for (let number = 1; !this.#isOver; number++) {
      const up = this.#members.filter(({ isRunning }) => isRunning)
      const path = `/v1/spaces/orders/entries/refund-${number}/ops`
      const responses = []
      for (const agent of ['ada', 'cyd']) {
        const body = { type: 'record', op: 'set', fields: { receipt: `${agent}-${number}` } }
        responses.push(await up[number % up.length]?.request('POST', path, { body, headers: { 'skein-agent': agent } }))
      }
      const isWritten = responses.every((response) => response?.kind === 'response' && response.status === 200)
      if (isWritten) this.#disputes.push(`refund-${number}`)
      await sleep(4 * pauseMs)
    }
  }

  /** Resolves when all writes are confirmed and all tasks have finished, or when the tasks take too long. */
  async finish(request: Requester): Promise<void> {
    this.#isOver = true
    const confirmed = Promise.all([
      this.#disputing,
      this.#agents.at(-1)?.close(),
      ...[...this.#running.values()].map((application) => application.stopWriting()),
    ])
    const timeout = sleep(finishTimeoutMs).then(() => Promise.reject(new Error('some writes were never confirmed')))
    await Promise.race([confirmed, timeout])
    await this.#provider.orders.cancel(request)
    for (const untilMs = performance.now() + finishTimeoutMs; performance.now() < untilMs; await sleep(500)) {
      const { spaces } = await request('GET', `/v1/tasks?space=${space}`)
      const all = (spaces as readonly { readonly all: Readonly<Record<string, number>> }[])[0]?.all
      if (all !== undefined && (all['ready'] ?? 0) + (all['waiting'] ?? 0) + (all['running'] ?? 0) === 0) return
    }
  }

  async close(): Promise<void> {
    this.#isOver = true
    await Promise.all([...this.#running.values(), ...this.#agents.slice(-1)].map((running) => running.close()))
  }

  /** Returns descriptions of lost writes, duplicate effects and wrong charges. */
  async findings(requesters: readonly Requester[]): Promise<readonly string[]> {
    const { receipts, duplicates, orders } = this.#provider
    const findings = [
      ...orders.findings(),
      ...duplicates.map((task) => `the provider has done ${task} twice`),
      ...this.#all.flatMap(({ name, errors }) => errors.map((error) => `${name} failed: ${error}`)),
      ...this.#all.flatMap(({ name, confirmed }) => (confirmed === 0 ? [`no write of ${name} was confirmed`] : [])),
      ...this.#agents.flatMap(({ added }, at) => (added.length === 0 ? [`MCP agent ${at} added no task`] : [])),
    ]
    for (const [node, request] of requesters.entries()) {
      const entries = new Map([
        ...(await allEntries(request, space)),
        ...(await allEntries(request, space, '.skein/task/')),
        ...(await allEntries(request, notes, '.skein/task/')),
      ])
      for (const { name, written } of this.#all) {
        for (const [key, values] of written) {
          const text = JSON.stringify(entries.get(key) ?? null)
          const lost = values.filter((value) => !text.includes(value))
          if (lost.length > 0) findings.push(`node ${node} is missing ${lost.join(', ')} of ${name} in ${key}`)
        }
      }
      for (const task of this.#agents.flatMap(({ added }) => added))
        if (!entries.has(`.skein/task/${task}`)) findings.push(`node ${node} is missing ${task}`)
      for (const [key, value] of entries) {
        if (!/^\.skein\/task\/(?:refund|mail)\//.test(key)) continue
        const isDone = JSON.stringify(value).includes('"kind":"done"')
        if (!isDone || !receipts.has(key.slice('.skein/task/'.length)))
          findings.push(`node ${node}: ${key} is not done: ${JSON.stringify(value)}`)
      }
      const { spent, held, overspent } = entries.get(money) as Readonly<Record<string, number>>
      const refunds = [...receipts.keys()].filter((task) => task.startsWith('refund/')).length
      if (spent !== refunds || held !== 0 || overspent !== 0) {
        findings.push(`node ${node}: ${refunds} refunds cost ${spent}, ${held} are reserved and ${overspent} overspent`)
      }
      const conflicts = await allPages(request, '/v1/conflicts?space=orders&limit=500', 'conflicts')
      const text = JSON.stringify(conflicts)
      const undetected = this.#disputes.filter((key) => !text.includes(`"${key}"`))
      if (undetected.length > 0) findings.push(`node ${node} has no conflict for ${undetected.join(', ')}`)
    }
    return findings
  }

  /** Returns the time until the application on this node gets its next confirmation, or undefined after the timeout. */
  async resumed(node: number, timeoutMs: number): Promise<number | undefined> {
    const application = this.#running.get(node) as Application
    const before = application.confirmed
    for (const startMs = performance.now(); performance.now() < startMs + timeoutMs; await sleep(20)) {
      if (application.confirmed > before) return Math.round(performance.now() - startMs)
    }
    return undefined
  }

  get summary(): string {
    const writes = this.#all.reduce((sum, { confirmed }) => sum + confirmed, 0)
    const calls = this.#agents.flatMap(({ added }) => added).length
    return `${writes} writes of applications, ${this.#provider.receipts.size} effects, ${this.#provider.orders.summary}, ${calls} calls over MCP, ${this.#disputes.length} conflicts`
  }
}

async function allEntries(
  request: Requester,
  from: string,
  prefix = '',
): Promise<readonly (readonly [string, unknown])[]> {
  const path = `/v1/spaces/${from}/entries?limit=500${prefix && `&prefix=${prefix}`}`
  const entries = (await allPages(request, path, 'entries')) as readonly { key: string; value: unknown }[]
  return entries.map(({ key, value }) => [key, value])
}
