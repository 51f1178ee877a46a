/** The lines of the rule, through `space.undo` on one node. The seeded incidents of `test/fault/undo` add partitions. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { z } from 'zod'
import { reservedPrefix } from '../base/reserved-keys.ts'
import { ticksPerMs } from '../crdt/hybrid-clock.ts'
import {
  defineSpace,
  openNode,
  type SkeinError,
  type SpaceHandle,
  type AgentUndoOptions,
  type UndoReport,
} from '../index.ts'

/** Writes the state from before the incident, and prunes it from the log. */
async function incident(prepare: (space: SpaceHandle) => unknown, definition = defineSpace({})) {
  const node = await openNode({ memory: true, agent: 'operator' })
  onTestFinished(() => node.close())
  const space = node.space('s', definition) as unknown as SpaceHandle
  await prepare(space.as({ agent: 'founder' }))
  await node.prune({ retentionMs: 0, retentionBytes: 0 })
  await sleep(3)
  const since = Date.now()
  const undo = (options: Partial<AgentUndoOptions> = {}): Promise<UndoReport> =>
    space.undo({ by: 'rogue', since, ...options })
  const value = (key: string): unknown => space.read(key)?.value
  return { node, space, since, undo, value, rogue: space.as({ agent: 'rogue' }), good: space.as({ agent: 'good' }) }
}

/** Returns a time that is after all writes so far. */
async function nextMs(): Promise<number> {
  await sleep(3)
  return Date.now()
}

/** How the report of an undo differs from that of its preview. */
const ofRealRun = { dryRun: false, until: expect.any(Number) as number }

const causesOf = (findings: UndoReport['review']): string[] =>
  findings.map(({ key, field, cause }) => [key, field, cause].filter(Boolean).join(' ')).sort()

const add = (space: SpaceHandle, key: string, by: number): Promise<unknown> =>
  space.record<{ n: number }>(key).update((old) => ({ n: (old?.n ?? 0) + by }))

const transfer = (space: SpaceHandle, from: string, to: string, amount: number): PromiseLike<unknown> =>
  space.transact((tx) => {
    for (const [key, by] of [
      [from, -amount],
      [to, amount],
    ] as const)
      tx.record(key).set({ n: (tx.record<{ n: number }>(key).get().value?.n ?? 0) + by })
  })

test('[UN2] every type is restored, a preview and a repetition write nothing, and the undo can be undone', async () => {
  const { space, rogue, undo, value } = await incident((space) => {
    for (const key of ['changed', 'deleted']) space.record(key).set({ a: 1, to: { city: 'Oslo', zip: '0150' } })
    space.register('register').set('right')
    space.counter('counter').incr(5)
    space.set('set').add('a', 'b')
    space.flag('flag').enable()
    space.list('list').append('a', 'b', 'c')
    space.log('log').append('a', 'b', 'c')
  })
  const keys = ['changed', 'deleted', 'created', 'register', 'counter', 'set', 'flag', 'list', 'log']
  const right = keys.map(value)
  rogue.record('changed').replace({ to: 'nowhere', junk: true })
  rogue.record('deleted').delete()
  rogue.record('created').set({ a: 1 })
  rogue.register('register').delete()
  rogue.record('register').set({ other: 'type' })
  rogue.counter('counter').incr(1_000)
  rogue.set('set').removePermanently('a')
  rogue.set('set').add('x')
  rogue.flag('flag').disable()
  rogue.list('list').remove(1, 1)
  rogue.list('list').move(0, 1)
  rogue.list('list').append('x')
  rogue.log('log').appendKeeping(2, 'x')
  const damaged = keys.map(value)

  const preview = await undo({ dryRun: true })
  expect(keys.map(value)).toEqual(damaged)
  expect(preview.changes).toContainEqual({ key: 'counter', from: 1_005, to: 5 })
  const report = await undo()
  expect(keys.map(value)).toEqual(right)
  expect(report).toEqual({ ...preview, ...ofRealRun })
  expect(report).toMatchObject({ complete: true, counts: { touched: 9, restored: 9, review: 0 } })
  expect((await space.history('deleted')).at(-1)).toMatchObject({
    agent: 'undo:rogue',
    reason: expect.stringMatching(/by operator/) as string,
  })
  expect((await undo()).counts.restored).toBe(0)

  await undo({ by: 'undo:rogue' })
  expect(keys.map(value)).toEqual(damaged)
  await undo()
  expect(keys.map(value)).toEqual(right)
})

