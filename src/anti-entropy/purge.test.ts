/**
 * Purges during lost links, crashes, pruned logs and snapshots. Purged values are in no row, and all replicas
 * converge.
 */
import { describe, expect, test } from 'vitest'
import { binaryString } from '../base/encoding/bytes.ts'
import { covers, type Dot } from '../crdt/version-vector.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { purgeKey, purgeType, type Purge } from '../replica/erasure/purge-record.ts'
import { beginPurge, purgeLog } from '../replica/erasure/purge.ts'
import { bodyOf } from '../../test/support/replica/rows.test-kit.ts'
import { Fleet, differences, startMs, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { seeds, sized } from '../../test/support/random-runs.ts'

const keys = ['register', 'record']

function purgesAt(member: Member): readonly Purge[] {
  return keys.flatMap((key) => purgeType.read(member.space.entry(purgeKey(key)).cells(purgeType.id)).value.purges)
}

/** Executes the purges as a node does, step by step. */
function carryOut(member: Member): void {
  for (const purge of purgesAt(member)) {
    member.commit()
    for (const _changed of purgeLog(member.space, purge)) member.commit()
    member.commit()
  }
}

function begin(member: Member, key: string, nowMs: number): void {
  beginPurge(member.replica, member.space, key, [], { nowMs, agent: 'agent-7', reason: 'leaked' })
}

/** Secrets that a purge covers but that are still in the member's rows. */
function leftAt(member: Member, fleet: Fleet): string[] {
  const purges = purgesAt(member)
  const isCovered = (dot: Dot, key: string): boolean =>
    purges.some((purge) => purge.keys.includes(key) && covers(purge.upTo, dot))
  const purged = fleet.written.flatMap((delta) =>
    delta.writes.filter(({ key }) => keys.includes(key) && isCovered(delta, key)).flatMap(({ value }) => value ?? []),
  )
  const rows = [...member.rows.rows.values()].map((row) => binaryString(row)).join('\u0000')
  return purged.map((value) => binaryString(value)).filter((value) => value.length > 12 && rows.includes(value))
}

function story(seed: number): { purged: number; below: number } {
  const limits = {
    cellBytes: 500,
    windowBytes: 1500,
    chunkBytes: 400,
    bootstrapSiblings: 10,
    ...(seed % 2 === 0 ? { stepCells: 1 + (seed % 7) } : {}),
  }
  const fleet = new Fleet({ members: 3, limits, seed, pageRows: 1 + (seed % 9) })
  const { random, members } = fleet
  fleet.linkAll()
  let secrets = 0
  const two = (): [Member, Member] => {
    const [one, other] = [random.pick(members), random.pick(members)]
    return one === other ? two() : [one, other]
  }
  for (let step = 0; step < 400; step++) {
    const dice = random.below(100)
    const member = random.pick(members)
    const key = random.pick(keys)
    if (dice < 12) member.write('register', register, 'set', { value: `secret ${seed} number ${secrets++}.` })
    else if (dice < 20) {
      const fields = { [`f${random.below(3)}`]: `secret ${seed} of a field ${secrets++}.` }
      member.write('record', record, 'set', { fields })
    } else if (dice < 36) member.write(`c${random.below(9)}`, counter, 'incr', { by: random.below(9) })
    else if (dice < 40) begin(member, key, fleet.nowMs)
    else if (dice < 48) carryOut(member)
    else if (dice < 76) for (let steps = random.below(12); steps > 0; steps--) fleet.step()
    else if (dice < 81) fleet.unlink(...two())
    else if (dice < 86) fleet.link(...two())
    else if (dice < 88) member.prune()
    else if (dice < 91) {
      if (member.unsaved) member.commit()
      member.restart()
    } else {
      fleet.nowMs += random.below(2000)
      for (const member of members) {
        if (member.sync.wakeAt <= fleet.nowMs) member.sync.timer(fleet.nowMs)
        fleet.collect(member)
      }
    }
  }
  fleet.linkAll()
  for (const member of members) fleet.collect(member)
  fleet.pass(120_000)
  for (const member of members) carryOut(member)
  fleet.pass(10_000)
  expect(differences(fleet)).toEqual([])
  expect(members.flatMap(({ faults }) => faults)).toEqual([])
  for (const member of members) expect(leftAt(member, fleet)).toEqual([])
  // This also holds after a restart.
  for (const member of members) member.restart()
  expect(differences(fleet)).toEqual([])
  return { purged: purgesAt(members[0] as Member).length, below: fleet.frames('snapshot-request').length }
}

describe('purging', () => {
  test('[PU2] in random runs no purged value is left and all replicas are equal', () => {
    const sums = { purged: 0, below: 0 }
    for (const seed of seeds(6, 112)) {
      try {
        const { purged, below } = story(seed)
        sums.purged += purged
        sums.below += below
      } catch (error) {
        throw new Error(`seed ${seed}`, { cause: error })
      }
    }
    expect(sums.purged).toBeGreaterThan(sized(3, 112))
    expect(sums.below).toBeGreaterThan(sized(3, 112))
  })

  test('[PU3] a node that is missing a purged delta takes a snapshot and never receives the value', () => {
    const fleet = new Fleet({ members: 2 })
    const [a, b] = fleet.members as [Member, Member]
    a.write('c', counter, 'incr', { by: 1 })
    fleet.link(a, b)
    fleet.sendDigest(b, a)
    fleet.pass(10_000)
    fleet.unlink(a, b)
    a.write('register', register, 'set', { value: 'a secret that leaked' })
    a.write('c', counter, 'incr', { by: 2 })
    const { origin } = a.replica
    const original = bodyOf(a.space, origin, 2).slice()
    begin(a, 'register', startMs)
    carryOut(a)
    const log = a.space.logs.get(origin)
    expect(log?.entry(2)).toBeUndefined()
    expect(log?.entryOrRemainder(2)).toMatchObject({ isPurged: true })
    expect([0, 1, 2, 3].map((seq) => log?.chainHashAt(seq)?.length)).toEqual([8, 8, 8, 8])
    const sent: string[] = []
    fleet.filter = ({ frame }) => {
      sent.push(
        frame.kind === 'deltas'
          ? frame.runs.flatMap(({ bodies }) => bodies.map((body) => binaryString(body))).join()
          : frame.kind,
      )
      return true
    }
    fleet.link(a, b)
    fleet.sendDigest(b, a)
    fleet.pass(60_000)
    expect(differences(fleet)).toEqual([])
    expect(sent).toContain('snapshot-chunk')
    expect(sent.join()).not.toContain('leaked')
    expect(b.read('c', counter)).toBe(3)
    // A late copy of the delta itself counts as known, and not as a fork.
    expect(a.replica.receive(a.space, { origin, seq: 2 }, original, startMs)).toBe('known')
    expect(b.replica.receive(b.space, { origin, seq: 2 }, original, startMs)).toBe('known')
  })
})
