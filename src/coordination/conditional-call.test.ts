import { expect, test, vi } from 'vitest'
import type { OriginId } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { ConditionalCall, type LocalHandle } from './conditional-call.ts'
import type { TurnMessage } from './messages.ts'
import { Tickets } from './tickets.ts'
import { maxCatchUpMs, maxTransferGapMs, maxWaitMs, silenceMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'
import type { TurnProtocol } from './turn-protocol.ts'

const self = 'self' as NodeId
const origin = 'writer' as OriginId

/** Runs a read whose grant names write 100 of another node. `arrived` tells how many of them have come at a time. */
function read(arrived: (nowMs: number) => number): { readonly endedMs: number; readonly releasedMs: number } {
  const vector = new Map<OriginId, number>()
  const space = { id: 'space', vector } as unknown as Space
  const sent: TurnMessage[] = []
  const context = {
    node: self,
    ranking: { of: () => ({ candidates: [self], linked: [], relays: [] }) },
    liveness: { isSilent: () => false, check: () => undefined, unansweredMs: () => undefined },
    links: { peer: () => undefined },
    send: (_: NodeId, message: TurnMessage) => sent.push(message),
    nextId: () => 1,
    catchUpSteps: () => 0,
  }
  const tickets = new Tickets(context as unknown as TurnContext, space)
  const protocol = { ticketsOf: () => tickets } as unknown as TurnProtocol
  const call = new ConditionalCall(protocol, space, { operations: [], versions: {}, awaited: ['head'], agent: 'a' })
  let releasedMs = Infinity
  for (let nowMs = 0; nowMs < 60_000; nowMs += tickMs) {
    vector.set(origin, Math.floor(arrived(nowMs)))
    if (call.wait({} as LocalHandle, nowMs, () => undefined) === undefined) return { endedMs: nowMs, releasedMs }
    tickets.timer(nowMs)
    tickets.step(nowMs)
    for (const message of sent.splice(0)) {
      if (message.kind === 'release') releasedMs = nowMs
      if (message.kind !== 'ask') continue
      const dots = [{ origin, seq: 100 }]
      tickets.granted(self, { kind: 'grant', space: space.id, id: message.id, dots, isDoubtful: false }, nowMs)
    }
  }
  throw new Error('the read has not ended')
}

test('[OW9] a read waits for an announced write while those before it arrive, and holds no turn meanwhile', () => {
  const { endedMs, releasedMs } = read((nowMs) => nowMs / 50)
  expect(endedMs).toBe(5_000)
  expect(releasedMs).toBeLessThan(2 * silenceMs)
})

test('a read goes on without the write once nothing arrives, or if it would take too long', () => {
  expect(read(() => 0).endedMs).toBeLessThan(2 * silenceMs + maxWaitMs)
  expect(read((nowMs) => nowMs / 500).endedMs).toBeLessThan(2 * silenceMs + maxCatchUpMs)
})

/** A node that has just started. Its grants on `job` name a write that arrives at `arrivalMs`. */
function startedNode(isTransferring: (nowMs: number) => boolean, arrivalMs: number, isHomeSilent = false) {
  const home = 'home' as NodeId
  const link = { spaces: new Set() }
  const vector = new Map<OriginId, number>()
  const space = { id: 'space', vector } as unknown as Space
  const sent: [NodeId, TurnMessage][] = []
  let [nowMs, steps, lastId] = [0, 0, 0]
  const context = {
    node: self,
    ranking: { of: () => ({ candidates: [home, self], linked: [home], relays: [] }) },
    detours: { leadsTo: () => false, search: () => undefined },
    liveness: {
      isSilent: (node: NodeId) => node === home && isHomeSilent,
      check: () => undefined,
      unansweredMs: () => undefined,
    },
    links: { peer: (node: NodeId) => (node === home ? link : undefined), send: () => undefined },
    replicaSets: { isAnnounced: () => true },
    send: (to: NodeId, message: TurnMessage) => sent.push([to, message]),
    nextId: () => ++lastId,
    catchUpSteps: () => steps,
  }
  const tickets = new Tickets(context as unknown as TurnContext, space)
  const protocol = { ticketsOf: () => tickets } as unknown as TurnProtocol
  const turns = new Set<number>()
  let seq = 1
  /** Grants now name a further write, which arrives after `delayMs`. */
  const announce = (delayMs: number): void => {
    seq++
    arrivalMs = nowMs + delayMs
  }
  const tick = (): void => {
    nowMs += tickMs
    if (isTransferring(nowMs)) steps++
    if (nowMs >= arrivalMs) vector.set(origin, seq)
    tickets.timer(nowMs)
    tickets.step(nowMs)
    for (const [to, message] of sent.splice(0)) {
      if (message.kind === 'release') turns.delete(message.id)
      if (message.kind !== 'ask') continue
      turns.add(message.id)
      const dots = to === home && message.written.includes('job') ? [{ origin, seq }] : []
      tickets.granted(to, { kind: 'grant', space: space.id, id: message.id, dots, isDoubtful: false }, nowMs)
    }
  }
  const write = (key: string, timeoutMs = 60_000) => {
    const planned = { operations: [], versions: {}, announced: [key], agent: 'a', timeoutMs }
    const call = new ConditionalCall(protocol, space, planned)
    let [waitedMs, heldMs] = [0, 0]
    for (; call.wait({} as LocalHandle, nowMs, () => undefined) !== undefined; waitedMs += tickMs) {
      tick()
      heldMs += turns.size * tickMs
    }
    call.end(true)
    return { waitedMs, heldMs, withoutTurn: call.withoutTurn }
  }
  return { tickets, tick, write, announce }
}

test('[OW11] a write waits for missed writes, also after a turn on another entry, and holds no turn meanwhile', () => {
  const { write } = startedNode(() => true, 40_000)
  expect(write('other').waitedMs).toBeLessThan(silenceMs)
  const { heldMs, withoutTurn } = write('job')
  expect(withoutTurn).toBe(false)
  expect(heldMs).toBeLessThan(2 * silenceMs)
})

test.for([false, true])('[OW11] a write fails at its timeout, and leaves no ticket (silent home: %s)', (isSilent) => {
  const { tickets, tick, write } = startedNode(() => true, Infinity, isSilent)
  expect(() => write('job', 3_000)).toThrow(expect.objectContaining({ code: 'catching_up' }))
  tick()
  expect(tickets.isIdle).toBe(true)
})

test('[OW11] a node waits once for a transfer that does not begin', () => {
  const { write } = startedNode(() => false, Infinity)
  const { waitedMs, withoutTurn } = write('job')
  expect([waitedMs >= maxTransferGapMs, waitedMs < maxWaitMs, withoutTurn]).toEqual([true, true, true])
  expect(write('job').waitedMs).toBeLessThan(silenceMs)
})

test('[OW11] the wait for missed writes does not use up the time that a write has for its turn', () => {
  const { tickets, tick, write } = startedNode((nowMs) => nowMs < 1_000, Infinity)
  tickets.enter({ written: ['job'], read: [] }, () => undefined)
  for (let ms = 0; ms < 1_000; ms += tickMs) tick()
  expect(tickets.isCatchingUp).toBe(true)
  // Another node has the turn.
  vi.spyOn(tickets, 'granted').mockReturnValue()
  expect(write('other').waitedMs).toBeGreaterThan(maxWaitMs + maxTransferGapMs / 2)
})

test('[OW2] a node that had caught up does not wait for the transfer after a partition', () => {
  const { tick, write } = startedNode((nowMs) => nowMs > 2_000, Infinity)
  write('other')
  for (let ms = 0; ms < 2_000; ms += tickMs) tick()
  expect(write('job').waitedMs).toBeLessThan(2 * silenceMs)
})

test('[OW1] a turn waits for a timely write, however often its origin was late before', () => {
  const { tick, write, announce } = startedNode(() => false, 0)
  write('other')
  for (let stalls = 0; stalls < 3; stalls++) {
    announce(2 * silenceMs)
    expect(write('job').withoutTurn).toBe(true)
    for (let ms = 0; ms < 2 * silenceMs; ms += tickMs) tick()
  }
  announce(silenceMs / 2)
  expect(write('job').withoutTurn).toBe(false)
})
