/** Values that compress about as well as prose. */
import { prng } from '../../src/base/prng.ts'

const alphabet = 'etaoin shrdlu cmfwyp'
const random = prng(1)
let letters: string | undefined

/** Returns a text that begins with the number. */
export function proseOf(number: number, length: number): string {
  letters ??= Array.from({ length: 400_000 }, () => alphabet[random.below(alphabet.length)]).join('')
  const from = random.below(letters.length - length)
  return `${number} ${letters.slice(from, from + length)}`.slice(0, length)
}
