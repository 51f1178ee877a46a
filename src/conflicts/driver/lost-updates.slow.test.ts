/** Decisions, later writes and the default rules, on real nodes that are linked by WebSocket. */
import { expect, test } from 'vitest'
import { conflictFleet, until } from '../../../test/support/node/conflicts/node-conflicts.test-kit.ts'
import type { Conflict } from '../resolve/evidence.ts'
import type { RuleDeclaration } from '../rule-set.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import { openWsTransport } from '../../transport/ws.ts'
import { defineSpace, type SpaceDefinition } from '../../open/define-space.ts'
import type { SpaceHandle } from '../../node/api/space-handle.ts'
import { nextTurn } from '../../node/driver/group-commit.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { ConflictOptions } from './conflict-filter.ts'
import type { Endpoints, ResolverBody } from './endpoints.ts'
import { endpointsOf } from './endpoint-options.ts'

const { open } = conflictFleet({
  store: openMemoryStore,
  transport: () => openWsTransport({ listen: ['ws://127.0.0.1:0'] }),
})

interface Pair {
  readonly nodes: readonly [SkeinNode, SkeinNode]
  readonly ada: SpaceHandle
  readonly bob: SpaceHandle
}

/** Two linked nodes. What both write in one turn of the event loop is concurrent. */
async function linked(definition?: SpaceDefinition, endpoints?: Endpoints): Promise<Pair> {
  const first = await open('ada', [], endpoints)
  const ada = first.space('s', definition)
  const second = await open('bob', first.status().addresses, endpoints)
  const pair = { nodes: [first, second] as const, ada, bob: second.space('s') }
  ada.flag('ready').enable()
  await synced(pair)
  return pair
}

async function synced({ ada, bob }: Pair): Promise<void> {
  await expect.poll(() => ada.status().root === bob.status().root).toBe(true)
}

const conflictsOn = (node: SkeinNode, filter: ConflictOptions = {}): Promise<Conflict[]> =>
  Array.fromAsync(node.conflicts.list(filter))

test('[M16] the policy keep-last never reverts a shipped order', async () => {
  const pair = await linked(
    defineSpace({
      rules: [{ rule: 'field' }],
      policies: [{ name: 'the newest order wins', resolution: 'keep-last', rules: ['field'] }],
    }),
  )
  const { ada, bob, nodes } = pair
  const keys = Array.from({ length: 40 }, (_, at) => `order-${at}`)
  for (const key of keys) {
    const arrived = ada.watch({ prefix: key, remote: true })
    ada.record(key).set({ status: 'packed' })
    bob.record(key).set({ status: 'labelled' })
    for await (const _ of arrived) break
    await ada.record(key).set({ status: 'shipped' }).reached({ peers: 1 })
  }
  // Each node decides some of the conflicts, in no particular order.
  for (const node of nodes) await expect.poll(() => conflictsOn(node, { stage: 'resolved' })).toHaveLength(keys.length)
  await synced(pair)
  for (const node of nodes) expect(await conflictsOn(node)).toEqual([])
  expect(keys.map((key) => bob.record(key).get().value)).toEqual(keys.map(() => ({ status: 'shipped' })))
})

test('[M17] the policy keep-last keeps the fields that only one agent wrote', async () => {
  const policies = [{ name: 'the newest wins', resolution: 'keep-last', rules: ['field'] }] as const
  const pair = await linked(defineSpace({ rules: [{ rule: 'field' }], policies }))
  const { ada, bob, nodes } = pair
  const keys = Array.from({ length: 40 }, (_, at) => `card/${at}`)
  for (const key of keys) ada.record(key).set({ status: 'doing', updatedAt: 0 })
  await synced(pair)
  for (const key of keys) {
    ada.record(key).set({ status: 'done', result: 'an hour of work', updatedAt: 1 })
    bob.record(key).set({ label: 'urgent', updatedAt: 2 })
  }
  await expect.poll(async () => (await conflictsOn(nodes[1], { stage: 'resolved' })).length).toBe(keys.length)
  await synced(pair)
  const card = { value: { status: 'done', result: 'an hour of work', label: 'urgent' }, concurrent: [] }
  expect(keys.map((key) => bob.record(key).get())).toMatchObject(keys.map(() => card))
})

