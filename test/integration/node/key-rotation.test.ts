/** Key rotation and eviction among real nodes. test/cluster/eviction.scheduled.test.ts uses processes under load. */
import { mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { backup, newJoinToken, openNode, type KeyStatus, type OpenOptions, type SkeinNode } from '../../../src/index.ts'
import { parseJoinToken } from '../../../src/node/security/join-token.ts'
import { openIdentity } from '../../../src/node/security/identity.ts'
import { Keyring } from '../../../src/node/security/keyring.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { dialAsRawPeer } from '../../support/transport/raw-peer.ts'

const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: 60_000, interval: 20 })
const names = (nodes: KeyStatus['confirmed']): string[] => nodes.map(({ name }) => name).sort()
const addressOf = (node: SkeinNode): string => node.status().listening[0] as string
const isLinked = (node: SkeinNode, id: string): boolean => node.peers.list().some((p) => p.node === id && p.linked)
const wait = { timeoutMs: 60_000 }
const durability = 'os'

function open(options: OpenOptions): Promise<SkeinNode> {
  return openNode({ listen: 'ws://127.0.0.1:0', observer: {}, ...(options.dir && { durability }), ...options })
}

async function confirmedByAll(nodes: readonly SkeinNode[]): Promise<void> {
  await until(() => {
    const statuses = nodes.map((node) => node.keys.status())
    expect(new Set(statuses.map(({ key }) => key)).size).toBe(1)
    for (const { confirmed, pending } of statuses) expect([confirmed.length, pending]).toEqual([nodes.length, []])
  })
}

/** Resolves with the first error with which the fleet turns the node away. */
async function rejectionOf(node: SkeinNode): Promise<string> {
  node.driver.lastConnectError = undefined
  await until(() => expect(node.driver.lastConnectError?.code).toBe('peer_rejected'))
  expect(node.machine.links.count).toBe(0)
  return String(node.driver.lastConnectError)
}

test.for(['ws', 'libp2p'] as const)(
  '[K23] an evicted node is cut off, and the others keep their links and writes, over %s',
  async (transport) => {
    await using fleet = await cluster(4, { transport, node: { durability } })
    const [a, b, c, evicted] = fleet.nodes
    await evicted.space('s').counter('n').incr(100).durable
    await fleet.converged()
    const linkOf = (): unknown => a.machine.links.peer(b.id as never)?.link
    const linkBefore = linkOf()

    const evicting = a.peers.evict('node-3', { agent: 'ann', ...wait })
    for (const node of [a, b, c]) await node.space('s').counter('n').incr(1).durable
    const status = await evicting
    expect([status.confirmed, status.pending, status.evicted].map(names)).toEqual([
      ['node-0', 'node-1', 'node-2'],
      [],
      ['node-3'],
    ])
    expect(linkOf()).toBe(linkBefore)
    for (const node of [a, b, c]) expect(isLinked(node, evicted.id)).toBe(false)

    await evicted.space('s').register('late').set('from the evicted node').durable
    await b.space('s').register('secret').set('after the eviction').durable
    await rejectionOf(evicted)
    for (const node of [a, b, c]) {
      // Without `peers: 'alive'`, this waits for every node on the roster.
      await node.synced(wait)
      expect(node.peers.roster).not.toContain(evicted.id)
      expect(node.space('s').counter('n').get().value).toBe(103)
      expect(node.space('s').register('late').get().value).toBeUndefined()
      expect(await Array.fromAsync(node.conflicts.audit())).toMatchObject([
        { what: 'key-rotated', id: status.key, agent: 'ann', details: { node: a.id } },
        { what: 'evicted', id: evicted.id, agent: 'ann', details: { node: a.id } },
      ])
    }
    expect((await c.verify(wait)).spaces).toMatchObject([{ equal: true }])
    expect(evicted.space('s').register('secret').get().value).toBeUndefined()
    expect(evicted.keys.status()).toMatchObject({ generation: 0 })
  },
)

