/** Metrics of the HTTP server: responses, rejections, and resources held per caller. */
import type { Metrics } from '../observe/metrics.ts'
import { trustedCaller, type Caller } from '../../../src/service/access-rights.ts'
import { healthOf, problemKinds } from '../../health/health.ts'
import type { TokenStore } from '../../../src/service/tokens.ts'
import type { CompletedRequest, HttpServer, RejectedRequest } from '../../../src/service/http/http.ts'

/** Counts HTTP responses and measures their duration. */
export function httpResponseRecorder(metrics: Metrics): (request: CompletedRequest) => void {
  return ({ method, route, status, seconds }) => {
    metrics.counter('http_requests_total', { method, route, status: String(status) })()
    if (seconds !== undefined) metrics.histogram('http_request_seconds', { route })(seconds)
  }
}

/** Counts HTTP requests that were rejected before they reached a route. */
export function httpRejectionRecorder(metrics: Metrics): (rejection: RejectedRequest) => void {
  const counter = (at: RejectedRequest['at'], code: string) => metrics.counter('http_refusals_total', { at, code })
  counter('connection', 'rate_limited')
  counter('request', 'invalid_argument')
  for (const at of ['upgrade', 'stream'] as const) counter(at, 'unauthenticated')
  return ({ at, code }) => counter(at, code)()
}

/** Counts the requests of each caller. */
export function callerRequestRecorder(metrics: Metrics): (caller: Caller, requests: number) => void {
  return ({ id, agent = '' }, requests) =>
    metrics.counter('http_caller_requests_total', { caller: id, agent })(requests)
}

/** Registers a gauge of the health problems that need an operator, by kind. */
export function registerHealthGauge(metrics: Metrics, http: HttpServer): void {
  metrics.gauge('troubles', async () => {
    const { troubles } = await healthOf(http.service, trustedCaller('metrics'))
    return problemKinds.map((kind) => [
      { kind },
      troubles.filter((problem) => problem.kind === kind && !problem.mends).length,
    ])
  })
}

/**
 * Registers a gauge of the resources that each caller holds. The largest come first, because label cardinality is
 * limited.
 */
export function registerCallerUsageGauge(metrics: Metrics, http: HttpServer, tokens: TokenStore): void {
  metrics.gauge('http_held', () => {
    const agents = new Map(tokens.list().map(({ id, agent }) => [`token:${id}`, agent]))
    const usage = http.held().toSorted((a, b) => b.count - a.count)
    return usage.map(({ what, caller, count }) => [{ what, caller, agent: agents.get(caller) ?? '' }, count])
  })
}
