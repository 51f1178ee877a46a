/** Agents that add to numbers with conditional writes, as `update` and `transact` do. */
import type { RuleSetOptions } from '../../../src/conflicts/rule-set.ts'
import type { ChangeSet } from '../../../src/crdt/change-set.ts'
import { requireOperation } from '../../../src/crdt/types/all-types.ts'
import { record } from '../../../src/crdt/types/record.ts'
import type { Site } from './conflicts.test-kit.ts'

export type Addition = readonly [key: string, field: string, amount: number]

export function numberAt(site: Site, key: string, field: string): number {
  return (site.read(key, record) as Record<string, number> | undefined)?.[field] ?? 0
}

function stageAdditions(change: ChangeSet, site: Site, additions: readonly Addition[]): void {
  for (const [key, field, amount] of additions) {
    const fields = { [field]: numberAt(site, key, field) + amount }
    change.run(site.space.entry(key), record, requireOperation(record, 'set'), { fields })
  }
}

/** Makes the additions in one transaction. Returns false if it was rejected. */
export function addTo(site: Site, ...additions: readonly Addition[]): boolean {
  const keys = additions.map(([key]) => key)
  return site.change(`agent-${site.node[0]}`, (change) => stageAdditions(change, site, additions), keys)
}

/** Like `addTo`, but leaves a win without changes, as Skein 0.7 does. */
export function addUnlogged(site: Site, ...additions: readonly Addition[]): boolean {
  return site.change(`agent-${site.node[0]}`, (change) => {
    stageAdditions(change, site, additions)
    for (const [key] of additions) change.win(key)
  })
}

export function combining(...fields: readonly string[]): Required<Pick<RuleSetOptions, 'policies'>> {
  return { policies: [{ name: 'sums', resolution: 'combine', fields }] }
}

/** Sets fields of the record `k` in a conditional write. */
export function update(site: Site, fields: object, ttlMs?: number): void {
  const setFields = requireOperation(record, 'set')
  site.change(
    `agent-${site.node[0]}`,
    (change) => void change.run(site.space.entry('k'), record, setFields, { fields }, ttlMs),
    ['k'],
  )
}
