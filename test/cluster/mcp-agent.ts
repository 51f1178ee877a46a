/** An agent that calls the tools of `skein mcp` through the official client, and stays with one host. */
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { setTimeout as sleep } from 'node:timers/promises'
import { inspect } from 'node:util'
import { errorTable, type ErrorCode } from '../../src/base/errors.ts'
import type { Prng } from '../../src/base/prng.ts'
import { longLog } from './activities.ts'
import { outcomeOf } from './agent.ts'
import { planKey } from './cards.ts'
import type { TestCluster } from './cluster.ts'
import { documentKey, editPassage, maxThinkMs, taskNames } from './lasting-work.ts'
import type { Fields, History, Work } from './history.ts'
import { currentProgram, type TestMember } from './member.ts'
import { counters } from './workload.ts'

/** The code of the official client's error for a call that got no answer within a minute. */
const timeoutCode = 'REQUEST_TIMEOUT'

type ToolResult = Fields & { readonly error?: ErrorCode }

export class McpAgent {
  readonly name: string
  /** Identifies its connection to the faults. */
  readonly number: number
  readonly #host: TestMember
  readonly #history: History
  readonly #random: Prng
  readonly #client = new Client({ name: 'endurance', version: '1' })
  #names = 0
  #isStopped = false
  #isClosed = false
  #lane: Promise<string[]> = Promise.resolve([])
  #worker: Promise<string[]> = Promise.resolve([])

  constructor(number: number, host: TestMember, history: History, random: Prng) {
    this.name = `mcp-${host.index}`
    this.number = number
    this.#host = host
    this.#history = history
    this.#random = random
  }

  async start({ clientLinks }: TestCluster): Promise<void> {
    const env = { SKEIN_NODE: await clientLinks.addressOf(this.number, this.#host), SKEIN_SPACE: this.#history.space }
    const args = [currentProgram, 'mcp', '--agent', this.name, '--tools', 'records,counter,log,docs,work']
    await this.#client.connect(new StdioClientTransport({ command: process.execPath, args, env, stderr: 'ignore' }))
    const steps = [
      () => this.#increment(),
      () => this.#append(),
      () => this.#updatePlan(),
      () => this.#editDocument(),
      () => this.#addTask(),
    ]
    this.#lane = this.#repeat(
      () => this.#isStopped,
      () => this.#random.pick(steps)(),
    )
    this.#worker = this.#repeat(
      () => this.#isClosed,
      () => this.#runTask(),
    )
  }

  /** Ends all work but that on tasks. Returns the problems that it found. */
  stop(): Promise<string[]> {
    this.#isStopped = true
    return this.#lane
  }

  async close(): Promise<string[]> {
    this.#isStopped = true
    this.#isClosed = true
    await this.#client.close()
    return this.#worker
  }

  async #repeat(isOver: () => boolean, step: () => Promise<unknown>): Promise<string[]> {
    try {
      for (; !isOver(); await this.#think()) await step()
      return []
    } catch (error) {
      return this.#isClosed ? [] : [`${this.name} failed: ${inspect(error)}`]
    }
  }

  async #think(): Promise<boolean> {
    await sleep(this.#random.below(maxThinkMs))
    return !this.#isStopped
  }

  #unique(): string {
    return `${this.name}.${++this.#names}`
  }

  #increment(): Promise<boolean> {
    const [key, by] = [this.#random.pick(counters), 1 + this.#random.below(5)]
    return this.#do({ f: 'incr', key, by }, 'add_to_counter', { key, amount: by, idempotencyKey: this.#unique() })
  }

  #append(): Promise<boolean> {
    const entry = { key: longLog, item: this.#unique() }
    return this.#do({ f: 'append', ...entry }, 'append_log', entry)
  }

  async #updatePlan(): Promise<void> {
    const { error, value = {} } = await this.#call('get_record', { key: planKey })
    const change = { key: planKey, fields: { status: this.#unique() } }
    if (error === undefined) await this.#do({ f: 'update', read: value as Fields, ...change }, 'set_record', change)
  }

  #editDocument(): Promise<void> {
    const writer = { random: this.#random, unique: () => this.#unique(), think: () => this.#think() }
    return editPassage(writer, (work, find, replace) =>
      this.#do(work, 'edit_document', { key: documentKey, find, replace }),
    )
  }

  #addTask(): Promise<boolean> {
    const input = this.#unique()
    const task = `${this.#random.pick(Object.values(taskNames))}/${input}`
    return this.#do({ f: 'add-task', key: task }, 'add_task', { task, input })
  }

  /** A lease lasts ten minutes, so the agent repeats a call on it until it gets an answer. */
  async #runTask(): Promise<void> {
    const next = { names: [taskNames.mcp], request: this.#unique(), waitMs: 5_000 }
    const taken = (await this.#insist('next_task', next))['task'] as { id: string; attempt: string } | undefined
    if (taken === undefined) return
    const result = this.#unique()
    const { index, run } = this.#host
    this.#history.end(this.#history.invoke(this.name, index, run, { f: 'run-task', key: taken.id, result }), 'ok', {})
    await this.#insist('finish_task', { task: taken.id, attempt: taken.attempt, result })
  }

  async #insist(tool: string, input: Fields): Promise<ToolResult> {
    for (; ; await this.#think()) {
      const result = await this.#call(tool, input)
      const { error } = result
      if (error === undefined || error === 'stale_fence') return result
      if (error !== 'outcome_unknown' && !errorTable[error].retry) throw new Error(`${tool}: ${JSON.stringify(result)}`)
    }
  }

  /** Records a call, and returns whether it succeeded. */
  async #do(work: Work, tool: string, input: Fields): Promise<boolean> {
    const id = this.#history.invoke(this.name, this.#host.index, this.#host.run, work)
    const { error: code } = await this.#call(tool, input)
    const outcome = code === undefined ? 'ok' : outcomeOf({ code })
    this.#history.end(id, outcome, { run: this.#host.run, ...(code !== undefined && { reason: code }) })
    return code === undefined
  }

  async #call(name: string, input: Fields): Promise<ToolResult> {
    try {
      const { content } = await this.#client.callTool({ name, arguments: { ...input } })
      return JSON.parse((content[0] as { readonly text: string }).text) as ToolResult
    } catch (error) {
      if ((error as { readonly code?: unknown }).code === timeoutCode) return { error: 'outcome_unknown' }
      throw error
    }
  }
}
