/** Opens a node in this process. Only this file and the command line choose the store and the transports. */
import { isRestored, readNodeId } from '../node/storage/identity-rows.ts'
import type { Observer } from '../node/observer-interface.ts'
import type { Durability } from '../base/row-interfaces.ts'
import { createHash, randomBytes } from 'node:crypto'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { utf8Length } from '../base/encoding/bytes.ts'
import { SkeinError } from '../base/errors.ts'
import {
  anything,
  boolean,
  check,
  listOf as arrayOf,
  number,
  object,
  oneOf,
  string,
  type Schema,
} from '../base/schema.ts'
import { minRetentionBytes, type Retention } from '../replica/pruning/log-pruning.ts'
import type { SkeinNode } from '../node/node.ts'
import { openComposed } from './features.ts'
import type { NetworkConfig } from '../node/config.ts'
import { matchesSpacePattern } from '../node/fleet/membership/space-patterns.ts'
import type { ArbiterSource } from '../tasks/driver/arbiter/verified-arbiter.ts'
import { parseJoinToken } from '../node/security/join-token.ts'
import { Admission } from '../node/security/admission.ts'
import { hasJoinedBefore } from '../node/fleet/membership/first-catch-up.ts'
import { ephemeralIdentity, openIdentity } from '../node/security/identity.ts'
import { checkName } from '../handles/write-settings.ts'
import { libp2pInstallCommand } from './libp2p-install-command.ts'
import { ownVersion } from '../node/package-version.ts'
import type { ConflictEndpointOptions } from '../conflicts/driver/endpoint-options.ts'
import { loadEndpoints } from '../conflicts/plugin.ts'
import type { NodePlugin } from '../node/plugin.ts'
import { revocationSpace } from '../base/reserved-keys.ts'
import { limits } from '../base/limits.ts'
import { openMemoryStore } from '../store/memory-store.ts'
import type { Store } from '../store/store-interface.ts'
import { parseWsAddress } from '../transport/ws-address.ts'
import type { Libp2pNode, Libp2pTransportOptions } from '../transport/libp2p-options.ts'
import { isMultiaddress, multiaddressText, parseMultiaddress } from '../transport/multiaddress.ts'
import { isDnsAddress, type Identity, type Transport, type TransportEvent } from '../transport/transport-interface.ts'
import type { Arbiter } from '../tasks/driver/arbiter/arbiter-interface.ts'
import type { NodeId } from '../wire/frame-types.ts'

