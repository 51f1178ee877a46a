/**
 * The interface of a conflict rule. A rule works in two steps. First, `touches` lists a delta's changes to the items
 * that the rule watches, such as the fields of a record. Each change is called a touch, and names its item in `bucket`.
 * Second, `evaluate` decides whether two concurrent changes to the same item conflict. A new kind of rule is one file
 * in `rules/` and one line in `all-rules.ts`.
 *
 * Rules are pure. They evaluate deltas rather than cells, so every node with the same two deltas reaches the same
 * verdict, in whatever order it received the others. Invariants are evaluated on the state; see
 * `invariant-interface.ts`.
 */
import { isReservedKey } from '../../base/reserved-keys.ts'
import type { Value } from '../../base/encoding/value.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import { compareDots, type Dot, type ReadonlyVector } from '../../crdt/version-vector.ts'
import type { Edits } from './delta-edits.ts'
import type { Invariant } from './invariant-interface.ts'
import type { SchemaFields } from '../../base/schema.ts'
import type { RuleSettings } from './common-setting-schemas.ts'
import type { ConcurrentValue } from './compare-concurrent-values.ts'

export type Severity = 'low' | 'medium' | 'high' | 'critical'
/**
 * How the entries in a conflict are treated until it is decided. `keep-both` keeps both values, `keep-last` shows the
 * newest value, and `hold` blocks local writes to the entries.
 */
export type SafeOutcome = 'keep-both' | 'hold' | 'keep-last'
/** The kind of agent that should decide a conflict. Only `person` is enforced; the other values are advisory. */
export type Decider = 'anyone' | 'agent' | 'person'

export const severities: readonly Severity[] = ['low', 'medium', 'high', 'critical']
export const safeOutcomes: readonly SafeOutcome[] = ['keep-both', 'hold', 'keep-last']
export const deciders: readonly Decider[] = ['anyone', 'agent', 'person']

/** What one delta did to one item that a rule watches. */
export interface Touch {
  /**
   * Identifies the item that was changed, such as a field. Two changes are compared only if their buckets are equal.
   */
  readonly bucket: string
  readonly act: 'put' | 'drop' | 'delete'
  readonly key: string
  readonly type: TypeId
  readonly path: Path
  /** The value that was put, in canonical bytes. */
  readonly value: Uint8Array | undefined
  /** The writes that this one superseded. */
  readonly supersedes: readonly Dot[]
  /** The length of the value, if `value` only holds its digest. */
  readonly omittedBytes?: number
  /** Extra data that the rule attaches in `touches`, for its own use when it classifies or evaluates the change. */
  readonly note?: Value
}

export interface Timed extends Dot {
  /** The hybrid logical clock time of the write. */
  readonly time: number
}

/** Orders writes from oldest to newest. A plain read shows the last one. */
export function byTime(a: Timed, b: Timed): number {
  return a.time - b.time || compareDots(a, b)
}

/**
 * One side of a possible conflict: a change to an item that a rule watches, with the dot, time and agent of its delta.
 */
export interface ConcurrentWrite extends Timed {
  readonly agent: string
  readonly reason?: string | undefined
  readonly touch: Touch
}

/** The result with which a rule reports that two concurrent changes conflict. */
export interface RuleVerdict {
  /** Identifies what is disputed. All concurrent writes with the same subject belong to one conflict. */
  readonly subject: readonly Value[]
  /** The only cell or entry that a decision has to write, if there is one. */
  readonly target?: DisputeTarget
}

export interface DisputeTarget {
  readonly key: string
  readonly type: TypeId
  /** Without a path, the target is the whole entry. */
  readonly path?: Path
}

