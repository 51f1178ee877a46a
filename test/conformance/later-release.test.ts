/** How this version treats what a later release adds: the sections "Compatibility" of protocol.md and storage.md. */
import { readFileSync, writeFileSync } from 'node:fs'
import { describe, expect, test } from 'vitest'
import { concatBytes } from '../../src/base/encoding/bytes.ts'
import { encodeValue } from '../../src/base/encoding/encode-value.ts'
import { decodeValue } from '../../src/base/encoding/msgpack.ts'
import { keyOfTask, systemPrefix } from '../../src/base/reserved-keys.ts'
import { pathOf, rootPath } from '../../src/crdt/cell-model-and-merge.ts'
import { notesTypeId } from '../../src/crdt/crdt-type-interface.ts'
import { chainHashWords, decodeDelta, encodeDelta, startChain, type CellWrite } from '../../src/crdt/delta.ts'
import { originId } from '../../src/crdt/version-vector.ts'
import { backup, exportLines, openNode, restore, type SkeinNode } from '../../src/index.ts'
import { ticketChannel } from '../../src/node/fleet/membership/origin-resumption.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openLevelStore } from '../../src/store/level.ts'
import { decodeMessage, encodeMessage } from '../../src/wire/channels.ts'
import { decodePacket } from '../../src/wire/codec.ts'
import { encodeCompactDelta } from '../../src/wire/compact-delta.ts'
import { MapRows, bodyOf, openReplica, unknownLocalKey } from '../support/replica/rows.test-kit.ts'
import { temporaryDir } from '../support/service/http/server.test-kit.ts'
import { openFixtureNode } from './frozen-answers.ts'

const dot = { origin: originId('b'.repeat(32)), seq: 1 }
const laterType = 199
const laterSystemType = 255
const listen = 'ws://127.0.0.1:0'

/** The first delta of a peer in the space `s`. By default, a write sets the register `k`. */
function deltaOf(...cells: readonly Partial<CellWrite>[]): Uint8Array {
  const write = { key: 'k', type: 1, path: rootPath, value: encodeValue('v'), expires: 0, supersedes: [] }
  const writes = cells.map((cell) => ({ ...write, ...cell }))
  const link = chainHashWords(startChain('s', 1, dot.origin))
  return encodeDelta({ ...dot, ...link, time: 1, context: [], agent: 'bob', reason: undefined, clears: [], writes })
}

async function deliver(node: SkeinNode, body: Uint8Array): Promise<void> {
  node.space('s')
  expect(node.replica.receive(node.replica.open('s'), dot, body, node.now())).toBe('applied')
  await node.flush()
}

describe('in a frame', () => {
  const id = new Uint8Array(8)
  const none = new Uint8Array(0)
  const decode = (...fields: readonly unknown[]) => decodePacket(encodeValue(fields))

  test('[P3] unknown flags are ignored', () => {
    const hello = (flags: number) => decode(0x00, 2, flags, id, id, id, 0, '')
    expect(hello(0xffff_ffff)).toEqual({ frames: hello(7).frames, fault: undefined })
    expect(hello(0xffff_fff8)).toEqual({ frames: hello(0).frames, fault: undefined })
  })

  test('[P3] bytes after the message of a channel are ignored', () => {
    const message = { seq: 1, request: 'ticket' }
    const body = concatBytes([encodeMessage(ticketChannel, message).body, encodeValue('later')])
    expect(decodeMessage(ticketChannel, body)).toEqual({ message })
  })

  test('[P3] an unknown member state or step is a fault, but an unknown code of a rejection is not', () => {
    const members = (state: number) => decode(0x0c, 0, [[id, id, 1, state, 0, '', '', '', '', '']]).fault?.code
    const name = (step: number) => decode(0x2d, step, id, 1, id, none, [], []).fault?.code
    expect([members(0), members(99), name(0), name(99)]).toEqual([undefined, 'malformed', undefined, 'malformed'])
    expect(decode(0x01, 'later', 'why').frames).toEqual([{ kind: 'reject', code: 'later', reason: 'why' }])
  })
})

