/** A deletion beside a concurrent update is seen in the merged state, although a removal leaves nothing behind. */
import { describe, expect, test } from 'vitest'
import {
  begin,
  remove,
  set,
  setExpiring,
  syncMethods,
  unset,
  type Work,
} from '../../../test/support/conflicts/conflicts.test-kit.ts'
import { cellKey } from '../../crdt/change-set.ts'
import type { CrdtType } from '../../crdt/crdt-type-interface.ts'
import { doc } from '../../crdt/types/doc/doc.ts'
import { log } from '../../crdt/types/log.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { text } from '../../crdt/types/text/text.ts'
import { winsKey } from '../../crdt/wins.ts'

const run =
  (type: CrdtType, name: string, args: object): Work =>
  (site) =>
    void site.write('k', type, name, args)

/** Removes the values of the record that have a time to live, as their expiry does. */
const expire: Work = ({ replica, space }) => {
  const due = [...space.entry('k').cells(record.id).all()].flatMap(([path, siblings]) =>
    siblings.filter(({ expires }) => expires > 0).map((dot) => ({ key: 'k', name: cellKey(record.id, path), dot })),
  )
  expect(replica.expire(space, due, 0)).toBeGreaterThan(0)
}

const both =
  (first: Work, second: Work): Work =>
  (site) => {
    first(site)
    second(site)
  }

const updates = [
  ['record', set('k', { a: 1, b: 1 }), set('k', { a: 2 }), set('k', { c: 1 })],
  [
    'text',
    run(text, 'insert', { at: 0, text: 'one' }),
    run(text, 'insert', { at: 3, text: ' two' }),
    run(text, 'insert', { at: 0, text: '!' }),
  ],
  [
    'doc',
    run(doc, 'set', { path: ['a'], value: 1 }),
    run(doc, 'set', { path: ['b'], value: 2 }),
    run(doc, 'set', { path: ['c'], value: 3 }),
  ],
] as const

describe.each(updates)('a %s that is deleted and updated', (_, before, update, further) => {
  test.each(syncMethods)('[M51] is a conflict if the replicas meet %s', (__, synchronize) => {
    const [history, left, right] = begin({ before })
    remove('k')(left)
    update(right)
    synchronize(history)
    const sides = [
      { name: 'agent-b', canPick: true },
      { name: 'deletion', canPick: true, values: [], result: [{ key: 'k', exists: false }] },
    ]
    expect(history.agreed()).toMatchObject([{ rule: 'delete', state: 'open', sides }])
  })

  test.each(['agent-b', 'deletion'])('[M51] stays in conflict through further updates, until %s is picked', (side) => {
    const [history, left, right] = begin({ before })
    remove('k')(left)
    update(right)
    history.heal()
    further(left)
    expect(left.pick(side)).toBe('closed')
    history.heal()
    expect([right.space.entry('k').exists, right.open()]).toEqual([side !== 'deletion', []])
  })
})

describe.each(updates.slice(1))('a %s that is deleted, created again and edited', (type, before, update, further) => {
  const rewrite = both(remove('k'), before)

  test.each([
    ['both nodes', [0, 1]],
    ['only the node of the deletion', [0]],
    ['only the node of the edit', [1]],
  ])('[M51] is a conflict that %s can find', (_, receivers) => {
    const [history, left, right] = begin({ before })
    rewrite(left)
    update(right)
    for (const at of receivers) {
      const [to, from] = at === 0 ? [left, right] : [right, left]
      to.pullAll(from)
      expect(to.open()).toMatchObject([{ rule: 'delete' }])
    }
    history.heal()
    expect(history.agreed()).toMatchObject([{ rule: 'delete', state: 'open' }])
    const { sides } = left.only()
    expect(sides.filter(({ canPick }) => canPick)).toEqual([])
    expect(JSON.stringify(sides)).toContain(type === 'text' ? '"inserted":" two"' : 'agent-b')
  })

  test('[M51] stays in conflict although the second creation has ended the first conflict', () => {
    const [history, left, right] = begin({ before })
    remove('k')(left)
    update(right)
    right.pullAll(left)
    expect(right.open()).toHaveLength(1)
    before(left)
    right.pullAll(left)
    history.heal()
    expect(history.agreed()).toMatchObject([{ rule: 'delete', state: 'open' }])
  })

  test('[M51] is decided once, and is a conflict again the second time', () => {
    const [history, left, right] = begin({ before })
    for (let round = 0; round < 2; round++) {
      rewrite(left)
      update(right)
      history.heal()
      expect(left.resolve(left.only().id, { kind: 'keep-both' })).toBe('closed')
      history.heal()
      further(right)
      history.heal()
      expect([left.open(), right.open()]).toEqual([[], []])
    }
  })

  test('[M51] is no conflict if both writers have created it again', () => {
    const [history, left, right] = begin({ before })
    for (const site of [left, right]) both(rewrite, further)(site)
    history.heal()
    expect(left.open().filter(({ kind }) => kind === 'delete')).toEqual([])
  })

  test('[M51] an edit that is concurrent with the decision to keep it is no new conflict', () => {
    const [history, left, right] = begin({ before })
    remove('k')(left)
    update(right)
    history.heal()
    left.resolve(left.only().id, { kind: 'keep-both' })
    further(right)
    history.heal()
    expect([left.open(), right.open()]).toEqual([[], []])
  })
})

