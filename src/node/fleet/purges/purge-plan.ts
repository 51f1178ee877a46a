/**
 * Finds what a purge covers, and writes its deltas.
 *
 * A purge record stays for good, so it names a prefix rather than the keys under it. But the sidecars of an entry are
 * keyed by digests, which no prefix covers. The record therefore lists those that this node has in its state or its log,
 * and a node that executes the purge adds those of the keys in its own log, which may reach further back.
 */
import { encodeValue } from '../../../base/encoding/encode-value.ts'
import { isObject, type Value } from '../../../base/encoding/value.ts'
import { isSystemKey } from '../../../base/reserved-keys.ts'
import { budget } from '../../../crdt/types/budget/budget.ts'
import type { ReadonlyVector } from '../../../crdt/version-vector.ts'
import { winsKey } from '../../../crdt/wins.ts'
import type { StoredEntry } from '../../../replica/entries/entry.ts'
import type { Purge } from '../../../replica/erasure/purge-record.ts'
import { purgeRecordOf, selectorOf, type KeySelection } from '../../../replica/erasure/purge-selection.ts'
import { sidecarsOf, stageDeletions, visitLog, writePurge, type PurgedEntries } from '../../../replica/erasure/purge.ts'
import { decodeReplaced } from '../../../replica/log/replaced-values.ts'
import type { WriteOptions } from '../../../replica/replica.ts'
import type { Space } from '../../../replica/space.ts'
import type { NodeCore } from '../../driver/node-core-interface.ts'
import type { NodeHooks, PurgedWith, RemnantOf, ReopenedConflict } from '../../hooks.ts'
import type { EntryScans } from '../../storage/entry-scans.ts'

// With keys of the maximum length, these keep a record below `limits.valueBytes` and a delta below `limits.deltaBytes`.
const maxKeysPerRecord = 200
const maxPrefixesPerRecord = 64
const maxDeletionsPerDelta = 500
/** A delta has up to two such batches of remnants. */
const maxRemnantBytesPerBatch = 100_000

/** The name under which the fair scheduler charges the work. */
const caller = 'purge'

export interface PlanHost extends Pick<NodeCore, 'replica' | 'now' | 'requestCommit' | 'flush'> {
  readonly scans: Pick<EntryScans, 'entries' | 'pause'>
  readonly hooks: readonly NodeHooks[]
}

/** `keys` and `prefixes` are the selection, together with the entries that quote it or hold parts of its values. */
export interface PurgePlan extends KeySelection {
  readonly record: string
  /** The selected entries that exist, or of which the log has a value, in key order. */
  readonly matches: readonly string[]
  /** False if this node has no trace of a selected entry, not even of its deletion or of an earlier purge. */
  readonly isKnown: boolean
  /** The entries that exist under `prefixes`, apart from `keys`. */
  readonly unnamed: readonly string[]
  /** The budgets under `prefixes`, which cannot be deleted. */
  readonly spared: ReadonlySet<string>
  /** The matches that leave a remnant, with the bytes that it takes in a delta. */
  readonly remnantBytes: ReadonlyMap<string, number>
  /** Why the purge must be forced, for each such match. */
  readonly objections: readonly string[]
  reopenedConflicts(this: void, isWritten: boolean): readonly ReopenedConflict[]
}

type Author = Omit<WriteOptions, 'nowMs'>

/**
 * The changes of a space since the planning of a purge began. The plan may have missed them, but the purge's version
 * vector covers them, so they must leave the state as they leave the log.
 */
export interface LateChanges {
  readonly space: Space
  readonly written: Set<string>
  /** A snapshot was merged, which may have written any key. */
  hasMerged: boolean
}

