/** Commands for texts that agents and people edit together. */
import { UsageError, type Command } from '../command.ts'
import { ifFound } from '../http-client.ts'
import { applyEntryOperation, entryNotFound, nonExpiringOptions, writeResult } from './entries.ts'

const entry = [{ name: 'SPACE' }, { name: 'KEY' }] as const

export const documentCommands: readonly Command[] = [
  {
    name: 'replace',
    summary: 'replace a passage of a text, or append to it',
    description:
      'FIND must occur exactly once in what `get` prints. An empty FIND appends. Write -- before arguments that look like options.',
    args: [...entry, { name: 'FIND' }, { name: 'TEXT' }],
    options: {
      markdown: { help: 'FIND and TEXT are Markdown, as `get --markdown` prints it.' },
      schema: { placeholder: 'WORDS', help: 'The editor and its extensions, such as tiptap,table.' },
      fragment: { placeholder: 'ROOT', help: 'Edit only this root.' },
      ...nonExpiringOptions,
    },
    examples: ["skein replace docs contract '7 days' '**30 days**' --markdown"],
    async run(call) {
      const [, , find, text] = call.args
      const format = call.has('markdown') ? 'markdown' : 'text'
      const options = { format, fragment: call.text('fragment'), schema: call.text('schema')?.split(',') }
      return writeResult(await applyEntryOperation(call, { type: 'text', op: 'replace', find, text, ...options }), call)
    },
  },
  {
    name: 'versions',
    summary: 'list, save, restore or delete versions of a text',
    description: '`get --version-name NAME` prints a version.',
    args: entry,
    options: {
      save: { placeholder: 'NAME', help: 'Save the current content under this name.' },
      restore: { placeholder: 'NAME', help: 'Give the text the content of this version.' },
      delete: { placeholder: 'NAME', help: 'Delete this version.' },
      ...nonExpiringOptions,
    },
    examples: ['skein versions docs contract --save signed', 'skein versions docs contract'],
    async run(call) {
      const [action, other] = ['save', 'restore', 'delete'].filter((option) => call.text(option) !== undefined)
      if (other !== undefined) throw new UsageError('pass only one of --save, --restore and --delete')
      if (action !== undefined) {
        const operation = { type: 'text', op: `${action}Version`, name: call.text(action) }
        return writeResult(await applyEntryOperation(call, operation), call)
      }
      const [space = '', key = ''] = call.args
      const { versions } = await call.client().call('versions', { space, key, local: call.has('local') })
      const rows = versions.map(({ name, agent, at, bytes, isIncomplete }) => {
        return [name, agent, new Date(at).toISOString(), isIncomplete ? 'incomplete' : `${bytes}`]
      })
      return { data: versions, text: { columns: ['name', 'agent', 'saved', 'bytes'], rows, none: 'no versions' } }
    },
  },
  {
    name: 'authors',
    summary: 'show who wrote which part of a text',
    args: entry,
    options: {},
    examples: ['skein authors docs contract'],
    async run(call) {
      const [space = '', key = ''] = call.args
      const response = await ifFound(call.client().call('authors', { space, key }))
      if (response === undefined) return entryNotFound(call)
      const rows = response.runs.map(({ root, paragraph, agent = 'unknown', text }) => {
        return [root, `${paragraph + 1}`, agent, JSON.stringify(text)]
      })
      const columns = ['root', 'paragraph', 'agent', 'text']
      return { data: response.runs, text: { columns, rows, none: 'the text is empty' } }
    },
  },
]
