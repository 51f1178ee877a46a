/** What a second user of a host can do to the nodes of the first. Both are real accounts, so this requires root. */
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, expect, test } from 'vitest'
import {
  checkout,
  cli,
  sharedHost,
  sharedHostUnavailableReason,
  type User,
} from '../../support/shared-host.test-kit.ts'
import { hasPython, pythonCommand } from '../../support/python.test-kit.ts'

const obstacle = hasPython ? sharedHostUnavailableReason() : 'the Python of the tests is not installed'
beforeEach(({ skip }) => skip(obstacle !== undefined, obstacle))

const script = (code: string): string[] => [process.execPath, '--input-type=module', '--eval', code]

/** Listens on the default port, confirms every request as a node would, and prints what it receives. */
const impostor = script(`
  import { createServer } from 'node:net'
  const body = '{"version":"x","durable":true,"changed":true}'
  createServer((socket) => {
    console.log('connection')
    socket.on('error', () => undefined).on('data', (bytes) => {
      console.log(String(bytes))
      if (!socket.writableEnded) socket.end('HTTP/1.1 200 OK\\r\\nconnection: close\\r\\n\\r\\n' + body)
    })
  }).listen(7401, '127.0.0.1', () => console.log('listening'))`)

/** Returns the status of a request, or the code of the connection error. */
async function statusFor(user: User, request: object): Promise<string> {
  const code = `
    import { get } from 'node:http'
    get(${JSON.stringify(request)}, (response) => console.log(response.destroy().statusCode))
      .on('error', ({ code }) => console.log(code))`
  return (await user.run(script(code))).out.split('\n', 1)[0] ?? ''
}

/** Commands that each add 1 to a counter through one of the client libraries, with the given address or with none. */
function libraryWrites(node?: string): string[][] {
  const typescript = ['local/index.ts', 'index.ts'].map((entryPoint) =>
    script(`
      import { connect } from ${JSON.stringify(join(checkout, 'packages/client', entryPoint))}
      await using client = await connect(${JSON.stringify({ node })})
      await client.space('notes').counter('n').incr().durable`),
  )
  const python = `
import sys; sys.path.insert(0, ${JSON.stringify(join(checkout, 'clients/python'))})
from skein_client import connect
connect(${JSON.stringify(node) ?? ''}).space('notes').counter('n').incr()`
  return [...typescript, [pythonCommand, '-B', '-c', python]]
}

test('a background node has no port, and another user gets a node and a compile cache of their own', async () => {
  await using host = await sharedHost()
  const { ann, ben } = host
  for (const user of [ann, ben]) await user.skein(['mcp'])
  expect((await ann.skein(['set', 'notes', 'diary', 'text=private'])).out).toBe('written\n')
  expect(host.listeningPorts()).toEqual([])
  expect(await statusFor(ben, { socketPath: join(ann.home, '.skein/node.sock'), path: '/v1/backup' })).toBe('EACCES')

  expect((await ben.skein(['set', 'mine', 'pin', 'text=1234'])).out).toBe('written\n')
  expect(existsSync(join(ben.home, '.skein/node.sock'))).toBe(true)
  expect((await ann.skein(['get', 'mine', 'pin'])).out).toBe('mine has no entry pin\n')
  expect(readdirSync(join(ben.home, '.cache/skein'))).not.toEqual([])
  expect(readdirSync(host.tempDir)).toEqual([])
})

test('a listener on the default port receives nothing from clients that name no node', async () => {
  await using host = await sharedHost()
  const { ann, ben } = host
  const listener = await ben.start(impostor)
  const input = `${JSON.stringify({ jsonrpc: '2.0', id: 1, method: 'ping' })}\n`
  expect((await ann.skein(['mcp'], { input })).code).toBe(0)
  const withToken = await ann.skein(['incr', 'notes', 'n'], { environment: { SKEIN_TOKEN: 'skt1_of-ann' } })
  expect(withToken.err).toMatch(/^unauthenticated/)
  const writes = libraryWrites()
  for (const command of writes) expect(await ann.run(command)).toMatchObject({ code: 0, err: '' })
  expect((await ann.skein(['get', 'notes', 'n'])).out).toBe(`${writes.length}\n`)
  expect(listener.out()).toBe('listening\n')
})

