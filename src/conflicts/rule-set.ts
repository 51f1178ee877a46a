/**
 * The rules of a space, as its owner declares them and as one cell of a system entry, so that a set is always taken whole. The highest
 * version counts. Of two different sets with one version, the one with the greater bytes counts on every node.
 */
import { compareBytes, equalBytes } from '../base/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import { limits } from '../base/limits.ts'
import { encodeValue, valueIn } from '../base/msgpack.ts'
import { isObject, type Value } from '../base/value.ts'
import { rootPath, type Sibling } from '../crdt/merge-cell.ts'
import type { Cells, CrdtType } from '../crdt/type.ts'
import { checkWorkflow, noWorkflow, ruleName, workflowIn } from './decide/policy.ts'
import type { Workflow, WorkflowDeclaration } from './decide/policy.ts'
import { belowLog } from './find/below-log.ts'
import { unchecked } from './find/unchecked.ts'
import { deletedSpace } from './record/rescued.ts'
import { deciders, safeOutcomes, severities } from './rules/rule.ts'
import type { ConflictRule, Decider, SafeOutcome, Severity } from './rules/rule.ts'
import { raised } from './rules/meaning.ts'
import { question } from './rules/question.ts'
import { ruleKind, ruleKinds } from './rules/all-rules.ts'
import { invalidSetting, someText, type RuleSettings } from './rules/settings.ts'
import { check, fitting, listOf, object, oneOf, text } from '../base/schema.ts'
import { systemTypes } from './keys.ts'

/** A rule as it is declared: its kind, with the settings of every rule and those of the kind. */
export interface RuleDeclaration {
  readonly rule: string
  /** Unique among the rules of the space. The default is the name of the kind. */
  readonly name?: string
  /** The rule watches only entries whose keys begin with this prefix. */
  readonly prefix?: string
  /** The rule ignores entries whose keys begin with one of these prefixes. */
  readonly except?: readonly string[]
  readonly severity?: Severity
  readonly safe?: SafeOutcome
  readonly decides?: Decider
  readonly [setting: string]: unknown
}

export interface RuleSet {
  /** 0 if no rules were declared, so that the default rules apply. */
  readonly version: number
  readonly rules: readonly ConflictRule[]
  /** Names of rules that only a newer version can evaluate. */
  readonly notEvaluated: readonly string[]
  readonly workflow: Workflow
  /** The encoded declaration, as it is stored. */
  readonly bytes: Uint8Array
}

/** Rules that are not in force, because other rules were declared concurrently and won. */
export interface LostRuleSet extends RuleSet {
  readonly by: Sibling
}

const common = {
  rule: oneOf(ruleKinds.map(({ name }) => name)),
  name: ruleName,
  'prefix?': text,
  'except?': listOf(someText),
  'severity?': oneOf(severities),
  'safe?': oneOf(safeOutcomes),
  'decides?': oneOf(deciders),
}
const commonSettings = object(common)

/** Skein's own records under these prefixes are written concurrently by design, and their readers settle that. */
const managedPrefixes = ['task/', 'seen/', 'rate/', 'memory/', 'writes/', 'history/ran/']

/**
 * The rules of a space that declares none. They report lost updates at low severity, and block no write. Declared rules
 * replace them: include these to keep them.
 */
export const defaultRules: readonly RuleDeclaration[] = ['field', 'delete', 'claim', 'text'].map((rule) =>
  Object.freeze({ rule, severity: 'low', except: managedPrefixes }),
)

export const defaultRuleSet: RuleSet = {
  version: 0,
  rules: defaultRules.flatMap((rule) => ruleOf(rule.rule, { ...(rule as RuleSettings), name: rule.rule }) ?? []),
  notEvaluated: [],
  workflow: noWorkflow,
  bytes: new Uint8Array(0),
}

/** Checks a declaration, which comes from outside. Throws `invalid_argument` or `too_large`. */
export function declareRules(declared: unknown, version: unknown = 1, beside: WorkflowDeclaration = {}): RuleSet {
  if (!Number.isSafeInteger(version) || (version as number) < 1) {
    throw invalidSetting('version', 'a whole number from 1 on')
  }
  if (!Array.isArray(declared)) throw invalidSetting('rules', 'an array of rules')
  if (declared.length > limits.rules) {
    throw new SkeinError('too_large', `a space has at most ${limits.rules} rules`, { limit: limits.rules })
  }
  const names = new Set<string>()
  const rules = (declared as readonly unknown[]).map((one) => {
    if (typeof one !== 'object' || one === null) throw invalidSetting('each rule', 'an object')
    const given = { ...(one as RuleDeclaration), name: (one as RuleDeclaration).name ?? (one as RuleDeclaration).rule }
    check(common.rule, given.rule, 'rule')
    const kind = ruleKind(given.rule) as ConflictRule['kind']
    const schema = object({ ...common, ...kind.settings })
    check(schema, given)
    if (names.has(given.name)) throw invalidSetting(`name ${given.name}`, 'different for each rule')
    if (given.name === raised.name) throw invalidSetting('name', `different from ${raised.name}, which is reserved`)
    names.add(given.name)
    const defined = Object.fromEntries(Object.entries(given).filter(([, value]) => value !== undefined))
    // Decoding makes sure that the settings checked are those stored.
    const stored = valueIn(encodeValue(defined as Value)) as RuleSettings
    check(schema, stored)
    kind.check?.(stored)
    // `judged` tells other versions how the rule was understood here.
    const settings: RuleSettings = { ...stored, judged: kind.version }
    return settings
  })
  const workflow = checkWorkflow(
    beside,
    names.add(belowLog.name).add(deletedSpace.name).add(unchecked.name).add(question.name).add(raised.name),
  )
  const bytes = encodeValue({ version: version as number, rules, ...(workflow !== undefined && { workflow }) })
  if (bytes.length > limits.rulesBytes) {
    throw new SkeinError('too_large', `rules of ${bytes.length} bytes are over the limit`, { limit: limits.rulesBytes })
  }
  return readRules(bytes)
}

