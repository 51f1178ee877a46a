/** Opens a node in this process. Only this file and the command line choose the store and the transports. */
import { nodeOfStore } from '../storage/node-of-store.ts'
import type { Observer } from '../observer-callbacks.ts'
import type { Durability } from '../../base/rows.ts'
import { createHash, randomBytes } from 'node:crypto'
import { resolve } from 'node:path'
import { utf8Length } from '../../base/bytes.ts'
import { SkeinError } from '../../base/errors.ts'
import { anything, check, listOf as arrayOf, number, object, oneOf, string, boolean } from '../../base/schema.ts'
import type { Schema } from '../../base/schema.ts'
import type { Retention } from '../../replica/prune.ts'
import { SkeinNode } from '../node.ts'
import { matchesSpacePattern, type NetworkConfig } from '../node-config.ts'
import type { ArbiterSource } from '../fleet/checked-arbiter.ts'
import { RegisteredRules, type CustomRule } from '../conflicts/custom-rules.ts'
import { dropOwner, noteOwner, ownerOf } from '../storage/data-dir.ts'
import { isLoopback } from '../../base/loopback.ts'
import { parseFleetKeys } from '../security/fleet-key.ts'
import { ephemeralIdentity, openIdentity } from '../security/identity.ts'
import { checkName } from '../../crdt/handles/settings.ts'
import { ownVersion } from '../version.ts'
import { endpointsOf, type WorkflowOptions } from '../conflicts/job-options.ts'
import { loadLibp2p, products, type ProductOptions } from '../../products.ts'
import { limits } from '../../base/limits.ts'
import { openMemoryStore } from '../../store/memory-store.ts'
import type { Store } from '../../store/store.ts'
import { isDnsAddress, withDnsAddresses } from '../../transport/names.ts'
import { parseWsAddress } from '../../transport/address.ts'
import { isMultiaddress, multiaddressText, parseMultiaddress } from '../../transport/multiaddress.ts'
import type { Identity, Transport, TransportEvent } from '../../transport/transport.ts'
import type { Arbiter } from '../arbiter/arbiter.ts'
import { openPlace, placeOfArbiter } from '../arbiter/place.ts'
import { storageArbiter } from '../arbiter/storage.ts'
import { bucketAt, placeOfBucket, storageAt, type Variables } from '../../transport/storage/place.ts'
import { openBucketTransport } from '../../transport/bucket/transport.ts'
import type { BucketStoreOptions } from '../../transport/bucket/store.ts'
import type { WsTls } from '../../transport/ws.ts'
import type { NodeId } from '../../wire/frame.ts'

