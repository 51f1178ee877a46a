/** The commands for conflicts and rules, against a node in this process. */
import { writeFile } from 'node:fs/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { ConflictIndex } from '../../src/conflicts/detect/conflict-index.ts'
import type { Conflict } from '../../src/conflicts/resolve/evidence.ts'
import { cluster } from '../testing/cluster/index.ts'
import { defaultPlugins } from './daemon/plugins.ts'
import { defineSpace } from '../../src/index.ts'
import type { SkeinNode } from '../../src/node/node.ts'
import { openAssignedJob } from '../../test/support/node/conflicts/assigned-job.test-kit.ts'
import { clash } from '../../test/support/node/conflicts/clash.test-kit.ts'
import { decidedPlan, openDisputedPlan } from '../../test/support/node/conflicts/disputed-plan.test-kit.ts'
import { openNodeWithPlugins } from '../../test/support/node-with-plugins.ts'
import { serveNode, temporaryDir } from '../../test/support/service/http/server.test-kit.ts'
import { UsageError, type Call, type CommandResult } from './command.ts'
import { Client } from './http-client.ts'
import { Screen } from './terminal.ts'
import { runCommand } from '../../test/support/cli/run-command.ts'

function open(agent: string, join: readonly string[] = []): Promise<SkeinNode> {
  return openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join })
}

async function cliFor(
  node: SkeinNode,
  more: Partial<Call> = {},
): Promise<(...words: string[]) => Promise<CommandResult>> {
  const it = await serveNode(node)
  onTestFinished(() => it[Symbol.asyncDispose]())
  const client = new Client({ node: it.server.url, token: undefined, agent: 'eve' })
  return async (...words) => (await runCommand(words, { client: () => client, ...more })) as CommandResult
}

test.each([false, true])(
  'the command that is shown for a text decides each passage (in bulk first: %s)',
  { tags: 'nightly' },
  async (isBulk) => {
    const node = await openDisputedPlan()
    const skein = await cliFor(node)
    const [suggested = ''] =
      /conflicts resolve --all .* --keep-once/.exec((await skein('conflicts')).text as string) ?? []
    const dryRun = (await skein(...suggested.split(' '))).text
    expect(dryRun).toContain('→ "- [x] parser" (the same edit by')
    expect(dryRun).toContain('stays open: the sides made different edits in 1 passage')
    if (isBulk) await skein('conflicts', 'resolve', '--all', '--keep-once', '--yes')
    const [{ id }] = (await skein('conflicts', 'ls')).data as [Conflict]
    const shown = (await skein('conflicts', 'show', id)).text as string
    expect(shown).toContain('- fay: "Ship on Friday."')
    for (const text of ['--pick fay leaves open: passage', 'the same edit by'])
      expect(shown.includes(text)).toBe(!isBulk)
    const [, command = ''] = /(conflicts resolve .*) --reason/.exec(shown) ?? []
    const { data } = await skein(...command.replace('SIDE', 'fay').split(' '))
    expect([data, node.space('s').text('plan').get().value]).toMatchObject([{ result: 'closed' }, decidedPlan])
  },
)

test('[M141] `skein conflicts` says that the node is building an index, before it would time out', async () => {
  await using node = await open('ada')
  await node.space('s').record('k').set({ a: 1 })
  const skein = await cliFor(node)
  using _building = vi.spyOn(ConflictIndex.prototype, 'isComplete', 'get').mockReturnValue(false)
  await expect(skein('conflicts')).rejects.toThrow('this node is still building an index for the rules of s')
})

