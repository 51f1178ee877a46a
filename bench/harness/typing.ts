/** Generated typing: bursts of words with corrected typos, cursor jumps, and occasional pastes and deletions. */
import { prng, type Prng } from '../../src/base/prng.ts'

export interface Edit {
  readonly at: number
  /** Characters that are removed before inserting. */
  readonly removed: number
  readonly inserted: string
}

/** The probability of a typo in a word, and of each other action after a burst. */
const probability = { typo: 0.1, backspaces: 0.3, nearJump: 0.3, farJump: 0.1, paste: 0.02, deletion: 0.03 }
const maxBurstWords = 12
const maxBackspaces = 30
const maxNearJumpCharacters = 80
const maxPastedWords = 60
const maxDeletedCharacters = 300
const vocabularyWords = 2_000
/** Roughly in the proportions of English. */
const letters = 'eeeeeettttaaaaooooiiinnnssshhhrrrddllcumwfgypbvk'.split('')

/** Returns the first `count` edits of the session that the seed determines. It starts from an empty text. */
export function typing(count: number, seed: number = 1): Edit[] {
  const random = prng(seed)
  const word = wordSource(random)
  const upTo = (max: number): number => 1 + random.below(max)
  const edits: Edit[] = []
  let cursor = 0
  let length = 0
  const insert = (inserted: string): void => {
    edits.push({ at: cursor, removed: 0, inserted })
    cursor += inserted.length
    length += inserted.length
  }
  const removeBeforeCursor = (characters: number): void => {
    const removed = Math.min(characters, cursor)
    cursor -= removed
    length -= removed
    if (removed > 0) edits.push({ at: cursor, removed, inserted: '' })
  }
  while (edits.length < count) {
    for (let words = upTo(maxBurstWords); words > 0; words--) {
      if (random.chance(probability.typo)) {
        insert(random.pick(letters))
        removeBeforeCursor(1)
      }
      for (const key of word()) insert(key)
    }
    if (random.chance(probability.backspaces)) {
      for (let keys = upTo(maxBackspaces); keys > 0; keys--) removeBeforeCursor(1)
    }
    if (random.chance(probability.nearJump)) {
      const distance = random.pick([-1, 1]) * upTo(maxNearJumpCharacters)
      cursor = Math.max(0, Math.min(length, cursor + distance))
    }
    if (random.chance(probability.farJump)) cursor = random.pick([length, random.below(length + 1)])
    if (random.chance(probability.paste)) insert(Array.from({ length: upTo(maxPastedWords) }, word).join(''))
    if (random.chance(probability.deletion)) removeBeforeCursor(upTo(maxDeletedCharacters))
  }
  return edits.slice(0, count)
}

/** Returns a source of words, each with the separator that follows it. Some words are far more frequent than others. */
function wordSource(random: Prng): () => string {
  const vocabulary = Array.from({ length: vocabularyWords }, () =>
    Array.from({ length: 2 + random.below(7) }, () => random.pick(letters)).join(''),
  )
  return () => {
    const separator = random.chance(0.1) ? random.pick([', ', '. ', '.\n']) : ' '
    return `${vocabulary[random.below(1 + random.below(vocabularyWords))]}${separator}`
  }
}

/** Returns the text that the edits produce. */
export function edited(edits: readonly Edit[]): string {
  let text = ''
  for (const { at, removed, inserted } of edits) text = text.slice(0, at) + inserted + text.slice(at + removed)
  return text
}
