import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import type { CrdtType, TypeOperation } from '../crdt/crdt-type-interface.ts'
import { types } from '../crdt/types/all-types.ts'
import type { Replica } from './replica.ts'
import { MapRows, commit, openReplica } from '../../test/support/replica/rows.test-kit.ts'
import type { Space } from './space.ts'
import { seeds, sized } from '../../test/support/random-runs.ts'

const record = types.find(({ name }) => name === 'record') as CrdtType
const key = 'entry'
const names = ['a', 'b', 'c']

interface Site {
  readonly replica: Replica
  readonly rows: MapRows
  readonly space: Space
}

function siteOf(node: string): Site {
  const rows = new MapRows()
  const replica = openReplica(rows, node.repeat(16))
  return { replica, rows, space: replica.open('s') }
}

function pass(from: Site, to: Site, nowMs: number): void {
  for (const [origin, last] of from.space.vector) {
    for (let seq = (to.space.vector.get(origin) ?? 0) + 1; seq <= last; seq++) {
      const entry = from.space.logs.get(origin)?.entry(seq)
      if (entry !== undefined) to.replica.receive(to.space, { origin, seq }, entry.body, nowMs)
    }
  }
}

test('whether a record hides a concurrent value is the same after each change as after reading all cells', () => {
  const found = { yes: 0, no: 0 }
  for (const seed of seeds(30, 150)) {
    const chance = prng(seed)
    const sites = [siteOf('a'), siteOf('b')]
    for (let step = 0; step < 60; step++) {
      const nowMs = 1_700_000_000_000 + step
      const { replica, rows, space } = sites[chance.below(2)] as Site
      const path = Array.from({ length: 1 + chance.below(4) }, () => names[chance.below(names.length)] as string)
      const value = chance.below(5) === 0 ? {} : step
      const [name, args] =
        chance.below(5) === 0
          ? ['unset', { paths: [path] }]
          : ['set', { fields: path.reduceRight<unknown>((inner, field) => ({ [field]: inner }), value) }]
      replica.transact(space, { nowMs, agent: 'agent', reason: undefined }, (change) =>
        change.run(
          space.entry(key),
          record,
          record.operations[name as string] as TypeOperation,
          args as Record<string, unknown>,
        ),
      )
      if (chance.below(3) === 0) pass(sites[0] as Site, sites[1] as Site, nowMs)
      if (chance.below(3) === 0) pass(sites[1] as Site, sites[0] as Site, nowMs)
      if (chance.below(10) === 0) commit(replica, rows)
      for (const site of sites) {
        const cells = site.space.entry(key).cells(record.id)
        const isContested = record.read(cells).concurrent.length > 0
        expect(record.isContested?.(cells), `seed ${seed}, step ${step}`).toBe(isContested)
        found[isContested ? 'yes' : 'no']++
      }
    }
  }
  expect(Math.min(found.yes, found.no)).toBeGreaterThan(sized(300, 2_000))
})
