/** The exports of `skein/ai`, which stores AI SDK (`ai`) conversations in a space. See docs/reference/frameworks.md. */
import type { ModelMessage } from 'ai'
import { isObject } from '@skein/core/base'
import type { ClientSpace } from '@skein/client'
import { Log } from './conversation-log.ts'
import type { IfBusy, Turn } from './turn.ts'

const framework = 'ai'

class MessageLog<Message> extends Log<Message> {
  protected override parse(json: string): Message[] {
    return JSON.parse(json, reviveFileUrl) as Message[]
  }
}

/** The SDK parses a file's URL, except in the form `{ type: 'url', url }`, which it hands to the provider as it is. */
function reviveFileUrl(_name: string, part: unknown): unknown {
  if (!isObject(part) || (part['type'] !== 'file' && part['type'] !== 'reasoning-file')) return part
  const { data } = part
  if (!isObject(data) || data['type'] !== 'url' || typeof data['url'] !== 'string') return part
  return { ...part, data: { ...data, url: URL.parse(data['url']) ?? data['url'] } }
}

/** The messages of a conversation. `last()` returns them, and `append` adds more. */
export class SkeinChat<Message = ModelMessage> extends MessageLog<Message> {
  readonly #location: readonly [space: ClientSpace, id: string]

  constructor(space: ClientSpace, id: string) {
    super(space, id, framework)
    this.#location = [space, id]
  }

  /**
   * Returns the log that holds the messages of one turn (a prompt and the model's steps in reply) until the turn
   * completes.
   */
  stepsOf(turn: string): Log<ModelMessage> {
    return new MessageLog(this.#location[0], [this.#location[1], turn], framework)
  }
}

/**
 * Runs a turn, resuming where an earlier worker left off, and returns the model's reply. Call it in the `run` of a
 * task.
 *
 * `step` makes one model call, as `generateText` does, and its messages are stored before the next step. A tool call
 * that needs approval becomes a question in the console. The messages are appended to the conversation only when the
 * turn completes, so an abandoned turn leaves it unchanged.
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
    const turnMessages = await steps.last()
    const last = turnMessages.at(-1)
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
      await chat.append(turnMessages, { once: turn.id })
      return typeof last.content === 'string'
        ? last.content
        : parts.map((part) => (part.type === 'text' ? part.text : '')).join('')
    } else {
      const context: ModelMessage[] = turnMessages.length > 0 ? turnMessages : [{ role: 'user', content: prompt }]
      const { response } = await step([...(await chat.last()), ...context])
      await steps.append([...(turnMessages.length > 0 ? [] : context), ...response.messages])
    }
  }
}
