/**
 * A sandbox that prevents agent processes from reading credentials. It hides the environment and memory of the user's
 * other processes, and the directories that hold secrets. Deleting a variable from this process's environment is not
 * enough, because its initial value stays visible in `/proc`.
 */
import { commandOutput } from './run-command.ts'
import { singleQuoted } from './launcher-script.ts'

interface HiddenDirectories {
  /** The directory of launcher scripts, each of which contains its agent's secrets. */
  readonly scripts: string
  /** The directory that holds all secrets, if there is one. */
  readonly secrets?: string
}

/**
 * A command that tries to read the environment of this process. A sandbox is accepted only if this command fails inside
 * it.
 */
const attack = ['sh', '-c', 'cat "/proc/$PPID/environ"']

/** Returns the command prefix that runs a command in the sandbox, or undefined if this host supports none. */
export async function findSandbox(
  { scripts, secrets }: HiddenDirectories,
  signal: AbortSignal,
): Promise<readonly string[] | undefined> {
  const hide = [scripts, ...(secrets === undefined ? [] : [secrets])].map(
    (folder) => `mkdir -p ${singleQuoted(folder)} && mount -t tmpfs none ${singleQuoted(folder)} && `,
  )
  const user = [`--map-user=${process.getuid?.()}`, `--map-group=${process.getgid?.()}`]
  // Run the command in a new user namespace, with empty file systems mounted over the secret directories. Linux does
  // not let the command inspect processes outside its namespace, or undo mounts that were made in an outer namespace.
  const full = ['unshare', '--user', '--map-root-user', '--mount', 'sh', '-c', `${hide.join('')}exec "$@"`, 'sh']
  // Weaker sandboxes that hide no directories, for systems that allow only root to mount or to map users in a
  // namespace. They are tried only if there is no directory of secrets.
  const partial =
    secrets === undefined
      ? [
          ['unshare', '--user', ...user],
          ['unshare', '--user'],
        ]
      : []
  for (const prefix of [[...full, 'unshare', '--user', '--mount', ...user], ...partial]) {
    const canRun = await succeeds([...prefix, 'true'], signal)
    if (canRun && !(await succeeds([...prefix, ...attack], signal))) return prefix
  }
  return undefined
}

function succeeds(command: readonly string[], signal: AbortSignal): Promise<boolean> {
  return commandOutput(command, signal).then(
    () => true,
    () => false,
  )
}
