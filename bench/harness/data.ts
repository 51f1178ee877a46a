/**
 * The data that the benchmarks write: keys and values like those of an agent fleet, the same for every contender and
 * run.
 */
import { prng, type Prng } from '../../src/base/prng.ts'

export interface FieldWrite {
  readonly key: string
  readonly value: string
  /** The value as the field of a record. */
  readonly fields: Readonly<Record<string, string>>
}

function fieldWrite(key: string, value: string): FieldWrite {
  return { key, value, fields: { status: value } }
}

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

/** One write each to `count` new records. */
export function newWrites(count: number): FieldWrite[] {
  const chance = prng(1)
  return Array.from({ length: count }, (_, i) => fieldWrite(keyOf(i), textOf(i, chance)))
}

/** Writes new values, in random order, to fields that `newWrites` has set. */
export function overwrites(count: number, records: number): FieldWrite[] {
  const chance = prng(2)
  return Array.from({ length: count }, (_, i) =>
    fieldWrite(keyOf(chance.below(records)), textOf(i + 1_000_000, chance)),
  )
}
