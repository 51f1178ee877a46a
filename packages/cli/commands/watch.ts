/** Prints changes as they happen. The client resumes a broken connection, and reports any gap. */
import { oneLine } from '@skein/core/common'
import type { WatchEvent } from '@skein/core'
import { countOption, type Call, type Command } from '../command.ts'

export const watchCommand: Command = {
  name: 'watch',
  summary: 'print changes of a space as they happen, until Ctrl-C',
  description:
    'With --json, prints one object per line, each with a token for --since. A gap reports that changes were missed, and why.',
  args: [{ name: 'SPACE' }, { name: 'PREFIX', optional: true }],
  options: {
    key: { placeholder: 'KEY', help: 'Only this entry.' },
    since: { placeholder: 'TOKEN', help: 'Start after this token instead of now.' },
    count: { placeholder: 'N', help: 'Stop after N changes.' },
  },
  examples: ['skein watch tasks', 'skein watch tasks t- --json | while read -r change; do …; done'],
  async run(call) {
    const [space = '', prefix = ''] = call.args
    const [key, since, maxEvents] = [call.text('key'), call.text('since'), countOption(call, 'count')]
    // Fail early with a useful error if the node is unreachable.
    await call.client().call('me')
    await using client = await call.client().connect()
    const watched = client.space(space)
    const options = { signal: call.stop, ...(since !== undefined && { since }) }
    let eventCount = 0
    for await (const event of key === undefined
      ? watched.watch({ ...options, prefix })
      : watched.watchKey(key, options)) {
      printEvent(call, event)
      if (++eventCount >= maxEvents) return undefined
      await call.screen.drained()
    }
    return undefined
  },
}

function printEvent({ json, screen }: Call, event: WatchEvent): void {
  if (json) return screen.line(JSON.stringify(event))
  if (event.kind === 'gap') return screen.line(screen.paint('warning', `changes were missed: ${event.cause}`))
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
