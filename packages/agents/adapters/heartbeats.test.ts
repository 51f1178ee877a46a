import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test, vi } from 'vitest'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../../test/support/service/http/server.test-kit.ts'
import { withHeartbeats, processes } from './index.ts'
import { createWorker, type ResourceAdapter, type TaskView } from '../../worker/index.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

/** An adapter for agents that reports no progress of its own. */
class Host implements ResourceAdapter {
  readonly agents = new Map<string, ObservedResource>()
  readonly restarted: string[] = []

  async *list(): AsyncGenerator<ObservedResource> {
    yield* this.agents.values()
  }

  async restart({ desiredId = '' }: ObservedResource): Promise<void> {
    this.restarted.push(desiredId)
  }
}

test('only an agent with no heartbeat, no progress and no running task is restarted', async () => {
  await using node = await openNodeWithPlugins({ memory: true, agent: 'reconciler' })
  const space = node.space('fleet')
  const host = new Host()
  const worker = createWorker(space)
  const agents = worker.reconciler('agent', {
    adapters: { host: withHeartbeats(host, { space, agent: (id) => `agent-${id}` }) },
    repair: ['stuck'],
    everyMs: 100,
    graceMs: 0,
    stuckMs: 300,
  })
  for (const id of ['alive', 'busy', 'hung', 'moving']) {
    const activity = { lastHeartbeatMs: Date.now() + 60_000, lastProgressMs: id === 'moving' ? Date.now() + 60_000 : 0 }
    host.agents.set(id, { id: `pid-${id}`, desiredId: id, fields: {}, activity })
    await space.record(`want/agent/${id}`).set({ model: 'small' }).durable
  }
  const leaving = new AbortController()
  const present = space.as({ agent: 'agent-alive' }).presence.keep({}, leaving)
  // During a long tool call, the agent's running task is its only evidence of liveness.
  await space.tasks.add('review/1', { input: null })
  await space.as({ agent: 'agent-busy' }).tasks.next(['review'], { leaseMs: 60_000 })
  const working = worker.work({ concurrency: 2, signal: leaving.signal })
  await expect.poll(() => host.restarted).toEqual(['hung'])
  const { differences } = await agents.plan()
  expect(differences.find(({ id, class: kind }) => id === 'busy' && kind === 'stuck')).toMatchObject({
    skipReason: 'an operator must decide',
  })
  expect(host.restarted).toEqual(['hung'])
  leaving.abort()
  await Promise.all([present, working])
})

test(
  'a suspended process is restarted, and one that sends heartbeats is not',
  { tags: 'nightly' },
  async ({ skip }) => {
    skip(process.platform !== 'linux', 'only Linux reveals which processes Skein has started')
    await using folder = await temporaryDir()
    await using node = await openNodeWithPlugins({ memory: true, agent: 'controller' })
    await using it = await serveNode(node)
    const space = node.space('fleet')
    const program = folder.path('agent.ts')
    await writeFile(
      program,
      `import { connect } from ${JSON.stringify(join(import.meta.dirname, '../../client/index.ts'))}
    const client = await connect({ node: '${it.server.url}', agent: process.argv[2] })
    // The presence of the suspended agent expires after a second. A busy machine may pause the other for longer.
    const ttlMs = process.argv[2] === 'bob' ? 1_000 : 60_000
    await client.space('fleet').presence.keep({}, { signal: new AbortController().signal, ttlMs })`,
    )
    const host = processes({ by: 'command', name: `${program} *`, start: (id) => [process.execPath, program, id] })
    const pids = async (): Promise<Record<string, unknown>> => {
      const all: Record<string, unknown> = {}
      for await (const { desiredId = '', fields } of host.list({ signal })) all[desiredId] = fields['pid']
      return all
    }
    const { signal } = new AbortController()
    const stop = new AbortController()
    const worker = createWorker(space)
    const adapters = { host: withHeartbeats(host, { space }) }
    worker.reconciler('agent', { adapters, repair: ['stuck'], everyMs: 100, graceMs: 0, stuckMs: 1_000 })
    try {
      for (const id of ['ann', 'bob']) {
        await space.record(`want/agent/${id}`).set({ exists: true }).durable
        await host.create?.(id, {}, { signal, fence: 1, idempotencyKey: id })
      }
      await expect.poll(() => space.presence.list().map(({ agent }) => agent)).toEqual(['ann', 'bob'])
      const before = await pids()
      process.kill(before['bob'] as number, 'SIGSTOP')
      const working = worker.work({ signal: stop.signal })
      await expect.poll(async () => (await pids())['bob']).not.toBeOneOf([before['bob'], undefined])
      stop.abort()
      await working
      expect((await pids())['ann']).toBe(before['ann'])
    } finally {
      for await (const resource of host.list({ signal })) {
        await host.remove?.(resource, { signal, fence: 1, idempotencyKey: resource.id })
      }
    }
  },
)

test('the wrapper keeps the settings of the adapter', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const settings = { match: 'email', visibilityDelayMs: 5 }
  expect(withHeartbeats(Object.assign(new Host(), settings), { space: node.space('fleet') })).toMatchObject(settings)
})

test('[DR9] silence counts from the last heartbeat, without the time in which the agent was not observed', async () => {
  using clock = vi.spyOn(Date, 'now')
  const host = new Host()
  host.agents.set('ada', { id: 'pid', desiredId: 'ada', fields: {}, createdMs: 500 })
  await using node = await openNodeWithPlugins({ memory: true })
  const page = await node.space('fleet').tasks.list()
  const attempts = [{ attempt: '1', by: 'ada', at: 400, end: 'running' }]
  const ofEarlierProcess = { ...page, tasks: [{ id: 'ada/1', attempts } as unknown as TaskView] }
  let present: { agent: string; leftMs: number }[] = []
  const space = { presence: { list: () => present }, tasks: { list: async () => ofEarlierProcess } }
  const watched = withHeartbeats(host, { space })
  const silentMs = async (nowMs: number, leftMs?: number): Promise<number> => {
    clock.mockReturnValue(nowMs)
    present = leftMs === undefined ? [] : [{ agent: 'ada', leftMs }]
    const [resource] = await Array.fromAsync(watched.list({ signal: new AbortController().signal }))
    return nowMs - (resource?.activity?.lastHeartbeatMs ?? NaN)
  }
  expect([await silentMs(1_000, 30_000), await silentMs(11_000, 30_000), await silentMs(40_000, 1_000)]).toEqual([
    0, 0, 0,
  ])
  expect([await silentMs(900_000), await silentMs(903_000)]).toEqual([29_000, 32_000])
})
