/** The lines of the rule that concern concurrent writes and absent hosts. */
import { cluster } from '@skein/testing/cluster'
import { expect, onTestFinished, test } from 'vitest'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'
import { encodeValue } from '../base/encoding/encode-value.ts'
import { pathOf } from '../crdt/cell-model-and-merge.ts'
import { cellKey } from '../crdt/change-set.ts'
import { log } from '../crdt/types/log.ts'
import { changeOf } from '../node/api/transaction.ts'
import { defineSpace, type SpaceHandle, type AgentUndoOptions, type UndoReport } from '../index.ts'

type Write = (left: SpaceHandle, right: SpaceHandle) => unknown

async function incident(prepare: Write) {
  const fleet = await cluster(2, { node: { durability: 'memory' } })
  onTestFinished(() => fleet.close())
  const [left, right] = [fleet.nodes[0].space('s'), fleet.nodes[1].space('s')] as [SpaceHandle, SpaceHandle]
  await prepare(left, right)
  await fleet.converged()
  await nextMillisecond()
  const since = Date.now()
  /** Each write is newer than the one before. */
  async function apart(...writes: readonly Write[]): Promise<void> {
    await fleet.converged()
    await fleet.partition([0], [1], { mode: 'reset' })
    for (const write of writes) {
      await write(left, right)
      await nextMillisecond()
    }
    await fleet.heal()
    await fleet.awaitFullMesh()
    await fleet.converged()
  }
  const undo = (space: SpaceHandle, options: Partial<AgentUndoOptions> = {}): Promise<UndoReport> =>
    space.undo({ by: 'rogue', since, ...options })
  return { fleet, left, right, apart, undo }
}

const rogue = (space: SpaceHandle): SpaceHandle => space.as({ agent: 'rogue' })

test('a concurrent value is uncovered, and a displaced or hidden one is listed', async () => {
  const keys = ['uncovered', 'displaced', 'hidden', 'picked']
  const { fleet, left, apart, undo } = await incident((space) => keys.map((key) => space.record(key).set({ a: 'old' })))
  await apart(
    (space) => [space.record('displaced').set({ a: 'left' }), rogue(space).record('hidden').set({ a: 'BAD' })],
    (_, space) => keys.map((key) => space.record(key).set({ a: 'right' })),
    (space) => ['uncovered', 'displaced', 'picked'].map((key) => rogue(space).record(key).set({ a: 'BAD' })),
  )
  const { conflicts } = fleet.nodes[0]
  const picked = (await Array.fromAsync(conflicts.list())).find((conflict) => conflict.keys.includes('picked'))
  await conflicts.resolve(picked?.id ?? '', {
    revision: picked?.revision ?? '',
    choice: { kind: 'pick', side: 'rogue' },
  })
  const { review } = await undo(left)
  expect(keys.map((key) => left.record(key).get().value)).toEqual(keys.map(() => ({ a: 'right' })))
  expect(review.toSorted((a, b) => a.key.localeCompare(b.key))).toMatchObject([
    { key: 'displaced', cause: 'rival', before: 'left' },
    { key: 'hidden', cause: 'conflict' },
  ])
  expect(left.read('uncovered')?.conflicts).toBeUndefined()
})

test("a value that a decision rejected in favour of the agent's comes back", async () => {
  const keys = ['older', 'newer']
  const { fleet, left, apart, undo } = await incident((space) => keys.map((key) => space.record(key).set({ a: 'old' })))
  await apart(
    (_, space) => space.record('older').set({ a: 'right' }),
    (space) => keys.map((key) => rogue(space).record(key).set({ a: 'BAD' })),
    (_, space) => space.record('newer').set({ a: 'right' }),
  )
  const { conflicts } = fleet.nodes[0]
  for (const { id, revision } of await Array.fromAsync(conflicts.list()))
    await conflicts.resolve(id, { revision, choice: { kind: 'pick', side: 'rogue' } })
  expect((await undo(left)).changes).toEqual(keys.map((key) => ({ key, field: 'a', from: 'BAD', to: 'right' })))
  expect(keys.map((key) => left.record(key).get().value)).toEqual(keys.map(() => ({ a: 'right' })))
})

