/**
 * Checks the entry rows of a space against its Merkle tree. `verify`, `doctor`, backups, the scrub and repairs all use
 * this check. It reads one snapshot of the store, so writes may go on.
 *
 * | The entries match the root | The leaves match the root | Conclusion |
 * | --- | --- | --- |
 * | yes | yes | the space is intact |
 * | yes | no | only leaves are wrong, and are rewritten from the entries |
 * | no | yes | the entries of the leaves that differ are wrong, and a peer must replace them |
 * | no | no | any entry may be wrong |
 *
 * A check that finds new damage freezes it and starts over. Its result thus describes rows that can no longer change.
 */
import { fromUtf8 } from '../base/encoding/bytes.ts'
import type { RowCorrection, Diagnosis } from '../replica/entries/damage.ts'
import { leafOf, type Sum } from '../replica/merkle-tree.ts'
import { orderedAt, spaceNumberOf } from '../replica/rows/row-keys.ts'
import type { SpaceState } from '../replica/snapshots/snapshot-merge.ts'
import type { Space } from '../replica/space.ts'
import type { StoredStates } from './await-stored-state.ts'
import { replaceInSum, sameSum } from './merkle-digest-arithmetic.ts'
import type { SyncContext } from './outputs-and-limits.ts'
import { MerkleSums, addSiblings, type Scans } from './row-scan.ts'

export interface CheckedRows {
  readonly stored: SpaceState
  /** Of the readable entries. */
  readonly sums: MerkleSums
  /** Set if entries are wrong. It is valid while `Damage.version` stays the same. */
  readonly correction: RowCorrection | undefined
}

export interface RowCheckRequest {
  /** While this returns true and no damage is known, the check works in short steps with pauses. */
  readonly isGentle?: (() => boolean) | undefined
  /** Called after each step, with the number of entries that have been read. */
  progressed(entries: number, nowMs: number): void
  /** The result is undefined if the rows could not be read, or the check was stopped. */
  ended(result: CheckedRows | undefined): void
}

/** The keys that are reported for one space. More than an operator would inspect. */
const maxReportedKeys = 100
const zero: Sum = new Uint32Array(5)

/** What one pass over the rows has read. */
class Pass {
  readonly sums = new MerkleSums()
  readonly leaves = new MerkleSums()
  readonly unreadable: string[] = []
  /** The readable entries of frozen leaves, and whether each has chunks. */
  readonly frozen = new Map<string, boolean>()
  /** The rows of chunks and branches in frozen leaves, with the key of their entry. */
  readonly parts: (readonly [rowKey: Uint8Array, key: string])[] = []
  entries = 0
}

export class RowCheck {
  readonly space: Space
  hasEnded: boolean = false
  readonly #context: SyncContext
  readonly #scans: Scans
  readonly #storedStates: StoredStates
  readonly #request: RowCheckRequest
  #openScans: number[] = []

  constructor(context: SyncContext, scans: Scans, storedStates: StoredStates, space: Space, request: RowCheckRequest) {
    this.#context = context
    this.#scans = scans
    this.#storedStates = storedStates
    this.space = space
    this.#request = request
  }

