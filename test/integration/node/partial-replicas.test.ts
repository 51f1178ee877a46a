/** A node that lacks a space, or part of one, gives no wrong answers, and dropping a space loses nothing. */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { connect } from '../../../packages/client/connect-from-node.ts'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { Fleet } from '../../../src/node/fleet/replication/replication-progress.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode } from '../../../src/open/open.ts'
import { Replica } from '../../../src/replica/replica.ts'
import { createHttp } from '../../../src/service/http/create-http-api.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { hasPython, pythonCommand, pythonEnvironment } from '../../support/python.test-kit.ts'
import { requesterOf, temporaryDir } from '../../support/service/http/server.test-kit.ts'

const listen = 'ws://127.0.0.1:0'

afterEach(() => void vi.restoreAllMocks())

async function serve(node: SkeinNode) {
  const server = await createHttp({ node, auth: 'none', port: 0 })
  const { url } = server
  const request = requesterOf(url)
  const mcp = async (name: string, args: object): Promise<string> => {
    const body = { jsonrpc: '2.0', id: 1, method: 'tools/call', params: { name, arguments: args } }
    const headers = { accept: 'application/json, text/event-stream' }
    return JSON.stringify((await request('POST', '/mcp?tools=work', { body, headers })).body)
  }
  const cli = (...args: string[]) => skein(args, { environment: { SKEIN_NODE: url } })
  return { url, request, mcp, cli, [Symbol.asyncDispose]: () => server.close() }
}

async function python(program: string): Promise<string> {
  const args = ['-c', `import skein_client as s\n${program}`]
  return (await promisify(execFile)(pythonCommand, args, { env: pythonEnvironment })).stdout
}

function withCode(code: string): Error {
  return expect.objectContaining({ code }) as Error
}

/** Makes all nodes reject the deltas of peers, until the returned function is called. */
function stallReplication(): () => void {
  const spy = vi.spyOn(Replica.prototype, 'receive').mockReturnValue('full')
  return () => spy.mockRestore()
}

test('[FL3] synced waits for a write that a peer has acknowledged, but has only in its redo log', async () => {
  await using fleet = await cluster(2)
  const [writer, reader] = fleet.nodes
  await writer.space('s').counter('n').incr()
  await Promise.all([writer.synced(), reader.synced()])
  const resume = stallReplication()
  await writer.space('s').counter('n').incr()
  await expect(reader.synced({ timeoutMs: 300 })).rejects.toMatchObject({ code: 'replication_timeout' })
  resume()
  await reader.synced()
  expect(reader.space('s').counter('n').get().value).toBe(2)
})

