/**
 * Schemas of agent and plan manifests. They validate files, HTTP requests and console input, and the reference is
 * generated from them.
 *
 *   want/agent/<id>  the manifest's fields, and those of `AgentRecord`
 *   want/plan/<id>   the manifest's fields
 *   hold/agent/<id>  { stop, pause }, each { by, reason?, at }
 */
import { SkeinError } from '../../src/base/errors.ts'
import { rights } from '../../src/service/rights.ts'
import {
  check,
  invalid,
  parseLenient,
  listOf,
  mapOf,
  number,
  object,
  oneOf,
  string,
  boolean,
  integer,
} from '../../src/base/schema.ts'
import type { Schema, ValueOf } from '../../src/base/schema.ts'

/**
 * An agent may write the tasks that bear its name, so the names of the controller's two escalation tasks are reserved.
 */
const id: Schema<string> = {
  ...string,
  pattern: '^(?!(delete-agent|lost-host)$)[a-z0-9][a-z0-9-]{0,62}$',
  examples: ['ada-7'],
}
const line: Schema<string> = { ...string, minLength: 1, maxLength: 1024 }
const span: Schema<string> = { ...string, pattern: '^[0-9]{1,6}[smhd]$', examples: ['30s', '10m', '3d'] }
const size: Schema<string> = { ...string, pattern: '^[0-9]{1,9}(kB|MB|GB|KiB|MiB|GiB)$', examples: ['512MiB', '2GiB'] }
const names: Schema<readonly string[]> = { ...listOf(line), maxItems: 100 }

function described<T>(schema: Schema<T>, description: string): Schema<T> {
  return { ...schema, description }
}

const secret = described(line, 'The name of a secret. Its value stays on the hosts that need it.')
const plain: Schema<string | number | boolean> = { type: ['string', 'integer', 'boolean'], maxLength: 8192 }
const variable: Schema<string | number | boolean | { readonly secret: string }> = {
  ...object({ secret }),
  ...plain,
  type: ['string', 'integer', 'boolean', 'object'],
}

const runtime = object(
  {
    'image?': described(line, 'The image of its container.'),
    'command?': described({ ...names, minItems: 1 }, 'The program and its arguments, as a list of words.'),
    'memory?': described(size, 'The most memory that it gets.'),
    'cpus?': described(number, 'The most processors that it gets, such as 0.5.'),
    'volume?': described(line, 'A directory that stays when the container is replaced.'),
    'env?': described(mapOf(variable), 'Variables of its environment: a text, a number, or `{ secret: NAME }`.'),
    'host?': described(line, 'The host on which it begins: by default the one with the fewest agents that can run it.'),
    'restart?': object({ 'stuckAfter?': described(span, 'An agent without progress is restarted after this time.') }),
  },
  'The container or process.',
)

const outside = described(
  mapOf(mapOf(plain)),
  'Things that modules of OpenTofu make for it, such as a machine, and things of other services: the variables of each.',
)

const models = object(
  {
    'use?': described(names, 'Models by preference.'),
    'pool?': described(id, 'The pool of model keys.'),
    'tokens?': described(
      object({
        amount: described(integer, 'Their number.'),
        every: oneOf(['day', 'month'], 'The time for which they last.'),
      }),
      'The most tokens that it may use. Its program spends them from the budget `tokens/ID`.',
    ),
  },
  'Models and their keys.',
)

const channel = object({
  'secret?': secret,
  'webhook?': described(line, 'The address to which the channel sends messages.'),
})
/** To add a channel, add a line here and an adapter in packages/world/systems. */
const channels = {
  'telegram?': described(channel, 'A bot of Telegram.'),
  'discord?': described(channel, 'An application of Discord.'),
  'whatsapp?': described(channel, 'A number of WhatsApp.'),
}

/** The child resource kinds of an agent's channels. */
export const channelNames: readonly string[] = Object.keys(channels).map((name) => name.replace(/\?$/, ''))

const tools = {
  'allow?': described(names, 'The tools that it may use. `mail.*` means all that begin with `mail.`'),
  'ask?': described(names, 'A person agrees before each use of these.'),
  'deny?': described(names, 'Tools that it never gets.'),
}

