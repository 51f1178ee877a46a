/** A request that contains something that the node would not act on is rejected, and changes nothing. */
import { expect, test } from 'vitest'
import { connect } from '../../packages/client/index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'

const set = { type: 'record', op: 'set', fields: { owner: 'bob' } }
const entry = '/v1/spaces/s/entries/card'
const transact = (operation: object): object => ({ operations: [{ key: 'card', ...operation }] })

test.each([
  ['ttl', 'POST', `${entry}/ops`, { ...set, ttl: 1_000 }],
  ['basedOn', 'POST', `${entry}/ops`, { ...set, basedOn: '' }],
  ['basedOn', 'POST', '/v1/spaces/s/transact', transact({ ...set, basedOn: '' })],
  ['fields', 'POST', '/v1/spaces/s/transact', transact({ op: 'delete', fields: ['owner'] })],
  ['basedOn', 'DELETE', entry, { basedOn: '' }],
  ['dryRun', 'DELETE', '/v1/spaces/s', { dryRun: true }],
])('%s in the body of %s %s is rejected', async (argument, method, path, body) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const card = it.node.space('s').record('card')
  await card.set({ owner: 'ada' }).durable
  expect((await it.request(method, path, { body })).body).toMatchObject({
    code: 'invalid_argument',
    details: { argument },
  })
  expect(card.get().value).toEqual({ owner: 'ada' })
})

test('a write in a group is rejected for an unknown argument, and the others are applied', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const rows = [
    ['a', 'log', 'append', { values: [1], kepe: 1 }],
    ['b', 'log', 'append', { values: [1], keep: 1 }],
  ]
  const { body } = await it.request('POST', '/v1/call/ops', { body: { space: 's', rows } })
  expect(body['others']).toMatchObject({ 0: { problem: { code: 'invalid_argument' } }, 1: { changed: true } })
})

test('the optional arguments of operations are accepted', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  await space.flag('paused').disable({ wins: 'disable' }).durable
  await space.budget('tokens').grant(10).durable
  const operations = [
    { key: 'tags', type: 'set', op: 'remove', values: ['a'], wins: 'remove' },
    { key: 'tokens', type: 'budget', op: 'reserve', amount: 1, ttlMs: 60_000 },
    { key: 'lock', type: 'claim', op: 'acquire', ttlMs: 60_000, owner: 'ada' },
    { key: 'lock', type: 'claim', op: 'release', fence: 1, owner: 'ada' },
  ]
  expect((await it.request('POST', '/v1/spaces/s/transact', { body: { operations } })).status).toBe(200)
})

test('an Idempotency-Key is rejected where it would not prevent a second execution', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const body = { space: 's', key: 'n', operation: { type: 'counter', op: 'incr', by: 1 } }
  const response = await it.request('POST', '/v1/call/op', { body, headers: { 'idempotency-key': 'k' } })
  expect(response.body).toMatchObject({ code: 'invalid_argument', details: { argument: 'Idempotency-Key' } })
})
