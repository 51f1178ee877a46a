import { expect, test, vi } from 'vitest'
import { compareBytes } from '../../base/encoding/bytes.ts'
import { KeyWriter, table } from '../../replica/rows/row-keys.ts'
import { rangeOfScan } from './input-output.ts'
import { limits } from '../../base/limits.ts'
import { prng } from '../../base/prng.ts'
import { nodeOf, originId, type OriginId } from '../../crdt/version-vector.ts'
import { budget } from '../../crdt/types/budget/budget.ts'
import { counter } from '../../crdt/types/counter.ts'
import { list } from '../../crdt/types/list.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { DerivedConflict } from '../../conflicts/record/derived-conflict.ts'
import { declareRules } from '../../conflicts/rule-set.ts'
import { isCompactDelta } from '../../wire/compact-delta.ts'
import { decodePacket, encodePacket, protocolVersion } from '../../wire/codec.ts'
import type { Frame, NodeId } from '../../wire/frame-types.ts'
import { spaceIdOf } from '../../wire/short-ids.ts'
import type { Links } from './links.ts'
import type { Machine } from './machine.ts'
import { TestCluster, set, valueAt, write } from '../../../test/support/machine/machine.test-kit.ts'
import { seeds } from '../../../test/support/random-runs.ts'
import { wireLimits } from '../../base/wire-limits.ts'
import { conflictsOf } from '../../conflicts/protocol.ts'
import { rightsChannel } from '../../budgets/escrow-transfer-scheduler.ts'
import { encodeMessage } from '../../wire/channels.ts'
import { textPart } from '../../wire/frame-fields.ts'

test('a new node gets what was written before it joined', () => {
  const cluster = new TestCluster()
  cluster.add()
  set(cluster, 0, 'k', 'old')
  cluster.add()
  expect(valueAt(cluster, 1, 'k')).toBe('old')
})

test('a partitioned node is redialled within a fraction of the outage, without a reconnection storm', () => {
  const waits: number[] = []
  for (let outageMs = 2_000; outageMs <= 20_000; outageMs += 1_000) {
    const cluster = new TestCluster()
    const first = cluster.add()
    cluster.add()
    const dials = (): number => cluster.outputs.filter(({ output }) => output.kind === 'dial').length
    cluster.partition(1)
    const before = dials()
    cluster.advanceMs(outageMs)
    expect(dials() - before).toBeLessThan(40)
    cluster.heal(1)
    let waitMs = 0
    for (; first.links.peers.next().done === true; waitMs += 100) cluster.advanceMs(100)
    waits.push(waitMs / outageMs)
  }
  expect(Math.max(...waits)).toBeLessThan(0.4)
})

test('a name whose nodes do not answer is not searched with ever more dials', () => {
  const cluster = new TestCluster()
  const machine = cluster.add()
  const search = (): number[] =>
    machine
      .handle({ kind: 'search', address: 'dns:seeds:7400' }, cluster.nowMs)
      .flatMap((output) => (output.kind === 'dial' ? [output.link] : []))
  const links = Array.from({ length: 40 }, search).flat()
  expect(links).toHaveLength(8)
  machine.handle({ kind: 'closed', link: links[0] as number }, cluster.nowMs)
  expect([search(), search()].flat()).toHaveLength(1)
})

test('a neighbour that restarts at another address is dialled there, and no longer at its old address', () => {
  const cluster = new TestCluster()
  const first = cluster.add()
  cluster.add()
  set(cluster, 0, 'k', 1)
  cluster.partition(1)
  cluster.advanceMs(500)
  cluster.resolveAddress = (address) => (address === 'elsewhere' ? 2 : Number(address.slice(5)))
  cluster.add({ node: '0000000000000002', epoch: 'eeeeeeeeeeeeeeee', address: 'elsewhere', join: ['node-0'] })
  cluster.advanceMs(1_000)
  expect([...first.links.peers].map(({ address }) => address)).toEqual(['elsewhere'])
  cluster.feed(2, { kind: 'leave' })
  cluster.partition(2)
  cluster.advanceMs(1_000)
  cluster.outputs.length = 0
  cluster.advanceMs(60_000)
  const dialled = cluster.outputs.flatMap(({ at, output }) =>
    at === 0 && output.kind === 'dial' ? [output.address] : [],
  )
  expect(new Set(dialled)).toEqual(new Set(['elsewhere']))
})

test('a peer learns of a space whose announcement was lost on a link that stays up', () => {
  const cluster = new TestCluster()
  const [, second] = [cluster.add(), cluster.add()]
  cluster.advanceMs(3000)
  cluster.stopped.set(1, [])
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(100)
  cluster.stopped.delete(1)
  cluster.feed(1, { kind: 'timer' })
  expect(second.replica.find('s')).toBeUndefined()
  cluster.outputs.length = 0
  cluster.advanceMs(60_000)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  expect(cluster.outputs.filter(({ output }) => output.kind === 'dial')).toEqual([])
})

test('an address is dialled for its new node, although the node that had it before is linked elsewhere', () => {
  const cluster = new TestCluster()
  const first = cluster.add()
  const [moved, successor] = [cluster.add(), cluster.add({ join: [] })].map(
    ({ replica }) => nodeOf(replica.origin) as NodeId,
  ) as [NodeId, NodeId]
  const links = first.links as Links
  links.maintain(moved, 'node-2', true)
  links.connect(successor, 'node-2')
  cluster.feed(0, { kind: 'timer' })
  expect(links.peer(successor)).toBeDefined()
})

