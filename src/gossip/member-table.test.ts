import { expect, test } from 'vitest'
import { prng } from '../base/prng.ts'
import type { MemberUpdate, NodeId } from '../wire/frame-types.ts'
import { emptyMemberInfo, MemberTable } from './member-table.ts'

test('the digest shows a record that is missing, although its member is known by its link', () => {
  const table = new MemberTable(prng(1))
  const node = 'a'.repeat(16) as NodeId
  const linked: MemberUpdate = { ...emptyMemberInfo, node, by: node, state: 'alive', incarnation: -1 }
  const records = [linked, { ...linked, incarnation: 0 }, { ...linked, incarnation: 0, address: 'host' }]
  expect(new Set(records.map((record) => table.digest(record))).size).toBe(records.length)
})
