// @module-tag nightly
// @module-tag alone
/** Conversations that several hosts continue: what a turn sees, and what becomes of a fork. */
import {
  Annotation,
  Command,
  END,
  MessagesDeltaValue,
  START,
  StateGraph,
  StateSchema,
  interrupt,
} from '@langchain/langgraph'
import {
  MemorySaver,
  emptyCheckpoint,
  uuid6,
  type BaseCheckpointSaver,
  type CheckpointMetadata,
} from '@langchain/langgraph-checkpoint'
import { expect, onTestFinished, test } from 'vitest'
import type { Conflict } from '../../src/index.ts'
import { createHttp } from '../../src/service/http/create-http-api.ts'
import { hasPython, python } from '../../test/support/python.test-kit.ts'
import { connect, type ClientSpace, type SkeinClient } from '../client/index.ts'
import { cluster } from '../testing/cluster/index.ts'
import { SkeinChat } from './ai.ts'
import { SkeinSessionStore } from './claude-sessions.ts'
import { SkeinSaver } from './langgraph-checkpointer.ts'
import { SkeinSession } from './openai-session.ts'
import { moveHead, readHeads, type BranchHead } from './thread-head.ts'

/** All clients have one agent name, as the copies of a program do. */
async function hosts(count: number) {
  const fleet = await cluster(count, { node: { memory: true } })
  onTestFinished(() => fleet.close())
  const urls: string[] = []
  const clients = await Promise.all(
    fleet.nodes.map(async (node, at) => {
      const server = await createHttp({ node, auth: 'none', port: 0 })
      urls[at] = server.url
      const client = await connect({ node: server.url, agent: 'bot' })
      onTestFinished(() => client.close().then(() => server.close()))
      return client
    }),
  )
  const client = clients[0] as SkeinClient
  const [here, there = here] = clients.map((each) => each.space('chat')) as [ClientSpace, ClientSpace?]
  const conflicts = (): Promise<Conflict[]> => Array.fromAsync(client.conflicts.list())
  const heal = async (): Promise<void> => {
    await fleet.heal()
    await fleet.converged()
  }
  return {
    fleet,
    urls,
    here,
    there,
    conflicts,
    heal,
    partition: () => fleet.partition([0], { mode: 'reset' }),
    /** Returns the messages that each side of the only conflict shows. */
    sides: async (): Promise<string[]> => {
      await expect.poll(conflicts, { timeout: 60_000 }).toHaveLength(1)
      const [conflict] = await conflicts()
      return conflict?.sides.map(({ values }) => JSON.stringify(values.map(({ value }) => value))).sort() ?? []
    },
    pick: async (message: string): Promise<void> => {
      const [{ id, revision, sides }] = (await conflicts()) as [Conflict]
      const side = sides.find(({ values }) => values.some(({ value }) => JSON.stringify(value).includes(message)))
      await client.conflicts.resolve(id, { revision, choice: { kind: 'pick', side: side?.name ?? '' } })
      await heal()
    },
  }
}

const thread = { configurable: { thread_id: 't' } }
const Said = Annotation.Root({
  said: Annotation<string[]>({ reducer: (all, more) => [...all, ...more], default: () => [] }),
})

function chatOn(checkpointer: BaseCheckpointSaver, onReply: (said: string[]) => unknown = () => undefined) {
  const graph = new StateGraph(Said)
    .addNode('reply', async ({ said }) => {
      await onReply(said)
      const questions = said.at(-1)?.match(/\?/g) ?? []
      return { said: questions.map(() => interrupt('sure?') as string) }
    })
    .addEdge(START, 'reply')
    .addEdge('reply', END)
    .compile({ checkpointer })
  const say = async (text: string, config: object = thread) => (await graph.invoke({ said: [text] }, config)).said
  const answer = async (resume: string) => (await graph.invoke(new Command({ resume }), thread)).said
  return { graph, say, answer }
}

const showing = (...texts: readonly string[]) => expect.stringMatching(texts.join('.*')) as unknown

