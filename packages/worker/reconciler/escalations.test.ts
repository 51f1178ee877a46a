/** Tests the escalation of drift to operators, and the effects of their decisions. */
import { expect, test } from 'vitest'
import { digestOf } from '../../../src/base/encoding/value-digest.ts'
import type { Fields } from '../../../src/base/encoding/value.ts'
import type { Difference } from '../../../src/tasks/drift/drift-types.ts'
import { entryVersion } from '../../../src/node/api/untyped-entry-read.ts'
import { openNode } from '../../../src/open/open.ts'
import { createWorker, type ReconcilerOptions, type ResourceAdapter } from '../index.ts'
import type { ObservedResource } from './resource-types.ts'
import { decodeRecordedState } from './resource-records.ts'

const soon = { timeout: 60_000 }

/** An in-memory adapter. */
class MemoryAdapter implements ResourceAdapter {
  readonly visibilityDelayMs = 0
  readonly resources: ObservedResource[]
  readonly removed: string[] = []

  constructor(...resources: ObservedResource[]) {
    this.resources = resources
  }

  async *list(): AsyncGenerator<ObservedResource> {
    // A listing of the live array would skip or repeat resources if a test or a repair changed it meanwhile.
    const snapshot = [...this.resources]
    yield* snapshot
  }

  async update(found: ObservedResource, fields: ObservedResource['fields']): Promise<void> {
    this.#put({ ...found, fields: { ...found.fields, ...fields } })
  }

  async remove({ id }: ObservedResource): Promise<void> {
    this.removed.push(id)
    const resource = this.resources.findIndex((item) => item.id === id)
    if (resource !== -1) this.resources.splice(resource, 1)
  }

  async quarantine(found: ObservedResource): Promise<void> {
    this.#put({ ...found, isQuarantined: true })
  }

  #put(found: ObservedResource): void {
    this.resources[this.resources.findIndex(({ id }) => id === found.id)] = found
  }
}

async function setUp(options: Partial<ReconcilerOptions> & Pick<ReconcilerOptions, 'adapters'>) {
  const node = await openNode({ memory: true, agent: 'operator' })
  const space = node.space('cloud')
  const worker = createWorker(space)
  const machines = worker.reconciler('machine', { graceMs: 0, everyMs: 100, ...options })
  const stop = new AbortController()
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  const escalations = async () => (await space.tasks.list({ name: 'machine:choice', state: 'escalated' })).tasks
  return {
    node,
    space,
    machines,
    escalations,
    /** Waits for the only open escalation, and decides it. */
    async answer(answer: string) {
      await expect.poll(escalations, soon).toHaveLength(1)
      const [question] = await escalations()
      await space.tasks.decide(question?.id ?? '', answer)
      return question
    },
    async [Symbol.asyncDispose]() {
      stop.abort()
      await working
      await node.close()
    },
  }
}

test('[DR12] unowned and duplicate resources are escalated with options, an owner and a deadline', async () => {
  const createdAt = (id: string, createdMs: number): ObservedResource => ({
    id,
    desiredId: 'acme',
    fields: {},
    createdMs,
  })
  const cloud = new MemoryAdapter(
    { id: 'vm-1', fields: { size: 's' } },
    createdAt('vm-2', 2),
    createdAt('vm-3', 3),
    createdAt('vm-4', 1),
  )
  await using it = await setUp({ adapters: { cloud }, owner: 'ops', everyMs: 100 })
  await it.machines.setDesired('acme')
  await expect.poll(it.escalations, soon).toHaveLength(2)
  const open = []
  for await (const item of it.node.conflicts.list()) open.push(item)
  expect(new Set(open.map(({ task }) => task?.escalation?.options.join(' ')))).toEqual(
    new Set(['keep-newest keep-oldest leave', 'quarantine adopt leave']),
  )
  for (const { owner, dueAt, stage } of open) expect([owner, dueAt > Date.now(), stage]).toEqual(['ops', true, 'open'])
  const [duplicate, unowned] = (await it.escalations()).toSorted((a, b) => (a.id < b.id ? -1 : 1))
  await it.space.tasks.decide(duplicate?.id ?? '', 'keep-newest')
  await expect.poll(() => cloud.removed, soon).toEqual(['vm-4', 'vm-2'])
  await it.space.tasks.decide(unowned?.id ?? '', 'quarantine')
  const [found] = cloud.resources
  await expect.poll(() => cloud.resources[0], soon).toEqual({ ...found, isQuarantined: true })
  await expect
    .poll(async () => (await it.machines.plan()).differences, soon)
    .toMatchObject([
      { id: 'acme', class: 'unlinked' },
      { id: 'cloud:vm-1', class: 'quarantined', skipReason: 'it stays quarantined until an operator removes it' },
    ])
  expect(await it.escalations()).toEqual([])
})

