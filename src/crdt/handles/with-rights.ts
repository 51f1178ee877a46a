/**
 * Waits for the escrow rights that a write to a budget needs. Each rejected write makes the node request them from its
 * peers.
 */
import { SkeinError } from '../../base/errors.ts'
import { sleep } from '../../base/waiting/timers.ts'

/** Rights usually arrive after one round trip and one disk write. Untuned. */
const initialBackoffMs = 5
/** Shorter than the time for which a node keeps rights that it received but has not spent. */
const maxBackoffMs = 125

/** Retries the write while this node has too few rights for it but the fleet as a whole has enough. */
export async function withRights<T>(write: () => Promise<T>, waitMs: number): Promise<T> {
  if (!(waitMs >= 0)) throw new SkeinError('invalid_argument', 'waitMs is a number from 0', { argument: 'waitMs' })
  const endMs = performance.now() + waitMs
  for (let pauseMs = initialBackoffMs; ; pauseMs = Math.min(2 * pauseMs, maxBackoffMs)) {
    try {
      return await write()
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
      const { asked, inFleet } = error.details
      // Without `inFleet`, no grant has reached this node yet.
      const isEnough = inFleet === undefined || Number(inFleet) >= Number(asked)
      const leftMs = endMs - performance.now()
      if (!isEnough || leftMs <= 0) throw withAdvice(error, isEnough)
      await sleep(Math.min(pauseMs, leftMs))
    }
  }
}

function withAdvice(error: SkeinError, isEnough: boolean): SkeinError {
  const next = isEnough
    ? 'the nodes that hold the rest did not give it in time: wait longer, or see `skein peers` for nodes that are away'
    : 'grant more, or wait until reservations are settled'
  const { inFleet } = error.details
  const all = inFleet === undefined ? '' : `, ${Number(inFleet)} in the whole fleet`
  return new SkeinError(error.code, `${error.message}${all}; ${next}`, error.details, error)
}
