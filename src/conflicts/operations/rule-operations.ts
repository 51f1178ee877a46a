/** Operations on the rules and the schemas of a space. */
import { declareSchemas, parseDeclarations } from '../declared-schemas.ts'
import { ruleImpact, type RuleImpact } from '../detect/rule-preview.ts'
import { ruleSetFields, declareRules, lastWriteWinsChangeFields } from '../rule-set.ts'
import { lastWriteWinsList } from '../rules/last-write-wins.ts'
import { ruleKinds } from '../rules/all-rules.ts'
import { checkName } from '../../handles/write-settings.ts'
import { agentOf, hasPermission, requirePermission, type Caller } from '../../service/auth/authorize.ts'
import { operation } from '../../service/operation.ts'
import { authorship, storeCodes } from '../../service/common-parameters.ts'
import { limits } from '../../base/limits.ts'
import { anyFields, listOf, mapOf, object, string, boolean, integer } from '../../base/schema.ts'
import { spaceFields, type SpaceStatus } from '../../node/api/space-handle.ts'
import type { Service } from '../../service/service.ts'
import { ConflictService, type RulesInput } from './conflict-service.ts'
import type { SpaceRules } from '../driver/conflicts-api.ts'

const rule = {
  type: 'object',
  description: `A rule and its settings. The kinds are ${ruleKinds.map(({ name }) => name).join(', ')}; see docs/reference/conflicts.md.`,
  properties: { rule: string },
  required: ['rule'],
  additionalProperties: true,
}

const ruledSpace = {
  ...spaceFields,
  rules: object({
    ...ruleSetFields,
    version: { ...integer, description: '0 if the space declares no rules.' },
    rules: listOf(rule),
    'addedLastWriteWins?': { ...lastWriteWinsList, description: 'What was added apart from the rules.' },
    notEvaluated: { ...listOf(string), description: 'Rules of a newer version that this node cannot evaluate.' },
  }),
}

const schemasByPrefix = {
  ...mapOf(
    anyFields,
    'For each key prefix, a JSON Schema for each of the types `record`, `register`, `set`, `log` and `list` that has one.',
  ),
  examples: [{ 'card/': { record: { properties: { title: { type: 'string' } }, additionalProperties: false } } }],
}

/** The arguments that are declared together with the rules. */
const withRules = ['version', ...Object.keys(ruleSetFields).map((field) => field.replace('?', '')), 'dryRun']

