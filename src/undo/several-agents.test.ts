/** Several agents of one incident, undone as one, before and after undos of other selections. */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, onTestFinished, test } from 'vitest'
import { revocationKey, revocationSpace } from '../base/reserved-keys.ts'
import { openNode, type AgentUndoOptions, type SpaceHandle, type UndoReport } from '../index.ts'

/** Returns a time that is after all writes so far, and before all later ones. */
async function nextMs(): Promise<number> {
  await sleep(3)
  const nowMs = Date.now()
  await sleep(3)
  return nowMs
}

/** Both workers damage the record `both`. Each damages a record of its own, and adds to a counter. */
async function incident() {
  const node = await openNode({ memory: true, agent: 'ada' })
  onTestFinished(() => node.close())
  const space = node.space('s') as unknown as SpaceHandle
  const damage = (agent: string, amount: number): void => {
    for (const key of ['both', agent]) space.as({ agent }).record(key).set({ owner: agent })
    space.as({ agent }).counter('n').incr(amount)
  }
  for (const key of ['both', 'w-a', 'w-b']) space.record(key).set({ owner: 'good' })
  space.counter('n').incr(1)
  const since = await nextMs()
  damage('w-a', 100)
  const between = await nextMs()
  damage('w-b', 10)
  const undo = async (by: AgentUndoOptions['by'], options: Partial<AgentUndoOptions> = {}): Promise<UndoReport> => {
    await nextMs()
    return space.undo({ by, since, ...options })
  }
  const ownerOf = (key: string): unknown => space.record(key).get().value?.['owner']
  const state = (): unknown[] => [...['both', 'w-a', 'w-b'].map(ownerOf), space.counter('n').get().value]
  return { node, space, since, between, damage, undo, state }
}

const repaired = ['good', 'good', 'good', 1]
const listed = ({ review }: UndoReport): string[] => review.map(({ key, cause, writer }) => `${key} ${cause} ${writer}`)
const refusal = { code: 'invalid_operation', message: expect.stringMatching(/earlier undo covered/) as string }

test('[UN5] names, lists and patterns mean the same undo, which can be repeated and reversed', async () => {
  const { undo, state } = await incident()
  const first = await undo('w-*')
  expect(first).toMatchObject({ agents: ['w-a', 'w-b'], review: [], complete: true })
  for (const by of ['w-b, w-a', ['w-a', 'w-b', 'typo']])
    expect(await undo(by)).toMatchObject({ writer: first.writer, counts: { restored: 0 } })
  expect((await undo('w-*,typo')).unmatched).toEqual(['typo'])
  for (const name of [first.writer ?? '', 'undo:w-a,w-b', 'undo:w-*']) {
    expect(state()).toEqual(repaired)
    await undo(name)
    expect(state()).toEqual(['w-b', 'w-a', 'w-b', 111])
    await undo('w-*')
  }
})

test('[UN5] an undo that covers less than an earlier one is refused until that is reversed', async () => {
  const { undo, state, damage, between } = await incident()
  await undo('w-a')
  await expect(undo('w-*', { since: between })).rejects.toMatchObject(refusal)
  const { writer = '' } = await undo('w-*')
  expect((await undo('w-*', { since: between })).counts.restored).toBe(0)
  damage('w-c', 0)
  for (const by of ['w-a', 'w-b,w-c']) await expect(undo(by)).rejects.toMatchObject(refusal)
  await expect(undo('undo:w-*')).rejects.toThrow(/must name one whole undo/)
  await expect(undo('undo:w-b')).rejects.toThrow(/must name one whole undo/)
  await undo('w-c')
  expect(state()).toEqual(repaired)
  await undo(writer)
  await undo('w-a')
  expect(state().slice(1)).toEqual(['good', 'w-b', 11])
})

test('[UN5] what only a part of a reversal has spared is listed when a narrower undo takes it back', async () => {
  const { undo } = await incident()
  await undo('w-*')
  await undo('undo:w-*', { key: 'n' })
  expect(listed(await undo('w-a'))).toContain('w-b revived w-b')
})

test('[UN5] a pattern that matches more later finishes a partial undo, and subtracts nothing twice', async () => {
  const { undo, state, damage } = await incident()
  await undo('w-*', { key: 'n' })
  damage('w-c', 1_000)
  expect(await undo('w-*', { until: await nextMs() })).toMatchObject({ agents: ['w-a', 'w-b', 'w-c'], review: [] })
  expect(state()).toEqual(repaired)
})

