/** Conflicts through a client: the same as on an embedded node. */
import { expect, test } from 'vitest'
import { clash, type NodeOpener } from '../../test/support/node/conflicts/clash.test-kit.ts'
import { racedPoints } from '../../test/support/node/conflicts/raced-points.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { TokenStore } from '../../src/service/auth/tokens.ts'
import { defineSpace } from '../../src/open/define-space.ts'
import { connect } from './connect-from-node.ts'
import { errorCode } from '../../test/support/client/client.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'

const fleet: NodeOpener = (agent, join) =>
  openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join })

test('hold and needsPerson reach the node, which reports needsPerson of a question only if it was declared', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }))
  await using client = await connect({ node: it.server.url })
  const rules = [
    { rule: 'field', hold: true, needsPerson: true },
    { rule: 'effect', receipt: 'receipt', hold: false, needsPerson: false },
    { rule: 'question', name: 'approvals', reason: 'approve', needsPerson: false },
    { rule: 'question' },
  ] as const
  await client.space('s', defineSpace({ rules })).counter('n').incr()
  const reported = it.node.conflicts.rules('s').rules
  expect(reported).toMatchObject(rules)
  expect(reported.at(-1)).not.toHaveProperty('needsPerson')
})

test('[M9] conflicts are listed, read and counted as on an embedded node', async () => {
  const [node, , one] = await clash(fleet, ['t-1', 't-2', 't-3'])
  await using it = await serveNode(node)
  await using client = await connect({ node: it.server.url })
  const { conflicts } = client
  expect(await Array.fromAsync(conflicts.list())).toEqual(await Array.fromAsync(node.conflicts.list()))
  const options = { space: 's', prefix: 't-2', state: 'all', severity: 'medium', overdue: false } as const
  expect(await Array.fromAsync(conflicts.list(options))).toEqual(await Array.fromAsync(node.conflicts.list(options)))
  expect(await conflicts.get(one.id)).toEqual(node.conflicts.get(one.id))
  expect(await conflicts.get('0'.repeat(32))).toBeUndefined()
  expect(await conflicts.history(one.id, { space: 's' })).toEqual(await node.conflicts.history(one.id))
  expect(await conflicts.stats()).toEqual(await node.conflicts.stats())
  expect(await errorCode(Array.fromAsync(conflicts.list({ space: 'nowhere' })))).toBe('not_found')
  expect(await errorCode(Array.fromAsync(conflicts.list({ stage: 'lost' } as never)))).toBe('invalid_argument')
  expect(await errorCode(Array.fromAsync(conflicts.list({ colour: 'red' } as never)))).toBe('invalid_argument')
})

test('[M92] numbers are combined in one conflict, and in a group whose entries lack some of the fields', async () => {
  await using it = await serveNode(await racedPoints(['a', 'b']))
  await using client = await connect({ node: it.server.url })
  for await (const { id, revision, numbers } of client.conflicts.list({ prefix: 'a' })) {
    expect(numbers).toMatchObject([{ start: 10, changes: [{ by: 3 }, { by: 2 }], combined: 15 }])
    await client.conflicts.resolve(id, { revision, choice: { kind: 'combine', fields: ['points'] } })
  }
  const choice = { kind: 'combine', fields: ['points', 'visits'] } as const
  expect(await client.conflicts.resolveAll({ choice })).toMatchObject({ resolved: 1, remaining: 0 })
  for (const key of ['a', 'b']) expect(it.node.space('s').record(key).get().value).toEqual({ points: 15 })
})

