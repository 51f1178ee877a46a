/**
 * The interface of a conflict rule. A new kind of rule is one file in `rules/` and one line in `all-rules.ts`.
 *
 * Rules are pure, and work in one of three ways. Most `inspect` the state of one entry. An `invariant` relates entries
 * through an index. The `document` rule compares concurrent `edits`, because those leave no rival values.
 */
import { none } from '../../base/collections/short-lists.ts'
import { isReservedKey } from '../../base/reserved-keys.ts'
import { listOf, string, type Schema, type SchemaFields } from '../../base/schema.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import type { Finding, Timed, CitedValue } from './finding.ts'
import type { EntryState } from './entry-state.ts'
import type { Invariant } from './invariant-interface.ts'
import type { JsonSchema } from './json-schema-subset.ts'
import type { Requirements } from './requirements.ts'
import type { Where } from '../../handles/where-filter.ts'
import type { Put } from './delta-edits.ts'
import { SkeinError } from '../../base/errors.ts'
import type { Fields, Value } from '../../base/encoding/value.ts'

export type Severity = 'low' | 'medium' | 'high' | 'critical'

export const severities: readonly Severity[] = ['low', 'medium', 'high', 'critical']

/** How a rule's conflicts are treated until they are decided. */
export interface Handling {
  /** Local writes to the entries are rejected with `entry_held`. */
  readonly hold: boolean
  /** Only an approver, or a policy that names the rule, may decide. */
  readonly needsPerson: boolean
  /** Set if the conflicts go to the approvers at once, although any agent may decide them. It cannot be declared. */
  readonly isEscalated?: true
}

/** A rule of a space: its kind, with checked settings. */
export interface ConflictRule extends Handling, Pick<RuleKind, 'severity'> {
  readonly name: string
  readonly kind: RuleKind
  readonly prefix: string
  readonly except: readonly string[]
  readonly settings: RuleSettings
  /** Set if the rule stands for the declared schemas of its prefix. */
  readonly schemas?: ReadonlyMap<string, JsonSchema>
}

/** Returns a rule of this kind for all keys, with the defaults of the kind. */
export function plainRule(kind: RuleKind): ConflictRule {
  const { name, severity, hold, needsPerson } = kind
  return { name, kind, severity, hold, needsPerson, prefix: '', except: none, settings: {} }
}

/** Reports whether a rule applies to an entry. Skein's own records are exempt. */
export function watches({ prefix, except }: Pick<ConflictRule, 'prefix' | 'except'>, key: string): boolean {
  return key.startsWith(prefix) && !isReservedKey(key) && !except.some((excepted) => key.startsWith(excepted))
}

export interface RuleKind<Name extends string = string, Settings extends SchemaFields = SchemaFields> {
  readonly name: Name
  /**
   * Increment this when the rule's verdicts change. Its index is then rebuilt, and a node with a lower version does not
   * evaluate the rule.
   */
  readonly version: number
  /**
   * The settings of version 1. A rule that has no others, and names no nested field, is stored as of that version, so
   * that nodes which have yet to be upgraded go on enforcing it.
   */
  readonly firstSettings?: readonly string[]
  /** What rules of this kind detect, in one line. */
  readonly description: string
  readonly severity: Severity
  readonly hold: boolean
  readonly needsPerson: boolean
  /** What to do about such a conflict, in one line. */
  readonly advice: string
  /** Set if the conflicting writes may have had external effects, which changing a value does not undo. */
  readonly hasExternalEffects?: true
  /** Set if two writes of one agent are two sides. */
  readonly hasSideForEachWrite?: true
  /** Set if each record is a side of a violation that spans records. */
  readonly hasSideForEachRecord?: true
  /** Set if an agent is one side, on however many nodes it wrote. */
  readonly hasOneSide?: true
  /** Set if the deletion of the entry is a side. */
  readonly hasDeletionSide?: true
  /** Set if the rule cites whatever values the entry has at the moment. Overwriting one leaves the problem the same. */
  readonly isAboutWholeEntry?: true
  /** The settings specific to this kind, in addition to those common to all rules. */
  readonly settings: Settings
  /** Checks settings that depend on each other. Throws `invalid_argument`. */
  check?(settings: RuleSettings): void
  /**
   * Throws `invalid_argument` if a setting would have no effect. This applies only to a declaration, because a stored
   * rule that an earlier release accepted must stay in force.
   */
  checkEffect?(settings: RuleSettings, keys: Pick<ConflictRule, 'prefix' | 'except'>): void
  /** Returns what is wrong with one entry. */
  inspect?(state: EntryState, rule: ConflictRule): readonly Finding[]
  /** Reports whether `inspect` looks at the values of this cell. */
  readsCell?(type: TypeId, path: Path, rule: ConflictRule): boolean
  /** Returns why a write on this node must not change the entry from `before` to `after`, if it must not. */
  forbids?(before: Entry, after: Entry, rule: ConflictRule): string | undefined
  invariant?(rule: ConflictRule): Invariant
  readonly edits?: EditComparison
}

