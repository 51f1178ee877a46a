/**
 * Deletes expired values. The node that wrote a value deletes it; if it does not, the other replicas step in one after
 * another.
 */
import { SkeinError } from '../../base/errors.ts'
import type { Row } from '../../base/row-interfaces.ts'
import { none } from '../../base/collections/short-lists.ts'
import { nodeOf, type Dot } from '../../crdt/version-vector.ts'
import { rendezvousRank } from '../../base/rendezvous.ts'
import { decodeExpiryKey, type Expiring } from '../../replica/indexes/expiry-index.ts'
import type { Replica } from '../../replica/replica.ts'
import type { Space } from '../../replica/space.ts'
import type { Input } from './input-output.ts'

/**
 * Replicas take turns at deleting an expired value, starting with the node that wrote it. This is the delay between one
 * replica's turn and the next.
 */
const graceMs = 5_000
const retryMs = 5_000
/** Minimum interval between scans, so that values that expire close together are deleted in one batch. */
const gatherMs = 250
/** The scan id used by expiry. Anti-entropy numbers its scans from 1. */
const expiryScan = 0

interface ExpiryHost {
  readonly node: string
  readonly replica: Replica
  holders(space: Space): readonly string[]
}

type ExpiryOutput =
  | {
      readonly kind: 'scan'
      readonly scan: number
      readonly space: number
      readonly rows: 'expiry'
      readonly from: Uint8Array
    }
  | { readonly kind: 'more' | 'end-scan'; readonly scan: number }

interface ExpiryScan {
  readonly space: Space
  /**
   * The number of the store batch that must be written before the scan starts, so that the scan sees all expiry rows.
   */
  readonly batch: number
  isScanning: boolean
  /** The expiry time of the first row that the scan has left in place. */
  floorMs: number
  nextMs: number
}

export class Expiry {
  readonly #host: ExpiryHost
  /**
   * The time of the last scan. Like all expiry times, it comes from the replica's clock, which is corrected against the
   * peers' clocks. It therefore stays valid if the host's wall clock jumps.
   */
  #lastScanMs = -Infinity
  #scan: ExpiryScan | undefined
  /** The spaces that were found due and have not been scanned yet. The next one is last. */
  #due: Space[] = []

  constructor(host: ExpiryHost) {
    this.#host = host
  }

  /** When the next expiry scan is due. A scan in progress needs no timer, because inputs from the store drive it. */
  get wakeAt(): number {
    const { replica } = this.#host
    return this.#scan === undefined ? replica.shared.nextExpiry - replica.wall.now(0) : Infinity
  }

  /** Call it in every step. `nowMs` is the wall clock. */
  step(input: Input, nowMs: number): readonly ExpiryOutput[] {
    if (!('scan' in input) || input.scan !== expiryScan) return this.#start(nowMs)
    const outputs = input.kind === 'page' ? this.#page(input.rows, input.done, nowMs) : this.#failed(nowMs)
    return [...outputs, ...this.#start(nowMs)]
  }

  /** Starts a scan if a value has expired, as soon as the store has written all expiry rows. */
  #start(nowMs: number): readonly ExpiryOutput[] {
    const { replica } = this.#host
    this.#scan ??= this.#begin(nowMs)
    const scan = this.#scan
    if (scan === undefined || scan.isScanning || replica.storedBatch < scan.batch) return none
    scan.isScanning = true
    return [
      { kind: 'scan', scan: expiryScan, space: scan.space.number, rows: 'expiry', from: scan.space.expiries.firstKey },
      { kind: 'more', scan: expiryScan },
    ]
  }

  #begin(nowMs: number): ExpiryScan | undefined {
    const { replica } = this.#host
    const correctedMs = replica.wall.now(nowMs)
    if (correctedMs < replica.shared.nextExpiry) return undefined
    if (this.#due.length === 0)
      this.#due = replica.spaces.filter(({ expiries }) => expiries.nextMs <= correctedMs).reverse()
    const space = this.#due.pop()
    if (space === undefined) {
      const next = Math.min(...replica.spaces.map(({ expiries }) => expiries.nextMs))
      replica.shared.nextExpiry = Math.max(next, Math.min(this.#lastScanMs, correctedMs) + gatherMs)
      return undefined
    }
    // Reset `newestMs`, which then tracks the earliest expiry time among the values written from now on. This scan may
    // miss those values, so `#end` uses `newestMs` to schedule the next scan.
    space.expiries.newestMs = Infinity
    return { space, batch: replica.requestBatch(), isScanning: false, floorMs: Infinity, nextMs: Infinity }
  }

  /** Processes a page of the space's expiry rows, sorted by expiry time. */
  #page(rows: readonly Row[], isLast: boolean, nowMs: number): readonly ExpiryOutput[] {
    const scan = this.#scan
    if (scan === undefined) return none
    const isOver = this.#expire(scan, rows, nowMs)
    return isOver || isLast ? this.#end(scan, nowMs) : [{ kind: 'more', scan: expiryScan }]
  }

  #failed(nowMs: number): readonly ExpiryOutput[] {
    if (this.#scan === undefined) return none
    this.#scan.floorMs = this.#scan.space.expiries.floorMs
    this.#scan.nextMs = this.#host.replica.wall.now(nowMs) + retryMs
    return this.#end(this.#scan, nowMs)
  }

  #end({ space, nextMs, floorMs }: ExpiryScan, nowMs: number): readonly ExpiryOutput[] {
    space.expiries.nextMs = Math.min(nextMs, space.expiries.newestMs)
    space.expiries.floorMs = Math.min(floorMs, space.expiries.newestMs)
    this.#scan = undefined
    this.#lastScanMs = this.#host.replica.wall.now(nowMs)
    return [{ kind: 'end-scan', scan: expiryScan }]
  }

  /**
   * Deletes the expired values in one page of expiry rows. Returns true if the scan should stop, usually because the
   * remaining rows expire in the future.
   */
  #expire(scan: ExpiryScan, rows: readonly Row[], nowMs: number): boolean {
    const { space } = scan
    if (space.deleted) return true
    const { replica } = this.#host
    const correctedMs = replica.wall.now(nowMs)
    const replicas = this.#host.holders(space)
    const due: Expiring[] = []
    let isOver = false
    try {
      for (const [key] of rows) {
        const { atMs, expiring } = decodeExpiryKey(key)
        isOver = atMs > correctedMs
        const turnMs = isOver ? atMs : atMs + graceMs * this.#rank(expiring.dot, replicas)
        const isDue = turnMs <= correctedMs
        if (isDue && !space.mustAwaitMerge(expiring.key)) due.push(expiring)
        else {
          scan.nextMs = Math.min(scan.nextMs, isDue ? correctedMs + retryMs : turnMs)
          scan.floorMs = Math.min(scan.floorMs, atMs)
        }
        if (isOver) break
      }
      if (due.length > 0) replica.expire(space, due, nowMs)
    } catch (error) {
      // The deletion failed because the disk is not keeping up, or rows are corrupt. Retry later.
      if (!(error instanceof SkeinError)) throw error
      scan.nextMs = correctedMs + retryMs
      scan.floorMs = space.expiries.floorMs
      return true
    }
    return isOver
  }

  /**
   * Returns this node's turn in deleting the expired value with the given dot, as a number of `graceMs` periods to
   * wait. The node that wrote the value has turn 0.
   */
  #rank({ origin, seq }: Dot, replicas: readonly string[]): number {
    const { node } = this.#host
    return nodeOf(origin) === node ? 0 : 1 + rendezvousRank(node, replicas, String(seq))
  }
}
