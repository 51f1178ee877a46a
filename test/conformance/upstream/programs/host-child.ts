/**
 * Runs a public program in JavaScript on one host: `host-child.ts DRIVER SOURCE MODULES`. Each line of the input is a
 * turn (see host.ts).
 *
 * A driver takes a turn, gives the program its stock backend or Skein's adapter, and runs it. Whatever is logged
 * meanwhile is what the user is told.
 */
/* oxlint-disable typescript/no-explicit-any, typescript/no-unsafe-assignment, typescript/no-unsafe-call */
/* oxlint-disable typescript/no-unsafe-member-access, typescript/no-unsafe-return, typescript/no-unsafe-argument */
import { existsSync } from 'node:fs'
import { registerHooks } from 'node:module'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { inspect } from 'node:util'
import type { UIMessage } from 'ai'
import { connect } from '../../../../packages/client/index.ts'
import type { TurnRequest } from './host.ts'

/** The programs and their packages are not installed when this file is type-checked. */
type Untyped = any

const [driverName = '', source = '', modules = ''] = process.argv.slice(2)
const client = await connect()

/** By specifier, the exports that the program gets in place of a module's own. */
const swaps = new Map<string, object>()
Object.assign(globalThis, { swaps })
/** Modules are cached by URL, so each run of a program has its number in the URLs. */
let runs = 0

registerHooks({
  resolve(specifier, context, resolve) {
    const { parentURL = '' } = context
    const swap = parentURL.endsWith(`?run=${runs}`) ? swaps.get(specifier) : undefined
    if (swap !== undefined) {
      const lines = Object.keys(swap).map(
        (name) => `const _${name} = swaps.get('${specifier}').${name}; export { _${name} as ${name} }`,
      )
      const code = [...lines, `// run ${runs}`].join('\n')
      return { url: `data:text/javascript,${encodeURIComponent(code)}`, shortCircuit: true }
    }
    // As in a user's project, the program and the adapters share one copy of the framework.
    const name = /^(@[\w-]+\/)?[\w-]+/.exec(specifier)?.[0]
    const isInstalled = name !== undefined && !parentURL.includes('/node_modules/') && existsSync(join(modules, name))
    return resolve(specifier, isInstalled ? { ...context, parentURL: pathToFileURL(modules).href } : context)
  },
})

const load = (specifier: string): Promise<Untyped> => import(specifier)

/** Evaluates a file of the program anew, with some of its imports swapped. */
function run(file: string, swapped: Readonly<Record<string, object>>): Promise<Untyped> {
  for (const [specifier, exports] of Object.entries(swapped)) swaps.set(specifier, exports)
  return load(`${pathToFileURL(join(source, file)).href}?run=${++runs}`)
}

/** Returns a class whose instances are all `instance`. */
function constructorOf(instance: object): unknown {
  return function () {
    return instance
  }
}

const backends = new Map<string | undefined, Untyped>()

/** Returns the backend of a space, or the stock backend, which must outlast a turn if it lives in memory. */
function backendOf<Backend>({ space }: TurnRequest, create: () => Backend): Backend {
  if (!backends.has(space)) backends.set(space, create())
  return backends.get(space)
}

let logged: unknown[] = []
let onLog: ((value: Untyped) => void) | undefined
console.dir = (value: unknown) => void logged.push(value)
console.log = (...values: unknown[]) => {
  logged.push(...values)
  onLog?.(values[0])
}