export async function planPurge(
  node: PlanHost,
  space: Space,
  selection: KeySelection,
  author: Author,
): Promise<PurgePlan> {
  const isSelected = selectorOf(selection)
  const exists = (key: string): boolean => !node.replica.read(space).entry(key).empty
  const needsLog = selection.prefixes.length > 0 || !selection.keys.every(exists)
  const upTo = new Map(needsLog ? space.vector : [])
  const keys = new Set(selection.keys.flatMap((key) => [key, ...allSidecarsOf(node, space, key)]))
  const prefixes = [...selection.prefixes, ...selection.prefixes.map(winsKey)]
  const ofComponents: PurgedWith[] = []
  for (const hooks of node.hooks) {
    const own = await hooks.purgedWith?.(space, selection)
    if (own === undefined) continue
    ofComponents.push(own)
    for (const key of own.keys) keys.add(key)
    prefixes.push(...own.prefixes)
  }

  const searched = { keys: [...keys], prefixes: selection.prefixes }
  const logged = await loggedKeys(node, space, upTo, searched, (key) => isSelected(key) || isSystemKey(key))

  const live = new Set<string>()
  const spared = new Set<string>()
  const read = (entry: StoredEntry) => ({ key: entry.key, isBudget: entry.types().includes(budget.id) })
  for (const prefix of prefixes) {
    for await (const { key, isBudget } of node.scans.entries(space, prefix, '', read, caller)) {
      if (isBudget) spared.add(key)
      else live.add(key)
    }
  }

  const selected = (...groups: Iterable<string>[]): string[] =>
    [...new Set(groups.flatMap((group) => [...group]))].filter((key) => isSelected(key) && !spared.has(key))
  const matches = selected(selection.keys.filter(exists), live, logged.written).sort()
  const known = selected(matches, logged.cleared)
  const isUnderPrefix = selectorOf({ keys: [], prefixes })
  for (const key of known) {
    for (const sidecar of allSidecarsOf(node, space, key)) {
      if (isUnderPrefix(sidecar)) continue
      if (logged.written.has(sidecar) || (space.mayHold(sidecar) && exists(sidecar))) keys.add(sidecar)
    }
    await node.scans.pause(caller)
  }
  const remnantBytes = new Map<string, number>()
  const objections: string[] = []
  const remnantOf = remnants(node, space, isSelected, author)
  for (const key of matches) {
    const remnant = remnantOf(key)
    if (remnant?.fields !== undefined) remnantBytes.set(key, bytesInDelta(key, remnant.fields))
    if (remnant?.objection !== undefined) objections.push(remnant.objection)
    await node.scans.pause(caller)
  }
  const isQuoted = [...keys].some((key) => logged.written.has(key) || exists(key))
  return {
    record: purgeRecordOf(selection),
    keys: [...keys],
    prefixes,
    matches,
    isKnown: known.length + live.size + spared.size > 0 || isQuoted,
    unnamed: [...live].filter((key) => !keys.has(key)),
    spared,
    remnantBytes,
    objections,
    reopenedConflicts: (isWritten) => ofComponents.flatMap((own) => own.reopenedConflicts?.(isWritten) ?? []),
  }
}

function remnants(node: PlanHost, space: Space, isSelected: (key: string) => boolean, { agent }: Author): RemnantOf {
  const writer = { agent, nowMs: node.now() }
  const components = node.hooks.flatMap((hooks) => hooks.remnants?.(space, isSelected, writer) ?? [])
  return (key) => components.map((remnantOf) => remnantOf(key)).find((remnant) => remnant !== undefined)
}

/** Estimates the size of a record's writes. Each field is a cell, which is written with the key and its path. */
function bytesInDelta(path: string, value: Value): number {
  if (!isObject(value)) return Buffer.byteLength(path) + encodeValue(value).length
  return Object.entries(value).reduce((sum, [name, field]) => sum + bytesInDelta(`${path}.${name}`, field), 0)
}

/**
 * Deletes the entries and records the purge. A large purge takes several deltas. The selection's own record is in the
 * last one, so an interrupted purge is never reported as done. Returns false, and records nothing, if the purge must be
 * planned again.
 */
