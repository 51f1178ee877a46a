import { expect, test, vi } from 'vitest'
import { limits } from '../../base/limits.ts'
import { prng } from '../../base/prng.ts'
import { nodeOf, originId, type Dot, type OriginId } from '../../crdt/dot.ts'
import { budget } from '../../crdt/types/budget.ts'
import { counter } from '../../crdt/types/counter.ts'
import { list } from '../../crdt/types/list.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import type { Conflict } from '../../conflicts/decide/evidence.ts'
import { declareRules } from '../../conflicts/rule-set.ts'
import { isCompactDelta } from '../../wire/brief.ts'
import { decodePacket, encodePacket, protocol } from '../../wire/codec.ts'
import type { Frame, NodeId } from '../../wire/frame.ts'
import { spaceIdOf } from '../../wire/names.ts'
import type { Machine } from './machine.ts'
import { Bench, set, valueAt, write } from '../../../test/support/machine/machine.test-kit.ts'
import { seeds } from '../../../test/support/random-runs.ts'

test('a new node gets what was written before it joined', () => {
  const bench = new Bench()
  bench.add()
  set(bench, 0, 'k', 'old')
  bench.add()
  expect(valueAt(bench, 1, 'k')).toBe('old')
})

test('a node that was cut off is dialled again after a small part of that time, and without a storm', () => {
  const waits: number[] = []
  for (let awayMs = 2_000; awayMs <= 20_000; awayMs += 1_000) {
    const bench = new Bench()
    const first = bench.add()
    bench.add()
    const dials = (): number => bench.outputs.filter(({ output }) => output.kind === 'dial').length
    bench.cut(1)
    const before = dials()
    bench.passMs(awayMs)
    expect(dials() - before).toBeLessThan(40)
    bench.mend(1)
    let waitMs = 0
    for (; first.links.peers.next().done === true; waitMs += 100) bench.passMs(100)
    waits.push(waitMs / awayMs)
  }
  expect(Math.max(...waits)).toBeLessThan(0.4)
})

test('a neighbour that restarts at another address is dialled there, and no longer at its old address', () => {
  const bench = new Bench()
  const first = bench.add()
  bench.add()
  set(bench, 0, 'k', 1)
  bench.cut(1)
  bench.passMs(500)
  bench.behind = (address) => (address === 'elsewhere' ? 2 : Number(address.slice(5)))
  bench.add({ node: '0000000000000002', incarnation: 'eeeeeeeeeeeeeeee', address: 'elsewhere', join: ['node-0'] })
  bench.passMs(1_000)
  expect([...first.links.peers].map(({ address }) => address)).toEqual(['elsewhere'])
  bench.feed(2, { kind: 'leave' })
  bench.cut(2)
  bench.passMs(1_000)
  bench.outputs.length = 0
  bench.passMs(60_000)
  const dialled = bench.outputs.flatMap(({ at, output }) =>
    at === 0 && output.kind === 'dial' ? [output.address] : [],
  )
  expect(new Set(dialled)).toEqual(new Set(['elsewhere']))
})

test('a write on one node can be read on the others', () => {
  const bench = new Bench()
  for (let i = 0; i < 3; i++) bench.add()
  set(bench, 0, 'k', 'here')
  expect([0, 1, 2].map((at) => valueAt(bench, at, 'k'))).toEqual(['here', 'here', 'here'])
})

test.each([
  ['east', 'west', true],
  ['east', 'east', false],
  ['east', '', false],
  ['', 'west', false],
])('from zone "%s" to zone "%s" packets are packed: %s', (here, there, isPacked) => {
  const bench = new Bench()
  bench.add({ zone: here, packs: true })
  bench.add({ zone: there, packs: true })
  const text = 'refund order 9 '.repeat(200)
  const sent = (): number[] => bench.outputs.map(({ output }) => (output.kind === 'send' ? output.bytes.length : 0))
  set(bench, 0, 'k', text)
  set(bench, 1, 'l', text)
  expect(Math.max(...sent()) < text.length).toBe(isPacked)
  expect([valueAt(bench, 1, 'k'), valueAt(bench, 0, 'l')]).toEqual([text, text])
})

/** A fleet in which all nodes have written, and the forms in which the first node sends its next write. */
function pushed(bench: Bench, value: string): { whole: number; brief: number } {
  bench.outputs.length = 0
  set(bench, 0, 'k', value)
  const bodies = bench.outputs.flatMap(({ at, output }) =>
    at !== 0 || output.kind !== 'send'
      ? []
      : decodePacket(output.bytes).frames.flatMap((frame) =>
          frame.kind === 'deltas' ? frame.runs.flatMap((run) => run.bodies) : [],
        ),
  )
  const brief = bodies.filter(isCompactDelta).length
  return { whole: bodies.length - brief, brief }
}