const drivers: Readonly<Record<string, (turn: TurnRequest) => Promise<void>>> = {
  async deepagents(turn) {
    const { createDeepAgent, StoreBackend } = await load('deepagents')
    const { InMemoryStore, MemorySaver } = await load('@langchain/langgraph')
    const { tool } = await load('langchain')
    const { z } = await load('zod')
    const { SkeinSaver, SkeinStore } = await import('../../../../packages/frameworks/langgraph.ts')
    const fetchLog = tool(
      (input: Untyped) => {
        const lines = Array.from({ length: input.size / 100 }, (_, line) => String(line).padStart(99, '0'))
        return [input.first_line, ...lines, input.last_line].join('\n')
      },
      {
        name: 'fetch_log',
        description: 'Returns a log of about `size` characters.',
        schema: z.object({ size: z.number(), first_line: z.string(), last_line: z.string() }),
      },
    )
    const agent = createDeepAgent({
      model: 'anthropic:claude-sonnet-4-5',
      tools: [fetchLog],
      backend: new StoreBackend({ namespace: ['files'] }),
      ...backendOf(turn, () =>
        turn.space === undefined
          ? { checkpointer: new MemorySaver(), store: new InMemoryStore() }
          : { checkpointer: new SkeinSaver(client.space(turn.space)), store: new SkeinStore(client.space(turn.space)) },
      ),
    })
    const input = { messages: [{ role: 'user', content: turn.prompt }] }
    const { messages } = await agent.invoke(input, { configurable: { thread_id: turn.conversation } })
    console.log(messages.at(-1).text)
  },

  async openAiAgents(turn) {
    const agents = await load('@openai/agents')
    const { SkeinSession } = await import('../../../../packages/frameworks/openai.ts')
    const session = backendOf(turn, () =>
      turn.space === undefined
        ? new agents.MemorySession()
        : new SkeinSession(client.space(turn.space), turn.conversation),
    )
    await run('examples/docs/sessions/memorySession.ts', {
      '@openai/agents': { ...agents, MemorySession: constructorOf(session) },
    })
  },

  /** The demo starts a session and resumes it. Here, its first query continues the conversation's session. */
  async claudeAgent(turn) {
    const sdk = await load('@anthropic-ai/claude-agent-sdk')
    const { SkeinSessionStore } = await import('../../../../packages/frameworks/claude.ts')
    const store = backendOf(turn, () =>
      turn.space === undefined ? new sdk.InMemorySessionStore() : new SkeinSessionStore(client.space(turn.space)),
    )
    const session = { [turn.isFirst ? 'sessionId' : 'resume']: turn.conversation }
    const query = ({ prompt, options }: Untyped): unknown =>
      sdk.query({ prompt, options: options.resume === undefined ? { ...options, ...session } : options })
    await run('examples/session-stores/redis/demo.ts', {
      '@anthropic-ai/claude-agent-sdk': { query },
      './src/RedisSessionStore.ts': { RedisSessionStore: constructorOf(store) },
      ioredis: { default: constructorOf({ quit: () => undefined }) },
    })
  },

  async claudeMemory(turn) {
    const specifier = '@anthropic-ai/sdk/tools/memory/node'
    const { BetaLocalFilesystemMemoryTool: stock } = await load(specifier)
    const { memoryFiles } = await import('../../../../packages/frameworks/claude.ts')
    const { space } = turn
    const tool = space === undefined ? stock : { init: () => memoryFiles(client.space(space)) }
    // The example does not await its `main`, which ends by logging the last message.
    const ended = new Promise<void>((resolve) => (onLog = (value) => value?.stop_reason === 'end_turn' && resolve()))
    await run('examples/tools-helpers-memory.ts', { [specifier]: { BetaLocalFilesystemMemoryTool: tool } })
    await ended
  },

  /** Posts a message to the route. Its store has two functions, the second of which gets the whole conversation. */
  async aiSdk(turn) {
    const { SkeinChat } = await import('../../../../packages/frameworks/ai.ts')
    const onSkein = (space: string): Untyped => {
      const chat = new SkeinChat<UIMessage>(client.space(space), turn.conversation)
      let loaded: readonly UIMessage[] = []
      return {
        loadChat: async () => (loaded = await chat.last()),
        saveChat: ({ messages }: Untyped) => chat.append(messages.slice(loaded.length)),
      }
    }
    const store =
      turn.space === undefined ? await run('examples/ai-e2e-next/util/chat-store.ts', {}) : onSkein(turn.space)
    // The route does not await its save, so a turn counts as acknowledged once that has ended.
    let saved: unknown
    const { POST } = await run('examples/ai-e2e-next/app/api/chat/persistence-single-message/route.ts', {
      '@util/chat-store': { loadChat: store.loadChat, saveChat: (chat: unknown) => (saved = store.saveChat(chat)) },
    })
    const message = { id: turn.prompt, role: 'user', parts: [{ type: 'text', text: turn.prompt }] }
    const body = JSON.stringify({ message, chatId: turn.conversation })
    console.log(await (await POST(new Request('http://chat', { method: 'POST', body }))).text())
    await saved
  },
}

for await (const line of createInterface({ input: process.stdin })) {
  logged = []
  const result = await drivers[driverName]?.(JSON.parse(line) as TurnRequest).then(
    () => ({ told: JSON.stringify(logged) }),
    (error: unknown) => ({ error: inspect(error, { maxStringLength: 200 }).slice(0, 1000) }),
  )
  process.stdout.write(`${JSON.stringify(result)}\n`)
}
await client.close()