export interface OpenOptions extends ProductOptions {
  /** The data directory. It is created if it does not exist. */
  readonly dir?: string
  /** Keeps nothing on disk. Use instead of `dir`. */
  readonly memory?: boolean
  /**
   * The agent for writes that do not specify one. The default is `local`, followed in a fleet by the node id, because
   * agents with the same name share their claims.
   */
  readonly agent?: string
  /**
   * The durability of writes that do not specify one. The default is `disk`, or `memory` for a node without a
   * directory.
   */
  readonly durability?: Durability
  /**
   * Log retention, by age and by size per space. The default is one day and 64 MiB. `auditMs` is the retention of the
   * audit log, which by default keeps its newest 500,000 lines. `tasksMs` is the retention of finished tasks, 30 days
   * by default; those with a receipt are kept for ten years.
   */
  readonly log?: Partial<Retention> & { readonly auditMs?: number; readonly tasksMs?: number }
  /** Memory for the cache of entries, for all spaces together. */
  readonly cacheBytes?: number
  /** What to do with a corrupt directory: refuse to open it, or quarantine it and start with an empty one. */
  readonly onDamage?: 'refuse' | 'set-aside'
  /**
   * Where other nodes can dial this one: `ws://127.0.0.1:7400`, or over libp2p `/ip4/127.0.0.1/tcp/7400`. Port 0 picks
   * a free port. If there are addresses of both kinds, the first is advertised. By default, a node that joins others
   * without a fleet key listens on a free port of 127.0.0.1; with `[]` it does not listen.
   */
  readonly listen?: string | readonly string[]
  /**
   * The addresses that other nodes use for this one, if they differ from `listen`: with a host name, or a mapped port, such as `host-a:7400`.
   */
  readonly advertise?: string | readonly string[]
  /**
   * A bucket through which this node exchanges changes with all other nodes that use it: `s3://bucket/prefix`, or
   * `git:origin` for a remote of the clone in which the application runs. Without a `dir`, it implies `memory: true`.
   */
  readonly bucket?: string
  /**
   * Returns the bucket's credentials, for roles whose keys rotate. By default they are read from `AWS_ACCESS_KEY_ID`
   * and related environment variables.
   */
  readonly credentials?: () => Promise<Credentials> | Credentials
  /** Nodes to contact first. This node learns of the other members from them, and remembers their addresses. */
  readonly join?: string | readonly string[]
  /**
   * Waits until this node and the other members have each other's changes, as `node.synced()` does, for this many
   * milliseconds, or 10 s if `true`. On timeout, `openNode` closes the node and rejects with `not_reached`. Requires
   * `join` or `bucket`.
   */
  readonly synced?: boolean | number
  /** The name of the fleet, which must be the same on all its nodes. Nodes of other fleets are rejected. */
  readonly fleet?: string
  /**
   * The secret key that the nodes of a fleet share. Without one, a node connects only to nodes on this host. If there
   * are several, all are accepted and the first is preferred, which allows key rotation.
   */
  readonly fleetKey?: string | readonly string[]
  /** Certificates for `wss:` addresses, as PEM. */
  readonly tls?: WsTls
  /**
   * The protocol to use if no address determines it. Addresses that start with a slash always use libp2p, and others
   * `ws`.
   */
  readonly transport?: 'ws' | 'libp2p'
  /**
   * `relay`: other members can be reached through this node. `discover`: looks for nodes on the local network by mDNS.
   * Both use libp2p.
   */
  readonly libp2p?: { readonly relay?: boolean; readonly discover?: boolean }
  /** The node's display name: its host name by default. */
  readonly name?: string
  /** The location of the node, such as a rack or a data centre. There are fewer links between zones. */
  readonly zone?: string
  /**
   * Which spaces of other nodes this one replicates: all, or those with these names. `runs-*` matches all names with
   * that prefix.
   */
  readonly spaces?: 'all' | readonly string[]
  /**
   * The members for which logs are retained until they have caught up: `auto` for every member ever connected, `manual`
   * for those that an operator adds.
   */
  readonly roster?: 'auto' | 'manual'
  /** Transports of your own. They replace the built-in ones. */
  readonly transports?: readonly Transport[]
  /**
   * The targets that are notified of conflicts, the resolvers that propose decisions, and the actions that undo
   * effects.
   */
  readonly conflicts?: WorkflowOptions
  /**
   * Decides which node may run an exclusive task: `s3://bucket/prefix`, `git:origin`, `postgres://user@host/database`,
   * `node:` followed by a node id, or storage of your own. All nodes of the fleet must use the same one. The default is
   * the `bucket`, if there is one.
   */
  readonly arbiter?: string | Arbiter
  /**
   * A file with the arbiter's credentials, as lines such as `AWS_ACCESS_KEY_ID=…` or `PGPASSWORD=…`. By default they
   * are read from the environment.
   */
  readonly arbiterKeyFile?: string
  /**
   * How long an unreachable node keeps its exclusive tasks: 60,000 by default, or 600,000 with a git remote. Must be
   * the same on all nodes.
   */
  readonly arbiterSessionMs?: number
  /** The functions of rules of kind `custom`. A rule refers to one by name and version. */
  readonly customRules?: readonly CustomRule[]
  /** Callbacks for logs and metrics, or a function that returns them for the id of the node. */
  readonly observer?: Observer | ((node: string) => Observer)
  /** Called when a connection between nodes is rejected or ends with an error. */
  readonly tell?: (event: TransportEvent) => void
}

/** Credentials in the shape that the AWS SDK returns. */
interface Credentials {
  readonly accessKeyId: string
  readonly secretAccessKey: string
  readonly sessionToken?: string
}

/** Untuned: a few times an arbiter's response time. Only tests need a session this short. */
const minSessionMs = 1_000

