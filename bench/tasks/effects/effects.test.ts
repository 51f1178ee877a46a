/** The judge of `npm run bench -- effects`: it compares what an engine shows with the book of the payment provider. */
import { expect, test } from 'vitest'
import type { Shown } from './engine.ts'
import { endsOf, type Ends } from './kills.ts'

const done = { isOver: true, receipt: 're_1' }

test.each<[title: string, refunds: number, shown: Omit<Shown, 'id'> | undefined, ends: Partial<Ends>]>([
  ['once', 1, done, {}],
  ['twice, and the engine does not know', 2, done, { 'refunded twice, silently': 1 }],
  ['twice, and a person is asked', 2, { isOver: false, raised: 'twice' }, { 'refunded twice, known': 1 }],
  ['given up', 0, { isOver: true }, { 'never refunded': 1 }],
  ['forgotten', 0, undefined, { 'never refunded': 1 }],
  ['the receipt is lost', 1, undefined, { 'refunded without a receipt': 1 }],
  ['a person is asked', 1, { isOver: false, raised: 'unknown' }, { 'uncertain, known': 1 }],
  ['still to be done', 0, { isOver: false }, { 'not finished in time': 1 }],
])('%s', (_, refunds, shown, ends) => {
  const found = endsOf([{ id: 'o-1', account: 'blind' }], shown ? [{ id: 'o-1', ...shown }] : [], () => refunds)
  expect(Object.fromEntries(Object.entries(found).filter(([, count]) => count > 0))).toEqual(ends)
})
