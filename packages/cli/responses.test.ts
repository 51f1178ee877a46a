/** Command results for empty data, partial success and invalid numbers. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir, writeFile } from 'node:fs/promises'
import { createServer, type IncomingMessage, type Server } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, test } from 'vitest'
import { backup } from '../../src/open/backup.ts'
import { limits } from '../../src/base/limits.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { Client } from './http-client.ts'
import { readLines } from './read-files.ts'
import {
  UnreachableError,
  CommandRejectedError,
  UsageError,
  countOption,
  toErrorReport,
  type Call,
  type Table,
} from './command.ts'
import { Screen } from './terminal.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const nowhere = { write: () => true }

/** Returns a fake client whose calls are handled by `respond`. */
function fakeClient(
  respond: (name: string, args: Readonly<Record<string, unknown>>) => unknown,
  more: Partial<Client> = {},
): Client {
  const call = async (name: string, args: Readonly<Record<string, unknown>> = {}): Promise<unknown> =>
    respond(name, args)
  return { call, ...more } as unknown as Client
}

function portOf(server: Server): number {
  return (server.address() as AddressInfo).port
}

test('a count option must be a positive integer, and is unlimited by default', () => {
  const given = (text: string | undefined): Call => ({ text: () => text }) as Partial<Call> as Call
  expect(countOption(given('3'), 'limit')).toBe(3)
  expect(countOption(given(undefined), 'limit')).toBe(Infinity)
  for (const wrong of ['x', '0', '-1', '']) expect(() => countOption(given(wrong), 'limit'), wrong).toThrow(UsageError)
})

test('a line that arrives in thousands of chunks is read in linear time', async () => {
  const pieces = [...Array.from({ length: 4_000 }, () => 'x'.repeat(4_096)), '\r\nshort\n\nla', 'st']
  const lengths: number[] = []
  for await (const line of readLines(Readable.from(pieces.map((piece) => Buffer.from(piece)))))
    lengths.push(line.length)
  expect(lengths).toEqual([4_000 * 4_096, 5, 0, 4])
})

test('status warns when a space reaches half its limit of origins, and says what to do', async () => {
  const status = (origins: number): Client =>
    fakeClient(() => ({
      state: 'open',
      waitingBytes: 0,
      addresses: [],
      join: [],
      unreachableSeeds: [],
      membership: { state: 'member' },
      peers: [],
      fleet: { gaps: 0, lagMs: 0, queueBytes: 0 },
      spaces: [{ name: 'tasks', entries: 1, logBytes: 0, root: '', origins }],
    }))
  const noteOf = async (origins: number): Promise<string | undefined> =>
    (await runCommand(['status'], { client: () => status(origins) }))?.note
  expect(await noteOf(limits.spaceOrigins / 2 - 1)).toBeUndefined()
  expect(await noteOf(limits.spaceOrigins / 2)).toMatch(/^tasks has 15000 origins of at most 30000\. Copy /)
})

test('status names the nodes that run another version', async () => {
  const peerOf = (node: string, version: string = '') => ({
    node,
    version,
    state: 'alive',
    nameCollisions: [],
    missing: { locally: 0, onPeer: 0 },
  })
  const client = (peers: readonly unknown[]): Client =>
    fakeClient(() => ({
      version: '0.2.0',
      state: 'open',
      waitingBytes: 0,
      addresses: [],
      join: [],
      unreachableSeeds: [],
      membership: { state: 'member' },
      peers,
      fleet: { gaps: 0, lagMs: 0, queueBytes: 0 },
      spaces: [],
    }))
  const linesFor = async (...peers: readonly unknown[]): Promise<unknown> =>
    (await runCommand(['status'], { client: () => client(peers) as Client }))?.text
  expect(await linesFor(peerOf('a', '0.2.0'), peerOf('b'))).toMatch(/^version 0\.2\.0$/m)
  expect(await linesFor(peerOf('a', '0.2.0'), peerOf('b', '0.1.0'))).toMatch(
    /^version 0\.2\.0; other nodes differ: 0\.1\.0 on b$/m,
  )
})

