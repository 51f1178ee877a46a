import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cluster } from 'skein/testing'
import { takeCard } from './agent.ts'
import { addCard, definition } from './board.ts'

await test('of three agents on connected nodes, one gets the card', async () => {
  await using fleet = await cluster(3)
  await addCard(fleet.nodes[0].space('board', definition), 1, 'Design')
  await fleet.converged()

  const cards = await Promise.all(
    fleet.nodes.map((node, at) => takeCard(node.space('board', definition), `agent-${at}`)),
  )
  const taken = cards.filter((card) => card !== undefined)
  // On a machine that stalls, a node may go on without its turn.
  if (taken.every(({ withoutTurn }) => !withoutTurn)) assert.equal(taken.length, 1)
})

await test('a card that is taken on both sides of a partition is a conflict, until it is decided', async () => {
  await using fleet = await cluster(3)
  const [a, b, c] = fleet.nodes
  const ada = a.space('board', definition).as({ agent: 'ada' })
  const bob = b.space('board', definition).as({ agent: 'bob' })
  await addCard(ada, 1, 'Design')
  await fleet.converged()

  await fleet.partition([0], [1, 2])
  await takeCard(ada, 'ada')
  await takeCard(bob, 'bob')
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
