/**
 * A fake model server for Claude Code and Codex, on loopback. It is stateless: the prompt has the job, and the
 * conversation has the results.
 */
import { once } from 'node:events'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { decide, type Job } from './policy.ts'

type Json = Readonly<Record<string, unknown>>

/** Embeds the job in a prompt. */
export function promptFor(job: Job): string {
  return `Fix an open issue. JOB:${JSON.stringify(job)}END`
}

function textOf(content: unknown): string {
  if (typeof content === 'string') return content
  return (Array.isArray(content) ? (content as Json[]) : [])
    .map(({ text, content: inner }) => (typeof text === 'string' ? text : textOf(inner)))
    .join('\n')
}

function next(prompts: readonly string[], results: readonly string[]): ReturnType<typeof decide> {
  const [, job] = /JOB:(\{.*?\})END/s.exec(prompts.join('\n')) ?? []
  return job === undefined ? 'ok' : decide(JSON.parse(job) as Job, results)
}

function send(response: ServerResponse, events: readonly Json[]): void {
  response.writeHead(200, { 'content-type': 'text/event-stream' })
  for (const event of events) response.write(`event: ${String(event['type'])}\ndata: ${JSON.stringify(event)}\n\n`)
  response.end()
}

/** The API of Anthropic. */
function messages(body: Json, id: string): readonly Json[] {
  const blocks = (body['messages'] as Json[])
    .filter(({ role }) => role === 'user')
    .flatMap(({ content }): Json[] =>
      Array.isArray(content) ? (content as Json[]) : [{ type: 'text', text: content }],
    )
  const textsOf = (type: string): string[] =>
    blocks
      .filter((block) => block['type'] === type)
      .map((block) => textOf(type === 'text' ? [block] : block['content']))
  const step = next(textsOf('text'), textsOf('tool_result'))
  const isText = typeof step === 'string'
  const name = isText ? '' : step.tool === 'shell' ? 'Bash' : `mcp__skein__${step.tool}`
  const block = isText ? { type: 'text', text: '' } : { type: 'tool_use', id: `toolu_${id}`, name, input: {} }
  const delta = isText
    ? { type: 'text_delta', text: step }
    : { type: 'input_json_delta', partial_json: JSON.stringify(step.input) }
  const usage = { input_tokens: 10, output_tokens: 5 }
  const message = { id: `msg_${id}`, type: 'message', role: 'assistant', model: body['model'], content: [], usage }
  const end = { stop_reason: isText ? 'end_turn' : 'tool_use', stop_sequence: null }
  return [
    { type: 'message_start', message: { ...message, stop_reason: null, stop_sequence: null } },
    { type: 'content_block_start', index: 0, content_block: block },
    { type: 'content_block_delta', index: 0, delta },
    { type: 'content_block_stop', index: 0 },
    { type: 'message_delta', delta: end, usage },
    { type: 'message_stop' },
  ]
}

/** The API of OpenAI. */
function responses(body: Json, id: string): readonly Json[] {
  const items = body['input'] as Json[]
  const prompts = items.filter(({ role }) => role === 'user').map(({ content }) => textOf(content))
  const results = items.filter(({ type }) => String(type).endsWith('_output')).map(({ output }) => textOf(output))
  const step = next(prompts, results)
  const call = { type: 'function_call', id: `fc_${id}`, call_id: `call_${id}`, status: 'completed' }
  const item =
    typeof step === 'string'
      ? { type: 'message', id, role: 'assistant', content: [{ type: 'output_text', text: step, annotations: [] }] }
      : step.tool === 'shell'
        ? {
            ...call,
            name: 'exec_command',
            arguments: JSON.stringify({ cmd: step.input['command'], yield_time_ms: 20_000 }),
          }
        : { ...call, name: step.tool, namespace: 'mcp__skein', arguments: JSON.stringify(step.input) }
  const usage = { input_tokens: 10, output_tokens: 5, total_tokens: 15 }
  const response = { id: `resp_${id}`, object: 'response', model: body['model'], output: [] }
  return [
    { type: 'response.created', response: { ...response, status: 'in_progress' } },
    { type: 'response.output_item.added', output_index: 0, item },
    { type: 'response.output_item.done', output_index: 0, item },
    { type: 'response.completed', response: { ...response, status: 'completed', output: [item], usage } },
  ]
}

/** Starts the server, and returns its address. */
export async function startModel(): Promise<string> {
  let count = 0
  const server = createServer((request, response) => {
    void text(request).then((body) => {
      const id = `x${count++}`
      const path = new URL(request.url ?? '', 'http://localhost').pathname
      if (path.endsWith('/messages')) send(response, messages(JSON.parse(body) as Json, id))
      else if (path.endsWith('/responses')) send(response, responses(JSON.parse(body) as Json, id))
      else response.writeHead(200, { 'content-type': 'application/json' }).end('{"data":[],"input_tokens":10}')
    })
  })
  server.listen(0, '127.0.0.1').unref()
  await once(server, 'listening')
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`
}
