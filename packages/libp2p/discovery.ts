/**
 * Turns the peers that libp2p finds into members. Anyone can announce itself, so a candidate must first prove the fleet
 * key, which also reveals its node id and an address that works. libp2p may report a peer only once, and the first
 * attempt may fail, so a candidate is retried with backoff for as long as it is not a live member.
 */
import type { Libp2pTransportOptions } from '@skein/core/transport'

export type ProbeResult =
  | { readonly kind: 'member'; readonly node: string }
  /** The peer does not run Skein. */
  | { readonly kind: 'foreign' }
  | { readonly kind: 'failed' }

type Membership = Pick<NonNullable<Libp2pTransportOptions['discover']>, 'found' | 'isAlive'>

interface Candidate {
  readonly addresses: readonly string[]
  /** The node id that the peer last proved. */
  node: string | undefined
  retryMs: number
  timer: NodeJS.Timeout | undefined
}

/** Beyond this limit, the oldest candidate is dropped. */
const maxCandidates = 256
const maxAddresses = 16
const maxConcurrentProbes = 4
const minRetryMs = 1_000
const maxRetryMs = 60_000

export class Discovery {
  readonly #membership: Membership
  readonly #probe: (address: string) => Promise<ProbeResult>
  /** By peer id, oldest first. */
  readonly #candidates = new Map<string, Candidate>()
  /** The peer ids of the candidates that wait for their attempt. */
  readonly #due = new Set<string>()
  #probes = 0
  #isClosed = false

  /** `probe` must not reject. */
  constructor(membership: Membership, probe: (address: string) => Promise<ProbeResult>) {
    this.#membership = membership
    this.#probe = probe
  }

  add(peer: string, allAddresses: readonly string[]): void {
    const addresses = allAddresses.slice(0, maxAddresses)
    if (this.#isClosed || this.#candidates.get(peer)?.addresses.join() === addresses.join()) return
    this.#remove(peer)
    const [oldest] = this.#candidates.keys()
    if (oldest !== undefined && this.#candidates.size >= maxCandidates) this.#remove(oldest)
    this.#candidates.set(peer, { addresses, node: undefined, retryMs: minRetryMs, timer: undefined })
    this.#enqueue(peer)
  }

  close(): void {
    this.#isClosed = true
    for (const peer of this.#candidates.keys()) this.#remove(peer)
  }

  #remove(peer: string): void {
    clearTimeout(this.#candidates.get(peer)?.timer)
    this.#candidates.delete(peer)
    this.#due.delete(peer)
  }

  #enqueue(peer: string): void {
    this.#due.add(peer)
    if (this.#probes < maxConcurrentProbes) void this.#drain()
  }

  async #drain(): Promise<void> {
    this.#probes++
    for (const peer of this.#due) {
      this.#due.delete(peer)
      const candidate = this.#candidates.get(peer) as Candidate
      const isWorthRetrying = await this.#attempt(candidate)
      if (this.#candidates.get(peer) !== candidate) continue
      // The jitter spreads the retries of nodes that started together.
      const delayMs = candidate.retryMs * (0.5 + Math.random() / 2)
      if (isWorthRetrying) candidate.timer = setTimeout(() => this.#enqueue(peer), delayMs).unref()
      else this.#remove(peer)
      candidate.retryMs = Math.min(2 * candidate.retryMs, maxRetryMs)
    }
    this.#probes--
  }

  /** Returns false if the peer does not run Skein. */
  async #attempt(candidate: Candidate): Promise<boolean> {
    if (candidate.node !== undefined && this.#membership.isAlive(candidate.node)) return true
    for (const address of candidate.addresses) {
      const result = await this.#probe(address)
      if (result.kind === 'foreign') return false
      if (result.kind === 'failed') continue
      candidate.node = result.node
      if (!this.#membership.isAlive(result.node)) this.#membership.found(result.node, address)
      break
    }
    return true
  }
}
