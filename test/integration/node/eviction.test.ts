/** Rotation of the join token, and eviction, among real nodes. test/cluster/eviction.nightly.test.ts uses processes under load. */
import { mkdirSync, readFileSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import {
  backup,
  newJoinToken,
  openNode,
  type JoinTokenStatus,
  type OpenOptions,
  type SkeinNode,
} from '../../../src/index.ts'
import { limits } from '../../../src/base/limits.ts'
import { openIdentity } from '../../../src/node/security/identity.ts'
import { skein } from '../../support/cli/cli.test-kit.ts'
import { openNodeWithPlugins } from '../../support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../support/service/http/server.test-kit.ts'
import { dialAsRawPeer } from '../../support/transport/raw-peer.ts'

const until = (check: () => unknown): Promise<unknown> => vi.waitFor(check, { timeout: 60_000, interval: 20 })
const names = (nodes: JoinTokenStatus['confirmed']): string[] => nodes.map(({ name }) => name).sort()
const addressOf = (node: SkeinNode): string => node.status().listening[0] as string
const isLinked = (node: SkeinNode, id: string): boolean => node.peers.list().some((p) => p.node === id && p.linked)
const wait = { timeoutMs: 60_000 }
const durability = 'os'

function open(options: OpenOptions): Promise<SkeinNode> {
  return openNode({ listen: 'ws://127.0.0.1:0', observer: {}, ...(options.dir && { durability }), ...options })
}

async function confirmedByAll(nodes: readonly SkeinNode[]): Promise<void> {
  await until(() => {
    const statuses = nodes.map((node) => node.joinToken.status())
    expect(new Set(statuses.map(({ tokens }) => tokens.join())).size).toBe(1)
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

    await until(() => expect(evicted.status().membership.state).toBe('evicted'))
    const stopped = { code: 'evicted', message: `${evicted.id} was evicted from its fleet by ann on node ${a.id}` }
    expect(() => evicted.space('s').register('late').set(1)).toThrow(expect.objectContaining(stopped))
    expect(() => evicted.space('s').counter('n').get()).toThrow(expect.objectContaining(stopped))
    await b.space('s').register('secret').set('after the eviction').durable
    await rejectionOf(evicted)
    for (const node of [a, b, c]) {
      // Without `peers: 'alive'`, this waits for every node on the roster.
      await node.synced(wait)
      expect(node.peers.roster).not.toContain(evicted.id)
      expect(node.space('s').counter('n').get().value).toBe(103)
      expect(await Array.fromAsync(node.conflicts.audit())).toMatchObject([
        { what: 'token-rotated', id: status.tokens[0], agent: 'ann', details: { node: a.id } },
        { what: 'evicted', id: evicted.id, agent: 'ann', details: { node: a.id } },
      ])
    }
    expect((await c.verify(wait)).spaces).toMatchObject([{ equal: true }])
    expect(evicted.space('s').as({ local: true }).register('secret').get().value).toBeUndefined()
    await fleet.partition([0, 1, 2], [3])
    await fleet.kill(3)
    await fleet.restart(3)
    expect(fleet.nodes[3].status().membership).toEqual({ state: 'evicted', reason: stopped.message })
  },
)

test('[K16] the old token admits neither a new identity, nor a link held in reserve, nor the evicted key', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(4, { transport: 'ws', node: { durability }, dir: folder.dir })
  const [a, b, , evicted] = fleet.nodes
  await fleet.stop(2)
  await using reserve = await dialAsRawPeer(addressOf(a), fleet.joinToken)
  await until(() => expect(reserve.received).toEqual(['hello']))
  const evicting = a.peers.evict(evicted.id, wait)
  await until(() => expect(a.joinToken.status().generation).toBe(1))
  reserve.hello()
  expect(names((await evicting).pending)).toEqual(['node-2'])

  await until(() => expect(reserve.received).toEqual(['hello', 'reject']))
  await expect(dialAsRawPeer(addressOf(b), fleet.joinToken)).rejects.toThrow('has been replaced')
  const identity = await openIdentity(folder.path('node-3'), undefined)
  await expect(dialAsRawPeer(addressOf(b), fleet.joinToken, identity)).rejects.toThrow('was evicted')
})

test('[K23] an evicted node ends what follows its data, and answers no query on its socket', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using host = await open({ memory: true, joinToken })
  await using node = await open({ memory: true, joinToken, join: addressOf(host) })
  const socketPath = folder.socket
  await using _server = await serveNode(node, { socketPath })
  const space = node.space('s')
  await space
    .record('k')
    .set({ status: 'todo' })
    .reached({ peers: 1, ...wait })
  const [watch, liveQuery] = [space.watch(), space.watch({ where: { status: 'todo' } })]
  const ends = Promise.allSettled([Array.fromAsync(watch), Array.fromAsync(liveQuery)])
  await host.peers.evict(node.id, wait)
  expect(await ends).toMatchObject([{ status: 'fulfilled' }, { reason: { code: 'evicted' } }])
  for (const call of [space.tasks.next(['ship']), space.tasks.list()])
    await expect(call).rejects.toMatchObject({ code: 'evicted' })
  const environment = { SKEIN_NODE: `unix:${socketPath}` }
  for (const command of [['query', 's'], ['conflicts']])
    expect(await skein(command, { environment })).toMatchObject({ code: 3, out: '' })
  expect(await skein(['export', '--local'], { environment })).toMatchObject({
    code: 0,
    out: expect.stringContaining('todo') as string,
  })
  await expect(node.joinToken.rotate()).rejects.toMatchObject({ code: 'evicted' })
})

