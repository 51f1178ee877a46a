import { expect, test, vi } from 'vitest'
import { digestOf } from '../base/digest.ts'
import type { Value, Fields } from '../base/value.ts'
import { addTask, beginAttempt, endAttempt, heldAttempt, loseAttempt, readTask, renewAttempt } from './attempts.ts'
import type { StartedAttempt, TaskEntry } from './attempts.ts'
import { addStep, decideTask, compensateStep } from './decisions.ts'
import { finishAttempt, takenTask } from './worker-requests.ts'
import { phaseOf } from './phase.ts'
import { parseTask, type Task } from './task.ts'
import { TaskIndex } from './task-index.ts'
import { viewOf } from './view.ts'
import type { Effect } from './new-task.ts'

/** The record of one task, written by one writer after another. */
class Entry implements TaskEntry {
  readonly key: string
  value: Record<string, Value> = {}

  readonly #all: Map<string, Entry>

  constructor(key = 'task/job/1', all = new Map<string, Entry>()) {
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
  return { ...old, ...Object.fromEntries(Object.entries(after).map(([name, one]) => [name, merged(old[name], one)])) }
}

test('[TA8] a task that failed waits longer each time, and asks when its attempts are used up', () => {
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
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'spent' } })
  decideTask(entry, 'retry', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 0 })
  decideTask(entry, 'drop', { agent: 'eve', nowMs: 0 }, 'not needed')
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'dropped', decision: { by: 'eve', reason: 'not needed' } })
})

test('[TA8] an effect asks nobody before it has failed for a day', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { keyForMs: Number.MAX_SAFE_INTEGER } })
  let nowMs = 0
  for (let phase = phaseOf(entry.task); phase.kind === 'open'; phase = phaseOf(entry.task)) {
    nowMs += phase.waitMs
    const id = beginAttempt(entry, { agent: 'ann', nowMs, unique: 'ann' })?.attempt.id ?? ''
    endAttempt(entry, id, { kind: 'unclear', at: nowMs, error: 'the provider is away' })
  }
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'unknown' } })
  expect(nowMs / 3_600_000).toBeGreaterThanOrEqual(24)
  expect(nowMs / 3_600_000).toBeLessThan(25)
})

test('[TA8] an attempt that was put back does not count, and leaves nothing behind', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1 })
  for (let round = 0; round < 3; round++) endAttempt(entry, entry.begin(), { kind: 'later', at: 0, waitMs: 50 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 50 })
  expect(entry.task.attempts.map(({ fence }) => fence)).toEqual([3])
})

test('[TA8] a task that kills its workers stops after its attempts', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 2 })
  for (const _ of [1, 2]) loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'spent' } })
})

test('[TA7] a late result still counts, because the work was done', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const id = entry.begin()
  expect(loseAttempt(entry, { id, beat: 0 })).toBe(true)
  expect(() => heldAttempt(entry, id)).toThrow('without a sign of life')
  // It ended on a node that did not know that it was lost.
  entry.set({ attempts: { [id]: { end: [{ kind: 'done', at: 0, result: 7 }] } } })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', result: 7 })
})

test('[TA5] an attempt that showed a sign of life meanwhile is not lost', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const id = entry.begin()
  renewAttempt(entry, id, 'half')
  expect(loseAttempt(entry, { id, beat: 0 })).toBe(false)
  expect(loseAttempt(entry, { id, beat: 1 })).toBe(true)
  expect(entry.task.attempts[0]?.note).toBe('half')
})

test('[TA3] of two attempts that began at once one holds the task, the same one on every node', () => {
  const entry = new Entry()
  addTask(entry, { input: 1 })
  const other = new Entry()
  other.set(entry.value)
  const [ann, bob] = [entry.begin('ann'), other.begin('bob')]
  entry.set(other.value)
  expect(heldAttempt(entry, bob).by).toBe('bob')
  expect(() => heldAttempt(entry, ann)).toThrow('bob has begun attempt 1')
})