export interface OpenOptions {
  /** The data directory. It is created if it does not exist. */
  readonly dir?: string
  /** Keeps nothing on disk. Use instead of `dir`. */
  readonly memory?: boolean
  /**
   * The agent for writes that do not specify one. The default is `local` on a standalone node. In a fleet it is
   * `local-` followed by the node id, because agents with the same name would share their claims.
   */
  readonly agent?: string
  /**
   * The durability of writes that do not specify one. The default is `disk`, or `memory` for a node without a
   * directory.
   */
  readonly durability?: Durability
  /**
   * Retention settings:
   * - `retentionMs` and `retentionBytes` limit the delta log of each space. The defaults are one day and 1 GiB, or less
   *   if the disk has little room or many spaces have large logs, but at least 64 MiB. Without a disk it is 64 MiB.
   * - `auditMs` applies to the audit log, which by default keeps its newest 500,000 lines.
   * - `tasksMs` applies to finished tasks. The default is 30 days, but tasks with a receipt for their effect are kept
   *   for ten years.
   */
  readonly log?: Partial<Retention> & { readonly auditMs?: number; readonly tasksMs?: number }
  /** Memory for the cache of entries, for all spaces together. */
  readonly cacheBytes?: number
  /** Memory for the documents that editors have open or that are pinned, and for long edit journals and lists, in addition to `cacheBytes`. */
  readonly documentCacheBytes?: number
  /** The memory that one `text` or `doc` may take: 64 MiB by default. Use the same value on every node. */
  readonly documentBytes?: number
  /**
   * What to do with a corrupt directory: `fail` to open it (the default), or `quarantine` it and start empty. If only
   * the redo log is corrupt, `quarantine` sets that aside and continues from the last checkpoint.
   */
  readonly onCorruption?: 'fail' | 'quarantine'
  /**
   * The addresses at which other nodes can dial this node: `ws://127.0.0.1:7400`, or `/ip4/127.0.0.1/tcp/7400` for
   * libp2p. Port 0 picks a free port. If the list has both ws and libp2p addresses, the first address is advertised. By
   * default, a node that joins others without a join token listens on a free port of 127.0.0.1. With `[]`, the node does
   * not listen.
   */
  readonly listen?: string | readonly string[]
  /**
   * The addresses at which other nodes reach this one, if they differ from `listen` because of a host name or port
   * mapping, such as `host-a:7400`.
   */
  readonly advertise?: string | readonly string[]
  /**
   * Nodes to contact first, such as `host-a:7400`. This node learns of the other members from them, and remembers their
   * addresses. A directory that was restored from a backup links to no peer until it has been opened with `join` once.
   */
  readonly join?: string | readonly string[]
  /**
   * `openNode` waits until a node that has never joined its fleet has the fleet's data, however long that takes. After
   * this time without progress, 30,000 by default, it closes the node, and rejects with `replication_timeout` and the
   * reason. With 0, it returns a node that is still joining, whose requests fail with `catching_up` until it has joined.
   */
  readonly joinTimeoutMs?: number
  /** @internal The name of the fleet. Tests use it to make a peer reject a node. */
  readonly fleet?: string
  /**
   * The secret with which a node joins its fleet, from `newJoinToken`. Without one, a node connects only to nodes on this
   * host. A node that has joined stays a member when the token is replaced, if it has a `dir`.
   */
  readonly joinToken?: string | undefined
  /**
   * The protocol to use if no address determines it. Addresses that start with a slash always use libp2p, and others
   * `ws`.
   */
  readonly transport?: 'ws' | 'libp2p'
  /** Settings for libp2p, which requires `libp2pPlugin` of `skein-libp2p`. */
  readonly libp2p?: {
    /**
     * Mounts Skein as a protocol on this libp2p node, with its peer id, transports, relays and discovery. Requires
     * `joinToken`. Closing Skein leaves the node running.
     */
    readonly node?: Libp2pNode
    /** Lets other members be reached through this node. Cannot be used with `node`. */
    readonly relay?: boolean
    /**
     * Looks for members among the peers that `node` finds, which is the default if it is set. Without `node`, looks for
     * them on the local network by mDNS.
     */
    readonly discover?: boolean
  }
  /** The node's display name: its host name by default. */
  readonly name?: string
  /**
   * Declares that no other node of the fleet has this `name`. Peers then forget any earlier member of that name, such
   * as the node that ran here before the disk was replaced. Requires `dir`.
   */
  readonly uniqueName?: boolean
  /**
   * The location of the node, such as a rack or a data centre. Nodes keep fewer links across zones than within a zone.
   */
  readonly zone?: string
  /**
   * Which spaces this node holds: all, or those with these names. `runs-*` matches all names with that prefix. Any
   * other space fails with `not_held`, unless it is already on the node's disk.
   */
  readonly spaces?: 'all' | readonly string[]
  /**
   * Optional features, such as `libp2pPlugin` of `skein-libp2p` or `memoryPlugin()` of `skein/memory`. The default is
   * none.
   */
  readonly plugins?: readonly NodePlugin[]
  /** Custom transports, which replace the built-in ones. They must listen and authenticate peers themselves. */
  readonly transports?: readonly Transport[]
  /**
   * The targets that are notified of conflicts, the resolvers that propose decisions, and the actions that undo
   * effects.
   */
  readonly conflicts?: ConflictEndpointOptions
  /**
   * Decides which node may run an exclusive task: `postgres://user@host/database`, `node:` followed by a node id, or
   * storage of your own. All nodes of the fleet must use the same one.
   */
  readonly arbiter?: string | Arbiter
  /** A file with the arbiter's password, in a line `PGPASSWORD=…`. By default it comes from the environment. */
  readonly arbiterKeyFile?: string
  /** @internal How long an unreachable node keeps its exclusive tasks. Tests shorten it, on all nodes alike. */
  readonly arbiterSessionMs?: number
  /** Callbacks for logs and metrics, or a function that returns them for the id of the node. */
  readonly observer?: Observer | ((node: string) => Observer)
}

