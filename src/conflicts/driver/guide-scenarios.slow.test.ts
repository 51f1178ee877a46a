/** Ten scenarios whose outcome a reader of the guide and the reference on conflicts must be able to predict. */
import { expect, onTestFinished, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { defineSpace, type SpaceDefinition } from '../../open/define-space.ts'
import { nextMillisecond } from '../../../test/support/next-millisecond.ts'

/** Two nodes, with ada on the first and bob on the second. */
async function pair(definition?: SpaceDefinition) {
  const fleet = await cluster(2)
  onTestFinished(() => fleet.close())
  const [a, b] = [fleet.nodes[0]!, fleet.nodes[1]!]
  const ada = a.space('s', definition).as({ agent: 'ada' })
  await ada.flag('ready').enable()
  await fleet.converged()
  const bob = b.space('s').as({ agent: 'bob' })

  /** Runs the steps during a partition, each later than the one before, and heals it. */
  async function apart(...steps: (() => unknown)[]) {
    await fleet.converged()
    await fleet.partition([0], [1])
    for (const step of steps) {
      await step()
      await nextMillisecond()
    }
    await fleet.heal()
    await fleet.converged()
  }

  /** Summarises the open conflicts, which must be the same on both nodes. */
  async function open() {
    await fleet.converged()
    const [atA, atB] = await Promise.all(
      [a, b].map(async (node) =>
        (await Array.fromAsync(node.conflicts.list())).map(({ keys, rule, sides }) => ({
          keys,
          rule,
          sides: sides.map(({ name }) => name).sort(),
        })),
      ),
    )
    expect(atA).toEqual(atB)
    return atA
  }

  async function pick(side: string) {
    const [conflict] = await Array.fromAsync(a.conflicts.list())
    await a.conflicts.resolve(conflict!.id, { revision: conflict!.revision, choice: { kind: 'pick', side } })
    await fleet.converged()
  }

  return { a, ada, bob, apart, open, pick, read: (key: string) => bob.record(key).get().value }
}

const conflict = (rule: string, keys: string[], sides = ['ada', 'bob']) => ({ keys, rule, sides })
const rejects = (write: () => unknown, error: object) =>
  expect((async () => await write())()).rejects.toMatchObject(error)

test('writes to different fields merge without a conflict', async () => {
  const { ada, bob, apart, open, read } = await pair()
  await ada.record('t').set({ title: 't', status: 'todo' })
  await apart(
    () => ada.record('t').set({ status: 'done', result: 'x' }),
    () => bob.record('t').set({ label: 'urgent' }),
  )
  expect(await open()).toEqual([])
  expect(read('t')).toEqual({ title: 't', status: 'done', result: 'x', label: 'urgent' })
})

async function twoOwners() {
  const nodes = await pair()
  const [ada, bob] = [nodes.ada.record('t'), nodes.bob.record('t')]
  await nodes.apart(
    () => ada.set({ owner: 'ada' }),
    () => ada.set({ progress: 1 }),
    () => ada.set({ progress: 2 }),
    () => bob.set({ owner: 'bob' }),
    () => bob.set({ progress: 9, note: 'n' }),
  )
  expect(await nodes.open()).toEqual([conflict('field', ['t'])])
  expect(nodes.read('t')).toEqual({ owner: 'bob', progress: 9, note: 'n' })
  return nodes
}

test('a pick restores the last value of that side in each disputed field, and keeps the other fields', async () => {
  const { open, pick, read } = await twoOwners()
  await pick('ada')
  expect(await open()).toEqual([])
  expect(read('t')).toEqual({ owner: 'ada', progress: 2, note: 'n' })
})

test('overwriting the disputed fields leaves the conflict open', async () => {
  const { bob, open, read } = await twoOwners()
  await bob.record('t').set({ owner: 'bob', progress: 10 })
  expect(await open()).toEqual([conflict('field', ['t'])])
  expect(read('t')).toEqual({ owner: 'bob', progress: 10, note: 'n' })
})

test('a known change to another field rejects a write with basedOn, but not a plain write', async () => {
  const { ada, bob, open, read } = await pair()
  await ada.record('card').set({ status: 'todo', priority: 1 })
  expect(await open()).toEqual([])
  const basedOn = { card: ada.record('card').get().version }
  await bob.record('card').set({ priority: 2 })
  expect(await open()).toEqual([])
  await rejects(() => ada.as({ basedOn }).record('card').set({ status: 'doing' }), {
    code: 'version_mismatch',
    details: { value: { status: 'todo', priority: 2 } },
  })
  await ada.record('card').set({ status: 'doing' })
  expect(await open()).toEqual([])
  expect(read('card')).toEqual({ status: 'doing', priority: 2 })
})

test('equal concurrent values are a conflict only with basedOn', async () => {
  const { ada, bob, apart, open, read } = await pair()
  for (const key of ['conditional', 'plain']) await ada.record(key).set({ n: 5 })
  await apart(
    ...[ada, bob].map((agent) => async () => {
      const basedOn = { conditional: agent.record('conditional').get().version }
      await agent.as({ basedOn }).record('conditional').set({ n: 6 })
      await agent.record('plain').set({ n: 6 })
    }),
  )
  expect(await open()).toEqual([conflict('race', ['conditional'])])
  expect([read('conditional'), read('plain')]).toEqual([{ n: 6 }, { n: 6 }])
})

test.for(['before', 'after'])('a premise is stale only if it changed first (%s the write)', async (order) => {
  const { ada, bob, apart, open, read } = await pair()
  await ada.record('policy').set({ refunds: 'allowed' })
  const basedOn = { policy: ada.record('policy').get().version }
  const steps = [
    () => bob.record('policy').set({ refunds: 'frozen' }),
    () => ada.as({ basedOn }).record('refund/9').set({ state: 'approved' }),
  ]
  await apart(...(order === 'before' ? steps : steps.toReversed()))
  expect(await open()).toEqual(order === 'before' ? [conflict('stale', ['policy', 'refund/9'])] : [])
  expect([read('policy'), read('refund/9')]).toEqual([{ refunds: 'frozen' }, { state: 'approved' }])
})

test('picking an update over a deletion does not bring back the deleted fields', async () => {
  const { ada, bob, apart, open, pick, read } = await pair()
  await ada.record('t').set({ title: 't', status: 'todo' })
  await apart(
    () => ada.record('t').delete(),
    () => bob.record('t').set({ status: 'doing' }),
  )
  expect(await open()).toEqual([conflict('delete', ['t'], ['bob', 'deletion'])])
  expect(read('t')).toEqual({ status: 'doing' })
  await pick('bob')
  expect(await open()).toEqual([])
  expect(read('t')).toEqual({ status: 'doing' })
})

test('exclusive rejects on one node, holds after a merge, and leaves a field conflict when withdrawn', async () => {
  const lastWriteWins = ['updatedAt']
  const { a, ada, bob, apart, open, read } = await pair(
    defineSpace({
      version: 1,
      rules: [{ rule: 'exclusive', prefix: 'order/', field: 'status', values: [['shipped', 'cancelled']] }],
      lastWriteWins,
    }),
  )
  await ada.record('order/1').set({ status: 'shipped' })
  await rejects(() => ada.record('order/1').set({ status: 'cancelled' }), { code: 'constraint_violation' })

  await apart(
    () => ada.record('order/7').set({ status: 'shipped', updatedAt: 1 }),
    () => bob.record('order/7').set({ status: 'cancelled', updatedAt: 2 }),
  )
  expect(await open()).toEqual([conflict('exclusive', ['order/7'])])
  await rejects(() => bob.record('order/7').set({ note: 'x' }), { code: 'entry_held' })
  expect(read('order/7')).toEqual({ status: 'cancelled', updatedAt: 2 })

  a.space('s', defineSpace({ version: 2, rules: [], lastWriteWins }))
  expect(await open()).toEqual([conflict('field', ['order/7'])])
  await bob.record('order/7').set({ note: 'x' })
  expect(await open()).toEqual([conflict('field', ['order/7'])])
  expect(read('order/7')).toEqual({ status: 'cancelled', updatedAt: 2, note: 'x' })
})

test('a double claim outlasts its release', async () => {
  const { ada, bob, apart, open } = await pair()
  await apart(
    () => ada.claim('deploy').acquire(60_000),
    () => bob.claim('deploy').acquire(60_000),
  )
  expect(await open()).toEqual([conflict('claim', ['deploy'])])
  const { holder, fence } = ada.claim('deploy').get().value!
  await (holder === 'ada' ? ada : bob).claim('deploy').release(fence)
  expect(await open()).toEqual([conflict('claim', ['deploy'])])
  expect(bob.claim('deploy').get().value).toMatchObject({ holder: null })
})

test('unique rejects on one node, and its conflict ends when one of the values changes', async () => {
  const { ada, bob, apart, open, read } = await pair(defineSpace({ rules: [{ rule: 'unique', field: 'email' }] }))
  await ada.record('user/1').set({ email: 'one@example.com' })
  await rejects(() => ada.record('user/2').set({ email: 'one@example.com' }), { code: 'constraint_violation' })

  const user = { email: 'same@example.com' }
  await apart(
    () => ada.record('user/a').set(user),
    () => bob.record('user/b').set(user),
  )
  expect(await open()).toEqual([conflict('unique', ['user/a', 'user/b'])])
  expect([read('user/a'), read('user/b')]).toEqual([user, user])
  await bob.record('user/b').set({ email: 'bob@example.com' })
  expect(await open()).toEqual([])
})
