/** The `field` rule: concurrent writes left rival values in one field, or entries of two types under one key. */
import { none } from '../../base/collections/short-lists.ts'
import type { Path, TypeId } from '../../crdt/cell-model-and-merge.ts'
import type { Entry } from '../../crdt/change-set.ts'
import { typeOf } from '../../crdt/types/all-types.ts'
import { record } from '../../crdt/types/record.ts'
import { register } from '../../crdt/types/register.ts'
import { byTime, collided, type Dispute, type Finding } from './finding.ts'
import { defineRule, fieldNameList, type ConflictRule } from './rule-interface.ts'
import { fieldNamesOf } from '../../crdt/type-helpers/cell-helpers.ts'
import { isSameValue } from './disputes.ts'
import { liveValues } from './entry-state.ts'
import { isInField, isLastWriteWins } from './last-write-wins.ts'

export const field = defineRule({
  name: 'field',
  description: 'concurrent writes set one field to different values',
  severity: 'medium',
  advice:
    'Pick a side, which wins in the fields that collide, or write the right values. Until then the newer value is visible.',
  settings: { 'fields?': fieldNameList },
  readsCell: isCompared,
  inspect: ({ entry, disputes, lastWriteWins }, rule) => [
    ...disputes
      .filter((dispute) => isCompared(dispute.type, dispute.path, rule) && !isLastWriteWins(lastWriteWins, dispute))
      .map((dispute) => ({ cited: dispute.values, dispute, ...describeEqualValues(dispute) })),
    ...(entry.types().length > 1 &&
    rule.settings['fields'] === undefined &&
    !isLastWriteWins(lastWriteWins, { key: entry.key })
      ? [rivalTypes(entry)]
      : none),
  ],
})

function isCompared(type: TypeId, path: Path, { settings }: ConflictRule): boolean {
  const fields = settings['fields'] as readonly string[] | undefined
  return fields === undefined
    ? type === record.id || type === register.id
    : fields.some((name) => isInField(name, type, path))
}

/** Explains a conflict between equal values, which only two merge writes can cause. Picking one would change nothing. */
function describeEqualValues({ key, path, values }: Dispute): Pick<Finding, 'detail'> {
  const [first, ...others] = values.map(collided)
  if (!others.every(({ value }) => isSameValue(value, first?.value))) return {}
  const place = fieldNamesOf(path).join('.') || key
  return { detail: `both wrote the same value to ${place} based on one version, so an update may have been lost` }
}

function rivalTypes(entry: Entry): Finding {
  const names = entry.types().map((type) => typeOf(type)?.name ?? `type ${type}`)
  return {
    cited: entry.types().flatMap((type) => liveValues(entry, type).sort(byTime).slice(-1)),
    keys: [entry.key],
    detail: `it was created both as ${names.join(' and as ')}, so no side can be picked`,
  }
}
