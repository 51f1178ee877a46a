import { expect, test, vi } from 'vitest'
import { digestOf } from '../base/encoding/value-digest.ts'
import type { Value, Fields } from '../base/encoding/value.ts'
import {
  addTask,
  beginAttempt,
  endAttempt,
  heldAttempt,
  loseAttempt,
  readTask,
  renewAttempt,
} from './task-transitions.ts'
import type { StartedAttempt, TaskEntry } from './task-transitions.ts'
import { compensateLate, compensateStep } from './compensation.ts'
import { decideTask } from './decisions.ts'
import { addStep } from './requests.ts'
import { Settlement } from './dispatcher/charges-and-compensation.ts'
import type { DispatcherHost, EntryHandles } from './dispatcher/input-output.ts'
import { finishAttempt, takenTask } from './worker-requests.ts'
import { phaseOf } from './task-state.ts'
import { parseTask, type Task } from './task-record.ts'
import { TaskIndex } from './task-index.ts'
import { viewOf } from './task-view.ts'
import type { Effect } from './task-spec.ts'

/** An in-memory task record without concurrent writes. */
class Entry implements TaskEntry {
  readonly key: string
  value: Record<string, Value> = {}

  readonly #all: Map<string, Entry>

  constructor(key = '.skein/task/job/1', all = new Map<string, Entry>()) {
    this.key = key
    this.#all = all.set(key, this)
  }

  read(): { readonly value: Fields; readonly concurrent: readonly never[] } {
    return { value: this.value, concurrent: [] }
  }

  set(fields: Fields): void {
    this.value = merged(this.value, fields) as Record<string, Value>
  }

  unset(paths: readonly (readonly string[])[]): void {
    for (const [field = '', id] of paths) {
      const others = Object.entries(this.value[field] as Fields).filter(([name]) => name !== id)
      this.value[field] = Object.fromEntries(others)
    }
  }

  other(key: string): Entry {
    return this.#all.get(key) ?? new Entry(key, this.#all)
  }

  get task(): Task {
    return parseTask(this.read()) as Task
  }

  begin(by = 'ann'): string {
    return beginAttempt(this, { agent: by, nowMs: 0, unique: by })?.attempt.id ?? ''
  }
}

function merged(before: Value | undefined, after: Value): Value {
  if (typeof after !== 'object' || after === null || Array.isArray(after)) return after
  const old = (typeof before === 'object' && before !== null && !Array.isArray(before) ? before : {}) as Fields
  return { ...old, ...Object.fromEntries(Object.entries(after).map(([name, item]) => [name, merged(old[name], item)])) }
}

test('[TA8] a failing task backs off exponentially, and is escalated when its attempts are exhausted', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 3 })
  const waits: number[] = []
  for (let attempt = 1; attempt <= 3; attempt++) {
    endAttempt(entry, entry.begin(), { kind: 'failed', at: 0, error: 'no' })
    const phase = phaseOf(entry.task)
    waits.push(phase.kind === 'open' ? phase.waitMs : 0)
  }
  expect(waits[0]).toBeGreaterThan(600)
  expect(waits[0]).toBeLessThanOrEqual(1_000)
  expect(waits[1]).toBeGreaterThan(1_300)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'attempts_exhausted' } })
  decideTask(entry, 'retry', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 0 })
  decideTask(entry, 'drop', { agent: 'eve', nowMs: 0 }, 'not needed')
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'cancelled', decision: { by: 'eve', reason: 'not needed' } })
})

test('[TA8] an effect is escalated only after failing for a day', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } })
  let nowMs = 0
  for (let phase = phaseOf(entry.task); phase.kind === 'open'; phase = phaseOf(entry.task)) {
    nowMs += phase.waitMs
    const id = beginAttempt(entry, { agent: 'ann', nowMs, unique: 'ann' })?.attempt.id ?? ''
    endAttempt(entry, id, { kind: 'unknown', at: nowMs, error: 'the provider is away' })
  }
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'unknown' } })
  expect(nowMs / 3_600_000).toBeGreaterThanOrEqual(24)
  expect(nowMs / 3_600_000).toBeLessThan(25)
})

test('[TA8] a postponed attempt is not counted, and is pruned from the record', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1 })
  for (let round = 0; round < 3; round++) endAttempt(entry, entry.begin(), { kind: 'later', at: 0, waitMs: 50 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 50 })
  expect(entry.task.attempts.map(({ fence }) => fence)).toEqual([3])
})

test('[TA8] a task that kills its workers is escalated when its attempts are exhausted', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 2 })
  for (const _ of [1, 2]) loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'attempts_exhausted' } })
})

test('[TA7] a late result still counts, because the work was done', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const id = entry.begin()
  expect(loseAttempt(entry, { id, beat: 0 })).toBe(true)
  expect(() => heldAttempt(entry, id)).toThrow('without a heartbeat')
  // The attempt ended on a node that did not know that it was lost.
  entry.set({ attempts: { [id]: { end: [{ kind: 'done', at: 0, result: 7 }] } } })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', result: 7 })
})

