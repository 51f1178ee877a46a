/** Formats drift reports for a terminal. */
import { countText, durationText } from '../../src/base/readable.ts'
import type { Difference } from '../../src/tasks/drift/difference.ts'
import type { DriftResponse, KindReport, OpenTask, ResourceReport } from './report.ts'
import { programName, quoted } from '../cli/program.ts'
import { agoText } from '../cli/screen.ts'

export type DriftSummary = Pick<DriftResponse, 'things' | 'kinds' | 'tasks'>

/**
 * Reports whether every kind was fully observed and has no drift. Differences classed as lag are ignored, because they
 * may still resolve by themselves.
 */
export function isClean({ things, kinds }: DriftSummary): boolean {
  const isObserved = kinds.every(
    ({ at, failure, failed = {} }) => at !== undefined && failure === undefined && Object.keys(failed).length === 0,
  )
  return kinds.length > 0 && isObserved && things.every(({ differences }) => differences.every(isLag))
}

function isLag({ triage }: Difference): boolean {
  return triage === 'lag'
}

/** Describes what will happen to a difference, or why nothing will. */
export function nextActionText(
  space: string,
  { tasks: name, id, repairs }: ResourceReport,
  { class: driftClass, system, would, leftAlone, question: escalation }: Difference,
  { pause }: Partial<KindReport> = {},
): string {
  const repair = repairs.find(
    (task) => task.id === escalation || task.id.startsWith(`${name}:repair/${id}/${driftClass}/${system}/`),
  )
  if (repair?.options !== undefined) return answerText(space, repair)
  if (repair?.state === 'dropped') return `left alone: ${repair.says}`
  if (leftAlone !== undefined) return `left alone: ${leftAlone}`
  if (pause !== undefined) return `stopped by ${pause}`
  if (repair !== undefined) return `being repaired: ${repair.says}`
  return `to be repaired: ${would ?? 'look at'} ${system === 'want' ? 'the record' : system}`
}

function answerText(space: string, { id, says, options = [] }: OpenTask): string {
  const answers = options.length === 0 ? 'ANSWER' : options.join('|')
  return `${says} To answer: ${programName} tasks answer ${quoted(space)} ${quoted(id)} ${answers}`
}

/** Describes when a kind was last observed, and what is blocking its observation or repair. */
export function kindLines(
  space: string,
  { kind, at, looked = 0, failed = {}, failure, pause }: KindReport,
  nowMs: number,
): string[] {
  const observed =
    at === undefined ? 'never looked at as a whole' : `${countText(looked, 'thing')}, seen ${agoText(nowMs - at)}`
  return [
    `${kind}: ${observed}`,
    ...(failure === undefined ? [] : [`${kind}: ${failure}`]),
    ...Object.entries(failed).map(
      ([system, reason]) => `${kind}: ${system} could not be asked for everything: ${reason}`,
    ),
    ...(pause === undefined
      ? []
      : [
          `${kind}: repairs are stopped. To go on: ${programName} drift resume ${quoted(space)} ${quoted(pause.slice('pause/'.length))}`,
        ]),
  ]
}

/** Explains the state of a resource: its differences in all kinds, and those of the resources that it references. */
export function causeLines(space: string, id: string, report: DriftSummary, nowMs: number): string[] {
  const { things, kinds, tasks = [] } = report
  const byId = Map.groupBy(things, (resource) => resource.id)
  const visited = new Set<string>()
  const linesOf = (resourceId: string, depth: number): string[] => {
    visited.add(resourceId)
    const indent = '  '.repeat(depth)
    const own = byId.get(resourceId) ?? []
    const lines = own.flatMap((resource) => {
      const kind = kinds.find((other) => other.kind === resource.kind)
      const observed = kind?.at === undefined ? '' : `, seen ${agoText(nowMs - kind.at)}`
      return [
        `${indent}${resource.kind}  ${resource.state}${observed}`,
        ...resource.differences
          .toSorted((a, b) => a.since - b.since)
          .flatMap((difference) => [
            `${indent}  ${difference.why} (${difference.class} for ${durationText(Math.max(0, nowMs - difference.since))})`,
            `${indent}    ${nextActionText(space, resource, difference, kind)}`,
          ]),
      ]
    })
    const causes = [...new Set(own.flatMap((resource) => resource.causes ?? []))]
    for (const cause of causes) {
      if (!visited.has(cause))
        lines.push(`${indent}it names ${cause}, which differs as well:`, ...linesOf(cause, depth + 1))
    }
    return lines
  }
  const waiting = tasks.map((task) => `${task.id}  ${task.options === undefined ? task.says : answerText(space, task)}`)
  const [oldest] = things
    .flatMap((thing) => thing.differences.map((difference) => ({ thing, difference })))
    .sort((a, b) => a.difference.since - b.difference.since)
  const first =
    oldest === undefined || oldest.thing.id === id
      ? []
      : [`It began with ${oldest.thing.kind} ${oldest.thing.id}: ${oldest.difference.why}`]
  return [...linesOf(id, 0), ...waiting, ...first]
}
