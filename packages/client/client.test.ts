/** The client against a real node and server: it must behave like an embedded node, including after faults. */
import { once } from 'node:events'
import type { AddressInfo } from 'node:net'
import { createServer } from 'node:tls'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SkeinError } from '../../src/base/errors.ts'
import { limits } from '../../src/base/limits.ts'
import { serveNode, temporaryDir, type ServedNode } from '../../test/support/service/http/server.test-kit.ts'
import { handleOf } from '../../test/support/handle-of-type.ts'
import { defineSpace, type SpaceDefinition } from '../../src/open/define-space.ts'
import { openComposed } from '../../src/open/features.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { FaultyStore } from '../../test/support/store/faulty.test-kit.ts'
import type { Space } from '../../src/replica/space.ts'
import { TaskDispatcher } from '../../src/tasks/dispatcher/task-dispatcher.ts'
import type { TakenTask } from '../../src/tasks/task-queue-interface.ts'
import { openMemoryStore } from '../../src/store/memory-store.ts'
import { begin, type SkeinClient } from './client.ts'
import { errorCode, events } from '../../test/support/client/client.test-kit.ts'
import { targetOf } from './stream-connection.ts'
import { connect, dialFromNode } from './connect-from-node.ts'
import type { ClientTransaction } from './transaction.ts'
import type { StreamAddress } from './node-rotation.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

/** Forces the connect timeout, but only after the first dial has failed, however slow this machine is. */
async function connectingFails(node: string): Promise<SkeinError> {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  const { promise: dialled, resolve } = Promise.withResolvers<void>()
  const failure = connect({ node, onEvent: ({ kind }) => kind === 'disconnected' && resolve() }).catch(
    (error: SkeinError) => error,
  )
  await dialled
  vi.runOnlyPendingTimers()
  vi.useRealTimers()
  return (await failure) as SkeinError
}

const memory = () => openNodeWithPlugins({ memory: true, agent: 'node' })

test('the newest items of a long log are read without the rest, by a node and by a client', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const [embedded, remote] = [it.node.space('s').log<number>('l'), client.space('s').log<number>('l')]
  const all = Array.from({ length: 3000 }, (_, at) => at)
  expect([embedded.newest(2), await remote.newest(2)]).toEqual([[], []])
  for (let at = 0; at < all.length; at += 100) embedded.append(...all.slice(at, at + 100))
  for (const count of [1, 7, 2999, 3000, 5000]) {
    expect(embedded.newest(count)).toEqual(all.slice(-count))
    expect(await remote.newest(count)).toEqual(all.slice(-count))
  }
  expect(await client.space('s').read('l', 'log', { newest: 2 })).toMatchObject({ value: [2998, 2999] })
  for (const wrong of [0, 1.5, -1]) expect(() => embedded.newest(wrong)).toThrow(/newest must be a positive integer/)
  await expect(remote.newest(0)).rejects.toMatchObject({ code: 'invalid_argument' })
  it.node.space('s').record('r').set({ a: 1 })
  await expect(client.space('s').record('r').get({ newest: 1 })).rejects.toThrow(
    /newest requires a log, but r is a record/,
  )
})

test('a record that is too large for one response exists, and does not break a listing', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const space = it.node.space('s')
  for (let from = 0; from < limits.readCells + 5000; from += 5000) {
    space.record('large').set(Object.fromEntries(Array.from({ length: 5000 }, (_, at) => [`f${from + at}`, 1])))
  }
  space.register('small').set(1)
  expect(await client.space('s').has('large')).toBe(true)
  expect(await Array.fromAsync(client.space('s').entries())).toMatchObject([
    { key: 'large', type: 'record', failure: 'response_too_large' },
    { key: 'small', value: 1 },
  ])
})