function fleetOfWriters(olds: readonly number[] = []): Bench {
  const bench = new Bench()
  for (const at of olds) bench.olds.add(at)
  for (let i = 0; i < 8; i++) bench.add()
  bench.passMs(3000)
  for (let turn = 0; turn < 2; turn++) for (let at = 0; at < 8; at++) set(bench, at, `k-${at}`, turn)
  return bench
}

test('[P8] a delta with a long context is sent in its brief form, except to peers with an older version', () => {
  const bench = fleetOfWriters([3])
  expect(pushed(bench, 'all')).toEqual({ whole: 1, brief: 6 })
  expect(bench.machines.map((_, at) => valueAt(bench, at, 'k'))).toEqual(Array.from({ length: 8 }, () => 'all'))
})

test('[P8] a peer that cannot read the brief form pulls the delta, and gets the next ones whole', () => {
  const bench = fleetOfWriters()
  const space = bench.machines[5]?.replica.find('s')
  if (space === undefined) throw new Error('no space')
  vi.spyOn(space.history.ranks, 'at').mockReturnValue(undefined)
  const hasIt = (value: string): boolean => valueAt(bench, 5, 'k') === value
  expect(pushed(bench, 'one')).toEqual({ whole: 0, brief: 7 })
  expect(hasIt('one')).toBe(false)
  bench.passMs(200)
  expect(hasIt('one')).toBe(true)
  for (let at = 1; at < 8; at++) set(bench, at, `k-${at}`, 'more')
  bench.passMs(200)
  expect(pushed(bench, 'two')).toEqual({ whole: 1, brief: 6 })
  expect(hasIt('two')).toBe(true)
})

test('[N9] no peer learns of a write in any way before its writer has stored it', () => {
  const bench = new Bench()
  bench.add()
  bench.add()
  set(bench, 1, 'k', 'before')
  bench.passMs(3000)
  bench.isSlow = true
  set(bench, 1, 'k', 'written')
  set(bench, 1, 'other', 'written')
  const read = (): unknown[] => ['k', 'other'].map((key) => valueAt(bench, 0, key))
  // Anti-entropy would send it as well.
  const { replica } = bench.machines[0] as Machine
  bench.obey(0, (bench.machines[0] as Machine).compare(replica.open('s'), bench.nowMs))
  expect(read()).toEqual(['before', undefined])
  bench.isSlow = false
  bench.passMs(100)
  expect(read()).toEqual(['written', 'written'])
})

test('a space that was deleted elsewhere ends here, even if this node is no longer meant to hold it', () => {
  const bench = new Bench()
  const [first, second] = [bench.add(), bench.add({ holds: () => false })]
  first.replica.open('s')
  // As after a change of the configuration, or with the directory of another node.
  second.replica.open('s')
  set(bench, 0, 'k', 1)
  bench.passMs(3000)
  expect(valueAt(bench, 1, 'k')).toBe(1)
  first.replica.deleteSpace('s')
  first.replica.open('s')
  first.replica.open('other')
  bench.feed(0, { kind: 'local' })
  bench.passMs(3000)
  expect(second.replica.find('s')?.generation).toBe(first.replica.find('s')?.generation)
  expect(valueAt(bench, 1, 'k')).toBeUndefined()
  expect(second.replica.find('other')).toBeUndefined()
})

test('a deleted space ends on all its holders, and a new node starts with the next generation', () => {
  const bench = new Bench()
  const [first, second] = [bench.add(), bench.add()]
  set(bench, 0, 'k', 1)
  expect(valueAt(bench, 1, 'k')).toBe(1)
  first.replica.deleteSpace('s')
  bench.feed(0, { kind: 'local' })
  expect([first, second].map(({ replica }) => replica.spaces.length)).toEqual([0, 0])
  const newcomer = bench.add()
  set(bench, 2, 'k', 2)
  expect(newcomer.replica.find('s')?.generation).toBe(2)
  expect([0, 1].map((at) => valueAt(bench, at, 'k'))).toEqual([2, 2])
})

test('a deletion is announced only once it is stored: a crash would undo it on this node alone', () => {
  const bench = new Bench()
  const [first, second] = [bench.add(), bench.add()]
  set(bench, 0, 'k', 1)
  bench.passMs(2000)
  bench.isSlow = true
  first.replica.deleteSpace('s')
  bench.feed(0, { kind: 'local' })
  expect(second.replica.find('s')).toBeDefined()
  bench.passMs(100)
  expect(second.replica.find('s')).toBeUndefined()
})

