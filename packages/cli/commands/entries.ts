/** Commands that read and write entries. */
import { isObject, valueText } from '@skein/core/base'
import type { ArgumentsOf, EntryResponse as Entry, TypedOperation, WriteOutcome } from '@skein/core/plugin'
import { responseTimeoutMs, ifFound, pagesOf, type Client, type AsTyped } from '../http-client.ts'
import {
  CommandRejectedError,
  UsageError,
  countOption,
  fieldPathOf,
  fieldsOf,
  integerOption,
  parseValue,
  parseIntegerArgument,
} from '../command.ts'
import type { CommandResult, Call, Command, Options, Table } from '../command.ts'
import { duration } from '../parse-sizes-and-durations.ts'
import { short } from '../terminal.ts'
import { programName } from '../program-name.ts'

const space = { name: 'SPACE' } as const
const key = { name: 'KEY' } as const
const values = { name: 'VALUE', repeatable: true } as const

export const waitOption: Options = {
  wait: {
    placeholder: 'CONCERN',
    help: 'The write concern: `durable` (default), `none`, `peers:2` (on the disks of two peers), or `all`.',
  },
}

export const localOption: Options = {
  local: { help: "Answer from this node's state even if it is still fetching the space, or was evicted." },
}

export const localWriteOption: Options = {
  local: { help: "Trust this node's state: ask no other node before a conditional write, so that several can win." },
}

const writeOptions: Options = {
  reason: { placeholder: 'TEXT', help: 'The reason, which is shown in the history.' },
  ...waitOption,
  timeout: { placeholder: 'TIME', help: 'How long to wait: 10s by default, at most 60s.' },
  durability: {
    placeholder: 'LEVEL',
    help: 'The durability level: `memory`, `os` or `disk`.',
  },
  ttl: { placeholder: 'TIME', help: 'Delete the value after this time, unless it was overwritten.' },
  'based-on': {
    placeholder: '[KEY=]VERSION',
    repeatable: true,
    help: 'Write only if the entry still has this version from `get --json`; "" if it must not exist. KEY names another entry that you read.',
  },
  ...localWriteOption,
}
/** The write options without `--ttl`, for writes that cannot expire: deletions, counters and claims. */
const { ttl: _ttl, ...otherWriteOptions } = writeOptions
export const nonExpiringOptions: Options = otherWriteOptions

/** Maximum number of entries that a node returns in one response. */
const pageSize = 1000

function valuesCommand(op: string, type: string, summary: string, example: string): Command {
  return {
    name: op,
    summary,
    args: [space, key, values],
    options: writeOptions,
    examples: [example],
    run: async (call) => writeResult(await applyEntryOperation(call, { type, op, values: valuesOf(call) }), call),
  }
}