test.each([false, true])(
  'a conflict says who will decide it, and how to be notified (has a target: %s)',
  async (hasTarget) => {
    // The target is down, so the conflict has no notification although a target is set.
    const notify = vi.fn<() => void>().mockThrow(new Error('unreachable'))
    const conflicts = { targets: hasTarget ? [{ name: 'team', notify }] : [], limits: { attempts: 1 } }
    const policies = [
      { name: 'notes', resolution: 'keep-last', rules: ['field'], prefix: 'note', afterMs: 3_600_000 },
    ] as const
    const [node, , { id }] = await clash(
      (agent, join) => openNodeWithPlugins({ memory: true, agent, listen: 'ws://127.0.0.1:0', join, conflicts }),
      ['order-2', 'note'],
      defineSpace({ policies }),
    )
    await expect.poll(() => notify.mock.calls.length > 0, { timeout: 30_000 }).toBe(hasTarget)
    await expect.poll(() => node.conflicts.get(id)?.notifications, { timeout: 30_000 }).toEqual([])
    const terminal = { write: () => true, isTTY: true }
    const skein = await cliFor(node, { screen: new Screen(terminal, terminal, {}) })
    const [summary, list, shown, health] = (
      await Promise.all([skein('conflicts'), skein('conflicts', 'ls'), skein('conflicts', 'show', id), skein('health')])
    ).map(({ text, note = '' }) => `${typeof text === 'string' ? text : ''}\n${note}`)
    expect(summary).toMatch(/order-2.* It waits for a person or an agent to decide\./)
    expect(summary).toMatch(/note.* Policy notes is about to decide\./)
    expect(shown).toContain('It waits for a person or an agent to decide.')
    for (const output of [list, health]) expect(output).toContain('1 conflict waits for someone to decide')
    for (const output of [summary, list, shown, health]) expect(output?.includes('--conflict-targets')).toBe(!hasTarget)
  },
)

test('the commands that health suggests for open conflicts run as they are printed', async () => {
  const [node] = await clash(open, ['t-1'])
  const skein = await cliFor(node)
  const advice = /^Open conflicts: .*$/m.exec((await skein('health')).text as string)?.[0] ?? ''
  const commands = Array.from(advice.matchAll(/`([^`]+)`/g), ([, command = '']) => command.split(' ').slice(1))
  expect(commands).not.toEqual([])
  for (const words of commands) expect((await skein(...words)).text).toContain('t-1')
})

test('resolve --all shows the values before and after, and decides only with --yes', async () => {
  const [node] = await clash(open, ['t-1', 't-2', 't-3'])
  const skein = await cliFor(node)
  const resolveAll = (...words: string[]) => skein('conflicts', 'resolve', '--all', ...words)
  expect((await skein('health')).text).toMatch(/^3 open conflicts\.\n\nOpen conflicts: 3 medium\. /)
  const dryRun = await resolveAll('--keep-last')
  expect(dryRun.ok).toBe(false)
  expect(dryRun.text).toContain('t-2 status: stays "done", drops "todo" (agent-a "todo", agent-b "done")')
  expect(dryRun.text).toContain('--yes would decide 3 conflicts (3 medium).\nIt keeps only one side of status.')
  expect((await resolveAll('--keep-first')).text).toContain('t-2 status: "done" → "todo", drops "done"')
  expect((await resolveAll('--pick', 'nobody')).text).toMatch(/would decide 0 conflicts, and leave 3 open\.$/)
  expect(await resolveAll('--pick', 'agent-a', '--prefix', 't-1', '--yes')).toMatchObject({
    text: 'decided 1 conflict',
  })
  expect(node.space('s').record('t-1').get().value).toEqual({ status: 'todo' })
  const unknownSide = await resolveAll('--pick', 'nobody', '--yes')
  expect(unknownSide.text).toMatch(/^decided 0 conflicts; 2 still open\n.* in s: .*must be one of agent-a, agent-b/)
  expect(unknownSide.ok).toBe(false)
  for (const words of [[], ['--dismiss'], ['--keep-last', '--keep-both'], ['--value', '1'], ['abcd', '--keep-last']])
    await expect(resolveAll(...words, '--yes')).rejects.toThrow(UsageError)
  await expect(skein('conflicts', 'resolve', 'abcd', '--keep-last')).rejects.toThrow('--keep-last requires --all')
  expect(await resolveAll('--keep-last', '--yes')).toMatchObject({ data: { resolved: 2 }, ok: true })
  expect(await resolveAll('--keep-last')).toMatchObject({ text: 'no conflicts match', ok: true })
})

test('conflicts shows groups, and the command that it suggests decides only that group', async () => {
  const pages = ['a', 'b', 'c', 'd', 'e', 'f'].map((host) => `page/https://${host}.example/`)
  const [node] = await clash(open, [...pages, 't-1'])
  const skein = await cliFor(node)
  const lines = ((await skein('conflicts')).text as string).split('\n')
  expect(lines.filter((line) => /^\d/.test(line))).toEqual([
    '1 conflict in s, medium, group field:t-',
    '6 conflicts in s, low, group field:page/',
  ])
  const command = / (conflicts resolve .*) --keep-last$/.exec(lines.at(-1) ?? '')?.[1] ?? ''
  expect(await skein(...command.split(' '), '--keep-first', '--yes')).toMatchObject({ text: 'decided 6 conflicts' })
  expect((await skein('conflicts', 'ls')).data).toMatchObject([{ keys: ['t-1'] }])
  expect(JSON.stringify((await skein('log', 's', pages[0] ?? '')).text)).toContain('picked a side for status')
})

