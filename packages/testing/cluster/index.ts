/** The entry point `@skein/testing/cluster`: starts clusters of real nodes. It does not load the simulator. */
import { mkdirSync, mkdtempSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { SkeinClient } from '@skein/client'
import { newJoinToken, type SkeinNode } from '@skein/core'
import { checkOptions } from '@skein/core/primitives'
import { Cluster, usageError } from './cluster.ts'
import { attachInMemory, attachToEndpoint, EmbeddedMember } from './embedded-member.ts'
import { reservedOptions, type ClusterMember, type NodeHandle, type NodeOptions } from './member-interface.ts'
import { MemoryNetwork } from './memory-network.ts'
import { ProcessMember, processOptions, type ProcessNodeOptions } from './process-member.ts'
import { Proxies } from './proxies.ts'
import { Reaper } from './reaper.ts'

export type { Cluster, ConvergedOptions, DelayOptions, PartitionOptions } from './cluster.ts'
export type { EntryDifference } from './convergence.ts'
export type { NodeOptions, ProcessNodeOptions }

interface CommonOptions {
  /** Keeps the data and logs of the nodes in this directory. By default they are temporary. */
  readonly dir?: string
}

export interface EmbeddedClusterOptions extends CommonOptions {
  readonly processes?: false
  /** The default is `memory`. `libp2p` requires the package `skein-libp2p`. */
  readonly transport?: 'memory' | 'ws' | 'libp2p'
  /** Options of `openNode` for all nodes, or a function that returns them for an index. */
  readonly node?: NodeOptions | ((index: number) => NodeOptions)
}

export interface ProcessClusterOptions extends CommonOptions {
  /** Runs each node as a process of `skein up`. The elements of `nodes` are then clients. */
  readonly processes: true
  /** The default is `ws`. `libp2p` requires the package `skein-libp2p`. */
  readonly transport?: 'ws' | 'libp2p'
  /** Options for all nodes, or a function that returns them for an index. */
  readonly node?: ProcessNodeOptions | ((index: number) => ProcessNodeOptions)
}

export type ClusterOptions = EmbeddedClusterOptions | ProcessClusterOptions

type Tuple<T, Length extends number, Prefix extends readonly T[] = []> = Prefix['length'] extends Length
  ? Prefix
  : Prefix['length'] extends 16
    ? readonly T[]
    : Tuple<T, Length, readonly [...Prefix, T]>

/** A cluster whose `nodes` are a tuple if their number is a small literal, so that they can be destructured. */
export type SizedCluster<Handle extends NodeHandle, Count extends number> = Cluster<Handle> & {
  readonly nodes: number extends Count ? readonly Handle[] : Tuple<Handle, Count>
}

/**
 * Starts `count` nodes, and resolves once each is linked to all others. Node `i` has the name `node-i`, and writes as
 * the agent `agent-i` by default.
 *
 *     await using fleet = await cluster(3)
 *     await fleet.partition([0], [1, 2])
 */
export function cluster<Count extends number>(
  count: Count,
  options?: EmbeddedClusterOptions,
): Promise<SizedCluster<SkeinNode, Count>>
export function cluster<Count extends number>(
  count: Count,
  options: ProcessClusterOptions,
): Promise<SizedCluster<SkeinClient, Count>>
export function cluster<Count extends number>(
  count: Count,
  options: ClusterOptions,
): Promise<SizedCluster<NodeHandle, Count>>
export async function cluster(count: number, options: ClusterOptions = {}): Promise<Cluster<NodeHandle>> {
  checkOptions(options, ['processes', 'transport', 'node', 'dir'])
  const { processes = false, transport = processes ? 'ws' : 'memory' } = options
  if (!Number.isInteger(count) || count < 1)
    throw usageError(`the number of nodes must be a positive integer, not ${count}`)
  const transports = processes ? ['ws', 'libp2p'] : ['memory', 'ws', 'libp2p']
  if (!transports.includes(transport)) {
    throw usageError(
      `transport must be one of ${transports.join(', ')}${processes ? ' for processes' : ''}, not ${transport}`,
    )
  }
  const nodeOptions = Array.from({ length: count }, (_, index) => nodeOptionsOf(options, index))

  const dir = options.dir === undefined ? mkdtempSync(join(tmpdir(), 'skein-cluster-')) : resolve(options.dir)
  mkdirSync(dir, { recursive: true })
  const reaper = new Reaper(options.dir === undefined ? dir : undefined)
  const network = transport === 'memory' ? new MemoryNetwork() : new Proxies()
  const joinToken = newJoinToken()
  const members: ClusterMember<NodeHandle>[] = []
  const started = new Cluster({ members, network, reaper, dir, joinToken })
  try {
    const endpoints =
      network instanceof Proxies && transport !== 'memory' ? await network.openEndpoints(count, transport) : []
    for (const [index, options] of nodeOptions.entries()) {
      const home = join(dir, `node-${index}`)
      const endpoint = endpoints[index]
      if (endpoint === undefined) {
        members.push(new EmbeddedMember(home, options, attachInMemory(network as MemoryNetwork, index, count)))
      } else if (processes) members.push(new ProcessMember({ index, home, endpoint, joinToken, reaper, options }))
      else members.push(new EmbeddedMember(home, options, attachToEndpoint(endpoint, joinToken)))
    }
    if (processes) await Promise.all(members.map((_, index) => started.restart(index)))
    // Started in order, each node reaches all earlier ones with its first dial, and none has to wait for a redial.
    else for (const index of members.keys()) await started.restart(index)
    await started.awaitFullMesh()
    return started
  } catch (error) {
    await started.close()
    throw error
  }
}

function nodeOptionsOf({ node = {}, processes }: ClusterOptions, index: number): NodeOptions & ProcessNodeOptions {
  const options = typeof node === 'function' ? node(index) : node
  if (typeof options !== 'object' || options === null) throw usageError('node must be an object, or return one')
  for (const name of Object.keys(options)) {
    if ((reservedOptions as readonly string[]).includes(name)) throw usageError(`node.${name} is set by the cluster`)
    if (processes === true && ![...processOptions, 'args'].includes(name)) {
      throw usageError(
        `node.${name} does not apply to a process; use ${processOptions.join(', ')}, or flags in node.args`,
      )
    }
  }
  return { name: `node-${index}`, agent: `agent-${index}`, ...options }
}
