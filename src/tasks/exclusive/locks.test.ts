/** Unlucky interleavings of one node's requests. `test/simulation/arbiter.nightly.test.ts` covers whole fleets. */
import { expect, test, vi } from 'vitest'
import { Storage } from '../../../test/simulation/arbiter.ts'
import { TaskLocks, lockHistoryOf } from './locks.ts'
import { FleetArbiter, type Reply, type ArbiterRequest, type ArbiterSteps } from './arbiter-identity.ts'
import type { Clocks } from '../task-index.ts'
import { parseTask } from '../task-record.ts'

const nothingKnown = { number: 0, has: () => false }

class PromptStorage extends Storage {
  /** Executes each request immediately. */
  do<T>(steps: ArbiterSteps<T>, response?: Reply): T {
    let step = response === undefined ? steps.next() : steps.next(response)
    while (step.done !== true) step = steps.next(step.value.kind === 'time' ? undefined : this.answer(step.value))
    return step.value
  }
}

let nowMs = 0
let names = 0

function locksOf(node: string): TaskLocks {
  const clocks = (): Clocks => ({ monotonicMs: nowMs, wallMs: nowMs })
  const shared = { node, sessionMs: 1_000, unique: () => String(names++) }
  const fleet = {
    name: 'it',
    monotonicMs: () => nowMs,
    recordedIds: () => [],
    isMember: () => true,
  }
  return new TaskLocks({ ...shared, clocks, arbiter: new FleetArbiter({ ...shared, ...fleet }) })
}

/**
 * Runs the steps until the matching request has been executed. Returns its response, which has not been delivered yet.
 */
function until<T>(storage: Storage, steps: ArbiterSteps<T>, kind: ArbiterRequest['kind'], key: string): Reply {
  let step = steps.next()
  for (;;) {
    if (step.done === true) throw new Error(`no ${kind} of ${key}`)
    if (step.value.kind === 'time') throw new Error('it waits')
    const response = storage.answer(step.value)
    if (step.value.kind === kind && step.value.key.startsWith(key)) return response
    step = steps.next(response)
  }
}

test('[TA30] a lock that was written under a session that has since ended is not held', () => {
  const storage = new PromptStorage()
  const [ann, bob] = [locksOf('ann'), locksOf('bob')]
  expect(storage.do(ann.renew())).toBe(true)
  const taking = ann.take('refund', nothingKnown)
  const late = until(storage, taking, 'write', 'claim/')
  // Ann stalls, and Bob terminates her session.
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ kind: 'held' })
  nowMs += 1_001
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ isTakeover: true })
  storage.do(ann.renew())
  storage.do(taking, late)
  expect(ann.held('refund')).toBeUndefined()
  expect(bob.held('refund')).toBeDefined()
})

test('[AR4] storage that loses its data grants no lock, whenever that happens', () => {
  const storage = new PromptStorage()
  const ann = locksOf('ann')
  storage.do(ann.take('refund/1', nothingKnown))
  storage.clear()
  // Ann's session is valid, and the arbiter was verified a moment ago.
  expect(storage.do(ann.take('refund/2', nothingKnown))).toEqual({ kind: 'unreachable' })
  expect(ann.held('refund/2')).toBeUndefined()
})

test('[TA33] a node that was killed acquires several locks concurrently after its restart', () => {
  const storage = new PromptStorage()
  storage.do(locksOf('ann').take('refund/1', nothingKnown))
  const ann = locksOf('ann')
  const [first, other] = [ann.take('refund/1', nothingKnown), ann.take('refund/2', nothingKnown)]
  const response = until(storage, first, 'read', 'session/')
  expect(() => until(storage, other, 'read', 'session/')).toThrow('it waits')
  expect(storage.do(first, response)).toMatchObject({ isTakeover: false })
  expect(storage.do(other)).toMatchObject({ isTakeover: false })
  expect(ann.held('refund/1')).toBeDefined()
  expect(ann.held('refund/2')).toBeDefined()
})

test('[TA33] once an operator has decided about a lost holder, later holders do not escalate again', () => {
  const storage = new PromptStorage()
  const [ann, bob, cat] = [locksOf('ann'), locksOf('bob'), locksOf('cat')]
  storage.do(ann.take('refund', nothingKnown))
  storage.do(bob.take('refund', nothingKnown))
  nowMs += 1_001
  expect(storage.do(bob.take('refund', nothingKnown))).toMatchObject({ number: 2, isTakeover: true })
  // Bob has recorded a placeholder for what Ann may have done, and the task is escalated.
  const attempts = { '1999-missing': { start: [{ by: 'unknown', at: 0 }], lost: true } }
  const task = parseTask({
    value: { input: [1], options: [{ exclusive: true, effect: {} }], attempts },
    concurrent: [],
  })
  storage.do(bob.free('refund', '1999-missing'))
  expect(storage.do(cat.take('refund', lockHistoryOf(task)))).toMatchObject({ number: 3, isTakeover: false })
})

test("[TA30] a session's validity starts when its write was sent, not when the response arrived", () => {
  const storage = new PromptStorage()
  const ann = locksOf('ann')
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

test('[TA30] the session is renewed while slow storage takes longer than a session to grant the first lock', () => {
  const storage = new PromptStorage()
  const ann = locksOf('ann')
  const taking = ann.take('refund', nothingKnown)
  const late = until(storage, taking, 'write', 'claim/')
  for (let ticks = 0; ticks < 5; ticks++) {
    nowMs += 300
    storage.do(ann.tick() as ArbiterSteps<void>)
  }
  storage.do(taking, late)
  expect(ann.held('refund')).toBeDefined()
})

test('[AR5] a lock is not held once the fleet has another arbiter, which may grant it to any node', () => {
  const ann = locksOf('ann')
  new PromptStorage().do(ann.take('refund', nothingKnown))
  expect(ann.held('refund')).toBeDefined()
  using _id = vi.spyOn(FleetArbiter.prototype, 'id', 'get').mockReturnValue('another arbiter')
  expect(ann.held('refund')).toBeUndefined()
})
