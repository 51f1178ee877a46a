/** Purges, including the copies of values that a node holds outside its log and entries. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { backup, restore } from '../../../open/backup.ts'
import { openNode } from '../../../open/open.ts'
import { pathOf, rootPath } from '../../../crdt/cell-model-and-merge.ts'
import { purgeKey, purgeType } from '../../../replica/erasure/purge-record.ts'
import type { OriginLog } from '../../../replica/log/origin-delta-log.ts'
import { purgeLog } from '../../../replica/erasure/purge.ts'
import { openMemoryStore } from '../../../store/memory-store.ts'
import { openWsTransport } from '../../../transport/ws.ts'
import { conflictFleet, until } from '../../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import { defineSpace } from '../../../open/define-space.ts'
import { temporaryDir } from '../../../../test/support/service/http/server.test-kit.ts'
import type { SkeinNode } from '../../node.ts'
import { partitionedFleet } from '../../../../test/support/transport/partition.test-kit.ts'
import type { SpaceHandle } from '../../api/space-handle.ts'
import type { Conflict } from '../../../conflicts/resolve/evidence.ts'
import { recordKey } from '../../../conflicts/system-keys.ts'
import { typeOf } from '../../../crdt/types/all-types.ts'
import type { Choice } from '../../../conflicts/record/choice.ts'

interface Piece {
  readonly origin: never
  readonly seq: number
  readonly body: Uint8Array
}

function written(node: SkeinNode): Piece[] {
  const pieces: Piece[] = []
  for (const [origin, log] of node.replica.open('s').logs) {
    for (let seq = 1; seq <= log.seq; seq++) {
      const body = log.entry(seq)?.body.slice()
      if (body !== undefined) pieces.push({ origin: origin as never, seq, body })
    }
  }
  return pieces
}

async function storedText(node: SkeinNode): Promise<string> {
  await node.flush()
  const pages = await Array.fromAsync(node.store.range({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) }))
  return Buffer.concat(pages.flat(2) as Uint8Array[]).toString('latin1')
}

test('[PU5] a purge that arrives with the concurrent value leaves no conflict and no copy', async () => {
  const store = openMemoryStore()
  const { open } = conflictFleet({
    store: () => store,
    transport: () => openWsTransport({ listen: ['ws://127.0.0.1:0'] }),
  })
  const node = await open('left', [])
  const other = await openNode({ memory: true, agent: 'right' })
  onTestFinished(() => other.close())
  const space = node.space('s', defineSpace({ rules: [{ rule: 'field' }] }))
  for (const key of ['t', 'u']) space.record(key).set({ note: 'mine' })
  const there = other.space('s')
  there.record('t').set({ note: 'secret-of-right' })
  there.record('u').set({ note: 'harmless' })
  const before = written(other)
  await there.purge('t')
  const after = written(other).filter(({ seq }) => seq > before.length)
  const receive = (pieces: readonly Piece[]): void => {
    for (const { origin, seq, body } of pieces) {
      expect(node.replica.receive(node.replica.open('s'), { origin, seq }, body, Date.now())).toBe('applied')
    }
  }
  // Deliver both in one step, so that nothing is evaluated in between.
  receive(before)
  receive(after)
  await until(() => (space.purged('t').done.includes(node.id) ? true : undefined))
  await until(() => (space.record('u').get().conflicts?.length === 1 ? true : undefined))
  const conflicts = await Array.fromAsync(node.conflicts.list({ state: 'all' }))
  expect(JSON.stringify(conflicts)).not.toContain('secret-of-right')
  expect(conflicts.map(({ keys }) => keys)).toEqual([['u']])
  const text = await storedText(node)
  expect(text).toContain('harmless')
  expect(text).not.toContain('secret-of-right')
})

const rules = [
  { rule: 'unique', prefix: 'user/', field: 'mail' },
  { rule: 'effect', prefix: 'pay/', receipt: 'receipt', key: 'order' },
] as const

/** Each incident leaves the word `secret` in the listed entries only. */
const incidents: Record<
  string,
  { keys: readonly string[]; write: (space: SpaceHandle, side: number) => unknown; choice: Choice }