test('[TA11] different inputs under one key that were written apart are a question', () => {
  const value = { input: ['b'] }
  const concurrent = [{ value: { path: ['input'], value: ['a'] } }, { value: { path: ['priority'], value: 1 } }]
  const task = parseTask({ value, concurrent }) as Task
  expect(task.inputs).toEqual(['a', 'b'])
  expect(phaseOf(task)).toMatchObject({ kind: 'asking', question: { why: 'input', options: ['1', '2', 'drop'] } })
  const written: Fields[] = []
  const entry: TaskEntry = {
    key: 'task/job/1',
    read: () => ({ value, concurrent }),
    set: (fields) => void written.push(fields),
    unset: () => undefined,
    other: () => entry,
  }
  decideTask(entry, '2', { agent: 'eve', nowMs: 0 })
  expect(written).toEqual([{ input: ['b'] }])
})

test('[TA11] a task that was done with one of two inputs asks whether that is right', () => {
  const done = new Entry()
  addTask(done, { input: 'b' })
  const id = done.begin()
  endAttempt(done, id, { kind: 'done', at: 1, result: null })
  const value = done.value
  const written: Fields[] = []
  const entry: TaskEntry = {
    key: 'task/job/1',
    read: () => ({ value, concurrent: [{ value: { path: ['input'], value: ['a'] } }] }),
    set: (fields) => void written.push(fields),
    unset: () => undefined,
    other: () => entry,
  }
  expect(phaseOf(readTask(entry) as Task)).toMatchObject({ question: { why: 'input', options: ['keep'] } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(written).toEqual([{ attempts: { [id]: { kept: true } } }])
})

test('[TA1] fields that nobody could have meant are read as if they were absent', () => {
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

class Shelf {
  readonly tasks = new Map<string, Entry>()
  readonly index = new TaskIndex(
    { read: (key) => this.tasks.get(key)?.task, place: () => 0, runsInMs: () => undefined },
    'ann',
  )
  steadyMs = 0

  add(id: string, more: object = {}): Entry {
    const entry = new Entry(`task/${id}`)
    addTask(entry, { input: id, ...more })
    this.tasks.set(entry.key, entry)
    this.look(entry)
    return entry
  }

  look({ key }: Entry): void {
    this.index.changed(key, this.clocks)
  }

  get clocks(): { readonly steadyMs: number; readonly wallMs: number } {
    return { steadyMs: this.steadyMs, wallMs: 1_000_000 + this.steadyMs }
  }

  /** Takes everything that can be taken now. */
  takeAll(names = ['job']): string[] {
    this.index.due(this.clocks)
    const taken: string[] = []
    for (let key = this.index.next(names); key !== undefined; key = this.index.next(names)) {
      const entry = this.tasks.get(key) as Entry
      endAttempt(entry, entry.begin(), { kind: 'done', at: 0, result: null })
      this.look(entry)
      taken.push(key.slice('task/'.length))
    }
    return taken
  }
}

test('[TA10] the highest priority goes first, and every eighth time the task that waited longest', () => {
  const shelf = new Shelf()
  shelf.add('job/old', { priority: 4 })
  shelf.steadyMs = 10
  for (let at = 0; at < 10; at++) shelf.add(`job/${at}`, { priority: 1 })
  const taken = shelf.takeAll()
  expect(taken.slice(0, 3)).toEqual(['job/0', 'job/1', 'job/2'])
  expect(taken.indexOf('job/old')).toBe(7)
})

test('[TA9] a task waits for its time, and for the tasks before it', () => {
  const shelf = new Shelf()
  shelf.add('job/late', { notBefore: 1_000_500 })
  shelf.add('job/last', { after: ['job/late', 'job/first'] })
  shelf.add('job/first')
  expect(shelf.takeAll()).toEqual(['job/first'])
  shelf.steadyMs = 499
  expect(shelf.takeAll()).toEqual([])
  shelf.steadyMs = 500
  expect(shelf.takeAll()).toEqual(['job/late', 'job/last'])
})

test('[TA5] an attempt is lost after a whole lease without a sign of life, measured by this node', () => {
  const shelf = new Shelf()
  const entry = shelf.add('job/1', { leaseMs: 1_000 })
  const id = entry.begin()
  shelf.look(entry)
  shelf.steadyMs = 900
  renewAttempt(entry, id)
  shelf.look(entry)
  shelf.steadyMs = 1_899
  expect(shelf.index.due(shelf.clocks)).toEqual([])
  shelf.steadyMs = 1_900
  expect(shelf.index.due(shelf.clocks)).toMatchObject([{ key: 'task/job/1', attempt: { id } }])
})

test('[TA5] a wall clock that jumps by an hour neither ends a lease nor prolongs it', () => {
  const shelf = new Shelf()
  const entry = shelf.add('job/1', { leaseMs: 1_000 })
  entry.begin()
  shelf.look(entry)
  const at = (steadyMs: number, aheadMs: number): number =>
    shelf.index.due({ steadyMs, wallMs: 1_000_000 + steadyMs + aheadMs }).length
  expect([at(500, 3_600_000), at(999, -3_600_000), at(1_000, -3_600_000)]).toEqual([0, 0, 1])
})

test('[TA3] a record keeps all attempts that count, also above a hundred, and then a person is asked', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 120 })
  for (let attempt = 0; attempt < 120; attempt++)
    endAttempt(entry, entry.begin(), { kind: 'failed', at: 0, error: 'no' })
  expect(entry.task.attempts).toHaveLength(120)
  expect(phaseOf(entry.task).kind).toBe('asking')
})

test('[TA5] a short lease is checked in time, although an earlier attempt had a long one', () => {
  const shelf = new Shelf()
  const entry = shelf.add('job/1')
  const first = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', leaseMs: 600_000 })
  shelf.look(entry)
  endAttempt(entry, first?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 0 })
  shelf.look(entry)
  beginAttempt(entry, { agent: 'bob', nowMs: 0, unique: 'b', leaseMs: 1_000 })
  shelf.look(entry)
  shelf.steadyMs = 1_000
  expect(shelf.index.due(shelf.clocks)).toHaveLength(1)
})