test('on a narrow terminal `peers` shows how far peers are behind, or their addresses if none is behind', async () => {
  const address = 'ws://skein-2.skein.ops.svc.cluster.local:7400'
  const peer = {
    node: 'ab'.repeat(8),
    version: '',
    address,
    state: 'alive',
    lastSeenAgoMs: 5,
    queueBytes: 0,
  }
  const shown = async (missing: Readonly<Record<'locally' | 'onPeer', number>>): Promise<string> => {
    const client = fakeClient(() => ({ peers: [{ ...peer, missing }], unreachableSeeds: [] }))
    let out = ''
    const screen = new Screen({ isTTY: true, columns: 80, write: (text) => (out += text) }, nowhere, { NO_COLOR: '1' })
    screen.table((await runCommand(['peers'], { client: () => client }))?.text as Table)
    return out
  }
  expect(await shown({ locally: 7, onPeer: 12 })).toMatch(/ BEHIND +AHEAD +ADDRESS\n.* 12 changes +7 changes +ws:/)
  expect(await shown({ locally: 0, onPeer: 0 })).toMatch(/^NODE +STATE +SEEN +ADDRESS\n.* ws:.*\.local:/)
})

test('a purge names the nodes that have not finished', async () => {
  const client = fakeClient(() => ({ matched: 1, done: ['a'], waiting: ['b'] }))
  const result = await runCommand(['purge', 's', 'k', '--timeout', '0'], { client: () => client })
  expect(result).toMatchObject({ ok: false, text: '1 entry purged on a' })
  expect(result?.note).toMatch(/^pending on b/)
})

test('[PU9] a purge takes a prefix and has a dry run, and fails if nothing matches', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await using it = await serveNode(node)
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const purge = (...words: string[]) => runCommand(['purge', 's', ...words], { client: () => client })
  for (const key of ['a/1', 'a/2', 'ab']) await node.space('s').register(key).set(1)
  await expect(purge('a/')).rejects.toMatchObject({ code: 'not_found' })
  await expect(purge()).rejects.toThrow('KEY or --prefix')
  expect(await purge('--prefix', 'a/', '--dry-run')).toMatchObject({ ok: true, text: { rows: [['a/1'], ['a/2']] } })
  expect(await purge('--prefix', 'a/', '--status')).toMatchObject({ ok: false })
  expect(await purge('--prefix', 'a/')).toMatchObject({ ok: true, text: `2 entries purged on ${node.id}` })
  expect(await purge('--prefix', 'a/', '--status')).toMatchObject({ ok: true })
  expect(await purge('gone', '--force')).toMatchObject({ ok: true, data: { matched: 0 } })
})

test('a purge in a deleted space does not doubt the key', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await using it = await serveNode(node)
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  await node.space('s').record('k').set({ secret: 'x' }).durable
  await client.call('deleteSpace', { space: 's' })
  expect(await runCommand(['purge', 's', 'k'], { client: () => client })).toMatchObject({ ok: true, note: '' })
})

test('a purge names unreachable members, whose disks still hold the value', async () => {
  const client = fakeClient(() => ({ matched: 1, done: ['a'], waiting: ['b'], unreachable: ['b'] }))
  const result = await runCommand(['purge', 's', 'k'], { client: () => client })
  expect(result).toMatchObject({ ok: false, note: 'unreachable, and purged only when they return: b' })
})

test('`ls` shows the first page of entries before it requests the next one', async () => {
  let out = ''
  const screen = new Screen({ write: (text) => (out += text) }, nowhere, {})
  const shown: number[] = []
  const client = fakeClient((_, { cursor = 0 }) => {
    shown.push(out.split('\n').length - 1)
    const from = Number(cursor)
    const entries = Array.from({ length: 1000 }, (__, at) => ({ key: `k${from + at}`, type: 'flag', value: true }))
    return { entries, ...(from < 3000 && { cursor: String(from + 1000) }) }
  })
  const result = await runCommand(['ls', 's'], { screen, client: () => client })
  screen.table(result?.text as Table)
  expect(shown).toEqual([0, 0, 1000, 2000])
  expect(out.split('\n').map((line) => line.split('\t')[0])).toEqual([
    ...Array.from({ length: 4000 }, (_, at) => `k${at}`),
    '',
  ])
})