/** Defaults shared by most kinds. */
const ruleDefaults = { version: 1, hold: false, needsPerson: false, settings: {} } as const

type NoSettings = Readonly<Record<never, never>>

type RuleDefinition<Name extends string, Settings extends SchemaFields> = Omit<
  RuleKind<Name, Settings>,
  keyof typeof ruleDefaults
> &
  Partial<RuleKind<Name, Settings>>

/** The result keeps the exact types of the name and the settings, from which `RuleDeclaration` is derived. */
export function defineRule<Name extends string, Settings extends SchemaFields = NoSettings>(
  kind: RuleDefinition<Name, Settings>,
): RuleKind<Name, NoInfer<Settings>> {
  return { ...ruleDefaults, ...kind } as RuleKind<Name, Settings>
}

/** What one delta did to one place. */
export interface Touch extends Pick<CitedValue, 'key' | 'type' | 'path' | 'value'> {
  /** Identifies the place. Two touches are compared only if their buckets are equal. */
  readonly bucket: string
  /** Data that the rule attaches in `touches` for its own use. */
  readonly note: unknown
}

export interface ConcurrentEdit extends Timed {
  readonly agent: string
  readonly reason: string | undefined
  readonly touch: Touch
}

export interface EditComparison {
  touches(puts: readonly Put[]): readonly Touch[]
  /** Must be symmetric. */
  collide(a: ConcurrentEdit, b: ConcurrentEdit): boolean
}

/** Joins the parts that identify a place in a document into a `Touch.bucket`. */
export function bucketOf(...parts: readonly string[]): string {
  return parts.join('\u0000')
}

// Schemas for settings that several rules and policies share, and the error for an invalid setting.

export type RuleSettings = Readonly<Record<string, Value>>

export const nonEmptyString: Schema<string> = { ...string, minLength: 1 }
export const nonEmptyStringList: Schema<readonly string[]> = { ...listOf(string), minItems: 1 }

/** The type of a setting that names a field. `RuleDeclaration` replaces it with the fields of the space's schemas. */
export type FieldSetting = string & { readonly '~field': true }

/** The fields that settings with one of these five schemas name are checked against the schemas of the space. */
export const fieldName: Schema<FieldSetting> = { type: 'string', minLength: 1 }
export const fieldNameList: Schema<readonly FieldSetting[]> = { type: 'array', items: string, minItems: 1 }
export const recordFilter: Schema<Where> = { type: 'object', additionalProperties: true }
export const loserSetting: Schema<Fields> = { type: 'object', additionalProperties: true }
export const requirementsSetting: Schema<Requirements> = { type: 'object', additionalProperties: true }

export function invalidSetting(name: string, expected: string): SkeinError {
  return new SkeinError('invalid_argument', `rules: ${name} must be ${expected}`, { argument: name })
}
