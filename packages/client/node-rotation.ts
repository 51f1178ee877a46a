/**
 * Decides which of a client's nodes to dial, and when. The client stays with a node until it fails, and then goes
 * through the list in order, with jittered exponential backoff between rounds.
 */
import { SkeinError } from '@skein/core/base'
import type { Target } from './stream-connection.ts'

export interface StreamAddress {
  readonly target: Target
  readonly token: string | undefined
}

/** Called before each dial of a node, since its address or token may change. */
export type ResolveAddress = () => Promise<StreamAddress>

/**
 * The backoff between rounds. It starts short, because a restarted node is back within tenths of a second. It then
 * grows, so that dead hosts are not dialled constantly.
 */
const initialBackoffMs = 50
const maxBackoffMs = 1_000

export class NodeRotation {
  readonly #nodes: readonly ResolveAddress[]
  #index = 0
  #failures = 0
  /** Why each node failed most recently, since the client was last connected. */
  readonly #errors = new Map<number, SkeinError>()

  constructor(nodes: readonly ResolveAddress[]) {
    this.#nodes = nodes
  }

  get size(): number {
    return this.#nodes.length
  }

  /** How often all nodes have failed since the client was last connected. */
  get rounds(): number {
    return Math.floor(this.#failures / this.size)
  }

  /** True if every node has refused the client for a reason that waiting does not remove, such as a revoked token. */
  get isRejected(): boolean {
    return this.#errors.size === this.size && [...this.#errors.values()].every(({ retryable }) => !retryable)
  }

  resolveAddress(): Promise<StreamAddress> {
    return (this.#nodes[this.#index] as ResolveAddress)()
  }

  reset(): void {
    this.#failures = 0
    this.#errors.clear()
  }

  /** Records why the current node cannot be used, and moves on to the next. */
  skip(error: SkeinError): void {
    this.#errors.set(this.#index, error)
    this.#failures++
    this.#index = (this.#index + 1) % this.size
  }

  /** How long to wait before the next dial. `random` is a number from 0 to 1. */
  backoffMs(random: number): number {
    const roundMs = Math.min(maxBackoffMs, initialBackoffMs * 2 ** Math.min(this.rounds, 16))
    return (roundMs / this.size) * (0.5 + 0.5 * random)
  }

  /** The error for a call that has waited this long for a node. It says what is wrong with each. */
  timeoutError(timeoutMs: number): SkeinError {
    const errors = [...this.#errors.values()]
    const [first] = errors
    if (this.size === 1 && first !== undefined && first.code !== 'peer_lost') return first
    const reasons = errors.length === 0 ? '' : `: ${errors.map(({ message }) => message).join('; ')}`
    return new SkeinError('peer_unreachable', `no node responded within ${timeoutMs} ms${reasons}`, {}, first)
  }
}