> = {
  'concurrent values': {
    keys: ['card'],
    write: (space, side) => space.record('card').set({ number: `secret ${side}` }),
    choice: { kind: 'pick', side: 'agent-0' },
  },
  'overlapping edits': {
    keys: ['plan'],
    write: (space, side) => space.text('plan').replace('Monday', `secret ${side}`),
    choice: { kind: 'keep-both' },
  },
  'a duplicate value': {
    keys: ['user/0', 'user/1'],
    write: (space, side) => space.record(`user/${side}`).set({ mail: 'secret' }),
    choice: { kind: 'keep-both' },
  },
  'an overwritten receipt': {
    keys: ['pay/0'],
    write: (space, side) => {
      if (side === 1) return
      for (const receipt of ['secret 1', 'secret 2']) space.record('pay/0').set({ order: 'secret', receipt })
    },
    choice: { kind: 'keep-both' },
  },
}

test.each(
  Object.keys(incidents).flatMap(
    (name) =>
      [
        [name, 'open', 'key'],
        [name, 'closed', 'key'],
        [name, 'open', 'prefix'],
        [name, 'closed', 'prefix'],
      ] as const,
  ),
)('[PU5] a purge erases %s from every node while the conflict is %s, by %s', async (name, state, by) => {
  const { keys, write, choice } = incidents[name]!
  const { nodes, partition, heal } = await partitionedFleet(2)
  const [node] = nodes as [SkeinNode]
  node.space('s', defineSpace({ rules })).text('plan').insert(0, 'Deploy on Monday.')
  await heal()
  partition([0])
  for (const [side, each] of nodes.entries()) write(each.space('s'), side)
  await heal()
  const { id, revision } = await vi.waitUntil(async () => (await Array.fromAsync(node.conflicts.list()))[0], 20_000)
  if (state === 'open') node.conflicts.ack(id)
  else expect(await node.conflicts.resolve(id, { revision, choice })).toBe('closed')
  await heal()
  const selections = keys.map((key) => (by === 'key' ? { keys: [key] } : { prefixes: [key.slice(0, 3)] }))
  for (const selection of selections) await node.space('s').purge(selection)
  await until(() => selections.every((selection) => node.space('s').purged(selection).done.length === 2) || undefined)
  for (const each of nodes) {
    expect((await storedText(each)).match(/.{0,80}secret.{0,20}/gs)).toBeNull()
    expect(await Array.fromAsync(each.conflicts.list({ state: 'all' }))).toEqual([])
  }
})

test('[PU5] a purge erases the values that a deleted record has left in the log', async () => {
  const { nodes, partition, heal } = await partitionedFleet(2)
  const [node] = nodes as [SkeinNode]
  node.space('s').flag('ready').enable()
  await heal()
  partition([0])
  for (const [side, each] of nodes.entries()) incidents['concurrent values']!.write(each.space('s'), side)
  await heal()
  await node.conflicts.resolveAll({ choice: { kind: 'keep-last' } })
  const [{ id }] = (await Array.fromAsync(node.conflicts.list({ state: 'closed' }))) as [Conflict]
  const space = node.replica.open('s')
  node.replica.transact(space, { nowMs: Date.now(), agent: 'skein', reason: 'retention' }, (change) =>
    change.delete(space.entry(recordKey(id)), typeOf),
  )
  await node.space('s').purge('card')
  expect(await storedText(node)).not.toContain('secret')
})

