import { describe, expect, test } from 'vitest'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { seeds } from '../../test/support/random-runs.ts'
import { rowsIn } from '../../test/support/replica/rows.test-kit.ts'
import { binaryString } from '../base/encoding/bytes.ts'
import { register } from '../crdt/types/register.ts'
import { table } from '../replica/rows/row-keys.ts'
import { chunkKey } from '../replica/snapshots/snapshot-merge.ts'
import { defaultSyncLimits, type SyncLimits } from './outputs-and-limits.ts'

const small = { cellBytes: 600, windowBytes: 1200, bootstrapSiblings: 20, bootstrapLogBytes: 0 }
const entries = 200
const { interruptedTimeoutMs } = defaultSyncLimits

/** The sender has a space. The other members are empty, and not linked. */
function fleetOf(members: number, limits: Partial<SyncLimits> = {}, seed = 1): [Fleet, Member, Member, Member] {
  const fleet = new Fleet({ members, limits: { ...small, ...limits }, seed })
  const [sender, joiner, other] = fleet.members as readonly [Member, Member, Member]
  for (let i = 0; i < entries; i++) sender.write(`k${i}`, register, 'set', { value: 'x'.repeat(100) })
  sender.prune()
  return [fleet, sender, joiner, other]
}

/** Returns the number of each chunk that has reached the member. */
function chunksTo(fleet: Fleet, { node }: Member): number[] {
  return fleet.sent.flatMap(({ to, frame }) => (to === node && frame.kind === 'snapshot-chunk' ? [frame.seq] : []))
}

function offersTo(fleet: Fleet, { node }: Member): number {
  return fleet.sent.filter(({ to, frame }) => to === node && frame.kind === 'snapshot-begin').length
}

function connect(fleet: Fleet, sender: Member, joiner: Member): void {
  fleet.link(sender, joiner)
  fleet.sendDigest(sender, joiner)
}

function fetchPart(fleet: Fleet, sender: Member, joiner: Member, chunks = 30): void {
  connect(fleet, sender, joiner)
  while (chunksTo(fleet, joiner).length < chunks) expect(fleet.step()).toBe(true)
}

function passWhileWriting(fleet: Fleet, writer: Member, seconds: number): void {
  for (let second = 0; second < seconds; second++) {
    writer.write(`k${second}`, register, 'set', { value: fleet.nowMs })
    fleet.pass(1000)
  }
}

/** Expects that the joiner has caught up from one snapshot, of which at most two windows arrived twice. */
function expectResumed(fleet: Fleet, joiner: Member): void {
  expect([differences(fleet), joiner.faults, joiner.events]).toEqual([[], [], []])
  const chunks = chunksTo(fleet, joiner)
  expect(offersTo(fleet, joiner)).toBe(1)
  expect(chunks.length - new Set(chunks).size).toBeLessThanOrEqual(6)
  expectNothingStaged(joiner)
}

function expectNothingStaged(member: Member): void {
  member.commit()
  expect([rowsIn(member.rows, table.staged), rowsIn(member.rows, table.snapshotMerge)]).toEqual([0, 0])
}

