/**
 * Exports and imports entries as JSON Lines, for inspection, migration or seeding. Each line holds an entry's current
 * value only. It omits the history, authors, concurrent writes, expiry times and the amounts spent from budgets. Use
 * `skein backup` to preserve everything.
 */
import { countText, limits, oneLine, SkeinError } from '@skein/core/base'
import { createReadStream, createWriteStream } from 'node:fs'
import { rm, stat } from 'node:fs/promises'
import { once } from 'node:events'
import { addAbortSignal } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { importCount, lineText, partsOf, runImport, type EntryPart, type ImportTarget } from '@skein/core/handles'
import { pagesOf, responseTimeoutMs, type Client } from '../http-client.ts'
import { readLines } from '../read-files.ts'
import {
  UnreachableError,
  CommandRejectedError,
  UsageError,
  toErrorReport,
  type CommandResult,
  type Call,
  type Command,
} from '../command.ts'
import { localOption } from './entries.ts'
import { spacesOf } from './fleet-status.ts'
import { fetchSpacesNotHeld, warnOfSpacesNotHeld } from './spaces-not-held.ts'

const maxListedRejections = 20

export const exportImportCommands: readonly Command[] = [
  {
    name: 'export',
    summary: 'export entries as JSON Lines',
    description:
      'Writes to FILE or to standard output. The export contains values only, without history, expiry times, rules, conflicts, tasks or the rich text of editors: use `backup` for everything, and `memory export` for memories. Bytes are written as {"$base64": BASE64}, and are imported as bytes. A large log, set or list takes several lines.',
    args: [{ name: 'FILE', optional: true }],
    options: {
      space: {
        placeholder: 'SPACE',
        repeatable: true,
        help: 'Only this space. Default: all spaces that the node holds.',
      },
      prefix: { placeholder: 'PREFIX', help: 'Only keys that begin with PREFIX.' },
      ...localOption,
    },
    examples: ['skein export all.jsonl', 'skein export --space tasks | grep t-4'],
    async run(call) {
      const file = fileOf(call)
      const client = call.client()
      const requested = call.texts('space')
      const spaces = requested.length > 0 ? requested : (await spacesOf(client)).map(({ name }) => name)
      const notHeld = requested.length > 0 ? undefined : await fetchSpacesNotHeld(call)
      warnOfSpacesNotHeld(call, 'export', notHeld)
      // Handle Ctrl-C and SIGTERM only when exporting to a file. That export then stops cleanly and reports that it is
      // incomplete. When exporting to standard output, let the signal terminate the process, because only the exit code
      // can tell the reader that the output is incomplete.
      const stop = file === undefined ? undefined : call.stop
      const selection = { prefix: call.text('prefix'), local: call.has('local') }
      let count = 0
      const lines = async function* (): AsyncGenerator<string, void, void> {
        for (const space of spaces) {
          for await (const part of listEntryParts(client, space, selection)) {
            if (stop?.aborted === true) return
            const line = lineText(space, part)
            yield `${file === undefined ? call.screen.shown(line) : line}\n`
            if (part.more === true) continue
            if (++count % 1000 === 0 && file !== undefined) call.screen.progress(`${count} entries, now in ${space}`)
          }
        }
      }
      if (file === undefined) {
        await pipeline(lines, process.stdout, { end: false })
        return undefined
      }
      const out = createWriteStream(file, { flags: 'wx', mode: 0o600 })
      await awaitOpen(out, file)
      try {
        await pipeline(lines, out)
      } catch (error) {
        // Delete the partial file, because a reader could not tell it from a complete export.
        await rm(file, { force: true })
        const isFileError = toErrorReport(error) === undefined
        throw isFileError ? new SkeinError('file_failed', `${file} cannot be written`, {}, error) : error
      }
      return {
        data: { entries: count, file, notHeld },
        text: `${countText(count, 'entry', 'entries')} in ${file}`,
        ...(stop?.aborted === true && { note: 'stopped: the file is incomplete', ok: false }),
      }
    },
  },
  {
    name: 'import',
    summary: 'import entries from JSON Lines, in the format of `export`',
    description:
      'Reads FILE or standard input. Each line is {"space", "key", "type", "value"}. Existing entries are left unchanged, and make the command exit with 1 unless you pass --skip or --replace. Claims, budgets, keys under .skein/ and entries that a rule rejects in any order are not imported. They are reported, as is any other loss that the lines show, and also make it exit with 1.',
    args: [{ name: 'FILE', optional: true }],
    options: {
      space: { placeholder: 'SPACE', help: 'Import everything into this space.' },
      skip: { help: 'Skip existing entries.' },
      replace: { help: 'Replace existing entries, except for texts and docs.' },
    },
    examples: ['skein import all.jsonl', 'skein import --replace all.jsonl', 'skein import --space copy < all.jsonl'],
    run: importLines,
  },
]

