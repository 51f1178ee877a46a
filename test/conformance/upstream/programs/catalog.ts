/** The public programs: the package that contains each, and which tools the model calls in it. */
import { frameworkOf, pythonOf, sourcesOf } from '../frameworks.ts'
import { npmPackages, pythonPackage, pythonWith } from '../installed.ts'
import type { Installation } from './host.ts'
import type { ToolCall } from './model.ts'

/** What the user wants of a turn. A program that keeps no facts only answers. */
export interface Intent {
  /** `add` stores `fact` in a new item. `create` and `rewrite` store it in the one item that all hosts write. */
  readonly action: 'add' | 'create' | 'rewrite' | 'recall'
  readonly fact: string
  /** The fact that `create` has stored. */
  readonly original: string
  /** The size in characters of the tool output that carries the fact, in a program that stores such outputs. */
  readonly outputSize: number | undefined
}

export interface Program {
  readonly name: string
  readonly version: string
  /** The function in host.py or host-child.ts that runs it. */
  readonly driver: string
  /** Whether it keeps the turns of a conversation, and facts or files that outlast a conversation. */
  readonly keeps: readonly ('turns' | 'facts')[]
  readonly install: () => Promise<Installation>
  /** After the calls for `recall`, the model must have been sent every fact. */
  readonly calls?: (intent: Intent, prompt: string) => readonly ToolCall[]
  /** Removes a difference between the backends that is accepted. */
  readonly normalize?: (text: string) => string
}

/** These programs pin their own packages, so the constraints do not apply. */
const langChain = (): Promise<string> =>
  pythonWith(
    [
      'deepagents==0.7.61',
      'langmem==0.0.30',
      'langchain==1.7.2',
      'langchain-core==1.9.9',
      'langchain-anthropic==1.9.3',
      'langgraph==1.3.7',
      'langgraph-checkpoint-sqlite==3.2.0',
      'orjson==3.13.0',
      'websockets',
    ],
    false,
  )

/** The source distribution of an extra's framework, and an interpreter that has the framework. */
async function examplesOf(extra: string): Promise<Installation> {
  const { name, version } = frameworkOf(extra)
  // Only the environment of `openai` has the build backend that pip needs to read a source distribution.
  return { python: await pythonOf(extra), source: await sourcesOf(await pythonOf('openai'), `${name}==${version}`) }
}

const sharedId = '00000000-0000-4000-8000-000000000000'

/** The agent moves a large tool output into a file. That of the first call is `firstFile`, which all hosts edit. */
function deepAgentsCalls({ action, fact, original, outputSize }: Intent, firstFile: string): readonly ToolCall[] {
  const calls = {
    create: [{ name: 'fetch_log', input: { size: 300_000, first_line: fact, last_line: '' } }],
    add: [
      outputSize === undefined
        ? { name: 'write_file', input: { file_path: `/${fact.replace('fact', 'note')}.md`, content: `${fact}\n` } }
        : { name: 'fetch_log', input: { size: outputSize, first_line: '', last_line: fact } },
    ],
    rewrite: [{ name: 'edit_file', input: { file_path: firstFile, old_string: original, new_string: fact } }],
    recall: [
      { name: 'ls', input: { path: '/' } },
      { name: 'grep', input: { pattern: 'fact-', path: '/', output_mode: 'content' } },
    ],
  }
  return calls[action]
}

export const programs: readonly Program[] = [
  {
    name: 'langmem',
    version: '0.0.30',
    driver: 'langmem',
    keeps: ['facts'],
    install: async () => ({ python: await langChain() }),
    calls({ action, fact }, prompt) {
      if (!prompt.includes('Remember')) return [{ name: 'search_memory', input: { query: 'lighting preferences' } }]
      const input = { content: fact, ...(action !== 'add' && { action: 'update', id: sharedId }) }
      return action === 'recall' ? [] : [{ name: 'manage_memory', input }]
    },
    // Skein stores an embedding in single precision, which changes the last digits of a score.
    normalize: (text) => text.replaceAll(/(?<=\b0\.\d{5})\d+/g, ''),
  },
  {
    name: 'deepagents',
    version: '0.7.61',
    driver: 'deepagents',
    keeps: ['turns', 'facts'],
    install: async () => ({ python: await langChain() }),
    calls: (intent) => deepAgentsCalls(intent, '/large_tool_results/call-1-1'),
  },
  {
    name: 'openai-session',
    version: frameworkOf('openai').version,
    driver: 'openai_agents',
    keeps: ['turns'],
    install: () => examplesOf('openai'),
  },
  {
    name: 'claude-quick-start',
    version: frameworkOf('claude').version,
    driver: 'claude_agent',
    keeps: ['turns'],
    install: () => examplesOf('claude'),
  },
  {
    name: 'pydantic-ai-chat-app',
    version: '2.84.0',
    driver: 'pydantic_ai',
    keeps: ['turns'],
    install: async () => ({
      python: await pythonWith([
        'pydantic-ai-slim[openai]==2.85.0',
        'logfire[fastapi,sqlite3]==6.3.0',
        'fastapi',
        'python-multipart',
        'websockets',
      ]),
      source: await pythonPackage('pydantic-ai-examples==2.84.0'),
    }),
  },
  {
    name: 'deepagents-js',
    version: '1.18.0',
    driver: 'deepagents',
    keeps: ['turns', 'facts'],
    install: async () => ({
      modules: await npmPackages([
        'deepagents@1.18.0',
        'langchain@1.6.16',
        '@langchain/core@1.5.7',
        '@langchain/langgraph@1.8.3',
        '@langchain/anthropic@1.6.12',
      ]),
    }),
    calls: (intent) => deepAgentsCalls(intent, '/large_tool_results/call-1-1.txt'),
  },
]
