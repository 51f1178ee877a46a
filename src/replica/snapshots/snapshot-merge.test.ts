/** The rows of a snapshot that is being merged. */
import { expect, test } from 'vitest'
import { State } from '../../../test/support/crdt/state.test-model.ts'
import { register } from '../../crdt/types/register.ts'
import { LeafRanges, SnapshotStaging, chunkKey } from './snapshot-merge.ts'
import type { Replica } from '../replica.ts'
import { MapRows, commit, openReplica } from '../../../test/support/replica/rows.test-kit.ts'

test('a snapshot can be staged before the last rows of the previous one are deleted', () => {
  const rows = new MapRows()
  const replica = openReplica(rows)
  const space = replica.open('s')
  const cells = new State().encode()
  const stage = (): void => {
    space.staging = new SnapshotStaging(space.number)
    space.staging.add(cells)
    space.touch()
  }
  stage()
  commit(replica, rows)
  const seal = { mine: new Map(), theirs: new Map(), ranges: new LeafRanges(new Uint8Array(0)), lastKeys: ['k'] }
  space.commitSnapshot({ ...seal, expectedSum: undefined, rule: 'join' }, [])
  space.entry('k')
  commit(replica, rows)
  space.snapshotMerge?.feed(['k'], true)
  expect(space.snapshotMerge?.advance(1)).toBe(true)
  space.finishSnapshotMerge()
  stage()
  commit(replica, rows)
  expect(rows.get(chunkKey(space.number, 0))).toEqual(cells)
})

test('a conflict that begins while cells are reconciled stays, also after a restart', () => {
  const rows = new MapRows()
  const [replica, peer] = [openReplica(rows), openReplica(new MapRows(), 'b'.repeat(16))]
  const write = (into: Replica, value: string, nowMs: number): void => {
    const space = into.open('s')
    into.transact(space, { nowMs, agent: 'a', reason: undefined }, (change) =>
      change.run(space.entry('k'), register, register.operations['set'] as never, { value }),
    )
  }
  write(replica, 'older', 1_000)
  write(peer, 'newer', 2_000)
  const space = replica.open('s')
  const seen = new Map(space.vector)
  space.staging = new SnapshotStaging(space.number)
  // The peer is missing the entry.
  const seal = {
    mine: seen,
    theirs: seen,
    ranges: new LeafRanges(new Uint8Array(0)),
    lastKeys: [],
    expectedSum: undefined,
  }
  space.commitSnapshot({ ...seal, rule: 'reconcile' }, [])
  space.entry('k')
  const { body = new Uint8Array(0) } = peer.open('s').logs.get(peer.origin)?.entry(1) ?? {}
  replica.receive(space, { origin: peer.origin, seq: 1 }, body, 2_000)
  commit(replica, rows)
  expect(space.entry('k').siblings()).toHaveLength(2)
  expect(openReplica(rows).open('s').entry('k').siblings()).toHaveLength(2)
})