export const entryCommands: readonly Command[] = [
  {
    name: 'get',
    summary: 'print an entry',
    args: [space, key],
    options: {
      type: { placeholder: 'TYPE', help: 'Read the entry as this type, if the key has several.' },
      siblings: { help: 'Include all siblings (with --json).' },
      newest: { placeholder: 'COUNT', help: 'Read only the newest items of a log.' },
      after: { placeholder: 'VERSION', help: 'Wait until this node has that version.' },
      markdown: { help: 'Print a text as Markdown.' },
      fragment: { placeholder: 'ROOT', help: 'Print only this root of a text.' },
      'version-name': { placeholder: 'NAME', help: 'Print this named version of a text.' },
      ...localOption,
    },
    examples: ['skein get tasks t-42', 'skein get tasks t-42 --json', 'skein get runs notes --newest 20'],
    async run(call) {
      const query = { ...entryOf(call), type: call.text('type'), after: call.text('after'), local: call.has('local') }
      const [fragment, versionName] = [call.text('fragment'), call.text('version-name')]
      if (call.has('markdown') || fragment !== undefined || versionName !== undefined) {
        const { type: _type, ...target } = query
        const format = call.has('markdown') ? 'markdown' : 'text'
        const data = await call.client().call('readText', { ...target, format, fragment, versionName })
        return { data, text: data.content }
      }
      const [siblings, newest] = [call.has('siblings'), integerOption(call, 'newest')]
      const request = call.client().call('get', { ...query, siblings, newest })
      const entry = await ifFound(
        request.catch((error: unknown) => {
          const needsPaging =
            error instanceof CommandRejectedError && error.code === 'response_too_large' && !siblings && !newest
          if (!needsPaging) throw error
          return getPaged(call.client(), query)
        }),
      )
      if (entry === undefined) return entryNotFound(call)
      const others = (entry.concurrent ?? []).map(
        ({ value, agent, at }) => `also: ${valueText(value)}  (${agent}, ${new Date(at).toISOString()})`,
      )
      const conflicts = (entry.conflicts ?? []).map((id) => `in conflict: ${programName} conflicts show ${short(id)}`)
      return { data: entry, text: [contentText(entry), ...others, ...conflicts].join('\n') }
    },
  },
  {
    name: 'set',
    summary: 'set fields of a record, or the value of a register',
    description:
      'FIELD=VALUE sets fields of a record and leaves its other fields unchanged. --value sets a register. Values are parsed as JSON if possible, otherwise as strings: 5 is a number, five is a string. Dots select nested fields: owner.name=ada keeps the other fields of owner. For a dot in a name, write `\\.` in quotes.',
    args: [space, key, { name: 'FIELD=VALUE', repeatable: true, optional: true }],
    options: {
      value: { placeholder: 'VALUE', help: 'Set a register to this value.' },
      permanent: { help: 'Keep these fields, even if the rest of the record expires.' },
      ...writeOptions,
    },
    examples: ['skein set tasks t-42 status=doing priority=2', 'skein set config region --value eu-1'],
    async run(call) {
      const value = call.text('value')
      const pairs = call.args.slice(2)
      if ((value === undefined) === (pairs.length === 0))
        throw new UsageError('pass either FIELD=VALUE pairs or --value')
      if (call.has('permanent') && call.text('ttl') !== undefined)
        throw new UsageError('pass either --permanent or --ttl')
      const operation =
        value === undefined
          ? { type: 'record', op: 'set', fields: fieldsOf(pairs), ...(call.has('permanent') && { permanent: true }) }
          : { type: 'register', op: 'set', value: parseValue(value) }
      await rejectArrayIndexes(call, pairs)
      return writeResult(await applyEntryOperation(call, operation), call)
    },
  },
  {
    name: 'del',
    summary: 'delete an entry',
    args: [space, key],
    options: nonExpiringOptions,
    examples: ['skein del tasks t-42'],
    async run(call) {
      const writeArgs = parseWriteOptions(call, entryOf(call).key)
      const response = await ifFound(
        call.client().call('delete', { ...entryOf(call), ...writeArgs }, requestTimeoutFor(writeArgs)),
      )
      return response === undefined ? entryNotFound(call) : { ...writeResult(response, call), text: 'deleted' }
    },
  },
  {
    name: 'incr',
    summary: 'increment a counter by BY (default 1)',
    args: [space, key, { name: 'BY', optional: true }],
    options: nonExpiringOptions,
    examples: ['skein incr stats runs', 'skein incr stats runs -5'],
    async run(call) {
      const by = parseIntegerArgument(call.args[2] ?? '1', 'BY')
      const response = await applyEntryOperation(call, { type: 'counter', op: 'incr', by })
      const result = writeResult(response, call)
      // A caller that may not read the counter gets no total.
      const { result: value } = response
      return value === undefined ? result : { ...result, data: { ...response, value }, text: valueText(value) }
    },
  },
  valuesCommand('add', 'set', 'add elements to a set', 'skein add tasks t-42-tags urgent billing'),
  valuesCommand('remove', 'set', 'remove elements from a set', 'skein remove tasks t-42-tags urgent'),
  valuesCommand('append', 'log', 'append items to a log', `skein append audit today '{"did":"refund","order":9}'`),
  {
    name: 'claim',
    summary: 'acquire or renew a claim',
    description:
      'Prints the fence, a number that increases with each new holder. Keep it to renew or release the claim: without --fence, a claim that is held is refused even to an agent of the same name. A claim alone is not a lock: the protected resource should reject any fence lower than the highest it has seen. TIME is 60s by default.',
    args: [space, key, { name: 'TIME', optional: true }],
    options: {
      fence: { placeholder: 'FENCE', help: 'Renew the claim that you hold with this fence.' },
      ...nonExpiringOptions,
    },
    examples: [
      'skein claim tasks t-42/claim 60s --agent agent-7',
      'skein claim tasks t-42/claim 60s --fence 1 --agent agent-7',
    ],
    async run(call) {
      const [, , time = '60s'] = call.args
      const ttlMs = parseDurationArgument(time, 's')
      const fence = call.text('fence')
      const operation =
        fence === undefined
          ? { type: 'claim', op: 'acquire', ttlMs }
          : { type: 'claim', op: 'renew', fence: parseIntegerArgument(fence, 'FENCE'), ttlMs }
      const response = await applyEntryOperation(call, operation)
      const claim = response.result as { readonly fence?: number } | undefined
      const result = writeResult(response, call)
      return { ...result, data: { ...response, ...claim }, text: `held under fence ${claim?.fence ?? fence ?? ''}` }
    },
  },
  {
    name: 'release',
    summary: 'release a claim',
    args: [space, key, { name: 'FENCE' }],
    options: nonExpiringOptions,
    examples: ['skein release tasks t-42/claim 1 --agent agent-7'],
    async run(call) {
      const fence = parseIntegerArgument(call.args[2] ?? '', 'FENCE')
      const result = writeResult(await applyEntryOperation(call, { type: 'claim', op: 'release', fence }), call)
      return { ...result, text: 'released' }
    },
  },
  {
    name: 'ls',
    summary: 'list entries',
    description: 'To select records by their fields, use `query`.',
    args: [space, { name: 'PREFIX', optional: true }],
    options: {
      limit: { placeholder: 'N', help: 'List at most N entries.' },
      after: { placeholder: 'VERSION', help: 'Wait until this node has that version.' },
      ...localOption,
    },
    examples: ['skein ls tasks', 'skein ls tasks t- --limit 10'],
    async run(call) {
      const [inSpace = '', prefix] = call.args
      const maxEntries = countOption(call, 'limit')
      const none = prefix === undefined ? `${inSpace} has no entries` : `${inSpace} has no entries under ${prefix}`
      const tableOf = (page: readonly Entry[]): Table => ({
        columns: ['key', 'type', 'value'],
        rows: page.map(row),
        none,
      })
      const entries: Entry[] = []
      for await (const entry of listEntriesPaged(call.client(), inSpace, {
        prefix,
        after: call.text('after'),
        maxEntries,
        local: call.has('local'),
      })) {
        // Print a table page by page, so that the first entries appear at once. This is not done for `--json`, whose
        // output must be a single value.
        if (!call.json && entries.length === pageSize) {
          call.screen.table(tableOf(entries.splice(0)))
          await call.screen.drained()
        }
        entries.push(entry)
      }
      if (entries.length === 0 && prefix?.endsWith('*') === true) {
        // Loaded on demand, because every module delays `skein get`.
        const { repeatedCommand } = await import('../suggested-commands.ts')
        const args = [inSpace, prefix.replace(/\*+$/, '')].filter(Boolean)
        call.screen.warn(
          `${prefix} is a prefix, not a pattern. Try it without the *: ${repeatedCommand(call, { args })}`,
        )
      }
      return { data: entries, text: tableOf(entries) }
    },
  },
]

