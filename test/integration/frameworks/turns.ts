/**
 * A worker of one framework, in a process of its own: its agent refunds an order with a tool that acts once, after a person has agreed. The model is
 * scripted. Arguments: the framework, the node, and the provider.
 */
import { Annotation, END, START, StateGraph, interrupt } from '@langchain/langgraph'
import { Runner } from '@openai/agents-core'
import { generateText } from 'ai'
import { connect } from '../../../packages/client/index.ts'
import { effect, idempotencyKey } from '../../../packages/worker/tool-effect.ts'
import { createWorker } from '../../../packages/worker/worker.ts'
import { SkeinChat, takeTurn as takeChatTurn } from '../../../packages/frameworks/ai.ts'
import { SkeinSaver, takeTurn as takeGraphTurn } from '../../../packages/frameworks/langgraph.ts'
import { takeTurn as takeAgentTurn } from '../../../packages/frameworks/openai.ts'
import type { Turn } from '../../../packages/frameworks/turn.ts'
import { agentWith, model, said, toolsWith, type Refund } from './script.ts'

const [framework = '', node = '', provider = ''] = process.argv.slice(2)
const client = await connect({ node, agent: framework })
const space = client.space('shop')

const refund = effect(
  space,
  'refund',
  { key: ({ order }: Refund) => order, once: { idempotencyWindowMs: 86_400_000 }, leaseMs: 3_000 },
  async (input: Refund) => {
    const headers = { 'idempotency-key': idempotencyKey() }
    return (await fetch(provider, { method: 'POST', headers, body: JSON.stringify(input) })).text()
  },
)

const turns: Readonly<Record<string, (turn: Turn) => Promise<unknown>>> = {
  async langgraph(turn) {
    const State = Annotation.Root({ order: Annotation<string>, agreed: Annotation<string>, answer: Annotation<string> })
    const graph = new StateGraph(State)
      .addNode('ask', ({ order }) => ({ agreed: interrupt(`Refund ${order}?`) as string }))
      .addNode('refund', async ({ order }) => ({ answer: said(await refund({ order })) }))
      .addEdge(START, 'ask')
      .addEdge('ask', 'refund')
      .addEdge('refund', END)
      .compile({ checkpointer: new SkeinSaver(space) })
    const state = (await takeGraphTurn(graph, turn, 'ada', { order: '9' })) as { readonly answer: string }
    return state.answer
  },
  openai(turn) {
    const runner = new Runner({ tracingDisabled: true })
    return takeAgentTurn(agentWith(refund), turn, { space, session: 'ada', runner }, 'Refund order 9')
  },
  ai(turn) {
    return takeChatTurn(new SkeinChat(space, 'ada'), turn, 'Refund order 9', (messages) =>
      generateText({ model, tools: toolsWith(refund), messages }),
    )
  },
}

const world = createWorker(space)
world.task('turn', { key: (id: string) => id, leaseMs: 3_000, run: (_id, attempt) => turns[framework]?.(attempt) })
await world.work()
