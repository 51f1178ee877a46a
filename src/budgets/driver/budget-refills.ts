/**
 * Grants each period's amount to the budgets that refill on a schedule. The grant is made one period ahead, so that
 * each node has its share of the escrow rights before the period starts.
 */
import { SkeinError } from '../../base/errors.ts'
import { nodeOf, type OriginId } from '../../crdt/version-vector.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { decodeRefill } from '../../crdt/types/budget/budget-ledger.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import { periodsOf } from './budget-periods.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import type { FairScheduler } from '../../node/driver/fair-scheduler.ts'
import type { WriteSettings } from '../../handles/write-settings.ts'
import type { NodeHooks, OnceWrite } from '../../node/hooks.ts'
import type { BudgetRights } from '../escrow-transfer-scheduler.ts'

/** How often budgets are checked for a due refill. This interval bounds the delay before a new budget's first grant. */
const pollIntervalMs = 1_000
const maxRequested = 1_000

/** The caller name of refills in the fair scheduler. */
const callerName = 'refills'
const authorship: WriteSettings = { agent: 'skein', reason: 'budget refill' }

interface RefillParts {
  readonly id: string
  readonly replica: Replica
  readonly scheduler: FairScheduler
  readonly rights: BudgetRights
  handleOf(space: Space, settings: WriteSettings): SpaceHandle
  requestRights(space: Space, key: string, amount: number): void
  writeOnce(space: Space, write: OnceWrite): Promise<void> | undefined
}

export class BudgetRefills implements NodeHooks {
  readonly #parts: RefillParts
  /**
   * The budgets in which this node has had too few escrow rights since the last poll. The next poll also checks these
   * for a due refill. It would otherwise miss them, because it normally checks only budgets that this node has used
   * before.
   */
  readonly #requested = new Map<string, { readonly space: Space; readonly key: string }>()
  #timer: NodeJS.Timeout | undefined
  #isPolling = false

  constructor(parts: RefillParts) {
    this.#parts = parts
  }

  start(): void {
    this.#timer = setInterval(() => void this.#poll(), pollIntervalMs).unref()
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  /** This node has requested rights in the budget. */
  requested(space: Space, key: string): void {
    if (this.#requested.size < maxRequested) this.#requested.set(`${space.id} ${key}`, { space, key })
  }

  async #poll(): Promise<void> {
    if (this.#isPolling) return
    this.#isPolling = true
    try {
      const budgets = new Map<string, readonly [Space, string]>()
      for (const { space, key } of [...this.#parts.rights.own, ...this.#requested.values()]) {
        const plain = key.replace(/@[^@]*$/, '')
        if (!space.deleted) budgets.set(`${space.id} ${plain}`, [space, plain])
      }
      this.#requested.clear()
      for (const [space, key] of budgets.values()) {
        // Let other work run between budgets. Computing one budget's periods takes a few milliseconds, and there may be
        // thousands of budgets.
        await this.#parts.scheduler.enter(callerName)
        await this.#refill(space, key).catch((error: unknown) => {
          // The node is closing, or its disk is full. The next poll retries.
          if (!(error instanceof SkeinError)) throw error
        })
      }
    } finally {
      this.#isPolling = false
    }
  }

  async #refill(space: Space, key: string): Promise<void> {
    const cells = space.entry(key).cells(budget.id)
    const refill = decodeRefill(cells)
    const { keys = [], next = '' } = periodsOf(cells, this.#handle(space).nowMs()) ?? {}
    if (refill === undefined) return
    const isOwn = (writer: string): boolean =>
      writer === this.#parts.id || writer === nodeOf(this.#parts.replica.origin)
    for (const period of [keys[0] ?? '', next]) {
      if (period === '') continue
      const { granted, available, rights } = budget.read(space.entry(period).cells(budget.id)).value
      const granting = granted === 0 ? this.#grantOnce(space, period, refill.amount) : undefined
      if (granting !== undefined) await granting
      else if (granted === 0 && isOwn(refill.node)) {
        await this.#handle(space).budget(period).grant(refill.amount).durable
      } else if (available > 0 && !Object.keys(rights).some((origin) => isOwn(nodeOf(origin as OriginId)))) {
        this.#parts.requestRights(space, period, 0)
      }
    }
  }

  #handle(space: Space): SpaceHandle {
    return this.#parts.handleOf(space, authorship)
  }

  /**
   * Grants a period's amount exactly once, on whichever node is first. Returns undefined if the fleet has no arbiter.
   * Then only the node that set the schedule may grant.
   */
  #grantOnce(space: Space, key: string, amount: number): Promise<void> | undefined {
    const grant = { key, type: budget.name, operation: 'grant', args: { amount } }
    return this.#parts.writeOnce(space, { ...grant, result: amount, settings: authorship })
  }
}
