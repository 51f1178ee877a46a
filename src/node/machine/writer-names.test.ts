import { expect, test } from 'vitest'
import { set, TestCluster, valueAt, write } from '../../../test/support/machine/machine.test-kit.ts'
import { limits } from '../../base/limits.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { poolOrigin, rightsOf } from '../../crdt/types/budget/budget-ledger.ts'
import { abandonReclaim, claimReclaim } from '../../crdt/types/budget/budget-reclaim.ts'
import { register } from '../../crdt/types/register.ts'
import { LeaseTable } from '../../crdt/writer-names.ts'
import type { Space } from '../../replica/space.ts'
import type { NodeId } from '../../wire/frame-types.ts'
import { nameFrame } from '../../wire/writer-name-frames.ts'
import type { Machine } from './machine.ts'
import type { MachineConfig } from './input-output.ts'
import type { LendingRules } from './name-lender.ts'

/** Two hosts, whose leases are by default revocable from the start. Host 0 is the lender of every job. */
class Jobs extends TestCluster {
  constructor(lending: Partial<LendingRules> = { revocableFromOrigins: 0 }) {
    super()
    for (let count = 0; count < 2; count++) this.add({ lending })
    set(this, 0, 'first', true)
    this.advanceMs(1_000)
  }

  start(more: Partial<MachineConfig> = {}): number {
    const at = this.machines.length
    this.add({ isDiskless: true, address: '', join: ['node-0', 'node-1'], ...more })
    this.advanceMs(500)
    return at
  }

  /** Stops the job's process, and closes its sockets. `resume` wakes it up. */
  freeze(job: number): void {
    this.stopped.set(job, [])
    this.partition(job)
  }

  /** Makes a write that the job has no time to send. */
  writeAndFreeze(job: number, key: string): void {
    this.stopped.set(job, [])
    set(this, job, key, true)
    this.partition(job)
  }

  wake(job: number): void {
    this.heal(job)
    this.resume(job)
    this.advanceMs(8_000)
  }

  machine(at: number): Machine {
    return this.machines[at] as Machine
  }

  originOf(at: number): string {
    return this.machine(at).replica.origin
  }

  isRevocable(job: number): boolean {
    return this.machine(job).names.borrower?.announcement?.witnesses.length !== 0
  }

  /** Runs a job that writes to `s` and to a space that no other job replicates, and closes. */
  runWithOwnSpace(space: string): void {
    const job = this.start({ holds: (name) => name === 's' || name === space })
    write(this, job, 'k', register, 'set', { value: 1 }, { space })
    set(this, job, space, true)
    this.advanceMs(1_500)
    this.feed(job, { kind: 'leave' })
    this.freeze(job)
  }

  rightsSeenBy(job: number): number {
    return rightsOf(
      this.machine(job).replica.open('s').entry('tokens').cells(budget.id),
      this.machine(job).replica.origin,
    )
  }

  get space(): Space {
    return this.machine(0).replica.find('s') as Space
  }

  valuesAtHosts(key: string): unknown[] {
    return [0, 1].map((host) => valueAt(this, host, key))
  }
}

test('[R23] jobs that close share one origin', () => {
  const jobs = new Jobs({})
  for (let count = 0; count < 5; count++) {
    const job = jobs.start()
    set(jobs, job, `job-${count}`, true)
    jobs.feed(job, { kind: 'leave' })
    jobs.freeze(job)
  }
  expect(jobs.space.vector.size).toBe(2)
  expect(jobs.valuesAtHosts('job-4')).toEqual([true, true])
})

test('[R23] killed jobs stop adding origins once names are scarce, even while a host is down', () => {
  const jobs = new Jobs({ revocableFromOrigins: 3 })
  jobs.partition(1)
  for (let count = 0; count < 6; count++) {
    const job = jobs.start()
    set(jobs, job, `job-${count}`, true)
    jobs.freeze(job)
    jobs.advanceMs(1_500)
  }
  // The host, two abandoned names, and the name of the other four jobs.
  expect(jobs.space.vector.size).toBe(4)
  jobs.heal(1)
  jobs.advanceMs(10_000)
  expect(jobs.valuesAtHosts('job-5')).toEqual([true, true])
})