test('[M51] picking the update keeps only what it wrote, as the preview shows', () => {
  const [history, left, right] = begin({ before: set('k', { a: 1, b: 1 }) })
  remove('k')(left)
  set('k', { a: 2 })(right)
  history.heal()
  expect(left.only().sides[0]?.result).toEqual([{ key: 'k', exists: true, value: { a: 2 } }])
  left.pick('agent-b')
  expect(left.read('k', record)).toEqual({ a: 2 })
})

const nothing: Work = () => undefined
const compact: Work = (site) => {
  const cells = (): number => [...site.space.entry('k').cells(text.id).all()].length
  for (let before = 0; cells() > before; run(text, 'insert', { at: 0, text: 'x'.repeat(500) })(site)) before = cells()
}

test.each<[string, Work, Work, Work]>([
  ['the removal of another field', set('k', { a: 1, b: 1 }), unset('k', 'b'), set('k', { a: 2 })],
  ['the removal of the same field', set('k', { a: 1, b: 1 }), unset('k', 'a'), set('k', { a: 2 })],
  ['the expiry of a field', both(set('k', { a: 1 }), setExpiring('k', { b: 1 })), expire, set('k', { a: 2 })],
  ['the expiry of the entry', setExpiring('k', { a: 1 }), expire, set('k', { b: 2 })],
  ['the expiry of a renewed entry', setExpiring('k', { a: 1 }), expire, setExpiring('k', { a: 2 })],
  ['a compaction', updates[1][1], compact, run(text, 'insert', { at: 3, text: '\ntwo' })],
  [
    'the deletion of an entry that was created twice',
    nothing,
    both(set('k', { a: 1 }), remove('k')),
    set('k', { b: 2 }),
  ],
  [
    'a deletion after which the entry is created again',
    set('k', { a: 1 }),
    both(remove('k'), set('k', { b: 1 })),
    set('k', { a: 2 }),
  ],
  ['the deletion of a register', run(register, 'set', { value: 1 }), remove('k'), run(register, 'set', { value: 2 })],
  ['the deletion of a log', run(log, 'append', { values: [1] }), remove('k'), run(log, 'append', { values: [2] })],
])('[M51] a write beside %s is no conflict', (_, before, first, second) => {
  for (const way of ['heal', 'healBySnapshots'] as const) {
    const [history, left, right] = begin({ before })
    first(left)
    second(right)
    history[way]()
    expect(history.agreed()).toEqual([])
  }
})

test('[M51] a deleted entry leaves only its win behind', () => {
  const [history, left, right] = begin({ before: set('k', { a: 1 }) })
  left.writeBasedOn(['k', 'other'], 'k', { a: 2 })
  history.heal()
  unset('k', 'a')(right)
  history.heal()
  expect(left.keys()).toEqual([winsKey('k')])
})

test('[M84] writes with a time to live leave the conflict open, until the entry has expired', () => {
  const [history, left, right] = begin({ before: set('k', { a: 1, b: 1 }) })
  remove('k')(left)
  set('k', { a: 2 })(right)
  history.heal()
  for (const write of [setExpiring, set, setExpiring]) {
    write('k', { a: 3 })(right)
    history.heal()
    expect(history.agreed()).toMatchObject([{ state: 'open', kind: 'delete', decisions: [] }])
  }
  expire(right)
  history.heal()
  expect(history.agreed()).toMatchObject([{ state: 'closed', decisions: [{ agent: 'skein' }] }])
  expect(left.keys()).not.toContain('k')
})

test('[M84] a write that was concurrent with the decision does not make a later expiring entry a conflict', () => {
  const [history, left, right] = begin({ before: set('k', { a: 1, b: 1 }) })
  remove('k')(left)
  set('k', { a: 2 })(right)
  history.heal()
  left.pick('agent-b')
  set('k', { a: 3 })(right)
  history.heal()
  setExpiring('k', { a: 4 })(right)
  expect(right.open()).toEqual([])
})

test('[M84] an updater can still be picked after another has overwritten its field', () => {
  const [history, left, right, third] = begin({ before: set('k', { a: 1, b: 1, c: 1 }) })
  remove('k')(left)
  set('k', { a: 2 })(right)
  set('k', { b: 2 })(third)
  history.heal()
  const { id, revision } = third.only()
  set('k', { a: 3 })(third)
  const choice = { kind: 'pick', side: 'agent-b' } as const
  third.layer.decisions.resolve(id, { choice, revision, agent: 'pia', reason: undefined }, ++history.nowMs)
  expect([third.open(), third.read('k', record)]).toEqual([[], { a: 3, b: 2 }])
})
