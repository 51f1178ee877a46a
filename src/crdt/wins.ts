/**
 * Every conditional write leaves a note, its *win*, which replaces the wins that its node has for the entry. Two wins that
 * had not seen each other are a *race*, whatever has happened to the entry since.
 *
 * The wins of an entry are the siblings of one cell in a system entry. No other write therefore removes them, and no
 * listing passes over those of deleted entries. They expire after `limits.conflictRetentionMs`.
 *
 * A write leaves the wins of an undecided race in place, and lists them as seen. A decision lists them in a second cell,
 * after which they are no rivals. It does not remove them, because a third winner may still arrive.
 */
import { none } from '../base/collections/short-lists.ts'
import { utf8Length } from '../base/encoding/bytes.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { tryDecodeValue } from '../base/encoding/msgpack.ts'
import { digestOf } from '../base/encoding/value-digest.ts'
import { asFields, asList, asString, isNonNegativeInteger, type Value } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'
import { isReservedKey, systemTypes, winsPrefix } from '../base/reserved-keys.ts'
import { hasDot, pathOf, rootPath, type Sibling, type SiblingWrite } from './cell-model-and-merge.ts'
import { cellKey, holdsOnly, type ChangeSet, type Entry } from './change-set.ts'
import type { Cells, CrdtType, Tenure } from './crdt-type-interface.ts'
import type { CellWrite } from './delta.ts'
import { dotName, dotValue, parseDots } from './dot-codec.ts'
import { hasEffect } from './field-notes.ts'
import { timeToMs } from './hybrid-clock.ts'
import { keepOverwrites, listChanges, noteOverwrites } from './number-changes.ts'
import { namesOfField, record } from './types/record.ts'
import type { Dot } from './version-vector.ts'

export const winsType: Pick<CrdtType, 'id'> = { id: systemTypes.wins }

/** Another entry that a winning transaction wrote, at this hybrid time. */
type OtherWrite = readonly [key: string, time: number]

export interface Win extends SiblingWrite {
  /** The wins that the write had seen, and left in place. */
  readonly follows: readonly Dot[]
  readonly effect: 'created' | 'changed' | 'deleted'
  /** The first fields of a record that it changed. */
  readonly fields: readonly string[]
  /** Those of its own transaction, and then those of the wins that it replaced. Newest first. */
  readonly others: readonly OtherWrite[]
  /** The time of the newest write for which `others` had no room, or 0. */
  readonly omittedTime: number
  /** For a claim. `name` is the same for an acquisition and its renewals, which are one winner. */
  readonly tenure: (Tenure & { readonly name: string }) | undefined
}

// These bound the size of a note.
const maxRacers = 16
const maxFields = 4
const maxOwnOthers = 64
const maxEarlierOthers = 8
/** Bytes of keys in all notes of one transaction. */
const maxOthersBytes = 32_768

const settledPath = pathOf('settled')
const byKey = `${winsPrefix}=`
/** For a key that leaves no room for the prefix. Its notes repeat it. */
const byDigest = `${winsPrefix}#`

export function winsKey(key: string): string {
  return byKey.length + utf8Length(key) <= limits.keyBytes ? byKey + key : byDigest + digestOf(key)
}

/** The inverse of `winsKey`. A long key is known only while it has a win. */
export function wonKey(wins: Cells): string | undefined {
  if (wins.key.startsWith(byKey)) return wins.key.slice(byKey.length)
  const [note] = wins.get(rootPath)
  return note && asString(asFields(tryDecodeValue(note.value))['key'])
}

/** Returns the wins that have a rival, oldest first. */
export function racersOf(wins: Cells): readonly Win[] {
  const notes = wins.get(rootPath)
  return notes.length < 2 ? none : racersAmong(notes.map(parseWin), wins)
}

/** Returns the racers that no decision has seen. */
export function undecidedRacers(wins: Cells): readonly Win[] {
  const settled = settledIn(wins).flat()
  return racersOf(wins).filter((win) => !hasDot(settled, win))
}

/** Returns a list of wins for each of the last decisions. */
function settledIn(wins: Cells): readonly (readonly Dot[])[] {
  return wins.get(settledPath).map(({ value }) => parseDots(tryDecodeValue(value)))
}

