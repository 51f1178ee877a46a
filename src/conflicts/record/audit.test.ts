/** The audit of a node: what it tells of a conflict, and that nobody can change it unseen. */
import { expect, test } from 'vitest'
import { jsonOf } from '../../base/json.ts'
import { record } from '../../crdt/types/record.ts'
import type { Choice } from './choice.ts'
import type { Conflict } from '../decide/evidence.ts'
import { Audit, AuditVerifier, auditHead, auditLines, auditPages, findChainBreak } from './audit.ts'
import type { AuditLine, AuditReport } from './audit.ts'
import { History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { localKey } from '../../replica/row-keys.ts'
import type { MapRows } from '../../../test/support/replica/rows.test-kit.ts'

function lines(site: Site): AuditLine[] {
  site.commit()
  return site.rows.list(auditPages()).flatMap(([key, page]) => [...auditLines(key, page)] as AuditLine[])
}

function checked(rows: MapRows): AuditReport {
  const check = new AuditVerifier(auditHead(rows))
  for (const [key, page] of rows.list(auditPages())) check.take(key, page)
  return check.end()
}

/** A conflict from its finding to its decision, and another that was taken note of only. */
function story(): [History, Site, Site] {
  const history = new History(2, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'field' }])
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } })
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } })
  history.pass(20)
  a.say('acknowledge', {}, 'ada', 'looking')
  a.say('assign', { to: 'ada' }, 'boss')
  const [{ id, revision }] = a.all() as [Conflict]
  const choice: Choice = { kind: 'write', value: 'refunded' }
  b.say('propose', { proposal: { choice, revision, confidence: 0.5 } }, 'model')
  history.pass(1)
  a.settle(id, choice, 'as the ledger says', 'ada')
  history.pass(1)
  return [history, a, b]
}

test('[M27] the audit of each node has a conflict from its finding to its decision', () => {
  const [, a, b] = story()
  for (const site of [a, b]) {
    const told = lines(site)
    expect(told.map(({ what, agent }) => `${what} by ${agent}`)).toEqual([
      'found by skein',
      'opened by skein',
      'notified by skein',
      ...(site === a ? ['acknowledged by ada', 'assigned by boss', 'proposed by model'] : []),
      ...(site === b ? ['proposed by model', 'acknowledged by ada', 'assigned by boss'] : []),
      'settled by ada',
    ])
    expect(told.map(({ number }) => number)).toEqual([1, 2, 3, 4, 5, 6, 7])
    expect(told.at(-1)).toMatchObject({ reason: 'as the ledger says', details: { kind: 'write', value: 'refunded' } })
    expect(checked(site.rows)).toMatchObject({ isIntact: true, lines: 7, first: 1, next: 8, broken: undefined })
  }
})

test('[M27] the chain continues after a restart', () => {
  const [history, a] = story()
  a.restart()
  a.write('order-2', record, 'set', { fields: { status: 'paid' } })
  history.sites[1]?.write('order-2', record, 'set', { fields: { status: 'cancelled' } })
  history.pass(5)
  expect(lines(a).length).toBeGreaterThan(8)
  expect(checked(a.rows)).toMatchObject({ isIntact: true, broken: undefined })
})

test('[M27] changed, missing and inserted lines are found', () => {
  const [, a] = story()
  a.commit()
  const rows = a.rows.list(auditPages())
  const firsts = rows.map(([key, page]) => [...auditLines(key, page)][0]?.number)
  expect(firsts).toEqual([1, 3, 4, 5, 6, 7])
  const spoiled = (spoil: (pages: Uint8Array[], keys: Uint8Array[]) => void): AuditReport => {
    const keys = rows.map(([key]) => key.slice())
    const pages = rows.map(([, page]) => page.slice())
    spoil(pages, keys)
    const check = new AuditVerifier(auditHead(a.rows))
    for (const [at, page] of pages.entries()) check.take(keys[at] as Uint8Array, page)
    return check.end()
  }
  /** In the last line of a page another has said it. */
  const forge = (page: Uint8Array | undefined): void => {
    const bytes = Buffer.from(page?.buffer as ArrayBuffer)
    const at = bytes.lastIndexOf(bytes.includes('skein') ? 'skein' : 'ada')
    expect(at).toBeGreaterThan(0)
    bytes.write('eve', at)
  }
  expect(spoiled(() => undefined)).toMatchObject({ isIntact: true, lines: 7 })
  expect(spoiled((pages) => forge(pages[0])).broken).toEqual({
    number: 3,
    why: 'it does not follow the line before it',
  })
  expect(spoiled((pages) => forge(pages[5])).broken).toMatchObject({ number: 7 })
  const left = (at: number) => (pages: Uint8Array[], keys: Uint8Array[]) => [pages.splice(at, 1), keys.splice(at, 1)]
  expect(spoiled(left(0)).broken).toEqual({ number: 1, why: 'it is missing' })
  expect(spoiled(left(2)).broken).toEqual({ number: 4, why: 'it is missing' })
  expect(spoiled(left(5)).broken).toEqual({ number: 7, why: 'it is missing' })
  expect(spoiled((pages) => pages.splice(1, 1, Uint8Array.of(1))).broken).toEqual({
    number: 3,
    why: 'it cannot be read',
  })
  const put = spoiled((pages, keys) => {
    pages.push(pages[0] as Uint8Array)
    keys.push(Uint8Array.of(...localKey('audit-page/'), 0, 0, 0, 0, 0, 0, 8))
  })
  expect(put.isIntact).toBe(false)
})

