/** `basedOn` in requests: what a rejection reveals, its header forms, and retries. */
import { inspect } from 'node:util'
import { expect, test } from 'vitest'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { limits } from '../base/limits.ts'
import { TokenStore } from './auth/tokens.ts'

const operation = { type: 'register', op: 'set', value: 'new' }
const path = '/v1/spaces/s/entries/k/ops'

test('[M35] a caller learns no value or version of an entry that it may not read', async () => {
  await using folder = await temporaryDir()
  const node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  for (const key of ['own', 'inbox', 'hidden']) space.register(key).set(`the ${key} value`)
  const tokens = new TokenStore(folder.path('tokens.json'))
  const { token } = tokens.create({
    agent: 'a',
    grants: [
      { space: 's', prefix: 'own', permissions: ['read', 'write'] },
      { space: 's', prefix: 'inbox', permissions: ['write'] },
      { space: 's', prefix: '.skein/task/', permissions: ['read', 'write', 'work'] },
    ],
  })
  await using it = await serveNode(node, { tokens })
  const headers = { authorization: `Bearer ${token}` }
  await using stream = await StreamClient.open(it.server.url, { headers })
  const task = 'check/1'
  const begun = await it.request('POST', '/v1/tasks/s/begin', { headers, body: { task, input: null } })
  const { attempt } = begun.body['task'] as { readonly attempt: string }

  /** Writes `key` in every way, based on the absence of `named`, and returns the problem of each response. */
  const problems = async (key: string, named: string): Promise<readonly Record<string, unknown>[]> => {
    const basedOn = { [named]: '' }
    const operations = [{ key, ...operation }]
    const requests = {
      op: { key, operation },
      delete: { key },
      transact: { operations },
      writeForTask: { task, attempt, operations },
      finishTask: { task, attempt, operations },
    }
    const all: Record<string, unknown>[] = []
    for (const [name, args] of Object.entries(requests)) {
      const body = { space: 's', ...args, basedOn }
      all.push((await it.request('POST', `/v1/call/${name}`, { headers, body })).body)
      all.push(Object((await stream.request({ do: name, ...body }))['problem']) as Record<string, unknown>)
    }
    return all
  }
  for (const { details } of await problems('inbox', 'own'))
    expect(details).toEqual({ key: 'own', exists: true, value: 'the own value', version: space.version('own') })
  for (const { code, details } of await problems('inbox', 'inbox'))
    expect([code, details]).toEqual(['version_mismatch', { key: 'inbox', exists: true }])
  for (const named of ['hidden', 'hidden and missing', 'inbox'])
    for (const { code } of await problems('own', named)) expect(code).toBe('forbidden')
  const elsewhere = await it.request('POST', '/v1/spaces/other/transact', { headers, body: { operations: [] } })
  expect(elsewhere.status).toBe(403)
  const announcing = async (key: string): Promise<number> => {
    const body = { operations: [{ key: 'own', ...operation }], announce: [key] }
    return (await it.request('POST', '/v1/spaces/s/transact', { headers, body })).status
  }
  expect([await announcing('inbox'), await announcing('hidden')]).toEqual([200, 403])
})

test('a rejection carries the value as a read returns it, and does not log it', async () => {
  const node = await openNodeWithPlugins({ memory: true })
  node
    .space('s')
    .record('k')
    .set({ secret: 'hunter2', bytes: new Uint8Array([1, 2]), nested: { list: [null] } })
  const lines: string[] = []
  const log = (...args: unknown[]): void => void lines.push(inspect(args, { depth: 6 }))
  const levels = { fatal: log, error: log, warn: log, info: log, debug: log, trace: log, silent: log }
  const logger = { ...levels, level: 'trace', child: (): never => logger as never }
  await using it = await serveNode(node, { logger })
  await using stream = await StreamClient.open(it.server.url)
  const { value } = (await it.request('GET', '/v1/spaces/s/entries/k')).body
  expect((await it.request('POST', `${path}?basedOn=`, { body: operation })).body).toMatchObject({ details: { value } })
  expect(await stream.request({ do: 'delete', space: 's', key: 'k', basedOn: '' })).toMatchObject({
    problem: { details: { value } },
  })
  expect(lines.join('')).not.toContain('hunter2')
})

test('a retry of a conditional write is replayed, and so is a rejection', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const post = async (key: string, headers: object, query = ''): Promise<unknown> =>
    (await it.request('POST', path + query, { body: operation, headers: { ...headers, 'idempotency-key': key } })).body
  const missing = { 'if-none-match': '*' }
  expect(await post('first', missing)).toMatchObject({ changed: true })
  expect(await post('first', {}, '?basedOn=')).toMatchObject({ replayed: true })
  expect(await post('first', { 'if-match': '*' })).toMatchObject({ code: 'idempotency_conflict' })
  expect(await post('second', missing)).toMatchObject({ details: { value: 'new' } })
  it.node.space('s').register('k').set('newer')
  expect(await post('second', missing)).toMatchObject({ details: { value: 'new' } })
})

test.each([
  ['?basedOn=*', { 'if-match': '*' }],
  ['', { 'if-match': '*', 'if-none-match': '*' }],
  ['', { 'if-none-match': '"~00000000000000"' }],
  ['?basedOn=%7B', {}],
])('an ambiguous or malformed precondition is rejected: %s %j', async (query, headers) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const { body } = await it.request('POST', path + query, { body: operation, headers })
  expect(body).toMatchObject({ code: 'invalid_argument' })
})

test('a request names a limited number of entries that it does not write', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const basedOn = Object.fromEntries(Array.from({ length: limits.transactReads + 1 }, (_, at) => [`read/${at}`, '*']))
  const { body } = await it.request('POST', '/v1/spaces/s/transact', { body: { operations: [], basedOn } })
  expect(body).toMatchObject({ code: 'too_large' })
})
