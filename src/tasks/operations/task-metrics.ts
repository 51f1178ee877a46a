/** The gauges of tasks, of the arbiter and of drift. */
import { taskName } from '../../base/reserved-keys.ts'
import type { SkeinNode } from '../../node/node.ts'
import type { PluginMetric } from '../../service/plugin.ts'
import { readyFraction, type Sweep } from '../drift/resource-state-codec.ts'

/**
 * If a reconciler's last sweep of its resources is older than this, the resources' state counts as unknown. This is
 * many times the default sweep interval.
 */
const staleSweepMs = 3_600_000
/** The default target for the fraction of resources in their desired state: one in a hundred may be under repair. */
const defaultTarget = 0.99

export const taskMetrics: readonly PluginMetric[] = [
  {
    name: 'tasks',
    kind: 'gauge',
    labels: ['name', 'state'],
    help: 'Unfinished tasks, by name and state. Counts only spaces whose tasks were accessed through this node.',
    read: (node) =>
      [...node.tasks.inUse.values()].flatMap((tasks) =>
        [...tasks.dispatcher.index.counts()].flatMap(([name, states]) =>
          Object.entries(states).map(([state, count]) => [{ name, state }, count] as const),
        ),
      ),
  },
  {
    name: 'stuck_tasks',
    kind: 'gauge',
    labels: ['name'],
    help: 'Tasks without progress for ten times the typical duration for their name, and at least ten minutes: an attempt does not finish, or no worker takes them.',
    read: (node) =>
      [...node.tasks.inUse.values()].flatMap((tasks) =>
        [...tasks.stuck()].map(([name, count]) => [{ name }, count] as const),
      ),
  },
  {
    name: 'repeated_tasks',
    kind: 'gauge',
    labels: ['name'],
    help: 'Retained tasks that are done and ran more than once, in a partition or after a lost attempt. Those from before a restart are counted a minute after the tasks of their space are first accessed.',
    read: (node) =>
      [...node.tasks.inUse.values()].flatMap(({ dispatcher: { index } }) => {
        const repeated = Map.groupBy(index.repeated, taskName)
        const names = new Set([...index.counts().keys(), ...repeated.keys()])
        return [...names].map((name) => [{ name }, repeated.get(name)?.length ?? 0] as const)
      }),
  },
  {
    name: 'task_breakers',
    kind: 'gauge',
    labels: ['name', 'state'],
    help: 'Circuit breakers on this node: agents that receive no tasks of a name because their last attempts failed (`open`), or that receive one trial task (`half_open`).',
    read: (node) =>
      [...node.tasks.inUse.values()].flatMap((tasks) =>
        tasks.breakers('').map(({ name, state }) => [{ name, state }, 1] as const),
      ),
  },
  {
    name: 'arbiter_up',
    kind: 'gauge',
    labels: [],
    help: '1 if the arbiter responds and this node may use it, otherwise 0. Absent without an arbiter.',
    read: ({ tasks: { arbiter } }) => (arbiter === undefined ? [] : [[{}, arbiter.status.state === 'up' ? 1 : 0]]),
  },
  {
    name: 'exclusive_tasks_waiting',
    kind: 'gauge',
    labels: [],
    help: 'Exclusive tasks that are blocked because the arbiter does not respond, or because this node may not use it.',
    read(node) {
      const { arbiter } = node.tasks.nodeStatus()
      return arbiter === undefined ? [] : [[{}, arbiter.waiting ?? 0]]
    },
  },
  {
    name: 'drift',
    kind: 'gauge',
    labels: ['kind', 'class'],
    help: 'Resources that differ from their desired state, by resource kind, as of the last sweep. Excludes propagation lag. All nodes report the same value.',
    read: (node) =>
      sweepsOf(node).flatMap(([kind, { drift }]) =>
        Object.entries(drift).map(([name, count]) => [{ kind, class: name }, count] as const),
      ),
  },
  {
    name: 'drift_age_seconds',
    kind: 'gauge',
    labels: ['kind'],
    help: 'Age of the oldest unrepaired drift, or 0.',
    omitsExcess: true,
    read: (node) => worstByKind(node, Math.max, ({ oldest }) => ageOf(node, oldest)),
  },
  {
    name: 'drift_sweep_age_seconds',
    kind: 'gauge',
    labels: ['kind'],
    help: 'Time since the last sweep of a resource kind.',
    omitsExcess: true,
    read: (node) => worstByKind(node, Math.max, ({ at }) => ageOf(node, at)),
  },
  {
    name: 'drift_unobservable_providers',
    kind: 'gauge',
    labels: ['kind'],
    help: 'Providers that the last sweep could not list completely.',
    omitsExcess: true,
    read: (node) => worstByKind(node, Math.max, ({ failed }) => Object.keys(failed).length),
  },
  {
    name: 'drift_ready_ratio',
    kind: 'gauge',
    labels: ['kind'],
    help: 'Fraction of resources in their desired state: the service level of the reconciler. 0 if the last sweep is older than an hour, since the state is then unknown.',
    omitsExcess: true,
    read: (node) =>
      worstByKind(node, Math.min, (sweep) => (node.now() - sweep.at > staleSweepMs ? 0 : readyFraction(sweep))),
  },
  {
    name: 'drift_target_ratio',
    kind: 'gauge',
    labels: ['kind'],
    help: 'The objective for `skein_drift_ready_ratio`, from the `target` option of the reconciler. The default is 0.99.',
    omitsExcess: true,
    read: (node) => worstByKind(node, Math.min, ({ target = defaultTarget }) => target),
  },
]

function sweepsOf(node: SkeinNode): (readonly [kind: string, sweep: Sweep, ...unknown[]])[] {
  return [...(node.tasks.runtime?.drift.sweeps() ?? [])]
}

/** Returns one series per resource kind. If several spaces have resources of a kind, it has the worst value. */
function worstByKind(
  node: SkeinNode,
  worst: (...values: number[]) => number,
  measure: (sweep: Sweep) => number,
): ReturnType<PluginMetric['read']> {
  return [...Map.groupBy(sweepsOf(node), ([kind]) => kind)].map(([kind, sweeps]) => [
    { kind },
    Math.max(0, worst(...sweeps.map(([, sweep]) => measure(sweep)))),
  ])
}

function ageOf(node: SkeinNode, sinceMs: number | undefined): number {
  return sinceMs === undefined ? 0 : (node.now() - sinceMs) / 1000
}
