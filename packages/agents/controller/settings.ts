/**
 * The section `agents` of `skein.yaml`: how the controller reaches external systems, and the limits on what it may do.
 */
import { driftClasses } from '@skein/core/tasks'
import { check, integer, listOf, mapOf, object, oneOf, string, type Schema, type ValueOf } from '@skein/core/schema'

const positiveInteger: Schema<number> = { ...integer, minimum: 1 }
/**
 * A reference to a credential: the name of an environment variable or of a secret. The settings never hold the value,
 * so they are safe to share.
 */
const credential = object({ 'env?': string, 'secret?': string })
const words = listOf(string)
/** Plain strings or credentials, by name. */
const values = mapOf({ ...credential, type: ['string', 'object'] } as Schema<string | Credential>)
/** Settings that name the fields to read from a REST service's responses. */
const responseFields = { 'list?': string, 'next?': string, 'fields?': string, 'match?': string }
/** `url` overrides the provider's address, for tests. */
const channel = object({ 'url?': string })
/** A process manager. `call` is the command that invokes it, such as `[systemctl, --user]`. */
const processManager = object({ 'name?': string, 'call?': words })
const repair: Schema<string> = {
  ...string,
  pattern: '^(now|never|after [0-9]{1,6}[smhd])$',
  examples: ['now', 'after 1d'],
}

const variable = { ...object({ secret: string }), type: ['string', 'integer', 'boolean', 'object'] } as Schema<
  string | number | boolean | { readonly secret: string }
>
/** The fields of a manifest's `runtime` that determine what runs, as patterns. See allowed-runtimes.ts. */
const allowedRuntime = object({ 'image?': string, 'command?': words, 'volume?': string, 'env?': mapOf(variable) })
export type AllowedRuntime = ValueOf<typeof allowedRuntime>
const allow = { ...listOf(allowedRuntime), type: ['array', 'string'], pattern: '^any$', examples: ['any'] } as Schema<
  readonly AllowedRuntime[] | 'any'
>

/** docs/agents/reference.md says what each field means. */
const schema = object({
  'space?': string,
  'host?': string,
  'node?': string,
  'repair?': repair,
  'secrets?': string,
  'allow?': allow,
  'sandbox?': oneOf(['none']),
  'adapters?': object({
    'processes?': object({}),
    'docker?': object({ 'socket?': string, 'url?': string }),
    'pm2?': processManager,
    'systemd?': processManager,
    'tmux?': processManager,
    'stripe?': object({
      key: credential,
      'refundKey?': credential,
      'linkSecret?': credential,
      'webhook?': object({ port: integer, 'secret?': credential, 'host?': string }),
      'url?': string,
    }),
    'mail?': object({ resend: object({ key: credential, 'url?': string }), from: string }),
    'models?': object({ pools: mapOf(words), 'model?': string, 'models?': words, 'url?': string }),
    'opentofu?': object({
      modules: mapOf(string),
      passphrase: credential,
      'env?': values,
    }),
    'rest?': mapOf(object({ url: string, tag: string, 'headers?': values, ...responseFields })),
    'telegram?': channel,
  }),
  'customAdapters?': string,
  'limits?': object({ 'concurrency?': positiveInteger, 'perMinute?': positiveInteger, 'perSweep?': positiveInteger }),
  'escalate?': listOf(oneOf(['delete', ...driftClasses])),
  'owner?': string,
})

export type Credential = ValueOf<typeof credential>
export type AgentsSettings = ValueOf<typeof schema>

/** The supported runtimes. Each host uses exactly one of them to run its agents. */
export const runtimeNames = ['processes', 'docker', 'pm2', 'systemd', 'tmux'] as const

/** Validates the section, and throws if it is invalid. */
export function parseAgentsSettings(section: unknown): AgentsSettings {
  check(schema, section, 'agents')
  const settings = section as AgentsSettings
  const runtimes = runtimeNames.filter((name) => settings.adapters?.[name] !== undefined)
  if (runtimes.length > 1)
    throw new TypeError(`agents.adapters must name only one runtime, but has ${runtimes.join(' and ')}`)
  const { models } = settings.adapters ?? {}
  if (models !== undefined && (models.model === undefined) === (models.models === undefined))
    throw new TypeError('agents.adapters.models must have either `model` or `models`')
  return settings
}
