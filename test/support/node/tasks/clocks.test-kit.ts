/** Nodes in one process that share a fake wall clock, on a network that can be partitioned. */
import { randomBytes } from 'node:crypto'
import { onTestFinished } from 'vitest'
import type { Arbiter } from '../../../../src/tasks/driver/arbiter/arbiter-interface.ts'
import type { Store } from '../../../../src/store/store-interface.ts'
import type { Transport } from '../../../../src/transport/transport-interface.ts'
import type { SkeinNode } from '../../../../src/node/node.ts'
import { openComposed } from '../../../../src/open/features.ts'

export interface FleetOptions {
  readonly network: {
    transport(options: { readonly address: string }): Transport
    freeze(address: string): void
    thaw(address: string): void
  }
  readonly openStore: () => Store
  readonly arbiter?: Arbiter | undefined
}

export class Fleet {
  readonly #options: FleetOptions
  readonly #startedMs = performance.now()
  #frozenElapsedMs: number | undefined
  readonly #addresses: string[] = []
  /** The wall time of all nodes. */
  nowMs: number

  constructor(start: string, options: FleetOptions) {
    this.#options = options
    this.nowMs = Date.parse(start)
  }

  async open(): Promise<SkeinNode> {
    const { network, openStore, arbiter } = this.#options
    const address = `memory:${this.#addresses.length}`
    const node = await openComposed({
      store: openStore(),
      agent: address,
      durability: 'memory',
      retention: { retentionMs: 1e12, retentionBytes: 1e12 },
      cacheBytes: 1e6,
      ...(arbiter && { arbiter: { name: 'memory', open: () => arbiter } }),
      randomId: () => randomBytes(8).toString('hex'),
      now: () => Math.round(this.nowMs + this.#elapsedMs()),
      network: {
        transports: [network.transport({ address })],
        join: this.#addresses,
        zone: '',
        fleet: 'f1ee7f1ee7f1ee70',
        holds: () => true,
      },
    })
    this.#addresses.push(address)
    onTestFinished(() => node.close())
    await node.firstCatchUp.whenJoined(60_000)
    return node
  }

  /**
   * Time stands still during synchronous work. A transaction reads the clock more than once, so a stall of the process
   * would otherwise date an attempt later than the reservation that it made in the same transaction.
   */
  #elapsedMs(): number {
    if (this.#frozenElapsedMs === undefined) {
      this.#frozenElapsedMs = performance.now() - this.#startedMs
      queueMicrotask(() => (this.#frozenElapsedMs = undefined))
    }
    return this.#frozenElapsedMs
  }

  /** Partitions the nodes. Their messages are held until `heal` is called. */
  partition(): void {
    for (const address of this.#addresses) this.#options.network.freeze(address)
  }

  heal(): void {
    for (const address of this.#addresses) this.#options.network.thaw(address)
  }
}