test('an evicted node cannot leave, and says so without waiting for a peer', async () => {
  const joinToken = newJoinToken()
  await using host = await open({ memory: true, joinToken })
  await using node = await open({ memory: true, joinToken, join: addressOf(host), joinTimeoutMs: 60_000 })
  await host.peers.evict(node.id, wait)
  await until(() => expect(node.status().membership.state).toBe('evicted'))
  await expect(node.leave()).rejects.toMatchObject({ code: 'evicted' })
})

test('a node that a rotation has left out accepts only `local` writes until it is readmitted', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using host = await open({ dir: folder.path('a'), joinToken })
  const options = { dir: folder.path('b'), joinToken, join: addressOf(host) }
  await using before = await open({ ...options, joinTimeoutMs: 60_000 })
  await before.leave(wait)
  await until(() => expect(host.joinToken.status().departed).toHaveLength(1))
  await host.joinToken.rotate(wait)
  await using refused = await open({ ...options, joinTimeoutMs: 0 })
  await until(() => expect(refused.status().membership.state).toBe('refused'))
  expect(() => refused.space('s').counter('n').incr()).toThrow('has been replaced')
  await refused.space('s').as({ local: true }).counter('n').incr()
  await expect(refused.space('s').purge('n')).rejects.toThrow('has been replaced')
  await refused.close()
  await using readmitted = await open({ ...options, joinToken: host.joinToken.export() })
  await readmitted
    .space('s')
    .counter('n')
    .incr()
    .reached({ peers: 1, ...wait })
  expect(host.space('s').counter('n').get().value).toBe(2)
})

test('`skein health` on an evicted node reports the eviction, and not the peers that it has lost', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using host = await open({ dir: folder.path('a'), joinToken })
  const options = { dir: folder.path('b'), joinToken, join: addressOf(host), listen: [], observer: {} }
  await using before = await openNodeWithPlugins({ ...options, joinTimeoutMs: 60_000 })
  await host.peers.evict(before.id, wait)
  await until(() => expect(before.status().membership.state).toBe('evicted'))
  await before.close()
  const socketPath = folder.socket
  await using _server = await serveNode(await openNodeWithPlugins(options), { socketPath })
  const { out } = await skein(['health', '--json'], { environment: { SKEIN_NODE: `unix:${socketPath}` } })
  expect(JSON.parse(out)).toMatchObject({ problems: [{ summary: expect.stringContaining('was evicted') as string }] })
})

test('[K23] a member closes the link of an evicted node that ignores its eviction', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken })
  await using hostile = await dialAsRawPeer(addressOf(node), joinToken)
  hostile.hello()
  await until(() => expect(isLinked(node, hostile.node)).toBe(true))
  await node.peers.evict(hostile.node, { timeoutMs: 0 })
  expect(isLinked(node, hostile.node)).toBe(false)
})

