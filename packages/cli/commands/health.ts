/** The command that reports current problems and the events of the last few hours. */
import { durationText } from '@skein/core/base'
import { notificationAdvice, waitingText } from '@skein/core/conflicts'
import { eventsOf, sentenceText } from '@skein/health/event-summary'
import type { Health } from '@skein/health'
import { parseIntegerArgument, type Command } from '../command.ts'
import { programName } from '../program-name.ts'
import { clock } from '../terminal.ts'

const hourMs = 3_600_000

export const healthCommand: Command = {
  name: 'health',
  summary: 'show current problems, their impact and suggested actions, and recent events',
  description: 'Problems are listed most severe first. Exits with 1 while any problem requires an operator.',
  options: { hours: { placeholder: 'HOURS', help: 'How many hours of events to show (6).' } },
  examples: ['skein health', 'skein health --hours 12 --json'],
  async run(call) {
    const to = Date.now()
    const from = to - hourMs * parseIntegerArgument(call.text('hours') ?? '6', 'HOURS')
    const client = call.client()
    const [health, { incidents, from: begin }] = await Promise.all([
      client.call('health'),
      client.call('timeline', { from }),
    ])
    const events = eventsOf(incidents).filter(({ at }) => at >= begin)
    const lines = [
      ...formatProblems(health),
      ...formatConflicts(health),
      ...(events.length > 0 ? [''] : []),
      ...events.map(({ at, sentence }) => `${clock(at)}  ${sentenceText(sentence)}.`),
    ]
    return { data: { ...health, events: incidents }, text: lines.join('\n'), ok: needsNoOperator(health) }
  },
}

export const needsNoOperator = ({ problems }: Health): boolean => problems.every(({ selfHealing }) => selfHealing)

function formatConflicts({ conflictsBySeverity, waitingConflicts, hasConflictTargets }: Health): readonly string[] {
  const counts = Object.entries(conflictsBySeverity).flatMap(([severity, count]) =>
    count === 0 ? [] : `${count} ${severity}`,
  )
  const advice = `\`${programName} conflicts\` lists them, and shows how to decide them.`
  const waiting =
    waitingConflicts > 0 ? [waitingText(waitingConflicts), ...(hasConflictTargets ? [] : [notificationAdvice])] : []
  return counts.length === 0 ? [] : ['', `Open conflicts: ${counts.join(', ')}. ${advice}`, ...waiting]
}

function dueText(inMs: number): string {
  return inMs < 0 ? ` Overdue for ${durationText(-inMs)}.` : ` Due in ${durationText(inMs)}.`
}

/** Formats a one-sentence summary, followed by each problem with its cause and remedy. */
function formatProblems({ summary, detail, problems }: Health): readonly string[] {
  const lines = problems.flatMap((problem) => {
    const since = problem.since === undefined ? '' : `, since ${clock(problem.since)}`
    const ends =
      problem.endsAt === undefined
        ? ''
        : problem.selfHealing
          ? ` Recovers automatically at ${clock(problem.endsAt)}.`
          : dueText(problem.endsAt - Date.now())
    return ['', `${problem.summary}${since}.`, `  ${problem.detail}`, `  ${problem.remedy}${ends}`]
  })
  return [`${summary}.${detail === '' ? '' : ` ${detail}`}`, ...lines]
}