/**
 * The minimum of `arbiterSessionMs`, the time for which an unreachable node keeps its exclusive tasks. It is a few
 * times an arbiter's response time. Only tests need a value this low.
 */
const minSessionMs = 1_000

const amount = { ...number, minimum: 0 }
/**
 * Validates only the shape of `OpenOptions`. Constraints that depend on other options or on the environment are checked
 * in `open`.
 */
export const openOptionsSchema = object({
  'dir?': { ...string, minLength: 1 },
  'memory?': boolean,
  'agent?': string,
  'durability?': oneOf(['memory', 'os', 'disk']),
  'log?': object({ 'retentionMs?': amount, 'retentionBytes?': amount, 'auditMs?': amount, 'tasksMs?': amount }),
  'cacheBytes?': amount,
  'documentCacheBytes?': amount,
  'documentBytes?': amount,
  'onCorruption?': oneOf(['fail', 'quarantine']),
  'listen?': anything,
  'advertise?': anything,
  'join?': anything,
  'joinTimeoutMs?': amount,
  'fleet?': string,
  'joinToken?': string,
  'transport?': oneOf(['ws', 'libp2p']),
  'libp2p?': object({ 'node?': anything, 'relay?': boolean, 'discover?': boolean }),
  'name?': string,
  'uniqueName?': boolean,
  'zone?': string,
  'spaces?': anything,
  'plugins?': arrayOf(anything),
  'transports?': arrayOf(anything),
  'conflicts?': anything,
  'arbiter?': anything,
  'arbiterKeyFile?': string,
  'arbiterSessionMs?': { ...number, minimum: minSessionMs },
  'observer?': anything,
} satisfies Record<`${keyof OpenOptions}?`, Schema>)

const dayMs = 24 * 60 * 60 * 1000

/** Enough for a host that dozens of nodes join at once. */
const defaultJoinTimeoutMs = 30_000

/**
 * Opens a node in this process. With `listen` or `join`, it joins a fleet. Open it once, share it, and close it on
 * exit. The first start of a node with seeds resolves once the node has the data of its fleet.
 */
export async function openNode(options: OpenOptions): Promise<SkeinNode> {
  const node = await open(options)
  if (options.observer === undefined) warnIfIsolated(node)
  return node
}

/**
 * `warnIfIsolated` waits for this interval twice before it warns, which gives nodes that start together time to find
 * each other. It uses two timers rather than one long one, so that a process that is suspended during the first wait
 * still has the second wait to connect.
 */
const isolationCheckMs = 1_000

/**
 * Emits a process warning if the node has not connected to any peer after a while. Without the warning, the application
 * could mistake an isolated node for a fleet without data. Not called for a node with an observer, which receives
 * events instead.
 */
function warnIfIsolated(node: SkeinNode): void {
  if (node.status().unreachableSeeds.length === 0) return
  const warn = (): void => {
    const { state, unreachableSeeds } = node.status()
    if (state === 'closed' || node.peers.hasConnected) return
    for (const { address, reason } of unreachableSeeds) {
      const message = `this node has not connected to any peer yet, and keeps retrying. ${address}: ${reason}`
      process.emitWarning(message, 'SkeinWarning', 'replication_timeout')
    }
  }
  setTimeout(() => setTimeout(warn, isolationCheckMs).unref(), isolationCheckMs).unref()
}

