import { expect, onTestFinished, test, vi } from 'vitest'
import { nextTurn } from '../../src/node/driver/group-commit.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { connectOver } from './client.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { dialFromNode } from './connect-from-node.ts'
import type { Dial } from './stream-connection.ts'
import { connect } from './index.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

test('writes in one tick are sent as a group, and each has its own outcome', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  const first = space.register('a').set(1)
  const rejection = errorCode(space.budget('b').spend(5).durable)
  const claimed = space.claim('c').acquire(60_000)
  const removed = space.set('d').remove('nothing')
  const last = space.register('a').set(2)
  await Promise.all([first.durable, last.durable])
  expect(await rejection).toBe('budget_exceeded')
  expect(await claimed.result).toMatchObject({ fence: 1 })
  expect(await removed.changed).toBe(false)
  expect(await last.version).toBe((await space.register('a').get()).version)
  expect(await first.version).not.toBe(await last.version)
  expect((await space.register('a').get()).value).toBe(2)
})

test('a token for a prefix can write only there, even within a group', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const { token } = tokens.create({
    agent: 'a',
    grants: [{ space: 's', prefix: 'mine/', permissions: ['read', 'write'] }],
  })
  await using client = await connect({ node: it.server.url, token })
  const space = client.space('s')
  const outcomes = await Promise.allSettled(
    ['mine/1', 'other/1', 'mine/2'].map((key) => space.register(key).set(1).durable),
  )
  expect(outcomes.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled'])
  expect(it.node.space('s').has('other/1')).toBe(false)
  await expect(client.space('t').register('k').set(1).durable).rejects.toMatchObject({ code: 'forbidden' })
  expect(it.node.status().spaces.map(({ name }) => name)).toEqual(['s'])
})

test('a rejected write stays rejected when its group is resent to check durability', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const there = it.node.space('s')
  let responseCount = 0
  const dial: Dial = (target, token, handlers) =>
    dialFromNode(target, token, {
      ...handlers,
      received(text) {
        const isGroup = text?.includes('"others"') === true
        // The disk is slow, and the budget grows right after the rejection.
        if (isGroup && responseCount++ === 0) there.budget('b').grant(10)
        handlers.received(isGroup && responseCount === 1 ? text?.replace('"durable":true', '"durable":false') : text)
      },
    })
  await using client = await connectOver(dial, { node: it.server.url })
  const space = client.space('s')
  await space.counter('n').get()
  const receipt = space.budget('b').spend(5)
  const rejections = Promise.all([errorCode(receipt.changed), errorCode(receipt.durable)])
  const done = space.counter('n').incr()
  await done.durable
  expect(await rejections).toEqual(['budget_exceeded', 'budget_exceeded'])
  expect(await done.version).toBe((await space.counter('n').get()).version)
  expect(there.budget('b').get().value).toMatchObject({ spent: 0, available: 10 })
  expect(there.counter('n').get().value).toBe(1)
})

/** A client whose node answers only when the test says so. Timeouts are fake, and `sent` has the keys of each request. */
async function clientOfSilentNode() {
  const sent: { readonly id: number; readonly keys: readonly string[] }[] = []
  let receive: (text: string) => void
  const dial: Dial = (_target, _token, handlers) => {
    receive = (text) => handlers.received(text)
    setImmediate(receive, '[{"hello":{"node":"n"}}]')
    const send = (text: string): void => {
      for (const { id, rows } of JSON.parse(text) as { id: number; rows?: [string][] }[])
        if (rows !== undefined) sent.push({ id, keys: rows.map(([key]) => key) })
    }
    return { bufferedAmount: 0, send, setRef: () => undefined, close: () => undefined }
  }
  const client = await connectOver(dial, { node: 'http://127.0.0.1:1' })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  const answer = (): void => receive(JSON.stringify(sent.map(({ id }) => ({ id, ok: { others: {}, durable: true } }))))
  onTestFinished(async () => {
    vi.useRealTimers()
    answer()
    await client.close()
  })
  const write = async (key: string, space = 's'): Promise<void> => {
    void client.space(space).register(key).set(1)
    await nextTurn()
  }
  return { client, write, answer, batches: () => sent.map(({ keys }) => keys.join('')) }
}

test('a lone write leaves at once, and later ones share a batch until it has been answered', async () => {
  const { write, answer, batches } = await clientOfSilentNode()
  for (const key of 'abc') await write(key)
  expect(batches()).toEqual(['a'])
  answer()
  await nextTurn()
  expect(batches()).toEqual(['a', 'bc'])
  answer()
  await write('d')
  expect(batches()).toEqual(['a', 'bc', 'd'])
})

test('a batch waits for its predecessor for at most 10 ms', async () => {
  const { write, batches } = await clientOfSilentNode()
  for (const key of 'ab') await write(key)
  vi.advanceTimersByTime(9)
  await write('c')
  vi.advanceTimersByTime(1)
  await nextTurn()
  expect(batches()).toEqual(['a', 'bc'])
})

test('another request, or a flush, sends a waiting batch at once', async () => {
  const { client, write, batches } = await clientOfSilentNode()
  for (const key of 'ab') await write(key)
  await write('c', 'other')
  await write('d', 'other')
  expect(batches()).toEqual(['a', 'b', 'c'])
  void client.flush()
  await nextTurn()
  expect(batches()).toEqual(['a', 'b', 'c', 'd'])
})

test('[RS1] a rejection is not reported while its group may be resent to a node that has forgotten it', async () => {
  const problem = { code: 'budget_exceeded', detail: 'too little' }
  const applied = { version: '', changed: true }
  const responses = [
    { others: { 0: { problem }, 1: applied }, durable: false },
    { others: { 0: applied, 1: applied }, durable: true },
  ]
  const dial: Dial = (_target, _token, handlers) => {
    const receive = (message: object): void => void setImmediate(() => handlers.received(JSON.stringify([message])))
    receive({ hello: { node: 'n' } })
    const send = (text: string): void => {
      for (const { id, rows } of JSON.parse(text) as { id: number; rows?: unknown }[])
        if (rows !== undefined) receive({ id, ok: responses.shift() })
    }
    return { bufferedAmount: 0, send, setRef: () => undefined, close: () => undefined }
  }
  await using client = await connectOver(dial, { node: 'http://127.0.0.1:1' })
  const space = client.space('s')
  const writes = [space.budget('b').spend(5).changed, space.counter('n').incr().changed]
  expect(await Promise.all(writes)).toEqual([true, true])
})
