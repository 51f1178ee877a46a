/** Presence over real sockets, between nodes, HTTP servers and clients. */
import { getEventListeners } from 'node:events'
import { mkdtempDisposable, readFile, readdir } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { connect } from '../../../packages/client/connect-from-node.ts'
import type { OpenOptions } from '../../open/open.ts'
import { StreamClient } from '../../../test/support/service/http/stream.test-kit.ts'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { freePort } from '../../../test/cluster/ports.ts'
import type { SkeinNode } from '../node.ts'
import type { PresenceEvent } from './presence.ts'
import { TokenStore } from '../../service/auth/tokens.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'

async function open(options: Partial<OpenOptions> = {}): Promise<SkeinNode> {
  const node = await openNodeWithPlugins({ memory: true, listen: ['ws://127.0.0.1:0'], ...options })
  onTestFinished(() => node.close())
  return node
}

async function until(condition: () => boolean | Promise<boolean>, withinMs = 60_000): Promise<void> {
  const endMs = Date.now() + withinMs
  while (!(await condition())) {
    if (Date.now() > endMs) throw new Error(`timed out after ${withinMs} ms: ${condition.toString()}`)
    await new Promise((resolve) => setTimeout(resolve, 5))
  }
}

async function pair(more: Partial<OpenOptions> = {}): Promise<[SkeinNode, SkeinNode]> {
  const a = await open({ agent: 'ann' })
  const b = await open({ agent: 'bob', join: a.status().addresses, ...more })
  a.space('s')
  b.space('s')
  await until(() => [a, b].every((node) => node.peers.list().some(({ linked }) => linked)))
  return [a, b]
}

const agents = (node: SkeinNode): string[] =>
  node
    .space('s')
    .presence.list()
    .map(({ agent }) => agent)

test('[PR1] the presence of an agent appears on the other node, and disappears there when it is withdrawn', async () => {
  const [a, b] = await pair()
  const seen: PresenceEvent[] = []
  const stop = new AbortController()
  const watching = (async () => {
    for await (const event of b.space('s').presence.watch({ signal: stop.signal })) seen.push(event)
  })()
  await until(() => seen.length === 1)
  a.space('s').presence.set({ doing: 't-1' })
  await until(() => seen.length === 2)
  const [here] = b.space('s').presence.list()
  expect(here).toMatchObject({ agent: 'ann', node: a.id, value: { doing: 't-1' } })
  expect(here?.leftMs).toBeGreaterThan(15_000)
  a.space('s').as({ agent: 'cyd' }).presence.set('too', { ttlMs: 300 })
  await until(() => seen.length === 3)
  await until(() => agents(b).length === 1)
  // An expired value is omitted from the list at once, but its event follows with the next sweep.
  await until(() => seen.length === 4)
  a.space('s').presence.clear()
  await until(() => agents(b).length === 0)
  await until(() => seen.length === 5)
  stop.abort()
  await watching
  expect(seen).toEqual([
    { kind: 'snapshot', present: [] },
    { kind: 'update', agent: 'ann', node: a.id, value: { doing: 't-1' } },
    { kind: 'update', agent: 'cyd', node: a.id, value: 'too' },
    { kind: 'leave', agent: 'cyd', node: a.id },
    { kind: 'leave', agent: 'ann', node: a.id },
  ])
})

test('[PR2] presence ends when its node leaves or its space is deleted', async () => {
  const [a, b] = await pair()
  b.space('s').presence.set(1, { ttlMs: limits.presenceMs })
  await until(() => agents(a).length === 1)
  const watch = a.space('s').presence.watch()
  await b.close()
  await until(() => agents(a).length === 0)
  a.space('s').presence.set(2)
  await a.deleteSpace('s')
  expect(agents(a)).toEqual([])
  const events = await Array.fromAsync(watch)
  expect(events.at(-1)?.kind === 'leave' || events.length === 0 || events[0]?.kind === 'snapshot').toBe(true)
})

