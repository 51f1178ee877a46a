/** Copies of a program check an invariant of their own, and raise or withdraw a report after each change. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { allConflicts, eventually, soloNode } from '../../../test/support/node/conflicts/meaning.test-kit.ts'
import { limits } from '../../base/limits.ts'
import type { Dot } from '../../crdt/version-vector.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { NotificationBody } from '../driver/endpoints.ts'
import type { Choice } from '../record/choice.ts'
import type { Conflict } from '../resolve/evidence.ts'
import { recordKey } from '../system-keys.ts'

const about = { space: 's', keys: ['a', 'b'] }
const report = { ...about, reason: 'they overlap' }

function book(node: SkeinNode, key: string, day: number): Dot {
  return node.space('s').record(key).set({ day }).dot as Dot
}

async function bookedNode(setup: Parameters<typeof soloNode>[0] = { rules: [] }): Promise<SkeinNode> {
  const node = await soloNode(setup)
  for (const key of about.keys) book(node, key, 1)
  return node
}

/** Two connected nodes that have both bookings. They write as `agent-0` and `agent-1`. */
async function bookedFleet() {
  const fleet = await cluster(2)
  for (const key of about.keys) book(fleet.nodes[0], key, 1)
  fleet.nodes[1].space('s')
  await fleet.converged()
  const heal = async (): Promise<void> => {
    await fleet.heal()
    await fleet.converged()
  }
  return Object.assign(fleet, { split: () => fleet.partition([0], [1]), rejoin: heal })
}

function read(node: SkeinNode, id: string): Conflict {
  const conflict = node.conflicts.get(id)
  if (conflict === undefined) throw new Error(`conflict ${id} does not exist`)
  return conflict
}

async function decide(node: SkeinNode, id: string, choice: Choice): Promise<void> {
  await node.conflicts.resolve(id, { revision: read(node, id).revision, choice, reason: 'decided' })
}

/** Resolves when the node has evaluated every change, and so has emitted its events. */
async function evaluated(node: SkeinNode): Promise<void> {
  await expect.poll(async () => (await node.conflicts.stats())[0]?.pending, eventually).toBe(0)
}

/** Collects the kinds of a node's conflict events until the node closes. */
function watchChanges(node: SkeinNode): readonly string[] {
  const changes: string[] = []
  const collect = async (): Promise<void> => {
    for await (const { change } of node.conflicts.watch()) changes.push(change)
  }
  collect().catch(() => {})
  return changes
}

/** Opens a node whose notifications are collected. */
async function notifyingNode() {
  const notified: string[] = []
  const notify = (body: NotificationBody): void => {
    notified.push(body.event === 'conflict' ? body.conflict.id : body.event)
  }
  const node = await bookedNode({ rules: [], conflicts: { targets: [{ notify }] } })
  return { node, notified }
}

test('[M40] reports about the same keys are one conflict, whatever each side of a partition has written', async () => {
  await using fleet = await bookedFleet()
  await fleet.split()
  const ids = fleet.nodes.flatMap((node, side) =>
    [2, 3, 4].map((day) => {
      book(node, side === 0 ? 'a' : 'b', day)
      return node.conflicts.raise({ ...report, keys: side === 0 ? ['a', 'b'] : ['b', 'a', 'b'] }).result
    }),
  )
  expect(new Set(ids).size).toBe(1)
  await fleet.rejoin()
  for (const node of fleet.nodes)
    expect(await allConflicts(node)).toMatchObject([{ id: ids[0], state: 'open', verdicts: [{}, {}] }])
})

