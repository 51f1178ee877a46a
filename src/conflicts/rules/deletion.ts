/** The `delete` rule: one writer deleted an entry, or a field of a record, while another concurrently updated it. */
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { deletionOf, fieldNamesOf, touchOf, withKeyPrefix } from './delta-edits.ts'
import { defineRule, type ConcurrentWrite, type RuleVerdict } from './rule-interface.ts'
import { isWithin } from './field.ts'

export const deletion = defineRule({
  name: 'delete',
  description: 'one writer deleted what another concurrently updated',
  severity: 'medium',
  advice: 'Decide whether it should stay deleted. Until then the update is visible.',
  isPerEntry: true,
  touches: ({ written, drops, deletions }, { prefix }) => {
    if (drops.length === 0 && deletions.length === 0) return withKeyPrefix(prefix, written)
    return [
      ...withKeyPrefix(prefix, written),
      ...withKeyPrefix(prefix, drops)
        .filter(({ type }) => hasFields(type))
        .map((drop) => touchOf(drop, drop.key)),
      ...withKeyPrefix(prefix, deletions).map(({ key, type }) => deletionOf(key, type, key)),
    ]
  },
  classify: ({ act }) => (act === 'put' ? 1 : 2),
  evaluate: (a, b) => verdict(a, b) ?? verdict(b, a),
})

/**
 * Reports whether a type is a record or a register. Only in these types can the removal of a value conflict with an
 * update. In a set or list, a concurrent addition simply wins.
 */
export function hasFields(type: number): boolean {
  return type === record.id || type === register.id
}

function verdict(removal: ConcurrentWrite, update: ConcurrentWrite): RuleVerdict | undefined {
  const { touch: removed } = removal
  const { touch: updated } = update
  if (updated.act !== 'put' || removed.act === 'put') return undefined
  if (removed.act === 'delete') {
    if (removed.type !== 0 && removed.type !== updated.type) return undefined
    return { subject: [removed.key], target: { key: removed.key, type: updated.type } }
  }
  if (removed.type !== updated.type) return undefined
  const isDisputed = removed.path === updated.path || isWithin(fieldNamesOf(removed.path), fieldNamesOf(updated.path))
  const { key, type, path } = removed
  return isDisputed ? { subject: [key], target: { key, type, path } } : undefined
}
