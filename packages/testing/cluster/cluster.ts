/** A cluster of real nodes whose network and life cycle a test controls. See docs/guide/cluster-tests.md. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinNode } from '@skein/core'
import { SkeinError } from '@skein/core/base'
import { checkOptions } from '@skein/core/primitives'
import {
  describeDivergence,
  differencesIn,
  divergentSpaces,
  nodesWithPendingConflicts,
  type DivergentSpace,
} from './convergence.ts'
import type { ClusterMember, NodeHandle } from './member-interface.ts'
import type { Network } from './network.ts'
import type { Reaper } from './reaper.ts'

export interface PartitionOptions {
  /** Blocks only the traffic from each group to the groups after it. */
  readonly oneWay?: boolean
  /**
   * With `blackhole`, the default, traffic silently stops, as when a cable is pulled. With `reset`, connections end at
   * once and new ones are rejected, so that only anti-entropy can deliver the writes that were made meanwhile.
   */
  readonly mode?: 'blackhole' | 'reset'
}

export interface DelayOptions {
  /** The senders and the receivers whose traffic is delayed. Both default to all nodes. */
  readonly from?: readonly number[]
  readonly to?: readonly number[]
  /** The maximum random addition to the delay. */
  readonly jitterMs?: number
}

export interface ConvergedOptions {
  /** The nodes to compare, such as one side of a partition. The default is all running nodes. */
  readonly nodes?: readonly number[]
  /** The default is 30 s. */
  readonly timeoutMs?: number
}

/** @internal */
export interface ClusterParts<Handle extends NodeHandle> {
  readonly members: readonly ClusterMember<Handle>[]
  readonly network: Network
  readonly reaper: Reaper
  readonly dir: string
  readonly joinToken: string
}

/** After a long partition, nodes wait up to 7.5 s before they redial. The rest is a margin for busy machines. */
const defaultTimeoutMs = 30_000
const meshTimeoutMs = 60_000
/** Polling starts at the minimum interval, and slows down to the maximum. */
const minPollMs = 2
const maxPollMs = 25

export class Cluster<Handle extends NodeHandle = SkeinNode> implements AsyncDisposable {
  /** The directory that contains `node-0`, `node-1` and so on. */
  readonly dir: string
  /** The join token, with which a further node can join a cluster over ws or libp2p. */
  readonly joinToken: string
  readonly #members: readonly ClusterMember<Handle>[]
  readonly #network: Network
  readonly #reaper: Reaper
  /** The last pending start, stop or kill of each node. Those of one node run one at a time. */
  readonly #transitions = new Map<number, Promise<void>>()
  #closing: Promise<void> | undefined

  /** @internal */
  constructor({ members, network, reaper, dir, joinToken }: ClusterParts<Handle>) {
    this.#members = members
    this.#network = network
    this.#reaper = reaper
    this.dir = dir
    this.joinToken = joinToken
  }

  /** The nodes, or their clients if they are processes. `restart` replaces an element. */
  get nodes(): readonly Handle[] {
    return this.#members.map(({ handle }) => handle)
  }

  /** The address at which peers dial each node. */
  get addresses(): readonly string[] {
    return this.#members.map(({ address }) => address)
  }

  /** Returns the URL of a running process's HTTP API, for `connect` or `skein --node`. It changes with a restart. */
  url(index: number): string {
    const { url } = this.#member(index)
    if (url === undefined) throw usageError(`node ${index} has no URL: it must be running, with processes: true`)
    return url
  }

  /** Returns a token with all permissions for `url(index)`. Skein's own clients need none if this user runs them. */
  token(index: number): string {
    const { token } = this.#member(index)
    if (token === undefined) throw usageError(`node ${index} has no token: it must be started with processes: true`)
    return token
  }

