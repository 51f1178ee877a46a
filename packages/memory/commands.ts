/** CLI commands for the shared memory, used by operators and by agents that work from a shell. */
import { writeFile } from 'node:fs/promises'
import { pipeline } from 'node:stream/promises'
import { countText } from '../../src/base/readable.ts'
import { isObject, tryParseJson, type Value } from '../../src/base/value.ts'
import { parseGraphLine, toGraphLines } from './graph-file.ts'
import { splitIntoRequests } from '../../src/base/groups.ts'
import { memoryText } from './names.ts'
import type { ShownMemory } from '../client/memory.ts'
import type { ArgumentsOf } from '../../src/service/calls.ts'
import { pagesOf, type AsTyped } from '../cli/client.ts'
import { UsageError, integerOption, type CommandResult, type Call, type Command, type Options } from '../cli/command.ts'
import { inputText } from '../cli/files.ts'
import { parseDurationArgument } from '../cli/commands/entries.ts'
import { unwritableFileError } from '../cli/commands/lines.ts'

const about = { name: 'SUBJECT' } as const
const file = { name: 'FILE', optional: true } as const
const spaceOption: Options = { space: { takes: 'SPACE', help: 'The memory of this space (memory).' } }
const reason: Options = { reason: { takes: 'TEXT', help: 'Why. It stays with the memory.' } }

export const memoryCommands: readonly Command[] = [
  {
    name: 'memory add',
    says: 'remember a fact about a subject',
    more: 'All agents of the fleet find it. With --key, TEXT is a JSON object that is kept under this name.',
    args: [about, { name: 'TEXT', many: true }],
    options: {
      to: { takes: 'SUBJECT', help: 'Another subject, to which the text relates this one.' },
      replaces: { takes: 'ID', help: 'The memory that was wrong, as `memory search` shows it.' },
      key: { takes: 'NAME', help: 'Keep a JSON object under this name.' },
      ttl: { takes: 'TIME', help: 'Forget it after this time.' },
      ...reason,
      ...spaceOption,
    },
    examples: [
      "skein memory add customers/bob 'prefers letters'",
      'skein memory add customers/bob \'{"language": "en"}\' --key profile',
    ],
    async run(call) {
      const [subject = '', ...words] = call.args
      const [text, key, to, replaces] = [words.join(' '), call.text('key'), call.text('to'), call.text('replaces')]
      const memory = {
        about: subject,
        to,
        replaces,
        ...(key === undefined ? { text } : { key, value: parseObject(text) }),
      }
      const ttl = call.text('ttl')
      const ttlMs = ttl === undefined ? undefined : parseDurationArgument(ttl, 's')
      const { result, durable } = await changeMemories(call, { memories: [memory], reason: call.text('reason'), ttlMs })
      const [added] = result.memories
      const says = added?.isNew === false && key === undefined ? 'it was known already' : 'remembered'
      const note = added?.isFound === false ? notIndexedNote : durable ? undefined : 'it is not on disk yet'
      return { data: added, text: says, ...(note !== undefined && { note }) }
    },
  },
  {
    name: 'memory search',
    says: 'find what agents remember',
    args: [{ name: 'QUERY', many: true }],
    options: {
      about: { takes: 'SUBJECT', help: 'Only this subject, and those below it.' },
      limit: { takes: 'COUNT', help: 'How many to find (10).' },
      ...spaceOption,
    },
    examples: ["skein memory search 'how do we write to bob?'"],
    async run(call) {
      const [query, limit] = [call.args.join(' '), integerOption(call, 'limit')]
      const response = await call
        .client()
        .call('searchMemories', { space: spaceOf(call), query, about: call.text('about'), limit })
      const { memories, why, waiting = 0 } = response
      const note = waiting > 0 ? `${countText(waiting, 'memory waits', 'memories wait')} for a vector` : why
      return { data: response, text: memoryTable(memories), ...(note !== undefined && { note }) }
    },
  },
  {
    name: 'memory list',
    says: 'list what agents remember about a subject',
    args: [{ ...about, optional: true }],
    options: spaceOption,
    examples: ['skein memory list customers'],
    async run(call) {
      const memories = await Array.fromAsync(listMemories(call, call.args[0]))
      return { data: { memories }, text: memoryTable(memories) }
    },
  },
  {
    name: 'memory remove',
    says: 'remove memories',
    args: [{ name: 'ID', many: true }],
    options: { ...reason, ...spaceOption },
    examples: ["skein memory remove memory/customers/bob//profile --reason 'he asked us to'"],
    async run(call) {
      const { result } = await changeMemories(call, { remove: call.args, reason: call.text('reason') })
      const count = result.removed.filter(({ wasThere }) => wasThere).length
      return {
        data: result,
        text: `${countText(count, 'memory', 'memories')} removed`,
        yes: count === call.args.length,
      }
    },
  },
  {
    name: 'memory embed',
    says: "compare meaning by this node's model",
    more: 'The first memory with a vector decides the model of a space. This command changes it. The node computes all vectors again, in the background. After an upgrade of all nodes from version 0.2, it renews the vectors, which then find more.',
    options: spaceOption,
    examples: ['skein memory embed'],
    async run(call) {
      const response = await call.client().call('embedMemories', { space: spaceOf(call) })
      return { data: response, text: `the vectors of all memories are computed again with ${response.model}` }
    },
  },
  {
    name: 'memory import',
    says: 'add the memories of a file',
    more: 'Takes the file of the official memory server for MCP, and what `memory export` writes. Nothing is added twice.',
    args: [file],
    options: spaceOption,
    examples: ['skein memory import memory.json'],
    run: importFile,
  },
  {
    name: 'memory export',
    says: 'write all memories to a file',
    more: 'The official memory server for MCP reads the file. Values that were set under a name, and all that expires, have lines of their own, which it skips.',
    args: [file],
    options: spaceOption,
    examples: ['skein memory export memory.json'],
    run: exportFile,
  },
]

