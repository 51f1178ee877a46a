/**
 * A node's support for exclusive tasks: the arbiter client, the locks that the node holds in the arbiter and, if the
 * node hosts the arbiter itself, the arbiter's stored objects.
 */
import { ArbiterRpc, type ArbiterRows } from './node-hosted.ts'
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { arbiterTimeoutMs } from './arbiter-interface.ts'
import { SkeinError } from '../../../base/errors.ts'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import { decodeValue } from '../../../base/encoding/msgpack.ts'
import { asList } from '../../../base/encoding/value.ts'
import { arbitersOf, recordArbiter } from '../../exclusive/arbiter-record.ts'
import { localKey } from '../../../replica/rows/row-keys.ts'
import type { Space } from '../../../replica/space.ts'
import { TaskLocks } from '../../exclusive/locks.ts'
import {
  noResponse,
  type Announcement,
  type Reply,
  type ArbiterRequest,
  type ArbiterObject,
} from '../../exclusive/arbiter-identity.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import { VerifiedArbiter, type ArbiterSource, type ArbiterStatus } from './verified-arbiter.ts'
import type { ArbiterCalls } from './arbiter-channel.ts'
import type { Clocks } from '../../task-index.ts'
import type { NodeCore } from '../../../node/driver/node-core-interface.ts'
import type { Fleet, ReachOptions } from '../../../node/fleet/replication/replication-progress.ts'
import type { Peers } from '../../../node/fleet/membership/peer-status.ts'
import { monotonicMs } from '../../../node/driver/suspend-aware-clock.ts'

/**
 * How long an unreachable node keeps its exclusive tasks. It is much longer than a typical restart, but short enough
 * for a user to wait out.
 */
const defaultSessionMs = 60_000
/** The maximum interval between maintenance ticks for the locks and the arbiter. */
const tickMs = 1_000
/**
 * How long this node waits after asking a peer to sync with the members that this node cannot reach itself. It must be
 * longer than the peer's own timeout for that sync.
 */
const relayMs = 25_000
/** How long a closing node waits for the arbiter. */
const closingMs = 2_000

/** If this node hosts the arbiter, it stores the arbiter's objects in local rows with this key prefix. */
const arbiterRowPrefix = 'arbiter/'

interface ExclusiveParts extends Pick<
  NodeCore,
  'id' | 'replica' | 'machine' | 'store' | 'now' | 'requestCommit' | 'whenStored' | 'flush'
> {
  readonly rpc: ArbiterCalls
  readonly observer: ArbiterObserver
  readonly fleet: Pick<Fleet, 'missing'>
  readonly peers: Pick<Peers, 'roster' | 'names'>
  synced(options: ReachOptions & { readonly spaces?: readonly string[] }): Promise<void>
}

export interface ArbiterSettings {
  /** Decides which node may run an exclusive task. */
  readonly arbiter?: ArbiterSource
  /** How long an unreachable node keeps its exclusive tasks: one minute by default. */
  readonly sessionMs?: number
}

export interface ArbiterObserver {
  /** An arbiter request received a response, or failed. */
  arbiterAsked?(outcome: 'answered' | 'failed'): void
  arbiterChanged?(status: ArbiterStatus): void
}

export class ExclusiveWork {
  /** Undefined if no arbiter is configured. */
  readonly arbiter: VerifiedArbiter | undefined
  readonly links: ArbiterRpc
  readonly #node: ExclusiveParts
  readonly #sessionMs: number
  readonly #claims: TaskLocks | undefined
  #timer: NodeJS.Timeout | undefined
  #isTicking = false
  #isAbandoned = false

  /** Without an `arbiter` in the configuration, exclusive tasks are rejected. */
  constructor(node: ExclusiveParts, { arbiter: source, sessionMs = defaultSessionMs }: ArbiterSettings) {
    this.#node = node
    this.#sessionMs = sessionMs
    const { store, observer } = node
    const rows: ArbiterRows = {
      get: (key) => decodeStored(store.get(localKey(`${arbiterRowPrefix}${key}`))),
      put: async (key, { value, version }) => {
        const batch = node.replica.putLocal(localKey(`${arbiterRowPrefix}${key}`), encodeValue([value, version]))
        node.requestCommit(store.supports.durability)
        await node.whenStored(batch)
      },
    }
    this.links = new ArbiterRpc(node.id, node.rpc, rows, async () => {
      const spaces = this.#spaces
      const { late, beyond } = await node.fleet.missing(spaces)
      await node.synced({ peers: 'alive', spaces: spaces.map(({ name }) => name) })
      return [...late, ...beyond]
    })
    if (source === undefined) return
    const arbiter = new VerifiedArbiter({
      node: node.id,
      source,
      // Use the default response timeout, clamped to between a tenth and a half of `sessionMs`. The upper bound lets a
      // short session, as in tests, survive one unanswered request. The lower bound gives slow storage more time to
      // respond if a long session is configured.
      responseTimeoutMs: Math.max(Math.min(arbiterTimeoutMs, sessionMs / 2), sessionMs / 10),
      sessionMs,
      monotonicMs,
      unique,
      memberArbiter: (member) => this.links.open(member),
      now: () => node.now(),
      recordedIds: () => node.replica.spaces.flatMap((space) => arbitersOf(node.replica, space)),
      isMember: (member) =>
        node.machine.membership.member(member as NodeId) !== undefined || node.peers.roster.includes(member),
      announce: (announcement) => this.#announce(announcement),
      onRequest: (outcome) => observer.arbiterAsked?.(outcome),
      changed: (status) => observer.arbiterChanged?.(status),
    })
    this.arbiter = arbiter
    const clocks = (): Clocks => ({ monotonicMs: monotonicMs(), wallMs: Date.now() })
    this.#claims = new TaskLocks({ node: node.id, arbiter: arbiter.fleet, sessionMs, clocks, unique })
  }

