/** One call erases a conversation from the entries, the history and the files of every node. */
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { END, MessagesAnnotation, START, StateGraph, interrupt } from '@langchain/langgraph'
import { expect, test, vi } from 'vitest'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { connect, type ClientSpace } from '../client/index.ts'
import { cluster } from '../testing/cluster/index.ts'
import { createWorker } from '../worker/worker.ts'
import { SkeinChat, takeTurn as takeChatTurn } from './ai.ts'
import { SkeinSessionStore } from './claude.ts'
import { SkeinSaver, takeTurn as takeGraphTurn } from './langgraph.ts'
import { SkeinSession } from './openai.ts'
import type { Turn } from './turn.ts'

interface Adapter {
  say(space: ClientSpace, id: string, text: string): Promise<unknown>
  purge(space: ClientSpace, id: string): Promise<{ readonly done: readonly string[] }>
}

/** Runs a turn as a task whose input and result quote the conversation, until it is done or has asked a question. */
async function runTurn(space: ClientSpace, id: string, text: string, run: (turn: Turn) => Promise<unknown>) {
  const worker = createWorker(space)
  const task = worker.task('turn', {
    key: ([key]: readonly [id: string, text: string]) => key,
    run: (_, attempt) => run(attempt).then(() => text),
  })
  const stop = new AbortController()
  const working = worker.work({ signal: stop.signal })
  await task.add([id, text])
  await vi.waitUntil(async () => /done|blocked/.test((await space.tasks.get(`turn/${id}`))?.state ?? ''), 30_000)
  stop.abort()
  await working
}

function sayToGraph(space: ClientSpace, id: string, text: string): Promise<void> {
  const graph = new StateGraph(MessagesAnnotation)
    .addNode('answer', () => ({ messages: [{ role: 'assistant', content: text + '.'.repeat(60_000) }] }))
    .addNode('ask', () => ({ messages: [interrupt(`Send ${text}?`) as string] }))
    .addEdge(START, 'answer')
    .addEdge('answer', 'ask')
    .addEdge('ask', END)
    .compile({ checkpointer: new SkeinSaver(space) })
  return runTurn(space, id, text, (turn) => takeGraphTurn(graph, turn, id, { messages: [text] }))
}

const adapters: Record<string, Adapter> = {
  'a LangGraph thread': { say: sayToGraph, purge: (space, id) => new SkeinSaver(space).purgeThread(id) },
  'a deleted LangGraph thread': {
    say: sayToGraph,
    async purge(space, id) {
      const saver = new SkeinSaver(space)
      await saver.deleteThread(id)
      return saver.purgeThread(id)
    },
  },
  'a chat of the AI SDK': {
    say(space, id, text) {
      const step = async () => ({ response: { messages: [{ role: 'assistant' as const, content: text }] } })
      return runTurn(space, id, text, (turn) => takeChatTurn(new SkeinChat(space, id), turn, text, step))
    },
    async purge(space, id) {
      // The conversation must know its turns without the help of the history.
      vi.spyOn(space, 'history').mockResolvedValue([])
      return new SkeinChat(space, id).purge()
    },
  },
  'an OpenAI session': {
    say: (space, id, content) =>
      new SkeinSession(space, id).applyHistoryTransaction({
        operationId: '1',
        transaction: { type: 'append_items', items: [{ type: 'message', role: 'user', content }] },
      }),
    purge: (space, id) => new SkeinSession(space, id).purge(),
  },
  'a Claude session': {
    async say(space, sessionId, content) {
      const entries = [{ type: 'user', uuid: '1', parentUuid: null, message: { role: 'user', content } }]
      for (const part of [{}, { subpath: 'subagent' }])
        await new SkeinSessionStore(space).append({ projectKey: 'p', sessionId, ...part }, entries)
    },
    purge: (space, sessionId) => new SkeinSessionStore(space).purge({ projectKey: 'p', sessionId }),
  },
}

test.each(Object.entries(adapters))(
  '[PU10] %s is erased, and none whose id begins the same',
  { tags: 'nightly' },
  async (_, adapter) => {
    await using folder = await temporaryDir()
    await using fleet = await cluster(2, { dir: folder.dir })
    await using it = await serveNode(fleet.nodes[0])
    await using client = await connect({ node: it.server.url, agent: 'ada' })
    const space = client.space('shop')
    const secret = randomBytes(33).toString('base64url')
    const filesWithSecret = (): string[] =>
      readdirSync(folder.dir, { recursive: true, withFileTypes: true })
        .filter((entry) => entry.isFile() && entry.name !== 'LOCK')
        .map(({ parentPath, name }) => join(parentPath, name))
        .filter((path) => readFileSync(path).includes(secret.slice(8, 28)))
    const contents = (): Promise<unknown> =>
      Promise.all(
        ['', '.skein/task/'].map((prefix) => Array.fromAsync(space.entries(prefix), ({ key, value }) => [key, value])),
      )

    for (const id of ['t-10', 't-1/b']) await adapter.say(space, id, 'harmless')
    const others = await contents()
    await adapter.say(space, 't-1', secret)
    await fleet.nodes[0].synced()
    expect(filesWithSecret()).not.toEqual([])

    await expect(adapter.purge(space, 't-')).rejects.toMatchObject({ code: 'not_found' })
    expect((await adapter.purge(space, 't-1')).done).toHaveLength(2)
    expect(await contents()).toEqual(others)
    expect(filesWithSecret()).toEqual([])
  },
)

test('[PU10] a writer of a conversation cannot make its purge erase other tasks, or fail', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const space = client.space('shop')
  for (const id of ['ada', 'eve']) await sayToGraph(space, id, 'hello')
  const lock = 'parts/eve/~turn'
  await space.tasks.add('review/1', { input: null })
  const refund = await space.tasks.begin('refund/1', { input: null, effect: {} })
  await space.tasks.heartbeat('refund/1', refund?.attempt ?? '', undefined, lock)
  const tasks = (): Promise<string[]> => Array.fromAsync(space.entries('.skein/task/'), ({ key }) => key)
  const others = (await tasks()).filter((key) => !key.includes('turn/eve'))

  for (const id of ['turn/ada', 'refund/1', '', 'malformed', `a/${'é'.repeat(400)}`, 7])
    await space.set(`${lock}s`).add(id)
  await space.register(lock).set('review/1')
  const { sparedTasks } = await new SkeinSaver(space).purgeThread('eve')
  expect(await tasks()).toEqual(others)
  expect(sparedTasks).toEqual(['refund/1', 'review/1', 'turn/ada'])
})
