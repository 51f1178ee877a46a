import { expect, test } from 'vitest'
import { addTask, beginAttempt, endAttempt, loseAttempt, type TaskEntry } from '../../tasks/task-transitions.ts'
import { compensateStep } from '../../tasks/compensation.ts'
import { decideTask } from '../../tasks/decisions.ts'
import { phaseOf } from '../../tasks/task-state.ts'
import { parseTask } from '../../tasks/task-record.ts'
import { record } from '../../crdt/types/record.ts'
import { History, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { taskEntry } from '../resolve/external-tasks.ts'

const key = '.skein/task/refund/9'

function change(site: Site, work: (entry: TaskEntry) => void, agent: string = `agent-${site.node[0]}`): void {
  site.change(agent, (changeSet) => work(taskEntry(changeSet, site.space, key)))
  if (site.rejection !== undefined) throw site.rejection
}

function begin(site: Site): string {
  let id = ''
  const by = `agent-${site.node[0]}`
  change(site, (entry) => {
    id = beginAttempt(entry, { agent: by, nowMs: 1, unique: by })?.attempt.id ?? ''
  })
  return id
}

function fail(site: Site, attempt: string = begin(site)): void {
  change(site, (entry) => void endAttempt(entry, attempt, { kind: 'failed', at: 2, error: 'timeout' }))
}

function phase(site: Site): string | undefined {
  const task = parseTask(record.read(site.space.entry(key).cells(record.id)))
  return task && phaseOf(task).kind
}

/** Two sites with a task that may fail once. */
function twoSites(attempts: number = 1): [History, Site, Site] {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', attempts }))
  history.heal()
  return [history, left, right]
}

test('[TA18] a task that exhausted its attempts is one conflict on every node, in a space without rules', () => {
  const [history, left, right] = twoSites(2)
  fail(left)
  history.heal()
  expect(left.ids()).toEqual([])
  fail(right)
  history.heal()
  for (const site of [left, right]) {
    expect(site.open()).toMatchObject([
      {
        rule: 'question',
        keys: [key],
        needsPerson: false,
        isEscalated: true,
        summary: expect.stringMatching(/^refund\/9: All attempts failed.*timeout\.$/) as string,
        advice: 'Choose one of: retry, drop.',
        sides: [{ agent: 'agent-a' }, { agent: 'agent-b' }],
        task: { id: 'refund/9', escalation: { options: ['retry', 'drop'] }, attempts: [{}, {}] },
      },
    ])
    expect(site.events.map(({ change }) => change)).toEqual(['opened'])
  }
  expect(left.resolve(left.ids()[0] as string, { kind: 'write', value: 'retry' })).toBe('closed')
  expect(phase(left)).toBe('open')
  history.heal()
  expect([phase(right), right.open()]).toEqual(['open', []])
  fail(right)
  fail(right)
  history.heal()
  expect(left.open()).toMatchObject([{ task: { attempts: { length: 4 } }, repeats: 0 }])
})

test('the acknowledgement of an escalation does not silence the next one', () => {
  const [, left] = twoSites()
  fail(left)
  left.triage({ kind: 'acknowledged' })
  expect(left.only().acknowledged).toBeDefined()
  change(left, (entry) => decideTask(entry, 'retry', { agent: 'eve', nowMs: 5 }))
  fail(left)
  expect(left.only().acknowledged).toBeUndefined()
})

test('the same escalation on both sides of a partition is one conflict', () => {
  const [history, left, right] = twoSites()
  const attempt = begin(left)
  history.heal()
  for (const site of [left, right]) {
    change(site, (entry) => void loseAttempt(entry, { id: attempt, beat: 0 }))
    site.due()
    expect(site.open()).toHaveLength(1)
  }
  history.heal()
  expect(left.open()).toMatchObject([{ task: { escalation: { reason: 'attempts_exhausted' } }, sides: [{}, {}] }])
  expect(right.ids()).toEqual(left.ids())
})

test('[TA18] a late result ends the escalation, and a further decision is rejected', () => {
  const [history, left, right] = twoSites()
  const attempt = begin(left)
  history.heal()
  change(right, (entry) => void loseAttempt(entry, { id: attempt, beat: 0 }))
  right.due()
  const [id = ''] = right.ids()
  expect(right.open()).toHaveLength(1)
  change(left, (entry) => void endAttempt(entry, attempt, { kind: 'done', at: 3, result: 're_51' }))
  history.exchange()
  expect(() => right.resolve(id, { kind: 'write', value: 'retry' })).toThrow('has ended')
  history.heal()
  for (const site of [left, right]) {
    expect(phase(site)).toBe('done')
    expect(site.all()).toEqual([])
  }
})

test('watchers learn that the deletion of a task has ended its escalation', () => {
  const [, left] = twoSites()
  fail(left)
  left.remove(key)
  expect(left.events.map(({ change }) => change)).toEqual(['opened', 'closed'])
})

test('[TA18] a decision made directly on the task at another node closes the conflict', () => {
  const [history, left, right] = twoSites()
  fail(left)
  history.heal()
  change(right, (entry) => decideTask(entry, 'drop', { agent: 'eve', nowMs: 5 }))
  history.heal()
  expect([left.open(), right.open()]).toEqual([[], []])
})

test('an escalation that ends without a decision on its conflict leaves nothing', () => {
  const [history, left, right] = twoSites()
  fail(left)
  change(left, (entry) => decideTask(entry, 'retry', { agent: 'eve', nowMs: 5 }))
  history.heal()
  expect([left.ids(), right.ids()]).toEqual([[], []])
})

test('[TA11] concurrent inputs escalate the task, and a third input reopens the conflict', () => {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  for (const site of [left, right, third]) change(site, (entry) => void addTask(entry, { input: site.number }))
  third.isDown = true
  history.heal()
  const [id = ''] = left.ids()
  expect(left.open()).toMatchObject([{ task: { escalation: { reason: 'input' } }, needsPerson: true, sides: [{}, {}] }])
  left.resolve(id, { kind: 'write', value: 2 })
  history.heal()
  expect([phase(right), right.open()]).toEqual(['open', []])
  third.isDown = false
  history.heal()
  expect(right.open()).toMatchObject([{ id, task: { escalation: { inputs: [1, 2] } } }])
  right.resolve(id, { kind: 'write', value: 'drop' })
  history.heal()
  expect([phase(third), third.open()]).toEqual(['cancelled', []])
  change(third, (entry) => decideTask(entry, 'retry', { agent: 'eve', nowMs: 5 }))
  history.heal()
  expect([phase(left), left.open().length]).toEqual(['escalated', 1])
})

test('a task completed with one of two inputs is escalated again when another attempt also completes', () => {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  for (const site of [left, right]) change(site, (entry) => void addTask(entry, { input: site.number }))
  right.isDown = true
  history.heal()
  third.isDown = true
  right.isDown = false
  for (const site of [left, third]) {
    const attempt = begin(site)
    change(site, (entry) => void endAttempt(entry, attempt, { kind: 'done', at: 2, result: null }))
  }
  history.heal()
  const [id = ''] = right.ids()
  expect(right.open()).toMatchObject([{ task: { escalation: { reason: 'input', options: ['keep'] } } }])
  right.resolve(id, { kind: 'write', value: 'keep' })
  history.heal()
  expect([phase(left), left.open()]).toEqual(['done', []])
  third.isDown = false
  history.exchange()
  // The other sites escalate the task without the third.
  third.isDown = true
  history.heal()
  expect([phase(left), left.ids(), left.open().length]).toEqual(['escalated', [id], 1])
})

test('a declared rule determines who may decide, and others are rejected', () => {
  const [history, left, right] = twoSites()
  const rule = {
    rule: 'question',
    name: 'refunds',
    prefix: '.skein/task/refund/',
    severity: 'critical',
    needsPerson: true,
  } as const
  left.declare([{ rule: 'question', name: 'others', reason: 'other' }, rule], 1, { approvers: ['ann'] })
  fail(left)
  history.heal()
  const [id = ''] = right.ids()
  expect(right.open()).toMatchObject([{ rule: 'refunds', severity: 'critical', needsPerson: true }])
  expect(() => right.resolve(id, { kind: 'write', value: 'retry' })).toThrow('must be decided by a person')
  expect(() => right.resolve(id, { kind: 'write', value: 'maybe' }, 'why', 'ann')).toThrow('retry, drop')
  expect(() => right.resolve(id, { kind: 'keep-both' }, 'why', 'ann')).toThrow("one of the task's options")
  expect(phase(right)).toBe('escalated')
  right.resolve(id, { kind: 'write', value: 'drop' }, 'why', 'ann')
  expect([phase(right), right.open()]).toEqual(['cancelled', []])
  expect(() => left.declare([{ rule: 'question', hold: true }], 2)).toThrow('must not block writes')
})

test('an escalation is detected in a snapshot, and after a restart', () => {
  const [history, left, right] = twoSites()
  left.isDown = true
  change(right, (entry) => entry.set({ input: ['other'] }))
  change(left, (entry) => entry.set({ input: ['another'] }))
  left.merge(right)
  expect(phase(left)).toBe('escalated')
  left.restart()
  left.due()
  expect(left.open()).toMatchObject([{ task: { escalation: { reason: 'input' } }, sides: [{}, {}] }])
  left.isDown = false
  history.heal()
  expect(right.open()).toHaveLength(1)
})

test('[EF6] an effect that happened three times is escalated until only one remains', () => {
  const history = new History(3)
  const effect = { idempotencyWindowMs: 1 }
  change(history.sites[0] as Site, (entry) => void addTask(entry, { input: 'pay', effect, undo: true }))
  history.heal()
  for (const site of history.sites) {
    for (let failures = 0; failures < site.number; failures++) fail(site)
    const attempt = begin(site)
    const receipt = `re_${site.number}`
    change(site, (entry) => void endAttempt(entry, attempt, { kind: 'done', at: 1, result: null, receipt }))
  }
  history.heal()
  const [first, , third] = history.sites as [Site, Site, Site]
  for (const answer of ['undo re_1', 'undo re_2']) {
    const [conflict] = third.open()
    expect(conflict).toMatchObject({ task: { escalation: { reason: 'duplicate_effect' } }, needsPerson: true })
    expect(conflict?.task?.escalation?.options).toContain(answer)
    third.resolve(conflict?.id ?? '', { kind: 'write', value: answer })
    history.heal()
  }
  expect([phase(first), first.open(), first.ids().length]).toEqual(['done', [], 1])
})

test('[EF4] an effect with an unknown outcome is decided by supplying its receipt', () => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', effect: {} }))
  const attempt = begin(left)
  history.heal()
  change(right, (entry) => void loseAttempt(entry, { id: attempt, beat: 0 }))
  history.heal()
  expect(left.open()).toMatchObject([{ task: { escalation: { reason: 'unknown' } }, needsPerson: true }])
  left.resolve(left.ids()[0] ?? '', { kind: 'write', value: 'done re_51' })
  history.heal()
  expect([phase(right), right.open()]).toEqual(['done', []])
})

