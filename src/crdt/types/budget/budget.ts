/**
 * The budget: a counter that cannot be overspent, implemented as an escrow counter (bounded counter; Balegas et al.,
 * 2015). Each origin holds *rights* that only it may spend, so no interleaving of crashes, partitions and messages can
 * overspend. An origin gains rights through grants and transfers, and loses them through transfers, spending,
 * reservations and revocation. Deltas are applied atomically and in causal order, so a replica always receives rights
 * before the spending that uses them. budget-ledger.ts documents and decodes the cells.
 *
 * A node that restarts under a new origin has no rights at first, and must inherit those of its old origin. This is
 * called a *takeover*. Once the old origin is known never to write again (`Change.retired`), the node's next operation
 * on the budget does the following in a single delta:
 * - It replaces the old origin's account with a takeover cell, which records the account's totals at that moment.
 * - It moves the old origin's reservations and transfers to the new origin, which also receives any later transfers to
 *   the old origin.
 *
 * A node keeps at most `maxTakeovers` takeover cells. The totals of older ones are added to the `carried` field of the
 * newest, so the number of cells grows with the nodes and not with their restarts.
 *
 * Two faults should never happen. They are detected and reported as `overspent`, but cannot be undone:
 * - An old origin spends again after its takeover. Its spending beyond the recorded totals is overspent. If its
 *   takeover cell has already been merged into `carried`, its recorded totals are unknown, and all of its spending
 *   counts as overspent.
 * - An origin is taken over twice. The first takeover wins on every replica, and spending based on the second is
 *   overspent.
 *
 * An operator can reclaim the rights of an origin that is gone (budget-reclaim.ts). If that origin spends them too, the
 * amount is also reported as `overspent`.
 *
 * `grantOnce` creates a budget. If several nodes create it before they hear of each other, only the earliest grant
 * counts, but each node can spend the amount until then. Spending beyond the amount is reported as `overspent`.
 *
 * The arguments `forTask`, `forRefill` and `refillAmount` are not among the parameters of their operations, so only the
 * node itself can pass them.
 */
import { SkeinError } from '../../../base/errors.ts'
import { limits } from '../../../base/limits.ts'
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import type { Value } from '../../../base/encoding/value.ts'
import type { Path } from '../../cell-model-and-merge.ts'
import { nodeOf, type OriginId } from '../../version-vector.ts'
import type { Cells, Change, CrdtType, TypeOperation } from '../../crdt-type-interface.ts'
import {
  hasArgument,
  integerArgument,
  invalidArgument,
  keyArgument,
  textArgument,
  type Arguments,
} from '../../argument-validators.ts'
import {
  accountPath,
  adjustmentPath,
  decodeLedger,
  emptyAccount,
  encodeAccount,
  encodeTakeover,
  excessOver,
  ownReservations,
  initialGrantPath,
  receivedBy,
  rightsHolder,
  isClosed,
  max,
  nothingCarried,
  overflow,
  reserverPath,
  poolOrigin,
  decodeRefill,
  refillPath,
  reimbursedPath,
  reservationEnd,
  reservationPrefix,
  Reservations,
  setTransfer,
  sumsOf,
  takeoverPath,
  transferPath,
} from './budget-ledger.ts'
import type { Account, BudgetLedger, Refill, Takeover, Totals } from './budget-ledger.ts'

/**
 * The maximum number of takeover cells per node. A takeover cell records the final totals of one earlier epoch of the
 * node, so that any spending by that epoch after the takeover can be detected exactly. Each cell takes about 60 bytes.
 */
const maxTakeovers = 8

/**
 * Maximum encoded size of an account's open reservations. They are stored in the same cell value as the account's
 * totals.
 */
const maxHeldBytes = limits.valueBytes - 100

/**
 * The ledger after the latest operation of a delta, cached so that the delta's next operation need not decode it again.
 */
interface CachedLedger {
  readonly delta: WeakRef<object>
  readonly ledger: BudgetLedger
  readonly weight: number
}

function loadLedger(cells: Cells, { delta }: Change): BudgetLedger {
  const cached = cells.memo.value as CachedLedger | undefined
  return cached?.delta.deref() === delta ? cached.ledger : decodeLedger(cells)
}

type ByOrigin<T> = ReadonlyMap<OriginId, T>
type PathAt = (origin: OriginId) => Path