test('races show what each winner did, lead to accepting them, and never to lastWriteWins', async () => {
  await using fleet = await cluster(2, { node: () => ({ plugins: defaultPlugins() }) })
  await fleet.nodes[0].space('s').record('start').set({ at: 0 })
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  for (const [owner, node] of fleet.nodes.entries()) {
    const create = (_: unknown, at: number) =>
      node
        .space('s')
        .record(`job/${at}`)
        .update(() => ({ owner: `agent-${at < 2 ? 0 : owner}` }))
    await Promise.all(Array.from({ length: 22 }, create))
  }
  await fleet.heal()
  await fleet.converged()
  const skein = await cliFor(fleet.nodes[0])
  const { text } = await skein('conflicts')
  expect(text).toContain('--group race:job/ --keep-both')
  expect(text).toContain('--group field+race:job/ --keep-both')
  expect((await skein('health')).text).not.toContain('lastWriteWins')
  const [{ id }] = (await skein('conflicts', 'ls', '--group', 'race:job/')).data as [Conflict]
  expect((await skein('conflicts', 'show', id)).text).toMatch(/^side 2, .*: created it$/m)
})

test('where numbers raced, the suggested command combines the named ones, and other choices announce the loss', async () => {
  await using fleet = await cluster(2, {
    node: (at) => ({ agent: at === 0 ? 'ada' : 'bob', plugins: defaultPlugins() }),
  })
  const keys = ['file/a', 'file/b']
  const space = fleet.nodes[0].space('s')
  for (const key of keys) await space.record(key).set({ n: 10, at: 100 })
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  for (const [side, node] of fleet.nodes.entries()) {
    const startMs = Date.now()
    await expect.poll(Date.now).toBeGreaterThan(startMs)
    for (const key of keys)
      await node
        .space('s')
        .record(key)
        .update((old) => ({ n: Number(old?.['n']) + 3 - side, at: 101 + side }))
  }
  await fleet.heal()
  await fleet.converged()
  const skein = await cliFor(fleet.nodes[0])
  const summary = (await skein('conflicts')).text as string
  expect(summary).toContain('n from 10: ada +3, bob +2; now 12, combined 15')
  expect(summary).not.toContain('--keep-last')
  const command = / (conflicts resolve .*) --combine FIELD,\.\.\.$/m.exec(summary)?.[1]?.split(' ') ?? []
  await expect(skein(...command, '--combine', 'FIELD,...')).rejects.toThrow('must name the numbers')
  for (const choice of ['--keep-last', '--keep-both'])
    expect((await skein(...command, choice)).text).toContain('file/a n: stays 12, loses +3')
  expect((await skein(...command, '--keep-first')).text).toContain('file/a n: 12 → 13, loses +2')
  expect((await skein(...command, '--combine', 'm')).text).toContain('and leave 2 open')
  expect((await skein(...command, '--combine', 'n')).text).toContain('file/a n: 12 → 15 (from 10: ada +3, bob +2)')

  const [{ id, revision }] = (await skein('conflicts', 'ls')).data as [Conflict]
  const shown = (await skein('conflicts', 'show', id)).text
  expect(shown).toMatch(/^started as: .* n = 10/m)
  expect(shown).toMatch(/loses updates.*\n.* --combine FIELD,\.\.\. /)
  await skein('conflicts', 'resolve', id, '--revision', revision, '--combine', 'n')
  expect((await skein(...command, '--combine', 'n')).text).toMatch(
    /stays open: combining n does not decide at\n--yes would decide a part of 1 conflict, and leave 1 open/,
  )
  expect((await skein(...command, '--combine', 'n', '--yes')).text).toContain('was applied, but does not decide at')
  expect((await skein('conflicts', 'resolve', '--all', '--keep-both', '--yes')).text).toBe('decided 2 conflicts')
  for (const key of keys) expect(space.record(key).get().value).toEqual({ n: 15, at: 102 })
})