/** A write's declaration that its writer had read an entry, and up to which version. */
interface DeclaredRead {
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

/** Reports whether a rule ignores this key under its prefix. Every rule ignores Skein's own records. */
export function isExcepted({ except }: Pick<ConflictRule, 'except'>, key: string): boolean {
  return isReservedKey(key) || except.some((prefix) => key.startsWith(prefix))
}

/**
 * A rule can sort its changes (touches) into classes to avoid needless comparisons. A touch of class 1 or 2 is never
 * compared with another touch of the same class. A touch of class 0 is compared with every class. A touch without a
 * class is never compared, and serves only as evidence.
 */
export type TouchClass = 0 | 1 | 2 | undefined

export interface RuleKind<Name extends string = string, Settings extends SchemaFields = SchemaFields> {
  readonly name: Name
  /** Increment this when the rule's verdicts change. A node with a lower version does not evaluate the rule. */
  readonly version: number
  /** What rules of this kind detect, in one line. */
  readonly description: string
  readonly severity: Severity
  readonly safe: SafeOutcome
  readonly decides: Decider
  /** What to do about such a conflict, in one line. */
  readonly advice: string
  /** Set if the conflicting writes may have had external effects, which changing a value does not undo. */
  readonly hasExternalEffects?: true
  /** Rules of this kind compare only concurrent changes of one entry, and make one case for each entry. */
  readonly isPerEntry?: true
  /**
   * Lets a case close automatically before all of its conflicting values have been overwritten. With `values-conflict`,
   * the case stays open only while two live values of the entry conflict under the rule. With `sides-live`, it stays
   * open only while at least two of its branches have live values.
   */
  readonly openWhile?: 'values-conflict' | 'sides-live'
  /** The settings specific to this kind, in addition to those common to all rules. */
  readonly settings: Settings
  /** Checks settings that depend on each other. Throws `invalid_argument`. */
  check?(settings: RuleSettings): void
  /** Provided by kinds of rule that check an invariant on the current state instead of comparing deltas. */
  invariant?(rule: ConflictRule): Invariant
  touches(edits: Edits, rule: ConflictRule): readonly Touch[]
  /**
   * Assigns a change to a `TouchClass`, which determines the changes it is compared with. By default every change has
   * class 0.
   */
  classify?(touch: Touch): TouchClass
  /**
   * Returns the entries and versions that the writer of a delta declares it had read. The node that accepted the write
   * compares them with its own state, to detect changes that it had received but the writer had not read. Other nodes
   * do not repeat this check.
   */
  declaredReads?(edits: Edits, rule: ConflictRule): readonly DeclaredRead[]
  /**
   * Returns a verdict if two concurrent changes to the same watched item conflict, or else undefined. Must be symmetric
   * in `a` and `b`.
   */
  evaluate(a: ConcurrentWrite, b: ConcurrentWrite, rule: ConflictRule): RuleVerdict | undefined
  /**
   * Compares a write that used `basedOn` with an earlier change that the write's agent had not read. The node applied
   * the earlier change first, so the write may have modified that change's content, which a truly concurrent write
   * cannot do. Provide this method if the rule must detect such modifications. `evaluate` is called as well.
   */
  readonly evaluateSuccessive?: (earlier: Edits, later: Edits, key: string) => RuleVerdict | undefined
  /** Reports whether the concurrent values in the disputed cell turn out to agree, leaving nothing to decide. */
  agree?(values: readonly ConcurrentValue[], rule: ConflictRule): boolean
}

/** Defaults shared by most kinds. */
const ruleDefaults = { version: 1, safe: 'keep-both', decides: 'agent', settings: {} } as const

type NoSettings = Readonly<Record<never, never>>

type RuleDefinition<Name extends string, Settings extends SchemaFields, Provided extends keyof RuleKind = never> = Omit<
  RuleKind<Name, Settings>,
  keyof typeof ruleDefaults | Provided
> &
  Partial<RuleKind<Name, Settings>>

/** The result keeps the exact types of the name and the settings, from which `RuleDeclaration` is derived. */
export function defineRule<Name extends string, Settings extends SchemaFields = NoSettings>(
  kind: RuleDefinition<Name, Settings>,
): RuleKind<Name, NoInfer<Settings>> {
  return { ...ruleDefaults, ...kind } as RuleKind<Name, Settings>
}

export function defineInvariant<Name extends string, Settings extends SchemaFields>(
  kind: RuleDefinition<Name, Settings, 'touches' | 'evaluate'> & Pick<Required<RuleKind>, 'invariant'>,
): RuleKind<Name, NoInfer<Settings>> {
  return defineRule<Name, Settings>({ ...kind, touches: () => [], evaluate: () => undefined })
}
