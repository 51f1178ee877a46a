/** The conditional writes of the adapters, made on both sides of a partition. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { FakeEmbeddings } from '@langchain/core/utils/testing'
import { emptyCheckpoint, uuid6 } from '@langchain/langgraph-checkpoint'
import { afterAll, expect, test } from 'vitest'
import { winsKey } from '../../src/crdt/wins.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../../test/support/python.test-kit.ts'
import { connect, type ClientSpace } from '../client/index.ts'
import { memoryPlugin } from '../memory/plugin.ts'
import { cluster } from '../testing/cluster/index.ts'
import { memoryFiles } from './claude.ts'
import { Log } from './conversation-log.ts'
import { SkeinSaver } from './langgraph-checkpointer.ts'
import { SkeinStore } from './langgraph-store.ts'
import { beginTurn, type Turn } from './turn.ts'

const fleet = await cluster(2, { node: { memory: true, plugins: [memoryPlugin()] } })
const [node] = fleet.nodes
const servers = await Promise.all(fleet.nodes.map((each) => createHttp({ node: each, port: 0, auth: 'none' })))
const clients = await Promise.all(servers.map(({ url }) => connect({ node: url, agent: 'bot' })))
afterAll(async () => {
  for (const each of [...clients, ...servers]) await each.close()
  await fleet.close()
})

/** Returns the keys of the conflicts after the heal. */
async function onBothSides(
  { name }: ClientSpace,
  work: (space: ClientSpace, host: number) => Promise<unknown>,
): Promise<string[]> {
  await fleet.converged()
  await fleet.partition([0], [1])
  try {
    await Promise.all(clients.map((client, host) => work(client.space(name), host)))
  } finally {
    await fleet.heal()
  }
  await fleet.converged()
  return Array.fromAsync(node.conflicts.list({ space: name }), ({ keys }) => keys.join())
}

const keysOf = (space: ClientSpace): Promise<string[]> => Array.fromAsync(space.entries(), ({ key }) => key)
const keysWithWins = ({ name }: ClientSpace, keys: Iterable<string>): string[] =>
  [...keys].filter((key) => node.replica.open(name).entry(winsKey(key)).types().length > 0)

test('an append leaves no win, and two removals of the last item are no race', async () => {
  const space = clients[0]!.space('log')
  await new Log(space, ['chat']).append(['a', 'b'], { once: 'first' })
  expect(keysWithWins(space, await keysOf(space))).toEqual([])
  expect(await onBothSides(space, (each) => new Log(each, ['chat']).pop())).toEqual([])
  expect(await new Log(space, ['chat']).last()).toEqual(['a'])
})

test.runIf(hasPython)('in Python, a log and the results of a step leave no win', async () => {
  const program = `from skein_client import connect
from skein_client.log import Log
from skein_client.snapshots import CheckpointRef, Snapshots
space = connect(agent="bot").space("python")
Log(space, "chat").append(["a", "b"], once="first")
Log(space, "chat").pop()
Snapshots(space).add_results(CheckpointRef("t", "", "1"), "task", "", [(0, "x", ("json", "1"))])`
  const env = { ...pythonEnvironment, SKEIN_NODE: servers[0]!.url }
  await promisify(execFile)(pythonCommand, ['-c', program], { env })
  const space = clients[0]!.space('python')
  expect(keysWithWins(space, await keysOf(space))).toEqual([])
})

test('checkpoints, their results and their pruning leave no win', async () => {
  const space = clients[0]!.space('checkpoints')
  const saver = new SkeinSaver(space, { keep: 2 })
  const written = new Set<string>()
  let config: Parameters<typeof saver.put>[0] = { configurable: { thread_id: 't', checkpoint_ns: '' } }
  for (let step = 0; step < 12; step++) {
    const checkpoint = {
      ...emptyCheckpoint(),
      id: uuid6(step),
      channel_values: { draft: `draft ${step} `.repeat(1000) },
    }
    config = await saver.put(config, checkpoint, { source: 'loop', step, parents: {} }, { draft: step })
    await saver.putWrites(config, [['draft', step]], 'task')
    for (const key of await keysOf(space)) written.add(key)
  }
  expect(keysWithWins(space, written)).toEqual([])
})

test('collecting a large value leaves no win', async () => {
  const space = clients[0]!.space('large')
  for (const text of ['a'.repeat(270_000), 'short']) await new SkeinStore(space).put(['n'], 'k', { text })
  expect(keysWithWins(space, ['memory/n//k', 'long/memory/n//k'])).toEqual([])
})

test('two reads that refresh an item are no race', async () => {
  const space = clients[0]!.space('refresh')
  const ttl = { defaultTtl: 100, refreshOnRead: true }
  await new SkeinStore(space, { ttl }).put(['n'], 'k', { a: 1 })
  // Most of its time has passed.
  const record = space.as({ ttlMs: 600_000 }).record('memory/n//k')
  await record.set((await record.get()).value!)
  expect(await onBothSides(space, (each) => new SkeinStore(each, { ttl }).get(['n'], 'k'))).toEqual([])
})

test('two searches that store the embeddings of an item are no race', async () => {
  const space = clients[0]!.space('embeddings')
  await new SkeinStore(space).put(['n'], 'k', { text: 'parcel' })
  const index = { dims: 4, embeddings: new FakeEmbeddings() }
  const search = (each: ClientSpace) => new SkeinStore(each, { index }).search(['n'], { query: 'parcel' })
  expect(await onBothSides(space, search)).toEqual([])
})

test('two insertions into a memory file are no race', async () => {
  const [space, path] = [clients[0]!.space('files'), '/memories/notes']
  await memoryFiles(space).create({ path, file_text: 'a\nb\nc\n' })
  const insert = (each: ClientSpace, host: number) =>
    memoryFiles(each).insert({ path, insert_line: 3 * host, insert_text: `host ${host}\n` })
  expect(await onBothSides(space, insert)).toEqual([])
})

test('two turns that have both locked a conversation are one conflict', async () => {
  const space = clients[0]!.space('turns')
  await beginTurn(space, { id: 'turn/first' } as Turn, 'turn')
  expect(keysWithWins(space, ['turn'])).toEqual(['turn'])
  const begin = (each: ClientSpace, host: number) => beginTurn(each, { id: `turn/${host}` } as Turn, 'turn')
  expect(await onBothSides(space, begin)).toEqual(['turn'])
})
