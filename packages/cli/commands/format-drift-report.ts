/** Formats drift reports for a terminal. */
import { countText, durationText } from '@skein/core/base'
import type { Difference } from '@skein/core/tasks'
import type { DriftResponse, KindReport, OpenTask, ResourceReport } from '@skein/worker/reports'
import { programName, quoted } from '../program-name.ts'
import { agoText } from '../terminal.ts'

export type DriftSummary = Pick<DriftResponse, 'resources' | 'kinds' | 'tasks'>

/**
 * Reports whether every kind of resource was fully observed and no resource has drifted. Differences triaged as `lag`
 * are ignored, because they may still resolve by themselves.
 */
export function isClean({ resources, kinds }: DriftSummary): boolean {
  const isObserved = kinds.every(
    ({ at, failure, stale, failed = {} }) =>
      at !== undefined && (failure ?? stale) === undefined && Object.keys(failed).length === 0,
  )
  return kinds.length > 0 && isObserved && resources.every(({ differences }) => differences.every(isLag))
}

function isLag({ triage }: Difference): boolean {
  return triage === 'lag'
}

/**
 * Describes what the reconciler will do about a difference between a resource's desired and observed state, or why it
 * will do nothing.
 */
export function nextActionText(
  space: string,
  { kind, tasks: name, id, repairs }: ResourceReport,
  { class: driftClass, adapter, plannedAction, skipReason, escalation }: Difference,
  { pause, stale }: Partial<KindReport> = {},
): string {
  const repair = repairs.find(
    (task) => task.id === escalation || task.id.startsWith(`${name}:repair/${id}/${driftClass}/${adapter}/`),
  )
  if (repair?.options !== undefined) return decisionText(space, repair)
  if (repair?.state === 'cancelled') return `skipped: ${repair.summary}`
  if (skipReason !== undefined) return `skipped: ${skipReason}`
  if (stale !== undefined) return `none: ${stale}`
  if (pause !== undefined) return `paused by ${pause}`
  if (repair?.postponed !== undefined) {
    return `postponed: ${repair.postponed}. To run it: ${programName} drift repair ${[space, kind, id].map((word) => quoted(word)).join(' ')}`
  }
  if (repair !== undefined) return `repair in progress: ${repair.summary}`
  return `repair pending: ${plannedAction ?? 'observe'} ${adapter === 'want' ? 'the record' : adapter}`
}

function decisionText(space: string, { id, summary, options = [] }: OpenTask): string {
  const decisions = options.length === 0 ? 'DECISION' : options.join('|')
  return `${summary} To decide: ${programName} tasks decide ${quoted(space)} ${quoted(id)} ${decisions}`
}

/** Describes when the resources of one kind were last observed, and what is blocking their observation or repair. */
export function kindLines(
  space: string,
  { kind, at, resourceCount = 0, failed = {}, failure, stale, pause }: KindReport,
  nowMs: number,
): string[] {
  const observed =
    at === undefined
      ? 'no complete sweep yet'
      : `${countText(resourceCount, 'resource')}, observed ${agoText(nowMs - at)}`
  return [
    `${kind}: ${observed}`,
    ...(stale === undefined ? [] : [`${kind}: the current state is unknown, because ${stale}`]),
    ...(failure === undefined ? [] : [`${kind}: ${failure}`]),
    ...Object.entries(failed).map(
      ([adapter, explanation]) => `${kind}: ${adapter} could not be listed completely: ${explanation}`,
    ),
    ...(pause === undefined
      ? []
      : [
          `${kind}: repairs are paused. To resume: ${programName} drift resume ${quoted(space)} ${quoted(pause.slice('pause/'.length))}`,
        ]),
  ]
}

/**
 * Explains the state of the resource with this id. The output first lists how the resource differs from its desired
 * state, once for each kind of resource that uses this id. It then lists the same for any drifted resources that this
 * resource refers to, since they may be the cause.
 */
export function causeLines(space: string, id: string, report: DriftSummary, nowMs: number): string[] {
  const { resources, kinds, tasks = [] } = report
  const byId = Map.groupBy(resources, (resource) => resource.id)
  const visited = new Set<string>()
  const linesOf = (resourceId: string, depth: number): string[] => {
    visited.add(resourceId)
    const indent = '  '.repeat(depth)
    const own = byId.get(resourceId) ?? []
    const lines = own.flatMap((resource) => {
      const kind = kinds.find((other) => other.kind === resource.kind)
      const observed = kind?.at === undefined ? '' : `, observed ${agoText(nowMs - kind.at)}`
      return [
        `${indent}${resource.kind}  ${resource.state}${observed}`,
        ...(kind?.stale === undefined ? [] : [`${indent}  ${kind.stale}`]),
        ...resource.differences
          .toSorted((a, b) => a.since - b.since)
          .flatMap((difference) => [
            `${indent}  ${difference.reason} (${difference.class} for ${durationText(Math.max(0, nowMs - difference.since))})`,
            `${indent}    ${nextActionText(space, resource, difference, kind)}`,
          ]),
      ]
    })
    const causes = [...new Set(own.flatMap((resource) => resource.causes ?? []))]
    for (const cause of causes) {
      if (!visited.has(cause))
        lines.push(`${indent}references ${cause}, which has also drifted:`, ...linesOf(cause, depth + 1))
    }
    return lines
  }
  const waiting = tasks.map(
    (task) => `${task.id}  ${task.options === undefined ? task.summary : decisionText(space, task)}`,
  )
  const [oldest] = resources
    .flatMap((resource) => resource.differences.map((difference) => ({ resource, difference })))
    .sort((a, b) => a.difference.since - b.difference.since)
  const first =
    oldest === undefined || oldest.resource.id === id
      ? []
      : [`Earliest difference: ${oldest.resource.kind} ${oldest.resource.id}: ${oldest.difference.reason}`]
  return [...linesOf(id, 0), ...waiting, ...first]
}