test('where a policy suspects a reset, no command is offered that combines the whole group', async () => {
  await using fleet = await cluster(2, { node: () => ({ plugins: defaultPlugins() }) })
  const definition = defineSpace({ version: 1, policies: [{ name: 'sums', resolution: 'combine', fields: ['n'] }] })
  await fleet.nodes[0].space('s', definition).record('quota/a').set({ day: 'mon', n: 10 })
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  for (const node of fleet.nodes)
    await node
      .space('s')
      .record('quota/a')
      .update(() => ({ day: 'tue', n: 1 }))
  await fleet.heal()
  await fleet.converged()
  const skein = await cliFor(fleet.nodes[0])
  const { text } = await skein('conflicts')
  expect(text).toMatch(/may be one reset.*\n +check each: /)
  expect(text).not.toContain('resolve --all --space')
  const [{ id }] = (await skein('conflicts', 'ls')).data as [Conflict]
  expect((await skein('conflicts', 'show', id)).text).toMatch(
    /^Policy sums: .* otherwise combine it\.\nCheck whether .*\n.* --entries .*\n.* --combine /m,
  )
})

test('show has the sides with their results and a stale premise, and resolve corrects both entries', async () => {
  await using ada = await open('ada')
  await using bob = await open('bob', ada.status().addresses)
  await ada.space('s').record('policy').set({ limit: 100 }).reached({ peers: 1 })
  const { version } = bob.space('s').record('policy').get()
  // These writes are concurrent, because no delta is sent before the next turn of the event loop.
  ada.space('s').record('policy').set({ limit: 10 })
  for (const startMs = Date.now(); Date.now() < startMs + 2;) continue
  ada.space('s').record('refund').set({ amount: 5 })
  bob
    .space('s')
    .as({ basedOn: { policy: version }, local: true })
    .record('refund')
    .set({ amount: 50 })
  await bob.synced()
  const skein = await cliFor(ada)
  const [{ id, revision }] = (await Array.fromAsync(ada.conflicts.list())) as [Conflict]
  const lines = ((await skein('conflicts', 'show', id)).text as string).split('\n')
  expect(lines).toEqual(
    expect.arrayContaining([
      expect.stringMatching(/^rule field: /),
      expect.stringMatching(/^rule stale: /),
      expect.stringMatching(/^side \d, bob at .*: refund amount = 50$/),
      '--pick bob leaves: refund {"amount":50}, policy {"limit":10}',
      expect.stringMatching(/^premise: policy limit was read as 100, but ada had set it to 10 at /),
    ]),
  )
  // The command that `show` ends with has the whole revision.
  expect(lines.at(-1)).toContain(` --revision ${revision} `)
  const correct = (seen: string) =>
    skein(
      'conflicts',
      'resolve',
      id,
      '--revision',
      seen,
      '--entries',
      '{"refund": {"amount": 10}, "policy": {"hit": 1}}',
    )
  await expect(correct(revision.slice(0, 8))).rejects.toThrow()
  expect((await correct(revision)).data).toMatchObject({ result: 'closed' })
  expect(['refund', 'policy'].map((key) => ada.space('s').record(key).get().value)).toEqual([
    { amount: 10 },
    { limit: 10, hit: 1 },
  ])
  expect((await skein('conflicts', 'show', id)).text).toMatch(/amount = 5\b[^]*decided by eve: /)
})