  /**
   * Starts the periodic maintenance of the arbiter locks. Call it after the spaces are loaded, because the spaces
   * record which arbiter the fleet uses.
   */
  start(): void {
    this.#timer = setInterval(() => void this.#tick(), Math.min(tickMs, this.#sessionMs / 4)).unref()
    void this.#tick()
  }

  async #tick(): Promise<void> {
    if (this.#claims === undefined || this.#isTicking) return
    this.#isTicking = true
    // After an error, the next tick retries.
    await this.arbiter?.run(this.#claims.tick()).catch(() => undefined)
    this.#isTicking = false
  }

  /** Returns the manager of this node's arbiter locks. Throws if this node may not run exclusive tasks in the space. */
  locks(space: Space): TaskLocks {
    const node = this.#node
    if (this.#claims === undefined || this.arbiter === undefined) {
      throw new SkeinError('misconfigured', 'exclusive tasks require an arbiter, but this node has none: set `arbiter`')
    }
    this.arbiter.fleet.compare(arbitersOf(node.replica, space), (record) => {
      recordArbiter(node.replica, space, record, node.now())
      node.requestCommit('os')
    })
    if (this.arbiter.rejection !== undefined) throw this.arbiter.rejection
    return this.#claims
  }

  /** Sends an arbiter request. Throws `noResponse` if its outcome is unknown. */
  async request(request: ArbiterRequest): Promise<Reply> {
    if (this.arbiter === undefined) throw noResponse
    return this.arbiter.send(request)
  }

  /** Makes `close` leave this node's locks and session to expire at the arbiter, as a crash would. */
  abandon(): void {
    this.#isAbandoned = true
  }

  /**
   * Releases this node's arbiter locks, so that other nodes can take over its tasks immediately. Tasks whose attempts
   * are still running in other processes are not released. `spaces` holds one release function per space.
   */
  async close(spaces: readonly (() => Promise<void>)[]): Promise<void> {
    clearInterval(this.#timer)
    const free = async (): Promise<void> => {
      await Promise.all(spaces.map((release) => release()))
      if (this.#claims?.heldCount === 0) await this.arbiter?.run(this.#claims.end())
    }
    if (!this.#isAbandoned) await Promise.race([free(), sleep(closingMs, undefined, { ref: false })])
    await this.arbiter?.[Symbol.asyncDispose]()
  }

  /** The spaces with exclusive tasks. */
  get #spaces(): readonly Space[] {
    const { replica } = this.#node
    return replica.spaces.filter((space) => arbitersOf(replica, space).length > 0)
  }

  /**
   * Asks peers that replicate `spaces` to sync them with the members in `beyond`, which this node cannot reach. Returns
   * the members that no peer could reach either.
   */
  async #relay(spaces: readonly Space[], beyond: readonly NodeId[]): Promise<readonly NodeId[]> {
    const { machine } = this.#node
    let remaining = beyond
    for (const { node, spaces: peerSpaces } of machine.links.peers) {
      if (remaining.length === 0) break
      if (!spaces.every(({ id }) => peerSpaces?.has(id))) continue
      const late = await Promise.race([this.links.exchange(node), sleep(relayMs, undefined, { ref: false })])
      if (late !== undefined) remaining = remaining.filter((member) => late.includes(member))
    }
    return remaining
  }

  /**
   * Announces a new arbiter to all members, in two rounds. Each round sends this node's state to every member and
   * fetches every member's state. After the second round, every member therefore has all writes that any member made
   * before the first round.
   */
  async #announce({ arbiter, isForced }: Announcement): Promise<boolean> {
    const node = this.#node
    const { replica, fleet } = node
    let isCertain = true
    // If this node knows of no space with exclusive tasks, start with an extra round (-1), in which it may learn of
    // such spaces from the other members.
    for (let round = this.#spaces.length === 0 ? -1 : 0; round < 2; round++) {
      const spaces = this.#spaces
      for (const space of spaces) {
        if (arbitersOf(replica, space).every(({ id }) => id === arbiter.id)) continue
        recordArbiter(replica, space, arbiter, node.now())
        node.requestCommit('os')
      }
      await node.flush()
      const { late: unconfirmed, beyond } = await fleet.missing(spaces)
      const late = [...unconfirmed, ...(await this.#relay(spaces, beyond))]
      isCertain &&= late.length === 0
      if (late.length > 0 && !isForced) {
        const names = node.peers.names()
        const who = late.map((member) => names.get(member) ?? `node ${member}`).join(', ')
        const message = `${who} is unreachable and may still use the previous arbiter. Exclusive tasks wait until it returns. If it is permanently gone, run \`skein peers forget\` or \`skein arbiter accept --force\``
        throw new SkeinError('replication_timeout', message, { missing: late })
      }
      const selection = spaces.length > 0 ? { spaces: spaces.map(({ name }) => name) } : {}
      await node.synced({ peers: 'alive', ...selection }).catch((error: unknown) => {
        if (!isForced) throw error
      })
    }
    return isCertain
  }
}

function unique(): string {
  return randomBytes(12).toString('hex')
}

function decodeStored(row: Uint8Array | undefined): ArbiterObject | undefined {
  const [value, version] = asList(row && decodeValue(row))
  return typeof value === 'string' && typeof version === 'string' ? { value, version } : undefined
}