test('a write on one node can be read on the others', () => {
  const cluster = new TestCluster()
  for (let i = 0; i < 3; i++) cluster.add()
  set(cluster, 0, 'k', 'here')
  expect([0, 1, 2].map((at) => valueAt(cluster, at, 'k'))).toEqual(['here', 'here', 'here'])
})

test.each([
  ['east', 'west', true],
  ['east', 'east', false],
  ['east', '', false],
  ['', 'west', false],
])('packets from zone "%s" to zone "%s" are compressed: %s', (here, there, isCompressed) => {
  const cluster = new TestCluster()
  cluster.add({ zone: here, compress: true })
  cluster.add({ zone: there, compress: true })
  const text = 'refund order 9 '.repeat(200)
  const sent = (): number[] => cluster.outputs.map(({ output }) => (output.kind === 'send' ? output.bytes.length : 0))
  set(cluster, 0, 'k', text)
  set(cluster, 1, 'l', text)
  expect(Math.max(...sent()) < text.length).toBe(isCompressed)
  expect([valueAt(cluster, 1, 'k'), valueAt(cluster, 0, 'l')]).toEqual([text, text])
})

/** Writes on the first node, and counts the copies that it pushes in the full and in the compact encoding. */
function pushed(cluster: TestCluster, value: string): { full: number; compact: number } {
  cluster.outputs.length = 0
  set(cluster, 0, 'k', value)
  const bodies = cluster.outputs.flatMap(({ at, output }) =>
    at !== 0 || output.kind !== 'send'
      ? []
      : decodePacket(output.bytes).frames.flatMap((frame) =>
          frame.kind === 'deltas' ? frame.runs.flatMap((run) => run.bodies) : [],
        ),
  )
  const compact = bodies.filter(isCompactDelta).length
  return { full: bodies.length - compact, compact }
}

function fleetOfWriters(): TestCluster {
  const cluster = new TestCluster()
  for (let i = 0; i < 8; i++) cluster.add()
  cluster.advanceMs(3000)
  for (let turn = 0; turn < 2; turn++) for (let at = 0; at < 8; at++) set(cluster, at, `k-${at}`, turn)
  return cluster
}

test('[P8] a delta with a long context is sent in the compact encoding', () => {
  const cluster = fleetOfWriters()
  expect(pushed(cluster, 'all')).toEqual({ full: 0, compact: 7 })
  expect(cluster.machines.map((_, at) => valueAt(cluster, at, 'k'))).toEqual(Array.from({ length: 8 }, () => 'all'))
})

test('[P8] a peer that cannot decode the compact encoding pulls the delta, and gets the next ones in full', () => {
  const cluster = fleetOfWriters()
  const space = cluster.machines[5]?.replica.find('s')
  if (space === undefined) throw new Error('no space')
  vi.spyOn(space.history.ranks, 'at').mockReturnValue(undefined)
  const hasIt = (value: string): boolean => valueAt(cluster, 5, 'k') === value
  expect(pushed(cluster, 'one')).toEqual({ full: 0, compact: 7 })
  expect(hasIt('one')).toBe(false)
  cluster.advanceMs(200)
  expect(hasIt('one')).toBe(true)
  for (let at = 1; at < 8; at++) set(cluster, at, `k-${at}`, 'more')
  cluster.advanceMs(200)
  expect(pushed(cluster, 'two')).toEqual({ full: 1, compact: 6 })
  expect(hasIt('two')).toBe(true)
})

test('[N9] no peer learns of a write in any way before its writer has stored it', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add()
  set(cluster, 1, 'k', 'before')
  cluster.advanceMs(3000)
  cluster.isSlow = true
  set(cluster, 1, 'k', 'written')
  set(cluster, 1, 'other', 'written')
  const read = (): unknown[] => ['k', 'other'].map((key) => valueAt(cluster, 0, key))
  // Anti-entropy would send it as well.
  const { replica } = cluster.machines[0] as Machine
  cluster.execute(
    0,
    (cluster.machines[0] as Machine).handle({ kind: 'compare', space: replica.open('s') }, cluster.nowMs),
  )
  expect(read()).toEqual(['before', undefined])
  cluster.isSlow = false
  cluster.advanceMs(100)
  expect(read()).toEqual(['written', 'written'])
})

test('[N9] a write is never sent if its space is deleted before it is stored', () => {
  const cluster = new TestCluster()
  const [peer, writer] = [cluster.add(), cluster.add()]
  set(cluster, 1, 'k', 'before')
  cluster.advanceMs(3000)
  using received = vi.spyOn(peer.replica, 'receive')
  cluster.isSlow = true
  set(cluster, 1, 'k', 'written')
  writer.replica.deleteSpace('s')
  cluster.feed(1, { kind: 'local' })
  cluster.advanceMs(3000)
  expect(received).not.toHaveBeenCalled()
})