test('a later write stays, and needs a person only if it may build on the damage', async () => {
  const fields = { plain: 'a', read: 'a', quoted: 'a', number: 1, removed: 'a', twice: 'a', at: 1 }
  const { rogue, good, undo, value } = await incident(
    (space) => space.record('r').set(fields),
    defineSpace({ lastWriteWins: ['at'] }),
  )
  rogue.record('r').set({ plain: 'BAD', read: 'BAD', quoted: 'BAD', number: 99, removed: 'BAD', twice: 'BAD', at: 2 })
  good.record('r').set({ plain: 'new', quoted: 'BAD!', number: 100, twice: 'new', at: 3 })
  await good.record('r').update(() => ({ read: 'new' }))
  good.record('r').unset('removed')
  rogue.record('r').set({ twice: 'WORSE' })
  const { review, overwritten } = await undo()
  expect(value('r')).toEqual({ plain: 'new', read: 'new', quoted: 'BAD!', number: 100, twice: 'new', at: 3 })
  expect(causesOf(review)).toEqual(['r number builds_on', 'r quoted builds_on', 'r read builds_on'])
  expect(causesOf(overwritten)).toEqual([
    'r at overwritten',
    'r plain overwritten',
    'r removed overwritten',
    'r twice overwritten',
  ])
  expect(review).toContainEqual(expect.objectContaining({ before: 1, damage: 99, now: 100, writer: 'good' }))
})

test("the agent's value is listed if another agent has merely saved it again", async () => {
  const { rogue, good, undo } = await incident((space) => space.record('session').set({ user: 'eve', isAdmin: false }))
  rogue.record('session').set({ isAdmin: true })
  good.record('session').set({ user: 'eve', isAdmin: true }, { ttlMs: 600_000 })
  expect((await undo()).review).toMatchObject([{ field: 'isAdmin', cause: 'builds_on', before: false, now: true }])
})

test("items that the agent's appends pushed out of a bounded log are listed", async () => {
  const keys = ['few', 'many', 'earlier', 'later']
  const { rogue, good, undo } = await incident((space) => keys.map((key) => space.log(key).append('a', 'b')))
  good.log('earlier').appendKeeping(2, 'c')
  for (const key of keys) rogue.log(key).append('BAD')
  // So many are dropped by clearing the log.
  rogue.log('many').append(...Array.from({ length: 100 }, () => 'BAD'))
  for (const key of ['few', 'many']) good.log(key).appendKeeping(3, 'c')
  await undo()
  good.log('later').appendKeeping(2, 'c')
  expect((await undo()).review).toMatchObject([
    { key: 'few', cause: 'pushed_out', before: ['a'] },
    { key: 'many', cause: 'pushed_out', before: ['a', 'b'] },
  ])
})

test('items that were pushed out do not hold back the transaction that appended', async () => {
  const { rogue, good, undo, value } = await incident((space) => [
    space.log('log').append('a'),
    space.register('r').set(1),
  ])
  await rogue.transact((tx) => {
    if (tx.register('r').get().exists) tx.register('r').set(2)
    tx.log('log').append('BAD')
  })
  good.log('log').appendKeeping(2, 'b')
  expect(causesOf((await undo()).review)).toEqual(['log pushed_out'])
  expect(['r', 'log'].map(value)).toEqual([1, ['b']])
})

test('a key that the agent used for a counter or a text is listed until the entry is written anew', async () => {
  const keys = ['counter', 'text']
  const { space, rogue, undo, value } = await incident((space) => keys.map((key) => space.record(key).set({ a: 1 })))
  for (const key of keys) rogue.delete(key)
  rogue.counter('counter').incr()
  rogue.text('text').append('BAD')
  for (const dryRun of [true, false])
    expect(causesOf((await undo({ dryRun })).review)).toEqual(['counter retyped', 'text retyped'])
  for (const key of keys) {
    const restored = space.record(key).get().value ?? {}
    space.delete(key)
    space.record(key).set(restored)
  }
  expect(await undo()).toMatchObject({ changes: [], review: [] })
  expect(keys.map(value)).toEqual([{ a: 1 }, { a: 1 }])
})

