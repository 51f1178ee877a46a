import { expect, test } from 'vitest'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode } from '../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { connectOver } from './client.ts'
import { dialFromNode } from './connect-from-node.ts'
import type { Dial } from './stream-connection.ts'

test('[RS2] a write that was given up is not applied once another node has acknowledged a later one', async () => {
  await using first = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using second = await serveNode(await openNodeWithPlugins({ memory: true }))
  let delayed: string | undefined
  // The network keeps the first frame and resets its connection, so the client leaves the first node at once.
  const dial: Dial = (target, token, handlers) => {
    if (target.kind !== 'tcp' || !target.url.includes(`:${first.server.port}/`))
      return dialFromNode(target, token, handlers)
    if (delayed !== undefined) throw new Error('unreachable')
    const socket = dialFromNode(target, token, handlers)
    return Object.assign(socket, {
      send(text: string) {
        delayed = text
        setImmediate(() => handlers.closed(1006, ''))
      },
    })
  }
  await using client = await connectOver(dial, { node: [first.server.url, second.server.url] })
  await using network = await StreamClient.open(first.server.url)
  const job = client.space('s').record('job')
  expect(await errorCode(job.set({ status: 'doing' }).durable)).toBe('outcome_unknown')
  await job.set({ status: 'done' })
  network.socket.send(String(delayed))
  await expect.poll(() => network.frames.flat().filter(({ id }) => id !== undefined)).toHaveLength(2)
  expect(first.node.space('s').has('job')).toBe(false)
})
