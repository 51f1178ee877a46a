/**
 * Retries a write to a budget until the local node has enough escrow rights for it. No separate request for rights is
 * needed: whenever the node rejects such a write, it asks its peers for more rights.
 */
import { SkeinError } from '../../base/errors.ts'
import { sleep } from '../../base/async/timers.ts'

/**
 * The first delay before a write is retried. Escrow rights usually arrive after one round trip and one disk write.
 * Untuned.
 */
const initialBackoffMs = 5
/**
 * The longest delay between retries. It must be short, so that a retry spends newly received escrow rights before the
 * node may pass them on to another node.
 */
const maxBackoffMs = 125

/**
 * Retries a write to a budget, for up to `waitMs`, while the local node has too few escrow rights but the fleet as a
 * whole has enough.
 */
export async function withRights<T>(write: () => Promise<T>, waitMs: number): Promise<T> {
  if (!(waitMs >= 0))
    throw new SkeinError('invalid_argument', 'waitMs must be a non-negative number', { argument: 'waitMs' })
  const endMs = performance.now() + waitMs
  for (let pauseMs = initialBackoffMs; ; pauseMs = Math.min(2 * pauseMs, maxBackoffMs)) {
    try {
      return await write()
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
      const { asked, inFleet } = error.details
      // `inFleet` is the amount available in the whole fleet. It is absent if no grant has reached this node yet, in
      // which case keep waiting.
      const isEnough = inFleet === undefined || Number(inFleet) >= Number(asked)
      const leftMs = endMs - performance.now()
      if (!isEnough || leftMs <= 0) throw withAdvice(error, isEnough)
      await sleep(Math.min(pauseMs, leftMs))
    }
  }
}

function withAdvice(error: SkeinError, isEnough: boolean): SkeinError {
  const next = isEnough
    ? 'the nodes that hold the remaining rights did not transfer them in time: wait longer, or check `skein peers` for unreachable nodes and `skein budget` for stranded rights'
    : 'grant more, or wait until reservations are settled'
  const { inFleet } = error.details
  const all = inFleet === undefined ? '' : `, ${Number(inFleet)} in the whole fleet`
  return new SkeinError(error.code, `${error.message}${all}; ${next}`, error.details, error)
}
