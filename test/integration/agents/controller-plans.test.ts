/** What plans and settings of keepers promise beside a program that runs: checks, keys for each model, a second look, and machines of nobody. */
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'vitest'
import type { Fields, Found, System } from '../../../packages/world/index.ts'
import type { SpaceHandle } from '../../../src/node/api/space-handle.ts'
import { fakeModels } from '../../../packages/testing/index.ts'
import { conditions, openFleet, soon } from '../../support/controller.test-kit.ts'
import { temporary } from '../../support/service/http/server.test-kit.ts'

class Things implements System {
  readonly things: Map<string, Found> = new Map()
  readonly findAfterMs = 0
  removed = 0

  async *list(): AsyncGenerator<Found> {
    yield* this.things.values()
  }

  async create(of: string, fields: Fields): Promise<Found> {
    const made = { id: `${of}-1`, of, fields }
    this.things.set(made.id, made)
    return made
  }

  async remove({ id }: Found): Promise<void> {
    this.removed++
    this.things.delete(id)
  }
}

function apply(space: SpaceHandle, ids: readonly string[], plan: object = {}): void {
  space.record('want/plan/free').set({ plan: 'free', runtime: { command: ['agent'] }, ...plan })
  for (const id of ids) space.record(`want/agent/${id}`).set({ agent: id, tenant: 'acme', plan: 'free' })
}

function look(space: SpaceHandle, kind: string): Promise<unknown> {
  const request = crypto.randomUUID()
  return space.tasks.add(`skein:${kind}:look/${request}`, { input: { request } })
}

test.concurrent('an agent that leaves a task alone is not ready until it takes the task', async ({ expect }) => {
  await using fleet = await openFleet()
  const { space } = fleet
  await fleet.start('a', { runtime: new Things() })
  apply(space, ['ada'], { checks: { takesTaskWithin: '1s' } })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  await space.tasks.add('ada/1', { input: null })
  await expect.poll(() => conditions(space, 'ada')['Ready'], soon).toMatchObject({ is: 'no', reason: 'degraded' })
  expect((await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body).toMatchObject({
    phase: 'degraded',
    cause: { reason: 'idle', says: 'it has left a task alone for more than 1s' },
  })
  // One that is busy leaves nothing alone.
  await space.tasks.add('ada/2', { input: null })
  await space.as({ agent: 'ada' }).tasks.next(['ada'])
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
})

test.concurrent('a pool has a key for each model, and leaves one alone that agents report', async ({ expect }) => {
  await using fleet = await openFleet()
  await using folder = await temporary()
  await using models = await fakeModels()
  const { space } = fleet
  for (const name of ['main', 'spare']) await writeFile(folder.path(name), `sk-${name}`)
  models.state.limited['sk-main model-1'] = 60
  const keys = { pools: { eu: ['main', 'spare'] }, models: ['model-1', 'model-2'], url: `${models.url}/v1` }
  await fleet.start('a', { runtime: new Things() }, { repair: 'now', secrets: folder.dir, systems: { models: keys } })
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
  await look(space, 'key')
  await expect.poll(sweeps, soon).toBeGreaterThanOrEqual(before + 4)
  expect(used()).toEqual({ 'model-1': 'spare', 'model-2': 'main' })
  report('bea', 1)
  await look(space, 'key')
  await expect.poll(used, soon).toEqual({ 'model-1': 'spare', 'model-2': 'spare' })
})

test.concurrent('a repair to which the second look does not agree asks a person', async ({ expect }) => {
  await using fleet = await openFleet()
  const { space } = fleet
  const runtime = new Things()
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
  expect([...runtime.things.keys()]).toEqual(['bea-1'])
  expect(seen).toContainEqual(['runtime-a', 'ada', 'missing'])
})

test.concurrent('a machine in the account that belongs to no agent is reported, and so are many that vanish at once', async ({
  expect,
}) => {
  await using fleet = await openFleet()
  const { space } = fleet
  const made: object[] = []
  const cloud = createServer((request, response) => {
    let text = ''
    request.on('data', (part) => (text += part))
    request.on('end', () => {
      if (request.method === 'POST') made.push({ id: `vm-${made.length}`, ...(JSON.parse(text) as object) })
      response.end(JSON.stringify(request.method === 'POST' ? made.at(-1) : made))
    })
  }).listen(0, '127.0.0.1')
  await once(cloud, 'listening')
  await using _server = { [Symbol.asyncDispose]: async () => void cloud.close() }
  const url = `http://127.0.0.1:${(cloud.address() as AddressInfo).port}/machines`
  const settings = { repair: 'now', limits: { perSweep: 1 }, systems: { rest: { machine: { url, tag: 'agent' } } } }
  // It lists all machines, and changes none.
  const account: System = {
    async *list() {
      yield { id: 'vm-9', of: 'zoe', fields: {} }
      yield* made.map((one) => ({ id: (one as Found).id, of: (one as { readonly agent: string }).agent, fields: {} }))
    },
  }
  const crm = new Things()
  await fleet.start('a', { runtime: new Things(), 'outside-machine': account, 'outside-crm': crm }, settings)
  apply(space, ['ada'], { outside: { machine: { size: 's' }, crm: {} } })
  await expect.poll(() => conditions(space, 'ada')['Ready']?.is, soon).toBe('yes')
  apply(space, ['ada', 'bea'])
  await expect.poll(() => conditions(space, 'bea')['Ready']?.is, soon).toBe('yes')
  await look(space, 'outside-machine')
  const drift = async (): Promise<unknown> =>
    (await fleet.ask('GET', '/v1/drift/cloud?kind=outside-machine')).body['things']
  await expect.poll(drift, soon).toMatchObject([{ id: 'zoe', differences: [{ class: 'extra', thing: 'vm-9' }] }])
  // An answer that is wrong looks like this, so a person is asked, and `why` says so.
  const looks = async (): Promise<unknown> =>
    (await space.tasks.list({ name: 'skein:outside-crm:look' })).tasks.filter(({ state }) => state !== 'done')
  await expect.poll(looks, soon).toEqual([])
  crm.things.clear()
  await look(space, 'outside-crm')
  const cause = async (): Promise<unknown> => (await fleet.ask('GET', '/v1/agents/cloud/ada/why')).body['cause']
  await expect.poll(cause, soon).toMatchObject({ reason: 'asks', who: 'a person, who decides' })
})
