/** What a declaration keeps, what the node checks it against, and what nodes of an earlier release make of it. */
import { describe, expect, test } from 'vitest'
import { z } from 'zod'
import { History, set, type Site } from '../../test/support/conflicts/conflicts.test-kit.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { decodeValue } from '../base/encoding/msgpack.ts'
import type { Fields } from '../base/encoding/value.ts'
import { limits } from '../base/limits.ts'
import { rootPath } from '../crdt/cell-model-and-merge.ts'
import type { CrdtType } from '../crdt/crdt-type-interface.ts'
import { record } from '../crdt/types/record.ts'
import { defineSpace, openNode } from '../index.ts'
import { declareRules, ruleSetOptionsOf, rulesType, type RuleDeclaration, type RuleSetOptions } from './rule-set.ts'
import { rulesKey } from './system-keys.ts'

const unique: RuleDeclaration = { rule: 'unique', field: 'mail' }
const effect: RuleDeclaration = { rule: 'effect', receipt: 'receipt' }
const first = { name: 'first', resolution: 'keep-first', rules: ['unique'] } as const

function declare(site: Site, version: number, { rules, ...options }: RuleSetOptions & { rules?: unknown }): string {
  const { result } = site.layer.declare(declareRules(rules, version, options), 1, 'owner')
  site.step()
  return result
}

function inForce({ layer }: Site): object {
  return { rules: layer.rules.set.declared.map(({ name }) => name), ...ruleSetOptionsOf(layer.rules.set) }
}

/** Writes a rule set as 0.11 does: only its own cell. */
function declareAsOlderRelease(site: Site, stored: Fields): void {
  const declare: CrdtType['operations'][string] = {
    parameters: [],
    run: (_, change) => change.putBytes(rootPath, encodeValue(stored)),
  }
  site.transact('older', [[rulesKey, { ...rulesType, operations: { declare } }, 'declare', {}]])
}

function twoSites(): readonly [History, Site, Site] {
  const history = new History(2)
  return [history, ...(history.sites as [Site, Site])]
}

describe('[M150] a declaration that leaves parts out', () => {
  test('keeps them, and [] removes them', () => {
    const [, site] = twoSites()
    const all = { approvers: ['ada'], policies: [first], due: { low: 5 }, disable: ['text'] } as const
    declare(site, 1, { rules: [unique], ...all })
    declare(site, 2, { lastWriteWins: ['at'] })
    site.restart()
    expect(inForce(site)).toEqual({ rules: ['unique'], ...all, lastWriteWins: ['at'] })
    declare(site, 3, { rules: [unique, effect] })
    expect(inForce(site)).toEqual({ rules: ['unique', 'effect'], ...all, lastWriteWins: ['at'] })
    declare(site, 4, { rules: [], approvers: [], policies: [], due: {}, disable: [], lastWriteWins: [] })
    expect(inForce(site)).toEqual({ rules: [], approvers: [], policies: [], due: {} })
  })

  test('is in force for as long as its own parts are, whatever others have declared since', () => {
    const [, site] = twoSites()
    declare(site, 1, { rules: [unique] })
    declare(site, 2, { approvers: ['ada'] })
    expect([declare(site, 1, { rules: [unique] }), declare(site, 2, { approvers: ['ada'] })]).toEqual([
      'known',
      'known',
    ])
    expect(site.failures).toEqual([])
    expect(() => declare(site, 1, { rules: [effect] })).toThrow('differs in rules (unique) and rules (effect)')
  })

  test.each([1, 5])('takes effect after another program has declared other parts under version %i', (version) => {
    const [, site] = twoSites()
    declare(site, version, { approvers: ['ada'] })
    expect(declare(site, 1, { rules: [unique] })).toBe('declared')
    site.restart()
    expect(declare(site, 2, { rules: [unique, effect], approvers: ['ada'] })).toBe('declared')
    expect([inForce(site), site.failures]).toEqual([{ rules: ['unique', 'effect'], approvers: ['ada'] }, []])
    // Neither part can be taken back by what came before.
    expect(declare(site, 1, { rules: [unique] })).toBe('older')
    expect(() => declare(site, Math.max(version, 2), { approvers: [] })).toThrow('differs in approvers (ada)')
    expect(inForce(site)).toEqual({ rules: ['unique', 'effect'], approvers: ['ada'] })
  })

  test.each([1, 2])('removes nothing that its node had not received (version %i)', (version) => {
    const [history, a, b] = twoSites()
    declare(a, 1, { rules: [unique], approvers: ['ada'] })
    declare(b, version, { lastWriteWins: ['at'] })
    history.heal()
    b.restart()
    const expected = { rules: ['unique'], approvers: ['ada'], lastWriteWins: ['at'] }
    for (const site of history.sites) expect([inForce(site), site.failures]).toEqual([expected, []])
    declare(b, 3, { due: { low: 5 } })
    history.heal()
    expect(inForce(a)).toEqual({ ...expected, due: { low: 5 } })
  })

  test('does not bring back what was changed or removed meanwhile', () => {
    const [history, a, b] = twoSites()
    declare(a, 1, { rules: [unique], approvers: ['ada', 'eve'] })
    history.heal()
    declare(a, 2, { rules: [], approvers: ['ada'] })
    declare(b, 3, { due: { low: 5 } })
    declare(b, 4, { lastWriteWins: ['at'] })
    history.heal()
    for (const site of history.sites) expect(inForce(site)).toMatchObject({ rules: [], approvers: ['ada'] })
  })

  test('keeps a stored policy that could no longer be declared, also from a concurrent set of an older release', () => {
    const [history, a, b] = twoSites()
    const policies = [{ name: 'any', resolution: 'keep-first' }]
    declareAsOlderRelease(a, { version: 1, rules: [], escalation: { policies } })
    declare(b, 2, { rules: [unique] })
    history.heal()
    declare(a, 3, { approvers: ['ada'] })
    expect(a.layer.rules.set.escalation.policies).toMatchObject(policies)
  })

  test('is refused if a policy that stays needs what it removes', () => {
    const [, site] = twoSites()
    declare(site, 1, { rules: [unique], approvers: ['ada'] })
    declare(site, 2, { policies: [first, { name: 'people', resolution: 'person' }] })
    expect(() => declare(site, 3, { rules: [effect] })).toThrow('first names unique. To remove the policy')
    expect(() => declare(site, 3, { approvers: [] })).toThrow('because policy people')
    expect(declare(site, 3, { rules: [effect], policies: [] })).toBe('declared')
  })
})

