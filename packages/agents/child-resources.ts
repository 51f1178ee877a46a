/**
 * Derives an agent's child resources, such as its runtime, channels and subscription, as a pure function of the
 * `AgentContext`. The controller writes the desired state of each child resource to `want/<kind>/<id>`, and the
 * reconciler for that kind acts on it.
 */
import { valueText, type Fields } from '@skein/core/base'
import { desiredStatePrefix } from '@skein/core/tasks'
import { channelNames, fillPlaceholders, spanMs, withPlan } from './manifest.ts'
import type { AgentRecord, ResolvedAgent, Holds, AgentPlan } from './manifest.ts'
import type { Conditions, ChildObservation } from './conditions.ts'

export interface ChildResource {
  readonly kind: string
  readonly id: string
  readonly fields: Fields
}

export interface AgentContext {
  readonly agent: AgentRecord
  /** Undefined if the plan has no record. */
  readonly plan: AgentPlan | undefined
  readonly holds: Holds
  readonly conditions: Conditions
  /** Kinds of child resource that currently have desired state. */
  readonly desiredKinds: readonly string[]
  /** Kinds of child resource for which this agent is known to still have an external resource. */
  readonly remainingKinds: readonly string[]
  /** Recorded state, by kind of child resource. */
  readonly observations?: Readonly<Record<string, ChildObservation>>
  readonly nowMs: number
}

/**
 * Maximum time that a failing step of an agent's deletion, such as disabling a channel, may delay the later steps. The
 * delay is bounded because the customer keeps paying meanwhile.
 */
const deletionTimeoutMs = 600_000

export function runtimeKind(host: string): string {
  return `runtime-${host}`
}

/** Returns the kind of the resources that an OpenTofu module creates for agents. */
export function infrastructureKind(module: string): string {
  return `outside-${module}`
}

/** Extracts the host from a runtime kind. Returns undefined for any other kind. */
export function parseRuntimeHost(kind: string): string | undefined {
  const prefix = runtimeKind('')
  return kind.startsWith(prefix) ? kind.slice(prefix.length) : undefined
}

export function isInfrastructureKind(kind: string): boolean {
  return kind.startsWith(infrastructureKind(''))
}

function isRuntime(kind: string): boolean {
  return parseRuntimeHost(kind) !== undefined
}

export function channelsOf({ channels = {} }: ResolvedAgent): readonly (readonly [kind: string, fields: Fields])[] {
  return Object.entries(channels).flatMap(([name, channel]) =>
    channel === undefined ? [] : [[name, channel as Fields] as const],
  )
}

/**
 * Returns the child resources that the agent should have, such as its runtime and its channels. A child resource is
 * added only once its preconditions hold, but it is not removed if they stop holding. For example, a channel is added
 * once the agent is running, and stays if the agent later crashes. Only a change in payment or an operator's action
 * removes a child resource.
 *
 * Returns undefined if the child resources must be left as they are, because the agent is paused or its plan has no
 * record.
 */
export function childResourcesOf(context: AgentContext): readonly ChildResource[] | undefined {
  const { agent: record, plan, holds, conditions, desiredKinds, remainingKinds, nowMs } = context
  if (plan === undefined || holds.pause !== undefined) return undefined
  const agent = withPlan(record, plan)
  const { agent: id, host } = agent
  const isTrue = (name: keyof Conditions): boolean => conditions[name]?.is === 'yes'
  const { price, billing } = agent
  // A plan without a price needs no payment.
  const access =
    price === undefined ? [] : [{ kind: 'access', id, fields: { customer: billing?.customer ?? null, price } }]
  const pool = agent.models?.pool
  const key = pool === undefined ? [] : [{ kind: 'key', id: pool, fields: { key: null, models: null } }]
  const runtime = host === undefined ? [] : [{ kind: runtimeKind(host), id, fields: runtimeFields(agent) }]

  const [paid] = Object.values(context.observations?.['access']?.recorded.observed ?? {}).flat()
  const status = price === undefined ? 'free' : valueText(paid?.fields['status'] ?? 'none')
  const facts = { status, plan: agent.plan, seats: `${agent.seats ?? 1}` }
  const infrastructure = Object.entries(agent.outside ?? {}).map(([module, variables]) => {
    return { kind: infrastructureKind(module), id, fields: { ...fillPlaceholders(variables, facts), due: null } }
  })

  if (agent.deleting !== undefined) {
    // Tear down in three steps: first the channels, then the runtime, and last the payment and the infrastructure
    // modules. Each step waits until the external resources of the previous step are gone.
    const next =
      nowMs - agent.deleting.at < deletionTimeoutMs ? Math.min(...remainingKinds.map(deletionStepOf)) : Infinity
    return [...runtime, ...key, ...access, ...infrastructure].filter(
      ({ kind }) => deletionStepOf(kind) > next && desiredKinds.includes(kind),
    )
  }

  // Do not start the agent while it still has an instance on another host. Two instances would both reply to every
  // customer.
  const isElsewhere = [...remainingKinds, ...desiredKinds].some((kind) => isRuntime(kind) && kind !== runtime[0]?.kind)
  const mayBegin = isTrue('Paid') && isTrue('ModelReady') && !isElsewhere
  const runs = runtime.filter(({ kind }) => mayBegin || (desiredKinds.includes(kind) && conditions.Paid?.is !== 'no'))
  return [
    ...access,
    ...[...key, ...infrastructure].filter(({ kind }) => isTrue('Paid') || desiredKinds.includes(kind)),
    ...(isStopped(agent, holds) ? [] : runs),
    ...channelsOf(agent)
      .filter(([kind]) => isTrue('Running') || desiredKinds.includes(kind))
      // Add `error: null` to each channel's desired state. If the provider reports an error for the channel, that error
      // counts as drift, and the reconciler sets the channel up again.
      .map(([kind, fields]) => ({ kind, id, fields: { ...fields, error: null } })),
  ]
}

