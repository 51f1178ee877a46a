/**
 * The interface of a conflict rule. For each delta, a rule reports what the delta touches, and for two concurrent
 * touches of the same bucket it decides whether they conflict. A new kind of rule is one file in `rules/` and one line
 * in its table.
 *
 * Rules are pure. Where possible they evaluate deltas rather than cells, so every node with the same two deltas reaches
 * the same verdict, in whatever order it received the others. A custom rule also reads current values. Invariants are
 * evaluated on the state; see `invariant.ts`.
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
import type { ConcurrentValue } from './rival-values.ts'

export type Severity = 'low' | 'medium' | 'high' | 'critical'
/** How the values are treated until the conflict is decided. */
export type SafeOutcome = 'keep-both' | 'hold' | 'keep-last'
/** The kind of agent that should decide. Only `person` is enforced. */
export type Decider = 'anyone' | 'agent' | 'person'

export const severities: readonly Severity[] = ['low', 'medium', 'high', 'critical']
export const safeOutcomes: readonly SafeOutcome[] = ['keep-both', 'hold', 'keep-last']
export const deciders: readonly Decider[] = ['anyone', 'agent', 'person']

/** What one delta did to one item that a rule watches. */
export interface Touch {
  /** Identifies the touched item. Only touches in the same bucket are compared. */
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
export interface ConcurrentWrite extends Timed {
  readonly agent: string
  readonly touch: Touch
}

/** A rule's finding that two touches contradict each other. */
export interface RuleVerdict {
  /** Identifies what is disputed. All concurrent writes with the same subject belong to one conflict. */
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
  /** Calls a rule's custom function for a batch of candidates. A result is undefined if it could not be obtained. */
  custom?(rule: ConflictRule, getCandidates: () => readonly (Meeting | undefined)[]): readonly (boolean | undefined)[]
}

/** A write's declaration that its writer had read an entry, and up to which version. */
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
 * Selects which touches are compared. Sorts 1 and 2 are never compared with their own sort, and sort 0 is compared with
 * any. A touch without a sort is only evidence and is never compared.
 */
export type Sort = 0 | 1 | 2 | undefined

export interface RuleKind {
  readonly name: string
  /** Increment this when the rule's verdicts change. A node with a lower version does not evaluate the rule. */
  readonly version: number
  /** What rules of this kind find, in one line. */
  readonly says: string
  readonly severity: Severity
  readonly safe: SafeOutcome
  readonly decides: Decider
  /** What to do about such a conflict, in one line. */
  readonly advice: string
  /** The branches may have had external effects, which changing a value does not undo. */
  readonly actsOutside?: true
  /** Rules of this kind compare only concurrent changes of one entry, and make one case for each entry. */
  readonly isPerEntry?: true
  /**
   * Lets a case close before all of its sides are overwritten. With `values-conflict`, it lasts while the rule objects
   * to two live values of the entry. With `sides-live`, it lasts while two of its branches have live values.
   */
  readonly lastsWhile?: 'values-conflict' | 'sides-live'
  /** Rules of this kind evaluate current values, not only the two deltas. */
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
   * Returns the entries that the writer declares it had read. Only the node that accepted the write checks them,
   * because that node may already have had newer changes.
   */
  readings?(edits: Edits, rule: ConflictRule): readonly StatedReading[]
  /** Evaluates two concurrent touches in one bucket. Must be symmetric. */
  judge(a: ConcurrentWrite, b: ConcurrentWrite, rule: ConflictRule, values: Values): RuleVerdict | undefined
  /**
   * Evaluates a write with `basedOn` against an earlier change to the entry that its writer had not seen. Provide this
   * if the later delta can build on the earlier one, which a concurrent delta cannot. `judge` is called as well.
   */
  readonly judgeSuccessive?: (earlier: Edits, later: Edits, key: string) => RuleVerdict | undefined
  /** Evaluates many touches against one. Provide this if individual calls are expensive. */
  judgeAll?(
    others: readonly ConcurrentWrite[],
    own: ConcurrentWrite,
    rule: ConflictRule,
    values: Values,
  ): readonly (RuleVerdict | undefined)[]
  /** Whether the values in the disputed cell agree after all, so that nothing is left to decide. */
  agree?(values: readonly ConcurrentValue[], rule: ConflictRule): boolean
}

/** Defaults shared by most kinds. */
const ruleDefaults = { version: 1, safe: 'keep-both', decides: 'agent', settings: {} } as const

export function defineRule(kind: Omit<RuleKind, keyof typeof ruleDefaults> & Partial<RuleKind>): RuleKind {
  return { ...ruleDefaults, ...kind }
}

export function defineInvariant(
  kind: Omit<Parameters<typeof defineRule>[0], 'touches' | 'judge'> & Pick<Required<RuleKind>, 'invariant'>,
): RuleKind {
  return defineRule({ ...kind, touches: () => [], judge: () => undefined })
}
