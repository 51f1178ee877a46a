import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cluster } from 'skein/testing'
import { addCard, definition, type Board } from './board.ts'

const assign = (board: Board, owner: string) =>
  board.record('card/1').update((card) => (card?.owner ? undefined : { owner }))

await test('a card that is assigned on both sides of a partition is a conflict, until it is decided', async () => {
  await using fleet = await cluster(3)
  const [a, b, c] = fleet.nodes
  const ada = a.space('board', definition).as({ agent: 'ada' })
  const bob = b.space('board', definition).as({ agent: 'bob' })
  await addCard(ada, 1, 'Design')
  await fleet.converged()

  await fleet.partition([0], [1, 2])
  await assign(ada, 'ada')
  await assign(bob, 'bob')
  await fleet.heal()
  await fleet.converged()

  const [conflict] = await Array.fromAsync(c.conflicts.list())
  assert.ok(conflict)
  assert.deepEqual(conflict.keys, ['card/1'])
  assert.deepEqual(conflict.sides.map(({ name }) => name).sort(), ['ada', 'bob'])

  await c.conflicts.resolve(conflict.id, { revision: conflict.revision, choice: { kind: 'pick', side: 'ada' } })
  await fleet.converged()
  assert.equal(bob.record('card/1').get().value?.owner, 'ada')
  assert.deepEqual(await Array.fromAsync(b.conflicts.list()), [])
})