describe('[M152] the set that the memory of an older release has declared', () => {
  const rule = { rule: 'unique', name: 'corrections', prefix: 'memory/', field: 'replaces', severity: 'low', judged: 1 }

  test.each(['later', 'concurrently'])('stays in force beside a first version that is declared %s', (when) => {
    const [history, a, b] = twoSites()
    declareAsOlderRelease(a, { version: 1, rules: [rule] })
    if (when === 'later') history.heal()
    expect(declare(b, 1, { rules: [effect] })).toBe('declared')
    history.heal()
    declare(a, 2, { approvers: ['ada'] })
    history.heal()
    set('memory/1', { replaces: 'x' })(b)
    expect(b.write('memory/2', record, 'set', { fields: { replaces: 'x' } })).toBe(false)
    expect([inForce(b), b.failures]).toEqual([{ rules: ['effect'], approvers: ['ada'] }, []])
  })
})

describe('[M153] many rules', () => {
  const many = (count: number): RuleDeclaration[] =>
    Array.from({ length: count }, (_, at) => ({
      rule: 'unique',
      name: `index_table_${at}_on_owner_id_and_slug`,
      prefix: `table_${at}/`,
      fields: ['owner_id', 'slug'],
      where: { deleted_at: { exists: false } },
    }))

  test('are all enforced, and each finds its conflicts', () => {
    const [history, a, b] = twoSites()
    declare(a, 1, { rules: many(limits.rules) })
    history.heal()
    b.restart()
    const fields = { owner_id: 1, slug: 'x' }
    const tables = [0, 62, 63, 64, 999]
    for (const table of tables) {
      for (const site of [a, b]) set(`table_${table}/${site.number}`, fields)(site)
      expect(b.write(`table_${table}/other`, record, 'set', { fields })).toBe(false)
    }
    history.heal()
    expect([b.open().length, b.layer.rules.set.notEvaluated]).toEqual([tables.length, []])
  })

  test('show an older release, which reads 64, that it lacks some', () => {
    const read = (count: number): readonly Fields[] =>
      (decodeValue(declareRules(many(count)).bytes) as { readonly rules: Fields[] }).rules.slice(0, 64)
    expect(read(64).filter(({ rule }) => rule !== 'unique')).toEqual([])
    expect(read(65).filter(({ rule }) => rule !== 'unique')).toEqual([
      { rule: 'notice', name: 'all but the first 63 rules' },
    ])
  })

  test('are refused while a member runs an older release', async () => {
    await using node = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
    await using _peer = await openNode({ memory: true, join: node.status().addresses })
    const member = () => [...node.machine.membership.members()][0]
    await expect.poll(() => member()?.release).toBeTruthy()
    node.space('same', defineSpace({ rules: many(65) }))
    Object.assign(member() ?? {}, { release: '0.10.2' })
    node.space('few', defineSpace({ rules: many(64) }))
    expect(() => node.space('many', defineSpace({ rules: many(65) }))).toThrow('runs Skein 0.10.2: upgrade it first')
  })
})

