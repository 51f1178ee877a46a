/** Server-sent events: order, resuming, limits, and the final event. */
import { connect } from 'node:net'
import { expect, test, vi } from 'vitest'
import { limits } from '../../base/limits.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { Connections } from './connection-tracker.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

// With the real limit, the tests would take a minute.
Object.assign(limits, { httpStreams: 64 })

const memory = () => openNodeWithPlugins({ memory: true })

interface ReceivedEvent {
  readonly id: string | undefined
  readonly event: string
  readonly data: Readonly<Record<string, unknown>>
}

/** Reads an event stream as the HTML standard describes. */
class Events implements AsyncDisposable {
  readonly comments: string[] = []
  readonly #stop = new AbortController()
  #reader: ReadableStreamDefaultReader<Uint8Array> | undefined
  #text = ''

  static async open(url: string, headers: Record<string, string> = {}): Promise<Events> {
    const events = new Events()
    const response = await fetch(url, { headers, signal: events.#stop.signal })
    expect(response.status).toBe(200)
    expect(response.headers.get('content-type')).toBe('text/event-stream; charset=utf-8')
    events.#reader = response.body?.getReader()
    return events
  }

  /** Undefined at the end of the stream. */
  async next(): Promise<ReceivedEvent | undefined> {
    for (;;) {
      const end = this.#text.indexOf('\n\n')
      if (end >= 0) {
        const lines = this.#text.slice(0, end).split('\n')
        this.#text = this.#text.slice(end + 2)
        if (lines[0]?.startsWith(':') === true) {
          this.comments.push(lines[0])
          continue
        }
        const field = (name: string) => lines.find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2)
        if (field('data') === undefined) continue
        return {
          id: field('id'),
          event: field('event') ?? '',
          data: JSON.parse(field('data') ?? '{}') as ReceivedEvent['data'],
        }
      }
      const read = await this.#reader?.read()
      if (read === undefined || read.done) return undefined
      this.#text += new TextDecoder().decode(read.value)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stop.abort()
    await this.#reader?.read().catch(() => undefined)
  }
}

test('events have tokens, and a client that reconnects misses nothing', async () => {
  await using it = await serveNode(await memory())
  const tasks = it.node.space('tasks')
  tasks.register('t-0').set(0)
  const url = `${it.server.url}/v1/watch?space=tasks&prefix=t-`
  let last: string | undefined
  {
    await using events = await Events.open(url)
    tasks.as({ agent: 'agent-7', reason: 'why' }).register('t-1').set(1)
    tasks.register('other').set(1)
    const event = await events.next()
    expect(event).toMatchObject({ event: 'change', data: { key: 't-1', agent: 'agent-7', reason: 'why', local: true } })
    expect(event?.data['token']).toBe(event?.id)
    last = event?.id
  }
  tasks.register('t-2').set(2)
  await using again = await Events.open(url, { 'last-event-id': last ?? '' })
  expect(await again.next()).toMatchObject({ event: 'change', data: { key: 't-2' } })
  await using since = await Events.open(`${url}&since=${last ?? ''}`)
  expect(await since.next()).toMatchObject({ event: 'change', data: { key: 't-2' } })
  await using byKey = await Events.open(`${it.server.url}/v1/watch?space=tasks&key=t-1&since=${last ?? ''}`)
  tasks.delete('t-1')
  expect(await byKey.next()).toMatchObject({ event: 'change', data: { key: 't-1', deleted: true } })
})

test('a watch with values needs no further request, and a remote watch omits local changes', async () => {
  const listen = 'ws://127.0.0.1:0'
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, listen }))
  await using other = await openNodeWithPlugins({ memory: true, join: it.node.status().addresses })
  const tasks = it.node.space('tasks')
  await tasks.register('k').set(0).durable
  const url = `${it.server.url}/v1/watch?space=tasks`
  await using all = await Events.open(`${url}&values=true`)
  await using remote = await Events.open(`${url}&remote=true`)
  await tasks.register('k').set(new Uint8Array([1, 2])).durable
  expect(await all.next()).toMatchObject({ data: { key: 'k', value: { $base64: 'AQI=' } } })
  other.space('tasks').register('k').set(3)
  expect(await all.next()).toMatchObject({ data: { value: 3, local: false } })
  const event = await remote.next()
  expect(event).toMatchObject({ data: { key: 'k', local: false } })
  expect(event?.data).not.toHaveProperty('value')
})

