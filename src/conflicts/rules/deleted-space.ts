/** Writes that were concurrent with the deletion of their space; see `../record/deleted-space-writes.ts`. */
import { defineRule } from './rule-interface.ts'

export const deletedSpace = defineRule({
  name: 'deleted-space',
  description: 'these writes were concurrent with the deletion of the space',
  severity: 'high',
  needsPerson: true,
  advice: 'Decide keep-both to restore these writes, or dismiss to discard them.',
  hasOneSide: true,
})
