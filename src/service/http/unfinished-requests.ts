/**
 * Bounds the memory of requests that have begun to arrive and have not started yet: HTTP bodies, and the messages on
 * streams and MCP relays.
 *
 * A caller that holds much gets backpressure: the server reads its oldest large requests to their end, and pauses the
 * others. A paused connection still occupies memory, so all callers also share a limit, at which the one that holds the
 * most loses a connection.
 */
import { Slots } from '../fair-quota.ts'

/** Bytes of the unfinished requests of all callers. */
export const maxUnfinishedBytes = 134_217_728
/** Bytes that one caller may hold before it gets backpressure. */
const backpressureBytes = 16_777_216
/** Requests of a caller that are read even under backpressure. There are several, because a sender may stall. */
const minReadRequests = 8
/** Requests up to this size are neither counted nor paused. They are bounded by the number of connections. */
const minTrackedBytes = 16_384
/** Bytes that Node.js may still read from a connection after it was paused. */
const readAheadBytes = 131_072

/** The connection on which a request arrives. */
export interface RequestSource {
  setPaused(isPaused: boolean): void
  /** Must fail the request, and free its memory. */
  evict(): void
}

export interface UnfinishedRequest {
  /** Sets the number of bytes that the connection holds. */
  hold(bytes: number): void
  /** Stops counting for good. */
  end(): void
}

interface Holder {
  readonly source: RequestSource
  isPaused: boolean
  release: () => void
}

export class UnfinishedRequests {
  readonly #bytes = new Slots('bytes for unfinished requests', maxUnfinishedBytes)
  /** By caller, oldest first. */
  readonly #holders = new Map<string, Set<Holder>>()

  track(caller: string, source: RequestSource): UnfinishedRequest {
    const holder: Holder = { source, isPaused: false, release: () => undefined }
    let isEnded = false
    const end = (): void => {
      isEnded = true
      this.#remove(caller, holder)
    }
    const evict = (): void => {
      source.evict()
      end()
    }
    const hold = (bytes: number): void => {
      if (isEnded) return
      if (bytes <= minTrackedBytes) return this.#remove(caller, holder)
      const holders = this.#holders.getOrInsertComputed(caller, () => new Set())
      holders.add(holder)
      const mustPause = this.#hasBackpressure(caller) && !oldestOf(holders).includes(holder)
      holder.release()
      try {
        holder.release = this.#bytes.take(caller, evict, mustPause ? bytes + readAheadBytes : bytes)
      } catch {
        return evict()
      }
      setPaused(holder, mustPause)
    }
    return { hold, end }
  }

  /** Returns the bytes that each caller holds. */
  taken(): Iterable<readonly [caller: string, bytes: number]> {
    return this.#bytes.taken()
  }

  #hasBackpressure(caller: string): boolean {
    return this.#bytes.takenBy(caller) > backpressureBytes
  }

  #remove(caller: string, holder: Holder): void {
    const holders = this.#holders.get(caller)
    if (holders?.delete(holder) !== true) return
    if (holders.size === 0) this.#holders.delete(caller)
    holder.release()
    setPaused(holder, false)
    for (const next of this.#hasBackpressure(caller) ? oldestOf(holders) : holders) setPaused(next, false)
  }
}

function oldestOf(holders: ReadonlySet<Holder>): readonly Holder[] {
  const oldest: Holder[] = []
  for (const holder of holders) if (oldest.push(holder) === minReadRequests) break
  return oldest
}

function setPaused(holder: Holder, isPaused: boolean): void {
  if (holder.isPaused === isPaused) return
  holder.isPaused = isPaused
  holder.source.setPaused(isPaused)
}