test('[TA5] an attempt that sent a heartbeat in the meantime is not marked lost', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const id = entry.begin()
  renewAttempt(entry, id, 'half')
  expect(loseAttempt(entry, { id, beat: 0 })).toBe(false)
  expect(loseAttempt(entry, { id, beat: 1 })).toBe(true)
  expect(entry.task.attempts[0]?.note).toBe('half')
})

test('[TA3] of two concurrent attempts, the same one holds the task on every node', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const other = new Entry()
  other.set(entry.value)
  const [ann, bob] = [entry.begin('ann'), other.begin('bob')]
  entry.set(other.value)
  expect(heldAttempt(entry, bob).by).toBe('bob')
  expect(() => heldAttempt(entry, ann)).toThrow('bob has started attempt 1')
})

test('[TA11] different inputs written concurrently under one key escalate the task', () => {
  const value = { input: ['b'] }
  const concurrent = [{ value: { path: ['input'], value: ['a'] } }, { value: { path: ['priority'], value: 1 } }]
  const task = parseTask({ value, concurrent }) as Task
  expect(task.inputs).toEqual(['a', 'b'])
  expect(phaseOf(task)).toMatchObject({
    kind: 'escalated',
    escalation: { reason: 'input', options: ['1', '2', 'drop'] },
  })
  const written: Fields[] = []
  const entry: TaskEntry = {
    key: '.skein/task/job/1',
    read: () => ({ value, concurrent }),
    set: (fields) => void written.push(fields),
    unset: () => undefined,
    other: () => entry,
  }
  decideTask(entry, '2', { agent: 'eve', nowMs: 0 })
  expect(written).toEqual([{ input: ['b'] }])
})

test('[TA11] a task that completed with one of two inputs is escalated for confirmation', () => {
  const done = new Entry()
  addTask(done, { input: 'b' })
  const id = done.begin()
  endAttempt(done, id, { kind: 'done', at: 1, result: null })
  const value = done.value
  const written: Fields[] = []
  const entry: TaskEntry = {
    key: '.skein/task/job/1',
    read: () => ({ value, concurrent: [{ value: { path: ['input'], value: ['a'] } }] }),
    set: (fields) => void written.push(fields),
    unset: () => undefined,
    other: () => entry,
  }
  expect(phaseOf(readTask(entry) as Task)).toMatchObject({ escalation: { reason: 'input', options: ['keep'] } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(written).toEqual([{ attempts: { [id]: { kept: true } } }])
})

test('[TA1] invalid fields are treated as absent', () => {
  const attempts = {
    x: { start: [{ by: 'ann' }] },
    '1-a': { start: 7 },
    '2-b': { start: [{ by: 'bob' }], end: ['gone'] },
  }
  const value = {
    input: ['a'],
    options: 'x',
    priority: 99,
    after: [1, 'job/2'],
    notBefore: -1,
    attempts,
    decision: [3],
  }
  expect(parseTask({ value, concurrent: [] })).toMatchObject({
    priority: 4,
    after: ['job/2'],
    notBefore: 0,
    maxAttempts: 5,
    attempts: [{ by: 'bob', end: undefined, leaseMs: 30_000 }],
    decision: undefined,
  })
  expect(parseTask({ value: { input: 'a' }, concurrent: [] })).toBeUndefined()
})

const shares = { ownerOf: () => 'ann', contactWith: () => 'reachable' as const }

class IndexedTasks {
  readonly tasks = new Map<string, Entry>()
  readonly index = new TaskIndex(
    { read: (key) => this.tasks.get(key)?.task, rank: () => 0, runsInMs: () => undefined, shares },
    'ann',
  )
  monotonicMs = 0

  add(id: string, more: object = {}): Entry {
    const entry = new Entry(`.skein/task/${id}`)
    addTask(entry, { input: id, ...more })
    this.tasks.set(entry.key, entry)
    this.reindex(entry)
    return entry
  }

  reindex({ key }: Entry): void {
    this.index.changed(key, this.clocks)
  }

  get clocks(): { readonly monotonicMs: number; readonly wallMs: number } {
    return { monotonicMs: this.monotonicMs, wallMs: 1_000_000 + this.monotonicMs }
  }

  /** Takes and completes all ready tasks. */
  takeAll(names = ['job']): string[] {
    this.index.due(this.clocks)
    const taken: string[] = []
    for (let key = this.index.next(names); key !== undefined; key = this.index.next(names)) {
      const entry = this.tasks.get(key) as Entry
      endAttempt(entry, entry.begin(), { kind: 'done', at: 0, result: null })
      this.reindex(entry)
      taken.push(key.slice('.skein/task/'.length))
    }
    return taken
  }
}

test('[TA10] the highest priority goes first, but every eighth pick takes the longest-waiting task', () => {
  const tasks = new IndexedTasks()
  tasks.add('job/old', { priority: 4 })
  tasks.monotonicMs = 10
  for (let at = 0; at < 10; at++) tasks.add(`job/${at}`, { priority: 1 })
  const taken = tasks.takeAll()
  expect(taken.slice(0, 3)).toEqual(['job/0', 'job/1', 'job/2'])
  expect(taken.indexOf('job/old')).toBe(7)
})

test('[TA9] a task waits for `notBefore` and for its dependencies', () => {
  const tasks = new IndexedTasks()
  tasks.add('job/late', { notBefore: 1_000_500 })
  tasks.add('job/last', { after: ['job/late', 'job/first'] })
  tasks.add('job/first')
  expect(tasks.takeAll()).toEqual(['job/first'])
  tasks.monotonicMs = 499
  expect(tasks.takeAll()).toEqual([])
  tasks.monotonicMs = 500
  expect(tasks.takeAll()).toEqual(['job/late', 'job/last'])
})

test('[TA5] an attempt is lost after a full lease without a heartbeat, measured on this node', () => {
  const tasks = new IndexedTasks()
  const entry = tasks.add('job/1', { leaseMs: 1_000 })
  const id = entry.begin()
  tasks.reindex(entry)
  tasks.monotonicMs = 900
  renewAttempt(entry, id)
  tasks.reindex(entry)
  tasks.monotonicMs = 1_899
  expect(tasks.index.due(tasks.clocks)).toEqual([])
  tasks.monotonicMs = 1_900
  expect(tasks.index.due(tasks.clocks)).toMatchObject([{ key: '.skein/task/job/1', attempt: { id } }])
})

test('[TA5] a wall clock that jumps by an hour neither expires nor extends a lease', () => {
  const tasks = new IndexedTasks()
  const entry = tasks.add('job/1', { leaseMs: 1_000 })
  entry.begin()
  tasks.reindex(entry)
  const at = (monotonicMs: number, aheadMs: number): number =>
    tasks.index.due({ monotonicMs, wallMs: 1_000_000 + monotonicMs + aheadMs }).length
  expect([at(500, 3_600_000), at(999, -3_600_000), at(1_000, -3_600_000)]).toEqual([0, 0, 1])
})

test('[TA3] a record retains all counted attempts, even beyond 100, until the task is escalated', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 120 })
  for (let attempt = 0; attempt < 120; attempt++)
    endAttempt(entry, entry.begin(), { kind: 'failed', at: 0, error: 'no' })
  expect(entry.task.attempts).toHaveLength(120)
  expect(phaseOf(entry.task).kind).toBe('escalated')
})

