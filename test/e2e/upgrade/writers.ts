/**
 * Callers that stay with one node through all its versions, and never rest. They write what the releases store
 * differently: hidden values, the ends of conflicts, and large entries.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import type { TestMember } from '../../cluster/member.ts'
import { allPages, hangTimeoutMs, type Body, type Requester } from './api.ts'

const pauseMs = 25
/** The writers move on to a new card at this interval. The conflicts of every fourth stay open. */
const cardIntervalMs = 2_000
const bulk = '/v1/spaces/bulk'
/** A write waits for the live peers, so that a busy machine lowers the load instead of letting a node fall behind. */
const paced = 'wait=alive&timeout=5000'
/** About half a chunk, so that a hundred items need a branch. */
const itemBytes = 2_100
const smallItemBytes = 500
/** When the long log has this size, the set and the record that grow with it have branches too. */
export const largeBytes = 1_200_000
/** The items of one write until then. */
const itemsAtFirst = 10
/** The rejections of a node that is stopping, leaving or joining, and of a call that has lost a race. */
const expectedCodes: ReadonlySet<unknown> = new Set([
  'closed',
  'busy',
  'catching_up',
  'conflict_closed',
  'not_found',
  'version_mismatch',
])

export class Writers {
  /** How often each kind of call has succeeded, by the version of its node. */
  readonly counts: Map<string, number> = new Map()
  /** One example for each kind of call, version and error code. */
  readonly #problems = new Map<string, string>()
  readonly #members: readonly TestMember[]
  readonly #versionOf: (index: number) => string
  readonly #isOver: () => boolean
  /** The names of the confirmed items, which are in each of the large entries. */
  readonly #items: string[] = []

  constructor(members: readonly TestMember[], versionOf: (index: number) => string, isOver: () => boolean) {
    this.#members = members
    this.#versionOf = versionOf
    this.#isOver = isOver
  }

  get itemBytes(): number {
    return this.#items.length * itemBytes
  }

  /** All nodes write one card at once, and go on writing it while they decide its conflicts or delete it. */
  async dispute(): Promise<void> {
    await Promise.all([
      this.#repeat((member, number) => this.#writeCard(member, number)),
      this.#repeat((member, number) => this.#endConflict(member, number)),
    ])
  }

