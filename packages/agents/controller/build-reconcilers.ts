/** Builds the reconcilers that the settings configure, one for each kind of child resource. */
import { join, resolve } from 'node:path'
import { spanMs } from '../manifest.ts'
import { errorsPrefix } from '../agent-permissions.ts'
import { isInfrastructureKind, infrastructureKind, runtimeKind } from '../child-resources.ts'
import { paidStates } from '../conditions.ts'
import { hasEnded, subscriptionOwnerLookup } from '../customer-payments.ts'
import { asFields, SkeinError, type Fields } from '@skein/core/base'
import type { ClientSpace } from '@skein/client'
import {
  decodeDesiredState,
  decodeSweep,
  desiredStatePrefix,
  recordedStatePrefix,
  type DriftClass,
} from '@skein/core/tasks'
import { defaultEscalatedClasses } from '@skein/worker/internal'
import { PartialListError } from '@skein/worker/effect'
import { docker, dockerLeftovers } from '../adapters/docker.ts'
import { keyPool } from '../adapters/model-api-keys.ts'
import { processes } from '../adapters/processes.ts'
import { rest } from '../adapters/rest.ts'
import { telegram } from '../adapters/telegram.ts'
import { withHeartbeats } from '../adapters/heartbeats.ts'
import type { ReconcilerOptions, ResourceAdapter } from '@skein/worker'
import { decodeRecordedState, observationFailure } from '@skein/worker/drift'
import { findSandbox } from '../adapters/sandbox.ts'
import { openTofu } from '../adapters/opentofu.ts'
import { Stripe, subscriptionPath, type StripeOptions, type Subscription } from '../adapters/stripe.ts'
import { createRuntimeCheck, withRuntimeCheck, type RuntimeCheck } from './allowed-runtimes.ts'
import type { WatchedEntries } from './watched-entry-cache.ts'
import { readAgentSnapshot } from './agent-recorded-state.ts'
import { OpenTofuStateStore } from './opentofu-state.ts'
import type { Secrets } from './secrets.ts'
import { runtimeNames, type AgentsSettings, type Credential } from './settings.ts'

/** What the sandbox hides from plain processes, besides the controller's own directory and the secrets. */
export interface HiddenPaths {
  readonly directories: readonly string[]
  readonly files: readonly string[]
}

interface KindOptions {
  readonly settings: AgentsSettings
  readonly adapters: Readonly<Record<string, ResourceAdapter>>
  readonly host: string
  readonly folder: string
  readonly node: string
  readonly sockets: string | undefined
  readonly hidden?: HiddenPaths | undefined
  readonly secrets: Secrets
  readonly space: ClientSpace
  readonly entries: WatchedEntries
  readonly signal: AbortSignal
  readonly startedMs: number
}

interface ReconciledKinds {
  /** The adapter that runs agents' processes on this host. */
  readonly adapter: ResourceAdapter
  readonly checkRuntime: RuntimeCheck
  /** The adapter that lists the volumes left behind when a process is gone. */
  readonly leftovers?: ResourceAdapter
  readonly kinds: Readonly<Record<string, ReconcilerOptions>>
  /** Undefined if no OpenTofu modules are configured. */
  readonly infrastructure?: OpenTofuStateStore | undefined
}

/**
 * A difference younger than this is treated as lag and not repaired, since the provider's response may still be in
 * flight.
 */
const graceMs = 1_000
/**
 * The interval between observations of the key pools. It is short, so that agents do not wait long when a key is
 * rate-limited. Each observation costs one model token per key.
 */
const keysEveryMs = 60_000
/**
 * Maximum number of errors that one agent can contribute to the error count of a model API key. It takes three errors
 * to mark a key as rate-limited, so no single agent can disable a key.
 */
const maxErrorsPerAgent = 2
/**
 * Maximum duration of a repair by an OpenTofu module. Some clouds take half an hour to create a machine or a database.
 */
const modulesTimeoutMs = 3_600_000
/**
 * The path at which the directory with the node's socket is mounted in a container. The directory is mounted rather
 * than the socket file, because a mount of the file would stop working when the node restarts.
 */
