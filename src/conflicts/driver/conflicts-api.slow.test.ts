/** The public conflicts API, on real nodes that wrote during a partition. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test, vi } from 'vitest'
import { readEntry } from '../../node/api/untyped-entry-read.ts'
import { openNode } from '../../open/open.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openWsTransport } from '../../transport/ws.ts'
import type { ConflictEvent } from '../record/conflict-events.ts'
import type { ConflictOptions } from './conflict-filter.ts'
import type { ConflictGap } from './conflicts-api.ts'
import { conflictFleet, tasks, until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import { defineSpace } from '../../open/define-space.ts'
import type { SkeinNode } from '../../node/node.ts'
import { Decisions } from '../resolve/decisions.ts'
import { Evaluator } from '../detect/evaluator.ts'
import { partitionedFleet } from '../../../test/support/transport/partition.test-kit.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'

const { clash, open } = conflictFleet({
  store: openMemoryStore,
  transport: () => openWsTransport({ listen: ['ws://127.0.0.1:0'] }),
})

/** Two nodes, with the agents `agent-0` and `agent-1`. `collide` runs `write` on both during a partition, in that order. */
async function partitionedPair(): Promise<{
  readonly nodes: readonly [SkeinNode, SkeinNode]
  readonly collide: (write: (space: SpaceHandle, side: number) => unknown) => Promise<void>
}> {
  const { nodes, partition, heal } = await partitionedFleet(2)
  nodes[0]?.space('s').flag('ready').enable()
  const collide = async (write: (space: SpaceHandle, side: number) => unknown): Promise<void> => {
    await heal()
    partition([0])
    for (const [side, node] of nodes.entries()) {
      // A conditional write is made only once its node has given up on a turn.
      await write(node.space('s'), side)
      // The next side's writes must have later timestamps.
      const nowMs = Date.now()
      await until(() => Date.now() > nowMs + 1 || undefined)
    }
    await heal()
  }
  return { nodes: nodes as [SkeinNode, SkeinNode], collide }
}

test('[M9] a decision on one node closes the conflict on all nodes', async () => {
  const [left, right, conflict] = await clash()
  expect(conflict).toMatchObject({ kind: 'field', state: 'open', keys: ['t-1'] })
  const there = await until(() => right.conflicts.get(conflict.id))
  expect(there.sides.map(({ name }) => name).sort()).toEqual(['agent-a', 'agent-b'])
  const [listed] = await Array.fromAsync(right.conflicts.list({ space: 's', rule: 'field' }))
  expect(listed?.id).toBe(conflict.id)
  const changes = [left, right].map((node) => node.space('s').watch().next())
  const receipt = right.conflicts.resolve(conflict.id, {
    revision: there.revision,
    choice: { kind: 'pick', side: 'agent-a' },
    agent: 'person-1',
    reason: 'asked',
  })
  await receipt.reached({ peers: 1 })
  const closed = await until(() => {
    const current = left.conflicts.get(conflict.id)
    return current?.state === 'closed' ? current : undefined
  })
  expect(closed.decisions).toMatchObject([{ agent: 'person-1', reason: 'asked', choice: { kind: 'pick' } }])
  // The decision's change event tells watchers of the entry that the conflict is closed.
  for (const change of changes) expect((await change).value).toMatchObject({ agent: 'person-1', conflict: false })
  expect(left.space('s').record('t-1').get()).toMatchObject({ value: { status: 'todo' }, concurrent: [] })
  expect(await Array.fromAsync(left.conflicts.list())).toEqual([])
  expect(await Array.fromAsync(left.conflicts.list({ state: 'all' }))).toHaveLength(1)
  expect(await left.conflicts.stats()).toMatchObject([
    {
      space: 's',
      open: 0,
      closed: 1,
      pending: 0,
      rulesVersion: 1,
      rules: ['field', 'effect', 'delete', 'race', 'claim', 'stale', 'text', 'meaning'],
      notEvaluated: [],
    },
  ])
})

