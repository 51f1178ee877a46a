import { expect, test } from 'vitest'
import { prng } from '../../../base/prng.ts'
import type { OriginId } from '../../../crdt/version-vector.ts'
import { counter } from '../../../crdt/types/counter.ts'
import type { Replica } from '../../../replica/replica.ts'
import { faults, MapRows, commit, openReplica } from '../../../../test/support/replica/rows.test-kit.ts'
import type { Members, NodeId } from '../../../wire/frame-types.ts'
import { originOfWriterName } from '../../../crdt/writer-names.ts'
import { BucketLeases, type ShortLivedMember } from './writer-name-leases.ts'

const startMs = 1_800_000_000_000
const minuteMs = 60_000

/** An object of the log: the deltas of one member, and what it says about its name. */
interface Stored {
  readonly atMs: number
  readonly said: Members
  readonly origin: OriginId
  readonly from: number
  readonly bodies: readonly Uint8Array[]
}

function idOf(number: number): NodeId {
  return number.toString(16).padStart(16, '0') as NodeId
}

const rules = { spareNames: 5, silentMs: 10 * minuteMs }

/** A short-lived member that counts in a space. Its objects go to `log`, each after everything that is there. */
class Job {
  readonly #log: Stored[]
  readonly #member: ShortLivedMember
  readonly #names: BucketLeases
  readonly #rows = new MapRows()
  #replica: Replica
  #read = 0

  constructor(log: Stored[], id: NodeId) {
    this.#log = log
    this.#member = { id }
    this.#names = new BucketLeases(this.#member, rules)
    this.#replica = openReplica(this.#rows, id)
  }

  get writers(): number {
    return this.#replica.open('jobs').vector.size
  }

