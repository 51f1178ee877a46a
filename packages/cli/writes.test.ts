/** What a command reports about a write. An applied write is not a failure, because a retry would apply it twice. */
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { daemon, skein, skeinAgents } from '../../test/support/cli/cli.test-kit.ts'
import type { RequestOptions, Client } from './http-client.ts'
import type { Call } from './command.ts'
import { entryCommands } from './commands/entries.ts'
import { parse } from './parse-arguments.ts'

test('the response timeout of a write exceeds the time that the node waits for peers', async () => {
  const asked: { readonly args: { readonly timeoutMs?: number }; readonly ask: RequestOptions }[] = []
  const client = {
    async call(name: string, args: object, ask: RequestOptions) {
      if (name === 'get') return { value: 1 }
      asked.push({ args, ask })
      return { version: 'v', durable: true, changed: true }
    },
  }
  const writes = [['set', 'f=1'], ['incr', '1'], ['add', 'a'], ['claim', '60s'], ['release', '1'], ['del']]
  for (const [name, ...more] of writes) {
    const command = entryCommands.find((candidate) => candidate.name === name)
    if (command === undefined) throw new Error(`there is no command ${name}`)
    const { args, options } = parse(command, ['space', 'key', ...more, '--wait', 'all', '--timeout', '60s'])
    const text = (option: string): string | undefined => options.get(option)?.at(-1)
    const call: Partial<Call> = {
      args,
      text,
      texts: () => [],
      has: () => false,
      client: () => client as unknown as Client,
    }
    await command.run(call as Call)
  }
  expect(asked.map(({ args }) => args.timeoutMs)).toEqual(writes.map(() => 60_000))
  expect(asked.filter(({ ask: { timeoutMs = 0 } }) => timeoutMs <= 60_000)).toEqual([])
})

test('a caller that may write but not read can increment a counter', { tags: 'nightly' }, async () => {
  await using folder = await temporaryDir()
  const dir = join(folder.dir, 'data')
  await using node = await daemon(['--dir', dir])
  const where = { environment: { SKEIN_DIR: dir } }
  const created = await skein(
    ['key', 'agent', 'new', 'writer', '--grant', 'write:stats', '--grant', 'admin:stats/eur'],
    where,
  )
  // The token includes its trailing newline, as in a mounted secret.
  const environment = { SKEIN_NODE: node.ready.http, SKEIN_TOKEN: created.out }
  const add = () => skein(['incr', 'stats', 'n'], { environment })
  // The node reloads the file about once a second.
  let result = await add()
  while (result.err.startsWith('unauthenticated')) result = await add()
  expect(result).toEqual({ code: 0, out: 'written\n', err: '' })
  const admin = { environment: { SKEIN_NODE: `unix:${node.ready.socket}` } }
  expect((await skein(['get', 'stats', 'n'], admin)).out).toBe('1\n')
  const granted = await skein(['budget', 'grant', 'stats', 'eur', '5', '--once'], { environment })
  expect(granted).toEqual({ code: 0, out: 'granted 5\n', err: '' })
  const two = { environment: { ...environment, SKEIN_TOKEN: `${created.out}${created.out}` } }
  expect(await skein(['get', 'stats', 'n'], two)).toMatchObject({
    code: 2,
    err: expect.stringContaining('contains invalid characters') as string,
  })
})

test('the claim examples work verbatim, in sequence', async () => {
  await using folder = await temporaryDir()
  await using node = await daemon(['--dir', join(folder.dir, 'data')])
  const examples = entryCommands.filter(({ name }) => name === 'claim' || name === 'release')
  for (const example of examples.flatMap((command) => command.examples)) {
    const result = await skein(example.split(' ').slice(1), { environment: { SKEIN_NODE: node.ready.http } })
    expect([example, result.code, result.err]).toEqual([example, 0, ''])
  }
})

test('a write that the node rejects exits with 1, for every error code', async () => {
  const problem = { code: 'store_full', detail: 'the disk is full', action: 'Free space.' }
  await using server = createServer((_request, response) => {
    response.writeHead(507, { 'content-type': 'application/problem+json' }).end(JSON.stringify(problem))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const { port } = server.address() as AddressInfo
  const result = await skein(['incr', 'stats', 'n', '--node', `http://127.0.0.1:${port}`])
  expect(result).toEqual({ code: 1, out: '', err: 'store_full: the disk is full\nFree space.\n' })
})

/** Starts a server that responds to each operation with the status and the body that `respond` returns. */
async function scriptedNode(respond: (operation: string) => readonly [status: number, body: object]) {
  const server = createServer((request, response) => {
    const [status, body] = respond(request.url?.split('/').at(-1) ?? '')
    response.writeHead(status).end(JSON.stringify(body))
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  const environment = { SKEIN_NODE: `http://127.0.0.1:${(server.address() as AddressInfo).port}` }
  return Object.assign(server, { environment })
}

test.each([
  ['set s k a=1', ''],
  ['budget grant s eur 5 --once', ''],
  ['drift pause s all --yes', ''],
  ['repair off', ''],
  [`conflicts ack ${'7'.repeat(32)}`, ''],
  ['memory add bob text', ''],
  ['import --replace', '{"space":"s","key":"k","type":"register","value":1}'],
])('`%s` exits with 1 if its write is not yet on disk', async (line, input) => {
  await using node = await scriptedNode((operation) =>
    operation === 'list'
      ? [200, { entries: [{ key: 'k', type: 'register' }] }]
      : [202, { changed: true, durable: false, result: { memories: [] } }],
  )
  const run = line.startsWith('repair') ? skeinAgents : skein
  const { code, err } = await run(line.split(' '), { environment: node.environment, input })
  expect([code, err]).toEqual([1, expect.stringContaining('not yet on disk')])
})

test('a command that fails after a write says that the write was applied', async () => {
  await using node = await scriptedNode((operation) =>
    operation === 'addTask' ? [200, { added: true }] : [403, { code: 'forbidden', detail: 'no read permission' }],
  )
  const { code, err } = await skein(['tasks', 'add', 's', 'review/1', '--wait', '5s'], {
    environment: node.environment,
  })
  expect([code, err]).toEqual([1, expect.stringContaining('earlier writes of this command were applied')])
})

test(
  'a node that has not caught up yields the exit code of an unreachable node, not that of a missing entry',
  { tags: 'nightly' },
  async () => {
    await using node = await scriptedNode(() => [503, { code: 'catching_up', detail: 'cannot tell whether k exists' }])
    const result = await skein(['get', 's', 'k'], { environment: node.environment })
    expect(result).toEqual({ code: 3, out: '', err: 'catching_up: cannot tell whether k exists\n' })
  },
)