test('[PR5] presence appears in no file, version vector or history, and does not survive a restart', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-presence-'))
  const secret = 'seen-and-not-kept'
  const node = await openNodeWithPlugins({ dir: dir.path, agent: 'ann' })
  node.space('s').register('k').set('kept-by-the-disk')
  for (let step = 0; step < 50; step++) node.space('s').presence.set(`${secret}-${step}`)
  expect(agents(node)).toEqual(['ann'])
  const { spaces } = node.status()
  expect(spaces).toMatchObject([{ entries: 1, siblings: 1, origins: 1 }])
  expect(await Array.fromAsync(node.space('s').entries())).toHaveLength(1)
  await node.close()
  let bytes = ''
  for (const name of await readdir(dir.path, { recursive: true, withFileTypes: true })) {
    if (name.isFile()) bytes += await readFile(join(name.parentPath, name.name), 'latin1')
  }
  expect(bytes).toContain('kept-by-the-disk')
  expect(bytes).not.toContain(secret)
  await using again = await openNodeWithPlugins({ dir: dir.path, agent: 'ann' })
  expect(agents(again)).toEqual([])
})

test('[PR1] a new watch gets all events, even if an earlier one ends at the same time', async () => {
  const node = await open()
  const { presence } = node.space('s')
  const stop = new AbortController()
  const before = presence.watch({ signal: stop.signal })
  stop.abort()
  const watch = presence.watch()
  await before.return()
  expect(await watch.next()).toMatchObject({ value: { kind: 'snapshot' } })
  presence.set(1)
  expect(await watch.next()).toMatchObject({ value: { kind: 'update' } })
})

test('[PR1] all pending reads of a watch resolve, and a watch on a deleted space leaks no listener', async () => {
  const node = await open()
  const { presence } = node.space('s')
  const { signal } = new AbortController()
  const watch = presence.watch({ signal })
  const reads = Promise.all([1, 2, 3, 4, 5].map(() => watch.next()))
  presence.set('here')
  await node.deleteSpace('s')
  const kinds = (await reads).map(({ done, value }) => (done === true ? 'end' : value?.kind))
  expect(kinds).toEqual(['snapshot', 'update', 'end', 'end', 'end'])
  expect(getEventListeners(signal, 'abort')).toEqual([])
})

test('[PR4] a slow reader gets a snapshot instead of every event that it missed', async () => {
  const node = await open()
  const watch = node.space('s').presence.watch()
  expect(await watch.next()).toMatchObject({ value: { kind: 'snapshot' } })
  for (let at = 0; at <= limits.watchBuffer; at++) {
    const { presence } = node.space('s').as({ agent: `agent-${at}` })
    presence.set(at)
    presence.clear()
  }
  node.space('s').presence.set('here')
  expect(await watch.next()).toMatchObject({ value: { kind: 'snapshot', present: [{ value: 'here' }] } })
})

test('[PR4] a new node gets the presence of a space that is at its limit, without losing the link', async () => {
  const failed: string[] = []
  const a = await open({ observer: { linkFailed: (_, { message }) => void failed.push(message) } })
  const value = 'x'.repeat(limits.presenceBytes - 3)
  const maxAgents = limits.presencesBytes / limits.presenceBytes
  for (let i = 0; i < maxAgents; i++)
    a.space('s')
      .as({ agent: `agent-${i}` })
      .presence.set(value)
  expect(() => a.space('s').presence.set('one more')).toThrow('its size limit')
  const b = await open({ join: a.status().addresses })
  b.space('s')
  await until(() => agents(b).length === maxAgents || failed.length > 0)
  expect(failed).toEqual([])
})

test('[PR4] oversized values, out-of-range TTLs and missing arguments are rejected', async () => {
  const node = await open()
  const { presence } = node.space('s')
  expect(() => presence.set('x'.repeat(limits.presenceBytes))).toThrow(`over the limit of ${limits.presenceBytes}`)
  for (const ttlMs of [0, -1, 1.5, limits.presenceMs + 1])
    expect(() => presence.set(1, { ttlMs })).toThrow('ttlMs must be')
  expect(() => presence.set(Number.NaN)).toThrow('cannot be stored')
  await expect(presence.keep(1, {} as never)).rejects.toThrow('requires a signal')
  const many = Array.from({ length: limits.presences }, (_, at) => `agent-${at}`)
  for (const agent of many) node.space('s').as({ agent }).presence.set(1)
  expect(() => presence.set(1)).toThrow('has reached its limit')
  node.space('s').as({ agent: 'agent-7' }).presence.set(2)
  await node.close()
  expect(() => presence.list()).toThrow('closed')
})