describe('a space that is not held', () => {
  const partial = () => cluster(2, { node: (index) => (index === 1 ? { spaces: ['mine'] } : {}) })

  /** `synced` waits only for holders, and the other node learns of the space later. */
  async function createOrders(full: SkeinNode, other: SkeinNode): Promise<void> {
    await full.space('orders').record('o-1').set({ status: 'paid' })
    await expect.poll(() => other.held.notHeld('orders').message).toContain('held by node-0')
  }

  test('[S3] is rejected by every interface, and no write pulls it in', async () => {
    await using fleet = await partial()
    const [full, other] = fleet.nodes
    await createOrders(full, other)
    const holders = [{ node: full.id, name: 'node-0' }]
    const notHeld = { code: 'not_held', details: { space: 'orders', holders } }

    expect(() => other.space('orders')).toThrow(expect.objectContaining(notHeld))
    await expect(other.deleteSpace('orders')).rejects.toMatchObject(notHeld)
    {
      await using http = await serve(other)
      for (const path of ['/v1/spaces/orders/entries/o-1', '/v1/spaces/orders/entries', '/v1/watch?space=orders'])
        expect(await http.request('GET', path), path).toMatchObject({ status: 421, body: notHeld })
      const body = { type: 'record', op: 'set', fields: { status: 'new' } }
      for (const headers of [{}, { 'idempotency-key': 'k' }]) {
        const response = await http.request('POST', '/v1/spaces/orders/entries/o-1/ops', { body, headers })
        expect(response.body).toMatchObject(notHeld)
      }
      expect((await http.request('PUT', '/v1/spaces/orders', { body: {} })).body).toMatchObject(notHeld)

      await using client = await connect({ node: http.url })
      const orders = client.space('orders')
      await expect(orders.record('o-1').get()).rejects.toMatchObject(notHeld)
      await expect(orders.record('o-1').set({ status: 'new' }).durable).rejects.toMatchObject(notHeld)
      await expect(orders.watch().ready).rejects.toMatchObject(notHeld)
      await expect(orders.tasks.add('ship/1', { input: 1 })).rejects.toMatchObject(notHeld)
      await expect(orders.tasks.next(['ship'])).rejects.toMatchObject(notHeld)
      await expect(orders.presence.set('here')).rejects.toMatchObject(notHeld)

      const { code, err } = await http.cli('get', 'orders', 'o-1')
      expect([code, err]).toEqual([1, expect.stringContaining('held by node-0')])
      expect(await http.mcp('history', { space: 'orders', key: 'o-1' })).toContain('held by node-0')
    }

    // Without a peer, the node cannot know that the space exists. It still must not create it.
    await fleet.partition([0], [1], { mode: 'reset' })
    const restarted = await fleet.restart(1)
    expect(() => restarted.space('orders')).toThrow(withCode('not_held'))
    restarted.space('mine').counter('n').incr()
    await fleet.heal()
    await fleet.converged()
    expect(await restarted.spaceNames()).toEqual(['mine'])
    expect(full.space('orders').record('o-1').get().value).toEqual({ status: 'paid' })
  })

  test('[S4] is served by a holder that the client is configured for, in order and exactly once', async ({ skip }) => {
    await using fleet = await partial()
    const [full, other] = fleet.nodes
    await createOrders(full, other)
    await using holder = await serve(full)
    await using main = await serve(other)
    await using client = await connect({ node: [main.url, 'http://127.0.0.1:9', holder.url] })

    const orders = client.space('orders')
    const watch = orders.watch({ prefix: 'events' })
    for (let at = 0; at < 150; at++) orders.log('events').append(at)
    orders.transact((tx) => tx.log('events').append(150))
    const expected = Array.from({ length: 151 }, (_, at) => at)
    expect((await orders.log('events').get()).value).toEqual(expected)
    expect((await watch.next()).value).toMatchObject({ key: 'events' })
    watch.close()

    // Later requests skip the main node.
    const check = vi.spyOn(other.held, 'check')
    await orders.counter('n').incr().durable
    expect((await orders.record('o-1').get()).value).toEqual({ status: 'paid' })
    expect(check).not.toHaveBeenCalled()
    await client.space('mine').counter('n').incr().durable
    await client.synced()
    await expect(client.space('nowhere').counter('n').get()).rejects.toMatchObject({ code: 'not_held' })

    const closing = await connect({ node: [main.url, holder.url] })
    closing.space('orders').counter('n').incr()
    await closing.close()
    expect(full.space('orders').counter('n').get().value).toBe(2)
    expect(await other.spaceNames()).toEqual(['mine'])

    skip(!hasPython, 'the Python of the tests is not installed')
    const program = `
try: s.connect("${main.url}").space("orders").read("o-1")
except s.SkeinError as error: print(error.code, error.details["holders"][0]["name"])
orders = s.connect(["${main.url}", "http://127.0.0.1:9", "${holder.url}"]).space("orders")
orders.record("o-1").set({"status": "sent"})
print(orders.as_(local=True).read("o-1").value)`
    expect(await python(program)).toBe("not_held node-0\n{'status': 'sent'}\n")
  })
})

