/** The client with only those globals that every browser has. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, test } from 'vitest'
import { openNode } from '../../src/node/open/open.ts'
import { served, temporary } from '../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../src/service/tokens.ts'

/** The output of a script that may use `connect`. An import that is no file of ours fails. Timers are numbers. */
async function inBrowser(script: string): Promise<string> {
  const program = `
    import { readFileSync } from 'node:fs'
    import { stripTypeScriptTypes } from 'node:module'
    import { SourceTextModule, createContext } from 'node:vm'
    const { AbortController, AbortSignal, DOMException, TextDecoder, TextEncoder, URL, WebSocket } = globalThis
    const { btoa, clearInterval, clearTimeout, console, crypto, performance, queueMicrotask } = globalThis
    const context = createContext({
      ...{ AbortController, AbortSignal, DOMException, TextDecoder, TextEncoder, URL, WebSocket },
      ...{ btoa, clearInterval, clearTimeout, console, crypto, performance, queueMicrotask },
      setTimeout: (...args) => +setTimeout(...args),
      setInterval: (...args) => +setInterval(...args),
    })
    const modules = new Map()
    const load = (name, { identifier: parent }) => {
      if (!name.startsWith('.')) throw new Error(parent + ' imports ' + name)
      const url = new URL(name, parent)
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

test('it writes, reads, watches and holds a claim, with a token', async () => {
  await using folder = await temporary()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await served(await openNode({ memory: true }), { tokens })
  const { token } = tokens.create({ agent: 'agent-7' })
  const said = await inBrowser(`
    const client = await connect({ node: '${it.server.url}', token: '${token}' })
    const tasks = client.space('tasks')
    const events = tasks.watch()
    await tasks.record('t-1').set({ status: 'todo' }).durable
    for await (const { key, agent } of events) { console.log(key, agent); break }
    await tasks.claim('deploy').hold(() => tasks.record('t-1').set({ status: 'done' }).durable)
    console.log((await tasks.record('t-1').get()).value.status)
    await client.room()
    await client.close()`)
  expect(said).toBe('t-1 agent-7\ndone\n')
})

test('it reports a node that refuses it or is away, and rejects a socket file', async () => {
  await using folder = await temporary()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await served(await openNode({ memory: true }), { tokens })
  tokens.create({ agent: 'agent-7' })
  const refused = await inBrowser(`await connect({ node: '${it.server.url}', token: 'wrong', timeoutMs: 500 })`)
  expect(refused).toContain('refuses this page or its token')
  expect(await inBrowser(`await connect({ node: 'unix:/tmp/node.sock' })`)).toContain('only Node.js')
})
