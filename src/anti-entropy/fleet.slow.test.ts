// @module-tag nightly
import { describe, expect, test } from 'vitest'
import type { Prng } from '../base/prng.ts'
import { counter } from '../crdt/types/counter.ts'
import { record } from '../crdt/types/record.ts'
import { register } from '../crdt/types/register.ts'
import { set } from '../crdt/types/set.ts'
import type { Frame } from '../wire/frame-types.ts'
import { omittedHeaderBytes } from './cell-blocks.ts'
import { Fleet, differences, type Member } from '../../test/support/anti-entropy/fleet.test-kit.ts'
import { seeds } from '../../test/support/random-runs.ts'

function change(chance: Prng, member: Member): void {
  const key = `k${chance.below(30)}`
  const dice = chance.below(10)
  if (dice < 4) member.write(`r${key}`, register, 'set', { value: chance.below(1000) })
  else if (dice < 6) member.write(`c${key}`, counter, 'incr', { by: chance.below(9) })
  else if (dice === 6) member.write(`f${key}`, record, 'set', { fields: { [`f${chance.below(3)}`]: chance.below(5) } })
  else if (dice === 7) {
    const values = Array.from({ length: chance.below(40) }, () => `${chance.below(300)}`.repeat(20))
    member.write(`s${chance.below(2)}`, set, chance.chance(0.6) ? 'add' : 'remove', { values })
  } else member.remove(`${chance.pick(['r', 'c', 'f', 's'])}${chance.chance(0.2) ? chance.below(2) : key}`)
}

/** Random writes, lost links, crashes, pruned logs and commits, followed by a quiet phase. Returns the delivered frames. */
function story(seed: number): Frame[] {
  const limits = {
    cellBytes: 500,
    windowBytes: 1500,
    chunkBytes: 400,
    bootstrapSiblings: 10,
    blockBytes: 200,
    ...(seed % 5 === 0 ? { maxBlocks: 10 } : {}),
    ...(seed % 2 === 0 ? { stepCells: 1 + (seed % 7) } : {}),
  }
  const fleet = new Fleet({ members: 3, limits, seed, pageRows: 1 + (seed % 9) })
  const { random, members } = fleet
  fleet.linkAll()
  const two = (): [Member, Member] => {
    const [one, other] = [random.pick(members), random.pick(members)]
    return one === other ? two() : [one, other]
  }
  for (let step = 0; step < 600; step++) {
    const dice = random.below(100)
    if (dice < 40) change(random, random.pick(members))
    else if (dice < 75) for (let steps = random.below(12); steps > 0; steps--) fleet.step()
    else if (dice < 80) fleet.unlink(...two())
    else if (dice < 86) fleet.link(...two())
    else if (dice < 89) random.pick(members).prune()
    else if (dice < 91) {
      const member = random.pick(members)
      // A crash may lose uncommitted writes, but the oracle would not know which.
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
  expect(differences(fleet)).toEqual([])
  expect(
    members.flatMap(({ node, events }) =>
      events.map((event) => `${node} ${event.kind} ${JSON.stringify({ ...event, space: 0 })}`),
    ),
  ).toEqual([])
  expect(members.flatMap(({ faults }) => faults)).toEqual([])
  return fleet.sent.map(({ frame }) => frame)
}

describe('three nodes', () => {
  test('[AE14] three nodes match the reference model after random losses, partitions, pruning and crashes', () => {
    const reached = { matchedBlocks: 0, voidLists: 0 }
    for (const seed of seeds(15, 325)) {
      try {
        for (const frame of story(seed)) {
          if (frame.kind === 'snapshot-blocks' && frame.isVoid) reached.voidLists++
          if (frame.kind === 'snapshot-chunk' && frame.omitted?.subarray(omittedHeaderBytes).some(Boolean) === true)
            reached.matchedBlocks++
        }
      } catch (error) {
        throw new Error(`seed ${seed}`, { cause: error })
      }
    }
    expect(Math.min(reached.matchedBlocks, reached.voidLists)).toBeGreaterThan(0)
  })
})
