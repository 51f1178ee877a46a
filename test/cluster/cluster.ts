/**
 * The cluster of `skein/testing`, extended for Skein's own suites: its nodes are `TestMember`s, its network may consist
 * of namespaces, and the test may set any rule on any link.
 */
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '../../packages/client/index.ts'
import { Cluster } from '../../packages/testing/cluster/cluster.ts'
import { describeDivergence, differencesIn, divergentSpaces } from '../../packages/testing/cluster/convergence.ts'
import type { Network, NodeEndpoint } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { Reaper } from '../../packages/testing/cluster/reaper.ts'
import type { Prng } from '../../src/base/prng.ts'
import { newJoinToken } from '../../src/node/security/join-token.ts'
import { ClientLinks } from './client-links.ts'
import { currentProgram, TestMember } from './member.ts'
import { Namespaces } from './namespaces.ts'

export type NetworkKind = 'proxies' | 'namespaces'
export type TransportKind = NodeEndpoint['transport']

export interface TestClusterSettings {
  readonly count: number
  /** Adds a further node, the guest, whose disk the test may take away. */
  readonly hasGuest?: boolean
  /** The directory for the data and logs of the nodes. It is kept. */
  readonly home: string
  /** Draws the jitter and packet loss of the proxies. */
  readonly random: Prng
  /** The name of the source patch for every node; see alterations.ts. */
  readonly alteration?: string | undefined
  readonly network?: NetworkKind
  readonly transport?: TransportKind
  /** Enables `TestMember.skew`. */
  readonly hasAdjustableClocks?: boolean
  /** Enables `TestMember.measureMemory`. */
  readonly hasMemoryProbes?: boolean
  /** Returns further arguments for a node's `skein up`. */
  readonly args?: (index: number) => readonly string[]
}

const pollMs = 200

export interface CommandOutput {
  readonly code: number
  readonly out: string
  readonly error: string
}

export class TestCluster extends Cluster<SkeinClient> {
  readonly members: readonly TestMember[]
  /** The members without the guest, which is the last. */
  readonly hosts: readonly TestMember[]
  readonly network: Network
  readonly clientLinks: ClientLinks

  private constructor(
    members: readonly TestMember[],
    hosts: number,
    network: Network,
    reaper: Reaper,
    dir: string,
    joinToken: string,
  ) {
    super({ members, network, reaper, dir, joinToken })
    this.members = members
    this.hosts = members.slice(0, hosts)
    this.network = network
    this.clientLinks = new ClientLinks()
  }

  /** Prepares a cluster without starting its nodes, so that the test can first change their programs or directories. */
  static async open(settings: TestClusterSettings): Promise<TestCluster> {
    const {
      home,
      random,
      alteration,
      transport = 'ws',
      hasAdjustableClocks = false,
      hasMemoryProbes = false,
      args,
    } = settings
    const count = settings.count + (settings.hasGuest === true ? 1 : 0)
    const network =
      settings.network === 'namespaces' ? new Namespaces(count) : new Proxies(() => random.uint32() / 2 ** 32)
    const reaper = new Reaper(undefined)
    const joinToken = newJoinToken()
    const members = (await network.openEndpoints(count, transport)).map((endpoint, index) => {
      const options = { args: args?.(index) ?? [] }
      const namespace = network instanceof Namespaces ? network.nameOf(index) : undefined
      const config = { index, home: join(home, `node-${index}`), endpoint, joinToken, reaper, options }
      return new TestMember(config, {
        alteration,
        namespace,
        hasAdjustableClock: hasAdjustableClocks,
        hasMemoryProbe: hasMemoryProbes,
      })
    })
    return new TestCluster(members, settings.count, network, reaper, home, joinToken)
  }

  async startAll(): Promise<void> {
    await Promise.all(this.members.map(({ index }) => this.restart(index)))
  }

  override async kill(index: number): Promise<void> {
    await super.kill(index)
    this.clientLinks.route(index, undefined)
  }

  override async stop(index: number): Promise<void> {
    await super.stop(index)
    this.clientLinks.route(index, undefined)
  }

  override async restart(index: number): Promise<SkeinClient> {
    await this.stop(index)
    const client = await super.restart(index)
    this.clientLinks.route(index, this.member(index).url)
    return client
  }

  override async close(): Promise<void> {
    await Promise.all([super.close(), this.clientLinks.close()])
  }

  member(index: number): TestMember {
    const member = this.members[index]
    if (member === undefined) throw new Error(`there is no node ${index}`)
    return member
  }

  /** Waits for convergence. Returns the reason why the nodes did not converge as a list of at most one problem. */
  async convergenceProblems(timeoutMs: number): Promise<string[]> {
    try {
      await this.converged({ timeoutMs })
      return []
    } catch (error) {
      return [(error as Error).message]
    }
  }

  /** The same for one space, while callers may go on writing to others. */
  async spaceConvergenceProblems(space: string, timeoutMs: number): Promise<string[]> {
    for (const endMs = performance.now() + timeoutMs; ; await sleep(pollMs)) {
      const divergent = (await divergentSpaces(this.members)).find(({ name }) => name === space)
      const stats = await Promise.all(this.members.map(({ handle }) => handle.conflicts.stats()))
      const isEvaluated = stats.flat().every((each) => each.space !== space || each.pending === 0)
      if (divergent === undefined && isEvaluated) return []
      if (performance.now() < endMs) continue
      const lines = divergent
        ? describeDivergence(divergent, await differencesIn(divergent))
        : ['conflicts are pending']
      return [[`${space} did not converge within ${timeoutMs} ms`, ...lines].join('\n')]
    }
  }

  /** Describes every exit of a node that the test did not cause. */
  get crashes(): string[] {
    return this.members.flatMap(({ crashes }) => crashes)
  }

  /** Returns how often the nodes have logged this line. */
  countLogged(line: string): number {
    const lines = this.members.flatMap(({ logFile }) => readFileSync(logFile, 'utf8').split('\n'))
    return lines.filter((each) => each === line).length
  }

  /** Runs a command of the current version. */
  skein(...args: readonly string[]): Promise<CommandOutput> {
    return new Promise((resolve) => {
      execFile(process.execPath, [currentProgram, ...args], { timeout: 60_000 }, (failed, out, error) => {
        const code = failed === null ? 0 : typeof failed.code === 'number' ? failed.code : -1
        resolve({ code, out, error })
      })
    })
  }
}
