/**
 * The data that the benchmarks write: keys and values like those of an agent fleet, the same for every contender and
 * run.
 */
import type { Prng } from '../../src/base/prng.ts'

/** Returns a flat copy of the string. Otherwise the first contender that encodes it would pay for joining its parts. */
function flatten(ascii: string): string {
  return Buffer.from(ascii, 'latin1').toString('latin1')
}

const words =
  'agent task plan retry budget tool call result summary waiting blocked done check source draft merge'.split(' ')

export function keyOf(number: number): string {
  return flatten(`task-${String(number).padStart(6, '0')}`)
}

/** Text of 60 to 150 ASCII characters. The number makes values distinct. */
export function textOf(number: number, chance: Prng): string {
  const length = 60 + chance.below(91)
  let text = `${number}:`
  while (text.length < length) text += ` ${chance.pick(words)}`
  return flatten(text.slice(0, length))
}