test('of a scalar and concurrent fields inside it, the fields come back and the scalar is listed', async () => {
  const { left, apart, undo } = await incident((space) => space.record('r').set({ a: 1 }))
  await apart(
    (_, space) => space.record('r').set({ to: { city: 'Oslo' } }),
    (space) => space.record('r').set({ to: 'home' }),
  )
  rogue(left).delete('r')
  for (const restored of [1, 0]) {
    expect(await undo(left)).toMatchObject({
      complete: true,
      counts: { restored },
      review: [{ field: 'to', cause: 'rival', before: 'home' }],
    })
    expect(left.record('r').get().value).toEqual({ a: 1, to: { city: 'Oslo' } })
  }
})

test('an addition that the agent overwrote is restored beside a newer one, so that both can be combined', async () => {
  const { fleet, left, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  await apart(
    (space) => space.record('account').update(() => ({ n: 101 })),
    (_, space) => space.record('account').update(() => ({ n: 120 })),
    (space) =>
      rogue(space)
        .record('account')
        .update(() => ({ n: 5_000 })),
  )
  expect((await undo(left, { amounts: ['n'] })).review).toEqual([])
  const { conflicts } = fleet.nodes[0]
  for await (const { id, revision } of conflicts.list())
    await conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: ['n'] } })
  expect(left.record('account').get().value).toEqual({ n: 121 })
})

test('[M54] an entry that is held for rival states is undone', async () => {
  const { fleet, left, apart, undo } = await incident((space) => space.record('order').set({ status: 'open' }))
  const steps = { open: ['paid', 'cancelled'] }
  fleet.nodes[0].space('s', defineSpace({ rules: [{ rule: 'transition', field: 'status', steps }] }))
  await apart(
    (_, space) => space.record('order').set({ status: 'paid' }),
    (space) => rogue(space).record('order').set({ status: 'cancelled' }),
  )
  expect(() => left.record('order').set({ note: 'held' })).toThrow(/is held/)
  expect((await undo(left)).review).toEqual([])
  await left.record('order').set({ note: 'free' })
  expect(left.record('order').get().value).toEqual({ status: 'paid', note: 'free' })
})

test("another agent's concurrent deletion stays", async () => {
  const { left, right, apart, undo } = await incident((space) => space.record('r').set({ a: 1, b: 2 }))
  await apart(
    (space) => rogue(space).record('r').unset('a'),
    (_, space) => space.delete('r'),
  )
  for (const space of [left, right]) expect((await undo(space)).changes).toEqual([])
})

test('a restored value stays in its conflict, although a newer standing value arrives', async () => {
  await using fleet = await cluster(3, { node: { durability: 'memory' } })
  const [a, b, c] = fleet.nodes.map((node) => node.space('s')) as [SpaceHandle, SpaceHandle, SpaceHandle]
  await a.record('r').set({ by: 'nobody' })
  await fleet.converged()
  await fleet.partition([0], [1], [2], { mode: 'reset' })
  const since = Date.now()
  for (const [by, space] of Object.entries({ a, b, c })) {
    await nextMillisecond()
    await space.record('r').set({ by })
  }
  await nextMillisecond()
  for (const space of [a, b]) await rogue(space).record('r').unset('by')
  await a.undo({ by: 'rogue', since, timeoutMs: 100 })
  await fleet.heal()
  await fleet.awaitFullMesh()
  expect(await a.undo({ by: 'rogue', since })).toMatchObject({ changes: [], review: [{ cause: 'rival', before: 'b' }] })
})

