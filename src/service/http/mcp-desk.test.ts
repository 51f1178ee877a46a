/** The work of a support desk, done through the SDK's client. */
import { Client, StreamableHTTPClientTransport } from '@modelcontextprotocol/client'
import { expect, onTestFinished, test } from 'vitest'
import { openAssignedJob } from '../../../test/support/node/conflicts/assigned-job.test-kit.ts'
import { decidedPlan, openDisputedPlan } from '../../../test/support/node/conflicts/disputed-plan.test-kit.ts'
import { allConflicts, eventually, nodePair } from '../../../test/support/node/conflicts/meaning.test-kit.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, type ServedNode } from '../../../test/support/service/http/server.test-kit.ts'
import type { SkeinNode } from '../../node/node.ts'
import { defineSpace } from '../../open/define-space.ts'

type CallTool = (name: string, args: Record<string, unknown>) => Promise<Record<string, unknown>>

const sessionless = { versionNegotiation: { mode: { pin: '2026-07-28' } } } as const

async function serve(node?: SkeinNode): Promise<ServedNode> {
  const served = await serveNode(node ?? (await openNodeWithPlugins({ memory: true })))
  onTestFinished(() => served[Symbol.asyncDispose]())
  return served
}

async function agent({ server }: ServedNode, tools = 'records,counter,log,budget', options = {}): Promise<CallTool> {
  const client = new Client({ name: 'desk', version: '1' }, options)
  await client.connect(new StreamableHTTPClientTransport(new URL(`${server.url}/mcp?space=s&tools=${tools}`)))
  onTestFinished(() => client.close())
  return async (name, args) => {
    const { content } = await client.callTool({ name, arguments: args })
    return JSON.parse((content as { readonly text: string }[])[0]?.text ?? '') as Record<string, unknown>
  }
}

/** Reads an entry, and returns the `dependsOn` that names it. */
async function premise(call: CallTool, key: string): Promise<object> {
  return { [key]: (await call('get_record', { key }))['version'] }
}

const containing = (text: string): unknown => expect.stringContaining(text)
const refund = { key: 'refund/1', fields: { state: 'approved' } }
const points = { key: 'points', amount: 5, idempotencyKey: 'bonus' }

test('a model is shown the passages of a text, and decides them in one call', async () => {
  const it = await serve(await openDisputedPlan())
  const call = await agent(it)
  const { conflicts } = await call('list_conflicts', {})
  const [{ id, revision, passages }] = conflicts as [{ id: string; revision: string; passages: { id: string }[] }]
  expect(passages).toMatchObject([{ isSameEdit: true }, { isSameEdit: true }, { versions: { fay: 'Ship on Friday.' } }])
  const choice = { kind: 'pick', keepOnce: true, passages: { [passages[2]?.id ?? '']: 'fay' } }
  expect(await call('resolve_conflict', { conflict: id, revision, choice, reason: 'agreed' })).toMatchObject({
    result: 'closed',
  })
  expect(it.node.space('s').text('plan').get().value).toBe(decidedPlan)
})

test('[M127] a model is shown what keeping each record does to the other, and keeps one', async () => {
  const it = await serve()
  for (const name of ['ada', 'bob']) it.node.space('s').as({ agent: name }).record(`seat/${name}`).set({ seat: 7 })
  const desk = it.node.space('s', defineSpace({ rules: [{ rule: 'unique', field: 'seat', loser: { seat: null } }] }))
  const call = await agent(it)
  const { conflicts } = await call('list_conflicts', {})
  const [{ id, revision, sides }] = conflicts as [{ id: string; revision: string; sides: object[] }]
  expect(sides[0]).toEqual({ name: 'ada', key: 'seat/ada', canPick: true, result: 'seat/bob gets seat = null' })
  await call('resolve_conflict', { conflict: id, revision, choice: { kind: 'pick', side: 'ada' }, reason: 'first' })
  expect(desk.record('seat/bob').get().value).toEqual({ seat: null })
})

