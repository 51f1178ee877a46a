/** The command that shows who changed what: in one entry, in a space, or in the audit log. */
import { countText, shellQuote } from '@skein/core/base'
import type { HistoryItem } from '@skein/core'
import type { ResponseOf } from '@skein/core/plugin'
import { changeCount, changeText, historyTexts, replacedText, sumLogCounts } from '@skein/core/views'
import { UsageError, countOption, rejectWithout, type Call, type Command, type CommandResult } from '../command.ts'
import { ifFound, pagesOf } from '../http-client.ts'
import { parseSince } from './entries.ts'

const pageItems = 1_000
/** How much of a space's log is shown unless the options ask for more. */
const defaultSince = '1h'
const defaultListed = 1_000

export const logCommand: Command = {
  name: 'log',
  summary: 'show who changed what in a space or an entry, with the values before and after',
  description:
    "With only SPACE, it counts how often each agent created, changed and deleted an entry, and --by lists one agent's changes. It exits with 1 if this node's log does not reach back to --since. The audit log lists what this node detected, decided and did, in SPACE or in all spaces. `verify --audit` checks that it is complete. An export resumes after the previous export to the same file, and exits with 1 if lines were altered or are missing.",
  args: [
    { name: 'SPACE', optional: true },
    { name: 'KEY', optional: true },
  ],
  options: {
    since: {
      placeholder: 'TIME',
      help: `Only changes since then, such as 10m or an ISO 8601 time. Without KEY, the default is ${defaultSince}.`,
    },
    by: { placeholder: 'AGENT', help: 'List the changes of this agent.' },
    prefix: { placeholder: 'PREFIX', help: 'Without KEY: only entries whose key begins with this prefix.' },
    limit: { placeholder: 'N', help: `Only the last N changes. Without KEY, the default is ${defaultListed}.` },
    audit: { help: 'Show the audit log of conflicts and external actions.' },
    export: { placeholder: 'FILE', help: 'With --audit: append new lines to this file, as JSON Lines.' },
  },
  examples: [
    'skein log sales --since 10m',
    'skein log sales --since 10m --by sdr-7',
    'skein log tasks t-42',
    'skein log --audit orders',
    'skein log --audit --export /srv/audit/node-5.jsonl',
  ],
  singleNode: (call) => call.has('audit'),
  async run(call) {
    const [space, key] = call.args
    if (call.has('audit')) {
      const { auditLog, exportToFile } = await import('./audit.ts')
      if (key !== undefined) throw new UsageError('--audit takes a space, not an entry')
      const unused = ['since', 'by', 'prefix'].find((option) => call.has(option))
      if (unused !== undefined) throw new UsageError(`--${unused} does not apply to --audit`)
      return call.has('export') ? exportToFile(call) : auditLog(call)
    }
    rejectWithout(call, 'export', '--audit')
    if (space === undefined) throw new UsageError('SPACE is required: `skein spaces` lists the spaces')
    if (call.has('agent')) throw new UsageError('--agent names the caller. To select the changes of an agent, use --by')
    if (key !== undefined) return entryHistory(call, space, key)
    return call.has('by') ? agentChanges(call, space) : agentCounts(call, space)
  },
}

const timeText = (atMs: number): string => new Date(atMs).toISOString()

async function entryHistory(call: Call, space: string, key: string): Promise<CommandResult> {
  if (call.has('prefix')) throw new UsageError('--prefix and KEY are mutually exclusive')
  const [since, by, limit] = [parseSince(call.text('since')), call.text('by'), countOption(call, 'limit')]
  const pages = pagesOf(call.client(), 'history', { space, key, limit: pageItems })
  const items: readonly HistoryItem[] = ((await ifFound(Array.fromAsync(pages))) ?? []).flatMap((page) => page.items)
  const texts = historyTexts(items)
  const shown = items
    .map((item, index) => ({ item, text: texts[index] ?? '' }))
    .filter(({ item }) => item.at >= since && (by ?? item.agent) === item.agent)
    .slice(-limit)
  const rows = shown.map(({ item, text }) => [
    timeText(item.at),
    item.agent,
    replacedText(item),
    text,
    item.reason ?? '',
  ])
  const none = items.length === 0 ? `no history of ${key} in the log` : `no such change of ${key} in the log`
  return {
    data: shown.map(({ item }) => item),
    text: { columns: ['at', 'agent', 'before', 'change', 'reason'], rows, none },
    ok: shown.length > 0,
  }
}