test('every type reads the same as on an embedded node, both empty and written', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url, agent: 'agent-7' })
  const [embedded, remote] = [it.node.space('s'), client.space('s')]
  const types = [
    'register',
    'record',
    'counter',
    'set',
    'flag',
    'log',
    'list',
    'claim',
    'budget',
    'text',
    'doc',
  ] as const
  for (const type of types) {
    const read = await handleOf(remote, type, `empty-${type}`).get()
    expect(read, type).toEqual(handleOf(embedded, type, `empty-${type}`).get())
  }
  remote.register('register').set([1, { a: null }])
  remote.record('record').set({ a: 1, b: { c: 'x' }, gone: 1 })
  remote.record('record').unset('gone')
  remote.counter('counter').incr(3)
  remote.counter('counter').incr()
  remote.set('set').add('x', 'y', 'z')
  remote.set('set').remove('x')
  remote.set('set').removePermanently('y')
  remote.flag('flag').enable()
  remote.log('log').append(1, 2)
  remote.log('log').appendKeeping(2, 3)
  remote.list('list').insert(0, 'a', 'b', 'c')
  remote.list('list').move(0, 2)
  remote.list('list').remove(0, 1)
  const { fence } = await remote.claim('claim').acquire(60_000).result
  remote.claim('claim').renew(fence, 60_000)
  remote.budget('budget').grant(10)
  const { id } = await remote.budget('budget').reserve(4).result
  remote.budget('budget').settle(id, 3)
  remote.budget('budget').spend(1)
  remote.text('text').insert(0, 'hello')
  remote.text('text').delete(0, 1)
  remote.doc('doc').set(['a'], { b: 1 })
  for (const type of types) {
    // A read after a write sees it, although nothing was awaited in between.
    const { version, ...read } = await handleOf(remote, type, type).get()
    const { version: dots, ...own } = handleOf(embedded, type, type).get()
    expect(read, type).toEqual(own)
    expect(version.startsWith(dots), type).toBe(true)
    expect(read.by?.agent).toBe('agent-7')
    const siblings = await handleOf(remote, type, type).siblings()
    expect(siblings.length, type).toBe(handleOf(embedded, type, type).siblings().length)
    expect(await handleOf(remote, type, type).history()).toEqual(await handleOf(embedded, type, type).history())
  }
  expect((await Array.fromAsync(remote.entries())).map(({ key }) => key)).toEqual([...types].sort())
  expect((await Array.fromAsync(remote.entries('re'))).map(({ key }) => key)).toEqual(['record', 'register'])
  expect(await remote.read('counter')).toMatchObject({ type: 'counter', value: 4 })
  expect(await remote.read('nothing')).toBeUndefined()
  expect((await client.spaces()).map(({ name }) => name)).toEqual(['s'])
})

test('a receipt reports the outcome of the write', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  const receipt = space.register('k').set(1)
  expect(await receipt.changed).toBe(true)
  await receipt.durable
  expect(await receipt.version).toBe((await space.register('k').get()).version)
  expect(await receipt.reached({ peers: 0 })).toEqual([])
  expect(await errorCode(receipt.reached({ peers: 1, timeoutMs: 10 }))).toBe('replication_timeout')
  // Longer than the node's maximum wait for one request.
  const long = { peers: 1, timeoutMs: 10 * 60_000, signal: AbortSignal.timeout(100) }
  expect(await errorCode(receipt.reached(long))).toBe('aborted')
  expect(await space.register('k').set(1).changed).toBe(false)
  expect(await space.delete('k').changed).toBe(true)
  expect(await space.delete('k').changed).toBe(false)
  expect(await errorCode(space.budget('b').spend(1).durable)).toBe('budget_exceeded')
  expect(await errorCode(space.text('t').delete(undefined as never, 3).durable)).toBe('invalid_argument')
  expect(() => space.as({ ttlMs: -1 })).toThrow('ttlMs')
  const brief = space.as({ agent: 'scout', reason: 'probing' })
  await brief.register('k').set(2).durable
  expect((await space.register('k').history()).at(-1)).toMatchObject({ agent: 'scout', reason: 'probing' })
})

test('`reached` honours its timeout while the disk is stalled', async () => {
  const store = new FaultyStore(openMemoryStore())
  const node = await openComposed({
    store,
    agent: 'node',
    durability: 'memory',
    retention: { retentionMs: Infinity, retentionBytes: Infinity },
    cacheBytes: 2 ** 25,
    node: '00000000000000aa',
    randomId: () => '0000000000000001',
    now: Date.now,
  })
  await using it = await serveNode(node)
  await using client = await connect({ node: it.server.url })
  store.holdWrites()
  const receipt = client.space('s').register('k').set(1)
  expect(await errorCode(receipt.reached({ timeoutMs: 20 }))).toBe('replication_timeout')
  expect(await errorCode(receipt.reached({ signal: AbortSignal.abort() }))).toBe('aborted')
  store.release()
  expect(await receipt.reached({ peers: 0 })).toEqual([])
})