/** Yields the entries of a space, and a large one in parts, so that it is never in memory as a whole. */
async function* listEntryParts(
  client: Client,
  inSpace: string,
  { prefix, local }: { readonly prefix: string | undefined; readonly local: boolean },
): AsyncGenerator<EntryPart, void, void> {
  const paging = { space: inSpace, local, limit: limits.pageItems }
  for await (const { entries } of pagesOf(client, 'list', { ...paging, prefix })) {
    for (const entry of entries) {
      const { key, type, isLarge } = entry
      if (isLarge === true) yield* partsOf(entry, pagesOf(client, 'get', { ...paging, key, type }))
      else yield entry
    }
  }
}

/** Returns the file argument, or undefined for standard input or output (no argument, or `-`). */
function fileOf({ args: [file] }: Call): string | undefined {
  return file === '-' ? undefined : file
}

async function importLines(call: Call): Promise<CommandResult> {
  const file = fileOf(call)
  const into = call.text('space')
  const [skip, replace] = [call.has('skip'), call.has('replace')]
  if (skip && replace) throw new UsageError('--skip and --replace are mutually exclusive')
  const client = call.client()
  const sizeBytes = file === undefined ? undefined : await sizeOf(file)
  // On Ctrl-C, abort the input stream as well. Otherwise the import could wait forever for the next line.
  const input = addAbortSignal(call.stop, file === undefined ? process.stdin : createReadStream(file))
  const count = importCount()
  let bytesRead = 0
  /** The input lines up to this line number are known to have been written to the node. */
  let written = 0
  const hasWaitingLines = (): boolean => written < count.lines - 1
  const texts = async function* (): AsyncGenerator<string, void, void> {
    try {
      for await (const text of readLines(input)) {
        if (call.stop.aborted) return
        bytesRead += Buffer.byteLength(text) + 1
        yield text
      }
    } catch (error) {
      if (call.stop.aborted) return
      throw new SkeinError('file_failed', `${file ?? 'standard input'} cannot be read`, {}, error)
    }
  }
  try {
    const options = { ...(into !== undefined && { into }), replace }
    for await (written of runImport(texts(), options, targetOf(client), count)) {
      if (call.stop.aborted && hasWaitingLines()) break
      const share = sizeBytes === undefined || sizeBytes === 0 ? '' : `, ${Math.round((100 * bytesRead) / sizeBytes)} %`
      call.screen.progress(`${count.entries} entries${share}`)
    }
  } catch (error) {
    const report = toErrorReport(error)
    if (report === undefined) throw error
    // Explain how to resume with the remaining lines.
    const rest =
      error instanceof SkeinError && error.code !== 'file_failed'
        ? [malformedLineHint(error), ...describeRejected(count.rejected)].join('\n')
        : `${report.hint}${written > 0 ? `\n${partialImportHint(written, count.lines)}` : ''}`
    throw new (error instanceof UnreachableError ? UnreachableError : CommandRejectedError)(
      report.code,
      report.message,
      rest,
    )
  }
  const { entries, skipped, leftOut, warnings, rejected } = count
  const left = Object.entries(leftOut).map(([type, total]) => `${countText(total, 'entry', 'entries')} of type ${type}`)
  const notes = [
    ...(left.length > 0 ? [`not imported: ${left.join(', ')}`] : []),
    ...warnings.map(
      ({ message, entries: total, first }) =>
        `${message} (${countText(total, 'entry', 'entries')}, first ${oneLine(first.key)} on line ${first.line})`,
    ),
    ...(skipped > 0 && !skip
      ? [
          `already present, and left unchanged: ${countText(skipped, 'entry', 'entries')}. Use --replace to replace all but texts and docs.`,
        ]
      : []),
    ...describeRejected(rejected),
    ...(call.stop.aborted ? [`stopped after line ${count.lines}`] : []),
    ...(call.stop.aborted && hasWaitingLines()
      ? ['Some entries were still waiting for others. Import the whole input again with --skip.']
      : []),
  ]
  return {
    data: count,
    text: `${countText(entries, 'entry', 'entries')} written`,
    note: notes.join('\n'),
    ok: notes.length === 0,
  }
}