test('[K7] a member cannot say hello as another node', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken })
  await using impostor = await dialAsRawPeer(addressOf(node), joinToken)
  impostor.hello('00000000000000bb')
  await until(() => expect(impostor.received).toEqual(['hello', 'reject']))
})

test('a second identity that is kept and then claims to have left is still reported', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken })
  await using sybil = await dialAsRawPeer(addressOf(node), joinToken)
  sybil.hello()
  await until(() => expect(isLinked(node, sybil.node)).toBe(true))
  await node.joinToken.rotate({ timeoutMs: 0 })
  await sybil[Symbol.asyncDispose]()
  await until(() => expect(isLinked(node, sybil.node)).toBe(false))
  // Any member can announce a retirement.
  await node.peers.forget(sybil.node)
  expect(node.joinToken.status()).toMatchObject({ pending: [], departed: [{ node: sybil.node }] })
  expect(await node.peers.evict(sybil.node)).toMatchObject({ departed: [], evicted: [{ node: sybil.node }] })
})

test('the key of a retired host is forgotten although jobs keep joining', async () => {
  const joinToken = newJoinToken()
  await using folder = await temporaryDir()
  await using a = await open({ dir: folder.path('a'), joinToken })
  const joining = { joinToken, join: addressOf(a), joinTimeoutMs: 60_000 }
  await using b = await open({ dir: folder.path('b'), ...joining })
  await using retired = await open({ dir: folder.path('c'), ...joining })
  await retired.leave(wait)
  const holders = (): number =>
    [a, b].filter((host) => host.joinToken.status().departed.some(({ node }) => node === retired.id)).length
  await until(() => expect(holders()).toBe(2))
  const now = performance.now.bind(performance)
  let skippedMs = 0
  using _clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + skippedMs)
  for (let round = 0; round < 4; round++) {
    await using job = await open({ memory: true, ...joining })
    await confirmedByAll([a, b, job])
    await sleep(300)
    skippedMs += 35_000
  }
  expect(holders()).toBe(0)
})

test(
  '[K17] an offline member learns of rotations when it returns, and stale configurations do no harm',
  { tags: 'nightly' },
  async () => {
    await using fleet = await cluster(3, { transport: 'ws', node: { durability } })
    await fleet.nodes[2].space('s').register('k').set('before').durable
    await fleet.kill(2)
    for (const node of fleet.nodes.slice(0, 2)) {
      await node.joinToken.rotate({ timeoutMs: 0 })
      await until(() => expect(names(fleet.nodes[0].joinToken.status().confirmed)).toEqual(['node-0', 'node-1']))
    }
    // Every restart uses the token that the cluster began with.
    await fleet.kill(0)
    await fleet.kill(1)
    for (const index of [1, 2, 0]) await fleet.restart(index)
    await confirmedByAll(fleet.nodes)
    expect(fleet.nodes[2].joinToken.status()).toMatchObject({ generation: 2, configured: 'replaced' })
    await fleet.converged()
    await expect(dialAsRawPeer(addressOf(fleet.nodes[0]), fleet.joinToken)).rejects.toMatchObject({
      code: 'peer_rejected',
    })
  },
)

test('[K17] an eviction completes although its initiator crashed before it reached any peer', async () => {
  await using fleet = await cluster(3, { transport: 'ws', node: { durability } })
  await fleet.partition([0], [1, 2])
  expect(names((await fleet.nodes[0].peers.evict('node-2', { timeoutMs: 0, force: true })).pending)).toEqual(['node-1'])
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
  // Each evicted node accepts the rotation on its own side.
  await until(() => expect([x, y].map((node) => node.joinToken.status().generation)).toEqual([1, 1]))
  await fleet.heal()
  await confirmedByAll([a, b])
  expect(a.joinToken.status()).toMatchObject({ tokens: [], exposed: { length: 2 } })
  expect(() => a.joinToken.export()).toThrow('rotate it')
  for (const node of [x, y]) expect([isLinked(a, node.id), isLinked(b, node.id)]).toEqual([false, false])
  await until(() => expect([x, y].map((node) => node.status().membership.state)).toEqual(['evicted', 'evicted']))
})

