/** Reads many entries, or large ones, incrementally across event loop ticks. */
import { setTimeout as sleep } from 'node:timers/promises'
import { compareBytes } from '../../base/encoding/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { hiddenUnder, systemPrefix, winsPrefix } from '../../base/reserved-keys.ts'
import type { Row, RowRange, RowScanner } from '../../base/row-interfaces.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import type { StoredEntry } from '../../replica/entries/entry.ts'
import { CopyOnWriteSnapshot, ReadSnapshot } from '../../replica/entries/read-snapshot.ts'
import { KeyWriter, prefixRange, table } from '../../replica/rows/row-keys.ts'
import type { Space } from '../../replica/space.ts'
import { nodeCaller } from '../driver/fair-scheduler.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'
import { PostingCache } from './posting-cache.ts'
import { SortedView } from './sorted-scan.ts'

/**
 * How often a scan checks whether a snapshot merge has finished. A check in every tick would keep a core busy while the
 * merge waits for the disk.
 */
const mergePollMs = 10
/** A snapshot merge that makes no step for this long is taken to be stuck, as it is on a full disk. */
const mergeSilenceMs = 5000
/** How often the loading of an entry may start over, because it was evicted or changed too much. */
const maxLoadRestarts = 3
/**
 * How many docs the listings of all callers may be loading. These copies are outside the cache, so nothing else limits
 * their memory. A further listing loads its doc at once, because waiting would let one caller hold up another.
 */
const maxLoadingCopies = 4

interface ScanHost extends Pick<NodeCore, 'replica' | 'store' | 'scheduler' | 'now' | 'checkReadable'> {
  fatalError(): SkeinError | undefined
}

export interface ViewOptions {
  /** The caller that the fair scheduler charges for the scans. */
  readonly caller?: string | undefined
  readonly signal?: AbortSignal | undefined
}

export interface ListingOptions {
  /** `read` gets a copy of these entries, which later writes do not change. It may keep them while the scan runs. */
  readonly isKept?: (entry: StoredEntry) => boolean
  /** Whether `read` will read the value of this doc. The scan then loads it in steps first. */
  readonly readsDoc?: (entry: StoredEntry) => boolean
}

interface ScanScope extends ListingOptions {
  readonly prefix: string
  readonly after: string
  readonly caller: string | undefined
  /** The scan skips the keys with this prefix, without reading their rows. */
  readonly hidden?: string
  /** The scan omits expired values, and skips the entries that have no others. */
  readonly needsValue?: true
}

/** Reports whether `EntryScans.load` has nothing to do for an entry. */
export function isLoaded(entry: StoredEntry): boolean {
  return entry.types().every((type) => typeOf(type)?.isLoaded?.(entry.cells(type)) ?? true)
}

/** The size of a doc says nothing about the time that it takes to load: 90 bytes can hold 60,000 list items. */
export function isUnloadedDoc(entry: StoredEntry): boolean {
  return entry.types().includes(doc.id) && doc.isLoaded?.(entry.cells(doc.id)) === false
}

export class EntryScans {
  readonly #node: ScanHost
  readonly #postings = new PostingCache()
  /** For each caller that is loading docs, the end of its latest load. */
  readonly #docLoads = new Map<string, Promise<void>>()
  #loadingCopies = 0

  constructor(node: ScanHost) {
    this.#node = node
  }

  /** Waits until a snapshot is merged into the large entries among `keys`. If the merge is stuck, merges them at once. */
  async awaitMerge(space: Space, keys: readonly string[]): Promise<void> {
    let silentMs = 0
    while (!space.deleted && keys.some((key) => space.mustAwaitMerge(key))) {
      if (silentMs >= mergeSilenceMs) return keys.forEach((key) => space.entry(key))
      const steps = space.snapshotMerge?.steps
      await sleep(mergePollMs)
      this.#node.checkReadable()
      silentMs = space.snapshotMerge?.steps === steps ? silentMs + mergePollMs : 0
    }
  }

  /** Loads a long list or a doc in steps; see `CrdtType.load`. If that keeps starting over, the next use loads it at once. */
  async load(space: Space, key: string, caller: string): Promise<void> {
    const { replica, scheduler } = this.#node
    for (let restarts = 0, readBefore = 0; restarts <= maxLoadRestarts;) {
      await this.awaitMerge(space, [key])
      this.#node.checkReadable()
      if (space.deleted) return
      const entry = replica.read(space).entry(key)
      const [read] = entry
        .types()
        .flatMap((type) => typeOf(type)?.load?.(entry.cells(type), () => scheduler.hasTime()) ?? [])
      space.entries.weigh(entry)
      if (read === undefined) return
      if (read <= readBefore) restarts++
      readBefore = read
      await scheduler.enter(caller)
    }
  }

