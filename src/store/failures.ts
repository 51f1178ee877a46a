/** Maps errors of the operating system and of LevelDB to Skein errors. */
import { SkeinError, type ErrorCode } from '../base/errors.ts'

/** LevelDB passes on the system's message without its error code, so both are matched. */
const patterns: readonly (readonly [RegExp, ErrorCode])[] = [
  // Node reports this for nested directories on a read-only file system.
  [/ENOENT: .*, mkdir/, 'store_permission'],
  [/LEVEL_LOCKED/, 'store_locked'],
  [/ENOSPC|No space left|EDQUOT|quota exceeded|EFBIG|File too large/i, 'store_full'],
  [
    /EACCES|Permission denied|EPERM|Operation not permitted|EROFS|Read-only file system|ENOTDIR|Not a directory/i,
    'store_permission',
  ],
  [/LEVEL_CORRUPTION|Corruption:|corrupted/, 'store_damaged'],
]

const messages: Partial<Record<ErrorCode, (dir: string) => string>> = {
  store_locked: (dir) => `Another process, or another store in this process, has the data directory ${dir} open.`,
  store_full: (dir) => `The disk under ${dir} is full, or a quota on it is used up.`,
  store_permission: (dir) => `This user cannot create, read or write the data directory ${dir}.`,
  store_damaged: (dir) => `LevelDB reports damaged files in ${dir}.`,
}

/** Returns a SkeinError unchanged. */
export function mapFailure(error: unknown, dir: string): SkeinError {
  if (error instanceof SkeinError) return error
  const text = describe(error)
  const code = patterns.find(([pattern]) => pattern.test(text))?.[1] ?? 'store_failed'
  const message = /ENOTDIR|Not a directory/i.test(text)
    ? `The data directory ${dir} cannot be created: it, or a parent of it, is a file.`
    : (messages[code]?.(dir) ?? `The storage engine failed in ${dir}: ${lastMessage(error)}`)
  return new SkeinError(code, message, { dir }, error)
}

/** Codes and messages along the chain of causes. */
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
