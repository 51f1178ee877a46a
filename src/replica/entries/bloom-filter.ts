/**
 * A Bloom filter of the keys that have rows in a space, with no false negatives and about 1% false positives. It avoids
 * disk lookups for keys that do not exist, which cost more than creating a row. A negative answer is valid only if
 * every stored key has been added, as in a space that was empty when it was opened.
 *
 * A plain Bloom filter cannot grow, so this filter is a series of filters of increasing size, called stages ("Scalable
 * Bloom Filters", Almeida et al., 2007). Each key sets four bits in two words, so a lookup costs two reads per stage.
 * Beyond half a million keys, the last stage saturates and the false positive rate rises.
 */
const firstBits = 2 ** 13
const growth = 8
/** The maximum size of one Bloom filter in the series: one MiB. */
const maxStageBits = 2 ** 23
/**
 * Once a Bloom filter has only this many bits per key, it is full and a larger one is started. Its false positive rate
 * is then about 0.5%.
 */
const bitsPerKey = 16

interface Stage {
  readonly bits: Uint32Array
  readonly mask: number
  keys: number
}

/**
 * Derives the second of a key's two positions in the filter from the key's hash. The first position is the hash itself.
 * The caller masks both to the filter's size.
 */
function secondProbe(hash: number): number {
  const mixed = Math.imul(hash, 0x297a2d39)
  return mixed ^ (mixed >>> 15)
}

/**
 * Returns a mask of two bits within a 32-bit word, chosen by the lowest five and the highest five bits of `probe`. The
 * middle bits of `probe` select the word itself.
 */
function bitPair(probe: number): number {
  return (1 << (probe & 31)) | (1 << (probe >>> 27))
}

function has({ bits, mask }: Stage, probe: number): boolean {
  return (~(bits[(probe & mask) >>> 5] as number) & bitPair(probe)) === 0
}

function isSet(stage: Stage, hash: number): boolean {
  return has(stage, hash) && has(stage, secondProbe(hash))
}

function set({ bits, mask }: Stage, probe: number): void {
  const word = (probe & mask) >>> 5
  bits[word] = (bits[word] as number) | bitPair(probe)
}

export class BloomFilter {
  readonly #stages: Stage[] = []

  /** Returns false only if no key with this hash was added. */
  mayHave(hash: number): boolean {
    for (const stage of this.#stages) if (isSet(stage, hash)) return true
    return false
  }

  add(hash: number): void {
    if (this.mayHave(hash)) return
    let stage = this.#stages.at(-1)
    const sizeBits = stage === undefined ? 0 : stage.mask + 1
    if (stage === undefined || (stage.keys * bitsPerKey >= sizeBits && sizeBits < maxStageBits)) {
      const nextBits = stage === undefined ? firstBits : Math.min(sizeBits * growth, maxStageBits)
      stage = { bits: new Uint32Array(nextBits / 32), mask: nextBits - 1, keys: 0 }
      this.#stages.push(stage)
    }
    stage.keys++
    set(stage, hash)
    set(stage, secondProbe(hash))
  }
}