function describeRejected(rejected: ReturnType<typeof importCount>['rejected']): readonly string[] {
  const listed = rejected.slice(0, maxListedRejections)
  const more = rejected.length - listed.length
  return [
    ...listed.map(
      ({ key, line, message, isIncomplete }) =>
        `${isIncomplete ? 'imported only in part, so delete it before you try again' : 'not imported'}: ${oneLine(key)} on line ${line}: ${oneLine(message)}`,
    ),
    ...(more > 0 ? [`not imported: ${countText(more, 'further entry', 'further entries')}, which --json lists`] : []),
  ]
}

function malformedLineHint({ details }: SkeinError): string {
  if (details['key'] === undefined)
    return 'Each line must be {"space", "key", "type", "value"}. The preceding lines were written. Correct this one, then import the rest.'
  return 'A large entry takes several lines. The preceding lines were written. Import all lines of this entry with --replace, and the rest with --skip.'
}

function partialImportHint(written: number, lines: number): string {
  return `Lines 1 to ${written} were written, and possibly others up to line ${lines}. Import the whole input again with --skip. If line ${written + 1} or ${lines} belongs to a large entry, first delete that if it is incomplete.`
}

/** Maximum number of concurrent reads of an import. */
const maxConcurrentRequests = 16

async function mapKeys<Result>(keys: readonly string[], read: (key: string) => Promise<Result>): Promise<Result[]> {
  const results: Result[] = []
  for (let offset = 0; offset < keys.length; offset += maxConcurrentRequests)
    results.push(...(await Promise.all(keys.slice(offset, offset + maxConcurrentRequests).map(read))))
  return results
}

function targetOf(client: Client): ImportTarget {
  return {
    has: (space, keys) => mapKeys(keys, (key) => exists(client, space, key)),
    typesOf: (space, keys) =>
      mapKeys(keys, async (key) => {
        const { entries } = await client.call('list', { space, prefix: key, limit: 1 })
        return entries.find((entry) => entry.key === key)?.type
      }),
    async write(space, steps) {
      const operations = steps.map(({ key, type, operation }) =>
        operation.op === 'delete' ? { key, ...operation } : { key, type, ...operation },
      )
      await client.call('transact', { space, operations })
    },
  }
}

async function exists(client: Client, space: string, key: string): Promise<boolean> {
  try {
    const path = `/v1/spaces/${encodeURIComponent(space)}/entries/${encodeURIComponent(key)}`
    const response = await client.open('GET', path, { timeoutMs: responseTimeoutMs })
    // The status is enough, so skip the body.
    response.destroy()
    return true
  } catch (error) {
    if (error instanceof CommandRejectedError && error.code === 'not_found') return false
    if (error instanceof CommandRejectedError && error.code === 'response_too_large') return true
    throw error
  }
}

async function awaitOpen(stream: NodeJS.WritableStream, file: string): Promise<void> {
  try {
    await once(stream, 'open')
  } catch (error) {
    throw unwritableFileError(error, file)
  }
}

export function unwritableFileError(error: unknown, file: string): UsageError {
  const { code } = error as NodeJS.ErrnoException
  return new UsageError(
    code === 'EEXIST' ? `${file} already exists and was not overwritten` : `${file} cannot be written: ${code ?? ''}`,
  )
}

async function sizeOf(file: string): Promise<number> {
  try {
    return (await stat(file)).size
  } catch {
    throw new UsageError(`${file} cannot be read`)
  }
}
