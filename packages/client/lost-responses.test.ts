/** Connections that break at the worst moment: between a write and its response. */
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { expect, test, vi } from 'vitest'
import type { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { clash } from '../../test/support/node/conflicts/clash.test-kit.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { StreamClient } from '../../test/support/service/http/stream.test-kit.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { Service } from '../../src/service/service.ts'
import { connect, dialFromNode } from './connect-from-node.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { startProxy } from '../../test/support/client/proxy.test-kit.ts'
import { targetOf } from './stream-connection.ts'
import { WriteGroup } from './pending-writes.ts'
import { Requests } from './request-queue.ts'
import { Session } from './reconnecting-session.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

function sessionAt(url: () => string): Session {
  const session = new Session({
    dial: dialFromNode,
    session: 'session-1',
    nodes: [() => Promise.resolve({ target: targetOf(url()), token: undefined })],
    timeoutMs: 60_000,
    onEvent: () => undefined,
    random: () => 0,
  })
  session.dial()
  return session
}

test('writes whose responses were lost get a replayed response, and are applied once', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const here = it.node.space('s').counter('n')
  const space = client.space('s')
  await space.counter('n').incr().durable
  for (let round = 1; round <= 3; round++) {
    proxy.deaf = true
    const writes = Array.from({ length: 100 }, () => space.counter('n').incr())
    const held = space.claim(`c-${round}`).acquire(60_000)
    const gone = space.delete('never')
    const before = proxy.swallowed()
    // The writes are applied, and their responses are lost.
    while (here.get().value < 1 + 100 * round || proxy.swallowed() === before) {
      await new Promise((resolve) => setTimeout(resolve, 5))
    }
    proxy.cut()
    await Promise.all(writes.map(({ durable }) => durable))
    expect((await held.result).fence).toBe(1)
    expect(await gone.changed).toBe(false)
    expect(here.get().value).toBe(1 + 100 * round)
  }
})

test.each([
  { request: 'r-1', outcome: 'written' },
  { request: undefined, outcome: 'outcome_unknown' },
])('[RS1] a write for a task is resent only if it has a request id ($request)', async ({ request, outcome }) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const counter = it.node.space('s').counter('n')
  const { task } = await client.call('beginTask', { space: 's', task: 'job/1', input: null, leaseMs: 600_000 })
  proxy.deaf = true
  const operations = [{ key: 'n', type: 'counter', op: 'incr', by: 1 }]
  const written = client
    .call('writeForTask', { space: 's', task: 'job/1', attempt: task?.attempt ?? '', operations, request })
    .then(
      () => 'written',
      ({ code }: SkeinError) => code,
    )
  while (counter.get().value === 0) await new Promise((resolve) => setTimeout(resolve, 5))
  proxy.cut()
  expect([await written, counter.get().value]).toEqual([outcome, 1])
})

test('[RS1] concurrent writes for a task are applied once, although their responses are lost', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const counter = it.node.space('s').counter('n')
  const { tasks } = client.space('s')
  const { attempt = '' } = (await tasks.begin('job/1', { input: null, leaseMs: 600_000 })) ?? {}
  proxy.deaf = true
  const writes = [1, 10].map((by) => tasks.write('job/1', attempt, (tx) => tx.counter('n').incr(by)))
  while (counter.get().value === 0) await new Promise((resolve) => setTimeout(resolve, 5))
  proxy.cut()
  await Promise.all([...writes, tasks.finish('job/1', attempt, { result: null })])
  expect(counter.get().value).toBe(11)
})

test.each([
  { name: 'holdAgent', later: 'DELETE', isHeld: false },
  { name: 'releaseAgent', later: 'PUT', isHeld: true },
] as const)('$name is not resent, since that would undo a later $later', async ({ name, later, isHeld }) => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const manifests = [
    { plan: 'pro', runtime: { image: 'assistant:1.4', memory: '512MiB' } },
    { agent: 'ada', tenant: 'acme', plan: 'pro' },
  ]
  expect(await it.request('POST', '/v1/agents/cloud', { body: { manifests } })).toMatchObject({ status: 200 })
  const hasHold = (): boolean => it.node.space('cloud').record('hold/agent/ada').get().value?.['stop'] !== undefined
  await it.request(later, '/v1/agents/cloud/ada/holds/stop')
  proxy.deaf = true
  const outcome = client.call(name, { space: 'cloud', name: 'ada', hold: 'stop' }).then(
    () => 'resent',
    ({ code }: SkeinError) => code,
  )
  while (hasHold() === isHeld) await new Promise((resolve) => setTimeout(resolve, 5))
  await it.request(later, '/v1/agents/cloud/ada/holds/stop')
  proxy.cut()
  expect([await outcome, hasHold()]).toEqual(['outcome_unknown', isHeld])
})