test('[EF6] an attempt on the other side of a partition may have acted too, and that is a question', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const other = new Entry()
  other.set(entry.value)
  const [ann, bob] = [entry.begin('ann'), other.begin('bob')]
  endAttempt(other, bob, { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  entry.set(other.value)
  // Its worker may still be at work.
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  const index = new TaskIndex({ read: () => entry.task, place: () => 0, runsInMs: () => undefined }, 'ann')
  index.changed(entry.key, { steadyMs: 0, wallMs: 0 })
  expect(index.due({ steadyMs: 30_000, wallMs: 0 })).toMatchObject([{ attempt: { id: ann } }])
  expect(loseAttempt(entry, { id: ann, beat: 0 })).toBe(true)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'twice', options: ['keep'] } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
})

test('[EF7] an attempt that failed settles nothing about one that it did not know of', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { findAfterMs: 100 } })
  const other = new Entry()
  other.set(entry.value)
  loseAttempt(entry, { id: entry.begin('ann'), beat: 0 })
  endAttempt(other, other.begin('bob'), { kind: 'failed', at: 0, error: 'refused' })
  entry.set(other.value)
  const second = beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })
  expect(second).toMatchObject({ isDoubtful: true, hasWaited: false })
  endAttempt(entry, second?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 100, hasLooked: true })
  const third = beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })
  expect(third).toMatchObject({ isDoubtful: true, hasWaited: true })
  endAttempt(entry, third?.attempt.id ?? '', { kind: 'failed', at: 0, error: 'refused' })
  expect(beginAttempt(entry, { agent: 'cyd', nowMs: 0, unique: 'c' })).toMatchObject({ isDoubtful: false })
})

test('[EF2] a space that was made again under its name has other idempotency keys, and the first one keeps those of version 0.2', () => {
  const added = (): Entry => {
    const entry = new Entry()
    addTask(entry, { input: 1, effect: { keyForMs: 1_000 } })
    return entry
  }
  const keyIn = (entry: Entry, generation: number): string => {
    const begun = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', generation }) as StartedAttempt
    return takenTask('shop', entry.key, begun).idempotencyKey
  }
  const keys = [1, 2, 3].map((generation) => keyIn(added(), generation))
  expect(keys[0]).toBe(digestOf(['shop', added().key.slice('task/'.length), 0]))
  expect(new Set(keys).size).toBe(3)
  // An attempt of version 0.2 has no generation in its key, and the next one repeats the call under the same key.
  const entry = added()
  loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(keyIn(entry, 2)).toBe(keys[0])
})