test('[TA5] a short lease is checked in time even if an earlier attempt had a long one', () => {
  const tasks = new IndexedTasks()
  const entry = tasks.add('job/1')
  const first = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', leaseMs: 600_000 })
  tasks.reindex(entry)
  endAttempt(entry, first?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 0 })
  tasks.reindex(entry)
  beginAttempt(entry, { agent: 'bob', nowMs: 0, unique: 'b', leaseMs: 1_000 })
  tasks.reindex(entry)
  tasks.monotonicMs = 1_000
  expect(tasks.index.due(tasks.clocks)).toHaveLength(1)
})

test('[EF6] an attempt on the other side of a partition may have acted too, which escalates the task', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const other = new Entry()
  other.set(entry.value)
  const [ann, bob] = [entry.begin('ann'), other.begin('bob')]
  endAttempt(other, bob, { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  entry.set(other.value)
  // Ann's worker may still be running.
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  const index = new TaskIndex({ read: () => entry.task, rank: () => 0, runsInMs: () => undefined, shares }, 'ann')
  index.changed(entry.key, { monotonicMs: 0, wallMs: 0 })
  expect(index.due({ monotonicMs: 30_000, wallMs: 0 })).toMatchObject([{ attempt: { id: ann } }])
  expect(loseAttempt(entry, { id: ann, beat: 0 })).toBe(true)
  expect(phaseOf(entry.task)).toMatchObject({
    kind: 'escalated',
    escalation: { reason: 'duplicate_effect', options: ['keep'] },
  })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
})

test('[EF7] a failed attempt does not resolve an in-doubt attempt that it did not know of', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { visibilityDelayMs: 100 } })
  const other = new Entry()
  other.set(entry.value)
  loseAttempt(entry, { id: entry.begin('ann'), beat: 0 })
  endAttempt(other, other.begin('bob'), { kind: 'failed', at: 0, error: 'refused' })
  entry.set(other.value)
  const second = beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })
  expect(second).toMatchObject({ isDoubtful: true, hasWaited: false })
  endAttempt(entry, second?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 100, wasNotFound: true })
  const third = beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })
  expect(third).toMatchObject({ isDoubtful: true, hasWaited: true })
  endAttempt(entry, third?.attempt.id ?? '', { kind: 'failed', at: 0, error: 'refused' })
  expect(beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })).toMatchObject({ isDoubtful: false })
})

test('[EF2] a recreated space has different idempotency keys, but a retry keeps the key of its first attempt', () => {
  const added = (): Entry => {
    const entry = new Entry()
    addTask(entry, { input: 1, effect: { idempotencyWindowMs: 1_000 } })
    return entry
  }
  const keyIn = (entry: Entry, generation: number): string => {
    const begun = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', generation }) as StartedAttempt
    return takenTask('shop', entry.key, begun).idempotencyKey
  }
  const keys = [1, 2, 3].map((generation) => keyIn(added(), generation))
  expect(keys[0]).toBe(digestOf(['shop', added().key.slice('.skein/task/'.length), 0]))
  expect(new Set(keys).size).toBe(3)
  const entry = added()
  loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(keyIn(entry, 2)).toBe(keys[0])
})