  /** All nodes add to one log, one set and one record. */
  async grow(): Promise<void> {
    await this.#repeat(async (member, number) => {
      const count = this.itemBytes < largeBytes ? itemsAtFirst : 1
      const names = Array.from({ length: count }, (_, at) => `item-${member.index}-${number * itemsAtFirst + at}`)
      const padded = (name: string, bytes = smallItemBytes): string => `${name} `.padEnd(bytes, '.')
      const fields = Object.fromEntries(names.map((name) => [name, padded(name)]))
      const operations = [
        { key: 'log', type: 'log', op: 'append', values: names.map((name) => padded(name, itemBytes)) },
        { key: 'set', type: 'set', op: 'add', values: Object.values(fields) },
        { key: 'record', type: 'record', op: 'set', fields },
      ]
      const response = await this.#call(member, 'large writes', 'POST', `${bulk}/transact?${paced}`, { operations })
      if (response !== undefined) this.#items.push(...names)
      await this.#call(member, 'large reads', 'GET', `${bulk}/entries/log?newest=3`)
      // A record must fit into one response at the end.
      await sleep(4 * pauseMs)
    })
  }

  async #repeat(step: (member: TestMember, number: number) => Promise<void>): Promise<void> {
    const run = async (member: TestMember): Promise<void> => {
      for (let number = 0; !this.#isOver(); number++) {
        await step(member, number)
        await sleep(pauseMs)
      }
    }
    await Promise.all(this.#members.map(run))
  }

  async #writeCard(member: TestMember, number: number): Promise<void> {
    const card = Math.floor(performance.now() / cardIntervalMs)
    const path = `/v1/spaces/cards/entries/${card % 4 === 0 ? 'undecided' : 'card'}-${card}/ops?${paced}`
    const fields = { owner: `${member.index}-${number}`, status: 'doing' }
    await this.#call(member, 'writes of cards', 'POST', path, { type: 'record', op: 'set', fields })
  }

  async #endConflict(member: TestMember, number: number): Promise<void> {
    await sleep(cardIntervalMs / 4)
    await this.#call(member, 'listings', 'GET', '/v1/conflicts?space=cards&state=closed&limit=10')
    const page = await this.#call(member, 'listings', 'GET', '/v1/conflicts?space=cards&prefix=card-&limit=5')
    const conflicts = (page?.['conflicts'] ?? []) as readonly Body[]
    if (conflicts.length === 0) return
    const { id, revision, keys, sides } = conflicts[number % conflicts.length] as Body
    const side = (sides as readonly Body[]).findLast(({ canPick }) => canPick === true)?.['name']
    if (number % 3 === 0 || side === undefined) {
      await this.#call(member, 'deletions in conflict', 'DELETE', `/v1/spaces/cards/entries/${(keys as string[])[0]}`)
    } else {
      const body = { revision, choice: { kind: 'pick', side } }
      await this.#call(member, 'picks', 'POST', `/v1/conflicts/${String(id)}/resolve?space=cards`, body)
    }
  }

  /** Returns the body of the response if the call has succeeded. */
  async #call(member: TestMember, kind: string, method: string, path: string, body?: Body): Promise<Body | undefined> {
    const counted = `${kind} at ${this.#versionOf(member.index)}`
    const headers = { 'skein-agent': `writer-${member.index}` }
    const response = await member.request(method, path, { body, headers, timeoutMs: hangTimeoutMs })
    if (response.kind !== 'response') return undefined
    if (response.status === 200 || response.body['durable'] === true) {
      this.counts.set(counted, (this.counts.get(counted) ?? 0) + 1)
      return response.body
    }
    const { code } = response.body
    if (response.status >= 400 && !expectedCodes.has(code))
      this.#problems.set(`${counted} ${String(code)}`, `one of the ${counted} failed: ${JSON.stringify(response.body)}`)
    return undefined
  }

  /** Returns descriptions of failed calls, lost or repeated items, and conflicts on which the nodes disagree. */
  async findings(requesters: readonly Requester[]): Promise<readonly string[]> {
    const findings = [...this.#problems.values()]
    for (const version of new Set([...this.counts.keys()].map((counted) => counted.split(' at ')[1]))) {
      for (const kind of ['picks', 'deletions in conflict', 'large writes', 'large reads'])
        if (!this.counts.has(`${kind} at ${version}`)) findings.push(`the run had no ${kind} at ${version}`)
    }
    for (const [node, request] of requesters.entries()) {
      for (const key of ['log', 'set', 'record']) {
        const path = `${bulk}/entries/${key}`
        const values =
          key === 'record'
            ? Object.values((await request('GET', path))['value'] as Body)
            : await allPages(request, `${path}?limit=200`, 'value')
        const names = values.map((value) => /item-\d+-\d+/.exec(JSON.stringify(value))?.[0])
        const present = new Set(names)
        const lost = this.#items.filter((name) => !present.has(name))
        if (lost.length > 0) findings.push(`node ${node} is missing ${lost.join(', ')} in the large ${key}`)
        if (present.size < names.length) findings.push(`node ${node} has an item twice in the large ${key}`)
      }
    }
    const openConflicts = async (request: Requester): Promise<readonly unknown[]> => {
      const conflicts = (await allPages(request, '/v1/conflicts?space=cards&limit=20', 'conflicts')) as readonly Body[]
      return conflicts.map(({ id, revision }) => [id, revision])
    }
    const [first, ...others] = await Promise.all(requesters.map(openConflicts))
    if (first?.length === 0) findings.push('no conflict of a card has stayed open')
    if (!others.every((other) => isDeepStrictEqual(other, first))) findings.push('the nodes list different conflicts')
    return findings
  }
}
