/**
 * The oracle for invariants. It uses neither indexes nor conflicts: it reads the final state as an application would, and
 * checks effects against all receipts that were ever written.
 */
import type { RuleDeclaration } from '../../../src/conflicts/rule-set.ts'
import { counter } from '../../../src/crdt/types/counter.ts'
import { record } from '../../../src/crdt/types/record.ts'
import type { Site } from './conflicts.test-kit.ts'

export const modelRules: readonly RuleDeclaration[] = [
  { rule: 'unique', prefix: 'job-', field: 'mail' },
  { rule: 'reference', prefix: 'job-', field: 'plan', to: 'plan-' },
  { rule: 'schema', prefix: 'job-', schema: { dependentRequired: { done: ['owner'] } } },
  { rule: 'bound', keys: ['stock-0', 'stock-1'], min: 0, hold: false },
  { rule: 'effect', prefix: 'pay-', receipt: 'receipt', hold: false },
]

/** Returns the violations of `modelRules`, each as the rule's name and the sorted keys involved. */
export function violationsAt(site: Site, receipts: ReadonlyMap<string, ReadonlySet<number>>): string[] {
  const exists = (key: string): boolean => site.space.entry(key).exists
  const jobs = site
    .keys()
    .filter((key) => key.startsWith('job-'))
    .map((key) => ({ key, ...(site.read(key, record) as Partial<Record<'mail' | 'plan' | 'done' | 'owner', string>>) }))
  const stock = ['stock-0', 'stock-1'].reduce((sum, key) => sum + (site.read(key, counter) as number), 0)
  return [
    ...[...Map.groupBy(jobs, ({ mail }) => mail)].flatMap(([mail, all]) =>
      mail !== undefined && all.length > 1 ? [`unique ${all.map(({ key }) => key).join()}`] : [],
    ),
    ...jobs.flatMap(({ key, plan }) =>
      plan === undefined || exists(`plan-${plan}`) ? [] : [`reference ${key},plan-${plan}`],
    ),
    ...jobs.flatMap(({ key, done, owner }) => (done !== undefined && owner === undefined ? [`schema ${key}`] : [])),
    ...(stock < 0 ? ['bound stock-0,stock-1'] : []),
    ...[...receipts].flatMap(([key, all]) => (all.size > 1 ? [`effect ${key}`] : [])),
  ].sort()
}
