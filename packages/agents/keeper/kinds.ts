/** Builds the reconcilers that the settings configure, one for each kind of child resource. */
import { join, resolve } from 'node:path'
import { spanMs } from '../agent.ts'
import { errorsPrefix } from '../grants.ts'
import { isInfrastructureKind, infrastructureKind, runtimeKind } from '../parts.ts'
import { paidStates } from '../conditions.ts'
import { hasEnded, subscriptionOwnerLookup } from '../payment.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type { Fields } from '../../../src/base/value.ts'
import type { ClientSpace } from '../../client/space.ts'
import type { DriftClass } from '../../../src/tasks/drift/difference.ts'
import { fieldsIn, knownIn, seenPrefix, wantIn, wantPrefix } from '../../../src/tasks/drift/known.ts'
import { defaultEscalatedClasses } from '../../../src/tasks/drift/repair.ts'
import { PartialListError } from '../../world/effect.ts'
import type { ReconcilerOptions } from '../../world/reconciler.ts'
import type { System } from '../../world/system.ts'
import { beats } from '../../world/systems/beats.ts'
import { discord } from '../../world/systems/discord.ts'
import { docker, dockerLeftovers } from '../../world/systems/docker.ts'
import { keyPool } from '../../world/systems/keys.ts'
import { openTofu } from '../../world/systems/opentofu.ts'
import { processes } from '../../world/systems/processes.ts'
import { rest } from '../../world/systems/rest.ts'
import { findSandbox } from '../../world/systems/sandbox.ts'
import { Stripe, subscriptionPath, type StripeOptions, type Subscription } from '../../world/systems/stripe.ts'
import { telegram } from '../../world/systems/telegram.ts'
import { whatsapp } from '../../world/systems/whatsapp.ts'
import type { SpaceEntries } from './entries.ts'
import { readAgentSnapshot } from './agent-now.ts'
import { OpenTofuStateStore } from './outside.ts'
import type { Secrets } from './secrets.ts'
import { hasKeys, runtimeNames, type AgentsSettings, type Credential } from './settings.ts'

interface KindOptions {
  readonly settings: AgentsSettings
  readonly systems: Readonly<Record<string, System>>
  readonly host: string
  readonly folder: string
  readonly node: string
  readonly sockets: string | undefined
  readonly secrets: Secrets
  readonly space: ClientSpace
  readonly entries: SpaceEntries
  readonly signal: AbortSignal
  readonly startedMs: number
}

interface ReconciledKinds {
  /** The adapter that runs agents' processes on this host. */
  readonly system: System
  /** The adapter that lists the volumes left behind when a process is gone. */
  readonly leftovers?: System
  readonly kinds: Readonly<Record<string, ReconcilerOptions>>
  /** Undefined if no OpenTofu modules are configured. */
  readonly outside?: OpenTofuStateStore | undefined
}

/** A difference younger than this is lag, since the provider's response may still be in flight. Untuned. */
const graceMs = 1_000
/**
 * Short, so that agents do not wait long when a key is rate-limited. Each observation costs one token per key. Untuned.
 */
const keysEveryMs = 60_000
/** Maximum number of errors counted per agent. The third error marks a key as rate-limited. */
const maxErrorsPerAgent = 2
/** Some clouds take half an hour for a machine or a database. */
const modulesTimeoutMs = 3_600_000
/** Where a container's socket directory is mounted. Mounting the socket itself would break when the node restarts. */
const containerSocketDir = '/run/skein'
export const containerNodeAddress: string = `unix:${containerSocketDir}/node.sock`
const repairable: readonly DriftClass[] = ['missing', 'different', 'extra', 'stuck', 'unlinked']