const permission = `(${rights.join('|')})`
/**
 * Customers may choose these names, so a placeholder must never stand for a whole space, or be a prefix of other
 * customers' names.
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
  'Rights in the node beside those over its own things: `RIGHTS:SPACE` or `RIGHTS:SPACE/PREFIX`. The rights are read, write, work, spend, resolve, run and admin.',
)

const agentManifest = object({
  'version?': described({ ...integer, minimum: 1, maximum: 1 }, 'The version of this schema.'),
  agent: described(id, 'Its id everywhere: container, payment, history.'),
  tenant: described(line, 'The customer to whom it belongs.'),
  plan: described(id, 'The plan that has all defaults.'),
  'state?': oneOf(['running', 'stopped'], 'Running by default.'),
  'billing?': object(
    {
      'customer?': described(line, 'The id of the customer at the payment provider.'),
      'subscription?': described(line, 'The subscription that has hired the agent. Skein writes it.'),
    },
    'Payment.',
  ),
  'seats?': described(
    { ...integer, minimum: 1 },
    'The number that the customer pays for. Its program reads it from the record.',
  ),
  'runtime?': runtime,
  'outside?': outside,
  'models?': models,
  'channels?': object(channels, 'The ways in which people reach it.'),
  'tools?': object(
    tools,
    'The tools that it may use. Its program reads this from the record, and Skein does not enforce it.',
  ),
  'rights?': extraPermissions,
  'onDelete?': object(
    {
      'keepVolume?': described(span, 'The volume is deleted after this time: 30 days by default.'),
    },
    'The steps of a deletion.',
  ),
})

const planManifest = object({
  'version?': described({ ...integer, minimum: 1, maximum: 1 }, 'The version of this schema.'),
  plan: described(id, 'Its name, as agents give it.'),
  'price?': described(line, 'The id of the price at the payment provider. A plan without a price costs nothing.'),
  'runtime?': runtime,
  'outside?': outside,
  'models?': models,
  'channels?': object(
    { 'most?': described({ ...integer, minimum: 0 }, 'The most channels that an agent may have.'), ...channels },
    'Defaults for the channels that an agent names.',
  ),
  'tools?': object(tools, 'Defaults. An agent cannot allow a tool that its plan denies.'),
  'rights?': extraPermissions,
  'hire?': object(
    {
      greet: described(line, 'The first task of a new agent. Its answer is sent to the customer.'),
      'buy?': described(line, 'The page where customers pay. Those who leave get it as the way back to their agent.'),
      'chat?': object(
        {
          address: described(
            { ...line, pattern: '^(https://|http://(localhost|127\\.0\\.0\\.1)(?=[:/]|$))[^\\s?#]*$' },
            'Its public address, which leads to the `webhook` of the keepers.',
          ),
          'name?': described(line, 'Your name, above the conversation.'),
          'color?': described({ ...string, pattern: '^#[0-9a-f]{6}$', examples: ['#0b7a5a'] }, 'Your colour.'),
        },
        'Customers talk to their agent in a browser. The greeting has the link.',
      ),
      'keepData?': described(span, 'The data is kept for this time after the customer has left: 30 days by default.'),
      'exclusive?': described(
        boolean,
        'While the network is cut, one side begins with a new customer. The fleet needs an arbiter. Without it, each side starts an agent.',
      ),
    },
    'Everybody who pays its price gets an agent.',
  ),
  'checks?': object(
    {
      takesTaskWithin: described(span, 'An agent that does nothing, and leaves a task alone for longer, is not ready.'),
    },
    'Signs that an agent which runs also works.',
  ),
  'unpaid?': object(
    {
      'stopAfter?': described(span, 'An agent whose payment has failed is stopped after this time: 3 days by default.'),
    },
    'The consequences of a missing payment.',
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
   * Set if the manifest was applied with `--now` or after a preview of its changes. The first start then needs no
   * approval.
   */
  readonly now?: true
  readonly deleting?: ValueOf<typeof deleting>
}

/** `at` is a wall-clock time. */
const hold = object({ by: string, 'reason?': string, at: integer })
export const holds = object({ 'stop?': hold, 'pause?': hold })
export type Holds = ValueOf<typeof holds>
export const holdNames = ['stop', 'pause'] as const