/** Reports whether the manifest or an operator has stopped the agent. */
export function isStopped({ state }: Pick<AgentRecord, 'state'>, holds: Holds): boolean {
  return state === 'stopped' || holds.stop !== undefined
}

const defaultKeepVolume = '30d'

/** Returns the wall-clock time after which a deleted agent's volume may be removed. */
export function volumeExpiresAt({ deleting, onDelete }: AgentRecord): number | undefined {
  return deleting && deleting.at + spanMs(onDelete?.keepVolume ?? defaultKeepVolume)
}

/**
 * Reports whether `kind` is one of the kinds of child resource that the controller manages for agents. A resource's id
 * is not enough to tell, because a user-defined reconciler may also use agent names as ids.
 */
export function isChildResourceKind(kind: string): boolean {
  return (
    kind === 'access' || kind === 'key' || isInfrastructureKind(kind) || isRuntime(kind) || channelNames.includes(kind)
  )
}

/** The key prefixes of the desired states of all kinds for which `isChildResourceKind` is true. */
export const childResourcePrefixes: readonly string[] = [
  ...['access', 'key', ...channelNames].map((kind) => `${desiredStatePrefix}${kind}/`),
  ...[runtimeKind(''), infrastructureKind('')].map((start) => desiredStatePrefix + start),
]

function deletionStepOf(kind: string): number {
  return kind === 'access' || isInfrastructureKind(kind) ? 2 : kind === 'key' || isRuntime(kind) ? 1 : 0
}

/**
 * The default runtime fields. A reconciler compares only the fields that are present in both the desired and the
 * observed state. A field that the manifest omits is therefore set to `null`, so that a leftover value counts as drift.
 */
const noRuntime: Fields = { image: null, command: null, memory: null, cpus: null, volume: null, env: null }

export function runtimeFields({ runtime = {} }: ResolvedAgent): Fields {
  const { host: _host, restart: _restart, env, ...fields } = runtime
  if (env === undefined) return { ...noRuntime, ...fields }
  const variables = Object.entries(env).map(([name, value]) => [
    name,
    typeof value === 'object' ? value : String(value),
  ])
  return { ...noRuntime, ...fields, env: Object.fromEntries(variables) as Fields }
}

export interface AgentHost {
  readonly host: string
  /** The adapter that runs agents on this host, such as `docker`. */
  readonly kind: string
}

/** Chooses the host for a new agent: the one named in its manifest, or else the capable host with the fewest agents. */
export function chooseHost(
  agent: ResolvedAgent,
  agents: Iterable<Pick<AgentRecord, 'host'>>,
  hosts: readonly AgentHost[],
): string | undefined {
  const { runtime: { host: requestedHost, image, command } = {} } = agent
  if (requestedHost !== undefined) return requestedHost
  const counts = new Map<string, number>()
  for (const { host = '' } of agents) counts.set(host, (counts.get(host) ?? 0) + 1)
  return hosts
    .filter(({ kind }) => (kind === 'docker' ? image : command) !== undefined)
    .map(({ host }) => ({ host, count: counts.get(host) ?? 0 }))
    .sort((a, b) => a.count - b.count || (a.host < b.host ? -1 : 1))[0]?.host
}