test('[K16] the old key admits neither a new identity, nor a link held in reserve, nor a confirmed identity', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(4, { transport: 'ws', node: { durability }, dir: folder.dir })
  const [a, b, , evicted] = fleet.nodes
  // While this member is offline, the handshake still accepts the old key.
  await fleet.stop(2)
  await using reserve = await dialAsRawPeer(addressOf(a), fleet.joinToken)
  const evicting = a.peers.evict(evicted.id, wait)
  reserve.hello()
  expect(names((await evicting).pending)).toEqual(['node-2'])

  const identityOf = (index: number) => openIdentity(folder.path(`node-${index}`), undefined)
  await using fresh = await dialAsRawPeer(addressOf(b), fleet.joinToken)
  await using same = await dialAsRawPeer(addressOf(b), fleet.joinToken, await identityOf(3))
  await using oldDiskImage = await dialAsRawPeer(addressOf(a), fleet.joinToken, await identityOf(1))
  for (const peer of [fresh, same, oldDiskImage]) peer.hello()
  for (const peer of [reserve, fresh, same, oldDiskImage]) {
    await until(() => expect(peer.received.length).toBeGreaterThan(1))
    expect(peer.received).toEqual(['hello', 'reject'])
  }
})

test('a second identity that takes the key and then claims to have left is still reported', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken })
  await using sybil = await dialAsRawPeer(addressOf(node), joinToken)
  sybil.hello()
  await until(() => expect(isLinked(node, sybil.node)).toBe(true))
  await node.keys.rotate({ timeoutMs: 0 })
  await until(() => expect(sybil.received).toContain('join-tokens'))
  await sybil[Symbol.asyncDispose]()
  await until(() => expect(isLinked(node, sybil.node)).toBe(false))
  // Any member can announce a retirement.
  await node.peers.forget(sybil.node)
  expect(node.keys.status()).toMatchObject({ pending: [], departed: [{ node: sybil.node }] })
  expect(await node.peers.evict(sybil.node)).toMatchObject({ departed: [], evicted: [{ node: sybil.node }] })
})

test('[K17] an offline member gets the key when it returns, and stale configurations do no harm', async () => {
  await using fleet = await cluster(3, { transport: 'ws', node: { durability } })
  await fleet.nodes[2].space('s').register('k').set('before').durable
  await fleet.kill(2)
  for (const node of fleet.nodes.slice(0, 2)) {
    await node.keys.rotate({ timeoutMs: 0 })
    await until(() => expect(names(fleet.nodes[0].keys.status().confirmed)).toEqual(['node-0', 'node-1']))
  }
  // Every restart uses the key that the cluster began with.
  await fleet.kill(0)
  await fleet.kill(1)
  for (const index of [1, 2, 0]) await fleet.restart(index)
  await confirmedByAll(fleet.nodes)
  expect(fleet.nodes[2].keys.status()).toMatchObject({ generation: 2, isConfiguredKeyStale: true })
  await fleet.converged()
  await expect(dialAsRawPeer(addressOf(fleet.nodes[0]), fleet.joinToken)).rejects.toMatchObject({
    code: 'peer_rejected',
  })
})

test('[K17] an eviction completes although its initiator crashed before it reached any peer', async () => {
  await using fleet = await cluster(3, { transport: 'ws', node: { durability } })
  await fleet.partition([0], [1, 2])
  expect(names((await fleet.nodes[0].peers.evict('node-2', { timeoutMs: 0 })).pending)).toEqual(['node-1'])
  await fleet.kill(0)
  await fleet.heal()
  await fleet.restart(0)
  const [a, b, evicted] = fleet.nodes
  await confirmedByAll([a, b])
  await rejectionOf(evicted)
  await until(() => expect([a.peers.roster, b.peers.roster]).toEqual([[b.id], [a.id]]))
})

test('[K18] evictions on both sides of a partition both hold after it heals', async () => {
  await using fleet = await cluster(4, { transport: 'ws', node: { durability } })
  const [a, x, b, y] = fleet.nodes
  await fleet.partition([0, 1], [2, 3])
  await Promise.all([a.peers.evict(y.id, { timeoutMs: 0 }), b.peers.evict(x.id, { timeoutMs: 0 })])
  // Each evicted node gets the key of the rotation on its own side.
  await until(() => expect([x, y].map((node) => node.keys.status().generation)).toEqual([1, 1]))
  await fleet.heal()
  await confirmedByAll([a, b])
  expect(a.keys.status().generation).toBe(2)
  for (const node of [x, y]) expect([isLinked(a, node.id), isLinked(b, node.id)]).toEqual([false, false])
  for (const node of [x, y]) expect(node.keys.status().generation).toBe(1)
})

