/** Bodies of requests and responses, when the client is hostile or the source fails. */
import { EventEmitter } from 'node:events'
import type { IncomingMessage } from 'node:http'
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { gzipSync } from 'node:zlib'
import { expect, test, vi } from 'vitest'
import { SkeinError } from '../../base/errors.ts'
import { limits } from '../../base/limits.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { readBody } from './bodies.ts'
import { UnfinishedRequests, type RequestSource } from './unfinished-requests.ts'

const openRequest = (): IncomingMessage => Object.assign(new EventEmitter(), { headers: {} }) as IncomingMessage
const track = (source: RequestSource) => new UnfinishedRequests().track('ada', source)

test('a body in chunks of one byte takes about as much memory as its size', async () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const liveBytes = (): number => {
    collect()
    return process.memoryUsage().heapUsed
  }
  const sent = Buffer.alloc(100_000, 'abcdefg')
  const request = openRequest()
  const body = readBody(request, limits.requestBytes, track)
  const before = liveBytes()
  for (const byte of sent) request.emit('data', Buffer.of(byte))
  expect(liveBytes() - before).toBeLessThan(20 * sent.length)
  request.emit('end')
  expect(sent.equals(await body)).toBe(true)
})

test('a body of unknown length is rejected at its first byte over the limit, and the rest is ignored', async () => {
  const request = openRequest()
  const body = readBody(request, 10, track)
  request.emit('data', Buffer.alloc(10))
  expect(request.listenerCount('data')).toBe(1)
  request.emit('data', Buffer.alloc(1))
  await expect(body).rejects.toMatchObject({ code: 'too_large' })
  expect(request.eventNames()).toEqual([])
})

test('a route that needs no token accepts only a small body, also after decompression', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const body = JSON.stringify({ code: 'x'.repeat(10_000) })
  for (const sent of [{ body }, { body: gzipSync(body), headers: { 'content-encoding': 'gzip' } }]) {
    expect(await it.request('POST', '/v1/codes/redeem', sent)).toMatchObject({ body: { code: 'too_large' } })
  }
})

test('a backup that fails midway is truncated, and the cause is logged', async () => {
  const logged: unknown[] = []
  const node = await openNodeWithPlugins({ memory: true })
  await using it = await serveNode(node, { logger: { error: (error) => logged.push(error) } })
  const failure = new SkeinError('store_corrupt', 'row checksum mismatch')
  let passes = 0
  vi.spyOn(node, 'rows').mockResolvedValue({
    async *[Symbol.asyncIterator]() {
      yield []
      await setImmediate()
      // The first pass only measures the backup.
      if (++passes > 1) throw failure
    },
  })
  await expect(it.request('GET', '/v1/backup')).rejects.toThrow('terminated')
  expect(logged).toEqual([failure])
  expect((await it.request('GET', '/v1/backup')).body).toMatchObject({ code: 'store_corrupt' })
})