  /**
   * Blocks the traffic between groups of nodes, in addition to earlier partitions. A single group is separated from all
   * other nodes. Otherwise, a node that is in no group keeps all its links, and relays writes between the groups.
   */
  async partition(
    ...args: readonly (readonly number[])[] | readonly [...(readonly number[])[], PartitionOptions]
  ): Promise<void> {
    const hasOptions = args.length > 0 && !Array.isArray(args.at(-1))
    const options = (hasOptions ? args.at(-1) : {}) as PartitionOptions
    const groups = (hasOptions ? args.slice(0, -1) : [...args]) as (readonly number[])[]
    if (groups.length === 0) throw usageError('partition requires groups of node indexes, such as [0], [1, 2]')
    const named = groups.flatMap((group) => this.#checkIndexes(group))
    if (new Set(named).size < named.length) throw usageError('a node must not be in two groups of a partition')
    const { oneWay = false, mode = 'blackhole' } = checkOptions(options, ['oneWay', 'mode'])
    if (mode !== 'blackhole' && mode !== 'reset')
      throw usageError(`mode must be blackhole or reset, not ${String(mode)}`)
    if (oneWay && mode === 'reset')
      throw usageError('a one-way partition must be a blackhole: a reset ends both directions')
    if (groups.length === 1) groups.push(this.#indexes.filter((index) => !named.includes(index)))
    for (const [at, group] of groups.entries()) {
      for (const [from, to] of pairs(group, groups.slice(at + 1).flat())) {
        this.#network.set(from, to, { partition: mode })
        if (!oneWay) this.#network.set(to, from, { partition: mode })
      }
    }
  }

  /** Ends all partitions. Delays stay in force, and nodes that are down stay down. */
  async heal(): Promise<void> {
    for (const [from, to] of pairs(this.#indexes, this.#indexes)) this.#network.set(from, to, { partition: 'none' })
  }

  /** Sets the one-way delay between nodes, so a round trip takes twice as long. `delay(0)` removes it. */
  async delay(delayMs: number, options: DelayOptions = {}): Promise<void> {
    const { from = this.#indexes, to = this.#indexes, jitterMs = 0 } = checkOptions(options, ['from', 'to', 'jitterMs'])
    for (const ms of [delayMs, jitterMs]) {
      if (!(Number.isFinite(ms) && ms >= 0)) throw usageError(`a delay must be a non-negative number, not ${ms}`)
    }
    for (const [sender, receiver] of pairs(this.#checkIndexes(from), this.#checkIndexes(to))) {
      this.#network.set(sender, receiver, { delayMs, jitterMs })
    }
  }

  /**
   * Crashes a node: its connections are reset, it announces nothing, and writes that it has not stored are lost. A
   * process receives SIGKILL. Its data directory is kept for `restart`.
   */
  async kill(index: number): Promise<void> {
    return this.#transition(index, (member) => {
      this.#network.disconnect(index)
      return member.kill()
    })
  }

  /** Shuts a node down gracefully: it stores all writes, and tells its peers that it is leaving. */
  async stop(index: number): Promise<void> {
    return this.#transition(index, (member) => member.stop())
  }

  /**
   * Starts a node from its data directory, and returns its new handle. A running node is first stopped gracefully.
   * Partitions and delays still apply to it.
   */
  async restart(index: number): Promise<Handle> {
    return this.#transition(index, async (member) => {
      await member.stop()
      this.#network.reconnect(index)
      await member.start()
      return member.handle
    })
  }

  /**
   * Resolves once the running nodes have equal Merkle roots for every space, and have evaluated their changes for
   * conflicts. It only observes, so the nodes must converge by themselves. Rejects with `replication_timeout`, whose
   * message lists the first keys and values that differ, and whose `details.differences` has all of them.
   */
  async converged(options: ConvergedOptions = {}): Promise<void> {
    const { nodes, timeoutMs = defaultTimeoutMs } = checkOptions(options, ['nodes', 'timeoutMs'])
    if (!(timeoutMs >= 0)) throw usageError('timeoutMs must be a non-negative number')
    let divergent: readonly DivergentSpace[] = []
    let pending: readonly number[] = []
    const isConverged = await poll(timeoutMs, async () => {
      const replicas = this.#running(nodes).map((index) => {
        const { handle, spaces } = this.#member(index)
        return { index, handle, spaces }
      })
      divergent = await divergentSpaces(replicas)
      pending = divergent.length === 0 ? await nodesWithPendingConflicts(replicas) : []
      return divergent.length + pending.length === 0
    })
    if (isConverged) return
    const differences = await Promise.all(divergent.map(differencesIn))
    const lines = [
      `the cluster did not converge within ${timeoutMs} ms`,
      ...divergent.flatMap((space, at) => describeDivergence(space, differences[at] ?? [])),
      ...(pending.length > 0 ? [`nodes that have yet to evaluate changes for conflicts: ${pending.join(', ')}`] : []),
      ...this.#describeFaults(),
    ]
    throw new SkeinError('replication_timeout', lines.join('\n'), { differences: differences.flat() })
  }