test('a watch reports an open conflict without evaluating it again', async () => {
  const [left] = await clash()
  const space = left.space('s')
  await using watch = space.watch({ prefix: 't-1' })
  space.record('t-1').set({ note: 'the status is still in dispute' })
  await expect.poll(async () => (await left.conflicts.stats())[0]?.pending).toBe(0)
  using evaluate = vi.spyOn(Evaluator.prototype, 'evaluate')
  expect((await watch.next()).value).toMatchObject({ key: 't-1', conflict: true })
  expect(evaluate).not.toHaveBeenCalled()
})

test('[M9] a conflict whose entry is deleted is closed, and a later one on the entry has the same id', async () => {
  const { nodes, collide } = await partitionedPair()
  const [node] = nodes
  const events = node.conflicts.watch()
  const next = async (): Promise<unknown> => (await events.next()).value
  await collide((space) => space.record('t').set({ status: space.agent }))
  const { id } = (await next()) as ConflictEvent
  const { revision = '' } = node.conflicts.get(id) ?? {}
  await node.conflicts.ack(id).durable
  expect(await next()).toMatchObject({ change: 'acknowledged', local: true })
  await node.space('s').as({ agent: 'cyd' }).delete('t')
  expect(node.conflicts.get(id)).toMatchObject({ state: 'closed', decisions: [{ agent: 'cyd' }] })
  expect(() => node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })).toThrow('is closed')
  expect(await next()).toMatchObject({ id, change: 'closed', local: true })
  await node.synced({ peers: 1 })
  await collide((space) => space.record('t').set({ status: space.agent }))
  expect(await next()).toMatchObject({ id, change: 'opened' })
  expect(node.conflicts.get(id)).toMatchObject({ stage: 'open', acknowledged: undefined })
})

test('[M9] spaces with equal deltas have different conflicts', async () => {
  const left = await open('agent-a', [])
  const right = await open('agent-b', [])
  for (const name of ['eu', 'us']) {
    left.space(name, tasks).record('t-1').set({ status: 'todo' })
    right.space(name).record('t-1').set({ status: 'done' })
  }
  const events = left.conflicts.watch()
  await open('agent-c', [...left.status().addresses, ...right.status().addresses])
  const idsBySpace = new Map<string, string>()
  for await (const event of events) {
    if (event.change === 'opened') idsBySpace.set(event.space, event.id)
    if (idsBySpace.size === 2) break
  }
  const id = idsBySpace.get('us') ?? ''
  const { revision } = left.conflicts.get(id) ?? { revision: '' }
  await left.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  const all = await Array.fromAsync(left.conflicts.list({ state: 'all' }))
  expect(all.map(({ space, state }) => [space, state])).toEqual([
    ['eu', 'open'],
    ['us', 'closed'],
  ])
})

test('[M22] applications cannot use the agent names of policies and resolvers', async () => {
  const node = await openNode({ memory: true, agent: 'resolver:model' })
  onTestFinished(() => node.close())
  const space = node.space('s', defineSpace({ rules: [{ rule: 'effect', receipt: 'receipt' }] }))
  for (const agent of ['ada', 'bob']) space.as({ agent }).record('t').set({ receipt: agent })
  const [conflict] = await Array.fromAsync(node.conflicts.list())
  const { id = '', revision = '' } = conflict ?? {}
  for (const as of [{}, { agent: 'policy:any' }]) {
    const proposal = { revision, choice: { kind: 'keep-both' }, ...as } as const
    expect(() => node.conflicts.propose(id, proposal)).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
  }
})

