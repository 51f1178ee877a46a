/**
 * Errors as HTTP responses: problem details (RFC 9457) with the stable codes of the error registry. This is the only
 * place that assigns a status to a code.
 */
import { SkeinError, errorTable, type ErrorCode } from '../base/errors.ts'
import { anything, mapOf, object, string, boolean, integer, type ValueOf } from '../base/schema.ts'

/**
 * The HTTP status of each code. Codes that are missing here are server failures: 503 if a retry may help, otherwise
 * 500.
 */
export const statusOf: Readonly<Partial<Record<ErrorCode, number>>> = {
  invalid_argument: 400,
  invalid_token: 400,
  unauthenticated: 401,
  forbidden: 403,
  not_found: 404,
  method_not_allowed: 405,
  // Not 5xx: the caller chose the deadline, and a proxy would count the node as failing.
  deadline_exceeded: 408,
  type_mismatch: 409,
  invalid_operation: 409,
  misconfigured: 409,
  budget_exceeded: 409,
  reservation_pending: 409,
  claim_held: 409,
  stale_fence: 409,
  out_of_range: 409,
  update_incomplete: 409,
  too_many_origins: 409,
  conflict_closed: 409,
  entry_held: 409,
  constraint_violation: 409,
  rules_superseded: 409,
  task_cancelled: 409,
  last_copy: 409,
  space_deleted: 410,
  version_mismatch: 412,
  not_permitted: 403,
  too_large: 413,
  response_too_large: 413,
  unsupported_media: 415,
  not_held: 421,
  idempotency_conflict: 422,
  schema_violation: 422,
  rate_limited: 429,
  allowance_exceeded: 429,
  store_corrupt: 500,
  dependency_failed: 503,
  replica_behind: 503,
  catching_up: 503,
  evicted: 503,
  busy: 503,
  closed: 503,
  replication_timeout: 503,
  peer_unreachable: 503,
  store_failed: 503,
  store_full: 507,
}

export const problem = object(
  {
    type: { ...string, description: 'A URN that contains the code.' },
    title: { ...string, description: 'The meaning of the code. It is the same for every error with that code.' },
    status: integer,
    detail: { ...string, description: 'A description of this occurrence.' },
    code: string,
    state: { ...string, description: 'The effect on the stored state, for example whether the write was applied.' },
    retryable: { ...boolean, description: 'The same request may succeed later.' },
    action: { ...string, description: 'The suggested remedy.' },
    'details?': { ...mapOf(anything), description: 'Machine-readable details of this occurrence.' },
  },
  'Problem details (RFC 9457). `code` is stable: docs/reference/errors.md lists the codes.',
)
export interface ProblemDetails extends ValueOf<typeof problem> {}

/**
 * Maximum length of an error message in a response. A message gets longer than this only by quoting a long argument
 * from the request. It is then truncated, and the error's details, which would repeat the argument, are omitted. A
 * message that lists all operations still fits.
 */
const maxMessageLength = 5_000

export function problemOf(error: unknown): ProblemDetails {
  if (!(error instanceof SkeinError)) return internalError
  const { meaning, state, retry, action } = errorTable[error.code]
  const isLong = error.message.length > maxMessageLength
  const details = !isLong && Object.keys(error.details).length > 0 ? { details: error.details } : {}
  return {
    type: `urn:skein:error:${error.code}`,
    title: meaning,
    status: statusOf[error.code] ?? (retry ? 503 : 500),
    detail: isLong ? `${error.message.slice(0, maxMessageLength)}…` : error.message,
    code: error.code,
    state,
    retryable: retry,
    action,
    ...details,
  }
}

/** The response to an unexpected error. It omits the error's own message, which may contain anything. */
const internalError: ProblemDetails = {
  type: 'urn:skein:error:internal',
  title: 'An unexpected error occurred on the server.',
  status: 500,
  detail: "The node's log contains the cause.",
  code: 'internal',
  state: 'unknown',
  retryable: false,
  action: "Please report it, and include the node's log.",
}
