/** What a rule reports: a finding says what is wrong, and cites the values that show it. */
import type { Value } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { isSystemKey } from '../../base/reserved-keys.ts'
import type { Premise } from '../../crdt/based-on.ts'
import { sameDot, type Path, type Sibling, type TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { compareDots, type Dot } from '../../crdt/version-vector.ts'
import { dotName } from '../../crdt/dot-codec.ts'
import { severities, type ConflictRule } from './rule-interface.ts'

/** Reports whether an untrusted value can be looked up as the key of an entry. */
export function isUserKey(key: Value | undefined): key is string {
  return typeof key === 'string' && key !== '' && key.length <= limits.keyBytes && !isSystemKey(key)
}

export interface Timed extends Dot {
  /** The hybrid logical clock time of the write. */
  readonly time: number
}

/** Orders writes from oldest to newest. A plain read shows the last one. */
export function byTime(a: Timed, b: Timed): number {
  return a.time - b.time || compareDots(a, b)
}

/** A value that a finding cites, with who wrote it, when and where. A race cites a description of each winning write. */
export interface CitedValue extends Timed {
  readonly agent: string
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  /** The encoded value. Undefined for a removal, and if only its size is known. */
  readonly value: Uint8Array | undefined
  /** The size of a value that was too long to record, otherwise 0. */
  readonly omittedBytes: number
  /** Set if the value was written after its node had already merged the colliding writes. */
  readonly isLater?: true
  /**
   * The value that this one stands in for. If Ann's 1 collides with Bob's 2, and Cyd then overwrites the visible 2 with
   * 3, the `original` of 3 is Bob's 2.
   */
  readonly original?: CitedValue
}

/** Returns the value that first collided, which stays the same however often it has been overwritten since. */
export function collided(citedValue: CitedValue): CitedValue {
  return citedValue.original ?? citedValue
}

export function cite(
  { key, type, path }: Pick<CitedValue, 'key' | 'type' | 'path'>,
  { origin, seq, time, agent, value }: Timed & Pick<CitedValue, 'agent' | 'value'>,
): CitedValue {
  return { origin, seq, time, agent, key, type, path, value, omittedBytes: 0 }
}

/** Returns a value as the entry stores it, or undefined if the entry no longer has it. */
export function siblingOf(entry: Entry, value: Dot & Pick<CitedValue, 'type' | 'path'>): Sibling | undefined {
  const siblings = entry.cells(value.type).get(value.path)
  return siblings.find((sibling) => sameDot(sibling, value))
}

/** Shortens a value for a message. */
export function valueExcerpt(value: Value): string {
  return JSON.stringify(value).slice(0, 200).toWellFormed()
}

export function withoutValue(citedValue: CitedValue): CitedValue {
  return { ...citedValue, value: undefined, omittedBytes: citedValue.value?.length ?? citedValue.omittedBytes }
}

/** Returns the values without duplicates, oldest first. */
export function distinctCited(cited: readonly CitedValue[]): CitedValue[] {
  const byName = new Map<string, CitedValue>()
  for (const citedValue of cited) {
    const name = valueNameOf(citedValue)
    const known = byName.get(name)
    // Several rules may cite one value, and only some of them set `isLater` and `original`. Keep what any has set.
    byName.set(name, known === undefined ? citedValue : { ...citedValue, ...known })
  }
  return [...byName.values()].sort((a, b) => byTime(a, b) || (cellNameOf(a) < cellNameOf(b) ? -1 : 1))
}

export function valueNameOf(citedValue: CitedValue): string {
  return `${dotName(citedValue)} ${cellNameOf(citedValue)}`
}

export function cellNameOf({ key, type, path }: Pick<CitedValue, 'key' | 'type' | 'path'>): string {
  return `${key}\u0000${type}\u0000${path}`
}

/** Values of which a read can show only one: those of one field, and of the fields nested in it. */
export interface Dispute {
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  /** Oldest first. */
  readonly values: readonly CitedValue[]
  /** Those of the values that a read shows, and the others. */
  readonly shown: readonly CitedValue[]
  readonly hidden: readonly CitedValue[]
  /** At least so many hidden values were discarded, because the field had more than it may keep. */
  readonly dropped: number
}

/** A violation between records that ends when enough of them no longer count. It is valid until the space changes. */
export interface Contest {
  /** Returns the records that lose if this one is kept. None if it cannot be kept. */
  losersTo(key: string): readonly string[]
  /** Reports whether the violation then goes on, with records that the finding does not name. */
  outlasts(key: string): boolean
  /** Set if a record can be in several such findings. Yields its rivals in all of them. */
  readonly rivalsOf?: (key: string) => Iterable<Rival>
  /** For an overlap: the range of each record, as numbers. An open range has no end. */
  readonly ranges?: ReadonlyMap<string, { readonly start: number; readonly end?: number }>
}

export interface Rival {
  readonly key: string
  readonly cited: readonly CitedValue[]
  /** The mark of a finding between the two. */
  readonly mark: string
}

/** One thing that a rule has found. A decision can accept it, and it then no longer counts. */
export interface Finding {
  readonly cited: readonly CitedValue[]
  /** The entries involved. The default is those of the cited values. */
  readonly keys?: readonly string[]
  /** The entries that the rule holds, if it holds any. The default is all that are involved. */
  readonly heldKeys?: readonly string[]
  /** What is wrong, as a clause. The default is the description of the rule. */
  readonly detail?: string
  /** Set if a pick can settle the finding. */
  readonly dispute?: Dispute
  /** Set if the records could be told apart as winners and losers. The record of a conflict does not keep this. */
  readonly contest?: Contest
  /** What to do, if the advice of the rule does not fit. The record of a conflict does not keep this. */
  readonly advice?: string
  /** For a bound: by how much it is exceeded. */
  readonly excess?: bigint
  /** For a stale premise: the entry that was read, and its version. */
  readonly premise?: Premise
  /**
   * A name by which an acknowledgement or a notification recognizes this finding again. The default is the dots of the
   * cited values.
   */
  readonly mark?: string
}

export interface Reason extends Finding {
  readonly rule: ConflictRule
  /** Set if the entries no longer show it. The record keeps it as a *report*, in which no side can be picked, until it is decided. */
  readonly isKept?: true
  /** For a report: the field that was in dispute. */
  readonly reportedPath?: Path
}

/** Reports whether a reason is the violation of an invariant. A rule that has one may also find rival values. */
export function isViolation({ rule, dispute, reportedPath }: Reason): boolean {
  return rule.kind.invariant !== undefined && dispute === undefined && reportedPath === undefined
}

export function keysOf(reasons: readonly Finding[]): readonly string[] {
  return [...new Set(reasons.flatMap(({ keys, cited }) => keys ?? cited.map(({ key }) => key)))].sort()
}

/** Orders rules from the strictest to the most lenient: by who decides, then by whether they hold, then by severity. */
export function byStrictness(a: ConflictRule, b: ConflictRule): number {
  const rank = ({ needsPerson, hold, severity }: ConflictRule): number =>
    (needsPerson ? 16 : 0) + (hold ? 8 : 0) + severities.indexOf(severity)
  return rank(b) - rank(a)
}