test('a retried deletion of a space does not delete a new one of the same name', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  await client.space('s').register('old').set(1).durable
  proxy.deaf = true
  const ended = client.deleteSpace('s')
  const before = proxy.swallowed()
  while (proxy.swallowed() === before) await new Promise((resolve) => setTimeout(resolve, 5))
  it.node.space('s').register('new').set(1)
  proxy.cut()
  await ended
  expect(it.node.space('s').register('new').get().exists).toBe(true)
})

test('a session belongs to its caller on any connection, and a confirmed write is not repeated', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const write = (once: number) => ({
    do: 'op',
    space: 's',
    key: 'n',
    operation: { type: 'counter', op: 'incr', by: 1 },
    once,
  })
  await using firstStream = await StreamClient.open(it.server.url)
  expect(await firstStream.request(write(1))).toMatchObject({ problem: { code: 'invalid_argument' } })
  expect(await firstStream.request({ do: 'session', session: 'short' })).toMatchObject({
    problem: { code: 'invalid_argument' },
  })
  expect(await firstStream.request({ do: 'session', session: 'session-1' })).toMatchObject({ ok: { kept: 0 } })
  const first = await firstStream.request(write(1))
  await using secondStream = await StreamClient.open(it.server.url)
  expect(await secondStream.request({ do: 'session', session: 'session-1' })).toMatchObject({ ok: { kept: 1 } })
  expect(await secondStream.request(write(1))).toMatchObject({ ok: { ...(first['ok'] as object), replayed: true } })
  await secondStream.request(write(2))
  await secondStream.request({ do: 'session', session: 'session-1', confirmed: 1 })
  expect(await secondStream.request(write(1))).toMatchObject({ problem: { code: 'invalid_argument' } })
  // The session has moved, which has ended its first connection.
  await firstStream.closed
  // Another session has its own numbers.
  await secondStream.request({ do: 'session', session: 'session-2' })
  expect(await secondStream.request(write(1))).toMatchObject({ ok: { changed: true } })
  expect(it.node.space('s').counter('n').get().value).toBe(3)
})

test('responses survive a restart with their writes, and confirmed ones are deleted', async () => {
  await using folder = await mkdtempDisposable(`${tmpdir()}/skein-sessions-`)
  const open = async () => serveNode(await openNodeWithPlugins({ dir: `${folder.path}/data` }))
  const writes = Array.from({ length: 200 }, (_, at) => ({
    do: 'op',
    space: 's',
    key: 'n',
    operation: { type: 'counter', op: 'incr', by: 1 },
    once: at + 1,
  }))
  {
    await using it = await open()
    await using stream = await StreamClient.open(it.server.url)
    await stream.request({ do: 'session', session: 'session-1' })
    for (const write of writes) await stream.request(write)
  }
  {
    await using it = await open()
    await using stream = await StreamClient.open(it.server.url)
    expect(await stream.request({ do: 'session', session: 'session-1' })).toMatchObject({ ok: { kept: 200 } })
    for (const write of writes) expect(await stream.request(write)).toMatchObject({ ok: { replayed: true } })
    expect(it.node.space('s').counter('n').get().value).toBe(200)
    await stream.request({ do: 'session', session: 'session-1', confirmed: 200 })
  }
  await using it = await open()
  await using stream = await StreamClient.open(it.server.url)
  expect(await stream.request({ do: 'session', session: 'session-1' })).toMatchObject({ ok: { kept: 0 } })
})

