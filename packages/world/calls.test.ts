import { expect, test } from 'vitest'
import type { Value } from '../../src/base/value.ts'
import { providerKey } from '../../src/tasks/attempts.ts'
import type { Outcome, TakenTask } from '../../src/tasks/task-operations.ts'
import { AttemptProtocol, effectSteps, type ProviderCapabilities } from './calls.ts'
import { parseAttempts } from '../../src/tasks/task.ts'

/** The steps and the outcome of an attempt. `found`: what the provider has when it is asked. */
function stepsOf(
  taken: Partial<TakenTask>,
  provider: Partial<ProviderCapabilities>,
  found?: Outcome,
): readonly unknown[] {
  const steps = effectSteps(taken, { canFind: false, isKeyed: false, findAfterMs: 100, ...provider })
  const all: unknown[] = []
  for (let step = steps.next(); ; step = steps.next(step.value === 'look' ? found : { result: 1 })) {
    all.push(step.value)
    if (step.done === true) return all
  }
}

const [called, waits] = [{ result: 1 }, { laterMs: 100, hasLooked: true }]

test('[EF3] a provider without keys is asked before each call, and called only if everything that was made must show', () => {
  const provider = { canFind: true }
  expect(stepsOf({}, provider)).toEqual(['look', 'call', called])
  expect(stepsOf({ isDoubtful: true }, provider)).toEqual(['look', waits])
  expect(stepsOf({ isDoubtful: true, hasWaited: true }, provider)).toEqual(['look', 'call', called])
  expect(stepsOf({ isAccepted: true, hasWaited: true }, provider)).toEqual(['look', { ...waits, laterMs: 5_000 }])
  expect(stepsOf({ isDoubtful: true }, provider, { result: 2, receipt: 'r' })).toMatchObject(['look', { receipt: 'r' }])
  // It has the thing, and no receipt yet. Waiting for that is no failure.
  const pending = { error: 'accepted', isAccepted: true }
  expect(stepsOf({ isDoubtful: true }, provider, pending)).toEqual(['look', pending])
  expect(stepsOf({ isDoubtful: true, isAccepted: true }, provider, pending)).toMatchObject(['look', { laterMs: 5_000 }])
})

test('[EF3] a look that fails proves nothing about earlier attempts', () => {
  const provider = { canFind: true }
  expect(stepsOf({}, provider, { error: 'away' })).toMatchObject(['look', { isNotDone: true }])
  expect(stepsOf({ isDoubtful: true }, provider, { error: 'away' })[1]).not.toHaveProperty('isNotDone')
})

test('[EF1] a provider with keys is called at once, and one that nothing can tell from is not called again', () => {
  expect(stepsOf({}, { isKeyed: true, canFind: true })).toEqual(['call', called])
  expect(stepsOf({}, {})).toEqual(['call', called])
  expect(stepsOf({ isDoubtful: true }, {})).toMatchObject([{ isUnknown: true }])
})

test('[EF2] attempts have the same idempotency key until it is certain that nothing has happened', () => {
  const key = (id: string, round: number): string => {
    const [attempt] = parseAttempts({ [id]: { start: [{ by: 'ann', round }] } })
    return attempt === undefined ? '' : providerKey('shop', 'refund/1', attempt)
  }
  expect(key('1-a', 0)).toBe(key('2-b', 0))
  expect(key('1-a', 0)).not.toBe(key('2-b', 1))
})

test('an attempt that stands for missing ones disappears when the one that did the task arrives', () => {
  const missing = { '1999-missing': { start: [{ by: 'unknown', at: 1 }], lost: true } }
  const ended = (end: object) => ({ '1001-a': { start: [{ by: 'ann', at: 1 }], end: [end] } })
  const idsOf = (value: object): readonly string[] => parseAttempts(value as Value).map(({ id }) => id)
  expect(idsOf({ ...missing, ...ended({ kind: 'failed', at: 2, error: 'no luck' }) })).toEqual([
    '1001-a',
    '1999-missing',
  ])
  expect(idsOf({ ...missing, ...ended({ kind: 'done', at: 2, result: 1 }) })).toEqual(['1001-a'])
})

test('a program that stands still while it renews its attempt renews it again before the call', () => {
  let nowMs = 0
  const taken = { leaseMs: 1_000, settings: { effect: {} } } as unknown as TakenTask
  const work = new AttemptProtocol(taken, () => nowMs).act({ canFind: false, isKeyed: false, findAfterMs: 100 })
  const next = (): unknown => work.next().value
  expect(next()).toEqual({ kind: 'keep' })
  nowMs = 8_000
  expect(next()).toEqual({ kind: 'keep' })
  expect(next()).toEqual({ kind: 'call' })
})
