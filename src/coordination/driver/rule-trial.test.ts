import { expect, onTestFinished, test, vi } from 'vitest'
import type { PlannedOperation } from '../../node/hooks.ts'
import { defineSpace } from '../../open/define-space.ts'
import { openNode } from '../../open/open.ts'
import { ruleTrial } from './rule-trial.ts'

const rules = [
  { rule: 'unique', prefix: 'user/', field: 'mail' },
  { rule: 'bound', prefix: 'stock/', field: 'n', min: 0 },
  { rule: 'overlap', prefix: 'stay/', by: ['room'], start: 'from', end: 'to' },
  { rule: 'bound', name: 'hours', prefix: 'shift/', by: ['room'], field: 'to', max: 40 },
] as const

async function shop() {
  const node = await openNode({ memory: true })
  onTestFinished(() => node.close())
  const handle = node.space('s', defineSpace({ rules }))
  const rulesOf = () => node.hooks.find((hooks) => hooks.ruleTurns !== undefined)?.ruleTurns?.(node.replica.open('s'))
  const trialOf = (key: string, fields: object) => {
    const operations = [{ key, type: 'record', op: 'set', fields }] as PlannedOperation[]
    const trial = ruleTrial({ operations, versions: {}, agent: 'ada' }, rulesOf)
    return () => trial(handle)
  }
  return { node, handle, trialOf }
}

test('a write is tried only if a rule across entries watches it, and an unchanged value adds no key', async () => {
  const { handle, trialOf } = await shop()
  await handle.record('user/a').set({ mail: 'x' })
  const tried = vi.spyOn(handle, 'atomically')
  expect(trialOf('stock/a', { n: 1 })()).toBeUndefined()
  expect(tried).not.toHaveBeenCalled()
  expect(trialOf('user/a', { mail: 'x', n: 1 })()).toEqual({ written: [], read: [], freeing: [], isChecked: true })
})

test.each(['stay/', 'shift/'])(
  '[OW1] the groups of %s share only a premise, and so do not wait for each other',
  async (prefix) => {
    const { trialOf } = await shop()
    const [first, sameRoom, otherRoom] = [1, 1, 2].map((room, at) =>
      trialOf(prefix + at, { room, from: 0, to: 1 + at })(),
    )
    expect(first).toMatchObject({ written: [expect.any(String)], read: [expect.any(String)] })
    expect(sameRoom).toEqual(first)
    expect(otherRoom?.read).toEqual(first?.read)
    expect([...(first?.written ?? []), ...(first?.read ?? [])]).not.toContain(otherRoom?.written[0])
  },
)

test('a write asks about the holder of its value, and its keys stay the same while it waits', async () => {
  const { handle, trialOf } = await shop()
  await handle.record('user/a').set({ mail: 'x' })
  const fields = { mail: 'x' }
  const trial = trialOf('user/b', fields)
  const first = trial()
  expect(first).toMatchObject({ written: trialOf('user/a', { mail: 'y' })()?.freeing, freeing: ['user/a'] })
  fields.mail = 'changed by the caller'
  await handle.delete('user/a')
  expect(trial()).toEqual(first)
})

test('a value counts as unchecked while its index is being built', async () => {
  const { node, trialOf } = await shop()
  node.replica.open('s').indexes.rebuild()
  expect(trialOf('user/a', { mail: 'x' })()).toMatchObject({ isChecked: false })
})

test('a write counts as unchecked if its trial fails, because it may succeed a moment later', async () => {
  const { handle, trialOf } = await shop()
  await handle.claim('user/a').acquire(60_000)
  expect(trialOf('user/a', { mail: 'x' })()).toMatchObject({ isChecked: false })
})