describe('a first catch-up', () => {
  test(
    '[S5] never reports an entry as absent, and clients retry until it ends',
    { tags: 'nightly' },
    async ({ skip }) => {
      skip(!hasPython, 'the Python of the tests is not installed')
      await using folder = await temporaryDir()
      await using first = await openNode({ memory: true, listen })
      first.space('orders').record('o-1').set({ status: 'paid' })
      first.space('orders').claim('lock').acquire(600_000)
      await first.space('orders').tasks.add('ship/1', { input: 1 })
      const options = { dir: folder.path('data'), join: first.status().addresses, agent: 'late', joinTimeoutMs: 0 }
      const resume = stallReplication()
      // The catch-up is interrupted by a restart, and continues afterwards.
      // With `joinTimeoutMs: 0`, a node may open before it has found its fleet, and it accepts no write until then.
      const fetching = async (opened: SkeinNode): Promise<SkeinNode> => {
        await expect
          .poll(() => opened.status().membership)
          .toEqual({ state: 'catching-up', reason: 'it is still fetching 1 space' })
        return opened
      }
      await (await fetching(await openNode(options))).close()
      await using node = await fetching(await openNodeWithPlugins(options))

      const orders = node.space('orders')
      expect(() => orders.record('o-1').get()).toThrow(withCode('catching_up'))
      expect(() => orders.has('o-1')).toThrow(withCode('catching_up'))
      expect(() => orders.delete('o-1')).toThrow(withCode('catching_up'))
      expect(() => orders.claim('lock').acquire(1_000)).toThrow(withCode('catching_up'))
      expect(() => orders.transact((tx) => tx.claim('lock').acquire(1_000))).toThrow(withCode('catching_up'))
      expect(() => orders.budget('eur').grantOnce(1)).toThrow(withCode('catching_up'))
      expect(orders.as({ local: true }).record('o-1').get().exists).toBe(false)
      expect(await orders.tasks.next(['ship'])).toBeUndefined()
      await orders.record('o-2').set({ status: 'new' }).durable
      expect(orders.record('o-2').get().exists).toBe(true)

      await using http = await serve(node)
      const path = '/v1/spaces/orders/entries/o-1'
      const catchingUp = { status: 503, body: { code: 'catching_up', retryable: true } }
      const create = {
        body: { type: 'record', op: 'set', fields: { status: 'new' } },
        headers: { 'if-none-match': '*' },
      }
      expect(await http.request('GET', path)).toMatchObject(catchingUp)
      expect(await http.request('GET', '/v1/spaces/orders/entries')).toMatchObject(catchingUp)
      expect(await http.request('POST', `${path}/ops`, create)).toMatchObject(catchingUp)
      const reports = [
        '/v1/budgets?space=orders',
        '/v1/budgets/orders/eur',
        '/v1/conflicts?space=orders',
        '/v1/activity?space=orders',
        '/v1/agents?space=orders',
      ]
      for (const report of reports) expect.soft(await http.request('GET', report), report).toMatchObject(catchingUp)
      const counts = await http.request('POST', '/v1/call/taskCounts', { body: { space: 'orders' } })
      expect.soft(counts).toMatchObject(catchingUp)
      await expect(orders.purge('o-1', { timeoutMs: 0 })).rejects.toMatchObject({ code: 'catching_up' })
      expect((await http.request('GET', `${path}?local=true`)).status).toBe(404)
      expect((await http.cli('ls', 'orders', '--local')).out).toContain('o-2')
      await using client = await connect({ node: http.url })
      expect((await client.space('orders').as({ local: true }).record('o-1').get()).exists).toBe(false)

      const rejections = vi.spyOn(node.firstCatchUp, 'check')
      const askedFor = (): unknown[] => [...new Set(rejections.mock.calls.map(([, key]) => key))]
      const pending = Promise.all([
        client.space('orders').record('o-1').get(),
        client
          .space('orders')
          .claim('lock')
          .acquire(1_000)
          .result.catch((error: unknown) => error),
        http.cli('get', 'orders', 'from-cli'),
        http.mcp('history', { space: 'orders', key: 'from-mcp' }),
        python(`print(s.connect("${http.url}").space("orders").read("from-python"))`),
        Array.fromAsync(orders.entries('o-'), ({ key }) => key),
        orders.tasks.add('ship/1', { input: 1 }),
      ])
      const keys = ['o-1', 'lock', 'from-cli', 'from-mcp', 'from-python']
      await expect.poll(askedFor, { timeout: 20_000 }).toEqual(expect.arrayContaining(keys))
      resume()
      expect(await pending).toMatchObject([
        { value: { status: 'paid' } },
        { code: 'claim_held' },
        { out: 'orders has no entry from-cli\n' },
        expect.not.stringContaining('still fetching'),
        'None\n',
        ['o-1', 'o-2'],
        false,
      ])
      expect(orders.record('o-3').get().exists).toBe(false)
    },
  )

  test(
    '[S5] does not let the requests of a client overtake a write that it must retry',
    { tags: 'nightly', timeout: 60_000 },
    async () => {
      await using first = await openNode({ memory: true, listen })
      first.space('orders').record('o-1').set({ status: 'paid' })
      const resume = stallReplication()
      await using node = await openNode({ memory: true, join: first.status().addresses, joinTimeoutMs: 0 })
      await using http = await serve(node)
      await using client = await connect({ node: http.url })
      const orders = client.space('orders')
      await orders.counter('n').incr().durable

      const before = orders.record('o-1').get()
      orders.delete('o-1')
      const replaced = orders.record('o-1').set({ note: 'new' }).durable
      orders.counter('n').incr()
      const after = orders.counter('n').get()
      // Other spaces are not held up.
      await client.space('other').counter('n').incr().durable
      resume()
      await replaced
      await client.flush()
      expect(node.space('orders').record('o-1').get().value).toEqual({ note: 'new' })
      expect([(await before).value, (await after).value]).toEqual([{ status: 'paid' }, 2])
    },
  )

  test(
    '[S6] does not hold up a client behind a write that it has aborted',
    { tags: 'nightly', timeout: 60_000 },
    async () => {
      await using first = await openNode({ memory: true, listen })
      first.space('orders').record('o-1').set({ status: 'paid' })
      const resume = stallReplication()
      await using node = await openNode({ memory: true, join: first.status().addresses, joinTimeoutMs: 0 })
      await using http = await serve(node)
      await using client = await connect({ node: http.url })
      const stop = new AbortController()
      const aborted = client.space('orders').as({ signal: stop.signal }).delete('o-1').durable
      const later = client.space('orders').counter('n').incr().durable
      await client.space('other').counter('n').incr().durable
      stop.abort()
      // The outcome is known if the abort falls between two attempts.
      await expect(aborted).rejects.toMatchObject({
        code: expect.stringMatching(/^(aborted|outcome_unknown)$/) as string,
      })
      await later
      resume()
    },
  )

  test(
    '[S5] does not end by syncing with another node that has just joined',
    { tags: 'nightly', timeout: 60_000 },
    async () => {
      await using first = await openNode({ memory: true, listen })
      first.space('orders').record('o-1').set({ status: 'paid' })
      stallReplication()
      const open = () => openNode({ memory: true, listen, join: first.status().addresses, joinTimeoutMs: 0 })
      const nodes = await Promise.all([open(), open()])
      await using node = nodes[0]
      await using _other = nodes[1]
      await expect.poll(() => node.firstCatchUp.obstacle?.reason).toContain('still fetching 1 space')
      await expect(node.synced({ peers: 1, timeoutMs: 2_000 })).rejects.toThrow('still fetching 1 space')
      expect(() => node.space('orders').has('o-1')).toThrow(withCode('catching_up'))
    },
  )

  test('[S5] does not list spaces before the node knows which exist', async () => {
    await using first = await openNode({ memory: true, listen })
    const answered = Promise.withResolvers<void>()
    vi.spyOn(Fleet.prototype, 'discover').mockReturnValue(answered.promise)
    await using node = await openNode({ memory: true, join: first.status().addresses, joinTimeoutMs: 0 })
    await using http = await serve(node)
    for (const path of ['/v1/spaces', '/v1/conflicts', '/v1/conflicts/c1', '/v1/find?text=o-1'])
      expect((await http.request('GET', path)).body, path).toMatchObject({ code: 'catching_up' })
    answered.resolve()
    expect((await http.request('GET', '/v1/spaces')).status).toBe(200)
  }, 60_000)

  test('[S6] does not stop a write right after joining', async () => {
    await using first = await openNode({ memory: true, listen })
    first.space('orders').record('o-1').set({ status: 'paid' })
    await using joined = await openNode({ memory: true, join: first.status().addresses })
    joined.space('orders').counter('n').incr()
    joined.space('new').counter('n').incr()
    await joined.synced()
    expect(joined.space('orders').record('o-2').get().exists).toBe(false)
    expect(first.space('new').counter('n').get().value).toBe(1)
  })

  test('[S6] is suspended while no holder is linked, and resumes with the link', async () => {
    await using fleet = await cluster(2)
    const [holder, late] = fleet.nodes
    await fleet.partition([0], [1], { mode: 'reset' })
    await expect.poll(() => late.machine.links.count).toBe(0)
    await holder.space('orders').record('o-1').set({ status: 'paid' }).durable
    const resume = stallReplication()
    const read = (): unknown => {
      try {
        return late.replica.find('orders') && late.space('orders').record('o-1').get().exists
      } catch (error) {
        return (error as { code: string }).code
      }
    }
    const wait = { timeout: 20_000 }
    await fleet.heal()
    await expect.poll(read, wait).toBe('catching_up')
    await fleet.partition([0], [1], { mode: 'reset' })
    await expect.poll(read, wait).toBe(false)
    await fleet.heal()
    await expect.poll(read, wait).toBe('catching_up')
    resume()
    await expect.poll(read, wait).toBe(true)
  }, 60_000)
})

