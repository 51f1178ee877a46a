/**
 * The layers of the source tree, from lowest to highest. The architecture test checks every import against this table,
 * and oxlint.config.ts derives the purity rules from it.
 *
 * A layer may import only the layers listed before it, so `src` (the node) never depends on `packages`. A file belongs
 * to the layer with the longest matching path, which allows an interface to be a lower layer than the adapters in the
 * same directory.
 */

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
  /** The layer is a registry of higher layers, and is exempt from the import order. */
  readonly registry?: true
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

/** Code shared by the node and its clients. It needs no disk or network, and runs in browsers. */
const shared: readonly string[] = ['src/base/', 'src/base/waiting/', 'src/crdt/handles/']

const ws: AllowedPackage = { name: 'ws', reason: 'WebSocket for peer connections, the stream and the client' }
const preact: readonly AllowedPackage[] = [
  { name: 'preact', reason: 'rendering, 4 kB' },
  { name: 'preact/hooks', reason: 'component state' },
  { name: '@preact/signals', reason: 'state that all screens share' },
  { name: 'htm', reason: 'templates without a compiler' },
]

/** A product's directory contains its records, operations, tools and commands. Its screens are in the console. */
function product(name: string, purpose: string, ...packages: readonly AllowedPackage[]): Layer {
  return { path: `packages/${name}/`, packages, purpose }
}

const yaml: AllowedPackage = { name: 'yaml', reason: 'parses configuration, agent and plan files' }