test('[TA12] a rejected task needs approval again when it is retried', () => {
  const [left] = new History(1).sites as [Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', approve: true }))
  left.resolve(left.ids()[0] ?? '', { kind: 'write', value: 'no' })
  expect(phase(left)).toBe('cancelled')
  change(left, (entry) => decideTask(entry, 'retry', { agent: 'eve', nowMs: 5 }))
  expect([phase(left), begin(left)]).toEqual(['escalated', ''])
  expect(left.open()).toMatchObject([{ needsPerson: true, task: { escalation: { reason: 'approve' } } }])
})

test('two effects of attempts with the same fence are compensated one after the other', () => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', effect: { idempotencyWindowMs: 1 }, undo: true }))
  history.heal()
  for (const site of history.sites) {
    const attempt = begin(site)
    change(site, (entry) => void endAttempt(entry, attempt, { kind: 'done', at: 1, result: null, receipt: site.node }))
  }
  history.heal()
  right.resolve(right.ids()[0] ?? '', { kind: 'write', value: `undo ${left.node}` })
  change(right, (entry) => decideTask(entry, 'undo', { agent: 'eve', nowMs: 5 }))
  expect(phase(right)).toBe('cancelled')
})

test('[WF3] a step that awaits approval is cancelled with its workflow', () => {
  const [left] = new History(1).sites as [Site]
  change(left, (entry) => {
    addTask(entry, { input: 'pay', approve: true })
    entry.set({ for: { 'hire/1': true } })
  })
  change(left, (entry) => void compensateStep(entry, 'hire/1', { agent: 'eve', nowMs: 5 }))
  expect(phase(left)).toBe('cancelled')
})

