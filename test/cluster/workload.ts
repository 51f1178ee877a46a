/**
 * Clients. Each sends one request after another to real nodes over HTTP, and writes the request and its outcome into
 * the history. After an unknown outcome, a client continues under another name, and gives up the resources that only
 * one writer may use.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../src/base/prng.ts'
import type { TestCluster } from './cluster.ts'
import type { History, Outcome, ReadBound, Result, SharedWork } from './history.ts'
import { healthyTimeoutMs, type RequestOutcome } from './http.ts'

export const sets: readonly string[] = ['seen-0', 'seen-1', 'seen-2']
export const counters: readonly string[] = ['hits-0', 'hits-1']
export const claims: readonly string[] = ['lease-0', 'lease-1', 'lease-2']
export const budgets: readonly string[] = ['budget-0']

export const claimMs = 4_000
/** The pause between two operations of one client. */
const pauseMs = 25
const tokenTimeoutMs = 1_500

/** The last number that the writer of a register reported, with its token. */
interface LastWrite {
  number: number
  version: string
}

/** Registers that were ever written, for all clients to read. */
export interface SharedKeys {
  readonly registers: string[]
}

interface Completion {
  readonly outcome: Outcome
  readonly result: Result
  readonly version: string
}

export class Client {
  readonly #cluster: TestCluster
  readonly #history: History
  readonly #random: Prng
  readonly #shared: SharedKeys
  readonly #number: number
  #name: string
  #names = 0
  #elements = 0
  #register: string | undefined
  #lastWrite: LastWrite = { number: 0, version: '' }
  /** Reading sessions: for each key, the token of the last read. */
  #session = ''
  #sessions = 0
  readonly #tokens = new Map<string, string>()
  #held: { readonly key: string; readonly fence: number } | undefined

  constructor(number: number, cluster: TestCluster, history: History, random: Prng, shared: SharedKeys) {
    this.#number = number
    this.#cluster = cluster
    this.#history = history
    this.#random = random
    this.#shared = shared
    this.#name = `c${number}`
    this.#newSession()
  }

  async run(isStopped: () => boolean): Promise<void> {
    while (!isStopped()) {
      await this.#step()
      await sleep(this.#random.below(2 * pauseMs))
    }
  }

  async #step(): Promise<void> {
    const random = this.#random
    const choice = random.below(100)
    if (choice < 22) return this.#add(random.pick(sets))
    if (choice < 26) {
      await this.do({ f: 'read-set', key: random.pick(sets) })
      return
    }
    if (choice < 38) return this.#incr(random.pick(counters))
    if (choice < 42) {
      await this.do({ f: 'read-counter', key: random.pick(counters) })
      return
    }
    if (choice < 54) return this.#write()
    if (choice < 62) return this.#readOwn()
    if (choice < 74) return this.#read()
    if (choice < 86) return this.#claim(random.pick(claims))
    if (choice < 89) {
      await this.do({ f: 'read-claim', key: random.pick(claims) })
      return
    }
    if (choice < 90) {
      await this.do({ f: 'grant', key: random.pick(budgets), amount: 5 + random.below(10) })
      return
    }
    if (choice < 98) {
      await this.do({ f: 'spend', key: random.pick(budgets), amount: 1 + random.below(8) })
      return
    }
    await this.do({ f: 'read-budget', key: random.pick(budgets) })
  }

