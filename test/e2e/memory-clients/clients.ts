/** The clients of the shared memory, each driven as its users would. */
import { spawn } from 'node:child_process'
import { createInterface } from 'node:readline'
import { join } from 'node:path'
import { Client } from '@modelcontextprotocol/client'
import { StdioClientTransport } from '@modelcontextprotocol/client/stdio'
import { pythonCommand, pythonEnvironment } from '../../support/python.test-kit.ts'
import { memoryFiles } from '../../../packages/frameworks/claude.ts'
import { SkeinStore } from '../../../packages/frameworks/langgraph.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { connect } from '../../../packages/client/index.ts'
import { browserPath, openBrowser, openTab } from '../console/browser.ts'
import { memoryOf } from '../../../packages/memory/client.ts'

export interface MemoryClient {
  readonly name: string
  /** Resolves once the fact is acknowledged. `old` is the text that it corrects. A call that failed may be repeated. */
  add(about: string, text: string, old?: string): Promise<void>
  remove(about: string, text: string): Promise<void>
  /** The texts that are found about a subject. `texts` are those that must be there, for clients whose responses are truncated. */
  find(about: string, texts: readonly string[]): Promise<readonly string[]>
  close(): Promise<void>
}

/** The console takes up to 30 s to reconnect. */
const reconnectMs = 60_000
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
      const key = keys.get(old) ?? keys.get(text) ?? `item ${keys.size}`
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
      if (before.includes(text)) return
      if (old !== undefined) await files.str_replace({ path, old_str: `${old}\n`, new_str: `${text}\n` })
      else if (before === '') await files.create({ path, file_text: `${text}\n` })
      else await files.insert({ path, insert_line: 0, insert_text: `${text}\n` })
    },
    async remove(about, text) {
      const path = `/memories/${about}.md`
      if ((await textOf(path)).includes(text)) await files.str_replace({ path, old_str: `${text}\n` })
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

export async function commandLine(node: string): Promise<MemoryClient> {
  const ids = new Map<string | undefined, string>()
  const run = async (...words: string[]): Promise<Readonly<Record<string, unknown>>> => {
    const environment = { SKEIN_NODE: node, SKEIN_AGENT: 'shell' }
    const { code, out, err } = await skein(['memory', ...words, '--json'], { environment })
    const answer = JSON.parse(out) as Readonly<Record<string, unknown>>
    // `remove` exits with 1, and lists what it did not find, if an earlier attempt has already removed the fact.
    if (code !== 0 && !('removed' in answer)) throw new Error(`${out}${err}`)
    return answer
  }
  return {
    name: 'command line',
    async add(about, text, old) {
      const replaces = ids.get(old)
      ids.set(
        text,
        String((await run('add', about, text, ...(replaces === undefined ? [] : ['--replaces', replaces])))['id']),
      )
    },
    async remove(_about, text) {
      await run('remove', ids.get(text) ?? '')
    },
    find: async (about) => textsOf((await run('search', about, '--limit', String(maxResults)))['memories'] as never),
    close: async () => undefined,
  }
}

export async function python(node: string): Promise<MemoryClient> {
  const env = { ...pythonEnvironment, SKEIN_NODE: node }
  const child = spawn(pythonCommand, [join(import.meta.dirname, 'client.py')], {
    env,
    stdio: ['pipe', 'pipe', 'inherit'],
  })
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]()
  const call = async (...words: readonly (string | undefined)[]): Promise<unknown> => {
    child.stdin.write(`${JSON.stringify(words.map((one) => one ?? null))}\n`)
    const { value, done } = await lines.next()
    if (done === true) throw new Error('the program has ended')
    const { answer, failure } = JSON.parse(value) as { readonly answer?: unknown; readonly failure?: string }
    if (failure !== undefined) throw new Error(failure)
    return answer
  }
  return {
    name: 'Python',
    add: async (about, text, old) => void (await call('add', about, text, old)),
    remove: async (about, text) => void (await call('remove', about, text)),
    find: async (about) => (await call('find', about, about)) as readonly string[],
    async close() {
      child.stdin.end()
      await new Promise((resolve) => child.once('close', resolve))
    },
  }
}

/** Undefined without Chromium. */
export async function webConsole(node: string): Promise<MemoryClient | undefined> {
  if (browserPath === undefined) return undefined
  const browser = await openBrowser()
  const { page } = await openTab(browser, `${node}#/memory`)
  await page.evaluate(() => localStorage.setItem('skein-name', 'ann'))
  await page.reload()
  const search = async (query: string): Promise<void> => {
    const field = page.getByLabel('Keywords or a question')
    await field.fill(query)
    await field.press('Enter')
  }
  /** The row of a fact, which is the first that its own words find. */
  const rowOf = (text: string) => page.getByRole('row').filter({ hasText: text }).first()
  const confirm = async (): Promise<void> => {
    // The button is disabled while the node is down, and a request without a response is resent.
    await page.locator('dialog .btn.main').click({ timeout: reconnectMs })
    await page.locator('dialog').waitFor({ state: 'detached', timeout: reconnectMs })
  }
  const close = async (): Promise<void> => {
    if ((await page.locator('dialog').count()) > 0) await page.getByRole('button', { name: 'Close' }).click()
  }
  return {
    name: 'console',
    async add(about, text, old) {
      await close()
      if (old === undefined) {
        await page.getByRole('button', { name: 'Add a memory' }).click()
        await page.getByLabel('About').fill(about)
      } else {
        await search(old)
        await rowOf(old).getByRole('button', { name: 'Correct' }).click()
      }
      await page.getByLabel('Fact').fill(text)
      await confirm()
    },
    async remove(_about, text) {
      await close()
      await search(text)
      await rowOf(text).getByRole('button', { name: 'Remove' }).click()
      await confirm()
    },
    async find(_about, texts) {
      const found: string[] = []
      for (const text of texts) {
        await search(text)
        const isThere = rowOf(text).waitFor({ timeout: 5_000 })
        if (
          await isThere.then(
            () => true,
            () => false,
          )
        )
          found.push(text)
      }
      return found
    },
    close: () => browser.close(),
  }
}
