/**
 * Plan and controller features beyond running a process: checks, per-model keys, repair verification, and orphaned
 * machines.
 */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'vitest'
import type { Fields, ObservedResource, ResourceAdapter } from '../../../packages/worker/index.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { fakeModels } from '../../../packages/agents/fakes/index.ts'
import { conditions, openFleet, soon } from '../../support/controller.test-kit.ts'
import { temporaryDir } from '../../support/service/http/server.test-kit.ts'

class FakeAdapter implements ResourceAdapter {
  readonly resources: Map<string, ObservedResource> = new Map()
  readonly visibilityDelayMs = 0
  removed = 0

  async *list(): AsyncGenerator<ObservedResource> {
    yield* this.resources.values()
  }

  async create(desiredId: string, fields: Fields): Promise<ObservedResource> {
    const created = { id: `${desiredId}-1`, desiredId, fields }
    this.resources.set(created.id, created)
    return created
  }

  async remove({ id }: ObservedResource): Promise<void> {
    this.removed++
    this.resources.delete(id)
  }
}

function apply(space: SpaceHandle, ids: readonly string[], plan: object = {}): void {
  space.record('want/plan/free').set({ plan: 'free', runtime: { command: ['agent'] }, ...plan })
  for (const id of ids) space.record(`want/agent/${id}`).set({ agent: id, tenant: 'acme', plan: 'free' })
}

function observe(space: SpaceHandle, kind: string): Promise<unknown> {
  const request = crypto.randomUUID()
  return space.tasks.add(`skein:${kind}:look/${request}`, { input: { request } })
}

test.concurrent('an agent that does not pick up a task is not ready until it does', async ({ expect }) => {
  await using fleet = await openFleet()
  const { space } = fleet
  await fleet.start('a', { runtime: new FakeAdapter() })
  apply(space, ['ada'], { checks: { takesTaskWithin: '1s' } })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  await space.tasks.add('ada/1', { input: null })
  await expect.poll(() => conditions(space, 'ada')['Ready'], soon).toMatchObject({ is: 'no', reason: 'degraded' })
  expect((await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body).toMatchObject({
    phase: 'degraded',
    cause: { reason: 'idle', message: 'it has not picked up a task within 1s' },
  })
  // An agent that is busy with one task is not neglecting the others.
  await space.tasks.add('ada/2', { input: null })
  await space.as({ agent: 'ada' }).tasks.next(['ada'])
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
})

test.concurrent('a pool selects a key per model, and avoids a key for which agents report errors', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  await using folder = await temporaryDir()
  await using models = await fakeModels()
  const { space } = fleet
  for (const name of ['main', 'spare']) await writeFile(folder.path(name), `sk-${name}`)
  models.state.limited['sk-main model-1'] = 60
  const keys = { pools: { eu: ['main', 'spare'] }, models: ['model-1', 'model-2'], url: `${models.url}/v1` }
  await fleet.start(
    'a',
    { runtime: new FakeAdapter() },
    { repair: 'now', secrets: folder.dir, adapters: { models: keys } },
  )
  apply(space, ['ada'], { models: { pool: 'eu' } })
  const used = (): unknown => (space.record('want/key/eu').get().value as { readonly models?: unknown }).models
  await expect.poll(used, soon).toEqual({ 'model-1': 'spare', 'model-2': 'main' })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  const report = (agent: string, count: number): unknown =>
    space
      .record(`errors/${agent}`)
      .set(Object.fromEntries(Array.from({ length: count }, (_, at) => [`e${at}`, 'main'])))
  report('ada', 5)
  const sweeps = (): number => models.requests.length
  const before = sweeps()
  await observe(space, 'key')
  await expect.poll(sweeps, soon).toBeGreaterThanOrEqual(before + 4)
  expect(used()).toEqual({ 'model-1': 'spare', 'model-2': 'main' })
  report('bea', 1)
  await observe(space, 'key')
  await expect.poll(used, soon).toEqual({ 'model-1': 'spare', 'model-2': 'spare' })
})

