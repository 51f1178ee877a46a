/** The command that shows who changed what: in one entry, in one space or all, or in the audit log. */
import { countText, listText } from '@skein/core/base'
import { AgentSelector, revocationSpace } from '@skein/core/primitives'
import type { HistoryItem } from '@skein/core'
import type { ResponseOf } from '@skein/core/plugin'
import { changeCount, changeText, historyTexts, replacedText, sumLogCounts, type LogCounts } from '@skein/core/views'
import {
  CommandRejectedError,
  UsageError,
  countOption,
  rejectWithout,
  type Call,
  type Command,
  type CommandResult,
} from '../command.ts'
import { ifFound, pagesOf } from '../http-client.ts'
import { repeatedCommand } from '../suggested-commands.ts'
import { parseTime, timeOption } from './entries.ts'

const pageItems = 1_000
/** How much of a space's log is shown unless the options ask for more. */
const defaultSince = '1h'
const defaultListed = 1_000

/** The errors of one space that leave the others worth counting. */
const unreadableCodes = ['forbidden', 'not_found', 'not_held', 'catching_up']

export const logCommand: Command = {
  name: 'log',
  summary: 'show who changed what in all spaces, one space or an entry, with the values before and after',
  description:
    "Without KEY, it counts how often each agent created, changed and deleted an entry, in SPACE or in every space. With SPACE, --by lists the changes of those agents. It exits with 1 if this node's log does not reach back to --since. The audit log lists what this node detected, decided and did, in SPACE or in all spaces. `verify --audit` checks that it is complete. An export resumes after the previous export to the same file, and exits with 1 if lines were altered or are missing.",
  args: [
    { name: 'SPACE', optional: true },
    { name: 'KEY', optional: true },
  ],
  options: {
    since: {
      placeholder: 'TIME',
      help: `Only changes since then, such as 10m or an ISO 8601 time. Without KEY, the default is ${defaultSince}.`,
    },
    until: { placeholder: 'TIME', help: 'Only changes before then.' },
    by: { placeholder: 'AGENT', repeatable: true, help: "Only these agents: names, or a pattern such as 'sdr-*'." },
    prefix: { placeholder: 'PREFIX', help: 'Without KEY: only entries whose key begins with this prefix.' },
    limit: { placeholder: 'N', help: `Only the last N changes. Without KEY, the default is ${defaultListed}.` },
    audit: { help: 'Show the audit log of conflicts and external actions.' },
    export: { placeholder: 'FILE', help: 'With --audit: append new lines to this file, as JSON Lines.' },
  },
  examples: [
    'skein log --since 10m',
    "skein log sales --since 10m --by 'sdr-*'",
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
      const unused = ['since', 'until', 'by', 'prefix'].find((option) => call.has(option))
      if (unused !== undefined) throw new UsageError(`--${unused} does not apply to --audit`)
      return call.has('export') ? exportToFile(call) : auditLog(call)
    }
    rejectWithout(call, 'export', '--audit')
    if (call.has('agent')) throw new UsageError('--agent names the caller. To select the changes of an agent, use --by')
    if (space === undefined) return countsInAllSpaces(call)
    if (key !== undefined) return entryHistory(call, space, key)
    return call.has('by') ? agentChanges(call, space) : agentCounts(call, space)
  },
}

const timeText = (atMs: number): string => new Date(atMs).toISOString()

