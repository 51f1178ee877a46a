/**
 * The contract of a space: the same agent code gives the same results on an embedded node, through the TypeScript
 * client, and through both Python clients.
 */
import { runInThisContext } from 'node:vm'
import { afterAll, describe, expect, expectTypeOf, test, vi } from 'vitest'
import { z } from 'zod'
import { exportLines } from '../../src/handles/jsonl-export-import.ts'
import type { AgentUndoOptions, AnySpace, SkeinNode, SpaceDefinition, SpaceSchemas } from '../../src/index.ts'
import { defineSpaceForAll, entryTypes, PythonProcess, pythonForms } from '../../test/support/python-proxy.ts'
import { hasPython } from '../../test/support/python.test-kit.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../testing/index.ts'
import { connect, type ClientSpace, type SkeinClient } from './index.ts'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'

const board = defineSpaceForAll({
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

const codeOf = (call: () => unknown): Promise<unknown> =>
  attempt(call).then(
    () => 'no error',
    (error: { readonly code?: string }) => error.code ?? error,
  )

interface Handle {
  get(): Promise<{ readonly value: unknown }>
}

const handleOf = (space: object, type: string, key: string): Handle =>
  Reflect.apply(Reflect.get(space, type) as (key: string) => Handle, space, [key])

const keysOf = (rows: readonly { readonly key: string }[]): string[] => rows.map(({ key }) => key)

async function take<Event>(watch: AsyncIterable<Event>, count: number): Promise<Event[]> {
  const events: Event[] = []
  for await (const event of watch) if (events.push(event) === count) break
  return events
}

/** Longer than any test. */
const claimMs = 3_600_000

let interpreter: PythonProcess | undefined
const python = (): PythonProcess => (interpreter ??= new PythonProcess())
afterAll(() => interpreter?.[Symbol.dispose]())

describe.each(['embedded', 'client'] as const)('%s', (kind) => {
  scenarios(kind)
  scenariosOfTypeScript(kind)
})
describe.runIf(hasPython)('Python, blocking', () => {
  scenarios('blocking')
})
// The blocking client is generated from this one, so the gate has already run its logic.
describe.runIf(hasPython)('Python, asyncio', { tags: 'nightly' }, () => {
  scenarios('asyncio')
})

type Kind = 'embedded' | 'client' | (typeof pythonForms)[number]

async function setUpFor(kind: Kind, size: number) {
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
    return (await clientOf(agent, node)).space('board', definition)
  }
  async function clientOf(agent: string, node: SkeinNode): Promise<SkeinClient> {
    if (!urls.has(node)) urls.set(node, stack.use(await serveNode(node)).server.url)
    const options = { node: urls.get(node) as string, agent }
    return stack.use(
      await (kind === 'client' || kind === 'embedded' ? connect(options) : python().connect(kind, options)),
    )
  }
  /** The API for conflicts on the first node. An embedded one differs in what it need not await. */
  async function conflictsOf(agent: string): Promise<SkeinClient['conflicts']> {
    const node = fleet.nodes[0] as SkeinNode
    return kind === 'embedded' ? (node.conflicts as never) : (await clientOf(agent, node)).conflicts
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
    await nextMillisecond()
    await newer()
    await fleet.heal()
    await fleet.converged()
  }
  return { open, conflictsOf, conflicts, concurrently, fleet, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

function scenarios(kind: Kind): void {
  const setUp = (size: number = 1) => setUpFor(kind, size)

  test("an undo reverses one agent's writes, after a preview that changes nothing", async () => {
    await using it = await setUp()
    const [ada, rogue] = [await it.open('ada'), await it.open('rogue')]
    await ada.record('r').set({ stage: 'lead', credits: 100 })
    const since = Date.now()
    await rogue.record('r').set({ stage: 'lost', credits: 0 })
    await ada.record('r').update(() => ({ credits: 5 }))
    const preview = await ada.undo({ by: 'rogue', since, dryRun: true })
    expect(preview.changes).toEqual([{ key: 'r', field: 'stage', from: 'lost', to: 'lead' }])
    expect(preview.review).toMatchObject([{ field: 'credits', cause: 'builds_on', before: 100, damage: 0, now: 5 }])
    expect(await ada.undo({ by: 'rogue', since, key: 'r', amounts: ['credits'] })).toMatchObject({
      complete: true,
      review: [],
    })
    expect((await ada.record('r').get()).value).toEqual({ stage: 'lead', credits: 105 })
  })

  test('every option of an undo reaches the node', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    await (await it.open('rogue')).record('r').set({ n: 1 })
    // The compiler asks for each new option here. Only a node rejects these values.
    const invalid: Record<Exclude<keyof AgentUndoOptions, 'signal' | 'since'>, unknown> = {
      by: [1],
      until: 1,
      key: 1,
      prefix: 1,
      amounts: [1],
      split: 1,
      dryRun: 1,
      timeoutMs: -1,
    }
    for (const [name, value] of Object.entries(invalid)) {
      const undone = attempt(() => ada.undo({ by: 'rogue', since: 0, [name]: value }))
      await expect(undone, name).rejects.toThrow(new RegExp(`^${name}\\S* must`))
    }
  })

  test('since is a date or milliseconds, and says so to a caller that passes a duration or seconds', async () => {
    await using it = await setUp()
    const [ada, rogue, conflicts] = [await it.open('ada'), await it.open('rogue'), await it.conflictsOf('ada')]
    await rogue.record('r').set({ early: true })
    await rogue.text('t').insert(0, 'early')
    await nextMillisecond()
    const since = new Date()
    await nextMillisecond()
    await rogue.record('r').set({ late: true })
    await rogue.text('t').insert(0, 'late ')
    const calls = [
      (time: Date) => ada.text('t').undo({ agent: 'rogue', since: time }),
      (time: Date) => ada.undo({ by: 'rogue', since: time, key: 'r' }),
      (time: Date) => conflicts.stats({ since: time }),
    ]
    for (const call of calls) {
      for (const mistake of ['10m', 600_000, Math.floor(Date.now() / 1000)])
        await expect(attempt(() => call(mistake as never))).rejects.toThrow(/since must be a date.*milliseconds/i)
      await call(since)
    }
    expect([(await ada.record('r').get()).value, (await ada.text('t').get()).value]).toEqual([{ early: true }, 'early'])
  })

  test('an entry that does not exist reads as the empty value of its type', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const reads = await Promise.all(
      entryTypes.map(async (type) => [type, await handleOf(ada, type, 'k').get()] as const),
    )
    for (const [, read] of reads) expect(read).toMatchObject({ exists: false, version: '', concurrent: [] })
    expect(Object.fromEntries(reads.map(([type, { value }]) => [type, value]))).toEqual({
      register: undefined,
      record: undefined,
      counter: 0,
      set: [],
      flag: false,
      log: [],
      list: [],
      claim: { holder: null, fence: 0, until: 0 },
      budget: expect.objectContaining({ granted: 0, available: 0, rights: {} }) as unknown,
      text: '',
      doc: {},
    })
    expect([await ada.has('k'), await ada.delete('k').changed]).toEqual([false, false])
  })

  test('each type has its operations', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const [record, set, list] = [ada.record('record'), ada.set('set'), ada.list('list')]
    const [log, text, doc] = [ada.log('log'), ada.text('text'), ada.doc('doc')]
    await Promise.all([
      ada.register('register').set(null),
      record.replace({ a: 1, b: { c: 2, d: 3 }, e: null, scan: Uint8Array.of(0, 255) }),
      record.unset('a', ['b', 'c']),
      ada.counter('counter').incr(),
      ada.counter('counter').incr(2),
      set.add('a', 'b', { c: 1 }),
      set.remove('a'),
      set.removePermanently('b'),
      ada.flag('flag').disable({ wins: 'disable' }),
      ada.flag('flag').enable(),
      log.append(1, 2),
      log.appendKeeping(10, 3),
      list.insert(0, 'a', 'b', 'c'),
      list.move(0, 2),
      list.remove(0, 1),
      text.insert(0, '🧶 is open!'),
      // Positions count as the strings of each language do.
      text.delete(kind === 'embedded' || kind === 'client' ? 10 : 9, 1),
      text.replace('open', 'done'),
      doc.set(['title'], 'Plan'),
      doc.set(['draft'], true),
      doc.unset(['draft']),
      ada.counter('gone').incr(),
      ada.counter('gone').delete(),
    ])
    const values = {
      register: null,
      record: { b: { d: 3 }, e: null, scan: Uint8Array.of(0, 255) },
      counter: 3,
      set: [{ c: 1 }],
      flag: true,
      log: [1, 2, 3],
      list: ['c', 'a'],
      text: '🧶 is done',
      doc: { title: 'Plan' },
    }
    const listed = await Array.fromAsync(ada.entries())
    expect(Object.fromEntries(listed.map(({ key, value }) => [key, value]))).toEqual(values)
    for (const [type, value] of Object.entries(values))
      expect((await handleOf(ada, type, type).get()).value, type).toEqual(value)
    expect(keysOf(await Array.fromAsync(ada.entries({ prefix: 'l', limit: 1 })))).toEqual(['list'])
  })

  test('a read and the history name the writer, and a repeated write changes nothing', async () => {
    await using it = await setUp()
    const card = (await it.open('ada')).as({ agent: 'scout', reason: 'für Ada' }).record('card/1')
    const changed = [card.set({ status: 'todo' }).changed, card.set({ status: 'todo' }).changed]
    expect(await Promise.all(changed.map(async (each) => each))).toEqual([true, false])
    expect(await card.get()).toMatchObject({ key: 'card/1', exists: true, by: { agent: 'scout' } })
    expect(await card.history()).toMatchObject([{ agent: 'scout', reason: 'für Ada' }])
    expect(await card.siblings()).toMatchObject([{ value: 'todo' }])
    const write = card.set({ status: 'done' })
    await write
    expect(await codeOf(() => write.reached({ peers: 1, timeoutMs: 1 }))).toBe('replication_timeout')
  })

  test('a text has Markdown, versions, authors and undo', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    const memo = ada.text('memo')
    await memo.replace('', '# Pay **now**', { format: 'markdown', schema: ['tiptap'] })
    await memo.saveVersion('draft')
    await bob.text('memo').replace('now', 'later')
    expect(await memo.versions()).toMatchObject([{ name: 'draft' }])
    expect(await memo.read({ versionName: 'draft' })).toBe('Pay now')
    expect(await memo.authors()).toMatchObject([{ agent: 'ada' }, { agent: 'bob' }])
    expect((await memo.undo({ agent: 'bob' })).edits).toBeGreaterThan(0)
    await memo.replace('now', 'never')
    await memo.restoreVersion('draft')
    await memo.deleteVersion('draft')
    await ada.text('copy').update(await memo.read({ format: 'yjs' }))
    expect([await ada.text('copy').read({ format: 'markdown' }), await memo.versions()]).toEqual(['# Pay **now**', []])
  })

  test('a claim has one holder, whose fence guards a transaction', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    const lock = ada.claim('lock')
    const deploy = (fence: number) => () =>
      ada.transact((tx) => {
        tx.claim('lock').check(fence)
        tx.counter('deploys').incr()
      })
    const { fence } = await lock.acquire(claimMs)
    expect(await lock.renew(fence, claimMs)).toMatchObject({ holder: 'ada', fence })
    for (const rival of [lock, bob.claim('lock')]) expect(await codeOf(() => rival.acquire(claimMs))).toBe('claim_held')
    expect(await codeOf(() => lock.forget())).toBe('claim_held')
    await deploy(fence)()
    await lock.release(fence)
    expect((await bob.claim('lock').acquire(claimMs)).fence).toBe(fence + 1)
    expect(await codeOf(deploy(fence))).toBe('stale_fence')
    expect((await ada.counter('deploys').get()).value).toBe(1)
  })

  test('hold excludes others, and releases its claim if its work fails', async () => {
    await using it = await setUp()
    const [lock, rival] = [(await it.open('ada')).claim('lock'), (await it.open('bob')).claim('lock')]
    const work = async (_signal: AbortSignal, fence: number) => {
      const codes = [await codeOf(() => rival.acquire(claimMs)), await codeOf(() => lock.hold(() => 'nested'))]
      throw new Error(`${fence} ${codes.join()}`)
    }
    await expect(lock.hold(work, { ttlMs: claimMs })).rejects.toThrow('1 claim_held,claim_held')
    expect(await rival.hold((_signal, fence) => fence, { ttlMs: claimMs })).toBe(2)
  })

  test('a budget is created once, and is not overspent', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const tokens = ada.budget('tokens')
    await tokens.grantOnce(100)
    await tokens.grantOnce(100)
    await tokens.spend(10)
    await tokens.settle((await tokens.reserve(50, { ttlMs: claimMs })).id, 30)
    await tokens.refund((await tokens.reserve(20)).id)
    await tokens.reimburse(3)
    await tokens.revoke(2)
    expect(await codeOf(() => tokens.spend(62, { waitMs: claimMs }))).toBe('budget_exceeded')
    expect((await tokens.get()).value).toMatchObject({ available: 61, held: 0 })
    await ada.budget('yearly').refill({ amount: 5, every: '0 0 1 1 *', timeZone: 'Europe/Rome' })
    expect(await ada.has('yearly')).toBe(true)
  })

  test.each([1, 5])('a transaction that is overtaken by a payment of %i decides again', async (paid) => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    await ada.counter('balance').incr(10)
    const [hasRead, hasPaid] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const declined = new Error('insufficient funds')
    const payment = ada.transact(async (tx) => {
      const { value } = await tx.counter('balance').get()
      hasRead.resolve()
      await hasPaid.promise
      if (value < 7) throw declined
      void tx.counter('balance').incr(-7)
      return (await tx.counter('balance').get()).value
    })
    await hasRead.promise
    await bob.counter('balance').incr(-paid)
    hasPaid.resolve()
    expect(await Promise.resolve(payment).catch((error: unknown) => error)).toBe(paid === 1 ? 2 : declined)
    expect((await ada.counter('balance').get()).value).toBe(paid === 1 ? 2 : 5)
  })

  test('a transaction is applied as a whole, and only on its premises', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    await ada.record('card/1').set({ status: 'todo' })
    const basedOn = { 'card/1': (await ada.record('card/1').get()).version }
    const finish = () =>
      ada.transact(
        (tx) => {
          tx.counter('done').incr()
          tx.delete('card/1')
        },
        { basedOn },
      )
    const invalid = () =>
      ada.transact((tx) => {
        tx.counter('done').incr()
        tx.list('empty').remove(0, 1)
      })
    expect(await codeOf(invalid)).toBe('out_of_range')
    await finish()
    expect(await codeOf(finish)).toBe('version_mismatch')
    expect(await Array.fromAsync(ada.entries())).toMatchObject([{ key: 'done', value: 1 }])
    expect(await ada.transact(() => undefined).changed).toBe(false)
  })

  test('a query filters, sorts, selects and continues', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    expect([(await ada.query({})).rows, await ada.count()]).toEqual([[], 0])
    for (const at of [0, 1, 2, 3]) await ada.record(`job/${at}`).set({ status: 'failed', at })
    const query = { prefix: 'job/', where: { at: { gt: 0 } }, orderBy: 'at', order: 'desc', select: ['at'] } as const
    const { rows, cursor = '' } = await ada.query({ ...query, limit: 1 })
    expect(rows.map(({ key, value }) => [key, value])).toEqual([['job/3', { at: 3 }]])
    expect(keysOf((await ada.query({ ...query, cursor })).rows)).toEqual(['job/2', 'job/1'])
    expect(await ada.count({ where: { at: { in: [1, 3, 5] } } })).toBe(2)
    expect((await ada.query({ where: { stauts: 'failed' } })).missingFields).toEqual(['stauts'])
  })

  test('a watch starts before later writes, and resumes from a token', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    await ada.counter('w/0').incr()
    const [changes, ofOne] = [ada.watch({ prefix: 'w/' }), ada.watchKey('w/2', { values: true })]
    await Promise.all([ada.counter('other').incr(), ada.record('w/1').set({ size: 1 })])
    await ada.register('w/2').set({ title: 'Plan' })
    await ada.delete('w/1')
    const [first = expect.unreachable()] = await take(changes, 1)
    expect(first).toMatchObject({ kind: 'change', key: 'w/1', agent: 'ada', deleted: false })
    expect(await take(ofOne, 1)).toMatchObject([{ key: 'w/2', value: { title: 'Plan' } }])
    const later = await take(ada.watch({ prefix: 'w/', since: first.token }), 2)
    expect(later).toMatchObject([{ key: 'w/2' }, { key: 'w/1', deleted: true }])
  })

  test('a live query reports what enters, changes and leaves', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    await bob.record('job/1').set({ status: 'failed' })
    const steps = [
      () => bob.record('job/2').set({ status: 'failed' }),
      () => bob.record('job/2').set({ attempts: 2 }),
      () => bob.record('job/1').set({ status: 'done' }),
    ]
    const events: unknown[] = []
    for await (const event of ada.watch({ where: { status: 'failed' }, initial: true })) {
      events.push(event)
      if (event.kind === 'leave') break
      if (event.kind !== 'row') await steps.shift()?.()
    }
    expect(events).toMatchObject([
      { kind: 'row', key: 'job/1' },
      { kind: 'ready' },
      { kind: 'enter', key: 'job/2' },
      { kind: 'update', key: 'job/2', value: { attempts: 2 } },
      { kind: 'leave', key: 'job/1' },
    ])
  })

  test('a conflict is watched, listed and decided', async () => {
    await using it = await setUp(2)
    const [ada, bob, conflicts] = [await it.open('ada', 0), await it.open('bob', 1), await it.conflictsOf('cyd')]
    const events = conflicts.watch()
    // This response follows the start of the watch.
    await conflicts.stats()
    await it.concurrently(
      () => ada.record('card/1').set({ owner: 'ada' }),
      () => bob.record('card/1').set({ owner: 'bob' }),
    )
    const [expected = expect.unreachable()] = await it.conflicts()
    const { id, revision } = expected
    expect(await take(events, 1)).toMatchObject([{ id }])
    expect(await Array.fromAsync(conflicts.list({ space: 'board', prefix: 'card/' }))).toEqual([expected])
    expect(await ada.record('card/1').get()).toMatchObject({ value: { owner: 'bob' }, conflicts: [id] })
    const choice = { kind: 'pick', side: 'ada' } as const
    await conflicts.ack(id)
    await conflicts.assign(id, { to: 'cyd' })
    await conflicts.snooze(id, { forMs: claimMs })
    await conflicts.propose(id, { revision, choice })
    expect(await conflicts.resolve(id, { revision, choice, reason: 'she began' })).toBe('closed')
    expect((await ada.record('card/1').get()).value).toEqual({ owner: 'ada' })
    expect(await conflicts.get(id)).toMatchObject({ state: 'closed', decisions: [{ reason: 'she began' }] })

    const raised = await conflicts.raise({ space: 'board', keys: ['card/1'], reason: 'again', severity: 'high' })
    expect(await conflicts.get(raised)).toMatchObject({ state: 'open', severity: 'high' })
    expect(await conflicts.withdraw({ space: 'board', keys: ['card/1'] })).toBe(raised)
    expect(await conflicts.get(raised)).toMatchObject({ state: 'closed' })
    expect(await conflicts.withdraw({ space: 'board', keys: ['card/1', 'absent'] }).changed).toBe(false)
    await conflicts.raise({ space: 'board', keys: ['card/1'], reason: 'once more' })
    expect(await conflicts.resolveAll({ space: 'board', choice: { kind: 'keep-both' } })).toMatchObject({ resolved: 1 })
  })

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

  test('newest requires a count', async () => {
    await using it = await setUp()
    const log = (await it.open('ada')).log('events')
    await log.append(1, 2, 3)
    expect(await log.newest(2)).toEqual([2, 3])
    expect(await codeOf(() => log.newest(0))).toBe('invalid_argument')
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
    expect(card.value).toEqual({ status: 'doing', owner: { shift: 2 } })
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
    const collided = Promise.withResolvers<void>()
    const add = (space: AnySpace) =>
      space.record<{ n: number }>('total').update(async (total) => {
        if (++calls === 2) collided.resolve()
        await collided.promise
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

  test('create has one winner, and never changes a record that exists', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const codes = await Promise.all([1, 2, 3].map((by) => codeOf(() => ada.record('page').create({ by }))))
    expect(codes.toSorted((a, b) => String(a).localeCompare(String(b)))).toEqual([
      'no error',
      'version_mismatch',
      'version_mismatch',
    ])
    await expect(ada.record('page').create({ by: 4 })).rejects.toThrow('page already exists')
    const createIn = (key: string) =>
      ada.transact(async (tx) => {
        await tx.record(key).create({ by: 5 })
      })
    await expect(createIn('page')).rejects.toThrow('page already exists')
    expect((await ada.record('page').get()).value).toEqual({ by: codes.indexOf('no error') + 1 })
    await createIn('other')
    expect((await ada.record('other').get()).value).toEqual({ by: 5 })
    await ada.delete('page')
    const created = await ada.record('page').create({ by: 6 })
    expect(await created.update({ done: true })).toMatchObject({ exists: true, value: { by: 6, done: true } })
    expect(await codeOf(() => ada.record('empty').create({}))).toBe('invalid_argument')
  })

  test('a time to live belongs to its own write, also in a transaction', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const options = { ttlMs: claimMs }
    await ada.record('a').create({ n: 1 }, options)
    await ada.record('b').replace({ n: 1 }, options)
    await ada.register('c').set(1, options)
    await ada.flag('d').enable(options)
    await ada.transact((tx) => {
      tx.record('e').set({ n: 1 }, options)
      tx.record('f').set({ n: 1 })
    })
    const handles = [
      ada.record('a'),
      ada.record('b'),
      ada.register('c'),
      ada.flag('d'),
      ada.record('e'),
      ada.record('f'),
    ]
    const expiring = handles.map(async (handle) => (await handle.siblings()).map(({ expires }) => expires > 0))
    expect((await Promise.all(expiring)).flat()).toEqual([true, true, true, true, true, false])
    expect(await codeOf(() => ada.register('c').set(2, { ttlMs: 0 }))).toBe('invalid_argument')
  })

  test('has compares by content, and in a transaction is a read that sees its writes', async () => {
    await using it = await setUp()
    const [ada, bob] = [await it.open('ada'), await it.open('bob')]
    const seen = ada.set('seen')
    expect(await seen.has('a')).toBe(false)
    const elements = [null, Uint8Array.of(1), { a: 1, b: 2 }, 'gone']
    await seen.add(...elements)
    await seen.removePermanently('gone')
    const answers = [...elements, { b: 2, a: 1 }].map(async (value) => seen.has(value))
    expect(await Promise.all(answers)).toEqual([true, true, true, false, true])
    const runs: boolean[][] = []
    await ada.transact(async (tx) => {
      const hasRival = await tx.set('new').has('rival')
      await tx.set('new').add('own')
      runs.push([hasRival, await tx.set('new').has('own')])
      if (!hasRival) await bob.as({ local: true }).set('new').add('rival')
    })
    expect(runs).toEqual([
      [false, true],
      [true, true],
    ])
    await ada.counter('n').incr()
    expect(await codeOf(() => ada.set('n').has(1))).toBe('type_mismatch')
  })

  test('append adds to the end, and incr returns the total', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const [list, text, counter] = [ada.list('l'), ada.text('t'), ada.counter('n')]
    await Promise.all([list.append(1, 2), list.append(3), text.append('😀\n'), text.append('b')])
    expect([(await list.get()).value, (await text.get()).value]).toEqual([[1, 2, 3], '😀\nb'])
    expect(await Promise.all([counter.incr(), counter.incr(0), counter.incr(-1)])).toEqual([1, 1, 0])
  })

  test('the function form writes nothing if it returns nothing or throws', async () => {
    await using it = await setUp()
    const record = (await it.open('ada')).record<{ tags: string[] }>('card/1')
    await record.set({ tags: ['a'] })
    const { version } = await record.get()
    expect(await record.update(() => undefined)).toMatchObject({ value: { tags: ['a'] }, version })
    await expect(record.update(() => Promise.reject(new Error('no model')))).rejects.toThrow('no model')
    await expect(attempt(() => record.update({ tags: [] } as never))).rejects.toThrow('update needs a read')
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
      await expect(attempt(() => ada.transact(() => void write()))).rejects.toThrow('must go through its argument tx')
    expect(await ada.has('card/1')).toBe(false)
  })

  test('the function form receives the fields that a query did not select', async () => {
    await using it = await setUp()
    const space = await it.open('ada', 0, board)
    await space.record('card/1').set({ status: 'todo', priority: 50 })
    const row = await space.first({ prefix: 'card/', select: ['status'] })
    await row?.update((card) => ({ priority: (card?.priority ?? 0) + 1 }))
    expect((await space.record('card/1').get()).value).toEqual({ status: 'todo', priority: 51 })
  })

  test('a program with an older schema is held to the newer one', async () => {
    await using it = await setUp()
    const withField = (version: number, name: string) =>
      defineSpaceForAll({ version, schemas: { 'card/': z.object({ [name]: z.string() }) } })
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
}

test('one name in place of a list of spaces is not taken for its letters', async () => {
  await using it = await setUpFor('client', 1)
  const node = it.fleet.nodes[0] as SkeinNode
  await using served = await serveNode(node)
  await using client = await connect({ node: served.server.url })
  await client.space('board').record('r').set({ n: 1 })
  const spaces = 'board' as never
  await Promise.all([node.synced({ spaces }), client.synced({ spaces })])
  expect(await Array.fromAsync(exportLines(client, { spaces }))).toHaveLength(1)
})

/** These depend on the language. `clients/python/tests/client_test.py` has those of Python. */
function scenariosOfTypeScript(kind: Kind): void {
  const setUp = () => setUpFor(kind, 1)

  test('the function of update may change its argument if it returns the change, also outside strict mode', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const sloppy = (body: string) => runInThisContext(`(old) => { ${body} }`) as () => undefined
    const updates = [
      (decide: () => undefined) => ada.record('r').update(decide),
      (decide: () => undefined) =>
        ada.record('r').update(async (...old) => Reflect.apply(decide, undefined, old) as never),
      (decide: () => undefined) => ada.transact((tx) => tx.record('r').update(decide)),
    ]
    for (const update of updates) {
      await ada.record('r').replace({ n: 1, tags: ['a'], owner: { name: 'ada', team: 'x' }, scan: Uint8Array.of(1) })
      await update(sloppy("old.n++; old.tags.push('b'); delete old.owner.team; old.scan[0] = 2; return old"))
      for (const lost of [
        'old.n++',
        'old.scan[0] = 3',
        'old.owner.name = 1; return { n: 5 }',
        'delete old.n; return old',
      ])
        await expect(update(sloppy(lost)), lost).rejects.toThrow('in its argument, which writes nothing')
      const { value } = await ada.record('r').get()
      expect(value).toEqual({ n: 2, tags: ['a', 'b'], owner: { name: 'ada' }, scan: Uint8Array.of(2) })
    }
  })

  test('tasks.next takes one name or a list', async () => {
    await using it = await setUp()
    const { tasks } = (await it.open('ada')) as unknown as ClientSpace
    for (const id of ['fetch/1', 'parse/1']) await tasks.add(id, { input: 1 })
    expect([await tasks.next('parse'), await tasks.next(['parse', 'fetch'])]).toMatchObject([
      { id: 'parse/1' },
      { id: 'fetch/1' },
    ])
    await expect(tasks.next({ name: 'fetch' } as never)).rejects.toThrow('names must be a name or a list of names')
    await expect(tasks.next('fetch', 'parse' as never)).rejects.toThrow('options must be an object')
  })

  test('mistakes in the use of a handle are errors', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const record = ada.record<{ tags: string[] }>('card/1')
    await record.set({ tags: ['a'] })
    await expect(record.update((card) => void card?.tags.push('b'))).rejects.toThrow('changed tags in its argument')
    expect(() => record.update({ tags: [] } as never)).toThrow('update needs a read')
    expect(() => ada.transact(() => void record.delete())).toThrow(
      'every read and write must go through its argument tx',
    )
    await expect(attempt(() => ada.log('l').newest(undefined as never))).rejects.toThrow('must be a positive integer')
    expect((await record.get()).value).toEqual({ tags: ['a'] })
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

  test('a hold that is aborted while it acquires gives the claim back', async () => {
    await using it = await setUp()
    const claim = (await it.open('ada')).claim('deploy')
    const abort = new AbortController()
    const aborted = claim.hold(() => 'never', { signal: abort.signal })
    abort.abort()
    await expect(aborted).rejects.toThrow('abort')
    const holder = () => claim.hold(async () => (await claim.get()).value.holder)
    expect(await vi.waitFor(holder, { timeout: 20_000 })).toBe('ada')
  })

  test('a wrong guess is answered with the right call', async () => {
    await using it = await setUp()
    const ada = await it.open('ada')
    const guesses: [object, string, unknown[], string][] = [
      [ada, 'set', ['k', 1], 'register(key).set(value)'],
      [ada, 'list', [{ prefix: 'k' }], 'entries({ prefix })'],
      [ada, 'count', ['k'], '{ prefix, where'],
      [ada.record('k'), 'set', [{ a: 1 }, { ttl: 5 }], 'set(fields, { ttlMs })'],
      [ada.record('k'), 'set', ['a', 1], 'set(fields, { ttlMs })'],
      [ada.set('k'), 'add', ['a', { ttlMs: 5 }], 'space.as({ ttlMs })'],
      [ada.list('k'), 'remove', [3], 'remove(at, count)'],
      [ada.claim('k'), 'acquire', [{ ttl: 5 }], 'acquire(30_000)'],
      [ada.claim('k'), 'hold', [{ ttlMs: 5 }], 'hold(work, { ttlMs })'],
    ]
    for (const [target, method, args, advice] of guesses)
      await expect(
        attempt(() => Reflect.apply(Reflect.get(target, method) as () => unknown, target, args)),
      ).rejects.toThrow(advice)
    expect(() => void Reflect.get(ada.set('k'), 'size')).toThrow('get()')
    await expect(ada.transact(async (tx) => (await tx.counter('k').incr()) > 5)).rejects.toThrow(
      'tx.counter(key).get()',
    )
    expect(await ada.transact(async (tx) => tx.counter('k').incr())).toBe(1)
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
      [record, 'create', { status: 'done' }],
      [ada, 'entries', 'card/'],
      [ada, 'run', 'f', 'flag', 'enable'],
      [Reflect.get(ada, 'tasks') as object, 'next', ['job']],
      [Reflect.get(ada, 'tasks') as object, 'list'],
      [ada, 'query', {}],
      [ada, 'first', {}],
      [ada, 'count', {}],
      [ada, 'watch', {}],
      [ada.set('s'), 'has', 1],
      [ada.text('t'), 'append', 'x'],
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
}

test('two clients without an agent name are two agents', async () => {
  await using fleet = await cluster(1)
  await using it = await serveNode(fleet.nodes[0])
  await using first = await connect({ node: it.server.url })
  await using second = await connect({ node: it.server.url })
  await first.space('board').claim('lock').acquire(60_000)
  await expect(second.space('board').claim('lock').acquire(60_000)).rejects.toMatchObject({ code: 'claim_held' })
})

/** The members of the TypeScript client that Python lacks on purpose. */
const onlyInTypeScript: Readonly<Record<string, readonly string[]>> = {
  // A Python write returns when it is durable. The last four are internal.
  client: ['pending', 'flush', 'waitForCapacity', 'connected', 'request', 'definedIn', 'spaceDeleted'],
  // These serve `skein export` and other commands.
  space: ['barrier', 'entryParts'],
  // Python has no Yjs.
  text: ['bind'],
}

test.runIf(hasPython).each(pythonForms)('the %s Python client has every method of the TypeScript one', async (form) => {
  await using fleet = await cluster(1)
  await using it = await serveNode(fleet.nodes[0])
  await using client = await connect({ node: it.server.url })
  await using proxy = await python().connect(form, { node: it.server.url })
  const handlesOf = (client: SkeinClient, space = client.space('board')): Record<string, object> => ({
    client,
    conflicts: client.conflicts,
    space,
    presence: space.presence,
    ...Object.fromEntries(entryTypes.map((type) => [type, handleOf(space, type, 'k')])),
  })
  const inPython = handlesOf(proxy) as Record<string, { __dir__(): Promise<string[]> }>
  const lacking: Record<string, string[]> = {}
  for (const [name, handle] of Object.entries(handlesOf(client))) {
    const attributes = (await inPython[name]?.__dir__())?.map((each) => each.replace(/_$/, ''))
    // `run` of an entry is protected.
    const methods = methodsOf(handle).filter((method) => method !== 'run' || name === 'space')
    const missing = methods.filter((method) => !attributes?.includes(method.replaceAll(/[A-Z]/g, '_$&').toLowerCase()))
    if (missing.length > 0) lacking[name] = missing.sort()
  }
  const sorted = Object.entries(onlyInTypeScript).map(([name, methods]) => [name, methods.toSorted()])
  expect(lacking).toEqual(Object.fromEntries(sorted))
})

function methodsOf(handle: object): string[] {
  const prototype = Object.getPrototypeOf(handle) as object
  if (prototype === Object.prototype) return []
  // The last four only throw, as any unknown attribute does in Python.
  const ignored = ['constructor', 'value', 'exists', 'size', 'length']
  const own = Object.getOwnPropertyNames(prototype).filter((name) => !ignored.includes(name))
  return [...new Set([...own, ...methodsOf(prototype)])]
}
