import { expect, test } from 'vitest'
import { TestCluster, write } from '../../test/support/machine/machine.test-kit.ts'
import { SkeinError } from '../base/errors.ts'
import { budget, type BudgetState } from '../crdt/types/budget/budget.ts'
import { nodeOf } from '../crdt/version-vector.ts'
import type { Machine } from '../node/machine/machine.ts'
import { BudgetRights } from './escrow-transfer-scheduler.ts'

/** Two hosts and diskless jobs, with one budget that host 0 has granted. */
class Spenders extends TestCluster {
  constructor(granted: number) {
    super()
    for (let count = 0; count < 2; count++) this.add()
    this.run(0, 'grant', granted)
    this.advanceMs(1_000)
  }

  startJob(): number {
    this.add({ isDiskless: true, address: '', join: ['node-0', 'node-1'] })
    this.advanceMs(500)
    return this.machines.length - 1
  }

  kill(job: number): void {
    this.stopped.set(job, [])
    this.partition(job)
  }

  run(at: number, operation: string, amount: number): void {
    write(this, at, 'money', budget, operation, { amount })
    this.feed(at, { kind: 'local' })
  }

  /** Spends as a node does: if it has too few rights, it requests them and fails. */
  trySpend(at: number, amount: number): boolean {
    try {
      this.run(at, 'spend', amount)
      return true
    } catch (error) {
      if (!(error instanceof SkeinError) || error.code !== 'budget_exceeded') throw error
      this.requestRights(at, 'money', amount)
      return false
    }
  }

  get state(): BudgetState {
    const { replica } = this.machines[0] as Machine
    return budget.read(replica.open('s').entry('money').cells(budget.id)).value
  }

  rightsOf(at: number): number {
    return this.state.rights[(this.machines[at] as Machine).replica.origin] ?? 0
  }
}

test('a node requests rights for a spend that also needs those from before its restart', () => {
  const fleet = new Spenders(1_000)
  const { origin } = (fleet.machines[1] as Machine).replica
  const earlier = nodeOf(origin) + '0'.repeat(16)
  write(fleet, 0, 'money', budget, 'transfer', { to: earlier, amount: 10 })
  fleet.feed(0, { kind: 'local' })
  fleet.advanceMs(1_000)
  expect(fleet.trySpend(1, 1_000)).toBe(false)
  fleet.advanceMs(1_000)
  expect([fleet.rightsOf(0), fleet.rightsOf(1)]).toEqual([0, 990])
})

test('[FL30] jobs that spend once and are killed strand nothing', () => {
  const fleet = new Spenders(1_000)
  for (let count = 0; count < 4; count++) {
    const job = fleet.startJob()
    expect([fleet.trySpend(job, 1), fleet.trySpend(job, 1)]).toEqual([false, true])
    fleet.advanceMs(1_000)
    fleet.kill(job)
  }
  expect(fleet.rightsOf(0) + fleet.rightsOf(1)).toBe(996)
})

test('[FL30] a job that spends steadily rarely waits, holds little, and returns the rest when it stops', () => {
  const fleet = new Spenders(100_000)
  const job = fleet.startJob()
  let maxHeld = 0
  for (let tick = 0; tick < 50; tick++) {
    for (let count = 0; count < 10; count++) if (!fleet.trySpend(job, 1) && !fleet.trySpend(job, 1)) break
    maxHeld = Math.max(maxHeld, fleet.rightsOf(job))
    fleet.advanceMs(100)
  }
  // The job tries to spend 100 per second for 5 seconds.
  expect(fleet.state.spent).toBeGreaterThan(400)
  expect(maxHeld).toBeLessThan(150)
  expect(fleet.rightsOf(job)).toBeGreaterThan(0)
  fleet.advanceMs(11_000)
  expect(fleet.rightsOf(job)).toBe(0)
})

test('[FL30] a job keeps the amount of a rejected spend for a late retry, but not for ever', () => {
  const fleet = new Spenders(1_000)
  const job = fleet.startJob()
  expect(fleet.trySpend(job, 7)).toBe(false)
  fleet.advanceMs(65_000)
  expect([fleet.trySpend(job, 7), fleet.trySpend(job, 7)]).toEqual([true, false])
  fleet.advanceMs(130_000)
  expect(fleet.rightsOf(job)).toBe(0)
})

