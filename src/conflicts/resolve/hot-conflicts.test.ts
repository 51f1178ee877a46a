/** The follow-up work of conflicts whose disputed values never stop changing. */
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { counter } from '../../crdt/types/counter.ts'
import {
  History,
  set,
  type ExternalJob,
  type ExternalJobOutcome,
  type Site,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import type { RuleSetOptions } from '../rule-set.ts'
import type { ConflictCapabilities } from './conflict-jobs.ts'

const capable: ConflictCapabilities = { targets: 2, resolvers: new Set(['model']), actions: new Set() }
const askModel = { name: 'sure', resolution: 'accept', resolver: 'model' } as const
const keepBoth: ExternalJobOutcome = {
  kind: 'proposed',
  proposal: { choice: { kind: 'keep-both' } },
  agent: 'resolver:model',
  reason: undefined,
}
/** Less than the quiet period. */
const tickMs = 200

function begin(options: RuleSetOptions): [History, Site, Site] {
  const history = new History(2, capable)
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'field' }, { rule: 'bound', keys: ['stock'], min: 0, hold: false }], 1, options)
  a.write('stock', counter, 'incr', { by: 1_000 })
  history.pass(1)
  return [history, a, b]
}

function collide(history: History): void {
  for (const site of history.sites) set('plan', { round: `${site.number} ${history.nowMs}` })(site)
  history.exchange()
}

/** Opens a conflict, or replaces all values of the open one. */
function overdraw(history: History): void {
  const by = (history.sites[0]?.read('stock', counter) as number) < 0 ? 1 : -1_000
  for (const site of history.sites) site.write('stock', counter, 'incr', { by })
  history.exchange()
}

interface Activity {
  /** The default is `overdraw`. */
  readonly change?: () => void
  readonly outcome?: (job: ExternalJob) => ExternalJobOutcome
  /** The sites that do their due work. The default is all. */
  readonly sites?: readonly Site[]
}

/** Changes the entry on every tick, also between the claim of a job and its start. Returns the work that was done. */
function keepChanging(history: History, seconds: number, activity: Activity = {}): string[] {
  const { change = () => overdraw(history), outcome = () => ({ kind: 'done' }), sites = history.sites } = activity
  const done: ExternalJob[] = []
  for (const endMs = history.nowMs + seconds * 1_000; history.nowMs < endMs; history.nowMs += tickMs) {
    for (const site of sites) site.due()
    change()
    for (const site of sites) {
      expect(site.jobs.filter((job) => !site.conflicts.jobs.isOwn(job))).toEqual([])
      done.push(...site.runJobs(outcome))
    }
  }
  return done.map((job) => (job.kind === 'notify' ? `notify ${job.level}` : job.kind))
}

function countResolverTasks(site: Site): number {
  site.commit()
  return site.keys().filter((key) => key.includes('skein:resolver')).length
}

test('[M24] each target is notified once of a field that keeps colliding', () => {
  const [history] = begin({ due: { medium: 3_000 } })
  expect(keepChanging(history, 10, { change: () => collide(history) })).toEqual(['notify 0', 'notify 1'])
})

test('[M24] a violation whose values are all replaced is notified once, and stays acknowledged', () => {
  const [history, a] = begin({})
  overdraw(history)
  a.triage({ kind: 'acknowledged' })
  expect(keepChanging(history, 10)).toEqual(['notify 0'])
  expect(a.only().stage).toBe('acknowledged')
})

test('[M24] a violation under rules that were withdrawn and declared again is a new incident', () => {
  const [history, a] = begin({})
  for (const version of [2, 4]) {
    for (const site of history.sites) site.write('stock', counter, 'incr', { by: -1_000 })
    expect(history.pass(8)).toMatchObject([{ kind: 'notify' }])
    a.declare([], version)
    a.write('stock', counter, 'incr', { by: 2_000 })
    a.declare([{ rule: 'bound', keys: ['stock'], min: 0, hold: false }], version + 1)
    history.pass(1)
  }
})

test.each([0, 1])('[M22] a policy decides although only site %i takes its turn', (number) => {
  const [history, a] = begin({ policies: [{ name: 'any', resolution: 'keep-both' }] })
  overdraw(history)
  keepChanging(history, 8, { sites: [history.sites[number] as Site] })
  expect(a.all()[0]?.decisions[0]).toMatchObject({ agent: 'policy:any' })
})

test('[M22] the wait of a policy is not restarted by changes after the clock was set back', () => {
  const [history, a] = begin({ policies: [{ name: 'late', resolution: 'keep-both', afterMs: 5_000 }] })
  overdraw(history)
  const backMs = 3_600_000
  const change = (): void => {
    overdraw(history)
    for (const site of history.sites) site.due(history.nowMs - backMs)
  }
  keepChanging(history, 10, { change, sites: [] })
  expect(a.all()[0]?.decisions[0]).toMatchObject({ agent: 'policy:late' })
})

test('[M24] a target is notified if the decisions of a policy are rejected, or have no effect', () => {
  const outcomes: readonly (() => { result: undefined; dot: undefined; batch: number })[] = [
    () => ({ result: undefined, dot: undefined, batch: 0 }),
    ...(['version_mismatch', 'busy'] as const).map((code) => () => {
      throw new SkeinError(code, 'rejected')
    }),
  ]
  for (const outcome of outcomes) {
    const [history] = begin({ policies: [{ name: 'any', resolution: 'keep-both' }] })
    for (const { layer } of history.sites) vi.spyOn(layer.decisions, 'resolve').mockImplementation(outcome)
    overdraw(history)
    expect(history.pass(70)).toMatchObject([{ kind: 'notify', level: 0 }])
  }
})

test('[M23] a resolver is called with the present evidence, although it has changed since the request', () => {
  const [history, a] = begin({ policies: [askModel] })
  overdraw(history)
  for (; countResolverTasks(a) === 0; history.nowMs += tickMs) {
    for (const site of history.sites) site.due()
    history.exchange()
  }
  // No worker is free for a while.
  const change = (): void => {
    overdraw(history)
    for (const site of history.sites) site.due()
  }
  keepChanging(history, 8, { change, sites: [] })
  expect(history.pass(8, () => keepBoth)).toMatchObject([{ kind: 'ask' }])
  expect(a.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:sure' }] }])
  expect(countResolverTasks(a)).toBe(1)
})

test('[M23] a resolver whose proposals become stale is called with backoff, and a target is notified', () => {
  const [history, a] = begin({ policies: [askModel] })
  overdraw(history)
  const outcome = (job: ExternalJob): ExternalJobOutcome => {
    overdraw(history)
    return job.kind === 'ask' ? keepBoth : { kind: 'done' }
  }
  const work = history.pass(120, outcome).map(({ kind }) => kind)
  expect(work.filter((kind) => kind === 'notify')).toHaveLength(1)
  expect(work.filter((kind) => kind === 'ask')).toHaveLength(7)
  history.pass(60, () => keepBoth)
  expect(a.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:sure' }] }])
})

test('[M22] a later policy waits for three calls of a resolver whose proposals become stale', () => {
  const [history, a] = begin({ policies: [askModel, { name: 'otherwise', resolution: 'dismiss' }] })
  overdraw(history)
  const outcome = (): ExternalJobOutcome => {
    overdraw(history)
    return keepBoth
  }
  expect(history.pass(30, outcome)).toHaveLength(3)
  expect(a.all()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'policy:otherwise' }] }])
})
