/** Clocks that are wrong for a while. Writes from that time must not stay wrong for as long as the clock was off. */
import { expect, test } from 'vitest'
import type { Sibling } from '../../crdt/merge-cell.ts'
import { timeToMs } from '../../crdt/clock.ts'
import type { CrdtType } from '../../crdt/type.ts'
import { claim } from '../../crdt/types/claim.ts'
import { log } from '../../crdt/types/log.ts'
import { register } from '../../crdt/types/register.ts'
import { Bench, write } from '../../../test/support/machine/machine.test-kit.ts'

const hourMs = 3_600_000

function fleet(size: number): Bench {
  const bench = new Bench()
  while (bench.machines.length < size) bench.add()
  bench.passMs(2_000)
  return bench
}

function acquire(bench: Bench, at: number, agent: string): string {
  try {
    write(bench, at, 'task', claim, 'acquire', { ttlMs: 30_000 }, { agent })
  } catch (error) {
    return (error as Error).message
  }
  bench.feed(at, { kind: 'local' })
  return 'held'
}

function valueAt<T>(bench: Bench, at: number, key: string, type: CrdtType<T>): T {
  return type.read(bench.machines[at]!.replica.open('s').entry(key).cells(type.id)).value
}

/** The newest value of an entry on a node. */
function newestAt(bench: Bench, at: number, key: string, type: CrdtType): Sibling {
  return [...bench.machines[at]!.replica.open('s').entry(key).cells(type.id).all()].at(-1)![1].at(-1)!
}

test('a claim that was acquired while a clock was an hour ahead ends after its duration', () => {
  const bench = new Bench()
  bench.add()
  bench.skews[1] = hourMs
  bench.add()
  expect(acquire(bench, 1, 'ann')).toBe('held')
  bench.setClock(1, 0)
  bench.passMs(10_000)
  expect(valueAt(bench, 0, 'task', claim)).toMatchObject({ holder: 'ann', until: bench.nowMs + hourMs + 20_000 })
  expect(acquire(bench, 0, 'bob')).toMatch(/^held by ann for another (2\d|30) s$/)
  bench.passMs(30_000)
  expect(acquire(bench, 0, 'bob')).toBe('held')
  for (const at of [0, 1]) expect(valueAt(bench, at, 'task', claim)).toMatchObject({ holder: 'bob', fence: 2 })
})

test('a claim that is renewed stays held, however far ahead its end is', () => {
  const bench = new Bench()
  bench.add()
  bench.skews[1] = hourMs
  bench.add()
  acquire(bench, 1, 'ann')
  bench.setClock(1, 0)
  for (let renewals = 0; renewals < 5; renewals++) {
    bench.passMs(20_000)
    expect(acquire(bench, 0, 'bob')).toContain('held by ann')
    write(bench, 1, 'task', claim, 'renew', { fence: 1, ttlMs: 30_000 }, { agent: 'ann' })
    bench.feed(1, { kind: 'local' })
  }
})

test.each([
  ['ahead', hourMs],
  ['behind', -hourMs],
])(
  'a node of two whose clock is set an hour %s writes the right time at once, and still when it is set right',
  (_, byMs) => {
    const bench = fleet(2)
    for (const skewMs of [byMs, byMs, 0]) {
      bench.setClock(1, skewMs)
      write(bench, 1, 'log', log, 'append', { values: [skewMs] })
      write(bench, 1, 'value', register, 'set', { value: bench.nowMs }, { ttlMs: 600_000 })
      expect(timeToMs(newestAt(bench, 1, 'log', log).time) - bench.nowMs).toBe(0)
      expect(newestAt(bench, 1, 'value', register).expires - bench.nowMs).toBe(600_000)
      // By then the others refuse its greetings, as long as its clock is wrong.
      bench.passMs(70_000)
    }
    expect(valueAt(bench, 0, 'log', log)).toEqual([byMs, byMs, 0])
  },
)

test('a node that starts with a wrong clock writes the right time once it has met two others', () => {
  const bench = fleet(2)
  bench.skews[2] = -hourMs
  bench.add()
  bench.passMs(2_000)
  write(bench, 2, 'value', register, 'set', { value: 1 }, { ttlMs: 600_000 })
  expect(newestAt(bench, 2, 'value', register).expires - bench.nowMs).toBe(600_000)
  bench.setClock(2, 0)
  write(bench, 2, 'value', register, 'set', { value: 2 }, { ttlMs: 600_000 })
  expect(newestAt(bench, 2, 'value', register).expires - bench.nowMs).toBe(600_000)
  // Their time was right all along.
  for (const at of [0, 1]) expect(bench.machines[at]!.replica.wall.now(7)).toBe(7)
})

test('a node without a peer for a minute follows its own clock', () => {
  const bench = fleet(2)
  bench.cut(1)
  bench.setClock(1, hourMs)
  const { wall } = bench.machines[1]!.replica
  expect(wall.now(hourMs)).toBe(0)
  bench.passMs(70_000)
  expect(wall.now(hourMs)).toBe(hourMs)
})

test.each([hourMs, -hourMs])(
  'a value expires in time on its only holder after the clock there was set by %i ms',
  (byMs) => {
    const bench = new Bench()
    bench.add()
    for (let others = 0; others < 2; others++) bench.add({ holds: () => false })
    bench.passMs(2_000)
    write(bench, 0, 'value', register, 'set', { value: 1 }, { ttlMs: 60_000 })
    bench.feed(0, { kind: 'local' })
    bench.passMs(1_000)
    bench.setClock(0, byMs)
    bench.passMs(50_000)
    expect(valueAt(bench, 0, 'value', register)).toBe(1)
    bench.passMs(11_000)
    expect(valueAt(bench, 0, 'value', register)).toBeUndefined()
  },
)