test('[R25] a frozen job whose name was lent again continues under its own origin', () => {
  const jobs = new Jobs()
  const frozen = jobs.start()
  set(jobs, frozen, 'before', true)
  jobs.freeze(frozen)
  jobs.advanceMs(15_000)
  const next = jobs.start()
  expect(jobs.originOf(next)).toBe(jobs.originOf(frozen))
  set(jobs, next, 'next', true)
  // The application writes before the node has noticed anything.
  set(jobs, frozen, 'after', true)
  jobs.wake(frozen)
  for (const key of ['before', 'next', 'after']) expect(jobs.valuesAtHosts(key)).toEqual([true, true])
})

test('[R25] a frozen job fails if the dot of its unsent write was used again, and no peer confirms that write', () => {
  const jobs = new Jobs()
  const frozen = jobs.start()
  jobs.writeAndFreeze(frozen, 'unsent')
  const { replica } = jobs.machine(frozen)
  const dot = { origin: replica.origin, seq: 1 }
  jobs.advanceMs(2_000)
  set(jobs, jobs.start(), 'next', true)
  expect(jobs.space.vector.get(dot.origin)).toBe(1)
  jobs.wake(frozen)
  expect(replica.broken).toMatchObject({ code: 'name_taken' })
  const [space, host] = [replica.find('s') as Space, '0000000000000002' as NodeId]
  replica.frontier.note(space.id, host, jobs.space.vector)
  expect(jobs.machine(frozen).hasConfirmed(space, host, dot)).toBe(false)
  expect(jobs.valuesAtHosts('unsent')).toEqual([undefined, undefined])
  expect(jobs.valuesAtHosts('next')).toEqual([true, true])
})

test('[R26] a job gets a revoked name back if it has not been lent again', () => {
  const jobs = new Jobs()
  const job = jobs.start()
  jobs.writeAndFreeze(job, 'unsent')
  jobs.advanceMs(3_000)
  jobs.wake(job)
  expect(jobs.valuesAtHosts('unsent')).toEqual([true, true])
})

test('[R26] a job that loses its lender publishes its writes through a witness, and its name is not lent again', () => {
  const jobs = new Jobs()
  const job = jobs.start()
  jobs.stopped.set(0, [])
  set(jobs, job, 'tentative', true)
  expect(valueAt(jobs, 1, 'tentative')).toBeUndefined()
  jobs.stopped.set(0, [])
  jobs.partition(0)
  jobs.advanceMs(500)
  expect(valueAt(jobs, 1, 'tentative')).toBe(true)
  jobs.wake(0)
  expect(jobs.originOf(jobs.start())).not.toBe(jobs.originOf(job))
  expect(jobs.valuesAtHosts('tentative')).toEqual([true, true])
})

test('[R27] killed jobs do not make a later job lose the writes that it makes while it is cut off', () => {
  const jobs = new Jobs({})
  for (let count = 0; count < 6; count++) {
    const killed = jobs.start()
    set(jobs, killed, `job-${count}`, true)
    jobs.freeze(killed)
  }
  jobs.advanceMs(2_000)
  const job = jobs.start()
  expect(jobs.isRevocable(job)).toBe(false)
  jobs.writeAndFreeze(job, 'unsent')
  jobs.advanceMs(3_600_000, 5_000)
  set(jobs, jobs.start(), 'next', true)
  jobs.wake(job)
  expect(jobs.valuesAtHosts('unsent')).toEqual([true, true])
})

test('[R27] a space with many origins does not affect the jobs that do not replicate it', () => {
  const jobs = new Jobs({ revocableFromOrigins: 1 })
  expect(jobs.isRevocable(jobs.start())).toBe(true)
  expect(jobs.isRevocable(jobs.start({ holds: (name) => name !== 's' }))).toBe(false)
})