test('the changes of one transaction arrive in one response, however many there are', async () => {
  await using it = await serveNode(await memory())
  const space = it.node.space('s')
  space.register('k').set(0)
  const changes = async (query: string) => {
    const response = await fetch(`${it.server.url}/v1/spaces/s/changes?values=true${query}`)
    return (await response.json()) as {
      readonly changes: readonly { readonly value: unknown }[]
      readonly token: string
    }
  }
  const { token } = await changes('')
  space.transact((tx) => {
    for (let n = 0; n < 150; n++) tx.register(`k${n}`).set(n)
  })
  const first = await changes(`&since=${token}`)
  expect(first.changes.map(({ value }) => value)).toEqual([...Array(150).keys()])
  expect((await changes(`&since=${first.token}`)).changes).toEqual([])
})

test('a client that loses its connection before the first event misses nothing', async () => {
  await using it = await serveNode(await memory(), { heartbeatMs: 5 })
  const tasks = it.node.space('tasks')
  tasks.register('t-0').set(0)
  const url = `${it.server.url}/v1/watch?space=tasks`
  const stop = new AbortController()
  const quiet = await fetch(url, { signal: stop.signal })
  let text = ''
  for await (const chunk of quiet.body as AsyncIterable<Uint8Array>) {
    text += new TextDecoder().decode(chunk)
    if (text.includes(': alive')) break
  }
  stop.abort()
  tasks.register('t-1').set(1)
  await using again = await Events.open(url, { 'last-event-id': /^id: (.+)$/m.exec(text)?.[1] ?? '' })
  expect(await again.next()).toMatchObject({ event: 'change', data: { key: 't-1' } })
})

test('a watch from a pruned part of the log begins with a gap', async () => {
  await using it = await serveNode(await memory())
  const tasks = it.node.space('tasks')
  let last: string
  {
    await using events = await Events.open(`${it.server.url}/v1/watch?space=tasks`)
    tasks.register('k').set(1)
    last = (await events.next())?.id ?? ''
  }
  for (let i = 0; i < 600; i++) tasks.register('k').set(i)
  await it.node.prune({ retentionMs: 0, retentionBytes: 0 })
  await using events = await Events.open(`${it.server.url}/v1/watch?space=tasks&since=${last}`)
  expect(await events.next()).toMatchObject({ event: 'gap', data: { cause: 'pruned' } })
})

test('an idle event stream sends comment lines', async () => {
  await using it = await serveNode(await memory(), { heartbeatMs: 5 })
  const tasks = it.node.space('tasks')
  tasks.register('k').set(0)
  await using events = await Events.open(`${it.server.url}/v1/watch?space=tasks`)
  const nextEvent = events.next()
  while (!events.comments.includes(': alive')) await new Promise((resolve) => setTimeout(resolve, 5))
  tasks.register('k').set(1)
  expect(await nextEvent).toMatchObject({ event: 'change' })
})

test('a slow reader gets a gap, and does not delay writers', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await memory())
  const space = it.node.space('s')
  space.register('k').set(0)
  const socket = connect(it.server.port, '127.0.0.1')
  socket.write('GET /v1/watch?space=s HTTP/1.1\r\nhost: localhost\r\n\r\n')
  await new Promise((resolve) => socket.once('data', resolve))
  socket.pause()
  const writer = space.as({ reason: 'r'.repeat(limits.reasonBytes) })
  for (let i = 0; i < 40 * limits.watchBuffer; i++) {
    writer.register(`k${i % 100}`).set(i)
    if (i % 200 === 199) await new Promise((resolve) => setImmediate(resolve))
  }
  let text = ''
  await new Promise<void>((resolve) => {
    socket.on('data', (chunk) => {
      text = text.slice(-100) + chunk.toString('latin1')
      if (text.includes('event: gap')) resolve()
    })
    socket.resume()
  })
  socket.destroy()
})