export async function buildReconcilers(options: KindOptions): Promise<ReconciledKinds> {
  const { settings, host, space, entries } = options
  const { ask = [], owner, limits: { perMinute, perSweep } = {} } = settings
  const escalated = ask.filter((entry): entry is DriftClass => entry !== 'delete')
  const shared = {
    isOfSystem: true,
    repair: repairable.filter((driftClass) => !escalated.includes(driftClass)),
    ask: [...defaultEscalatedClasses, ...escalated],
    graceMs,
    ...(owner !== undefined && { owner }),
    ...(perSweep !== undefined && { mostAtOnce: perSweep }),
    ...(perMinute !== undefined && { rate: { limit: perMinute, perMs: 60_000 } }),
  }
  const { runtime: system = await runtimeOf(options), ...others } = options.systems
  const stuckAfter = (id: string): string | undefined => {
    const { agent, plan } = readAgentSnapshot(entries, id) ?? {}
    return agent?.runtime?.restart?.stuckAfter ?? plan?.runtime?.restart?.stuckAfter
  }
  // Heartbeats are checked only if `stuckAfter` is set, because an agent that publishes no presence would always look
  // unresponsive.
  const watched = beats(system, { space, agent: (id) => (stuckAfter(id) === undefined ? undefined : id) })
  const stuckMs = (id: string): number | undefined => {
    const span = stuckAfter(id)
    return span === undefined ? undefined : spanMs(span)
  }
  const kinds: Record<string, ReconcilerOptions> = {
    [runtimeKind(host)]: {
      ...shared,
      systems: { [runtimeName(settings)]: watched },
      graceMs: 0,
      stuckMs,
      hostStartedMs: options.startedMs,
    },
  }
  const { stripe } = settings.systems ?? {}
  if (stripe !== undefined) {
    const { key, url } = stripe
    const account = { key: await options.secrets.credential(key), ...(url !== undefined && { url }) }
    const authority = { exists: 'want', price: 'want', status: 'stripe' }
    kinds['access'] = { ...shared, systems: { stripe: paymentsOf(account, entries) }, authority }
  }
  const { models } = settings.systems ?? {}
  if (models !== undefined) {
    const authority = { exists: 'models', key: 'models', models: 'models' }
    kinds['key'] = { ...shared, systems: { models: poolsOf(models, options) }, authority, everyMs: keysEveryMs }
  }
  for (const kind of Object.keys(channels) as (keyof typeof channels)[]) {
    const config = settings.systems?.[kind]
    if (config !== undefined) kinds[kind] = { ...shared, systems: { [kind]: channelOf(kind, config, options) } }
  }
  const { opentofu } = settings.systems ?? {}
  const outside =
    opentofu && new OpenTofuStateStore(space, entries, await options.secrets.credential(opentofu.passphrase))
  if (outside !== undefined) options.secrets.output = outside.output
  const valuesOf = async (
    entries: Readonly<Record<string, string | Credential>> = {},
  ): Promise<Record<string, string>> => {
    const values = Object.entries(entries).map(async ([name, value]) => {
      return [name, typeof value === 'string' ? value : await options.secrets.credential(value)] as const
    })
    return Object.fromEntries(await Promise.all(values))
  }
  const env = await valuesOf(opentofu?.env)
  for (const [name, module] of Object.entries(opentofu?.modules ?? {})) {
    const kind = infrastructureKind(name)
    const wanted = (id: string): Fields | undefined => {
      const desired = entries.read(`${wantPrefix}${kind}/${id}`)
      return desired === undefined ? undefined : wantIn(desired)
    }
    const folder = join(options.folder, kind)
    const states = (outside as OpenTofuStateStore).statesOf(name)
    const system = openTofu({ module, folder, states, wanted, env })
    kinds[kind] = { ...shared, systems: { [name]: system }, timeoutMs: modulesTimeoutMs }
  }
  for (const [name, service] of Object.entries(settings.systems?.rest ?? {})) {
    const system = rest({ ...service, headers: await valuesOf(service.headers) })
    kinds[infrastructureKind(name)] = { ...shared, systems: { [name]: system } }
  }
  for (const [kind, adapter] of Object.entries(others)) {
    // An adapter that lists all machines of an account finds those that an OpenTofu module does not know.
    const module = isInfrastructureKind(kind) ? kinds[kind] : undefined
    kinds[kind] = { ...shared, ...module, systems: { ...module?.systems, [kind]: adapter } }
  }
  const hasVolumes = settings.systems?.docker !== undefined && options.systems['runtime'] === undefined
  return { system, kinds, outside, ...(hasVolumes && { leftovers: dockerLeftovers(dockerHost(settings)) }) }
}

/** To add a channel, add its adapter here, and its name in packages/agents/agent.ts. */
const channels = { telegram, discord, whatsapp }

/**
 * Builds a channel's adapter. It covers the bots of agents that have the channel or had it until now, and reads their
 * secrets on each use.
 */
function channelOf(
  kind: keyof typeof channels,
  settings: { readonly url?: string },
  { entries, secrets }: KindOptions,
): System {
  const bots: Record<string, () => Promise<string>> = {}
  const system = channels[kind]({ bots, ...settings })
  const [desiredPrefix, recordedPrefix] = [`${wantPrefix}${kind}/`, `${seenPrefix}${kind}/`]
  return {
    ...system,
    async *list(options) {
      for (const id of new Set([...entries.below(desiredPrefix), ...entries.below(recordedPrefix)])) {
        const secret =
          fieldsIn(entries.read(desiredPrefix + id))['secret'] ??
          knownIn(entries.read(recordedPrefix + id)).agreed['secret']
        if (typeof secret === 'string') bots[id] = () => secrets.read(secret)
      }
      try {
        yield* system.list(options)
      } catch (error) {
        if (!(error instanceof PartialListError)) throw error
        // A departing customer often deletes the bot first, which also removes its webhook.
        const isGone = ([id, reason]: readonly [string, string]): boolean =>
          entries.read(desiredPrefix + id) === undefined && /: 40[14] /.test(reason)
        const others = Object.entries(error.reasons).filter((entry) => !isGone(entry))
        if (others.length > 0) throw new PartialListError(Object.fromEntries(others))
      }
    },
  }
}