test('a node that missed more deletions than are announced still learns of those of its own spaces', () => {
  const bench = new Bench()
  const [first, second] = [bench.add(), bench.add()]
  set(bench, 0, 'k', 1)
  expect(valueAt(bench, 1, 'k')).toBe(1)
  bench.cut(1)
  first.replica.deleteSpace('s')
  for (let i = 0; i <= limits.spaces; i++) {
    first.replica.open(`job ${i}`)
    first.replica.deleteSpace(`job ${i}`)
  }
  bench.feed(0, { kind: 'local' })
  bench.mend(1)
  bench.passMs(10_000)
  expect([...second.links.peers].length).toBe(1)
  expect(second.replica.spaces).toEqual([])
})

test('the first writes of a new node move into the generation of its peers, if its own has ended', () => {
  for (const isUsedAgain of [false, true]) {
    const bench = new Bench()
    const [first, second, early] = [bench.add(), bench.add(), bench.add({ join: [] })]
    set(bench, 0, 'k', 'old')
    first.replica.deleteSpace('s')
    bench.feed(0, { kind: 'local' })
    if (isUsedAgain) set(bench, 1, 'k', 'new')
    set(bench, 2, 'early', 1)
    write(bench, 2, 'n', counter, 'incr', { by: 3 })
    write(bench, 2, 'l', list, 'insert', { at: 0, values: ['a', 'b'] })
    bench.feed(2, { kind: 'found', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    bench.passMs(3000)
    // So that the next sequence equals that of the first two writes.
    set(bench, 2, 'more', 1)
    write(bench, 2, 'l', list, 'insert', { at: 2, values: ['c', 'd', 'e', 'f'] })
    bench.passMs(3000)
    const machines = [first, second, early]
    expect(machines.map(({ replica }) => replica.find('s')?.generation)).toEqual([2, 2, 2])
    const roots = machines.map(({ replica }) => [...(replica.find('s')?.tree.root ?? [])].join(' '))
    expect(new Set(roots).size).toBe(1)
    for (const at of [0, 1, 2]) {
      expect([valueAt(bench, at, 'early'), valueAt(bench, at, 'k')]).toEqual([1, isUsedAgain ? 'new' : undefined])
      expect(counter.read(bench.machines[at]?.replica.find('s')?.entry('n').cells(counter.id) as never).value).toBe(3)
      const items = list.read(bench.machines[at]?.replica.find('s')?.entry('l').cells(list.id) as never).value
      expect(items).toEqual(['a', 'b', 'c', 'd', 'e', 'f'])
    }
  }
})

test('a member with the highest possible generation disconnects nobody', () => {
  for (const kind of ['ended', 'spaces'] as const) {
    const bench = new Bench()
    const [first, second] = [bench.add(), bench.add()]
    const last = Number.MAX_SAFE_INTEGER
    const told = { name: 's', generation: last }
    const frame =
      kind === 'ended' ? { kind, spaces: [told] } : { kind, spaces: [{ ...told, id: spaceIdOf('s', last) }] }
    bench.say(1, 0, [frame])
    bench.passMs(1000)
    second.replica.deleteSpace('s')
    set(bench, 1, 'k', 1)
    bench.passMs(3000)
    expect([first, second].map(({ links }) => [...links.peers].length)).toEqual([1, 1])
    expect(valueAt(bench, 0, 'k')).toBe(1)
  }
})

test('[FL17] a node that once deleted its own space of the same name does not end that of the fleet, now or later', () => {
  for (const isUsedAgain of [false, true]) {
    const bench = new Bench()
    const [first, second, alone] = [bench.add(), bench.add(), bench.add({ join: [] })]
    set(bench, 0, 'k', 'of the fleet')
    set(bench, 2, 'k', 'his own')
    alone.replica.deleteSpace('s')
    if (isUsedAgain) set(bench, 2, 'k', 'his own again')
    bench.feed(2, { kind: 'found', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    // Nor does it end for nodes that hear of it indirectly.
    bench.add({ join: ['node-2'] })
    bench.passMs(3000)
    expect([first, second].map(({ replica }) => replica.find('s')?.generation)).toEqual([1, 1])
    expect([0, 1].map((at) => valueAt(bench, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
    if (isUsedAgain) expect(valueAt(bench, 2, 'k')).toBe('his own again')
    // Both sides report the other once. A node without a space of that name only deleted it.
    bench.passMs(30_000)
    const apart = bench.outputs.flatMap(({ at, output }) =>
      output.kind === 'event' && output.event.kind === 'failed' ? [`${at} ${output.event.code}`] : [],
    )
    const sides = isUsedAgain ? [0, 0, 1, 1, 2, 2, 3, 3] : [0, 1]
    expect(apart.sort()).toEqual(sides.map((at) => `${at} space_apart`))
    const [one, other] = [second, alone].map(({ replica }) => replica.origin.slice(0, 16))
    expect(second.news.apart(second.replica.open('s'))).toContain(other)
    if (isUsedAgain) expect(alone.news.apart(alone.replica.open('s'))).toContain(one)
  }
})

test('[FL17] after the older of two separate spaces is deleted by hand, all nodes share the next one', () => {
  for (const isUsedAgain of [false, true]) {
    const bench = new Bench()
    const [first, second, alone] = [bench.add(), bench.add(), bench.add({ join: [] })]
    set(bench, 0, 'k', 'of the fleet')
    for (let times = 0; times < 3; times++) {
      set(bench, 2, 'k', 'his own')
      if (times < 2 || !isUsedAgain) alone.replica.deleteSpace('s')
    }
    bench.feed(2, { kind: 'found', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
    bench.passMs(30_000)
    expect(valueAt(bench, 0, 'k')).toBe('of the fleet')
    first.replica.deleteSpace('s')
    set(bench, 0, 'next', 1)
    bench.passMs(10_000)
    expect([0, 1, 2].map((at) => valueAt(bench, at, 'next'))).toEqual([1, 1, 1])
    expect([0, 1, 2].map((at) => valueAt(bench, at, 'k'))).toEqual(
      Array.from({ length: 3 }, () => (isUsedAgain ? 'his own' : undefined)),
    )
  }
})

test('[FL17] a new node that meets the fleet and such a node at once ends nothing either', () => {
  for (const isUsedAgain of [false, true]) {
    const bench = new Bench()
    bench.add()
    const alone = bench.add({ join: [] })
    set(bench, 0, 'k', 'of the fleet')
    set(bench, 1, 'k', 'his own')
    alone.replica.deleteSpace('s')
    if (isUsedAgain) set(bench, 1, 'k', 'his own again')
    bench.add({ join: ['node-0', 'node-1'] })
    bench.passMs(3000)
    expect([0, 2].map((at) => valueAt(bench, at, 'k'))).toEqual(['of the fleet', 'of the fleet'])
  }
})

test('nodes that found only each other behind a DNS name later join the others behind it', () => {
  const bench = new Bench()
  let step = 1
  bench.behind = (address, from) => (address === 'all' ? from ^ step : Number(address.slice(5)))
  for (let at = 0; at < 4; at++) bench.add({ join: at % 2 === 0 ? [] : ['all'] })
  const linked = (): number[] => bench.machines.map(({ links }) => [...links.peers].length)
  bench.passMs(10_000)
  expect(linked()).toEqual([1, 1, 1, 1])
  step = 2
  bench.passMs(60_000)
  expect(linked()).toEqual([3, 3, 3, 3])
  // Dialling the name again changes nothing if a known node, or this one, answers.
  const linkIds = (): number[][] => bench.machines.map(({ links }) => [...links.peers].map(({ link }) => link))
  const before = linkIds()
  for (step of [0, 1, 2]) bench.passMs(60_000)
  expect(linkIds()).toEqual(before)
  expect(bench.faults()).toEqual([])
})

test('a node that dials itself through its join address reports no fault; its copy is one', () => {
  const bench = new Bench()
  const first = bench.add({ join: ['all'] })
  bench.behind = (_, from) => from
  bench.passMs(10_000)
  expect(bench.faults()).toEqual([])
  const [node, incarnation] = [first.replica.origin.slice(0, 16), first.replica.origin.slice(16)]
  bench.add({ node, join: [] })
  bench.behind = (_, from) => 1 - from
  bench.passMs(10_000)
  expect(new Set(bench.faults())).toEqual(new Set(['0 self', '1 self']))
  // A copy of the memory of a running process has even the same incarnation.
  bench.skews[2] = 7
  bench.add({ node, incarnation, join: [] })
  bench.behind = (_, from) => 2 - from
  bench.passMs(10_000)
  expect(new Set(bench.faults())).toContain('2 self')
})

test('nodes that together hold more spaces than one can hold connect, and keep as many as they can', () => {
  const bench = new Bench()
  const [first, second] = [bench.add(), bench.add({ join: [] })]
  for (const { replica } of [first, second]) {
    replica.open('s')
    for (let i = 0; i < 600; i++) replica.open(`${replica.origin.slice(0, 16)}-${i}`)
  }
  bench.feed(0, { kind: 'found', node: second.replica.origin.slice(0, 16) as NodeId, address: 'node-1' })
  expect([first, second].map(({ replica }) => replica.spaces.length)).toEqual([limits.spaces, limits.spaces])
  expect(() => first.replica.open('one more')).toThrow(expect.objectContaining({ code: 'too_large' }))
  set(bench, 0, 'k', 1)
  expect(valueAt(bench, 1, 'k')).toBe(1)
  // Both report it once: a space that is not held here may have writes on a single disk.
  bench.passMs(30_000)
  const told = bench.outputs.flatMap(({ at, output }) =>
    output.kind === 'event' && output.event.kind === 'failed' ? [`${at} ${output.event.reason}`] : [],
  )
  expect(told).toHaveLength(2)
  for (const [at, { replica, links }] of [first, second].entries()) {
    const [other] = links.peers
    expect(other?.unheld.size).toBe(1201 - limits.spaces)
    const [name] = other?.unheld ?? []
    expect(told).toContainEqual(expect.stringMatching(`${at} 201 spaces of node ${other?.node} .* ${name} among them`))
    expect(replica.find(name ?? '')).toBeUndefined()
  }
})

test('budget rights are requested by the node that lacks them, and given only by one that has them', () => {
  const bench = new Bench()
  for (let i = 0; i < 2; i++) bench.add()
  const run = (at: number, name: string, args: Record<string, unknown>): void => {
    const { replica } = bench.machines[at] as Machine
    const operation = budget.operations[name]
    if (operation === undefined) throw new Error(`no ${name}`)
    const space = replica.open('s')
    replica.transact(space, { nowMs: bench.nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('b'), budget, operation, args),
    )
    bench.feed(at, { kind: 'local' })
  }
  run(0, 'grant', { amount: 1000 })
  const exceeded: unknown = expect.objectContaining({ code: 'budget_exceeded' })
  expect(() => run(1, 'spend', { amount: 400 })).toThrow(exceeded)
  bench.ask(1, 'b', 400)
  run(1, 'spend', { amount: 400 })
  expect(() => run(1, 'spend', { amount: 400 })).toThrow(exceeded)
  const { available, spent } = budget.read(
    bench.machines[0]?.replica.open('s').entry('b').cells(budget.id) as never,
  ).value
  expect({ available, spent }).toEqual({ available: 600, spent: 400 })
})

test('a budget can be spent completely, even if many nodes hold a part of it and need more at once', () => {
  const bench = new Bench()
  for (let i = 0; i < 8; i++) bench.add()
  const run = (at: number, name: 'grant' | 'spend', amount: number): void => {
    write(bench, at, 'b', budget, name, { amount })
    bench.feed(at, { kind: 'local' })
  }
  run(0, 'grant', 1000)
  for (let at = 1; at < 8; at++) bench.ask(at, 'b', 1)
  let spent = 0
  for (let times = 0; times < 40; times++) {
    for (let at = 0; at < 8; at++) {
      try {
        run(at, 'spend', 130)
        spent += 130
      } catch (error) {
        expect(error).toMatchObject({ code: 'budget_exceeded' })
        bench.ask(at, 'b', 130)
      }
    }
    bench.passMs(100)
  }
  expect(spent).toBe(910)
  // A request for more than there is does not block the others.
  bench.ask(0, 'b', 90)
  run(0, 'spend', 90)
})

test('a peer that requests rights all the time is answered at intervals, with one delta each', () => {
  const bench = new Bench()
  const one = bench.add()
  const space = one.replica.open('s')
  const grant = budget.operations['grant']
  if (grant === undefined) throw new Error('no grant')
  one.replica.transact(space, { nowMs: bench.nowMs, agent: 'a', reason: undefined }, (change) =>
    change.run(space.entry('b'), budget, grant, { amount: 1_000_000 }),
  )
  bench.feed(0, { kind: 'local' })
  bench.feed(0, { kind: 'opened', link: 99, outgoing: false })
  const node = '00000000000000ee' as NodeId
  const hello = {
    kind: 'hello',
    ...protocol,
    fleet: '00000000000000aa',
    node,
    incarnation: '00000000000000ff',
  } as const
  const say = (...frames: Frame[]): void => bench.feed(0, { kind: 'message', link: 99, bytes: encodePacket(frames) })
  say({ ...hello, nowMs: bench.nowMs, address: '' })
  const ask = {
    kind: 'rights-ask',
    space: space.id,
    key: 'b',
    to: originId(`${node}00000000000000ff`),
    amount: 1,
  } as const
  const written = (): number => space.logs.get(one.replica.origin)?.seq ?? 0
  say(...Array.from({ length: 500 }, () => ask))
  expect(written()).toBe(2)
  bench.passMs(1000)
  say(...Array.from({ length: 500 }, () => ask))
  expect(written()).toBe(3)
})

test('departed nodes are no longer compared with: each round greets a node that is there', () => {
  const bench = new Bench()
  for (let i = 0; i < 8; i++) bench.add()
  set(bench, 0, 'k', 1)
  for (let at = 2; at < 8; at++) bench.cut(at)
  bench.passMs(30_000)
  bench.outputs.length = 0
  for (let second = 0; second < 20; second++) {
    set(bench, 0, 'k', second)
    bench.passMs(1_000)
  }
  const greetings = bench.outputs.filter(({ at, output }) => {
    if (at !== 0 || output.kind !== 'send') return false
    return decodePacket(output.bytes).frames.some(({ kind }) => kind === 'greeting')
  })
  expect(greetings.length).toBeGreaterThan(12)
})

test('strangers, other fleets and clocks that are far off are refused with a reason', () => {
  const bench = new Bench()
  bench.add()
  bench.add({ fleet: '00000000000000bb' })
  expect(bench.faults()).toContain('0 fleet')
  const other = new Bench()
  other.add()
  other.skews[1] = 3_600_000
  other.add()
  expect(other.faults()).toContain('0 clock')
  const refusals = other.outputs.flatMap(({ output }) => (output.kind === 'fault' ? [output] : []))
  const [one, two] = ['0000000000000001', '0000000000000002']
  expect(refusals).toContainEqual(
    expect.objectContaining({
      node: two,
      address: 'node-1',
      what: `the clock of ${two} is 3600 s ahead of that of ${one}`,
    }),
  )
  set(other, 0, 'k', 1)
  expect(valueAt(other, 1, 'k')).toBeUndefined()
})

test('a copy that meets later writes of its original continues as another incarnation', () => {
  const bench = new Bench()
  bench.add()
  const original = bench.add()
  set(bench, 1, 'k', 'original')
  bench.cut(1)
  const copy = bench.add({ node: original.replica.origin.slice(0, 16), incarnation: original.replica.origin.slice(16) })
  expect(copy.replica.origin).not.toBe(original.replica.origin)
  bench.passMs(20_000)
  expect(valueAt(bench, 2, 'k')).toBe('original')
  set(bench, 2, 'k', 'copy')
  expect(valueAt(bench, 0, 'k')).toBe('copy')
})

test('[F1] two copies of one running memory are told apart by a common peer, and lose no data', () => {
  const bench = new Bench()
  const [other, original] = [bench.add(), bench.add()]
  const [node, incarnation] = [original.replica.origin.slice(0, 16), original.replica.origin.slice(16)]
  const twin = bench.add({ node, incarnation, join: ['node-0'] })
  expect(twin.replica.origin).toBe(original.replica.origin)
  set(bench, 1, 'of the original', 1)
  set(bench, 2, 'of the twin', 2)
  set(bench, 2, 'of the twin too', 3)
  bench.passMs(30_000)
  expect(original.replica.origin).not.toBe(twin.replica.origin)
  expect(other.replica.open('s').logs.get(`${node}${incarnation}` as OriginId)?.fork).toBeDefined()
  set(bench, 1, 'later', 4)
  set(bench, 2, 'later too', 5)
  bench.passMs(30_000)
  for (const at of [0, 1, 2]) {
    expect(
      ['of the original', 'of the twin', 'of the twin too', 'later', 'later too'].map((key) => valueAt(bench, at, key)),
    ).toEqual([1, 2, 3, 4, 5])
  }
  const settled = bench.outputs.filter(
    ({ output }) =>
      output.kind === 'event' &&
      output.event.kind === 'sync' &&
      output.event.event.kind === 'fork' &&
      output.event.event.settled,
  )
  expect(settled.map(({ at }) => at).toSorted((one, other) => one - other)).toEqual([0, 1, 2])
})

test('two nodes with copies of one directory are reported, connect in turns, and lose no data', () => {
  const bench = new Bench()
  bench.add()
  bench.add()
  const node = bench.add().replica.origin.slice(0, 16)
  bench.add({ node, incarnation: 'cccccccccccccccc', join: ['node-0', 'node-1'] })
  const before = bench.outputs.length
  bench.passMs(60_000)
  const since = bench.outputs.slice(before)
  expect(since.filter(({ output }) => output.kind === 'dial').length).toBeLessThan(100)
  const told = since.flatMap(({ output }) => (output.kind === 'fault' && output.code === 'twice' ? [output.what] : []))
  expect(told).toContain(`${node} runs twice: from a copy of its directory too, at node-3`)
  set(bench, 2, 'of the original', 1)
  set(bench, 3, 'of the copy', 2)
  bench.passMs(30_000)
  for (const at of [0, 1, 2, 3]) {
    expect(['of the original', 'of the copy'].map((key) => valueAt(bench, at, key))).toEqual([1, 2])
  }
})

test('invalid packets, and frames before a hello, are faults without other consequences', () => {
  const bench = new Bench()
  const machine = bench.add()
  for (const bytes of [
    new Uint8Array([0xc1]),
    new Uint8Array(100).fill(0x91),
    encodePacket([{ kind: 'nack', seq: 1 }]),
  ]) {
    bench.feed(0, { kind: 'opened', link: 99, outgoing: false })
    const out = machine.handle({ kind: 'message', link: 99, bytes }, bench.nowMs)
    expect(out.map(({ kind }) => kind)).toContain('fault')
    bench.feed(0, { kind: 'closed', link: 99 })
  }
})

test('a member with an address that is too long is ignored and not passed on', () => {
  const bench = new Bench()
  for (let i = 0; i < 3; i++) bench.add()
  const [node, incarnation] = ['00000000000000ee' as NodeId, '00000000000000ef']
  const address = `a${'😀'.repeat(190)}`
  const hello = {
    kind: 'hello',
    ...protocol,
    fleet: '00000000000000aa',
    node,
    incarnation,
    nowMs: bench.nowMs,
    address,
  }
  bench.feed(0, { kind: 'opened', link: 99, outgoing: false })
  bench.feed(0, { kind: 'message', link: 99, bytes: encodePacket([hello as Frame, { kind: 'spaces', spaces: [] }]) })
  // It does not answer, so the other members are asked to probe it.
  bench.passMs(5_000)
  expect(bench.machines[0]?.membership.member(node)).toMatchObject({ address: '', state: 'suspect' })
})

test('pulled deltas fit a packet, even if the largest possible one follows small ones', () => {
  const bench = new Bench()
  const first = bench.add()
  bench.add()
  for (const lengths of [[60_000], [5_465], [250_000, 250_000, 250_000, 232_971]]) {
    const space = first.replica.open('s')
    const { set: operation } = register.operations
    first.replica.transact(space, { nowMs: bench.nowMs, agent: 'a', reason: undefined }, (change) => {
      for (const [at, length] of lengths.entries()) {
        const value = `${space.history.log(first.replica.origin).seq}`.repeat(length)
        if (operation !== undefined) change.run(space.entry(`${at}`), register, operation, { value })
      }
    })
    bench.feed(0, { kind: 'local' })
  }
  const { id, logs } = first.replica.open('s')
  const { origin } = first.replica
  const sizes = [1, 2, 3].map((seq) => logs.get(origin)?.entry(seq)?.body.length)
  expect(sizes).toEqual([60_035, 5_500, limits.deltaBytes])
  bench.say(1, 0, [{ kind: 'pull', space: id, after: [{ origin, seq: 0 }], graft: false }])
  expect(bench.faults()).toEqual([])
})

test('a clock that is set back delays no timer, and greetings carry the wall time', () => {
  const bench = new Bench()
  const one = bench.add({ roster: ['00000000000000ff' as NodeId] })
  set(bench, 0, 'k', 'lacks who is away')
  bench.skews[0] = 30_000
  bench.passMs(6000)
  bench.skews[0] = -20_000
  bench.feed(0, { kind: 'timer' })
  expect(one.blockers.map(({ ageMs }) => ageMs >= 0)).toEqual([true])
  expect(one.wakeAt).toBeLessThan(bench.nowMs + (bench.skews[0] ?? 0) + 5_001)
  bench.add()
  bench.passMs(3000)
  set(bench, 0, 'k', 'still here')
  expect(valueAt(bench, 1, 'k')).toBe('still here')
  expect(bench.faults()).toEqual([])
})

test('after the clock was set back, deltas from catch-up are applied at the wall time', () => {
  const bench = new Bench()
  const other = bench.add()
  set(bench, 0, 'k', 1)
  bench.add({ join: [] })
  bench.skews[1] = -30_000
  bench.feed(1, { kind: 'found', node: other.replica.origin.slice(0, 16) as NodeId, address: 'node-0' })
  bench.passMs(1000)
  const applied = bench.outputs.flatMap(({ at, output }) =>
    at === 1 && output.kind === 'applied' ? [output.nowMs] : [],
  )
  expect(applied).toHaveLength(1)
  expect(applied[0]).toBeLessThan(bench.nowMs - 29_000)
})

test('[FL17] new nodes with any deletions of their own end no space of the fleet: only the fleet does, and then for all', () => {
  for (const seed of seeds(12, 60)) {
    const random = prng(seed)
    const bench = new Bench()
    const story: string[] = []
    const told = (what: string): number => story.push(what)
    const fleet = 2 + random.below(2)
    for (let at = 0; at < fleet; at++) bench.add()
    set(bench, 0, 'k', 'of the fleet')
    for (let at = fleet; at <= fleet + random.below(3); at++) {
      const { replica } = bench.add({ join: [] })
      for (let times = random.below(4); times >= 0; times--) {
        set(bench, at, 'k', `of ${at}`)
        if (random.below(2) === 0) continue
        told(`${at} deletes his own`)
        replica.deleteSpace('s')
        bench.feed(at, { kind: 'local' })
      }
    }
    for (let step = 0; step < 12; step++) {
      const [from, to] = [random.below(bench.machines.length), random.below(bench.machines.length)]
      const what = random.below(6)
      if (what === 0 && bench.machines.length < 8) {
        told(`${bench.machines.length} comes to ${from} and ${to}`)
        bench.add({ join: [`node-${from}`, `node-${to}`] })
      } else if (what === 1) {
        told(`${from} is cut off`)
        bench.cut(from)
      } else if (what === 2) {
        told(`${from} is back`)
        bench.mend(from)
      } else if (what === 3) {
        told('time goes by')
        bench.passMs(100 * random.below(100))
      } else if (from !== to) {
        told(`${from} meets ${to}`)
        const node = bench.machines[to]?.replica.origin.slice(0, 16) as NodeId
        bench.feed(from, { kind: 'found', node, address: `node-${to}` })
      }
    }
    const meet = (): void => {
      for (const at of bench.machines.keys()) bench.mend(at)
      bench.passMs(40_000)
    }
    const all = (): unknown[] => bench.machines.map((_, at) => valueAt(bench, at, 'k'))
    meet()
    const before = all()
    expect(new Set(before.slice(0, fleet)), `seed ${seed}: ${story.join(', ')}`).toEqual(new Set([before[0]]))
    expect(before[0], `seed ${seed}: ${story.join(', ')}`).toBeDefined()
    const away = 1 + random.below(fleet - 1)
    bench.cut(away)
    bench.machines[0]?.replica.deleteSpace('s')
    bench.feed(0, { kind: 'local' })
    meet()
    const after = all().filter((value) => value === before[0])
    expect(after, `seed ${seed}: ${story.join(', ')}, ${away} is away when it ends`).toEqual([])
  }
})

test('[M22] a node that was suspended settles nothing by its old knowledge: a person may have decided meanwhile', () => {
  const bench = new Bench()
  const [one, two, asleep] = [bench.add(), bench.add(), bench.add()]
  asleep.replica.cut.roster = [one, two].map(({ replica }) => nodeOf(replica.origin) as NodeId)
  const policies = [{ name: 'late', settle: 'keep-last', afterMs: 30_000 }] as const
  const space = one.replica.open('s')
  one.conflicts.of(space).declare(declareRules([{ rule: 'field' }], 1, { policies }), bench.nowMs, 'owner')
  bench.passMs(3_000)
  for (const at of [0, 2]) {
    for (let key = 0; key < 12; key++) write(bench, at, `k-${key}`, record, 'set', { fields: { status: at } })
  }
  bench.passMs(5_000)
  const ids = new Set(
    bench.outputs.flatMap(({ output }) =>
      output.kind === 'event' && output.event.kind === 'conflict' ? [output.event.event.id] : [],
    ),
  )
  expect(ids.size).toBe(12)
  bench.stopped.set(2, [])
  bench.passMs(20_000)
  for (const id of ids) {
    const { branches, revision } = one.conflicts.cases(space).evidence(id, bench.nowMs) as Conflict
    const choice = { kind: 'pick', branch: branches[0]?.dot as Dot } as const
    one.conflicts.cases(space).resolve(id, { choice, revision, agent: 'ada', reason: 'asked' }, bench.nowMs)
  }
  bench.passMs(20_000)
  bench.goOn(2)
  bench.passMs(30_000)
  const there = asleep.replica.open('s')
  const all = [...ids].map((id) => asleep.conflicts.cases(there).evidence(id, bench.nowMs))
  expect(all.filter((known) => known?.state !== 'settled' || known.decisions.length !== 1)).toEqual([])
})
