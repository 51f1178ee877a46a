/** The clients of the shared memory, each driven as its users would. */
import { join } from 'node:path'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { memoryFiles } from '../../../packages/frameworks/claude.ts'
import { SkeinStore } from '../../../packages/frameworks/langgraph.ts'
import { connect } from '../../../packages/client/index.ts'
import { memoryOf } from '../../../packages/memory/client.ts'

export interface MemoryClient {
  readonly name: string
  /** Resolves once the fact is acknowledged. `old` is the text that it corrects. */
  add(about: string, text: string, old?: string): Promise<void>
  remove(about: string, text: string): Promise<void>
  /** The texts that are found about a subject. `texts` are those that must be there, for clients whose responses are truncated. */
  find(about: string, texts: readonly string[]): Promise<readonly string[]>
  close(): Promise<void>
}

/** The maximum number of results of one search. */
const maxResults = 1_000
const bin = join(import.meta.dirname, '../../../bin/skein.js')

const textsOf = (memories: readonly { readonly value: Readonly<Record<string, unknown>> }[]): string[] =>
  memories.map(({ value }) => String(value['text']))

export async function javascript(node: string): Promise<MemoryClient> {
  const client = await connect({ node, agent: 'javascript' })
  const ids = new Map<string | undefined, string>()
  return {
    name: 'JavaScript',
    async add(about, text, old) {
      const replaces = ids.get(old)
      ids.set(text, (await memoryOf(client).add(text, { about, ...(replaces !== undefined && { replaces }) })).id)
    },
    async remove(_about, text) {
      await memoryOf(client).remove(ids.get(text) ?? '')
    },
    find: async (about) => textsOf(await memoryOf(client).search(about, { limit: maxResults })),
    close: () => client.close(),
  }
}

export async function langgraph(node: string): Promise<MemoryClient> {
  const client = await connect({ node, agent: 'langgraph' })
  const store = new SkeinStore(client.space('memory'))
  const keys = new Map<string | undefined, string>()
  return {
    name: 'LangGraph.js',
    async add(about, text, old) {
      const key = keys.get(old) ?? `item ${keys.size}`
      keys.set(text, key)
      await store.put([about], key, { text })
    },
    remove: (about, text) => store.delete([about], keys.get(text) ?? ''),
    find: async (about) => textsOf(await store.search([], { query: about, limit: maxResults })),
    close: () => client.close(),
  }
}

export async function claude(node: string): Promise<MemoryClient> {
  const client = await connect({ node, agent: 'claude' })
  const files = memoryFiles(client.space('memory'))
  const textOf = async (path: string): Promise<string> => files.view({ path }).catch(() => '')
  return {
    name: "Claude's memory tool",
    async add(about, text, old) {
      const path = `/memories/${about}.md`
      const before = await textOf(path)
      if (old !== undefined) await files.str_replace({ path, old_str: `${old}\n`, new_str: `${text}\n` })
      else if (before === '') await files.create({ path, file_text: `${text}\n` })
      else await files.insert({ path, insert_line: 0, insert_text: `${text}\n` })
    },
    async remove(about, text) {
      const path = `/memories/${about}.md`
      await files.str_replace({ path, old_str: `${text}\n` })
    },
    async find(about) {
      const both = await Promise.all([textOf(`/memories/${about}.md`), textOf(`/memories/known/${about}`)])
      return both.flatMap((text) => text.split('\n').map((line) => line.replace(/^ *\d+\t/, '')))
    },
    close: () => client.close(),
  }
}

export async function http(node: string): Promise<MemoryClient> {
  const ids = new Map<string | undefined, string>()
  const post = async (path: string, body: object): Promise<Readonly<Record<string, unknown>>> => {
    const headers = { 'content-type': 'application/json', 'skein-agent': 'http' }
    const signal = AbortSignal.timeout(15_000)
    const answer = await fetch(`${node}/v1/memory/memory${path}`, {
      method: 'POST',
      headers,
      body: JSON.stringify(body),
      signal,
    })
    if (answer.status !== 200) throw new Error(`HTTP status ${answer.status}`)
    return (await answer.json()) as Readonly<Record<string, unknown>>
  }
  return {
    name: 'HTTP',
    async add(about, text, old) {
      const { result } = await post('', { memories: [{ about, text, replaces: ids.get(old) }] })
      ids.set(text, (result as { readonly memories: readonly [{ readonly id: string }] }).memories[0].id)
    },
    async remove(_about, text) {
      await post('', { remove: [ids.get(text)] })
    },
    find: async (about) => textsOf((await post('/search', { query: about, limit: maxResults }))['memories'] as never),
    close: async () => undefined,
  }
}

export async function mcp(node: string): Promise<MemoryClient> {
  const client = new Client({ name: 'codex', version: '1' })
  const env = { SKEIN_NODE: node, PATH: process.env['PATH'] ?? '' }
  const args = [bin, 'mcp', '--tools', 'memory']
  await client.connect(new StdioClientTransport({ command: process.execPath, args, env, stderr: 'ignore' }))
  const call = async (name: string, given: Record<string, unknown>): Promise<string> => {
    const { isError, content } = await client.callTool({ name, arguments: given })
    const text = JSON.stringify(content)
    if (isError === true) throw new Error(text)
    return text
  }
  const remove = async (entityName: string, text: string): Promise<void> => {
    await call('delete_observations', { deletions: [{ entityName, observations: [text] }] })
  }
  return {
    name: 'MCP',
    async add(entityName, text, old) {
      await call('add_observations', { observations: [{ entityName, contents: [text] }] })
      if (old !== undefined) await remove(entityName, old)
    },
    remove,
    async find(_about, texts) {
      const found: string[] = []
      for (const text of texts) if ((await call('search_nodes', { query: text })).includes(text)) found.push(text)
      return found
    },
    close: () => client.close(),
  }
}
