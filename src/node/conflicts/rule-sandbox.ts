/**
 * Runs the functions of `custom` rules in a sandbox subprocess. V8 cannot interrupt every loop at a time limit, and
 * running out of memory kills the whole process, even from a context or a worker. A separate process can always be
 * killed.
 *
 * The node needs the result while it applies a delta, so it blocks until the response arrives. A worker thread
 * communicates with the subprocess meanwhile.
 */
import { MessageChannel, Worker, receiveMessageOnPort, type MessagePort } from 'node:worker_threads'
import { limits } from '../../base/limits.ts'

/**
 * A response from the sandbox subprocess. On success, `results` has one result for each evaluated candidate, and
 * `tookMs` is the time that the evaluation took. If time ran out, only the first candidates were evaluated. On failure,
 * `error` is the reason, and `hasExited` tells whether the subprocess has exited.
 */
interface SandboxResponse {
  readonly results?: readonly boolean[]
  readonly tookMs?: number
  readonly error?: string
  readonly hasExited?: boolean
}

interface Sandbox {
  readonly port: MessagePort
  /** Set to 1 when a message has arrived. */
  readonly ready: Int32Array
  readonly idle: NodeJS.Timeout
}

/**
 * The subprocess responds after this time even if candidates remain, and a further request evaluates the rest. A
 * typical call of a rule's function is much shorter. Untuned.
 */
const timeSliceMs = 10
/**
 * How long to wait for a response from the subprocess. Startup takes about 100 ms and a response takes less, but a busy
 * host may stall. Untuned.
 */
const responseTimeoutMs = 10_000
/** How often the watchdog checks the duration of a call. Untuned. */
const watchdogIntervalMs = 50
/** The subprocess and thread, which use about 30 MB, are stopped after this long without a request. Untuned. */
const idleMs = 60_000

/**
 * The source of a helper that measures processor time rather than elapsed time, so that a rule function does not seem
 * slower on a busy host.
 */
const clock = `
const spentMs = () => {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}
`

/**
 * The source of the watchdog thread, which kills the subprocess if a call takes too long. The subprocess increments the
 * shared counter `calls` when a call starts and when it ends, so the counter is odd during a call.
 */
const watchdog = `${clock}
const calls = require('node:worker_threads').workerData
const never = new Int32Array(new SharedArrayBuffer(4))
for (let seen = 0, from = 0, fromSpent = 0; ; Atomics.wait(never, 0, 0, ${watchdogIntervalMs})) {
  const call = Atomics.load(calls, 0)
  if (call !== seen) [seen, from, fromSpent] = [call, performance.now(), spentMs()]
  // The shorter of the two: V8's own threads add processor time, and a busy host adds elapsed time.
  const tookMs = Math.min(performance.now() - from, spentMs() - fromSpent)
  if (call % 2 === 1 && tookMs > ${limits.customMs}) process.kill(process.pid, 'SIGTERM')
}
`

/**
 * The source of the subprocess. The subprocess exits when its stdin closes, so it ends with the node, however the node
 * stops. A separate thread watches stdin, because a looping rule function would block the main thread.
 */
const program = `${clock}
const { Worker } = require('node:worker_threads')
const { Script, constants, createContext } = require('node:vm')
new Worker("try { require('node:fs').readSync(0, Buffer.alloc(1)) } finally { process.kill(process.pid, 'SIGKILL') }", { eval: true })
const calls = new Int32Array(new SharedArrayBuffer(4))
new Worker(${JSON.stringify(watchdog)}, { eval: true, workerData: calls })
const contexts = new Map()
function contextOf(source) {
  const context = createContext(constants.DONT_CONTEXTIFY, {
    codeGeneration: { strings: false, wasm: false },
    microtaskMode: 'afterEvaluate',
  })
  new Script(source).runInContext(context)
  contexts.set(source, context)
  return context
}
function respond({ source, candidates }) {
  const results = []
  try {
    const context = contexts.get(source) ?? contextOf(source)
    const fromMs = performance.now()
    const fromSpentMs = spentMs()
    // Batches double in size, so a slow function evaluates only a few candidates before the time slice ends.
    for (let tookMs = 0; ; tookMs = Math.min(performance.now() - fromMs, spentMs() - fromSpentMs)) {
      if (results.length === candidates.length || tookMs > ${timeSliceMs}) return { results, tookMs }
      const batch = '[' + candidates.slice(results.length, 2 * results.length + 1) + ']'
      const script = new Script('JSON.parse(' + JSON.stringify(batch) + ').map((candidate) => judge(candidate))')
      for (const result of script.runInContext(context)) {
        if (typeof result !== 'boolean') return { error: 'it returned ' + typeof result + ', not a boolean' }
        results.push(result)
      }
    }
  } catch (error) {
    return { error: String(error).slice(0, 1000) }
  }
}
process.on('message', (request) => {
  Atomics.add(calls, 0, 1)
  const response = respond(request)
  Atomics.add(calls, 0, 1)
  process.send(response)
})
process.send({})
`

