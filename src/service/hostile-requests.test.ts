/** Single requests that would block all other callers. `npm run test:suite -- abuse --steps` searches for more. */
import { expect, test } from 'vitest'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { SkeinError } from '../base/errors.ts'
import { problemOf } from './problem-details.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const transact = (count: number, operationAt: (at: number) => object): object => ({
  operations: Array.from({ length: count }, (_, at) => operationAt(at)),
})
const reserve = (): object => ({ key: 'b', type: 'budget', op: 'reserve', amount: 1 })
const letter = (): object => ({ key: 't', type: 'text', op: 'insert', at: 0, text: 'a' })
const paragraph = (): object => ({ key: 't', type: 'text', op: 'replace', format: 'markdown', find: '', text: 'a' })
const refill = (at: number): object => {
  return { key: `r${at}`, type: 'budget', op: 'refill', amount: 1, every: `${at} 0 29 2 1`, timeZone: 'Asia/Kathmandu' }
}
const set = (value: string): string => `{"type":"register","op":"set","value":${value}}`
const longName = `{"${'q'.repeat(2_000_000)}":1}`

test.each([
  ['1,000 reservations', 'spaces/s/transact', transact(1_000, reserve), 'too_large', 'use fewer, larger operations'],
  ['edits in Markdown', 'spaces/s/transact', transact(21, paragraph), 'too_large', 'use fewer, larger operations'],
  ['a text, letter by letter', 'spaces/s/transact', transact(1_000, letter), 'too_large', 'transactOperations is 1000'],
  [
    'budgets with rare schedules',
    'spaces/s/transact',
    transact(30, refill),
    'too_large',
    'use fewer, larger operations',
  ],
  [
    'a schedule of 2 MB',
    'spaces/s/entries/b/ops',
    { ...refill(1), every: '0 '.repeat(900_000) },
    'invalid_argument',
    '',
  ],
  ['a field with a long name', 'memory/s', `{"memories":[${longName}]}`, 'invalid_argument', 'is not a known field'],
  [
    'many fields to unset',
    'spaces/s/entries/a/ops',
    { type: 'record', op: 'unset', paths: Array.from({ length: 10_001 }, (_, at) => `${at}`) },
    'too_large',
    'unset at most',
  ],
  ['many short texts', 'spaces/s/entries/a/ops', set(`["a"${',"a"'.repeat(480_000)}]`), 'too_large', 'split it'],
  ['many numbers', 'spaces/s/entries/a/ops', set(`[9007199254740993${',1'.repeat(900_000)}]`), 'too_large', 'split it'],
  [
    'many fields',
    'spaces/s/entries/a/ops',
    set(`{${Array.from({ length: 90_000 }, (_, at) => `"${at}":1`).join()}}`),
    'too_large',
    'fields',
  ],
  ['deep nesting', 'spaces/s/entries/a/ops', set('['.repeat(100_000) + ']'.repeat(100_000)), 'too_large', ''],
])('%s: rejected at once, with a short message', async (_, path, body, code, message) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s').budget('b').grant(2_000)
  const response = await it.request('POST', `/v1/${path}`, { body })
  expect(response.body).toMatchObject({ code, detail: expect.stringContaining(message) as string })
  expect(String(response.body['detail']).length).toBeLessThan(1_000)
})

test('a transaction at the cost limit is accepted', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s').budget('b').grant(2_000)
  for (const body of [transact(250, reserve), transact(125, letter), transact(20, refill)])
    expect((await it.request('POST', '/v1/spaces/s/transact', { body })).status).toBe(200)
})

test('a transaction of slow operations on a large entry ends at the time limit, and writes nothing', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const record = it.node.space('s').record('wide')
  await record.set({ nested: Object.fromEntries(Array.from({ length: 9_000 }, (_, at) => [at, 1])) })
  const { version } = record.get()
  const body = transact(1_000, () => ({ key: 'wide', type: 'record', op: 'unset', paths: ['nested'] }))
  const response = await it.request('POST', '/v1/spaces/s/transact', { body })
  expect(response.body).toMatchObject({ code: 'too_large', detail: expect.stringContaining('transactMs') as string })
  expect(record.get().version).toBe(version)
})

test.for(['write', 'finish'])(
  'the cost limit also applies to the %s of a task, which keeps its attempt',
  async (action) => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    await it.request('POST', '/v1/tasks/s', { body: { task: 'type/1', input: 1 } })
    const taken = await it.request('POST', '/v1/tasks/s/next', { body: { names: ['type'] } })
    const { attempt } = taken.body['task'] as { readonly attempt: string }
    const type = (letters: number) =>
      it.request('POST', `/v1/tasks/s/${action}`, { body: { task: 'type/1', attempt, ...transact(letters, letter) } })
    expect((await type(126)).body).toMatchObject({ code: 'too_large' })
    expect((await type(125)).status).toBe(200)
    expect(it.node.space('s').text('t').get().value).toHaveLength(125)
  },
)

test('an error does not echo a long argument', () => {
  const id = 'x'.repeat(1_000_000)
  const problem = problemOf(new SkeinError('not_found', `nothing called ${id} is on record`, { id }))
  expect(JSON.stringify(problem).length).toBeLessThan(6_000)
})