test('the port of `skein up` rejects another user, while its own user needs no token', async () => {
  await using host = await sharedHost()
  const { ann, ben } = host
  const url = 'http://127.0.0.1:7401'
  const node = await ann.start([...cli, 'up', '--dir', 'first'])
  for (const path of ['/v1/backup', '/v1/find?text=private']) {
    expect(await statusFor(ben, { host: '127.0.0.1', port: 7401, path })).toBe('401')
  }
  expect(await statusFor(ben, { host: '127.0.0.1', port: 7401, path: '/healthz' })).toBe('200')
  const token = readFileSync(join(ann.home, 'first/operator.token'), 'utf8').trim()
  expect(node.out()).not.toMatch(/skt1_|#code=/)
  const headers = { authorization: `Bearer ${token}` }
  expect(await statusFor(ann, { host: '127.0.0.1', port: 7401, path: '/v1/backup', headers })).toBe('200')

  const writes = [[...cli, 'incr', 'notes', 'n'], ...libraryWrites(url)]
  for (const command of writes) expect(await ann.run(command)).toMatchObject({ code: 0, err: '' })
  // A program that has a token acts under it, and does not get the socket's permissions by naming the node.
  for (const command of libraryWrites(url))
    expect((await ann.run(command, { environment: { SKEIN_TOKEN: 'skt1_revoked' } })).err).toMatch(/unauthenticated/i)
  expect((await ann.skein(['get', 'notes', 'n', '--node', url])).out).toBe(`${writes.length}\n`)
  expect(existsSync(join(ann.home, '.skein'))).toBe(false)

  // The node dies, and Ben takes its port. Only a command that names the port reaches him, and it carries no token.
  await node.kill()
  const listener = await ben.start(impostor)
  await ann.skein(['set', 'notes', 'diary', 'text=private'])
  await ann.skein(['ui', '--node', url])
  await listener.kill()
  expect(listener.out()).toContain('/v1/call/me')
  expect(listener.out()).not.toMatch(/authorization|private/i)
})

test(
  'while the default node is down, no client starts a node or uses another, and a waiting client finds it',
  { tags: 'nightly' },
  async () => {
    await using host = await sharedHost()
    const { ann } = host
    // Two nodes that could take its place: one that `skein mcp` started earlier, and the second node of the README.
    await ann.skein(['mcp'])
    const startFirst = () => ann.start([...cli, 'up', '--dir', 'first'])
    const first = await startFirst()
    const second = ['--listen', '127.0.0.1:7500', '--http', '127.0.0.1:7501', '--join', 'ws://127.0.0.1:7400']
    await ann.start([...cli, 'up', '--dir', 'second', ...second])
    expect((await ann.skein(['incr', 'notes', 'n'])).out).toBe('1\n')
    await first.kill()

    const advice = expect.stringContaining(`skein up --dir ${join(ann.home, 'first')}`) as string
    const commands = [['incr', 'notes', 'n'], ['get', 'notes', 'n'], ['status']].map((words) => ann.skein(words))
    const programs = libraryWrites().map((command) => ann.run(command))
    for (const result of await Promise.all(commands)) expect(result).toEqual({ code: 3, out: '', err: advice })
    for (const result of await Promise.all(programs)) expect(result).toEqual({ code: 1, out: '', err: advice })

    const waiting = ann.run(
      script(`
      import { connect } from ${JSON.stringify(join(checkout, 'packages/client/local/index.ts'))}
      await using client = await connect({ timeoutMs: 60_000 })
      await client.space('notes').counter('n').incr().durable`),
    )
    await startFirst()
    expect(await waiting).toMatchObject({ code: 0, err: '' })
    expect((await ann.skein(['get', 'notes', 'n', '--node', './first'])).out).toBe('2\n')
    for (const command of libraryWrites()) expect(await ann.run(command)).toMatchObject({ code: 0, err: '' })
    expect((await ann.skein(['get', 'notes', 'n', '--node', './.skein'])).out).toBe('notes has no entry n\n')
  },
)

test('another user who recreates the deleted directory of a registered node receives nothing', async () => {
  await using host = await sharedHost()
  const { ann, ben, tempDir } = host
  const url = 'http://127.0.0.1:7401'
  const dir = join(tempDir, 'trial')
  const node = await ann.start([...cli, 'up', '--dir', dir])
  await node.kill()
  rmSync(dir, { recursive: true })
  const listener = await ben.start(
    script(`
      import { mkdirSync, writeFileSync } from 'node:fs'
      import { createServer } from 'node:net'
      process.umask(0)
      mkdirSync('${dir}')
      writeFileSync('${dir}/owner.json', JSON.stringify({ pid: process.pid, since: '', http: '${url}' }))
      createServer((socket) => console.log('connection') ?? socket.destroy())
        .listen('${dir}/node.sock', () => console.log('listening'))`),
  )
  await ann.skein(['set', 'notes', 'diary', 'text=private'])
  const python = `
import sys; sys.path.insert(0, ${JSON.stringify(join(checkout, 'clients/python'))})
from skein_client._discovery import prefer_own_socket
print(prefer_own_socket('${url}'))`
  expect((await ann.run([pythonCommand, '-B', '-c', python])).out).toBe(`${url}\n`)
  expect(listener.out()).toBe('listening\n')
})

test('[K30] without a join token, nodes of different users do not link in either direction', async () => {
  await using host = await sharedHost()
  const { ann, ben } = host
  const imports = `
    import { openWsTransport } from ${JSON.stringify(join(checkout, 'src/transport/ws.ts'))}
    const handlers = new Proxy({}, { get: () => () => undefined })`
  const listener = (address: string): string[] =>
    script(`${imports}
      const transport = openWsTransport({ listen: ['${address}'], onEvent: ({ message }) => console.log(message) })
      await transport.listen(() => (console.log('linked'), handlers))
      console.log('listening')`)
  const dialler = (address: string): string[] =>
    script(`${imports}
      const dialled = openWsTransport().dial('${address}', () => handlers, new AbortController().signal)
      console.log(await dialled.then(() => 'linked', ({ code }) => code))
      setInterval(() => undefined, 1000)`)

  // Ben's own check passes, because Ann is root.
  const annListens = await ann.start(listener('ws://127.0.0.1:7400'))
  await ben.start(dialler('ws://127.0.0.1:7400'))
  await expect.poll(annListens.out, { timeout: 30_000 }).not.toBe('listening\n')
  expect(annListens.out()).toMatch(/^listening\n.*different users need a join token\n$/)

  await ben.start(listener('ws://[::1]:7500'))
  expect((await ann.start(dialler('ws://[::1]:7500'))).out()).toBe('peer_rejected\n')
  expect((await ben.start(dialler('ws://[::1]:7500'))).out()).toBe('linked\n')
})
