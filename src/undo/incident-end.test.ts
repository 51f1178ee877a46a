/** The end of an incident, and the agents' work after it. */
import { setTimeout as sleep } from 'node:timers/promises'
import { cluster } from '@skein/testing/cluster'
import { expect, onTestFinished, test } from 'vitest'
import { revocationKey, revocationSpace } from '../base/reserved-keys.ts'
import { openNode, type AgentUndoOptions, type SkeinError, type SpaceHandle, type UndoReport } from '../index.ts'
import { parseUndoReason } from './undo-agent.ts'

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
/** The report of a perfect undo, which counts the work of the fixed release. */
const besideFix = { complete: true, review: [], afterEnd: { changes: 4 } }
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
    expect(await undo({ until })).toMatchObject({ ...besideFix, counts: { restored: 0 } })
  expect(await state()).toEqual(withFix)
})

test('[UN7] a first undo keeps the work after its end, and so does every later one', async () => {
  const { undo, work, revoke, state } = await incident()
  const until = new Date(await nextMs())
  await work()
  await revoke()
  expect(await undo({ until })).toMatchObject(besideFix)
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

test('[UN7] a space in which the agents wrote only after the end awaits no undo', async () => {
  const { node, since, undo } = await incident()
  const { until } = await undo()
  const memory = node.space('memory')
  memory.as({ agent: 'w-1' }).register('fixed').set(1)
  expect((await undo({ until })).otherSpaces).toEqual([])
  expect(await memory.undo({ by: 'w-*', since, until })).toMatchObject({ review: [], afterEnd: { changes: 1 } })
})

test('[UN7] a first undo without an end is refused if the agents have worked since their revocation', async () => {
  const { undo, work, revoke, state } = await incident()
  await revoke()
  await work()
  await undo({ until: await refused(undo()) })
  expect(await state()).toEqual(withFix)
})

test('[UN7] a preview names no end, so a revoked rogue that goes on without a token is not taken for a fixed release', async () => {
  const { undo, work, revoke, state } = await incident()
  await revoke()
  expect((await undo({ dryRun: true })).until).toBeUndefined()
  await work()
  const { afterEnd } = await undo({ until: await refused(undo()), dryRun: true })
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

test('[UN7] an earlier end is accepted if it selects the same writes', async () => {
  const { undo } = await incident()
  const until = await nextMs()
  await undo()
  expect(await undo({ until })).toMatchObject({ complete: true, counts: { restored: 0 } })
})

test('[UN7] an end that has not come yet does not commit later undos to the work of a fixed release', async () => {
  const { undo, work, state } = await incident()
  const { until } = await undo({ until: Date.now() + 60_000 })
  await work()
  expect(await undo({ until })).toMatchObject(besideFix)
  expect(await state()).toEqual(withFix)
})

test('[UN7] a rogue that went on until it was revoked is counted, and undone with a later end', async () => {
  const { undo, work, revoke, state } = await incident()
  const { until } = await undo()
  await work()
  await revoke()
  await refused(undo())
  const { afterEnd } = await undo({ until })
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

test.each([0, 1])(
  '[UN8] the operator gives the end if a host was absent and took later writes, on host %i',
  async (host) => {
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
    const first = await present.undo({ by: 'w-*', since, timeoutMs: 100 })
    expect([first.complete, first.until]).toEqual([false, undefined])
    await nextMs()
    const until = await write(absent, 'bad/late', 'w-2')
    await write(absent, 'fixed')
    await fleet.heal()
    await fleet.awaitFullMesh()
    await fleet.converged()

    const space = host === 0 ? present : absent
    const undo = (options: Partial<AgentUndoOptions>): Promise<UndoReport> =>
      space.undo({ by: 'w-*', since, ...options })
    const keys = async (): Promise<string[]> =>
      (await Array.fromAsync(space.entries(''))).map(({ key }) => key).filter((key) => !key.startsWith('.'))
    const suggested = await refused(undo({}))
    expect(await undo({ until: suggested })).toMatchObject({ afterEnd: { changes: 2 } })
    expect(await keys()).toEqual(['bad/late', 'fixed'])
    expect(await undo({ until })).toMatchObject({ complete: true, review: [], afterEnd: { changes: 1 } })
    await refused(undo({ until: suggested }), /earlier undo covered/)
    expect(await keys()).toEqual(['fixed'])
  },
)

test('[UN7] an end may precede that of an incomplete undo, for a fixed release on the host that was absent', async () => {
  await using fleet = await cluster(2, { node: { durability: 'memory' } })
  const [present, absent] = fleet.nodes.map((node) => node.space('s')) as [SpaceHandle, SpaceHandle]
  const since = await nextMs()
  present.as({ agent: 'w-1' }).register('bad').set(1)
  await fleet.converged()
  await fleet.partition([0], [1], { mode: 'reset' })
  const until = await nextMs()
  absent.as({ agent: 'w-1' }).register('fixed').set(1)
  await nextMs()
  await present.undo({ by: 'w-1', since, timeoutMs: 100 })
  await fleet.heal()
  await fleet.awaitFullMesh()
  await fleet.converged()
  expect(await present.undo({ by: 'w-1', since, until })).toMatchObject({ complete: true, review: [] })
  expect(['bad', 'fixed'].map((key) => present.has(key))).toEqual([false, true])
})

test('[UN7] the end of an undo of Skein 0.11 is the later of its two', () => {
  const reasons = [
    'by ada: x, until 9,',
    'until 2, covered 2, incomplete, by ada',
    'until 2, late until 3, covered 2, by ada',
  ]
  expect(reasons.map((reason) => parseUndoReason(`since 1, ${reason}`)?.untilMs)).toEqual([Infinity, 2, 3])
})

test('[UN7] the expiry of a restored value does not make an undo forget its end', async () => {
  const { space, undo, work } = await incident()
  space.register('cache').set('good', { ttlMs: 3_000 })
  space.as({ agent: 'w-1' }).register('cache').set('BAD')
  const until = await nextMs()
  await work()
  await undo({ until })
  await expect
    .poll(async () => (await space.history('cache')).map(({ reason }) => reason), { timeout: 30_000 })
    .toContain('expired')
  await refused(undo())
  expect(await undo({ until })).toMatchObject(besideFix)
})

test('an end must follow the start, and a reversal has none', async () => {
  const { since, undo } = await incident()
  for (const options of [{ until: since - 1 }, { by: 'undo:w-1', until: since }])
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
