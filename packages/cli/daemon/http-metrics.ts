/** Metrics of the HTTP server: responses, rejections, and resources held per caller. */
import type { Loggers } from '../telemetry/log.ts'
import type { Metrics } from '../telemetry/metrics.ts'
import { trustedCaller, type Caller } from '@skein/core/plugin'
import { getHealthReport, problemKindsOf } from '@skein/health'
import type { TokenStore } from '@skein/core/auth'
import type { CompletedRequest, HttpServer, RejectedRequest, SocketObserver } from '@skein/core/server'

/** Counts HTTP responses and measures their duration. */
export function httpResponseRecorder(metrics: Metrics): (request: CompletedRequest) => void {
  return ({ method, route, status, seconds }) => {
    metrics.counter('http_requests_total', { method, route, status: String(status) })()
    if (seconds !== undefined) metrics.histogram('http_request_seconds', { route })(seconds)
  }
}

/** Counts HTTP requests that were rejected before they reached a route. */
export function httpRejectionRecorder(metrics: Metrics): (rejection: RejectedRequest) => void {
  const counter = (at: RejectedRequest['at'], code: string) =>
    metrics.counter('http_rejections_total', { stage: at, code })
  counter('connection', 'rate_limited')
  counter('request', 'invalid_argument')
  for (const at of ['upgrade', 'stream'] as const) counter(at, 'unauthenticated')
  return ({ at, code }) => counter(at, code)()
}

/** Counts the events of document clients, and the sockets that the node closed. Logs edits that were not saved. */
export function syncRecorder(metrics: Metrics, log: Loggers): SocketObserver {
  return {
    event: (endpoint, event) => metrics.counter('sync_events_total', { endpoint, event })(),
    closed: (endpoint, code) => metrics.counter('sync_closes_total', { endpoint, code: String(code) })(),
    unsaved: (endpoint, { space, key, agent, reason }) =>
      log.http.warn(
        { endpoint, space, keys: key === undefined ? [] : [key], agent },
        `edits were not saved: ${reason}`,
      ),
  }
}

/** Counts the requests of each caller. */
export function callerRequestRecorder(metrics: Metrics): (caller: Caller, requests: number) => void {
  return ({ id, agent = '' }, requests) =>
    metrics.counter('http_caller_requests_total', { caller: id, agent })(requests)
}

/** Registers a gauge of the health problems that need an operator, by kind. */
export function registerHealthGauge(metrics: Metrics, http: HttpServer): void {
  metrics.gauge('health_problems', async () => {
    const { problems } = await getHealthReport(http.service, trustedCaller('metrics'))
    return (await problemKindsOf(http.service)).map((kind) => [
      { kind },
      problems.filter((problem) => problem.kind === kind && !problem.selfHealing).length,
    ])
  })
}

/**
 * Registers a gauge of the server resources that each HTTP caller holds. The largest counts are reported first, so that
 * they are kept if the metric reaches its limit on label cardinality.
 */
export function registerCallerUsageGauge(metrics: Metrics, http: HttpServer, tokens: TokenStore): void {
  metrics.gauge('http_resources_in_use', () => {
    const agents = new Map(tokens.list().map(({ id, agent }) => [`token:${id}`, agent]))
    const usage = http.usage().toSorted((a, b) => b.count - a.count)
    return usage.map(({ resource, caller, count }) => [{ resource, caller, agent: agents.get(caller) ?? '' }, count])
  })
}
