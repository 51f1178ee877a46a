/** A node and a client in a process that cannot load Automerge. */
import { once } from 'node:events'
import { registerHooks } from 'node:module'
import { connect } from '@skein/client'
import { expect, test } from 'vitest'
import { WebSocket } from 'ws'
import { serveNode } from '../../../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../../../open/open.ts'

registerHooks({
  resolve(specifier, context, next) {
    if (specifier.startsWith('@automerge/')) throw new Error('not installed')
    return next(specifier, context)
  },
})

test('reads, writes and sockets fail with misconfigured', async () => {
  await using it = await serveNode(await openNode({ memory: true }))
  const plan = it.node.space('docs').doc('plan')
  expect(() => plan.set(['title'], 'Launch')).toThrow('npm install @automerge/automerge')
  expect(() => plan.get()).toThrow('npm install @automerge/automerge')

  const [code, reason] = (await once(new WebSocket(`${it.server.url}/v1/automerge/docs`), 'close')) as [number, Buffer]
  expect([code, String(reason)]).toEqual([4409, expect.stringContaining('misconfigured: this node')])

  await using client = await connect({ node: it.server.url })
  const changing = client
    .space('docs')
    .doc('plan')
    .change(() => undefined)
  await expect(changing).rejects.toMatchObject({ code: 'misconfigured' })
})
