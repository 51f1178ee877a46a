/** Operations on the rules and the schemas of a space. */
import { declareSchemas, noSchemas, parseDeclarations } from '../declared-schemas.ts'
import { previewFields, type DefinitionPreview } from '../detect/rule-preview.ts'
import {
  ruleSetFields,
  ruleSetParts,
  declareRules,
  lastWriteWinsChangeFields,
  type RuleSetOptions,
} from '../rule-set.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { lastWriteWinsList } from '../rules/last-write-wins.ts'
import { ruleKinds } from '../rules/all-rules.ts'
import { checkName } from '../../handles/write-settings.ts'
import { agentOf, hasPermission, requirePermission, type Caller } from '../../service/auth/authorize.ts'
import { operation } from '../../service/operation.ts'
import { authorship, storeCodes } from '../../service/common-parameters.ts'
import { limits } from '../../base/limits.ts'
import { anyFields, invalid, listOf, mapOf, object, string, boolean, integer } from '../../base/schema.ts'
import { spaceFields, type SpaceStatus } from '../../node/api/space-handle.ts'
import type { Service } from '../../service/service.ts'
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

const superseded = { ...listOf(string), description: 'The prefixes for which a newer schema stays in force.' }

export const ruleOperations = [
  operation({
    name: 'declare',
    http: 'PUT /v1/spaces/{space}',
    body: [...ruleSetParts, 'schemas', 'version', 'dryRun'],
    summary:
      'Creates a space, changes its definition, or both. What is left out stays as it is, and `[]` removes a list. The first write to a space also creates it.',
    permission: 'any',
    repeat: 'idempotent',
    parameters: {
      ...object({
        space: string,
        'rules?': listOf(rule),
        'version?': {
          ...integer,
          minimum: 1,
          description: 'The version of the definition, 1 by default. The highest version in the fleet is in force.',
        },
        ...ruleSetFields,
        'schemas?': schemasByPrefix,
        'dryRun?': { ...boolean, description: 'Only preview the change, whatever its version. The space must exist.' },
        'agent?': authorship['agent?'],
      }),
      dependentSchemas: { version: { anyOf: [...ruleSetParts, 'schemas'].map((part) => ({ required: [part] })) } },
    },
    response: object({
      created: boolean,
      ...ruledSpace,
      superseded,
      changes: previewFields.changes,
      impact: {
        ...previewFields.impact,
        description:
          'What each rule does to the existing entries. Empty for a new space, and if the rules were in force already.',
      },
      'ended?': previewFields.ended,
      'decided?': previewFields.decided,
    }),
    statuses: { 201: 'The space was created.' },
    codes: ['invalid_argument', 'not_found', 'too_large', 'rules_superseded', ...storeCodes],
    async run(service, caller, { space: name, ...request }) {
      return { ...(await declareSpace(service, caller, name, request)), ...describeSpace(service, name) }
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
    response: object({ superseded, generation: spaceFields.generation }),
    codes: ['invalid_argument', 'too_large', ...storeCodes],
    async run(service, caller, { space: name, ...request }) {
      const outcome = await declareSpace(service, caller, name, request)
      return { superseded: outcome.superseded, generation: service.node.replica.generationOf(name) }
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
  return { ...service.requireSpace(name).status(), rules: service.node.conflicts.rules(name) }
}

interface DeclarationRequest extends RuleSetOptions {
  readonly rules?: unknown
  readonly schemas?: Fields
  readonly version?: number
  readonly dryRun?: boolean
  readonly agent?: string
}

interface DeclarationOutcome
  extends Pick<DefinitionPreview, 'changes' | 'impact'>, Partial<Pick<DefinitionPreview, 'ended' | 'decided'>> {
  readonly created: boolean
  readonly superseded: readonly string[]
}

/** Creates a space, changes its definition, or both. An invalid definition is rejected before anything changes. */
async function declareSpace(
  service: Service,
  caller: Caller,
  name: string,
  { rules: list, schemas, version, dryRun = false, agent, ...options }: DeclarationRequest,
): Promise<DeclarationOutcome> {
  const { node } = service
  const hasRuleSet = list !== undefined || Object.keys(options).length > 0
  const hasDefinition = hasRuleSet || schemas !== undefined
  if (version !== undefined && !hasDefinition) throw invalid('version', 'requires rules, schemas or another part')
  const declared = hasRuleSet ? declareRules(list, version, options) : undefined
  const active = node.conflicts.activeRules(name)
  const rules = declared !== undefined && (dryRun || active?.isNew(declared) !== false) ? declared : undefined
  const compared = (active?.schemas ?? noSchemas).compare(parseDeclarations(schemas ?? {}, version))
  const unchanged = { created: false, superseded: compared.superseded, changes: [], impact: [] }
  // A declaration that changes nothing needs no `admin` permission and reads no entry, so that all applications of a
  // space can share one definition.
  const hasEffect = rules !== undefined || compared.changes.length > 0
  if (active !== undefined && hasDefinition && !hasEffect && !dryRun) return unchanged
  // The space and this definition may exist, and not have arrived yet.
  if (hasRuleSet || !hasDefinition || !hasPermission(caller, 'admin', name)) node.firstCatchUp.check(name)
  requirePermission(caller, 'admin', name)
  if (hasEffect && !dryRun) node.firstCatchUp.checkWritable(name)
  const by = agentOf(caller, agent)
  if (by !== undefined) checkName(by, 'agent name', limits.agentBytes)
  // Compiling can take a large part of a second, so it comes after the permission check.
  const plan = node.conflicts.plan(name, { rules, jsonSchemas: schemas && declareSchemas(schemas, version) })
  if (dryRun) {
    service.requireSpace(name)
    return { ...unchanged, ...(await node.conflicts.previewPlan(name, plan)) }
  }
  const define = async (): Promise<void> => {
    node.conflicts.define(service.queriedSpace(name, { local: true }), plan, by)
    await node.whenStored(node.batchToAwait('disk'))
  }
  // The declaration waits neither for the count nor for a new space to be stored, or the writes that follow it on a
  // stream would escape the rules.
  const [preview, created] = await Promise.all([
    rules && active && node.conflicts.previewPlan(name, plan),
    service.createSpace(name),
    hasEffect && define(),
  ])
  return { ...unchanged, created, changes: plan.changes, impact: preview?.impact ?? [] }
}
