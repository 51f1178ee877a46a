import { expect, test } from 'vitest'
import { limits } from '../../base/limits.ts'
import { originId } from '../../crdt/version-vector.ts'
import { winsKey } from '../../crdt/wins.ts'
import { purgeKey, purgeType } from './purge-record.ts'
import { journalKey, versionsKey } from '../../crdt/types/text/text-sidecars.ts'
import { beginPurge } from './purge.ts'
import { MapRows, openReplica } from '../../../test/support/replica/rows.test-kit.ts'

test('a purge names everything that was seen, however many origins a space has, and the next one replaces it', () => {
  const replica = openReplica(new MapRows())
  const space = replica.open('s')
  const fill = (upTo: number): void => {
    while (space.vector.size < upTo) {
      space.vector.set(originId(`f${space.vector.size.toString(16).padStart(31, '0')}`), 1 + space.vector.size)
    }
  }
  const purge = () => {
    const seen = new Map(space.vector)
    beginPurge(replica, space, 'k', [], { nowMs: 1_800_000_000_000, agent: 'a', reason: undefined })
    const { purges } = purgeType.read(space.entry(purgeKey('k')).cells(purgeType.id)).value
    expect(purges).toHaveLength(1)
    expect(purges[0]?.keys).toEqual(['k', journalKey('k'), versionsKey('k'), winsKey('k')])
    expect(purges[0]?.upTo).toEqual(seen)
  }
  purge()
  fill(3)
  purge()
  fill(limits.spaceOrigins)
  purge()
  for (const origin of [...space.vector.keys()].slice(100)) space.vector.delete(origin)
  purge()
  expect([...space.entry(purgeKey('k')).cells(purgeType.id).all()]).toHaveLength(1)
})
