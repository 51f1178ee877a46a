import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { expect, onTestFinished, test, vi } from 'vitest'
import { openNode, type SkeinError, type SkeinNode } from '@skein/core'
import { isListening, readOwner } from '@skein/core/data-dir'
import { memoryArbiter } from '../../../test/support/node/arbiter/arbiter.test-kit.ts'
import { cluster } from './index.ts'
import { portOf } from './network.ts'

const valueOn = (node: SkeinNode, key: string): unknown => node.space('s').register(key).get().value
const write = (node: SkeinNode, key: string, value: string) => node.space('s').register(key).set(value).durable
const stateOf = (node: SkeinNode, peer: SkeinNode) => node.peers.list().find(({ node: id }) => id === peer.id)?.state
const acceptsConnections = (address: string) => isListening({ host: '127.0.0.1', port: portOf(address) })

function temporaryDir(): string {
  const dir = mkdtempSync(join(tmpdir(), 'skein-kit-'))
  onTestFinished(() => rmSync(dir, { recursive: true, force: true }))
  return dir
}

test.for([
  ['memory', 'blackhole'],
  ['memory', 'reset'],
  ['ws', 'blackhole'],
  ['ws', 'reset'],
  ['libp2p', 'blackhole'],
] as const)('over %s, a %s partition separates exactly its groups until it heals', async ([transport, mode]) => {
  await using fleet = await cluster(3, { transport })
  const [a, b, c] = fleet.nodes
  await fleet.partition([0], { mode })
  await expect.poll(() => a.peers.list().some(({ linked }) => linked)).toBe(mode === 'blackhole')
  await write(a, 'k', 'left')
  await write(b, 'k', 'right')
  await fleet.converged({ nodes: [1, 2] })
  await expect(fleet.converged({ timeoutMs: 200 })).rejects.toMatchObject({ code: 'replication_timeout' })
  expect([a, b, c].map((node) => valueOn(node, 'k'))).toEqual(['left', 'right', 'right'])

  await fleet.heal()
  await fleet.converged()
  expect(valueOn(a, 'k')).toBe(valueOn(c, 'k'))
})

test.for(['memory', 'ws'] as const)('over %s, a one-way partition blocks only one direction', async (transport) => {
  await using fleet = await cluster(2, { transport })
  const [a, b] = fleet.nodes
  await write(a, 'first', 'both')
  await fleet.converged()
  await fleet.partition([0], [1], { oneWay: true })
  await write(a, 'from-a', 'blocked')
  await write(b, 'from-b', 'delivered')
  await expect.poll(() => valueOn(a, 'from-b')).toBe('delivered')
  expect(valueOn(b, 'from-a')).toBeUndefined()
})

test.for(['memory', 'ws'] as const)(
  'over %s, a delay applies to the named direction, also after heal',
  async (transport) => {
    await using fleet = await cluster(2, { transport })
    const [a, b] = fleet.nodes
    await write(a, 'first', 'both')
    await fleet.converged()
    await fleet.delay(3_600_000, { from: [0] })
    await fleet.heal()
    await write(a, 'from-a', 'an hour late')
    await write(b, 'from-b', 'at once')
    await expect.poll(() => valueOn(a, 'from-b')).toBe('at once')
    expect(valueOn(b, 'from-a')).toBeUndefined()
  },
)

test('delayed messages arrive in order, despite jitter', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  await fleet.delay(10, { jitterMs: 20 })
  for (let item = 0; item < 20; item++) await a.space('s').log('items').append(item).durable
  await fleet.converged()
  expect(b.space('s').log('items').get().value).toHaveLength(20)
})

test('converged() names the keys and values that differ, and the faults that may be the cause', async () => {
  await using fleet = await cluster(4)
  const [a, b] = fleet.nodes
  await write(a, 'same', 'everywhere')
  await fleet.converged()
  await fleet.kill(3)
  await fleet.partition([0])
  await write(a, 'k', 'left')
  await write(b, 'k', 'right')
  a.space('other').counter('n').incr()
  await fleet.converged({ nodes: [1, 2] })
  const error = (await fleet.converged({ timeoutMs: 0 }).catch((thrown: unknown) => thrown)) as SkeinError
  expect(error.message.split('\n')).toEqual([
    'the cluster did not converge within 0 ms',
    'space other: 1 key differs',
    '  n',
    '    node 0: counter 1',
    '    nodes 1, 2: absent',
    'space s: 1 key differs',
    '  k',
    '    node 0: register "left"',
    '    nodes 1, 2: register "right"',
    'still partitioned: 0→1, 0→2, 1→0, 2→0',
    'not running, and not compared: 3',
  ])
  expect(error.details['differences']).toMatchObject([{ key: 'n' }, { key: 'k', entries: { 0: { value: 'left' } } }])
  expect(await b.spaceNames()).toEqual(['s'])
})