test('show names a later write, the pick that discards it, and a write that ended the conflict', async () => {
  const [node, , { id }] = await clash(open)
  const skein = await cliFor(node)
  const show = async (): Promise<string> => (await skein('conflicts', 'show', id)).text as string
  const ticket = node.space('s').as({ agent: 'cyd' }).record('t-1')
  await ticket.set({ status: 'urgent' })
  expect(await show()).toContain('t-1 status = "urgent" (written later by cyd, after "done" had collided)')
  expect(await show()).toContain('--pick agent-a discards 1 later write: t-1 status = "urgent" by cyd')
  await ticket.delete()
  await expect.poll(show).toContain('decided by cyd: an ordinary write')
})

test('spaces last-write-wins adds and removes items, and the rules can still be declared from their JSON', async () => {
  await using folder = await temporaryDir()
  const skein = await cliFor(await open('ada'))
  const added = await skein('spaces', 'last-write-wins', 's', 'seenAt', '--key', 'leader', '--prefix', 'cache/')
  for (const item of ['field seenAt', 'key leader', 'prefix cache/']) expect(added.text).toContain(item)
  await skein('spaces', 'last-write-wins', 's', 'seenAt', '--key', 'leader', '--remove')
  const { data, note } = await skein('spaces', 'rules', 's')
  expect(note).toBe('the last write wins in: prefix cache/')
  await writeFile(folder.path('rules.json'), JSON.stringify(data))
  await skein('spaces', 'rules', 's', folder.path('rules.json'), '--version', '1')
  expect((await skein('spaces', 'rules', 's')).note).toBe(note)
})

test('spaces rules reports what the rules flag, and needs --yes if they hold entries', async () => {
  await using folder = await temporaryDir()
  const node = await open('ada')
  const skein = await cliFor(node)
  for (const key of ['u/1', 'u/2']) node.space('s').record(key).set({ email: 'ada@example.com' })
  const file = folder.path('rules.json')
  await writeFile(file, JSON.stringify({ rules: [{ rule: 'unique', field: 'email', hold: true }], disable: ['text'] }))
  const declare = (...words: string[]) => skein('spaces', 'rules', 's', file, ...words)
  expect((await declare('--dry-run')).text).toMatch(/^rule unique flags 2 entries, and holds \d$/m)
  const unconfirmed = await declare()
  expect(unconfirmed.text).toContain('--yes would declare')
  expect(unconfirmed.ok).toBe(false)
  expect(node.conflicts.rules('s').version).toBe(0)
  expect((await declare('--yes')).text).toMatch(/\n1 rule of version 1 in s$/)
  expect((await skein('spaces', 'rules', 's')).note).toBe('disabled default rules: text')
  expect((await skein('spaces', 'rules', 'new', file)).text).toBe('1 rule of version 1 in new')
})

