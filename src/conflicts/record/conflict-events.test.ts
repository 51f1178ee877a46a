import { expect, test } from 'vitest'
import { auditLines, auditPages, type AuditLine } from '../../replica/audit-log.ts'
import { begin, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'

function audited(site: Site): string[] {
  site.commit()
  const lines = site.rows.list(auditPages()).flatMap(([key, page]) => [...auditLines(key, page)] as AuditLine[])
  return lines.map(({ what, rule, agent }) => `${what} ${rule} by ${agent}`)
}

function diverged(severity: 'low' | 'high'): ReturnType<typeof begin> {
  const [history, left, right, third] = begin({ rule: { rule: 'field', severity }, options: { approvers: ['ops'] } })
  for (const site of [left, right]) set('k', { a: site.number })(site)
  history.heal()
  return [history, left, right, third]
}

test('[M9] each node reports when its state shows a conflict, when the disputed values change, and when it ends', () => {
  const [history, left, right, third] = diverged('high')
  const about = { space: 's', id: left.only().id, rule: 'field', severity: 'high', keys: ['k'], local: false }
  set('k', { unrelated: 1 })(left)
  for (const site of [left, right]) set('k', { b: site.number })(site)
  history.heal()
  history.nowMs += 5_000
  third.remove('k')
  history.heal()
  for (const site of history.sites) {
    expect(site.events).toEqual([
      { ...about, change: 'opened', repeats: 0 },
      { ...about, change: 'changed' },
      {
        ...about,
        change: 'closed',
        by: 'agent',
        local: expect.any(Boolean) as boolean,
        waitedMs: expect.closeTo(5_000, -2) as number,
      },
    ])
    expect(audited(site)).toEqual(['opened field by skein', 'closed field by agent-c'])
  }
})

test.each([
  ['ops', 'person'],
  ['bot', 'agent'],
])('[M27] a decision by %s is reported once, and is audited even at low severity', (agent, by) => {
  const [history, left] = diverged('low')
  left.pick('agent-a', agent)
  history.heal()
  for (const site of history.sites) {
    expect(site.events).toMatchObject([{ change: 'opened' }, { change: 'closed', by, local: site === left }])
    expect(audited(site)).toEqual([`closed field by ${agent}`])
  }
})
