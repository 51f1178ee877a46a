import { expect, test, vi } from 'vitest'
import { includesKeys } from '../base/collections/turn-queue.ts'
import { prng } from '../base/prng.ts'
import type { Delta } from '../crdt/delta.ts'
import { covers, type Dot, type OriginId } from '../crdt/version-vector.ts'
import type { Space } from '../replica/space.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { Home } from './home.ts'
import type { MessageOf, TurnMessage } from './messages.ts'
import { Tickets, type TicketKeys } from './tickets.ts'
import { giveWayAfterMs, lingerMs, maxHoldMs, maxShareMs, maxWaitMs, tickMs } from './timing.ts'
import type { TurnContext } from './turn-context.ts'

/** A node that is its own home. Each message takes one tick. Each grant names the `late` writes, which `apply` delivers. */
function ownHome(
  late: readonly Dot[] = [],
  { linked = [] as NodeId[], catchUpSteps = (): number => 0, onSend = (_message: TurnMessage): void => undefined } = {},
) {
  const node = 'self' as NodeId
  const space = { id: 'space', vector: new Map(), entry: () => ({ storedTypes: [] }) } as unknown as Space
  const sent: TurnMessage[] = []
  const servedPeers = new Set<NodeId>()
  let [nowMs, lastId] = [0, 0]
  const context = {
    node,
    ranking: { of: () => ({ candidates: [node], linked, relays: [] }) },
    liveness: { isSilent: () => false, check: () => undefined, unansweredMs: () => undefined },
    links: { peer: () => undefined },
    send(to: NodeId, message: TurnMessage) {
      if (to === node) {
        sent.push(message)
        onSend(message)
      } else if (message.kind === 'grant') servedPeers.add(to)
    },
    nextId: () => ++lastId,
    catchUpSteps,
  } as unknown as TurnContext
  const tickets = new Tickets(context, space)
  const home = new Home(context, space, tickets.relayed)
  const tick = (): void => {
    nowMs += tickMs
    for (const message of sent.splice(0)) {
      if (message.kind === 'ask') home.ask(node, message, nowMs)
      if (message.kind === 'release') home.release(node, message, nowMs)
      if (message.kind === 'defer') home.defer(node, message.id)
      if (message.kind === 'grant') tickets.granted(node, { ...message, dots: [...message.dots, ...late] }, nowMs)
      if (message.kind === 'advanced') tickets.advanced(node, message, nowMs)
    }
    for (const role of [home, tickets]) {
      role.timer(nowMs)
      role.step(nowMs)
    }
  }
  const pass = (forMs: number): void => {
    for (let ms = 0; ms < forMs; ms += tickMs) tick()
  }
  /** Lets another node ask for `k`, and returns a test of whether its turn has come. */
  const peerAsks = (peer = 'peer'): (() => boolean) => {
    home.ask(peer as NodeId, { kind: 'ask', space: space.id, id: 1, written: ['k'], read: [], hasMoved: false }, nowMs)
    return () => servedPeers.has(peer as NodeId)
  }
  const peerReleases = (peer = 'peer'): void => {
    home.release(peer as NodeId, { kind: 'release', space: space.id, id: 1, dots: [] }, nowMs)
    servedPeers.delete(peer as NodeId)
  }
  /** Applies a write that wakes no call. */
  const apply = ({ origin, seq }: Dot, isOwn = false): void => {
    ;(space.vector as Map<OriginId, number>).set(origin, seq)
    tickets.changed({ origin, seq, writes: [], clears: [] } as unknown as Delta, isOwn)
  }
  return { tickets, tick, pass, peerAsks, peerReleases, apply, node, space }
}

const wake = (): void => undefined

test('[OW1] no call in a long queue that advances goes on without its turn', () => {
  const { tickets, tick } = ownHome()
  const chain = Array.from({ length: maxWaitMs / tickMs }, (_, at) => ({ written: [`${at}`, `${at + 1}`], read: [] }))
  for (const keys of chain) tickets.enter(keys, wake)
  for (const keys of chain) {
    while (tickets.enter(keys, wake) === undefined) tick()
    expect(tickets.enter(keys, wake)).toBe(false)
    tickets.used(keys, true)
  }
})

