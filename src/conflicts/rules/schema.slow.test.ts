/** The `schema` rule on large entries. */
import { expect, test, vi } from 'vitest'
import { begin, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { prng } from '../../base/prng.ts'
import { log } from '../../crdt/types/log.ts'
import { record } from '../../crdt/types/record.ts'
import { table } from '../../replica/rows/row-keys.ts'
import { JsonSchema } from './json-schema-subset.ts'

const message = { type: 'object', dependentRequired: { done: ['receipt'] }, properties: { done: { type: 'boolean' } } }
const schema = {
  type: 'object',
  required: ['title'],
  properties: { title: { type: 'string' } },
  additionalProperties: message,
}
const wide = (count: number): Fields => ({
  title: 'a talk',
  ...Object.fromEntries(Array.from({ length: count }, (_, at) => [`m${at}`, { receipt: '.'.repeat(100) }])),
})

/** Counts the chunks that a site reads with an empty cache. */
function chunkReads(site: Site, work: () => void): number {
  site.commit()
  site.space.entries.leaveCache()
  using get = vi.spyOn(site.rows, 'get')
  work()
  return get.mock.calls.filter(([key]) => key[0] === table.chunk).length
}

test('[R50] declaring a schema does not read a long log', () => {
  const [, site] = begin()
  site.write('talk', log, 'append', { values: Array.from({ length: 2000 }, () => '.'.repeat(100)) })
  const reads = chunkReads(site, () => {
    site.declare([{ rule: 'schema', schema }])
    site.settle()
  })
  expect(reads).toBeLessThan(5)
})

test('[R50] a write to a wide record checks only its fields, also on a peer', () => {
  const [history, left, right] = begin({ rule: { rule: 'schema', schema } })
  left.write('k', record, 'set', { fields: wide(2000) })
  history.heal()
  const write = (): void => expect(left.write('k', record, 'set', { fields: { m7: { done: true } } })).toBe(true)
  expect(chunkReads(left, write)).toBeLessThan(12)
  expect(chunkReads(right, () => right.pullAll(left))).toBeLessThan(12)
})

const schemas: readonly Fields[] = [schema, { ...schema, not: { required: ['m1', 'new'] } }]

test.each(seeds(2, 40))(
  'a wide record is judged as a check of the whole would judge it (seed %i)',
  { tags: 'nightly' },
  (seed) => {
    const random = prng(seed)
    const source = schemas[seed % schemas.length] as Fields
    const whole = new JsonSchema(source)
    const [history, left, right] = begin({ rule: { rule: 'schema', schema: source, hold: false } })
    left.write('k', record, 'set', { fields: wide(1001) })
    history.heal()
    const valueAt = ({ space }: Site): Fields => record.read(space.entry('k').cells(record.id)).value as Fields
    const edits: readonly (readonly [name: string, args: object])[] = [
      ['set', { fields: { m1: { done: true } } }],
      ['set', { fields: { m1: { done: 'yes' } } }],
      ['set', { fields: { m1: { receipt: 'r' } } }],
      ['set', { fields: { new: { receipt: 'r' } } }],
      ['set', { fields: { m2: 7 } }],
      ['unset', { paths: [['m1', 'receipt']] }],
      ['unset', { paths: [['m1', 'done']] }],
      ['unset', { paths: ['new'] }],
      ['unset', { paths: ['title'] }],
    ]
    const isListed = ({ space, layer }: Site): boolean =>
      layer.index.definitions.some(({ signature }) => {
        const index = space.indexes.find(signature)
        return index !== undefined && 'count' in index && index.count('k') > 0
      })
    for (let round = 0; round < 12; round++) {
      for (const site of [left, right]) {
        const wasValid = whole.accepts(valueAt(site))
        site.write('k', record, ...random.pick(edits))
        if (wasValid) expect(whole.accepts(valueAt(site))).toBe(true)
      }
      history.heal()
      for (const site of history.sites) expect(isListed(site)).toBe(!whole.accepts(valueAt(site)))
    }
  },
)

test('concurrent writes that make a wide record invalid raise a conflict, and a write that does is rejected', () => {
  const [history, left, right] = begin({ rule: { rule: 'schema', schema } })
  left.write('k', record, 'set', { fields: wide(1001) })
  history.heal()
  expect(left.write('k', record, 'unset', { paths: ['title'] })).toBe(false)
  left.write('k', record, 'set', { fields: { m1: { done: true } } })
  expect(left.write('k', record, 'unset', { paths: [['m1', 'receipt']] })).toBe(false)
  expect(right.write('k', record, 'unset', { paths: [['m1', 'receipt']] })).toBe(true)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'open', keys: ['k'] }])
})

test('a wide record whose check takes too many steps raises no conflict, unlike a narrow one', () => {
  const [history, left] = begin()
  left.write('wide', record, 'set', { fields: wide(1001) })
  left.write('narrow', record, 'set', { fields: wide(1) })
  const endless = { $ref: '#/$defs/endless' }
  left.declare([{ rule: 'schema', schema: { additionalProperties: endless, $defs: { endless } } }])
  history.heal()
  expect(history.agreed()).toMatchObject([{ keys: ['narrow'] }])
})

test('a violation is found in a record that is too wide for one check', { tags: 'nightly' }, () => {
  const [history, left] = begin()
  const links = Array.from({ length: 1500 }, (_, at) => [`m${at}`, 'a:'.padEnd(100, '.')] as const)
  left.write('k', record, 'set', { fields: { ...Object.fromEntries(links), 'sorts last': 'no link' } })
  // A field takes 3,000 steps.
  const costly = { allOf: Array.from({ length: 30 }, () => ({ format: 'uri' })) }
  left.declare([{ rule: 'schema', schema: { additionalProperties: costly } }])
  history.heal()
  expect(history.agreed()).toMatchObject([{ keys: ['k'] }])
  expect(JSON.stringify(history.agreed())).toContain('must be a URL')
})
