/** The report of one seed, and the totals of a campaign over many. */
import { generateScenario, type SimOptions } from '../../packages/testing/sim/random-options.ts'
import type { Violation } from '../../packages/testing/sim/checker-interface.ts'
import { rules } from './rules.ts'
import { shrink } from '../../packages/testing/sim/shrink.ts'
import { describe, type Scenario } from '../../packages/testing/sim/scenario.ts'
import { runAged, type AgedResult } from './aged/run-seed.ts'
import { allCheckers } from './checkers/all-checkers.ts'
import { memberLists } from './checkers/member-lists.ts'
import { disputes, disputesOf, lastingConflicts } from './disputes.ts'
import { simulatedEffects } from './effects.ts'
import { fleetScenario } from './fleets.ts'
import { program } from './jobs.ts'
import { tickets, withCopies } from './tickets.ts'
import { racingAgents } from './turns/racing-agents.ts'
import { turnsScenario } from './turns/scenarios.ts'
import { runScenario, type RunSettings } from '../../packages/testing/sim/simulation.ts'

export interface SeedReport {
  readonly seed: number
  readonly violation: Violation | undefined
  readonly counts: Readonly<Record<string, number>>
  readonly events: number
  readonly writes: number
  readonly tookMs: number
  readonly convergedMs: number
  readonly trace: number
}

/** The share of seeds with corrupt rows, if corruption is requested. */
export const defaultCorruptionRate: number = 0.12
/** Every fiftieth seed runs twice and must behave the same. */
const twiceEvery = 50

/**
 * The work of the agents: a mix of all writes, tasks, or tasks that only one side of a partition may do. With `tickets`, nodes also shut down cleanly and continue
 * under their last origin. With `conflicts`, agents share a few records under changing rules and policies. With `turns`, they race with conditional writes.
 * `fleet` and `fleet-turns` are `mixed` and `turns` with leaves, and in some seeds with more than 32 hosts.
 */
export type Work = 'mixed' | 'tasks' | 'exclusive' | 'tickets' | 'conflicts' | 'turns' | 'fleet' | 'fleet-turns'

/** `aged` runs complete nodes with a past, and has no scenario that could be shrunk. */
export type Workload = Work | 'aged'

export const settingsFor: Readonly<Record<Work, RunSettings>> = {
  mixed: { checkers: allCheckers },
  tasks: { program, checkers: [...allCheckers, simulatedEffects()] },
  exclusive: { program, checkers: [...allCheckers, simulatedEffects(true)] },
  tickets: { checkers: [...allCheckers, tickets] },
  conflicts: { program: disputes, checkers: [...allCheckers, lastingConflicts] },
  turns: { checkers: [...allCheckers, racingAgents] },
  fleet: { checkers: [...allCheckers, memberLists] },
  'fleet-turns': { checkers: [...allCheckers, racingAgents, memberLists] },
}

export function settingsOf(work: Work, seed: number): RunSettings {
  return work === 'conflicts' ? { ...settingsFor.conflicts, program: disputesOf(seed) } : settingsFor[work]
}

export function scenarioFor(work: Work, seed: number, corruptionRate: number = 0): Scenario {
  if (work === 'turns' || work === 'fleet-turns') return turnsScenario(seed, work === 'fleet-turns')
  if (work === 'fleet') return fleetScenario(seed, corruptionRate)
  const scenario = generateScenario(seed, corruptionRate)
  return work === 'tickets' ? withCopies(scenario) : scenario
}

export function printOptions(options: SimOptions): string {
  return Object.entries(options)
    .map(([name, value]) => `  ${name.padEnd(12)} ${JSON.stringify(value)}`)
    .join('\n')
}

function runOnce(seed: number, corruptionRate: number, work: Workload): Omit<AgedResult, 'transcript'> {
  if (work === 'aged') return runAged(seed)
  const result = runScenario(scenarioFor(work, seed, corruptionRate), settingsOf(work, seed))
  return { ...result, counts: Object.fromEntries(result.counts) }
}

export function runSeed(
  seed: number,
  corruptionRate: number = 0,
  work: Workload = 'mixed',
  isCheckedTwice: boolean = seed % twiceEvery === 0,
): SeedReport {
  const { violations, counts, events, writes, tookMs, convergedMs, trace } = runOnce(seed, corruptionRate, work)
  let [violation] = violations
  if (isCheckedTwice && violation === undefined) {
    const again = runOnce(seed, corruptionRate, work)
    if (again.trace !== trace) {
      violation = { rule: 'determinism', message: `the trace was ${trace}, and then ${again.trace}`, at: again.tookMs }
    }
  }
  return { seed, violation, counts, events, writes, tookMs, convergedMs, trace }
}