test('[OW9] a turn sees every turn before it over slow links, from the first one in a new space', async () => {
  const { fleet, here, there, conflicts, heal } = await hosts(2)
  await fleet.delay(15)
  const [a, b] = [chatOn(new SkeinSaver(here)), chatOn(new SkeinSaver(there))]
  await a.say('1')
  await b.say('2')
  await a.say('3??')
  await b.answer('4')
  await a.answer('5')
  expect(await b.say('6')).toEqual(['1', '2', '3??', '4', '5', '6'])
  await heal()
  expect(await conflicts()).toEqual([])
})

test('[M90] a partition forks a thread into one conflict, which outlasts further turns and prunings until a pick', async () => {
  const { here, there, conflicts, partition, heal, sides, pick } = await hosts(2)
  const [a, b] = [chatOn(new SkeinSaver(here, { keep: 2 })), chatOn(new SkeinSaver(there, { keep: 2 }))]
  await a.say('hello?')
  await heal()
  await partition()
  await a.answer('cancel')
  await a.say('refund')
  await b.answer('keep')
  await b.say('news')
  await heal()
  expect(await sides()).toEqual(expect.arrayContaining([showing('cancel', 'refund'), showing('keep', 'news')]))
  // After a partition, a node goes on alone until the other has answered a ping, so each turn waits for the replicas.
  for (const chat of [a, b, a]) await chat.say('more').then(heal)
  expect(await sides()).toEqual(expect.arrayContaining([showing('cancel', 'refund'), showing('news', 'more')]))
  await pick('refund')
  await b.say('thanks').then(heal)
  expect(await a.say('bye')).toEqual(['hello?', 'cancel', 'refund', 'thanks', 'bye'])
  expect(await conflicts()).toEqual([])
})

test('[M90] an answer that leads to another question is not lost to a run that went on elsewhere', async () => {
  const { here, there, partition, heal, sides } = await hosts(2)
  const [a, b] = [chatOn(new SkeinSaver(here)), chatOn(new SkeinSaver(there))]
  await a.say('hello??')
  await heal()
  await partition()
  await a.answer('red')
  for (const answer of ['blue', 'green']) await b.answer(answer)
  await heal()
  expect(await sides()).toEqual(expect.arrayContaining([showing('red'), showing('blue', 'green')]))
})

test.each([
  ['async', 'slow'],
  ['exit', 'fast'],
] as const)('[M90] turns that overlap on one host are one conflict: %s, %s is picked', async (durability, picked) => {
  const { here, conflicts, sides, pick } = await hosts(1)
  const config = { ...thread, durability }
  const chat = chatOn(new SkeinSaver(here), async (said) => {
    if (said.at(-1) !== 'slow') return
    // Another graph's context must not be inherited, so the turn starts outside this node.
    started.resolve()
    await fast
  })
  const started = Promise.withResolvers<void>()
  const fast = started.promise.then(() => chat.say('fast', config))
  await chat.say('hello', config)
  await chat.say('slow', config)
  await chat.say('later', config)
  expect(await sides()).toEqual(expect.arrayContaining([showing('fast'), showing('slow', 'later')]))
  await pick(picked === 'slow' ? 'later' : 'fast')
  expect((await chat.say('bye')).at(-2)).toBe(picked === 'slow' ? 'later' : 'fast')
  expect(await conflicts()).toEqual([])
})

test('[M90] runs that go on while their conflict is open each keep one side', async () => {
  const { here, sides, pick } = await hosts(1)
  const moves = [
    ['a1', ''],
    ['b1', ''],
    ['a2', 'a1'],
    ['c1', ''],
    ['b2', 'b1'],
    ['a3', 'a2'],
  ] as const
  for (const [id, follows] of moves) await here.transact((tx) => moveHead(tx, 'head', { id, messages: [] }, follows))
  expect(await sides()).toEqual(['a3', 'b2', 'c1'].map((id) => JSON.stringify([{ id, messages: [] }])))
  await pick('b2')
  expect(await here.register('head').get()).toMatchObject({ value: { id: 'b2' }, concurrent: [] })
})

