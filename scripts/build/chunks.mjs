/**
 * Decides which of the node's modules share a file in the bundle.
 *
 * By default, the bundler writes one chunk for each combination of entry points that share code. `import 'skein'` would
 * then load about 100 files, at more than 1 ms each. In a single file, however, every short command and every client
 * would load the whole node. So the node's modules are merged into a few tiers.
 */
import { join } from 'node:path'
import { root } from './manifests.mjs'

/** @typedef {import('rolldown').OutputChunk} Chunk */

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
  'core-tools': ['packages/worker/index.ts', 'packages/memory/index.ts', 'packages/cli/commands/all-commands.ts'],
  'core-node': ['src/index.ts'],
}

/** What a daemon loads before it is ready. Most of these modules share one more file, `daemon`. */
const daemonEntries = [
  'packages/cli/daemon/up.ts',
  'packages/cli/bench/operations.ts',
  'packages/health/activity.ts',
  'packages/health/budget-operations.ts',
  'packages/health/operations.ts',
  'packages/health/timeline-operations.ts',
  'packages/worker/reconciler/operations.ts',
]

/** The entry points of an embedded node. */
const embeddedEntries = ['src/index.ts', 'packages/memory/index.ts']

/**
 * Returns the name of the shared file for each module of the node and of the daemon.
 * @param {Chunk[]} chunks The bundler's default chunks, which show what each entry point loads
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
  for (const id of daemonModules(chunks, names)) names.set(id, 'daemon')
  return names
}

/**
 * The daemon's file imports the node and Fastify. It therefore takes no module that an embedded node can load, even on
 * demand, and none that a command or a client needs without the node.
 */
function daemonModules(/** @type {Chunk[]} */ chunks, /** @type {Map<string, string>} */ tierNames) {
  const withoutNode = chunks
    .filter(({ isEntry, isDynamicEntry }) => isEntry || isDynamicEntry)
    .map((chunk) => [...modulesOf([chunk], chunks)])
    .filter((ids) => ids.every((id) => tierNames.get(id) !== 'core-node'))
  return modulesLoadedBy(daemonEntries, chunks)
    .difference(modulesLoadedBy(embeddedEntries, chunks, { onDemand: true }))
    .difference(new Set(withoutNode.flat()))
}

function modulesLoadedBy(/** @type {string[]} */ entries, /** @type {Chunk[]} */ chunks, { onDemand = false } = {}) {
  const roots = entries.map((entry) => chunkOf(join(root, entry), chunks))
  return modulesOf(roots, chunks, { onDemand })
}

/** Returns the modules of `roots` and of all chunks that they import, with `onDemand` also through `import()`. */
function modulesOf(/** @type {Chunk[]} */ roots, /** @type {Chunk[]} */ chunks, { onDemand = false } = {}) {
  const loaded = new Set(roots)
  for (const { imports, dynamicImports } of loaded) {
    const files = onDemand ? [...imports, ...dynamicImports] : imports
    for (const chunk of chunks) if (files.includes(chunk.fileName)) loaded.add(chunk)
  }
  return new Set(Array.from(loaded).flatMap(({ moduleIds }) => moduleIds))
}

function chunkOf(/** @type {string} */ id, /** @type {Chunk[]} */ chunks) {
  const chunk =
    chunks.find(({ facadeModuleId }) => facadeModuleId === id) ?? chunks.find(({ moduleIds }) => moduleIds.includes(id))
  if (chunk === undefined)
    throw new Error(`the bundle does not contain ${id}: update the tiers in scripts/build/chunks.mjs`)
  return chunk
}