test('[M20] conflicts can be acknowledged, assigned, snoozed and proposed on, and listed by stage and owner', async () => {
  const [left, right, { id, revision }] = await clash()
  await until(() => right.conflicts.get(id))
  await right.conflicts.ack(id, { agent: 'ada', reason: 'looking' }).reached({ peers: 1 })
  await until(() => (left.conflicts.get(id)?.acknowledged?.agent === 'ada' ? true : undefined))
  expect(left.conflicts.ack(id, { agent: 'ada' }).changed).toBe(false)
  left.conflicts.assign(id, { to: 'ada', agent: 'boss' })
  left.conflicts.propose(id, {
    revision,
    choice: { kind: 'keep-both' },
    confidence: 0.7,
    agent: 'model',
    reason: 'both are',
  })
  expect(left.conflicts.get(id)).toMatchObject({
    state: 'open',
    stage: 'proposed',
    owner: 'ada',
    proposals: [{ agent: 'model', choice: { kind: 'keep-both' }, confidence: 0.7, reason: 'both are', revision }],
  })
  const count = async (options: ConflictOptions): Promise<number> =>
    (await Array.fromAsync(left.conflicts.list(options))).length
  expect(await count({ owner: 'ada', stage: 'proposed', severity: 'medium', prefix: 't-', overdue: false })).toBe(1)
  for (const none of [
    { owner: 'bob' },
    { stage: 'open' },
    { severity: 'high' },
    { prefix: 'u-' },
    { overdue: true },
    { state: 'closed' },
  ] as const) {
    expect(await count(none)).toBe(0)
  }
  left.conflicts.snooze(id, { forMs: 60_000, agent: 'ada' })
  expect(await count({ stage: 'snoozed' })).toBe(1)
  left.conflicts.snooze(id, { untilMs: 0 })
  left.conflicts.assign(id, { to: null })
  expect(left.conflicts.get(id)).toMatchObject({ stage: 'proposed', owner: undefined, snoozed: undefined })
  await left.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason: 'a test' })
  expect(await count({ stage: 'dismissed' })).toBe(1)
  const rejects = (work: () => unknown, code: string): void => expect(work).toThrow(expect.objectContaining({ code }))
  rejects(() => left.conflicts.ack(id), 'conflict_closed')
  rejects(() => left.conflicts.assign(id, { to: '' }), 'invalid_argument')
  rejects(() => left.conflicts.assign(id, {} as never), 'invalid_argument')
  rejects(() => left.conflicts.snooze(id, { forMs: 1, untilMs: 1 } as never), 'invalid_argument')
  rejects(() => left.conflicts.snooze(id, {} as never), 'invalid_argument')
  rejects(() => left.conflicts.snooze(id, { forMs: 1e15 }), 'invalid_argument')
  const proposal = { revision, choice: { kind: 'dismiss' } } as const
  rejects(() => left.conflicts.propose(id, { ...proposal, confidence: 2 }), 'invalid_argument')
  rejects(() => left.conflicts.propose(id, proposal), 'conflict_closed')
  await expect(count({ stage: 'none' } as never)).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('[M20] a proposal must be based on the current revision and fit the conflict', async () => {
  const [left, , { id, revision }] = await clash()
  const rejects = (work: () => unknown, code: string): void => expect(work).toThrow(expect.objectContaining({ code }))
  rejects(() => left.conflicts.propose(id, { revision: 'old', choice: { kind: 'dismiss' } }), 'version_mismatch')
  rejects(() => left.conflicts.propose(id, { revision, choice: { kind: 'pick' } }), 'invalid_argument')
})

test('[M27] the audit log of each node is complete and intact', async () => {
  const [left, right, { id, revision }] = await clash()
  await until(() => right.conflicts.get(id))
  await right.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, agent: 'ada', reason: 'a test' })
  await until(() => (left.conflicts.get(id)?.state === 'closed' ? true : undefined))
  for (const node of [left, right]) {
    const lines = await Array.fromAsync(node.conflicts.audit({ id, space: 's' }))
    expect(lines.at(-1)).toMatchObject({
      what: 'closed',
      agent: 'ada',
      reason: undefined,
      details: { kind: 'dismiss' },
    })
    expect(lines.map(({ what }) => what)).toContain('opened')
    expect(await Array.fromAsync(node.conflicts.audit({ after: lines.at(-1)?.number ?? 0 }))).toEqual([])
    const { isIntact, lines: count, last } = await node.conflicts.verifyAudit()
    expect({ isIntact, count, last }).toEqual({ isIntact: true, count: lines.length, last: lines.at(-1)?.hash })
  }
})

