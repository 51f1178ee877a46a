/** A long-polling tool for changes, since few clients let a model follow a subscription. */
import { object, string } from '../../base/schema.ts'
import { pickFields, tool, defaultToolSpace, type Tool } from './tool.ts'
import { maxToolWaitMs } from './work.ts'

const fields = ['kind', 'key', 'type', 'deleted', 'agent', 'reason', 'at', 'conflict']
/**
 * Total length of the values in one response, which keeps it below the result limit. The agent reads further values
 * itself.
 */
const maxValueCharacters = 30_000

export const waitTools: readonly Tool[] = [
  tool({
    name: 'wait_for_changes',
    does: 'read',
    says: 'Wait up to 25 seconds until somebody changes entries. Pass the token of the last answer as `since`, and nothing is missed.',
    input: object({
      'prefix?': { ...string, description: 'Only keys that begin with this' },
      'since?': string,
      'waitMs?': { type: 'integer', minimum: 0, maximum: maxToolWaitMs },
      'space?': string,
    }),
    async run(context, { space = defaultToolSpace, waitMs = maxToolWaitMs, ...range }) {
      const { changes, token } = await context.ask('changes', { space, waitMs, ...range, values: true })
      let characters = 0
      const items = changes.map((change) => {
        const length = JSON.stringify('value' in change ? change.value : null).length
        if (characters + length > maxValueCharacters) return pickFields(fields, change)
        characters += length
        return pickFields([...fields, 'value'], change)
      })
      return { changes: items, token }
    },
  }),
]