  /**
   * Loads the docs that a request will use in the caller's next turn, and pins them until that turn is over. It stops when
   * they take more memory than one transaction may use.
   */
  async loadDocs(space: Space, keys: readonly string[], caller: string): Promise<void> {
    const { scheduler } = this.#node
    const unpins: (() => void)[] = []
    try {
      await this.#afterEarlierLoads(caller, async () => {
        let weight = 0
        for (const key of keys) {
          unpins.push(space.entries.pin(key))
          await this.load(space, key, caller)
          weight += space.entries.cached(key)?.weight ?? 0
          if (weight > (space.entries.documentBytes ?? limits.documentBytes)) return
          await this.pause(caller)
        }
      })
    } finally {
      // A caller's turns come in order, and the request asks for its turn before this callback runs.
      setImmediate(() => void scheduler.enter(caller).then(() => unpins.forEach((unpin) => unpin())))
    }
  }

  /** Returns a doc as the listing's snapshot has it, loaded. A cached entry is loaded in place, for the next listing too. */
  async #loadListed(space: Space, frozen: ReadSnapshot, found: StoredEntry, caller: string): Promise<StoredEntry> {
    const copy = frozen.copyOf(found.key)
    if (space.entries.cached(found.key) === found) await this.loadDocs(space, [found.key], caller)
    const entry = frozen.liveOrCopy(copy)
    if (entry === copy) await this.#loadCopy(copy, caller)
    return entry
  }

  async #loadCopy(copy: StoredEntry, caller: string): Promise<void> {
    await this.#afterEarlierLoads(caller, async () => {
      if (this.#loadingCopies >= maxLoadingCopies) return
      this.#loadingCopies++
      try {
        const hasTime = (): boolean => this.#node.scheduler.hasTime()
        while (doc.load?.(copy.cells(doc.id), hasTime) !== undefined) await this.pause(caller)
        await this.pause(caller)
      } catch (error) {
        copy.release()
        throw error
      } finally {
        this.#loadingCopies--
      }
    })
  }

  /** Runs one load per caller at a time. Interleaved, they would all finish last, and be in memory together. */
  async #afterEarlierLoads(caller: string, load: () => Promise<void>): Promise<void> {
    const earlier = this.#docLoads.get(caller)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#docLoads.set(caller, promise)
    try {
      if (earlier !== undefined) await earlier.then(() => this.#node.scheduler.enter(caller))
      await load()
    } finally {
      if (this.#docLoads.get(caller) === promise) this.#docLoads.delete(caller)
      resolve()
    }
  }

  /** Lets other callers run, if this one has used up its time. */
  async pause(caller: string): Promise<void> {
    if (!this.#node.scheduler.tryContinue(caller)) await this.#node.scheduler.enter(caller)
    this.#node.checkReadable()
  }

  /**
   * Runs `work` on a snapshot of the entries under a prefix, without their expired values. `work` is called
   * synchronously when the snapshot is taken, and must start its scan before it awaits anything. The view is valid
   * until its promise settles.
   */
  async view<T>(
    space: Space,
    prefix: string,
    { caller, signal }: ViewOptions,
    work: (view: SortedView) => Promise<T>,
  ): Promise<T> {
    const { scheduler, store } = this.#node
    const check = (): void => {
      this.#node.checkReadable()
      if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted during the scan`)
      if (signal?.aborted === true) throw new SkeinError('aborted', 'the scan was aborted', {}, signal.reason)
    }
    check()
    // Wait for any snapshot transfer to finish, because the space's entries are incomplete until then.
    while (space.snapshotMerge !== undefined) {
      await this.#pauseForMerge()
      check()
    }
    space.damage.checkListable(prefix)
    const pause = (): Promise<void> | undefined => {
      check()
      return scheduler.tryContinue(caller) ? undefined : scheduler.enter(caller).then(check)
    }
    using rows = store.snapshot()
    using entries = new CopyOnWriteSnapshot(space, rows, prefix)
    const postings = this.#postings
    try {
      return await work(new SortedView({ space, prefix, rows, entries, postings, nowMs: this.#nowMs(), pause }))
    } catch (error) {
      // The row may be one of an index, which a node without peers rebuilds too.
      throw space.damage.notice(error) && space.damage.remedy === undefined ? space.damage.error() : error
    }
  }

  /** Throws if the node has halted, because its merges then never end. */
  async #pauseForMerge(): Promise<void> {
    const error = this.#node.fatalError()
    if (error !== undefined) throw new SkeinError('store_failed', `the node has halted: ${error.message}`, {}, error)
    await sleep(mergePollMs)
  }

  #nowMs(): number {
    return this.#node.replica.wall.now(this.#node.now())
  }

  /**
   * Calls `read` on each entry under a prefix, in key order, starting after the key `after`, and yields the results.
   * The scan sees a consistent snapshot regardless of concurrent writes. `read` must not keep the entry object, which
   * may change after the call.
   */
  entries<T>(
    space: Space,
    prefix: string,
    after: string,
    read: (entry: StoredEntry) => T,
    caller?: string,
  ): AsyncGenerator<T, void, void> {
    return this.#scan(space, { prefix, after, caller }, read)
  }

  /**
   * Reports whether any entry has the prefix. A space remembers that it has none, so a report over all spaces reads each
   * only once. The prefix must therefore be one of a few constants.
   */
  async hasEntries(space: Space, prefix: string): Promise<boolean> {
    const { emptyPrefixes, initials } = space.entries
    const isKnownEmpty = !initials.mayStartWith(prefix) || emptyPrefixes.get(prefix) === 'empty'
    if (isKnownEmpty && space.snapshotMerge === undefined) return false
    const scan = Symbol()
    emptyPrefixes.set(prefix, scan)
    for await (const _first of this.entries(space, prefix, '', () => true)) return true
    if (emptyPrefixes.get(prefix) === scan) emptyPrefixes.set(prefix, 'empty')
    return false
  }

  /** Like `entries`, for the system entries. It skips the wins, of which there may be millions. */
  system<T>(space: Space, read: (entry: StoredEntry) => T): AsyncGenerator<T, void, void> {
    return this.#scan(space, { prefix: systemPrefix, after: '', caller: undefined, hidden: winsPrefix }, read)
  }

  /** Like `entries`, but only those that an application's listing includes: they exist, and pass `selectsKey`. */
  selected<T>(
    space: Space,
    prefix: string,
    after: string,
    read: (entry: StoredEntry) => T,
    caller?: string,
    options?: ListingOptions,
  ): AsyncGenerator<T, void, void> {
    return this.#scan(space, { ...options, prefix, after, caller, hidden: hiddenUnder(prefix), needsValue: true }, read)
  }

  async *#scan<T>(
    space: Space,
    { prefix, after, caller, hidden, needsValue, isKept, readsDoc }: ScanScope,
    read: (entry: StoredEntry) => T,
  ): AsyncGenerator<T, void, void> {
    this.#node.checkReadable()
    // Wait for any snapshot transfer to finish, because the space's entries are incomplete until then.
    while (space.snapshotMerge !== undefined && !space.deleted) {
      await this.#pauseForMerge()
      this.#node.checkReadable()
    }
    if (needsValue === true) space.damage.checkListable(prefix)
    if (!space.deleted && !space.entries.initials.mayStartWith(prefix)) {
      // Yield here too, because the caller may be scanning thousands of spaces.
      if (!this.#node.scheduler.tryContinue(caller)) await this.#node.scheduler.enter(caller)
      return
    }
    // Truncate `prefix` and `after`, which may have any length. No key is longer than `limits.keyBytes`, so keeping one
    // more character than that leaves the result unchanged.
    prefix = prefix.slice(0, limits.keyBytes + 1)
    after = after.slice(0, limits.keyBytes + 1)
    using snapshot = this.#node.store.snapshot()
    const frozen = new ReadSnapshot(space, snapshot, prefix, after)
    const nowMs = this.#nowMs()
    const hidesExpired = needsValue === true && space.expiries.floorMs <= nowMs
    const keys = new KeyWriter()
    const rangeOf = (text: string): RowRange =>
      prefixRange(keys.start(table.entry).short(space.number).text(text).bytes)
    const under = rangeOf(prefix)
    const last = keys.start(table.entry).short(space.number).text(after).bytes
    const range =
      after !== '' && compareBytes(last, under.gte) >= 0 ? { ...under, gte: Uint8Array.of(...last, 0) } : under
    const ranges = hidden === undefined ? [range] : without(range, rangeOf(hidden))
    for await (const page of pagesOf(space, snapshot, ranges)) {
      this.#node.checkReadable()
      if (space.deleted) throw new SkeinError('space_deleted', `space ${space.name} was deleted during the scan`)
      for (const found of frozen.entries(page)) {
        // The entries that are not stored yet come from outside the ranges too.
        if (hidden !== undefined && found.key.startsWith(hidden)) continue
        if (needsValue === true && !found.exists) continue
        let entry = found
        if (isKept?.(found) === true) entry = frozen.copyOf(found.key)
        else if (readsDoc !== undefined && isUnloadedDoc(found) && readsDoc(found))
          entry = await this.#loadListed(space, frozen, found, caller ?? nodeCaller)
        const visible = hidesExpired ? entry.withoutExpired(nowMs) : entry
        if (visible === entry || visible.exists) {
          const result = read(visible)
          space.entries.releaseEntry(entry)
          yield result
        }
        // Yield to other callers. An in-memory store never waits for I/O, so one listing would otherwise block all
        // other work.
        if (!this.#node.scheduler.tryContinue(caller)) await this.#node.scheduler.enter(caller)
      }
    }
  }
}

/** Returns the parts of `range` before and after `gap` that are not empty. */
function without({ gte, lt }: RowRange, gap: RowRange): readonly RowRange[] {
  const before = { gte, lt: compareBytes(lt, gap.gte) < 0 ? lt : gap.gte }
  const after = { gte: compareBytes(gte, gap.lt) > 0 ? gte : gap.lt, lt }
  return [before, after].filter((part) => compareBytes(part.gte, part.lt) < 0)
}

/** Yields the pages of rows in the ranges, and then undefined. */
async function* pagesOf(
  { damage }: Space,
  rows: RowScanner,
  ranges: readonly RowRange[],
): AsyncGenerator<readonly Row[] | undefined, void, void> {
  try {
    for (const range of ranges) yield* rows.range(range)
  } catch (error) {
    throw damage.notice(error) ? damage.error() : error
  }
  yield undefined
}