test(
  '[DR12] a thousand unowned resources share one escalation, whose decision applies to all of them',
  { tags: 'nightly' },
  async () => {
    const count = 1_000
    const cloud = new MemoryAdapter(...Array.from({ length: count }, (_, at) => ({ id: `vm-${at}`, fields: {} })))
    const leave = new MemoryAdapter({ id: 'db-1', fields: {} })
    await using it = await setUp({ adapters: { cloud }, everyMs: 3_600_000 })
    const observe = async (request: string): Promise<void> => {
      await it.space.tasks.add(`machine:look/${request}`, { input: { request } })
      await it.space.tasks.get(`machine:look/${request}`, { waitMs: 60_000 })
    }
    for (const request of ['1', '2']) await observe(request)
    const question = await it.answer('leave')
    expect(question?.summary).toMatch(/^1000 resources are affected: .* and 990 more/)
    await expect
      .poll(async () => new Set((await it.machines.plan()).differences.map((item) => item.skipReason)), {
        timeout: 60_000,
      })
      .toEqual(new Set(['an operator decided: leave']))
    // Resources that appear later get their own escalation.
    cloud.resources.push(...leave.resources)
    for (const request of ['3', '4']) await observe(request)
    expect((await it.escalations()).map(({ summary }) => summary)).toEqual([
      expect.stringMatching(/^db-1 in cloud has no tag/),
    ])
  },
)

test('[DR12] a decision made after the resource has changed has no effect, and the new state is escalated', async () => {
  const cloud = new MemoryAdapter(
    { id: 'a', desiredId: 'acme', fields: {}, createdMs: 1 },
    { id: 'b', desiredId: 'acme', fields: {}, createdMs: 2 },
  )
  await using it = await setUp({ adapters: { cloud }, everyMs: 3_600_000 })
  const observe = async (request: string): Promise<void> => {
    await it.space.tasks.add(`machine:look/${request}`, { input: { request } })
    await it.space.tasks.get(`machine:look/${request}`, { waitMs: 30_000 })
  }
  for (const request of ['1', '2']) await observe(request)
  await expect.poll(it.escalations, soon).toHaveLength(1)
  const [first] = await it.escalations()
  cloud.resources.push({ id: 'c', desiredId: 'acme', fields: {}, createdMs: 3 })
  await it.space.tasks.decide(first?.id ?? '', 'keep-newest')
  for (const request of ['3', '4']) await observe(request)
  await expect.poll(it.escalations, soon).toHaveLength(1)
  expect((await it.escalations())[0]?.summary).toContain('cloud has it 3 times: a, b, c')
  expect(cloud.removed).toEqual([])
})

test('[DR12] a class that requires approval is escalated with the planned change', async () => {
  const cloud = new MemoryAdapter({ id: 'a', desiredId: 'acme', fields: { size: 's' } })
  await using it = await setUp({ adapters: { cloud }, escalate: ['different'] })
  await it.machines.setDesired('acme', { size: 'xl' })
  const question = await it.answer('repair')
  expect(question?.summary).toContain('size is s in cloud, and xl in the record')
  await expect.poll(() => cloud.resources[0]?.fields, soon).toEqual({ size: 'xl' })
})

test('[DR12] adopting an unowned resource imports it into the desired state, with the reason', async () => {
  const cloud = new MemoryAdapter({ id: 'vm-1', fields: { size: 's' } })
  await using it = await setUp({ adapters: { cloud } })
  await it.answer('adopt')
  const record = it.space.record('want/machine/cloud:vm-1')
  await expect.poll(() => record.get().value, soon).toEqual({ size: 's' })
  await expect.poll(async () => (await it.machines.plan()).differences, soon).toEqual([])
  expect(await record.history()).toMatchObject([
    { agent: 'reconciler:machine', reason: expect.stringContaining('the decision was adopt') as string },
  ])
})

test('[DR13] the history of a record that follows a provider shows who changed it and why', async () => {
  const pay = new MemoryAdapter({ id: 'sub_1', desiredId: 'acme', fields: { status: 'canceled' } })
  const authority = { exists: 'want', status: 'pay' }
  await using it = await setUp({ adapters: { pay }, authority, repair: ['different'] })
  await it.machines.setDesired('acme', { status: 'active' })
  const record = it.space.record('want/machine/acme')
  await expect.poll(() => record.get().value, soon).toEqual({ status: 'canceled' })
  expect((await record.history()).map(({ agent, reason }) => [agent, reason])).toEqual([
    ['operator', undefined],
    ['reconciler:machine', 'status is active in the record, and canceled in pay'],
  ])
})