test("a policy accepts an agent's proposal, and a policy that cannot apply leaves the escalation open", () => {
  const [history, left, right] = twoSites()
  const dismiss = { name: 'no noise', resolution: 'dismiss' } as const
  const accept = { name: 'triage', resolution: 'accept', rules: ['question'], from: ['triage'] } as const
  left.declare([{ rule: 'field' }], 1, { policies: [accept, dismiss] })
  fail(left)
  history.pass(30)
  expect(right.open()).toHaveLength(1)
  right.triage({ kind: 'proposed', choice: { kind: 'write', value: 'drop' } }, 'triage')
  history.pass(30)
  expect([phase(left), left.open()]).toEqual(['cancelled', []])
  expect(left.all()[0]?.decisions).toMatchObject([{ agent: 'policy:triage' }])
})

test('[TA12] a task added concurrently with and without approval requires approval', () => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', approve: true }))
  change(right, (entry) => void addTask(entry, { input: 'pay', attempts: 3 }))
  history.heal()
  expect([phase(left), phase(right)]).toEqual(['escalated', 'escalated'])
  expect(left.open()).toMatchObject([{ task: { escalation: { reason: 'approve' } } }])
})

test('an escalation that had ended is raised again', () => {
  const history = new History(3)
  const [left, right, third] = history.sites as [Site, Site, Site]
  change(left, (entry) => void addTask(entry, { input: 'pay', attempts: 1 }))
  history.heal()
  const late = begin(third)
  third.isDown = true
  const lost = begin(left)
  change(left, (entry) => void loseAttempt(entry, { id: lost, beat: 0 }))
  history.heal()
  expect(right.open()).toHaveLength(1)
  third.isDown = false
  history.heal()
  expect([phase(left), left.open()]).toEqual(['running', []])
  change(third, (entry) => void endAttempt(entry, late, { kind: 'later', at: 1, waitMs: 0 }))
  history.heal()
  expect([phase(left), left.open().length]).toEqual(['escalated', 1])
})

test('[TA18] different decisions on the two sides of a partition reopen the escalation', () => {
  const history = new History(2)
  const [left, right] = history.sites as [Site, Site]
  const ask = { question: 'vm-1 has no tag', options: ['quarantine', 'leave'] }
  change(left, (entry) => void addTask(entry, { input: null, ask }))
  history.heal()
  const result = (site: Site): unknown => {
    const task = parseTask(record.read(site.space.entry(key).cells(record.id)))
    const now = task && phaseOf(task)
    return now?.kind === 'done' ? now.result : now?.kind
  }
  const [id = ''] = left.ids()
  left.resolve(id, { kind: 'write', value: 'quarantine' })
  right.resolve(id, { kind: 'write', value: 'leave' })
  expect([result(left), result(right)]).toEqual(['quarantine', 'leave'])
  history.heal()
  expect(result(left)).toEqual(result(right))
  expect(left.open()).toMatchObject([{ id, contradictory: true }])
  right.resolve(id, { kind: 'write', value: 'leave' })
  history.heal()
  expect([left.open(), result(left), result(right)]).toEqual([[], 'leave', 'leave'])
})
