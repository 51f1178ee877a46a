/** The AI SDK's own functions and flows, with the messages in a `SkeinChat`. */
import { readFile } from 'node:fs/promises'
import {
  AbstractChat,
  convertToModelMessages,
  generateText,
  isToolUIPart,
  jsonSchema,
  simulateReadableStream,
  streamText,
  tool,
  type ChatState,
  type ChatTransport,
  type FilePart,
  type ModelMessage,
  type UIMessage,
} from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { afterAll, expect, test } from 'vitest'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { connect } from '../client/index.ts'
import { SkeinChat } from './ai.ts'

const it = await serveNode(await openNodeWithPlugins({ memory: true }))
const client = await connect({ node: it.server.url, agent: 'ada' })
const space = client.space('chats')
afterAll(async () => {
  await client.close()
  await it[Symbol.asyncDispose]()
})

const usage = {
  inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 1, text: 1, reasoning: 0 },
}
const finishReason = { unified: 'stop', raw: undefined } as const
const call = { type: 'tool-call', toolCallId: 'call', toolName: 'refund', input: '{}' } as const

/** A model that calls `refund`, and answers once it has the result. */
function shop() {
  const refunds: string[] = []
  const model = new MockLanguageModelV4({
    supportedUrls: { '*/*': [/^https:/] },
    async doGenerate({ prompt }) {
      const content = prompt.at(-1)?.role === 'tool' ? ({ type: 'text', text: 'Refunded.' } as const) : call
      return { content: [content], finishReason, usage, warnings: [] }
    },
    async doStream({ prompt }) {
      const answer = [
        { type: 'text-start', id: '1' },
        { type: 'text-delta', id: '1', delta: 'Refunded.' },
        { type: 'text-end', id: '1' },
      ] as const
      const content = prompt.at(-1)?.role === 'tool' ? answer : [call]
      return {
        stream: simulateReadableStream({ chunks: [...content, { type: 'finish', finishReason, usage } as const] }),
      }
    },
  })
  const execute = async (): Promise<number> => refunds.push('order 9')
  const tools = { refund: tool({ inputSchema: jsonSchema<object>({ type: 'object' }), needsApproval: true, execute }) }
  return { model, tools, refunds }
}

const png = Buffer.from('89504e470d0a1a0a', 'hex')
const url = new URL('https://example.com/lamp.png')
const sentUrl = { type: 'url', url: expect.objectContaining({ href: url.href }) as URL }

test.each<[string, FilePart['data'], unknown]>([
  ['a Buffer', png, { type: 'data', data: png.toString('base64') }],
  ['a Uint8Array', new Uint8Array(png), { type: 'data', data: png.toString('base64') }],
  ['an ArrayBuffer', new Uint8Array(png).buffer, { type: 'data', data: png.toString('base64') }],
  ['tagged bytes', { type: 'data', data: png }, { type: 'data', data: png.toString('base64') }],
  ['a URL', url, sentUrl],
  ['a tagged URL', { type: 'url', url }, sentUrl],
])('the model of a later turn gets a file that was attached as %s', async (name, data, sent) => {
  const { model, tools } = shop()
  await new SkeinChat(space, name).append([{ role: 'user', content: [{ type: 'file', mediaType: 'image/png', data }] }])
  await generateText({ model, tools, messages: await new SkeinChat(space, name).last() })
  expect(model.doGenerateCalls[0]?.prompt).toMatchObject([{ content: [{ type: 'file', data: sent }] }])
})

test('a call of generateText that was approved runs its tool once', async () => {
  const { model, tools, refunds } = shop()
  async function send(message: ModelMessage) {
    const chat = new SkeinChat(space, 'generated')
    await chat.append([message])
    const result = await generateText({ model, tools, messages: await chat.last() })
    await chat.append(result.response.messages)
    return result
  }
  const { content } = await send({ role: 'user', content: 'Refund order 9.' })
  const { approvalId } = content.find((part) => part.type === 'tool-approval-request')!
  const { text } = await send({
    role: 'tool',
    content: [{ type: 'tool-approval-response', approvalId, approved: true }],
  })
  expect([text, refunds]).toEqual(['Refunded.', ['order 9']])
})

/** What `useChat` wraps, without React. */
class Page extends AbstractChat<UIMessage> {}

function stateOf(messages: UIMessage[]): ChatState<UIMessage> {
  const state: ChatState<UIMessage> = {
    status: 'ready',
    error: undefined,
    messages,
    pushMessage: (message) => void state.messages.push(message),
    popMessage: () => void state.messages.pop(),
    replaceMessage: (at, message) => void (state.messages[at] = message),
    snapshot: (value) => structuredClone(value),
  }
  return state
}

test("the reference's saveChat keeps the result of a tool that was approved in useChat, and a regenerated answer", async () => {
  const [recipe] = /^async function saveChat.*?^\}$/ms.exec(await readFile('docs/reference/frameworks.md', 'utf8'))!
  const { saveChat } = (await import(`data:text/javascript,export ${encodeURIComponent(recipe)}`)) as {
    saveChat: (chat: SkeinChat<UIMessage>, messages: UIMessage[]) => Promise<void>
  }
  const { model, tools, refunds } = shop()
  const chat = new SkeinChat<UIMessage>(space, 'streamed')
  const route = async (messages: UIMessage[]) =>
    streamText({ model, tools, messages: await convertToModelMessages(messages) }).toUIMessageStream({
      originalMessages: messages,
      generateMessageId: () => crypto.randomUUID(),
      onFinish: (finished) => saveChat(chat, finished.messages),
    })
  const transport: ChatTransport<UIMessage> = {
    sendMessages: ({ messages }) => route(structuredClone(messages)),
    reconnectToStream: async () => null,
  }
  const load = async (): Promise<Page> => new Page({ transport, state: stateOf(await chat.last()) })

  await (await load()).sendMessage({ text: 'Refund order 9.' })
  const page = await load()
  await page.addToolApprovalResponse({ id: page.lastMessage!.parts.find(isToolUIPart)!.approval!.id, approved: true })
  await page.sendMessage()
  expect([refunds, page.lastMessage?.parts.at(-1)]).toMatchObject([['order 9'], { text: 'Refunded.' }])
  expect(await chat.last()).toEqual(page.messages)
  await page.regenerate()
  expect(await chat.last()).toEqual(page.messages)
})
