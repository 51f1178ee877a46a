/** Nodes that speak only libp2p or only WebSocket, connected through one that speaks both. */
import { spawn } from 'node:child_process'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { openNode, type OpenOptions } from '../../../src/open/open.ts'
import { newJoinToken } from '../../../src/node/security/join-token.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'

const root = join(import.meta.dirname, '../../..')

async function open(options: OpenOptions): Promise<SkeinNode> {
  const node = await openNodeWithPlugins({ memory: true, ...options })
  onTestFinished(() => node.close())
  return node
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise((resolve) => setTimeout(resolve, 5))
}

const linked = (node: SkeinNode): number => node.peers.list().filter((peer) => peer.linked).length

test(
  '[FL9] nodes over libp2p and nodes over ws replicate through a node that speaks both',
  { tags: 'nightly' },
  async () => {
    const bridge = await open({ listen: ['/ip4/127.0.0.1/tcp/0', 'ws://127.0.0.1:0'] })
    const [overLibp2p = '', overWs = ''] = bridge.status().addresses
    expect(overLibp2p).toMatch(/^\/ip4\/127\.0\.0\.1\/tcp\/\d+$/)
    const other = await open({ transport: 'libp2p', listen: '/ip4/127.0.0.1/tcp/0', join: overLibp2p })
    const web = await open({ listen: 'ws://127.0.0.1:0', join: overWs })
    const nodes = [bridge, other, web]
    // Nodes that speak libp2p dial the others over ws.
    await until(() => nodes.every((node) => linked(node) === 2))
    for (const [at, node] of nodes.entries()) {
      for (let i = 0; i < 50; i++)
        node
          .space('tasks')
          .counter(`c-${i}`)
          .incr(10 ** at)
    }
    await until(() => nodes.every((node) => node.replica.find('tasks') !== undefined))
    const counts = (node: SkeinNode): number => node.space('tasks').counter('c-49').get().value
    await until(() => nodes.every((node) => counts(node) === 111))
    await until(() => new Set(nodes.map((node) => node.status().spaces[0]?.root)).size === 1)
    const { spaces } = await bridge.fleet.verify(bridge.replica.spaces)
    expect(spaces).toMatchObject([{ space: 'tasks', equal: true, entries: 50 }])
    expect(spaces[0]?.members.map(({ node, result }) => [node, result])).toEqual(
      [other.id, web.id].sort().map((node) => [node, 'equal']),
    )
  },
)

test.for(['dns:127.0.0.1', '127.0.0.1'])('[FL9] a node that speaks libp2p can join at %s:PORT', async (host) => {
  const one = await open({ listen: '/ip4/127.0.0.1/tcp/0' })
  const port = one.status().addresses[0]?.split('/').at(-1)
  const other = await open({ transport: 'libp2p', join: `${host}:${port}` })
  await until(() => linked(other) === 1)
  expect(other.peers.list().map(({ node }) => node)).toEqual([one.id])
})

test('[FL9] over libp2p, a node with another join token is rejected', async () => {
  const joinToken = newJoinToken()
  const rejections: string[] = []
  const one = await open({
    listen: '/ip4/127.0.0.1/tcp/0',
    joinToken,
    observer: { transportEvent: (event) => rejections.push(event.kind === 'rejected' ? event.reason : event.code) },
  })
  const join = one.status().addresses
  const member = await open({ transport: 'libp2p', join, joinToken })
  await until(() => linked(member) === 1)
  expect(member.peers.list().map(({ node }) => node)).toEqual([one.id])
  await open({ transport: 'libp2p', join, joinToken: newJoinToken(), joinTimeoutMs: 0 })
  await until(() => rejections.includes('proof'))
  expect(linked(one)).toBe(1)
})

test('[FL10] an embedded node over ws loads neither libp2p nor the code of the HTTP server', async () => {
  const script = `
    import { registerHooks } from 'node:module'
    const seen = []
    registerHooks({ resolve(name, context, next) { const found = next(name, context); seen.push(found.url); return found } })
    const { openNode } = await import(${JSON.stringify(join(root, 'src/index.ts'))})
    const node = await openNode({ memory: true, listen: 'ws://127.0.0.1:0' })
    await node.close()
    process.stdout.write(String(seen.filter((url) => /node_modules\\/(libp2p|@libp2p|@chainsafe|@multiformats|@prometheus-io)\\//.test(url)).length) + ' of ' + String(seen.length > 100))
  `
  const child = spawn(process.execPath, ['--input-type=module', '-e', script], { cwd: root })
  let output = ''
  child.stdout.on('data', (bytes: Buffer) => (output += bytes.toString()))
  child.stderr.on('data', (bytes: Buffer) => (output += bytes.toString()))
  await new Promise((resolve) => child.once('close', resolve))
  expect(output).toBe('0 of true')
})

test('[FL10] libp2p without its plugin fails with misconfigured', async () => {
  const opening = openNode({ memory: true, transport: 'libp2p', listen: '/ip4/127.0.0.1/tcp/0' })
  await expect(opening).rejects.toMatchObject({ code: 'misconfigured' })
})