function racersAmong(all: readonly Win[], wins: Cells): readonly Win[] {
  if (all.length < 2) return none
  const settled = settledIn(wins)
  const areRivals = (a: Win, b: Win): boolean =>
    a !== b &&
    !hasDot(a.follows, b) &&
    !hasDot(b.follows, a) &&
    (a.tenure === undefined || a.tenure.name !== b.tenure?.name) &&
    !settled.some((dots) => hasDot(dots, a) && hasDot(dots, b))
  const racers = all.filter((win) => all.some((other) => areRivals(win, other)))
  // The oldest identify the incident, and must still include two rivals.
  const rival = racers.find((other) => areRivals(racers[0] as Win, other))
  return racers.filter((win, at) => at < maxRacers || win === rival)
}

/** Reports whether a write to an entry of wins is the win of a write that created the entry. */
export function isWinOfCreation({ path, value }: CellWrite): boolean {
  return path === rootPath && value !== undefined && asFields(tryDecodeValue(value))['effect'] === 'created'
}

/** A cheap test of whether an applied write has left the racers as they were. */
export function leavesRacers(wins: Cells, { path, value, supersedes }: CellWrite): boolean {
  if (path !== rootPath || value === undefined || supersedes.length > 1) return false
  const notes = wins.get(rootPath)
  if (notes.length === 1) return true
  const follows = parseDots(asFields(tryDecodeValue(value))['follows'])
  return notes.filter((note) => !hasDot(follows, note)).length === 1
}

/**
 * Returns the other entries that a racer, and the winners before it on its side, have written in their transactions. What
 * all its rivals list too, or may have had no room for, was written before the sides parted.
 */
export function othersOf(
  win: Win,
  racers: readonly Win[],
): { readonly keys: readonly string[]; readonly hasMore: boolean } {
  const rivals = racers.filter((other) => other !== win && !hasDot(other.follows, win))
  const mayHaveSeen = ({ others, omittedTime }: Win, time: number): boolean =>
    time <= omittedTime || others.some((other) => other[1] === time)
  const isOwn = (time: number): boolean => time === win.time || !rivals.every((rival) => mayHaveSeen(rival, time))
  const keys = win.others.flatMap(([key, time]) => (isOwn(time) ? key : none))
  return { keys: [...new Set(keys)].sort(), hasMore: isOwn(win.omittedTime) }
}

interface WinningWrite extends Pick<Win, 'effect' | 'fields'> {
  /** Set if the values were computed from a read of the entry. */
  readonly update?: { readonly entry: Entry; readonly writes: readonly CellWrite[] } | undefined
}

/** Stages the wins of a transaction. Call it after the last operation. */
export function noteWins(change: ChangeSet, entryOf: (key: string) => Entry): void {
  const { won } = change
  if (won === undefined) return
  const changed = new Map<string, WinningWrite | undefined>()
  change.eachChanged((entry, writes, isCleared) => {
    if (isReservedKey(entry.key)) return
    if (!won.has(entry.key)) return void changed.set(entry.key, undefined)
    const { effect, fields } = effectOf(change, entry, writes)
    const update = change.hasRead(entry.key) && !isCleared ? { entry, writes } : undefined
    changed.set(entry.key, { effect, fields, update })
  })
  const written = [...changed.keys()]
  // A write that names only present values stores none, but is a winner all the same.
  for (const key of won.keys())
    if (!changed.has(key) && change.repeated(key).length > 0) changed.set(key, { effect: 'changed', fields: none })
  for (const [key, did] of changed) {
    if (did === undefined || isReservedKey(key)) continue
    const entry = entryOf(winsKey(key))
    const wins = change.cells(entry, winsType)
    const notes = wins.get(rootPath)
    const all = notes.map(parseWin)
    const racers = racersAmong(all, wins)
    const replaced = all.filter((win) => !racers.includes(win))
    const { others, omittedTime } = listOthers(change, key, written, replaced, maxOthersBytes / won.size)
    const tenure = won.get(key)
    const { update } = did
    const changes = update === undefined ? none : listChanges(update.entry, update.writes)
    if (update !== undefined && racers.length > 0) noteOverwrites(change, entry, update.entry, update.writes)
    const note = {
      ...(entry.key.startsWith(byDigest) && { key }),
      ...(racers.length > 0 && { follows: racers.map(dotValue) }),
      ...(did.effect !== 'changed' && { effect: did.effect }),
      ...(did.fields.length > 0 && { fields: did.fields }),
      ...(changes.length > 0 && { changes }),
      ...(others.length > 0 && { others }),
      ...(omittedTime > 0 && { omittedTime }),
      ...(tenure && { tenure: { ...tenure, name: nameOfTenure(tenure, all) ?? dotName(change.dot) } }),
    }
    const superseded = notes.filter((each) => !hasDot(racers, each))
    change.repair(entry, cellKey(winsType.id, rootPath), superseded, encodeValue(note), expiryOf(change))
  }
}

