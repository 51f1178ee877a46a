/**
 * Runs a public program in JavaScript on one host: `host-child.ts DRIVER MODULES`. Each line of the input is a
 * turn (see host.ts).
 *
 * A driver takes a turn, gives the program its stock backend or Skein's adapter, runs it, and returns what the user is
 * told.
 */
/* oxlint-disable typescript/no-explicit-any, typescript/no-unsafe-assignment, typescript/no-unsafe-call */
/* oxlint-disable typescript/no-unsafe-member-access, typescript/no-unsafe-return */
import { createInterface } from 'node:readline'
import { inspect } from 'node:util'
import { connect } from '../../../../packages/client/index.ts'
import { preferModules } from '../installed-modules.ts'
import type { TurnRequest } from './host.ts'

/** The programs and their packages are not installed when this file is type-checked. */
type Untyped = any

const [driverName = '', modules = ''] = process.argv.slice(2)
const client = await connect()

preferModules(modules)

const load = (specifier: string): Promise<Untyped> => import(specifier)

const backends = new Map<string | undefined, Untyped>()

/** Returns the backend of a space, or the stock backend, which must outlast a turn if it lives in memory. */
function backendOf<Backend>({ space }: TurnRequest, create: () => Backend): Backend {
  if (!backends.has(space)) backends.set(space, create())
  return backends.get(space)
}

const drivers: Readonly<Record<string, (turn: TurnRequest) => Promise<string>>> = {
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
    return messages.at(-1).text
  },
}

for await (const line of createInterface({ input: process.stdin })) {
  const result = await drivers[driverName]?.(JSON.parse(line) as TurnRequest).then(
    (told) => ({ told }),
    (error: unknown) => ({ error: inspect(error, { maxStringLength: 200 }).slice(0, 1000) }),
  )
  process.stdout.write(`${JSON.stringify(result)}\n`)
}
await client.close()