test('[FL30] a job can spend all that is left, because the hosts do not ask for their shares back', () => {
  const fleet = new Spenders(1_000)
  const job = fleet.startJob()
  expect(fleet.trySpend(job, 1_000)).toBe(false)
  fleet.advanceMs(1_000)
  fleet.requestRights(0, 'money', 0)
  expect(fleet.trySpend(job, 1_000)).toBe(true)
})

test('[FL30] a large spend does not make a job take much of the remainder in advance', () => {
  const fleet = new Spenders(1_000)
  const job = fleet.startJob()
  for (const amount of [400, 1]) {
    expect([fleet.trySpend(job, amount), fleet.trySpend(job, amount)]).toEqual([false, true])
    fleet.advanceMs(300)
  }
  expect(fleet.rightsOf(job)).toBeLessThan(60)
})

test('[FL30] a job does not repeat its request while a slow host has yet to answer', () => {
  const fleet = new Spenders(1_000)
  const job = fleet.startJob()
  fleet.requestRights(1, 'money', 1)
  fleet.stopped.set(0, [])
  fleet.stopped.set(1, [])
  for (let tick = 0; tick < 8; tick++) {
    fleet.trySpend(job, 1)
    fleet.advanceMs(100)
  }
  for (const host of [0, 1]) fleet.resume(host)
  expect(fleet.rightsOf(job)).toBe(1)
})

test('[FL30] a job that grants a budget passes the rights to a host', () => {
  const fleet = new Spenders(1)
  const job = fleet.startJob()
  fleet.run(job, 'grant', 999)
  fleet.advanceMs(5_500)
  expect(fleet.rightsOf(0) + fleet.rightsOf(1)).toBe(1_000)
})

test('[FL30] a host that stops keeps its rights if its only peer is a job', () => {
  const fleet = new Spenders(1_000)
  fleet.startJob()
  fleet.kill(1)
  fleet.machines[0]?.protocolOf(BudgetRights).leave(fleet.nowMs)
  expect(fleet.rightsOf(0)).toBe(1_000)
})

test.for([
  { spender: 'itself', at: 0 },
  { spender: 'a peer', at: 1 },
])('a node whose rights its copy has taken over recovers them when $spender needs them', ({ at }) => {
  const fleet = new Spenders(1_000)
  fleet.partition(0)
  fleet.add({ node: nodeOf((fleet.machines[0] as Machine).replica.origin), join: ['node-1'] })
  fleet.advanceMs(30_000)
  expect(fleet.trySpend(2, 1)).toBe(true)
  fleet.advanceMs(1_000)
  fleet.kill(2)
  fleet.heal(0)
  fleet.advanceMs(60_000)
  expect(fleet.rightsOf(0)).toBe(0)
  for (let tries = 0; tries < 5 && !fleet.trySpend(at, 900); tries++) fleet.advanceMs(1_000)
  fleet.advanceMs(1_000)
  expect(fleet.state).toMatchObject({ spent: 901, overspent: 0 })
})

test('a copy that goes on spending keeps the rights, so the budget is not overspent again and again', () => {
  const fleet = new Spenders(100)
  fleet.partition(0)
  fleet.add({ node: nodeOf((fleet.machines[0] as Machine).replica.origin), join: ['node-1'] })
  fleet.advanceMs(30_000)
  expect(fleet.trySpend(2, 1)).toBe(true)
  fleet.heal(0)
  for (let second = 0; second < 200; second += 2) {
    for (const at of [0, 2]) fleet.trySpend(at, 1)
    fleet.advanceMs(2_000)
  }
  expect(fleet.state.spent).toBeGreaterThan(90)
  expect(fleet.state.overspent).toBeLessThan(5)
})

test.each([0, 1])(
  'host %i can spend the last of a budget, because the idle host does not ask for its share back',
  (at) => {
    const fleet = new Spenders(100)
    fleet.requestRights(1, 'money', 0)
    fleet.advanceMs(1_000)
    expect([fleet.rightsOf(0), fleet.rightsOf(1)]).toEqual([50, 50])
    expect(fleet.trySpend(at, 100)).toBe(false)
    fleet.advanceMs(1_000)
    expect(fleet.trySpend(at, 100)).toBe(true)
  },
)