test('[R27] a job that runs for long keeps its name', () => {
  const jobs = new Jobs({ revocableFromOrigins: 0, revocableForMs: 5_000 })
  const job = jobs.start()
  jobs.advanceMs(4_000)
  expect(jobs.isRevocable(job)).toBe(true)
  jobs.advanceMs(1_000)
  expect(jobs.isRevocable(job)).toBe(false)
})

test.each(['before', 'after'])(
  '[R26] a job outlives its lender if the other host went %s it started, and was replaced',
  (when) => {
    const jobs = new Jobs()
    if (when === 'before') jobs.freeze(1)
    const job = jobs.start()
    expect(jobs.isRevocable(job)).toBe(true)
    jobs.freeze(1)
    jobs.add({ join: ['node-0'] })
    jobs.advanceMs(3_000)
    jobs.stopped.set(0, [])
    set(jobs, job, 'late', true)
    jobs.freeze(0)
    jobs.advanceMs(20_000)
    expect(valueAt(jobs, job + 1, 'late')).toBe(true)
  },
)

/** Returns a job with a tentative write, which has lost both witnesses at once, and is linked to a third host. */
function withoutWitnesses(jobs: Jobs): number {
  const job = jobs.start()
  jobs.add({ join: ['node-0'] })
  jobs.advanceMs(3_000)
  for (const host of [0, 1]) jobs.stopped.set(host, [])
  set(jobs, job, 'tentative', true)
  for (const host of [0, 1]) jobs.partition(host)
  jobs.advanceMs(40_000)
  return job
}

test('[R28] a job that reaches a host but no witness rejects writes, until a witness returns', () => {
  const jobs = new Jobs()
  const job = withoutWitnesses(jobs)
  expect(() => set(jobs, job, 'rejected', true)).toThrow('cannot send its earlier ones')
  jobs.wake(1)
  jobs.advanceMs(30_000)
  set(jobs, job, 'later', true)
  expect(['tentative', 'later'].map((key) => valueAt(jobs, job + 1, key))).toEqual([true, true])
})

test('[R28] a job fails once all witnesses of its unsent writes are retired', () => {
  const jobs = new Jobs()
  const job = withoutWitnesses(jobs)
  for (const host of [0, 1]) {
    expect(jobs.machine(job).replica.broken).toBeUndefined()
    jobs.feed(job + 1, { kind: 'evict', node: jobs.originOf(host).slice(0, 16) as NodeId })
    jobs.advanceMs(2_000)
  }
  expect(jobs.machine(job).replica.broken).toMatchObject({ code: 'name_taken' })
})

test('a full table of leases forgets those of killed jobs before that of a running one', () => {
  const table = new LeaseTable(2, ({ holder }) => holder === 'running')
  for (const name of ['running', 'killed', 'next'])
    table.record({ name, holder: name, state: 'held', expiresMs: Infinity, hasRights: false })
  expect(table.all.map(({ name }) => name)).toEqual(['running', 'next'])
})

test('[R23] jobs that each have a space of their own share one origin', () => {
  const jobs = new Jobs({})
  for (const space of ['a', 'b', 'c']) jobs.runWithOwnSpace(space)
  expect(jobs.space.vector.size).toBe(2)
  expect(jobs.valuesAtHosts('c')).toEqual([true, true])
})

test('[R24] a job does not use its name in a space in which it lacks the history of that name', () => {
  const jobs = new Jobs({})
  jobs.runWithOwnSpace('a')
  const job = jobs.start({ holds: (name) => name === 's' })
  const { replica } = jobs.machine(job)
  expect(jobs.space.vector.has(replica.origin)).toBe(true)
  write(jobs, job, 'k', register, 'set', { value: 2 }, { space: 'a' })
  expect([...replica.open('a').vector.keys()]).toEqual([replica.ownOrigin])
})

