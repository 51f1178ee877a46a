/**
 * The tool that decides escalated tasks. Without a token, an agent is indistinguishable from the person using its
 * client, so it may not make decisions reserved for people: the client asks the person instead. With a token, the
 * token's permissions apply.
 */
import { SkeinError } from '../../base/errors.ts'
import { rejectSelfApproval } from '../approvals.ts'
import type { ResponseOf } from '../calls.ts'
import { hasPermission, type Caller } from '../access-rights.ts'
import { object, string } from '../../base/schema.ts'
import { isSystemTaskId, keyOfTask } from '../../tasks/task.ts'
import { tool, defaultToolSpace, type ToolContext, type Tool } from './tool.ts'

type EscalatedTask = ResponseOf<'lookAtTask'>

export const answerTool: Tool = tool({
  name: 'answer_question',
  does: 'add',
  says: 'Answer the question of a task. Your person is asked what is for people.',
  input: object({ task: string, 'answer?': string, 'reason?': string, 'space?': string }),
  async run(context, { task, answer, reason, space = defaultToolSpace }) {
    const caller = (await context.ask('me', {})) as Caller
    if (!hasPermission(caller, 'resolve', space, keyOfTask(task))) {
      const message = `${caller.agent} has no right to answer the questions of ${task}`
      throw new SkeinError('forbidden', `${message}. ${fallbackHint(space, task)}`, { right: 'resolve', space })
    }
    if (answer !== undefined && caller.agent !== undefined) {
      return context.change('answerTask', { space, task, answer, reason })
    }
    const { question, says, input } = await context.ask('lookAtTask', { space, task })
    const conflict = question && (await context.ask('conflict', { conflict: question.conflict }))
    if (answer !== undefined && conflict?.decides !== 'person' && !isSystemTaskId(task)) {
      return context.change('answerTask', { space, task, answer, reason })
    }
    if (question === undefined || conflict === undefined) {
      throw new SkeinError('conflict_settled', `${task} asks nothing now`, { task })
    }
    // Do not prompt the person for a decision that would be rejected.
    rejectSelfApproval(caller, conflict, 'yes')
    return context.change('answerTask', {
      space,
      task,
      answer: askPerson(context, { space, task, says, input, question }),
      reason: reason ?? 'the person who uses the client answered',
    })
  },
})

function askPerson(
  context: ToolContext,
  {
    space,
    task,
    says,
    input,
    question,
  }: Required<Pick<EscalatedTask, 'says' | 'input' | 'question'>> & { readonly space: string; readonly task: string },
): string {
  const { look, advice, options } = question
  const facts = [`${task}: ${says}`, JSON.stringify(input), look && `Now: ${look.says}`, advice]
  return context.askPerson(facts.filter(Boolean).join('\n'), options, fallbackHint(space, task))
}

function fallbackHint(space: string, task: string): string {
  return `A person answers in the console, which \`skein ui\` opens, or with: skein tasks answer ${space} ${task} ANSWER`
}
