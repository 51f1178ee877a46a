/** Conflicts and attempts that begin while every node runs the previous version, and end when none does. */
import assert from 'node:assert/strict'
import type { TestCluster } from '../../cluster/cluster.ts'
import { eventually, hangTimeoutMs, requesterOf, type Body, type Requester } from './api.ts'

const space = 'unfinished'
const entries = `/v1/spaces/${space}/entries`
const tasks = `/v1/tasks/${space}`
/** Longer than a run. */
const leaseMs = 3_600_000
const price = 3

/**
 * The disputed entries, each with what it must read once ada's side is picked, or the number is combined. Bob writes
 * later, so his side is visible.
 */
const picked: Readonly<Record<string, unknown>> = {
  card: { owner: 'ada' },
  deleted: { owner: 'ada' },
  lock: { holder: 'ada' },
  setting: 'ada',
  stock: { count: 5 },
}

const setting = (fields: Body): Body => ({ type: 'record', op: 'set', fields })

export class UnfinishedWork {
  readonly #cluster: TestCluster
  readonly #requesters: readonly [Requester, Requester, ...Requester[]]
  /** One for each node. */
  readonly #attempts: { readonly task: string; readonly attempt: unknown; readonly request: Requester }[] = []
  #conflicts: Body = {}

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
    this.#requesters = cluster.members.map(requesterOf) as [Requester, Requester]
  }

  async begin(): Promise<void> {
    await this.#openConflicts()
    for (const [index, request] of this.#requesters.entries()) {
      await request('POST', `${entries}/money/ops`, { type: 'budget', op: 'grant', amount: 100 })
      const task = `refund/${index}`
      const body = { task, input: index, leaseMs, effect: {}, spend: { budget: 'money', amount: price } }
      const { task: taken } = await request('POST', `${tasks}/begin`, body)
      this.#attempts.push({ task, attempt: (taken as Body)['attempt'], request })
    }
    await this.check()
  }

  async #openConflicts(): Promise<void> {
    const [first, second] = this.#requesters
    await first('POST', `${entries}/deleted/ops`, setting({ owner: 'nobody' }))
    await first('POST', `${entries}/stock/ops`, setting({ count: 10 }))
    await this.#converge()
    await this.#cluster.partition([0], { mode: 'reset' })
    for (const [request, agent, count] of [
      [first, 'ada', 7],
      [second, 'bob', 8],
    ] as const) {
      const basedOn = encodeURIComponent(String((await request('GET', `${entries}/stock`))['version']))
      await request('POST', `${entries}/stock/ops?basedOn=${basedOn}`, setting({ count }), agent)
      await request('POST', `${entries}/card/ops`, setting({ owner: agent }), agent)
      await request('POST', `${entries}/setting/ops`, { type: 'register', op: 'set', value: agent }, agent)
      await request('POST', `${entries}/lock/ops`, { type: 'claim', op: 'acquire', ttlMs: leaseMs }, agent)
    }
    await first('POST', `${entries}/deleted/ops`, setting({ owner: 'ada' }), 'ada')
    await second('DELETE', `${entries}/deleted`, undefined, 'bob')
    await this.#cluster.heal()
    await this.#cluster.awaitFullMesh()
    await this.#converge()
    const expected = Object.fromEntries(Object.keys(picked).map((key) => [key, {}]))
    this.#conflicts = await eventually(() => readConflicts(first), expected)
  }

  async #converge(): Promise<void> {
    assert.deepEqual(await this.#cluster.spaceConvergenceProblems(space, hangTimeoutMs), [])
  }

  /** Throws unless every node lists the conflicts as the previous version did, and the attempts as running. */
  async check(): Promise<void> {
    for (const request of this.#requesters) {
      assert.deepEqual(await eventually(() => readConflicts(request), this.#conflicts), this.#conflicts)
      for (const { task } of this.#attempts)
        await eventually(() => readTask(request, task), { state: 'running', attemptCount: 1 })
    }
  }

  /** Decides the conflicts and finishes the attempts. Throws unless every node then has the right data. */
  async finish(): Promise<void> {
    await this.check()
    const [, decider] = this.#requesters
    for (const [key, { id }] of Object.entries(this.#conflicts as Record<string, Body>)) {
      const path = `/v1/conflicts/${String(id)}`
      const { revision, sides } = await decider('GET', `${path}?space=${space}`)
      const decide = (choice: Body): Promise<Body> =>
        decider('POST', `${path}/resolve?space=${space}`, { revision, choice })
      const side = (sides as readonly Body[]).find(({ agent }) => agent === 'ada')?.['name']
      await decide(key === 'stock' ? { kind: 'combine', fields: ['count'] } : { kind: 'pick', side })
    }
    for (const { task, attempt, request } of this.#attempts) {
      await request('POST', `${tasks}/heartbeat`, { task, attempt })
      await request('POST', `${tasks}/finish`, { task, attempt, result: 'paid', receipt: task })
    }
    const values = { ...picked, money: { spent: price * this.#attempts.length, held: 0 } }
    for (const request of this.#requesters) {
      for (const [key, value] of Object.entries(values))
        await eventually(() => request('GET', `${entries}/${key}`), { value })
      for (const { task } of this.#attempts)
        await eventually(() => readTask(request, task), { state: 'done', receipt: task, attemptCount: 1 })
      await eventually(async () => ({ open: Object.keys(await readConflicts(request)).join() }), { open: '' })
    }
  }
}

/** Returns the open conflicts by key. */
async function readConflicts(request: Requester): Promise<Body> {
  const { conflicts } = await request('GET', `/v1/conflicts?space=${space}`)
  return Object.fromEntries(
    (conflicts as readonly Body[]).map(({ keys, id, rule, sides }) => {
      const names = (sides as readonly Body[]).map(({ name }) => String(name))
      return [(keys as readonly string[]).join(), { id, rule, sides: names.toSorted() }]
    }),
  )
}

async function readTask(request: Requester, task: string): Promise<Body> {
  const { state, receipt, attempts } = await request('GET', `${tasks}/${encodeURIComponent(task)}`)
  return { state, receipt, attemptCount: (attempts as readonly Body[]).length }
}