async function open(options: OpenOptions): Promise<SkeinNode> {
  if (typeof options !== 'object' || options === null)
    throw invalid('options must be an object with dir or memory: true')
  check(openOptionsSchema, options, 'openNode')
  const {
    dir: named,
    memory = false,
    agent,
    onCorruption = 'fail',
    cacheBytes = 32 * 1024 * 1024,
    joinTimeoutMs = defaultJoinTimeoutMs,
  } = options
  if ((named === undefined) === !memory) throw invalid('exactly one of dir and memory: true must be set')
  // Resolve the path now, because the application may change its working directory while the node is open.
  const dir = named && resolve(named)
  if (agent !== undefined) checkName(agent, 'agent name', limits.agentBytes)
  if (memory && options.uniqueName === true) throw invalid('uniqueName requires a dir')
  const { durability = memory ? 'memory' : 'disk' } = options
  if (memory && durability !== 'memory')
    throw invalid(`durability ${durability} requires a dir, and cannot be used with memory: true`)
  const { auditMs, tasksMs, ...retention } = { retentionMs: dayMs, ...options.log }
  if (memory) retention.retentionBytes ??= minRetentionBytes
  const joinToken = options.joinToken === undefined ? undefined : parseJoinToken(options.joinToken)
  const networking = networkingOf(options)
  const { arbiterSessionMs: sessionMs } = options
  const arbiter = await arbiterOf(options)
  const plugins = checkPlugins(options.plugins ?? [])
  const conflictEndpoints = await loadEndpoints(options.conflicts, plugins)
  let opened: SkeinNode | undefined
  const whenOpened = Promise.withResolvers<SkeinNode>()
  const store = dir === undefined ? openMemoryStore() : await openDataDir(dir, onCorruption, networking !== undefined)
  try {
    // Opening the store has locked the directory and confirmed that it holds a Skein store, so it is now safe to create
    // an identity key there.
    const identity = dir === undefined ? ephemeralIdentity() : await openIdentity(dir, readNodeId(store))
    const admission = joinToken && new Admission(joinToken, identity, dir)
    await admission?.load(hasJoinedBefore(store))
    const isDetached = isRestored(store) && listOf('join', options.join).length === 0
    const discovery: DiscoveryHooks = {
      // The transports start before the node does, so a discovery may have to wait for it.
      found: (node, address) =>
        void whenOpened.promise.then(({ driver }) =>
          driver.feed({ kind: 'discovered', node: node as NodeId, address }),
        ),
      isAlive: (node) => opened?.machine.membership.member(node as NodeId)?.state === 'alive',
    }
    const id = identity.node
    const observer =
      options.observer &&
      isolateObserver(typeof options.observer === 'function' ? options.observer(id) : options.observer)
    const network = await networking?.({
      identity,
      admission,
      discovery: isDetached ? undefined : discovery,
      onEvent: observer?.transportEvent?.bind(observer),
    })
    opened = await openComposed({
      store,
      node: id,
      agent: agent ?? (networking === undefined ? 'local' : `local-${id}`),
      durability,
      retention,
      ...(auditMs !== undefined && { auditMs }),
      ...(tasksMs !== undefined && { tasksMs }),
      cacheBytes,
      documentCacheBytes: options.documentCacheBytes,
      documentBytes: options.documentBytes,
      // Ids are never derived from stored state, because a restored or cloned disk would then repeat the ids of the
      // original.
      randomId: () => randomBytes(8).toString('hex'),
      now: Date.now,
      ...(options.name !== undefined && { name: checkNodeName(options.name) }),
      release: ownVersion(),
      ...(network && { network }),
      ...(conflictEndpoints && { conflictEndpoints }),
      plugins,
      ...(arbiter && { arbiter }),
      ...(sessionMs !== undefined && { sessionMs }),
      ...(observer && { observer }),
    })
    whenOpened.resolve(opened)
    if (joinTimeoutMs > 0) await opened.firstCatchUp.whenJoinedOrStalled(joinTimeoutMs)
    if (dir === undefined && opened.hasSeeds) await awaitWriterName(opened)
    if (dir !== undefined) {
      const { writeOwner } = await import('../node/storage/data-dir-files.ts')
      writeOwner(dir, { pid: process.pid, since: new Date().toISOString() })
    }
    return opened
  } catch (error) {
    await (opened ?? store).close().catch(() => undefined)
    throw error
  }
}

/** How long a diskless node waits for a writer name and its history. */
const nameWaitMs = 3_000
const pollIntervalMs = 5

/**
 * Gives a diskless node the time to lease a writer name from a host. If the application writes before the node has one,
 * the node adds an origin of its own to the space.
 */
export async function awaitWriterName({ machine }: SkeinNode): Promise<void> {
  const isPending = (): boolean => machine.names.borrower?.isPending === true
  for (let pollsLeft = nameWaitMs / pollIntervalMs; pollsLeft > 0 && isPending(); pollsLeft--)
    await sleep(pollIntervalMs)
}

/**
 * Opens the store, and records this process as the directory's owner, so that another process that finds it locked can
 * identify this one.
 */