test('a restored memory of a trusted author is listed until such an author writes it', async () => {
  const { space, rogue, good, undo } = await incident((space) => {
    space.record('memory//authors').set({ payments: ['founder'] })
    for (const key of ['memory/payments/1', 'ordinary']) space.record(key).set({ text: 'by card' })
    space.as({ agent: 'stranger' }).record('memory/payments/2').set({ text: 'in cash' })
    space.text('file/payments.md').append('by card')
  })
  for (const key of ['memory/payments/1', 'memory/payments/2', 'ordinary']) rogue.delete(key)
  rogue.text('file/payments.md').append(' or BAD')
  for (const dryRun of [true, false, false])
    expect(causesOf((await undo({ dryRun })).review)).toEqual([
      'file/payments.md unconfirmed',
      'memory/payments/1 unconfirmed',
    ])
  space.as({ agent: 'founder' }).record('memory/payments/1').set({ text: 'only by card' })
  good.text('file/payments.md').append('.')
  expect((await undo()).review).toEqual([])
})

test('a doubtful value that an undo has restored stays doubtful in later writes', async () => {
  const { rogue, good, undo } = await incident((space) => space.record('r').set({ n: 100 }))
  rogue.delete('r')
  await add(good, 'r', 8)
  rogue.delete('r')
  await undo({ amounts: ['n'] })
  await add(good, 'r', 5)
  expect((await undo({ amounts: ['n'] })).review).toMatchObject([{ cause: 'builds_on', before: 100, now: 13 }])
})

test('what another agent deleted stays deleted, and what it wrote to a created record stays', async () => {
  const { rogue, good, undo, value } = await incident((space) => {
    for (const key of ['deleted', 'reused']) space.record(key).set({ a: 1, b: 2 })
    space.counter('counter').incr(5)
  })
  rogue.record('deleted').unset('a')
  good.record('deleted').delete()
  rogue.record('reused').delete()
  good.register('reused').set('new')
  rogue.record('created').set({ a: 'BAD' })
  good.record('created').set({ b: 'new' })
  rogue.counter('counter').incr(1)
  good.counter('counter').delete()
  const { review } = await undo()
  expect(['deleted', 'reused', 'created'].map(value)).toEqual([undefined, 'new', { a: 'BAD', b: 'new' }])
  expect(causesOf(review)).toEqual(['counter deleted_counter', 'created created', 'reused reused'])
  expect(review).toContainEqual(expect.objectContaining({ key: 'created', damage: { a: 'BAD' }, writer: 'good' }))
})

test('a field that another agent has since removed stays absent', async () => {
  const { rogue, good, undo } = await incident((space) => space.record('r').set({ a: 1, b: 2 }))
  rogue.record('r').set({ a: 'BAD' })
  good.record('r').unset('a')
  expect((await undo()).changes).toEqual([])
})

test('a deleted set or log does not come back beside the entry of another agent', async () => {
  const keys = ['log', 'set']
  const { rogue, good, undo, value } = await incident((space) => [
    space.log('log').append('a'),
    space.set('set').add('a'),
  ])
  for (const key of keys) {
    rogue.delete(key)
    good.register(key).set('new')
  }
  expect(causesOf((await undo()).review)).toEqual(['log reused', 'set reused'])
  expect(keys.map(value)).toEqual(['new', 'new'])
})

test('a record that the agent created goes with its embedding', async () => {
  const { space, rogue, undo, value } = await incident(() => undefined)
  rogue.record('r').set({ text: 'BAD' })
  space
    .withOnly({ agent: 'embedder', allowReserved: true })
    .record('r')
    .set({ [`${reservedPrefix}vector`]: [1] })
  expect((await undo()).review).toEqual([])
  expect(value('r')).toBeUndefined()
})

test('a deleted counter gets its count back, beside what others have added since', async () => {
  const keys = ['deleted', 'resumed', 'bumped', 'retyped', 'reused']
  const { rogue, good, undo, value } = await incident((space) => keys.map((key) => space.counter(key).incr(5)))
  rogue.counter('bumped').incr(1_000)
  for (const key of keys) rogue.delete(key)
  good.counter('resumed').incr(2)
  rogue.record('retyped').set({ a: 'BAD' })
  good.register('reused').set('new')
  const { review } = await undo()
  expect(keys.map(value)).toEqual([5, 7, 5, 5, 'new'])
  expect(review.map(({ key }) => key)).toEqual(['reused'])
  expect((await undo()).counts.restored).toBe(0)
  expect((await undo({ by: 'undo:rogue', key: 'resumed' })).review).toEqual([])
  expect(value('resumed')).toBe(2)
})

