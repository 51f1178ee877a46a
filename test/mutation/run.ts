/**
 * Injects one fault at a time into a scratch copy of the repository, and runs the tests that should detect it. A mutant
 * that survives is a gap in the tests. The faults are listed in faults.ts. A fault meant for the simulator counts as
 * killed only if a seed violates one of its rules, not if the process merely crashes. A timeout kills no mutant, because
 * a busy machine causes one too.
 */
import { spawn } from 'node:child_process'
import { cpSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, sep } from 'node:path'
import { parseArgs } from 'node:util'
import { hasNightlyTests, tierOf } from '../../scripts/test/tiers.ts'
import type { Crash, Fault, Seeds } from './fault.ts'
import { faults } from './faults.ts'
import { outcomeOf, type Outcome } from './outcome.ts'
import { linkNodeModules } from '../support/link-modules.ts'

const help = `npm run test:suite -- mutation [options] [TEXT...]

  TEXT         only the faults whose name contains one of these texts
  --by KIND    only the faults that tests, sim or crash must detect
  --workers N  mutants at a time (2)
  --help

Exit code 0: every mutant was killed. 1: one survived. 2: usage.`

const root = join(import.meta.dirname, '../..')
const copied = ['src', 'packages', 'test', 'bench', 'bin', 'clients', 'scripts', 'docs', 'examples']
const testFiles = globSync('{src,packages,test}/**/*.test.ts', { cwd: root }).map((path) => path.replaceAll(sep, '/'))

const fileTimeoutMs = { quick: 180_000, full: 1_800_000 }
const seedsTimeoutMs = 600_000
const crashTimeoutMs = 180_000
/** Seeds that the unmodified code must pass. A seed with tasks takes longer. */
const cleanSeeds = 60
const cleanTaskSeeds = 20

/** A way to run test files, named after the command that runs them so. */
interface Stage {
  readonly command: string
  readonly includes: (file: string) => boolean
  readonly size: keyof typeof fileTimeoutMs
  readonly options?: readonly string[]
}

/** In the order in which a change meets them. The report names the first that kills a mutant. */
const stages: readonly Stage[] = [
  {
    command: '.ci/run',
    includes: (file) => ['core', 'integration'].includes(tierOf(file)),
    size: 'quick',
    options: ['--tags-filter=!nightly'],
  },
  { command: '.ci/nightly', includes: hasNightlyTests, size: 'quick' },
  { command: 'properties', includes: () => true, size: 'full' },
]

async function main(): Promise<number> {
  const { values, positionals } = parseArgs({
    allowPositionals: true,
    options: { by: { type: 'string' }, workers: { type: 'string', default: '2' }, help: { type: 'boolean' } },
  })
  const queue = faults
    .filter((fault) => values.by === undefined || values.by in fault)
    .filter(({ name }) => positionals.length === 0 || positionals.some((text) => name.includes(text)))
  if (values.help === true) {
    console.log(help)
    return 0
  }
  if (queue.length === 0 || !(Number(values.workers) >= 1)) {
    console.error(`at least one fault must match, and --workers must be at least 1\n\n${help}`)
    return 2
  }
  const total = queue.length
  let survivors = 0
  console.log(`${total} mutants`)
  const work = async (): Promise<void> => {
    using copy = scratchCopy()
    for (let fault = queue.shift(); fault !== undefined; fault = queue.shift()) {
      const startMs = performance.now()
      const killer = await attempt(copy.dir, fault)
      if (killer === undefined) survivors++
      const seconds = ((performance.now() - startMs) / 1000).toFixed(1)
      console.log(
        `${killer === undefined ? 'SURVIVED' : 'killed  '}  ${fault.name}  (${killer ?? 'nothing'}, ${seconds} s)`,
      )
    }
  }
  await Promise.all(Array.from({ length: Number(values.workers) }, work))
  console.log(`${total - survivors} killed, ${survivors} survived`)
  return survivors === 0 ? 0 : 1
}

/** Returns what detected the fault, or undefined if nothing did. */
async function attempt(dir: string, fault: Fault): Promise<string | undefined> {
  if ('sim' in fault) {
    const { work } = fault.sim
    const clean = { seeds: work === undefined ? cleanSeeds : cleanTaskSeeds, ...(work && { work }) }
    await requireClean(`simulation ${work ?? 'mixed'}`, async () => (await runSeeds(root, clean)).isClean)
    return withFault(dir, fault, async () => (await runSeeds(dir, fault.sim)).found)
  }
  if ('crash' in fault) {
    await requireClean(`crash ${fault.crash.job} ${fault.crash.case}`, async () => !(await runCrash(root, fault.crash)))
    return withFault(dir, fault, () => runCrash(dir, fault.crash))
  }
  for (const stage of stages) {
    for (const file of candidateTests(fault.file, fault.tests).filter(stage.includes)) {
      const outcome = await withFault(dir, fault, () => runTests(dir, file, stage))
      if (outcome === 'timed out') console.log(`timeout   ${fault.name}  (${file} in ${stage.command})`)
      if (outcome !== 'failed') continue
      await requireClean(`${file} (${stage.command})`, async () => (await runTests(dir, file, stage)) === 'passed')
      return `${file} failed in ${stage.command}`
    }
  }
  return undefined
}

