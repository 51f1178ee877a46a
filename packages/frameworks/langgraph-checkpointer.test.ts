/** The checkpointer against a real node: LangGraph's own suite, and the promises that the suite does not know. */
import { Annotation, Command, DeltaChannel, END, START, StateGraph, interrupt } from '@langchain/langgraph'
import { BaseCheckpointSaver, emptyCheckpoint, uuid6 } from '@langchain/langgraph-checkpoint'
import { deltaChannelHistoryTests, validate } from '@langchain/langgraph-checkpoint-validation'
import * as vitest from 'vitest'
import { connect, type SkeinClient } from '../client/index.ts'
import { ClientSpace } from '../client/space.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { maxInlineCharacters } from './chunked-strings.ts'
import { SkeinSaver } from './langgraph-checkpointer.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const { afterAll, describe, expect, onTestFinished, test, vi } = vitest

const it = await serveNode(await openNodeWithPlugins({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

let spaces = 0
/** Each saver has a space of its own. */
const saverOf = (by: SkeinClient = client, space = `graph-${++spaces}`) => new SkeinSaver(by.space(space))

describe('the suite of LangGraph', () => {
  // It expects the functions of the test runner as globals.
  Object.assign(globalThis, vitest)
  const subject = { checkpointerName: 'SkeinSaver', createCheckpointer: () => saverOf() }
  validate(subject)
  deltaChannelHistoryTests(subject)
})

const metadata = { source: 'loop', step: 1, parents: {} } as const
const at = (thread: string, id?: string) => ({ configurable: { thread_id: thread, ...(id && { checkpoint_id: id }) } })

test('a state of several megabytes is stored, and a letter between two parts stays whole', async () => {
  const saver = saverOf()
  const text = `${'x'.repeat(maxInlineCharacters - 2)}${'🧶'.repeat(maxInlineCharacters * 10)}`
  const checkpoint = { ...emptyCheckpoint(), id: uuid6(1), channel_values: { text, bytes: new Uint8Array([0, 255]) } }
  const put = await saver.put(at('t'), checkpoint, metadata, { text: 1, bytes: 1 })
  await saver.putWrites(
    put,
    Array.from({ length: 300 }, (_, n) => ['out', `${n}${'é'.repeat(2000)}`]),
    'task',
  )
  const tuple = await saver.getTuple(at('t'))
  expect(tuple?.checkpoint.channel_values).toEqual(checkpoint.channel_values)
  expect(tuple?.pendingWrites?.map(([, , value]) => Number.parseInt(value as string))).toEqual([...Array(300).keys()])
  for await (const { key } of client.space(`graph-${spaces}`).entries('parts/'))
    it.node.space(`graph-${spaces}`).delete(key)
  await expect(saver.getTuple(at('t'))).rejects.toMatchObject({ code: 'checkpoint_incomplete' })
  await saver.deleteThread('t')
  expect(await Array.fromAsync(it.node.space(`graph-${spaces}`).entries())).toEqual([])
})

test('[M47] reading a checkpoint that lacks pieces fails, and names the one before', async () => {
  const saver = saverOf()
  const space = client.space(`graph-${spaces}`)
  const checkpoint = { ...emptyCheckpoint(), id: uuid6(1), channel_values: { text: 'a short one' } }
  const first = await saver.put(at('t'), checkpoint, metadata, { text: 1 })
  const later = { ...checkpoint, id: uuid6(2), channel_values: { text: 'x'.repeat(maxInlineCharacters) } }
  await saver.put(first, later, metadata, { text: 2 })
  expect((await saver.getTuple(at('t')))?.checkpoint.id).toBe(later.id)
  for await (const { key } of space.entries('parts/t/')) if (!key.includes('~')) await space.delete(key).durable
  const failure = { code: 'checkpoint_incomplete', details: { id: later.id, parent: checkpoint.id } }
  await expect(saver.getTuple(at('t'))).rejects.toMatchObject(failure)
  await expect(saver.getTuple(at('t', later.id))).rejects.toMatchObject(failure)
  await expect(Array.fromAsync(saver.list(at('t')))).rejects.toMatchObject(failure)
  const pruning = new SkeinSaver(space, { keep: 1 })
  expect((await pruning.getTuple(first))?.checkpoint).toEqual(checkpoint)
  await pruning.put(first, { ...checkpoint, id: uuid6(3) }, metadata, {})
  expect(await Array.fromAsync(saver.list(at('t')))).toHaveLength(1)
})

test('names of any length and with any letters are kept apart', async () => {
  const saver = saverOf()
  const names = ['a', 'a/b', 'a%2Fb', 'ü '.repeat(500), `${'ü '.repeat(500)}x`, '__proto__']
  for (const name of names) {
    const place = { configurable: { thread_id: name, checkpoint_ns: name } }
    const put = await saver.put(place, { ...emptyCheckpoint(), id: uuid6(1) }, metadata, {})
    await saver.putWrites(put, [['out', name]], name, name)
  }
  for (const name of names) {
    const found = await saver.getTuple({ configurable: { thread_id: name, checkpoint_ns: name } })
    expect(found?.pendingWrites).toEqual([[name, 'out', name]])
    expect(await Array.fromAsync(saver.list(at(name)))).toHaveLength(1)
  }
})

test('the newest checkpoint is found without reading the others', async () => {
  const saver = saverOf()
  let place = at('t')
  for (let n = 1; n <= 20; n++) {
    place = (await saver.put(place, { ...emptyCheckpoint(), id: uuid6(n) }, metadata, {})) as typeof place
  }
  const space = client.space(`graph-${spaces}`)
  const rows = await Array.fromAsync(space.entries({ prefix: 'checkpoints/', limit: 1 }))
  expect(rows).toMatchObject([{ value: { id: place.configurable.checkpoint_id } }])
  expect((await saver.getTuple(at('t')))?.config).toEqual({
    configurable: { ...place.configurable, checkpoint_ns: '' },
  })
})

/** A graph without any work, which is ahead of its checkpoints. */
function counterWith(checkpointer: SkeinSaver, steps: number, onStep: (n: number) => unknown = () => undefined) {
  const State = Annotation.Root({
    n: Annotation<number>(),
    notes: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
  })
  return new StateGraph(State)
    .addNode('step', async ({ n }) => {
      await onStep(n)
      return { n: n + 1, notes: [`${n}`.padEnd(200, '🧶')] }
    })
    .addEdge(START, 'step')
    .addConditionalEdges('step', ({ n }) => (n < steps ? 'step' : END))
    .compile({ checkpointer })
}

test('a graph that is ahead of its checkpoints leaves all of them, each whole, and shares what did not change', async () => {
  const saver = saverOf()
  await counterWith(saver, 100).invoke({ n: 0, notes: [] }, { ...at('t'), recursionLimit: 1000 })
  const tuples = await Array.fromAsync(saverOf(client, `graph-${spaces}`).list(at('t')))
  expect(tuples).toHaveLength(102)
  for (const { checkpoint } of tuples.slice(0, -1)) {
    const { n, notes } = checkpoint.channel_values as { readonly n: number; readonly notes: readonly string[] }
    expect(notes).toHaveLength(n)
  }
  const parts = await Array.fromAsync(client.space(`graph-${spaces}`).entries('parts/'))
  const characters = parts.reduce((sum, { value }) => sum + (value as string).length, 0)
  expect(characters).toBeLessThan(500_000) // 1,000,000 if each checkpoint had its own
})

test('a checkpoint that is rejected while the graph is ahead fails the run', async () => {
  const saver = saverOf()
  const space = client.space(`graph-${spaces}`)
  let outcome: unknown
  const held = saver.hold('t', async () => {
    const [{ key } = { key: '' }] = await Array.fromAsync(space.entries('claims/'))
    const lose = async (n: number) => {
      if (n === 50) await space.claim(key).release((await space.claim(key).get()).value.fence).durable
    }
    const run = counterWith(saver, 100, lose).invoke({ n: 0, notes: [] }, { ...at('t'), recursionLimit: 1000 })
    outcome = await run.catch((error: unknown) => error)
  })
  // The hold itself may end before it notices the loss.
  await Promise.allSettled([held])
  expect(outcome).toMatchObject({ code: 'stale_fence' })
})

test('a run whose thread another host deletes goes on, and its later checkpoints are whole', async () => {
  const listen = 'ws://127.0.0.1:0'
  await using here = await serveNode(await openNodeWithPlugins({ memory: true, listen }))
  await using there = await serveNode(await openNodeWithPlugins({ memory: true, join: here.node.status().addresses }))
  await using worker = await connect({ node: here.server.url, agent: 'ada' })
  await using other = await connect({ node: there.server.url, agent: 'bob' })
  const space = worker.space('graphs')
  const deleter = new SkeinSaver(other.space('graphs'))
  const onStep = async (n: number) => {
    if (n !== 100 && n !== 150) return
    // The graph is ahead of its checkpoints.
    await vi.waitFor(async () => {
      expect((await deleter.getTuple(at('t')))?.checkpoint.channel_values['n']).toBe(n)
    }, 30_000)
    if (n !== 100) return
    await deleter.deleteThread('t')
    await there.node.synced({ peers: 1 })
  }
  await counterWith(new SkeinSaver(space), 200, onStep).invoke(
    { n: 0, notes: [] },
    { ...at('t'), recursionLimit: 1000 },
  )
  const found = await Array.fromAsync(new SkeinSaver(space).list(at('t')))
  expect(found.length).toBeGreaterThanOrEqual(50)
  for (const { checkpoint } of found) {
    const { n, notes } = checkpoint.channel_values as { readonly n: number; readonly notes: readonly string[] }
    expect(notes).toHaveLength(n)
  }
  expect(found[0]?.checkpoint.channel_values['n']).toBe(200)
})

test('the last checkpoint of a run is there, although another run of the thread is ahead and its base was deleted', async () => {
  const saver = saverOf()
  const first = await saver.put(at('t'), { ...emptyCheckpoint(), id: uuid6(1) }, metadata, {})
  const [last, ofOther] = [uuid6(2), uuid6(3)]
  await saver.putWrites(at('t', ofOther), [['out', 1]], 'task')
  await saver.deleteThread('t')
  await saver.put(first, { ...emptyCheckpoint(), id: last }, metadata, {})
  expect((await saver.getTuple(at('t', last)))?.checkpoint.id).toBe(last)
})

test('old checkpoints are deleted, and the others can be resumed: also those with a channel that is rebuilt from earlier ones', async () => {
  const saver = new SkeinSaver(client.space(`graph-${++spaces}`), { keep: 5 })
  const space = client.space(`graph-${spaces}`)
  const thread = { ...at('t'), recursionLimit: 1000 }
  const note = (n: number): string => `${n}`.padEnd(200, '🧶')
  const State = Annotation.Root({
    n: Annotation<number>(),
    notes: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
    deltas: () =>
      new DeltaChannel<string[], string[]>((before, more) => [...before, ...more.flat()], { snapshotFrequency: 30 }),
  })
  const graph = new StateGraph(State)
    .addNode('step', ({ n }) => ({ n: n + 1, notes: [note(n)], deltas: [note(n)] }))
    .addEdge(START, 'step')
    .addConditionalEdges('step', ({ n }) => (n % 100 === 0 ? END : 'step'))
    .compile({ checkpointer: saver })
  await graph.invoke({ n: 0, notes: [], deltas: [] }, thread)
  const wanted = Array.from({ length: 100 }, (_, n) => note(n))
  expect((await graph.getState(thread)).values).toEqual({ n: 100, notes: wanted, deltas: wanted })
  const left = await Array.fromAsync(saver.list(at('t')))
  expect(left.length).toBeGreaterThanOrEqual(5)
  expect(left.length).toBeLessThan(50)
  for (const { checkpoint } of left)
    expect(checkpoint.channel_values['notes']).toHaveLength(Number(checkpoint.channel_values['n']))
  const parts = await Array.fromAsync(space.entries('parts/'))
  expect(parts.length).toBeLessThan(100)
  await graph.invoke({ n: 100, notes: [], deltas: [] }, thread)
  expect((await graph.getState(thread)).values).toHaveProperty('deltas.length', 200)
})

test('a host that goes on from a checkpoint while another one prunes the thread keeps its branch', async () => {
  const space = client.space(`graph-${++spaces}`)
  const slow = new SkeinSaver(space)
  const other = new SkeinSaver(client.space(`graph-${spaces}`), { keep: 2 })
  const put = (saver: SkeinSaver, from: typeof first, n: number, text: number) => {
    const channel_values = { text: `${text}`.repeat(10_000), n }
    const changed: Record<string, number> = text === n ? { n, text } : { n }
    return saver.put(from, { ...emptyCheckpoint(), id: uuid6(n), channel_values }, { ...metadata, step: n }, changed)
  }
  const textOf = async (place: typeof first) => (await other.getTuple(place))?.checkpoint.channel_values['text']
  let first: Parameters<typeof slow.put>[0] = at('t')
  first = await put(slow, first, 1, 1)
  let last = first
  for (const n of [2, 3, 4]) last = await put(other, last, n, n)
  expect(await other.getTuple(first)).toBeUndefined()
  // It has not heard of the pruning, as if it were connected to another node.
  const forgetful = vi.spyOn(ClientSpace.prototype, 'as').mockReturnThis()
  const branch = await put(slow, first, 5, 1)
  forgetful.mockRestore()
  last = await put(other, last, 6, 6)
  expect(await textOf(branch)).toMatch(/^1+$/)
  // Once the fork is decided, its last checkpoint is deleted too, with all pieces.
  for await (const { id, revision } of client.conflicts.list({ space: space.name }))
    await client.conflicts.resolve(id, { space: space.name, revision, choice: { kind: 'keep-both' } })
  for (const n of [7, 8, 9, 10, 11, 12]) last = await put(other, last, n, n)
  expect(await textOf(branch)).toBeUndefined()
  expect(await textOf(await put(slow, branch, 13, 1))).toMatch(/^1+$/)
})

test('after a pruning that failed, the next checkpoint deletes the old ones', async () => {
  const space = client.space(`graph-${++spaces}`)
  const saver = new SkeinSaver(space, { keep: 1 })
  const ids = [undefined, uuid6(1), uuid6(2)]
  const put = (n: number) =>
    saver.put(
      at('t', ids[n - 1]),
      { ...emptyCheckpoint(), id: ids[n] as string, channel_values: { n } },
      { ...metadata, step: n },
      { n },
    )
  vi.spyOn(space, 'entries').mockImplementationOnce(() => {
    throw new Error('the node is away')
  })
  await expect(put(1)).rejects.toThrow('the node is away')
  await put(2)
  expect(await Array.fromAsync(space.entries('checkpoints/'))).toHaveLength(1)
})

type Graph = ReturnType<typeof graphWith>

/** Asks a person, then notes the answer twice. */
function graphWith(checkpointer: SkeinSaver) {
  const State = Annotation.Root({
    notes: Annotation<string[]>({ reducer: (before, more) => [...before, ...more], default: () => [] }),
  })
  return new StateGraph(State)
    .addNode('ask', () => ({ notes: [interrupt('which?') as string] }))
    .addNode('repeat', ({ notes }) => ({ notes: [`${notes.at(-1)} again`] }))
    .addEdge(START, 'ask')
    .addEdge('ask', 'repeat')
    .addEdge('repeat', END)
    .compile({ checkpointer })
}

test('two workers at two nodes resume one thread: both branches stay whole, and the fork is reported', async () => {
  const listen = 'ws://127.0.0.1:0'
  await using first = await serveNode(await openNodeWithPlugins({ memory: true, listen }))
  await using second = await serveNode(
    await openNodeWithPlugins({ memory: true, listen, join: first.node.status().addresses }),
  )
  await using ada = await connect({ node: first.server.url, agent: 'ada' })
  await using bob = await connect({ node: second.server.url, agent: 'bob' })
  const meet = () => Promise.all([first, second].map(({ node }) => node.synced({ peers: 1 })))

  const savers = [ada, bob].map((worker) => new SkeinSaver(worker.space('graphs')))
  const [graph, other] = savers.map(graphWith) as [Graph, Graph]
  await graph.invoke({ notes: ['start', 'x'.repeat(maxInlineCharacters)] }, at('t'))
  await meet()
  expect(await savers[1]?.branches('t')).toHaveLength(1)
  const runs = [
    graph.invoke(new Command({ resume: 'red' }), at('t')),
    other.invoke(new Command({ resume: 'blue' }), at('t')),
  ]
  const wanted = ['red', 'blue'].map((color) => ({
    notes: ['start', 'x'.repeat(maxInlineCharacters), color, `${color} again`],
  }))
  expect(await Promise.all(runs)).toMatchObject(wanted)
  await meet()
  for (const saver of savers) {
    const branches = await saver.branches('t')
    const states = await Promise.all(branches.map((branch) => graphWith(saver).getState(branch)))
    expect(branches).toHaveLength(2)
    expect(states.map(({ values }) => values as unknown)).toEqual(expect.arrayContaining(wanted))
  }
})

test('a worker that holds a thread is alone, and writes nothing once it has lost it', async () => {
  await using other = await connect({ node: it.server.url, agent: 'bob' })
  const [saver, late] = [saverOf(), saverOf(other, `graph-${spaces}`)]
  const held = saver.hold('t', async () => {
    await expect(late.hold('t', () => 1)).rejects.toMatchObject({ code: 'claim_held' })
    await graphWith(saver).invoke({ notes: ['start'] }, at('t'))
    const [{ key } = { key: '' }] = await Array.fromAsync(client.space(`graph-${spaces}`).entries('claims/'))
    const claim = client.space(`graph-${spaces}`).claim(key)
    await claim.release((await claim.get()).value.fence).durable
    await expect(saver.hold('t', () => 1)).rejects.toMatchObject({ code: 'claim_held' })
    const checkpoint = { ...emptyCheckpoint(), id: uuid6(1) }
    await expect(saver.put(at('t'), checkpoint, metadata, {})).rejects.toMatchObject({ code: 'stale_fence' })
  })
  await expect(held).rejects.toMatchObject({ code: 'stale_fence' })
  expect(await late.hold('t', () => 1)).toBe(1)
})

test('a saver rejects an unknown option', () => {
  expect(() => new SkeinSaver(client.space('s'), { keepLast: 5 } as never)).toThrow('keepLast is not an option')
})

test("the history of delta channels is that of LangGraph's own walk, and takes two listings", async () => {
  const deltas = (snapshotFrequency: number) => () =>
    new DeltaChannel<string[], string[]>((before, more) => [...before, ...more.flat()], { snapshotFrequency })
  const saver = saverOf()
  const graph = new StateGraph(Annotation.Root({ often: deltas(3), seldom: deltas(50) }))
    .addNode('note', () => ({ often: ['ok'] }))
    .addEdge(START, 'note')
    .compile({ checkpointer: saver })
  for (const turn of 'abcd') await graph.invoke({ often: [turn.repeat(5_000)], seldom: [turn] }, at('t'))
  const channels = ['often', 'seldom']
  const spies = [vi.spyOn(it.server.service, 'get'), vi.spyOn(it.server.service, 'list')]
  onTestFinished(() => spies.forEach((spy) => spy.mockRestore()))
  const reads = (): number => spies.flatMap<unknown>((spy) => spy.mock.calls).length
  const linear = await Array.fromAsync(saver.list(at('t')))
  const before = reads()
  await saver.getDeltaChannelHistory({ config: linear[0]!.config, channels })
  expect(reads() - before, 'the ancestors, and their writes').toBe(2)

  await graph.invoke({ seldom: ['fork'] }, linear[6]!.config)
  for await (const { config } of saver.list(at('t'))) {
    const walked = await BaseCheckpointSaver.prototype.getDeltaChannelHistory.call(saver, { config, channels })
    expect(await saver.getDeltaChannelHistory({ config, channels })).toEqual(walked)
  }
})
