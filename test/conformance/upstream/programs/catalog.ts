/** The public programs: where each comes from, and which tools the model calls in it. */
import { frameworkOf, pythonOf, sourcesOf } from '../frameworks.ts'
import { gitFolder, npmPackages, pythonPackage, pythonWith } from '../installed.ts'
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

const github = (repository: string, commit: string, ...folders: readonly string[]): Promise<string> =>
  gitFolder(`https://github.com/${repository}`, commit, folders)

/** These programs need a newer LangGraph than the adapter does, so the constraints do not apply. */
const langChain = (): Promise<string> =>
  pythonWith(
    [
      'deepagents==0.7.32',
      'langmem==0.0.30',
      'langchain==1.7.1',
      'langchain-core==1.9.5',
      'langchain-anthropic==1.9.3',
      'langgraph==1.3.6',
      'langgraph-checkpoint-sqlite==3.1.2',
      'orjson==3.13.0',
      'websockets',
    ],
    false,
  )

const anthropic = (): Promise<string> =>
  npmPackages(['@anthropic-ai/claude-agent-sdk@0.3.355', '@anthropic-ai/sdk@1.25.0'])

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
    name: 'memory-agent',
    version: '09bf577',
    driver: 'memory_agent',
    keeps: ['turns', 'facts'],
    install: async () => ({
      python: await langChain(),
      source: await github('langchain-ai/memory-agent', '09bf577731b4d5a35157cf4e18aa5af3c7a5095d', 'src'),
    }),
    calls({ action, fact }) {
      const input = { content: fact, context: 'a chat', ...(action !== 'add' && { memory_id: sharedId }) }
      return action === 'recall' ? [] : [{ name: 'upsert_memory', input }]
    },
    // SQLite orders the memories by whole seconds, and Skein by the words that they share with the query.
    normalize: (text) =>
      text.replace(/(?<=<memories>).*(?=<\/memories>)/, (memories) => memories.split('\\n').toSorted().join('\\n')),
  },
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
    version: '0.7.32',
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
    name: 'adk-hello-world',
    version: '7c670f6',
    driver: 'adk',
    keeps: ['turns'],
    install: async () => ({
      python: await pythonOf('adk'),
      source: await github(
        'google/adk-python',
        '7c670f638bc17374ceb08740bdd057e55c9c2e12',
        'contributing/samples/hello_world',
      ),
    }),
    calls: () => [{ name: 'roll_die', input: { sides: 1000 } }],
  },
  {
    name: 'pydantic-ai-chat-app',
    version: '2.33.0',
    driver: 'pydantic_ai',
    keeps: ['turns'],
    install: async () => ({
      python: await pythonWith([
        'pydantic-ai-slim[openai]==2.33.0',
        'logfire[fastapi,sqlite3]==6.2.0',
        'fastapi',
        'python-multipart',
        'websockets',
      ]),
      source: await pythonPackage('pydantic-ai-examples==2.33.0'),
    }),
  },
  {
    name: 'deepagents-js',
    version: '1.16.2',
    driver: 'deepagents',
    keeps: ['turns', 'facts'],
    install: async () => ({
      modules: await npmPackages([
        'deepagents@1.16.2',
        'langchain@1.6.7',
        '@langchain/core@1.5.1',
        '@langchain/langgraph@1.7.5',
        '@langchain/anthropic@1.6.6',
      ]),
    }),
    calls: (intent) => deepAgentsCalls(intent, '/large_tool_results/call-1-1.txt'),
  },
  {
    name: 'openai-session-js',
    version: '6d0c61a',
    driver: 'openAiAgents',
    keeps: ['turns'],
    install: async () => ({
      modules: await npmPackages(['@openai/agents@0.20.0']),
      source: await github(
        'openai/openai-agents-js',
        '6d0c61a5f62a5ed8142996a25b33446c810f84b3',
        'examples/docs/sessions',
      ),
    }),
  },
  {
    name: 'claude-resume-js',
    version: 'bfa6b84',
    driver: 'claudeAgent',
    keeps: ['turns'],
    install: async () => ({
      modules: await anthropic(),
      source: await github(
        'anthropics/claude-agent-sdk-typescript',
        'bfa6b845963696edcb743eca7ba1461c11310947',
        'examples/session-stores/redis',
      ),
    }),
  },
  {
    name: 'claude-memory-js',
    version: 'bfa9197',
    driver: 'claudeMemory',
    keeps: ['facts'],
    install: async () => ({
      modules: await anthropic(),
      source: await github(
        'anthropics/anthropic-sdk-typescript',
        'bfa9197f0182084941052be9752c948638421601',
        'examples',
      ),
    }),
    calls({ action, fact, original }) {
      const path = '/memories/user.md'
      const commands = {
        create: [{ command: 'create', path, file_text: `# The user\nLikes ${fact}.\n` }],
        add: [{ command: 'insert', path, insert_line: 1, insert_text: `${fact}\n` }],
        rewrite: [{ command: 'str_replace', path, old_str: `${original}.`, new_str: `${fact}.` }],
        recall: [
          { command: 'view', path: '/memories' },
          { command: 'view', path },
        ],
      }
      return commands[action].map((input) => ({ name: 'memory', input }))
    },
    // The stock backend gives the size of a directory's inode, and Skein that of its files.
    normalize: (text) => text.replaceAll(/\d[\d.]*[BK](?=\\t\/memories\\n)/g, 'SIZE'),
  },
  {
    name: 'ai-sdk-chat-js',
    version: 'ed857f5',
    driver: 'aiSdk',
    keeps: ['turns'],
    install: async () => ({
      modules: await npmPackages(['ai@7.1.5', '@ai-sdk/openai@4.0.133']),
      source: await github(
        'vercel/ai',
        'ed857f50f112e23930b0c2dd8d532cc8bebbc911',
        'examples/ai-e2e-next/util',
        'examples/ai-e2e-next/app/api/chat/persistence-single-message',
      ),
    }),
  },
]
