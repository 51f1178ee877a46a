/**
 * Moves the escrow rights of budgets between nodes: requests rights when this node runs low, and serves the requests of
 * peers. This file decides the timing; src/budgets/escrow-transfer.ts decides the amounts.
 *
 * The rights of a diskless node are stranded if it is killed. So wherever a host can keep them instead, a diskless node
 * takes rights *on demand*: it requests only what it is about to spend, and returns what it has not spent.
 */
import { fromUtf8 } from '../base/encoding/bytes.ts'
import { limits } from '../base/limits.ts'
import type { RowRange } from '../base/row-interfaces.ts'
import { timeToMs } from '../crdt/hybrid-clock.ts'
import { budget } from '../crdt/types/budget/budget.ts'
import { accountPath, decodeLedger, rightsHolder, takeoverPath } from '../crdt/types/budget/budget-ledger.ts'
import { nodeOf, originId, type OriginId } from '../crdt/version-vector.ts'
import {
  transferRights,
  refundExpired,
  holdersToLink,
  rightsToRequest,
  usedBy,
  type RebalancePlan,
} from './escrow-transfer.ts'
import type { ContentChange, Replica } from '../replica/replica.ts'
import { localKey, prefixRange } from '../replica/rows/row-keys.ts'
import type { Space } from '../replica/space.ts'
import type { Input } from '../node/machine/input-output.ts'
import type { Peer } from '../node/machine/links.ts'
import { holdsRights } from '../node/machine/name-lender.ts'
import type { Protocol, ProtocolContext } from '../node/machine/protocol.ts'
import { encodeMessage, type Channel } from '../wire/channels.ts'
import { originPart, recordPart, spaceId, textPart, uint } from '../wire/frame-fields.ts'
import type { NodeId, SpaceId } from '../wire/frame-types.ts'

/** Asks the receiver to transfer budget rights to an origin of the sender. */
export interface RightsRequest {
  readonly space: SpaceId
  readonly key: string
  readonly to: OriginId
  readonly amount: number
}

export const rightsChannel: Channel<RightsRequest> = {
  name: 'rights',
  ...recordPart<RightsRequest>({
    space: spaceId,
    key: textPart(limits.keyBytes, 'bytes of a key'),
    to: originPart,
    amount: uint,
  }),
}

/** Minimum interval between requests for one budget's rights. This allows for several round trips. */
const requestIntervalMs = 250
/**
 * Minimum interval between transfers of one budget's rights to one peer. It is shorter than `requestIntervalMs`, so
 * that the peer's next request is served even if it arrives slightly early.
 */
const transferIntervalMs = requestIntervalMs / 2
/**
 * How long a node that takes rights on demand waits for an answer before it asks again. If both requests are served, it
 * holds more than it needs. This allows for a commit on a busy host.
 */
const unansweredMs = 1_000
/** How long a node that takes rights on demand keeps them after its request. */
const keepMs = 5_000
/**
 * How long it keeps the amount of a rejected spend that has not been retried. A caller whose retries are further apart
 * never succeeds, so this exceeds the delays of tasks and the pace of an agent that asks a model what to do next.
 */
const awaitRetryMs = 120_000
/** How often expired reservations are refunded, and a diskless node returns its surplus. */
const checkEveryMs = 5_000
/** A copy of this node that has not used a budget for this long counts as stopped. It exceeds the delay of its writes. */
const copyStoppedMs = 60_000
/** Maximum budgets whose last request or transfer is remembered. */
const maxTrackedBudgets = 1_000

const rowPrefix = localKey('budget/')
/** The rows that list the budgets in which this node may have rights or reservations. */
export const budgetRows: RowRange = prefixRange(rowPrefix)

interface OwnBudget {
  readonly space: Space
  readonly key: string
  /**
   * When this node's next reservation in the budget expires, in wall-clock milliseconds. A write resets it to 0, which
   * makes `refundExpired` recompute it.
   */
  endsMs: number
  /** True if this node has neither written to the budget nor requested rights in it since the node started. */
  isUnused: boolean
  lastRequest?: RebalancePlan
  /** The peer whose request this node served last, and when, in monotonic milliseconds. */
  lastServed?: { readonly node: NodeId; readonly atMs: number }
  /** A rejected spend, and the members that were dialled for their rights. */
  awaitsLink?: { readonly needed: number; readonly members: readonly NodeId[] } | undefined
}