const amount = { ...number, minimum: 0 }
/** Validates only the shape. Constraints that depend on other options or on the environment are checked below. */
const coreOptions = {
  'dir?': { ...string, minLength: 1 },
  'memory?': boolean,
  'agent?': string,
  'durability?': oneOf(['memory', 'os', 'disk']),
  'log?': object({ 'keepMs?': amount, 'keepBytes?': amount, 'auditMs?': amount, 'tasksMs?': amount }),
  'cacheBytes?': amount,
  'onDamage?': oneOf(['refuse', 'set-aside']),
  'listen?': anything,
  'advertise?': anything,
  'bucket?': string,
  'credentials?': anything,
  'join?': anything,
  'synced?': anything,
  'fleet?': string,
  'fleetKey?': anything,
  'tls?': anything,
  'transport?': oneOf(['ws', 'libp2p']),
  'libp2p?': object({ 'relay?': boolean, 'discover?': boolean }),
  'name?': string,
  'zone?': string,
  'spaces?': anything,
  'roster?': oneOf(['auto', 'manual']),
  'transports?': arrayOf(anything),
  'conflicts?': anything,
  'arbiter?': anything,
  'arbiterKeyFile?': string,
  'arbiterSessionMs?': { ...number, minimum: minSessionMs },
  'customRules?': arrayOf(anything),
  'observer?': anything,
  'tell?': anything,
} satisfies Record<`${Exclude<keyof OpenOptions, keyof ProductOptions>}?`, Schema>
const pluginOptions = products.flatMap((plugin): readonly string[] => ('part' in plugin ? plugin.part.options : []))
export const openOptionsSchema = object({
  ...coreOptions,
  ...Object.fromEntries(pluginOptions.map((name) => [`${name}?`, anything])),
})

const dayMs = 24 * 60 * 60 * 1000

/**
 * A node that holds exclusive tasks writes to the arbiter four times per session, and a git remote accepts only a low
 * rate of pushes.
 */
const remoteSessionMs = 600_000
/** Untuned: a host name label has at most 63 bytes. */
const maxNameBytes = 64

/** Opens a node in this process. With `listen` or `join` it is part of a fleet. Open it once, share it, and close it at the end. */
export async function openNode(options: OpenOptions): Promise<SkeinNode> {
  const node = await open(options)
  const { synced = false, observer } = options
  if (synced === false) {
    if (observer === undefined) warnIfIsolated(node)
    return node
  }
  try {
    await node.synced(synced === true ? {} : { timeoutMs: synced })
    return node
  } catch (error) {
    await node.close()
    throw error
  }
}

/**
 * Half the time that nodes starting together need to find each other. Untuned. It is awaited twice, so that one half
 * remains after this process has been paused.
 */
const unreachedMs = 1_000

/**
 * Warns if the node has not connected to any other after a while, since it then runs alone, which looks like an empty
 * fleet. A node with an observer gets events instead.
 */
function warnIfIsolated(node: SkeinNode): void {
  if (node.status().unreached.length === 0) return
  const warn = (): void => {
    const { state, unreached } = node.status()
    if (state === 'closed' || node.peers.list().some((peer) => peer.state !== 'unknown')) return
    for (const { address, why } of unreached) {
      const message = `this node has met no other yet. ${address}: ${why}. It is tried again from time to time.`
      process.emitWarning(message, 'SkeinWarning', 'not_reached')
    }
  }
  setTimeout(() => setTimeout(warn, unreachedMs).unref(), unreachedMs).unref()
}

