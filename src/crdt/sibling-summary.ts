/**
 * Collects what is needed to compute the version of an entry from its live siblings: the newest write, the highest
 * sequence number of each origin, and a digest of the cells.
 *
 * The digest is needed because removing a cell can change the entry without changing the highest sequence numbers. It
 * is the arithmetic sum of the cells' hashes, so the parts of a large entry can be summarised separately and then
 * combined.
 */
import { checksum32 } from '../base/encoding/murmur-hash.ts'
import { utf8 } from '../base/encoding/bytes.ts'
import { compareSiblings, type Siblings, type SiblingWrite } from './cell-model-and-merge.ts'
import type { OriginId } from './version-vector.ts'

export class SiblingSummary {
  last: SiblingWrite | undefined = undefined
  readonly heads: Map<OriginId, number> = new Map()
  /** The two halves of the digest, as signed 32-bit integers. */
  sumA = 0
  sumB = 0

  add(siblings: Siblings): void {
    for (const sibling of siblings) {
      this.#raiseLast(sibling)
      this.#raise(sibling.origin, sibling.seq)
    }
  }

  /** Like `add`, but also includes the cell in the digest. `name` is its `cellKey`. */
  addCell(name: string, siblings: Siblings): void {
    this.add(siblings)
    laneA = 0x811c9dc5
    laneB = 0x2f0b4a27
    for (let i = 0; i < name.length; i++) mixWord(name.charCodeAt(i))
    for (const { origin, seq } of siblings) {
      mixWord(hashOf(origin))
      mixWord(seq)
      mixWord(Math.floor(seq / 2 ** 32))
    }
    mixWord(-1)
    this.sumA = (this.sumA + laneA) | 0
    this.sumB = (this.sumB + laneB) | 0
  }

  join(more: SiblingSummary): void {
    if (more.last !== undefined) this.#raiseLast(more.last)
    for (const [origin, seq] of more.heads) this.#raise(origin, seq)
    this.sumA = (this.sumA + more.sumA) | 0
    this.sumB = (this.sumB + more.sumB) | 0
  }

  /**
   * Takes out cells that were added before. `replacement` summarises what they hold now, and has been joined already.
   * Returns false, and leaves this summary invalid, if they may have supplied the newest write or a head.
   */
  subtract(less: SiblingSummary, replacement: SiblingSummary | undefined): boolean {
    const isLast = (write: SiblingWrite | undefined): boolean =>
      write !== undefined && this.last !== undefined && compareSiblings(write, this.last) === 0
    if (isLast(less.last) && !isLast(replacement?.last)) return false
    for (const [origin, seq] of less.heads)
      if (seq === this.heads.get(origin) && seq !== replacement?.heads.get(origin)) return false
    this.sumA = (this.sumA - less.sumA) | 0
    this.sumB = (this.sumB - less.sumB) | 0
    return true
  }

  /** The digest of all cells that were added with `addCell`. */
  get digest(): string {
    return lane(this.sumA) + lane(this.sumB)
  }

  #raiseLast(write: SiblingWrite): void {
    if (this.last === undefined || compareSiblings(this.last, write) < 0) this.last = write
  }

  #raise(origin: OriginId, seq: number): void {
    if (seq > (this.heads.get(origin) ?? 0)) this.heads.set(origin, seq)
  }
}

/**
 * The state of two parallel FNV-1a hashes over 32-bit words. Each step also folds the high bits back into the low bits.
 */
let laneA = 0
let laneB = 0

function mixWord(word: number): void {
  laneA = Math.imul(laneA ^ word, 0x01000193)
  laneA ^= laneA >>> 15
  laneB = Math.imul(laneB ^ word, 0x85ebca6b)
  laneB ^= laneB >>> 13
}

/**
 * Formats a 32-bit word as seven base-36 digits. This runs twice for every write, and `toString(36)` would take ten
 * times as long.
 */
function lane(word: number): string {
  const high = Math.floor((word >>> 0) / 36 ** 3)
  const low = (word >>> 0) % 36 ** 3
  return String.fromCharCode(
    digit(Math.floor(high / 36 ** 3)),
    digit(Math.floor(high / 36 ** 2) % 36),
    digit(Math.floor(high / 36) % 36),
    digit(high % 36),
    digit(Math.floor(low / 36 ** 2)),
    digit(Math.floor(low / 36) % 36),
    digit(low % 36),
  )
}

/** The character code of `0` to `9`, then `a` to `z`. */
function digit(value: number): number {
  return value + (value < 10 ? 48 : 87)
}

/** Cache of the hashes of origins. The same origins recur, but members come and go, so its size is bounded. */
const hashes = new Map<string, number>()
const maxHashes = 4096

function hashOf(origin: string): number {
  let hash = hashes.get(origin)
  if (hash === undefined) {
    if (hashes.size >= maxHashes) hashes.clear()
    const bytes = utf8(origin)
    hashes.set(origin, (hash = checksum32(bytes, 0, bytes.length, 0)))
  }
  return hash
}