export class BudgetRights implements Protocol<RightsRequest> {
  readonly channel: Channel<RightsRequest> = rightsChannel
  readonly #context: ProtocolContext
  readonly #replica: Replica
  readonly #isDiskless: boolean
  #checkAt = 0
  readonly #own = new Map<string, OwnBudget>()
  #isLeaving = false
  readonly #low = new Map<string, { readonly space: Space; readonly key: string; readonly needed: number }>()
  /**
   * For each budget: when rights may be requested again, how many requests were made since this node last had enough
   * rights, and the amount of rights that it aims to hold.
   */
  readonly #requests = new Map<string, { readonly againMs: number; readonly times: number; readonly level: number }>()
  readonly #nextTransferAt = new Map<string, number>()

  constructor(context: ProtocolContext) {
    this.#context = context
    this.#replica = context.replica
    this.#isDiskless = context.isDiskless(context.node)
  }

  get wakeAt(): number {
    return this.#checkAt
  }

  changed(change: ContentChange): void {
    if (change.kind !== 'applied' || !change.own) return
    for (const { key, type } of change.delta.writes) if (type === budget.id) this.wrote(change.space, key)
  }

  step(input: Input, nowMs: number, wallMs: number): void {
    // The node stays after all, so it requests rights again.
    if (input.kind === 'departure' && input.stage === 'none') this.#isLeaving = false
    if (nowMs >= this.#checkAt) {
      this.#checkAt = nowMs + checkEveryMs
      this.#refundExpired(wallMs)
      this.#returnSurplus(nowMs, wallMs)
    }
    if (this.#low.size > 0 && !this.#isLeaving) this.#request(nowMs, wallMs)
  }

  hasStakeIn(origin: OriginId): boolean {
    return [...this.#own.values()].some((own) => holdsRights(origin, own))
  }

  /** Loads one of the `budgetRows`. Call it at startup, after the spaces were loaded. */
  load(rowKey: Uint8Array): void {
    const name = fromUtf8(rowKey.subarray(rowPrefix.length))
    const [id = ''] = name.split(' ', 1)
    const space = this.#replica.byId(id as SpaceId)
    if (space === undefined) this.#replica.putLocal(rowKey.slice(), undefined)
    else this.#own.set(name, { space, key: name.slice(id.length + 1), endsMs: 0, isUnused: true })
  }

  /** The budgets in which this node may have rights or reservations. */
  get own(): Iterable<{ readonly space: Space; readonly key: string }> {
    return this.#own.values()
  }

  /** Called when this node has written to a budget. */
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
    this.#replica.putLocal(localKey(`budget/${name}`), new Uint8Array(0))
    return own
  }

  /**
   * Requests a share of the escrow rights in each budget that this node has not used since it started. The node has no
   * rights in those budgets, because it gave them away when it last stopped. Also requests the rights for which the
   * peer was dialled.
   */
  peerArrived({ node, spaces }: Peer): void {
    for (const own of this.#own.values()) {
      const { space, key, isUnused, awaitsLink } = own
      if (awaitsLink?.members.includes(node) === true) {
        own.awaitsLink = undefined
        this.low(space, key, awaitsLink.needed)
      }
      if (isUnused && spaces?.has(space.id) === true) this.low(space, key, 0)
    }
  }

  /** Refunds expired reservations, and forgets the budgets of deleted spaces. */
  #refundExpired(wallMs: number): void {
    for (const [name, own] of this.#own) {
      if (own.space.deleted) {
        this.#own.delete(name)
        this.#replica.putLocal(localKey(`budget/${name}`), undefined)
        continue
      }
      if (own.endsMs > this.#replica.wall.now(wallMs)) continue
      // Clear the budget's refund time before attempting the refund. If the refund throws because of corrupt rows, it
      // is then not retried until the next write to the budget.
      own.endsMs = Infinity
      own.endsMs = refundExpired(this.#replica, own.space, own.key, wallMs)
    }
  }

  /** Returns the rights that a diskless node is not about to spend to a host. */
  #returnSurplus(nowMs: number, wallMs: number): void {
    if (!this.#isDiskless) return
    for (const own of this.#own.values()) {
      const { space, key } = own
      const to = space.deleted ? undefined : this.#heirOf(space, 'host')
      if (to === undefined) continue
      const keep = this.#amountToKeep(own, nowMs)
      transferRights(this.#replica, space, { key, to, amount: Number.MAX_SAFE_INTEGER }, keep, wallMs)
    }
  }

  #amountToKeep({ space, key, lastRequest }: OwnBudget, nowMs: number): number {
    if (lastRequest === undefined || nowMs >= lastRequest.atMs + awaitRetryMs) return 0
    if (nowMs < lastRequest.atMs + keepMs) return lastRequest.level
    const used = usedBy(decodeLedger(space.entry(key).cells(budget.id)), this.#replica.origin)
    return used === lastRequest.used ? lastRequest.needed : 0
  }

  /**
   * Transfers all of this node's rights to other nodes before it closes, and stops requesting any. Returns the spaces
   * in which rights were transferred.
   */
  leave(wallMs: number): ReadonlySet<Space> {
    this.#isLeaving = true
    const transferred = new Set<Space>()
    for (const { space, key } of this.#own.values()) {
      if (space.deleted) continue
      // A host's rights are safer on its disk than with a diskless peer.
      const to = this.#heirOf(space, 'host') ?? (this.#isDiskless ? this.#heirOf(space, 'any') : undefined)
      const request = to && { key, to, amount: Number.MAX_SAFE_INTEGER }
      if (request !== undefined && transferRights(this.#replica, space, request, 0, wallMs) > 0) transferred.add(space)
    }
    return transferred
  }

  /** Selects the origin of a live peer that can take this node's escrow rights in a space. */
  #heirOf({ id }: Space, kind: 'host' | 'any'): OriginId | undefined {
    const { links, membership, names } = this.#context
    const heir = [...links.peers].find(
      (peer) =>
        (kind === 'any' || !peer.isDiskless) &&
        peer.spaces?.has(id) === true &&
        membership.member(peer.node)?.state === 'alive' &&
        !peer.isLeaving &&
        !names.isBorrower(peer),
    )
    return heir && originId(heir.node + heir.epoch)
  }

  /**
   * Transfers this node's rights in the given budgets of a space, before it drops the space. Returns whether it
   * transferred any.
   */
  handOver(space: Space, keys: readonly string[], to: OriginId, wallMs: number): boolean {
    const amount = Number.MAX_SAFE_INTEGER
    return keys.filter((key) => transferRights(this.#replica, space, { key, to, amount }, 0, wallMs) > 0).length > 0
  }

  /**
   * Notes that this node may be running low on rights for a budget. `needed` is the amount that a failed `spend`
   * requires, or 0 if none failed.
   */
  low(space: Space, key: string, needed: number): void {
    this.#low.set(`${space.id} ${key}`, { space, key, needed })
  }

  #request(nowMs: number, wallMs: number): void {
    const context = this.#context
    const { links, names } = context
    for (const [id, { space, key, needed }] of this.#low) {
      this.#low.delete(id)
      const { againMs = 0, times = 0 } = this.#requests.get(id) ?? {}
      if (space.deleted || space.isDropping || nowMs < againMs) continue
      if (needed > 0 && this.#renewIfTakenOver(space, key, wallMs)) continue
      const { origin } = this.#replica
      const replicas = context.replicaSets.of(space)
      const isOnDemand = this.#isDiskless && replicas.some(({ node }) => !context.isDiskless(node))
      const { lastRequest, lastServed } = this.#own.get(id) ?? {}
      // If this node asked for its share back as soon as it had given it, the peer could never spend the last of a budget.
      const spared = needed === 0 && nowMs < (lastServed?.atMs ?? 0) + requestIntervalMs ? lastServed?.node : undefined
      const mayAsk = (writer: NodeId): boolean =>
        names.memberOf(writer) !== spared && links.peer(names.memberOf(writer))?.spaces?.has(space.id) === true
      const plan = rightsToRequest(space, key, {
        me: origin,
        needed,
        nowMs,
        isOnDemand,
        lastRequest,
        peerCount: replicas.length,
        mayAsk,
        isDiskless: (writer) => context.isDiskless(names.memberOf(writer)),
      })
      if (needed > (plan?.needed ?? 0)) {
        const unlinked = new Set(
          replicas
            .filter(({ node, address }) => links.peer(node) === undefined && (address !== '' || context.address !== ''))
            .map(({ node }) => node),
        )
        const canLink = (writer: NodeId): boolean => unlinked.has(names.memberOf(writer))
        const holders = unlinked.size === 0 ? [] : holdersToLink(space, key, { me: origin, needed, mayAsk }, canLink)
        for (const writer of holders) context.connect(names.memberOf(writer))
        if (holders.length > 0)
          this.#track(space, key).awaitsLink = { needed, members: holders.map((writer) => names.memberOf(writer)) }
      }
      if (plan === undefined) {
        this.#requests.delete(id)
        continue
      }
      if (isOnDemand && lastRequest !== undefined && isAwaitingAnswer(lastRequest, plan)) continue
      this.#track(space, key).lastRequest = plan
      if (this.#requests.size >= maxTrackedBudgets) this.#requests.clear()
      this.#requests.set(id, { againMs: nowMs + requestIntervalMs, times: times + 1, level: plan.level })
      // Rights that are requested for this node's own origin could not be spent under a name that it adopts later.
      names.keepOrigin()
      // Ask the peer with the most rights first. That peer may be unable to transfer any, so each retry starts one peer
      // further down the list.
      const first = times % plan.holders.length
      let expected = plan.mine
      for (const { node, rights } of [...plan.holders.slice(first), ...plan.holders.slice(0, first)]) {
        const amount = plan.level - expected
        links.send(names.memberOf(node), encodeMessage(rightsChannel, { space: space.id, key, to: origin, amount }))
        expected += Math.min(amount, rights)
        if (expected >= plan.needed) break
      }
    }
  }

  receive(peer: Peer, request: RightsRequest, nowMs: number, wallMs: number): void {
    const { links, names } = this.#context
    const space = this.#replica.byId(request.space)
    if (space === undefined) return
    if (nodeOf(request.to) === peer.node || names.writesUnder(peer, request.to)) {
      return this.#serve(peer.node, space, request, nowMs, wallMs)
    }
    // A diskless peer's announcement of its name may have been lost.
    if (peer.isDiskless) return
    links.fault(peer.link, 'protocol', 'a rights request must come from the node that receives the rights', nowMs)
  }

  /**
   * Serves a peer's request for rights. If both nodes need rights, the node with the lower id has priority. Otherwise
   * the two would take the rights from each other forever.
   */
  #serve(from: NodeId, space: Space, request: RightsRequest, nowMs: number, wallMs: number): void {
    // Every transfer is a delta that all nodes must store, so transfers to a peer are rate-limited.
    const id = `${from} ${space.id} ${request.key}`
    if (nowMs < (this.#nextTransferAt.get(id) ?? 0) || !this.#mayGive(nowMs)) return
    if (this.#renewIfTakenOver(space, request.key, wallMs)) return
    const own = this.#requests.get(`${space.id} ${request.key}`)
    const hasPriority =
      own !== undefined && nowMs < own.againMs + requestIntervalMs && nodeOf(this.#replica.origin) < from
    if (transferRights(this.#replica, space, request, hasPriority ? own.level : 0, wallMs) === 0) return
    this.#nextTransferAt.set(id, nowMs + transferIntervalMs)
    this.#track(space, request.key).lastServed = { node: from, atMs: nowMs }
  }

  /**
   * Reports whether a copy of this node, which ran beside it, has taken over its account. Such an origin can neither
   * receive rights nor take over those of the copy, but its successor can. So this requests a new origin once the copy
   * has stopped. Before that, the two would take the rights from each other in turn, and overspend each time.
   */
  #renewIfTakenOver(space: Space, key: string, wallMs: number): boolean {
    const { origin } = this.#replica
    const cells = space.entry(key).cells(budget.id)
    const takeover = cells.get(takeoverPath(origin))
    if (takeover.length === 0) return false
    const account = cells.get(accountPath(rightsHolder(decodeLedger(cells), origin)))
    const hasStopped = [...takeover, ...account].every(({ time }) => wallMs - timeToMs(time) >= copyStoppedMs)
    if (hasStopped) this.#replica.renewSoon()
    return true
  }

  #mayGive(nowMs: number): boolean {
    if (this.#nextTransferAt.size < maxTrackedBudgets) return true
    for (const [id, atMs] of this.#nextTransferAt) if (atMs <= nowMs) this.#nextTransferAt.delete(id)
    return this.#nextTransferAt.size < maxTrackedBudgets
  }
}

/** Reports whether a recent request has brought no rights yet. */
function isAwaitingAnswer(last: RebalancePlan, now: RebalancePlan): boolean {
  return now.atMs < last.atMs + unansweredMs && now.mine + now.used === last.mine + last.used
}
