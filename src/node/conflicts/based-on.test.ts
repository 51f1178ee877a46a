/** Writes that name the version on which they are based: Ada reads, Bob writes while she thinks, and then Ada writes. */
import { describe, expect, onTestFinished, test } from 'vitest'
import { conflictFleet, until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import { limits } from '../../base/limits.ts'
import type { Conflict } from '../../conflicts/resolve/evidence.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openWsTransport } from '../../transport/ws.ts'
import { defineSpace } from '../api/define-space.ts'
import type { SpaceHandle } from '../api/space-handle.ts'
import { nextTurn } from '../driver/group-commit.ts'
import type { SkeinNode } from '../node.ts'
import { openNode } from '../open/open.ts'

type Write = (space: SpaceHandle) => unknown

const definition = defineSpace({
  rules: [
    { rule: 'field', fields: ['x', 'y', 'nested'] },
    { rule: 'delete' },
    { rule: 'text' },
    { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
    { rule: 'transition', field: 'step', steps: { a: ['b', 'c'] } },
  ],
})
const { open } = conflictFleet({
  store: openMemoryStore,
  transport: () => openWsTransport({ listen: ['ws://127.0.0.1:0'] }),
})

async function casesOf(node: SkeinNode): Promise<readonly Conflict[]> {
  await expect.poll(async () => (await node.conflicts.stats())[0]?.pending).toBe(0)
  return Array.fromAsync(node.conflicts.list())
}

async function kindsOf(node: SkeinNode): Promise<readonly string[]> {
  return (await casesOf(node)).map(({ kind }) => kind).sort()
}

/** Runs the steps on one node, and returns Ada's handle, which is based on her read. */
async function race(before: Write, meanwhile: Write): Promise<{ node: SkeinNode; ada: SpaceHandle; bob: SpaceHandle }> {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const space = node.space('s', definition) as SpaceHandle
  const bob = space.as({ agent: 'bob' })
  before(bob)
  const ada = space.as({ agent: 'ada', basedOn: space.version('k') })
  meanwhile(bob)
  return { node, ada, bob }
}

const set =
  (fields: object): Write =>
  (space) =>
    space.record('k').set(fields as never)
const replace =
  (fields: object): Write =>
  (space) =>
    space.record('k').replace(fields as never)
const unset =
  (field: string): Write =>
  (space) =>
    space.record('k').unset(field)
const remove: Write = (space) => space.delete('k')
const steps =
  (...writes: Write[]): Write =>
  (space) =>
    writes.map((write) => write(space))
const nothing = steps()
const initial = set({ x: 0, y: 0 })

describe('[M35] [M36] the outcome equals that of a partition between the read and the write', () => {
  test.each<[string, Write, Write, Write, readonly string[]]>([
    ['one field', initial, set({ x: 1 }), set({ x: 2 }), ['field']],
    ['one field, changed twice', initial, steps(set({ x: 1 }), set({ x: 3 })), set({ x: 2 }), ['field']],
    ['different fields', initial, set({ x: 1 }), set({ y: 2 }), []],
    ['no change', initial, nothing, set({ x: 2 }), []],
    ['both create', nothing, set({ x: 1 }), set({ x: 2 }), ['field']],
    ['several own writes', initial, nothing, steps(set({ x: 1 }), unset('x'), set({ x: 2 }), remove, initial), []],
    ['several own writes over a change', initial, set({ x: 1 }), steps(set({ x: 2 }), set({ x: 3 })), ['field']],
    ['a value over nested fields', initial, set({ nested: { a: 1 } }), set({ nested: 2 }), ['field']],
    ['replace keeps a new field', initial, set({ z: 1 }), replace({ x: 2, y: 0 }), []],
    ['delete over an update', initial, set({ x: 1 }), remove, ['delete']],
    ['update over a deletion', initial, remove, set({ x: 2 }), ['delete']],
    ['update over an update and a deletion', initial, steps(set({ y: 1 }), remove), set({ x: 2 }), ['delete']],
    ['unset over an update', initial, steps(set({ x: 1 }), set({ x: 3 })), unset('x'), ['delete']],
    ['update over an unset', initial, unset('x'), set({ x: 2 }), ['delete']],
    ['update over the first of two unsets', initial, steps(unset('x'), unset('y')), set({ x: 2 }), ['delete']],
    ['both delete', initial, remove, remove, []],
    ['delete of an entry that did not exist', nothing, set({ x: 1 }), remove, []],
    ['an unset before the read', steps(initial, unset('x')), set({ y: 1 }), set({ x: 2 }), []],
    ['an unset and an update before the read', steps(initial, unset('x'), set({ y: 1 })), nothing, set({ x: 2 }), []],
    ['a replace before the read', steps(initial, replace({ y: 1 })), set({ y: 2 }), set({ x: 2 }), []],
    ['update over a replace', initial, replace({ y: 1 }), set({ x: 2 }), ['delete']],
    ['a deletion before the read', steps(initial, remove), nothing, set({ x: 2 }), []],
    ['exclusive values', set({ status: 'todo' }), set({ status: 'done' }), set({ status: 'cancelled' }), ['exclusive']],
    ['two transitions', set({ step: 'a' }), set({ step: 'b' }), set({ step: 'c' }), ['transition']],
    [
      'delete over an append',
      (space) => space.log('k').append(1),
      (space) => space.log('k').append(2),
      remove,
      ['delete'],
    ],
    [
      'counters',
      (space) => space.counter('k').incr(1),
      (space) => space.counter('k').incr(2),
      (space) => space.counter('k').incr(4),
      [],
    ],
  ])('%s', async (_, before, meanwhile, write, kinds) => {
    const { node, ada } = await race(before, meanwhile)
    write(ada)
    expect(await kindsOf(node)).toEqual(kinds)

    // The oracle: the same writes on two nodes. Bob writes before Ada's node can receive anything.
    const left = await open('bob', [])
    const right = await open('ada', left.status().addresses)
    const there = left.space('s', definition) as SpaceHandle
    before(there)
    await there.register('ready').set(true).reached({ peers: 1 })
    const here = right.space('s') as SpaceHandle
    meanwhile(there)
    for (const writtenMs = Date.now(); Date.now() <= writtenMs + 1;) continue
    write(here)
    await Promise.all([there, here].map((space) => space.register(space.agent).set(true).reached({ peers: 1 })))
    const shown = (space: SpaceHandle): unknown => {
      const read = space.read('k')
      return [read?.value, read?.concurrent.map(({ agent, value }) => [agent, value])]
    }
    expect(shown(ada)).toEqual(shown(here))
    expect(await kindsOf(right)).toEqual(kinds)
  })
})

test('[M36] every node has both values and one case, which a pick resolves', async () => {
  const left = await open('bob', [])
  const right = await open('ada', left.status().addresses)
  await left.space('s', definition).record('k').set({ x: 0 }).reached({ peers: 1 })
  const { version } = right.space('s').record('k').get()
  await left.space('s').record('k').set({ x: 1 }).reached({ peers: 1 })
  await right.space('s').as({ basedOn: version }).record('k').set({ x: 2 }).reached({ peers: 1 })
  const [conflict] = await casesOf(right)
  const { id, revision, branches } = await until(() => left.conflicts.get(conflict?.id ?? ''))
  expect(await casesOf(left)).toHaveLength(1)
  expect(left.space('s').record('k').get()).toMatchObject({ value: { x: 2 }, concurrent: [{ agent: 'bob' }] })
  const branch = branches.find(({ agent }) => agent === 'bob')?.dot as Conflict['branches'][0]['dot']
  const contested = right.space('s').record('k').get()
  await left.conflicts.resolve(id, { revision, choice: { kind: 'pick', branch } }).reached({ peers: 1 })
  expect(right.space('s').record('k').get()).toMatchObject({ value: { x: 1 }, concurrent: [] })
  // Removing the losing value does not count as deleting the field.
  right.space('s').as({ basedOn: contested.version }).record('k').set({ x: 3 })
  expect(await kindsOf(right)).not.toContain('delete')
})

test('[M36] a change is compared even if its delta has been pruned from the log', async () => {
  const { node, ada } = await race(initial, set({ x: 1 }))
  await ada.register('flushed').set(1).durable
  // A lone writer is notified before the replica learns that the batch is stored, and only stored deltas are pruned.
  await nextTurn()
  node.replica.prune(Date.now() + 1e9, { retentionMs: 0, retentionBytes: 0 })
  expect(await ada.history('k')).toEqual([])
  set({ x: 2 })(node.space('s').as({ agent: 'ada', basedOn: '' }))
  expect(await kindsOf(node)).toEqual(['field'])
})

test('[M35] a transaction is based on a version for each key', async () => {
  const { node, ada, bob } = await race(initial, set({ x: 1 }))
  const write = (tx: Pick<SpaceHandle, 'record'>): unknown => ['k', 'l', 'm'].map((key) => tx.record(key).set({ x: 2 }))
  expect(() => ada.transact(write)).toThrow('basedOn must map keys to versions')
  const basedOn = { k: bob.record('k').get().version, l: bob.record('l').get().version }
  bob.transact((tx) => ['l', 'm'].map((key) => tx.record(key).set({ x: 1 })))
  ada.transact(write, { basedOn })
  expect(['k', 'l', 'm'].map((key) => bob.record(key).get().concurrent.length)).toEqual([0, 1, 0])
  expect(await kindsOf(node)).toEqual(['field'])
})

test('[M35] a version from a node that is ahead is rejected until this node has caught up', async () => {
  const ahead = await open('bob', [])
  const behind = await open('ada', [])
  ahead.space('s', definition).record('k').set({ x: 1 })
  const ada = behind.space('s').as({ basedOn: ahead.space('s').record('k').get().version })
  expect(() => ada.record('k').set({ x: 2 })).toThrow(
    expect.objectContaining({ code: 'replica_behind', retryable: true }),
  )
  await open('cyd', [...ahead.status().addresses, ...behind.status().addresses])
  await until(() => ada.read('k'))
  ada.record('k').set({ x: 2 })
  expect(ada.record('k').get()).toMatchObject({ value: { x: 2 }, concurrent: [] })
})

test('only the version of a read is accepted', async () => {
  const { bob } = await race(initial, nothing)
  const { version } = bob.record('k').get()
  const [dots] = version.split('~')
  for (const basedOn of ['v1', `${version}0`, `${dots}_${version}`, 7, null, [version], new Map(), { k: 1 }]) {
    expect(() => bob.as({ basedOn: basedOn as never })).toThrow('basedOn must be the version of a read')
  }
  expect(() => bob.as({ basedOn: bob.record('k').set({ x: 1 }).version })).toThrow('it names a write')
})

describe('[M36] texts', () => {
  const sentence: Write = (space) => space.text('k').insert(0, 'Intro. Deploy the app on Friday. Outro.')
  const edit =
    (find: string, text: string): Write =>
    (space) =>
      space.text('k').replace(find, text)

  test.each<[string, Write, Write, boolean]>([
    ['the same word', edit('Friday', 'Monday'), edit('Monday', 'Sunday'), true],
    ['a part of the new word', edit('Friday', 'next Monday'), edit('xt Mo', ''), true],
    ['an insertion into the new word', edit('Friday', 'Monday'), (space) => space.text('k').insert(27, '!'), true],
    ['a passage around a deletion', edit('the app ', ''), edit('Deploy on Friday', 'Freeze'), true],
    ['an earlier passage', edit('Friday', 'Monday'), edit('Intro', 'Summary'), false],
    ['a later passage', edit('Friday', 'Monday'), edit('Outro', 'End'), false],
    ['an addition after an addition', edit('', ' One.'), edit('', ' Two.'), false],
    ['its own edit', nothing, steps(edit('Friday', 'Monday'), edit('Monday', 'Sunday')), false],
  ])('%s', async (_, meanwhile, write, isConflict) => {
    const { node, ada } = await race(sentence, meanwhile)
    write(ada)
    expect(await kindsOf(node)).toEqual(isConflict ? ['text'] : [])
  })

  test.each([
    ['after', ['text']],
    ['before', []],
  ])('an edit %s the read that was compacted into a snapshot', async (when, kinds) => {
    const compacted: Write = (space) => {
      const { dot } = space.text('k').replace('Friday', 'Monday')
      const isLive = (): boolean => space.siblings('k', 'text').some((sibling) => sibling.dot.seq === dot?.seq)
      while (isLive()) space.text('k').replace('', 'z')
    }
    const { node, ada } = await (when === 'after'
      ? race(sentence, compacted)
      : race(steps(sentence, compacted), nothing))
    edit('onda', 'a')(ada)
    expect(await kindsOf(node)).toEqual(kinds)
  })
})

test('stale writers cannot pile up concurrent values without limit', async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  const write = (agent: string, basedOn: string): unknown => space.as({ agent, basedOn }).record('k').set({ x: agent })
  for (let at = 0; at < limits.unseenValues; at++) write(`agent-${at}`, '')
  expect(() => write('late', '')).toThrow(/has not seen; read it again/)
  write('late', space.record('k').get().version)
  expect(space.record('k').get()).toMatchObject({ value: { x: 'late' }, concurrent: [] })
})
