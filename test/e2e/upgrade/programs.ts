/** Programs that work while their nodes are upgraded. They stay connected, and remember everything that was confirmed to them. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import type { openWorld } from '../../../packages/world/index.ts'
import type { SkeinClient, connect } from '../../../packages/client/index.ts'
import type { Member } from '../../cluster/member.ts'
import type { Ask } from './saved.ts'
import { fileIn, type Version } from './versions.ts'

const space = 'shop'
const notes = 'notes'
const money = 'money'
const pauseMs = 400
/** After the last upgrade, everything that was begun ends within this time. */
const endsWithinMs = 60_000
/** Programs share this many entries of each type. */
const shared = 3

interface Libraries {
  readonly connect: typeof connect
  readonly openWorld: typeof openWorld
}

interface Thing {
  readonly id: string
}

/** Sends refunds and mails. It recognises the idempotency keys of refunds, and can be asked for mails. */
class Provider {
  readonly made: Map<string, string> = new Map()
  readonly twice: string[] = []
  readonly #keys = new Map<string, Thing>()

  async act(task: string, key?: string): Promise<Thing> {
    await sleep(20)
    const thing = { id: `${task} ${key ?? ''}` }
    if (key !== undefined && this.#keys.has(key)) return thing
    if (key !== undefined) this.#keys.set(key, thing)
    if (this.made.has(task)) this.twice.push(task)
    this.made.set(task, thing.id)
    return thing
  }

  async find(task: string): Promise<Thing | undefined> {
    const id = this.made.get(task)
    return id === undefined ? undefined : { id }
  }
}

/** A program at one node, with the client and the library of one version. */
class Program {
  readonly name: string
  /** The confirmed values, by the key of their entry. */
  readonly written: Map<string, string[]> = new Map()
  confirmed = 0
  readonly #client: SkeinClient
  readonly #ending = new AbortController()
  readonly #lastWrite = new AbortController()
  readonly #working: Promise<void>
  readonly #writing: Promise<void>

  constructor(name: string, client: SkeinClient, library: Libraries, provider: Provider) {
    this.name = name
    this.#client = client
    const world = library.openWorld(client.space(space))
    const receipt = ({ id }: Thing): string => id
    const key = (order: string): string => order
    const refund = world.task('refund', {
      key,
      run: (order, { idempotencyKey }) => provider.act(`refund/${order}`, idempotencyKey),
      once: { receipt, keyForMs: 3_600_000 },
      spend: () => ({ budget: money, amount: 1 }),
    })
    const mail = world.task('mail', {
      key,
      run: (order) => provider.act(`mail/${order}`),
      once: { receipt, find: (order) => provider.find(`mail/${order}`), findAfterMs: 100 },
    })
    this.#working = world.work({ atOnce: 4, signal: this.#ending.signal })
    this.#writing = this.#write([(order) => refund.add(order), (order) => mail.add(order)])
  }

  async #write(adds: readonly ((order: string) => Promise<string>)[]): Promise<void> {
    for (let number = 1; !this.#lastWrite.signal.aborted; number++) {
      const value = `${this.name}-${number}`
      await Promise.all([...this.#entries(value, number % shared), ...adds.map((add) => add(value))])
      await sleep(pauseMs)
    }
  }

  #entries(value: string, at: number): readonly Promise<void>[] {
    const here = this.#client.space(space)
    const write = async (key: string, to: (key: string) => { readonly durable: Promise<unknown> }): Promise<void> => {
      await to(key).durable
      this.confirmed++
      this.written.set(key, [...(this.written.get(key) ?? []), value])
    }
    return [
      write(`log-${at}`, (key) => here.log(key).append(value)),
      write(`list-${at}`, (key) => here.list(key).insert(0, value)),
      write(`set-${at}`, (key) => here.set(key).add(value)),
      write(`text-${at}`, (key) => here.text(key).insert(0, `${value} `)),
      write(`doc-${at}`, (key) => here.doc(key).set([value], value)),
      write(`record-${at}`, (key) => here.record(key).set({ [value]: value })),
      write(`register-${value}`, (key) => here.register(key).set(value)),
    ]
  }

