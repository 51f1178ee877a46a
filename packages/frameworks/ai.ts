/** The exports of `skein/ai`: conversations of the AI SDK (`ai`) in a space. See docs/guide/frameworks.md. */
import type { ModelMessage } from 'ai'
import type { ClientSpace } from '../client/index.ts'
import { Log } from './log.ts'
import type { IfBusy, Turn } from './turn.ts'

const framework = 'ai'

/** The messages of a conversation. `last()` returns them, and `append` adds some. */
export class SkeinChat extends Log<ModelMessage> {
  readonly #of: readonly [space: ClientSpace, id: string]

  constructor(space: ClientSpace, id: string) {
    super(space, id, framework)
    this.#of = [space, id]
  }

  /** The messages of a turn, until it is over. */
  stepsOf(turn: string): Log<ModelMessage> {
    return new Log(this.#of[0], [this.#of[1], turn], framework)
  }
}

/**
 * Runs a turn from where an earlier worker left it, and returns the answer. Call it in the `run` of a task. `step` asks the model once, as `generateText`
 * does, and its messages are stored before the next step. A tool that needs approval becomes a question in the console. The conversation gets the
 * messages when the turn is over, so one that was given up does no harm.
 */
export async function takeTurn(
  chat: SkeinChat,
  turn: Turn,
  prompt: string,
  step: (
    messages: ModelMessage[],
  ) => PromiseLike<{ readonly response: { readonly messages: readonly ModelMessage[] } }>,
  { ifBusy }: { readonly ifBusy?: IfBusy } = {},
): Promise<string> {
  await chat.beginTurn(turn, ifBusy)
  const steps = chat.stepsOf(turn.id)
  for (;;) {
    turn.signal.throwIfAborted()
    const done = await steps.last()
    const last = done.at(-1)
    const parts = last?.role === 'assistant' && typeof last.content !== 'string' ? last.content : []
    const requests = parts.filter((part) => part.type === 'tool-approval-request')
    if (requests.length > 0) {
      const answers = []
      for (const { approvalId, toolCallId } of requests) {
        const call = parts.find((part) => part.type === 'tool-call' && part.toolCallId === toolCallId)
        const { toolName, input } = call as { readonly toolName: string; readonly input: unknown }
        const answer = await turn.ask(approvalId, `${toolName}(${JSON.stringify(input)})?`, ['yes', 'no'])
        answers.push({ type: 'tool-approval-response' as const, approvalId, approved: answer === 'yes' })
      }
      await steps.append([{ role: 'tool', content: answers }])
    } else if (last?.role === 'assistant') {
      await chat.append(done, { once: turn.id })
      return typeof last.content === 'string'
        ? last.content
        : parts.map((part) => (part.type === 'text' ? part.text : '')).join('')
    } else {
      const begun: ModelMessage[] = done.length > 0 ? done : [{ role: 'user', content: prompt }]
      const { response } = await step([...(await chat.last()), ...begun])
      await steps.append([...(done.length > 0 ? [] : begun), ...response.messages])
    }
  }
}