test('[EF6] a look may have found the thing of the other side, so what it was taken back for is open again', () => {
  const [here, there] = [new Entry(), new Entry()]
  addTask(here, { input: 1, effect: { findAfterMs: 100 }, undo: true })
  there.set(here.value)
  // Here, the answer of the first call was lost, and a look finds what the other side has made.
  finishAttempt(here, here.begin('ann'), { error: 'reset' }, eve)
  finishAttempt(here, here.begin('ann'), { result: null, receipt: 'r-1' }, eve)
  decideTask(here, 'undo', eve)
  expect(phaseOf(here.task).kind).toBe('dropped')
  finishAttempt(there, there.begin('bob'), { result: null, receipt: 'r-1' }, eve)
  here.set(there.value)
  expect(phaseOf(here.task)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
})

test('[EF6] where two attempts began apart, the one thing that is found may not be the only one', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { findAfterMs: 100 } })
  const other = new Entry()
  other.set(entry.value)
  for (const [one, by] of [[entry, 'ann'] as const, [other, 'bob'] as const])
    loseAttempt(one, { id: one.begin(by), beat: 0 })
  entry.set(other.value)
  const end = { kind: 'done', at: 0, result: null, receipt: 'r-1' } as const
  endAttempt(entry, entry.begin('cyd'), end)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  // Each side asked the provider for itself, and both found the same thing.
  const sides = [new Entry(), new Entry()] as const
  addTask(sides[0], { input: 1, effect: { findAfterMs: 100 } })
  sides[1].set(sides[0].value)
  for (const [at, side] of sides.entries()) {
    loseAttempt(side, { id: side.begin(`ann${at}`), beat: 0 })
    endAttempt(side, side.begin(`bob${at}`), end)
  }
  sides[0].set(sides[1].value)
  expect(phaseOf(sides[0].task)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
  // Attempts that knew of each other made one thing together.
  const calm = new Entry()
  addTask(calm, { input: 1, effect: { findAfterMs: 100 } })
  for (const by of ['ann', 'bob']) loseAttempt(calm, { id: calm.begin(by), beat: 0 })
  endAttempt(calm, calm.begin('cyd'), end)
  expect(phaseOf(calm.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
})

test('each kind of effect says what is promised after a crash and while the network is cut', () => {
  const cut = 'While the network is cut, both sides may act, and that is then a question.'
  const day = 86_400_000
  const promises: readonly (readonly [Effect, string])[] = [
    [
      { keyForMs: Number.MAX_SAFE_INTEGER },
      'Once: after a crash the call is repeated under the same key. The provider recognises it. While the network is cut, both sides use that key.',
    ],
    [{ keyForMs: day }, 'recognises it for 24 h; later, somebody has to decide.'],
    [{ keyForMs: day, findAfterMs: 0 }, 'recognises it for 24 h; later, the provider is asked first.'],
    [
      { findAfterMs: 60_000 },
      `Once: after a crash the provider is asked first, and shows within 1 min what it did. ${cut}`,
    ],
    [{}, `Once, or a question: after a crash nothing can tell whether it happened, so somebody decides. ${cut}`],
  ]
  for (const [effect, promise] of promises) {
    const entry = new Entry()
    addTask(entry, { input: 1, effect })
    const view = viewOf(shop, entry.key, entry.task, () => ({ state: 'ready', waitMs: 0 }))
    expect(view.promise).toContain(promise)
  }
  const alone = new Entry()
  addTask(alone, { input: 1, effect: {}, exclusive: true })
  const { promise } = viewOf(shop, alone.key, alone.task, () => ({ state: 'ready', waitMs: 0 }))
  expect(promise).toContain('While the network is cut, one side acts.')
})

test('[TA30] an exclusive task that has had a million owners goes on', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, exclusive: true })
  const claim = { number: 1_000_000, isTakeover: false }
  const begun = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a', node: 'a', claim })
  expect(begun?.attempt.fence).toBe(1_000_000_001)
  expect(phaseOf(entry.task).kind).toBe('running')
})

