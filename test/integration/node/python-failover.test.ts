/** The Python client with several nodes, of which some are killed, frozen or not ready. */
import { createServer, connect as dial, type AddressInfo, type Socket } from 'node:net'
import { describe, expect, test, vi } from 'vitest'
import { TokenStore } from '../../../src/service/auth/tokens.ts'
import { daemon, type Daemon } from '../../support/cli/cli.test-kit.ts'
import { evictableFleet } from '../../support/node/eviction.test-kit.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { hasPython, python } from '../../support/python.test-kit.ts'
import { requesterOf, serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'

const joining = (...nodes: readonly Daemon[]): string[] => nodes.flatMap(({ ready }) => ['--join', ...ready.listen])

async function whenReady({ ready }: Daemon, peers: number): Promise<void> {
  await expect.poll(async () => (await fetch(`${ready.http}/readyz?peers=${peers}`)).status).toBe(200)
}

const valueAt = async ({ ready }: Daemon, key: string): Promise<unknown> =>
  (await requesterOf(ready.http)('GET', `/v1/spaces/s/entries/${key}`)).body['value']

describe.runIf(hasPython)('the Python client', () => {
  test(
    'keeps counting while each of three nodes is killed in turn, and applies no increment twice',
    { tags: 'nightly' },
    async () => {
      await using folder = await temporaryDir()
      await using stack = new AsyncDisposableStack()
      const nodes: Daemon[] = []
      const start = async (at: number): Promise<void> => {
        const others = nodes.filter((_, other) => other !== at)
        nodes[at] = stack.use(await daemon(['--dir', folder.path(`node-${at}`), ...joining(...others)]))
        await whenReady(nodes[at], others.length)
      }
      for (const at of [0, 1, 2]) await start(at)
      using run = python({ SKEIN_NODE: nodes.map(({ ready }) => `unix:${ready.socket}`).join(',') })
      await run(`
client, stop, outcomes = connect(), threading.Event(), []
def count():
    while not stop.wait(0.005):
        try: outcomes.append(client.space("s").counter("n").incr().changed)
        except SkeinError as error: outcomes.append(error.code)
counting = threading.Thread(target=count)
counting.start()`)
      const acknowledged = async (): Promise<number> => Number(await run('outcomes.count(True)'))
      const countsOn = async (): Promise<void> => expect.poll(acknowledged).toBeGreaterThan((await acknowledged()) + 20)

      const killed = new Set<number>()
      for (let round = 0; round < 3; round++) {
        await countsOn()
        const id = await run('client.status().node')
        const at = nodes.findIndex(({ ready }) => ready.node === id)
        killed.add(at)
        await nodes[at]?.stop('SIGKILL')
        await countsOn()
        await start(at)
      }
      await run('stop.set(); counting.join()')

      expect(killed.size).toBe(3)
      const failures = (await run('[outcome for outcome in outcomes if outcome is not True]')) as readonly string[]
      expect(failures.filter((code) => code !== 'outcome_unknown')).toEqual([])
      for (const node of nodes) {
        expect((await requesterOf(node.ready.http)('POST', '/v1/synced?timeout=60000')).status).toBe(200)
        expect(await valueAt(node, 'n')).toBeGreaterThanOrEqual(await acknowledged())
        expect(await valueAt(node, 'n')).toBeLessThanOrEqual((await acknowledged()) + failures.length)
      }
    },
  )

  test(
    'leaves a frozen node with its watches, does not repeat the write in flight, and fails without any node',
    { tags: 'nightly' },
    async () => {
      await using folder = await temporaryDir()
      await using first = await daemon(['--dir', folder.path('first')])
      await using second = await daemon(['--dir', folder.path('second'), ...joining(first)])
      await whenReady(second, 1)
      using run = python({ SKEIN_NODE: `${first.ready.http},${second.ready.http}` })
      await run(`
writer, reader, watcher = (connect().space("s") for _ in range(3))
writer.record("job/1").set({"a": 1})
writer.counter("n").incr().reached(peers=1)
reader.read("n")
changes, live = watcher.watch("job/", since="w0"), watcher.watch("job/", initial=True)`)
      expect(await run('[next(events).kind for events in (changes, live, live)]')).toEqual(['change', 'row', 'ready'])

      // The write must follow at once, or the client would have left the silent node by itself.
      await run('import os, signal')
      expect(await run(`os.kill(${first.child.pid}, signal.SIGSTOP) or writer.counter("n").incr()`)).toMatchObject({
        code: 'outcome_unknown',
      })
      expect(await run('reader.read("n").value')).toBe(1)
      // A new client sends nothing to the frozen node, although the kernel accepts its connection.
      expect(await run('asyncio.run(connect_async().space("s").record("job/2").set({"a": 1}))')).toMatchObject({
        changed: true,
      })
      expect(await run('next(changes)')).toMatchObject({ kind: 'gap' })
      expect(await run('next(live)')).toMatchObject({ kind: 'enter', key: 'job/2' })
      await run('writer.record("job/3").set({"a": 1})')
      // The watch reports job/2 too if it has moved before that write.
      const keys = '[next(event.key for event in changes if event.key != "job/2"), next(live).key]'
      expect(await run(keys)).toEqual(['job/3', 'job/3'])

      second.child.kill('SIGSTOP')
      const unsent = 'connect(timeout_ms=1000).space("s").counter("n").incr()'
      expect(await run(unsent)).toMatchObject({ code: 'peer_unreachable' })
      for (const node of [first, second]) node.child.kill('SIGCONT')
      expect((await requesterOf(second.ready.http)('POST', '/v1/synced?timeout=60000')).status).toBe(200)
      // The increment that was given up has waited in the socket of the first node.
      expect(await valueAt(first, 'n')).toBe(1)
    },
  )

  test('leaves an evicted node with its watches, and without another node says that it was evicted', async () => {
    await using fleet = await evictableFleet()
    using run = python({ SKEIN_NODE: fleet.urls.join() })
    await run(`
client, single = connect(), connect("${fleet.urls[0]}")
writer, watcher = client.space("s"), connect().space("s")
writer.record("job/1").set({"a": 1})
writer.counter("n").incr().reached(peers=1)
changes, live = watcher.watch("job/", since="w0"), watcher.watch("job/", initial=True)
alone = single.space("s")
lonely = alone.watch("job/", initial=True)`)
    expect(await run('[next(events).kind for events in (changes, live, live, lonely, lonely)]')).toEqual([
      'change',
      'row',
      'ready',
      'row',
      'ready',
    ])

    await fleet.evictFirst()
    // A write that crosses the end of its stream has an unknown outcome.
    await expect.poll(() => run('[client.node, single.state]')).toEqual([fleet.survivor.id, 'disconnected'])
    expect(await run('writer.record("job/2").set({"a": 1})')).toMatchObject({ changed: true })
    expect(fleet.survivor.space('s').has('job/2')).toBe(true)
    expect(await run('next(changes)')).toMatchObject({ kind: 'gap' })
    expect(await run('next(live)')).toMatchObject({ kind: 'enter', key: 'job/2' })
    for (const call of ['alone.read("job/1")', 'alone.counter("n").incr()', 'next(lonely)'])
      expect(await run(call), call).toEqual({
        code: 'evicted',
        message: expect.stringContaining('was evicted') as string,
      })
  })

  test('reads its own writes after a switch, or fails', { tags: 'nightly' }, async () => {
    await using folder = await temporaryDir()
    // The nodes are not linked yet, so the second has none of the writes.
    await using first = await daemon(['--dir', folder.path('first')])
    await using second = await daemon(['--dir', folder.path('second')])
    using run = python({ SKEIN_NODE: `${first.ready.http},${second.ready.http}` })
    await run(`
client = connect()
space, work = client.space("s"), client.space("work")
space.record("order").set({"status": "paid"})
work.tasks.add("ship/1")
client.memory.add("prefers letters", about="bob")`)
    await first.stop('SIGKILL')

    const reads = ['space.read("order").value', 'work.tasks.get("ship/1").state', 'len([*client.memory.list()])']
    const behind = [...reads, 'space.count()', 'space.delete("order")', 'space.watch(initial=True)']
    // Each waits briefly for the writes, so they run together.
    await run(`
from concurrent.futures import ThreadPoolExecutor
threads = ThreadPoolExecutor(${behind.length})
while client.node != "${second.ready.node}": time.sleep(0.01)`)
    const codes = `[call.exception().code for call in [${behind.map((call) => `threads.submit(lambda: ${call})`).join(', ')}]]`
    expect(await run(codes)).toEqual(behind.map(() => 'replica_behind'))
    expect(await run('[space.as_(local=True).read("order"), client.space("other").read("order")]')).toEqual([
      null,
      null,
    ])
    expect(await run('next(space.as_(local=True).watch(initial=True)).kind')).toBe('ready')
    expect(await run('space.counter("n").incr().changed')).toBe(true)

    await using _returned = await daemon(['--dir', folder.path('first'), ...joining(second)])
    await expect.poll(() => run(`[${reads.join(', ')}]`)).toEqual([{ status: 'paid' }, 'ready', 1])
  })

  test('skips a node that has not joined, and uses the token of each node', { tags: 'nightly' }, async () => {
    await using folder = await temporaryDir()
    await using alone = await daemon(['--dir', folder.path('alone'), '--join', 'ws://127.0.0.1:9'])
    const tokens = new TokenStore(folder.path('tokens.json'))
    const { token } = tokens.create({ agent: 'ada', grants: [{ space: '*', permissions: ['read'] }] })
    await using guarded = await serveNode(await openNodeWithPlugins({ memory: true }), { tokens })
    using run = python()
    await run(`client = connect(["${alone.ready.http}", ("${guarded.server.url}", "${token}")])`)
    expect(await run('client.space("s").read("k")')).toBe(null)
    expect(await run('client.status().node')).toBe(guarded.node.id)
  })

  test('does not resend a write to another node behind the same address', async () => {
    await using first = await serveNode(await openNodeWithPlugins({ memory: true }))
    await using second = await serveNode(await openNodeWithPlugins({ memory: true }))
    let backend = first
    const sockets = new Set<Socket>()
    // A load balancer that loses the response to the first write, and then takes that node out of service.
    await using balancer = createServer((client) => {
      const upstream = dial(Number(new URL(backend.server.url).port), '127.0.0.1')
      for (const socket of [client, upstream]) sockets.add(socket.on('error', () => undefined))
      client.pipe(upstream).on('data', (data: Buffer) => {
        if (backend === second || !data.includes('"durable"')) return void client.write(data)
        backend = second
        for (const socket of sockets) socket.destroy()
      })
    })
    await new Promise<void>((resolve) => balancer.listen(0, '127.0.0.1', resolve))
    using run = python({ SKEIN_NODE: `http://127.0.0.1:${(balancer.address() as AddressInfo).port}` })

    await run(`
space = connect_async().space("s")
async def write():
    return await asyncio.gather(*(space.list(key).insert(0, 1) for key in "ab"), return_exceptions=True)`)
    expect(await run('[error.code for error in asyncio.run(write())]')).toEqual(['outcome_unknown', 'outcome_unknown'])
    expect(first.node.space('s').list('a').get().value).toEqual([1])
    expect(await second.node.spaceNames()).toEqual([])
  })

  test('resends a write whose connection has gone silent, and it is applied once', { tags: 'nightly' }, async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    // The first connection passes nothing more from the response to a write on, without a reset.
    let silent: Socket | undefined
    await using nat = createServer((client) => {
      const upstream = dial(it.server.port, '127.0.0.1').on('error', () => undefined)
      client.on('error', () => undefined).on('close', () => upstream.destroy())
      client.pipe(upstream).on('data', (data: Buffer) => {
        if (data.includes('"durable"')) silent ??= client
        if (client !== silent) client.write(data)
      })
    })
    await new Promise<void>((resolve) => nat.listen(0, '127.0.0.1', resolve))
    using run = python({ SKEIN_NODE: `http://127.0.0.1:${(nat.address() as AddressInfo).port},${it.server.url}` })
    // With a second address, the client gives up a silent connection long before its timeout.
    expect(await run('connect().space("s").counter("n").incr().changed')).toBe(true)
    expect(it.node.space('s').counter('n').get().value).toBe(1)
  })

  test('sends a write again if it is late by the clock of its node', async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    using run = python({ SKEIN_NODE: it.server.url })
    await run('space = connect().space("s")')
    using _clock = vi.spyOn(it.node, 'now').mockImplementation(() => Date.now() + 60_000)
    expect(await run('space.counter("n").incr().changed')).toBe(true)
    expect(it.node.space('s').counter('n').get().value).toBe(1)
  })

  test('does not acknowledge a write that is not on disk', async () => {
    await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
    using _stalled = vi.spyOn(it.node, 'whenStored').mockReturnValue(new Promise(() => undefined))
    using run = python({ SKEIN_NODE: it.server.url })
    expect(await run('connect(timeout_ms=2000).space("s").counter("n").incr()')).toEqual({
      code: 'outcome_unknown',
      message: expect.stringContaining('not on disk') as string,
    })
  })
})
