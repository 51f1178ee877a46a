/**
 * A caller that has read an entry writes what it changed. A transaction that has not read it writes what it names.
 * Fixes of single cases of this rule have broken others, so all are kept here together.
 */
import { afterAll, describe, expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { mixtureText } from '../../src/conflicts/format.ts'
import { defineSpace, openNode, type AnySpace, type SkeinNode } from '../../src/index.ts'
import { PythonProcess, type PythonForm } from '../../test/support/python-proxy.ts'
import { hasPython } from '../../test/support/python.test-kit.ts'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/index.ts'
import { connect } from './index.ts'

type Tx = Parameters<Parameters<AnySpace['transact']>[0]>[0]
type Work = (space: AnySpace) => unknown

const ttlMs = 3_600_000
const addNote = (old: object | undefined) => ({ ...old, note: 'gift' })

let python: PythonProcess | undefined
afterAll(() => python?.[Symbol.dispose]())

describe.each(['embedded', 'client'] as const)('%s', (kind) => {
  cases(kind)
})
describe.runIf(hasPython)('Python, blocking', () => {
  cases('blocking')
})
// The blocking client is generated from this one, so the gate has already run its logic.
describe.runIf(hasPython)('Python, asyncio', { tags: 'nightly' }, () => {
  cases('asyncio')
})

function cases(kind: 'embedded' | 'client' | PythonForm): void {
  async function setUp(size: 1 | 2) {
    const stack = new AsyncDisposableStack()
    onTestFinished(() => stack.disposeAsync())
    const fleet = stack.use(await cluster(size, { node: (at) => ({ memory: true, agent: at === 0 ? 'ann' : 'bob' }) }))
    const open = async (host: SkeinNode): Promise<AnySpace> => {
      if (kind === 'embedded') return host.space('s')
      const options = { node: stack.use(await serveNode(host)).server.url, agent: host.settings.agent }
      const client = kind === 'client' ? connect(options) : (python ??= new PythonProcess()).connect(kind, options)
      return stack.use(await client).space('s')
    }
    const [ann, bob] = (await Promise.all(fleet.nodes.map(open))) as [AnySpace, AnySpace]
    const node = fleet.nodes[0] as SkeinNode
    const local = node.space('s')
    /** Bob's writes are the newer ones. `local` spares both the wait for a turn. */
    const concurrently = async (ofAnn: Work, ofBob: Work) => {
      await fleet.converged()
      await fleet.partition([0], [1])
      await ofAnn(ann.as({ local: true }))
      await nextMillisecond()
      await ofBob(bob.as({ local: true }))
      await fleet.heal()
      await fleet.converged()
    }
    const conflicts = () => Array.fromAsync(node.conflicts.list())
    return {
      fleet,
      ann,
      bob,
      concurrently,
      conflicts,
      kinds: async () => (await conflicts()).flatMap(({ reasons }) => reasons.map((reason) => reason.kind)),
      valueOf: (key: string) => local.read(key)?.value,
      lastWritten: async (key: string) => (await local.record(key).history()).at(-1)?.changes.map(({ path }) => path),
      expiries: (key: string) =>
        [
          ...new Set(
            local
              .record(key)
              .siblings()
              .map(({ expires }) => expires),
          ),
        ].sort((a, b) => a - b),
    }
  }

  test.for<[string, Work]>([
    ['alone', (space) => space.record('k').update(addNote)],
    ['in a transaction', (space) => space.transact(async (tx) => tx.record('k').update(addNote))],
  ])('[M83] a spread, %s, undoes no change or removal', async ([, spread]) => {
    const { ann, concurrently, kinds, valueOf } = await setUp(2)
    await ann.record('k').set({ status: 'paid', owner: 'cyd', to: { city: 'Rome' }, tags: {} })
    const change = { status: 'shipped', owner: undefined, to: { city: 'Oslo' }, tags: undefined }
    await concurrently((space) => space.record('k').set(change), spread)
    expect([valueOf('k'), await kinds()]).toEqual([{ status: 'shipped', to: { city: 'Oslo' }, note: 'gift' }, []])

    await ann.record('k').unset('note')
    await concurrently((space) => space.record('k').update(() => ({ status: 'lost' })), spread)
    expect([valueOf('k'), await kinds()]).toMatchObject([{ status: 'lost', note: 'gift' }, ['race']])
  })

  test('[M83] nor does it if the field has several equal values', async () => {
    const { concurrently, kinds, valueOf } = await setUp(2)
    const pay: Work = (space) => space.record('k').set({ status: 'paid' })
    await concurrently(pay, pay)
    await concurrently(
      (space) => space.record('k').set({ status: 'shipped' }),
      (space) => space.record('k').update(addNote),
    )
    expect([valueOf('k'), await kinds()]).toEqual([{ status: 'shipped', note: 'gift' }, []])
  })

  test.for(['closed', 'open'])('[M83] an update to %s races one that closes the ticket', async (status) => {
    const { ann, concurrently, kinds, valueOf } = await setUp(2)
    await ann.record('k').set({ status: 'open' })
    await concurrently(
      (space) => space.record('k').update(() => ({ status: 'closed' })),
      (space) => space.record('k').update(() => ({ status })),
    )
    expect([valueOf('k'), await kinds()]).toEqual([{ status: 'closed' }, ['race']])
  })

  test('[M83] connected nodes that confirm a value change nothing, and do not race', async () => {
    const { fleet, ann, bob, kinds } = await setUp(2)
    const { version } = await ann.record('k').create({ status: 'open' })
    await fleet.converged()
    await fleet.delay(5)
    for (let round = 0; round < 5; round++) {
      const writes = [ann, bob].map((space) => space.as({ basedOn: version }).record('k').set({ status: 'open' }))
      await Promise.all(writes)
      for (const write of writes) expect(await write.changed).toBe(false)
    }
    await fleet.converged()
    expect(await kinds()).toEqual([])
  })

  test.for<[string, (tx: Tx, key: string, n: number) => unknown]>([
    ['set', (tx, key, n) => tx.record(key).set({ n })],
    ['replace', (tx, key, n) => tx.record(key).replace({ n })],
    ['registers', (tx, key, n) => tx.register(key).set({ n })],
  ])('[M83] a transaction that does not read stays whole, with %s', async ([, write]) => {
    const { ann, concurrently, kinds, valueOf } = await setUp(2)
    const both = (x: number, y: number) => (space: AnySpace) =>
      space.transact((tx) => {
        write(tx, 'x', x)
        write(tx, 'y', y)
      })
    await both(0, 0)(ann)
    expect(await both(0, 0)(ann).changed).toBe(false)
    await concurrently(both(1, 0), both(0, 1))
    expect([valueOf('x'), valueOf('y'), await kinds()]).toEqual([{ n: 0 }, { n: 1 }, ['field', 'field']])
  })

  test('[M83] so do its additions to sets and flags', async () => {
    const { ann, concurrently, valueOf } = await setUp(2)
    await ann.transact((tx) => {
      tx.set('members').add('cyd')
      tx.flag('active').enable()
    })
    await concurrently(
      (space) =>
        space.transact((tx) => {
          tx.set('members').remove('cyd')
          tx.flag('active').disable()
        }),
      (space) =>
        space.transact((tx) => {
          tx.set('members').add('cyd')
          tx.flag('active').enable()
          tx.set('admins').add('cyd')
        }),
    )
    expect(['members', 'active', 'admins'].map(valueOf)).toEqual([['cyd'], true, ['cyd']])
  })

  test('[M83] a loop that repeats its state writes nothing, even while one field is in dispute', async () => {
    const { ann, concurrently } = await setUp(2)
    await concurrently(
      (space) => space.record('k').set({ a: 1, b: 1 }),
      (space) => space.record('k').set({ a: 2 }),
    )
    expect(await ann.record('k').set({ a: 2, b: 1 }).changed).toBe(false)
    expect(await ann.transact((tx) => void tx.record('k').set({ a: 2, b: 1 })).changed).toBe(false)
  })

  test('a named value does not outlast a later removal in its transaction', async () => {
    const { ann, valueOf } = await setUp(1)
    for (const key of ['x', 'y']) await ann.record(key).set({ a: 1, b: 1 })
    await ann.transact((tx) => {
      for (const key of ['x', 'y']) tx.record(key).set({ a: 1, b: 1 })
      tx.record('x').unset('a')
      tx.delete('y')
    })
    expect([valueOf('x'), valueOf('y')]).toEqual([{ b: 1 }, undefined])
  })

  test('update gives a field exactly its value, and set merges', async () => {
    const { ann, valueOf, lastWritten } = await setUp(1)
    const cart = ann.record('k')
    await cart.set({ items: { pen: 5, ink: { red: 1 }, pad: 2 }, owner: 'cyd' })
    await cart.set({ items: { pen: 6 } })
    const read = await cart.update(() => ({ items: { pen: 6, ink: {}, pad: 2 } }))
    expect(await lastWritten('k')).toEqual([
      ['items', 'ink', 'red'],
      ['items', 'ink'],
    ])
    expect(read.value).toEqual(valueOf('k'))
    await ann.transact(async (tx) => tx.record('k').update(() => ({ items: { pad: 2 } })))
    expect(valueOf('k')).toEqual({ items: { pad: 2 }, owner: 'cyd' })
    const part = await ann.first({ select: ['items.pad'] })
    await expect(async () => part?.update({ items: { pad: 2 } })).rejects.toThrow('only a part')
    // This row does not know what it removes.
    const { rows } = await ann.query({ select: ['owner'] })
    await rows[0]?.update({ items: {} })
    expect(valueOf('k')).toEqual({ items: {}, owner: 'cyd' })
  })

  test('the types of update demand a whole nested object', async () => {
    const { ann } = await setUp(1)
    const order = ann.record<{ to: { city: string; street: string }; items: Record<string, number> }>('k')
    // @ts-expect-error It would lose the street.
    await order.update(() => ({ to: { city: 'Oslo' } }))
    const { value } = await order.update((old) => ({ items: { ...old?.items, pen: undefined } }))
    expect(value?.items).toEqual({})
  })

  test('the preview of a pick marks what stays of the other side', async () => {
    const { ann, concurrently, conflicts } = await setUp(2)
    await ann.record('k').set({ name: 'cyd', to: { street: 'a', city: 'Rome' } })
    await concurrently(
      (space) => space.record('k').update(() => ({ to: { street: 'b', city: 'Rome' } })),
      (space) => space.record('k').update(() => ({ to: { street: 'c', city: 'Oslo' } })),
    )
    const sides = (await conflicts())[0]?.sides ?? []
    expect(sides[0]?.result?.[0]?.value).toEqual({ name: 'cyd', to: { street: 'b', city: 'Oslo' } })
    expect(sides.map(mixtureText)).toEqual(['also keeps to.city from bob', undefined])
  })

  test('[T6] a record that expires still expires whole, unless its writer says otherwise', async () => {
    const { ann, expiries } = await setUp(1)
    const login = ann.record('k')
    await login.create({ user: 'cyd', hits: 0 }, { ttlMs })
    const [end] = expiries('k')
    await login.set({ hits: 1, seen: { by: {} } })
    await login.update(addNote)
    await ann.transact((tx) => {
      tx.record('k').unset('seen')
      tx.record('k').set({ hits: 2, user: 'cyd' })
    })
    expect(expiries('k')).toEqual([end])
    await login.set({ isKnown: true }, { permanent: true })
    await login.update((old) => ({ ...old, isKnown: false }))
    expect(expiries('k')).toEqual([0, end])
    await ann.transact((tx) => {
      tx.record('k').replace({ a: 1 }, { ttlMs })
      tx.record('k').set({ b: 1 })
    })
    expect(expiries('k').map(Math.sign)).toEqual([1])
    await login.replace({ a: 1 })
    expect(expiries('k')).toEqual([0])
    await expect(async () => login.set({ a: 2 }, { ttlMs, permanent: true })).rejects.toMatchObject({
      code: 'invalid_argument',
    })
  })

  // The proxy cannot tell Python that a call comes from inside a function. transactions_test.py has this case.
  if (kind !== 'embedded' && kind !== 'client') return

  test('the function of update cannot use its space, except through a local handle', async () => {
    const { ann, valueOf } = await setUp(1)
    const inside = (work: Work) =>
      ann.record('payer').update(async () => {
        await Promise.resolve()
        await work(ann)
        return { n: 90 }
      })
    const calls: Work[] = [
      (space) => space.record('payee').update(() => ({ n: 10 })),
      (space) => space.record('payee').set({ n: 10 }),
      (space) => space.record('payee').get(),
    ]
    for (const call of calls) await expect(inside(call)).rejects.toThrow('the function of update may run again')
    expect([valueOf('payer'), valueOf('payee')]).toEqual([undefined, undefined])
    await inside((space) => space.as({ local: true }).counter('runs').incr())
    expect([valueOf('payer'), valueOf('runs')]).toEqual([{ n: 90 }, 1])
  })
}

test('a client checks the nested objects of an update as a whole, without what it removes', async () => {
  await using node = await openNode({ memory: true })
  await using served = await serveNode(node)
  await using client = await connect({ node: served.server.url, agent: 'ann' })
  const items = z.record(z.string(), z.number()).refine((each) => Object.keys(each).length > 0)
  const cart = client.space('s', defineSpace({ schemas: { cart: z.object({ items }) } })).record('cart')
  await cart.set({ items: { pen: 1, ink: 2 } })
  await cart.update((old) => ({ items: { ...old?.items, pen: undefined } }))
  await expect(cart.update(() => ({ items: {} }))).rejects.toMatchObject({ code: 'schema_violation' })
  expect((await cart.get()).value).toEqual({ items: { ink: 2 } })
})
