/**
 * Schemas of agent and plan manifests. They validate files, HTTP requests and console input, and the reference is
 * generated from them.
 *
 *   want/agent/<id>  the manifest's fields, and those of `AgentRecord`
 *   want/plan/<id>   the manifest's fields
 *   hold/agent/<id>  { stop, pause }, each { by, reason?, at }
 */
import { SkeinError } from '@skein/core/base'
import { allPermissions } from '@skein/core/permissions'
import {
  boolean,
  check,
  integer,
  invalid,
  listOf,
  mapOf,
  number,
  object,
  oneOf,
  parseLenient,
  string,
  type Schema,
  type ValueOf,
} from '@skein/core/schema'

/**
 * The id of an agent, a plan or a key pool. The pattern excludes `delete-agent` and `lost-host`, which are the names of
 * the controller's two escalation tasks. An agent may write the tasks that bear its name, so an agent with either id
 * could tamper with those escalations.
 */
const idPattern = /^(?!(delete-agent|lost-host)$)[a-z0-9][a-z0-9-]{0,62}$/
const id: Schema<string> = { ...string, pattern: idPattern.source, examples: ['ada-7'] }
const line: Schema<string> = { ...string, minLength: 1, maxLength: 1024 }
const span: Schema<string> = { ...string, pattern: '^[0-9]{1,6}[smhd]$', examples: ['30s', '10m', '3d'] }
const size: Schema<string> = { ...string, pattern: '^[0-9]{1,9}(kB|MB|GB|KiB|MiB|GiB)$', examples: ['512MiB', '2GiB'] }
const names: Schema<readonly string[]> = { ...listOf(line), maxItems: 100 }

function described<T>(schema: Schema<T>, description: string): Schema<T> {
  return { ...schema, description }
}

const secret = described(line, 'The name of a secret. Its value is stored only on the hosts that need it.')
const plain: Schema<string | number | boolean> = { type: ['string', 'integer', 'boolean'], maxLength: 8192 }
const variable: Schema<string | number | boolean | { readonly secret: string }> = {
  ...object({ secret }),
  ...plain,
  type: ['string', 'integer', 'boolean', 'object'],
}

const runtime = object(
  {
    'image?': described(line, 'The container image.'),
    'command?': described({ ...names, minItems: 1 }, 'The command and its arguments, as a list.'),
    'memory?': described(size, 'The memory limit. Only Docker and systemd enforce it.'),
    'cpus?': described(number, 'The CPU limit, such as 0.5. Only Docker and systemd enforce it.'),
    'volume?': described(line, 'A directory that persists when the container is replaced.'),
    'env?': described(mapOf(variable), 'Environment variables. Each is a string, a number, or `{ secret: NAME }`.'),
    'host?': described(line, 'The initial host. The default is the capable host with the fewest agents.'),
    'restart?': object({
      'stuckAfter?': described(
        span,
        'An agent that makes no progress for this long is restarted, even in the middle of a task. While idle, it must publish presence.',
      ),
    }),
  },
  'The container or process.',
)

const outside = described(
  mapOf(mapOf(plain)),
  'Infrastructure for the agent, such as a machine: the variables for each OpenTofu module or REST service.',
)

const models = object(
  {
    'use?': described(names, 'Models, in order of preference.'),
    'pool?': described(id, 'The pool of model keys.'),
    'tokens?': described(
      object({
        amount: described(integer, 'The number of tokens per period.'),
        every: oneOf(['day', 'month'], 'The period after which the allowance is refilled.'),
      }),
      'The token allowance. The agent spends it from the budget `tokens/ID`.',
    ),
  },
  'Models and their keys.',
)

const channel = object({
  'secret?': secret,
  'webhook?': described(line, 'The URL to which the channel delivers messages.'),
})
/**
 * The messaging channels that a manifest may name. A channel's name is also the kind of its resource. The set is
 * therefore fixed: with arbitrary names, a manifest could write the desired state of any kind of resource.
 */
const channels = {
  'telegram?': described(channel, 'A Telegram bot.'),
  'discord?': described(channel, 'A Discord application. Requires a custom adapter.'),
  'whatsapp?': described(channel, 'A WhatsApp number. Requires a custom adapter.'),
}

/** The child resource kinds of an agent's channels. */
export const channelNames: readonly string[] = Object.keys(channels).map((name) => name.replace(/\?$/, ''))
/** The channels whose adapters are built in. */
export const builtInChannels: readonly string[] = ['telegram']

