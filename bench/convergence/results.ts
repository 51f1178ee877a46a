/** Everything that a campaign has measured, as it is stored in a file, and queries on it. */
import { spread } from '../harness/measure.ts'
import type { Machine } from '../harness/host-info.ts'
import { machineLines, number } from '../harness/report.ts'
import type { Figure, Spread } from '../harness/scenario.ts'
import type { Timing } from './campaign.ts'
import type { Absent, Contestant } from './contestant.ts'
import { Histogram, percentilesMs } from '../../packages/cli/bench/histogram.ts'
import { hasFailed, metrics, type Figures, type Metric, type MetricName, type Sample } from './sample.ts'
import type { Goal } from './scenario.ts'
import type { Durability, Kind } from './system.ts'

export interface SystemFacts {
  readonly id: string
  readonly kind: Kind
  readonly topology: 'mesh' | 'hub'
  readonly version: string
  readonly description: string
  readonly durability: Durability
  readonly durabilityDescription: string
  readonly notComparable: readonly string[]
}

/** A run, and the scenarios that come from it. */
export interface Part {
  readonly command: string
  /** ISO format, to the second. */
  readonly date: string
  readonly machine: Machine
  /** Determines which packets are delayed and lost. */
  readonly seed?: number
  /** The letters of its scenarios. */
  readonly letters: readonly string[]
}

export interface Results extends Omit<Part, 'letters'> {
  readonly format: 2
  readonly quick: boolean
  /** Present if several runs were joined. */
  readonly parts?: readonly Part[]
  readonly systems: readonly SystemFacts[]
  /** What the run was asked for, and could not start. */
  readonly absent: readonly Absent[]
  /** The systems that a scenario leaves out, with the reasons: by scenario, then by system. */
  readonly excluded: Readonly<Record<string, readonly Absent[]>>
  /** The parts that only a larger run includes, one sentence each. */
  readonly leftOut: readonly string[]
  readonly samples: readonly Sample[]
  readonly took: readonly Timing[]
}

export function factsOf({ id, system, variant }: Contestant): SystemFacts {
  const { kind, topology, version, description, notComparable } = system
  const { durability, description: durabilityDescription } = variant
  return { id, kind, topology, version, description, durability, durabilityDescription, notComparable }
}

export function lettersOf({ samples }: Results): string[] {
  return [...new Set(samples.map(({ scenario }) => scenario))].sort()
}

export function partsOf(results: Results): readonly Part[] {
  const { command, date, machine, seed, parts } = results
  return parts ?? [{ command, date, machine, ...(seed !== undefined && { seed }), letters: lettersOf(results) }]
}

/**
 * The command, machine and, if several runs were joined, the scenarios of each run. Lines that an earlier run already
 * has are not repeated.
 */
export function originsOf(results: Results): { command: string; description: string; lines: readonly string[] }[] {
  const said = new Set<string>()
  return partsOf(results).map(({ command, date, machine, seed, letters }) => {
    const lines = machineLines(machine).filter((line) => !said.has(line))
    for (const line of lines) said.add(line)
    const day = `commit ${machine.commit} on ${date.slice(0, 10)}${seed === undefined ? '' : `, seed ${seed}`}`
    return { command, description: results.parts === undefined ? day : `${day}: ${letters.join(', ')}`, lines }
  })
}

export function samplesOf(results: Results, scenario: string, setting: string, system?: string): Sample[] {
  return results.samples.filter(
    (item) =>
      item.scenario === scenario && item.setting === setting && (system === undefined || item.system === system),
  )
}

export function settingsOf(results: Results, scenario: string): string[] {
  const own = results.samples.filter((sample) => sample.scenario === scenario)
  return [...new Set(own.map(({ setting }) => setting))]
}

/** The first failure, if any. The samples then count as failed as a whole. */
export function failureOf(samples: readonly Sample[]): string | undefined {
  return samples.find(({ failed }) => failed !== undefined)?.failed
}

const ofLag: readonly MetricName[] = ['p50', 'p90', 'p99', 'p999', 'max']

/**
 * A metric over all rounds. Lag is taken over all changes together, because a single round has few slow ones. The
 * range next to it is that of the rounds.
 */
export function valueOf(samples: readonly Sample[], metric: MetricName): Spread | undefined {
  if (failureOf(samples) !== undefined) return undefined
  const values = samples.flatMap(({ figures }) => figures[metric] ?? [])
  if (values.length === 0) return undefined
  const lags = samples.flatMap(({ lag }) => lag ?? [])
  if (!ofLag.includes(metric) || lags.length === 0) return spread(values)
  const pooled: Figures = percentilesMs(Histogram.of(...lags))
  return { ...spread(values), median: pooled[metric] ?? Number.NaN }
}

export interface Judged extends Figure {
  readonly scenario: string
  readonly setting: string
  /** Why a figure with a goal is missing. This counts as a missed goal. */
  readonly failed?: string
}

/** The figure, or why there is none. */
export function measuredText({ failed, value, unit }: Judged): string {
  return failed ?? number(value.median, unit)
}

const noSpread: Spread = { median: Number.NaN, low: Number.NaN, high: Number.NaN, rounds: 0 }

