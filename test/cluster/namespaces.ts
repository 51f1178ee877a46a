/**
 * A network in which each node has its own network namespace, connected to a bridge by a veth pair. Unlike with the
 * proxies, packets are really lost, TCP retransmits them, and a dial into a partition gets no response. It requires
 * root. To block one direction, the sender gets a neighbour entry with a hardware address that does not exist, so every
 * partition is a blackhole. Delay, jitter, rate and loss require netem, which not every kernel has.
 */
import { execFileSync } from 'node:child_process'
import { Network, peerAddress, type NodeEndpoint } from '../../packages/testing/cluster/network.ts'

function ip(...args: readonly string[]): void {
  execFileSync('ip', [...args], { stdio: 'pipe' })
}

/** The reason why this network cannot be used here, or undefined if it can. */
export function namespacesUnavailableReason(): string | undefined {
  if (process.platform !== 'linux' || process.getuid?.() !== 0) return 'they require root on Linux'
  const name = `skein-${process.pid}-try`
  try {
    ip('netns', 'add', name)
    try {
      ip('-n', name, 'link', 'add', 'try0', 'type', 'veth', 'peer', 'name', 'try1')
      ip('-n', name, 'link', 'add', 'bridge0', 'type', 'bridge')
    } finally {
      ip('netns', 'del', name)
    }
    return undefined
  } catch (error) {
    return `ip cannot create them: ${(error as Error).message.trim().split('\n').at(-1) ?? ''}`
  }
}

/** A hardware address that does not exist, from the range for local use. */
const unusedHardwareAddress = '02:00:00:00:00:01'
const subnet = '10.231.7'
const peerPort = 7400

export class Namespaces extends Network {
  readonly #nodes: readonly number[]
  readonly #hasNetem: boolean
  /** The directions that are blocked in the kernel, as `from>to`. */
  readonly #blocked = new Set<string>()
  /** The netem parameters that are set in the kernel, by sender. */
  readonly #shaping = new Map<number, string>()

  constructor(count: number) {
    super()
    this.#nodes = Array.from({ length: count }, (_, node) => node)
    process.once('exit', this.#remove)
    const hub = this.nameOf('hub')
    ip('netns', 'add', hub)
    ip('-n', hub, 'link', 'add', 'bridge0', 'type', 'bridge')
    ip('-n', hub, 'link', 'set', 'bridge0', 'up')
    for (const node of this.#nodes) {
      const name = this.nameOf(node)
      ip('netns', 'add', name)
      ip('-n', name, 'link', 'set', 'lo', 'up')
      ip('-n', name, 'link', 'add', 'eth0', 'type', 'veth', 'peer', 'name', `port${node}`, 'netns', hub)
      ip('-n', hub, 'link', 'set', `port${node}`, 'master', 'bridge0', 'up')
      ip('-n', name, 'addr', 'add', `${hostOf(node)}/24`, 'dev', 'eth0')
      ip('-n', name, 'link', 'set', 'eth0', 'up')
    }
    this.#hasNetem = hasNetem()
  }

  /** Returns the name of a node's namespace. */
  nameOf(node: number | 'hub'): string {
    return `skein-${process.pid}-${node}`
  }

  async openEndpoints(count: number, transport: NodeEndpoint['transport']): Promise<NodeEndpoint[]> {
    const addresses = Array.from({ length: count }, (_, node) => peerAddress(transport, hostOf(node), peerPort))
    return addresses.map((advertise, node) => ({
      transport,
      listen: `${hostOf(node)}:${peerPort}`,
      advertise,
      join: addresses.filter((address) => address !== advertise),
      redirects: {},
      bound: () => undefined,
    }))
  }

  /** Does nothing, because the kernel resets the connections of a killed process. */
  override disconnect(): void {}

  async close(): Promise<void> {
    process.off('exit', this.#remove)
    this.#remove()
  }

  protected applyRules(): void {
    for (const from of this.#nodes) {
      for (const to of this.#nodes) this.#setBlocked(from, to, this.rule(from, to).partition !== 'none')
      if (this.#hasNetem) this.#shape(from)
    }
  }

  readonly #remove = (): void => {
    for (const node of ['hub' as const, ...this.#nodes]) {
      try {
        ip('netns', 'del', this.nameOf(node))
      } catch {
        // The namespace does not exist.
      }
    }
  }

  #setBlocked(from: number, to: number, isBlocked: boolean): void {
    const direction = `${from}>${to}`
    if (this.#blocked.has(direction) === isBlocked) return
    const neighbour = ['-n', this.nameOf(from), 'neigh']
    if (isBlocked) {
      ip(...neighbour, 'replace', hostOf(to), 'lladdr', unusedHardwareAddress, 'dev', 'eth0', 'nud', 'permanent')
      this.#blocked.add(direction)
    } else {
      ip(...neighbour, 'del', hostOf(to), 'dev', 'eth0')
      this.#blocked.delete(direction)
    }
  }

  /** One queueing discipline applies to everything that a node sends, so its slowest link decides. */
  #shape(from: number): void {
    const rules = this.#nodes.map((to) => this.rule(from, to))
    const max = (field: 'delayMs' | 'jitterMs' | 'loss'): number => Math.max(...rules.map((rule) => rule[field]))
    const bytesPerSecond = Math.min(...rules.map((rule) => rule.bytesPerSecond))
    const parameters = [
      'delay',
      `${max('delayMs')}ms`,
      `${max('jitterMs')}ms`,
      ...(Number.isFinite(bytesPerSecond) ? ['rate', `${Math.ceil(bytesPerSecond * 8)}bit`] : []),
      ...(max('loss') > 0 ? ['loss', `${100 * max('loss')}%`] : []),
    ]
    if (this.#shaping.get(from) === parameters.join(' ')) return
    this.#shaping.set(from, parameters.join(' '))
    setNetem(this.nameOf(from), parameters)
  }
}

function hostOf(node: number): string {
  return `${subnet}.${node + 1}`
}

function setNetem(namespace: string, parameters: readonly string[]): void {
  const args = ['-n', namespace, 'qdisc', 'replace', 'dev', 'eth0', 'root', 'netem', ...parameters]
  execFileSync('tc', args, { stdio: 'pipe' })
}

export function hasNetem(): boolean {
  try {
    execFileSync('unshare', ['--net', 'tc', 'qdisc', 'replace', 'dev', 'lo', 'root', 'netem'], { stdio: 'pipe' })
    return true
  } catch {
    return false
  }
}
