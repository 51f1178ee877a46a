// @module-tag nightly
/** Every session that scans the store survives a reopening of the store at any of its pages. */
import { expect, test } from 'vitest'
import { Fleet, rot, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { faults } from '../../test/support/replica/rows.test-kit.ts'
import { SkeinError } from '../base/errors.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import { KeyWriter, table } from '../replica/rows/row-keys.ts'

const busy = new SkeinError('busy', 'the store is being reopened')

function fill(member: Member, count: number, value: string): void {
  for (let i = 0; i < count; i++) member.write(`k${i}`, register, 'set', { value })
}

/** Each prepares two members that are not linked, of which `a` has data and `b` has none. */
const sessions: Record<string, (fleet: Fleet, a: Member, b: Member) => void> = {
  'a whole snapshot and its merge'(fleet, a, b) {
    for (let i = 0; i < 30; i++) b.write(`k${i}b`, register, 'set', { value: 'own' })
    Object.assign(fleet.limits, { nearlyEmptyShare: 1 })
    b.commit()
    b.restart()
    a.prune()
  },
  'a snapshot of the difference'(fleet, a, b) {
    meet(fleet, a, b)
    fill(a, 10, 'new')
    a.prune()
  },
  'a repair'(fleet, a, b) {
    meet(fleet, a, b)
    rot(b.rows, new KeyWriter().start(table.entry).short(b.space.number).text('k7').bytes, -1, 0x21)
    b.restart()
    b.write('k7', register, 'set', { value: 'new' })
  },
  'the recovery from a fork'(_, a, b) {
    b.becomeCloneOf(a)
    a.write('original', register, 'set', { value: 1 })
    b.write('clone', register, 'set', { value: 2 })
  },
}

function meet(fleet: Fleet, a: Member, b: Member): void {
  fleet.link(a, b)
  fleet.pass(3000)
  fleet.unlink(a, b)
}

/** Runs a session in which the page with the number `failing` cannot be read, or only the rows that it refers to. */
function run(name: string, failing: number, unreadable: 'page' | 'rows') {
  const fleet = new Fleet({ members: 2, pageRows: 12, limits: { stepCells: 100 } })
  const [a, b] = fleet.members as readonly [Member, Member]
  fill(a, 30, 'old')
  a.write('large', set, 'add', { values: Array.from({ length: 150 }, (_, i) => `${i}`.repeat(40)) })
  sessions[name]?.(fleet, a, b)
  const get = (): never => {
    throw busy
  }
  let pages = 0
  for (const { sync, rows: store } of fleet.members) {
    const page = sync.page.bind(sync)
    sync.page = (scan, rows, done, snapshot, nowMs) => {
      if (++pages !== failing) return page(scan, rows, done, snapshot, nowMs)
      if (unreadable === 'page') return sync.scanFailed(scan, busy, nowMs)
      store.get = get
      page(scan, rows, done, { get }, nowMs)
      Reflect.deleteProperty(store, 'get')
    }
  }
  fleet.link(a, b)
  fleet.pass(60_000)
  expect([...b.space.tree.root], `${unreadable} ${failing}`).toEqual([...a.space.tree.root])
  const outcome = fleet.members.map(({ space, rows, events }) => ({
    entries: space.entries.count,
    isCatchingUp: space.catchingUp,
    faults: faults(rows, space),
    falseAlarms: events.filter((event) => event.kind === 'integrity' && event.message.includes(busy.message)).length,
  }))
  return { pages, outcome }
}

test.each(Object.keys(sessions))('[N4] the store may be reopened during %s', (name) => {
  const { pages, outcome } = run(name, 0, 'page')
  expect(pages).toBeGreaterThan(3)
  for (const each of outcome) expect(each).toMatchObject({ isCatchingUp: false, faults: [], falseAlarms: 0 })
  for (let failing = 1; failing <= pages; failing++) {
    for (const unreadable of ['page', 'rows'] as const)
      expect(run(name, failing, unreadable).outcome, `${unreadable} ${failing}`).toEqual(outcome)
  }
})
