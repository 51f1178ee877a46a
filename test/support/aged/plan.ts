/** The life of an aged fleet, drawn from a seed before it begins, so that every version of Skein meets the same one. */
import { prng, type Prng } from '../../../src/base/prng.ts'

export interface PlannedJob {
  /** Whether it writes to further spaces than the one that all jobs use. */
  readonly keepsResults: boolean
  readonly holdsAll: boolean
  readonly awaitsReached: boolean
  readonly isKilled: boolean
}

/** What the operator does to hosts, one after another. */
export type Maintenance = 'none' | 'restart' | 'replace'

/** A period of the past. Its jobs all join one host, as those of a CI system do, and it ends with the deletion of spaces. */
export interface Era {
  readonly host: number
  /** Of one host, before the jobs. */
  readonly maintenance: Maintenance
  readonly maintained: number
  readonly jobs: readonly PlannedJob[]
  /** Who deletes the space whose name is used again. The other deletes the era's own space. */
  readonly deleter: 'host' | 'job'
}

const faultsOfOneHost = ['reboot', 'dropped proxy', 'outage'] as const
const faults = [...faultsOfOneHost, 'lost host', 'stopped host', 'partition', 'broken link'] as const

/** A sidecar joins `host`, all other hosts get their maintenance, and then the fault strikes the sidecar or its host. */
export interface Incident {
  readonly host: number
  readonly maintenance: Maintenance
  readonly fault: (typeof faults)[number]
  readonly forMs: number
  /** They run during the fault. */
  readonly jobs: readonly PlannedJob[]
  readonly deletesSpace: boolean
}

export interface Plan {
  readonly eras: readonly Era[]
  readonly incidents: readonly Incident[]
}

/** Has a short life that is written by hand, for at least three hosts. */
export const sampleSeed = 0
export const minuteMs = 60_000
/** More than a node remembers of most things. */
const minJobsPerEra = 70
const incidentsPerRun = 3

export function planLife(seed: number, hosts: number): Plan {
  const random = prng(seed)
  if (seed === sampleSeed) return planShortLife(random)
  const possible = (maintenance: Maintenance): Maintenance =>
    hosts === 1 && maintenance === 'replace' ? 'restart' : maintenance
  const eras = (['none', 'restart', 'replace'] as const).map((maintenance): Era => ({
    host: random.below(hosts),
    maintenance: possible(maintenance),
    maintained: random.below(hosts),
    jobs: planJobs(random, minJobsPerEra + random.below(10), random.pick([0.1, 0.1, 1])),
    deleter: random.pick(['host', 'job'] as const),
  }))
  const unused = new Set<Incident['fault']>(hosts === 1 ? faultsOfOneHost : faults)
  const incidents = Array.from({ length: incidentsPerRun }, (_, at): Incident => {
    const fault = random.pick([...unused])
    unused.delete(fault)
    return {
      // The first strikes the host with the most recent jobs.
      host: (eras.at(-1 - at) as Era).host,
      maintenance: random.pick(['none', 'restart', 'replace'] as const),
      fault,
      forMs: durationOf(fault, random),
      jobs: planJobs(random, 4, 0.5),
      deletesSpace: random.chance(0.5),
    }
  })
  return { eras, incidents }
}

/** The shortest life that has every ingredient, and shows the known faults of 0.7. */
function planShortLife(random: Prng): Plan {
  const jobs = (count: number): PlannedJob[] => planJobs(random, count, 0.1)
  return {
    eras: [{ host: 1, maintenance: 'none', maintained: 0, jobs: jobs(minJobsPerEra), deleter: 'job' }],
    incidents: [
      { host: 1, maintenance: 'replace', fault: 'lost host', forMs: 4 * minuteMs, jobs: jobs(2), deletesSpace: false },
      { host: 2, maintenance: 'restart', fault: 'dropped proxy', forMs: 5_000, jobs: jobs(2), deletesSpace: true },
    ],
  }
}

/** A job that awaits `reached` links to every host, and any other only to its own. */
function planJobs(random: Prng, count: number, reachingShare: number): PlannedJob[] {
  return Array.from({ length: count }, () => ({
    keepsResults: random.chance(0.2),
    holdsAll: random.chance(0.1),
    awaitsReached: random.chance(reachingShare),
    isKilled: random.chance(0.2),
  }))
}

function durationOf(fault: Incident['fault'], random: Prng): number {
  if (fault === 'dropped proxy') return 5_000
  if (fault === 'reboot') return 5_000 + random.below(minuteMs)
  return minuteMs * random.pick(fault === 'outage' ? [12, 12, 61] : [4, 4, 12])
}