test('a transaction is one change, and can have preconditions', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  let held: Promise<{ readonly fence: number }> | undefined
  const receipt = space.transact(
    (tx) => {
      tx.record('t').set({ status: 'doing' })
      tx.counter('n').incr(2)
      held = tx.claim('c').acquire(1000)
      return 'taken'
    },
    { reason: 'taken' },
  )
  expect(await receipt.result).toBe('taken')
  expect(await held).toMatchObject({ fence: 1 })
  expect((await receipt.entries).map(({ key }) => key)).toEqual(['t', 'n', 'c'])
  const { version } = await space.record('t').get()
  const step = (status: string) =>
    space.as({ basedOn: { t: version } }).transact((tx) => {
      tx.record('t').set({ status })
      tx.counter('n').incr()
    })
  await step('done').durable
  expect(await errorCode(step('done twice').durable)).toBe('version_mismatch')
  expect((await space.counter('n').get()).value).toBe(3)
  expect(() => space.transact(5 as never)).toThrow('transact requires a function')
  const idle = space.transact(() => undefined)
  expect([await idle.changed, await idle.version, await idle.result, await idle.reached()]).toEqual([
    false,
    '',
    undefined,
    [],
  ])
  await idle.durable
  // Otherwise each would write a value derived from a promise.
  const misused: readonly ((tx: ClientTransaction) => unknown)[] = [
    (tx) => tx.counter('n').get(),
    (tx) => tx.record('t').siblings(),
    (tx) => tx.log('l').newest(1),
    (tx) => tx.record('t').watch(),
    (tx) => tx.claim('c').hold(() => undefined),
  ]
  for (const misuse of misused) {
    const writing = () => space.transact((tx) => [misuse(tx), tx.counter('n').incr()])
    expect(writing, String(misuse)).toThrow(/must await its reads|cannot be used in a transaction/)
  }
  expect((await space.counter('n').get()).value).toBe(3)
})

test('values that JSON would silently change are rejected, as are invalid names', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  const here = it.node.space('s')
  for (const value of [Number.NaN, Infinity, new Date(), '\ud800', [undefined], 1n, { a: () => 1 }]) {
    expect(() => space.register('k').set(value as never), typeof value).toThrow(SkeinError)
    expect(() => here.register('k').set(value as never), typeof value).toThrow(SkeinError)
  }
  expect(() => space.register('k').set(new Uint16Array(1) as never)).toThrow(/not JSON data/)
  for (const value of ['日'.repeat(90_000), [new Uint8Array(300_000)]]) {
    const advice = /^k: a value must have at most 262144 bytes, not \d+: cut it into smaller parts/
    expect(() => space.register('k').set(value)).toThrow(advice)
    expect(() => space.record('k').set({ a: { value } })).toThrow(advice)
    expect(() => space.transact((tx) => tx.log('k').append(value))).toThrow(advice)
  }
  // The node would close the connection for a request above its limit in bytes.
  const parts = Array.from({ length: 10 }, () => '日'.repeat(80_000))
  await expect(space.log('k').append(...parts).durable).rejects.toMatchObject({
    code: 'too_large',
    message: expect.stringContaining('entry "k" in space "s"') as string,
  })
  expect(() => space.register('')).toThrow(SkeinError)
  expect(() => client.space('x'.repeat(200))).toThrow(SkeinError)
  expect(() => space.watch({ colour: 'red' } as never)).toThrow(/colour is not an option/)
})

test('an error about a value gives its path', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  class Plan {
    readonly cost = Number.NaN
  }
  const rejected = [
    [{ owner: undefined, steps: [{ by: 'a7' }, { due: new Date() }] }, 'fields.steps.1.due: a Date is not JSON data'],
    [{ plan: { was: '\ud800' } }, 'fields.plan.was: string contains a lone surrogate'],
    [{ plan: new Plan() }, 'fields.plan: a Plan is not JSON data'],
    [{ tags: ['a', undefined] }, 'fields.tags.1: a value of type undefined cannot be stored; send JSON data'],
    [{ plan: JSON.parse('{"__proto__":1}') as unknown }, 'fields.plan: a field must not be named __proto__'],
  ] as const
  for (const [fields, message] of rejected) {
    for (const space of [it.node.space('s'), client.space('s')]) {
      expect(() => space.record('k').set(fields as never)).toThrow(message)
      expect(() => space.transact((tx) => tx.record('k').set(fields as never))).toThrow(message)
    }
  }
})

test('every caller that waited for capacity can use it, however many waited', { tags: 'nightly' }, async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const counter = client.space('s').counter('n')
  const count = 2 * limits.clientRequests + 1
  const increment = async (): Promise<void> => {
    await client.waitForCapacity()
    counter.incr()
  }
  await Promise.all(Array.from({ length: count }, increment))
  await client.flush()
  expect((await counter.get()).value).toBe(count)
})