test('converged() tells equal values from equal replicas', async () => {
  await using fleet = await cluster(2)
  await fleet.partition([0])
  for (const node of fleet.nodes) await write(node, 'k', 'the same')
  await expect(fleet.converged({ timeoutMs: 0 })).rejects.toThrow('all values are equal, but the Merkle roots differ')
})

test('converged() compares a space only among the nodes that replicate it', async () => {
  await using fleet = await cluster(3, { node: (index) => (index === 2 ? { spaces: ['other-*'] } : {}) })
  const [a, b, c] = fleet.nodes
  await write(a, 'k', 'v')
  a.space('other-1').counter('n').incr()
  await fleet.converged()
  expect(valueOn(b, 'k')).toBe('v')
  expect(await c.spaceNames()).toEqual(['other-1'])
})

test.for(['memory', 'ws'] as const)(
  'over %s, a killed node announces nothing, and keeps only what it had stored',
  { tags: 'nightly' },
  async (transport) => {
    await using fleet = await cluster(2, { transport })
    const [a, b] = fleet.nodes
    await write(a, 'stored', 'yes')
    const unstored = write(a, 'unstored', 'no').then(
      () => 'acknowledged',
      ({ code }: SkeinError) => code,
    )
    await fleet.kill(0)
    expect(await unstored).toBe('closed')
    await expect.poll(() => stateOf(b, a)).toMatch(/suspect|dead/)

    const restarted = await fleet.restart(0)
    expect([restarted.id, fleet.nodes[0]]).toEqual([a.id, restarted])
    await fleet.converged()
    for (const node of fleet.nodes)
      expect([valueOn(node, 'stored'), valueOn(node, 'unstored')]).toEqual(['yes', undefined])

    void write(restarted, 'flushed', 'yes')
    await fleet.stop(0)
    await expect.poll(() => stateOf(b, a)).toBe('left')
    expect(valueOn(await fleet.restart(0), 'flushed')).toBe('yes')
  },
)

test.for(['kill', 'stop'] as const)('only a graceful stop ends the session at the arbiter: %s', async (method) => {
  const arbiter = memoryArbiter()
  const write = vi.spyOn(arbiter, 'write')
  await using fleet = await cluster(1, { node: { arbiter } })
  const [node] = fleet.nodes
  const { tasks } = node.space('s')
  const task = await tasks.begin('refund/1', { input: 1, exclusive: true })
  await tasks.finish('refund/1', task?.attempt ?? '', { result: 'paid' })
  write.mockClear()
  await fleet[method](0)
  expect(write.mock.calls.length > 0).toBe(method === 'stop')
})

test('a node outside the cluster can join it', async () => {
  await using fleet = await cluster(1, { transport: 'ws' })
  await write(fleet.nodes[0], 'k', 'v')
  await using outsider = await openNode({ memory: true, join: fleet.addresses, joinToken: fleet.joinToken })
  await expect.poll(() => valueOn(outsider, 'k')).toBe('v')
})

test('closing frees the ports and removes the directory, unless the caller chose it', async () => {
  const fleet = await cluster(2, { transport: 'ws' })
  const addresses = [...fleet.addresses, ...fleet.nodes.flatMap((node) => node.status().listening)]
  expect(await Promise.all(addresses.map(acceptsConnections))).toEqual([true, true, true, true])
  await fleet.partition([0])
  await fleet.close()
  expect(await Promise.all(addresses.map(acceptsConnections))).toEqual([false, false, false, false])
  expect(existsSync(fleet.dir)).toBe(false)
  await expect(fleet.restart(0)).rejects.toMatchObject({ code: 'closed' })

  const dir = temporaryDir()
  await (await cluster(1, { dir })).close()
  expect(readdirSync(dir)).toEqual(['node-0'])
})

