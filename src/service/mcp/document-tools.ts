/**
 * Tools for documents that agents and people edit together. Edits quote the text to replace rather than an offset,
 * because models count poorly.
 */
import { object, string } from '../../base/schema.ts'
import { tool, type Tool } from './tool.ts'

const defaultSpace = 'docs'

export const documentTools: readonly Tool[] = [
  tool({
    name: 'read_document',
    access: 'read',
    description:
      'Read a document that agents and people edit together. `roots` holds texts that an editor stores under other names.',
    input: object({ key: string, 'space?': string }),
    run: (context, { key, space = defaultSpace }) => context.read('get', { space, key }),
  }),
  tool({
    name: 'edit_document',
    access: 'add',
    isIdempotent: false,
    description: 'Replace a passage of a document. `find` must occur exactly once; without it, the text is appended.',
    input: object({ key: string, 'find?': string, replace: string, 'space?': string }),
    async run(context, { key, find = '', replace, space = defaultSpace }) {
      const operation = { type: 'text', op: 'replace', find, text: replace }
      await context.write('op', { space, key, operation, idempotencyKey: crypto.randomUUID() })
      return { edited: true }
    },
  }),
]
