/**
 * Writer names keep version vectors small. A space remembers every origin permanently, so a diskless node does not add
 * an origin of its own. It leases a name, and continues the history of the name's previous holder.
 *
 * This file has the state machine of a lease and the rules for choosing a name. Each name has one *lender*, a host that
 * keeps its leases in memory, in a `LeaseTable`. See docs/internals/decisions/fleet.md#writer-names.
 */
import { SkeinError } from '../base/errors.ts'
import { originId, type OriginId } from './version-vector.ts'

/**
 * A holder that has been silent for this long may lose its name. The value is longer than most partitions and pauses.
 */
export const nameSilenceMs: number = 10 * 60_000

/**
 * - `held`: the name returns only if its holder releases it.
 * - `revocable`: every write of the holder passes through the lender, so the lender may also take the name back.
 * - `released`, `revoked`: the name may be lent again.
 */
export type LeaseState = 'held' | 'revocable' | 'released' | 'revoked'

/**
 * Of `keep` and `revoke`, the first one wins. Only the lender may `reinstate` a revoked lease, because only it knows
 * that the name has not been lent again.
 */
export type LeaseEvent = 'keep' | 'revoke' | 'reinstate' | 'release'

const transitions: Readonly<Record<LeaseState, Partial<Record<LeaseEvent, LeaseState>>>> = {
  held: { release: 'released' },
  revocable: { keep: 'held', revoke: 'revoked', reinstate: 'held', release: 'released' },
  revoked: { reinstate: 'held', release: 'released' },
  released: {},
}

/** Returns the state of a lease after an event. An event that does not apply leaves the state unchanged. */
export function nextLeaseState(state: LeaseState, event: LeaseEvent): LeaseState {
  return transitions[state][event] ?? state
}

export interface Lease {
  readonly name: string
  readonly holder: string
  state: LeaseState
  /** When a revocable lease expires, on the lender's clock. */
  expiresMs: number
  /**
   * Whether the name may hold budget rights that its next holder could spend. A paused holder may have spent them
   * already, so such a lease does not expire.
   */
  hasRights: boolean
}

/** Reports whether the lender may revoke the lease. */
export function isExpired({ state, expiresMs, hasRights }: Lease, nowMs: number): boolean {
  return state === 'revocable' && expiresMs <= nowMs && !hasRights
}

/** The latest lease of each name. */
export class LeaseTable<Entry extends Lease> {
  readonly #leases = new Map<string, Entry>()
  readonly #maxNames: number
  readonly #isInUse: (lease: Entry) => boolean

  /**
   * Beyond `maxNames`, a lease is forgotten, and its name is never lent again. That is the oldest one which is not in
   * use, if there is any, so that killed jobs do not displace one that still runs.
   */
  constructor(maxNames: number, isInUse: (lease: Entry) => boolean) {
    this.#maxNames = maxNames
    this.#isInUse = isInUse
  }

  get size(): number {
    return this.#leases.size
  }

  /** The leases in the order in which they were recorded. */
  get all(): Entry[] {
    return [...this.#leases.values()]
  }

  get(name: string): Entry | undefined {
    return this.#leases.get(name)
  }

  /** Records a lease, which replaces the name's previous one. */
  record(lease: Entry): void {
    this.#leases.delete(lease.name)
    const [oldest] = this.#leases.values()
    if (oldest !== undefined && this.#leases.size >= this.#maxNames) {
      const unused = this.all.find((other) => !this.#isInUse(other))
      this.#leases.delete((unused ?? oldest).name)
    }
    this.#leases.set(lease.name, lease)
  }

  /** Applies an event to a lease, and returns the new state. */
  apply(lease: Entry, event: LeaseEvent): LeaseState {
    return (lease.state = nextLeaseState(lease.state, event))
  }

  clear(): void {
    this.#leases.clear()
  }

  /**
   * Chooses the name to lend next, or returns undefined if the lender must create one. `canContinue` reports whether the
   * new holder can get a name's whole history. The order of preference is:
   *
   * 1. A released name with budget rights, so that the rights are used.
   * 2. The released name that was recorded last, because its next delta has the shortest causal context.
   * 3. The revoked lease that expired first, because a holder can get its name back until the name is lent again.
   */
  choose(canContinue: (lease: Entry) => boolean): Entry | undefined {
    const { all } = this
    const released = all.filter(({ state }) => state === 'released').reverse()
    const revoked = all.filter(({ state }) => state === 'revoked')
    return [
      ...released.sort((a, b) => Number(b.hasRights) - Number(a.hasRights)),
      ...revoked.sort((a, b) => a.expiresMs - b.expiresMs),
    ].find(canContinue)
  }
}

/**
 * Returns the origin for a writer name, which has the form of a node id. The epoch is fixed rather than random, so that
 * each holder of the name continues the same history.
 */
export function originOfWriterName(name: string): OriginId {
  return originId(name + name)
}

export function isNameTaken(error: unknown): boolean {
  return error instanceof SkeinError && error.code === 'name_taken'
}

/** Creates the error that stops a node whose writer name was taken while it had writes that its lender lacked. */
export function nameTaken(): SkeinError {
  const message =
    'this node lost contact with the fleet, and another node may now write under its name. Its writes that no peer had confirmed are lost: open the node again'
  return new SkeinError('name_taken', message)
}