test("[EF6] a lookup may have found the other side's resource, so undoing it leaves a possible duplicate", () => {
  const [here, there] = [new Entry(), new Entry()]
  addTask(here, { input: 1, effect: { visibilityDelayMs: 100 }, undo: true })
  there.set(here.value)
  // On this side, the response to the first call was lost, and a lookup finds the other side's resource.
  finishAttempt(here, here.begin('ann'), { error: 'reset' }, eve)
  finishAttempt(here, here.begin('ann'), { result: null, receipt: 'r-1' }, eve)
  decideTask(here, 'undo', eve)
  expect(phaseOf(here.task).kind).toBe('cancelled')
  finishAttempt(there, there.begin('bob'), { result: null, receipt: 'r-1' }, eve)
  here.set(there.value)
  expect(phaseOf(here.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
})

test('[EF6] a name that was created and removed in an earlier round is not what a later attempt has found', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, undo: true, effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } })
  const removed = { end: [{ kind: 'done', receipt: 'label' }], undone: true, removed: true }
  const attempts = {
    '1-a': { start: [{ by: 'ann' }], end: [{ kind: 'unknown' }] },
    '2-a': { start: [{ by: 'ann', round: 1 }], ...removed },
    '3-a': { start: [{ by: 'ann', round: 2, inDoubtIds: ['1-a'] }], ...removed },
  }
  entry.set({ attempts, decision: [{ choice: 'undo', fence: 3, by: 'eve' }] })
  expect(phaseOf(entry.task).kind).toBe('cancelled')
})

test('[EF6] after two independent attempts, the resource that a lookup finds may not be the only one', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { visibilityDelayMs: 100 } })
  const other = new Entry()
  other.set(entry.value)
  for (const [item, by] of [[entry, 'ann'] as const, [other, 'bob'] as const])
    loseAttempt(item, { id: item.begin(by), beat: 0 })
  entry.set(other.value)
  const end = { kind: 'done', at: 0, result: null, receipt: 'r-1' } as const
  endAttempt(entry, entry.begin('cyd'), end)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  // Each side queried the provider separately, and both found the same resource.
  const sides = [new Entry(), new Entry()] as const
  addTask(sides[0], { input: 1, effect: { visibilityDelayMs: 100 } })
  sides[1].set(sides[0].value)
  for (const [at, side] of sides.entries()) {
    loseAttempt(side, { id: side.begin(`ann${at}`), beat: 0 })
    endAttempt(side, side.begin(`bob${at}`), end)
  }
  sides[0].set(sides[1].value)
  expect(phaseOf(sides[0].task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
  // Attempts that knew of each other created only one resource.
  const calm = new Entry()
  addTask(calm, { input: 1, effect: { visibilityDelayMs: 100 } })
  for (const by of ['ann', 'bob']) loseAttempt(calm, { id: calm.begin(by), beat: 0 })
  endAttempt(calm, calm.begin('cyd'), end)
  expect(phaseOf(calm.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
})

test('each kind of effect states its guarantee after a crash and during a partition', () => {
  const partitioned = 'During a partition, both sides may act, and a duplicate is escalated.'
  const day = 86_400_000
  const guarantees: readonly (readonly [Effect, string])[] = [
    [
      { idempotencyWindowMs: Number.MAX_SAFE_INTEGER },
      'Once: after a crash, the call is retried with the same idempotency key. The provider deduplicates it. During a partition, both sides use that key.',
    ],
    [{ idempotencyWindowMs: day }, 'deduplicates it for 24 h; later, the task is escalated.'],
    [
      { idempotencyWindowMs: day, visibilityDelayMs: 0 },
      'deduplicates it for 24 h; later, the provider is checked first.',
    ],
    [
      { visibilityDelayMs: 60_000 },
      `Once: after a crash, the provider is checked first. It shows a new resource within 1 min. ${partitioned}`,
    ],
    [{}, `Once, or escalated: after a crash, the outcome cannot be verified, so an operator decides. ${partitioned}`],
  ]
  for (const [effect, guarantee] of guarantees) {
    const entry = new Entry()
    addTask(entry, { input: 1, effect })
    const view = viewOf(shop, entry.key, entry.task, () => ({ state: 'ready', waitMs: 0 }))
    expect(view.guarantee).toContain(guarantee)
  }
  const alone = new Entry()
  addTask(alone, { input: 1, effect: {}, exclusive: true })
  const { guarantee } = viewOf(shop, alone.key, alone.task, () => ({ state: 'ready', waitMs: 0 }))
  expect(guarantee).toContain('During a partition, only one side acts.')
})

test('[TA30] an exclusive task still runs after a million lock holders', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, exclusive: true })
  const lock = { number: 1_000_000, isTakeover: false }
  const begun = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', node: 'a', lock })
  expect(begun?.attempt.fence).toBe(1_000_000_001)
  expect(phaseOf(entry.task).kind).toBe('running')
})