test('[M9] open conflicts are counted by rule, with the age of the oldest', async () => {
  const [left, right, { id, revision, raisedAt }] = await clash()
  for (const node of [left, right]) {
    await until(() => (node.conflicts.counts.byRule().get('field') === 1 ? true : undefined))
    expect(node.conflicts.counts.oldest().get('medium')).toBeGreaterThanOrEqual(raisedAt - 1000)
  }
  await left.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason: 'a test' })
  await until(() => (right.conflicts.counts.byRule().size === 0 ? true : undefined))
  expect(left.conflicts.counts.byRule().size).toBe(0)
})

/** Opens conflicts on a single node: each of these entries gets a second receipt. */
function payTwice(node: SkeinNode, keys: readonly string[]): void {
  const space = node.space('s', tasks)
  for (const key of keys) for (const receipt of ['r1', 'r2']) space.record(`refund-${key}`).set({ receipt })
}

test('[M9] listing open conflicts reads no closed ones and includes the latest changes', async () => {
  const node = await open('agent-a', [])
  payTwice(node, ['a', 'b', 'c'])
  const ids = async (): Promise<string[]> => (await Array.fromAsync(node.conflicts.list())).map(({ id }) => id)
  const [first, second, third] = (await ids()) as [string, string, string]
  for (const id of [first, third]) {
    const { revision = '' } = node.conflicts.get(id) ?? {}
    await node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  }
  using evidence = vi.spyOn(Decisions.prototype, 'evidence')
  expect(await ids()).toEqual([second])
  expect(await node.conflicts.stats()).toMatchObject([{ open: 1, closed: 2 }])
  expect(evidence.mock.calls.map(([{ id }]) => id)).toEqual([second])
})

test('[M9] purging an entry ends its conflicts', async () => {
  const node = await open('agent-a', [])
  payTwice(node, ['a', 'b'])
  await until(() => (node.conflicts.counts.byRule().get('effect') === 2 ? true : undefined))
  await node.space('s').purge('refund-a')
  expect(node.conflicts.counts.byRule().get('effect')).toBe(1)
  expect(node.space('s').record('refund-b').get().conflicts).toHaveLength(1)
})

test(
  '[M9] resolveAll decides the conflicts that match, and reports why others stay open',
  { tags: 'nightly' },
  async () => {
    const { nodes, collide } = await partitionedPair()
    const [node, other] = nodes
    const space = node.space('s')
    // More than one flush holds.
    const cards = Array.from({ length: 260 }, (_, at) => `card/${at}`)
    space.record('card/deleted').set({ result: 'none' })
    await collide((there, side) => {
      for (const key of [...cards, 'order']) there.record(key).set({ result: there.agent, [there.agent]: true })
      if (side === 0) there.delete('card/deleted')
      else there.record('card/deleted').set({ result: 'late' })
    })
    expect(await node.conflicts.resolveAll({ prefix: 'card/', choice: { kind: 'keep-first' }, agent: 'ops' })).toEqual({
      resolved: cards.length,
      remaining: 1,
      problems: [
        {
          space: 's',
          id: space.record('card/deleted').get().conflicts?.[0],
          message: expect.stringContaining('does not apply') as string,
        },
      ],
    })
    const openKeys = async (): Promise<string[]> =>
      (await Array.fromAsync(other.conflicts.list())).flatMap(({ keys }) => keys).sort()
    await expect.poll(openKeys).toEqual(['card/deleted', 'order'])
    const card = { value: { result: 'agent-0', 'agent-0': true, 'agent-1': true }, concurrent: [] }
    expect(cards.map((key) => other.space('s').record(key).get())).toMatchObject(cards.map(() => card))
    const deletions = await other.conflicts.resolveAll({ choice: { kind: 'pick', side: 'deletion' } })
    expect(deletions).toMatchObject({ resolved: 1, remaining: 1 })
    expect(other.space('s').has('card/deleted')).toBe(false)
  },
)

