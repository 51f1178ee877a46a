/** Extracts the costs of coding agents from the metrics that their clients send as OTLP JSON. */
import { asFields, asList } from '@skein/core/common'

/** The metric in which Claude Code reports its cost, in US dollars. Codex reports tokens but no cost. */
const costMetric = 'claude_code.cost.usage'
/** Clients send their metrics to this port of the host: see `packages/coding-agents/otlp-receiver.ts`. */
export const costPort = 7402
export const costRoute = '/v1/telemetry/metrics'
export const costUrl: string = `http://127.0.0.1:${costPort}${costRoute}`
/** The file, relative to the home directory, that tells Claude Code to report to `costUrl`. */
export const costSettingsPath = '.claude/settings.json'
/** Counters hold integers, so costs are counted in millionths of a dollar. */
export const unitsPerDollar = 1_000_000
/** The budget of the agents in a repository, in US cents. */
export const costBudget = 'cost'
export const unitsPerCent: number = unitsPerDollar / 100

/** Returns the key of the counter for an issue's cost. */
export function costKey(issue: string | undefined): string {
  return `cost/${issue ?? 'other'}`
}

/** Returns the cost of each session, in millionths of a dollar. */
export function parseSessionCosts(resourceMetrics: readonly unknown[]): ReadonlyMap<string, number> {
  const costs = new Map<string, number>()
  const metrics = resourceMetrics
    .flatMap((resource) => asList(asFields(resource)['scopeMetrics']))
    .flatMap((scope) => asList(asFields(scope)['metrics']))
  for (const metric of metrics) {
    const { name, sum } = asFields(metric)
    if (name !== costMetric) continue
    for (const point of asList(asFields(sum)['dataPoints'])) {
      const { attributes, asDouble } = asFields(point)
      const session = asList(attributes).find((attribute) => asFields(attribute)['key'] === 'session.id')
      const id = asFields(asFields(session)['value'])['stringValue']
      const cost = Math.round(Number(asDouble) * unitsPerDollar)
      if (typeof id === 'string' && cost > 0 && Number.isSafeInteger(cost)) costs.set(id, (costs.get(id) ?? 0) + cost)
    }
  }
  return costs
}
