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
 * The results for a prefix of the submitted candidates and the time that they took, or else the reason for failure and
 * whether the subprocess has exited.
 */
interface SandboxResponse {
  readonly says?: readonly boolean[]
  readonly tookMs?: number
  readonly why?: string
  readonly isOver?: boolean
}

interface Sandbox {
  readonly port: MessagePort
  /** Set to 1 when a message has arrived. */
  readonly bell: Int32Array
  readonly idle: NodeJS.Timeout
}

/**
 * The subprocess responds after this time even if candidates remain; a further request evaluates the rest. Untuned: one
 * call is much shorter.
 */
const timeSliceMs = 10
/** The response timeout. Startup takes about 100 ms and a response less, but a busy host may stall. Untuned. */
const responseTimeoutMs = 10_000
/** How often the watchdog checks the duration of a call. Untuned. */
const watchdogIntervalMs = 50
/** The subprocess and thread, which use about 30 MB, are stopped after this long without a request. Untuned. */
const idleMs = 60_000

/** Measures processor time, so that a function does not seem slower on a busy host. */
const clock = `
const spentMs = () => {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}
`

/**
 * The watchdog, which kills the subprocess if a call takes too long. The counter is incremented when a call starts and
 * when it ends, so it is odd during a call.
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
 * The subprocess. It exits when its stdin closes, and therefore with the node, however the node stops. A thread watches
 * for this, because a looping function would block the main thread.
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
function answer({ source, meetings }) {
  const says = []
  try {
    const context = contexts.get(source) ?? contextOf(source)
    const fromMs = performance.now()
    const fromSpentMs = spentMs()
    // First one meeting, then two, then four: a slow function judges few meetings at a time.
    for (let tookMs = 0; ; tookMs = Math.min(performance.now() - fromMs, spentMs() - fromSpentMs)) {
      if (says.length === meetings.length || tookMs > ${timeSliceMs}) return { says, tookMs }
      const some = '[' + meetings.slice(says.length, 2 * says.length + 1) + ']'
      const script = new Script('JSON.parse(' + JSON.stringify(some) + ').map((one) => judge(one))')
      for (const one of script.runInContext(context)) {
        if (typeof one !== 'boolean') return { why: 'it answered ' + typeof one + ', not true or false' }
        says.push(one)
      }
    }
  } catch (error) {
    return { why: String(error).slice(0, 1000) }
  }
}
process.on('message', (question) => {
  Atomics.add(calls, 0, 1)
  const given = answer(question)
  Atomics.add(calls, 0, 1)
  process.send(given)
})
process.send({})
`

const thread = `
const { port, bell, args } = require('node:worker_threads').workerData
process.on('uncaughtException', (error) => tell({ why: String(error), isOver: true }))
if (require('node:sea').isSea()) throw new Error('this program is not run by a Node that could start another')
const child = require('node:child_process').spawn(process.execPath, args, {
  cwd: '/',
  env: { ...process.env, NODE_OPTIONS: '', ELECTRON_RUN_AS_NODE: '1' },
  stdio: ['pipe', 'ignore', 'ignore', 'ipc'],
})
function tell(answer) {
  port.postMessage(answer)
  Atomics.store(bell, 0, 1)
  Atomics.notify(bell, 0)
}
child.on('message', tell)
child.on('exit', (_, signal) => {
  tell({ why: signal === 'SIGTERM' ? 'it took more than ${limits.customMs} ms' : 'its memory ran out', isOver: true })
})
port.on('message', (question) => child.send(question))
port.on('close', () => child.kill('SIGKILL'))
`

/** Shared by all nodes in this process. */
let sandbox: Sandbox | undefined

/** Calls the function that `source` declares as `judge` on a prefix of the candidates. Throws if there is no result. */
export function judge(
  source: string,
  meetings: readonly string[],
): { readonly says: readonly boolean[]; readonly tookMs: number } {
  // An unsolicited message means that the subprocess was killed externally.
  if (sandbox !== undefined && receiveMessageOnPort(sandbox.port) !== undefined) stopSandbox()
  sandbox ??= startSandbox()
  sandbox.idle.refresh()
  sandbox.port.postMessage({ source, meetings })
  const { says, tookMs = 0, why } = awaitResponse(sandbox)
  if (says === undefined) throw new Error(why)
  return { says, tookMs }
}

function startSandbox(): Sandbox {
  const { port1: port, port2 } = new MessageChannel()
  const bell = new Int32Array(new SharedArrayBuffer(4))
  const args = [`--max-old-space-size=${limits.customHeapMb}`, '--title=skein rules', '-e', program]
  const worker = new Worker(thread, {
    eval: true,
    execArgv: [],
    workerData: { port: port2, bell, args },
    transferList: [port2],
  })
  worker.unref()
  // An unhandled error would crash the node. A waiting caller gets an error anyway.
  worker.on('error', () => {})
  sandbox = { port, bell, idle: setTimeout(stopSandbox, idleMs).unref() }
  const { why } = awaitResponse(sandbox)
  if (why !== undefined) throw new Error(`there is no process for it: ${why}`)
  return sandbox
}

function stopSandbox(): void {
  clearTimeout(sandbox?.idle)
  sandbox?.port.close()
  sandbox = undefined
}

function awaitResponse({ port, bell }: Sandbox): SandboxResponse {
  Atomics.wait(bell, 0, 0, responseTimeoutMs)
  Atomics.store(bell, 0, 0)
  const received = receiveMessageOnPort(port) as { readonly message: SandboxResponse } | undefined
  const response = received?.message ?? { why: `there was no answer within ${responseTimeoutMs} ms`, isOver: true }
  if (response.isOver === true) stopSandbox()
  return response
}
