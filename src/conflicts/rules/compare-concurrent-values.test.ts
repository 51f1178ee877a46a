import { expect, test } from 'vitest'
import { decodeDelta } from '../../crdt/delta.ts'
import { pathOf } from '../../crdt/cell-model-and-merge.ts'
import { record } from '../../crdt/types/record.ts'
import { begin, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { readConcurrentValues } from './compare-concurrent-values.ts'
import type { SpaceView } from './space-view.ts'

test('the earlier writes behind a value are traced without reading unrelated writes', () => {
  const [history, left, right, third] = begin({ rule: { rule: 'field' }, before: set('t', { status: 'todo' }) })
  for (const site of [left, right]) for (let i = 0; i < 200; i++) set(`${site.node} ${i}`, { i })(site)
  for (const status of ['doing', 'done']) set('t', { status })(left)
  set('t', { status: 'doing' })(right)
  history.exchange()
  let reads = 0
  const { space } = third
  const view = {
    entry: (key: string) => space.entry(key),
    delta: ({ origin, seq }: Parameters<SpaceView['delta']>[0]) => {
      reads++
      const entry = space.logs.get(origin)?.entry(seq)
      return entry && decodeDelta(origin, seq, entry.body)
    },
  } as unknown as SpaceView
  const values = readConcurrentValues(view, { key: 't', type: record.id, path: pathOf(['status']) })
  expect(new Set(values.map((value) => value.earlier()?.length))).toEqual(new Set([0, 1]))
  expect(reads).toBeLessThan(10)
})
