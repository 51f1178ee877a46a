/**
 * Compares figures that are the same on every machine (bytes, round trips, copies, hops, and the work of a write) with
 * the committed ones. A change that moves one of them must update them with `npm run bench -- baseline --update`, so
 * that its diff shows it.
 */
import { readFileSync, writeFileSync } from 'node:fs'
import { growth } from '../growth/suite.ts'
import { gossip } from '../replication/gossip.ts'
import { smallFleets } from '../scale/run.ts'
import type { Suite, Unit } from './scenario.ts'
import { sync } from '../replication/sync.ts'
import { countWrites } from '../write-path/counts.ts'

const file = new URL('baseline.json', import.meta.url)

/**
 * The cheapest scenarios that cover digests, catch-up from the log, the broadcast tree and small fleets: about 25
 * seconds.
 */
const chosen: readonly (readonly [suite: Suite, scenario: string])[] = [
  [sync, 'equal replicas'],
  [sync, 'missed writes'],
  [sync, 'pruned writes'],
  [gossip, 'broadcast'],
  [smallFleets, '34 hosts'],
  [smallFleets, '10 jobs on 3 hosts'],
  [growth, 'rows of a long log'],
  [growth, 'merge of a long log'],
  [growth, 'simulated link'],
]

const exact: readonly Unit[] = ['bytes', 'round trips', 'copies', 'frames', 'hops', 'links', 'steps']

const writePrefix = 'write path, '

/**
 * How far a count of the write path may move in either direction: 3 %, or one event in 20 writes or bursts if that is
 * more. The counts repeat exactly, so this only spares small changes an update. Small changes still add up.
 */
function toleranceOf(name: string, committed: number): number {
  return name.startsWith(writePrefix) ? Math.max(0.03 * committed, 0.05) : 0
}

export type Baseline = Readonly<Record<string, number>>

async function measured(): Promise<Baseline> {
  const figures: Record<string, number> = {}
  for (const [suite, name] of chosen) {
    const scenario = suite.scenarios.find((item) => item.name === name)
    if (scenario === undefined) throw new Error(`${suite.name} has no scenario ${name}`)
    const outcome = await scenario.run({ quick: true, progress: () => undefined })
    for (const { name: figure, unit, value } of outcome.figures) {
      if (exact.includes(unit)) figures[`${suite.name}, ${name}: ${figure} (${unit})`] = value.median
    }
  }
  for (const [name, count] of await countWrites()) figures[`${writePrefix}${name}`] = count
  return figures
}

/** Returns one line for each figure that changed. */
export function differences(before: Baseline, after: Baseline): string[] {
  const names = [...new Set([...Object.keys(before), ...Object.keys(after)])]
  return names.flatMap((name) => {
    const [old, now] = [before[name], after[name]]
    if (old === undefined) return [`${name}: ${now}, not in the baseline`]
    if (now === undefined) return [`${name}: ${old} in the baseline, not measured any more`]
    return Math.abs(now - old) <= toleranceOf(name, old) ? [] : [`${name}: ${old} in the baseline, ${now} now`]
  })
}

const help = `npm run bench -- baseline [--update]

Measures the figures that are the same on every machine, and compares them with bench/harness/baseline.json.
--update writes the new figures to that file.
Exits with 1 if a figure differs. The counts of the write path may differ by 3 %.
`

export async function baseline(args: readonly string[]): Promise<number> {
  if (args.some((arg) => arg !== '--update')) {
    process.stdout.write(help)
    return args.includes('--help') ? 0 : 2
  }
  const now = await measured()
  if (args.includes('--update')) {
    writeFileSync(file, `${JSON.stringify(now, undefined, 2)}\n`)
    process.stdout.write(`bench/harness/baseline.json holds ${Object.keys(now).length} figures\n`)
    return 0
  }
  const found = differences(JSON.parse(readFileSync(file, 'utf8')) as Baseline, now)
  process.stdout.write(
    found.length === 0
      ? `${Object.keys(now).length} figures match the baseline.\n`
      : `Some figures changed (if this is intended: npm run bench -- baseline --update):\n${found.map((line) => `  ${line}\n`).join('')}`,
  )
  return found.length === 0 ? 0 : 1
}