test('[QU3] a label reports the detailed state of a task to other systems', () => {
  const labelOf = (entry: Entry): string =>
    viewOf(shop, entry.key, entry.task, () => ({ state: 'ready', waitMs: 0 })).label
  const effect = { visibilityDelayMs: 100 }
  const entry = new Entry()
  addTask(entry, { input: 1, effect, approve: true })
  const labels = [labelOf(entry)]
  const then = (change: () => unknown): void => {
    change()
    labels.push(labelOf(entry))
  }
  const writer = { agent: 'eve', nowMs: 0 }
  then(() => decideTask(entry, 'yes', writer))
  let first = ''
  then(() => (first = entry.begin('ann')))
  then(() => endAttempt(entry, first, { kind: 'unknown', at: 0, error: 'accepted', isAccepted: true }))
  const next = entry.begin('bob')
  then(() => finishAttempt(entry, next, { isUnknown: true, error: 'no receipt' }, writer))
  then(() => decideTask(entry, 'done re_1', writer))
  expect(labels).toEqual([
    'awaiting_approval',
    'queued',
    'action_attempted',
    'pending_receipt',
    'unknown_outcome',
    'receipt_recorded',
  ])
})

test('[QU5] a receipt link must be an HTTP or HTTPS URL', () => {
  const add = (link: string): Entry => {
    const entry = new Entry()
    addTask(entry, { input: 1, effect: { link } })
    return entry
  }
  for (const link of ['javascript:alert({receipt})', 'https://shop.example/', 'https://a/{receipt}{receipt}']) {
    expect(() => add(link)).toThrow('effect.link must look like')
  }
  const entry = add('https://shop.example/refunds/{receipt}?a=1')
  endAttempt(entry, entry.begin(), { kind: 'done', at: 0, result: null, receipt: 're/1 $&' })
  const read = (): unknown => viewOf(shop, entry.key, entry.task, () => ({ state: 'ready', waitMs: 0 })).links
  expect(read()).toEqual([{ receipt: 're/1 $&', url: 'https://shop.example/refunds/re%2F1%20%24%26?a=1' }])
  entry.set({ options: [{ effect: { link: 'javascript:alert({receipt})' } }] })
  expect(read()).toBeUndefined()
})

test('[EF6] an idempotency key that expired between two independent attempts does not deduplicate them', () => {
  const phaseAfter = (waitMs: number): unknown => {
    const entry = new Entry()
    addTask(entry, { input: 1, effect: { idempotencyWindowMs: 10_000 } })
    const other = new Entry()
    other.set(entry.value)
    loseAttempt(entry, { id: entry.begin('ann'), beat: 0 })
    const late = beginAttempt(other, { agent: 'bob', nowMs: waitMs, unique: 'bob' })?.attempt.id ?? ''
    endAttempt(other, late, { kind: 'done', at: waitMs, result: null, receipt: 'r-1' })
    entry.set(other.value)
    return phaseOf(entry.task)
  }
  expect(phaseAfter(1_000)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  expect(phaseAfter(9_000)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
})

test('[EF7] retrying an effect that was cancelled while in doubt escalates it again', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  loseAttempt(entry, { id: entry.begin(), beat: 0 })
  decideTask(entry, 'drop', { agent: 'eve', nowMs: 0 })
  decideTask(entry, 'retry', { agent: 'bot', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'unknown' } })
  decideTask(entry, 'repeat', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', inDoubt: [] })
})

test('a task is stuck if it makes no progress for much longer than other tasks of its name take', () => {
  const tasks = new IndexedTasks()
  const [minute, hour] = [60_000, 3_600_000]
  const stuck = (): object => Object.fromEntries(tasks.index.stuck(tasks.clocks))
  tasks.add('job/1')
  tasks.monotonicMs = hour
  expect(stuck()).toEqual({ job: 0 })
  // No worker takes it, and the typical duration of such a task is unknown.
  tasks.monotonicMs += 1
  expect(stuck()).toEqual({ job: 1 })

  const begin = (entry: Entry): string =>
    beginAttempt(entry, { agent: 'ann', nowMs: tasks.clocks.wallMs, unique: 'a' })?.attempt.id ?? ''
  const take = (id: string, tookMs: number): void => {
    const entry = tasks.add(id)
    const attempt = begin(entry)
    endAttempt(entry, attempt, { kind: 'done', at: tasks.clocks.wallMs + tookMs, result: null })
    tasks.reindex(entry)
  }
  // Other tasks of the name are being taken, so this one is merely queued.
  for (const id of ['job/2', 'job/3', 'job/4']) take(id, 2 * minute)
  expect(stuck()).toEqual({ job: 0 })
  const running = tasks.tasks.get('.skein/task/job/1') as Entry
  begin(running)
  tasks.reindex(running)
  tasks.monotonicMs += 20 * minute
  expect(stuck()).toEqual({ job: 0 })
  tasks.monotonicMs += 1
  expect(tasks.index.stuckMs('.skein/task/job/1', tasks.clocks)).toBe(20 * minute + 1)
})

test('[EF7] a decision does not resolve an attempt that its author could not see', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const other = new Entry()
  other.set(entry.value)
  const ann = entry.begin('ann')
  for (const _ of [1, 2]) {
    endAttempt(other, other.begin('bob'), { kind: 'unknown', at: 0, error: 'no answer' })
    decideTask(other, 'repeat', { agent: 'eve', nowMs: 0 })
  }
  endAttempt(other, other.begin('bob'), { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  expect(phaseOf(other.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  entry.set(other.value)
  expect(loseAttempt(entry, { id: ann, beat: 0 })).toBe(true)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
})

test('[EF7] retrying a waiting effect does not resolve its in-doubt attempts', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { visibilityDelayMs: 100 } })
  endAttempt(entry, entry.begin(), { kind: 'unknown', at: 0, error: 'no answer' })
  decideTask(entry, 'retry', { agent: 'eve', nowMs: 0 })
  const second = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a' })
  expect(second).toMatchObject({ isDoubtful: true })
  // This wait is the provider's visibility delay.
  endAttempt(entry, second?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 100, wasNotFound: true })
  decideTask(entry, 'retry', { agent: 'bob', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 100 })
})

