/**
 * The contract of a space: the same agent code gives the same results on an embedded node and through a client.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, expectTypeOf, test } from 'vitest'
import { z } from 'zod'
import { defineSpace, type AnySpace, type SkeinNode, type SpaceDefinition, type SpaceSchemas } from '../../src/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/index.ts'
import { connect } from './index.ts'

const board = defineSpace({
  schemas: {
    'card/': z.object({
      status: z.enum(['todo', 'doing', 'done']),
      priority: z.number(),
      owner: z.string().optional(),
    }),
  },
  lastWriteWins: ['updatedAt'],
})

/** Turns a call that throws at once, as an embedded node's does, into one that rejects. */
const attempt = async (call: () => unknown): Promise<unknown> => call()

describe.each(['embedded', 'client'] as const)('%s', (kind) => {
  async function setUp(size: number = 1) {
    const stack = new AsyncDisposableStack()
    const fleet = stack.use(await cluster(size))
    const urls = new Map<SkeinNode, string>()
    async function open<Schemas extends SpaceSchemas>(
      agent: string,
      at: number = 0,
      definition?: SpaceDefinition<Schemas>,
    ): Promise<AnySpace<Schemas>> {
      const node = fleet.nodes[at] as SkeinNode
      if (kind === 'embedded') return node.space('board', definition).as({ agent })
      if (!urls.has(node)) urls.set(node, stack.use(await serveNode(node)).server.url)
      return stack.use(await connect({ node: urls.get(node) as string, agent })).space('board', definition)
    }
    const conflicts = async () => {
      await fleet.converged()
      return Array.fromAsync((fleet.nodes[0] as SkeinNode).conflicts.list())
    }
    /** Runs both writes in a partition. The second is the newer, and so the one that a read shows. */
    async function concurrently(older: () => PromiseLike<unknown>, newer: () => PromiseLike<unknown>): Promise<void> {
      await fleet.converged()
      await fleet.partition([0], [1])
      await older()
      await sleep(3)
      await newer()
      await fleet.heal()
      await fleet.converged()
    }
    return { open, conflicts, concurrently, fleet, [Symbol.asyncDispose]: () => stack.disposeAsync() }
  }

  test('get, query rows and live events carry one version, and each can be updated', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    const reads = {
      get: async () => ada.record('card/1').get(),
      first: () => ada.first({ prefix: 'card/' }),
      query: async () => (await ada.query({ prefix: 'card/', select: ['status'] })).rows[0],
      async live() {
        for await (const event of ada.watch({ prefix: 'card/', initial: true })) if (event.kind === 'row') return event
        return undefined
      },
    }
    for (const [name, read] of Object.entries(reads)) {
      await bob.record('card/1').replace({ status: 'todo', title: name })
      const [fresh, stale] = [await read(), await read()]
      expect(fresh?.version, name).toBe((await bob.record('card/1').get()).version)
      await fresh?.update({ status: 'doing' })
      await expect(stale?.update({ status: 'done' }), name).rejects.toMatchObject({
        code: 'version_mismatch',
        details: { key: 'card/1', value: { status: 'doing', title: name } },
      })
      expect((await bob.record('card/1').get()).value).toEqual({ status: 'doing', title: name })
    }
  })

  test('delete with an element points to remove, and leaves the set unchanged', async () => {
    await using it = await setUp()
    const tags = (await it.open('ada')).set('tags')
    await tags.add('a', 'b')
    // @ts-expect-error: JavaScript's own Set takes one.
    expect(() => tags.delete('a')).toThrow('remove(value)')
    expect((await tags.get()).value).toEqual(['a', 'b'])
    await tags.delete()
    expect((await tags.get()).exists).toBe(false)
  })

  test('newest requires a count', async () => {
    await using it = await setUp()
    const log = (await it.open('ada')).log('events')
    await log.append(1, 2, 3)
    expect(await log.newest(2)).toEqual([2, 3])
    await expect(attempt(() => log.newest(undefined as never))).rejects.toThrow('must be a positive integer')
  })

  test('first returns the first row in order, or undefined', async () => {
    await using it = await setUp()
    const cards = await it.open('ada', 0, board)
    const next = () => cards.first({ prefix: 'card/', where: { status: 'todo' }, orderBy: 'priority' })
    expect(await next()).toBeUndefined()
    await cards.record('card/a').set({ status: 'todo', priority: 2 })
    await cards.record('card/b').set({ status: 'todo', priority: 1 })
    const card = await next()
    expectTypeOf(card?.value.status).toEqualTypeOf<'todo' | 'doing' | 'done' | undefined>()
    await card?.update({ status: 'doing', owner: 'ada' })
    expect([card?.key, (await next())?.key]).toEqual(['card/b', 'card/a'])
    // @ts-expect-error The schema types an update.
    await expect(card?.update({ status: 'DONE' })).rejects.toMatchObject({ code: 'schema_violation' })
  })

  test('a read follows its own updates, but not those of others', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const card = await ada.record('card/1').get()
    await card.update({ status: 'todo', owner: { name: 'ada', shift: 1 }, tags: ['a'] })
    await card.update({ status: 'doing', owner: { shift: 2 } })
    await card.update({ tags: undefined })
    await card.update({ status: 'doing' })
    const { value, exists } = await ada.record('card/1').get()
    expect(card).toMatchObject({ value, exists })
    expect(card.value).toEqual({ status: 'doing', owner: { name: 'ada', shift: 2 } })
    await ada.record('card/1').set({ note: 'urgent' })
    await expect(card.update({ status: 'done' })).rejects.toMatchObject({ code: 'version_mismatch' })
  })

  test('an update of a record that was absent, or has been deleted, is rejected', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    const absent = await ada.record('card/1').get()
    await bob.record('card/1').set({ owner: 'bob' })
    await expect(absent.update({ owner: 'ada' })).rejects.toMatchObject({ code: 'version_mismatch' })
    const present = await ada.record('card/1').get()
    await bob.delete('card/1')
    await expect(present.update({ owner: 'ada' })).rejects.toMatchObject({ code: 'version_mismatch' })
    expect(await bob.has('card/1')).toBe(false)
  })

  test('undefined removes a field, in update and in set', async () => {
    await using it = await setUp()
    const record = (await it.open('ada')).record('card/1')
    await record.set({ status: 'doing', owner: 'ada', due: { day: 1 }, note: 'x' })
    await record.set({ note: undefined })
    const card = await record.update(() => ({ owner: undefined, due: { day: undefined } }))
    expect((await record.get()).value).toStrictEqual({ status: 'doing', due: {} })
    expect(card.value).toStrictEqual({ status: 'doing', due: {} })
  })

  test('the function form retries until its write is current', async () => {
    await using it = await setUp()
    const agents = await Promise.all(['ada', 'bob', 'cyd', 'dee'].map((name) => it.open(name)))
    let calls = 0
    const add = (space: AnySpace) =>
      space.record<{ n: number }>('total').update(async (total) => {
        calls++
        await sleep(1)
        return { n: (total?.n ?? 0) + 1 }
      })
    const results = await Promise.all([...agents, ...agents, ...agents].map(add))
    expect(new Set(results.map(({ value }) => value?.n)).size).toBe(12)
    expect((await agents[0]?.record('total').get())?.value).toEqual({ n: 12 })
    expect(calls).toBeGreaterThan(12)
  })

  test('concurrent updates of one read do not overwrite each other', async () => {
    await using it = await setUp()
    const record = (await it.open('ada')).record<{ n: number }>('total')
    await record.set({ n: 0 })
    const total = await record.get()
    const fast = total.update((old) => ({ n: (old?.n ?? 0) + 1 }))
    await total.update((old) => fast.then(() => ({ n: (old?.n ?? 0) + 1 })))
    expect((await record.get()).value).toEqual({ n: 2 })
  })

  test('the function form writes nothing if it returns nothing, throws, or changes its argument', async () => {
    await using it = await setUp()
    const record = (await it.open('ada')).record<{ tags: string[] }>('card/1')
    await record.set({ tags: ['a'] })
    const { version } = await record.get()
    expect(await record.update(() => undefined)).toMatchObject({ value: { tags: ['a'] }, version })
    await expect(record.update(() => Promise.reject(new Error('no model')))).rejects.toThrow('no model')
    await expect(record.update((card) => void card?.tags.push('b'))).rejects.toThrow(TypeError)
    expect(() => record.update({ tags: [] } as never)).toThrow('update needs a read')
    expect((await record.get()).version).toBe(version)
  })

  test('a stale premise ends the function form, since reading the record again cannot repair it', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const policy = await ada.record('policy').get()
    await ada.record('policy').set({ refunds: 'frozen' })
    const refund = ada.as({ basedOn: { policy: policy.version } }).record('refund/9')
    await expect(refund.update(() => ({ state: 'approved' }))).rejects.toMatchObject({ details: { key: 'policy' } })
  })

  test('updates that only a merge can compare are a conflict, which later updates leave open', async () => {
    await using it = await setUp(2)
    const [ada, bob, cyd] = [await it.open('ada', 0, board), await it.open('bob', 1), await it.open('cyd', 0)]
    const note = (space: AnySpace, text: string) => () =>
      space
        .record<{ notes: string[]; updatedAt: string }>('plan')
        .update((plan) => ({ notes: [...(plan?.notes ?? []), text], updatedAt: text }))
    const sides = async () =>
      (await it.conflicts()).flatMap((conflict) => conflict.sides.map(({ name }) => name)).sort()
    await it.concurrently(note(ada, 'a'), note(bob, 'b'))
    expect(await sides()).toEqual(['ada', 'bob'])

    await cyd.record('plan').update((plan) => ({ ...plan, title: 'launch' }))
    expect(await sides()).toEqual(['ada', 'bob'])
    await note(cyd, 'c')()
    expect(await sides()).toEqual(['ada', 'bob'])
    const { value, concurrent } = await cyd.record('plan').get()
    expect(value).toEqual({ notes: ['b', 'c'], updatedAt: 'c', title: 'launch' })
    expect(concurrent.map((write) => write.value)).toEqual([{ path: ['notes'], value: ['a'] }])

    await cyd.record('plan').set({ notes: ['a', 'b', 'c'] })
    expect(await sides()).toEqual(['ada', 'bob'])
  })

  test('an update replaces concurrent values that are no conflict, or whose conflict was dismissed', async () => {
    await using it = await setUp(2)
    const [ada, bob] = [await it.open('ada', 0), await it.open('bob', 1)]
    await it.concurrently(
      () => ada.record('card/1').set({ status: 'todo', owner: 'ada' }),
      () => bob.record('card/1').set({ status: 'todo', owner: 'bob' }),
    )
    const [{ id, revision } = expect.unreachable()] = await it.conflicts()
    await it.fleet.nodes[0]?.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason: 'fine' })
    await ada.record('card/1').update(() => ({ status: 'doing', owner: 'cyd' }))
    expect(await it.conflicts()).toEqual([])
    expect((await ada.record('card/1').get()).concurrent).toEqual([])
  })

  test('a write beside a transaction is an error, since it would outlast a rollback', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const card = await ada.record('card/1').get()
    for (const write of [
      () => card.update({ n: 1 }),
      () => ada.record('card/1').set({ n: 1 }),
      () => ada.delete('card/1'),
    ])
      expect(() => ada.transact(() => void write())).toThrow('every write must go through its argument tx')
    expect(await ada.has('card/1')).toBe(false)
  })

  test('a transaction writes each value as it was at the call', async () => {
    await using it = await setUp()
    const space = await it.open('ada')
    await space.transact((tx) => {
      const stock = { left: 10 }
      for (const sold of [1, 2, 3]) {
        stock.left -= sold
        tx.log('stock').append(stock)
      }
    })
    expect((await space.log('stock').get()).value).toEqual([{ left: 9 }, { left: 7 }, { left: 4 }])
  })

  test('the function form receives the fields that a query did not select', async () => {
    await using it = await setUp()
    const space = await it.open('ada', 0, board)
    await space.record('card/1').set({ status: 'todo', priority: 50 })
    const row = await space.first({ prefix: 'card/', select: ['status'] })
    await row?.update((card) => ({ priority: (card?.priority ?? 0) + 1 }))
    expect((await space.record('card/1').get()).value).toEqual({ status: 'todo', priority: 51 })
  })

  test('calls of hold by one agent exclude each other', async () => {
    await using it = await setUp()
    const space = await it.open('ada')
    const finished = Promise.withResolvers<string>()
    const first = space.claim('deploy').hold(() => finished.promise)
    await expect(space.claim('deploy').hold(() => 'second')).rejects.toMatchObject({ code: 'claim_held' })
    expect(await space.claim('review').hold(() => 'other')).toBe('other')
    finished.resolve('first')
    expect(await first).toBe('first')
    expect(await space.claim('deploy').hold(() => 'third')).toBe('third')
  })

  test('a hold that is aborted while it acquires does not release the claim of the next', async () => {
    await using it = await setUp()
    const claim = (await it.open('ada')).claim('deploy')
    const abort = new AbortController()
    const aborted = claim.hold(() => 'never', { signal: abort.signal })
    abort.abort()
    await expect(aborted).rejects.toThrow('abort')
    expect(await claim.hold(async () => (await claim.get()).value.holder)).toBe('ada')
  })

  test('a program with an older schema is held to the newer one', async () => {
    await using it = await setUp()
    const withField = (version: number, name: string) =>
      defineSpace({ version, schemas: { 'card/': z.object({ [name]: z.string() }) } })
    await (await it.open('ada', 0, withField(2, 'title'))).record('card/1').set({ title: 'x' })
    const old = await it.open('bob', 0, withField(1, 'name'))
    await expect(attempt(() => old.record('card/2').set({ name: 'x' }))).rejects.toMatchObject({
      code: 'schema_violation',
    })
  })

  test('reading an entry as another type is an error', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    await ada.budget('tokens').grant(100)
    const reads = [
      () => ada.counter('tokens').get(),
      () => ada.record('tokens').get(),
      () => ada.text('tokens').get(),
      () => ada.log('tokens').newest(1),
      () => ada.record('tokens').update(() => undefined),
    ]
    for (const read of reads)
      await expect(attempt(read)).rejects.toMatchObject({ code: 'type_mismatch', details: { live: ['budget'] } })
    expect(await ada.counter('other').get()).toMatchObject({ value: 0, exists: false })
  })

  test('an unknown option is an error', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const record = ada.record('card/1')
    await record.set({ status: 'todo' })
    const card = await record.get()
    const typo = { basdOn: card.version } as never
    const calls: [object, string, ...unknown[]][] = [
      [ada, 'as'],
      [ada, 'transact', () => undefined],
      [ada, 'entries'],
      [ada, 'query'],
      [ada, 'first'],
      [ada, 'count'],
      [ada, 'watch'],
      [ada, 'watchKey', 'card/1'],
      [ada, 'history', 'card/1'],
      [ada, 'has', 'card/1'],
      [ada, 'delete', 'card/1'],
      [ada, 'record', 'card/1'],
      [ada, 'counter', 'n'],
      [card, 'update', { status: 'done' }],
      [record, 'update', () => ({ status: 'done' })],
      [record, 'get'],
      [record, 'siblings'],
      [record, 'history'],
      [record, 'watch'],
      [record, 'set', { status: 'done' }],
      [record, 'replace', { status: 'done' }],
      [record, 'unset', 'status'],
      [record, 'delete'],
      [record.set({}), 'reached'],
      [ada.register('r'), 'set', 1],
      [ada.counter('n'), 'incr', 1],
      [ada.flag('f'), 'enable'],
      [ada.flag('f'), 'disable'],
      [ada.log('l'), 'newest', 1],
      [ada.list('i'), 'remove', 0, 1],
      [ada.list('i'), 'move', 0, 0],
      [ada.claim('c'), 'acquire', 1_000],
      [ada.claim('c'), 'renew', 1, 1_000],
      [ada.claim('c'), 'release', 1],
      [ada.claim('c'), 'hold', () => undefined],
      [ada.budget('b'), 'grant', 1],
      [ada.budget('b'), 'spend', 1],
      [ada.budget('b'), 'reserve', 1],
      [ada.budget('b'), 'settle', 'id', 1],
      [ada.budget('b'), 'revoke', 1],
      [ada.text('t'), 'insert', 0, 'x'],
      [ada.text('t'), 'delete', 0, 0],
      [ada.text('t'), 'replace', '', 'x'],
      [ada.text('t'), 'authors'],
      [ada.text('t'), 'read'],
      [ada.text('t'), 'versions'],
      [ada.text('t'), 'saveVersion', 'v'],
      [ada.doc('d'), 'set', ['a'], 1],
      [ada.doc('d'), 'unset', ['a']],
    ]
    const accepted: string[] = []
    for (const [target, method, ...args] of calls) {
      const code = await attempt(async () => {
        const result: unknown = await Reflect.apply(Reflect.get(target, method) as () => unknown, target, [
          ...args,
          typo,
        ])
        if (method === 'entries') await Array.fromAsync(result as AsyncIterable<unknown>)
      }).catch((error: { readonly code?: string }) => error.code)
      if (code !== 'invalid_argument') accepted.push(`${target.constructor.name}.${method}`)
    }
    expect(accepted).toEqual([])
    expect((await Array.fromAsync(ada.entries())).map(({ value }) => value)).toEqual([{ status: 'todo' }])
  })
})

test('two clients without an agent name are two agents', async () => {
  await using fleet = await cluster(1)
  await using it = await serveNode(fleet.nodes[0])
  await using first = await connect({ node: it.server.url })
  await using second = await connect({ node: it.server.url })
  await first.space('board').claim('lock').acquire(60_000)
  await expect(second.space('board').claim('lock').acquire(60_000)).rejects.toMatchObject({ code: 'claim_held' })
})