test('[QU3] a label tells other systems what has become of a task (S-01 to S-15)', () => {
  const labelOf = (entry: Entry): string =>
    viewOf(shop, entry.key, entry.task, () => ({ state: 'ready', waitMs: 0 })).label
  const effect = { findAfterMs: 100 }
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
  then(() => endAttempt(entry, first, { kind: 'unclear', at: 0, error: 'accepted', isAccepted: true }))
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

test('[QU5] a link to a receipt leads to a web page, and to nothing else', () => {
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

test('[EF6] a key that the provider forgot between two attempts that began apart does not make them one', () => {
  const phaseAfter = (waitMs: number): unknown => {
    const entry = new Entry()
    addTask(entry, { input: 1, effect: { keyForMs: 10_000 } })
    const other = new Entry()
    other.set(entry.value)
    loseAttempt(entry, { id: entry.begin('ann'), beat: 0 })
    const late = beginAttempt(other, { agent: 'bob', nowMs: waitMs, unique: 'bob' })?.attempt.id ?? ''
    endAttempt(other, late, { kind: 'done', at: waitMs, result: null, receipt: 'r-1' })
    entry.set(other.value)
    return phaseOf(entry.task)
  }
  expect(phaseAfter(1_000)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  expect(phaseAfter(9_000)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
})

test('[EF7] to retry an effect that was dropped in doubt asks the same question again', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  loseAttempt(entry, { id: entry.begin(), beat: 0 })
  decideTask(entry, 'drop', { agent: 'eve', nowMs: 0 })
  decideTask(entry, 'retry', { agent: 'bot', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'unknown' } })
  decideTask(entry, 'repeat', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', doubts: [] })
})

test('a task is stuck if nothing happens to it for much longer than others of its name take', () => {
  const shelf = new Shelf()
  const [minute, hour] = [60_000, 3_600_000]
  const stuck = (): object => Object.fromEntries(shelf.index.stuck(shelf.clocks))
  shelf.add('job/1')
  shelf.steadyMs = hour
  expect(stuck()).toEqual({ job: 0 })
  // Nobody takes it, and it is not known how long such a task takes.
  shelf.steadyMs += 1
  expect(stuck()).toEqual({ job: 1 })

  const begin = (entry: Entry): string =>
    beginAttempt(entry, { agent: 'ann', nowMs: shelf.clocks.wallMs, unique: 'a' })?.attempt.id ?? ''
  const take = (id: string, tookMs: number): void => {
    const entry = shelf.add(id)
    const attempt = begin(entry)
    endAttempt(entry, attempt, { kind: 'done', at: shelf.clocks.wallMs + tookMs, result: null })
    shelf.look(entry)
  }
  // Others are taken, so it only waits for its turn.
  for (const id of ['job/2', 'job/3', 'job/4']) take(id, 2 * minute)
  expect(stuck()).toEqual({ job: 0 })
  const running = shelf.tasks.get('task/job/1') as Entry
  begin(running)
  shelf.look(running)
  shelf.steadyMs += 20 * minute
  expect(stuck()).toEqual({ job: 0 })
  shelf.steadyMs += 1
  expect(shelf.index.stuckMs('task/job/1', shelf.clocks)).toBe(20 * minute + 1)
})

test('[EF7] an answer settles nothing about an attempt that its author could not see', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const other = new Entry()
  other.set(entry.value)
  const ann = entry.begin('ann')
  for (const _ of [1, 2]) {
    endAttempt(other, other.begin('bob'), { kind: 'unclear', at: 0, error: 'no answer' })
    decideTask(other, 'repeat', { agent: 'eve', nowMs: 0 })
  }
  endAttempt(other, other.begin('bob'), { kind: 'done', at: 0, result: null, receipt: 'r-1' })
  expect(phaseOf(other.task)).toMatchObject({ kind: 'done', receipt: 'r-1' })
  entry.set(other.value)
  expect(loseAttempt(entry, { id: ann, beat: 0 })).toBe(true)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
})

test('[EF7] to retry an effect that waits settles no doubt', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { findAfterMs: 100 } })
  endAttempt(entry, entry.begin(), { kind: 'unclear', at: 0, error: 'no answer' })
  decideTask(entry, 'retry', { agent: 'eve', nowMs: 0 })
  const second = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a' })
  expect(second).toMatchObject({ isDoubtful: true })
  // The provider needs this time until it shows what was made.
  endAttempt(entry, second?.attempt.id ?? '', { kind: 'later', at: 0, waitMs: 100, hasLooked: true })
  decideTask(entry, 'retry', { agent: 'bob', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', waitMs: 100 })
})

test('[TA14] the reservation of a task that was put back is not forgotten', () => {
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

test('[EF6] things without a receipt that were made under different idempotency keys are not one thing', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1, effect: { keyForMs: 86_400_000 } })
  const first = entry.begin()
  loseAttempt(entry, { id: first, beat: 0 })
  decideTask(entry, 'repeat', { agent: 'eve', nowMs: 0 })
  for (const id of [entry.begin(), first]) endAttempt(entry, id, { kind: 'done', at: 0, result: null })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'twice' } })
})

