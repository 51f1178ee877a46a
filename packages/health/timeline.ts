/**
 * Builds the timeline between two times from this node's journal: the state of its peers, budget levels, and the events
 * that `packages/health/event-text.ts` renders as sentences.
 */
import type { Incident } from './event-text.ts'
import { asList, type Value } from '@skein/core/common'
import {
  hasPermission,
  parseAgentLocation,
  type Caller,
  type JournalName,
  type PastValues,
  type Service,
} from '@skein/core/plugin'
import type { TaskView } from '@skein/core'
import { desiredStatePrefix } from '@skein/core/tasks'
import type { timeline } from './timeline-operations.ts'
import type { ValueOf } from '@skein/core/schema'

type Span = readonly [from: number, to: number]

export type Timeline = ValueOf<typeof timeline>

const defaultRangeMs = 6 * 3_600_000
/** Maximum data points per budget. Untuned: more than a screen can resolve. */
const maxPoints = 240
/** Maximum number of budgets in a timeline. Those closest to exhaustion are shown. */
const maxBudgets = 50
const maxTasksRead = 1_000
/**
 * When a node is stopped, its agents may disappear up to this long before the node does. An agent that disappeared
 * within this time before an outage still counts as affected by that outage.
 */
const leavingMs = 10_000

export async function buildTimeline(
  service: Service,
  caller: Caller,
  { from, to }: { readonly from?: number; readonly to?: number },
): Promise<Timeline> {
  const { node } = service
  const nowMs = node.now()
  const toMs = Math.min(to ?? nowMs, nowMs)
  const fromMs = Math.min(from ?? toMs - defaultRangeMs, toMs)
  const journal = await node.journal.read(fromMs, toMs < nowMs ? toMs : undefined)
  const past = journal.past.filter(([name]) => mayRead(caller, name))
  const seriesOfKind = (kind: JournalName[0]): typeof past => past.filter(([[seriesKind]]) => seriesKind === kind)
  const names = node.peers.names()
  const nameOf = (id: string): string => service.nameOf(id, names)
  const own = { node: node.id, name: nameOf(node.id), unreachable: [], lagging: [] }
  // A peer's state is unknown if the peer has left, or has not been heard from since this node started. Show such a
  // peer only if it was unreachable or lagging during the time range.
  const nodes = seriesOfKind('node')
    .map(([[, id = ''], values]) => ({ id, isKnown: values.at(-1)?.[1] !== null, ...spansOf(values, toMs) }))
    .filter(({ isKnown, unreachable, lagging }) => isKnown || unreachable.length + lagging.length > 0)
    .map(({ id, unreachable, lagging }) => ({ node: id, name: nameOf(id), unreachable, lagging }))
  const budgets = seriesOfKind('budget').map(([[, space = '', key = ''], values]) => ({
    space,
    key,
    remaining: toTimeSeries(values),
  }))
  const incidents = [
    ...seriesOfKind('disk').flatMap(([, values]) =>
      outageIncidents(values, { kind: 'disk', name: own.name, node: node.id }),
    ),
    ...seriesOfKind('budget').flatMap(([[, space = '', key = ''], values]) =>
      outageIncidents(values, { kind: 'budget', name: key, space, key }),
    ),
    ...seriesOfKind('down').flatMap(([[, space = '', name = ''], values]) =>
      outageIncidents(values, { kind: 'agent', name, space }),
    ),
    ...seriesOfKind('node').flatMap(([[, id = ''], values]) =>
      outageIncidents(values, { kind: 'node', name: nameOf(id), node: id }).map((incident) => ({
        ...incident,
        count: seriesOfKind('agent').filter(([, agent]) => wasOnNode(agent, id, incident)).length,
      })),
    ),
    ...seriesOfKind('drift').flatMap(([[, space = '', name = ''], values]) => driftIncidents(values, space, name)),
  ]
  return {
    from: fromMs,
    to: toMs,
    now: nowMs,
    gaps: journal.gaps,
    nodes: [own, ...nodes],
    budgets: budgets.toSorted((a, b) => remainingFraction(a) - remainingFraction(b)).slice(0, maxBudgets),
    incidents,
  }
}

