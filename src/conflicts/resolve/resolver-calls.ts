/**
 * Decides when a resolver is called about a conflict. Each call is a task, and has a job status in the conflict's record
 * from the moment at which it is requested. There is one call at a time, however often the conflict changes meanwhile.
 */
import type { DerivedConflict } from '../record/derived-conflict.ts'
import { parseResolverJob } from '../record/job-names.ts'
import { listJobStatuses, type JobStatus } from '../record/job-status.ts'
import type { Proposal } from '../record/triage.ts'

export interface ResolverCall {
  readonly resolver: string
  /** Identifies the call: the conflict's signature when it was requested, then the number of earlier calls, if any. */
  readonly key: string
}

interface RecordedCall extends ResolverCall {
  readonly state: JobStatus['state']
}

/** The wait before the second call about one incident. It doubles with each further call. */
const initialBackoffMs = 1_000
const maxBackoffMs = 5 * 60_000

export function resolverAgent(name: string): string {
  return `resolver:${name}`
}

export function countEarlierCalls({ key }: ResolverCall): number {
  const count = Number(key.split('.')[1])
  return Number.isSafeInteger(count) && count > 0 ? count : 0
}

export function backoffBefore(call: ResolverCall): number {
  const count = countEarlierCalls(call)
  return count === 0 ? 0 : Math.min(initialBackoffMs * 2 ** (count - 1), maxBackoffMs)
}

function listCalls(conflict: DerivedConflict): RecordedCall[] {
  const calls = listJobStatuses(conflict).flatMap(({ name, state }) => {
    const call = parseResolverJob(name)
    return call === undefined ? [] : [{ ...call, state }]
  })
  return calls.sort((a, b) => countEarlierCalls(a) - countEarlierCalls(b))
}

function isPending({ state }: RecordedCall): boolean {
  return state === 'taken' || state === 'missing'
}

/** Returns the calls that have been requested and have no outcome yet. */
export function pendingCalls(conflict: DerivedConflict): readonly ResolverCall[] {
  return listCalls(conflict).filter(isPending)
}

/** Reports whether the task of a call should still run. A decision removes the call's status. */
export function isCallWanted(conflict: DerivedConflict, { resolver, key }: ResolverCall): boolean {
  return pendingCalls(conflict).some((call) => call.resolver === resolver && call.key === key)
}

/**
 * Returns the call that is under way, or else the one that should be requested. Returns undefined if the resolver has a
 * proposal that can still be applied, has failed on the present values, or is on no live node.
 */
export function nextCall(
  conflict: DerivedConflict,
  proposals: readonly Proposal[],
  resolver: string,
): ResolverCall | undefined {
  const { signature } = conflict
  const calls = listCalls(conflict).filter((call) => call.resolver === resolver)
  const last = calls.findLast(isPending) ?? calls.at(-1)
  if (last === undefined) return { resolver, key: signature }
  if (isPending(last)) return last.state === 'taken' ? last : undefined
  if (last.state === 'failed' && last.key.startsWith(signature)) return undefined
  if (proposals.some(({ agent, isStale }) => agent === resolverAgent(resolver) && !isStale)) return undefined
  return { resolver, key: `${signature}.${countEarlierCalls(last) + 1}` }
}
