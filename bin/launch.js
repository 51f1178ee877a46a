/**
 * Launcher of the commands in this directory. An installed package runs the build; a checkout runs the TypeScript sources directly.
 */
import './require-node.js'
import { existsSync, statSync } from 'node:fs'
import * as nodeModule from 'node:module'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'

const root = dirname(dirname(fileURLToPath(import.meta.url)))
const isCheckout = existsSync(join(root, 'packages', 'cli', 'main.ts'))

/** Runs the `main.ts` of a workspace in `packages`. */
export async function launch(workspace) {
  // `npm install --global .` links a clone without installing its dependencies.
  if (isCheckout) await import('../scripts/install.mjs')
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