/**
 * The writer's view of a budget during one operation. The constructor first inherits the accounts that the node used
 * before its restarts, where that is safe. Methods modify a copy of the ledger, and `write` stages the differences, so
 * an operation that throws has no effect.
 */
class BudgetEdit {
  readonly #before: BudgetLedger
  readonly #ledger: BudgetLedger
  readonly #change: Change
  readonly #cells: Cells
  readonly #me: OriginId
  /** The amount of the refill, if this is its current period. */
  readonly #refillAmount: number | undefined
  /**
   * A deferred update of the account's reservations. The update mutates them in place and cannot be undone, so `write`
   * runs it last, when the operation can no longer fail.
   */
  #reserve: ((held: Reservations) => void) | undefined = undefined
  /** The ids of the reservations that this operation closes. */
  readonly #closed: string[] = []

  constructor(cells: Cells, change: Change, { refillAmount }: Arguments) {
    this.#cells = cells
    this.#refillAmount = typeof refillAmount === 'number' ? refillAmount : undefined
    this.#before = loadLedger(cells, change)
    this.#change = change
    this.#me = change.origin
    const { accounts, transfers, takeovers, initialGrants, reimbursed, adjustments, released } = this.#before
    this.#ledger = {
      accounts: new Map(accounts),
      transfers: new Map([...transfers].map(([from, outgoing]) => [from, new Map(outgoing)])),
      takeovers: new Map(takeovers),
      initialGrants: new Map(initialGrants),
      reimbursed: new Map(reimbursed),
      adjustments: new Map(adjustments),
      released,
    }
    this.#takeOver()
    this.#redirect()
    this.#payForDuplicateGrants()
  }

  get account(): Account {
    const { accounts, takeovers } = this.#ledger
    const account = accounts.get(this.#me)
    if (account !== undefined) return account
    const takeover = takeovers.get(this.#me)
    // This origin has no account cell. If a takeover cell exists for it, a later epoch of the node wrongly assumed that
    // this origin had stopped, and inherited its account. In that case continue from the totals in the takeover cell.
    // The reservations stay with the later epoch.
    const held = new Reservations()
    if (takeover !== undefined) return { ...emptyAccount, ...takeover, held }
    return { ...emptyAccount, held, born: Math.max(this.#change.time, this.#latestBirth() + 1) }
  }

  set account(account: Account) {
    this.#ledger.accounts.set(this.#me, account)
  }

  hold(id: string, amount: number, isAgents: boolean): void {
    this.account = { ...this.account, next: this.account.next + 1 }
    this.#reserve = (held) => {
      this.#change.put(reserverPath(id), isAgents)
      held.hold(id, amount)
    }
  }

  release(id: string, spent: number): void {
    this.account = { ...this.account, spent: this.account.spent + spent }
    this.#closed.push(id)
    this.#reserve = (held) => held.release(id)
  }

  dropExpired(nowMs: number): void {
    const { held } = this.account
    if (held.endsMs > nowMs) return
    for (const id of held.keys()) if (reservationEnd(id) <= nowMs) this.#closed.push(id)
    this.account = { ...this.account, held: Reservations.of([...held].filter(([id]) => reservationEnd(id) > nowMs)) }
  }

  get granted(): bigint {
    return sumsOf(this.#ledger).granted
  }

  create(amount: number): void {
    this.#ledger.initialGrants.set(this.#me, { time: this.#change.time, amount })
    // A later epoch of this node finds its predecessors by their accounts.
    this.account = { ...this.account }
  }

  /** Records that a grant or a revocation belongs to the refill. */
  adjust(amount: number, origin: OriginId = this.#me): void {
    this.#ledger.adjustments.set(origin, (this.#ledger.adjustments.get(origin) ?? 0) + amount)
  }

  /** Records all grants as the refill's, if 0.11 or earlier has granted this period, and left no record of the amount. */
  adoptGrants(): void {
    const { initialGrants, adjustments } = this.#ledger
    if (initialGrants.size + adjustments.size === 0 && this.granted > 0n) this.adjust(Number(this.granted), poolOrigin)
  }

  reimburse(amount: number): void {
    const { spent } = sumsOf(this.#ledger)
    if (BigInt(amount) > spent) throw invalidArgument('amount', `at most ${spent}, the total spent`, amount)
    this.account = { ...this.account, granted: this.account.granted + amount }
    this.#ledger.reimbursed.set(this.#me, (this.#ledger.reimbursed.get(this.#me) ?? 0) + amount)
  }

  /** The escrow rights of the writing origin, or 0 if it has overspent. */
  get free(): number {
    const rights = sumsOf(this.#ledger).rights.get(this.#me) ?? 0n
    return rights <= 0n ? 0 : Number(rights)
  }

  /**
   * Throws unless this origin has the rights to use the amount. After a reclaim, a duplicate initial grant or a lowered
   * refill, the origins may hold more rights than the budget has left, so a spend must also fit into the remainder.
   */
  requireRights(amount: number, use: 'spend' | 'move' = 'spend'): void {
    const { rights, granted, revoked, spent, held: reserved } = sumsOf(this.#ledger)
    const own = Number(rights.get(this.#me) ?? 0n)
    const left = Number(granted - revoked - spent - reserved)
    const excess = this.#refillAmount === undefined ? 0 : excessOver(this.#ledger, this.#refillAmount)
    const inFleet = left - withheld(left, excess)
    const mayHaveOverdraft = excess > 0 || rights.has(poolOrigin) || this.#ledger.initialGrants.size > 1
    const free = Math.max(0, use === 'spend' && mayHaveOverdraft ? Math.min(own, inFleet) : own)
    if (amount <= free) return
    let waiting = 0
    for (const [origin, held] of rights) if (held > 0n && this.#isOtherEpoch(origin)) waiting += Number(held)
    const elsewhere =
      waiting === 0
        ? 'the nodes that hold the remaining rights have not transferred them yet. An embedded node waits for them only with the option waitMs. If waiting does not help, those nodes may be down or partitioned'
        : `${waiting} from before its restart become available once every member has confirmed them, because the machine restarted or the directory was restored`
    const cause =
      granted === 0n
        ? '; no grant has reached it'
        : `, ${inFleet} in the whole fleet; ${amount <= inFleet ? elsewhere : 'ask an operator to grant more, or wait until reservations are settled'}`
    throw new SkeinError('budget_exceeded', `${amount} requested, ${free} available on this node${cause}`, {
      available: free,
      asked: amount,
      ...(granted > 0n && { inFleet }),
      ...(waiting > 0 && { waiting }),
    })
  }

  /** Like `requireRights`, for an operation on which the caller may act before any peer has received it. */
  requireConfirmedRights(amount: number): void {
    this.requireRights(amount)
    const unconfirmed = this.#change.unconfirmedRights(() => receivedBy(this.#ledger, this.#me))
    if (unconfirmed === 0 || amount <= this.free - unconfirmed) return
    const message = `${amount} requested, but a host has yet to confirm the rights that this node received: retry shortly`
    throw new SkeinError('budget_exceeded', message, { available: this.free, asked: amount })
  }

  /** Returns the amount of an open reservation that this origin may close. Throws if there is none. */
  reservedAmount(id: string): number {
    const amount = this.account.held.get(id)
    if (amount !== undefined) return amount
    for (const [origin, { held }] of this.#ledger.accounts) {
      if (!held.has(id) || !this.#isOtherEpoch(origin) || this.#change.retired(origin)) continue
      throw new SkeinError(
        'reservation_pending',
        `reservation ${id} was made before this node restarted and has not been taken over yet; retry when all members are connected`,
        { id, madeBy: origin },
      )
    }
    throw new SkeinError(
      'invalid_operation',
      `there is no open reservation ${id} on this node: it was settled, refunded, or made on another node`,
      { id },
    )
  }

  give(to: OriginId, amount: number): void {
    const holder = rightsHolder(this.#ledger, to)
    if (holder !== this.#me && !this.#raise(holder, amount)) throw overflow('the running total of this transfer')
  }

  write(): void {
    const { accounts, transfers, takeovers, initialGrants, reimbursed, adjustments } = this.#ledger
    const before = this.#before
    const change = this.#change
    const stage = <T>(
      old: ByOrigin<T>,
      now: ByOrigin<T>,
      pathAt: PathAt,
      put: (path: Path, value: T) => void,
    ): void => {
      for (const [origin, value] of now) if (value !== old.get(origin)) put(pathAt(origin), value)
      for (const origin of old.keys()) if (!now.has(origin)) change.remove(pathAt(origin))
    }
    const putTotal = (path: Path, total: number): void => change.put(path, total)
    stage(before.accounts, accounts, accountPath, (path, account) => {
      const { granted, revoked, spent, next } = account
      if (granted > max || revoked > max || spent > max || next > max) throw overflow('a running total')
      change.putLater(path, () => encodeValue(encodeAccount(account)))
    })
    for (const from of new Set([...transfers.keys(), ...before.transfers.keys()])) {
      const [old, now] = [before.transfers.get(from) ?? new Map(), transfers.get(from) ?? new Map()]
      stage(old, now, (to) => transferPath(from, to), putTotal)
    }
    stage(before.takeovers, takeovers, takeoverPath, (path, takeover) => change.put(path, encodeTakeover(takeover)))
    stage(before.initialGrants, initialGrants, initialGrantPath, (path, { time, amount }) =>
      change.put(path, [time, amount]),
    )
    stage(before.reimbursed, reimbursed, reimbursedPath, putTotal)
    stage(before.adjustments, adjustments, adjustmentPath, putTotal)
    for (const id of this.#closed) change.remove(reserverPath(id))
    this.#reserve?.(this.account.held)
    const weight = 1024 + 128 * this.account.held.size
    this.#cells.memo.value = { delta: new WeakRef(change.delta), ledger: this.#ledger, weight } satisfies CachedLedger
  }

  #isOtherEpoch(origin: OriginId): boolean {
    return origin !== this.#me && nodeOf(origin) === nodeOf(this.#me)
  }

  #latestBirth(): number {
    let born = 0
    for (const [origin, account] of this.#ledger.accounts)
      if (this.#isOtherEpoch(origin)) born = Math.max(born, account.born)
    for (const [origin, takeover] of this.#ledger.takeovers) {
      if (this.#isOtherEpoch(origin)) born = Math.max(born, takeover.born, takeover.carried.born)
    }
    return born
  }

  /**
   * Increases this origin's running total of transfers to `to`. Returns false if it would exceed the safe integer
   * range.
   */
  #raise(to: OriginId, amount: number): boolean {
    const total = (this.#ledger.transfers.get(this.#me)?.get(to) ?? 0) + amount
    if (total > max) return false
    setTransfer(this.#ledger, this.#me, to, total)
    return true
  }

  #takeOver(): void {
    const { accounts, transfers, takeovers } = this.#ledger
    if (takeovers.has(this.#me)) return
    const predecessors = new Set<OriginId>(accounts.keys())
    for (const [from, outgoing] of transfers) for (const origin of [from, ...outgoing.keys()]) predecessors.add(origin)
    for (const { to } of takeovers.values()) predecessors.add(to)
    let tookOver = false
    for (const origin of [...predecessors].sort()) {
      if (!this.#isOtherEpoch(origin) || takeovers.has(origin) || !this.#change.retired(origin)) continue
      const account = accounts.get(origin) ?? { ...emptyAccount, held: new Reservations() }
      if (isClosed(this.#ledger, origin, account)) continue
      tookOver = this.#takeOverOrigin(origin, account) || tookOver
    }
    if (tookOver) this.#compactTakeovers()
  }

  #takeOverOrigin(origin: OriginId, account: Account): boolean {
    const { accounts, transfers, takeovers, initialGrants, reimbursed } = this.#ledger
    // Do not take over an overspent account. Its negative balance would be offset by this origin's rights, and the
    // overspending would no longer be reported.
    if ((sumsOf(this.#ledger).rights.get(origin) ?? 0n) < 0n) return false
    const outgoing = [...(transfers.get(origin) ?? [])]
    const own = transfers.get(this.#me)
    // If the combined running totals would overflow, do not take over the predecessor.
    if (outgoing.some(([to, total]) => (own?.get(to) ?? 0) + total > max)) return false
    if (account.held.size > 0) {
      const held = Reservations.of([...this.account.held, ...account.held])
      // The reservations of both accounts must fit in one cell. If they do not, postpone the takeover until some are
      // closed.
      if (encodeValue(Object.fromEntries(held)).length > maxHeldBytes) return false
      this.account = { ...this.account, held }
    }
    for (const [to, total] of outgoing) if (to !== this.#me) this.#raise(to, total)
    const { born, next, granted, revoked, spent, seq } = account
    const since = this.#change.time
    const totals = { granted, revoked, spent }
    takeovers.set(origin, { to: this.#me, seq, since, born, next, ...totals, carried: nothingCarried })
    for (const [earlier, takeover] of takeovers) {
      if (takeover.to === origin) takeovers.set(earlier, { ...takeover, to: this.#me })
    }
    const inherited = reimbursed.get(origin)
    if (inherited !== undefined) reimbursed.set(this.#me, (reimbursed.get(this.#me) ?? 0) + inherited)
    const initial = initialGrants.get(origin)
    // If both origins have an initial grant, the predecessor's is the earlier.
    if (initial !== undefined) initialGrants.set(this.#me, initial)
    accounts.delete(origin)
    transfers.delete(origin)
    initialGrants.delete(origin)
    reimbursed.delete(origin)
    return true
  }

  /**
   * Limits this node to `maxTakeovers` takeover cells. The oldest cells are removed, and their totals are added to the
   * `carried` field of the newest. The loop stops early at a cell that is still needed, either because a transfer still
   * names its origin, or because an equally old or older account of this node has not been taken over.
   */
  #compactTakeovers(): void {
    const { accounts, transfers, takeovers } = this.#ledger
    const mine = [...takeovers].filter(([, { to }]) => to === this.#me).sort(([, a], [, b]) => a.born - b.born)
    const [newest] = mine.at(-1) as [OriginId, Takeover]
    for (const [origin, takeover] of mine.slice(0, -maxTakeovers)) {
      for (const outgoing of transfers.values()) if (outgoing.has(origin)) return
      for (const [other, { born }] of accounts) {
        if (nodeOf(other) === nodeOf(this.#me) && born <= takeover.born) return
      }
      const into = takeovers.get(newest) as Takeover
      const sum = (of: (totals: Totals) => number): number => of(into.carried) + of(takeover) + of(takeover.carried)
      const carried = {
        born: Math.max(into.carried.born, takeover.born, takeover.carried.born),
        granted: sum(({ granted }) => granted),
        revoked: sum(({ revoked }) => revoked),
        spent: sum(({ spent }) => spent),
      }
      if (carried.granted > max || carried.revoked > max || carried.spent > max) return
      takeovers.delete(origin)
      takeovers.set(newest, { ...into, carried })
    }
  }

  /**
   * Turns what this origin pays for duplicate initial grants into transfers, which changes nobody's rights. Without
   * them, rights sent to such an origin would first repay this one.
   */
  #payForDuplicateGrants(): void {
    if (this.#ledger.initialGrants.size < 2) return
    const { creator } = sumsOf(this.#ledger)
    if (creator?.origin === this.#me) for (const [to, amount] of creator.paysFor) this.#raise(to, Number(amount))
  }

  /**
   * Readdresses this origin's past transfers whose recipient has restarted. If a later epoch of the recipient's node
   * has taken over the account, the transferred total moves to that epoch. No transfer cell then names the old origin,
   * so its takeover cell can be compacted.
   */
  #redirect(): void {
    // Iterate over a copy, because `#raise` adds entries to the original map.
    const outgoing = new Map(this.#ledger.transfers.get(this.#me))
    for (const [to, total] of outgoing) {
      const holder = rightsHolder(this.#ledger, to)
      if (holder === to) continue
      if (holder === this.#me || this.#raise(holder, total)) setTransfer(this.#ledger, this.#me, to, 0)
    }
  }
}

/** Returns the part of what a period has left that a lowered refill no longer allows. */
export function withheld(left: number, excess: number): number {
  return Math.max(0, Math.min(left, excess))
}

/** Defines an operation on the writer's account. If `act` throws, nothing is written. */
function accountOperation(
  parameters: readonly string[],
  act: (edit: BudgetEdit, args: Arguments, change: Change) => Value | void,
): TypeOperation {
  return {
    parameters,
    run(cells, change, args) {
      const edit = new BudgetEdit(cells, change, args)
      const result = act(edit, args, change)
      edit.write()
      return result
    },
  }
}

export interface BudgetState {
  readonly granted: number
  readonly spent: number
  /** The amount in open reservations. */
  readonly held: number
  readonly revoked: number
  /** The unspent amount in the whole fleet. A node can spend only its own share, which `rights` lists. */
  readonly available: number
  /** Maps an origin to what it may spend. Negative if it has spent more than it held. */
  readonly rights: Readonly<Record<string, number>>
  /**
   * The amount spent beyond the available escrow rights. It is 0 unless a node has spent rights that were reclaimed
   * from it or taken over at a restart, or the same rights were reclaimed or taken over twice. If several
   * nodes created the budget with `grantOnce`, it is the amount by which spending and reservations exceed the budget.
   */
  readonly overspent: number
  /** The schedule of a refilling budget. The other fields then describe the current period. */
  readonly refill?: Refill
  /** Open reservations by id, with the origin that may settle or refund them. */
  readonly reservations: Readonly<Record<string, { readonly amount: number; readonly origin: string }>>
}

/** A budget's replicated state, and how much of it can be spent according to the reading node's view of the members. */
export interface BudgetValue extends BudgetState {
  /** The part of `available` whose rights are on this node or on members that are up. */
  readonly spendable: number
  /** The rights and reservations of nodes that are gone. Only a reclaim makes them spendable again. */
  readonly stranded: number
  /**
   * Set while a node has yet to apply a changed amount of the refill: the wall-clock time in milliseconds at which the
   * last period ends that was granted the earlier amount.
   */
  readonly changePendingUntil?: number
}

/**
 * The state of the node that holds an origin's rights. An `unreachable` node is expected to return. One that is `gone`
 * has left, was forgotten, or was diskless and has been dropped.
 */
export type HolderState = 'reachable' | 'unreachable' | 'gone'

export function withSpendable(state: BudgetState, stateOf: (origin: string) => HolderState): BudgetValue {
  const sums = { reachable: 0, unreachable: 0, gone: 0 }
  for (const [origin, amount] of Object.entries(state.rights)) if (amount > 0) sums[stateOf(origin)] += amount
  for (const { origin, amount } of Object.values(state.reservations))
    if (stateOf(origin) === 'gone') sums.gone += amount
  return { ...state, spendable: Math.max(0, Math.min(sums.reachable, state.available)), stranded: sums.gone }
}

const amountOf = (args: Arguments): number => integerArgument(args, 'amount', { min: 1 })

const create = accountOperation(['amount'], (edit, args) => edit.create(amountOf(args)))

/** Lets a period that 0.11 or earlier has granted follow the refill's amount from now on. */
export const adoptGrants: TypeOperation = accountOperation([], (edit) => edit.adoptGrants())

export const budget: CrdtType<BudgetState> = {
  id: 9,
  name: 'budget',
  countsByOrigin: true,
  merge: 'escrow: each origin spends only the rights that it holds, and the totals are summed over all origins',
  sendsAfterDurable: true,
  operations: {
    grant: accountOperation(['amount'], (edit, args) => {
      const amount = amountOf(args)
      if (edit.granted + BigInt(amount) > BigInt(max)) throw overflow(`granting ${amount} more`)
      // Several nodes may take themselves for the one that grants a period. An initial grant counts once, and unlike
      // `grantOnce`, this one opens no conflict about a second winner.
      if (args['forRefill'] === true && edit.granted === 0n) return edit.create(amount)
      if (args['forRefill'] === true) edit.adjust(amount)
      // An operator's grant that comes before the refill's must not pass for it.
      else if (args['refillAmount'] !== undefined && edit.granted === 0n) edit.adjust(0)
      edit.account = { ...edit.account, granted: edit.account.granted + amount }
    }),
    /** Creates the budget with this amount. Does nothing if the budget exists. */
    grantOnce: {
      parameters: ['amount'],
      conditional: 'write',
      run(cells, change, args) {
        amountOf(args)
        if (!cells.empty) return
        create.run(cells, change, args)
        change.win()
      },
    },
    spend: accountOperation(['amount'], (edit, args) => {
      const amount = amountOf(args)
      edit.requireConfirmedRights(amount)
      edit.account = { ...edit.account, spent: edit.account.spent + amount }
    }),
    reserve: {
      result: 'value',
      ...accountOperation(['amount', 'ttlMs'], (edit, args, change) => {
        const amount = amountOf(args)
        edit.dropExpired(change.nowMs)
        edit.requireConfirmedRights(amount)
        const until = hasArgument(args, 'ttlMs')
          ? `.${Math.floor(change.nowMs) + integerArgument(args, 'ttlMs', { min: 1, max: limits.ttlMs })}`
          : ''
        const id = `${reservationPrefix(change.origin)}${edit.account.next}${until}`
        edit.hold(id, amount, args['forTask'] !== true)
        return { id }
      }),
    },
    /**
     * Closes a reservation and spends the actual cost, which may be lower or higher than the reserved amount. Any
     * excess must be covered by unreserved escrow rights.
     */
    settle: accountOperation(['id', 'amount'], (edit, args) => {
      const id = keyArgument(args, 'id')
      const amount = integerArgument(args, 'amount', { min: 0 })
      const reserved = edit.reservedAmount(id)
      if (amount > reserved) edit.requireConfirmedRights(amount - reserved)
      edit.release(id, amount)
    }),
    refund: accountOperation(['id'], (edit, args) => {
      const id = keyArgument(args, 'id')
      edit.reservedAmount(id)
      edit.release(id, 0)
    }),
    /** Credits back the cost of work that was undone. This origin can spend the amount again. */
    reimburse: accountOperation(['amount'], (edit, args) => edit.reimburse(amountOf(args))),
    revoke: accountOperation(['amount'], (edit, args) => {
      const amount = amountOf(args)
      edit.requireRights(amount)
      if (args['forRefill'] === true) edit.adjust(-amount)
      edit.account = { ...edit.account, revoked: edit.account.revoked + amount }
    }),
    /** Sets the refill schedule. An amount of 0 removes it. */
    refill: {
      parameters: ['amount', 'every', 'timeZone'],
      run(_cells, change, args) {
        const amount = integerArgument(args, 'amount', { min: 0 })
        if (amount === 0) change.remove(refillPath)
        else
          change.put(refillPath, [
            amount,
            textArgument(args, 'every'),
            hasArgument(args, 'timeZone') ? textArgument(args, 'timeZone') : 'UTC',
          ])
      },
    },
    /** Gives escrow rights to the origin `to`. A transfer to the writing origin itself changes nothing. */
    transfer: accountOperation(['to', 'amount'], (edit, args) => {
      const to = textArgument(args, 'to')
      if (!/^[0-9a-f]{32}$/.test(to)) throw invalidArgument('to', 'an origin, 32 hexadecimal digits', to)
      const amount = amountOf(args)
      edit.requireRights(amount, 'move')
      edit.give(to as OriginId, amount)
    }),
  },
  read(cells) {
    const ledger = decodeLedger(cells)
    const { granted, revoked, spent, held, rights } = sumsOf(ledger)
    const rightsByOrigin: Record<string, number> = {}
    let overspent = 0n
    for (const [origin, own] of [...rights].sort(([a], [b]) => (a < b ? -1 : 1))) {
      if (own < 0n) overspent -= own
      if (own !== 0n || (!ledger.takeovers.has(origin) && origin !== poolOrigin)) rightsByOrigin[origin] = Number(own)
    }
    const available = granted - revoked - spent - held
    // The creator is also negative if duplicate initial grants were merely passed on, and not spent.
    if (ledger.initialGrants.size > 1) overspent = available < 0n ? -available : 0n
    const reservations: [id: string, reservation: { amount: number; origin: string }][] = []
    for (const [origin, account] of ledger.accounts) {
      for (const [id, amount] of ownReservations(ledger, origin, account)) reservations.push([id, { amount, origin }])
    }
    const { amount = 0, every = '', timeZone = '' } = decodeRefill(cells) ?? {}
    const value = {
      granted: Number(granted),
      spent: Number(spent),
      held: Number(held),
      revoked: Number(revoked),
      available: Number(available),
      rights: rightsByOrigin,
      overspent: Number(overspent),
      ...(amount > 0 && { refill: { amount, every, timeZone } }),
      reservations: Object.fromEntries(reservations.sort(([a], [b]) => (a < b ? -1 : 1))),
    }
    return { value, concurrent: [] }
  },
  isContested: () => false,
  delete(cells) {
    throw new SkeinError(
      'invalid_operation',
      `${cells.key} is a budget and cannot be deleted, because its spending stays on record: revoke what remains instead`,
    )
  },
}

/** Reports whether the error means that this node has too few escrow rights in a budget. */
export function isBudgetExceeded(error: unknown): error is SkeinError {
  return (error as Partial<SkeinError> | undefined)?.code === 'budget_exceeded'
}
