/**
 * Deletes expired values. The node that wrote a value deletes it; if it does not, the other replicas step in one after
 * another.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Row } from '../../base/rows.ts'
import { nodeOf, type Dot } from '../../crdt/dot.ts'
import { rendezvousRank } from '../../tasks/rotation.ts'
import { decodeExpiryKey, type Expiring } from '../../replica/expiries.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'

/** How long a replica waits for the one ranked before it. Untuned. */
const graceMs = 5_000
const retryMs = 5_000
/** Minimum interval between scans, so that values that expire close together are deleted in one batch. Untuned. */
const gatherMs = 250
/** The scan id used by expiry. Anti-entropy numbers its scans from 1. */
export const expiryScan = 0

interface ExpiryHost {
  readonly node: string
  readonly replica: Replica
  holders(space: Space): readonly string[]
}

type ExpiryOutput =
  | { readonly kind: 'scan'; readonly scan: number; readonly space: number; readonly rows: 'expiry' }
  | { readonly kind: 'more' | 'end-scan'; readonly scan: number }

interface ExpiryScan {
  readonly space: Space
  /** The rows are complete once this batch is stored. */
  readonly batch: number
  isScanning: boolean
  nextMs: number
}

export class Expiry {
  readonly #host: ExpiryHost
  /**
   * The time of the last scan. Like all expiry times, it is on the corrected clock, so it stays valid when the wall
   * clock is stepped.
   */
  #lastScanMs = -Infinity
  #scan: ExpiryScan | undefined

  constructor(host: ExpiryHost) {
    this.#host = host
  }

  /** A scan in progress needs no timer: the store wakes the machine when it has written or read something for it. */
  get wakeAt(): number {
    const { replica } = this.#host
    return this.#scan === undefined ? replica.shared.nextExpiry - replica.wall.now(0) : Infinity
  }

  /** If something is due, starts a scan as soon as the store has written all expiry rows. */
  step(nowMs: number): readonly ExpiryOutput[] {
    const { replica } = this.#host
    this.#scan ??= this.#begin(nowMs)
    const scan = this.#scan
    if (scan === undefined || scan.isScanning || replica.storedBatch < scan.batch) return []
    scan.isScanning = true
    return [
      { kind: 'scan', scan: expiryScan, space: scan.space.number, rows: 'expiry' },
      { kind: 'more', scan: expiryScan },
    ]
  }

  #begin(nowMs: number): ExpiryScan | undefined {
    const { replica } = this.#host
    const correctedMs = replica.wall.now(nowMs)
    if (correctedMs < replica.shared.nextExpiry) return undefined
    const space = replica.spaces.find(({ expiries }) => expiries.nextMs <= correctedMs)
    if (space === undefined) {
      const next = Math.min(...replica.spaces.map(({ expiries }) => expiries.nextMs))
      replica.shared.nextExpiry = Math.max(next, Math.min(this.#lastScanMs, correctedMs) + gatherMs)
      return undefined
    }
    // Values written from now on may be missing from the scanned rows, so they are tracked separately.
    space.expiries.newestMs = Infinity
    return { space, batch: replica.dirty ? replica.batch : replica.batch - 1, isScanning: false, nextMs: Infinity }
  }

  /** Processes a page of the space's expiry rows, sorted by expiry time. */
  page(rows: readonly Row[], isLast: boolean, nowMs: number): readonly ExpiryOutput[] {
    const scan = this.#scan
    if (scan === undefined) return []
    const isOver = this.#expire(scan, rows, nowMs)
    return isOver || isLast ? this.#end(scan, nowMs) : [{ kind: 'more', scan: expiryScan }]
  }

  failed(nowMs: number): readonly ExpiryOutput[] {
    if (this.#scan === undefined) return []
    this.#scan.nextMs = this.#host.replica.wall.now(nowMs) + retryMs
    return this.#end(this.#scan, nowMs)
  }

  #end({ space, nextMs }: ExpiryScan, nowMs: number): readonly ExpiryOutput[] {
    space.expiries.nextMs = Math.min(nextMs, space.expiries.newestMs)
    this.#scan = undefined
    this.#lastScanMs = this.#host.replica.wall.now(nowMs)
    return [{ kind: 'end-scan', scan: expiryScan }]
  }

  /** Deletes what is due. Returns true if no later row can be due. */
  #expire(scan: ExpiryScan, rows: readonly Row[], nowMs: number): boolean {
    const { space } = scan
    if (space.deleted) return true
    const { replica } = this.#host
    const correctedMs = replica.wall.now(nowMs)
    const replicas = this.#host.holders(space)
    const due: Expiring[] = []
    let isOver = false
    for (const [key] of rows) {
      const { atMs, expiring } = decodeExpiryKey(key)
      isOver = atMs > correctedMs
      const turnMs = isOver ? atMs : atMs + graceMs * this.#rank(expiring.dot, replicas)
      if (turnMs <= correctedMs) due.push(expiring)
      else scan.nextMs = Math.min(scan.nextMs, turnMs)
      if (isOver) break
    }
    try {
      if (due.length > 0) replica.expire(space, due, nowMs)
    } catch (error) {
      // The disk is not keeping up, or rows are corrupt. The values remain due.
      if (!(error instanceof SkeinError)) throw error
      scan.nextMs = correctedMs + retryMs
      return true
    }
    return isOver
  }

  /**
   * Returns how many grace periods this node waits before deleting the value with this dot: none for its own writes.
   */
  #rank({ origin, seq }: Dot, replicas: readonly string[]): number {
    const { node } = this.#host
    return nodeOf(origin) === node ? 0 : 1 + rendezvousRank(node, replicas, String(seq))
  }
}