async function open(options: OpenOptions): Promise<SkeinNode> {
  if (typeof options !== 'object' || options === null) throw invalid('give an object with a dir, or memory: true')
  check(openOptionsSchema, options, 'openNode')
  const {
    bucket,
    dir: named,
    memory = named === undefined && bucket !== undefined,
    agent,
    onDamage = 'refuse',
    cacheBytes = 32 * 1024 * 1024,
  } = options
  if ((named === undefined) === !memory) throw invalid('give a dir, or memory: true')
  // The application may change its working directory while the node is open.
  const dir = named && resolve(named)
  if (agent !== undefined) checkName(agent, 'agent name', limits.agentBytes)
  const { durability = memory ? 'memory' : 'disk' } = options
  if (memory && durability !== 'memory') throw invalid(`with memory: true nothing is kept at durability ${durability}`)
  const { auditMs, tasksMs, ...retention } = { keepMs: dayMs, keepBytes: 64 * 1024 * 1024, ...options.log }
  const fleetKeys = parseFleetKeys(listOf('fleetKey', options.fleetKey))
  const bucketStore = bucketOf(options, fleetKeys)
  const networking = networkingOf(options, fleetKeys, bucketStore)
  const { synced = false, join = [] } = options
  if (typeof synced !== 'boolean' && !(typeof synced === 'number' && synced > 0)) {
    throw invalid('synced is true, or a number of milliseconds')
  }
  if (synced !== false && join.length === 0 && bucket === undefined) {
    throw invalid('synced waits for the nodes of join, and there are none')
  }
  const workflow = options.conflicts && endpointsOf(options.conflicts)
  const { observer, customRules = [] } = options
  const arbiter = arbiterOf(options, bucketStore)
  const isRemote = arbiter?.name.startsWith('git:') === true
  const { arbiterSessionMs: sessionMs = isRemote ? remoteSessionMs : undefined } = options
  const custom = new RegisteredRules(customRules)
  const parts = await Promise.all(products.flatMap((plugin) => ('part' in plugin ? plugin.part.make(options) : [])))
  let opened: SkeinNode | undefined
  const store = dir === undefined ? openMemoryStore() : await openDataDir(dir, onDamage, networking !== undefined)
  try {
    // By now the store is locked and known to be a Skein store, so a key may be created in its directory.
    const identity = dir === undefined ? ephemeralIdentity() : await openIdentity(dir, nodeOfStore(store))
    const network = await networking?.(identity, (node, address) =>
      opened?.network.feed({ kind: 'found', node, address }),
    )
    const id = network?.name ?? identity.node
    opened = await SkeinNode.open({
      store,
      node: id,
      agent: agent ?? (networking === undefined ? 'local' : `local-${identity.node}`),
      durability,
      retention,
      ...(auditMs !== undefined && { auditMs }),
      ...(tasksMs !== undefined && { tasksMs }),
      cacheBytes,
      // Random at every open, and never taken from the disk, because a disk that was restored or cloned looks like the
      // original.
      fresh: () => randomBytes(8).toString('hex'),
      now: Date.now,
      custom,
      ...(options.name !== undefined && { name: checkNodeName(options.name) }),
      release: ownVersion(),
      ...(network && { network }),
      ...(workflow && { workflow }),
      parts,
      ...(arbiter && { arbiter }),
      ...(sessionMs !== undefined && { sessionMs }),
      ...(observer && { observer: isolateObserver(typeof observer === 'function' ? observer(id) : observer) }),
    })
    if (network?.name !== undefined) await continueAs(opened, network.name)
    if (dir !== undefined) noteOwner(dir, { pid: process.pid, since: new Date().toISOString() })
    return opened
  } catch (error) {
    await store.close()
    throw error
  }
}

/** Untuned: long enough to receive a gigabyte. */
const historyMs = 60_000

/**
 * Resumes the origin of an inherited name, once everything written under it has arrived. Otherwise this node becomes an
 * additional writer in each space.
 */
async function continueAs(node: SkeinNode, name: string): Promise<void> {
  const isSynced = await node.synced({ timeoutMs: historyMs }).then(
    () => true,
    () => false,
  )
  if (isSynced) node.network.feed({ kind: 'incarnation', incarnation: name })
}

/**
 * Opens the store, and records this process as the directory's owner, so that another process that finds it locked can
 * identify this one.
 */
async function openDataDir(dir: string, onDamage: 'refuse' | 'set-aside', hasPeers: boolean): Promise<Store> {
  // Loaded lazily: short-lived applications have no directory, and should not pay for the import.
  const { openLevelStore } = await import('../../store/level.ts')
  const store = await openLevelStore({ dir, onDamage, hasPeers }).catch((error: unknown) => {
    const owner = error instanceof SkeinError && error.code === 'store_locked' ? ownerOf(dir) : undefined
    if (owner === undefined) throw error
    const message = `${dir} is open in process ${owner.pid} since ${owner.since}`
    throw new SkeinError('store_locked', message, { dir, pid: owner.pid }, error)
  })
  noteOwner(dir, { pid: process.pid, since: new Date().toISOString(), isOpening: true })
  const close = store.close.bind(store)
  store.close = () => {
    // Remove the owner file before releasing the lock. Afterwards it may belong to another process.
    dropOwner(dir)
    return close()
  }
  return store
}

/** Rethrows errors of an observer after the current work, as uncaught exceptions. They must not interrupt a commit or a step. */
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

function arbiterOf(
  { arbiter, arbiterKeyFile: keyFile }: OpenOptions,
  bucket: BucketStoreOptions | undefined,
): ArbiterSource | undefined {
  if (arbiter === undefined) {
    if (bucket === undefined) return undefined
    const { name, storage } = bucket
    return { name, isFleetBucket: true, open: () => storageArbiter(storage, 'arbiter/') }
  }
  if (typeof arbiter !== 'string') {
    const isArbiter = typeof arbiter?.read === 'function' && typeof arbiter.write === 'function'
    if (!isArbiter) throw invalid('arbiter is an address, or an object with read and write')
    return { name: 'the arbiter of this program', open: () => arbiter }
  }
  try {
    const location = placeOfArbiter(arbiter)
    if (location.kind === 'node') return { name: location.name, open: (memberArbiter) => memberArbiter(location.node) }
    return { name: location.name, open: () => openPlace(location, { environment: process.env, keyFile }) }
  } catch (error) {
    throw invalid(`arbiter: ${(error as Error).message}`)
  }
}