test('[K25] a host that has not joined cannot rotate, and one that rotated alone stays outside', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using member = await open({ dir: folder.path('a'), joinToken })
  const options = { dir: folder.path('b'), joinToken, joinTimeoutMs: 0 }
  {
    await using waiting = await open({ ...options, join: 'ws://127.0.0.1:9' })
    await expect(waiting.joinToken.rotate()).rejects.toMatchObject({ code: 'catching_up' })
    expect(() => waiting.joinToken.status()).toThrow('has not joined')
  }
  {
    await using alone = await open(options)
    await alone.joinToken.rotate()
  }
  await using outsider = await open({ ...options, join: addressOf(member) })
  expect(await rejectionOf(outsider)).toContain('delete its file member-keys')
  expect(member.status().membership).toEqual({ state: 'member' })
  await outsider.close()
  rmSync(folder.path('b/member-keys'))
  await using _joined = await open({ ...options, join: addressOf(member), joinTimeoutMs: 60_000 })
})

/** Opens hosts by name. A host gets a new port at each start, so it meets only its seed and the peers of that. */
async function openHosts() {
  const stack = new AsyncDisposableStack()
  const folder = stack.use(await temporaryDir())
  const joinToken = newJoinToken()
  async function start(name: string, seed?: SkeinNode): Promise<SkeinNode> {
    const options = {
      dir: folder.path(name),
      name,
      joinToken,
      durability,
      observer: {},
      joinTimeoutMs: 60_000,
    } as const
    const join = seed === undefined ? [] : [addressOf(seed)]
    return stack.use(await openNodeWithPlugins({ ...options, listen: 'ws://127.0.0.1:0', join }))
  }
  /** Serves a node, and returns a function that runs a command of `skein` on it. */
  async function serve(node: SkeinNode): Promise<(...command: string[]) => ReturnType<typeof skein>> {
    const socketPath = folder.socket
    stack.use(await serveNode(node, { socketPath }))
    return (...command) => skein(command, { environment: { SKEIN_NODE: `unix:${socketPath}` } })
  }
  return { start, serve, [Symbol.asyncDispose]: () => stack.disposeAsync() }
}

test.for(['rotation', 'eviction'])(
  '[K25] a host that joined while the author was cut off is kept or reported: %s',
  { tags: 'nightly' },
  async (kind) => {
    await using hosts = await openHosts()
    let a = await hosts.start('a')
    let author = await hosts.start('author', a)
    const third = await hosts.start('third', a)
    await confirmedByAll([a, author, third])
    await Promise.all([a, author, third].map((node) => node.close()))
    author = await hosts.start('author')
    if (kind === 'rotation') await author.joinToken.rotate({ timeoutMs: 0 })
    else {
      await expect(author.peers.evict(third.id)).rejects.toMatchObject({
        code: 'peer_unreachable',
        message: expect.stringContaining('--yes') as string,
      })
      await author.peers.evict(third.id, { timeoutMs: 0, force: true })
    }
    await author.close()
    a = await hosts.start('a')
    const late = await hosts.start('late', a)
    author = await hosts.start('author', a)
    if (kind === 'rotation') {
      await until(() => expect(names(author.joinToken.status().confirmed)).toEqual(['a', 'author', 'late']))
      await late
        .space('s')
        .counter('n')
        .incr()
        .reached({ peers: 2, ...wait })
      return
    }
    await until(() => expect(author.joinToken.status()).toMatchObject({ pending: [], leftOut: [{ node: late.id }] }))
    const run = await hosts.serve(author)
    expect(await run('join-token', 'status')).toMatchObject({
      code: 1,
      out: expect.stringContaining(`left out   ${late.id}`) as string,
    })
    await author.peers.forget(late.id)
    expect(await run('join-token', 'status')).toMatchObject({ code: 0 })
  },
)