/**
 * Builds the read-only adapter for subscriptions. They belong to the customer, so they are observed and never changed.
 */
function paymentsOf(account: StripeOptions, entries: SpaceEntries): System {
  const stripe = new Stripe(account)
  const rankOf = ({ status }: Subscription): number => (paidStates.includes(status) ? 2 : hasEnded({ status }) ? 0 : 1)
  return {
    async *list({ signal, only }) {
      const ownerOf = subscriptionOwnerLookup(entries)
      const payer = only && readAgentSnapshot(entries, only.of)?.agent.billing?.customer
      const query = { status: 'all', ...(payer !== undefined && { customer: payer }) }
      // A customer may have several subscriptions. `skein customers` lists them all; here the best one counts.
      const payments = new Map<string, Subscription>()
      for await (const subscription of stripe.list<Subscription>(subscriptionPath, query, signal)) {
        const of = ownerOf(subscription)
        const best = payments.get(of ?? '')
        if (of !== undefined && (best === undefined || rankOf(subscription) > rankOf(best)))
          payments.set(of, subscription)
      }
      for (const [of, { id, customer, status, items }] of payments)
        yield { id, of, fields: { customer, status, price: items.data[0]?.price.id ?? null } }
    },
  }
}

function poolsOf(
  { pools, ...provider }: NonNullable<NonNullable<AgentsSettings['systems']>['models']>,
  { secrets, entries }: KindOptions,
): System {
  // Cap each agent's errors, so that one agent cannot disable a key for all others.
  const errorsOf = (name: string): number =>
    [...entries.below(errorsPrefix)]
      .map((agent) => Object.values(fieldsIn(entries.read(errorsPrefix + agent))).filter((key) => key === name).length)
      .reduce((sum, count) => sum + Math.min(count, maxErrorsPerAgent), 0)
  return {
    findAfterMs: 0,
    async *list(options) {
      for (const [pool, names] of Object.entries(pools)) {
        if (options.only !== undefined && options.only.of !== pool) continue
        const keys = await Promise.all(names.map(async (name) => [name, await secrets.read(name)] as const))
        yield* keyPool({ pool, keys: Object.fromEntries(keys), errorsOf, ...provider }).list(options)
      }
    },
  }
}

/** The name of the system that runs agents on this host. */
export function runtimeName({ systems = {} }: AgentsSettings): string {
  return runtimeNames.find((name) => systems[name] !== undefined) ?? 'processes'
}

/** Locates the Docker daemon as Docker's own tools do. */
function dockerHost({ systems = {} }: AgentsSettings): { readonly socket?: string; readonly url?: string } {
  const [, socket] = /^unix:\/\/(.+)$/.exec(process.env['DOCKER_HOST'] ?? '') ?? []
  return { ...(socket !== undefined && { socket }), ...systems.docker }
}

async function runtimeOf(options: KindOptions): Promise<System> {
  const { settings, folder, node: defaultNode, sockets, space, secrets, signal } = options
  const { systems = {}, node = defaultNode } = settings
  const address = sockets === undefined ? node : `unix:${sockets}/{agent}/node.sock`
  const env = { SKEIN_NODE: address, SKEIN_SPACE: space.name, SKEIN_AGENT: '{agent}' }
  const shared = { secret: secrets.read, env }
  if (systems.docker !== undefined) {
    const host = { ...dockerHost({ systems }), ...shared }
    if (sockets === undefined) return docker(host)
    const container = (id: string) => ({ HostConfig: { Binds: [`${sockets}/${id}:${containerSocketDir}:ro`] } })
    return docker({ ...host, env: { ...env, SKEIN_NODE: containerNodeAddress }, container })
  }
  const hidden = {
    scripts: resolve(folder),
    ...(settings.secrets !== undefined && { secrets: resolve(settings.secrets) }),
  }
  const sandbox = settings.sandbox === 'none' ? [] : await findSandbox(hidden, signal)
  if (sandbox === undefined && hasKeys(settings)) {
    const problem =
      'agents that are plain processes could read the keys of the keeper, because this host has no sandbox for them'
    throw new SkeinError(
      'invalid_argument',
      `${problem}. Run them in containers (\`systems: { docker: {} }\`), or accept it with the line \`sandbox: none\` in the section \`agents\``,
    )
  }
  const local = { folder, sandbox: sandbox ?? [], ...shared }
  for (const by of ['pm2', 'systemd', 'tmux'] as const) {
    if (systems[by] !== undefined) return processes({ by, ...systems[by], ...local })
  }
  return processes(local)
}
