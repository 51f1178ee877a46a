/**
 * The composition root of the daemon: the only place that picks a store, a transport and an HTTP server, and connects a node to
 * them. It starts settings, directory, node, transport and HTTP in this order, then reports that it is ready. A stop runs in
 * reverse and loses no acknowledged write: first it closes all listeners, then it writes the pending changes to disk.
 */
import { isLoopback } from '../../../src/base/loopback.ts'
import { countText } from '../../../src/base/readable.ts'
import { rmSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../../src/base/errors.ts'
import type { CustomRule } from '../../../src/node/conflicts/custom-rules.ts'
import { endpointText, type EndpointAt } from '../config-values.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/http.ts'
import type { Deadlines } from '../../../src/service/service.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { parseFleetKey } from '../../../src/node/security/fleet-key.ts'
import type { NoticeBody } from '../../../src/node/conflicts/workflow-driver.ts'
import type { CommandOptions, WebhookOptions, WorkflowOptions } from '../../../src/node/conflicts/job-options.ts'
import { answersIn, holdingsIn, refusalsIn, requestsIn, troublesIn } from './counts.ts'
import { gaugesOf, observerOf, transportEventsIn } from '../observe/observer.ts'
import { rights } from '../../../src/service/access-rights.ts'
import { TokenStore, metricsToken } from '../../../src/service/tokens.ts'
import { nameNode, openLog, type Loggers } from '../observe/log.ts'
import { openMetrics, type Metrics } from '../observe/metrics.ts'
import { openTracing } from '../observe/trace.ts'
import { openNode, type OpenOptions } from '../../../src/node/open/open.ts'
import { endNode, startEnded } from '../../client/start-node.ts'
import type { WsTls } from '../../../src/transport/ws.ts'
import { expiryMs, renewed, type Certificates } from '../certificates.ts'
import { OutOfReach, UsageError, type Answer, type Call } from '../command.ts'
import { openCostDoor } from './cost-door.ts'
import { fleetKeyIn, spaceIn } from '../fleet-dir.ts'
import { KeeperProcess } from '../../agents/keeper-process.ts'
import { FleetMember, type RepositoryOfFleet } from '../../repository/fleet-member.ts'
import { programName, quoted } from '../program.ts'
import { nodeOfFleet, usualNode } from '../reach-node.ts'
import {
  directoryBytes,
  lastBackupMs,
  livingOwner,
  noteBackup,
  noteOwner,
  operatorTokenPath,
  ownerOf,
  socketPath,
  startingPath,
  tokensPath,
} from '../../../src/node/storage/data-dir.ts'
import type { Owner } from '../../../src/node/storage/data-dir.ts'
import { embeddingsOf, type ConfigValues } from '../config.ts'
import { lineOf, resolveSettings } from './resolve-settings.ts'
import { openingLines, sizeText } from '../screen.ts'
import { boundYoungObjects } from './young-objects.ts'

/** How long a stop may take before it is forced. A guess: enough for a full batch on a slow disk, and for closing all streams. */
const stopWithinMs = 15_000
/** A backup that is older than this is told. Of the former alert: a weekly job, and a day. */
const backupEveryMs = 8 * 86_400_000

/** How often to check whether the node has failed. It restarts one look later. A guess: so a probe sees that it is not ready. */
const lookMs = 2000

/** Everything that a stop must end. */
export interface Running {
  readonly node: SkeinNode
  readonly http: HttpServer | undefined
  readonly listen: readonly string[]
  /** The addresses that peers are told. They equal the listening addresses unless configured otherwise. */
  readonly advertise: readonly string[]
  readonly log: Loggers
}

export async function up(call: Call): Promise<Answer | undefined> {
  const startedMs = performance.now()
  boundYoungObjects()
  const { config, customRules, agentsFile, mistakes, warnings, sources } = await resolveSettings(call)
  if (mistakes.length > 0) {
    throw new UsageError(`${mistakes.map(lineOf).join('\n')}\n\`${programName} config check\` shows all settings`)
  }
  // From here on signals are noted. They take effect once there is something to stop.
  const { screen, stop: signal } = call
  // A node must survive a full disk under its log, and a closed pipe.
  for (const out of [process.stdout, process.stderr]) out.removeAllListeners('error').on('error', () => undefined)
  const log = openLog({
    levels: config.log,
    pretty: process.stderr.isTTY,
    colour: process.stderr.isTTY && screen.hasColour,
    sink: process.stderr,
  })
  for (const warning of warnings) log.config.warn(lineOf(warning))
  await startEnded(config.dir)
  // Its clients wait for this one.
  const isReplaced = livingOwner(config.dir)?.startedBy !== undefined
  if (isReplaced) writeFileSync(startingPath(config.dir), '')
  if (await endNode(config.dir)) log.node.info('this node takes the place of the one that its clients had started')
  openCostDoor()
  // In a clone that takes part, it is the node of the repository's fleet.
  const isOfFleet = sources.dir === 'default' && spaceIn(config.dir) !== undefined
  const fleet = isOfFleet ? await nodeOfFleet(config.dir, call.environment) : undefined
  const { fleetKey, bucket, listen: everywhere, repository } = fleet ?? {}
  const own = {
    ...(fleetKey !== undefined && { fleetKey }),
    ...(bucket !== undefined && { bucket }),
    ...(everywhere !== undefined && sources.listen === 'default' && { listen: everywhere }),
  }
  const http = isOfFleet && sources.http === 'default' ? { host: '127.0.0.1', port: 0 } : config.http
  const running = await start(
    { ...config, http },
    customRules,
    call.has('set-aside') ? 'set-aside' : 'refuse',
    log,
    own,
  ).finally(() => isReplaced && rmSync(startingPath(config.dir), { force: true }))
  const readyMs = Math.round(performance.now() - startedMs)
  const { node, http: server, listen, advertise } = running
  const url = server?.port === 0 ? undefined : server?.url
  const facts = { dir: config.dir, http: url, listen, advertise, readyMs }
  log.node.info(facts, 'ready')
  screen.line(
    call.json
      ? JSON.stringify({ node: node.id, ...facts, socket: server?.socketPath })
      : readyText(running, config, readyMs),
  )
  const at = server?.socketPath === undefined ? server?.url : `unix:${server.socketPath}`
  const keeper =
    agentsFile === undefined || at === undefined
      ? undefined
      : new KeeperProcess({ config: agentsFile, dir: config.dir, node: at, log })
  if (repository !== undefined) tendFleet(node, config.dir, repository, signal)
  let failed: SkeinError | undefined
  const failure = await untilOver(signal, lookMs, () => {
    const isRenewed = isOfFleet && fleetKeyIn(config.dir) !== fleetKey
    const before = failed
    failed = node.failure
    return isRenewed ? new SkeinError('closed', 'the fleet has a new key') : before
  })
  await keeper?.stop()
  if (failure !== undefined) log.node.fatal({ err: failure }, 'this process cannot continue: the node restarts')
  await stop(running)
  if (failure !== undefined && !signal.aborted) startAnew()
  const { waitingBytes } = node.status()
  if (waitingBytes > 0) {
    const text = `stopped, but the disk did not accept ${sizeText(waitingBytes)}; see the log`
    return { data: { stopped: true, waitingBytes }, text, yes: false }
  }
  if (!call.json) screen.line('stopped: the disk has everything')
  return undefined
}

export async function start(
  config: ConfigValues,
  customRules: readonly CustomRule[],
  onDamage: 'refuse' | 'set-aside',
  log: Loggers,
  more: OpenOptions = {},
  note: Pick<Owner, 'startedBy' | 'starter' | 'options'> = {},
): Promise<Running> {
  const { dir, keepMs, keepBytes, auditMs, tasksMs, listen, advertise } = config
  const metrics = openMetrics({ process: true })
  const tls = tlsOf(config, log)
  const node = await openNode({
    ...(more.memory !== true && { dir }),
    onDamage,
    agent: 'operator',
    durability: config.durability,
    log: { keepMs, keepBytes, tasksMs, ...(auditMs !== undefined && { auditMs }) },
    cacheBytes: config.cacheBytes,
    listen: [...(listen === undefined ? [] : [endpointText(listen)]), ...config.libp2pListen],
    transport: config.transport,
    libp2p: { relay: config.libp2pRelay === 'on', discover: config.libp2pDiscover === 'on' },
    advertise: advertise ?? [],
    ...(config.bucket !== undefined && { bucket: config.bucket }),
    join: config.join,
    fleetKey: [config.fleetKey, ...config.oldFleetKeys].filter((key) => key !== undefined),
    ...(tls !== undefined && { tls }),
    ...(config.name !== undefined && { name: config.name }),
    zone: config.zone,
    spaces: config.spaces,
    conflicts: workflowOf(config, log),
    customRules,
    ...embeddingsOf(config),
    ...(config.arbiter !== undefined && { arbiter: config.arbiter }),
    ...(config.arbiterKeyFile !== undefined && { arbiterKeyFile: config.arbiterKeyFile }),
    observer(id) {
      nameNode(log, id)
      return observerOf({ log, metrics, tracing: openTracing(id) })
    },
    tell: transportEventsIn(metrics, log),
    ...more,
  }).catch((error: unknown) => {
    throw notListening(inUse(error, dir), config)
  })
  try {
    const { opening } = node.status()
    for (const line of openingLines(opening)) log.store.warn(line)
    gaugesOf(metrics, node)
    metrics.gauge('store_bytes', async () => [[{}, await directoryBytes(dir)]])
    metrics.gauge('last_backup_timestamp_seconds', () => [[{}, lastBackupMs(dir) / 1000]])
    const { httpCert, httpKey } = config
    const httpTls = httpCert === undefined ? undefined : certificates({ cert: httpCert, key: httpKey }, log)
    const expiries = (): Deadlines =>
      Object.fromEntries(
        Object.entries({ peers: tls?.cert, http: httpTls?.cert }).flatMap(([port, cert]) =>
          cert === undefined ? [] : [[port, expiryMs(cert)]],
        ),
      )
    metrics.gauge('certificate_expiry_timestamp_seconds', () =>
      Object.entries(expiries()).map(([port, ms]) => [{ port }, ms / 1000] as const),
    )
    /** A node that was never backed up is left in peace. */
    const deadlines = (): Deadlines => {
      const lastMs = lastBackupMs(dir)
      return { ...expiries(), ...(lastMs > 0 && { backup: lastMs + backupEveryMs }) }
    }
    const http = await openHttp(config, httpTls, node, metrics, log, deadlines)
    const url = http === undefined ? {} : { http: http.url }
    noteOwner(dir, { pid: process.pid, since: new Date().toISOString(), ...url, ...note })
    const { addresses, listening } = node.status()
    return { node, http, listen: listening, advertise: addresses, log }
  } catch (error) {
    await node.close()
    throw error
  }
}

/** The configured targets, resolvers, detectors and actions for conflicts. */
function workflowOf(config: ConfigValues, log: Loggers): WorkflowOptions {
  const { conflictTargets, conflictResolvers, conflictActions, conflictSecret: secret } = config
  const signing = { ...(secret !== undefined && { secret }), allowPrivate: config.conflictPrivate === 'on' }
  const called = (at: EndpointAt): WebhookOptions | CommandOptions => ('url' in at ? { ...at, ...signing } : at)
  const tell = (notice: NoticeBody): void => {
    const about = notice.event === 'conflict' ? notice.conflict : notice
    log.node.warn({ notice: about }, notice.event === 'conflict' ? notice.conflict.says : 'several conflicts')
  }
  const byName = (all: ConfigValues['conflictActions']): Record<string, WebhookOptions | CommandOptions> =>
    Object.fromEntries(all.map(({ name, at }) => [name, called(at)]))
  const {
    conflictModel: model,
    conflictModelUrl: url,
    conflictModelKey: key,
    conflictModelTokens: tokensPerDay,
  } = config
  const hasModel = model !== undefined && url !== undefined && tokensPerDay !== undefined
  const chat = hasModel && { chat: { model, url, tokensPerDay, ...(key !== undefined && { key }) } }
  return {
    ...(config.consoleUrl !== undefined && { consoleUrl: config.consoleUrl }),
    targets: conflictTargets.map((at) => (at === 'log' ? { name: at, tell } : { name: shortName(at), ...called(at) })),
    resolvers: { ...byName(conflictResolvers), ...chat },
    detectors: { ...byName(config.conflictDetectors), ...chat },
    actions: byName(conflictActions),
  }
}

/** Leaves out the rest of a URL: it may hold a secret, and target names appear in many records. */
function shortName(at: EndpointAt): string {
  return 'url' in at ? new URL(at.url).host : (at.command[0] ?? '')
}

function tlsOf({ tlsCert: cert, tlsKey: key, tlsCa: ca, tlsMutual }: ConfigValues, log: Loggers): WsTls | undefined {
  if (cert === undefined && ca === undefined) return undefined
  return Object.assign(certificates({ cert, key, ca }, log), { clientCertificates: tlsMutual === 'on' })
}

function certificates(files: Certificates, log: Loggers): Certificates {
  return renewed(files, (what, isWrong) => log.config[isWrong ? 'warn' : 'info'](what))
}

async function openHttp(
  config: ConfigValues,
  tls: Certificates | undefined,
  node: SkeinNode,
  metrics: Metrics,
  log: Loggers,
  deadlines: () => Deadlines,
): Promise<HttpServer | undefined> {
  const { http, dir, httpNames, httpOrigins, httpRate, ui } = config
  const socket = socketPath(dir)
  if (socket === undefined) log.http.warn('there is no socket in the data directory, because its path is too long')
  if (http === undefined && socket === undefined) return undefined
  try {
    const tokens = tokensFor(config, log)
    const server = await createHttp({
      node,
      ...(http === undefined ? { port: false } : http),
      ...(socket !== undefined && { socketPath: socket }),
      ...(tls !== undefined && { tls }),
      tokens,
      requestsPerSecond: httpRate,
      names: httpNames,
      origins: httpOrigins,
      hasConsole: ui === 'console',
      metrics: () => metrics.text(),
      backedUp: () => noteBackup(dir),
      deadlines,
      answered: answersIn(metrics),
      asked: requestsIn(metrics),
      refused: refusalsIn(metrics),
      logger: log.http,
    })
    holdingsIn(metrics, server, tokens)
    troublesIn(metrics, server)
    return server
  } catch (error) {
    throw http === undefined ? error : taken(error, endpointText(http), '--http')
  }
}

/**
 * A node that serves other hosts requires tokens, and somebody needs the first one. So this creates a token for the operator,
 * in a file that only this user can read.
 */
function tokensFor({ dir, http, fleetKey, oldFleetKeys }: ConfigValues, log: Loggers): TokenStore {
  const keys = fleetKey === undefined ? [] : [fleetKey, ...oldFleetKeys]
  const tokens = new TokenStore(tokensPath(dir), Date.now, keys.map(parseFleetKey).map(metricsToken))
  if (http === undefined || isLoopback(http.host) || tokens.everMade) return tokens
  const { token } = tokens.create({ agent: 'operator', grants: [{ rights }] })
  const file = operatorTokenPath(dir)
  writeFileSync(file, `${token}\n`, { mode: 0o600 })
  log.http.warn(`${http.host} is open to other hosts: requests now need a token; the operator's token is in ${file}`)
  return tokens
}

/** Closes the listeners first, so that no more writes are acknowledged, and then the store. */
export async function stop({ node, http, log }: Running): Promise<void> {
  log.node.info('stopping')
  const late = setTimeout(() => {
    log.node.fatal(`not stopped within ${stopWithinMs / 1000} s: the process ends at once, as in a crash`)
    process.exit(1)
  }, stopWithinMs)
  try {
    await http?.close()
    await node.close()
  } finally {
    clearTimeout(late)
  }
  log.node.info('stopped')
}

/** Takes part in the fleet of the repository in the working directory, until the signal. */
export function tendFleet(node: SkeinNode, dir: string, repository: RepositoryOfFleet, signal: AbortSignal): void {
  void new FleetMember(node, dir, process.cwd(), repository).tend(signal)
}

/** Resolves with the reason to end that `why` finds, or with undefined when the process is told to stop. */
export async function untilOver<Why>(
  signal: AbortSignal,
  everyMs: number,
  why: () => Why | undefined | Promise<Why | undefined>,
): Promise<Why | undefined> {
  while (!signal.aborted) {
    const found = await why()
    if (found !== undefined) return found
    // The timer also keeps the process alive: a node without listeners has no socket.
    await sleep(everyMs, undefined, { signal }).catch(() => undefined)
  }
  return undefined
}

/** Replaces this process with the same command, under the same process id. If the system cannot do that, the supervisor must restart it. */
function startAnew(): never {
  const { execPath, execArgv, argv, env, platform } = process
  // Windows has the function, but it throws.
  if (platform !== 'win32') process.execve?.(execPath, [execPath, ...execArgv, ...argv.slice(1)], env)
  process.exit(1)
}

function inUse(error: unknown, dir: string): unknown {
  if (!(error instanceof SkeinError) || error.code !== 'store_locked') return error
  const { pid } = error.details
  if (typeof pid !== 'number') return error
  const http = ownerOf(dir)?.http
  return new OutOfReach(
    'store_locked',
    http === undefined ? error.message : `${error.message}, and answers at ${http}`,
    `Use that node, stop it (kill ${pid}), or start another with --dir, --listen and --http of its own.`,
  )
}

/** The error itself tells which of the peer addresses failed. */
function notListening(error: unknown, { listen, libp2pListen }: ConfigValues): unknown {
  const failed = error instanceof SkeinError ? error.details['address'] : undefined
  const overLibp2p = libp2pListen.find((address) => address === failed)
  if (overLibp2p !== undefined) return taken(error, overLibp2p, '--libp2p-listen', '/ip4/127.0.0.1/tcp/0')
  return listen === undefined ? error : taken(error, endpointText(listen), '--listen')
}

/** The error for an address that cannot be listened on, with advice. */
function taken(error: unknown, address: string, flag: string, free = '127.0.0.1:0'): unknown {
  if (!(error instanceof SkeinError)) return error
  const { code: cause = '' } = (error.cause ?? {}) as NodeJS.ErrnoException
  if (error.code === 'address_in_use' || cause === 'EADDRINUSE') {
    const hint = `Is a node already running? If not, use another port: ${flag} ${free} finds a free one.`
    return new OutOfReach(error.code, `${address} is in use by another program`, hint)
  }
  if (error.code !== 'listen_failed' && error.code !== 'address_unavailable') return error
  const hint =
    cause === 'EACCES'
      ? `Only an administrator may use ports below 1024: choose another with ${flag}.`
      : `Give ${flag} an address of this host, such as ${free}.`
  return new OutOfReach(error.code, `this node cannot listen on ${address}: ${cause || error.message}`, hint)
}

/** Lets a second node run beside the first one on a host. */
const besides = '--dir second --listen 127.0.0.1:0 --http 127.0.0.1:0'

function readyText({ node, http, listen, advertise }: Running, { dir, ui }: ConfigValues, readyMs: number): string {
  const { spaces } = node.status()
  const entries = spaces.reduce((sum, space) => sum + space.entries, 0)
  const [first] = advertise
  return [
    `node ${node.id} is ready after ${readyMs} ms`,
    `  data   ${dir}: ${countText(spaces.length, 'space')}, ${countText(entries, 'entry', 'entries')}`,
    `  http   ${http === undefined ? 'none' : http.url}`,
    `  peers  ${advertise.length === 0 ? 'other nodes cannot dial this node' : advertise.join(', ')}`,
    ...(advertise.join() === listen.join() ? [] : [`         listening at ${listen.join(', ')}`]),
    ...(http === undefined
      ? []
      : [
          '',
          'Next, in another terminal:',
          `  ${programName} set tasks t-1 status=todo${nodeFlag(http)}  # a first write`,
          ...(ui === 'none' ? [] : [`  ${programName} ui${nodeFlag(http)}  # a link to the console`]),
          ...(first === undefined ? [] : [`  ${programName} up ${besides} --join ${first}  # a second node`]),
        ]),
    '',
    'Ctrl-C stops it.',
  ].join('\n')
}

/**
 * The option that commands need to find this node. If the node requires tokens, print the socket in its directory, which
 * requires none.
 */
function nodeFlag({ url, port, socketPath: socket, isOpen }: HttpServer): string {
  if ((!isOpen || port === 0) && socket !== undefined) return ` --node ${quoted(`unix:${socket}`)}`
  return url === usualNode ? '' : ` --node ${url}`
}