test('[M9] a conflict is acknowledged, assigned, postponed, proposed on and decided, and a watch reports each step', async () => {
  const [node, , { id, revision }] = await clash(fleet)
  await using it = await serveNode(node)
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const { conflicts } = client
  const watch = conflicts.watch({ space: 's' })
  await watch.ready
  const [ack, again] = [conflicts.ack(id, { reason: 'looking' }), conflicts.ack(id)]
  expect([await ack.changed, await again.changed]).toEqual([true, false])
  expect(await ack.reached({ peers: 1 })).toHaveLength(1)
  await conflicts.assign(id, { to: 'bob', agent: 'boss' }).durable
  await conflicts.propose(id, { revision, choice: { kind: 'keep-both' }, confidence: 0.25 }).durable
  await conflicts.snooze(id, { forMs: 60_000 }).durable
  expect(node.conflicts.get(id)).toMatchObject({
    stage: 'snoozed',
    owner: 'bob',
    assigned: { agent: 'boss' },
    acknowledged: { agent: 'ada', reason: 'looking' },
    proposals: [{ agent: 'ada', confidence: 0.25 }],
  })
  const stale = { revision: 'old', choice: { kind: 'dismiss' } } as const
  expect(await errorCode(conflicts.resolve(id, stale).durable)).toBe('version_mismatch')
  expect(await errorCode(conflicts.snooze(id, {} as never).durable)).toBe('invalid_argument')
  const decided = conflicts.resolve(id, { revision, choice: { kind: 'write', value: 'doing' }, reason: 'asked' })
  expect([await decided.changed, await decided]).toEqual([true, 'closed'])
  expect(node.space('s').record('t-1').get().value).toEqual({ status: 'doing' })
  expect(node.conflicts.get(id)?.decisions).toMatchObject([{ agent: 'ada', reason: 'asked' }])
  expect(await errorCode(conflicts.ack(id).durable)).toBe('conflict_closed')
  const lines = await Array.fromAsync(conflicts.audit({ space: 's', id }))
  // A client also gets the sentence for each line.
  const own = await Array.fromAsync(node.conflicts.audit({ id }))
  expect(lines).toMatchObject(JSON.parse(JSON.stringify(own)) as object[])
  expect(lines).toHaveLength(own.length)
  expect(lines.map(({ what }) => what)).toContain('closed')
  expect(await Array.fromAsync(conflicts.audit({ after: lines.at(-1)?.number ?? 0 }))).toEqual([])
  expect(await conflicts.verifyAudit()).toEqual(await node.conflicts.verifyAudit())
  const changes: string[] = []
  for await (const { change } of watch) if (changes.push(change) === 5) break
  expect(changes).toEqual(['acknowledged', 'assigned', 'proposed', 'snoozed', 'closed'])
})

test('conflicts are decided in bulk, and rules are previewed and declared with their options', async () => {
  const [node] = await clash(fleet, ['t-1', 't-2', 't-3'])
  await using it = await serveNode(node)
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const options = { disable: ['text'], lastWriteWins: ['updatedAt', { prefix: 'cache/' }] } as const
  const definition = defineSpace({ version: 9, rules: [{ rule: 'field', name: 'status', prefix: 't-1' }], ...options })
  const preview = await client.conflicts.preview('s', definition)
  expect(preview.impact[0]).toEqual({ rule: 'status', flagged: 1, held: 0 })
  expect(preview).toEqual(await node.conflicts.preview('s', definition))
  const result = await client.conflicts.resolveAll({ space: 's', choice: { kind: 'keep-last' }, reason: 'outage' })
  expect(result).toEqual({ resolved: 3, remaining: 0, problems: [] })
  const [closed] = await Array.fromAsync(client.conflicts.list({ state: 'closed' }))
  expect(closed?.decisions).toMatchObject([{ agent: 'ada', reason: 'outage' }])
  await client.space('s', definition).register('k').set(1)
  expect(node.conflicts.rules('s')).toMatchObject({ version: 9, ...options })
})

