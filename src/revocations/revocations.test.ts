/** Revoking an agent: its tokens of every kind, and what it holds, end on all nodes. */
import { createHash } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { connect } from '@skein/client'
import { expect, test, vi } from 'vitest'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { revocationSpace } from '../base/reserved-keys.ts'
import { openNode, type OpenOptions } from '../open/open.ts'
import { ProvisionedTokens } from '../service/auth/provisioned-tokens.ts'
import { TokenStore } from '../service/auth/tokens.ts'
import { AgentSockets } from '../service/http/agent-sockets.ts'
import { RevocationRequests } from './driver/revocation-requests.ts'

const fileToken = `skt1_${'a'.repeat(43)}`
const grants = [{ space: 's', prefix: '', permissions: ['read', 'write', 'work'] }] as const

async function host(name: string, options: OpenOptions = {}, fileOptions: string = '') {
  await using stack = new AsyncDisposableStack()
  const folder = stack.use(await temporaryDir())
  await writeFile(folder.path('file'), `rogue ${fileToken} read,write:s ${fileOptions}\n`)
  const provisioned = new ProvisionedTokens(folder.path('file'))
  const tokens = new TokenStore(folder.path('tokens.json'), Date.now, undefined, provisioned)
  const node = await openNode({ dir: folder.path('data'), name, listen: 'ws://127.0.0.1:0', ...options })
  const { server, request } = stack.use(await serveNode(node, { tokens, socketPath: folder.socket }))
  const operator = stack.use(await connect({ node: `unix:${server.socketPath}` }))
  const statusOf = async (token: string): Promise<number> =>
    (await request('GET', '/v1/me', { headers: { authorization: `Bearer ${token}` } })).status
  const newToken = (agent: string): string => tokens.create({ agent, grants }).token
  const parts = { node, tokens, operator, statusOf, newToken, dir: folder.dir, url: server.url }
  return Object.assign(stack.move(), parts, { join: node.status().addresses })
}

test('revoking an agent ends its own and its file tokens on every host, and a new token works', async () => {
  await using a = await host('a')
  await using b = await host('b', { join: a.join, spaces: ['s'] })
  await b.node.space('s').register('k').set(1).reached({ peers: 1 })
  const [rogue, good] = [b.newToken('rogue'), b.newToken('good')]
  const events = await fetch(`${b.url}/v1/watch?space=s`, { headers: { authorization: `Bearer ${rogue}` } })
  const ended = events.text().catch(() => 'ended')
  expect(await b.statusOf(fileToken)).toBe(200)

  expect(await a.operator.call('revoke', { subject: 'rogue' })).toEqual({ unconfirmed: [], unknown: ['rogue'] })
  expect(await Promise.all([rogue, fileToken, good].map(b.statusOf))).toEqual([401, 401, 200])
  await ended
  await expect.poll(() => b.tokens.list().map(({ agent }) => agent)).toEqual(['good'])
  expect(await b.statusOf(b.newToken('rogue'))).toBe(200)
  await using later = await host('later', { join: a.join })
  await expect.poll(() => later.statusOf(fileToken)).toBe(401)
  await using reissued = await host('reissued', { join: a.join }, `issued=${new Date().toISOString()}`)
  await expect.poll(() => reissued.statusOf(fileToken)).toBe(200)
})

test('names and patterns revoke several agents, and a pattern spares the operator', async () => {
  await using a = await host('a')
  const names = ['sdr-1', 'sdr-2', 'operator', 'idle', 'CN=bot,O=acme']
  const tokens = names.map(a.newToken)
  for (const agent of names.slice(0, 3)) a.node.space('s').as({ agent }).register('k').set(agent)
  await expect(a.operator.call('revoke', { subject: 'idle,srd-*' })).rejects.toMatchObject({ code: 'not_found' })
  expect(await a.operator.call('revoke', { subject: ['*r*,idle', 'CN=bot,O=acme'] })).toMatchObject({
    agents: expect.arrayContaining(['sdr-1', 'sdr-2']) as string[],
    unknown: expect.arrayContaining(['idle']) as string[],
  })
  expect(await Promise.all(tokens.map(a.statusOf))).toEqual([401, 401, 200, 401, 401])
})

test("a node's own token is revoked by its id, and the agent's others stay", async () => {
  await using a = await host('a')
  const [{ id, token }, other] = [a.tokens.create({ agent: 'ada' }), a.newToken('ada')]
  await a.operator.call('revoke', { tokenId: id })
  expect([await a.statusOf(token), await a.statusOf(other)]).toEqual([401, 200])
})

test('a file token is revoked by the id that the logs show, and no token by its secret', async () => {
  await using a = await host('a')
  for (const revoked of [{ tokenId: fileToken }, { subject: fileToken }])
    await expect(a.operator.call('revoke', revoked)).rejects.toMatchObject({ code: 'invalid_argument' })
  const tokenId = `rogue-${createHash('sha256').update(fileToken).digest('hex').slice(0, 12)}`
  await a.operator.call('revoke', { tokenId })
  expect(await a.statusOf(fileToken)).toBe(401)
})

