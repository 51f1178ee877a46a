/** Tools for agents that resolve conflicts. The node checks their permissions. */
import { SkeinError } from '../../base/errors.ts'
import { anything, listOf, number, object, oneOf, string, type SchemaFields } from '../../base/schema.ts'
import { decisionKinds, dot } from '../../conflicts/record/choice.ts'
import { severities } from '../../conflicts/rules/rule.ts'
import type { OperationTool } from './tool.ts'

const conflict = { ...string, description: 'Its id' }
/** Without a space, conflicts are looked up in all spaces. */
const usual = { space: undefined }

const decisionFields: SchemaFields = {
  conflict,
  revision: { ...string, description: 'The one that you looked at' },
  choice: {
    ...object({
      kind: oneOf(decisionKinds),
      'branch?': { ...dot, description: 'To pick: the `dot` of a branch' },
      'value?': anything,
      'action?': string,
    }),
    description: 'Such as {kind: "pick", branch}, {kind: "write", value} or {kind: "dismiss"}',
  },
  reason: string,
}

export const decideTools: readonly OperationTool[] = [
  {
    name: 'show_conflict',
    operation: 'conflict',
    does: 'read',
    says: 'Show a conflict with both sides, the values before, and proposals.',
    fields: { conflict },
    usual,
  },
  {
    name: 'raise_conflict',
    operation: 'raise',
    does: 'add',
    says: 'Report entries that contradict each other. It changes no entry.',
    fields: { keys: listOf(string), reason: string, 'severity?': oneOf(severities), 'dots?': listOf(dot) },
  },
  {
    name: 'propose_decision',
    operation: 'propose',
    does: 'add',
    says: 'Propose a decision to those who may decide. It changes nothing else.',
    fields: { ...decisionFields, 'confidence?': { ...number, description: 'From 0 to 1' } },
    usual,
  },
  {
    name: 'resolve_conflict',
    operation: 'resolve',
    does: 'add',
    says: 'Decide a conflict, if you may. It fails if the conflict has changed since you looked.',
    fields: decisionFields,
    usual,
    async check(context, args) {
      const { task } = await context.ask('conflict', { conflict: args['conflict'] })
      if (task === undefined) return
      throw new SkeinError('invalid_argument', `this is the question of ${task.id}: use answer_question`)
    },
  },
]