describe('[M151] the node checks rules against the schemas of the space', () => {
  const Stay = z.object({ gpu: z.string(), status: z.enum(['held', 'waitlisted']), hours: z.number() })
  const rule = { rule: 'unique', prefix: 'res/', field: 'gpu', where: { status: 'held' } } as const
  const waitlisting = { ...rule, loser: { status: 'waitlisted' } } as const
  const held = { rule: 'check', prefix: 'res/', require: { status: { in: ['held'] } } } as const

  test.each([
    ['an unknown field', [{ ...rule, field: 'gpu_id' }], 'not gpu_id'],
    ['a loser that the schema forbids', [{ ...rule, loser: { status: 'lost' } }], 'allowed by the schema (status must'],
    ['a loser that a check forbids', [held, waitlisting], 'allowed by rule check (status must be one of'],
    [
      'a loser that a schema rule forbids',
      [waitlisting, { rule: 'schema', schema: { properties: { status: { const: 'held' } } } }],
      'allowed by rule schema',
    ],
  ])('and refuses %s', async (_, rules, message) => {
    await using node = await openNode({ memory: true })
    node.space('s', defineSpace({ schemas: { 'res/': Stay } }))
    expect(() => node.space('s', defineSpace({ rules: rules as RuleDeclaration[] }))).toThrow(message)
    expect(node.conflicts.rules('s').version).toBe(0)
  })

  test('and accepts a loser that some records can get', () => {
    const Other = z.object({ gpu: z.string(), status: z.enum(['held', 'gone']) })
    for (const check of [
      { ...held, where: { hours: { gt: 8 } } },
      { ...held, prefix: 'res/eu/' },
      { ...held, require: { hours: { gt: 0 }, status: { ne: { field: 'gpu' } } } },
    ] as RuleDeclaration[]) {
      const schemas = { 'res/': z.union([Other, Stay]) }
      expect(() => defineSpace({ schemas, rules: [check, waitlisting] } as object)).not.toThrow()
    }
  })

  test('and refuses a schema that breaks a rule in force, unless the rule changes with it', async () => {
    await using node = await openNode({ memory: true })
    node.space('s', defineSpace({ schemas: { 'res/': Stay }, rules: [waitlisting] }))
    const renamed = { 'res/': Stay.omit({ gpu: true }).extend({ device: z.string() }) }
    const narrowed = { 'res/': Stay.extend({ status: z.literal('held') }) }
    expect(() => node.space('s', defineSpace({ schemas: renamed }))).toThrow("the space's rule unique.field must name")
    expect(() => node.space('s', defineSpace({ schemas: narrowed }))).toThrow('loser must be allowed')
    const space = node.space('s', defineSpace({ version: 2, schemas: renamed, rules: [{ ...rule, field: 'device' }] }))
    space.record('res/1').set({ device: 'a', status: 'held', hours: 1 })
    expect(() => space.record('res/2').set({ device: 'a', status: 'held', hours: 1 })).toThrow('violates rule unique')
  })

  test('and lets another program add a schema for some of the keys of a rule', async () => {
    await using node = await openNode({ memory: true })
    node.space('s', defineSpace({ rules: [unique] }))
    node.space('s', defineSpace({ schemas: { 'res/': Stay } }))
    node.space('s', defineSpace({ version: 2, approvers: ['ada'] }))
    expect(node.conflicts.rules('s')).toMatchObject({ version: 2, rules: [unique] })
  })
})
