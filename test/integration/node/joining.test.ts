/** A node that has never reached its fleet gives no answers, and a new fleet still starts. */
import { spawn } from 'node:child_process'
import dns from 'node:dns/promises'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterEach, describe, expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNode, type OpenOptions } from '../../../src/open/open.ts'
import { newJoinToken } from '../../../src/node/security/join-token.ts'
import { freePort } from '../../cluster/ports.ts'
import { binPath, daemon, skein } from '../../support/cli/cli.test-kit.ts'
import { requesterOf, serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'

const listen = 'ws://127.0.0.1:0'
/** An address at which no node listens. */
const nowhere = 'ws://127.0.0.1:9'
/** Longer than a node needs to found a fleet, and than any wait after which it once gave up joining by itself. */
const waitMs = 3_000

const start = (options: OpenOptions): Promise<SkeinNode> =>
  openNode({ memory: options.dir === undefined, joinTimeoutMs: 0, observer: {}, ...options })
const freeAddress = async (): Promise<string> => `ws://127.0.0.1:${await freePort()}`
const read = (node: SkeinNode): unknown => {
  try {
    return node.space('orders').record('o-1').get().value?.['status'] ?? 'absent'
  } catch (error) {
    return (error as { code: string }).code
  }
}
const linkCount = (node: SkeinNode): number => node.peers.list().filter(({ linked }) => linked).length

afterEach(() => {
  vi.restoreAllMocks()
  syncBuiltinESMExports()
})

describe('[S12] a node that has never joined', () => {
  test('waits for a stalled seed, even if it sees other new nodes', { tags: 'nightly' }, async ({ skip }) => {
    skip(process.platform === 'win32', 'Windows has no SIGSTOP')
    await using folder = await temporaryDir()
    await using host = await daemon(['--dir', folder.path('host')])
    await skein(['set', 'orders', 'o-1', 'status=paid'], { environment: { SKEIN_NODE: host.ready.http } })
    const [a, b] = [await freeAddress(), await freeAddress()]
    const join = [a, b, ...host.ready.listen]
    await using nodes = new AsyncDisposableStack()
    host.child.kill('SIGSTOP')
    const job = openNode({ memory: true, join: host.ready.listen }).then((node) => read(nodes.use(node)))
    const hosts = [a, b].map((at, index) => start({ dir: folder.path(`new-${index}`), listen: at, join }))
    // All seeds of this node answer, but theirs do not.
    const others = (await Promise.all([...hosts, start({ join: [a, b] })])).map((node) => nodes.use(node))
    try {
      await expect.poll(() => others.map(linkCount)).toEqual([2, 2, 2])
      await sleep(waitMs)
      expect(others.map(read)).toEqual(['catching_up', 'catching_up', 'catching_up'])
    } finally {
      host.child.kill('SIGCONT')
    }
    expect(await job).toBe('paid')
    await expect.poll(() => others.map(read)).toEqual(['paid', 'paid', 'paid'])
  })

  test('is rejected with a stale token, says so everywhere, and overwrites nothing', { tags: 'nightly' }, async () => {
    await using folder = await temporaryDir()
    const staleToken = newJoinToken()
    await using host = await openNode({ dir: folder.path('host'), listen, joinToken: staleToken })
    await host.space('orders').record('o-1').set({ status: 'paid' }).durable
    await host.joinToken.rotate()
    const join = host.status().addresses
    const reason = expect.stringContaining('join token') as string
    await expect(openNode({ memory: true, join, joinToken: staleToken, joinTimeoutMs: 1_000 })).rejects.toMatchObject({
      code: 'replication_timeout',
      message: reason,
    })

    writeFileSync(folder.path('stale.token'), staleToken, { mode: 0o600 })
    const flags = ['--dir', folder.path('new'), '--join', join.join(), '--join-token-file', folder.path('stale.token')]
    await (await daemon(flags)).stop()
    await using restarted = await daemon(flags)
    const request = requesterOf(restarted.ready.http)
    await expect
      .poll(() => request('GET', '/readyz'))
      .toMatchObject({ status: 503, body: { failed: ['joining'], membership: { state: 'refused' }, message: reason } })
    const path = '/v1/spaces/orders/entries/o-1'
    const rejection = { status: 503, body: { code: 'catching_up', detail: reason } }
    for (const query of [path, '/v1/spaces', '/v1/conflicts', '/v1/tasks'])
      expect(await request('GET', query), query).toMatchObject(rejection)
    const body = { type: 'record', op: 'set', fields: { status: 'new' } }
    expect(await request('POST', `${path}/ops`, { body })).toMatchObject(rejection)
    for (const command of ['status', 'health']) {
      const { code, out } = await skein([command], { environment: { SKEIN_NODE: restarted.ready.http } })
      expect({ code, out }).toEqual({
        code: 1,
        out: expect.stringMatching(/has not joined its fleet: .*join token/) as string,
      })
    }
  })

  test('does not call itself ready when it starts', { tags: 'nightly' }, async () => {
    await using folder = await temporaryDir()
    const flags = ['--dir', folder.path('data'), '--listen', 'none', '--http', 'none', '--join', nowhere]
    const env = { ...process.env, HOME: folder.path('.') }
    const child = spawn(process.execPath, [binPath, 'up', ...flags], { env, stdio: ['ignore', 'pipe', 'ignore'] })
    const [text] = (await once(child.stdout, 'data')) as [Buffer]
    child.kill()
    await once(child, 'close')
    expect(String(text)).toMatch(/is not ready \(waiting\): .*127\.0\.0\.1:9/)
  })

  test('keeps the data that it had alone, and serves again once it has joined, also in a partition', async () => {
    await using folder = await temporaryDir()
    const [dir, join] = [folder.path('data'), await freeAddress()]
    {
      await using alone = await openNode({ dir, listen })
      await alone.space('orders').record('o-2').set({ status: 'new' }).durable
    }
    {
      await using node = await start({ dir, join })
      expect(node.space('orders').record('o-2').get().exists).toBe(true)
      expect(read(node)).toBe('catching_up')
      await using seed = await openNode({ dir: folder.path('seed'), listen: join })
      await node.synced({ timeoutMs: 60_000 })
      expect(seed.space('orders').has('o-2')).toBe(true)
    }
    for (const options of [
      { dir, join },
      // The seed had none of its own so far.
      { dir: folder.path('seed'), join: nowhere },
    ]) {
      await using isolated = await serveNode(await openNode({ ...options, observer: {} }))
      expect(read(isolated.node)).toBe('absent')
      await isolated.node.space('orders').counter('n').incr().durable
      await expect.poll(async () => (await isolated.request('GET', '/readyz')).status).toBe(200)
    }
  })

  test('opens without waiting for a job that does not respond', async () => {
    await using folder = await temporaryDir()
    await using host = await openNode({ dir: folder.path('host'), listen })
    await host.space('orders').record('o-1').set({ status: 'paid' }).durable
    const join = host.status().addresses
    const program = `const { openNode } = await import(${JSON.stringify(import.meta.resolve('../../../src/index.ts'))})
      await openNode({ memory: true, join: ${JSON.stringify(join)} })
      console.log('open')`
    const child = spawn(process.execPath, ['--input-type=module', '-e', program])
    await once(child.stdout, 'data').finally(() => child.kill('SIGKILL'))
    const killed = host.peers.list()[0]?.node
    await using job = await openNode({ memory: true, join })
    expect(read(job)).toBe('paid')
    // A node that waits for the killed job opens only once the fleet has declared it dead.
    expect(job.peers.list().find(({ node }) => node === killed)?.state).toMatch(/alive|suspect/)
  })
})

describe('[S13] a new fleet', () => {
  test('starts once all the hosts of a common list are running', async () => {
    await using folder = await temporaryDir()
    const join = [await freeAddress(), await freeAddress(), await freeAddress()]
    const host = (index: number): Promise<SkeinNode> =>
      start({ dir: folder.path(`host-${index}`), listen: join[index] ?? '', join })
    {
      await using alone = await openNode({ dir: folder.path('host-0') })
      await alone.space('orders').record('o-1').set({ status: 'paid' }).durable
    }
    await using first = await host(0)
    await using second = await host(1)
    await expect.poll(() => second.status().membership.reason).toContain(`cannot dial ${join[2]}`)
    await using third = await host(2)
    for (const node of [third, second, first]) {
      await expect.poll(() => read(node)).not.toBe('catching_up')
      expect(read(node)).toBe('paid')
    }
  })

  test('starts if its nodes name each other in a ring', async () => {
    const ring = [await freeAddress(), await freeAddress(), await freeAddress(), await freeAddress()]
    await using nodes = new AsyncDisposableStack()
    const open = async (at: string, index: number): Promise<unknown> =>
      read(nodes.use(await openNode({ memory: true, listen: at, join: ring.at(index - 1) ?? '' })))
    expect(await Promise.all(ring.map(open))).toEqual(ring.map(() => 'absent'))
  })

  test.each(['ws://127.0.0.1', 'ws://localhost', 'dns:127.0.0.1'])(
    'of one starts if it names itself as %s',
    async (host) => {
      const port = await freePort()
      await using node = await openNode({ memory: true, listen: `ws://127.0.0.1:${port}`, join: `${host}:${port}` })
      await node.space('orders').counter('n').incr().durable
      expect(read(node)).toBe('absent')
    },
  )

  test('behind a DNS name starts once all its addresses answer', { tags: 'nightly' }, async ({ skip }) => {
    skip(process.platform !== 'linux', 'only Linux has further loopback addresses')
    const port = await freePort()
    const records = [1, 2, 3].map((host) => ({ address: `127.0.0.${host}`, family: 4 }))
    vi.spyOn(dns, 'lookup').mockResolvedValue(records as never)
    syncBuiltinESMExports()
    const joinToken = newJoinToken()
    const pod = (host: number, key: string = joinToken): Promise<SkeinNode> =>
      start({ listen: `ws://127.0.0.${host}:${port}`, join: `dns:peers:${port}`, joinToken: key })
    await using first = await pod(1)
    await using second = await pod(2)
    {
      // As in a scale-up with a stale token: the new pods reach themselves and each other, but not the old one.
      await using _old = await pod(3, newJoinToken())
      await expect
        .poll(() => first.status().membership.reason)
        .toMatch(/^1 of the 3 nodes at dns:peers:\d+ have not answered/)
      await sleep(waitMs)
      expect([first, second].map(read)).toEqual(['catching_up', 'catching_up'])
    }
    await using third = await pod(3)
    await expect.poll(() => [first, second, third].map(read)).toEqual(['absent', 'absent', 'absent'])
  })
})

describe('[FL43] closing a diskless node', () => {
  test('hands its writes to a host', async () => {
    await using fleet = await cluster(2, { node: (index) => ({ memory: index === 1 }) })
    const [host, job] = fleet.nodes
    await fleet.partition([1], { mode: 'reset' })
    job.space('orders').record('o-1').set({ status: 'paid' })
    await Promise.all([job.close(), fleet.heal()])
    expect(read(host)).toBe('paid')
  })

  test('fails if no host has its writes, but not if it has written nothing', { tags: 'nightly' }, async () => {
    await using fleet = await cluster(4, { node: (index) => ({ memory: index > 0 }) })
    const [, writer, reader] = fleet.nodes
    await fleet.partition([0], { mode: 'reset' })
    await writer.space('orders').record('o-1').set({ status: 'paid' }).reached({ peers: 2 })
    await reader.close()
    await expect(writer.close()).rejects.toMatchObject({ code: 'writes_lost', details: { spaces: ['orders'] } })
  })

  test('succeeds for the last member of a fleet without hosts', async () => {
    const first = await openNode({ memory: true, listen })
    const second = await openNode({ memory: true, join: first.status().addresses })
    await first.close()
    second.space('orders').counter('n').incr()
    await expect(second.close()).resolves.toBeUndefined()
  })
})
