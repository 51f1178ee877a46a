/**
 * Tests the lock protocol in isolation: nodes that contend for the same tasks, are partitioned from the arbiter or
 * paused, and have clocks of different speeds. The arbiter may lose its data, or fail over to a standby without the
 * last writes. Nodes learn of the next arbiter at different times. `npm run test:suite -- mutation claims` injects bugs
 * that this test must detect.
 */
import { expect, test } from 'vitest'
import { EventQueue } from '../../src/base/collections/scheduled-event-heap.ts'
import { prng } from '../../src/base/prng.ts'
import type { LockHistory } from '../../src/tasks/exclusive/locks.ts'
import { SkeinError } from '../../src/base/errors.ts'
import { Claimant, SimulatedArbiter } from './arbiter.ts'

const nodes = 3
const tasks = ['a', 'b']
const worldMs = 60_000

/** Returns the first moment at which two nodes had one task, or at which a node did not know what was done. */
function play(seed: number): { readonly wrong: string | undefined; readonly taken: number } {
  const chance = prng(seed)
  const agenda = new EventQueue()
  const time = { now: 0, plan: (at: number, run: () => void) => agenda.plan(Math.max(at, time.now), run) }
  const arbiter = new SimulatedArbiter(chance.fork(1), time)
  const frozenUntil = Array.from({ length: nodes }, () => 0)
  /** For each node, the attempts whose end it knows. Ends arrive late. */
  const known = Array.from({ length: nodes }, () => new Set<string>())
  const last = new Map<string, string>()
  const wrong: string[] = []
  let taken = 0

  const claimants = frozenUntil.map((_, host) => {
    const resume = (run: () => void): void => {
      const thawMs = frozenUntil[host] as number
      if (time.now < thawMs) time.plan(thawMs, () => resume(run))
      else run()
    }
    return new Claimant({
      arbiter,
      node: `n${host}`,
      host,
      chance: chance.fork(host),
      resume,
      announce(next, reply) {
        for (const one of frozenUntil.keys()) {
          time.plan(time.now + chance.below(3_000), () => {
            if (time.now >= (frozenUntil[one] as number)) arbiter.accepted.set(one, next)
          })
        }
        time.plan(time.now + 3_000, () => {
          const allAccepted = claimants.every((_, one) => arbiter.accepted.get(one)?.id === next.id)
          for (const ends of allAccepted ? known : []) for (const attempt of last.values()) ends.add(attempt)
          reply(allAccepted || new SkeinError('replication_timeout', 'a member is away'))
        })
      },
    })
  })

  const work = (host: number, task: string, number: number): void => {
    const claimant = claimants[host] as Claimant
    const owners = claimants.filter((one) => one.has(task))
    if (owners.length > 1) wrong.push(`two nodes have ${task} at ${time.now}`)
    if (!claimant.has(task) || chance.below(6) > 0) return
    const attempt = `${1_000 * number + 1}-${host}`
    last.set(task, attempt)
    ;(known[host] as Set<string>).add(attempt)
    const isCut = chance.chance(0.5)
    for (const ends of known) time.plan(time.now + (isCut ? chance.below(9_000) : 0), () => ends.add(attempt))
    claimant.perform(claimant.locks.free(task, attempt), () => undefined)
  }
  const want = (host: number, task: string): void => {
    time.plan(time.now + 50 + chance.below(400), () => want(host, task))
    if (time.now < (frozenUntil[host] as number)) return
    const { locks: claims } = claimants[host] as Claimant
    const held = claimants[host]?.has(task) === true ? claims.held(task) : undefined
    if (held !== undefined) return work(host, task, held.number)
    const has: LockHistory['has'] = (attempt) => known[host]?.has(attempt) === true
    claimants[host]?.perform(claims.take(task, { number: 0, has }), (answer) => {
      if ('kind' in answer) return
      taken++
      const before = last.get(task)
      // After a takeover, the new owner knows that an effect may have happened.
      if (before !== undefined && !has(before) && !answer.isTakeover) wrong.push(`${task} is begun without ${before}`)
    })
  }
  if (chance.chance(0.7)) {
    const kind = chance.pick(['empty', 'older'] as const)
    time.plan(5_000 + chance.below(worldMs / 2), () => arbiter.replace(kind))
  }
  for (const host of frozenUntil.keys()) {
    for (const task of tasks) want(host, task)
    for (let faults = chance.below(6); faults > 0; faults--) {
      const forMs = 1_000 + chance.below(9_000)
      time.plan(chance.below(worldMs), () => {
        if (chance.chance(0.3)) frozenUntil[host] = time.now + forMs
        else arbiter.cut(host, forMs)
      })
    }
  }
  while (agenda.nextAt < worldMs && wrong.length === 0) {
    time.now = agenda.nextAt
    agenda.next()?.run()
  }
  return { wrong: wrong[0], taken }
}

const seeds = Array.from({ length: 60 }, (_, seed) => seed)

test('[TA30] one node at a time has a claim, and it knows what was done under the one before', () => {
  const worlds = seeds.map((seed) => play(seed))
  expect(worlds.flatMap(({ wrong }, seed) => (wrong === undefined ? [] : [`seed ${seed}: ${wrong}`]))).toEqual([])
  expect(worlds.reduce((sum, { taken }) => sum + taken, 0)).toBeGreaterThan(1_000)
})