test.each(['c', undefined])('[M90] all branches are read after a further turn that follows %s', async (follows) => {
  const { here, sides } = await hosts(1)
  for (const id of ['a', 'b', 'c']) await here.transact((tx) => moveHead(tx, 'head', { id, messages: [] }, ''))
  await sides()
  await here.transact((tx) => moveHead(tx, 'head', { id: 'd', messages: [] }, follows))
  expect((await readHeads(here, 'head')).map(({ id }) => id)).toEqual(['d', 'b', 'a'])
})

test.each([
  ['the visible value', {}, 'b'],
  ['a value that expires', { ttlMs: 1 }, 'c'],
])('a write that replaces a hidden value by %s ends no conflict', async (_name, settings, id) => {
  const { here, sides } = await hosts(1)
  const move = (space: ClientSpace, id: string, follows: string) =>
    space.transact((tx) => moveHead(tx, 'head', { id, messages: [] }, follows))
  await move(here, 'a', '')
  await move(here, 'b', '')
  await sides()
  await move(here.as(settings), id, 'a')
  await expect.poll(async () => (await here.register<BranchHead>('head').get()).value?.id).toBe('b')
  expect(await sides()).toContainEqual(showing('"a"'))
})

test('[M90] a thread that is copied from another saver, newest first, goes on from its end', async () => {
  const { here, conflicts } = await hosts(1)
  const [source, saver] = [new MemorySaver(), new SkeinSaver(here)]
  for (const text of ['one', 'two']) await chatOn(source).say(text)
  for await (const { parentConfig = thread, checkpoint, metadata } of source.list(thread))
    await saver.put(parentConfig, checkpoint, metadata as CheckpointMetadata, checkpoint.channel_versions)
  expect(await chatOn(saver).say('three')).toEqual(['one', 'two', 'three'])
  expect(await conflicts()).toEqual([])
})

test('[M90] a thread that is deleted during its conflict starts afresh', async () => {
  const { here, conflicts, sides } = await hosts(1)
  const saver = new SkeinSaver(here)
  await chatOn(saver).say('hello')
  await here.transact((tx) => moveHead(tx, 'threads/t', { id: 'rival', messages: [] }, ''))
  await sides()
  await saver.deleteThread('t')
  expect(await chatOn(saver).say('again')).toEqual(['again'])
  expect(await conflicts()).toEqual([])
})

test('[M90] time travel and subgraphs behave as on the stock saver, and raise no conflict', async () => {
  const { here, conflicts } = await hosts(1)
  const play = async (checkpointer: BaseCheckpointSaver, durability: 'async' | 'exit'): Promise<unknown[]> => {
    const inner = new StateGraph(Said)
      .addNode('ask', ({ said }) => ({ said: said.at(-1) === 'ask' ? [interrupt('sure?') as string] : [] }))
      .addEdge(START, 'ask')
      .compile()
    const graph = new StateGraph(Said).addNode('inner', inner).addEdge(START, 'inner').compile({ checkpointer })
    const config = { configurable: { thread_id: durability }, durability }
    await graph.invoke({ said: ['a'] }, config)
    const old = { ...(await graph.getState(config)).config, durability }
    const steps = [
      () => graph.invoke({ said: ['ask'] }, config),
      () => graph.invoke(new Command({ resume: 'yes' }), config),
      () => graph.invoke({ said: ['edited'] }, old),
      () => graph.updateState(old, { said: ['updated'] }),
      () => graph.updateState(config, { said: ['again'] }),
      () => graph.updateState(config, null, '__copy__'),
      () => graph.invoke(null, old),
      () => graph.invoke({ said: ['end'] }, config),
    ]
    const states: unknown[] = []
    for (const step of steps) {
      await step()
      states.push((await graph.getState(config)).values)
    }
    return states
  }
  for (const durability of ['async', 'exit'] as const)
    expect(await play(new SkeinSaver(here), durability)).toEqual(await play(new MemorySaver(), durability))
  expect(await conflicts()).toEqual([])
})

