/** A fleet of one system: its processes, their addresses, the shaper in their links, and their resource usage. */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { rm, rmdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../test/cluster/ports.ts'
import { nowUs } from './clock.ts'
import type { Contestant } from './contestant.ts'
import type { CommandName, Commands, Wire } from './control.ts'
import { Member } from './member.ts'
import { Shaper } from './shaper.ts'
import type { Address, Place } from './system.ts'
import type { Usage } from './usage.ts'

const host = '127.0.0.1'
const readyWithinMs = 60_000
const closeWithinMs = 3_000

let runHome: string | undefined

/** The data of all fleets of this process. It is removed when the process exits, even if a fleet failed. */
function newHome(): string {
  if (runHome === undefined) {
    const home = (runHome = mkdtempSync(join(tmpdir(), 'skein-convergence-')))
    // Processes that were killed a moment ago may still write.
    process.once('exit', () => rmSync(home, { recursive: true, force: true, maxRetries: 5 }))
  }
  // The previous fleet may have removed the directory.
  mkdirSync(runHome, { recursive: true, mode: 0o700 })
  return mkdtempSync(join(runHome, 'fleet-'))
}

export interface FleetOptions {
  readonly nodes: number
  /** Puts a shaper into every link. This changes the path, so figures with and without a shaper are not comparable. */
  readonly isShaped?: boolean
  /** How many of the nodes start with the fleet. `start` adds the others. The default is all. */
  readonly starting?: number
  readonly seed?: number
  /** Options for the Node.js of each process. */
  readonly nodeOptions?: readonly string[]
}

export interface NodeTaken extends Usage, Wire {}

/** The resource usage of a fleet since its start. */
export interface Taken {
  readonly nodes: readonly NodeTaken[]
  /** Absent without a hub. The bytes that it sends are those that the nodes receive. */
  readonly hub: Usage | undefined
}

/** The usage of one process between two measurements. */
export interface ProcessTook extends Partial<Wire> {
  /** `node 0`, `hub`. */
  readonly name: string
  readonly cpuSeconds: number
  /** The peak since the start of the process. */
  readonly peakBytes: number
}

export class Fleet implements AsyncDisposable {
  readonly contestant: Contestant
  readonly nodes: number
  readonly shaper: Shaper | undefined
  /** The hub as a party of the shaper, for systems that have one. */
  readonly hubParty: number | undefined
  readonly #members: Member[] = []
  #hub: Member | undefined
  #hubReplicas: readonly Address[] = []
  /** The last two measurements. */
  #snapshots: readonly Taken[] = []
  readonly #home: string
  readonly #nodeOptions: readonly string[]
  /** The address at which each party listens. */
  readonly #listen: readonly Address[]
  /** The address at which each party is dialled. */
  readonly #dialled: readonly Address[]

  private constructor(
    contestant: Contestant,
    nodes: number,
    home: string,
    listen: readonly Address[],
    shaper: Shaper | undefined,
    nodeOptions: readonly string[],
  ) {
    this.contestant = contestant
    this.nodes = nodes
    this.shaper = shaper
    this.hubParty = contestant.system.topology === 'hub' ? nodes : undefined
    this.#home = home
    this.#nodeOptions = nodeOptions
    this.#listen = listen
    this.#dialled = shaper === undefined ? listen : shaper.ports.map((port) => ({ host, port }))
  }

  static async open(contestant: Contestant, options: FleetOptions): Promise<Fleet> {
    const { nodes, isShaped = false, starting = nodes, seed = 1, nodeOptions = [] } = options
    const home = newHome()
    const listen: Address[] = []
    const parties = contestant.system.topology === 'hub' ? nodes + 1 : nodes
    for (let party = 0; party < parties; party++) listen.push({ host, port: await freePort() })
    const ports = listen.map(({ port }) => port)
    const shaper = isShaped ? await Shaper.open(ports, seed) : undefined
    const fleet = new Fleet(contestant, nodes, home, listen, shaper, nodeOptions)
    try {
      await fleet.#startHub()
      // Processes take the longest to start, so they start in parallel. Then they open one after the other.
      for (let index = 0; index < starting; index++) fleet.#process(index)
      for (let index = 0; index < starting; index++) await fleet.#open(index)
      await fleet.ready()
      return fleet
    } catch (error) {
      await fleet[Symbol.asyncDispose]()
      throw error
    }
  }

  /** The started nodes, by index. */
  get members(): readonly Member[] {
    return this.#members
  }

  member(index: number): Member {
    const member = this.#members[index]
    if (member === undefined) throw new Error(`the fleet has no node ${index}`)
    return member
  }

  /**
   * Starts a node for the first time, or restarts it with its directory after it was killed. Resolves once it is
   * open.
   */
  start(index: number): Promise<Member> {
    this.#process(index)
    return this.#open(index)
  }

  #process(index: number): void {
    this.#members[index] = new Member(`${this.contestant.id}, node ${index}`, this.#nodeOptions)
  }

  async #open(index: number): Promise<Member> {
    const { file, system, variant } = this.contestant
    const member = this.member(index)
    const dir = join(this.#home, `node-${index}`)
    mkdirSync(dir, { recursive: true })
    await this.#tellShaper()
    const { hubParty } = this
    const hub = system.topology === 'hub' && hubParty !== undefined ? addressAt(this.#dialled, hubParty) : undefined
    const servers = [hub, ...this.#hubReplicas]
    const place: Place = {
      index,
      nodes: this.nodes,
      variant: variant.name,
      dir,
      listen: addressAt(this.#listen, index),
      advertise: addressAt(this.#dialled, index),
      members: this.#dialled.slice(0, this.nodes),
      hub,
      nearest: servers[index % servers.length],
      run: this.#home.slice(-6),
    }
    const { tookUs, pids } = await member.ask('open', { system: file, place }, readyWithinMs)
    member.openedMs = tookUs / 1000
    member.pids = pids
    return member
  }

  /** Sends the same command to every started node. */
  all<Name extends CommandName>(
    name: Name,
    command: Commands[Name]['command'],
    withinMs?: number,
  ): Promise<Commands[Name]['response'][]> {
    return Promise.all(this.#members.map((member) => member.ask(name, command, withinMs)))
  }

  async ready(): Promise<void> {
    const endUs = nowUs() + 1000 * readyWithinMs
    // A node cannot have all its links before the whole fleet has started.
    const awaited = this.#members.length === this.nodes ? this.#members : []
    for (const member of awaited) {
      while (!(await member.ask('ready', {})).isReady) {
        if (nowUs() > endUs) throw new Error(`${member.name} did not become ready within ${readyWithinMs / 1000} s`)
        await sleep(20)
      }
    }
  }

  async taken(): Promise<Taken> {
    const wires = await this.all('wire', {})
    const nodes = this.#members.map((member, index) => ({
      ...member.usage(),
      ...(wires[index] as Wire),
    }))
    const taken = { nodes, hub: this.#hub?.usage() }
    this.#snapshots = [...this.#snapshots.slice(-1), taken]
    return taken
  }

  /** The usage of each process between the last two measurements. */
  get took(): readonly ProcessTook[] {
    const [before, after] = this.#snapshots
    if (before === undefined || after === undefined) return []
    const nodes = after.nodes.map(({ cpuSeconds, peakBytes, sentBytes, receivedBytes }, at) => ({
      name: `node ${at}`,
      cpuSeconds: cpuSeconds - (before.nodes[at]?.cpuSeconds ?? 0),
      peakBytes,
      sentBytes: sentBytes - (before.nodes[at]?.sentBytes ?? 0),
      receivedBytes: receivedBytes - (before.nodes[at]?.receivedBytes ?? 0),
    }))
    if (after.hub === undefined) return nodes
    const { cpuSeconds, peakBytes } = after.hub
    return [...nodes, { name: 'hub', cpuSeconds: cpuSeconds - (before.hub?.cpuSeconds ?? 0), peakBytes }]
  }

  /** Partitions some nodes from the others by blocking the shaped links between them. The hub stays with the others. */
  async cut(some: readonly number[], how: 'hold' | 'reset'): Promise<void> {
    const others = Array.from({ length: this.nodes }, (_, index) => index).filter((index) => !some.includes(index))
    if (this.hubParty !== undefined) others.push(this.hubParty)
    await this.shaper?.between(some, others, { partition: how === 'hold' ? 'blackhole' : 'reset' })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#members.map((member) => member.kill()))
    if (this.#hub !== undefined) await closeHub(this.#hub)
    this.shaper?.close()
    // A process that is being killed may still write.
    await rm(this.#home, { recursive: true, force: true, maxRetries: 5 })
    // It is not empty while other fleets exist.
    await rmdir(dirname(this.#home)).catch(() => undefined)
  }

  async #startHub(): Promise<void> {
    const { hubParty, contestant } = this
    if (hubParty === undefined) return
    const { id, file, variant } = contestant
    const hub = new Member(`${id}, hub`, this.#nodeOptions)
    this.#hub = hub
    const dir = join(this.#home, 'hub')
    mkdirSync(dir)
    const place = { variant: variant.name, dir, listen: addressAt(this.#listen, hubParty), run: this.#home.slice(-6) }
    const { pids, isElsewhere, replicas } = await hub.ask('openHub', { system: file, place })
    hub.pids = pids
    hub.isElsewhere = isElsewhere
    this.#hubReplicas = replicas
  }

  async #tellShaper(): Promise<void> {
    const parties: (readonly number[])[] = Array.from({ length: this.nodes }, (_, index) => {
      const member = this.#members[index]
      return member === undefined ? [] : [member.pid, ...member.pids]
    })
    if (this.#hub !== undefined) parties.push([this.#hub.pid, ...this.#hub.pids])
    await this.shaper?.parties(parties)
  }
}

function addressAt(addresses: readonly Address[], party: number): Address {
  const address = addresses[party]
  if (address === undefined) throw new Error(`there is no party ${party}`)
  return address
}

/** Asks the hub to close first, because it may have child processes. */
async function closeHub(hub: Member): Promise<void> {
  await Promise.race([hub.ask('close', {}).catch(() => undefined), sleep(closeWithinMs)])
  await hub.kill()
}
