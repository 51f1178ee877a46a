/** Tools for agents that resolve conflicts. The node checks their permissions. */
import { SkeinError } from '../../base/errors.ts'
import { anything, listOf, number, object, oneOf, string, type SchemaFields } from '../../base/schema.ts'
import { decisionKinds, dot } from '../../conflicts/record/choice.ts'
import { severities } from '../../conflicts/rules/rule-interface.ts'
import type { OperationTool } from './tool.ts'

const conflict = { ...string, description: 'The conflict id' }
/** These tools have no default space, so that a conflict is looked up in all spaces unless the agent names one. */
const defaults = { space: undefined }

const decisionFields: SchemaFields = {
  conflict,
  revision: { ...string, description: 'The revision that you reviewed' },
  choice: {
    ...object({
      kind: oneOf(decisionKinds),
      'side?': { ...string, description: 'For pick: the `name` of the side to keep' },
      'value?': anything,
      'action?': string,
    }),
    description: 'Such as {kind: "pick", side}, {kind: "write", value} or {kind: "dismiss"}',
  },
  reason: string,
}

export const conflictTools: readonly OperationTool[] = [
  {
    name: 'show_conflict',
    operation: 'conflict',
    access: 'read',
    description: 'Show a conflict: its reasons, its sides, and the result of picking each.',
    fields: { conflict },
    defaults,
  },
  {
    name: 'raise_conflict',
    operation: 'raise',
    access: 'add',
    description: 'Report entries that contradict each other. No entry is changed.',
    fields: { keys: listOf(string), reason: string, 'severity?': oneOf(severities), 'dots?': listOf(dot) },
  },
  {
    name: 'propose_decision',
    operation: 'propose',
    access: 'add',
    description: 'Propose a decision to those who may decide. Nothing else is changed.',
    fields: { ...decisionFields, 'confidence?': { ...number, description: 'From 0 to 1' } },
    defaults,
  },
  {
    name: 'resolve_conflict',
    operation: 'resolve',
    access: 'add',
    description: 'Decide a conflict, if permitted. Fails if the conflict has changed since the given revision.',
    fields: decisionFields,
    defaults,
    async check(context, args) {
      const { task } = await context.read('conflict', { conflict: args['conflict'] })
      if (task === undefined) return
      throw new SkeinError('invalid_argument', `this conflict is an escalation of task ${task.id}: use decide_task`)
    },
  },
]