test('[DR14] an old checkout is expired, and one that a customer may be paying is not', async () => {
  const nowMs = Date.now()
  const session = (id: string, ageMs: number): ObservedResource => {
    const createdMs = nowMs - ageMs
    return { id, desiredId: id, fields: {}, createdMs, activity: { lastProgressMs: createdMs, ifStuck: 'remove' } }
  }
  const hour = 3_600_000
  const pay = new MemoryAdapter(session('cs_now', 60_000), session('cs_paying', hour), session('cs_old', 4 * hour))
  pay.resources.push(session('cs_wanted', hour), session('cs_stale', 4 * hour))
  await using it = await setUp({ adapters: { pay }, repair: ['extra', 'stuck'], minAgeMs: 3 * hour })
  for (const id of ['cs_wanted', 'cs_stale']) await it.machines.setDesired(id)
  await expect.poll(() => pay.removed.toSorted(), soon).toEqual(['cs_old', 'cs_stale'])
  const { differences } = await it.machines.plan()
  expect(differences.find(({ id }) => id === 'cs_now')).toMatchObject({
    class: 'extra',
    skipReason: 'the resource is new, and its record may still be in flight',
  })
  expect(pay.removed).toHaveLength(2)
})

test('[DR14] the confirming observation does not wait for the next sweep', async () => {
  const cloud = new MemoryAdapter(
    { id: 'vm-1', fields: {} },
    { id: 'vm-2', desiredId: 'gone', fields: {}, createdMs: 1 },
  )
  await using it = await setUp({ adapters: { cloud }, repair: ['extra'], everyMs: 3_600_000 })
  await expect.poll(it.escalations, soon).toHaveLength(1)
  await expect.poll(() => cloud.removed, soon).toEqual(['vm-2'])
})

test('desired state written as a plain entry triggers an observation', async () => {
  const cloud = new MemoryAdapter()
  await using it = await setUp({ adapters: { cloud }, everyMs: 3_600_000 })
  await expect.poll(() => it.space.record('.skein/seen/machine').get().exists, soon).toBe(true)
  await it.space.record('want/machine/raw').set({ size: 's' }).durable
  await expect.poll(() => it.space.record('.skein/seen/machine/raw').get().exists, soon).toBe(true)
})

test('[DR12] a resource that is listed twice, or under two ids, is not removed', async () => {
  const shown = { desiredId: 'acme', fields: {}, createdMs: 1 }
  // The second page repeats the end of the first.
  const cloud = new MemoryAdapter({ id: 'a', ...shown }, { id: 'a', ...shown })
  await using it = await setUp({ adapters: { cloud } })
  await it.machines.setDesired('acme')
  const classes = async (): Promise<unknown> => (await it.machines.plan()).differences.map((item) => item.class)
  expect(await classes()).toEqual(['unlinked'])
  cloud.resources[1] = { id: 'alias-of-a', ...shown }
  const question = await it.answer('leave')
  expect(question?.escalation?.options).toEqual(['leave'])
})

test('[DR12] a resource whose tag was changed stays bound to its record, and is escalated', async () => {
  const cloud = new MemoryAdapter({ id: 'vm-1', desiredId: 'acme', fields: {}, createdMs: 1 })
  await using it = await setUp({ adapters: { cloud }, repair: ['unlinked', 'extra'] })
  await it.machines.setDesired('acme')
  await expect.poll(async () => (await it.machines.plan()).differences, soon).toEqual([])
  cloud.resources[0] = { id: 'vm-1', desiredId: 'acm', fields: {}, createdMs: 1 }
  const question = await it.answer('leave')
  expect(question?.summary).toContain('vm-1 in cloud belongs to acm by its tag, and to acme by the record')
  expect(cloud.removed).toEqual([])
})

test('[DR12] a decision about one resource does not remove its replacement', async () => {
  const cloud = new MemoryAdapter({ id: 'vm-1', desiredId: 'acme', fields: {}, createdMs: 1 })
  await using it = await setUp({ adapters: { cloud }, escalate: ['extra'], minAgeMs: 0 })
  await expect.poll(it.escalations, soon).toHaveLength(1)
  const [asked] = await it.escalations()
  cloud.resources[0] = { id: 'vm-9', desiredId: 'acme', fields: {}, createdMs: 2 }
  await it.space.tasks.decide(asked?.id ?? '', 'repair')
  await expect.poll(async () => [cloud.removed, (await it.escalations()).length], soon).toEqual([[], 1])
  await it.answer('repair')
  await expect.poll(() => cloud.removed, soon).toEqual(['vm-9'])
})

