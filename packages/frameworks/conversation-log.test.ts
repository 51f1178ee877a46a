/** Logs of conversations, and the session store of the Claude Agent SDK that is built on them. */
import { readFile } from 'node:fs/promises'
import type { ModelMessage, UIMessage } from 'ai'
import { afterAll, expect, test } from 'vitest'
import type { Value } from '../../src/base/encoding/value.ts'
import { connect } from '../client/index.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { SkeinChat, takeTurn } from './ai.ts'
import { SkeinSessionStore } from './claude.ts'
import { keyPath } from './chunked-strings.ts'
import { Log } from './conversation-log.ts'
import { SkeinSession } from './openai.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

interface Examples {
  readonly paths: readonly (readonly [names: readonly string[], path: string])[]
  readonly logs: readonly {
    readonly names: readonly string[]
    readonly appended: readonly { readonly atMs: number; readonly once: string; readonly items: readonly Value[] }[]
    readonly entries: object
  }[]
}

const it = await serveNode(await openNodeWithPlugins({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

test('a log has the entries that other clients expect', async () => {
  const examples = JSON.parse(await readFile('docs/internals/conversations.json', 'utf8')) as Examples
  for (const [names, path] of examples.paths) expect(await keyPath(...names)).toBe(path)
  const now = Date.now
  for (const { names, appended, entries } of examples.logs) {
    const log = new Log(client.space('examples'), names)
    try {
      for (const { atMs, once, items } of appended) {
        Date.now = () => atMs
        await log.append(items, { once })
      }
    } finally {
      Date.now = now
    }
    const found = await Array.fromAsync(client.space('examples').entries())
    expect(Object.fromEntries(found.map(({ key, value }) => [key, value]))).toEqual(entries)
    expect(await new Log(client.space('examples'), names).last()).toEqual(appended.flatMap(({ items }) => items))
  }
})

test('a call adds one entry, and the last items are found without reading the others', async () => {
  const space = client.space('calls')
  const log = new Log<number>(space, 'a')
  for (let at = 0; at < 300; at += 3) await log.append([at, at + 1, at + 2])
  expect(await Array.fromAsync(space.entries('log/'))).toHaveLength(100)
  const [first] = (await Array.fromAsync(space.entries('log/'))).slice(-1)
  it.node
    .space('calls')
    .register(first?.key ?? '')
    .set('unreadable')
  expect(await log.last(5)).toEqual([295, 296, 297, 298, 299])
  await expect(log.last()).rejects.toThrow()
})

test('an answer follows its question, also if the clock of its writer is late', async () => {
  const space = client.space('clocks')
  const now = Date.now
  try {
    await new Log(space, 'a').append(['question'])
    Date.now = () => now() - 60_000
    await new Log(space, 'a').append(['answer'])
  } finally {
    Date.now = now
  }
  expect(await new Log(space, 'a').last()).toEqual(['question', 'answer'])
})

test('a conversation belongs to the framework that began it', async () => {
  const space = client.space('owned')
  const hello = { role: 'user', content: 'Hello' } as const
  await new SkeinChat(space, 'ada').append([hello])
  const other = new SkeinSession(space, 'ada')
  const rejection = 'conversation "ada" in space "owned" belongs to ai, and @openai/agents cannot continue it.'
  await expect(other.getItems()).rejects.toThrow(rejection)
  await expect(other.addItems([hello])).rejects.toThrow(rejection)
  await expect(other.popItem()).rejects.toThrow(rejection)
  expect(await new SkeinChat(space, 'ada').last()).toEqual([hello])
  await new Log(space, 'plain').append([hello])
  await expect(new SkeinChat(space, 'plain').last()).rejects.toThrow('belongs to a plain log')
})

test('a chat stores the messages of useChat, and returns them with their type', async () => {
  const chat = new SkeinChat<UIMessage>(client.space('ui'), 'ada')
  const message: UIMessage = { id: 'm-1', role: 'user', parts: [{ type: 'text', text: 'Hello' }] }
  await chat.append([message])
  const loaded: readonly UIMessage[] = await chat.last()
  expect(loaded).toEqual([message])
})

test('a call with a name is appended once, and counts once if another node has written it too', async () => {
  const space = client.space('turns')
  const log = new Log(space, 'a')
  expect(await log.append(['hello'], { once: 'turn 1' })).toBe(true)
  expect(await log.append(['hello'], { once: 'turn 1' })).toBe(false)
  const [entry] = await Array.fromAsync(space.entries('log/a/@items/'))
  const id = entry?.key.split('-')[1]
  await space.register(`log/a/@items/9999999999998-${id}`).set(entry?.value as Value).durable
  await log.append(['again'])
  expect(await log.last()).toEqual(['hello', 'again'])
  expect(await log.last(2)).toEqual(['hello', 'again'])
})

test('a turn that was given up at a question does no harm to the next one', async () => {
  const chat = new SkeinChat(client.space('chats'), 'ada')
  const { signal } = new AbortController()
  const call = { type: 'tool-call', toolCallId: 'c', toolName: 'refund', input: { order: '9' } } as const
  const request = { type: 'tool-approval-request', approvalId: 'a', toolCallId: 'c' } as const
  const messages: ModelMessage[] = [{ role: 'assistant', content: [call, request] }]
  const ask = async (_name: string, question: string) => Promise.reject(new Error(question))
  const later = async (): Promise<void> => undefined
  const given = takeTurn(chat, { id: 'turn/1', signal, ask, later }, 'Refund order 9', async () => ({
    response: { messages },
  }))
  await expect(given).rejects.toThrow('refund({"order":"9"})?')
  const answer = takeTurn(chat, { id: 'turn/2', signal, ask, later }, 'Hello', async (messages) => {
    expect(messages).toEqual([{ role: 'user', content: 'Hello' }])
    return { response: { messages: [{ role: 'assistant', content: 'Hi' }] } }
  })
  expect(await answer).toBe('Hi')
  expect(await chat.last()).toHaveLength(2)
})

test('a session of Claude is resumed with its subagents, and entries that were sent twice count once', async () => {
  const store = new SkeinSessionStore(client.space('claude'))
  const [main, sub] = [
    { projectKey: '/home/ada', sessionId: 's' },
    { projectKey: '/home/ada', sessionId: 's', subpath: 'subagents/agent-1' },
  ]
  const said = { type: 'user', uuid: 'u1', message: { content: 'x'.repeat(200_000) } }
  const title = { type: 'title', title: 'a' }
  expect(await store.load(main)).toBeNull()
  for (const entries of [[said, title], [said], [title]]) await store.append(main, entries)
  await store.append(sub, [{ type: 'assistant', uuid: 'u2' }])
  expect(await store.load(main)).toEqual([said, title, title])
  expect(await store.listSubkeys(main)).toEqual(['subagents/agent-1'])
  expect(await store.listSessions('/home/ada')).toEqual([{ sessionId: 's', mtime: expect.any(Number) as number }])
  await store.delete(main)
  expect(await Array.fromAsync(it.node.space('claude').entries())).toEqual([])
})