test('a write that is retried with another token of the same agent is applied once', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
  const operation = { type: 'counter', op: 'incr', by: 1 }
  const writeAs = async (agent: string): Promise<unknown> => {
    const headers = { authorization: `Bearer ${tokens.create({ agent }).token}` }
    await using stream = await StreamClient.open(it.server.url, { headers })
    await stream.request({ do: 'session', session: 'session-1' })
    return (await stream.request({ do: 'op', space: 's', key: 'n', operation, once: 1 }))['ok']
  }
  expect(await writeAs('agent-7')).not.toHaveProperty('replayed')
  expect(await writeAs('agent-7')).toHaveProperty('replayed', true)
  expect(await writeAs('agent-8')).not.toHaveProperty('replayed')
  expect(it.node.space('s').counter('n').get().value).toBe(2)
})

test('a write is not resent to another node to check its durability, because that node would apply it', async () => {
  await using other = await serveNode(await openNodeWithPlugins({ memory: true }))
  const it = await serveNode(await openNodeWithPlugins({ memory: true }))
  let { url } = it.server
  const session = sessionAt(() => url)
  const operation = { type: 'counter', op: 'incr', by: 1 }
  const write = { do: 'op', space: 's', key: 'n', operation, wait: 'none', once: session.nextWrite() }
  expect(await session.request(write, 'write')).toMatchObject({ durable: false })
  url = other.server.url
  await it[Symbol.asyncDispose]()
  expect(await errorCode(session.request(write, 'write'))).toBe('outcome_unknown')
  expect(other.node.space('s').counter('n').get().value).toBe(0)
  await session.close(0)
})

test('a write that a closing node has not started goes to the next node', async () => {
  await using other = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: [it.server.url, other.server.url] })
  const waiting = Promise.withResolvers<void>()
  using _gate = vi.spyOn(Service.prototype, 'gateWrites').mockReturnValueOnce(() => {
    waiting.resolve()
    return new Promise(() => undefined)
  })
  const write = client.space('s').as({ basedOn: '' }).register('k').set(1)
  await waiting.promise
  await it.server.close()
  await write
  expect([it, other].map(({ node }) => node.space('s').register('k').get().value)).toEqual([undefined, 1])
})

test('rejected writes behind one that is not yet durable stay within the limit on retained responses', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const session = sessionAt(() => it.server.url)
  const operation = { type: 'counter', op: 'incr', by: 1 }
  const first = { do: 'op', space: 's', key: 'n', operation, once: session.nextWrite() }
  expect(await session.request({ ...first, wait: 'none' }, 'write')).toMatchObject({ durable: false })
  const head = '"space":"s"'
  const createGroup = (id: number, write: number): WriteGroup => new WriteGroup(session, 's', head, id, write)
  const rejected = Array.from({ length: limits.sessionResponses + 100 }, () =>
    errorCode(session.batch(head, '["n","counter","no",{}]', createGroup).durable),
  )
  await rejected[limits.sessionResponses / 2 - 1]
  expect(await session.request(first, 'write')).toMatchObject({ durable: true, replayed: true })
  expect(new Set(await Promise.all(rejected))).toEqual(new Set(['invalid_argument']))
  await session.close(0)
})

test('a write that is not yet durable is resent before those that wait for it', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const session = sessionAt(() => it.server.url)
  const operation = { type: 'counter', op: 'incr', by: 1 }
  const write = () => ({ do: 'op', space: 's', key: 'n', operation, once: session.nextWrite() })
  const first = write()
  expect(await session.request({ ...first, wait: 'none' }, 'write')).toMatchObject({ durable: false })
  const count = limits.sessionResponses / 2 + 10
  const others = Array.from({ length: count }, () => session.request(write(), 'write'))
  expect(await session.request(first, 'write')).toMatchObject({ durable: true, replayed: true })
  await Promise.all(others)
  expect(it.node.space('s').counter('n').get().value).toBe(1 + count)
  await session.close(0)
})

const writeRequest = { kind: 'write', settle: () => undefined } as const

test('a write that is resent after a crash precedes later ones', () => {
  const requests = new Requests(() => 0)
  const add = (text: string, write: number) =>
    requests.add({ ...writeRequest, id: requests.nextId(), text: JSON.stringify(text), write })
  const first = add('first', requests.nextWrite())
  add('second', requests.nextWrite())
  requests.frame()
  requests.onResponse(first.id, 'not durable yet')
  add('first again', 1)
  requests.lost()
  expect(JSON.parse(requests.frame())).toEqual(['first again', 'second'])
})