test('[M90] a thread goes on from a host whose clock is behind, and from checkpoints that moved no head', async () => {
  const { here, conflicts } = await hosts(1)
  const saver = new SkeinSaver(here, { keep: 1 })
  const ids = Array.from({ length: 9 }, (_, at) => uuid6(at))
  const current = async (): Promise<number> => ids.indexOf((await saver.getTuple(thread))?.checkpoint.id ?? '')
  const put = async (at: number): Promise<void> => {
    const { config = thread } = (await saver.getTuple(thread)) ?? {}
    await saver.put(
      config,
      { ...emptyCheckpoint(), id: ids[at] as string },
      { source: 'loop', step: 1, parents: {} },
      {},
    )
  }
  /** Goes on from the newest checkpoint, and neither moves the head nor marks its own. */
  const putAsOld = async (at: number): Promise<void> => {
    const id = ids[at] as string
    const [newest] = await Array.fromAsync(here.entries({ prefix: 'checkpoints/', limit: 1 }))
    const parent = newest && { parent: (newest.value as { id: string }).id }
    const checkpoint = ['json', JSON.stringify({ ...emptyCheckpoint(), id })]
    const state = JSON.stringify({ checkpoint, metadata: ['json', '{}'], values: [] })
    const inverse = id.replace(/[0-9a-f]/g, (digit) => (15 - Number.parseInt(digit, 16)).toString(16))
    await here.register(`checkpoints/t//${inverse}`).set({ thread: 't', namespace: '', id, ...parent, base: id, state })
    await here.list(`parts/t/~${id}`).insert(0, id)
  }
  for (const [at, write] of [
    [3, putAsOld],
    [4, put],
    [5, putAsOld],
    [6, putAsOld],
    [1, put],
    [2, put],
  ] as const) {
    await write(at)
    expect(await current()).toBe(at)
  }
  expect(await conflicts()).toEqual([])
})

test('a head shows messages that checkpoints omit, and none that a custom serializer may hide', async () => {
  const { here } = await hosts(1)
  const shownWith = async (checkpointer: SkeinSaver, id: string): Promise<unknown> => {
    const graph = new StateGraph(new StateSchema({ messages: MessagesDeltaValue }))
      .addNode('reply', () => ({ messages: [{ role: 'assistant', content: 'ok' }] }))
      .addEdge(START, 'reply')
      .compile({ checkpointer })
    for (const content of ['one', 'two'])
      await graph.invoke({ messages: [{ role: 'user', content }] }, { configurable: { thread_id: id } })
    return (await here.register<{ messages: string[] }>(`threads/${id}`).get()).value?.messages
  }
  expect(await shownWith(new SkeinSaver(here), 'a')).toEqual(['one', 'ok', 'two', 'ok'].map((text) => showing(text)))
  expect(await shownWith(new SkeinSaver(here, { serde: new MemorySaver().serde }), 'b')).toEqual([])
})

test('[M90] a Claude session that forks is one conflict, a pick selects its branch, and a rewind is none', async () => {
  const { here, there, conflicts, partition, heal, sides, pick } = await hosts(2)
  const [a, b] = [new SkeinSessionStore(here), new SkeinSessionStore(there)]
  const key = { projectKey: 'p', sessionId: 's' }
  /** Goes on from the last entry, as the SDK does, and returns that entry's id. */
  const say = async (store: SkeinSessionStore, uuid: string, from?: string): Promise<unknown> => {
    const last = (await store.load(key))?.at(-1)?.uuid ?? null
    await store.append(key, [
      { type: 'user', uuid, parentUuid: from ?? last, message: { role: 'user', content: uuid } },
    ])
    return last
  }
  await say(a, 'hello')
  await say(b, 'mistake')
  await say(a, 'rewound', 'hello')
  await heal()
  expect(await conflicts()).toEqual([])
  await partition()
  for (const text of ['cancel', 'refund']) await say(a, text)
  await say(b, 'news')
  await heal()
  await say(a, 'more')
  expect(await sides()).toEqual(expect.arrayContaining([showing('cancel', 'refund'), showing('news', 'more')]))
  await pick('refund')
  expect(await say(b, 'thanks')).toBe('refund')
  await heal()
  expect(await say(a, 'bye')).toBe('thanks')
  expect(await conflicts()).toEqual([])
})

