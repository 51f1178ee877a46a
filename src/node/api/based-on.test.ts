/** The precondition `basedOn` on one node: Ada reads, Bob writes while she thinks, and then Ada writes. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { openNode } from '../../open/open.ts'
import type { SpaceHandle } from './space-handle.ts'

type Write = (space: SpaceHandle) => unknown

async function openSpace(): Promise<SpaceHandle> {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  return node.space('s').as({ agent: 'bob' })
}

function rejectionOf(write: () => unknown): SkeinError | undefined {
  try {
    write()
    return undefined
  } catch (error) {
    if (error instanceof SkeinError) return error
    throw error
  }
}

const nothing: Write = () => undefined
const create: Write = (space) => space.record('k').set({ x: 0, y: 0 })
const remove: Write = (space) => space.delete('k')

describe('[M35] a write is rejected with the current state after', () => {
  test.each<[string, Write, Write, unknown]>([
    ['a change of the same field', create, (space) => space.record('k').set({ x: 1 }), { x: 1, y: 0 }],
    ['a change of another field', create, (space) => space.record('k').set({ y: 1 }), { x: 0, y: 1 }],
    ['the removal of a field', create, (space) => space.record('k').unset('y'), { x: 0 }],
    [
      "the writer's own change",
      create,
      (space) => space.as({ agent: 'ada' }).record('k').set({ x: 1 }),
      { x: 1, y: 0 },
    ],
    ['a deletion', create, remove, undefined],
    ['a deletion and an equal creation', create, (space) => [remove(space), create(space)], { x: 0, y: 0 }],
    ['a creation', nothing, create, { x: 0, y: 0 }],
    ['an increment', (space) => space.counter('k').incr(1), (space) => space.counter('k').incr(2), 3],
    [
      'an edit',
      (space) => space.text('k').insert(0, 'Friday'),
      (space) => space.text('k').replace('Fri', 'Mon'),
      'Monday',
    ],
  ])('%s', async (_, before, meanwhile, value) => {
    const bob = await openSpace()
    before(bob)
    const read = bob.version('k')
    meanwhile(bob)
    const version = bob.version('k')
    const single = bob.as({ agent: 'ada', basedOn: read })
    const byKey = bob.as({ agent: 'ada', basedOn: { k: read } })
    for (const write of [
      () => single.record('k').set({ x: 2 }),
      () => single.delete('k'),
      () => byKey.record('other').set({ x: 2 }),
      () => byKey.transact((tx) => [tx.counter('other').incr(), tx.delete('k')]),
      () => byKey.transact(() => undefined),
    ]) {
      const { code, details } = rejectionOf(write) ?? {}
      expect([code, details]).toEqual(['version_mismatch', { key: 'k', exists: value !== undefined, version, value }])
    }
    expect([bob.version('k'), bob.has('other')]).toEqual([version, false])
    bob
      .as({ agent: 'ada', basedOn: { k: version } })
      .record('other')
      .set({ x: 2 })
    expect(bob.has('other')).toBe(true)
  })
})

test('[M35] an empty version requires a missing entry, and * an existing one', async () => {
  const space = await openSpace()
  const write = (basedOn: string) => rejectionOf(() => space.as({ basedOn }).counter('n').incr())?.code ?? 'written'
  expect(['*', '', '', '*'].map(write)).toEqual(['version_mismatch', 'written', 'version_mismatch', 'written'])
  space.delete('n')
  expect(write('')).toBe('written')
})

test('[M35] an ETag is a version, even if it has only the digest', async () => {
  const space = await openSpace()
  for (const etagOf of [(version: string) => `W/"${version}"`, (version: string) => version.replace(/^.*~/, '~')]) {
    space.counter('n').incr()
    const counter = space.as({ basedOn: etagOf(space.version('n')) }).counter('n')
    counter.incr()
    expect(rejectionOf(() => counter.incr())?.code).toBe('version_mismatch')
  }
})

test('[M35] a version from a node that is ahead is rejected as retryable', async () => {
  const [ahead, behind] = [await openSpace(), await openSpace()]
  create(ahead)
  const error = rejectionOf(() => create(behind.as({ basedOn: ahead.version('k') })))
  expect(error).toMatchObject({ code: 'replica_behind', retryable: true })
})

test('a rejection omits a large value', async () => {
  const space = await openSpace()
  space.register('k').set('x'.repeat(20_000))
  const { details } = rejectionOf(() => remove(space.as({ basedOn: '' }))) ?? {}
  expect(details).toEqual({ key: 'k', exists: true, version: space.version('k') })
})

test('the number of premises is limited', async () => {
  const space = await openSpace()
  const write = (length: number) =>
    create(space.as({ basedOn: Object.fromEntries(Array.from({ length }, (_, at) => [`read/${at}`, ''])) }))
  expect(rejectionOf(() => write(limits.transactReads + 1))?.code).toBe('too_large')
  expect(rejectionOf(() => write(limits.transactReads))).toBeUndefined()
})

test('only the version of a read is accepted, and a transaction needs versions by key', async () => {
  const space = await openSpace()
  create(space)
  const version = space.version('k')
  const [dots] = version.split('~')
  for (const basedOn of ['v1', `${version}0`, `${dots}_${version}`, 7, null, [version], new Map(), { k: 1 }]) {
    expect(() => space.as({ basedOn: basedOn as never })).toThrow('basedOn must be the version of a read')
  }
  expect(() => space.as({ basedOn: space.record('k').set({ x: 1 }).version })).toThrow('it names a write')
  expect(() => space.transact(() => undefined, { basedOn: version })).toThrow('basedOn must map keys to versions')
})