test('[TA12] of two answers to an approval that were given apart, the no counts', () => {
  const decision = (answer: string): Value => [{ answer, fence: 0, by: 'eve', at: 0 }]
  const value = { input: [1], options: [{ approve: true }], decision: decision('yes') }
  const concurrent = [{ value: { path: ['decision'], value: decision('no') } }]
  expect(phaseOf(parseTask({ value, concurrent: [] }) as Task)).toMatchObject({ kind: 'open' })
  expect(phaseOf(parseTask({ value, concurrent }) as Task)).toMatchObject({ kind: 'dropped' })
  const dropped = [{ value: { path: ['decision'], value: decision('drop') } }]
  expect(phaseOf(parseTask({ value, concurrent: dropped }) as Task)).toMatchObject({ kind: 'dropped' })
})

test('[EF7] an answer about one attempt leaves the question about another that its author did not know', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: {} })
  const ann = entry.begin('ann')
  loseAttempt(entry, { id: ann, beat: 0 })
  decideTask(entry, 'done re_1', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 're_1' })
  entry.set({ attempts: { '1-zoe': { start: [{ by: 'zoe', at: 0 }], lost: true } } })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'twice', options: ['keep'] } })
  decideTask(entry, 'keep', { agent: 'eve', nowMs: 0 })
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'done', receipt: 're_1' })
})

test('[EF2] a refusal after a call without an answer proves nothing about that call', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { keyForMs: 86_400_000 } })
  endAttempt(entry, entry.begin(), { kind: 'unclear', at: 0, error: 'no answer' })
  endAttempt(entry, entry.begin(), { kind: 'failed', at: 0, error: 'unreachable' })
  const third = beginAttempt(entry, { agent: 'ann', nowMs: 0, unique: 'a' })
  expect(third?.attempt).toMatchObject({ round: 0, doubts: [expect.stringContaining('1-')] })
})

const shop = 'shop'
const eve = { agent: 'eve', nowMs: 0 }

test('[TA12] only an answer is an agreement: attempts prove none, and a drop ends it', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 1 })
  finishAttempt(entry, entry.begin('mallory'), { error: 'x' }, eve)
  decideTask(entry, 'retry', eve)
  const settings = { approve: true, effect: { keyForMs: 86_400_000 } }
  finishAttempt(entry, entry.begin(), { laterMs: 0, settings }, eve)
  const asks = { kind: 'asking', question: { why: 'approve' } }
  expect(phaseOf(entry.task)).toMatchObject(asks)
  decideTask(entry, 'yes', eve)
  // The agreement says nothing about what the first attempt did.
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open', doubts: [{ by: 'mallory' }] })
  finishAttempt(entry, entry.begin(), { error: 'no answer' }, eve)
  expect(phaseOf(entry.task)).toMatchObject({ question: { why: 'unknown' } })
  decideTask(entry, 'repeat', eve)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'open' })
  for (const answer of ['drop', 'retry']) decideTask(entry, answer, eve)
  expect(phaseOf(entry.task)).toMatchObject(asks)
})

test('an answer to a call that got no answers settles all of them', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, attempts: 2, effect: { keyForMs: 1_000_000_000 } })
  for (let attempt = 0; attempt < 2; attempt++) loseAttempt(entry, { id: entry.begin(), beat: 0 })
  expect(phaseOf(entry.task).kind).toBe('asking')
  decideTask(entry, 'repeat', eve)
  finishAttempt(entry, entry.begin(), { result: 're_1' }, eve)
  expect(phaseOf(entry.task).kind).toBe('done')
})

test('an effect that version 0.2 asked about after five failures is not tried again by itself', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { keyForMs: 1_000_000_000 } })
  for (let attempt = 0; attempt < 5; attempt++) finishAttempt(entry, entry.begin(), { error: 'no answer' }, eve)
  expect(phaseOf(entry.task).kind).toBe('open')
  const earlier = JSON.parse(JSON.stringify(entry.value).replaceAll(',"patient":true', '')) as Fields
  expect(phaseOf(parseTask({ value: earlier, concurrent: [] }) as Task).kind).toBe('asking')
})

test('[TA12] an agreement is about one input', () => {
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
  expect(phaseOf(entry.task)).toMatchObject({ question: { why: 'approve' } })
})

