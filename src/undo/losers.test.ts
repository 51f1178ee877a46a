/** The records that have lost a pick because of the undone agent. */
import { expect, onTestFinished, test } from 'vitest'
import { nextMillisecond } from '../../test/support/next-millisecond.ts'
import { defineSpace, openNode, type AgentUndoOptions, type RuleDeclaration, type SpaceHandle } from '../index.ts'

const waitlist = { where: { status: { ne: 'waitlisted' } }, loser: { status: 'waitlisted' } }
const overlap = { rule: 'overlap', by: ['room'], start: 'from', end: 'to', ...waitlist } as const
const seats = { rule: 'bound', prefix: 'seat/', by: ['show'], count: true, max: 20, ...waitlist } as const

/** The rule is declared after the writes, which leaves the same violations as a partition. */
async function incident(prepare: (space: SpaceHandle) => unknown = () => undefined) {
  const node = await openNode({ memory: true, agent: 'ada' })
  onTestFinished(() => node.close())
  const space = node.space('s') as unknown as SpaceHandle
  await prepare(space)
  await nextMillisecond()
  const since = Date.now()
  /** Each conflict is decided for the side that `kept` names, or else for its oldest. */
  async function decide(rule: RuleDeclaration, kept?: string): Promise<void> {
    node.space('s', defineSpace({ rules: [rule] }))
    const open = () => Array.fromAsync(node.conflicts.list())
    await expect.poll(open).not.toEqual([])
    for (let [conflict] = await open(); conflict !== undefined; [conflict] = await open()) {
      const { id, revision, sides } = conflict
      const side = sides.find(({ values }) => values[0]?.key === kept) ?? sides[0]
      await node.conflicts.resolve(id, { revision, choice: { kind: 'pick', side: side?.name ?? '' } })
    }
  }
  const undo = (options: Partial<AgentUndoOptions> = {}) => space.undo({ by: 'rogue', since, ...options })
  async function lost(options?: Partial<AgentUndoOptions>): Promise<string[]> {
    const { review } = await undo(options)
    return review.flatMap(({ key, cause }) => (cause === 'lost' ? key : []))
  }
  return { space, rogue: space.as({ agent: 'rogue' }), decide, undo, lost }
}

test('[UN11] a loser is listed until it is written back or deleted', async () => {
  const { space, rogue, decide, lost } = await incident()
  for (const room of [1, 2, 3]) {
    rogue.record(`bad/${room}`).set({ room, from: 1, to: 9 })
    space.record(`guest/${room}`).set({ room, from: 3, to: 5 })
  }
  await decide(overlap)
  expect(await lost({ dryRun: true, key: 'guest/2' })).toEqual(['guest/2'])
  expect((await lost()).sort()).toEqual(['guest/1', 'guest/2', 'guest/3'])
  space.record('guest/1').set({ status: 'confirmed' })
  space.delete('guest/2')
  space.record('guest/3').set({ note: 'called twice' })
  expect(await lost()).toEqual(['guest/3'])
})

test('[UN11] a loser that the agent has since deleted is restored as a loser, and listed', async () => {
  const { space, rogue, decide, lost } = await incident()
  rogue.record('bad').set({ room: 1, from: 1, to: 9 })
  space.record('guest').set({ room: 1, from: 3, to: 5 })
  await decide(overlap)
  rogue.delete('guest')
  expect(await lost()).toEqual(['guest'])
  space.record('guest').set({ status: 'confirmed' })
  expect(await lost()).toEqual([])
})

test('[UN11] a record whose unique value was taken away is listed', async () => {
  const { space, rogue, decide, lost } = await incident()
  rogue.record('bad').set({ email: 'a@example.com' })
  space.record('good').set({ email: 'a@example.com' })
  await decide({ rule: 'unique', field: 'email', loser: { email: null } })
  expect(await lost()).toEqual(['good'])
})

test('[UN11] a stay that lost because the agent had extended it is listed', async () => {
  const { space, rogue, decide, lost } = await incident((space) => {
    space.record('first').set({ room: 1, from: 1, to: 3 })
    space.record('second').set({ room: 1, from: 5, to: 7 })
  })
  rogue.record('first').set({ to: 6 })
  await decide(overlap, 'second')
  expect(await lost()).toEqual(['first'])
  expect(space.record('first').get().value).toMatchObject({ to: 3, status: 'waitlisted' })
})

test.each([
  { written: { status: 'confirmed' }, expected: ['second'] },
  { written: { note: 'spam' }, expected: [] },
])('[UN11] a write of $written counts only if the rule reads it', async ({ written, expected }) => {
  const { rogue, decide, lost } = await incident((space) => {
    space.record('first').set({ room: 1, from: 1, to: 3, status: 'status' in written ? 'waitlisted' : 'confirmed' })
    space.record('second').set({ room: 1, from: 2, to: 4 })
  })
  rogue.record('first').set(written as Record<string, string>)
  await decide(overlap)
  expect(await lost()).toEqual(expected)
})

test.each([
  { key: 'seat/bad', expected: ['seat/19'] },
  { key: 'elsewhere', expected: [] },
])("[UN11] the conflict of a sum need not name the agent's $key", async ({ key, expected }) => {
  const { space, rogue, decide, lost } = await incident()
  for (const taken of [rogue.record(key), ...(key === 'elsewhere' ? [space.record('seat/early')] : [])])
    taken.set({ show: 1 })
  for (let seat = 0; seat < 20; seat++) space.record(`seat/${seat}`).set({ show: 1 })
  await decide(seats)
  expect(await lost()).toEqual(expected)
})

test('[UN11] a record that has lost to a fixed release is not listed', async () => {
  const { space, rogue, decide, lost } = await incident()
  rogue.record('bad').set({ room: 2, from: 1, to: 9 })
  await nextMillisecond()
  const until = Date.now()
  rogue.record('fixed').set({ room: 1, from: 1, to: 9 })
  space.record('guest').set({ room: 1, from: 3, to: 5 })
  await decide(overlap)
  expect(await lost({ until })).toEqual([])
})

const stay = { room: 1, from: 1, to: 9 }
const email = { rule: 'unique', field: 'email', loser: { email: null } } as const
const quantity = { rule: 'bound', by: ['room'], field: 'n', max: 3, loser: { n: 0 } } as const

test.each<{ rule: RuleDeclaration; fields: Record<string, string | number> }>([
  { rule: overlap, fields: stay },
  { rule: overlap, fields: { ...stay, status: 'confirmed' } },
  { rule: email, fields: { email: 'a@example.com' } },
  { rule: quantity, fields: { room: 1, n: 2 } },
])("[UN11] the agent's own record $fields goes with what it got as a loser", async ({ rule, fields }) => {
  const { space, rogue, decide, undo } = await incident()
  space.record('good').set(fields)
  rogue.record('bad').set(fields)
  await decide(rule, 'good')
  const asLoser = space.record('bad').get().value
  for (const by of ['rogue', 'rogue', 'undo:rogue', 'rogue']) {
    expect(await undo({ by })).toMatchObject({ complete: true, review: [], overwritten: [] })
    expect(space.read('bad')?.value).toEqual(by === 'rogue' ? undefined : asLoser)
  }
})

test("[UN11] the agent's own record stays if another agent's value has lost in it", async () => {
  const { space, rogue, decide, undo } = await incident()
  rogue.record('bad').set({ email: 'a@example.com' })
  rogue.record('shared').set({ name: 'x' })
  space.record('shared').set({ email: 'a@example.com' })
  await decide(email, 'bad')
  expect((await undo()).review).toMatchObject([{ key: 'shared', cause: 'created' }])
})