test('[M40] a repetition keeps the triage, the revision and the size of the record, and notifies no target', async () => {
  const { node, notified } = await notifyingNode()
  const changes = watchChanges(node)
  const id = await node.conflicts.raise(report)
  await expect.poll(() => changes, eventually).toContain('notified')
  node.conflicts.ack(id)
  node.conflicts.assign(id, { to: 'cyd' })
  node.conflicts.raise({ ...report, agent: 'bob' })
  expect(read(node, id).reasons).toHaveLength(1)
  const { revision } = read(node, id)
  const recordBytes = (): number => node.replica.open('s').entry(recordKey(id)).cellBytes
  const bytesBefore = recordBytes()
  for (let day = 2; day < 20; day += 1) {
    book(node, 'a', day)
    for (const agent of ['ada', 'bob']) expect(node.conflicts.raise({ ...report, agent }).changed).toBe(true)
    await evaluated(node)
  }
  expect(recordBytes()).toBe(bytesBefore)
  node.conflicts.snooze(id, { forMs: 60_000 })
  node.conflicts.raise({ ...report, reason: 'they still overlap' })
  expect(read(node, id)).toMatchObject({ stage: 'snoozed', owner: 'cyd', acknowledged: { agent: 'ada' } })
  await node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  await expect.poll(() => changes).toEqual(['opened', 'notified', 'acknowledged', 'assigned', 'snoozed', 'closed'])
  expect(notified).toEqual([id])
})

test('[M40] an identical repetition writes nothing, and a changed reason, severity or value is shown', async () => {
  const node = await bookedNode()
  const ofBob = { ...report, agent: 'bob', severity: 'low' } as const
  const id = await node.conflicts.raise(report)
  node.conflicts.raise(ofBob)
  for (const repeated of [report, ofBob]) expect(node.conflicts.raise(repeated).changed).toBe(false)
  expect(read(node, id).severity).toBe('medium')
  node.conflicts.raise({ ...ofBob, severity: 'critical' })
  expect(read(node, id).severity).toBe('critical')
  node.conflicts.withdraw({ ...about, agent: 'bob' })
  node.conflicts.raise({ ...report, reason: 'by two days' })
  expect(read(node, id)).toMatchObject({ severity: 'medium', verdicts: [{ reason: 'by two days' }] })
  book(node, 'a', 2)
  node.conflicts.raise({ ...report, reason: 'by two days' })
  expect(read(node, id).sides).toMatchObject([{ values: [{ value: 1 }, { value: 2 }] }])
})

test('[M40] a withdrawal closes the conflict without an approver, even after an entry was deleted', async () => {
  const node = await bookedNode({ rules: [], approvers: ['boss'] })
  const changes = watchChanges(node)
  expect(node.conflicts.withdraw(about).changed).toBe(false)
  expect(await allConflicts(node)).toEqual([])
  const id = await node.conflicts.raise(report)
  await evaluated(node)
  node.space('s').record('b').delete()
  expect(node.conflicts.withdraw({ ...about, keys: ['b', 'a'] })).toMatchObject({ result: id, changed: true })
  expect(node.conflicts.withdraw(about).changed).toBe(false)
  expect(read(node, id)).toMatchObject({
    state: 'closed',
    keys: about.keys,
    decisions: [{ agent: 'ada', reason: 'withdrew the report "they overlap"' }],
  })
  await expect.poll(() => changes).toEqual(['opened', 'closed'])
  expect(await Array.fromAsync(node.conflicts.audit({ id }))).toMatchObject([
    { what: 'opened' },
    { what: 'closed', agent: 'ada', rule: 'raised' },
  ])
})

test("[M40] another agent's report keeps the conflict open, with its triage", async () => {
  const node = await bookedNode()
  const id = await node.conflicts.raise(report)
  node.conflicts.raise({ ...report, agent: 'bob' })
  node.conflicts.ack(id)
  expect(node.conflicts.withdraw({ ...about, agent: 'eve' }).changed).toBe(false)
  expect(node.conflicts.withdraw({ ...about, keys: ['a'] }).changed).toBe(false)
  node.conflicts.withdraw(about)
  expect(read(node, id)).toMatchObject({ stage: 'acknowledged', verdicts: [{ agent: 'bob' }], repeats: 0 })
  node.conflicts.withdraw({ ...about, agent: 'bob' })
  expect(read(node, id)).toMatchObject({ state: 'closed', repeats: 0 })
  node.conflicts.raise(report)
  expect(read(node, id)).toMatchObject({ stage: 'open', repeats: 1 })
})