test('a space deleted elsewhere is deleted here, even if this node is no longer configured to replicate it', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add({ holds: () => false })]
  first.replica.open('s')
  // As after a change of the configuration, or with the directory of another node.
  second.replica.open('s')
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(3000)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  first.replica.deleteSpace('s')
  first.replica.open('s')
  first.replica.open('other')
  cluster.feed(0, { kind: 'local' })
  cluster.advanceMs(3000)
  expect(second.replica.find('s')?.generation).toBe(first.replica.find('s')?.generation)
  expect(valueAt(cluster, 1, 'k')).toBeUndefined()
  expect(second.replica.find('other')).toBeUndefined()
})

test('a space is deleted on all its replicas, and a new node starts with the next generation', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  first.replica.deleteSpace('s')
  cluster.feed(0, { kind: 'local' })
  expect([first, second].map(({ replica }) => replica.spaces.length)).toEqual([0, 0])
  const joiner = cluster.add()
  set(cluster, 2, 'k', 2)
  expect(joiner.replica.find('s')?.generation).toBe(2)
  expect([0, 1].map((at) => valueAt(cluster, at, 'k'))).toEqual([2, 2])
})

test('a deletion is announced only once it is stored: a crash would undo it on this node alone', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(2000)
  cluster.isSlow = true
  first.replica.deleteSpace('s')
  cluster.feed(0, { kind: 'local' })
  expect(second.replica.find('s')).toBeDefined()
  cluster.advanceMs(100)
  expect(second.replica.find('s')).toBeUndefined()
})

test('a node that missed more deletions than are announced still learns of those of its own spaces', () => {
  const cluster = new TestCluster()
  const [first, second] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  expect(valueAt(cluster, 1, 'k')).toBe(1)
  cluster.partition(1)
  first.replica.deleteSpace('s')
  for (let i = 0; i <= wireLimits.frameSpaces; i++) {
    first.replica.open(`job ${i}`)
    first.replica.deleteSpace(`job ${i}`)
  }
  cluster.feed(0, { kind: 'local' })
  cluster.heal(1)
  cluster.advanceMs(10_000)
  expect([...second.links.peers].length).toBe(1)
  expect(second.replica.spaces).toEqual([])
})

test('a node that has heard of very many deletions still starts a space after its deleted generation', () => {
  const { replica } = new TestCluster().add()
  for (let job = 0; job <= limits.spaces; job++) replica.beginAfter(`job ${job}`, 1)
  expect(replica.open(`job ${limits.spaces}`).generation).toBe(2)
})