const containerSocketDir = '/run/skein'
export const containerNodeAddress: string = `unix:${containerSocketDir}/node.sock`
/** The variable that holds a fingerprint of the OpenTofu outputs that a process uses. */
export const outputsVariable = 'SKEIN_OUTSIDE'
const repairable: readonly DriftClass[] = ['missing', 'different', 'extra', 'stuck', 'unlinked']

export async function buildReconcilers(options: KindOptions): Promise<ReconciledKinds> {
  const { settings, host, space, entries } = options
  const { escalate = [], owner, limits: { perMinute, perSweep } = {} } = settings
  const escalated = escalate.filter((entry): entry is DriftClass => entry !== 'delete')
  const shared = {
    isSystem: true,
    repair: repairable.filter((driftClass) => !escalated.includes(driftClass)),
    escalate: [...defaultEscalatedClasses, ...escalated],
    graceMs,
    ...(owner !== undefined && { owner }),
    ...(perSweep !== undefined && { maxRepairsPerSweep: perSweep }),
    ...(perMinute !== undefined && { rate: { limit: perMinute, perMs: 60_000 } }),
  }
  const { runtime: adapter = await runtimeOf(options), ...others } = options.adapters
  const checkRuntime = createRuntimeCheck({
    allow: settings.allow,
    host,
    isProcess: options.adapters['runtime'] === undefined && settings.adapters?.docker === undefined,
    isOwnVariable: (name, value) =>
      name === outputsVariable ? typeof value === 'string' : name === 'SKEIN_NODE' && value === containerNodeAddress,
  })
  const stuckAfter = (id: string): string | undefined => {
    const { agent, plan } = readAgentSnapshot(entries, id) ?? {}
    return agent?.runtime?.restart?.stuckAfter ?? plan?.runtime?.restart?.stuckAfter
  }
  // Check an agent's heartbeats only if its manifest or plan sets `stuckAfter`. Other agents may publish no presence at
  // all, and would always look unresponsive.
  const watched = withHeartbeats(adapter, {
    space,
    agent: (id) => (stuckAfter(id) === undefined ? undefined : id),
    interruptsTasks: true,
  })
  const stuckMs = (id: string): number | undefined => {
    const span = stuckAfter(id)
    return span === undefined ? undefined : spanMs(span)
  }
  const kinds: Record<string, ReconcilerOptions> = {
    [runtimeKind(host)]: {
      ...shared,
      adapters: { [runtimeName(settings)]: withRuntimeCheck(watched, checkRuntime) },
      graceMs: 0,
      stuckMs,
      hostStartedMs: options.startedMs,
      keepsRestarting: true,
    },
  }
  const { stripe } = settings.adapters ?? {}
  if (stripe !== undefined) {
    const { key, url } = stripe
    const account = { key: await options.secrets.credential(key), ...(url !== undefined && { url }) }
    const authority = { status: 'stripe' }
    kinds['access'] = { ...shared, adapters: { stripe: paymentsOf(account, options) }, authority }
  }
  const { models } = settings.adapters ?? {}
  if (models !== undefined) {
    const authority = { exists: 'models', key: 'models', models: 'models' }
    kinds['key'] = { ...shared, adapters: { models: poolsOf(models, options) }, authority, everyMs: keysEveryMs }
  }
  for (const kind of Object.keys(channels) as (keyof typeof channels)[]) {
    const config = settings.adapters?.[kind]
    if (config !== undefined) kinds[kind] = { ...shared, adapters: { [kind]: channelOf(kind, config, options) } }
  }
  const { opentofu } = settings.adapters ?? {}
  const infrastructure =
    opentofu && new OpenTofuStateStore(space, entries, await options.secrets.credential(opentofu.passphrase))
  if (infrastructure !== undefined) options.secrets.output = infrastructure.output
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
    const desiredOf = (id: string): Fields | undefined => {
      const desired = entries.read(`${desiredStatePrefix}${kind}/${id}`)
      return desired === undefined ? undefined : decodeDesiredState(desired)
    }
    const folder = join(options.folder, kind)
    const states = (infrastructure as OpenTofuStateStore).storeFor(name)
    const adapter = openTofu({ module, folder, states, desired: desiredOf, env })
    kinds[kind] = { ...shared, adapters: { [name]: adapter }, timeoutMs: modulesTimeoutMs }
  }
  for (const [name, service] of Object.entries(settings.adapters?.rest ?? {})) {
    const adapter = rest({ ...service, headers: await valuesOf(service.headers) })
    kinds[infrastructureKind(name)] = { ...shared, adapters: { [name]: adapter } }
  }
  for (const [kind, adapter] of Object.entries(others)) {
    // If an OpenTofu module manages the same kind, use both adapters. A custom adapter that lists all machines of an
    // account can then find machines that the module does not know.
    const module = isInfrastructureKind(kind) ? kinds[kind] : undefined
    kinds[kind] = { ...shared, ...module, adapters: { ...module?.adapters, [kind]: adapter } }
  }
  const hasVolumes = settings.adapters?.docker !== undefined && options.adapters['runtime'] === undefined
  return {
    adapter,
    checkRuntime,
    kinds,
    infrastructure,
    ...(hasVolumes && { leftovers: dockerLeftovers(dockerHost(settings)) }),
  }
}

