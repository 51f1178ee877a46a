/** The audit log: what it records about a conflict, and that tampering is detected. */
import { expect, test } from 'vitest'
import { jsonOf } from '../../base/encoding/json.ts'
import { record } from '../../crdt/types/record.ts'
import type { Choice } from './choice.ts'
import { Audit, AuditVerifier, auditHead, auditLines, auditPages, findChainBreak } from '../../replica/audit-log.ts'
import type { AuditLine, AuditReport } from '../../replica/audit-log.ts'
import { History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { localKey } from '../../replica/rows/row-keys.ts'
import type { MapRows } from '../../../test/support/replica/rows.test-kit.ts'

function lines(site: Site): AuditLine[] {
  site.commit()
  return site.rows.list(auditPages()).flatMap(([key, page]) => [...auditLines(key, page)] as AuditLine[])
}

function verify(rows: MapRows): AuditReport {
  const check = new AuditVerifier(auditHead(rows))
  for (const [key, page] of rows.list(auditPages())) check.take(key, page)
  return check.end()
}

/** Takes one conflict from detection through triage to a decision. */
function scenario(): [History, Site, Site] {
  const history = new History(2, { targets: 1, resolvers: new Set(), actions: new Set() })
  const [a, b] = history.sites as [Site, Site]
  a.declare([{ rule: 'field' }])
  history.pass(1)
  a.write('order-1', record, 'set', { fields: { status: 'paid' } })
  b.write('order-1', record, 'set', { fields: { status: 'cancelled' } })
  history.pass(20)
  a.triage({ kind: 'acknowledged' }, 'ada', 'looking')
  a.triage({ kind: 'assigned', to: 'ada' }, 'boss')
  const { id } = a.only()
  const choice: Choice = { kind: 'write', value: 'refunded' }
  b.triage({ kind: 'proposed', choice, confidence: 0.5 }, 'model')
  history.pass(1)
  a.resolve(id, choice, 'as the ledger says', 'ada')
  history.pass(1)
  return [history, a, b]
}

test("[M27] each node's audit log records a conflict from detection to decision", () => {
  const [, a, b] = scenario()
  for (const site of [a, b]) {
    const recorded = lines(site)
    expect(recorded.map(({ what, agent }) => `${what} by ${agent}`)).toEqual([
      'opened by skein',
      'notified by skein',
      ...(site === a ? ['acknowledged by ada', 'assigned by boss', 'proposed by model'] : []),
      ...(site === b ? ['proposed by model', 'acknowledged by ada', 'assigned by boss'] : []),
      'closed by ada',
    ])
    expect(recorded.map(({ number }) => number)).toEqual([1, 2, 3, 4, 5, 6])
    expect(recorded.at(-1)).toMatchObject({
      reason: undefined,
      details: { kind: 'write', isAbridged: true },
    })
    expect(verify(site.rows)).toMatchObject({ isIntact: true, lines: 6, first: 1, next: 7, broken: undefined })
  }
})

test('[M27] the chain continues after a restart', () => {
  const [history, a] = scenario()
  a.restart()
  a.write('order-2', record, 'set', { fields: { status: 'paid' } })
  history.sites[1]?.write('order-2', record, 'set', { fields: { status: 'cancelled' } })
  history.pass(5)
  expect(lines(a).length).toBeGreaterThan(6)
  expect(verify(a.rows)).toMatchObject({ isIntact: true, broken: undefined })
})

test('[M27] modified, missing and inserted lines are detected', () => {
  const [, a] = scenario()
  a.commit()
  const rows = a.rows.list(auditPages())
  const firsts = rows.map(([key, page]) => [...auditLines(key, page)][0]?.number)
  expect(firsts).toEqual([1, 2, 3, 4, 5, 6])
  const verifyTampered = (tamper: (pages: Uint8Array[], keys: Uint8Array[]) => void): AuditReport => {
    const keys = rows.map(([key]) => key.slice())
    const pages = rows.map(([, page]) => page.slice())
    tamper(pages, keys)
    const check = new AuditVerifier(auditHead(a.rows))
    for (const [at, page] of pages.entries()) check.take(keys[at] as Uint8Array, page)
    return check.end()
  }
  /** Changes the agent in the last line of a page. */
  const forge = (page: Uint8Array | undefined): void => {
    const bytes = Buffer.from(page?.buffer as ArrayBuffer)
    const at = bytes.lastIndexOf(bytes.includes('skein') ? 'skein' : 'ada')
    expect(at).toBeGreaterThan(0)
    bytes.write('eve', at)
  }
  expect(verifyTampered(() => undefined)).toMatchObject({ isIntact: true, lines: 6 })
  expect(verifyTampered((pages) => forge(pages[0])).broken).toEqual({
    number: 2,
    reason: 'it does not chain to the previous line',
  })
  expect(verifyTampered((pages) => forge(pages[5])).broken).toMatchObject({ number: 6 })
  const omitPage = (at: number) => (pages: Uint8Array[], keys: Uint8Array[]) => [
    pages.splice(at, 1),
    keys.splice(at, 1),
  ]
  expect(verifyTampered(omitPage(0)).broken).toEqual({ number: 1, reason: 'it is missing' })
  expect(verifyTampered(omitPage(2)).broken).toEqual({ number: 3, reason: 'it is missing' })
  expect(verifyTampered(omitPage(5)).broken).toEqual({ number: 6, reason: 'it is missing' })
  expect(verifyTampered((pages) => pages.splice(1, 1, Uint8Array.of(1))).broken).toEqual({
    number: 2,
    reason: 'it is corrupt',
  })
  const inserted = verifyTampered((pages, keys) => {
    pages.push(pages[0] as Uint8Array)
    keys.push(Uint8Array.of(...localKey('audit-page/'), 0, 0, 0, 0, 0, 0, 7))
  })
  expect(inserted.isIntact).toBe(false)
})

test('[M27] many lines of one batch are divided into pages that can be read separately', () => {
  const [, a] = scenario()
  a.commit()
  const audit = new Audit(a.replica, a.rows)
  const fact = { what: 'opened', space: 's', id: 'x', rule: 'field', agent: 'skein', revision: '' }
  for (let at = 0; at < 3_000; at++) {
    // Some of them are long.
    const details = at % 100 === 0 ? 'x'.repeat(20_000) : at
    audit.append({ ...fact, reason: undefined, dot: undefined, details }, at)
  }
  expect(lines(a).map(({ number }) => number)).toEqual(Array.from({ length: 3_006 }, (_, at) => at + 1))
  expect(verify(a.rows)).toMatchObject({ isIntact: true, lines: 3_006 })
  for (const after of [0, 1, 499, 505, 506, 507, 3_005]) {
    const read = a.rows.list(auditPages(after)).flatMap(([key, page]) => [...auditLines(key, page)])
    expect(read.length).toBeLessThan(3_006 - after + 500)
    expect(read.find((line) => (line?.number ?? 0) > after)?.number).toBe(after + 1)
  }
})

test('[M27] the oldest lines are deleted, and the rest can still be verified', () => {
  const [, a] = scenario()
  a.commit()
  const audit = new Audit(a.replica, a.rows, { maxLines: 5 })
  const fact = { what: 'opened', space: 's', id: 'x', rule: 'field', agent: 'skein', revision: '' }
  for (let at = 0; at < 20; at++) {
    audit.append({ ...fact, reason: undefined, dot: undefined, details: at }, at)
    a.commit()
  }
  const report = verify(a.rows)
  expect(report).toMatchObject({ isIntact: true, first: 22, next: 27, lines: 5 })
})

test('[M27] with a retention period, lines are deleted by age regardless of their number', () => {
  const [, a] = scenario()
  a.commit()
  const audit = new Audit(a.replica, a.rows, { auditMs: 1_000, maxLines: 1 })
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
  expect(verify(a.rows)).toMatchObject({ isIntact: true, lines: 10 })
})

test('[M27] verifying an exported copy locates a modified or missing line', () => {
  const [, a] = scenario()
  const copy = lines(a).map((line) => JSON.parse(JSON.stringify(jsonOf(line))) as AuditLine)
  const broken = (some: readonly AuditLine[]): (string | undefined)[] =>
    some.map((line, at) => findChainBreak(line, some[at - 1])).filter((reason) => reason !== undefined)
  expect(broken(copy)).toEqual([])
  expect(broken(copy.toSpliced(3, 1))).toEqual(['preceding lines are missing'])
  expect(broken(copy.with(2, { ...(copy[2] as AuditLine), agent: 'eve' }))).toEqual([
    'its hash does not match its content',
  ])
})

test('[M27] an exported line with bytes is intact', () => {
  const [, a] = scenario()
  const fact = { what: 'decided', space: 's', id: 'x', rule: 'field', agent: 'ada', revision: '' }
  const details = { value: Uint8Array.of(0, 255) }
  a.replica.audit.append({ ...fact, reason: undefined, dot: undefined, details }, 1)
  const [before, line] = lines(a).slice(-2) as [AuditLine, AuditLine]
  expect(findChainBreak({ ...line, details: { value: { $base64: 'AP8=' } } }, before)).toBeUndefined()
  for (const value of [{ $base64: 'AP4=' }, { $base64: '?' }])
    expect(findChainBreak({ ...line, details: { value } }, before)).toBe('its hash does not match its content')
})

test.for([
  ['through deltas', 1],
  ['through deltas', 2],
  ['as a snapshot', 1],
  ['as a snapshot', 2],
] as const)(
  '[M7] rules declared concurrently and merged %s, versions 1 and %i: every node reports the set that lost',
  ([how, version]) => {
    const history = new History(2)
    const [a, b] = history.sites as [Site, Site]
    const fields = [{ rule: 'field' }] as const
    const refunds = [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }] as const
    a.declare(fields, 1)
    b.declare(refunds, version)
    if (how === 'as a snapshot') a.merge(b)
    history.heal()
    const [winner] = a.layer.rules.set.rules
    const isLost = winner?.name !== 'field'
    const [loser, lost, lostVersion] = isLost ? [a, fields, 1] : [b, refunds, version]
    for (const site of history.sites) {
      expect(site.failures).toEqual([expect.stringContaining('are not in force')])
      expect(lines(site)).toMatchObject([{ what: 'rules-apart', space: 's', agent: 'owner', details: { rules: lost } }])
    }
    // The application that declared the losing rules can still start.
    loser.restart()
    expect(loser.declare(lost, lostVersion)).toBe('older')
    expect(loser.failures).toHaveLength(2)
    // A new declaration on this node supersedes both sets.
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