/**
 * Returns the test files that match the filters: first those closest to the mutated file, then in the order of the
 * filters. A nightly file must be named in full, since it may take minutes.
 */
function candidateTests(mutated: string, filters: readonly string[]): string[] {
  const commonLength = (path: string): number => path.split('').findIndex((char, index) => char !== mutated[index])
  const isSlow = (path: string): number => Number(path.includes('.slow.'))
  const rank = (path: string): number =>
    filters.findIndex((filter) => (path.includes('.nightly.') ? path === filter : path.includes(filter)))
  return testFiles
    .filter((path) => rank(path) >= 0)
    .sort(
      (a, b) => commonLength(b) - commonLength(a) || isSlow(a) - isSlow(b) || rank(a) - rank(b) || a.localeCompare(b),
    )
}

const cleanRuns = new Map<string, Promise<boolean>>()

/** Throws unless a check passes without any fault, since its failure would otherwise prove nothing. Runs each check once. */
async function requireClean(name: string, check: () => Promise<boolean>): Promise<void> {
  if (!cleanRuns.has(name)) cleanRuns.set(name, check())
  if (!(await cleanRuns.get(name))) throw new Error(`${name} fails without any fault; fix that first`)
}

async function withFault<T>(dir: string, fault: Fault, work: () => Promise<T>): Promise<T> {
  const path = join(dir, fault.file)
  const source = readFileSync(path, 'utf8')
  const parts = source.split(fault.find)
  if (parts.length !== 2) throw new Error(`${fault.name}: its text must occur exactly once in ${fault.file}`)
  writeFileSync(path, parts.join(fault.replace))
  try {
    return await work()
  } finally {
    writeFileSync(path, source)
  }
}

function scratchCopy(): Disposable & { readonly dir: string } {
  const dir = mkdtempSync(join(tmpdir(), 'skein-mutant-'))
  const remove = (): void => rmSync(dir, { recursive: true, force: true })
  process.once('exit', remove)
  for (const path of [...copied, 'package.json', 'package-lock.json', 'tsconfig.json', 'vitest.config.ts']) {
    cpSync(join(root, path), join(dir, path), { recursive: true })
  }
  linkNodeModules(dir)
  return { dir, [Symbol.dispose]: remove }
}

async function runTests(dir: string, file: string, { size, options = [] }: Stage): Promise<Outcome> {
  const args = [join(dir, 'node_modules/vitest/vitest.mjs'), 'run', '--bail=1', '--reporter=dot', ...options, file]
  return outcomeOf(await run(dir, args, fileTimeoutMs[size], { SKEIN_TEST_SIZE: size }))
}

/** Runs simulator seeds until one fails, and returns the violation. */
async function runSeeds(
  dir: string,
  { seeds, from = 1, corruption = false, work = 'mixed' }: Seeds,
): Promise<{ found: string | undefined; isClean: boolean }> {
  const args = [join(dir, 'test/simulation/run.ts'), '--first', '--workers', '1']
  args.push('--seeds', String(seeds), '--from', String(from), ...(corruption ? ['--corruption'] : []), `--${work}`)
  const { code, output } = await run(dir, args, seedsTimeoutMs)
  const [, seed, rule] = /^seed (\d+) failed \[(.+)\]$/m.exec(output) ?? []
  if (code !== 0 && seed === undefined) console.log(output.trim())
  const found = seed === undefined ? undefined : `[${rule}] after ${Number(seed) - from + 1} seeds`
  return { found, isClean: code === 0 }
}

/** Runs a crash case, and returns the name of the rule that it violated, if any. */
async function runCrash(dir: string, { job, case: id }: Crash): Promise<string | undefined> {
  const args = [join(dir, 'test/fault/crash/run.ts'), job, '--case', id, '--seed', '1']
  const { code, output } = await run(dir, args, crashTimeoutMs)
  const [, rule] = /^VIOLATION of "(.+)"/m.exec(output) ?? []
  if (code !== 0 && rule !== 'effect') console.log(output.trim())
  return rule
}

function run(
  dir: string,
  args: readonly string[],
  timeoutMs: number,
  variables: Readonly<Record<string, string>> = {},
): Promise<{ code: number | null; output: string }> {
  return new Promise((resolve) => {
    const env = { ...process.env, ...variables }
    // In its own process group, so that a timeout also ends its workers.
    const child = spawn(process.execPath, args, { cwd: dir, stdio: ['ignore', 'pipe', 'pipe'], env, detached: true })
    const kill = (): void => {
      if (child.pid !== undefined && child.exitCode === null) process.kill(-child.pid, 'SIGKILL')
    }
    process.once('exit', kill)
    let output = ''
    child.stdout.setEncoding('utf8').on('data', (text: string) => (output += text))
    child.stderr.setEncoding('utf8').on('data', (text: string) => (output += text))
    const timer = setTimeout(kill, timeoutMs)
    child.once('close', (code) => {
      clearTimeout(timer)
      process.off('exit', kill)
      resolve({ code, output })
    })
  })
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
process.exitCode = await main()
