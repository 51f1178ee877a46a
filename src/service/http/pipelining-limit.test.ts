import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { connect } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { expect, onTestFinished, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { authority, certificateOf } from '../../../test/support/transport/certificates.test-kit.ts'
import type { RejectedRequest } from './create-http-api.ts'

const probe = 'GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n'

test.each([
  ['for a health probe', probe, false],
  ['over TLS', probe, true],
  ['without a token', 'GET /v1/me HTTP/1.1\r\nHost: localhost\r\n\r\n', false],
  ['that Node itself rejects', 'GET / HTTP/1.1\r\n\r\n', false],
])('a flood of pipelined requests %s closes the connection, and is not parsed', async (_title, request, isTls) => {
  const rejected: RejectedRequest[] = []
  await using served = await serveNode(await openNodeWithPlugins({ memory: true }), {
    auth: 'token',
    onRejected: (rejection) => rejected.push(rejection),
    ...(isTls && { tls: certificateOf(authority('a test authority'), 'a node') }),
  })
  let parsed = 0
  const count = (): void => {
    parsed++
  }
  subscribe('http.server.request.start', count)
  onTestFinished(() => void unsubscribe('http.server.request.start', count))

  const address = { host: '127.0.0.1', port: served.server.port }
  const socket = isTls ? connectTls({ ...address, rejectUnauthorized: false }) : connect(address)
  socket.on('error', () => undefined).resume()
  socket.end(request.repeat(1_500))
  await new Promise((resolve) => socket.once('close', resolve))
  expect(parsed).toBe(limits.httpPipelinedRequests + 1)
  expect(rejected).toEqual([{ at: 'connection', code: 'rate_limited' }])
})

test('a client that stays within the limit gets every response, however many requests it sends in all', async () => {
  await using served = await serveNode(await openNodeWithPlugins({ memory: true }))
  const socket = connect({ host: '127.0.0.1', port: served.server.port })
  let text = ''
  socket.on('data', (bytes: Buffer) => (text += bytes.toString()))
  for (let round = 1; round <= 4; round++) {
    socket.write(probe.repeat(limits.httpPipelinedRequests))
    await expect.poll(() => text.match(/HTTP\/1.1 200/g)?.length).toBe(round * limits.httpPipelinedRequests)
  }
  await once(socket.end(), 'close')
})
