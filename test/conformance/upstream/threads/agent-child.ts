/** The same as agent.py in JavaScript: `agent-child.ts KIND ADDRESS MODULES`. */
/* oxlint-disable typescript/no-explicit-any, typescript/no-unsafe-assignment, typescript/no-unsafe-call */
/* oxlint-disable typescript/no-unsafe-member-access, typescript/no-unsafe-argument */
import { randomBytes } from 'node:crypto'
import { createInterface } from 'node:readline'
import { connect } from '../../../../packages/client/index.ts'
import { preferModules } from '../installed-modules.ts'

/** The packages are not installed when this file is type-checked. */
type Untyped = any

const [kind = '', address = '', modules = ''] = process.argv.slice(2)
preferModules(modules)
const load = (specifier: string): Promise<Untyped> => import(specifier)
const { AIMessage, createAgent, tool } = await load('langchain')
const { BaseChatModel } = await load('@langchain/core/language_models/chat_models')

function text(length: number): string {
  return randomBytes(length / 2)
    .toString('hex')
    .replaceAll(/.{6}/g, '$& ')
    .slice(0, length)
}

function reply(messages: readonly Untyped[]): Untyped {
  if (messages.at(-1).type !== 'human') return new AIMessage(text(700))
  const call =
    kind === 'deepagents' && messages.every(({ type }) => type !== 'ai')
      ? { name: 'write_file', args: { file_path: '/plan.md', content: 'plan' } }
      : { name: 'look', args: {} }
  return new AIMessage({ content: '', tool_calls: [{ id: text(12), ...call }] })
}

class Model extends BaseChatModel {
  /** With so large a context, deepagents summarizes nothing. */
  readonly profile = { maxInputTokens: 1e9 }

  constructor() {
    super({})
  }

  _llmType(): string {
    return 'scripted'
  }

  bindTools(): this {
    return this
  }

  async _generate(messages: readonly Untyped[]): Promise<Untyped> {
    return { generations: [{ text: '', message: reply(messages) }] }
  }
}

async function openCheckpointer(): Promise<Untyped> {
  if (address.startsWith('postgres:')) {
    const { PostgresSaver } = await load('@langchain/langgraph-checkpoint-postgres')
    const saver = PostgresSaver.fromConnString(address)
    await saver.setup()
    return saver
  }
  const { SkeinSaver } = await import('../../../../packages/frameworks/langgraph.ts')
  return new SkeinSaver((await connect({ node: address, agent: 'scripted' })).space('threads'))
}

const schema = { type: 'object', properties: {} }
const look = tool(() => text(3_000), { name: 'look', description: 'Looks something up.', schema })
const create = kind === 'deepagents' ? (await load('deepagents')).createDeepAgent : createAgent
const agent = create({ model: new Model(), tools: [look], checkpointer: await openCheckpointer() })

for await (const thread of createInterface({ input: process.stdin })) {
  const startMs = performance.now()
  const prompt = { messages: [{ role: 'user', content: text(300) }] }
  const { messages, files = {} } = await agent.invoke(prompt, { configurable: { thread_id: thread } })
  const ms = performance.now() - startMs
  process.stdout.write(`${JSON.stringify({ ms, messages: messages.length, files: Object.keys(files) })}\n`)
}
process.exit()
