/** Scripted models in the place of real ones. Each refunds an order with a tool that a person must agree to, and reports it. */
import { Agent, Usage, tool as agentTool, type AgentOutputItem } from '@openai/agents-core'
import { tool, type ToolSet } from 'ai'
import { MockLanguageModelV4 } from 'ai/test'
import { z } from 'zod'
import type { SkeinSessionStore } from '../../../packages/frameworks/claude.ts'

export interface Refund {
  readonly order: string
}

type Pay = (refund: Refund) => Promise<string>

const schema = z.object({ order: z.string() })
const usage = {
  inputTokens: { total: 1, noCache: 1, cacheRead: 0, cacheWrite: 0 },
  outputTokens: { total: 1, text: 1, reasoning: 0 },
}

export const said = (text: string): string => `You have it back: ${text}`

/** Of the OpenAI Agents SDK. */
export function agentWith(execute: Pay): Agent {
  return new Agent({
    name: 'clerk',
    tools: [agentTool({ name: 'refund', description: '', parameters: schema, needsApproval: true, execute })],
    model: {
      async getResponse({ input }) {
        const last = Array.isArray(input) ? input.at(-1) : undefined
        const result = last?.type === 'function_call_result' ? last : undefined
        const text = said(JSON.stringify(result?.output))
        const output: AgentOutputItem[] = [
          result === undefined
            ? { type: 'function_call', callId: crypto.randomUUID(), name: 'refund', arguments: '{"order":"9"}' }
            : { type: 'message', role: 'assistant', status: 'completed', content: [{ type: 'output_text', text }] },
        ]
        return { usage: new Usage(), output }
      },
      getStreamedResponse: () => {
        throw new Error('not used')
      },
    },
  })
}

/** Of the AI SDK. */
export const model = new MockLanguageModelV4({
  async doGenerate({ prompt }) {
    const last = prompt.at(-1)
    const result = last?.role === 'tool' && last.content.find(({ type }) => type === 'tool-result')
    if (result) {
      const content = [{ type: 'text' as const, text: said(JSON.stringify(last.content)) }]
      return { content, finishReason: { unified: 'stop', raw: 'stop' }, usage, warnings: [] }
    }
    const toolCallId = crypto.randomUUID()
    const content = [{ type: 'tool-call' as const, toolCallId, toolName: 'refund', input: '{"order":"9"}' }]
    return { content, finishReason: { unified: 'tool-calls', raw: 'tool' }, usage, warnings: [] }
  },
})

export const toolsWith = (execute: Pay): ToolSet => ({
  refund: tool({ inputSchema: schema, needsApproval: true, execute }),
})

interface ClaudeOptions {
  readonly sessionStore: SkeinSessionStore
  readonly resume?: string
}

/** Of the Claude Agent SDK, which starts a program that needs an account. This one only reads and writes the transcript. */
export async function* query({
  prompt,
  options,
}: {
  readonly prompt: string
  readonly options: ClaudeOptions
}): AsyncGenerator<{ readonly type: string; readonly session_id: string }> {
  const { sessionStore, resume } = options
  const key = { projectKey: 'shop', sessionId: resume ?? crypto.randomUUID() }
  const before = await sessionStore.load(key)
  if (before?.length !== (resume && 1)) throw new Error(`the transcript of ${resume} has ${before?.length} entries`)
  await sessionStore.append(key, [{ type: 'user', uuid: crypto.randomUUID(), text: prompt }])
  yield { type: 'result', session_id: key.sessionId }
}