describe('a delta with a further item', () => {
  const items = decodeValue(deltaOf({})) as readonly unknown[]
  const body = encodeValue([...items, { later: 'secret' }]).slice()

  test('[P10] is applied, and reaches other nodes unchanged', async () => {
    await using relay = await openNode({ memory: true, listen })
    await using peer = await openNode({ memory: true, join: relay.status().addresses })
    await relay.space('s').register('other').set(1)
    await peer.synced({ timeoutMs: 60_000 })
    await deliver(relay, body)
    await expect.poll(() => peer.space('s').read('k')?.value).toBe('v')
    const space = peer.replica.open('s')
    expect(bodyOf(space, dot.origin, 1)).toEqual(body)
    expect(encodeCompactDelta(decodeDelta(dot.origin, 1, body), body, space.history.ranks)).toBeUndefined()
  })

  test('[P10] loses the item when it is purged', async () => {
    await using node = await openNode({ memory: true })
    const logged = () => Buffer.from(node.replica.open('s').history.log(dot.origin).entryOrRemainder(1)?.body ?? [])
    await deliver(node, body)
    expect(logged().includes('secret')).toBe(true)
    await node.space('s').purge('k')
    expect([logged().includes('bob'), logged().includes('secret')]).toEqual([true, false])
  })

  test('[P10] is refused if the item is not canonical, as is a delta that lacks an item', () => {
    const replica = openReplica(new MapRows())
    const space = replica.open('s')
    const longNumber = Uint8Array.of(0x99, ...deltaOf({}).subarray(1), 0xcc, 0x05)
    for (const bytes of [longNumber, encodeValue(items.slice(0, -1))])
      expect(() => replica.receive(space, dot, bytes, 0)).toThrow('malformed')
    expect(space.vector.size).toBe(0)
  })
})

describe('cells of an unknown type', () => {
  test('[P11] survive a backup, and reach other nodes in a snapshot', async () => {
    await using folder = await temporaryDir()
    await using node = await openNode({ dir: folder.path('data'), listen })
    await deliver(node, deltaOf({ type: laterType }))
    await node.prune({ retentionMs: 0 })
    expect(await node.space('s').register('k').history()).toEqual([])
    await backup(node, folder.path('backup'))
    await restore(folder.path('backup'), folder.path('restored'))
    await using restored = await openNode({ dir: folder.path('restored') })
    await using peer = await openNode({ memory: true, join: node.status().addresses })
    for (const { replica } of [restored, peer])
      expect(replica.open('s').entry('k').cells(laterType).get(rootPath)).toMatchObject([{ value: encodeValue('v') }])
  })

  test('[P11] make reads, writes and exports fail, are listed as unreadable, and can be deleted', async () => {
    await using served = await openFixtureNode({ memory: true })
    const { node, call, request } = served
    await deliver(node, deltaOf({ type: laterType }))
    const space = node.space('s')
    const mismatch = { code: 'type_mismatch' }
    for (const use of [() => space.read('k'), () => space.register('k').get(), () => space.register('k').set(1)])
      expect(use).toThrow(expect.objectContaining(mismatch))
    expect((await request('GET', '/v1/spaces/s/entries/k')).body).toMatchObject(mismatch)
    await expect(Array.fromAsync(exportLines(node))).rejects.toMatchObject(mismatch)
    const entries = [{ key: 'k', type: 'unknown 199', failure: 'type_mismatch' }]
    expect(await Array.fromAsync(space.entries())).toMatchObject(entries)
    expect(await call('GET', '/v1/spaces/s/entries')).toMatchObject({ entries })
    expect(space.has('k')).toBe(true)
    await space.delete('k')
    expect(space.has('k')).toBe(false)
  })

  test('[P11] have their type in a watch, where only a deletion has none', async () => {
    await using node = await openNode({ memory: true })
    const watch = node.space('s').watch({ values: true })
    await deliver(node, deltaOf({ type: laterType }))
    expect((await watch.next()).value).toMatchObject({ key: 'k', type: 'unknown 199', deleted: false })
  })
})

