/**
 * The interface that a system implements for the convergence benchmark: a file in `systems/` and a line in
 * `systems.ts`. Every node of a fleet is a separate process that loads this file, opens one node and executes commands.
 * It knows the other processes only by their addresses. An adapter uses its system as real users do: through its public
 * interface, with its defaults, and in the fastest sound way for this data (strings under keys). Any remaining choice
 * favours the system, and is listed in `notComparable`.
 */
import type { Wire } from './control.ts'

export interface Address {
  readonly host: string
  readonly port: number
}

/**
 * What survives after a write was acknowledged: `memory` means nothing, `os` the end of the process, `disk` a power
 * failure.
 */
export type Durability = 'memory' | 'os' | 'disk'

/** The environment of one node. Anything that it opens in addition to `listen` must use port 0 of loopback. */
export interface Place {
  readonly index: number
  readonly nodes: number
  readonly variant: string
  /** The node's own directory, which exists already. Its content survives if the process is killed. */
  readonly dir: string
  readonly listen: Address
  /**
   * The address at which the others reach this node: `listen` itself, or a shaper in front of it. A node must not
   * announce any other.
   */
  readonly advertise: Address
  /** The addresses of all nodes by index, including this one. A node must not dial any others. */
  readonly members: readonly Address[]
  /** The address of the hub, for systems that have one. */
  readonly hub: Address | undefined
  /** The server on this node's host: one of the replicas of a replicated hub, and otherwise the hub. */
  readonly nearest: Address | undefined
  /** The same for all nodes of a run. It serves as the name of rooms, topics, documents or fleets. */
  readonly run: string
}

export interface OpenNode {
  /**
   * Applies a write. The promise resolves once the write is acknowledged with the variant's durability, and rejects if
   * the write fails. Returns undefined if the write is acknowledged synchronously.
   */
  write(key: string, value: string): void | Promise<void>
  /** For a system that would flag concurrent writes: lets the last write win under a key prefix, as the others do. */
  lastWriteWins?(prefix: string): Promise<unknown>
  /** The value that a reader on this node sees now. */
  read(key: string): string | undefined | Promise<string | undefined>
  /** The number of entries that a reader on this node sees now. */
  count(): number | Promise<number>
  /**
   * Calls the listener for each change by another node, once `read` would return it, with the key and the value. It
   * is set once, before the first write. Systems that coalesce changes to one key may coalesce the calls.
   */
  onChange(listener: (key: string, value: string) => void): void
  /** Whether all links of this node are up and it is ready to take part. */
  ready(): boolean | Promise<boolean>
  close(): void | Promise<void>
  /** Processes that the node has started. Their usage counts for the node, and they are killed with it. */
  readonly pids?: readonly number[]
  /** Bytes on the sockets between nodes, if they belong to another process. */
  wire?(): Promise<Wire>
  stats?(): NodeStats
  /** Documents, where the system has them. */
  readonly text?: TextDocument
  readonly json?: JsonDocument
}

/** Facts about one node that only the system itself knows. */
export interface NodeStats {
  /** Bytes that are queued here for slow peers. */
  readonly heldBytes: number
  /** The size of all writes of all nodes in the encoding of the system, counted once and without network overhead. */
  readonly encodedBytes: number
  /** The round trips of each exchange in which two nodes found their differences, in order. */
  readonly roundTrips: readonly number[]
}

/** A text that all nodes share. */
export interface TextDocument {
  insert(at: number, text: string): void | Promise<void>
  delete(at: number, count: number): void | Promise<void>
  read(): string
  /** Called after every change by another node. */
  onChange(listener: () => void): void
}

/** A JSON object that all nodes share. */
export interface JsonDocument {
  set(path: readonly string[], value: string | number): void | Promise<void>
  read(): unknown
  onChange(listener: (path: readonly string[], value: string | number) => void): void
}

export interface Hub {
  /** Processes that the hub has started. Their processor time and memory count for the hub. */
  readonly pids?: readonly number[]
  /** Only `pids` count as the hub. The process that started them is idle. */
  readonly isElsewhere?: boolean
  /** The other servers of a replicated hub. */
  readonly replicas?: readonly Address[]
  close(): void | Promise<void>
}

export interface HubPlace {
  readonly variant: string
  readonly dir: string
  readonly listen: Address
  readonly run: string
}

export interface Variant {
  /** Empty if there is only one variant. */
  readonly name: string
  readonly durability: Durability
  /** What distinguishes this variant, in a few words. */
  readonly description: string
  /** The hub has replicas. Their links bypass the shaper, so scenarios with shaped links leave the variant out. */
  readonly isReplicated?: true
}

/**
 * `skein`; `crdt`: replicas that merge; `server`: a central server with clients;
 * `floor`: a lower bound for any system.
 */
export type Kind = 'skein' | 'crdt' | 'server' | 'floor'

export interface System {
  readonly name: string
  readonly kind: Kind
  readonly topology: 'mesh' | 'hub'
  /** The versions of the packages or programs that do the work: `yjs 13.6.33, @y/websocket-server 0.1.1`. */
  readonly version: string
  /** What runs, in one sentence. */
  readonly description: string
  readonly variants: readonly [Variant, ...Variant[]]
  /** Whether a new or disconnected node receives the changes that it missed. */
  readonly catchesUp: boolean
  /**
   * Whether a killed node finds its state again: in its directory, at its hub or at the other nodes. Losses are
   * measured.
   */
  readonly restarts: boolean
  /** Facts that a reader needs before comparing, one sentence each. */
  readonly notComparable: readonly string[]
  /** Why the system cannot run here. Undefined if it can. */
  available?(): string | undefined | Promise<string | undefined>
  openNode(place: Place): Promise<OpenNode>
  /** Runs in a separate process that starts before the nodes. */
  openHub?(place: HubPlace): Promise<Hub>
}
