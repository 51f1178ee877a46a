/** Commands for texts that agents and people edit together. */
import { UsageError, type Command } from '../command.ts'
import { ifFound } from '../http-client.ts'
import {
  applyEntryOperation,
  entryNotFound,
  nonExpiringOptions,
  parseDurationArgument,
  writeResult,
} from './entries.ts'

const entry = [{ name: 'SPACE' }, { name: 'KEY' }] as const

export const documentCommands: readonly Command[] = [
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
  {
    name: 'undo',
    summary: "undo one agent's edits of a text",
    description:
      "Deletes what AGENT inserted and restores what it deleted, with its formatting. Everyone else's edits stay. If any of the edits can no longer be undone, the command fails and changes nothing.",
    args: [...entry, { name: 'AGENT' }],
    options: {
      since: {
        placeholder: 'TIME',
        help: 'Undo only the edits of the last TIME, such as 10m, or since an ISO 8601 time.',
      },
      ...nonExpiringOptions,
    },
    examples: ['skein undo docs contract bot', 'skein undo docs contract bot --since 10m'],
    async run(call) {
      const [, , agent = ''] = call.args
      const since = parseSince(call.text('since'))
      const response = await applyEntryOperation(call, { type: 'text', op: 'undo', agent, since })
      const { edits } = response.result as { readonly edits: number }
      const text =
        edits === 0 ? `${agent} has no edits to undo` : `undid ${edits} ${edits === 1 ? 'edit' : 'edits'} by ${agent}`
      return { ...writeResult(response, call), text }
    },
  },
]

function parseSince(text: string | undefined): number {
  if (text === undefined) return 0
  // The error `invalid_operation` suggests a time in milliseconds since the epoch.
  if (/^\d{13}$/.test(text)) return Number(text)
  const sinceMs = /^\d{4}-/.test(text) ? Date.parse(text) : Date.now() - parseDurationArgument(text, 's')
  if (Number.isNaN(sinceMs)) throw new UsageError(`--since must be a duration or an ISO 8601 time, not ${text}`)
  return Math.max(0, Math.floor(sinceMs))
}
