/**
 * A scripted model on loopback. It speaks enough of the APIs of Anthropic and OpenAI (Responses) for the
 * programs' own clients, and records each request.
 */
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text as readText } from 'node:stream/consumers'

export interface ToolCall {
  readonly name: string
  readonly input: object
}

/** Returns the tools that the model calls, one after the other, before it answers the user's `prompt`. */
export type Script = (prompt: string) => readonly ToolCall[]

/** `id` is unique in a conversation. It is also the text of an answer. */
interface Reply {
  readonly id: string
  readonly call: ToolCall | undefined
}

/** A message of either API. */
interface Message {
  readonly role?: string
}

interface Request {
  readonly stream?: boolean
  readonly messages?: readonly Message[]
  readonly input?: readonly Message[]
}

type StreamEvent = Readonly<Record<string, unknown>> & { readonly type: string }

/** A response as one body, and as a stream. */
interface Response {
  readonly body: object
  readonly events?: readonly StreamEvent[]
}

const apis: Readonly<Record<string, (reply: Reply) => Response>> = {
  '/v1/messages': anthropic,
  '/v1/responses': openAi,
}

export class Model {
  readonly #server = createServer((request, response) => {
    const { pathname } = new URL(request.url ?? '', 'http://model')
    // A connection must not outlast the event loop of a Python program that runs once for each turn.
    response.setHeader('connection', 'close')
    readText(request).then(
      (body) => this.#respond(pathname, body, response),
      () => response.destroy(),
    )
  })
  #turn = 0
  #script: Script = () => []
  #pendingCalls: ToolCall[] = []
  #requests: string[] = []

  async listen(): Promise<string> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** Begins a turn, and returns the list that collects its requests. Its answers are `answer-TURN-REQUEST`. */
  begin(turn: number, script: Script): readonly string[] {
    this.#turn = turn
    this.#script = script
    return (this.#requests = [])
  }

  #respond(path: string, body: string, response: ServerResponse): void {
    const api = Object.entries(apis).find(([suffix]) => path.endsWith(suffix))?.[1]
    if (api === undefined) return void response.writeHead(404).end()
    this.#requests.push(body)
    const request = JSON.parse(body) as Request
    const messages = request.messages ?? request.input ?? []
    const input = JSON.stringify(messages.findLast(({ role }) => role === 'user') ?? '')
    if (!input.includes('"tool_result"')) this.#pendingCalls = [...this.#script(input)]
    const call = this.#pendingCalls.shift()
    const id = `${call === undefined ? 'answer' : 'call'}-${this.#turn}-${this.#requests.length}`
    const { body: whole, events = [] } = api({ id, call })
    if (request.stream !== true) {
      return void response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(whole))
    }
    response.writeHead(200, { 'content-type': 'text/event-stream' })
    response.end(events.map((event) => `event: ${event.type}\ndata: ${JSON.stringify(event)}\n\n`).join(''))
  }
}

function anthropic({ id, call }: Reply): Response {
  const usage = { input_tokens: 1, output_tokens: 1 }
  const block = call === undefined ? { type: 'text', text: id } : { type: 'tool_use', id, ...call }
  const end = { stop_reason: call === undefined ? 'end_turn' : 'tool_use', stop_sequence: null }
  const message = { id: `msg_${id}`, type: 'message', role: 'assistant', model: 'scripted', usage }
  const [empty, delta] =
    call === undefined
      ? [{ text: '' }, { type: 'text_delta', text: id }]
      : [{ input: {} }, { type: 'input_json_delta', partial_json: JSON.stringify(call.input) }]
  return {
    body: { ...message, ...end, content: [block] },
    events: [
      { type: 'message_start', message: { ...message, content: [], stop_reason: null } },
      { type: 'content_block_start', index: 0, content_block: { ...block, ...empty } },
      { type: 'content_block_delta', index: 0, delta },
      { type: 'content_block_stop', index: 0 },
      { type: 'message_delta', delta: end, usage },
      { type: 'message_stop' },
    ],
  }
}

/** Calls no tools. A client may send an earlier answer by reference, so the id of an item contains its text. */
function openAi({ id }: Reply): Response {
  const part = { type: 'output_text', text: id, annotations: [] }
  const item = { id: `msg_${id}`, type: 'message', role: 'assistant', status: 'completed', content: [part] }
  const usage = {
    input_tokens: 1,
    output_tokens: 1,
    total_tokens: 2,
    input_tokens_details: { cached_tokens: 0 },
    output_tokens_details: { reasoning_tokens: 0 },
  }
  const about = { id: `resp_${id}`, object: 'response', created_at: 1, model: 'scripted' }
  const body = { ...about, status: 'completed', output: [item], usage }
  const events = [
    { type: 'response.created', response: { ...about, status: 'in_progress', output: [] } },
    { type: 'response.output_item.added', output_index: 0, item: { ...item, status: 'in_progress', content: [] } },
    { type: 'response.output_text.delta', item_id: item.id, output_index: 0, content_index: 0, delta: id },
    { type: 'response.output_item.done', output_index: 0, item },
    { type: 'response.completed', response: body },
  ]
  return { body, events: events.map((event, index) => ({ ...event, sequence_number: index })) }
}