test("a new node's first writes migrate to its peers' generation if its own was deleted", () => {
  for (const isUsedAgain of [false, true]) {
    const cluster = new TestCluster()
    const [first, second, early] = [cluster.add(), cluster.add(), cluster.add({ join: [] })]
    set(cluster, 0, 'k', 'old')
    first.replica.deleteSpace('s')
    cluster.feed(0, { kind: 'local' })
    if (isUsedAgain) set(cluster, 1, 'k', 'new')
    set(cluster, 2, 'early', 1)
    write(cluster, 2, 'n', counter, 'incr', { by: 3 })
    write(cluster, 2, 'l', list, 'insert', { at: 0, values: ['a', 'b'] })
    cluster.feed(2, { kind: 'discovered', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    cluster.advanceMs(3000)
    // So that the next sequence equals that of the first two writes.
    set(cluster, 2, 'more', 1)
    write(cluster, 2, 'l', list, 'insert', { at: 2, values: ['c', 'd', 'e', 'f'] })
    cluster.advanceMs(3000)
    const machines = [first, second, early]
    expect(machines.map(({ replica }) => replica.find('s')?.generation)).toEqual([2, 2, 2])
    const roots = machines.map(({ replica }) => [...(replica.find('s')?.tree.root ?? [])].join(' '))
    expect(new Set(roots).size).toBe(1)
    for (const at of [0, 1, 2]) {
      expect([valueAt(cluster, at, 'early'), valueAt(cluster, at, 'k')]).toEqual([1, isUsedAgain ? 'new' : undefined])
      expect(counter.read(cluster.machines[at]?.replica.find('s')?.entry('n').cells(counter.id) as never).value).toBe(3)
      const items = list.read(cluster.machines[at]?.replica.find('s')?.entry('l').cells(list.id) as never).value
      expect(items).toEqual(['a', 'b', 'c', 'd', 'e', 'f'])
    }
  }
})

test('a member that announces the highest possible generation does not break any link', () => {
  for (const kind of ['tombstones', 'spaces'] as const) {
    const cluster = new TestCluster()
    const [first, second] = [cluster.add(), cluster.add()]
    const last = Number.MAX_SAFE_INTEGER
    const announced = { name: 's', generation: last }
    const frame =
      kind === 'tombstones'
        ? { kind, spaces: [announced] }
        : { kind, spaces: [{ ...announced, id: spaceIdOf('s', last) }], more: false }
    cluster.send(1, 0, [frame])
    cluster.advanceMs(1000)
    second.replica.deleteSpace('s')
    set(cluster, 1, 'k', 1)
    cluster.advanceMs(3000)
    expect([first, second].map(({ links }) => [...links.peers].length)).toEqual([1, 1])
    expect(valueAt(cluster, 0, 'k')).toBe(1)
  }
})

test("[FL17] a node that once deleted its own space of the same name never deletes the fleet's", () => {
  for (const isUsedAgain of [false, true]) {
    const cluster = new TestCluster()
    const [first, second, alone] = [cluster.add(), cluster.add(), cluster.add({ join: [] })]
    set(cluster, 0, 'k', 'of the fleet')
    set(cluster, 2, 'k', 'its own')
    alone.replica.deleteSpace('s')
    if (isUsedAgain) set(cluster, 2, 'k', 'its own again')
    cluster.feed(2, { kind: 'discovered', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    // Nor is the space deleted on nodes that learn of the deletion indirectly.
    cluster.add({ join: ['node-2'] })
    cluster.advanceMs(3000)
    expect([first, second].map(({ replica }) => replica.find('s')?.generation)).toEqual([1, 1])
    expect([0, 1].map((at) => valueAt(cluster, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
    if (isUsedAgain) expect(valueAt(cluster, 2, 'k')).toBe('its own again')
    // Both sides report the other once. A node without a space of that name only deleted it.
    cluster.advanceMs(30_000)
    const failures = cluster.outputs.flatMap(({ at, output }) =>
      output.kind === 'event' && output.event.kind === 'failed' ? [`${at} ${output.event.code}`] : [],
    )
    const sides = isUsedAgain ? [0, 0, 1, 1, 2, 2, 3, 3] : [0, 1]
    expect(failures.sort()).toEqual(sides.map((at) => `${at} space_mismatch`))
    const [one, other] = [second, alone].map(({ replica }) => replica.origin.slice(0, 16))
    expect(second.announcements.nameCollisions(second.replica.open('s'))).toContain(other)
    if (isUsedAgain) expect(alone.announcements.nameCollisions(alone.replica.open('s'))).toContain(one)
  }
})

test('[FL17] after the older of two colliding spaces is deleted manually, all nodes share the next generation', () => {
  for (const isUsedAgain of [false, true]) {
    const cluster = new TestCluster()
    const [first, second, alone] = [cluster.add(), cluster.add(), cluster.add({ join: [] })]
    set(cluster, 0, 'k', 'of the fleet')
    for (let times = 0; times < 3; times++) {
      set(cluster, 2, 'k', 'its own')
      if (times < 2 || !isUsedAgain) alone.replica.deleteSpace('s')
    }
    cluster.feed(2, { kind: 'discovered', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    cluster.advanceMs(30_000)
    expect(valueAt(cluster, 0, 'k')).toBe('of the fleet')
    first.replica.deleteSpace('s')
    set(cluster, 0, 'next', 1)
    cluster.advanceMs(10_000)
    expect([0, 1, 2].map((at) => valueAt(cluster, at, 'next'))).toEqual([1, 1, 1])
    expect([0, 1, 2].map((at) => valueAt(cluster, at, 'k'))).toEqual(
      Array.from({ length: 3 }, () => (isUsedAgain ? 'its own' : undefined)),
    )
  }
})

test('[FL17] a new node that joins both the fleet and a node with a colliding space deletes nothing', () => {
  for (const isUsedAgain of [false, true]) {
    const cluster = new TestCluster()
    cluster.add()
    const alone = cluster.add({ join: [] })
    set(cluster, 0, 'k', 'of the fleet')
    set(cluster, 1, 'k', 'its own')
    alone.replica.deleteSpace('s')
    if (isUsedAgain) set(cluster, 1, 'k', 'its own again')
    cluster.add({ join: ['node-0', 'node-1'] })
    cluster.advanceMs(3000)
    expect([0, 2].map((at) => valueAt(cluster, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
  }
})

test('nodes that found only each other behind a DNS name later join the others behind it', () => {
  const cluster = new TestCluster()
  let step = 1
  cluster.resolveAddress = (address, from) => (address === 'all' ? from ^ step : Number(address.slice(5)))
  for (let at = 0; at < 4; at++) cluster.add({ join: at % 2 === 0 ? [] : ['all'] })
  const linked = (): number[] => cluster.machines.map(({ links }) => [...links.peers].length)
  cluster.advanceMs(10_000)
  expect(linked()).toEqual([1, 1, 1, 1])
  step = 2
  cluster.advanceMs(60_000)
  expect(linked()).toEqual([3, 3, 3, 3])
  // Redialling the name changes nothing if it leads to a known node or to this one.
  const linkIds = (): number[][] => cluster.machines.map(({ links }) => [...links.peers].map(({ link }) => link))
  const before = linkIds()
  for (step of [0, 1, 2]) cluster.advanceMs(60_000)
  expect(linkIds()).toEqual(before)
  expect(cluster.faults()).toEqual([])
})

test('a node that dials itself through its join address reports no fault, but reaching a copy of itself is one', () => {
  const cluster = new TestCluster()
  const first = cluster.add({ join: ['all'] })
  cluster.resolveAddress = (_, from) => from
  cluster.advanceMs(10_000)
  expect(cluster.faults()).toEqual([])
  const [node, epoch] = [first.replica.origin.slice(0, 16), first.replica.origin.slice(16)]
  cluster.add({ node, join: [] })
  cluster.resolveAddress = (_, from) => 1 - from
  cluster.advanceMs(10_000)
  expect(new Set(cluster.faults())).toEqual(new Set(['0 self', '1 self']))
  // A copy of a running process's memory even has the same epoch.
  cluster.skews[2] = 7
  cluster.add({ node, epoch, join: [] })
  cluster.resolveAddress = (_, from) => 2 - from
  cluster.advanceMs(10_000)
  expect(new Set(cluster.faults())).toContain('2 self')
})

test('escrow rights are requested by the node that needs them, and transferred only by one that has them', () => {
  const cluster = new TestCluster()
  for (let i = 0; i < 2; i++) cluster.add()
  const run = (at: number, name: string, args: Record<string, unknown>): void => {
    const { replica } = cluster.machines[at] as Machine
    const operation = budget.operations[name]
    if (operation === undefined) throw new Error(`no ${name}`)
    const space = replica.open('s')
    replica.transact(space, { nowMs: cluster.nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('b'), budget, operation, args),
    )
    cluster.feed(at, { kind: 'local' })
  }
  run(0, 'grant', { amount: 1000 })
  const exceeded: unknown = expect.objectContaining({ code: 'budget_exceeded' })
  expect(() => run(1, 'spend', { amount: 400 })).toThrow(exceeded)
  cluster.requestRights(1, 'b', 400)
  run(1, 'spend', { amount: 400 })
  expect(() => run(1, 'spend', { amount: 400 })).toThrow(exceeded)
  const { available, spent } = budget.read(
    cluster.machines[0]?.replica.open('s').entry('b').cells(budget.id) as never,
  ).value
  expect({ available, spent }).toEqual({ available: 600, spent: 400 })
})

test('a budget can be spent completely, even if many nodes hold a part of it and need more at once', () => {
  const cluster = new TestCluster()
  for (let i = 0; i < 8; i++) cluster.add()
  const run = (at: number, name: 'grant' | 'spend', amount: number): void => {
    write(cluster, at, 'b', budget, name, { amount })
    cluster.feed(at, { kind: 'local' })
  }
  run(0, 'grant', 1000)
  for (let at = 1; at < 8; at++) cluster.requestRights(at, 'b', 1)
  let spent = 0
  for (let times = 0; times < 40; times++) {
    for (let at = 0; at < 8; at++) {
      try {
        run(at, 'spend', 130)
        spent += 130
      } catch (error) {
        expect(error).toMatchObject({ code: 'budget_exceeded' })
        cluster.requestRights(at, 'b', 130)
      }
    }
    cluster.advanceMs(100)
  }
  expect(spent).toBe(910)
  // A request for more than there is does not block the others.
  cluster.requestRights(0, 'b', 90)
  run(0, 'spend', 90)
})

test('a flood of rights requests is rate-limited to one transfer per interval', () => {
  const cluster = new TestCluster()
  const one = cluster.add()
  const space = one.replica.open('s')
  const grant = budget.operations['grant']
  if (grant === undefined) throw new Error('no grant')
  one.replica.transact(space, { nowMs: cluster.nowMs, agent: 'a', reason: undefined }, (change) =>
    change.run(space.entry('b'), budget, grant, { amount: 1_000_000 }),
  )
  cluster.feed(0, { kind: 'local' })
  cluster.feed(0, { kind: 'opened', link: 99, outgoing: false })
  const node = '00000000000000ee' as NodeId
  const hello = {
    kind: 'hello',
    version: protocolVersion,
    isDiskless: false,
    fleet: '00000000000000aa',
    node,
    epoch: '00000000000000ff',
  } as const
  const send = (...frames: Frame[]): void => cluster.feed(0, { kind: 'message', link: 99, bytes: encodePacket(frames) })
  send({ ...hello, nowMs: cluster.nowMs, address: '' })
  const request = encodeMessage(rightsChannel, {
    space: space.id,
    key: 'b',
    to: originId(`${node}00000000000000ff`),
    amount: 1,
  })
  const written = (): number => space.logs.get(one.replica.origin)?.seq ?? 0
  send(...Array.from({ length: 500 }, () => request))
  expect(written()).toBe(2)
  cluster.advanceMs(1000)
  send(...Array.from({ length: 500 }, () => request))
  expect(written()).toBe(3)
})

test('anti-entropy skips departed nodes: each round sends a digest to a live peer', () => {
  const cluster = new TestCluster()
  for (let i = 0; i < 8; i++) cluster.add()
  set(cluster, 0, 'k', 1)
  for (let at = 2; at < 8; at++) cluster.partition(at)
  cluster.advanceMs(30_000)
  cluster.outputs.length = 0
  for (let second = 0; second < 20; second++) {
    set(cluster, 0, 'k', second)
    cluster.advanceMs(1_000)
  }
  const digests = cluster.outputs.filter(({ at, output }) => {
    if (at !== 0 || output.kind !== 'send') return false
    return decodePacket(output.bytes).frames.some(({ kind }) => kind === 'digest')
  })
  expect(digests.length).toBeGreaterThan(12)
})

test('nodes of other fleets and nodes with a large clock skew are rejected with a reason', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add({ fleet: '00000000000000bb' })
  expect(cluster.faults()).toContain('0 fleet')
  const other = new TestCluster()
  other.add()
  other.skews[1] = 3_600_000
  other.add()
  expect(other.faults()).toContain('0 clock')
  const rejections = other.outputs.flatMap(({ output }) => (output.kind === 'fault' ? [output] : []))
  const [one, two] = ['0000000000000001', '0000000000000002']
  expect(rejections).toContainEqual(
    expect.objectContaining({
      node: two,
      address: 'node-1',
      message: `the clock of ${two} is 3600 s ahead of that of ${one}`,
    }),
  )
  set(other, 0, 'k', 1)
  expect(valueAt(other, 1, 'k')).toBeUndefined()
})

test('a copy that receives later writes of its original switches to a new epoch', () => {
  const cluster = new TestCluster()
  cluster.add()
  const original = cluster.add()
  set(cluster, 1, 'k', 'original')
  cluster.partition(1)
  const copy = cluster.add({ node: original.replica.origin.slice(0, 16), epoch: original.replica.origin.slice(16) })
  expect(copy.replica.origin).not.toBe(original.replica.origin)
  cluster.advanceMs(20_000)
  expect(valueAt(cluster, 2, 'k')).toBe('original')
  set(cluster, 2, 'k', 'copy')
  expect(valueAt(cluster, 0, 'k')).toBe('copy')
})

test('[F1] a common peer detects the fork between two copies of a running process, and no data is lost', () => {
  const cluster = new TestCluster()
  const [other, original] = [cluster.add(), cluster.add()]
  const [node, epoch] = [original.replica.origin.slice(0, 16), original.replica.origin.slice(16)]
  const twin = cluster.add({ node, epoch, join: ['node-0'] })
  expect(twin.replica.origin).toBe(original.replica.origin)
  set(cluster, 1, 'of the original', 1)
  set(cluster, 2, 'of the twin', 2)
  set(cluster, 2, 'of the twin too', 3)
  cluster.advanceMs(30_000)
  expect(original.replica.origin).not.toBe(twin.replica.origin)
  expect(other.replica.open('s').logs.get(`${node}${epoch}` as OriginId)?.fork).toBeDefined()
  set(cluster, 1, 'later', 4)
  set(cluster, 2, 'later too', 5)
  cluster.advanceMs(30_000)
  for (const at of [0, 1, 2]) {
    expect(
      ['of the original', 'of the twin', 'of the twin too', 'later', 'later too'].map((key) =>
        valueAt(cluster, at, key),
      ),
    ).toEqual([1, 2, 3, 4, 5])
  }
  const settled = cluster.outputs.filter(
    ({ output }) =>
      output.kind === 'event' &&
      output.event.kind === 'sync' &&
      output.event.event.kind === 'fork' &&
      output.event.event.settled,
  )
  expect(settled.map(({ at }) => at).toSorted((one, other) => one - other)).toEqual([0, 1, 2])
})

test('two nodes running from copies of one directory are reported, connect alternately, and lose no data', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add()
  const node = cluster.add().replica.origin.slice(0, 16)
  cluster.add({ node, epoch: 'cccccccccccccccc', join: ['node-0', 'node-1'] })
  const before = cluster.outputs.length
  cluster.advanceMs(60_000)
  const since = cluster.outputs.slice(before)
  expect(since.filter(({ output }) => output.kind === 'dial').length).toBeLessThan(100)
  const messages = since.flatMap(({ output }) =>
    output.kind === 'fault' && output.code === 'twice' ? [output.message] : [],
  )
  expect(messages).toContain(`${node} is running twice: a second instance uses a copy of its data directory, at node-3`)
  set(cluster, 2, 'of the original', 1)
  set(cluster, 3, 'of the copy', 2)
  cluster.advanceMs(30_000)
  for (const at of [0, 1, 2, 3]) {
    expect(['of the original', 'of the copy'].map((key) => valueAt(cluster, at, key))).toEqual([1, 2])
  }
})

test('invalid packets, and frames before a hello, are faults without other consequences', () => {
  const cluster = new TestCluster()
  const machine = cluster.add()
  for (const bytes of [
    new Uint8Array([0xc1]),
    new Uint8Array(100).fill(0x91),
    encodePacket([{ kind: 'nack', seq: 1 }]),
  ]) {
    cluster.feed(0, { kind: 'opened', link: 99, outgoing: false })
    const out = machine.handle({ kind: 'message', link: 99, bytes }, cluster.nowMs)
    expect(out.map(({ kind }) => kind)).toContain('fault')
    cluster.feed(0, { kind: 'closed', link: 99 })
  }
})

test('a member with an address that is too long is ignored and not passed on', () => {
  const cluster = new TestCluster()
  for (let i = 0; i < 3; i++) cluster.add()
  const [node, epoch] = ['00000000000000ee' as NodeId, '00000000000000ef']
  const address = `a${'😀'.repeat(190)}`
  const hello = {
    kind: 'hello',
    version: protocolVersion,
    isDiskless: false,
    fleet: '00000000000000aa',
    node,
    epoch,
    nowMs: cluster.nowMs,
    address,
  }
  cluster.feed(0, { kind: 'opened', link: 99, outgoing: false })
  cluster.feed(0, {
    kind: 'message',
    link: 99,
    bytes: encodePacket([hello as Frame, { kind: 'spaces', spaces: [], more: false }]),
  })
  // It does not answer, so the other members are asked to probe it.
  cluster.advanceMs(5_000)
  expect(cluster.machines[0]?.membership.member(node)).toMatchObject({ address: '', state: 'suspect' })
})

test('pulled deltas fit a packet, even if the largest possible one follows small ones', () => {
  const cluster = new TestCluster()
  const first = cluster.add()
  cluster.add()
  for (const lengths of [[60_000], [5_465], [250_000, 250_000, 250_000, 232_971]]) {
    const space = first.replica.open('s')
    const { set: operation } = register.operations
    first.replica.transact(space, { nowMs: cluster.nowMs, agent: 'a', reason: undefined }, (change) => {
      for (const [at, length] of lengths.entries()) {
        const value = `${space.history.log(first.replica.origin).seq}`.repeat(length)
        if (operation !== undefined) change.run(space.entry(`${at}`), register, operation, { value })
      }
    })
    cluster.feed(0, { kind: 'local' })
  }
  const { id, logs } = first.replica.open('s')
  const { origin } = first.replica
  const sizes = [1, 2, 3].map((seq) => logs.get(origin)?.entry(seq)?.body.length)
  expect(sizes).toEqual([60_035, 5_500, limits.deltaBytes])
  cluster.send(1, 0, [{ kind: 'pull', space: id, after: [{ origin, seq: 0 }], graft: false }])
  expect(cluster.faults()).toEqual([])
})

test('a clock that is stepped back delays no timer, and hellos carry wall-clock time', () => {
  const cluster = new TestCluster()
  const one = cluster.add({ roster: ['00000000000000ff' as NodeId] })
  set(cluster, 0, 'k', 'missing on the absent member')
  cluster.skews[0] = 30_000
  cluster.advanceMs(6000)
  cluster.skews[0] = -20_000
  cluster.feed(0, { kind: 'timer' })
  expect(one.blockers.map(({ ageMs }) => ageMs >= 0)).toEqual([true])
  expect(one.wakeAt).toBeLessThan(cluster.nowMs + (cluster.skews[0] ?? 0) + 5_001)
  cluster.add()
  cluster.advanceMs(3000)
  set(cluster, 0, 'k', 'still here')
  expect(valueAt(cluster, 1, 'k')).toBe('still here')
  expect(cluster.faults()).toEqual([])
})

test('after the clock was set back, deltas from catch-up are applied at the wall time', () => {
  const cluster = new TestCluster()
  const other = cluster.add()
  set(cluster, 0, 'k', 1)
  cluster.add({ join: [] })
  cluster.skews[1] = -30_000
  cluster.feed(1, { kind: 'discovered', node: other.replica.origin.slice(0, 16) as NodeId, address: 'node-0' })
  cluster.advanceMs(1000)
  const applied = cluster.outputs.flatMap(({ at, output }) =>
    at === 1 && output.kind === 'applied' ? [output.nowMs] : [],
  )
  expect(applied).toHaveLength(1)
  expect(applied[0]).toBeLessThan(cluster.nowMs - 29_000)
})

test("[FL17] the deletions of joining nodes never delete the fleet's space, and the fleet's own deletion reaches all", () => {
  for (const seed of seeds(12, 60)) {
    const random = prng(seed)
    const cluster = new TestCluster()
    const steps: string[] = []
    const record = (step: string): number => steps.push(step)
    const fleet = 2 + random.below(2)
    for (let at = 0; at < fleet; at++) cluster.add()
    set(cluster, 0, 'k', 'of the fleet')
    for (let at = fleet; at <= fleet + random.below(3); at++) {
      const { replica } = cluster.add({ join: [] })
      for (let times = random.below(4); times >= 0; times--) {
        set(cluster, at, 'k', `of ${at}`)
        if (random.below(2) === 0) continue
        record(`${at} deletes its own space`)
        replica.deleteSpace('s')
        cluster.feed(at, { kind: 'local' })
      }
    }
    for (let step = 0; step < 12; step++) {
      const [from, to] = [random.below(cluster.machines.length), random.below(cluster.machines.length)]
      const action = random.below(6)
      if (action === 0 && cluster.machines.length < 8) {
        record(`${cluster.machines.length} joins ${from} and ${to}`)
        cluster.add({ join: [`node-${from}`, `node-${to}`] })
      } else if (action === 1) {
        record(`${from} is partitioned`)
        cluster.partition(from)
      } else if (action === 2) {
        record(`${from} reconnects`)
        cluster.heal(from)
      } else if (action === 3) {
        record('time passes')
        cluster.advanceMs(100 * random.below(100))
      } else if (from !== to) {
        record(`${from} discovers ${to}`)
        const node = cluster.machines[to]?.replica.origin.slice(0, 16) as NodeId
        cluster.feed(from, { kind: 'discovered', node, address: `node-${to}` })
      }
    }
    const healAll = (): void => {
      for (const at of cluster.machines.keys()) cluster.heal(at)
      cluster.advanceMs(40_000)
    }
    const all = (): unknown[] => cluster.machines.map((_, at) => valueAt(cluster, at, 'k'))
    healAll()
    const before = all()
    expect(new Set(before.slice(0, fleet)), `seed ${seed}: ${steps.join(', ')}`).toEqual(new Set([before[0]]))
    expect(before[0], `seed ${seed}: ${steps.join(', ')}`).toBeDefined()
    const absent = 1 + random.below(fleet - 1)
    cluster.partition(absent)
    cluster.machines[0]?.replica.deleteSpace('s')
    cluster.feed(0, { kind: 'local' })
    healAll()
    const after = all().filter((value) => value === before[0])
    expect(after, `seed ${seed}: ${steps.join(', ')}, ${absent} is partitioned during the deletion`).toEqual([])
  }
})

test('[M22] a resumed node resolves no conflict from stale state, since an operator may have decided meanwhile', () => {
  const cluster = new TestCluster()
  const [one, two, asleep] = [cluster.add(), cluster.add(), cluster.add()]
  asleep.replica.frontier.roster = [one, two].map(({ replica }) => nodeOf(replica.origin) as NodeId)
  const policies = [{ name: 'late', resolution: 'keep-last', rules: ['field'], afterMs: 30_000 }] as const
  const space = one.replica.open('s')
  conflictsOf(one)
    .of(space)
    .declare(declareRules([{ rule: 'field' }], 1, { policies }), cluster.nowMs, 'owner')
  cluster.advanceMs(3_000)
  for (const at of [0, 2]) {
    for (let key = 0; key < 12; key++) write(cluster, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  cluster.advanceMs(5_000)
  const ids = new Set(
    cluster.outputs.flatMap(({ output }) =>
      output.kind === 'event' && output.event.kind === 'conflict' ? [output.event.event.id] : [],
    ),
  )
  expect(ids.size).toBe(12)
  cluster.stopped.set(2, [])
  cluster.advanceMs(20_000)
  for (const id of ids) {
    const { index, decisions } = conflictsOf(one).of(space)
    const { sides, revision } = decisions.evidence(index.open(id) as DerivedConflict, cluster.nowMs)
    const choice = { kind: 'pick', side: sides[0]?.name ?? '' } as const
    decisions.resolve(id, { choice, revision, agent: 'ada', reason: 'asked' }, cluster.nowMs)
  }
  cluster.advanceMs(20_000)
  cluster.resume(2)
  cluster.advanceMs(30_000)
  const there = asleep.replica.open('s')
  const all = [...ids].map((id) => conflictsOf(asleep).of(there).index.read(id))
  expect(all.filter((known) => known?.state !== 'closed' || known.record.decisions.length !== 1)).toEqual([])
})

test('an expiry scan that deletes a value is ended, so that the driver releases its snapshot of the store', () => {
  const cluster = new TestCluster()
  cluster.add()
  write(cluster, 0, 'k', register, 'set', { value: 1 }, { ttlMs: 1_000 })
  cluster.feed(0, { kind: 'local' })
  cluster.advanceMs(2_000)
  const count = (kind: string): number => cluster.outputs.filter(({ output }) => output.kind === kind).length
  expect(valueAt(cluster, 0, 'k')).toBeUndefined()
  expect(count('end-scan')).toBe(count('scan'))
})

test('an expiry scan skips the rows that earlier scans have removed, but not a value that expires sooner', () => {
  const cluster = new TestCluster()
  const { replica } = cluster.add()
  const beat = (key: string, ttlMs: number): void => {
    write(cluster, 0, key, register, 'set', { value: 1 }, { ttlMs })
    cluster.feed(0, { kind: 'local' })
    cluster.advanceMs(1_000)
  }
  const startMs = cluster.nowMs
  beat('lasting', 60_000)
  for (let at = 0; at < 20; at++) beat(`beat/${at}`, 500)
  const { expiries, number } = replica.open('s')
  const scans = cluster.outputs.flatMap(({ output }) => (output.kind === 'scan' ? [rangeOfScan(output)] : []))
  const keyAt = (atMs: number) => new KeyWriter().start(table.expiry).short(number).ordered(atMs).bytes
  expect(compareBytes(scans.at(-1)?.gte as Uint8Array, keyAt(startMs + 18_000))).toBeGreaterThan(0)
  // A scan whose first row was the lasting value would leave this floor.
  expiries.floorMs = startMs + 60_000
  beat('early', 500)
  cluster.advanceMs(60_000)
  expect(['lasting', 'beat/19', 'early'].map((key) => valueAt(cluster, 0, key))).toEqual([
    undefined,
    undefined,
    undefined,
  ])
})

test('a protocol gets the messages of its channel; an unknown channel is ignored, and an invalid body is a fault', () => {
  const cluster = new TestCluster()
  cluster.add()
  const channel = { name: 'greeting', ...textPart(5, 'bytes of a greeting') }
  const received: string[] = []
  cluster.add().attach(() => ({ channel, receive: (_: unknown, message: string) => void received.push(message) }))
  const hello = encodeMessage(channel, 'hello')
  cluster.send(0, 1, [{ ...hello, channel: 'other' }, hello])
  expect([received, cluster.faults()]).toEqual([['hello'], []])
  const tooLong = encodeMessage({ ...channel, ...textPart(10, 'bytes of a greeting') }, 'hello!')
  for (const body of [hello.body.subarray(0, 3), tooLong.body]) {
    cluster.send(0, 1, [{ ...hello, body }])
    cluster.advanceMs(5_000)
  }
  expect([received, cluster.faults()]).toEqual([['hello'], ['1 malformed', '1 too_large']])
})
