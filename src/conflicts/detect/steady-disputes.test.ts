/** What an open conflict costs the writers and readers of its entry. */
import { expect, test, vi } from 'vitest'
import { begin, clash, set } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { reportedRivals } from '../../crdt/field-notes.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { Evaluator } from './evaluator.ts'

test.each(['a', 'other'])('further writes of field %s evaluate nothing on any node', (name) => {
  const [history, left, right] = clash()
  set('k', { a: 3 })(left)
  history.heal()
  using evaluate = vi.spyOn(Evaluator.prototype, 'evaluate')
  for (const [at, site] of [left, right, left].entries()) {
    set('k', { [name]: 10 + at })(site)
    site.writeBasedOn(['k'], 'k', { [name]: 20 + at })
    history.exchange()
  }
  expect(evaluate).not.toHaveBeenCalled()
  const sides = [{ values: [{ value: 1 }] }, { values: [{ value: name === 'a' ? 22 : 3, original: { value: 2 } }] }]
  expect(history.agreed()).toMatchObject([{ state: 'open', sides }])
})

test('a read reports one hidden value of a field that keeps colliding, and the conflict all', () => {
  const [history, left, right] = clash()
  for (let round = 0; round < 20; round++) {
    for (const site of [left, right]) set('k', { a: `${round} ${site.node}` })(site)
    history.heal()
  }
  const entry = left.space.entry('k')
  expect(reportedRivals(entry, record.read(entry.cells(record.id)).concurrent)).toHaveLength(1)
  expect(left.only().sides.flatMap(({ values }) => values)).toHaveLength(22)
})

test('a read reports one hidden value of a register that keeps colliding, unless it is written as a branch', () => {
  const [history, left, right] = begin()
  for (let round = 0; round < 5; round++) {
    for (const site of [left, right]) site.write('k', register, 'set', { value: `${round} ${site.node}` })
    history.heal()
  }
  const rivalsAfter = (args: object): number => {
    left.write('k', register, 'set', args)
    history.heal()
    const entry = right.space.entry('k')
    return reportedRivals(entry, register.read(entry.cells(register.id)).concurrent).length
  }
  expect([{ value: 1 }, { value: 2 }, { value: 3, replaces: {} }, { value: 4 }].map(rivalsAfter)).toEqual([1, 1, 5, 1])
  expect(left.only().sides.flatMap(({ values }) => values)).toHaveLength(6)
})

test('[M90] a read reports every branch of a conversation whose head a client of Skein 0.7 has moved', () => {
  const [history, site] = begin()
  for (const id of ['a', 'b', 'c'])
    site.write('k', register, 'set', { value: { id, messages: [] }, replaces: { id: '' } })
  for (const id of ['d', 'e']) {
    history.heal()
    site.write('k', register, 'set', { value: { id, messages: [] } })
    const entry = site.space.entry('k')
    const rivals = reportedRivals(entry, register.read(entry.cells(register.id)).concurrent)
    expect(rivals).toMatchObject([{ value: { id: 'b' } }, { value: { id: 'a' } }])
  }
})
