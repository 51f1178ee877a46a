/** Reads the files and streams that settings and arguments refer to. */
import { readFileSync, statSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { text } from 'node:stream/consumers'
import { UsageError } from './command.ts'

/** Bytes of a configuration file or a key file. Ample for a hand-written file. */
const maxConfigBytes = 262_144

export function readTextFile(path: string, maxBytes: number = maxConfigBytes): string {
  try {
    const { size } = statSync(path)
    if (size > maxBytes) throw new UsageError(`${path} exceeds ${maxBytes} bytes`)
    return readFileSync(path, 'utf8')
  } catch (error) {
    if (error instanceof UsageError) throw error
    throw new UsageError(`${path} cannot be read: ${(error as NodeJS.ErrnoException).code ?? String(error)}`)
  }
}

/** Reads a file, or standard input if the path is omitted or `-`. */
export async function inputText(path: string = '-'): Promise<string> {
  if (path === '-') return text(process.stdin)
  return readFile(path, 'utf8').catch(() => {
    throw new UsageError(`${path} cannot be read`)
  })
}

/**
 * Reports whether a file's permissions are strict enough for a secret. A file owned by another user may be
 * group-readable, as is common for files mounted into a container.
 */
export function hasSecretPermissions(path: string): boolean {
  // Windows has no permission bits.
  if (process.platform === 'win32') return true
  const stats = statSync(path, { throwIfNoEntry: false })
  return stats === undefined || (stats.mode & (stats.uid === process.getuid?.() ? 0o077 : 0o007)) === 0
}

/**
 * Reads a stream line by line. `readline` is unsuitable because it also breaks lines at characters that JSON allows in
 * a string.
 */
export async function* readLines(stream: AsyncIterable<Buffer | string>): AsyncGenerator<string, void, void> {
  const decoder = new TextDecoder()
  /**
   * The fragments of the current line. A large entry is one line that arrives in thousands of chunks, so the fragments
   * are joined only once, when the line is complete.
   */
  let parts: string[] = []
  for await (const chunk of stream) {
    const text = typeof chunk === 'string' ? chunk : decoder.decode(chunk, { stream: true })
    const [continuation = '', ...newLines] = text.split('\n')
    parts.push(continuation)
    for (const next of newLines) {
      const line = parts.join('')
      parts = [next]
      yield line.endsWith('\r') ? line.slice(0, -1) : line
    }
  }
  const rest = parts.join('')
  if (rest !== '') yield rest
}
