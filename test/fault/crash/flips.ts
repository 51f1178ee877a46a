/**
 * File corruption: one bit is flipped in any file of a directory, or the file is truncated, even in synced parts.
 * Afterwards every read must return the right value or a `store_` or identity error, never a wrong or silently missing
 * value. If a file is corrupted while the node runs, or a table was not verified on opening, a scrub must detect it.
 * Not tested, because the bundled LevelDB 1.20 cannot provide it: protection from corruption that LevelDB encounters
 * before our own checks. It reads tables without verifying checksums, and with assertions enabled, so it may abort the
 * process at a corrupt block while it opens (SIGABRT, counted below), or a compaction may rewrite corrupt content under a
 * valid checksum. Scrubs are therefore tested on fully compacted directories. No table is truncated while open, because it
 * is memory-mapped and the process would crash (SIGBUS).
 */
import { execFile } from 'node:child_process'
import { copyFileSync, mkdirSync, readdirSync, rmSync, statSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { prng, type Prng } from '../../../src/base/prng.ts'
import { openLevelStore } from '../../../src/store/level.ts'
import { lastCommit, runScript } from './cuts.ts'
import { layOut, type RedoWrite } from './disk.ts'
import { inspect } from './inspect.ts'
import type { Finding } from './findings.ts'
import { count, type Counters, type Job, type Progress, type Report, type Violation } from './jobs.ts'
import type { Ledger } from './ledger.ts'
import { flipBit } from './harm.ts'
import type { ScrubResult, ScrubOptions } from './scrub-child.ts'

const commits = 120

interface Original {
  readonly dir: string
  /** Closed cleanly, or left by a killed process. */
  readonly isClosed: boolean
  /** The number of operations issued by then, and how many of them survive in the intact directory. */
  readonly issued: number
  readonly survivors: number
}

export async function runFlips(job: Job, progress: Progress): Promise<Report> {
  const chance = prng(job.seed)
  const figures: Counters = {}
  const violations: Violation[] = []
  const scratch = join(job.dir, 'scratch')
  mkdirSync(scratch, { recursive: true })
  const closed = join(job.dir, 'data')
  const { ledger, moments } = await runScript({
    dir: closed,
    scratch,
    commits,
    job,
    name: `f${job.number}`,
    chance: chance.fork(1),
  })
  // The last capture while the node was open, including everything in the page cache.
  const crashed = join(job.dir, 'crashed')
  const last = moments.find(({ label }) => label === lastCommit)
  if (last === undefined) throw new Error('the script made no commit')
  layOut(crashed, last.capture)
  // Only the end of the redo log is live, so a flip at a random offset would almost never hit it.
  const newest = last.capture.redo.writes.filter(({ bytes }) => bytes[0] !== 0).slice(-3)
  const originals: Original[] = []
  for (const [dir, issued] of [
    [closed, ledger.items.length],
    [crashed, last.issued],
  ] as const) {
    const copy = join(job.dir, 'unharmed')
    copyAll(dir, copy)
    const { findings, settlement } = await inspect({ dir: copy, ledger, count: issued })
    rmSync(copy, { recursive: true })
    if (settlement === undefined || findings.length > 0)
      throw new Error(`${dir} is wrong before any flip: ${JSON.stringify(findings)}`)
    originals.push({ dir, isClosed: dir === closed, issued, survivors: settlement.survivors })
  }
  const settled = { ...(originals[0] as Original), dir: join(job.dir, 'settled') }
  copyAll(closed, settled.dir)
  await settle(settled.dir)
  for (let point = 1; point <= job.points; point++) {
    const dir = join(job.dir, `flip-${point}`)
    const evidence = `${dir}-evidence`
    const isScrub = chance.chance(0.1)
    const original = isScrub ? settled : chance.pick(originals)
    copyAll(original.dir, dir)
    const victim = pickVictim(dir, chance, isScrub)
    if (victim === undefined) throw new Error(`${original.dir} has no table to flip`)
    let message: string
    let result: FlipResult
    if (isScrub) [message, result] = await scrub(dir, victim, chance)
    else {
      message = `${corruptFile(dir, victim, chance, newest)}, ${original.isClosed ? 'closed in order' : 'crashed'}`
      copyAll(dir, evidence)
      result = await read(dir, ledger, original)
    }
    count(figures, 'flips')
    count(figures, `flip: ${result.is}`)
    if (victim === 'redo') count(figures, `flip in the redo log: ${result.is}`)
    count(figures, 'acknowledged writes checked', result.checked ?? 0)
    progress({ flips: 1 })
    rmSync(dir, { recursive: true, force: true })
    if (result.is !== 'violation') rmSync(evidence, { recursive: true, force: true })
    for (const finding of result.findings ?? []) {
      violations.push({
        ...finding,
        phase: job.phase,
        job: job.number,
        point: `flip ${point}: ${message}`,
        kept: evidence,
      })
    }
  }
  for (const used of violations.length === 0 ? [job.dir] : [scratch, closed, crashed, settled.dir])
    rmSync(used, { recursive: true, force: true })
  return { figures, violations }
}

/** Compacts the store completely. LevelDB abandons a running compaction when it closes. */
async function settle(dir: string): Promise<void> {
  await using store = await openLevelStore({ dir })
  await store.compact()
}

interface FlipResult {
  readonly is: 'rejected' | 'harmless' | 'found by a scrub' | 'LevelDB ended the process' | 'violation'
  readonly findings?: readonly Finding[]
  readonly checked?: number
}

/** Opens the directory and reads everything. */
async function read(dir: string, ledger: Ledger, { issued, survivors }: Original): Promise<FlipResult> {
  const { findings, error, settlement } = await inspect({ dir, ledger, count: issued })
  if (error !== undefined) {
    const isStores = error.code.startsWith('store_')
    return isStores
      ? { is: 'rejected' }
      : { is: 'violation', findings: [{ rule: 'silent', message: `${error.code}: ${error.message}` }] }
  }
  const checked = settlement?.acknowledged ?? 0
  if (findings.length > 0)
    return {
      is: 'violation',
      findings: findings.map(asSilent),
    }
  if (settlement?.survivors === survivors) return { is: 'harmless', checked }
  return {
    is: 'violation',
    findings: [
      {
        rule: 'silent',
        message: `writes were lost silently: ${settlement?.survivors} of ${survivors} survive`,
      },
    ],
  }
}

/** Flips one bit of a table, either before opening the store without verification or after opening it, and scrubs. */
async function scrub(dir: string, victim: string, chance: Prng): Promise<[message: string, result: FlipResult]> {
  const table = join(dir, victim)
  // The last 48 bytes are the footer, and its padding is never read.
  const at = chance.below(statSync(table).size - 48)
  const orders: ScrubOptions = { dir, table, at, bit: chance.below(8), isOpen: chance.chance(0.5) }
  const message = `${victim}: bit ${orders.bit} of byte ${at} flipped ${orders.isOpen ? 'while it was open' : 'and not looked at'}`
  const { stdout, stderr, code } = await run(JSON.stringify(orders))
  if (stdout !== '') {
    const { corruptions } = JSON.parse(stdout) as ScrubResult
    if (corruptions === undefined) return [message, { is: 'rejected' }]
    if (corruptions.length > 0) return [message, { is: 'found by a scrub' }]
    return [message, { is: 'violation', findings: [{ rule: 'scrub', message: 'the scrub finds nothing' }] }]
  }
  if (!orders.isOpen && code === 'SIGABRT' && stderr.includes('deps/leveldb'))
    return [message, { is: 'LevelDB ended the process' }]
  return [
    message,
    { is: 'violation', findings: [{ rule: 'scrub', message: `it ended with ${code}: ${stderr.slice(0, 2000)}` }] },
  ]
}

interface Run {
  readonly stdout: string
  readonly stderr: string
  readonly code: number | string | null
}

const childPath = fileURLToPath(new URL('scrub-child.ts', import.meta.url))

function run(orders: string): Promise<Run> {
  return new Promise((resolve) => {
    const child = execFile(process.execPath, [childPath, orders], { timeout: 30_000 }, (_, stdout, stderr) =>
      resolve({ stdout, stderr, code: child.exitCode ?? child.signalCode }),
    )
  })
}

function asSilent({ rule, message }: Finding): Finding {
  return { rule: 'silent', message: `(${rule}) ${message}` }
}

/** Picks a non-empty file. Each kind of file is equally likely, since otherwise most flips would hit tables. */
function pickVictim(dir: string, chance: Prng, isTable: boolean): string | undefined {
  const kinds = new Map<string, string[]>()
  for (const name of filesOf(dir)) {
    if (statSync(join(dir, name)).size === 0) continue
    const kind = name.endsWith('.ldb') ? 'table' : name.startsWith('lock/') ? 'lock' : name.replaceAll(/\d+/g, '')
    if (isTable && kind !== 'table') continue
    kinds.set(kind, [...(kinds.get(kind) ?? []), name])
  }
  // LevelDB's text log and the lock hold no data, but corrupting them must be harmless, so some flips hit them.
  const worthy = [...kinds].filter(([kind]) => !(kind.includes('LOG') || kind === 'lock') || chance.chance(0.2))
  if (worthy.length === 0) return undefined
  const [, names] = chance.pick([...worthy, ...worthy.filter(([kind]) => /^(table|redo|.*\.log)$/.test(kind))])
  return chance.pick(names)
}

/** Changes the file in place, and describes the change. */
function corruptFile(dir: string, name: string, chance: Prng, newest: readonly RedoWrite[]): string {
  const path = join(dir, name)
  const { size } = statSync(path)
  const record = name === 'redo' && chance.chance(0.8) ? chance.pick(newest) : undefined
  const at = record === undefined ? chance.below(size) : record.offset + chance.below(record.bytes.length)
  if (chance.chance(0.3)) {
    truncateSync(path, at)
    return `${name} cut from ${size} to ${at} bytes`
  }
  const bit = chance.below(8)
  flipBit(path, at, bit)
  return `${name}: bit ${bit} of byte ${at} of ${size} flipped`
}

function filesOf(dir: string): string[] {
  return readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name).slice(dir.length + 1))
    .sort()
}

function copyAll(from: string, to: string): void {
  for (const name of filesOf(from)) {
    mkdirSync(join(to, name, '..'), { recursive: true })
    copyFileSync(join(from, name), join(to, name))
  }
}