function checkNodeName(name: string): string {
  const isName = name !== '' && name.isWellFormed() && !/\p{Cc}/u.test(name)
  if (!isName || utf8Length(name) > maxNameBytes) throw invalid(`name is a text of 1 to ${maxNameBytes} bytes`)
  return name
}

type OnDiscovered = (node: NodeId, address: string) => void

interface Networking extends NetworkConfig {
  /** The name that a bucket-only member inherits from an earlier one. It serves as both the node id and the epoch. */
  readonly name?: string | undefined
}

/**
 * Returns a function that opens the network once the node's identity is known. Undefined for a node without a network.
 */
function networkingOf(
  options: OpenOptions,
  fleetKeys: readonly Uint8Array[],
  bucket: BucketStoreOptions | undefined,
): ((identity: Identity & { readonly node: string }, found: OnDiscovered) => Promise<Networking>) | undefined {
  const join = listOf('join', options.join)
  const addresses = (name: 'listen' | 'advertise', fallback?: string): readonly string[] =>
    listOf(name, options[name] ?? fallback).map((at) => (isPlain(at) ? plainAddress(at, options) : at))
  const advertise = addresses('advertise')
  const { fleet = 'default', zone = '', spaces = 'all', roster = 'auto', transports, transport = 'ws' } = options
  // Validate the addresses now. Otherwise this node, or those that learn an invalid address from it, would retry it
  // forever without an error.
  for (const address of transports === undefined ? [...join.filter((at) => !isDnsAddress(at)), ...advertise] : []) {
    if (isMultiaddress(address)) parseMultiaddress(address)
    else parseWsAddress(address)
  }
  const dialsWs = join.some((address) => kindOf(address, transport) === 'ws')
  // Two nodes that only dial never meet, so listen by default. Without a key, the whole fleet is on this host and can dial a loopback
  // address. A node with certificates may not want connections without them.
  const isLocal = fleetKeys.length === 0 && options.tls === undefined && dialsWs
  const listen = addresses('listen', isLocal ? 'ws://127.0.0.1:0' : undefined)
  for (const [name, text] of Object.entries({ fleet, zone })) {
    if (!text.isWellFormed()) throw invalid(`${name} has half a character`)
  }
  if (utf8Length(zone) > limits.zoneBytes) throw invalid(`zone is longer than ${limits.zoneBytes} bytes`)
  const names = spaces === 'all' ? ['*'] : listOf('spaces', spaces)
  const discovers = options.libp2p?.discover === true
  // With `listen: []` a node still dials the peers that it remembers.
  if (options.listen === undefined && join.length === 0 && transports === undefined && !discovers && !bucket) {
    return undefined
  }
  const holds = (space: string): boolean => matchesSpacePattern(names, space)
  const base = { zone, fleet: fleetIdOf(fleet), roster, holds }
  const { dir, tell } = options
  const common = { fleet: base.fleet, fleetKeys, holds, isHost: dir !== undefined, ...(tell && { tell }) }
  const hasOnlyBucket = dir === undefined && transports === undefined && listen.length + join.length === 0 && !discovers
  return async (identity, found) => {
    if (bucket !== undefined && hasOnlyBucket) {
      const bucketTransport = openBucketTransport({ ...common, ...bucket, member: { id: identity.node as NodeId } })
      return { ...base, transports: [bucketTransport], join: [bucket.name], name: await bucketTransport.takeName() }
    }
    const networkTransports =
      transports ?? (await openTransports({ listen, join, advertise, fleetKeys, identity, found }, options))
    if (bucket === undefined) return { ...base, transports: networkTransports, join }
    const bucketTransport = openBucketTransport({ ...common, ...bucket })
    return { ...base, transports: [...networkTransports, bucketTransport], join: [...join, bucket.name] }
  }
}