/** Stages the end of the race in this entry of wins. */
export function settleRace(change: ChangeSet, entry: Entry): void {
  const wins = change.cells(entry, winsType)
  const notes = wins.get(rootPath)
  const expires = Math.max(expiryOf(change), ...notes.map((note) => note.expires + 1))
  change.repair(
    entry,
    cellKey(winsType.id, settledPath),
    wins.get(settledPath),
    encodeValue(notes.map(dotValue)),
    expires,
  )
  keepOverwrites(change, entry, none)
}

function expiryOf({ nowMs }: ChangeSet): number {
  return Math.floor(nowMs) + limits.conflictRetentionMs
}

function effectOf(change: ChangeSet, entry: Entry, writes: readonly CellWrite[]): Pick<Win, 'effect' | 'fields'> {
  if (entry.types().length === 0) return { effect: 'created', fields: none }
  if (change.types(entry).length === 0) return { effect: 'deleted', fields: none }
  const cells = entry.cells(record.id)
  const fields = new Set<string>()
  for (const write of writes) {
    const { type, path, value, expires } = write
    if (type !== record.id || fields.size === maxFields || !hasEffect(write)) continue
    const [name = ''] = namesOfField(path)
    if (!isReservedKey(name) && (value === undefined || !holdsOnly(cells.get(path), value, expires))) fields.add(name)
  }
  return { effect: 'changed', fields: [...fields] }
}

function listOthers(
  change: ChangeSet,
  ownKey: string,
  changedKeys: Iterable<string>,
  replaced: readonly Win[],
  leftBytes: number,
): Pick<Win, 'others' | 'omittedTime'> {
  const others: OtherWrite[] = []
  for (const key of changedKeys) {
    if (key === ownKey) continue
    if (others.length === maxOwnOthers || (leftBytes -= utf8Length(key)) < 0)
      return { others, omittedTime: change.time }
    others.push([key, change.time])
  }
  const omittedTime = Math.max(0, ...replaced.map((win) => win.omittedTime))
  for (const [key, time] of replaced.flatMap((win) => win.others).sort((a, b) => b[1] - a[1])) {
    const isOld = timeToMs(time) + limits.conflictRetentionMs < change.nowMs
    if (isOld || others.length >= maxEarlierOthers || (leftBytes -= utf8Length(key)) < 0)
      return { others, omittedTime: Math.max(omittedTime, time) }
    others.push([key, time])
  }
  return { others, omittedTime }
}

function nameOfTenure({ holder, from }: Tenure, earlier: readonly Win[]): string | undefined {
  return earlier.findLast(({ tenure }) => tenure?.holder === holder && tenure.from === from)?.tenure?.name
}

/** A faulty peer may write anything. Such a note is a win about which nothing more is known. */
function parseWin({ origin, seq, time, agent, value }: Sibling): Win {
  const { follows, effect, fields, others, omittedTime, tenure } = asFields(tryDecodeValue(value))
  return {
    origin,
    seq,
    time,
    agent,
    follows: parseDots(follows),
    effect: effect === 'created' || effect === 'deleted' ? effect : 'changed',
    fields: asList(fields)
      .slice(0, maxFields)
      .filter((name) => typeof name === 'string'),
    others: asList(others).slice(0, maxOwnOthers).flatMap(parseOther),
    omittedTime: isNonNegativeInteger(omittedTime) ? omittedTime : 0,
    tenure: parseTenure(tenure),
  }
}

function parseOther(value: Value): OtherWrite[] {
  const [key, time] = asList(value)
  const isKey = typeof key === 'string' && key !== '' && utf8Length(key) <= limits.keyBytes && !isReservedKey(key)
  return isKey && isNonNegativeInteger(time) ? [[key, time]] : []
}

function parseTenure(value: Value | undefined): Win['tenure'] {
  const { name, holder, fence, from, until } = asFields(value)
  if (typeof name !== 'string' || typeof holder !== 'string') return undefined
  const areNumbers = isNonNegativeInteger(fence) && isNonNegativeInteger(from) && isNonNegativeInteger(until)
  return areNumbers ? { name, holder, fence, from, until } : undefined
}
