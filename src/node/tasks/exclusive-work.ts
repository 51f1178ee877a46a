/**
 * A node's support for exclusive tasks: the arbiter client, the node's locks, and the stored objects if the node hosts
 * the arbiter.
 */
import type { ArbiterRows } from '../arbiter/home.ts'
import type { NodeConfig } from '../node-config.ts'
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { arbiterTimeoutMs } from '../arbiter/arbiter.ts'
import { SkeinError } from '../../base/errors.ts'
import { decodeValue, encodeValue } from '../../base/msgpack.ts'
import { asList } from '../../base/value.ts'
import { arbitersOf, recordArbiter } from '../../replica/arbiter-record.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { TaskLocks } from '../../tasks/claims.ts'
import { noAnswer, type Announcement, type Reply, type ArbiterRequest, type Stored } from '../../tasks/fleet-arbiter.ts'
import type { NodeId } from '../../wire/frame.ts'
import { CheckedArbiter } from '../fleet/checked-arbiter.ts'
import { ArbiterRpc } from '../fleet/home-links.ts'
import type { Clocks } from '../../tasks/task-index.ts'
import type { SkeinNode } from '../node.ts'
import { steadyMs } from './host-clock.ts'

/** Untuned: much longer than a typical restart, and short enough for a waiting user. */
const defaultSessionMs = 60_000
/** The maximum interval between maintenance ticks for the locks and the arbiter. */
const tickMs = 1_000
/** The timeout for a peer to sync with other members on this node's behalf. Longer than the peer waits for them. */
const relayMs = 25_000
/** How long a closing node waits for the arbiter. */
const closingMs = 2_000

/** The key prefix of the arbiter's rows, if this node hosts it. */
const arbiterRowPrefix = 'arbiter/'

export class ExclusiveWork {
  /** Undefined if none is set. */
  readonly arbiter: CheckedArbiter | undefined
  readonly links: ArbiterRpc
  readonly #node: SkeinNode
  readonly #isFleetBucket: boolean
  readonly #sessionMs: number
  readonly #claims: TaskLocks | undefined
  #timer: NodeJS.Timeout | undefined
  #isTicking = false

  /** Without an `arbiter` in the configuration, exclusive tasks are rejected. */
  constructor(node: SkeinNode, { arbiter: source, sessionMs = defaultSessionMs, observer }: NodeConfig) {
    this.#node = node
    this.#isFleetBucket = source?.isFleetBucket === true
    this.#sessionMs = sessionMs
    const { store } = node
    const rows: ArbiterRows = {
      get: (key) => decodeStored(store.get(localKey(arbiterRowPrefix + key))),
      put: async (key, { value, version }) => {
        const batch = node.replica.keep(localKey(arbiterRowPrefix + key), encodeValue([value, version]))
        node.wrote(batch, store.supports.durability)
        await node.whenStored(batch)
      },
    }
    this.links = new ArbiterRpc(node, rows, async () => {
      const spaces = this.#spaces
      const { late, beyond } = await node.fleet.missing(spaces)
      await node.synced({ spaces: spaces.map(({ name }) => name) })
      return [...late, ...beyond]
    })
    if (source === undefined) return
    const arbiter = new CheckedArbiter({
      node: node.id,
      source,
      // A short session, as in tests, must survive one unanswered request. Slow storage needs a long session.
      answerMs: Math.max(Math.min(arbiterTimeoutMs, sessionMs / 2), sessionMs / 10),
      sessionMs,
      steadyMs,
      unique,
      memberArbiter: (member) => this.links.open(member),
      now: () => node.now(),
      known: () => node.replica.spaces.flatMap((space) => arbitersOf(node.replica, space)),
      isMember: (member) =>
        node.machine.membership.member(member as NodeId) !== undefined || node.peers.roster.includes(member),
      announce: (announcement) => this.#announce(announcement),
      asked: (outcome) => observer?.arbiterAsked?.(outcome),
      changed: (status) => observer?.arbiterChanged?.(status),
    })
    this.arbiter = arbiter
    const clocks = (): Clocks => ({ steadyMs: steadyMs(), wallMs: Date.now() })
    this.#claims = new TaskLocks({ node: node.id, arbiter: arbiter.fleet, sessionMs, clocks, unique })
  }

  /** Starts the maintenance ticks. Call it once the spaces are loaded, since they identify the fleet's arbiter. */
  start(): void {
    this.#timer = setInterval(() => void this.#tick(), Math.min(tickMs, this.#sessionMs / 4)).unref()
    void this.#tick()
  }