test(
  'many writes in one tick share a few frames, and those above the limit fail as busy',
  { tags: 'nightly' },
  async () => {
    await using it = await serveNode(await memory())
    await using client = await connect({ node: it.server.url })
    const counter = client.space('s').counter('n')
    const write = (): number => {
      for (let count = 0; ; count++) {
        try {
          counter.incr()
        } catch (error) {
          expect(error).toMatchObject({ code: 'busy', retryable: true })
          return count
        }
      }
    }
    expect(write()).toBe(limits.clientRequests)
    expect(await errorCode(counter.get())).toBe('busy')
    await client.waitForCapacity()
    counter.incr()
    await client.flush()
    expect(client.pending).toBe(0)
    expect((await counter.get()).value).toBe(limits.clientRequests + 1)
  },
)

test('a write that is rejected before it is sent does not delay later ones', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const space = client.space('s')
  expect(await errorCode(space.text('k').insert(0, '日'.repeat(800_000)).durable)).toBe('too_large')
  const count = limits.sessionResponses
  for (let i = 0; i < count; i++) space.counter('n').incr()
  await client.flush()
  expect(it.node.space('s').counter('n').get().value).toBe(count)
})

test('a signal aborts a read, and a write that was not sent', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const stop = new AbortController()
  const space = client.space('s')
  const read = space.register('k').get({ signal: stop.signal })
  const write = space.as({ signal: stop.signal }).register('k').set(1)
  stop.abort()
  expect(await errorCode(read)).toBe('aborted')
  expect(await errorCode(write.durable)).toBe('aborted')
  expect((await space.register('k').get()).exists).toBe(false)
  expect(await errorCode(space.register('k').get({ signal: stop.signal }))).toBe('aborted')
  expect(await errorCode(connect({ node: it.server.url, signal: stop.signal }))).toBe('aborted')
})

test('a task that is added after its worker has stopped waiting is left for the next one', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const { tasks } = client.space('s')
  const stop = new AbortController()
  const waiting = tasks.next(['pay'], { waitMs: 20_000, signal: stop.signal })
  await tasks.add('other/1', { input: 1 })
  stop.abort()
  expect(await waiting).toBeUndefined()
  await tasks.add('pay/1', { input: 1, effect: {} })
  expect(await tasks.next(['pay'])).toMatchObject({ id: 'pay/1', fence: 1 })
})

test('[TA5] a task is reassigned soon after its worker disconnects, unless the worker sends a heartbeat', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  const left = vi.spyOn(TaskDispatcher.prototype, 'workerDisconnected')
  onTestFinished(() => left.mockRestore())
  const { tasks } = it.node.space('s')
  for (const id of ['review/1', 'review/2', 'review/3']) await tasks.add(id, { input: 1 })
  await tasks.add('pay/1', { input: 1, effect: {} })
  const client = await connect({ node: it.server.url })
  const names = ['review', 'pay']
  const taken: (TakenTask | undefined)[] = []
  for (let at = 0; at < 4; at++) taken.push(await client.space('s').tasks.next(names, { waitMs: 30_000 }))
  const attemptAt = (id: string): string => taken.find((task) => task?.id === id)?.attempt ?? ''
  await client.space('s').tasks.finish('review/3', attemptAt('review/3'), { result: 1 })
  await client.close()
  await expect.poll(() => left.mock.calls.map(([id]) => id).sort()).toEqual(['pay/1', 'review/1', 'review/2'])

  const { dispatcher } = await it.node.tasks.of(it.node.replica.find('s') as Space)
  const steps = ['review/1', 'review/2'].map((id) => dispatcher.workerDisconnected(id, attemptAt(id)))
  // A third of the lease, plus the time to reconnect.
  for (const step of steps) expect(step.next().value).toEqual({ kind: 'time', ms: 13_000, isUnattended: true })
  await tasks.heartbeat('review/2', attemptAt('review/2'))
  for (const step of steps) step.next()
  const ends = ['review/1', 'review/2'].map(async (id) => (await tasks.get(id))?.attempts[0]?.end)
  expect(await Promise.all(ends)).toEqual(['lost', 'running'])
  // An effect keeps its whole lease.
  expect(dispatcher.workerDisconnected('pay/1', attemptAt('pay/1')).next().done).toBe(true)
})

