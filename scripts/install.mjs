/**
 * Installs the packages of the lockfile, unless they are installed. The npm scripts and the commands in `bin` begin with
 * this, so that each works in a fresh clone. It prints only to standard error, because programs read the commands' output.
 */
import '../bin/require-node.js'
import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'

const root = fileURLToPath(new URL('..', import.meta.url))
const lockfile = new URL('../package-lock.json', import.meta.url)
/** npm's own record of what it has installed. It writes this last, so an interrupted first install leaves none. */
const record = new URL('../node_modules/.package-lock.json', import.meta.url)

if (!existsSync(record)) install('ci')
else if (!isCurrent()) install('install --no-save')

function isCurrent() {
  const installed = packagesOf(record)
  return Object.entries(packagesOf(lockfile)).every(([path, { version, optional }]) => {
    if (!path.includes('node_modules/')) return true // a workspace
    return path in installed ? installed[path].version === version : optional === true
  })
}

function packagesOf(/** @type {URL} */ file) {
  return JSON.parse(readFileSync(file, 'utf8')).packages
}

function install(/** @type {string} */ subcommand) {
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
