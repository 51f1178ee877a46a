/**
 * The data that the benchmarks write: keys and values like those of an agent fleet, the same for every contender and
 * run.
 */
import { prng, type Prng } from '../../src/base/prng.ts'

export interface FieldWrite {
  readonly key: string
  readonly field: string
  readonly value: string
  /** The same for contenders that take fields as an object. */
  readonly fields: Readonly<Record<string, string>>
  /** The same for contenders that keep all fields in one flat map. */
  readonly flatKey: string
}

function fieldWrite(key: string, field: string, value: string): FieldWrite {
  return { key, field, value, fields: { [field]: value }, flatKey: flatten(`${key}/${field}`) }
}

/** Returns a flat copy of the string. Otherwise the first contender that encodes it would pay for joining its parts. */
function flatten(ascii: string): string {
  return Buffer.from(ascii, 'latin1').toString('latin1')
}

const fields = ['status', 'owner', 'note', 'plan'] as const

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
  return Array.from({ length: count }, (_, i) => fieldWrite(keyOf(i), 'status', textOf(i, chance)))
}

/** Writes new values, in random order, to fields that `newWrites` has set. */
export function overwrites(count: number, records: number): FieldWrite[] {
  const chance = prng(2)
  return Array.from({ length: count }, (_, i) =>
    fieldWrite(keyOf(chance.below(records)), 'status', textOf(i + 1_000_000, chance)),
  )
}

/**
 * Half of the writes create a record with its first field, the other half write a random field of an existing record.
 */
export function mixedWrites(count: number): FieldWrite[] {
  const chance = prng(3)
  let made = 0
  return Array.from({ length: count }, (_, i) => {
    const isNew = i % 2 === 0
    const key = keyOf(isNew ? made++ : chance.below(made))
    return fieldWrite(key, isNew ? 'status' : chance.pick(fields), textOf(i, chance))
  })
}
