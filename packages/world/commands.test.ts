/** The commands about drift, with a node and a program that has a reconciler. */
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Found } from '../../src/tasks/drift/difference.ts'
import { served } from '../../test/support/service/http/server.test-kit.ts'
import { openNode } from '../../src/node/open/open.ts'
import { openWorld, type System } from './index.ts'
import { Client } from '../cli/client.ts'
import type { CommandResult, Call, Table } from '../cli/command.ts'
import { commands } from '../cli/commands/all-commands.ts'
import { causeLines, type DriftSummary } from './drift-text.ts'
import { matchCommand, parse } from '../cli/parse.ts'

function asker(node: string) {
  return async (...words: readonly string[]): Promise<CommandResult> => {
    const found = matchCommand(words, commands)
    if (found === undefined) throw new Error(`there is no command ${words.join(' ')}`)
    const { args, options } = parse(found.command, found.rest)
    const call: Partial<Call> = {
      args,
      has: (option) => options.has(option),
      text: (option) => options.get(option)?.at(-1),
      client: () => new Client({ node, token: undefined, agent: 'operator' }),
    }
    return (await found.command.run(call as Call)) as CommandResult
  }
}

test('an operator lists differences with their reasons, and pauses repairs', async () => {
  await using it = await served(await openNode({ memory: true, agent: 'ann' }))
  const space = it.node.space('cloud')
  const things = new Map<string, Found>([['x', { id: 'x', fields: {} }]])
  const cloud: System = {
    findAfterMs: 0,
    async *list() {
      yield* things.values()
    },
    async create(of, fields) {
      const made = { id: `vm-${of}`, of, fields }
      things.set(made.id, made)
      return made
    },
  }
  const world = openWorld(space)
  world.reconciler('machine', { systems: { cloud }, repair: ['missing'], everyMs: 3_600_000, graceMs: 0 })
  const stop = new AbortController()
  const ask = asker(it.server.url)
  space.record('want/machine/t-0').set({ size: 'large' })
  expect(await ask('drift', 'cloud')).toMatchObject({ yes: false, note: 'no reconciler has looked at anything here' })
  await ask('drift', 'pause', 'cloud', 'machine', '--reason', 'incident 12')
  const working = world.work({ atOnce: 2, signal: stop.signal })
  const { text, yes, note } = await ask('drift', 'cloud', 'machine', '--now')
  expect(yes).toBe(false)
  const rows = (text as Table).rows.map(([kind, id, , , , next]) => [kind, id, next])
  expect(rows).toEqual([
    // The question follows soon after the first look.
    [
      'machine',
      'cloud:x',
      expect.stringMatching(/somebody has to decide$|tasks answer cloud machine:choice.* adopt\|leave$/),
    ],
    ['machine', 't-0', 'stopped by pause/machine'],
  ])
  // TR-6
  await ask('drift', 'doubt', 'cloud', 't-0', '--reason', 'it answers in Latin')
  const asked = (await ask('drift', 'show', 'cloud', 't-0')).text
  expect(asked).toMatch(/doubt\/t-0\/\w+ {2}t-0 looks wrong: it answers in Latin\. Look at it with/)
  expect(note).toMatch(/^machine: 2 things, seen .*\nmachine: repairs are stopped/)
  expect((await ask('drift', 'show', 'cloud', 't-0')).text).toContain('(missing for ')
  await ask('drift', 'resume', 'cloud', 'machine')
  await expect.poll(() => things.size).toBe(2)

  // The reconciler looks at changes by itself after 500 ms, and asks then, too. That look never comes.
  const later = globalThis.setTimeout
  const timers = vi.spyOn(globalThis, 'setTimeout')
  timers.mockImplementation(((run: () => void, ms: number) => later(run, ms === 500 ? 1e9 : ms)) as typeof later)
  onTestFinished(() => timers.mockRestore())
  space.transact((tx) => {
    for (let at = 1; at <= 20; at++) tx.record(`want/machine/t-${at}`).set({ size: 'large' })
  })
  // P-05
  await ask('drift', 'cloud', '--now')
  const questions = async () => (await space.tasks.list({ name: 'machine:choice', state: 'asking' })).tasks
  expect(await questions()).toHaveLength(1)
  await ask('drift', 'cloud', '--repair')
  await expect.poll(questions).toHaveLength(2)
  const next = ((await ask('drift', 'cloud')).text as Table).rows.map((row) => row.at(-1))
  expect(
    next.filter((one) => /^20 of 22 things .* repair\|leave$/.test(JSON.stringify(one).slice(1, -1))),
  ).toHaveLength(20)
  expect(things.size).toBe(2)
  things.delete('x')
  stop.abort()
  await working
})

const evil = `<script>alert('1')</script>"><img src=x onerror="a()">\u202E\u0007`

/** Everything in it that members may write. */
const hostile: DriftSummary = {
  kinds: [
    {
      kind: evil,
      tasks: evil,
      at: 0,
      looked: 1,
      failed: { [evil]: evil },
      pause: `pause/${evil}`,
    },
  ],
  things: [
    {
      kind: evil,
      tasks: evil,
      id: evil,
      state: 'repair_needed',
      conditions: ['Degraded'],
      differences: [
        {
          class: 'missing',
          system: evil,
          triage: 'drift',
          would: 'create',
          confidence: 1,
          why: evil,
          since: Number.MAX_SAFE_INTEGER,
          leftAlone: evil,
        },
        { class: 'extra', system: evil, triage: 'drift', would: 'remove', confidence: 1, why: evil, since: 0 },
      ],
      repairs: [{ id: `${evil}:repair/${evil}/extra/${evil}/1`, state: 'asking', says: evil, options: [evil] }],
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

test('two things that name each other are printed once', () => {
  const lines = causeLines('s', evil, hostile, 0)
  expect(lines.filter((line) => line.includes('it names'))).toEqual(['it names other, which differs as well:'])
})
