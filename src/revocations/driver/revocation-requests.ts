/**
 * Has every member carry out a revocation. The revoking node writes a *request* for each member, in the same delta as
 * the revocation, and a member confirms by deleting its own. A member that is down thus acts when it returns, and one
 * whose version replicates the revocation without enforcing it does not count as confirmed.
 *
 * The revoking node may not know every host: a laptop never meets another, and a new host none that has been down since.
 * So each member, as it confirms, adds a request for the hosts on its roster that have none.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { randomId } from '../../base/async/random-id.ts'
import { asFields, asString, type Fields } from '../../base/encoding/value.ts'
import { recheckIntervalMs } from '../../base/lease-timing.ts'
import { revocationKey, revocationSpace, type Revoked } from '../../base/reserved-keys.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { Transaction } from '../../node/api/transaction.ts'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import type { NodeHooks } from '../../node/hooks.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { AppliedDelta } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame-types.ts'

type Request = Fields & { readonly list: string }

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
/** Members add requests only for this long. Later ones would go to hosts that have joined since. */
const listLifetimeMs = 600_000

const requestPrefix = (node: string): string => `request/${node}/`
const memberOf = (requestKey: string): string => requestKey.split('/')[1] ?? ''
/** A record of all requests of one revocation, including the confirmed ones: the name of the member, by the key. */
const listKey = (id: string): string => `requests/${id}`

function listedRequests(space: SpaceHandle, list: string): Fields {
  return space.record(list).get().value ?? {}
}

export class RevocationRequests implements NodeHooks {
  readonly #node: SkeinNode
  readonly #stopped = new AbortController()
  #isServing = false
  #mayHaveRequests = false

  constructor(node: SkeinNode) {
    this.#node = node
  }

  /** Returns the names of the members that have not confirmed in time, which may include this node. */
  async revoke(revoked: Revoked, { by, timeoutMs, signal }: RevokeOptions): Promise<readonly string[]> {
    const node = this.#node
    const untilMs = performance.now() + timeoutMs
    // A host whose clock is ahead has dated the agent's tokens by that clock, and its writes have moved the hybrid one.
    const revokedMs = Math.max(Date.now(), timeToMs(node.replica.clock.last))
    const members = (): string[] => [...new Set([node.id, ...node.fleet.allMembers()])]
    const known = members()
    const list = listKey(randomId())
    const space = node.servedSpace(revocationSpace).as(by === undefined ? {} : { agent: by })
    let requests: Fields = {}
    await space.atomically((tx) => {
      tx.set(revocationKey(revoked)).add(revokedMs)
      requests = this.#addRequests(tx, { ...revoked, from: node.id, list }, known)
    }).durable
    for (;;) {
      requests = { ...listedRequests(space, list), ...requests }
      const current = members()
      const isAwaited = (member: string): boolean =>
        known.includes(member) ? current.includes(member) : node.fleet.isHost(member as NodeId)
      const pending = Object.keys(requests).filter((key) => space.has(key) && isAwaited(memberOf(key)))
      const unconfirmed = [...new Map(pending.map((key) => [memberOf(key), asString(requests[key]) ?? ''])).values()]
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

  /** Writes a request for each of the members, and lists it. Returns the new fields of the list. */
  #addRequests(tx: Transaction, request: Request, members: readonly string[]): Fields {
    const { peers } = this.#node
    const [id, names] = [randomId(), peers.names()]
    const added = Object.fromEntries(members.map((member) => [requestPrefix(member) + id, peers.nameOf(member, names)]))
    for (const key of Object.keys(added)) tx.register(key).set(request)
    tx.record(request.list).set(added, { ttlMs: listLifetimeMs })
    return added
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
        return { key: entry.key, request: asFields(readEntry(entry)?.value) }
      }),
    )
    if (requests.length === 0) return
    await sleep(streamsEndMs, undefined, { signal, ref: false })
    const { endHoldings } = await import('./end-holdings.ts')
    const handle = node.handleOf(space)
    const outcomes = await Promise.allSettled(
      requests.map(async ({ key, request }) => {
        const [agent, list] = [asString(request['agent']), asString(request['list'])]
        if (agent !== undefined) await endHoldings(node, agent, request['from'] === node.id ? 'any-node' : 'this-node')
        const asked = list === undefined ? [] : Object.keys(listedRequests(handle, list)).map(memberOf)
        const others = node.replica.frontier.roster.filter((host) => !asked.includes(host))
        await handle.atomically((tx) => {
          tx.delete(key)
          if (list !== undefined && asked.length > 0 && others.length > 0)
            this.#addRequests(tx, { ...request, list }, others)
        }).durable
      }),
    )
    for (const outcome of outcomes) if (outcome.status === 'rejected') throw outcome.reason
  }
}