test('[TA14] the reservation of a postponed task is retained', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, spend: { budget: 'refunds', amount: 1 } })
  const reserve = vi.fn((_: unknown, earlier: readonly string[]) => (earlier.length === 0 ? 'r-1' : undefined))
  for (const unique of ['a', 'b', 'c']) {
    const begun = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique, reserve })
    endAttempt(entry, begun?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 0 })
  }
  expect(reserve).toHaveLastReturnedWith(undefined)
  expect(entry.task.attempts.map(({ reserved }) => reserved)).toContain('r-1')
})

test('[EF6] resources without receipts that were created under different idempotency keys are duplicates', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1, effect: { idempotencyWindowMs: 86_400_000 } })
  const first = entry.begin()
  loseAttempt(entry, { id: first, beat: 0 })
  decideTask(entry, 'repeat', { agent: 'eve', nowMs: 0 })
  for (const id of [entry.begin(), first]) endAttempt(entry, id, { kind: 'done', at: 0, result: null })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'duplicate_effect' } })
})

test('[TA12] of two concurrent decisions on an approval, the rejection wins', () => {
  const decision = (choice: string): Value => [{ choice, fence: 0, by: 'eve', at: 0 }]
  const value = { input: [1], options: [{ approve: true }], decision: decision('yes') }
  const concurrent = [{ value: { path: ['decision'], value: decision('no') } }]
  expect(phaseOf(parseTask({ value, concurrent: [] }) as Task)).toMatchObject({ kind: 'open' })
  expect(phaseOf(parseTask({ value, concurrent }) as Task)).toMatchObject({ kind: 'cancelled' })
  const dropped = [{ value: { path: ['decision'], value: decision('drop') } }]
  expect(phaseOf(parseTask({ value, concurrent: dropped }) as Task)).toMatchObject({ kind: 'cancelled' })
})

test('a late compensation yields to a concurrent retry, whose resource is wanted', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {}, undo: true })
  endAttempt(entry, entry.begin(), { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  entry.set({ decision: [{ choice: 'undo', fence: 0, by: 'eve', at: 0 }] })
  const concurrent = [{ value: { path: ['decision'], value: [{ choice: 'retry', fence: 1, by: 'bob', at: 0 }] } }]
  const mergedChoice = (): string | undefined => parseTask({ value: entry.value, concurrent })?.decision?.choice
  expect(mergedChoice()).toBe('undo')
  compensateLate(entry, { agent: 'node', nowMs: 1 })
  expect(mergedChoice()).toBe('retry')
})