test("[M40] a withdrawal ends neither a detector's report nor another reason of an entry's conflict", async () => {
  const conflicts = { detectors: { judge: () => ({ score: 1 }) } }
  const node = await soloNode({ rules: [{ rule: 'meaning', detector: 'judge' }], conflicts })
  node.space('s').record('plan').set({ deploy: 'Friday' })
  node.space('s').as({ agent: 'bob' }).record('plan').set({ freeze: 'always' })
  await expect.poll(() => allConflicts(node), eventually).toHaveLength(1)
  const plan = { space: 's', keys: ['plan'] }
  const id = await node.conflicts.raise({ ...plan, reason: 'I agree' })
  node.conflicts.ack(id)
  expect(() => node.conflicts.withdraw({ ...plan, agent: 'detector:judge' })).toThrow('reserved')
  expect(node.conflicts.withdraw(plan).changed).toBe(true)
  expect(read(node, id)).toMatchObject({
    stage: 'acknowledged',
    reasons: [{ rule: 'meaning' }],
    verdicts: [{ agent: 'detector:judge' }],
  })
})

test("[M40] a withdrawal leaves the rival values of an entry's field in dispute", async () => {
  await using fleet = await bookedFleet()
  const [node, other] = fleet.nodes
  book(node, 'a', 2)
  book(other, 'a', 3)
  await fleet.converged()
  const id = await node.conflicts.raise({ ...report, keys: ['a'] })
  node.conflicts.withdraw({ ...about, keys: ['a'] })
  await fleet.converged()
  for (const each of fleet.nodes) expect(read(each, id)).toMatchObject({ state: 'open', reasons: [{ rule: 'field' }] })
})

test.for([
  { names: 'different names', agents: ['ada', 'bob'] as const },
  { names: 'one name', agents: ['ada', 'ada'] as const },
])('[M40] copies with $names that withdraw concurrently close the conflict once', async ({ agents }) => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const changes = fleet.nodes.map(watchChanges)
  const id = await left.conflicts.raise({ ...report, agent: agents[0] })
  right.conflicts.raise({ ...report, agent: agents[1] })
  left.conflicts.ack(id)
  await fleet.converged()
  await fleet.split()
  left.conflicts.withdraw({ ...about, agent: agents[0] })
  right.conflicts.withdraw({ ...about, agent: agents[1] })
  await fleet.rejoin()
  for (const node of fleet.nodes) {
    expect(read(node, id)).toMatchObject({ state: 'closed', repeats: 0 })
    expect(Array.from(read(node, id).decisions, ({ agent }) => agent).sort()).toEqual(agents)
    await evaluated(node)
  }
  for (const own of changes) expect(own.filter((change) => change === 'closed')).toHaveLength(1)
  left.conflicts.raise(report)
  expect(read(left, id).stage).toBe('open')
})

test.for([
  { who: 'another author', agent: 'bob' },
  { who: 'a copy of the same author', agent: 'ada' },
])('[M40] a raise by $who survives a concurrent withdrawal', async ({ agent }) => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const id = await left.conflicts.raise({ ...report, agent: 'ada' })
  await fleet.converged()
  await fleet.split()
  book(right, 'a', 2)
  right.conflicts.raise({ ...report, agent })
  left.conflicts.withdraw({ ...about, agent: 'ada' })
  await fleet.rejoin()
  for (const node of fleet.nodes) expect(read(node, id)).toMatchObject({ state: 'open', verdicts: [{ agent }] })
  left.conflicts.withdraw({ ...about, agent })
  await fleet.converged()
  for (const node of fleet.nodes) expect(read(node, id).state).toBe('closed')
})

test('[M40] a report that both sides of a partition have reopened is updated and withdrawn as one', async () => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const ofAda = { ...report, agent: 'ada' }
  const id = await left.conflicts.raise(ofAda)
  await fleet.converged()
  await fleet.split()
  for (const node of fleet.nodes) {
    node.conflicts.withdraw({ ...about, agent: 'ada' })
    node.conflicts.raise(ofAda)
  }
  right.conflicts.ack(id)
  await fleet.rejoin()
  expect(left.conflicts.raise(ofAda).changed).toBe(false)
  left.conflicts.raise({ ...ofAda, severity: 'low' })
  expect(read(left, id)).toMatchObject({ stage: 'acknowledged', severity: 'low' })
  left.conflicts.withdraw({ ...about, agent: 'ada' })
  expect(read(left, id).state).toBe('closed')
})