const tools = {
  'allow?': described(names, 'The tools that the agent may use. `mail.*` matches all names that start with `mail.`'),
  'ask?': described(names, 'Tools that require human approval for each use.'),
  'deny?': described(names, 'Tools that the agent must never use.'),
}

const permission = `(${allPermissions.join('|')})`
/**
 * Matches the placeholder `{agent}` or `{tenant}` in a permission. Customers may choose their agent and tenant names,
 * so the pattern below restricts where a placeholder may appear. It cannot be the whole name of a space. It also cannot
 * be at the end of a key prefix, because the prefix for the tenant `acme` would then also match the keys of `acme2`.
 */
const placeholder = '\\{(agent|tenant)\\}'
const extraPermissions = described(
  {
    ...names,
    items: {
      ...line,
      pattern: `^${permission}(,${permission})*:[^/{}]+(${placeholder})?(/([^/{}]*|${placeholder}(?=/)))*$`,
      examples: ['read:docs', 'read,write:shop/{tenant}/'],
    },
  },
  `Permissions beyond those on its own entries: \`PERMISSIONS:SPACE\` or \`PERMISSIONS:SPACE/PREFIX\`. The permissions are ${allPermissions.join(', ')}.`,
)

const agentManifest = object({
  'version?': described({ ...integer, minimum: 1, maximum: 1 }, 'The version of this schema.'),
  agent: described(id, 'The id of the agent, also used for its container, payment and history.'),
  tenant: described(line, 'The customer that owns the agent.'),
  plan: described(id, 'The plan that supplies the defaults.'),
  'state?': oneOf(['running', 'stopped'], 'The desired state. The default is running.'),
  'billing?': object(
    {
      'customer?': described(line, 'The id of the customer at the payment provider.'),
      'subscription?': described(line, 'The subscription for which the agent was provisioned. Set by Skein.'),
    },
    'Payment.',
  ),
  'seats?': described(
    { ...integer, minimum: 1 },
    'The number of seats that the customer pays for. The agent reads it from its record.',
  ),
  'runtime?': runtime,
  'outside?': outside,
  'models?': models,
  'channels?': object(channels, 'The messaging channels through which users reach the agent.'),
  'tools?': object(tools, 'The tool policy. The agent reads it from its record; Skein does not enforce it.'),
  'rights?': extraPermissions,
  'onDelete?': object(
    {
      'keepVolume?': described(span, 'How long the volume is retained. The default is 30 days.'),
    },
    'What happens when the agent is deleted.',
  ),
})

const planManifest = object({
  'version?': described({ ...integer, minimum: 1, maximum: 1 }, 'The version of this schema.'),
  plan: described(id, 'The name by which agents refer to the plan.'),
  'price?': described(line, 'The id of the price at the payment provider. A plan without a price is free.'),
  'runtime?': runtime,
  'outside?': outside,
  'models?': models,
  'channels?': object(
    { 'most?': described({ ...integer, minimum: 0 }, 'The maximum number of channels per agent.'), ...channels },
    'Defaults for the channels that an agent names.',
  ),
  'tools?': object(tools, 'Defaults. An agent cannot allow a tool that its plan denies.'),
  'rights?': extraPermissions,
  'hire?': object(
    {
      greet: described(
        line,
        'The first task of a new agent. Its result is sent to the customer as the welcome message.',
      ),
      'buy?': described(line, 'The URL of the checkout page. Customers who cancel are sent it to resubscribe.'),
      'keepData?': described(span, 'How long data is retained after the customer cancels. The default is 30 days.'),
      'exclusive?': described(
        boolean,
        'During a partition, only one side provisions a new customer. Requires an arbiter. By default, each side starts an agent.',
      ),
    },
    "Provisions an agent for every subscription to the plan's price.",
  ),
  'checks?': object(
    {
      takesTaskWithin: described(span, 'An idle agent that does not pick up a task within this time is not ready.'),
    },
    'Readiness checks for a running agent.',
  ),
  'unpaid?': object(
    {
      'stopAfter?': described(
        span,
        'The grace period after a failed payment, before the agent is stopped. The default is 3 days.',
      ),
    },
    'What happens when a payment fails.',
  ),
})

export type AgentManifest = ValueOf<typeof agentManifest>
export const agentSchema: Schema<AgentManifest> = agentManifest
export type AgentPlan = ValueOf<typeof planManifest>
export const planSchema: Schema<AgentPlan> = planManifest

/**
 * Validates a manifest and returns its kind: a plan if it names a plan but no agent, otherwise an agent. Throws if it
 * does not match the schema.
 */
