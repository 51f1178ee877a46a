/** Values that are declared to be free of conflicts. */
import { expect, test } from 'vitest'
import { begin, remove, set, syncMethods, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { decodeValue } from '../../base/encoding/msgpack.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { counter } from '../../crdt/types/counter.ts'
import { register } from '../../crdt/types/register.ts'
import { limits } from '../../base/limits.ts'
import { declareRules, ruleSetOptionsOf, type LastWriteWinsChange } from '../rule-set.ts'
import { parseLastWriteWins } from './last-write-wins.ts'

const lastWriteWins = ['seenAt', { key: 'leader' }, { prefix: 'cache/' }] as const
const invalidArgument = expect.objectContaining({ code: 'invalid_argument' }) as Error

function before(site: Site): void {
  set('cache/deleted', { a: 0, b: 0 })(site)
}

/** Only the conflict of `leader/2` is not covered by `lastWriteWins`. */
function collide(left: Site, right: Site): void {
  for (const site of [left, right]) {
    set('host', { seenAt: site.number })(site)
    set('cache/page', { body: site.number })(site)
    for (const key of ['leader', 'leader/2']) site.write(key, register, 'set', { value: site.number })
  }
  remove('cache/deleted')(left)
  set('cache/deleted', { a: 1 })(right)
  left.write('cache/types', counter, 'incr', { by: 1 })
  set('cache/types', { a: 1 })(right)
}

function change(site: Site, requested: LastWriteWinsChange): void {
  site.layer.changeLastWriteWins(requested, 1_800_000_000_000, 'owner')
}

const openKeys = (site: Site): string[] => site.open().flatMap(({ keys }) => keys)

test('[M18] a declared field, key or prefix has no conflict, and its next write leaves one value', () => {
  const [history, left, right] = begin({ options: { lastWriteWins }, before })
  collide(left, right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ keys: ['leader/2'] }])
  left.write('leader', register, 'set', { value: 2 })
  expect(left.siblings('leader', register, rootPath)).toBe(1)
})

test('[M18] declaring values with the rules ends their open conflicts, and records nothing', () => {
  const [history, left, right] = begin({ before })
  collide(left, right)
  history.heal()
  expect(left.open()).toHaveLength(6)
  right.declare([], 1, { lastWriteWins })
  history.heal()
  expect(history.agreed()).toMatchObject([{ keys: ['leader/2'] }])
  expect(left.recordIds()).toEqual([])
})

test.each(syncMethods)('[M18] additions merge with each other and with newer rules %s', (_, synchronize) => {
  const [history, left, right, third] = begin({ before })
  collide(left, right)
  history.heal()
  change(left, { add: ['seenAt', { key: 'leader' }] })
  change(right, { add: [{ prefix: 'cache/' }, { key: 'leader' }] })
  third.declare([{ rule: 'field' }], 1)
  synchronize(history)
  expect(history.agreed()).toMatchObject([{ keys: ['leader/2'], severity: 'medium' }])
  expect(left.declare([{ rule: 'field' }], 1)).toBe('known')
  change(third, { remove: [{ key: 'leader' }] })
  history.heal()
  expect(openKeys(left).sort()).toEqual(['leader', 'leader/2'])
})

test('[M18] a declaration also ends the conflicts that only their records keep for a person', () => {
  const rule = (['field', 'delete'] as const).map((name) => ({ rule: name, needsPerson: true }) as const)
  const [history, left, right, third] = begin({ rule, before })
  collide(left, right)
  third.pullAll(right)
  left.pullAll(right)
  expect(left.open()).toHaveLength(6)
  // This site has not seen the collisions, so it accepts the deletions.
  for (const key of ['cache/deleted', 'cache/page', 'cache/types']) remove(key)(third)
  history.heal()
  expect(left.open()).toHaveLength(6)
  change(left, { add: lastWriteWins })
  history.heal()
  expect(openKeys(left)).toEqual(['leader/2'])
})

test('[M18] the advice suggests a declaration for a field that collects hidden values', () => {
  const [history, left, right] = begin()
  for (let round = 0; round < 8; round++) {
    for (const site of [left, right]) set('host', { seenAt: `${round} ${site.number}` })(site)
    history.heal()
    if (round === 0) expect(left.only().advice).not.toContain('lastWriteWins')
  }
  expect(left.only().advice).toContain('lastWriteWins: ["seenAt"]')
})

test('[M18] an item that the rules declare cannot be removed by itself, and additions are limited', () => {
  const [, left] = begin({ options: { lastWriteWins } })
  expect(() => change(left, { remove: [{ key: 'leader' }] })).toThrow('declared with the rules')
  const add = Array.from({ length: limits.lastWriteWins + 1 }, (_, at) => `field${at}`)
  expect(() => change(left, { add })).toThrow(expect.objectContaining({ code: 'too_large' }))
})

test('[M7] malformed items are rejected, and skipped if a peer has stored them', () => {
  const [, left] = begin()
  const malformed = ['', 1, null, [], {}, { key: '' }, { key: 'a', prefix: 'b' }, { prefix: 'a', field: 'b' }]
  for (const item of malformed) {
    expect(() => declareRules([], 1, { lastWriteWins: [item] } as never)).toThrow(invalidArgument)
    expect(() => change(left, { add: [item] } as never)).toThrow(invalidArgument)
  }
  expect(parseLastWriteWins([...malformed, ...lastWriteWins])).toEqual(lastWriteWins)
})

test('[M7] the stored `lastWriteWins` has only fields, as in the rule sets that Skein 0.7 declares', () => {
  const rules = declareRules([], 1, { lastWriteWins })
  expect(decodeValue(rules.bytes)).toMatchObject({ lastWriteWins: ['seenAt'] })
  expect(ruleSetOptionsOf(rules)).toEqual({ lastWriteWins })
})

test('[M18] the advice suggests a declaration for the values that are decided again and again', () => {
  const [history, left, right] = begin()
  const suggestions = (): string[] => left.open().flatMap(({ advice }) => /declare (.*)\.$/.exec(advice)?.[1] ?? [])
  for (let round = 0; round <= limits.repeatedConflicts; round++) {
    expect(suggestions()).toEqual([])
    for (const { id } of left.open()) left.resolve(id, { kind: 'pick', side: 'agent-b' })
    history.heal()
    for (const site of [left, right]) {
      const value = `${round} ${site.number}`
      set('host', { load: { at: value }, [`once${round}`]: value })(site)
      site.write('leader', register, 'set', { value })
    }
    history.heal()
  }
  expect(suggestions().sort()).toEqual(['lastWriteWins: ["load.at"]', 'lastWriteWins: [{ key: "leader" }]'])
})

test.each(['cache/', 'cache/*'])('[M18] %s is rejected as a field, with the declaration that was meant', (name) => {
  expect(() => declareRules([], 1, { lastWriteWins: [name] })).toThrow('declare { prefix: "cache/" }')
})
