/** The end of an incident, and the agents' work after it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { cluster } from '@skein/testing/cluster'
import { expect, onTestFinished, test } from 'vitest'
import { revocationKey, revocationSpace } from '../base/reserved-keys.ts'
import type { Delta } from '../crdt/delta.ts'
import { ticksPerMs } from '../crdt/hybrid-clock.ts'
import { openNode, type AgentUndoOptions, type SkeinError, type SpaceHandle, type UndoReport } from '../index.ts'
import { IncidentEnd } from './incident-end.ts'

/** Returns a time that is after all writes so far, and before all later ones. */
async function nextMs(): Promise<number> {
  await sleep(3)
  const nowMs = Date.now()
  await sleep(3)
  return nowMs
}

/** `w-1` has damaged a record, a counter and a text. */
async function incident() {
  const node = await openNode({ memory: true, agent: 'ada' })
  onTestFinished(() => node.close())
  const space = node.space('s') as unknown as SpaceHandle
  const worker = space.as({ agent: 'w-1' })
  space.record('r').set({ a: 'good', b: 'good' })
  space.text('t').append('good')
  const since = await nextMs()
  worker.record('r').set({ a: 'BAD', b: 'BAD' })
  worker.counter('n').incr(100)
  worker.text('t').append(' BAD')
  await nextMs()
  const undo = async (options: Partial<AgentUndoOptions> = {}): Promise<UndoReport> => {
    const report = await space.undo({ by: 'w-*', since, ...options })
    await nextMs()
    return report
  }
  const work = async (by = worker): Promise<void> => {
    by.record('r').set({ b: 'fixed' })
    by.counter('n').incr(1)
    by.text('t').append(' fixed')
    await by.tasks.add('invoice/1', { input: 1 })
    await nextMs()
  }
  const revoke = async (): Promise<void> => {
    node
      .servedSpace(revocationSpace)
      .set(revocationKey({ agent: 'w-1' }))
      .add(Date.now())
    await nextMs()
  }
  const state = async (): Promise<unknown[]> => [
    ...['r', 'n', 't'].map((key) => space.read(key)?.value),
    (await space.tasks.get('invoice/1'))?.state,
  ]
  return { node, space, since, undo, work, revoke, state }
}

const withFix = [{ a: 'good', b: 'fixed' }, 1, 'good fixed', 'ready']
const withoutFix = [{ a: 'good', b: 'good' }, 0, 'good', 'cancelled']
const fixed = ['r', 'n', 't', '.skein/task/invoice/1'].map((key) => ({ key, cause: 'after_end' }))
const listed = ({ review }: UndoReport): string[] => review.map(({ key, cause }) => `${key} ${cause}`)

/** Returns the end that the refusal names. */
async function refused(undo: Promise<UndoReport>, message = /worked again/): Promise<number> {
  await expect(undo).rejects.toThrow(message)
  return Number(((await undo.catch((error: unknown) => error)) as SkeinError).details['until'])
}

test.each([
  ['the same name and a new token', 'w-1', true],
  ['the same name and no token', 'w-1', false],
  ['a new name that the pattern matches', 'w-2', true],
])('[UN7] a repetition keeps the work of a fixed release with %s, or is refused', async (_, agent, isRevoked) => {
  const { space, undo, work, revoke, state } = await incident()
  if (isRevoked) await revoke()
  const first = await undo()
  const laterStart = await nextMs()
  await work(space.as({ agent }))
  const named = await refused(undo())
  await refused(undo({ until: Date.now() + 60_000 }))
  // A relative start, such as 10m, has passed the first undo when the command is typed again.
  await refused(undo({ since: laterStart }))
  for (const until of [first.until, named])
    expect(await undo({ until })).toMatchObject({ counts: { restored: 0 }, review: fixed, afterEnd: { changes: 4 } })
  expect(await state()).toEqual(withFix)
})

test('[UN7] a first undo keeps the work after its end, and so does every later one', async () => {
  const { undo, work, revoke, state } = await incident()
  const until = new Date(await nextMs())
  await work()
  await revoke()
  expect(await undo({ until })).toMatchObject({ review: fixed, complete: true })
  await refused(undo())
  await undo({ by: 'undo:w-1' })
  await undo({ until })
  expect(await state()).toEqual(withFix)
})