  async #tick(): Promise<void> {
    if (this.#claims === undefined || this.#isTicking) return
    this.#isTicking = true
    // After an error, the next tick retries.
    await this.arbiter?.perform(this.#claims.tick()).catch(() => undefined)
    this.#isTicking = false
  }

  /** Returns the node's locks. Throws if this node may not run exclusive tasks in the space. */
  claims(space: Space): TaskLocks {
    const node = this.#node
    if (this.#claims === undefined || this.arbiter === undefined) {
      throw new SkeinError('arbiter_missing', 'exclusive work needs an arbiter, and this node has none: set `arbiter`')
    }
    this.arbiter.fleet.look(arbitersOf(node.replica, space), (record) => {
      node.wrote(recordArbiter(node.replica, space, record, node.now()).batch, 'os')
    })
    if (this.arbiter.refusal !== undefined) throw this.arbiter.refusal
    return this.#claims
  }

  /** Sends an arbiter request. Throws `noAnswer` if its outcome is unknown. */
  async ask(request: ArbiterRequest): Promise<Reply> {
    if (this.arbiter === undefined) throw noAnswer
    return this.arbiter.answer(request)
  }

  /**
   * Releases the locks, using one function per space. Unless attempts continue in other processes, other nodes can then
   * take all tasks immediately.
   */
  async close(spaces: readonly (() => Promise<void>)[]): Promise<void> {
    clearInterval(this.#timer)
    const free = async (): Promise<void> => {
      await Promise.all(spaces.map((release) => release()))
      if (this.#claims?.heldCount === 0) await this.arbiter?.perform(this.#claims.end())
    }
    await Promise.race([free(), sleep(closingMs, undefined, { ref: false })])
    await this.arbiter?.[Symbol.asyncDispose]()
  }

  /** The spaces with exclusive tasks. */
  get #spaces(): readonly Space[] {
    const { replica } = this.#node
    return replica.spaces.filter((space) => arbitersOf(replica, space).length > 0)
  }

  /**
   * Asks peers that replicate these spaces to sync them with members that this node cannot reach. Returns the members
   * that no peer could reach.
   */
  async #relay(spaces: readonly Space[], beyond: readonly NodeId[]): Promise<readonly NodeId[]> {
    const { machine } = this.#node
    let remaining = beyond
    for (const { node, spaces: peerSpaces } of machine.links.peers) {
      if (remaining.length === 0) break
      if (machine.holders.buckets.has(node) || !spaces.every(({ id }) => peerSpaces?.has(id))) continue
      const late = await Promise.race([this.links.exchange(node), sleep(relayMs, undefined, { ref: false })])
      if (late !== undefined) remaining = remaining.filter((member) => late.includes(member))
    }
    return remaining
  }

  /**
   * Announces a new arbiter to all members. Each of the two rounds sends this node's state to all and fetches theirs,
   * so that in the end all know everything that was done before the first.
   */
  async #announce({ arbiter, isForced }: Announcement): Promise<boolean> {
    const node = this.#node
    const { replica, fleet } = node
    let isCertain = !this.#isFleetBucket
    // A node that knows of no exclusive tasks first syncs with the others.
    for (let round = this.#spaces.length === 0 ? -1 : 0; round < 2; round++) {
      const spaces = this.#spaces
      for (const space of spaces) {
        if (arbitersOf(replica, space).every(({ id }) => id === arbiter.id)) continue
        node.wrote(recordArbiter(replica, space, arbiter, node.now()).batch, 'os')
      }
      await node.flush()
      const { late: unconfirmed, beyond } = await fleet.missing(spaces)
      const late = [...unconfirmed, ...(await this.#relay(spaces, beyond))]
      isCertain &&= late.length === 0
      if (late.length > 0 && !isForced) {
        const names = node.peers.names()
        const who = late.map((member) => names.get(member) ?? `node ${member}`).join(', ')
        const message = `${who} may use the former arbiter, and cannot be told. Exclusive work waits until it is back. If it is gone for good, run \`skein peers forget\` or \`skein arbiter accept --force\``
        throw new SkeinError('not_reached', message, { missing: late })
      }
      await node.synced(spaces.length > 0 ? { spaces: spaces.map(({ name }) => name) } : {}).catch((error: unknown) => {
        if (!isForced) throw error
      })
    }
    return isCertain
  }
}

function unique(): string {
  return randomBytes(12).toString('hex')
}

function decodeStored(row: Uint8Array | undefined): Stored | undefined {
  const [value, version] = asList(row && decodeValue(row))
  return typeof value === 'string' && typeof version === 'string' ? { value, version } : undefined
}
