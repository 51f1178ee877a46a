/** Purges entries from all nodes. */
import { countText } from '@skein/core/base'
import type { ResponseOf } from '@skein/core/plugin'
import { longRequestTimeoutMs } from '../http-client.ts'
import { toErrorReport, UsageError, type Command, type CommandResult } from '../command.ts'
import { parseDurationArgument } from './entries.ts'

type Report = ResponseOf<'purged'>

const pollIntervalMs = 500

/** Returns the live nodes that have not finished. */
function pendingNodes({ waiting, unreachable = [] }: Report): readonly string[] {
  return waiting.filter((node) => !unreachable.includes(node))
}

function sparedNote(budgets: number | undefined): string {
  if (budgets === undefined) return ''
  return `not purged: ${countText(budgets, 'budget')} under the prefix. A budget is erased only with its space`
}

function keptNote(tasks: number | undefined): string {
  if (tasks === undefined) return ''
  return `kept without values, so that no effect is repeated: the state of ${countText(tasks, 'task')}`
}

function auditNote(isKeptInAudit: boolean | undefined): string {
  if (isKeptInAudit !== true) return ''
  return 'not purged: the audit log of each node keeps desired state, drift and repairs, with their fields'
}

function reopenedNote(ids: readonly string[] | undefined, isDryRun: boolean): string {
  if (ids === undefined) return ''
  return `conflicts that lose their decisions, and ${isDryRun ? 'may reopen' : 'have reopened'}: ${ids.join(', ')}. A policy may then decide them`
}

function dryRunResult(result: ResponseOf<'purgeAll'>): CommandResult {
  const { matched, keys, sparedBudgets, keptTasks, isKeptInAudit, reopenedConflicts } = result
  const unlisted = matched > keys.length ? `, of which ${keys.length} are listed` : ''
  const summary = `dry run: would purge ${countText(matched, 'entry', 'entries')}${unlisted}`
  return {
    data: { matched, keys, sparedBudgets, keptTasks, isKeptInAudit, reopenedConflicts },
    text: { columns: ['key'], rows: keys.map((key) => [key]), none: 'no keys' },
    note: [
      summary,
      sparedNote(sparedBudgets),
      keptNote(keptTasks),
      auditNote(isKeptInAudit),
      reopenedNote(reopenedConflicts, true),
    ]
      .filter(Boolean)
      .join('\n'),
    ok: matched > 0,
  }
}

export const purgeCommand: Command = {
  name: 'purge',
  summary: 'erase an entry, or all under a prefix, from all nodes, with the history',
  description:
    'Deletes the entries, and makes every node remove their values from history and files. That includes entries that are already deleted. An effect keeps its state without its values, so that it is not repeated. It names the conflicts that reopen, because their decisions quote a purged entry. Fails if nothing matches, if an effect has begun and not finished, or if an unfinished workflow needs a step. Waits for the other nodes, and exits with 1 while a member has not finished, or if a budget, which cannot be deleted, remains under a prefix. A purge does not affect backups, exports, desired state in the audit log, applications that have read the value, unreachable nodes until they return, or writes that this node has not seen. Rotate the secret as well.',
  args: [{ name: 'SPACE' }, { name: 'KEY', optional: true }],
  options: {
    prefix: {
      placeholder: 'PREFIX',
      repeatable: true,
      help: 'All keys that begin with PREFIX. End it with your separator: user/1 also matches user/10.',
    },
    'dry-run': { help: 'Only list the entries that match.' },
    force: {
      help: 'Purge unfinished effects, steps of unfinished workflows, and entries that were deleted before the history begins. It spares writes that the node has not received.',
    },
    reason: { placeholder: 'TEXT', help: 'The reason, which is recorded.' },
    timeout: { placeholder: 'TIME', help: 'How long to wait for other nodes (60s).' },
    status: { help: 'Only show which nodes have finished earlier purges of the same key and prefixes.' },
  },
  examples: [
    'skein purge tasks t-42 --reason "an API key in the notes"',
    'skein purge tasks t-42 --status',
    'skein purge shop --prefix customer/7/ --dry-run',
  ],
  async run(call) {
    const [space = '', ...keys] = call.args
    const prefixes = call.texts('prefix')
    if (keys.length + prefixes.length === 0) throw new UsageError('purge needs a KEY or --prefix')
    const selection = { space, keys, prefixes }
    const client = call.client()
    const timeoutMs = parseDurationArgument(call.text('timeout') ?? '60s', 's')
    let report: Report
    let result: Partial<ResponseOf<'purgeAll'>> = {}
    if (call.has('status')) report = await client.call('purgedAll', selection)
    else {
      const dryRun = call.has('dry-run')
      const request = { ...selection, dryRun, force: call.has('force'), timeoutMs: 0, reason: call.text('reason') }
      const purged = await client.call('purgeAll', request, { timeoutMs: longRequestTimeoutMs })
      if (dryRun) return dryRunResult(purged)
      report = result = purged
      const untilMs = performance.now() + timeoutMs
      while (pendingNodes(report).length > 0 && performance.now() < untilMs && !call.stop.aborted) {
        call.screen.progress(`waiting for ${pendingNodes(report).join(', ')}`)
        await new Promise((resolve) => setTimeout(resolve, pollIntervalMs))
        try {
          report = await client.call('purgedAll', selection)
        } catch (error) {
          // Ignore a failed progress query and keep polling. The purge has already succeeded on the node that was
          // called.
          if (toErrorReport(error) === undefined) throw error
        }
      }
    }
    const { matched, sparedBudgets, keptTasks, isKeptInAudit, reopenedConflicts } = result
    const { done, waiting, unreachable = [] } = report
    if (done.length + waiting.length === 0) {
      const note = 'To see the status of a purge, give exactly its key and prefixes.'
      return { data: { done, waiting }, text: 'this node knows of no such purge', note, ok: false }
    }
    const what = matched === undefined ? '' : `${countText(matched, 'entry', 'entries')} `
    const text = `${what}purged on ${done.join(', ') || 'no node'}`
    const pending = pendingNodes(report)
    const late = pending.length === 0 ? '' : `pending on ${pending.join(', ')}: these nodes will purge it automatically`
    const absent =
      unreachable.length === 0 ? '' : `unreachable, and purged only when they return: ${unreachable.join(', ')}`
    return {
      data: {
        matched,
        sparedBudgets,
        keptTasks,
        isKeptInAudit,
        reopenedConflicts,
        done,
        waiting,
        unreachable: report.unreachable,
      },
      text,
      note: [
        sparedNote(sparedBudgets),
        keptNote(keptTasks),
        auditNote(isKeptInAudit),
        reopenedNote(reopenedConflicts, false),
        late,
        absent,
      ]
        .filter(Boolean)
        .join('\n'),
      ok: done.length > 0 && waiting.length === 0 && sparedBudgets === undefined,
    }
  },
}
