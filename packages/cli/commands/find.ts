/** Searches all spaces for a string. */
import type { Command } from '../command.ts'
import { warnOfSpacesNotHeld } from './spaces-not-held.ts'

const places = { history: 'its history', conflict: 'a conflict' }

export const findCommand: Command = {
  name: 'find',
  summary: 'search the keys and values of all spaces for a string',
  description:
    'With `admin`, it also searches the history and the conflicts of entries. `skein purge` of the key that it shows erases the match.',
  args: [{ name: 'TEXT' }],
  examples: ['skein find 4417'],
  async run(call) {
    const [text = ''] = call.args
    const matches = await call.client().call('find', { text })
    warnOfSpacesNotHeld(call, 'search', matches.notHeld)
    const rows = [...matches.entries, ...matches.tasks].map(({ space, key, excerpt = '', foundIn }) => [
      space,
      key,
      foundIn === undefined ? excerpt : `in ${places[foundIn]}: ${excerpt}`,
    ])
    const columns = ['space', 'key', 'excerpt']
    return {
      data: matches,
      text: { columns, rows, none: 'no matches' },
      ...(!matches.isComplete && { note: 'there may be more matches' }),
      ok: rows.length > 0,
    }
  },
}
