/** A detector finds memories that contradict each other, and readers see them marked until the conflict is decided. */
import { expect, onTestFinished, test } from 'vitest'
import { defineSpace } from '../../src/open/define-space.ts'
import { maxNeighbours } from '../../src/conflicts/driver/detector-tasks.ts'
import type { DetectorBody, DetectorResponse } from '../../src/conflicts/driver/endpoints.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openNode, type OpenOptions } from '../../src/open/open.ts'
import { trustedCaller, type Caller } from '../../src/service/auth/authorize.ts'
import { Sessions } from '../../src/service/dedup/sessions.ts'
import type { ToolContext, ToolInput } from '../../src/service/mcp/tool.ts'
import { executeOperation } from '../../src/service/operation.ts'
import { loadRegistry } from '../../src/service/operations/all-operations.ts'
import { Service } from '../../src/service/service.ts'
import { allConflicts, examined } from '../../test/support/node/conflicts/meaning.test-kit.ts'
import { MemoryNetwork } from '../../test/support/transport/memory-transport.test-kit.ts'
import { memoryTools } from './mcp-tools.ts'
import { memoryPlugin, type MemoryOptions } from './plugin.ts'
import { changeMemories, listMemories, searchMemories, type MemoryRow } from './read-write-memories.ts'
import { entryOf, keyOfText } from './storage-layout.ts'
import { conflictsOf } from '../../src/conflicts/protocol.ts'
import { previewDecision } from '../../src/conflicts/operations/bulk-preview.ts'

const eventually = { timeout: 15_000, interval: 20 }
const [space, bob, lima, oslo] = ['memory', 'customers/bob', 'lives in Lima', 'lives in Oslo']
const local = trustedCaller('local')

interface Site {
  readonly node: SkeinNode
  readonly service: Service
  /** The pairs that the detector was asked about. */
  readonly asked: string[][]
  add(about: string, ...texts: readonly string[]): Promise<unknown>
  list(caller?: Caller): Promise<readonly MemoryRow[]>
  decide(choice: { kind: 'pick'; side: string } | { kind: 'dismiss' }): Promise<unknown>
}

/** A node whose detector flags Lima against Oslo. Nothing else is set up. */
async function open({ embeddings, ...options }: Partial<OpenOptions> & MemoryOptions = {}): Promise<Site> {
  const asked: string[][] = []
  const judge = ({ sides }: DetectorBody): DetectorResponse => {
    const texts = sides.map(({ text }) => text)
    asked.push(texts)
    return { score: Number(['Lima', 'Oslo'].every((city) => texts.some((text) => text.includes(city)))) }
  }
  const plugins = [memoryPlugin(embeddings && { embeddings })]
  const node = await openNode({ memory: true, agent: 'ada', plugins, conflicts: { detectors: { judge } }, ...options })
  onTestFinished(() => node.close())
  const service = new Service(node, await Sessions.open(node))
  return {
    node,
    service,
    asked,
    add: (about, ...texts) =>
      changeMemories(service, local, {
        space,
        agent: node.settings.agent,
        memories: texts.map((text) => ({ about, text })),
      }),
    list: async (caller = local) => (await listMemories(service, caller, { space })).items,
    async decide(choice) {
      const [conflict] = await Array.fromAsync(node.conflicts.list())
      const decision = node.conflicts.resolve(conflict!.id, {
        revision: conflict!.revision,
        choice,
        reason: 'asked him',
      })
      await decision
      return decision.result
    },
  }
}

const marks = async (site: Site): Promise<string[]> =>
  (await site.list())
    .map(({ value, disputedBy }) => `${value['text'] as string}${disputedBy ? ' (disputed)' : ''}`)
    .sort()
const bothDisputed = [`${lima} (disputed)`, `${oslo} (disputed)`]

/** Two facts of one transaction, and so of one agent and one dot. */
async function disputed(): Promise<Site> {
  const site = await open()
  await site.add(bob, lima, oslo)
  await expect.poll(() => marks(site), eventually).toEqual(bothDisputed)
  return site
}

