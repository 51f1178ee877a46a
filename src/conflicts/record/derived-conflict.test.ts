/** The shape of a conflict: one for each entry, with all of its reasons, and one side for each agent. */
import { describe, expect, test } from 'vitest'
import { begin, clash, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { record } from '../../crdt/types/record.ts'
import type { RuleDeclaration } from '../rule-set.ts'

const exclusive: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['shipped', 'cancelled']] }

function sidesOf(site: Site): Record<string, unknown[]> {
  return Object.fromEntries(site.only().sides.map(({ name, values }) => [name, values.map(({ value }) => value)]))
}

describe('reasons', () => {
  test('[M50] everything that is wrong with an entry is one conflict, and the strictest settings apply', () => {
    const rule: RuleDeclaration[] = [
      { rule: 'field', name: 'prices', fields: ['price'], severity: 'critical' },
      { rule: 'schema', schema: { not: { required: ['a', 'b'] } }, severity: 'low', needsPerson: true },
      exclusive,
    ]
    const [history, left, right] = begin({ rule })
    set('order', { status: 'shipped', price: 1, a: 1 })(left)
    set('order', { status: 'cancelled', price: 2, b: 1 })(right)
    history.heal()
    expect(history.agreed()).toMatchObject([
      {
        rule: 'schema',
        severity: 'critical',
        hold: true,
        needsPerson: true,
        reasons: [{ rule: 'schema' }, { rule: 'exclusive' }, { rule: 'prices' }, { rule: 'field' }],
        sides: [{ name: 'agent-a' }, { name: 'agent-b' }],
      },
    ])
  })

  test('[M16] a conflict loses each reason with its cause, and is closed with the last', () => {
    const [history, left, right] = begin({ rule: { ...exclusive, hold: false } })
    set('order', { status: 'shipped', note: 'left' })(left)
    set('order', { status: 'cancelled', note: 'right' })(right)
    history.heal()
    const { id } = left.only()
    left.write('order', record, 'unset', { paths: ['status'] })
    expect(left.only()).toMatchObject({ id, rule: 'field', severity: 'low' })
    left.remove('order')
    history.heal()
    expect(history.agreed()).toMatchObject([{ id, state: 'closed', decisions: { length: 2 } }])
    expect(left.events.map(({ change }) => change)).toEqual(['opened', 'changed', 'closed'])
    expect(() => left.resolve(id, { kind: 'keep-both' })).toThrow(expect.objectContaining({ code: 'conflict_closed' }))
  })

  test.each([
    ['wrote the same sequence', ['doing', 'done'], ['doing', 'done'], 0],
    ['reached one value in different ways', ['done'], ['doing', 'done'], 0],
    ['ended differently', ['doing', 'done'], ['doing'], 1],
  ])('[M3] only the last values count, if two writers %s', (_, first, second, count) => {
    const [history, left, right] = begin()
    for (const status of first) set('k', { status })(left)
    for (const status of second) set('k', { status })(right)
    history.heal()
    expect(history.agreed()).toHaveLength(count)
  })

  test('[M6] a later incident has the same id, and the conflict reports that it keeps recurring', () => {
    const [history, left, right, third, id] = clash()
    for (let repeats = 0; repeats <= limits.repeatedConflicts; repeats++) {
      const isRepeated = repeats >= limits.repeatedConflicts
      expect(third.only()).toMatchObject({ id, repeats, isRepeated })
      expect(third.only().advice.includes('keeps recurring')).toBe(isRepeated)
      third.resolve(id, { kind: 'keep-both' })
      history.heal()
      for (const site of [left, right]) set('k', { a: `${site.number} ${repeats}` })(site)
      history.heal()
    }
  })
})

describe('sides', () => {
  test('[M50] an agent is one side with its disputed values, however often it wrote', () => {
    const [history, left, right] = begin()
    for (let at = 0; at < 30; at++) {
      for (const site of [left, right]) {
        set('k', { a: `${site.node[0]} ${at}`, same: at, [site.node]: at })(site)
        set('k', { b: site.number })(site)
      }
    }
    history.heal()
    expect(sidesOf(left)).toEqual({ 'agent-a': [0, 'a 29'], 'agent-b': [1, 'b 29'] })
    expect(left.only()).toMatchObject({ isTruncated: false, canWriteValue: false })
    expect(left.only().summary).toBe('agent-a and agent-b set a and b of k to different values.')
  })

  test('[M50] an agent that contradicts itself on two nodes is two sides, each of which can be picked', () => {
    const [history, left, right, third] = begin()
    for (const site of [left, right]) site.write('k', record, 'set', { fields: { a: site.number } }, 'ada')
    history.heal()
    expect(left.only().summary).toBe('ada, on 2 nodes, set a of k to different values.')
    const [again, ...sites] = begin()
    for (const site of sites)
      site.write('k', record, 'set', { fields: { a: site.number } }, site.number < 2 ? 'ada' : 'bob')
    again.heal()
    expect(sidesOf(sites[0])).toEqual({ 'ada#1': [0], 'ada#2': [1], bob: [2] })
    expect(() => third.pick('ada')).toThrow('side must be one of ada#1, ada#2')
    expect([third.pick('ada#1'), third.read('k', record)]).toEqual(['closed', { a: 0 }])
  })

  test('[M50] an agent that wrote different fields on two nodes is one side', () => {
    const [history, left, right, third] = begin()
    left.write('k', record, 'set', { fields: { a: 1 } }, 'ada')
    right.write('k', record, 'set', { fields: { b: 1 } }, 'ada')
    third.write('k', record, 'set', { fields: { a: 2, b: 2 } }, 'bob')
    history.heal()
    expect(sidesOf(left)).toEqual({ ada: [1, 1], bob: [2, 2] })
  })

  test('[M8] a long value is shown by its size, and can be picked', () => {
    const [history, left, right] = begin()
    const long = 'x'.repeat(10_000)
    set('k', { a: long })(left)
    set('k', { a: 'y' })(right)
    history.heal()
    const [shown] = right.only().sides[0]?.values ?? []
    expect([shown?.value, shown?.omittedBytes]).toEqual([undefined, 10_003])
    right.pick('agent-a')
    expect(right.read('k', record)).toEqual({ a: long })
  })

  test('[M8] a conflict with too much evidence is truncated, and a pick still settles all of it', () => {
    const [history, left, right] = begin()
    for (const site of [left, right])
      for (let at = 0; at <= limits.conflictWrites; at++) set('k', { [`f${at}`]: site.node.padEnd(4_000) })(site)
    history.heal()
    const values = { length: limits.conflictWrites }
    expect(left.only()).toMatchObject({ isTruncated: true, sides: [{ values }, { values }] })
    expect(left.pick('agent-a')).toBe('closed')
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
  })
})