test('a server with a non-Skein response to a watch is reported as not a node', async () => {
  await using server = createServer((_, response) => response.end('<p>hello</p>')).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = new Client({ node: `127.0.0.1:${portOf(server)}`, token: undefined, agent: undefined })
  await expect(runCommand(['watch', 's'], { client: () => client })).rejects.toMatchObject({ code: 'no_node' })
})

test('if the node disconnects before it responds, the outcome of a write is unknown, and a read fails', async () => {
  let deadline = NaN
  await using server = createServer(({ headers, socket }) => {
    deadline = Number(headers['skein-deadline'])
    socket.destroy()
  }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const client = new Client({ node: `127.0.0.1:${portOf(server)}`, token: undefined, agent: undefined })
  const more: Partial<Call> = { client: () => client }
  await expect(runCommand(['incr', 's', 'n'], more)).rejects.toMatchObject({ code: 'outcome_unknown' })
  // A later command must not be overtaken by this write. Timers may fire a few milliseconds early.
  expect(Date.now() + 10).toBeGreaterThan(deadline)
  await expect(runCommand(['get', 's', 'n'], more)).rejects.toMatchObject({
    code: 'unreachable',
    hint: expect.stringContaining('Start a node') as string,
  })
})

test('an import or export that is stopped does not report success', async () => {
  await using folder = await temporaryDir()
  const [from, to] = [folder.path('from'), folder.path('to')]
  await writeFile(from, '{"space":"s","key":"k","type":"register","value":1}\n')
  const client = fakeClient(() => ({ entries: [{ key: 'k', type: 'register', value: 1 }] }))
  const more: Partial<Call> = { stop: AbortSignal.abort(), client: () => client }
  expect(await runCommand(['import', from], more)).toMatchObject({ note: 'stopped after line 0', ok: false })
  expect(await runCommand(['export', to, '--space', 's'], more)).toMatchObject({ ok: false })
})

test('if the node is lost midway, no partial export remains, and an import reports what was written', async () => {
  await using folder = await temporaryDir()
  const [from, to] = [folder.path('from'), folder.path('to')]
  const lines = Array.from({ length: 1_200 }, (_, i) => `{"space":"s","key":"k${i}","type":"counter","value":1}\n`)
  await writeFile(from, lines.join(''))
  const gone = new UnreachableError('unreachable', 'the node is away', 'Start it.')
  let requestCount = 0
  const respondOnce = (response: unknown) => (requestCount++ === 0 ? Promise.resolve(response) : Promise.reject(gone))
  const client = fakeClient(
    (name) => respondOnce(name === 'list' ? { entries: [{ key: 'k', type: 'counter', value: 1 }], cursor: 'k' } : {}),
    { open: () => Promise.reject(new CommandRejectedError('not_found', 'it is not there', '')) },
  )
  const more: Partial<Call> = { client: () => client }
  await expect(runCommand(['export', to, '--space', 's'], more)).rejects.toBe(gone)
  expect(await readdir(folder.dir)).toEqual(['from'])
  requestCount = 0
  await expect(runCommand(['import', from], more)).rejects.toMatchObject({
    code: 'unreachable',
    hint: expect.stringContaining(
      'Start it.\nLines 1 to 500 were written, and possibly others up to line 1001.',
    ) as string,
  })
})

test('an import reports existing entries, unless an option says what to do with them', async () => {
  await using folder = await temporaryDir()
  const from = folder.path('from')
  await writeFile(
    from,
    ['old', 'new'].map((key) => `{"space":"s","key":"${key}","type":"counter","value":1}\n`).join(''),
  )
  const posted: unknown[] = []
  const respond: Parameters<typeof fakeClient>[0] = (name, { operations }) =>
    name === 'list'
      ? { entries: [{ key: 'old', type: 'counter' }] }
      : posted.push(...(operations as readonly unknown[]))
  const client = fakeClient(respond, {
    open: async (_, path) => {
      if (path.endsWith('/old')) return Readable.from([]) as IncomingMessage
      throw new CommandRejectedError('not_found', 'it is not there', '')
    },
  })
  const more: Partial<Call> = { client: () => client }
  const incr = { type: 'counter', op: 'incr', by: 1 }
  const note = 'already present, and left unchanged: 1 entry. Use --replace to replace all but texts and docs.'
  expect(await runCommand(['import', from], more)).toMatchObject({ text: '1 entry written', note, ok: false })
  expect(posted.splice(0)).toEqual([{ key: 'new', ...incr }])
  expect(await runCommand(['import', '--skip', from], more)).toMatchObject({ text: '1 entry written', ok: true })
  expect(posted.splice(0)).toEqual([{ key: 'new', ...incr }])
  expect(await runCommand(['import', '--replace', from], more)).toMatchObject({ text: '2 entries written', ok: true })
  expect(posted).toEqual([
    { key: 'old', op: 'delete' },
    { key: 'old', ...incr },
    { key: 'new', ...incr },
  ])
  await expect(runCommand(['import', '--skip', '--replace', from], more)).rejects.toThrow(UsageError)
})

test('an import skips an existing entry that is too large for one response', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using folder = await temporaryDir()
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const more: Partial<Call> = { client: () => client }
  const file = folder.path('lines')
  const value = Array.from({ length: limits.readCells + 1 }, (_, at) => at)
  await writeFile(file, `${JSON.stringify({ space: 's', key: 'long', type: 'log', value })}\n`)
  expect(await runCommand(['import', file], more)).toMatchObject({ data: { entries: 1, skipped: 0 } })
  expect(await runCommand(['import', '--skip', file], more)).toMatchObject({ data: { entries: 0, skipped: 1 } })
})

