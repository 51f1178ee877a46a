/** The command that reports current problems and the events of the last few hours. */
import { eventsOf, sentenceText } from './tonight.ts'
import type { Health } from './health.ts'
import { parseIntegerArgument, type Command } from '../cli/command.ts'

const hourMs = 3_600_000

export const tonightCommand: Command = {
  name: 'tonight',
  says: 'tell what is wrong, who is hurt and what to do, and what happened in the last hours',
  more: 'The worst comes first. Exits with 1 while something needs a person.',
  options: { hours: { takes: 'HOURS', help: 'How far to look back (6).' } },
  examples: ['skein tonight', 'skein tonight --hours 12 --json'],
  async run(call) {
    const to = Date.now()
    const from = to - hourMs * parseIntegerArgument(call.text('hours') ?? '6', 'HOURS')
    const client = call.client()
    const [health, { facts, from: begin }] = await Promise.all([
      client.call('health'),
      client.call('timeline', { from }),
    ])
    const events = eventsOf(facts).filter(({ at }) => at >= begin)
    const lines = [
      ...formatProblems(health),
      ...(events.length > 0 ? [''] : []),
      ...events.map(({ at, says }) => `${clock(at)}  ${sentenceText(says)}.`),
    ]
    return { data: { ...health, events: facts }, text: lines.join('\n'), yes: needsNoOperator(health) }
  },
}

export const needsNoOperator = ({ troubles }: Health): boolean => troubles.every(({ mends }) => mends)

/** Formats a one-sentence summary, followed by each problem with its cause and remedy. */
function formatProblems({ says, more, troubles }: Health): readonly string[] {
  const lines = troubles.flatMap((problem) => {
    const since = problem.since === undefined ? '' : `, since ${clock(problem.since)}`
    const ends =
      problem.endsAt === undefined
        ? ''
        : problem.mends
          ? ` It mends itself at ${clock(problem.endsAt)}.`
          : ` Due at ${clock(problem.endsAt)}.`
    return ['', `${problem.says}${since}.`, `  ${problem.more}`, `  ${problem.does}${ends}`]
  })
  return [`${says}.${more === '' ? '' : ` ${more}`}`, ...lines]
}

const clockFormat = new Intl.DateTimeFormat(undefined, { hour: '2-digit', minute: '2-digit', hourCycle: 'h23' })

export const clock = (ms: number): string => clockFormat.format(new Date(ms))
