/** The servers of one system, with a shaper in the links between them. Clients reach the servers directly. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { Reaper } from '../../packages/testing/cluster/reaper.ts'
import { freePort } from '../../test/cluster/ports.ts'
import { Shaper } from '../convergence/shaper.ts'

export const hosts: readonly number[] = [0, 1, 2]

/** `rejected` means that the entry has changed since the read. Any other failure is thrown. */
export type SwapOutcome = 'inTurn' | 'withoutTurn' | 'rejected'

export interface Read {
  /** Undefined if the entry is absent. */
  readonly value: number | undefined
  /** Writes the value, unless the entry has changed since this read. */
  swap(value: number): Promise<SwapOutcome>
}

export interface Entries {
  get(key: string): Promise<Read>
  /** Creates the entry if it is absent, without a read. */
  create(key: string, value: number): Promise<SwapOutcome>
}

/** It knows all servers, and uses that of its own host until it fails. */
export interface Client extends Entries, AsyncDisposable {}

export interface Deployment extends AsyncDisposable {
  readonly name: string
  readonly servers: Servers
  /** Starts the server of a host, with the data that it had. */
  start(host: number): Promise<void>
  /** Waits until all servers are in contact. Returns the host that orders the writes: the home, or the leader. */
  settled(): Promise<number>
  connect(host: number): Promise<Client>
}

/** The process of a server. Disposing of it kills it. */
export interface Server extends AsyncDisposable {
  readonly pid: number | undefined
  /** Shuts it down gracefully. */
  stop(): Promise<void>
}

export function spawnServer(program: string, args: readonly string[]): Server {
  const child = spawn(program, args, { stdio: ['ignore', 'ignore', 'inherit'] })
  const exited = once(child, 'exit')
  const reaper = new Reaper(undefined)
  reaper.watch(child)
  const end = async (signal: NodeJS.Signals): Promise<void> => {
    child.kill(signal)
    await exited
    await reaper.close()
  }
  return { pid: child.pid, stop: () => end('SIGTERM'), [Symbol.asyncDispose]: () => end('SIGKILL') }
}

export class Servers implements AsyncDisposable {
  readonly hosts: readonly number[]
  /** The port on which each server listens for the others. They dial it at `shaper.ports`. */
  readonly ports: readonly number[]
  readonly shaper: Shaper
  readonly #servers: Server[] = []
  #delayMs = 0

  private constructor(ports: readonly number[], shaper: Shaper) {
    this.hosts = [...ports.keys()]
    this.ports = ports
    this.shaper = shaper
  }

  static async open(hostCount: number = hosts.length): Promise<Servers> {
    const ports = await freePorts(hostCount)
    return new Servers(ports, await Shaper.open(ports, 1))
  }

  /** Takes over the new process of a host. Until then, the shaper resets the connections that it dials. */
  async adopt(host: number, server: Server): Promise<void> {
    this.#servers[host] = server
    await this.shaper.parties(this.hosts.map((at) => [this.#servers[at]?.pid ?? []].flat()))
  }

  /** Sets the one-way delay of all links, and ends any partition. */
  async delay(delayMs: number = this.#delayMs): Promise<void> {
    this.#delayMs = delayMs
    await this.shaper.between(this.hosts, this.hosts, { delayMs })
  }

  isolate(host: number): Promise<void> {
    return this.shaper.between([host], this.hosts, { delayMs: this.#delayMs, partition: 'blackhole' })
  }

  pidOf(host: number): number | undefined {
    return this.#servers[host]?.pid
  }

  signal(host: number, signal: NodeJS.Signals): void {
    const pid = this.pidOf(host)
    if (pid !== undefined) process.kill(pid, signal)
  }

  async stop(host: number): Promise<void> {
    await using server = this.#servers[host]
    await server?.stop()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const server of this.#servers) await server[Symbol.asyncDispose]()
    this.shaper.close()
  }
}

export async function freePorts(count: number = hosts.length): Promise<number[]> {
  const ports: number[] = []
  while (ports.length < count) ports.push(await freePort())
  return ports
}

/** Returns the hosts, beginning with this one. */
export function hostsFrom(first: number, among: readonly number[] = hosts): number[] {
  return among.map((offset) => (first + offset) % among.length)
}

/** Connects a client on each host. The first is on the host that orders the writes, which is returned too. */
export async function connectAll<Connected extends Client>(
  stack: AsyncDisposableStack,
  deployment: Pick<Deployment, 'servers' | 'settled'> & { connect(host: number): Promise<Connected> },
): Promise<{ readonly leader: number; readonly clients: readonly Connected[] }> {
  const leader = await deployment.settled()
  const clients: Connected[] = []
  for (const host of hostsFrom(leader, deployment.servers.hosts))
    clients.push(stack.use(await deployment.connect(host)))
  return { leader, clients }
}

export function sleepUntil(atMs: number): Promise<void> {
  return sleep(Math.max(0, atMs - performance.now()))
}
