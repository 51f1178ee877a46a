import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import type { Found } from '../../../src/tasks/drift/difference.ts'
import { served, temporary } from '../../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../../src/node/open/open.ts'
import { beats, openWorld, processes, type System } from '../index.ts'

/** Keeps agents, and says of none that it gets on. */
class Host implements System {
  readonly agents = new Map<string, Found>()
  readonly restarted: string[] = []

  async *list(): AsyncGenerator<Found> {
    yield* this.agents.values()
  }

  async restart({ of = '' }: Found): Promise<void> {
    this.restarted.push(of)
  }
}

test('only an agent that is silent, shows no progress and does no task is restarted', async () => {
  await using node = await openNode({ memory: true, agent: 'reconciler' })
  const space = node.space('fleet')
  const host = new Host()
  const world = openWorld(space)
  const agents = world.reconciler('agent', {
    systems: { host: beats(host, { space, agent: (id) => `agent-${id}` }) },
    repair: ['stuck'],
    everyMs: 100,
    graceMs: 0,
    stuckMs: 300,
  })
  for (const id of ['alive', 'busy', 'hung', 'moving']) {
    const activity = { seenMs: Date.now() + 60_000, movedMs: id === 'moving' ? Date.now() + 60_000 : 0 }
    host.agents.set(id, { id: `pid-${id}`, of: id, fields: {}, activity })
    await space.record(`want/agent/${id}`).set({ model: 'small' }).durable
  }
  const leaving = new AbortController()
  const present = space.as({ agent: 'agent-alive' }).presence.keep({}, leaving)
  // A long call of a tool: the agent says nothing, and its task is its only sign of life.
  await space.tasks.add('review/1', { input: null })
  await space.as({ agent: 'agent-busy' }).tasks.next(['review'], { leaseMs: 60_000 })
  const working = world.work({ atOnce: 2, signal: leaving.signal })
  await expect.poll(() => host.restarted).toEqual(['hung'])
  const { differences } = await agents.plan()
  expect(differences.find(({ id, class: kind }) => id === 'busy' && kind === 'stuck')).toMatchObject({
    leftAlone: 'somebody has to decide',
  })
  expect(host.restarted).toEqual(['hung'])
  leaving.abort()
  await Promise.all([present, working])
})

test('a suspended program is restarted, and one that shows that it is alive is not', async () => {
  await using folder = await temporary()
  await using node = await openNode({ memory: true, agent: 'keeper' })
  await using it = await served(node)
  const space = node.space('fleet')
  const program = folder.path('agent.ts')
  await writeFile(
    program,
    `import { connect } from ${JSON.stringify(join(import.meta.dirname, '../../client/index.ts'))}
    const client = await connect({ node: '${it.server.url}', agent: process.argv[2] })
    // The one that is suspended is silent after a second. A busy machine may pause the other for longer.
    const ttlMs = process.argv[2] === 'bob' ? 1_000 : 60_000
    await client.space('fleet').presence.keep({}, { signal: new AbortController().signal, ttlMs })`,
  )
  const host = processes({ by: 'command', name: `${program} *`, start: (id) => [process.execPath, program, id] })
  const pids = async (): Promise<Record<string, unknown>> => {
    const all: Record<string, unknown> = {}
    for await (const { of = '', fields } of host.list({ signal })) all[of] = fields['pid']
    return all
  }
  const { signal } = new AbortController()
  const stop = new AbortController()
  const world = openWorld(space)
  const systems = { host: beats(host, { space }) }
  world.reconciler('agent', { systems, repair: ['stuck'], everyMs: 100, graceMs: 0, stuckMs: 1_000 })
  try {
    for (const id of ['ann', 'bob']) {
      await space.record(`want/agent/${id}`).set({ exists: true }).durable
      await host.create?.(id, {}, { signal, fence: 1, idempotencyKey: id })
    }
    await expect.poll(() => space.presence.list().map(({ agent }) => agent)).toEqual(['ann', 'bob'])
    const before = await pids()
    process.kill(before['bob'] as number, 'SIGSTOP')
    const working = world.work({ signal: stop.signal })
    await expect.poll(async () => (await pids())['bob']).not.toBeOneOf([before['bob'], undefined])
    stop.abort()
    await working
    expect((await pids())['ann']).toBe(before['ann'])
  } finally {
    for await (const one of host.list({ signal })) {
      await host.remove?.(one, { signal, fence: 1, idempotencyKey: one.id })
    }
  }
})