test('[M22] a policy for one rule waits while another rule reserves the entry for a person', async () => {
  const exclusive = {
    rule: 'exclusive',
    field: 'status',
    values: [['shipped', 'cancelled']],
    needsPerson: true,
  } as const
  const policies = [{ name: 'the newest wins', resolution: 'keep-last', rules: ['field'] }] as const
  const pair = await linked(defineSpace({ rules: [{ rule: 'field' }, exclusive], approvers: ['ops'], policies }))
  const { ada, bob, nodes } = pair
  ada.record('order').set({ status: 'shipped' })
  bob.record('order').set({ status: 'cancelled' })
  await expect.poll(async () => (await conflictsOn(nodes[0], { state: 'all' })).length).toBe(1)
  // Once the policy has decided later conflicts, it has had its turn at the order.
  for (const key of ['later', 'latest']) {
    ada.record(key).set({ label: 'urgent' })
    bob.record(key).set({ label: 'fragile' })
    await expect.poll(() => conflictsOn(nodes[0], { prefix: key, stage: 'resolved' })).toHaveLength(1)
  }
  const [{ id, revision, reasons }] = (await conflictsOn(nodes[0], { prefix: 'order' })) as [Conflict]
  expect(reasons[0]).toMatchObject({ rule: 'exclusive' })
  await nodes[0].conflicts.resolve(id, { revision, choice: { kind: 'pick', side: 'ada' }, agent: 'ops' })
  await expect.poll(() => conflictsOn(nodes[1])).toEqual([])
  expect(bob.record('order').get().value).toEqual({ status: 'shipped' })
})

test.each<RuleDeclaration>([
  { rule: 'bound', prefix: 'item/', field: 'price', max: 100 },
  { rule: 'effect', prefix: 'item/', receipt: 'receipt', key: 'customer' },
])('[M12] a withdrawn $rule rule holds no entry, and its conflicts end', async (rule) => {
  const { ada, nodes } = await linked()
  const keys = Array.from({ length: 10 }, (_, at) => `item/${at}`)
  for (const key of keys) ada.record(key).set({ price: 150, receipt: key, customer: 'acme' })
  nodes[0].space('s', defineSpace({ version: 1, rules: [rule] }))
  await expect.poll(() => conflictsOn(nodes[1])).not.toEqual([])
  expect(() => ada.record('item/0').set({ price: 170 })).toThrow(expect.objectContaining({ code: 'entry_held' }))
  nodes[0].space('s', defineSpace({ version: 2, rules: [] }))
  for (const key of keys) await ada.record(key).set({ price: 170 }).durable
  for (const node of nodes) await expect.poll(() => conflictsOn(node)).toEqual([])
})

test('[M16] neither a slow resolver nor a stale decision reverts a correction or a deletion', async () => {
  const corrected = Promise.withResolvers<void>()
  let calls = 0
  let responses = 0
  const call = async ({ conflict }: ResolverBody): Promise<unknown> => {
    calls++
    await corrected.promise
    responses++
    return { choice: { kind: 'pick', side: conflict.sides[0]?.name }, confidence: 1 }
  }
  const policies = [{ name: 'model', resolution: 'accept', resolver: 'model' }] as const
  const pair = await linked(defineSpace({ rules: [{ rule: 'field' }], policies }), {
    ...endpointsOf({}),
    resolvers: new Map([['model', { kind: 'function', call }]]),
  })
  const { ada, bob, nodes } = pair
  for (const key of ['corrected', 'deleted']) {
    ada.record(key).set({ iban: 'old-1' })
    bob.record(key).set({ iban: 'old-2' })
  }
  await until(() => calls >= 2 || undefined, 60_000)
  await synced(pair)
  const seen = await conflictsOn(nodes[0])
  ada.record('corrected').set({ iban: 'right' })
  ada.delete('deleted')
  await synced(pair)
  for (const { id, revision, keys, sides } of seen) {
    const choice = { kind: 'pick', side: sides[0]?.name ?? '' } as const
    await expect(async () => nodes[0].conflicts.resolve(id, { revision, choice })).rejects.toThrow(
      expect.objectContaining({ code: keys.includes('deleted') ? 'conflict_closed' : 'version_mismatch' }),
    )
  }
  corrected.resolve()
  // The resolver is asked again, and the policy does not accept its pick, which would discard the correction.
  await until(() => responses >= 3 || undefined, 60_000)
  for (const node of nodes)
    await expect.poll(() => conflictsOn(node)).toMatchObject([{ keys: ['corrected'], stage: 'proposed' }])
  await synced(pair)
  expect(seen).toHaveLength(2)
  expect(bob.record('corrected').get().value).toEqual({ iban: 'right' })
  expect(bob.has('deleted')).toBe(false)
})

/** One lost update of each kind, and concurrent writes that lose nothing. */
async function loseUpdates(pair: Pair): Promise<void> {
  const { ada, bob } = pair
  ada.record('deleted').set({ a: 1 })
  for (const key of ['passage', 'appended']) ada.text(key).insert(0, 'Deploy on Monday.')
  await synced(pair)
  ada.delete('deleted')
  bob.record('deleted').set({ a: 2 })
  for (const space of [ada, bob]) {
    const { agent } = space
    space.record('field').set({ owner: agent, city: agent })
    space.as({ local: true }).claim('claimed').acquire(60_000)
    space.text('passage').replace('Monday', agent)
    space.text('appended').replace('', `\n${agent}`)
    space.record('apart').set({ [agent]: true, same: 1 })
    space.counter('count').incr(1)
    space.as({ allowReserved: true }).record('.skein/seen/internal').set({ by: agent })
  }
  await synced(pair)
}