describe('[AE9] a transfer keeps what has arrived, while writes continue', () => {
  test.each(['closes the link', 'drops all frames'])('through a cut of a minute that %s', (cut) => {
    const [fleet, sender, joiner] = fleetOf(2)
    fetchPart(fleet, sender, joiner)
    if (cut === 'closes the link') fleet.unlink(sender, joiner)
    fleet.filter = () => false
    passWhileWriting(fleet, sender, 60)
    sender.replica.prune(fleet.nowMs + 1e9, { retentionMs: 0, retentionBytes: 0, maxBytes: Infinity })
    fleet.filter = () => true
    fleet.link(sender, joiner)
    fleet.pass(5000)
    expectResumed(fleet, joiner)
  })

  test('through a crash of the receiver at any step, also a second one', () => {
    let completeWhenRestarted = 0
    for (const seed of seeds(8, 60)) {
      const [fleet, sender, joiner] = fleetOf(2, {}, seed)
      fetchPart(fleet, sender, joiner)
      const isLastStaged = (): boolean => joiner.space.staging?.count === chunksTo(fleet, joiner).length && isLastSent()
      const isLastSent = (): boolean => fleet.frames('snapshot-chunk').some((frame) => 'last' in frame && frame.last)
      if (seed % 2 === 0) while (!isLastStaged()) fleet.step()
      if (seed % 4 === 0) {
        joiner.commit()
        completeWhenRestarted++
      }
      joiner.restart()
      passWhileWriting(fleet, sender, seed % 3 === 0 ? 0 : 20)
      fleet.link(sender, joiner)
      fleet.pass(fleet.random.below(8))
      joiner.restart()
      fleet.link(sender, joiner)
      fleet.pass(5000)
      expectResumed(fleet, joiner)
    }
    expect(completeWhenRestarted).toBeGreaterThan(0)
  })

  test('through a crash of a receiver that had a few cells before', () => {
    const [fleet, sender, joiner] = fleetOf(2)
    joiner.write('k1', register, 'set', { value: 'early' })
    fetchPart(fleet, sender, joiner)
    joiner.restart()
    fleet.link(sender, joiner)
    fleet.pass(5000)
    expect([differences(fleet), joiner.events, offersTo(fleet, joiner)]).toEqual([[], [], 1])
  })

  test('through a cut of a minute, if it sends only the difference', () => {
    const [fleet, sender, joiner] = fleetOf(2)
    connect(fleet, sender, joiner)
    fleet.pass(3000)
    fleet.unlink(sender, joiner)
    for (let i = 0; i < entries; i += 2) sender.write(`k${i}`, register, 'set', { value: 'y'.repeat(100) })
    sender.prune()
    fleet.sent.length = 0
    fetchPart(fleet, sender, joiner, 10)
    fleet.unlink(sender, joiner)
    passWhileWriting(fleet, joiner, 30)
    passWhileWriting(fleet, sender, 30)
    fleet.link(sender, joiner)
    fleet.pass(5000)
    expectResumed(fleet, joiner)
  })

  test('if another holder is back a few seconds before the sender', () => {
    const [fleet, sender, joiner, other] = fleetOf(3)
    connect(fleet, sender, other)
    fleet.pass(3000)
    fetchPart(fleet, sender, joiner)
    fleet.drop(joiner.node)
    passWhileWriting(fleet, sender, 60)
    connect(fleet, other, joiner)
    passWhileWriting(fleet, sender, 6)
    fleet.link(sender, joiner)
    fleet.pass(5000)
    expectResumed(fleet, joiner)
  })

  test('and meanwhile syncs with a peer that lacks the same data', () => {
    const [fleet, sender, joiner, other] = fleetOf(4, { bootstrapLogBytes: 10_000 })
    const holder = fleet.members[3] as Member
    connect(fleet, sender, holder)
    fleet.pass(3000)
    holder.prune()
    fetchPart(fleet, sender, joiner)
    fleet.unlink(sender, joiner)
    fleet.link(other, joiner)
    passWhileWriting(fleet, other, 15)
    fleet.pass(45_000)
    expect([joiner.space.catchingUp, joiner.read('k14', register)]).toEqual([false, other.read('k14', register)])
    // The partition heals, and the sender is not the first to return.
    connect(fleet, holder, joiner)
    fleet.pass(5000)
    fleet.link(sender, joiner)
    fleet.pass(10_000)
    expectResumed(fleet, joiner)
  })
})

test('[AE31] an interrupted transfer is set aside although the other peer has nothing to say', () => {
  const [fleet, sender, joiner, other] = fleetOf(3)
  fleet.link(other, joiner)
  fleet.pass(5000)
  fetchPart(fleet, sender, joiner)
  fleet.unlink(sender, joiner)
  fleet.pass(13_000)
  expect([joiner.space.catchingUp, joiner.space.staging?.count]).toEqual([false, 30])
})

