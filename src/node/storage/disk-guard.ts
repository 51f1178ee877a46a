/**
 * Watches the free space of the store's disk. It warns while there is time, rejects writes that add data once only the
 * reserve is left (see `DiskRoom`), and frees what it can. Its state follows from the measurements, so none is stored.
 */
import { SkeinError } from '../../base/errors.ts'
import { integer, object, oneOf, type ValueOf } from '../../base/schema.ts'
import { sizeText } from '../../base/text/format.ts'
import { mayUseReserve, type DiskRoom } from '../../replica/disk-room.ts'
import type { NodeCore } from '../driver/node-core-interface.ts'

/** Other programs use the disk too, so it is also measured between checkpoints. */
const measureEveryMs = 1_000
/** With this much room, writes need no check, and the disk is measured only this often. */
const farFromFull = { bytes: 2 ** 31, measureEveryMs: 10_000 }
/** Writes resume once they have this share of the reserve as room, so that the state does not change with every write. */
const resumeShare = 1 / 8
/** A disk is low once the store cannot grow by this share. A small store on a large disk thus has no warning at 96 %. */
const growthShare = 1 / 4
/** History gives way only if the disk is still full this long after a clean-up. A temporary file must not cost it. */
const historyGraceMs = 10_000
/** The most that remains of the history after it has given way. Spaces with a small part of it keep theirs. */
const keptHistoryShare = 1 / 8
/** The pause after a round of work is `minMs` plus `factor` times its duration, so that it does not compete with writes. */
const roundPauses = {
  ample: { minMs: 30_000, factor: 0 },
  low: { minMs: 10_000, factor: 20 },
  full: { minMs: 0, factor: 0 },
}
const retryMs = 5_000

export const diskStatus = object({
  level: oneOf(['ample', 'low', 'full'], '`low` is a warning. At `full`, only deletions are accepted.'),
  freeBytes: integer,
  reserveBytes: { ...integer, description: 'The free space that is kept for deletions.' },
  storeBytes: { ...integer, description: 'The approximate size of the database.' },
})
type DiskStatus = ValueOf<typeof diskStatus>
type DiskLevel = DiskStatus['level']

interface DiskGuardHost extends Pick<NodeCore, 'replica' | 'store' | 'isOpen'> {
  levelChanged(): void
  /** Prunes the log of every space to this size. */
  prune(retentionBytes: number): Promise<void>
  /** Removes deleted data from the store's files. */
  cleanUp(): Promise<void>
}

export class DiskGuard {
  readonly #node: DiskGuardHost
  readonly #room: DiskRoom
  #level: DiskLevel = 'ample'
  #storeBytes = 0
  #measuredMs = -Infinity
  #isFarFromFull = true
  #timer: NodeJS.Timeout | undefined
  #isInRound = false
  /** Infinity until a round has ended on a full disk. */
  #shortenHistoryAtMs = Infinity
  readonly #nextRoundMs: Record<DiskLevel, number> = { ample: 0, low: 0, full: 0 }

  constructor(node: DiskGuardHost) {
    this.#node = node
    this.#room = node.replica.room
  }

  async start(): Promise<void> {
    if (this.#node.store.diskSpace === undefined) return
    this.#timer = setInterval(() => this.#poll(), measureEveryMs).unref()
    await this.#measureStore()
  }

  stop(): void {
    clearInterval(this.#timer)
  }

  get level(): DiskLevel {
    return this.#level
  }

  get status(): DiskStatus | undefined {
    const { freeBytes, reserveBytes } = this.#room
    if (freeBytes === Infinity) return undefined
    return { level: this.#level, freeBytes: Math.max(0, freeBytes), reserveBytes, storeBytes: this.#storeBytes }
  }

  /** Why writes that add data are rejected, if they are. */
  get rejection(): SkeinError | undefined {
    return this.#level === 'full' ? this.#fullError() : undefined
  }

  /** Throws `store_full` unless data may be added to the space. */
  checkRoom(space: string): void {
    if (this.#isFarFromFull) return
    if ((this.#level === 'full' || this.#room.localBytes < 0) && !mayUseReserve(space)) throw this.#fullError()
  }

  #fullError(): SkeinError {
    const { reserveBytes } = this.#room
    const message = `the disk is full, except for a reserve of up to ${sizeText(reserveBytes)}: only deletions are accepted`
    return new SkeinError('store_full', message, { reserveBytes })
  }

  /** Must be called for every checkpoint, whose bytes no longer count as waiting. */
  measureIfDue(): void {
    const isRecent = performance.now() - this.#measuredMs < farFromFull.measureEveryMs
    if (!isRecent || this.#room.localBytes < farFromFull.bytes) this.measure()
  }

  measure(): void {
    const space = this.#node.store.diskSpace?.()
    if (space === undefined || !this.#node.isOpen()) return
    this.#measuredMs = performance.now()
    this.#room.measured(space.freeBytes, space.totalBytes, this.#measuredMs)
    this.#isFarFromFull = this.#room.localBytes >= farFromFull.bytes
    const before = this.#level
    this.#level = this.#nextLevel()
    if (this.#level !== 'full') this.#shortenHistoryAtMs = Infinity
    if (this.#level !== before) this.#node.levelChanged()
  }

  #nextLevel(): DiskLevel {
    const { localBytes, isShort, oversized } = this.#room
    if (this.#level === 'full' ? this.#missingBytes > 0 : localBytes < 0) return 'full'
    return isShort || localBytes < growthShare * this.#storeBytes || oversized.size > 0 ? 'low' : 'ample'
  }

  /** What must be freed before writes resume. */
  get #missingBytes(): number {
    return resumeShare * this.#room.reserveBytes - this.#room.localBytes
  }

  #poll(): void {
    this.measureIfDue()
    if (!this.#isInRound && performance.now() >= this.#nextRoundMs[this.#level]) void this.#round()
  }

  /** Frees what the level calls for, and measures the store. */
  async #round(): Promise<void> {
    const level = this.#level
    const startedMs = performance.now()
    let pause = roundPauses[level]
    this.#isInRound = true
    try {
      if (startedMs >= this.#shortenHistoryAtMs) await this.#shortenHistory()
      if (level !== 'ample') await this.#node.cleanUp()
      await this.#measureStore()
    } catch (error) {
      // The node is closing, the store rejects writes, or a scan keeps old rows.
      if (!(error instanceof SkeinError)) throw error
      pause = { ...pause, minMs: Math.max(pause.minMs, retryMs) }
    } finally {
      const nowMs = performance.now()
      this.#nextRoundMs[level] = nowMs + pause.minMs + pause.factor * (nowMs - startedMs)
      if (level === 'full') this.#shortenHistoryAtMs = Math.min(this.#shortenHistoryAtMs, nowMs + historyGraceMs)
      this.#isInRound = false
    }
  }

  async #measureStore(): Promise<void> {
    this.#storeBytes = await this.#node.store.sizeBytes()
    this.measure()
  }

  /** The logs still have the values of deleted entries. They are kept if even all of them would not free enough. */
  async #shortenHistory(): Promise<void> {
    const { spaces } = this.#node.replica
    const logBytes = spaces.reduce((sum, { history }) => sum + history.logBytes, 0)
    if (logBytes >= this.#missingBytes) await this.#node.prune((keptHistoryShare * logBytes) / spaces.length)
  }
}