/** An editor keeps its content in named roots, and usually leaves the entry's own value empty. */
function contentText({ value, roots = {} }: Entry): string {
  const named = Object.entries(roots).map(([name, content]) => `[${name}]\n${valueText(content)}`)
  return (value === '' ? named : [valueText(value), ...named]).join('\n\n')
}

function row({ key: name, type, value, concurrent, failure }: Entry): readonly string[] {
  const text = failure === undefined ? valueText(value) : `unreadable: ${failure}`
  return [name, type, concurrent === undefined ? text : `${text}  (and ${concurrent.length} concurrent)`]
}

/** Reads, page by page, an entry that is too large for one response. */
async function getPaged(client: Client, query: AsTyped<ArgumentsOf<'get'>>): Promise<Entry> {
  const pages = await Array.fromAsync(pagesOf(client, 'get', { ...query, limit: pageSize }))
  return { ...(pages.at(-1) as Entry), value: pages.flatMap(({ value }) => value as readonly unknown[]) }
}

/** Lists entries page by page, so that a large space does not require a large response. */
async function* listEntriesPaged(
  client: Client,
  inSpace: string,
  {
    prefix,
    after,
    maxEntries = Infinity,
    local,
  }: {
    readonly prefix?: string | undefined
    readonly after?: string | undefined
    readonly maxEntries?: number
    readonly local?: boolean
  },
): AsyncGenerator<Entry, void, void> {
  let remaining = maxEntries
  const query = { space: inSpace, prefix, after, local, limit: Math.min(pageSize, maxEntries) }
  for await (const { entries } of pagesOf(client, 'list', query)) {
    for (const entry of entries) {
      const { key, type, isLarge } = entry
      yield isLarge === true ? await getPaged(client, { space: inSpace, key, type, local }) : entry
      if (--remaining === 0) return
    }
  }
}

/** Returns the space and key named on the command line. */
function entryOf({ args: [inSpace = '', name = ''] }: Call) {
  return { space: inSpace, key: name }
}

export function entryNotFound(call: Call): CommandResult {
  const { space: inSpace, key: name } = entryOf(call)
  return { data: null, text: `${inSpace} has no entry ${name}`, ok: false }
}