test('[UN7] an undo in one space protects the later work in another, and its end applies there', async () => {
  const { node, since, undo, revoke } = await incident()
  const memory = node.space('memory').as({ agent: 'w-1' })
  memory.register('bad').set(1)
  await revoke()
  const { until, otherSpaces } = await undo()
  expect(otherSpaces).toEqual(['memory'])
  memory.register('fixed').set(1)
  await refused(node.space('memory').undo({ by: 'w-*', since }))
  await node.space('memory').undo({ by: 'w-*', since, until })
  expect(['bad', 'fixed'].map((key) => memory.read(key)?.value)).toEqual([undefined, 1])
})

test('[UN7] a space in which the agents wrote only after the end is named, and an undo there lists that', async () => {
  const { node, since, undo } = await incident()
  const { until } = await undo()
  const memory = node.space('memory')
  memory.as({ agent: 'w-1' }).register('late').set(1)
  expect((await undo({ until })).otherSpaces).toEqual(['memory'])
  const report = await memory.undo({ by: 'w-*', since, until })
  expect(listed(report)).toEqual(['late after_end'])
  await memory.undo({ by: 'w-*', since, until: report.afterEnd?.until })
  expect((await undo({ until })).otherSpaces).toEqual([])
})

test('[UN7] a first undo without an end is refused if the agents have worked since their revocation', async () => {
  const { undo, work, revoke, state } = await incident()
  await revoke()
  await work()
  await undo({ until: await refused(undo()) })
  expect(await state()).toEqual(withFix)
})

test('[UN7] what a revoked rogue without a token writes after the preview is listed', async () => {
  const { undo, work, revoke, state } = await incident()
  await revoke()
  const { until } = await undo({ dryRun: true })
  await work()
  const { review, afterEnd } = await undo({ until })
  expect(review).toMatchObject(fixed)
  await undo({ until: afterEnd?.until })
  expect(await state()).toEqual(withoutFix)
})

test('[UN7] the undo of a second period keeps the work between the two, and lists what it cannot separate', async () => {
  const { space, undo, work, state } = await incident()
  const worker = space.as({ agent: 'w-1' })
  worker.counter('both').incr(1)
  for (const key of ['gone', 'twice']) worker.register(key).set('BAD')
  space.register('gone').set('good')
  const firstEnd = await nextMs()
  await work()
  const since = await nextMs()
  for (const key of ['n', 'both', 'second']) worker.counter(key).incr(1_000)
  worker.register('twice').set('WORSE')
  const until = await nextMs()
  await undo({ until: firstEnd })
  const report = await undo({ since, until })
  expect([report.complete, ...listed(report)]).toEqual([true, 'n unsupported', 'twice unsupported'])
  expect(await state()).toEqual(withFix.with(1, 1_001))
  expect(['both', 'second'].map((key) => space.read(key)?.value)).toEqual([0, 0])
})

test('[UN7] an end that is earlier than that of an undo is refused until that is reversed', async () => {
  const { space, undo, work, state } = await incident()
  const until = await nextMs()
  await work()
  await undo()
  await refused(undo({ until }), /earlier undo covered/)
  expect(await state()).toEqual(withoutFix)
  await undo({ by: 'undo:w-1' })
  await undo({ until })
  expect(['r', 'n'].map((key) => space.read(key)?.value)).toEqual(withFix.slice(0, 2))
})

test('[UN7] a rogue that went on until it was revoked is listed, and undone with a later end', async () => {
  const { undo, work, revoke, state } = await incident()
  expect((await undo({ dryRun: true })).until).toBeUndefined()
  const { until } = await undo()
  await work()
  await revoke()
  await refused(undo())
  const { review, afterEnd } = await undo({ until })
  expect(review).toMatchObject(fixed)
  await undo({ until: afterEnd?.until })
  expect(await state()).toEqual(withoutFix)
})

test('[UN7] a second incident is undone, and a repetition of the first does not reverse that', async () => {
  const { undo, work, revoke, state } = await incident()
  await revoke()
  const { until } = await undo()
  const since = await nextMs()
  await work()
  await revoke()
  await undo({ since })
  await expect(undo({ until })).rejects.toThrow(/later incident/)
  expect(await state()).toEqual(withoutFix)
})