  /** Ends all nodes, frees all ports, and removes the temporary directory. Further calls return the same promise. */
  close(): Promise<void> {
    return (this.#closing ??= this.#close())
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.close()
  }

  /** @internal Resolves once every node has joined, and has a link to every other. */
  async awaitFullMesh(): Promise<void> {
    const isLinkedToAll = async (index: number): Promise<boolean> => {
      const { handle } = this.#member(index)
      const status = await handle.status()
      if (status.membership.state !== 'member') return false
      const peers = 'peers' in status ? status.peers : (handle as SkeinNode).peers.list()
      const hosts = peers.filter(({ address }) => address !== '')
      return hosts.filter(({ linked, state }) => linked && state === 'alive').length >= this.#members.length - 1
    }
    const isMeshed = async (): Promise<boolean> =>
      (await Promise.all(this.#running().map(isLinkedToAll))).every(Boolean)
    if (await poll(meshTimeoutMs, isMeshed)) return
    throw new SkeinError('peer_unreachable', `the nodes did not connect to each other within ${meshTimeoutMs} ms`)
  }

  async #close(): Promise<void> {
    await Promise.all(this.#transitions.values())
    // A graceful shutdown would wait for peers behind a partition.
    for (const index of this.#indexes) this.#network.disconnect(index)
    const results = await Promise.allSettled(this.#members.map((member) => member.kill()))
    await this.#network.close()
    await this.#reaper.close()
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }

  #transition<T>(index: number, change: (member: ClusterMember<Handle>) => Promise<T>): Promise<T> {
    const member = this.#member(index)
    if (this.#closing !== undefined) throw new SkeinError('closed', 'the cluster is closed')
    const previous = this.#transitions.get(index)
    // Without an earlier transition, begin synchronously, so that a kill loses the writes of the current tick.
    const result = previous === undefined ? change(member) : previous.then(() => change(member))
    const forget = (): void => {
      if (this.#transitions.get(index) === settled) this.#transitions.delete(index)
    }
    const settled: Promise<void> = result.then(forget, forget)
    this.#transitions.set(index, settled)
    return result
  }

  /** Returns the given nodes, or else all running ones. Throws if one of them is down, or any node has failed. */
  #running(nodes?: readonly number[]): readonly number[] {
    if (this.#closing !== undefined) throw new SkeinError('closed', 'the cluster is closed')
    for (const { failure } of this.#members) if (failure !== undefined) throw failure
    const running = this.#indexes.filter((index) => this.#member(index).isRunning)
    if (running.length === 0) throw new SkeinError('closed', 'no node of the cluster is running')
    const down = this.#checkIndexes(nodes ?? []).find((index) => !running.includes(index))
    if (down !== undefined) throw new SkeinError('closed', `node ${down} is not running`)
    return nodes ?? running
  }

  /** Describes the faults that may explain why the nodes differ. */
  #describeFaults(): string[] {
    const running = this.#running()
    const blocked = pairs(running, running).filter(([from, to]) => this.#network.rule(from, to).partition !== 'none')
    const down = this.#indexes.filter((index) => !running.includes(index))
    return [
      ...(blocked.length > 0 ? [`still partitioned: ${blocked.map((pair) => pair.join('→')).join(', ')}`] : []),
      ...(down.length > 0 ? [`not running, and not compared: ${down.join(', ')}`] : []),
    ]
  }

  get #indexes(): number[] {
    return [...this.#members.keys()]
  }

  #member(index: number): ClusterMember<Handle> {
    const member = typeof index === 'number' ? this.#members[index] : undefined
    if (member !== undefined) return member
    const given = typeof index === 'number' ? index : `a value of type ${typeof index}`
    throw usageError(`a node must be an index from 0 to ${this.#members.length - 1}, not ${given}`)
  }

  #checkIndexes(indexes: readonly number[]): readonly number[] {
    if (!Array.isArray(indexes as unknown)) throw usageError('a group of nodes must be an array of indexes')
    for (const index of indexes) this.#member(index)
    return indexes
  }
}

/** Returns all ordered pairs of two different nodes. */
function pairs(senders: readonly number[], receivers: readonly number[]): (readonly [number, number])[] {
  return senders.flatMap((from) => receivers.filter((to) => to !== from).map((to) => [from, to] as const))
}

/** Calls `isDone` at least once, and until it returns true. Returns false on timeout. */
async function poll(timeoutMs: number, isDone: () => Promise<boolean>): Promise<boolean> {
  const deadlineMs = performance.now() + timeoutMs
  for (let intervalMs = minPollMs; !(await isDone()); intervalMs = Math.min(2 * intervalMs, maxPollMs)) {
    if (performance.now() >= deadlineMs) return false
    await sleep(intervalMs)
  }
  return true
}

export function usageError(message: string): SkeinError {
  return new SkeinError('invalid_argument', `cluster: ${message}`)
}
