/** Runs a suite in the namespaces of private-host.sh, and starts programs there. */
import { execFile, spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, openSync } from 'node:fs'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { skipSuite } from '../exit-codes.ts'

export const root: string = join(import.meta.dirname, '../../..')

/** Only ends a hang. */
const waitTimeoutMs = 300_000
const pollMs = 1_000

/**
 * Returns the work directory if this process is on a private host. Otherwise it runs this script again on a new one, and
 * exits with its exit code. The suite is skipped without root, or if one of `programs` is missing.
 */
export async function enterPrivateHost(programs: readonly string[]): Promise<string> {
  const entered = process.env['SKEIN_PRIVATE_HOST']
  if (entered !== undefined) return entered
  const missing = ['unshare', 'ip', 'iptables', 'crun', ...programs].filter(
    (program) => spawnSync('sh', ['-c', `command -v ${program}`]).status !== 0,
  )
  if (missing.length > 0) skipSuite(`${missing.join(', ')} not installed`)
  if (process.getuid?.() !== 0) skipSuite('requires root on Linux')
  const work = await mkdtemp(join(tmpdir(), 'skein-host-'))
  const script = join(import.meta.dirname, 'private-host.sh')
  const host = spawn('bash', [script, work, ...process.argv], { stdio: 'inherit' })
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => host.kill('SIGKILL'))
  const [code] = (await once(host, 'exit')) as [number | null]
  if (code === 1) console.log(`The logs are in ${work}`)
  else await rm(work, { recursive: true, force: true, maxRetries: 10 })
  process.exit(code ?? 1)
}

/** Runs a command and returns its output. If it fails, the error contains the output. */
export function run(program: string, args: readonly string[], input = ''): Promise<string> {
  return new Promise((resolve, reject) => {
    const child = execFile(program, args, { cwd: root, maxBuffer: 2 ** 28 }, (error, stdout) => {
      if (error === null) resolve(stdout.trim())
      else reject(new Error(`${error.message}\n${stdout}`))
    })
    // A command that exits without reading its input reports that through its exit code.
    child.stdin?.on('error', () => undefined).end(input)
  })
}

/** Starts a program that runs until the private host ends, and logs to `WORK/PROGRAM.log`. */
export function startDaemon(work: string, program: string, args: readonly string[]): void {
  const log = openSync(join(work, `${program}.log`), 'a')
  spawn(program, args, { cwd: work, stdio: ['ignore', log, log] }).unref()
  closeSync(log)
}

/** Hides a directory of the host behind an empty one in `work`. */
export async function replaceDirectory(work: string, path: string): Promise<void> {
  const replacement = join(work, 'mounts', path)
  await mkdir(replacement, { recursive: true })
  await run('mount', ['--bind', replacement, path])
}

/** Repeats `attempt` until it neither throws nor returns false. */
export async function until(what: string, attempt: () => unknown): Promise<void> {
  const endMs = performance.now() + waitTimeoutMs
  let cause: unknown
  while (performance.now() < endMs) {
    try {
      if ((await attempt()) !== false) return
    } catch (error) {
      cause = error
    }
    await sleep(pollMs)
  }
  throw new Error(`timed out waiting until ${what}`, { cause })
}

/** Runs one step of a scenario, and prints its name and what it returns. */
export async function step(name: string, body: () => Promise<string | void>): Promise<void> {
  const startMs = performance.now()
  console.log(name)
  const result = await body()
  console.log(`  ok after ${((performance.now() - startMs) / 1000).toFixed(0)} s${result ? `: ${result}` : ''}`)
}