export function validateManifest(file: unknown): 'agent' | 'plan' {
  const kind = isTree(file) && 'plan' in file && !('agent' in file) ? 'plan' : 'agent'
  check(kind === 'plan' ? planSchema : agentSchema, file)
  return kind
}

export function isAgentId(text: string): boolean {
  return idPattern.test(text)
}

/** `isAgreed` is set once an operator has approved a deletion that the controller escalated. */
const deleting = object({ at: integer, by: string, 'isAgreed?': boolean })
const recordSchema: Schema<AgentRecord> = {
  ...agentSchema,
  properties: { ...(agentSchema['properties'] as object), host: string, from: string, now: boolean, deleting },
}

/** The stored record of an agent: its manifest, and the annotations that Skein adds. */
export type AgentRecord = AgentManifest & {
  /** The host on which the agent runs. It stays there until an operator moves it. */
  readonly host?: string
  /** The directory from which the manifest was applied, for `--prune`. */
  readonly from?: string
  /**
   * Set if the manifest was applied with `--now` or after a preview of its changes. The agent is then exempt from the
   * observe-only mode. The controller removes the field once repairs are enabled. If an operator has disabled them, it
   * does so as soon as the change is in effect.
   */
  readonly now?: true
  readonly deleting?: ValueOf<typeof deleting>
}

/** A hold is an operator's order to stop an agent or to pause its reconciliation. `at` is a wall-clock time. */
const hold = object({ by: string, 'reason?': string, at: integer })
export const holds = object({ 'stop?': hold, 'pause?': hold })
export type Holds = ValueOf<typeof holds>
export const holdNames = ['stop', 'pause'] as const

/** Parses `want/agent/<id>`. Invalid fields are dropped, since any member of the fleet may write there. */
export function parseAgent(value: unknown): AgentRecord | undefined {
  return parseLenient(recordSchema, value)
}

/** Parses `want/plan/<id>`. */
export function parsePlan(value: unknown): AgentPlan | undefined {
  return parseLenient(planSchema, value)
}

/** Parses `hold/agent/<id>`. */
export function parseHolds(value: unknown): Holds {
  return parseLenient(holds, value) ?? {}
}

/** An agent with its plan's defaults applied. */
export type ResolvedAgent = AgentRecord & Pick<AgentPlan, 'price' | 'unpaid' | 'hire' | 'checks'>

type Tree = { readonly [name: string]: unknown }

/**
 * Applies a plan's defaults to an agent. The agent's own fields win, maps are merged, and lists are replaced. `{agent}`
 * and `{tenant}` are substituted in the plan's strings. An agent cannot exceed its plan's limits, whatever its record
 * says.
 */
export function withPlan(agent: AgentRecord, plan: AgentPlan): ResolvedAgent {
  const rights = crossesTenants(agent, plan) ? { rights: [] } : {}
  const runtime = allowsInjection(agent, plan) ? { runtime: withoutCommand(plan) } : {}
  const allowed = { ...plan, ...rights, ...runtime }
  const names = { agent: agent.agent, tenant: agent.tenant }
  const { plan: _, version: _version, channels: planned = {}, ...defaults } = fillPlaceholders(allowed, names)
  const { most: _most, ...channelDefaults } = planned
  const own = agent.channels ?? {}
  // An agent inherits a channel from its plan in two cases. Either the agent's manifest names the channel too, or the
  // plan supplies the channel's secret, which leaves nothing for the manifest to configure.
  const inherited = Object.entries(channelDefaults).filter(
    ([name, config]) => name in own || config?.secret !== undefined,
  )
  const full = deepMerge(
    { ...defaults, channels: Object.fromEntries(inherited) },
    { ...agent },
  ) as unknown as ResolvedAgent
  const denied = [...(plan.tools?.deny ?? []), ...(agent.tools?.deny ?? [])]
  const tokens = plan.models?.tokens
  return {
    ...full,
    ...(full.tools !== undefined && {
      tools: { ...full.tools, allow: (full.tools.allow ?? []).filter((tool) => !denied.includes(tool)), deny: denied },
    }),
    ...(tokens !== undefined && exceedsTokenLimit(agent, plan) && { models: { ...full.models, tokens } }),
  }
}

/**
 * Throws if the agent's manifest exceeds the limits of its plan, or if neither the manifest nor the plan sets a
 * required field.
 */
