import type { RuleDeclaration } from '../../src/index.ts'

/** Rules that look up what they compare by key, field or value. None of them scans a space. */
export const indexed: readonly RuleDeclaration[] = [
  { rule: 'field' },
  { rule: 'delete' },
  { rule: 'claim' },
  { rule: 'exclusive', field: 'status', values: [['done', 'cancelled']] },
  { rule: 'transition', field: 'phase', steps: { todo: ['doing'], doing: ['done'] } },
  { rule: 'effect', receipt: 'receipt' },
  { rule: 'unique', field: 'external' },
  { rule: 'reference', field: 'parent', to: 'plan-' },
  { rule: 'stale', field: 'basedOn' },
  { rule: 'types' },
]
