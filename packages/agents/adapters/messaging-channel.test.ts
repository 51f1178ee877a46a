/** Tests the logic that all channel adapters share, through the Telegram adapter. */
import { describe, expect, test } from 'vitest'
import { adapterSuite } from '../../testing/adapter-suite.ts'
import { fakeTelegram } from '../fakes/telegram.ts'
import type { ResourceAdapter } from '../../worker/reconciler/adapter-interface.ts'
import { telegram } from './telegram.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

const attempt = { idempotencyKey: 'a', fence: 1, signal: new AbortController().signal }
const webhook = 'https://agents.example/ada'
const ids = ['ada', 'bea', 'cyd', 'dan', 'eve', 'fay']
const tokens = ids.map((id, at) => `${at + 1}:${id}`)

/** Starts a fake provider with six bots. `secretOf` returns the content of the secret that holds a token. */
async function openChannel(secretOf: (token: string) => string = (token) => token) {
  const server = await fakeTelegram(...tokens)
  const bots = Object.fromEntries(ids.map((id, at) => [id, () => secretOf(tokens[at] ?? '')]))
  return {
    server,
    adapter: telegram({ bots, url: server.url }),
    [Symbol.asyncDispose]: () => server[Symbol.asyncDispose](),
  }
}

function listAll(adapter: ResourceAdapter): Promise<readonly ObservedResource[]> {
  return Array.fromAsync(adapter.list({ signal: attempt.signal }))
}

describe('the adapter contract', () => {
  const suite = adapterSuite(async () => {
    const it = await openChannel()
    const fail = (): void => it.server.fail('unauthorized', { after: 3 })
    return { ...it, ids, fields: { webhook }, changes: { webhook: `${webhook}/2` }, fail }
  })
  for (const { name, run } of suite) test(name, run)
})

test.for([
  ['a token', (token: string) => token],
  ['a token with a trailing newline', (token: string) => `${token}\n`],
  ['a bot as JSON', (token: string) => JSON.stringify({ token })],
] as const)('removing one webhook leaves the others, with secrets that hold %s', async ([, secretOf]) => {
  await using it = await openChannel(secretOf)
  for (const id of ['ada', 'bea']) await it.adapter.create?.(id, { webhook }, attempt)
  const [ada, bea] = await listAll(it.adapter)
  expect(ada).toMatchObject({ desiredId: 'ada', fields: { webhook, error: null } })
  await it.adapter.remove?.(ada as ObservedResource, attempt)
  expect(await listAll(it.adapter)).toEqual([bea])
})

test('an invalid webhook and a revoked token are rejections that reveal no secret', async () => {
  await using it = await openChannel()
  const creation = it.adapter.create?.('ada', { webhook: 'http://agents.example' }, attempt)
  await expect(creation).rejects.toMatchObject({
    name: 'RejectedError',
    message: expect.stringMatching(/HTTPS/) as string,
  })
  it.server.fail('unauthorized', { times: 6 })
  const message = await listAll(it.adapter).catch((error: Error) => error.message)
  expect(message).toMatch(/^ada: Telegram: 401 The key was revoked; bea/)
  expect(message).not.toContain(tokens[0])
})

test('a missing secret affects only its own bot', async () => {
  await using server = await fakeTelegram(...tokens)
  const secret = (): never => {
    throw new Error('/run/secrets/bea-telegram is missing')
  }
  const adapter = telegram({ bots: { ada: tokens[0] ?? '', bea: secret }, url: server.url })
  await adapter.create?.('ada', { webhook }, attempt)
  const found: ObservedResource[] = []
  const listing = (async () => {
    for await (const resource of adapter.list({ signal: attempt.signal })) found.push(resource)
  })()
  await expect(listing).rejects.toThrow('bea: /run/secrets/bea-telegram is missing')
  expect(found.map(({ desiredId }) => desiredId)).toEqual(['ada'])
  await expect(adapter.create?.('cyd', { webhook }, attempt)).rejects.toThrow('no bot is configured for cyd')
})