/** Whether both sets say the same, even if they were declared by different versions of Skein. */
export function isSameSet(one: RuleSet, other: RuleSet): boolean {
  return equalBytes(one.bytes, other.bytes) || equalBytes(withoutJudged(one), withoutJudged(other))
}

function withoutJudged({ bytes }: RuleSet): Uint8Array {
  const value = valueIn(bytes)
  if (!isObject(value) || !Array.isArray(value['rules'])) return bytes
  const rules = (value['rules'] as readonly Value[]).map((rule) => (isObject(rule) ? { ...rule, judged: 0 } : rule))
  return encodeValue({ ...value, rules })
}

/** Reads a set. Invalid rules are not evaluated. */
function readRules(bytes: Uint8Array): RuleSet {
  const value = valueIn(bytes)
  if (!isObject(value) || typeof value['version'] !== 'number' || !Array.isArray(value['rules'])) return defaultRuleSet
  const rules: ConflictRule[] = []
  const notEvaluated: string[] = []
  for (const one of (value['rules'] as readonly Value[]).slice(0, limits.rules)) {
    if (!isObject(one) || typeof one['name'] !== 'string') continue
    const rule = ruleOf(one['name'], one)
    if (rule === undefined) notEvaluated.push(one['name'])
    else rules.push(rule)
  }
  return { version: value['version'], rules, notEvaluated, workflow: workflowIn(value['workflow']), bytes }
}

function ruleOf(name: string, given: RuleSettings): ConflictRule | undefined {
  const kind = typeof given['rule'] === 'string' ? ruleKind(given['rule']) : undefined
  if (kind === undefined || Number(given['judged']) > kind.version) return undefined
  const isOwn = (each: string): boolean => each in kind.settings || `${each}?` in kind.settings
  const isCommon = (each: string): boolean => each === 'judged' || each in common || `${each}?` in common
  const own = Object.entries(given).filter(([each]) => isOwn(each) || !isCommon(each))
  const settings = Object.fromEntries(own)
  try {
    check({ ...object(kind.settings), additionalProperties: true }, settings)
    kind.check?.(settings)
  } catch {
    return undefined
  }
  const { severity, safe, decides, prefix = '', except = [] } = fitting(commonSettings, given) ?? {}
  return {
    name,
    kind,
    severity: severity ?? kind.severity,
    safe: safe ?? kind.safe,
    decides: decides ?? kind.decides,
    prefix,
    except,
    settings,
  }
}

/** Of rule sets that were declared concurrently, the one that is in force. */
function winner(sets: readonly RuleSet[]): RuleSet {
  return sets.reduce((best, set) => {
    const isNewer = set.version > best.version
    return isNewer || (set.version === best.version && compareBytes(set.bytes, best.bytes) > 0) ? set : best
  }, defaultRuleSet)
}

export function rulesIn(cells: Cells): RuleSet {
  return winner(cells.get(rootPath).map(({ value }) => readRules(value)))
}

/** The rule sets that lost. They stay stored until a node that has received all of them declares rules again. */
export function lostRulesIn(cells: Cells): readonly LostRuleSet[] {
  const sets = cells.get(rootPath).map((by) => ({ ...readRules(by.value), by }))
  if (sets.length < 2) return []
  const seen = [winner(sets)]
  return sets.filter((set) => {
    if (set.version === 0 || seen.some((one) => isSameSet(one, set))) return false
    seen.push(set)
    return true
  })
}

export const rulesType: CrdtType<RuleSet> = {
  id: systemTypes.rules,
  name: 'rules',
  merge: 'the highest version, then the greater bytes',
  operations: {
    declare: {
      parameters: ['set'],
      run(_, change, args) {
        change.putBytes(rootPath, (args['set'] as RuleSet).bytes)
      },
    },
  },
  read: (cells) => ({ value: rulesIn(cells), concurrent: [] }),
}
