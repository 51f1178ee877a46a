/**
 * What every kind of rule provides. For each delta it says which things the delta touches, and for two concurrent touches of one thing
 * whether both can stand. A new kind is one file in `rules/` and one line in its table.
 *
 * A rule is pure. Where possible it judges deltas and not cells: every node with the same two deltas then reaches the same verdict, in
 * whatever order it received others. A custom rule also reads current values. Invariants are judged on the state: see `invariant.ts`.
 */
import type { Value } from '../../base/value.ts'
import type { Path, TypeId } from '../../crdt/merge-cell.ts'
import type { Entry } from '../../crdt/change.ts'
import { compareDots, type Dot, type ReadonlyVector } from '../../crdt/dot.ts'
import type { Edits } from './edits.ts'
import type { Invariant } from './invariant.ts'
import type { Meeting } from './custom.ts'
import type { SchemaFields } from '../../base/schema.ts'
import type { RuleSettings } from './settings.ts'
import type { RivalValue } from './rival-values.ts'

export type Severity = 'low' | 'medium' | 'high' | 'critical'
/** What applies to the values until somebody has decided. */
export type SafeOutcome = 'keep-both' | 'hold' | 'keep-last'
/** The kind of agent that should decide. Only `person` is enforced. */
export type Decider = 'anyone' | 'agent' | 'person'

export const severities: readonly Severity[] = ['low', 'medium', 'high', 'critical']
export const safeOutcomes: readonly SafeOutcome[] = ['keep-both', 'hold', 'keep-last']
export const deciders: readonly Decider[] = ['anyone', 'agent', 'person']

/** What one delta did to one thing that a rule watches. */
export interface Touch {
  /** Names the thing that was touched. Only touches in the same bucket are compared. */
  readonly bucket: string
  readonly act: 'put' | 'drop' | 'delete'
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  /** The value that was put, in canonical bytes. */
  readonly value: Uint8Array | undefined
  /** The writes that this one superseded. */
  readonly over: readonly Dot[]
  /** The length of the value, if `value` only holds its digest. */
  readonly cutBytes?: number
  /** Further data for the rule that made the touch. */
  readonly note?: Value
}

export interface Timed extends Dot {
  /** The hybrid time of the write. */
  readonly time: number
}

/** Orders writes from oldest to newest. A plain read shows the last one. */
export function byTime(a: Timed, b: Timed): number {
  return a.time - b.time || compareDots(a, b)
}

/** A touch with the dot, time and agent of its delta: one side of a possible conflict. */
export interface Rival extends Timed {
  readonly agent: string
  readonly touch: Touch
}

/** A rule's finding that two touches contradict each other. */
export interface RuleVerdict {
  /** Names the disputed thing. All rivals with the same subject belong to one conflict. */
  readonly subject: readonly Value[]
  /** The only cell or entry that a decision has to write, if there is one. */
  readonly target?: Disputed
}

export interface Disputed {
  readonly key: string
  readonly type: TypeId
  /** Without a path, the target is the whole entry. */
  readonly path?: Path
}

/** Current values, for rules about several cells together. */
export interface Values {
  entry(key: string): Entry
  /** Calls the custom function of a rule for some meetings. Undefined stands for a missing answer. */
  custom?(rule: ConflictRule, meetings: () => readonly (Meeting | undefined)[]): readonly (boolean | undefined)[]
}

/** The statement in a write that its writer had read an entry, and up to which writes. */
interface StatedReading {
  readonly touch: Touch
  readonly key: string
  readonly saw: ReadonlyVector
}

/** A rule of a space: its kind, with checked settings. */
export interface ConflictRule extends Pick<RuleKind, 'severity' | 'safe' | 'decides'> {
  readonly name: string
  readonly kind: RuleKind
  readonly prefix: string
  readonly except: readonly string[]
  readonly settings: RuleSettings
}

/** Whether a rule applies to an entry. */
export function watches({ prefix, except }: ConflictRule, key: string): boolean {
  return key.startsWith(prefix) && !isExcepted({ except }, key)
}

export function isExcepted({ except }: Pick<ConflictRule, 'except'>, key: string): boolean {
  return except.some((prefix) => key.startsWith(prefix))
}

/**
 * Touches of sorts 1 and 2 are only compared with the other sort, and those of sort 0 with any. Without a sort, a touch is evidence, and
 * is compared with none.
 */
export type Sort = 0 | 1 | 2 | undefined

export interface RuleKind {
  readonly name: string
  /** Raise the version when verdicts change. A node with a lower version does not evaluate the rule. */
  readonly version: number
  /** What rules of this kind find, in one line. */
  readonly says: string
  readonly severity: Severity
  readonly safe: SafeOutcome
  readonly decides: Decider
  /** What to do about such a conflict, in one line. */
  readonly advice: string
  /** The branches may have had effects outside of Skein, which a changed value does not undo. */
  readonly actsOutside?: true
  /** Rules of this kind compare only concurrent changes of one entry, and make one case for each entry. */
  readonly isPerEntry?: true
  /**
   * Closes a case before all of its sides are overwritten. `values-conflict`: it lasts while the rule objects to two live
   * values of the entry. `sides-live`: it lasts while two of its branches have live values.
   */
  readonly lastsWhile?: 'values-conflict' | 'sides-live'
  /** Rules of this kind judge current values, not only the two deltas. */
  readonly looksAtValues?: true
  /** The settings of this kind, beside those that every rule has. */
  readonly settings: SchemaFields
  /** Checks settings that depend on each other. Throws `invalid_argument`. */
  check?(settings: RuleSettings): void
  /** Rules of this kind are evaluated on the state, and compare no deltas. */
  invariant?(rule: ConflictRule): Invariant
  touches(edits: Edits, rule: ConflictRule): readonly Touch[]
  /** The default is sort 0 for every touch. */
  sort?(touch: Touch): Sort
  /**
   * The entries that the writer says it had read. Only the node where it wrote checks them, because that node may already have had newer
   * changes.
   */
  readings?(edits: Edits, rule: ConflictRule): readonly StatedReading[]
  /** Judges two concurrent touches in one bucket. The order of the two does not matter. */
  judge(a: Rival, b: Rival, rule: ConflictRule, values: Values): RuleVerdict | undefined
  /**
   * Judges a write with `basedOn` against an earlier change to the entry that its writer had not seen. Provided if the
   * later delta can build on the earlier one, which a concurrent delta cannot. `judge` is called as well.
   */
  readonly judgeSuccessive?: (earlier: Edits, later: Edits, key: string) => RuleVerdict | undefined
  /** Judges many touches against one. Provided if a single call is expensive. */
  judgeAll?(
    others: readonly Rival[],
    own: Rival,
    rule: ConflictRule,
    values: Values,
  ): readonly (RuleVerdict | undefined)[]
  /** Whether the values in the disputed cell agree after all, so that nothing is left to decide. */
  agree?(rivals: readonly RivalValue[], rule: ConflictRule): boolean
}

/** What most kinds have in common. */
const usual = { version: 1, safe: 'keep-both', decides: 'agent', settings: {} } as const

export function kindOfRule(kind: Omit<RuleKind, keyof typeof usual> & Partial<RuleKind>): RuleKind {
  return { ...usual, ...kind }
}

export function kindOfInvariant(
  kind: Omit<Parameters<typeof kindOfRule>[0], 'touches' | 'judge'> & Pick<Required<RuleKind>, 'invariant'>,
): RuleKind {
  return kindOfRule({ ...kind, touches: () => [], judge: () => undefined })
}