test('[M22] resolveAll leaves to the approvers what requires a person, and rejects invalid calls', async () => {
  const node = await open('agent-a', [])
  payTwice(node, ['a', 'b'])
  node.space(
    's',
    defineSpace({ version: 2, rules: [{ rule: 'effect', prefix: 'refund-', receipt: 'receipt' }], approvers: ['ops'] }),
  )
  const dismiss = { choice: { kind: 'dismiss' }, reason: 'test payments' } as const
  for (const invalid of [
    { reason: undefined },
    { choice: { kind: 'pick' } },
    { choice: { kind: 'write' } },
    { state: 'all' },
    { prefx: 'x' },
  ]) {
    const call = node.conflicts.resolveAll({ ...dismiss, agent: 'ops', ...invalid } as never)
    await expect(call).rejects.toMatchObject({ code: 'invalid_argument' })
  }
  const problem = { message: expect.stringContaining('must be decided by a person') as string }
  expect(await node.conflicts.resolveAll(dismiss)).toMatchObject({ resolved: 0, problems: [problem, problem] })
  expect(await node.conflicts.resolveAll({ ...dismiss, agent: 'ops' })).toEqual({
    resolved: 2,
    remaining: 0,
    problems: [],
  })
  expect(await node.conflicts.stats({ since: 0 })).toMatchObject([{ open: 0, closedBy: { person: 2 } }])
})

