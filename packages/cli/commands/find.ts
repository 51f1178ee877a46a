/** Searches all spaces for a string. */
import type { Command } from '../command.ts'

export const findCommand: Command = {
  name: 'find',
  says: 'find a text anywhere in the keys and values of all spaces',
  args: [{ name: 'TEXT' }],
  examples: ['skein find 4417'],
  async run(call) {
    const [text = ''] = call.args
    const matches = await call.client().call('find', { text })
    const rows = [...matches.entries, ...matches.tasks].map(({ space, key, says = '' }) => [space, key, says])
    const columns = ['space', 'key', 'in its value']
    return {
      data: matches,
      text: { columns, rows, none: 'nothing has this text' },
      ...(!matches.isWhole && { note: 'there may be more' }),
      yes: rows.length > 0,
    }
  },
}
