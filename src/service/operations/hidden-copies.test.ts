/** A purge of what `find` shows leaves no copy in a backup, and `find` shows a token only what it may read. */
import { randomBytes } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { limits } from '../../base/limits.ts'
import type { SkeinNode } from '../../node/node.ts'
import { backup } from '../../open/backup.ts'
import { trustedCaller, type Caller, type Grant } from '../auth/authorize.ts'
import { Sessions } from '../dedup/sessions.ts'
import { Service } from '../service.ts'
import { find, type FoundEntry } from './substring-search.ts'

const operator = trustedCaller('local')

async function finder(node: SkeinNode): Promise<(text: string, caller?: Caller) => Promise<readonly FoundEntry[]>> {
  const service = new Service(node, await Sessions.open(node))
  return async (text, caller = operator) => {
    const { entries, tasks, isComplete } = await find(service, caller, { text, limit: 100 })
    expect(isComplete).toBe(true)
    return [...entries, ...tasks]
  }
}

/** Raises a conflict between the new records `NAME/a` and `NAME/b`. */
function raise(node: SkeinNode, name: string, reason = 'they differ'): { id: string; revision: string } {
  const keys = [`${name}/a`, `${name}/b`]
  for (const key of keys) node.space('s').record(key).set({ address: key })
  const { result: id } = node.conflicts.raise({ space: 's', keys, reason })
  return { id, revision: node.conflicts.get(id)?.revision ?? '' }
}

async function beginEffect(node: SkeinNode, id: string): Promise<string> {
  const taken = await node.space('s').tasks.begin(id, { input: null, effect: {}, attempts: 1 })
  return taken?.attempt ?? ''
}

const correction = (key: string, address: string) => ({ kind: 'write', entries: { [key]: { address } } }) as const

/** The ways in which a caller's text reaches a node, other than as the value of an entry. */
const leaks: Readonly<Record<string, (node: SkeinNode, secret: string) => unknown>> = {
  async 'the error of an effect'(node, error) {
    const attempt = await beginEffect(node, 'mail/1')
    await node.space('s').tasks.finish('mail/1', attempt, { error, isRejected: true, isNonRetryable: true })
  },
  async 'a receipt'(node, receipt) {
    await node.space('s').tasks.finish('mail/2', await beginEffect(node, 'mail/2'), { result: null, receipt })
  },
  async 'a receipt that an operator enters'(node, receipt) {
    await node.space('s').tasks.finish('mail/3', await beginEffect(node, 'mail/3'), { error: 'timeout' })
    await node.space('s').tasks.decide('mail/3', `done ${receipt}`)
  },
  async 'a free answer'(node, answer) {
    await node.space('s').tasks.add('ask/1', { input: null, ask: { question: 'Which address?' } })
    await node.space('s').tasks.decide('ask/1', answer)
  },
  async 'an option of a question'(node, option) {
    await node.space('s').tasks.add('ask/2', { input: null, ask: { question: 'Which?', options: [option, 'none'] } })
    await node.space('s').tasks.decide('ask/2', option)
  },
  async 'the reason of a cancellation'(node, reason) {
    await node.space('s').tasks.add('later/1', { input: null })
    await node.space('s').tasks.decide('later/1', 'drop', reason)
  },
  'the reason of a report': (node, reason) => raise(node, 'report', reason),
  'a correction'(node, address) {
    const { id, revision } = raise(node, 'corrected')
    return node.conflicts.resolve(id, { revision, choice: correction('corrected/b', address), agent: 'ada' })
  },
  'a proposal'(node, address) {
    const { id, revision } = raise(node, 'proposed')
    return node.conflicts.propose(id, { revision, choice: correction('proposed/b', address) })
  },
  'the reason of a decision'(node, reason) {
    const { id, revision } = raise(node, 'dismissed')
    return node.conflicts.resolve(id, { revision, choice: { kind: 'dismiss' }, reason })
  },
  'the reason of an acknowledgement that a decision has cleared'(node, reason) {
    const { id, revision } = raise(node, 'acknowledged')
    node.conflicts.ack(id, { reason })
    return node.conflicts.resolve(id, { revision, choice: { kind: 'keep-both' } })
  },
  'observed state': (node, env) =>
    node
      .space('s')
      .as({ allowReserved: true })
      .record('.skein/seen/role/x')
      .set({ observed: [{ env }] }),
  'an overwritten value'(node, secret) {
    node.space('s').register('overwritten').set(secret)
    return node.space('s').register('overwritten').set('removed')
  },
  'the reason of a deletion'(node, reason) {
    node.space('s').register('deleted').set(1)
    return node.space('s').as({ reason }).delete('deleted')
  },
  async 'the name of a version'(node, name) {
    await node.space('s').text('offer').insert(0, 'Dear Ada')
    await node.space('s').text('offer').saveVersion(name)
  },
  async 'the name of a version of a deleted text'(node, name) {
    await node.space('s').text('draft').insert(0, 'Dear Ada')
    await node.space('s').text('draft').saveVersion(name)
    await node.space('s').delete('draft')
  },
}