function selectionOf(call: Call, space: string): { space: string; since: number; by?: string; prefix?: string } {
  const [by, prefix] = [call.text('by'), call.text('prefix')]
  const since = parseSince(call.text('since') ?? defaultSince)
  return { space, since, ...(by !== undefined && { by }), ...(prefix !== undefined && { prefix }) }
}

async function agentCounts(call: Call, space: string): Promise<CommandResult> {
  rejectWithout(call, 'limit', '--by or KEY')
  const selection = selectionOf(call, space)
  let total = sumLogCounts([])
  for await (const page of pagesOf(call.client(), 'logCounts', selection)) {
    call.stop.throwIfAborted()
    total = sumLogCounts([total, page])
    if (page.cursor !== undefined) call.screen.progress(`${countText(changeCount(total.agents), 'change')} …`)
  }
  const rows = total.agents.map(({ agent, created, changed, deleted, lastAt }) => [
    agent,
    ...[created, changed, deleted].map(String),
    timeText(lastAt),
  ])
  const options = ['since', 'prefix'].flatMap((name) =>
    call.texts(name).map((text) => ` --${name} ${shellQuote(text)}`),
  )
  const hint = `To list one agent's changes: ${call.program} log ${shellQuote(space)}${options.join('')} --by AGENT`
  const none = `no changes in ${space} since ${timeText(selection.since)}`
  return {
    data: { since: selection.since, ...total },
    text: { columns: ['agent', 'created', 'changed', 'deleted', 'last change'], rows, none },
    ...outcomeOf(total, rows.length > 0 ? [hint] : []),
  }
}

async function agentChanges(call: Call, space: string): Promise<CommandResult> {
  const selection = selectionOf(call, space)
  const limit = countOption(call, 'limit', defaultListed)
  let items: ResponseOf<'log'>['items'] = []
  let count = 0
  let reach = { isComplete: true, completeSince: 0 }
  for await (const page of pagesOf(call.client(), 'log', { ...selection, limit: pageItems })) {
    call.stop.throwIfAborted()
    items = [...items, ...page.items].slice(-limit)
    count += page.items.length
    reach = { isComplete: page.isComplete, completeSince: page.completeSince }
    if (page.cursor !== undefined) call.screen.progress(`${countText(count, 'change')} …`)
  }
  const rows = items.map((item) => [
    timeText(item.at),
    item.key,
    replacedText(item),
    changeText(item),
    item.reason ?? '',
  ])
  const none = `no changes by ${selection.by ?? ''} in ${space} since ${timeText(selection.since)}`
  const omitted = `These are the last ${items.length} of ${count} changes. To list all, add --limit ${count}`
  return {
    data: { since: selection.since, ...reach, count, items },
    text: { columns: ['at', 'key', 'before', 'after', 'reason'], rows, minor: ['reason'], none },
    ...outcomeOf(reach, count > items.length ? [omitted] : []),
  }
}

function outcomeOf(
  { isComplete, completeSince }: Pick<ResponseOf<'log'>, 'isComplete' | 'completeSince'>,
  notes: readonly string[],
): Pick<CommandResult, 'note' | 'ok'> {
  const gap = `Incomplete: this node's log has every change only since ${timeText(completeSince)}. Another node's log may reach further back.`
  const lines = isComplete ? notes : [gap, ...notes]
  return { ...(lines.length > 0 && { note: lines.join('\n') }), ok: isComplete }
}
