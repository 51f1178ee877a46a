/**
 * A sandbox that keeps an agent's process away from the node and from other agents. It hides the environment and memory
 * of the user's other processes, and the given directories and files, except for the agent's own socket. Deleting a
 * variable from this process's environment is not enough, because its initial value stays visible in `/proc`.
 */
import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { commandOutput } from './run-command.ts'
import { singleQuoted } from './launcher-script.ts'

/** All paths are absolute. */
interface SandboxPaths {
  /** Directories that appear empty. They are created if necessary, so that later contents are hidden too. */
  readonly directories: readonly string[]
  /** Files that appear empty. */
  readonly files: readonly string[]
  /** Contains one directory per agent, named by its id. An agent sees only its own, and cannot change it. */
  readonly sockets?: string | undefined
}

/** Returns the command prefix that runs a command of this agent in the sandbox. */
export type Sandbox = (agent: string) => readonly string[]

/**
 * A command that tries to read the environment of this process. A sandbox is accepted only if this command fails inside
 * it.
 */
const attack = ['sh', '-c', 'cat "/proc/$PPID/environ"']

/** Returns the sandbox, or undefined if this host does not support it. */
export async function findSandbox(paths: SandboxPaths, signal: AbortSignal): Promise<Sandbox | undefined> {
  const { sockets } = paths
  const user = [`--map-user=${process.getuid?.()}`, `--map-group=${process.getgid?.()}`]
  // Mount in a new user namespace, and run the command in a second one inside it. Linux does not let the command
  // inspect processes outside its namespace, or undo mounts that were made in an outer namespace.
  const outer = ['unshare', '--user', '--map-root-user', '--mount']
  const inner = ['unshare', '--user', '--mount', ...user]
  const sandbox: Sandbox = (agent) => {
    const script = mountScript(paths, sockets && join(sockets, agent))
    return [...outer, 'sh', '-ec', script, 'sh', ...inner]
  }
  // No agent exists yet, so test the mounts with the directory of all sockets.
  if (sockets !== undefined) await mkdir(sockets, { recursive: true, mode: 0o700 })
  const probe = sandbox('.')
  const isSafe = (await succeeds([...probe, 'true'], signal)) && !(await succeeds([...probe, ...attack], signal))
  return isSafe ? sandbox : undefined
}

/** Returns a shell script that hides the paths, keeps the directory `visible`, and then runs its arguments. */
function mountScript({ directories, files }: SandboxPaths, visible: string | undefined): string {
  const hide = [
    ...files.map(singleQuoted).map((file) => `if [ -f ${file} ]; then mount --bind /dev/null ${file}; fi`),
    // A directory that cannot be created has no contents to hide.
    ...directories
      .map(singleQuoted)
      .map((directory) => `if mkdir -p -m 700 ${directory} 2>/dev/null; then mount -t tmpfs none ${directory}; fi`),
  ]
  const kept = visible && singleQuoted(visible)
  // The working directory stays usable when its path is hidden, so it can be mounted back from there.
  const mounts =
    kept === undefined
      ? hide
      : [
          `cd ${kept}`,
          ...hide,
          `mkdir -p ${kept}`,
          `mount --no-canonicalize --bind . ${kept}`,
          `mount -o remount,bind,ro ${kept}`,
        ]
  // For the same reason, the original working directory is entered anew by its path.
  return ['start=$PWD', ...mounts, 'cd "$start" 2>/dev/null || cd /', 'exec "$@"'].join('; ')
}

function succeeds(command: readonly string[], signal: AbortSignal): Promise<boolean> {
  return commandOutput(command, signal).then(
    () => true,
    () => false,
  )
}
