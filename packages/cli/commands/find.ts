/** Searches all spaces for a string. */
import type { Command } from '../command.ts'
import { warnOfSpacesNotHeld } from './spaces-not-held.ts'

export const findCommand: Command = {
  name: 'find',
  summary: 'search the keys and values of all spaces for a string',
  args: [{ name: 'TEXT' }],
  examples: ['skein find 4417'],
  async run(call) {
    const [text = ''] = call.args
    const matches = await call.client().call('find', { text })
    warnOfSpacesNotHeld(call, 'search', matches.notHeld)
    const rows = [...matches.entries, ...matches.tasks].map(({ space, key, excerpt = '' }) => [space, key, excerpt])
    const columns = ['space', 'key', 'excerpt']
    return {
      data: matches,
      text: { columns, rows, none: 'no matches' },
      ...(!matches.isComplete && { note: 'there may be more matches' }),
      ok: rows.length > 0,
    }
  },
}