test('[DR8] an observation that finds no change writes nothing', async () => {
  const cloud = new MemoryAdapter(
    ...Array.from({ length: 30 }, (_, at) => ({ id: `vm-${at}`, desiredId: `m${at}`, fields: { size: 's' } })),
  )
  await using it = await setUp({ adapters: { cloud }, escalate: [], everyMs: 3_600_000 })
  const versions = (): Promise<string[]> => Array.fromAsync(it.space.scan('.skein/seen/', '', entryVersion))
  // The first observations write, and the reconciler starts one of them by itself.
  const written = async (): Promise<unknown> => {
    const before = await versions()
    await it.machines.plan()
    return (await versions()).filter((item, at) => item !== before[at])
  }
  await expect.poll(written, soon).toEqual([])
  expect(await versions()).toHaveLength(31)
})

test('[DR12] a decision still applies when the provider lists the resources in another order', async () => {
  const createdAt = (id: string, createdMs: number): ObservedResource => ({
    id,
    desiredId: 'acme',
    fields: {},
    createdMs,
  })
  const cloud = new MemoryAdapter(createdAt('vm-1', 1), createdAt('vm-2', 2))
  await using it = await setUp({ adapters: { cloud } })
  await it.answer('leave')
  const left = async (): Promise<unknown> => (await it.machines.plan()).differences.map(({ skipReason }) => skipReason)
  await expect.poll(left, soon).toEqual(['an operator decided: leave'])
  cloud.resources.reverse()
  expect(await left()).toEqual(['an operator decided: leave'])
})

test('a slow plan does not overwrite what a later observation has recorded', async () => {
  const [listing, response] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
  const sizes = ['old', 'new']
  const cloud: ResourceAdapter = {
    async *list() {
      const size = sizes.shift() ?? ''
      listing.resolve()
      if (size === 'old') await response.promise
      yield { id: 'vm-1', desiredId: 'acme', fields: { size } }
    },
  }
  await using node = await openNode({ memory: true })
  const space = node.space('cloud')
  const machines = createWorker(space).reconciler('machine', { adapters: { cloud } })
  const slow = machines.plan('acme')
  await listing.promise
  const later = machines.plan('acme')
  setImmediate(response.resolve)
  await Promise.all([slow, later])
  const { observed } = decodeRecordedState(space.record('.skein/seen/machine/acme').get().value)
  expect(observed).toMatchObject({ cloud: [{ fields: { size: 'new' } }] })
})

test('[DR12] an operator can request a repair that the policy skips, but only of the recorded difference', async () => {
  const cloud = new MemoryAdapter(
    { id: 'vm-1', desiredId: 'a', fields: { size: 's' } },
    { id: 'vm-2', desiredId: 'b', fields: { size: 's' } },
  )
  await using it = await setUp({ adapters: { cloud }, repair: [], escalate: [], everyMs: 3_600_000 })
  const { tasks } = it.space
  await it.machines.setDesired('a', { size: 'm' })
  await it.machines.setDesired('b', { size: 'm' })
  const observe = async (request: string, more: object = {}): Promise<void> => {
    await tasks.add(`machine:look/${request}`, { input: { request, ...more } })
    await tasks.get(`machine:look/${request}`, { waitMs: 60_000 })
  }
  for (const request of ['1', '2']) await observe(request)
  const recordedDifference = (id: string): Difference => {
    const { drift } = decodeRecordedState(it.space.record(`.skein/seen/machine/${id}`).get().value)
    return drift.find((difference) => difference.class === 'different') as Difference
  }
  const ask = async (task: string, id: string, sinceMs: number, answer: string): Promise<void> => {
    const { class: kind, adapter, since } = recordedDifference(id)
    const input = { id, class: kind, adapter, since: since + sinceMs }
    await tasks.add(task, { input, ask: { question: 'Repair it?', options: ['repair', 'leave'] } })
    await tasks.decide(task, answer)
  }
  await ask('mend/1', 'a', 0, 'leave')
  await ask('mend/2', 'a', 1, 'repair')
  for (const approved of ['mend/1', 'mend/2', 'mend/none']) await observe(approved, { id: 'a', approved })
  expect(cloud.resources.map(({ fields }) => fields['size'])).toEqual(['s', 's'])
  await ask('mend/3', 'a', 0, 'repair')
  await observe('mend/3', { id: 'a', approved: 'mend/3' })
  await expect.poll(() => cloud.resources.map(({ fields }) => fields['size']), soon).toEqual(['m', 's'])
})

