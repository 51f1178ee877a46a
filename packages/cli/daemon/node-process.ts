/**
 * Runs the node of a data directory as a background process. The first client that needs it starts it; see
 * `packages/client/local/start-node.ts`. It serves only its Unix socket until `skein ui` asks for a port. It logs to a file in the directory, and exits some minutes
 * after its last client leaves, or after 12 hours if tasks are pending.
 */
import { copyFileSync, existsSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs'
import { flushCompileCache } from 'node:module'
import { buffer } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { deserialize } from 'node:v8'
import type { SkeinError } from '@skein/core/base'
import { resolveConfig } from '../config.ts'
import type { SkeinNode } from '@skein/core'
import {
  isListening,
  liveOwner,
  logPath,
  ownVersion,
  portRequestPath,
  socketPath,
  startingPath,
  stopRequestPath,
  writeOwner,
  type IdleTimeout,
} from '@skein/core/data-dir'
import { openLog } from '../telemetry/log.ts'
import { optionHashes, type NodeToStart } from '@skein/client/background-node'
import { start, stop, pollUntilStop, type RunningNode } from './up.ts'

/**
 * How long the background node keeps running after its last client leaves. The default is long enough for a user to
 * read a reply and send the next prompt. The timeout is longer if work is pending: about a night.
 */
const defaultIdleTimeout: IdleTimeout = { ms: 10 * 60_000 }
const tasksIdleTimeout: IdleTimeout = { ms: 12 * 60 * 60_000, why: 'tasks are pending or running' }
const pollIntervalMs = 250
const recountIntervalMs = 10_000
/**
 * If another process has had the data directory open for this long without serving clients, assume that it never will,
 * and stop waiting for it.
 */
const serveGraceMs = 2_000
const lockTimeoutMs = 30_000
const maxLogBytes = 1_000_000

const shutdown = new AbortController()
for (const signal of ['SIGTERM', 'SIGINT', 'SIGHUP'] as const) process.on(signal, () => shutdown.abort())
// Ignore errors on standard output and standard error. The node must keep running even if it cannot write its log, as
// on a full disk.
for (const out of [process.stdout, process.stderr]) out.on('error', () => undefined)

async function idleTimeoutFor({ tasks }: SkeinNode): Promise<IdleTimeout> {
  const counts = await Promise.all([...tasks.inUse.values()].map((spaceTasks) => spaceTasks.countsByKind(() => true)))
  return counts.some(({ all }) => all.ready + all.waiting + all.running > 0) ? tasksIdleTimeout : defaultIdleTimeout
}

/**
 * Opens the node, retrying while another process has the directory locked. The retry succeeds if the other process
 * exits. If the other process starts serving clients instead, this process exits.
 */
async function openWhenUnlocked(dir: string, open: () => Promise<RunningNode>): Promise<RunningNode> {
  for (const sinceMs = Date.now(); ; await sleep(pollIntervalMs)) {
    try {
      return await open()
    } catch (error) {
      if ((error as SkeinError).code !== 'store_locked') throw error
      if (await isListening({ path: socketPath(dir) ?? '' })) {
        rmSync(startingPath(dir), { force: true })
        process.exit(0)
      }
      const { pid, since = '', http, startedBy, isOpening = false } = liveOwner(dir) ?? {}
      const isNotServing = pid !== undefined && http === undefined && startedBy === undefined && !isOpening
      if (isNotServing && Date.now() - Date.parse(since) > serveGraceMs) {
        const advice = 'Use `openOrConnect` instead of `openNode` in that application, or choose another directory'
        throw Object.assign(error as Error, {
          message: `${dir} is open in process ${pid}, which does not serve clients. ${advice}`,
        })
      }
      if (Date.now() - sinceMs > lockTimeoutMs) throw error
    }
  }
}

/** Runs the node until it should stop. */
async function run(request: NodeToStart, starter: string | undefined): Promise<void> {
  const { dir, port, idleMs, ...options } = request
  // Exit if the data directory is gone. The client that started this process created the directory, but it may have
  // been removed since.
  if (!existsSync(dir)) process.exit()
  for (const stale of [stopRequestPath(dir), portRequestPath(dir)]) rmSync(stale, { force: true })
  const { config } = resolveConfig({})
  const log = openLog({ levels: config.log, pretty: true, colour: false, sink: process.stderr })
  const isTaken = port !== undefined && (await isListening({ host: '127.0.0.1', port }))
  const http = port === undefined ? undefined : { host: '127.0.0.1', port: isTaken ? 0 : port }
  const note = { startedBy: ownVersion(), ...(starter && { starter }), options: optionHashes(request) }
  const running = await openWhenUnlocked(dir, () =>
    start({ ...config, dir, http, listen: undefined }, 'fail', log, options, note),
  )
  const { node, http: server } = running
  rmSync(startingPath(dir), { force: true })
  log.node.info({ dir, http: server?.url, listen: running.listen }, 'ready')
  // Node.js otherwise holds the cached code of every module until the process exits.
  flushCompileCache()
  const fixedIdleTimeout = idleMs === undefined ? undefined : { ms: idleMs }
  let idleTimeout: IdleTimeout | undefined
  let nextCountMs = 0
  const stopReason = await pollUntilStop(shutdown.signal, pollIntervalMs, async () => {
    // Exit at once if the data directory has been removed, because nothing can be persisted any more.
    if (!existsSync(dir)) process.exit()
    if (existsSync(stopRequestPath(dir))) return 'a stop was requested'
    if (node.hasLeft) return 'it has left its fleet'
    if (node.failure !== undefined) return node.failure.message
    if (existsSync(portRequestPath(dir))) await openConsolePort(running, dir)
    if (performance.now() > nextCountMs) {
      nextCountMs = performance.now() + recountIntervalMs
      const before = idleTimeout
      idleTimeout = fixedIdleTimeout ?? (await idleTimeoutFor(node))
      const owner = liveOwner(dir)
      if (idleTimeout !== before && owner !== undefined) writeOwner(dir, { ...owner, stays: idleTimeout })
      rotateLog(logPath(dir))
    }
    return (server?.idleMs() ?? 0) < (idleTimeout?.ms ?? 0) ? undefined : 'the idle timeout expired'
  })
  log.node.info(stopReason ?? 'a stop was requested')
  await stop(running)
}

/** Opens a loopback port, which requires tokens, and publishes its URL in the owner file. */
async function openConsolePort({ http, log }: RunningNode, dir: string): Promise<void> {
  await http?.openPort().catch((error: unknown) => log.http.error({ err: error }, 'cannot open a port for the console'))
  const owner = liveOwner(dir)
  if (owner !== undefined && http !== undefined) writeOwner(dir, { ...owner, http: http.url })
  rmSync(portRequestPath(dir), { force: true })
}

/** Rotates the log when it reaches the size limit, keeping one previous file. */
function rotateLog(path: string): void {
  if ((statSync(path, { throwIfNoEntry: false })?.size ?? 0) < maxLogBytes) return
  copyFileSync(path, `${path}.1`)
  truncateSync(path)
}

const [, , dir = '', starter] = process.argv
try {
  const node = deserialize(await buffer(process.stdin)) as NodeToStart
  await run(node, starter)
  process.exit(0)
} catch (error) {
  process.stderr.write(`${(error as Error).stack}\n`)
  const { code = 'store_failed', message, details = {} } = error as Partial<SkeinError> & Error
  // Report the error to the waiting clients through the `starting` marker file. That file is preallocated, so this
  // write succeeds even on a full disk.
  if (existsSync(startingPath(dir)))
    writeFileSync(startingPath(dir), JSON.stringify({ code, message, details }), { flag: 'r+' })
  process.exit(1)
}
