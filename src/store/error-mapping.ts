/** Maps errors of the operating system and of LevelDB to Skein errors. */
import { SkeinError, type ErrorCode } from '../base/errors.ts'

/**
 * Patterns that identify a failure. They match both error codes and messages, because LevelDB passes on the operating
 * system's message without its code.
 */
const patterns: readonly (readonly [RegExp, ErrorCode])[] = [
  // Node reports ENOENT when it is asked to create nested directories on a read-only file system.
  [/ENOENT: .*, mkdir/, 'store_permission'],
  [/LEVEL_LOCKED/, 'store_locked'],
  [/ENOSPC|No space left|EDQUOT|quota exceeded|EFBIG|File too large/i, 'store_full'],
  [
    /EACCES|Permission denied|EPERM|Operation not permitted|EROFS|Read-only file system|ENOTDIR|Not a directory/i,
    'store_permission',
  ],
  [/LEVEL_CORRUPTION|Corruption:|corrupted/, 'store_corrupt'],
]

const messages: Partial<Record<ErrorCode, (dir: string) => string>> = {
  store_locked: (dir) => `Another process, or another store in this process, has the data directory ${dir} open.`,
  store_full: (dir) => `The disk of ${dir} is full, or its quota is exhausted.`,
  store_permission: (dir) => `This user cannot create, read or write the data directory ${dir}.`,
  store_corrupt: (dir) => `LevelDB reports corrupt files in ${dir}.`,
}

/**
 * Converts an error of the operating system or of LevelDB to a `SkeinError`. An error that already is one is returned
 * unchanged.
 */
export function mapFailure(error: unknown, dir: string): SkeinError {
  if (error instanceof SkeinError) return error
  const text = describe(error)
  const code = patterns.find(([pattern]) => pattern.test(text))?.[1] ?? 'store_failed'
  const message = /ENOTDIR|Not a directory/i.test(text)
    ? `Cannot create the data directory ${dir}: it, or one of its parents, is a file.`
    : (messages[code]?.(dir) ?? `The storage engine failed in ${dir}: ${lastMessage(error)}`)
  return new SkeinError(code, message, { dir }, error)
}

/** Returns the codes and messages of an error and of its causes, one per line. */
function describe(error: unknown): string {
  let text = ''
  for (let at = error, depth = 0; at instanceof Error && depth < 5; at = at.cause, depth++) {
    text += `${(at as NodeJS.ErrnoException).code ?? ''} ${at.message}\n`
  }
  return text
}

export function lastMessage(error: unknown): string {
  let message = String(error)
  for (let at = error, depth = 0; at instanceof Error && depth < 5; at = at.cause, depth++) message = at.message
  return message
}
