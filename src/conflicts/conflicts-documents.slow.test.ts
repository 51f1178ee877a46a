/** The `document` rule on Automerge and Yjs documents, edited through the libraries' own clients. */
import * as A from '@automerge/automerge'
import { describe, expect, test } from 'vitest'
import * as Y from 'yjs'
import { automergeDoc } from '../crdt/types/doc/doc-module.ts'
import { doc } from '../crdt/types/doc/doc.ts'
import { text } from '../crdt/types/text/text.ts'
import { ydoc } from '../crdt/types/text/materialized-text.ts'
import { begin, type Work } from '../../test/support/conflicts/conflicts.test-kit.ts'

/** The document used in the scenarios. */
interface Fields {
  [name: string]: unknown
  plan?: { owner?: string; steps?: (string | { say: string })[]; spent?: A.Counter }
  note: string
  new: unknown
}

const planIn = (fields: Fields): Required<NonNullable<Fields['plan']>> => fields.plan as ReturnType<typeof planIn>
const mapIn = (fields: Y.Map<unknown>): Y.Map<unknown> => fields.get('plan') as Y.Map<unknown>

/** One edit of an Automerge client, in one delta. */
const automerge =
  (edit: (fields: Fields) => void): Work =>
  (site) => {
    const before = automergeDoc(site.space.entry('d').cells(doc.id)) as A.Doc<Fields>
    const change = A.getLastLocalChange(A.change(before, { time: 0 }, edit))
    if (change !== undefined) expect(site.write('d', doc, 'change', { change })).toBe(true)
  }

/** One edit of a Yjs client, in one delta. */
const yjs =
  (edit: (map: Y.Map<unknown>, of: Y.Doc) => void): Work =>
  (site) => {
    const copy = ydoc(site.space.entry('d').cells(text.id))
    const before = Y.encodeStateVector(copy)
    copy.transact(() => edit(copy.getMap('map'), copy))
    expect(site.write('d', text, 'update', { update: Y.encodeStateAsUpdate(copy, before) })).toBe(true)
  }

/** Returns the conflicts raised by two concurrent edits, and checks that the same edits in sequence raise none. */
function raised(before: Work, left: Work, right: Work): string[] {
  const results = [
    [left, right],
    [right, left],
  ].map(([first, second]) => {
    const [history, a, b] = begin({ rule: { rule: 'document' }, options: { disable: ['text'] }, before })
    first?.(a)
    second?.(b)
    history.heal()
    return history.agreed().map(({ sides }) => {
      const shown = sides.map(({ values }) => values.map(({ value }) => JSON.stringify(value) ?? 'removal').join())
      return shown.sort().join(' | ')
    })
  })
  expect(results[1]).toEqual(results[0])
  const [history, a, b, third] = begin({ rule: { rule: 'document' }, before })
  right(a)
  history.heal()
  left(b)
  history.heal()
  expect(third.ids()).toEqual([])
  return results[0] as string[]
}

