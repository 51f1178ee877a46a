import { expect, test } from 'vitest'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { Home } from './home.ts'
import type { TurnMessage } from './messages.ts'
import { Tickets } from './tickets.ts'
import { lingerMs, maxWaitMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'

/** A node that is its own home. Each message takes one tick. */
function ownHome() {
  const node = 'self' as NodeId
  const space = { id: 'space', vector: new Map(), entry: () => ({ storedTypes: [] }) } as unknown as Space
  const sent: TurnMessage[] = []
  let [nowMs, lastId] = [0, 0]
  const context = {
    node,
    ranking: { of: () => ({ candidates: [node], linked: [], relays: [] }) },
    liveness: { isSilent: () => false, check: () => undefined, unansweredMs: () => undefined },
    links: { peer: () => undefined },
    send: (_: NodeId, message: TurnMessage) => sent.push(message),
    nextId: () => ++lastId,
    catchUpSteps: () => 0,
  } as unknown as TurnContext
  const tickets = new Tickets(context, space)
  const home = new Home(context, space, tickets.relayed)
  const tick = (): void => {
    nowMs += tickMs
    for (const message of sent.splice(0)) {
      if (message.kind === 'ask') home.ask(node, message, nowMs)
      if (message.kind === 'release') home.release(node, message, nowMs)
      if (message.kind === 'grant') tickets.granted(node, message, nowMs)
      if (message.kind === 'advanced') tickets.advanced(node, message, nowMs)
    }
    for (const role of [home, tickets]) {
      role.timer(nowMs)
      role.step(nowMs)
    }
  }
  return { tickets, tick }
}

const wake = (): void => undefined

test('[OW1] no call in a long queue that advances goes on without its turn', () => {
  const { tickets, tick } = ownHome()
  const chain = Array.from({ length: maxWaitMs / tickMs }, (_, at) => ({ written: [`${at}`, `${at + 1}`], read: [] }))
  for (const keys of chain) tickets.enter(keys, wake)
  for (const keys of chain) {
    while (tickets.enter(keys, wake) === undefined) tick()
    expect(tickets.enter(keys, wake)).toBe(false)
    tickets.wrote(keys)
  }
})

test('[OW1] a faster client of the same node does not take the turn that is kept for a retry', () => {
  const { tickets, tick } = ownHome()
  const slow = { written: ['k'], read: [], caller: 'slow' }
  const fast = { ...slow, caller: 'fast' }
  for (const keys of [slow, fast]) tickets.enter(keys, wake)
  while (tickets.enter(slow, wake) === undefined) tick()
  tickets.rejected(slow)
  tick()
  expect([tickets.enter(fast, wake), tickets.enter(slow, wake)]).toEqual([undefined, false])
})

test('a client that keeps retrying has more time, until it waits with other keys', () => {
  const { tickets, tick } = ownHome()
  const retry = { written: ['k'], read: [], caller: 'client' }
  for (let runs = 0; runs < 2; runs++) {
    tickets.rejected(retry)
    for (let ms = 0; ms < 2 * lingerMs; ms += tickMs) tick()
  }
  expect(tickets.enter(retry, wake)).toBe(false)
  const decline = { ...retry, written: [], read: ['k'] }
  let waitedMs = 0
  for (; tickets.enter(decline, wake) === undefined; waitedMs += tickMs) tick()
  expect(waitedMs).toBeLessThan(lingerMs)
})
