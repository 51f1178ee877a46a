/** Purges a value from all nodes. */
import type { ArgumentsOf, ResponseOf } from '@skein/core/plugin'
import { longRequestTimeoutMs, type Client } from '../http-client.ts'
import { CommandRejectedError, toErrorReport, type Command } from '../command.ts'
import { parseDurationArgument } from './entries.ts'

type Report = ResponseOf<'purged'>
type Entry = ArgumentsOf<'purged'>

const pollIntervalMs = 500

/**
 * Reports whether the entry exists or has history. Also returns true if the check fails, for example because the user
 * may purge the entry but not read it, and if the space has been deleted, since its values can no longer be read.
 */
async function mayExist(client: Client, entry: Entry): Promise<boolean> {
  try {
    const { items } = await client.call('history', { ...entry, limit: 1 })
    if (items.length === 0) await client.call('get', entry)
    return true
  } catch (error) {
    if (!isNotFound(error)) return true
    return client.call('space', { space: entry.space }).then(() => false, isNotFound)
  }
}

function isNotFound(error: unknown): boolean {
  return error instanceof CommandRejectedError && error.code === 'not_found'
}

/**
 * Returns the roster members that have not purged the value and are unreachable. Empty if the user may not list peers.
 */
async function unreachableMembers(client: Client, { done, waiting }: Report): Promise<string[]> {
  try {
    const { peers } = await client.call('peers')
    const unreachable = peers.filter(({ node, onRoster }) => onRoster === true && ![...done, ...waiting].includes(node))
    return unreachable.map(({ node }) => node)
  } catch (error) {
    if (toErrorReport(error) === undefined) throw error
    return []
  }
}

export const purgeCommand: Command = {
  name: 'purge',
  summary: 'remove a leaked value from all nodes, with its history',
  description:
    'Deletes the entry, and makes every node remove its values from history and files. Waits for the other nodes, and exits with 1 while a member has not finished. A purge does not affect backups, exports, applications that have read the value, unreachable nodes until they return, or writes that this node has not seen. Rotate the secret as well.',
  args: [{ name: 'SPACE' }, { name: 'KEY' }],
  options: {
    reason: { placeholder: 'TEXT', help: 'The reason, which is recorded.' },
    timeout: { placeholder: 'TIME', help: 'How long to wait for other nodes (60s).' },
    status: { help: 'Only show which nodes have finished earlier purges of the entry.' },
  },
  examples: ['skein purge tasks t-42 --reason "an API key in the notes"', 'skein purge tasks t-42 --status'],
  async run(call) {
    const [space = '', key = ''] = call.args
    const entry = { space, key }
    const client = call.client()
    const timeoutMs = parseDurationArgument(call.text('timeout') ?? '60s', 's')
    let report: Report
    let note = ''
    if (call.has('status')) report = await client.call('purged', entry)
    else {
      // If this node does not have the entry, warn but purge it anyway, because other nodes may have it.
      if (!(await mayExist(client, entry)))
        note = `this node has no entry ${key} and no history of it: is the key correct?`
      const request = { ...entry, timeoutMs: 0, reason: call.text('reason') }
      report = await client.call('purge', request, { timeoutMs: longRequestTimeoutMs })
      const untilMs = performance.now() + timeoutMs
      while (report.waiting.length > 0 && performance.now() < untilMs && !call.stop.aborted) {
        call.screen.progress(`waiting for ${report.waiting.join(', ')}`)
        await new Promise((resolve) => setTimeout(resolve, pollIntervalMs))
        try {
          report = await client.call('purged', entry)
        } catch (error) {
          // Ignore a failed progress query and keep polling. The purge has already succeeded on the node that was
          // called.
          if (toErrorReport(error) === undefined) throw error
        }
      }
    }
    const { done, waiting } = report
    const text = `purged on ${done.join(', ') || 'no node'}`
    const late = waiting.length === 0 ? '' : `pending on ${waiting.join(', ')}: these nodes will purge it automatically`
    const unreachable = await unreachableMembers(client, report)
    const absent =
      unreachable.length === 0 ? '' : `unreachable, and purged only when they return: ${unreachable.join(', ')}`
    return {
      data: report,
      text,
      note: [note, late, absent].filter(Boolean).join('\n'),
      ok: late === '' && absent === '',
    }
  },
}
