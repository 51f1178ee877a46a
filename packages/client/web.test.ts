/** The client with only those globals that every supported browser has. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

/**
 * Runs a script that may use `connect`, and returns its output. Importing anything but our own files fails, and timers
 * are numbers.
 */
async function inBrowser(script: string): Promise<string> {
  const program = `
    import { readFileSync } from 'node:fs'
    import { stripTypeScriptTypes } from 'node:module'
    import { SourceTextModule, createContext } from 'node:vm'
    const { AbortController, AbortSignal, DOMException, TextDecoder, TextEncoder, URL, WebSocket } = globalThis
    const { clearInterval, clearTimeout, console, crypto, performance, queueMicrotask } = globalThis
    const context = createContext({
      ...{ AbortController, AbortSignal, DOMException, TextDecoder, TextEncoder, URL, WebSocket },
      ...{ clearInterval, clearTimeout, console, crypto, performance, queueMicrotask },
      setTimeout: (...args) => +setTimeout(...args),
      setInterval: (...args) => +setInterval(...args),
    })
    const modules = new Map()
    const load = (name, { identifier: parent }) => {
      const isWorkspace = name.startsWith('@skein/')
      if (!name.startsWith('.') && !isWorkspace) throw new Error(parent + ' imports ' + name)
      const url = isWorkspace ? new URL(import.meta.resolve(name)) : new URL(name, parent)
      const source = stripTypeScriptTypes(readFileSync(url, 'utf8'))
      if (!modules.has(url.href)) modules.set(url.href, new SourceTextModule(source, { context, identifier: url.href }))
      return modules.get(url.href)
    }
    const main = new SourceTextModule(${JSON.stringify(`import { connect } from './web.ts'
${script}`)}, {
      context,
      identifier: '${import.meta.url}',
    })
    await main.link(load)
    await main.evaluate().catch(({ message }) => console.log(message))
    process.exit()`
  const options = ['--experimental-vm-modules', '--input-type=module', '-e', program]
  return (await promisify(execFile)(process.execPath, options)).stdout
}

test('the web client writes, reads, watches and holds a claim, with a token', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const { token } = tokens.create({ agent: 'agent-7' })
  const output = await inBrowser(`
    const client = await connect({ node: '${it.server.url}', token: '${token}' })
    const tasks = client.space('tasks')
    const events = tasks.watch()
    await tasks.record('t-1').set({ status: 'todo' }).durable
    for await (const { key, agent } of events) { console.log(key, agent); break }
    await tasks.claim('deploy').hold(() => tasks.record('t-1').set({ status: 'done' }).durable)
    console.log((await tasks.record('t-1').get()).value.status)
    await client.waitForCapacity()
    await client.close()`)
  expect(output).toBe('t-1 agent-7\ndone\n')
})

test(
  'the web client reports a node that rejects it, and does not support Unix sockets',
  { tags: 'nightly' },
  async () => {
    await using folder = await temporaryDir()
    const tokens = new TokenStore(folder.path('tokens.json'))
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
    tokens.create({ agent: 'agent-7' })
    // A rejection that arrives late is reported as a timeout.
    const rejection = () => inBrowser(`await connect({ node: '${it.server.url}', token: 'wrong', timeoutMs: 500 })`)
    await expect.poll(rejection, { timeout: 120_000 }).toContain('rejected this origin or token')
    expect(await inBrowser(`await connect({ node: 'unix:/tmp/node.sock' })`)).toContain('only in Node.js')
  },
)
