/** Policies that keep the first of two overlapping stays. Nodes of either version may apply them. */
import assert from 'node:assert/strict'
import type { TestCluster } from '../../cluster/cluster.ts'
import { eventually, hangTimeoutMs, requesterOf, type Body, type Requester } from './api.ts'

const overlap = {
  rule: 'overlap',
  by: ['room'],
  start: 'arrives',
  end: 'leaves',
  where: { status: { ne: 'waitlisted' } },
  loser: { status: 'waitlisted' },
}
const definition = {
  version: 1,
  rules: [overlap],
  policies: [{ name: 'first come', resolution: 'keep-first', rules: ['overlap'] }],
}
const lastingSpace = 'hotel'
const rooms = [1, 2, 3]

export class Policies {
  readonly #cluster: TestCluster
  readonly #requesters: readonly [Requester, Requester, ...Requester[]]

  constructor(cluster: TestCluster) {
    this.#cluster = cluster
    this.#requesters = cluster.members.map(requesterOf) as [Requester, Requester]
  }

  /** Declares the policy that `finish` needs. */
  async begin(): Promise<void> {
    await this.#requesters[0]('PUT', `/v1/spaces/${lastingSpace}`, definition)
    await this.#converge(lastingSpace)
  }

  /** Declares a policy over existing stays. That opens conflicts without a partition, which would disturb the effects. */
  async checkDeclaredBy(request: Requester, space: string): Promise<void> {
    for (const guest of ['ada', 'bob']) await book(request, space, guest)
    await this.#converge(space)
    await request('PUT', `/v1/spaces/${space}`, definition)
    await this.#expectFirstKept(space)
  }

  /** Checks that the policy of the previous version decides what a partition leaves now. */
  async finish(): Promise<void> {
    const [first, second] = this.#requesters
    await this.#cluster.partition([0], { mode: 'reset' })
    await book(first, lastingSpace, 'ada')
    await book(second, lastingSpace, 'bob')
    await this.#cluster.heal()
    await this.#cluster.awaitFullMesh()
    await this.#expectFirstKept(lastingSpace)
  }

  async #converge(space: string): Promise<void> {
    assert.deepEqual(await this.#cluster.spaceConvergenceProblems(space, hangTimeoutMs), [])
  }

  async #expectFirstKept(space: string): Promise<void> {
    for (const request of this.#requesters) {
      const read = (key: string): Promise<Body> => request('GET', `/v1/spaces/${space}/entries/${key}`)
      for (const room of rooms) await eventually(() => read(`bob-${room}`), { value: overlap.loser })
      const countOpen = async (): Promise<Body> => {
        const { conflicts } = await request('GET', `/v1/conflicts?space=${space}`)
        return { open: (conflicts as readonly Body[]).length }
      }
      await eventually(countOpen, { open: 0 })
      for (const room of rooms)
        assert.partialDeepStrictEqual(await read(`ada-${room}`), { value: { status: 'booked' } })
    }
  }
}

async function book(request: Requester, space: string, guest: string): Promise<void> {
  for (const room of rooms) {
    const body = { type: 'record', op: 'set', fields: { room, arrives: 1, leaves: 3, status: 'booked' } }
    await request('POST', `/v1/spaces/${space}/entries/${guest}-${room}/ops`, body, guest)
  }
}
