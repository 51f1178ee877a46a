/** Values whose time to live has ended, but which the node has not deleted yet. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { take } from '../../../test/support/node/live-queries.test-kit.ts'
import { SkeinError } from '../../base/errors.ts'
import { openComposed } from '../../open/features.ts'
import { openMemoryStore } from '../../store/memory-store.ts'

const ttlMs = 60_000

/** `expire` moves the clock past the time to live. The node's attempts to delete the values fail. */
async function open() {
  let aheadMs = 0
  const node = await openComposed({
    store: openMemoryStore(),
    agent: 'ada',
    durability: 'memory',
    retention: { retentionMs: 1e12, retentionBytes: 1e12 },
    cacheBytes: 1e6,
    randomId: () => 'aaaaaaaaaaaaaaaa',
    now: () => Date.now() + aheadMs,
  })
  onTestFinished(() => node.close())
  vi.spyOn(node.replica, 'expire').mockImplementation(() => {
    throw new SkeinError('busy', 'the disk is not keeping up')
  })
  const space = node.space('s')
  return { node, space, brief: space.as({ ttlMs }), expire: () => void (aheadMs += ttlMs) }
}

test.each(['stored', 'not stored yet'])('[T5] no read returns an expired value that is %s', async (state) => {
  const { node, space, brief, expire } = await open()
  brief.register('register').set(1)
  brief.flag('flag').enable()
  space.record('record').set({ name: 'ada' })
  brief.record('record').set({ code: 7 })
  space.set('set').add('lasting')
  brief.set('set').add('brief')
  space.log('log').append('lasting')
  brief.log('log').append(...Array.from({ length: 300 }, (_, at) => `an item that fills several chunks ${at}`))
  if (state === 'stored') await node.flush()
  expect(space.register('register').get().value).toBe(1)

  expire()
  expect(space.register('register').get()).toMatchObject({ exists: false, value: undefined, version: '' })
  expect([space.has('flag'), space.read('flag'), space.siblings('flag', 'flag')]).toEqual([false, undefined, []])
  expect(space.record('record').get().value).toEqual({ name: 'ada' })
  expect(space.read('log', 'log', { newest: 1 })?.value).toEqual(space.log('log').get().value)
  expect(space.log('log').get().value).toHaveLength(1)
  expect(await Array.fromAsync(space.entries())).toMatchObject([
    { key: 'log', value: { length: 1 } },
    { key: 'record', value: { name: 'ada' } },
    { key: 'set', value: ['lasting'] },
  ])
  expect(space.status().entries).toBe(5)
})

test.each([
  { isIndexed: false, isStored: true },
  { isIndexed: true, isStored: true },
  { isIndexed: true, isStored: false },
])('[T5] queries select and order records without their expired fields: %o', async ({ isIndexed, isStored }) => {
  const { node, space, brief, expire } = await open()
  if (isIndexed) await space.createIndex({ fields: ['rank'] })
  space.record('lasting').set({ rank: 1 })
  brief.record('gone').set({ rank: 2 })
  space.record('unranked').set({ name: 'ada' })
  brief.record('unranked').set({ rank: 3 })
  if (isStored) await node.flush()

  expire()
  const where = { rank: { gt: 0 } }
  expect(await space.count({ where })).toBe(1)
  expect(await space.query({ where })).toMatchObject({ index: isIndexed ? '(rank)' : null })
  const { rows } = await space.query({ orderBy: ['rank'] })
  expect(rows.map(({ key, value }) => [key, value])).toEqual([
    ['unranked', { name: 'ada' }],
    ['lasting', { rank: 1 }],
  ])
  const live = space.watch({ where, initial: true })
  expect(await take(live, 2)).toMatchObject([{ kind: 'row', key: 'lasting' }, { kind: 'ready' }])
})

test('[T5] the events of a later write do not carry an expired field', async () => {
  const { space, brief, expire } = await open()
  space.record('job').set({ state: 'new' })
  brief.record('job').set({ code: 7 })
  const [watch, live] = [space.watch({ values: true }), space.watch({ where: { state: 'done' }, initial: true })]
  await take(live, 1)

  expire()
  space.record('job').set({ state: 'done' })
  for (const { value } of [await watch.next(), await live.next()])
    expect(value).toHaveProperty('value', { state: 'done' })
})

test('[T5] a precondition sees an expired entry as absent', async () => {
  const { space, brief, expire } = await open()
  brief.register('lock').set('ada')
  const { version } = space.register('lock').get()

  expire()
  for (const basedOn of [version, '*']) {
    const details = expect.objectContaining({ exists: false }) as unknown
    expect(() => space.as({ basedOn }).register('lock').set('ada')).toThrow(expect.objectContaining({ details }))
  }
  space.as({ basedOn: '' }).register('lock').set('bob')
  expect(space.register('lock').get()).toMatchObject({ value: 'bob', concurrent: [] })
})

test('[T5] a write neither builds on expired values nor is concurrent with them', async () => {
  const { node, space, brief, expire } = await open()
  brief.record('session').set({ user: 'ada', hits: 5 })
  brief.register('retyped').set(1)
  brief.register('deleted').set(1)
  space.record('partly').set({ name: 'ada' })
  brief.record('partly').set({ hits: 5 })

  expire()
  for (const key of ['session', 'partly'])
    await space.record<{ hits?: number }>(key).update((value) => ({ hits: (value?.hits ?? 0) + 1 }))
  space.counter('retyped').incr()
  expect(space.delete('deleted').changed).toBe(false)
  expect(['session', 'partly', 'retyped'].map((key) => space.read(key)?.value)).toEqual([
    { hits: 1 },
    { name: 'ada', hits: 1 },
    1,
  ])
  // A replica whose clock is behind must not see the old values beside the new ones.
  for (const key of ['session', 'partly', 'retyped']) {
    const stored = node.replica.open('s').entry(key).siblings()
    expect(stored.filter(({ expires }) => expires > 0)).toEqual([])
  }
})