test.concurrent('a repair that fails verification is escalated', async ({ expect }) => {
  await using fleet = await openFleet()
  const { space } = fleet
  const runtime = new FakeAdapter()
  const seen: unknown[] = []
  const verify = async (kind: string, id: string, { class: found }: { readonly class: string }): Promise<boolean> => {
    seen.push([kind, id, found])
    // A module in JavaScript may return nothing.
    return id !== 'ada' || (undefined as never)
  }
  await fleet.start('a', { runtime }, { repair: 'now' }, { verify })
  apply(space, ['ada', 'bea'])
  await expect.poll(() => conditions(space, 'ada')['Ready']?.reason, soon).toBe('asks')
  await expect.poll(() => conditions(space, 'bea')['Ready']?.is, soon).toBe('yes')
  expect([...runtime.resources.keys()]).toEqual(['bea-1'])
  expect(seen).toContainEqual(['runtime-a', 'ada', 'missing'])
})

test.concurrent('an orphaned machine is reported, and a mass disappearance is escalated', async ({ expect }) => {
  await using fleet = await openFleet()
  const { space } = fleet
  const machines: object[] = []
  const cloud = createServer((request, response) => {
    let text = ''
    request.on('data', (part) => (text += part))
    request.on('end', () => {
      if (request.method === 'POST') machines.push({ id: `vm-${machines.length}`, ...(JSON.parse(text) as object) })
      response.end(JSON.stringify(request.method === 'POST' ? machines.at(-1) : machines))
    })
  }).listen(0, '127.0.0.1')
  await once(cloud, 'listening')
  await using _server = { [Symbol.asyncDispose]: async () => void cloud.close() }
  const url = `http://127.0.0.1:${(cloud.address() as AddressInfo).port}/machines`
  const settings = { repair: 'now', limits: { perSweep: 1 }, adapters: { rest: { machine: { url, tag: 'agent' } } } }
  // It lists all machines, and changes none.
  const account: ResourceAdapter = {
    async *list() {
      yield { id: 'vm-9', desiredId: 'zoe', fields: {} }
      yield* machines.map((machine) => ({
        id: (machine as ObservedResource).id,
        desiredId: (machine as { readonly agent: string }).agent,
        fields: {},
      }))
    },
  }
  const crm = new FakeAdapter()
  await fleet.start('a', { runtime: new FakeAdapter(), 'outside-machine': account, 'outside-crm': crm }, settings)
  apply(space, ['ada'], { outside: { machine: { size: 's' }, crm: {} } })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  apply(space, ['ada', 'bea'])
  await expect.poll(() => conditions(space, 'bea')['Ready']?.is, soon).toBe('yes')
  await observe(space, 'outside-machine')
  const drift = async (): Promise<unknown> =>
    (await fleet.ask('GET', '/v1/drift/cloud?kind=outside-machine')).body['resources']
  await expect.poll(drift, soon).toMatchObject([{ id: 'zoe', differences: [{ class: 'extra', externalId: 'vm-9' }] }])
  // A faulty provider response looks the same, so this is escalated, and the diagnosis shows it.
  // First wait for the observation that verifies bea's creation, which is added some time after the repair has ended. It
  // would find bea alone missing, and repair it. The sweep would then miss only one resource, too.
  const isVerified = async (): Promise<boolean> => {
    const repair = await space.tasks.get('skein:outside-crm:repair/bea/missing/outside-crm/1')
    const { tasks } = await space.tasks.list({ name: 'skein:outside-crm:look' })
    const hasVerification = tasks.some(({ id }) =>
      id.startsWith(`skein:outside-crm:look/bea/${repair?.idempotencyKey}/`),
    )
    return hasVerification && tasks.every(({ state }) => state === 'done')
  }
  await expect.poll(isVerified, soon).toBe(true)
  crm.resources.clear()
  await observe(space, 'outside-crm')
  const cause = async (): Promise<unknown> => (await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body['cause']
  await expect.poll(cause, soon).toMatchObject({ reason: 'escalated', remedy: 'decide the escalated task' })
})