test.each([
  ['set_record', refund],
  ['delete_record', { key: 'ticket' }],
  ['add_to_counter', points],
  ['append_log', { key: 'chat', item: 'approved' }],
  ['spend_budget', { budget: 'refunds', amount: 1 }],
])('[M75] %s is rejected until the agent has read what it depends on as it is now', async (name, args) => {
  const it = await serve()
  const call = await agent(it)
  const desk = it.node.space('s')
  desk.budget('refunds').grant(10)
  desk.record('policy').set({ frozen: false })
  await call('set_record', { key: 'ticket', fields: { state: 'open' } })
  let dependsOn = await premise(call, 'policy')
  const write = (more = {}) => call(name, { ...args, dependsOn, ...more })
  expect(await write({ dependsOn: ['policy'] })).toMatchObject({ error: 'invalid_argument' })

  desk.record('policy').set({ frozen: true })
  for (const _attempt of [1, 2]) {
    expect(await write()).toMatchObject({
      error: 'version_mismatch',
      message: 'Nothing was written: policy has changed since you read it.',
      action: containing('get_record'),
    })
  }
  expect(['refund/1', 'points', 'chat', 'ticket'].filter((key) => desk.has(key))).toEqual(['ticket'])
  dependsOn = await premise(call, 'policy')
  expect(await write('idempotencyKey' in args ? { idempotencyKey: 'second' } : {})).not.toHaveProperty('error')
})

test('[M75] a write with premises is still based on the read of its own record', async () => {
  const it = await serve()
  const call = await agent(it)
  const dependsOn = await premise(call, 'freeze')
  it.node.space('s').record(refund.key).set({ state: 'denied' })
  const write = () => call('set_record', { ...refund, dependsOn })
  expect(await write()).toMatchObject({ message: containing('refund/1 already exists') })
  await call('get_record', { key: refund.key })
  it.node.space('s').record('freeze').set({ by: 'ada' })
  expect(await write()).toMatchObject({ message: containing('freeze has changed') })
})

test('[M75] an agent without a session passes the versions that it depends on', async () => {
  const it = await serve()
  const call = await agent(it, 'records', sessionless)
  const policy = it.node.space('s').record('policy')
  const read = () => premise(call, 'policy')
  policy.set({ limit: 100 })
  const dependsOn = await read()
  policy.set({ limit: 50 })
  expect(await call('set_record', { ...refund, dependsOn })).toMatchObject({ action: containing('`dependsOn`') })
  expect(await call('set_record', { ...refund, dependsOn: await read() })).toMatchObject({ created: true })
})

test('[M75] a premise that changed across a partition makes the write a stale conflict', async () => {
  const { nodes, partition, heal } = await nodePair({ rules: [] })
  const [ada, bob] = nodes
  const call = await agent(await serve(ada))
  const dependsOn = await premise(call, 'policy')
  partition()
  bob.space('s').record('policy').set({ frozen: true })
  const frozenAt = bob.space('s').read('policy')?.by.at ?? 0
  await expect.poll(() => Date.now()).toBeGreaterThan(frozenAt + 1)
  expect(await call('set_record', { ...refund, dependsOn })).toMatchObject({ created: true })
  await call('add_to_counter', { ...points, dependsOn })
  await heal()
  await expect.poll(() => allConflicts(ada), eventually).toHaveLength(2)
  for (const prefix of [refund.key, points.key])
    expect(await call('list_conflicts', { prefix })).toMatchObject({
      conflicts: [{ reasons: [containing('stale: ')] }],
    })
})

test('a change of a counter counts once, also if it is retried in a new session, and keeps its bounds', async () => {
  const it = await serve()
  const desk = it.node.space('s', defineSpace({ rules: [{ rule: 'bound', prefix: 'points', min: 0 }] }))
  const [first, second] = [await agent(it), await agent(it)]
  expect(await first('add_to_counter', points)).toEqual({ added: 5 })
  expect(await second('add_to_counter', points)).toEqual({ alreadyAdded: 5 })
  expect(await first('add_to_counter', { ...points, amount: 6 })).toMatchObject({ message: containing('been counted') })
  expect(await first('add_to_counter', { key: 'points', amount: 1 })).toMatchObject({ error: 'invalid_argument' })
  expect(await first('add_to_counter', { ...points, key: 'awarded' })).toEqual({ added: 5 })
  const redemptions = await Promise.all(
    [first, second].map((call, at) => call('add_to_counter', { ...points, amount: -3, idempotencyKey: `gift-${at}` })),
  )
  expect(redemptions.flatMap(({ error }) => error ?? [])).toEqual(['constraint_violation'])
  expect(desk.counter('points').get().value).toBe(2)
  expect(await first('get_record', { key: 'points' })).toMatchObject({ value: 2 })
})

