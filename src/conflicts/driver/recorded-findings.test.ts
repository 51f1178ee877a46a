/** What the record of a conflict holds counts only while it fits the state of the entries. */
import { expect, test } from 'vitest'
import { cluster } from '../../../packages/testing/cluster/index.ts'
import { limits } from '../../base/limits.ts'
import { cite } from '../rules/finding.ts'
import { ConflictRecordWriter } from '../record/conflict-record.ts'
import { raised } from '../rules/meaning.ts'
import { plainRule } from '../rules/rule-interface.ts'
import { rootPath } from '../../crdt/cell-model-and-merge.ts'
import { register } from '../../crdt/types/register.ts'
import type { SkeinNode } from '../../node/node.ts'

test('the collisions of a deleted text neither return with a new text nor hide its own', async () => {
  await using fleet = await cluster(2)
  const [a, b] = fleet.nodes as [SkeinNode, SkeinNode]
  const [ada, bob] = [a.space('s').as({ agent: 'ada' }).text('t'), b.space('s').as({ agent: 'bob' }).text('t')]
  const words = Array.from({ length: limits.conflictWrites }, (_, at) => `<${at}>`)
  const collide = async (some: readonly string[]): Promise<void> => {
    await fleet.converged()
    // What both write in one turn of the event loop is concurrent.
    for (const word of some) {
      ada.replace(word, 'A')
      bob.replace(word, 'B')
    }
    await fleet.converged()
  }
  ada.insert(0, words.join('\n\n'))
  await collide(words)
  expect(await Array.fromAsync(b.conflicts.list())).toHaveLength(1)
  bob.delete()
  bob.insert(0, 'a new text')
  expect(await Array.fromAsync(b.conflicts.list())).toEqual([])
  await collide(['new'])
  expect(await Array.fromAsync(b.conflicts.list())).toMatchObject([{ rule: 'text' }])
})

test('a recorded finding that claims to have concurrent values offers no pick', async () => {
  await using fleet = await cluster(1)
  const [node] = fleet.nodes as [SkeinNode]
  node.space('s').register('k').set(1)
  const space = node.replica.open('s')
  node.replica.transact(space, { nowMs: Date.now(), agent: 'eve', reason: undefined }, (change) => {
    const cell = { key: 'k', type: register.id, path: rootPath }
    const values = ['ada', 'bob'].map((agent, at) =>
      cite(cell, { ...change.dot, seq: 100 + at, time: 1, agent, value: Uint8Array.of(at) }),
    )
    const finding = {
      rule: plainRule(raised),
      cited: values,
      dispute: { shown: [], hidden: [], dropped: 0, ...cell, values },
    }
    new ConflictRecordWriter(change, space, ['entry', 'k'], ['k']).addFinding(finding)
  })
  const [conflict] = await Array.fromAsync(node.conflicts.list())
  expect(conflict?.sides.map(({ canPick }) => canPick)).toEqual([false, false])
})
