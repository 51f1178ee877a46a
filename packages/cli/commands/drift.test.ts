/** Tests the drift commands against a node and a worker that runs a reconciler. */
import { expect, onTestFinished, test, vi } from 'vitest'
import { serveNode } from '../../../test/support/service/http/server.test-kit.ts'
import { cluster } from '../../testing/index.ts'
import { createWorker, type ResourceAdapter } from '../../worker/index.ts'
import { defaultPlugins } from '../daemon/plugins.ts'
import { Client } from '../http-client.ts'
import type { CommandResult, Call, Table } from '../command.ts'
import { commands } from './all-commands.ts'
import { causeLines, type DriftSummary } from './format-drift-report.ts'
import { matchCommand, parse } from '../parse-arguments.ts'
import { openNodeWithPlugins } from '../../../test/support/node-with-plugins.ts'
import type { ObservedResource } from '../../worker/reconciler/resource-types.ts'

function commandRunner(node: string) {
  return async (...words: readonly string[]): Promise<CommandResult> => {
    const found = matchCommand(words, commands)
    if (found === undefined) throw new Error(`unknown command ${words.join(' ')}`)
    const { args, options } = parse(found.command, found.rest)
    const call: Partial<Call> = {
      args,
      has: (option) => options.has(option),
      text: (option) => options.get(option)?.at(-1),
      texts: (option) => options.get(option) ?? [],
      client: () => new Client({ node, token: undefined, agent: 'operator' }),
    }
    return (await found.command.run(call as Call)) as CommandResult
  }
}

test('a pause or a resumption that would apply to nothing fails, and writes nothing', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const ask = commandRunner(it.server.url)
  const shop = it.node.space('shop')
  await shop.tasks.add('refund/9', { input: 40, effect: {} })
  for (const verb of ['pause', 'resume']) {
    await expect(ask('drift', verb, 'shops', 'all')).rejects.toMatchObject({ code: 'not_found' })
    await expect(ask('drift', verb, 'shop', 'refunds')).rejects.toThrow('Did you mean refund?')
  }
  expect([it.node.replica.find('shops'), shop.has('pause/refunds')]).toEqual([undefined, false])

  for (const scope of ['refund', 'all'])
    expect(await ask('drift', 'pause', 'shop', scope)).toMatchObject({ text: 'paused' })
  expect(await ask('drift', 'resume', 'shop', 'refund')).toMatchObject({ ok: false })
  expect(await shop.tasks.next(['refund'])).toBeUndefined()
  expect(await ask('drift', 'resume', 'shop', 'all')).toMatchObject({ text: 'resumed' })
  await ask('drift', 'pause', 'shop', 'mail', '--yes')
  expect(await ask('drift', 'resume', 'shop', 'mail')).toMatchObject({ text: 'resumed' })
})

test('`tasks add --approve` makes an existing task wait, and fails if it comes too late', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const add = (...words: string[]) => commandRunner(it.server.url)('tasks', 'add', 'shop', ...words)
  const { tasks } = it.node.space('shop')
  await add('refund/1', '40')
  await add('refund/1', '40', '--approve')
  expect(await tasks.next(['refund'])).toBeUndefined()
  await tasks.decide('refund/1', 'yes')
  await add('refund/1', '40', '--approve')

  await tasks.begin('refund/2', { input: 40 })
  await expect(add('refund/2', '40', '--approve')).rejects.toThrow('is running, so it does not await an approval')
  await add('refund/daily', '--every', '0 9 * * *')
  await expect(add('refund/daily', '--every', '0 9 * * *', '--approve')).rejects.toThrow('need for approval')
})