/** The built-in channels. To add one, add its adapter here, and its name in packages/agents/manifest.ts. */
const channels = { telegram }

/**
 * Builds the adapter for a messaging channel, such as Telegram, on which each agent has a bot. The adapter lists the
 * bots of all agents that have either desired or recorded state. It therefore still finds a bot that was just removed
 * from a manifest. A bot's secret is read on each use.
 */
function channelOf(
  kind: keyof typeof channels,
  settings: { readonly url?: string },
  { entries, secrets }: KindOptions,
): ResourceAdapter {
  const bots: Record<string, () => Promise<string>> = {}
  const adapter = channels[kind]({ bots, ...settings })
  const [desiredPrefix, recordedPrefix] = [`${desiredStatePrefix}${kind}/`, `${recordedStatePrefix}${kind}/`]
  return {
    ...adapter,
    async *list(options) {
      for (const id of new Set([...entries.keysUnder(desiredPrefix), ...entries.keysUnder(recordedPrefix)])) {
        const secret =
          asFields(entries.read(desiredPrefix + id))['secret'] ??
          decodeRecordedState(entries.read(recordedPrefix + id)).baseline['secret']
        if (typeof secret === 'string') bots[id] = () => secrets.read(secret)
      }
      try {
        yield* adapter.list(options)
      } catch (error) {
        if (!(error instanceof PartialListError)) throw error
        // Ignore a 401 or 404 for a bot that is no longer desired. A departing customer often deletes the bot first,
        // which also removes its webhook. A bot whose recorded state is deleted is never observed again, so one such
        // response is not enough: the last sweep must have got it too.
        const { failed = {} } = decodeSweep(entries.read(recordedStatePrefix + kind)) ?? {}
        const isRejection = (reason = ''): boolean => /: 40[14] /.test(reason)
        const isGone = ([id, reason]: readonly [string, string]): boolean =>
          entries.read(desiredPrefix + id) === undefined &&
          isRejection(reason) &&
          (entries.read(recordedPrefix + id) === undefined || isRejection(observationFailure(failed, kind, id)))
        const others = Object.entries(error.reasons).filter((entry) => !isGone(entry))
        if (others.length > 0) throw new PartialListError(Object.fromEntries(others))
      }
    },
  }
}

/**
 * Builds the read-only adapter for subscriptions. They belong to the customer, so they are observed and never changed.
 */
