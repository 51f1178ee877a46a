/**
 * The launcher script that starts a process. The script sets the environment variables and then execs the program, so
 * that no secret appears in a command line or in the files of tmux, PM2 or systemd. Its second line records the desired
 * fields at launch, which lets a later observation detect that the process is out of date.
 */
import { copyFile, mkdir, open, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises'
import { dirname } from 'node:path'
import { asFields, type Fields } from '@skein/core/base'
import { markerVariable } from './process-manager-interface.ts'

/** The size at which a log file is rotated. One previous log is kept. */
const maxLogBytes = 16 * 1024 * 1024
const tailBytes = 256 * 1024

interface Launch {
  readonly command: readonly string[]
  readonly variables: Readonly<Record<string, string>>
  readonly fields: Fields
  /** Whether to clear the inherited environment, which may contain credentials. */
  readonly clearsEnvironment: boolean
  /**
   * The file to which the script writes its own process id. The script does this itself, because its parent might be
   * killed before it could write the file.
   */
  readonly pidFile?: string
  /** The file to which the program's output is appended. If absent, the process manager must capture the output. */
  readonly log?: string
}

const allowedVariables = `PATH|HOME|USER|LOGNAME|SHELL|LANG|LC_*|TZ|TERM|TMPDIR|XDG_*|${markerVariable}`
const unsetOtherVariables = `for name in $(env | sed -n 's/^\\([A-Za-z_][A-Za-z_0-9]*\\)=.*/\\1/p'); do case $name in ${allowedVariables}) ;; *) unset "$name" ;; esac; done`

/** Writes the script, and returns the command that runs it. */
export async function writeLauncher(file: string, launch: Launch): Promise<readonly string[]> {
  const { command, variables, fields, clearsEnvironment, pidFile, log } = launch
  const lines = [
    '# Written by Skein.',
    `# ${JSON.stringify(fields)}`,
    ...(log === undefined ? [] : [`exec >>${singleQuoted(log)} 2>&1`]),
    ...(clearsEnvironment ? [unsetOtherVariables] : []),
    ...Object.entries(variables).map(([name, value]) => `export ${name}=${singleQuoted(value)}`),
    ...(pidFile === undefined ? [] : [`echo $$ >${singleQuoted(pidFile)}`]),
    `exec ${command.map(singleQuoted).join(' ')}`,
  ]
  await mkdir(dirname(file), { recursive: true, mode: 0o700 })
  if (log !== undefined) await writeFile(log, '', { flag: 'a', mode: 0o600 })
  // Remove any existing script first, because overwriting a file would keep its old permissions.
  await rm(file, { force: true })
  await writeFile(file, `${lines.join('\n')}\n`, { flag: 'wx', mode: 0o600 })
  return ['/bin/sh', file]
}

export function singleQuoted(word: string): string {
  return `'${word.replaceAll("'", `'\\''`)}'`
}

/** Returns the fields with which a process was launched, or none if Skein did not start it. */
export async function launchedWith(file: string): Promise<Fields> {
  try {
    const [, line = ''] = (await readFile(file, 'utf8')).split('\n', 2)
    return asFields(JSON.parse(line.slice(2)))
  } catch {
    return {}
  }
}

/** Returns the time of the last write to the log, and rotates the log if it is too large. */
export async function lastLogWriteMs(log: string): Promise<number> {
  const { size, mtimeMs } = await stat(log).catch(() => ({ size: 0, mtimeMs: 0 }))
  // Rotate by copying and truncating. This is safe because the program writes in append mode, so it continues at the
  // new end of the file.
  if (size > maxLogBytes) {
    await copyFile(log, `${log}.1`)
    await truncate(log)
  }
  return mtimeMs
}

/** Returns the tail of the log. */
export async function readLogTail(log: string): Promise<string> {
  await using file = await open(log)
  const { size } = await file.stat()
  const from = Math.max(0, size - tailBytes)
  const { buffer, bytesRead } = await file.read(Buffer.alloc(size - from), 0, size - from, from)
  return buffer.toString('utf8', 0, bytesRead)
}
