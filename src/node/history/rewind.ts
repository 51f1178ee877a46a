/**
 * Point-in-time reads of a whole space. The space is rewound from its current state: only entries that changed after
 * the target time are rebuilt, from the values that those changes superseded. The cost is proportional to the writes
 * since then, not to the size of the space.
 */
import { SkeinError } from '../../base/errors.ts'
import { cellKey } from '../../crdt/change-set.ts'
import { timeToMs } from '../../crdt/hybrid-clock.ts'
import { decodeDelta, type CellWrite, type ClearEntry, type Delta } from '../../crdt/delta.ts'
import type { Dot, OriginId } from '../../crdt/version-vector.ts'
import { hasDot, noSiblings, writeCell, type Sibling, type Siblings } from '../../crdt/cell-model-and-merge.ts'
import { doc } from '../../crdt/types/doc.ts'
import { register } from '../../crdt/types/register.ts'
import { text } from '../../crdt/types/text.ts'
import { ruleView, sawUpTo, type SpaceView } from '../../conflicts/rules/space-view.ts'
import { noCells } from '../../replica/snapshot-merge.ts'
import type { StoredEntry } from '../../replica/entry.ts'
import type { OriginLog } from '../../replica/origin-delta-log.ts'
import type { Space } from '../../replica/space.ts'
import { LogMergeReader } from '../watch/log-replay.ts'

/**
 * Limits on how far back `localSeqOfUnseen` searches the log to find out which changes a writer had seen. If a
 * partition lasted longer than these limits cover, a point-in-time read may show a value that had already been removed.
 * Untuned: the time limit covers one night, and searching this many deltas takes a few milliseconds.
 */
const maxPartitionMs = 12 * 3_600_000
const maxSearchedDeltas = 1_000
/** Maximum decoded deltas cached while entries are rebuilt. Untuned. */
const maxCachedDeltas = 1_000

/** Yields the event loop if other work needs it. */
export type MaybeYield = () => Promise<void> | undefined

/**
 * Rewinds a private copy of a space to its state at `atMs`. Returns the keys of entries that are omitted because the
 * log no longer determines their state. Throws `history_pruned` if the log does not reach back that far.
 */
export async function rewindTo(space: Space, atMs: number, pause: MaybeYield): Promise<ReadonlySet<string>> {
  const logs = [...space.logs.values()]
  const since = Math.max(0, ...logs.filter(({ floor }) => floor > 1).map((log) => completeSince(log, atMs)))
  if (since > atMs) {
    const message = `the log of space ${space.name} does not reach back to ${new Date(atMs).toISOString()}`
    throw new SkeinError('history_pruned', message, { space: space.name, since })
  }
  const after = Math.min(...logs.map((log) => localSeqAfter(log, atMs)))
  if (after === Infinity) return new Set()
  const view = ruleView(space)
  const from = Math.min(after, localSeqOfUnseen(space, view, atMs)) - 1
  const changed = new Map<string, EntryAsOf>()
  const entryOf = (key: string): EntryAsOf => {
    const entry = changed.get(key) ?? new EntryAsOf(atMs, space, view)
    changed.set(key, entry)
    return entry
  }
  /**
   * Keys of the entries that were cleared after `atMs`. A clear operation does not list the values that it removed, so
   * these entries must be rebuilt from the start of the log.
   */
  const clearedLater = new Set<string>()
  const changedLater = new Set<string>()
  await replay(space, from, pause, (delta) => {
    const ms = timeToMs(delta.time)
    for (const clear of delta.clears) {
      entryOf(clear.key).clear(clear, delta)
      if (ms > atMs) clearedLater.add(clear.key)
    }
    for (const write of delta.writes) {
      entryOf(write.key).write(write, delta)
      if (ms > atMs) changedLater.add(write.key)
    }
  })
  for (const key of clearedLater) {
    changed.delete(key)
    changedLater.add(key)
  }
  if (clearedLater.size > 0) {
    await replay(space, 0, pause, (delta) => {
      for (const clear of delta.clears) if (clearedLater.has(clear.key)) entryOf(clear.key).clear(clear, delta)
      for (const write of delta.writes) if (clearedLater.has(write.key)) entryOf(write.key).write(write, delta)
    })
  }
  const find = valueFinder(space)
  const isLogComplete = logs.every(({ floor }) => floor === 1)
  const omitted = new Set<string>()
  for (const key of changedLater) {
    await pause()
    const past = entryOf(key)
    const current = space.entry(key)
    if (!clearedLater.has(key)) past.recall((ref) => find(ref, key))
    past.add(current)
    const isKnown = past.isCertain(isLogComplete)
    if (!isKnown) omitted.add(key)
    space.mergeEntry(current, isKnown ? past.cells : noCells, (_now, cells) => cells)
  }
  return omitted
}

