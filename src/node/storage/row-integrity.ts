/** Runs checks of a node's rows (anti-entropy/row-check.ts), and rebuilds the rows that are derived from the entries. */
import type { CheckedRows, RowCheckRequest } from '../../anti-entropy/row-check.ts'
import { ConcurrencyLimit } from '../../base/async/semaphore.ts'
import { retryWhileBusy } from '../../base/async/timers.ts'
import { SkeinError } from '../../base/errors.ts'
import { binaryString } from '../../base/encoding/bytes.ts'
import { indexKey } from '../../replica/indexes/secondary-index.ts'
import { orderedAt, spaceNumberOf, spaceRange, table } from '../../replica/rows/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import type { Corruption } from '../../store/store-interface.ts'
import type { Driver } from '../driver/driver.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'
import type { NodeHooks } from '../hooks.ts'
import type { EntryScans } from './entry-scans.ts'
import { firstPage } from './space-survey.ts'

/** `unread`: the check did not end, as on a full disk. */
export type RowsVerdict = 'intact' | 'damaged' | 'unread'

export interface CheckProgress {
  /** The entries that have been read, of about `total`. */
  readonly entries: number
  readonly total: number
}

export interface CheckOptions {
  readonly signal?: AbortSignal | undefined
  readonly onProgress?: ((progress: CheckProgress) => void) | undefined
  /** See `RowCheckRequest.isGentle`. */
  readonly isGentle?: () => boolean
}

interface IntegrityHost extends Pick<NodeCore, 'replica' | 'store' | 'now' | 'flush'> {
  readonly driver: Driver
  readonly scans: EntryScans
  readonly hooks: readonly NodeHooks[]
  isStoreRejecting(): boolean
}

/** Any reader may call `verify`. One of the two may be the scrub. */
const maxConcurrentChecks = 2
/** How often a running check asks whether it can still end. */
const watchMs = 200
/** Entries that are examined before waiting for the store, which bounds the memory of their derived rows. */
const entriesPerBatch = 1_000
const entryTables: readonly number[] = [table.entry, table.chunk, table.branch, table.leaf]
/** A node does without a row of these tables. Peers get a snapshot in place of a missing delta. */
const dispensableTables: readonly number[] = [table.log, table.expiry, table.index, table.seal]

export class RowIntegrity {
  readonly #node: IntegrityHost
  /** The checks that a caller waits for. */
  readonly #running = new Set<{ progress: CheckProgress }>()
  readonly #limit = new ConcurrencyLimit(maxConcurrentChecks)
  readonly #closing = new AbortController()

  constructor(node: IntegrityHost) {
    this.#node = node
  }

  /** How far the oldest check is that a caller waits for. */
  get progress(): CheckProgress | undefined {
    const [oldest] = this.#running
    return oldest?.progress
  }

  /** Checks one space after the other. A repair follows if one is damaged. Throws `aborted` or `closed`. */
  async check(spaces: readonly Space[], options: CheckOptions = {}): Promise<Map<Space, RowsVerdict>> {
    const total = spaces.reduce((sum, { entries }) => sum + entries.count, 0)
    const run = { progress: { entries: 0, total } }
    const verdicts = new Map<Space, RowsVerdict>()
    if (options.isGentle === undefined) this.#running.add(run)
    try {
      for (const space of spaces) {
        const before = run.progress.entries
        const { version, isPresent } = space.damage
        const progressed = (entries: number): void => {
          run.progress = { entries: Math.min(total, before + entries), total }
          // The machine is in the middle of a step.
          if (options.onProgress !== undefined) queueMicrotask(() => options.onProgress?.(run.progress))
        }
        const checked = await this.#limit.run(() => this.#checkSpace(space, options, progressed))
        const isDamaged = isPresent || space.damage.isPresent || space.damage.version !== version
        verdicts.set(space, isDamaged ? 'damaged' : checked === undefined ? 'unread' : 'intact')
      }
      return verdicts
    } finally {
      this.#running.delete(run)
    }
  }

