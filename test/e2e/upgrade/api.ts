/** Sends requests to a node of either version, using the names of the current version on both. */
import type { TestMember } from '../../cluster/member.ts'
import type { Version } from './versions.ts'

export type Body = Readonly<Record<string, unknown>>
/** Sends a request to a node, and returns the response body. Throws unless the request succeeds. */
export type Requester = (method: string, path: string, body?: unknown, agent?: string) => Promise<Body>

/** Hang timeout for a request, a restart, a reconnection or convergence, each of which normally takes a few seconds. */
export const hangTimeoutMs = 90_000

/** The names that version 0.3 uses in its task and agent APIs, for those that these tests need. */
const namesIn03: Readonly<Record<string, string>> = {
  // Exports and options of the worker library.
  createWorker: 'openWorld',
  concurrency: 'atOnce',
  // Routes and fields.
  decide: 'answer',
  choice: 'answer',
  idempotencyWindowMs: 'keyForMs',
  visibilityDelayMs: 'findAfterMs',
  nonRefundable: 'keep',
  isRejected: 'isNotDone',
  isNonRetryable: 'isForGood',
  wasNotFound: 'hasLooked',
  blockedBy: 'behind',
  previousAttempts: 'before',
  escalation: 'question',
  manifests: 'files',
}
const currentNames: Readonly<Record<string, string>> = {
  ...Object.fromEntries(Object.entries(namesIn03).map(([name, old]) => [old, name])),
  answer: 'choice',
  why: 'reason',
}
/** The task states, escalation reasons and attempt ends that version 0.4 renamed. */
const currentValues: Readonly<Record<string, string>> = {
  asking: 'escalated',
  dropped: 'cancelled',
  twice: 'duplicate_effect',
  spent: 'attempts_exhausted',
  unclear: 'unknown',
}

const is03 = ({ number }: Version): boolean => number.startsWith('0.3.')

export function nameIn(version: Version, name: string): string {
  return (is03(version) ? namesIn03[name] : undefined) ?? name
}

/** Translates options or a request body to the names of `version`. */
export function translateTo<T>(version: Version, value: T): T {
  return is03(version) ? (translate(value, namesIn03, {}) as T) : value
}

/** Translates tasks, as version 0.2 or 0.3 returns them, to the current names. */
function translateOldTasks<T>(value: T): T {
  return translate(value, currentNames, currentValues) as T
}

function translate(
  value: unknown,
  names: Readonly<Record<string, string>>,
  values: Readonly<Record<string, string>>,
): unknown {
  if (typeof value === 'string') return values[value] ?? value
  if (Array.isArray(value)) return value.map((item) => translate(item, names, values))
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value).map(([name, field]) => [names[name] ?? name, translate(field, names, values)]),
  )
}

/** Only the task and agent routes are translated. Entries are read as they are stored. */
export function requesterOf(member: TestMember, version: Version): Requester {
  return async (method, path, body, agent) => {
    const isTranslated = is03(version) && /^\/v1\/(?:tasks|agents)\b/.test(path)
    const route = isTranslated ? path.replace(/\w+$/, (name) => nameIn(version, name)) : path
    const response = await member.request(method, route, {
      body: isTranslated ? translateTo(version, body) : body,
      headers: agent === undefined ? {} : { 'skein-agent': agent },
      timeoutMs: hangTimeoutMs,
    })
    if (response.kind !== 'response' || response.status >= 300) {
      throw new Error(`node ${member.index}: ${method} ${route}: ${JSON.stringify(response)}`)
    }
    return isTranslated ? translateOldTasks(response.body) : response.body
  }
}