  async #add(key: string): Promise<void> {
    await this.do({ f: 'add', key, element: `${this.#number}.${++this.#elements}` })
  }

  async #incr(key: string): Promise<void> {
    const by = this.#random.chance(0.15) ? -1 - this.#random.below(3) : 1 + this.#random.below(5)
    await this.do({ f: 'incr', key, by })
  }

  async #write(): Promise<void> {
    if (this.#register === undefined) {
      this.#register = `note-${this.#name}`
      this.#lastWrite = { number: 0, version: '' }
      this.#shared.registers.push(this.#register)
    }
    const key = this.#register
    const number = this.#lastWrite.number + 1
    // Its node may not have the last write yet, and would create a concurrent value.
    const node = this.#node()
    if (this.#lastWrite.version !== '') {
      const read = await this.#readAt(node, key, this.#writerSession, this.#lastWrite.version)
      if (read.outcome !== 'ok') return
    }
    const { outcome, version } = await this.do({ f: 'write', key, number, session: this.#writerSession }, { node })
    if (outcome === 'ok') this.#lastWrite = { number, version }
    else if (outcome === 'info') this.#register = undefined
  }

  get #writerSession(): string {
    return `${this.#name}-writer`
  }

  async #readOwn(): Promise<void> {
    const key = this.#register
    if (key === undefined || this.#lastWrite.version === '') return
    await this.#readAt(this.#node(), key, this.#writerSession, this.#lastWrite.version)
  }

  async #read(): Promise<void> {
    const others = this.#shared.registers.slice(-12)
    if (others.length === 0) return
    const key = this.#random.pick(others)
    const token = this.#tokens.get(key)
    const { outcome, version } = await this.#readAt(this.#node(), key, this.#session, token)
    // The value may have been on no disk, and be lost with its nodes. Then no node ever reaches the token.
    if (outcome === 'ok' && version !== '') this.#tokens.set(key, version)
    else if (outcome !== 'ok' && this.#random.chance(0.2)) this.#newSession()
  }

  #newSession(): void {
    this.#session = `${this.#name}-reads-${++this.#sessions}`
    this.#tokens.clear()
  }

  #readAt(node: number, key: string, session: string, after: string | undefined): Promise<Completion> {
    // A read without a token has no lower bound, so it is a session of its own.
    const name = after === undefined ? `${session}-first-${this.#history.events.length}` : session
    return this.do({ f: 'read', key, session: name }, { node, after })
  }

  async #claim(key: string): Promise<void> {
    const held = this.#held
    if (held === undefined) {
      const { outcome, result } = await this.do({ f: 'acquire', key, owner: this.#name })
      if (outcome === 'ok' && result.fence !== undefined) this.#held = { key, fence: result.fence }
      return
    }
    const f = this.#random.chance(0.5) ? 'renew' : 'release'
    const { outcome } = await this.do({ f, key: held.key, owner: this.#name, fence: held.fence })
    if (f === 'release' || outcome !== 'ok') this.#held = undefined
  }

  /**
   * A random node, mostly the own one. So clients sometimes change nodes, and check that their reads do not go back.
   */
  #node(): number {
    const { length } = this.#cluster.hosts
    return this.#random.chance(0.6) ? this.#number % length : this.#random.below(length)
  }

  async do(
    work: SharedWork,
    { node = this.#node(), after, bound }: { node?: number; after?: string | undefined; bound?: ReadBound } = {},
  ): Promise<Completion> {
    const member = this.#cluster.member(node)
    const id = this.#history.invoke(this.#name, node, member.run, work, bound)
    const request: Requester = (method, path, options) =>
      member.request(method, path, { ...options, ...(bound && { timeoutMs: healthyTimeoutMs }) })
    const response = await send(request, this.#history.space, work, after)
    const done = outcomeOf(response, work)
    const reason = done.outcome === 'ok' ? {} : { reason: reasonOf(response) }
    this.#history.end(id, done.outcome, { result: done.result, ...reason })
    if (done.outcome === 'info' && !work.f.startsWith('read')) {
      this.#name = `c${this.#number}-${++this.#names}`
      this.#held = undefined
      this.#register = undefined
      this.#newSession()
    }
    return done
  }
}

type Requester = (
  method: string,
  path: string,
  options: { body?: unknown; headers?: Readonly<Record<string, string>>; timeoutMs?: number },
) => Promise<RequestOutcome>

function send(request: Requester, space: string, work: SharedWork, after: string | undefined): Promise<RequestOutcome> {
  const entry = `/v1/spaces/${space}/entries/${work.key}`
  const write = (body: Readonly<Record<string, unknown>>, agent?: string): Promise<RequestOutcome> =>
    request('POST', `${entry}/ops`, { body, ...(agent !== undefined && { headers: { 'skein-agent': agent } }) })
  const read = (type: string): Promise<RequestOutcome> => {
    const query = new URLSearchParams({ type, ...(after !== undefined && { after, timeout: String(tokenTimeoutMs) }) })
    return request('GET', `${entry}?${query.toString()}`, {})
  }
  switch (work.f) {
    case 'add':
      return write({ type: 'set', op: 'add', values: [work.element] })
    case 'read-set':
      return read('set')
    case 'incr':
      return write({ type: 'counter', op: 'incr', by: work.by })
    case 'read-counter':
      return read('counter')
    case 'write':
      return write({ type: 'register', op: 'set', value: work.number })
    case 'read':
      return read('register')
    case 'acquire':
      return write({ type: 'claim', op: 'acquire', ttlMs: claimMs }, work.owner)
    case 'renew':
      return write({ type: 'claim', op: 'renew', fence: work.fence, ttlMs: claimMs }, work.owner)
    case 'release':
      return write({ type: 'claim', op: 'release', fence: work.fence }, work.owner)
    case 'read-claim':
      return read('claim')
    case 'grant':
      return write({ type: 'budget', op: 'grant', amount: work.amount })
    case 'spend':
      return write({ type: 'budget', op: 'spend', amount: work.amount })
    case 'read-budget':
      return read('budget')
  }
}

/** A write is acknowledged by 200 with `durable`. 202 means that it may not be on disk yet. */
function outcomeOf(response: RequestOutcome, work: SharedWork): Completion {
  if (response.kind === 'refused') return { outcome: 'fail', result: {}, version: '' }
  if (response.kind === 'lost') return { outcome: 'info', result: {}, version: '' }
  const { status, body } = response
  const version = typeof body['version'] === 'string' ? body['version'] : ''
  if (work.f.startsWith('read')) {
    if (status === 404 && body['code'] === 'not_found') return { outcome: 'ok', result: emptyResult(work), version: '' }
    if (status !== 200) return { outcome: 'fail', result: {}, version: '' }
    return { outcome: 'ok', result: readResult(work, body['value']), version }
  }
  if (status === 200 && body['durable'] === true) {
    return { outcome: 'ok', result: writeResult(work, body), version }
  }
  // The problem document says whether anything was changed.
  const outcome = status >= 400 && body['state'] === 'unchanged' ? 'fail' : 'info'
  return { outcome, result: {}, version: '' }
}

export function reasonOf(response: RequestOutcome): string {
  if (response.kind === 'response')
    return `${response.status} ${typeof response.body['code'] === 'string' ? response.body['code'] : ''}`
  return response.kind === 'lost' ? response.reason : 'connection refused'
}

function emptyResult(work: SharedWork): Result {
  if (work.f === 'read-set') return { elements: [] }
  if (work.f === 'read-counter') return { sum: 0 }
  if (work.f === 'read') return { number: 0 }
  if (work.f === 'read-claim') return { fence: 0, owner: null }
  return { granted: 0, spent: 0, overspent: 0 }
}

function readResult(work: SharedWork, value: unknown): Result {
  if (work.f === 'read-set') return { elements: (value as readonly unknown[]).map(String) }
  if (work.f === 'read-counter') return { sum: Number(value) }
  if (work.f === 'read') return { number: Number(value) }
  const fields = value as Readonly<Record<string, unknown>>
  if (work.f === 'read-claim') {
    const owner = fields['holder']
    return { fence: Number(fields['fence']), owner: typeof owner === 'string' ? owner : null }
  }
  const [granted, spent, overspent] = ['granted', 'spent', 'overspent'].map((name) => Number(fields[name]))
  return { granted: granted ?? Number.NaN, spent: spent ?? Number.NaN, overspent: overspent ?? Number.NaN }
}

function writeResult(work: SharedWork, { result, withoutTurn }: Readonly<Record<string, unknown>>): Result {
  if (work.f !== 'acquire' && work.f !== 'renew') return {}
  const { fence, until } = result as { readonly fence: number; readonly until: number }
  return { fence, ttlMs: claimMs, until, owner: work.owner, withoutTurn: withoutTurn as boolean | undefined }
}

/** Reads everything on every node. */
export async function readAll(client: Client, nodes: number, registers: readonly string[]): Promise<void> {
  const works: SharedWork[] = [
    ...sets.map((key): SharedWork => ({ f: 'read-set', key })),
    ...counters.map((key): SharedWork => ({ f: 'read-counter', key })),
    ...claims.map((key): SharedWork => ({ f: 'read-claim', key })),
    ...budgets.map((key): SharedWork => ({ f: 'read-budget', key })),
    ...registers.map((key): SharedWork => ({ f: 'read', key, session: `final-${key}` })),
  ]
  for (let node = 0; node < nodes; node++) {
    for (const work of works) {
      const named = work.f === 'read' ? { ...work, session: `${work.session}-${node}` } : work
      await client.do(named, { node, bound: { final: true } })
    }
  }
}