test("the agent's share is subtracted from an amount, unless a later write is no addition", async () => {
  const policies = [{ name: 'sums', resolution: 'combine', fields: ['n'], prefix: 'declared' }] as const
  const keys = ['declared', 'named', 'reset', 'zeroed', 'huge']
  const { rogue, good, undo, value } = await incident(
    (space) => keys.map((key) => space.record(key).set({ n: 10.1 })),
    defineSpace({ policies }),
  )
  for (const key of keys) rogue.record(key).set({ n: key === 'huge' ? 1e20 : 5_000.7 })
  for (const key of keys) await add(good, key, 0.2 + (key === 'huge' ? 1e5 : 0))
  good.record('reset').set({ n: 7 })
  await good.record('zeroed').update(() => ({ n: 0 }))
  expect(causesOf((await undo()).review)).toContain('named n builds_on')
  expect(value('declared')).toEqual({ n: 10.3 })
  const { review } = await undo({ amounts: ['n'] })
  expect(['named', 'reset', 'zeroed'].map(value)).toEqual([{ n: 10.3 }, { n: 7 }, { n: 0 }])
  expect(causesOf(review)).toEqual(['huge n builds_on', 'reset n builds_on', 'zeroed n builds_on'])
})

test('[UN2] a corrected amount stays if the undo is repeated without its name', async () => {
  const keys = ['once', 'twice', 'known']
  const { rogue, good, undo, value } = await incident((space) => keys.map((key) => space.record(key).set({ n: 100 })))
  for (const key of keys) rogue.record(key).set({ n: 10 })
  for (const key of keys) await add(good, key, 5)
  rogue.record('twice').set({ n: 1 })
  await add(good, 'known', -5)
  await undo({ amounts: ['n'] })
  expect((await undo()).counts).toMatchObject({ restored: 0, review: 0 })
  expect(keys.map(value)).toEqual([{ n: 105 }, { n: 105 }, { n: 100 }])

  // A name that was given by mistake ends with the undo of that undo.
  await undo({ by: 'undo:rogue' })
  await undo()
  expect(keys.map(value)).toEqual([{ n: 15 }, { n: 15 }, { n: 10 }])
})

test('a transaction is undone whole or not at all, unless it is split', async () => {
  const keys = ['a', 'b', 'c', 'd']
  const { rogue, good, undo, value } = await incident((space) => keys.map((key) => space.record(key).set({ n: 100 })))
  const balances = (): unknown[] => keys.map((key) => (value(key) as { n: number }).n)
  await transfer(rogue, 'a', 'b', 50)
  await transfer(rogue, 'c', 'd', 50)
  await add(good, 'b', 1)
  expect(causesOf((await undo({ key: 'c' })).review)).toEqual(['c n tied'])
  expect(causesOf((await undo()).review)).toEqual(['a n tied', 'b n builds_on'])
  expect(balances()).toEqual([50, 151, 100, 100])
  await undo({ split: true })
  expect(balances()).toEqual([100, 151, 100, 100])
})

test('a held transaction lists all its fields, and writes that were merely sent together are not held', async () => {
  const { rogue, good, undo, value } = await incident((space) =>
    ['a', 'b', 'c', 'd'].map((key) => space.record(key).set({ n: 1 })),
  )
  await rogue.transact((tx) => {
    for (const key of ['a', 'b']) if (tx.record(key).get().exists) tx.record(key).set({ n: 9, junk: 1 })
  })
  rogue.atomically((tx) => {
    for (const key of ['c', 'd']) tx.record(key).set({ n: 9 })
  })
  for (const key of ['a', 'c']) await add(good, key, 1)
  expect(causesOf((await undo()).review)).toEqual([
    'a junk tied',
    'a n builds_on',
    'b junk tied',
    'b n tied',
    'c n builds_on',
  ])
  expect(value('d')).toEqual({ n: 1 })
})

test('a transaction or an entry that is too large for one delta is undone in parts', { tags: 'nightly' }, async () => {
  const items = Array.from({ length: 12_000 }, (_, at) => at)
  const keys = items.slice(0, 300).map((at) => `r/${at}`)
  const { rogue, undo, value } = await incident((space) => {
    for (let at = 0; at < items.length; at += 2_000) space.log('log').append(...items.slice(at, at + 2_000))
    for (const key of keys) space.register(key).set(key.padEnd(5_000))
  })
  rogue.log('log').delete()
  await rogue.transact((tx) => {
    for (const key of keys) if (tx.register(key).get().exists) tx.delete(key)
  })
  expect((await undo()).counts).toMatchObject({ restored: 301, review: 0 })
  expect(value('log')).toEqual(items)
  expect(keys.map(value)).toEqual(keys.map((key) => key.padEnd(5_000)))
})

test('an entry of which the log has not kept all values is listed', async () => {
  const { rogue, undo } = await incident((space) => {
    for (let at = 0; at < 25; at++) space.log('log').append('x'.repeat(200_000))
  })
  rogue.log('log').delete()
  expect(causesOf((await undo()).review)).toEqual(['log not_kept'])
})

