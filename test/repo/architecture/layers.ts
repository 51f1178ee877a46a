/**
 * The layers of the source tree, from lowest to highest. The architecture test checks every import against this table,
 * and oxlint.config.ts derives the purity rules from it.
 *
 * A layer may import only the layers listed before it, so `src` (the node) never depends on `packages`. A file belongs
 * to the layer with the longest matching path, which allows an interface to be a lower layer than the adapters in the
 * same directory.
 */

import { existsSync, readFileSync } from 'node:fs'

export interface Layer {
  /** A directory (with a trailing slash) or a single file. */
  readonly path: string
  /**
   * The layer uses no I/O, clock, timer, random source, global state or `async`. It receives all inputs as arguments,
   * so the simulator can run the production code deterministically.
   */
  readonly pure?: true
  /** If set, the only layers or files that it may import at run time. Type-only imports are not restricted. */
  readonly runtimeImports?: readonly string[]
  /** Lower layers from which it may import only types. */
  readonly typeOnlyImports?: readonly string[]
  /** Files of higher layers from which it may import types. */
  readonly upwardTypeImports?: readonly string[]
  /** The packages that it may import. Only pure layers must list Node's built-in modules. */
  readonly packages?: readonly AllowedPackage[]
  /** One or two sentences. The directory's README.md must begin with them. */
  readonly purpose: string
}

export interface AllowedPackage {
  /** A package or `node:` module. A trailing slash and asterisk match all subpaths. */
  readonly name: string
  /** Restricts the import to this directory. Defaults to the whole layer. */
  readonly under?: string
  readonly reason: string
}

/** The entry points of the core that need no disk or network, and run in browsers. */
const browserSafe: readonly string[] = [
  'src/base/',
  'src/entry-points/base.ts',
  'src/entry-points/primitives.ts',
  'src/entry-points/handles.ts',
]

const ws: AllowedPackage = { name: 'ws', reason: 'WebSocket for peer connections, the stream and the client' }
const preact: readonly AllowedPackage[] = [
  { name: 'preact', reason: 'rendering, 4 kB' },
  { name: 'preact/hooks', reason: 'component state' },
  { name: '@preact/signals', reason: 'state that all screens share' },
  { name: 'htm', reason: 'templates without a compiler' },
]

const yaml: AllowedPackage = { name: 'yaml', reason: 'parses configuration, agent and plan files' }

const pathOf = (path: string): URL => new URL(`../../../${path}`, import.meta.url)

/** The folders of the features, in the order in which the composition imports their plugins. */
export const featureNames: readonly string[] = Array.from(
  readFileSync(pathOf('src/open/features.ts'), 'utf8').matchAll(
    /^import \{[^}]*\} from '\.\.\/([\w-]+)\/plugin\.ts'$/gm,
  ),
  ([, name = '']) => name,
)

const featurePackages: Readonly<Record<string, readonly AllowedPackage[]>> = {
  documents: [
    ws,
    { name: 'y-protocols/*', reason: 'the messages of Yjs clients' },
    { name: 'lib0/*', reason: 'the byte codec that y-protocols writes with' },
  ],
  tasks: [{ name: 'postgres', reason: 'the client for PostgreSQL, loaded when it is the arbiter' }],
}

const purePackages: Readonly<Record<string, readonly AllowedPackage[]>> = {
  documents: [
    { name: 'yjs', reason: 'types' },
    { name: '@automerge/automerge', reason: 'types' },
  ],
}

/** The layers of a feature. It is pure, except for its driver, its operations, and the files that name them. */
function featureLayers(name: string): Layer[] {
  const folder = `src/${name}/`
  const packages = featurePackages[name] ?? []
  const [, purpose = ''] = readFileSync(pathOf(`${folder}README.md`), 'utf8').split('\n\n')
  const all: Layer[] = [
    { path: folder, pure: true, packages: purePackages[name] ?? [], purpose },
    { path: `${folder}driver/`, packages, purpose: 'Connects the pure part to a node.' },
    { path: `${folder}operations/`, packages, purpose: 'Its operations and MCP tools.' },
    { path: `${folder}plugin.ts`, purpose: 'What the feature adds to a node.' },
    { path: `${folder}node-entry-point.ts`, purpose: 'What plugins and the simulator import from the feature.' },
  ]
  return all.filter(({ path }) => existsSync(pathOf(path)))
}

