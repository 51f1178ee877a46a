/**
 * Why other systems are ahead of Skein at `os`: the known differences between them. The first reason that fits is
 * given. A figure without a known reason should be investigated.
 */
import { brief } from '../../packages/cli/bench/charts.ts'
import { ahead, type Ahead, type Results, type SystemFacts } from './results.ts'
import { metrics, type MetricName } from './sample.ts'

interface Reason {
  readonly description: string
  readonly metrics: readonly MetricName[]
  /** The letters of the scenarios. The default is every scenario. */
  readonly scenarios?: string
  fits(theirs: SystemFacts, setting: string): boolean
}

const lags: readonly MetricName[] = ['p50', 'p90', 'p99', 'p999', 'max', 'p99Before']
const work: readonly MetricName[] = ['rate', 'cpu', 'peak']
const sizes: readonly MetricName[] = ['bytes', 'overhead', 'exchanged']

const isServer = ({ kind }: SystemFacts): boolean => kind === 'server'
/** Replicas in memory around a hub. */
const isReplica = ({ kind, topology }: SystemFacts): boolean => kind === 'crdt' && topology === 'hub'

const reasons: readonly Reason[] = [
  {
    description: 'It acknowledges writes in memory, but Skein only once they survive the end of the process',
    metrics: ['acked'],
    fits: ({ durability }) => durability === 'memory',
  },
  {
    description: 'One server keeps the state, so its clients have nothing to merge or store',
    metrics: [...lags, ...work, 'acked', 'equal', 'first', 'transfer', 'overhead', 'flows'],
    fits: isServer,
  },
  {
    description:
      'Its text is a document in memory, but Skein also keeps it as cells in a database, with the author and time of each edit',
    metrics: [...work, ...sizes],
    scenarios: 'k',
    fits: (theirs, setting) => isReplica(theirs) && setting.startsWith('text'),
  },
  {
    description: 'The process of the hub sends to the readers, but in a mesh the writer sends to every member itself',
    metrics: lags,
    scenarios: 'a',
    fits: (theirs, setting) => isReplica(theirs) && setting !== 'N = 3',
  },
  {
    description: 'Its replicas are only in memory, but Skein stores a write before it sends it',
    metrics: lags,
    fits: isReplica,
  },
  {
    description:
      'Missed changes come in a few large updates and stay in memory, but Skein writes them to a database one by one',
    metrics: ['equal', 'transfer'],
    scenarios: 'dj',
    fits: isReplica,
  },
  {
    description:
      'Its clients are configured to reconnect within a second, but Skein runs with its default backoff of up to 10 s',
    metrics: ['first', 'equal'],
    scenarios: 'de',
    fits: isReplica,
  },
  {
    description:
      "Skein's failure detector declares unreachable members dead, so after a partition it must redial them and request the missed changes",
    metrics: ['equal'],
    scenarios: 'f',
    fits: isReplica,
  },
  {
    description:
      'Behind a slow link, Skein also requests changes that are still in flight, so some of them arrive more than once',
    metrics: ['equal'],
    scenarios: 'g',
    fits: isReplica,
  },
  {
    description:
      'A restarting Skein process has twice as much code to load, and a database to open, before it can receive anything',
    metrics: ['flows', 'equal'],
    scenarios: 'h',
    fits: isReplica,
  },
  {
    description:
      'Skein sends more with each write (author, time, causal context, hash link), and its nodes exchange membership gossip and digests',
    metrics: sizes,
    fits: (theirs) => isReplica(theirs) || isServer(theirs),
  },
  {
    description: 'Its replicas are only in memory, without a database whose log and index must be updated',
    metrics: work,
    fits: isReplica,
  },
]

const unknown = 'No reason is known'

function reasonOf({ metric, scenario, setting }: Ahead, theirs: SystemFacts): string {
  const found = reasons.find(
    (reason) =>
      reason.metrics.includes(metric) && (reason.scenarios?.includes(scenario) ?? true) && reason.fits(theirs, setting),
  )
  return found?.description ?? unknown
}

/** Each reason with the figures that it explains: one line per figure, with all systems that are ahead there. */
export function explainAhead(
  results: Results,
  shows: Readonly<Record<string, readonly MetricName[]>>,
): readonly (readonly [reason: string, lines: readonly string[]])[] {
  const byReason = new Map<string, Map<string, Ahead[]>>(
    [...reasons, { description: unknown }].map(({ description }) => [description, new Map()]),
  )
  for (const item of ahead(results, shows)) {
    const theirs = results.systems.find(({ id }) => id === item.system)
    if (theirs === undefined) continue
    const figures = byReason.get(reasonOf(item, theirs))
    const name = `${item.scenario}, ${item.setting}, ${metrics[item.metric].description}`
    figures?.set(name, [...(figures.get(name) ?? []), item])
  }
  return [...byReason].flatMap(([description, figures]) => {
    const lines = [...figures].map(([name, all]) => {
      const [{ metric, ours }] = all as [Ahead]
      const { unit } = metrics[metric]
      const theirs = all.map((item) => `${item.system} ${brief(item.theirs)} ${unit}`).join(', ')
      return `${name}: ${theirs}, ours ${brief(ours)} ${unit}`.trimEnd()
    })
    return lines.length === 0 ? [] : [[description, lines] as const]
  })
}