test.each([0, 1])('[UN8] late writes are listed, and undone up to their own end, on host %i', async (host) => {
  await using fleet = await cluster(2, { node: { durability: 'memory' } })
  const [present, absent] = fleet.nodes.map((node) => node.space('s')) as [SpaceHandle, SpaceHandle]
  const write = async (space: SpaceHandle, key: string, agent = 'w-1'): Promise<number> => {
    space.as({ agent }).register(key).set(1)
    return nextMs()
  }
  const since = await nextMs()
  await write(present, 'bad')
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  await write(absent, 'bad/unseen')
  const { until, complete } = await present.undo({ by: 'w-*', since, timeoutMs: 100 })
  expect(complete).toBe(false)
  await nextMs()
  await write(present, 'fixed/present')
  const lateUntil = await write(absent, 'bad/late', 'w-2')
  await write(absent, 'fixed/late')
  await fleet.heal()
  await fleet.awaitFullMesh()
  await fleet.converged()
  await write(absent, 'fixed/healed')

  const space = host === 0 ? present : absent
  const undo = (options: Partial<AgentUndoOptions>): Promise<UndoReport> => space.undo({ by: 'w-*', since, ...options })
  const keys = async (): Promise<string[]> =>
    (await Array.fromAsync(space.entries(''))).map(({ key }) => key).filter((key) => !key.startsWith('.'))
  await refused(undo({}))
  const repeated = await undo({ until })
  expect(listed(repeated)).toEqual([
    'bad/late late',
    'fixed/late late',
    'fixed/present after_end',
    'fixed/healed after_end',
  ])
  expect(await keys()).toEqual(['bad/late', 'fixed/healed', 'fixed/late', 'fixed/present'])
  for (const end of [repeated.afterEnd?.lateUntil, Date.now()])
    expect((await undo({ until, lateUntil: end, dryRun: true })).changes.map(({ key }) => key)).toEqual([
      'bad/late',
      'fixed/late',
    ])
  const last = await undo({ until, lateUntil })
  expect([last.complete, ...last.review.map(({ cause }) => cause)]).toEqual([
    true,
    'after_end',
    'after_end',
    'after_end',
  ])
  await refused(undo({ until }), /late writes/)
  expect(await keys()).toEqual(['fixed/healed', 'fixed/late', 'fixed/present'])
})

test('[UN7] a repetition without an end is refused if the agents have worked only on a host that was absent', async () => {
  await using fleet = await cluster(2, { node: { durability: 'memory' } })
  const [present, absent] = fleet.nodes.map((node) => node.space('s')) as [SpaceHandle, SpaceHandle]
  const since = await nextMs()
  present.as({ agent: 'w-1' }).register('bad').set(1)
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  await present.undo({ by: 'w-1', since, timeoutMs: 100 })
  await nextMs()
  absent.as({ agent: 'w-1' }).register('fixed').set(1)
  await fleet.heal()
  await fleet.awaitFullMesh()
  await fleet.converged()
  const until = await refused(present.undo({ by: 'w-1', since }))
  expect(listed(await present.undo({ by: 'w-1', since, until }))).toEqual(['fixed late'])
})

test('[UN8] a write that follows an undo is after the end, even if a slow clock dates it earlier', () => {
  const end = new IncidentEnd({ sinceMs: 0, untilMs: 900_000, lateUntilMs: undefined }, () => true)
  const delta = (origin: string, seq: number, atMs: number, rest: object = {}): Delta =>
    ({ origin, seq, time: atMs * ticksPerMs, agent: 'w-1', context: [], ...rest }) as unknown as Delta
  const [damage, fix] = [
    delta('slow', 1, 100_000),
    delta('slow', 2, 200_000, { context: [{ origin: 'fast', seq: 1 }] }),
  ]
  const undo = delta('fast', 1, 900_000, { agent: 'undo:w-1', reason: 'since 0, covered 100001, by ada' })
  for (const [position, each] of [damage, undo, fix].entries()) end.observe(each, position)
  expect([damage, fix].map((write) => end.includes(write))).toEqual([true, false])
})

test('an end must follow the start, and a reversal has none', async () => {
  const { since, undo } = await incident()
  for (const options of [{ until: since - 1 }, { lateUntil: since }, { by: 'undo:w-1', until: since }])
    await expect(undo(options)).rejects.toMatchObject({ code: 'invalid_argument' })
})

test("[UN7] the expiry of an agent's value is no work of that agent", async () => {
  const { space, undo, revoke } = await incident()
  space.as({ agent: 'w-1' }).record('cache').set({ a: 1 }, { ttlMs: 300 })
  await nextMs()
  await revoke()
  const until = await nextMs()
  const reasons = async () => (await space.history('cache')).map(({ reason }) => reason)
  await expect.poll(reasons).toContain('expired')
  expect(listed(await undo({ until, dryRun: true }))).toEqual([])
  expect(await undo()).toMatchObject({ complete: true, review: [] })

  // Any agent can give that reason.
  await space.as({ agent: 'w-1', reason: 'expired' }).delete('r')
  await refused(undo())
})