async function openDataDir(dir: string, onCorruption: 'fail' | 'quarantine', hasPeers: boolean): Promise<Store> {
  // Loaded lazily: short-lived applications have no directory, and should not pay for the import.
  const { openLevelStore } = await import('../store/level.ts')
  const { readOwner, removeOwner, writeOwner } = await import('../node/storage/data-dir-files.ts')
  const store = await openLevelStore({ dir, onCorruption, hasPeers }).catch((error: unknown) => {
    const owner = error instanceof SkeinError && error.code === 'store_locked' ? readOwner(dir) : undefined
    if (owner === undefined) throw error
    const message = `${dir} is open in process ${owner.pid} since ${owner.since}`
    throw new SkeinError('store_locked', message, { dir, pid: owner.pid }, error)
  })
  writeOwner(dir, { pid: process.pid, since: new Date().toISOString(), isOpening: true })
  const close = store.close.bind(store)
  store.close = () => {
    // Remove the owner file first, while this process still holds the directory lock. Closing the store releases the
    // lock, and another process may then write its own owner file.
    removeOwner(dir)
    return close()
  }
  return store
}

/**
 * Wraps an observer so that an exception in one of its callbacks cannot interrupt a commit or a step of the state
 * machine. The exception is rethrown afterwards, as an uncaught exception.
 */
function isolateObserver(observer: Observer): Observer {
  const calls = new Map<string | symbol, unknown>()
  const safe = (call: (...args: unknown[]) => void, ...args: unknown[]): void => {
    try {
      call.apply(observer, args)
    } catch (error) {
      queueMicrotask(() => {
        throw error
      })
    }
  }
  return new Proxy(observer, {
    get(_, name) {
      if (!calls.has(name)) {
        const call = observer[name as keyof Observer] as ((...args: unknown[]) => void) | undefined
        calls.set(name, call && safe.bind(undefined, call))
      }
      return calls.get(name)
    },
  })
}

async function arbiterOf({ arbiter, arbiterKeyFile: keyFile }: OpenOptions): Promise<ArbiterSource | undefined> {
  if (arbiter === undefined) return undefined
  if (typeof arbiter !== 'string') {
    const isArbiter = typeof arbiter?.read === 'function' && typeof arbiter.write === 'function'
    if (!isArbiter) throw invalid('arbiter must be a URL, or an object with read and write methods')
    return { name: 'the arbiter of this program', open: () => arbiter }
  }
  const { openExternalArbiter, parseArbiterUrl } = await import('../tasks/driver/arbiter/url.ts')
  try {
    const location = parseArbiterUrl(arbiter)
    if (location.kind === 'node') return { name: location.name, open: (memberArbiter) => memberArbiter(location.node) }
    return { name: location.name, open: () => openExternalArbiter(location, { environment: process.env, keyFile }) }
  } catch (error) {
    throw invalid(`arbiter: ${(error as Error).message}`)
  }
}

function checkNodeName(name: string): string {
  const isName = name !== '' && name.isWellFormed() && !/\p{Cc}/u.test(name)
  if (!isName || utf8Length(name) > limits.nodeNameBytes)
    throw invalid(`name must be a string of 1 to ${limits.nodeNameBytes} bytes without control characters`)
  return name
}

type DiscoveryHooks = Omit<NonNullable<Libp2pTransportOptions['discover']>, 'name'>

/**
 * Returns a function that opens the network once the node's identity is known. Undefined for a node without a network.
 */