test('reads and writes show that a record is in conflict, until the agent has written a merged answer', async () => {
  const { nodes, partition, heal } = await nodePair({ rules: [] })
  const call = await agent(await serve(nodes[0]), 'records')
  const key = 'customer'
  partition()
  for (const [at, node] of nodes.entries())
    for (const each of ['another', key])
      node
        .space('s')
        .record(each)
        .set({ tags: [at], summary: `by ${at}` })
  await heal()
  await expect.poll(() => allConflicts(nodes[0]), eventually).toHaveLength(2)
  const { conflicts } = await call('get_record', { key })
  expect(conflicts).toHaveLength(1)
  expect(await call('query_records', { prefix: key })).toMatchObject({ rows: [{ key, conflicts }] })
  const { token: since } = await call('wait_for_changes', { waitMs: 0 })
  const fields = { tags: [0, 1], summary: 'by both' }
  expect(await call('set_record', { key, fields })).toMatchObject({
    conflicts,
    warning: containing('resolve_conflict'),
  })
  const { changes } = await call('wait_for_changes', { since, prefix: key })
  expect(changes).toContainEqual(expect.objectContaining({ key, conflicts }))

  const listed = (await call('list_conflicts', { prefix: key }))['conflicts'] as [{ id: string; revision: string }]
  expect(listed.map(({ id }) => id)).toEqual(conflicts)
  const [{ id: conflict, revision }] = listed
  const choice = { kind: 'write', entries: { [key]: fields } }
  expect(await call('resolve_conflict', { conflict, revision, choice, reason: 'both' })).toMatchObject({
    result: 'closed',
  })
  const merged = await call('get_record', { key })
  expect([merged['value'], merged['conflicts']]).toEqual([fields, undefined])
})

test('the memory is that of all other clients, whatever the space of the session, unless its set names one', async () => {
  const it = await serve()
  const add = (space: string, text: string) =>
    it.request('POST', `/v1/memory/${space}`, { body: { memories: [{ about: 'bob', text }] } })
  await add('memory', 'lives in Oslo')
  await add('team:a', 'lives in Lima')
  const search = async (tools: string) => (await agent(it, tools))('search_nodes', { query: 'lives' })
  expect(await search('records,memory')).toMatchObject({ entities: [{ observations: [containing('Oslo')] }] })
  expect(await search('memory:team:a')).toMatchObject({ entities: [{ observations: [containing('Lima')] }] })
  await expect(agent(it, 'records:other')).rejects.toThrow('SKEIN_SPACE')
})

test('a session whose space keeps memories apart never moves to the shared memory unnoticed', async () => {
  const it = await serve()
  const entities = [{ name: 'bob', entityType: 'person', observations: ['lives in Rome'] }]
  const [alone, mixed] = [await agent(it, 'memory'), await agent(it, 'records,memory')]
  await alone('create_entities', { entities })
  expect(await mixed('create_entities', { entities })).toMatchObject({
    error: 'invalid_argument',
    message: containing('memory:s'),
  })
  const search = async (tools: string) => (await agent(it, tools))('search_nodes', { query: 'lives' })
  expect(await search('records,memory:s')).toMatchObject({ entities: [{ name: 'bob' }] })
  expect(await search('records,memory:memory')).toMatchObject({ entities: [] })
})

test("[M138] a model is told that its pick leaves the loser's transaction", async () => {
  const call = await agent(await serve(await openAssignedJob()))
  const { conflicts } = await call('list_conflicts', {})
  const [{ id, revision, sides }] = conflicts as [{ id: string; revision: string; sides: unknown[] }]
  expect(sides[0]).toMatchObject({ warning: containing('leaves open: the writes to slot/bob/0 (bob)') })
  const choice = { kind: 'pick', side: 'ada' }
  expect(await call('resolve_conflict', { conflict: id, revision, choice, reason: 'first' })).toMatchObject({
    result: 'open',
    conflict: { advice: containing('not undone what bob wrote to slot/bob/0'), current: { 'slot/bob/0': { job: 1 } } },
  })
})

test('[M138] the outline of a conflict says that it omits entries', async () => {
  const call = await agent(await serve(await openAssignedJob(40)))
  expect(await call('list_conflicts', {})).toMatchObject({ conflicts: [{ omitted: containing('Not all entries') }] })
})