export function checkWithPlan(agent: AgentManifest, plan: AgentPlan): void {
  if (allowsInjection(agent, plan)) {
    const reason = `is interpolated into a shell command of plan ${plan.plan}`
    throw invalid(
      'tenant',
      `${reason}, so it must contain only letters, digits and ._@:+-. Pass other names in runtime.env`,
    )
  }
  const { runtime: { image, command } = {}, channels: all = {} } = withPlan(agent, plan)
  if (image === undefined && command === undefined)
    throw invalid('runtime.image', `is required, in the agent or in plan ${plan.plan}`)
  for (const [name, config] of Object.entries<ValueOf<typeof channel> | undefined>({ ...all })) {
    if (config?.secret === undefined) throw invalid(`channels.${name}.secret`, 'is required')
  }
  const maxChannels = plan.channels?.most ?? Infinity
  if (Object.keys(all).length > maxChannels)
    throw exceeds('channels', `plan ${plan.plan} allows at most ${maxChannels}`)
  const denied = agent.tools?.allow?.find((tool) => plan.tools?.deny?.includes(tool))
  if (denied !== undefined) throw exceeds('tools.allow', `plan ${plan.plan} denies ${denied}`)
  if (exceedsTokenLimit(agent, plan)) throw exceeds('models.tokens', `plan ${plan.plan} allows fewer tokens`)
  if (crossesTenants(agent, plan))
    throw invalid('tenant', `is used in the rights of plan ${plan.plan}, so it must not contain a slash`)
}

/**
 * Reports whether substituting the tenant's name into the plan's `rights` could grant access to another tenant's
 * entries. This happens if the name contains a slash: the tenant `acme/eu` would get permissions on entries of the
 * tenant `acme`.
 */
function crossesTenants({ tenant }: AgentManifest, { rights: planned = [] }: AgentPlan): boolean {
  return tenant.includes('/') && planned.some((grant) => grant.includes('{tenant}'))
}

/**
 * Reports whether substituting the tenant's name into the plan's command could make a shell or another interpreter read
 * it as code. Any name is harmless if it is passed as a separate argument.
 */
function allowsInjection({ tenant }: AgentManifest, { runtime }: AgentPlan): boolean {
  const isCode = (word: string, at: number, all: readonly string[]): boolean =>
    /[^\w./:=@+,{}-]/.test(word) || /^-\w*[ce]$/.test(all[at - 1] ?? '')
  const words = runtime?.command?.filter(isCode) ?? []
  return !/^\w[\w.@:+-]*$/.test(tenant) && words.some((word) => word.includes('{tenant}'))
}

function withoutCommand({ runtime = {} }: AgentPlan): NonNullable<AgentPlan['runtime']> {
  const { command: _command, ...others } = runtime
  return others
}

function exceeds(argument: string, reason: string): SkeinError {
  return new SkeinError('invalid_argument', `${argument} exceeds the plan: ${reason}`, { argument })
}

const daysOf = { day: 1, month: 30 }

function exceedsTokenLimit({ models: own }: AgentManifest, { models: planned }: AgentPlan): boolean {
  const [requested, allowed] = [own?.tokens, planned?.tokens]
  return (
    requested !== undefined &&
    allowed !== undefined &&
    requested.amount / daysOf[requested.every] > allowed.amount / daysOf[allowed.every]
  )
}

function deepMerge(base: Tree, overrides: Tree): Tree {
  const fields = Object.entries(overrides).map(([name, value]) => {
    const before = base[name]
    return [name, isTree(value) && isTree(before) ? deepMerge(before, value) : value]
  })
  return { ...base, ...(Object.fromEntries(fields) as Tree) }
}

function isTree(value: unknown): value is Tree {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Replaces each `{name}` placeholder in the value's strings, recursively. */
export function fillPlaceholders<T>(value: T, names: Readonly<Record<string, string>>): T {
  const all = new Map(Object.entries(names))
  if (typeof value === 'string')
    return value.replaceAll(/\{(\w+)\}/g, (text, name: string) => all.get(name) ?? text) as T
  if (Array.isArray(value)) return value.map((item: unknown) => fillPlaceholders(item, names)) as T
  if (!isTree(value)) return value
  return Object.fromEntries(Object.entries(value).map(([name, child]) => [name, fillPlaceholders(child, names)])) as T
}

const spanUnits = { s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }

/** Converts a duration such as `10m` to milliseconds. */
export function spanMs(written: string): number {
  return Number(written.slice(0, -1)) * (spanUnits[written.at(-1) as keyof typeof spanUnits] ?? 0)
}