export async function writePlan(
  node: PlanHost,
  space: Space,
  plan: PurgePlan,
  late: LateChanges,
  author: Author,
): Promise<boolean> {
  const { replica } = node
  const options = (): WriteOptions => ({ ...author, nowMs: node.now() })
  const isSelected = selectorOf(plan)
  // A remnant is derived in the turn in which it is written, because its entry may have changed since the plan.
  const deletionsOf = (keys: readonly string[]): PurgedEntries => {
    const remnantOf = remnants(node, space, isSelected, author)
    return keys.map((key) => [key, remnantOf(key)?.fields])
  }
  const write = (record: string, { keys, prefixes }: KeySelection, others: readonly string[]): void => {
    const deleted = deletionsOf([...new Set([...keys, ...others])].filter((key) => !plan.spared.has(key)))
    writePurge(replica, space, { record, keys, prefixes, deleted }, options())
    node.requestCommit('os')
  }
  const [unnamed = [], ...moreUnnamed] = batchesOf(plan.unnamed, maxDeletionsPerDelta, plan.remnantBytes)
  for (const batch of moreUnnamed) {
    const deletions = deletionsOf(batch)
    replica.transact(space, options(), (change) => stageDeletions(change, space, deletions))
    // A remnant is a write, and some types write cells to delete an entry.
    for (const key of batch) late.written.delete(key)
    node.requestCommit('os')
    await node.flush()
  }
  if (late.hasMerged) return false
  // The records are written in one turn, so that no write comes between them, and a node executes them together.
  const named = new Set([...plan.keys, ...lateKeys(node, plan, late)])
  const [keys = [], ...moreKeys] = batchesOf([...named], maxKeysPerRecord, plan.remnantBytes)
  const [prefixes = [], ...morePrefixes] = batchesOf(plan.prefixes, maxPrefixesPerRecord)
  const parts = [
    ...moreKeys.map((batch) => ({ keys: batch, prefixes: [] })),
    ...morePrefixes.map((batch) => ({ keys: [], prefixes: batch })),
  ]
  for (const part of parts) write(purgeRecordOf({ ...part, keys: [plan.record, ...part.keys] }), part, [])
  write(plan.record, { keys, prefixes }, unnamed)
  return true
}

/** Returns the existing entries under the plan's prefixes that were written late, and their sidecars. */
function lateKeys(node: PlanHost, { prefixes }: PurgePlan, { space, written }: LateChanges): readonly string[] {
  const isDeletable = (entry: StoredEntry): boolean => !entry.empty && !entry.types().includes(budget.id)
  return [...written]
    .filter(selectorOf({ keys: [], prefixes }))
    .flatMap((key) => [key, ...allSidecarsOf(node, space, key)])
    .filter((key) => isDeletable(node.replica.read(space).entry(key)))
}

/** Adds to a purge the sidecars of the keys under its prefixes that are in this node's log. */
export async function withLoggedSidecars(node: PlanHost, space: Space, purge: Purge): Promise<Purge> {
  const { prefixes, upTo } = purge
  if (prefixes.length === 0) return purge
  const { written, cleared } = await loggedKeys(node, space, upTo, purge, selectorOf({ keys: [], prefixes }))
  const keys = [...purge.keys]
  for (const key of new Set([...written, ...cleared])) {
    keys.push(...allSidecarsOf(node, space, key))
    await node.scans.pause(caller)
  }
  return { ...purge, keys }
}

export function allSidecarsOf({ hooks }: Pick<PlanHost, 'hooks'>, space: Space, key: string): readonly string[] {
  if (isSystemKey(key)) return []
  return [...sidecarsOf(key), ...hooks.flatMap((component) => component.sidecarsOf?.(space, key) ?? [])]
}

/**
 * Returns the wanted keys of which the deltas within `upTo` have values, and those that they delete or have had purged.
 * Only the deltas that name a `searched` entry are sure to be read.
 */
async function loggedKeys(
  node: PlanHost,
  space: Space,
  upTo: ReadonlyVector,
  searched: KeySelection,
  isWanted: (key: string) => boolean,
): Promise<{ readonly written: ReadonlySet<string>; readonly cleared: ReadonlySet<string> }> {
  const written = new Set<string>()
  const cleared = new Set<string>()
  const steps = visitLog(space, upTo, searched, (delta, { replaced }) => {
    for (const { key } of delta.writes) if (isWanted(key)) written.add(key)
    if (!delta.clears.some(({ key }) => isWanted(key))) return
    for (const { key } of delta.clears) if (isWanted(key)) cleared.add(key)
    for (const { key } of decodeReplaced(space, delta, replaced).values) if (isWanted(key)) written.add(key)
  })
  for (const _step of steps) await node.scans.pause(caller)
  return { written, cleared }
}

function batchesOf(keys: readonly string[], size: number, remnantBytes?: PurgePlan['remnantBytes']): string[][] {
  const batches: string[][] = []
  let batch: string[] = []
  let batchBytes = 0
  for (const key of keys) {
    const bytes = remnantBytes?.get(key) ?? 0
    if (batches.length === 0 || batch.length === size || batchBytes + bytes > maxRemnantBytesPerBatch) {
      batches.push((batch = []))
      batchBytes = 0
    }
    batch.push(key)
    batchBytes += bytes
  }
  return batches
}