test('after mutual evictions, `status` and `health` on a follower give the refusal', { tags: 'nightly' }, async () => {
  await using hosts = await openHosts()
  const a = await hosts.start('a')
  const [b, f, g] = [await hosts.start('b', a), await hosts.start('f', a), await hosts.start('g', a)]
  await confirmedByAll([a, b, f, g])
  await Promise.all([a, b, f, g].map((node) => node.close()))
  for (const [name, follower, other] of [
    ['a', 'f', b],
    ['b', 'g', a],
  ] as const) {
    await using author = await hosts.start(name)
    await using restarted = await hosts.start(follower, author)
    // A host that has joined before does not wait for its seed, and an author that reaches no host refuses to evict.
    await until(() => expect(isLinked(author, restarted.id)).toBe(true))
    await author.peers.evict(other.id, wait)
    await until(() => expect(names(author.joinToken.status().confirmed)).toEqual([name, follower]))
  }
  const follower = await hosts.start('f', await hosts.start('g'))
  await rejectionOf(follower)
  const run = await hosts.serve(follower)
  for (const command of ['status', 'health']) {
    const { code, out, err } = await run(command)
    expect([code, out]).toEqual([1, expect.stringContaining('refused a link with g')])
    expect(out + err).toContain('disagree about the rotations')
  }
})

test('[K19] the new token is only in a private file of the node that created it', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using a = await open({ dir: folder.path('a'), name: 'a', joinToken })
  await using b = await open({ dir: folder.path('b'), joinToken, join: addressOf(a), joinTimeoutMs: 60_000 })
  await a.joinToken.rotate(wait)
  const token = a.joinToken.export()
  expect(() => b.joinToken.export()).toThrow('only node a has the current join token')
  await backup(a, folder.path('backup'))
  const raw = Buffer.from(token.slice('skj1_'.length), 'base64url').subarray(0, 32)
  const files = readdirSync(folder.dir, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile())
  const holders = files
    .map(({ parentPath, name }) => join(parentPath, name))
    .filter((file) => [raw, token].some((secret) => readFileSync(file).includes(secret)))
  expect(holders).toEqual([folder.path('a/member-keys')])
  if (process.platform !== 'win32') expect(statSync(folder.path('a/member-keys')).mode & 0o077).toBe(0)

  // A node must not fall back to the old token, which an evicted node has.
  const path = folder.path('b/member-keys')
  await b.close()
  writeFileSync(path, readFileSync(path, 'utf8').replace(/(.{30}).{20}/, `$1${'A'.repeat(20)}`))
  await expect(open({ dir: folder.path('b'), joinToken })).rejects.toMatchObject({ code: 'store_corrupt' })
})

test('a member that restarts with the next token stays a member, and a new node with it joins after the rotation', async () => {
  await using fleet = await temporaryDir()
  const [joinToken, next] = [newJoinToken(), newJoinToken()]
  await using a = await open({ dir: fleet.path('a'), joinToken })
  const seeds = { join: addressOf(a), joinTimeoutMs: 60_000 }
  await (await open({ dir: fleet.path('b'), joinToken, ...seeds })).close()
  await using b = await open({ dir: fleet.path('b'), joinToken: next, ...seeds })
  await until(() => expect(isLinked(b, a.id)).toBe(true))
  expect(b.joinToken.status().configured).toBe('foreign')
  await using early = await open({ dir: fleet.path('c'), joinToken: next, join: addressOf(b), joinTimeoutMs: 0 })
  await until(() => expect(early.status().membership.state).toBe('refused'))

  await a.joinToken.rotate({ token: next, ...wait })
  await until(() => expect(early.status().membership).toEqual({ state: 'member' }))
  await confirmedByAll([a, b, early])
  expect(b.joinToken.status().configured).toBe('current')
})

test('nodes that have linked only with each other follow a corrected token', async () => {
  await using folder = await temporaryDir()
  const [joinToken, wrong] = [newJoinToken(), newJoinToken()]
  await using host = await open({ memory: true, joinToken })
  const joining = { joinToken: wrong, joinTimeoutMs: 0 }
  await using b = await open({ dir: folder.path('b'), join: addressOf(host), ...joining })
  await using c = await open({ dir: folder.path('c'), join: [addressOf(host), addressOf(b)], ...joining })
  await until(() => expect(isLinked(b, c.id)).toBe(true))
  await b.close()
  await using corrected = await open({ dir: folder.path('b'), join: addressOf(host), joinToken, joinTimeoutMs: 60_000 })
  expect(corrected.status().membership).toEqual({ state: 'member' })
})

