/**
 * Derives an agent's child resources: the desired state that each reconciler is given for it. The controller writes
 * them to `want/<kind>/<id>`. The result is a pure function of the `AgentContext`.
 */
import { valueText } from '../../src/base/readable.ts'
import type { Fields } from '../../src/base/value.ts'
import { channelNames, fillPlaceholders, spanMs, withPlan } from './agent.ts'
import type { AgentRecord, FullAgent, Holds, AgentPlan } from './agent.ts'
import type { Conditions, SeenPart } from './conditions.ts'

export interface AgentPart {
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
  readonly begun: readonly string[]
  /** Kinds for which an external resource of this agent is known to still exist. */
  readonly left: readonly string[]
  /** Recorded state, by kind of child resource. */
  readonly seen?: Readonly<Record<string, SeenPart>>
  readonly nowMs: number
}

/**
 * Maximum time that a channel which cannot be disabled may delay the rest of a deletion; the customer keeps paying
 * meanwhile. Untuned.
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

export function channelsOf({ channels = {} }: FullAgent): readonly (readonly [kind: string, fields: Fields])[] {
  return Object.entries(channels).flatMap(([name, channel]) =>
    channel === undefined ? [] : [[name, channel as Fields] as const],
  )
}

/**
 * Returns the agent's desired child resources. Each is added once its preconditions hold and then stays, because only a
 * payment change or an operator removes one. Returns undefined if nothing may change: the agent is paused, or its plan
 * has no record.
 */
export function childResourcesOf(context: AgentContext): readonly AgentPart[] | undefined {
  const { agent: record, plan, holds, conditions, begun, left, nowMs } = context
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

  const [paid] = Object.values(context.seen?.['access']?.known.looks ?? {}).flat()
  const status = price === undefined ? 'free' : valueText(paid?.fields['status'] ?? 'none')
  const facts = { status, plan: agent.plan, seats: `${agent.seats ?? 1}` }
  const infrastructure = Object.entries(agent.outside ?? {}).map(([module, variables]) => {
    return { kind: infrastructureKind(module), id, fields: { ...fillPlaceholders(variables, facts), due: null } }
  })

  if (agent.deleting !== undefined) {
    // Tear down in order: channels, then the runtime, then payment and modules. Each step waits until the external
    // resources of the previous one are gone.
    const next = nowMs - agent.deleting.at < deletionTimeoutMs ? Math.min(...left.map(deletionStepOf)) : Infinity
    return [...runtime, ...key, ...access, ...infrastructure].filter(
      ({ kind }) => deletionStepOf(kind) > next && begun.includes(kind),
    )
  }

  // Two instances would both reply to every customer, so an instance on another host must be removed first.
  const isElsewhere = [...left, ...begun].some((kind) => isRuntime(kind) && kind !== runtime[0]?.kind)
  const mayBegin = isTrue('Paid') && isTrue('ModelReady') && !isElsewhere
  const runs = runtime.filter(({ kind }) => mayBegin || (begun.includes(kind) && conditions.Paid?.is !== 'no'))
  return [
    ...access,
    ...[...key, ...infrastructure].filter(({ kind }) => isTrue('Paid') || begun.includes(kind)),
    ...(isStopped(agent, holds) ? [] : runs),
    ...channelsOf(agent)
      .filter(([kind]) => isTrue('Running') || begun.includes(kind))
      // Desiring `error: null` causes a channel that reports an error to be set up again.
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
 * Reports whether `kind` is a child resource of an agent. Other kinds, such as those of user-defined reconcilers, may
 * also have records under an agent's id.
 */
export function isChildResourceKind(kind: string): boolean {
  return (
    kind === 'access' || kind === 'key' || isInfrastructureKind(kind) || isRuntime(kind) || channelNames.includes(kind)
  )
}

function deletionStepOf(kind: string): number {
  return kind === 'access' || isInfrastructureKind(kind) ? 2 : kind === 'key' || isRuntime(kind) ? 1 : 0
}

/**
 * Only fields present in both the desired and the observed state are compared, so a field that the agent omits is
 * desired as `null`.
 */
const noRuntime: Fields = { image: null, command: null, memory: null, cpus: null, volume: null, env: null }

function runtimeFields({ runtime = {} }: FullAgent): Fields {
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
  agent: FullAgent,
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
