/** How long the calls of a node that has just started wait for writes that do not arrive. */
import { expect, test } from 'vitest'
import type { Dot, OriginId } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import type { TurnMessage } from './messages.ts'
import { Tickets } from './tickets.ts'
import { maxWaitMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'

test('[OW2] a recent call that finds writes missing does not prolong the wait of an older one', () => {
  const home = 'home' as NodeId
  const link = { node: home, spaces: new Set() }
  const space = { id: 'space', vector: new Map(), entry: () => ({ storedTypes: [] }) } as unknown as Space
  const sent: TurnMessage[] = []
  let lastId = 0
  const context = {
    node: 'self',
    ranking: { of: () => ({ candidates: [home], linked: [home], relays: [] }) },
    liveness: { isSilent: () => false, check: () => undefined, unansweredMs: () => undefined },
    links: { peer: () => link, send: () => undefined },
    send: (_: NodeId, message: TurnMessage) => sent.push(message),
    replicaSets: { isAnnounced: () => true },
    nextId: () => ++lastId,
    catchUpSteps: () => 0,
  } as unknown as TurnContext
  const tickets = new Tickets(context, space)
  const lost: Dot = { origin: 'writer' as OriginId, seq: 1 }
  const [older, recent] = [
    { written: ['older'], read: [] },
    { written: ['recent'], read: [] },
  ]
  const wake = (): void => undefined
  tickets.enter(older, wake)
  for (let nowMs = 0; nowMs <= maxWaitMs; nowMs += tickMs) {
    if (nowMs === maxWaitMs / 2) tickets.enter(recent, wake)
    // The home grants only the recent call.
    for (const message of sent.splice(0)) {
      if (message.kind !== 'ask' || !message.written.includes('recent')) continue
      tickets.granted(home, { kind: 'grant', space: space.id, id: message.id, dots: [lost], isDoubtful: false }, nowMs)
    }
    tickets.timer(nowMs)
    tickets.step(nowMs)
  }
  expect([lastId > 0, tickets.enter(older, wake)]).toEqual([true, true])
})