test('[DR12] two simultaneous approvals for one resource both take effect', async () => {
  const cloud = new MemoryAdapter({ id: 'vm-1', desiredId: 'a', fields: { size: 's' } })
  await using it = await setUp({ adapters: { cloud }, repair: [], escalate: [], everyMs: 3_600_000 })
  const { tasks } = it.space
  await it.machines.setDesired('a', { size: 'm' })
  await it.machines.plan()
  const { differences } = await it.machines.plan()
  expect(differences.map((difference) => difference.class)).toEqual(['unlinked', 'different'])
  for (const { id, class: kind, adapter, since } of differences) {
    const ask = { question: 'Repair it?', options: ['repair', 'leave'] }
    await tasks.add(`mend/${kind}`, { input: { id, class: kind, adapter, since }, ask })
    await tasks.decide(`mend/${kind}`, 'repair')
  }
  await Promise.all(
    differences.map(({ id, class: request }) =>
      tasks.add(`machine:look/${request}`, { input: { request, id, approved: `mend/${request}` } }),
    ),
  )
  await expect.poll(() => cloud.resources[0]?.fields, soon).toEqual({ size: 'm' })
  await expect.poll(async () => (await it.machines.plan()).differences, soon).toEqual([])
})

test('an existing contact that matches is adopted on approval, and is neither duplicated nor removed', async () => {
  const mail = 'ada@acme.example'
  const crm = new MemoryAdapter(
    { id: '17', fields: { mail, phone: '1', status: 'lead' } },
    { id: '18', fields: { mail: null } },
  )
  const created: string[] = []
  const create = async (desiredId: string, fields: Fields): Promise<ObservedResource> => {
    created.push(desiredId)
    crm.resources.push({ id: desiredId, desiredId, fields })
    return { id: desiredId, desiredId, fields }
  }
  const adapter = Object.assign(crm, { match: 'mail', create })
  await using it = await setUp({ adapters: { crm: adapter }, repair: ['missing', 'different', 'extra'] })
  await it.machines.setDesired('ada', { mail, status: 'active' })
  const question = await it.answer('adopt')
  expect(question?.summary).toContain('17 in crm looks like ada')
  await expect.poll(() => crm.resources[0]?.fields, soon).toEqual({ mail, phone: '1', status: 'active' })
  // Other untagged contacts are ignored. Two null addresses do not match.
  await it.machines.setDesired('cyd', { mail: null })
  await expect.poll(() => created, soon).toEqual(['cyd'])
  it.space.record('want/machine/ada').delete()
  await expect.poll(() => it.space.record('.skein/seen/machine/ada').get().exists, soon).toBe(false)
  expect([crm.resources.length, crm.removed]).toEqual([3, []])
})

test('the id of an escalation determines its input', async () => {
  await using it = await setUp({ adapters: { cloud: new MemoryAdapter({ id: 'vm-1', fields: {} }) } })
  await expect.poll(it.escalations, soon).toHaveLength(1)
  const [task] = await it.escalations()
  const reason = 'vm-1 in cloud has no tag that says to whom it belongs'
  const { since } = (task?.input ?? {}) as { readonly since: number }
  expect(task?.id).toBe(`machine:choice/cloud:vm-1/unowned/cloud/${since}-${digestOf(task?.input ?? null).slice(0, 8)}`)
  expect(task?.input).toEqual({
    class: 'unowned',
    adapter: 'cloud',
    reason,
    count: 1,
    ids: ['cloud:vm-1'],
    since,
    options: ['quarantine', 'adopt', 'leave'].map((decision) => ({
      decision,
      description: expect.any(String) as string,
    })),
  })
})

test('a loss that threatens again after an interrupted repair needs a new approval', async () => {
  const machine = { id: 'vm-1', desiredId: 'acme', fields: { image: 1 } }
  const loss = 'This replaces the machine'
  const cloud = new MemoryAdapter({ ...machine, loss })
  cloud.update = async () => undefined
  await using it = await setUp({ adapters: { cloud }, repair: ['different', 'unlinked'] })
  await it.machines.setDesired('acme', { image: 2 })
  const first = await it.answer('repair')

  // The repair has destroyed the old machine, and then leaves a new one half created.
  cloud.resources[0] = machine
  await it.machines.plan()
  cloud.resources[0] = { ...machine, loss }
  expect((await it.answer('leave'))?.id).not.toBe(first?.id)
})
