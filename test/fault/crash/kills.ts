/**
 * Kills. A real process with a real disk receives SIGKILL at a random point while opening, writing, pruning, deleting a
 * space or a large entry, or closing. One directory is reused for many runs, so that origins and interrupted recoveries accumulate.
 * Between runs, the directory or a copy of it is opened and fully checked.
 */
import { spawn, type ChildProcess } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { fileURLToPath } from 'node:url'
import { prng, type Prng } from '../../../src/base/prng.ts'
import type { Line, ChildOptions } from './child.ts'
import { Findings, type Finding } from './findings.ts'
import { removeOrphans } from './disk.ts'
import { inspect } from './inspect.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from './jobs.ts'
import { Ledger } from './ledger.ts'
import { RunHistory } from './rebuild.ts'

interface Plan {
  /** The process is killed after this line. */
  readonly after: 'opening' | 'open' | 'special' | 'closing'
  readonly delayMs: number
  readonly special?: ChildOptions['special']
  readonly closeAfterMs?: number
}

const childPath = fileURLToPath(new URL('child.ts', import.meta.url))

let running: ChildProcess | undefined
/** No child process may outlive the driver. */
process.on('exit', () => running?.kill('SIGKILL'))

export async function runKills(job: Job, progress: Progress): Promise<Report> {
  const chance = prng(job.seed)
  const figures: Counters = {}
  const violations: Violation[] = []
  const dir = join(job.dir, 'data')
  const ledger = new Ledger()
  const memory = new RunHistory()
  // A pruned log cannot be replayed from the start, so only some directories are pruned.
  const prunes = chance.chance(0.3)
  const deletesSpaces = chance.chance(0.4)
  for (let point = 1; point <= job.points; point++) {
    const plan = planOf(chance, prunes, deletesSpaces)
    const orders: ChildOptions = {
      dir,
      prunes,
      deletesSpaces,
      runName: `k${job.number}.${point}`,
      seed: chance.uint32(),
      ...(plan.special && { special: plan.special }),
      ...(plan.closeAfterMs !== undefined && { closeAfterMs: plan.closeAfterMs }),
      // The first run must leave some data.
      ...(job.inject && (point > 1 || job.inject === 'early-ack') && { inject: job.inject }),
    }
    const { findings, killed, slept } = await runChild(orders, plan, ledger, memory)
    count(figures, killed ? 'kills' : 'closed in order')
    count(figures, `killed after ${plan.special ?? plan.after}`, killed ? 1 : 0)
    const ofLife = ledger.items.length
    // Checking a copy keeps the directory as the kill left it. The next run recovers it, and may be killed meanwhile.
    const looked = chance.chance(0.5) ? join(job.dir, `copy-${point}`) : dir
    const evidence = join(job.dir, `evidence-${point}`)
    // If it was killed before it created anything, there is nothing to copy.
    if (existsSync(dir))
      for (const to of new Set([evidence, looked])) if (to !== dir) cpSync(dir, to, { recursive: true })
    if (looked !== dir) count(figures, 'orphan tables removed after kills', await removeOrphans(looked))
    const inspection = await inspect({ dir: looked, ledger, memory })
    if (looked !== dir) rmSync(looked, { recursive: true, force: true })
    const all = [...findings, ...inspection.findings]
    for (const finding of all) {
      const where = `point ${point}: killed ${plan.delayMs} ms after "${plan.special ?? plan.after}" (slept ${slept} ms), ${ofLife} operations issued, opened ${looked === dir ? 'in place' : 'as a copy'}`
      violations.push({ ...finding, phase: job.phase, job: job.number, point: where, kept: evidence })
    }
    count(figures, 'operations issued', ofLife)
    count(figures, 'acknowledged writes checked', inspection.settlement?.acknowledged ?? 0)
    count(figures, 'operations found', inspection.settlement?.survivors ?? 0)
    progress({ kills: 1 })
    // After a finding the ledger no longer fits the directory, so later findings would only be noise.
    if (all.length > 0) break
    rmSync(evidence, { recursive: true, force: true })
    if (inspection.settlement !== undefined) ledger.fold(inspection.settlement)
  }
  if (violations.length === 0) rmSync(job.dir, { recursive: true, force: true })
  return { figures, violations }
}

function planOf(chance: Prng, prunes: boolean, deletesSpaces: boolean): Plan {
  // A delay skewed toward small values.
  const soon = (maxMs: number): number => Math.floor(maxMs * (chance.below(1000) / 1000) ** 2)
  const choice = chance.below(10)
  if (choice === 0) return { after: 'opening', delayMs: soon(40) }
  if (choice === 1) return { after: 'closing', delayMs: soon(12), closeAfterMs: chance.below(200) }
  if (choice === 2 && prunes) return { after: 'special', special: 'prune', delayMs: soon(12) }
  if (choice === 3 && deletesSpaces) return { after: 'special', special: 'delete-space', delayMs: soon(12) }
  if (choice === 4) return { after: 'special', special: 'delete-large', delayMs: soon(40) }
  if (choice === 5 || choice === 6) return { after: 'special', special: 'clean-up', delayMs: chance.below(400) }
  return { after: 'open', delayMs: soon(300) }
}

/** The last line may be incomplete, in which case the operation that it announces had not started. */
function parsed(text: string): Line | undefined {
  try {
    return JSON.parse(text) as Line
  } catch {
    return undefined
  }
}

interface RunResult {
  readonly findings: readonly Finding[]
  readonly killed: boolean
  /** The actual time of the timer. */
  readonly slept: number
}

function runChild(orders: ChildOptions, plan: Plan, ledger: Ledger, memory: RunHistory): Promise<RunResult> {
  mkdirSync(join(orders.dir, '..'), { recursive: true })
  const child = spawn(process.execPath, [childPath, JSON.stringify(orders)], {
    stdio: ['ignore', 'ignore', 'pipe', 'pipe'],
  })
  running = child
  const findings = new Findings()
  let slept = 0
  let killed = false
  let errors = ''
  const onLine = (line: Line): void => {
    if (line.is === plan.after) {
      const startMs = performance.now()
      setTimeout(() => {
        slept = Math.round(performance.now() - startMs)
        killed = child.kill('SIGKILL')
      }, plan.delayMs)
    }
    if (line.is === 'open') findings.addAll(memory.incarnation(line.origin))
    else if (line.is === 'issue') ledger.issue(line.name, line.operation)
    else if (line.is === 'made') ledger.made(line.name, line.outcome)
    else if (line.is === 'acknowledged') ledger.acknowledge(line.name)
    else if (line.is === 'rejected' && line.code !== 'closed')
      findings.add('died', `${line.name} was rejected with ${line.code}`)
  }
  child.stderr?.setEncoding('utf8').on('data', (text: string) => (errors += text))
  const lines = createInterface({ input: child.stdio[3] as NodeJS.ReadableStream, crlfDelay: Infinity })
  const ended = new Promise<void>((resolve) => lines.once('close', resolve))
  lines.on('line', (text) => {
    const line = parsed(text)
    if (line !== undefined) onLine(line)
  })
  return new Promise((resolve, reject) => {
    child.once('error', reject)
    child.once('close', (code, signal) => {
      running = undefined
      if (signal !== 'SIGKILL' && code !== 0)
        findings.add('died', `it ended with ${code ?? signal}: ${errors.trim().slice(0, 2000)}`)
      void ended.then(() => resolve({ findings: findings.list, killed: killed && signal === 'SIGKILL', slept }))
    })
  })
}
