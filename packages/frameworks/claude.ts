/**
 * A backend for Claude's memory tool that stores files in a space. Each file is the text entry `file/PATH`, so
 * concurrent edits by several agents merge. Responses use the wording that Claude knows from the tool's documentation.
 */
import { SkeinError } from '@skein/core/base'
import type { ClientSpace } from '@skein/client'
import { memoryText } from '@skein/memory/names'
import { memoryOf } from '@skein/memory/client'

export { SkeinSessionStore } from './claude-sessions.ts'

interface MemoryFile {
  readonly key: string
  readonly value: string
  readonly version: string
}

interface PathArgument {
  readonly path: string
}

/** The handlers that `betaMemoryTool` of `@anthropic-ai/sdk` takes. An error that they throw is reported to Claude. */
interface MemoryFiles {
  view(command: PathArgument & { readonly view_range?: readonly number[] }): Promise<string>
  create(command: PathArgument & { readonly file_text: string }): Promise<string>
  str_replace(command: PathArgument & { readonly old_str: string; readonly new_str?: string }): Promise<string>
  insert(command: PathArgument & { readonly insert_line: number; readonly insert_text: string }): Promise<string>
  delete(command: PathArgument): Promise<string>
  rename(command: { readonly old_path: string; readonly new_path: string }): Promise<string>
}

const root = '/memories'
/** A read-only directory with one file per subject in the agents' shared memory, whichever framework wrote it. */
const sharedMemoryDir = `${root}/known`
/** Maximum number of subjects in one listing. */
const maxSubjects = 200
const prefix = 'file'
/** Maximum length of a file view, which is the limit that the tool describes to Claude. */
const maxViewCharacters = 16_000
/** Lines before and after a replacement that its response shows, as in the SDK's own backend. */
const snippetLines = 2
/** Maximum attempts to insert a line or to rename a file while other agents edit the same file. This allows for a few dozen agents. */
const maxAttempts = 50

/** Maps a path to an entry key: `/memories/a/b.md` is `file/a/b.md`, and the root is `file`. */
function keyOf(path: string): string {
  const [, first, ...parts] = path.replace(/\/$/, '').split('/')
  const isInside = path.startsWith('/') && `/${first ?? ''}` === root
  if (isInside && parts.every((part) => part !== '' && part !== '.' && part !== '..'))
    return [prefix, ...parts].join('/')
  throw new Error(`The path ${path} is not allowed: all paths begin with ${root}`)
}

function writableKeyOf(path: string): string {
  if (`${path}/`.startsWith(`${sharedMemoryDir}/`))
    throw new Error(`${sharedMemoryDir} cannot be written: write a file of your own`)
  return keyOf(path)
}