test('[PR1] keep() renews the presence until its signal aborts', async () => {
  const [a, b] = await pair()
  const stop = new AbortController()
  const kept = a.space('s').presence.keep({ at: 'work' }, { signal: stop.signal, ttlMs: 900 })
  await until(() => agents(b).length === 1)
  // If the host pauses and the value expires, the next renewal restores it.
  const endMs = performance.now() + 2_000
  await until(() => performance.now() > endMs && agents(b).includes('ann'))
  stop.abort()
  await kept
  await until(() => agents(b).length === 0)
})

test("[PR6] over HTTP, presence is set, listed, watched and cleared within a token's permissions", async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-presence-'))
  const tokens = new TokenStore(join(dir.path, 'tokens.json'))
  const { token: text } = tokens.create({
    agent: 'ann',
    grants: [{ space: 's', prefix: 'mine/', permissions: ['read', 'write'] }],
  })
  const { token: reader } = tokens.create({ agent: 'bob', grants: [{ space: 's', prefix: '', permissions: ['read'] }] })
  const elsewhere = [{ space: 'other', prefix: '', permissions: ['read', 'write'] as const }]
  const { token: outsider } = tokens.create({ agent: 'eve', grants: elsewhere })
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const as = (token: string, body?: unknown) => ({
    headers: { authorization: `Bearer ${token}` },
    ...(body !== undefined && { body }),
  })
  const path = '/v1/spaces/s/presence'
  expect(await it.request('PUT', `${path}/ann`, as(text, { value: { doing: 1 } }))).toMatchObject({
    status: 200,
    body: { published: 'ann' },
  })
  expect(await it.request('GET', path, as(reader))).toMatchObject({
    status: 200,
    body: { present: [{ agent: 'ann', node: it.node.id, value: { doing: 1 } }] },
  })
  expect(await it.request('PUT', `${path}/bob`, as(text, { value: 1 }))).toMatchObject({
    status: 403,
    body: { code: 'forbidden' },
  })
  expect(await it.request('PUT', `${path}/bob`, as(reader, { value: 1 }))).toMatchObject({ status: 403 })
  expect(await it.request('GET', path, as(outsider))).toMatchObject({ status: 403 })
  expect(await it.request('PUT', `${path}/ann`, as(text, { value: 1, ttlMs: 0 }))).toMatchObject({ status: 400 })
  expect(await it.request('PUT', `${path}/ann`, as(text, { value: 'x'.repeat(5_000) }))).toMatchObject({
    status: 413,
    body: { code: 'too_large' },
  })
  expect(await it.request('PUT', `${path}/ann`, as(text, {}))).toMatchObject({ status: 400 })
  const stop = new AbortController()
  const response = await fetch(`${it.server.url}/v1/watch/presence?space=s`, {
    headers: { authorization: `Bearer ${reader}` },
    signal: stop.signal,
  })
  const events = (response.body as ReadableStream<Uint8Array<ArrayBuffer>>)
    .pipeThrough(new TextDecoderStream())
    .getReader()
  let received = ''
  const readUntil = async (text: string): Promise<void> => {
    while (!received.includes(text)) received += (await events.read()).value ?? ''
  }
  await readUntil('event: snapshot')
  await it.request('DELETE', `${path}/ann`, as(text))
  await readUntil('event: leave')
  expect(received).toContain(`data: {"kind":"leave","agent":"ann","node":"${it.node.id}"}`)
  stop.abort()
  expect(await it.request('GET', '/v1/spaces/nobody/presence', as(reader))).toMatchObject({ status: 403 })
})

