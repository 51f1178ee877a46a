/** Double claims of a claim that changes hands often. The oracle knows only what the agents were told, and when. */
import { expect, test } from 'vitest'
import { Writer, meet } from '../../../test/support/crdt/types/writers.test-model.ts'
import { prng } from '../../base/prng.ts'
import { rootPath } from '../cell-model-and-merge.ts'
import { claim, overlappingTenures, type ClaimState } from './claim.ts'

type Node = Writer<ClaimState>

/** The time for which an agent was entitled to believe that it held the claim. */
interface Hold {
  readonly owner: string
  readonly fence: number
  readonly fromMs: number
  untilMs: number
}

/** An agent on each node. Every hold has an owner of its own, so any two that overlap are a double claim. */
class Fleet {
  readonly nodes: readonly Node[]
  readonly holds: Hold[] = []
  readonly #current = new Map<Node, Hold>()
  #nowMs = 1000

  constructor(size: number) {
    this.nodes = Array.from({ length: size }, (_, index) => new Writer(claim, index + 1))
  }

  pass(ms: number): void {
    this.#nowMs += ms
    for (const node of this.nodes) node.nowMs = this.#nowMs
  }

  acquire(node: Node, ttlMs: number): void {
    const owner = `owner ${this.holds.length}`
    if (node.rejection('acquire', { ttlMs, owner }) !== undefined) return
    const hold = { owner, fence: node.value.fence, fromMs: this.#nowMs, untilMs: this.#nowMs + ttlMs }
    this.holds.push(hold)
    this.#current.set(node, hold)
  }

  renew(node: Node, ttlMs: number): void {
    this.#extend(node, 'renew', { ttlMs }, this.#nowMs + ttlMs)
  }

  release(node: Node): void {
    this.#extend(node, 'release', {}, this.#nowMs)
  }

  holdBriefly(node: Node, times: number): void {
    for (let i = 0; i < times; i++) {
      this.pass(2)
      this.acquire(node, 1000)
      this.pass(2)
      this.release(node)
    }
  }

  #extend(node: Node, operation: string, args: object, untilMs: number): void {
    const hold = this.#current.get(node)
    if (hold === undefined || hold.untilMs <= this.#nowMs || node.value.holder !== hold.owner) return
    node.do(operation, { ...args, owner: hold.owner, fence: hold.fence })
    hold.untilMs = untilMs
  }

  /** The owners that held the claim at the same time as another. */
  get doubleHolders(): string[] {
    const overlap = (a: Hold, b: Hold): boolean => a !== b && a.fromMs < b.untilMs && b.fromMs < a.untilMs
    return this.holds.filter((hold) => this.holds.some((other) => overlap(hold, other))).map(({ owner }) => owner)
  }

  /** Heals the partition, and returns the owners that the nodes report. */
  heal(): string[] {
    meet(...this.nodes)
    return reportedBy(this.nodes[0] as Node)
  }
}

const reportedBy = (node: Node): string[] => overlappingTenures(node.cells).map(({ owner }) => owner)

/** Uses a claim while connected, then on the two sides of a partition, and then while connected again. */
function partition(seed: number, steps: number): { fleet: Fleet; holdsApart: number } {
  const random = prng(seed)
  const fleet = new Fleet(3)
  const [first, second, third] = fleet.nodes as [Node, Node, Node]
  const act = (side: readonly Node[]): void => {
    fleet.pass(1 + random.below(10))
    const node = random.pick(side)
    const ttlMs = random.pick([3, 10, 40])
    const kind = random.below(5)
    if (kind < 2) fleet.acquire(node, ttlMs)
    else if (kind < 3) fleet.renew(node, ttlMs)
    else for (const each of side) fleet.release(each.hear(...side))
    for (const each of side) each.hear(...side)
  }
  fleet.holdBriefly(first, random.pick([0, 0, 2, 20]))
  fleet.heal()
  for (let i = random.below(4); i > 0; i--) act(fleet.nodes)
  const before = fleet.holds.length
  const rareness = random.pick([2, 10, 30])
  for (let i = 0; i < steps; i++) act(random.below(rareness) === 0 ? [first] : [second, third])
  const holdsApart = fleet.holds.length - before
  fleet.heal()
  for (let i = random.below(6); i > 0; i--) act(fleet.nodes)
  return { fleet, holdsApart }
}

test('[M52] a double claim is reported if and only if two agents held the claim at the same time', () => {
  const outcomes = { doubled: 0, harmless: 0 }
  for (let seed = 1; seed <= 200; seed++) {
    const { fleet, holdsApart } = partition(seed, seed % 10 === 0 ? 100 : 20)
    const [reported, { doubleHolders }] = [fleet.heal(), fleet]
    expect(doubleHolders, `seed ${seed}`).toEqual(expect.arrayContaining(reported))
    if (holdsApart <= 16) expect(reported.length > 0, `seed ${seed}`).toBe(doubleHolders.length > 0)
    outcomes[doubleHolders.length > 0 ? 'doubled' : 'harmless']++
  }
  expect(Math.min(outcomes.doubled, outcomes.harmless)).toBeGreaterThan(40)
})

test('[M52] a holder that lost in the merge is reported if the claim is granted again while it is at work', () => {
  const fleet = new Fleet(2)
  const [a, b] = fleet.nodes as [Node, Node]
  fleet.holdBriefly(b, 2)
  fleet.acquire(a, 1000)
  expect(fleet.heal()).toEqual([])
  fleet.holdBriefly(b, 1)
  expect(fleet.heal()).toEqual(['owner 2', 'owner 3'])
})

test.each([1, 20])('[M52] a lease that one side saw expire is no rival of the %i holds after its release', (times) => {
  const fleet = new Fleet(2)
  const [a, b] = fleet.nodes as [Node, Node]
  fleet.acquire(a, 1000)
  fleet.heal()
  fleet.release(a)
  fleet.holdBriefly(a, times)
  fleet.pass(1000)
  fleet.holdBriefly(b, 1)
  expect(fleet.heal()).toEqual([])
})

test('[M52] holds that followed each other are no double claim, even if their clocks say so', () => {
  const [a, b] = new Fleet(2).nodes as [Node, Node]
  for (const [node, fence] of [
    [a, 1],
    [b, 2],
  ] as const) {
    node.do('acquire', { ttlMs: 500 })
    node.nowMs += 100
    node.do('release', { fence })
    meet(a, b)
  }
  for (const [index, node] of [a, b].entries()) {
    node.nowMs = 2000 + 1000 * index
    node.do('acquire', { ttlMs: 500 })
  }
  meet(a, b)
  expect(reportedBy(a)).toEqual([])
})

test('[M52] a release by a node that keeps no history, as in version 0.5, causes no false alarm', () => {
  const fleet = new Fleet(2)
  const [a, b] = fleet.nodes as [Node, Node]
  fleet.acquire(a, 1000)
  fleet.heal()
  fleet.pass(2000)
  fleet.acquire(b, 1000)
  a.forge([[rootPath, { fence: 2, owner: null, until: 0, since: 1100, last: 'old', ended: 1200 }]])
  expect(fleet.heal()).toEqual([])
})

test('[M52] the evidence is bounded, and includes the newest double claim', () => {
  const fleet = new Fleet(2)
  const sizes = [20, 20].map((rounds) => {
    for (let i = 0; i < rounds; i++) {
      for (const node of fleet.nodes) fleet.acquire(node, 5)
      fleet.pass(10)
      expect(fleet.heal()).toEqual(expect.arrayContaining(fleet.doubleHolders.slice(-2)))
    }
    return (fleet.nodes[0] as Node).state.encode().length
  })
  expect(sizes[1]).toBeLessThan(1.05 * (sizes[0] as number))
})
