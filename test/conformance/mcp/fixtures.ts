/**
 * The tools, resources and prompts that the MCP conformance suite requires (see `conformance list --server`), added to
 * Skein's MCP server. They run behind the same handler and admission checks as Skein's own tools.
 */
import { createHmac, randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  MissingRequiredClientCapabilityError,
  ProtocolError,
  ProtocolErrorCode,
  ResourceTemplate,
  acceptedContent,
  completable,
  inputRequired,
  inputResponse,
} from '@modelcontextprotocol/server'
import type {
  CallToolResult,
  ContentBlock,
  GetPromptResult,
  InputRequiredResult,
  McpServer,
  ServerContext,
} from '@modelcontextprotocol/server'
import * as z from 'zod/v4'
import { mcpServer, type McpOptions } from '../../../src/service/mcp/server.ts'

/** A red pixel, and a WAV file without samples. */
const pixel = 'iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAIAAACQd1PeAAAADElEQVR4nGP4z8AAAAMBAQDJ/pLvAAAAAElFTkSuQmCC'
const silence = 'UklGRiQAAABXQVZFZm10IBAAAAABAAEAQB8AAEAfAAABAAgAZGF0YQAAAAA='
const stepMs = 50

const image = { type: 'image', data: pixel, mimeType: 'image/png' } as const
const text = (words: string) => ({ type: 'text', text: words }) as const
const resource = (uri: string, mimeType: string, words: string): ContentBlock => {
  return { type: 'resource', resource: { uri, mimeType, text: words } }
}

const contents: Readonly<Record<string, ContentBlock[]>> = {
  test_simple_text: [text('This is a simple text response for testing.')],
  test_image_content: [image],
  test_audio_content: [{ type: 'audio', data: silence, mimeType: 'audio/wav' }],
  test_embedded_resource: [resource('test://embedded-resource', 'text/plain', 'This is an embedded resource content.')],
  test_multiple_content_types: [
    text('Multiple content types test:'),
    image,
    resource('test://mixed-content-resource', 'application/json', '{"test":"data","value":123}'),
  ],
  test_logging_tool: [text('nothing to log')],
}

type Run = (ctx: ServerContext) => Promise<CallToolResult | InputRequiredResult> | CallToolResult | InputRequiredResult
type Form = Parameters<typeof inputRequired.elicit>[0]['requestedSchema']

const done = (words: string): CallToolResult => ({ content: [text(words)] })
const form = (properties: object, required: readonly string[] = Object.keys(properties)): Form => {
  return { type: 'object', properties, required } as unknown as Form
}
const question = (message: string, field: string, type: string = 'string') =>
  inputRequired.elicit({ message, requestedSchema: form({ [field]: { type } }) })
const sample = (words: string, maxTokens: number) =>
  inputRequired.createMessage({ messages: [{ role: 'user', content: text(words) }], maxTokens })

/** Signs the state that a client carries from one round to the next, since the client could tamper with it. */
const secret = randomBytes(32)
const signed = (state: string): string => `${state}.${createHmac('sha256', secret).update(state).digest('hex')}`
const stateOf = ({ mcpReq }: ServerContext): string | undefined => {
  const input = mcpReq.requestState() as string | undefined
  const state = input?.slice(0, input.lastIndexOf('.'))
  if (state === undefined || signed(state) === input) return state
  throw new ProtocolError(ProtocolErrorCode.InvalidParams, 'the request state was tampered with')
}

const answersTo = ({ mcpReq }: ServerContext, name: string) => inputResponse(mcpReq.inputResponses, name)

