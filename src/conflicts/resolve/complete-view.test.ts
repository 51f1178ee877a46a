/** When a node may decide by itself, and what protects a conflict while an index is built. */
import { describe, expect, test, vi } from 'vitest'
import { begin, History, set, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { TestCluster, write } from '../../../test/support/machine/machine.test-kit.ts'
import type { Fields } from '../../base/encoding/value.ts'
import { limits } from '../../base/limits.ts'
import { record } from '../../crdt/types/record.ts'
import { buildIndexes } from '../../../packages/testing/sim/node-driver.ts'
import type { Machine } from '../../node/machine/machine.ts'
import type { PolicyDeclaration } from '../policy-declarations.ts'
import { ConflictProtocol, conflictsOf } from '../protocol.ts'
import { CompleteView } from './complete-view.ts'
import { declareRules, type RuleDeclaration } from '../rule-set.ts'
import { taskPrefix } from '../../base/reserved-keys.ts'

const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const overlap: RuleDeclaration = { rule: 'overlap', prefix: 'stay/', start: 'from', end: 'to', ...waitlist }
const firstCome: PolicyDeclaration = { name: 'first come', resolution: 'keep-first', rules: ['overlap'] }
const advice: PolicyDeclaration = { name: 'advice', resolution: 'accept', resolver: 'model', rules: ['overlap'] }
const capable = { targets: 1, resolvers: new Set(['model']), actions: new Set<string>() }

/** Real machines. A policy gets its turn at once. */
class Hotel extends TestCluster {
  /** When each piece of work was first requested, by its kind. */
  readonly requestedMs = new Map<string, number>()

  constructor(policy: PolicyDeclaration, nodes: number = 2) {
    super()
    const { replica } = this.add()
    const space = replica.open('s')
    conflictsOf(this.machines[0] as Machine)
      .of(space)
      .declare(declareRules([overlap], 1, { policies: [policy] }), this.nowMs, 'owner')
    for (let at = 1; at < nodes; at++) this.add()
    this.advanceMs(5_000)
    for (const machine of this.machines) buildIndexes(machine.replica.open('s'), () => [])
  }

  protected override attachProtocols(machine: Machine): void {
    machine.attach((context) => new ConflictProtocol(context, { capabilities: capable }))
  }

  /** Lets time pass, and calls `meanwhile` every 100 ms. */
  pass(ms: number, meanwhile?: () => void): void {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      meanwhile?.()
      this.advanceMs(100)
      for (const { at, output } of this.outputs.splice(0)) {
        if (output.kind !== 'event' || output.event.kind !== 'conflict-work') continue
        const work = output.event.event
        this.requestedMs.getOrInsert(work.kind, this.nowMs)
        if (work.kind !== 'policy') continue
        conflictsOf(this.machines[at] as Machine).jobs.decideInTurn(work.space, work.id, this.nowMs)
        this.feed(at, { kind: 'local' })
      }
    }
  }

  set(at: number, key: string, fields: Fields): void {
    this.nowMs++
    write(this, at, key, record, 'set', { fields })
    this.feed(at, { kind: 'local' })
  }

  statusOf(key: string): unknown {
    return record.read(this.machines[0]?.replica.open('s').entry(key).cells(record.id) as never).value?.['status']
  }

  /** Ada books at the second node, and Bob a moment later at the first, in a partition. */
  doubleBook(): void {
    this.partition(1)
    this.pass(15_000)
    this.set(1, 'stay/ada', { from: 1, to: 5, status: 'booked' })
    this.set(0, 'stay/bob', { from: 2, to: 6, status: 'booked' })
  }

  /** Writes about 2 MB that do not compress, which take the slow link 20 s. */
  addBacklog(at: number): void {
    for (let page = 0; page < 200; page++)
      this.set(at, `page/${page}`, { text: crypto.getRandomValues(new Uint8Array(10_000)) })
    this.slowLink = { bytesPerSecond: 100_000, delayMs: 700 }
  }
}

