import { expect, test } from 'vitest'
import { fakeTelegram, type FakeBot } from '../fakes/telegram.ts'
import type { ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { telegram } from './telegram.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const [support, sales] = ['11:AAA', '22:BBB']
const attempt = { idempotencyKey: 'a', fence: 1, signal: new AbortController().signal }

async function listAll(adapter: ResourceAdapter): Promise<ObservedResource[]> {
  const all: ObservedResource[] = []
  for await (const resource of adapter.list({ signal: attempt.signal })) all.push(resource)
  return all
}

async function openAdapter() {
  const server = await fakeTelegram(support, sales)
  const bots = { support: { token: support, secretToken: 'secret', ipAddress: '192.0.2.7' }, sales: { token: sales } }
  const bot = server.state.bots[support] as FakeBot
  return { server, bot, adapter: telegram({ bots, url: server.url }) }
}

test('a failing webhook is registered again with its previous settings', async () => {
  const { server, bot, adapter } = await openAdapter()
  await using _ = server
  const error = 'Wrong response from the webhook: 502 Bad Gateway'
  Object.assign(bot, { url: 'https://shop.example/hook', max_connections: 7, last_error_message: error })
  expect((await listAll(adapter))[0]?.fields).toMatchObject({ error: null }) // no updates are pending
  bot.pending_update_count = 101
  const [found] = await listAll(adapter)
  const fields = { webhook: 'https://shop.example/hook', error, isBehind: true }
  expect(found).toEqual({ id: '11', desiredId: 'support', fields })
  server.fail('lost-response')
  await adapter.update?.(found as ObservedResource, { error: null }, attempt)
  expect(server.state.bots[support]).toEqual({
    url: 'https://shop.example/hook',
    has_custom_certificate: false,
    pending_update_count: 101,
    max_connections: 7,
    ip_address: '192.0.2.7',
    secret_token: 'secret',
  })
})

test('an IP address that was not fixed is resolved again', async () => {
  const { server, adapter } = await openAdapter()
  await using _ = server
  Object.assign(server.state.bots[sales] ?? {}, { url: 'https://shop.example/sales', ip_address: '192.0.2.9' })
  await adapter.update?.(
    { id: '22', desiredId: 'sales', fields: { webhook: 'https://shop.example/sales' } },
    { error: null },
    attempt,
  )
  expect(server.state.bots[sales]?.ip_address).toBe('192.0.2.1')
})

test('a webhook with a custom certificate is not replaced, and no error reveals a token', async () => {
  const { server, bot, adapter } = await openAdapter()
  Object.assign(bot, { url: 'https://shop.example/hook', has_custom_certificate: true })
  const [found] = await listAll(adapter)
  await expect(adapter.update?.(found as ObservedResource, { webhook: 'https://b.example' }, attempt)).rejects.toThrow(
    'certificate',
  )
  server.fail('unauthorized', { times: 2 })
  const rejected = await listAll(adapter).catch((error: Error) => error.message)
  expect(rejected).toBe('support: Telegram: 401 The key was revoked; sales: Telegram: 401 The key was revoked')
  await server[Symbol.asyncDispose]()
  const gone = await listAll(adapter).catch((error: Error) => error.message)
  expect(gone).toContain('ECONNREFUSED')
  expect(gone).not.toContain('AAA')
})
