/** The notifications of a conflict whose urgency changes while its strictest rule stays the same. */
import { expect, test } from 'vitest'
import { History, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { raiseReport } from '../meaning/raise-and-withdraw.ts'
import type { ConflictJob } from '../resolve/conflict-jobs.ts'
import type { Severity } from '../rules/rule-interface.ts'
import type { DerivedConflict } from './derived-conflict.ts'
import { setJobStatus } from './job-status.ts'

function raise(history: History, severity: Severity, agent = 'linter'): void {
  const [site] = history.sites as [Site]
  const report = { keys: ['order'], dots: undefined, agent, reason: 'wrong total', severity }
  raiseReport(site.replica, site.space, report, ++history.nowMs)
  site.step()
}

/** Two nodes, and a report of which no target has been notified yet. */
function reported(severity: Severity): [History, Site, Site] {
  const history = new History(2, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'field', severity: 'low', hold: true }])
  set('order', { state: 'new' })(a)
  history.pass(1)
  raise(history, severity)
  return [history, a, b]
}

/** Returns the job that a node claims next, without running it. */
function claim(history: History, site: Site): ConflictJob {
  for (let second = 0; second < 20 && site.jobs.length === 0; second++, history.nowMs += 1_000) {
    site.settle()
    site.due()
  }
  expect(site.jobs).toHaveLength(1)
  return site.jobs.pop() as ConflictJob
}

test('[M24] a report that was notified does not hide a later conflict that holds its entry', () => {
  const [history, a, b] = reported('low')
  expect(history.pass(20)).toMatchObject([{ name: 'notify 0 raised', hold: false }])
  set('order', { state: 'paid' })(a)
  set('order', { state: 'cancelled' })(b)
  expect(history.pass(60)).toMatchObject([{ name: 'notify 0 raised', hold: true }])
})

test('[M24] a more severe report ends a snooze, and is notified once', () => {
  const [history, a] = reported('low')
  expect(history.pass(20)).toMatchObject([{ severity: 'low' }])
  a.triage({ kind: 'snoozed', until: history.nowMs + 86_400_000 })
  raise(history, 'critical', 'fraud')
  expect(history.pass(60)).toMatchObject([{ severity: 'critical' }])
})

test('[M24] a conflict is not notified again if it becomes milder, or as urgent as it was', () => {
  const [history] = reported('high')
  expect(history.pass(20)).toHaveLength(1)
  for (const severity of ['low', 'high'] as const) {
    raise(history, severity)
    expect(history.pass(20)).toEqual([])
  }
})

test('[M24] a message that was under way does not count for a conflict that has become more urgent', () => {
  const [history, a] = reported('low')
  const mild = claim(history, a)
  raise(history, 'critical')
  const urgent = claim(history, a)
  a.conflicts.jobs.finish([mild], { kind: 'done' }, history.nowMs)
  expect(a.conflicts.jobs.isOwn(urgent)).toBe(true)
})

test('[M24] a conflict that became milder before it was sent is notified again when it becomes severe', () => {
  const [history, a] = reported('critical')
  const job = claim(history, a)
  raise(history, 'low')
  a.conflicts.jobs.finish([job], { kind: 'done' }, history.nowMs)
  expect(history.pass(20)).toEqual([])
  raise(history, 'critical')
  expect(history.pass(20)).toMatchObject([{ severity: 'critical' }])
})

test('[M24] a job that was dropped as outdated starts again if its conflict becomes milder at once', () => {
  const [history, a] = reported('low')
  const job = claim(history, a)
  raise(history, 'critical')
  expect(a.conflicts.jobs.isOwn(job)).toBe(false)
  a.conflicts.jobs.release([job])
  raise(history, 'low')
  expect(history.pass(20)).toMatchObject([{ severity: 'low' }])
})

test('[M24] a notification that a 0.10 node sent is not repeated', () => {
  const [history, a] = reported('critical')
  const conflict = a.layer.index.read(a.only().id) as DerivedConflict
  const status = { name: 'notify 0 raised', state: 'done', node: a.node, about: conflict.incident } as const
  a.change('skein', (change) => setJobStatus(a.layer.decisions.writerOf(change, conflict), status))
  expect(history.pass(60)).toEqual([])
})