/**
 * Returns the position in the local apply order at which this log's deltas from after `atMs` begin, or Infinity if
 * there are none. The position is rounded down to the start of a log segment.
 */
function localSeqAfter(log: OriginLog, atMs: number): number {
  const segment = log.segments.find(({ time }) => timeToMs(time) > atMs)
  return segment === undefined ? Infinity : (log.entryOrRemainder(Math.max(segment.first, log.floor))?.localSeq ?? 1)
}

/**
 * Returns how far back the replay must start to account for concurrent writes, as a position in the local apply order.
 *
 * Suppose that node A removed a value before `atMs`, and that node B, unaware of the removal, overwrote the value after
 * `atMs`. Undoing B's write alone would wrongly restore the value. The replay must therefore include every change made
 * by `atMs` that some later writer had not seen.
 */
function localSeqOfUnseen(space: Space, view: SpaceView, atMs: number): number {
  const msOf = (origin: OriginId, seq: number): number => timeToMs(view.delta({ origin, seq })?.time ?? 0)
  const logs = [...space.logs.values()].map((log) => {
    const segment = log.segments.find(({ time }) => timeToMs(time) > atMs)
    let next = segment === undefined ? log.seq + 1 : Math.max(segment.first, log.floor)
    while (next <= log.seq && msOf(log.origin, next) <= atMs) next++
    return { log, origin: log.origin, next }
  })
  const recent = logs.filter(
    ({ log, origin, next }) => next > log.floor && msOf(origin, next - 1) > atMs - maxPartitionMs,
  )
  let localSeq = Infinity
  for (const { log, origin, next } of logs) {
    if (next > log.seq) continue
    const others = new Map(recent.filter((state) => state.origin !== origin).map((state) => [state.origin, state]))
    let seq = next
    for (const first = Math.max(log.floor, next - maxSearchedDeltas); seq >= first && others.size > 0; seq--) {
      const delta = view.delta({ origin, seq })
      if (delta === undefined || timeToMs(delta.time) <= atMs - maxPartitionMs) break
      for (const seen of delta.context) {
        const other = others.get(seen.origin)
        others.delete(seen.origin)
        if (other === undefined || seen.seq >= other.next - 1) continue
        localSeq = Math.min(localSeq, other.log.entryOrRemainder(seen.seq + 1)?.localSeq ?? 1)
      }
    }
    // The search reached the start of this origin's log without finding any sign that it had seen the origins left in
    // `others`. Assume that it saw none of their changes, and replay those from as far back as `maxPartitionMs` allows.
    if (seq === 0)
      for (const other of others.values())
        localSeq = Math.min(localSeq, localSeqAfter(other.log, atMs - maxPartitionMs))
  }
  return localSeq
}

/** Replays the log from a local sequence number. */
async function replay(space: Space, from: number, pause: MaybeYield, visit: (delta: Delta) => void): Promise<void> {
  const past = new LogMergeReader(space.logs.values(), from, space.history.lastLocalSeq)
  for (let record = past.take(); record !== undefined; record = past.take()) {
    visit(decodeDelta(record.origin, record.seq, record.body))
    await pause()
  }
}

/**
 * Returns a function that looks up a value in the log by the dot that wrote it. Decoded deltas are cached, since one
 * delta often holds many values.
 */
function valueFinder({ logs }: Space): (ref: ValueRef, key: string) => Sibling | undefined {
  const cache = new Map<string, ReadonlyMap<string, Sibling>>()
  return ({ dot, name: cell }, key) => {
    const name = `${dot.origin} ${dot.seq}`
    let values = cache.get(name)
    if (values === undefined) {
      if (cache.size >= maxCachedDeltas) cache.clear()
      cache.set(name, (values = valuesOf(dot, logs.get(dot.origin)?.entryOrRemainder(dot.seq)?.body)))
    }
    return values.get(key + cell)
  }
}

function valuesOf({ origin, seq }: Dot, body: Uint8Array | undefined): ReadonlyMap<string, Sibling> {
  const values = new Map<string, Sibling>()
  if (body === undefined) return values
  const { time, agent, writes } = decodeDelta(origin, seq, body)
  for (const { key, type, path, value, expires } of writes) {
    if (value !== undefined) values.set(key + cellKey(type, path), { origin, seq, time, agent, value, expires })
  }
  return values
}

/**
 * Returns the earliest time from which this origin's pruned log is complete. Returns 0 if the origin wrote nothing
 * after `atMs`, because a rewind to `atMs` then needs none of its deltas.
 */
export function completeSince(log: OriginLog, atMs: number): number {
  const lastMs = timeToMs(log.time)
  // If even the origin's last delta predates `atMs`, so do all the pruned ones, and none of them has to be undone.
  if (lastMs <= atMs) return 0
  const first = log.entryOrRemainder(log.floor)
  return first === undefined ? lastMs : timeToMs(decodeDelta(log.origin, log.floor, first.body).time)
}