test('[M18] only an admin adds to lastWriteWins, which ends conflicts and leaves the rules alone', async () => {
  await using folder = await temporaryDir()
  const [node] = await clash(fleet, ['t-1', 't-2'])
  const tokens = new TokenStore(folder.path('tokens.json'))
  await using it = await serveNode(node, { tokens })
  const clientWith = (permission: 'admin' | 'write') => {
    const { token } = tokens.create({ agent: 'a', grants: [{ space: 's', prefix: '', permissions: [permission] }] })
    return connect({ node: it.server.url, token })
  }
  await using admin = await clientWith('admin')
  await using writer = await clientWith('write')
  const rules = node.conflicts.rules('s')
  const add = [{ key: 't-1' }]
  expect(await errorCode(writer.conflicts.lastWriteWins('s', { add }))).toBe('forbidden')
  expect(await admin.conflicts.lastWriteWins('s', { add })).toEqual(add)
  expect(await writer.conflicts.lastWriteWins('s', { add })).toEqual(add)
  expect(await errorCode(writer.conflicts.lastWriteWins('s', { remove: add }))).toBe('forbidden')
  expect(await Array.fromAsync(node.conflicts.list())).toMatchObject([{ keys: ['t-2'] }])
  expect(node.conflicts.rules('s')).toEqual({ ...rules, addedLastWriteWins: add })
  const { impact } = await node.conflicts.preview('s', defineSpace({ rules: [] }))
  expect(impact).toContainEqual({ rule: 'field', flagged: 1, held: 0 })
  expect(await node.conflicts.lastWriteWins('new', { add: ['seenAt'] })).toEqual(['seenAt'])
})

test('[M9] a watch on the conflicts of a space continues at a node that does not have the space yet', async () => {
  const before = await serveNode(await openNodeWithPlugins({ memory: true }))
  before.node.space('s').register('k').set(1)
  await using client = await connect({ node: before.server.url })
  const watch = client.conflicts.watch({ space: 's' })
  await watch.ready
  await before[Symbol.asyncDispose]()
  await using it = await serveNode(await openNodeWithPlugins({ memory: true }), { port: before.server.port })
  await client.status()
  it.node.space('s').register('k').set(1)
  expect((await watch.next()).value).toEqual({ change: 'gap' })
})

test('[M9] an operation beyond the rights of a token is rejected', async () => {
  await using folder = await temporaryDir()
  const [node, , { id, revision }] = await clash(fleet)
  const tokens = new TokenStore(folder.path('tokens.json'))
  const grants = [{ space: 's', prefix: '', permissions: ['read', 'write'] as const }]
  const { token } = tokens.create({ agent: 'model', grants })
  await using it = await serveNode(node, { tokens })
  await using client = await connect({ node: it.server.url, token })
  const choice = { kind: 'dismiss' } as const
  expect(await errorCode(client.conflicts.resolve(id, { revision, choice }).durable)).toBe('forbidden')
  expect(await errorCode(client.conflicts.ack(id).durable)).toBe('forbidden')
  await client.conflicts.propose(id, { revision, choice }).durable
  expect(node.conflicts.get(id)?.proposals).toMatchObject([{ agent: 'model' }])
  // It may see one space, not all of them.
  expect(await errorCode(client.conflicts.watch().ready)).toBe('forbidden')
  await client.conflicts.watch({ space: 's' }).ready
})

test('[M9] a correction is proposed and decided by key', async () => {
  const [node, , { id, revision }] = await clash(fleet)
  await using it = await serveNode(node)
  await using client = await connect({ node: it.server.url, agent: 'ada' })
  const removal = { kind: 'write', entries: { 't-1': { status: 'doing', note: undefined } } } as never
  expect(() => client.conflicts.resolve(id, { revision, choice: removal })).toThrow('with the operation unset')
  const fields = { status: 'doing', proof: Uint8Array.of(1) }
  const choice = { kind: 'write', entries: { 't-1': fields } } as const
  await client.conflicts.propose(id, { revision, choice })
  expect(node.conflicts.get(id)?.proposals).toMatchObject([{ choice: { operations: [{ op: 'set', fields }] } }])
  expect(await client.conflicts.resolve(id, { revision, choice })).toBe('closed')
  expect(node.space('s').record('t-1').get().value).toEqual(fields)
})