  start(): void {
    this.#endScans()
    this.#storedStates.next(this.space, (stored) => {
      if (!this.hasEnded) this.#scan(stored)
    })
  }

  #scan(stored: SpaceState): void {
    const { space } = this
    const { damage } = space
    const pass = new Pass()
    let running = 0
    const common = {
      pace: () =>
        this.#request.isGentle?.() === true && !damage.isPresent ? this.#context.limits.gentlePace : undefined,
      page: (done: boolean, nowMs: number): void => {
        if (space.deleted) return this.stop()
        this.#request.progressed(pass.entries, nowMs)
        if (done && --running === 0) this.#conclude(stored, pass, nowMs)
      },
      failed: (reason: string): void => this.#fail(reason),
      interrupted: (): void => this.stop(),
    }
    const sum = new Uint32Array(5)
    this.#openScans = [
      this.#scans.startRows(space, 'leaf', { ...common, row: (key, row) => pass.leaves.addRow(key, row) }),
      this.#scans.start(space, {
        ...common,
        entry: (entry, siblings, isFirstPart, isLastPart) => {
          if (isFirstPart) sum.fill(0)
          addSiblings(sum, siblings)
          if (!isLastPart) return
          // A deletion subtracts the summary from the tree without reading the chunks.
          if (!sameSum(entry.summarizedSum ?? sum, sum)) return void pass.unreadable.push(entry.key)
          pass.sums.addSum(entry.leaf, sum)
          pass.entries++
          if (damage.leaves.has(entry.leaf)) pass.frozen.set(entry.key, entry.isChunked)
        },
        unreadable: (key) => pass.unreadable.push(key),
      }),
    ]
    const row = (rowKey: Uint8Array): void => {
      const key = entryKeyOfPart(rowKey)
      if (damage.leaves.has(leafOf(key))) pass.parts.push([rowKey.slice(), key])
    }
    for (const table of damage.isConfirmed ? (['chunk', 'branch'] as const) : [])
      this.#openScans.push(this.#scans.startRows(space, table, { ...common, row }))
    running = this.#openScans.length
  }

  #conclude(stored: SpaceState, pass: Pass, nowMs: number): void {
    const { space } = this
    const { damage } = space
    const { sums, unreadable } = pass
    if (damage.version !== stored.damageVersion) return this.start()
    const isIntact = unreadable.length === 0 && sameSum(sums.root, stored.root)
    const diagnosis: Diagnosis = {
      leaves: [...sums.leavesThatDiffer(pass.leaves), ...unreadable.map(leafOf)],
      unreadable,
      isUnlocated: !isIntact && !sameSum(pass.leaves.root, stored.root),
    }
    if (!damage.includes(diagnosis)) {
      damage.freeze(diagnosis)
      this.#report('the rows on disk do not match the Merkle tree', unreadable.slice(0, maxReportedKeys))
      return this.start()
    }
    damage.failure = undefined
    if (!damage.isConfirmed) {
      damage.clear()
      return this.#end({ stored, sums, correction: undefined })
    }
    const correction: RowCorrection = {
      leaves: new Map(Array.from(damage.leaves, (leaf) => [leaf, sums.leaf(leaf)])),
      rootBy: replaceInSum(sums.root, stored.root, zero),
      entriesBy: pass.entries - stored.entries,
      unreadable,
      orphans: pass.parts.filter(([, key]) => pass.frozen.get(key) !== true).map(([rowKey]) => rowKey),
    }
    damage.keys = [...unreadable, ...pass.frozen.keys()].slice(0, maxReportedKeys)
    if (isIntact) this.#context.replica.merge(space, this.#context.wall(nowMs), [], () => space.correct(correction))
    this.#end({ stored, sums, correction: isIntact ? undefined : correction })
  }

  #fail(reason: string): void {
    if (this.hasEnded) return
    const { damage } = this.space
    damage.suspect()
    damage.failure = reason
    this.#report(reason, [])
    this.stop()
  }

  #report(message: string, keys: readonly string[]): void {
    const { space } = this
    this.#context.outputs.push({ kind: 'event', event: { kind: 'integrity', space, peer: undefined, message, keys } })
  }

  stop(): void {
    this.#end(undefined)
  }

  #end(result: CheckedRows | undefined): void {
    if (this.hasEnded) return
    this.hasEnded = true
    this.#endScans()
    this.#request.ended(result)
  }

  #endScans(): void {
    for (const scan of this.#openScans.splice(0)) this.#scans.end(scan)
  }
}

/** Returns the key of the entry that the row of a chunk or a branch belongs to. */
function entryKeyOfPart(rowKey: Uint8Array): string {
  const { value: length, next } = orderedAt(rowKey, spaceNumberOf(rowKey).next)
  return fromUtf8(rowKey.subarray(next, next + length))
}
