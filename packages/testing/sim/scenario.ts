/**
 * The scenario of a run: a list of everything that happens to the nodes. A seed expands into a scenario
 * (random-options.ts), and shrinking removes parts of it. Each action carries its own random seed, so that the action
 * behaves the same when other actions are removed.
 */
import type { SimOptions } from './random-options.ts'

export interface Scenario {
  readonly options: SimOptions
  /** In chronological order. */
  readonly actions: readonly Action[]
}

interface Timed {
  /** Virtual milliseconds since the start. */
  readonly at: number
  /** Seeds the random choices of this action. */
  readonly chance: number
}

interface NodeTarget {
  readonly node: number
}

interface Duration {
  readonly forMs: number
}

/** An ordered pair of nodes: the first acts on the second, or sends to it. */
interface Pair {
  readonly from: number
  readonly to: number
}

interface Actions {
  /** Writes of one agent in one transaction. */
  write: NodeTarget & { readonly space: number; readonly operations: number }
  /** An agent publishes its presence for a while, or withdraws it if `ttlMs` is 0. */
  show: NodeTarget & { readonly space: number; readonly agent: string; readonly ttlMs: number }
  /** The process is killed, the host loses power, or the node stops gracefully. It restarts later. */
  crash: NodeTarget & Duration & { readonly how: 'kill' | 'power' | 'stop' }
  /** The process is paused, and its inputs are queued. */
  freeze: NodeTarget & Duration
  /** The wall clock jumps. */
  clock: NodeTarget & { readonly byMs: number }
  /** Splits the network. Links between the sides are reset, or silently lose everything that is sent over them. */
  partition: Duration & {
    /** The side of each node. */
    readonly sides: readonly number[]
    readonly how: 'reset' | 'blackhole'
    /** If true, only messages from side 0 to the other sides are blocked. */
    readonly oneWay: boolean
    /** Interval at which the partition flaps, or 0 if it is constant. */
    readonly flapMs: number
  }
  /** Injects message faults between two nodes, or between all nodes if none are named. Rates are per mille. */
  netem: Duration &
    Readonly<Record<keyof Pair, number | undefined>> &
    Readonly<Record<'loss' | 'duplicate' | 'reorder' | 'garble' | 'delayMs', number>>
  'slow-link': Pair & Duration & { readonly bytesPerSecond: number }
  /** Closes every link between the two nodes. */
  'reset-links': Pair
  /** Permanently drops all messages in one direction of the current links. */
  'half-open': Pair
  'disk-full': NodeTarget & Duration
  'disk-slow': NodeTarget & Duration
  /** The directory is backed up. */
  backup: NodeTarget
  /** The process is killed, and an earlier backup replaces the directory. */
  restore: NodeTarget
  /** The directory is lost. */
  wipe: NodeTarget
  /** An operator of the first node forgets the second, whether or not it is running. */
  forget: Pair
  /**
   * The node tries to leave its fleet. If it succeeds, it starts again after `forMs`, from its old directory or, with
   * `wipes`, from an empty one. None of its writes may be lost either way.
   */
  leave: NodeTarget & Duration & { readonly wipes: boolean }
  /** A row is lost silently. */
  vanish: NodeTarget
  /** A row can no longer be read. */
  unreadable: NodeTarget
  /** A node deletes a space. Its name can be used again as a new generation. */
  'delete-space': NodeTarget & { readonly space: number }
  /** A copy of one node's directory replaces that of another. */
  clone: Pair
  /**
   * A running node is cloned, as with a virtual machine. The clone replaces another node. It starts from a copy of the
   * original's disk and uses the original's `epoch`, so both write under the same origin.
   */
  twin: Pair
}

export type ActionOf<Kind extends keyof Actions> = {
  [Each in Kind]: Timed & { readonly kind: Each } & Actions[Each]
}[Kind]
export type Action = ActionOf<keyof Actions>

/** Describes an action, for example `crash node 1, how power, forMs 300`. */
export function describe({ kind, at: _at, chance: _chance, ...parameters }: Action): string {
  const fields = Object.entries(parameters).filter(([, value]) => value !== undefined)
  return `${kind} ${fields.map(([name, value]) => `${name} ${String(value)}`).join(', ')}`
}