/** Parses `want/agent/<id>`. Invalid fields are dropped, since any member of the fleet may write there. */
export function agentIn(value: unknown): AgentRecord | undefined {
  return parseLenient(recordSchema, value)
}

/** Parses `want/plan/<id>`. */
export function planIn(value: unknown): AgentPlan | undefined {
  return parseLenient(planSchema, value)
}

/** Parses `hold/agent/<id>`. */
export function holdsIn(value: unknown): Holds {
  return parseLenient(holds, value) ?? {}
}

/** An agent with its plan's defaults applied. */
export type FullAgent = AgentRecord & Pick<AgentPlan, 'price' | 'unpaid' | 'hire' | 'checks'>

type Tree = { readonly [name: string]: unknown }

/**
 * Applies a plan's defaults to an agent. The agent's own fields win, maps are merged, and lists are replaced. `{agent}`
 * and `{tenant}` are substituted in the plan's strings. An agent cannot exceed its plan's limits, whatever its record
 * says.
 */
export function withPlan(agent: AgentRecord, plan: AgentPlan): FullAgent {
  const rights = crossesTenants(agent, plan) ? { rights: [] } : {}
  const runtime = allowsInjection(agent, plan) ? { runtime: withoutCommand(plan) } : {}
  const allowed = { ...plan, ...rights, ...runtime }
  const names = { agent: agent.agent, tenant: agent.tenant }
  const { plan: _, version: _version, channels: planned = {}, ...defaults } = fillPlaceholders(allowed, names)
  const { most: _most, ...channelDefaults } = planned
  const own = agent.channels ?? {}
  // A plan's channel is only a default for agents that name it, unless the plan gives it a secret, which makes it
  // complete.
  const inherited = Object.entries(channelDefaults).filter(
    ([name, config]) => name in own || config?.secret !== undefined,
  )
  const full = deepMerge({ ...defaults, channels: Object.fromEntries(inherited) }, { ...agent }) as unknown as FullAgent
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

/** Throws if the agent exceeds its plan, or if a required field is missing from both. */
export function checkWithPlan(agent: AgentManifest, plan: AgentPlan): void {
  if (allowsInjection(agent, plan)) {
    const reason = `is in the command of the plan ${plan.plan}, where a shell would read it`
    throw invalid('tenant', `${reason}: it may have letters, digits and ._@:+- there. Pass others in runtime.env`)
  }
  const { runtime: { image, command } = {}, channels: all = {} } = withPlan(agent, plan)
  if (image === undefined && command === undefined)
    throw invalid('runtime.image', `is missing, in the plan ${plan.plan} too`)
  for (const [name, config] of Object.entries<ValueOf<typeof channel> | undefined>({ ...all })) {
    if (config?.secret === undefined) throw invalid(`channels.${name}.secret`, 'is missing')
  }
  const maxChannels = plan.channels?.most ?? Infinity
  if (Object.keys(all).length > maxChannels)
    throw exceeds('channels', `the plan ${plan.plan} has at most ${maxChannels}`)
  const denied = agent.tools?.allow?.find((tool) => plan.tools?.deny?.includes(tool))
  if (denied !== undefined) throw exceeds('tools.allow', `the plan ${plan.plan} denies ${denied}`)
  if (exceedsTokenLimit(agent, plan)) throw exceeds('models.tokens', `the plan ${plan.plan} has fewer`)
  if (crossesTenants(agent, plan))
    throw invalid('tenant', `is in the rights of the plan ${plan.plan}, so it must not have a slash`)
}

/**
 * Reports whether the tenant's name would grant access to another tenant: `acme/eu` would get permissions on entries of
 * `acme`.
 */
function crossesTenants({ tenant }: AgentManifest, { rights: planned = [] }: AgentPlan): boolean {
  return tenant.includes('/') && planned.some((grant) => grant.includes('{tenant}'))
}

/**
 * Reports whether a shell or another interpreter would read the tenant's name as code. Any name is harmless as a
 * separate argument.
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

function deepMerge(low: Tree, high: Tree): Tree {
  const fields = Object.entries(high).map(([name, value]) => {
    const before = low[name]
    return [name, isTree(value) && isTree(before) ? deepMerge(before, value) : value]
  })
  return { ...low, ...(Object.fromEntries(fields) as Tree) }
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