/**
 * Throws for a pair such as `tags.0=x` if `tags` is an array. `--where` reads an element by that path, but the write
 * would replace the array with the object `{"0": "x"}`. A number can also be the key of an object, so this reads the
 * record. A caller that may not read it is not checked.
 */
async function rejectArrayIndexes(call: Call, pairs: readonly string[]): Promise<void> {
  const paths = pairs.map(fieldPathOf).filter((path) => path.slice(1).some((name) => /^-?\d+$/.test(name)))
  if (paths.length === 0) return
  const request = call.client().call('get', { ...entryOf(call), type: 'record', local: call.has('local') })
  const entry = await ifFound(request).catch((error: unknown) => {
    if (error instanceof CommandRejectedError && error.code === 'forbidden') return undefined
    throw error
  })
  for (const path of paths) {
    let value: unknown = entry?.value
    for (const [depth, name] of path.entries()) {
      if (Array.isArray(value)) {
        const array = path.slice(0, depth).join('.')
        throw new UsageError(
          `invalid field ${path.join('.')}: ${array} is an array, which must be set as a whole, as in '${array}=[…]'`,
        )
      }
      value = isObject(value) ? value[name] : undefined
    }
  }
}

function valuesOf({ args }: Call): unknown[] {
  return args.slice(2).map(parseValue)
}

/** Parses a duration such as `90s` or `5m` into milliseconds. A bare number such as `60` is in `unit`. */
export function parseDurationArgument(text: string, unit: 's' | 'ms'): number {
  try {
    return duration.read(/^\d+$/.test(text) ? `${text}${unit}` : text)
  } catch (error) {
    throw new UsageError((error as Error).message)
  }
}

/** Applies an operation to an entry, by default the one named on the command line. */
export async function applyEntryOperation(
  call: Call,
  operation: TypedOperation,
  [inSpace = '', name = '']: readonly string[] = call.args,
): Promise<WriteOutcome> {
  const writeArgs = parseWriteOptions(call, name)
  return call.client().call('op', { space: inSpace, key: name, operation, ...writeArgs }, requestTimeoutFor(writeArgs))
}

/** Parses the options common to all writes. `entryKey` is the entry that is written. */
function parseWriteOptions(call: Call, entryKey: string) {
  const [wait, reason, durability] = ['wait', 'reason', 'durability'].map((name) => call.text(name))
  const [timeoutMs, ttlMs] = ['timeout', 'ttl'].map((name) => {
    const text = call.text(name)
    return text === undefined ? undefined : parseDurationArgument(text, 's')
  })
  // A key may contain `=`, but a version cannot.
  const versions = call.texts('based-on').map((text) => {
    const at = text.lastIndexOf('=')
    return [at < 0 ? entryKey : text.slice(0, at), text.slice(at + 1)] as const
  })
  const basedOn = versions.length === 0 ? undefined : Object.fromEntries(versions)
  return { wait, reason, durability, basedOn, local: call.has('local') || undefined, timeoutMs, ttlMs }
}

/** Extends the response timeout by the time that the node may spend waiting for the write concern. */
function requestTimeoutFor({ timeoutMs = 0 }: ReturnType<typeof parseWriteOptions>) {
  return { timeoutMs: responseTimeoutMs + timeoutMs }
}

/** Formats the result of a write. `main.ts` reports a write concern that was not met in time. */
export function writeResult(response: WriteOutcome, call: Call): CommandResult {
  const text = response.changed ? 'written' : 'nothing to change'
  return {
    data: response,
    text: call.text('wait') === 'none' ? `${text}, without waiting for the disk` : text,
    ...withoutTurnNote(response),
  }
}

export function withoutTurnNote({ changed, withoutTurn }: WriteOutcome): Pick<CommandResult, 'note'> {
  if (!changed || withoutTurn !== true) return {}
  return { note: 'written without its turn: some nodes did not answer, so a write on another node may have won too' }
}

/** Parses an option such as `--since`, and returns a time in milliseconds. */
export function timeOption(call: Call, name: string): number | undefined {
  const text = call.text(name)
  return text === undefined ? undefined : parseTime(text, name)
}

export function parseTime(text: string, option: string): number {
  // The error `invalid_operation` suggests a time in milliseconds since the epoch.
  if (/^\d{13}$/.test(text)) return Number(text)
  const atMs = /^\d{4}-/.test(text) ? Date.parse(text) : Date.now() - parseDurationArgument(text, 's')
  if (Number.isNaN(atMs)) throw new UsageError(`--${option} must be a duration or an ISO 8601 time, not ${text}`)
  return Math.max(0, Math.floor(atMs))
}
