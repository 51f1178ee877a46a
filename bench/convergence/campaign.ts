/** Runs the steps of a plan. Contestants are interleaved within each round, and the starting contestant rotates. */
import { performance } from 'node:perf_hooks'
import type { Contestant } from './contestant.ts'
import type { Step } from './plan.ts'
import { hasFailed, leftOut, metrics, type Sample } from './sample.ts'
import type { RunContext, LagRun, Result, Run, Setting } from './scenario.ts'
import { bulk } from './runs/bulk.ts'
import { documents } from './runs/documents.ts'
import { crash } from './runs/crash.ts'
import { lag } from './runs/lag.ts'
import { load } from './runs/load.ts'
import { missed } from './runs/missed.ts'
import { partition } from './runs/partition.ts'
import { burst } from './runs/burst.ts'
import { slow } from './runs/slow.ts'

type Kind = Exclude<Run['kind'], 'lag'>
type Runners = { readonly [K in Kind]: (context: RunContext<Run & { readonly kind: K }>) => Promise<Result[]> }

const runners: Runners = { bulk, crash, documents, load, missed, partition, burst, slow }

export interface Campaign {
  readonly steps: readonly Step[]
  /**
   * The time limit for the whole campaign. Each step gets its share of the remaining time. Contestants that do not
   * fit into it are left out, and the report says so.
   */
  readonly withinSeconds?: number
  readonly seed?: number
  readonly onSample: (sample: Sample) => void
  readonly progress: (text: string) => void
  /** Called after each step, with an estimate for the remaining ones if the machine stays equally busy. */
  readonly finished: (took: Timing, leftSeconds: number) => void
}

/** The wall time of a setting, to plan campaigns by. */
export interface Timing {
  readonly scenario: string
  readonly setting: string
  readonly seconds: number
}

/** The contestants of a step, how to report their results, and whether there is time for another one. */
export interface Turns {
  readonly among: readonly Contestant[]
  readonly say: (contestant: Contestant, round: number, result: Result) => void
  readonly progress: (text: string) => void
  /** Seeds the simulated delay and loss on the links. */
  readonly seed: number
  readonly hasTime: () => boolean
}

function secondsOf(steps: readonly Step[]): number {
  return steps.reduce((sum, { seconds }) => sum + seconds, 0)
}

export async function campaign(options: Campaign): Promise<Timing[]> {
  const { steps, withinSeconds = Infinity, seed = 1, onSample, progress, finished } = options
  const took: Timing[] = []
  const beganMs = performance.now()
  const own: Sample[] = []
  for (const [at, { scenario, setting, among, seconds: expected }] of steps.entries()) {
    const { letter } = scenario
    const startedMs = performance.now()
    const share = expected / secondsOf(steps.slice(at))
    const endMs = startedMs + share * (beganMs + 1000 * withinSeconds - startedMs)
    const turns: Turns = {
      among,
      say(contestant, round, result) {
        const isAll = result.failed !== undefined && result.scenario === undefined
        for (const one of isAll && setting.also !== undefined ? [letter, setting.also] : [letter]) {
          const sample = { scenario: one, setting: setting.label, ...result, system: contestant.id, round }
          own.push(sample)
          onSample(sample)
        }
      },
      progress: (text) => progress(`(${letter}) ${text}`),
      seed,
      hasTime: () => performance.now() < endMs,
    }
    const included = among.filter((contestant) => {
      const earlier = own.filter(({ scenario: of, system }) => of === letter && system === contestant.id)
      const reason = skipReason(setting, earlier)
      if (reason !== undefined) turns.say(contestant, 0, { figures: {}, failed: reason })
      return reason === undefined
    })
    const inOrder = { ...turns, among: failedLast(included, own) }
    if (setting.run.kind === 'lag') await lag(setting as Setting<LagRun>, inOrder)
    else await runInterleaved(setting, inOrder)
    const nowMs = performance.now()
    const one = { scenario: letter, setting: setting.label, seconds: (nowMs - startedMs) / 1000 }
    took.push(one)
    const slowness = (nowMs - beganMs) / 1000 / Math.max(1, secondsOf(steps.slice(0, at + 1)))
    const left = withinSeconds - (nowMs - beganMs) / 1000
    finished(one, Math.max(0, Math.min(left, slowness * secondsOf(steps.slice(at + 1)))))
  }
  return took
}

/**
 * Contestants that are likely to hit a time limit must not take the time of others. So those that failed before run
 * last, except for Skein.
 */
function failedLast(among: readonly Contestant[], own: readonly Sample[]): Contestant[] {
  const failed = new Set(own.flatMap((sample) => (hasFailed(sample) ? [sample.system] : [])))
  const isLate = ({ id, system }: Contestant): boolean => system.kind !== 'skein' && failed.has(id)
  return among.toSorted((one, other) => Number(isLate(one)) - Number(isLate(other)))
}

/** Why a larger setting is skipped, judging by the results of a smaller one. */
function skipReason({ after }: Setting, earlier: readonly Sample[]): string | undefined {
  if (after === undefined) return undefined
  const { setting, min } = after
  const before = earlier.filter((sample) => sample.setting === setting)
  if (before.some(hasFailed)) return `not tried, since ${setting} was not completed`
  if (min === undefined) return undefined
  const { metric, value: atLeast } = min
  const value = before[0]?.figures[metric]
  if (value === undefined || value >= atLeast) return undefined
  const { unit, description } = metrics[metric]
  return `not tried: ${Math.round(value).toLocaleString('en')}${unit} ${description}, at ${setting}`
}

async function runInterleaved(
  { label, run, rounds, withinSeconds }: Setting,
  { among, say, progress, hasTime }: Turns,
): Promise<void> {
  /** A contestant that failed once is not retried, because every further round would hit the same time limit. */
  const failedContestants = new Set<Contestant>()
  for (let round = 0; round < rounds; round++) {
    for (let turn = 0; turn < among.length; turn++) {
      const contestant = among[(turn + round) % among.length] as Contestant
      if (failedContestants.has(contestant)) continue
      // The first contestant always runs, so that there is a result.
      if (round + turn > 0 && !hasTime()) {
        if (round === 0) say(contestant, 0, { figures: {}, failed: leftOut })
        failedContestants.add(contestant)
        continue
      }
      const text = `${label}: round ${round + 1} of ${rounds}, ${contestant.id}`
      progress(text)
      // Each runner receives the run of its own kind, which the compiler cannot infer from the table.
      const runner = runners[run.kind as Kind] as (context: RunContext) => Promise<Result[]>
      const withinMs = 1000 * withinSeconds
      try {
        const context = { contestant, run, withinMs, round, progress: (now: string) => progress(`${text}: ${now}`) }
        for (const result of await runner(context)) say(contestant, round, result)
      } catch (error) {
        failedContestants.add(contestant)
        say(contestant, round, { figures: {}, failed: error instanceof Error ? error.message : String(error) })
      }
    }
  }
}
