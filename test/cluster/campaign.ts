/** One campaign: a new or an aged fleet goes through one round of faults, and the checker verifies the history. */
import { prng } from '../../src/base/prng.ts'
import { agedArgs, Past } from './aged.ts'
import { judge } from './checker.ts'
import type { Anomaly } from './checks/operations.ts'
import { convergenceTimeoutMs, Fleet, type FleetSettings } from './fleet.ts'
import { defaultSpace, type History } from './history.ts'
import { Round } from './round.ts'

export interface CampaignSettings extends FleetSettings {
  readonly lengthMs: number
  readonly isAged: boolean
  readonly log: (line: string) => void
}

export interface Campaign {
  readonly anomalies: readonly Anomaly[]
  /** Problems that the history does not show: nodes that exited, or that did not converge. */
  readonly problems: readonly string[]
  readonly stats: Readonly<Record<string, number>>
  /** What the nemesis did and when, in the time of the history. */
  readonly faults: readonly string[]
}

export async function campaign(settings: CampaignSettings): Promise<Campaign> {
  const { seed, nodes, lengthMs, home, isAged, log } = settings
  const random = prng(seed)
  const withClocks = random.fork(3).chance(0.5)
  const fleet = await Fleet.open(settings, random.fork(2), {
    hasAdjustableClocks: withClocks,
    args: isAged ? agedArgs : [],
  })
  const past = isAged ? new Past(fleet, log) : undefined
  const load = {
    typescriptLanes: 6,
    pythonLanes: 3,
    maxThinkMs: 400,
    httpClients: nodes,
    raceIntervalMs: 200,
    hotIntervalMs: 100,
    newcomerPauseMs: 150,
  }
  const round = new Round(fleet, { space: defaultSpace, home, random, load, overfills: true })
  const { history, problems } = round
  try {
    await fleet.start(random.fork(5), async () => past?.live(seed))
    await round.start()
    await round.injectFaults({ lengthMs, withClocks })
    await round.heal()
    await round.finish()
    await past?.judge()
    problems.push(...(await fleet.cluster.convergenceProblems(convergenceTimeoutMs)), ...fleet.cluster.crashes)
  } catch (error) {
    // Most likely a node that does not start. The history until then is still checked.
    problems.push(`the run ended early: ${stackOf(error)}`)
  } finally {
    await past?.close()
    await Promise.all([round.close(), fleet.close()])
  }
  const verdict = judge(history.events, round.expectations({ withClocks }))
  return {
    anomalies: verdict.anomalies,
    problems: [...(past?.findings.problems ?? []), ...problems, ...verdict.problems],
    stats: { ...verdict.stats, ...round.stats, ...fleet.stats, ...past?.findings.stats },
    faults: faultsOf(history),
  }
}

export function faultsOf({ events }: History): string[] {
  return events.flatMap((event) => (event.type === 'fault' ? [`${event.ms.toFixed(0)} ms: ${event.message}`] : []))
}

export function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}