function networkingOf(options: OpenOptions): ((owner: TransportOwner) => Promise<NetworkConfig>) | undefined {
  // Custom transports define their own address syntax.
  const join = listOf('join', options.join).map((at) =>
    options.transports === undefined && isPlain(at) ? plainAddress(at, options.transport) : at,
  )
  const addresses = (name: 'listen' | 'advertise', fallback?: string): readonly string[] =>
    listOf(name, options[name] ?? fallback).map((at) => (isPlain(at) ? plainAddress(at, options.transport) : at))
  const advertise = addresses('advertise')
  const { fleet = 'default', zone = '', spaces = 'all', transports, transport = 'ws' } = options
  const isMounted = options.libp2p?.node !== undefined
  // Validate the addresses now. An invalid address would otherwise be retried forever without an error, by this node or
  // by the members that learn the address from it.
  for (const address of transports === undefined ? [...join.filter((at) => !isDnsAddress(at)), ...advertise] : []) {
    if (!isMultiaddress(address)) parseWsAddress(address)
    // The application's libp2p node may have any transport, so the plugin validates the addresses for it.
    else if (!isMounted) parseMultiaddress(address)
  }
  const dialsWs = join.some((address) => kindOf(address, transport) === 'ws')
  // If `listen` is not set and there is no join token, listen on a loopback address by default. Two nodes that only dial
  // could never connect to each other, and a fleet without a token is confined to one host anyway.
  const isLocal = options.joinToken === undefined && dialsWs
  const listen = addresses('listen', isLocal ? 'ws://127.0.0.1:0' : undefined)
  for (const [name, text] of Object.entries({ fleet, zone })) {
    if (!text.isWellFormed()) throw invalid(`${name} must not contain a lone surrogate`)
  }
  if (utf8Length(zone) > limits.zoneBytes) throw invalid(`zone must be at most ${limits.zoneBytes} bytes`)
  const names = spaces === 'all' ? ['*'] : [...listOf('spaces', spaces), revocationSpace]
  if (transports !== undefined) checkCustomTransports(options)
  if (isMounted) checkMountOptions(options, listen)
  const needsLibp2p = isMounted || options.libp2p?.discover === true
  // The node has no network only if none of the network options is set. `listen: []` counts as set: such a node does
  // not listen, but still dials the peers that it remembers.
  if (options.listen === undefined && join.length === 0 && transports === undefined && !needsLibp2p) {
    return undefined
  }
  const holds = (space: string): boolean => matchesSpacePattern(names, space)
  const base = {
    zone,
    fleet: fleetIdOf(fleet),
    holds,
    spaces: names,
    countNodesAt: async (address: string) => (await import('../transport/dns.ts')).countNodesAt(address),
    isDiskless: options.dir === undefined,
    hasUniqueName: options.uniqueName === true,
  }
  return async (owner) => ({
    ...base,
    join,
    admission: owner.admission,
    transports: transports ?? (await openTransports({ listen, join, advertise, ...owner }, options)),
  })
}

/** Rejects the options that only the built-in transports use. A join token, above all, would keep no peer out. */
function checkCustomTransports(options: OpenOptions): void {
  for (const name of ['joinToken', 'listen', 'advertise', 'transport', 'libp2p'] as const) {
    if (options[name] === undefined) continue
    throw invalid(`${name} cannot be used with transports, which must listen and authenticate peers themselves`)
  }
}

/** Rejects the options that only apply to a libp2p node that Skein creates. */
function checkMountOptions({ libp2p }: OpenOptions, listen: readonly string[]): void {
  if (libp2p?.node?.status !== 'started')
    throw invalid('libp2p.node must be a started node, as createLibp2p returns it')
  if (libp2p.relay === true)
    throw invalid('libp2p.relay cannot be used with libp2p.node: add circuitRelayServer() to that node')
  const address = listen.find(isMultiaddress)
  if (address !== undefined)
    throw invalid(`listen cannot have ${address} with libp2p.node: make that node listen on it`)
}

function checkPlugins(plugins: readonly NodePlugin[]): readonly NodePlugin[] {
  const names = new Set<string>()
  for (const plugin of plugins) {
    if (typeof plugin === 'function') throw invalid(`plugins must be objects: call ${(plugin as NodePlugin).name}()`)
    if (typeof plugin?.name !== 'string') throw invalid('plugins must be objects with a name')
    if (names.has(plugin.name)) throw invalid(`the plugin ${plugin.name} is listed twice`)
    names.add(plugin.name)
  }
  return plugins
}

/** Reports whether an address is a bare `host:port`, as the command line accepts. */
function isPlain(address: string): boolean {
  return /^(?:\[[^\]]+\]|[^/:[\]]+):\d{1,5}$/.test(address)
}

function plainAddress(address: string, transport: TransportKind | undefined): string {
  const at = address.lastIndexOf(':')
  const host = address.slice(0, at).replace(/^\[|\]$/g, '')
  if (transport === 'libp2p') return multiaddressText(host, Number(address.slice(at + 1)))
  return `ws://${address}`
}

/** What a transport needs of the node that it serves. */
interface TransportOwner {
  readonly identity: Identity
  readonly admission: Admission | undefined
  /** Undefined if the node must not look for members. */
  readonly discovery: DiscoveryHooks | undefined
  readonly onEvent: ((event: TransportEvent) => void) | undefined
}

