import { describe, expect, test } from 'vitest'
import { set, TestCluster, valueAt } from '../../../test/support/machine/machine.test-kit.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { firstRollCallSeq } from './input-output.ts'
import type { Machine } from './machine.ts'

/** Hosts that all join the first, followed by jobs that join the hosts in turn. Messages take no time. */
class Fleet extends TestCluster {
  constructor(hosts: number, jobs: number) {
    super()
    for (let at = 0; at < hosts; at++) this.add({ join: at === 0 ? [] : ['node-0'], holdsAll: true })
    set(this, 0, 'first', 1)
    this.advanceMs(5_000)
    for (let at = 0; at < jobs; at++) this.addJob(at % hosts)
    this.advanceMs(30_000)
  }

  addJob(host: number): void {
    this.add({ address: '', isDiskless: true, join: [`node-${host}`] })
  }

  at(index: number): Machine {
    return this.machines[index] as Machine
  }

  /** Returns the distinct states in which the observers list a member. */
  statesOf(member: number, observers: readonly number[]): unknown[] {
    return [...new Set(observers.map((at) => this.at(at).membership.member(idOf(member))?.state))]
  }

  /** Writes at a node, and returns the nodes that lack the write before any timer has run. */
  missedBy(writer: number): number[] {
    const key = `key ${writer} ${this.nowMs}`
    set(this, writer, key, 1)
    return [...this.machines.keys()].filter((at) => valueAt(this, at, key) !== 1)
  }

  dialsDuring(work: () => void): number {
    this.outputs.length = 0
    work()
    return this.outputs.filter(({ output }) => output.kind === 'dial').length
  }
}

function idOf(index: number): NodeId {
  return (index + 1).toString(16).padStart(16, '0') as NodeId
}

describe('[G21] a leaf', () => {
  test('has one link, over which it is pushed every write, and its own reach all nodes', () => {
    const fleet = new Fleet(3, 40)
    expect(fleet.machines.slice(3).map(({ links }) => links.count)).toEqual(Array(40).fill(1))
    for (const writer of [0, 2, 3, 20, 42]) expect(fleet.missedBy(writer)).toEqual([])
  })

  test('starts and ends with one dial, and all members learn of both', () => {
    const fleet = new Fleet(3, 3)
    const dials = fleet.dialsDuring(() => {
      fleet.addJob(0)
      fleet.advanceMs(1_000)
      expect(fleet.statesOf(6, [0, 1, 2, 3, 4, 5])).toEqual(['alive'])
      fleet.feed(6, { kind: 'leave' })
      fleet.advanceMs(1_000)
      expect(fleet.statesOf(6, [0, 1, 2, 3, 4, 5])).toEqual([undefined])
    })
    expect(dials).toBe(1)
  })

  test.each([
    ['closes its links', (fleet: Fleet) => fleet.partition(0), 200],
    ['falls silent', (fleet: Fleet) => void fleet.stopped.set(0, []), 4_000],
  ])('moves when its host %s, and is not declared dead', (_, fail, withinMs) => {
    const fleet = new Fleet(3, 3)
    fail(fleet)
    fleet.advanceMs(withinMs)
    expect([fleet.missedBy(3), fleet.missedBy(5)]).toEqual([[0], [0]])
    fleet.advanceMs(40_000)
    expect(fleet.statesOf(3, [1, 2, 4, 5])).toEqual(['alive'])
  })

  test('is declared dead by all members when it falls silent', () => {
    const fleet = new Fleet(3, 3)
    fleet.stopped.set(3, [])
    fleet.advanceMs(15_000)
    expect(fleet.statesOf(3, [0, 1, 2, 4, 5])).toEqual(['dead'])
  })

  test('is declared dead with its host, and returns with it', () => {
    const fleet = new Fleet(3, 3)
    for (const at of [0, 3]) fleet.partition(at)
    fleet.advanceMs(30_000)
    expect(fleet.statesOf(3, [1, 2, 4, 5])).toEqual(['dead'])
    for (const at of [0, 3]) fleet.heal(at)
    fleet.advanceMs(20_000)
    expect([fleet.statesOf(3, [0, 1, 2, 4, 5]), fleet.statesOf(5, [0, 3])]).toEqual([['alive'], ['alive']])
  })

  test('dials a host that calls the roll, and closes that link again', () => {
    const fleet = new Fleet(3, 1)
    fleet.feed(2, { kind: 'ping', nodes: [idOf(3)], seq: firstRollCallSeq })
    expect(fleet.at(2).links.peer(idOf(3))).toBeDefined()
    fleet.advanceMs(30_000)
    expect(fleet.at(3).links.count).toBe(1)
  })

  test('gets a space that its host does not hold from another host', () => {
    const fleet = new Fleet(2, 0)
    fleet.add({ holds: () => false })
    fleet.addJob(2)
    fleet.advanceMs(30_000)
    expect([fleet.missedBy(0), fleet.missedBy(3)]).toEqual([[2], [2]])
  })
})

test(
  '[G24] 48 hosts keep links to their neighbours only, and notice the death of a whole neighbourhood',
  { tags: 'nightly' },
  () => {
    const fleet = new Fleet(48, 0)
    const dials = fleet.dialsDuring(() => {
      for (let writer = 0; writer < 20; writer++) {
        expect(fleet.missedBy(writer)).toEqual([])
        fleet.advanceMs(1_000)
      }
    })
    expect(dials).toBe(0)
    expect(Math.max(...fleet.machines.map(({ links }) => links.count))).toBeLessThanOrEqual(10)

    const all = [...fleet.machines.keys()]
    const lost = all.filter((at) => at === 7 || fleet.at(7).links.peer(idOf(at)) !== undefined)
    const survivors = all.filter((at) => !lost.includes(at))
    for (const at of lost) fleet.stopped.set(at, [])
    fleet.advanceMs(30_000)
    for (const at of lost) expect(fleet.statesOf(at, survivors)).toEqual(['dead'])
  },
)