describe('a decision waits for what the reachable peers had', () => {
  test.each([firstCome, advice])(
    '[M140] $name does not judge a stay whose cancellation is behind a backlog',
    (policy) => {
      const hotel = new Hotel(policy)
      hotel.doubleBook()
      hotel.addBacklog(1)
      hotel.set(1, 'stay/ada', { status: 'waitlisted' })
      hotel.heal(1)
      hotel.pass(120_000)
      expect([hotel.statusOf('stay/ada'), hotel.statusOf('stay/bob')]).toEqual(['waitlisted', 'booked'])
      expect([...hotel.requestedMs.keys()].filter((kind) => kind !== 'rescan')).toEqual([])
    },
  )

  test('[M140] steady writes over a slow link do not postpone it', () => {
    const hotel = new Hotel(firstCome)
    hotel.doubleBook()
    hotel.slowLink = { bytesPerSecond: 100_000, delayMs: 700 }
    hotel.heal(1)
    hotel.pass(40_000, () => [0, 1].forEach((at) => hotel.set(at, `clock/${at}`, { now: hotel.nowMs })))
    expect(hotel.statusOf('stay/bob')).toBe('waitlisted')
  })

  test('[M140] nor does a peer that has frozen with its link open', () => {
    const hotel = new Hotel({ ...firstCome, afterMs: 30_000 }, 3)
    hotel.doubleBook()
    hotel.heal(1)
    hotel.pass(29_000)
    expect(hotel.statusOf('stay/bob')).toBe('booked')
    hotel.stopped.set(2, [])
    hotel.pass(35_000)
    expect(hotel.statusOf('stay/bob')).toBe('waitlisted')
  })

  test('[M140] a peer is asked once on each link, so that no answer is left over for the next decision', () => {
    const history = new History(1)
    const [{ space, replica }] = history.sites as [Site]
    let link = 1
    const requestVector = vi.fn<() => void>()
    const sources = { isJoining: () => false, reachablePeers: () => new Map([['peer', link]]), catchUpSteps: () => 0 }
    const view = new CompleteView(
      space,
      replica.frontier,
      { isProvisional: () => false },
      { ...sources, requestVector },
    )
    for (let nowMs = 0; nowMs < 20_000; nowMs += 1_000) {
      if (nowMs === 10_000) link++
      expect(view.hasCaughtUp(0, nowMs)).toBe(false)
    }
    view.reported('peer', new Map())
    expect([view.hasCaughtUp(0, 20_000), requestVector.mock.calls.length]).toEqual([true, 2])
  })

  test('[M140] the wait ends if the deltas stop arriving, and a notification does not wait for it', () => {
    const history = new History(2, capable)
    const [site, peer] = history.sites as [Site, Site]
    site.declare([overlap], 1, { policies: [firstCome] })
    history.pass(1)
    set('stay/ada', { from: 1, to: 5 })(peer)
    set('stay/bob', { from: 2, to: 6 })(site)
    site.pullAll(peer)
    const wait = (seconds: number): void => {
      for (const endMs = history.nowMs + 1_000 * seconds; history.nowMs < endMs; history.nowMs += 1_000) site.due()
    }
    for (let page = 0; page < 4; page++) set(`page/${page}`, { page })(peer)
    // The wait goes on for as long as deltas arrive.
    for (let page = 0; page < 3; page++) {
      wait(50)
      site.pullFrom(peer, peer.replica.origin, 1)
    }
    expect([site.open().length, site.jobs.length]).toEqual([1, 1])
    wait(70)
    expect(site.read('stay/bob', record)).toMatchObject({ status: 'waitlisted' })
  })
})

