import { Ajv } from 'ajv'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../../base/prng.ts'
import type { Value } from '../../base/encoding/value.ts'
import { checkShape, matchesShape, type KnownField } from './json-schema-subset.ts'
import { sized } from '../../../test/support/random-runs.ts'

const names = ['a', 'b', 'c']
const values: readonly Value[] = [1, 2.5, -3, 'x', 'yes', '', null, true, [1]]

function randomShape(random: Prng, depth: number): { [word: string]: Value } {
  const shape: { [word: string]: Value } = {}
  const field = (): Value =>
    random.pick<() => Value>([
      () => ({ type: random.pick(['null', 'boolean', 'integer', 'number', 'string', 'array']) }),
      () => ({ const: random.pick(values) }),
      () => ({ enum: [random.pick(values), 'other'] }),
      () => ({ pattern: random.pick(['^x', 's$', 'e']) }),
      () => ({ minLength: 2 }),
      () => ({ maxLength: 1 }),
      () => ({ minimum: 1 }),
      () => ({ maximum: 1 }),
    ])()
  const inner = (): Value => (depth > 2 ? { required: ['a'] } : randomShape(random, depth + 1))
  if (random.chance(0.4)) shape['required'] = [random.pick(names)]
  if (random.chance(0.5)) shape['properties'] = { [random.pick(names)]: field() }
  if (random.chance(0.2)) shape['dependentRequired'] = { [random.pick(names)]: [random.pick(names)] }
  if (random.chance(0.2)) for (const word of ['if', 'then', 'else']) shape[word] = inner()
  if (random.chance(0.2)) shape['not'] = inner()
  for (const word of ['allOf', 'anyOf', 'oneOf']) if (random.chance(0.15)) shape[word] = [inner(), inner()]
  return shape
}

test('[M13] a shape has the semantics of JSON Schema', () => {
  const random = prng(2)
  const ajv = new Ajv({ strict: false, logger: false })
  let validCount = 0
  for (let round = 0; round < sized(80, 500); round++) {
    const shape = randomShape(random, 0)
    checkShape(shape)
    const object: { [name: string]: Value } = {}
    for (const name of names) if (random.chance(0.6)) object[name] = random.pick(values)
    const fieldOf = (name: string): KnownField =>
      Object.hasOwn(object, name) ? { value: object[name] as Value } : 'gone'
    // Ajv knows this keyword by its older name.
    const older = JSON.parse(JSON.stringify(shape).replaceAll('dependentRequired', 'dependencies')) as object
    const isValid = ajv.validate(older, object)
    expect(matchesShape(shape, fieldOf), JSON.stringify([shape, object])).toBe(isValid)
    if (isValid) validCount++
  }
  expect(validCount).toBeGreaterThan(sized(10, 75))
  expect(validCount).toBeLessThan(475)
})

test('[M13] an incomplete record has a verdict only if every completion has the same one', () => {
  const random = prng(3)
  let decidedCount = 0
  for (let round = 0; round < 1_000; round++) {
    const shape = randomShape(random, 0)
    const object: Record<string, KnownField> = {}
    for (const name of names) {
      object[name] = random.chance(0.4) ? undefined : random.chance(0.3) ? 'gone' : { value: random.pick(values) }
    }
    const verdict = matchesShape(shape, (name) => object[name])
    if (verdict === undefined) continue
    decidedCount++
    for (let completion = 0; completion < 10; completion++) {
      const whole = names.map((name): readonly [string, KnownField] => [
        name,
        object[name] ?? (random.chance(0.3) ? 'gone' : { value: random.pick(values) }),
      ])
      expect(matchesShape(shape, (name) => new Map(whole).get(name))).toBe(verdict)
    }
  }
  expect(decidedCount).toBeGreaterThan(100)
})

test('[M13] an invalid shape is rejected with its position', () => {
  for (const invalid of [
    1,
    { colour: 1 },
    { required: 'a' },
    { properties: { a: { pattern: '(a+)+' } } },
    { properties: { a: { type: 'text' } } },
    { properties: { a: 1 } },
    { allOf: [] },
    { if: { nothing: 1 } },
    { not: { not: { not: { not: { not: { not: { not: { not: { not: {} } } } } } } } } },
  ]) {
    expect(() => checkShape(invalid), JSON.stringify(invalid)).toThrow(
      expect.objectContaining({ code: 'invalid_argument' }) as Error,
    )
  }
})