const inputTools: Readonly<Record<string, Run>> = {
  test_input_required_result_elicitation({ mcpReq }) {
    const input = acceptedContent(mcpReq.inputResponses, 'user_name', z.object({ name: z.string() }))
    if (input !== undefined) return done(`Hello, ${input.name}!`)
    return inputRequired({ inputRequests: { user_name: question('What is your name?', 'name') } })
  },
  test_input_required_result_sampling(ctx) {
    const input = answersTo(ctx, 'capital_question')
    if (input.kind === 'sampling') return done(JSON.stringify(input.result.content))
    return inputRequired({ inputRequests: { capital_question: sample('What is the capital of France?', 100) } })
  },
  test_input_required_result_list_roots(ctx) {
    const input = answersTo(ctx, 'client_roots')
    if (input.kind === 'roots') return done(input.roots.map(({ uri }) => uri).join(', '))
    return inputRequired({ inputRequests: { client_roots: inputRequired.listRoots() } })
  },
  test_input_required_result_request_state(ctx) {
    if (stateOf(ctx) === 'asked' && answersTo(ctx, 'confirm').kind === 'elicit') return done('state-ok')
    const inputRequests = { confirm: question('Please confirm', 'ok', 'boolean') }
    return inputRequired({ inputRequests, requestState: signed('asked') })
  },
  test_input_required_result_multiple_inputs(ctx) {
    const names = ['user_name', 'greeting', 'client_roots']
    if (stateOf(ctx) === 'asked' && names.every((name) => answersTo(ctx, name).kind !== 'missing')) return done('all')
    const inputRequests = {
      user_name: question('What is your name?', 'name'),
      greeting: sample('Generate a greeting', 50),
      client_roots: inputRequired.listRoots(),
    }
    return inputRequired({ inputRequests, requestState: signed('asked') })
  },
  test_input_required_result_multi_round(ctx) {
    const state = stateOf(ctx)
    if (state === 'second') return done('both steps are done')
    const inputRequests =
      state === 'first'
        ? { step2: question('Step 2: What is your favorite color?', 'color') }
        : { step1: question('Step 1: What is your name?', 'name') }
    return inputRequired({ inputRequests, requestState: signed(state === 'first' ? 'second' : 'first') })
  },
  test_input_required_result_tampered_state(ctx) {
    if (stateOf(ctx) === 'asked') return done('the state is as it was')
    const inputRequests = { confirm: question('Please confirm', 'ok', 'boolean') }
    return inputRequired({ inputRequests, requestState: signed('asked') })
  },
  test_input_required_result_capabilities({ mcpReq }) {
    const { [capabilitiesKey]: can = {} } = (mcpReq.envelope ?? {}) as { readonly [capabilitiesKey]?: object }
    return inputRequired({
      inputRequests: {
        ...('elicitation' in can && { user_name: question('What is your name?', 'name') }),
        ...('sampling' in can && { greeting: sample('Generate a greeting', 50) }),
      },
    })
  },
  test_missing_capability({ mcpReq }) {
    const { [capabilitiesKey]: can = {} } = (mcpReq.envelope ?? {}) as { readonly [capabilitiesKey]?: object }
    if ('sampling' in can) return done('it can')
    throw new MissingRequiredClientCapabilityError({ requiredCapabilities: { sampling: {} } })
  },
  test_streaming_elicitation: () =>
    inputRequired({ inputRequests: { user_name: question('What is your name?', 'name') } }),
}

const capabilitiesKey = 'io.modelcontextprotocol/clientCapabilities'

/** In the 2025 revision, the server sends requests to the client during a call. */
/** Otherwise the SDK sends a request on the client's own stream, and drops it if that is not open yet. */
const inReplyTo = ({ id }: ServerContext['mcpReq']) => ({ relatedRequestId: id })

const elicited = async ({ mcpReq }: ServerContext, message: string, requestedSchema: Form): Promise<CallToolResult> => {
  const { action, content = {} } = await mcpReq.elicitInput({ message, requestedSchema } as never, inReplyTo(mcpReq))
  return done(`Elicitation completed: action=${action}, content=${JSON.stringify(content)}`)
}

const titled = (...names: readonly string[]) => names.map((title, at) => ({ const: `value${at + 1}`, title }))
const options = ['option1', 'option2', 'option3']

const working: Readonly<Record<string, Run>> = {
  test_error_handling() {
    throw new Error('This tool intentionally returns an error for testing')
  },
  async test_tool_with_logging({ mcpReq }) {
    for (const data of ['Tool execution started', 'Tool processing data', 'Tool execution completed']) {
      await mcpReq.notify({ method: 'notifications/message', params: { level: 'info', data } })
      await sleep(stepMs)
    }
    return done('logged')
  },
  async test_tool_with_progress({ mcpReq }) {
    const { progressToken } = mcpReq._meta ?? {}
    for (const progress of [0, 50, 100]) {
      if (progressToken !== undefined) {
        const params = { progressToken, progress, total: 100 }
        await mcpReq.notify({ method: 'notifications/progress', params })
      }
      await sleep(stepMs)
    }
    return done('arrived')
  },
  test_elicitation_sep1034_defaults: (ctx) =>
    elicited(
      ctx,
      'Please check these values',
      form(
        {
          name: { type: 'string', default: 'John Doe' },
          age: { type: 'integer', default: 30 },
          score: { type: 'number', default: 95.5 },
          status: { type: 'string', enum: ['active', 'inactive', 'pending'], default: 'active' },
          verified: { type: 'boolean', default: true },
        },
        [],
      ),
    ),
  test_elicitation_sep1330_enums: (ctx) =>
    elicited(
      ctx,
      'Please choose',
      form(
        {
          untitledSingle: { type: 'string', enum: options },
          titledSingle: { type: 'string', oneOf: titled('First Option', 'Second Option', 'Third Option') },
          legacyEnum: {
            type: 'string',
            enum: ['opt1', 'opt2', 'opt3'],
            enumNames: ['Option One', 'Option Two', 'Option Three'],
          },
          untitledMulti: { type: 'array', items: { type: 'string', enum: options } },
          titledMulti: { type: 'array', items: { anyOf: titled('First Choice', 'Second Choice', 'Third Choice') } },
        },
        [],
      ),
    ),
}