function paymentsOf(account: StripeOptions, { entries, settings }: KindOptions): ResourceAdapter {
  const stripe = new Stripe(account)
  const rankOf = ({ status }: Subscription): number => (paidStates.includes(status) ? 2 : hasEnded({ status }) ? 0 : 1)
  return {
    async *list({ signal, only }) {
      const ownerOf = subscriptionOwnerLookup(entries, settings)
      const payer = only && readAgentSnapshot(entries, only.desiredId)?.agent.billing?.customer
      const query = { status: 'all', ...(payer !== undefined && { customer: payer }) }
      // A customer may have several subscriptions, but only one is reported per agent. A paid subscription is
      // preferred, and an ended one is the last choice. `skein-agents customers` lists them all.
      const payments = new Map<string, Subscription>()
      for await (const subscription of stripe.list<Subscription>(subscriptionPath, query, signal)) {
        const of = ownerOf(subscription)
        const best = payments.get(of ?? '')
        if (of !== undefined && (best === undefined || rankOf(subscription) > rankOf(best)))
          payments.set(of, subscription)
      }
      for (const [of, { id, customer, status, items }] of payments)
        yield { id, desiredId: of, fields: { customer, status, price: items.data[0]?.price.id ?? null } }
    },
  }
}

function poolsOf(
  { pools, ...provider }: NonNullable<NonNullable<AgentsSettings['adapters']>['models']>,
  { secrets, entries }: KindOptions,
): ResourceAdapter {
  // Cap each agent's errors, so that one agent cannot disable a key for all others.
  const errorsOf = (name: string): number =>
    [...entries.keysUnder(errorsPrefix)]
      .map((agent) => Object.values(asFields(entries.read(errorsPrefix + agent))).filter((key) => key === name).length)
      .reduce((sum, count) => sum + Math.min(count, maxErrorsPerAgent), 0)
  return {
    visibilityDelayMs: 0,
    async *list(options) {
      for (const [pool, names] of Object.entries(pools)) {
        if (options.only !== undefined && options.only.desiredId !== pool) continue
        const keys = await Promise.all(names.map(async (name) => [name, await secrets.read(name)] as const))
        yield* keyPool({ pool, keys: Object.fromEntries(keys), errorsOf, ...provider }).list(options)
      }
    },
  }
}

/** The name of the system that runs agents on this host. */
export function runtimeName({ adapters = {} }: AgentsSettings): string {
  return runtimeNames.find((name) => adapters[name] !== undefined) ?? 'processes'
}

/** Locates the Docker daemon as Docker's own tools do. */
function dockerHost({ adapters = {} }: AgentsSettings): { readonly socket?: string; readonly url?: string } {
  const [, socket] = /^unix:\/\/(.+)$/.exec(process.env['DOCKER_HOST'] ?? '') ?? []
  return { ...(socket !== undefined && { socket }), ...adapters.docker }
}

async function runtimeOf(options: KindOptions): Promise<ResourceAdapter> {
  const { settings, folder, node: defaultNode, sockets, space, secrets, signal } = options
  const { adapters = {}, node = defaultNode } = settings
  const address = sockets === undefined ? node : `unix:${sockets}/{agent}/node.sock`
  const env = { SKEIN_NODE: address, SKEIN_SPACE: space.name, SKEIN_AGENT: '{agent}' }
  const shared = { secret: secrets.read, env }
  if (adapters.docker !== undefined) {
    const host = { ...dockerHost({ adapters }), ...shared }
    if (sockets === undefined) return docker(host)
    const container = (id: string) => ({ HostConfig: { Binds: [`${sockets}/${id}:${containerSocketDir}:ro`] } })
    return docker({ ...host, env: { ...env, SKEIN_NODE: containerNodeAddress }, container })
  }
  const { directories = [], files = [] } = options.hidden ?? {}
  const paths = {
    directories: [folder, ...directories, settings.secrets ?? []].flat().map((path) => resolve(path)),
    files: files.map((path) => resolve(path)),
    sockets: sockets && resolve(sockets),
  }
  const sandbox = settings.sandbox === 'none' ? [] : await findSandbox(paths, signal)
  if (sandbox === undefined) {
    const problem =
      "this host has no sandbox, so agents that run as plain processes could control the node and read the controller's credentials"
    throw new SkeinError(
      'invalid_argument',
      `${problem}. Run them in containers (\`adapters: { docker: {} }\`), or accept the risk with \`sandbox: none\` in the section \`agents\``,
    )
  }
  const local = { folder, sandbox, ...shared }
  for (const by of ['pm2', 'systemd', 'tmux'] as const) {
    if (adapters[by] !== undefined) return processes({ by, ...adapters[by], ...local })
  }
  return processes(local)
}