test('[UN3] undos on both sides of a partition are incomplete, and the next corrects or lists what both reversed', async () => {
  const { left, apart, undo } = await incident((space) => {
    space.record('account').set({ n: 100 })
    space.text('text').append('seven days')
  })
  rogue(left).counter('counter').incr(1_000)
  rogue(left).text('text').replace('seven', 'no')
  await rogue(left)
    .record('account')
    .update(() => ({ n: 5_000 }))
  const options = { amounts: ['n'], timeoutMs: 100 }
  await apart(
    async (space) => expect(await undo(space, options)).toMatchObject({ complete: false, absent: ['node-1'] }),
    async (_, space) =>
      expect((await undo(space, options)).review).toMatchObject([{ key: 'text', cause: 'postponed' }]),
  )
  // A suspicion from the partition may still arrive, and make the other host absent for a moment.
  await expect
    .poll(() => undo(left, { amounts: ['n'] }), { timeout: 10_000 })
    .toMatchObject({ complete: true, review: [{ key: 'account', cause: 'conflict' }] })
  expect(['counter', 'text', 'account'].map((key) => left.read(key)?.value)).toEqual([0, 'seven days', { n: 100 }])
})

test('a number that both sides undid is listed, and corrected once it is combined, although it is not named', async () => {
  const { fleet, left, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  await rogue(left)
    .record('account')
    .update(() => ({ n: 5_000 }))
  await apart(
    (space) => undo(space, { timeoutMs: 100 }),
    (_, space) => undo(space, { timeoutMs: 100 }),
  )
  expect((await undo(left)).review).toMatchObject([{ key: 'account', cause: 'conflict' }])
  const { conflicts } = fleet.nodes[0]
  for await (const { id, revision } of conflicts.list())
    await conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: ['n'] } })
  for (let run = 0; run < 2; run++) {
    expect(await undo(left)).toMatchObject({ complete: true, review: [] })
    expect(left.record('account').get().value).toEqual({ n: 100 })
  }
})

test('an amount that one side of a race has undone is not undone on the other side too', async () => {
  const { fleet, left, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  await rogue(left)
    .record('account')
    .update(() => ({ n: 5_000 }))
  await apart(
    (space) => undo(space, { amounts: ['n'], timeoutMs: 100 }),
    (_, space) => space.record('account').update(() => ({ n: 5_007 })),
  )
  expect((await undo(left, { amounts: ['n'] })).review).toMatchObject([{ key: 'account', cause: 'conflict' }])
  const { conflicts } = fleet.nodes[0]
  for await (const { id, revision } of conflicts.list())
    await conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: ['n'] } })
  expect(left.record('account').get().value).toEqual({ n: 107 })
  expect(await undo(left, { amounts: ['n'] })).toMatchObject({ changes: [], review: [] })
})

test('an amount is listed if the changes of the agent cancel out on one side of a race only', async () => {
  const { fleet, left, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  const add = (space: SpaceHandle, amount: number) =>
    space.record('account').update((old) => ({ n: Number(old?.['n']) + amount }))
  await add(rogue(left), 5_000)
  await apart(
    (space) => add(rogue(space), -5_000),
    (space) => add(space, 3),
    (_, space) => add(space, 7),
  )
  expect((await undo(left, { amounts: ['n'] })).review).toMatchObject([{ key: 'account', cause: 'conflict' }])
  const { conflicts } = fleet.nodes[0]
  for await (const { id, revision } of conflicts.list())
    await conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: ['n'] } })
  expect(left.record('account').get().value).toEqual({ n: 110 })
  expect(await undo(left, { amounts: ['n'] })).toMatchObject({ changes: [], review: [] })
})