test('[R26] a name that holds a reservation is not taken from a frozen job', () => {
  const jobs = new Jobs()
  write(jobs, 0, 'tokens', budget, 'grant', { amount: 90 })
  const job = jobs.start()
  jobs.requestRights(job, 'tokens', 1)
  write(jobs, job, 'tokens', budget, 'reserve', { amount: 1 })
  jobs.feed(job, { kind: 'local' })
  jobs.freeze(job)
  jobs.advanceMs(3_000)
  expect(jobs.originOf(jobs.start())).not.toBe(jobs.originOf(job))
})

test('[R41] a name is lent again without the rights that its frozen holder may have spent', () => {
  const jobs = new Jobs()
  write(jobs, 0, 'tokens', budget, 'grant', { amount: 90 })
  const frozen = jobs.start()
  jobs.requestRights(frozen, 'tokens', 3)
  jobs.freeze(frozen)
  write(jobs, frozen, 'tokens', budget, 'spend', { amount: 3 })
  for (let count = 0; count < 2; count++) {
    jobs.advanceMs(2_000)
    const next = jobs.start()
    expect(jobs.originOf(next)).toBe(jobs.originOf(frozen))
    expect(jobs.rightsSeenBy(next)).toBe(0)
    jobs.requestRights(next, 'tokens', 1)
    write(jobs, next, 'tokens', budget, 'spend', { amount: 1 })
    jobs.feed(next, { kind: 'local' })
    jobs.freeze(next)
  }
  jobs.wake(frozen)
  const state = budget.read(jobs.space.entry('tokens').cells(budget.id)).value
  expect(state).toMatchObject({ spent: 2, overspent: 0, rights: { [poolOrigin]: 3, [jobs.originOf(0)]: 85 } })
})

test('[R40] a frozen job that wakes up does not spend the rights of the next holder of its name', () => {
  const jobs = new Jobs()
  write(jobs, 1, 'tokens', budget, 'grant', { amount: 1 })
  const frozen = jobs.start()
  jobs.stopped.set(frozen, [])
  set(jobs, frozen, 'unsent', true)
  jobs.closeLink(frozen, 0)
  jobs.advanceMs(1_500)
  const next = jobs.start()
  expect(jobs.originOf(next)).toBe(jobs.originOf(frozen))
  jobs.requestRights(next, 'tokens', 1)
  write(jobs, next, 'tokens', budget, 'spend', { amount: 1 })
  // The job reads the transfer from host 1, and has not heard from its lender yet.
  jobs.stopped.set(0, [])
  jobs.stopped.set(1, [])
  jobs.resume(frozen)
  expect(jobs.rightsSeenBy(frozen)).toBe(1)
  expect(() => write(jobs, frozen, 'tokens', budget, 'spend', { amount: 1 })).toThrow('has yet to confirm')
})

test('[R40] a job spends rights from another host only once its lender has seen them', () => {
  const jobs = new Jobs()
  write(jobs, 1, 'tokens', budget, 'grant', { amount: 1 })
  const job = jobs.start()
  const spend = (): void => write(jobs, job, 'tokens', budget, 'spend', { amount: 1 })
  jobs.stopped.set(0, [])
  jobs.requestRights(job, 'tokens', 1)
  expect(spend).toThrow('has yet to confirm')
  jobs.resume(0)
  expect(spend).not.toThrow()
})

test('[R23] a name is lent again if rights reach it only after its holder was killed, and its next holder spends them', () => {
  const jobs = new Jobs()
  const killed = jobs.start()
  jobs.freeze(killed)
  write(jobs, 1, 'tokens', budget, 'grant', { amount: 1 })
  write(jobs, 1, 'tokens', budget, 'transfer', { amount: 1, to: jobs.originOf(killed) })
  jobs.advanceMs(2_000)
  const next = jobs.start()
  expect(jobs.originOf(next)).toBe(jobs.originOf(killed))
  write(jobs, next, 'tokens', budget, 'spend', { amount: 1 })
})

