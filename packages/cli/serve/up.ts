/**
 * The composition root of the daemon: the only place that chooses a store, a transport and an HTTP server and wires a
 * node to them. Startup proceeds through settings, data directory, node, transport and HTTP, and then reports
 * readiness. Shutdown runs in reverse and loses no acknowledged write: it closes all listeners first, then flushes
 * pending changes to disk.
 */
import { isLoopback } from '../../../src/base/loopback.ts'
import { countText } from '../../../src/base/readable.ts'
import { rmSync, writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { SkeinError } from '../../../src/base/errors.ts'
import type { CustomRule } from '../../../src/node/conflicts/custom-rules.ts'
import { endpointText, type ExternalEndpoint } from '../config-values.ts'
import { createHttp, type HttpServer } from '../../../src/service/http/http.ts'
import type { Deadlines } from '../../../src/service/service.ts'
import type { SkeinNode } from '../../../src/node/node.ts'
import { parseFleetKey } from '../../../src/node/security/fleet-key.ts'
import type { NoticeBody } from '../../../src/node/conflicts/workflow-driver.ts'
import type { CommandOptions, WebhookOptions, WorkflowOptions } from '../../../src/node/conflicts/job-options.ts'
import {
  httpResponseRecorder,
  registerCallerUsageGauge,
  httpRejectionRecorder,
  callerRequestRecorder,
  registerHealthGauge,
} from './counts.ts'
import { registerNodeGauges, createObserver, transportEventReporter } from '../observe/observer.ts'
import { rights } from '../../../src/service/access-rights.ts'
import { TokenStore, metricsToken } from '../../../src/service/tokens.ts'
import { nameNode, openLog, type Loggers } from '../observe/log.ts'
import { openMetrics, type Metrics } from '../observe/metrics.ts'
import { openTracing } from '../observe/trace.ts'
import { openNode, type OpenOptions } from '../../../src/node/open/open.ts'
import { endNode, startEnded } from '../../client/start-node.ts'
import type { WsTls } from '../../../src/transport/ws.ts'
import { expiryMs, watchCertificates, type Certificates } from '../certificates.ts'
import { UnreachableError, UsageError, type CommandResult, type Call } from '../command.ts'
import { startOtlpReceiver } from './cost-door.ts'
import { fleetKeyIn, readRepositorySpace } from '../fleet-dir.ts'
import { ControllerProcess } from '../../agents/keeper-process.ts'
import { FleetMember, type RepositoryOfFleet } from '../../repository/fleet-member.ts'
import { programName, quoted } from '../program.ts'
import { nodeOfFleet, defaultNodeUrl } from '../reach-node.ts'
import {
  directoryBytes,
  lastBackupMs,
  liveOwner,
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
import { formatConfigProblem, resolveSettings } from './resolve-settings.ts'
import { openingLines, sizeText } from '../screen.ts'
import { boundYoungObjects } from './young-objects.ts'

/**
 * Time allowed for a graceful shutdown before it is forced. Untuned; enough to write a full batch to a slow disk and
 * close all streams.
 */
const shutdownTimeoutMs = 15_000
/** A backup older than this is reported as overdue. Taken from the former alert: a weekly job, plus one day. */
const maxBackupAgeMs = 8 * 86_400_000

/**
 * Interval for checking whether the node has failed. The restart follows one interval later, so that a readiness probe
 * can observe the failure. Untuned.
 */
const failureCheckMs = 2000

/** A running node, with everything that shutdown must close. */
export interface RunningNode {
  readonly node: SkeinNode
  readonly http: HttpServer | undefined
  readonly listen: readonly string[]
  /** The addresses advertised to peers: the listen addresses, unless configured otherwise. */
  readonly advertise: readonly string[]
  readonly log: Loggers
}

export async function up(call: Call): Promise<CommandResult | undefined> {
  const startedMs = performance.now()
  boundYoungObjects()
  const { config, customRules, agentsFile, mistakes, warnings, sources } = await resolveSettings(call)
  if (mistakes.length > 0) {
    throw new UsageError(
      `${mistakes.map(formatConfigProblem).join('\n')}\n\`${programName} config check\` shows all settings`,
    )
  }
  // Accessing `stop` installs the signal handlers. A signal received during startup takes effect once there is a node
  // to stop.
  const { screen, stop: signal } = call
  // The node must survive a failure to write its log, such as a full disk or a closed pipe.
  for (const out of [process.stdout, process.stderr]) out.removeAllListeners('error').on('error', () => undefined)
  const log = openLog({
    levels: config.log,
    pretty: process.stderr.isTTY,
    colour: process.stderr.isTTY && screen.hasColour,
    sink: process.stderr,
  })
  for (const warning of warnings) log.config.warn(formatConfigProblem(warning))
  await startEnded(config.dir)
  // If this node replaces a background node, the marker makes that node's clients wait for it.
  const isReplaced = liveOwner(config.dir)?.startedBy !== undefined
  if (isReplaced) writeFileSync(startingPath(config.dir), '')
  if (await endNode(config.dir)) log.node.info('this node takes the place of the one that its clients had started')
  startOtlpReceiver()
  // In a clone that has joined a fleet, run as the node of that fleet.
  const isRepositoryNode = sources.dir === 'default' && readRepositorySpace(config.dir) !== undefined
  const fleet = isRepositoryNode ? await nodeOfFleet(config.dir, call.environment) : undefined
  const { fleetKey, bucket, listen: fleetListen, repository } = fleet ?? {}
  const fleetOptions = {
    ...(fleetKey !== undefined && { fleetKey }),
    ...(bucket !== undefined && { bucket }),
    ...(fleetListen !== undefined && sources.listen === 'default' && { listen: fleetListen }),
  }
  const http = isRepositoryNode && sources.http === 'default' ? { host: '127.0.0.1', port: 0 } : config.http
  const running = await start(
    { ...config, http },
    customRules,
    call.has('set-aside') ? 'set-aside' : 'refuse',
    log,
    fleetOptions,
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
  const address = server?.socketPath === undefined ? server?.url : `unix:${server.socketPath}`
  const controller =
    agentsFile === undefined || address === undefined
      ? undefined
      : new ControllerProcess({ config: agentsFile, dir: config.dir, node: address, log })
  if (repository !== undefined) runFleetMember(node, config.dir, repository, signal)
  let failed: SkeinError | undefined
  const failure = await pollUntilStop(signal, failureCheckMs, () => {
    const hasKeyChanged = isRepositoryNode && fleetKeyIn(config.dir) !== fleetKey
    const before = failed
    failed = node.failure
    return hasKeyChanged ? new SkeinError('closed', 'the fleet has a new key') : before
  })
  await controller?.stop()
  if (failure !== undefined) log.node.fatal({ err: failure }, 'this process cannot continue: the node restarts')
  await stop(running)
  if (failure !== undefined && !signal.aborted) reexec()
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
  overrides: OpenOptions = {},
  note: Pick<Owner, 'startedBy' | 'starter' | 'options'> = {},
): Promise<RunningNode> {
  const { dir, keepMs, keepBytes, auditMs, tasksMs, listen, advertise } = config
  const metrics = openMetrics({ process: true })
  const tls = tlsOf(config, log)
  const node = await openNode({
    ...(overrides.memory !== true && { dir }),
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
    conflicts: conflictOptionsOf(config, log),
    customRules,
    ...embeddingsOf(config),
    ...(config.arbiter !== undefined && { arbiter: config.arbiter }),
    ...(config.arbiterKeyFile !== undefined && { arbiterKeyFile: config.arbiterKeyFile }),
    observer(id) {
      nameNode(log, id)
      return createObserver({ log, metrics, tracing: openTracing(id) })
    },
    tell: transportEventReporter(metrics, log),
    ...overrides,
  }).catch((error: unknown) => {
    throw explainPeerListenError(explainLockError(error, dir), config)
  })
  try {
    const { opening } = node.status()
    for (const line of openingLines(opening)) log.store.warn(line)
    registerNodeGauges(metrics, node)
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
    /** A backup is never reported as overdue for a node that has never had one. */
    const deadlines = (): Deadlines => {
      const lastMs = lastBackupMs(dir)
      return { ...expiries(), ...(lastMs > 0 && { backup: lastMs + maxBackupAgeMs }) }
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

/** Builds the conflict targets, resolvers, detectors and actions from the configuration. */
function conflictOptionsOf(config: ConfigValues, log: Loggers): WorkflowOptions {
  const { conflictTargets, conflictResolvers, conflictActions, conflictSecret: secret } = config
  const signing = { ...(secret !== undefined && { secret }), allowPrivate: config.conflictPrivate === 'on' }
  const withSigning = (endpoint: ExternalEndpoint): WebhookOptions | CommandOptions =>
    'url' in endpoint ? { ...endpoint, ...signing } : endpoint
  const tell = (notice: NoticeBody): void => {
    const subject = notice.event === 'conflict' ? notice.conflict : notice
    log.node.warn({ notice: subject }, notice.event === 'conflict' ? notice.conflict.says : 'several conflicts')
  }
  const byName = (endpoints: ConfigValues['conflictActions']): Record<string, WebhookOptions | CommandOptions> =>
    Object.fromEntries(endpoints.map(({ name, at }) => [name, withSigning(at)]))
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
    targets: conflictTargets.map((target) =>
      target === 'log' ? { name: target, tell } : { name: shortName(target), ...withSigning(target) },
    ),
    resolvers: { ...byName(conflictResolvers), ...chat },
    detectors: { ...byName(config.conflictDetectors), ...chat },
    actions: byName(conflictActions),
  }
}

/**
 * Names a target by its host or program only: a full URL may contain a secret, and target names appear in many records.
 */
function shortName(endpoint: ExternalEndpoint): string {
  return 'url' in endpoint ? new URL(endpoint.url).host : (endpoint.command[0] ?? '')
}

function tlsOf({ tlsCert: cert, tlsKey: key, tlsCa: ca, tlsMutual }: ConfigValues, log: Loggers): WsTls | undefined {
  if (cert === undefined && ca === undefined) return undefined
  return Object.assign(certificates({ cert, key, ca }, log), { clientCertificates: tlsMutual === 'on' })
}

function certificates(files: Certificates, log: Loggers): Certificates {
  return watchCertificates(files, (message, isProblem) => log.config[isProblem ? 'warn' : 'info'](message))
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
    const tokens = openTokens(config, log)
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
      answered: httpResponseRecorder(metrics),
      asked: callerRequestRecorder(metrics),
      refused: httpRejectionRecorder(metrics),
      logger: log.http,
    })
    registerCallerUsageGauge(metrics, server, tokens)
    registerHealthGauge(metrics, server)
    return server
  } catch (error) {
    throw http === undefined ? error : explainListenError(error, endpointText(http), '--http')
  }
}

/**
 * Opens the token store. A node that serves other hosts requires tokens, so if none has ever been created, this
 * bootstraps one for the operator in a file that only this user can read.
 */
function openTokens({ dir, http, fleetKey, oldFleetKeys }: ConfigValues, log: Loggers): TokenStore {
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
export async function stop({ node, http, log }: RunningNode): Promise<void> {
  log.node.info('stopping')
  const deadline = setTimeout(() => {
    log.node.fatal(`not stopped within ${shutdownTimeoutMs / 1000} s: the process ends at once, as in a crash`)
    process.exit(1)
  }, shutdownTimeoutMs)
  try {
    await http?.close()
    await node.close()
  } finally {
    clearTimeout(deadline)
  }
  log.node.info('stopped')
}

/** Participates in the fleet of the repository in the working directory until `signal` aborts. */
export function runFleetMember(node: SkeinNode, dir: string, repository: RepositoryOfFleet, signal: AbortSignal): void {
  void new FleetMember(node, dir, process.cwd(), repository).tend(signal)
}

/**
 * Polls `check` until it returns a reason to stop, and resolves with that reason. Resolves with undefined if `signal`
 * aborts first.
 */
export async function pollUntilStop<Reason>(
  signal: AbortSignal,
  intervalMs: number,
  check: () => Reason | undefined | Promise<Reason | undefined>,
): Promise<Reason | undefined> {
  while (!signal.aborted) {
    const reason = await check()
    if (reason !== undefined) return reason
    // The timer also keeps the process alive: a node without listeners has no socket.
    await sleep(intervalMs, undefined, { signal }).catch(() => undefined)
  }
  return undefined
}

/**
 * Re-executes this command in place, keeping the process id. Where that is unsupported, exits and relies on the
 * supervisor for the restart.
 */
function reexec(): never {
  const { execPath, execArgv, argv, env, platform } = process
  // Windows has the function, but it throws.
  if (platform !== 'win32') process.execve?.(execPath, [execPath, ...execArgv, ...argv.slice(1)], env)
  process.exit(1)
}

function explainLockError(error: unknown, dir: string): unknown {
  if (!(error instanceof SkeinError) || error.code !== 'store_locked') return error
  const { pid } = error.details
  if (typeof pid !== 'number') return error
  const http = ownerOf(dir)?.http
  return new UnreachableError(
    'store_locked',
    http === undefined ? error.message : `${error.message}, and answers at ${http}`,
    `Use that node, stop it (kill ${pid}), or start another with --dir, --listen and --http of its own.`,
  )
}

/** Explains a failure to listen for peers. The error's details identify the address that failed. */
function explainPeerListenError(error: unknown, { listen, libp2pListen }: ConfigValues): unknown {
  const failed = error instanceof SkeinError ? error.details['address'] : undefined
  const overLibp2p = libp2pListen.find((address) => address === failed)
  if (overLibp2p !== undefined) return explainListenError(error, overLibp2p, '--libp2p-listen', '/ip4/127.0.0.1/tcp/0')
  return listen === undefined ? error : explainListenError(error, endpointText(listen), '--listen')
}

/** Converts a listen failure into an error with advice for the operator. */
function explainListenError(error: unknown, address: string, flag: string, free = '127.0.0.1:0'): unknown {
  if (!(error instanceof SkeinError)) return error
  const { code: cause = '' } = (error.cause ?? {}) as NodeJS.ErrnoException
  if (error.code === 'address_in_use' || cause === 'EADDRINUSE') {
    const hint = `Is a node already running? If not, use another port: ${flag} ${free} finds a free one.`
    return new UnreachableError(error.code, `${address} is in use by another program`, hint)
  }
  if (error.code !== 'listen_failed' && error.code !== 'address_unavailable') return error
  const hint =
    cause === 'EACCES'
      ? `Only an administrator may use ports below 1024: choose another with ${flag}.`
      : `Give ${flag} an address of this host, such as ${free}.`
  return new UnreachableError(error.code, `this node cannot listen on ${address}: ${cause || error.message}`, hint)
}

/** Flags that let a second node run on the same host. */
const secondNodeFlags = '--dir second --listen 127.0.0.1:0 --http 127.0.0.1:0'

function readyText({ node, http, listen, advertise }: RunningNode, { dir, ui }: ConfigValues, readyMs: number): string {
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
          ...(first === undefined ? [] : [`  ${programName} up ${secondNodeFlags} --join ${first}  # a second node`]),
        ]),
    '',
    'Ctrl-C stops it.',
  ].join('\n')
}

/**
 * Returns the option that commands need to find this node. If the node requires tokens, it names the socket in the data
 * directory, which requires none.
 */
function nodeFlag({ url, port, socketPath: socket, isOpen }: HttpServer): string {
  if ((!isOpen || port === 0) && socket !== undefined) return ` --node ${quoted(`unix:${socket}`)}`
  return url === defaultNodeUrl ? '' : ` --node ${url}`
}
