/**
 * An agent of LangChain or deepagents in a process of its own, created as in their quick starts with a model, a tool and
 * a checkpointer. A turn calls the model, the tool and the model again, and adds four messages of 4 kB in all. The model
 * answers at once. In the first turn of a thread, deepagents writes a file instead of calling the tool.
 */
import { spawn, type ChildProcessByStdio } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { Readable, Writable } from 'node:stream'
import { isNewest, newestOf, newestPackage, npmPackages, pythonWith } from '../installed.ts'

export const languages = ['Python', 'JavaScript'] as const
export type Language = (typeof languages)[number]
export type AgentKind = 'langchain' | 'deepagents'

export const pinnedPackages: Readonly<Record<Language, readonly string[]>> = {
  Python: [
    'deepagents==0.7.61',
    'langchain==1.7.2',
    'langgraph==1.3.7',
    'langgraph-checkpoint-postgres==3.3.1',
    'psycopg[binary]==3.3.11',
  ],
  JavaScript: [
    'deepagents@1.18.0',
    'langchain@1.6.16',
    '@langchain/langgraph@1.8.3',
    '@langchain/langgraph-checkpoint-postgres@1.2.0',
  ],
}

const messagesPerTurn = 4

export class Agent implements AsyncDisposable {
  readonly #kind: AgentKind
  readonly #child: ChildProcessByStdio<Writable, Readable, null>
  readonly #lines: AsyncIterator<string, undefined>
  readonly #closed: Promise<unknown>
  /** By thread. */
  readonly #turns = new Map<string, number>()

  /** `address` is the URL of a node without authentication, or of a PostgreSQL database. */
  static async start(language: Language, kind: AgentKind, address: string): Promise<Agent> {
    const packages = await packagesOf(language)
    if (language === 'Python') {
      const python = await pythonWith([...packages, 'websockets'], false)
      return new Agent(kind, python, [join(import.meta.dirname, 'agent.py'), kind, address])
    }
    const modules = await npmPackages(packages, ['--ignore-scripts'])
    return new Agent(kind, process.execPath, [join(import.meta.dirname, 'agent-child.ts'), kind, address, modules])
  }

  private constructor(kind: AgentKind, command: string, args: readonly string[]) {
    // The agent inherits no key, and so sends no traces.
    const env = { PYTHONPATH: join(import.meta.dirname, '../../../../clients/python'), PYTHONDONTWRITEBYTECODE: '1' }
    this.#kind = kind
    this.#child = spawn(command, args, { env, stdio: ['pipe', 'pipe', 'inherit'] })
    this.#closed = once(this.#child, 'close')
    this.#child.stdin.on('error', () => undefined) // `turn` reports a process that has ended
    this.#lines = createInterface({ input: this.#child.stdout })[Symbol.asyncIterator]()
  }

  /** Takes a turn, and returns its milliseconds. Rejects if the thread has lost a message or its file. */
  async turn(thread: string): Promise<number> {
    const turn = (this.#turns.get(thread) ?? 0) + 1
    this.#turns.set(thread, turn)
    this.#child.stdin.write(`${thread}\n`)
    const { value: line } = await this.#lines.next()
    if (line === undefined) throw new Error(`the agent exited in turn ${turn}`)
    const { ms, messages, files } = JSON.parse(line) as { ms: number; messages: number; files: readonly string[] }
    if (messages !== turn * messagesPerTurn || files.includes('/plan.md') !== (this.#kind === 'deepagents'))
      throw new Error(`the state is wrong after turn ${turn}: ${line}`)
    return ms
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#closed
  }
}

/** Returns the pinned packages, or with `--newest` their newest versions. The first is deepagents. */
export async function packagesOf(language: Language): Promise<readonly string[]> {
  if (!isNewest) return pinnedPackages[language]
  return Promise.all(
    pinnedPackages[language].map(async (pinned) => {
      const name = pinned.replace(/(==|@)[\d.]+$/, '')
      if (language === 'JavaScript') return `${name}@${await newestPackage(name)}`
      return `${name}==${await newestOf(name.replace(/\[.*/, ''))}`
    }),
  )
}
