/**
 * Launcher of the commands in this directory. An installed package runs the build; a checkout runs the TypeScript sources directly.
 * If this Node.js is too old, it delegates to the version that the checkout pins, or reports the required version.
 *
 * This file is plain JavaScript that old Node.js versions can parse, so that it can report that they are too old.
 */
import { spawn } from 'node:child_process'
import { existsSync, statSync } from 'node:fs'
import * as nodeModule from 'node:module'
import { Socket } from 'node:net'
import { constants, homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const isCheckout = existsSync(join(root, 'packages', 'cli', 'main.ts'))
/** The sources need unflagged type stripping. The build needs only the version that package.json declares. */
const [neededMajor, neededMinor] = isCheckout ? [24, 0] : [22, 12]

/** Names the descriptor of a pipe that closes when the process that has delegated to this one dies. */
const launcherPipeVariable = 'SKEIN_LAUNCHER_FD'

/** Runs the `main.ts` of a workspace in `packages`. */
export async function launch(workspace) {
  const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
  if (major < neededMajor || (major === neededMajor && minor < neededMinor)) return delegate()
  dieWithLauncher()
  enableCompileCache()
  const main = isCheckout ? join(root, 'packages', workspace, 'main.ts') : join(root, 'dist', `${workspace}-main.js`)
  await import(pathToFileURL(main).href)
}

/**
 * The compile cache saves a third of the run time of a short command. Node.js executes what it finds there, and its
 * default location is shared by all users. The cache is therefore used only in a home directory that this user owns.
 */
function enableCompileCache() {
  try {
    const home = homedir()
    const isOwn = statSync(home).uid === (process.getuid?.() ?? 0)
    if (isOwn) nodeModule.enableCompileCache?.(join(home, '.cache', 'skein'))
  } catch {
    // This user has no home directory.
  }
}

/** SIGKILL cannot be forwarded. Without this, `kill -9` of the pid that the shell reports would leave a node running. */
function dieWithLauncher() {
  const fd = process.env[launcherPipeVariable]
  if (fd === undefined) return
  // The children of this process do not have the pipe.
  Reflect.deleteProperty(process.env, launcherPipeVariable)
  const pipe = new Socket({ fd: Number(fd), writable: false })
  pipe.on('close', () => process.kill(process.pid, 'SIGKILL'))
  pipe.resume().unref()
}

/** Returns the executable of the Node.js that `scripts/node/package.json` pins for this platform, if it is installed. */
function pinnedNode() {
  const [platform, binary] = process.platform === 'win32' ? ['win', 'node.exe'] : [process.platform, 'node']
  const places = ['node', `node-${platform}-${process.arch}`].map((name) =>
    join(root, 'node_modules', name, 'bin', binary),
  )
  return places.find((path) => existsSync(path))
}

function delegate() {
  const pinned = pinnedNode()
  if (pinned === undefined) {
    const how = isCheckout ? ', or run `npm start` once in the checkout: it fetches one' : ''
    process.stderr.write(
      `skein requires Node ${neededMajor}.${neededMinor} or newer, and this is ${process.version}. Install one${how}.\n`,
    )
    process.exit(2)
  }
  // Pass the script path as invoked: the CLI derives the program name in its hints from the name of the symlink.
  const child = spawn(pinned, process.argv.slice(1), {
    stdio: ['inherit', 'inherit', 'inherit', 'pipe'],
    env: { ...process.env, [launcherPipeVariable]: '3' },
  })
  // A terminal sends Ctrl-C to both processes. If it were forwarded, the child would see a second Ctrl-C.
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) {
    process.on(signal, () => {
      if (!(signal === 'SIGINT' && process.stdin.isTTY)) child.kill(signal)
    })
  }
  child.on('error', (error) => {
    process.stderr.write(`${pinned} cannot be started: ${error.message}\n`)
    process.exit(2)
  })
  child.on('exit', (code, signal) => process.exit(code ?? 128 + constants.signals[signal ?? 'SIGKILL']))
}