/** Returns a task that was undone, and then received a success from the other side of a partition. */
function undoneWithLateSuccess(receipt: string): Entry {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {}, undo: true })
  endAttempt(entry, entry.begin(), { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  decideTask(entry, 'undo', { agent: 'eve', nowMs: 0 })
  const end = [{ kind: 'done', at: 0, result: null, receipt }]
  entry.set({ attempts: { '1-zoe': { start: [{ by: 'zoe', at: 0 }], end } } })
  return entry
}

test.for(['changed', 'loaded'] as const)(
  'a node of any rank compensates a late success, once the nodes before it have had their time: %s',
  (notice) => {
    const entry = undoneWithLateSuccess('r-2')
    const record = (key: string): object => {
      const other = entry.other(key)
      const get = (): object => ({ ...other.read(), exists: Object.keys(other.value).length > 0 })
      return { get, set: (fields: Fields) => other.set(fields) }
    }
    let nowMs = 0
    const settlement = new Settlement({
      run: 'a'.repeat(32),
      rank: () => 2,
      clocks: () => ({ monotonicMs: nowMs, wallMs: nowMs }),
      space: { agent: 'node', atomically: (work: (tx: object) => void) => work({ record }) },
    } as unknown as DispatcherHost<EntryHandles>)
    settlement[notice](entry.key, entry.task)
    const phases = [0, 3_999, 4_000].map((atMs) => {
      nowMs = atMs
      settlement.compensate()
      return phaseOf(entry.task).kind
    })
    expect(phases).toEqual(['done', 'done', 'cancelled'])
  },
)

test('a task that was undone and then dropped is not done when a late attempt reports the undone resource', () => {
  const entry = undoneWithLateSuccess('r-1')
  entry.set({ decision: [{ choice: 'drop', fence: 1, by: 'eve', at: 0 }] })
  compensateLate(entry, { agent: 'node', nowMs: 1 })
  expect(phaseOf(entry.task).kind).toBe('cancelled')
})

test('a task is escalated if an operator declared it done with a resource that another node has removed', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {}, undo: true })
  const attempt = entry.begin()
  endAttempt(entry, attempt, { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  entry.set({
    attempts: { [attempt]: { undone: true, removed: true } },
    decision: [{ choice: 'done', receipt: 'r-1', fence: 1, by: 'eve', at: 0 }],
  })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { options: ['retry', 'drop'] } })
})

test('[EF7] a decision about one attempt leaves another one in doubt that its author did not know of', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const ann = entry.begin('ann')
  loseAttempt(entry, { id: ann, beat: 0 })
  decideTask(entry, 'done re_1', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 're_1' })
  entry.set({ attempts: { '1-zoe': { start: [{ by: 'zoe', at: 0 }], lost: true } } })
  expect(phaseOf(entry.task)).toMatchObject({
    kind: 'escalated',
    escalation: { reason: 'duplicate_effect', options: ['keep'] },
  })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 're_1' })
})

test('[EF2] a rejection after a call without a response proves nothing about that call', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { idempotencyWindowMs: 86_400_000 } })
  endAttempt(entry, entry.begin(), { kind: 'unknown', at: 0, error: 'no answer' })
  endAttempt(entry, entry.begin(), { kind: 'failed', at: 0, error: 'unreachable' })
  const third = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a' })
  expect(third?.attempt).toMatchObject({ round: 0, inDoubtIds: [expect.stringContaining('1-')] })
})

const shop = 'shop'
const eve = { agent: 'eve', nowMs: 0 }

test('[TA12] only a decision approves a task: attempts do not imply approval, and cancelling revokes it', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1 })
  finishAttempt(entry, entry.begin('mallory'), { error: 'x' }, eve)
  decideTask(entry, 'retry', eve)
  const settings = { approve: true, effect: { idempotencyWindowMs: 86_400_000 } }
  finishAttempt(entry, entry.begin(), { laterMs: 0, settings }, eve)
  const awaitsApproval = { kind: 'escalated', escalation: { reason: 'approve' } }
  expect(phaseOf(entry.task)).toMatchObject(awaitsApproval)
  decideTask(entry, 'yes', eve)
  // The approval says nothing about what the first attempt did.
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', inDoubt: [{ by: 'mallory' }] })
  finishAttempt(entry, entry.begin(), { error: 'no answer' }, eve)
  expect(phaseOf(entry.task)).toMatchObject({ escalation: { reason: 'unknown' } })
  decideTask(entry, 'repeat', eve)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open' })
  for (const answer of ['drop', 'retry']) decideTask(entry, answer, eve)
  expect(phaseOf(entry.task)).toMatchObject(awaitsApproval)
})

test('one decision resolves all calls that got no response', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 2, effect: { idempotencyWindowMs: 1_000_000_000 } })
  for (let attempt = 0; attempt < 2; attempt++) loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(phaseOf(entry.task).kind).toBe('escalated')
  decideTask(entry, 'repeat', eve)
  finishAttempt(entry, entry.begin(), { result: 're_1' }, eve)
  expect(phaseOf(entry.task).kind).toBe('done')
})

test('[TA12] an approval applies to one input', () => {
  const entry = new Entry()
  addTask(entry, { input: 'b', approve: true })
  decideTask(entry, 'yes', eve)
  const concurrent = [{ value: { path: ['input'], value: ['a'] } }]
  const merged: TaskEntry = {
    key: entry.key,
    read: () => ({ value: entry.value, concurrent }),
    set: (fields) => entry.set(fields),
    unset: () => undefined,
    other: () => entry,
  }
  decideTask(merged, '1', eve)
  expect(entry.task.inputs).toEqual(['a'])
  expect(phaseOf(entry.task)).toMatchObject({ escalation: { reason: 'approve' } })
})

test('[TA12] approving one input has no effect if another was chosen concurrently', () => {
  const entry = new Entry()
  addTask(entry, { input: 'b', approve: true })
  const merged: TaskEntry = {
    key: entry.key,
    read: () => ({ value: entry.value, concurrent: [{ value: { path: ['input'], value: ['a'] } }] }),
    set: (fields) => entry.set(fields),
    unset: () => undefined,
    other: () => entry,
  }
  decideTask(merged, '1', eve)
  // Meanwhile, an operator has approved the first input on another node.
  const value = { ...entry.value, decision: [{ choice: 'yes', fence: 0, by: 'ann', at: 0 }] }
  const concurrent = [{ value: { path: ['decision'], value: entry.value['decision'] } }]
  expect(phaseOf(parseTask({ value, concurrent }) as Task)).toMatchObject({ escalation: { reason: 'approve' } })
})

