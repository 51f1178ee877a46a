import { expect, test, vi } from 'vitest'
import { MapRows, commit, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import { log } from '../crdt/types/log.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { Home } from './home.ts'
import type { TurnContext } from './turn-context.ts'

test.for([1, 100])('[OW1] a grant requires the plain writes that the home has in an entry of %i chunks', (length) => {
  const rows = new MapRows()
  const writer = openReplica(rows)
  const written = writer.open('s')
  const values = Array.from({ length }, () => '.'.repeat(2100))
  const { dot } = writer.transact(written, { nowMs: 1_800_000_000_000, agent: 'ada', reason: undefined }, (change) =>
    change.run(written.entry('k'), log, requireOperation(log, 'append'), { values }),
  )
  commit(writer, rows)

  const [node, asker] = ['a'.repeat(16), 'b'.repeat(16)] as [NodeId, NodeId]
  const send = vi.fn<TurnContext['send']>()
  const context = { node, send, links: { peer: () => undefined }, ranking: { candidates: () => [node] } }
  const space = openReplica(rows).open('s')
  const home = new Home(context as unknown as TurnContext, space)
  home.ask(asker, { kind: 'ask', space: space.id, id: 1, written: ['k'], read: [], hasMoved: false }, 0)
  home.step(0)
  expect(send.mock.calls).toEqual([[asker, { kind: 'grant', space: space.id, id: 1, dots: [dot], isDoubtful: false }]])
})
