// @module-tag nightly
import { expect, test } from 'vitest'
import { State } from '../../../../test/support/crdt/state.test-model.ts'
import { seeds } from '../../../../test/support/random-runs.ts'
import { SkeinError } from '../../../base/errors.ts'
import { prng, type Prng } from '../../../base/prng.ts'
import type { Cells, TypeOperation } from '../../crdt-type-interface.ts'
import { nodeOf, originId, type Dot, type OriginId } from '../../version-vector.ts'
import { budget, type BudgetState } from './budget.ts'
import { poolOrigin } from './budget-ledger.ts'
import { claimReclaim, reclaimOperation, type Reclaimed } from './budget-reclaim.ts'

const key = 'money'
const hex = (number: number): string => number.toString(16).padStart(16, '0')

class Node {
  readonly state = new State()
  origin: OriginId
  #time = 0
  #epoch = 1

  constructor(number: number) {
    this.origin = originId(hex(number) + hex(1))
  }

  get cells(): Cells {
    return this.state.entry(key).cells(budget.id)
  }

  get value(): BudgetState {
    return budget.read(this.cells).value
  }

  get rights(): number {
    return this.value.rights[this.origin] ?? 0
  }

  restart(): void {
    this.origin = originId(nodeOf(this.origin) + hex(++this.#epoch))
  }

  /** Merges another node's state, and advances the hybrid clock as a receiver does. */
  pull(other: Node): void {
    this.state.merge(other.state)
    this.#time = Math.max(this.#time, other.#time)
  }

  run(operation: string | TypeOperation, args: Record<string, unknown> = {}): { dot: Dot; result: unknown } {
    const type = typeof operation === 'string' ? budget : { ...budget, operations: { internal: operation } }
    const write = { origin: this.origin, time: ++this.#time, retired: () => true }
    const name = typeof operation === 'string' ? operation : 'internal'
    const { delta, result } = this.state.local(write, key, type, name, args)
    return { dot: { origin: this.origin, seq: delta?.seq ?? 0 }, result }
  }

  reclaim(from: OriginId, claim = this.run(claimReclaim).dot): Reclaimed {
    return this.run(reclaimOperation({ claim, from: [from] })).result as Reclaimed
  }
}

function converge(nodes: readonly Node[]): void {
  for (const node of nodes) for (const other of nodes) if (other !== node) node.pull(other)
}

/** Returns three hosts and a node that will be lost. The first host and that node each hold half of 200. */
function startFleet(): [Node, Node, Node, Node] {
  const nodes = [new Node(1), new Node(2), new Node(3), new Node(4)] as [Node, Node, Node, Node]
  nodes[0].run('grant', { amount: 200 })
  nodes[0].run('transfer', { to: nodes[3].origin, amount: 100 })
  converge(nodes)
  return nodes
}

/** Runs `act`, and returns false if it is rejected with this code. */
function succeeds(code: string, act: () => unknown): boolean {
  try {
    act()
    return true
  } catch (error) {
    if (error instanceof SkeinError && error.code === code) return false
    throw error
  }
}

/** One reclaim, which yields between its steps: the claim, a push to and a pull from each host, and the reclaim. */
function* reclaimSteps(host: Node, hosts: readonly Node[], lost: Node): Generator<void, void> {
  const { dot } = host.run(claimReclaim)
  const others = hosts.filter((other) => other !== host)
  for (const other of others) yield other.pull(host)
  for (const other of others) yield host.pull(other)
  succeeds('busy', () => host.reclaim(lost.origin, dot))
}

/** Interleaves spending, gossip and several reclaims, and returns the total that was spent. */
function runRandomly(random: Prng, hosts: Node[], lost: Node, isAlive: boolean): number {
  const reclaims = Array.from({ length: 4 }, () => reclaimSteps(random.pick(hosts), hosts, lost))
  let spent = 0
  for (let step = 0; step < 50; step++) {
    const node = random.pick(isAlive ? [...hosts, lost] : hosts)
    const amount = 1 + random.below(30)
    const choice = random.below(5)
    if (choice === 0) spent += succeeds('budget_exceeded', () => node.run('spend', { amount })) ? amount : 0
    else if (choice === 1 && node !== lost) node.pull(random.pick(hosts.filter((other) => other !== node)))
    else random.pick(reclaims).next()
    if (!isAlive) expect(node.value.overspent).toBe(0)
  }
  return spent
}

/** Makes a node spend, reserve, refund, transfer, restart or pull. Returns the change in the amount that it has used. */
function actRandomly(random: Prng, node: Node, nodes: readonly Node[], mayPull: boolean): number {
  const amount = 1 + random.below(60)
  const attempt = (name: string, args = {}) => succeeds('budget_exceeded', () => node.run(name, { amount, ...args }))
  const other = random.pick(nodes.filter((each) => each !== node))
  const [id, reservation] =
    Object.entries(node.value.reservations).find(([, { origin }]) => origin === node.origin) ?? []
  const choice = random.below(6)
  if (choice < 2) return attempt(choice === 0 ? 'spend' : 'reserve') ? amount : 0
  if (choice === 2 && reservation !== undefined) {
    node.run('refund', { id })
    return -reservation.amount
  }
  if (choice === 3) attempt('transfer', { to: other.origin })
  else if (choice === 4) node.restart()
  else if (mayPull) node.pull(other)
  return 0
}

test.each(seeds(40, 2_000))('[FL44] grantOnce counts once, and any excess shows as overspent (seed %i)', (seed) => {
  const random = prng(seed)
  const nodes = [new Node(1), new Node(2), new Node(3)]
  const partitionSteps = random.below(40)
  let used = 0
  for (let step = 0; step < 120; step++) {
    const node = random.pick(nodes)
    node.run('grantOnce', { amount: 200 })
    const { available } = node.value
    const more = actRandomly(random, node, nodes, step >= partitionSteps)
    expect(more).toBeLessThanOrEqual(Math.max(0, available))
    expect(node.value.granted).toBe(200)
    used += more
  }
  converge(nodes)
  const expected = { granted: 200, available: 200 - used, overspent: Math.max(0, used - 200) }
  for (const node of nodes) expect(node.value).toMatchObject(expected)
})

test.each(seeds(40, 2_000))('[FL44] nodes that merged their grantOnce in time spend it exactly (seed %i)', (seed) => {
  const random = prng(seed)
  const nodes = [new Node(1), new Node(2), new Node(3)]
  let used = 0
  for (const node of nodes) {
    const amount = 1 + random.below(60)
    node.run('grantOnce', { amount: 200 })
    node.run('spend', { amount })
    used += amount
  }
  converge(nodes)
  for (let step = 0; step < 120; step++) used += actRandomly(random, random.pick(nodes), nodes, true)
  converge(nodes)
  // A partition, in which every node spends all that it can.
  for (const node of nodes) while (succeeds('budget_exceeded', () => node.run('spend', { amount: 1 }))) used++
  expect(used).toBe(200)
})

test('[FL44] rights sent to a node whose grantOnce was a duplicate can all be spent', () => {
  const [a, b] = [new Node(1), new Node(2)]
  for (const node of [a, b]) node.run('grantOnce', { amount: 200 })
  b.run('spend', { amount: 150 })
  converge([a, b])
  a.run('transfer', { to: b.origin, amount: 20 })
  b.pull(a)
  expect([a.rights, b.rights]).toEqual([30, 20])
})

test('[FL44] an initial grant follows its node through more restarts than there are takeover cells', () => {
  const node = new Node(1)
  for (let start = 0; start < 20; start++) {
    node.run('grantOnce', { amount: 200 })
    node.run('spend', { amount: 1 })
    node.restart()
  }
  node.run('spend', { amount: 180 })
  expect(node.value).toMatchObject({ granted: 200, available: 0, overspent: 0 })
})

test.each(seeds(30, 2_000))(
  '[FL32] concurrent reclaims take the rights of a stopped node exactly once (seed %i)',
  (seed) => {
    const [a, b, c, lost] = startFleet()
    const hosts = [a, b, c]
    lost.run('spend', { amount: 7 })
    lost.run('reserve', { amount: 20 })
    // Only one host knows of these writes.
    c.pull(lost)
    let spent = 7 + runRandomly(prng(seed), hosts, lost, false)
    Array.from(reclaimSteps(a, hosts, lost))
    converge(hosts)
    Array.from(reclaimSteps(a, hosts, lost))
    for (const host of hosts) {
      const amount = host.rights
      if (amount > 0) host.run('spend', { amount })
      spent += amount
    }
    expect(spent).toBe(200)
  },
)

test.each(seeds(30, 2_000))(
  '[FL33] spending by a node that was alive after all shows as overspent (seed %i)',
  (seed) => {
    const [a, b, c, lost] = startFleet()
    const nodes = [a, b, c, lost]
    const spent = runRandomly(prng(seed), [a, b, c], lost, true)
    converge(nodes)
    const stillHeld = nodes.reduce((sum, node) => sum + Math.max(0, node.rights), 0)
    for (const node of nodes) {
      expect(node.value).toMatchObject({ spent, overspent: spent + stillHeld - 200 })
    }
  },
)

test('[FL33] an overdraft limits spending to the remainder, and another reclaim covers it', () => {
  const [a, , , lost] = startFleet()
  const { id } = lost.run('reserve', { amount: 40 }).result as { id: string }
  a.pull(lost)
  expect(a.reclaim(lost.origin)).toEqual({ amount: 100, covered: 0 })
  expect(a.value).toMatchObject({ available: 200, held: 0, reservations: {}, overspent: 0 })
  lost.run('settle', { id, amount: 30 })
  a.pull(lost)
  expect(a.value).toMatchObject({ available: 170, overspent: 30 })
  expect(() => a.run('spend', { amount: 171 })).toThrow('170 available')
  expect(a.reclaim(lost.origin)).toEqual({ amount: 0, covered: 30 })
  expect([a.rights, a.value.overspent]).toEqual([170, 0])
})

test('[FL33] an overdraft that exceeds the remainder stays visible', () => {
  const [a, , , lost] = startFleet()
  a.reclaim(lost.origin)
  a.run('spend', { amount: 190 })
  lost.run('spend', { amount: 100 })
  a.pull(lost)
  expect(a.reclaim(lost.origin)).toEqual({ amount: 0, covered: 10 })
  expect(a.value).toMatchObject({ available: -90, overspent: 90 })
})

test('[FL33] hosts that forgot each other and both reclaimed see the overdraft, and one reclaim undoes it', () => {
  const [a, b, , lost] = startFleet()
  for (const host of [a, b]) host.reclaim(lost.origin)
  converge([a, b])
  expect(a.value).toMatchObject({ available: 200, overspent: 100 })
  expect(b.reclaim(lost.origin)).toEqual({ amount: 0, covered: 100 })
  expect(b.value).toMatchObject({ available: 200, overspent: 0 })
})

test.each([true, false])('[FL33] a host restarts after a reclaim of its rights (it knows of it: %s)', (knows) => {
  const [a, , , lost] = startFleet()
  const old = lost.origin
  lost.run('reserve', { amount: 40 })
  a.pull(lost)
  a.reclaim(old)
  if (knows) lost.pull(a)
  lost.restart()
  lost.run('grant', { amount: 1 })
  converge([a, lost])
  expect(a.value).toMatchObject({ available: 201, held: 0, overspent: knows ? 0 : 100 })
  a.reclaim(old)
  expect([a.rights + lost.rights, a.value.overspent]).toEqual([201, 0])
})

test('what the pool holds is reclaimed only on request', () => {
  const [a, , , lost] = startFleet()
  lost.run('transfer', { to: poolOrigin, amount: 30 })
  a.pull(lost)
  expect([a.reclaim(lost.origin).amount, a.reclaim(poolOrigin).amount, a.rights]).toEqual([70, 30, 200])
})

test('rights that reach an origin after a reclaim can be spent there, or reclaimed again', () => {
  const [a, , , name] = startFleet()
  for (const amount of [5, 6]) {
    name.run('reserve', { amount: 1 })
    a.pull(name)
    a.reclaim(name.origin)
    a.run('transfer', { to: name.origin, amount })
    name.pull(a)
    name.run('spend', { amount: 1 })
    expect([name.rights, name.value.held]).toEqual([amount - 1, 0])
  }
})
