/**
 * How many bytes may be in flight on a link: enough to keep it full, and so few that they form only a short queue in the
 * kernel and the network, where nothing can overtake them. As in TCP Vegas and LEDBAT, the signal is delay. The sender
 * puts marks between its packets, and the peer echoes each when it has handled what came before.
 */

/** The window of a new link. */
const initialBytes = 65_536
const minBytes = 4096
/** Half of what a link may queue before it is closed. */
const maxBytes = 4_194_304
/** The queueing delay to aim for, as a share of the round trip of the empty link. */
const queueShare = 1 / 2
/** The least delay to aim for. It keeps a fast link full while either process is busy with something else. */
const minQueueMs = 20
/**
 * A queue spreads the echoes evenly, while a busy process delivers them in bunches. So the delay may also be this many
 * times the longest pause in the echoes: one at each end. BBR makes a similar allowance for aggregated acknowledgements.
 */
const pausesPerRoundTrip = 2
/** The most by which the window grows in one round trip. */
const maxGrowth = 4
const marksPerWindow = 8
const maxQuantumBytes = 65_536

/**
 * `leading`: the mark precedes a burst on an idle link. `limited`: data is waiting for the window. `routine`: none is,
 * so the mark says nothing about what the link can carry.
 */
export type MarkCause = 'leading' | 'limited' | 'routine'

interface Mark {
  readonly seq: number
  readonly sentMs: number
  /** All bytes that were sent before the mark. */
  readonly offset: number
  readonly inFlightBytes: number
  readonly cause: MarkCause
  /** Whether so little is ahead of the mark that its round trip is that of the empty link. */
  readonly isUnloaded: boolean
  /** The longest pause in the echoes since the mark was sent. */
  longestPauseMs: number
}

export class CongestionWindow {
  #windowBytes = initialBytes
  #sentBytes = 0
  #markedBytes = 0
  #echoedBytes = 0
  #baseRoundTripMs = Infinity
  #lastSeq = 0
  #echoedMs = -Infinity
  /** The marks whose echoes are outstanding, oldest first. */
  readonly #marks: Mark[] = []

  get isMeasured(): boolean {
    return this.#baseRoundTripMs < Infinity
  }

  get hasRoom(): boolean {
    return this.#sentBytes - this.#echoedBytes < this.#windowBytes
  }

  /** The bytes between two marks, and the most that should be sent in one piece. */
  get quantumBytes(): number {
    return Math.min(maxQuantumBytes, Math.ceil(this.#windowBytes / marksPerWindow))
  }

  /** Reports whether a packet can be sent whole. Before the first echo, it would distort the base round trip. */
  fits(sizeBytes: number): boolean {
    const share = this.isMeasured ? 1 / 2 : 1 / marksPerWindow
    return sizeBytes <= share * this.#windowBytes && this.#sentBytes - this.#echoedBytes < this.#windowBytes
  }

  /** Each mark costs the peer a message, so a link that has been measured gets none until its window is half full. */
  get isMarkDue(): boolean {
    const isNeeded = !this.isMeasured || 2 * (this.#sentBytes - this.#echoedBytes) >= this.#windowBytes
    return isNeeded && this.#sentBytes - this.#markedBytes >= this.quantumBytes
  }

  /** The latest mark, if its echo is outstanding. */
  get awaitedSeq(): number | undefined {
    return this.#marks.at(-1)?.seq
  }

  sent(sizeBytes: number): void {
    this.#sentBytes += sizeBytes
  }

  /** Records a mark, and returns its number. `uncountedBytes` may be ahead of it, although `sent` was not told. */
  mark(nowMs: number, cause: MarkCause, uncountedBytes: number): number {
    const inFlightBytes = this.#sentBytes - this.#echoedBytes
    this.#markedBytes = this.#sentBytes
    const seq = ++this.#lastSeq
    const isUnloaded = uncountedBytes + (cause === 'leading' ? 0 : inFlightBytes) <= minBytes
    this.#marks.push({
      seq,
      sentMs: nowMs,
      offset: this.#sentBytes,
      inFlightBytes,
      cause,
      isUnloaded,
      longestPauseMs: 0,
    })
    return seq
  }

  /** Handles an echo, which also stands for those of all earlier marks. Returns false if it was not outstanding. */
  echoed(seq: number, nowMs: number): boolean {
    const at = this.#marks.findIndex((mark) => mark.seq === seq)
    const mark = this.#marks[at]
    if (mark === undefined) return false
    this.#notePause(mark, nowMs)
    this.#marks.splice(0, at + 1)
    this.#adjust(mark, Math.max(1, nowMs - mark.sentMs))
    this.#echoedBytes = mark.offset
    return true
  }

  /** Records the part of the wait for this echo that the transmission of its bytes does not explain. */
  #notePause({ offset, sentMs }: Mark, nowMs: number): void {
    const confirmedShare = (offset - this.#echoedBytes) / Math.max(1, this.#sentBytes - this.#echoedBytes)
    const pauseMs = nowMs - Math.max(this.#echoedMs, sentMs) - confirmedShare * (nowMs - sentMs)
    for (const mark of this.#marks) mark.longestPauseMs = Math.max(mark.longestPauseMs, pauseMs)
    this.#echoedMs = nowMs
  }

  #adjust({ offset, inFlightBytes, cause, isUnloaded, longestPauseMs }: Mark, roundTripMs: number): void {
    // If the route gets longer, the window shrinks until its marks are unloaded, and these then raise the base.
    if (isUnloaded || roundTripMs < this.#baseRoundTripMs) this.#baseRoundTripMs = roundTripMs
    if (cause !== 'limited') return
    const queueMs = Math.max(minQueueMs, queueShare * this.#baseRoundTripMs, pausesPerRoundTrip * longestPauseMs)
    const targetMs = this.#baseRoundTripMs + queueMs
    // The link delivered `inFlightBytes` during this round trip. At that rate, this many bytes take the target time.
    const fittingBytes = inFlightBytes * Math.min(maxGrowth, targetMs / roundTripMs)
    // A late echo takes away no more than the bytes that it confirms, so that one pause of the peer costs little.
    const leastBytes = this.#windowBytes - (roundTripMs > targetMs ? offset - this.#echoedBytes : 0)
    this.#windowBytes = Math.min(maxBytes, Math.max(minBytes, leastBytes, fittingBytes))
  }
}