test('a client at its request limit still checks whether a write is durable', () => {
  const requests = new Requests(() => 0)
  const add = (write: number) => requests.add({ ...writeRequest, id: requests.nextId(), text: '{}', write })
  const first = add(requests.nextWrite())
  requests.frame()
  requests.onResponse(first.id, 'not durable yet')
  while (!requests.isFull) add(requests.nextWrite())
  expect(() => add(requests.nextWrite())).toThrow('requests are pending')
  add(1)
  expect(JSON.parse(requests.frame())).toHaveLength(limits.streamRequests)
})

test('a slow reader of a watch loses nothing: dropped events are requested again', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const here = it.node.space('s')
  here.register('begin').set(0)
  const watch = client.space('s').watch({ prefix: 'k' })
  await watch.ready
  const count = 5000
  for (let i = 0; i < count; i++) {
    here.register(`k${i}`).set(i)
    if (i % 100 === 99) await new Promise((resolve) => setImmediate(resolve))
    if (i === 2500) proxy.cut()
  }
  await client.space('s').register('k-last').set(1).durable
  const keys = new Set<string>()
  for await (const event of watch) {
    expect(event.kind).toBe('change')
    if (event.kind === 'change') keys.add(event.key)
    if (event.kind === 'change' && event.key === 'k-last') break
  }
  expect(keys.size).toBe(count + 1)
})

test('a watch whose starting token was lost reports a gap', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  it.node.space('s').register('old').set(1)
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  proxy.deaf = true
  const watch = client.space('s').watch()
  const conflicts = client.conflicts.watch()
  const write = client.space('s').register('new').set(1)
  while (!it.node.space('s').register('new').get().exists) await new Promise((resolve) => setTimeout(resolve, 5))
  proxy.cut()
  await write.durable
  it.node.space('s').register('last').set(1)
  expect((await watch.next()).value).toMatchObject({ kind: 'gap' })
  expect((await watch.next()).value).toMatchObject({ key: 'last' })
  expect((await conflicts.next()).value).toEqual({ change: 'gap' })
})

test('a watch ends when its signal aborts, its space is deleted or its client closes', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const client = await connect({ node: it.server.url })
  const space = client.space('s')
  await space.register('k').set(1).durable
  const stop = new AbortController()
  const [aborted, ended, closed] = [
    space.watch({ signal: stop.signal }),
    space.watch({ prefix: 'k' }),
    client.space('other').register('k').watch(),
  ]
  await Promise.all([aborted.ready, ended.ready, closed.ready])
  stop.abort()
  expect(await aborted.next()).toEqual({ done: true, value: undefined })
  await it.node.deleteSpace('s')
  expect(await ended.next()).toEqual({ done: true, value: undefined })
  await space.register('k').set(1).durable
  expect(await errorCode(space.watch({ since: 'nonsense' }).next())).toBe('invalid_token')
  await client.close()
  expect(await closed.next()).toEqual({ done: true, value: undefined })
})

test('[M9] a decision on a conflict is applied once, and an interrupted watch reports a gap', async () => {
  const [node, , { id }] = await clash((agent, join) =>
    openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join }),
  )
  await using it = await serveNode(node)
  await using proxy = await startProxy(it.server.port)
  await using client = await connect({ node: proxy.url })
  const watch = client.conflicts.watch()
  await watch.ready
  proxy.deaf = true
  const snoozed = client.conflicts.snooze(id, { forMs: 60_000 })
  while (node.conflicts.get(id)?.snoozed === undefined) await new Promise((resolve) => setTimeout(resolve, 5))
  const before = node.conflicts.get(id)?.snoozed
  proxy.cut()
  await snoozed.durable
  expect(node.conflicts.get(id)?.snoozed).toEqual(before)
  expect((await watch.next()).value).toEqual({ change: 'gap' })
  await client.conflicts.ack(id).durable
  expect((await watch.next()).value).toMatchObject({ change: 'acknowledged', id })
})