interface TransportSetup extends TransportOwner {
  readonly listen: readonly string[]
  readonly join: readonly string[]
  readonly advertise: readonly string[]
}

type TransportKind = NonNullable<OpenOptions['transport']>

/** Returns the transport kind for an address. A name such as `dns:host:7400` uses `defaultKind`. */
function kindOf(address: string, defaultKind: TransportKind): TransportKind {
  if (isDnsAddress(address)) return defaultKind
  return isMultiaddress(address) ? 'libp2p' : 'ws'
}

/** Opens a transport for each kind of address in use, in the order of `listen`. There is always one for `ws`. */
async function openTransports(
  { listen, join, advertise, ...more }: TransportSetup,
  options: OpenOptions,
): Promise<Transport[]> {
  const { transport, libp2p, plugins = [] } = options
  const defaultKind = transport ?? 'ws'
  const kinds = new Set([...listen, ...join].map((address) => kindOf(address, defaultKind)))
  if (transport !== undefined) kinds.add(defaultKind)
  if (libp2p?.node !== undefined || libp2p?.discover === true || libp2p?.relay === true) kinds.add('libp2p')
  // Always open a ws transport. Members that only use ws cannot dial a node that listens over libp2p, so that node must
  // be able to dial them.
  kinds.add('ws')
  const { withDnsAddresses } = await import('../transport/dns.ts')
  const opened: Transport[] = []
  for (const kind of kinds) {
    const addresses = {
      listen: listen.filter((address) => kindOf(address, defaultKind) === kind),
      advertise: advertise.filter((address) => kindOf(address, defaultKind) === kind),
    }
    const base =
      kind === 'ws'
        ? await openWs({ ...more, join, ...addresses })
        : await openLibp2p({ ...more, join, ...addresses }, options)
    const wrapped = plugins.reduce((inner, plugin) => plugin.wrapTransport?.(inner) ?? inner, base)
    opened.push(kind === defaultKind ? withDnsAddresses(wrapped, kind) : wrapped)
  }
  return opened
}

async function openWs({ listen, advertise, admission, onEvent }: TransportSetup): Promise<Transport> {
  const { openWsTransport } = await import('../transport/ws.ts')
  return openWsTransport({
    listen,
    ...(advertise.length > 0 && { advertise }),
    admission,
    ...(onEvent && { onEvent }),
  })
}

async function openLibp2p(
  { listen, join, advertise, admission, identity, discovery, onEvent }: TransportSetup,
  { plugins = [], libp2p = {}, fleet = 'default' }: OpenOptions,
): Promise<Transport> {
  const plugin = plugins.find((candidate) => candidate.openLibp2p !== undefined)
  if (plugin?.openLibp2p === undefined) {
    const message =
      `libp2p requires its plugin. Run: ${libp2pInstallCommand()}\n` +
      "Then add `import { libp2pPlugin } from 'skein-libp2p'`, and pass `plugins: [libp2pPlugin]` to openNode"
    throw new SkeinError('misconfigured', message, { transport: 'libp2p' })
  }
  const { node, relay = false, discover = node !== undefined } = libp2p
  return plugin.openLibp2p({
    ...(node && { node }),
    listen,
    join: join.filter(isMultiaddress),
    ...(advertise.length > 0 && { advertise }),
    admission,
    identity,
    relay,
    ...(discover && discovery && { discover: { name: `_skein-${fleetIdOf(fleet)}._udp.local`, ...discovery } }),
    ...(onEvent && { onEvent }),
  })
}

/**
 * The id of a fleet in the handshake. It is not secret, and only keeps nodes from joining the wrong fleet by mistake.
 */
export function fleetIdOf(name: string): string {
  return createHash('sha256').update(`skein fleet ${name}`).digest('hex').slice(0, 16)
}

function listOf(name: string, value: string | readonly string[] | undefined): readonly string[] {
  if (value === undefined) return []
  const list = typeof value === 'string' ? [value] : value
  if (Array.isArray(list) && list.every((item) => typeof item === 'string' && item !== '')) return list as string[]
  throw invalid(`${name} must be a non-empty string or an array of them`)
}

function invalid(message: string): SkeinError {
  return new SkeinError('invalid_argument', `openNode: ${message}`)
}