/** Evaluates a goal. Undefined if its system or its reference was not measured. */
export function judged(results: Results, scenario: string, goal: Goal): Judged | undefined {
  const { setting, metric, of, over, atMost, atLeast } = goal
  const own = samplesOf(results, scenario, setting, of)
  if (own.length === 0) return undefined
  const value = valueOf(own, metric)
  const bounds = { ...(atMost !== undefined && { atMost }), ...(atLeast !== undefined && { atLeast }) }
  const limit = Object.keys(bounds).length === 0 ? {} : { goal: bounds }
  const { unit: ownUnit, description } = metrics[metric]
  const unit = over !== undefined ? 'x' : ownUnit === '' ? 'entries' : unitOf(ownUnit)
  if (value === undefined) {
    const failed = failureOf(own) ?? 'not measured'
    const name = over === undefined ? `${of}: ${description}` : `${of} / ${over.description}: ${description}`
    return { scenario, setting, name, unit, value: noSpread, ...limit, failed }
  }
  if (over === undefined) {
    return { scenario, setting, name: `${of}: ${description}`, unit, value, ...limit }
  }
  const other = bestOf(results, scenario, setting, metric, over)
  if (other === undefined) return undefined
  const theirs = samplesOf(results, scenario, setting, other)
  const whole = (value.median || Number.NaN) / (valueOf(theirs, metric)?.median ?? Number.NaN)
  const ratios = own.flatMap(({ round, figures }) => {
    const paired = theirs.find((item) => item.round === round)?.figures[metric]
    return paired === undefined || figures[metric] === undefined ? [] : [figures[metric] / paired]
  })
  const name = `${of} / ${over.description}${over.kinds === undefined ? '' : ` (${other})`}: ${description}`
  return {
    scenario,
    setting,
    name,
    unit,
    value: { ...spread(ratios), median: whole },
    ...limit,
  }
}

/** The systems that a scenario leaves out, by reason. Empty if it includes all. */
export function notAskedText({ excluded }: Results, scenario: string): string {
  const byReason = new Map<string, string[]>()
  for (const { id, reason } of excluded[scenario] ?? []) byReason.set(reason, [...(byReason.get(reason) ?? []), id])
  if (byReason.size === 0) return ''
  return `Left out: ${[...byReason].map(([reason, ids]) => `${ids.join(', ')} (${reason})`).join('; ')}.`
}

/** Everything that Skein failed to do, with or without a goal, one line each. */
export function ownFailures({ samples, systems }: Results): string[] {
  const own = new Set(systems.flatMap(({ id, kind }) => (kind === 'skein' ? [id] : [])))
  const lines = samples.flatMap((sample) => {
    const { scenario, setting, system, failed } = sample
    return own.has(system) && hasFailed(sample) ? [`(${scenario}) ${setting}, ${system}: ${failed}`] : []
  })
  return [...new Set(lines)]
}

/** Everything that the run was asked for and has no figures of, one line each. */
export function notMeasured({ absent, samples }: Results): string[] {
  const unfinished = samples.flatMap(({ scenario, setting, system, failed }) =>
    failed === undefined ? [] : [`(${scenario}) ${setting}, ${system}: ${failed}`],
  )
  return [...absent.map(({ id, reason }) => `${id}: ${reason}`), ...new Set(unfinished)]
}

function unitOf(unit: Exclude<Metric['unit'], ''>): Figure['unit'] {
  return unit === '/s' ? 'ops/s' : unit
}

function bestOf(
  results: Results,
  scenario: string,
  setting: string,
  metric: MetricName,
  { ids = [], kinds = [] }: NonNullable<Goal['over']>,
): string | undefined {
  const sign = metrics[metric].better === 'less' ? 1 : -1
  return results.systems
    .filter(({ id, kind }) => ids.includes(id) || kinds.includes(kind))
    .flatMap(({ id }) => {
      const value = valueOf(samplesOf(results, scenario, setting, id), metric)
      return value === undefined ? [] : [{ id, value: sign * value.median }]
    })
    .sort((a, b) => a.value - b.value)[0]?.id
}

export interface Ahead {
  readonly scenario: string
  readonly setting: string
  readonly metric: MetricName
  readonly system: string
  readonly theirs: number
  readonly ours: number
}

/** Where another system, not a floor, has a better figure than Skein at `os`, by more than rounding. */
export function ahead(results: Results, shows: Readonly<Record<string, readonly MetricName[]>>): Ahead[] {
  const found: Ahead[] = []
  for (const [scenario, shown] of Object.entries(shows)) {
    for (const setting of settingsOf(results, scenario)) {
      for (const metric of shown) {
        const { better, isInput, enough = -Infinity } = metrics[metric]
        if (isInput === true) continue
        const ours = valueOf(samplesOf(results, scenario, setting, 'skein os'), metric)?.median
        if (ours === undefined) continue
        for (const { id, kind } of results.systems) {
          if (kind === 'skein' || kind === 'floor') continue
          const theirs = valueOf(samplesOf(results, scenario, setting, id), metric)?.median
          if (theirs === undefined) continue
          const isAhead = better === 'less' ? Math.max(theirs, enough) < ours * 0.99 : theirs > ours * 1.01
          if (isAhead) found.push({ scenario, setting, metric, system: id, theirs, ours })
        }
      }
    }
  }
  return found
}
