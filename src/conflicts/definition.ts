/**
 * What a declaration does to the rules and schemas of a space. Embedded nodes, clients and the command line all declare
 * through `isNewRuleSet` and `planDefinition`, so a declaration means the same wherever it comes from.
 */
import { none } from '../base/collections/short-lists.ts'
import { digestOf } from '../base/encoding/value-digest.ts'
import type { Value } from '../base/encoding/value.ts'
import { SkeinError } from '../base/errors.ts'
import { jsonValue, object, oneOf, string, type ValueOf } from '../base/schema.ts'
import { listText } from '../base/text/format.ts'
import type { Space } from '../replica/space.ts'
import { checkAgainstSchemas } from './check-against-schemas.ts'
import { noSchemas, type DeclaredSchemas, type SchemaPlan } from './declared-schemas.ts'
import { requireNamedRules } from './policy-declarations.ts'
import {
  checkWholeSet,
  describeRules,
  ruleNamesOf,
  ruleSetOptionsOf,
  ruleSetParts,
  versionOfPart,
  withPartsOf,
  type RuleSet,
  type RuleSetPart,
} from './rule-set.ts'
import { lastWriteWinsText } from './rules/last-write-wins.ts'

/** What `defineSpace` declares for conflicts. */
export interface Definition {
  readonly rules?: RuleSet | undefined
  readonly jsonSchemas?: DeclaredSchemas | undefined
}

export const definitionChange = object({
  part: oneOf([...ruleSetParts, 'schemas']),
  name: { ...string, description: 'The rule, policy, approver, severity or prefix, or the item of a list.' },
  change: oneOf(['added', 'changed', 'removed']),
  'before?': jsonValue,
  'after?': jsonValue,
})

export interface DefinitionChange extends Omit<ValueOf<typeof definitionChange>, 'before' | 'after'> {
  /** The settings of an item that is more than a name. */
  readonly before?: Value | undefined
  readonly after?: Value | undefined
}

export interface DefinitionPlan {
  /** The rule set and the schemas as the declaration leaves them. */
  readonly set: RuleSet
  readonly schemas: DeclaredSchemas
  readonly hasNewSet: boolean
  readonly schemaChanges: SchemaPlan['changes']
  readonly changes: readonly DefinitionChange[]
}

/**
 * Reports whether a declared set must be stored. That is not so if all that it declares is in force, under its version or a
 * higher one. Throws `rules_superseded` if it would change a part without a higher version than that part has. Accepting
 * that would let two programs replace each other's rules forever. Programs that declare different parts count apart.
 */
export function isNewRuleSet(
  { name: space, generation }: Pick<Space, 'name' | 'generation'>,
  current: RuleSet,
  declared: RuleSet,
): boolean {
  if (declared.version > current.version) return true
  const isOlder = (part: RuleSetPart): boolean => versionOfPart(current, part) < declared.version
  const refused = changesBy(declared, current).filter(({ part }) => !isOlder(part as RuleSetPart))
  if (refused.length === 0) return ruleSetParts.some((part) => !(part in declared.kept) && isOlder(part))
  const version = Math.max(...refused.map(({ part }) => versionOfPart(current, part as RuleSetPart)))
  const differences = refused.map(({ part, name }) => `${part} (${name})`)
  const message = `version ${declared.version} of the definition of ${space} is not in force: the space has version ${version}, which differs in ${listText(differences)}. To replace that, increase the version to ${version + 1}`
  throw new SkeinError('rules_superseded', message, { space, version, generation })
}

/** Returns what a definition would change, whatever the version of its rules. Throws if the result would be invalid. */
export function planDefinition(
  current: Pick<DefinitionPlan, 'set' | 'schemas'>,
  { rules, jsonSchemas = noSchemas }: Definition,
): DefinitionPlan {
  const set = rules === undefined ? current.set : withPartsOf(current.set, rules)
  const { changes: schemaChanges, schemas } = current.schemas.plan(jsonSchemas)
  if (rules !== undefined) checkWholeSet(set)
  if (rules !== undefined && 'rules' in rules.kept) requireNamedRules(rules.escalation.policies, ruleNamesOf(set))
  checkAgainstSchemas(set, schemas, { ...current, kept: rules?.kept })
  const typesOf = ({ all }: DeclaredSchemas): Items =>
    new Map(all.flatMap(({ prefix, types, compiled }) => (compiled.size === 0 ? none : [[prefix, types]])))
  const changes = [
    ...(rules === undefined ? none : changesBy(rules, current.set)),
    ...compareItems('schemas', typesOf(current.schemas), typesOf(schemas)),
  ]
  return { set, schemas, hasNewSet: rules !== undefined, schemaChanges, changes }
}

/** Compares the parts that a set declares with those of `current`. A default is equal to the setting that spells it out. */
export function changesBy(declared: RuleSet, current: RuleSet): readonly DefinitionChange[] {
  return ruleSetParts.flatMap((part) =>
    part in declared.kept ? none : compareItems(part, itemsOf(current, part), itemsOf(declared, part)),
  )
}

/** By name. An item that is only a name has the value undefined. */
type Items = ReadonlyMap<string, Value | undefined>

function itemsOf(set: RuleSet, part: RuleSetPart): Items {
  const named = (items: readonly object[]): Items =>
    new Map(items.map((item) => [(item as { readonly name: string }).name, item as Value]))
  const names = (items: readonly string[] = none): Items => new Map(items.map((name) => [name, undefined]))
  switch (part) {
    case 'rules':
      // Only `declarations` has the rules that this node cannot evaluate.
      return named([...set.declarations, ...describeRules(set)])
    case 'policies':
      return named(ruleSetOptionsOf(set).policies ?? none)
    case 'due':
      return new Map(Object.entries(ruleSetOptionsOf(set).due ?? {}))
    case 'lastWriteWins':
      return names(ruleSetOptionsOf(set).lastWriteWins?.map(lastWriteWinsText))
    case 'approvers':
    case 'disable':
      return names(ruleSetOptionsOf(set)[part])
  }
}

function compareItems(part: DefinitionChange['part'], old: Items, next: Items): readonly DefinitionChange[] {
  // The first policy that applies decides, so their order is part of their meaning.
  const orderIn = (items: Items): readonly string[] =>
    part === 'policies' ? [...items.keys()].filter((name) => old.has(name) && next.has(name)) : none
  const [oldOrder, nextOrder] = [orderIn(old), orderIn(next)]
  return [...new Set([...old.keys(), ...next.keys()])].flatMap((name) => {
    const [before, after] = [old.get(name), next.get(name)]
    const change = !old.has(name) ? 'added' : next.has(name) ? 'changed' : 'removed'
    const isSame = digestOf(before ?? null) === digestOf(after ?? null)
    if (change === 'changed' && isSame && oldOrder.indexOf(name) === nextOrder.indexOf(name)) return none
    return { part, name, change, ...(before !== undefined && { before }), ...(after !== undefined && { after }) }
  })
}
