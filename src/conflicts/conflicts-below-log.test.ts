/** Two histories of which one side has no log any more: what clashes is found all the same, and what cannot be told is said. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { versionOf } from '../crdt/version.ts'
import type { Conflict } from './decide/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { History, remove, set, type Site, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

describe('below the log', () => {
  const rules: readonly RuleDeclaration[] = [{ rule: 'field' }, { rule: 'delete' }, { rule: 'claim' }]

  /** Both know the entry; then they are apart, and no log reaches back to what the other did. */
  function apart(): [History, Site, Site] {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    left.declare(rules)
    set('k', { a: 0, b: 0 })(left)
    set('other', { a: 0 })(left)
    history.heal()
    return [history, left, right]
  }

  /** One takes the other's snapshot; the other gets what that had as deltas, or as a snapshot too. */
  function meet(history: History, left: Site, right: Site): Conflict[] {
    left.merge(right)
    right.merge(left)
    left.restart()
    history.heal()
    expect(left.all()).toEqual(right.all())
    expect(new Set(history.sites.map(({ space }) => [...space.tree.root].join(' '))).size).toBe(1)
    return left.all()
  }

  test('[M11] concurrent values from a snapshot are found under the same id as from deltas', () => {
    const [history, left, right] = apart()
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    set('other', { a: 7 })(right)
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 9 })
    const found = meet(history, left, right)
    expect(found.map(({ kind, subject }) => `${kind} ${JSON.stringify(subject)}`).sort()).toEqual([
      'claim ["task"]',
      'field ["k",2,[]]',
    ])
    const [again, one, two] = apart()
    set('k', { a: 1 })(one)
    set('k', { a: 2 })(two)
    again.heal()
    expect(found.map(({ id }) => id)).toContain(one.ids()[0])
  })

  test('[M11] a removal on this node is judged from its own log', () => {
    for (const gone of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = apart()
      gone(left)
      set('k', { a: 2 })(right)
      expect(meet(history, left, right)).toMatchObject([{ kind: 'delete' }])
      const [again, one, two] = apart()
      gone(one)
      set('k', { a: 2 })(two)
      again.heal()
      expect(one.ids()).toEqual(left.ids())
    }
  })

  test('[M11] a removal by the other side is reported only if it may be concurrent with a write here', () => {
    for (const gone of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = apart()
      set('k', { a: 2 })(left)
      gone(right)
      const found = meet(history, left, right)
      expect(found).toMatchObject([{ kind: 'below-log', subject: ['k'], state: 'open' }])
      left.settle((found[0] as Conflict).id, { kind: 'dismiss' })
      history.heal()
      expect(right.open()).toEqual([])
    }
    const silent: Work[] = [
      remove('other'),
      set('k', { b: 5 }),
      set('other', { a: 1 }),
      set('new', { a: 1 }),
      (site) => void site.write('k', record, 'unset', { paths: ['b'] }),
      () => undefined,
    ]
    for (const work of silent) {
      const [again, one, two] = apart()
      set('k', { a: 2 })(one)
      work(two)
      expect(meet(again, one, two)).toEqual([])
    }
  })

  /** One has no log of what it did any more, and hears of the other first: a snapshot of it tells that one nothing new. */
  function hearAfterPruning(history: History, away: Site, pruned: Site): Conflict[] {
    // Logs are pruned by the segment.
    for (let i = 0; i < 600; i++) pruned.write('filler', counter, 'incr', { by: 1 })
    pruned.commit()
    while (pruned.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 }).more) pruned.commit()
    pruned.takeAll(away)
    away.merge(pruned)
    history.heal()
    expect(away.all()).toEqual(pruned.all())
    return pruned.all()
  }

  test('[M11] concurrent values are found even if the node without a log receives them first', () => {
    const [history, left, right] = apart()
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 9 })
    set('k', { a: 1 })(left)
    set('k', { a: 2, b: 1 })(right)
    remove('other')(left)
    set('other', { a: 7 })(right)
    const found = hearAfterPruning(history, left, right)
    expect(found.map(({ kind, branches }) => `${kind} ${branches.length}`).sort()).toEqual([
      'claim 2',
      'delete 2',
      'field 2',
    ])
    const [again, one, two] = apart()
    set('k', { a: 1 })(one)
    set('k', { a: 2 })(two)
    again.heal()
    expect(found.map(({ id }) => id)).toContain(one.ids()[0])
  })

  test('[M11] a custom function gets everything that a delta did to its entries', () => {
    const [history, left, right] = apart()
    left.declare([{ rule: 'custom', function: 'both-doing', functionVersion: 1 }], 2)
    history.heal()
    set('job', { status: 'doing', by: 'left', at: 1 })(left)
    set('job', { status: 'doing', by: 'right', at: 2 })(right)
    const found = hearAfterPruning(history, left, right).sort((a, b) => a.kind.localeCompare(b.kind))
    expect(found).toMatchObject([
      { kind: 'custom', subject: ['job'] },
      { kind: 'unchecked', subject: ['custom'] },
    ])
    expect(right.failures).toEqual([])
  })

  test('[M11] a removal that the other side may have made is reported', () => {
    for (const gone of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = apart()
      set('k', { a: 2 })(left)
      gone(right)
      expect(hearAfterPruning(history, left, right)).toMatchObject([{ kind: 'below-log', subject: ['k'] }])
    }
    const [history, left, right] = apart()
    set('k', { a: 2 })(left)
    remove('other')(right)
    expect(hearAfterPruning(history, left, right)).toEqual([])
  })
})