const notIndexedNote = 'a search does not find it: the index of this node has no room for more memories of this writer'
const spaceOf = (call: Call): string => call.text('space') ?? 'memory'

function changeMemories(call: Call, changes: Omit<AsTyped<ArgumentsOf<'changeMemories'>>, 'space'>) {
  return call.client().call('changeMemories', { space: spaceOf(call), ...changes })
}

function parseObject(text: string): { readonly [name: string]: Value } {
  const value = tryParseJson(text)
  if (isObject(value)) return value
  throw new UsageError('with --key, TEXT must be a JSON object')
}

function memoryTable(memories: readonly ShownMemory[]): Exclude<CommandResult['text'], string> {
  const rows = memories.map((memory) => [
    memory.about,
    memoryText(memory),
    memory.by,
    { text: memory.id, tone: 'dim' } as const,
  ])
  return { columns: ['about', 'memory', 'by', 'id'], rows, none: 'nothing is known' }
}

async function* listMemories(call: Call, subject?: string): AsyncGenerator<ShownMemory, void, void> {
  const pages = pagesOf(call.client(), 'memories', { space: spaceOf(call), about: subject, limit: 1_000 })
  for await (const { memories } of pages) {
    yield* memories
    if (call.stop.aborted) return
  }
}

/**
 * Imports memories from a file. The whole file is parsed before the first write, so an invalid line changes nothing.
 */
async function importFile(call: Call): Promise<CommandResult> {
  const text = await inputText(call.args[0])
  const additions = text.split('\n').flatMap((line, at) => (line.trim() === '' ? [] : parseLine(line, at + 1)))
  let added = 0
  for (const memories of splitIntoRequests(additions)) {
    const { result } = await changeMemories(call, { memories, reason: 'imported' })
    added += result.memories.filter(({ isNew }) => isNew).length
    call.screen.progress(`${added} of ${additions.length}`)
  }
  const known = additions.length - added
  return {
    data: { added, known },
    text: `${countText(added, 'memory', 'memories')} added`,
    ...(known > 0 && { note: `${known} were known already` }),
  }
}

function parseLine(line: string, lineNumber: number): NonNullable<ReturnType<typeof parseGraphLine>> {
  const additions = parseGraphLine(tryParseJson(line))
  if (additions !== undefined) return additions
  throw new UsageError(`line ${lineNumber} is no entity, relation or item of a memory. Nothing was imported.`)
}

async function exportFile(call: Call): Promise<CommandResult | undefined> {
  const lines: string[] = []
  let subject: ShownMemory[] = []
  let count = 0
  const flushSubject = (): void => {
    const [first] = subject
    if (first !== undefined)
      lines.push(...toGraphLines(first.about, subject).map((line) => `${JSON.stringify(line)}\n`))
    subject = []
  }
  for await (const memory of listMemories(call)) {
    if (subject[0] !== undefined && subject[0].about !== memory.about) flushSubject()
    subject.push(memory)
    count++
  }
  flushSubject()
  const [name] = call.args
  if (name === undefined || name === '-') {
    await pipeline(
      lines.map((line) => call.screen.shown(line)),
      process.stdout,
      { end: false },
    )
    return undefined
  }
  await writeFile(name, lines.join(''), { flag: 'wx', mode: 0o600 }).catch((error: unknown) => {
    throw unwritableFileError(error, name)
  })
  return { data: { memories: count, file: name }, text: `${countText(count, 'memory', 'memories')} in ${name}` }
}