test('[M27] many lines of one batch are divided into pages that can be read separately', () => {
  const [, a] = story()
  a.commit()
  const audit = new Audit(a.replica, a.rows)
  const fact = { what: 'found', space: 's', id: 'x', rule: 'field', agent: 'skein', revision: '' }
  for (let at = 0; at < 3_000; at++) {
    // Some of them are long.
    const details = at % 100 === 0 ? 'x'.repeat(20_000) : at
    audit.append({ ...fact, reason: undefined, dot: undefined, details }, at)
  }
  expect(lines(a).map(({ number }) => number)).toEqual(Array.from({ length: 3_007 }, (_, at) => at + 1))
  expect(checked(a.rows)).toMatchObject({ isIntact: true, lines: 3_007 })
  for (const after of [0, 1, 499, 506, 507, 508, 3_006]) {
    const read = a.rows.list(auditPages(after)).flatMap(([key, page]) => [...auditLines(key, page)])
    expect(read.length).toBeLessThan(3_007 - after + 500)
    expect(read.find((line) => (line?.number ?? 0) > after)?.number).toBe(after + 1)
  }
})

test('[M27] the oldest lines are deleted, and the rest can still be verified', () => {
  const [, a] = story()
  a.commit()
  const audit = new Audit(a.replica, a.rows, { mostLines: 5 })
  const fact = { what: 'found', space: 's', id: 'x', rule: 'field', agent: 'skein', revision: '' }
  for (let at = 0; at < 20; at++) {
    audit.append({ ...fact, reason: undefined, dot: undefined, details: at }, at)
    a.commit()
  }
  const report = checked(a.rows)
  expect(report).toMatchObject({ isIntact: true, first: 23, next: 28, lines: 5 })
})

test('[M27] an owner says how long lines are kept, however many there are', () => {
  const [, a] = story()
  a.commit()
  const audit = new Audit(a.replica, a.rows, { auditMs: 1_000, mostLines: 1 })
  const fact = { what: 'effect', space: 's', id: 'x', rule: '', agent: 'ann', revision: '', details: null }
  const kept = (atMs: number): number[] => {
    audit.append({ ...fact, reason: undefined, dot: undefined }, atMs)
    return lines(a).map(({ at }) => at)
  }
  const [latest = 0] = lines(a)
    .map(({ at }) => at)
    .toReversed()
  for (let at = 500; at < 1_000; at += 100) kept(latest + at)
  for (let at = 1_600; at < 2_500; at += 100) kept(latest + at)
  expect(kept(latest + 2_500)[0]).toBe(latest + 1_600)
  expect(checked(a.rows)).toMatchObject({ isIntact: true, lines: 10 })
})

test('[M27] a copy shows where a line was changed or left out (A-14)', () => {
  const [, a] = story()
  const copy = lines(a).map((line) => JSON.parse(JSON.stringify(jsonOf(line))) as AuditLine)
  const broken = (some: readonly AuditLine[]): (string | undefined)[] =>
    some.map((line, at) => findChainBreak(line, some[at - 1])).filter((one) => one !== undefined)
  expect(broken(copy)).toEqual([])
  expect(broken(copy.toSpliced(3, 1))).toEqual(['lines before it are missing'])
  expect(broken(copy.with(2, { ...(copy[2] as AuditLine), agent: 'eve' }))).toEqual(['it was changed'])
})

test.for([
  ['by deltas', 1],
  ['by deltas', 2],
  ['as a snapshot', 1],
  ['as a snapshot', 2],
] as const)(
  '[M7] rules that were declared apart and meet %s, version 1 and %i: every node tells of those that do not hold',
  ([how, version]) => {
    const history = new History(2)
    const [a, b] = history.sites as [Site, Site]
    const fields = [{ rule: 'field' }]
    const refunds = [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }]
    a.declare(fields, 1)
    b.declare(refunds, version)
    if (how === 'as a snapshot') a.merge(b)
    history.heal()
    const [holds] = a.conflicts.of(a.space).rules.set.rules
    const isLost = holds?.name !== 'field'
    const [loser, lost, lostVersion] = isLost ? [a, fields, 1] : [b, refunds, version]
    for (const site of history.sites) {
      expect(site.failures).toEqual([expect.stringContaining('do not hold')])
      expect(lines(site)).toMatchObject([{ what: 'rules-apart', space: 's', agent: 'owner', details: { rules: lost } }])
    }
    // The program that declared them goes on.
    loser.restart()
    expect(loser.declare(lost, lostVersion)).toBe('older')
    expect(loser.failures).toHaveLength(2)
    // A new declaration on this node knows of both sets.
    expect(loser.declare(lost, 3)).toBe('declared')
    history.heal()
    expect(history.sites.flatMap((site) => site.failures)).toHaveLength(3)
  },
)

test('[M7] concurrent declarations of the same rules are not reported', () => {
  const history = new History(2)
  for (const site of history.sites) site.declare([{ rule: 'field' }])
  history.heal()
  for (const site of history.sites) expect([...site.failures, ...lines(site)]).toEqual([])
})