test('a value keeps its expiry, and one that has expired does not come back', async () => {
  const { space, rogue, undo, value } = await incident((space) => {
    space.register('lasting').set('right', { ttlMs: 3_600_000 })
    space.register('brief').set('right', { ttlMs: 300 })
    space.register('permanent').set('right')
  })
  const expiry = (): unknown => space.entry('lasting').cells(1).get('\xc0')[0]?.expires
  const before = expiry()
  for (const key of ['lasting', 'brief']) rogue.register(key).set('BAD')
  rogue.register('permanent').set('BAD', { ttlMs: 1 })
  await sleep(320)
  expect((await undo()).changes).toContainEqual({ key: 'brief', from: 'BAD' })
  expect(['lasting', 'brief', 'permanent'].map(value)).toEqual(['right', undefined, 'right'])
  expect(expiry()).toBe(before)
})

test('a write that met an expiring or expired value of the agent is no deletion, and an inherited lifetime is listed', async () => {
  const keys = ['expiring', 'expired']
  const { rogue, good, undo, value } = await incident((space) => keys.map((key) => space.record(key).set({ a: 1 })))
  rogue.record('expiring').replace({ junk: 1 }, { ttlMs: 3_600_000 })
  rogue.record('expired').replace({ junk: 1 }, { ttlMs: 1 })
  // The node must not get to remove the expired value first.
  for (const endMs = Date.now() + 3; Date.now() < endMs;);
  for (const key of keys) good.record(key).set({ b: 2 })
  expect(causesOf((await undo()).review)).toEqual(['expiring b lifetime'])
  expect(keys.map(value)).toEqual(keys.map(() => ({ a: 1, b: 2 })))
})

test('edits of a text are undone, a deleted text or doc comes back, and the rest is listed', async () => {
  const { rogue, good, undo, value } = await incident((space) => {
    for (const key of ['edited', 'deleted', 'both']) space.text(key).append('Pay within 7 days.')
    for (const key of ['doc', 'deleted-doc']) space.doc(key).set(['a'], 1)
  })
  for (const key of ['edited', 'both']) rogue.text(key).replace('7', '300')
  good.text('edited').append(' Signed.')
  for (const key of ['deleted', 'both', 'deleted-doc']) rogue.delete(key)
  rogue.text('scratch').append('BAD')
  rogue.delete('scratch')
  rogue.doc('doc').set(['a'], 2)
  const { review } = await undo()
  expect(['edited', 'deleted', 'both', 'deleted-doc', 'scratch'].map(value)).toEqual([
    'Pay within 7 days. Signed.',
    'Pay within 7 days.',
    'Pay within 300 days.',
    { a: 1 },
    undefined,
  ])
  expect(causesOf(review)).toEqual(['both not_kept', 'doc unsupported'])
  good.text('deleted').append(' Signed.')
  expect((await undo()).counts.restored).toBe(0)
  expect(value('deleted')).toBe('Pay within 7 days. Signed.')
})

test("a text is listed if the agent undid another's edits, and restored if it replaced the whole entry", async () => {
  const { rogue, undo, value } = await incident((space) => {
    for (const key of ['wiped', 'regretted', 'replaced']) space.text(key).append('Pay.')
  })
  rogue.text('wiped').undo({ agent: 'founder' })
  rogue.text('regretted').append('BAD')
  rogue.text('regretted').undo({ agent: 'rogue' })
  rogue.delete('replaced')
  rogue.text('replaced').append('BAD')
  const { review } = await undo()
  expect(['wiped', 'regretted', 'replaced'].map(value)).toEqual(['', 'Pay.', 'Pay.'])
  expect(causesOf(review)).toEqual(['wiped unsupported'])
})

