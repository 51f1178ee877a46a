/**
 * The past of a run with `--aged`. The hosts are the run's processes. The jobs are nodes in this process, with
 * real connections, because hundreds of processes would take too long to start.
 */
import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import type { SkeinClient } from '../../packages/client/index.ts'
import type { Health } from '../../packages/health/health-report.ts'
import { libp2pPlugin } from '../../packages/libp2p/libp2p.ts'
import { peerAddress } from '../../packages/testing/cluster/network.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import { assert } from '../../src/base/assert.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { openNode } from '../../src/open/open.ts'
import { redirected } from '../../src/transport/dns.ts'
import type { Transport } from '../../src/transport/transport-interface.ts'
import { AgedFleet } from '../support/aged/aged-fleet.ts'
import { sidecarEnd, type Deployment, type JobNode, type JobSettings } from '../support/aged/deployment-interface.ts'
import { planLife } from '../support/aged/plan.ts'
import type { TestCluster, TransportKind } from './cluster.ts'
import { Findings } from './findings.ts'
import { convergenceTimeoutMs, type Fleet } from './fleet.ts'

const retentionBytes = 2 ** 20
/** For every `skein up` of an aged fleet. */
export const agedArgs: readonly string[] = ['--retention-bytes', String(retentionBytes)]

const ballastBytes = 32 * 1024
const intervalMs = 500
/** Long enough for silent connections to time out. */
const maxFaultMs = 20_000

export class Past {
  readonly findings: Findings = new Findings()
  readonly #deployment: ProcessDeployment
  readonly #fleet: AgedFleet

  constructor({ cluster, settings }: Fleet, print: (line: string) => void) {
    const { problems, count } = this.findings
    const startMs = performance.now()
    const log = (line: string): void =>
      print(`  ${((performance.now() - startMs) / 1000).toFixed(0).padStart(4)} s  ${line}`)
    const violate = (rule: string, message: string): void => {
      if (problems.some((problem) => problem.startsWith(`[${rule}]`))) return count(`further violations: ${rule}`)
      problems.push(`[${rule}] ${message}`)
      log(`[${rule}] ${message}`)
    }
    this.#deployment = new ProcessDeployment(cluster, settings.transport ?? 'ws')
    this.#fleet = new AgedFleet(this.#deployment, { intervalMs, maxFaultMs, log, count, violate })
  }

  /** Leaves sidecars behind, which go on writing through the faults of the campaign. */
  async live(seed: number): Promise<void> {
    const { eras, incidents } = planLife(seed, this.#deployment.hosts.length)
    await this.#fleet.age(eras)
    for (const incident of incidents) await this.#fleet.undergo(incident)
    await this.#fleet.stopAgents()
  }

  /** Ends the sidecars, and requires that the hosts have lost nothing of the past. */
  judge(): Promise<void> {
    return this.#fleet.finish()
  }

  close(): Promise<void> {
    return this.#fleet.close()
  }
}

class ProcessDeployment implements Deployment {
  readonly hosts: readonly number[]
  readonly network: Proxies
  readonly #cluster: TestCluster
  readonly #transport: TransportKind
  /** The port at which sidecars reach each host. */
  readonly #sidecarPorts: readonly Promise<number>[]

  constructor(cluster: TestCluster, transport: TransportKind) {
    assert(cluster.network instanceof Proxies, 'an aged fleet runs behind proxies')
    this.hosts = cluster.members.map(({ index }) => index)
    this.network = cluster.network
    this.#cluster = cluster
    this.#transport = transport
    this.#sidecarPorts = this.hosts.map((host) => this.network.listen(sidecarEnd, host))
  }

  handle(host: number): SkeinClient {
    return this.#cluster.member(host).handle
  }

  idOf(host: number): string {
    return this.#cluster.member(host).id
  }

  health(host: number): Promise<Health> {
    return this.handle(host).call('health', {})
  }

  deleteSpace(host: number, space: string): Promise<unknown> {
    return this.handle(host).call('deleteSpace', { space })
  }

  forget(host: number, node: string): Promise<unknown> {
    return this.handle(host).call('forget', { node })
  }

  async start(host: number): Promise<void> {
    await this.#cluster.restart(host)
    await this.#cluster.awaitFullMesh()
  }

  stop(host: number): Promise<void> {
    return this.#cluster.stop(host)
  }

  crash(host: number): Promise<void> {
    return this.#cluster.kill(host)
  }

  async leave(host: number): Promise<void> {
    await this.handle(host).call('leave', {})
    // The node exits by itself a little later, which would count as a crash.
    await this.#cluster.stop(host)
  }

  loseDisk(host: number): void {
    this.#cluster.member(host).loseDisk()
  }

  async openJob({ name, host, spaces, isSidecar, ingress }: JobSettings): Promise<JobNode> {
    const { addresses, joinToken } = this.#cluster
    const transport = this.#transport
    const seed = ingress === undefined ? this.#cluster.member(host).address : peerAddress(transport, '127.0.0.1', 1)
    const route = async (address: string): Promise<string> => {
      if (ingress !== undefined && address !== seed) throw new SkeinError('peer_unreachable', `no route to ${address}`)
      const port = await this.#sidecarPorts[ingress?.() ?? addresses.indexOf(address)]
      return isSidecar && port !== undefined ? peerAddress(transport, '127.0.0.1', port) : address
    }
    const transports: Transport[] = []
    const wrapTransport = (inner: Transport): Transport => {
      transports.push(inner)
      return redirected(inner, route)
    }
    const plugins = [{ ...(transport === 'libp2p' && libp2pPlugin), name: 'aged', wrapTransport }]
    const node = await openNode({ memory: true, name, spaces, join: seed, joinToken, transport, plugins, observer: {} })
    return {
      node,
      disconnect: async () => {
        await Promise.all(transports.map((each) => each.close()))
      },
    }
  }

  /** Overwrites one value until the log has had twice its limit. */
  async pruneLog(space: string): Promise<void> {
    const ballast = this.handle(0).space(space).register('ballast')
    for (let bytes = 0; bytes < 2 * retentionBytes; bytes += ballastBytes)
      await ballast.set(randomBytes(ballastBytes).toString('base64'))
    await ballast.set('').reached({ peers: this.hosts.length - 1, timeoutMs: convergenceTimeoutMs })
    for (const endMs = performance.now() + convergenceTimeoutMs; ; await sleep(intervalMs)) {
      const statuses = (await Promise.all(this.hosts.map((host) => this.handle(host).spaces()))).flat()
      if (statuses.every(({ name, logBytes }) => name !== space || logBytes < 2 * retentionBytes)) return
      if (performance.now() > endMs) throw new Error(`the log of ${space} stays above its retention`)
    }
  }
}