export class Totals {
  seeds: number = 0
  events: number = 0
  writes: number = 0
  virtualMs: number = 0
  /** The longest time that a fleet took to converge after healing. */
  slowestMs: number = 0
  slowestSeed: number = 0
  readonly counts: Map<string, number> = new Map()
  readonly failed: SeedReport[] = []

  add(report: SeedReport): void {
    this.seeds++
    this.events += report.events
    this.writes += report.writes
    this.virtualMs += report.tookMs
    if (report.convergedMs > this.slowestMs) {
      this.slowestMs = report.convergedMs
      this.slowestSeed = report.seed
    }
    for (const [what, count] of Object.entries(report.counts)) {
      this.counts.set(what, (this.counts.get(what) ?? 0) + count)
    }
    if (report.violation !== undefined) this.failed.push(report)
  }

  get faults(): number {
    let sum = 0
    for (const [what, count] of this.counts) if (what.startsWith('fault: ')) sum += count
    return sum
  }
}

export function describeViolation({ rule, message, at }: Violation): string {
  return `[${rule}] at ${at} ms: ${message}\n  the rule: ${rules[rule as keyof typeof rules]}`
}

/** The scenario of a failing seed, shrunk as far as possible, with its complete transcript. */
export function describeFailure(seed: number, corruptionRate: number = 0, work: Workload = 'mixed'): string {
  if (work === 'aged') return runAged(seed).transcript.join('\n')
  const scenario = scenarioFor(work, seed, corruptionRate)
  const settings = settingsOf(work, scenario.options.seed)
  const [violation] = runScenario(scenario, settings).violations
  if (violation === undefined) return `seed ${seed}: no violation`
  const { scenario: short, runs } = shrink(scenario, violation.rule, settings)
  const { transcript, violations } = runScenario(short, { ...settings, verbose: true })
  const shown = violations.find(({ rule }) => rule === violation.rule) ?? violation
  const { actions, options } = short
  return [
    `seed ${seed}: ${describeViolation(violation)}`,
    `  again: npm run test:suite -- simulation --seed ${seed}${corruptionRate > 0 ? ' --corruption' : ''}${work === 'mixed' ? '' : ` --${work}`}`,
    '',
    `the shortest scenario found in ${runs} runs: ${actions.length} of ${scenario.actions.length} actions, ${options.nodes} of ${scenario.options.nodes} nodes`,
    ...actions.map((action) => `  ${String(action.at).padStart(8)}  ${describe(action)}`),
    '',
    'its circumstances:',
    printOptions(options),
    '',
    `its transcript, to: ${describeViolation(shown)}`,
    ...transcript,
  ].join('\n')
}

/**
 * Events that a full campaign must have seen; all others are only counted. A campaign in which one of them never happened has not
 * tested it, so it fails and names the event. (These are the "sometimes" assertions of FoundationDB and Antithesis.)
 */
export const required: readonly string[] = [
  'write: made',
  'write: expired',
  'write: rejected, the disk is full',
  'delta: received',
  'waiting room: used',
  'disk: unsynced records lost',
  'disk: records were replayed',
  'disk: an append during a checkpoint',
  'disk: full, an append or its sync failed',
  'disk: full, a write was rejected',
  'disk: a batch outlived its process',
  'link: cut',
  'message: lost',
  'message: doubled',
  'message: reordered',
  'message: garbled',
  'message: into the void',
  'fault: restore',
  'fault: clone',
  'fault: wipe',
  'fault: crash amid a snapshot',
  'fault: twin',
  'fork: found',
  'fork: settled',
  'check: acknowledged write',
  'disk: full, and then it took the batch',
  'session: deltas, done',
  'session: snapshot-receive, done',
  'session: snapshot-receive, lost',
  'session: snapshot-receive, timeout',
  'snapshot: a committed snapshot is applied',
  'snapshot: completed after a restart',
  'snapshot: only the difference is applied',
  'log: a part of it was pruned',
  'member: suspect',
  'member: dead',
  'member: left',
  'member: a suspicion was refuted',
  'fault: down for ever',
  'fault: mute for ever',
  'fault: delete-space',
  'write: budget_exceeded',
  'write: claim_held',
  'write: stale_fence',
  'check: an agent is present',
  'snapshot: a large entry is half merged',
]

export function missingMarks(counts: ReadonlyMap<string, number>): string[] {
  return required.filter((mark) => (counts.get(mark) ?? 0) === 0)
}