test('[M127] the commands offer to keep a record, say what becomes of its rival, and never suggest to keep both', async () => {
  await using node = await openNodeWithPlugins({ memory: true })
  const stays = { ada: [1, 0], bob: [1, 2], cyd: [2, 0], dee: [2, 2] }
  for (const [agent, [room = 0, from = 0]] of Object.entries(stays))
    await node
      .space('s')
      .as({ agent })
      .record(`stay/${agent}`)
      .set({ room, from, to: from + 3 })
  const rule = { rule: 'overlap', by: ['room'], start: 'from', end: 'to', where: { lost: null } } as const
  const skein = await cliFor(node)
  node.space('s', defineSpace({ rules: [rule] }))
  expect((await skein('conflicts')).text).not.toContain('--keep-both')

  node.space('s', defineSpace({ version: 2, rules: [{ ...rule, loser: { lost: true } }] }))
  const [{ id }] = (await skein('conflicts', 'ls', '--prefix', 'stay/ada')).data as [Conflict]
  const shown = (await skein('conflicts', 'show', id)).text as string
  expect(shown).toContain('--pick bob keeps stay/bob, and stay/ada gets lost = true')
  const [, pick = ''] = /(conflicts resolve .*) --reason/.exec(shown) ?? []
  expect((await skein(...pick.replace('SIDE', 'bob').split(' '))).data).toMatchObject({ result: 'closed' })

  const [suggested = ''] =
    /conflicts resolve --all .* --keep-first/.exec((await skein('conflicts')).text as string) ?? []
  expect((await skein(...suggested.split(' '))).text).toContain('stay/dee record: as it is → lost = true (by dee)')
  await skein(...suggested.split(' '), '--yes')
  const { rows } = await node.space('s').query({ where: { lost: true } })
  expect(rows.map(({ key }) => key)).toEqual(['stay/ada', 'stay/dee'])
})

test("[M138] a pick announces and then shows what the loser's transaction wrote, also in bulk", async () => {
  const node = await openAssignedJob()
  const skein = await cliFor(node)
  const [{ id }] = (await skein('conflicts', 'ls')).data as [Conflict]
  const show = async (): Promise<string> => (await skein('conflicts', 'show', id)).text as string
  const bulk = async (...words: string[]): Promise<unknown> =>
    (await skein('conflicts', 'resolve', '--all', ...words)).text
  const remainder = 'leaves open: the writes to slot/bob/0 (bob)'
  expect(await show()).toContain(`--pick ada ${remainder}`)
  expect(await bulk('--pick', 'ada')).toContain(`picking ada ${remainder}`)
  expect(await bulk('--pick', 'ada', '--yes')).toContain(`was applied, but ${remainder}`)
  for (const choice of [['--pick', 'ada'], ['--keep-first'], ['--keep-last']]) await bulk(...choice, '--yes')
  expect(node.conflicts.get(id)).toMatchObject({ state: 'open', decisions: [{ choice: { side: 'ada' } }] })
  const shown = await show()
  expect(shown).toContain('also wrote slot/bob/0, which the pick has not undone')
  expect(shown).toMatch(/^now: .*slot\/bob\/0/m)
  const [, revision = ''] = /--revision (\S+) --entries '\{"slot\/bob\/0": …\}'/.exec(shown) ?? []
  const { data } = await skein('conflicts', 'resolve', id, '--revision', revision, '--entries', '{"slot/bob/0": null}')
  expect(data).toMatchObject({ result: 'closed' })
})

test.each([
  [5, 11, false],
  [40, 65, true],
])(
  '[M138] a conflict shows all of its entries, or says that it does not: %i slots',
  async (slots, shown, isTruncated) => {
    const node = await openAssignedJob(slots)
    const [listed] = (await Array.fromAsync(node.conflicts.list())) as [Conflict]
    expect(listed).toMatchObject({ keys: { length: 2 * slots + 1 }, current: { length: 8 }, isTruncated: true })
    expect(node.conflicts.get(listed.id)).toMatchObject({ current: { length: shown }, isTruncated })
    const { text } = await (await cliFor(node))('conflicts', 'show', listed.id)
    expect((text as string).includes('Only 65 of the 81 entries are shown')).toBe(isTruncated)
  },
)