test('a reversal leaves a transfer alone while one of its amounts is in a race, so that the sum is kept', async () => {
  const keys = ['w', 'x', 'y']
  const { left, apart, undo } = await incident((space) => keys.map((key) => space.record(key).set({ n: 1_000 })))
  const transfer = (space: SpaceHandle, from: string, amount: number) =>
    space.transact((tx) => {
      for (const [key, added] of [
        [from, -amount],
        ['w', amount],
      ] as const)
        tx.record(key).set({ n: Number(tx.record(key).get().value?.['n']) + added })
    })
  const amounts = ['n']
  await transfer(rogue(left), 'x', 500)
  await apart(
    (_, space) => transfer(rogue(space), 'y', 500),
    (_, space) => undo(space, { amounts, timeoutMs: 30 }),
    (space) => undo(space, { amounts, timeoutMs: 30 }),
  )
  await transfer(left, 'x', 7)
  const { review } = await undo(left, { by: 'undo:rogue', amounts })
  expect(keys.map((key) => left.record(key).get().value?.['n'])).toEqual([1_007, 993, 1_000])
  expect(review).toContainEqual(expect.objectContaining({ key: 'w', cause: 'conflict' }))
})

test('a counter is listed if its deletion raced an increment, on whichever node', async () => {
  const { left, right, apart, undo } = await incident((_, space) => space.counter('c').incr(5))
  await apart(
    (space) => rogue(space).delete('c'),
    (_, space) => space.counter('c').incr(2),
  )
  for (const space of [left, right]) {
    expect((await undo(space)).review).toMatchObject([{ key: 'c', cause: 'deleted_counter' }])
    expect(space.read('c')?.value).toBe(7)
  }
})

test('a restored amount is not subtracted on a node where the deletion found nothing to remove', async () => {
  const { right, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  await apart(
    (_, space) => space.record('account').set({ n: 100.5 }),
    async (space) => {
      rogue(space).delete('account')
      await undo(space, { timeoutMs: 100 })
      await space.record('account').update(() => ({ n: 102 }))
    },
  )
  await undo(right, { amounts: ['n'] })
  expect(right.record('account').get().value).toEqual({ n: 102 })
})

test('nodes agree on an amount, whichever of a deletion and a concurrent write they applied first', async () => {
  const { left, right, apart, undo } = await incident((space) => space.record('account').set({ n: 100 }))
  await apart(
    (_, space) => space.record('account').update(() => ({ n: 101 })),
    async (space) => {
      rogue(space).delete('account')
      rogue(space).record('account').set({ n: 5_000 })
      await space.record('account').update(() => ({ n: 5_006 }))
    },
  )
  for (const space of [left, right])
    expect((await undo(space, { amounts: ['n'], dryRun: true })).changes).toMatchObject([{ from: 5_006, to: 106 }])
})

test('both items come back if two nodes appended to a log at the same time', async () => {
  const { left, apart, undo } = await incident(() => undefined)
  // Equal times give both items one cell.
  const append = (space: SpaceHandle, item: string): unknown =>
    space.atomically((tx) =>
      changeOf(tx).repair(space.entry('log'), cellKey(log.id, pathOf([2 ** 51, 0])), [], encodeValue(item), 0),
    )
  await apart((a, b) => [append(a, 'left'), append(b, 'right')])
  rogue(left).delete('log')
  expect(await undo(left)).toMatchObject({ complete: true, review: [] })
  expect(left.log<string>('log').get().value.toSorted()).toEqual(['left', 'right'])
})

test('an undo that went too far back can be reversed on another host, and made again on either', async () => {
  const { fleet, left, right, undo } = await incident((space) => space.record('order').set({ state: 'new' }))
  await rogue(left).record('order').set({ state: 'paid' })
  await rogue(right).counter('counter').incr(5)
  await fleet.converged()
  await nextMillisecond()
  const since = Date.now()
  await rogue(right).record('order').set({ state: 'BAD' })
  await rogue(left).counter('counter').incr(1_000)
  await nextMillisecond()
  await undo(left)
  await right.record('order').set({ note: 'kept' })
  await undo(right, { by: 'undo:rogue' })
  for (const host of [left, right]) {
    expect((await undo(host, { since })).review).toEqual([])
    await fleet.converged()
    for (const space of [left, right]) {
      expect(space.record('order').get().value).toEqual({ state: 'paid', note: 'kept' })
      expect(space.counter('counter').get().value).toBe(5)
    }
  }
})
