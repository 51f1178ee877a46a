/** The memory network of `skein/testing`, with faults by address, for tests that open their nodes themselves. */
import { MemoryNetwork as BaseNetwork } from '../../../packages/testing/cluster/memory-network.ts'
import { healthyLink, type LinkEnd, type LinkRule } from '../../../packages/testing/cluster/network.ts'

export class MemoryNetwork extends BaseNetwork {
  readonly #frozen = new Set<string>()
  #isolated: ReadonlySet<string> = new Set()

  /** Stops delivery on all connections to and from that address, without losing messages. */
  freeze(address: string): void {
    this.#frozen.add(address)
    this.applyRules()
  }

  thaw(address: string): void {
    this.#frozen.delete(address)
    this.applyRules()
  }

  /** Separates these addresses from all others: connections across the partition are reset, and dials fail. */
  partition(addresses: readonly string[]): void {
    this.#isolated = new Set(addresses)
    this.applyRules()
  }

  heal(): void {
    this.partition([])
  }

  override rule(from: LinkEnd, to: LinkEnd): LinkRule {
    const [sender, receiver] = [`memory:${from}`, `memory:${to}`]
    if (this.#isolated.has(sender) !== this.#isolated.has(receiver)) return { ...healthyLink, partition: 'reset' }
    if (this.#frozen.has(sender) || this.#frozen.has(receiver)) return { ...healthyLink, partition: 'blackhole' }
    return super.rule(from, to)
  }
}
