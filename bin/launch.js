/**
 * Launcher of the commands in this directory. An installed package runs the build; a checkout runs the TypeScript sources directly.
 *
 * This file is plain JavaScript that old Node.js versions can parse, so that it can report that they are too old. It
 * also holds the set-up of a checkout, because each further module would delay every command.
 */
import { existsSync, readFileSync, statSync } from 'node:fs'
import * as nodeModule from 'node:module'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const isCheckout = existsSync(join(root, 'packages', 'cli', 'main.ts'))
/** As `engines` in package.json. */
const neededMajor = 26
/** npm's own record of what it has installed. It writes this last, so an interrupted first install leaves none. */
const installRecord = join(root, 'node_modules', '.package-lock.json')

/** Runs the `main.ts` of a workspace in `packages`. */
export async function launch(workspace) {
  await setUp()
  enableCompileCache()
  const main = isCheckout ? join(root, 'packages', workspace, 'main.ts') : join(root, 'dist', `${workspace}-main.js`)
  await import(pathToFileURL(main).href)
}

/**
 * Ends the process with one sentence if Node is too old. In a checkout, it then installs the packages of the lockfile if
 * any is missing, as after `npm install --global .`, which only links the checkout.
 */
export async function setUp() {
  if (Number.parseInt(process.versions.node, 10) < neededMajor) {
    process.stderr.write(`Skein requires Node ${neededMajor} or newer; this is Node ${process.versions.node}.\n`)
    process.exit(2)
  }
  if (!isCheckout) return
  if (!existsSync(installRecord)) await install('ci')
  else if (!isInstallCurrent()) await install('install --no-save')
}

function isInstallCurrent() {
  const installed = packagesOf(installRecord)
  return Object.entries(packagesOf(join(root, 'package-lock.json'))).every(([path, { version, optional }]) => {
    if (!path.includes('node_modules/')) return true // a workspace
    return path in installed ? installed[path].version === version : optional === true
  })
}

function packagesOf(lockfile) {
  return JSON.parse(readFileSync(lockfile, 'utf8')).packages
}

/** Prints only to standard error, because programs read the output of the commands. */
async function install(subcommand) {
  const { spawnSync } = await import('node:child_process')
  process.stderr.write(`Installing the dependencies with \`npm ${subcommand}\` in ${root}\n`)
  // The options override settings that this process may inherit, such as NODE_ENV=production and `npm --silent`.
  const command = `npm ${subcommand} --include=dev --include=optional --loglevel=error`
  const { status } = spawnSync(command, { cwd: root, shell: true, stdio: ['ignore', process.stderr, process.stderr] })
  if (status === 0) return
  process.stderr.write(
    'The dependencies are not installed. Correct what npm reports above, and run the command again.\n',
  )
  process.exit(1)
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