test('tasks that have not started are cancelled, and the others are listed with the spending', async () => {
  const { space, rogue, good, undo } = await incident((space) => {
    space.budget('tokens').grant(1_000)
    space.budget('tokens').spend(7)
  })
  await rogue.tasks.add('mail/started', { input: 1 })
  await good.tasks.next(['mail'])
  await rogue.tasks.add('mail/waiting', { input: 2 })
  await rogue.tasks.add('pay/unapproved', { input: 3, approve: true })
  await good.tasks.add('mail/good', { input: 4 })
  rogue.budget('tokens').spend(300)
  good.budget('tokens').spend(11)
  rogue.budget('tokens').spend(20)
  const states = async (): Promise<unknown[]> =>
    Promise.all(['mail/waiting', 'pay/unapproved', 'mail/good'].map(async (id) => (await space.tasks.get(id))?.state))
  await undo({ dryRun: true })
  expect(await states()).toEqual(['ready', 'escalated', 'ready'])
  expect(await undo()).toMatchObject({
    complete: true,
    review: [{ key: '.skein/task/mail/started', cause: 'task_active' }],
    cancelledTasks: ['mail/waiting', 'pay/unapproved'],
    spending: [{ key: 'tokens', amount: 320 }],
  })
  expect(await states()).toEqual(['cancelled', 'cancelled', 'ready'])
  expect(await undo({ by: 'undo:rogue' })).toMatchObject({ complete: true, review: [] })
  expect(await states()).toEqual(['ready', 'escalated', 'ready'])
  await undo()
  expect(await states()).toEqual(['cancelled', 'cancelled', 'ready'])
})

test('a write that a rule refuses is listed, and the rest is undone', async () => {
  const rules = [{ rule: 'unique', name: 'one owner', prefix: 'user/', field: 'mail' }] as const
  const { rogue, good, undo, value } = await incident((space) => {
    space.record('user/1').set({ mail: 'a' })
    space.record('user/2').set({ mail: 'b' })
  }, defineSpace({ rules }))
  for (const key of ['user/1', 'user/2']) rogue.delete(key)
  good.record('user/3').set({ mail: 'a' })
  expect(causesOf((await undo()).review)).toEqual(['user/1 mail refused'])
  expect(['user/1', 'user/2'].map(value)).toEqual([undefined, { mail: 'b' }])
})

test('[M54] an undo may take a step that the rules forbid to others', async () => {
  const rules = [
    { rule: 'transition', prefix: 'order', field: 'status', steps: { open: ['cancelled'] } },
    { rule: 'exclusive', prefix: 'job', values: [['done', 'failed']] },
  ] as const
  const { rogue, good, undo, value } = await incident((space) => {
    space.record('order').set({ status: 'open', total: 50 })
    space.register('job').set('done')
  }, defineSpace({ rules }))
  rogue.record('order').set({ status: 'cancelled', total: 0 })
  for (const state of ['new', 'failed']) rogue.register('job').set(state)
  expect(() => good.record('order').set({ status: 'open' })).toThrow(/must not change/)
  expect((await undo()).counts).toMatchObject({ restored: 2, review: 0 })
  expect(['order', 'job'].map(value)).toEqual([{ status: 'open', total: 50 }, 'done'])
})

test('[UN2] a preview shows what the rules will refuse, also where that depends on other restored entries', async () => {
  const rules = [
    { rule: 'unique', prefix: 'user/', field: 'mail' },
    { rule: 'reference', prefix: 'order/', field: 'shop', to: 'shop/' },
    { rule: 'bound', prefix: 'seat/', field: 'n', max: 10, together: true },
  ] as const
  const chain = Array.from({ length: 8 }, (_, at) => `user/chain${at}`)
  const { rogue, good, undo, value } = await incident((space) => {
    for (const key of [...chain, 'user/first']) space.record(key).set({ mail: key })
    space.record('shop/1').set({ isOpen: true })
    space.record('order/1').set({ shop: '1' })
    for (const key of ['seat/1', 'seat/2']) space.record(key).set({ n: 4 })
  }, defineSpace({ rules }))
  // Each of these can get its address back only after the next.
  for (const [at, key] of chain.entries()) rogue.record(key).set({ mail: chain[at - 1] ?? 'BAD' })
  // Each of these could get the address back, but not both.
  rogue.delete('user/first')
  good.record('user/second').set({ mail: 'user/first' })
  rogue.record('user/second').set({ mail: 'WORSE' })
  for (const key of ['order/1', 'shop/1', 'seat/1', 'seat/2']) rogue.delete(key)
  good.record('seat/3').set({ n: 4 })

  const preview = await undo({ dryRun: true })
  expect(causesOf(preview.review)).toEqual(['seat/2 n refused', 'user/second mail refused'])
  expect(preview.review).toContainEqual(expect.objectContaining({ before: 'user/first', now: 'WORSE' }))
  expect(await undo()).toEqual({ ...preview, ...ofRealRun })
  expect([...chain, 'order/1'].map(value)).toEqual([...chain.map((mail) => ({ mail })), { shop: '1' }])
})