test('[UN5] fifty workers with long names are one undo', async () => {
  const { space, undo, state, damage } = await incident()
  const names = Array.from({ length: 50 }, (_, at) => `w-${'ü'.repeat(60)}-${at}`)
  for (const name of names) damage(name, 5)
  const { agents, writer = '' } = await undo([...names, 'w-a', 'w-b'])
  expect([agents.length, ...state()]).toEqual([52, ...repaired])
  await undo(writer)
  expect(space.counter('n').get().value).toBe(361)
})

test.each([
  ['w-a', 'w-b'],
  ['w-b', 'w-a'],
])('[UN5] an undo of %s and then of %s lists what they share, and naming both repairs it', async (first, second) => {
  const { undo, state } = await incident()
  await undo(first, { key: 'both' })
  expect(listed(await undo(second))).toContain(`both revived ${first}`)
  expect((await undo([first, second])).review).toEqual([])
  expect(state()).toEqual(repaired)
})

test('[UN5] a restored value of a revoked agent is listed, even if it precedes the start', async () => {
  const { node, undo, between } = await incident()
  node
    .servedSpace(revocationSpace)
    .set(revocationKey({ agent: 'w-a' }))
    .add(Date.now())
  expect(listed(await undo('w-b', { since: between, dryRun: true }))).toContain('both revived w-a')
})

test('[UN5] a write that builds on the damage which a narrower undo had restored is listed', async () => {
  const { space, undo } = await incident()
  space.as({ agent: 'w-a' }).register('r').set(1_000)
  space.as({ agent: 'w-b' }).register('r').set(7)
  await undo('w-b')
  space.register('r').set(1_005)
  expect(listed(await undo('w-*'))).toEqual(['r builds_on ada'])
})

test("[UN5] a pattern spares the operator, the caller and Skein's own agents, and a name may have a comma", async () => {
  const { space, undo } = await incident()
  await undo('w-a')
  for (const agent of ['operator', 'skein', 'ada', 'Doe, J']) space.as({ agent }).register(agent).set(1)
  const until = await nextMs()
  expect((await undo('*', { until, dryRun: true })).agents).toEqual(['Doe, J', 'w-a', 'w-b'])
  expect(await undo(['operator', 'Doe, J'])).toMatchObject({ agents: ['Doe, J', 'operator'], unmatched: [] })
  await expect(undo(['w-b', 'undo:w-a'])).rejects.toMatchObject({ code: 'invalid_argument' })
})

test('[UN5] an undo that left no note, as those of 0.9, counts as a repair', async () => {
  const { space, since, undo, state } = await incident()
  const settings = { agent: 'undo:w-a', reason: `since ${since}, by ada`, allowReservedAgent: true }
  space.withOnly(settings).counter('n').incr(-100)
  await undo('w-*')
  expect(state()).toEqual(repaired)
})

test('an undo names the other spaces that the agents wrote, until those are undone', async () => {
  const { node, since, undo } = await incident()
  node.space('memory').as({ agent: 'w-c' }).register('r').set(1)
  node.space('clean').register('r').set(1)
  expect((await undo('w-*')).otherSpaces).toEqual(['memory'])
  expect((await node.space('memory').undo({ by: 'w-*', since })).otherSpaces).toEqual([])
  await undo('undo:w-*')
  expect((await node.space('memory').undo({ by: 'w-*', since })).otherSpaces).toEqual(['s'])
})

test('a space awaits its undo until one has covered all its keys and all writes of the agents', async () => {
  const { node, since, undo } = await incident()
  const memory = node.space('memory')
  const awaiting = async (): Promise<readonly string[]> => (await undo('w-*')).otherSpaces
  const later = await nextMs()
  for (const key of ['x', 'y']) memory.as({ agent: 'w-a' }).register(key).set(1)
  for (const limit of [{ key: 'x' }, { prefix: 'x' }]) {
    await memory.undo({ by: 'w-*', since, ...limit })
    expect(await awaiting()).toEqual(['memory'])
  }
  // A relative time, such as 10m, is later with each command.
  await memory.undo({ by: 'w-*', since: later })
  expect(await awaiting()).toEqual([])
  for (const agent of ['w-a', 'ada']) memory.as({ agent }).register('z').set(agent)
  expect(await awaiting()).toEqual(['memory'])
  expect((await memory.undo({ by: 'w-*', since, until: await nextMs() })).counts.restored).toBe(0)
  expect(await awaiting()).toEqual([])
})
