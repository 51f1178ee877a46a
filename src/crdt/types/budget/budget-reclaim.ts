/**
 * Reclaims the escrow rights of origins that are gone. See docs/internals/decisions/tasks.md#budgets.
 *
 * Rights move in two steps of one delta: from each origin to the *pool*, and from the pool to the reclaiming origin. Both
 * are ordinary transfer cells. Concurrent writes to a transfer cell merge to their maximum, so an origin
 * loses its rights once, however many nodes reclaim them.
 *
 * Only one node at a time may draw on the pool. It writes a claim, exchanges state with all hosts, and reclaims only if
 * its claim is still the latest. These operations are not among the budget's public ones, which would skip the exchange.
 */
import { SkeinError } from '../../../base/errors.ts'
import type { Sibling } from '../../cell-model-and-merge.ts'
import type { Cells, Change, TypeOperation } from '../../crdt-type-interface.ts'
import { nodeOf, type Dot, type OriginId } from '../../version-vector.ts'
import {
  decodeLedger,
  max,
  overflow,
  ownReservations,
  pooledBy,
  poolOrigin,
  reclaimPath,
  releasedPath,
  sumsOf,
  transferPath,
  type BudgetLedger,
} from './budget-ledger.ts'
import { valueOf } from '../../type-helpers/cell-helpers.ts'

/** Maximum number of writers that the record of a reclaim names. */
const maxRecordedWriters = 20

export interface ReclaimRequest {
  /** The delta in which this node ran `claimReclaim`. */
  readonly claim: Dot
  /** The origins to take rights and reservations from. What the pool holds already is taken only if it is listed too. */
  readonly from: readonly OriginId[]
}

export type Reclaimed = {
  /** The amount taken from the origins, including their reservations. */
  readonly amount: number
  /** The overdrafts of earlier reclaims that this node has covered from its rights. */
  readonly covered: number
}

export const claimReclaim: TypeOperation = {
  parameters: [],
  run: (_cells, change) => change.put(reclaimPath, null),
}

/** Ends a claim without reclaiming. It overwrites the claim, because removing it could revive an earlier one. */
export const abandonReclaim: TypeOperation = {
  parameters: [],
  run: (_cells, change) => change.put(reclaimPath, false),
}

/** Reports whether a node has claimed a reclaim, and has neither finished nor abandoned it. */
export function isReclaimPending(cells: Cells): boolean {
  const latest = latestReclaimWrite(cells)
  return latest !== undefined && valueOf(latest) === null
}

/** Returns the operation that reclaims. It results in a `Reclaimed`, and must be the only operation of its delta. */
export function reclaimOperation(request: ReclaimRequest): TypeOperation {
  return { parameters: [], result: 'value', run: (cells, change) => reclaim(cells, change, request) }
}

function reclaim(cells: Cells, change: Change, { claim, from }: ReclaimRequest): Reclaimed {
  checkClaim(cells, claim)
  const ledger = decodeLedger(cells)
  const { rights } = sumsOf(ledger)
  const rightsOf = (origin: OriginId): number => Number(rights.get(origin) ?? 0n)
  const transfer = (sender: OriginId, to: OriginId, amount: number): void => {
    const total = (ledger.transfers.get(sender)?.get(to) ?? 0) + amount
    if (total > max) throw overflow('the running total of this transfer')
    if (amount !== 0) change.put(transferPath(sender, to), total)
  }

  // The amount that this node draws from the pool, or pays into it if negative.
  let pooled = from.includes(poolOrigin) ? rightsOf(poolOrigin) : Math.min(0, rightsOf(poolOrigin))
  let amount = Math.max(0, pooled)
  let covered = Math.max(0, -pooled)
  const balances = new Map([...rights.keys()].map((origin) => [origin, rightsOf(origin)]))
  const writers = new Set<string>()
  for (const origin of new Set(from)) {
    if (origin === poolOrigin || origin === change.origin) continue
    const balance = rightsOf(origin) + releaseReservations(ledger, change, origin)
    balances.set(origin, balance)
    if (balance <= 0) continue
    transfer(origin, poolOrigin, balance)
    pooled += balance
    amount += balance
    writers.add(nodeOf(origin))
  }

  // An origin is negative if it spent what was reclaimed from it. Undo that much of the reclaim, as far as this node's
  // rights allow.
  const own = Math.max(0, rightsOf(change.origin))
  for (const [origin, balance] of balances) {
    const undone = Math.min(-balance, pooledBy(ledger, origin), own + pooled)
    if (undone <= 0 || origin === change.origin) continue
    transfer(origin, poolOrigin, -undone)
    pooled -= undone
    covered += undone
  }

  if (pooled >= 0) transfer(poolOrigin, change.origin, pooled)
  else transfer(change.origin, poolOrigin, Math.min(own, -pooled))
  covered -= Math.max(0, -pooled - own)
  const record = { amount, covered, from: [...writers].slice(0, maxRecordedWriters) }
  change.put(reclaimPath, amount + covered > 0 ? record : false)
  return { amount, covered }
}

/**
 * Throws unless `claim` is the latest write to the reclaim cell. A write is later than all that it supersedes, so two
 * nodes that have each other's claims, or successors of them, never both pass.
 */
function checkClaim(cells: Cells, claim: Dot): void {
  const latest = latestReclaimWrite(cells)
  if (latest?.origin === claim.origin && latest.seq === claim.seq) return
  const message = `another reclaim of budget ${cells.key} began at the same time and has priority: check the budget, and retry if rights are still stranded`
  throw new SkeinError('busy', message, { key: cells.key })
}

function latestReclaimWrite(cells: Cells): Sibling | undefined {
  const isLater = (a: Sibling, b: Sibling): boolean => (a.time === b.time ? a.origin > b.origin : a.time > b.time)
  let latest: Sibling | undefined
  for (const sibling of cells.get(reclaimPath)) if (latest === undefined || isLater(sibling, latest)) latest = sibling
  return latest
}

/** Releases the open reservations of an origin, and returns their sum. */
function releaseReservations(ledger: BudgetLedger, change: Change, origin: OriginId): number {
  const account = ledger.accounts.get(origin)
  const open = [...(account === undefined ? [] : ownReservations(ledger, origin, account))]
  if (open.length === 0) return 0
  change.put(releasedPath(origin), [...(ledger.released.get(origin) ?? []), ...open.map(([id]) => id)])
  return open.reduce((sum, [, amount]) => sum + amount, 0)
}

/** Returns the amount that is overspent because of reclaims, and that another reclaim can therefore cover. */
export function reclaimOverdraft(cells: Cells): number {
  const ledger = decodeLedger(cells)
  let overdraft = 0
  for (const [origin, balance] of sumsOf(ledger).rights) {
    const reclaimed = origin === poolOrigin ? Infinity : pooledBy(ledger, origin)
    overdraft += Math.max(0, Math.min(-Number(balance), reclaimed))
  }
  return overdraft
}