const thread = `
const { port, ready, args } = require('node:worker_threads').workerData
process.on('uncaughtException', (error) => post({ error: String(error), hasExited: true }))
if (require('node:sea').isSea()) throw new Error('a single-executable application cannot start a Node.js subprocess')
const child = require('node:child_process').spawn(process.execPath, args, {
  cwd: '/',
  env: { ...process.env, NODE_OPTIONS: '', ELECTRON_RUN_AS_NODE: '1' },
  stdio: ['pipe', 'ignore', 'ignore', 'ipc'],
})
function post(response) {
  port.postMessage(response)
  Atomics.store(ready, 0, 1)
  Atomics.notify(ready, 0)
}
child.on('message', post)
child.on('exit', (_, signal) => {
  post({ error: signal === 'SIGTERM' ? 'it took more than ${limits.customMs} ms' : 'it ran out of memory', hasExited: true })
})
port.on('message', (request) => child.send(request))
port.on('close', () => child.kill('SIGKILL'))
`

/** The running sandbox subprocess, if any. All nodes in this process share it. */
let sandbox: Sandbox | undefined

/**
 * Calls a rule function, which `source` declares as `judge`, in the sandbox. If the time slice runs out, the results
 * cover only the first candidates. Throws if the function fails.
 */
export function evaluate(
  source: string,
  candidates: readonly string[],
): { readonly results: readonly boolean[]; readonly tookMs: number } {
  // Discard the sandbox if a message arrived while no request was pending. Such a message means that something else has
  // killed the subprocess.
  if (sandbox !== undefined && receiveMessageOnPort(sandbox.port) !== undefined) stopSandbox()
  sandbox ??= startSandbox()
  sandbox.idle.refresh()
  sandbox.port.postMessage({ source, candidates })
  const { results, tookMs = 0, error } = awaitResponse(sandbox)
  if (results === undefined) throw new Error(error)
  return { results, tookMs }
}

function startSandbox(): Sandbox {
  const { port1: port, port2 } = new MessageChannel()
  const ready = new Int32Array(new SharedArrayBuffer(4))
  const args = [`--max-old-space-size=${limits.customHeapMb}`, '--title=skein rules', '-e', program]
  const worker = new Worker(thread, {
    eval: true,
    execArgv: [],
    workerData: { port: port2, ready, args },
    transferList: [port2],
  })
  worker.unref()
  // Ignore the worker's `error` event, which would crash the node if unhandled. A caller that is waiting for a response
  // gets an error anyway.
  worker.on('error', () => {})
  sandbox = { port, ready, idle: setTimeout(stopSandbox, idleMs).unref() }
  const { error } = awaitResponse(sandbox)
  if (error !== undefined) throw new Error(`the sandbox could not be started: ${error}`)
  return sandbox
}

function stopSandbox(): void {
  clearTimeout(sandbox?.idle)
  sandbox?.port.close()
  sandbox = undefined
}

function awaitResponse({ port, ready }: Sandbox): SandboxResponse {
  Atomics.wait(ready, 0, 0, responseTimeoutMs)
  Atomics.store(ready, 0, 0)
  const received = receiveMessageOnPort(port) as { readonly message: SandboxResponse } | undefined
  const response = received?.message ?? {
    error: `the sandbox did not respond within ${responseTimeoutMs} ms`,
    hasExited: true,
  }
  if (response.hasExited === true) stopSandbox()
  return response
}
