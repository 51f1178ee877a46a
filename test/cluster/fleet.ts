/** The nodes and the clients of a run. They stay the same through all of its rounds. */
import { cpSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { connect } from '../../packages/client/index.ts'
import { Proxies } from '../../packages/testing/cluster/proxies.ts'
import type { Prng } from '../../src/base/prng.ts'
import { PythonProcess, pythonForms } from '../support/python-proxy.ts'
import { hasPython, pythonClientDir } from '../support/python.test-kit.ts'
import { Connection, type ConnectionSettings } from './agent.ts'
import { alterations } from './alterations.ts'
import { TestCluster, type NetworkKind, type TransportKind } from './cluster.ts'
import { Endpoints } from './escalations.ts'
import { archive, fillArchive } from './newcomer.ts'

export interface FleetSettings {
  readonly seed: number
  /** The number of hosts, without the guest. */
  readonly nodes: number
  readonly home: string
  readonly alteration?: string | undefined
  readonly network?: NetworkKind
  readonly transport?: TransportKind
}

interface NodeSettings {
  readonly hasAdjustableClocks: boolean
  readonly hasMemoryProbes?: boolean
  /** Further arguments for every `skein up`. */
  readonly args?: readonly string[]
}

export const convergenceTimeoutMs = 60_000
/** Shorter than many faults. */
const impatientTimeoutMs = 3_000
const roamingTimeoutMs = 10_000

export class Fleet {
  readonly settings: FleetSettings
  readonly cluster: TestCluster
  readonly endpoints: Endpoints
  readonly typescript: readonly Connection[]
  readonly python: readonly Connection[]
  readonly #interpreter: PythonProcess | undefined

  private constructor(settings: FleetSettings, cluster: TestCluster, endpoints: Endpoints) {
    const { home, alteration, nodes, seed } = settings
    this.settings = settings
    this.cluster = cluster
    this.endpoints = endpoints
    this.#interpreter = hasPython ? startPython(home, alteration) : undefined
    this.typescript = typescriptClients(nodes)
    this.python = this.#interpreter ? pythonClients(this.#interpreter, nodes, this.typescript.length, seed) : []
  }

  static async open(settings: FleetSettings, random: Prng, { args = [], ...rest }: NodeSettings): Promise<Fleet> {
    const endpoints = new Endpoints(join(settings.home, 'endpoints'))
    const cluster = await TestCluster.open({
      ...settings,
      ...rest,
      count: settings.nodes,
      hasGuest: true,
      random,
      args: () => [...endpoints.args, ...args],
    })
    return new Fleet(settings, cluster, endpoints)
  }

  get connections(): Connection[] {
    return [...this.typescript, ...this.python]
  }

  get stats(): Record<string, number> {
    const { network } = this.cluster
    const counts = network instanceof Proxies ? Object.entries<number>({ ...network.stats }) : []
    return Object.fromEntries(counts.map(([name, count]) => [`network: ${name}`, count]))
  }

  /** `age` runs once the nodes are linked, and before any client connects. */
  async start(random: Prng, age?: () => Promise<void>): Promise<void> {
    const { cluster } = this
    await cluster.startAll()
    await cluster.awaitFullMesh()
    await age?.()
    await fillArchive(cluster.member(0).handle, random)
    // The sidecars of an aged fleet keep writing to other spaces.
    const [problem] = await cluster.spaceConvergenceProblems(archive, convergenceTimeoutMs)
    if (problem !== undefined) throw new Error(problem)
    await Promise.all(this.connections.map((connection) => connection.open(cluster)))
  }

  async close(): Promise<void> {
    await Promise.all(this.connections.map((connection) => connection.close()))
    await this.cluster.close()
    this.#interpreter?.[Symbol.dispose]()
  }
}

/** One client stays with each host. Two more may use any host. */
function typescriptClients(nodes: number): Connection[] {
  const hosts = Array.from({ length: nodes }, (_, node) => node)
  // Some calls wait out every fault and are resent, and others are given up.
  const staying = hosts.map((node) => ({ nodes: [node], timeoutMs: node % 2 === 0 ? Infinity : impatientTimeoutMs }))
  const roaming = [hosts, hosts.toReversed()].map((order) => ({ nodes: order, timeoutMs: roamingTimeoutMs }))
  return [...staying, ...roaming].map(
    (settings, number) => new Connection({ ...settings, number, name: `agent-${number}`, connect }),
  )
}

/** Starts Python on a copy of its client, to which the alteration applies. */
function startPython(home: string, alteration: string = ''): PythonProcess {
  const sources = 'clients/python/skein_client'
  cpSync(join(pythonClientDir, 'skein_client'), join(home, sources), { recursive: true })
  for (const { file, from, to } of alterations[alteration]?.edits ?? []) {
    const path = join(home, file)
    if (file.startsWith(sources))
      writeFileSync(
        path,
        readFileSync(path, 'utf8').replace(from, () => to),
      )
  }
  return new PythonProcess(join(home, sources, '..'))
}

/** Of each Python client, one stays with a host, and one may use any. The seed decides which waits. */
function pythonClients(python: PythonProcess, nodes: number, firstNumber: number, seed: number): Connection[] {
  const clients = pythonForms.flatMap((form, at) => {
    const hosts = Array.from({ length: nodes }, (_, node) => (node + at + seed) % nodes)
    const open: ConnectionSettings['connect'] = (options) => python.connect(form, options)
    const timeoutMs = (at + seed) % 2 === 0 ? Infinity : impatientTimeoutMs
    return [
      { name: `${form}-staying`, nodes: hosts.slice(0, 1), timeoutMs, connect: open },
      { name: `${form}-roaming`, nodes: hosts, timeoutMs: roamingTimeoutMs, connect: open },
    ]
  })
  return clients.map((settings, at) => new Connection({ ...settings, number: firstNumber + at }))
}
