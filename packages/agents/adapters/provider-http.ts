/** Calls a provider's HTTP API with retries, and distinguishes rejections from failures whose outcome is unknown. */
import { sleep } from '@skein/core/primitives'
import { RejectedError, errorText } from '@skein/worker/effect'

export interface HttpRequest {
  readonly url: string | URL
  readonly method?: 'GET' | 'POST' | 'PATCH' | 'DELETE'
  readonly headers?: Readonly<Record<string, string>>
  readonly form?: Readonly<Record<string, string>>
  /** A JSON body, instead of `form`. */
  readonly json?: object
  readonly signal: AbortSignal
  /** Whether the call is idempotent. By default, only GET is. */
  readonly isIdempotent?: boolean
  /** Whether a 404 yields undefined instead of an error. */
  readonly mayBeAbsent?: boolean
}

/** Backoff between tries: 0.5, 1 and 2 s, as in Stripe's own clients. */
const initialBackoffMs = 500
const maxTries = 4
/**
 * Maximum wait between tries. If a provider requests a longer wait, the call fails, and is retried when its task or
 * sweep runs again.
 */
const maxBackoffMs = 30_000

/**
 * Returns the parsed JSON response. Throws `RejectedError` if the provider rejected the call and changed nothing. Error
 * messages start with `provider` and never contain the URL, which may include a token.
 */
export async function callJson(provider: string, call: HttpRequest): Promise<unknown> {
  const { method = 'GET', signal, isIdempotent = method === 'GET' } = call
  let isOutcomeUnknown = false
  for (let tries = 1; ; tries++) {
    signal.throwIfAborted()
    const result = await tryCall(call)
    if ('json' in result) return result.json
    signal.throwIfAborted()
    const { problem, status = 0, isUnsent = false } = result
    if (status === notFound && call.mayBeAbsent === true) return undefined
    const message = `${provider}: ${status === 0 ? '' : `${status} `}${problem}`
    const isRejection = status >= 400 && status < 500 && !inconclusiveStatuses.includes(status)
    // If any try may have taken effect, the outcome of the whole call is unknown. This holds even if a later try is
    // rejected, because that rejection says nothing about the earlier try.
    isOutcomeUnknown ||= !isRejection && !isUnsent
    const waitMs = Math.max(result.waitMs ?? 0, initialBackoffMs * 2 ** (tries - 1))
    const mayRetry = status === tooManyRequests || (isIdempotent && !isRejection)
    if (!mayRetry || tries === maxTries || waitMs > maxBackoffMs) {
      throw isOutcomeUnknown ? new Error(message) : new RejectedError(message)
    }
    await sleep(waitMs, signal)
  }
}

const notFound = 404
const tooManyRequests = 429
/**
 * The 4xx statuses after which the call may still have taken effect: 408 is a timeout, and 409 can mean that a call
 * with the same idempotency key is still in progress.
 */
const inconclusiveStatuses: readonly number[] = [408, 409]

/** Errors that occur before the request is sent: connection refused, DNS failure, or connect timeout. */
const connectErrorCodes: readonly unknown[] = ['ECONNREFUSED', 'ENOTFOUND', 'EAI_AGAIN', 'UND_ERR_CONNECT_TIMEOUT']

interface Failure {
  readonly problem: string
  readonly status?: number
  readonly waitMs?: number
  /** No connection was established, so the provider never saw the call. */
  readonly isUnsent?: boolean
}

async function tryCall({
  url,
  method = 'GET',
  headers: callerHeaders = {},
  form,
  json,
  signal,
}: HttpRequest): Promise<{ json: unknown } | Failure> {
  try {
    const headers = { ...callerHeaders, ...(json !== undefined && { 'content-type': 'application/json' }) }
    const body = json === undefined ? form && new URLSearchParams(form) : JSON.stringify(json)
    const response = await fetch(url, { method, headers, signal, ...(body !== undefined && { body }) })
    const text = await response.text()
    const { status } = response
    if (response.ok) return { json: text === '' ? null : (JSON.parse(text) as unknown) }
    const { message, waitS = 0 } = parseErrorBody(text)
    const waitMs = 1_000 * Number(response.headers.get('retry-after') ?? waitS)
    return { problem: message, status, ...(waitMs > 0 && { waitMs }) }
  } catch (error) {
    if (!(error instanceof Error) || error.cause === undefined) return { problem: errorText(error), isUnsent: false }
    const { code } = Object(error.cause) as { readonly code?: unknown }
    return { problem: `${error.message}: ${errorText(error.cause)}`, isUnsent: connectErrorCodes.includes(code) }
  }
}

const maxMessageLength = 500

/**
 * Parses an error body. Stripe and OpenAI use `error.message`, Docker uses `message`, Telegram uses `description` and
 * `parameters.retry_after`, and some providers add details to `message` in `errors`.
 */
export function parseErrorBody(text: string): { readonly message: string; readonly waitS?: number } {
  try {
    const {
      error,
      message: topLevel,
      errors,
      description,
      parameters,
    } = JSON.parse(text) as {
      readonly error?: { readonly message?: string }
      readonly message?: string
      readonly errors?: object
      readonly description?: string
      readonly parameters?: { readonly retry_after?: number }
    }
    const waitS = parameters?.retry_after
    const details = topLevel && errors && `${topLevel}: ${JSON.stringify(errors)}`
    const message = error?.message ?? details ?? topLevel ?? description ?? text.slice(0, maxMessageLength)
    return { message, ...(waitS !== undefined && { waitS }) }
  } catch {
    return { message: text.slice(0, maxMessageLength) }
  }
}