test('a reader that stalls for too long is disconnected', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await memory(), { stalledMs: 50 })
  const space = it.node.space('s')
  space.register('k').set(0)
  const socket = connect(it.server.port, '127.0.0.1')
  socket.on('error', () => undefined)
  const closed = new Promise((resolve) => socket.once('close', resolve))
  socket.write('GET /v1/watch?space=s HTTP/1.1\r\nhost: localhost\r\n\r\n')
  await new Promise((resolve) => socket.once('data', resolve))
  socket.pause()
  const writer = space.as({ reason: 'r'.repeat(limits.reasonBytes) })
  for (let i = 0; i < 20_000; i++) {
    writer.register(`k${i % 100}`).set(i)
    if (i % 200 === 199) await new Promise((resolve) => setImmediate(resolve))
  }
  await expect.poll(() => it.server.usage()).toEqual([])
  socket.resume()
  await closed
})

test('a caller that reads none of its responses is disconnected', async () => {
  await using it = await serveNode(await memory(), { stalledMs: 200 })
  const space = it.node.space('s')
  for (let i = 0; i < 60; i++) space.register(`k${i}`).set('x'.repeat(60_000))
  const requestText = 'GET /v1/spaces/s/entries?limit=60 HTTP/1.1\r\nhost: localhost\r\n\r\n'
  // More than the kernel's socket buffers hold.
  const requestCount = 40
  using entered = vi.spyOn(Connections.prototype, 'enter')
  using admitted = vi.spyOn(Connections.prototype, 'assign')
  // If this process stalls right after the accept, the connection times out before its first request is read.
  for (let attempt = 0; admitted.mock.calls.length === 0; attempt++) {
    expect(attempt).toBeLessThan(10)
    const socket = connect(it.server.port, '127.0.0.1')
    socket.on('error', () => undefined)
    const closed = new Promise((resolve) => socket.once('close', resolve))
    let read = 0
    socket.on('data', (chunk) => (read += chunk.length))
    socket.write(requestText.repeat(requestCount))
    socket.pause()
    await expect.poll(() => entered.mock.calls[attempt]?.[0].destroyed).toBe(true)
    await expect.poll(() => it.server.usage()).toEqual([])
    socket.resume()
    await closed
    expect(read).toBeLessThan(requestCount * 60 * 60_000)
  }
  // A client that waits longer than that for its response still gets it.
  const waits = '/v1/spaces/s/transact?wait=peers:1&timeout=1000'
  const operations = [{ key: 'k', type: 'register', op: 'set', value: 1 }]
  expect((await it.request('POST', waits, { body: { operations } })).status).toBe(202)
})

test('the number of watches is limited, and closing one frees its slot', async () => {
  await using it = await serveNode(await memory())
  it.node.space('s').register('k').set(0)
  const watching = async () => {
    const socket = connect(it.server.port, '127.0.0.1')
    socket.write('GET /v1/watch?space=s HTTP/1.1\r\nhost: localhost\r\n\r\n')
    const head = await new Promise<Buffer>((resolve) => socket.once('data', resolve))
    return { socket, status: head.toString('latin1', 9, 12) }
  }
  const watchers = await Promise.all(Array.from({ length: limits.httpStreams }, watching))
  expect(watchers.filter(({ status }) => status === '200')).toHaveLength(limits.httpStreams)
  const late = await watching()
  expect(late.status).toBe('429')
  for (const { socket } of [late, ...watchers.slice(1)]) socket.destroy()
  const expectAdmitted = async () => {
    const { socket, status } = await watching()
    socket.destroy()
    expect(status).toBe('200')
  }
  await vi.waitFor(expectAdmitted, 30_000)
  watchers[0]?.socket.destroy()
})

test.each(['server', 'node'] as const)('an event stream ends with a final event when the %s closes', async (part) => {
  await using it = await serveNode(await memory())
  it.node.space('s').register('k').set(0)
  await using events = await Events.open(`${it.server.url}/v1/watch?space=s`)
  const nextEvent = events.next()
  await it[part].close()
  expect(await nextEvent).toEqual({ id: undefined, event: 'end', data: { kind: 'end', reason: 'closing' } })
  expect(await events.next()).toBeUndefined()
})
