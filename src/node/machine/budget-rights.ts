/**
 * Decides when, and how often, escrow rights are requested from peers and transferred to them. replica/rights.ts
 * decides the amounts.
 */
import { fromUtf8 } from '../../base/bytes.ts'
import type { RowRange } from '../../base/rows.ts'
import { nodeOf, type OriginId } from '../../crdt/dot.ts'
import { transferRights, refundExpired, rightsToRequest } from '../../replica/rights.ts'
import type { Replica } from '../../replica/replica.ts'
import { localKey, prefixRange } from '../../replica/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId, RightsRequest, SpaceId } from '../../wire/frame.ts'

/** Minimum interval between requests for one budget's rights. Untuned: several round trips. */
const requestIntervalMs = 250
/**
 * Minimum interval between transfers of one budget to one peer. Shorter, so that a slightly early request is still
 * served.
 */
const transferIntervalMs = requestIntervalMs / 2
/** Maximum budgets whose last request or transfer is remembered. */
const maxTrackedBudgets = 1_000

const rowPrefix = localKey('budget/')
/** The rows that list the budgets in which this node may have rights or reservations. */
export const budgetRows: RowRange = prefixRange(rowPrefix)

interface OwnBudget {
  readonly space: Space
  readonly key: string
  /** When the next reservation expires, in wall-clock milliseconds. 0 after a write, until it is recomputed. */
  endsMs: number
  /** This node has neither written to it nor asked for rights since it started. */
  isUnused: boolean
}

export class BudgetRights {
  readonly #replica: Replica
  readonly #own = new Map<string, OwnBudget>()
  #isLeaving = false
  readonly #low = new Map<string, { readonly space: Space; readonly key: string; readonly needed: number }>()
  /**
   * For each budget: when to request again, the number of requests since it last had enough, and the target level of
   * rights.
   */
  readonly #requests = new Map<string, { readonly againMs: number; readonly times: number; readonly level: number }>()
  readonly #nextTransferAt = new Map<string, number>()

  constructor(replica: Replica) {
    this.#replica = replica
  }

  /** Loads one row when the node starts, after the spaces were loaded. */
  load(rowKey: Uint8Array): void {
    const name = fromUtf8(rowKey.subarray(rowPrefix.length))
    const [id = ''] = name.split(' ', 1)
    const space = this.#replica.byId(id as SpaceId)
    if (space === undefined) this.#replica.keep(rowKey.slice(), undefined)
    else this.#own.set(name, { space, key: name.slice(id.length + 1), endsMs: 0, isUnused: true })
  }

  /** The budgets in which this node may have rights or reservations. */
  get own(): Iterable<{ readonly space: Space; readonly key: string }> {
    return this.#own.values()
  }

  /** This node has written to a budget. */
  wrote(space: Space, key: string): void {
    this.#track(space, key).endsMs = 0
    this.low(space, key, 0)
  }

