/**
 * Decides which of the node's modules share a file in the bundle.
 *
 * By default, the bundler writes one chunk for each combination of entry points that share code. `import 'skein'` would
 * then load about 100 files, at more than 1 ms each. In a single file, however, every short command and every client
 * would load the whole node. So the node's modules are merged into a few tiers.
 */
import { join } from 'node:path'
import { root } from './manifests.mjs'

/**
 * From the most to the least sensitive to startup time. A module of the node belongs to the first tier whose entry points
 * load it. A tier therefore imports only earlier tiers, and an entry point loads no later tier than its own.
 */
const tiers = {
  'core-common': ['packages/cli/main.ts', 'packages/cli/commands/entries.ts'],
  'core-client': [
    'packages/client/index.ts',
    'packages/client/local/index.ts',
    'packages/cli/commands/watch.ts',
    'packages/cli/daemon/mcp-command.ts',
    'packages/cli/daemon/mcp-proxy.ts',
  ],
  'core-tools': [
    'packages/worker/index.ts',
    'packages/memory/index.ts',
    'packages/coding-agents/agent-session.ts',
    'packages/cli/commands/all-commands.ts',
  ],
  'core-node': ['src/index.ts'],
}

/**
 * Returns the name of the tier for each module of the node.
 * @param {import('rolldown').OutputChunk[]} chunks The bundler's default chunks, which show what each entry point loads
 *   after tree-shaking.
 */
export function tiersByModule(chunks) {
  const nodeModules = modulesLoadedBy(tiers['core-node'], chunks)
  /** @type {Map<string, string>} */
  const names = new Map()
  for (const [name, entries] of Object.entries(tiers)) {
    for (const id of modulesLoadedBy(entries, chunks).intersection(nodeModules)) {
      if (!names.has(id)) names.set(id, name)
    }
  }
  return names
}

function modulesLoadedBy(/** @type {string[]} */ entries, /** @type {import('rolldown').OutputChunk[]} */ chunks) {
  const loaded = new Set(entries.map((entry) => chunkOf(join(root, entry), chunks)))
  for (const { imports } of loaded) {
    for (const chunk of chunks) if (imports.includes(chunk.fileName)) loaded.add(chunk)
  }
  return new Set(Array.from(loaded).flatMap(({ moduleIds }) => moduleIds))
}

function chunkOf(/** @type {string} */ id, /** @type {import('rolldown').OutputChunk[]} */ chunks) {
  const chunk =
    chunks.find(({ facadeModuleId }) => facadeModuleId === id) ?? chunks.find(({ moduleIds }) => moduleIds.includes(id))
  if (chunk === undefined)
    throw new Error(`the bundle does not contain ${id}: update the tiers in scripts/build/chunks.mjs`)
  return chunk
}