test('[K19] the new key is stored only in a private file, and not in the store, a backup or an event', async () => {
  await using folder = await temporaryDir()
  const [joinToken, key] = [newJoinToken(), newJoinToken()]
  const events: unknown[] = []
  await using a = await open({ dir: folder.path('a'), joinToken })
  const observer = { event: (event: unknown) => events.push(event) }
  await using b = await open({ dir: folder.path('b'), joinToken, join: addressOf(a), joinTimeoutMs: 60_000, observer })
  await a.keys.rotate({ key, ...wait })
  expect(b.keys.export()).toBe(key)
  await backup(b, folder.path('backup'))
  const raw = Buffer.from(parseJoinToken(key))
  const files = readdirSync(folder.dir, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
  for (const { parentPath, name } of files) {
    const bytes = readFileSync(join(parentPath, name))
    expect([name, bytes.includes(raw), bytes.includes(key)]).toEqual([name, false, false])
  }
  expect(statSync(folder.path('b/join-tokens')).mode & 0o077).toBe(0)
  expect(JSON.stringify(events)).not.toContain(JSON.stringify(parseJoinToken(key)))

  // A node must not fall back to the old key, which an evicted node has.
  const path = folder.path('b/join-tokens')
  await b.close()
  writeFileSync(path, readFileSync(path, 'utf8').replace(/\n.{20}/, `\n${'A'.repeat(20)}`))
  await expect(open({ dir: folder.path('b'), joinToken })).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('a running diskless node follows a rotation, and the exported key admits new and evicted nodes', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using a = await open({ dir: folder.path('a'), joinToken })
  const joining = { join: addressOf(a), joinTimeoutMs: 60_000 }
  await using job = await open({ memory: true, joinToken, ...joining })
  await using b = await open({ dir: folder.path('b'), joinToken, ...joining })
  await a.keys.rotate(wait)
  await a.peers.evict(b.id, wait)
  await confirmedByAll([a, job])
  await b.space('s').register('k').set('while evicted').durable
  await b.close()

  await using staleJob = await open({ memory: true, joinToken, join: addressOf(a), joinTimeoutMs: 0 })
  expect(await rejectionOf(staleJob)).toContain('different join token')
  await using readmitted = await open({ dir: folder.path('b'), joinToken: a.keys.export(), ...joining })
  await until(() => expect(a.space('s').register('k').get().value).toBe('while evicted'))
  await until(() => expect(a.peers.roster).toEqual([b.id]))
  await job.keys.rotate(wait)
  await confirmedByAll([a, job, readmitted])
})

test('a node whose disk rejects the key starts no rotation, and confirms none', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { transport: 'ws', node: { durability }, dir: folder.dir })
  const [a, b] = fleet.nodes
  mkdirSync(folder.path('node-1/join-tokens/obstacle'), { recursive: true })
  await expect(b.keys.rotate()).rejects.toMatchObject({ code: 'file_failed' })
  expect(b.keys.status().generation).toBe(0)
  await a.keys.rotate({ timeoutMs: 0 })
  await until(() => expect(b.keys.status().generation).toBe(1))
  expect(names(b.keys.status().pending)).toEqual(['node-1'])
  await fleet.kill(1)
  rmSync(folder.path('node-1/join-tokens'), { recursive: true })
  await fleet.restart(1)
  await confirmedByAll(fleet.nodes)
})

test('a stored key outlives a configuration that is older than all the keys that the node remembers', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using node = await open({ dir: folder.dir, joinToken })
  for (let round = 0; round < 15; round++) await node.keys.rotate()
  const keyring = new Keyring(parseJoinToken(joinToken))
  await keyring.load(folder.dir)
  expect(keyring.linkKeys).toEqual([parseJoinToken(node.keys.export())])
})

test('a rejected eviction changes nothing, and an evicted peer loses its link without getting the new key', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken, name: 'here' })
  await using peer = await dialAsRawPeer(addressOf(node), joinToken)
  peer.hello()
  await until(() => expect(isLinked(node, peer.node)).toBe(true))
  await expect(node.peers.evict('here')).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(node.peers.evict('00000000000000bb')).rejects.toMatchObject({ code: 'not_found' })
  await expect(node.peers.evict(peer.node, { key: joinToken })).rejects.toMatchObject({ code: 'invalid_argument' })
  expect(node.keys.status().generation).toBe(0)
  await node.peers.evict(peer.node)
  await until(() => expect(peer.isClosed).toBe(true))
  expect(peer.received).not.toContain('join-tokens')

  await using keyless = await open({ memory: true })
  await expect(keyless.keys.rotate()).rejects.toMatchObject({ code: 'misconfigured' })
})
