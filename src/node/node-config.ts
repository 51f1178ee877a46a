/** The components and settings from which a node is assembled. */
import { hostname } from 'node:os'
import type { Durability } from '../base/rows.ts'
import { prng } from '../base/prng.ts'
import type { CustomFunctions } from '../conflicts/rules/custom.ts'
import type { MachineConfig } from './machine/input-output.ts'
import type { Retention } from '../replica/prune.ts'
import type { Store } from '../store/store.ts'
import type { Transport } from '../transport/transport.ts'
import { capabilitiesOf, noEndpoints, type Endpoints } from './conflicts/workflow-driver.ts'
import type { ArbiterSource } from './fleet/checked-arbiter.ts'
import type { NodeHooksFactory } from './part.ts'
import type { Observer } from './observer-callbacks.ts'

export interface NodeConfig extends Pick<MachineConfig, 'release'> {
  readonly store: Store
  readonly agent: string
  readonly durability: Durability
  readonly retention: Retention
  /** Retention of the audit log. By default, only its length is limited. */
  readonly auditMs?: number
  /** Retention of finished tasks: 30 days by default. */
  readonly tasksMs?: number
  readonly cacheBytes: number
  /** Returns 16 new random hexadecimal digits on every call. They must not be derived from the disk. */
  fresh(): string
  /**
   * The id of this node: 16 hexadecimal digits, proven by its key. Without a key it is the id in the store, or a new
   * one.
   */
  readonly node?: string
  /** The node's display name: its host name by default. */
  readonly name?: string
  readonly network?: NetworkConfig
  /** Endpoints that are notified of conflicts, propose resolutions, or compensate for their effects. */
  readonly workflow?: Endpoints
  /** Decides which node may run an exclusive task. */
  readonly arbiter?: ArbiterSource
  /** How long an unreachable node keeps its exclusive tasks: one minute by default. */
  readonly sessionMs?: number
  /** Callbacks for logs and metrics. */
  readonly observer?: Observer
  /** Functions of custom conflict rules. */
  readonly custom?: CustomFunctions
  /** The plugin hooks that run in this node. */
  readonly parts?: readonly NodeHooksFactory[]
  now(): number
}

export interface NetworkConfig extends Pick<MachineConfig, 'join' | 'zone' | 'fleet' | 'holds'> {
  readonly transports: readonly Transport[]
  /** With `auto`, every node that connects is added to the roster. With `manual`, an operator adds them. */
  readonly roster: 'auto' | 'manual'
}

/** The network configuration of a standalone node. */
export const standaloneNetwork: NetworkConfig = {
  transports: [],
  join: [],
  zone: '',
  fleet: '0000000000000000',
  roster: 'manual',
  holds: () => false,
}

/** Builds the machine's configuration. `knownAddresses` are the addresses of previously connected peers. */
export function machineConfig(
  config: NodeConfig,
  node: string,
  knownAddresses: readonly string[],
  roster: readonly string[],
): MachineConfig {
  const { store, observer, release, network = standaloneNetwork } = config
  return {
    node,
    incarnation: config.fresh(),
    rows: store,
    continuity: store.continuity,
    cacheBytes: config.cacheBytes,
    retention: config.retention,
    fleet: network.fleet,
    address: network.transports.flatMap(({ addresses }) => addresses)[0] ?? '',
    join: [...new Set([...network.join, ...knownAddresses])],
    zone: network.zone,
    name: config.name ?? hostname(),
    ...(release !== undefined && { release }),
    packs: true,
    roster,
    random: prng(Number.parseInt(config.fresh().slice(0, 8), 16)),
    holds: (name) => network.holds(name),
    ...(observer && { figures: observer }),
    abilities: capabilitiesOf(config.workflow ?? noEndpoints),
    custom: config.custom,
    auditMs: config.auditMs,
  }
}

/** Reports whether a space matches one of these names or `prefix*` patterns. */
export function matchesSpacePattern(patterns: readonly string[], space: string): boolean {
  return patterns.some((pattern) =>
    pattern.endsWith('*') ? space.startsWith(pattern.slice(0, -1)) : pattern === space,
  )
}