const prompted = (...content: readonly ContentBlock[]): GetPromptResult => ({
  messages: content.map((one) => ({ role: 'user', content: one })),
})

export function serverWithFixtures(input: McpOptions): McpServer {
  const server = mcpServer(input)
  server.server.registerCapabilities({ logging: {} })
  // Tampered state is a protocol error, not a tool result.
  server.server.use('tools/call', (request, ctx, next) => {
    stateOf(ctx)
    return next(request, ctx)
  })
  for (const [name, content] of Object.entries(contents)) {
    server.registerTool(name, { description: name }, () => ({ content }))
  }
  for (const [name, run] of Object.entries({ ...working, ...inputTools })) {
    server.registerTool(name, { description: name }, run as never)
  }
  const about = { description: 'sends a request to the model or the user' }
  server.registerTool(
    'test_sampling',
    { ...about, inputSchema: z.object({ prompt: z.string() }) },
    async (args, ctx) => {
      const messages = [{ role: 'user', content: text(args.prompt) }] as const
      const { content } = await ctx.mcpReq.requestSampling(
        { messages: [...messages], maxTokens: 100 },
        inReplyTo(ctx.mcpReq),
      )
      return done(`LLM response: ${(content as { readonly text?: string }).text}`)
    },
  )
  server.registerTool('test_elicitation', { ...about, inputSchema: z.object({ message: z.string() }) }, (args, ctx) =>
    elicited(ctx, args.message, form({ username: { type: 'string' }, email: { type: 'string' } })),
  )

  const read = (mimeType: string, part: { readonly text: string } | { readonly blob: string }) => async (uri: URL) => ({
    contents: [{ uri: uri.href, mimeType, ...part }],
  })
  const described = (mimeType: string) => ({ description: 'for the suite', mimeType })
  const words = read('text/plain', { text: 'This is the content of the static text resource.' })
  server.registerResource('static-text', 'test://static-text', described('text/plain'), words)
  server.registerResource('watched', 'test://watched-resource', described('text/plain'), words)
  const picture = read('image/png', { blob: pixel })
  server.registerResource('static-binary', 'test://static-binary', described('image/png'), picture)
  const template = new ResourceTemplate('test://template/{id}/data', { list: undefined })
  server.registerResource('template', template, described('application/json'), (uri, { id }) => {
    const data = { id, templateTest: true, data: `Data for ID: ${String(id)}` }
    return read('application/json', { text: JSON.stringify(data) })(uri)
  })

  const prompt = { description: 'for the suite' }
  server.registerPrompt('test_simple_prompt', prompt, () => prompted(text('This is a simple prompt for testing.')))
  const two = z.object({ arg1: completable(z.string(), () => ['paris', 'park']), arg2: z.string() })
  server.registerPrompt('test_prompt_with_arguments', { ...prompt, argsSchema: two }, ({ arg1, arg2 }) =>
    prompted(text(`Prompt with arguments: arg1='${arg1}', arg2='${arg2}'`)),
  )
  const one = z.object({ resourceUri: z.string() })
  server.registerPrompt('test_prompt_with_embedded_resource', { ...prompt, argsSchema: one }, ({ resourceUri }) =>
    prompted(
      resource(resourceUri, 'text/plain', 'Embedded resource content for testing.'),
      text('Please process the embedded resource above.'),
    ),
  )
  server.registerPrompt('test_prompt_with_image', prompt, () =>
    prompted(image, text('Please analyze the image above.')),
  )
  server.registerPrompt('test_input_required_result_prompt', prompt, ({ mcpReq }: ServerContext) => {
    const context = acceptedContent(mcpReq.inputResponses, 'user_context', z.object({ context: z.string() }))
    if (context !== undefined) return prompted(text(context.context))
    const inputRequests = { user_context: question('What context should the prompt use?', 'context') }
    return inputRequired({ inputRequests }) as never
  })
  return server
}