export const ruleOperations = [
  operation({
    name: 'declare',
    http: 'PUT /v1/spaces/{space}',
    body: ['rules', ...withRules],
    summary: 'Creates a space, declares its rules, or both. The first write to a space also creates it.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: {
      ...object({
        space: string,
        'rules?': listOf(rule),
        'version?': {
          ...integer,
          minimum: 1,
          description: 'The version of the rules, 1 by default. The highest version in the fleet is in force.',
        },
        ...ruleSetFields,
        'dryRun?': { ...boolean, description: 'Only report the `impact`. The space must exist; `version` is ignored.' },
        'agent?': authorship['agent?'],
      }),
      dependentRequired: Object.fromEntries(withRules.map((name) => [name, ['rules']])),
    },
    response: object({
      created: boolean,
      ...ruledSpace,
      impact: {
        ...listOf(ruleImpact),
        description:
          'What each rule does to the existing entries. Empty for a new space, and if the rules were in force already.',
      },
    }),
    statuses: { 201: 'The space was created.' },
    codes: ['invalid_argument', 'not_found', 'too_large', 'rules_superseded', ...storeCodes],
    async run(service, caller, { space: name, agent, ...rules }) {
      return { ...(await declareSpace(service, caller, name, rules, agent)), ...describeSpace(service, name) }
    },
  }),
  operation({
    name: 'space',
    http: 'GET /v1/spaces/{space}',
    summary: 'Returns the counts, the Merkle root and the rules of a space.',
    permission: 'any',
    repeat: 'read',
    parameters: object({ space: string }),
    response: object(ruledSpace),
    codes: ['invalid_argument', 'not_found'],
    run: (service, _caller, { space: name }) => describeSpace(service, name),
  }),
  operation({
    name: 'lastWriteWins',
    http: 'POST /v1/spaces/{space}/last-write-wins',
    body: ['add', 'remove'],
    summary:
      'Adds or removes fields, keys and key prefixes in which the last write wins. The rules and their version stay as they are.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: object({ space: string, ...lastWriteWinsChangeFields, 'agent?': authorship['agent?'] }),
    response: object({ lastWriteWins: { ...lastWriteWinsList, description: 'All items in force.' } }),
    codes: ['invalid_argument', 'too_large', ...storeCodes],
    async run({ node }, caller, { space: name, agent, ...change }) {
      // The items may be in force, and not have arrived yet.
      node.firstCatchUp.check(name)
      // As with rules, every application of a space may repeat what is in force.
      if (node.conflicts.changesLastWriteWins(name, change)) requirePermission(caller, 'admin', name)
      const by = agentOf(caller, agent)
      return {
        lastWriteWins: await node.conflicts.lastWriteWins(name, { ...change, ...(by !== undefined && { agent: by }) }),
      }
    },
  }),
  operation({
    name: 'declareSchemas',
    http: 'PUT /v1/spaces/{space}/schemas',
    body: ['schemas', 'version'],
    summary: 'Declares the schemas of some key prefixes, for all writers on all nodes. Other prefixes keep theirs.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: object({
      space: string,
      schemas: schemasByPrefix,
      'version?': {
        ...integer,
        minimum: 1,
        description: '1 by default. Increase it to go back to a schema that was replaced.',
      },
      'agent?': authorship['agent?'],
    }),
    response: object({
      superseded: { ...listOf(string), description: 'The prefixes for which a newer schema stays in force.' },
    }),
    codes: ['invalid_argument', 'too_large', ...storeCodes],
    // Nothing is awaited before the declaration, or the writes that follow it on a stream would escape the schemas.
    async run({ node }, caller, { space: name, schemas: byPrefix, version, agent }) {
      const declared = parseDeclarations(byPrefix, version)
      const existing = node.replica.find(name)
      const plan = existing && node.conflicts.schemas(existing).compare(declared)
      // A declaration that changes nothing needs no `admin` permission, so that all applications of a space can share
      // one definition.
      if (plan?.changes.length === 0) return { superseded: plan.superseded }
      // These schemas may be in force, and not have arrived yet.
      if (!hasPermission(caller, 'admin', name)) node.firstCatchUp.check(name)
      requirePermission(caller, 'admin', name)
      node.firstCatchUp.checkWritable(name)
      const by = agentOf(caller, agent)
      if (by !== undefined) checkName(by, 'agent name', limits.agentBytes)
      // Compiling can take a large part of a second, so it comes after the permission check.
      const schemas = declareSchemas(byPrefix, version)
      node.space(name)
      const space = node.replica.open(name)
      const { superseded } = node.conflicts.declareSchemas(space, schemas, by)
      await node.whenStored(node.batchToAwait('disk'))
      return { superseded }
    },
  }),
  operation({
    name: 'schemas',
    http: 'GET /v1/spaces/{space}/schemas',
    summary: 'Returns the schemas of a space.',
    permission: 'any',
    repeat: 'read',
    parameters: object({ space: string }),
    response: object({ schemas: schemasByPrefix, versions: mapOf(integer, 'The version of each prefix.') }),
    codes: ['invalid_argument', 'not_found'],
    run(service, _caller, { space }) {
      const { all } = service.node.conflicts.schemas(service.queriedSpace(space, {}))
      return {
        schemas: Object.fromEntries(all.map(({ prefix, types }) => [prefix, types])),
        versions: Object.fromEntries(all.map(({ prefix, version }) => [prefix, version])),
      }
    },
  }),
]

function describeSpace(service: Service, name: string): SpaceStatus & { readonly rules: SpaceRules } {
  return { ...service.requireSpace(name).status(), rules: new ConflictService(service).rules(name) }
}

/**
 * Creates a space, declares its rules, or both. Invalid rules are rejected before anything is created. A dry run
 * changes nothing, and accepts any version.
 */
async function declareSpace(
  service: Service,
  caller: Caller,
  name: string,
  { rules: declared, version, dryRun = false, ...options }: Partial<RulesInput> & { readonly dryRun?: boolean },
  agent: string | undefined,
): Promise<{ readonly created: boolean; readonly impact: readonly RuleImpact[] }> {
  const conflicts = new ConflictService(service)
  const rules = declared === undefined ? undefined : declareRules(declared, version, options)
  if (rules !== undefined && !dryRun) {
    conflicts.checkVersion(name, rules)
    // Redeclaring the rules in force needs no `admin` permission and reads no entry, so that all applications of a
    // space can share one definition.
    if (conflicts.isInForce(name, rules)) return { created: false, impact: [] }
  }
  // The space and these rules may exist, and not have arrived yet.
  service.node.firstCatchUp.check(name)
  requirePermission(caller, 'admin', name)
  const by = agentOf(caller, agent)
  if (by !== undefined) checkName(by, 'agent name', limits.agentBytes)
  // The declaration waits neither for the count nor for a new space to be stored, or the writes that follow it on a
  // stream would escape the rules.
  const [impact = [], created] = await Promise.all([
    rules && conflicts.preview(name, rules),
    !dryRun && service.createSpace(name),
    !dryRun && rules && conflicts.declare(name, rules, by),
  ])
  return { created, impact }
}