test('the error for an unreadable file gives the reason', async () => {
  const failed = await runCommand(['restore', '/dev/null', '--dir', '/no/such/place', '--identity', '/no/key']).catch(
    toErrorReport,
  )
  expect(failed).toMatchObject({ code: 'file_failed', message: '/no/key cannot be read: no such file or directory' })
  await using folder = await temporaryDir()
  const { dir } = folder
  const client = (): Client => ({}) as Client
  const reason = 'cannot be read: illegal operation on a directory'
  for (const [words, expected] of [
    [['import', dir], { code: 'file_failed', message: `${dir} ${reason}` }],
    [['restore', dir, '--dir', folder.path('made')], { code: 'file_failed', message: `the backup ${reason}` }],
  ] as const) {
    expect(await runCommand(words, { client }).catch(toErrorReport)).toMatchObject(expected)
  }
})

test('an interrupted command reports no success, and leaves no partial result', async () => {
  await using folder = await temporaryDir()
  const [data, file, restored] = ['data', 'file', 'made'].map((name) => folder.path(name)) as [string, string, string]
  {
    await using node = await openNodeWithPlugins({ dir: data })
    // Enough for more than one backup chunk.
    for (let i = 0; i < 30; i++) node.space('s').register(`k${i}`).set('x'.repeat(100_000))
    await backup(node, file)
  }
  expect(await runCommand(['doctor', '--dir', data], { stop: AbortSignal.abort() })).toMatchObject({
    ok: false,
    data: { ok: false, findings: [{ check: 'open' }, { check: 'remaining checks', status: 'unknown' }] },
  })
  const before = (await readdir(folder.dir)).toSorted()
  const stop = new AbortController()
  const screen = new Screen(nowhere, nowhere, {})
  // Abort at the first progress report, when part of the directory has been written.
  screen.progress = () => stop.abort()
  const restoring = runCommand(['restore', file, '--dir', restored], { stop: stop.signal, screen })
  await expect(restoring).rejects.toMatchObject({ code: 'stopped' })
  expect((await readdir(folder.dir)).toSorted()).toEqual(before)
})