test('[M40] a raise after a withdrawal reopens the conflict with the same values, and notifies again', async () => {
  const { node, notified } = await notifyingNode()
  const id = await node.conflicts.raise(report)
  await expect.poll(() => notified, eventually).toEqual([id])
  node.conflicts.withdraw(about)
  expect(node.conflicts.raise(report)).toMatchObject({ result: id, changed: true })
  expect(read(node, id).state).toBe('open')
  await expect.poll(() => notified, eventually).toEqual([id, id])
})

test.for(['keep-both', 'dismiss'] as const)('[M40] %s accepts the latest values, but no later one', async (kind) => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const id = await left.conflicts.raise(report)
  book(right, 'a', 2)
  await fleet.converged()
  left.conflicts.raise(report)
  await decide(left, id, { kind })
  await fleet.converged()
  for (const node of fleet.nodes) {
    expect(node.conflicts.raise(report).changed).toBe(false)
    expect(node.conflicts.withdraw(about).changed).toBe(false)
  }
  book(right, 'b', 2)
  right.conflicts.raise(report)
  expect(read(right, id)).toMatchObject({ state: 'open', verdicts: [{ agent: 'agent-1' }] })
})

test('[M40] a raise after a correction that has not repaired the problem reopens the conflict', async () => {
  const node = await bookedNode()
  const id = await node.conflicts.raise(report)
  await decide(node, id, { kind: 'write', entries: { a: { day: 1, note: 'checked' } } })
  expect(read(node, id).state).toBe('closed')
  expect(node.conflicts.raise(report)).toMatchObject({ result: id, changed: true })
  expect(read(node, id).state).toBe('open')
})

test('[M40] a report that a concurrent decision has accepted does not return when the record forgets that', async () => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const id = await left.conflicts.raise(report)
  await fleet.converged()
  await fleet.split()
  right.conflicts.raise(report)
  await decide(left, id, { kind: 'dismiss' })
  await fleet.rejoin()
  expect(read(right, id).state).toBe('closed')
  expect(right.conflicts.withdraw(about).changed).toBe(false)
  // These reports name other writes, so their decisions do not remove the first.
  for (let day = 2; day < 22; day += 1) {
    left.conflicts.raise({ ...report, dots: about.keys.map((key) => book(left, key, day)) })
    await decide(left, id, { kind: 'dismiss' })
    expect(read(left, id).state).toBe('closed')
  }
})

test('[M40] reports of different writes share the conflict, are accepted apart, and are withdrawn together', async () => {
  const node = await soloNode({ rules: [] })
  const notes = { space: 's', keys: ['notes'] }
  const dots = [1, 2, 3].map((note) => node.space('s').log('notes').append(note).dot as Dot)
  const raise = (at: number) => node.conflicts.raise({ ...notes, dots: dots.slice(at, at + 1), reason: `note ${at}` })
  const id = await raise(0)
  await decide(node, id, { kind: 'keep-both' })
  expect([0, 1, 2].map((at) => raise(at).changed)).toEqual([false, true, true])
  expect(read(node, id).verdicts).toHaveLength(2)
  node.conflicts.withdraw(notes)
  expect(read(node, id).state).toBe('closed')
})

test('[M40] a report with the most authors ignores a further one, and still takes their updates', async () => {
  const node = await bookedNode()
  const agents = Array.from({ length: limits.conflictProposals }, (_, at) => `copy-${at}`)
  for (const agent of agents) node.conflicts.raise({ ...report, agent })
  expect(node.conflicts.raise(report).changed).toBe(false)
  expect(node.conflicts.raise({ ...report, agent: 'copy-0', reason: 'by two days' }).changed).toBe(true)
})