test('a token determines the agent and its permissions', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const { token } = tokens.create({
    agent: 'agent-7',
    grants: [{ space: 's', prefix: '', permissions: ['read', 'write'] }],
  })
  expect(await errorCode(connect({ node: it.server.url }))).toBe('unauthenticated')
  await using client = await connect({ node: it.server.url, token })
  await client.space('s').register('k').set(1).durable
  expect((await client.space('s').register('k').get()).by?.agent).toBe('agent-7')
  expect(await errorCode(client.space('other').register('k').set(1).durable)).toBe('forbidden')
  expect(await errorCode(events(client.space('other').watch(), 1))).toBe('forbidden')
})

test('a token may end with a newline, and an invalid one does not crash the process', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const { token } = tokens.create({ agent: 'agent-7' })
  await using client = await connect({ node: it.server.url, token: `${token}\n` })
  expect(client.state).toBe('connected')
  for (const wrong of [`${token}\n${token}`, 'é']) {
    expect(await errorCode(connect({ node: it.server.url, token: wrong }))).toBe('invalid_argument')
  }
})

test('a token that is temporarily unavailable is requested again', async () => {
  const tokens = ['first', undefined, 'third']
  const token = (): string => {
    const next = tokens.shift()
    if (next === undefined) throw new Error('its file is being replaced')
    return next
  }
  await using folder = await temporaryDir()
  const store = new TokenStore(folder.path('tokens.json'))
  const find = vi.spyOn(store, 'find').mockReturnValue({ id: 'token:a', agent: 'agent-7', grants: undefined })
  const before = await serveNode(await memory(), { tokens: store })
  await using client = await connect({ node: before.server.url, token })
  await before[Symbol.asyncDispose]()
  await using _it = await serveNode(await memory(), { tokens: store, port: before.server.port })
  await client.space('s').register('k').set(1).durable
  expect(find.mock.lastCall?.[0]).toBe('third')
})

test('the rules of a definition are declared once, before the next write; an agent without admin permission can use the same ones', async () => {
  await using folder = await temporaryDir()
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(await memory(), { tokens })
  const orders = defineSpace({ rules: [{ rule: 'field' }], version: 2, approvers: ['ada'], due: { high: 1000 } })
  const everywhere = { space: '*', prefix: '' }
  const owner = tokens.create({ agent: 'owner', grants: [{ ...everywhere, permissions: ['read', 'write', 'admin'] }] })
  const worker = tokens.create({ agent: 'worker', grants: [{ ...everywhere, permissions: ['read', 'write'] }] })
  const declare = (client: SkeinClient, definition: SpaceDefinition): Promise<void> => {
    client.space('s', definition).register('k').set(1)
    return client.flush()
  }
  await using second = await connect({ node: it.server.url, token: worker.token })
  await declare(second, orders)
  expect(it.node.conflicts.rules('s').version).toBe(0)
  await using first = await connect({ node: it.server.url, token: owner.token })
  await declare(first, orders)
  expect(it.node.conflicts.rules('s')).toMatchObject({ version: 2, rules: [{ rule: 'field' }], approvers: ['ada'] })
  await declare(second, orders)
  expect(await errorCode(declare(first, defineSpace({ rules: [], version: 2 })))).toBe('rules_superseded')
  // An agent of an older release keeps working under the newer rules.
  await declare(first, defineSpace({ rules: [], version: 1 }))
  await declare(second, defineSpace({ rules: [], version: 1 }))
  expect(it.node.conflicts.rules('s').version).toBe(2)
})

test('a reserve that is aborted after the node has applied it is refunded', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const atNode = it.node.space('s').budget('b')
  await atNode.grant(100)
  const stop = new AbortController()
  const budget = client.space('s').as({ signal: stop.signal }).budget('b')
  await budget.reserve(1)
  await using changes = it.node.space('s').watchKey('b')
  const outcome = errorCode(budget.reserve(10).durable)
  await changes.next()
  stop.abort()
  await client.flush()
  expect([await outcome, atNode.get().value.held]).toEqual(['aborted', 1])
})

test('rules are redeclared after the space is deleted, and on another node', async () => {
  const rulesAt = (it: ServedNode): number => it.node.conflicts.rules('s').version
  const orders = defineSpace({ rules: [{ rule: 'field' }], version: 2 })
  await using second = await serveNode(await memory())
  await using first = await serveNode(await memory())
  let { url } = first.server
  const resolveAddress = (): Promise<StreamAddress> => Promise.resolve({ target: targetOf(url), token: undefined })
  await using client = await begin(dialFromNode, [resolveAddress], {})
  const write = () => client.space('s', orders).register('k').set(1).durable
  await write()
  await client.deleteSpace('s')
  await write()
  expect(rulesAt(first)).toBe(2)
  url = second.server.url
  await first.server.close()
  await client.space('s').register('k').set(2).durable
  await client.flush()
  expect(rulesAt(second)).toBe(2)
})