describe('rule document', () => {
  const plan = automerge((fields) => {
    fields.plan = { owner: 'nobody', steps: ['one', { say: 'two' }], spent: new A.Counter(1) }
    fields.note = 'We meet at noon.'
  })

  test('[M15] detects concurrent values for one location of an Automerge document', () => {
    const owner = (name: string): Work => automerge((fields) => (planIn(fields).owner = name))
    expect(raised(plan, owner('ada'), owner('ben'))).toEqual(['"ada" | "ben"'])
    expect(raised(plan, owner('ada'), owner('ada'))).toEqual([])
    const item = (name: string): Work => automerge((fields) => (planIn(fields).steps[0] = name))
    expect(raised(plan, item('1'), item('2'))).toEqual(['"1" | "2"'])
    // A new value is compared as a whole, regardless of the operations that built it.
    const setNew = (value: () => unknown): Work => automerge((fields) => (fields.new = value()))
    const stepwise = automerge((fields) => {
      fields.new = { b: [3] }
      const built = fields.new as { a?: string; b: number[]; gone?: boolean }
      built.b.unshift(1, 2)
      built.a = 'xz'
      A.splice(fields, ['new', 'a'], 1, 0, 'y')
      built.gone = true
      delete built.gone
    })
    expect(
      raised(
        plan,
        stepwise,
        setNew(() => ({ a: 'xyz', b: [1, 2, 3] })),
      ),
    ).toEqual([])
    expect(
      raised(
        plan,
        stepwise,
        setNew(() => ({ a: 'xyz', b: [2, 1, 3] })),
      ),
    ).toEqual(['{"a":"xyz","b":[1,2,3]} | {"a":"xyz","b":[2,1,3]}'])
    expect(
      raised(
        plan,
        setNew(() => new A.Counter(1)),
        setNew(() => new A.Counter(2)),
      ),
    ).toEqual(['1 | 2'])
  })

  test('[M15] detects a write into a value that was concurrently removed or replaced in an Automerge document', () => {
    const inPlan = automerge((fields) => (planIn(fields).owner = 'ada'))
    const spent = automerge((fields) => planIn(fields).spent.increment(2))
    const noPlan = automerge((fields) => delete fields.plan)
    const newPlan = automerge((fields) => (fields.plan = { owner: 'ben' }))
    expect(raised(plan, noPlan, inPlan)).toEqual(['removal | {"owner":"ada"}'])
    expect(raised(plan, newPlan, inPlan)).toEqual(['removal | {"owner":"ada"}'])
    expect(raised(plan, noPlan, newPlan)).toEqual(['removal | {"owner":"ben"}'])
    expect(
      raised(
        plan,
        automerge((fields) => delete fields.plan?.spent),
        spent,
      ),
    ).toEqual(['[2] | removal'])
    expect(
      raised(
        plan,
        spent,
        automerge((fields) => planIn(fields).spent.increment(5)),
      ),
    ).toEqual([])
    expect(raised(plan, noPlan, noPlan)).toEqual([])
    const item = automerge((fields) => ((planIn(fields).steps[1] as { say: string }).say = 'three'))
    const noItem = automerge((fields) => planIn(fields).steps.splice(1, 1))
    expect(raised(plan, noItem, item)).toEqual(['removal | {"say":"three"}'])
    const typed = automerge((fields) => A.splice(fields, ['note'], 0, 2, 'They'))
    expect(
      raised(
        plan,
        typed,
        automerge((fields) => (fields.note = 'Never mind.')),
      ),
    ).toEqual(['"They" | removal'])
    // Edits that merge cleanly are not conflicts.
    expect(
      raised(
        plan,
        typed,
        automerge((fields) => A.splice(fields, ['note'], 3, 4, '')),
      ),
    ).toEqual([])
    expect(
      raised(
        plan,
        automerge((fields) => planIn(fields).steps.push('a')),
        automerge((fields) => planIn(fields).steps.push('b')),
      ),
    ).toEqual([])
  })

  const map = yjs((fields, of) => {
    fields.set('owner', 'nobody')
    fields.set(
      'plan',
      new Y.Map([
        ['goal', 'ship'],
        ['step', 1 as unknown as string],
      ]),
    )
    fields.set('list', Y.Array.from([1, 2]))
    of.getText('text').insert(0, 'We meet at noon.')
  })

  test('[M15] detects concurrent values under a new or existing key of a Yjs document', () => {
    const owner = (name: unknown): Work => yjs((fields) => fields.set('owner', name))
    expect(raised(map, owner('ada'), owner('ben'))).toEqual(['"ada" | "ben"'])
    expect(raised(map, owner({ a: 1, b: -70 }), owner({ b: -70, a: 1 }))).toEqual([])
    const first = (name: unknown): Work => yjs((fields) => fields.set('new', name))
    expect(raised(map, first(0.1), first(2 ** 40))).toEqual(['0.1 | 1099511627776'])
    expect(raised(map, first(null), first(null))).toEqual([])
    const deeper = (goal: string): Work => yjs((fields) => mapIn(fields).set('goal', goal))
    expect(raised(map, deeper('rest'), deeper('play'))).toEqual(['"play" | "rest"'])
    const setNew = (items: number[], label: string): Work =>
      yjs((fields) => {
        const array = new Y.Array<unknown>()
        fields.set('new', new Y.Map<unknown>([['items', array]]))
        for (const item of items) array.insert(0, [item])
        array.push([new Y.Text(label)])
      })
    expect(
      raised(
        map,
        setNew([2, 1], 'x'),
        yjs((fields) => fields.set('new', new Y.Map([['items', Y.Array.from([1, 2, new Y.Text('x')])]]))),
      ),
    ).toEqual([])
    expect(raised(map, setNew([2, 1], 'x'), setNew([1, 2], 'x'))).toEqual(['{"items":[1,2,"x"]} | {"items":[2,1,"x"]}'])
  })

  test('[M15] detects a write into a value that was concurrently removed or replaced in a Yjs document', () => {
    const noOwner = yjs((fields) => fields.delete('owner'))
    expect(
      raised(
        map,
        noOwner,
        yjs((fields) => fields.set('owner', 'ada')),
      ),
    ).toEqual(['"ada" | removal'])
    expect(raised(map, noOwner, noOwner)).toEqual([])
    const noPlan = yjs((fields) => fields.delete('plan'))
    const newPlan = yjs((fields) => fields.set('plan', 'none'))
    const goal = yjs((fields) => mapIn(fields).set('goal', 'rest'))
    const addField = yjs((fields) => mapIn(fields).set('by', 'noon'))
    expect(raised(map, noPlan, goal)).toEqual(['"rest" | removal'])
    expect(raised(map, newPlan, goal)).toEqual(['"rest" | removal'])
    expect(raised(map, noPlan, addField)).toEqual(['removal | {"by":"noon"}'])
    expect(raised(map, newPlan, addField)).toEqual(['"none" | {"by":"noon"}'])
    // Edits that merge cleanly are not conflicts.
    expect(raised(map, goal, addField)).toEqual([])
    const push = (item: number): Work => yjs((fields) => (fields.get('list') as Y.Array<number>).push([item]))
    expect(raised(map, push(3), push(4))).toEqual([])
    const type = (at: number, inserted: string): Work => yjs((_, of) => of.getText('text').insert(at, inserted))
    expect(raised(map, type(3, 'x'), type(3, 'y'))).toEqual([])
  })

  test('[M15] rule text ignores changes to keys', () => {
    const [history, left, right, third] = begin({ rule: { rule: 'text' }, before: map })
    yjs((fields) => fields.set('owner', 'ada'))(left)
    yjs((fields) => fields.set('owner', 'ben'))(right)
    yjs((fields) => fields.set('new', 'ada'))(left)
    yjs((fields) => [fields.set('new', 'ben'), fields.set('owner', 'cleo')])(right)
    history.heal()
    expect(third.ids()).toEqual([])
  })

  test('[M15] distinguishes insertions at the start of two different texts', () => {
    const write = (name: string, inserted: string): Work => yjs((_, of) => of.getText(name).insert(0, inserted))
    const before: Work = (site) => [write('title', 'Plan')(site), write('body', 'We meet.')(site)]
    const countConflicts = (first: Work, second: Work): number => {
      const [history, left, right, third] = begin({ rule: { rule: 'text' }, before })
      first(left)
      second(right)
      history.heal()
      return third.ids().length
    }
    expect(countConflicts(write('title', 'Our '), write('body', 'Today '))).toBe(0)
    expect(countConflicts(write('title', 'Our '), write('title', 'My '))).toBe(1)
    expect(countConflicts(write('end', 'Ada'), write('end', 'Ben'))).toBe(1)
    expect(countConflicts(write('end', 'Ada'), write('by', 'Ben'))).toBe(0)
  })

  test('[M15] distinguishes an edit from the compaction snapshot in the same delta', () => {
    const [history, left, right] = begin({ rule: { rule: 'document' }, before: plan })
    const write = (to: typeof left, path: string, value: unknown): unknown =>
      to.write('d', doc, 'set', { path: [path], value })
    let compactions = 0
    for (let at = 0; at < 100; at++) {
      write(left, `k${at}`, 'x'.repeat(99))
      const { delta } = history.written.at(-1) as (typeof history.written)[number]
      if (delta.clears.length === 0) continue
      compactions++
      write(right, `k${at}`, 'y')
    }
    expect(compactions).toBeGreaterThan(0)
    history.heal()
    expect(left.only().sides.map(({ values }) => values.length)).toEqual([compactions, compactions])
  })
})