test('a backup that is interrupted before the node responds fails as stopped, and leaves no file', async () => {
  await using folder = await temporaryDir()
  const stop = new AbortController()
  const client: Partial<Client> = {
    open: () => {
      stop.abort()
      return Promise.reject(stop.signal.reason as Error)
    },
  }
  const more: Partial<Call> = { stop: stop.signal, client: () => client as Client }
  await expect(runCommand(['backup', folder.path('file')], more)).rejects.toMatchObject({ code: 'stopped' })
  expect(await readdir(folder.dir)).toEqual([])
})

describe('Ctrl-C while lines are piped', () => {
  const started = (words: readonly string[], node: string) => {
    const binPath = join(import.meta.dirname, '../../bin/skein.js')
    const child = spawn(process.execPath, [binPath, ...words, '--node', node])
    return { child, ended: once(child, 'close') }
  }

  test('stops an import without waiting for another line', { tags: 'nightly' }, async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows kills a process that is sent SIGINT')
    await using node = await openNodeWithPlugins({ memory: true })
    await using it = await serveNode(node)
    const { child, ended } = started(['import'], it.server.url)
    // One full batch, and the start of the next.
    const line = (key: number): string => `{"space":"s","key":"k${key}","type":"register","value":1}\n`
    child.stdin.write(Array.from({ length: 600 }, (_, key) => line(key)).join(''))
    while (node.status().spaces.length === 0) await sleep(10)
    child.kill('SIGINT')
    expect(await ended).toEqual([1, null])
  })

  test('terminates an export by the signal, so that a script can distinguish it from a complete one', async () => {
    await using node = await openNodeWithPlugins({ memory: true })
    await using it = await serveNode(node)
    // More than a pipe holds.
    for (let i = 0; i < 100; i++) node.space('s').register(`k${i}`).set('x'.repeat(10_000))
    const { child, ended } = started(['export'], it.server.url)
    await once(child.stdout, 'readable')
    child.kill('SIGINT')
    child.stdout.resume()
    expect(await ended).toEqual([null, 'SIGINT'])
  })
})

test.each([
  'log s k --export audit.jsonl',
  'verify --file audit.jsonl',
  'spaces rules s --version 2',
  'arbiter check --key-file keys',
  'arbiter check postgres://db/locks --node http://127.0.0.1:1',
  'mcp --dir data',
  'ui --dir data',
  'key agent new ada',
  'down',
])('`%s` fails instead of ignoring an option, or the remote node in SKEIN_NODE', async (line) => {
  await expect(runCommand(line.split(' '))).rejects.toThrow(UsageError)
})

test('an interrupted export of memories does not pass for a complete one', async () => {
  await using folder = await temporaryDir()
  const memory = { id: 'm', about: 'bob', value: { type: 'fact', text: 'prefers letters' }, by: 'ada' }
  const client = fakeClient((_, { cursor }) => ({
    memories: [memory],
    ...(cursor === undefined && { cursor: 'next' }),
  }))
  const more: Partial<Call> = { client: () => client, stop: AbortSignal.abort() }
  expect(await runCommand(['memory', 'export', folder.path('out')], more)).toMatchObject({ data: { memories: 2 } })
})

test('`sync` fails if a member is unreachable, although no session has failed', async () => {
  const peer = { node: 'b', state: 'dead', onRoster: true, missing: { locally: 0, onPeer: 3 } }
  const client = fakeClient(() => ({ sessions: [], peers: [peer] }))
  const note = expect.stringContaining('1 of 2 nodes unreachable') as string
  expect(await runCommand(['sync'], { client: () => client })).toMatchObject({ ok: false, note })
})

test('del rejects --ttl', async () => {
  await expect(runCommand(['del', 's', 'k', '--ttl', '1h'])).rejects.toThrow(UsageError)
})

