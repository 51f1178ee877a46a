/** Which rules are in force: declaring them, the defaults, withdrawing them, and previewing their impact. */
import { describe, expect, test } from 'vitest'
import { History, begin, fieldRule, remove, set, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import { limits } from '../base/limits.ts'
import { claim } from '../crdt/types/claim.ts'
import { record } from '../crdt/types/record.ts'
import { text } from '../crdt/types/text/text.ts'
import { planDefinition } from './definition.ts'
import type { RuleImpact } from './detect/rule-preview.ts'
import {
  declareRules,
  defaultRuleSet,
  rulesType,
  type RuleDeclaration,
  type RuleSet,
  type RuleSetOptions,
} from './rule-set.ts'
import { rulesKey } from './system-keys.ts'

describe('declaring rules', () => {
  test('[M7] an invalid declaration is rejected with the name of the setting', () => {
    const invalid: unknown[] = [
      'field',
      [{}],
      [{ rule: 'unheard-of' }],
      [{ rule: 'stale', field: 'basedOn' }],
      [{ rule: 'field', colour: 'red' }],
      [{ rule: 'field', fields: [] }],
      [{ rule: 'field', severity: 'dire' }],
      [{ rule: 'field' }, { rule: 'field' }],
      [{ rule: 'exclusive', field: 'status' }],
      [{ rule: 'exclusive', field: 'status', values: [['done']] }],
      [{ rule: 'transition', field: 'status', steps: { open: 'closed' } }],
      [{ rule: 'effect' }],
      [{ rule: 'bound', keys: ['a'] }],
      [{ rule: 'bound', keys: ['a'], max: '3' }],
      [{ rule: 'unique' }],
      [{ rule: 'reference', field: 'plan' }],
      [{ rule: 'field', name: 'x'.repeat(1000) }],
      [{ rule: 'field', prefix: 7 }],
    ]
    for (const rules of invalid) {
      expect(() => declareRules(rules), JSON.stringify(rules)).toThrow(
        expect.objectContaining({ code: 'invalid_argument' }),
      )
    }
    expect(() => declareRules([{ rule: 'field' }], 0)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
    const many = Array.from({ length: limits.rules + 1 }, (_, at) => ({ rule: 'field', name: String(at) }))
    expect(() => declareRules(many)).toThrow(expect.objectContaining({ code: 'too_large' }))
  })

  test('[M7] the highest version wins, and redeclaring the same rules writes nothing', () => {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    expect(left.declare([{ rule: 'field' }], 1)).toBe('declared')
    expect(left.declare([{ rule: 'field' }], 1)).toBe('known')
    expect(right.declare([{ rule: 'delete' }], 2)).toBe('declared')
    history.heal()
    for (const site of history.sites) expect(site.layer.rules.set.declared.map(({ name }) => name)).toEqual(['delete'])
    expect(left.declare([{ rule: 'field' }], 1)).toBe('older')
    expect(() => left.declare([{ rule: 'claim' }], 2)).toThrow(expect.objectContaining({ code: 'rules_superseded' }))
    left.restart()
    expect(left.layer.rules.set.version).toBe(2)
  })

  test('[M7] a rule of a newer version is listed as not evaluated', () => {
    const [history, left, right, third] = begin(fieldRule)
    const rules = [
      { rule: 'field', name: 'field', judged: 1 },
      { rule: 'delete', name: 'delete', judged: 9 },
      { rule: 'telepathy', name: 'telepathy', judged: 1 },
      { rule: 'unique', name: 'unique', judged: 1 },
      7,
    ] as const
    const bytes = encodeValue({ version: 9, rules })
    third.transact('newer', [[rulesKey, rulesType, 'declare', { set: { bytes } as RuleSet }]])
    history.heal()
    expect(left.layer.rules.set.notEvaluated).toEqual(['delete', 'telepathy', 'unique'])
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    history.heal()
    expect(left.all()).toHaveLength(1)
  })

  test('[M7] malformed rule cells are ignored', () => {
    const [history, left, , third] = begin(fieldRule)
    for (const value of [1, 'rules', { version: 'x' }, { version: 1e9, rules: 'none' }]) {
      third.transact('faulty', [[rulesKey, rulesType, 'declare', { set: { bytes: encodeValue(value) } as RuleSet }]])
      history.heal()
      expect(left.layer.rules.set).toBe(defaultRuleSet)
    }
  })

  test('[M7] rules are recognized as the same if another version of Skein declared them', () => {
    const [, left] = begin({ rule: { rule: 'claim' } })
    const { bytes, ...declared } = declareRules([{ rule: 'claim' }])
    const old = decodeValue(bytes) as { readonly rules: readonly object[] }
    const older = encodeValue({ ...old, rules: old.rules.map((rule) => ({ ...rule, judged: 0 })) })
    expect(left.layer.declare({ ...declared, bytes: older }, 1, 'owner').result).toBe('known')
  })
})

/** Returns a site that has merged one incident for each default rule. Each is in the entry named after its rule. */
function withEveryIncident(rule?: readonly RuleDeclaration[], options?: RuleSetOptions): Site {
  const before = (site: Site): void => {
    for (const key of ['delete', 'plan']) set(key, { a: 0 })(site)
    site.write('text', text, 'insert', { at: 0, text: 'Monday' })
  }
  const [history, left, right] = begin({ before, ...(rule && { rule }), ...(options && { options }) })
  remove('delete')(left)
  set('delete', { a: 1 })(right)
  set('plan', { a: 1 })(left)
  right.writeBasedOn(['plan'], 'stale', { a: 1 })
  for (const site of [left, right]) {
    set('field', { a: site.number })(site)
    site.write('claim', claim, 'acquire', { ttlMs: 60_000 })
    site.write('text', text, 'replace', { find: 'Monday', text: site.node })
  }
  history.heal()
  return left
}

function openRules(site: Site): string[] {
  return site
    .open()
    .map(({ rule }) => rule)
    .sort()
}

describe('the default rules', () => {
  const defaults = ['claim', 'delete', 'field', 'stale', 'text'] as const

  test.each([
    ['no declaration', undefined],
    ['an empty list of rules', []],
    ['other rules', [{ rule: 'unique', field: 'mail' }]],
  ] as const)('[M18] apply with %s, at low severity, and block no write', (_, rules) => {
    const site = withEveryIncident(rules)
    expect(openRules(site)).toEqual(defaults)
    for (const { severity, hold } of site.open()) expect([severity, hold]).toEqual(['low', false])
    expect(site.write('field', record, 'set', { fields: { b: 1 } })).toBe(true)
  })

  test.each(defaults)('[M18] `disable` turns off %s and no other', (name) => {
    expect(openRules(withEveryIncident([], { disable: [name] }))).toEqual(defaults.filter((other) => other !== name))
  })

  test('[M18] a declared rule of the same kind is stricter where it applies, and leaves the default elsewhere', () => {
    const [history, left, right] = begin({ rule: { rule: 'field', prefix: 'order/', severity: 'high' } })
    for (const key of ['order/1', 'note/1']) for (const site of [left, right]) set(key, { a: site.number })(site)
    history.heal()
    const found = left.open().map(({ keys, severity, reasons }) => `${keys.join()} ${severity} ${reasons.length}`)
    expect(found.sort()).toEqual(['note/1 low 1', 'order/1 high 1'])
  })

  test('[M18] fields in `lastWriteWins` are never in dispute, and a pick leaves them alone', () => {
    const [history, left, right] = begin({ options: { lastWriteWins: ['updatedAt', 'meta'] } })
    for (const site of [left, right]) {
      const stamps = { updatedAt: site.number, meta: { by: site.number } }
      set('calm', { status: 'open', ...stamps })(site)
      set('order', { status: site.node[0], ...stamps })(site)
    }
    history.heal()
    const sides = [{ values: [{ path: ['status'] }] }, { values: [{ path: ['status'] }] }]
    expect(left.only()).toMatchObject({ keys: ['order'], sides })
    expect(left.pick('agent-a')).toBe('closed')
    expect(left.read('order', record)).toEqual({ status: 'a', updatedAt: 1, meta: { by: 1 } })
  })

  test('[M7] invalid options are rejected', () => {
    for (const options of [{ disable: ['unique'] }, { disable: 'text' }, { lastWriteWins: [''] }, { other: 1 }])
      expect(() => declareRules([], 1, options as never)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  })
})

describe('changing the rules', () => {
  const exclusive: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['shipped', 'cancelled']] }
  const effect: RuleDeclaration = { rule: 'effect', receipt: 'status' }
  const unique: RuleDeclaration = { rule: 'unique', field: 'mail', hold: true }
  const options: RuleSetOptions = { disable: ['field'] }

  function disputed(rule: readonly RuleDeclaration[]): [History, Site, Site] {
    const [history, left, right] = begin({ rule, options })
    for (const prefix of ['eu/', 'us/']) {
      set(`${prefix}1`, { status: 'shipped' })(left)
      set(`${prefix}1`, { status: 'cancelled' })(right)
      set(`${prefix}1`, { mail: prefix })(left)
      set(`${prefix}2`, { mail: prefix })(right)
    }
    history.heal()
    return [history, left, right]
  }

  let writes = 0
  const isHeld = (site: Site, key: string): boolean => !site.write(key, record, 'set', { fields: { seen: writes++ } })

  describe.each([exclusive, effect, unique])('$rule', (rule) => {
    test('[M12] withdrawing it ends its conflicts and holds at once, and declaring it again brings them back', () => {
      const [history, left, right] = disputed([rule])
      const ids = left.ids()
      expect([ids.length, isHeld(left, 'eu/1')]).toEqual([2, true])
      left.isPaused = true
      left.declare([], 2, options)
      expect(isHeld(left, 'eu/1')).toBe(false)
      left.isPaused = false
      history.heal()
      expect(history.agreed()).toEqual([])
      expect(right.events.map(({ change }) => change)).toEqual(['opened', 'opened', 'closed', 'closed'])
      right.restart()
      left.declare([rule], 3, options)
      history.heal()
      expect([right.ids(), isHeld(right, 'eu/1')]).toEqual([ids, true])
    })

    test.each([{ prefix: 'us/' }, { except: ['eu/'] }])(
      '[M12] narrowing it with %o frees the other entries',
      (scope) => {
        const [history, left, right] = disputed([rule])
        left.declare([{ ...rule, ...scope }], 2, options)
        history.heal()
        expect(right.only().keys[0]).toBe('us/1')
        expect([isHeld(right, 'eu/1'), isHeld(right, 'us/1')]).toEqual([false, true])
      },
    )
  })

  test('[M12] withdrawing the rule of a recorded collision ends its conflict', () => {
    const site = withEveryIncident()
    site.declare([], 1, { disable: ['text'] })
    expect(openRules(site)).not.toContain('text')
  })

  function preview(site: Site, rules: RuleSet): readonly RuleImpact[] {
    const running = site.layer.preview(planDefinition(site.layer.rules, { rules }), 0)
    site.commit()
    for (const key of site.keys()) running.visit(site.space.entry(key))
    const steps = running.finish()
    for (let step = steps.next(); ; step = steps.next()) if (step.done === true) return step.value.impact
  }

  const impacts: readonly (readonly [RuleDeclaration, flagged: number, held: number])[] = [
    [exclusive, 2, 2],
    [effect, 2, 2],
    [unique, 4, 4],
    [{ ...unique, prefix: 'eu/', hold: false }, 2, 0],
    [{ rule: 'field', fields: ['status'], except: ['eu/'] }, 1, 0],
    [{ rule: 'schema', schema: { required: ['status'] }, prefix: 'eu/' }, 1, 0],
    [{ rule: 'reference', prefix: 'eu/', field: 'mail', to: 'box/', hold: true }, 3, 3],
    [{ rule: 'bound', field: 'n', max: 4 }, 1, 1],
    [{ rule: 'bound', field: 'n', prefix: 'n/', together: true, max: 7 }, 2, 2],
    [{ rule: 'unique', field: 'n' }, 0, 0],
  ]

  test.each(impacts)('[M56] the preview of %j counts what declaring it then flags and holds', (rule, flagged, held) => {
    const [, site] = disputed([])
    for (const n of [3, 5]) set(`n/${n}`, { n })(site)
    const vector = new Map(site.space.vector)
    expect(preview(site, declareRules([rule], 2, options))).toContainEqual({ rule: rule.rule, flagged, held })
    expect([site.space.vector, site.ids()]).toEqual([vector, []])
    site.declare([rule], 2, options)
    const keys = new Set(site.open().flatMap((conflict) => conflict.keys))
    expect(keys.size).toBe(flagged)
    // Creating the missing parent would repair a reference, so that write is accepted.
    expect([...keys].filter((key) => key.startsWith('box/') || isHeld(site, key))).toHaveLength(held)
  })
})