describe('changes that are no longer in any log', () => {
  /** All know of what was done, and nobody has a log of it. */
  function longAgo(rules: readonly RuleDeclaration[], ...works: readonly Work[]): [History, Site, Site] {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    left.declare(rules)
    for (const work of works) work(left)
    history.heal()
    for (const site of history.sites) {
      site.commit()
      site.replica.prune(history.nowMs + 1e12, { keepMs: 0, keepBytes: 0 })
      expect([...site.space.logs.values()].every(({ floor, seq }) => floor > seq)).toBe(true)
    }
    return [history, left, right]
  }

  const refund =
    (receipt: string, amount: number, agent: string): Work =>
    (site) =>
      void site.write('refund', record, 'set', { fields: { receipt, amount } }, agent)

  test('[M2] a second receipt is found from the one that it replaced', () => {
    const rules = [{ rule: 'effect', receipt: 'receipt', overwritten: true }]
    const [history, left, right] = longAgo(rules, refund('re_51', 10, 'ada'))
    refund('re_51', 12, 'cyd')(right)
    refund('re_77', 99, 'cyd')(right)
    history.heal()
    const [conflict, ...others] = left.all() as [Conflict]
    expect(others).toEqual([])
    expect(conflict.branches.map(({ agent, did }) => [agent, did[0]?.value])).toEqual([
      ['ada', 're_51'],
      ['cyd', 're_77'],
    ])
    expect(history.sites.map(({ conflicts, space }) => conflicts.of(space).stats.missed)).toEqual([0, 0])
    const [silent, , again] = longAgo(rules, refund('re_51', 10, 'ada'))
    refund('re_51', 99, 'cyd')(again)
    silent.heal()
    expect(again.all()).toEqual([])
  })

  test('[M2] work that was based on an earlier version or fence is a conflict', () => {
    const rules = [
      { rule: 'stale', field: 'basedOn' },
      { rule: 'fence', field: 'under' },
    ]
    let version = ''
    const [history, left, right] = longAgo(
      rules,
      set('plan', { goal: 'sun' }),
      ({ space }) => void (version = versionOf(space.vector)),
      set('plan', { goal: 'moon' }),
      (site) => void site.write('task', claim, 'acquire', { ttlMs: 1 }, 'ada'),
      (site) => void site.write('task', claim, 'release', { fence: 1 }, 'ada'),
      (site) => void site.write('task', claim, 'acquire', { ttlMs: 1 }, 'bob'),
    )
    set('work', { basedOn: { plan: version }, under: { task: 1 } })(right)
    history.heal()
    expect(
      left
        .all()
        .map(({ rule }) => rule)
        .sort(),
    ).toEqual(['fence', 'stale'])
    expect(right.conflicts.of(right.space).stats.missed).toBe(0)
  })
})