export const layers: readonly Layer[] = [
  // --- src: the node ---------------------------------------------------------------------------------------------------
  {
    path: 'src/base/',
    pure: true,
    packages: [
      { name: 'msgpackr/pack', under: 'src/base/encoding/', reason: 'encodes values' },
      { name: 'msgpackr', under: 'src/base/encoding/', reason: 'types' },
      { name: 'node:module', under: 'src/base/lazy-module.ts', reason: 'loads a module when it is first needed' },
      { name: 'node:url', under: 'src/base/lazy-module.ts', reason: 'converts the URL of a module to a path' },
    ],
    purpose: 'Encodings, hashes, schemas, seeded random numbers, assertions, limits and the error registry.',
  },
  {
    path: 'src/base/node-version.ts',
    purpose: 'Rejects a version of Node that is too old.',
  },
  { path: 'src/base/async/', purpose: 'Timers, clocks and event readers for asynchronous code.' },
  {
    path: 'src/rich-text/',
    pure: true,
    packages: [
      { name: 'markdown-it', reason: 'parses the Markdown that agents write into a text' },
      { name: 'yjs', reason: 'the documents that it reads and edits' },
    ],
    purpose:
      'The content of Yjs documents as agents see it: plain text and Markdown, the schemas of editors, and edits by quotation.',
  },
  {
    path: 'src/crdt/',
    pure: true,
    packages: [
      {
        name: 'node:zlib',
        under: 'src/crdt/types/',
        reason: 'inflating a compressed document chunk is synchronous and gives the same bytes everywhere',
      },
      { name: 'node:crypto', under: 'src/crdt/type-helpers/', reason: 'SHA-256, which identifies Automerge changes' },
      { name: 'yjs', under: 'src/crdt/types/', reason: 'the text type is a Yjs document' },
      {
        name: 'node:module',
        under: 'src/crdt/types/',
        reason: 'Automerge is loaded when it is first needed',
      },
      { name: 'node:url', under: 'src/crdt/types/', reason: 'converts the URL of Automerge to a path' },
      { name: '@automerge/automerge', under: 'src/crdt/types/', reason: 'the doc type is an Automerge document' },
      { name: '@automerge/automerge/*', under: 'src/crdt/types/', reason: 'entry points of the same package' },
    ],
    purpose:
      'The CRDTs: dots, version vectors, the hybrid logical clock, cells and deltas, with a file or a folder for each type.',
  },
  {
    path: 'src/handles/',
    runtimeImports: ['src/base/', 'src/base/async/'],
    purpose:
      'The API that embedded nodes and clients share: a handle for each CRDT type, transactions with their retries, queries, and import and export.',
  },
  {
    path: 'src/wire/',
    pure: true,
    packages: [
      {
        name: 'node:zlib',
        reason: 'compression is synchronous and bounded, and decompression is deterministic',
      },
    ],
    purpose: 'The wire protocol: the frames that nodes exchange, and their encoding.',
  },
  {
    path: 'src/gossip/',
    pure: true,
    runtimeImports: ['src/base/'],
    purpose: 'Gossip: SWIM membership, Plumtree broadcast of new deltas, and the presence of agents.',
  },
  {
    path: 'src/replica/',
    pure: true,
    purpose:
      "A node's replica: spaces with their entries, delta logs and Merkle trees. Every change enters here, whether local or from a peer.",
  },
  {
    path: 'src/anti-entropy/',
    pure: true,
    purpose: 'Anti-entropy: detects where two replicas differ, and repairs the difference.',
  },
  { path: 'src/store/store-interface.ts', purpose: 'The store interface.' },
  { path: 'src/store/format-version.ts', purpose: 'The version of the stored format.' },
  {
    path: 'src/store/',
    packages: [{ name: 'level', reason: 'the default store' }],
    purpose: 'The storage engine: the store interface, and its adapters for LevelDB and for memory.',
  },
  { path: 'src/transport/transport-interface.ts', purpose: 'The transport interface.' },
  {
    path: 'src/transport/',
    packages: [ws],
    purpose: 'Connections between nodes: the transport interface, its WebSocket adapter, and mutual TLS.',
  },
  {
    path: 'src/egress/',
    purpose: 'Calls from a node to webhooks and commands, with retries and protection against SSRF.',
  },
  {
    path: 'src/node/machine/',
    pure: true,
    purpose:
      'All protocols of a node as one pure state machine, which takes messages and the time as input and returns outputs.',
  },
  {
    path: 'src/node/',
    typeOnlyImports: ['src/store/', 'src/transport/'],
    packages: [{ name: 'croner', reason: 'the times of a cron expression in a time zone' }],
    purpose:
      'A running node: the driver that connects the state machine to disk, network and clock, and the API for applications that embed it.',
  },
  {
    path: 'src/service/views/',
    pure: true,
    runtimeImports: ['src/base/'],
    purpose: 'The presentation model of responses, shared by the command line and the console.',
  },
  {
    path: 'src/service/',
    packages: [
      { ...ws, under: 'src/service/http/' },
      { name: 'jose', under: 'src/service/auth/', reason: 'verifies signed tokens' },
      { name: '@modelcontextprotocol/server', under: 'src/service/mcp/', reason: 'the MCP server' },
      {
        name: '@modelcontextprotocol/server/*',
        under: 'src/service/mcp/',
        reason: 'its stdio transport',
      },
    ],
    purpose:
      'The service layer: the operations that clients call on a node, their permissions, and the HTTP, stream and MCP interfaces.',
  },
  ...featureNames.flatMap(featureLayers),
  {
    path: 'src/open/',
    purpose:
      'Composes a node in this process from a store, transports and features, and backs up and restores its data directory.',
  },
  { path: 'src/index.ts', purpose: 'The exports of `skein`.' },
  {
    path: 'src/entry-points/',
    purpose: 'What the other packages of this repository may import from the core, grouped by what each import loads.',
  },

  // --- packages: workspaces that build on the core ---------------------------------------------------------------------
  {
    path: 'packages/libp2p/',
    packages: [
      { name: 'libp2p', reason: 'the optional transport, loaded on demand' },
      { name: '@libp2p/*', reason: 'libp2p modules' },
      { name: '@chainsafe/*', reason: 'Noise encryption and Yamux multiplexing' },
      { name: '@multiformats/multiaddr', reason: 'libp2p addresses' },
    ],
    purpose: 'The optional transport over libp2p.',
  },
  {
    path: 'packages/client/',
    // Only the entry point for Node.js imports `data-dir.ts`, to find the socket of its user's node.
    runtimeImports: [...browserSafe, 'src/base/node-version.ts', 'src/entry-points/data-dir.ts'],
    packages: [
      ws,
      { name: 'yjs', reason: 'applies updates to a bound Y.Doc, loaded on demand' },
      { name: '@automerge/automerge', reason: 'runs the change function of a doc, loaded on demand' },
    ],
    purpose: 'The client for a node in another process. It uses the stream, and loads no code of the node.',
  },
  {
    path: 'packages/client/local/',
    purpose: 'Finds the node of a data directory, or starts it as a background process.',
  },
  ...['resource-types', 'resource-records', 'decisions', 'compare', 'conditions', 'repair-policy'].map(
    (name): Layer => ({
      path: `packages/worker/reconciler/${name}.ts`,
      pure: true,
      purpose: 'The drift policy: compares desired and observed state, and decides which repairs are permitted.',
    }),
  ),
  {
    path: 'packages/worker/',
    purpose:
      'The worker library: typed tasks, effects, workflows, and reconcilers that detect and repair drift in external resources.',
  },
  {
    path: 'packages/memory/',
    purpose: 'The memory that agents share: its records, and hybrid search by keywords (BM25) and embeddings.',
  },
  {
    path: 'packages/frameworks/',
    packages: [
      { name: '@langchain/langgraph', reason: 'the command that answers an interrupt' },
      { name: '@langchain/langgraph-checkpoint', reason: 'the classes that a checkpointer and a store extend' },
      { name: '@openai/agents-core', reason: 'the types of a session, and the state of a run that waits for a person' },
      { name: 'ai', reason: 'the types of messages' },
    ],
    purpose:
      'The state of agent frameworks in a space. `skein/ai`, `skein/claude`, `skein/langgraph` and `skein/openai` are exported from here.',
  },
  {
    path: 'packages/health/',
    purpose:
      'The health report (current problems, their impact and remedies), the timeline of recent events, budget reports, and the activity of agents.',
  },
  {
    path: 'packages/testing/sim/',
    pure: true,
    purpose: 'The deterministic simulator: whole fleets in virtual time, with faults generated from a seed.',
  },
  {
    path: 'packages/testing/cluster/',
    purpose: 'Clusters of real nodes for tests, benchmarks and demos, with partitions, delays and crashes.',
  },
  {
    path: 'packages/testing/',
    purpose:
      'The exports of `skein/testing`, with which users test their agents in real clusters and in simulated fleets.',
  },
  {
    path: 'packages/cli/telemetry/',
    packages: [
      { name: '@prometheus-io/client', reason: 'keeps the metrics and writes their text format' },
      { name: '@opentelemetry/api', reason: 'the tracing API; the application supplies an SDK' },
    ],
    purpose: 'Metrics, logs and traces of `skein up`.',
  },
  {
    path: 'packages/cli/',
    packages: [
      yaml,
      { name: 'jose', reason: 'signs tokens' },
      { name: 'jsonc-parser', reason: 'parses the settings file' },
      { name: 'get-east-asian-width', reason: 'the columns that a character takes in a terminal' },
      { name: '@bomb.sh/tab', reason: 'shell completion' },
    ],
    purpose: 'The command line: argument parsing, the HTTP client, output formatting, and the daemon.',
  },
  {
    path: 'packages/cli/bench/',
    purpose:
      '`skein bench`: measures the convergence lag of a fleet, and reports it as text, JSON or a page with plots.',
  },
  {
    path: 'packages/cli/daemon/',
    purpose:
      'The long-running commands: `skein up` composes a node with its servers and plugins, and `skein mcp` serves agents.',
  },
  { path: 'packages/cli/demo/', purpose: 'The demos behind `skein demo`.' },
  { path: 'packages/cli/commands/demo.ts', purpose: 'The command that loads a demo.' },
  { path: 'packages/cli/commands/all-commands.ts', purpose: 'The list of all commands.' },
  {
    path: 'packages/cli/program-entry-point.ts',
    purpose: 'The parts from which another package builds a command line.',
  },
  { path: 'packages/cli/main.ts', purpose: 'The entry point of the command line.' },
  // It builds on the command line, so neither `skein` nor its daemon can import it.
  {
    path: 'packages/agents/',
    packages: [yaml],
    purpose:
      'Managed agents and their command, `skein-agents`: manifests, the controller that reconciles them, subscriptions, and the adapters for providers.',
  },
  {
    path: 'packages/console/',
    runtimeImports: [
      ...browserSafe,
      'src/entry-points/views.ts',
      'src/budgets/index.ts',
      'src/tasks/index.ts',
      'src/conflicts/index.ts',
      'packages/client/session-entry-point.ts',
      'packages/health/event-text.ts',
      'packages/memory/memory-type-and-subjects.ts',
    ],
    packages: preact,
    purpose: 'The web console. It runs in a browser, and uses only the public API of a node.',
  },
]

/**
 * Test code may be impure, and production code must not import it. Laws and suites are tests parameterized by their
 * subject; kits and models are shared fixtures.
 */
export const testSuffixes: readonly string[] = ['.test.ts', '.laws.ts', '.suite.ts', '.test-kit.ts', '.test-model.ts']