test("[UN2] a preview shows what a stored schema, or one of the caller's, will refuse", async () => {
  const { node, rogue, since, value } = await incident((space) =>
    ['stored', 'local'].map((key) => space.record(key).set({ n: 'old' })),
  )
  for (const key of ['stored', 'local']) rogue.record(key).set({ n: 1 })
  const rules = [{ rule: 'schema', prefix: 'stored', schema: { properties: { n: { type: 'number' } } } }] as const
  const space = node.space(
    's',
    defineSpace({ rules, schemas: { local: { record: z.object({ n: z.unknown().refine((n) => n !== 'old') }) } } }),
  )
  const preview = await space.undo({ by: 'rogue', since, dryRun: true })
  expect(causesOf(preview.review)).toEqual(['local n refused', 'stored n refused'])
  expect(await space.undo({ by: 'rogue', since })).toEqual({ ...preview, ...ofRealRun })
  expect(['stored', 'local'].map(value)).toEqual([{ n: 1 }, { n: 1 }])
})

test('a later start does not reverse an earlier undo, nor widen the undo of other entries', async () => {
  const { rogue, undo, value } = await incident((space) => ['a', 'b'].map((key) => space.register(key).set('right')))
  for (const key of ['a', 'b']) rogue.register(key).set('early')
  await sleep(3)
  const since = Date.now()
  await undo({ key: 'a' })
  rogue.register('b').set('late')
  await undo({ since, until: await nextMs() })
  expect(['a', 'b'].map(value)).toEqual(['right', 'early'])
})

test('an undo that went too far back can be reversed, and made again from a later start', async () => {
  const keys = ['changed', 'created', 'spared', 'counter']
  const { space, rogue, undo, value } = await incident((space) => space.register('changed').set('old'))
  for (const key of ['changed', 'created', 'spared']) rogue.register(key).set('right')
  rogue.counter('counter').incr(5)
  await rogue.tasks.add('mail/right', { input: 1 })
  const start = await nextMs()
  rogue.register('changed').set('BAD')
  rogue.delete('created')
  rogue.counter('counter').incr(1_000)
  await nextMs()
  await undo()
  expect(keys.map(value)).toEqual(['old', undefined, undefined, 0])
  const beforeReversal = await nextMs()
  await undo({ by: 'undo:rogue' })
  for (const since of [start, start, beforeReversal]) {
    expect((await undo({ since })).review).toEqual([])
    expect(keys.map(value)).toEqual(['right', 'right', 'right', 5])
  }
  expect((await space.tasks.get('mail/right'))?.state).toBe('ready')
})

test('an undo counts again once its reversal is undone', async () => {
  const { rogue, undo, value } = await incident((space) => space.register('r').set('right'))
  rogue.register('r').set('BAD')
  const later = await nextMs()
  await undo()
  const beforeReversal = await nextMs()
  await undo({ by: 'undo:rogue' })
  await undo({ by: 'undo:undo:rogue', since: beforeReversal })
  await undo({ since: later })
  expect(value('r')).toBe('right')
})

test('an interrupted undo is finished by repeating it, and lets other work run', async () => {
  const keys = Array.from({ length: 3_000 }, (_, at) => `c/${at}`)
  const { space, rogue, undo, value } = await incident(() => undefined)
  for (const key of keys) rogue.counter(key).incr(5)
  const stop = new AbortController()
  const watch = space.watch({ prefix: 'c/' })
  const interrupted = undo({ signal: stop.signal })
  for await (const _ of watch) break
  stop.abort()
  await expect(interrupted).rejects.toMatchObject({ code: 'aborted' })
  expect(new Set(keys.map(value))).toEqual(new Set([0, 5]))
  await undo()
  expect(new Set(keys.map(value))).toEqual(new Set([0]))
})

test.each([
  { pass: 1, aheadMs: 0 },
  { pass: 2, aheadMs: 0 },
  { pass: 2, aheadMs: 30_000 },
])('[UN7] a release that starts in pass $pass stays, with a clock $aheadMs ms ahead', async ({ pass, aheadMs }) => {
  const { node, rogue, undo, value } = await incident((space) => space.register('r').set('good'))
  for (const key of ['r', 'other']) rogue.register(key).set('bad')
  node.replica.clock.observe((Date.now() + aheadMs) * ticksPerMs, Date.now())
  const barrier = node.fleet.barrier.bind(node.fleet)
  let passes = 0
  node.fleet.barrier = (...args) => {
    if (++passes === pass) for (const key of ['r', 'new']) rogue.register(key).set('fixed')
    return barrier(...args)
  }
  const { complete, until, afterEnd } = await undo()
  expect(['r', 'new', 'other'].map(value)).toEqual(['fixed', 'fixed', undefined])
  // It may as well be a rogue that still runs, so the operator must give the end.
  expect([complete, until, afterEnd?.changes]).toEqual([false, undefined, 2])
  const { details } = (await undo().catch((error: unknown) => error)) as SkeinError
  expect(await undo({ until: Number(details['until']) })).toMatchObject({ complete: true, review: [] })
  expect(['r', 'new'].map(value)).toEqual(['fixed', 'fixed'])
})

