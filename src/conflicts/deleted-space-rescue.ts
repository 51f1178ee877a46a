/**
 * Preserves writes that were concurrent with the deletion of their space. After another node has deleted a space, this
 * class scans the local copy for values that the deleting node had not seen, and saves them in a conflict
 * (conflicts/record/deleted-space-writes.ts).
 *
 * It saves one batch of values at a time, and waits until that batch is stored. The space's rows are kept until the
 * scan has finished. After a crash, the scan restarts and skips the values that were already saved.
 */
import { SkeinError } from '../base/errors.ts'
import type { Row, RowReader } from '../base/row-interfaces.ts'
import { none } from '../base/collections/short-lists.ts'
import { rescue, takeBatch, unseenValues, type RescuedValue } from './record/deleted-space-writes.ts'
import { nodeOf } from '../crdt/version-vector.ts'
import type { Replica } from '../replica/replica.ts'
import { entryKeyOf } from '../replica/rows/row-keys.ts'
import type { Space } from '../replica/space.ts'
import type { Input, Output } from '../node/machine/input-output.ts'

/**
 * How long a node waits before it rescues values from a deleted space, if it wrote none of those values itself. The
 * nodes that wrote them go first, so that not every replica stores its own copy.
 */
const graceMs = 2_000
const retryMs = 5_000

interface Scan {
  readonly space: Space
  /** The number of a store batch. The rescue pauses until that batch has been stored. */
  batch: number
  state: 'new' | 'reading' | { readonly values: Iterator<RescuedValue>; readonly isLast: boolean }
}

export class DeletedSpaceRescue {
  readonly #replica: Replica
  readonly #scanId: number
  readonly #startMs = new Map<Space, number>()
  #scan: Scan | undefined

  constructor(replica: Replica, scanId: number) {
    this.#scanId = scanId
    this.#replica = replica
  }

  /** When the next rescue is due. A scan in progress needs no timer, because inputs from the store drive it. */
  get wakeAt(): number {
    return this.#scan !== undefined || this.#startMs.size === 0 ? Infinity : Math.min(...this.#startMs.values())
  }

  step(input: Input, nowMs: number, wallMs: number): readonly Output[] {
    if (this.#replica.deletions.unrescued.size === 0) return none
    const scan = (this.#scan ??= this.#next(nowMs))
    if (scan === undefined) return none
    if ('scan' in input && input.scan === this.#scanId && scan.state === 'reading') {
      if (input.kind === 'page-failed') return this.#retry(scan.space, input.error, nowMs)
      scan.state = { values: rescuableValues(scan.space, input.rows, input.snapshot), isLast: input.done }
    }
    if (scan.state === 'reading' || this.#replica.storedBatch < scan.batch) return none
    const { space, state } = scan
    const more = { kind: 'more', scan: this.#scanId } as const
    if (state === 'new') {
      scan.state = 'reading'
      return [{ kind: 'scan', scan: this.#scanId, space: space.number, rows: 'entry' }, more]
    }
    try {
      for (let values = takeBatch(state.values); values.length > 0; values = takeBatch(state.values)) {
        rescue(this.#replica, space, values, wallMs)
        scan.batch = this.#replica.requestBatch()
        if (this.#replica.storedBatch < scan.batch) return none
      }
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error
      return this.#retry(space, error, nowMs)
    }
    scan.state = 'reading'
    if (!state.isLast) return [more]
    this.#scan = undefined
    this.#startMs.delete(space)
    this.#replica.deletions.rescued(space)
    return [
      { kind: 'end-scan', scan: this.#scanId },
      { kind: 'event', event: { kind: 'rescued', space: space.name } },
    ]
  }

  #next(nowMs: number): Scan | undefined {
    const node = nodeOf(this.#replica.origin)
    for (const space of this.#replica.deletions.unrescued) {
      if (!this.#startMs.has(space)) this.#startMs.set(space, nowMs + (hasUnseenWrites(space, node) ? 0 : graceMs))
      if ((this.#startMs.get(space) as number) <= nowMs)
        return { space, batch: this.#replica.requestBatch(), state: 'new' }
    }
    return undefined
  }

  #retry(space: Space, { code, message }: SkeinError, nowMs: number): readonly Output[] {
    this.#scan = undefined
    this.#startMs.set(space, nowMs + retryMs)
    const reason = `rescuing writes from deleted space ${space.name} failed and will be retried: ${message}`
    const end = { kind: 'end-scan', scan: this.#scanId } as const
    return code === 'busy' ? [end] : [end, { kind: 'event', event: { kind: 'failed', code, reason } }]
  }
}

function hasUnseenWrites({ vector, deletion }: Space, node: string): boolean {
  return [...vector].some(([origin, seq]) => nodeOf(origin) === node && seq > (deletion?.seen.get(origin) ?? 0))
}

function* rescuableValues(
  space: Space,
  rows: readonly Row[],
  snapshot: RowReader,
): Generator<RescuedValue, void, void> {
  for (const [rowKey, row] of rows) {
    const entry = space.entries.fromRow(entryKeyOf(rowKey), row, snapshot)
    yield* unseenValues(entry, space.deletion?.seen ?? new Map())
    entry.release()
  }
}
