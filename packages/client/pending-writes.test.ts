import { expect, test } from 'vitest'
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