/** Returns a budget's remaining amount as a fraction of its peak. */
function remainingFraction({ remaining }: Timeline['budgets'][number]): number {
  return (remaining.at(-1)?.[1] ?? 0) / Math.max(1, ...remaining.map(([, amount]) => amount))
}

/**
 * Reports whether the caller may read a time series of the journal. A series about one budget or agent requires read
 * permission on that entry. A series about a whole space requires read permission on the whole space.
 */
function mayRead(caller: Caller, [kind, space = '', key = '']: JournalName): boolean {
  if (kind === 'node' || kind === 'name' || kind === 'disk') return true
  if (kind === 'down') return hasPermission(caller, 'read', space, `${desiredStatePrefix}agent/${key}`)
  return hasPermission(caller, 'read', space, kind === 'budget' ? key : '')
}

const isOutage = (value: Value): value is number => typeof value === 'number' && value < 0

/**
 * Returns one incident per outage in a time series of the journal. A negative value in the series denotes an outage,
 * and its absolute value is the time at which the outage began. A restart of this node does not end an outage.
 */
function outageIncidents(values: PastValues, subject: Omit<Incident, 'since'>): Incident[] {
  const incidents: Incident[] = []
  for (const [at, value] of values) {
    const last = incidents.at(-1)
    if (isOutage(value)) {
      if (last?.since === -value) incidents.pop()
      incidents.push({ ...subject, since: -value })
    } else if (last !== undefined && last.until === undefined) {
      const isRemoved = value === null && subject.kind === 'node'
      incidents.splice(-1, 1, { ...last, until: at, ...(isRemoved && { isRemoved }) })
    }
  }
  return incidents
}

function spansOf(values: PastValues, toMs: number): Pick<Timeline['nodes'][number], 'unreachable' | 'lagging'> {
  const [unreachable, lagging]: [Span[], Span[]] = [[], []]
  for (const [index, [at, value]] of values.entries()) {
    const end = values[index + 1]?.[0] ?? toMs
    if (isOutage(value)) unreachable.push([Math.min(-value, at), end])
    else if (typeof value === 'number' && value > 0) lagging.push([at, end])
  }
  return { unreachable, lagging }
}

function wasOnNode(agent: PastValues, node: string, { since: from, until = Infinity }: Incident): boolean {
  return agent.some(([, value]) => {
    const { peer, goneMs = 0 } = parseAgentLocation(value)
    return peer === node && goneMs >= from - leavingMs && goneMs < until
  })
}

/** Lists the tasks that are blocked on an empty budget, grouped by budget key. */
export async function tasksByBudget(
  service: Service,
  caller: Caller,
  space: string,
): Promise<ReadonlyMap<string | undefined, readonly TaskView[]>> {
  if (!hasPermission(caller, 'read', space)) return new Map()
  const { tasks } = await service
    .requireSpace(space, { local: true })
    .tasks.list({ state: 'waiting', limit: maxTasksRead })
  return Map.groupBy(tasks, ({ spend }) => spend?.budget)
}

/**
 * Converts a drift series to incidents. Continuous drift of one class is one incident, even if the number of resources
 * changes.
 */
function driftIncidents(values: PastValues, space: string, name: string): readonly Incident[] {
  const incidents: Incident[] = []
  for (const [at, value] of values) {
    const last = incidents.at(-1)
    const [count, driftClass, from] = asList(value)
    const isOpen = last !== undefined && last.until === undefined
    if (typeof count !== 'number' || typeof driftClass !== 'string' || typeof from !== 'number') {
      if (isOpen) incidents.splice(-1, 1, { ...last, until: at })
    } else if (isOpen && last.class === driftClass)
      incidents.splice(-1, 1, { ...last, count: Math.max(count, last.count ?? 0) })
    else {
      if (isOpen) incidents.splice(-1, 1, { ...last, until: at })
      incidents.push({ kind: 'drift', name, space, since: from, count, class: driftClass })
    }
  }
  return incidents
}

function toTimeSeries(values: PastValues): Timeline['budgets'][number]['remaining'] {
  const points = values.flatMap(([at, left]) => (left === null ? [] : [[at, Math.max(0, Number(left))] as const]))
  const step = Math.ceil(points.length / maxPoints)
  return points.filter((_, at) => at % step === 0 || at === points.length - 1)
}