test.for([
  { what: 'a further author', change: { agent: 'bob', reason: 'the card is stolen' } },
  { what: 'a higher severity', change: { severity: 'critical' } },
] as const)('[M40] $what makes a decision on the report stale', async ({ change }) => {
  const node = await bookedNode()
  const id = await node.conflicts.raise(report)
  const { revision } = read(node, id)
  node.conflicts.raise({ ...report, ...change })
  const dismiss = async () => await node.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason: 'no' })
  await expect(dismiss()).rejects.toMatchObject({ code: 'version_mismatch' })
  await decide(node, id, { kind: 'dismiss' })
  expect(node.conflicts.raise({ ...report, ...change }).changed).toBe(false)
  expect(read(node, id).state).toBe('closed')
})

test.for(['before', 'after'])('[M40] a dismissal accepts no higher severity, raised %s it arrives', async (when) => {
  await using fleet = await bookedFleet()
  const [left, right] = fleet.nodes
  const critical = { ...report, severity: 'critical' } as const
  const id = await left.conflicts.raise(report)
  await fleet.converged()
  await fleet.split()
  await decide(left, id, { kind: 'dismiss' })
  if (when === 'before') right.conflicts.raise(critical)
  await fleet.rejoin()
  if (when === 'after') right.conflicts.raise(critical)
  await fleet.converged()
  for (const node of fleet.nodes) expect(read(node, id)).toMatchObject({ state: 'open', severity: 'critical' })
  await decide(left, id, { kind: 'dismiss' })
  await fleet.converged()
  for (const raised of [critical, report]) expect(right.conflicts.raise(raised).changed).toBe(false)
  for (const node of fleet.nodes) expect(read(node, id).state).toBe('closed')
})

test('[M40] a report with the most authors admits a further one that raises its severity', async () => {
  const node = await bookedNode()
  for (let at = 0; at < limits.conflictProposals; at += 1) node.conflicts.raise({ ...report, agent: `copy-${at}` })
  const id = await node.conflicts.raise({ ...report, severity: 'critical' })
  expect(read(node, id).severity).toBe('critical')
  expect(node.conflicts.raise({ ...report, agent: 'bob', severity: 'critical' }).changed).toBe(false)
})

test('[M40] withdrawals do not take the slot of a decision that has accepted a second receipt', async () => {
  const node = await soloNode({ rules: [{ rule: 'effect', prefix: 'order', receipt: 'receipt' }] })
  const order = { space: 's', keys: ['order'] }
  for (const receipt of ['first', 'second']) node.space('s').record('order').set({ receipt })
  await expect.poll(() => allConflicts(node), eventually).toHaveLength(1)
  const id = await node.conflicts.withdraw(order)
  await decide(node, id, { kind: 'keep-both' })
  for (let round = 0; round < 20; round += 1) {
    node.conflicts.raise({ ...order, reason: 'it is late' })
    node.conflicts.withdraw(order)
  }
  node.conflicts.raise({ ...order, reason: 'it is late' })
  await decide(node, id, { kind: 'dismiss' })
  const { decisions } = read(node, id)
  expect([decisions.length, decisions[0]?.choice.kind]).toEqual([16, 'keep-both'])
  expect(read(node, id).state).toBe('closed')
})

test('[M40] a record that is full of decisions keeps them all, and the latest withdrawal', async () => {
  const node = await bookedNode()
  const id = await node.conflicts.withdraw(about)
  const dismissDay = async (day: number): Promise<void> => {
    book(node, 'a', day)
    node.conflicts.raise(report)
    await decide(node, id, { kind: 'dismiss' })
  }
  const kinds = (): string[] => read(node, id).decisions.map(({ choice }) => choice.kind)
  const dismissals = Array.from({ length: 16 }, () => 'dismiss')
  for (let day = 2; day < 18; day += 1) await dismissDay(day)
  book(node, 'a', 18)
  for (let round = 0; round < 3; round += 1) {
    expect(node.conflicts.raise(report).changed).toBe(true)
    node.conflicts.withdraw(about)
    expect(kinds()).toEqual([...dismissals, 'write'])
  }
  await dismissDay(19)
  expect(kinds()).toEqual(dismissals)
})
