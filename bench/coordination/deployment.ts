/** Three servers of one system, with a shaper in the links between them. Clients reach the servers directly. */
import { spawn, type ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../test/cluster/ports.ts'
import { Shaper } from '../convergence/shaper.ts'

export const hosts: readonly number[] = [0, 1, 2]

/** `rejected` means that the entry has changed since the read. Any other failure is thrown. */
export type SwapOutcome = 'confirmed' | 'unconfirmed' | 'rejected'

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

const running = new Set<ChildProcess>()
process.on('exit', () => {
  for (const child of running) child.kill('SIGKILL')
})

export class Servers implements AsyncDisposable {
  /** The port on which each server listens for the others. They dial it at `shaper.ports`. */
  readonly ports: readonly number[]
  readonly shaper: Shaper
  readonly #children: ChildProcess[] = []
  #delayMs = 0

  private constructor(ports: readonly number[], shaper: Shaper) {
    this.ports = ports
    this.shaper = shaper
  }

  static async open(): Promise<Servers> {
    const ports = await freePorts()
    return new Servers(ports, await Shaper.open(ports, 1))
  }

  async spawn(host: number, program: string, args: readonly string[]): Promise<ChildProcess> {
    const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'inherit'] })
    running.add(child)
    child.once('exit', () => running.delete(child))
    this.#children[host] = child
    await this.shaper.parties(hosts.map((at) => [this.#children[at]?.pid ?? []].flat()))
    return child
  }

  /** Sets the one-way delay of all links, and ends any partition. */
  async delay(delayMs: number = this.#delayMs): Promise<void> {
    this.#delayMs = delayMs
    await this.shaper.between(hosts, hosts, { delayMs })
  }

  isolate(host: number): Promise<void> {
    return this.shaper.between([host], hosts, { delayMs: this.#delayMs, partition: 'blackhole' })
  }

  signal(host: number, signal: NodeJS.Signals): void {
    this.#children[host]?.kill(signal)
  }

  async stop(host: number, signal: NodeJS.Signals): Promise<void> {
    const child = this.#children[host]
    if (child === undefined || !running.has(child)) return
    child.kill(signal)
    await once(child, 'exit')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(hosts.map((host) => this.stop(host, 'SIGKILL')))
    this.shaper.close()
  }
}

export async function freePorts(): Promise<number[]> {
  const ports: number[] = []
  for (const host of hosts) ports[host] = await freePort()
  return ports
}

/** Returns the hosts, beginning with this one. */
export function hostsFrom(first: number): number[] {
  return hosts.map((offset) => (first + offset) % hosts.length)
}

/** Connects a client on each host. The first is on the host that orders the writes, which is returned too. */
export async function connectAll<Connected extends Client>(
  stack: AsyncDisposableStack,
  deployment: { settled(): Promise<number>; connect(host: number): Promise<Connected> },
): Promise<{ readonly leader: number; readonly clients: readonly Connected[] }> {
  const leader = await deployment.settled()
  const clients: Connected[] = []
  for (const host of hostsFrom(leader)) clients.push(stack.use(await deployment.connect(host)))
  return { leader, clients }
}

export function sleepUntil(atMs: number): Promise<void> {
  return sleep(Math.max(0, atMs - performance.now()))
}
