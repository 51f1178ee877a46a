/** The checker of `npm run bench -- effects`, which compares an engine's records with the payment provider's ledger. */
import { expect, test } from 'vitest'
import type { OrderRecord } from './engine.ts'
import { endsOf, type Ends } from './kills.ts'

const done = { isOver: true, receipt: 're_1' }

test.each<[title: string, refunds: number, records: Omit<OrderRecord, 'id'> | undefined, ends: Partial<Ends>]>([
  ['once', 1, done, {}],
  ['twice, unnoticed by the engine', 2, done, { 'refunded twice, silently': 1 }],
  ['twice, and escalated', 2, { isOver: false, escalated: 'twice' }, { 'refunded twice, known': 1 }],
  ['abandoned', 0, { isOver: true }, { 'never refunded': 1 }],
  ['forgotten', 0, undefined, { 'never refunded': 1 }],
  ['the receipt is lost', 1, undefined, { 'refunded without a receipt': 1 }],
  ['escalated with an unknown outcome', 1, { isOver: false, escalated: 'unknown' }, { 'uncertain, known': 1 }],
  ['still pending', 0, { isOver: false }, { 'not finished in time': 1 }],
])('%s', (_, refunds, records, ends) => {
  const found = endsOf([{ id: 'o-1', account: 'blind' }], records ? [{ id: 'o-1', ...records }] : [], () => refunds)
  expect(Object.fromEntries(Object.entries(found).filter(([, count]) => count > 0))).toEqual(ends)
})