test('[M90] reading a Claude session while it runs neither raises a conflict nor hides one', async () => {
  const { here, conflicts, sides } = await hosts(1)
  const store = new SkeinSessionStore(here)
  const key = { projectKey: 'p', sessionId: 's' }
  const append = (type: string, uuid: string, parentUuid: string | null): Promise<void> =>
    store.append(key, [{ type, uuid, parentUuid, message: { role: type, content: uuid } }])
  await append('user', 'hello', null)
  await Promise.all([append('assistant', 'hi', 'hello'), store.load(key)])
  await append('user', 'slow', 'hi')
  expect(await conflicts()).toEqual([])
  await store.load(key)
  await append('user', 'fast', 'slow')
  await store.load(key)
  await append('assistant', 'late', 'slow')
  expect(await sides()).toEqual([showing('fast'), showing('late')])
})

type Hosts = Awaited<ReturnType<typeof hosts>>

/** `say` takes a turn on a host, and returns what that turn saw. Returns what a turn sees after a partition. */
async function playThroughPartition(
  { fleet, partition, heal }: Hosts,
  say: (host: number, text: string) => Promise<unknown>,
): Promise<unknown> {
  await fleet.delay(15)
  const texts = ['a', 'b', 'c']
  for (const [turn, text] of texts.entries()) expect(await say(turn % 2, text)).toEqual(texts.slice(0, turn))
  await heal()
  await partition()
  await say(0, 'here')
  await say(1, 'there')
  await heal()
  return say(0, 'healed')
}

const merged = ['a', 'b', 'c', 'here', 'there']

test('[OW9] a session sees the turns before it, and has those of both sides after a partition', async () => {
  const fleet = await hosts(2)
  const seen = await playThroughPartition(fleet, async (host, content) => {
    const space = host === 0 ? fleet.here : fleet.there
    const [chat, session] = [new SkeinChat(space, 'chat'), new SkeinSession(space, 'session')]
    const [messages, items] = await Promise.all([chat.last(), session.getItems()])
    expect(items).toEqual(messages)
    await Promise.all([chat.append([{ role: 'user', content }]), session.addItems([{ role: 'user', content }])])
    return messages.map((message) => message.content)
  })
  expect(seen).toEqual(merged)
  expect(await fleet.conflicts()).toEqual([])
})

test.runIf(hasPython)(
  '[OW9] in Python, a log merges both sides, and snapshots fork into one conflict',

  async () => {
    // Nodes that have just been partitioned may still go on alone, so each part has its own.
    const [fleet, forking] = [await hosts(2), await hosts(2)]
    using run = python()
    await run(`
from skein_client.log import Log
from skein_client.snapshots import CheckpointRef, Snapshots
spaces = [connect(url, agent="bot").space("chat") for url in ${JSON.stringify([...fleet.urls, ...forking.urls])}]
def append(host, text):
    log = Log(spaces[host], "log")
    seen = log.last()
    log.append([text])
    return seen
def put(host, text):
    snapshots = Snapshots(spaces[2 + host])
    last = snapshots.get("t")
    seen = last.state["said"] if last else []
    ref, said = CheckpointRef("t", "", str(time.time_ns())), [*seen, text]
    snapshots.put(ref, last and last.ref.id, {"said": said}, {}, (), messages=said)
    snapshots.prune("t", 1)
    return seen`)
    expect(await playThroughPartition(fleet, (host, text) => run(`append(${host}, "${text}")`))).toEqual(merged)
    await playThroughPartition(forking, (host, text) => run(`put(${host}, "${text}")`))
    expect(await forking.sides()).toEqual(expect.arrayContaining([showing('"here"'), showing('there', 'healed')]))
    await forking.pick('"here"')
    expect(await run('put(1, "end")')).toEqual(['a', 'b', 'c', 'here'])
  },
)