test(
  'no process or directory is left after the test process is killed, even if a node is suspended',
  { tags: 'nightly' },
  async () => {
    const program = `
    import { cluster } from '${import.meta.resolve('@skein/testing/cluster')}'
    const fleet = await cluster(1, { processes: true })
    console.log(JSON.stringify({ dir: fleet.dir, url: fleet.url(0) }))`
    const owner = spawn(process.execPath, ['--input-type=module', '-e', program], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    onTestFinished(() => void owner.kill('SIGKILL'))
    const [line] = (await once(createInterface({ input: owner.stdout }), 'line')) as [string]
    const { dir, url } = JSON.parse(line) as { dir: string; url: string }
    const { pid } = readOwner(join(dir, 'node-0', 'data'))!
    if (process.platform !== 'win32') process.kill(pid, 'SIGSTOP')
    expect(await acceptsConnections(url)).toBe(true)

    owner.kill('SIGKILL')
    await expect.poll(() => existsSync(dir)).toBe(false)
    await expect.poll(() => acceptsConnections(url)).toBe(false)
  },
)

test('a process gets its options, and converged() reports that it has died', { tags: 'nightly' }, async () => {
  const node = { agent: 'ann', zone: 'eu', spaces: ['a-*'], cacheBytes: 1e6, log: { retentionMs: 5_000 } }
  await using fleet = await cluster(1, { processes: true, node: { ...node, args: ['--name', 'custom'] } })
  const [client] = fleet.nodes
  await client.space('a-1').register('k').set(1).durable
  expect(await client.space('a-1').read('k')).toMatchObject({ by: { agent: 'ann' } })
  expect((await fetch(`${fleet.url(0)}/v1/status`)).status).toBe(401)
  const headers = { authorization: `Bearer ${fleet.token(0)}` }
  expect(await (await fetch(`${fleet.url(0)}/v1/status`, { headers })).json()).toMatchObject({ name: 'custom' })

  process.kill(readOwner(join(fleet.dir, 'node-0', 'data'))!.pid, 'SIGKILL')
  await expect.poll(() => client.state).toBe('closed')
  await expect(fleet.converged()).rejects.toThrow(/node 0 exited with \w+ unexpectedly. Its log ends with:\n.*ready/s)
})

test("a token in the environment, which is meant for the developer's own fleet, is not sent to a process", async () => {
  vi.stubEnv('SKEIN_TOKEN', `skt1_${'a'.repeat(43)}`)
  onTestFinished(() => void vi.unstubAllEnvs())
  await using fleet = await cluster(1, { processes: true })
  await fleet.nodes[0].space('s').register('k').set(1)
})

test('a cluster that cannot start reports the reason, and leaves nothing behind', async () => {
  const temporary = temporaryDir()
  vi.stubEnv('TMPDIR', temporary)
  onTestFinished(() => void vi.unstubAllEnvs())
  await expect(cluster(1, { processes: true, node: { args: ['--no-such-flag'] } })).rejects.toThrow('no-such-flag')
  await expect(cluster(2, { node: (index) => ({ cacheBytes: index === 1 ? -1 : 1e6 }) })).rejects.toThrow('cacheBytes')
  expect(readdirSync(temporary)).toEqual([])
})

test('invalid arguments are rejected', async () => {
  await expect(cluster(0)).rejects.toThrow('must be a positive integer')
  await expect(cluster(1, { proceses: true } as never)).rejects.toThrow('proceses is not an option')
  await expect(cluster(1, { processes: true, transport: 'memory' } as never)).rejects.toThrow(
    'ws, libp2p for processes',
  )
  await expect(cluster(1, { node: { listen: [] } } as never)).rejects.toThrow('node.listen is set by the cluster')
  await expect(cluster(1, { processes: true, node: { plugins: [] } } as never)).rejects.toThrow(
    'does not apply to a process',
  )
  await using fleet = await cluster(2)
  await expect(fleet.partition([0], [2])).rejects.toThrow('an index from 0 to 1, not 2')
  await expect(fleet.partition([0], [0, 1])).rejects.toThrow('must not be in two groups')
  await expect(fleet.partition([0], [1], { oneWay: true, mode: 'reset' })).rejects.toThrow('must be a blackhole')
  await expect(fleet.delay(-1)).rejects.toThrow('non-negative')
  expect(() => fleet.url(0)).toThrow('processes: true')
  await fleet.kill(1)
  await expect(fleet.converged({ nodes: [0, 1] })).rejects.toThrow('node 1 is not running')
})