test('[M41] a new fact is compared with a bounded number of neighbours, however old', async () => {
  const site = await open()
  site.node.space(space, defineSpace({ disable: ['meaning'] }))
  await site.add(bob, lima)
  await site.add(bob, ...Array.from({ length: 30 }, (_, at) => `Bob sent order ${at}`))
  await examined(site.node)
  expect(site.asked).toEqual([])
  site.node.space(space, defineSpace({ version: 2, disable: [] }))
  await site.add(bob, oslo)
  await examined(site.node)
  expect(site.asked).toHaveLength(maxNeighbours)
  expect(site.asked).toContainEqual([`${bob}: ${lima}`, `${bob}: ${oslo}`])
  const { memories } = await searchMemories(site.service, local, { space, query: 'Oslo' })
  const disputes = memories[0]?.disputedBy ?? []
  expect(disputes).toHaveLength(1)
  const [dispute] = disputes
  expect(dispute).toMatchObject({ id: entryOf(bob, keyOfText(lima)), text: lima, by: 'ada' })
  expect(site.node.conflicts.get(dispute!.conflict)).toMatchObject({ state: 'open', rule: 'meaning' })
})

test('[M41] facts about different subjects are not compared, even if one name begins with the other', async () => {
  const site = await open()
  for (const about of ['customers/maria', 'customers/bobby', `${bob}/sister`]) await site.add(about, lima)
  await site.add(bob, oslo)
  await examined(site.node)
  expect(site.asked).toEqual([])
})

test('[M41] with an embedding model, neighbours are the nearest in meaning, and an embedding is no new fact', async () => {
  const embed = (texts: readonly string[]): Promise<number[][]> =>
    Promise.resolve(texts.map((text) => (/Lima|Oslo/.test(text) ? [1, 0] : [0, 1])))
  const site = await open({ embeddings: { model: 'cities', embed } })
  await site.add(bob, 'parcels go to Lima', ...Array.from({ length: maxNeighbours }, (_, at) => `lives in hope ${at}`))
  await examined(site.node)
  await site.add(bob, oslo)
  await examined(site.node)
  expect(await allConflicts(site.node)).toHaveLength(1)
  site.node
    .space(space)
    .record(entryOf(bob, keyOfText(oslo)))
    .set({ reason: 'he said so' })
  expect(conflictsOf(site.node.machine).of(site.node.replica.open(space)).groups.size).toBe(0)
})

test('[M41] a declared rule replaces the default one, and what it excepts reaches no detector', async () => {
  const site = await open()
  const rule = { rule: 'meaning', detector: 'judge', prefix: 'memory/', except: ['memory/private/'] } as const
  site.node.space(space, defineSpace({ rules: [rule] }))
  await site.add('private', lima, oslo)
  await site.add(bob, lima, oslo)
  await examined(site.node)
  expect(site.asked.flat().sort()).toEqual([`${bob}: ${lima}`, `${bob}: ${oslo}`])
})

test('no fact is deleted for its age, and the preview of a pick quotes the fact that it deletes', async () => {
  const site = await disputed()
  const result = await site.node.conflicts.resolveAll({ choice: { kind: 'keep-last' } })
  expect(result).toMatchObject({ resolved: 0, remaining: 1 })
  const [conflict] = await allConflicts(site.node)
  const side = conflict!.sides.find(({ values }) => values.some(({ value }) => value === oslo))!.name
  const { rows } = previewDecision(conflict!, { kind: 'pick', side })
  expect(rows.filter(({ isDeleted }) => isDeleted)).toMatchObject([
    { before: expect.stringContaining(lima) as unknown },
  ])
  expect(await marks(site)).toEqual(bothDisputed)
})

test('an alarm quotes the beginning of both facts, on one line', async () => {
  const site = await open()
  await site.add(bob, `${lima}\n${'and so on '.repeat(100)}`)
  await site.add(bob, oslo)
  await examined(site.node)
  expect((await allConflicts(site.node))[0]?.summary).toMatch(
    /^memory\/customers\/bob may have a contradiction: ada wrote "lives in Lima .{1,160}…", but ada wrote "lives in Oslo"\.$/,
  )
})

