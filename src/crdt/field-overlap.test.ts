/** The searches that use an index or a range of cells find what a comparison with every item finds. */
import { expect, test } from 'vitest'
import { fc } from '../../test/support/fast-check.ts'
import { CellMap } from './cell-map.ts'
import { pathOf, rootPath, type Sibling } from './cell-model-and-merge.ts'
import { inField, overlapping, overlaps, type Field } from './field-overlap.ts'
import { cellsOverlapping, record } from './types/record.ts'
import { register } from './types/register.ts'

const path = fc.array(fc.constantFrom('a', 'ab', 'b'), { minLength: 1, maxLength: 4 }).map(pathOf)
const field: fc.Arbitrary<Field> = fc.record({
  type: fc.constantFrom(record.id, register.id),
  path: fc.oneof({ arbitrary: path, weight: 5 }, fc.constantFrom(rootPath, pathOf(null))),
})

test('a list of any length is searched in its order', async () => {
  await fc.assert(
    fc.property(fc.array(field, { maxLength: 40, size: 'max' }), field, (fields, wanted) => {
      const items = fields.map((each, position) => ({ ...each, position }))
      expect(overlapping(items, wanted)).toEqual(items.filter((item) => overlaps(item, wanted)))
      expect(inField(items, wanted)).toEqual(
        items.filter((item) => item.type === wanted.type && item.path === wanted.path),
      )
    }),
  )
})

test('an item that is appended after a search is found', () => {
  const fieldAt = (name: string): Field => ({ type: record.id, path: pathOf([name]) })
  const items = Array.from({ length: 20 }, (_, at) => fieldAt(String(at)))
  expect(overlapping(items, fieldAt('a'))).toEqual([])
  items.push(fieldAt('a'))
  expect(overlapping(items, fieldAt('a'))).toEqual([fieldAt('a')])
})

test('a path without names overlaps no field', () => {
  expect(overlaps({ type: record.id, path: pathOf(null) }, { type: record.id, path: pathOf(['a']) })).toBe(false)
})

test('the cells around a field are found in path order', async () => {
  await fc.assert(
    fc.property(fc.uniqueArray(path, { maxLength: 40, size: 'max' }), path, (paths, wanted) => {
      const cells = new CellMap('k', new Map(paths.sort().map((each) => [each, [{} as Sibling]])))
      const found = [...cellsOverlapping(cells, wanted)].flatMap(([at, siblings]) => (siblings.length > 0 ? at : []))
      expect(found).toEqual(
        paths.filter((at) => overlaps({ type: record.id, path: at }, { type: record.id, path: wanted })),
      )
    }),
  )
})