test('[PU11] after a purge of what find shows, the backup of neither node has a copy', async () => {
  await using folder = await temporaryDir()
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes
  const secrets = Object.entries(leaks).map(([name, leak]) => ({ name, leak, text: randomBytes(16).toString('hex') }))
  for (const { leak, text } of secrets) await leak(a, text)
  await a.synced()
  const leftOn = async (node: SkeinNode, file: string): Promise<readonly string[]> => {
    await backup(node, folder.path(file))
    const bytes = await readFile(folder.path(file))
    return secrets.filter(({ text }) => bytes.includes(text)).map(({ name }) => name)
  }
  expect(await leftOn(b, 'before')).toEqual(Object.keys(leaks))

  const findOnB = await finder(b)
  const findAll = async () => (await Array.fromAsync(secrets, ({ text }) => findOnB(text))).flat()
  const keys = (await findAll()).map(({ key }) => key)
  // The other entry of a conflict is spared if the match is in one of them.
  expect(keys).not.toContain('corrected/a')
  expect(await b.space('s').purge({ keys })).toMatchObject({ waiting: [], isKeptInAudit: true })
  expect(await findAll()).toEqual([])
  for (const node of [a, b]) {
    expect(await leftOn(node, node.id)).toEqual([])
    const lines = await Array.fromAsync(node.conflicts.audit({ space: 's' }))
    expect(lines.filter(({ agent }) => agent === 'ada')).toMatchObject([
      { what: 'closed', at: expect.any(Number) as number },
    ])
    expect(await node.conflicts.verifyAudit()).toMatchObject({ isIntact: true })
  }
})

test('[PU12] find shows the history and the conflicts only to a caller that may read and purge them', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  for (const name of ['a proposal', 'an overwritten value', 'observed state']) await leaks[name]?.(node, 'a "secret"')
  const findOnNode = await finder(node)
  const found = async (...grants: readonly (readonly [string, ...Grant['permissions']])[]) => {
    const caller = {
      id: 'token:t',
      agent: 'ann',
      grants: grants.map(([prefix, ...permissions]) => ({ space: 's', prefix, permissions })),
    }
    return (await findOnNode('a "SECRET"', caller)).map(({ key, foundIn = 'value' }) => `${key} ${foundIn}`)
  }
  expect(await found(['', 'read', 'admin'])).toEqual([
    '.skein/seen/role/x value',
    'overwritten history',
    'proposed/a conflict',
  ])
  expect(await found(['', 'read'])).toEqual(['.skein/seen/role/x value'])
  expect(await found(['', 'admin'], ['other/', 'read'])).toEqual([])
  expect(await found(['', 'admin'], ['proposed/a', 'read'])).toEqual([])
  expect(await found(['proposed/', 'read'], ['proposed/b', 'admin'])).toEqual(['proposed/b conflict'])
})

test('[PU12] find shows the key of a premise only to a caller that may read the whole space', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const space = node.space('s')
  await space.record('zeta/secret').set({ price: 1 })
  await space.transact((tx) =>
    tx.record('acme/order').set({ price: tx.record('zeta/secret').get().value?.['price'] ?? 0 }),
  )
  const findOnNode = await finder(node)
  const found = async (prefix: string) => {
    const grants = [{ space: 's', prefix, permissions: ['read', 'admin'] } as const]
    return (await findOnNode('secret', { id: 'token:t', agent: 'ann', grants })).map(({ key }) => key)
  }
  expect(await found('')).toContain('acme/order')
  expect(await found('acme/')).toEqual([])
})

test('[PU11] find searches an entry that is too large for one response', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const item = '.'.repeat(limits.valueBytes / 2)
  for (let bytes = 0; bytes <= limits.readBytes; bytes += item.length) await node.space('s').log('large').append(item)
  await node.space('s').log('large').append('the secret')
  const findOnNode = await finder(node)
  expect(await findOnNode('secret')).toEqual([{ space: 's', key: 'large', excerpt: 'the secret' }])
})