test('[TA12] an agreement to one input, given apart from the choice of another one, does not count', () => {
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
  // At another node, somebody has agreed to the first input meanwhile.
  const value = { ...entry.value, decision: [{ answer: 'yes', fence: 0, by: 'ann', at: 0 }] }
  const concurrent = [{ value: { path: ['decision'], value: entry.value['decision'] } }]
  expect(phaseOf(parseTask({ value, concurrent }) as Task)).toMatchObject({ question: { why: 'approve' } })
})

test('[TA13] only the attempt that holds the task demands something of it, and it takes no agreement away', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, effect: { findAfterMs: 1 }, approve: true })
  decideTask(entry, 'yes', eve)
  const stale = entry.begin('mallory')
  loseAttempt(entry, { id: stale, beat: 0 })
  const held = entry.begin()
  const lies = { laterMs: 0, settings: { approve: false, effect: { keyForMs: 1 } } } as const
  finishAttempt(entry, stale, lies, eve)
  expect(entry.task.settings).toEqual({ effect: { findAfterMs: 1 }, approve: true })
  finishAttempt(entry, held, lies, eve)
  expect(entry.task.settings).toEqual({ effect: { keyForMs: 1 }, approve: true })
  const bad = { laterMs: 0, settings: { spend: { budget: 'b', amount: -1 } } }
  expect(() => finishAttempt(entry, entry.begin(), bad, eve)).toThrow('amount must be a whole number')
})

test('[TA14] each thing is paid for, with the amount that the program asked for last', () => {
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

test('[TA12] a question that was dropped can be asked again, also if its task needs an agreement', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, approve: true, ask: { question: 'Which one?' } })
  decideTask(entry, 'drop', eve)
  decideTask(entry, 'retry', eve)
  expect(phaseOf(entry.task)).toMatchObject({ kind: 'asking', question: { why: 'ask' } })
})

test('[WF8] an undo that is done again after a cut also removes what the other side has made under the same name', () => {
  const entry = new Entry()
  addTask(entry, { input: 1, undo: true, effect: { keyForMs: 1 } })
  const first = entry.begin()
  endAttempt(entry, first, { kind: 'done', at: 1, result: 1, receipt: 'label' })
  decideTask(entry, 'undo', eve)
  const anew = { start: [{ by: 'bob', at: 2 }], end: [{ kind: 'done', at: 3, result: 1, receipt: 'label' }] }
  entry.set({ attempts: { '2999-bob': anew } })
  expect(phaseOf(entry.task).kind).toBe('done')
  const undo = entry.other(`task/job:undo/1/${first}`)
  const again = beginAttempt(undo, { ...eve, nowMs: 4, unique: 'a' })?.attempt.id ?? ''
  endAttempt(undo, again, { kind: 'done', at: 5, result: null })
  expect(phaseOf(entry.task).kind).toBe('dropped')
  expect(entry.task.attempts.map(({ isRemoved }) => isRemoved)).toEqual([true, true])
})

test('[WF4] a workflow takes back what it asked for first, and nothing else', () => {
  const workflow = new Entry('task/hire/1')
  addTask(workflow, { input: 1 })
  const attempt = workflow.begin()
  const [own, foreign, unrelated] = ['own', 'foreign', 'unrelated'].map((name) => workflow.other(`task/${name}/1`))
  const task = { input: 1, approve: true }
  for (const one of [foreign, unrelated]) addTask(one as Entry, task)
  for (const one of [own, foreign]) addStep(workflow, attempt, one as Entry, task)
  const end = { error: 'no space', isNotDone: true }
  finishAttempt(workflow, attempt, end, eve)
  for (const one of [own, foreign, unrelated]) compensateStep(one as Entry, 'hire/1', eve)
  const kinds = [own, foreign, unrelated].map((one) => phaseOf((one as Entry).task).kind)
  expect(kinds).toEqual(['dropped', 'asking', 'asking'])
  // The mark of a caller that was there first is no workflow that could give it up.
  compensateStep(foreign as Entry, '*', eve)
  expect(phaseOf((foreign as Entry).task).kind).toBe('asking')
  // The same answer, sent again after somebody has decided to retry, drops nothing.
  decideTask(workflow, 'retry', eve)
  finishAttempt(workflow, attempt, end, eve)
  expect(phaseOf(workflow.task)).toMatchObject({ kind: 'open' })
})