export const layers: readonly Layer[] = [
  // --- src: the node ---------------------------------------------------------------------------------------------------
  {
    path: 'src/base/',
    pure: true,
    purpose: 'Bytes, hashes, schemas, random numbers from a seed, assertions, limits and the registry of errors.',
  },
  {
    path: 'src/base/node-version.ts',
    purpose: 'Refuses a Node that is too old.',
  },
  { path: 'src/base/waiting/', purpose: 'Timers, clocks and readers, for code that waits.' },
  {
    path: 'src/crdt/',
    pure: true,
    packages: [
      {
        name: 'node:zlib',
        under: 'src/crdt/types/',
        reason: 'inflating a compressed document chunk is synchronous and gives the same bytes everywhere',
      },
      { name: 'node:crypto', under: 'src/crdt/types/', reason: 'SHA-256, which identifies Automerge changes' },
      { name: 'yjs', under: 'src/crdt/types/', reason: 'the text type is a Yjs document' },
      {
        name: 'node:module',
        under: 'src/crdt/types/',
        reason: 'document libraries are loaded when they are first needed',
      },
      { name: 'node:url', under: 'src/crdt/types/', reason: 'converts the URL of a document library to a path' },
      { name: 'lib0/*', under: 'src/crdt/types/', reason: 'the byte codec that Yjs updates are written with' },
      { name: '@automerge/automerge', under: 'src/crdt/types/', reason: 'the doc type is an Automerge document' },
      { name: '@automerge/automerge/*', under: 'src/crdt/types/', reason: 'entry points of the same package' },
    ],
    purpose:
      'How writes are named, ordered and merged: dots, vectors, the hybrid clock, cells and deltas, with one file for each type.',
  },
  {
    path: 'src/crdt/handles/',
    runtimeImports: ['src/base/', 'src/base/waiting/'],
    purpose: 'The handles of all types, which an embedded node and a client share.',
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
    purpose: 'The messages between nodes, and their encoding.',
  },
  {
    path: 'src/gossip/',
    pure: true,
    runtimeImports: ['src/base/'],
    purpose: 'Which nodes are alive, how a new change spreads through the fleet, and the presence of agents.',
  },
  {
    path: 'src/replica/',
    pure: true,
    purpose:
      'The data of a node: spaces with their entries, logs and hash trees. Every change enters here, whether local or from a peer.',
  },
  {
    path: 'src/anti-entropy/',
    pure: true,
    purpose: 'Finds out where two replicas differ, and makes them equal.',
  },
  {
    path: 'src/tasks/',
    pure: true,
    purpose:
      'Tasks: their state, which follows from their records, the changes to them, and the decision which node or worker gets one.',
  },
  {
    path: 'src/tasks/drift/',
    pure: true,
    purpose: 'Drift: how a thing outside differs from its wanted state, and whether that may be repaired.',
  },
  {
    path: 'src/tasks/dispatcher/',
    pure: true,
    purpose:
      'The task dispatcher decides which worker gets a task on a node, and after which checks. Inputs and the time go in, and outputs come out.',
  },
  {
    path: 'src/conflicts/',
    pure: true,
    purpose:
      'Conflicts that merging cannot settle: the rules that find them, their record, and the decisions about them.',
  },
  { path: 'src/store/store.ts', purpose: 'The interface of a store.' },
  {
    path: 'src/store/',
    packages: [{ name: 'level', reason: 'the default store' }],
    purpose:
      'Where the rows of a node are stored: the interface of a store, and its adapters for LevelDB and for memory.',
  },
  { path: 'src/transport/transport.ts', purpose: 'The interface of a transport.' },
  { path: 'src/transport/storage/', purpose: 'Storage with conditional writes: S3 buckets and git remotes.' },
  {
    path: 'src/transport/bucket/peer/',
    pure: true,
    purpose: 'The peer that answers for a bucket, and the layout of its objects.',
  },
  {
    path: 'src/transport/',
    packages: [ws],
    purpose:
      'Connections between nodes: the interface of a transport, its adapters for WebSocket and buckets, and the handshake.',
  },
  {
    path: 'src/products.ts',
    registry: true,
    purpose: 'The products that stand on this node, and what each adds to it.',
  },
  {
    path: 'src/node/machine/',
    pure: true,
    purpose: 'All protocols of a node in one pure state machine: messages and the time go in, and outputs come out.',
  },
  {
    path: 'src/node/arbiter/',
    packages: [{ name: 'postgres', reason: 'the client for PostgreSQL, loaded when it is the arbiter' }],
    purpose: 'The arbiter of exclusive work: storage that decides which node has a task.',
  },
  {
    path: 'src/node/',
    typeOnlyImports: ['src/store/', 'src/transport/'],
    packages: [{ name: 'croner', reason: 'the times of a cron expression in a time zone' }],
    purpose:
      'A running node: the driver that connects the machine to disk, network and clock, and the API for programs that embed it.',
  },
  { path: 'src/node/open/', purpose: 'Opens a node in this process, and backs up its data directory.' },
  { path: 'src/service/calls.ts', registry: true, purpose: 'The types of all operations, for callers.' },
  {
    path: 'src/service/words/',
    pure: true,
    runtimeImports: ['src/base/', 'src/tasks/repair-question.ts'],
    purpose: 'The answers of a node as they are told to people, once for the command line and the console.',
  },
  {
    path: 'src/service/',
    packages: [
      { name: 'fastify', under: 'src/service/http/', reason: 'the HTTP server: routes, bodies, hooks and errors' },
      { ...ws, under: 'src/service/http/' },
      { name: '@modelcontextprotocol/server', under: 'src/service/mcp/', reason: 'the MCP server' },
      {
        name: '@modelcontextprotocol/server/*',
        under: 'src/service/mcp/',
        reason: 'its stdio transport',
      },
    ],
    purpose:
      'The operations that programs can ask of a node, the rights that they need, and the ways in: HTTP with the stream, and MCP.',
  },

  // --- packages: programs and products, which are built on a node --------------------------------------------------------
  {
    path: 'packages/libp2p/',
    packages: [
      { name: 'libp2p', reason: 'the optional transport, loaded on demand' },
      { name: '@libp2p/*', reason: 'libp2p modules' },
      { name: '@chainsafe/*', reason: 'Noise encryption and Yamux multiplexing' },
      { name: '@multiformats/multiaddr', reason: 'libp2p addresses' },
    ],
    purpose: 'The transport over libp2p, which is a package of its own.',
  },
  {
    path: 'packages/client/',
    runtimeImports: [...shared, 'src/base/node-version.ts'],
    packages: [ws],
    purpose: 'The client for a node in another process. It uses the stream, and loads no code of the node.',
  },
  {
    path: 'packages/client/start-node.ts',
    purpose: 'Starts the node of a data directory as a process of its own, and ends it.',
  },
  {
    path: 'packages/client/open-or-connect.ts',
    purpose: '`openOrConnect`: one node for all programs of a host, which the first of them starts.',
  },
  {
    path: 'packages/cli/observe/',
    packages: [
      { name: 'pino', reason: 'writes the log' },
      { name: 'prom-client', reason: 'keeps the metrics and writes their text format' },
      { name: '@opentelemetry/api', reason: 'the tracing API; the application supplies an SDK' },
    ],
    purpose: 'Metrics, logs and traces of `skein up`.',
  },
  {
    path: 'packages/cli/',
    packages: [yaml],
    purpose: 'The command line: how a command reads its arguments, reaches a node and prints its answer.',
  },
  {
    path: 'packages/client/with-start.ts',
    purpose: 'The exports of `skein/client`: `connect` starts the node of this place if none runs.',
  },
  product(
    'world',
    'The library for workers: tasks with types, effects, and reconcilers, which find and repair drift in systems such as Stripe and Docker.',
  ),
  product(
    'memory',
    'What agents remember together: the records of the memory, and the search for them by words and by meaning.',
  ),
  product(
    'agents',
    'Paid agents as files: what a file may say, the parts that follow from it, and the keeper, which keeps agents so.',
    yaml,
  ),
  product(
    'repository',
    'Coding agents in a git repository: their issues and files, and the answers to the hooks of their clients.',
    { name: 'jsonc-parser', reason: 'edits the configuration of other tools and preserves its formatting' },
  ),
  product('health', 'What is wrong in the fleet, who is hurt and what to do, and what has happened in the last days.'),
  product('budgets', 'What a fleet may spend, and when it will be empty.'),
  {
    path: 'packages/console/',
    runtimeImports: [
      ...shared,
      'src/conflicts/words.ts',
      'src/service/words/',
      'src/tasks/repair-question.ts',
      'packages/health/tonight.ts',
      'packages/memory/names.ts',
      'packages/client/',
    ],
    packages: preact,
    purpose: 'The web console. It runs in a browser, and uses only the public API of a node.',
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
  { path: 'src/index.ts', purpose: 'The exports of `skein`.' },
  {
    path: 'packages/testing/sim/',
    pure: true,
    purpose: 'The simulator: whole fleets in virtual time, with faults from a seed.',
  },
  {
    path: 'packages/testing/',
    purpose: 'The exports of `skein/testing`, with which users test their programs in simulated fleets.',
  },
  { path: 'examples/demo/', purpose: 'The programs that `skein demo` runs.' },
  {
    path: 'packages/cli/serve/',
    purpose:
      'Programs that stay: `skein up` puts a node together with its store, its servers and the products, and `skein mcp` serves agents.',
  },
  { path: 'packages/cli/commands/all-commands.ts', purpose: 'The list of all commands.' },
  { path: 'packages/cli/main.ts', purpose: 'The entry point of the command line.' },
]

/**
 * Test code may be impure, and production code must not import it. Laws and suites are tests parameterized by their
 * subject; kits and models are shared fixtures.
 */
export const testSuffixes: readonly string[] = ['.test.ts', '.laws.ts', '.suite.ts', '.test-kit.ts', '.test-model.ts']