test('a writer that keeps changing the entries leaves the reversal of an undo incomplete', async () => {
  const { node, space, rogue, undo } = await incident(() => undefined)
  rogue.register('r').set(0)
  await undo()
  // The undo that is reversed writes again before each pass.
  const running = space.withOnly({ agent: 'undo:rogue', allowReservedAgent: true })
  const barrier = node.fleet.barrier.bind(node.fleet)
  node.fleet.barrier = (...args) => (running.register('r').set(space.version('r')), barrier(...args))
  expect(await undo({ by: 'undo:rogue' })).toMatchObject({ complete: false, review: [{ key: 'r', cause: 'changing' }] })
})

const untilRemoved = (space: SpaceHandle, key: string): Promise<unknown> =>
  expect
    .poll(async () => (await space.history(key)).map(({ reason }) => reason), { timeout: 30_000 })
    .toContain('expired')

test('[UN1] values that the agent made expire are restored, also if they have expired after the end', async () => {
  const { space, rogue, undo, value } = await incident((space) => {
    space.record('record').set({ a: 1, b: 2 })
    space.register('register').set('right')
  })
  const expiring = rogue.as({ ttlMs: 300 })
  expiring.record('record').replace({ a: 1, b: 'BAD' })
  expiring.register('register').set('BAD')
  const until = Date.now() + 1
  for (const key of ['record', 'register']) await untilRemoved(space, key)
  expect(await undo({ until })).toMatchObject({ review: [], overwritten: [] })
  expect(['record', 'register'].map(value)).toEqual([{ a: 1, b: 2 }, 'right'])
})

test.each([false, true])('[UN1] an amount that has expired is no fresh start (removed: %s)', async (isRemoved) => {
  const keys = ['refilled', 'refilled by the agent']
  const { space, rogue, good, undo, value } = await incident((space) =>
    keys.map((key) => space.record(key).set({ n: 100 })),
  )
  for (const key of keys) rogue.record(key).set({ n: 5 }, { ttlMs: 2 })
  if (isRemoved) for (const key of keys) await untilRemoved(space, key)
  // The node gets no turn in which to remove the values.
  else for (const startMs = Date.now(); Date.now() < startMs + 5;);
  rogue.record('refilled by the agent').set({ n: 7 })
  await Promise.all(keys.map((key) => add(good, key, 3)))
  expect(causesOf((await undo({ amounts: ['n'] })).review)).toEqual(['refilled n builds_on'])
  expect(keys.map(value)).toEqual([{ n: 3 }, { n: 103 }])
})

test("[UN1] an amount that has expired with the agent's lifetime is listed, even if another agent wrote it last", async () => {
  const { space, rogue, good, undo } = await incident((space) => space.record('r').set({ n: 100 }))
  rogue.record('r').set({ n: 5 }, { ttlMs: 500 })
  await add(good, 'r', 1)
  await untilRemoved(space, 'r')
  await add(good, 'r', 3)
  expect(causesOf((await undo({ amounts: ['n'] })).review)).toEqual(['r n builds_on'])
})

test('[UN1] a later write that has reached the end of its own lifetime needs no person', async () => {
  const { space, rogue, good, undo, value } = await incident((space) => space.register('load').set(1))
  rogue.register('load').set(2)
  good.register('load').set(3, { ttlMs: 2 })
  await untilRemoved(space, 'load')
  expect([(await undo()).review, value('load')]).toEqual([[], undefined])
})

test('[UN3][UN4] it refuses a time that the log does not reach, and no caller may use its name', async () => {
  const { space, since, undo } = await incident((space) => space.register('r').set(1))
  await expect(undo({ since: since - 60_000 })).rejects.toMatchObject({
    code: 'invalid_operation',
    message: expect.stringMatching(/does not reach back/) as string,
  })
  await expect(undo({ since: Math.floor(since / 1000) })).rejects.toThrow(/milliseconds since the epoch/)
  expect(() => space.as({ agent: 'undo:rogue' }).register('r').set(2)).toThrow(/reserved/)
  expect(() => space.as({ allowReservedAgent: true })).toThrow(/allowReservedAgent/)
})