test('an operator lists differences with their reasons, and pauses repairs', async () => {
  await using it = await serveNode(await openNodeWithPlugins({ memory: true, agent: 'ann' }))
  const space = it.node.space('cloud')
  const resources = new Map<string, ObservedResource>([['x', { id: 'x', fields: {} }]])
  const cloud: ResourceAdapter = {
    visibilityDelayMs: 0,
    async *list() {
      yield* resources.values()
    },
    async create(desiredId, fields) {
      const created = { id: `vm-${desiredId}`, desiredId, fields }
      resources.set(created.id, created)
      return created
    },
  }
  const worker = createWorker(space)
  worker.reconciler('machine', { adapters: { cloud }, repair: ['missing'], everyMs: 3_600_000, graceMs: 0 })
  const stop = new AbortController()
  const ask = commandRunner(it.server.url)
  space.record('want/machine/t-0').set({ size: 'large' })
  expect(await ask('drift', 'cloud')).toMatchObject({ ok: false, note: 'no reconciler has observed this space' })
  await ask('drift', 'pause', 'cloud', 'machine', '--yes', '--reason', 'incident 12')
  const working = worker.work({ concurrency: 2, signal: stop.signal })
  const { text, ok, note } = await ask('drift', 'cloud', 'machine', '--now')
  expect(ok).toBe(false)
  const rows = (text as Table).rows.map(([kind, id, , , , next]) => [kind, id, next])
  expect(rows).toEqual([
    // The escalation follows soon after the first observation.
    [
      'machine',
      'cloud:x',
      expect.stringMatching(/an operator must decide$|tasks decide cloud machine:choice.* adopt\|leave$/),
    ],
    ['machine', 't-0', 'paused by pause/machine'],
  ])
  await ask('drift', 'flag', 'cloud', 't-0', '--reason', 'it replies in Latin')
  const asked = (await ask('drift', 'show', 'cloud', 't-0')).text
  expect(asked).toMatch(/doubt\/t-0\/\w+ {2}t-0 was flagged for review: it replies in Latin\. Inspect it with/)
  expect(note).toMatch(/^machine: 2 resources, observed .*\nmachine: repairs are paused/)
  expect((await ask('drift', 'show', 'cloud', 't-0')).text).toContain('(missing for ')
  await ask('drift', 'resume', 'cloud', 'machine')
  await expect.poll(() => resources.size).toBe(2)

  // Suppress the debounced observation, which would also escalate 500 ms after a change.
  const later = globalThis.setTimeout
  const timers = vi.spyOn(globalThis, 'setTimeout')
  timers.mockImplementation(((run: () => void, ms: number) => later(run, ms === 500 ? 1e9 : ms)) as typeof later)
  onTestFinished(() => timers.mockRestore())
  space.transact((tx) => {
    for (let at = 1; at <= 20; at++) tx.record(`want/machine/t-${at}`).set({ size: 'large' })
  })
  await ask('drift', 'cloud', '--now')
  const escalations = async () => (await space.tasks.list({ name: 'machine:choice', state: 'escalated' })).tasks
  expect(await escalations()).toHaveLength(1)
  await ask('drift', 'cloud', '--repair')
  await expect.poll(escalations).toHaveLength(2)
  const next = ((await ask('drift', 'cloud')).text as Table).rows.map((row) => row.at(-1))
  expect(
    next.filter((cell) => /^20 of 22 resources .* repair\|leave$/.test(JSON.stringify(cell).slice(1, -1))),
  ).toHaveLength(20)
  expect(resources.size).toBe(2)
  resources.delete('x')
  stop.abort()
  await working
})

const evil = `<script>alert('1')</script>"><img src=x onerror="a()">\u202E\u0007`

/** A report with hostile text in every field that a member can write. */
const hostile: DriftSummary = {
  kinds: [
    {
      kind: evil,
      tasks: evil,
      at: 0,
      resourceCount: 1,
      failed: { [evil]: evil },
      pause: `pause/${evil}`,
    },
  ],
  resources: [
    {
      kind: evil,
      tasks: evil,
      id: evil,
      state: 'repair_needed',
      conditions: ['Degraded'],
      differences: [
        {
          class: 'missing',
          adapter: evil,
          triage: 'drift',
          plannedAction: 'create',
          confidence: 1,
          reason: evil,
          since: Number.MAX_SAFE_INTEGER,
          skipReason: evil,
        },
        {
          class: 'extra',
          adapter: evil,
          triage: 'drift',
          plannedAction: 'remove',
          confidence: 1,
          reason: evil,
          since: 0,
        },
      ],
      repairs: [{ id: `${evil}:repair/${evil}/extra/${evil}/1`, state: 'escalated', summary: evil, options: [evil] }],
      causes: [evil, 'other'],
    },
    {
      kind: 'a',
      tasks: 'a',
      id: 'other',
      state: 'ready',
      conditions: [],
      differences: [],
      repairs: [],
      causes: [evil],
    },
  ],
}

test('two resources that reference each other are printed once', () => {
  const lines = causeLines('s', evil, hostile, 0)
  expect(lines.filter((line) => line.includes('references'))).toEqual(['references other, which has also drifted:'])
})

test(
  '[DR19] a lone survivor says why it postpones a repair, and an operator runs it',
  { tags: 'nightly' },
  async () => {
    await using fleet = await cluster(2, { node: () => ({ plugins: defaultPlugins() }) })
    const survivor = fleet.nodes[0].id > fleet.nodes[1].id ? 0 : 1
    const space = fleet.nodes[survivor].space('cloud')
    await space.record('want/machine/t-0').set({ size: 'large' }).durable
    let fields: ObservedResource['fields'] = { size: 'large' }
    const cloud: ResourceAdapter = {
      async *list() {
        yield { id: 'vm', desiredId: 't-0', fields }
      },
      update: async (_, to) => (fields = to),
    }
    const worker = createWorker(space)
    await worker.reconciler('machine', { adapters: { cloud }, repair: ['different'], everyMs: 300, graceMs: 0 }).plan()
    await fleet.converged()
    await fleet.kill(1 - survivor)
    await using it = await serveNode(fleet.nodes[survivor])
    const ask = commandRunner(it.server.url)
    const stop = new AbortController()
    onTestFinished(() => stop.abort())
    worker.work({ concurrency: 2, signal: stop.signal }).catch(() => undefined)
    fields = { size: 'small' }
    const soon = { timeout: 30_000 }
    await expect
      .poll(async () => (await ask('drift', 'show', 'cloud', 't-0')).text, soon)
      .toMatch(
        /repair_needed[^]*postponed: this node reaches too few hosts.* To run it: .+ drift repair cloud machine t-0/,
      )
    expect(JSON.stringify((await it.request('GET', '/v1/health')).body)).toContain('1 repair in cloud is postponed')
    expect(fields).toEqual({ size: 'small' })
    await ask('drift', 'repair', 'cloud', 'machine', 't-0')
    await expect.poll(() => fields, soon).toEqual({ size: 'large' })
  },
)