test('the leases, claims and reservations of a revoked agent end, and those of others stay', async () => {
  await using a = await host('a')
  await using b = await host('b', { join: a.join })
  const space = b.node.space('s')
  await space.budget('cents').grantOnce(100)
  for (const id of ['job/1', 'job/2']) await space.tasks.add(id, { input: 1, spend: { budget: 'cents', amount: 1 } })
  await using rogue = await connect({ node: b.url, token: b.newToken('rogue') })
  await using good = await connect({ node: b.url, token: b.newToken('good') })
  for (const [client, name, task, amount] of [
    [rogue, 'rogue', 'job/1', 50],
    [good, 'good', 'job/2', 7],
  ] as const) {
    await client.call('nextTask', { space: 's', names: ['job'], task, leaseMs: 600_000, waitMs: 5_000 })
    const operation = { type: 'claim', op: 'acquire', ttlMs: 600_000, owner: 'somebody' } as const
    await client.call('op', { space: 's', key: `lock/${name}`, operation })
    await client.space('s').budget('cents').reserve(amount)
  }
  const waiting = rogue.call('nextTask', { space: 's', names: ['job'], waitMs: 20_000 }).catch(() => ({}))

  expect(await a.operator.call('revoke', { subject: 'rogue' })).toEqual({ unconfirmed: [] })
  expect(['rogue', 'good'].map((name) => space.claim(`lock/${name}`).get().value)).toMatchObject([
    { holder: null, fence: 1 },
    { holder: 'somebody' },
  ])
  expect(space.budget('cents').get().value.held).toBe(7 + 2)
  const owners = space.siblings('cents', 'budget').filter(({ path }) => Array.isArray(path) && path[0] === 'o')
  expect(owners).toHaveLength(3)
  expect((await space.tasks.get('job/1'))?.state).not.toBe('running')
  expect((await space.tasks.get('job/2'))?.state).toBe('running')
  await rogue.close()
  expect(await waiting).toEqual({})
})

test(
  'a host that only replicates the revocation is unconfirmed, and carries it out later',
  { tags: 'nightly' },
  async () => {
    await using a = await host('a')
    await using b = await host('b', { join: a.join })
    const space = b.node.space('s').as({ agent: 'rogue' })
    await space.budget('cents').grantOnce(100)
    await space.budget('cents').reserve(50).reached({ peers: 1 })
    const requests = b.node.hooksOf(RevocationRequests)
    const ignoring = vi.spyOn(requests, 'merged').mockReturnValue()
    expect(await a.operator.call('revoke', { subject: 'rogue', timeoutMs: 2_500 })).toEqual({ unconfirmed: ['b'] })
    ignoring.mockRestore()
    const revocations = b.node.servedSpace(revocationSpace)
    const entries = () => Array.fromAsync(revocations.entries({ prefix: 'request' }))
    // By now the list of the requests may have expired.
    for (const { key } of await entries()) if (key.startsWith('requests/')) await revocations.delete(key)
    requests.start()
    await expect.poll(() => space.budget('cents').get().value.held, { timeout: 5_000 }).toBe(0)
    await expect.poll(entries).toEqual([])
  },
)

test('a host that is down is unconfirmed and ends what the agent holds, although the revoking one has never met it', async () => {
  await using server = await host('server')
  await using folder = await temporaryDir()
  const options = { dir: folder.dir, name: 'asleep', join: server.join }
  {
    await using asleep = await openNode(options)
    const cents = asleep.space('s').as({ agent: 'rogue' }).budget('cents')
    await cents.grantOnce(100)
    await cents.reserve(50).reached({ peers: 1 })
  }
  await using laptop = await host('laptop', { listen: [], join: server.join })
  await laptop.node.space('s').register('k').set(1).reached({ peers: 1 })
  expect(laptop.node.fleet.allMembers()).toEqual([server.node.id])

  const { unconfirmed } = await laptop.operator.call('revoke', { subject: 'rogue', timeoutMs: 4_000 })
  expect(unconfirmed).toEqual(['asleep'])
  await using awake = await openNode(options)
  await expect.poll(() => awake.space('s').budget('cents').get().value.held).toBe(0)
  expect(await laptop.operator.call('revoke', { subject: 'rogue' })).toEqual({ unconfirmed: [] })
})

test('the socket of a revoked agent is refused until its host creates a token for it', async ({ skip }) => {
  skip(process.platform === 'win32', 'Windows has no sockets for agents')
  await using a = await host('a')
  const sockets = new AgentSockets(a.dir)
  await sockets.open(new Map([['rogue', grants]]))
  const write = async (): Promise<void> => {
    await using client = await connect({ node: `unix:${sockets.pathOf('rogue')}` })
    await client.space('s').register('k').set(1)
  }
  await write()
  await a.operator.call('revoke', { subject: 'rogue' })
  await expect(write()).rejects.toMatchObject({ code: 'unauthenticated' })
  a.newToken('rogue')
  await write()
})