describe('[AE31] an interrupted transfer starts over', () => {
  test('from another holder that has been linked for a few seconds', () => {
    const [fleet, sender, joiner, other] = fleetOf(3)
    connect(fleet, sender, other)
    fleet.pass(3000)
    fetchPart(fleet, sender, joiner)
    fleet.drop(sender.node)
    fleet.link(other, joiner)
    fleet.pass(14_000)
    expect(differences(fleet)).toEqual([])
    expectNothingStaged(joiner)
  })

  test('if another holder has supplied deltas that the snapshot covers', () => {
    const [fleet, sender, joiner, other] = fleetOf(3, { bootstrapLogBytes: 10_000 })
    other.write('early', register, 'set', { value: 1 })
    other.commit()
    const { origin } = other.replica
    const body = other.space.logs.get(origin)?.entry(1)?.body as Uint8Array
    sender.replica.receive(sender.space, { origin, seq: 1 }, body, fleet.nowMs)
    fetchPart(fleet, sender, joiner)
    fleet.unlink(sender, joiner)
    fleet.link(other, joiner)
    fleet.pass(15_000)
    expect(joiner.read('early', register)).toBe(1)
    expectNothingStaged(joiner)
  })

  test.each([
    ['the sender has restarted', (sender: Member) => sender.restart()],
    ['the receiver has lost chunks that it had acknowledged', (_: Member, joiner: Member) => dropChunks(joiner, 20)],
    ['a staged chunk is damaged', (_: Member, joiner: Member) => damageChunk(joiner, 3)],
  ])('if %s, and blames no peer', (_, fault) => {
    const [fleet, sender, joiner] = fleetOf(2)
    fetchPart(fleet, sender, joiner)
    joiner.commit()
    fault(sender, joiner)
    joiner.restart()
    fleet.link(sender, joiner)
    fleet.pass(15_000)
    expect([differences(fleet), joiner.faults, offersTo(fleet, joiner)]).toEqual([[], [], 2])
    expectNothingStaged(joiner)
  })

  function dropChunks({ rows, space }: Member, from: number): void {
    for (let number = from; number < entries; number++) rows.rows.delete(binaryString(chunkKey(space.number, number)))
  }

  function damageChunk({ rows, space }: Member, number: number): void {
    rows.rows.set(binaryString(chunkKey(space.number, number)), Uint8Array.of(1, 2, 3))
  }
})

describe('[AE32] what is kept for an absent peer is bounded', () => {
  test('in time, on both sides, and forces no checkpoints', () => {
    const [fleet, sender, joiner] = fleetOf(2)
    fetchPart(fleet, sender, joiner)
    joiner.restart()
    fleet.pass(interruptedTimeoutMs - 2000)
    expect([sender.scans.size, sender.space.history.pins.size, joiner.space.catchingUp]).toEqual([1, 1, true])
    expect([sender.sync.awaitsStore, joiner.sync.awaitsStore]).toEqual([false, false])
    fleet.pass(4000)
    expect([sender.scans.size, sender.space.history.pins.size, joiner.space.catchingUp]).toEqual([0, 0, false])
    expectNothingStaged(joiner)
  })

  test('in number, and keeps no other node from joining', () => {
    const [fleet, sender] = fleetOf(6, { maxSnapshotSenders: 1, maxInterruptedSenders: 2 })
    const joiners = fleet.members.slice(1)
    for (const joiner of joiners) {
      fetchPart(fleet, sender, joiner, 3)
      fleet.drop(joiner.node)
      fleet.pass(100)
    }
    expect([sender.scans.size, sender.space.history.pins.size]).toEqual([3, 3])
    for (const joiner of joiners.toReversed()) {
      fleet.link(sender, joiner)
      fleet.pass(5000)
    }
    expect(differences(fleet)).toEqual([])
    expect(joiners.map((joiner) => offersTo(fleet, joiner))).toEqual([2, 2, 1, 1, 1])
  })
})