test('[M41] facts are pending while the detector is down, and are compared when it is back', async () => {
  let [calls, isDown] = [0, true]
  const judge = (): DetectorResponse => {
    calls++
    if (isDown) throw new Error('down')
    return { score: 1 }
  }
  const site = await open({ conflicts: { detectors: { judge }, limits: { attempts: 2, maxBackoffMs: 1 } } })
  await site.add(bob, lima, oslo)
  await expect.poll(() => calls, eventually).toBeGreaterThan(7)
  expect((await site.node.conflicts.stats())[0]?.pending).toBeGreaterThanOrEqual(2)
  isDown = false
  await expect
    .poll(() => site.node.conflicts.stats(), eventually)
    .toMatchObject([{ open: 1, pending: 0, unexamined: 0 }])
  expect(await marks(site)).toEqual(bothDisputed)
})

test('[M42] a pair on which the detector keeps failing is given up, if it scores others', async () => {
  const failed = Promise.withResolvers<void>()
  const judge = ({ sides }: DetectorBody): DetectorResponse => {
    if (!sides[0].text.startsWith(bob)) return { score: 0 }
    failed.resolve()
    throw new Error('too long')
  }
  const site = await open({ conflicts: { detectors: { judge }, limits: { attempts: 2 } } })
  await site.add(bob, lima, oslo)
  await failed.promise
  await site.add('customers/maria', lima, oslo)
  await examined(site.node)
  expect(await site.node.conflicts.stats()).toMatchObject([{ open: 0, unexamined: 1 }])
})

test('[M59] a pick deletes the other fact, and ends the mark', async () => {
  const site = await disputed()
  const [conflict] = await allConflicts(site.node)
  const side = conflict!.sides.find(({ values }) => values.some(({ value }) => value === oslo))!
  expect(side.result).toContainEqual({ key: entryOf(bob, keyOfText(lima)), exists: false })
  expect(await site.decide({ kind: 'pick', side: side.name })).toBe('closed')
  expect(await marks(site)).toEqual([oslo])
  await site.add(bob, lima)
  await expect.poll(() => marks(site), eventually).toEqual(bothDisputed)
})

test("[UN11] an undo lists the fact that a pick has deleted in favour of the agent's, until it is added again", async () => {
  const site = await open()
  await site.add(bob, lima)
  await changeMemories(site.service, local, { space, agent: 'rogue', memories: [{ about: bob, text: oslo }] })
  await expect.poll(() => marks(site), eventually).toEqual(bothDisputed)
  await site.decide({ kind: 'pick', side: 'rogue' })
  const undo = () => site.node.space(space).undo({ by: 'rogue', since: 0 })
  expect((await undo()).review).toMatchObject([{ key: entryOf(bob, keyOfText(lima)), cause: 'lost', writer: 'ada' }])
  await site.add(bob, lima)
  expect([(await undo()).review, await marks(site)]).toEqual([[], [lima]])
})

test('[M59] a dismissal keeps both facts without a mark, even if one is stated again', async () => {
  const site = await disputed()
  await site.decide({ kind: 'dismiss' })
  await site.add(bob, lima)
  await examined(site.node)
  expect(await marks(site)).toEqual([lima, oslo])
})

test('[M59] a new value under a key ends the conflict about the old one', async () => {
  const site = await open()
  const set = (city: string): Promise<unknown> =>
    changeMemories(site.service, local, { space, memories: [{ about: bob, key: 'profile', value: { city, age: 40 } }] })
  await site.add(bob, lima)
  await set('Oslo')
  await expect.poll(() => allConflicts(site.node), eventually).toHaveLength(1)
  await set('Lima')
  expect(await allConflicts(site.node)).toMatchObject([{ state: 'closed', decisions: [{ agent: 'ada' }] }])
})