describe('dropping a space', () => {
  test('[S7] removes it from one node, keeps its writes and budget, and can be undone', async () => {
    await using folder = await temporaryDir()
    await using holder = await openNode({ dir: folder.path('holder'), listen, name: 'holder' })
    const options = { dir: folder.path('dropper'), join: holder.status().addresses }
    const origins = new Set<string>()
    {
      await using node = await openNode(options)
      const orders = node.space('orders')
      orders.budget('eur').grant(100)
      orders.counter('n').incr(5)
      origins.add(node.replica.origin)
      await using http = await serve(node)
      expect((await http.cli('spaces', 'drop', 'orders')).out).toBe(
        'dropped orders from this node; holder keeps a copy\n',
      )
      expect(holder.space('orders').counter('n').get().value).toBe(5)
      holder.space('orders').budget('eur').spend(100)
      expect(() => orders.counter('n').get()).toThrow(withCode('not_held'))
      expect(() => orders.counter('n').incr()).toThrow(withCode('not_held'))
      await holder.synced()
      expect(await node.spaceNames()).toEqual([])
    }
    {
      await using node = await openNode({ ...options })
      expect(() => node.space('orders')).toThrow('held by holder')
      expect(node.replica.tombstones.size).toBe(0)
    }
    await using node = await openNode({ ...options, spaces: ['*', 'orders'] })
    expect(origins).not.toContain(node.replica.origin)
    await node.space('orders').counter('n').incr().reached()
    expect(holder.space('orders').counter('n').get().value).toBe(6)
    await expect(node.dropSpace('orders')).rejects.toThrow('remove the name')
  }, 60_000)

  test('[S8] is rejected for the last copy, and for writes that no other host has', async () => {
    await using fleet = await cluster(3, { node: (index) => [{}, {}, { memory: true }][index] ?? {} })
    const [node] = fleet.nodes
    await node.space('orders').counter('n').incr().reached()

    const resume = stallReplication()
    node.space('orders').counter('n').incr()
    await expect(node.dropSpace('orders', { timeoutMs: 300 })).rejects.toMatchObject({ code: 'replication_timeout' })
    resume()

    await fleet.stop(1)
    await expect(node.dropSpace('orders')).rejects.toMatchObject({
      code: 'last_copy',
      message: expect.stringContaining('node-2 has no disk') as string,
    })
    node.space('orders').counter('n').incr()
    expect(node.space('orders').counter('n').get().value).toBe(3)
  }, 60_000)

  test.each([2, 3])(
    '[S8] on all %i holders at once leaves a complete copy',
    async (count) => {
      await using fleet = await cluster(count)
      for (let round = 0; round < 4; round++) {
        const name = `orders-${round}`
        for (const node of fleet.nodes) node.space(name).counter('n').incr()
        await Promise.all(fleet.nodes.map((node) => node.synced()))
        // In odd rounds, each node also has a write that it has not replicated yet.
        if (round % 2 === 1) for (const node of fleet.nodes) node.space(name).counter('n').incr()
        const drop = (node: SkeinNode): Promise<unknown> =>
          node.dropSpace(name).catch((error: unknown) => expect(error).toMatchObject({ code: 'last_copy' }))
        await Promise.all(fleet.nodes.map(drop))
        const holders = fleet.nodes.filter((node) => node.replica.find(name) !== undefined)
        await holders[0]?.synced()
        expect(holders[0]?.space(name).counter('n').get().value).toBe(count * (1 + (round % 2)))
      }
    },
    60_000,
  )
})
