/** Complete nodes with a join token, on simulated disks and a simulated network. The process must be in virtual time. */
import { randomBytes } from 'node:crypto'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Health } from '../../../packages/health/health-report.ts'
import { SkeinError } from '../../../src/base/errors.ts'
import type { Prng } from '../../../src/base/prng.ts'
import { hasJoinedBefore } from '../../../src/node/fleet/membership/first-catch-up.ts'
import { matchesSpacePattern } from '../../../src/node/fleet/membership/space-patterns.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { Admission } from '../../../src/node/security/admission.ts'
import { ephemeralIdentity } from '../../../src/node/security/identity.ts'
import { newJoinToken, parseJoinToken } from '../../../src/node/security/join-token.ts'
import { openComposed } from '../../../src/open/features.ts'
import { awaitWriterName } from '../../../src/open/open.ts'
import { openMemoryStore } from '../../../src/store/memory-store.ts'
import type { Store } from '../../../src/store/store-interface.ts'
import { redirected } from '../../../src/transport/dns.ts'
import { nodeIdOf, type Identity, type Transport } from '../../../src/transport/transport-interface.ts'
import { kill, serveHealth } from '../../support/aged/aged-fleet.ts'
import { sidecarEnd, type Deployment, type JobNode, type JobSettings } from '../../support/aged/deployment-interface.ts'
import { minuteMs } from '../../support/aged/plan.ts'
import { CrashableStore } from '../../support/store/faulty.test-kit.ts'
import { VirtualNetwork, VirtualTransport } from './network.ts'

/** What a host keeps across restarts. A replacement has another name, and so another address. */
interface Machine {
  readonly name: string
  readonly identity: Identity
  store: CrashableStore
}

interface Run {
  readonly machine: Machine
  readonly node: SkeinNode
  readonly health: () => Promise<Health>
  readonly transport: VirtualTransport
}

interface NodeParts {
  readonly name: string
  readonly store: Store
  readonly admission: Admission
  readonly transport: Transport
  readonly seeds: readonly string[]
  readonly spaces: readonly string[]
}

const ingressAddress = 'ws://ingress:7400'
/** Shorter than most faults, so that a sidecar that returns needs a snapshot. */
const retentionMs = 2 * minuteMs
const pruneTimeoutMs = 15 * minuteMs
/** That of `skein run`. */
const joinTimeoutMs = minuteMs

export class VirtualDeployment implements Deployment {
  readonly hosts: readonly number[]
  readonly network: VirtualNetwork = new VirtualNetwork()
  readonly #token = parseJoinToken(newJoinToken())
  readonly #dir: string
  readonly #random: Prng
  readonly #machines = new Map<number, Machine>()
  /** The last run of each host. */
  readonly #runs = new Map<number, Run>()
  #machinesBuilt = 0

  /** `dir` is for the keys of the members, which a node does not keep in its store. */
  constructor(hosts: number, dir: string, random: Prng) {
    this.hosts = Array.from({ length: hosts }, (_, host) => host)
    this.#dir = dir
    this.#random = random
  }

  handle(host: number): SkeinNode {
    return this.#run(host).node
  }

  idOf(host: number): string {
    return this.handle(host).id
  }

  health(host: number): Promise<Health> {
    return this.#run(host).health()
  }

  deleteSpace(host: number, space: string): Promise<unknown> {
    return this.handle(host).deleteSpace(space)
  }

  forget(host: number, member: string): Promise<unknown> {
    return this.handle(host).peers.forget(member)
  }

  async start(host: number): Promise<void> {
    const machine = this.#machines.get(host) ?? {
      name: `host-${host}-${this.#machinesBuilt++}`,
      identity: ephemeralIdentity(),
      store: new CrashableStore(),
    }
    this.#machines.set(host, machine)
    const { name, identity, store } = machine
    const dir = join(this.#dir, name)
    mkdirSync(dir, { recursive: true })
    const admission = new Admission(this.#token, identity, dir)
    await admission.load(hasJoinedBefore(store))
    const transport = new VirtualTransport(this.network, host, admission, [addressOf(machine)])
    const seeds = [...this.#machines.values()].filter((other) => other !== machine).map(addressOf)
    const node = await open({ name, store, admission, transport, seeds, spaces: ['*'] })
    this.#runs.set(host, { machine, node, transport, health: await serveHealth(node) })
  }

  async stop(host: number): Promise<void> {
    const { node, machine } = this.#run(host)
    await node.close()
    machine.store = machine.store.crashProcess()
  }

  /** The power fails. */
  async crash(host: number): Promise<void> {
    const { node, machine, transport } = this.#run(host)
    transport.hasPower = false
    await kill({ node, disconnect: () => transport.close() })
    machine.store = machine.store.crashPower('prefix', this.#random)
  }

  async leave(host: number): Promise<void> {
    await this.handle(host).leave()
  }

  loseDisk(host: number): void {
    this.#machines.delete(host)
  }

  async openJob({ name, host, spaces, isSidecar, ingress }: JobSettings): Promise<JobNode> {
    const admission = new Admission(this.#token, ephemeralIdentity())
    const direct = new VirtualTransport(this.network, isSidecar ? sidecarEnd : name, admission, [])
    const transport = redirected(direct, async (address) => {
      if (ingress === undefined) return address
      return address === ingressAddress ? addressOf(this.#run(ingress()).machine) : 'ws://firewall:7400'
    })
    const seeds = [ingress === undefined ? addressOf(this.#run(host).machine) : ingressAddress]
    const node = await open({ name, store: openMemoryStore(), admission, transport, seeds, spaces })
    await awaitWriterName(node)
    return { node, disconnect: () => direct.close(new SkeinError('peer_lost', 'the connection was reset')) }
  }

  async pruneLog(space: string): Promise<void> {
    const hasLog = (host: number): boolean => this.handle(host).replica.find(space)?.history.logBytes !== 0
    for (const endMs = performance.now() + pruneTimeoutMs; this.hosts.some(hasLog); await sleep(1_000))
      if (performance.now() > endMs) throw new Error(`the log of ${space} outlives its retention`)
  }

  #run(host: number): Run {
    return this.#runs.get(host) as Run
  }
}

function addressOf({ name }: Machine): string {
  return `ws://${name}:7400`
}

/** Does what `openNode` does, which takes neither a store nor a custom transport with keys. */
async function open({ name, store, admission, transport, seeds, spaces }: NodeParts): Promise<SkeinNode> {
  const node = await openComposed({
    store,
    node: nodeIdOf(admission.identity.publicKey),
    name,
    agent: name,
    durability: store.supports.durability,
    retention: { retentionMs, retentionBytes: 64 * 2 ** 20 },
    cacheBytes: 32 * 2 ** 20,
    randomId: () => randomBytes(8).toString('hex'),
    now: Date.now,
    network: {
      zone: '',
      fleet: '0123456789abcdef',
      spaces,
      holds: (space) => matchesSpacePattern(spaces, space),
      isDiskless: !store.supports.persistent,
      join: seeds,
      admission,
      transports: [transport],
    },
  })
  await node.firstCatchUp.whenJoinedOrStalled(joinTimeoutMs)
  return node
}