test('preview counts what rules would flag or hold, changes nothing, and agrees with the declaration', async () => {
  const { nodes, collide } = await partitionedPair()
  const [node] = nodes
  const space = node.space('s')
  for (const [at, mail] of ['a', 'a', 'b'].entries()) space.record(`user/${at}`).set({ mail, age: 100 * at })
  await collide((there, side) => there.record('order').set({ status: side === 0 ? 'shipped' : 'cancelled' }))
  const definition = defineSpace({
    rules: [
      { rule: 'unique', prefix: 'user/', field: 'mail', hold: true },
      { rule: 'bound', prefix: 'user/', field: 'age', max: 150, hold: false },
      { rule: 'exclusive', field: 'status', values: [['shipped', 'cancelled']] },
    ],
  })
  const { root } = space.status()
  const { impact } = await node.conflicts.preview('s', definition)
  expect(impact.filter(({ flagged }) => flagged > 0)).toEqual([
    { rule: 'unique', flagged: 2, held: 2 },
    { rule: 'bound', flagged: 1, held: 0 },
    { rule: 'exclusive', flagged: 1, held: 1 },
    { rule: 'field', flagged: 1, held: 0 },
  ])
  const flagged = async (): Promise<string[]> =>
    (await Array.fromAsync(node.conflicts.list())).map(({ rule, keys }) => `${rule} ${keys.join()}`).sort()
  expect([space.status().root, await flagged()]).toEqual([root, ['field order']])
  node.space('s', definition)
  expect(await flagged()).toEqual(['bound user/2', 'exclusive order', 'unique user/0,user/1'])
  await expect(node.conflicts.preview('none', definition)).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('[M9] open conflicts are counted again after a restart, and the audit log continues', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-conflicts-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const listen = 'ws://127.0.0.1:0'
  const first = await openNode({ dir, agent: 'agent-a' })
  first.space('s', tasks).record('t-1').set({ status: 'todo' })
  await first.close()
  await using other = await openNode({ memory: true, listen, agent: 'agent-b' })
  other.space('s').record('t-1').set({ status: 'done' })
  const joined = await openNode({ dir, agent: 'agent-a', join: other.status().addresses })
  await until(() => (joined.conflicts.counts.byRule().get('field') === 1 ? true : undefined))
  const { next } = await joined.conflicts.verifyAudit()
  expect(next).toBeGreaterThan(1)
  await joined.close()
  await using again = await openNode({ dir, agent: 'agent-a' })
  await until(() => (again.conflicts.counts.byRule().get('field') === 1 ? true : undefined))
  const [conflict] = await Array.fromAsync(again.conflicts.list())
  if (conflict === undefined) throw new Error('no conflict')
  again.conflicts.ack(conflict.id)
  expect(await again.conflicts.verifyAudit()).toMatchObject({ isIntact: true, next: next + 1 })
})

test('[M2] a bound applies to the sum over a prefix, even after a restart', async () => {
  const dir = await mkdtemp(join(tmpdir(), 'skein-together-'))
  onTestFinished(() => rm(dir, { recursive: true, force: true }))
  const rules = [{ rule: 'bound', prefix: 'spent-', together: true, max: 100 }] as const
  const definition = defineSpace({ version: 1, rules })
  const before = await openNode({ dir, agent: 'agent-a' })
  before.space('s', definition).counter('spent-a').incr(40)
  await before.close()
  await using left = await openNode({ dir, agent: 'agent-a', listen: ['ws://127.0.0.1:0'] })
  await using right = await openNode({ memory: true, agent: 'agent-b', join: left.status().addresses })
  const there = right.space('s')
  await until(() => (there.counter('spent-a').get().value === 40 ? true : undefined))
  const events = left.conflicts.watch()
  // Both write before either can have received the other's write.
  left.space('s').counter('spent-a').incr(35)
  there.counter('spent-b').incr(35)
  const { id } = (await events.next()).value as ConflictEvent
  expect(left.conflicts.get(id)).toMatchObject({ kind: 'bound', keys: ['spent-a', 'spent-b'], state: 'open' })
})

test('[M2] a write on a stale premise shows what its author read, and what was true by then', async () => {
  const { nodes, collide } = await partitionedPair()
  nodes[0].space('s').record('plan').set({ state: 'go' })
  const { version } = nodes[0].space('s').record('plan').get()
  const send = (space: SpaceHandle, key: string): unknown =>
    space
      .as({ basedOn: { plan: version } })
      .record(key)
      .set({ sent: true })
  await send(nodes[0].space('s'), 'mail-1')
  await collide((space, side) => (side === 0 ? space.record('plan').set({ state: 'stop' }) : send(space, 'mail-2')))
  for (const node of nodes) {
    const conflicts = await Array.fromAsync(node.conflicts.list())
    expect(conflicts).toMatchObject([{ kind: 'stale', keys: ['mail-2', 'plan'] }])
    expect(node.conflicts.get(conflicts[0]?.id ?? '')?.premises).toMatchObject([{ read: 'go', actual: 'stop' }])
  }
})

test('[M10] system entries are hidden from listings, watches and handles', async () => {
  const node = await open('agent-a', [])
  const space = node.space('s', tasks)
  const watch = space.watch()
  space.record('t-1').set({ status: 'todo' })
  expect((await watch.next()).value).toMatchObject({ key: 't-1' })
  await watch.return()
  expect((await Array.fromAsync(space.entries())).map(({ key }) => key)).toEqual(['t-1'])
  expect((await Array.fromAsync(space.entries('.skein/system/'))).map(({ key }) => key)).toEqual([])
  const scanned = await Array.fromAsync(space.scan('', '', (entry) => readEntry(entry)?.key, ''))
  expect(scanned.filter((key) => key !== undefined)).toEqual(['t-1'])
  expect(() => space.record('.skein/system/rules').set({ a: 1 })).toThrow(
    expect.objectContaining({ code: 'invalid_argument' }),
  )
  expect(() => space.delete('.skein/system/rules')).toThrow(expect.objectContaining({ code: 'invalid_argument' }))
})

test('[M9] a watch reports changes, and a gap to a slow reader', async () => {
  const node = await open('agent-a', [])
  const signal = new AbortController()
  const watch = node.conflicts.watch({ signal: signal.signal })
  const event: ConflictEvent = {
    space: 's',
    id: 'x',
    rule: 'field',
    severity: 'low',
    keys: ['k'],
    change: 'opened',
    local: true,
  }
  node.conflicts.publish(event)
  expect((await watch.next()).value).toEqual(event)
  for (let at = 0; at < 3000; at++) node.conflicts.publish(event)
  const first = (await watch.next()).value as ConflictEvent | ConflictGap
  expect(first).toEqual({ change: 'gap' })
  signal.abort()
  const rest = await Array.fromAsync(watch)
  expect(rest.length).toBeLessThan(1100)
})

test('[M9] a watch keeps the process running until it ends', async () => {
  const node = await open('agent-a', [])
  const timers = (): number => process.getActiveResourcesInfo().filter((name) => name === 'Timeout').length
  const signal = new AbortController()
  const watch = node.conflicts.watch({ signal: signal.signal })
  const before = timers()
  const next = watch.next()
  expect(timers()).toBe(before + 1)
  signal.abort()
  expect((await next).done).toBe(true)
  expect(timers()).toBe(before)
})

test('[M9] invalid calls fail with their error codes', async () => {
  const node = await open('agent-a', [])
  node.space('s', tasks)
  const rejects = (work: () => unknown, code: string): void => expect(work).toThrow(expect.objectContaining({ code }))
  rejects(() => node.conflicts.get('x'), 'not_found')
  rejects(() => node.conflicts.get('0'.repeat(32), { space: 'none' }), 'invalid_argument')
  expect(node.conflicts.get('0'.repeat(32))).toBeUndefined()
  const resolution = { revision: '', choice: { kind: 'dismiss' } } as const
  rejects(() => node.conflicts.resolve('0'.repeat(32), resolution), 'not_found')
  rejects(() => node.conflicts.resolve('0'.repeat(32), { choice: { kind: 'dismiss' } } as never), 'invalid_argument')
  rejects(() => node.conflicts.resolve('0'.repeat(32), { revision: '' } as never), 'invalid_argument')
  await expect(node.conflicts.list({ state: 'none' } as never).next()).rejects.toMatchObject({
    code: 'invalid_argument',
  })
  rejects(() => node.space('s', defineSpace({ rules: [{ rule: 'claim' }] })), 'rules_superseded')
  rejects(() => defineSpace({ version: 0 }), 'invalid_argument')
  rejects(() => defineSpace({ rule: [] } as never), 'invalid_argument')
  rejects(() => node.space('s', { rules: [{ rule: 'claim' }] } as never), 'invalid_argument')
  rejects(() => node.space('s', { schema: { '~standard': {} } } as never), 'invalid_argument')
  node.space('s', defineSpace({ rules: [{ rule: 'claim' }], version: 2 }))
  node.space('s', tasks)
  expect(await node.conflicts.stats()).toMatchObject([
    { rulesVersion: 2, rules: ['claim', 'field', 'delete', 'race', 'stale', 'text', 'meaning'] },
  ])
})

test('[M20] an application that declares older rules gets an error event', async () => {
  const codes: string[] = []
  const observer = {
    event: (event: { readonly kind: string; readonly code?: string }) => void codes.push(event.code ?? ''),
  }
  await using node = await openNode({ memory: true, observer })
  node.space('s', defineSpace({ rules: [{ rule: 'field' }], version: 2 }))
  node.space('s', defineSpace({ rules: [{ rule: 'delete' }], version: 1 }))
  await node.flush()
  expect(node.conflicts.rules('s')).toMatchObject({ version: 2, rules: [{ rule: 'field' }] })
  expect(codes.filter((code) => code === 'rules_superseded')).toHaveLength(1)
})