  /** Adds no more work, and resolves when all writes are confirmed. */
  endWrites(): Promise<void> {
    this.#lastWrite.abort()
    return this.#writing
  }

  async close(): Promise<void> {
    this.#lastWrite.abort()
    this.#ending.abort()
    await this.#client.close({ timeoutMs: 0 })
    await Promise.allSettled([this.#working, this.#writing])
  }
}

export class Programs {
  readonly #provider = new Provider()
  readonly #programs: Program[] = []
  readonly #agent = new Client({ name: 'agent', version: '1' })
  #members: readonly Member[] = []
  #notes: string[] = []
  #disputes: string[] = []
  #isOver = false
  #working: Promise<unknown> = Promise.resolve()

  /** A program at each node, with the libraries of these versions in turn, and an agent that speaks MCP. */
  async open(members: readonly Member[], versions: readonly Version[]): Promise<void> {
    this.#members = members
    const [first] = members as [Member]
    const rules = [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt', overwritten: true }]
    await first.ask('PUT', '/v1/spaces/orders', { body: { version: 1, rules } })
    const grant = { type: 'budget', op: 'grant', amount: 10_000 }
    await first.ask('POST', `/v1/spaces/${space}/entries/${money}/ops`, { body: grant })
    for (const [at, member] of members.entries()) {
      const { home, number } = versions[at % versions.length] as Version
      const paths = ['client/index.ts', 'world/world.ts'].map((path) => fileIn(home, path))
      const modules = (await Promise.all(paths.map((path) => import(path)))) as readonly object[]
      const library = Object.assign({}, ...modules) as Libraries
      const name = `p${at}-${number.replaceAll('.', '-')}`
      const client = await library.connect({ node: `unix:${member.socket}`, agent: name, tell: () => undefined })
      this.#programs.push(new Program(name, client, library, this.#provider))
    }
    const env = { SKEIN_NODE: `unix:${first.socket}`, PATH: process.env['PATH'] ?? '' }
    const args = [(versions.at(-1) as Version).program, 'mcp']
    await this.#agent.connect(new StdioClientTransport({ command: process.execPath, args, env, stderr: 'ignore' }))
    this.#working = Promise.all([this.#note(), this.#dispute()])
  }

  async #note(): Promise<void> {
    for (let number = 1; !this.#isOver; number++) {
      const task = `note/${number}`
      const call = { name: 'add_task', arguments: { space: notes, task, input: number } }
      // The agent hears of a call that was cut off.
      if ((await this.#agent.callTool(call)).isError !== true) this.#notes.push(task)
      await sleep(pauseMs)
    }
  }

  /** Two agents refund one order at different nodes, which breaks a rule of the space. */
  async #dispute(): Promise<void> {
    for (let number = 1; !this.#isOver; number++) {
      const up = this.#members.filter(({ isUp }) => isUp)
      const path = `/v1/spaces/orders/entries/refund-${number}/ops`
      const answers = []
      for (const agent of ['ada', 'cyd']) {
        const body = { type: 'record', op: 'set', fields: { receipt: `${agent}-${number}` } }
        answers.push(await up[number % up.length]?.ask('POST', path, { body, headers: { 'skein-agent': agent } }))
      }
      if (answers.every((one) => one?.kind === 'answer' && one.status === 200)) this.#disputes.push(`refund-${number}`)
      await sleep(4 * pauseMs)
    }
  }

  /** Resolves when all writes are confirmed and all tasks are over, or when that takes too long. */
  async end(): Promise<void> {
    this.#isOver = true
    const confirmed = Promise.all([this.#working, ...this.#programs.map((program) => program.endWrites())])
    const late = sleep(endsWithinMs).then(() => Promise.reject(new Error('some writes are never confirmed')))
    await Promise.race([confirmed, late])
    for (const untilMs = performance.now() + endsWithinMs; performance.now() < untilMs; await sleep(500)) {
      const asked = await this.#members[0]?.ask('GET', `/v1/tasks?space=${space}`)
      const { spaces = [] } = (asked?.kind === 'answer' ? asked.body : {}) as {
        spaces?: { all: Record<string, number> }[]
      }
      const all = spaces[0]?.all
      if (all !== undefined && (all['ready'] ?? 0) + (all['waiting'] ?? 0) + (all['running'] ?? 0) === 0) return
    }
  }

  async close(): Promise<void> {
    this.#isOver = true
    await Promise.all(this.#programs.map((program) => program.close()))
    await this.#agent.close().catch(() => undefined)
  }

  /** Lost writes, effects that happened twice, and wrong sums. */
  async findings(asks: readonly Ask[]): Promise<readonly string[]> {
    const { made, twice } = this.#provider
    const first = new Map(await all(asks[0] as Ask, space))
    const found = twice
      .filter((task) => !isOfEarlier(first.get(`task/${task}`)))
      .map((task) => `the provider has done ${task} twice`)
    for (const [node, ask] of asks.entries()) {
      const entries = new Map([...(await all(ask, space)), ...(await all(ask, notes))])
      for (const { name, written } of this.#programs) {
        for (const [key, values] of written) {
          const text = JSON.stringify(entries.get(key) ?? null)
          const lost = values.filter((value) => !text.includes(value))
          if (lost.length > 0) found.push(`node ${node} lacks ${lost.join(', ')} of ${name} in ${key}`)
        }
      }
      for (const task of this.#notes) if (!entries.has(`task/${task}`)) found.push(`node ${node} lacks ${task}`)
      for (const [key, value] of entries) {
        if (!/^task\/(?:refund|mail)\//.test(key)) continue
        const isDone = JSON.stringify(value).includes('"kind":"done"')
        if (!isDone || !made.has(key.slice('task/'.length)))
          found.push(`node ${node}: ${key} is not done: ${JSON.stringify(value)}`)
      }
      const { spent, held, overspent } = entries.get(money) as Readonly<Record<string, number>>
      const refunds = [...made.keys()].filter((task) => task.startsWith('refund/')).length
      if (spent !== refunds || held !== 0 || overspent !== 0) {
        found.push(`node ${node}: ${refunds} refunds cost ${spent}, ${held} are reserved and ${overspent} overspent`)
      }
      const { conflicts } = await ask('GET', '/v1/conflicts?space=orders&limit=500')
      const text = JSON.stringify(conflicts)
      const unseen = this.#disputes.filter((key) => !text.includes(`"${key}"`))
      if (unseen.length > 0) found.push(`node ${node} has no conflict for ${unseen.join(', ')}`)
    }
    return found
  }

  /** Returns the time until the program at this node gets the next confirmation, or undefined after the timeout. */
  async reconnected(node: number, timeoutMs: number): Promise<number | undefined> {
    const program = this.#programs[node] as Program
    const before = program.confirmed
    for (const startMs = performance.now(); performance.now() < startMs + timeoutMs; await sleep(20)) {
      if (program.confirmed > before) return Math.round(performance.now() - startMs)
    }
    return undefined
  }

  get figures(): string {
    const written = this.#programs.flatMap((program) => [...program.written.values()]).flat().length
    return `${written} writes of programs, ${this.#provider.made.size} effects, ${this.#notes.length} calls over MCP, ${this.#disputes.length} conflicts`
  }
}

/**
 * In version 0.2, of two nodes that began a mail at the same moment, the one with the last attempt went on although the other may have sent it. Its
 * attempts are not `patient`.
 */
function isOfEarlier(task: unknown): boolean {
  type Attempts = Readonly<Record<string, { readonly start?: readonly [{ readonly patient?: boolean }] }>>
  const { attempts } = (task ?? { attempts: {} }) as { readonly attempts: Attempts }
  const last = Object.keys(attempts).sort().at(-1) as string
  return attempts[last]?.start !== undefined && attempts[last].start[0].patient !== true
}

async function all(ask: Ask, from: string): Promise<readonly (readonly [string, unknown])[]> {
  const found: (readonly [string, unknown])[] = []
  for (let cursor = ''; ;) {
    const page = await ask('GET', `/v1/spaces/${from}/entries?limit=500${cursor}`)
    found.push(
      ...(page['entries'] as readonly { key: string; value: unknown }[]).map(({ key, value }) => [key, value] as const),
    )
    if (typeof page['cursor'] !== 'string') return found
    cursor = `&cursor=${encodeURIComponent(page['cursor'])}`
  }
}