test('a running diskless node follows a rotation, and the exported token admits new and evicted nodes', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using a = await open({ dir: folder.path('a'), joinToken })
  const joining = { join: addressOf(a), joinTimeoutMs: 60_000 }
  await using job = await open({ memory: true, joinToken, ...joining })
  await using b = await open({ dir: folder.path('b'), joinToken, ...joining })
  await a.joinToken.rotate(wait)
  await b.close()
  await a.peers.evict(b.id, { ...wait, force: true })
  await confirmedByAll([a, job])
  await using alone = await openNode({ dir: folder.path('b') })
  await alone.space('s').register('k').set('while evicted').durable
  await alone.close()

  await using staleJob = await open({ memory: true, joinToken, join: addressOf(a), joinTimeoutMs: 0 })
  expect(await rejectionOf(staleJob)).toContain('has been replaced')
  await using readmitted = await open({ dir: folder.path('b'), joinToken: a.joinToken.export(), ...joining })
  await until(() => expect(a.space('s').register('k').get().value).toBe('while evicted'))
  await until(() => expect(a.peers.roster).toEqual([b.id]))
  await job.joinToken.rotate(wait)
  await confirmedByAll([a, job, readmitted])
})

test('a node whose disk rejects the state starts no rotation, and confirms none', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2, { transport: 'ws', node: { durability }, dir: folder.dir })
  const [a, b] = fleet.nodes
  const path = folder.path('node-1/member-keys')
  await until(() => rmSync(path))
  mkdirSync(join(path, 'obstacle'), { recursive: true })
  await expect(b.joinToken.rotate()).rejects.toMatchObject({ code: 'file_failed' })
  expect(b.joinToken.status().generation).toBe(0)
  await a.joinToken.rotate({ timeoutMs: 0 })
  await until(() => expect(b.joinToken.status().generation).toBe(1))
  expect(names(b.joinToken.status().pending)).toEqual(['node-1'])
  await fleet.kill(1)
  rmSync(path, { recursive: true })
  await fleet.restart(1)
  await confirmedByAll(fleet.nodes)
})

test('[K16] a configured token stays replaced when the node no longer remembers its rotation', async () => {
  await using folder = await temporaryDir()
  const joinToken = newJoinToken()
  await using node = await open({ dir: folder.dir, joinToken })
  for (let round = 0; round <= limits.missedRotations + 1; round++) await node.joinToken.rotate()
  const token = node.joinToken.export()
  await node.close()
  await using reopened = await open({ dir: folder.dir, joinToken })
  expect([reopened.joinToken.status().configured, reopened.joinToken.export()]).toEqual(['replaced', token])
  await expect(dialAsRawPeer(addressOf(reopened), joinToken)).rejects.toMatchObject({ code: 'peer_rejected' })
})

test('a rejected eviction changes nothing, and an evicted peer loses its link', async () => {
  const joinToken = newJoinToken()
  await using node = await open({ memory: true, joinToken, name: 'here' })
  await using peer = await dialAsRawPeer(addressOf(node), joinToken)
  peer.hello()
  await until(() => expect(isLinked(node, peer.node)).toBe(true))
  await expect(node.peers.evict('here')).rejects.toMatchObject({ code: 'invalid_argument' })
  await expect(node.peers.evict('00000000000000bb')).rejects.toMatchObject({ code: 'not_found' })
  await expect(node.peers.evict(peer.node, { token: joinToken })).rejects.toMatchObject({ code: 'invalid_argument' })
  expect(node.joinToken.status().generation).toBe(0)
  await node.peers.evict(peer.node)
  await until(() => expect(peer.isClosed).toBe(true))

  await using keyless = await open({ memory: true })
  await expect(keyless.joinToken.rotate()).rejects.toMatchObject({ code: 'misconfigured' })
})