test('[P11] an unknown system entry and an unknown note are kept, and no read shows them', async () => {
  await using served = await openFixtureNode({ memory: true })
  const { node, call, request } = served
  const key = `${systemPrefix}later`
  const path = pathOf([99, 'later'])
  await deliver(node, deltaOf({}, { type: notesTypeId, path }, { key, type: laterSystemType }))
  await node.space('s').register('k').set('w')
  expect(await Array.fromAsync(node.space('s').entries())).toEqual([{ key: 'k', type: 'register', value: 'w' }])
  for (const prefix of ['.skein/', systemPrefix]) {
    expect(await Array.fromAsync(node.space('s').entries({ prefix }))).toEqual([])
    expect(await call('GET', `/v1/spaces/s/entries?prefix=${prefix}`)).toMatchObject({ entries: [] })
  }
  expect((await request('GET', `/v1/spaces/s/entries/${encodeURIComponent(key)}`)).status).toBe(400)
  expect(await Array.fromAsync(node.conflicts.list())).toEqual([])
  const space = node.replica.open('s')
  expect(space.entry('k').cells(notesTypeId).get(path)).toHaveLength(1)
  expect(space.entry(key).types()).toEqual([laterSystemType])
})

test('[P11] a task with an unknown field and an unknown setting runs, and keeps the field', async () => {
  await using served = await openFixtureNode({ memory: true })
  const { node, call } = served
  const task = 'work/1'
  const record = node.space('s').as({ allowReserved: true }).record(keyOfTask(task))
  await record.set({ input: [1], options: [{ later: true }], later: 'kept' })
  const { task: taken } = await call('POST', '/v1/tasks/s/next', { names: ['work'], waitMs: 30_000 })
  await call('POST', '/v1/tasks/s/finish', { task, attempt: (taken as { attempt: string }).attempt, result: 'ok' })
  expect(await call('GET', '/v1/tasks/s')).toMatchObject({ tasks: [{ state: 'done' }] })
  expect(record.get().value).toMatchObject({ later: 'kept' })
})

describe('in a data directory', () => {
  const value = Uint8Array.of(7)

  /** Creates a node's directory, with these rows and then a record of these items in the redo log. */
  async function prepare(dir: string, keys: readonly Uint8Array[], items: readonly unknown[]): Promise<void> {
    await (await openNode({ dir })).close()
    await using store = await openLevelStore({ dir })
    store.takeRecords()
    const batch = store.batch()
    for (const key of keys) batch.put(key, value)
    await store.write(batch)
    // A new log has room once it is allocated.
    await store.compact()
    expect(store.append(concatBytes(items.map((item) => encodeValue(item).slice())))).toBe(true)
  }

  test('[B7] unknown tables, local rows and files are kept, and a backup has the rows', async () => {
    await using folder = await temporaryDir()
    const stored = [Uint8Array.of(0xfe, 0), unknownLocalKey('later')]
    const logged = unknownLocalKey('logged')
    await prepare(folder.path('data'), stored, [null, logged, value])
    writeFileSync(folder.path('data/later'), 'kept')
    await using node = await openNode({ dir: folder.path('data') })
    await node.space('s').register('k').set(1)
    await node.space('s').purge('k')
    await node.deleteSpace('s')
    await node.reclaimer.run()
    await backup(node, folder.path('backup'))
    await restore(folder.path('backup'), folder.path('restored'))
    await using restored = await openNode({ dir: folder.path('restored') })
    for (const key of [...stored, logged]) expect(restored.store.get(key)).toEqual(value)
    expect(readFileSync(folder.path('data/later'), 'utf8')).toBe('kept')
  })

  test('[B7] an unknown item in the redo log keeps the node from starting, and stays there', async () => {
    await using folder = await temporaryDir()
    const dir = folder.path('data')
    await prepare(dir, [unknownLocalKey('later')], ['later'])
    await expect(openNode({ dir })).rejects.toMatchObject({ code: 'malformed' })
    await using store = await openLevelStore({ dir })
    expect(store.takeRecords()).toHaveLength(1)
  })

  test('[B7] a token file with an unknown field is refused, because the field may be a restriction', async () => {
    await using folder = await temporaryDir()
    const path = folder.path('tokens.json')
    new TokenStore(path).create({ agent: 'ada' })
    writeFileSync(path, readFileSync(path, 'utf8').replace('"agent"', '"later": true, "agent"'))
    expect(() => new TokenStore(path)).toThrow('not a valid token file for this version')
  })
})
