/** A person agrees to each call by itself, although the model gives one id to all calls, and makes the same call again. */
import { Annotation, END, START, StateGraph, interrupt } from '@langchain/langgraph'
import { Agent, Runner, Usage, tool as agentTool, type AgentOutputItem } from '@openai/agents-core'
import { generateText, tool } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { expect, onTestFinished, test, vi } from 'vitest'
import { z } from 'zod'
import { connect, type ClientSpace } from '../client/index.ts'
import { createWorker } from '../worker/worker.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { SkeinChat, takeTurn as takeChatTurn } from './ai.ts'
import { SkeinSaver, takeTurn as takeGraphTurn } from './langgraph.ts'
import { takeTurn as takeAgentTurn } from './openai.ts'
import { beginTurn, type Turn } from './turn.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const orders = ['20 for o-1', '20 for o-1', '90000 for o-2']
const parameters = z.object({ order: z.string() })

type TakeTurn = (space: ClientSpace, turn: Turn, paid: string[]) => Promise<unknown>

const frameworks: readonly (readonly [name: string, take: TakeTurn])[] = [
  [
    'langgraph',
    (space, turn, paid) => {
      const graph = new StateGraph(Annotation.Root({ paid: Annotation<number> }))
        .addNode('ask', () => {
          const answers = orders.map((order) => interrupt(order) as string)
          paid.push(...orders.filter((_, at) => answers[at] === 'yes'))
          return { paid: paid.length }
        })
        .addEdge(START, 'ask')
        .addEdge('ask', END)
        .compile({ checkpointer: new SkeinSaver(space) })
      return takeGraphTurn(graph, turn, 'ada', { paid: 0 })
    },
  ],
  [
    'openai',
    (space, turn, paid) => {
      let calls = 0
      const execute = ({ order }: { readonly order: string }): string => `paid ${paid.push(order)}`
      const agent = new Agent({
        name: 'clerk',
        tools: [agentTool({ name: 'refund', description: '', parameters, needsApproval: true, execute })],
        model: {
          // Within a run, the SDK refuses an id that is used again for another call.
          async getResponse() {
            const order = orders[calls++]
            const output: AgentOutputItem[] = [
              order === undefined
                ? {
                    type: 'message',
                    role: 'assistant',
                    status: 'completed',
                    content: [{ type: 'output_text', text: 'Done' }],
                  }
                : {
                    type: 'function_call',
                    callId: `refund:${calls}`,
                    name: 'refund',
                    arguments: JSON.stringify({ order }),
                  },
            ]
            return { usage: new Usage(), output }
          },
          getStreamedResponse: () => {
            throw new Error('not used')
          },
        },
      })
      const runner = new Runner({ tracingDisabled: true })
      return takeAgentTurn(agent, turn, { space, session: 'ada', runner }, 'Refund')
    },
  ],
  [
    'ai',
    async (space, turn, paid) => {
      let calls = 0
      const usage = {
        inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
        outputTokens: { total: 1, text: 1, reasoning: 0 },
      }
      const model = new MockLanguageModelV4({
        async doGenerate() {
          const order = orders[calls++]
          const unified = order === undefined ? 'stop' : 'tool-calls'
          const call = { type: 'tool-call' as const, toolCallId: 'refund:0', toolName: 'refund' }
          const part =
            order === undefined
              ? { type: 'text' as const, text: 'Done' }
              : { ...call, input: JSON.stringify({ order }) }
          return {
            content: [{ type: 'reasoning' as const, text: 'Thinking.' }, part],
            finishReason: { unified, raw: unified },
            usage,
            warnings: [],
          }
        },
      })
      const execute = ({ order }: { readonly order: string }): string => `paid ${paid.push(order)}`
      const tools = { refund: tool({ inputSchema: parameters, needsApproval: true, execute }) }
      const reply = await takeChatTurn(new SkeinChat(space, 'ada'), turn, 'Refund', (messages) =>
        generateText({ model, tools, messages }),
      )
      expect(reply, 'the reply omits the reasoning').toBe('Done')
    },
  ],
]

test.each(frameworks)('%s: each call is asked about by itself', async (_, take) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = await connect({ node: it.server.url })
  onTestFinished(() => client.close())
  const asked = new Map<string, string>()
  const paid: string[] = []
  const ask = async (name: string, question: string): Promise<string> => {
    asked.set(name, question)
    return 'yes'
  }
  const later = async (): Promise<void> => undefined
  await take(client.space('shop'), { id: 'turn/1', signal: new AbortController().signal, ask, later }, paid)
  expect([...asked.values()]).toEqual(orders.map((order) => expect.stringContaining(order) as string))
  expect(paid).toEqual(orders)
})

test('while a person is asked, another turn of the conversation waits, is rejected, or interrupts the first', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = await connect({ node: it.server.url, agent: 'ada' })
  onTestFinished(() => client.close())
  const space = client.space('shop')
  const graph = new StateGraph(Annotation.Root({ order: Annotation<string>, ok: Annotation<string> }))
    .addNode('ask', ({ order }) => ({ ok: interrupt(order) as string }))
    .addEdge(START, 'ask')
    .addEdge('ask', END)
    .compile({ checkpointer: new SkeinSaver(space) })
  const world = createWorker(space)
  const events: unknown[] = []
  const onEvent = (event: unknown): number => events.push(event)
  const turn = world.task('turn', {
    key: (ifBusy: 'wait' | 'refuse' | 'interrupt' | 'first') => ifBusy,
    run: (ifBusy, attempt) =>
      takeGraphTurn(graph, attempt, 'ada', { order: ifBusy }, { ...(ifBusy !== 'first' && { ifBusy }), onEvent }),
  })
  const stop = new AbortController()
  const working = world.work({ signal: stop.signal })
  const asked = async (): Promise<string[]> =>
    (await space.tasks.list({ state: 'escalated' })).tasks.map(({ summary }) => summary)
  await turn.add('first')
  await vi.waitFor(async () => expect(await asked()).toEqual(['first.']), 30_000)
  await turn.add('wait')
  await turn.add('refuse')
  await vi.waitFor(
    async () => expect(await space.tasks.get('turn/refuse')).toMatchObject({ state: 'cancelled' }),
    30_000,
  )
  expect(await space.tasks.get('turn/wait')).toMatchObject({ state: 'blocked', after: ['turn/first'] })
  await turn.add('interrupt')
  await vi.waitFor(async () => expect(await asked()).toEqual(['interrupt.']), 30_000)
  expect(await space.tasks.get('turn/first')).toMatchObject({ state: 'cancelled' })
  expect(events).toHaveLength(2)
  stop.abort()
  await working
}, 30_000)

test('a forged lock does not make a turn cancel a task of another conversation', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await using served = await serveNode(node)
  await using client = await connect({ node: served.server.url })
  const space = client.space('shop')
  await space.tasks.add('refund/1', { input: 1 })
  await space.register('lock').set('refund/1')
  const later = (): Promise<void> => Promise.reject(new Error('requeued'))
  const turn = { id: 'turn/1', signal: new AbortController().signal, ask: async () => '', later }
  await expect(beginTurn(space, turn, 'lock', 'interrupt')).rejects.toThrow('requeued')
  expect((await space.tasks.get('refund/1'))?.state).not.toBe('cancelled')
})
