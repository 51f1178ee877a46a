import { expect, test, vi } from 'vitest'
import { MapRows, commit, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import type { Delta } from '../crdt/delta.ts'
import { notePath, writeNote } from '../crdt/entry-notes.ts'
import { requireOperation } from '../crdt/types/all-types.ts'
import { log } from '../crdt/types/log.ts'
import { winsKey } from '../crdt/wins.ts'
import type { IndexObserver } from '../replica/indexes/space-indexes.ts'
import { termKey } from '../replica/indexes/term-keys.ts'
import type { NodeId } from '../wire/frame-types.ts'
import { Home } from './home.ts'
import type { TurnMessage } from './messages.ts'
import type { RelayedTurns } from './relayed-turns.ts'
import { probeTimeoutMs, rememberMs, silenceMs } from './timing.ts'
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
  const context = { node, send, links: { peer: () => undefined }, ranking: { of: () => ({ candidates: [node] }) } }
  const space = openReplica(rows).open('s')
  const home = new Home(context as unknown as TurnContext, space, {} as RelayedTurns)
  home.ask(asker, { kind: 'ask', space: space.id, id: 1, written: ['k'], read: [], hasMoved: false }, 0)
  home.step(0)
  expect(send.mock.calls).toEqual([[asker, { kind: 'grant', space: space.id, id: 1, dots: [dot], isDoubtful: false }]])
})

/** The home of a space whose write 1 precedes it. */
function linkedHome() {
  const replica = openReplica(new MapRows())
  const space = replica.open('s')
  const note = (key: string): unknown =>
    replica.transact(space, { nowMs: 1_800_000_000_000, agent: 'ada', reason: undefined }, (change) =>
      writeNote(change, space.entry(key), notePath('basedOn', 1), Uint8Array.of(0)),
    )
  note('early')
  const [origin] = space.vector.keys()
  const link = {}
  const sent: TurnMessage[] = []
  const send = (_: NodeId, message: TurnMessage): unknown => sent.push(message)
  const context = { node: 'home', send, links: { peer: () => link }, ranking: { of: () => ({ candidates: ['home'] }) } }
  const home = new Home(context as unknown as TurnContext, space, {} as RelayedTurns)
  let id = 0
  return {
    space,
    home,
    note,
    remove: (part: 'clears' | 'writes', key: string, seq: number, nowMs: number) =>
      home.changed({ origin, seq, clears: [], writes: [], [part]: [{ key }] } as unknown as Delta, nowMs),
    /** Returns the writes that each message of the answer names. */
    ask: (key: string, written: string[] = []): unknown => {
      home.ask('peer' as NodeId, { kind: 'ask', space: space.id, id: ++id, written, read: [key], hasMoved: false }, 0)
      home.step(0)
      return Object.fromEntries(sent.splice(0).map((it) => [it.kind, 'dots' in it && it.dots.map(({ seq }) => seq)]))
    },
  }
}

test('[OW10] a grant requires the notes of an absent entry, and no unrelated write', () => {
  const { note, ask } = linkedHome()
  note('k')
  note('other')
  expect(ask('k')).toEqual({ baseline: [1], grant: [2] })
})

test.for(['clears', 'writes'] as const)('[OW10] a removal in %s is required by key, and later by all', (part) => {
  const { remove, ask } = linkedHome()
  remove(part, 'k', 2, 0)
  remove(part, 'other', 3, rememberMs)
  expect(ask('k')).toEqual({ baseline: [1], grant: [2] })
  expect(ask('unrelated')).toEqual({ grant: [] })
  remove(part, 'other', 4, 2 * rememberMs)
  expect(ask('k')).toEqual({ baseline: [2], grant: [] })
})

test('[OW10] every turn follows a snapshot that the home has merged', () => {
  const { home, note, ask } = linkedHome()
  note('other')
  home.changed(undefined, 0)
  expect(ask('k')).toEqual({ baseline: [2], grant: [] })
})

test('[OW10] a grant requires the wins of the entries that it lets a node write', () => {
  const { note, ask } = linkedHome()
  note(winsKey('k'))
  expect(ask('premise', ['k'])).toEqual({ baseline: [1], grant: [2] })
})

test('[OW1] a grant on a value requires the entries that have it, although the home remembers no turn', () => {
  const { space, note, ask } = linkedHome()
  space.indexes.define(
    [{ signature: 'rule', prefix: '', partOf: () => '', terms: ({ key }) => [{ value: `of/${key}` }] }],
    { indexed: () => undefined } as unknown as IndexObserver,
  )
  note('k')
  note('other')
  expect(ask('premise', [termKey('rule', 'of/k')])).toEqual({ baseline: [1], grant: [2] })
})

test('[OW2] the nodes that one partition has cut off cost their queue one wait, not one each', () => {
  const space = openReplica(new MapRows()).open('s')
  const link = {}
  const granted: [node: NodeId, atMs: number][] = []
  const pingedMs = new Map<NodeId, number>()
  let nowMs = 0
  const context = {
    node: 'home',
    send: (node: NodeId, { kind }: TurnMessage) => kind === 'grant' && granted.push([node, nowMs]),
    links: { peer: () => link },
    ranking: { of: () => ({ candidates: ['home'] }) },
    liveness: {
      check: (node: NodeId) => pingedMs.has(node) || pingedMs.set(node, nowMs),
      isSilent: (node: NodeId) => node !== 'near' && nowMs - (pingedMs.get(node) ?? nowMs) >= probeTimeoutMs,
    },
  }
  const home = new Home(context as unknown as TurnContext, space, {} as RelayedTurns)
  for (const node of ['far-1', 'far-2', 'far-3', 'near'] as NodeId[])
    home.ask(node, { kind: 'ask', space: space.id, id: 1, written: ['k'], read: [], hasMoved: false }, 0)
  for (; nowMs <= silenceMs; nowMs += 10) {
    home.timer(nowMs)
    home.step(nowMs)
  }
  expect(granted).toEqual([
    ['far-1', 0],
    ['near', silenceMs],
  ])
})