test.for([
  { queue: 'one entry', keysAt: () => ['k'] },
  { queue: 'a chain of entries', keysAt: (at: number) => [`${at}`, `${at + 1}`] },
])('[OW1] no rider goes on without its turn behind slow clients, on $queue', ({ keysAt }) => {
  for (const holdMs of [20, 100, 200]) {
    const { tickets, tick } = ownHome()
    const length = (3 * maxWaitMs) / holdMs
    const calls = Array.from({ length }, (_, at) => ({ written: keysAt(at), read: [], caller: `${at}` }))
    for (const keys of calls) tickets.enter(keys, wake)
    for (const keys of calls) {
      while (tickets.enter(keys, wake) === undefined) tick()
      expect(tickets.enter(keys, wake)).toBe(false)
      for (let ms = 0; ms < holdMs; ms += tickMs) tick()
      tickets.used(keys, true)
    }
  }
})

test('[OW2] a rider waits no longer than the turn before it, while no turn can begin', () => {
  const { tickets, tick } = ownHome([{ origin: 'writer' as OriginId, seq: 1 }])
  const calls = ['first', 'rider'].map((caller) => ({ written: ['k'], read: [], caller }))
  for (const keys of calls) tickets.enter(keys, wake)
  for (let ms = 0; ms <= maxWaitMs; ms += tickMs) {
    // As if the home changed.
    if (ms % 200 === 100) tickets.requeueAll()
    tick()
  }
  expect(calls.map((keys) => tickets.enter(keys, wake))).toEqual([true, true])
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

const alone = { written: [], read: [] }

test('[OW15] a change wakes a first run, but not a retry', () => {
  const { tickets } = ownHome()
  const [first, retry] = [vi.fn<() => void>(), vi.fn<() => void>()]
  tickets.enter({ written: ['k'], read: [], caller: 'a' }, first)
  tickets.enter({ written: ['k'], read: [], caller: 'b', retry: alone }, retry)
  tickets.changed({ writes: [{ key: 'k' }], clears: [] } as unknown as Delta, false)
  expect([first.mock.calls.length, retry.mock.calls.length]).toEqual([1, 0])
})

test('[OW15] a turn passes to the followers of a transaction, until another node is due', () => {
  const { tickets, tick, peerAsks } = ownHome()
  const own = Array.from({ length: 50 }, (_, at) => `own/${at}`)
  const keysOf = (at: number) => ({
    written: ['k', `own/${at}`],
    read: [],
    retry: { written: ['k', ...own], read: [] },
  })
  while (tickets.enter(keysOf(0), wake) === undefined) tick()
  const isPeerServed = peerAsks()
  let commits = 0
  for (; commits < own.length && tickets.enter(keysOf(commits), wake) === false; tick())
    tickets.used(keysOf(commits++), true)
  tick()
  expect([commits, isPeerServed()]).toEqual([maxShareMs / tickMs, true])
})

test('[OW15] a run that needs other keys than the last keeps the turn, but not forever', () => {
  const { tickets, tick, peerAsks } = ownHome()
  const keysOf = (run: number) => ({ written: ['k', `new/${run}`], read: [], retry: alone })
  while (tickets.enter(keysOf(0), wake) === undefined) tick()
  const isPeerServed = peerAsks()
  let runs = 0
  for (let ms = 0; ms < 2 * maxHoldMs; ms += tickMs, tick())
    if (tickets.enter(keysOf(runs), wake) === false) tickets.rejected(keysOf(runs++))
  expect([runs > 1, isPeerServed()]).toEqual([true, true])
})

test('[OW15] slow clients that ride along do not keep another node waiting for all of them', () => {
  const { tickets, tick, peerAsks } = ownHome()
  const enter = (caller: number): unknown => tickets.enter({ written: ['k'], read: [], caller: `${caller}` }, wake)
  const blocker = { written: ['k'], read: [] }
  while (tickets.enter(blocker, wake) === undefined) tick()
  enter(0)
  for (let ticks = 0; ticks < 2; ticks++) tick()
  const isPeerServed = peerAsks()
  for (let caller = 1; caller < 10; caller++) enter(caller)
  tickets.used(blocker, true)
  for (let ms = 0; ms < 3 * maxHoldMs; ms += tickMs) tick()
  expect(isPeerServed()).toBe(true)
})

test('[OW15] a replacement does not hold up a turn that the home has granted before it', () => {
  const { tickets, tick, apply, node, space } = ownHome()
  const kept = { written: ['a'], read: [], caller: 'first', retry: alone }
  while (tickets.enter(kept, wake) === undefined) tick()
  const other = { written: ['b'], read: [], caller: 'second' }
  tickets.enter(other, wake)
  tick()
  tickets.enter({ ...kept, written: ['a', 'b'] }, wake)
  const late = { origin: 'peer' as OriginId, seq: 1 }
  tickets.granted(node, { kind: 'grant', space: space.id, id: 2, dots: [late], isDoubtful: false }, 0)
  tickets.step(4 * tickMs)
  apply(late)
  tickets.step(4 * tickMs)
  expect(tickets.enter(other, wake)).toBe(false)
})

test('[OW15] a replacement that must queue does not hold up a turn whose grant was on its way', () => {
  const { tickets, tick, pass, peerAsks } = ownHome()
  peerAsks()
  const kept = { written: ['a'], read: [], caller: 'first', retry: alone }
  while (tickets.enter(kept, wake) === undefined) tick()
  const other = { written: ['b'], read: [], caller: 'second' }
  tickets.enter(other, wake)
  tick()
  // At the home, it waits for the peer's turn on `k`, and for the other call's on `b`.
  tickets.enter({ ...kept, written: ['a', 'b', 'k'] }, wake)
  pass(2 * tickMs)
  expect(tickets.enter(other, wake)).toBe(false)
})

test('[OW15] a run keeps the turn even if its caller has already queued for its new keys', () => {
  const { tickets, tick, pass, peerAsks } = ownHome()
  const kept = { written: ['k'], read: [], retry: alone }
  while (tickets.enter(kept, wake) === undefined) tick()
  tickets.rejected(kept)
  const isPeerServed = peerAsks()
  const queued = { written: ['k', 'new'], read: [] }
  tickets.enter(queued, wake)
  pass(3 * tickMs)
  const nextRun = { ...queued, retry: alone }
  tickets.enter(nextRun, wake)
  pass(3 * tickMs)
  expect([tickets.enter(nextRun, wake), isPeerServed()]).toEqual([false, false])
})

test('[OW15] a stale retry does not wait in line while its client runs another transaction again in a turn', () => {
  const { tickets, tick } = ownHome()
  const running = { written: ['a'], read: [], caller: 'client', retry: alone }
  const stale = { ...running, written: ['b'] }
  while (tickets.enter(running, wake) === undefined) tick()
  expect(tickets.waitsInLine(stale)).toBe(true)
  tickets.rejected(running)
  expect([tickets.waitsInLine(stale), tickets.waitsInLine({ ...stale, caller: 'other' })]).toEqual([false, true])
  tickets.used(running, true)
  expect(tickets.waitsInLine(stale)).toBe(true)
})

test('[OW1] a rider that gives its turn back is not overtaken by the rider behind it', () => {
  const { tickets, pass } = ownHome()
  const calls = [['a'], ['a'], ['a', 'b'], ['b']].map((written, at) => ({ written, read: [], caller: `${at}` }))
  const served: TicketKeys[] = []
  for (const keys of calls) tickets.enter(keys, () => served.push(keys))
  // The first two turns together outlast the wait of the third.
  for (const keys of calls) {
    pass(0.8 * maxHoldMs)
    tickets.used(keys, true)
  }
  expect(served).toEqual(calls)
})

test('[OW11] a write that was late during a catch-up is awaited again after it', () => {
  const missed = { origin: 'writer' as OriginId, seq: 1 }
  let steps = 0
  const { tickets, tick, pass, apply } = ownHome([missed], { linked: ['peer' as NodeId], catchUpSteps: () => steps })
  const keys = { written: ['k'], read: [] }
  tickets.enter(keys, wake)
  pass(maxWaitMs / 2)
  expect(tickets.isCatchingUp).toBe(true)
  // The transfer advances, and ends without that write.
  steps++
  while (tickets.isCatchingUp) tick()
  pass(lingerMs)
  apply(missed)
  tick()
  expect(tickets.enter(keys, wake)).toBe(false)
})

/** Returns how long each call on `keys` has waited within `forMs`, while `meanwhile` runs in every tick. */
function waitsOf(
  { tickets, tick }: ReturnType<typeof ownHome>,
  keys: TicketKeys,
  forMs: number,
  meanwhile: () => void,
) {
  const waitsMs: number[] = []
  let waitedMs = 0
  for (let ms = -5 * tickMs; ms < forMs; ms += tickMs, tick()) {
    meanwhile()
    if (ms < 0) continue
    const withoutTurn = tickets.enter(keys, wake)
    expect(withoutTurn).not.toBe(true)
    waitedMs += tickMs
    if (withoutTurn === undefined) continue
    tickets.used(keys, true)
    waitsMs.push(waitedMs)
    waitedMs = 0
  }
  return [...waitsMs, waitedMs]
}

const numbered = (count: number, prefix: string): string[] => Array.from({ length: count }, (_, at) => prefix + at)
const onK = { written: ['k'], read: [] }
const guest = { id: 'guest', isReader: false }

test.for([
  ['many places', 300, 1],
  ['as many keys as a home accepts', 100, 999],
] as const)('[OW17] a token that keeps %s does not delay a turn on another key', ([, places, keys]) => {
  const node = ownHome()
  const read = numbered(keys, 'public/')
  const waitsMs = waitsOf(node, { ...onK, token: { ...guest, id: 'other' } }, 150, () => {
    for (const caller of numbered(places, 'session')) node.tickets.rejected({ written: [], read, caller, token: guest })
  })
  expect(Math.max(...waitsMs)).toBeLessThan(lingerMs)
})

test.for([
  ['one key', (): string[] => ['own']],
  ['keys of their own', (at: number): string[] => [`own/${at}`]],
  ['a chain of keys', (at: number): string[] => [`own/${at}`, `own/${at + 1}`]],
] as const)('[OW17] a writer does not wait for all the turns that a token has lined up on %s', ([, writtenBy]) => {
  const node = ownHome()
  let sessions = 0
  const waitsMs = waitsOf(node, onK, 6_000, () => {
    // They start one after another, so that their turns overlap.
    sessions = Math.min(60, sessions + 3)
    for (let at = 0; at < sessions; at++)
      node.tickets.rejected({ written: writtenBy(at), read: ['k'], caller: `${at}`, token: guest })
  })
  expect(Math.max(...waitsMs)).toBeLessThan(maxWaitMs)
})

test('[OW17] a token that gives way still gets all its turns, roughly in order', () => {
  const { tickets, tick } = ownHome()
  const calls = numbered(100, 'session').map((caller) => ({ ...onK, caller, token: guest }))
  const served: TicketKeys[] = []
  for (const keys of calls) tickets.enter(keys, () => served.push(keys))
  for (let used = 0, rounds = 0; used < calls.length && rounds < 2 * calls.length; rounds++) {
    for (let ms = 0; ms < lingerMs; ms += tickMs) tick()
    const keys = served[used]
    if (keys === undefined) continue
    expect(tickets.enter(keys, wake)).toBe(false)
    tickets.used(keys, true)
    used++
  }
  expect(served).toHaveLength(calls.length)
  expect(Math.max(...served.map((keys, at) => at - calls.findIndex((call) => call === keys)))).toBeLessThan(32)
})

test('[OW17] a token that gives way keeps the place of its oldest request', () => {
  const node = ownHome()
  const { tickets, pass, peerAsks, peerReleases } = node
  const oldest = { ...onK, token: guest }
  peerAsks('earlier')
  tickets.enter(oldest, wake)
  pass(3 * tickMs)
  const isLaterServed = peerAsks('later')
  waitsOf(node, { written: ['other'], read: [], token: guest }, giveWayAfterMs + lingerMs, wake)
  peerReleases('earlier')
  pass(3 * tickMs)
  expect([tickets.enter(oldest, wake), isLaterServed()]).toEqual([false, false])
})

test('[OW17] a token that may only read an entry leaves most of the time to its writers, and has turns too', () => {
  const node = ownHome()
  const reads = (caller: string) => ({ written: [], read: ['k'], caller, token: { ...guest, isReader: true } })
  const readerTurns = vi.fn<() => void>()
  const waitsMs = waitsOf(node, onK, 10_000, () => {
    for (const caller of numbered(20, 'session')) node.tickets.rejected(reads(caller))
    if (node.tickets.enter(reads('honest'), wake) !== false) return
    node.tickets.withdraw(reads('honest'))
    readerTurns()
  })
  expect(waitsMs.length).toBeGreaterThan(0.8 * waitsOf(ownHome(), onK, 10_000, wake).length)
  expect(readerTurns.mock.calls.length).toBeGreaterThan(2)
})

test('[OW7] the writes that are expected behind a call do not take its room', () => {
  const node = ownHome()
  const waitsMs = waitsOf(node, onK, 150, () => {
    for (const key of numbered(300, 'later/')) node.tickets.expect({ written: [key], read: [] })
  })
  expect(Math.max(...waitsMs)).toBeLessThan(lingerMs)
})

test.for([1, 2, 3, 4, 5, 6, 7, 8])('[OW1] the invariants hold under random calls and faults, with seed %i', (seed) => {
  const random = prng(seed)
  /** The requests that have not been released, with the writes that their grant has named. */
  const requests = new Map<number, MessageOf<'ask'> & { named?: readonly Dot[] | undefined }>()
  const late: Dot[] = []
  let ownSeq = 0
  /** For each write in a turn that has not been reported, the requests that may have served it. */
  let unreported: number[][] = []
  const onSend = (message: TurnMessage): void => {
    if (message.kind === 'ask') requests.set(message.id, { ...message })
    if (message.kind === 'defer') Object.assign(requests.get(message.id) ?? {}, { named: undefined })
    if (message.kind !== 'release') return
    expect(requests.delete(message.id)).toBe(true)
    if (message.dots[0]?.seq === ownSeq) unreported = unreported.filter((ids) => !ids.includes(message.id))
  }
  const { tickets, tick, pass, peerAsks, peerReleases, apply, node, space } = ownHome(late, { onSend })
  const granted = tickets.granted.bind(tickets)
  vi.spyOn(tickets, 'granted').mockImplementation((from, grant, nowMs) => {
    Object.assign(requests.get(grant.id) ?? {}, { named: grant.dots })
    granted(from, grant, nowMs)
  })
  const someKeys = (): string[] => ['a', 'b', 'k'].filter(() => random.chance(0.4))
  const newCall = (caller: string | undefined): TicketKeys => {
    const written = someKeys()
    const read = [...someKeys().filter((key) => !written.includes(key)), 'shared']
    const retry = random.pick([undefined, alone, { written: someKeys(), read: [] }])
    return { written, read, caller, retry, token: caller === 'session0' ? guest : undefined }
  }
  const calls = [...numbered(3, 'session'), 'session0', undefined, undefined].map(newCall)
  let turns = 0
  for (let ms = 0; ms < 30_000; ms += tickMs, tick()) {
    if (random.chance(0.02)) peerAsks()
    if (random.chance(0.05)) peerReleases()
    if (random.chance(0.003)) tickets.requeueAll()
    if (random.chance(0.01))
      tickets.refused(node, { kind: 'refuse', space: space.id, id: Math.max(...requests.keys()), lacksSpace: false })
    if (random.chance(0.01)) late[0] = { origin: 'writer' as OriginId, seq: ms + 1 }
    if (random.chance(0.04)) for (const dot of late) apply(dot)
    for (const [at, keys] of calls.entries()) {
      const withoutTurn = random.chance(0.2) ? tickets.enter(keys, wake) : undefined
      if (withoutTurn === undefined) continue
      if (!withoutTurn) {
        expect(grantsFor(keys)).not.toEqual([])
        turns++
      }
      if (random.chance(0.3)) tickets.rejected(keys)
      else {
        apply({ origin: 'own' as OriginId, seq: ++ownSeq }, true)
        tickets.used(keys, true)
        if (!withoutTurn) unreported.push(grantsFor(keys))
      }
      calls[at] = newCall(keys.caller)
    }
  }
  peerReleases()
  for (const dot of late) apply(dot)
  pass(5 * maxWaitMs)
  expect(turns).toBeGreaterThan(100)
  expect([unreported, requests.size, tickets.isIdle]).toEqual([[], 0, true])

  function grantsFor(keys: TicketKeys): number[] {
    return [...requests.values()]
      .filter((request) => includesKeys(request, keys) && request.named?.every((dot) => covers(space.vector, dot)))
      .map(({ id }) => id)
  }
})

test('[OW1] turns wait for the writes of an origin again as soon as its late write has arrived', () => {
  const origin = 'writer' as OriginId
  const named: Dot[] = []
  const { tickets, tick, space } = ownHome(named)
  const isWithoutTurn = (seq: number, arrivesAfterMs: number): boolean | undefined => {
    const keys = { written: [`${seq}`], read: [] }
    named[0] = { origin, seq }
    for (let ms = 0; tickets.enter(keys, wake) === undefined; ms += tickMs) {
      if (ms === arrivesAfterMs) space.vector.set(origin, seq)
      tick()
    }
    const withoutTurn = tickets.enter(keys, wake)
    tickets.used(keys, false)
    space.vector.set(origin, seq)
    return withoutTurn
  }
  expect([isWithoutTurn(1, Infinity), isWithoutTurn(2, Infinity), isWithoutTurn(3, 50)]).toEqual([true, true, false])
})