test('a client reads the status of the node, verifies it against its peers, and deletes spaces', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  await client.space('s').register('k').set(1).durable
  expect(await client.status()).toMatchObject({ node: it.node.id, state: 'open', spaces: [{ name: 's' }], peers: [] })
  expect(await client.verify({ space: 's' })).toMatchObject([{ space: 's', peers: [] }])
  expect(await client.deleteSpace('s')).toBe(true)
  expect(await client.spaceNames()).toEqual([])
  expect(await client.deleteSpace('s')).toBe(false)
})

test.each(['/tmp/data', './data', 'var/data', '~/.skein'])('the directory %s is not taken for a host', async (node) => {
  await expect(connect({ node, timeoutMs: 100 })).rejects.toThrow('a path must be like unix:')
})

test('connecting to a missing node fails with the reason', async () => {
  expect(await errorCode(connect({ node: 'http://127.0.0.1:1', timeoutMs: 200 }))).toBe('peer_unreachable')
  expect(await errorCode(connect({ node: 'ftp://127.0.0.1:1' }))).toBe('invalid_argument')
  for (const node of ['unix:/nowhere/node.sock', 'unix:nowhere/node.sock']) {
    expect(await errorCode(connect({ node, timeoutMs: 100 })), node).toBe('peer_unreachable')
  }
})

test('TLS sends the server name (SNI)', async () => {
  let named: string | undefined
  const SNICallback = (name: string, done: (error: Error) => void): void => {
    named = name
    done(new Error('no certificate'))
  }
  await using server = createServer({ SNICallback }).listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = server.address() as AddressInfo
  expect(await connectingFails(`https://localhost:${port}`)).toMatchObject({ code: 'peer_unreachable' })
  expect(named).toBe('localhost')
})

test('connecting without a timeout waits until the signal aborts', async () => {
  const signal = AbortSignal.timeout(100)
  expect(await errorCode(connect({ node: 'http://127.0.0.1:1', timeoutMs: Infinity, signal }))).toBe('aborted')
})

test('a closed client rejects calls', async () => {
  await using it = await serveNode(await memory())
  const client = await connect({ node: it.server.url })
  const space = client.space('s')
  const last = space.register('k').set(1)
  await client.close()
  await last.durable
  expect(it.node.space('s').register('k').get().value).toBe(1)
  expect(() => space.register('k').set(2)).toThrow(SkeinError)
  expect(await errorCode(space.register('k').get())).toBe('closed')
  expect(client.state).toBe('closed')
  await client.close()
})

test('connecting to the peer port fails with a hint about the HTTP port', async () => {
  await using node = await openNodeWithPlugins({ memory: true, listen: 'ws://127.0.0.1:0' })
  const [address = ''] = node.status().addresses
  expect((await connectingFails(address.replace('ws:', 'http:'))).message).toMatch(/HTTP port.*7401/)
})

test('a spend waits for escrow rights, and is rejected at once if the whole fleet has too few', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  const tokens = client.space('s').budget('tokens')
  const reserved = tokens.reserve(7, { waitMs: 30_000 })
  // Requests are handled in order, so the first try has been rejected when this one returns.
  await client.space('s').counter('n').incr()
  await it.node.space('s').budget('tokens').grant(10)
  await tokens.settle((await reserved).id, 4).durable
  await expect(tokens.spend(7, { waitMs: 60_000 })).rejects.toThrow(
    /7 requested, .* 6 in the whole fleet; ask an operator to grant more/,
  )
})

test('a client finds the node that `skein run` names in the environment', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv('SKEIN_NODE', it.server.url)
  vi.stubEnv('SKEIN_AGENT', 'job')
  const client = await connect()
  await client.space('fleet').record('t-1').set({ status: 'done' }).durable
  expect(it.node.space('fleet').record('t-1').get().by?.agent).toBe('job')
  await client.close()
})

test('a client lists more spaces than fit on a page', async () => {
  await using it = await serveNode(await memory())
  await using client = await connect({ node: it.server.url })
  for (let job = 0; job < 1001; job++) it.node.space(`job-${job}`)
  expect(new Set(await client.spaceNames()).size).toBe(1001)
})
