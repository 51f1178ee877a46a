// @module-tag nightly
/** The console shell: navigation, shortcuts, connection status and tokens. */
import { mkdtemp, rm } from 'node:fs/promises'
import { createServer, request, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, test } from 'vitest'
import { daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { freePort } from '../../cluster/ports.ts'
import { openTab } from './browser.ts'
import { describeInBrowser } from './suite.ts'

describeInBrowser('the shell', (stage) => {
  let dir: string
  beforeAll(async () => {
    dir = await mkdtemp(join(tmpdir(), 'skein-shell-'))
  })
  afterAll(async () => {
    await rm(dir, { recursive: true, force: true })
  })

  test('a link with a code logs in once', async () => {
    const dataDir = join(dir, 'token')
    await using node = await daemon(['--dir', dataDir, '--http-auth', 'token'])
    await using without = await openTab(stage.browser, node.ready.http)
    expect(await without.page.locator('h1').textContent()).toBe('This node requires a token')
    const link = (await skein(['ui', '--dir', dataDir, '--agent', 'ann'])).out.trim()
    await using tab = await openTab(stage.browser, link)
    await tab.page.getByText('You are ann.').waitFor()
    expect(tab.page.url()).not.toContain('code')
    expect(tab.errors).toEqual([])
    await using again = await openTab(stage.browser, link)
    expect(await again.page.locator('h1').textContent()).toBe('This node requires a token')
    // In a tab that already shows the console, the link changes only the URL fragment.
    const { page } = without
    await page.goto((await skein(['ui', '--dir', dataDir, '--agent', 'ann'])).out.trim())
    await page.getByText('You are ann.').waitFor()
  })

  test('the page reports a lost connection, and reconnects when the node restarts', async () => {
    const dataDir = join(dir, 'lost')
    const up = ['--dir', dataDir, '--http', `127.0.0.1:${await freePort()}`]
    await using first = await daemon(up)
    await using tab = await openTab(stage.browser, first.ready.http)
    await first.stop('SIGKILL')
    await tab.page.getByText('The node has been unreachable').waitFor()
    await using second = await daemon(up)
    await tab.page.getByText('The node has been unreachable').waitFor({ state: 'detached' })
    expect(second.ready.http).toBe(first.ready.http)
  })

  test('a node that hangs without closing its connections is detected', async () => {
    await using node = await daemon(['--dir', join(dir, 'silent')])
    await using tab = await openTab(stage.browser, node.ready.http)
    const { page } = tab
    await page.clock.install()
    await page.reload()
    await page.locator('h1').waitFor()
    node.child.kill('SIGSTOP')
    await page.clock.runFor(60_000)
    await page.getByText('The node has been unreachable').waitFor()
    node.child.kill('SIGCONT')
  })

  test('keyboard shortcuts open the screens, and can be turned off', async () => {
    await using node = await daemon(['--dir', join(dir, 'keys')])
    await using tab = await openTab(stage.browser, node.ready.http)
    const { page } = tab
    await page.keyboard.press('?')
    await page.getByRole('dialog').getByText('show shortcuts').waitFor()
    await page.getByLabel('Enable shortcuts').uncheck()
    await page.keyboard.press('Escape')
    await page.keyboard.press('?')
    expect(await page.getByRole('dialog').count()).toBe(0)
    expect(tab.errors).toEqual([])
  })

  test('the console works behind a proxy that adds a path prefix', async () => {
    await using node = await daemon(['--dir', join(dir, 'proxy')])
    await using proxy = await openProxy('/skein', node.ready.http)
    await using tab = await openTab(stage.browser, `${proxy.url}/skein/#/fleet`)
    await tab.page.locator('.sidebar-footer').getByText('Live from').waitFor()
    expect(tab.errors).toEqual([])
  })
})

/** A reverse proxy that strips the prefix `path`. */
async function openProxy(path: string, to: string): Promise<AsyncDisposable & { readonly url: string }> {
  const { hostname, port } = new URL(to)
  const forward = ({ method, url = '', headers }: IncomingMessage) =>
    request({ hostname, port, method, path: url.slice(path.length), headers, agent: false })
  const server = createServer((incoming, outgoing) => {
    const upstream = forward(incoming)
    upstream.on('response', (response) =>
      response.pipe(outgoing.writeHead(response.statusCode ?? 502, response.headers)),
    )
    incoming.pipe(upstream)
  })
  server.on('upgrade', (incoming, socket) => {
    const upstream = forward(incoming)
    upstream.on('upgrade', ({ headers }, other, first) => {
      const lines = Object.entries(headers).map(([name, value]) => `${name}: ${String(value)}\r\n`)
      socket.write(`HTTP/1.1 101 Switching Protocols\r\n${lines.join('')}\r\n`)
      socket.write(first)
      other.pipe(socket).pipe(other)
      for (const end of [socket, other]) end.on('error', () => [socket, other].forEach((side) => side.destroy()))
    })
    upstream.end()
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    [Symbol.asyncDispose]: async () => {
      server.closeAllConnections()
      server.close()
    },
  }
}