test('[FL32] a name is not lent while a reclaim may take the rights that its next holder could spend', () => {
  const jobs = new Jobs()
  const killed = jobs.start()
  jobs.freeze(killed)
  write(jobs, 1, 'tokens', budget, 'grant', { amount: 1 })
  write(jobs, 1, 'tokens', budget, 'transfer', { amount: 1, to: jobs.originOf(killed) })
  const reclaiming = { ...budget, operations: { claimReclaim, abandonReclaim } }
  write(jobs, 1, 'tokens', reclaiming, 'claimReclaim', {})
  jobs.advanceMs(2_000)
  expect(jobs.originOf(jobs.start())).not.toBe(jobs.originOf(killed))
  write(jobs, 1, 'tokens', reclaiming, 'abandonReclaim', {})
  jobs.advanceMs(500)
  expect(jobs.originOf(jobs.start())).toBe(jobs.originOf(killed))
})

test('[FL32] a host without a link to a job learns that it holds a name, before the job has spent anything', () => {
  const jobs = new Jobs()
  write(jobs, 0, 'tokens', budget, 'grant', { amount: 9 })
  const job = jobs.machines.length
  jobs.stopped.set(1, [])
  jobs.add({ isDiskless: true, address: '', join: ['node-0'] })
  jobs.advanceMs(500)
  jobs.requestRights(job, 'tokens', 1)
  jobs.stopped.set(job, [])
  jobs.closeLink(job, 1)
  jobs.resume(1)
  const name = jobs.originOf(job).slice(0, 16)
  expect(jobs.machine(1).names.memberOf(name)).toBe(jobs.machine(job).replica.ownOrigin.slice(0, 16))
})

test('[R23] jobs that use a new budget each, and are killed, share one origin', () => {
  const jobs = new Jobs()
  for (let count = 0; count < 3; count++) {
    const job = jobs.start()
    for (let at = 0; at < 30; at++) {
      for (const name of ['grant', 'spend']) write(jobs, job, `tokens-${count}-${at}`, budget, name, { amount: 1 })
    }
    jobs.feed(job, { kind: 'local' })
    jobs.freeze(job)
    jobs.advanceMs(1_500)
  }
  expect(jobs.originOf(jobs.start())).toBe(jobs.originOf(2))
})

test('[R23] a job borrows its name from a host that holds its spaces', () => {
  const fleet = new TestCluster()
  fleet.add({ holds: () => false })
  fleet.add()
  set(fleet, 1, 'first', true)
  for (let job = 2; job < 5; job++) {
    fleet.add({ isDiskless: true, address: '', join: ['node-0', 'node-1'] })
    fleet.advanceMs(500)
    set(fleet, job, `job-${job}`, true)
    fleet.feed(job, { kind: 'leave' })
    fleet.partition(job)
  }
  expect(fleet.machines[1]?.replica.find('s')?.vector.size).toBe(2)
})

test('a job that joins after many others gets a snapshot instead of their deltas, and continues their origin', () => {
  const jobs = new Jobs()
  const first = jobs.start()
  for (let count = 0; count < 10; count++) set(jobs, first, 'result', String(count).repeat(10_000))
  const origin = jobs.originOf(first)
  jobs.feed(first, { kind: 'leave' })
  jobs.freeze(first)
  const next = jobs.start()
  expect(jobs.machine(next).replica.find('s')?.history.logBytes).toBe(0)
  expect(jobs.originOf(next)).toBe(origin)
  set(jobs, next, 'result', 'last')
  expect(jobs.valuesAtHosts('result')).toEqual(['last', 'last'])
})

test('[G8] a flood of invented names does not make a host pass on an announcement twice', { tags: 'nightly' }, () => {
  const cluster = new Jobs()
  cluster.start()
  const holder = 'f'.repeat(16) as NodeId
  const announce = (at: number): void =>
    cluster.send(1, 0, [nameFrame('uses', { name: `${at}`.padStart(16, 'a') as NodeId, lease: 1, holder })])
  for (let at = 0; at <= limits.members; at++) announce(at)
  const before = cluster.receivedBytes.get(2)
  announce(0)
  expect(cluster.receivedBytes.get(2)).toBe(before)
})
