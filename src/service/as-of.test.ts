/** Point-in-time reads of entries over HTTP. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../base/prng.ts'
import type { SpaceHandle } from '../node/api/space-handle.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

/** Returns a time that is strictly between the previous write and the next. */
async function markTime(): Promise<number> {
  await sleep(2)
  const at = Date.now()
  await sleep(2)
  return at
}

type Change = (space: SpaceHandle, random: Prng) => unknown

const changes: Readonly<Record<string, readonly Change[]>> = {
  register: [(space, random) => space.register('register').set(random.below(9))],
  record: [
    (space, random) => space.record('record').set({ [`f${random.below(4)}`]: random.below(9), deep: { a: 1 } }),
    (space, random) => space.record('record').unset(`f${random.below(4)}`),
  ],
  counter: [(space, random) => space.counter('counter').incr(random.below(9))],
  set: [
    (space, random) => space.set('set').add(random.below(5)),
    (space, random) => space.set('set').remove(random.below(5)),
  ],
  log: [(space, random) => space.log('log').append(random.below(9))],
  list: [
    (space, random) => space.list('list').insert(0, random.below(9)),
    (space) => space.list('list').get().value.length > 1 && space.list('list').remove(1),
  ],
}

test.each(Object.keys(changes))('a %s is shown as it was after each of its changes', async (type) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('s')
  const random = prng(7)
  const past: { readonly at: number; readonly value: unknown }[] = []
  for (let round = 0; round < 40; round++) {
    if (random.chance(0.1)) space.transact((tx) => tx.delete(type))
    else random.pick(changes[type] ?? [])(space, random)
    past.push({ at: await markTime(), value: space.read(type)?.value })
  }
  for (const { at, value } of past) {
    const { status, body } = await it.request('GET', `/v1/spaces/s/entries/${type}?at=${at}`)
    expect({ status, value: body['value'] }).toEqual({ status: value === undefined ? 404 : 200, value })
  }
})

test('concurrent values are those of the requested time, after the nodes have synced', async () => {
  await using folder = await temporaryDir()
  const [here, there] = [folder.path('here'), folder.path('there')]
  const listen = 'ws://127.0.0.1:0'
  const first = await openNodeWithPlugins({ dir: here, listen })
  first.space('s').as({ agent: 'ann' }).register('k').set(0)
  const second = await openNodeWithPlugins({ dir: there, listen, join: first.status().addresses })
  await second.synced()
  await first.close()
  await second.close()
  const before = await markTime()
  for (const [dir, value] of [
    [here, 1],
    [there, 2],
  ] as const) {
    await using alone = await openNodeWithPlugins({ dir })
    await alone.space('s').register('k').set(value).durable
  }
  const partitioned = await markTime()
  await using it = await serveNode(await openNodeWithPlugins({ dir: here, listen }))
  await using other = await openNodeWithPlugins({ dir: there, listen, join: it.node.status().addresses })
  await other.synced()
  await it.node.space('s').register('k').set(3).durable
  const ask = async (at: number) => (await it.request('GET', `/v1/spaces/s/entries/k?at=${at}`)).body
  expect(await ask(before)).toMatchObject({ value: 0, by: { agent: 'ann' } })
  expect(await ask(partitioned)).toMatchObject({ value: 2, concurrent: [{ value: 1 }] })
  const now = await ask(await markTime())
  expect(now).toMatchObject({ value: 3 })
  expect(now).not.toHaveProperty('concurrent')
})

test('a time before the log is rejected, and so is a value that has been pruned', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const space = it.node.space('s')
  space.register('kept').set('old')
  space.register('changed').set('old')
  const first = await markTime()
  for (let at = 0; at < 300; at++) space.counter('n').incr(1)
  await space.counter('n').incr(1).durable
  const later = await markTime()
  await it.node.prune({ retentionMs: 0 })
  space.register('changed').set('new')
  const last = await markTime()
  const ask = async (key: string, at: number): Promise<unknown> => {
    const { status, body } = await it.request('GET', `/v1/spaces/s/entries/${key}?at=${at}`)
    return status === 200 ? body['value'] : `${status} ${String(body['code'])}`
  }
  expect(await ask('changed', first)).toBe('410 history_pruned')
  expect(await ask('changed', later)).toBe('410 history_pruned')
  expect(await ask('kept', later)).toBe('410 history_pruned')
  expect([await ask('changed', last), await ask('kept', last)]).toEqual(['new', 'old'])
  expect(await ask('none', last)).toBe('404 not_found')
  space.text('t').insert(0, 'x')
  const written = await markTime()
  expect(await ask('t', written)).toBe('x')
  space.text('t').insert(0, 'y')
  // The view for `written` is already open and does not change, so use a later time.
  expect(await ask('t', written + 1)).toBe('410 history_pruned')
})

test('a space whose log begins later is omitted from a point-in-time read, and the others are shown', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const [busy, calm] = [it.node.space('busy'), it.node.space('calm')]
  calm.register('a').set(1)
  busy.register('a').set(1)
  const at = await markTime()
  calm.register('b').set(1)
  for (let count = 0; count < 600; count++) busy.counter('n').incr(1)
  await busy.counter('n').incr(1).durable
  await it.node.prune({ retentionMs: Infinity, retentionBytes: 20_000 })
  const ask = async (path: string) => (await it.request('GET', `${path}?at=${at}`)).body
  expect(await ask('/v1/spaces/busy/entries')).toMatchObject({ status: 410, code: 'history_pruned' })
  expect(await ask('/v1/spaces/calm/entries')).toMatchObject({ entries: [{ key: 'a', value: 1 }] })
  expect(await ask('/v1/spaces')).toMatchObject({ spaces: [{ name: 'calm', entries: 1 }] })
  expect(await ask('/v1/conflicts')).toEqual({ conflicts: [], omittedSpaces: ['busy'] })
})
