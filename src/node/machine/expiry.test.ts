import { expect, test, vi } from 'vitest'
import { Fleet, type Member } from '../../../test/support/anti-entropy/fleet.test-kit.ts'
import { requireOperation } from '../../crdt/types/all-types.ts'
import { log } from '../../crdt/types/log.ts'
import { spaceRange, table } from '../../replica/rows/row-keys.ts'
import { Expiry } from './expiry.ts'

test('[AE21] expiry leaves a large entry alone until a snapshot is merged into it', () => {
  const fleet = new Fleet({ members: 2, limits: { stepCells: 100, cellBytes: 2000, bootstrapSiblings: 20 } })
  const [a, b] = fleet.members as readonly [Member, Member]
  const items = Array.from({ length: 600 }, (_, at) => `${at}`.padEnd(100, '.'))
  const { replica, space, rows } = b
  replica.transact(space, { nowMs: fleet.nowMs, agent: 'ada', reason: undefined }, (change) =>
    change.run(space.entry('talk'), log, requireOperation(log, 'append'), { values: ['brief'] }, 1000),
  )
  b.commit()
  // The merge is busy with the first entry when the value expires.
  for (const key of ['earlier', 'talk']) a.write(key, log, 'append', { values: items })
  a.prune()
  fleet.linkAll()
  fleet.sendDigest(a, b)
  while (space.snapshotMerge === undefined) if (!fleet.step()) throw new Error('the fleet came to rest')

  const expiry = new Expiry({ node: b.node, replica, holders: () => [] })
  const scanAt = (nowMs: number): void => {
    for (let left = 2; left > 0; left--) expiry.step({ kind: 'timer' }, nowMs + 1000 * (2 - left))
    b.commit()
    const page = rows.list(spaceRange(table.expiry, space.number))
    expiry.step({ kind: 'page', scan: 0, rows: page, done: true, snapshot: rows }, nowMs + 1000)
  }
  using merged = vi.spyOn(space.tree, 'add')
  scanAt(fleet.nowMs + 2000)
  expect(merged).not.toHaveBeenCalled()

  fleet.settle()
  expect(space.entry('talk').count(log.id)).toBe(601)
  scanAt(fleet.nowMs + 20_000)
  expect(b.read('talk', log)).toEqual(items)
})
