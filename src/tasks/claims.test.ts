/** Requests of one node that are answered in an unlucky order. `test/simulation/arbiter.scheduled.test.ts` has whole fleets. */
import { expect, test } from 'vitest'
import { Storage } from '../../test/simulation/arbiter.ts'
import { TaskLocks, lockHistoryOf } from './claims.ts'
import { FleetArbiter, type Reply, type ArbiterRequest, type ArbiterSteps } from './fleet-arbiter.ts'
import type { Clocks } from './task-index.ts'
import { parseTask } from './task.ts'

const nothingKnown = { number: 0, has: () => false }

class PromptStorage extends Storage {
  /** Carries out each request at once. */
  do<T>(steps: ArbiterSteps<T>, answer?: Reply): T {
    let step = answer === undefined ? steps.next() : steps.next(answer)
    while (step.done !== true) step = steps.next(step.value.kind === 'time' ? undefined : this.answer(step.value))
    return step.value
  }
}

let nowMs = 0
let names = 0

function claimsOf(node: string): TaskLocks {
  const clocks = (): Clocks => ({ steadyMs: nowMs, wallMs: nowMs })
  const shared = { node, sessionMs: 1_000, unique: () => String(names++) }
  const fleet = { name: 'it', isFleetBucket: false, steadyMs: () => nowMs, known: () => [], isMember: () => true }
  return new TaskLocks({ ...shared, clocks, arbiter: new FleetArbiter({ ...shared, ...fleet }) })
}

/** Goes on until the request for such an object has been carried out. Returns its answer, which is still under way. */
function until<T>(storage: Storage, steps: ArbiterSteps<T>, kind: ArbiterRequest['kind'], key: string): Reply {
  let step = steps.next()
  for (;;) {
    if (step.done === true) throw new Error(`no ${kind} of ${key}`)
    if (step.value.kind === 'time') throw new Error('it waits')
    const answer = storage.answer(step.value)
    if (step.value.kind === kind && step.value.key.startsWith(key)) return answer
    step = steps.next(answer)
  }
}

test('[TA30] a claim that was written under a session that has ended since does not count', () => {
  const storage = new PromptStorage()
  const [ann, bob] = [claimsOf('ann'), claimsOf('bob')]
  expect(storage.do(ann.renew())).toBe(true)
  const taking = ann.take('refund', nothingKnown)
  const late = until(storage, taking, 'write', 'claim/')
  // Ann stood still meanwhile, and Bob has ended its session.
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ why: 'held' })
  nowMs += 1_001
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ isTakeover: true })
  storage.do(ann.renew())
  storage.do(taking, late)
  expect(ann.held('refund')).toBeUndefined()
  expect(bob.held('refund')).toBeDefined()
})

test('[AR4] storage that loses its data at any moment grants no claim', () => {
  const storage = new PromptStorage()
  const ann = claimsOf('ann')
  storage.do(ann.take('refund/1', nothingKnown))
  storage.clear()
  // Its session is valid, and the arbiter was seen a moment ago.
  expect(storage.do(ann.take('refund/2', nothingKnown))).toEqual({ why: 'away' })
  expect(ann.held('refund/2')).toBeUndefined()
})

test('[TA33] a node that was killed takes several tasks at once after its restart', () => {
  const storage = new PromptStorage()
  storage.do(claimsOf('ann').take('refund/1', nothingKnown))
  const ann = claimsOf('ann')
  const [one, other] = [ann.take('refund/1', nothingKnown), ann.take('refund/2', nothingKnown)]
  const answer = until(storage, one, 'read', 'session/')
  expect(() => until(storage, other, 'read', 'session/')).toThrow('it waits')
  expect(storage.do(one, answer)).toMatchObject({ isTakeover: false })
  expect(storage.do(other)).toMatchObject({ isTakeover: false })
  expect(ann.held('refund/1')).toBeDefined()
  expect(ann.held('refund/2')).toBeDefined()
})

test('[TA33] once a person has decided about a lost owner, the next owners do not ask again', () => {
  const storage = new PromptStorage()
  const [ann, bob, cat] = [claimsOf('ann'), claimsOf('bob'), claimsOf('cat')]
  storage.do(ann.take('refund', nothingKnown))
  storage.do(bob.take('refund', nothingKnown))
  nowMs += 1_001
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ number: 2, isTakeover: true })
  // Bob has put this on record for what Ann may have done, and the task waits for a person.
  const attempts = { '1999-missing': { start: [{ by: 'unknown', at: 0 }], lost: true } }
  const task = parseTask({
    value: { input: [1], options: [{ exclusive: true, effect: {} }], attempts },
    concurrent: [],
  })
  storage.do(bob.free('refund', '1999-missing'))
  expect(storage.do(cat.take('refund', lockHistoryOf(task)))).toMatchObject({ number: 3, isTakeover: false })
})

test('[TA30] a session counts from the time at which its write was sent, not from the answer', () => {
  const storage = new PromptStorage()
  const ann = claimsOf('ann')
  storage.do(ann.take('refund', nothingKnown))
  nowMs += 500
  const renewing = ann.renew()
  const late = until(storage, renewing, 'write', 'session/')
  nowMs += 700
  storage.do(renewing, late)
  expect(ann.held('refund')).toBeDefined()
  nowMs += 150
  expect(ann.held('refund')).toBeUndefined()
})
