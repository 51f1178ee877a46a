/**
 * Bounds the cost of many waits for the same peers, such as the writes that pile up behind a slow one. If each wait
 * repeated its request and was examined after every response, the work would grow with the square of their number, and
 * keep the node overloaded after the peer had recovered.
 */
import type { Space } from '../../../replica/space.ts'
import type { NodeId } from '../../../wire/frame-types.ts'
import type { MachineEvent } from '../../machine/input-output.ts'

/** About this many waits with one subject repeat their request in each interval. The responses serve all. */
const retriesPerInterval = 8

export interface WaitInterest {
  /** Waits with the same subject benefit from the responses to each other's requests. */
  readonly subject: string
  /** Whether the member has answered the roll call that the wait depends on. */
  hasAnswered(node: NodeId): boolean
  /** Whether the member has reported all that the wait needs from it about the space. */
  hasConfirmed(space: Space, node: NodeId): boolean
}

interface SimilarWait extends Disposable {
  /** Call it once in each retry interval. Returns whether this wait should repeat its request. */
  takeTurn(): boolean
  /** Returns false for a response that brings the wait no closer to its end. */
  isNews(event: MachineEvent): boolean
}

export class SimilarWaits {
  /** The number of waits by subject. */
  readonly #counts = new Map<string, number>()

  add(interest: WaitInterest): SimilarWait {
    const { subject } = interest
    const count = (): number => this.#counts.get(subject) ?? 0
    // Waits that begin together start at different turns.
    let turn = count()
    this.#counts.set(subject, count() + 1)
    const seen = new Set<string>()
    const isFirst = (response: string): boolean => !seen.has(response) && Boolean(seen.add(response))
    return {
      takeTurn: () => turn++ % Math.ceil(count() / retriesPerInterval) === 0,
      isNews(event) {
        if (event.kind === 'pong') return interest.hasAnswered(event.node) && isFirst(event.node)
        if (event.kind !== 'peer-report') return true
        const { space, peer } = event.report
        return interest.hasConfirmed(space, peer) && isFirst(`${peer} ${space.id}`)
      },
      [Symbol.dispose]: () => {
        if (count() === 1) this.#counts.delete(subject)
        else this.#counts.set(subject, count() - 1)
      },
    }
  }
}
