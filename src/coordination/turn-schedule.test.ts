import { expect, test } from 'vitest'
import { seeds } from '../../test/support/random-runs.ts'
import { prng } from '../base/prng.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { TurnSchedule, type ScheduledRequest } from './turn-schedule.ts'

function request(node: string, written = ['k'], read: string[] = [], isOwn = true): ScheduledRequest {
  return { node: node as NodeId, written, read, isOwn }
}

test('[OW15] the requests of a node ride along, and one that is given back keeps its place', () => {
  const schedule = new TurnSchedule()
  const [first, rival, rider, last] = [request('a'), request('b'), request('a', ['k', 'x']), request('c')]
  for (const each of [first, rival, rider, last]) schedule.add(each)
  expect(schedule.takeGrants()).toEqual([first, rider])
  schedule.remove(first)
  expect(schedule.takeGrants()).toEqual([])
  schedule.defer(rider)
  expect(schedule.takeGrants()).toEqual([rival])
  schedule.remove(rival)
  expect(schedule.takeGrants()).toEqual([rider])
})

test('[OW15] a rider that was given back rides before newer requests of its node', () => {
  const schedule = new TurnSchedule()
  const [first, second, third] = [request('a'), request('a', ['k', 'x']), request('a', ['k', 'y'])]
  const newer = request('a', ['k', 'z'])
  for (const each of [first, second, third]) schedule.add(each)
  schedule.takeGrants()
  schedule.add(newer)
  for (const each of [second, third]) schedule.defer(each)
  schedule.remove(first)
  expect(schedule.takeGrants()).toEqual([second, third, newer])
})

test('[OW17] replacements of turns on other keys do not keep a writer waiting', () => {
  const schedule = new TurnSchedule()
  const [reader, other, writer] = [request('a', [], ['k']), request('a', ['x']), request('b')]
  for (const each of [reader, other, writer]) schedule.add(each)
  schedule.takeGrants()
  const replacement = request('a', ['y'], ['k'])
  schedule.add(replacement, reader)
  schedule.remove(reader)
  expect(schedule.takeGrants()).toEqual([replacement])
  schedule.add(request('a', ['x'], ['k']), other)
  for (const each of [other, replacement]) schedule.remove(each)
  expect(schedule.takeGrants()).toEqual([writer])
})

test.for(seeds(5, 200))('[OW1] two nodes never have a turn on one key, and no request starves, seed %i', (seed) => {
  const random = prng(seed)
  const schedule = new TurnSchedule()
  const waitingSince = new Map<ScheduledRequest, number>()
  const granted: ScheduledRequest[] = []
  const ask = (node: string, step: number, replaced?: ScheduledRequest): void => {
    const [a, b] = [`${random.below(2)}`, `${2 + random.below(2)}`]
    const written = random.pick([[a], [b], [a, b]])
    const next = request(
      node,
      written,
      [a, b].filter((key) => !written.includes(key) && random.chance(0.5)),
      random.chance(0.8),
    )
    waitingSince.set(next, step)
    schedule.add(next, replaced)
  }
  const excludes = (a: ScheduledRequest, b: ScheduledRequest): boolean =>
    a !== b &&
    !(a.node === b.node && a.isOwn && b.isOwn) &&
    a.written.some((key) => [...b.written, ...b.read].includes(key))
  for (const node of 'aaaaaaaabbbc') ask(node, 0)
  for (let step = 0; step < 1_000; step++) {
    granted.push(...schedule.takeGrants())
    expect(granted.some((a) => granted.some((b) => excludes(a, b)))).toBe(false)
    expect(step - Math.min(...waitingSince.values())).toBeLessThan(100)
    const [ended] = granted.splice(random.below(Math.min(2, granted.length)), 1) as [ScheduledRequest]
    if (random.chance(0.1)) schedule.defer(ended)
    else {
      ask(ended.node, step, random.chance(0.1) ? ended : undefined)
      waitingSince.delete(ended)
      schedule.remove(ended)
    }
  }
})