describe('while an index is built', () => {
  const effect: RuleDeclaration = { rule: 'effect', prefix: 'refund/', receipt: 'receipt' }

  /** Changes a rule in a way that concerns no entry, so that its index is built again. */
  function rebuild(site: Site, rules: readonly RuleDeclaration[], options: object = {}): void {
    site.isBuilding = true
    site.declare(
      rules.map((rule, at) => (at === 0 ? { ...rule, except: [`${rule.prefix}test-`] } : rule)),
      2,
      options,
    )
  }

  function finishBuild(site: Site): void {
    site.isBuilding = false
    site.settle()
  }

  test.each([firstCome, advice])('[M140] $name waits, and so do notifications', (policy) => {
    const history = new History(1, capable)
    const [site] = history.sites as [Site]
    set('stay/a', { from: 0, to: 4 })(site)
    site.isBuilding = true
    site.declare([overlap], 1, { policies: [policy] })
    // These two are indexed as they are written. The stay to which the first of them must lose is not.
    site.replica.transact(site.space, { nowMs: ++history.nowMs, agent: 'desk', reason: undefined }, (change) => {
      for (const [key, from] of [
        ['stay/b', 3],
        ['stay/c', 6],
      ] as const)
        change.run(site.space.entry(key), record, record.operations['set']!, { fields: { from, to: from + 4 } })
    })
    expect(history.pass(90)).toEqual([])
    expect(site.keys().filter((key) => key.startsWith(taskPrefix))).toEqual([])
    finishBuild(site)
    const kinds = history.pass(10, () => ({ kind: 'failed' })).map(({ kind }) => kind)
    const losers = ['stay/a', 'stay/b', 'stay/c'].filter((key) => (site.read(key, record) as Fields)['status'])
    expect([losers, kinds.includes('ask')]).toEqual(policy === advice ? [[], true] : [['stay/b'], false])
  })

  test('[M141] a double refund stays held and reserved, and no target hears of it as a mild one', () => {
    const history = new History(2, capable)
    const [site, peer] = history.sites as [Site, Site]
    site.declare([effect], 1, { approvers: ['ada'] })
    history.heal()
    for (const each of history.sites) set('refund/1', { receipt: each.node })(each)
    history.exchange()
    const { id } = site.only()
    peer.isDown = true
    rebuild(site, [effect], { approvers: ['ada'] })
    expect(site.write('refund/1', record, 'set', { fields: { state: 'retry' } })).toBe(false)
    expect(site.rejection?.code).toBe('busy')
    expect(site.rejection?.message).toContain('building an index')
    site.remove('refund/1')
    expect(site.space.entry('refund/1').exists).toBe(true)
    expect(() => site.resolve(id, { kind: 'pick', side: 'agent-a' })).toThrow('building an index')
    expect(site.write('refund/2', record, 'set', { fields: { receipt: 'new' } })).toBe(true)
    expect(history.pass(20)).toEqual([])
    finishBuild(site)
    expect(history.pass(20)).toMatchObject([{ kind: 'notify', severity: 'critical' }])
  })

  test.each([
    ['a hold', { rule: 'bound', prefix: 'seat/', by: ['row'], count: true, max: 1 }],
    ['a person', { rule: 'unique', prefix: 'seat/', field: 'row', needsPerson: true }],
  ] as const)('[M141] the records of a conflict between entries keep the protection of %s', (_, rule) => {
    const [history, site, peer] = begin({ rule })
    for (const each of [site, peer]) set(`seat/${each.number}`, { row: 1 })(each)
    history.heal()
    rebuild(site, [rule])
    site.remove('seat/1')
    expect(site.rejection?.code).toBe('busy')
    finishBuild(site)
    expect(site.only().keys).toEqual(['seat/0', 'seat/1'])
  })

  test('[M141] a receipt that may be the first exempts no write from a transition', () => {
    const steps: RuleDeclaration = {
      rule: 'transition',
      prefix: 'refund/',
      field: 'state',
      steps: { open: ['paid'], void: [] },
    }
    const [, site] = begin({ rule: [effect, steps], before: set('refund/1', { state: 'void' }) })
    rebuild(site, [effect, steps])
    const pay = (): unknown => {
      site.write('refund/1', record, 'set', { fields: { state: 'paid', receipt: 'r1' } })
      return site.rejection?.code
    }
    expect(pay()).toBe('busy')
    finishBuild(site)
    expect(pay()).toBe('constraint_violation')
  })

  test('[M141] the record of an old acceptance is kept', () => {
    const history = new History(1)
    const [site] = history.sites as [Site]
    for (const key of ['seat/1', 'seat/2']) set(key, { row: 1 })(site)
    const rule: RuleDeclaration = { rule: 'bound', prefix: 'seat/', by: ['row'], count: true, max: 1 }
    site.declare([rule])
    const { id } = site.only()
    site.resolve(id, { kind: 'keep-both' })
    history.nowMs += limits.conflictRetentionMs
    // The rule is withdrawn and declared again, so that it has the same conflicts and a new index.
    site.isBuilding = true
    site.declare([], 2)
    site.declare([rule], 3)
    site.layer.revisit(id, history.nowMs)
    site.layer.revisited()
    site.step()
    finishBuild(site)
    expect(site.open()).toEqual([])
  })
})
