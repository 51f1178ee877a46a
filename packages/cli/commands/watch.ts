/** Prints changes as they happen. The client resumes a broken connection, and reports any gap. */
import { fromJson, jsonOf, oneLine, valueText } from '@skein/core/base'
import { checkPlainPrefix } from '@skein/core/handles'
import type { LiveEvent, WatchEvent } from '@skein/core'
import { countOption, UsageError, whereOption, type Call, type Command } from '../command.ts'
import { fieldsOption, selectOption, warnOfMissingFields, whereOf } from './queries.ts'

export const watchCommand: Command = {
  name: 'watch',
  summary: 'print changes of a space as they happen, until Ctrl-C',
  description:
    'With --json, prints one object per line, each with a token for --since. A gap reports that changes were missed, and why. With --where or --initial, it runs a live query: after `ready`, it prints each record that enters the result, is updated, or leaves it.',
  args: [{ name: 'SPACE' }, { name: 'PREFIX', optional: true }],
  options: {
    key: { placeholder: 'KEY', help: 'Only this entry.' },
    ...whereOption,
    initial: { help: 'Print the records that match now, before the changes.' },
    ...selectOption,
    since: { placeholder: 'TOKEN', help: 'Start after this token instead of now.' },
    count: { placeholder: 'N', help: 'Stop after N events.' },
  },
  examples: [
    'skein watch tasks',
    'skein watch tasks --where status=failed --initial',
    'skein watch tasks t- --json | while read -r change; do …; done',
  ],
  async run(call) {
    const [space = ''] = call.args
    const prefix = checkPlainPrefix(call.args[1] ?? '')
    const [key, since, maxEvents] = [call.text('key'), call.text('since'), countOption(call, 'count')]
    const isLive = call.has('where') || call.has('initial')
    const select = fieldsOption(call, 'select')
    if (isLive && key !== undefined) throw new UsageError('--key must not be combined with --where or --initial')
    if (!isLive && select !== undefined) throw new UsageError('--select requires --where or --initial')
    const query = { prefix, where: fromJson(whereOf(call)), initial: call.has('initial'), ...(select && { select }) }
    // Fail early with a useful error if the node is unreachable.
    await call.client().call('me')
    await using client = await call.client().connect()
    const watched = client.space(space)
    const options = { signal: call.stop, ...(since !== undefined && { since }) }
    const watchChanges = (): AsyncIterable<WatchEvent> =>
      key === undefined ? watched.watch({ ...options, prefix }) : watched.watchKey(key, options)
    let eventCount = 0
    for await (const event of isLive ? watched.watch({ ...options, ...query }) : watchChanges()) {
      if (event.kind === 'ready') warnOfMissingFields(call, event.missingFields)
      printEvent(call, jsonOf(event))
      if (++eventCount >= maxEvents) return undefined
      await call.screen.drained()
    }
    return undefined
  },
}

function printEvent({ json, screen }: Call, event: WatchEvent | LiveEvent): void {
  if (json) return screen.line(JSON.stringify(event))
  if (event.kind === 'gap') return screen.line(screen.paint('warning', `changes were missed: ${event.cause}`))
  if (event.kind !== 'change') return screen.line(liveEventText(event))
  const { key, type = '', deleted, agent, reason, at, local, conflict } = event
  const notes = [
    deleted ? 'deleted' : type,
    local ? `by ${agent}` : `by ${agent}, on another node`,
    ...(reason === undefined ? [] : [reason]),
  ]
  const conflictMarker = conflict ? [screen.paint('warning', 'concurrent writes')] : []
  // Print each change on one line, so that a newline in a key or reason cannot forge another change.
  const line = oneLine([new Date(at).toISOString(), key, notes.join(', ')].join('  '))
  screen.line([line, ...conflictMarker].join('  '))
}

function liveEventText(event: LiveEvent): string {
  if (event.kind === 'ready') return 'ready'
  if (event.kind === 'reset') return 'reset   the query could not be resumed, and starts over'
  const head = `${event.kind.padEnd(6)}  ${event.key}`
  if (event.kind === 'leave') return oneLine(head)
  return oneLine(`${head}  ${event.isLarge === true ? 'too large to show: use --select' : valueText(event.value)}`)
}
