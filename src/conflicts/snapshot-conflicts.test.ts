/** Merges without a log: certain conflicts are still detected, and ambiguous ones are reported. */
import { describe, expect, test } from 'vitest'
import { claim } from '../crdt/types/claim.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { versionOf } from '../crdt/entry-version.ts'
import type { Conflict } from './resolve/evidence.ts'
import type { RuleDeclaration } from './rule-set.ts'
import { History, remove, set, type Site, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

describe('snapshot merges', () => {
  const rules: readonly RuleDeclaration[] = [{ rule: 'field' }, { rule: 'delete' }, { rule: 'claim' }]

  /** Two sites that both have the entries, before they diverge. */
  function twoSites(): [History, Site, Site] {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    left.declare(rules)
    set('k', { a: 0, b: 0 })(left)
    set('other', { a: 0 })(left)
    history.heal()
    return [history, left, right]
  }

  /** Each site merges the other's snapshot. Returns the resulting conflicts. */
  function mergeSnapshots(history: History, left: Site, right: Site): Conflict[] {
    left.merge(right)
    right.merge(left)
    left.restart()
    history.heal()
    expect(left.all()).toEqual(right.all())
    expect(new Set(history.sites.map(({ space }) => [...space.tree.root].join(' '))).size).toBe(1)
    return left.all()
  }

  test('[M11] concurrent values in a snapshot are detected under the same id as in deltas', () => {
    const [history, left, right] = twoSites()
    set('k', { a: 1 })(left)
    set('k', { a: 2 })(right)
    set('other', { a: 7 })(right)
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 9 })
    const conflicts = mergeSnapshots(history, left, right)
    expect(conflicts.map(({ kind, subject }) => `${kind} ${JSON.stringify(subject)}`).sort()).toEqual([
      'claim ["task"]',
      'field ["k",2,[]]',
    ])
    const [again, first, second] = twoSites()
    set('k', { a: 1 })(first)
    set('k', { a: 2 })(second)
    again.heal()
    expect(conflicts.map(({ id }) => id)).toContain(first.ids()[0])
  })

  test('[M11] a local removal is evaluated from the local log', () => {
    for (const removal of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = twoSites()
      removal(left)
      set('k', { a: 2 })(right)
      expect(mergeSnapshots(history, left, right)).toMatchObject([{ kind: 'delete' }])
      const [again, first, second] = twoSites()
      removal(first)
      set('k', { a: 2 })(second)
      again.heal()
      expect(first.ids()).toEqual(left.ids())
    }
  })

  test('[M11] a removal by the other side is reported only if it may be concurrent with a write here', () => {
    for (const removal of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = twoSites()
      set('k', { a: 2 })(left)
      removal(right)
      const conflicts = mergeSnapshots(history, left, right)
      expect(conflicts).toMatchObject([{ kind: 'below-log', subject: ['k'], state: 'open' }])
      left.resolve((conflicts[0] as Conflict).id, { kind: 'dismiss' })
      history.heal()
      expect(right.open()).toEqual([])
    }
    const harmless: Work[] = [
      remove('other'),
      set('k', { b: 5 }),
      set('other', { a: 1 }),
      set('new', { a: 1 }),
      (site) => void site.write('k', record, 'unset', { paths: ['b'] }),
      () => undefined,
    ]
    for (const work of harmless) {
      const [again, first, second] = twoSites()
      set('k', { a: 2 })(first)
      work(second)
      expect(mergeSnapshots(again, first, second)).toEqual([])
    }
  })

  /**
   * One site prunes its log and then receives the other's deltas first, so a later snapshot would bring it nothing new.
   */
  function syncAfterPruning(history: History, other: Site, pruned: Site): Conflict[] {
    // Logs are pruned in whole segments.
    for (let i = 0; i < 600; i++) pruned.write('filler', counter, 'incr', { by: 1 })
    pruned.commit()
    while (pruned.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 }).more) pruned.commit()
    pruned.pullAll(other)
    other.merge(pruned)
    history.heal()
    expect(other.all()).toEqual(pruned.all())
    return pruned.all()
  }

  test('[M11] concurrent values are detected even if the node with the pruned log receives them first', () => {
    const [history, left, right] = twoSites()
    for (const site of [left, right]) site.write('task', claim, 'acquire', { ttlMs: 9 })
    set('k', { a: 1 })(left)
    set('k', { a: 2, b: 1 })(right)
    remove('other')(left)
    set('other', { a: 7 })(right)
    const conflicts = syncAfterPruning(history, left, right)
    expect(conflicts.map(({ kind, branches }) => `${kind} ${branches.length}`).sort()).toEqual([
      'claim 2',
      'delete 2',
      'field 2',
    ])
    const [again, first, second] = twoSites()
    set('k', { a: 1 })(first)
    set('k', { a: 2 })(second)
    again.heal()
    expect(conflicts.map(({ id }) => id)).toContain(first.ids()[0])
  })

  test('[M11] a removal that the other side may have made is reported', () => {
    for (const removal of [remove('k'), (site: Site) => void site.write('k', record, 'unset', { paths: ['a'] })]) {
      const [history, left, right] = twoSites()
      set('k', { a: 2 })(left)
      removal(right)
      expect(syncAfterPruning(history, left, right)).toMatchObject([{ kind: 'below-log', subject: ['k'] }])
    }
    const [history, left, right] = twoSites()
    set('k', { a: 2 })(left)
    remove('other')(right)
    expect(syncAfterPruning(history, left, right)).toEqual([])
  })
})

describe('changes that are no longer in any log', () => {
  /** Replicates the writes to both sites, and then prunes both logs. */
  function replicatedAndPruned(rules: readonly RuleDeclaration[], ...works: readonly Work[]): [History, Site, Site] {
    const history = new History(2)
    const [left, right] = history.sites as [Site, Site]
    left.declare(rules)
    for (const work of works) work(left)
    history.heal()
    for (const site of history.sites) {
      site.commit()
      site.replica.prune(history.nowMs + 1e12, { retentionMs: 0, retentionBytes: 0 })
      expect([...site.space.logs.values()].every(({ floor, seq }) => floor > seq)).toBe(true)
    }
    return [history, left, right]
  }

  const refund =
    (receipt: string, amount: number, agent: string): Work =>
    (site) =>
      void site.write('refund', record, 'set', { fields: { receipt, amount } }, agent)

  test('[M2] a second receipt is detected from the one that it overwrote', () => {
    const rules = [{ rule: 'effect', receipt: 'receipt' }] as const
    const [history, left, right] = replicatedAndPruned(rules, refund('re_51', 10, 'ada'))
    refund('re_51', 12, 'cyd')(right)
    refund('re_77', 99, 'cyd')(right)
    history.heal()
    const [conflict, ...others] = left.all() as [Conflict]
    expect(others).toEqual([])
    expect(conflict.branches.map(({ agent, changes }) => [agent, changes[0]?.value])).toEqual([
      ['ada', 're_51'],
      ['cyd', 're_77'],
    ])
    expect(history.sites.map(({ conflicts, space }) => conflicts.of(space).stats.missed)).toEqual([0, 0])
    const [silent, , again] = replicatedAndPruned(rules, refund('re_51', 10, 'ada'))
    refund('re_51', 99, 'cyd')(again)
    silent.heal()
    expect(again.all()).toEqual([])
  })

  test('[M2] work that was based on an earlier version or fence is a conflict', () => {
    const rules = [
      { rule: 'stale', field: 'basedOn' },
      { rule: 'fence', field: 'under' },
    ] as const
    let version = ''
    const [history, left, right] = replicatedAndPruned(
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