test('[M9] if there are more conflicts than the limit, the most severe ones are listed', async () => {
  const about = { space: 's', rule: 'r', keys: ['k'], reasons: [], sides: [], raisedAt: 0, dueAt: 0, stage: 'open' }
  const all = ['low', 'medium', 'critical', 'low'].map((severity, at) => ({ ...about, severity, id: `${at}` }))
  const client = fakeClient((_, { severity: wanted }) => ({
    conflicts: all.filter(({ severity }) => wanted === undefined || severity === wanted),
  }))
  const idsOf = async (...words: string[]): Promise<unknown> => {
    const result = await runCommand(['conflicts', 'ls', ...words], { client: () => client })
    return (result as { readonly data: typeof all }).data.map(({ id }) => id)
  }
  expect(await idsOf('--limit', '2')).toEqual(['2', '1'])
  expect(await idsOf('--severity', 'low')).toEqual(['0', '3'])
  expect(await idsOf()).toEqual(['2', '1', '0', '3'])
})

test('[M9] --write takes one operation or a list of them, as JSON', async () => {
  const [id, revision] = ['7'.repeat(32), '9c1e22ab']
  const more = { key: 'stock', type: 'counter', op: 'incr', by: 2 }
  const requests: unknown[] = []
  const client = fakeClient((name, args) => {
    if (name !== 'resolve') return { id, revision, sides: [], decisions: [] }
    requests.push(args)
    return { changed: true, durable: true }
  })
  for (const operations of [more, [more, more]]) {
    const words = ['conflicts', 'resolve', id, '--revision', revision, '--write', JSON.stringify(operations)]
    await runCommand(words, { client: () => client })
  }
  expect(requests).toMatchObject(
    [[more], [more, more]].map((operations) => ({ revision, choice: { kind: 'write', operations } })),
  )
})

test('the log of an entry describes each change, for all types', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  await using it = await serveNode(node)
  const client = new Client({ node: it.server.url, token: undefined, agent: undefined })
  const changesOf = async (key: string): Promise<unknown[]> => {
    const result = await runCommand(['log', 's', key], { client: () => client })
    const { rows } = result!.text as Table
    return rows.map((row) => row[3])
  }
  const space = node.space('s')

  space.register('register').set('x')
  space.register('register').delete()
  expect(await changesOf('register')).toEqual(['x', 'deleted'])
  const record = space.record('record')
  record.set({ a: { b: 1 }, c: [1] })
  record.unset('c')
  expect(await changesOf('record')).toEqual(['a.b = 1, c = [1]', 'removed c'])
  for (const by of [5, -2, 1]) space.counter('counter').incr(by)
  expect(await changesOf('counter')).toEqual(['+5', '-2', '+1'])
  space.set('set').add('x', { a: 1 })
  space.set('set').remove('x')
  expect(await changesOf('set')).toEqual(['added x, {"a":1}', 'removed x'])
  space.flag('flag').enable()
  space.flag('flag').disable()
  expect(await changesOf('flag')).toEqual(['enabled', 'disabled'])
  space.log('log').append(1, { x: 1 })
  space.log('log').appendKeeping(2, 3)
  expect(await changesOf('log')).toEqual(['appended 1, {"x":1}', 'removed 1, appended 3'])
  space.list('list').insert(0, 'a', 'b')
  space.list('list').move(0, 1)
  space.list('list').remove(0, 1)
  expect(await changesOf('list')).toEqual(['inserted a, b', 'moved an item', 'removed b'])
  space.claim('claim').acquire(1000)
  space.claim('claim').release(1)
  expect(await changesOf('claim')).toEqual([expect.stringMatching(/^held by .+ until 20.+Z \(fence 1\)$/), 'released'])
  const budget = space.budget('budget')
  const other = `${'ab'.repeat(8)}${'0'.repeat(16)}`
  budget.grant(10)
  budget.spend(3)
  const { id } = budget.reserve(2).result
  budget.settle(id, 1)
  budget.transfer(other, 4)
  expect(await changesOf('budget')).toEqual([
    'granted 10',
    'spent 3',
    'reserved 2',
    'spent 1, reserved -2',
    'given to abababababababab: 4',
  ])
  space.text('text').insert(0, 'hello')
  space.doc('doc').set(['a'], 1)
  expect([...(await changesOf('text')), ...(await changesOf('doc'))]).toEqual(['edited', 'edited'])
})
