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
  'core-tools': [
    'packages/worker/index.ts',
    'packages/memory/index.ts',
    'packages/cli/commands/all-commands.ts',
    'src/open/features.ts',
  ],
  'core-node': [
    'src/index.ts',
    'src/node/node.ts',
    'src/budgets/driver/budget-hooks.ts',
    'src/conflicts/driver/conflict-hooks.ts',
    'src/coordination/driver/write-turns.ts',
    'src/documents/driver/text-handle.ts',
    'src/queries/driver/query-hooks.ts',
    'src/revocations/driver/revocation-requests.ts',
    'src/tasks/driver/node-tasks.ts',
    'src/undo/driver/undo-hooks.ts',
  ],
}

/** Every command and every client loads this table, although the node does not. It joins the first tier. */
const operationTable = 'packages/client/generated-operations.ts'

/** What an embedded node with a directory and a listener imports on demand. */
const embeddedEntries = ['src/store/level.ts', 'src/transport/ws.ts', 'src/transport/dns.ts']

/** What `skein up` imports before it is ready. test/repo/package.test.ts notices if one is missing. */
const daemonEntries = [
  'packages/cli/daemon/commands.ts',
  'packages/cli/daemon/up.ts',
  'packages/cli/bench/operations.ts',
  'packages/health/activity.ts',
  'packages/health/budget-operations.ts',
  'packages/health/operations.ts',
  'packages/health/timeline-operations.ts',
  'packages/memory/node/node-indexes.ts',
  'packages/memory/operations.ts',
  'packages/worker/reconciler/operations.ts',
  'src/budgets/operations/await-spends.ts',
  'src/budgets/operations/reclaim-operation.ts',
  'src/conflicts/driver/endpoint-options.ts',
  'src/conflicts/operations/conflict-operations.ts',
  'src/conflicts/operations/conflict-service.ts',
  'src/conflicts/operations/rule-operations.ts',
  'src/documents/operations/watch-text.ts',
  'src/queries/operations/query-operations.ts',
  'src/revocations/operations/revoke-operation.ts',
  'src/tasks/driver/arbiter/verified-arbiter.ts',
  'src/tasks/operations/arbiter-operations.ts',
  'src/tasks/operations/task-operations.ts',
  'src/undo/operations/undo-operations.ts',
]

/**
 * Returns the name of the shared file for each module of the node and of the daemon.
 * @param {Chunk[]} chunks The bundler's default chunks, which show what each entry point loads
 *   after tree-shaking.
 * @param {string[]} lazyModules The files that are loaded synchronously on first use.
 */
export function tiersByModule(chunks, lazyModules) {
  const loadedBy = (/** @type {string[]} */ entries) =>
    withImports(
      entries.map((entry) => chunkOf(join(root, entry), chunks)),
      chunks,
    )
  // Node cannot load a file synchronously while an `import()` of it is under way. So whatever the lazy modules share
  // with other code is loaded with the node.
  const lazy = loadedBy(lazyModules)
  const shared = lazy.intersection(
    withImports(
      chunks.filter((chunk) => !lazy.has(chunk)),
      chunks,
    ),
  )
  const node = loadedBy(tiers['core-node']).union(shared)
  /** @type {Map<Chunk, string>} */
  const names = new Map()
  for (const [name, entries] of Object.entries(tiers)) {
    for (const chunk of loadedBy(entries).intersection(node)) if (!names.has(chunk)) names.set(chunk, name)
  }
  for (const chunk of shared) if (!names.has(chunk)) names.set(chunk, 'core-node')
  names.set(chunkOf(join(root, operationTable), chunks), 'core-common')
  // Short commands and clients must not load more than they use, and an embedded node has no use for the daemon's files.
  const separate = loadedBy([...tiers['core-common'], ...tiers['core-client'], ...embeddedEntries])
  for (const chunk of loadedBy(daemonEntries).difference(node).difference(separate)) {
    // Other programs use some of these modules, and must load neither the node nor the server for them.
    const needed = [...withImports([chunk], chunks)]
    const needsServer = needed.some(({ imports }) => imports.includes('ws'))
    const needsNode = needed.some((other) => names.get(other) === 'core-node')
    names.set(chunk, needsServer ? 'daemon' : needsNode ? 'daemon-node' : 'daemon-tools')
  }
  return new Map([...names].flatMap(([{ moduleIds }, name]) => moduleIds.map((id) => [id, name])))
}

/**
 * When a module that is imported on demand moves into a shared file, the bundler leaves a file in its place that only
 * re-exports it, and `skein up` would load 30 of them. This plugin makes `import()` name the shared file instead.
 * @type {import('rolldown').Plugin}
 */
export const withoutFacades = {
  name: 'without-facades',
  generateBundle(_options, bundle) {
    const chunks = Object.values(bundle).filter((file) => file.type === 'chunk')
    /** @type {Map<string, string>} */
    const targets = new Map()
    for (const { fileName, code, isEntry } of chunks) {
      // An export that is renamed, because its name is taken in the shared file, does not match.
      const [, target] =
        /^import \{ [\w$]+(?:, [\w$]+)* \} from "(.+)";\nexport \{ [\w$]+(?:, [\w$]+)* \};\n$/.exec(code) ?? []
      if (target !== undefined && !isEntry) targets.set(`import("./${fileName}")`, `import("${target}")`)
    }
    for (const chunk of chunks) {
      if (targets.has(`import("./${chunk.fileName}")`)) Reflect.deleteProperty(bundle, chunk.fileName)
      else chunk.code = chunk.code.replaceAll(/import\("[^"]+"\)/g, (call) => targets.get(call) ?? call)
    }
  },
}

/** Returns `roots` and all chunks that they import statically. */
function withImports(/** @type {Chunk[]} */ roots, /** @type {Chunk[]} */ chunks) {
  const loaded = new Set(roots)
  for (const { imports } of loaded) {
    for (const chunk of chunks) if (imports.includes(chunk.fileName)) loaded.add(chunk)
  }
  return loaded
}

function chunkOf(/** @type {string} */ id, /** @type {Chunk[]} */ chunks) {
  const chunk =
    chunks.find(({ facadeModuleId }) => facadeModuleId === id) ?? chunks.find(({ moduleIds }) => moduleIds.includes(id))
  if (chunk === undefined)
    throw new Error(`the bundle does not contain ${id}: update the tiers in scripts/build/chunks.mjs`)
  return chunk
}
