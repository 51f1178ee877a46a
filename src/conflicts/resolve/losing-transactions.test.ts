/** Two sites assign one job, each in a transaction that also books a slot. */
import { expect, test } from 'vitest'
import { begin, History, set, syncMethods, type Site } from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { addTo } from '../../../test/support/conflicts/numbers.test-kit.ts'
import { requireOperation, typeOf } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import type { Choice } from '../record/choice.ts'

/** Assigns the job, or deletes it if `tech` is null, and writes the entries in `others`. */
function assign(site: Site, tech: string | null, ...others: readonly string[]): void {
  const setFields = requireOperation(record, 'set')
  site.change(
    `agent-${site.node[0]}`,
    (change) => {
      if (tech === null) change.delete(site.space.entry('job'), typeOf)
      else change.run(site.space.entry('job'), record, setFields, { fields: { tech } })
      for (const key of others) change.run(site.space.entry(key), record, setFields, { fields: { job: 1 } })
    },
    ['job'],
  )
}

const before = set('job', { state: 'new' })

const endings: readonly Choice[] = [{ kind: 'write', entries: { 'slot/bo': null } }, { kind: 'keep-both' }]

test.each(syncMethods)('[M138] a pick leaves the race open while the loser is booked: %s', (_, synchronize) => {
  for (const ending of endings) {
    const [history, left, right] = begin({ before })
    assign(left, 'ann', 'slot/ann')
    assign(right, 'bo', 'slot/bo')
    history.heal()
    expect(left.only().sides.map(({ leavesOpen }) => leavesOpen)).toEqual([
      [{ what: 'the writes to slot/bo', sides: ['agent-b'] }],
      [{ what: 'the writes to slot/ann', sides: ['agent-a'] }],
    ])
    expect(left.pick('agent-a')).toBe('open')
    synchronize(history)
    const { id, sides, current, advice } = right.only()
    expect(sides).toMatchObject([{ canPick: false }, { canPick: false, won: { keys: ['slot/bo'] } }])
    expect(sides.map(({ won }) => won?.isLeftByPick)).toEqual([undefined, true])
    expect(current.map(({ value }) => value)).toEqual([{ state: 'new', tech: 'ann' }, { job: 1 }, { job: 1 }])
    expect(advice).toContain('The pick has not undone what agent-b wrote to slot/bo.')
    expect(right.resolve(id, ending)).toBe('closed')
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'closed' }])
    expect(left.space.entry('slot/bo').exists).toBe(ending.kind === 'keep-both')
  }
})

test.each([
  ['ann', 'agent-a', 'closed'],
  ['ann', 'agent-b', 'open'],
  [null, 'deletion', 'closed'],
  [null, 'agent-b', 'open'],
])('[M138] only the other entries of a loser count: one side writes %s, and %s is picked', (tech, side, state) => {
  const [history, left, right] = begin({ before })
  assign(left, tech, 'slot/ann')
  assign(right, 'bo')
  history.heal()
  const { leavesOpen } = left.only().sides.find(({ name }) => name === side) ?? {}
  expect([left.pick(side), leavesOpen !== undefined]).toEqual([state, state === 'open'])
})

test('[M138] a picked deletion leaves the race open for the other entries of the update', () => {
  const [history, left, right] = begin({ before })
  assign(left, null)
  assign(right, 'bo', 'slot/bo')
  history.heal()
  expect([left.pick('deletion'), left.space.entry('job').exists]).toEqual(['open', false])
  expect(left.only().advice).toContain('what agent-b wrote to slot/bo')
})

test.each(['keep-first', 'keep-last', 'keep-both', 'dismiss', 'combine'] as const)(
  '[M138] the policy %s does not close what a pick has left open',
  (resolution) => {
    const policy = { name: 'auto', resolution, afterMs: 5_000, ...(resolution === 'combine' && { fields: ['qty'] }) }
    const [history, left, right] = begin({ before: set('stock', { qty: 10 }), stored: { policies: [policy] } })
    for (const site of [left, right]) set(`used/${site.number}`, { qty: 0 })(site)
    history.heal()
    addTo(left, ['stock', 'qty', -1], ['used/0', 'qty', 1])
    addTo(right, ['stock', 'qty', -2], ['used/1', 'qty', 2])
    history.exchange()
    expect(left.pick('agent-b')).toBe('open')
    history.pass(30)
    const { id, decisions, advice } = right.only()
    expect(advice).toMatch(/^The pick has not undone/)
    expect([decisions.length, right.read('stock', record)]).toEqual([1, { qty: 8 }])
    expect(() => right.resolve(id, { kind: 'combine', fields: ['qty'] })).toThrow('combine')
  },
)

test('[M138] combining the numbers after a pick leaves the race open', () => {
  const options = { policies: [{ name: 'sums', resolution: 'combine', fields: ['qty'], afterMs: 5_000 }] } as const
  const [history, left, right] = begin({ before: set('stock', { qty: 10 }), options })
  for (const site of [left, right]) {
    set(`used/${site.number}`, { qty: 0 })(site)
    addTo(site, ['stock', 'qty', -1], [`used/${site.number}`, 'qty', 1])
    set('stock', { shelf: site.number })(site)
  }
  history.exchange()
  expect(left.pick('agent-b')).toBe('open')
  history.pass(30)
  const { decisions, advice } = right.only()
  expect([decisions.length, right.read('stock', record)]).toEqual([2, { qty: 8, shelf: 1 }])
  expect(advice).toContain('The pick has not undone what agent-a wrote to used/0')
})

test.each([
  ['a correction', endings[0] as Choice, ['ask', 'ask'], 'closed'],
  ['the same pick', { kind: 'pick', side: 'agent-a' } as const, ['ask', 'ask', 'notify'], 'open'],
])('[M138] a resolver that has picked is shown what stands, and proposes %s', (_, second, calls, state) => {
  const history = new History(2, { targets: 1, resolvers: new Set(['model']), actions: new Set() })
  const [left, right] = history.sites as [Site, Site]
  left.declare([], 1, { policies: [{ name: 'desk', resolution: 'accept', resolver: 'model' }] })
  before(left)
  history.pass(1)
  assign(left, 'ann', 'slot/ann')
  assign(right, 'bo', 'slot/bo')
  const jobs = history.pass(120, ({ kind }, site) => {
    if (kind !== 'ask') return { kind: 'done' }
    const { id, revision, sides } = site.only()
    const isAfterPick = sides.some(({ won }) => won?.isLeftByPick)
    const { index, decisions } = site.layer
    const stated: Choice = isAfterPick ? second : { kind: 'pick', side: 'agent-a' }
    const choice = stated.kind === 'write' ? decisions.admitChoice(index.open(id)!, stated, revision) : stated
    return { kind: 'proposed', proposal: { choice }, agent: 'resolver:model', reason: undefined }
  })
  expect([jobs.map(({ kind }) => kind), history.agreed()[0]?.state]).toEqual([calls, state])
})
