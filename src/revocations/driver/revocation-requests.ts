/**
 * Has every member carry out a revocation. The revoking node writes a *request* for each member, in the same delta as
 * the revocation, and a member confirms by deleting its own. A member that is down thus acts when it returns, and one
 * whose version replicates the revocation without enforcing it does not count as confirmed.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { randomId } from '../../base/async/random-id.ts'
import { asFields, asString } from '../../base/encoding/value.ts'
import { recheckIntervalMs } from '../../base/lease-timing.ts'
import { revocationKey, revocationSpace, type Revoked } from '../../base/reserved-keys.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'

interface RevokeOptions {
  /** The agent that revokes. */
  readonly by: string | undefined
  readonly timeoutMs: number
  readonly signal: AbortSignal
}

/**
 * By then the streams and waiting requests of a revoked token have ended. An earlier sweep would hand the agent's tasks
 * back to its own waiting worker.
 */
const streamsEndMs = recheckIntervalMs + 200
const maxRetryMs = 60_000
const pollMs = 25

const requestPrefix = (node: string): string => `request/${node}/`

export class RevocationRequests implements NodeHooks {
  readonly #node: SkeinNode
  readonly #stopped = new AbortController()
  #isServing = false
  #mayHaveRequests = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  /** Returns the ids of the members that have not confirmed in time, which may include this node. */
  async revoke(revoked: Revoked, { by, timeoutMs, signal }: RevokeOptions): Promise<readonly string[]> {
    const node = this.#node
    const untilMs = performance.now() + timeoutMs
    // A host whose clock is ahead has dated the agent's tokens by that clock, and its writes have moved the hybrid one.
    const revokedMs = Math.max(Date.now(), timeToMs(node.replica.clock.last))
    const members = (): string[] => [...new Set([node.id, ...node.fleet.allMembers()])]
    const id = randomId()
    const keyOf = (member: string): string => requestPrefix(member) + id
    const space = node.servedSpace(revocationSpace).as(by === undefined ? {} : { agent: by })
    await space.atomically((tx) => {
      tx.set(revocationKey(revoked)).add(revokedMs)
      for (const member of members()) tx.register(keyOf(member)).set({ ...revoked, from: node.id })
    }).durable
    for (;;) {
      const unconfirmed = members().filter((member) => space.has(keyOf(member)))
      if (unconfirmed.length === 0 || performance.now() >= untilMs || signal.aborted) return unconfirmed
      await sleep(pollMs)
    }
  }

  start(): void {
    const space = this.#node.replica.find(revocationSpace)
    if (space !== undefined) this.merged(space)
  }

  applied({ space, delta }: AppliedDelta): void {
    if (space.name !== revocationSpace) return
    if (delta.writes.some(({ key }) => key.startsWith(requestPrefix(this.#node.id)))) this.merged(space)
  }

  merged(space: Space): void {
    if (space.name !== revocationSpace) return
    this.#mayHaveRequests = true
    if (!this.#isServing) void this.#serve()
  }

  stop(): void {
    this.#stopped.abort()
  }

  async #serve(): Promise<void> {
    const { signal } = this.#stopped
    this.#isServing = true
    for (let failures = 0; this.#mayHaveRequests && !signal.aborted;) {
      this.#mayHaveRequests = false
      try {
        await sleep(failures === 0 ? 0 : Math.min(500 * 2 ** failures, maxRetryMs), undefined, { signal, ref: false })
        await this.#execute(signal)
        failures = 0
      } catch {
        // The request stays, so the revoking node reports this one as unconfirmed.
        this.#mayHaveRequests = true
        failures++
      }
    }
    this.#isServing = false
  }

  async #execute(signal: AbortSignal): Promise<void> {
    const node = this.#node
    const space = node.replica.find(revocationSpace)
    if (space === undefined) return
    const requests = await Array.fromAsync(
      node.scans.entries(space, requestPrefix(node.id), '', (entry) => {
        const { agent, from } = asFields(readEntry(entry)?.value)
        return { key: entry.key, agent: asString(agent), isOwn: from === node.id }
      }),
    )
    if (requests.length === 0) return
    await sleep(streamsEndMs, undefined, { signal, ref: false })
    const { endHoldings } = await import('./end-holdings.ts')
    const handle = node.handleOf(space)
    const outcomes = await Promise.allSettled(
      requests.map(async ({ key, agent, isOwn }) => {
        if (agent !== undefined) await endHoldings(node, agent, isOwn ? 'any-node' : 'this-node')
        await handle.delete(key).durable
      }),
    )
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason
  }
}
