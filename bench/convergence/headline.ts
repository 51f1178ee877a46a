/**
 * `npm run bench -- headline`: lag against write rate of the setup that the README describes, beside systems that also
 * keep three copies. All fleets stay open, and take turns at each rate.
 */
import { writeFileSync } from 'node:fs'
import { parseArgs } from 'node:util'
import { machine } from '../harness/host-info.ts'
import { putInto } from '../harness/publish.ts'
import { finishRun } from '../harness/report.ts'
import { installPackages } from './competitors/packages.ts'
import { contestants, type Contestant } from './contestant.ts'
import { readResults } from './files.ts'
import { Fleet } from './fleet.ts'
import { details, floodIds, floodSetting, lagIds, plot, rates, settingAt, summary } from './headline-report.ts'
import { factsOf, type Results } from './results.ts'
import { endWithSignals, runBuilt, say } from './run.ts'
import { burst } from './runs/burst.ts'
import { takenFigures, type Sample } from './sample.ts'
import type { Result } from './scenario.ts'
import { lagAmong, soonUs, writePaced } from './stage.ts'

const help = `npm run bench -- headline [options] [FILE.json]

Measures within six minutes, on an idle machine. It needs redis-server and nats-server on the path.
With a file written by --json, it measures nothing and reports that run.

  --quick        tiny sizes: to check that it works, not for figures to quote
  --json FILE    write all measurements
  --docs         publish the run: docs/guide/lag.svg, docs/internals/benchmarks.md and bench/results.md
  --help         this

Data goes to the system's directory for temporary files (TMPDIR): point it at a real disk.
`

const nodes = 3
const valueBytes = 128
const withinMs = 30_000
/** No round begins that would end later than this. */
const budgetMs = 345_000
/** Up to this rate, writers spin to be on time. Above it, that would take a whole core. */
const maxExactRate = 200

/** `warming` has the rate and the seconds of each phase. V8 has compiled a node's code after some thousand writes. */
const sizes = {
  full: {
    rounds: 5,
    seconds: 2,
    warming: [
      [500, 2],
      [2_000, 4],
    ],
    floodRounds: 3,
    flood: { warming: 8_000, count: 10_000 },
  },
  quick: { rounds: 1, seconds: 0.12, warming: [[500, 0.2]], floodRounds: 1, flood: { warming: 100, count: 300 } },
} as const

type Size = (typeof sizes)[keyof typeof sizes]

/** Every write has a new key. */
export async function measureSlice(fleet: Fleet, phase: number, rate: number, seconds: number): Promise<Result> {
  const writes = rate * seconds
  const keys = { of: 'own', name: `lag${phase}`, count: Math.ceil(writes) } as const
  const before = await fleet.taken()
  const load = { phase, keys, valueBytes, rate, writes, exactly: rate <= maxExactRate, withinMs }
  const done = await writePaced(fleet.members, { ...load, firstUs: soonUs() })
  const lags = await lagAmong(fleet.members, { phase, withinMs, ...done })
  const { seen = 0 } = lags.figures
  if (seen < 100)
    throw new Error(`${fleet.contestant.id}: ${seen.toFixed(1)} % of the writes arrived, at ${rate} a second`)
  const { cpu = 0 } = takenFigures(before, await fleet.taken(), done.writes)
  return { ...lags, figures: { ...lags.figures, cpuPerWrite: (1000 * cpu) / done.writes } }
}

function progress(text: string): void {
  say(`${process.uptime().toFixed(0).padStart(3)} s: ${text}\n`)
}

function rotated<T>(items: readonly T[], by: number): T[] {
  return items.map((_, at) => items[(at + by) % items.length] as T)
}

async function measureFloods(among: readonly Contestant[], { floodRounds, flood }: Size): Promise<Sample[]> {
  const samples: Sample[] = []
  const run = { kind: 'burst', nodes, valueBytes, keys: 'distinct', ...flood } as const
  for (let round = 0; round < floodRounds; round++) {
    progress(`throughput, round ${round + 1} of ${floodRounds}`)
    for (const contestant of rotated(among, round)) {
      for (const result of await burst({ contestant, run, withinMs, round, progress })) {
        samples.push({ ...result, scenario: 'headline', setting: floodSetting, system: contestant.id, round })
      }
    }
  }
  return samples
}

async function measureLags(among: readonly Contestant[], size: Size, endMs: number): Promise<Sample[]> {
  const samples: Sample[] = []
  await using opened = new AsyncDisposableStack()
  const fleets: Fleet[] = []
  let phase = 0
  for (const contestant of among) {
    progress(`starting ${contestant.id}`)
    const fleet = opened.use(await Fleet.open(contestant, { nodes }))
    for (const [rate, seconds] of size.warming) await measureSlice(fleet, phase++, rate, seconds)
    fleets.push(fleet)
  }
  for (let round = 0; round < size.rounds; round++) {
    const startedMs = performance.now()
    for (const rate of rates) {
      progress(`${settingAt(rate)}, round ${round + 1} of ${size.rounds}`)
      for (const fleet of rotated(fleets, round)) {
        const result = await measureSlice(fleet, phase++, rate, size.seconds)
        samples.push({ ...result, scenario: 'headline', setting: settingAt(rate), system: fleet.contestant.id, round })
      }
    }
    const roundMs = performance.now() - startedMs
    if (performance.now() + roundMs > endMs) break
  }
  return samples
}

async function measure(present: readonly Contestant[], quick: boolean): Promise<Results> {
  endWithSignals()
  const endMs = performance.now() + budgetMs
  const facts = machine()
  const named = (id: string): Contestant => present.find((contestant) => contestant.id === id) as Contestant
  const [lagging, flooding] = [lagIds.map(named), floodIds.map(named)]
  if (!quick) runBuilt()
  const size = sizes[quick ? 'quick' : 'full']
  const floods = await measureFloods(flooding, size)
  return {
    format: 2,
    command: `npm run bench -- headline${quick ? ' --quick' : ''}`,
    date: new Date().toISOString(),
    quick,
    machine: facts,
    systems: [...lagging, ...flooding].map(factsOf),
    absent: [],
    excluded: {},
    leftOut: [],
    samples: [...(await measureLags(lagging, size, endMs)), ...floods],
    took: [],
  }
}

function publish(results: Results): void {
  if (results.quick) throw new Error('The docs show runs of full size, and this is a quick one.')
  writeFileSync(new URL('../../docs/guide/lag.svg', import.meta.url), plot(results))
  putInto(new URL('../../docs/internals/benchmarks.md', import.meta.url), 'headline', summary(results))
  putInto(new URL('../results.md', import.meta.url), 'headline', details(results))
}

export async function headline(args: readonly string[]): Promise<number> {
  try {
    const { values, positionals: files } = parseArgs({
      args: [...args],
      allowPositionals: true,
      options: {
        quick: { type: 'boolean', default: false },
        json: { type: 'string' },
        docs: { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    })
    if (values.help) {
      process.stdout.write(help)
      return 0
    }
    let results: Results
    if (files.length > 0) results = readResults(files)[0]
    else {
      await installPackages(say)
      const { present, absent } = await contestants()
      const missing = absent.map(({ id, reason }) => `${id}: ${reason}`)
      if (missing.length > 0) return finishRun(false, missing)
      results = await measure(present, values.quick)
    }
    process.stdout.write(`\n${details(results)}\n`)
    if (values.json !== undefined) writeFileSync(values.json, `${JSON.stringify(results)}\n`)
    if (values.docs) publish(results)
    return 0
  } catch (error) {
    say(`${error instanceof Error ? error.message : String(error)}\n`)
    return 1
  }
}
