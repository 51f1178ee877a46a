/** The operator of an endurance run, who takes hosts out of the fleet as docs/guide/maintenance.md says, and adds new ones. */
import { writeFileSync } from 'node:fs'
import { Agent } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Prng } from '../../src/base/prng.ts'
import { newJoinToken } from '../../src/node/security/join-token.ts'
import type { Anomaly } from './checks/operations.ts'
import type { TestCluster } from './cluster.ts'
import { convergenceTimeoutMs } from './fleet.ts'
import type { History } from './history.ts'
import { healthyTimeoutMs, httpRequest } from './http.ts'
import type { TestMember } from './member.ts'
import { reasonOf } from './workload.ts'

/** How long a node waits for its peers during a command. */
const waitMs = 5_000
const retryMs = 1_000
/** Only ends a hang. */
const joinTimeoutMs = 180_000
/** During faults an eviction may find no majority. The operator then forgets the host instead. */
const evictionAttempts = 5
const maxFailedEvictions = 3

export class Operator {
  readonly stats: Record<string, number> = {}
  readonly #cluster: TestCluster
  readonly #random: Prng
  /** The token of the last eviction, which a new host needs. */
  #joinToken: string

  constructor(cluster: TestCluster, random: Prng) {
    this.#cluster = cluster
    this.#random = random
    this.#joinToken = cluster.joinToken
  }

  get joinToken(): string {
    return this.#joinToken
  }

  /** A run whose evictions all fail has not checked them. */
  get problems(): string[] {
    const { 'hosts evicted': evicted = 0, 'evictions given up': givenUp = 0 } = this.stats
    return evicted === 0 && givenUp >= maxFailedEvictions ? [`none of ${givenUp} evictions succeeded`] : []
  }

  /** During faults: the guest leaves, or it is lost and then evicted or forgotten. */
  async retireGuest(history: History, lose: () => Promise<void>): Promise<void> {
    const guest = this.#cluster.member(this.#cluster.hosts.length)
    const manner = this.#random.pick(['leave', 'evict', 'forget'] as const)
    if (manner !== 'leave' || !(await this.#leave(history, guest))) {
      await lose()
      if (manner !== 'evict' || !(await this.#evict(history, guest))) await this.#forget(history, guest)
    }
    this.#giveJoinToken(guest)
  }

  /** Without faults: a host leaves with its agents at work, and one with a new identity and an empty disk follows it. */
  async replace(history: History, host: TestMember, lasting: History): Promise<void> {
    await this.#insist(`node ${host.index} leave`, () => this.#leave(history, host))
    host.loseDisk()
    for (const affected of [history, lasting]) affected.hostReplaced(host.index)
    this.#giveJoinToken(host)
    await this.#cluster.restart(host.index)
    // It joins a fleet at work, whose data grows throughout the run.
    for (const endMs = performance.now() + joinTimeoutMs; performance.now() < endMs; await sleep(retryMs))
      if ((await host.handle.status()).membership.state === 'member') break
    await this.#cluster.awaitFullMesh()
    this.#count('hosts replaced')
  }

  /** After the faults: waits until every node has exactly the other present nodes in its roster. */
  async checkRosters(): Promise<Anomaly[]> {
    const { members } = this.#cluster
    for (const endMs = performance.now() + convergenceTimeoutMs; ; await sleep(retryMs)) {
      const found: Anomaly[] = []
      for (const { index, id, handle } of members) {
        const { roster } = await handle.call('roster', {})
        const listed = roster.filter((other) => other !== id).sort()
        const expected = members.flatMap((other) => (other.id === id ? [] : [other.id])).sort()
        const message = `node ${index} has the roster ${listed.join()}; expected ${expected.join()}`
        if (listed.join() !== expected.join()) found.push({ check: 'members', message, evidence: [] })
      }
      if (found.length === 0 || performance.now() > endMs) return found
    }
  }

  async #leave(history: History, host: TestMember): Promise<boolean> {
    if (!(await this.#command(history, host, 'POST', `/v1/leave?timeout=${waitMs}`))) return false
    // The node exits by itself a little later, which would count as a crash.
    await this.#cluster.stop(host.index)
    this.#count('hosts that left')
    return true
  }

  async #evict(history: History, { id }: TestMember): Promise<boolean> {
    const body = { nodes: [id], token: newJoinToken() }
    for (let attempt = 0; attempt < evictionAttempts; attempt++) {
      // This host is never killed, so the outcome is known.
      if (await this.#command(history, this.#cluster.member(0), 'POST', `/v1/evictions?timeout=${waitMs}`, body)) {
        this.#joinToken = body.token
        this.#count('hosts evicted')
        return true
      }
      await sleep(retryMs)
    }
    this.#count('evictions given up')
    return false
  }

  async #forget(history: History, { id }: TestMember): Promise<void> {
    const { hosts } = this.#cluster
    await this.#insist(`the fleet forget ${id}`, () =>
      this.#command(history, this.#random.pick(hosts), 'DELETE', `/v1/peers/${id}`),
    )
    this.#count('hosts forgotten')
  }

  async #insist(what: string, attempt: () => Promise<boolean>): Promise<void> {
    for (const endMs = performance.now() + convergenceTimeoutMs; !(await attempt()); await sleep(retryMs))
      if (performance.now() > endMs) throw new Error(`could not make ${what} within ${convergenceTimeoutMs} ms`)
  }

  async #command(history: History, at: TestMember, method: string, path: string, body?: unknown): Promise<boolean> {
    // A node accepts a join token only on its socket.
    const endpoint = { socketPath: at.socket, agent: new Agent() }
    const response = await httpRequest(endpoint, method, path, { body, timeoutMs: healthyTimeoutMs })
    history.fault(`node ${at.index}, ${at.id}, answers ${method} ${path} with ${reasonOf(response)}`)
    return response.kind === 'response' && response.status === 200
  }

  #giveJoinToken({ keyFile }: TestMember): void {
    writeFileSync(keyFile, `${this.#joinToken}\n`)
  }

  #count(name: string): void {
    this.stats[name] = (this.stats[name] ?? 0) + 1
  }
}