test('[PR6] over the stream, a client watches presence, and invalid requests are rejected', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s')
  await using client = await StreamClient.open(it.server.url)
  expect(await client.request({ do: 'watch', space: 's', presence: true })).toMatchObject({ ok: { watching: true } })
  expect(await client.take(({ watch }) => watch === 1)).toMatchObject({ event: { kind: 'snapshot', present: [] } })
  expect(await client.request({ do: 'setPresence', space: 's', agent: 'ann', value: [1] })).toMatchObject({
    ok: { isPresent: true },
  })
  expect(await client.take(({ watch }) => watch === 1)).toMatchObject({
    event: { kind: 'update', agent: 'ann', value: [1] },
  })
  expect(await client.request({ do: 'listPresence', space: 's' })).toMatchObject({
    ok: { present: [{ agent: 'ann' }] },
  })
  for (const wrong of [
    { do: 'watch', space: 's', presence: 1 },
    { do: 'watch', space: 's', presence: true, prefix: 'a' },
    { do: 'setPresence', space: 's', agent: '', value: 1 },
    { do: 'setPresence', space: 's', agent: 'ann', value: 1, ttlMs: 0 },
  ]) {
    expect(await client.request(wrong), JSON.stringify(wrong)).toHaveProperty('problem')
  }
  expect(await client.request({ do: 'unwatch', watch: 1 })).toMatchObject({ ok: { watching: false } })
  expect(await client.take(({ watch }) => watch === 1)).toMatchObject({ end: 'over' })
})

test('[PR6] a client keeps watching and publishing presence across a restart of its node', async () => {
  await using dir = await mkdtempDisposable(join(tmpdir(), 'skein-presence-'))
  const start = async (port: number) => serveNode(await openNodeWithPlugins({ dir: dir.path, agent: 'node' }), { port })
  const port = await freePort()
  const first = await start(port)
  await using client = await connect({ node: first.server.url, agent: 'ann', onEvent: () => undefined })
  const { presence } = client.space('s')
  expect(await presence.list()).toEqual([])
  const seen: PresenceEvent<unknown>[] = []
  const stop = new AbortController()
  const watching = (async () => {
    for await (const event of presence.watch({ signal: stop.signal })) seen.push(event)
  })()
  const kept = presence.keep({ doing: 't' }, { signal: stop.signal, ttlMs: 300 })
  await until(
    () =>
      seen.some((event) => event.kind === 'snapshot' && event.present.length === 1) ||
      seen.some(({ kind }) => kind === 'update'),
  )
  await first[Symbol.asyncDispose]()
  seen.length = 0
  await using second = await start(port)
  second.node.space('s')
  await until(async () =>
    second.node
      .space('s')
      .presence.list()
      .some(({ agent }) => agent === 'ann'),
  )
  await until(() => seen.some(({ kind }) => kind === 'snapshot'))
  let present = await presence.list()
  await until(async () => (present = await presence.list()).length > 0)
  expect(present).toMatchObject([{ agent: 'ann', value: { doing: 't' } }])
  await expect(presence.set(undefined)).rejects.toThrow('set requires a value')
  stop.abort()
  await kept
  await watching
  expect(await presence.list()).toEqual([])
  // Aborting does not wait for an unreachable node.
  const later = new AbortController()
  const renewing = presence.keep({ doing: 'u' }, { signal: later.signal, ttlMs: 300 })
  await until(async () => (await presence.list()).length === 1)
  await second[Symbol.asyncDispose]()
  await new Promise((resolve) => setTimeout(resolve, 200))
  later.abort()
  await renewing
})

test('an agent is present until the last of its processes at a node withdraws', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using first = await connect({ node: it.server.url, agent: 'crawler' })
  await using second = await connect({ node: it.server.url, agent: 'crawler' })
  await first.space('s').presence.set('first', { ttlMs: 600_000 })
  await second.space('s').presence.set('second', { ttlMs: 600_000 })
  await second.space('s').presence.clear()
  expect(it.node.space('s').presence.list()).toMatchObject([{ agent: 'crawler', value: 'first' }])
  await first.space('s').presence.clear()
  expect(agents(it.node)).toEqual([])
})
