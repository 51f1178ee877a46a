/** The names under which the record of a conflict stores the statuses of its jobs. */
import { asList, asString } from '../../base/encoding/value.ts'
import type { Path } from '../../crdt/cell-model-and-merge.ts'
import { valueOfPath } from '../../crdt/type-helpers/cell-helpers.ts'

/**
 * Builds the names of a conflict's jobs. Each includes what must change for the job to run again: the strictest rule,
 * the key of a resolver's call, or the idempotency key of an action.
 */
export const jobNames = {
  notify: (level: number, rule: string): string => `notify ${level} ${rule}`,
  ask: (resolver: string, key: string): string => `ask ${key} ${resolver}`,
  run: (key: string): string => `run ${key}`,
  /** The job that notifies operators when a decision requires an action that no node provides. */
  missing: (key: string): string => `notify-missing ${key}`,
}

/** The inverse of `jobNames.ask`. Returns undefined for any other job. */
export function parseResolverJob(name: string = ''): { readonly resolver: string; readonly key: string } | undefined {
  const [, key, resolver] = /^ask (\S+) (.*)$/s.exec(name) ?? []
  return key === undefined || resolver === undefined ? undefined : { resolver, key }
}

/** Reports whether a job carries out a decision, and therefore outlasts it. */
export function isActionJob(name: string | undefined): boolean {
  return name?.startsWith('run ') === true || name?.startsWith('notify-missing ') === true
}

/** Returns the name of the job whose status is stored at this path. */
export function jobNameAt(path: Path): string | undefined {
  const [cell, name] = asList(valueOfPath(path))
  return cell === 'job' ? asString(name) : undefined
}