/** Identifies a value by the dot that wrote it and the cell that holds it. */
interface ValueRef {
  readonly dot: Dot
  /** The cell's key in the replica, which starts with the type. */
  readonly name: string
}

const nameOf = ({ dot: { origin, seq }, name }: ValueRef): string => `${origin} ${seq} ${name}`

class EntryAsOf {
  readonly cells: Map<string, Siblings> = new Map()
  readonly #atMs: number
  readonly #space: Space
  readonly #view: SpaceView
  /** The values that were superseded at or before `atMs`, and so did not exist at that time. */
  readonly #gone = new Set<string>()
  /** The values that were superseded after `atMs`. */
  readonly #supersededLater: ValueRef[] = []
  #isClearedLater = false
  #hasSurvivor = false

  constructor(atMs: number, space: Space, view: SpaceView) {
    this.#atMs = atMs
    this.#space = space
    this.#view = view
  }

  write({ type, path, value, expires, supersedes }: CellWrite, { origin, seq, time, agent }: Delta): void {
    const isLater = timeToMs(time) > this.#atMs
    const name = cellKey(type, path)
    for (const dot of supersedes) {
      if (isLater) this.#supersededLater.push({ dot, name })
      else this.#gone.add(nameOf({ dot, name }))
    }
    if (isLater) return
    const written = value && { origin, seq, time, agent, value, expires }
    this.#set(name, writeCell(this.#get(name), supersedes, written))
  }

  /**
   * Restores the values that were overwritten or removed after `atMs`, reading each from the log with `find`. This is
   * needed after a partial replay of the log, which may have started after those values were written.
   */
  recall(find: (ref: ValueRef) => Sibling | undefined): void {
    for (const ref of this.#supersededLater) if (!this.#gone.has(nameOf(ref))) this.#add(ref.name, find(ref))
  }

  clear({ type, keep }: ClearEntry, delta: Delta): void {
    if (timeToMs(delta.time) > this.#atMs) {
      this.#isClearedLater = true
      return
    }
    const isKept = (sibling: Sibling): boolean =>
      hasDot(keep, sibling) || sibling.seq > sawUpTo(this.#view, delta, sibling.origin)
    for (const [name, siblings] of this.cells) {
      if (type === 0 || type === name.charCodeAt(0)) this.#set(name, siblings.filter(isKept))
    }
  }

  /**
   * Adds the entry's current siblings that were written at or before `atMs`. They must have existed at that time, even
   * if the log no longer has their writes.
   */
  add(current: StoredEntry): void {
    for (const sibling of current.siblings()) if (this.#add(sibling.name, sibling)) this.#hasSurvivor = true
    const isUnexpired = ({ expires }: Sibling): boolean => expires === 0 || expires > this.#atMs
    for (const [name, siblings] of this.cells) this.#set(name, siblings.filter(isUnexpired))
  }

  /**
   * Reports whether the log was sufficient to rebuild the entry's state at `atMs` exactly. `isLogComplete` means that
   * the log has every change of the space, not only those since `atMs`.
   */
  isCertain(isLogComplete: boolean): boolean {
    const types = [...this.cells.keys()].map((name) => name.charCodeAt(0))
    // Text and document entries cannot be rebuilt this way, because Yjs and Automerge need all of a document's changes,
    // in order.
    if (types.includes(text.id) || types.includes(doc.id)) return false
    const isRegister = Math.max(...types) === register.id
    // A register has a single cell, so its state is certain if a value from before `atMs` is still live.
    if (isRegister && this.#hasSurvivor) return true
    const isPruned = ({ dot }: ValueRef): boolean => (this.#space.logs.get(dot.origin)?.floor ?? 0) > dot.seq
    if (this.#supersededLater.some((ref) => isPruned(ref) && !this.#gone.has(nameOf(ref)))) return false
    // If the entry was deleted after `atMs`, the deletion may have removed values whose writes have been pruned from
    // the log.
    return !this.#isClearedLater || isLogComplete || isRegister
  }

  #get(name: string): Siblings {
    return this.cells.get(name) ?? noSiblings
  }

  #set(name: string, siblings: Siblings): void {
    if (siblings.length === 0) this.cells.delete(name)
    else this.cells.set(name, siblings)
  }

  /** Adds a sibling to a cell. Returns false if it was written after the target time. */
  #add(name: string, sibling: Sibling | undefined): boolean {
    if (sibling === undefined || timeToMs(sibling.time) > this.#atMs) return false
    const siblings = this.#get(name)
    if (!hasDot(siblings, sibling)) this.#set(name, writeCell(siblings, [], sibling))
    return true
  }
}
