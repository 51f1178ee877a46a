import { expect, test } from 'vitest'
import { set, TestCluster, valueAt } from '../../../test/support/machine/machine.test-kit.ts'
import { maxAheadMs } from '../../crdt/hybrid-clock.ts'
import { decodePacket } from '../../wire/codec.ts'
import type { MemberStanding, NodeId } from '../../wire/frame-types.ts'
import { firstRollCallSeq } from './input-output.ts'
import type { Machine } from './machine.ts'
import { wireLimits } from '../../base/wire-limits.ts'

/** The id of the machine with this index. */
const idOf = (index: number): NodeId => (index + 1).toString(16).padStart(16, '0') as NodeId
const membersOf = ({ membership }: Machine): NodeId[] => [...membership.members()].map(({ node }) => node)

/** Lets time pass, and returns the addresses that are dialled meanwhile. */
function dialledWithin(cluster: TestCluster, ms: number): string[] {
  cluster.outputs.length = 0
  cluster.advanceMs(ms)
  return [...new Set(cluster.outputs.flatMap(({ output }) => (output.kind === 'dial' ? [output.address] : [])))].sort()
}

function forget(cluster: TestCluster, at: number, node: NodeId): void {
  cluster.machines[at]?.retired.retire(node, '', cluster.nowMs)
  cluster.feed(at, { kind: 'local' })
}

let lastRound = firstRollCallSeq

/** Calls the roll on the first node, and returns its successors for the space `s`. */
function successors(cluster: TestCluster): NodeId[] {
  const machine = cluster.machines[0] as Machine
  const space = machine.replica.open('s')
  const dots = [...space.vector].map(([origin, seq]) => ({ origin, seq }))
  cluster.execute(0, machine.handle({ kind: 'ping', nodes: membersOf(machine), seq: ++lastRound }, cluster.nowMs))
  cluster.execute(0, machine.handle({ kind: 'request-stored', space, vector: dots }, cluster.nowMs))
  cluster.advanceMs(100)
  return machine.successors.of(space, dots, lastRound)
}

/** Makes the first node send a record to the second. */
function sendRecord(cluster: TestCluster, record: Omit<MemberStanding, 'name'>): void {
  cluster.send(0, 1, [{ kind: 'retired', members: [{ ...record, name: '' }], uniqueName: '' }])
}

test('[FL18] a partitioned diskless member is dropped on every node, a host is not, and both return', () => {
  const cluster = new TestCluster()
  const hosts = [cluster.add(), cluster.add()]
  cluster.add({ isDiskless: true })
  cluster.add()
  cluster.advanceMs(2_000)
  for (const at of [2, 3]) cluster.partition(at)
  cluster.advanceMs(25_000)
  for (const host of hosts) expect(host.membership.member(idOf(2))?.state).toBe('dead')
  cluster.advanceMs(30_000)
  expect(hosts.map((host) => membersOf(host).toSorted())).toEqual([
    [idOf(1), idOf(3)],
    [idOf(0), idOf(3)],
  ])
  for (const at of [2, 3]) cluster.heal(at)
  cluster.advanceMs(30_000)
  for (const host of hosts) expect(host.membership.active()).toHaveLength(3)
})

test('[FL18] a node that joins is not sent the diskless members that have closed', () => {
  const cluster = new TestCluster()
  cluster.add()
  for (let at = 1; at <= 5; at++) {
    cluster.add({ isDiskless: true, join: ['node-0'] })
    cluster.advanceMs(200)
    cluster.feed(at, { kind: 'leave' })
    cluster.partition(at)
  }
  cluster.advanceMs(2_000)
  cluster.outputs.length = 0
  cluster.add({ join: ['node-0'] })
  const frames = cluster.outputs.flatMap(({ at, output }) =>
    at === 0 && output.kind === 'send' ? decodePacket(output.bytes).frames : [],
  )
  const list = frames.find((frame) => frame.kind === 'members')
  expect(list?.members.map(({ node }) => node)).toEqual([idOf(0)])
})

test('[FL20] a running member overrides its retirement', () => {
  const cluster = new TestCluster()
  for (let at = 0; at < 3; at++) cluster.add()
  cluster.advanceMs(2_000)
  for (const member of [1, 2]) forget(cluster, 0, idOf(member))
  for (const { retired } of cluster.machines)
    expect([retired.has(idOf(1)), retired.has(idOf(2))]).toEqual([false, false])
  expect(cluster.machines.map(({ retired }) => retired.all.length)).toEqual([2, 2, 2])
})

test('[FL19] more retirements than the limit end with the newest ones on every node', () => {
  const cluster = new TestCluster()
  const machines = [cluster.add(), cluster.add(), cluster.add()]
  cluster.advanceMs(2_000)
  cluster.partition(2)
  const count = wireLimits.retiredMembers + 20
  for (let at = 0; at < count; at++) {
    cluster.nowMs++
    forget(cluster, at % 3, idOf(100 + at))
  }
  cluster.heal(2)
  cluster.advanceMs(20_000)
  const newest = Array.from({ length: wireLimits.retiredMembers }, (_, at) => idOf(120 + at))
  for (const { retired } of machines) expect(retired.all.map(({ node }) => node).toSorted()).toEqual(newest)
})

