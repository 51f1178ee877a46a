/** Entries as they were at an earlier time, over HTTP. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { prng, type Prng } from '../base/prng.ts'
import { openNode } from '../node/open/open.ts'
import type { SpaceHandle } from '../node/api/space-handle.ts'
import { served, temporary } from '../../test/support/service/http/server.test-kit.ts'

/** A time between two writes. */
async function between(): Promise<number> {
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
  await using it = await served(await openNode({ memory: true }))
  const space = it.node.space('s')
  const random = prng(7)
  const past: { readonly at: number; readonly value: unknown }[] = []
  for (let round = 0; round < 40; round++) {
    if (random.chance(0.1)) space.transact((tx) => tx.delete(type))
    else random.pick(changes[type] ?? [])(space, random)
    past.push({ at: await between(), value: space.read(type)?.value })
  }
  for (const { at, value } of past) {
    const { status, body } = await it.ask('GET', `/v1/spaces/s/entries/${type}?at=${at}`)
    expect({ status, value: body['value'] }).toEqual({ status: value === undefined ? 404 : 200, value })
  }
})

test('concurrent values are those of then, after the nodes met', async () => {
  await using folder = await temporary()
  const [here, there] = [folder.path('here'), folder.path('there')]
  const listen = 'ws://127.0.0.1:0'
  const first = await openNode({ dir: here, listen })
  first.space('s').as({ agent: 'ann' }).register('k').set(0)
  const second = await openNode({ dir: there, listen, join: first.status().addresses })
  await second.synced()
  await first.close()
  await second.close()
  const before = await between()
  for (const [dir, value] of [
    [here, 1],
    [there, 2],
  ] as const) {
    await using alone = await openNode({ dir })
    await alone.space('s').register('k').set(value).durable
  }
  const apart = await between()
  await using it = await served(await openNode({ dir: here, listen }))
  await using other = await openNode({ dir: there, listen, join: it.node.status().addresses })
  await other.synced()
  await it.node.space('s').register('k').set(3).durable
  const ask = async (at: number) => (await it.ask('GET', `/v1/spaces/s/entries/k?at=${at}`)).body
  expect(await ask(before)).toMatchObject({ value: 0, by: { agent: 'ann' } })
  expect(await ask(apart)).toMatchObject({ value: 2, concurrent: [{ value: 1 }] })
  const now = await ask(await between())
  expect(now).toMatchObject({ value: 3 })
  expect(now).not.toHaveProperty('concurrent')
})

test('a time before the log is refused, and so is a value that the log has lost', async () => {
  await using it = await served(await openNode({ memory: true }))
  const space = it.node.space('s')
  space.register('kept').set('old')
  space.register('changed').set('old')
  const first = await between()
  for (let at = 0; at < 300; at++) space.counter('n').incr(1)
  await space.counter('n').incr(1).durable
  const later = await between()
  await it.node.prune({ keepMs: 0 })
  space.register('changed').set('new')
  const last = await between()
  const ask = async (key: string, at: number): Promise<unknown> => {
    const { status, body } = await it.ask('GET', `/v1/spaces/s/entries/${key}?at=${at}`)
    return status === 200 ? body['value'] : `${status} ${String(body['code'])}`
  }
  expect(await ask('changed', first)).toBe('410 history_pruned')
  expect(await ask('changed', later)).toBe('410 history_pruned')
  expect(await ask('kept', later)).toBe('410 history_pruned')
  expect([await ask('changed', last), await ask('kept', last)]).toEqual(['new', 'old'])
  expect(await ask('none', last)).toBe('404 not_found')
  space.text('t').insert(0, 'x')
  const written = await between()
  expect(await ask('t', written)).toBe('x')
  space.text('t').insert(0, 'y')
  // The moment `written` is open already, and stays as it was.
  expect(await ask('t', written + 1)).toBe('410 history_pruned')
})

test('a space whose log begins later is left out of an earlier moment, and the others are shown', async () => {
  await using it = await served(await openNode({ memory: true }))
  const [busy, calm] = [it.node.space('busy'), it.node.space('calm')]
  calm.register('a').set(1)
  busy.register('a').set(1)
  const at = await between()
  calm.register('b').set(1)
  for (let count = 0; count < 600; count++) busy.counter('n').incr(1)
  await busy.counter('n').incr(1).durable
  await it.node.prune({ keepMs: Infinity, keepBytes: 20_000 })
  const ask = async (path: string) => (await it.ask('GET', `${path}?at=${at}`)).body
  expect(await ask('/v1/spaces/busy/entries')).toMatchObject({ status: 410, code: 'history_pruned' })
  expect(await ask('/v1/spaces/calm/entries')).toMatchObject({ entries: [{ key: 'a', value: 1 }] })
  expect(await ask('/v1/spaces')).toMatchObject({ spaces: [{ name: 'calm', entries: 1 }] })
  expect(await ask('/v1/conflicts')).toEqual({ conflicts: [], without: ['busy'] })
})
