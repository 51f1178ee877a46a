/**
 * The section `agents` of `skein.yaml`: how the controller reaches external systems, and the limits on what it may do.
 */
import { driftClasses } from '../../../src/tasks/drift/difference.ts'
import { anything, check, listOf, mapOf, object, oneOf, string, integer } from '../../../src/base/schema.ts'
import type { Schema, ValueOf } from '../../../src/base/schema.ts'

const positiveInteger: Schema<number> = { ...integer, minimum: 1 }
/** Names a variable or a secret instead of holding its value, so that the settings are safe to share. */
const credential = object({ 'env?': string, 'secret?': string })
const words = listOf(string)
/** Plain strings or credentials, by name. */
const values = mapOf({ ...credential, type: ['string', 'object'] } as Schema<string | Credential>)
/** The names of fields in a service's responses. */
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

/** docs/reference/agent-files.md says what each field means. */
const schema = object({
  'space?': string,
  'host?': string,
  'node?': string,
  'repair?': repair,
  'secrets?': string,
  'sandbox?': oneOf(['none']),
  'systems?': object({
    'processes?': object({}),
    'docker?': object({ 'socket?': string, 'url?': string }),
    'pm2?': processManager,
    'systemd?': processManager,
    'tmux?': processManager,
    'stripe?': object({
      key: credential,
      'payBack?': credential,
      'webhook?': object({ port: integer, 'secret?': credential, 'host?': string }),
      'url?': string,
    }),
    'mail?': object({ resend: object({ key: credential, 'url?': string }), from: string }),
    'database?': anything,
    'models?': object({ pools: mapOf(words), 'model?': string, 'models?': words, 'url?': string }),
    'opentofu?': object({
      modules: mapOf(string),
      passphrase: credential,
      'env?': values,
    }),
    'rest?': mapOf(object({ url: string, tag: string, 'headers?': values, ...responseFields })),
    'telegram?': channel,
    'discord?': channel,
    'whatsapp?': channel,
  }),
  'customSystems?': string,
  'limits?': object({ 'atOnce?': positiveInteger, 'perMinute?': positiveInteger, 'perSweep?': positiveInteger }),
  'ask?': listOf(oneOf(['delete', 'subscription', ...driftClasses])),
  'owner?': string,
})

export type Credential = ValueOf<typeof credential>
export type AgentsSettings = ValueOf<typeof schema>

/** Exactly one of them runs the agents of a host. */
export const runtimeNames = ['processes', 'docker', 'pm2', 'systemd', 'tmux'] as const

/** Reports whether the controller has credentials that agents must not be able to read. */
export function hasKeys({ secrets, customSystems, systems = {} }: AgentsSettings): boolean {
  const isRuntime = (name: string): boolean => runtimeNames.some((runtime) => runtime === name)
  return secrets !== undefined || customSystems !== undefined || !Object.keys(systems).every(isRuntime)
}

/** Returns a warning for each removed option of version 0.2 that is set. The controller accepts and ignores them. */
export function formerOptions({ ask = [], systems }: AgentsSettings): readonly string[] {
  const options = {
    'agents.ask: subscription': ask.includes('subscription'),
    'agents.systems.database': systems?.database,
  }
  const notice = 'is gone, because Skein no longer changes payments. You can delete it'
  return Object.entries(options).flatMap(([option, isSet]) => (isSet ? [`${option} ${notice}`] : []))
}

/** Validates the section, and throws if it is invalid. */
export function settingsIn(section: unknown): AgentsSettings {
  check(schema, section, 'agents')
  const settings = section as AgentsSettings
  const runtimes = runtimeNames.filter((name) => settings.systems?.[name] !== undefined)
  if (runtimes.length > 1)
    throw new TypeError(`agents.systems has ${runtimes.join(' and ')}: only one can run the agents`)
  const { models } = settings.systems ?? {}
  if (models !== undefined && (models.model === undefined) === (models.models === undefined))
    throw new TypeError('agents.systems.models needs either `model` or `models`')
  return settings
}