export function memoryFiles(space: ClientSpace): MemoryFiles {
  const read = async (path: string): Promise<MemoryFile | undefined> => {
    const key = keyOf(path)
    if (key === prefix) return undefined
    const { exists, value, version } = await space.text(key).get()
    return exists ? { key, value, version } : undefined
  }
  /** Returns the files at a path, which may name a file or a directory. */
  const filesAt = async (path: string): Promise<readonly MemoryFile[]> => {
    const file = await read(path)
    const files = file === undefined ? [] : [file]
    for await (const { key, value, version } of space.entries(`${keyOf(path)}/`)) {
      if (typeof value === 'string') files.push({ key, value, version })
    }
    return files
  }
  const missing = (path: string): Error => new Error(`The path ${path} does not exist. Please provide a valid path.`)
  const subjects = async (limit: number): Promise<readonly string[]> => {
    const names = new Set<string>()
    for await (const { about } of memoryOf(space).list()) {
      names.add(`${sharedMemoryDir}/${about}`)
      if (names.size === limit) break
    }
    return [...names]
  }
  const facts = async (about: string): Promise<string> => {
    const lines: string[] = []
    for await (const memory of memoryOf(space).list({ about, isExact: true })) lines.push(memoryText(memory))
    return lines.join('\n')
  }
  return {
    async view({ path, view_range: range }) {
      if (path === sharedMemoryDir)
        return ['What agents remember. Each subject is a file:', ...(await subjects(maxSubjects))].join('\n')
      const isSharedMemory = path.startsWith(`${sharedMemoryDir}/`)
      const file = isSharedMemory ? { value: await facts(path.slice(sharedMemoryDir.length + 1)) } : await read(path)
      if (isSharedMemory && file?.value === '') throw missing(path)
      if (file !== undefined)
        return `Here's the content of ${path} with line numbers:\n${withLineNumbers(file.value, range)}`
      const files = await filesAt(path)
      if (files.length === 0 && keyOf(path) !== prefix) throw missing(path)
      const others = keyOf(path) === prefix && (await subjects(1)).length > 0 ? `\n-\t${sharedMemoryDir}` : ''
      return `Here're the files and directories up to 2 levels deep in ${path}, excluding hidden items and node_modules:\n${formatListing(path, files)}${others}`
    },
    async create({ path, file_text: text }) {
      if (writableKeyOf(path) === prefix) throw new Error(`${path} is a directory`)
      if ((await read(path)) !== undefined) throw new Error(`File ${path} already exists`)
      // Store an empty file as a single newline, because a text entry with no characters counts as nonexistent.
      await space.text(keyOf(path)).replace('', text === '' ? '\n' : text).durable
      return `File created successfully at: ${path}`
    },
    async str_replace({ path, old_str: old, new_str: text = '' }) {
      const key = writableKeyOf(path)
      const file = await read(path)
      if (file === undefined) throw missing(path)
      if (old === '') throw new Error('old_str must not be empty')
      await space.text(key).replace(old, text).durable
      const line = file.value.slice(0, Math.max(0, file.value.indexOf(old))).split('\n').length
      const edited = file.value.replace(old, () => text)
      const snippet = withLineNumbers(edited, [Math.max(1, line - snippetLines), line + snippetLines])
      return `The memory file has been edited. Here is the snippet showing the change (with line numbers):\n${snippet}`
    },
    async insert({ path, insert_line: line, insert_text: text }) {
      const key = writableKeyOf(path)
      await untilUnchanged(async () => {
        const file = await read(path)
        if (file === undefined) throw missing(path)
        const { at, inserted } = planInsertion(file.value, line, text)
        await space.as({ basedOn: file.version, allowRaces: true }).text(key).insert(at, inserted).durable
      })
      return `The file ${path} has been edited.`
    },
    async delete({ path }) {
      if (writableKeyOf(path) === prefix) throw new Error(`${root} itself cannot be deleted`)
      const files = await filesAt(path)
      if (files.length === 0) throw missing(path)
      await space.transact((tx) => {
        for (const { key } of files) tx.delete(key)
      }).durable
      return `Successfully deleted ${path}`
    },
    async rename({ old_path: from, new_path: to }) {
      const [old, fresh] = [writableKeyOf(from), writableKeyOf(to)]
      if (old === prefix || fresh === prefix) throw new Error(`${root} itself cannot be renamed`)
      if (`${fresh}/`.startsWith(`${old}/`)) throw new Error(`${to} is inside ${from}`)
      const moved = (key: string): string => fresh + key.slice(old.length)
      await untilUnchanged(async () => {
        const files = await filesAt(from)
        if (files.length === 0) throw missing(from)
        if ((await filesAt(to)).length > 0) throw new Error(`The destination ${to} already exists`)
        const basedOn = Object.fromEntries(
          files.flatMap(({ key, version }) => [
            [key, version],
            [moved(key), ''],
          ]),
        )
        await space.as({ basedOn }).transact((tx) => {
          for (const { key, value } of files) {
            tx.text(moved(key)).replace('', value)
            tx.delete(key)
          }
        }).durable
      })
      return `Successfully renamed ${from} to ${to}`
    },
  }
}

/** Repeats `attempt` while another agent changes a file between its read and its write. */
async function untilUnchanged(attempt: () => Promise<void>): Promise<void> {
  for (let tries = 1; ; tries++) {
    try {
      return await attempt()
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === 'version_mismatch') || tries === maxAttempts) throw error
    }
  }
}

function withLineNumbers(text: string, [from = 1, to = -1]: readonly number[] = []): string {
  const lines = text.split('\n')
  if (from < 1 || from > lines.length) throw new Error(`Invalid view_range: the file has ${lines.length} lines`)
  const selected = lines.slice(from - 1, to === -1 ? undefined : to)
  const output = selected.map((line, index) => `${String(from + index).padStart(6)}\t${line}`).join('\n')
  if (output.length <= maxViewCharacters) return output
  return `${output.slice(0, maxViewCharacters).toWellFormed()}\n[cut off here: read the rest with view_range]`
}

/** Lists directories and files up to two levels deep, each with its total size. */
function formatListing(path: string, files: readonly MemoryFile[]): string {
  const base = path.replace(/\/$/, '')
  const sizes = new Map([[base, 0]])
  for (const { key, value } of files) {
    const parts = key.slice(keyOf(path).length + 1).split('/')
    if (parts.some((part) => part.startsWith('.') || part === 'node_modules')) continue
    for (let depth = 0; depth <= Math.min(2, parts.length); depth++) {
      const name = [base, ...parts.slice(0, depth)].join('/')
      sizes.set(name, (sizes.get(name) ?? 0) + new TextEncoder().encode(value).length)
    }
  }
  return [...sizes]
    .map(([name, size]) => `${size < 1024 ? `${size}B` : `${(size / 1024).toFixed(1)}K`}\t${name}`)
    .join('\n')
}

/** Returns the offset and text for an insertion, adding newlines so that it forms a line of its own. */
function planInsertion(file: string, line: number, text: string): { readonly at: number; readonly inserted: string } {
  const lines = file === '' ? [] : file.split('\n')
  if (!Number.isInteger(line) || line < 0 || line > lines.length) {
    throw new Error(`Invalid insert_line ${line}: it must be from 0 to ${lines.length}`)
  }
  const at = lines.slice(0, line).reduce((sum, previousLine) => sum + previousLine.length + 1, 0)
  if (at > file.length) return { at: file.length, inserted: file === '' ? text : `\n${text.replace(/\n$/, '')}` }
  return { at, inserted: text.endsWith('\n') || file === '' ? text : `${text}\n` }
}