test('[M18] the default rules cover every key of an application', async () => {
  const pair = await linked()
  const keys = [
    'agent/1',
    'conflict/1',
    'history/ran/1',
    'memory/x',
    'rate/usd',
    'seen/1',
    'task/1',
    'task/a/1',
    'writes/1',
  ]
  for (const space of [pair.ada, pair.bob]) for (const key of keys) space.record(key).set({ owner: space.agent })
  await synced(pair)
  for (const node of pair.nodes)
    await expect.poll(async () => (await conflictsOn(node)).flatMap((conflict) => conflict.keys).sort()).toEqual(keys)
})

test('[M18] a space without rules flags lost updates at low severity, and blocks no write', async () => {
  const pair = await linked()
  await loseUpdates(pair)
  for (const node of pair.nodes) {
    const summaries = async (): Promise<string[]> =>
      (await conflictsOn(node)).map(({ kind, keys, severity }) => `${kind} ${keys.join()} ${severity}`).sort()
    await expect
      .poll(summaries)
      .toEqual(['claim claimed low', 'delete deleted low', 'field field low', 'text passage low'])
    expect(await conflictsOn(node, { for: 'approvers' })).toEqual([])
  }
  const [conflict] = await conflictsOn(pair.nodes[0], { rule: 'field' })
  expect(conflict?.sides.map(({ values }) => values.length)).toEqual([2, 2])
  expect(pair.ada.record('field').set({ owner: 'cyd' }).changed).toBe(true)
})

test.each([
  [{ rules: [] }, ['claim', 'delete', 'field', 'text']],
  [{ disable: ['claim', 'text'] }, ['delete', 'field']],
  [{ lastWriteWins: ['owner', 'city'] }, ['claim', 'delete', 'text']],
] as const)('[M18] the default rules apply unless they are turned off by name: %j', async (definition, rules) => {
  const pair = await linked(defineSpace(definition))
  await loseUpdates(pair)
  await expect.poll(async () => (await conflictsOn(pair.nodes[0])).map(({ rule }) => rule).sort()).toEqual(rules)
})

test(
  '[M18] a hot key has at most one open conflict, which ends when its fields are removed',
  { tags: 'nightly' },
  async () => {
    const pair = await linked()
    const { ada, bob, nodes } = pair
    let maxOpen = 0
    for (let round = 0; round < 300; round++) {
      for (const [at, space] of [ada, bob].entries()) space.record('hot').set({ [`f${round % 5}`]: `${at} ${round}` })
      await nextTurn()
      maxOpen = Math.max(maxOpen, (await conflictsOn(nodes[0])).length)
    }
    await synced(pair)
    expect(maxOpen).toBe(1)
    ada.record('hot').replace({ done: true })
    for (const node of nodes) await expect.poll(() => conflictsOn(node)).toEqual([])
  },
)

test('[M19] a conflict that blocks writes goes to the approvers, unless a policy will decide it', async () => {
  const exclusive: RuleDeclaration = { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] }
  const policies = [
    { name: 'later', resolution: 'keep-last', rules: ['exclusive'], prefix: 'policy', afterMs: 3_600_000 },
  ] as const
  const pair = await linked(defineSpace({ rules: [exclusive], policies }))
  for (const key of ['policy', 'unattended']) {
    pair.ada.record(key).set({ status: 'done' })
    pair.bob.record(key).set({ status: 'cancelled' })
  }
  await synced(pair)
  expect(await conflictsOn(pair.nodes[0], { for: 'approvers' })).toMatchObject([
    { keys: ['unattended'], isEscalated: true },
  ])
  expect(await conflictsOn(pair.nodes[0], { for: 'others' })).toMatchObject([{ keys: ['policy'], isEscalated: false }])
})

test('[M16] a pick that is concurrent with a purge does not bring back the purged value', async () => {
  const pair = await linked()
  const { ada, bob, nodes } = pair
  ada.record('k').set({ state: 0, card: 'secret' })
  await synced(pair)
  ada.record('k').set({ state: 1 })
  bob.record('k').set({ state: 2, card: 'other' })
  await expect.poll(async () => (await conflictsOn(nodes[1])).length).toBe(1)
  await synced(pair)
  const [{ id, revision }] = (await conflictsOn(nodes[1])) as [Conflict]
  const purged = ada.purge('k')
  // A decision that waited for its turn could see the purge.
  nodes[1].conflicts.resolveInTurn(id, { revision, choice: { kind: 'pick', side: 'ada' }, agent: 'bob' })
  await purged
  await expect.poll(() => [ada, bob].map((space) => space.record('k').get().exists)).toEqual([false, false])
  await synced(pair)
})

test('a writer cannot avoid the rules by using the name of a policy', async () => {
  const { ada } = await linked()
  expect(() => ada.as({ agent: 'policy:newest' }).record('k').set({ a: 1 })).toThrow(/reserved for Skein/)
})
