/**
 * The MCP tool that decides escalated tasks. If the agent has a token, the token's permissions determine what it may
 * decide. Without a token, the node cannot tell the agent from the person who uses the MCP client. For decisions that
 * are reserved for people, the tool then has the client prompt that person.
 */
import { SkeinError } from '../../base/errors.ts'
import { rejectSelfApproval } from './self-approval.ts'
import type { ResponseOf } from '../../service/operation-types.ts'
import { hasPermission, type Caller } from '../../service/auth/authorize.ts'
import { object, string } from '../../base/schema.ts'
import { tool, defaultToolSpace, type ToolContext, type Tool } from '../../service/mcp/tool.ts'
import { isSystemTaskId, keyOfTask } from '../../base/reserved-keys.ts'

type EscalatedTask = ResponseOf<'verifyTask'>

export const decideTaskTool: Tool = tool({
  name: 'decide_task',
  access: 'add',
  description: 'Decide an escalated task. Decisions reserved for people are put to your user.',
  input: object({ task: string, 'choice?': string, 'reason?': string, 'space?': string }),
  async run(context, { task, choice, reason, space = defaultToolSpace }) {
    const caller = (await context.read('me', {})) as Caller
    // Without `approve`, the node still lets an agent cancel its own task.
    if (choice !== 'drop' && !hasPermission(caller, 'approve', space, keyOfTask(task))) {
      const message = `${caller.agent} lacks the approve permission to decide ${task}`
      throw new SkeinError('forbidden', `${message}. ${fallbackHint(space, task)}`, { permission: 'approve', space })
    }
    if (choice !== undefined && caller.agent !== undefined) {
      return context.write('decideTask', { space, task, choice, reason })
    }
    const { escalation, summary, input, context: observed } = await context.read('verifyTask', { space, task })
    const conflict = escalation && (await context.read('conflict', { conflict: escalation.conflict }))
    if (choice !== undefined && conflict?.needsPerson !== true && !isSystemTaskId(task)) {
      return context.write('decideTask', { space, task, choice, reason })
    }
    if (escalation === undefined || conflict === undefined) {
      throw new SkeinError('conflict_closed', `${task} is not escalated`, { task })
    }
    // Check for self-approval before prompting the person, so that they are not asked for a decision that the node
    // would then reject.
    rejectSelfApproval(caller, conflict, 'yes')
    return context.write('decideTask', {
      space,
      task,
      choice: elicit(context, { space, task, summary, input, observed, escalation }),
      reason: reason ?? "decided by the client's user",
    })
  },
})

function elicit(
  context: ToolContext,
  {
    space,
    task,
    summary,
    input,
    observed,
    escalation,
  }: Required<Pick<EscalatedTask, 'summary' | 'input' | 'escalation'>> & {
    readonly space: string
    readonly task: string
    /** The task's context. */
    readonly observed: unknown
  },
): string {
  const { observation, advice, options } = escalation
  const facts = [
    `${task}: ${summary}`,
    JSON.stringify(input),
    JSON.stringify(observed),
    observation && `Now: ${observation.summary}`,
    advice,
  ]
  return context.elicit(facts.filter(Boolean).join('\n'), options, fallbackHint(space, task))
}

function fallbackHint(space: string, task: string): string {
  return `An operator can decide it in the console, which \`skein ui\` opens, or with: skein tasks decide ${space} ${task} CHOICE`
}