async function entryHistory(call: Call, space: string, key: string): Promise<CommandResult> {
  if (call.has('prefix')) throw new UsageError('--prefix and KEY are mutually exclusive')
  const { since, until = Infinity } = periodOf(call, timeOption(call, 'since') ?? 0)
  const limit = countOption(call, 'limit')
  const by = call.has('by') ? new AgentSelector(call.texts('by')) : undefined
  const pages = pagesOf(call.client(), 'history', { space, key, limit: pageItems })
  const items: readonly HistoryItem[] = ((await ifFound(Array.fromAsync(pages))) ?? []).flatMap((page) => page.items)
  const texts = historyTexts(items)
  const shown = items
    .map((item, index) => ({ item, text: texts[index] ?? '' }))
    .filter(({ item }) => item.at >= since && item.at < until && by?.matches(item.agent) !== false)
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

interface Period {
  readonly since: number
  readonly until?: number
}

function periodOf(call: Call, since: number): Period {
  const until = timeOption(call, 'until')
  if (until === undefined) return { since }
  if (until < since) throw new UsageError(`--until must not precede --since, which is ${timeText(since)}`)
  return { since, until }
}

function periodText({ since, until }: Period): string {
  return `since ${timeText(since)}${until === undefined ? '' : `, until ${timeText(until)}`}`
}

interface Selection extends Period {
  readonly by?: readonly string[]
  readonly prefix?: string
}

function selectionOf(call: Call): Selection {
  const prefix = call.text('prefix')
  const period = periodOf(call, parseTime(call.text('since') ?? defaultSince, 'since'))
  return { ...period, ...(call.has('by') && { by: call.texts('by') }), ...(prefix !== undefined && { prefix }) }
}

async function readCounts(call: Call, space: string, selection: Selection): Promise<LogCounts> {
  let total = sumLogCounts([])
  for await (const page of pagesOf(call.client(), 'logCounts', { space, ...selection })) {
    call.stop.throwIfAborted()
    total = sumLogCounts([total, page])
    if (page.cursor !== undefined) call.screen.progress(`${countText(changeCount(total.agents), 'change')} …`)
  }
  return total
}

const countColumns = ['agent', 'created', 'changed', 'deleted', 'last change']

function countRows({ agents }: LogCounts): string[][] {
  return agents.map(({ agent, created, changed, deleted, lastAt }) => [
    agent,
    ...[created, changed, deleted].map(String),
    timeText(lastAt),
  ])
}

function listingHint(call: Call, space: string): string {
  return `To list an agent's changes: ${repeatedCommand(call, { args: [space], options: { by: 'AGENT' } })}`
}

async function agentCounts(call: Call, space: string): Promise<CommandResult> {
  rejectWithout(call, 'limit', '--by or KEY')
  const selection = selectionOf(call)
  const total = await readCounts(call, space, selection)
  const rows = countRows(total)
  const none = `no changes in ${space} ${periodText(selection)}`
  return {
    data: { since: selection.since, ...total },
    text: { columns: countColumns, rows, none },
    ...outcomeOf(total, rows.length > 0 ? [listingHint(call, space)] : []),
  }
}

async function countsInAllSpaces(call: Call): Promise<CommandResult> {
  rejectWithout(call, 'limit', 'SPACE')
  const selection = selectionOf(call)
  const pages = await Array.fromAsync(pagesOf(call.client(), 'spaces', {}))
  const spaces: (LogCounts & { readonly space: string })[] = []
  const unread = [...(pages.at(-1)?.notHeld?.names ?? [])]
  for (const { name } of pages.flatMap((page) => page.spaces)) {
    try {
      if (name !== revocationSpace) spaces.push({ space: name, ...(await readCounts(call, name, selection)) })
    } catch (error) {
      if (!(error instanceof CommandRejectedError && unreadableCodes.includes(error.code))) throw error
      unread.push(name)
    }
  }
  const rows = spaces.flatMap((counts) => countRows(counts).map((row) => [counts.space, ...row]))
  const gaps = spaces.filter(({ isComplete }) => !isComplete)
  const notes = [
    ...gaps.map(
      ({ space, completeSince }) =>
        `Incomplete: this node's log of ${space} has every change only since ${timeText(completeSince)}.`,
    ),
    ...(unread.length > 0
      ? [`Not counted, because this node or token cannot read them: ${listText(unread, 20)}.`]
      : []),
    ...(rows.length > 0 ? [listingHint(call, 'SPACE')] : []),
  ]
  return {
    data: { since: selection.since, spaces, unread },
    text: { columns: ['space', ...countColumns], rows, none: `no changes ${periodText(selection)}` },
    ...(notes.length > 0 && { note: notes.join('\n') }),
    ok: gaps.length + unread.length === 0,
  }
}

async function agentChanges(call: Call, space: string): Promise<CommandResult> {
  const selection = { space, ...selectionOf(call) }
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
  const by = call.texts('by')
  const hasOthers = items.some(({ agent }) => agent !== String(by))
  const rows = items.map((item) => [
    timeText(item.at),
    ...(hasOthers ? [item.agent] : []),
    item.key,
    replacedText(item),
    changeText(item),
    item.reason ?? '',
  ])
  const none = `no changes by ${by.join(', ')} in ${space} ${periodText(selection)}`
  const omitted = `These are the last ${items.length} of ${count} changes. To list all, add --limit ${count}`
  return {
    data: { since: selection.since, ...reach, count, items },
    text: {
      columns: ['at', ...(hasOthers ? ['agent'] : []), 'key', 'before', 'after', 'reason'],
      rows,
      minor: ['reason'],
      none,
    },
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