  #track(space: Space, key: string): OwnBudget {
    this.#replica.retirement.note()
    const name = `${space.id} ${key}`
    const existing = this.#own.get(name)
    if (existing !== undefined) {
      existing.isUnused = false
      return existing
    }
    const own = { space, key, endsMs: 0, isUnused: false }
    this.#own.set(name, own)
    this.#replica.keep(localKey(`budget/${name}`), new Uint8Array(0))
    return own
  }

  /**
   * Called when a peer that replicates these spaces becomes available. A node gives its rights away when it stops, and
   * now requests a share again.
   */
  met(spaces: ReadonlySet<SpaceId>): void {
    for (const { space, key, isUnused } of this.#own.values()) {
      if (isUnused && spaces.has(space.id)) this.low(space, key, 0)
    }
  }

  /** Refunds expired reservations, and forgets the budgets of deleted spaces. Call it every few seconds. */
  refundExpired(wallMs: number): void {
    for (const [name, own] of this.#own) {
      if (own.space.deleted) {
        this.#own.delete(name)
        this.#replica.keep(localKey(`budget/${name}`), undefined)
        continue
      }
      if (own.endsMs > this.#replica.wall.now(wallMs)) continue
      // A budget with corrupt rows throws, and is not read again until the next write.
      own.endsMs = Infinity
      own.endsMs = refundExpired(this.#replica, own.space, own.key, wallMs)
    }
  }

  /**
   * Transfers all of this node's rights to other nodes before it closes, and stops requesting any. `heirOf` selects the
   * recipient for a space. Returns the spaces in which rights were transferred.
   */
  leave(heirOf: (space: Space) => OriginId | undefined, wallMs: number): ReadonlySet<Space> {
    this.#isLeaving = true
    const transferred = new Set<Space>()
    for (const { space, key } of this.#own.values()) {
      const to = space.deleted ? undefined : heirOf(space)
      const request = to && { key, to, amount: Number.MAX_SAFE_INTEGER }
      if (request !== undefined && transferRights(this.#replica, space, request, 0, wallMs) > 0) transferred.add(space)
    }
    return transferred
  }

  /** Notes that a budget may be running low. `needed`: the rights that a failed `spend` needs. */
  low(space: Space, key: string, needed: number): void {
    this.#low.set(`${space.id} ${key}`, { space, key, needed })
  }

  /**
   * Returns the requests to send now. `isLinked` reports whether a node can be queried about a space, and `replicas`
   * lists the members that replicate it.
   */
  step(
    nowMs: number,
    isLinked: (node: NodeId, space: Space) => boolean,
    replicas: (space: Space) => readonly unknown[],
  ): { to: NodeId; ask: RightsRequest }[] {
    if (this.#low.size === 0 || this.#isLeaving) return none
    const requests: { to: NodeId; ask: RightsRequest }[] = []
    for (const [id, { space, key, needed }] of this.#low) {
      const { againMs = 0, times = 0 } = this.#requests.get(id) ?? {}
      if (space.deleted || nowMs < againMs) continue
      const { origin } = this.#replica
      const mayAsk = (node: NodeId): boolean => isLinked(node, space)
      const plan = rightsToRequest(space, key, origin, needed, { count: replicas(space).length, mayAsk })
      if (plan === undefined) {
        this.#requests.delete(id)
        continue
      }
      this.#track(space, key)
      if (this.#requests.size >= maxTrackedBudgets) this.#requests.clear()
      this.#requests.set(id, { againMs: nowMs + requestIntervalMs, times: times + 1, level: plan.level })
      // Start with the peer that has the most rights. It may be unable to give, so each retry starts with the next one.
      const first = times % plan.holders.length
      let expected = plan.mine
      for (const { node, rights } of [...plan.holders.slice(first), ...plan.holders.slice(0, first)]) {
        const amount = plan.level - expected
        requests.push({ to: node, ask: { kind: 'rights-ask', space: space.id, key, to: origin, amount } })
        expected += Math.min(amount, rights)
        if (expected >= plan.needed) break
      }
    }
    this.#low.clear()
    return requests
  }

  /**
   * Serves a peer's request for rights. If both nodes need them, the lower id has priority; otherwise they would take
   * them from each other forever.
   */
  asked(from: NodeId, space: Space, ask: RightsRequest, nowMs: number, wallMs: number): void {
    // Every transfer is a delta that all nodes must store, so transfers to a peer are rate-limited.
    const id = `${from} ${space.id} ${ask.key}`
    if (nowMs < (this.#nextTransferAt.get(id) ?? 0) || !this.#mayGive(nowMs)) return
    const own = this.#requests.get(`${space.id} ${ask.key}`)
    const hasPriority =
      own !== undefined && nowMs < own.againMs + requestIntervalMs && nodeOf(this.#replica.origin) < from
    if (transferRights(this.#replica, space, ask, hasPriority ? own.level : 0, wallMs) > 0)
      this.#nextTransferAt.set(id, nowMs + transferIntervalMs)
  }

  #mayGive(nowMs: number): boolean {
    if (this.#nextTransferAt.size < maxTrackedBudgets) return true
    for (const [id, atMs] of this.#nextTransferAt) if (atMs <= nowMs) this.#nextTransferAt.delete(id)
    return this.#nextTransferAt.size < maxTrackedBudgets
  }
}

const none: never[] = []