test('[TA13] only the attempt that holds the task can impose requirements, and it cannot remove an approval', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { visibilityDelayMs: 1 }, approve: true })
  decideTask(entry, 'yes', eve)
  const stale = entry.begin('mallory')
  loseAttempt(entry, { id: stale, beat: 0 })
  const held = entry.begin()
  const wrongSettings = { laterMs: 0, settings: { approve: false, effect: { idempotencyWindowMs: 1 } } } as const
  finishAttempt(entry, stale, wrongSettings, eve)
  expect(entry.task.settings).toEqual({ effect: { visibilityDelayMs: 1 }, approve: true })
  finishAttempt(entry, held, wrongSettings, eve)
  expect(entry.task.settings).toEqual({ effect: { idempotencyWindowMs: 1 }, approve: true })
  const bad = { laterMs: 0, settings: { spend: { budget: 'b', amount: -1 } } }
  expect(() => finishAttempt(entry, entry.begin(), bad, eve)).toThrow('amount must be an integer')
})

test('[TA14] each resource is charged, with the amount that the worker last required', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, undo: true })
  const reserve = vi.fn(() => `r-${reserve.mock.calls.length}`)
  const begin = (): string => beginAttempt(entry, { ...eve, unique: 'a', reserve })?.attempt.id ?? ''
  for (const amount of [5, 10]) {
    finishAttempt(entry, begin(), { laterMs: 0, settings: { spend: { budget: 'b', amount } } }, eve)
  }
  const last = begin()
  expect(reserve.mock.calls).toEqual([
    [{ budget: 'b', amount: 5 }, []],
    [{ budget: 'b', amount: 10 }, []],
  ])
  finishAttempt(entry, last, { result: null }, eve)
  decideTask(entry, 'undo', eve)
  addTask(entry, { input: 1 })
  entry.set({ attempts: { [last]: { paid: [{ budget: 'b', amount: 10 }] } } })
  begin()
  expect(reserve).toHaveBeenCalledTimes(3)
})

test('[TA12] a cancelled question can be asked again, even if its task needs approval', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, approve: true, ask: { question: 'Which one?' } })
  decideTask(entry, 'drop', eve)
  decideTask(entry, 'retry', eve)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'ask' } })
})

test('[WF8] an undo that ends after the other side of a partition has recreated the name leaves that copy in doubt', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, undo: true, effect: { idempotencyWindowMs: Number.MAX_SAFE_INTEGER } })
  const first = entry.begin()
  endAttempt(entry, first, { kind: 'done', at: 1, result: 1, receipt: 'label' })
  decideTask(entry, 'undo', eve)
  const anew = { start: [{ by: 'bob', at: 2, round: 1 }], end: [{ kind: 'done', at: 6, result: 1, receipt: 'label' }] }
  entry.set({ attempts: { '2999-bob': anew } })
  expect(phaseOf(entry.task).kind).toBe('done')
  const undo = entry.other(`.skein/task/job:undo/1/${first}`)
  const again = beginAttempt(undo, { ...eve, nowMs: 4, unique: 'a' })?.attempt.id ?? ''
  finishAttempt(undo, again, { result: null }, { ...eve, nowMs: 5 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'escalated', escalation: { reason: 'unknown' } })
})

test('[WF4] a workflow compensates only the steps that it added itself', () => {
  const workflow = new Entry('.skein/task/hire/1')
  addTask(workflow, { input: 1 })
  const attempt = workflow.begin()
  const [own, foreign, unrelated] = ['own', 'foreign', 'unrelated'].map((name) =>
    workflow.other(`.skein/task/${name}/1`),
  )
  const task = { input: 1, approve: true }
  for (const item of [foreign, unrelated]) addTask(item as Entry, task)
  for (const item of [own, foreign]) addStep(workflow, attempt, item as Entry, task)
  const end = { error: 'no space', isRejected: true }
  finishAttempt(workflow, attempt, end, eve)
  for (const item of [own, foreign, unrelated]) compensateStep(item as Entry, 'hire/1', eve)
  const kinds = [own, foreign, unrelated].map((item) => phaseOf((item as Entry).task).kind)
  expect(kinds).toEqual(['cancelled', 'escalated', 'escalated'])
  // The marker for a direct caller is not a workflow, and cannot give up the step.
  compensateStep(foreign as Entry, '*', eve)
  expect(phaseOf((foreign as Entry).task).kind).toBe('escalated')
  // Resending the same outcome after an operator has decided to retry does not cancel the workflow again.
  decideTask(workflow, 'retry', eve)
  finishAttempt(workflow, attempt, end, eve)
  expect(phaseOf(workflow.task)).toMatchObject({ kind: 'open' })
})
