/** Pins the literals in task records. Nodes of versions 0.2 and 0.3 read and write the same records. */
import { expect, test } from 'vitest'
import type { Fields, Value } from '../base/encoding/value.ts'
import { addTask, beginAttempt, type TaskEntry } from './task-transitions.ts'
import { decideTask } from './decisions.ts'
import { escalationReasons } from './task-state.ts'
import { decodeEscalationReason, encodeEscalationReason } from './stored-field-names.ts'
import { parseTask } from './task-record.ts'
import type { Outcome } from './task-operations.ts'
import { finishAttempt } from './worker-requests.ts'

const settings = {
  effect: { idempotencyWindowMs: 9_000, visibilityDelayMs: 100 },
  spend: { budget: 'money', amount: 5, nonRefundable: true },
}
const storedSettings = {
  effect: { keyForMs: 9_000, findAfterMs: 100 },
  spend: { budget: 'money', amount: 5, keep: true },
}
const ann = { agent: 'ann', nowMs: 7 }

/** Returns an entry that always reads as `value`, and the list of its writes. */
function recording(value?: Fields): readonly [TaskEntry, readonly Fields[]] {
  const writes: Fields[] = []
  const entry: TaskEntry = {
    key: 'task/pay/1',
    read: () => value && { value, concurrent: [] },
    set: (fields) => void writes.push(fields),
    unset: () => undefined,
    other: () => entry,
  }
  return [entry, writes]
}

function runningEffect(end?: Value): Fields {
  const attempt = { start: [{ by: 'ann', at: 0, patient: true }], ...(end !== undefined && { end: [end] }) }
  return { input: [1], options: [{ effect: storedSettings.effect }], attempts: { '1-a': attempt } }
}

test('settings are stored under the names of version 0.3', () => {
  const [entry, writes] = recording()
  addTask(entry, { input: 1, ...settings })
  const value = { input: [1], options: [storedSettings] }
  expect(writes).toEqual([value])
  expect(parseTask({ value, concurrent: [] })?.settings).toEqual(settings)
})

test("a worker's requirements are stored under the names of version 0.3", () => {
  const [entry, writes] = recording(runningEffect())
  finishAttempt(entry, '1-a', { laterMs: 0, settings }, ann)
  expect(writes).toContainEqual({ options: [storedSettings] })
})

test('the start of an attempt is stored under the names of version 0.3', () => {
  const value = { ...runningEffect({ kind: 'unclear', at: 1, error: 'reset' }), options: [storedSettings] }
  const [entry, writes] = recording(value)
  const started = beginAttempt(entry, { ...ann, unique: 'b', node: 'n', nodeRun: 'run', reserve: () => 'r-1' })
  const start = {
    by: 'ann',
    at: 7,
    leaseMs: 30_000,
    life: 'run',
    reservation: 'r-1',
    spend: storedSettings.spend,
    payer: 'n',
    patient: true,
    doubts: ['1-a'],
  }
  expect(writes).toEqual([{ attempts: { '2-b': { start: [start] } } }])
  expect(started?.attempt).toMatchObject({ nodeRun: 'run', spend: settings.spend, inDoubtIds: ['1-a'] })
})

test.each<readonly [Outcome, Fields, Fields]>([
  [{ error: 'reset' }, { kind: 'unclear', error: 'reset' }, { kind: 'unknown', error: 'reset' }],
  [
    { error: 'closed', isNonRetryable: true },
    { kind: 'failed', error: 'closed', isForGood: true },
    { kind: 'failed', error: 'closed', isNonRetryable: true },
  ],
  [
    { laterMs: 5, blockedBy: 'job/1', wasNotFound: true },
    { kind: 'later', waitMs: 5, behind: 'job/1', hasLooked: true },
    { kind: 'later', waitMs: 5, blockedBy: 'job/1', wasNotFound: true },
  ],
])('the outcome %j is stored under the names of version 0.3', (outcome, stored, decoded) => {
  const [entry, writes] = recording(runningEffect())
  finishAttempt(entry, '1-a', outcome, ann)
  expect(writes[0]).toEqual({ attempts: { '1-a': { end: [{ ...stored, at: 7 }] } } })
  const task = parseTask({ value: runningEffect({ ...stored, at: 7 }), concurrent: [] })
  expect(task?.attempts[0]?.end).toEqual({ ...decoded, at: 7 })
})

test('a decision is stored under the names of version 0.3', () => {
  const approved = { input: [1], options: [{ approve: true }], decision: [{ answer: 'yes', by: 'eve', at: 0 }] }
  const [entry, writes] = recording(approved)
  decideTask(entry, 'retry', ann)
  const decision = [{ answer: 'retry', isAgreed: true, fence: 0, by: 'ann', at: 7 }]
  expect(writes).toEqual([{ decision }])
  const task = parseTask({ value: { ...approved, decision }, concurrent: [] })
  expect(task?.decision).toMatchObject({ choice: 'retry', isApproved: true })
})

test('names from the code are ignored in a record, as they are by version 0.3', () => {
  const value = {
    ...runningEffect({ kind: 'unknown', at: 1, error: 'reset' }),
    options: [settings],
    decision: [{ choice: 'drop', by: 'eve', at: 0 }],
  }
  const task = parseTask({ value, concurrent: [] })
  expect(task?.settings).toEqual({ effect: {}, spend: { budget: 'money', amount: 5 } })
  expect([task?.attempts[0]?.end, task?.decision]).toEqual([undefined, undefined])
})

test('escalation reasons keep the literals that conflict ids are hashed from', () => {
  const literals = ['approve', 'ask', 'unknown', 'twice', 'input', 'spent']
  expect(escalationReasons.map(encodeEscalationReason)).toEqual(literals)
  expect(literals.map(decodeEscalationReason)).toEqual(escalationReasons)
})