  async #checkSpace(
    space: Space,
    { signal, isGentle }: CheckOptions,
    progressed: (entries: number) => void,
  ): Promise<CheckedRows | undefined> {
    const { driver, replica } = this.#node
    const { promise, resolve } = Promise.withResolvers<CheckedRows | undefined>()
    const request: RowCheckRequest = { isGentle, progressed, ended: resolve }
    const stop = (): void => resolve(undefined)
    const stopped = AbortSignal.any([this.#closing.signal, ...(signal ? [signal] : [])])
    stopped.addEventListener('abort', stop)
    // A check waits for a checkpoint, which a store that rejects writes does not take, and a halted machine drops it.
    const watch = setInterval(() => {
      if (replica.broken !== undefined || (this.#node.isStoreRejecting() && !replica.isStored(space))) stop()
    }, watchMs)
    if (isGentle !== undefined) watch.unref()
    if (space.deleted || stopped.aborted) stop()
    else driver.feed({ kind: 'check-rows', space, request })
    const checked = await promise
    clearInterval(watch)
    stopped.removeEventListener('abort', stop)
    if (checked === undefined) driver.feed({ kind: 'stop-check', request })
    if (this.#closing.signal.aborted) throw new SkeinError('closed', 'the node is closed')
    if (signal?.aborted === true) throw new SkeinError('aborted', 'the check was aborted', {}, signal.reason)
    return checked
  }

  /**
   * Takes the readable rows of a damaged space for the truth, and removes the unreadable entries. The node must have no
   * peers, because they could not tell its loss from a deletion. Returns the keys of the removed entries.
   */
  async acceptLoss(space: Space): Promise<readonly string[]> {
    const { replica } = this.#node
    const { correction, stored } = (await this.#checkSpace(space, {}, () => undefined)) ?? {}
    if (correction === undefined || stored?.damageVersion !== space.damage.version) return []
    replica.merge(space, this.#node.now(), [], () => space.correct(correction))
    await this.#flush()
    // A scan that has met an unreadable row in the meantime has raised a suspicion.
    await this.check([space])
    return correction.unreadable
  }

  /** Reports whether this is a row of an entry or a leaf, in a space that is marked as damaged. */
  isInDamagedSpace(key: Uint8Array): boolean {
    const space = entryTables.includes(key[0] as number) && this.#node.replica.numbered(spaceNumberOf(key).value)
    return space !== false && space?.damage.isPresent === true
  }

  /** Starts the repair of a row whose checksum is wrong. Returns false if there is none for it. */
  treat({ file, lastKey: key }: Corruption): boolean {
    if (file !== undefined || key === undefined) return false
    const { replica } = this.#node
    const [tableId = 0] = key
    const [, conflictsOf] = (tableId === table.local && /^conflict\/(\d+)\//.exec(binaryString(key, 1))) || []
    const isDispensable = dispensableTables.includes(tableId) || conflictsOf !== undefined
    if (!isDispensable && !entryTables.includes(tableId)) return false
    const space = replica.numbered(conflictsOf === undefined ? spaceNumberOf(key).value : Number(conflictsOf))
    if (space === undefined) return false
    if (isDispensable) replica.remove(key)
    if (tableId === table.index) space.indexes.rebuild()
    space.damage.suspect()
    this.#node.driver.wrote()
    return true
  }

  /**
   * Derives from the entries again: the expiry rows, the state of the features, and the indexes, which are then built in
   * the background.
   */
  async rebuild(space: Space): Promise<void> {
    const { replica, scans, hooks } = this.#node
    const { version } = space.damage
    space.indexes.rebuild(await retryWhileBusy(() => this.#storedIndexes(space)))
    let count = 0
    let after = ''
    await retryWhileBusy(async () => {
      for await (const key of scans.entries(space, '', after, (entry) => entry.key)) {
        replica.read(space).rederive(space.entry(key))
        after = key
        if (++count % entriesPerBatch === 0) await this.#flush(space)
      }
    })
    for (const each of hooks) each.rederived?.(space)
    space.damage.rebuilt(version)
    await this.#flush(space)
  }

  /** Returns the numbers of the indexes that have rows, which a wrong catalogue may not list. */
  async #storedIndexes({ number }: Space): Promise<number[]> {
    const { lt } = spaceRange(table.index, number)
    const numbers: number[] = []
    for (;;) {
      const gte = indexKey(number, (numbers.at(-1) ?? 0) + 1).slice()
      const [first] = await firstPage(this.#node.store.range({ gte, lt, expectedRows: 1, isLenient: true }))
      if (first === undefined) return numbers
      numbers.push(orderedAt(first[0], spaceNumberOf(first[0]).next).value)
    }
  }

  #flush(changed?: Space): Promise<void> {
    changed?.touch()
    this.#node.driver.wrote()
    return this.#node.flush()
  }

  close(): void {
    this.#closing.abort()
  }
}