  get count(): number {
    return counter.read(this.#replica.open('jobs').entry('total').cells(counter.id)).value
  }

  get faults(): string[] {
    commit(this.#replica, this.#rows)
    return faults(this.#rows, this.#replica.open('jobs'))
  }

  /** Throws if another member has the name by now. */
  read(): void {
    const space = this.#replica.open('jobs')
    for (; this.#read < this.#log.length; this.#read++) {
      const { atMs, said, origin, from, bodies } = this.#log[this.#read] as Stored
      this.#names.read(said)
      this.#names.check()
      for (const [at, body] of bodies.entries())
        expect(this.#replica.receive(space, { origin, seq: from + at }, body, atMs)).toBe('applied')
    }
  }

  /** Takes a name, and continues its history. */
  begin(nowMs: number): void {
    this.read()
    const name = this.#names.choose(nowMs, () => true) ?? this.#member.id
    this.#replica = openReplica(this.#rows, name)
    this.#read = 0
    this.read()
    this.#replica.renew(name)
    this.#member.name = name
    this.store(nowMs)
  }

  add(by: number, nowMs: number): void {
    const { incr } = counter.operations
    const space = this.#replica.open('jobs')
    this.#replica.transact(space, { nowMs, agent: 'job', reason: undefined }, (change) =>
      change.run(space.entry('total'), counter, incr as NonNullable<typeof incr>, { by }),
    )
  }

  store(nowMs: number): void {
    this.read()
    const origin = originOfWriterName(this.#member.name as NodeId)
    const log = this.#replica.open('jobs').logs.get(origin)
    const known = this.#log.findLast((object) => object.origin === origin)
    const from = known === undefined ? 1 : known.from + known.bodies.length
    const bodies: Uint8Array[] = []
    for (let seq = from; seq <= (log?.seq ?? 0); seq++) bodies.push(log?.entry(seq)?.body.slice() as Uint8Array)
    const [said] = this.#names.statement(nowMs, true) as [Members]
    this.#log.push({ atMs: nowMs, said, origin, from, bodies })
    this.#names.read(said)
    this.#read++
  }

  leave(nowMs: number): void {
    this.#member.isLeaving = true
    this.store(nowMs)
  }
}

test('a hundred jobs leave few writers and an exact count, although half are killed and some resume too late', () => {
  const random = prng(46)
  const log: Stored[] = []
  const running: { readonly job: Job; readonly by: number; endMs: number }[] = []
  let total = 0
  let replaced = 0
  for (let by = 1; by <= 100; by++) {
    const nowMs = startMs + by * minuteMs
    const job = new Job(log, idOf(by))
    job.begin(nowMs)
    // Most exit after two minutes. Some are paused for up to an hour.
    running.push({ job, by, endMs: nowMs + (random.chance(0.3) ? random.below(60) : 2) * minuteMs })
    const ended = running.filter(({ endMs }) => endMs <= nowMs)
    for (const job of ended) {
      running.splice(running.indexOf(job), 1)
      job.job.add(job.by, nowMs)
      const isKilled = random.chance(0.5)
      if (isKilled) continue
      try {
        job.job.leave(nowMs)
        total += job.by
      } catch (error) {
        expect(error).toMatchObject({ code: 'name_taken' })
        replaced++
      }
    }
  }
  expect(replaced).toBeGreaterThan(0)
  const last = new Job(log, idOf(1_000))
  last.read()
  expect(last.count).toBe(total)
  expect(last.writers).toBeLessThan(25)
  expect(last.faults).toEqual([])
})

test('a name is taken from an unresponsive member only if there are many names, and from the one that was unresponsive longest', () => {
  const names = new BucketLeases(undefined, { spareNames: 3, silentMs: 10 * minuteMs })
  const choose = (afterMinutes: number): unknown => names.choose(startMs + afterMinutes * minuteMs, () => true)
  const announce = (name: number, state: 'alive' | 'left', afterMinutes: number, hasBudgets = false): void => {
    const member = { id: idOf(name + 10), name: idOf(name), isLeaving: state === 'left' }
    const its = new BucketLeases(member)
    its.hasBudgets = hasBudgets
    names.read(its.statement(startMs + afterMinutes * minuteMs, true)[0] as Members)
  }
  announce(1, 'alive', 2)
  announce(2, 'alive', 1)
  expect(choose(1_000)).toBeUndefined()
  announce(3, 'alive', 3)
  expect([choose(10), choose(11)]).toEqual([undefined, idOf(2)])
  announce(2, 'alive', 9)
  expect([choose(11), choose(12)]).toEqual([undefined, idOf(1)])
  announce(3, 'left', 12)
  expect(choose(12)).toBe(idOf(3))
  // Budget rights belong to a name, so that one goes first.
  announce(1, 'left', 12, true)
  expect(choose(12)).toBe(idOf(1))
  // It is never taken from a silent member.
  announce(3, 'alive', 13, true)
  announce(1, 'alive', 13, true)
  expect([choose(18), choose(19), choose(1_000)]).toEqual([undefined, idOf(2), idOf(2)])
})

test('a million jobs a year leave some hundred names, even if all of them are killed', () => {
  const names = new BucketLeases(undefined)
  const known = new Set<NodeId>()
  for (let at = 0; at < 10_000; at++) {
    const nowMs = startMs + at * 31_536
    const id = idOf(at)
    const name = names.choose(nowMs, () => true) ?? id
    known.add(name)
    names.read(new BucketLeases({ id, name }).statement(nowMs, true)[0] as Members)
  }
  expect(known.size).toBe(100)
})

test('a member sends a heartbeat before others may take its name', () => {
  const member: ShortLivedMember = { id: idOf(1), name: idOf(1) }
  const names = new BucketLeases(member, { spareNames: 1, silentMs: 10 * minuteMs })
  expect(names.isDue(startMs)).toBe(false)
  names.read(names.statement(startMs, true)[0] as Members)
  expect([names.isDue(startMs + 5 * minuteMs), names.isDue(startMs + 6 * minuteMs)]).toEqual([false, true])
  member.isLeaving = true
  expect(names.isDue(startMs)).toBe(true)
  names.read(names.statement(startMs, true)[0] as Members)
  expect(names.isDue(startMs + 60 * minuteMs)).toBe(false)
})
