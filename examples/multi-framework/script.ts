/** Plays a model, so that the example needs no key. It sees the same messages as a real one, and answers in the same form. */
import type { Message } from './chat.ts'

type Call = readonly [tool: string, args: object]

interface Answer {
  readonly task?: { readonly id: string; readonly attempt: string; readonly input: string }
  readonly isRetryable?: boolean
}

const take: Call = ['next_task', { names: ['describe'], waitMs: 3_000 }]

/** After the answer of each tool, the next call or the last words. `task` is the one that was taken last. */
const steps: Readonly<Record<string, (answer: Answer, task: NonNullable<Answer['task']>) => Call | string>> = {
  next_task: ({ task }) =>
    task === undefined ? 'There are no more tasks.' : ['spend_budget', { budget: 'lines', amount: 1 }],
  spend_budget: (_, { input }) => ['edit_document', { space: 'fleet', key: 'notes', replace: `- ${lineFor(input)}\n` }],
  edit_document: (_, { id, attempt, input }) => ['finish_task', { task: id, attempt, result: lineFor(input) }],
  finish_task: () => take,
}

function lineFor(change: string): string {
  return `You can now ${change}.`
}

export function play(messages: readonly Message[]): Message {
  const { role, content } = messages.at(-1) as Message
  if (role !== 'tool') return says(replyTo(content ?? ''))
  const calls = messages.flatMap(({ tool_calls: [call] = [] }) => call ?? [])
  const last = calls.at(-1)!.function
  const answers = messages
    .filter((message) => message.role === 'tool')
    .map((message) => JSON.parse(message.content!) as Answer)
  const answer = answers.at(-1)!
  if (answer.isRetryable === true) return says([last.name, JSON.parse(last.arguments) as object])
  const task = answers.findLast((one) => one.task !== undefined)?.task
  return says(steps[last.name]!(answer, task!))
}

/** The answer to a person, or to one of the programs. */
function replyTo(question: string): Call | string {
  if (question.includes('Take tasks')) return take
  if (question.includes('title')) return 'Orders Made Easier'
  if (question.includes('wrong')) return 'Nothing, they are clear.'
  return lineFor(question.split(': ')[1] ?? '')
}

function says(reply: Call | string): Message {
  if (typeof reply === 'string') return { role: 'assistant', content: reply }
  const [name, args] = reply
  const call = {
    id: crypto.randomUUID(),
    type: 'function',
    function: { name, arguments: JSON.stringify(args) },
  } as const
  return { role: 'assistant', content: null, tool_calls: [call] }
}