test('[FL22] a leaving node is no successor, and accepts no deltas once sealed, until it stays after all', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add()
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(2_000)
  expect(successors(cluster)).toEqual([idOf(1)])

  cluster.feed(1, { kind: 'departure', stage: 'sealed' })
  expect(successors(cluster)).toEqual([])
  set(cluster, 0, 'k', 2)
  cluster.advanceMs(10_000)
  expect(valueAt(cluster, 1, 'k')).toBe(1)

  cluster.feed(1, { kind: 'departure', stage: 'none' })
  cluster.advanceMs(30_000)
  expect([successors(cluster), valueAt(cluster, 1, 'k')]).toEqual([[idOf(1)], 2])
})

test('[FL22] a leaving node is no successor even if the table is full of newer retirements', () => {
  const cluster = new TestCluster()
  const [{ retired }] = [cluster.add(), cluster.add()]
  set(cluster, 0, 'k', 1)
  cluster.advanceMs(2_000)
  const retireAhead = (at: number): void => retired.retire(idOf(100 + at), '', cluster.nowMs + 30_000)
  for (let at = 0; at < wireLimits.retiredMembers; at++) retireAhead(at)
  cluster.feed(0, { kind: 'local' })

  cluster.feed(1, { kind: 'departure', stage: 'announced' })
  expect([retired.has(idOf(1)), successors(cluster)]).toEqual([true, []])
  // The next record evicts that of the leaving node, which is the oldest.
  retireAhead(wireLimits.retiredMembers)
  expect([retired.has(idOf(1)), successors(cluster)]).toEqual([false, []])
})

test.each([
  ['the largest that is accepted', (nowMs: number) => nowMs + maxAheadMs],
  ['beyond the clock', () => 2 ** 52 - 1],
])('[FL20] a running member is not retired for long by a record whose version is %s', (_, versionAt) => {
  const cluster = new TestCluster()
  const machines = [cluster.add(), cluster.add(), cluster.add()]
  cluster.advanceMs(2_000)
  sendRecord(cluster, { node: idOf(2), version: versionAt(cluster.nowMs), isRetired: true })
  cluster.advanceMs(130_000)
  expect(machines.map(({ retired }) => retired.has(idOf(2)))).toEqual([false, false, false])
})

test('[FL19] [FL20] retirements made under a clock that was a year ahead spread, and can be overridden', () => {
  const cluster = new TestCluster()
  const machines = [cluster.add(), cluster.add()]
  cluster.advanceMs(2_000)
  const [running, lost] = [idOf(1), idOf(9)]
  for (const node of [running, lost]) machines[0]?.retired.retire(node, '', cluster.nowMs + 365 * 86_400_000)
  cluster.advanceMs(10_000)
  for (const { retired } of machines) expect([retired.has(running), retired.has(lost)]).toEqual([false, true])
})

test('[FL18] an epoch has not ended while a member that is not on the roster reports more of it', () => {
  const { replica } = new TestCluster().add()
  const { frontier, origin } = replica
  const { id } = replica.open('s')
  frontier.note(id, idOf(9), new Map([[origin, 2]]))
  expect([frontier.endsAt(id, origin, 1), frontier.endsAt(id, origin, 2)]).toEqual([false, true])
})

test('[FL18] a diskless member of the previous run is waited for until it has been absent for 30 s', () => {
  const cluster = new TestCluster()
  const { replica } = cluster.add({ formerDiskless: [idOf(9)] })
  const hasEnded = (): boolean => replica.frontier.endsAt(replica.open('s').id, replica.origin, 0)
  cluster.advanceMs(25_000)
  expect(hasEnded()).toBe(false)
  cluster.advanceMs(10_000)
  expect(hasEnded()).toBe(true)
})

test('[FL18] a diskless member that has closed is not dialled again', () => {
  const cluster = new TestCluster()
  cluster.add()
  cluster.add()
  cluster.add({ isDiskless: true })
  set(cluster, 2, 'k', 1)
  cluster.advanceMs(2_000)
  cluster.feed(2, { kind: 'leave' })
  cluster.partition(2)
  cluster.outputs.length = 0
  cluster.advanceMs(60_000)
  expect(cluster.outputs.filter(({ at, output }) => at !== 2 && output.kind === 'dial')).toEqual([])
})

test('an address from the previous run is dialled until its member is dropped or retired, unless it is still needed', () => {
  const cluster = new TestCluster()
  const knownAddresses = new Map([
    [idOf(5), 'node-5'],
    [idOf(6), 'node-6'],
    [idOf(7), 'node-7'],
    [idOf(8), 'node-8'],
    [idOf(9), 'node-8'],
  ])
  cluster.resolveAddress = () => 1
  cluster.partition(1)
  cluster.add({ join: ['node-7'], knownAddresses, formerDiskless: [idOf(5), idOf(7), idOf(9)] })
  expect(dialledWithin(cluster, 20_000)).toEqual(['node-5', 'node-6', 'node-7', 'node-8'])
  forget(cluster, 0, idOf(6))
  cluster.advanceMs(20_000)
  expect(dialledWithin(cluster, 60_000)).toEqual(['node-7', 'node-8'])
})