test('[PU6] invalid records of purges are ignored', async () => {
  await using node = await openNode({ memory: true, agent: 'left' })
  const space = node.replica.open('s')
  const path = (value: unknown) => pathOf(value as never)
  const cells: readonly (readonly [ReturnType<typeof path>, unknown])[] = [
    [rootPath, 7],
    [path(['n1']), 7],
    [path(['n2']), null],
    [path([7]), [1]],
    [path([]), [1]],
    [path(['n3']), [1, 'x', 2, 3]],
  ]
  node.replica.transact(space, { nowMs: Date.now(), agent: 'mallory', reason: undefined }, (change) => {
    const operation = {
      parameters: [],
      run: (_: unknown, to: { put(at: unknown, value: unknown): void }) => {
        for (const [at, value] of cells) to.put(at, value)
        return undefined
      },
    }
    change.run(space.entry(purgeKey('t')), purgeType, operation as never, {})
  })
  expect(node.space('s').purged('t')).toMatchObject({ waiting: [] })
  node.space('s').record('t').set({ note: 'x' })
  expect((await node.space('s').purge('t')).done).toContain(node.id)
})

test('an entry that was never purged has no purge to report', async () => {
  await using node = await openNode({ memory: true })
  node.space('s').record('t').set({ note: 'x' })
  expect(node.space('s').purged('t')).toEqual({ done: [], waiting: [] })
})

test('a node that joins later executes all earlier purges at once, and reports them in one delta', async () => {
  await using first = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
  const keys = Array.from({ length: 20 }, (_, at) => `k${at}`)
  for (const key of keys) {
    first.space('s').record(key).set({ note: 'x' })
    await first.space('s').purge(key)
  }
  await using later = await openNode({ memory: true, join: first.status().addresses })
  await until(() => (keys.every((key) => first.space('s').purged(key).done.includes(later.id)) ? true : undefined))
  expect(first.replica.open('s').vector.get(later.replica.origin)).toBe(1)
})

test('a node that is restored from a backup reports the earlier purges as done', async () => {
  await using folder = await temporaryDir()
  {
    await using node = await openNode({ dir: folder.path('data') })
    node.space('s').record('t').set({ note: 'x' })
    await node.space('s').purge('t')
    await backup(node, folder.path('file'))
  }
  await restore(folder.path('file'), folder.path('again'))
  await using again = await openNode({ dir: folder.path('again') })
  await until(() => (again.space('s').purged('t').waiting.length === 0 ? true : undefined))
  expect(again.space('s').purged('t').done).toContain(again.id)
})

test('a purge inside a listing returns, and completes once the listing has ended', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  await using node = await openNode({ dir: folder.path('data') })
  const space = node.space('s')
  const keys = ['user/1', 'user/2', 'user/3']
  for (const key of keys) await space.record(key).set({ note: 'secret' })
  for await (const { key } of space.entries('user/'))
    expect(await space.purge(key)).toEqual({ done: [], waiting: [node.id] })
  await vi.waitUntil(() => keys.every((key) => space.purged(key).done.includes(node.id)), 10_000)
  expect(await storedText(node)).not.toContain('secret')
})

test('a step of a purge reads only a few large deltas', { tags: 'nightly' }, async () => {
  await using node = await openNode({ memory: true })
  const space = node.space('s')
  for (let from = 0; from < 20_000; from += 1000) {
    space.transact((tx) => {
      for (let at = from; at < from + 1000; at++) tx.register(`k${at}`).set({ at })
    })
  }
  await node.flush()
  const { logs, vector } = node.replica.open('s')
  const [log] = logs.values()
  const reads = vi.spyOn(log as OriginLog, 'entryOrRemainder')
  const purge = { dot: { origin: node.replica.origin, seq: 21 }, keys: [], prefixes: ['none'], upTo: vector }
  const steps = Array.from(purgeLog(node.replica.open('s'), purge), () => reads.mock.calls.length)
  expect(Math.max(...steps.map((count, at) => count - (steps[at - 1] ?? 0)))).toBeLessThan(10)
  expect(reads).toHaveBeenCalledTimes(20)
})