function bucketOf(
  { bucket, credentials }: OpenOptions,
  fleetKeys: readonly Uint8Array[],
): BucketStoreOptions | undefined {
  if (bucket === undefined) return undefined
  const missing = (message: string): SkeinError => new SkeinError('bucket_refused', message)
  const keysIn = async (): Promise<Variables> => {
    if (credentials === undefined) return process.env
    const { accessKeyId, secretAccessKey, sessionToken } = await credentials()
    return { AWS_ACCESS_KEY_ID: accessKeyId, AWS_SECRET_ACCESS_KEY: secretAccessKey, AWS_SESSION_TOKEN: sessionToken }
  }
  try {
    const location = placeOfBucket(bucket)
    const keys = { environment: process.env, keysIn, missing }
    const isLocal = location.remote === undefined && isLoopback(new URL(bucketAt(location, keys).url).hostname)
    if (fleetKeys.length === 0 && !isLocal) {
      throw new TypeError('without a fleetKey, everybody who can read the bucket could read all spaces')
    }
    return { name: location.name, storage: storageAt(location, keys), fleetKeys }
  } catch (error) {
    throw invalid(`bucket: ${(error as Error).message}`)
  }
}

/** Reports whether an address is a bare `host:port`, as the command line accepts. */
function isPlain(address: string): boolean {
  return /^(?:\[[^\]]+\]|[^/:[\]]+):\d{1,5}$/.test(address)
}

function plainAddress(address: string, { transport, tls }: OpenOptions): string {
  const at = address.lastIndexOf(':')
  const host = address.slice(0, at).replace(/^\[|\]$/g, '')
  if (transport === 'libp2p') return multiaddressText(host, Number(address.slice(at + 1)))
  return `${tls?.cert === undefined ? 'ws' : 'wss'}://${address}`
}

interface TransportSetup {
  readonly listen: readonly string[]
  readonly join: readonly string[]
  readonly advertise: readonly string[]
  readonly fleetKeys: readonly Uint8Array[]
  readonly identity: Identity
  readonly found: OnDiscovered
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
  const { transport, libp2p } = options
  const defaultKind = transport ?? 'ws'
  const kinds = new Set([...listen, ...join].map((address) => kindOf(address, defaultKind)))
  if (transport !== undefined) kinds.add(defaultKind)
  if (libp2p?.discover === true || libp2p?.relay === true) kinds.add('libp2p')
  // Members that only use ws cannot dial a node that listens over libp2p, so it must be able to dial them.
  kinds.add('ws')
  const opened: Transport[] = []
  for (const kind of kinds) {
    const addresses = {
      listen: listen.filter((address) => kindOf(address, defaultKind) === kind),
      advertise: advertise.filter((address) => kindOf(address, defaultKind) === kind),
    }
    const base =
      kind === 'ws'
        ? await openWs({ ...more, join, ...addresses }, options)
        : await openLibp2p({ ...more, join, ...addresses }, options)
    const scheme = kind === 'ws' && options.tls !== undefined ? 'wss' : kind
    opened.push(kind === defaultKind ? withDnsAddresses(base, scheme) : base)
  }
  return opened
}

async function openWs(
  { listen, advertise, fleetKeys, identity }: TransportSetup,
  { tls, tell }: OpenOptions,
): Promise<Transport> {
  const { openWsTransport } = await import('../../transport/ws.ts')
  return openWsTransport({
    listen,
    ...(advertise.length > 0 && { advertise }),
    ...(fleetKeys.length > 0 && { security: { fleetKeys, identity } }),
    ...(tls && { tls }),
    ...(tell && { tell }),
  })
}

/** Loads libp2p on demand, because it comprises a few hundred packages. */
async function openLibp2p(
  { listen, advertise, fleetKeys, identity, found }: TransportSetup,
  { libp2p = {}, fleet = 'default', tell }: OpenOptions,
): Promise<Transport> {
  const { openLibp2pTransport } = await loadLibp2p().catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_MODULE_NOT_FOUND') throw error
    const message = `libp2p is not installed. Install the package skein-libp2p ${ownVersion()} beside skein`
    throw new SkeinError('transport_missing', message, { transport: 'libp2p' }, error)
  })
  return openLibp2pTransport({
    listen,
    ...(advertise.length > 0 && { advertise }),
    fleetKeys,
    identity,
    relay: libp2p.relay === true,
    ...(libp2p.discover === true && {
      discover: {
        name: `_skein-${fleetIdOf(fleet)}._udp.local`,
        found: (node: string, address: string) => found(node as NodeId, address),
      },
    }),
    ...(tell && { tell }),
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
  throw invalid(`${name} is a text or a list of texts`)
}

function invalid(message: string): SkeinError {
  return new SkeinError('invalid_argument', `openNode: ${message}`)
}
