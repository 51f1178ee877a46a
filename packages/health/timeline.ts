/**
 * Builds the timeline between two times from this node's journal: the state of its peers, budget levels, and the events
 * that `packages/health/tonight.ts` renders as sentences.
 */
import type { Course, Fact } from './tonight.ts'
import { asList, type Value } from '../../src/base/value.ts'
import { completeSince } from '../../src/node/api/space-then.ts'
import { parseAgentLocation, type JournalName, type PastValues } from '../../src/node/journal.ts'
import type { TaskView } from '../../src/tasks/view.ts'
import { hasPermission, isSpaceVisible, type Caller } from '../../src/service/access-rights.ts'
import { desiredKey } from '../agents/agent-records.ts'
import type { Service } from '../../src/service/service.ts'
import type { timeline } from './timeline-operations.ts'
import type { ValueOf } from '../../src/base/schema.ts'

type Span = readonly [from: number, to: number]

export type Timeline = ValueOf<typeof timeline>

const defaultRangeMs = 6 * 3_600_000
/** Maximum data points per budget. Untuned: more than a screen can resolve. */
const maxPoints = 240
/** The budgets closest to exhaustion are shown. */
const maxBudgets = 50
const maxTasksRead = 1_000
/** When a node is stopped, its agents leave up to this long before it does. */
const leavingMs = 10_000

export async function timelineOf(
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
  const own = { node: node.id, name: nameOf(node.id), away: [], behind: [] }
  // A node that has left, or has not been heard from since this node started, is shown only if it was unreachable or
  // lagging.
  const nodes = seriesOfKind('node')
    .map(([[, id = ''], values]) => ({ id, isKnown: values.at(-1)?.[1] !== null, ...spansOf(values, toMs) }))
    .filter(({ isKnown, away, behind }) => isKnown || away.length + behind.length > 0)
    .map(({ id, away, behind }) => ({ node: id, name: nameOf(id), away, behind }))
  const budgets = seriesOfKind('budget').map(([[, space = '', key = ''], values]) => ({
    space,
    key,
    left: toTimeSeries(values),
  }))
  const facts = [
    ...seriesOfKind('disk').flatMap(([, values]) =>
      outageFacts(values, { kind: 'disk', name: own.name, node: node.id }),
    ),
    ...seriesOfKind('budget').flatMap(([[, space = '', key = ''], values]) =>
      outageFacts(values, { kind: 'empty', name: key, space, key }),
    ),
    ...seriesOfKind('down').flatMap(([[, space = '', name = ''], values]) =>
      outageFacts(values, { kind: 'agent', name, space }),
    ),
    ...seriesOfKind('node').flatMap(([[, id = ''], values]) =>
      outageFacts(values, { kind: 'away', name: nameOf(id), node: id }).map((fact) => ({
        ...fact,
        count: seriesOfKind('agent').filter(([, agent]) => wasThere(agent, id, fact)).length,
      })),
    ),
    ...seriesOfKind('drift').flatMap(([[, space = '', name = ''], values]) => driftFacts(values, space, name)),
  ]
  const completeMs = logSince(service, caller)
  return {
    from: fromMs,
    to: toMs,
    now: nowMs,
    gaps: journal.gaps,
    ...(completeMs !== undefined && { logSince: completeMs }),
    nodes: [own, ...nodes],
    budgets: budgets.toSorted((a, b) => remainingFraction(a) - remainingFraction(b)).slice(0, maxBudgets),
    facts,
  }
}

/** Returns a budget's remaining amount as a fraction of its peak. */
function remainingFraction({ left }: Timeline['budgets'][number]): number {
  return (left.at(-1)?.[1] ?? 0) / Math.max(1, ...left.map(([, amount]) => amount))
}

/**
 * Returns the time since which the logs of all spaces visible to the caller are complete. Undefined if none was ever
 * pruned.
 */
function logSince({ node }: Service, caller: Caller): number | undefined {
  const spaces = node.replica.spaces.filter(({ name }) => isSpaceVisible(caller, name))
  const pruned = spaces.flatMap(({ logs }) => [...logs.values()].filter(({ floor }) => floor > 1))
  return pruned.length === 0 ? undefined : pruned.reduce((latest, log) => Math.max(latest, completeSince(log, 0)), 0)
}

/**
 * Reports whether the caller may read a journal series. Space-wide figures require read permission on the whole space.
 */
function mayRead(caller: Caller, [kind, space = '', key = '']: JournalName): boolean {
  if (kind === 'node' || kind === 'name' || kind === 'disk') return true
  if (kind === 'down') return hasPermission(caller, 'read', space, desiredKey('agent', key))
  return hasPermission(caller, 'read', space, kind === 'budget' ? key : '')
}

const isOutage = (value: Value): value is number => typeof value === 'number' && value < 0

/**
 * Returns one fact per outage. A negative value marks an outage and is its negated start time. A restart of this node
 * does not end an outage.
 */
function outageFacts(values: PastValues, subject: Omit<Fact, 'since'>): Fact[] {
  const facts: Fact[] = []
  for (const [at, value] of values) {
    const last = facts.at(-1)
    if (isOutage(value)) {
      if (last?.since === -value) facts.pop()
      facts.push({ ...subject, since: -value })
    } else if (last !== undefined && last.until === undefined) facts.splice(-1, 1, { ...last, until: at })
  }
  return facts
}

function spansOf(values: PastValues, toMs: number): Pick<Timeline['nodes'][number], 'away' | 'behind'> {
  const [away, behind]: [Span[], Span[]] = [[], []]
  for (const [index, [at, value]] of values.entries()) {
    const end = values[index + 1]?.[0] ?? toMs
    if (isOutage(value)) away.push([Math.min(-value, at), end])
    else if (typeof value === 'number' && value > 0) behind.push([at, end])
  }
  return { away, behind }
}

function wasThere(agent: PastValues, node: string, { since: from, until = Infinity }: Fact): boolean {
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
  const { tasks } = await service.known(space).tasks.list({ state: 'waiting', limit: maxTasksRead })
  return Map.groupBy(tasks, ({ spend }) => spend?.budget)
}

/**
 * Converts a drift series to facts. Continuous drift of one type is one fact, even if the number of resources changes.
 */
function driftFacts(values: PastValues, space: string, name: string): readonly Fact[] {
  const facts: Fact[] = []
  for (const [at, value] of values) {
    const last = facts.at(-1)
    const [count, how, from] = asList(value)
    const isOpen = last !== undefined && last.until === undefined
    if (typeof count !== 'number' || typeof how !== 'string' || typeof from !== 'number') {
      if (isOpen) facts.splice(-1, 1, { ...last, until: at })
    } else if (isOpen && last.how === how) facts.splice(-1, 1, { ...last, count: Math.max(count, last.count ?? 0) })
    else {
      if (isOpen) facts.splice(-1, 1, { ...last, until: at })
      facts.push({ kind: 'drift', name, space, since: from, count, how })
    }
  }
  return facts
}

export function toTimeSeries(values: PastValues): Course {
  const points = values.flatMap(([at, left]) => (left === null ? [] : [[at, Math.max(0, Number(left))] as const]))
  const step = Math.ceil(points.length / maxPoints)
  return points.filter((_, at) => at % step === 0 || at === points.length - 1)
}