test('[M59] a caller that may not read the rival sees no mark', async () => {
  const site = await open()
  await site.add(bob, lima)
  await site.add(bob, oslo)
  await expect.poll(() => allConflicts(site.node), eventually).toHaveLength(1)
  const reading = (prefix: string): Caller => ({ ...local, grants: [{ space, prefix, permissions: ['read'] }] })
  expect((await site.list(reading('memory/'))).map(({ disputedBy }) => disputedBy?.length)).toEqual([1, 1])
  const own = reading(entryOf(bob, keyOfText(lima)))
  const { memories } = await searchMemories(site.service, own, { space, query: 'lives' })
  expect([...memories, ...(await site.list(own))].map(({ disputedBy }) => disputedBy)).toEqual([undefined, undefined])
})

test('[M59] the MCP tools mark a disputed fact and show its rival, until one of them is deleted', async () => {
  const site = await disputed()
  const { service } = site
  const { operationsByName } = await loadRegistry(service.node.plugins)
  const ask = (name: string, args: ToolInput): Promise<unknown> =>
    executeOperation(operationsByName.get(name)!, { service, caller: local, recheck: () => undefined }, args)
  const call = (name: string, args: ToolInput): Promise<unknown> =>
    Promise.resolve(
      memoryTools.find((tool) => tool.name === name)!.run({ read: ask, write: ask } as unknown as ToolContext, args),
    )
  const [conflict] = await allConflicts(site.node)
  const facts = [oslo, lima].map((text) => ({ entityName: bob, observation: expect.stringContaining(text) as string }))
  const found = (await call('search_nodes', { query: 'Oslo' })) as { entities: [{ observations: string[] }] }
  expect(found).toMatchObject({
    entities: [{ observations: [expect.stringMatching(/^ada, .*, disputed: lives in Oslo$/)] }],
    disputes: [{ conflict: conflict!.id, facts }],
  })
  expect(await call('open_nodes', { names: [bob] })).toMatchObject({ disputes: [{ conflict: conflict!.id }] })
  const deletions = [{ entityName: bob, observations: found.entities[0].observations }]
  expect(await call('delete_observations', { deletions })).toMatchObject({ success: true })
  expect(await call('read_graph', {})).not.toHaveProperty('disputes')
  expect(await marks(site)).toEqual([lima])
})

test('[M41] [M59] facts meet after a partition, a node without a detector marks them, and the record of opposite picks keeps both', async () => {
  const network = new MemoryNetwork()
  const addresses = ['memory:ada', 'memory:eve']
  const join = (agent: string): Partial<OpenOptions> => ({
    agent,
    transports: [network.transport({ address: `memory:${agent}` })],
    join: 'memory:ada',
  })
  const sites = [await open(join('ada')), await open({ ...join('eve'), conflicts: {} })] as const
  const [ada, eve] = sites
  const heal = async (): Promise<void> => {
    for (const address of addresses) network.thaw(address)
    for (const { node } of sites) await node.synced({ peers: 1, timeoutMs: eventually.timeout })
  }
  const apart = async (work: () => Promise<unknown>): Promise<void> => {
    for (const address of addresses) network.freeze(address)
    try {
      await work()
    } finally {
      await heal()
    }
  }
  for (const { node } of sites) node.space(space)
  await heal()
  await apart(async () => {
    await Promise.all([ada.add(bob, lima), eve.add(bob, oslo)])
    await examined(ada.node)
  })
  for (const site of sites) await expect.poll(() => marks(site), eventually).toEqual(bothDisputed)
  await apart(() => Promise.all([ada.decide({ kind: 'pick', side: 'ada' }), eve.decide({ kind: 'pick', side: 'eve' })]))
  for (const { node } of sites)
    await expect.poll(() => allConflicts(node), eventually).toMatchObject([{ state: 'open', kind: 'decisions' }])
  expect(await marks(ada)).toEqual([])
  const [conflict] = await allConflicts(ada.node)
  const recorded = JSON.stringify(ada.node.conflicts.get(conflict!.id)?.decisions)
  for (const fact of [lima, oslo]) expect(recorded).toContain(fact)
  await ada.add(bob, oslo)
  expect(await ada.decide({ kind: 'dismiss' })).toBe('closed')
  for (const site of sites) await expect.poll(() => marks(site), eventually).toEqual([oslo])
})
