import { expect, test } from 'vitest'
import { Lookahead } from './stream-lookahead.ts'

const after = (...messages: unknown[]): unknown[] =>
  new Lookahead(() => ['waiting', ...messages]).after([Buffer.of()], { frame: 0, message: 0 })

test('only objects are looked at, and only as many as name a bounded number of entries', () => {
  const large = (): object => ({ operations: Array.from({ length: 100 }) })
  expect(after('text', null, { id: 1 })).toEqual([{ id: 1 }])
  expect(after(large(), large(), large(), { id: 1 })).toHaveLength(2)
})
