import { expect, test } from 'vitest'
import { record } from '../../crdt/types/record.ts'
import { dotName } from '../dot-codec.ts'
import { auditLines, auditPages, type AuditLine } from './audit-log.ts'
import { History, begin, fieldRule, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'

function opened(site: Site): AuditLine[] {
  site.commit()
  const lines = site.rows.list(auditPages()).flatMap(([key, page]) => [...auditLines(key, page)])
  return lines.filter((line) => line !== undefined).filter(({ what }) => what === 'opened')
}

test('[M4] the event and the audit line of a new case match the case', () => {
  const history = new History(3)
  const [left, right] = history.sites as [Site, Site]
  left.declare([
    { rule: 'field' },
    { rule: 'unique', field: 'invoice', severity: 'high' },
    { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']], safe: 'hold' },
  ])
  history.heal()
  for (const [index, site] of [left, right].entries()) {
    for (let at = 0; at < 20; at++) set(`k-${at}`, { a: `${index}` })(site)
    site.transact('someone', [[`of-${index}`, record, 'set', { fields: { invoice: 7, b: 1 } }]])
    set('held', { status: index === 0 ? 'done' : 'cancelled' })(site)
  }
  history.heal()
  for (const site of history.sites) {
    const all = site.all()
    expect(all.length).toBeGreaterThan(21)
    const lines = opened(site)
    expect(lines).toHaveLength(all.length)
    expect(site.events).toHaveLength(all.length)
    for (const { id, rule, severity, revision, branches, keys } of all) {
      expect(site.events.find((event) => event.id === id)).toMatchObject({ change: 'opened', rule, severity, keys })
      const details = branches.map(({ dot }) => dotName(dot))
      expect(lines.find((line) => line.id === id)).toMatchObject({ rule, revision, details })
    }
  }
})

test('[M4] a finding stays pending if another node writes the case without one of its branches', () => {
  const [history, left, right, third] = begin(fieldRule)
  for (const [index, site] of history.sites.entries()) set('k', { a: index })(site)
  left.pullAll(right)
  third.pullAll(right)
  third.pullFrom(left, left.replica.origin, 1)
  history.nowMs += 60_000
  left.due()
  third.pullAll(left)
  expect(third.conflicts.cases(third.space).pending).toHaveLength(1)
  third.due()
  expect(third.all().map(({ branches }) => branches.length)).toEqual([3])
  expect(third.conflicts.cases(third.space).pending).toEqual([])
})
